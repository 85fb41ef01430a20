/* operator_procedures.c has the procedures of the simulated operator (operator.h), as the manual describes them. Each
 * procedure begins and ends with a cluster whose members have all reported that they are ready. */
#include "sim/workloads/operator.h"
#include "sim/workloads/store_shards.h"

#include "register/record.h"

#define MEMBERS_MAX 6u
#define MEETING_MS  5000u /* A removed node that returns has met the cluster after this time. */
#define POLL_MS     20u
#define TOUR_ONE_IN 3u /* Of this many clusters that start with one node, one grows to five and shrinks again. */

static uint32_t draw_below(const cake__operator_run_t *run, uint64_t bound)
{
    return cake__operator_below(run, bound);
}

static cake__trial_node_t *draw_member(const cake__operator_run_t *run)
{
    return cake__draw_member(run->trial, CAKE__TRIAL_DRAW_WORKLOAD);
}

static uint32_t count_voters(const cake__operator_run_t *run)
{
    return (uint32_t)cake__min_u64(run->database->replicas, cake__member_count(run->trial));
}

/* Returns whether every quorum, including those of the sharded keyspaces, survives the loss of a node. */
static bool is_redundant(const cake__operator_run_t *run)
{
    return count_voters(run) >= 3 && cake__fewest_shard_replicas(run->trial) >= 3;
}

static bool is_sharded(const cake__operator_run_t *run)
{
    return run->database->sharded != NULL;
}

/* ---- Processes and disks ----------------------------------------------------------------------------------------- */

/* The checkers tolerate failed requests and suspected nodes for some time after this call. */
static void restart_calm(cake__trial_t *trial)
{
    trial->calm_since_ns = cake__world_now_ns(trial->world);
}

void cake__operator_start(cake__trial_node_t *node)
{
    node->is_out_of_service = false;
    node->is_drained = false;
    restart_calm(node->trial);
    if (node->state == CAKE__IS_DOWN)
        cake__node_up(node, true);
}

void cake__operator_kill(cake__trial_node_t *node)
{
    node->settled_ns = node->is_out_of_service ? node->settled_ns : 0;
    node->is_out_of_service = true;
    restart_calm(node->trial);
    if (node->state != CAKE__IS_DOWN)
        cake__node_crash(node, CAKE__CRASH_DRAWN);
}

static void stop_node(cake__operator_run_t *run, cake__trial_node_t *node)
{
    cake__trial_t *trial = run->trial;
    node->is_out_of_service = true;
    node->settled_ns = 0;
    if (node->state == CAKE__IS_UP && draw_below(run, 2) == 0) {
        const uint64_t until_ns = cake__world_now_ns(trial->world) + CAKE__OPERATOR_NS;
        cake__node_leave(node);
        while (node->state != CAKE__IS_DOWN && cake__world_now_ns(trial->world) < until_ns)
            cake__operator_pass(run, POLL_MS);
        if (node->state != CAKE__IS_DOWN)
            cake__violation(trial, "progress", "node %u does not stop", node->id);
    }
    cake__operator_kill(node);
}

/* After a procedure, its removed nodes and replaced disks no longer excuse errors. */
static void end_procedure(cake__trial_t *trial)
{
    for (uint32_t i = 0; i < trial->node_count; i++) {
        if (trial->nodes[i]->settled_ns == 0)
            trial->nodes[i]->settled_ns = cake__world_now_ns(trial->world);
    }
}

static void forfeit_local_writes(cake__trial_node_t *node)
{
    node->ops_before_disk_loss = node->trial->op_count;
}

void cake__operator_replace_disk(cake__operator_run_t *run, cake__trial_node_t *node)
{
    const bool has_copy = node->disk.backup != NULL;
    cake__note_of(node, CAKE__MARK_DEATH, "its disk is %s", has_copy ? "replaced by an old copy" : "erased");
    run->trial->result->disk_losses++;
    node->has_lost_disk = true;
    node->has_counted = false;
    node->settled_ns = 0;
    node->write_floor = 0;
    cake__settings_lose_copy(node);
    if (has_copy)
        cake__backup_restore(&node->disk);
    else
        cake__disk_lose(&node->disk);
    if (draw_below(run, 4) == 0)
        cake__node_move(node);
}

static void check_availability_sometimes(cake__operator_run_t *run)
{
    if (draw_below(run, 3) == 0)
        cake__check_available(run, draw_member(run));
}

/* ---- Starting and replacing nodes -------------------------------------------------------------------------------- */

