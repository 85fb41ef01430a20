#include "resp/modes/merging/step.h"

#include "resp/session/multi.h"
#include "resp/commands/listing.h"
#include "resp/modes/merging/merging.h"
#include "store/frontend.h"
#include "resp/session/changes.h"
#include "resp/session/channels.h"

#define CLIENTS_MAX 256u                 /* A step serves at most this many sessions. */
#define PROXIES_MAX 2048u                /* A proxy has only the commands of one shard, so a step serves more. */
#define STEP_NS     (2 * CAKE_NS_PER_MS) /* No turn begins once a step has run for this long. */
#define TRIES       10u                  /* A part is repeated this often if one of its documents keeps changing. */
#define THROTTLE_MS 5u

static cake__session_t *session_at(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, cake__session_t, queue_link);
}

static void notify_host(cake__merging_t *merging, cake__step_point_t point)
{
    merging->context->host->on_step(merging->context, point);
}

/* The step starts through a post, so that the event loop handles I/O before each step. */
void cake__step_request(cake__merging_t *merging)
{
    cake__step_t *step = &merging->step;
    const bool has_overtakers = merging->context->phase.is_writing && !merging->context->phase.is_reading &&
                                cake__overtaking_is_possible(merging) && !cake__list_is_empty(&merging->context->ready);
    if (step->is_wanted || (step->is_running && !has_overtakers))
        return;
    step->is_wanted = true;
    if (step->is_throttled)
        cake__timer_arm_ms(merging->store->env, &step->throttle, THROTTLE_MS);
    else
        merging->store->env->ops->post(merging->store->env, &step->post);
}

/* ---- Rollback ---------------------------------------------------------------------------------------------------- */

static void isolate(cake__session_t *session, uint64_t until)
{
    session->merging->isolated_until = cake__max_u64(session->merging->isolated_until, until);
}

/* A paused command loses what it has read. The command is isolated, so that other clients cannot cause that again. */
static void roll_back(cake__session_t *session)
{

    if (session->merging->has_had_turn && session->caller.listing != NULL) {
        isolate(session, session->state.commands + 1);
        cake__listing_drop(&session->caller.listing);
    }
    cake__session_roll_back(session, &session->merging->checkpoint);
    session->merging->provisional.len = 0;
    session->merging->has_had_turn = false;
}

/* ---- The end of a step ------------------------------------------------------------------------------------------- */

/* The reply of EXEC grows when its gaps are filled, and may be provisional. */
static void finish_transaction(cake__session_t *session)
{
    const size_t len = session->out.len;
    const bool has_gaps = session->gaps.len > 0;
    cake__multi_finish(session);
    if (has_gaps)
        cake__level_extend_reply(session, len);
}

/* A session that has not had its turn goes into `first`, and is among the first of the next step. */
static void release(cake__merging_t *merging, cake__session_t *session, cake__list_t *first)
{
    cake__session_move(session, CAKE__SESSION_IDLE, NULL);
    if (session->is_closed) {
        cake__session_move(session, CAKE__SESSION_GONE, &merging->context->gone);
        return;
    }
    if (cake__level_holds(session))
        return;
    if (session->obstacle == CAKE__OBSTACLE_PAUSE && merging->context->pause != CAKE__PAUSE_NONE)
        cake__session_move(session, CAKE__SESSION_PAUSED, &merging->context->paused);
    else if (session->obstacle == CAKE__OBSTACLE_LOCK)
        cake__isolation_await_lock(session);
    else if (session->obstacle == CAKE__OBSTACLE_WRITE && merging->context->phase.is_writing)
        cake__session_move(session, CAKE__SESSION_DEFERRED, &merging->step.deferred);
    else if (!session->merging->has_had_turn)
        cake__session_move(session, CAKE__SESSION_READY,
                           session->state.blocked_until_ms != 0 ? &merging->context->woken : first);
    if (session->obstacle != CAKE__OBSTACLE_REQUEST || session->out.len > 0)
        cake__session_resume(session);
}

static void serve_first(cake__merging_t *merging, cake__list_t *sessions)
{
    cake__list_splice(sessions, &merging->context->ready);
    cake__list_splice(&merging->context->ready, sessions);
}

static void release_all(cake__merging_t *merging)
{
    cake__list_t first;
    cake__list_init(&first);
    while (!cake__list_is_empty(&merging->step.sessions))
        release(merging, session_at(merging->step.sessions.next), &first);
    serve_first(merging, &first);
}

