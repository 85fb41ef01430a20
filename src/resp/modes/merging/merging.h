/* merging.h: the modes data and cache, whose databases are keyspaces of the store and merge concurrent writes.
 *
 *      merging.c        the mode's table, and its lifetime     step.h        the commands of many sessions as one write
 *      turn.c           one session's commands in a step       run.c         one command in a step
 *      overtaking.c     reads during a write                   isolation.h   conflicts with other writers
 *      levels.h         consistency levels and WAIT            watcher.h     changes that the store reports
 *      housekeeping.h   steps without sessions                 routing.h     commands on a sharded keyspace
 *      shard_dbs.h      the local shards of such a keyspace    parts.h       the transactions of a step
 *      silence.c        the clients of a silent or lost shard
 *
 * The mode is always in use, because its steps also give the sessions their turns on the event loop. */
#ifndef CAKE_RESP_MODES_MERGING_MERGING_H
#define CAKE_RESP_MODES_MERGING_MERGING_H

#include "resp/modes/merging/housekeeping.h"
#include "resp/modes/merging/isolation.h"
#include "resp/modes/merging/levels.h"
#include "resp/modes/merging/routing.h"
#include "resp/modes/merging/shard_dbs.h"
#include "resp/modes/merging/step.h"
#include "resp/modes/merging/watcher.h"
#include "types/engine/evictor.h"

/* The disk has refused a write that other nodes may have received, so its commands must not run again. */
typedef struct cake__lost_write {
    uint64_t until;       /* The writes before the command with this number fail. */
    uint64_t reads_until; /* Earlier reads fail too, because peers may send the session's later write back. */
    int err;
} cake__lost_write_t;

/* The mode keeps this state for each session. A number of commands is compared with state.commands. */
typedef struct cake__merging_session {
    /* The first group of members describes the current step. */
    cake__checkpoint_t checkpoint;
    cake__step_part_t *part; /* The part is NULL if the session gets no turn. */
    bool has_had_turn;
    bool has_written;
    bool is_independent;     /* The replies do not depend on the write of the step. */
    bool has_conflict;       /* A key that the session has used has changed meanwhile (isolation.h). */
    cake__buf_t provisional; /* The buffer lists the replies that depend on the consistency level (levels.c). */

    uint64_t isolated_until; /* Each command before this one gets a part of its own. */
    uint64_t locked_until;   /* The commands before this one need the locks of needed_locks. */
    uint32_t needed_locks;   /* The mask has a bit for each database in which the session has had a conflict. */
    uint64_t last_write;     /* The session had run this many commands before its last write. */
    cake__lost_write_t lost;
    bool has_counted_keys; /* The current INFO command has already waited for a count of the keys. */

    int64_t wanted_replicas;                    /* WAIT waits for this many replicas. */
    cake_dot_t written[CAKE__FUNCTIONS_DB + 1]; /* No write of the session has a later dot. */
    uint32_t written_dbs;                       /* The mask has a bit for each valid element of `written`. */

    cake__routing_session_t routing;
    cake__proxy_state_t proxy;
} cake__merging_session_t;

/* INFO shows the sum of the latest counts of so many shards. */
typedef struct cake__sharded_count {
    unsigned shards;
    uint64_t records;
    cake__key_count_t count;
} cake__sharded_count_t;

/* The mode keeps this state for each database. */
typedef struct cake__merging_db {
    bool is_cache;
    cake_watch_t *watch;
    cake__receipts_t receipts;
    cake__step_part_t *part; /* The part is NULL unless the current step uses the database. */
    unsigned tries;          /* So many parts in a row have been repeated because a document had changed. */
    size_t holds;            /* So many writes wait for their level. */
    char problem[256];       /* The last write has failed with this message. */
    bool has_missed_level;   /* A write has been applied here without reaching the level in time. */
    cake__key_counter_t counter;
    cake_hlc_t flushed_below; /* The sessions already know that a flush by this node has removed all older keys. */

    /* The next group of members belongs to a sharded database, whose `watch` is the feed. */
    cake__sharded_t *sharded; /* The pointer is NULL in other databases, and changes only between steps. */
    cake__resp_db_t **shards; /* The array has NULL for each shard that this node has never received. */
    cake__sharded_count_t total;
    cake__shard_set_t troubled; /* These shards were silent or lost at the latest review (silence.c). */
    uint64_t losses;            /* This was the sum of the times of the shards' losses. */
    bool is_reviewed;           /* Clients have needed the feed since that review. */

    /* The last group belongs to a shard database. */
    cake__store_shard_t *shard; /* The pointer is NULL in other databases. */
    cake__list_t link, late_link;
    uint64_t generation; /* The other members describe this copy of the shard. */
    bool was_local;
} cake__merging_db_t;

typedef struct cake__merging {
    cake__resp_context_t *context;
    cake_store_t *store;
    const cake_alloc_t *alloc;
    cake__merging_db_t dbs[CAKE__FUNCTIONS_DB + 1];
    cake__step_t step;
    cake__isolation_t isolation;
    cake__levels_t levels;
    cake__watcher_t watcher;
    cake__housekeeping_t housekeeping;
    cake__shard_dbs_t shard_dbs;
    cake__evictor_t *evictor; /* The evictor is NULL if the storage has no limit, or if there is no cache. */
    bool is_evictor_stopping;
} cake__merging_t;

extern const cake__mode_t cake__merging_mode;
extern const cake__command_t cake__level_commands[];

static inline bool cake__is_proxy(const cake__session_t *session)
{
    return session->merging->proxy.db != NULL;
}

/* Returns the database that has the keys of the selected database for this session. */
static inline cake__resp_db_t *cake__local_db(const cake__session_t *session)
{
    return cake__is_proxy(session) ? session->merging->proxy.db : &session->context->dbs[session->state.db];
}

/* Returns the part that uses the database, if the step is being written. Otherwise, the result is NULL. */
static inline const cake__step_part_t *cake__writing_part(const cake__resp_db_t *db)
{
    return db->context->phase.is_writing ? db->merging->part : NULL;
}

/* Returns the latest count of the keys on this node. */
cake__key_count_t cake__merging_count(const cake__resp_db_t *db);

void cake__merging_init(cake__merging_t *merging, cake__resp_context_t *context);
/* Gives a new session its state in this mode, which must be zeroed. */
void cake__merging_add_session(cake__session_t *session, cake__merging_session_t *state);
/* Gives a database this mode. */
void cake__merging_adopt(cake__resp_db_t *db, bool is_cache);
/* Watches the keyspaces. If the port cannot start, call cake__merging_detach. */
int cake__merging_attach(cake__merging_t *merging);
int cake__merging_attach_db(cake__resp_db_t *db);
void cake__merging_detach(cake__merging_t *merging);
/* Starts the timers, once nothing else can fail. */
void cake__merging_start(cake__merging_t *merging);
/* Does nothing if the evictor is running. */
int cake__merging_start_evictor(cake__merging_t *merging);
/* Returns whether these databases, which no session uses, can be removed. If one of them is a cache, or is about to be
 * among next_caches, the evictor stops first. Call this function and the next one between steps. */
bool cake__merging_drain(cake__merging_t *merging, uint32_t dbs, uint32_t next_caches);
void cake__merging_remove_db(cake__resp_db_t *db);
void cake__merging_stop(cake__merging_t *merging);
/* Returns whether the mode has ended after cake__merging_stop. Otherwise it calls check_closed later. */
bool cake__merging_close(cake__merging_t *merging);
void cake__merging_free(cake__merging_t *merging);

#endif
