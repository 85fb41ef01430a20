/* sizes.c implements sizes.h. */
#include "store/sharding/sizes.h"

#include "store/documents/lane.h"
#include "store/replicas/features.h"
#include "store/replicas/peers.h"
#include "store/sharding/levels.h"
#include "store/wire/wire.h"

#define SIZES_META "sizes"
#define STALL_MS   2000u
#define TOLERANCE  16u

/* ---- The table --------------------------------------------------------------------------------------------------- */

static void put_table(const cake_store_t *store, cake__buf_t *out)
{
    for (size_t number = 0; number < store->sharding->shard_count; number++) {
        const cake__store_shard_t *shard = store->sharding->shards[number];
        if (shard->index == 0) {
            cake__put_string(out, cake__slice_str(shard->keyspace->definition.name));
            cake__put_varint(out, shard->keyspace->definition.shard_count);
        }
        cake__put_varint(out, shard->size.time_ms);
        if (shard->size.time_ms != 0)
            cake__put_varint(out, shard->size.documents);
    }
}

/* The later size wins, because a planner that has been down may never have seen the shard's last size. */
static int merge_table(cake_store_t *store, cake__reader_t *reader)
{
    while (reader->err == 0 && cake__reader_left(reader) > 0) {
        cake__sharded_t *keyspace = cake__sharded_find(store, cake__get_string(reader, CAKE__SHARDED_NAME_MAX));
        const uint64_t count = cake__get_varint(reader);
        const bool is_known = keyspace != NULL && keyspace->definition.shard_count == count;
        for (uint64_t i = 0; i < count && reader->err == 0; i++) {
            cake__shard_size_t size = {.time_ms = cake__get_varint(reader)};
            size.documents = size.time_ms != 0 ? cake__get_varint(reader) : 0;
            if (!is_known || reader->err != 0 || size.time_ms <= keyspace->shards[i].size.time_ms)
                continue;
            keyspace->shards[i].size = size;
            store->sharding->sizes->serial++;
        }
    }
    return reader->err;
}

/* A minority of the voters may lack documents, so its reports can only raise a known size. */
static void measure(cake__store_shard_t *shard, size_t number, const cake__store_survey_t *survey)
{
    const cake__layout_t *layout = &shard->layout;
    cake__members_t heard = 0;
    uint64_t documents = 0;
    for (unsigned i = 0; i < layout->count; i++) {
        const cake__copy_report_t *copy =
            cake__survey_copy(cake__survey_node(survey, layout->members[i].node_id), number);
        if (copy == NULL || copy->epoch != layout->epoch || !cake__members_have(cake__layout_counted(layout), i))
            continue;
        heard |= 1u << i;
        documents = cake__max_u64(documents, copy->live);
    }
    const uint64_t known = shard->size.documents, tolerance = known / TOLERANCE;
    const bool has_grown = documents > known && documents - known > tolerance;
    const bool has_shrunk = documents < known - tolerance || shard->size.time_ms == 0;
    if (!has_grown && !(has_shrunk && heard != 0 && cake__shard_suffices(shard, CAKE_QUORUM, heard)))
        return;
    shard->size = (cake__shard_size_t){
        .documents = documents, .time_ms = cake__max_u64(cake__wall_ms(shard->store->env), shard->size.time_ms + 1)};
    shard->store->sharding->sizes->serial++;
}

/* ---- Sending ----------------------------------------------------------------------------------------------------- */

/* A peer with an older plan has skipped the keyspaces that it does not know. */
static void on_sent(cake_reply_t *reply, void *arg)
{
    cake__peer_t *peer = arg;
    cake_store_t *store = peer->store;
    cake__reader_t reader;
    cake__hail_t hail;
    peer->sharding.is_sending_sizes = false;
    if (cake__open_answer(store, peer->node_id, reply, &reader, &hail) != 0 ||
        cake__get_varint(&reader) < store->sharding->version)
        peer->sharding.sizes_serial = 0;
    cake_reply_free(reply);
}

static bool lacks_table(const cake__peer_t *peer)
{
    return peer->sharding.sizes_serial != peer->store->sharding->sizes->serial && !peer->sharding.is_sending_sizes &&
           peer->has_store && cake__peer_is_there(peer) && cake__peer_understands(peer, CAKE__FEATURE_LINEAGES);
}