static bool has_due_wakeups(const cake__merging_t *merging)
{
    const cake__waiters_t *waiters = &merging->context->waiters;
    return cake__waiters_need_dispatch(waiters) || (!cake__list_is_empty(&waiters->deferring) &&
                                                    !merging->step.deferral.is_armed && !merging->context->is_closing);
}

static void finish_step(cake__merging_t *merging)
{
    CAKE_ASSERT(merging->step.is_running && !merging->context->phase.is_reading && !merging->context->phase.is_writing);
    cake__isolation_end_step(merging);
    cake__shard_dbs_update_feeds(merging);
    merging->step.is_running = false;
    merging->context->commands = merging->context->statistics.commands;
    merging->context->errors = merging->context->statistics.errors;
    if (!cake__list_is_empty(&merging->context->ready) || !cake__list_is_empty(&merging->context->woken) ||
        !cake__list_is_empty(&merging->context->gone) || merging->context->host->has_work(merging->context) ||
        has_due_wakeups(merging) || merging->watcher.has_missed_changes ||
        cake__isolation_has_granted_locks(&merging->isolation) ||
        (merging->housekeeping.is_due && !merging->context->is_closing))
        cake__step_request(merging);
    cake__resp_context_check_closed(merging->context);
}

/* The store sends a batch to its peers while the disk is still writing it. Repeating the commands could therefore
 * increment or push twice. */
static void lose_writes(cake__session_t *session, const cake__step_part_t *part)
{
    const bool was_sent = part->txn->has_peers && cake__txn_was_sent_ahead(part->txn);
    if (was_sent && session->merging->has_written)
        session->merging->lost.reads_until = session->merging->last_write;
    session->merging->lost.until = cake__max_u64(session->merging->lost.until, session->state.commands);
    session->merging->lost.err = part->err;
}

/* Returns whether the write may have failed only because it has shared its batch with the writes of other parts. */
static bool may_blame_others(const cake__step_part_t *part)
{
    return part->merging->step.writes > 1 && part->txn->err == 0 &&
           (part->err == CAKE_ENOSPC || part->err == CAKE_ENOMEM || part->err == CAKE_EIO);
}

static void undo_commands(cake__session_t *session, const cake__step_part_t *part)
{
    cake__proxy_state_t *proxy = &session->merging->proxy;
    if (part->outcome == CAKE__PART_LOST)
        lose_writes(session, part);
    if (part->outcome == CAKE__PART_SPLIT)
        isolate(session, session->state.commands);
    if (part->outcome == CAKE__PART_SPLIT && may_blame_others(part))
        proxy->alone_until = cake__max_u64(proxy->alone_until, session->state.commands);
    roll_back(session);
}

static void end_part(cake__merging_t *merging, cake__step_part_t *part)
{
    const bool is_written = part->outcome == CAKE__PART_WRITTEN;
    CAKE_ASSERT(!is_written || !cake__part_has_failed(part)); /* No reply may rest on a write that has failed. */
    cake__part_enter(part);
    cake__txn_end(part->txn, is_written);
    cake__changes_end_step(merging->context, is_written);
    cake__part_leave(part);
    if (!is_written && part->has_attempts) /* Pops that have used their wake-ups are undone. */
        cake__waiters_doubt_all(&merging->context->waiters, 1u << cake__db_number(part->db));
}

static void publish_messages(cake__merging_t *merging, cake__step_part_t *part)
{
    cake__part_enter(part);
    if (part->outcome != CAKE__PART_WRITTEN)
        cake__buf_clear(&merging->context->messages);
    cake__messages_flush(merging->context);
    cake__part_leave(part);
}

static void end_step(cake__merging_t *merging)
{
    cake__step_t *step = &merging->step;
    CAKE_LIST_FOR_EACH(link, &step->sessions)
    {
        const cake__step_part_t *part = session_at(link)->merging->part;
        if (part != NULL && part->outcome != CAKE__PART_WRITTEN && part->outcome != CAKE__PART_REFUSED)
            undo_commands(session_at(link), part);
    }
    for (size_t i = 0; i < step->parts.count; i++)
        end_part(merging, step->parts.all[i]);
    CAKE_LIST_FOR_EACH(link, &step->sessions)
    {
        cake__session_t *session = session_at(link);
        const cake__step_part_t *part = session->merging->part;
        if (part != NULL && session->merging->has_written && part->outcome == CAKE__PART_WRITTEN)
            cake__level_note(session);
        finish_transaction(session);
    }
    for (size_t i = 0; i < step->parts.count; i++)
        publish_messages(merging, step->parts.all[i]);
    cake__watcher_deliver(merging);
    notify_host(merging, CAKE__STEP_DELIVERS);
    serve_first(merging, &step->deferred);
    release_all(merging);
    for (size_t i = 0; i < step->parts.count; i++)
        cake__level_end_step(step->parts.all[i]);
    cake__parts_end(merging);
    finish_step(merging);
}

