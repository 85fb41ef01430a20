/* run.c runs one command in a step, or in a round of overtaking reads. */
#include "resp/commands/listing.h"
#include "resp/commands/slots.h"
#include "resp/modes/merging/merging.h"
#include "resp/session/multi.h"
#include "resp/session/tracking.h"
#include "types/engine/key.h"

static bool has_paused(cake__txn_t *txn)
{
    bool has = txn->err == CAKE__PAUSED;
    txn->err = has ? 0 : txn->err;
    return has;
}

static bool is_isolated(const cake__session_t *session)
{
    return session->state.commands < session->merging->isolated_until;
}

static cake_consistency_t level_of(const cake__session_t *session, const cake__resp_db_t *db)
{
    return cake__is_proxy(session) ? session->merging->proxy.level : db->level;
}

/* WATCH learns of changes only once they are written, so it must begin and end in a step that has made none so far. */
static bool fits_step(const cake__session_t *session, const cake__command_t *command, const cake__resp_db_t *db)
{
    const cake__merging_t *merging = session->context->merging;
    const cake__step_part_t *part = session->merging->part;
    bool is_about_watches =
        (command->flags & CMD_WATCH) != 0 || (cake__is_exec(command) && session->interests.counts[CAKE__WATCHED] > 0);
    if (is_about_watches && (part->txn->count + merging->context->changes.modified.len > 0 || session->unwatches))
        return false;
    if (((command->flags & CMD_FLUSH) != 0 || session->state.multi.drops || is_isolated(session)) && part->ran > 0)
        return false;
    if ((cake__needs_script_thread(session) && !merging->context->phase.is_on_script_thread) ||
        cake__should_overtake(session, command))
        return false;
    return db == NULL || part->db == NULL || (part->db == db && part->level == level_of(session, db));
}

static bool is_awaited(const cake__resp_call_t *call)
{
    const cake__waiters_t *waiters = &cake__session_of(call)->context->waiters;
    if (!cake__waiters_exist(waiters))
        return false;
    for (size_t at = 0; (at = cake__next_key(call, at)) != 0;)
        if (cake__is_key_awaited(waiters, call->argv[at]))
            return true;
    return cake__is_exec(call->command);
}

static bool may_be_backdated(const cake__command_t *command)
{
    static const char *const names[] = {"set", "hset", "sadd", "zadd", "rpush", "pexpireat"};
    bool may = false;
    for (size_t i = 0; i < CAKE_COUNT_OF(names); i++)
        may |= strcmp(command->name, names[i]) == 0;
    return may;
}

/* A key that a client has created on this node stays as it is. On other nodes, the client's write wins by its
 * timestamp. */
static void run_backdated(cake__resp_call_t *call)
{
    call->txn->as_of = cake__session_of(call)->as_of;
    if (!may_be_backdated(call->command)) {
        if (cake__is_exec(call->command))
            cake__multi_end(cake__session_of(call));
        (void)cake__reject(call,
                           "ERR after CLIENT BACKDATE, only SET, HSET, SADD, ZADD, RPUSH and PEXPIREAT may write");
    } else if (cake__key_is_newer(call->txn, call->argv[1])) {
        (void)cake__reject(call, "BUSYKEY Target key name already exists.");
    } else if (call->txn->err == 0) {
        call->command->run(call);
    }
    call->txn->as_of = 0;
}

/* A command that pauses is not atomic anyway, so its keys are not validated. */
static void run_on_data(cake__resp_call_t *call)
{
    const bool is_resumed = cake__session_of(call)->caller.listing != NULL;
    if (cake__session_of(call)->tracking.is_on)
        cake__track(call);
    if (cake__runs_scripts(call->command) && cake__is_proxy(cake__session_of(call)))
        cake__session_of(call)->merging->proxy.slot = cake__command_slot(call->command, call->argv, call->argc);
    else if (cake__runs_scripts(call->command))
        cake__monitor(call);
    call->txn->may_pause = !cake__has_flag(call, CMD_NO_SCRIPT);
    if (cake__session_of(call)->as_of != 0 && cake__call_may_write(call))
        run_backdated(call);
    else
        call->command->run(call);
    call->txn->may_pause = false;
    if (call->txn->err == 0 && !is_resumed && cake__needs_validation(call))
        cake__read_set_add_command(call);
}

bool cake__is_lost_read(const cake__session_t *session, const cake__command_t *command)
{
    return session->state.commands < session->merging->lost.reads_until && (command->flags & CMD_WATCH) == 0;
}