static void start_cluster(cake__operator_run_t *run)
{
    cake__trial_t *trial = run->trial;
    cake__note(trial, "procedure: first start");
    cake__storm_begin(run);
    for (uint32_t i = 0; i < trial->node_count; i++) {
        if (trial->nodes[i]->state == CAKE__IS_DOWN)
            cake__node_up(trial->nodes[i], true);
        cake__world_run_for(trial->world, draw_below(run, 500) * CAKE_NS_PER_MS);
    }
    if (!cake__await_signal_of_all(run, CAKE_SIGNAL_READY))
        return;
    trial->first_count = trial->node_count;
    trial->ops_before_first_nodes = trial->op_count;
    for (uint32_t i = 0; trial->shards != NULL && i < trial->shards->space_count; i++)
        trial->shards->is_created =
            cake__operate(run, (cake__instruction_t){.operation = cake__creation_of(&trial->shards->spaces[i])});
    if (is_sharded(run) && !trial->is_chaotic)
        cake__sharded_warm_up(trial);
    cake__check_available(run, draw_member(run));
}

static void add_nodes(cake__operator_run_t *run, uint32_t count)
{
    cake__trial_t *trial = run->trial;
    cake__note(trial, "procedure: add %u nodes", (unsigned)count);
    for (uint32_t i = 0; i < count; i++) {
        trial->result->joins++;
        cake__operator_start(cake__cluster_add(trial));
    }
    (void)cake__await_signal_of_all(run, CAKE_SIGNAL_READY);
}

/* With fewer than three voters, a voter is never safe to stop, and the operator accepts the outage. */
static void restart_nodes(cake__operator_run_t *run)
{
    const bool awaits_safety = is_redundant(run);
    const bool awaits_readiness = draw_below(run, 2) == 0;
    cake__note(run->trial, "procedure: rolling restart");
    CAKE__MEMBERS_FOR_EACH(node, run->trial)
    {
        if (awaits_safety && !cake__await_signal(run, node, CAKE_SIGNAL_SAFE_TO_STOP))
            return;
        stop_node(run, node);
        if (awaits_safety)
            check_availability_sometimes(run);
        cake__operator_start(node);
        if (awaits_readiness && !cake__await_signal(run, node, CAKE_SIGNAL_READY))
            return;
    }
    (void)cake__await_signal_of_all(run, CAKE_SIGNAL_READY);
}

static void copy_disk(cake__operator_run_t *run, cake__trial_node_t *node)
{
    cake__note_of(node, CAKE__MARK_EVENT, "its disk is copied");
    for (unsigned lane = 0; lane < node->disk.lane_count; lane++)
        cake__backup_lane(&node->disk, lane);
    cake__operator_pass(run, draw_below(run, 2000));
}

/* The first node of a cluster often has no seeds. It must not found a second cluster while the others can reach it. */
static void start_empty_node(cake__operator_run_t *run, cake__trial_node_t *node, const cake__host_t *old_host)
{
    const bool is_reachable = !run->trial->is_chaotic && node->host == old_host;
    const bool listens_fully = run->trial->plan.timeout_ms >= 1500; /* A shorter timeout shortens the quiet period. */
    if (node->id == 1 && is_reachable && listens_fully) {
        cake__note_of(node, CAKE__MARK_EVENT, "has no seeds");
        node->is_out_of_service = false;
        cake__node_up(node, false);
    }
    cake__operator_start(node);
}

/* A learner otherwise catches up too quickly for a premature signal to show. The end of the storm heals the link. */
static void delay_leader(cake__operator_run_t *run, const cake__trial_node_t *learner)
{
    cake__trial_t *trial = run->trial;
    const uint64_t delay_ms = 100 + draw_below(run, 400);
    if (!trial->is_chaotic || (trial->options.faults & CAKE_SIM_DELAY) == 0 || draw_below(run, 3) == 0)
        return;
    const cake__observed_group_t *group = cake__observed_group(trial, CAKE_REDIS_GROUP);
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        if (group->states[node->id - 1].leader != node->id)
            continue;
        cake__note_of(node, CAKE__MARK_EVENT, "its link to node %u is slow", learner->id);
        cake__world_slow_link(trial->world, cake__host_number(node->host), cake__host_number(learner->host),
                              delay_ms * CAKE_NS_PER_MS);
    }
}

