/* protection.h: disconnects clients whose buffers grow too large, and logs such clients and failed logins. All
 * functions run on the event loop thread. */
#ifndef CAKE_RESP_SERVER_PROTECTION_H
#define CAKE_RESP_SERVER_PROTECTION_H

#include "resp/server/client.h"

typedef struct cake__protection {
    uint64_t buffer_limit;
    uint64_t buffered; /* The buffers of all clients together have this size. */
    uint64_t disconnected;
    uint64_t failed_logins;
    uint64_t logged_logins; /* So many of the failed logins have been reported in the log. */
    cake_addr_t last_failed;
    cake_timer_t login_timer; /* While this timer runs, failed logins are only counted. */
} cake__protection_t;

/* A limit of 0 selects the default. */
void cake__protection_init(struct cake__resp_server *server, uint64_t buffer_limit);
void cake__protection_set_limit(struct cake__resp_server *server, uint64_t buffer_limit);
/* Updates the size of the client's buffers, and may disconnect any client. No step may own the client. */
void cake__protection_measure(cake__resp_client_t *client);
void cake__protection_disconnect(cake__resp_client_t *client, const char *reason);
void cake__protection_note_failed_login(const cake__resp_client_t *client);

#endif
