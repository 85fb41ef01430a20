/* mover.c carries out the planner's order on the node that leads the source.
 *
 *      target    OPEN ─┐     ┌─▶ STAGE ─┐     ┌─▶ TAKE ─┐
 *      source          └─▶ PULL ◀───────┴─▶ SEAL        └─▶ COMMIT
 *
 * A move is a transaction in which the source prepares with SEAL, and the target decides with TAKE. Commands on the
 * buckets wait only from SEAL to COMMIT. Any error ends the move, and the planner then orders another one.
 *
 * Each *piece* of the stream needs a PULL and a STAGE, which take three round trips. A *window* of pieces is therefore
 * in flight. The pieces start some milliseconds apart, so each has its own log entry, and commands run between them.
 * The window grows while the pieces are about as fast as the fastest one, and shrinks once they queue up in a link or
 * on a disk, where they would delay commits. After a refusal, the stream continues at the last staged position. */
#include "resp/modes/consistent/control/control.h"
#include "resp/modes/consistent/shards/announce.h"
#include "store/frontend.h"

#define RETRY_MS     2u
#define STALL_MS     (2 * CAKE__MOVE_SILENCE_MS)
#define PATIENCE_MAX 4u /* The patience of the lock doubles with each failure, but at most this often. */
#define WINDOW_MAX   24u
#define PACE_MS      6u
#define SLOW_MS      40u /* A piece is slow if it takes this much longer than the fastest one, or longer by half. */

/* An envelope of a move has this struct until its verdict. A piece keeps the struct from PULL to STAGE. */
typedef struct {
    cake__shard_t *shard;
    uint64_t id;
    cake__shard_verb_t verb;
    bool pulls_ahead;
    uint64_t start, end; /* The piece has these positions of the stream. */
    uint64_t started_ns;
} step_t;

static void on_verdict(int err, const cake__shard_verdict_t *verdict, void *arg);

static cake_env_t *env_of(const cake__shard_t *shard)
{
    return shard->consistent->store->env;
}

static bool is_moving(const cake__mover_t *mover)
{
    return mover->id != 0 && !mover->has_ended;
}

static void end_move(cake__shard_t *shard, cake__move_obstacle_t obstacle)
{
    CAKE_ASSERT(is_moving(&shard->mover));
    env_of(shard)->ops->timer_cancel(env_of(shard), &shard->mover.timer);
    shard->mover.has_ended = true;
    shard->mover.obstacle = obstacle;
    shard->mover.failures = obstacle == CAKE__MOVE_UNHINDERED ? 0 : shard->mover.failures + 1;
}

static bool is_for_target(cake__shard_verb_t verb)
{
    return verb == CAKE__VERB_OPEN || verb == CAKE__VERB_STAGE || verb == CAKE__VERB_TAKE;
}

static void fail_move(cake__shard_t *shard, cake__shard_verb_t verb, int err, cake__shard_refusal_t refusal)
{
    if (verb == CAKE__VERB_SEAL || (verb == CAKE__VERB_TAKE && !cake__may_have_decided(err)))
        (void)cake__shard_call(shard, &(cake__envelope_t){CAKE__VERB_ABORT, .id = shard->mover.id}, NULL, NULL);
    end_move(shard, refusal == CAKE__REFUSED_FULL                           ? CAKE__MOVE_TARGET_FULL
                    : err != 0 && err != CAKE_ENOMEM && is_for_target(verb) ? CAKE__MOVE_TARGET_UNREACHABLE
                                                                            : CAKE__MOVE_INTERRUPTED);
}

/* ---- Sending ----------------------------------------------------------------------------------------------------- */