/* In a cluster that has all of its votes, either signal alone must make the next replacement safe. */
static void replace_nodes(cake__operator_run_t *run)
{
    const bool trusts_readiness = draw_below(run, 2) == 0;
    cake__note(run->trial, "procedure: replace nodes, and wait until they are %s",
               trusts_readiness ? "ready" : "safe to stop");
    if (!cake__await_signal_of_all(run, CAKE_SIGNAL_SAFE_TO_STOP))
        return;
    for (uint32_t left = 1 + draw_below(run, 3); left > 0; left--) {
        cake__trial_node_t *node = draw_member(run);
        const cake__host_t *host = node->host;
        if (left == 1 && draw_below(run, 4) == 0)
            copy_disk(run, node);
        if (!trusts_readiness && !cake__await_signal(run, node, CAKE_SIGNAL_SAFE_TO_STOP))
            return;
        stop_node(run, node);
        forfeit_local_writes(node);
        cake__operator_replace_disk(run, node);
        check_availability_sometimes(run);
        if (draw_below(run, 2) == 0)
            cake__storm_begin(run);
        delay_leader(run, node);
        start_empty_node(run, node, host);
        if (trusts_readiness && !cake__await_signal(run, node, CAKE_SIGNAL_READY))
            return;
    }
    (void)cake__await_signal_of_all(run, CAKE_SIGNAL_READY);
}

/* ---- Removing nodes ---------------------------------------------------------------------------------------------- */

/* The node must not become ready, and the history shows whether it has served stale data or accepted a write. */
static void return_fenced_node(cake__operator_run_t *run, cake__trial_node_t *node)
{
    cake__storm_end(run);
    cake__note_of(node, CAKE__MARK_EVENT, "returns with its old disk");
    cake__node_up(node, true);
    cake__operator_pass(run, MEETING_MS);
    if (node->state != CAKE__IS_UP)
        return;
    cake__send_any(run->database, node, 1000);
    cake__ask_registers(node);
    (void)cake__operate(run, (cake__instruction_t){.operation = {.action = CAKE_CLUSTER_WAIT, .timeout_ms = 1000},
                                                   .through = node,
                                                   .is_tried_once = true});
    cake__operator_kill(node);
}

/* The operator confirms only if the remaining nodes are too few for the voters. */
static cake__instruction_t removal_of(cake__operator_run_t *run, cake__trial_node_t *node, uint32_t remaining)
{
    node->is_drained = !node->is_out_of_service;
    run->trial->result->forgotten++;
    return (cake__instruction_t){
        .operation = {.action = CAKE_CLUSTER_FORGET, .node_id = node->id, .drain = node->is_drained},
        .may_confirm = remaining < run->database->replicas || remaining < cake__most_shard_replicas(run->trial)};
}

/* A node that was removed without --drain rejoins if it returns. */
static void remove_dead_node(cake__operator_run_t *run)
{
    cake__trial_node_t *node = draw_member(run);
    cake__note(run->trial, "procedure: remove the dead node %u", node->id);
    if (!cake__await_signal(run, node, CAKE_SIGNAL_SAFE_TO_STOP))
        return;
    cake__operator_kill(node);
    forfeit_local_writes(node);
    if (!cake__operate(run, removal_of(run, node, cake__member_count(run->trial))))
        return;
    check_availability_sometimes(run);
    if (draw_below(run, 4) != 0)
        return;
    cake__note_of(node, CAKE__MARK_EVENT, "returns with its old disk");
    cake__operator_start(node);
    (void)cake__await_signal(run, node, CAKE_SIGNAL_READY);
}

/* A second operator removes the same node or another node concurrently. */
static void drain_nodes(cake__operator_run_t *run, size_t operators)
{
    cake__trial_node_t *nodes[CAKE__OPERATORS] = {draw_member(run)};
    cake__instruction_t commands[CAKE__OPERATORS];
    nodes[1] = operators > 1 && cake__member_count(run->trial) > 2 ? draw_member(run) : nodes[0];
    const uint32_t remaining = cake__member_count(run->trial) - (nodes[0] == nodes[1] ? 1 : 2);
    cake__note(run->trial, "procedure: drain node %u", nodes[0]->id);
    for (size_t i = 0; i < operators; i++)
        commands[i] = removal_of(run, nodes[i], remaining);
    if (!cake__operate_together(run, commands, operators))
        return;
    for (size_t i = 0; i < operators; i++)
        stop_node(run, nodes[i]);
    check_availability_sometimes(run);
    if (draw_below(run, 6) == 0)
        return_fenced_node(run, nodes[0]);
}

