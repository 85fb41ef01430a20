/* executor.c connects an executor to its group. */
#include "group/replica.h"
#include "group/placement/ring.h"

int cake__executor_attach(cake__executor_t *executor, cake_groups_t *groups, const char *name, const char *kind,
                          const cake_group_options_t *options)
{
    const cake_group_t *known = cake__map_get(&groups->by_name, cake__slice_str(name));
    if ((known != NULL && known->executor != NULL) || (kind != NULL && cake__groups_find_kind(groups, kind) == NULL))
        return CAKE_EINVAL;
    const int err = cake_group_open(groups, name, kind, options, &executor->group);
    if (err != 0)
        return err;
    executor->group->executor = executor;
    executor->feed.attached_ns = cake__now_ns(groups->env);
    if (cake__group_is_database(executor->group))
        groups->database = executor->group;
    cake__replica_reads_init(&executor->reads);
    cake__buf_init(&executor->feed.leases, groups->alloc);
    cake__group_touch(executor->group);
    return 0;
}

/* A shard with fewer voters would not survive the loss of one node, although the cluster has enough nodes. */
static uint32_t count_first_voters(const cake_group_t *group, const char *kind, uint32_t replicas)
{
    uint32_t hosts = 0;
    CAKE__GROUP_PEERS_FOR_EACH(peer, group->groups)
    {
        hosts += cake__groups_host_state(group->groups, peer->node_id, kind) != CAKE__HOST_GONE;
    }
    return (uint32_t)cake__max_u64(cake__min_u64(cake__min_u64(hosts, replicas), CAKE__REDUNDANT_VOTERS), 1);
}

/* The options of a handle apply for as long as the group has any handle. */
void cake__executor_create(cake__executor_t *executor, const char *kind)
{
    cake_group_t *group = executor->group, *handle;
    if (group == NULL || group->id != 0)
        return;
    const uint64_t replicas = cake__max_u64(executor->preferred_count, cake__groups_wanted_replicas(group->groups));
    const cake_group_options_t options = {sizeof options, .replicas = (uint32_t)replicas,
                                          .min_replicas = count_first_voters(group, kind, (uint32_t)replicas)};
    if (cake_group_open(group->groups, group->name, kind, &options, &handle) == 0)
        cake_group_close(handle);
}

void cake__executor_prefer(cake__executor_t *executor, const uint16_t *node_ids, size_t count)
{
    count = cake__min_u64(count, CAKE_GROUP_REPLICAS_MAX);
    bool has_changed = count != executor->preferred_count;
    for (size_t i = 0; i < count; i++) {
        has_changed |= executor->preferred[i] != node_ids[i];
        executor->preferred[i] = node_ids[i];
    }
    executor->preferred_count = (uint8_t)count;
    if (!has_changed || executor->group == NULL || executor->group->replica == NULL)
        return;
    executor->group->replica->review_ns = 0;
    cake__group_touch(executor->group);
}

void cake__groups_list_names(cake_groups_t *groups, const char *prefix, void (*fn)(void *arg, const char *name),
                             void *arg)
{
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        if (group->replica != NULL && strncmp(group->name, prefix, strlen(prefix)) == 0)
            fn(arg, group->name);
    }
}

void cake__executor_detach(cake__executor_t *executor)
{
    cake_group_t *group = executor->group;
    if (group == NULL)
        return;
    cake__replica_reads_release(group);
    executor->group = NULL;
    group->executor = NULL;
    if (group->groups->database == group)
        group->groups->database = NULL;
    cake__buf_free(&executor->feed.leases);
    cake__group_client_fail(group, CAKE_ECLOSED);
    if (group->replica != NULL)
        group->replica->review_ns = 0;
    cake_group_close(group);
}

int cake__executor_submit_parts(cake__executor_t *executor, const cake_slice_t parts[2], cake_group_fn fn, void *arg)
{
    return executor->group == NULL
               ? CAKE_ECLOSED
               : cake__group_start_joined_call(executor->group, CAKE__GROUP_EXECUTE, parts, fn, arg);
}

int cake__executor_submit(cake__executor_t *executor, cake_slice_t item, cake_group_fn fn, void *arg)
{
    return cake__executor_submit_parts(executor, (const cake_slice_t[]){item, {NULL, 0}}, fn, arg);
}

void *cake__executor_state(const cake__executor_t *executor)
{
    const cake__group_replica_t *replica = cake__group_active(executor->group);
    return replica != NULL && replica->phase == CAKE__MACHINE_IDLE ? replica->machine.state : NULL;
}

uint16_t cake__executor_leader(const cake__executor_t *executor)
{
    const cake__group_replica_t *replica = cake__group_active(executor->group);
    if (replica != NULL)
        return cake__raft_node_of(replica->raft.leader);
    if (executor->group == NULL)
        return 0;
    return executor->feed.source != 0 ? executor->feed.leader : executor->group->client.leader;
}

uint64_t cake__executor_trip_ns(const cake__executor_t *executor)
{
    const uint16_t leader = cake__executor_leader(executor);
    const cake__group_peer_t *peer = leader == 0 ? NULL : cake__group_peer_find(executor->group->groups, leader);
    return peer == NULL ? 0 : peer->clock.trip_ns;
}

/* New voters count only once their configuration is committed, because they may lack earlier entries until then. */
unsigned cake__executor_quorum(const cake__executor_t *executor)
{
    const cake__group_replica_t *replica = cake__group_active(executor->group);
    if (replica == NULL)
        return 0;
    const cake__raft_t *raft = &replica->raft;
    cake__raft_config_t committed = raft->config;
    if (raft->config_index > raft->commit)
        (void)cake__raft_config_at(raft, raft->config_index - 1, &committed);
    const int before = __builtin_popcount(committed.new_voters), after = __builtin_popcount(raft->config.new_voters);
    return (unsigned)(before < after ? before : after) / 2 + 1;
}

bool cake__executor_is_durable(const cake__executor_t *executor)
{
    return executor->group != NULL && (executor->group->groups->options.wal->ops->flags & CAKE_STORAGE_INLINE) == 0;
}

bool cake__executor_report_snapshots(const cake__executor_t *executor, cake__snapshot_report_t *out)
{
    if (cake__executor_state(executor) == NULL)
        return false;
    const cake__group_replica_t *replica = executor->group->replica;
    *out = replica->report;
    out->number = cake__max_u64(out->number, replica->machine.loaded_count);
    out->is_saving = replica->is_saving;
    out->has_failed = replica->snapshot_ns != 0;
    if (replica->is_saving)
        out->saving_ms = (cake__now_ns(executor->group->groups->env) - replica->save_start_ns) / CAKE_NS_PER_MS;
    return true;
}

void cake__executor_request_snapshot(const cake__executor_t *executor, uint64_t number)
{
    cake__snapshot_report_t report;
    if (!cake__executor_report_snapshots(executor, &report) || report.number >= number || report.is_saving)
        return;
    executor->group->replica->is_snapshot_due = true;
    cake__group_touch(executor->group);
}

void cake__executor_expect_copies(const cake__executor_t *executor, cake_env_t *env, size_t bytes)
{
    if (env->ops->on_loop(env) && executor->group != NULL)
        cake__groups_expect_copies(executor->group->groups, bytes);
}

void cake__executor_avoid_leading(cake__executor_t *executor, bool avoids)
{
    if (executor->group == NULL || executor->avoids_leading == avoids)
        return;
    executor->avoids_leading = avoids;
    cake__group_touch(executor->group);
}
