/* Checker "state": what a node says of its keyspaces and of the other nodes is true. All of it is checked once nothing
 * happens any more. While things happen, only the lag of the others is, on the node's loop: a node that lacks a write
 * of this run of the asked node is behind by at least the age of that write. */
#include "sim/sim.h"
#include "sim/workloads/store_shards.h"
#include "sim/waivers.h"

#include <stdio.h>

#define HEARD_MS 20000u /* two comparisons */
#define SLACK_MS 10u    /* for slow hosts */

/* ---- keyspaces ----------------------------------------------------------------------------------------------------*/

typedef struct {
    cake__trial_node_t *node;
    cake_keyspace_info_t *infos; /* per keyspace */
    char last[CAKE_KEYSPACE_NAME_MAX + 1];
} telling_t;

static void on_keyspace(void *arg, const cake_keyspace_info_t *info)
{
    telling_t *telling = arg;
    uint32_t at;
    if (strcmp(telling->last, info->name) >= 0)
        cake__violation(telling->node->trial, "state", "node %u listed keyspace %s after %s", telling->node->id,
                        info->name, telling->last);
    snprintf(telling->last, sizeof telling->last, "%s", info->name);
    const cake_slice_t name = cake__slice_str(info->name);
    if (!cake__is_shard_keyspace(name) && cake__keyspace_parse(telling->node->trial, name, &at))
        telling->infos[at] = *info;
}

void cake__ask_keyspaces(cake__trial_node_t *node, cake_keyspace_info_t *infos)
{
    telling_t telling = {.node = node, .infos = infos};
    int err = cake_store_keyspace_info(node->store, on_keyspace, &telling);
    if (err != 0)
        cake__violation(node->trial, "state", "node %u cannot list its keyspaces: %s", node->id, cake_err_name(err));
}

void cake__check_keyspace(cake__trial_node_t *node, uint32_t keyspace, const cake_keyspace_info_t *info,
                          const cake__counted_t *counted)
{
    if (info->live != counted->live || info->tombstones < counted->tombstones)
        cake__violation(node->trial, "state",
                        "node %u counts %llu documents and %llu tombstones in space-%u, but its disk has %llu and %llu",
                        node->id, (unsigned long long)info->live, (unsigned long long)info->tombstones,
                        (unsigned)keyspace, (unsigned long long)counted->live, (unsigned long long)counted->tombstones);
}

/* ---- the others ---------------------------------------------------------------------------------------------------*/

/* Gossip lists a removed node for some seconds after that node has tried to start. It must not be a replica. */
static size_t drop_strangers(const cake__trial_t *trial, cake_peer_info_t *peers, size_t count)
{
    size_t kept = 0;
    for (size_t i = 0; i < count; i++) {
        bool is_expected = peers[i].is_replica;
        CAKE__MEMBERS_FOR_EACH(member, trial)
        {
            is_expected |= member->id == peers[i].node_id;
        }
        if (is_expected)
            peers[kept++] = peers[i];
    }
    return kept;
}

void cake__check_peers(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    cake_peer_info_t *peers;
    size_t count;
    uint64_t calm_since_ns = trial->calm_since_ns; /* A node can stay down for a while after the faults have ended. */
    for (uint32_t i = 0; i < trial->node_count; i++)
        calm_since_ns = cake__max_u64(calm_since_ns, trial->nodes[i]->started_ns);
    uint64_t calm_ms = (cake__world_now_ns(trial->world) - calm_since_ns) / CAKE_NS_PER_MS;
    int err = cake_store_peers(node->store, &peers, &count);
    count = drop_strangers(trial, peers, count);
    if (err != 0 || count != cake__member_count(trial) - 1)
        cake__violation(trial, "state", "node %u listed %zu of its %u peers: %s", node->id, count,
                        (unsigned)cake__member_count(trial) - 1, cake_err_name(err));
    for (size_t i = 0; i < count; i++) {
        const cake_peer_info_t *peer = &peers[i];
        if (!peer->is_replica || peer->queued_writes != 0 || peer->queued_bytes != 0 || peer->lag_ms != 0 ||
            (cake__min_u64(peer->last_heard_ms_ago, calm_ms) > HEARD_MS && peer->last_heard_ms_ago != UINT64_MAX))
            cake__violation(trial, "state",
                            "node %u reports an unexpected state for node %u: %s, %llu writes queued, lag %llu ms, "
                            "last contact %llu ms ago",
                            node->id, peer->node_id, peer->is_replica ? "a replica" : "not a replica",
                            (unsigned long long)peer->queued_writes, (unsigned long long)peer->lag_ms,
                            (unsigned long long)peer->last_heard_ms_ago);
    }
    cake_peers_free(peers);
}

/* The oldest write of this run of `node` that `other` lacks; or NULL. */
static const cake__op_t *find_lacking(const cake__trial_node_t *node, const cake__trial_node_t *other)
{
    const cake__trial_t *trial = node->trial;
    const cake__op_t *oldest = NULL;
    for (uint32_t i = trial->ops_before_first_nodes; i < trial->op_count; i++) {
        const cake__op_t *op = trial->ops[i];
        bool was_written = op->node_id == node->id && op->starts == node->starts && op->kind <= CAKE__OP_DEL &&
                           op->timestamp != 0 && (oldest == NULL || op->done_ns < oldest->done_ns);
        if (was_written && !cake__disk_has(other, op))
            oldest = op;
    }
    return oldest;
}

/* Not checked are nodes whose disks may refuse a batch, or fail to fetch it. Such a node writes under a new actor from
 * then on. A peer that gets the older writes from a third node may then lack later ones, and still is said to have all
 * until it has spoken with this node. New nodes are not checked either: what they wrote before they met a replica does
 * not count. */
void cake__check_lag(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    const bool may_have_refused = cake__world_has_had_fault(trial->world, CAKE__FAULT_ALLOC, 0) ||
                                  cake__world_has_had_fault(trial->world, CAKE__FAULT_DISK, 0);
    cake_peer_info_t *peers;
    size_t count;
    bool is_excused = node->id > trial->first_count || trial->plan.has_fetches || may_have_refused;
    if (trial->shards != NULL || trial->is_last_round ||
        cake__waive(trial, "unchecked-lag", is_excused || !cake__do_levels_hold(trial)) ||
        cake_store_peers(node->store, &peers, &count) != 0)
        return;
    for (size_t i = 0; i < count; i++) {
        const cake__trial_node_t *other = trial->nodes[peers[i].node_id - 1];
        const cake__op_t *op = other->id <= trial->first_count ? find_lacking(node, other) : NULL;
        uint64_t age_ms = op == NULL ? 0 : (cake__world_now_ns(trial->world) - op->done_ns) / CAKE_NS_PER_MS;
        if (peers[i].lag_ms + SLACK_MS < age_ms)
            cake__violation(
                trial, "state",
                "node %u reports that node %u lags by %llu ms, but that node lacks operation %u from %llu ms ago",
                node->id, other->id, (unsigned long long)peers[i].lag_ms, op->number, (unsigned long long)age_ms);
    }
    cake_peers_free(peers);
}