/* Replaces the reply of the part's only command with the error. */
static void refuse(cake__merging_t *merging, const cake__step_part_t *part)
{
    CAKE_ASSERT(part->ran > 0 && part->err != 0);
    cake__session_t *session = part->last;
    const cake__reply_t reply = cake__reply_to(session);
    bool is_full = part->err == CAKE_ENOSPC && merging->store->is_inline;
    session->out.len = part->last_reply_start;
    session->gaps.len = session->merging->provisional.len = 0;
    if (part->has_reply)
        cake__reply_node_failure(merging->context, &reply, is_full ? CAKE_ENOMEM : part->err, part->txn->problem);
    cake__count_error(merging->context, &session->out, part->last_reply_start);
}

bool cake__step_open_script_thread(cake__session_t *session)
{
    cake__step_t *step = &session->context->merging->step;
    cake_env_t *env = session->context->store->env;
    if (step->script_thread == NULL && env->ops->lane_open(env, "cake-script", &step->script_thread) != 0)
        session->slow_command = 0;
    return step->script_thread != NULL;
}

bool cake__step_claim_script_thread(cake__resp_context_t *context)
{
    cake__step_part_t *part = &context->merging->step.parts.first;
    if (!context->phase.is_on_script_thread || part->db != NULL || part->ran > 0)
        return false;
    part->is_isolated = true;
    return true;
}

/* Returns whether the last command of the part was a script that has to be repeated on the script thread. */
static bool moves_to_script_thread(const cake__step_part_t *part)
{
    return part->txn->err != 0 && part->ran > 0 && !part->merging->context->phase.is_on_script_thread &&
           part->last->slow_command == part->last->state.commands && cake__step_open_script_thread(part->last);
}

static void conclude_failure(cake__merging_t *merging, cake__step_part_t *part)
{
    const int err = part->err;
    /* The TTL change of a document fails in these ways if the document has changed meanwhile. */
    bool may_change = err == CAKE_ECONFLICT || err == CAKE_ENOTFOUND;
    /* The shard has moved away. After the rollback, its proxies stop, and their commands run on another voter. */
    may_change |= err == CAKE_ENOTJOINED && part->db != NULL && part->db->merging->shard != NULL;
    bool is_alone = !moves_to_script_thread(part) && part->is_isolated && part->ran > 0 && !may_blame_others(part);
    bool may_be_sent = (err == CAKE_EIO || err == CAKE_ENOSPC) && part->txn->err == 0 && !merging->store->is_inline;
    if (may_be_sent && !is_alone) {
        part->outcome = CAKE__PART_LOST;
    } else if (may_change && part->db != NULL && part->db->merging->tries++ < TRIES) {
        part->outcome = CAKE__PART_REPEATED; /* Running the commands one by one would cost a commit for each. */
    } else if (is_alone) {
        part->outcome = CAKE__PART_REFUSED;
        refuse(merging, part);
    } else {
        part->outcome = CAKE__PART_SPLIT;
    }
}

static void conclude_step(cake__merging_t *merging)
{
    cake__step_t *step = &merging->step;
    bool has_writers = false;
    for (size_t i = 0; i < step->parts.count; i++) {
        cake__step_part_t *part = step->parts.all[i];
        part->outcome = part->is_stale ? CAKE__PART_REPEATED : CAKE__PART_WRITTEN;
        if (!part->is_stale && part->err != 0)
            conclude_failure(merging, part);
        if (part->db != NULL && part->outcome != CAKE__PART_REPEATED)
            part->db->merging->tries = 0;
        has_writers |=
            part->writers > 0 && (part->outcome == CAKE__PART_WRITTEN || part->outcome == CAKE__PART_REFUSED);
    }
    step->is_throttled = has_writers && cake__store_needs_slower_writes(merging->store);
    end_step(merging);
}

static void end_writing(cake__merging_t *merging)
{
    cake__step_t *step = &merging->step;
    CAKE_ASSERT(step->unfinished == 0 && !merging->context->phase.is_reading);
    merging->context->phase.is_writing = false;
    merging->context->current_txn = &merging->context->txn;
    cake__map_clear(&step->written_keys);
    cake__list_splice(&step->sessions, &step->writing);
    conclude_step(merging);
}

