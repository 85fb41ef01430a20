/* route_parts.h: the inside of a route (route.h), for the files that implement it. */
#ifndef CAKE_RESP_MODES_CONSISTENT_ROUTING_ROUTE_PARTS_H
#define CAKE_RESP_MODES_CONSISTENT_ROUTING_ROUTE_PARTS_H

#include "resp/commands/slots.h"
#include "resp/modes/consistent/formats/swaps.h"
#include "resp/modes/consistent/formats/transcript.h"
#include "resp/modes/consistent/routing/route.h"

typedef enum cake__part_stage { CAKE__PART_DUE, CAKE__PART_SENT, CAKE__PART_ACCEPTED } cake__part_stage_t;

typedef struct cake__route_part {
    cake__routing_t *route;
    uint16_t shard;
    cake__part_stage_t stage;
    bool may_hold_locks;

    /* The route sends this envelope and this item. A buffer that is not empty replaces its member of the two. */
    cake__envelope_t envelope;
    cake__item_t item;
    cake__buf_t sets, watches, body;

    int err;
    cake__shard_refusal_t refusal;
    unsigned wait_notes; /* The latest verdict has these of CAKE__IS_QUEUED, CAKE__IS_OVERDUE and CAKE__IS_UNTIMELY. */
    cake__shard_verdict_t verdict; /* The verdict and the result of the latest item point into `bytes`. */
    cake__item_result_t result;
    cake__buf_t bytes;
    bool has_replied;                   /* first_number is valid. */
    uint64_t first_number, last_number; /* The part has seen the shard's effects up to these numbers. */

    /* Dividing and merging use these members as they like. */
    size_t count;
    uint32_t certain_count; /* The calls after this many are guesses (transcript.h). */
    uint32_t failed_call;   /* The owner has stopped at the call with this number, counted from 1, unless it is 0. */
    cake__reader_t replies, values, traces;
} cake__route_part_t;

/* The isolation says how the parts run if there are several. */
typedef enum cake__route_isolation {
    CAKE__INDEPENDENT, /* Each part runs separately. */
    CAKE__BEST_EFFORT, /* The same, but only the home group has to respond. */
    CAKE__READS,       /* The parts only read, and must see one point in time. */
    CAKE__WRITES,      /* The parts commit together. */
    CAKE__HOSTED,      /* The decider runs the whole item, and finds out which other parts it needs. */
} cake__route_isolation_t;

#define CAKE__ANY_SHARD (1u << CAKE_REDIS_DBS_MAX)

/* A script that needs an exclusive run keeps this state across its attempts (exclusive_run.h). */
typedef struct cake__exclusivity {
    bool is_active;                   /* The next attempt is an exclusive run, and not a round. */
    bool has_spent_budget;            /* An earlier run has taken so long that the script has returned to its rounds. */
    char name[CAKE__STOP_NAME_BYTES]; /* The metrics count the runs under this name. */
    bool awaits_turn;                 /* The script waits until an earlier script of this node has finished its run. */
    uint64_t awaited_ms; /* A shard has not reached this time of the previous attempt yet, unless it is 0. */
    uint64_t rest_ns;    /* The next attempt waits until this time, so that the shards serve other requests. */
    /* The current attempt leaves out shards with buckets of these databases. Each such shard adds CAKE__ANY_SHARD. */
    uint32_t lacking_dbs;
    /* An earlier run has needed all shards of these databases, and this shard if has_needed_shard is true. */
    uint32_t needed_dbs;
    uint16_t needed_shard;
    bool has_needed_shard;
    bool has_read_too_much;
    cake__swaps_t swaps;             /* The latest complete run has made these swaps. */
    struct cake__exclusive_run *run; /* The pointer is NULL between the runs. */
} cake__exclusivity_t;

