/* client.h: a connection, and what it has said of itself.
 *
 *      in       bytes that have arrived: commands that are done | from `at` on, those to come
 *      out      answers that were not given to the stream yet
 *
 * While it is in a step it belongs to that, which may run on another thread; but for the part that says otherwise. A
 * step that cannot be written is taken back: what its commands may have changed here is in `before`. */
#ifndef CAKE_RESP_CLIENT_H
#define CAKE_RESP_CLIENT_H

#include <datacake/redis.h>
#include <datacake/users.h>

#include "resp/clients/interests.h"
#include "resp/commands/args.h"
#include "resp/commands/subcommand.h"

#define CAKE__CLIENT_NAME_MAX 256u
#define CAKE__UNREAD_MAX      (1u << 20)         /* answers that a client has not read: its commands wait */
#define CAKE__ARGUMENTS_MAX   65536u             /* of a command: it runs in one piece, while others wait */
#define CAKE__FUNCTIONS_DB    CAKE_REDIS_DBS_MAX /* that of FUNCTION, which no client selects, watches or flushes */
#define CAKE__NO_DB           (CAKE__FUNCTIONS_DB + 1)

/* Between MULTI and EXEC. */
typedef struct cake__multi {
    size_t from, count; /* its commands in client->queued */
    size_t words;       /* of all these */
    unsigned selected;  /* the database, once these have run */
    unsigned db;        /* that their keys are in; CAKE__NO_DB */
    bool is_refused, writes, drops;
    bool changes_tracking;  /* CLIENT TRACKING or CLIENT CACHING is queued, and will run after the reads. */
    bool has_config;        /* CONFIG is queued. */
    bool has_sent_settings; /* The leader stores the shared settings of CONFIG SET together with the writes. */
    size_t key_at, key_len; /* of its strong key, behind `from`; 0: it has none */
    bool has_others;        /* commands that cannot go with one */
} cake__multi_t;

typedef struct cake__tracking {
    bool is_on, is_broadcast, opts_in, opts_out, skips_own;
    bool is_broken;    /* the other connection is gone */
    uint64_t redirect; /* the id of the connection that is told; 0: this one */
} cake__tracking_t;

typedef struct cake__client_mark {
    size_t at, out_len, queued_len;
    uint64_t commands, waits_until_ms;
    unsigned db, skips;
    bool is_in_multi, has_opted;
    cake__multi_t multi;
} cake__client_mark_t;

