/* levels.h: what other nodes have of a client's writes.
 *
 * A step ends once its write is on this node. If the database has a level, the clients that have written are *held*
 * until that is reached, and others go on. WAIT asks afterwards, by the dots that each replica has taken. */
#ifndef CAKE_RESP_MODES_MERGING_LEVELS_H
#define CAKE_RESP_MODES_MERGING_LEVELS_H

#include "resp/session/context.h"
#include "store/frontend.h"

/* Of a server. */
typedef struct cake__levels {
    cake__witness_t witness;
    struct cake__hold *of_step; /* NULL: its write waits for no level */
    size_t holds;
} cake__levels_t;

void cake__levels_start(struct cake__merging *merging);
void cake__levels_free(struct cake__merging *merging);

/* In a step: its last answer, which begins there, holds only if the level is reached. */
void cake__level_add_reply(cake__session_t *session, size_t reply_start);
void cake__level_extend_reply(cake__session_t *session, size_t was_len); /* its last answer has grown */

/* cake__step_written follows these, perhaps within them. */
void cake__level_write(struct cake__merging *merging); /* the transaction */
void cake__level_drop(struct cake__merging *merging);  /* the step's database, or all */

void cake__level_end_step(struct cake__merging *merging); /* The clients have left the step. */
void cake__level_note(cake__session_t *session);          /* it has written in this step */
bool cake__level_holds(cake__session_t *session);         /* as it leaves the step */
void cake__waits_check(struct cake__merging *merging);    /* between steps: replicas have got more */

#endif
