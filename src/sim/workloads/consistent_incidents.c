/* consistent_incidents.c stages incidents after the random faults of the workload (consistent.h). They need an
 * otherwise healthy cluster, because only then can the checker know what a node has sent or a rescue may lose. */
#include "sim/workloads/consistent.h"

#include "group/group.h"

#define NOTICE_MS       5000u /* An isolated node has given up its peers and its leadership after this time. */
#define LOST_WRITES     24u
#define ABANDONED_MAX   4u
#define WATCHED_LOG_MIN 1u /* A lost append to log 0 would have published a message. */

static void pass_ms(const cake__consistent_run_t *run, uint64_t duration_ms)
{
    cake__world_run_for(run->trial->world, duration_ms * CAKE_NS_PER_MS);
}

/* The checkers tolerate failed requests and suspected nodes for some time after this call. */
static void restart_calm(cake__trial_t *trial)
{
    trial->calm_since_ns = cake__world_now_ns(trial->world);
}

static cake__executor_t *executor_of(const cake__consistent_run_t *run, const cake__trial_node_t *node)
{
    return &run->ports[node->id - 1]->consistent.home.executor;
}

/* ---- An isolated node -------------------------------------------------------------------------------------------- */

static void cut_links(const cake__trial_node_t *node, bool is_outgoing)
{
    const cake__trial_t *trial = node->trial;
    const uint32_t own = cake__host_number(node->host);
    for (uint32_t i = 0; i < trial->node_count; i++) {
        const uint32_t other = cake__host_number(trial->nodes[i]->host);
        if (other != own)
            cake__world_cut(trial->world, is_outgoing ? own : other, is_outgoing ? other : own, true);
    }
}

/* The node can still send, so these commands run. Their replies arrive only if the isolation ends in time. */
static cake__pipeline_t *send_unconfirmed(cake__consistent_run_t *run, cake__trial_node_t *node)
{
    static const cake__demand_t demands[] = {
        {.kind = CAKE__DEMAND_LOAD_SCRIPT}, {.kind = CAKE__DEMAND_PUBLISH, .target = 1}, {.kind = CAKE__DEMAND_PUSH}};
    cake__pipeline_t *pipeline = cake__pipeline_new(run, node);
    (void)cake__pipeline_add(pipeline, demands[cake__consistent_below(run, CAKE_COUNT_OF(demands))]);
    cake__pipeline_add_any(pipeline);
    cake__pipeline_send(pipeline, CAKE__PATIENCE_MS);
    return pipeline;
}

/* The function returns when the node has had the time to notice that the connections are closed. */
static void send_and_abandon(cake__consistent_run_t *run, cake__trial_node_t *node)
{
    const uint32_t first = run->demand_count;
    const uint64_t latency_ms = run->trial->plan.latency_max_ns / CAKE_NS_PER_MS;
    const uint64_t patience_ms = 3 * latency_ms + 1 + cake__consistent_below(run, 1000);
    for (uint32_t count = 1 + cake__consistent_below(run, ABANDONED_MAX); count > 0; count--)
        cake__send_any(run, node, patience_ms);
    pass_ms(run, patience_ms + latency_ms + 1500);
    for (uint32_t i = first; i < run->demand_count; i++) {
        cake__demand_t *demand = run->demands[i];
        demand->is_abandoned = demand->outcome == CAKE__DEMAND_UNCERTAIN;
        if (demand->is_abandoned)
            demand->outcome = CAKE__DEMAND_REJECTED;
    }
}

/* A node that is the only voter needs no other node, so its isolation would change nothing. */
static void isolate_node(cake__consistent_run_t *run)
{
    cake__trial_t *trial = run->trial;
    cake__trial_node_t *node = trial->nodes[cake__consistent_below(run, trial->node_count)];
    if (cake__executor_quorum(executor_of(run, node)) == 1)
        return;
    cake__note(trial, "the network isolates node %u, whose messages still arrive at first", node->id);
    trial->result->partitions++;
    restart_calm(trial);
    cut_links(node, false);
    cake__pipeline_t *unconfirmed = cake__consistent_below(run, 4) != 0 ? send_unconfirmed(run, node) : NULL;
    pass_ms(run, 1000);
    cut_links(node, true);
    pass_ms(run, NOTICE_MS - 1000 + cake__consistent_below(run, trial->groups->options.timeout_ms - 3000));
    send_and_abandon(run, node);
    cake__note(trial, "the network is healed");
    cake__world_heal(trial->world);
    restart_calm(trial);
    if (unconfirmed != NULL)
        cake__pipeline_await(unconfirmed);
    (void)cake__await_recovery(trial);
}

