/* groups.c opens and closes the groups of a node, and runs the turn that group.h describes. */
#include "group/inventory/identity.h"
#include "group/inventory/inventory.h"
#include "group/versions.h"
#include "node/domain.h"
#include "node/start.h"
#include "register/voters.h"

#define TURN_PASSES        6u    /* After this many passes, the turn yields to the other work of the loop. */
#define SHORT_TURNS        8u    /* After this many turns that a large copy has ended, one turn runs completely. */
#define LEAVE_MS           1500u /* A closing node waits at most this long for its transfers and calls. */
#define POLL_MS            2u
#define DEFAULT_TIMEOUT_MS 10000u

typedef struct {
    cake_groups_t groups;
    cake__group_peers_t peers;
    cake__wal_t wal;
    cake__inventory_t inventory;
    bool owns_storage;
    cake_timer_t poll;
    uint64_t leave_until_ns;
    cake_work_t closings[2];
    cake_event_fn stopped;
    void *stopped_arg;
    cake_machine_t kinds[];
} groups_extension_t;

/* ---- The turn ---------------------------------------------------------------------------------------------------- */

void cake__groups_schedule_turn(cake_groups_t *groups)
{
    if (!groups->is_in_turn && groups->phase != CAKE__GROUPS_LOADING)
        groups->env->ops->defer(groups->env, &groups->turn);
}

void cake__group_touch(cake_group_t *group)
{
    if (cake__list_is_linked(&group->touched_link))
        return;
    cake__list_push_back(&group->groups->touched, &group->touched_link);
    cake__groups_schedule_turn(group->groups);
}

/* The timer only ever moves to an earlier time, so a busy group rarely has to touch it. */
bool cake__group_is_due(cake_group_t *group, uint64_t time_ns)
{
    cake_groups_t *groups = group->groups;
    if (time_ns <= groups->now_ns)
        return true;
    if (time_ns < (group->timer.is_armed ? group->timer.deadline_ns : CAKE_NEVER) &&
        groups->phase < CAKE__GROUPS_CLOSING)
        groups->env->ops->timer_arm(groups->env, &group->timer, time_ns);
    return false;
}

uint64_t cake__group_wake_after(cake_group_t *group, uint64_t delay_ms)
{
    const uint64_t time_ns = cake__groups_after_ms(group->groups, delay_ms);
    (void)cake__group_is_due(group, time_ns);
    return time_ns;
}

static void advance_touched(cake_groups_t *groups)
{
    cake__list_t touched;
    cake__list_init(&touched);
    cake__list_splice(&touched, &groups->touched);
    for (size_t prefetched = 0; !cake__list_is_empty(&touched); prefetched--) {
        if (prefetched == 0)
            prefetched = cake__groups_prefetch_list(&touched, offsetof(cake_group_t, touched_link));
        cake_group_t *group = CAKE_CONTAINER_OF(cake__list_pop_front(&touched), cake_group_t, touched_link);
        if (group->replica != NULL)
            cake__replica_advance(group->replica);
        cake__replica_reads_advance(group);
        cake__group_client_advance(group);
        cake__wal_offer(group);
        cake__group_collect(group);
    }
}

void cake__groups_note_copy(cake_groups_t *groups, size_t bytes)
{
    groups->has_copied |= bytes >= groups->peers->limits.copy_bytes;
    cake__groups_expect_copies(groups, bytes);
}

static bool must_yield(const cake_groups_t *groups)
{
    return groups->has_copied && groups->short_turns < SHORT_TURNS;
}

static bool has_local_work(const cake_groups_t *groups)
{
    return !cake__list_is_empty(&groups->touched) || groups->peers->self->outbox.len > 0;
}

static void run_turn(void *arg)
{
    cake_groups_t *groups = arg;
    if (groups->phase >= CAKE__GROUPS_CLOSING)
        return;
    groups->now_ns = cake__now_ns(groups->env);
    groups->is_in_turn = true;
    groups->turn_count++;
    groups->turn_bytes = groups->read_bytes = 0;
    cake__group_snapshots_dispatch(groups);
    cake__group_workers_dispatch(groups);
    for (unsigned pass = 0; pass < TURN_PASSES && has_local_work(groups) && !must_yield(groups); pass++) {
        cake__group_streams_deliver_local(groups);
        if (!must_yield(groups))
            advance_touched(groups);
    }
    cake__groups_note_writes(groups);
    if (!must_yield(groups))
        cake__wal_flush(groups);
    groups->is_in_turn = false;
    cake__group_streams_flush(groups);
    if (has_local_work(groups) || groups->has_copied)
        cake__timer_arm_ms(groups->env, &groups->next_turn, groups->has_copied ? 1 : 0);
    groups->short_turns = must_yield(groups) ? groups->short_turns + 1 : 0;
    groups->has_copied = false;
}

