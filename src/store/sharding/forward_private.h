/* forward_private.h connects the origin and the messages (forward.c), the order of writes (forward_order.c), and the
 * voter (forward_serve.c). */
#ifndef CAKE_STORE_SHARDING_FORWARD_PRIVATE_H
#define CAKE_STORE_SHARDING_FORWARD_PRIVATE_H

#include "store/replicas/peers.h"
#include "store/sharding/forward.h"

#define REPLY_KIND 0u
#define IS_BEHIND  (-255) /* No error has this code. */

#define NEEDS_CURRENT 0x80u /* This flag lets a voter that is behind refuse the request with IS_BEHIND. */
#define HAS_AGE       0x40u /* The request has this flag if it ends with the age of a demand_t. */
#define HAS_LEVEL     0x20u /* The request has this flag if it has a read level. */

/* A request demands this much of the voter's copy. */
typedef struct {
    bool needs_current;
    uint64_t age_ms; /* Unless the age is 0, the copy must have the writes that a quorum had acknowledged by then. */
    cake_consistency_t read_level;
} demand_t;

/* A write has one ticket for each of its slots. The tickets of a hash slot form a queue, in the order of the calls. */
typedef struct cake__write_ticket {
    struct cake__write_ticket *earlier, *later;
    struct request *request;
    uint64_t key;   /* This is the key in last_tickets. */
    bool is_passed; /* A later write of this slot has overtaken this write, and all writes before it. */
} ticket_t;

/* A request is in forwarding->due, in the queue of a peer, sent, or pausing. Its timer is armed unless it is due.
 * A sent request is in the list of its message until the response. A write also pauses while it waits for its turn. */
typedef struct request {
    cake__list_t link;
    cake__list_t queue_link;
    cake__store_shard_t *shard;
    cake__forward_request_t spec;
    cake__forward_fn done;
    void *arg;
    cake_timer_t timer;
    uint64_t deadline_ns;
    cake__peer_t *peer; /* This is the chosen voter, or NULL for this node. */
    uint64_t id;        /* This is the key in by_id, or 0. A read keeps its ID when it is sent again. */
    uint8_t attempt;    /* This counter is the low byte of the tag, and wraps around. */
    bool is_sent;       /* The request waits for the reply of the chosen voter. */
    bool is_in_doubt;   /* The message with the write has failed, but may have arrived. */
    bool is_started;    /* The voter has confirmed that the write has its place in the voter's order. */
    uint64_t message;   /* The request has left in this message to the peer. */
    uint64_t sent_ns;
    cake_hlc_t stamp_limit;
    uint64_t epoch;          /* The next three sets refer to the layout of this epoch. */
    cake__members_t tried;   /* These voters have refused the request, or have been too slow. */
    cake__members_t refused; /* These voters have refused the connection, or are full. */
    cake__members_t behind;  /* These voters have said that they are behind. */
    bool needs_current;      /* The chosen voter may refuse the request if it is behind. */
    unsigned pauses;
    bool has_met_full_disk;
    int refusal;
    uint16_t refuser;
    bool has_waited;   /* The write has paused for an earlier write of its slots. */
    bool is_overtaken; /* A later write of its slots may have run, so this write must not be sent again. */
    unsigned ticket_count;
    ticket_t tickets[]; /* The body follows the tickets. */
} request_t;

/* An encoded reply waits in the queue of its origin, and then in the message that carries it. */
typedef struct {
    cake__list_t link;
    size_t len;
    bool is_repeated; /* One message has already failed to deliver the reply. */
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

/* A write needs room for its timestamps below its limit. A voter that started a write without that room would refuse it
 * only when it stages the write, and later writes could have followed by then. */
static inline bool is_near_limit(const cake_store_t *store, cake_hlc_t limit)
{
    return clock_now(store) + cake_hlc_from_parts(1, 0) >= limit;
}

static inline bool has_failed(const cake__peer_t *peer)
{
    return peer->sharding.failed_ns > peer->heard_ns || !peer->has_store;
}

static inline bool is_unwell(const cake__peer_t *peer)
{
    return has_failed(peer) || peer->status == CAKE_SUSPECT;
}

static inline bool is_queued(const request_t *request)
{
    return !request->is_sent && request->timer.is_armed && cake__list_is_linked(&request->queue_link);
}

/* Takes the request from its voter, and lets the next flush choose a voter. */
void cake__forward_make_due(request_t *request);

/* Returns false, and draws no ticket, if there is no memory. */
bool cake__tickets_draw(request_t *request);

/* Returns whether the write may go to its chosen voter. Until `is_sending`, a write may queue behind earlier writes. */
bool cake__tickets_have_turn(const request_t *request, bool is_sending);

/* Returns whether a later write waits for a reply. Only that reply shows whether this write may be sent again. */
bool cake__tickets_are_followed(const request_t *request);

/* Gives up the place of an earlier write whose voter has failed. Returns true if that has made the request due. */
bool cake__tickets_pass_failed(request_t *request);

/* Makes the next write of each slot due, if that write is pausing. */
void cake__tickets_wake_next(const request_t *request);

/* Gives up the place of the write. If the write may have run, the earlier writes of its slots are overtaken. */
void cake__tickets_return(request_t *request, bool may_have_run);

/* Returns whether the shard has left this node, although writes of this node still wait for their timestamps here. */
bool cake__shard_has_staged_writes(cake__store_shard_t *shard);

/* Passes the reply or the refusal of a voter to the request that has sent this tag, unless that request has ended. */
void cake__forward_take_reply(cake_store_t *store, uint16_t voter, uint64_t id, int refusal, cake_slice_t body);

/* Runs or refuses a request. `origin` is NULL if the request comes from this node. Returns the refusal if the
 * request has not reached its handler, and otherwise 0. */
int cake__forward_serve(cake_store_t *store, cake__peer_t *origin, uint64_t id, unsigned kind, demand_t demand,
                        cake__forwarded_t request);

/* Returns false if there is no memory for the reply. */
bool cake__forward_send_reply(cake_store_t *store, cake__peer_t *origin, uint64_t id, int refusal, cake_slice_t body);
void cake__forward_free_reply(cake_store_t *store, cake__list_t *link);

#endif