/* ---- A restore from a backup ------------------------------------------------------------------------------------- */

bool cake__repair_registers(cake__trial_t *trial)
{
    const bool has_quorum = cake__await(trial, "acceptors", cake__have_acceptors_quorum, CAKE__OPERATOR_NS);
    restart_calm(trial);
    return has_quorum;
}

bool cake__rescue_database(cake__consistent_run_t *run)
{
    cake__trial_t *trial = run->trial;
    cake__observed_group_t *group = cake__observed_group(trial, CAKE_REDIS_GROUP);
    const uint64_t until_ns = cake__world_now_ns(trial->world) + CAKE__OPERATOR_NS;
    for (uint32_t i = 0; i < trial->node_count; i++)
        cake__observe_groups(trial->nodes[i]);
    cake__trial_node_t *node = cake__newest_replica(trial, group);
    int err = node == NULL ? CAKE_ENOTFOUND : cake__rescue_replica(node, group, executor_of(run, node)->group);
    while (err == CAKE_EBUSY && cake__world_now_ns(trial->world) < until_ns) {
        pass_ms(run, 1000);
        err = cake__rescue_replica(node, group, executor_of(run, node)->group);
    }
    restart_calm(trial);
    if (err == CAKE_EBUSY)
        cake__violation(trial, "groups", "node %u keeps postponing the rescue of the database", node->id);
    return err == 0 || err == CAKE_ECONFLICT; /* After CAKE_ECONFLICT, the group has its majority and must serve. */
}

typedef enum loss_scope {
    LOSE_GROUP_FILES, /* The nodes with a replica lose their WAL and their snapshots. */
    LOSE_REPLICA_DISKS,
    LOSE_ALL_DISKS,
    LOSS_SCOPES
} loss_scope_t;

typedef struct restore {
    cake__consistent_run_t *run;
    loss_scope_t scope;
    cake__trial_node_t *source;  /* This node is backed up and restored. */
    cake__trial_node_t *witness; /* This node has no replica, and keeps running. The member may be NULL. */
    cake__pipeline_t *watcher;   /* This client of the witness is between WATCH and EXEC. The member may be NULL. */
    unsigned watched_log;
    bool loses_watched_write;
} restore_t;

/* Returns a random node that has, or that lacks, a replica. Returns NULL if there is no such node. */
static cake__trial_node_t *draw_node_with(const cake__consistent_run_t *run, bool has_replica)
{
    const cake__trial_t *trial = run->trial;
    const uint32_t first = cake__consistent_below(run, trial->node_count);
    for (uint32_t i = 0; i < trial->node_count; i++) {
        cake__trial_node_t *node = trial->nodes[(first + i) % trial->node_count];
        if ((executor_of(run, node)->group->replica != NULL) == has_replica)
            return node;
    }
    return NULL;
}

static void start_node(cake__trial_node_t *node)
{
    cake__node_up(node, true);
    if (node->state != CAKE__IS_UP)
        cake__violation(node->trial, "restart", "node %u cannot start, although all faults are healed", node->id);
}

static void add_node(cake__trial_t *trial)
{
    cake__trial_node_t *node = cake__cluster_add(trial);
    trial->result->joins++;
    cake__note(trial, "node %u is new", node->id);
    node->disk.may_fail = false;
    start_node(node);
}

static void append_to(cake__consistent_run_t *run, cake__trial_node_t *node, unsigned log)
{
    cake__require_success(run, node, (cake__demand_t){.kind = CAKE__DEMAND_COMMAND, .appends = 1u << log});
}

