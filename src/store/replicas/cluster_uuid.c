/* cluster_uuid.c makes the store a holder of the cluster's identity. */
#include "store/replicas/cluster_uuid.h"

#include "store/documents/lane.h"
#include "store/replicas/peers.h"

typedef struct {
    cake__task_t task;
    cake_node_t *node;
    cake_meta_write_t meta;
    cake__buf_t bytes;
    uint64_t version;
} identity_write_t;

static void free_write(identity_write_t *write)
{
    cake__buf_free(&write->bytes);
    cake__free(write->node->alloc, write);
}

static void on_written(cake__task_t *task, int err)
{
    identity_write_t *write = CAKE_CONTAINER_OF(task, identity_write_t, task);
    cake__identity_saved(write->node, CAKE__HOLDER_STORE, write->version, err);
    free_write(write);
}

static int save(void *holder)
{
    cake_store_t *store = holder;
    identity_write_t *write = cake__calloc(store->alloc, 1, sizeof *write);
    if (write == NULL)
        return CAKE_ENOMEM;
    write->node = store->node;
    cake__buf_init(&write->bytes, store->alloc);
    write->version = cake__identity_snapshot(store->node, &write->bytes);
    if (write->bytes.err != 0) {
        free_write(write);
        return CAKE_ENOMEM;
    }
    write->meta = (cake_meta_write_t){cake__slice_str(CAKE__CLUSTER_META), cake__buf_slice(&write->bytes)};
    write->task = (cake__task_t){
        .finish = on_written, .metas = &write->meta, .meta_count = 1, .is_apart = true, .may_overdraw = true};
    cake__lane_submit(&store->lanes->all[0], &write->task);
    return 0;
}

static bool has_documents(void *store)
{
    cake_store_stats_t stats;
    return cake_store_stats(store, &stats) != 0 || stats.keyspaces > 0;
}

static bool has_member(void *store, uint16_t node_id)
{
    const cake__peer_t *peer = cake__peer_find(store, node_id);
    return peer != NULL && peer->is_replica;
}

static int on_meta(void *out, cake_slice_t name, cake_slice_t value)
{
    return cake__slice_equal(name, cake__slice_str(CAKE__CLUSTER_META)) ? cake__identity_decode(value, out) : 0;
}

int cake__identity_read_meta(cake_storage_t *storage, cake__identity_t *out)
{
    out->uuid = (cake__uuid_t){{0}};
    const int err = storage->ops->metas(storage, 0, cake__slice_str(CAKE__CLUSTER_META), on_meta, out);
    return err == 0 && !cake__uuid_is_set(&out->uuid) ? CAKE_ENOTFOUND : err;
}

int cake__store_load_identity(cake_store_t *store)
{
    static const cake__holder_ops_t ops = {.kind = CAKE__HOLDER_STORE,
                                           .extension = CAKE__STORE_EXTENSION,
                                           .name = "document storage",
                                           .save = save,
                                           .has_documents = has_documents,
                                           .has_member = has_member};
    cake__identity_t stored;
    const int err = cake__identity_read_meta(store->storage, &stored);
    if (err != 0 && err != CAKE_ENOTFOUND)
        return err;
    return cake__identity_load(store->node, &ops, err == 0 ? &stored : NULL, false);
}
