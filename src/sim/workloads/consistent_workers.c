/* consistent_workers.c lets several clients block on one list, and checks which of them a push serves.
 *
 * The list receives only one push, so no later change can make up for a lost wake-up. */
#include "sim/workloads/consistent.h"

#include <stdio.h>

#define WORKERS_MAX 4u

static cake__demand_t *demand_of(const cake__pipeline_t *pipeline)
{
    return pipeline->run->demands[pipeline->first];
}

/* The network may have lost the reply to a client, so the function asks the node. The port of a node that is
 * stopping may already be freed. */
static bool is_blocked(const cake__pipeline_t *worker)
{
    cake__resp_server_t *port = worker->run->ports[worker->node->id - 1];
    char name[16];
    if (worker->node->state != CAKE__IS_UP || port == NULL || worker->is_closed ||
        demand_of(worker)->kind != CAKE__DEMAND_WAIT)
        return false;
    snprintf(name, sizeof name, "%u", (unsigned)worker->first);
    CAKE_LIST_FOR_EACH(link, &port->context.sessions)
    {
        const cake__session_t *session = CAKE_CONTAINER_OF(link, cake__session_t, link);
        if (strcmp(session->name, name) == 0)
            return session->waiter.state != CAKE__WAITER_IDLE;
    }
    return false;
}

static bool are_colleagues(const cake__pipeline_t *a, const cake__pipeline_t *b)
{
    return demand_of(a)->kind == CAKE__DEMAND_WAIT && demand_of(b)->kind == CAKE__DEMAND_WAIT &&
           demand_of(a)->target == demand_of(b)->target;
}

/* Records which workers are blocked, and returns whether the workload may send another request. */
static bool observe_workers(const cake__pipeline_t *first)
{
    cake__consistent_run_t *run = first->run;
    CAKE__PIPELINES_FOR_EACH(worker, run)
    {
        if (are_colleagues(first, worker) && demand_of(worker)->blocked_tick == 0 && is_blocked(worker))
            demand_of(worker)->blocked_tick = ++run->ticks;
    }
    return run->trial->is_chaotic && cake__may_send_more(run);
}

static cake__pipeline_t *send_request(cake__consistent_run_t *run, cake__trial_node_t *node, cake__demand_t demand,
                                      uint64_t patience_ms)
{
    return cake__send_alone(run, node != NULL ? node : cake__draw_member(run->trial, CAKE__TRIAL_DRAW_WORKLOAD), demand,
                            patience_ms);
}

static void add_worker(void *arg)
{
    const cake__pipeline_t *first = arg;
    cake__consistent_run_t *run = first->run;
    if (observe_workers(first))
        (void)send_request(run, cake__consistent_below(run, 4) == 0 ? NULL : first->node,
                           (cake__demand_t){.kind = CAKE__DEMAND_WAIT, .target = first->first}, 0);
}

static void push_elements(void *arg)
{
    const cake__pipeline_t *first = arg;
    cake__consistent_run_t *run = first->run;
    const uint32_t copies = 1 + cake__consistent_below(run, WORKERS_MAX - 1);
    if (observe_workers(first))
        (void)send_request(run, NULL,
                           (cake__demand_t){.kind = CAKE__DEMAND_WAKE, .target = first->first, .copies = copies},
                           CAKE__PATIENCE_MS);
}

/* Sometimes the first worker disconnects at about the time at which it is woken. */
void cake__start_workers(cake__consistent_run_t *run, cake__trial_node_t *node, uint64_t delay_ms)
{
    cake__world_t *world = run->trial->world;
    const uint64_t now_ns = cake__world_now_ns(world);
    const uint64_t patience_ms =
        cake__consistent_below(run, 3) == 0 ? delay_ms + 1 + cake__consistent_below(run, 30) : 0;
    cake__pipeline_t *first =
        send_request(run, node, (cake__demand_t){.kind = CAKE__DEMAND_WAIT, .target = run->demand_count}, patience_ms);
    for (uint32_t left = cake__consistent_below(run, WORKERS_MAX); left > 0; left--)
        cake__world_at(world, now_ns + cake__consistent_below(run, delay_ms + 1) * CAKE_NS_PER_MS, add_worker, first);
    cake__world_at(world, now_ns + delay_ms * CAKE_NS_PER_MS, push_elements, first);
}

/* A later worker that has never blocked may have taken its element in its first attempt. */
static void check_order(const cake__pipeline_t *blocked)
{
    const cake__demand_t *earlier = demand_of(blocked);
    CAKE__PIPELINES_FOR_EACH(worker, blocked->run)
    {
        const cake__demand_t *later = demand_of(worker);
        if (are_colleagues(blocked, worker) && worker->node == blocked->node && earlier->blocked_tick != 0 &&
            earlier->blocked_tick < later->sent_tick && later->blocked_tick != 0)
            (void)cake__demand_require(blocked->run, later->number, later->outcome != CAKE__DEMAND_SUCCEEDED,
                                       "was served before a client that had blocked earlier on its node");
    }
}

void cake__check_blocked_clients(cake__consistent_run_t *run, const cake__dataset_t *dataset)
{
    char key[32];
    CAKE__PIPELINES_FOR_EACH(worker, run)
    {
        if (!is_blocked(worker))
            continue;
        snprintf(key, sizeof key, "key%u", (unsigned)demand_of(worker)->target);
        (void)cake__demand_require(run, worker->first, cake__find_final_key(run, dataset, 0, key) == NULL,
                                   "is still blocked, although its list has an element");
        check_order(worker);
    }
}
