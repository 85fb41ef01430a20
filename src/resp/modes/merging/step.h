/* step.h: the commands of many sessions, as one write.
 *
 *      between steps ─▶ reading: turns of sessions, which edit ─▶ writing ─▶ replies ─▶ a turn of the loop
 *
 * A step has one part, or one for each shard (parts.h). While the step runs, the next commands accumulate. If a part
 * fails, nothing of it has been written, and its sessions are rolled back. Each of their commands then gets a part of
 * its own, so that only the faulty one fails.
 *
 * While the write of a step waits for the disk, reads of other keys overtake it, in rounds that write nothing
 * (overtaking.c). A script that runs for long is rolled back and repeated on the script thread. A part is also
 * rolled back if another writer changes a key that it depends on (isolation.h). */
#ifndef CAKE_RESP_MODES_MERGING_STEP_H
#define CAKE_RESP_MODES_MERGING_STEP_H

#include "resp/modes/merging/parts.h"

/* The state that commands need is in context->phase. */
typedef struct cake__step {
    /* The first group of members always belongs to the event loop. */
    bool is_wanted;
    bool is_running;
    bool is_throttled; /* The next step starts by the timer, to give the store time to purge tombstones. */
    cake_timer_t throttle;
    cake_timer_t deferral; /* The timer requests a step when deferred wake-ups are due. */
    cake_post_t post;
    cake_work_t work;
    cake_lane_t *script_thread; /* The thread is NULL until a script needs it. */
    size_t writes;              /* The step has started so many writes. */
    size_t unfinished;          /* So many of them are neither on this node nor have failed. */
    cake__list_t writing;       /* The sessions in this list wait for the write. */
    cake__list_t deferred;      /* The sessions in this list could not overtake the write or join it, and come next. */

    cake__map_t written_keys; /* The map has the hashes of the keys of the write, once a read has needed them. */
    cake__list_t sessions;
    uint64_t until_ns;   /* No turn begins after this time. */
    size_t edits, bytes; /* Several parts have so many edits in total, and so many bytes of edits and messages. */
    cake__step_parts_t parts;
} cake__step_t;

/* ---- step.c ------------------------------------------------------------------------------------------------------ */

void cake__step_init(struct cake__merging *merging);
/* Schedules a step, because there is work for it or for the time between steps. */
void cake__step_request(struct cake__merging *merging);
/* Reports that the write of a part is on this node, or has failed. */
void cake__step_written(cake__step_part_t *part, int err);
/* The next two functions implement the members of cake__host_t that have these names. */
bool cake__step_open_script_thread(cake__session_t *session);
bool cake__step_claim_script_thread(cake__resp_context_t *context);

/* ---- turn.c and run.c -------------------------------------------------------------------------------------------- */

/* Runs the next commands of a session, as long as they need no step. */
void cake__turn_on_loop(cake__session_t *session);
/* Runs the next commands of a session in its part, or as overtaking reads. */
void cake__turn_in_step(cake__session_t *session);
/* Implements `run` of cake__mode_t. */
cake__outcome_t cake__step_run(cake__resp_call_t *call);

/* Returns whether a read has to fail because of a lost write (merging.h). */
bool cake__is_lost_read(const cake__session_t *session, const cake__command_t *command);

/* ---- overtaking.c -------------------------------------------------------------------------------------------------*/

static inline bool cake__may_use_any_key(const cake__command_t *command)
{
    return !cake__has_keys(command) || (command->flags & CMD_ANY_KEY) != 0;
}

/* Returns whether the storage backend can be read while a write waits for the disk. */
bool cake__overtaking_is_possible(const struct cake__merging *merging);
/* Returns whether the command may run before the write that is in progress has finished. */
bool cake__may_overtake(const cake__resp_call_t *call);
/* Returns whether the command should stay out of the current step, in order to overtake its write. */
bool cake__should_overtake(const cake__session_t *session, const cake__command_t *command);

#endif
