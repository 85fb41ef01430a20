/* The last round: once everything is mended and all replicas are equal, clients on all nodes read, put, read, delete
 * and read again, at every level. Nothing is wrong any more, so each level has to be reached within the time of one
 * call. The other checkers go on, without their excuses for faults. This finds registries that differ for ever, and
 * replicas that are counted but no longer exist. */
#include "sim/sim.h"
#include "sim/workloads/store_shards.h"

#include <stdio.h>

#define LEVELS    (CAKE_ALL + 1u)
#define STALE_NS  (20 * CAKE__SECOND_NS) /* for so long there may be old connections that lead nowhere */
#define WAYS_MOST 6u /* of a call, one way each: to connect, to ask, to hear of another registry, and back */

void cake__last_begin(cake__trial_t *trial)
{
    /* What was acknowledged may be lost with a disk. The floors of all replicas are those of majority 0. */
    for (uint32_t keyspace = 0; keyspace < trial->plan.keyspaces && !cake__do_levels_hold(trial); keyspace++) {
        for (uint32_t majority = cake__do_quorums_hold(trial, keyspace); majority <= trial->plan.data_centers;
             majority++)
            memset(cake__floor_of(trial, majority, (size_t)keyspace * trial->plan.keys), 0,
                   trial->plan.keys * sizeof *trial->floors);
    }
    trial->is_last_round = true;
}

/* Asks at each level on some node, and on each node at some level. */
void cake__last_step(cake__trial_t *trial, int step)
{
    static const cake__op_kind_t kinds[CAKE__LAST_STEPS] = {CAKE__OP_GET_AT, CAKE__OP_PUT, CAKE__OP_GET_AT,
                                                            CAKE__OP_DEL, CAKE__OP_GET_AT};
    uint64_t first = cake__below(trial, CAKE__TRIAL_DRAW_LAST, trial->node_count);
    uint32_t count = trial->node_count > LEVELS ? trial->node_count : LEVELS;
    trial->step_op = trial->op_count;
    for (uint32_t i = 0; i < count; i++) {
        cake__op_t *op = cake__op_new(trial, trial->nodes[(first + i) % trial->node_count]);
        op->kind = (uint8_t)kinds[step];
        op->level = (uint8_t)(i % LEVELS);
        op->keyspace = (uint16_t)cake__below(trial, CAKE__TRIAL_DRAW_LAST, trial->plan.keyspaces);
        op->keys[op->count++] = (uint16_t)cake__below(trial, CAKE__TRIAL_DRAW_LAST, trial->plan.keys);
        cake__op_ask(op);
    }
}

static bool is_late(const cake__op_t *op)
{
    const bool is_late_forward =
        op->err == CAKE_EUNCERTAIN || op->err == CAKE_EBUSY ||
        (op->err == CAKE_ENOTENOUGHNODES && op->done_ns - op->issued_ns >= op->trial->plan.timeout_ms * CAKE_NS_PER_MS);
    return op->err == CAKE_ECONSISTENCY || op->err == CAKE_ETIMEDOUT || (is_late_forward && !cake__has_run_locally(op));
}

/* During a move, the current and the next replicas count together for the levels one to three. */
static bool has_met_move(const cake__op_t *op)
{
    if (op->trial->shards == NULL)
        return false;
    const cake__observed_shard_t *shard = cake__shard_of_key(op->trial, op->keyspace, op->keys[0]);
    unsigned voters = 0;
    for (size_t i = 0; i < CAKE__TRIAL_NODES_MAX; i++)
        voters += shard->voter_until_ns[i] >= op->issued_ns;
    return voters > shard->space->replicas || shard->layout.count > shard->space->replicas;
}

static bool is_as_it_should(const cake__op_t *op)
{
    const cake__trial_t *trial = op->trial;
    uint32_t replicas = trial->shards != NULL ? trial->shards->spaces[op->keyspace].replicas : trial->node_count;
    bool has_others = op->level > CAKE_THREE || op->level < replicas;
    uint64_t ways = trial->plan.has_fetches ? WAYS_MOST * LEVELS : trial->shards != NULL ? 2 * WAYS_MOST : WAYS_MOST;
    bool has_room = trial->plan.queue_bytes == 0; /* else some writes wait for a session */
    bool has_time = has_room && trial->plan.timeout_ms * CAKE_NS_PER_MS > ways * trial->plan.latency_max_ns;
    if (op->err == CAKE_EBUSY && trial->plan.pending_bytes != 0)
        return true; /* all come at once, which may be too many */
    const bool is_ok = op->err == 0 || (op->err == CAKE_ENOTFOUND && op->kind == CAKE__OP_GET_AT);
    if (!has_others)
        return op->err == CAKE_ENOTENOUGHNODES || (is_ok && has_met_move(op)) ||
               (trial->shards != NULL && is_late(op) && !has_time);
    return is_ok || (is_late(op) && !has_time);
}

bool cake__is_step_over(cake__trial_t *trial, char *why, size_t size)
{
    bool may_be_late = cake__world_now_ns(trial->world) < trial->calm_since_ns + STALE_NS;
    trial->is_step_late = false;
    for (uint32_t i = trial->step_op; i < trial->op_count; i++) {
        const cake__op_t *op = trial->ops[i];
        const char *level = cake_consistency_name((cake_consistency_t)op->level);
        if (op->state == CAKE__OP_PENDING) {
            snprintf(why, size, "operation %u at %s has not completed", (unsigned)i, level);
            return false;
        }
        if (is_as_it_should(op))
            continue;
        /* A forwarded request can share a connection attempt that has started during the faults. */
        const bool is_unreachable = op->err == CAKE_ENOTENOUGHNODES && !cake__has_run_locally(op);
        const bool is_excused = may_be_late && (is_late(op) || is_unreachable);
        trial->is_step_late |= is_excused;
        if (!is_excused)
            cake__violation(trial, "levels", "operation %u at %s on node %u returned %s although there was no fault", i,
                            level, op->node_id, op->err == 0 ? "ok" : cake_err_name(op->err));
    }
    return true;
}
