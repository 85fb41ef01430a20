/* intents.c: see placement.h. */
#include "group/placement/placement.h"
#include "group/placement/ring.h"

bool cake__group_follows_voters(const cake_group_t *group)
{
    const cake_registers_t *registers = group->groups->options.registers;
    return cake__group_is_database(group) && !registers->options.is_manual &&
           cake__record(registers)->database_replicas != 0;
}

bool cake__groups_are_paused(const cake_groups_t *groups)
{
    return cake__record(groups->options.registers)->is_paused;
}

/* ---- Replica counts ---------------------------------------------------------------------------------------------- */

unsigned cake__groups_wanted_replicas(const cake_groups_t *groups)
{
    const cake__record_t *record = cake__record(groups->options.registers);
    const cake_group_t *database = cake__groups_database(groups);
    if (!cake__record_is_known(groups->options.registers))
        return 0;
    if (record->replicas != 0)
        return record->replicas;
    return database != NULL && database->id != 0 ? database->replicas : record->database_replicas;
}

/* The plan of a leaving shard is never revised, and may list more nodes than the current replica count. */
unsigned cake__group_preferred_count(const cake_group_t *group)
{
    if (!group->is_shard || group->executor == NULL)
        return 0;
    const unsigned wanted = cake__groups_wanted_replicas(group->groups);
    return wanted != 0 && wanted < group->executor->preferred_count ? wanted : group->executor->preferred_count;
}

/* An outdated plan from the time of a smaller cluster must not cost a shard its redundancy. */
unsigned cake__replica_chosen_voters(const cake__group_replica_t *replica)
{
    const cake_group_t *group = replica->group;
    if (group->is_shard)
        return cake__group_preferred_count(group) == 0 ? 0 : cake__groups_wanted_replicas(group->groups);
    return cake__group_is_database(group) ? cake__record(group->groups->options.registers)->replicas
                                          : replica->raft.config.replicas;
}

/* The plan includes a new node only after some seconds. A shard does not wait for that, because the node counts as
 * ready once no group lacks voters. */
static unsigned count_wanted_shard_voters(const cake__group_replica_t *replica)
{
    const unsigned preferred = cake__group_preferred_count(replica->group);
    const unsigned planned = preferred != 0 ? preferred : (unsigned)__builtin_popcount(replica->raft.config.new_voters);
    return (unsigned)cake__max_u64(planned, cake__groups_wanted_replicas(replica->group->groups));
}

/* After a restart, the database must not grow to its first count before it knows whether the record lowers that. */
unsigned cake__replica_wanted_voters(const cake__group_replica_t *replica)
{
    const cake_group_t *group = replica->group;
    const cake_registers_t *registers = group->groups->options.registers;
    const unsigned chosen = cake__replica_chosen_voters(replica);
    if (group->is_shard)
        return count_wanted_shard_voters(replica);
    if (cake__group_is_database(group) && !cake__record_is_known(registers) && cake__has_majority(registers))
        return (unsigned)cake__min_u64(group->replicas, (unsigned)__builtin_popcount(replica->raft.config.new_voters));
    return chosen != 0 ? chosen : group->replicas;
}

static unsigned count_hosts(const cake_group_t *group)
{
    unsigned count = 0;
    CAKE__GROUP_PEERS_FOR_EACH(peer, group->groups)
    {
        count += cake__group_peer_can_host(peer, group);
    }
    return count;
}

int cake__replica_request_count(cake__group_replica_t *replica, cake__reader_t item)
{
    const cake__raft_t *raft = &replica->raft;
    const uint8_t count = cake__get_u8(&item);
    const bool is_change = cake__get_u8(&item) != 0;
    if (count == 0 || count > CAKE_GROUP_REPLICAS_MAX || cake__group_is_database(replica->group) ||
        replica->group->is_shard)
        return CAKE_EINVAL;
    if (raft->config_index > raft->commit)
        return 1;
    if (raft->config.replicas == count)
        return raft->config.count == count && __builtin_popcount(raft->config.old_voters) == count ? 0 : CAKE_EBUSY;
    if (!is_change)
        return CAKE_ECONFLICT;
    if (count_hosts(replica->group) < count)
        return CAKE_ENOTENOUGHNODES;
    cake__raft_config_t next = raft->config;
    next.replicas = count;
    (void)cake__replica_step(replica, (cake__raft_event_t){CAKE__RAFT_RECONFIGURE, .config = &next});
    replica->review_ns = 0;
    return 1;
}

/* ---- The database ------------------------------------------------------------------------------------------------ */

