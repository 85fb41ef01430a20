/* listeners.h: the TCP port and the Unix socket on which clients connect. A Redis port has at least one of them. */
#ifndef CAKE_RESP_SERVER_LISTENERS_H
#define CAKE_RESP_SERVER_LISTENERS_H

#include <datacake/redis.h>

typedef struct cake__listeners {
    cake_addr_t addr;                         /* The family is 0 without a TCP port. */
    char socket_path[CAKE_UNIX_PATH_MAX + 1]; /* The path is empty without a Unix socket. */
    unsigned socket_mode;
    unsigned io_threads; /* Both listeners share the threads. */
    cake_listener_t *tcp;
    cake_listener_t *socket;
} cake__listeners_t;

/* Checks and copies the options. Returns 0 or CAKE_EINVAL. */
int cake__listeners_init(cake__listeners_t *listeners, cake_env_t *env, const cake_redis_options_t *options);
/* Starts to accept, and updates addr with the chosen port. The peers of the Unix socket have the address family 0. Call
 * cake__listeners_close even after an error. */
int cake__listeners_open(cake__listeners_t *listeners, cake_env_t *env, cake_accept_fn accept, void *arg);
/* Stops accepting. Returns how many times `closed` will be called. */
unsigned cake__listeners_close(cake__listeners_t *listeners, cake_env_t *env, cake_event_fn closed, void *arg);

#endif
