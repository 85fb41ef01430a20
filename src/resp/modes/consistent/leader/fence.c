/* fence.c stores and enforces the fences that datacake/redis.h describes.
 *
 * One record of the hidden database holds the fences of all databases, in 8 bytes each. The record is empty unless a
 * fence is set. The body of an item has the expected and the desired value as varints, and the reply is a varint. */
#include "resp/modes/consistent/leader/for_server.h"
#include "resp/modes/consistent/leader/runner.h"

#define FENCE_BYTES sizeof(uint64_t)

/* The low bits of a fence are a stage of datacake convert. In this stage, all keys have moved to another mode. */
#define STAGE_BITS     7u
#define STAGE_EXPORTED 6u

static cake_slice_t read_fences(const cake__dataset_t *dataset)
{
    const cake__object_t *record =
        cake__dataset_find(dataset, CAKE__DATASET_META, cake__slice_str(CAKE__FENCES_RECORD));
    return record == NULL ? cake__slice(NULL, 0) : cake__object_string(record);
}

static uint64_t fence_of(cake_slice_t fences, unsigned db)
{
    return fences.len == CAKE__FENCES_BYTES
               ? cake__load_le((const uint8_t *)fences.data + db * FENCE_BYTES, FENCE_BYTES)
               : 0;
}

/* A database that has left the mode keeps its fence. */
void cake__fences_classify(const cake__dataset_t *dataset, uint32_t dbs, uint32_t *converting_dbs,
                           uint32_t *exported_dbs)
{
    const cake_slice_t fences = dataset == NULL ? cake__slice(NULL, 0) : read_fences(dataset);
    *converting_dbs = *exported_dbs = 0;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const uint64_t fence = (dbs >> db & 1) != 0 ? fence_of(fences, db) : 0;
        if ((fence & STAGE_BITS) == STAGE_EXPORTED)
            *exported_dbs |= 1u << db;
        else if (fence != 0 && !cake__is_load_fence(fence))
            *converting_dbs |= 1u << db;
    }
}

uint32_t cake__fences_find_loading(const cake__dataset_t *dataset)
{
    uint32_t dbs = 0;
    for (unsigned db = 0; dataset != NULL && db < CAKE_REDIS_DBS_MAX; db++)
        dbs |= (uint32_t)cake__is_load_fence(fence_of(read_fences(dataset), db)) << db;
    return dbs;
}

void cake__fences_load(cake__runner_t *runner)
{
    const cake_slice_t value = read_fences(runner->direct.dataset);
    if (value.len != CAKE__FENCES_BYTES && runner->context.fenced_dbs == 0)
        return;
    runner->context.fenced_dbs = 0;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        runner->fences[db] = fence_of(value, db);
        runner->context.fenced_dbs |= (uint32_t)(runner->fences[db] != 0) << db;
    }
}

static void store_fence(cake__runner_t *runner, unsigned changed_db, uint64_t fence)
{
    uint8_t value[CAKE__FENCES_BYTES];
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        cake__store_le(value + db * FENCE_BYTES, db == changed_db ? fence : runner->fences[db], FENCE_BYTES);
    const bool has_fences = fence != 0 || (runner->context.fenced_dbs & ~(1u << changed_db)) != 0;
    cake__raw_put(&runner->context.txn, cake__slice_str(CAKE__FENCES_RECORD),
                  cake__slice(value, has_fences ? sizeof value : 0));
}

void cake__fence_swap(cake__runner_t *runner, const cake__item_t *item)
{
    cake__reader_t reader = cake__reader(item->body.data, item->body.len);
    const uint64_t expected = cake__get_varint(&reader);
    const uint64_t desired = cake__get_varint(&reader);
    /* A sharded database cannot be closed to writes here, because its shards accept writes in their own logs. The
     * shards already have a load fence, and receive the next one with the catalog. A prepared swap may be about to
     * give the database to the shards. */
    const cake__shard_state_t *shard_state = &runner->shard_state;
    const uint32_t swapped_dbs = cake__shard_state_is_swapping(shard_state) ? shard_state->shard_lock->swapped_dbs : 0;
    const bool is_sharded = ((shard_state->sharded_dbs | swapped_dbs) >> item->db & 1) != 0;
    const bool is_allowed =
        desired == 0 || (cake__is_load_fence(expected) ? cake__is_same_load(expected, desired) : !is_sharded);
    if (reader.err == 0 && !runner->is_split && is_allowed && runner->fences[item->db] == expected &&
        desired != expected)
        store_fence(runner, item->db, desired);
}

static uint64_t presented_fence(const cake__runner_t *runner)
{
    return runner->session.conversion & ~CAKE__CONVERSION_BIT;
}

bool cake__fence_is_open(const cake__runner_t *runner, unsigned db)
{
    return runner->fences[db] == presented_fence(runner) && (runner->context.held_dbs >> db & 1) == 0;
}

bool cake__fence_admit(cake__resp_call_t *call, unsigned db)
{
    const cake__runner_t *runner = cake__runner_of(call);
    const uint32_t held_dbs = runner->context.held_dbs;
    /* A database that has left the mode keeps its fence, but has no keys that FLUSHALL could delete. */
    for (unsigned other = 0; call->command->role == ROLE_FLUSHALL && other < CAKE_REDIS_DBS_MAX; other++) {
        if (((runner->context.fenced_dbs | held_dbs) >> other & 1) != 0 && runner->context.dbs[other].exists)
            db = other;
    }
    if (cake__fence_is_open(runner, db) || !cake__needs_data(call->command) || call->command->role == ROLE_FUNCTION)
        return true;
    if (cake__is_load_fence(presented_fence(runner)))
        cake__reply_error(&call->reply, "LOADING another run of datacake restore has taken over database %u", db);
    else if (cake__is_load_fence(runner->fences[db]))
        cake__reply_error(&call->reply, "LOADING database %u " CAKE__NOT_LOADED, db);
    else
        cake__reply_error(&call->reply, "MISCONF database %u " CAKE__FENCED_PROBLEM, db);
    return false;
}
