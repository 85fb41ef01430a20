/* runner.h: the leader's side of the consistent databases.
 *
 * The runner has one session, with a context of its own. For each item, the session takes on the state of the client,
 * and runs the ordinary command functions against the dataset. The runner shares nothing with the server, so a worker
 * can use it while the event loop thread serves the other databases.
 *
 *   runner.c           items, units and commands          request_run.c    the requests of the C API
 *   shard_state.h      buckets, locks and moves           machine.c        the state machine
 *   expiry.c           expiry and eviction                history.c        the versions after a rescue
 *   settings.c         the shared settings                import_clock.c   the clock during a migration
 *   subscribers.c      the subscribers of all nodes       fence.c          the fences of databases
 *   tracing.c          reporting nested commands          bgsave.c         requests for snapshots
 *   running_script.h   killing a script                   backup_check.c   whether a backup has all buckets
 *   admission.c        the checks before each command     reply_values.c   keeping large replies out of the log
 *   usage_report.c     the keys that followers have read  clones.c         keeping large copies out of the log
 *   watches.c          whether a watched key has changed
 *
 * A follower uses its runner for the reads of its own clients (group/executor/replica_reads.h). */
#ifndef CAKE_RESP_MODES_CONSISTENT_LEADER_RUNNER_H
#define CAKE_RESP_MODES_CONSISTENT_LEADER_RUNNER_H

#include "group/executor/executor.h"
#include "resp/blocking/rotation.h"
#include "resp/modes/consistent/leader/running_script.h"
#include "resp/modes/consistent/leader/shard_state.h"
#include "resp/session/channels.h"
#include "types/engine/direct.h"

#define CAKE__SPLIT_PROBLEM                                                                                            \
    "the consistent databases are split into two copies, which reject writes; run: datacake doctor"

#define CAKE__WATCH_TOO_OLD                                                                                            \
    "EXECABORT Transaction discarded because the history of a watched key is no longer available; repeat it from "     \
    "WATCH"

#define CAKE__DATASET_CAPABILITIES                                                                                     \
    ((cake__capabilities_t){.allows_atomic = true, .orders_writes = true, .has_dataset = true})
#define CAKE__LRU_SAMPLES 10u /* Eviction chooses the least used of this many random keys. */

/* The names end with NULL. */
extern const char *const cake__eviction_policies[];