/* The lost writes raise the versions of the dataset above those that the writes after the rescue would get. */
static void write_after_backup(const restore_t *restore)
{
    cake__consistent_run_t *run = restore->run;
    cake__pipeline_t *pipeline = cake__pipeline_new(run, restore->source);
    const unsigned other_log = restore->watched_log == WATCHED_LOG_MIN ? CAKE__LOGS - 1 : WATCHED_LOG_MIN;
    for (uint32_t i = 0; i < LOST_WRITES; i++)
        (void)cake__pipeline_add(pipeline, (cake__demand_t){.kind = CAKE__DEMAND_COMMAND, .appends = 1u << other_log});
    cake__pipeline_send(pipeline, CAKE__PATIENCE_MS);
    cake__pipeline_await(pipeline);
    if (restore->loses_watched_write)
        append_to(run, restore->source, restore->watched_log);
}

static bool has_watch_reply(void *arg)
{
    const cake__pipeline_t *watcher = arg;
    return watcher->next > watcher->first || watcher->is_closed;
}

/* A witness that has just restarted has not received any effects of the old history. */
static void start_watcher(restore_t *restore)
{
    cake__consistent_run_t *run = restore->run;
    if (cake__consistent_below(run, 4) == 0) {
        cake__node_crash(restore->witness, CAKE__CRASH_RESET);
        start_node(restore->witness);
    }
    cake__pipeline_t *watcher = cake__pipeline_new(run, restore->witness);
    (void)cake__pipeline_add(watcher, (cake__demand_t){.kind = CAKE__DEMAND_WATCH, .target = restore->watched_log});
    cake__pipeline_hold(watcher);
    (void)cake__pipeline_add(watcher, (cake__demand_t){.kind = CAKE__DEMAND_MULTI, .appends = 1});
    cake__pipeline_send(watcher, 0);
    (void)cake__world_run_until(run->trial->world, has_watch_reply, watcher, CAKE_NEVER);
    if (run->demands[watcher->first]->outcome == CAKE__DEMAND_SUCCEEDED)
        restore->watcher = watcher;
}

/* The watched key has changed in any case: either the rescue has taken back a write, or a client writes now. */
static void finish_watcher(const restore_t *restore)
{
    cake__consistent_run_t *run = restore->run;
    const uint32_t transaction = restore->watcher->first + 1;
    if (!restore->loses_watched_write || cake__consistent_below(run, 2) == 0)
        append_to(run, restore->source, restore->watched_log);
    cake__pipeline_resume(restore->watcher);
    cake__pipeline_await(restore->watcher);
    (void)cake__demand_require(run, transaction, run->demands[transaction]->outcome != CAKE__DEMAND_SUCCEEDED,
                               "has committed, although its watched key has changed across a rescue");
}

static void back_up(const cake__disk_t *disk)
{
    cake__note_of(disk->node, CAKE__MARK_EVENT, "its groups and registers are backed up");
    cake__votes_back_up(disk->votes);
    cake__votes_back_up(disk->wal);
    cake__votes_back_up(disk->snapshots);
}

/* Half of the restores lack the registers, as the backup of a node that is not an acceptor does. */
static void destroy_files(const restore_t *restore, cake__trial_node_t *node)
{
    cake__disk_t *disk = &node->disk;
    const bool is_whole = restore->scope != LOSE_GROUP_FILES;
    cake__node_crash(node, CAKE__CRASH_DRAWN);
    cake__note_of(node, CAKE__MARK_DEATH, "its %s lost", is_whole ? "disk is" : "WAL and its snapshots are");
    if (is_whole && node != restore->source)
        cake__disk_lose(disk);
    if (is_whole)
        cake__votes_lose(disk->votes);
    cake__votes_lose(disk->wal);
    cake__votes_lose(disk->snapshots);
    if (node != restore->source)
        return;
    cake__note_of(node, CAKE__MARK_EVENT, "is restored from its backup");
    cake__votes_restore(disk->wal);
    cake__votes_restore(disk->snapshots);
    if (is_whole && cake__consistent_below(restore->run, 2) == 0)
        cake__votes_restore(disk->votes);
}

static void destroy_replicas(const restore_t *restore)
{
    cake__trial_t *trial = restore->run->trial;
    restart_calm(trial);
    trial->result->disk_losses++;
    trial->groups->is_restoring = true;
    trial->groups->has_lost_registers |= restore->scope != LOSE_GROUP_FILES;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        if (restore->scope == LOSE_ALL_DISKS || executor_of(restore->run, trial->nodes[i])->group->replica != NULL)
            destroy_files(restore, trial->nodes[i]);
    }
    if (restore->source->state == CAKE__IS_DOWN)
        start_node(restore->source);
    for (uint32_t i = 0; i < trial->node_count; i++) {
        if (trial->nodes[i]->state == CAKE__IS_DOWN)
            start_node(trial->nodes[i]);
    }
}

