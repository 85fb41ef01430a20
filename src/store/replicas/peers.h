/* peers.h: other nodes: what is known of each, and which count for levels.
 * common/peer_state.c defines the functions that only read a peer. */
#ifndef CAKE_STORE_PEERS_H
#define CAKE_STORE_PEERS_H

#include "store/replicas/settle.h"
#include "store/sending/line.h"
#include "store/store.h"
#include "store/wire/wire.h"
#include "store/common/peer_sharding.h"

#define CAKE__BORN_MAX  256u
#define CAKE__ENDED_MAX 8u
#define CAKE__MEET_MS   3000u /* a new member may still be opening its store, and counts for so long */

/* The calls of shard services choose a replica by these numbers (services/call.c). */
typedef struct cake__query_load {
    uint64_t mean_ns, sampled_ns; /* This is the mean latency, and the time of its latest sample. */
    uint32_t running;             /* This many requests of this node wait for the replica. */
} cake__query_load_t;

/* Another node. It is a replica once its store joins. Replicas are stored as meta "replica/ID". Invariants: queue_bytes
 * and queue_count are those of `queue`; equal_version and told_version begin at 0 with each run of the peer. */
struct cake__peer {
    cake_store_t *store;
    cake__list_t link; /* in store->peers->all, by node id */
    uint16_t node_id;
    char data_center[64];
    bool is_placed;       /* data_center is known, from membership or a registry; a message may come before that */
    cake_status_t status; /* of the member; SUSPECT for a stored replica that is not a member yet */
    bool is_member;       /* membership has named it since this store was opened */
    uint64_t joined_ns;   /* when membership last said that it joined */
    bool is_degraded;
    bool holds_up_garbage;    /* The peer is down, and too much garbage has been waiting for it (settled.h). */
    cake__version_t version;  /* that it last told; zeroes: unknown (features.h) */
    uint64_t version_due_ns;  /* Until this time, the unknown version of a new replica turns no feature off. */
    bool has_store;           /* it has said so in its present run */
    bool is_replica;          /* is joining or has joined; counts until it is forgotten */
    uint32_t length;          /* of its id in the registry: odd while it is a replica (registry.c) */
    uint32_t registry;        /* hash of the replicas that it counts by, as it said last (settle.h) */
    uint32_t listed_registry; /* 0: what it had when it was last asked for that is not all here or wanted (settle.c) */
    cake__peer_settling_t settling;
    cake__peer_sharding_t sharding;
    cake__query_load_t queries;
    bool is_exchanging; /* a registry call to it is under way */
    uint64_t exchanged_ns;
    uint64_t actor;                         /* of its present run; 0: not heard from since this store was opened */
    uint64_t heard_wall_ms, stored_wall_ms; /* last sign of life; the one that is on disk */
    uint64_t heard_ns;                      /* the last sign of life by the monotonic clock */
    uint64_t silent_before_ms;              /* how long it had been silent before heard_ns (peers.c) */
    uint64_t vouched_ms;                    /* for so much of its silence others have heard it, or may have */

    cake__list_t queue, flights; /* cake__queued_t waiting; batches under way */
    size_t queue_bytes, queue_count;
    uint32_t flight_count;
    uint64_t glue; /* This is the glue of the latest unit for the peer (distributor.h). */
    cake__line_t line;
    bool is_urgent, is_flush_due;
    cake_timer_t flush_timer;

    bool reads_packed; /* it accepts packed payloads */
    /* As it said last: it has not joined, and has no data; it and all nodes that it knows are new or alone (join.c). */
    bool is_new, sees_new;
    /* As it said last: it has joined; it is not part of a cluster yet (join.c); its storage takes no documents, so it
     * may lack what the others have. */
    bool is_joined, is_alone, refuses;
    /* As it said last: its stamps are ahead of its time of day; what it held stamps against, its time of day, and when
     * that was (stamps.h). */
    bool leads;
    uint64_t told_wall_ms, told_day_ms, told_wall_ns;
    uint64_t told_round_trip_ns; /* The reply with those times arrived this long after told_wall_ns. */
    cake_hlc_t newest;           /* the greatest stamp that its present run has told with what it acknowledged */
    uint32_t pack_misses, plain_batches; /* batches in a row that did not pack; how many to send without trying */

