#include "sim/env/world.h"

void cake__world_record_fault(cake__world_t *world, cake__fault_class_t fault)
{
    world->fault_ends_ns[fault] = world->now_ns + 1;
}

void cake__sim_record_silent_break(cake__world_t *world)
{
    cake__world_record_fault(world, CAKE__FAULT_NETWORK);
    world->silent_breaks_end_ns = world->now_ns + 1;
}

bool cake__world_has_had_silent_break(const cake__world_t *world, uint64_t since_ns)
{
    return world->silent_breaks_end_ns > since_ns;
}

/* Split reads and duplicate datagrams are no faults, because a healthy network has them too. The draw for a crash
 * only selects its kind. */
void cake__sim_record_draw(cake__world_t *world, cake__draw_t draw)
{
    if (draw == CAKE__DRAW_ALLOC)
        cake__world_record_fault(world, CAKE__FAULT_ALLOC);
    else if (draw == CAKE__DRAW_CLOCK_JUMP)
        cake__world_record_fault(world, CAKE__FAULT_CLOCK);
    else if (draw == CAKE__DRAW_LANE_STALL)
        cake__world_record_fault(world, CAKE__FAULT_HOST);
    else if (draw != CAKE__DRAW_SEGMENT && draw != CAKE__DRAW_DUPLICATE && draw != CAKE__DRAW_CRASH)
        cake__world_record_fault(world, CAKE__FAULT_NETWORK);
}

bool cake__sim_has_broken_link(const cake__world_t *world)
{
    for (size_t i = 0; world->links != NULL && i < (size_t)world->link_stride * world->link_stride; i++) {
        if (world->links[i].is_cut || world->links[i].extra_latency_ns != 0)
            return true;
    }
    return false;
}

static bool is_affected(const cake__host_t *host, cake__fault_class_t fault)
{
    if (host->env == NULL)
        return false;
    if (fault == CAKE__FAULT_NETWORK)
        return host->line_out.bytes_per_s != 0;
    return fault == CAKE__FAULT_CLOCK ? host->wall_offset_ms != 0 || host->drift_ppm != 0
                                      : fault == CAKE__FAULT_HOST && (host->is_paused || host->event_cost_ns != 0);
}

bool cake__world_has_had_fault(const cake__world_t *world, cake__fault_class_t fault, uint64_t since_ns)
{
    if (world->fault_ends_ns[fault] > since_ns)
        return true;
    for (uint32_t i = 0; i < world->host_count; i++) {
        if (is_affected(world->hosts[i], fault))
            return true;
    }
    return fault == CAKE__FAULT_NETWORK && cake__sim_has_broken_link(world);
}