/* The transitions are those of the picture above. A refused envelope is followed by OPEN or PULL. */
static bool may_follow(const cake__mover_t *mover, cake__shard_verb_t verb)
{
    switch (verb) {
    case CAKE__VERB_OPEN:
        return mover->verb == CAKE__VERB_RUN || mover->verb == CAKE__VERB_OPEN;
    case CAKE__VERB_PULL:
        return mover->verb != CAKE__VERB_RUN && mover->verb != CAKE__VERB_TAKE;
    case CAKE__VERB_STAGE:
        return mover->verb == CAKE__VERB_PULL;
    case CAKE__VERB_SEAL:
        return mover->verb == CAKE__VERB_PULL && mover->pieces == 0 && mover->staged == mover->pulled;
    default:
        return verb == CAKE__VERB_TAKE && mover->verb == CAKE__VERB_SEAL;
    }
}

/* A piece from the source comes with the source's verdict. */
static void send_step(cake__shard_t *shard, step_t step, const cake__shard_verdict_t *piece)
{
    cake__mover_t *mover = &shard->mover;
    const cake__shard_verb_t verb = step.verb;
    CAKE_ASSERT(is_moving(mover) && may_follow(mover, verb));
    CAKE_ASSERT((piece != NULL) == (verb == CAKE__VERB_STAGE || verb == CAKE__VERB_TAKE));
    cake__envelope_t envelope = {.verb = verb,
                                 .flags = verb == CAKE__VERB_PULL && step.pulls_ahead ? CAKE__PULLS_AHEAD : 0,
                                 .db = mover->db,
                                 .peer = is_for_target(verb) ? shard->number : mover->target,
                                 .id = mover->id,
                                 .fence = mover->fence,
                                 .patience_ms = (uint64_t)CAKE__LOCK_PATIENCE_MS
                                                << cake__min_u64(mover->failures, PATIENCE_MAX)};
    if (verb == CAKE__VERB_TAKE)
        envelope.epoch = piece->epoch;
    else if (verb == CAKE__VERB_OPEN)
        envelope.least_bytes = mover->bytes;
    else
        envelope.offset = verb == CAKE__VERB_STAGE ? step.start : mover->staged;
    if (verb == CAKE__VERB_OPEN)
        envelope.functions = mover->functions;
    if (verb == CAKE__VERB_OPEN || (verb == CAKE__VERB_PULL && mover->verb == CAKE__VERB_OPEN)) {
        envelope.dbs = 1u << mover->db;
        envelope.sets = cake__slice(&mover->buckets, sizeof mover->buckets);
    }
    if (piece != NULL) {
        envelope.version = piece->version;
        envelope.source_number = piece->number;
        envelope.data = piece->data;
    }
    step.shard = shard;
    step.id = mover->id;
    mover->verb = verb == CAKE__VERB_STAGE ? CAKE__VERB_PULL : verb;
    step_t *copy = cake__memdup(shard->consistent->alloc, &step, sizeof step);
    cake__shard_t *to = is_for_target(verb) ? cake__shards_open(shard->consistent, mover->target) : shard;
    if (copy != NULL && cake__shard_call(to, &envelope, on_verdict, copy) == 0) {
        shard->calls++;
        return;
    }
    cake__free(shard->consistent->alloc, copy);
    fail_move(shard, verb, CAKE_ENOTENOUGHNODES, CAKE__ACCEPTED);
}

/* ---- The stream -------------------------------------------------------------------------------------------------- */

static void pull_piece(cake__shard_t *shard)
{
    cake__mover_t *mover = &shard->mover;
    const uint64_t now_ns = cake__now_ns(env_of(shard));
    const bool pulls_ahead = mover->pieces++ > 0;
    if (!pulls_ahead) {
        mover->pulled = mover->staged;
        mover->has_caught_up = mover->must_rewind = false;
    }
    mover->pull_ns = now_ns + PACE_MS * CAKE_NS_PER_MS;
    send_step(
        shard,
        (step_t){.verb = CAKE__VERB_PULL, .pulls_ahead = pulls_ahead, .start = mover->staged, .started_ns = now_ns},
        NULL);
}

