/* create_keyspace.c creates a sharded keyspace. A node that did not know the keyspace would store its documents
 * unsharded, so the operation requires all replicas of the store, and waits until each of them has stored the plan.
 * The planner closes the name on all nodes before it checks that the keyspace is empty (store/sharding/closure.h). */
#include "cluster/operations/replica_counts.h"
#include "register/shard_planner.h"
#include "register/voters.h"
#include "store/documents/keyspace.h"
#include "store/replicas/features.h"
#include "store/replicas/peers.h"
#include "store/sharding/closure.h"

#define DEFAULT_SHARDS   64u
#define DEFAULT_REPLICAS 3u
#define PATIENCE_MS      10000u /* Nodes that are starting get this long to appear. */

typedef struct {
    bool has_wished;
    bool is_in_plan;
    uint64_t creations; /* The planner had this count before the first wish. */
} creation_t;

static int check_request(cake__operation_t *operation, const cake__planned_keyspace_t *wanted)
{
    if (wanted->shard_count > CAKE__KEYSPACE_SHARDS_MAX)
        return cake__operation_say(operation, CAKE_EINVAL, "a keyspace can have 1 to %u shards, but not %u",
                                   CAKE__KEYSPACE_SHARDS_MAX, wanted->shard_count);
    return cake__counts_check_request(operation);
}

static int check_room(cake__operation_t *operation, const cake__planned_keyspace_t *wanted)
{
    cake_store_t *store = operation->parts.store;
    const cake__held_t *held = cake__keyspace_get(store, cake__slice_str(wanted->name));
    size_t count = 0;
    for (const cake__sharded_t *keyspace = store->sharded; keyspace != NULL; keyspace = keyspace->next)
        count++;
    size_t removed = 0; /* These shards keep their memory until the store closes. */
    for (const cake__sharded_t *keyspace = store->sharding->removed; keyspace != NULL;
         keyspace = keyspace->next_removed)
        removed += keyspace->definition.shard_count;
    const creation_t *creation = operation->state;
    const cake__shard_planner_t *planner = operation->parts.registers->shard_planner;
    const bool is_occupied =
        creation->has_wished && planner->occupied != 0 && strcmp(planner->wish.name, wanted->name) == 0;
    if (is_occupied || (held != NULL && cake_orswot_live(held->set) > 0))
        return cake__operation_say(
            operation, CAKE_ECONFLICT,
            "keyspace %s already has documents; create a sharded keyspace with another name, and "
            "fill it with datacake keyspace copy",
            wanted->name);
    if (cake__max_u64(store->documents->keyspaces.count, removed) + wanted->shard_count >= CAKE__KEYSPACES_MAX)
        return cake__operation_say(operation, CAKE_ETOOBIG,
                                   "a node can track %u keyspaces and shards, including those that were deleted since "
                                   "its start; choose fewer shards, or restart the nodes one by one",
                                   CAKE__KEYSPACES_MAX);
    if (count == CAKE__PLAN_KEYSPACES_MAX || store->sharding->shard_count + wanted->shard_count > CAKE__PLAN_SHARDS_MAX)
        return cake__operation_say(
            operation, CAKE_ETOOBIG,
            "a cluster can have %u sharded keyspaces with %u shards in total, and has %zu with %zu",
            CAKE__PLAN_KEYSPACES_MAX, CAKE__PLAN_SHARDS_MAX, count, store->sharding->shard_count);
    return 0;
}

static int check_nodes(cake__operation_t *operation, const cake__planned_keyspace_t *wanted)
{
    cake_store_t *store = operation->parts.store;
    const bool is_patient = cake__now_ns(store->env) - operation->started_ns < PATIENCE_MS * CAKE_NS_PER_MS;
    char lacking[CAKE__LACKING_TEXT];
    unsigned joining = cake__own_disk(store) == 0;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (peer->is_replica && !cake__peer_is_there(peer) && (peer->is_member || !is_patient))
            return cake__operation_say(operation, CAKE_ENOTENOUGHNODES,
                                       "node %u is down, but every node must learn of a sharded keyspace; start that "
                                       "node, or remove it with datacake forget",
                                       peer->node_id);
        joining += peer->is_replica != cake__peer_is_there(peer);
    }
    if (joining > 0 && is_patient)
        return cake__operation_wait(operation, "waiting for nodes to join the cluster");
    if (cake__replicas_lack(store, CAKE__FEATURE_STORE_SHARDS, lacking))
        return cake__operation_say(operation, CAKE_EVERSION, "%s", lacking);
    const int err = wanted->quota_count > 0 ? cake__counts_check_versions(operation) : 0;
    return err != 0 ? err : cake__counts_check_nodes(operation, wanted);
}

/* The other nodes of a program may start later. The last step before the timeout says which nodes are missing. */
static bool expects_nodes(cake__operation_t *operation, const cake__planned_keyspace_t *wanted)
{
    if (!operation->request.if_missing || cake__now_ns(operation->node->env) >= operation->deadline_ns)
        return false;
    operation->is_silent = true;
    const int err = check_nodes(operation, wanted);
    operation->is_silent = false;
    return err == CAKE_ENOTENOUGHNODES;
}

