/* needs.c derives the needs of a request from the replicas and leaders that the simulator has observed. */
#include "sim/needs.h"

#include "sim/workloads/groups.h"
#include "sim/workloads/registers.h"
#include "sim/workloads/scenes.h"
#include "sim/workloads/store_shards.h"
#include "store/replicas/join.h"

/* A restarted node joins after 1.1 seconds, and an election ends about 1.5 seconds after a leader has fallen silent. */
#define RESUMPTION_NS      (2 * CAKE__SECOND_NS)
#define RESUMPTION_FLIGHTS 24u

static uint64_t all_nodes(const cake__trial_t *trial)
{
    CAKE_ASSERT(trial->node_count > 0);
    return UINT64_MAX >> (64 - trial->node_count);
}

uint64_t cake__resumption_ns(const cake__trial_t *trial)
{
    return RESUMPTION_NS + RESUMPTION_FLIGHTS * trial->plan.latency_max_ns;
}

void cake__role_assign(cake__role_t *role, uint64_t nodes, uint64_t now_ns)
{
    for (uint64_t former = role->nodes & ~nodes; former != 0; former &= former - 1)
        role->until_ns[__builtin_ctzll(former)] = now_ns;
    role->nodes = nodes;
}

/* Returns the nodes whose time in `until_ns` is recent enough to matter for the request. */
static uint64_t recent_nodes(const cake__needs_t *needs, const uint64_t *until_ns)
{
    const cake__trial_t *trial = needs->node->trial;
    const uint64_t since_ns = needs->sent_ns - cake__min_u64(needs->sent_ns, cake__resumption_ns(trial));
    uint64_t nodes = 0;
    for (uint32_t i = 0; i < trial->node_count; i++)
        nodes |= (uint64_t)(until_ns[i] > since_ns) << i;
    return nodes;
}

cake__needs_t cake__needs_of_node(const cake__trial_node_t *node, uint64_t sent_ns)
{
    return (cake__needs_t){.node = node, .sent_ns = sent_ns};
}

cake__needs_t cake__needs_of_call(const cake__trial_node_t *node, uint64_t sent_ns, uint16_t callee)
{
    return (cake__needs_t){.node = node, .sent_ns = sent_ns, .essential = cake__node_bit(callee)};
}

/* ---- The store --------------------------------------------------------------------------------------------------- */

/* A forwarded write is not repeated if its voter fails, so a request needs every replica of its shard. */
static uint64_t replicas_of_shards(const cake__needs_t *needs, uint32_t keyspace, uint32_t key)
{
    const cake__trial_t *trial = needs->node->trial;
    uint64_t nodes = 0;
    CAKE__OBSERVED_SHARDS_FOR_EACH(shard, trial)
    {
        if (shard->space->number != keyspace ||
            (key != CAKE__ANY_KEY && shard != cake__shard_of_key(trial, keyspace, key)))
            continue;
        nodes |= shard->layout.count == 0 ? all_nodes(trial) : recent_nodes(needs, shard->voter_until_ns);
        for (unsigned i = 0; i < shard->layout.count; i++)
            nodes |= cake__node_bit(shard->layout.members[i].node_id);
    }
    return nodes;
}

/* A node that has joined later may not count yet, and a removed node no longer counts. */
static unsigned tolerated_failures(const cake__trial_t *trial, cake_consistency_t level)
{
    const unsigned others = (unsigned)cake__min_u64(trial->first_count, cake__member_count(trial)) - 1;
    if (level <= CAKE_THREE)
        return others - (unsigned)cake__min_u64(level, others);
    return level == CAKE_ALL || (level != CAKE_QUORUM && trial->plan.data_centers > 1) ? 0 : others / 2;
}

void cake__needs_observe(const cake__trial_t *trial)
{
    const uint64_t now_ns = cake__world_now_ns(trial->world);
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        if (node->state != CAKE__IS_UP || cake__scene_does_count(node))
            continue;
        node->catching_up_ns = now_ns;
        node->outside_ns = cake__join_is_outside(node->store) ? now_ns : node->outside_ns;
    }
}

static bool is_since(uint64_t seen_ns, uint64_t sent_ns)
{
    return seen_ns != 0 && seen_ns >= sent_ns;
}

/* A node that has lost its disk or was removed does not count until it has caught up, for which it may need any other
 * node. That state is no fault in itself. */
static bool was_any_catching_up(const cake__trial_t *trial, uint64_t sent_ns)
{
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        if ((node->state == CAKE__IS_UP && !cake__scene_does_count(node)) || is_since(node->catching_up_ns, sent_ns))
            return true;
    }
    return false;
}

cake__needs_t cake__needs_of_store(const cake__trial_node_t *node, uint64_t sent_ns, uint32_t keyspace, uint32_t key,
                                   cake_consistency_t level)
{
    const cake__trial_t *trial = node->trial;
    cake__needs_t needs = cake__needs_of_node(node, sent_ns);
    if ((node->state == CAKE__IS_UP && cake__join_is_outside(node->store)) || is_since(node->outside_ns, sent_ns)) {
        needs.essential = all_nodes(trial);
    } else if (trial->shards != NULL) {
        needs.essential = replicas_of_shards(&needs, keyspace, key);
    } else if (level != CAKE_NONE) {
        needs.replicas = all_nodes(trial);
        needs.tolerated = was_any_catching_up(trial, sent_ns) ? 0 : tolerated_failures(trial, level);
    }
    return needs;
}

/* ---- Registers and groups ---------------------------------------------------------------------------------------- */

/* A call may be forwarded to any acceptor, and its node may still use an earlier configuration. */
static void add_registers(cake__needs_t *needs)
{
    const cake__acceptors_t *acceptors = &needs->node->trial->registers->acceptors;
    needs->uses_registers = true;
    needs->essential |= acceptors->count == 0 ? all_nodes(needs->node->trial) : 0;
    for (size_t i = 0; i < acceptors->count; i++) {
        for (unsigned voter = 0; voter < acceptors->seen[i].count; voter++)
            needs->essential |= cake__node_bit(acceptors->seen[i].voters[voter].node_id);
    }
}

cake__needs_t cake__needs_of_registers(const cake__trial_node_t *node, uint64_t sent_ns)
{
    cake__needs_t needs = cake__needs_of_node(node, sent_ns);
    add_registers(&needs);
    return needs;
}

/* A node without a replica finds the group through the registers. */
static void add_group(cake__needs_t *needs, const cake__observed_group_t *group)
{
    if (group->voters.nodes == 0) /* The group has had no leader yet. */
        needs->essential = all_nodes(needs->node->trial);
    if ((group->voters.nodes & cake__node_bit(needs->node->id)) == 0)
        add_registers(needs);
    needs->essential |= group->essential.nodes | recent_nodes(needs, group->essential.until_ns);
    needs->replicas |= group->voters.nodes | recent_nodes(needs, group->voters.until_ns);
}

/* A voter is essential if its group cannot tolerate one failure. */
cake__needs_t cake__needs_of_groups(const cake__trial_node_t *node, uint64_t sent_ns,
                                    const cake__observed_group_t *group)
{
    cake__needs_t needs = {.node = node, .sent_ns = sent_ns, .tolerated = 1};
    if (cake__has_sharded_workload(node->trial))
        needs.essential = all_nodes(node->trial);
    CAKE_LIST_FOR_EACH(link, &node->trial->groups->observed)
    {
        if (group == NULL || link == &group->link)
            add_group(&needs, CAKE_CONTAINER_OF(link, cake__observed_group_t, link));
    }
    return needs;
}