typedef struct {
    cake_groups_t *groups;
    cake__loop_fn fn;
    void *arg;
} groups_call_t;

static int run_unless_closing(void *arg)
{
    const groups_call_t *call = arg;
    call->groups->now_ns = cake__now_ns(call->groups->env);
    return call->groups->phase == CAKE__GROUPS_RUNNING ? call->fn(call->arg) : CAKE_ECLOSED;
}

int cake__groups_run(cake_groups_t *groups, cake__loop_fn fn, void *arg)
{
    int err = groups == NULL ? CAKE_EINVAL : cake__callers_enter(&groups->callers);
    if (err != 0)
        return err;
    err = cake__run_on_loop(groups->env, run_unless_closing, &(groups_call_t){groups, fn, arg});
    cake__callers_leave(&groups->callers);
    return err;
}

/* ---- Closing ----------------------------------------------------------------------------------------------------- */

static void retire_replicas(cake_groups_t *groups)
{
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        if (group->replica != NULL)
            cake__replica_retire(group->replica);
    }
}

static void free_extension(groups_extension_t *extension)
{
    cake_groups_t *groups = &extension->groups;
    retire_replicas(groups);
    CAKE_LIST_FOR_EACH_SAFE(link, &groups->all)
    {
        cake__group_free(CAKE_CONTAINER_OF(link, cake_group_t, link));
    }
    cake__group_erase_garbage(groups);
    cake__group_peers_free(groups);
    cake__inventory_free(groups);
    cake__map_free(&groups->by_id);
    cake__map_free(&groups->by_name);
    size_t cursor = 0;
    for (char *name; (name = cake__map_next(&groups->kind_names, &cursor)) != NULL;)
        cake__free(groups->alloc, name);
    cake__map_free(&groups->kind_names);
    cake__buf_free(&groups->scratch);
    cake__buf_free(&extension->wal.row);
    cake__buf_free(&extension->wal.deletions);
    cake__buf_free(&extension->wal.owners);
    cake__lock_destroy(&groups->disk.lock);
    cake__free(groups->alloc, extension->wal.rows);
    cake__free(groups->alloc, extension);
}

/* A former leader stays until its vote for the successor has left, because the successor may need that vote. */
static bool is_handing_over(const cake_groups_t *groups)
{
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        const cake__group_replica_t *replica = cake__group_active(group);
        if (replica != NULL &&
            (cake__replica_leads(replica) ? cake__replica_eligible(replica) != 0 : replica->raft.is_vote_unsent))
            return true;
    }
    return false;
}

static void stop_serving(cake_groups_t *groups)
{
    groups->phase = CAKE__GROUPS_CLOSING;
    atomic_store(&groups->disk.is_closing, true);
    groups->env->ops->timer_cancel(groups->env, &groups->next_turn);
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        groups->env->ops->timer_cancel(groups->env, &group->timer);
    }
    cake__census_withdraw(groups->node, groups->stats.replicas > 0);
    retire_replicas(groups);
    cake__group_peers_stop(groups);
    cake__inventory_stop(groups);
}

static void fail_calls(cake_groups_t *groups)
{
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        cake__replica_reads_release(group);
        cake__group_client_fail(group, CAKE_ECLOSED);
    }
}

static void close_storage(void *storage)
{
    cake_storage_close(storage);
}

static void on_storage_closed(void *storage)
{
}

static void on_lane_closed(void *groups)
{
    ((cake_groups_t *)groups)->pending--;
}

static void close_lane(cake_groups_t *groups, cake_lane_t *lane)
{
    if (lane == NULL)
        return;
    groups->pending++;
    groups->env->ops->lane_close(lane, on_lane_closed, groups);
}

