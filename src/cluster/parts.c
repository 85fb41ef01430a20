/* parts.c finds the store, the registers and the groups among the extensions of a node. */
#include "cluster/cluster.h"
#include "group/group.h"
#include "register/registers.h"
#include "store/frontend.h"

/* The argument of each extension begins with the public handle. */
cake__cluster_parts_t cake__cluster_parts(cake_node_t *node)
{
    return (cake__cluster_parts_t){.store = cake__node_extension_arg(node, CAKE__STORE_EXTENSION),
                                   .registers = cake__node_extension_arg(node, CAKE__REGISTERS),
                                   .groups = cake__node_extension_arg(node, CAKE__GROUPS)};
}

bool cake__node_publishes(cake_node_t *node, uint16_t node_id, const char *name)
{
    char value[1];
    size_t len = sizeof value;
    return cake_node_published(node, node_id, name, value, &len) != CAKE_ENOTFOUND;
}
