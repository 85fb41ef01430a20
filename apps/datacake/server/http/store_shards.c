/* http/store_shards.c implements http/store_shards.h. */
#include "server/http/store_shards.h"

static void on_surveyed(int err, cake_shards_t *shards, void *arg)
{
    request_t *request = arg;
    request->own = shards;
    request_done(&(cake_result_t){.err = err}, request);
}

bool store_shards_await(request_t *request)
{
    if (request->is_started || cake_store_shard_count(request->http->options.store, NULL) == 0)
        return false;
    request_suspend(request);
    const int err = cake_cluster_shards_async(request->http->options.node, on_surveyed, request);
    if (err != 0)
        request_not_started(request, err);
    return true;
}

void store_shards_end(request_t *request)
{
    cake_shards_free(request->own);
}

static json_t *describe_nodes(const cake_shard_nodes_t *nodes)
{
    json_t *ids = json_array();
    for (size_t i = 0; i < nodes->count; i++)
        json_array_append_new(ids, json_integer(nodes->ids[i]));
    return ids;
}

static json_t *describe_shard(const cake_shard_status_t *shard, size_t number)
{
    static const char *const states[] = {[CAKE_SHARD_HEALTHY] = "healthy",
                                         [CAKE_SHARD_UNDER_REPLICATED] = "under_replicated",
                                         [CAKE_SHARD_UNAVAILABLE] = "unavailable",
                                         [CAKE_SHARD_LOADING] = "loading",
                                         [CAKE_SHARD_LOST] = "lost"};
    static const char *const phases[] = {[CAKE_SHARD_STABLE] = "stable",
                                         [CAKE_SHARD_COPYING] = "copying",
                                         [CAKE_SHARD_JOINT] = "joint",
                                         [CAKE_SHARD_ERASING] = "erasing"};
    return json_pack("{s:i,s:[i,i],s:s,s:s,s:o,s:o,s:o,s:o,s:I,s:I,s:I,s:I}", "number", (int)number, "slots",
                     (int)shard->first_slot, (int)shard->last_slot, "state", states[shard->state], "phase",
                     phases[shard->phase], "replicas", describe_nodes(&shard->replicas), "missing",
                     describe_nodes(&shard->missing), "incoming", describe_nodes(&shard->incoming), "former",
                     describe_nodes(&shard->former), "documents", (json_int_t)shard->documents, "tombstones",
                     (json_int_t)shard->tombstones, "bytes", (json_int_t)shard->bytes, "copied_bytes",
                     (json_int_t)shard->copied_bytes);
}

static json_t *describe_keyspace(const cake_sharded_keyspace_t *keyspace)
{
    json_t *shards = json_array();
    for (size_t i = 0; i < keyspace->shard_count; i++)
        json_array_append_new(shards, describe_shard(keyspace->shards[i], i));
    json_t *data_centers = json_object();
    for (size_t i = 0; i < keyspace->data_center_count; i++)
        json_object_set_new(data_centers, keyspace->data_centers[i].name,
                            json_integer(keyspace->data_centers[i].replicas));
    return json_pack("{s:s,s:i,s:o,s:b,s:b,s:I,s:I,s:I,s:o}", "name", keyspace->name, "replicas",
                     (int)keyspace->replicas, "data_centers", data_centers, "resizing", keyspace->is_resizing,
                     "deleted", keyspace->is_deleted, "documents", (json_int_t)keyspace->documents, "tombstones",
                     (json_int_t)keyspace->tombstones, "bytes", (json_int_t)keyspace->bytes, "shards", shards);
}

static json_t *describe_host(const cake_shard_host_t *host)
{
    return json_pack("{s:i,s:b,s:i,s:I,s:I,s:b,s:b,s:I,s:b,s:b}", "id", (int)host->node_id, "responded",
                     host->has_responded, "shards", (int)host->shards, "documents", (json_int_t)host->documents,
                     "capacity_bytes", (json_int_t)host->capacity_bytes, "full", host->is_full, "leaving",
                     host->is_leaving, "bytes", (json_int_t)host->bytes, "lacks_room", host->lacks_room,
                     "failing_service", host->declined_keyspaces > 0);
}

json_t *store_shards_describe(const cake_shards_t *shards)
{
    json_t *keyspaces = json_array(), *nodes = json_array();
    for (size_t i = 0; shards != NULL && i < shards->keyspace_count; i++)
        json_array_append_new(keyspaces, describe_keyspace(shards->keyspaces[i]));
    for (size_t i = 0; shards != NULL && i < shards->host_count; i++)
        json_array_append_new(nodes, describe_host(shards->hosts[i]));
    return json_pack("{s:b,s:o,s:o}", "moves_pending", shards != NULL && shards->has_pending_moves, "keyspaces",
                     keyspaces, "nodes", nodes);
}
