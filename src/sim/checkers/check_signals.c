/* check_signals.c implements the checker "signals". A ready node belongs to its cluster and has its data, and no quorum
 * counts its previous disk. A cluster without findings has a majority in each group, and has spread its voters over the
 * failure domains. Writes at quorum and local_quorum succeed without a node that was safe to stop. */
#include "sim/workloads/operator.h"
#include "sim/signals.h"
#include "sim/workloads/store_shards.h"
#include "sim/waivers.h"

#include "group/replica.h"
#include "group/log/wal.h"
#include "node/identity.h"
#include "register/registers.h"

#include <stdio.h>

#define POLL_NS     (20 * CAKE_NS_PER_MS)
#define REPEAT_MS   500u
#define WAIT_MS     3000u
#define STOP_ONE_IN 4u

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

/* A write at the level `none` is promised to be on only one disk. If the write was forwarded, its acknowledgment can
 * reach the client after the loss of that disk. */
static bool may_be_lost(const cake__trial_t *trial, uint32_t index)
{
    const cake__op_t *op = trial->ops[index];
    return op->is_forfeited || (op->level == CAKE_NONE && index < cake__writer_of(op)->ops_before_disk_loss);
}

const cake__op_t *cake__find_missing_write(const cake__trial_node_t *node, cake_consistency_t level, uint64_t before_ns)
{
    for (uint32_t i = 0; i < node->trial->op_count; i++) {
        const cake__op_t *op = node->trial->ops[i];
        if (op->kind <= CAKE__OP_DEL && op->state == CAKE__OP_ACKED && op->level >= level && op->done_ns < before_ns &&
            cake__is_replica_of_key(node, op->keyspace, op->keys[0]) && !has_write(node, op) &&
            !may_be_lost(node->trial, i))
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

/* A recovery changes the UUID of a cluster, but keeps its family. */
void cake__check_cluster_of(const cake__trial_node_t *node)
{
    const cake__identity_t *own = cake__identity(node->node);
    CAKE__MEMBERS_FOR_EACH(member, node->trial)
    {
        const cake__identity_t *other = member->state == CAKE__IS_UP ? cake__identity(member->node) : NULL;
        if (own != NULL && other != NULL && memcmp(&own->family, &other->family, sizeof own->family) != 0)
            cake__violation(node->trial, "signals", "node %u is ready, but node %u belongs to another cluster",
                            node->id, member->id);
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
    cake__check_cluster_of(node);
}

/* ---- Health ------------------------------------------------------------------------------------------------------ */

typedef struct finding_search {
    cake_severity_t severity; /* The search ignores findings that are less urgent. */
    char text[CAKE__FINDING_BYTES];
} finding_search_t;

static void keep_first_finding(const cake_finding_t *finding, void *arg)
{
    finding_search_t *search = arg;
    if (finding->severity <= search->severity && search->text[0] == '\0')
        snprintf(search->text, sizeof search->text, "%s: %s", finding->code, finding->cause);
}

static bool has_finding(cake__trial_t *trial, cake_severity_t severity, char *why, size_t size)
{
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        finding_search_t search = {.severity = severity};
        cake_health_t health = CAKE_HEALTH_INIT;
        const bool has_report =
            node->state == CAKE__IS_UP && cake_cluster_health(node->node, &health, keep_first_finding, &search) == 0;
        if (has_report && search.text[0] == '\0')
            continue;
        snprintf(why, size, "node %u reports %s", node->id, has_report ? search.text : "nothing");
        return true;
    }
    return false;
}

bool cake__is_cluster_healthy(cake__trial_t *trial, char *why, size_t size)
{
    snprintf(why, size, "no node has a critical finding");
    return !has_finding(trial, CAKE_SEVERITY_CRITICAL, why, size);
}

/* ---- Failure domains --------------------------------------------------------------------------------------------- */

/* The checker "placement" knows only data centers, so a run with sharded keyspaces names no machines. */
const char *cake__machine_of(const cake__trial_node_t *node)
{
    static const char *const names[] = {"a", "b", "c", "d"};
    const cake__trial_t *trial = node->trial;
    const uint64_t drawn = cake__mix64(~trial->seed), count = 2 + drawn / 2 % (CAKE_COUNT_OF(names) - 1);
    if (!cake__has_catastrophe(trial) || !cake__has_operator_workload(trial) || trial->shards != NULL || drawn % 2 == 0)
        return NULL;
    return names[cake__mix64(drawn + node->id) % count];
}

/* A run that names machines has one data center. */
static unsigned count_domains(const cake__trial_t *trial, uint64_t nodes)
{
    uint64_t domains = 0;
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        const char *machine = cake__machine_of(node);
        domains |= (nodes >> (node->id - 1) & 1) << (machine != NULL ? (unsigned)(machine[0] - 'a') : node->center);
    }
    return (unsigned)__builtin_popcountll(domains);
}

static bool are_spread(const cake__trial_t *trial, uint64_t voters)
{
    return count_domains(trial, voters) >=
           cake__min_u64((uint64_t)__builtin_popcountll(voters), count_domains(trial, UINT64_MAX));
}

/* In a run without groups, the simulated operator names arbitrary voters for the registers. */
static bool are_domains_reported(cake__trial_t *trial, char *why, size_t size)
{
    const char *crowded = NULL;
    if (trial->groups == NULL)
        return true;
    if (!cake__are_groups_recovered(trial, why, size))
        return false;
    if (!are_spread(trial, cake__register_voters(cake__first_member(trial))))
        crowded = "the registers";
    CAKE_LIST_FOR_EACH(link, &trial->groups->observed)
    {
        const cake__observed_group_t *group = CAKE_CONTAINER_OF(link, cake__observed_group_t, link);
        crowded = are_spread(trial, group->holders) ? crowded : group->name;
    }
    if (crowded == NULL || has_finding(trial, CAKE_SEVERITY_WARNING, why, size))
        return true;
    snprintf(why, size, "the voters of %.64s share a failure domain without need, and no node warns", crowded);
    return false;
}

void cake__check_domains(cake__trial_t *trial)
{
    (void)cake__await(trial, "signals", are_domains_reported, CAKE__OPERATOR_NS);
}

/* ---- Availability ------------------------------------------------------------------------------------------------ */

static uint16_t draw_key(cake__trial_t *trial)
{
    return (uint16_t)cake__below(trial, CAKE__TRIAL_DRAW_WORKLOAD, trial->plan.keys);
}

static int write_key(cake__trial_node_t *node, uint16_t key, cake_consistency_t level)
{
    cake__trial_t *trial = node->trial;
    cake__op_t *op = cake__op_new(trial, node);
    op->kind = CAKE__OP_PUT;
    op->level = (uint8_t)level;
    op->keys[op->count++] = key;
    cake__op_ask(op);
    while (op->state == CAKE__OP_PENDING)
        cake__world_run_for(trial->world, POLL_NS);
    return op->err;
}

static int write_document(cake__trial_node_t *node)
{
    return write_key(node, draw_key(node->trial), CAKE_QUORUM);
}

static void require_write(cake__operator_run_t *run, cake__trial_node_t *node, const char *part,
                          int (*write)(cake__trial_node_t *node))
{
    cake__trial_t *trial = run->trial;
    while (!cake__has_failed(trial)) {
        const bool must_succeed = cake__world_now_ns(trial->world) >= trial->calm_since_ns + CAKE__STALE_NS;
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

/* ---- The end of a run without an operator ------------------------------------------------------------------------ */

static bool gives_signal(const cake__trial_node_t *node, cake_signal_t signal)
{
    const cake_cluster_operation_t wait = {
        .size = sizeof wait, .action = CAKE_CLUSTER_WAIT, .signal = signal, .timeout_ms = WAIT_MS};
    return cake_cluster_operate(node->node, &wait, NULL) == 0;
}

/* In the set of the voters, bit i stands for the ID i + 1. */
static void check_dispensable(const cake__trial_node_t *node, uint64_t voters, const char *unit)
{
    uint64_t stopped = UINT64_C(1) << (node->id - 1);
    if ((voters & stopped) == 0)
        return;
    CAKE__MEMBERS_FOR_EACH(other, node->trial)
    {
        stopped |= (uint64_t)(other->state != CAKE__IS_UP) << (other->id - 1);
    }
    if (2 * __builtin_popcountll(voters & stopped) >= __builtin_popcountll(voters))
        cake__violation(node->trial, "signals", "node %u is safe to stop, but %s would lose the majority", node->id,
                        unit);
}

uint64_t cake__some_register_voters(const cake__trial_node_t *node, uint32_t positions)
{
    const cake__configuration_t *known = node->registers == NULL ? NULL : cake__configuration(node->registers);
    uint64_t voters = 0;
    for (unsigned i = 0; known != NULL && i < known->count; i++)
        voters |= (uint64_t)(positions >> i & 1) << (known->voters[i].node_id - 1);
    return voters;
}

/* During a change of the voters, the old voters and the new voters each need their own majority. */
static void check_dispensable_acceptor(const cake__trial_node_t *node)
{
    if (node->registers == NULL)
        return;
    const cake__configuration_t *known = cake__configuration(node->registers);
    check_dispensable(node, cake__some_register_voters(node, known->old), "the registers");
    check_dispensable(node, cake__some_register_voters(node, known->new), "the registers");
}

/* The signal makes no promise for a data center with fewer than three replicas, where every stop ends the majority.
 * That lasts until all nodes know the end of the move that replaces the stopped replica. */
static bool has_fragile_center(const cake__trial_node_t *writer, uint16_t key)
{
    const cake__layout_t *layout =
        writer->trial->shards == NULL ? NULL : &cake__shard_of_key(writer->trial, 0, key)->layout;
    unsigned replicas = 0, stopped = 0;
    CAKE__MEMBERS_FOR_EACH(node, writer->trial)
    {
        const cake__members_t member = layout == NULL ? 1 : cake__layout_find(layout, node->id);
        if (member == 0 || node->center != writer->center)
            continue;
        replicas += layout == NULL || (member & cake__layout_with(layout, CAKE__MEMBER_CURRENT)) != 0;
        stopped += node->state != CAKE__IS_UP;
    }
    return replicas < 3 && stopped > 0;
}

static void check_write(const cake__trial_node_t *stopped, cake__trial_node_t *writer, cake_consistency_t level)
{
    cake__trial_t *trial = writer->trial;
    const uint16_t key = draw_key(trial);
    if (level == CAKE_LOCAL_QUORUM &&
        cake__waive(trial, "unchecked-small-data-center", has_fragile_center(writer, key)))
        return;
    const bool may_be_cut_off = trial->shards != NULL && stopped->state == CAKE__IS_LEAVING;
    int err = write_key(writer, key, level);
    /* The origin cannot know whether a forwarded write has arrived before the stop closed its connection. */
    if (err == CAKE_EUNCERTAIN && may_be_cut_off)
        err = write_key(writer, key, level);
    if (err != 0)
        cake__violation(trial, "signals", "node %u was safe to stop, but a %s write on node %u fails with %s",
                        stopped->id, cake_consistency_name(level), writer->id, cake_err_name(err));
}

static void check_writes(const cake__trial_node_t *stopped)
{
    CAKE__MEMBERS_FOR_EACH(writer, stopped->trial)
    {
        if (writer->state != CAKE__IS_UP)
            continue;
        check_write(stopped, writer, CAKE_QUORUM);
        check_write(stopped, writer, CAKE_LOCAL_QUORUM);
    }
}

/* Stops the node if it is safe to stop, and writes during and after the stop. Returns whether the node is down. */
static bool check_stop(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    if (cake__has_failed(trial) || !gives_signal(node, CAKE_SIGNAL_SAFE_TO_STOP))
        return false;
    check_dispensable_acceptor(node);
    if (trial->groups != NULL) {
        CAKE_LIST_FOR_EACH(link, &trial->groups->observed)
        {
            const cake__observed_group_t *group = CAKE_CONTAINER_OF(link, cake__observed_group_t, link);
            check_dispensable(node, group->holders, group->name);
        }
    }
    if (trial->options.writes == 0 || trial->options.no_shutdown_check || cake__may_be_overloaded(trial))
        return false;
    const uint64_t until_ns = cake__world_now_ns(trial->world) + CAKE__OPERATOR_NS;
    cake__node_leave(node);
    check_writes(node);
    while (node->state != CAKE__IS_DOWN && cake__world_now_ns(trial->world) < until_ns)
        cake__world_run_for(trial->world, POLL_NS);
    check_writes(node);
    return node->state == CAKE__IS_DOWN;
}

/* A wrong signal seldom shows while all nodes are up, so a second node of the same data center stops too. The checker
 * omits that stop if the cluster may be removing the first node, or may be replacing it in a group. */
static void check_stops(cake__trial_node_t *first)
{
    cake__trial_t *trial = first->trial;
    if (!check_stop(first) || trial->groups != NULL || trial->plan.forget_after_ms != 0)
        return;
    CAKE__MEMBERS_FOR_EACH(second, trial)
    {
        if (second != first && second->center == first->center && check_stop(second))
            return;
    }
}

/* A group without any replica may have been deleted, or may never have been used. */
static void check_lost_groups(cake__trial_t *trial)
{
    char finding[CAKE__FINDING_BYTES];
    CAKE_LIST_FOR_EACH(link, &trial->groups->observed)
    {
        const cake__observed_group_t *group = CAKE_CONTAINER_OF(link, cake__observed_group_t, link);
        const bool exists =
            (group->holders != 0 && !group->may_be_deleted) || strcmp(group->name, CAKE_REDIS_GROUP) == 0;
        if (exists && cake__is_group_lost(trial, group) && cake__is_cluster_healthy(trial, finding, sizeof finding))
            cake__violation(trial, "signals", "group %s has lost its majority, but %s", group->name, finding);
    }
}

/* The hooks of a user's workload do not expect a further stop. */
static bool has_built_in_workload(const cake__trial_t *trial)
{
    return trial->options.workload == NULL || trial->workload.name == cake_sim_merging_workload()->name ||
           (trial->shards != NULL && trial->workload.sharded_keyspace == NULL) || cake__has_group_workload(trial) ||
           cake__has_consistent_workload(trial);
}

/* The final round has shown that all keys are served, unless a group is lost. */
void cake__check_signals(cake__trial_t *trial)
{
    if (cake__has_failed(trial) || !has_built_in_workload(trial) ||
        (trial->groups != NULL && cake__may_groups_form_twice(trial)))
        return;
    if (trial->groups != NULL && cake__is_any_group_lost(trial)) {
        check_lost_groups(trial);
        return;
    }
    cake__check_domains(trial);
    cake__trial_node_t *node = cake__draw_member(trial, CAKE__TRIAL_DRAW_LAST);
    if (cake__has_failed(trial) || cake__below(trial, CAKE__TRIAL_DRAW_LAST, STOP_ONE_IN) != 0)
        return;
    if (gives_signal(node, CAKE_SIGNAL_READY))
        cake__check_cluster_of(node);
    check_stops(node);
}
