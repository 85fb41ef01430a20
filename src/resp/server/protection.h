/* protection.h: disconnects clients whose buffers grow too large, and logs such clients and failed logins. All
 * functions run on the event loop thread. */
#ifndef CAKE_RESP_SERVER_PROTECTION_H
#define CAKE_RESP_SERVER_PROTECTION_H

#include "resp/server/client.h"
#include "resp/server/output_limits.h"

typedef struct cake__protection {
    uint64_t buffer_limit;
    uint64_t buffered; /* The buffers of all clients together have this size. */
    uint64_t disconnected;
    cake__output_limits_t output_limits;
    uint64_t over_output_limits; /* This many of the disconnected clients have exceeded output_limits. */
    int64_t idle_timeout_s;      /* The value 0 means that idle clients stay connected. */
    cake_timer_t review_timer;   /* The timer runs while time alone can make a client exceed a limit. */
    uint64_t failed_logins;
    uint64_t logged_logins; /* So many of the failed logins have been reported in the log. */
    cake_addr_t last_failed;
    cake_timer_t login_timer; /* While this timer runs, failed logins are only counted. */
} cake__protection_t;

/* Returns 0 or CAKE_EINVAL. */
int cake__protection_init(struct cake__resp_server *server, const cake_redis_options_t *options);
void cake__protection_stop(struct cake__resp_server *server);
/* Applies output_limits and idle_timeout_s to all clients soon. Call this function after changing them. */
void cake__protection_review(struct cake__resp_server *server);
/* Disconnects the client if it has exceeded output_limits. No step may be reading for the client. */
void cake__protection_check_output(cake__resp_client_t *client);
/* A limit of 0 selects the default. */
void cake__protection_set_limit(struct cake__resp_server *server, uint64_t buffer_limit);
/* Updates the size of the client's buffers, and may disconnect any client. No step may own the client. */
void cake__protection_measure(cake__resp_client_t *client);
void cake__protection_disconnect(cake__resp_client_t *client, const char *reason);
void cake__protection_note_failed_login(const cake__resp_client_t *client);

#endif
