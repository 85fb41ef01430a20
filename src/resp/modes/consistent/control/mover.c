/* mover.c carries out the planner's order on the node that leads the source.
 *
 *      target    OPEN ─┐     ┌─▶ STAGE ─┐     ┌─▶ TAKE ─┐
 *      source          └─▶ PULL ◀───────┴─▶ SEAL        └─▶ COMMIT
 *
 * A move is a transaction in which the source prepares with SEAL, and the target decides with TAKE. Commands on the
 * buckets wait only from SEAL to COMMIT. Any error ends the move, and the planner then orders another one. */
#include "resp/modes/consistent/control/control.h"
#include "resp/modes/consistent/shards/announce.h"
#include "store/frontend.h"

#define RETRY_MS     2u
#define STALL_MS     (2 * CAKE__MOVE_SILENCE_MS)
#define PATIENCE_MAX 4u /* The patience of the lock doubles with each failure, but at most this often. */

static void on_verdict(int err, const cake__shard_verdict_t *verdict, void *arg);

static bool is_moving(const cake__mover_t *mover)
{
    return mover->id != 0 && !mover->has_ended;
}

/* The transitions are those of the picture above. A refused envelope is followed by OPEN or PULL. */
static bool may_follow(cake__shard_verb_t verb, cake__shard_verb_t last)
{
    switch (verb) {
    case CAKE__VERB_OPEN:
        return last == CAKE__VERB_RUN || last == CAKE__VERB_OPEN;
    case CAKE__VERB_PULL:
        return last != CAKE__VERB_RUN && last != CAKE__VERB_TAKE;
    case CAKE__VERB_STAGE:
        return last == CAKE__VERB_PULL;
    case CAKE__VERB_SEAL:
        return last == CAKE__VERB_STAGE;
    default:
        return verb == CAKE__VERB_TAKE && last == CAKE__VERB_SEAL;
    }
}

static void end_move(cake__shard_t *shard, cake__move_obstacle_t obstacle)
{
    CAKE_ASSERT(is_moving(&shard->mover) && !shard->mover.timer.is_armed);
    shard->mover.has_ended = true;
    shard->mover.obstacle = obstacle;
    shard->mover.failures = obstacle == CAKE__MOVE_UNHINDERED ? 0 : shard->mover.failures + 1;
}

static bool is_for_target(cake__shard_verb_t verb)
{
    return verb == CAKE__VERB_OPEN || verb == CAKE__VERB_STAGE || verb == CAKE__VERB_TAKE;
}

static void fail_move(cake__shard_t *shard, int err, cake__shard_refusal_t refusal)
{
    const cake__mover_t *mover = &shard->mover;
    if (mover->verb == CAKE__VERB_SEAL || (mover->verb == CAKE__VERB_TAKE && !cake__may_have_decided(err)))
        (void)cake__shard_call(shard, &(cake__envelope_t){CAKE__VERB_ABORT, .id = mover->id}, NULL, NULL);
    end_move(shard, refusal == CAKE__REFUSED_FULL                                  ? CAKE__MOVE_TARGET_FULL
                    : err != 0 && err != CAKE_ENOMEM && is_for_target(mover->verb) ? CAKE__MOVE_TARGET_UNREACHABLE
                                                                                   : CAKE__MOVE_INTERRUPTED);
}

/* A piece from the source comes with the source's verdict. */
static void send_verb(cake__shard_t *shard, cake__shard_verb_t verb, const cake__shard_verdict_t *piece)
{
    cake__mover_t *mover = &shard->mover;
    CAKE_ASSERT(is_moving(mover) && may_follow(verb, mover->verb));
    CAKE_ASSERT((piece != NULL) == (verb == CAKE__VERB_STAGE || verb == CAKE__VERB_TAKE));
    cake__envelope_t envelope = {.verb = verb,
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
        envelope.offset = mover->position;
    if (verb == CAKE__VERB_OPEN || (verb == CAKE__VERB_PULL && mover->verb == CAKE__VERB_OPEN)) {
        envelope.dbs = 1u << mover->db;
        envelope.sets = cake__slice(&mover->buckets, sizeof mover->buckets);
    }
    if (piece != NULL) {
        envelope.version = piece->version;
        envelope.source_number = piece->number;
        envelope.data = piece->data;
    }
    cake__shard_t *to = is_for_target(verb) ? cake__shards_open(shard->consistent, mover->target) : shard;
    const int err = cake__shard_call(to, &envelope, on_verdict, shard);
    mover->verb = verb;
    shard->calls += err == 0;
    if (err != 0)
        fail_move(shard, CAKE_ENOTENOUGHNODES, CAKE__ACCEPTED);
}

static void on_retry(void *arg)
{
    cake__shard_t *shard = arg;
    send_verb(shard, shard->mover.verb == CAKE__VERB_OPEN ? CAKE__VERB_OPEN : CAKE__VERB_PULL, NULL);
}

static void continue_move(cake__shard_t *shard, const cake__shard_verdict_t *verdict)
{
    cake__mover_t *mover = &shard->mover;
    uint8_t source[sizeof(uint16_t)];
    if (is_for_target(mover->verb))
        mover->fence = verdict->fence;
    if (mover->verb == CAKE__VERB_PULL) {
        mover->piece_len = verdict->data.len;
        mover->is_last_piece = verdict->is_last_piece;
        send_verb(shard, CAKE__VERB_STAGE, verdict);
    } else if (mover->verb == CAKE__VERB_SEAL) {
        mover->epoch = (uint32_t)verdict->epoch;
        send_verb(shard, CAKE__VERB_TAKE, verdict);
    } else if (mover->verb == CAKE__VERB_TAKE) {
        cake__store_le(source, shard->number, sizeof source);
        cake__route_complete(shard->consistent, mover->id, mover->target, cake__slice(source, sizeof source));
        cake__announce_move(shard->consistent, mover);
        end_move(shard, CAKE__MOVE_UNHINDERED);
    } else {
        mover->position += mover->piece_len;
        if (!mover->is_last_piece)
            mover->give_up_ns = cake__deadline_ns(shard->consistent->store->env, STALL_MS);
        send_verb(shard, mover->is_last_piece ? CAKE__VERB_SEAL : CAKE__VERB_PULL, NULL);
    }
}

/* A sealed source must not wait for the target, whose lock may belong to a transaction that waits for the source. */
static void on_verdict(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    cake__shard_t *shard = arg;
    cake__mover_t *mover = &shard->mover;
    cake_env_t *env = shard->consistent->store->env;
    CAKE_ASSERT(shard->calls > 0 && is_moving(mover) && !mover->timer.is_armed);
    shard->calls--;
    if (shard->executor.group == NULL || shard->consistent->sharding.is_stopped)
        return;
    if (err == 0 && verdict->refusal == CAKE__ACCEPTED)
        continue_move(shard, verdict);
    else if (err == 0 && verdict->refusal == CAKE__REFUSED_LOCKED && mover->verb != CAKE__VERB_TAKE &&
             cake__now_ns(env) < mover->give_up_ns)
        cake__timer_arm_ms(env, &mover->timer, mover->verb == CAKE__VERB_OPEN ? 10 * RETRY_MS : RETRY_MS);
    else
        fail_move(shard, err, err == 0 ? verdict->refusal : CAKE__ACCEPTED);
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
                             .give_up_ns = cake__deadline_ns(shard->consistent->store->env, STALL_MS),
                             .timer = CAKE_TIMER_INIT(on_retry, shard)};
    send_verb(shard, CAKE__VERB_OPEN, NULL);
}