typedef struct cake__runner {
    cake__direct_t direct;
    cake__resp_context_t context;
    cake__session_t session;
    cake__script_ops_t ops; /* The session uses these callbacks (running_script.h). */
    cake__running_script_t script;
    _Atomic uint64_t script_timeout_ms; /* No item can lower the time limit of scripts below this value. */
    cake_users_t *users;
    cake__acl_user_t ticket_user; /* The user points into the current item. */
    uint64_t defaults[CAKE__SETTINGS];
    cake__dataset_status_t status;
    uint64_t fences[CAKE_REDIS_DBS_MAX];
    const _Atomic uint32_t *node_held_dbs; /* This is the member held_dbs of the node's own context. */
    size_t loop_budget; /* A unit that needs more operations moves to a worker. Tests lower this limit and the next. */
    size_t keys_per_unit; /* One unit of maintenance deletes at most this many keys. */
    /* No unit starts, and maintenance stops, once the log entry has this many bytes of effects. A unit adds at most
     * CAKE__EFFECTS_MAX, so the entry stays below the size that followers accept. */
    size_t entry_bytes;
    const cake__executor_t *executor;
    uint64_t max_string_bytes; /* The dataset gets this limit while all nodes accept the entries for it. */
    bool is_durable;           /* The log and the snapshots of this node are on a disk. */
    uint64_t number;           /* The dataset included the effects up to this number before the current request. */
    bool is_on_worker;
    bool is_on_replica;      /* Nothing may change, so an item that would have effects is postponed. */
    bool is_split;           /* The group is split, so keys expire, but nothing else may change. */
    bool knows_time;         /* The leader has the cluster time. */
    uint64_t request_ms;     /* The current request has begun at this time. */
    uint64_t wall_ms;        /* The current item runs at this time, which may be a little later (shared_time.c). */
    size_t work;             /* The current request has used this much of the budget of the event loop thread. */
    size_t given_budget;     /* The current unit has started with this budget. */
    uint64_t first_version;  /* The current history starts at this version (history.c), or 0. */
    uint64_t earlier_writes; /* The units before the current one have made this many changes besides expiries. */
    const char *full_disk;   /* The current cake__execution_t provides full_disk and room_bytes. */
    uint64_t room_bytes;
    uint64_t earlier_bytes; /* The dataset had this size before the current unit, if full_disk is set. */
    uint16_t node_id;       /* The current request comes from this node. */
    cake__rotation_t rotation;
    bool is_monitored;
    uint64_t author;       /* The author marks the effects of the current unit, and is reset if a key expires. */
    bool has_unit_written; /* The latest unit of a client had effects, and is not a read-only command. */
    size_t written_len;    /* The replies of a pipeline up to its last command that has written have this length. */
    size_t read_len;       /* The replies of its other commands have this length. */
    uint64_t command_count;
    cake__shard_state_t shard_state;
    cake__buf_t sightings; /* Only resolver.c uses this buffer, in which every replica tracks the ages of the locks. */
    cake__buf_t trace;
    cake__buf_t traces;
    cake__buf_t replies;
    cake__buf_t uses;

    bool may_refer;         /* The log may leave out the values in replies (reply_values.c). */
    uint64_t entry_version; /* The dataset had this version before the current request. */
    cake__buf_t values;     /* The replies of the current item repeat these values. */
    size_t kept_values_len; /* The values after this length belong to the current unit. */
    size_t referred_bytes;  /* The log leaves out this many bytes of the current request. */

    bool has_copy_effect;          /* All nodes can apply the effect COPY. */
    bool has_deletions_effect;     /* All nodes can apply the effect DELETIONS. */
    bool has_shared_locks;         /* Any later leader can load two transactions that lock the same key. */
    uint64_t clone_bytes;          /* The clones between two snapshots may have this size (clones.c). */
    uint64_t earlier_cloned_bytes; /* The dataset had cloned this much before the current request. */

    cake__buf_t usage_report;
    size_t unused_keys_at;  /* Unless it is 0, the keys of the current command begin at this offset of the report. */
    uint64_t meta_checksum; /* The hidden database had this checksum after the latest item. */
} cake__runner_t;

static inline cake__runner_t *cake__runner_of(const cake__resp_call_t *call)
{
    return CAKE_CONTAINER_OF(cake__session_of(call), cake__runner_t, session);
}

static inline bool cake__runner_is_entry_full(const cake__runner_t *runner)
{
    return runner->direct.effects.bytes.len >= runner->entry_bytes;
}

/* Returns how many bytes one message of a move, a transfer or an exclusive run should have. */
static inline size_t cake__runner_piece_bytes(const cake__runner_t *runner)
{
    return 8 * runner->loop_budget;
}

static inline bool cake__runner_has_refused(const cake__runner_t *runner)
{
    return runner->shard_state.invocation.verdict.refusal != CAKE__ACCEPTED;
}

/* Returns whether the move is running, and the envelope belongs to it. */
static inline bool cake__names_move(const cake__envelope_t *envelope, const cake__move_t *move)
{
    return move->id != 0 && move->id == envelope->id;
}

/* Returns whether the current unit has changed anything other than by deleting expired keys and fields. */
static inline bool cake__runner_has_written(const cake__runner_t *runner)
{
    return runner->direct.changes - runner->direct.expiries != runner->earlier_writes;
}

/* runner.c */
typedef struct cake__runner_options {
    const cake__resp_context_t *context; /* The runner takes its commands, keyspaces and limits from this context. */
    uint32_t dbs;                        /* The mask has a bit for each consistent database. */
    const cake__executor_t *executor;
    uint16_t shard_number;
    uint64_t script_timeout_ms;
    const uint64_t *defaults; /* The array has CAKE__SETTINGS elements. */
} cake__runner_options_t;

