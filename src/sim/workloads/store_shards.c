/* store_shards.c implements the workload of store_shards.h, and follows the layouts on all nodes. */
#include "sim/workloads/store_shards.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/slot.h"
#include "cluster/operations/replica_counts.h"
#include "sim/env/faults.h"
#include "sim/workloads/groups.h"
#include "sim/workloads/kinds.h"
#include "sim/workloads/redis.h"
#include "sim/workloads/services.h"

#define OPERATOR_ONE_IN 5u
#define DEFAULT_WRITES  200u
#define CAPACITY_BYTES  (UINT64_C(1) << 30)

static uint32_t below(cake__trial_t *trial, uint64_t bound)
{
    return (uint32_t)cake__below(trial, CAKE__TRIAL_DRAW_SHARDS, bound);
}

/* ---- The plan ---------------------------------------------------------------------------------------------------- */

const cake_sim_workload_t *cake_sim_sharded_store_workload(void)
{
    static const char name[] = "sharded-store"; /* Unlike a literal, the array has an address of its own. */
    static const cake_sim_workload_t workload = {.size = sizeof workload, .name = name};
    return &workload;
}

static bool has_services(const cake__trial_t *trial)
{
    return trial->workload.name == cake_sim_services_workload()->name;
}

/* Large clusters are rare, because the cost of a run grows with the square of their size. */
void cake__store_shards_new(cake__trial_t *trial)
{
    static const uint8_t counts[] = {3, 3, 3, 3, 3, 4, 4, 4, 4, 4, 5, 5, 5, 5, 5, 5, 6, 6, 6, 7, 7, 8, 10, 12};
    if (trial->workload.name != cake_sim_sharded_store_workload()->name && !has_services(trial))
        return;
    const bool has_operator =
        !has_services(trial) && (below(trial, OPERATOR_ONE_IN) == 0 || cake__has_catastrophe(trial));
    const uint32_t nodes = counts[below(trial, CAKE_COUNT_OF(counts) - (has_operator || has_services(trial) ? 3 : 0))];
    trial->shards = cake__sim_alloc(sizeof *trial->shards);
    if (trial->options.nodes == 0)
        trial->options.nodes = nodes;
    if (has_operator)
        trial->workload = *cake_sim_operator_workload();
    trial->has_default_writes = !has_operator && trial->options.writes == 0;
    if (trial->has_default_writes)
        trial->options.writes = DEFAULT_WRITES;
}

static void add_space(cake__trial_t *trial, const char *name)
{
    static const uint8_t factors[] = {1, 1, 2, 2, 3, 3, 3, 3, 3, 4, 5};
    struct cake__trial_shards *all = trial->shards;
    cake__observed_space_t *space = &all->spaces[all->space_count];
    space->number = all->space_count++;
    snprintf(space->name, sizeof space->name, "%s", name);
    const bool is_large =
        space->number == 0 || strcmp(name, CAKE__WITNESS_KEYSPACE) == 0 || name == trial->workload.sharded_keyspace;
    space->shard_count = 1 + below(trial, is_large ? CAKE__SPACE_SHARDS_MAX : 2);
    const uint32_t drawn = factors[below(trial, sizeof factors)], spare_nodes = below(trial, 4) != 0;
    /* A rolling restart needs three replicas in all keyspaces, and a user's check may expect that no shard is lost. */
    const bool is_redundant = trial->workload.sharded_keyspace != NULL || (has_services(trial) && trial->seed % 2 == 0);
    const uint32_t factor = is_redundant ? 3 : drawn;
    space->replicas =
        (unsigned)cake__max_u64(cake__min_u64(factor, trial->options.nodes - (spare_nodes && !is_redundant)), 1);
    space->fewest_replicas = space->replicas;
    for (unsigned i = 0; i < space->shard_count; i++) {
        space->shards[i] = (cake__observed_shard_t){.space = space, .index = i};
        snprintf(space->shards[i].name, sizeof space->shards[i].name, CAKE__SHARD_MARK "%.*s/%u",
                 (int)CAKE__SHARDED_NAME_MAX, name, i % CAKE__SPACE_SHARDS_MAX);
    }
}

/* The faults come twice as often as in the default workload, because the run is half as long. */
static void plan_faults(cake__plan_t *plan)
{
    uint32_t *const durations[] = {&plan->partition_ms, &plan->partition_len_ms, &plan->pause_ms,
                                   &plan->pause_len_ms, &plan->crash_ms,         &plan->stop_ms,
                                   &plan->down_len_ms,  &plan->disk_loss_ms,     &plan->join_ms,
                                   &plan->absence_ms,   &plan->full_ms,          &plan->full_len_ms};
    for (size_t i = 0; i < CAKE_COUNT_OF(durations); i++)
        *durations[i] /= 2;
}