/* ---- The replica count ------------------------------------------------------------------------------------------- */

static uint32_t draw_replicas(const cake__operator_run_t *run)
{
    return 1 + 2 * draw_below(run, (cake__min_u64(cake__member_count(run->trial), CAKE_ACCEPTORS_MAX) + 1) / 2);
}

static cake__instruction_t replicas_command(cake__operator_run_t *run, uint32_t count)
{
    run->requested_counts |= 1u << count;
    return (cake__instruction_t){.operation = {.action = CAKE_CLUSTER_REPLICAS, .count = count}, .may_confirm = true};
}

void cake__operator_set_replicas(cake__operator_run_t *run, uint32_t count)
{
    cake__note(run->trial, "procedure: change to %u replicas", (unsigned)count);
    (void)cake__operate(run, replicas_command(run, count));
    cake__expect_replicas(run, count);
}

/* Either operator may win or give up. One of them then repeats the command alone. */
static void dispute_replicas(cake__operator_run_t *run)
{
    cake__instruction_t commands[CAKE__OPERATORS];
    cake__note(run->trial, "procedure: two operators change the replica count");
    for (size_t i = 0; i < CAKE__OPERATORS; i++) {
        commands[i] = replicas_command(run, draw_replicas(run));
        commands[i].operation.timeout_ms = 1 + draw_below(run, 3000);
        commands[i].operation.confirm = commands[i].is_tried_once = true;
    }
    if (!cake__operate_together(run, commands, CAKE__OPERATORS))
        return;
    cake__operator_pause_clients(run);
    run->are_clients_paused = false;
    cake__operator_set_replicas(run, commands[0].operation.count);
}

/* ---- Recovery ---------------------------------------------------------------------------------------------------- */

/* A holder may be a learner, or a replica that has just been removed. The function therefore returns the holders that
 * vote in every reported configuration, and stores the size of the smallest configuration in *fewest. */
static uint64_t find_voters(const cake__observed_group_t *group, uint32_t *fewest)
{
    uint64_t common = group->holders;
    *fewest = (uint32_t)__builtin_popcountll(common);
    for (uint64_t rest = group->holders; rest != 0; rest &= rest - 1) {
        const cake_group_state_t *state = &group->states[__builtin_ctzll(rest)];
        uint64_t voters = 0;
        for (size_t i = 0; i < state->member_count; i++)
            voters |= (uint64_t)state->members[i].is_voter << (state->members[i].node_id - 1);
        if (__builtin_popcountll(voters) < 2 || (common & voters) == 0) /* The report is empty or long outdated. */
            continue;
        common &= voters;
        *fewest = (uint32_t)cake__min_u64(*fewest, (uint64_t)__builtin_popcountll(voters));
    }
    return common;
}

/* One replica of the database survives, but no majority does. Returns the set of the lost nodes. */
static uint64_t lose_majority(cake__operator_run_t *run)
{
    cake__trial_t *trial = run->trial;
    const cake__observed_group_t *group = cake__observed_group(trial, CAKE_REDIS_GROUP);
    uint32_t fewest_voters;
    const uint64_t holders = group->holders, voters = find_voters(group, &fewest_voters);
    cake__trial_node_t *survivor = draw_member(run);
    while ((voters >> (survivor->id - 1) & 1) == 0)
        survivor = draw_member(run);
    uint32_t spare_replicas = fewest_voters / 2 - 1;
    uint64_t lost = 0;
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        const bool is_holder = (holders >> (node->id - 1) & 1) != 0;
        if (node == survivor)
            continue;
        if (draw_below(run, 2) == 0 && (!is_holder || spare_replicas > 0)) {
            spare_replicas -= is_holder;
            continue;
        }
        lost |= UINT64_C(1) << (node->id - 1);
        cake__operator_kill(node);
    }
    return lost;
}

/* The database continues with other logs, which may reuse terms and indexes. A lost shard may be created again. */
void cake__operator_forget_logs(cake__operator_run_t *run)
{
    memset(run->database->states, 0, sizeof run->database->states);
    CAKE_LIST_FOR_EACH(link, &run->trial->groups->observed)
    {
        cake__observed_group_t *group = CAKE_CONTAINER_OF(link, cake__observed_group_t, link);
        cake__map_free(&group->leaders);
        memset(group->states, 0, sizeof group->states);
        group->commit_index = group->leader_term = 0;
        if (strcmp(group->name, CAKE_REDIS_GROUP) != 0)
            group->id = group->incarnation = 0;
    }
}

