/* shards.h: a node's view of the shards. docs/internals/sharding.md has the design.
 *
 *   shards.c         finding the shards, and sending envelopes        owners.h   ownership after a loss of replicas
 *   announce.h       telling all nodes of a move                      units.c    the health of the groups
 *   catalog_sync.c   sending the scripts and settings to the shards   sampler.h  which buckets the clients use
 *
 * The home group is the shard with the number 0, and the only one unless a database is sharded. Other code refers to a
 * shard by its number, because the struct is freed when the shard is deleted. Everything runs on the event loop
 * thread. */
#ifndef CAKE_RESP_MODES_CONSISTENT_SHARDS_SHARDS_H
#define CAKE_RESP_MODES_CONSISTENT_SHARDS_SHARDS_H

#include <stdatomic.h>

#include "base/list.h"
#include "base/map.h"
#include "cluster/health/port.h"
#include "group/executor/executor.h"
#include "resp/modes/consistent/formats/envelope.h"
#include "resp/modes/consistent/formats/plan.h"
#include "resp/modes/consistent/leader/runner.h"
#include "resp/modes/consistent/shards/for_server.h"
#include "resp/modes/consistent/shards/sampler.h"

#define CAKE__SEEN_SCRIPTS  128u
#define CAKE__KNOWN_SCRIPTS 1024u
#define CAKE__PLAN_POLL_MS  500u
#define CAKE__POOR_ROUNDS   32u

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
    uint64_t functions;      /* The functions of the source have this digest. */
    cake__shard_verb_t verb; /* The move has reached this step. CAKE__VERB_PULL stands for the whole stream. */
    uint64_t staged;         /* The target has staged the stream up to this position. */
    uint64_t pulled;         /* The pieces on their way to the target end at this position. */
    unsigned pieces;         /* So many pieces are being pulled or staged. */
    unsigned window;         /* So many pieces may be in flight. */
    unsigned slow_pieces;    /* So many pieces in a row have been slow. */
    bool checks_offsets;     /* The target can receive several pieces at a time. */
    bool has_caught_up;      /* A piece in flight reaches the end of the copy. */
    bool must_rewind;        /* A piece has been refused, so the stream continues at `staged` after those in flight. */
    uint64_t fastest_ns;     /* No piece has taken less time from the source to the target's commit. */
    uint64_t halved_ns;      /* The window has last been halved at this time. */
    uint64_t pull_ns;        /* While pieces are in flight, the next one starts no earlier than this time. */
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
    uint64_t unsettled_ms;      /* This node leads the shard, which has this mark (shard_state.h), unless it is 0. */
    uint64_t noticed_ns;        /* The node has noticed that mark at this time. */
    bool is_settling;           /* CAKE__VERB_SETTLE is in flight. */
    uint64_t gone_ns;           /* A recovery has last found no intact replica at this time. */
    uint64_t gone_group_id;     /* The node knew this ID of the group then. */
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
    uint32_t dbs_version; /* The runner has the databases of this version, or of a later one. */
    size_t calls; /* The struct is not freed while so many callbacks of the mover and the resolver are pending. */
    unsigned usage_reports; /* This many reports are in flight. Detaching the shard ends them. */
    bool is_maintenance_running;
    uint64_t maintenance_version; /* The dataset had this version when maintenance last began. */
    bool was_ready;
    cake__unit_t unit;
    uint64_t fence;      /* The shard has last reported this fence. */
    uint64_t version;    /* The shard has last reported this version of its dataset, unless it is 0. */
    uint64_t latency_ns; /* The fastest of the last few envelopes has taken about this long. */

    uint64_t noted;         /* The effects up to this number have arrived. */
    uint64_t passed;        /* The effects up to this number cannot wake a client that blocks from now on. */
    uint64_t subscribed_at; /* The messages up to this number are older than all subscriptions of this node. */
    cake__buf_t delayed;    /* These messages follow the effects with the number delayed_from, and wait (messages.c). */
    uint64_t delayed_from;
    /* The shard has not responded to the first subscription of this node, so its messages up to this number may be
     * older or newer than that subscription. The number is UINT64_MAX until the shard responds to a later report. */
    uint64_t undated_until;
    unsigned subscription_reports; /* This many reports are in flight. Detaching the shard ends them. */
    unsigned early_reports;        /* This many of those reports are older than the first subscription. */

    uint64_t snapshot_request; /* The home group's latest BGSAVE has stored this value (saving.c). */
    uint64_t snapshot_number;  /* The local replica owes a snapshot with the effects up to this number. */
    bool owes_snapshot;        /* That snapshot was neither stored nor failing at the latest tick. */
    bool has_failed_snapshot;  /* The local replica could not store its latest snapshot. */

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
    struct cake__traffic *traffic; /* The pointer is NULL until the first samples arrive (control/traffic.h). */
    uint64_t reviewed_ns;          /* The planner has last reviewed the traffic at this time. */
    uint64_t spread_ns;            /* The planner looks for a move that spreads the commands at this time. */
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
    const cake__executor_t *callbacks; /* The executor of each shard starts as a copy of this struct. */

    uint64_t seed; /* The names of the shards have this seed, which is 0 until it is known. */
    cake__shard_plan_t plan;
    uint32_t misplaced_buckets; /* The planner publishes this estimate in front of the reports (balance.h). */
    cake__bucket_maps_t maps;
    uint64_t epoch_sum;  /* This sum covers all entries of `maps`. */
    uint64_t learned_ns; /* The sum has last changed at this time. */
    struct cake__owners *owners;
    cake__list_t shards; /* The home group comes first. */
    cake__map_t by_number;
    cake__list_t released;     /* These shards wait until no worker and no callback uses them. */
    cake__list_t routes;       /* The oldest route comes first, and has the lowest ticket. */
    uint64_t last_ticket;      /* The tickets of each process start at a random number, which makes them unique. */
    cake_timer_t wakeup_timer; /* The timer runs while wakeups are due (routing/wakeups.h). */
    uint64_t latest_ms;        /* This node has handed out or received this time. */
    uint64_t crossings;        /* These three counters cover the answered routes that have used several shards. */
    uint64_t crossing_rounds;
    uint64_t crossing_retries;
    unsigned poor_rounds_max;              /* A unit gets an exclusive run after so many poor rounds. Tests lower it. */
    struct cake__routing *exclusive_route; /* Only this route may have such a run now, unless the pointer is NULL. */
    cake__stop_t stops[CAKE__STOPS];

    bool is_polling;
    cake__buf_t polled;  /* This is the latest reply to a poll. The home group does not send the same reply again. */
    uint64_t poll_ns;    /* The next poll of the plan is due at this time. */
    uint64_t polled_ns;  /* The plan is from a poll that began at this time. */
    uint64_t listing_ns; /* The node looks for local replicas of shards again at this time. */
    cake__planner_t planner;
    cake__sampler_t sampler;
    cake__backup_lock_t backup_lock;

    uint64_t catalog_version; /* This node has last sent this version of the catalog to all shards. */
    /* This node has recently sent the scripts with these hashes to all shards. */
    struct {
        uint64_t hash, until_ns;
    } seen_scripts[CAKE__SEEN_SCRIPTS];
    cake__list_t open_bundles;    /* These routes wait for further pipelines (routing/bundles.c). */
    cake__list_t running_bundles; /* These bundles are running, and could be shared. */
    uint64_t conflict_hash;       /* The key with this hash has been the latest to delay a bundle. */
    uint16_t contended_shard;     /* This shard decides the node's bundles until contended_until_ns. */
    uint64_t contended_until_ns;
    _Atomic uint64_t known_scripts[CAKE__KNOWN_SCRIPTS]; /* routing/roaming.c keeps its table here. */
} cake__sharding_t;

