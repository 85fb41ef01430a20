/* gray.c injects gray failures. The node stays alive and responds to its peers, but its disk is full, hung or slow, or
 * its clock is wrong. */
#include "sim/chaos.h"
#include "sim/env/faults.h"

#define SLOW_DISK_MAX_MS 300u

static uint64_t draw_below(cake__trial_t *trial, uint64_t bound)
{
    return cake__below(trial, CAKE__TRIAL_DRAW_CHAOS, bound);
}

/* ---- Clocks ------------------------------------------------------------------------------------------------------ */

/* A clock that was a day ahead makes its node useless until the faults end, so a single fault never jumps that far. */
void cake__jump_clock(cake__trial_t *trial)
{
    cake__trial_node_t *node = trial->nodes[draw_below(trial, trial->node_count)];
    cake_env_t *env = cake__host_env(node->host);
    if (env == NULL)
        return;
    const int64_t most_ms = (int64_t)trial->plan.clock_offset_ms, most_ppm = (int64_t)trial->plan.clock_drift_ppm;
    const int64_t error_ms = (int64_t)cake__wall_ms(env) - (int64_t)cake__world_wall_ms(trial->world);
    int64_t new_error_ms = (int64_t)draw_below(trial, (uint64_t)most_ms * 2 + 1) - most_ms;
    if (!trial->plan.has_single_faults && draw_below(trial, 12) == 0)
        new_error_ms = draw_below(trial, 3) == 0 ? CAKE__DAY_MS : -CAKE__DAY_MS;
    trial->was_tomorrow |= new_error_ms == CAKE__DAY_MS;
    cake__note_of(node, CAKE__MARK_EVENT, "its clock jumps by %lld ms", (long long)(new_error_ms - error_ms));
    trial->result->jumps++;
    cake__host_jump_clock(node->host, new_error_ms - error_ms);
    cake__host_drift_clock(node->host, (int64_t)draw_below(trial, (uint64_t)most_ppm * 2 + 1) - most_ppm);
}

/* ---- Disks ------------------------------------------------------------------------------------------------------- */

void cake__heal_disk(cake__trial_node_t *node)
{
    if (node->disk.is_full)
        cake__host_record_fault(node->host, CAKE__FAULT_DISK);
    node->disk.is_full = false;
    node->disk.heals_ns = 0;
    cake__host_hang_disk(node->host, false);
    cake__host_slow_disk(node->host, 0);
}

/* The event is outdated if the disk has been healed earlier, or has had a longer fault since. */
static void on_healed(void *arg)
{
    cake__trial_node_t *node = arg;
    if (node->disk.heals_ns != cake__world_now_ns(node->trial->world))
        return;
    cake__note_of(node, CAKE__MARK_EVENT, "its disk is healthy again");
    cake__heal_disk(node);
}

static void heal_after(cake__trial_node_t *node, uint64_t duration_ms)
{
    cake__world_t *world = node->trial->world;
    node->disk.heals_ns = cake__max_u64(node->disk.heals_ns, cake__world_now_ns(world) + duration_ms * CAKE_NS_PER_MS);
    cake__world_at(world, node->disk.heals_ns, on_healed, node);
}

void cake__fill_disk_for(cake__trial_node_t *node, uint64_t duration_ms)
{
    cake__note_of(node, CAKE__MARK_EVENT, "its disk is full");
    node->trial->result->disk_errors++;
    node->disk.is_full = true;
    heal_after(node, duration_ms);
}

void cake__hang_disk_for(cake__trial_node_t *node, uint64_t duration_ms)
{
    cake__note_of(node, CAKE__MARK_EVENT, "its disk hangs");
    cake__host_hang_disk(node->host, true);
    heal_after(node, duration_ms);
}

static cake__trial_node_t *draw_healthy_disk(cake__trial_t *trial)
{
    cake__trial_node_t *node = cake__any_node(trial, CAKE__IS_UP);
    return node != NULL && node->disk.heals_ns == 0 ? node : NULL;
}

void cake__fill_disk(cake__trial_t *trial)
{
    cake__trial_node_t *node = draw_healthy_disk(trial);
    if (node != NULL)
        cake__fill_disk_for(node, 100 + draw_below(trial, trial->plan.full_len_ms));
}

void cake__hang_disk(cake__trial_t *trial)
{
    cake__trial_node_t *node = draw_healthy_disk(trial);
    if (node != NULL)
        cake__hang_disk_for(node, 100 + draw_below(trial, trial->plan.gray_len_ms));
}

void cake__slow_disk(cake__trial_t *trial)
{
    cake__trial_node_t *node = draw_healthy_disk(trial);
    if (node == NULL)
        return;
    const uint64_t delay_ms = 5 + draw_below(trial, SLOW_DISK_MAX_MS);
    cake__note_of(node, CAKE__MARK_EVENT, "each access to its disk takes %u ms", (unsigned)delay_ms);
    cake__host_slow_disk(node->host, delay_ms * CAKE_NS_PER_MS);
    heal_after(node, 100 + draw_below(trial, trial->plan.gray_len_ms));
}
