/* context.h: the state that sessions share, and the callbacks to the server.
 *
 * The server has one context for all clients. The runner of the consistent databases has another one for its session,
 * so that it can work on another thread.
 *
 * A step may read on another thread, and then owns the context, except for the members that are marked otherwise.
 * Commands with CMD_ON_LOOP run between steps, and so does all code that informs one session about another. */
#ifndef CAKE_RESP_SESSION_CONTEXT_H
#define CAKE_RESP_SESSION_CONTEXT_H

#include <locale.h>

#include "resp/session/mode.h"
#include "resp/session/statistics.h"

#define CAKE__RESP_SERVICE "datacake.redis" /* The Redis ports of a cluster call each other through this service. */
#define CAKE__MODES_MAX    4u

typedef struct cake__resp_context cake__resp_context_t;

typedef enum cake__step_point {
    CAKE__STEP_BEGINS,     /* No session is in a step. */
    CAKE__STEP_DELIVERS,   /* The changes of the store have been delivered, and nothing can be rolled back. */
    CAKE__STEP_TOOK_TURNS, /* The sessions have taken their replies, and no step reads or writes. */
} cake__step_point_t;

/* Sessions and modes reach the server only through this table. The server passes the last group on to the step. */
typedef struct cake__host {
    /* Parses and dispatches the next command of a session. */
    cake__outcome_t (*run_next)(cake__session_t *session);
    /* Sends the replies of a session, and queues the session if it has a command that can run. */
    void (*resume)(cake__session_t *session);
    /* Works like `resume` for a session that may be blocked. */
    void (*wake)(cake__session_t *session);
    /* Works like `resume` after a message was appended to the output. */
    void (*pushed)(cake__session_t *session);
    void (*disconnect)(cake__session_t *session, const char *reason);
    /* Returns whether the client has closed at least its sending side, or has abandoned its batch. */
    bool (*has_gone)(const cake__session_t *session);
    /* Appends the settings that a valid CONFIG SET changes in the dataset, as pairs of varints. */
    void (*list_shared_settings)(const cake__resp_call_t *call, cake__buf_t *settings);
    /* The next three functions are for sessions of the Cluster port. The first returns whether the command with these
     * bytes may reach the leader as it is, without passing the dispatcher. */
    bool (*may_bypass_port)(const cake__session_t *session, const cake__command_t *command, cake_slice_t bytes);
    /* Returns whether CLUSTER SLOTS assigns the bucket to this node. */
    bool (*is_bucket_mapped_here)(const cake__session_t *session, unsigned bucket);
    /* Returns whether CLUSTER SLOTS assigns the buckets of this leader to another node. */
    bool (*is_mapped_elsewhere)(cake__resp_context_t *context, uint16_t leader);

    /* Sends a published message to the other nodes. */
    void (*relay)(cake__resp_context_t *context, const struct cake__message *message);
    /* Reports that a channel or pattern has gained or lost a subscriber. */
    void (*on_subscription)(cake__resp_context_t *context, const cake__topic_t *topic);
    /* Returns a route to a session of another node. The result is 0 after an error reply, or if the command waits. */
    uint64_t (*open_route)(cake__resp_call_t *call, uint64_t target);
    void (*send_on_route)(cake__session_t *tracker, cake_slice_t keys);
    void (*close_route)(cake__session_t *tracker);
    /* Lets the server do the work that is safe only at certain points of a step. */
    void (*on_step)(cake__resp_context_t *context, cake__step_point_t point);
    /* Returns whether such work is waiting. */
    bool (*has_work)(const cake__resp_context_t *context);
    /* Reports that something has ended for which closing waits. The call may free the context. */
    void (*check_closed)(cake__resp_context_t *context);

    void (*request_step)(cake__resp_context_t *context);
    /* Returns whether the command may run before the write that is in progress has finished. */
    bool (*may_overtake)(const cake__resp_call_t *call);
    /* Opens the script thread for a slow command. If that fails, the command keeps its timeout error. */
    bool (*open_script_thread)(cake__session_t *session);
    /* Returns false unless the current step runs on the script thread and is empty. No other command may then join. */
    bool (*claim_script_thread)(cake__resp_context_t *context);
} cake__host_t;

