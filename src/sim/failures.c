/* One failure alone, of those that docs/concepts/failures.md lists. Once all is mended and equal, one thing goes wrong,
 * and clients on all nodes write and read at every level, at once and some time later. Checker "failures": a level that
 * can do without what has failed is reached in the time of one call; any other call says that it was not. Then the
 * failure is mended, and a last round follows. */
#include "sim/chaos.h"
#include "sim/workloads/store_shards.h"

#include <stdio.h>

#define ONE_IN    4
#define LEVELS    (CAKE_ALL + 1u)
#define SLACK_NS  (1500 * CAKE_NS_PER_MS)
#define WAYS_MOST 12u /* between nodes, that a call takes, also if it has to ask another replica */

typedef enum {
    IS_DEAD,    /* a process is killed, or its machine */
    HANGS,      /* a node stands still */
    IS_CUT_OFF, /* a node, or a whole data centre */
    DISK_HANGS,
    DISK_IS_FULL,
    CLOCK_IS_BEHIND, /* by more than max_drift_ms */
    KIND_COUNT
} kind_t;

static const char *const kind_names[KIND_COUNT] = {"dies",       "hangs",        "is partitioned",
                                                   "disk hangs", "disk is full", "clock is behind"};

typedef struct {
    cake__trial_t *trial;
    kind_t kind;
    bool has_failed[CAKE__TRIAL_NODES_MAX]; /* per node: whether it is on the failing side */
} failure_t;

static uint64_t below(cake__trial_t *trial, uint64_t bound)
{
    return cake__below(trial, CAKE__TRIAL_DRAW_FAILURES, bound);
}

/* The most that a call may take. */
static uint64_t call_ns(const cake__trial_t *trial)
{
    return trial->plan.timeout_ms * CAKE_NS_PER_MS + SLACK_NS;
}

/* ---- what is to be expected ---------------------------------------------------------------------------------------*/

static bool is_write(const cake__op_t *op)
{
    return op->kind == CAKE__OP_PUT;
}

/* Whether node number `node` + 1 would answer this operation of another node. */
static bool answers(const failure_t *failure, const cake__op_t *op, uint32_t node)
{
    bool is_of_other_side = failure->has_failed[node] != failure->has_failed[op->node_id - 1];
    bool still_reads = failure->kind == DISK_IS_FULL || failure->kind == CLOCK_IS_BEHIND;
    return !is_of_other_side || (still_reads && !is_write(op));
}

static bool is_replica(const cake__op_t *op, uint32_t node)
{
    return cake__is_replica_of_key(op->trial->nodes[node], op->keyspace, op->keys[0]);
}

/* Whether more than half of the replicas in a data centre would answer. of: how many data centres there are; 1: all
 * replicas count as one. */
static bool has_majority(const failure_t *failure, const cake__op_t *op, uint32_t data_center, uint32_t of)
{
    uint32_t known = 0, there = 0;
    for (uint32_t i = 0; i < failure->trial->node_count; i++) {
        if ((of > 1 && failure->trial->nodes[i]->center != data_center) || !is_replica(op, i))
            continue;
        known++;
        there += answers(failure, op, i);
    }
    return known == 0 || there > known / 2;
}

static bool is_reachable(const failure_t *failure, const cake__op_t *op)
{
    const cake__trial_t *trial = failure->trial;
    uint32_t centers = trial->plan.data_centers, replicas = 0, there = 0;
    bool has_each = true;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        replicas += is_replica(op, i);
        there += is_replica(op, i) && answers(failure, op, i);
    }
    for (uint32_t i = 0; i < centers && i < trial->node_count; i++)
        has_each &= has_majority(failure, op, i, centers);
    switch ((cake_consistency_t)op->level) {
    case CAKE_QUORUM:
        return has_majority(failure, op, 0, 1);
    case CAKE_LOCAL_QUORUM:
        return has_majority(failure, op, op->center, centers);
    case CAKE_EACH_QUORUM:
        return has_each;
    case CAKE_ALL:
        return there == replicas;
    default:
        return there > op->level;
    }
}

static bool is_unreached(int err)
{
    return err == CAKE_ECONSISTENCY || err == CAKE_ENOTENOUGHNODES;
}

