/* session.h: the state of one sequence of commands, without its socket.
 *
 *      in       commands that have run | from state.offset on, commands that have not run yet
 *      out      replies that the owner has not taken yet
 *
 * Each client of the port has a session (server/client.h). The leader of the consistent databases has one more, in
 * which it runs the commands of all nodes (modes/consistent/leader/runner.h).
 *
 * While the status is CAKE__SESSION_RUNNING, the session belongs to a step, which may run on another thread. Only the
 * members that are marked as belonging to the event loop are exempt. */
#ifndef CAKE_RESP_SESSION_SESSION_H
#define CAKE_RESP_SESSION_SESSION_H

#include <datacake/redis.h>
#include <datacake/users.h>

#include "resp/blocking/waiters.h"
#include "resp/commands/args.h"
#include "resp/commands/subcommand.h"
#include "resp/session/access.h"
#include "resp/session/interests.h"

#define CAKE__CLIENT_NAME_MAX 256u
#define CAKE__UNREAD_MAX      (1u << 20)         /* Commands wait while the session has this many bytes of replies. */
#define CAKE__ARGUMENTS_MAX   65536u             /* A command runs in one piece, and other commands wait for it. */
#define CAKE__FUNCTIONS_DB    CAKE_REDIS_DBS_MAX /* FUNCTION uses a database that no client can select. */
#define CAKE__NO_DB           (CAKE__FUNCTIONS_DB + 1)

/* The status says which list holds queue_link. The table in session.c has the allowed transitions.
 *
 *      IDLE ─▶ READY ─▶ RUNNING ─▶ IDLE ─▶ PAUSED, HELD ─▶ IDLE
 *                          ▲         └───▶ DEFERRED, LOCKING
 *                          └──────────────────┘ */
typedef enum cake__session_status {
    CAKE__SESSION_IDLE,     /* The session waits for input, a key, another node, or a client that reads slowly. */
    CAKE__SESSION_READY,    /* The session has a command, and waits for its turn. */
    CAKE__SESSION_RUNNING,  /* A step owns the session. */
    CAKE__SESSION_PAUSED,   /* The session waits for the end of CLIENT PAUSE. */
    CAKE__SESSION_DEFERRED, /* The session waits for the step after the write that is in progress. */
    CAKE__SESSION_LOCKING,  /* The session waits for the lock of a keyspace. */
    CAKE__SESSION_HELD,     /* The replies wait until their write has reached its consistency level. */
    CAKE__SESSION_GONE,     /* The connection is closed, and the next step frees the session. */
} cake__session_status_t;

/* An obstacle says why the latest turn has stopped. The step turns it into a status when it releases the session. */
typedef enum cake__obstacle {
    CAKE__OBSTACLE_NONE,
    CAKE__OBSTACLE_PAUSE,   /* CLIENT PAUSE applies to the next command. */
    CAKE__OBSTACLE_WRITE,   /* The next command may not overtake the write that is in progress. */
    CAKE__OBSTACLE_REQUEST, /* The command is in flight, and its result resumes the session. */
    CAKE__OBSTACLE_LOCK,    /* The next command needs a lock that the step does not have. */
} cake__obstacle_t;

/* The summary of a transaction grows with each command that is queued between MULTI and EXEC. */
typedef struct cake__multi {
    size_t from; /* The commands start at this offset in session->queued. */
    size_t count;
    size_t arguments;  /* All commands together have this many arguments. */
    unsigned selected; /* The commands leave this database selected. */
    unsigned db;       /* The keys are in this database. The value is CAKE__NO_DB before the first key. */
    size_t key_at;     /* The strong key starts this many bytes after `from`. */
    size_t key_len;    /* The length is 0 if the transaction has no strong key. */
    bool is_refused;   /* A command was rejected, so EXEC fails. */
    bool writes;
    bool drops;             /* FLUSHDB or FLUSHALL is queued. */
    bool changes_tracking;  /* CLIENT TRACKING or CLIENT CACHING is queued, and will run after the reads. */
    bool has_config;        /* CONFIG is queued. */
    bool has_sent_settings; /* The leader stores the shared settings of CONFIG SET together with the writes. */
    bool has_others;        /* A queued command cannot be combined with a strong key. */
} cake__multi_t;