static void close_lanes(groups_extension_t *extension)
{
    cake_groups_t *groups = &extension->groups;
    cake_lane_t *const lanes[] = {extension->wal.lane, groups->snapshot_lane};
    cake_storage_t *const storages[] = {extension->wal.storage, groups->disk.storage};
    groups->phase = CAKE__GROUPS_CLOSED;
    for (size_t i = 0; i < CAKE_COUNT_OF(lanes); i++) {
        extension->closings[i] = (cake_work_t){.run = close_storage, .done = on_storage_closed, .arg = storages[i]};
        if (extension->owns_storage)
            groups->env->ops->lane_submit(lanes[i], &extension->closings[i]);
        close_lane(groups, lanes[i]);
    }
    close_lane(groups, extension->wal.refetch_lane);
    for (size_t i = 0; i < CAKE__GROUP_WORKERS_MAX; i++)
        close_lane(groups, groups->workers[i].lane);
}

static void continue_closing(void *arg)
{
    groups_extension_t *extension = arg;
    cake_groups_t *groups = &extension->groups;
    const bool is_alone = cake__callers_shut(&groups->callers), has_calls = atomic_load(&groups->call_bytes) > 0;
    if (groups->phase == CAKE__GROUPS_LEAVING &&
        (cake__now_ns(groups->env) >= extension->leave_until_ns || (!has_calls && !is_handing_over(groups))))
        stop_serving(groups);
    if (groups->phase == CAKE__GROUPS_CLOSING && has_calls)
        fail_calls(groups);
    if (groups->phase == CAKE__GROUPS_CLOSING && is_alone && groups->pending == 0)
        close_lanes(extension);
    if (groups->phase != CAKE__GROUPS_CLOSED || groups->pending > 0) {
        cake__timer_arm_ms(groups->env, &extension->poll, POLL_MS);
        return;
    }
    const cake_event_fn stopped = extension->stopped;
    void *stopped_arg = extension->stopped_arg;
    groups->env->ops->defer_cancel(groups->env, &groups->turn);
    free_extension(extension);
    stopped(stopped_arg);
}

static void stop_extension(cake_node_t *node, void *arg, cake_event_fn stopped, void *stopped_arg)
{
    groups_extension_t *extension = arg;
    cake_groups_t *groups = &extension->groups;
    extension->stopped = stopped;
    extension->stopped_arg = stopped_arg;
    extension->poll = CAKE_TIMER_INIT(continue_closing, extension);
    extension->leave_until_ns = extension->owns_storage ? cake__deadline_ns(groups->env, LEAVE_MS) : 0;
    groups->phase = CAKE__GROUPS_LEAVING;
    cake__group_peer_update(groups->peers->self);
    continue_closing(extension);
}

int cake_groups_close(cake_groups_t *groups)
{
    return groups == NULL ? 0 : cake_node_remove_extension(groups->node, CAKE__GROUPS);
}

/* ---- Opening ----------------------------------------------------------------------------------------------------- */

typedef struct {
    groups_extension_t *extension;
    cake_env_t *env;
    cake_gate_t gate;
    int err;
} groups_opening_t;

static int start_extension(cake_node_t *node, void *arg)
{
    groups_extension_t *extension = arg;
    cake_groups_t *groups = &extension->groups;
    cake_env_t *env = groups->env;
    cake__node_extension_use(node, CAKE__GROUPS, CAKE__REGISTERS);
    groups->phase = CAKE__GROUPS_RUNNING;
    groups->now_ns = groups->start_ns = cake__now_ns(env);
    int err = env->ops->lane_open(env, "group-wal", &extension->wal.lane);
    if (err == 0)
        err = env->ops->lane_open(env, "group-snapshot", &groups->snapshot_lane);
    if (err == 0)
        err = cake__group_peers_start(groups);
    if (err == 0)
        cake__inventory_start(groups);
    extension->owns_storage = err == 0;
    return err;
}

static void on_opened(void *arg)
{
    groups_opening_t *opening = arg;
    opening->env->ops->gate_open(opening->env, &opening->gate);
}

/* Returns an error only if the extension has not started. An extension that has started frees itself. */
static int add_extension(void *arg)
{
    static const cake_extension_t callbacks = {CAKE__GROUPS, start_extension, stop_extension};
    groups_opening_t *opening = arg;
    cake_groups_t *groups = &opening->extension->groups;
    opening->err = cake_node_add_extension(groups->node, &callbacks, opening->extension);
    if (groups->phase == CAKE__GROUPS_LOADING)
        return opening->err;
    if (opening->err != 0)
        stop_extension(groups->node, opening->extension, on_opened, opening);
    else
        on_opened(opening);
    return 0;
}

