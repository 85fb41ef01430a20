/* plan.h: the list of the shards, and what each of them has last reported.
 *
 * The plan is a record of the home group, whose leader is the *planner* (planner.c). Commands never depend on the plan,
 * because the logs of the shards decide who owns a bucket. Every node fetches a copy twice a second, together with the
 * reports and the planner's bucket maps, which are not stored. The numbers are encoded as varints, in the order of
 * their declaration. */
#ifndef CAKE_RESP_MODES_CONSISTENT_FORMATS_PLAN_H
#define CAKE_RESP_MODES_CONSISTENT_FORMATS_PLAN_H

#include "resp/modes/consistent/formats/bucket_map.h"

#define CAKE__SHARDS_MAX (CAKE__BUCKETS + 1)
/* A *stray* is a shard whose name has another seed than the plan (disputes.c). The names of two strays may have the
 * same number, so each node numbers the strays itself, from this value on. */
#define CAKE__STRAY 0x8000u

/* An obstacle is the reason why the latest move of a shard has failed. */
typedef enum cake__move_obstacle {
    CAKE__MOVE_UNHINDERED,
    CAKE__MOVE_TARGET_FULL,        /* The keys would exceed the target's share of maxmemory, or its disk. */
    CAKE__MOVE_TARGET_UNREACHABLE, /* The target has no majority. */
    CAKE__MOVE_INTERRUPTED,        /* A leader has changed, the database was flushed, or memory was short. */
} cake__move_obstacle_t;

/* The leader of a shard describes it with this struct, whose members are all of one type. They are all 0 if the
 * shard has not responded recently. */
typedef struct cake__shard_report {
    uint64_t quorum;                   /* So many replicas have every acknowledged write. */
    uint64_t keys[CAKE_REDIS_DBS_MAX]; /* During a move, the keys count at both shards. */
    uint64_t bytes;
    uint64_t commands; /* The leader has run this many commands since its node started. */
    uint64_t prepared; /* This many transactions hold locks. */
    uint64_t oldest_lock_ms;
    uint64_t is_receiving;   /* The shard is the target of a move. */
    uint64_t is_sweeping;    /* The shard is deleting keys that it does not own. */
    uint64_t is_retired;     /* The shard is empty, and accepts no buckets anymore. */
    uint64_t catalog_digest; /* This is the hash of the scripts, functions and settings (catalog.c). */
    uint64_t moving_buckets; /* The shard is sending this many buckets of move_db to move_target. */
    uint64_t move_db;
    uint64_t move_target;
    uint64_t obstacle;     /* This cake__move_obstacle_t has ended the latest move to move_target. */
    uint64_t lost_buckets; /* The planner has found that the shard lacks this many of its buckets. */
    uint64_t loss_ms;      /* The shard has last opened lost buckets at this Unix time, unless it is 0. */
    uint64_t loss_buckets;
    uint64_t is_unsettled;
    uint64_t is_sealed;   /* The shard waits for the decision of a move or a swap. */
    uint64_t is_swapping; /* That decision may give buckets to the shard. */
} cake__shard_report_t;

#define CAKE__PLAN_LOSSES 16u

/* A recovery has opened this many buckets of a shard without their keys, at this Unix time. */
typedef struct cake__shard_loss {
    uint16_t number;
    uint32_t buckets;
    uint64_t time_ms;
} cake__shard_loss_t;

typedef struct cake__planned_shard {
    uint16_t number;
    bool is_leaving; /* The shard gives away all its buckets, and is then deleted. */
    uint8_t member_count;
    uint16_t members[CAKE_GROUP_REPLICAS_MAX]; /* The first of these preferred nodes should lead. */
    cake__shard_report_t report;
} cake__planned_shard_t;

/* A zeroed struct with an allocator is the plan of a cluster that has never been sharded. */
typedef struct cake__shard_plan {
    const cake_alloc_t *alloc;
    uint64_t version;
    uint64_t seed;        /* All shards sort their keys by hashes with this seed, which is part of their names. */
    uint16_t last_number; /* A number up to this one belongs to a deleted shard, unless the plan lists it. */
    bool is_paused;       /* An operator has stopped the moves. */
    uint32_t wanted_dbs;  /* Bit N is set if the buckets of database N belong in the shards. */
    uint32_t sharded_dbs; /* This mask also has the databases whose buckets are still returning to the home group. */
    uint8_t memory_share; /* Each shard may use maxmemory divided by this number. */
    size_t count;
    cake__planned_shard_t *shards; /* The shards are sorted by number. The first one, if any, is the home group. */
    size_t loss_count; /* The encoding ends before this member if it is 0. Version 0.4.0 drops the losses. */
    cake__shard_loss_t losses[CAKE__PLAN_LOSSES];
} cake__shard_plan_t;

/* The group of a shard is named "datacake.shard.SEED.NUMBER", with 16 hexadecimal digits for the seed. */
void cake__shard_name_format(uint64_t seed, uint16_t number, char out[CAKE_GROUP_NAME_MAX + 1]);
bool cake__shard_name_parse(const char *name, uint64_t *seed, uint16_t *number);

cake__planned_shard_t *cake__plan_find(const cake__shard_plan_t *plan, uint16_t number);
/* Adds a shard without members. Returns NULL if there is no memory or no room. */
cake__planned_shard_t *cake__plan_add(cake__shard_plan_t *plan, uint16_t number);
void cake__plan_remove(cake__shard_plan_t *plan, cake__planned_shard_t *shard);
void cake__plan_free(cake__shard_plan_t *plan);
bool cake__plan_has_loss(const cake__shard_plan_t *plan, cake__shard_loss_t loss);
/* Adds a loss unless the plan has it. A full plan keeps the latest losses. */
void cake__plan_add_loss(cake__shard_plan_t *plan, cake__shard_loss_t loss);

static inline bool cake__plan_has_deleted(const cake__shard_plan_t *plan, uint16_t number)
{
    return number >= CAKE__STRAY ||
           (number != CAKE__HOME && number <= plan->last_number && cake__plan_find(plan, number) == NULL);
}

/* The encoding of a plan omits the reports. Empty bytes are the empty plan. */
void cake__plan_encode(const cake__shard_plan_t *plan, cake__buf_t *out);
/* Replaces the plan. Returns 0, or CAKE_EPARSE or CAKE_ENOMEM without a change. */
int cake__plan_decode(cake_slice_t bytes, cake__shard_plan_t *plan);
void cake__shard_report_encode(const cake__shard_report_t *report, cake__buf_t *out);
void cake__shard_report_decode(cake__reader_t *reader, cake__shard_report_t *out);

#endif
