/* alter_keyspace.c changes the replica counts of a sharded keyspace. The operation only changes the counts in the plan.
 * The planner then moves each shard to the new counts, with the same protocol as for any other move. */
#include "cluster/operations/replica_counts.h"
#include "register/shard_planner.h"
#include "register/voters.h"

typedef struct {
    bool is_requested;
    cake__planned_keyspace_t before; /* The keyspace had this definition when the change was checked. */
} alteration_t;

static int check_moves(cake__operation_t *operation, const cake__sharded_t *keyspace)
{
    bool is_moving = keyspace->definition.is_resizing;
    for (unsigned i = 0; i < keyspace->definition.shard_count; i++)
        is_moving |= keyspace->shards[i].layout.phase != CAKE__SHARD_STABLE;
    if (keyspace->shards[0].layout.load != 0)
        return cake__operation_say(
            operation, CAKE_ECONFLICT,
            "a restore or a copy has not filled keyspace %s yet; finish or repeat that command first",
            operation->keyspace);
    if (!is_moving || operation->request.confirm)
        return 0;
    (void)cake__operation_say(operation, 0,
                              "the shards of keyspace %s are still moving%s; wait until datacake shards shows no "
                              "pending move, or repeat with --confirm to change the counts now",
                              operation->keyspace,
                              keyspace->definition.is_resizing ? " after the previous change of their replicas" : "");
    return cake__operation_ask_to_confirm(operation);
}

static int report_counts(cake__operation_t *operation, const cake__planned_keyspace_t *keyspace)
{
    if (keyspace->is_resizing && cake__record(operation->parts.registers)->is_paused)
        (void)cake__operation_say(operation, 0,
                                  "the shards of keyspace %s will move to %s, but moves are paused; to continue, run: "
                                  "datacake shards --resume",
                                  keyspace->name, cake__phrase_counts(keyspace).text);
    else if (keyspace->is_resizing)
        (void)cake__operation_say(
            operation, 0, "the shards of keyspace %s are moving to %s; to follow the moves, run: datacake shards",
            keyspace->name, cake__phrase_counts(keyspace).text);
    else
        (void)cake__operation_say(operation, 0, "the shards of keyspace %s have %s", keyspace->name,
                                  cake__phrase_counts(keyspace).text);
    cake__counts_warn(operation, keyspace);
    return 0;
}

static int step(cake__operation_t *operation)
{
    alteration_t *alteration = operation->state;
    int result = cake__counts_check_request(operation);
    if (result != 0)
        return result;
    if (operation->counts.replicas == 0)
        return cake__operation_say(operation, CAKE_EINVAL, "the change requires a number of replicas");
    const cake__sharded_t *keyspace = cake__sharded_find(operation->parts.store, cake__slice_str(operation->keyspace));
    if (keyspace != NULL && cake__sharded_is_deleted(keyspace))
        return cake__operation_say(operation, CAKE_ENOTFOUND, "keyspace %s was deleted", operation->keyspace);
    if (keyspace == NULL)
        return cake__operation_say(operation, CAKE_ENOTFOUND,
                                   "there is no sharded keyspace %s; every node stores all of an ordinary keyspace",
                                   operation->keyspace);
    const cake__planned_keyspace_t *definition = &keyspace->definition;
    if (cake__keyspace_has_counts(definition, &operation->counts))
        return report_counts(operation, definition);
    if (alteration->is_requested && (definition->created != alteration->before.created ||
                                     !cake__keyspace_has_counts(definition, &alteration->before)))
        return cake__operation_say(operation, CAKE_ECONFLICT, "another command has just given keyspace %s %s",
                                   operation->keyspace, cake__phrase_counts(definition).text);
    if ((result = cake__counts_check_versions(operation)) != 0 ||
        (!alteration->is_requested && ((result = cake__counts_check_nodes(operation, &operation->counts)) != 0 ||
                                       (result = check_moves(operation, keyspace)) != 0)))
        return result;
    *alteration = (alteration_t){true, *definition};
    cake__shard_planner_change(operation->parts.registers, definition, &operation->counts);
    if (!cake__has_majority(operation->parts.registers))
        return cake__operation_wait(operation, "waiting for a majority of the voters");
    return cake__operation_wait(operation, "storing the new replica counts");
}

static void release(cake__operation_t *operation)
{
    const alteration_t *alteration = operation->state;
    cake_registers_t *registers = cake__cluster_parts(operation->node).registers;
    if (alteration->is_requested && registers != NULL)
        cake__shard_planner_withdraw_change(registers, operation->keyspace);
}

const cake__cluster_action_t cake__cluster_alter_keyspace = {
    .state_size = sizeof(alteration_t), .step = step, .release = release};
