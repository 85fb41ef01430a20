/* sharded_caches.c caches a key, and checks that PING follows the invalidation of an acknowledged write.
 *
 * A second client writes that key together with a key in another slot. The owner of the cached key may have only
 * prepared that write when its client gets the reply, so the caching client sends PING at that very moment. The read
 * has the number n, and its PING n + 1. */
#include "sim/waivers.h"
#include "sim/workloads/sharded.h"

#define POLL_NS (100 * CAKE_NS_PER_MS)

static cake__demand_t make_request(cake__spread_verb_t verb, uint32_t target)
{
    return (cake__demand_t){.kind = CAKE__DEMAND_SPREAD, .verb = verb, .target = target};
}

static void send_write(void *arg)
{
    cake__pipeline_t *cache = arg;
    cake__consistent_run_t *run = cache->run;
    if (cache->is_closed || run->trial->is_over)
        return;
    if (cache->next == cache->first)
        cake__world_at(run->trial->world, cake__world_now_ns(run->trial->world) + POLL_NS, send_write, cache);
    else if (run->trial->is_chaotic && cake__may_send_more(run))
        (void)cake__send_alone(run, cake__draw_member(run->trial, CAKE__TRIAL_DRAW_WORKLOAD),
                               make_request(CAKE__WRITE_CACHED, cache->first), CAKE__PATIENCE_MS);
}

/* Without an acknowledged write, the client gives up before it has sent PING. */
void cake__start_cache(cake__consistent_run_t *run, cake__trial_node_t *node)
{
    cake__pipeline_t *cache = cake__pipeline_new(run, node);
    (void)cake__pipeline_add(cache, make_request(CAKE__READ_CACHED, cache->first));
    cake__pipeline_hold(cache);
    (void)cake__pipeline_add(cache, make_request(CAKE__PING_CACHED, cache->first));
    cake__pipeline_send(cache, CAKE__PATIENCE_MS / 3);
    send_write(cache);
}

void cake__add_cache_commands(cake__pipeline_t *pipeline, cake__demand_t *demand)
{
    const unsigned tag = pipeline->run->sharded->salt + (unsigned)demand->target;
    if (demand->verb == CAKE__READ_CACHED) {
        cake__pipeline_command(pipeline, "HELLO 3");
        cake__pipeline_command(pipeline, "CLIENT TRACKING ON");
        cake__pipeline_command(pipeline, "GET cached%u", tag);
        demand->replies_before = 2;
    } else if (demand->verb == CAKE__WRITE_CACHED) {
        cake__pipeline_command(pipeline, "MSET uncached%u 1 cached%u 1", tag, tag);
    } else {
        cake__pipeline_command(pipeline, "PING");
    }
}

static cake__pipeline_t *find_cache(cake__consistent_run_t *run, uint32_t first)
{
    CAKE__PIPELINES_FOR_EACH(pipeline, run)
    {
        if (pipeline->first == first)
            return pipeline;
    }
    CAKE_ASSERT(false);
    return NULL;
}

/* Without memory, CLIENT TRACKING may have failed. */
void cake__check_cache_reply(cake__consistent_run_t *run, const cake__demand_t *demand)
{
    cake__pipeline_t *cache = find_cache(run, demand->target);
    const cake__needs_t needs = cake__needs_of_demand(run, run->demands[demand->target]);
    if (demand->verb == CAKE__WRITE_CACHED && !cache->is_closed)
        cake__pipeline_resume(cache);
    if (demand->verb == CAKE__PING_CACHED && run->demands[demand->target]->outcome == CAKE__DEMAND_SUCCEEDED)
        (void)cake__demand_require(run, demand->number, cache->has_push || cake__excuse_error(&needs, CAKE__BY_ALLOC),
                                   "has replied before the invalidation of an acknowledged write");
}
