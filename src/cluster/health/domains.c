/* domains.c warns if replicas share a failure domain (node/domain.h) although another node could take one of
 * them. The cluster normally moves such a replica within seconds, so a lasting warning means that the move is blocked.
 * A unit with a replica that is down has a finding of its own, and gets no such warning. */
#include "cluster/health/health.h"
#include "cluster/shard_status.h"
#include "group/placement/placement.h"
#include "node/domain.h"
#include "register/controller.h"
#include "register/view.h"
#include "store/replicas/features.h"
#include "store/replicas/peers.h"

#include <stdio.h>

#define MEMBERS_MAX 16u
#define MOVES       "The cluster moves a replica automatically. If the warning persists, "

typedef struct {
    const cake_node_t *node;
    size_t count;
    uint16_t ids[MEMBERS_MAX];
    cake__domain_t domains[MEMBERS_MAX];
} unit_t;

typedef struct {
    uint16_t spare; /* This node could take a replica. It is 0 if the unit is spread as well as possible. */
    unsigned overlap;
    cake__node_set_t nodes; /* These nodes have that overlap. */
} crowding_t;

static void add_member(unit_t *unit, uint16_t node_id)
{
    CAKE_ASSERT(unit->count < MEMBERS_MAX);
    unit->ids[unit->count] = node_id;
    unit->domains[unit->count++] = cake__node_domain(unit->node, node_id);
}

/* A shared machine takes precedence over a shared data center. */
static void consider_spare(const unit_t *unit, uint16_t spare, cake__domain_t domain, crowding_t *crowding)
{
    for (size_t i = 0; i < unit->count; i++) {
        if (unit->ids[i] == spare)
            return;
    }
    const int replaced = cake__domain_find_replaced(unit->domains, unit->count, domain);
    if (replaced < 0)
        return;
    unsigned overlap = 0;
    for (size_t i = 0; i < unit->count; i++) {
        if (i != (size_t)replaced)
            overlap = (unsigned)cake__max_u64(overlap, cake__domain_overlap(unit->domains[i], unit->domains[replaced]));
    }
    if (overlap <= crowding->overlap)
        return;
    *crowding = (crowding_t){.spare = spare, .overlap = overlap};
    for (size_t i = 0; i < unit->count; i++) {
        if (cake__domain_overlap(unit->domains[i], unit->domains[replaced]) >= overlap)
            cake__node_set_add(&crowding->nodes, unit->ids[i]);
    }
}

static void report(cake__assessment_t *assessment, const crowding_t *crowding, const char *subject, const char *group,
                   const char *remedy)
{
    if (crowding->spare == 0)
        return;
    cake__assessment_report(
        assessment,
        (cake__problem_t){"failure_domain", CAKE_SEVERITY_WARNING, .group = group, .nodes = &crowding->nodes},
        "%s share a %s on %s, although node %u could take one of them.\n%s", subject,
        crowding->overlap == CAKE__SAME_MACHINE ? "machine" : "data center", cake__phrase_nodes(&crowding->nodes).text,
        crowding->spare, remedy);
}

static void check_registers(cake__assessment_t *assessment)
{
    cake_registers_t *registers = assessment->parts.registers;
    const cake__configuration_t *configuration = cake__configuration(registers);
    const cake_node_t *node = assessment->node;
    unit_t unit = {.node = node};
    crowding_t crowding = {0};
    if (configuration->set == 0 || configuration->new != 0 || cake__voters_alive(registers) != configuration->old)
        return;
    for (unsigned i = 0; i < configuration->count; i++)
        add_member(&unit, configuration->voters[i].node_id);
    for (size_t i = 0; i < node->told_count; i++) {
        const uint16_t node_id = node->told[i].member.node_id;
        if (cake__may_relieve_voter(registers, node_id))
            consider_spare(&unit, node_id, cake__node_domain(node, node_id), &crowding);
    }
    report(assessment, &crowding, "The voters of the registers", NULL,
           registers->options.is_manual
               ? "The voters are chosen manually, so run: datacake acceptors --set"
               : "The cluster moves a vote automatically. After datacake acceptors --set, that "
                 "move waits for --replace-after.");
}

