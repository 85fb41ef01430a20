/* shard_state.h: what the leader of a shard knows about its buckets, its locks and its moves. See
 * docs/internals/sharding.md. The public cake_shard_state_t is unrelated: it is the health of a shard of the store.
 *
 *   shard_state.c      loading and storing the records   move_source.c   copying buckets, and sealing them
 *   guard.c            which keys a command may use      move_target.c   staging and taking buckets, and sweeping
 *   participant.c      the two-phase commit              shard_admin.c   the plan and the surveys
 *   shard_dispatch.c   running an envelope               catalog.c       the shared scripts, functions and settings
 *   bucket_sizes.c     the sizes of the buckets          host.h          units that use the keys of other shards
 *   shared_time.c      one time for all shards           waiting.c       the queue for locked keys
 *   transfer.h         renaming a large value in pieces  swapping.c      SWAPDB
 *   dialog.h           exclusive runs
 *
 * These records of the hidden database are the durable state:
 *
 *      shard/state         varints: the members of cake__stored_state_t
 *      shard/maps          the bucket maps (bucket_map.h)
 *      shard/prepared/ID   the members of cake__prepared_t from `kind` on, and then the effects
 *      shard/commit/ID     the other shards of a committed transaction or move, as u16
 *      shard/plan          the plan (plan.h), only in the home group
 *      shard/unsettled     varints: unsettled_ms and is_new, only in a group that awaits its settlement (owners.h)
 *
 * The shard state is a copy of those records, plus the state of the moves, which is not stored. A runner loads the
 * shard state again whenever another leader or a rebuild has changed the dataset, and thereby abandons its moves. */
#ifndef CAKE_RESP_MODES_CONSISTENT_LEADER_SHARD_STATE_H
#define CAKE_RESP_MODES_CONSISTENT_LEADER_SHARD_STATE_H

#include "base/list.h"
#include "base/map.h"
#include "resp/commands/call.h"
#include "resp/modes/consistent/formats/envelope.h"
#include "resp/modes/consistent/formats/plan.h"
#include "resp/modes/consistent/formats/swaps.h"
#include "resp/modes/consistent/leader/claims.h"
#include "resp/modes/consistent/leader/dialog.h"
#include "resp/modes/consistent/leader/host.h"
#include "resp/modes/consistent/leader/recent_versions.h"
#include "resp/modes/consistent/leader/transfer.h"
#include "types/engine/direct.h"

#define CAKE__SHARD_STATE_RECORDS "shard/"
#define CAKE__PREPARED_RECORDS    CAKE__SHARD_STATE_RECORDS "prepared/"
#define CAKE__COMMIT_RECORDS      CAKE__SHARD_STATE_RECORDS "commit/"
#define CAKE__MAPS_RECORD         CAKE__SHARD_STATE_RECORDS "maps"
#define CAKE__PLAN_RECORD         CAKE__SHARD_STATE_RECORDS "plan"
#define CAKE__UNSETTLED_RECORD    CAKE__SHARD_STATE_RECORDS "unsettled"
#define CAKE__SHARE_RECORD        "setting/share" /* The catalog carries the plan's memory_share in this record. */

#define CAKE__MOVE_SILENCE_MS 5000u /* A leader abandons a move whose mover has been silent for this long. */

struct cake__execution;
struct cake__runner;

typedef enum cake__lock_kind { CAKE__LOCKS_KEYS, CAKE__LOCKS_SHARD, CAKE__LOCKS_BUCKETS } cake__lock_kind_t;

/* A transaction or a move holds its locks until the decider's outcome arrives. */
typedef struct cake__prepared {
    cake__list_t link;
    uint64_t id;
    uint64_t since_ns; /* This leader has known of the locks since this time. */
    uint64_t asked_ns; /* The leader last queried the outcome at this time. Unless it is 0, the locks are overdue. */
    cake__claimant_t claimant; /* Only the leader that has prepared the transaction knows its claimant. */
    cake__lock_kind_t kind;
    uint16_t decider; /* The decider of a move is its target. */
    uint64_t fence;
    uint64_t version; /* The changed keys will get this version. */
    uint64_t patience_ms;
    unsigned db; /* A move gives these buckets of this database this epoch. */
    union {
        uint32_t epoch;
        uint32_t swapped_dbs; /* A transaction with the lock of the shard exchanges these databases. */
    };
    cake__bucket_set_t buckets;
    cake_slice_t keys; /* Each locked key is a u8 database and a string. The bytes follow the struct. */
    bool has_effects;
} cake__prepared_t;

