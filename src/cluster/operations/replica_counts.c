/* replica_counts.c implements replica_counts.h. */
#include "cluster/operations/replica_counts.h"

#include <stdio.h>

#include "register/voters.h"
#include "store/replicas/features.h"
#include "store/replicas/peers.h"
#include "store/sharding/shards.h"

#define TOLERANT_REPLICAS 3u /* A majority of fewer replicas does not survive a failure. */

void cake__counts_read(const cake_cluster_operation_t *request, cake__planned_keyspace_t *counts)
{
    bool is_valid = request->data_center_count == 0 || (request->data_centers != NULL && request->count == 0);
    *counts = (cake__planned_keyspace_t){.replicas = request->count};
    for (size_t i = 0; is_valid && i < request->data_center_count; i++) {
        const cake_data_center_replicas_t *quota = &request->data_centers[i];
        is_valid =
            quota->name != NULL && cake__keyspace_add_quota(counts, cake__slice_str(quota->name), quota->replicas);
    }
    if (!is_valid)
        *counts = (cake__planned_keyspace_t){0};
}

int cake__counts_check_request(cake__operation_t *operation)
{
    const cake_slice_t name = cake__slice_str(operation->keyspace);
    if (!cake__is_name(name, CAKE__SHARDED_NAME_MAX) || cake__is_shard_keyspace(name))
        return cake__operation_say(operation, CAKE_EINVAL,
                                   "the name of a sharded keyspace must have 1 to %u bytes of UTF-8 text",
                                   CAKE__SHARDED_NAME_MAX);
    if (operation->request.data_center_count != 0 && operation->counts.replicas == 0)
        return cake__operation_say(operation, CAKE_EINVAL,
                                   "a keyspace can have either one replica count, or counts for up to %u different "
                                   "data centers, with 1 to %u replicas in each and up to %u in total",
                                   CAKE__QUOTAS_MAX, CAKE__SHARD_REPLICAS_MAX, CAKE__QUOTA_REPLICAS_MAX);
    if (operation->request.count > CAKE__SHARD_REPLICAS_MAX)
        return cake__operation_say(operation, CAKE_EINVAL, "a shard can have 1 to %u replicas, but not %u",
                                   CAKE__SHARD_REPLICAS_MAX, operation->request.count);
    if (operation->parts.store == NULL || operation->parts.registers == NULL ||
        operation->parts.registers->options.store != operation->parts.store)
        return cake__operation_say(
            operation, CAKE_EINVAL,
            "a sharded keyspace requires a store, and registers that were opened with that store");
    if (!operation->parts.store->is_joined) /* The node may not know the keyspaces of the cluster yet. */
        return cake__operation_wait(operation, "waiting for this node to join the cluster");
    return 0;
}

/* Counts the nodes that stay in the cluster. If `quota` is not NULL, only its data center counts. */
static unsigned count_nodes(const cake__operation_t *operation, const cake__quota_t *quota)
{
    const cake_store_t *store = operation->parts.store;
    const cake_registers_t *registers = operation->parts.registers;
    unsigned count =
        !cake__is_departing(registers, store->node->id) && (quota == NULL || quota->zone == store->sharding->zone);
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        count += peer->is_replica && !cake__is_departing(registers, peer->node_id) &&
                 (quota == NULL || quota->zone == cake__zone_of(peer->data_center));
    }
    return count;
}

int cake__counts_check_nodes(cake__operation_t *operation, const cake__planned_keyspace_t *counts)
{
    for (const cake__quota_t *quota = counts->quotas; quota < counts->quotas + counts->quota_count; quota++) {
        const unsigned count = count_nodes(operation, quota);
        if (count < quota->replicas)
            return cake__operation_say(operation, CAKE_ENOTENOUGHNODES,
                                       "each shard of keyspace %s would need %u %s in data center %s, which has %u %s; "
                                       "add nodes there, or choose fewer replicas",
                                       operation->keyspace, quota->replicas,
                                       quota->replicas == 1 ? "replica" : "replicas", quota->data_center, count,
                                       count == 1 ? "node" : "nodes");
    }
    const unsigned count = count_nodes(operation, NULL);
    if (count < counts->replicas)
        return cake__operation_say(operation, CAKE_ENOTENOUGHNODES,
                                   "each shard of keyspace %s would need %u replicas, but the cluster has only %u %s; "
                                   "add nodes, or choose fewer replicas",
                                   operation->keyspace, counts->replicas, count, count == 1 ? "node" : "nodes");
    return 0;
}

