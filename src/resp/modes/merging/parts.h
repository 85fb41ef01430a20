/* parts.h: the transactions of a step (step.h).
 *
 * A step serves either clients or proxies (shard_dbs.h), depending on its first session. The clients share one *part*,
 * and so one database. The proxies get one part for each shard. All parts are written concurrently, so that the store
 * commits them in one batch. Each part is validated, rolled back and held for its level independently. */
#ifndef CAKE_RESP_MODES_MERGING_PARTS_H
#define CAKE_RESP_MODES_MERGING_PARTS_H

#include "resp/modes/merging/levels.h"

#define CAKE__STEP_PARTS_MAX 256u

typedef struct cake__step_part {
    struct cake__merging *merging;
    cake__txn_t *txn;
    cake__resp_db_t *db;      /* In a step of clients, the database is NULL until a command needs one. */
    cake_consistency_t level; /* The write has to reach this level. */
    bool is_isolated;         /* No further command may join the part. */
    bool has_empty_write;     /* A write command has found nothing to change. */
    bool has_attempts;        /* A blocked command has run again. */
    bool wakes;               /* The part writes a key for which a session waits, whose turn must be next. */
    size_t ran;               /* So many commands have run. */
    cake__session_t *last;    /* The last command came from this session. */
    size_t last_reply_start;  /* The reply of that command starts at this offset. */
    bool has_reply;           /* CLIENT REPLY does not suppress that reply. */
    size_t writers;           /* So many sessions have written. */
    cake__session_t *writer;  /* The last write came from this session. */

    bool is_stale; /* Another writer has changed a key that the part depends on (isolation.h). */
    int err;       /* The reads or the write have failed with this error. */
    enum {
        CAKE__PART_WRITTEN,
        CAKE__PART_REFUSED,  /* The reply of the only command has been replaced with the error. */
        CAKE__PART_REPEATED, /* The sessions are rolled back. */
        CAKE__PART_SPLIT,    /* The sessions are rolled back, and each command then gets a part of its own. */
        CAKE__PART_LOST      /* The sessions are rolled back, and their writes then fail. */
    } outcome;
    cake__step_write_t write; /* A write without a level passes this argument to the store. */
    struct cake__hold *hold;  /* The hold is NULL if the write waits for no level. */
} cake__step_part_t;

/* The first part uses the transaction, the messages and the modified keys of the context. */
typedef struct cake__step_parts {
    cake__step_part_t first;
    size_t count;
    cake__step_part_t *all[CAKE__STEP_PARTS_MAX];
} cake__step_parts_t;

/* Starts a step with only the first part. */
void cake__parts_begin(struct cake__merging *merging);
/* Gives each session of the step its part. A session that gets none has to wait for the next step. */
void cake__parts_assign(struct cake__merging *merging);
void cake__parts_end(struct cake__merging *merging);

/* Between the next two calls, the context has the transaction, the messages and the modified keys of the part. */
void cake__part_enter(cake__step_part_t *part);
void cake__part_leave(cake__step_part_t *part);

/* Returns whether the part has failed, or has to be repeated. */
static inline bool cake__part_has_failed(const cake__step_part_t *part)
{
    return part->is_stale || part->err != 0;
}

#endif