/* A node keeps this state for the BUSY errors of long scripts (node/busy.h). */
typedef struct cake__busy {
    atomic_bool is_warned; /* A step reads this member on any thread. */
    cake_timer_t timer;    /* The timer runs on the leader while a worker has an item. */
    uint64_t warning_ns;   /* The leader may repeat its warning at this time. */
} cake__busy_t;

/* This struct is the state of the consistent mode on one node. The modules shards, routing, control and node share
 * the struct. */
typedef struct cake__consistent {
    cake__resp_context_t *context;
    cake_store_t *store;
    const cake_alloc_t *alloc;
    uint32_t dbs;         /* The mask has a bit for each consistent database. */
    uint32_t dbs_version; /* The number changes with the mask, and with the keyspaces of those databases. */
    cake_groups_t *groups;
    uint32_t replicas;
    uint64_t script_timeout_ms; /* In Redis, CONFIG SET cannot make a script fail, so it cannot lower this limit. */
    cake__shard_t home;
    cake__sharding_t sharding;
    cake__busy_t busy;
    cake__dataset_status_t
        status; /* The leader has sent this status. The local replica updates its keys and settings. */
    uint64_t peak_bytes;
    uint64_t commands_per_second;
    uint64_t sampled_commands; /* The server had run this many commands when commands_per_second was computed. */
    uint64_t sampled_ns;
    cake_timer_t timer;
    cake_timer_t collector; /* The timer runs while the dataset has more garbage to free. */
    cake__buf_t scratch;

    cake__list_t held;      /* These replies wait until this node has applied their writes (forward.c). */
    cake__buf_t changes;    /* The changed keys have the encoding of session/changes.h, and wait like the messages. */
    cake__buf_t signals;    /* These changes are for the blocked commands (blocking/signals.h). */
    cake__buf_t messages;   /* The messages wait until no step is running. */
    bool has_replaced_keys; /* All keys count as changed. */
    bool has_stale_caches;  /* All caching clients have to flush their caches. */
    bool has_lost_messages;
    bool has_delayed_messages; /* The messages of a shard wait for those of another one (messages.c). */
    uint64_t time_wait_ns;     /* TIME waits for the cluster time until this moment. It is 0 before the first wait. */
    uint64_t noted_ns;         /* This node has last received committed effects at this time. */
    bool has_notices;          /* A step has to call cake__notices_deliver. */

    cake__list_t ended_postponements; /* These clients get their invalidations after the turns (postponement.c). */

    uint64_t epoch;      /* A new epoch replaces all subscriptions of this node. The value 0 requests a new one. */
    uint64_t renewal_ns; /* The node renews the lease of its subscriptions at this time. */

    uint64_t outage_ns;          /* An outage begins at this time, unless the node serves before it. */
    _Atomic uint32_t outage_dbs; /* The mask has a bit for each database of which no key has been served for long. */
    cake__bucket_set_t silent_buckets[CAKE_REDIS_DBS_MAX]; /* The owners of these buckets are silent. */
    atomic_uint failed_slots;                              /* The owners of this many slots of database 0 are down. */
    uint64_t flush_ns; /* An outage flushes the caches of the clients again at this time, if it has to. */
    /* The sessions up to this ID were open when a shard fell silent. The value is 0 while no shard is silent. */
    uint64_t last_uninformed_id;
    /* The sessions up to this ID were open when the node lost its leader. The value is 0 while it has a leader. */
    uint64_t last_stranded_id;

    /* The local replica of the home group has these fences. cake__port_facts_t explains the masks. */
    uint32_t converting_dbs;
    uint32_t exported_dbs;
    uint32_t loading_dbs;
} cake__consistent_t;

