#include "resp/modes/consistent/routing/freeze.h"

#include "resp/modes/consistent/routing/route_parts.h"
#include "store/frontend.h"

#define PATIENCE_MS      2000u /* This time doubles with each lock that has not held. */
#define PATIENCE_DOUBLES 3u
#define FREEZE_POLL_MS   1u
#define POLL_MS          50u
#define RETRY_MS         10000u /* Further attempts follow for this long after the first failure. */
#define RENEWAL_MS       4000u

static cake_env_t *env_of(const cake__freeze_t *freeze)
{
    return freeze->consistent->store->env;
}

static void continue_after(cake__freeze_t *freeze, uint64_t delay_ms)
{
    cake__timer_arm_ms(env_of(freeze), &freeze->timer, delay_ms);
}

static uint64_t patience_ms(const cake__freeze_t *freeze)
{
    return (uint64_t)PATIENCE_MS << cake__min_u64(freeze->lost_locks, PATIENCE_DOUBLES);
}

/* ---- The shards -------------------------------------------------------------------------------------------------- */

/* The holder differs from that of a backup on this node, so that the two take turns. Returns NULL after an error. */
static cake__frozen_shard_t *add_shard(cake__freeze_t *freeze, const cake__shard_t *shard)
{
    if (shard == NULL || cake__executor_leader(&shard->executor) == 0 || shard->executor.group->id == 0) {
        freeze->err = CAKE_ENOTENOUGHNODES;
        return NULL;
    }
    cake__frozen_shard_t *shards =
        cake__grow(freeze->consistent->alloc, freeze->shards, freeze->count, &freeze->capacity, sizeof *shards);
    if (shards == NULL) {
        freeze->err = CAKE_ENOMEM;
        return NULL;
    }
    freeze->shards = shards;
    shards[freeze->count] = (cake__frozen_shard_t){
        .number = shard->number,
        .leader = cake__executor_leader(&shard->executor),
        .request = {.group_id = shard->executor.group->id, .holder = (uint16_t)~freeze->consistent->store->node->id}};
    return &shards[freeze->count++];
}

static void list_owners(cake__freeze_t *freeze)
{
    freeze->count = freeze->next = 0;
    cake__shards_refresh(freeze->consistent);
    CAKE__SHARDS_FOR_EACH(shard, &freeze->consistent->sharding)
    {
        if (shard->number == CAKE__HOME || cake__shards_own_buckets(freeze->consistent, shard->number))
            (void)add_shard(freeze, shard);
    }
}

/* The sets of the lock cover each bucket once, and each shard has confirmed its sets. The node's maps may be older. */
static void list_locked(cake__freeze_t *freeze, const cake__routing_t *lock)
{
    freeze->count = freeze->next = 0;
    CAKE__PARTS_FOR_EACH(part, lock)
    {
        cake__frozen_shard_t *shard = add_shard(freeze, cake__shards_find(freeze->consistent, part->shard));
        for (unsigned db = 0; shard != NULL && db < CAKE_REDIS_DBS_MAX; db++) {
            const cake__bucket_set_t *buckets = cake__envelope_set(&part->envelope, db);
            if (buckets != NULL)
                shard->buckets[db] = *buckets;
        }
    }
}

/* ---- Calls ------------------------------------------------------------------------------------------------------- */

/* A leader that is busy with HOLD is asked again before the next one, so that two callers cannot hold one shard each.
 * A failed renewal does not matter yet, because the fetch shows whether the snapshot still exists. */
static void note_result(cake__freeze_t *freeze, int err)
{
    const bool is_freezing = freeze->phase == CAKE__FREEZE_FREEZING;
    if (freeze->phase == CAKE__FREEZE_RENEWING)
        err = 0;
    if (err == 0 && is_freezing)
        freeze->shards[freeze->next].request.step = CAKE__EXPORT_FETCH;
    if (err == CAKE_EBUSY && cake__now_ns(env_of(freeze)) >= freeze->deadline_ns)
        err = CAKE_ETIMEDOUT;
    freeze->err = err == CAKE_EBUSY ? 0 : err;
    freeze->is_busy |= err == CAKE_EBUSY && is_freezing;
    const bool starts_again = err == CAKE_EBUSY && !is_freezing; /* The earlier holds would expire. */
    freeze->next = starts_again ? 0 : freeze->next + 1;
    continue_after(freeze, starts_again ? POLL_MS : 0);
}

static void on_response(cake_reply_t *reply, void *arg)
{
    cake__freeze_t *freeze = arg;
    cake__export_request_t ignored;
    cake__export_request_t *request =
        freeze->phase == CAKE__FREEZE_FREEZING ? &freeze->shards[freeze->next].request : &ignored;
    int err = cake_reply_err(reply);
    if (err == 0)
        err = cake__export_position_decode(cake_reply_body(reply), request);
    cake_reply_free(reply);
    cake_call_free(freeze->call);
    freeze->call = NULL;
    note_result(freeze, err);
}