static cake__outcome_t run_in_step(cake__resp_call_t *call, cake__resp_db_t *db)
{
    cake__session_t *session = cake__session_of(call);
    cake__merging_t *merging = session->context->merging;
    cake__step_part_t *part = session->merging->part;
    size_t reply_start = session->out.len, published = merging->context->messages.len;
    const uint64_t edits_before = call->txn->edits_made;
    bool does_write = cake__call_may_write(call);
    if (does_write ? session->state.commands < session->merging->lost.until
                   : db != NULL && cake__is_lost_read(session, call->command)) {
        if (cake__is_exec(call->command))
            cake__multi_end(session);
        cake__reply_node_failure(merging->context, &call->reply, session->merging->lost.err, NULL);
        return CAKE__DONE;
    }
    session->has_run_write = cake__has_flag(call, CMD_WRITE);
    part->is_isolated = is_isolated(session);
    if (db != NULL) {
        if (part->db == NULL) {
            db->merging->part = part;
            part->db = db;
            part->level = db->level;
        }
        cake__db_open(&db->keys, call->txn);
        if (has_paused(call->txn))
            return CAKE__AGAIN;
    }
    part->has_attempts |= session->waiter.state != CAKE__WAITER_IDLE;
    cake__waiter_begin_attempt(&session->waiter);
    run_on_data(call);
    cake__txn_release(call->txn);
    if (call->txn->err != CAKE__PAUSED)
        cake__listing_drop(&session->caller.listing);
    if (session->blocking.is_requested && call->txn->err == 0 && !cake__await_keys(call, false))
        cake__txn_fail(call->txn, CAKE_ENOMEM);
    session->blocking.is_requested &= call->txn->err == 0;
    if (has_paused(call->txn) || session->blocking.is_requested) {
        merging->context->messages.len = published;
        return CAKE__AGAIN;
    }
    part->ran++;
    part->last = session;
    part->last_reply_start = reply_start;
    part->has_reply = !session->is_silent && session->state.skips == 0;
    const bool is_empty = call->txn->edits_made == edits_before && merging->context->phase.drops == CAKE__DROPS_NONE;
    if (does_write && db != NULL && (!is_empty || session->has_run_write)) {
        part->has_empty_write |= is_empty && part->level != CAKE_NONE;
        part->writers += !session->merging->has_written;
        part->writer = session;
        if (cake__is_proxy(session))
            call->txn->stamp_limit = cake__min_u64(call->txn->stamp_limit, session->merging->proxy.stamp_limit);
        part->wakes |= !is_empty && is_awaited(call);
        session->merging->has_written = true;
        session->merging->last_write = session->state.commands;
        if ((part->level != CAKE_NONE || merging->context->phase.drops != CAKE__DROPS_NONE) && part->has_reply)
            cake__level_add_reply(session, reply_start, session->out.len);
        else if (merging->context->phase.drops != CAKE__DROPS_NONE && merging->shard_dbs.sharded_dbs != 0)
            cake__level_add_reply(session, reply_start, reply_start); /* The next command must follow the drop. */
    }
    return CAKE__DONE;
}

/* The command makes no edits, so its failure affects no other command. */
static cake__outcome_t run_overtaking(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    cake__txn_t *txn = call->txn;
    const size_t reply_start = session->out.len, published = session->context->messages.len;
    if (cake__has_flag(call, CMD_WATCH) && session->unwatches)
        return CAKE__ELSEWHERE;
    session->has_run_write = false;
    cake__db_open(&cake__local_db(session)->keys, txn);
    if (txn->err != CAKE__PAUSED)
        run_on_data(call);
    if (cake__runs_scripts(call->command) &&
        cake__needs_script_thread(session)) { /* A long script would delay the writers. */
        session->slow_command = 0;
        cake__session_defer(session);
        txn->err = CAKE__PAUSED;
    }
    const cake__outcome_t outcome = has_paused(txn) ? CAKE__AGAIN : CAKE__DONE;
    if (outcome == CAKE__AGAIN)
        session->context->messages.len = published;
    if (txn->err != 0) {
        session->out.len = reply_start;
        cake__reply_failure(&call->reply, txn->err, txn->problem);
    }
    cake__txn_clear(txn);
    return outcome;
}

/* Returns the database that the command needs, which is NULL for an EXEC without keys. */
static cake__resp_db_t *find_db(const cake__resp_call_t *call)
{
    const cake__session_t *session = cake__session_of(call);
    if (cake__is_proxy(session))
        return session->merging->proxy.db;
    if (!cake__is_exec(call->command))
        return &session->context->dbs[cake__db_of(call->command, session->state.db)];
    const unsigned number = session->state.is_in_multi ? session->state.multi.db : CAKE__NO_DB;
    return number == CAKE__NO_DB ? NULL : &session->context->dbs[number];
}

cake__outcome_t cake__step_run(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    const cake__phase_t *phase = &session->context->phase;
    if (cake__has_flag(call, CMD_NO_DATA))
        return cake__run_without_data(call);
    if (cake__isolation_lacks_lock(session)) {
        session->obstacle = CAKE__OBSTACLE_LOCK;
        session->was_deferred = true;
        return CAKE__AGAIN;
    }
    if (!phase->is_reading)
        return CAKE__ELSEWHERE;
    if (phase->is_writing)
        return run_overtaking(call);
    cake__resp_db_t *db = find_db(call);
    return fits_step(session, call->command, db) ? run_in_step(call, db) : CAKE__ELSEWHERE;
}
