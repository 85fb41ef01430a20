/* move_events.c tells the server about the moves of sharded keyspaces, for its list of recent events. */
#include "cluster/cluster.h"
#include "cluster/operations/for_server.h"
#include "store/sharding/shards.h"

typedef struct {
    cake_node_t *node;
    cake__moves_fn fn;
    void *arg;
} request_t;

static int take_moves(void *arg)
{
    const request_t *request = arg;
    const cake_store_t *store = cake__cluster_parts(request->node).store;
    for (cake__sharded_t *keyspace = store != NULL ? store->sharded : NULL; keyspace != NULL;
         keyspace = keyspace->next) {
        if (keyspace->moves.started + keyspace->moves.ended == 0)
            continue;
        unsigned running = 0;
        for (unsigned i = 0; i < keyspace->definition.shard_count; i++)
            running += keyspace->shards[i].layout.phase != CAKE__SHARD_STABLE;
        request->fn(request->arg, keyspace->definition.name, keyspace->moves.started, keyspace->moves.ended, running);
        keyspace->moves = (struct cake__move_counts){0};
    }
    return 0;
}

int cake__cluster_take_moves(cake_node_t *node, cake__moves_fn fn, void *arg)
{
    return cake__node_call(node, take_moves, &(request_t){node, fn, arg});
}