/* A route with a host keeps this state across its rounds and attempts (hosted.c). */
typedef struct cake__hosting {
    uint16_t host;
    bool has_moved;      /* The calls have determined the host, and not the declared keys. */
    cake__buf_t scripts; /* The item runs the scripts with these u64 IDs (roaming.h). */
    cake__buf_t bytes;
    cake__host_report_t report;    /* The latest report points into `bytes`. */
    cake__remote_call_t misplaced; /* This node's map assigns this call to the host, unless the call has no bytes. */
    bool locks_shards;             /* One of the calls covers a database. */
    bool swaps;                    /* One of the calls swaps two databases, and thereby causes new_owners. */
    cake__buf_t new_owners;
    bool is_prepared; /* The current round prepares, and does not just probe. */
    cake__buf_t transcript;
    uint64_t lease_ms; /* The claims of the route outlast a few rounds. */
    uint64_t round_ns; /* The current round has begun at this time. */
    unsigned rounds;
    unsigned obstructed_rounds; /* The latest obstacle has come after this many rounds. */
    uint64_t obstructed_ns;     /* The latest obstacle has come at this time, or the member is 0. */
    bool has_obstacle;          /* The shard `obstacle` was the latest to hold the unit up or to fail its guesses. */
    uint16_t obstacle;
    uint64_t awaited_key; /* The latest obstacle was the key with this hash, unless the hash is 0. */
    size_t call_count;    /* The latest divided report has this many calls. */
    size_t certain_count; /* So many of those calls do not depend on a guess. */
    size_t earlier_count; /* The previous report had this many such calls. */
    unsigned poor_rounds;
    unsigned wasted_prepares;
    unsigned conflicts; /* So many validations have failed. */
    bool needs_locks;   /* A run has failed on probed results, so all further rounds prepare. */
    cake__exclusivity_t exclusivity;
} cake__hosting_t;

/* A route whose value travels in pieces keeps this state across its attempts (split_transfer.c). */
typedef struct cake__value_stream {
    uint64_t id; /* The ID is 0 unless a transfer is under way. */
    uint64_t checksum;
    uint64_t key_hash;
    uint16_t source, target;
    uint64_t offset;   /* The latest piece has been read from this position. */
    uint64_t round_ns; /* The current round has begun at this time. */
    unsigned count;    /* The route has started so many transfers. */
    bool is_last_round;
    bool is_rejected; /* The bytes of the decider are the error for the client. */
} cake__value_stream_t;

/* A splitter turns one item into parts, and their replies into one. Errors are left in the buffers of the route. The
 * functions may run on a worker (cake__route_compute). */
typedef struct cake__splitter {
    /* Adds the parts according to the current bucket maps, and sets the isolation. */
    void (*divide)(cake__routing_t *route);
    /* Optional. Fills in the decider's item from the replies of the other parts. */
    void (*complete_decider)(cake__routing_t *route);
    /* Appends the reply to route->reply. If `veto` is not NULL, that part has aborted the transaction. */
    void (*merge)(cake__routing_t *route, const cake__route_part_t *veto);
} cake__splitter_t;

struct cake__routing {
    cake__consistent_t *consistent;
    cake__list_t link;
    cake__route_caller_t caller;
    cake__buf_t bytes;
    cake__item_t item; /* The item points into `bytes`. */
    cake__resp_request_t request;

    void (*step)(cake__routing_t *route); /* The function is NULL while there is nothing to do. */
    size_t pending;                       /* The round ends after so many callbacks. */
    cake_timer_t timer;
    unsigned waits;
    uint64_t start_ns;
    uint64_t untimed_ns;      /* This much time since the start does not count against the timeout. */
    uint64_t limit_ms;        /* A bundle gives up after this time, even if its timeout has not passed. */
    uint64_t ticket;          /* This number identifies the route's claims. */
    cake__buf_t claims;       /* These u16 shards may have a claim of the route. */
    unsigned wakeups;         /* So many wakeups have arrived since the latest attempt began. */
    unsigned awaited_wakeups; /* The timer's delay ends after so many wakeups, unless the number is 0. */
    bool is_in_line;          /* The route waits with the other woken clients of woken_slot. */
    uint64_t turn_ns;         /* The route has entered that line, or become the first, at this time. */
    bool gets_wakeups;        /* All nodes have CAKE__FEATURE_WAKEUPS. */
    bool is_released;
    bool knows_hosts; /* All nodes have CAKE__FEATURE_CROSS_SHARD. */
    bool shares_time; /* All nodes have CAKE__FEATURE_CLUSTER_TIME. */
    bool may_cross;   /* The item may use several shards in any way. */
    bool is_timed;    /* The envelopes have the next two members. */
    uint64_t begun_ms;
    uint64_t clock_ms;
    uint64_t least_ms; /* The node had this time when it first sent the current commands, unless the time is 0. */
    bool awaits_time;  /* The route keeps its times until the shard lagging_shard has reached them. */
    uint16_t lagging_shard;
    bool is_outdated; /* A key has been newer than the time of a script, so the route needs a host's pins. */

    cake_work_t work;
    void (*compute)(cake__routing_t *route); /* A worker thread owns the route while this function is set. */
    cake_lane_t *lane;                       /* The last route in the queue of the worker holds the worker's lane. */
    cake__bucket_maps_t maps;                /* The worker uses this copy of the node's maps. */