void cake__store_shards_plan(cake__trial_t *trial)
{
    const bool is_for_user = trial->workload.sharded_keyspace != NULL;
    if (is_for_user && trial->shards == NULL)
        trial->shards = cake__sim_alloc(sizeof *trial->shards);
    struct cake__trial_shards *all = trial->shards;
    cake__plan_t *plan = &trial->plan;
    if (all == NULL)
        return;
    if (!cake__has_operator_workload(trial)) {
        plan_faults(plan);
        plan->data_centers = below(trial, 2) == 0 ? 1 : 2 + below(trial, 2);
        plan->keyspaces = trial->options.keyspaces != 0 ? trial->options.keyspaces : 1 + below(trial, 2);
        plan->keyspaces = (uint32_t)cake__min_u64(plan->keyspaces, CAKE__SHARDED_SPACES_MAX);
    }
    plan->calls = plan->streams = plan->wait_share = 0;
    plan->has_names = plan->has_versions = false;
    all->has_watches = below(trial, 8) == 0 && !cake__has_catastrophe(trial) && !is_for_user && !has_services(trial);
    all->resize_ms = below(trial, 8) == 0 ? 0 : 500 + below(trial, 4000);
    all->aim_share = below(trial, 3) * 15;
    all->replace_after_ms = below(trial, 2) == 0 ? 0 : 500 + below(trial, 8000);
    all->split_share = below(trial, 3) * 10;
    if (!is_for_user && !has_services(trial))
        cake__upgrade_plan(trial);
    for (uint32_t i = 0; i < plan->keyspaces; i++) {
        char name[32];
        cake__keyspace_name(i, name);
        add_space(trial, name);
    }
    for (uint32_t i = 0; plan->has_kinds && i < CAKE__KIND_SPACES; i++)
        add_space(trial, cake__kind_spaces[i]);
    plan->has_redis = plan->has_kinds && below(trial, 2) == 0;
    if (plan->has_redis)
        add_space(trial, CAKE__REDIS_KEYSPACE);
    if (is_for_user || has_services(trial))
        add_space(trial, is_for_user ? trial->workload.sharded_keyspace : CAKE__HOT_KEYSPACE);
    else if (cake__has_catastrophe(trial))
        add_space(trial, CAKE__WITNESS_KEYSPACE);
    if (has_services(trial))
        cake__services_plan(trial);
}

const cake__observed_space_t *cake__witness_space(const cake__trial_t *trial)
{
    return trial->shards != NULL ? &trial->shards->spaces[trial->shards->space_count - 1] : NULL;
}

cake_cluster_operation_t cake__creation_of(const cake__observed_space_t *space)
{
    return (cake_cluster_operation_t){.size = sizeof(cake_cluster_operation_t),
                                      .action = CAKE_CLUSTER_CREATE_KEYSPACE,
                                      .keyspace = space->name,
                                      .shards = space->shard_count,
                                      .count = space->replicas};
}

void cake__store_shards_create(cake__trial_t *trial)
{
    struct cake__trial_shards *all = trial->shards;
    if (all != NULL)
        cake__keyspace_changes_prepare(trial);
    for (uint32_t i = 0; all != NULL && i < all->space_count && !cake__has_failed(trial); i++) {
        cake__observed_space_t *space = &all->spaces[i];
        cake_cluster_operation_t operation = cake__creation_of(space);
        cake_data_center_replicas_t quotas[CAKE__SHARDED_CENTERS_MAX];
        cake__planned_keyspace_t counts;
        if (!all->has_upgrade && trial->workload.sharded_keyspace == NULL) /* Version 0.4.0 has no quotas. */
            cake__draw_quotas(trial, 1, &operation, quotas);
        cake__counts_read(&operation, &counts);
        cake__expect_counts(trial, space, &counts);
        space->fewest_replicas = space->replicas;
        cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
        if (cake_cluster_operate(cake__draw_member(trial, CAKE__TRIAL_DRAW_SHARDS)->node, &operation, &outcome) != 0)
            cake__violation(trial, "placement", "keyspace %s was not created: %.200s", operation.keyspace,
                            outcome.message);
        all->is_created = true;
    }
}

void cake__store_shards_free(cake__trial_t *trial)
{
    CAKE__OBSERVED_SHARDS_FOR_EACH(shard, trial)
    {
        cake__free(&cake__libc_alloc, shard->views);
    }
    if (trial->shards != NULL)
        cake__free(&cake__libc_alloc, trial->shards->copy.floors);
    cake__free(&cake__libc_alloc, trial->shards);
}