/* If overtaking reads are running, the step ends after them. */
static void count_finished_write(cake__merging_t *merging)
{
    CAKE_ASSERT(merging->context->phase.is_writing && merging->step.unfinished > 0);
    if (--merging->step.unfinished == 0 && !merging->context->phase.is_reading)
        end_writing(merging);
}

void cake__step_written(cake__step_part_t *part, int err)
{
    part->err = err;
    count_finished_write(part->merging);
}

/* ---- Writing ----------------------------------------------------------------------------------------------------- */

/* Appends the bytes that have arrived during the reads to the remaining commands. */
static void append_late_input(cake__session_t *session)
{
    if (session->late_input.len > 0) {
        cake__put_bytes(&session->in, session->late_input.data, session->late_input.len);
        session->needs_input = false;
    }
    cake__buf_free(&session->late_input);
}

static void return_to_loop(cake__db_t *db)
{
    db->is_off_loop = false;
    if (db->late.len > 0 || db->late.err != 0)
        cake__db_catch_up(db);
}

static void end_reading(cake__merging_t *merging)
{
    CAKE_ASSERT(merging->context->phase.is_reading);
    merging->context->phase.is_reading = false;
    CAKE_LIST_FOR_EACH(link, &merging->step.sessions)
    append_late_input(session_at(link));
    CAKE_LIST_FOR_EACH(link, &merging->step.writing)
    append_late_input(session_at(link));
    if (merging->store->is_inline && !merging->context->phase.is_on_script_thread)
        return;
    for (size_t i = 0; i <= CAKE__FUNCTIONS_DB; i++)
        return_to_loop(&merging->context->dbs[i].keys);
    if (merging->context->phase.is_on_script_thread) {
        CAKE_LIST_FOR_EACH(link, &merging->shard_dbs.all)
        cake__shard_db_at(link)->keys.is_off_loop = false;
    }
    cake__shard_dbs_catch_up(merging);
}

static bool needs_write(const cake__step_part_t *part)
{
    return !cake__part_has_failed(part) &&
           (part->txn->count > 0 || part->merging->context->phase.drops != CAKE__DROPS_NONE || part->has_empty_write);
}

static bool depends_on_write(const cake__session_t *session)
{
    return session->merging->has_had_turn &&
           (!session->merging->is_independent || cake__part_has_failed(session->merging->part));
}

/* Clients whose replies do not depend on the write leave the step before the write starts. */
static void begin_writing(cake__merging_t *merging)
{
    cake__step_t *step = &merging->step;
    CAKE_ASSERT(!merging->context->phase.is_writing && step->unfinished == 0 && cake__list_is_empty(&step->writing));
    merging->context->phase.is_writing = true;
    merging->context->current_txn = &merging->context->overtaking_txn;
    merging->context->phase.is_on_script_thread = false;
    CAKE_LIST_FOR_EACH_SAFE(link, &step->sessions)
    {
        cake__session_t *session = session_at(link);
        if (cake__overtaking_is_possible(merging) && !depends_on_write(session)) {
            finish_transaction(session);
        } else {
            cake__list_remove(link);
            cake__list_push_back(&step->writing, link);
        }
    }
    release_all(merging);
    cake__isolation_begin_writing(merging);
    cake__step_request(merging);
    step->unfinished = step->writes + 1; /* The step must not end before all writes have begun. */
    for (size_t i = 0; i < step->parts.count; i++) {
        cake__step_part_t *part = step->parts.all[i];
        if (needs_write(part))
            (merging->context->phase.drops != CAKE__DROPS_NONE ? cake__level_drop : cake__level_write)(part);
    }
    count_finished_write(merging);
}

/* A drop must not be repeated, and the only command of a part is to blame if the transaction has failed. */
static void prepare_write(cake__step_part_t *part)
{
    part->is_isolated |=
        part->merging->context->phase.drops != CAKE__DROPS_NONE || (part->ran == 1 && part->txn->err != 0);
    cake__part_enter(part);
    cake__evictor_make_room(part->txn);
    cake__part_leave(part);
    part->err = part->txn->err;
}

