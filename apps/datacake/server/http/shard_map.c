/* http/shard_map.c implements shard_map.h. */
#include "server/http/shard_map.h"

static void add_nodes(text_t *out, const char *name, const uint16_t *node_ids, size_t count)
{
    text_printf(out, ",\"%s\":[", name);
    for (size_t i = 0; i < count; i++)
        text_printf(out, "%s%u", i > 0 ? "," : "", node_ids[i]);
    text_add(out, "]");
}

httpd_next_t shard_map_get(request_t *request)
{
    cake_store_t *store = request->http->options.store;
    cake_shard_map_t *map = NULL;
    uint32_t first = 0;
    int err = 0;
    if (request->key_len > 0)
        err = cake_store_shard_of(store, request->keyspace, cake_key_bytes(request->key, request->key_len), &first);
    if (err == 0)
        err = cake_store_shard_map(store, request->keyspace, &map);
    if (err != 0)
        return request_error(request, err, NULL);
    text_t out = TEXT_INIT(0);
    text_add(&out, "{\"shards\":[");
    for (size_t i = first; i < map->shard_count && (i == first || request->key_len == 0); i++) {
        const cake_shard_route_t *route = map->shards[i];
        text_printf(&out, "%s{\"shard\":%zu,\"local\":%s", i > first ? "," : "", i, route->is_local ? "true" : "false");
        add_nodes(&out, "live", route->node_ids, route->live_count);
        add_nodes(&out, "down", route->node_ids + route->live_count, route->count - route->live_count);
        text_add(&out, "}");
    }
    text_add(&out, "]}\n");
    cake_shard_map_free(map);
    return request_text(request, 200, "application/json", &out);
}
