/* forward.h runs a request on a voter of a shard, which may be this node.
 *
 *     origin     cake__shard_forward ──▶ choose a voter ──▶ its queue ──── one message with many requests ───┐
 *     voter      the handler of the kind, while the shard is pinned ◀──────────────────────────────────┘
 *                cake__forwarded_reply ──▶ the origin's queue ──── one message with many replies ──▶ done
 *
 * A message to a peer waits briefly for the response to the previous one, so requests share messages under load. A slow
 * request delays no other reply. Writes with a common hash slot and level keep the order in which they arrive here.
 *
 * If a voter is slow, a request that changes nothing also goes to the next voter, and the first reply counts. The slow
 * voter may only be waiting for a replica that hangs, and is then the first to reply.
 *
 * A voter that is behind (poll.h) refuses the requests of other nodes, as long as the origin can try a current voter.
 * Writes follow the same rule, because many of them read, and because a read should find the writes of its client.
 * During a *quorum scan* of the origin, no voter lists records unless it has the writes up to the start of that scan.
 *
 * A request that changes data is sent again only if it has certainly not run. It also carries a limit for its
 * timestamps. If its outcome stays unknown, the origin waits until the timeout and advances its clock to that limit. A
 * delayed request therefore never overrides a later write of the same origin. For the same reason, a voter refuses such
 * a request if the origin's timestamps are too far ahead of its clock. */
#ifndef CAKE_STORE_FORWARD_H
#define CAKE_STORE_FORWARD_H

#include "store/sharding/shards.h"

#define CAKE__FORWARD_BYTES_MAX (CAKE__UNIT_BYTES_MAX + (8u << 20)) /* This is the limit of a request or a reply. */

/* ---- The origin -------------------------------------------------------------------------------------------------- */

/* The pointers are valid until the callback returns. */
typedef struct cake__forward_outcome {
    /* The error is 0 if a voter has replied. After CAKE_EUNCERTAIN the request may have run. CAKE_ECONSISTENCY is the
     * timeout of a repeatable request. After any other error, the request has not run. */
    int err;
    const char *message; /* The message names the shard and the cause. */
    cake_slice_t body;
    uint16_t node_id; /* This voter has replied. */
    /* After a failure at a read level, these are the counts of cake_result_t. Otherwise they are 0. */
    uint32_t live, required;
    /* A voter has refused the request with CAKE_ENOSPC, but may have sent the write to other replicas. */
    bool has_met_full_disk;
} cake__forward_outcome_t;

typedef void (*cake__forward_fn)(const cake__forward_outcome_t *result, void *arg);

/* Returns whether a write to a slot of a local shard may start here now, and records that start. Otherwise, the write
 * would overtake a forwarded one, and must use cake__shard_forward too. */
bool cake__shard_admit_write(cake__store_shard_t *shard, unsigned slot);

typedef struct cake__forward_request {
    cake__forward_kind_t kind;
    cake_slice_t body;    /* The body is copied. */
    uint64_t timeout_ms;  /* Default: the timeout of the store. */
    bool is_repeatable;   /* The request changes nothing, so several voters may run it. */
    uint64_t patience_ms; /* A repeatable request then also goes to another voter. Default: a quarter of the timeout. */
    uint16_t preferred;   /* This voter is asked first. Default: this node, or always the same nearest voter. */
    bool is_immediate;    /* The voter is chosen inside the call, so the handler and `done` may run there. */
    bool is_local_quorum; /* The request rather uses a voter that is behind than depend on another data center. */
    /* Unless this time is 0, the voter must have the writes that a quorum had acknowledged by then. */
    uint64_t quorum_ns;
    cake_consistency_t read_level; /* The voter passes a read barrier (reading/barrier.h) at this level first. */
    const uint16_t *slots;         /* A write follows the earlier writes to these hash slots, which may repeat. */
    size_t slot_count;             /* Default: no order. */
} cake__forward_request_t;

/* Returns 0, CAKE_ETOOBIG, CAKE_EBUSY, CAKE_ENOMEM or CAKE_ECLOSED. After 0, `done` runs once, and
 * later unless the request is immediate. */
int cake__shard_forward(cake__store_shard_t *shard, const cake__forward_request_t *request, cake__forward_fn done,
                        void *arg);

/* ---- The voter --------------------------------------------------------------------------------------------------- */

/* The request and the pin of its shard last until the reply or the refusal. The store does not stop before that. */
typedef struct cake__forwarded {
    cake__store_shard_t *shard;
    cake_slice_t body;
    uint16_t origin;
    uint64_t timeout_ms;    /* The origin expects a reply after this time. */
    cake_hlc_t stamp_limit; /* This is the value for cake__transaction_t.stamp_limit. */
} cake__forwarded_t;

typedef void (*cake__forwarded_fn)(cake__forwarded_t *request, void *arg);

/* Sets the handler of a kind. Requests are refused while it is NULL. */
void cake__forward_handle(cake_store_t *store, cake__forward_kind_t kind, cake__forwarded_fn handler, void *arg);

/* Returns the level at which this node must run the request. A voter in another data center than the origin cannot use
 * its own local quorum, and so uses a level that includes the local quorum of the origin. */
cake_consistency_t cake__forwarded_level(const cake__forwarded_t *request, cake_consistency_t level);

/* Sends a copy of the reply. If the buffer has an error or memory is short, a repeatable request is refused, and the
 * origin of any other request gets no reply. */
void cake__forwarded_reply(cake__forwarded_t *request, const cake__buf_t *reply);

/* Declares that the request has not run. The origin tries other voters, and reports `err` at its timeout. */
void cake__forwarded_refuse(cake__forwarded_t *request, int err);

/* ---- The store --------------------------------------------------------------------------------------------------- */

typedef struct cake__forwarding {
    cake__map_t by_id;        /* The map has the requests of this node that have been sent. */
    cake__map_t last_tickets; /* The map has the latest unfinished write of each keyspace and hash slot. */
    cake__list_t all;         /* These requests of this node are unfinished. */
    cake__list_t due;         /* These requests need a voter. */
    uint64_t next_id;
    size_t origin_bytes;      /* The requests of this node occupy this much memory. */
    size_t voter_bytes;       /* The requests that run here and their replies occupy this much memory. */
    atomic_uint quorum_scans; /* This many quorum scans are in progress on this node. */
    cake_deferred_t flush;
    cake_timer_t flush_timer; /* The timer is armed while a queue waits for the response to an earlier message. */
    struct cake__forward_handler {
        cake__forwarded_fn fn;
        void *arg;
        bool is_removed; /* The part that has served this kind is closed, as when its node stops. */
    } handlers[CAKE__FORWARD_KINDS];
} cake__forwarding_t;

void cake__forwarding_init(cake_store_t *store);
void cake__forwarding_stop(cake_store_t *store);
void cake__forwarding_free(cake_store_t *store);

/* Returns whether no request is unfinished and all replies have been delivered. */
bool cake__forwarding_is_idle(const cake_store_t *store);

/* Sends the repeatable requests elsewhere, because the peer's process has ended. */
void cake__forwards_forget(cake__peer_t *peer);

void cake__handle_forward(cake_rpc_call_t *call, void *store);

#endif