typedef enum cake__drops { CAKE__DROPS_NONE, CAKE__DROPS_ONE, CAKE__DROPS_ALL } cake__drops_t;
typedef enum cake__pause { CAKE__PAUSE_NONE, CAKE__PAUSE_WRITES, CAKE__PAUSE_ALL } cake__pause_t;

/* The phase describes the conditions under which a command runs. The step (modes/merging/step.h) maintains it. */
typedef struct cake__phase {
    bool is_reading; /* Commands are running in a step, perhaps on another thread. */
    bool is_writing; /* The write of a step is in progress, and commands can only overtake it. */
    bool is_on_script_thread;
    bool is_joined;      /* The node had joined its cluster when the step began. */
    cake__pause_t pause; /* The step works with this copy of context->pause. */
    cake__drops_t drops; /* A command has asked to drop keyspaces instead of writing edits. */
    uint64_t now_ns;     /* The previous command has ended at this time. */
} cake__phase_t;

/* Changes of keys are numbered, so that WATCH can ignore those that happened before it (changes.h). */
typedef struct cake__changes {
    cake__buf_t modified;          /* The commands of the step have changed these watched keys. */
    uint64_t delivered;            /* So many changes have been delivered. */
    uint64_t noted_before_reading; /* So many changes had been noted when the step began to read. */
} cake__changes_t;

struct cake__resp_context {
    /* The first group of members does not change while the port is open. */
    const cake__host_t *host; /* The runner has no host. */
    cake_store_t *store;
    const cake_alloc_t *alloc;
    const cake__command_t *const *command_lists; /* The table has these rows besides cake__data_commands. */
    struct cake__merging *merging;
    struct cake__strong *strong;
    struct cake__consistent *consistent;
    locale_t c_locale; /* Commands run in this locale, whichever locale the application has set. */
    cake_addr_t addr;
    uint64_t run_id;
    void (*usage)(cake_redis_usage_t *out); /* The function may be NULL. */

    /* The second group always belongs to the event loop. */
    cake__list_t sessions; /* The list is in the order of the IDs. */
    cake__map_t by_id;
    cake__list_t ready;
    cake__list_t woken; /* Sessions that were blocked are ready in this list, and come first. */
    cake__list_t paused;
    cake__list_t gone;
    cake__pause_t pause;
    uint64_t commands; /* The event loop reads this copy of statistics.commands. */
    uint64_t errors;   /* The event loop reads this copy of statistics.errors. */
    size_t calls;      /* Closing waits for so many requests to other nodes. */
    bool is_closing;
    bool is_checking_shards;               /* The check in the next member may still be running. */
    struct cake__shard_check *shard_check; /* The pointer is NULL before the first check (shard_check.h). */

    const cake__mode_t *modes[CAKE__MODES_MAX + 1]; /* The list has the modes that are in use, and ends with NULL. */
    cake__phase_t phase;
    cake_users_t *users; /* The pointer is NULL without a users file. */
    cake__context_access_t access;
    cake__resp_db_t dbs[CAKE__FUNCTIONS_DB + 1];
    cake__runtime_t runtime;
    cake__interests_t interests;
    cake__waiters_t waiters;
    cake__changes_t changes;
    cake__buf_t messages; /* The messages are delivered once the step is written (channels.h). */
    unsigned events;      /* Only the event loop changes notify-keyspace-events. */
    bool opens_channels;  /* acl-pubsub-default is allchannels. */
    int64_t cached_max;   /* CLIENT TRACKING remembers at most this many keys. */
    cake__statistics_t statistics;
    struct cake__scripts *scripts; /* The first script creates the Lua state. */
    /* The event loop may change the next two limits while a step runs. */
    _Atomic int64_t script_timeout_ms;
    _Atomic uint64_t max_string_bytes; /* This limit of the consistent databases exceeds that of the store, or is 0. */
    /* Bit N is set while the keys of database N await their conversion. The context of a runner omits the database of
     * the current item, which the client's node has already checked. */
    _Atomic uint32_t held_dbs;
    uint32_t fenced_dbs;     /* Bit N is set if database N has a fence. Only the runner's context knows the fences. */
    const char *event_alias; /* Unless it is NULL, this name replaces the keyspace events "del" and "restore". */
    uint16_t event_origin;   /* The origin of keyspace events is 0 unless database 0 is sharded. */
    cake__txn_t txn;
    cake__txn_t *current_txn;   /* Commands use this transaction. Only a step makes it differ from `txn`. */
    cake__txn_t overtaking_txn; /* Reads use this transaction while a step is being written. */
};

