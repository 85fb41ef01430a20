/* shards.h: a node's view of the shards. docs/internals/sharding.md has the design.
 *
 *   shards.c      finding the shards, and sending envelopes    route.h     a client's item on its way to the shards
 *   planner.c     deciding which shards exist, and the moves   ledger.h    the leader's side of all envelopes
 *   mover.c       driving a move                               resolver.c  finishing interrupted transactions
 *   announce.h    telling all nodes of a move                  owners.h    ownership after a loss of replicas
 *
 * The home group is the shard with the number 0, and the only one unless a database is sharded. Other code refers to a
 * shard by its number, because the struct is freed when the shard is deleted. Everything runs on the event loop
 * thread. */
#ifndef CAKE_RESP_MODES_CONSISTENT_SHARDS_H
#define CAKE_RESP_MODES_CONSISTENT_SHARDS_H

#include <stdatomic.h>

#include "base/list.h"
#include "base/map.h"
#include "group/executor.h"
#include "resp/modes/consistent/envelope.h"
#include "resp/modes/consistent/balance.h"

/* A shard asks the decider about a lock of this age, or a greater one after a retry. */
#define CAKE__LOCK_PATIENCE_MS 1000u
/* A lock lasts a millisecond longer for each such amount of data, which has to travel before the decision. */
#define CAKE__LOCKED_BYTES_PER_MS 4096u
#define CAKE__SEEN_SCRIPTS        128u

struct cake__consistent;

/* The leader of a shard drives its moves with this state (mover.c). */
typedef struct cake__mover {
    uint64_t id; /* The ID is 0 while no move is running. */
    bool has_ended;
    cake__move_obstacle_t obstacle;
    unsigned failures; /* So many moves in a row have failed. */
    unsigned db;
    uint16_t target;
    cake__bucket_set_t buckets;
    uint64_t bytes;          /* The buckets have at least this size. */
    cake__shard_verb_t verb; /* This envelope is in flight, or the timer will send it. */
    uint64_t position;       /* The target has staged the stream up to this position. */
    uint64_t piece_len;      /* The piece after that position has this length. */
    bool is_last_piece;
    uint64_t fence;
    uint32_t epoch;      /* The source has chosen this epoch when it sealed the buckets. */
    uint64_t give_up_ns; /* The move fails unless it makes progress before this time. */
    cake_timer_t timer;
} cake__mover_t;

/* This struct is the health of a shard as of the latest review (units.c). */
typedef struct cake__unit {
    bool has_buckets;   /* The shard owns buckets of some database. */
    bool is_down;       /* The node has heard no leader for longer than an election. */
    bool is_silent;     /* The time outage_ns has passed. */
    uint64_t outage_ns; /* Arriving effects postpone this time. It is 0 before the first review. */
} cake__unit_t;

/* This struct holds what a node has found out about the data of a shard (owners.h). */
typedef struct cake__holdings {
    uint64_t keys; /* The shard had this size when it last reported. */
    uint64_t bytes;
    cake__bucket_maps_t claims; /* The shard had these maps in the latest survey. */
    uint64_t claimed_ns;        /* That survey was sent at this time, unless it is 0. */
    uint32_t lost_buckets;      /* That survey has shown that the shard lacks this many of its buckets. */
    uint64_t replica_ns;        /* The roll call that began at this time has found a replica. */
    uint64_t intact_ns;         /* The roll call that began at this time has found a replica that is not damaged. */
    uint64_t leader_ns;         /* The roll call that began at this time has found a replica that knows a leader. */
    uint64_t unsettled_ms;      /* This node leads the shard, which has this mark (ledger.h), unless it is 0. */
    uint64_t noticed_ns;        /* The node has noticed that mark at this time. */
    bool is_settling;           /* CAKE__VERB_SETTLE is in flight. */
    uint64_t listed_ns;         /* A recovery has last reported the lost buckets at this time. */
    cake__buf_t transactions;   /* The shard has last responded to CAKE__VERB_LIST_TRANSACTIONS with this data. */
} cake__holdings_t;