/* Only the leader reports, because only its configuration is certain to be current. */
static void check_group(cake__assessment_t *assessment, const cake__group_replica_t *replica)
{
    const cake__raft_config_t *config = &replica->raft.config;
    const cake_group_t *group = replica->group;
    char subject[CAKE_GROUP_NAME_MAX + sizeof "The voters of group "];
    unit_t unit = {.node = assessment->node};
    crowding_t crowding = {0};
    if (!cake__replica_leads(replica) || (config->new_voters & ~cake__replica_reachable(replica)) != 0)
        return;
    for (unsigned i = 0; i < config->count; i++) {
        if (config->new_voters & cake__raft_bit(i))
            add_member(&unit, cake__raft_node_of(config->members[i].id));
    }
    CAKE__GROUP_PEERS_FOR_EACH(peer, group->groups)
    {
        if (cake__group_peer_can_host(peer, group))
            consider_spare(&unit, peer->node_id, cake__node_domain(assessment->node, peer->node_id), &crowding);
    }
    (void)snprintf(subject, sizeof subject, "The voters of group %s", group->name);
    report(assessment, &crowding, subject, group->name,
           cake__group_is_database(group)
               ? "The group moves only to voters of the registers. If the warning persists, run: datacake acceptors"
               : MOVES "check the disk of that node, and run: datacake groups");
}

static bool may_take_shards(const cake__assessment_t *assessment, uint16_t node_id)
{
    const cake__peer_t *peer = cake__peer_find(assessment->parts.store, node_id);
    if (cake__is_departing(assessment->parts.registers, node_id))
        return false;
    return node_id == assessment->node->id || (peer != NULL && cake__peer_is_there(peer) && cake__peer_has_vote(peer) &&
                                               cake__peer_understands(peer, CAKE__FEATURE_STORE_SHARDS));
}

static crowding_t examine_shard(const cake__assessment_t *assessment, const cake__store_shard_t *shard,
                                const cake__node_set_t *spares, const cake__domain_t *domains)
{
    const cake__members_t voters = cake__layout_voters(&shard->layout);
    unit_t unit = {.node = assessment->node};
    crowding_t crowding = {0};
    if ((voters & ~cake__shard_live_members(shard)) != 0)
        return crowding;
    for (unsigned i = 0; i < shard->layout.count; i++) {
        if (cake__members_have(voters, i))
            add_member(&unit, shard->layout.members[i].node_id);
    }
    for (size_t i = 0; i < spares->count; i++) {
        unit_t local = {.node = assessment->node};
        for (size_t k = 0; k < unit.count; k++) { /* With a count for each data center, no replica leaves its own. */
            if (shard->keyspace->definition.quota_count > 0 && unit.domains[k].data_center == domains[i].data_center)
                add_member(&local, unit.ids[k]);
        }
        if (shard->keyspace->definition.quota_count == 0 || local.count > 0)
            consider_spare(local.count > 0 ? &local : &unit, spares->ids[i], domains[i], &crowding);
    }
    return crowding;
}

/* One finding names the first crowded shard, because a new node can concern thousands of shards. */
static void check_keyspaces(cake__assessment_t *assessment)
{
    const cake__store_sharding_t *sharding = assessment->parts.store->sharding;
    const cake_node_t *node = assessment->node;
    cake__node_set_t spares = {0};
    cake__domain_t domains[CAKE__NODE_SET_MAX];
    for (size_t i = 0; sharding->shard_count > 0 && i < node->told_count && spares.count < CAKE__NODE_SET_MAX; i++) {
        const uint16_t node_id = node->told[i].member.node_id;
        if (!may_take_shards(assessment, node_id))
            continue;
        domains[spares.count] = cake__node_domain(node, node_id);
        spares.ids[spares.count++] = node_id;
    }
    for (size_t number = 0; number < sharding->shard_count; number++) {
        const crowding_t crowding = examine_shard(assessment, sharding->shards[number], &spares, domains);
        if (crowding.spare == 0)
            continue;
        cake__shard_tally_t tally = {0};
        cake__shard_tally_add(&tally, sharding->shards[number]);
        char subject[sizeof "The replicas of " + sizeof cake__phrase_shards(&tally).text];
        (void)snprintf(subject, sizeof subject, "The replicas of %s", cake__phrase_shards(&tally).text);
        report(assessment, &crowding, subject, NULL, MOVES "check the disk of that node, and run: datacake shards");
        return;
    }
}

void cake__health_check_domains(cake__assessment_t *assessment)
{
    const cake__cluster_parts_t *parts = &assessment->parts;
    if (parts->registers == NULL)
        return;
    check_registers(assessment);
    if (parts->store != NULL)
        check_keyspaces(assessment);
    if (parts->groups == NULL)
        return;
    CAKE__GROUPS_FOR_EACH(group, parts->groups)
    {
        if (cake__group_active(group) != NULL)
            check_group(assessment, group->replica);
    }
}
