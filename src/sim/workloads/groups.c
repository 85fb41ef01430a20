/* groups.c opens the groups of each simulated node, with the state machines of the workload.
 *
 * A simulated crash frees only the heap of the host, but a state machine allocates from the real heap. The simulator
 * therefore wraps each state and view, and frees those that a crashed process leaves behind. */
#include "sim/workloads/groups.h"

#include "group/log/wal.h"
#include "group/peers.h"
#include "sim/workloads/registers.h"
#include "sim/signals.h"

#include <datacake/redis.h>

#define EAGER_TRIP_NS 30000u /* Every simulated link has a longer round trip. */

typedef struct tracked_object {
    cake__list_t link;
    const cake__hosted_kind_t *kind;
    void *inner; /* This is the state or view of the workload's machine. */
    void (*free_inner)(void *inner);
} tracked_object_t;

static uint64_t draw_below(cake__trial_t *trial, uint64_t bound)
{
    return cake__below(trial, CAKE__TRIAL_DRAW_GROUPS, bound);
}

/* ---- Wrapped state machines -------------------------------------------------------------------------------------- */

static tracked_object_t *object_track(const cake__hosted_kind_t *kind, void *inner, void (*free_inner)(void *inner))
{
    tracked_object_t *object = cake__sim_alloc(sizeof *object);
    *object = (tracked_object_t){.kind = kind, .inner = inner, .free_inner = free_inner};
    cake__list_init(&object->link);
    cake__list_push_front(&kind->node->group_host->objects, &object->link);
    return object;
}

static void object_free(void *arg)
{
    tracked_object_t *object = arg;
    object->free_inner(object->inner);
    cake__list_remove(&object->link);
    cake__free(&cake__libc_alloc, object);
}

static int object_create(void *arg, const char *group, void **state)
{
    const cake__hosted_kind_t *kind = arg;
    void *inner = NULL;
    const int err = kind->machine->create(kind->machine->arg, group, &inner);
    if (err == 0)
        *state = object_track(kind, inner, kind->machine->destroy);
    return err;
}

static int object_freeze(void *state, void **view)
{
    const tracked_object_t *object = state;
    void *inner = NULL;
    const int err = object->kind->machine->freeze(object->inner, &inner);
    if (err == 0)
        *view = object_track(object->kind, inner, object->kind->machine->release);
    return err;
}

static int object_apply(void *state, const cake_entry_t *entry, cake_output_t *result)
{
    const tracked_object_t *object = state;
    return object->kind->machine->apply(object->inner, entry, result);
}

static int object_query(void *state, cake_slice_t query, cake_output_t *result)
{
    const tracked_object_t *object = state;
    return object->kind->machine->query(object->inner, query, result);
}

static int object_save(void *view, cake_output_t *snapshot)
{
    const tracked_object_t *object = view;
    return object->kind->machine->save(object->inner, snapshot);
}

static int object_load(void *state, cake_input_t *snapshot)
{
    const tracked_object_t *object = state;
    return object->kind->machine->load(object->inner, snapshot);
}

static cake_machine_t wrap_machine(cake__hosted_kind_t *kind)
{
    cake_machine_t machine = *kind->machine;
    machine.size = sizeof machine;
    if (machine.apply == cake_redis_machine()->apply) { /* The Redis port needs the dataset itself as the state. */
        machine.arg = &cake__host_env(kind->node->host)->alloc;
        machine.apply = cake__apply_charged;
        return machine;
    }
    machine.arg = kind;
    machine.create = object_create;
    machine.destroy = machine.release = object_free;
    machine.apply = object_apply;
    machine.query = object_query;
    machine.save = object_save;
    machine.load = object_load;
    machine.freeze = machine.freeze != NULL ? object_freeze : NULL;
    return machine;
}

/* The wrappers would hide a missing callback from cake_groups_open. */
int cake__groups_check_machines(const cake_sim_workload_t *workload)
{
    if (workload->machine_count > (workload->machines == NULL ? 0 : CAKE__TRIAL_MACHINES_MAX))
        return CAKE_EINVAL;
    for (size_t i = 0; i < workload->machine_count; i++) {
        cake_machine_t machine;
        if (workload->machines[i] == NULL || cake__options_copy(&machine, sizeof machine, workload->machines[i]) != 0)
            return CAKE_EINVAL;
        if (machine.kind == NULL || machine.create == NULL || machine.destroy == NULL || machine.apply == NULL ||
            machine.query == NULL || machine.save == NULL || machine.load == NULL ||
            (machine.freeze != NULL && machine.release == NULL))
            return CAKE_EINVAL;
    }
    return 0;
}