typedef struct cake__resp_client {
    struct cake__resp_server *server;
    uint64_t id, since_ms;
    cake_addr_t peer;

    /* The loop's, at all times. */
    cake__list_t link;  /* in server->clients */
    cake__list_t place; /* among those that are ready, in the step, paused, held for a level, or gone */
    cake_stream_t *stream;
    struct cake__batch *batch;    /* The client of a batch has no stream (batch.h). */
    cake_timer_t timer;           /* while it waits, and until it has said who it is */
    cake_timer_t stall_timer;     /* This runs while both the commands and the replies of the client are backed up. */
    uint64_t bytes_in, bytes_out; /* These members count the traffic of the connection. */
    uint64_t taken;               /* The client had received so many bytes when that timer was started. */
    size_t buffered;              /* This was the size of the buffers when they were last measured (protection.h). */
    uint64_t arrived_ns;          /* The oldest unanswered command arrived at this time. It is 0 if none is timed. */
    uint64_t timed_commands;      /* This was the value of `commands` when latencies were last recorded. */
    cake__buf_t more, sent;       /* what arrives while a step reads `in`; what the stream is writing */
    bool is_in_step, is_held, is_writing, is_stopped; /* is_stopped: its stream is not read */
    bool has_ended, is_closing, is_closed;            /* has_ended: no more will arrive */

    cake__caller_t caller; /* Commands see only this member of the client (caller.h). */
    cake__resp_request_t request;
    cake__buf_t in, out;
    size_t at;
    size_t asked;                  /* in `out`, where the last answer ends */
    struct cake__errand *errand;   /* of its command on a strong key (strong.h) */
    struct cake__forward *forward; /* This holds its commands on a consistent database (consistent/forward.c). */
    struct cake__census *census;   /* A PUBSUB command collects the subscriptions of all nodes here (census.h). */
    struct cake__inquiry *inquiry; /* The command asks the leader about a long script (consistent/busy.h). */
    uint64_t admitted_command;     /* The command with this number, counting from 1, can no longer fail with BUSY. */
    bool has_counted_keys;         /* The current INFO command has already waited for a count of the keys. */
    cake__client_mark_t before;
    bool is_half;            /* the next command, until more arrives */
    bool ends;               /* once all answers are out */
    bool has_had_turn;       /* in this step */
    bool has_written;        /* the same */
    bool is_paused;          /* by CLIENT PAUSE */
    bool has_run_write;      /* The current command is a write command, or has called one. */
    bool is_deferred;        /* The next command could not overtake a write (overtaking.c). */
    bool was_deferred;       /* That has happened in this turn or an earlier one. */
    bool is_independent;     /* The replies of this step do not depend on the step's write. */
    uint64_t isolated_until; /* While `commands` is below this number, each command gets a step of its own. */
    uint64_t slow_command;   /* The command with this number, counting from 1, has to run on the script thread. */
    bool has_conflict;       /* A key that the client has used in this step has changed meanwhile (isolation.h). */
    bool awaits_lock;        /* The next command could not run, because the step lacks one of needed_locks. */
    uint32_t needed_locks;   /* This has a bit for each database in which the client has had a conflict. */
    uint64_t locked_until;   /* While `commands` is below this number, commands need those locks. */
    /* A command that waits runs again when one of its keys has changed, and when its time is over. */
    bool wants_to_wait, is_waiting, is_unblocked;
    bool is_woken;           /* One of its keys has changed while its command was forwarded again. */
    bool is_overdue;         /* its timer has woken it once */
    uint64_t waits_until_ms; /* Unix; 0: none */
    int64_t wanted_replicas; /* by WAIT */

    const cake_user_t *user; /* NULL: it has not said, or there are no users */
    unsigned version;        /* of the protocol */
    unsigned db;
    bool is_silent;        /* CLIENT REPLY OFF */
    bool keeps_idle_times; /* CLIENT NO-TOUCH is on. */
    bool avoids_eviction;  /* CLIENT NO-EVICT is on. */
    unsigned skips;        /* SKIP: this command, and the next one */
    char name[CAKE__CLIENT_NAME_MAX], library[CAKE__CLIENT_NAME_MAX], library_version[CAKE__CLIENT_NAME_MAX];
    const char *last_command; /* NULL */
    uint64_t active_ms, commands;
    uint64_t nested_commands; /* The client's scripts have run this many commands on the leader. */
    uint64_t last_write;      /* The client had run this many commands before its last write. */
    struct {
        uint64_t until;
        uint64_t reads_until; /* Earlier reads fail too, because peers may send the client's later write back. */
        int err;
    } lost; /* what its commands up to there write was refused by the disk, and may be on other nodes: not again */

    cake__interested_t interests;
    cake__tracking_t tracking;
    bool has_opted;   /* CLIENT CACHING: for the next command */
    bool has_changed; /* a key that it watches */
    bool unwatches;   /* once the step is written */
    bool is_in_multi;
    cake__multi_t multi;
    cake__buf_t queued;                         /* commands, as clients send them */
    cake__buf_t gaps;                           /* in the answer of EXEC (multi.c) */
    cake__buf_t owed;                           /* answers that hold only if a level is reached (levels.c) */
    cake_dot_t written[CAKE__FUNCTIONS_DB + 1]; /* all that it wrote has this dot or an earlier one */
    uint32_t written_dbs;                       /* a bit for each of these that has one */
} cake__resp_client_t;

/* Returns the client that has sent a command. */
static inline cake__resp_client_t *cake__client_of(const cake__resp_call_t *call)
{
    return CAKE_CONTAINER_OF(call->caller, cake__resp_client_t, caller);
}

/* Returns whether the key of the call is a strong key (strong.h). */
static inline bool cake__is_on_register(const cake__resp_call_t *call)
{
    return call->db.orders_writes && !call->db.has_dataset;
}

static inline size_t cake__subscriptions(const cake__resp_client_t *client)
{
    const size_t *counts = client->interests.counts;
    return counts[CAKE__CHANNEL] + counts[CAKE__PATTERN] + counts[CAKE__SHARD];
}

static inline cake__reply_t cake__reply_to(cake__resp_client_t *client)
{
    return (cake__reply_t){.out = &client->out, .version = client->version};
}

/* ---- connection.c: on the loop ------------------------------------------------------------------------------------*/

cake__resp_client_t *cake__client_new(struct cake__resp_server *server); /* It has no stream yet. */
void cake__client_accept(void *server, cake_stream_t *stream);
void cake__client_reset(cake__resp_client_t *client); /* as it is when it connects */
void cake__client_close(cake__resp_client_t *client); /* it is freed later, between steps */
void cake__client_closed(void *client);               /* Its stream or batch calls this function after the close. */
/* Returns whether the client has closed at least the sending side of its connection, or has abandoned its batch. */
bool cake__client_has_gone(const cake__resp_client_t *client);
void cake__client_free(cake__resp_client_t *client);
void cake__client_go_on(cake__resp_client_t *client);  /* sends what it may, and asks for a turn if it needs one */
void cake__client_wake(cake__resp_client_t *client);   /* if it waits */
void cake__client_pushed(cake__resp_client_t *client); /* it has got something that it has not asked for */

#endif