void cake__sizes_share(cake_store_t *store, const cake__store_survey_t *survey)
{
    cake__sizes_t *sizes = store->sharding->sizes;
    for (size_t number = 0; number < store->sharding->shard_count; number++)
        measure(store->sharding->shards[number], number, survey);
    if (cake__now_ns(store->env) < sizes->send_ns)
        return;
    cake__buf_t out = {.alloc = store->alloc};
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (!lacks_table(peer))
            continue;
        if (out.len == 0) {
            cake__put_hail(store, &out);
            put_table(store, &out);
            sizes->send_ns = cake__deadline_ns(store->env, CAKE__SIZES_MS);
        }
        const cake_slice_t body = cake__buf_slice(&out);
        if (out.err != 0 ||
            cake__store_call_moving(store, peer->node_id, "sizes", &body, 1, STALL_MS, on_sent, peer, NULL) != 0)
            continue;
        peer->sharding.is_sending_sizes = true;
        peer->sharding.sizes_serial = sizes->serial;
    }
    cake__buf_free(&out);
}

void cake__handle_sizes(cake_rpc_call_t *call, void *arg)
{
    cake_store_t *store = arg;
    cake__reader_t reader;
    cake__hail_t hail;
    cake__buf_t out = {.alloc = store->alloc};
    int err = cake__open_request(store, call, &reader, &hail);
    if (err == 0 && merge_table(store, &reader) != 0)
        err = CAKE_EPARSE;
    cake__put_hail(store, &out);
    cake__put_varint(&out, store->sharding->version);
    cake__end_request(call, err, &out);
}

/* ---- Storing ----------------------------------------------------------------------------------------------------- */

typedef struct {
    cake__task_t task;
    cake_store_t *store;
    cake_meta_write_t meta;
    cake__buf_t table;
    uint64_t serial;
} table_write_t;

static void on_stored(cake__task_t *task, int err)
{
    table_write_t *write = CAKE_CONTAINER_OF(task, table_write_t, task);
    cake_store_t *store = write->store;
    if (err == 0)
        store->sharding->sizes->stored_serial = write->serial;
    store->sharding->sizes->store_ns = cake__deadline_ns(store->env, CAKE__SIZES_MS);
    cake__buf_free(&write->table);
    cake__free(store->alloc, write);
}

void cake__sizes_store(cake_store_t *store)
{
    cake__sizes_t *sizes = store->sharding->sizes;
    if (sizes->stored_serial == sizes->serial || cake__now_ns(store->env) < sizes->store_ns ||
        store->state != CAKE__STORE_RUNNING || cake__lanes_refuse(store))
        return;
    table_write_t *write = cake__malloc(store->alloc, sizeof *write);
    if (write == NULL)
        return;
    *write = (table_write_t){.store = store, .table.alloc = store->alloc, .serial = sizes->serial};
    put_table(store, &write->table);
    if (write->table.err != 0) {
        on_stored(&write->task, write->table.err);
        return;
    }
    write->meta = (cake_meta_write_t){cake__slice_str(SIZES_META), cake__buf_slice(&write->table)};
    write->task = (cake__task_t){
        .finish = on_stored, .metas = &write->meta, .meta_count = 1, .is_apart = true, .may_overdraw = true};
    sizes->store_ns = CAKE_NEVER;
    cake__lane_submit(&store->lanes->all[0], &write->task);
}

/* A damaged table only leaves sizes unknown, and must not keep the node from starting. */
static int on_meta(void *store, cake_slice_t name, cake_slice_t value)
{
    cake__reader_t reader = cake__reader(value.data, value.len);
    if (cake__slice_equal(name, cake__slice_str(SIZES_META)))
        (void)merge_table(store, &reader);
    return 0;
}

int cake__sizes_load(cake_store_t *store)
{
    const int err = store->storage->ops->metas(store->storage, 0, cake__slice_str(SIZES_META), on_meta, store);
    store->sharding->sizes->stored_serial = store->sharding->sizes->serial;
    return err;
}