/* Every node has this struct for each shard, whether or not it has a replica. */
typedef struct cake__shard {
    struct cake__consistent *consistent;
    cake__list_t link;
    uint16_t number;
    uint16_t own_number; /* The name of the shard has this number, which differs from `number` for a stray (plan.h). */
    uint64_t seed;       /* The name has this seed. It is 0 for the home group. */
    cake__executor_t executor;
    struct cake__runner *runner;
    size_t calls; /* The struct is not freed while so many callbacks of the mover and the resolver are pending. */
    bool is_upkeep_running;
    uint64_t upkeep_version; /* The dataset had this version when the latest upkeep began. */
    bool was_ready;
    cake__unit_t unit;
    uint64_t fence; /* The shard has last reported this fence. */

    uint64_t noted;         /* The effects up to this number have arrived. */
    uint64_t passed;        /* The effects up to this number cannot wake a client that blocks from now on. */
    uint64_t subscribed_at; /* The messages up to this number are older than all subscriptions of this node. */
    cake__buf_t delayed;    /* These messages follow the effects with the number delayed_from, and wait (messages.c). */
    uint64_t delayed_from;
    uint64_t snapshot_request; /* The home group's latest BGSAVE has stored this value (saving.c). */
    uint64_t snapshot_number;  /* The local replica owes a snapshot with the effects up to this number. */

    cake__mover_t mover;
    uint64_t review_ns;    /* The resolver looks at the commit records again at this time. */
    uint64_t seen_version; /* The dataset had this version at the previous look. */

    cake__holdings_t holdings;
    cake__shard_report_t report; /* The latest survey has returned this report. */
    bool is_surveying;
    bool is_updating;     /* The planner is sending the catalog. */
    uint64_t surveyed_ns; /* That survey was sent at this time. */
    uint64_t reported_ns;
    uint64_t attached_ns;
    uint64_t rest_ns;  /* The planner gives the shard no buckets until this time, because a move to it has failed. */
    uint64_t empty_ns; /* The planner has seen no bucket in this leaving shard since this time, unless it is 0. */
} cake__shard_t;

typedef struct cake__planner {
    uint64_t since_ns; /* This node has led the home group since this time, unless it is 0. */
    bool is_storing;
    uint64_t report_ns;  /* The planner publishes the reports again at this time. */
    uint64_t ring_stamp; /* The members in the plan are right for the nodes that have this hash. */
    cake__bucket_weights_t *weights[CAKE_REDIS_DBS_MAX];
} cake__planner_t;

/* A backup through this node holds the lock in `route`, or waits for `done` (locker.c). */
typedef struct cake__backup_lock {
    struct cake__routing *route;
    void (*done)(int err, void *arg);
    void *arg;
} cake__backup_lock_t;

typedef struct cake__sharding {
    uint32_t option_dbs;    /* Each mask has a bit for each database. This node wants these databases to be sharded. */
    uint32_t agreed_dbs;    /* All live nodes that serve these databases want that. */
    uint32_t asked_dbs;     /* At least one live node wants that. */
    uint32_t home_dbs;      /* The home group has last reported these databases as sharded. */
    uint32_t scattered_dbs; /* According to `maps`, these databases have buckets outside the home group. */
    _Atomic uint32_t dbs;   /* This node routes the commands of these databases. */
    bool is_stopped;

    uint64_t seed; /* The names of the shards have this seed, which is 0 until it is known. */
    cake__shard_plan_t plan;
    uint32_t misplaced_buckets; /* The planner publishes this estimate in front of the reports (balance.h). */
    cake__bucket_maps_t maps;
    uint64_t epoch_sum;  /* This sum covers all entries of `maps`. */
    uint64_t learned_ns; /* The sum has last changed at this time. */
    struct cake__owners *owners;
    cake__list_t shards; /* The home group comes first. */
    cake__map_t by_number;
    cake__list_t released; /* These shards wait until no worker and no callback uses them. */
    cake__list_t routes;

    bool is_polling;
    cake__buf_t polled;  /* This is the latest reply to a poll. The home group does not send the same reply again. */
    uint64_t poll_ns;    /* The next poll of the plan is due at this time. */
    uint64_t polled_ns;  /* The plan is from a poll that began at this time. */
    uint64_t listing_ns; /* The node looks for local replicas of shards again at this time. */
    cake__planner_t planner;
    cake__backup_lock_t backup_lock;

    uint64_t catalog_version; /* This node has last sent this version of the catalog to all shards. */
    /* This node has recently sent the scripts with these hashes to all shards. */
    struct {
        uint64_t hash, until_ns;
    } seen_scripts[CAKE__SEEN_SCRIPTS];
} cake__sharding_t;

