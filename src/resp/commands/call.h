/* call.h: what a command gets when it runs.
 *
 * A command sees its arguments, a reply, a transaction, and the callbacks of its *caller*. It knows no client, server
 * or database mode. The files of this module are:
 *
 *      string.c, bitmap.c, hyperloglog.c, hash.c, list.c,      the commands, each file with its rows
 *      set.c, zset.c, geo.c, stream.c, keys.c, expire.c,
 *      sort.c, describe.c, unsupported.c
 *      command.h, table.h, registry.h                          rows, their lookup, and the list of data types
 *      args.h, subcommand.h, listing.h, collections.h,         code that the commands share
 *      cursors.h, dump.h, stream.h, syntax.h
 *
 * A command parses its arguments, then reads its keys, and only then writes. Until its first write it may pause, and
 * then runs again from the start (transaction.h). */
#ifndef CAKE_RESP_COMMANDS_CALL_H
#define CAKE_RESP_COMMANDS_CALL_H

#include "base/random.h"
#include "resp/commands/cursors.h"
#include "resp/commands/table.h"
#include "resp/protocol/reply.h"
#include "types/engine/elements.h"

#define CAKE__REDIS_VERSION "7.4.0" /* The server reports this version to clients. */

/* The capabilities say what the database guarantees for the keys of a call. Each one implies the ones above it. */
typedef struct cake__capabilities {
    bool allows_atomic; /* A write may depend on a read, as in SET NX or LPOP. */
    bool orders_writes; /* All nodes see the writes of a key in one order, so nothing has to merge. */
    bool has_dataset;   /* The command runs on a dataset (types/engine/direct.h), which has all data types. */
} cake__capabilities_t;

struct cake__resp_call {
    const cake__command_t *command; /* For a subcommand, the row is that of its container. */
    const cake_slice_t *argv;       /* argv[0] is the name of the command. */
    size_t argc;
    cake__reply_t reply;
    cake__txn_t *txn;
    struct cake__caller *caller;
    cake__capabilities_t db;
    bool is_error_counted; /* An error reply only passes on the error of a nested command. */
    uint32_t hits, misses; /* MGET counts its keys here for the metrics. Other commands leave both members 0. */
    /* If the admission of a nested command sets this function, it runs instead of the function of the row. */
    void (*substitute)(cake__resp_call_t *call);
};

/* Runs a command of a script or transaction after its admission. */
static inline void cake__call_run(cake__resp_call_t *call)
{
    (call->substitute != NULL ? call->substitute : call->command->run)(call);
}

/* ---- The caller -------------------------------------------------------------------------------------------------- */

/* The commands of all callers that run one after another share this state. */
typedef struct cake__runtime {
    cake__command_table_t table;
    cake__cursors_t cursors;
    cake__random_t list_tags; /* list.c takes the random part of its sort keys from this generator. */
    uint64_t started_ms;
} cake__runtime_t;

typedef enum cake__block_state {
    CAKE__BLOCK_ALLOWED,
    CAKE__BLOCK_FORBIDDEN, /* The command is part of a transaction. */
    CAKE__BLOCK_RESUMED,   /* The command has blocked, and now runs again. */
} cake__block_state_t;

/* The class of an event is its letter in the setting notify-keyspace-events. */
typedef struct cake__caller_ops {
    /* Returns whether anyone receives events of this class. */
    bool (*wants_events)(const cake__resp_call_t *call, char class);
    /* Reports an event for a key of the transaction's database. WATCH needs this call even if nobody wants events. */
    void (*notify)(cake__resp_call_t *call, char class, const char *event, cake_slice_t key);

    cake__block_state_t (*block_state)(const cake__resp_call_t *call);
    /* Blocks the command until this time. Returns false if the deadline of the first attempt has passed. */
    bool (*block)(cake__resp_call_t *call, uint64_t until_ms);

    unsigned (*selected_db)(const cake__resp_call_t *call);
    /* Parses the number of a database of the same dataset in which the user may change this key, or all keys if the
     * key is empty. Returns false after an error reply. */
    bool (*parse_target_db)(cake__resp_call_t *call, cake_slice_t arg, cake_slice_t key, unsigned *db);
    /* Drops the keyspace of the selected database, or of all databases, instead of committing the transaction. */
    void (*drop_keyspaces)(cake__resp_call_t *call, bool is_all);

    /* Returns false after an error reply if the user may not run this subcommand. */
    bool (*may_run_subcommand)(cake__resp_call_t *call, const cake__command_t *subcommand);
    /* Returns the setting stream-node-max-entries. */
    uint64_t (*stream_node_entries)(const cake__resp_call_t *call);
} cake__caller_ops_t;

/* A caller sends commands one after another. Its owner embeds this struct, and finds itself with CAKE_CONTAINER_OF. */
typedef struct cake__caller {
    const cake__caller_ops_t *ops;
    cake__runtime_t *runtime;
    struct cake__listing *listing; /* A paused command keeps its progress here (listing.h). */
    cake__buf_t resume;            /* A blocked command keeps bytes here for its next attempt. */
    /* Earlier clients wait for the keys, so a blocking command blocks even if there are elements. */
    bool is_overtaking;
    bool has_one_db;   /* The client uses the Cluster port, and must not reach any database but 0. */
    bool is_restoring; /* The caller has presented a fence, for which a client needs CLIENT RESTORING. */
    const cake__command_t *subcommand; /* The latest command has named this subcommand. The owner resets it to NULL. */
} cake__caller_t;

