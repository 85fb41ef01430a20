/* address.h expands the short forms of an address, which all commands accept. */
#ifndef DATACAKE_APP_COMMON_ADDRESS_H
#define DATACAKE_APP_COMMON_ADDRESS_H

#define SHORT_ADDRESS_MAX sizeof("127.0.0.1:65535")

/* Writes "6379" or ":6379" to out as "127.0.0.1:6379", and returns out. Any other text is returned unchanged. A missing
 * host never means all interfaces, because a short address must not expose a port. */
const char *address_expand(const char *text, char out[SHORT_ADDRESS_MAX]);

#endif