/* The context must be zeroed. Call cake__context_free even if the result is CAKE_ENOMEM. */
int cake__resp_context_init(cake__resp_context_t *context, cake_store_t *store,
                            const cake__command_t *const *command_lists);
void cake__resp_context_free(cake__resp_context_t *context);
/* Adds a database, which still needs its mode. */
cake__resp_db_t *cake__resp_context_add_db(cake__resp_context_t *context, const cake_redis_db_t *from);

/* A client ID consists of the 16 bits of a node ID and a sequence number, so it fits into the 53 bits of a double.
 * Version 0.3.0 and earlier use only a sequence number, so their IDs appear to belong to node 0. */
#define CAKE__CLIENT_SEQUENCE_BITS 37u

static inline uint16_t cake__node_of_client(uint64_t id)
{
    return (uint16_t)(id >> CAKE__CLIENT_SEQUENCE_BITS);
}

static inline unsigned cake__db_number(const cake__resp_db_t *db)
{
    return db->number;
}

static inline const cake__resp_db_t *cake__selected_db(const cake__session_t *session)
{
    return &session->context->dbs[session->state.db];
}

static inline cake__txn_t *cake__current_txn(cake__resp_context_t *context)
{
    return context->current_txn;
}

static inline cake__resp_call_t cake__call_with(cake__session_t *session, const cake__command_t *command,
                                                const cake_slice_t *argv, size_t argc)
{
    return (cake__resp_call_t){.command = command,
                               .argv = argv,
                               .argc = argc,
                               .reply = cake__reply_to(session),
                               .txn = cake__current_txn(session->context),
                               .caller = &session->caller,
                               .db = cake__selected_db(session)->capabilities};
}

/* The command of the result is NULL if its name is unknown, or if there are no arguments. */
cake__resp_call_t cake__call_of(cake__session_t *session, const cake_slice_t *argv, size_t argc);

/* ---- admission.c. A function that returns false has replied with an error. --------------------------------------- */

/* Returns the database that a command on data uses. */
unsigned cake__db_of(const cake__command_t *command, unsigned selected);
/* Checks the arity, the rights and the mode of database `db`. */
bool cake__command_may_run(cake__resp_call_t *call, unsigned db);
/* Works like cake__command_may_run for the selected database. */
bool cake__command_check(cake__resp_call_t *call);
/* Checks and counts a command that is about to run within a script or transaction. */
bool cake__command_admit(cake__resp_call_t *call);
/* Reports such a command after it has run or failed. */
void cake__command_record(const cake__resp_call_t *call, bool is_rejected, size_t reply_start);

/* ---- failure.c --------------------------------------------------------------------------------------------------- */

/* If `problem` is NULL, the reply has the standard text of the error. */
void cake__reply_failure(const cake__reply_t *reply, int err, const char *problem);
/* Works like cake__reply_failure for an error of the store or the registers, which a stopped node may have caused. */
void cake__reply_node_failure(const cake__resp_context_t *context, const cake__reply_t *reply, int err,
                              const char *problem);

/* ---- Calls of the host ------------------------------------------------------------------------------------------- */

static inline void cake__session_resume(cake__session_t *session)
{
    session->context->host->resume(session);
}

static inline void cake__session_wake(cake__session_t *session)
{
    session->context->host->wake(session);
}

static inline void cake__session_pushed(cake__session_t *session)
{
    session->context->host->pushed(session);
}

static inline void cake__session_disconnect(cake__session_t *session, const char *reason)
{
    session->context->host->disconnect(session, reason);
}

static inline bool cake__session_has_gone(const cake__session_t *session)
{
    return session->context->host->has_gone(session);
}

static inline void cake__resp_context_request_step(cake__resp_context_t *context)
{
    context->host->request_step(context);
}

static inline void cake__resp_context_check_closed(cake__resp_context_t *context)
{
    context->host->check_closed(context);
}

#endif