typedef struct cake__tracking {
    bool is_on;
    bool is_broadcast;
    bool opts_in;
    bool opts_out;
    bool is_noloop;
    bool is_broken;    /* The target of the redirection has disconnected. */
    uint64_t redirect; /* The session with this ID receives the invalidations. The value 0 means this session. */
    uint64_t route;    /* Unless it is 0, this route leads to a target on another node (server/redirect.h). */
    uint64_t routed;   /* This many invalidations were sent on the route. */
    uint64_t sent;     /* This many invalidations were sent in all. */
    /* Unless the pointer is NULL, the session's own invalidations wait in this buffer for the reply to a write. */
    cake__buf_t *postponed;
} cake__tracking_t;

/* Commands that run in a step may change only this part of their session, so a rollback copies one struct. */
typedef struct cake__session_state {
    size_t offset;             /* The next command starts at this offset in session->in. */
    uint64_t commands;         /* The session has finished this many commands. */
    uint64_t blocked_until_ms; /* A blocked command times out at this Unix time. Otherwise the value is 0. */
    unsigned db;
    unsigned skips; /* CLIENT REPLY SKIP suppresses this many replies, including its own. */
    bool is_in_multi;
    bool has_caching_flag; /* CLIENT CACHING applies to the next command. */
    cake__multi_t multi;
} cake__session_state_t;

typedef struct cake__checkpoint {
    cake__session_state_t state;
    size_t out_len;
    size_t queued_len;
} cake__checkpoint_t;

/* A blocked command runs again when its waiter is woken, and when its timeout has passed. */
typedef struct cake__blocking {
    bool is_requested; /* The command that has just run wants to block. */
    bool is_blocked;   /* The session takes no turn until it is woken. */
    bool is_cancelled; /* CLIENT UNBLOCK has ended the wait. */
} cake__blocking_t;

/* No client ID has this bit, so an item can carry a fence in place of its author. */
#define CAKE__CONVERSION_BIT (UINT64_C(1) << 63)

#define CAKE__FENCED_PROBLEM                                                                                           \
    "is changing its mode, so the command has not run. If datacake convert or config has failed, run that again"

typedef struct cake__session {
    struct cake__resp_context *context;
    uint64_t id;
    cake_addr_t peer;        /* MONITOR and SLOWLOG show this address. */
    const char *socket_path; /* The path is NULL unless the client has connected to the Unix socket. */
    bool is_cluster;         /* The client has connected to the Cluster port. */

    /* The next group of members always belongs to the event loop. */
    cake__session_status_t status;
    cake__list_t queue_link;
    cake__list_t link;      /* The list is context->sessions. */
    cake__buf_t late_input; /* Bytes that arrive while a step reads `in` wait here. */
    bool is_closing;        /* The session receives no further messages. */
    bool is_closed;

    /* Input and output */
    cake__caller_t caller; /* Commands see only this member (caller.h). */
    cake__resp_request_t request;
    cake__buf_t in;
    cake__buf_t out;
    bool needs_input; /* The next command is incomplete. */
    bool closes_after_reply;

    /* The current command */
    cake__session_state_t state;
    size_t command_len; /* The command has this many bytes in `in`. */
    cake__obstacle_t obstacle;
    cake__blocking_t blocking;
    cake__waiter_t waiter;
    uint64_t slow_command; /* The command with this number, counting from 1, has to run on the script thread. */
    bool has_run_write;    /* The command is a write command, or has called one. */
    bool was_deferred;     /* The command has already waited for a write or a lock. */
    bool awaits_nodes;     /* The command runs again when other nodes have responded (server/query.h). */

    cake__session_access_t access;

    /* Settings */
    const cake_user_t *user; /* The user is NULL unless it comes from the users file. */
    unsigned protocol;       /* The version of RESP is 2 or 3. */
    bool is_silent;          /* CLIENT REPLY is off. */
    cake_hlc_t as_of;        /* CLIENT BACKDATE has set this timestamp, or it is 0. */
    bool keeps_idle_times;   /* CLIENT NO-TOUCH is on. */
    bool is_catching_up;     /* CLIENT CATCH-UP has not had its final reply. */
    uint64_t quorum_ns;      /* The latest CLIENT CATCH-UP began at this time. The value is 0 without one. */
    bool has_max_staleness;  /* CLIENT MAX-STALENESS has replaced the user's value by the next member. */
    uint32_t max_staleness_ms;
    bool has_pipeline_order; /* CLIENT PIPELINE-ORDER has replaced the user's choice by the next member. */
    bool has_slot_order;
    char name[CAKE__CLIENT_NAME_MAX];
    uint64_t conversion; /* The batch of a conversion has CAKE__CONVERSION_BIT and its fence here. Others have 0. */

    /* Transactions, subscriptions and tracking */
    cake__buf_t queued;   /* The commands after MULTI wait here, encoded in RESP. */
    cake__buf_t gaps;     /* The reply of EXEC lacks the replies of these commands (multi.c). */
    bool is_gap_started;  /* The command of the first gap has been admitted, and has had to wait. */
    bool is_watch_broken; /* A watched key has changed. */
    bool unwatches;       /* The watches end as soon as no rollback is possible. */
    cake__interested_t interests;
    cake__tracking_t tracking;
    uint64_t nested_commands; /* The session's scripts have run this many commands on the leader. */

    /* Each mode defines its own state, which other modules cannot see. */
    struct cake__merging_session *merging;
    struct cake__register_op *strong;
    struct cake__consistent_session *consistent;
} cake__session_t;