/* A request makes a node that does not know the group look for it, and create it if it seems to be missing. */
static void send_to_all(cake__consistent_run_t *run)
{
    for (uint32_t i = 0; i < run->trial->node_count; i++) {
        cake__pipeline_t *pipeline = cake__pipeline_new(run, run->trial->nodes[i]);
        (void)cake__pipeline_add(pipeline, (cake__demand_t){.kind = CAKE__DEMAND_COMMAND, .reads = 1});
        cake__pipeline_send(pipeline, CAKE__PATIENCE_MS);
    }
}

/* The operator rescues the group and the registers in either order. */
static bool repair_cluster(cake__consistent_run_t *run)
{
    const bool are_registers_first = cake__consistent_below(run, 2) == 0;
    if (are_registers_first && !cake__repair_registers(run->trial))
        return false;
    send_to_all(run);
    pass_ms(run, NOTICE_MS);
    cake__check_datasets(run);
    if (!cake__rescue_database(run))
        cake__violation(run->trial, "groups", "the restored database cannot be rescued");
    return !cake__has_failed(run->trial) && (are_registers_first || cake__repair_registers(run->trial));
}

/* Every replica is lost, and one node restarts from an older backup. Only the writes after that backup may be lost. */
static void restore_from_backup(cake__consistent_run_t *run)
{
    cake__trial_t *trial = run->trial;
    restore_t restore = {.run = run, .scope = cake__consistent_below(run, LOSS_SCOPES)};
    restore.watched_log = WATCHED_LOG_MIN + cake__consistent_below(run, CAKE__LOGS - WATCHED_LOG_MIN);
    restore.loses_watched_write = cake__consistent_below(run, 2) == 0;
    if (trial->node_count == run->replicas && cake__consistent_below(run, 2) == 0)
        add_node(trial);
    pass_ms(run, 1000);
    if (!cake__await_recovery(trial))
        return;
    const uint32_t first_lost = run->demand_count;
    restore.source = draw_node_with(run, true);
    restore.witness = restore.scope == LOSE_ALL_DISKS ? NULL : draw_node_with(run, false);
    back_up(&restore.source->disk);
    write_after_backup(&restore);
    if (restore.witness != NULL)
        start_watcher(&restore);
    if (cake__has_failed(trial))
        return;
    destroy_replicas(&restore);
    cake__forget_outcomes(run, first_lost);
    if (cake__has_failed(trial) || !repair_cluster(run))
        return;
    if (restore.watcher != NULL)
        finish_watcher(&restore);
    (void)cake__await_recovery(trial);
}

/* ---- Large values ------------------------------------------------------------------------------------------------ */

/* The restart loads a snapshot that was saved while the large values were changing. */
static void use_large_values_and_restart(cake__consistent_run_t *run)
{
    cake__trial_t *trial = run->trial;
    cake__use_large_values(run);
    cake__trial_node_t *node = draw_node_with(run, true);
    if (cake__has_failed(trial) || node == NULL || (trial->plan.kinds & CAKE_SIM_CRASH) == 0)
        return;
    restart_calm(trial);
    cake__node_crash(node, CAKE__CRASH_RESET);
    start_node(node);
    if (!cake__has_failed(trial))
        (void)cake__await_recovery(trial);
}

void cake__run_incidents(cake__consistent_run_t *run)
{
    cake__trial_t *trial = run->trial;
    const uint32_t choice = cake__consistent_below(run, 8);
    if (choice == 2 && !cake__has_failed(trial))
        use_large_values_and_restart(run);
    if (cake__has_failed(trial) || trial->plan.kinds == 0)
        return;
    if (choice == 0 && (trial->options.faults & CAKE_SIM_DISK_LOSS) != 0)
        restore_from_backup(run);
    else if (choice == 1 && (trial->options.faults & CAKE_SIM_PARTITION) != 0)
        isolate_node(run);
}
