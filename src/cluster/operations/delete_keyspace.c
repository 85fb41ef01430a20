/* delete_keyspace.c deletes a sharded keyspace with two plans. The first plan takes all members from the shards, so
 * that requests fail and the nodes erase their copies. The planner removes the keyspace with the second plan, as soon
 * as every replica of the store has erased its copies. The second plan needs no running operation. */
#include "cluster/health/health.h"
#include "cluster/operations/replica_counts.h"
#include "register/shard_planner.h"
#include "register/voters.h"
#include "store/replicas/peers.h"

typedef struct {
    uint64_t actor;                  /* The keyspace belongs to the store that was opened with this actor. */
    const cake__sharded_t *keyspace; /* A later keyspace with the same name must not be deleted. */
} deletion_t;

/* Returns a live replica that has not stored this version of the plan, or 0. *down receives the replicas that are
 * down. */
static uint16_t find_lagging_node(const cake_store_t *store, uint64_t version, cake__node_set_t *down)
{
    uint16_t lagging = store->sharding->stored_version < version ? store->node->id : 0;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (peer->is_replica && !cake__peer_is_there(peer))
            cake__node_set_add(down, peer->node_id);
        else if (peer->is_replica && peer->sharding.stored_version < version)
            lagging = peer->node_id;
    }
    return lagging;
}

static int find_keyspace(cake__operation_t *operation, deletion_t *deletion)
{
    const char *name = operation->keyspace;
    deletion->actor = operation->parts.store->actor;
    deletion->keyspace = cake__sharded_find(operation->parts.store, cake__slice_str(name));
    if (deletion->keyspace == NULL)
        return cake__operation_say(
            operation, CAKE_ENOTFOUND,
            "there is no sharded keyspace %s; to empty an ordinary keyspace, run: datacake drop %s", name, name);
    operation->parts.registers->shard_planner->serving = 0;
    return 0;
}

static int step(cake__operation_t *operation)
{
    deletion_t *deletion = operation->state;
    const char *name = operation->keyspace;
    int result = cake__counts_check_request(operation);
    if (result != 0 || (deletion->keyspace == NULL && (result = find_keyspace(operation, deletion)) != 0))
        return result;
    if (deletion->actor != operation->parts.store->actor)
        return cake__operation_say(operation, CAKE_ECLOSED,
                                   "the store was closed during the deletion; repeat the command");
    const cake__sharded_t *keyspace = deletion->keyspace;
    const bool is_deleted = cake__sharded_is_deleted(keyspace);
    if (!keyspace->is_removed && (result = cake__counts_check_versions(operation)) != 0)
        return result;
    const uint16_t serving = operation->parts.registers->shard_planner->serving;
    if (!is_deleted && serving != 0)
        return cake__operation_say(operation, CAKE_ECONFLICT,
                                   "a Redis database uses keyspace %s on node %u; first give that database another "
                                   "keyspace on all nodes",
                                   name, serving);
    /* The request also keeps the surveys running, which spread the plan and tell this node who has stored it. */
    cake__shard_planner_change(operation->parts.registers, &keyspace->definition, NULL);
    if (!is_deleted)
        return cake__has_majority(operation->parts.registers)
                   ? cake__operation_wait(operation, "storing the deletion")
                   : cake__operation_wait(operation, "waiting for a majority of the voters");
    cake__node_set_t down = {0};
    const uint16_t lagging = find_lagging_node(operation->parts.store, keyspace->shards[0].layout.epoch, &down);
    if (lagging != 0)
        return cake__operation_wait(operation, "waiting for node %u to store the deletion", lagging);
    if (keyspace->is_removed)
        return cake__operation_say(operation, 0, "keyspace %s is deleted", name);
    if (down.count == 0)
        return cake__operation_wait(operation, "waiting for the nodes to erase their copies");
    return cake__operation_say(
        operation, 0,
        "keyspace %s is deleted, but %s %s down, so the name stays reserved until each such node has returned or is "
        "removed with datacake forget",
        name, cake__phrase_nodes(&down).text, down.count == 1 ? "is" : "are");
}

static void release(cake__operation_t *operation)
{
    cake_registers_t *registers = cake__cluster_parts(operation->node).registers;
    if (registers != NULL)
        cake__shard_planner_withdraw_change(registers, operation->keyspace);
}

const cake__cluster_action_t cake__cluster_delete_keyspace = {
    .state_size = sizeof(deletion_t), .step = step, .release = release};