void cake__store_shards_report(cake__trial_t *trial)
{
    const struct cake__trial_shards *all = trial->shards;
    char *text = trial->result->faults;
    for (uint32_t i = 0; all != NULL && i < all->space_count; i++) {
        const cake__observed_space_t *space = &all->spaces[i];
        snprintf(text + strlen(text), sizeof trial->result->faults - strlen(text), ", %u shards x %u replicas",
                 space->shard_count, space->replicas);
        if (cake__has_quotas(space))
            snprintf(text + strlen(text), sizeof trial->result->faults - strlen(text), " (%u+%u+%u)", space->quotas[0],
                     space->quotas[1], space->quotas[2]);
    }
    if (all != NULL)
        snprintf(text + strlen(text), sizeof trial->result->faults - strlen(text),
                 "%s%s%s; %u moves, %u of them during the faults, %u canceled",
                 cake__has_operator_workload(trial) ? ", an operator" : "", all->has_upgrade ? ", nodes of 0.4.0" : "",
                 all->copy.attempts > 0 ? ", a copy" : "", (unsigned)all->moves, (unsigned)all->moves_in_faults,
                 (unsigned)all->canceled_moves);
}

/* ---- Lookups ----------------------------------------------------------------------------------------------------- */

cake__observed_shard_t *cake__next_shard(const cake__trial_t *trial, const cake__observed_shard_t *shard)
{
    if (shard != NULL && shard->index + 1 < shard->space->shard_count)
        return &shard->space->shards[shard->index + 1];
    const uint32_t next = shard == NULL ? 0 : shard->space->number + 1;
    return trial->shards != NULL && next < trial->shards->space_count ? trial->shards->spaces[next].shards : NULL;
}

cake__observed_shard_t *cake__shard_of_key(const cake__trial_t *trial, uint32_t keyspace, uint32_t key)
{
    cake__observed_space_t *space = &trial->shards->spaces[keyspace];
    return &space->shards[trial->key_slots[key] * space->shard_count / CAKE__SLOTS];
}

cake__observed_shard_t *cake__observed_shard(const cake__trial_t *trial, cake_slice_t name)
{
    CAKE__OBSERVED_SHARDS_FOR_EACH(shard, trial)
    {
        if (cake__slice_equal(name, cake__slice_str(shard->name)))
            return shard;
    }
    return NULL;
}

uint32_t cake__fewest_shard_replicas(const cake__trial_t *trial)
{
    uint64_t fewest = UINT32_MAX;
    for (uint32_t i = 0; trial->shards != NULL && i < trial->shards->space_count; i++)
        fewest = cake__min_u64(fewest, trial->shards->spaces[i].fewest_replicas);
    return (uint32_t)fewest;
}

uint32_t cake__most_shard_replicas(const cake__trial_t *trial)
{
    uint64_t most = 0;
    for (uint32_t i = 0; trial->shards != NULL && i < trial->shards->space_count; i++)
        most = cake__max_u64(most, trial->shards->spaces[i].replicas);
    return (uint32_t)most;
}

bool cake__is_replica_of_key(const cake__trial_node_t *node, uint32_t keyspace, uint32_t key)
{
    if (node->trial->shards == NULL)
        return true;
    const cake__layout_t *layout = &cake__shard_of_key(node->trial, keyspace, key)->layout;
    return (cake__layout_find(layout, node->id) & cake__layout_voters(layout)) != 0;
}

/* A paused process may have been replaced by another process with its ID. */
static bool has_two_processes(const cake__trial_node_t *node)
{
    return node->trial->replaced != NULL && node->trial->replaced->id == node->id;
}

bool cake__may_have_run(const cake__trial_node_t *node, const cake__op_t *op)
{
    if (cake__has_run_locally(op))
        return node == op->node;
    return has_two_processes(node) ||
           cake__shard_of_key(op->trial, op->keyspace, op->keys[0])->voter_until_ns[node->id - 1] >= op->issued_ns;
}

/* A voter passes a read on to another voter if it cannot start that read, if the read is slow, or if the disk fails a
 * scan. */
