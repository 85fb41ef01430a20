#include "conversion/private_port.h"

#include "common/clock.h"
#include "conversion/record.h"

#define SYNC_MS 6000u /* A fetch pauses after this time, so that the call of the converting node does not time out. */

/* The level `all` puts each write on every replica before the source is deleted. */
int private_port_open(const http_options_t *node, unsigned db, bool is_strong, cake_redis_t **out)
{
    const redis_modes_t *modes = node->redis_modes;
    const cake_redis_db_t *consistent = redis_modes_find(modes, db);
    if (!redis_modes_is_consistent(modes, consistent))
        return CAKE_ECONFLICT;
    const cake_redis_db_t other = {
        .keyspace = consistent->keyspace, .level = is_strong ? CAKE_NONE : CAKE_ALL, .is_strong = is_strong};
    cake_redis_options_t options = CAKE_REDIS_OPTIONS_INIT;
    options.is_private = true;
    options.dbs = &other;
    options.db_count = 1;
    options.registers = node->registers;
    options.strong_prefixes = modes->prefixes;
    options.strong_prefix_count = modes->prefix_count;
    replica_port_close(node);
    return cake_redis_open(node->store, &options, out);
}

static bool is_late(void *deadline_ms)
{
    return monotonic_ms() >= *(const uint64_t *)deadline_ms;
}

int replica_port_open(const http_options_t *node, unsigned db)
{
    uint64_t deadline_ms = monotonic_ms() + SYNC_MS;
    cake_redis_t *port = NULL;
    int err = cake_store_sync_cancelable(node->store, is_late, &deadline_ms);
    if (err == 0)
        err = private_port_open(node, db, false, &port);
    if (err == 0)
        atomic_store(&node->modes->replica_port, port);
    return err == CAKE_ECANCELED ? CAKE_EBUSY : err;
}

void replica_port_close(const http_options_t *node)
{
    (void)cake_redis_close(atomic_exchange(&node->modes->replica_port, NULL));
}
