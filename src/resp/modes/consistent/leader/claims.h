/* claims.h: the queue of a shard, in which requests wait for their keys in the order of their age.
 *
 * A request that has to wait leaves a *claim* on its keys, and younger requests may not lock those keys. The oldest
 * request therefore gets all its keys, in whichever order it discovers them. A claim may also *pin* a key, which keeps
 * younger requests from changing it between the rounds of a script.
 *
 * Claims only ensure progress, and correctness never depends on them. They are therefore leases in the leader's memory.
 * waiting.c has the rules for the requests. */
#ifndef CAKE_RESP_MODES_CONSISTENT_LEADER_CLAIMS_H
#define CAKE_RESP_MODES_CONSISTENT_LEADER_CLAIMS_H

#include "base/list.h"
#include "base/map.h"

/* A transaction has an exclusive lock on the keys that its effects change, and a shared lock on its other keys. */
typedef enum cake__key_lock { CAKE__KEY_IS_FREE, CAKE__KEY_IS_SHARED, CAKE__KEY_IS_EXCLUSIVE } cake__key_lock_t;

/* A claimant is older if it has begun earlier, or in the same millisecond with a lower ticket. All shards must agree on
 * that order, because transactions could otherwise wait for each other's claims in a cycle. */
typedef struct cake__claimant {
    uint64_t ticket; /* A claimant without a ticket claims nothing. */
    uint64_t begun_ms;
} cake__claimant_t;

/* A use of a key yields to these older claims. */
typedef enum cake__yield {
    CAKE__YIELDS_TO_NONE, /* A read does not wait for queued requests, because it changes nothing. */
    CAKE__YIELDS_TO_PINS, /* A write that commits immediately takes no lock, so such writes never form a convoy. */
    CAKE__YIELDS_TO_ALL,  /* The request locks or pins the key. */
} cake__yield_t;

typedef enum cake__wait_need_kind {
    CAKE__NEEDS_NOTHING,
    CAKE__NEEDS_KEY,
    CAKE__NEEDS_ENTRY, /* A transaction needs the permission to lock any key. */
    CAKE__NEEDS_SHARD, /* The request needs a shard without locks. */
} cake__wait_need_kind_t;

/* This struct describes what a request needs in order to continue. */
typedef struct cake__wait_need {
    cake__wait_need_kind_t kind;
    cake__yield_t yield;
    /* The remaining members describe a key. */
    cake__key_lock_t weakest; /* A weaker lock is no obstacle. */
    uint16_t db, bucket;
    uint64_t key_hash;
} cake__wait_need_t;

typedef struct cake__claim {
    cake__list_t link;
    cake__claimant_t holder;
    uint64_t expires_ns;
    struct cake__claimed_key *keys;
    cake__wait_need_t need; /* The node with this ID awaits a wakeup as soon as this need can be met. */
    uint16_t node_id;
} cake__claim_t;

typedef struct cake__claims {
    cake__list_t list; /* The oldest claim comes first. */
    cake__map_t by_ticket;
    cake__map_t by_key[2]; /* Each map leads from a hash to its oldest claim. The second map has the pins. */
    size_t key_count;
    uint64_t expiry_ns; /* No claim expires before this time. */
    bool has_changed;   /* A lock or a claim has ended since the latest wakeups. */
} cake__claims_t;

void cake__claims_init(cake__claims_t *claims, const cake_alloc_t *alloc);
/* Ends all claims, and frees their memory. */
void cake__claims_clear(cake__claims_t *claims);
void cake__claims_expire(cake__claims_t *claims, uint64_t now_ns);
void cake__claims_end(cake__claims_t *claims, uint64_t ticket);
/* Returns NULL if the ticket has no claim. */
cake__claim_t *cake__claims_find(const cake__claims_t *claims, uint64_t ticket);
/* Adds or renews the claim of a claimant. Returns NULL without a ticket or memory, or if the queue is full. */
cake__claim_t *cake__claims_open(cake__claims_t *claims, const cake__claimant_t *claimant, uint64_t expires_ns);
/* Extends a claim to a key, unless there is no memory or the limit of keys is reached. */
void cake__claims_add_key(cake__claims_t *claims, cake__claim_t *claim, uint64_t key_hash, bool pins);
/* Returns whether the claimant has to yield the key to an older claim. */
bool cake__claims_hold_key(const cake__claims_t *claims, const cake__claimant_t *claimant, uint64_t key_hash,
                           cake__yield_t yield);
/* Returns whether any claim is older than the claimant. */
bool cake__claims_precede(const cake__claims_t *claims, const cake__claimant_t *claimant);

#endif