bool cake__has_run_locally(const cake__op_t *op)
{
    const cake__trial_t *trial = op->trial;
    if (trial->shards == NULL)
        return true;
    if (op->has_barrier || op->parts > 0) /* Another voter takes over if a barrier fails, or if a part is refused. */
        return false;
    const cake__observed_shard_t *shard = cake__shard_of_key(trial, op->keyspace, op->keys[0]);
    const bool may_pass_on =
        trial->plan.pending_bytes != 0 || cake__world_has_had_fault(trial->world, CAKE__FAULT_ALLOC, op->issued_ns) ||
        (op->kind == CAKE__OP_SCAN && op->node->disk.read_error_end_ns > op->issued_ns) ||
        cake__world_now_ns(trial->world) - op->issued_ns >= trial->plan.timeout_ms / 4 * CAKE_NS_PER_MS;
    return !op->follows_forwarded && !has_two_processes(op->node) &&
           shard->voter_from_ns[op->node_id - 1] < op->issued_ns &&
           shard->voter_until_ns[op->node_id - 1] == CAKE_NEVER && (op->kind <= CAKE__OP_DEL || !may_pass_on);
}

/* ---- Moves ------------------------------------------------------------------------------------------------------- */

void cake__resize_node(cake__trial_node_t *node)
{
    const uint32_t exponent = below(node->trial, 7);
    node->store->options.capacity_bytes = CAPACITY_BYTES / 8 << exponent;
    cake__note_of(node, CAKE__MARK_EVENT, "its capacity is %u eighths of the usual capacity", 1u << exponent);
}

/* The planner itself then moves shards to the larger nodes, so most runs have many moves. */
static void on_resize(void *arg)
{
    cake__trial_t *trial = arg;
    cake__trial_node_t *node = cake__next_client(trial, CAKE__TRIAL_DRAW_SHARDS, trial->shards->resize_ms, on_resize);
    if (node != NULL)
        cake__resize_node(node);
}

void cake__store_shards_start(cake__trial_t *trial)
{
    if (trial->shards != NULL && trial->shards->is_created && trial->shards->resize_ms != 0)
        on_resize(trial);
    if (trial->shards != NULL && trial->shards->is_created)
        cake__keyspace_changes_start(trial);
}

void cake__store_shards_heal(cake__trial_t *trial)
{
    for (uint32_t i = 0; trial->shards != NULL && i < trial->node_count; i++) {
        if (trial->nodes[i]->state == CAKE__IS_UP)
            trial->nodes[i]->store->options.capacity_bytes = CAPACITY_BYTES;
    }
}

static void on_aimed(void *arg)
{
    cake__trial_t *trial = arg;
    cake__trial_node_t *node = trial->nodes[trial->shards->target->id - 1];
    const uint32_t kind = below(trial, 3), duration_ms = 100 + below(trial, 4000);
    trial->shards->target = NULL;
    if (kind == 0)
        cake__chaos_crash(node);
    else if (kind == 1)
        cake__chaos_pause(node, duration_ms);
    else
        cake__chaos_isolate(node, duration_ms);
}

/* A phase of a move lasts so briefly that random faults seldom begin in it. */
static void aim_fault(cake__trial_t *trial, const cake__layout_t *layout)
{
    struct cake__trial_shards *all = trial->shards;
    if (!trial->is_chaotic || all->target != NULL || below(trial, 100) >= all->aim_share)
        return;
    all->target = trial->nodes[layout->members[below(trial, layout->count)].node_id - 1];
    const uint64_t delay_ns = below(trial, 8 * trial->plan.latency_max_ns);
    cake__world_at(trial->world, cake__world_now_ns(trial->world) + delay_ns, on_aimed, trial);
}

/* ---- Following the layouts --------------------------------------------------------------------------------------- */

static uint64_t current_nodes(const cake__layout_t *layout)
{
    uint64_t nodes = 0;
    for (unsigned i = 0; i < layout->count; i++)
        nodes |= (uint64_t)((layout->members[i].flags & CAKE__MEMBER_CURRENT) != 0) << layout->members[i].node_id;
    return nodes;
}

static void describe(const cake__layout_t *layout, char *out, size_t size)
{
    static const char *const phases[] = {"stable", "copying", "joint"};
    static const char *const roles[] = {" former", " current", " next", "", "", " lost", "", " lost and next"};
    size_t len = (size_t)snprintf(out, size, "%s", phases[layout->phase]);
    for (unsigned i = 0; i < layout->count && len < size; i++)
        len += (size_t)snprintf(out + len, size - len, ", %u%s%s (disk %u)", layout->members[i].node_id,
                                roles[layout->members[i].flags % CAKE_COUNT_OF(roles)],
                                (layout->members[i].flags & CAKE__MEMBER_OVERDUE) != 0 ? " and overdue" : "",
                                (unsigned)layout->members[i].disk);
}

