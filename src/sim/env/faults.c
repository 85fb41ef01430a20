/* faults.c keeps the record of faults.h. A time in that record is the end of the latest fault plus one, so that the
 * time 0 means that no fault has happened. */
#include "sim/env/world.h"

static void extend(uint64_t *ends_ns, uint64_t until_ns)
{
    *ends_ns = cake__max_u64(*ends_ns, until_ns + 1);
}

static bool is_of_links(cake__fault_class_t fault)
{
    return fault >= CAKE__FAULT_NETWORK;
}

static cake__sim_link_t *link_of(const cake__host_t *from, const cake__host_t *to)
{
    return cake__sim_link(from->world, from->number, to->number);
}

void cake__sim_record_fault(cake__host_t *from, const cake__host_t *to, cake__fault_class_t fault, uint64_t until_ns)
{
    extend(is_of_links(fault) ? &link_of(from, to)->fault_ends_ns[fault - CAKE__FAULT_NETWORK]
                              : &from->fault_ends_ns[fault],
           until_ns);
}

void cake__host_record_fault(cake__host_t *host, cake__fault_class_t fault)
{
    CAKE_ASSERT(!is_of_links(fault));
    cake__sim_record_fault(host, host, fault, host->world->now_ns);
}

bool cake__sim_strikes(cake__host_t *from, const cake__host_t *to, cake__draw_t draw, double rate,
                       cake__fault_class_t fault)
{
    cake__world_t *world = from->world;
    const uint32_t victim = world->options.faults.victim;
    if (!(rate > 0) || (victim != 0 && victim != from->number && victim != to->number) ||
        !cake__sim_happens(world, draw, rate))
        return false;
    cake__sim_record_fault(from, to, fault, world->now_ns);
    return true;
}

static bool is_lasting(const cake__host_t *host, cake__fault_class_t fault)
{
    if (fault == CAKE__FAULT_SKEW)
        return cake__sim_is_skewed(host);
    if (host->env == NULL)
        return false;
    if (fault == CAKE__FAULT_DISK)
        return host->is_disk_hung || host->disk_delay_ns != 0;
    return fault == CAKE__FAULT_CLOCK ? host->wall_offset_ms != 0 || host->drift_ppm != 0
                                      : fault == CAKE__FAULT_HOST && (host->is_paused || host->event_cost_ns != 0);
}

bool cake__host_has_had_fault(const cake__host_t *host, cake__fault_class_t fault, uint64_t since_ns)
{
    CAKE_ASSERT(!is_of_links(fault));
    return host->fault_ends_ns[fault] > since_ns || is_lasting(host, fault);
}

void cake__host_inherit_faults(cake__host_t *host, const cake__host_t *former)
{
    memcpy(host->fault_ends_ns, former->fault_ends_ns, sizeof host->fault_ends_ns);
    for (cake__fault_class_t fault = 0; !is_of_links(fault); fault++) {
        if (is_lasting(former, fault))
            cake__host_record_fault(host, fault);
    }
}

static bool has_direction_had_fault(const cake__host_t *from, const cake__host_t *to, cake__fault_class_t fault,
                                    uint64_t since_ns)
{
    const cake__sim_link_t *link = link_of(from, to);
    const bool is_limited = from->env != NULL && to->env != NULL && cake__sim_is_limited(from, to);
    return link->fault_ends_ns[fault - CAKE__FAULT_NETWORK] > since_ns ||
           (fault == CAKE__FAULT_NETWORK && (link->is_cut || link->extra_latency_ns != 0 || is_limited));
}

bool cake__link_has_had_fault(const cake__host_t *a, const cake__host_t *b, cake__fault_class_t fault,
                              uint64_t since_ns)
{
    CAKE_ASSERT(is_of_links(fault));
    return has_direction_had_fault(a, b, fault, since_ns) || has_direction_had_fault(b, a, fault, since_ns);
}

bool cake__world_has_had_fault(const cake__world_t *world, cake__fault_class_t fault, uint64_t since_ns)
{
    for (uint32_t from = 0; from < world->host_count; from++) {
        if (!is_of_links(fault) && cake__host_has_had_fault(world->hosts[from], fault, since_ns))
            return true;
        for (uint32_t to = 0; is_of_links(fault) && to < world->host_count; to++) {
            if (has_direction_had_fault(world->hosts[from], world->hosts[to], fault, since_ns))
                return true;
        }
    }
    return false;
}