static void on_read(void *arg)
{
    cake__merging_t *merging = arg;
    cake__step_t *step = &merging->step;
    end_reading(merging);
    cake__isolation_end_reading(merging);
    step->writes = 0;
    for (size_t i = 0; i < step->parts.count; i++) {
        if (!step->parts.all[i]->is_stale)
            prepare_write(step->parts.all[i]);
        step->writes += needs_write(step->parts.all[i]);
    }
    if (step->writes > 0)
        begin_writing(merging);
    else
        conclude_step(merging);
}

static void on_overtaken(void *arg)
{
    cake__merging_t *merging = arg;
    end_reading(merging);
    cake__isolation_end_reading(merging);
    CAKE_LIST_FOR_EACH(link, &merging->step.sessions)
    {
        if (session_at(link)->merging->has_conflict)
            roll_back(session_at(link));
        finish_transaction(session_at(link));
    }
    release_all(merging);
    if (merging->step.unfinished == 0)
        end_writing(merging);
    else
        cake__step_request(merging);
}

/* ---- The beginning of a step ------------------------------------------------------------------------------------- */

/* Prefetches the key of each session's first command, which the event loop has already parsed. */
static void look_ahead(cake__merging_t *merging)
{
    cake__list_t *sessions = &merging->step.sessions;
    cake__prefetch_t all[CAKE__PREFETCH_MAX];
    size_t count = 0;
    for (cake__list_t *link = sessions->next; link != sessions && count < CAKE__PREFETCH_MAX; link = link->next) {
        const cake__resp_request_t *request = &session_at(link)->request;
        if (request->argc > 1)
            all[count++] = (cake__prefetch_t){.key = request->argv[1],
                                              .name = request->argc > 2 ? request->argv[2] : cake__slice(NULL, 0)};
    }
    cake__db_prefetch(&cake__local_db(session_at(sessions->next))->keys, all, count);
}

static void read_step(void *arg)
{
    cake__merging_t *merging = arg;
    merging->context->phase.now_ns = cake__now_ns(merging->store->env);
    merging->step.until_ns = merging->context->phase.now_ns + STEP_NS;
    const locale_t locale = uselocale(merging->context->c_locale);
    look_ahead(merging);
    CAKE_LIST_FOR_EACH(link, &merging->step.sessions)
    cake__turn_in_step(session_at(link));
    (void)uselocale(locale);
}

static void wake_waiters(cake__merging_t *merging)
{
    cake_env_t *env = merging->store->env;
    if (!has_due_wakeups(merging))
        return;
    const uint64_t now_ns = cake__now_ns(env), due_ns = cake__waiters_dispatch(&merging->context->waiters, now_ns);
    if (due_ns != UINT64_MAX && !merging->step.deferral.is_armed && !merging->context->is_closing)
        cake__timer_arm_ms(env, &merging->step.deferral, (due_ns - now_ns) / CAKE_NS_PER_MS + 1);
}

static void prepare_step(cake__merging_t *merging)
{
    cake__shard_dbs_update(merging);
    notify_host(merging, CAKE__STEP_BEGINS);
    cake__watcher_deliver(merging);
    notify_host(merging, CAKE__STEP_DELIVERS);
    wake_waiters(merging);
    serve_first(merging, &merging->context->woken);
}

/* The clients that need data stay in the step. */
static void take_sessions(cake__merging_t *merging)
{
    cake__step_t *step = &merging->step;
    merging->context->phase.now_ns = cake__now_ns(merging->store->env);
    step->until_ns = merging->context->phase.now_ns + STEP_NS;
    cake__current_txn(merging->context)->now_ms = cake__wall_ms(merging->store->env);
    const locale_t locale = uselocale(merging->context->c_locale);
    for (size_t load = 0; load < PROXIES_MAX && !cake__list_is_empty(&merging->context->ready) &&
                          merging->context->phase.now_ns < step->until_ns;) {
        cake__session_t *session = session_at(merging->context->ready.next);
        load += cake__is_proxy(session) ? 1 : PROXIES_MAX / CLIENTS_MAX;
        session->merging->part = &step->parts.first;
        cake__session_move(session, CAKE__SESSION_RUNNING, &step->sessions);
        cake__list_remove(&session->waiter.stall_link); /* The thread of the step must not unlink the waiter. */
        session->obstacle = CAKE__OBSTACLE_NONE;
        session->merging->has_had_turn = session->merging->has_written = session->merging->has_conflict = false;
        merging->context->phase.pause = merging->context->pause;
        cake__turn_on_loop(session);
        if (merging->context->waiters.needs_early_dispatch && !merging->context->phase.is_writing) {
            merging->context->waiters.needs_early_dispatch = false;
            wake_waiters(merging);
            serve_first(merging, &merging->context->woken);
        }
    }
    (void)uselocale(locale);
    merging->context->phase.pause = merging->context->pause;
    CAKE_LIST_FOR_EACH(link, &step->sessions)
    finish_transaction(session_at(link));
    if (!merging->context->phase.is_writing)
        notify_host(merging, CAKE__STEP_TOOK_TURNS);
    CAKE_LIST_FOR_EACH_SAFE(link, &step->sessions)
    {
        cake__session_t *session = session_at(link);
        if (session->merging->has_had_turn) {
            release(merging, session, &merging->context->ready);
        } else {
            session->merging->checkpoint = cake__session_checkpoint(session);
        }
    }
}

