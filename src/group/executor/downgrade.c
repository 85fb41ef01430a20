/* downgrade.c keeps new kinds of entries away from a node of an earlier version. A leader creates such entries only
 * while all nodes understand them, but a node that is downgraded later would still receive them from the log. That node
 * gets a snapshot instead, because all versions can load the snapshots of each other.
 *
 * Version 0.3.0 would serve keys that have moved to a shard. While databases are sharded, such a node therefore gets no
 * replica of their group, no entries and no votes. The write-ahead log then has a meta that version 0.3.0 refuses. */
#include "group/placement/fitness.h"
#include "group/replica.h"
#include "node/features.h"

#define UNSHARDED_MS 10000u /* The executor of the database learns within this time that a database is sharded. */

static bool is_known_to_lack(const cake__group_peer_t *peer, cake__feature_t feature)
{
    cake__version_t version;
    return peer != NULL && cake__node_version(peer->groups->node, peer->node_id, &version) &&
           !cake__version_understands(&version, feature);
}

bool cake__downgrade_excludes(const cake_group_t *group, const cake__group_peer_t *peer, bool is_certain)
{
    if (peer == NULL || !cake__groups_have_shards(group->groups) || !cake__group_is_database(group))
        return false;
    return is_certain ? is_known_to_lack(peer, CAKE__FEATURE_SHARDS)
                      : !cake__node_understands(peer->groups->node, peer->node_id, CAKE__FEATURE_SHARDS);
}

static bool has_shard_replica(const cake_groups_t *groups)
{
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        if (group->is_shard && group->replica != NULL)
            return true;
    }
    return false;
}

bool cake__downgrade_rejects_windows(const cake__group_peer_t *peer)
{
    return is_known_to_lack(peer, CAKE__FEATURE_PIPELINES);
}

/* Any node may become the leader, and an earlier version cannot say what has happened to the calls of a window. */
static bool allows_windows(const cake_groups_t *groups)
{
    CAKE__GROUP_PEERS_FOR_EACH(peer, groups)
    {
        if (cake__downgrade_rejects_windows(peer))
            return false;
    }
    return true;
}

/* Only a node that is in contact with the database can find out that no database is sharded anymore. */
void cake__downgrade_tick(cake_groups_t *groups)
{
    const bool had_shards = groups->has_shards;
    groups->peers->allows_windows = allows_windows(groups);
    groups->has_shards = cake__groups_have_shards(groups);
    if (!groups->has_shards || !cake__feed_state(groups->database).is_fed || groups->database->executor->needs_shards ||
        has_shard_replica(groups))
        groups->sharded_ns = groups->now_ns;
    else if (groups->now_ns >= groups->sharded_ns + UNSHARDED_MS * CAKE_NS_PER_MS)
        groups->has_shards = false;
    if (groups->has_shards != had_shards)
        cake__groups_review_fitness(groups);
}

/* Finds the oldest feature with new effects that the peer lacks. Returns false if the peer can apply all effects. */
static bool find_missing_effects(const cake__group_peer_t *peer, cake__feature_t *feature)
{
    static const cake__feature_t features[] = {CAKE__FEATURE_RANGES, CAKE__FEATURE_PIPELINES, CAKE__FEATURE_DELETIONS};
    cake__version_t version;
    if (peer == NULL || !cake__node_version(peer->groups->node, peer->node_id, &version))
        return false;
    for (size_t i = 0; i < CAKE_COUNT_OF(features); i++) {
        *feature = features[i];
        if (!cake__version_understands(&version, *feature))
            return true;
    }
    return false;
}

bool cake__downgrade_allows_effects(const cake_group_t *group, const cake__group_peer_t *peer, cake_slice_t effects)
{
    const cake__executor_t *executor = cake__group_executor(group);
    cake__feature_t feature;
    return !find_missing_effects(peer, &feature) || executor == NULL || executor->need_feature == NULL ||
           !executor->need_feature(effects, feature);
}

/* The features RANGES and BOUNDS belong to the same release. */
static bool is_too_new(const cake_group_t *group, const cake__group_peer_t *peer, const cake__raft_entry_t *entry)
{
    cake__group_request_t request;
    cake__group_outcome_t outcome;
    uint64_t time_ms;
    if (entry->data.len > CAKE__GROUP_COMMON_RECORD_MAX - CAKE__GROUP_HEADERS_MAX &&
        is_known_to_lack(peer, CAKE__FEATURE_RANGES))
        return true;
    return cake__group_entry_decode(entry, &request, &time_ms) && request.kind == CAKE__GROUP_EXECUTE &&
           cake__group_outcome_decode(request.items, &outcome) &&
           !cake__downgrade_allows_effects(group, peer, outcome.effects);
}

bool cake__downgrade_allows_message(cake__group_replica_t *replica, const cake__raft_message_t *message)
{
    cake__group_speculation_t *speculation = replica->speculation;
    if (speculation == NULL)
        return true;
    const cake__group_peer_t *peer = cake__replica_peer(replica, message->to);
    if (cake__downgrade_excludes(replica->group, peer, false))
        return false;
    cake__feature_t feature;
    if (message->kind != CAKE__RAFT_APPEND_ENTRIES || message->entry_count == 0 ||
        !find_missing_effects(peer, &feature))
        return true;
    bool is_allowed = message->index >= speculation->withheld;
    for (size_t i = 0; i < message->entry_count; i++) {
        if (!is_too_new(replica->group, peer, &message->entries[i]))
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
