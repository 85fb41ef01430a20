/* levels.h: consistency levels and WAIT.
 *
 * A step ends once its writes are on this node. If the database has a consistency level, the sessions that have written
 * are *held* until the level is reached, while other sessions continue. The drop of a sharded keyspace holds
 * its session in the same way. WAIT asks afterwards, and compares the dots that each replica has confirmed. */
#ifndef CAKE_RESP_MODES_MERGING_LEVELS_H
#define CAKE_RESP_MODES_MERGING_LEVELS_H

#include "resp/session/context.h"
#include "store/frontend.h"

struct cake__step_part;

/* Each write of a step passes this struct to the store. */
typedef struct cake__step_write {
    struct cake__step_part *part; /* The pointer is valid until the step ends. */
    struct cake__hold *hold;
    bool is_committed;    /* The step no longer waits for the write. */
    uint32_t sharded_dbs; /* The mask has the bit of the database if the write is the drop of a sharded keyspace. */
} cake__step_write_t;

typedef struct cake__levels {
    cake__witness_t witness;
    struct cake__merging *older; /* The store has one witness, so the newest port passes its calls on. */
    size_t holds;
} cake__levels_t;

void cake__levels_start(struct cake__merging *merging);
void cake__levels_free(struct cake__merging *merging);

/* Marks the last reply of a session in a step as provisional: the reply is true only if the level is reached. */
void cake__level_add_reply(cake__session_t *session, size_t reply_start, size_t reply_end);
/* Extends that mark after the reply has grown. */
void cake__level_extend_reply(cake__session_t *session, size_t was_len);

/* The next two functions lead to a call of cake__step_written, perhaps before they return. */
void cake__level_write(struct cake__step_part *part);
/* Drops the database of the part, or all databases. */
void cake__level_drop(struct cake__step_part *part);

void cake__level_end_step(struct cake__step_part *part); /* The clients have left the step. */
/* Records, for WAIT, that the session has written in this step. */
void cake__level_note(cake__session_t *session);
/* Holds a session that leaves the step with provisional replies. Returns whether the session is held. */
bool cake__level_holds(cake__session_t *session);
/* Wakes the sessions whose WAIT is satisfied. Call this function between steps. */
void cake__waits_check(struct cake__merging *merging);

#endif
