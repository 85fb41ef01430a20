/* forward_private.h connects the origin and the messages (forward.c) with the voter (forward_serve.c). */
#ifndef CAKE_STORE_SHARDING_FORWARD_PRIVATE_H
#define CAKE_STORE_SHARDING_FORWARD_PRIVATE_H

#include "store/sharding/forward.h"

#define REPLY_KIND 0u
#define IS_BEHIND  (-255) /* No error has this code. */

/* A request demands this much of the voter's copy. */
typedef struct {
    bool needs_current;
    uint64_t age_ms; /* Unless the age is 0, the copy must have the writes that a quorum had acknowledged by then. */
    cake_consistency_t read_level;
} demand_t;

/* An encoded reply waits in the queue of its origin. */
typedef struct {
    cake__list_t link;
    size_t len;
    uint8_t bytes[];
} reply_t;

static inline cake__forwarding_t *forwarding_of(const cake_store_t *store)
{
    return store->sharding->forwarding;
}

static inline void flush_later(cake_store_t *store)
{
    if (store->state == CAKE__STORE_RUNNING)
        store->env->ops->defer(store->env, &forwarding_of(store)->flush);
}

static inline cake_hlc_t clock_now(const cake_store_t *store)
{
    return cake__max_u64(cake_hlc_from_parts(cake__wall_ms(store->env), 0), cake_clock_last(&store->node->clock));
}

/* Passes the reply or the refusal of a voter to the request that has sent this tag, unless that request has ended. */
void cake__forward_take_reply(cake_store_t *store, uint16_t voter, uint64_t id, int refusal, cake_slice_t body);

/* Runs or refuses a request. `origin` is NULL if the request comes from this node. */
void cake__forward_serve(cake_store_t *store, cake__peer_t *origin, uint64_t id, unsigned kind, demand_t demand,
                         cake__forwarded_t request);

/* Returns false if there is no memory for the reply. */
bool cake__forward_send_reply(cake_store_t *store, cake__peer_t *origin, uint64_t id, int refusal, cake_slice_t body);
void cake__forward_free_reply(cake_store_t *store, cake__list_t *link);

#endif