static void take_layout(cake__trial_node_t *node, cake__observed_shard_t *shard, const cake__layout_t *layout)
{
    cake__trial_t *trial = node->trial;
    struct cake__trial_shards *all = trial->shards;
    char text[400], known[400];
    if (layout->epoch < shard->layout.epoch || node->is_out_of_service)
        return;
    describe(layout, text, sizeof text);
    if (layout->epoch == shard->layout.epoch) {
        describe(&shard->layout, known, sizeof known);
        if (strcmp(text, known) != 0)
            cake__violation(trial, "placement", "shard %u of %s has two layouts in epoch %" PRIu64, shard->index,
                            shard->space->name, layout->epoch);
        return;
    }
    const bool has_ended = shard->layout.phase != CAKE__SHARD_STABLE && layout->phase != CAKE__SHARD_JOINT;
    const bool has_moved = has_ended && current_nodes(layout) != current_nodes(&shard->layout);
    all->moves += has_moved;
    all->moves_in_faults += has_moved && trial->is_chaotic;
    all->canceled_moves += has_ended && !has_moved;
    shard->layout = *layout;
    shard->had_overdue_member |= cake__layout_with(layout, CAKE__MEMBER_OVERDUE) != 0;
    if (layout->load != 0)
        return;
    shard->space->fewest_replicas =
        (unsigned)cake__min_u64(shard->space->fewest_replicas, (uint64_t)__builtin_popcountll(current_nodes(layout)));
    cake__note_of(node, CAKE__MARK_EVENT, "shard %u of %s has epoch %" PRIu64 ": %s", shard->index, shard->space->name,
                  layout->epoch, text);
    cake__check_majorities(trial, shard);
    aim_fault(trial, layout);
}

static void note_view(const cake__trial_node_t *node, cake__observed_shard_t *shard, uint64_t replicas)
{
    size_t end = shard->view_count;
    while (end > 0 && shard->views[end - 1].node_id != node->id)
        end--;
    if (end > 0 && shard->views[end - 1].replicas == replicas)
        return;
    shard->views =
        cake__grow(&cake__libc_alloc, shard->views, shard->view_count, &shard->view_capacity, sizeof *shard->views);
    CAKE_ASSERT(shard->views != NULL);
    shard->views[shard->view_count++] =
        (cake__shard_view_t){node->id, replicas, cake__world_now_ns(node->trial->world)};
}

static void observe(cake__trial_node_t *node, const cake__store_shard_t *local)
{
    cake__observed_shard_t *shard = cake__observed_shard(node->trial, cake__slice_str(local->name));
    const uint64_t now_ns = cake__world_now_ns(node->trial->world);
    cake__check_upgrade(node, local->keyspace);
    if (shard == NULL) /* The scratch keyspace and the target of a copy have no clients. */
        return;
    uint64_t *until_ns = &shard->voter_until_ns[node->id - 1];
    if (cake__shard_is_local(local) && *until_ns != CAKE_NEVER)
        shard->voter_from_ns[node->id - 1] = now_ns;
    *until_ns = cake__shard_is_local(local) ? CAKE_NEVER : cake__min_u64(*until_ns, now_ns);
    note_view(node, shard, current_nodes(&local->layout));
    take_layout(node, shard, &local->layout);
}

static void on_changed(cake__shard_listener_t *listener, cake__store_shard_t *shard)
{
    observe(CAKE_CONTAINER_OF(listener, struct cake__shards_observer, listener)->node, shard);
}

static void observe_all(cake__trial_node_t *node)
{
    for (size_t number = 0; number < node->store->sharding->shard_count; number++)
        observe(node, node->store->sharding->shards[number]);
}

void cake__store_shards_open(cake__trial_node_t *node)
{
    if (node->trial->shards == NULL)
        return;
    CAKE__OBSERVED_SHARDS_FOR_EACH(shard, node->trial)
    {
        uint64_t *until_ns = &shard->voter_until_ns[node->id - 1];
        *until_ns = cake__min_u64(*until_ns, node->started_ns);
    }
    struct cake__shards_observer *observer = &node->trial->shards->observers[has_two_processes(node) ? 0 : node->id];
    *observer = (struct cake__shards_observer){.listener.changed = on_changed, .node = node};
    node->store->options.capacity_bytes = CAPACITY_BYTES;
    cake__shards_listen(node->store, &observer->listener);
    observe_all(node);
}

void cake__store_shards_forget(cake__trial_t *trial)
{
    CAKE__OBSERVED_SHARDS_FOR_EACH(shard, trial)
    {
        shard->layout = (cake__layout_t){0};
    }
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        memset(node->disk.erased, 0, cake__seen_bytes(trial));
        if (trial->shards != NULL && node->state == CAKE__IS_UP)
            observe_all(node);
    }
}