typedef struct cake__stored_state {
    uint64_t fence;           /* The shard commits only transactions that have begun with this fence. */
    uint64_t arrival_version; /* The latest buckets have arrived in this version. */
    uint32_t foreign_dbs;     /* These databases may contain keys that the shard does not own. */
    bool is_retired;
    uint64_t loss_ms; /* The shard has last opened lost buckets at this Unix time. */
    uint32_t loss_buckets;
    /* The latest buckets without their deletions (types/dataset/deletions.h) have arrived in these versions. The record
     * omits the array if all elements equal arrival_version, and then also the previous two members if they are 0. */
    uint64_t horizons[CAKE_REDIS_DBS_MAX];
} cake__stored_state_t;

/* Notes that buckets have arrived. In the databases of the mask, the buckets have come without their deletions. */
static inline void cake__note_arrival(cake__stored_state_t *state, uint64_t version, uint32_t dbs)
{
    state->arrival_version = version;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        state->horizons[db] = (dbs >> db & 1) != 0 ? version : state->horizons[db];
}

/* The source and the target of a move each have this struct. The ID is 0 if there is no move. */
typedef struct cake__move {
    uint64_t id;
    unsigned db;
    cake__bucket_set_t buckets;
    uint64_t expires_ns;
} cake__move_t;

/* The source queues blocks (types/dataset/snapshot.h) with the keys in the order of their hashes. Once a key has been
 * queued, the effects on that key follow it. */
typedef struct cake__outflow {
    cake__move_t move;
    uint64_t cursor;      /* The keys with lower hashes have been queued. */
    cake__buf_t deferred; /* These strings name renamed keys below the cursor, which are queued again after the walk. */
    unsigned recopies;    /* The deferred keys have been queued this often. */
    cake__buf_t blocks;
    uint64_t base;    /* The buffer starts at this position of the stream. */
    uint64_t pulled;  /* The latest piece has ended at this position. */
    uint64_t backlog; /* So many bytes of effects have been queued since the target last caught up. */
    cake__buf_t scratch;
} cake__outflow_t;

typedef struct cake__size_scan {
    cake__bucket_weights_t *weights[CAKE_REDIS_DBS_MAX];
    uint64_t db_bytes[CAKE_REDIS_DBS_MAX]; /* Each database had this size when its latest walk began. */
    uint64_t weighed_ns[CAKE_REDIS_DBS_MAX];
    uint64_t next_ns;       /* No walk starts before this time. */
    uint64_t *bucket_bytes; /* The array is NULL unless a walk of the database `db` is under way. */
    unsigned db;
    uint64_t cursor;
    cake__bucket_set_t owned;
} cake__size_scan_t;

/* The leader remembers when it has expired its latest keys (shared_time.c). */
typedef struct cake__expiries {
    uint64_t latest_ms;
    uint64_t unknown_ms; /* Any key may have expired until this time. */
    struct cake__expiry_set *sets;
} cake__expiries_t;

#define CAKE__COMMIT_VERSIONS 256u

/* This struct holds the state of the item that is running. */
typedef struct cake__invocation {
    cake__envelope_t envelope; /* A bare item has the verb CAKE__VERB_RUN. */
    bool is_wrapped;
    cake__shard_verdict_t verdict;
    cake__buf_t data; /* These bytes become verdict.data. */
    bool is_open;     /* A unit of a client is running. */
    bool has_voted;   /* The item has been validated, prepared or decided. */
    bool has_crossed; /* A script has used a key of another slot, although it may not. */
    bool may_cross;   /* The client's node can run a unit that uses several shards. */
    bool has_calls;   /* The item is a CAKE__ITEM_CALLS. */
    bool has_shared_time;
    uint64_t
        timely_version; /* With a shared time, a key that has changed after this version is newer than that time. */
    bool has_read_time; /* The current unit has run the command TIME. */
    bool may_write;     /* The current command may change its keys. */
    cake__claimant_t claimant;
    cake__wait_need_t need; /* The item has been refused for this need. */
    cake_slice_t script;    /* This is the text, digest or name of the running script, if there is one. */
    bool is_unchanged;      /* No key of the unit has changed since envelope.known_version. */
    uint64_t unadmitted;    /* The guard has yet to admit so many commands of the item's transaction. */
    /* A script is confined to this slot of slot_db. With CAKE__NO_SLOT, it may use only unsharded databases. Other
     * commands have CAKE__MANY_SLOTS. */
    unsigned slot;
    unsigned slot_db;
    unsigned checked_db;
    cake_slice_t checked_key; /* The guard has last admitted this key, which lies in the item. */
    cake__buf_t keys;         /* A unit that may lock or claim its keys has used these. */
    size_t last_key_at;
    cake__swaps_t swaps; /* Until the unit ends, the maps and sharded_dbs follow these swaps. */
} cake__invocation_t;