/* Returns NULL if there is no memory. */
cake__runner_t *cake__runner_new(const cake__runner_options_t *options);
void cake__runner_free(cake__runner_t *runner);
void cake__runner_use_users(cake__runner_t *runner, cake_users_t *users);
/* Replaces the databases, and takes their keyspaces from the context. Call this function between two requests. */
void cake__runner_use_dbs(cake__runner_t *runner, const cake__resp_context_t *context, uint32_t dbs);
cake__execution_outcome_t cake__runner_execute(cake__runner_t *runner, const cake__execution_t *execution);
/* A *unit* is a command, a transaction or a piece of maintenance. Its changes and messages are all kept or all
 * undone. */
void cake__runner_begin_unit(cake__runner_t *runner);
/* Begins a unit that never moves to a worker, because its work is bounded. */
void cake__runner_begin_maintenance(cake__runner_t *runner);
/* Takes back the changes and messages of the current unit, which continues. */
void cake__runner_undo_unit(cake__runner_t *runner);
/* Passes the effects of the current unit to the moves, after the dataset has committed them. */
void cake__runner_note_commit(cake__runner_t *runner);
/* Returns 0, or the error for which the unit has been undone. */
int cake__runner_end_unit(cake__runner_t *runner);
/* Fails the current unit of a client if it has added more data than the disks have room for. */
void cake__runner_check_room(cake__runner_t *runner);
/* Publishes a keyspace event for a key in the database of runner->direct. */
void cake__runner_notify(cake__runner_t *runner, char class, const char *event, cake_slice_t key);

/* watches.c */
/* Checks a key of WATCH within the current unit, and selects its database in runner->direct. */
cake__change_verdict_t cake__watch_check(cake__runner_t *runner, const cake__key_read_t *watch);
/* Checks all watches of a transaction, and selects the database of the session again. */
cake__change_verdict_t cake__watches_check(cake__runner_t *runner, cake_slice_t watches);

/* admission.c */
extern const cake__mode_t cake__runner_mode;

/* reply_values.c */
/* Notes that the command, which is about to run, may reply with the value of its first key. */
void cake__reply_values_note(cake__runner_t *runner, const cake__resp_call_t *call, const cake__object_t *object);
/* The reply of the unit is at this offset of runner->replies. Returns how many of its bytes the log leaves out. */
size_t cake__reply_values_keep(cake__runner_t *runner, size_t reply_offset);
/* The replies are at this offset of the item's result. Returns whether the followers need a worker for the values. */
bool cake__reply_values_report(cake__runner_t *runner, const cake__execution_t *execution, size_t replies_offset);
/* Writes the value with this name. Returns 0, CAKE_ENOTFOUND or the error of the output. */
int cake__reply_value_find(const cake__dataset_t *dataset, cake_slice_t name, cake_output_t *out);

/* clones.c. The first function runs at the start of a request, and the second one at the start of a client's unit. */
void cake__runner_measure_clones(cake__runner_t *runner);
void cake__runner_allow_clones(cake__runner_t *runner);

/* usage_report.c */
#define CAKE__USAGE_REPORT_MAX (256u << 10) /* A report of this size lists no further keys. */
/* Notes a key that a command on a replica is about to read. The object is NULL for a miss. */
void cake__usage_report_note(cake__runner_t *runner, cake_slice_t key, const cake__object_t *object);
void cake__usage_report_end_command(cake__runner_t *runner);
void cake__usage_report_apply(cake__runner_t *runner, cake_slice_t body);

/* settings.c */
/* Copies the settings, the numbers of keys and the size of a dataset into a status. The runner may be busy. */
void cake__runner_describe(const cake__runner_t *runner, const cake__dataset_t *dataset,
                           cake__dataset_status_t *status);
void cake__runner_load_settings(cake__runner_t *runner);
/* Stores the body of a CAKE__ITEM_SETTINGS within the current unit. */
void cake__runner_store_settings(cake__runner_t *runner, cake_slice_t body);
/* The next two functions implement `settings` and `put_memory` of cake__mode_t, on a node and in the runner. */
cake__db_settings_t cake__dataset_settings(const uint64_t settings[CAKE__SETTINGS]);
void cake__dataset_put_memory(uint64_t limit, uint64_t bytes, uint64_t peak_bytes, cake__buf_t *text);

#define CAKE__FENCES_RECORD "fences"
#define CAKE__FENCES_BYTES  (sizeof(uint64_t) * CAKE_REDIS_DBS_MAX)
#define CAKE__NOT_LOADED    "is not loaded yet; let datacake restore --shards finish, or run it again"