    cake__route_part_t **parts; /* The parts are sorted by shard. */
    size_t count, capacity;
    cake__route_part_t spare; /* This part is a decider without keys, or stands in after a failed allocation. */
    int err;                  /* Dividing or merging has failed with this error. */
    uint16_t failed_shard;

    bool has_outcome; /* The caller has yet to receive outcome_err, or else `outcome`. */
    bool is_answered;
    int outcome_err;
    cake__buf_t outcome;
    cake__buf_t reply, trace, gaps; /* The splitter writes these pieces of the result. */

    /* pipeline.h */
    struct cake__routed_unit *units;
    size_t unit_count;
    size_t answered; /* So many units have their replies, of which the latest result has latest_count. */
    size_t latest_count;
    bool has_bundles;
    bool shares_bundles;
    size_t bundle_max;        /* The next bundle has at most this many units. */
    bool has_timed_out;       /* A request to a shard, or a nested route, has timed out in this round. */
    bool has_seen_all_shards; /* Every shard whose keys may be cached has replied to the PING of the pipeline. */
    cake__buf_t slots;        /* The units list their further slots here, as u16. */
    cake__buf_t uses;
    cake__routing_t *parent;      /* The route is a child of this pipeline, unless the pointer is NULL. */
    bool is_bundle;               /* The child fails with CAKE_EBUSY if a smaller one may succeed. */
    cake__routing_t *next_member; /* This pipeline has the next units of the same bundle (bundles.c). */
    uint64_t shard_set;           /* Pipelines whose shards have this hash may share the bundle, unless it is 0. */
    cake__list_t bundle_link;

    /* coordinator.c */
    const cake__splitter_t *splitter;
    cake__route_isolation_t isolation;
    bool is_whole;     /* The only part has the unchanged item, so its result needs no merging. */
    bool is_ordered;   /* The route has met a lock of version 0.5.0, and prepares its shards one after another. */
    bool avoids_spare; /* A decider without keys has refused the route. */
    bool needs_home;   /* The home group has to be the decider or the host. */
    bool changes_catalog;
    bool changes_functions;
    bool lacks_functions; /* A shard may not have the changed functions yet. */
    uint64_t woken_slot;  /* After a refusal, the pop of a woken client enters this line. Other routes have 0. */
    unsigned attempts;
    uint64_t attempt_ns;
    uint64_t fenced_ms; /* The latest attempt that was fenced has run this long, so the next one gets more patience. */
    uint64_t id;
    uint64_t patience_ms;
    uint64_t fence;
    cake__route_part_t *decider;
    cake__buf_t trail;   /* The splitter records the shards that it has chosen here, because the maps may change. */
    cake__buf_t scripts; /* The commands at these offsets of the body run scripts. Each offset is a u64. */
    cake__lock_fn lock_fn;
    void *lock_arg;

    cake__hosting_t hosting;
    cake__value_stream_t stream;
};

static inline bool cake__is_shared_bundle(const cake__routing_t *route)
{
    return route->is_bundle && route->parent->next_member != NULL;
}