/* ---- The operator ------------------------------------------------------------------------------------------------ */

static void on_visit(void *arg)
{
    cake__trial_node_t *node = arg;
    cake__group_host_t *host = node->group_host;
    host->is_visit_posted = false;
    if (node->state != CAKE__IS_UP)
        return;
    cake__observe_groups(node);
    if (host->is_draining == host->should_drain)
        return;
    host->is_draining = host->should_drain;
    cake__note_of(node, CAKE__MARK_EVENT, "%s draining", host->is_draining ? "starts" : "stops");
    (void)cake_groups_drain(host->groups, host->is_draining);
}

void cake__trial_groups_visit(cake__trial_node_t *node)
{
    cake__group_host_t *host = node->group_host;
    if (host == NULL || host->is_visit_posted || node->state != CAKE__IS_UP)
        return;
    cake_env_t *env = cake__host_env(node->host);
    host->is_visit_posted = true;
    host->visit = (cake_post_t){.fn = on_visit, .arg = node};
    env->ops->post(env, &host->visit);
}

static void on_drain_timer(void *arg);

/* Each node drains for a third of the time, until the faults end. The sharded workload spares one node, because a
 * group cannot be created while all nodes drain. The consistent workload creates its group at the start, so it spares
 * a node only then. */
static void draw_drains(cake__trial_t *trial, uint64_t spared)
{
    (void)cake__next_client(trial, CAKE__TRIAL_DRAW_GROUPS, trial->groups->drain_ms, on_drain_timer);
    if (cake__has_sharded_workload(trial))
        spared = draw_below(trial, trial->node_count);
    for (uint32_t i = 0; i < trial->node_count; i++) {
        cake__trial_node_t *node = trial->nodes[i];
        if (node->state != CAKE__IS_UP)
            continue;
        node->group_host->should_drain = trial->is_chaotic && i != spared && draw_below(trial, 3) == 0;
        cake__trial_groups_visit(node);
    }
}

static void on_drain_timer(void *arg)
{
    draw_drains(arg, UINT64_MAX);
}

void cake__trial_groups_start(cake__trial_t *trial)
{
    if (trial->groups == NULL || trial->groups->drain_ms == 0)
        return;
    draw_drains(trial, cake__has_consistent_workload(trial) ? 0 : UINT64_MAX);
    cake__world_at(trial->world, trial->chaos_ends_ns + 1, on_drain_timer, trial);
}

static bool has_newer_log(const cake_group_state_t *a, const cake_group_state_t *b)
{
    return a->last_term != b->last_term ? a->last_term > b->last_term : a->last_index > b->last_index;
}

cake__trial_node_t *cake__newest_replica(const cake__trial_t *trial, const cake__observed_group_t *group)
{
    cake__trial_node_t *best = NULL;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        if ((group->holders >> i & 1) != 0 &&
            (best == NULL || has_newer_log(&group->states[i], &group->states[best->id - 1])))
            best = trial->nodes[i];
    }
    return cake__may_groups_form_twice(trial) ? NULL : best;
}

int cake__rescue_replica(cake__trial_node_t *node, cake__observed_group_t *group, cake_group_t *handle)
{
    const int err = cake_group_rescue(handle);
    cake__note_of(node, CAKE__MARK_EVENT, "rescues group %s: %s", group->name, err == 0 ? "ok" : cake_err_name(err));
    if (err != 0)
        return err;
    node->trial->result->rescues++;
    cake__observe_groups(node);
    group->rescued_term = group->states[node->id - 1].term;
    group->commit_index = group->leader_term = 0;
    return 0;
}

/* ---- A log that loses its tail ----------------------------------------------------------------------------------- */

void cake__trial_groups_lose_tail(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    const cake__wal_position_t position = node->group_host->groups->wal->position;
    const uint64_t count = cake__min_u64(1 + draw_below(trial, UINT64_C(1) << draw_below(trial, 8)), position.row);
    const bool is_lasting = draw_below(trial, 3) != 0;
    cake__node_crash(node, CAKE__CRASH_DRAWN);
    if (count == 0)
        return;
    cake__note_of(node, CAKE__MARK_DEATH, "the last %u rows of its WAL are %s", (unsigned)count,
                  is_lasting ? "lost" : "unreadable at the next start");
    node->disk.wal->forfeited_storage = position.storage;
    /* A write that was running at the crash may have added one more row. */
    cake__votes_lose_tail(node->disk.wal, position.row + 1 - count, position.row + 1, is_lasting);
}