typedef struct cake__shard_state {
    uint16_t number;
    bool is_valid;
    const cake__dataset_t *dataset; /* The shard state describes this dataset, in this term and with this version. */
    uint64_t term;
    uint64_t version;

    bool expects_shards;   /* The node has a reason to assume that the cluster has shards. */
    uint64_t unsettled_ms; /* The group has owned nothing since this Unix time, unless it is 0. */
    bool is_new;           /* That group has begun without data. */
    cake__stored_state_t stored;
    cake__bucket_maps_t maps;
    uint32_t sharded_dbs;  /* A shard has all bits. The home group has those of its plan. */
    cake__list_t prepared; /* The oldest transaction comes first. */
    cake__map_t prepared_by_id;
    cake__map_t key_locks; /* The keys are hashes (cake__key_hash), and cake__key_lock_find decodes the values. */
    const cake__prepared_t *shard_lock; /* Each of these two locks has at most one holder. */
    const cake__prepared_t *bucket_lock;
    cake__claims_t claims;
    cake__transfers_t transfers;
    cake__expiries_t expiries;
    cake__recent_versions_t recent;
    /* A prepared write gives its keys the version of its preparation, so a key can change without reaching the current
     * version. No such write to the keys with one hash has been applied after the version in their element. */
    uint64_t commit_versions[CAKE__COMMIT_VERSIONS];

    cake__outflow_t outflow;
    cake__move_t inflow;
    uint64_t staged;       /* The target has staged the stream of `inflow` up to this position. */
    uint32_t dirty_dbs;    /* These databases have left-over keys, which maintenance deletes. */
    uint64_t sweep_cursor; /* The lowest of those databases is clean below this hash. */

    cake__move_t order; /* The planner has asked for this move to last_target, which mover.c carries out. */
    uint64_t order_bytes;
    cake__size_scan_t size_scan;
    cake__move_obstacle_t obstacle;
    uint16_t last_target;
    cake__buf_t reports; /* The home group keeps the planner's latest reports here. */

    /* These two limits follow the runner's budget. */
    size_t piece_bytes; /* A move sends about this much at a time. */
    size_t walked_keys; /* One step of a move, a sweep or a census visits at most this many keys. */
    cake__invocation_t invocation;
    cake__host_run_t host;
    cake__dialog_t dialog;
} cake__shard_state_t;

static inline bool cake__shard_state_owns(const cake__shard_state_t *shard_state, unsigned db, unsigned bucket)
{
    return cake__bucket_owner(&shard_state->maps, db, bucket) == shard_state->number;
}

/* Returns whether the shard has prepared a SWAPDB. Other shards may already know the new owners of its buckets. */
static inline bool cake__shard_state_is_swapping(const cake__shard_state_t *shard_state)
{
    return shard_state->shard_lock != NULL && shard_state->shard_lock->swapped_dbs != 0;
}

static inline bool cake__is_exclusive(const cake__shard_state_t *shard_state)
{
    return (shard_state->invocation.envelope.flags & CAKE__IS_EXCLUSIVE) != 0;
}

static inline bool cake__move_covers(const cake__move_t *move, unsigned db, unsigned bucket)
{
    return move->id != 0 && move->db == db && cake__bucket_set_has(&move->buckets, bucket);
}

static inline size_t cake__commit_version_index(cake_slice_t key)
{
    return cake__hash_bytes(key.data, key.len) % CAKE__COMMIT_VERSIONS;
}

/* Reads a list of keys, each of which is a u8 database and a string. Returns false after the last key. */
static inline bool cake__key_hash_read(cake__reader_t *keys, uint64_t *hash)
{
    if (cake__reader_left(keys) == 0 || keys->err != 0)
        return false;
    const unsigned db = cake__get_u8(keys);
    *hash = cake__key_hash(db, cake__get_string(keys, SIZE_MAX));
    return true;
}

