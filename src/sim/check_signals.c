/* check_signals.c implements the checker "signals" for the workload of operator.h. A ready node has its data, and no
 * quorum counts its previous disk. The cluster stays available without a node that was safe to stop. */
#include "sim/operator.h"
#include "sim/store_shards.h"

#include "group/replica.h"
#include "group/wal.h"

#include <stdio.h>

#define RECOVERY_NS (30 * CAKE__SECOND_NS) /* Connections that a storm has broken silently can last this long. */
#define POLL_NS     (20 * CAKE_NS_PER_MS)
#define REPEAT_MS   500u

/* ---- Readiness --------------------------------------------------------------------------------------------------- */

/* A node that has joined after a purge has seen neither the document nor its tombstone. */
static bool has_write(const cake__trial_node_t *node, const cake__op_t *op)
{
    for (uint32_t i = 0; i < op->count; i++) {
        const size_t place = cake__place(op, i);
        if (cake__max_u64(node->disk.seen[place].hlc, node->trial->deleted[place]) < cake__stamp_of(op, i))
            return false;
    }
    return true;
}

const cake__op_t *cake__find_missing_write(const cake__trial_node_t *node, cake_consistency_t level, uint64_t before_ns)
{
    for (uint32_t i = 0; i < node->trial->op_count; i++) {
        const cake__op_t *op = node->trial->ops[i];
        if (op->kind <= CAKE__OP_DEL && op->state == CAKE__OP_ACKED && op->level >= level && !op->is_forfeited &&
            op->done_ns < before_ns && cake__is_replica_of_key(node, op->keyspace, op->keys[0]) && !has_write(node, op))
            return op;
    }
    return NULL;
}

/* Returns NULL if a member is down, because that member may know a newer configuration. */
static const cake__raft_config_t *find_latest_config(cake__trial_t *trial)
{
    const cake__consistent_run_t *database = trial->run;
    const cake__raft_t *newest = NULL;
    CAKE__MEMBERS_FOR_EACH(member, trial)
    {
        if (member->state != CAKE__IS_UP)
            return NULL;
        const cake__group_replica_t *replica = database->ports[member->id - 1]->consistent.home.executor.group->replica;
        if (replica != NULL && (newest == NULL || replica->raft.config_index > newest->config_index))
            newest = &replica->raft;
    }
    return newest == NULL ? NULL : &newest->config;
}

static void check_database_votes(cake__trial_node_t *node)
{
    const cake__raft_config_t *config = find_latest_config(node->trial);
    for (unsigned i = 0; config != NULL && i < config->count; i++) {
        const bool is_voter = ((config->old_voters | config->new_voters) & cake__raft_bit(i)) != 0;
        if (is_voter && cake__raft_node_of(config->members[i].id) == node->id &&
            config->members[i].storage != node->group_host->groups->wal->position.storage)
            cake__violation(node->trial, "signals", "node %u is ready, but the database still counts its previous disk",
                            node->id);
    }
}

void cake__check_ready(cake__trial_node_t *node)
{
    if (node->is_out_of_service) {
        cake__violation(node->trial, "signals", "node %u is ready, although it was removed for good", node->id);
        return;
    }
    /* A replica of a shard may lag, because a move waits only for a majority. */
    const cake__op_t *missing =
        node->trial->shards != NULL ? NULL : cake__find_missing_write(node, CAKE_QUORUM, node->started_ns);
    if (missing != NULL)
        cake__violation(node->trial, "signals",
                        "node %u is ready, but lacks operation %u, which a quorum acknowledged before its start",
                        node->id, missing->number);
    if (cake__is_previous_disk_acceptor(node))
        cake__violation(node->trial, "signals", "node %u is ready, but the registers still count its previous disk",
                        node->id);
    check_database_votes(node);
}

/* ---- Availability ------------------------------------------------------------------------------------------------ */

static int write_document(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    cake__op_t *op = cake__op_new(trial, node);
    op->kind = CAKE__OP_PUT;
    op->level = CAKE_QUORUM;
    op->keys[op->count++] = (uint16_t)cake__below(trial, CAKE__TRIAL_DRAW_WORKLOAD, trial->plan.keys);
    cake__op_ask(op);
    while (op->state == CAKE__OP_PENDING)
        cake__world_run_for(trial->world, POLL_NS);
    return op->err;
}

static void require_write(cake__operator_run_t *run, cake__trial_node_t *node, const char *part,
                          int (*write)(cake__trial_node_t *node))
{
    cake__trial_t *trial = run->trial;
    while (!cake__has_failed(trial)) {
        const bool must_succeed = cake__world_now_ns(trial->world) >= trial->calm_since_ns + RECOVERY_NS;
        const int err = node->state == CAKE__IS_UP ? write(node) : CAKE_ECLOSED;
        if (err == 0)
            return;
        if (must_succeed)
            cake__violation(trial, "signals", "a write to the %s through node %u fails with %s without a fault", part,
                            node->id, cake_err_name(err));
        cake__operator_pass(run, REPEAT_MS);
    }
}

/* A member that was stopping at the end of the storm restarts later. */
static bool are_members_up(cake__trial_t *trial, char *why, size_t size)
{
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        snprintf(why, size, "node %u does not start", node->id);
        if (node->state != CAKE__IS_UP)
            return false;
    }
    return true;
}

void cake__check_available(cake__operator_run_t *run, cake__trial_node_t *node)
{
    cake__storm_end(run);
    (void)cake__await(run->trial, "progress", are_members_up, CAKE__OPERATOR_NS);
    require_write(run, node, "store", write_document);
    require_write(run, node, "registers", cake__write_register);
    cake__require_success(run->database, node, (cake__demand_t){.kind = CAKE__DEMAND_MULTI, .reads = 1, .appends = 1});
}