static void call_leader(cake__freeze_t *freeze, cake__export_step_t step)
{
    const cake__frozen_shard_t *shard = &freeze->shards[freeze->next];
    cake__export_request_t request = shard->request;
    request.step = step;
    const int err =
        cake__export_call(freeze->consistent->store->node, shard->leader, &request, on_response, freeze, &freeze->call);
    if (err != 0) {
        freeze->call = NULL;
        note_result(freeze, err);
    }
}

/* The lock may be released before the timer runs if the node stops, so its sets are read immediately. */
static void on_locked(int err, void *arg)
{
    cake__freeze_t *freeze = arg;
    freeze->err = err;
    if (err == 0) {
        freeze->phase = CAKE__FREEZE_FREEZING;
        freeze->is_busy = false;
        freeze->deadline_ns = cake__deadline_ns(env_of(freeze), patience_ms(freeze));
        list_locked(freeze, freeze->consistent->sharding.backup_lock.route);
    }
    continue_after(freeze, 0);
}

static void on_unlocked(int err, void *arg)
{
    cake__freeze_t *freeze = arg;
    freeze->lost_locks += freeze->err == CAKE_ETIMEDOUT || (freeze->err == 0 && err != 0);
    freeze->err = freeze->err != 0 ? freeze->err : err;
    continue_after(freeze, 0);
}

/* ---- Phases ------------------------------------------------------------------------------------------------------ */

static void take_snapshots(cake__freeze_t *freeze)
{
    while (freeze->next < freeze->count && freeze->shards[freeze->next].request.step == CAKE__EXPORT_FETCH)
        freeze->next++;
    if (freeze->err != 0 || (freeze->next == freeze->count && !freeze->is_busy)) {
        freeze->phase = CAKE__FREEZE_UNLOCKING;
        cake__shard_locker.unlock(&freeze->consistent->home.executor, on_unlocked, freeze);
    } else if (freeze->next < freeze->count) {
        call_leader(freeze, CAKE__EXPORT_FREEZE);
    } else {
        freeze->next = 0;
        freeze->is_busy = false;
        continue_after(freeze, FREEZE_POLL_MS);
    }
}

static void end_failed_attempt(cake__freeze_t *freeze)
{
    const int err = freeze->err;
    if (freeze->give_up_ns == 0)
        freeze->give_up_ns = cake__deadline_ns(env_of(freeze), RETRY_MS);
    if (err == CAKE_ECANCELED || err == CAKE_ENOMEM || err == CAKE_EINVAL) {
        freeze->done(err, freeze->arg);
    } else if (cake__now_ns(env_of(freeze)) >= freeze->give_up_ns) {
        freeze->done(err == CAKE_ETIMEDOUT || err == CAKE_EIO ? err : CAKE_ENOTENOUGHNODES, freeze->arg);
    } else {
        freeze->err = 0;
        freeze->phase = CAKE__FREEZE_STARTING;
        continue_after(freeze, POLL_MS);
    }
}

static void advance(void *arg)
{
    cake__freeze_t *freeze = arg;
    if (freeze->is_canceled || freeze->consistent->sharding.is_stopped)
        freeze->err = CAKE_ECANCELED;
    if (freeze->phase == CAKE__FREEZE_STARTING && freeze->err == 0) {
        freeze->phase = CAKE__FREEZE_HOLDING;
        freeze->deadline_ns = cake__deadline_ns(env_of(freeze), CAKE__EXPORT_WAIT_MS);
        list_owners(freeze);
    }
    if (freeze->phase == CAKE__FREEZE_FREEZING) {
        take_snapshots(freeze);
    } else if (freeze->err != 0) {
        end_failed_attempt(freeze);
    } else if (freeze->next < freeze->count) {
        call_leader(freeze, CAKE__EXPORT_HOLD);
    } else if (freeze->phase == CAKE__FREEZE_HOLDING) {
        freeze->phase = CAKE__FREEZE_LOCKING;
        cake__shard_locker.lock(&freeze->consistent->home.executor, patience_ms(freeze), on_locked, freeze);
    } else {
        CAKE_ASSERT(freeze->count > 0 && freeze->shards[0].number == CAKE__HOME);
        freeze->renewal_ns = cake__deadline_ns(env_of(freeze), RENEWAL_MS);
        freeze->done(0, freeze->arg);
    }
}

void cake__freeze_start(cake__freeze_t *freeze)
{
    freeze->timer = CAKE_TIMER_INIT(advance, freeze);
    continue_after(freeze, 0);
}

bool cake__freeze_renew(cake__freeze_t *freeze, size_t first)
{
    if (first >= freeze->count || cake__now_ns(env_of(freeze)) < freeze->renewal_ns)
        return false;
    freeze->phase = CAKE__FREEZE_RENEWING;
    freeze->next = first;
    continue_after(freeze, 0);
    return true;
}

void cake__freeze_cancel(cake__freeze_t *freeze)
{
    freeze->is_canceled = true;
    if (freeze->call != NULL)
        cake_call_cancel(freeze->call);
}

void cake__freeze_free(cake__freeze_t *freeze)
{
    CAKE_ASSERT(freeze->call == NULL && !freeze->timer.is_armed);
    cake__free(freeze->consistent->alloc, freeze->shards);
}