/* A recovery or a restore may lose the writes that no survivor has. */
static void forgive_losses(cake__operator_run_t *run, uint32_t first_demand)
{
    cake__trial_t *trial = run->trial;
    cake__store_shards_forget(trial);
    for (uint32_t i = 0; i < trial->op_count; i++) {
        bool survives = false;
        CAKE__MEMBERS_FOR_EACH(node, trial)
        {
            survives |= cake__disk_has(node, trial->ops[i]);
        }
        trial->ops[i]->is_forfeited |= !survives;
    }
    memset(trial->floors, 0, (size_t)trial->plan.keyspaces * trial->plan.keys * sizeof *trial->floors);
    cake__histories_end(trial);
    cake__forget_outcomes(run->database, first_demand);
    cake__operator_forget_logs(run);
}

/* Only the inventory can then tell a new node that the database exists. */
static void lose_registers(cake__trial_t *trial)
{
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        cake__note_of(node, CAKE__MARK_DEATH, "its registers are lost");
        if (node->state != CAKE__IS_DOWN)
            cake__node_crash(node, CAKE__CRASH_DRAWN);
        cake__votes_lose(node->disk.votes);
    }
    cake__acceptors_forget(trial);
}

/* The replica count is in a register, so a recovery can return it to the default or to an earlier request. */
static void accept_earlier_count(cake__operator_run_t *run)
{
    CAKE__MEMBERS_FOR_EACH(node, run->trial)
    {
        if (node->state != CAKE__IS_UP || !cake__record_is_known(node->registers))
            continue;
        const uint32_t count = cake__record(node->registers)->replicas;
        if (count == 0 || (run->requested_counts >> count & 1) != 0)
            cake__expect_replicas(run, count != 0 ? count : CAKE__DEFAULT_VOTERS);
    }
}

/* A confirmation does not cover a shard that the survivors have learned of only during the recovery. */
static bool has_lost_shard(const cake__trial_t *trial)
{
    CAKE__OBSERVED_SHARDS_FOR_EACH(shard, trial)
    {
        if (shard->layout.count > 0 && shard->layout.phase == CAKE__SHARD_STABLE &&
            cake__layout_voters(&shard->layout) == 0)
            return true;
    }
    return false;
}

/* `recover` removes every node that it cannot reach, so several survivors must stay connected. The rescue of a shard
 * can leave a transaction half applied, so the shards lose their majority while they are idle. */
static void recover_cluster(cake__operator_run_t *run)
{
    cake__trial_t *trial = run->trial;
    cake__note(trial, "procedure: recover from a lost majority");
    cake__operator_pause_clients(run);
    if (!(is_sharded(run) ? cake__sharded_settle(run->database) : cake__await_recovery(trial)))
        return;
    const uint32_t first_demand = run->database->demand_count;
    run->are_clients_paused = is_sharded(run);
    cake__operator_pass(run, draw_below(run, 1000));
    cake__settings_permit_loss(trial, false);
    const uint64_t lost = lose_majority(run);
    if (draw_below(run, 4) == 0) {
        lose_registers(trial);
        cake__expect_replicas(run, CAKE__DEFAULT_VOTERS); /* The replica count was in a register. */
    }
    cake__operator_pause_clients(run);
    forgive_losses(run, first_demand);
    run->are_clients_paused = false;
    trial->result->disk_losses++;
    trial->result->rescues++;
    if (cake__member_count(trial) == 1)
        cake__storm_begin(run);
    const cake__instruction_t recovery = {.operation.action = CAKE_CLUSTER_RECOVER, .may_confirm = true};
    if (!cake__operate(run, recovery) || !cake__await_signal_of_all(run, CAKE_SIGNAL_READY) ||
        (has_lost_shard(trial) && !cake__operate(run, recovery)))
        return;
    accept_earlier_count(run);
    check_availability_sometimes(run);
    cake__trial_node_t *old = trial->nodes[__builtin_ctzll(lost)];
    if (draw_below(run, 2) == 0)
        return_fenced_node(run, old);
    if (draw_below(run, 2) == 0) {
        cake__operator_replace_disk(run, old);
        cake__operator_start(old);
        (void)cake__await_signal(run, old, CAKE_SIGNAL_READY);
    }
}