/* A peer that has seen a later row would also expose the loss, but only while that peer is reachable. */
static void check_storage_id(const cake__trial_node_t *node)
{
    cake__votes_t *wal = node->disk.wal;
    if (node->group_host->groups->wal->position.storage == wal->forfeited_storage)
        cake__violation(node->trial, "elections", "node %u has lost the tail of its WAL, but still votes", node->id);
    if (wal->hidden_from != 0)
        wal->hidden_from = wal->forfeited_storage = 0;
}

/* ---- Starting and stopping --------------------------------------------------------------------------------------- */

/* Nodes join and drain more often, so that buckets move. A node of an older version would prevent sharding. */
static void plan_moves(cake__trial_t *trial)
{
    trial->plan.has_versions = false;
    trial->plan.join_ms /= 2;
    trial->groups->drain_ms = trial->plan.kinds != 0 && draw_below(trial, 2) == 0 ? 1000 + draw_below(trial, 6000) : 0;
}

/* The built-in workloads spend their time on the groups, and have shorter runs with more frequent faults. */
static void focus_plan(cake__trial_t *trial)
{
    cake__plan_t *plan = &trial->plan;
    const uint32_t divisor = UINT32_C(1) << draw_below(trial, 5);
    plan->has_kinds = plan->has_names = false;
    plan->partition_ms /= divisor;
    plan->partition_len_ms /= divisor;
    plan->pause_ms /= divisor;
    plan->pause_len_ms /= divisor;
    plan->crash_ms /= divisor;
    plan->stop_ms /= divisor;
    plan->down_len_ms /= divisor;
    plan->full_ms /= divisor;
    plan->full_len_ms /= divisor;
    trial->groups->drain_ms /= divisor;
    trial->groups->options.replace_after_ms /= divisor;
    if (cake__has_sharded_workload(trial))
        plan_moves(trial);
    if (plan->kinds == 0 || (cake__has_sharded_workload(trial) && plan->kinds == CAKE_SIM_JOIN) ||
        (trial->options.faults & CAKE_SIM_DISK_LOSS) == 0)
        return;
    if (draw_below(trial, 8) == 0)
        trial->groups->tail_loss_ms = 6000;
    if (cake__has_consistent_workload(trial) && draw_below(trial, 4) == 0 &&
        (plan->kinds & (CAKE_SIM_FORGET | CAKE_SIM_DUPLICATE_ID)) == 0) /* Those faults would excuse a second group. */
        trial->groups->register_loss_ms = 3000;
    if (draw_below(trial, 4) != 0)
        return;
    plan->kinds |= CAKE_SIM_DISK_LOSS;
    plan->hole_age_ms = cake__plan_hole_age_ms(plan->kinds);
    plan->disk_loss_ms = 8000;
    plan->backup_ms = trial->options.storage == CAKE_SIM_STORAGE_MEMORY ? 8000 : 0;
}

void cake__trial_groups_plan(cake__trial_t *trial)
{
    const bool is_consistent = cake__has_consistent_workload(trial);
    if (trial->workload.machine_count == 0 && !is_consistent)
        return;
    struct cake__trial_groups *all = trial->groups = cake__sim_alloc(sizeof *all);
    cake__list_init(&all->observed);
    for (size_t i = 0; i < trial->workload.machine_count; i++)
        (void)cake__options_copy(&all->machines[i], sizeof all->machines[i], trial->workload.machines[i]);
    all->options.size = sizeof all->options;
    all->options.machine_count = trial->workload.machine_count;
    if (is_consistent)
        all->machines[all->options.machine_count++] = *cake_redis_machine();
    if (cake__has_sharded_workload(trial))
        all->machines[all->options.machine_count++] = *cake_redis_shard_machine();
    /* The first request to a group must have time for the creation of that group, a split vote and a session. */
    all->options.timeout_ms =
        cake__max_u64(4000, 32 * (trial->plan.latency_max_ns / CAKE_NS_PER_MS)) + draw_below(trial, 6000);
    all->options.replace_after_ms = 500 + draw_below(trial, 8000);
    all->options.snapshot_after_bytes = UINT64_C(128) * trial->plan.crowd << draw_below(trial, 8);
    all->has_eager_windows = all->options.timeout_ms % 2 == 0;
    all->drain_ms = trial->plan.kinds != 0 && draw_below(trial, 3) == 0 ? 3000 : 0;
    if (cake__has_operator_workload(trial))
        cake__operator_plan(trial);
    else if (cake__has_group_workload(trial) || is_consistent)
        focus_plan(trial);
    if (trial->options.nodes < 3) /* The registers would not survive the loss of a disk. */
        trial->plan.disk_loss_ms = trial->plan.backup_ms = trial->plan.double_ms = 0;
}

