/* agent.h: background work that a higher layer does for one keyspace, for as long as the store is open.
 *
 * The only agent is the reclaimer of the data types (types/engine/reclaimer.h). The store owns its agents, so that
 * several handles can share an agent and close without waiting for it. All calls happen on the event loop thread. */
#ifndef CAKE_STORE_AGENT_H
#define CAKE_STORE_AGENT_H

#include "store/store.h"

typedef struct cake__agent {
    /* The TTL of a counter has run out, and no change of that TTL can still arrive. `wipe` is the key of the counter's
     * collection tombstone, and `until` is from its lease. The store repeats the call until the lease is gone. */
    void (*on_expired)(struct cake__agent *agent, cake_slice_t wipe, cake_hlc_t until);
    /* Returns whether the agent is writing, or may start to write before this time. */
    bool (*is_due)(const struct cake__agent *agent, uint64_t before_ns);
    /* Returns how many counters are waiting to be reclaimed. */
    size_t (*backlog)(const struct cake__agent *agent);
    /* The store is stopping, and the agent must cancel its timers. */
    void (*stop)(struct cake__agent *agent);
    /* The store calls this function after all reads and writes have finished. */
    void (*free)(struct cake__agent *agent);
} cake__agent_t;

/* Returns NULL if the keyspace has no agent. */
static inline cake__agent_t *cake__agent_find(const cake_store_t *store, const char *keyspace)
{
    return cake__map_get(&store->agents, cake__slice_str(keyspace));
}

#endif
