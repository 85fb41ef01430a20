/* downgrade.c keeps new kinds of entries away from a node of an earlier version. A leader creates such entries only
 * while all nodes understand them, but a node that is downgraded later would still receive them from the log. That node
 * gets a snapshot instead, because snapshots have the same format in all versions. */
#include "group/replica.h"
#include "node/features.h"

static bool is_known_to_lack(const cake__group_peer_t *peer, cake__feature_t feature)
{
    cake__version_t version;
    return peer != NULL && cake__node_version(peer->groups->node, peer->node_id, &version) &&
           !cake__version_understands(&version, feature);
}

static bool need_ranges(const cake_group_t *group, cake_slice_t effects)
{
    const cake__executor_t *executor = cake__group_executor(group);
    return executor != NULL && executor->need_ranges != NULL && executor->need_ranges(effects);
}

bool cake__downgrade_allows_effects(const cake_group_t *group, const cake__group_peer_t *peer, cake_slice_t effects)
{
    return !is_known_to_lack(peer, CAKE__FEATURE_RANGES) || !need_ranges(group, effects);
}

static bool is_too_new(const cake_group_t *group, const cake__raft_entry_t *entry)
{
    cake__group_request_t request;
    cake__group_outcome_t outcome;
    uint64_t time_ms;
    return entry->data.len > CAKE__GROUP_COMMON_RECORD_MAX - CAKE__GROUP_HEADERS_MAX ||
           (cake__group_entry_decode(entry, &request, &time_ms) && request.kind == CAKE__GROUP_EXECUTE &&
            cake__group_outcome_decode(request.items, &outcome) && need_ranges(group, outcome.effects));
}

/* The features RANGES and BOUNDS belong to the same release. */
bool cake__downgrade_allows_message(cake__group_replica_t *replica, const cake__raft_message_t *message)
{
    cake__group_speculation_t *speculation = replica->speculation;
    if (speculation == NULL || message->kind != CAKE__RAFT_APPEND_ENTRIES || message->entry_count == 0 ||
        !is_known_to_lack(cake__replica_peer(replica, message->to), CAKE__FEATURE_RANGES))
        return true;
    bool is_allowed = message->index >= speculation->withheld;
    for (size_t i = 0; i < message->entry_count; i++) {
        if (!is_too_new(replica->group, &message->entries[i]))
            continue;
        speculation->withheld = cake__max_u64(speculation->withheld, message->index + 1 + i);
        is_allowed = false;
    }
    return is_allowed;
}

/* The core sends the snapshot to a member whose next entry has been compacted. */
void cake__downgrade_advance(cake__group_replica_t *replica)
{
    cake__group_speculation_t *speculation = replica->speculation;
    cake__raft_t *raft = &replica->raft;
    if (speculation == NULL || speculation->withheld == 0)
        return;
    if (!cake__replica_leads(replica)) {
        speculation->withheld = 0;
    } else if (raft->snapshot.index >= speculation->withheld) {
        cake__raft_log_compact(&raft->log, raft->snapshot.index);
        speculation->withheld = 0;
    } else {
        replica->is_snapshot_due |= replica->applied >= speculation->withheld;
    }
}