/* The mode stays open after its last database has left. */
static inline bool cake__consistent_is_open(const cake__consistent_t *consistent)
{
    return consistent->groups != NULL;
}

#define CAKE__SHARDS_FOR_EACH(shard, sharding)                                                                         \
    for (cake__shard_t *shard = cake__shards_next(sharding, &(sharding)->shards); (shard) != NULL;                     \
         (shard) = cake__shards_next(sharding, &(shard)->link))

static inline cake__shard_t *cake__shards_next(const cake__sharding_t *sharding, const cake__list_t *link)
{
    return link->next == &sharding->shards ? NULL : CAKE_CONTAINER_OF(link->next, cake__shard_t, link);
}

static inline cake__shard_t *cake__shard_of(cake__executor_t *executor)
{
    return CAKE_CONTAINER_OF(executor, cake__shard_t, executor);
}

static inline bool cake__shard_is_ready(const cake__shard_t *shard)
{
    return cake__feed_state(shard->executor.group).hears_leader;
}

/* Returns whether clients may have cached keys of the shard. An outage of the shard flushes all caches (outage.c). */
static inline bool cake__shard_may_be_cached(const cake__shard_t *shard)
{
    return shard->unit.has_buckets && !(shard->unit.is_silent && shard->unit.is_down);
}

/* The verdict is NULL after an error, and is valid only during the call. */
typedef void (*cake__verdict_fn)(int err, const cake__shard_verdict_t *verdict, void *arg);

/* shards.c */
/* The caller keeps the callbacks, which the executor of each shard copies. Returns 0 or CAKE_ENOMEM. */
int cake__shards_init(cake__consistent_t *consistent, uint32_t option_dbs, const cake__executor_t *callbacks);
/* Frees the released shards, and opens those of which this node has a replica. */
void cake__shards_update(cake__consistent_t *consistent);
/* Detaches all shards. The caller must have set sharding.is_stopped. */
void cake__shards_stop(cake__consistent_t *consistent);
void cake__shards_free(cake__consistent_t *consistent);
/* Returns whether a worker is using a runner. */
bool cake__shards_are_busy(const cake__consistent_t *consistent);
/* Returns the shard if this node has its struct, and otherwise NULL. */
cake__shard_t *cake__shards_find(const cake__consistent_t *consistent, uint16_t number);
/* Works like cake__shards_find, but adds a missing struct if possible. */
cake__shard_t *cake__shards_open(cake__consistent_t *consistent, uint16_t number);
/* Detaches a shard other than the home group. The struct is freed later. */
void cake__shard_release(cake__shard_t *shard);
/* Returns a new runner for the shard, or NULL if there is no memory. */
cake__runner_t *cake__shard_new_runner(const cake__shard_t *shard);
/* Fetches the plan as soon as possible. */
void cake__shards_refresh(cake__consistent_t *consistent);
/* Works like cake__shards_open for a stray (plan.h) with this seed and this number in its name. */
cake__shard_t *cake__shards_open_stray(cake__consistent_t *consistent, uint64_t seed, uint16_t number);
/* Works like cake__shards_open for all shards that the plan or the maps name. */
void cake__shards_open_known(cake__consistent_t *consistent);
void cake__shards_learn_maps(cake__consistent_t *consistent, cake_slice_t maps);
bool cake__shards_own_buckets(const cake__consistent_t *consistent, uint16_t number);
/* Returns the shard state if this node leads the shard, and may read the shard state and the dataset now. */
struct cake__shard_state *cake__shard_state_of(const cake__shard_t *shard);