int cake__counts_check_versions(cake__operation_t *operation)
{
    char lacking[CAKE__LACKING_TEXT];
    if (cake__replicas_lack(operation->parts.store, CAKE__FEATURE_KEYSPACE_CHANGES, lacking))
        return cake__operation_say(operation, CAKE_EVERSION, "%s", lacking);
    return 0;
}

/* Counts the data centers of the cluster, but not more than a shard can use. */
/* Lists the data centers of the replicas in alphabetical order, and returns their number. */
static unsigned list_data_centers(const cake_store_t *store, const char *names[CAKE__SHARD_REPLICAS_MAX])
{
    unsigned count = 1;
    names[0] = cake_node_data_center(store->node);
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        unsigned at = 0;
        while (at < count && strcmp(names[at], peer->data_center) < 0)
            at++;
        const bool is_listed = at < count && strcmp(names[at], peer->data_center) == 0;
        if (!peer->is_replica || !peer->is_placed || is_listed || count == CAKE__SHARD_REPLICAS_MAX)
            continue;
        memmove(&names[at + 1], &names[at], (count++ - at) * sizeof names[0]);
        names[at] = peer->data_center;
    }
    return count;
}

void cake__counts_warn(cake__operation_t *operation, const cake__planned_keyspace_t *counts)
{
    const char *names[CAKE__SHARD_REPLICAS_MAX];
    const unsigned zones = list_data_centers(operation->parts.store, names);
    bool is_fragile = counts->quota_count == 0 && counts->replicas < TOLERANT_REPLICAS * zones;
    for (unsigned i = 0; i < counts->quota_count; i++)
        is_fragile |= counts->quotas[i].replicas < TOLERANT_REPLICAS;
    if (zones == 1 || !is_fragile)
        return;
    char advice[CAKE__OPERATION_LINE_MAX];
    const unsigned count = counts->quota_count > 0 ? counts->quota_count : zones;
    size_t len = 0;
    for (unsigned i = 0; i < count && len < sizeof advice; i++) {
        const bool has_quota = counts->quota_count > 0;
        const uint64_t replicas = cake__max_u64(has_quota ? counts->quotas[i].replicas : 0, TOLERANT_REPLICAS);
        len += (size_t)snprintf(advice + len, sizeof advice - len, "%s%s=%u", i == 0 ? "" : ",",
                                has_quota ? counts->quotas[i].data_center : names[i], (unsigned)replicas);
    }
    (void)cake__operation_say(operation, 0,
                              "A data center has fewer than %u replicas of a shard, so local_quorum requests fail "
                              "there while one node is down. If you use that level, run: datacake keyspace alter "
                              "%s --replicas %s",
                              TOLERANT_REPLICAS, operation->keyspace, advice);
}

cake__counts_phrase_t cake__phrase_counts(const cake__planned_keyspace_t *counts)
{
    cake__counts_phrase_t phrase;
    size_t len = (size_t)snprintf(phrase.text, sizeof phrase.text, "%u %s each", counts->replicas,
                                  counts->replicas == 1 ? "replica" : "replicas");
    for (unsigned i = 0; i < counts->quota_count && len < sizeof phrase.text; i++)
        len += (size_t)snprintf(phrase.text + len, sizeof phrase.text - len, "%s%u in %s%s", i == 0 ? " (" : ", ",
                                counts->quotas[i].replicas, counts->quotas[i].data_center,
                                i + 1 == counts->quota_count ? ")" : "");
    return phrase;
}