/* Every node is lost. If no client has written since the backup, the histories must continue without a gap. */
static void restore_cluster(cake__operator_run_t *run)
{
    cake__trial_t *trial = run->trial;
    cake__trial_node_t *source = draw_member(run), *other = draw_member(run);
    const bool has_later_writes = draw_below(run, 2) == 0, needs_others = count_voters(run) > 1;
    cake__note(trial, "procedure: restore a backup");
    cake__operator_pause_clients(run);
    if (!cake__await_recovery(trial))
        return;
    const uint32_t first_demand = run->database->demand_count;
    run->are_clients_paused = !has_later_writes;
    cake__settings_permit_loss(trial, true);
    cake__back_up_cluster(source);
    cake__operator_pass(run, draw_below(run, 1000));
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        cake__operator_kill(node);
    }
    cake__operator_pause_clients(run);
    if (cake__has_failed(trial))
        return;
    cake__operator_replace_disk(run, source);
    cake__restore_cluster(source);
    cake__acceptors_forget(trial);
    cake__operator_forget_logs(run);
    cake__expect_replicas(run, CAKE__DEFAULT_VOTERS); /* A new cluster does not inherit the replica count. */
    source->is_out_of_service = false;
    cake__store_shards_forget(trial);
    if (has_later_writes)
        forgive_losses(run, first_demand);
    run->are_clients_paused = trial->shards != NULL;
    cake__storm_begin(run);
    cake__operator_start(source);
    if (!cake__await_signal(run, source, CAKE_SIGNAL_READY))
        return;
    if (other != source && needs_others && draw_below(run, 2) == 0)
        return_fenced_node(run, other);
    if (draw_below(run, 2) == 0)
        add_nodes(run, 2);
    if (trial->shards != NULL && !cake__has_failed(trial)) {
        cake__storm_end(run);
        if (cake__await_signal_of_all(run, CAKE_SIGNAL_READY))
            cake__restore_shards(source);
        cake__store_shards_forget(trial);
        run->are_clients_paused = false;
    }
}

/* ---- Sequences --------------------------------------------------------------------------------------------------- */

/* Returns false if the drawn procedure does not suit the cluster. A recovery needs a replica of every shard. */
static bool try_any_procedure(cake__operator_run_t *run)
{
    const uint32_t members = cake__member_count(run->trial), voters = count_voters(run);
    const uint32_t choice = draw_below(run, 13);
    if (choice < 2 && members + 2 <= (run->trial->shards != NULL ? CAKE__SHARDED_NODES_MAX : MEMBERS_MAX))
        add_nodes(run, 1 + draw_below(run, 2));
    else if (choice == 2)
        restart_nodes(run);
    else if ((choice == 3 || choice == 4) && is_redundant(run))
        replace_nodes(run);
    else if (choice == 5 && is_redundant(run))
        remove_dead_node(run);
    else if ((choice == 6 || choice == 7) && members >= 2)
        drain_nodes(run, choice - 5);
    else if (choice == 8 && members >= 3)
        cake__operator_set_replicas(run, draw_replicas(run));
    else if (choice == 9 && members >= 3)
        dispute_replicas(run);
    else if ((choice == 10 || choice == 11) && voters >= 2 && (!is_sharded(run) || voters == members))
        recover_cluster(run);
    else if (choice == 12 || (choice == 11 && is_sharded(run)))
        restore_cluster(run);
    else
        return false;
    return true;
}

static void resize_cluster(cake__operator_run_t *run, uint32_t size)
{
    cake__trial_t *trial = run->trial;
    cake__storm_begin(run);
    if (cake__member_count(trial) < size)
        add_nodes(run, size - cake__member_count(trial));
    cake__storm_begin(run);
    cake__operator_set_replicas(run, size);
    while (!cake__has_failed(trial) && cake__member_count(trial) > size) {
        cake__storm_begin(run);
        drain_nodes(run, 1);
        end_procedure(trial);
    }
}

void cake__run_procedures(cake__operator_run_t *run)
{
    static const uint8_t tour[] = {3, 5, 3, 1};
    start_cluster(run);
    if (cake__has_catastrophe(run->trial) && draw_below(run, 4) != 0)
        return;
    if (run->trial->first_count == 1 && draw_below(run, TOUR_ONE_IN) == 0) {
        for (size_t i = 0; i < CAKE_COUNT_OF(tour) && !cake__has_failed(run->trial); i++)
            resize_cluster(run, tour[i]);
        return;
    }
    for (uint32_t left = 1 + draw_below(run, 3); left > 0 && !cake__has_failed(run->trial); left--) {
        cake__storm_begin(run);
        while (!try_any_procedure(run))
            continue;
        end_procedure(run->trial);
    }
}
