/* address.c implements address.h. */
#include "common/address.h"

#include "command.h"

#include <stdio.h>

const char *address_expand(const char *text, char out[SHORT_ADDRESS_MAX])
{
    uint64_t port;
    if (parse_number(text + (*text == ':'), 0, UINT16_MAX, &port) != 0)
        return text;
    (void)snprintf(out, SHORT_ADDRESS_MAX, "127.0.0.1:%u", (unsigned)(uint16_t)port);
    return out;
}