/* Copies and completes a state machine. Returns the rule that the machine breaks, or NULL. */
static const char *copy_kind(const cake_machine_t *given, const cake__group_peer_t *self, cake_machine_t *kind)
{
    if (given == NULL || cake__options_copy(kind, sizeof *kind, given) != 0)
        return "must point to a struct that was initialized with CAKE_MACHINE_INIT";
    if (!cake__is_name(cake_slice_str(kind->kind), CAKE_GROUP_NAME_MAX))
        return "must have a kind with 1 to CAKE_GROUP_NAME_MAX bytes of text";
    if (kind->create == NULL || kind->destroy == NULL || kind->apply == NULL || kind->query == NULL ||
        kind->save == NULL || kind->load == NULL || (kind->freeze != NULL && kind->release == NULL))
        return "must have create, destroy, apply, query, save and load, and release if it has freeze";
    if (!cake__versions_complete(kind))
        return "has an oldest_version above its version";
    return cake__group_peer_has_kind(self, kind->kind) ? "repeats the kind of an earlier machine" : NULL;
}

/* The list of names that the node announces also serves as the copy of those names. */
static int copy_kinds(cake_groups_t *groups)
{
    cake__group_peer_t *self = groups->peers->self = cake__group_peer_add(groups, groups->node->id);
    const size_t kind_bytes = CAKE_GROUP_NAME_MAX + 1 + CAKE__VERSION_TAG_BYTES;
    if (self == NULL ||
        !cake__buf_reserve(&self->kinds, groups->options.machine_count * kind_bytes + CAKE__MACHINE_TAG_BYTES + 1))
        return CAKE_ENOMEM;
    for (size_t i = 0; i < groups->options.machine_count; i++) {
        cake_machine_t *kind = &groups->kinds[i];
        const char *flaw = copy_kind(groups->options.machines[i], self, kind);
        if (flaw != NULL)
            return CAKE__REFUSE(groups->node->log, CAKE_EINVAL, "machines[%zu] with the kind \"%.200s\" %s", i,
                                cake__shown(kind->kind), flaw);
        const char *copy = (const char *)self->kinds.data + self->kinds.len;
        cake__put_bytes(&self->kinds, kind->kind, strlen(kind->kind) + 1);
        kind->kind = copy;
        cake__versions_announce(kind, &self->kinds);
    }
    cake__machine_put_tag(groups->options.machine_name, &self->kinds);
    cake__put_u8(&self->kinds, 0);
    /* The node sends its list of state machines and versions to its peers, whose buffer for it has a fixed size. */
    if (self->kinds.len <= CAKE__GROUP_KINDS_MAX * (CAKE_GROUP_NAME_MAX + 1) + 1)
        return 0;
    return CAKE__REFUSE(groups->node->log, CAKE_EINVAL,
                        "machines has %zu bytes of kinds and versions; shorten the kinds", self->kinds.len);
}

static groups_extension_t *new_extension(cake_node_t *node, const cake_groups_options_t *options)
{
    cake_env_t *env = node->env;
    groups_extension_t *extension =
        cake__calloc(&env->alloc, 1, sizeof *extension + options->machine_count * sizeof(cake_machine_t));
    if (extension == NULL)
        return NULL;
    cake_groups_t *groups = &extension->groups;
    *groups = (cake_groups_t){.node = node,
                              .env = env,
                              .alloc = &env->alloc,
                              .options = *options,
                              .kinds = extension->kinds,
                              .callers.is_here = cake__here(env),
                              .now_ns = cake__now_ns(env),
                              .turn = CAKE_DEFERRED_INIT(run_turn, groups),
                              .next_turn = CAKE_TIMER_INIT(run_turn, groups),
                              .scratch.alloc = &env->alloc,
                              .peers = &extension->peers,
                              .wal = &extension->wal,
                              .inventory = &extension->inventory,
                              .disk = {.storage = options->snapshots, .env = env, .alloc = &env->alloc}};
    extension->wal = (cake__wal_t){.storage = options->wal,
                                   .position.run = cake__draw_u64(env),
                                   .row.alloc = &env->alloc,
                                   .deletions.alloc = &env->alloc};
    cake__lock_init(&groups->disk.lock);
    cake__list_t *const lists[] = {
        &groups->all,          &groups->touched,     &groups->worker_queue, &groups->snapshot_queue,
        &groups->garbage,      &groups->disposals,   &groups->peers->all,   &groups->peers->inbounds,
        &groups->wal->waiting, &groups->wal->writing};
    for (size_t i = 0; i < CAKE_COUNT_OF(lists); i++)
        cake__list_init(lists[i]);
    cake__map_init(&groups->by_id, groups->alloc);
    cake__map_init(&groups->by_name, groups->alloc);
    cake__map_init(&groups->kind_names, groups->alloc);
    cake__map_init(&groups->peers->by_id, groups->alloc);
    cake__inventory_init(groups);
    return extension;
}