/* A blocking command calls this function when it has found nothing. If the result is true, the command must not reply,
 * and runs again when one of its keys has changed or its time is over. until_ms is UINT64_MAX without a timeout, and 0
 * for a command that does not block. */
bool cake__block(cake__resp_call_t *call, uint64_t until_ms);

static inline unsigned cake__call_flags(const cake__resp_call_t *call)
{
    return cake__command_flags(call->command, call->argv, call->argc);
}

/* Returns whether a write command may add data with these arguments. */
static inline bool cake__call_may_grow(const cake__resp_call_t *call)
{
    return (call->command->flags & CMD_WRITE) != 0 && cake__flags_allow_growth(cake__call_flags(call));
}

static inline size_t cake__next_key(const cake__resp_call_t *call, size_t after)
{
    const cake__key_spec_t *keys = call->command->keys;
    if (keys[0].search == CAKE__KEYS_BY_RANGE && keys[0].first == 1 && keys[0].last == 1 && keys[1].first == 0)
        return after == 0 && call->argc > 1; /* Most commands have one key, which is their first argument. */
    return cake__command_next_key(call->command, call->argv, call->argc, after);
}

/* Returns whether the row of the command has one of these flags. */
static inline bool cake__has_flag(const cake__resp_call_t *call, unsigned flags)
{
    return (call->command->flags & flags) != 0;
}

/* ---- Errors. A function that returns false has replied with an error. -------------------------------------------- */

#define CAKE__NO_INTEGER     "value is not an integer or out of range"
#define CAKE__OVERFLOW       "increment or decrement would overflow"
#define CAKE__OVER_MAXMEMORY "OOM command not allowed when used memory > 'maxmemory'."

/* The next four functions always return false. */
bool cake__reject(cake__resp_call_t *call, const char *error);
bool cake__syntax_error(cake__resp_call_t *call);
bool cake__wrong_type(cake__resp_call_t *call);
bool cake__wrong_arity(cake__resp_call_t *call);

/* The next two functions check a capability of the database. */
bool cake__require_atomic(cake__resp_call_t *call);
bool cake__require_dataset(cake__resp_call_t *call);

/* Accepts a key that has this type or does not exist. */
bool cake__check_type(cake__resp_call_t *call, cake_slice_t key, cake__key_kind_t kind);

/* ---- The size of a result ---------------------------------------------------------------------------------------- */

#define CAKE__LARGE_RESULT     (16u << 20) /* A smaller result is within every limit, and grows gradually. */
#define CAKE__REPLY_MAX        (512u << 20)
#define CAKE__REPLY_TOO_LONG   "the reply would exceed 512 MiB: request the data in smaller parts"
#define CAKE__SCRIPT_TOO_LARGE "the script exceeded the memory limit of 64 MiB; nothing was written"

/* Fails the transaction if a result of this size is too large. Returns false if the transaction has failed. */
bool cake__result_fits(cake__txn_t *txn, size_t bytes);
/* Works like cake__result_fits, for the reply so far and `more` bytes. */
bool cake__reply_fits(cake__resp_call_t *call, size_t more);
/* Once the `count` items of a result are large, tries to allocate the largest allowed result. Returns the array, which
 * may have moved. The caller still has to grow the array if it is full. */
void *cake__result_reserve(const cake__txn_t *txn, void *items, size_t count, size_t *capacity, size_t size);
/* Replies with a value, or with null if the pointer is NULL. Fails the transaction if the reply gets too long. */
void cake__reply_value(cake__resp_call_t *call, const cake_slice_t *value);

/* ---- Keyspace events --------------------------------------------------------------------------------------------- */

/* Sends "new" if the key does not exist. Call this function before the first write, because it may pause. */
void cake__notify_new(cake__resp_call_t *call, cake_slice_t key);
/* Sends an event in the class of a type. CAKE__KEY_NONE selects the generic class. */
void cake__notify_change(cake__resp_call_t *call, cake__key_kind_t kind, const char *event, cake_slice_t key);
/* Works like cake__notify_change after elements were removed, and also sends "del" if the key is now empty. */
void cake__notify_removed(cake__resp_call_t *call, cake__key_kind_t kind, const char *event, cake_slice_t key);

/* ---- Changes of whole keys, with their events -------------------------------------------------------------------- */

/* Returns whether the key existed. */
bool cake__delete(cake__resp_call_t *call, cake_slice_t key);
/* Sets the expiry time of an existing key, or deletes the key if that time has passed. */
void cake__expire(cake__resp_call_t *call, cake_slice_t key, int64_t unix_ms);
/* Removes the TTL of a key. Returns false if the key has none. */
bool cake__persist(cake__resp_call_t *call, cake_slice_t key);

#endif