bool cake__group_awaits_vote(const cake_group_t *group)
{
    const cake__group_replica_t *replica = group->replica;
    const cake_groups_t *groups = group->groups;
    if (replica == NULL) {
        cake_registers_t *registers = groups->options.registers;
        const cake__record_t *record = cake__record(registers);
        const unsigned wanted = record->replicas != 0 ? record->replicas : record->database_replicas;
        return group->id != 0 && cake__group_follows_voters(group) && cake__is_voter(registers, groups->node->id) &&
               wanted >= cake__configuration(registers)->count && cake__group_peer_can_host(groups->peers->self, group);
    }
    const cake__raft_config_t *config = &replica->raft.config;
    bool awaits = !cake__replica_is_active(replica) ||
                  !(config->old_voters & cake__raft_config_select(config, replica->raft.self));
    for (unsigned i = 0; i < config->count; i++)
        awaits |= cake__raft_node_of(config->members[i].id) == groups->node->id &&
                  config->members[i].id != replica->raft.self;
    return awaits;
}

static size_t add_node(uint16_t *ids, size_t count, uint16_t node_id)
{
    for (size_t i = 0; i < count; i++) {
        if (ids[i] == node_id)
            return count;
    }
    ids[count] = node_id;
    return count + 1;
}

/* The registers move instead of the database, because they are usually much smaller. Their count does not fall. */
static void move_registers(const cake__group_replica_t *replica, cake_registers_t *registers)
{
    const cake__raft_config_t *config = &replica->raft.config;
    const cake__configuration_t *voters = cake__configuration(registers);
    uint16_t ids[CAKE__RAFT_MEMBERS_MAX + CAKE__VOTERS_MAX];
    size_t count = 0;
    for (unsigned i = 0; i < config->count; i++)
        count = add_node(ids, count, cake__raft_node_of(config->members[i].id));
    for (unsigned i = 0; i < voters->count && count < voters->count; i++)
        count = add_node(ids, count, voters->voters[i].node_id);
    cake__order_suggest(registers, ids, count);
}

bool cake__replica_adopt_voters(cake__group_replica_t *replica)
{
    const cake__raft_config_t *config = &replica->raft.config;
    cake_registers_t *registers = replica->group->groups->options.registers;
    char why[CAKE__RECORD_OBSTACLE_BYTES];
    if (!cake__group_is_database(replica->group) || cake__record(registers)->database_replicas != 0)
        return false;
    if (!cake__record_is_known(registers)) {
        cake__record_sync(registers, NULL);
        return true;
    }
    if (registers->options.is_manual)
        return false;
    if (cake__record_needs_upgrade(registers, why))
        return true;
    bool is_among_voters = true;
    for (unsigned i = 0; i < config->count; i++)
        is_among_voters &= cake__is_voter(registers, cake__raft_node_of(config->members[i].id));
    if (is_among_voters || cake__record(registers)->replicas != 0) {
        cake__record_t next = *cake__record(registers);
        next.database_replicas = replica->group->replicas;
        cake__record_sync(registers, &next);
    } else if (!cake__voters_are_unsettled(registers) && cake__replica_reachable(replica) == config->old_voters) {
        move_registers(replica, registers);
    }
    return true;
}

/* ---- The tick ---------------------------------------------------------------------------------------------------- */

static void warn_of_ignored_count(cake_groups_t *groups)
{
    const cake_registers_t *registers = groups->options.registers;
    const cake_group_t *group = cake__groups_database(groups);
    if (group == NULL || group->id == 0 || !group->has_count_option || !cake__record_is_known(registers))
        return;
    const uint8_t count = cake__record(registers)->replicas != 0 ? cake__record(registers)->replicas : group->replicas;
    if (count != group->opened_replicas && count != groups->warned_count)
        cake__log(groups->node->log, CAKE_LOG_WARN,
                  "--redis-replicas %u has no effect, because the consistent databases exist with a replica count of "
                  "%u; to change the count, run: datacake replicas %u",
                  group->opened_replicas, count, group->opened_replicas);
    groups->warned_count = count;
}

void cake__placement_tick(cake_groups_t *groups)
{
    cake_registers_t *registers = groups->options.registers;
    if (groups->phase != CAKE__GROUPS_RUNNING)
        return;
    groups->is_draining |= cake__decommission_of(registers, groups->node->id) != NULL;
    cake__decommission_note_replicas(registers, groups->stats.replicas > 0);
    warn_of_ignored_count(groups);
    const uint64_t stamp = cake__voters_stamp(registers);
    if (stamp == groups->voters_stamp)
        return;
    groups->voters_stamp = stamp;
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        if (group->replica != NULL && cake__replica_leads(group->replica)) {
            group->replica->review_ns = 0;
            cake__group_touch(group);
        }
    }
}
