/* state.c takes a state through its phases, and chooses its next job.
 *
 *            ┌──── drop ────┐
 *            ▼              │
 *     new ─▶ CLOSED ────────┴── a turn, open ──▶ OPEN ── a failure, a reset, or another copy ──▶ CLOSING
 *            ▲   └──▶ freed                                                                         │
 *            └───────────────────────────────────────── close ──────────────────────────────────────┘
 *
 * A state has at most one job, so its callbacks never overlap. Every event only changes members and wakes the state.
 * `advance` then decides in one place, and outside the callbacks of the watch. */
#include <stdarg.h>
#include <stdio.h>

#include "base/quote.h"
#include "store/services/services.h"

#define RETRY_MIN_MS     1000u
#define RETRY_MAX_MS     30000u
#define DECLINE_MS       60000u
#define TURNS_PER_THREAD 2u /* One state reads its next batch while the other one applies. */

static const char *const callback_names[] = {
    [CAKE__JOB_QUERIES] = "query", [CAKE__JOB_APPLY] = "apply", [CAKE__JOB_KEYS] = "keys",
    [CAKE__JOB_OPEN] = "open",     [CAKE__JOB_CLOSE] = "close", [CAKE__JOB_DROP] = "drop"};

const char *cake__service_state_callback(const cake__service_state_t *state)
{
    return callback_names[state->job.kind];
}

static void log_state(const cake__service_state_t *state, cake_log_level_t level, const char *event, const char *cause)
{
    const cake__shard_service_t *service = state->service;
    cake__log(service->store->log, level, "service %s, shard %u of keyspace %s: %s%s", service->name, state->index,
              service->keyspace, event, cause);
}

/* ---- Turns ------------------------------------------------------------------------------------------------------- */

static void grant_turns(cake__shard_service_t *service)
{
    while (service->turns < TURNS_PER_THREAD * service->spec.threads && !cake__list_is_empty(&service->waiting)) {
        cake__service_state_t *state =
            CAKE_CONTAINER_OF(cake__list_pop_front(&service->waiting), cake__service_state_t, turn_link);
        state->has_turn = true;
        service->turns++;
        cake__service_state_wake(state);
    }
}

static void end_turn(cake__service_state_t *state)
{
    state->service->turns -= state->has_turn;
    state->has_turn = false;
    cake__list_remove(&state->turn_link);
    grant_turns(state->service);
}

/* ---- Closing and failing ----------------------------------------------------------------------------------------- */

void cake__service_state_close(cake__service_state_t *state)
{
    if (state->phase == CAKE__SERVICE_OPEN) {
        cake__updates_stop(state);
        cake__service_requests_forget_barriers(state);
        state->phase = CAKE__SERVICE_CLOSING;
    }
    end_turn(state);
    cake__service_state_wake(state);
}

/* A move that waits for this state would hold one of the few places for copies, which a repair may need. */
static void decline_moves(const cake__service_state_t *state)
{
    cake__shard_service_t *service = state->service;
    if (state->copy.shard == NULL || cake__shard_is_voter(state->copy.shard))
        return;
    service->decline_ns = cake__deadline_ns(service->store->env, DECLINE_MS);
    if (state->is_stuck)
        (void)snprintf(service->decline_cause, sizeof service->decline_cause, "%s has not returned",
                       callback_names[state->job.kind]);
    else
        memcpy(service->decline_cause, state->failure, sizeof state->failure);
}

void cake__service_state_fail(cake__service_state_t *state, int err, const char *format, ...)
{
    char cause[sizeof state->failure];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(cause, sizeof cause, format, args);
    va_end(args);
    const bool rebuilds = err == CAKE_ECORRUPT && state->job.kind != CAKE__JOB_DROP;
    if (state->failures == 0 || strcmp(cause, state->failure) != 0)
        log_state(state, CAKE_LOG_WARN, rebuilds ? "rebuilding the state, because " : "retrying later, because ",
                  cause);
    memcpy(state->failure, cause, sizeof cause);
    const uint64_t delay_ms =
        cake__min_u64((uint64_t)RETRY_MIN_MS << cake__min_u64(state->failures++, 16), RETRY_MAX_MS);
    state->retry_ns = cake__deadline_ns(state->service->store->env, delay_ms);
    state->is_corrupt = rebuilds;
    state->names_key = false;
    state->must_drop |= rebuilds;
    state->service->store->services->counts.rebuilds += rebuilds;
    decline_moves(state);
    cake__service_state_close(state);
}

static void rebuild(cake__service_state_t *state, const char *cause)
{
    log_state(state, CAKE_LOG_INFO, "rebuilding the state, because ", cause);
    state->service->store->services->counts.rebuilds++;
    state->must_drop = true;
    cake__service_state_close(state);
}

