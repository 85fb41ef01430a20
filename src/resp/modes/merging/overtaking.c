/* overtaking.c decides which commands may run while the write of a step waits for the disk.
 *
 * The write can become visible at any moment, or fail, and the rank indexes already contain its edits. A read therefore
 * overtakes the write only if they have no key in common. A command that affects other clients has to wait, because the
 * clients of the write may still be rolled back.
 *
 * Nothing says in advance whether a script writes. A script therefore starts as a read, and is abandoned at its first
 * command that may not overtake. */
#include "resp/session/multi.h"
#include "resp/modes/merging/merging.h"

bool cake__overtaking_is_possible(const cake__merging_t *merging)
{
    return !merging->store->is_inline && merging->store->reads_anywhere;
}

static bool is_private(const cake__resp_call_t *call)
{
    return call->command->role == ROLE_INFO || cake__has_flag(call, CMD_PRIVATE) ||
           (cake__command_resolve(call->command, call->argv, call->argc)->flags & CMD_PRIVATE) != 0;
}

static int list_written_keys(cake__step_t *step)
{
    int err = 0;
    for (size_t i = 0; i < step->parts.count && err == 0; i++)
        err = cake__txn_list_keys(step->parts.all[i]->txn, &step->written_keys);
    return err;
}

static bool may_read_written_key(const cake__resp_call_t *call)
{
    cake__merging_t *merging = cake__session_of(call)->context->merging;
    cake__map_t *written = &merging->step.written_keys;
    if (cake__may_use_any_key(call->command))
        return true;
    if (written->count == 0 && list_written_keys(&merging->step) != 0) {
        cake__map_clear(written);
        return true;
    }
    for (size_t at = 0; (at = cake__next_key(call, at)) != 0;) {
        if (cake__map_get_u64(written, cake__hash_bytes(call->argv[at].data, call->argv[at].len)) != NULL)
            return true;
    }
    return false;
}

static bool has_unrelated_keys(const cake__resp_call_t *call)
{
    const cake__merging_t *merging = cake__session_of(call)->context->merging;
    if (merging->context->phase.drops == CAKE__DROPS_ALL)
        return false;
    return cake__local_db(cake__session_of(call))->merging->part == NULL ||
           (merging->context->phase.drops == CAKE__DROPS_NONE && !may_read_written_key(call));
}

static bool is_unrelated_read(const cake__resp_call_t *call)
{
    return (cake__only_reads(call->command) || cake__has_flag(call, CMD_WATCH)) && has_unrelated_keys(call);
}

/* SCRIPT and FUNCTION have no keys, and do not count. */
static bool is_script(const cake__command_t *command)
{
    return cake__runs_scripts(command) && cake__has_keys(command);
}

static bool may_try_script(const cake__resp_call_t *call)
{
    const cake__session_t *session = cake__session_of(call);
    return is_script(call->command) && !session->was_deferred && !cake__needs_script_thread(session) &&
           session->context->dbs[CAKE__FUNCTIONS_DB].merging->part == NULL && has_unrelated_keys(call);
}

static bool is_plain_exec(const cake__session_t *session, const cake__command_t *command)
{
    return command->role == ROLE_EXEC && !session->state.multi.writes && session->interests.counts[CAKE__WATCHED] == 0;
}

bool cake__may_overtake(const cake__resp_call_t *call)
{
    if (cake__is_lost_read(cake__session_of(call), call->command))
        return false;
    return is_unrelated_read(call) || is_private(call) || may_try_script(call) ||
           (is_plain_exec(cake__session_of(call), call->command) &&
            cake__multi_all(cake__session_of(call), is_unrelated_read));
}

/* A read that has been deferred once joins the step. Otherwise a stream of writes to its key could starve it.
 * A script joins the step if the previous command of its client has written, so that such scripts share a commit. */
bool cake__should_overtake(const cake__session_t *session, const cake__command_t *command)
{
    return cake__overtaking_is_possible(session->context->merging) && session->merging->part->txn->count > 0 &&
           (cake__only_reads(command) || is_plain_exec(session, command) ||
            (is_script(command) && !session->has_run_write)) &&
           !session->merging->has_had_turn && !session->was_deferred;
}
