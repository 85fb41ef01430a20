/* escape.c implements escape.h. */
#include "common/escape.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

char redis_unescape(const char **at, const char *end)
{
    static const char letters[] = "nrtab", bytes[] = "\n\r\t\a\b";
    const char letter = *(*at)++, *known = memchr(letters, letter, sizeof(letters) - 1);
    if (letter == 'x' && end - *at >= 2 && isxdigit((unsigned char)(*at)[0]) && isxdigit((unsigned char)(*at)[1])) {
        const char digits[] = {(*at)[0], (*at)[1], 0};
        *at += 2;
        return (char)strtoul(digits, NULL, 16);
    }
    if (known != NULL)
        return bytes[known - letters];
    return letter;
}