/* The name of a record consists of a prefix and an ID. */
typedef struct cake__record_name {
    size_t len;
    uint8_t bytes[sizeof CAKE__PREPARED_RECORDS + sizeof(uint64_t)];
} cake__record_name_t;

/* shard_state.c. The functions that store a record are part of the current unit, and change the shard state only
 * through cake__shard_state_end_unit. */
void cake__shard_state_init(cake__shard_state_t *shard_state, const cake_alloc_t *alloc, uint16_t number);
void cake__shard_state_free(cake__shard_state_t *shard_state);
/* Loads the shard state unless it describes the dataset. Without memory, the shard state stays invalid. */
void cake__shard_state_enter(struct cake__runner *runner, uint64_t term);
/* Returns whether the runner has been the last to change the dataset. */
bool cake__shard_state_is_current(const cake__shard_state_t *shard_state, const cake__dataset_t *dataset);
bool cake__shard_state_owns_all(const cake__shard_state_t *shard_state, unsigned db, const cake__bucket_set_t *buckets);
/* Returns the value of a record, which is empty if the record is missing. */
cake_slice_t cake__record_value(const cake__dataset_t *dataset, cake_slice_t name);
cake_slice_t cake__record_name(const char *prefix, uint64_t id, cake__record_name_t *buffer);
size_t cake__records_count(const cake__dataset_t *dataset, const char *prefix);
void cake__shard_state_store(struct cake__runner *runner, const cake__stored_state_t *state);
/* Merges encoded maps into the stored ones. */
void cake__shard_state_store_maps(struct cake__runner *runner, cake_slice_t maps);
void cake__shard_state_store_owner(struct cake__runner *runner, unsigned db, const cake__bucket_set_t *buckets,
                                   uint16_t owner, uint32_t epoch);
void cake__shard_state_store_prepared(struct cake__runner *runner, const cake__prepared_t *prepared,
                                      cake_slice_t effects);
/* Returns the effects of a prepared transaction, which point into its record. */
cake_slice_t cake__shard_state_prepared_effects(const struct cake__runner *runner, uint64_t id);
/* Makes the shard state's locks of this ID match its record. */
void cake__shard_state_update_locks(struct cake__runner *runner, uint64_t id);
/* Notes that a prepared write may have changed any key in the current version of the dataset. */
void cake__shard_state_raise_commit_versions(cake__shard_state_t *shard_state);
cake__key_lock_t cake__key_lock_find(const cake__shard_state_t *shard_state, uint64_t key_hash);
bool cake__key_lock_is_overdue(const cake__shard_state_t *shard_state, uint64_t key_hash);
/* Notes that the resolver asks the decider about the transaction at this time. */
void cake__shard_state_note_question(cake__shard_state_t *shard_state, cake__prepared_t *prepared, uint64_t now_ns);
/* Loads the stored state, the maps and the plan. */
void cake__shard_state_read_records(struct cake__runner *runner);
/* Ends a unit that may have stored the state, the maps or the plan. Returns false after a refusal. */
bool cake__shard_state_end_unit(struct cake__runner *runner);

/* guard.c */
extern const cake__guard_t cake__shard_guard;
/* Refuses the current envelope, and fails the current unit. Returns false. */
bool cake__refuse(struct cake__runner *runner, cake__shard_refusal_t refusal);
/* Returns false after a refusal if the item of the envelope may not start. */
bool cake__guard_admit_item(struct cake__runner *runner);
/* Returns false after a refusal or an error reply if a command may not start. */
bool cake__guard_admit_command(cake__resp_call_t *call);
/* Returns false after a refusal unless the envelope says which buckets of the database a listing covers. */
bool cake__guard_admit_listing(struct cake__runner *runner, unsigned db);
/* Returns false after a refusal if the envelope has CAKE__FOLLOWS_WRITES, and an earlier write is only prepared. */
bool cake__guard_follow_writes(struct cake__runner *runner);
/* These two functions replace those of runner.h for a unit of a client. A vetoed unit neither prepares nor decides. */
void cake__guard_begin_unit(struct cake__runner *runner);
int cake__guard_end_unit(struct cake__runner *runner, bool is_vetoed);
/* Returns whether the reply of a command or transaction aborts the two-phase commit. */
bool cake__guard_is_veto(const struct cake__runner *runner, cake_slice_t reply);

