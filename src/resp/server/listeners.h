/* listeners.h: the TCP port, the Unix socket and the Cluster port. A node has at least one of them. */
#ifndef CAKE_RESP_SERVER_LISTENERS_H
#define CAKE_RESP_SERVER_LISTENERS_H

#include <datacake/redis.h>

typedef struct cake__listeners {
    cake_addr_t addr;                         /* The family is 0 without a TCP port. */
    cake_addr_t cluster_addr;                 /* The family is 0 without a Cluster port. */
    char socket_path[CAKE_UNIX_PATH_MAX + 1]; /* The path is empty without a Unix socket. */
    unsigned socket_mode;
    unsigned io_threads; /* The TCP port and the Unix socket share their threads. */
    cake_listener_t *tcp;
    cake_listener_t *socket;
    cake_listener_t *cluster;
} cake__listeners_t;

/* Checks and copies the options. Returns 0 or CAKE_EINVAL. */
int cake__listeners_init(cake__listeners_t *listeners, cake_env_t *env, const cake_redis_options_t *options);
/* Starts to accept, and updates the addresses with the chosen ports. The peers of the Unix socket have the address
 * family 0. Call cake__listeners_close even after an error. */
int cake__listeners_open(cake__listeners_t *listeners, cake_env_t *env, cake_accept_fn accept,
                         cake_accept_fn accept_cluster, void *arg);
/* Stops accepting. Returns how many times `closed` will be called. */
unsigned cake__listeners_close(cake__listeners_t *listeners, cake_env_t *env, cake_event_fn closed, void *arg);

#endif