int cake__trial_groups_open(cake__trial_node_t *node)
{
    const struct cake__trial_groups *all = node->trial->groups;
    if (all == NULL)
        return 0;
    cake_machine_t machines[CAKE__TRIAL_MACHINES_MAX];
    const cake_machine_t *pointers[CAKE__TRIAL_MACHINES_MAX];
    cake_groups_options_t options = all->options;
    cake__group_host_t *host = node->group_host = cake__sim_alloc(sizeof *host);
    cake__list_init(&host->objects);
    for (size_t i = 0; i < options.machine_count; i++) {
        host->kinds[i] = (cake__hosted_kind_t){node, &all->machines[i]};
        machines[i] = wrap_machine(&host->kinds[i]);
        pointers[i] = &machines[i];
    }
    options.machines = pointers;
    options.machine_name = cake__machine_of(node);
    options.registers = node->registers;
    options.wal = &node->disk.wal->base;
    options.snapshots = &node->disk.snapshots->base;
    cake__votes_open(node->disk.wal);
    cake__votes_open(node->disk.snapshots);
    const int err = cake_groups_open(node->node, &options, &host->groups);
    if (err != 0) {
        cake_storage_close(options.wal);
        cake_storage_close(options.snapshots);
        return err;
    }
    if (all->has_eager_windows)
        host->groups->peers->limits.long_trip_ns = EAGER_TRIP_NS;
    check_storage_id(node);
    return 0;
}

void cake__trial_groups_gone(cake__trial_node_t *node)
{
    cake__group_host_t *host = node->group_host;
    if (host == NULL)
        return;
    if (node->is_stopped && (node->disk.wal->is_open || node->disk.snapshots->is_open))
        cake__violation(node->trial, "resources", "node %u stopped without closing its group storage", node->id);
    if (node->is_stopped && !cake__list_is_empty(&host->objects))
        cake__violation(node->trial, "resources", "node %u stopped without freeing a state or a view", node->id);
    CAKE_LIST_FOR_EACH_SAFE(link, &host->objects)
    {
        object_free(CAKE_CONTAINER_OF(link, tracked_object_t, link));
    }
    node->disk.wal->is_open = node->disk.snapshots->is_open = false;
    node->group_host = NULL;
    cake__free(&cake__libc_alloc, host);
}

void cake__trial_groups_lose(cake__disk_t *disk)
{
    if (disk->trial->groups == NULL)
        return;
    cake__votes_t *const choices[] = {NULL, disk->wal, disk->snapshots};
    const cake__votes_t *survivor = disk->backup != NULL || cake__has_operator_workload(disk->trial)
                                        ? NULL
                                        : choices[draw_below(disk->trial, CAKE_COUNT_OF(choices))];
    if (survivor != NULL)
        cake__note_of(disk->node, CAKE__MARK_EVENT, "the %s survive the loss of the disk", survivor->rows);
    if (survivor != disk->wal)
        cake__votes_lose(disk->wal);
    if (survivor != disk->snapshots)
        cake__votes_lose(disk->snapshots);
}

void cake__trial_groups_free(cake__trial_t *trial)
{
    if (trial->groups == NULL)
        return;
    CAKE_LIST_FOR_EACH_SAFE(link, &trial->groups->observed)
    {
        cake__observed_group_t *group = CAKE_CONTAINER_OF(link, cake__observed_group_t, link);
        cake__map_free(&group->leaders);
        cake__free(&cake__libc_alloc, group);
    }
    cake__free(&cake__libc_alloc, trial->groups);
}

/* The start hook runs while its node is still starting. */
cake_groups_t *cake_sim_groups(const cake_sim_t *sim, uint16_t id)
{
    const cake__trial_node_t *node = id > 0 && id <= sim->node_count ? sim->nodes[id - 1] : NULL;
    if (node == NULL || node->group_host == NULL || !node->has_workload || node->state == CAKE__IS_LEAVING)
        return NULL;
    return node->group_host->groups;
}