#define CAKE__SHARDS_FOR_EACH(shard, sharding)                                                                         \
    for (cake__shard_t *shard = cake__shards_next(sharding, &(sharding)->shards); (shard) != NULL;                     \
         (shard) = cake__shards_next(sharding, &(shard)->link))

static inline cake__shard_t *cake__shards_next(const cake__sharding_t *sharding, const cake__list_t *link)
{
    return link->next == &sharding->shards ? NULL : CAKE_CONTAINER_OF(link->next, cake__shard_t, link);
}

static inline bool cake__shard_is_ready(const cake__shard_t *shard)
{
    return cake__feed_state(shard->executor.group).hears_leader;
}

/* The verdict is NULL after an error, and is valid only during the call. */
typedef void (*cake__verdict_fn)(int err, const cake__shard_verdict_t *verdict, void *arg);

/* shards.c */
/* Returns 0 or CAKE_ENOMEM. */
int cake__shards_init(struct cake__consistent *consistent, uint32_t option_dbs);
void cake__shards_tick(struct cake__consistent *consistent);
void cake__shards_stop(struct cake__consistent *consistent);
void cake__shards_free(struct cake__consistent *consistent);
/* Returns whether a worker is using a runner. */
bool cake__shards_are_busy(const struct cake__consistent *consistent);
/* Returns the shard if this node has its struct, and otherwise NULL. */
cake__shard_t *cake__shards_find(const struct cake__consistent *consistent, uint16_t number);
/* Works like cake__shards_find, but adds a missing struct if possible. */
cake__shard_t *cake__shards_open(struct cake__consistent *consistent, uint16_t number);
/* Fetches the plan as soon as possible. */
void cake__shards_refresh(struct cake__consistent *consistent);
/* Works like cake__shards_open for a stray (plan.h) with this seed and this number in its name. */
cake__shard_t *cake__shards_open_stray(struct cake__consistent *consistent, uint64_t seed, uint16_t number);
/* Works like cake__shards_open for all shards that the plan or the maps name. */
void cake__shards_open_known(struct cake__consistent *consistent);
void cake__shards_learn_maps(struct cake__consistent *consistent, cake_slice_t maps);
bool cake__shards_own_buckets(const struct cake__consistent *consistent, uint16_t number);
/* Returns the ledger if this node leads the shard, and may read the ledger and the dataset now. */
struct cake__ledger *cake__shard_ledger(const cake__shard_t *shard);

/* Sends an envelope. If the function returns 0, fn receives the verdict later. A shard that is NULL counts as missing,
 * and causes CAKE_ENOTFOUND. fn may be NULL. */
int cake__shard_call(cake__shard_t *shard, const cake__envelope_t *envelope, cake__verdict_fn fn, void *arg);
/* Works like cake__shard_call for an envelope with an item, which is dropped if is_abandoned says so. */
int cake__shard_send(cake__shard_t *shard, const cake__envelope_t *envelope, const cake__item_t *item,
                     cake__verdict_fn fn, cake__group_abandoned_fn is_abandoned, void *arg);

/* spreading.c */
/* Copies the catalog to one shard, or for CAKE__HOME to all shards that have a leader. If the function returns 0, it
 * calls fn later, whether or not the copies have succeeded. */
int cake__catalog_spread(struct cake__consistent *consistent, uint16_t number, cake_event_fn fn, void *arg);
/* Lets all shards cache the script of an EVAL, so that a later EVALSHA finds it on any key. */
void cake__script_spread(struct cake__consistent *consistent, cake_slice_t text);

/* locker.c */
extern const cake__shard_locker_t cake__shard_locker;

/* planner.c */
void cake__planner_tick(struct cake__consistent *consistent);
/* Adds the owners of buckets to a plan that lists the home group. Returns false if there is no memory or no room. */
bool cake__planner_adopt_owners(const struct cake__consistent *consistent, cake__shard_plan_t *plan);
/* Appends the entries of this node's maps that a shard has lacked in its latest survey, and may learn. */
void cake__shard_encode_news(const cake__shard_t *shard, cake__buf_t *out);
/* Sends a shard those entries. flags are those of the envelope. */
void cake__shard_reconcile(cake__shard_t *shard, unsigned flags);
/* Asks a shard for its report and its maps. A move, which may be NULL, is an order for that shard. */
void cake__shard_survey(cake__shard_t *shard, const cake__planned_move_t *move);

/* mover.c and resolver.c */
void cake__mover_tick(cake__shard_t *shard);
void cake__resolver_tick(cake__shard_t *shard);

#endif