/* Starts the pieces for which the window has room. */
static void fill_window(cake__shard_t *shard)
{
    cake__mover_t *mover = &shard->mover;
    env_of(shard)->ops->timer_cancel(env_of(shard), &mover->timer);
    while (is_moving(mover) &&
           (mover->pieces == 0 || (mover->pieces < mover->window && !mover->has_caught_up && !mover->must_rewind))) {
        const uint64_t now_ns = cake__now_ns(env_of(shard));
        if (mover->pieces > 0 && now_ns < mover->pull_ns) {
            cake__timer_arm_ms(env_of(shard), &mover->timer, 1 + (mover->pull_ns - now_ns - 1) / CAKE_NS_PER_MS);
            return;
        }
        pull_piece(shard);
    }
}

static void on_timer(void *arg)
{
    cake__shard_t *shard = arg;
    if (shard->mover.verb == CAKE__VERB_OPEN)
        send_step(shard, (step_t){.verb = CAKE__VERB_OPEN}, NULL);
    else
        fill_window(shard);
}

/* Only a whole window of slow pieces shows a lasting queue, rather than a short stall. The pieces that are in flight
 * then say nothing about the smaller window. A move whose pieces take less than twice the pace has one in flight. */
static void resize_window(cake__mover_t *mover, uint64_t started_ns, uint64_t now_ns)
{
    const uint64_t took_ns = now_ns - started_ns;
    mover->fastest_ns = cake__min_u64(mover->fastest_ns, took_ns);
    const bool is_slow = took_ns - mover->fastest_ns > cake__min_u64(mover->fastest_ns / 2, SLOW_MS * CAKE_NS_PER_MS);
    mover->slow_pieces = is_slow ? mover->slow_pieces + (started_ns >= mover->halved_ns) : 0;
    uint64_t window = mover->window + !is_slow;
    if (mover->slow_pieces >= window) {
        window /= 2;
        mover->slow_pieces = 0;
        mover->halved_ns = now_ns;
    }
    window = cake__min_u64(window, cake__min_u64(mover->fastest_ns / (PACE_MS * CAKE_NS_PER_MS), WINDOW_MAX));
    mover->window = mover->checks_offsets && window > 0 ? (unsigned)window : 1;
}

static void end_piece(cake__shard_t *shard, bool is_staged)
{
    cake__mover_t *mover = &shard->mover;
    CAKE_ASSERT(mover->pieces > 0 && mover->verb == CAKE__VERB_PULL);
    mover->pieces--;
    mover->must_rewind |= !is_staged;
    mover->window = is_staged ? mover->window : 1;
    env_of(shard)->ops->timer_cancel(env_of(shard), &mover->timer);
    if (mover->pieces == 0 && mover->must_rewind)
        cake__timer_arm_ms(env_of(shard), &mover->timer, RETRY_MS);
    else if (mover->pieces == 0 && mover->has_caught_up)
        send_step(shard, (step_t){.verb = CAKE__VERB_SEAL}, NULL);
    else
        fill_window(shard);
}

/* A PULL has no effects, so it may have run twice, or on an older leader that cannot pull ahead. The piece then does
 * not continue the stream. */
static void stage_piece(cake__shard_t *shard, step_t step, const cake__shard_verdict_t *verdict)
{
    cake__mover_t *mover = &shard->mover;
    step.start = step.pulls_ahead ? verdict->offset : step.start;
    if (mover->must_rewind || step.start != mover->pulled) {
        end_piece(shard, false);
        return;
    }
    step.verb = CAKE__VERB_STAGE;
    step.end = mover->pulled += verdict->data.len;
    mover->has_caught_up |= verdict->is_last_piece;
    send_step(shard, step, verdict);
}

/* The target accepts an empty piece at any position. */
static void note_staged(cake__shard_t *shard, const step_t *step)
{
    cake__mover_t *mover = &shard->mover;
    if (step->end > step->start)
        mover->staged = cake__max_u64(mover->staged, step->end);
    if (!mover->has_caught_up)
        mover->give_up_ns = cake__deadline_ns(env_of(shard), STALL_MS);
    resize_window(mover, step->started_ns, cake__now_ns(env_of(shard)));
    end_piece(shard, true);
}

/* ---- Verdicts ---------------------------------------------------------------------------------------------------- */