/* Whether the result is right on the node whose own disk or clock has failed. */
static bool is_as_said_at_home(const failure_t *failure, const cake__op_t *op)
{
    if (failure->kind == DISK_HANGS) /* whether a write is on it is not known before it goes on */
        return is_write(op) || is_unreached(op->err) || op->level == CAKE_NONE;
    if (failure->kind == CLOCK_IS_BEHIND) /* it may go on counting from the last stamp that it has heard of */
        return op->err == 0 || op->err == CAKE_EDRIFT || is_unreached(op->err);
    return op->err == CAKE_ENOSPC || op->err == CAKE_ENOTENOUGHNODES;
}

/* A forwarded write may go to a voter that has failed, and is not sent again. A read then goes to another voter. */
static bool may_fail_to_forward(const failure_t *failure, const cake__op_t *op)
{
    bool is_affected = failure->has_failed[op->node_id - 1];
    for (uint32_t i = 0; i < op->trial->node_count; i++)
        is_affected |= failure->has_failed[i] && is_replica(op, i) &&
                       (is_write(op) || op->level == CAKE_LOCAL_QUORUM || failure->kind >= DISK_HANGS);
    return is_affected && !cake__has_run_locally(op);
}

static bool is_as_said(const failure_t *failure, const cake__op_t *op)
{
    if (may_fail_to_forward(failure, op))
        return true;
    bool is_at_home = failure->has_failed[op->node_id - 1] && failure->kind >= DISK_HANGS;
    bool is_reached = op->err == 0 || (!is_write(op) && op->err == CAKE_ENOTFOUND);
    if (is_at_home && (is_write(op) || failure->kind == DISK_HANGS))
        return is_as_said_at_home(failure, op);
    if (failure->kind == CLOCK_IS_BEHIND && is_reached) /* that node takes what is not far from the last stamp it has */
        return true;
    return is_reachable(failure, op) ? is_reached : is_unreached(op->err);
}

/* ---- making it happen ---------------------------------------------------------------------------------------------*/

static void begin(failure_t *failure, cake__trial_node_t *node)
{
    cake__trial_t *trial = failure->trial;
    failure->has_failed[node->id - 1] = true;
    cake__note_of(node, CAKE__MARK_EVENT, "single fault: %s", kind_names[failure->kind]);
    switch (failure->kind) {
    case IS_DEAD:
        cake__node_crash(node, CAKE__CRASH_DRAWN);
        break;
    case HANGS:
        cake__host_pause(node->host);
        break;
    case DISK_HANGS:
        cake__hang_disk_for(node, call_ns(trial) / CAKE_NS_PER_MS + below(trial, 10000));
        break;
    case DISK_IS_FULL:
        node->disk.is_full = true;
        break;
    case CLOCK_IS_BEHIND:
        cake__host_jump_clock(node->host, -(int64_t)(2 * CAKE_CLOCK_MAX_DRIFT_MS + below(trial, 86400000)));
        break;
    case IS_CUT_OFF:
    case KIND_COUNT:
        break;
    }
}

/* Cuts off one node, or one data centre. */
static void cut_off(failure_t *failure, uint32_t first)
{
    cake__trial_t *trial = failure->trial;
    uint32_t centers = trial->plan.data_centers;
    bool is_center = centers > 1 && below(trial, 2) == 0;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        if (is_center ? trial->nodes[i]->center == trial->nodes[first]->center : i == first)
            begin(failure, trial->nodes[i]);
    }
    for (uint32_t a = 0; a < trial->node_count; a++) {
        for (uint32_t b = 0; b < a; b++)
            cake__world_cut_both(trial->world, cake__host_number(trial->nodes[a]->host),
                                 cake__host_number(trial->nodes[b]->host),
                                 failure->has_failed[a] != failure->has_failed[b]);
    }
}

static void mend(failure_t *failure, cake__trial_node_t *node)
{
    switch (failure->kind) {
    case IS_DEAD:
        cake__node_up(node, true);
        break;
    case HANGS:
        cake__host_resume(node->host);
        break;
    case CLOCK_IS_BEHIND:
        cake__host_mend_clock(node->host);
        break;
    default:
        node->disk.is_full = false;
    }
}

/* ---- clients ------------------------------------------------------------------------------------------------------*/

