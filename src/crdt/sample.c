/* sample.c implements sample.h by stratified sampling. The records are divided into equal runs in the order of their
 * blocks, and the sample has one record of each run. */
#include "crdt/sample.h"

#include "base/random.h"
#include "crdt/set.h"
#include "crdt/table_internal.h"

typedef struct {
    uint64_t records, seed;
    size_t count, limit;
    uint64_t rank; /* The next record of the sample has this position among all records. */
} choice_t;

static void choose_rank(choice_t *choice)
{
    const uint64_t first = choice->count * choice->records / choice->limit;
    const uint64_t end = (choice->count + 1) * choice->records / choice->limit;
    choice->rank =
        choice->count == choice->limit ? UINT64_MAX : first + cake__mix64(choice->seed + first) % (end - first);
}

/* The first record of the block has this rank. */
static void take_from_block(choice_t *choice, const cake__block_t *block, uint64_t rank, cake_id_t *ids)
{
    const uint64_t end = rank + block->present;
    for (uint32_t position = 0; choice->rank < end && position < block->shape.capacity; position++) {
        if (!cake__block_is_present(block, position) || rank++ != choice->rank)
            continue;
        cake__id_from_pair(cake__block_id(block, position), &ids[choice->count++]);
        choose_rank(choice);
    }
}

size_t cake__orswot_sample(const cake_orswot_t *set, cake_id_t *ids, size_t limit)
{
    const cake__table_t *table = &set->table;
    choice_t choice = {.records = table->live + table->tombstones, .seed = table->fingerprint};
    choice.limit = (size_t)cake__min_u64(limit, choice.records);
    if (choice.limit == 0)
        return 0;
    choose_rank(&choice);
    uint64_t rank = 0;
    for (const cake__shard_t *shard = table->shards; shard < table->shards + table->shard_count; shard++) {
        for (uint32_t entry = 0; entry < shard->count; entry++) {
            const cake__block_t *block = cake__shard_block(table, shard, entry);
            take_from_block(&choice, block, rank, ids);
            rank += block->present;
        }
    }
    return choice.count;
}
