/* address.c implements address.h. */
#include "common/address.h"

#include "common/number.h"

#include <datacake/base.h>
#include <stdio.h>
#include <string.h>

const char *address_expand(const char *text, char out[SHORT_ADDRESS_MAX])
{
    uint64_t port;
    if (parse_number(text + (*text == ':'), 0, UINT16_MAX, &port) != 0)
        return text;
    (void)snprintf(out, SHORT_ADDRESS_MAX, "127.0.0.1:%u", (unsigned)(uint16_t)port);
    return out;
}

bool address_is_wildcard(const char *text)
{
    static const uint8_t any[16];
    cake_addr_t addr;
    return cake_addr_parse(text, &addr) == 0 && memcmp(addr.ip, any, sizeof(any)) == 0;
}

bool address_is_loopback(const char *text)
{
    static const uint8_t loopback[16] = {[15] = 1};
    cake_addr_t addr;
    if (cake_addr_parse(text, &addr) != 0)
        return false;
    return addr.family == 4 ? addr.ip[0] == 127 : memcmp(addr.ip, loopback, sizeof loopback) == 0;
}
