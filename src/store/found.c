/* found.c edits the metas of a restored store (found.h). */
#include "store/found.h"

#include "store/replicas/retire.h"
#include "store/sharding/records.h"
#include "store/store.h"

#include <stdio.h>

#define META_NAME_BYTES 256u

static int read_node_id(void *arg, cake_slice_t name, cake_slice_t value)
{
    cake__reader_t reader = cake__reader(value.data, value.len);
    (void)cake__get_u8(&reader);
    if (cake__slice_equal(name, cake__slice_str(CAKE__IDENTITY_META)))
        *(uint16_t *)arg = cake__get_u16(&reader);
    return 0;
}

static int find_node_id(cake_storage_t *storage, uint16_t *node_id)
{
    *node_id = 0;
    const int err = storage->ops->metas(storage, 0, cake__slice_str(CAKE__IDENTITY_META), read_node_id, node_id);
    return err == 0 && *node_id == 0 ? CAKE_ENOTFOUND : err;
}

int cake__store_check_stored(cake_storage_t *storage)
{
    uint16_t node_id;
    return find_node_id(storage, &node_id);
}

typedef struct {
    char own_entry[META_NAME_BYTES]; /* This meta stays, because it makes the node a replica. */
    cake__buf_t names;
    size_t count;
} peer_metas_t;

static int note_meta(void *arg, cake_slice_t name, cake_slice_t value)
{
    peer_metas_t *metas = arg;
    if (!cake__slice_equal(name, cake__slice_str(metas->own_entry))) {
        cake__put_string(&metas->names, name);
        metas->count++;
    }
    return metas->names.err;
}

static int erase_and_join(cake_storage_t *storage, const peer_metas_t *metas)
{
    cake__reader_t names = cake__reader(metas->names.data, metas->names.len);
    cake_meta_write_t *writes = cake__calloc(metas->names.alloc, metas->count + 3, sizeof *writes);
    if (writes == NULL)
        return CAKE_ENOMEM;
    for (size_t i = 0; i < metas->count; i++)
        writes[i].name = cake__get_string(&names, META_NAME_BYTES);
    writes[metas->count] = (cake_meta_write_t){cake__slice_str(CAKE_JOINED_META), cake__slice_str("\1")};
    writes[metas->count + 1].name = cake__slice_str(CAKE__RETIRED_META); /* A drain concerns only the old cluster. */
    writes[metas->count + 2].name = cake__slice_str(CAKE__RETIRING_META);
    const int err = storage->ops->write(storage, &(cake_batch_t){.metas = writes, .meta_count = metas->count + 3});
    cake__free(metas->names.alloc, writes);
    return err;
}

static int copy_plan(void *arg, cake_slice_t name, cake_slice_t value)
{
    cake__buf_t *bytes = arg;
    if (cake__slice_equal(name, cake__slice_str(CAKE__PLAN_META)))
        cake__put_bytes(bytes, value.data, value.len);
    return bytes->err;
}

static int read_plan(cake_storage_t *storage, cake__store_plan_t *plan)
{
    cake__buf_t bytes = {.alloc = &cake__libc_alloc};
    *plan = (cake__store_plan_t){0};
    int err = storage->ops->metas(storage, 0, cake__slice_str(CAKE__PLAN_META), copy_plan, &bytes);
    if (err == 0)
        err = cake__store_plan_decode(cake__buf_slice(&bytes), bytes.alloc, plan);
    cake__buf_free(&bytes);
    return err == CAKE_EPARSE ? CAKE_ECORRUPT : err;
}

int cake__store_find_plan(cake_storage_t *storage)
{
    cake__store_plan_t plan;
    const int err = read_plan(storage, &plan);
    const bool is_sharded = plan.keyspace_count > 0;
    cake__store_plan_free(&plan, &cake__libc_alloc);
    return err == 0 && !is_sharded ? CAKE_ENOTFOUND : err;
}

/* The keyspaces stay in the plan, so their names stay reserved. A shard without members serves nothing, and the node
 * erases its own copy of that shard. The target of an unfinished copy keeps its load. */
static int unplace_shards(cake_storage_t *storage, uint64_t stream)
{
    const uint64_t load = CAKE__LOAD_RESTORES | cake__load_of_backup(stream);
    cake__store_plan_t plan;
    cake__buf_t bytes = {.alloc = &cake__libc_alloc};
    int err = read_plan(storage, &plan);
    if (err == 0 && plan.version != 0) {
        plan.version++;
        for (cake__layout_t *layout = plan.layouts; layout < plan.layouts + plan.layout_count; layout++)
            *layout = (cake__layout_t){.epoch = plan.version, .load = layout->load != 0 ? layout->load : load};
        cake__store_plan_encode(&plan, &bytes);
        const cake_meta_write_t meta = {cake__slice_str(CAKE__PLAN_META), cake__buf_slice(&bytes)};
        err =
            bytes.err != 0 ? bytes.err : storage->ops->write(storage, &(cake_batch_t){.metas = &meta, .meta_count = 1});
    }
    cake__store_plan_free(&plan, bytes.alloc);
    cake__buf_free(&bytes);
    return err;
}

/* The prefixes are those of registry.c, contacts.c, features.c and settle.c. A store without a base counts by its
 * registry. */
int cake__store_found(cake_storage_t *storage, uint64_t stream)
{
    static const char *const prefixes[] = {"replica/", "contact/", "version/", "base", "loss"};
    peer_metas_t metas = {.names.alloc = &cake__libc_alloc};
    uint16_t node_id;
    int err = find_node_id(storage, &node_id);
    snprintf(metas.own_entry, sizeof metas.own_entry, "replica/%u", node_id);
    for (size_t i = 0; err == 0 && i < CAKE_COUNT_OF(prefixes); i++)
        err = storage->ops->metas(storage, 0, cake__slice_str(prefixes[i]), note_meta, &metas);
    if (err == 0)
        err = unplace_shards(storage, stream);
    if (err == 0)
        err = erase_and_join(storage, &metas);
    cake__buf_free(&metas.names);
    return err;
}