void cake__session_init(cake__session_t *session, struct cake__resp_context *context);
void cake__session_free(cake__session_t *session);
/* Restores the state of a new connection, as RESET does. */
void cake__session_reset(cake__session_t *session);
/* Changes the status, and moves the session to the end of a list. The list is NULL for CAKE__SESSION_IDLE. */
void cake__session_move(cake__session_t *session, cake__session_status_t status, cake__list_t *list);
void cake__session_roll_back(cake__session_t *session, const cake__checkpoint_t *checkpoint);
/* Queues a command that has found nothing, or keeps it queued. Returns false if there is no memory. cake__waiter_join
 * explains is_stale. */
bool cake__await_keys(const cake__resp_call_t *call, bool is_stale);

static inline cake__checkpoint_t cake__session_checkpoint(const cake__session_t *session)
{
    return (cake__checkpoint_t){session->state, session->out.len, session->queued.len};
}

/* Lets the current command wait for the write that is in progress. */
static inline void cake__session_defer(cake__session_t *session)
{
    session->obstacle = CAKE__OBSTACLE_WRITE;
    session->was_deferred = true;
}

/* Returns the session that has sent a command. */
static inline cake__session_t *cake__session_of(const cake__resp_call_t *call)
{
    return CAKE_CONTAINER_OF(call->caller, cake__session_t, caller);
}

static inline size_t cake__subscriptions(const cake__session_t *session)
{
    const size_t *counts = session->interests.counts;
    return counts[CAKE__CHANNEL] + counts[CAKE__PATTERN] + counts[CAKE__SHARD];
}

static inline cake__reply_t cake__reply_to(cake__session_t *session)
{
    return (cake__reply_t){.out = &session->out, .version = session->protocol};
}

static inline bool cake__needs_script_thread(const cake__session_t *session)
{
    return session->slow_command == session->state.commands + 1;
}

static inline bool cake__is_exec(const cake__command_t *command)
{
    return command->role == ROLE_EXEC;
}

/* Returns whether the command may write. For EXEC, the queued commands decide. */
static inline bool cake__call_may_write(const cake__resp_call_t *call)
{
    return cake__is_exec(call->command) ? cake__session_of(call)->state.multi.writes : cake__may_write(call->command);
}

/* Returns whether the only key of the call is a linearizable register. */
static inline bool cake__is_on_register(const cake__resp_call_t *call)
{
    return call->db.orders_writes && !call->db.has_dataset;
}

/* Errors about registers give this reason. */
#define CAKE__ONE_KEY "each strong key is a separate linearizable register"

/* The call must have a key. */
static inline cake_slice_t cake__first_key(const cake__resp_call_t *call)
{
    return call->argv[cake__next_key(call, 0)];
}

#endif
