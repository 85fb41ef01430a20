/* lineage.c implements lineage.h. */
#include "store/sharding/lineage.h"

#include "store/documents/keyspace.h"

bool cake__shard_has_lineage(const cake__store_shard_t *shard)
{
    return shard->copy_state == CAKE__COPY_CURRENT && shard->store->sharding->stored_version >= shard->layout.lineage;
}

bool cake__shard_is_set_aside(const cake__store_shard_t *shard)
{
    return shard->copy_state == CAKE__COPY_OUTDATED && shard->layout.loss_ms != 0 && !shard->held->is_erasing &&
           cake_orswot_live(shard->held->set) > 0;
}

void cake__lineage_follow(cake__store_shard_t *shard, const cake__layout_t *next)
{
    if (next->lineage != shard->layout.lineage && cake__shard_has_copy(shard))
        shard->copy_state = CAKE__COPY_OUTDATED;
}

bool cake__lineages_need_storing(cake_store_t *store)
{
    if (cake__shards_are_steady(store))
        return false;
    bool is_needed = false;
    for (size_t number = 0; number < store->sharding->shard_count; number++) {
        cake__store_shard_t *shard = store->sharding->shards[number];
        if (shard->copy_state == CAKE__COPY_OUTDATED && !cake__shard_has_copy(shard))
            shard->copy_state = CAKE__COPY_ERASED;
        is_needed |= shard->copy_state > CAKE__COPY_OUTDATED;
    }
    return is_needed;
}

void cake__lineages_encode(cake_store_t *store, cake__buf_t *out)
{
    for (size_t number = 0; number < store->sharding->shard_count; number++) {
        cake__store_shard_t *shard = store->sharding->shards[number];
        CAKE_ASSERT(shard->copy_state == CAKE__COPY_CURRENT || shard->own == 0);
        if (shard->copy_state == CAKE__COPY_OUTDATED)
            cake__put_string(out, cake__slice_str(shard->name));
        else if (shard->copy_state == CAKE__COPY_ERASED)
            shard->copy_state = CAKE__COPY_UNMARKING;
    }
}

void cake__lineages_stored(cake_store_t *store, int err)
{
    store->documents->shard_changes++; /* This node reports an epoch only when its plan is stored. */
    for (size_t number = 0; number < store->sharding->shard_count; number++) {
        cake__store_shard_t *shard = store->sharding->shards[number];
        if (shard->copy_state == CAKE__COPY_UNMARKING)
            shard->copy_state = err == 0 ? CAKE__COPY_CURRENT : CAKE__COPY_ERASED;
        if (shard->layout.lineage != 0 && shard->own == 0 && cake__layout_find(&shard->layout, store->node->id) != 0)
            cake__shard_take_role(shard);
    }
}

static int on_meta(void *store, cake_slice_t name, cake_slice_t value)
{
    cake__reader_t reader = cake__reader(value.data, value.len);
    if (!cake__slice_equal(name, cake__slice_str(CAKE__OUTDATED_META)))
        return 0;
    while (reader.err == 0 && cake__reader_left(&reader) > 0) {
        cake__store_shard_t *shard = cake__shard_named(store, cake__get_string(&reader, CAKE_KEYSPACE_NAME_MAX));
        if (shard != NULL)
            shard->copy_state = CAKE__COPY_OUTDATED;
    }
    return reader.err != 0 ? CAKE_ECORRUPT : 0;
}

/* The stored plan was new to this process, but the copies without a mark belong to its lineages. */
int cake__lineages_load(cake_store_t *store)
{
    const cake__store_sharding_t *sharding = store->sharding;
    for (size_t number = 0; number < sharding->shard_count; number++)
        sharding->shards[number]->copy_state = CAKE__COPY_CURRENT;
    const int err = store->storage->ops->metas(store->storage, 0, cake__slice_str(CAKE__OUTDATED_META), on_meta, store);
    for (size_t number = 0; number < sharding->shard_count; number++)
        cake__shard_take_role(sharding->shards[number]);
    return err;
}