static void begin_reading(cake__merging_t *merging, cake_event_fn read, cake_event_fn done)
{
    cake__step_t *step = &merging->step;
    CAKE_ASSERT(step->is_running && !merging->context->phase.is_reading); /* The step has only one cake_work_t. */
    merging->context->phase.is_reading = true;
    cake__txn_begin(cake__current_txn(merging->context));
    cake__isolation_begin_reading(merging);
    merging->context->changes.noted_before_reading = merging->watcher.noted;
    step->work = (cake_work_t){.run = read, .done = done, .arg = merging};
    if (!merging->context->phase.is_on_script_thread) {
        cake__store_read(merging->store, cake__slice_str("redis"), &step->work);
        return;
    }
    for (size_t i = 0; i <= CAKE__FUNCTIONS_DB; i++)
        merging->context->dbs[i].keys.is_off_loop = true;
    CAKE_LIST_FOR_EACH(link, &merging->shard_dbs.all)
    cake__shard_db_at(link)->keys.is_off_loop = true;
    merging->store->env->ops->lane_submit(step->script_thread, &step->work);
}

static void begin_overtaking(cake__merging_t *merging)
{
    take_sessions(merging);
    if (cake__list_is_empty(&merging->step.sessions))
        cake__step_request(merging);
    else
        begin_reading(merging, read_step, on_overtaken);
}

static void begin_step(cake__merging_t *merging)
{
    cake__step_t *step = &merging->step;
    CAKE_ASSERT(!step->is_running && cake__list_is_empty(&step->sessions));
    step->is_running = true;
    merging->context->phase.is_joined = merging->store->is_joined;
    step->edits = step->bytes = 0;
    step->is_throttled = merging->context->phase.is_on_script_thread = false;
    cake__parts_begin(merging);
    merging->context->phase.drops = CAKE__DROPS_NONE;
    prepare_step(merging);
    if (cake__housekeeping_prepare(merging)) {
        begin_reading(merging, cake__housekeeping_read, on_read);
        return;
    }
    if (cake__isolation_has_granted_locks(&merging->isolation)) {
        cake__isolation_claim_locks(&merging->isolation);
        serve_first(merging, &merging->isolation.waiting);
    }
    take_sessions(merging);
    if (cake__list_is_empty(&step->sessions)) {
        serve_first(merging, &step->deferred);
        finish_step(merging);
        return;
    }
    for (size_t i = 0; i < CAKE_REDIS_DBS_MAX; i++)
        if (merging->context->dbs[i].exists)
            cake__db_copy_context(&merging->context->dbs[i].keys);
    if (merging->shard_dbs.sharded_dbs != 0)
        cake__parts_assign(merging);
    merging->context->phase.is_on_script_thread = cake__needs_script_thread(session_at(step->sessions.next));
    begin_reading(merging, read_step, on_read);
}

static void on_wanted(void *arg)
{
    cake__merging_t *merging = arg;
    merging->step.is_wanted = false;
    if (!merging->context->phase.is_writing)
        begin_step(merging);
    else if (!merging->context->phase.is_reading)
        begin_overtaking(merging);
}

static void on_deferral_due(void *merging)
{
    cake__step_request(merging);
}

void cake__step_init(cake__merging_t *merging)
{
    merging->step.deferral = CAKE_TIMER_INIT(on_deferral_due, merging);
    merging->step.throttle = CAKE_TIMER_INIT(on_wanted, merging);
    cake__list_init(&merging->step.sessions);
    cake__list_init(&merging->step.writing);
    cake__list_init(&merging->step.deferred);
    cake__map_init_unordered(&merging->step.written_keys, merging->alloc);
    merging->step.post = (cake_post_t){.fn = on_wanted, .arg = merging};
}
