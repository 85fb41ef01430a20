#include "common/number.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

int parse_number(const char *text, uint64_t least, uint64_t most, uint64_t *out)
{
    size_t len = strlen(text);
    if (len == 0 || len > 20 || strspn(text, "0123456789") != len)
        return -1;
    errno = 0;
    unsigned long long number = strtoull(text, NULL, 10);
    if (errno != 0 || number < least || number > most)
        return -1;
    *out = number;
    return 0;
}

static uint64_t parse_hex(const char *text, size_t digits)
{
    return strlen(text) == digits && strspn(text, "0123456789abcdefABCDEF") == digits ? strtoull(text, NULL, 16) : 0;
}

uint64_t parse_group_id(const char *text)
{
    return parse_hex(text, 16);
}

uint32_t parse_token(const char *text)
{
    return (uint32_t)parse_hex(text, 8);
}
