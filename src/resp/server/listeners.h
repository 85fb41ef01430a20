/* listeners.h: the TCP port, the Unix socket and the Cluster port. A node has at least one of them. */
#ifndef CAKE_RESP_SERVER_LISTENERS_H
#define CAKE_RESP_SERVER_LISTENERS_H

#include <string.h>

#include "resp/server/for_server.h"

typedef struct cake__listeners {
    cake_addr_t addr;                         /* The family is 0 without a TCP port. */
    cake_addr_t cluster_addr;                 /* The family is 0 without a Cluster port. */
    char socket_path[CAKE_UNIX_PATH_MAX + 1]; /* The path is empty without a Unix socket. */
    unsigned socket_mode;
    unsigned io_threads; /* All listeners share these threads. */
    bool has_default_threads;
    cake_listener_t *tcp;
    cake_listener_t *socket;
    cake_listener_t *cluster;
    /* These are further addresses of the two TCP ports. */
    cake_addr_t more_addrs[CAKE__REDIS_MORE_ADDRS_MAX];
    cake_listener_t *more[CAKE__REDIS_MORE_ADDRS_MAX];
    size_t more_count;
} cake__listeners_t;

static inline bool cake__listener_is_wildcard(const cake_addr_t *addr)
{
    static const uint8_t any[16] = {0};
    return memcmp(addr->ip, any, addr->family == 4 ? 4 : 16) == 0;
}

/* Checks and copies the options. Returns 0 or CAKE_EINVAL. */
int cake__listeners_init(cake__listeners_t *listeners, cake_env_t *env, const cake_redis_options_t *options);
/* Checks and copies the further addresses. Returns 0 or CAKE_EINVAL. */
int cake__listeners_add(cake__listeners_t *listeners, const cake_redis_options_t *options,
                        const cake__redis_extras_t *extras);
/* Starts to accept, and updates the addresses with the chosen ports. The peers of the Unix socket have the address
 * family 0. Call cake__listeners_close even after an error. */
int cake__listeners_open(cake__listeners_t *listeners, cake_env_t *env, cake_accept_fn accept,
                         cake_accept_fn accept_cluster, void *arg);
/* Stops accepting. Returns how many times `closed` will be called. */
unsigned cake__listeners_close(cake__listeners_t *listeners, cake_env_t *env, cake_event_fn closed, void *arg);

#endif
