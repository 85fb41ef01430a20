/* health_node.c checks the node itself and its Redis port. */
#include "cluster/health.h"

void cake__health_check_node(cake__checkup_t *checkup)
{
    if (cake_node_is_duplicate(checkup->node))
        cake__checkup_deny(checkup, CAKE__NOT_SERVING, CAKE_EDUPLICATE,
                           "another process has this node's id: stop one of the two processes");
}

void cake__health_check_port(cake__checkup_t *checkup)
{
    const cake__health_t *health = checkup->health;
    if (health->port_facts == NULL)
        return;
    const cake__port_facts_t facts = health->port_facts(health->port);
    if (facts.misconfigured_dbs != 0)
        cake__checkup_deny(checkup, CAKE__NOT_SERVING, CAKE_ECONFLICT,
                           "Redis database %d has another mode on other nodes; start all nodes with the same "
                           "--redis-db flags",
                           __builtin_ctzll(facts.misconfigured_dbs));
    if (facts.is_leaderless)
        cake__checkup_deny(checkup, CAKE__NOT_SERVING, CAKE_ENOTENOUGHNODES,
                           "the consistent Redis databases have no leader that this node can reach; start the missing "
                           "nodes, or run datacake doctor");
    else if (facts.misses_notifications)
        cake__checkup_report(
            checkup,
            (cake__problem_t){"notifications_missing", CAKE_SEVERITY_WARNING, CAKE__NOT_SERVING, CAKE_ENOTENOUGHNODES},
            "Node %u does not receive the notifications of the consistent Redis databases, so its "
            "blocked, subscribed and caching clients miss changes.\n"
            "Check the network between node %u and the voters.",
            checkup->node->id, checkup->node->id);
}
