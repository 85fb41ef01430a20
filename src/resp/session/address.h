/* address.h: the two ends of a session's connection, as CLIENT LIST, MONITOR, SLOWLOG and the log show them. */
#ifndef CAKE_RESP_SESSION_ADDRESS_H
#define CAKE_RESP_SESSION_ADDRESS_H

#include <stdio.h>

#include "resp/session/session.h"

#define CAKE__SESSION_ADDRESS_TEXT (CAKE_UNIX_PATH_MAX + sizeof "unix:")

/* Formats the address of either end. As in Redis, both ends of a Unix socket are "PATH:0". */
static inline void cake__session_format_address(const cake__session_t *session, const cake_addr_t *addr,
                                                char out[CAKE__SESSION_ADDRESS_TEXT])
{
    if (session->socket_path != NULL)
        (void)snprintf(out, CAKE__SESSION_ADDRESS_TEXT, "%s:0", session->socket_path);
    else
        cake_addr_format(addr, out);
}

#endif
