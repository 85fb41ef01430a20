/* mode.h: the interface of a database mode.
 *
 * A mode decides how commands reach their data. The dispatcher (server/dispatch.c) calls it in this order:
 *
 *      admit ─▶ intercept ─▶ claims ─▶ schedule ─▶ resume ─▶ run ─▶ finish
 *
 * A command that is not done stays in the input of its session, and passes through the dispatcher again on the next
 * turn. Whatever the mode has to remember until then is in its own member of cake__session_t. */
#ifndef CAKE_RESP_SESSION_MODE_H
#define CAKE_RESP_SESSION_MODE_H

#include "resp/session/session.h"
#include "types/engine/db.h"

typedef enum cake__outcome {
    CAKE__PROCEED,   /* The dispatcher continues with the next stage. */
    CAKE__DONE,      /* The command has its reply. */
    CAKE__REJECTED,  /* The command has not run, and has an error as its reply. */
    CAKE__ELSEWHERE, /* The command needs the event loop, a step, or another step. */
    CAKE__AGAIN,     /* The command has paused or waits, which ends the turn. */
} cake__outcome_t;

typedef struct cake__resp_db {
    struct cake__resp_context *context;
    const struct cake__mode *mode;
    const struct cake__mode *prefix_mode; /* Unless it is NULL, this mode takes over the keys with some prefixes. */
    cake__capabilities_t capabilities;    /* A mode's `admit` may give a single call more. */
    bool exists;
    unsigned number;
    cake_consistency_t level;
    cake__db_t keys;
    struct cake__merging_db *merging; /* Only the mode that writes to the store knows this state. */
} cake__resp_db_t;

/* CONFIG GET and INFO show these settings for the selected database. */
typedef struct cake__db_settings {
    unsigned events;
    uint64_t max_memory;
    const char *eviction_policy;
    uint64_t stream_batch;
} cake__db_settings_t;

/* A mode with this guarantee replicates each write before it replies, so WAIT has nothing to wait for. */
typedef struct cake__replication {
    int64_t replicas; /* So many replicas, besides one, have every acknowledged write. */
    bool is_durable;
} cake__replication_t;

#define CAKE__STREAM_BATCH 100u /* Redis has this default for stream-node-max-entries. */

struct cake__message;

/* A member may be NULL if its comment says "Optional". */
typedef struct cake__mode {
    /* The functions of the first group are called for the mode of a database. */

    /* Returns false after an error reply if the database cannot run the command. */
    bool (*admit)(cake__resp_call_t *call, const cake__resp_db_t *db);
    /* Optional. Sees a command that has passed all checks, before it runs or is queued for EXEC. */
    cake__outcome_t (*intercept)(cake__resp_call_t *call);
    /* Optional. Works like `admit` for a command that is about to run within a script or transaction. */
    bool (*admit_nested)(cake__resp_call_t *call);
    /* Optional. Sees such a command after it has run or failed. */
    void (*record_nested)(const cake__resp_call_t *call, bool is_rejected, size_t reply_start);
    /* Optional. Makes the running EXEC depend on a watched key. */
    void (*guard_key)(const cake__resp_call_t *call, unsigned db, cake_slice_t key);
    /* Optional. Returns the result of PUBLISH, which is otherwise the number of this node's subscribers. */
    uint64_t (*count_subscribers)(cake__txn_t *txn, const struct cake__message *message);
    /* Optional. Returns false after an error reply if PING has to fail. */
    bool (*is_serving)(cake__resp_call_t *call);
    /* Optional. Returns the result of TIME in milliseconds, which is otherwise the time of the command. */
    uint64_t (*read_time)(const cake__resp_call_t *call);
    /* Optional. Without this function, WAIT waits for the peers of the store. */
    cake__replication_t (*replication)(const cake__resp_db_t *db);
    cake__db_settings_t (*settings)(const cake__resp_db_t *db);
    /* The next two functions append lines to a section of INFO. The first returns the number of cached scripts. */
    uint64_t (*put_memory)(const cake__resp_db_t *db, uint64_t resident_bytes, cake__buf_t *text);
    void (*put_keyspace)(const cake__resp_db_t *db, cake__buf_t *text);

    /* The functions of the second group are called for the first mode in context->modes that claims the command. */

    /* The last mode has no such function, and gets all other commands. */
    bool (*claims)(const cake__resp_call_t *call);
    /* Optional. Returns whether the next command may have taken effect, so that no check may reject it anymore. */
    bool (*has_started)(const cake__session_t *session);
    /* Returns CAKE__PROCEED if the command may run in the current phase of the step. */
    cake__outcome_t (*schedule)(cake__resp_call_t *call);
    /* Continues a command that has started. After CAKE__PROCEED, `run` follows unless CLIENT PAUSE applies. */
    cake__outcome_t (*resume)(cake__resp_call_t *call);
    cake__outcome_t (*run)(cake__resp_call_t *call);

    /* The functions of the third group are optional, and are called for every mode in context->modes. */

    /* Returns false while a command of the server, such as INFO or SUBSCRIBE, has to wait for the mode. */
    bool (*prepare)(const cake__resp_call_t *call);
    /* Returns whether the session has a request in flight, and therefore takes no turn. */
    bool (*is_in_flight)(const cake__session_t *session);
    /* Returns the size of the replies that the mode has received, but has not yet added to the session's output. */
    size_t (*reply_bytes)(const cake__session_t *session);
    /* Releases what the mode has kept for the command that has just ended. */
    void (*finish)(cake__session_t *session);
    /* Detaches a session that is about to be freed. A request in flight continues without the session. */
    void (*cancel)(cake__session_t *session);
} cake__mode_t;

/* Runs a command that needs no database. */
static inline cake__outcome_t cake__run_without_data(cake__resp_call_t *call)
{
    call->command->run(call);
    return cake__session_of(call)->blocking.is_requested ? CAKE__AGAIN : CAKE__DONE;
}

/* ---- database.c: implementations for the modes whose databases are keyspaces of the store ------------------------ */

bool cake__keyspace_admit(cake__resp_call_t *call, const cake__resp_db_t *db);
cake__db_settings_t cake__keyspace_settings(const cake__resp_db_t *db);
uint64_t cake__keyspace_put_memory(const cake__resp_db_t *db, uint64_t resident_bytes, cake__buf_t *text);
void cake__keyspace_put_summary(const cake__resp_db_t *db, const char *kind, cake__buf_t *text);

#endif
