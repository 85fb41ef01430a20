/* admission.c ends the preparation of a node. for_server.h declares the function. */
#include "cluster/cluster.h"
#include "cluster/for_server.h"
#include "store/store.h"

static int admit_peers(void *arg)
{
    cake_node_t *node = arg;
    cake_store_t *store = cake__cluster_parts(node).store;
    CAKE_ASSERT(node->is_preparing);
    if (store == NULL || cake__node_is_stopping(node))
        return CAKE_ECLOSED;
    node->is_extending = true; /* The service of the store must last until the store has handed over its writes. */
    const int err = cake__store_admit_peers(store);
    node->is_extending = false;
    return err;
}

int cake__cluster_admit_peers(cake_node_t *node)
{
    return cake__node_call(node, admit_peers, node);
}