/* ---- The results of jobs ----------------------------------------------------------------------------------------- */

/* A state without a position is dropped too, because an earlier version may have created its files. */
static void end_open(cake__service_state_t *state)
{
    const cake_slice_t position = cake__buf_slice(&state->job.out.bytes);
    const bool is_dropped = state->is_dropped || state->service->spec.drop == NULL;
    state->is_dropped = false;
    state->phase = CAKE__SERVICE_CLOSING;
    if (state->must_drop || state->copy.held == NULL || state->service->is_closing)
        return;
    if (position.len == 0 && !is_dropped) {
        state->must_drop = true;
        return;
    }
    const int err = cake__updates_start(state, position);
    if (err == 0)
        state->phase = CAKE__SERVICE_OPEN;
    else if (err == CAKE_ENOMEM)
        cake__service_state_fail(state, err, "the node is out of memory");
    else if (is_dropped)
        cake__service_state_fail(state, CAKE_ECORRUPT,
                                 "open has written an unusable position, which drop does not delete");
    else
        rebuild(state, err == CAKE_EVERSION ? "it has another version" : "its position belongs to other data");
}

/* The message names the key of a single change, so that the operator can delete a document that never applies. */
static void fail_job(cake__service_state_t *state)
{
    const cake__service_job_t *job = &state->job;
    const cake_slice_t key = job->kind == CAKE__JOB_APPLY ? cake__updates_fail_apply(state) : cake__slice(NULL, 0);
    state->must_drop |= job->kind == CAKE__JOB_DROP;
    state->is_dropped = false;
    if (key.len > 0)
        cake__service_state_fail(state, job->err, "apply has failed for the key \"%s\": %s", cake__quote_key(key).text,
                                 job->out.message);
    else
        cake__service_state_fail(state, job->err, "%s has failed: %s", callback_names[job->kind], job->out.message);
    state->names_key = key.len > 0;
}

static void take_result(cake__service_state_t *state)
{
    const cake__service_job_t *job = &state->job;
    const bool is_ignored = state->phase == CAKE__SERVICE_CLOSING;
    if (job->kind == CAKE__JOB_QUERIES)
        cake__service_requests_end_queries(state);
    else if (job->kind == CAKE__JOB_CLOSE)
        state->phase = CAKE__SERVICE_CLOSED;
    else if (is_ignored)
        return;
    else if (job->err != 0)
        fail_job(state);
    else if (job->kind == CAKE__JOB_APPLY)
        cake__updates_end_apply(state);
    else if (job->kind == CAKE__JOB_KEYS)
        cake__updates_end_keys(state);
    else if (job->kind == CAKE__JOB_OPEN)
        end_open(state);
    else
        state->is_dropped = true;
}

static void on_job_done(void *arg)
{
    cake__service_state_t *state = arg;
    cake__service_job_t *job = &state->job;
    if (state->is_stuck)
        log_state(state, CAKE_LOG_INFO, "the stuck callback has returned: ", callback_names[job->kind]);
    state->service->stuck_count -= state->is_stuck;
    state->is_busy = state->is_stuck = false;
    take_result(state);
    cake__buf_free(&job->out.bytes);
    cake__buf_free(&job->input);
    cake__buf_free(&job->position);
    cake__free(state->service->store->alloc, job->ids);
    job->ids = NULL;
    cake__service_state_wake(state);
}

/* ---- The next job ------------------------------------------------------------------------------------------------ */

static void submit(cake__service_state_t *state, cake__job_kind_t kind)
{
    state->job.kind = kind;
    state->job.post = (cake_post_t){.fn = on_job_done, .arg = state};
    cake__service_output_init(&state->job.out, state->service->store->alloc);
    cake__service_submit(state);
}

/* The three kinds take turns, so that steady writes starve no query, and steady queries starve no write. */
static void submit_work(cake__service_state_t *state)
{
    static bool (*const begin[])(cake__service_state_t *) = {[CAKE__JOB_QUERIES] = cake__service_requests_begin_queries,
                                                             [CAKE__JOB_APPLY] = cake__updates_begin_apply,
                                                             [CAKE__JOB_KEYS] = cake__updates_begin_keys};
    for (unsigned step = 1; step <= CAKE_COUNT_OF(begin) && state->phase == CAKE__SERVICE_OPEN; step++) {
        const cake__job_kind_t kind = (state->job.kind + step) % CAKE_COUNT_OF(begin);
        if (begin[kind](state)) {
            submit(state, kind);
            return;
        }
    }
}

