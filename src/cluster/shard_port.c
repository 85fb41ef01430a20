/* shard_port.c keeps the port of shard_port.h in an extension of the node. */
#include "cluster/shard_port.h"

#define EXTENSION "datacake.shard-port"

static int start_extension(cake_node_t *node, void *arg)
{
    return 0;
}

static void stop_extension(cake_node_t *node, void *arg, cake_event_fn stopped, void *stopped_arg)
{
    cake__free(node->alloc, arg);
    stopped(stopped_arg);
}

int cake__shard_port_set(cake_node_t *node, cake__shard_port_t port)
{
    static const cake_extension_t extension = {EXTENSION, start_extension, stop_extension};
    cake__shard_port_t *stored = cake__node_extension_arg(node, EXTENSION);
    if (stored != NULL)
        *stored = port;
    if (stored != NULL || port.ops == NULL)
        return 0;
    if (cake__node_is_stopping(node))
        return CAKE_ECLOSED;
    if ((stored = cake__memdup(node->alloc, &port, sizeof port)) == NULL)
        return CAKE_ENOMEM;
    const int err = cake_node_add_extension(node, &extension, stored);
    if (err != 0)
        cake__free(node->alloc, stored);
    return err;
}

cake__shard_port_t cake__shard_port(cake_node_t *node)
{
    const cake__shard_port_t *stored = cake__node_extension_arg(node, EXTENSION);
    return stored != NULL ? *stored : (cake__shard_port_t){NULL};
}