static int open_groups(cake_node_t *node, const cake_groups_options_t *options, cake_groups_t **out)
{
    groups_opening_t opening = {.extension = new_extension(node, options), .env = node->env};
    if (opening.extension == NULL)
        return CAKE_ENOMEM;
    int err = copy_kinds(&opening.extension->groups);
    if (err == 0)
        err = cake__groups_recover(&opening.extension->groups);
    if (err == 0)
        err = cake__groups_load_identity(&opening.extension->groups);
    if (err == 0)
        err = cake__run_and_wait(node->env, add_extension, &opening, &opening.gate);
    if (err != 0)
        free_extension(opening.extension);
    else if ((err = opening.err) == 0)
        *out = &opening.extension->groups;
    if (err != 0)
        cake__identity_unload(node, CAKE__HOLDER_GROUPS);
    return err;
}

/* Reading the log can take minutes. The node announces its groups before that, so that an inventory waits for it. */
static int announce_and_open(cake_node_t *node, const cake_groups_options_t *options, cake_groups_t **out)
{
    size_t len = 0;
    if (options->machine_count > CAKE__GROUP_KINDS_MAX || (options->machines == NULL && options->machine_count > 0))
        return CAKE__REFUSE(node->log, CAKE_EINVAL,
                            "machines must be an array of up to %u state machines, and machine_count is %zu",
                            CAKE__GROUP_KINDS_MAX, options->machine_count);
    int err = cake__node_name_machine(node, options->machine_name);
    if (err != 0)
        return err;
    if (cake_node_published(node, node->id, CAKE__GROUPS, NULL, &len) != CAKE_ENOTFOUND)
        return open_groups(node, options, out);
    err = cake_node_publish(node, CAKE__GROUPS, "", 1);
    if (err == 0 && (err = open_groups(node, options, out)) != 0)
        cake__census_withdraw(node, true);
    return err;
}

static bool is_valid_storage(cake_storage_t *storage)
{
    return storage != NULL && storage->ops->version > 0 && storage->ops->version <= CAKE_STORAGE_VERSION &&
           storage->ops->lanes(storage) == 1;
}

int cake_groups_open(cake_node_t *node, const cake_groups_options_t *options, cake_groups_t **groups)
{
    cake_groups_options_t chosen;
    if (groups == NULL)
        return CAKE_EINVAL;
    *groups = NULL;
    if (options == NULL || cake__options_copy(&chosen, sizeof chosen, options) != 0 || chosen.registers == NULL ||
        !is_valid_storage(chosen.wal) || !is_valid_storage(chosen.snapshots) || chosen.wal == chosen.snapshots)
        return CAKE_EINVAL;
    chosen.timeout_ms =
        cake__min_u64(chosen.timeout_ms != 0 ? chosen.timeout_ms : DEFAULT_TIMEOUT_MS, CAKE__TIME_MAX_MS);
    if (chosen.replace_after_ms == 0)
        chosen.replace_after_ms = chosen.registers->options.replace_after_ms;
    chosen.replace_after_ms = cake__min_u64(
        chosen.replace_after_ms != 0 ? chosen.replace_after_ms : CAKE__REPLACE_AFTER_MS, CAKE__TIME_MAX_MS);
    int err = cake__node_hold(node);
    if (err != 0)
        return err;
    err = node->env->ops->on_loop(node->env) ? CAKE_EDEADLK : announce_and_open(node, &chosen, groups);
    cake__node_release(node);
    return err;
}