/* waiting.c */
/* Sets the claimant of an item. is_named is true if begun_ms comes from the envelope, and is no estimate. */
void cake__waiting_identify(struct cake__runner *runner, uint64_t begun_ms, bool is_named);
bool cake__waiting_meets_lock(const cake__shard_state_t *shard_state, const cake__wait_need_t *need);
/* Returns false after a refusal if the item has to wait for a lock or an older claim. */
bool cake__waiting_admit(struct cake__runner *runner, const cake__wait_need_t *need);
/* Pins the keys of a unit that needs further rounds, or ends the claim of a unit that has run. */
void cake__waiting_end_unit(struct cake__runner *runner);
/* Leaves a claim for an item that cake__waiting_admit has refused. */
void cake__waiting_enqueue(struct cake__runner *runner);
/* Turns the locks of a transaction that is aborting into a claim. */
void cake__waiting_keep_claims(struct cake__runner *runner, const cake__prepared_t *prepared);
/* Refuses a verb without an item, which claims the shard or the moving buckets until the sender's next poll. */
void cake__waiting_hold_back(struct cake__runner *runner, uint64_t ticket, cake__lock_kind_t kind);
/* Calls `wake` once for each waiting claim whose need can now be met, starting with the oldest claim. */
void cake__waiting_wake(cake__shard_state_t *shard_state, void (*wake)(void *arg, uint16_t node_id, uint64_t ticket),
                        void *arg);

/* Each of the remaining cake__serve functions implements one verb. It returns false if it needs a worker thread. */

/* Refuses the envelope of such a function, which thereby needs no worker. */
static inline bool cake__decline(struct cake__runner *runner, cake__shard_refusal_t refusal)
{
    return !cake__refuse(runner, refusal);
}

/* shared_time.c */
/* Sets the time of a request. */
void cake__shared_time_begin(struct cake__runner *runner, const struct cake__execution *execution);
/* Determines the age of the envelope's transaction, and uses its time until cake__shared_time_leave. */
void cake__shared_time_adopt(struct cake__runner *runner);
/* Returns false after a refusal if the time of the envelope is ahead, or is too old. */
bool cake__shared_time_admit(struct cake__runner *runner);
/* Refuses the envelope if its time has expired a key or field that is still alive by the time of this shard. */
void cake__shared_time_check_expiry(struct cake__runner *runner, uint64_t expires_ms);
/* Refuses the envelope if its unit has read TIME, and has used a key that is newer. */
void cake__shared_time_end_unit(struct cake__runner *runner);
/* Adds the time of the shard to the verdict. */
void cake__shared_time_report(struct cake__runner *runner);
void cake__shared_time_leave(struct cake__runner *runner);
/* Notes that any key may have changed or expired until this time, for example under an earlier leader. */
void cake__shared_time_forget(cake__shard_state_t *shard_state, uint64_t now_ms);
/* Notes that the source of a move may have expired any key until now. */
void cake__expiries_note_arrival(struct cake__runner *runner);
/* The next two functions refer to a key of the current database, and to the current time. */
void cake__expiries_note(struct cake__runner *runner, cake_slice_t key);
bool cake__has_expired_later(const struct cake__runner *runner, cake_slice_t key);

/* participant.c */
/* The next two functions end the unit of a client with a vote. */
void cake__participant_prepare(struct cake__runner *runner, uint32_t swapped_dbs);
void cake__participant_decide(struct cake__runner *runner, cake_slice_t others);
/* Commits the changes so far with a version of another time or shard. Call cake__resume_versions before the unit
 * ends. */
void cake__commit_as_of(struct cake__runner *runner, uint64_t version);
void cake__resume_versions(struct cake__runner *runner, uint64_t version);
bool cake__serve_finish(struct cake__runner *runner);
bool cake__serve_resolve(struct cake__runner *runner);
bool cake__serve_forget(struct cake__runner *runner);