    bool is_compared; /* all that it had when its present run was first heard from is here or wanted */
    bool is_pulsing, pulses_again, has_mismatch, is_listing;
    uint32_t pulse_failures, unexplained;
    uint64_t pulse_serial;                   /* of the last pulse to it */
    uint64_t answered_serial, failed_serial; /* of the last pulse that was answered; that failed */
    uint64_t pulsed_ns;                      /* when it was asked last */
    uint64_t equal_version;                  /* keyspaces that have not changed since this version are equal there */
    uint64_t asked_ns, listed_ns;            /* for all that it has: when last, and when last with an answer */
    uint64_t asked_sync;   /* the last call of cake_store_sync that it was asked for, or left out of */
    uint64_t unsynced_ns;  /* when that question failed; 0: it has not */
    uint64_t told_version; /* it was sent the contexts of keyspaces that changed up to this version */
    cake__held_t *told;    /* the one that changed at that version, perhaps; NULL: unknown */
};

/* Of a store: all other nodes that it has heard of. */
typedef struct cake__peers {
    cake__list_t all; /* by node id */
    uint32_t count;
    cake_candidate_t *candidates; /* made anew when candidates_are_valid is false */
    size_t candidate_count, candidate_capacity;
    bool candidates_are_valid, candidates_are_placed; /* the data centre of each is known */
    uint64_t born[CAKE__BORN_MAX], born_count;        /* the actors that this run heard of last (position.h) */
    uint64_t ended[CAKE__ENDED_MAX], ended_count;     /* those whose end it heard of last */
    cake_watch_t *membership;
    cake_timer_t pulse_timer;
    uint64_t looked_ns;  /* for those that are silent */
    uint64_t sync_count; /* calls of cake_store_sync so far */
} cake__peers_t;

int cake__peers_start(cake_store_t *store);
void cake__peers_free(cake_store_t *store);
void cake__peers_give_up_unseen(cake_store_t *store);
cake__peer_t *cake__peer_find(cake_store_t *store, uint16_t node_id);
cake__peer_t *cake__peer_learn(cake_store_t *store, uint16_t node_id); /* made when unknown; NULL: no memory, or self */
cake__peer_t *cake__peer_heard(cake_store_t *store, const cake__hail_t *hail); /* likewise */
bool cake__peer_is_there(const cake__peer_t *peer);                            /* can be called */
bool cake__peer_is_outside(const cake__peer_t *peer);       /* it said that it is no part of the cluster yet */
bool cake__peer_counts(const cake__peer_t *peer);           /* tombstones wait for it */
bool cake__peer_has_vote(const cake__peer_t *peer);         /* levels count it */
bool cake__peer_is_forgotten(const cake__peer_t *peer);     /* and has not come back */
bool cake__peer_is_silent(const cake__peer_t *peer);        /* missing for longer than forget_after */
uint64_t cake__peer_silent_ms(const cake__peer_t *peer);    /* since this node heard it */
uint64_t cake__peer_missing_ms(const cake__peer_t *peer);   /* since any node did, as far as this one knows */
void cake__peer_vouch(cake__peer_t *peer, uint64_t ago_ms); /* another node has heard it then */
/* Returns whether the peer has been missing for so long that a limit on garbage may stop the wait for it. */
bool cake__peer_is_overdue(const cake__peer_t *peer);
/* Candidates for a selector, by node id; the store's, valid until the next change of a peer. */
int cake__candidates(cake_store_t *store, const cake_candidate_t **out, size_t *count);
/* The same for this level. CAKE_ENOTENOUGHNODES: too little is known of the other nodes to promise it; *result then has
 * `live` and `required`. */
int cake__level_candidates(cake_store_t *store, cake_consistency_t level, const cake_candidate_t **out, size_t *count,
                           cake_result_t *result);
/* Whether an answer counts for the level: from a node whose registry has this hash, and which may be outside. */
bool cake__level_takes_answer(const cake_store_t *store, cake_consistency_t level, uint32_t registry, bool is_outside);
void cake__peer_heard_before(cake__peer_t *peer, uint64_t heard_wall_ms); /* before this run, or by another node */
/* Whether all is here that the peer had at that time. If not, it is asked for it. */
bool cake__peer_catch_up(cake__peer_t *peer, uint64_t ns);
void cake__peer_forget_acked(cake__peer_t *peer);
void cake__actor_is_born(cake_store_t *store, uint64_t actor); /* some node writes by it from now on */

#endif