static void continue_move(cake__shard_t *shard, const step_t *step, const cake__shard_verdict_t *verdict)
{
    cake__mover_t *mover = &shard->mover;
    uint8_t source[sizeof(uint16_t)];
    if (is_for_target(step->verb))
        mover->fence = verdict->fence;
    if (step->verb == CAKE__VERB_OPEN) {
        mover->checks_offsets = verdict->checks_offsets;
        fill_window(shard);
    } else if (step->verb == CAKE__VERB_PULL) {
        stage_piece(shard, *step, verdict);
    } else if (step->verb == CAKE__VERB_STAGE) {
        note_staged(shard, step);
    } else if (step->verb == CAKE__VERB_SEAL) {
        mover->epoch = (uint32_t)verdict->epoch;
        send_step(shard, (step_t){.verb = CAKE__VERB_TAKE}, verdict);
    } else {
        cake__store_le(source, shard->number, sizeof source);
        cake__route_complete(shard->consistent, mover->id, mover->target, cake__slice(source, sizeof source));
        cake__announce_move(shard->consistent, mover);
        end_move(shard, CAKE__MOVE_UNHINDERED);
    }
}

/* A sealed source must not wait for the target, whose lock may belong to a transaction that waits for the source. The
 * pieces of a failed move may still be in flight. */
static void on_verdict(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    const step_t step = *(const step_t *)arg;
    cake__shard_t *shard = step.shard;
    cake__mover_t *mover = &shard->mover;
    cake__free(shard->consistent->alloc, arg);
    CAKE_ASSERT(shard->calls > 0);
    shard->calls--;
    if (shard->executor.group == NULL || shard->consistent->sharding.is_stopped || !is_moving(mover) ||
        step.id != mover->id)
        return;
    if (err == 0 && verdict->refusal == CAKE__ACCEPTED)
        continue_move(shard, &step, verdict);
    else if (err != 0 || verdict->refusal != CAKE__REFUSED_LOCKED || step.verb == CAKE__VERB_TAKE ||
             cake__now_ns(env_of(shard)) >= mover->give_up_ns)
        fail_move(shard, step.verb, err, err == 0 ? verdict->refusal : CAKE__ACCEPTED);
    else if (step.verb == CAKE__VERB_PULL || step.verb == CAKE__VERB_STAGE)
        end_piece(shard, false);
    else
        cake__timer_arm_ms(env_of(shard), &mover->timer, step.verb == CAKE__VERB_OPEN ? 10 * RETRY_MS : RETRY_MS);
}

void cake__mover_tick(cake__shard_t *shard)
{
    cake__mover_t *mover = &shard->mover;
    cake__shard_state_t *shard_state = cake__shard_state_of(shard);
    /* While a worker copies a large key, an empty piece keeps the target from abandoning the move. */
    if (is_moving(mover) && mover->verb == CAKE__VERB_PULL && shard->executor.is_busy)
        (void)cake__shard_call(cake__shards_find(shard->consistent, mover->target),
                               &(cake__envelope_t){CAKE__VERB_STAGE, .db = mover->db, .id = mover->id}, NULL, NULL);
    if (shard_state == NULL || is_moving(mover))
        return;
    if (mover->id != 0 && mover->id == shard_state->order.id) {
        shard_state->order.id = 0;
        shard_state->obstacle = mover->obstacle;
    }
    mover->id = 0;
    if (shard_state->order.id == 0)
        return;
    *mover = (cake__mover_t){.id = shard_state->order.id,
                             .failures = mover->failures,
                             .db = shard_state->order.db,
                             .target = shard_state->last_target,
                             .buckets = shard_state->order.buckets,
                             .bytes = shard_state->order_bytes,
                             .functions = cake__functions_digest(shard_state->dataset),
                             .window = 1,
                             .fastest_ns = CAKE_NEVER,
                             .give_up_ns = cake__deadline_ns(env_of(shard), STALL_MS),
                             .timer = CAKE_TIMER_INIT(on_timer, shard)};
    send_step(shard, (step_t){.verb = CAKE__VERB_OPEN}, NULL);
}