#define CAKE__PARTS_FOR_EACH(part, route)                                                                              \
    for (cake__route_part_t **part##_at = (route)->parts, *part;                                                       \
         (route)->count > 0 && part##_at < (route)->parts + (route)->count && ((part) = *part##_at) != NULL;           \
         part##_at++)

/* route.c */
/* Returns NULL if there is no memory. */
cake__routing_t *cake__route_new(cake__consistent_t *consistent, const cake__item_t *item);
/* Appends the commands of the item to those of a route without parts. Returns false if there is no memory. */
bool cake__route_append(cake__routing_t *route, const cake__item_t *item);
/* Takes the route's first step. */
void cake__route_launch(cake__routing_t *route, void (*step)(cake__routing_t *route));
/* Calls `compute`, and then takes the step. If a client's item and its results are large, `compute` runs on a worker.
 * The function may therefore use only the route, the command table and cake__route_maps. */
void cake__route_compute(cake__routing_t *route, void (*compute)(cake__routing_t *route),
                         void (*step)(cake__routing_t *route));
const cake__bucket_maps_t *cake__route_maps(const cake__routing_t *route);
/* Returns the shard that owns a key, according to this node. */
uint16_t cake__route_owner(const cake__routing_t *route, unsigned db, cake_slice_t key);
/* Returns the part of the request that goes to this shard, and adds that part if it is missing. A new part starts with
 * a copy of route->item. If an allocation fails, the function sets route->err. */
cake__route_part_t *cake__route_part(cake__routing_t *route, uint16_t shard);
void cake__route_remove_part(cake__route_part_t *part);
void cake__route_clear_parts(cake__routing_t *route);
/* Makes the part like a new one, except that it keeps the numbers of the effects that it has seen. */
void cake__part_reuse(cake__route_part_t *part);
/* Notes that a reply of the part has seen the shard's effects up to this number. */
void cake__part_note_reply(cake__route_part_t *part, uint64_t number);
/* Reads the command at *at into route->request, and advances *at. Returns false at the end or after an error. The
 * command is NULL if its name is unknown or its number of arguments is wrong. */
bool cake__route_read(cake__routing_t *route, size_t *at, const cake__command_t **command);
/* Sends the part's item in its envelope. */
void cake__part_send(cake__route_part_t *part);
/* Sends an envelope whose verdict only sets the part's err, refusal and last_number. The item may be NULL. */
void cake__part_signal(cake__route_part_t *part, const cake__envelope_t *envelope, const cake__item_t *item);
/* Returns whether the next attempt keeps clock_ms, because a shard would also lag behind any later time. */
bool cake__route_keeps_time(cake__routing_t *route);
/* Returns the first reply of the part's result. */
cake_slice_t cake__part_reply(const cake__route_part_t *part);
/* Ends a callback that the route has counted in `pending`. */
void cake__route_resume(void *route);
/* Gives the caller an error, or else route->outcome. The route takes no further step unless it sets one again. */
void cake__route_answer(cake__routing_t *route, int err);

/* waits.c */
void cake__route_note_claim(cake__routing_t *route, uint16_t shard);
/* Notes that an envelope has ended the claim on this shard, or is about to end it. */
void cake__route_forget_claim(cake__routing_t *route, uint16_t shard);
/* Ends the route's claims. With keeps_waiting, the parts that await an overdue lock keep theirs. */
void cake__route_drop_claims(cake__routing_t *route, bool keeps_waiting);
/* Puts the pop of a woken client into the line of its slot, and ignores other routes. Returns whether an earlier client
 * is in that line. cake__route_wait then delays the route until its turn. */
bool cake__route_join_line(cake__routing_t *route);
void cake__route_leave_line(cake__routing_t *route);
/* Delays the next step until so many wakeups have arrived. If the number is 0, the route polls, and with is_urgent its
 * first two retries have no delay. Returns false if the route has to give up. */
bool cake__route_wait(cake__routing_t *route, unsigned wakeups, bool is_urgent);
/* Handles the route's timer. Returns false if the route continues to wait. */
bool cake__route_end_wait(cake__routing_t *route);
/* Counts a wakeup for each of the tickets (u64) whose route still exists. */
void cake__routes_wake(cake__consistent_t *consistent, cake_slice_t tickets);

static inline bool cake__part_is_queued(const cake__route_part_t *part)
{
    return (part->wait_notes & (CAKE__IS_QUEUED | CAKE__IS_OVERDUE)) != 0;
}

/* pipeline_units.c. Returns false if the first two units of the item do not form a pipeline. If the first unit is a
 * transaction, the route's item then becomes that transaction. */
bool cake__pipeline_start(cake__routing_t *route);
/* Sends the text of an EVAL in route->request to all shards. */
void cake__route_spread_script(cake__routing_t *route, const cake__command_t *command);

/* pipeline.c. Sends the units that have not run yet, if the caller has taken all replies. */
void cake__pipeline_step(cake__routing_t *route);

/* bundles.c. Adds the units of waiting pipelines to a bundle without parts. */
void cake__bundle_grow(cake__routing_t *bundle);

/* coordinator.c */
void cake__coordinator_start(cake__routing_t *route);

/* hosted.c. Starts an attempt whose only part is the decider. */
void cake__hosted_start(cake__routing_t *route);

extern const cake__splitter_t cake__commands_splitter, cake__transfer_splitter, cake__database_splitter,
    cake__broadcast_splitter, cake__lock_splitter, cake__request_splitter;

/* split_transfer.c. Ends an attempt that a shard has refused as full, and sends the value in pieces, perhaps anew. */
void cake__transfer_stream(cake__routing_t *route);
/* Tells the shards to drop what is left of the route's transfer, if it has one. */
void cake__transfer_end(cake__routing_t *route);

/* split_database.c */
/* Adds a part for each owner of the databases, with its buckets in the envelope. */
void cake__route_cover(cake__routing_t *route, uint32_t dbs);
/* Adds hosting.new_owners and a new version to the envelopes of all parts, which are about to vote. */
void cake__route_announce_swap(cake__routing_t *route);

#endif
