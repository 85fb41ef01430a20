/* bucket_sizes.c measures the buckets of a shard for the planner (balance.h). The leader walks a database in small
 * steps whenever its size has changed, so writes pay nothing for the sizes.
 *
 *      weights   for each bucket that has one: varint database * CAKE__BUCKETS + bucket | varint weight */
#include "resp/modes/consistent/leader/runner.h"

#define CHANGE_PARTS 32u /* A database is weighed again when its size has changed by this fraction. */
#define PAUSE_MS     1000u
#define PAUSE_KEYS   250u    /* The pause after a walk grows by 1 ms for this many keys. */
#define ROUTINE_MS   300000u /* Keys can move between buckets without changing the size. */

/* Returns the next database to weigh, or CAKE_REDIS_DBS_MAX. */
static unsigned find_due_db(const cake__shard_state_t *shard_state, uint64_t now_ns)
{
    const cake__size_scan_t *size_scan = &shard_state->size_scan;
    if (now_ns < size_scan->next_ns || shard_state->stored.foreign_dbs != 0)
        return CAKE_REDIS_DBS_MAX;
    for (unsigned i = 1; i <= CAKE_REDIS_DBS_MAX; i++) {
        const unsigned db = (size_scan->db + i) % CAKE_REDIS_DBS_MAX;
        const uint64_t bytes = shard_state->dataset->dbs[db]->bytes, earlier = size_scan->db_bytes[db];
        const uint64_t change = bytes > earlier ? bytes - earlier : earlier - bytes;
        if ((shard_state->sharded_dbs >> db & 1) != 0 &&
            (change > cake__max_u64(earlier / CHANGE_PARTS, CAKE__WEIGHT_BYTES) ||
             (earlier != 0 && now_ns - size_scan->weighed_ns[db] > ROUTINE_MS * CAKE_NS_PER_MS)))
            return db;
    }
    return CAKE_REDIS_DBS_MAX;
}

bool cake__size_scan_is_due(const cake__shard_state_t *shard_state, uint64_t now_ns)
{
    return shard_state->size_scan.bucket_bytes != NULL || find_due_db(shard_state, now_ns) < CAKE_REDIS_DBS_MAX;
}

static void finish_walk(cake__shard_state_t *shard_state, uint64_t now_ns)
{
    cake__size_scan_t *size_scan = &shard_state->size_scan;
    const unsigned db = size_scan->db;
    const cake__database_t *database = shard_state->dataset->dbs[db];
    if (size_scan->weights[db] == NULL)
        size_scan->weights[db] = cake__malloc(shard_state->maps.alloc, sizeof(cake__bucket_weights_t));
    for (unsigned bucket = 0; size_scan->weights[db] != NULL && bucket < CAKE__BUCKETS; bucket++)
        size_scan->weights[db]->of[bucket] =
            cake__bucket_set_has(&size_scan->owned, bucket)
                ? (uint32_t)cake__min_u64(1 + size_scan->bucket_bytes[bucket] / CAKE__WEIGHT_BYTES, UINT32_MAX)
                : 0;
    size_scan->weighed_ns[db] = now_ns;
    size_scan->next_ns = now_ns + (PAUSE_MS + database->objects.count / PAUSE_KEYS) * CAKE_NS_PER_MS;
    cake__free(shard_state->maps.alloc, size_scan->bucket_bytes);
    size_scan->bucket_bytes = NULL;
}

void cake__size_scan_step(cake__runner_t *runner)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    cake__size_scan_t *size_scan = &shard_state->size_scan;
    const uint64_t now_ns = runner->context.phase.now_ns;
    if (!shard_state->is_valid || !cake__size_scan_is_due(shard_state, now_ns))
        return;
    if (size_scan->bucket_bytes == NULL) {
        if ((size_scan->bucket_bytes = cake__calloc(shard_state->maps.alloc, CAKE__BUCKETS, sizeof(uint64_t))) == NULL)
            return;
        size_scan->db = find_due_db(shard_state, now_ns);
        size_scan->cursor = 0;
        size_scan->owned = cake__buckets_of(&shard_state->maps, size_scan->db, shard_state->number);
        size_scan->db_bytes[size_scan->db] = shard_state->dataset->dbs[size_scan->db]->bytes;
    }
    cake__key_walk_t walk =
        cake__key_table_walk(&shard_state->dataset->dbs[size_scan->db]->objects, size_scan->cursor, CAKE__HASH_END);
    size_t cost = 0;
    for (const cake__object_t *object; (object = cake__key_table_next(&walk)) != NULL;) {
        if (cost >= shard_state->walked_keys && walk.hash >= size_scan->cursor)
            return;
        size_scan->bucket_bytes[cake__bucket_of(cake__object_key(object))] += cake__object_bytes(object);
        size_scan->cursor = (uint64_t)walk.hash + 1;
        cost += 1 + cake__object_key(object).len / 64;
    }
    finish_walk(shard_state, now_ns);
}

void cake__size_scan_reset(cake__shard_state_t *shard_state)
{
    cake__weights_free(shard_state->size_scan.weights, shard_state->maps.alloc);
    cake__free(shard_state->maps.alloc, shard_state->size_scan.bucket_bytes);
    shard_state->size_scan = (cake__size_scan_t){.db = 0};
}

/* A database this small may never be walked, but all its buckets are light. If their weights stayed unknown, the
 * planner would assume that an empty shard is as full as the others. Without a map, no shard owns a bucket yet. */
static bool is_small(const cake__shard_state_t *shard_state, unsigned db)
{
    return (shard_state->sharded_dbs >> db & 1) != 0 && shard_state->maps.dbs[db] != NULL &&
           shard_state->dataset->dbs[db]->bytes <= CAKE__WEIGHT_BYTES;
}

void cake__weights_encode(const cake__shard_state_t *shard_state, cake__buf_t *out)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const cake__bucket_weights_t *weights = shard_state->size_scan.weights[db];
        const bool are_light = is_small(shard_state, db);
        for (unsigned bucket = 0; (are_light || weights != NULL) && bucket < CAKE__BUCKETS; bucket++) {
            const uint32_t weight = are_light ? 1 : weights->of[bucket];
            if (weight == 0 || !cake__shard_state_owns(shard_state, db, bucket))
                continue;
            cake__put_varint(out, db * CAKE__BUCKETS + bucket);
            cake__put_varint(out, weight);
        }
    }
}

void cake__weights_merge(cake__bucket_weights_t **weights, const cake_alloc_t *alloc, cake_slice_t encoded)
{
    for (cake__reader_t reader = cake__reader(encoded.data, encoded.len); cake__reader_left(&reader) > 0;) {
        const uint64_t place = cake__get_at_most(&reader, CAKE_REDIS_DBS_MAX * CAKE__BUCKETS - 1);
        const uint64_t weight = cake__get_at_most(&reader, UINT32_MAX);
        cake__bucket_weights_t **of_db = &weights[place / CAKE__BUCKETS];
        if (reader.err != 0 || (*of_db == NULL && (*of_db = cake__calloc(alloc, 1, sizeof **of_db)) == NULL))
            return;
        (*of_db)->of[place % CAKE__BUCKETS] = (uint32_t)weight;
    }
}

void cake__weights_free(cake__bucket_weights_t **weights, const cake_alloc_t *alloc)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        cake__free(alloc, weights[db]);
        weights[db] = NULL;
    }
}
