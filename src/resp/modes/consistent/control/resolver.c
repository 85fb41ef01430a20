/* resolver.c finishes the transactions and moves whose coordinator has failed. The leader of each shard asks the
 * deciders, and every replica tracks how old the locks are. */
#include "group/group.h"
#include "resp/modes/consistent/control/control.h"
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
    CAKE_ASSERT(resolution.shard->calls > 0);
    resolution.shard->calls--;
    return resolution;
}

/* Starts a walk over the records with this prefix. Their names end with an ID. */
static cake__order_walk_t walk_records(const cake__dataset_t *dataset, cake_slice_t prefix)
{
    const cake__order_t *names = &dataset->dbs[CAKE__DATASET_META]->by_name;
    return cake__order_from(names, cake__name_rank(names, prefix), false);
}

/* Returns false at the end of the walk. */
static bool next_record(cake__order_walk_t *walk, cake_slice_t prefix, cake_slice_t *name, uint64_t *id)
{
    for (const cake__scored_t *entry;
         (entry = cake__order_next(walk)) != NULL && cake__slice_has_prefix(entry->name, prefix);) {
        if (entry->name.len != prefix.len + sizeof *id)
            continue;
        *name = entry->name;
        *id = cake__load_le((const uint8_t *)name->data + prefix.len, sizeof *id);
        return true;
    }
    return false;
}

/* ---- The ages of the locks --------------------------------------------------------------------------------------- */

/* A leader dates each lock from the moment at which it loaded its shard state. If that date counted, every election
 * would restart the patience, and the keys of a failed coordinator would stay locked for longer than a command waits.
 *
 * A *sighting* is the ID of a lock and the time at which this replica first had its record, as two u64. The sightings
 * have the order of the records' names, which is that of the IDs with their bytes reversed. Without memory, a new lock
 * is dated by a later tick. */
static void update_sightings(cake__buf_t *sightings, const cake__dataset_t *dataset, uint64_t now_ns)
{
    const cake_slice_t prefix = cake__slice_str(CAKE__PREPARED_RECORDS);
    cake__order_walk_t walk = walk_records(dataset, prefix);
    cake__reader_t earlier = cake__reader(sightings->data, sightings->len);
    cake__buf_t current = {.alloc = sightings->alloc};
    cake_slice_t name;
    for (uint64_t id, seen_id = 0, seen_ns = now_ns; next_record(&walk, prefix, &name, &id);) {
        while (cake__reader_left(&earlier) > 0 && __builtin_bswap64(seen_id) < __builtin_bswap64(id)) {
            seen_id = cake__get_u64(&earlier);
            seen_ns = cake__get_u64(&earlier);
        }
        cake__put_u64(&current, id);
        cake__put_u64(&current, seen_id == id ? seen_ns : now_ns);
    }
    cake__buf_free(current.err == 0 ? sightings : &current);
    if (current.len > 0)
        *sightings = current;
}

static void backdate_locks(const cake__shard_state_t *shard_state, const cake__buf_t *sightings)
{
    for (cake__reader_t reader = cake__reader(sightings->data, sightings->len); cake__reader_left(&reader) > 0;) {
        cake__prepared_t *prepared = cake__map_get_u64(&shard_state->prepared_by_id, cake__get_u64(&reader));
        const uint64_t seen_ns = cake__get_u64(&reader);
        if (prepared != NULL)
            prepared->since_ns = cake__min_u64(prepared->since_ns, seen_ns);
    }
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
        finish_locally(resolution.shard, resolution.id, verdict->has_committed);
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

static void resolve_old_locks(cake__shard_t *shard, cake__shard_state_t *shard_state, uint64_t now_ns)
{
    size_t count = 0;
    CAKE_LIST_FOR_EACH(link, &shard_state->prepared)
    {
        cake__prepared_t *prepared = CAKE_CONTAINER_OF(link, cake__prepared_t, link);
        if (now_ns < next_question_ns(shard, prepared))
            continue;
        if (count++ == RESOLUTIONS_MAX)
            break;
        cake__shard_state_note_question(shard_state, prepared, now_ns);
        resolve_lock(shard, prepared);
    }
}

/* ---- Old commit records ------------------------------------------------------------------------------------------ */

static void on_commit_confirmed(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    const resolution_t resolution = end_question(arg);
    if (err == 0 && verdict->refusal == CAKE__ACCEPTED && verdict->has_committed)
        cake__route_complete(resolution.shard->consistent, resolution.id, resolution.shard->number, verdict->data);
}

/* The leader's dataset is ahead of the commit index, so even an old record may still be lost. Only a verdict proves
 * that the record is committed. */
static void complete_old_commits(cake__shard_t *shard, const cake__dataset_t *dataset)
{
    const cake_slice_t prefix = cake__slice_str(CAKE__COMMIT_RECORDS);
    cake__order_walk_t walk = walk_records(dataset, prefix);
    cake_slice_t name;
    size_t count = 0;
    for (uint64_t id; count < RESOLUTIONS_MAX && next_record(&walk, prefix, &name, &id);) {
        const cake__object_t *record = cake__dataset_find(dataset, CAKE__DATASET_META, name);
        if (record->version > shard->seen_version)
            continue;
        count++;
        ask_decider(shard, shard->number, id, 0, on_commit_confirmed);
    }
    shard->seen_version = dataset->version;
}

static void ignore_deletion(int err, cake_slice_t result, void *arg)
{
}

/* Any envelope makes a new leader load its shard state. */
void cake__resolver_tick(cake__shard_t *shard)
{
    cake__consistent_t *consistent = shard->consistent;
    cake__shard_state_t *shard_state = cake__shard_state_of(shard);
    const uint64_t now_ns = cake__now_ns(consistent->store->env);
    const cake__dataset_t *dataset = shard->executor.is_busy ? NULL : cake__executor_state(&shard->executor);
    if (dataset != NULL)
        update_sightings(&shard->runner->sightings, dataset, now_ns);
    if (shard_state == NULL) {
        if (cake__executor_leader(&shard->executor) == consistent->store->node->id && !shard->executor.is_busy)
            cake__shard_survey(shard, NULL);
        return;
    }
    backdate_locks(shard_state, &shard->runner->sightings);
    resolve_old_locks(shard, shard_state, now_ns);
    if (now_ns < shard->review_ns)
        return;
    shard->review_ns = now_ns + REVIEW_MS * CAKE_NS_PER_MS;
    complete_old_commits(shard, shard_state->dataset);
    if (shard_state->stored.is_retired && cake__plan_has_deleted(&consistent->sharding.plan, shard->number))
        (void)cake__group_start_call(shard->executor.group, CAKE__GROUP_DELETE, cake__slice(NULL, 0), ignore_deletion,
                                     NULL);
}