/* fence.c */
/* Finds the databases among `dbs` that are being converted, and those whose keys have moved to another mode. The
 * dataset may be NULL. */
void cake__fences_classify(const cake__dataset_t *dataset, uint32_t dbs, uint32_t *converting_dbs,
                           uint32_t *exported_dbs);
/* Returns the mask of the databases that have a load fence (for_server.h). The dataset may be NULL. */
uint32_t cake__fences_find_loading(const cake__dataset_t *dataset);
/* Copies the fences of the dataset into the runner and its context. */
void cake__fences_load(cake__runner_t *runner);
/* Runs a CAKE__ITEM_FENCE within the current unit. */
void cake__fence_swap(cake__runner_t *runner, const cake__item_t *item);
/* While a database changes its mode, only the conversion may use its keys. The conversion identifies itself with a
 * fencing token (datacake/redis.h). Returns false after an error reply if the command lacks that token, or if it
 * reaches into another database that still awaits its conversion. */
bool cake__fence_admit(cake__resp_call_t *call, unsigned db);
/* Returns whether the current item may use the keys of the database, by the same rule. */
bool cake__fence_is_open(const cake__runner_t *runner, unsigned db);

/* history.c */
/* Sets runner->first_version, and starts the history if it is new. Returns false if there is no memory. */
bool cake__history_enter(cake__runner_t *runner, uint64_t history);

/* import_clock.c */
/* Stops the clock of the dataset at clock_ms. The value 0 returns to the wall clock. */
void cake__import_clock_store(cake__runner_t *runner, uint64_t clock_ms);
/* Returns the time by which the keys of the dataset expire. */
uint64_t cake__import_clock_now(const cake__dataset_t *dataset, uint64_t wall_ms);

/* tracing.c */
/* The runner calls this function after each command of a script or transaction. */
void cake__nested_record(const cake__resp_call_t *call, bool is_rejected, size_t reply_start);
void cake__nested_record_denial(const cake__resp_call_t *call, cake__acl_denial_t denial);
/* Tells the client's node how long the current unit has run, unless that is less than a millisecond. */
void cake__nested_record_duration(cake__runner_t *runner, uint64_t start_ns);

/* request_run.c */
/* Returns false, without a reply, if the request is postponed. */
bool cake__request_run(cake__runner_t *runner, const cake__item_t *item, cake__buf_t *reply);

/* expiry.c */
bool cake__runner_needs_maintenance(const cake__runner_t *runner, const cake__dataset_t *dataset, uint64_t now_ms);
/* Returns whether an eviction policy is LFU. */
bool cake__runner_counts_uses(uint64_t policy);
/* Deletes some of the keys and fields that have expired. */
void cake__runner_expire(cake__runner_t *runner);
/* Runs units of expiry until nothing is due, or until one fails. Returns false if the effects of the request reach
 * `most_bytes` before that. */
bool cake__runner_expire_all(cake__runner_t *runner, size_t most_bytes);
/* Returns whether the dataset is over its limit, and the policy evicts no keys. */
bool cake__runner_is_full(const cake__runner_t *runner);
/* Evicts some keys if the dataset is over its limit. Returns false if it stays so, and nothing can be evicted.
 * The evictions may fill the log entry. */
bool cake__runner_evict(cake__runner_t *runner);
/* Fails the current unit of a conversion if it has exceeded maxmemory, so that no copy evicts other keys. */
void cake__runner_limit_conversion(cake__runner_t *runner);

/* subscribers.c */
#define CAKE__SUBSCRIBERS_RENEWAL_MS 5000u /* A node renews the lease of its subscribers this often. */
/* Returns whether the effects change anything but the records of subscribers. */
bool cake__is_client_write(cake_slice_t effects);
/* The next two functions run in any thread. */
void cake__subscriptions_store(cake__txn_t *txn, cake_slice_t body);
uint64_t cake__subscriptions_count(cake__txn_t *txn, const cake__message_t *message);

/* bgsave.c */
#define CAKE__SNAPSHOT_RECORD "snapshot-request"
void cake__run_bgsave(cake__resp_call_t *call);

#endif
