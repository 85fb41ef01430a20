/* owners.h: who owns a bucket after replicas have been lost. docs/internals/sharding.md has the design.
 *
 * Each node stores a *record* of the shards beside its write-ahead log, so it knows them without the home group:
 *
 *      u64 seed | string plan | string sizes | maps
 *      sizes   for each shard: u16 number | varint keys | varint bytes | string descriptor of the group
 *
 * A *roll call* collects the records and the replicas of all live nodes. A home group that is created or rescued in a
 * cluster with shards is *unsettled*, and so is a rescued shard. Such a group serves no key until its leader has stored
 * the result of a roll call.
 *
 * A shard *claims* the buckets that it owns according to its own log. A bucket is *lost* if its owner has no replica,
 * or does not claim it. Requests for a lost bucket fail until an operator confirms a recovery. */
#ifndef CAKE_RESP_MODES_CONSISTENT_SHARDS_OWNERS_H
#define CAKE_RESP_MODES_CONSISTENT_SHARDS_OWNERS_H

#include "resp/modes/consistent/shards/shards.h"

typedef struct cake__owners_roll {
    struct cake__fanout *fanout; /* This is NULL unless the roll call is running. */
    uint64_t started_ns;
    uint64_t ended_ns;
    uint16_t silent;      /* This live node has not responded, unless it is 0. */
    bool is_for_recovery; /* The roll call also opens the shards that the plan has deleted. */
} cake__owners_roll_t;

/* A recovery copies the keys of one disputed database at a time, page by page (disputes.c). */
typedef struct cake__salvage {
    uint64_t seed; /* The keys come from the shard with this name. The seed 0 means that no copy has begun. */
    uint16_t own_number;
    unsigned db;
    cake__bucket_set_t buckets;
    uint64_t cursor;                    /* The current page begins at this cursor of SCAN. */
    uint64_t next_cursor;               /* The next page begins at this cursor, which is 0 after the last page. */
    size_t pending;                     /* The page ends after this many callbacks. */
    struct cake__salvaged_key *waiting; /* These keys of the page have been measured, and wait for memory. */
    uint64_t held_bytes;                /* The keys that are being copied have this size. */
    bool is_complete;
    bool is_reported;
    uint64_t until_ns;  /* No page starts after this time, so the copy stops together with its recovery. */
    char failure[128];  /* A key of the page has not been copied for this reason, unless it is empty. */
    uint64_t key_count; /* The pages have listed this many keys. */
} cake__salvage_t;

typedef struct cake__owners {
    bool is_loaded;
    uint64_t stamp;    /* The stored record has the plan and the maps with this hash. */
    uint64_t sized_ns; /* The sizes in the stored record are from this time. */
    cake__owners_roll_t roll;

    uint64_t inherited_ms; /* The new home group with this mark (shard_state.h) has stopped waiting for a catalog. */
    bool is_refused;       /* The home group has refused this node's latest poll, because it is unsettled. */
    cake__list_t refused_calls; /* These calls of cake__settlement_call_home wait for the next tick. */

    /* A recovery first asks all nodes for their replicas, and then asks each shard's leader for its hash slots. */
    uint64_t surveyed_ns;   /* The latest round that has reached the second step began at this time. */
    bool is_any_shard_gone; /* In that round, at least one shard had no undamaged replica on any node. */
    size_t listing_count;   /* This many shards have yet to list their prepared transactions. */
    cake__salvage_t salvage;
} cake__owners_t;

/* owners.c */
/* Returns 0 or CAKE_ENOMEM. */
int cake__owners_init(cake__consistent_t *consistent);
void cake__owners_free(cake__consistent_t *consistent);
/* Reads the stored record, unless the node has already done so. */
void cake__owners_load(cake__consistent_t *consistent);
/* Returns whether the cluster has shards, or a node asks for them. */
bool cake__owners_expect_shards(const cake__consistent_t *consistent);
void cake__owners_tick(cake__consistent_t *consistent);
/* Replaces the node's plan with an encoded one that is newer. Returns 0, CAKE_EPARSE or CAKE_ENOMEM. */
int cake__owners_learn_plan(cake__consistent_t *consistent, cake_slice_t encoded);
/* Starts a roll call, unless one is running or memory is short. */
void cake__owners_call_roll(cake__consistent_t *consistent, bool is_for_recovery);
/* Returns whether the node has recently fetched the plan from a settled home group. */
bool cake__owners_are_current(const cake__consistent_t *consistent);
/* Returns whether a shard with this number and with another seed than the node's is known to be a stray. */
bool cake__owners_accept_stray(const cake__consistent_t *consistent, uint16_t number);
/* Returns whether a recovery may still use the struct of a shard that the plan has deleted. */
bool cake__owners_need_shard(const cake__shard_t *shard);
/* Returns whether the plan excludes the shard, whose maps are therefore not to be trusted. */
bool cake__shard_is_outside(const cake__shard_t *shard);
/* Returns how many lost buckets the planner has published for the shard. */
uint64_t cake__owners_count_lost(const cake__consistent_t *consistent, uint16_t number);
/* Returns whether this node knows that the shard has lost all or some of its buckets. */
bool cake__owners_have_lost(const cake__consistent_t *consistent, uint16_t number);
void cake__holdings_note_size(cake__shard_t *shard, const cake__shard_report_t *report);
/* Takes the claims from the response to a survey. Returns false if the maps are malformed, or memory is short. */
bool cake__holdings_note_survey(cake__shard_t *shard, cake_slice_t maps);

/* Returns whether the latest roll call has found a replica. */
static inline bool cake__shard_has_replica(const cake__shard_t *shard)
{
    return shard->holdings.replica_ns >= shard->consistent->sharding.owners->roll.started_ns;
}

/* Returns the number by which the shard knows itself, which differs from shard->number for a stray (plan.h). */
static inline uint16_t cake__shard_own_number(const cake__shard_t *shard)
{
    return shard->own_number;
}

/* Returns whether the shard has claimed the bucket in its latest survey. */
static inline bool cake__shard_claims(const cake__shard_t *shard, unsigned db, unsigned bucket)
{
    return shard->holdings.claimed_ns != 0 && cake__bucket_owner(&shard->holdings.claims, db, bucket) == shard->number;
}

/* Returns whether this node's maps give the shard a bucket that it did not know of in its latest survey. */
static inline bool cake__shard_lacks(const cake__shard_t *shard, unsigned db, unsigned bucket)
{
    const cake__bucket_maps_t *known = &shard->consistent->sharding.maps;
    return cake__bucket_owner(known, db, bucket) == shard->number && !cake__shard_claims(shard, db, bucket) &&
           cake__bucket_epoch(known, db, bucket) > cake__bucket_epoch(&shard->holdings.claims, db, bucket);
}

#endif
