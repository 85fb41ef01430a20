/* Checker "clock": the stamps that a client gets from one node grow, across restarts too. A write is above all stamps
 * that this run of the node had told its client before. The clock of a node is never behind what is on its disk. */
#include "sim/sim.h"
#include "store/documents/lane.h"

void cake__check_clock(cake__trial_t *trial, const cake__op_t *op)
{
    cake__trial_node_t *node = op->node;
    bool is_write = op->kind == CAKE__OP_PUT || op->kind == CAKE__OP_DEL;
    if (op->timestamp == 0)
        return;
    if (is_write && op->timestamp <= op->node_floor && !node->has_lost_disk)
        cake__violation(trial, "clock", "operation %u got timestamp %llx, but node %u had already issued %llx",
                        op->number, (unsigned long long)op->timestamp, node->id, (unsigned long long)op->node_floor);
    /* A clock that is a day behind refuses the stamps of today, and nothing is promised about reads of such writes. */
    cake_env_t *env = cake__host_env(node->host);
    if (!is_write && (env == NULL || cake_hlc_unix_ms(op->timestamp) > cake__wall_ms(env) + CAKE_CLOCK_MAX_DRIFT_MS))
        return;
    /* The stamp of a forwarded write is not on the disk of this node, which may forget it in a restart. */
    cake_hlc_t *floor = is_write && cake__writer_of(op) == node ? &node->write_floor : &node->read_floor;
    *floor = cake__max_u64(*floor, op->timestamp);
}

/* Stamps that an application takes grow, too. Only those below the bound on disk are sure to be exceeded after a
 * crash. */
void cake__check_now(cake__trial_node_t *node)
{
    cake_hlc_t stamp = cake_node_now(node->node);
    if (stamp != 0 && stamp <= node->now_floor && !node->has_lost_disk)
        cake__violation(node->trial, "clock", "node %u issued timestamp %llx, but had already issued %llx", node->id,
                        (unsigned long long)stamp, (unsigned long long)node->now_floor);
    if (stamp < node->store->lanes->clock_bound)
        node->now_floor = cake__max_u64(node->now_floor, stamp);
}

/* A write comes to the node's disk: what the node writes next must be ordered after it. */
void cake__check_followed(cake__trial_node_t *node, cake_hlc_t stamp)
{
    if (node->store == NULL)
        return; /* the node is starting, and loads this later */
    cake_hlc_t last = cake_clock_last(cake_node_clock(node->node));
    if (stamp > last)
        cake__violation(node->trial, "clock", "node %u wrote timestamp %llx, but its clock is only at %llx", node->id,
                        (unsigned long long)stamp, (unsigned long long)last);
}
