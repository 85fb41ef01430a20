/* marks.c implements marks.h. */
#include "store/sharding/marks.h"

#include "base/bits.h"

static const struct cake__marked_keyspace *find(const cake__shard_marks_t *marks,
                                                const cake__planned_keyspace_t *keyspace)
{
    for (unsigned i = 0; i < marks->keyspace_count; i++) {
        if (marks->keyspaces[i].created == keyspace->created && marks->keyspaces[i].count == keyspace->shard_count)
            return &marks->keyspaces[i];
    }
    return NULL;
}

bool cake__marks_have(const cake__shard_marks_t *marks, const cake__planned_keyspace_t *keyspace, unsigned index)
{
    const struct cake__marked_keyspace *marked = find(marks, keyspace);
    CAKE_ASSERT(index < keyspace->shard_count);
    return marked != NULL && cake__bits_have(marks->bits, marked->first + index);
}

void cake__marks_set(cake__shard_marks_t *marks, const cake__planned_keyspace_t *keyspace, unsigned index, bool is_set)
{
    const struct cake__marked_keyspace *marked = find(marks, keyspace);
    CAKE_ASSERT(index < keyspace->shard_count);
    if (marked == NULL && is_set && marks->keyspace_count < CAKE__PLAN_KEYSPACES_MAX &&
        marks->bit_count + keyspace->shard_count <= CAKE__PLAN_SHARDS_MAX) {
        marks->keyspaces[marks->keyspace_count] =
            (struct cake__marked_keyspace){keyspace->created, marks->bit_count, keyspace->shard_count};
        marked = &marks->keyspaces[marks->keyspace_count++];
        marks->bit_count += keyspace->shard_count;
    }
    if (marked != NULL)
        cake__bits_set(marks->bits, marked->first + index, is_set);
}
