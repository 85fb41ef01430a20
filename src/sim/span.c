/* Observes the clocks and the state of a node at both ends of a request (model.h). */
#include "sim/model.h"

#include "sim/needs.h"
#include "store/replicas/features.h"

/* The end of the faults sets every wall clock to the true time, which is one more jump. */
static uint64_t count_jumps(const cake__trial_t *trial)
{
    return trial->result->jumps + ((trial->plan.kinds & CAKE_SIM_CLOCK) != 0 && trial->calm_since_ns != 0);
}

static void observe_wall_clock(cake__span_t *span, const cake__trial_node_t *node)
{
    const cake__trial_t *trial = node->trial;
    cake_env_t *env = cake__host_env(node->host);
    /* A clock that is ahead can make another node expire a key early. */
    const uint64_t skew_ms = (trial->plan.kinds & CAKE_SIM_CLOCK) == 0 ? 0 : 2 * trial->plan.clock_offset_ms + 1000;
    const uint64_t now_ms = env == NULL || span->jumps != count_jumps(trial) ? 0 : cake__wall_ms(env);
    span->from_ms = cake__min_u64(span->from_ms, now_ms);
    span->to_ms = cake__max_u64(span->to_ms, cake__max_u64(now_ms, cake__world_wall_ms(trial->world)) + skew_ms);
    if (trial->was_tomorrow && !span->is_final)
        span->to_ms = CAKE__NEVER_MS - 1;
}

static void observe_wall_clocks(cake__span_t *span, const cake__trial_node_t *node)
{
    observe_wall_clock(span, node);
    for (uint32_t i = 0; span->is_forwarded && i < node->trial->node_count; i++)
        observe_wall_clock(span, node->trial->nodes[i]);
}

void cake__span_begin(cake__span_t *span, const cake__trial_node_t *node, uint64_t event)
{
    cake__needs_observe(node->trial);
    *span = (cake__span_t){.node_id = node->id,
                           .starts = node->starts,
                           .asked_ns = cake__world_now_ns(node->trial->world),
                           .asked = event,
                           .least = cake_clock_last(cake_node_clock(node->node)) + 1,
                           .most = UINT64_MAX,
                           .from_ms = UINT64_MAX,
                           .jumps = count_jumps(node->trial),
                           .is_forwarded = node->trial->shards != NULL,
                           .has_format_2 = cake__replicas_understand(node->store, CAKE__FEATURE_FORMAT_2)};
    observe_wall_clocks(span, node);
}

void cake__span_end(cake__span_t *span, const cake__trial_node_t *node, uint64_t event)
{
    const cake__trial_t *trial = node->trial;
    observe_wall_clocks(span, node);
    span->ended = event;
    span->has_restarted = node->starts != span->starts;
    span->has_only_format_2 = !trial->plan.has_versions && trial->result->joins + trial->result->disk_losses == 0;
    span->may_lose_writes = cake__may_lose_writes(trial);
    if (node->state != CAKE__IS_UP)
        return;
    span->most = cake_clock_last(cake_node_clock(node->node));
    span->has_format_2 &= cake__replicas_understand(node->store, CAKE__FEATURE_FORMAT_2);
}