static void ask_all(failure_t *failure, cake__op_kind_t kind)
{
    cake__trial_t *trial = failure->trial;
    uint32_t count = trial->node_count > LEVELS ? trial->node_count : LEVELS;
    uint64_t first = below(trial, trial->node_count);
    for (uint32_t i = 0; i < count; i++) {
        cake__trial_node_t *node = trial->nodes[(first + i) % trial->node_count];
        if (failure->has_failed[node->id - 1] && failure->kind <= HANGS)
            continue;
        cake__op_t *op = cake__op_new(trial, node);
        op->kind = (uint8_t)kind;
        op->level = (uint8_t)(i % LEVELS);
        op->keyspace = (uint16_t)below(trial, trial->plan.keyspaces);
        op->keys[op->count++] = (uint16_t)below(trial, trial->plan.keys);
        cake__op_ask(op);
    }
}

static void check_all(const failure_t *failure, uint32_t first)
{
    cake__trial_t *trial = failure->trial;
    for (uint32_t i = first; i < trial->op_count && !cake__has_failed(trial); i++) {
        const cake__op_t *op = trial->ops[i];
        const char *level = cake_consistency_name((cake_consistency_t)op->level);
        bool waits_for_disk = failure->kind == DISK_HANGS && failure->has_failed[op->node_id - 1];
        uint64_t took_ns = op->done_ns - op->issued_ns;
        if (op->state == CAKE__OP_PENDING)
            cake__violation(trial, "failures", "operation %u at %s on node %u never completed", i, level, op->node_id);
        else if (!is_as_said(failure, op))
            cake__violation(
                trial, "failures", "operation %u at %s on node %u unexpectedly returned %s under a single fault (%s)",
                i, level, op->node_id, op->err == 0 ? "ok" : cake_err_name(op->err), kind_names[failure->kind]);
        else if (took_ns > call_ns(trial) && !waits_for_disk)
            cake__violation(trial, "failures", "operation %u at %s on node %u took too long: %llu ms", i, level,
                            op->node_id, (unsigned long long)(took_ns / CAKE_NS_PER_MS));
    }
}

static void ask_and_check(failure_t *failure)
{
    cake__trial_t *trial = failure->trial;
    uint32_t first = trial->op_count;
    ask_all(failure, CAKE__OP_PUT);
    ask_all(failure, CAKE__OP_GET_AT);
    cake__world_run_for(trial->world, call_ns(trial));
    if (failure->kind == DISK_HANGS) /* it goes on by then, and its writes end */
        cake__world_run_for(trial->world, 10 * CAKE__SECOND_NS + call_ns(trial));
    check_all(failure, first);
}

/* Only in runs in which calls have enough time and room, and a node that is away for some seconds is not forgotten. */
static bool is_for_this_run(cake__trial_t *trial)
{
    const cake__plan_t *plan = &trial->plan;
    bool is_drawn = below(trial, ONE_IN) == 0;
    bool has_time =
        plan->timeout_ms * CAKE_NS_PER_MS > (trial->shards != NULL ? 4 : 1) * WAYS_MOST * plan->latency_max_ns;
    return is_drawn && has_time && plan->queue_bytes == 0 && plan->forget_after_ms == 0 && !plan->has_fetches &&
           trial->node_count > 2 && trial->options.writes > 0 &&
           (trial->shards == NULL || trial->shards->replace_after_ms == 0);
}

bool cake__fail_once(cake__trial_t *trial)
{
    failure_t failure = {.trial = trial};
    if (!is_for_this_run(trial))
        return false;
    uint32_t first = (uint32_t)below(trial, trial->node_count);
    failure.kind = (kind_t)below(trial, KIND_COUNT);
    trial->is_failing = trial->was_failing = true;
    if (failure.kind == IS_CUT_OFF)
        cut_off(&failure, first);
    else
        begin(&failure, trial->nodes[first]);
    ask_and_check(&failure);
    if (!cake__has_failed(trial) && failure.kind != DISK_HANGS && below(trial, 2) == 0) {
        cake__world_run_for(trial->world, below(trial, 20) * CAKE__SECOND_NS);
        ask_and_check(&failure);
    }
    if (cake__has_failed(trial))
        return false;
    cake__note(trial, "the fault is healed");
    cake__world_heal(trial->world);
    for (uint32_t i = 0; i < trial->node_count; i++) {
        if (failure.has_failed[i])
            mend(&failure, trial->nodes[i]);
    }
    trial->is_failing = false;
    trial->calm_since_ns = cake__world_now_ns(trial->world);
    return true;
}
