/* sharded_moves.c orders moves as an outdated planner would, because the real planner needs only a few moves in a run.
 * That planner then has to restore the balance.
 *
 * Moves and locks are short, so random requests and faults would seldom meet them. A series of *probes* therefore
 * follows each order. A probe sends requests, and may inject a fault while a shard holds a lock. */
#include "sim/workloads/sharded.h"

#include "resp/modes/consistent/control/control.h"
#include "store/frontend.h"

#define PROBES      40u
#define ANNOUNCE_NS (1500 * CAKE_NS_PER_MS) /* The planner also waits until all nodes know a new shard. */

static uint32_t draw_below(const cake__consistent_run_t *run, uint64_t bound)
{
    return cake__consistent_below(run, bound);
}

/* Most of these faults outlast the patience of a lock. */
static void aim_fault(cake__consistent_run_t *run, cake__trial_node_t *node)
{
    const uint32_t choice = draw_below(run, 3), duration_ms = 500 + draw_below(run, 4000);
    if (!cake__is_fault_due(run->trial))
        return;
    run->sharded->aimed_faults_left--;
    if (choice == 0)
        cake__chaos_crash(node);
    else if (choice == 1)
        cake__chaos_pause(node, duration_ms);
    else
        cake__chaos_isolate(node, duration_ms);
}

void cake__aim_at_locks(cake__consistent_run_t *run)
{
    const cake__shard_t *leaders[CAKE__LEADERS_MAX];
    if (run->sharded->aimed_faults_left == 0 || draw_below(run, 32) != 0)
        return;
    for (size_t i = cake__list_leaders(run, leaders); i-- > 0;) {
        if (leaders[i]->runner->shard_state.prepared_by_id.count > 0) {
            aim_fault(run, cake__draw_member(run->trial, CAKE__TRIAL_DRAW_WORKLOAD));
            return;
        }
    }
}

static void on_probe(void *arg)
{
    cake__consistent_run_t *run = arg;
    cake__trial_t *trial = run->trial;
    const cake__shard_t *leaders[CAKE__LEADERS_MAX];
    cake__trial_node_t *victim = NULL;
    bool is_moving = false;
    if (!trial->is_chaotic || cake__has_failed(trial))
        return;
    for (size_t i = cake__list_leaders(run, leaders); i-- > 0;) {
        const cake__shard_state_t *shard_state = &leaders[i]->runner->shard_state;
        is_moving |= shard_state->outflow.move.id != 0 || shard_state->bucket_lock != NULL;
        if (shard_state->bucket_lock != NULL && draw_below(run, 6) == 0)
            victim = trial->nodes[leaders[i]->consistent->store->node->id - 1];
        else if (shard_state->prepared_by_id.count > 0 && draw_below(run, 32) == 0)
            victim = cake__draw_member(trial, CAKE__TRIAL_DRAW_WORKLOAD);
    }
    if (is_moving)
        cake__check_owners(run);
    if (is_moving && run->bursts_left > 0 && cake__may_send_more(run) && draw_below(run, 3) == 0)
        cake__send_any(run, cake__draw_member(trial, CAKE__TRIAL_DRAW_WORKLOAD), CAKE__PATIENCE_MS);
    if (victim != NULL && run->sharded->aimed_faults_left > 0)
        aim_fault(run, victim);
    const uint64_t delay_ns = draw_below(run, 3 * trial->plan.latency_max_ns + (is_moving ? 0 : 10 * CAKE_NS_PER_MS));
    if (--run->sharded->probes_left > 0)
        cake__world_at(trial->world, cake__world_now_ns(trial->world) + delay_ns, on_probe, run);
}

static bool may_receive(const cake__consistent_t *consistent, const cake__planned_shard_t *planned)
{
    const cake__shard_t *shard = cake__shards_find(consistent, planned->number);
    return planned->number == CAKE__HOME || (shard != NULL && planned->report.quorum > planned->member_count / 2u &&
                                             cake__now_ns(consistent->store->env) >= shard->attached_ns + ANNOUNCE_NS);
}

void cake__order_random_move(cake__consistent_run_t *run, cake__trial_node_t *node)
{
    const cake__consistent_t *consistent = &run->ports[node->id - 1]->consistent;
    const cake__sharding_t *sharding = &consistent->sharding;
    cake__planned_move_t move = {.db = draw_below(run, 3) == 0 ? run->sharded->cell_db : 0};
    if (run->sharded->swaps && draw_below(run, 2) == 0)
        move.db = run->sharded->swapped_dbs[draw_below(run, 2)];
    if ((sharding->plan.wanted_dbs >> move.db & 1) == 0)
        return;
    const unsigned first = draw_below(run, CAKE__BUCKETS), count = 1 + draw_below(run, CAKE__BUCKETS / 2);
    const uint16_t owner = cake__bucket_owner(&sharding->maps, move.db, first);
    cake__shard_t *source = cake__shards_find(consistent, owner);
    move.target = draw_below(run, sharding->plan.count);
    const cake__planned_shard_t *target = &sharding->plan.shards[move.target];
    if (source == NULL || target->number == owner || !may_receive(consistent, target))
        return;
    for (unsigned i = 0; i < count; i++) {
        if (cake__bucket_owner(&sharding->maps, move.db, (first + i) % CAKE__BUCKETS) == owner)
            cake__bucket_set_add(&move.buckets, (first + i) % CAKE__BUCKETS);
    }
    cake__note_of(node, CAKE__MARK_EVENT,
                  "orders a move from shard %u to shard %u: %u buckets of database %u from %u on", owner,
                  target->number, cake__bucket_set_count(&move.buckets), move.db, first);
    cake__shard_survey(source, &move);
    if (run->sharded->probes_left == 0)
        cake__world_at(run->trial->world, cake__world_now_ns(run->trial->world), on_probe, run);
    run->sharded->probes_left = PROBES;
}