/* The surveys of the planner tell the nodes about the plan, and tell this node who has stored it. */
static int await_nodes(cake__operation_t *operation, const cake__planned_keyspace_t *keyspace)
{
    cake_store_t *store = operation->parts.store;
    uint16_t lagging = store->sharding->stored_version < keyspace->created ? store->node->id : 0;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        const bool is_awaited = peer->is_replica && (!operation->request.if_missing || cake__peer_is_there(peer));
        if (is_awaited && cake__peer_understands(peer, CAKE__FEATURE_STORE_SHARDS) &&
            peer->sharding.stored_version < keyspace->created)
            lagging = peer->node_id;
    }
    if (lagging != 0) {
        cake__shard_planner_create(operation->parts.registers, keyspace);
        return cake__operation_wait(operation, "waiting for node %u to store the new keyspace", lagging);
    }
    (void)cake__operation_say(operation, 0, "keyspace %s has %u %s with %s", keyspace->name, keyspace->shard_count,
                              keyspace->shard_count == 1 ? "shard" : "shards", cake__phrase_counts(keyspace).text);
    cake__counts_warn(operation, keyspace);
    return 0;
}

static bool may_take_effect(const cake__operation_t *operation, const cake_registers_t *registers)
{
    const creation_t *creation = operation->state;
    return creation->has_wished && (registers == NULL || registers->shard_planner->is_creating ||
                                    registers->shard_planner->creations != creation->creations);
}

static int step(cake__operation_t *operation)
{
    creation_t *creation = operation->state;
    const cake_cluster_operation_t *request = &operation->request;
    cake__planned_keyspace_t wanted = operation->counts;
    wanted.replicas = wanted.replicas != 0 ? wanted.replicas : DEFAULT_REPLICAS;
    wanted.shard_count = request->shards != 0 ? request->shards : DEFAULT_SHARDS;
    memcpy(wanted.name, operation->keyspace, sizeof wanted.name);
    int result = check_request(operation, &wanted);
    if (result != 0)
        return result;
    const cake__sharded_t *existing = cake__sharded_find(operation->parts.store, cake__slice_str(wanted.name));
    if (existing != NULL && cake__sharded_is_deleted(existing))
        return cake__operation_say(
            operation, CAKE_ECONFLICT,
            "an earlier keyspace %s is still being deleted, until every node has erased its copies; if a node is down, "
            "start it or remove it with datacake forget",
            wanted.name);
    creation->is_in_plan =
        existing != NULL && (request->if_missing || (cake__keyspace_has_counts(&existing->definition, &wanted) &&
                                                     existing->definition.shard_count == wanted.shard_count));
    creation->has_wished &= existing == NULL;
    if (creation->is_in_plan)
        return await_nodes(operation, &existing->definition);
    if (existing != NULL)
        return cake__operation_say(operation, CAKE_ECONFLICT,
                                   "keyspace %s already exists with other numbers (shards: %u, replicas: %u)",
                                   wanted.name, existing->definition.shard_count, existing->definition.replicas);
    cake_registers_t *registers = operation->parts.registers;
    if (registers->shard_planner->is_creating)
        return CAKE__OPERATION_WAITS;
    result = check_room(operation, &wanted);
    if (result == 0 && expects_nodes(operation, &wanted))
        return cake__operation_wait(operation, "waiting until all nodes are up, and the shards can have %s",
                                    cake__phrase_counts(&wanted).text);
    if (result == 0)
        result = check_nodes(operation, &wanted);
    if (result != 0)
        return result < 0 && may_take_effect(operation, registers) ? CAKE_EUNCERTAIN : result;
    const cake__closure_t *closure = &operation->parts.store->sharding->closure;
    if (closure->epoch != 0 && strcmp(closure->name, wanted.name) != 0)
        return cake__operation_wait(operation, "waiting for the creation of keyspace %s", closure->name);
    if (!creation->has_wished)
        *creation = (creation_t){.has_wished = true, .creations = registers->shard_planner->creations};
    cake__shard_planner_create(registers, &wanted);
    if (!cake__has_majority(registers))
        return cake__operation_wait(operation, "waiting for a majority of the voters");
    return cake__operation_wait(operation, "placing the shards on %u or more nodes that have free space",
                                wanted.replicas);
}

/* A proposal that has been sent may still be chosen, so only the planner knows whether a failure has no effect. */
static void release(cake__operation_t *operation)
{
    const creation_t *creation = operation->state;
    cake_registers_t *registers = cake__cluster_parts(operation->node).registers;
    if (creation->is_in_plan && registers != NULL) /* The wish would create the keyspace again after a deletion. */
        cake__shard_planner_withdraw(registers, operation->keyspace);
    if (operation->result == 0)
        return;
    if (creation->is_in_plan)
        (void)cake__operation_say(operation, 0,
                                  "keyspace %s is sharded, but a node may not know that yet; repeat the command",
                                  operation->keyspace);
    else if (may_take_effect(operation, registers))
        (void)cake__operation_say(
            operation, 0, "the outcome is unknown, so keyspace %s may be sharded; repeat the command to find out",
            operation->keyspace);
    if (creation->has_wished && registers != NULL)
        cake__shard_planner_withdraw(registers, operation->keyspace);
}

const cake__cluster_action_t cake__cluster_create_keyspace = {
    .state_size = sizeof(creation_t), .step = step, .release = release};