/* Returns the ID of the node that leads the group with this slot, as far as this node knows, or 0. */
uint16_t cake__consistent_slot_leader(const cake__consistent_t *consistent, unsigned db, unsigned slot);
/* Returns whether this node knows the database to be sharded. Any thread may call this function. */
bool cake__consistent_is_sharded(const cake__consistent_t *consistent, unsigned db);

/* Sends an item to the leader. If the function returns 0, fn receives an encoded cake__item_result_t or an error. */
int cake__consistent_submit(cake__consistent_t *consistent, const cake__item_t *item, cake_group_fn fn, void *arg);
/* Sends the bytes in consistent->scratch, followed by the item unless it is NULL. */
int cake__shard_submit(cake__shard_t *shard, const cake__item_t *item, cake_group_fn fn, void *arg);
/* Returns whether a call that has started at this time has failed after a long wait, rather than immediately. */
bool cake__consistent_has_timed_out(const cake__consistent_t *consistent, int err, uint64_t start_ns);
/* Tells the leader what this node's replica has read since the last call (leader/usage_report.c). */
void cake__shard_report_usage(cake__shard_t *shard);
/* Sends an envelope. If the function returns 0, fn receives the verdict later. A shard that is NULL counts as missing,
 * and causes CAKE_ENOTFOUND. fn may be NULL. */
int cake__shard_call(cake__shard_t *shard, const cake__envelope_t *envelope, cake__verdict_fn fn, void *arg);
/* Returns the cluster time, or a later time that a shard has reported. */
uint64_t cake__shards_time_ms(cake__consistent_t *consistent);
/* Works like cake__shard_call for an envelope with an item, which is dropped if is_abandoned says so. */
int cake__shard_send(cake__shard_t *shard, const cake__envelope_t *envelope, const cake__item_t *item,
                     cake__verdict_fn fn, cake__group_abandoned_fn is_abandoned, void *arg);
/* Calls a method of another node, and ignores the reply and any error. */
void cake__consistent_notify(cake__consistent_t *consistent, uint16_t node_id, const char *path, cake_slice_t body);

/* catalog_sync.c */
/* Copies the catalog to one shard, or for CAKE__HOME to all shards that have a leader. If the function returns 0, it
 * calls fn later, whether or not the copies have succeeded. If has_failed is not NULL, the copy also waits for the
 * other owners of buckets, and that flag says whether a shard has missed the copy. */
int cake__catalog_spread(cake__consistent_t *consistent, uint16_t number, bool *has_failed, cake_event_fn fn,
                         void *arg);
/* Lets all shards cache the script of an EVAL, so that a later EVALSHA finds it on any key. */
void cake__script_spread(cake__consistent_t *consistent, cake_slice_t text);

/* units.c */
/* This struct summarizes the units that own buckets. */
typedef struct cake__unit_review {
    uint32_t silent_dbs;   /* The mask has a bit for each database whose owners are all silent. */
    bool has_silence;      /* The owner of a bucket is silent. */
    bool has_new_silence;  /* The previous review did not find such a bucket silent. */
    bool has_unfed_leader; /* A silent owner has a leader that this node can reach. */
} cake__unit_review_t;

/* Updates the state of each unit, and the members silent_buckets and failed_slots. */
cake__unit_review_t cake__units_review(cake__consistent_t *consistent);
/* Returns a unit that owns buckets and whose leader this node hears, directly or through a follower, or else NULL. */
cake__shard_t *cake__units_find_led(const cake__consistent_t *consistent);
/* Returns whether such a unit exists. */
bool cake__consistent_is_ready(const cake__consistent_t *consistent);
/* Adds the facts about the units. The caller has set is_leaderless. */
void cake__units_describe(const cake__consistent_t *consistent, cake__port_facts_t *facts);

#endif
