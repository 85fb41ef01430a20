/* address.h expands the short forms of an address, which all commands accept. */
#ifndef DATACAKE_APP_COMMON_ADDRESS_H
#define DATACAKE_APP_COMMON_ADDRESS_H

#include <stdbool.h>

#define SHORT_ADDRESS_MAX sizeof("127.0.0.1:65535")

/* Writes "6379" or ":6379" to out as "127.0.0.1:6379", and returns out. Any other text is returned unchanged. A missing
 * host never means all interfaces, because a short address must not expose a port. */
const char *address_expand(const char *text, char out[SHORT_ADDRESS_MAX]);

/* Returns true for IP:PORT with the IP address 0.0.0.0 or [::]. */
bool address_is_wildcard(const char *text);

/* Returns true for a numeric IP:PORT that only this machine can reach. */
bool address_is_loopback(const char *text);

#endif
