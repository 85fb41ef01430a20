/* resolver.c finishes the transactions and moves whose coordinator has failed. It runs on the leader of each shard. */
#include "group/group.h"
#include "resp/modes/consistent/route.h"
#include "resp/modes/consistent/runner.h"
#include "storage/storage.h"
#include "store/frontend.h"

#define REVIEW_MS       2000u
#define RESOLUTIONS_MAX 256u /* One tick works on at most this many locks, and this many commit records. */

typedef struct {
    cake__shard_t *shard;
    uint64_t id;
} resolution_t;

/* fn receives a resolution_t, and has to call end_question. */
static void ask_decider(cake__shard_t *shard, uint16_t decider, uint64_t id, uint64_t fence, cake__verdict_fn fn)
{
    cake__consistent_t *consistent = shard->consistent;
    resolution_t *resolution = cake__memdup(consistent->alloc, &(resolution_t){shard, id}, sizeof *resolution);
    const cake__envelope_t envelope = {CAKE__VERB_RESOLVE, .id = id, .fence = fence};
    if (resolution != NULL && cake__shard_call(cake__shards_open(consistent, decider), &envelope, fn, resolution) == 0)
        shard->calls++;
    else
        cake__free(consistent->alloc, resolution);
}

static resolution_t end_question(void *arg)
{
    const resolution_t resolution = *(const resolution_t *)arg;
    cake__free(resolution.shard->consistent->alloc, arg);
    resolution.shard->calls--;
    return resolution;
}

/* ---- Old locks --------------------------------------------------------------------------------------------------- */

static void finish_locally(cake__shard_t *shard, uint64_t id, bool has_committed)
{
    (void)cake__shard_call(shard, &(cake__envelope_t){has_committed ? CAKE__VERB_COMMIT : CAKE__VERB_ABORT, .id = id},
                           NULL, NULL);
}

static void on_outcome(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    const resolution_t resolution = end_question(arg);
    if (err == 0 && verdict->refusal == CAKE__ACCEPTED)
        finish_locally(resolution.shard, resolution.id, verdict->is_true);
}

/* A shard is deleted only after it has retired, which requires that it has no commit record. */
static void resolve_lock(cake__shard_t *shard, const cake__prepared_t *prepared)
{
    if (cake__plan_has_deleted(&shard->consistent->sharding.plan, prepared->decider))
        finish_locally(shard, prepared->id, false);
    else
        ask_decider(shard, prepared->decider, prepared->id, prepared->fence, on_outcome);
}

/* A lock may have more patience than usual. That patience does not apply to a repeated question, or to a move that
 * an earlier leader has driven. */
static uint64_t next_question_ns(const cake__shard_t *shard, const cake__prepared_t *prepared)
{
    const bool is_orphan = prepared->kind == CAKE__LOCKS_BUCKETS && prepared->id != shard->mover.id;
    const uint64_t patience_ms = prepared->asked_ns != 0 || is_orphan ? CAKE__LOCK_PATIENCE_MS : prepared->patience_ms;
    return cake__max_u64(prepared->since_ns, prepared->asked_ns) + patience_ms * CAKE_NS_PER_MS;
}

static void resolve_old_locks(cake__shard_t *shard, const cake__ledger_t *ledger, uint64_t now_ns)
{
    size_t count = 0;
    CAKE_LIST_FOR_EACH(link, &ledger->prepared)
    {
        cake__prepared_t *prepared = CAKE_CONTAINER_OF(link, cake__prepared_t, link);
        if (now_ns < next_question_ns(shard, prepared))
            continue;
        if (count++ == RESOLUTIONS_MAX)
            break;
        prepared->asked_ns = now_ns;
        resolve_lock(shard, prepared);
    }
}

/* ---- Old commit records ------------------------------------------------------------------------------------------ */

static void on_commit_confirmed(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    const resolution_t resolution = end_question(arg);
    if (err == 0 && verdict->refusal == CAKE__ACCEPTED && verdict->is_true)
        cake__route_complete(resolution.shard->consistent, resolution.id, resolution.shard->number, verdict->data);
}

/* The leader's dataset is ahead of the commit index, so even an old record may still be lost. Only a verdict proves
 * that the record is committed. */
static void complete_old_commits(cake__shard_t *shard, const cake__dataset_t *dataset)
{
    const cake__order_t *names = &dataset->dbs[CAKE__DATASET_META]->by_name;
    const cake_slice_t prefix = cake__slice_str(CAKE__COMMIT_RECORDS);
    cake__order_walk_t walk = cake__order_from(names, cake__name_rank(names, prefix), false);
    size_t count = 0;
    for (const cake__scored_t *entry; count < RESOLUTIONS_MAX && (entry = cake__order_next(&walk)) != NULL &&
                                      cake__slice_has_prefix(entry->name, prefix);) {
        const cake__object_t *record = cake__dataset_find(dataset, CAKE__DATASET_META, entry->name);
        if (record->version > shard->seen_version)
            continue;
        count++;
        const uint64_t id = cake__load_le((const uint8_t *)entry->name.data + prefix.len, sizeof id);
        ask_decider(shard, shard->number, id, 0, on_commit_confirmed);
    }
    shard->seen_version = dataset->version;
}

static void ignore_deletion(int err, cake_slice_t result, void *arg)
{
}

/* Any envelope makes a new leader load its ledger. */
void cake__resolver_tick(cake__shard_t *shard)
{
    cake__consistent_t *consistent = shard->consistent;
    const cake__ledger_t *ledger = cake__shard_ledger(shard);
    const uint64_t now_ns = cake__now_ns(consistent->store->env);
    if (ledger == NULL) {
        if (cake__executor_leader(&shard->executor) == consistent->store->node->id && !shard->executor.is_busy)
            cake__shard_survey(shard, NULL);
        return;
    }
    resolve_old_locks(shard, ledger, now_ns);
    if (now_ns < shard->review_ns)
        return;
    shard->review_ns = now_ns + REVIEW_MS * CAKE_NS_PER_MS;
    complete_old_commits(shard, ledger->dataset);
    if (ledger->state.is_retired && cake__plan_has_deleted(&consistent->sharding.plan, shard->number))
        (void)cake__group_start_call(shard->executor.group, CAKE__GROUP_DELETE, cake__slice(NULL, 0), ignore_deletion,
                                     NULL);
}