static void free_state(cake__service_state_t *state)
{
    cake__shard_service_t *service = state->service;
    cake_env_t *env = service->store->env;
    CAKE_ASSERT(state->source == NULL && state->request_count == 0);
    end_turn(state);
    cake__updates_forget_suspects(state);
    env->ops->defer_cancel(env, &state->advance);
    env->ops->timer_cancel(env, &state->timer);
    *(service->leftovers == state ? &service->leftovers : &service->states[state->index]) = NULL;
    service->state_count--;
    cake__service_review_later(service);
    cake__free(service->store->alloc, state);
}

/* A drop waits neither for a retry nor for the next start, which might not notice that the state is corrupt. */
static void advance_closed(cake__service_state_t *state)
{
    cake__shard_service_t *service = state->service;
    cake_env_t *env = service->store->env;
    const bool must_wait = service->is_closing || cake__now_ns(env) < state->retry_ns;
    if (state->must_drop && !(must_wait && state->job.kind == CAKE__JOB_DROP && state->job.err != 0)) {
        state->must_drop = false;
        submit(state, CAKE__JOB_DROP);
    } else if (service->is_closing || (state->copy.held == NULL && !state->must_drop)) {
        if (!cake__service_requests_have_barriers(state))
            free_state(state);
    } else if (must_wait) {
        env->ops->timer_arm(env, &state->timer, state->retry_ns);
    } else if (state->has_turn) {
        submit(state, CAKE__JOB_OPEN);
    } else if (!cake__list_is_linked(&state->turn_link)) {
        cake__list_push_back(&service->waiting, &state->turn_link);
        grant_turns(service);
    }
}

static void advance(void *arg)
{
    cake__service_state_t *state = arg;
    if (state->phase == CAKE__SERVICE_OPEN && state->must_rebuild)
        rebuild(state, state->service->spec.keys != NULL ? "its position is unusable" : "it may have missed deletes");
    if (state->phase == CAKE__SERVICE_OPEN)
        cake__updates_advance(state);
    if (cake__service_state_is_current(state) && state->failures > 0) {
        log_state(state, CAKE_LOG_INFO, "the state works again", "");
        state->failures = 0;
        cake__updates_forget_suspects(state);
    }
    if (state->has_turn && cake__service_state_is_current(state))
        end_turn(state);
    cake__service_requests_advance(state);
    if (state->is_busy)
        return;
    if (state->phase == CAKE__SERVICE_OPEN)
        submit_work(state);
    else if (state->phase == CAKE__SERVICE_CLOSING)
        submit(state, CAKE__JOB_CLOSE);
    else
        advance_closed(state);
}

/* A state that cannot make progress gives up its turn, because it would keep the other states from being built. */
void cake__service_state_tick(cake__service_state_t *state)
{
    const uint64_t started_ns = atomic_load(&state->job.started_ns);
    const uint64_t now_ns = cake__now_ns(state->service->store->env);
    if (!state->is_stuck && started_ns != 0 && now_ns >= started_ns + CAKE__SERVICE_STUCK_MS * CAKE_NS_PER_MS) {
        log_state(state, CAKE_LOG_WARN,
                  "refusing calls, because this callback is stuck: ", callback_names[state->job.kind]);
        state->is_stuck = true;
        state->service->stuck_count++;
    }
    if (state->is_stuck)
        decline_moves(state);
    if (state->phase == CAKE__SERVICE_OPEN)
        cake__updates_tick(state);
    if (state->is_stuck || (state->phase == CAKE__SERVICE_OPEN && cake__updates_are_ahead(state)))
        end_turn(state);
    if (state->request_count > 0)
        cake__service_state_wake(state);
}

cake__service_state_t *cake__service_state_new(cake__shard_service_t *service, unsigned index)
{
    const cake_alloc_t *alloc = service->store->alloc;
    cake__service_state_t *state = cake__calloc(alloc, 1, sizeof *state);
    if (state == NULL)
        return NULL;
    state->service = service;
    state->index = state->last = index;
    state->advance = CAKE_DEFERRED_INIT(advance, state);
    state->timer = CAKE_TIMER_INIT(advance, state);
    state->queue.alloc = state->position.alloc = state->after.alloc = alloc;
    state->job.input.alloc = state->job.position.alloc = alloc;
    cake__list_t *lists[] = {&state->turn_link, &state->requests, &state->job.link, &state->job.requests};
    for (size_t i = 0; i < CAKE_COUNT_OF(lists); i++)
        cake__list_init(lists[i]);
    for (size_t i = 0; i < CAKE_COUNT_OF(state->barriers); i++)
        state->barriers[i].state = state;
    service->state_count++;
    cake__service_state_wake(state);
    return state;
}
