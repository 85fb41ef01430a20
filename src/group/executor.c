/* executor.c connects an executor to its group, and passes it the committed effects. */
#include "group/replica.h"

int cake__executor_attach(cake__executor_t *executor, cake_groups_t *groups, const char *name,
                          const cake_group_options_t *options)
{
    if (groups->executor != NULL || cake__groups_find_kind(groups, name) == NULL)
        return CAKE_EINVAL;
    const int err = cake_group_open(groups, name, name, options, &executor->group);
    if (err != 0)
        return err;
    groups->executor = executor;
    cake__group_touch(executor->group);
    return 0;
}

void cake__executor_detach(cake__executor_t *executor)
{
    cake_group_t *group = executor->group;
    if (group == NULL)
        return;
    executor->group = NULL;
    group->groups->executor = NULL;
    cake__group_client_fail(group, CAKE_ECLOSED);
    if (group->replica != NULL)
        group->replica->review_ns = 0;
    cake_group_close(group);
}

int cake__executor_submit(cake__executor_t *executor, cake_slice_t item, cake_group_fn fn, void *arg)
{
    return executor->group == NULL ? CAKE_ECLOSED
                                   : cake__group_start_call(executor->group, CAKE__GROUP_EXECUTE, item, fn, arg);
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
    return executor->group == NULL ? 0 : executor->group->client.leader;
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

void cake__executor_avoid_leading(cake__executor_t *executor, bool avoids)
{
    if (executor->group == NULL || executor->avoids_leading == avoids)
        return;
    executor->avoids_leading = avoids;
    cake__group_touch(executor->group);
}

static void deliver_effects(const cake_group_t *group, uint64_t history, uint64_t number, cake_slice_t effects)
{
    cake__executor_t *executor = cake__group_executor(group);
    if (executor == NULL)
        return;
    if (executor->history != 0 && executor->history != history)
        executor->on_reset(executor);
    executor->history = history;
    executor->on_committed(executor, number, effects);
}

void cake__group_on_effects(const cake_group_t *group, cake_slice_t body)
{
    cake__reader_t reader = cake__reader(body.data, body.len);
    const uint64_t history = cake__get_u64(&reader), number = cake__get_varint(&reader);
    if (reader.err == 0)
        deliver_effects(group, history, number, cake__group_get_rest(&reader));
}

static bool has_member_on(const cake__raft_config_t *config, uint16_t node_id)
{
    for (unsigned i = 0; i < config->count; i++) {
        if (cake__raft_node_of(config->members[i].id) == node_id)
            return true;
    }
    return false;
}

/* The nodes without a replica have clients too, so the leader sends them the effects. */
void cake__replica_publish_effects(cake__group_replica_t *replica, const cake__group_outcome_t *outcome)
{
    cake_group_t *group = replica->group;
    const uint64_t history = cake__replica_history(replica);
    deliver_effects(group, history, outcome->number, outcome->effects);
    if (!cake__replica_leads(replica))
        return;
    (void)cake__replica_step(replica, (cake__raft_event_t){.kind = CAKE__RAFT_ANNOUNCE_COMMIT});
    CAKE__GROUP_PEERS_FOR_EACH(peer, group->groups)
    {
        if (has_member_on(&replica->raft.config, peer->node_id) || !cake__group_peer_has_kind(peer, group->kind))
            continue;
        cake__buf_t *body = cake__group_record_begin(peer, CAKE__GROUP_EFFECTS, group->id);
        if (body == NULL)
            continue;
        cake__put_u64(body, history);
        cake__put_varint(body, outcome->number);
        cake__put_bytes(body, outcome->effects.data, outcome->effects.len);
        cake__group_record_end(peer);
    }
}
