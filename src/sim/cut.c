/* Faults that a workload makes itself. */
#include "sim/sim.h"

void cake_sim_cut_off(cake_sim_t *sim, uint16_t id, bool is_cut)
{
    if (id == 0 || id > cake_sim_node_count(sim)) {
        cake_sim_fail(sim, "workload", "there is no node %u to partition from the cluster", id);
        return;
    }
    uint32_t host = cake__host_number(sim->nodes[id - 1]->host);
    for (uint32_t other = 0; other < cake_sim_node_count(sim); other++) {
        if (other != id - 1u)
            cake__world_cut_both(sim->world, host, cake__host_number(sim->nodes[other]->host), is_cut);
    }
    sim->result->partitions += is_cut;
}