/* swapping.c. Each mask `dbs` has the databases that the unit has swapped. */
/* Replaces SWAPDB on a host. */
void cake__swap_on_all_shards(cake__resp_call_t *call);
/* Exchanges two databases and their maps within the unit of a client. */
void cake__swap_apply(struct cake__runner *runner, unsigned first, unsigned second);
/* Returns the maps to their origins, and returns the mask. */
uint32_t cake__swap_restore_maps(cake__shard_state_t *shard_state);
/* Returns false after a refusal if the new owners or the new version of the envelope are outdated. */
bool cake__swap_admit(struct cake__runner *runner);
/* Refuses a SWAPDB if this shard has missed an earlier one, because the new maps would erase the evidence of that. Call
 * the function after the commands have run, and before cake__swap_restore_maps. */
void cake__swap_check_lineages(struct cake__runner *runner);
/* A unit that applies a prepared swap calls the next two functions. The keys get at least this version. */
void cake__swap_store_state(struct cake__runner *runner, uint32_t dbs, uint64_t version);
int cake__swap_end_unit(struct cake__runner *runner, uint32_t dbs);
/* Ends the unit of the decider, as cake__runner_end_unit does. */
int cake__swap_decide(struct cake__runner *runner, uint32_t dbs);
bool cake__serve_repeat_swaps(struct cake__runner *runner);

/* move_source.c */
bool cake__serve_pull(struct cake__runner *runner);
bool cake__serve_seal(struct cake__runner *runner);
/* Passes the effects of a committed unit to the moves. */
void cake__moves_note(struct cake__runner *runner, cake_slice_t effects);
void cake__outflow_end(cake__shard_state_t *shard_state);

/* move_target.c */
bool cake__serve_open(struct cake__runner *runner);
bool cake__serve_stage(struct cake__runner *runner);
/* Returns whether the memory and the disk of the shard have room for so many bytes from another shard. */
bool cake__shard_has_room(const struct cake__runner *runner, uint64_t bytes);
void cake__inflow_abandon(cake__shard_state_t *shard_state);
/* Notes that these databases have left-over keys. */
void cake__sweep_restart(cake__shard_state_t *shard_state, uint32_t dbs);
bool cake__sweep_is_due(const cake__shard_state_t *shard_state, uint64_t now_ns);
/* Runs one unit that deletes left-over keys. */
void cake__sweep(struct cake__runner *runner);

/* bucket_sizes.c. Each array of weights has an element for each database. */
bool cake__size_scan_is_due(const cake__shard_state_t *shard_state, uint64_t now_ns);
/* Takes one step of a walk. */
void cake__size_scan_step(struct cake__runner *runner);
void cake__size_scan_reset(cake__shard_state_t *shard_state);
void cake__weights_encode(const cake__shard_state_t *shard_state, cake__buf_t *out);
void cake__weights_merge(cake__bucket_weights_t **weights, const cake_alloc_t *alloc, cake_slice_t encoded);
void cake__weights_free(cake__bucket_weights_t **weights, const cake_alloc_t *alloc);

/* shard_admin.c */
bool cake__serve_survey(struct cake__runner *runner);
bool cake__serve_reconcile(struct cake__runner *runner);
bool cake__serve_retire(struct cake__runner *runner);
bool cake__serve_get_plan(struct cake__runner *runner);
bool cake__serve_put_plan(struct cake__runner *runner);
bool cake__serve_pause(struct cake__runner *runner);
bool cake__serve_settle(struct cake__runner *runner);
bool cake__serve_list_transactions(struct cake__runner *runner);

/* history.c. Makes the next unit jump to a version that no earlier group with this name has had. */
void cake__history_jump(struct cake__runner *runner);

/* catalog.c */
uint64_t cake__catalog_digest(const cake__dataset_t *dataset);
uint64_t cake__functions_digest(const cake__dataset_t *dataset); /* The digest is never 0. */
bool cake__serve_get_catalog(struct cake__runner *runner);
bool cake__serve_put_catalog(struct cake__runner *runner);
bool cake__serve_cache_script(struct cake__runner *runner);

/* shard_dispatch.c */
/* Starts an item, which may be bare. Returns false if the bytes are malformed. *item has the type
 * CAKE__ITEM_ENVELOPE if the envelope contains no item. */
bool cake__invocation_begin(struct cake__runner *runner, cake_slice_t bytes, cake__item_t *item);
/* Runs an envelope without an item. Returns false if it needs a worker thread. */
bool cake__invocation_serve(struct cake__runner *runner);
/* Writes the verdict, which the result of the item has to follow. */
void cake__invocation_end(struct cake__runner *runner, uint64_t number, cake__buf_t *out);

#endif
