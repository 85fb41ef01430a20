/* Checker "acknowledged": at the moment when a write is acknowledged, as many disks as its level promises have it, or a
 * greater one. A refused write is on no disk. What was on two disks outlives the loss of one. */
#include "sim/workloads/scenes.h"
#include "sim/workloads/store_shards.h"
#include "sim/waivers.h"
#include "store/documents/keyspace.h"
#include "store/replicas/peers.h"

#define EVERYWHERE UINT32_MAX

bool cake__has_lost_disks(const cake__trial_t *trial)
{
    bool is_with_store = (trial->plan.kinds & CAKE_SIM_DUPLICATE_STORE) != 0;
    return trial->result->disk_losses > 0 || (trial->was_taken_over && is_with_store);
}

/* Whether copies can be counted. A lost disk takes copies along, and a forgotten node no longer counts: after these the
 * numbers of the levels say nothing until all replicas are equal. A shard counts a forgotten node until it has
 * moved away. */
bool cake__do_levels_hold(const cake__trial_t *trial)
{
    if (trial->shards != NULL)
        return trial->is_last_round || !cake__has_lost_disks(trial);
    return trial->is_last_round || (!cake__has_lost_disks(trial) && !cake__may_have_removed_node(trial));
}

/* The same for quorums, which also hold after a lost disk. What a quorum of two or more has acknowledged survives the
 * loss of any one disk, and a run loses no more. The node that comes back with an empty disk or an old copy does not
 * count before it has caught up. A shard with one replica is lost with that replica's disk. */
bool cake__do_quorums_hold(const cake__trial_t *trial, uint32_t keyspace)
{
    if (trial->shards != NULL && !cake__has_operator_workload(trial))
        return cake__do_levels_hold(trial) || (trial->shards->spaces[keyspace].replicas > 1 && !trial->was_taken_over);
    return cake__do_levels_hold(trial) || trial->scenes != NULL || cake__has_operator_workload(trial) ||
           (trial->first_count > 1 && !trial->was_taken_over && !cake__may_have_removed_node(trial));
}

/* How many nodes are sure to count as replicas. One that joins does some time later, and certainly in the end. */
static uint32_t replicas(const cake__trial_t *trial)
{
    return trial->is_last_round ? trial->node_count : trial->first_count;
}

/* A node that joins once the tombstone has been dropped never gets it, and knows of the delete all the same. */
static bool knows_delete(const cake__trial_node_t *node, const cake__op_t *op, uint32_t item)
{
    char name[32];
    cake__held_t *keyspace;
    cake_record_t record;
    if (!cake__op_deletes(op, item) || node->state != CAKE__IS_UP)
        return false;
    cake__stored_keyspace(node->trial, op->keyspace, op->keys[item], name);
    return cake__keyspace_find(node->store, cake__slice_str(name), false, &keyspace) == 0 &&
           cake__orswot_summary(keyspace->set)->horizon >= cake__stamp_of(op, item) &&
           !cake_orswot_get(keyspace->set, &node->trial->key_ids[op->keys[item]], &record);
}

bool cake__disk_has(const cake__trial_node_t *node, const cake__op_t *op)
{
    for (uint32_t i = 0; i < op->count; i++) {
        const size_t place = cake__place(op, i);
        const cake_hlc_t greatest = cake__max_u64(node->disk.seen[place].hlc, node->disk.erased[place].hlc);
        if (greatest < cake__stamp_of(op, i) && !knows_delete(node, op, i))
            return false;
    }
    return true;
}

/* Returns the node's view of a peer, or NULL. A stopping writer may have freed its store before its reply arrives. */
static const cake__peer_t *find_peer(const cake__trial_node_t *node, uint16_t id)
{
    return node->store != NULL && node->disk.is_open ? cake__peer_find(node->store, id) : NULL;
}

/* The last checker stops a node. The other nodes may then remove that node, after which it is no longer a replica. */
static bool is_removed_at_end(const cake__trial_node_t *node, const cake__trial_node_t *writer)
{
    if (!node->trial->is_last_round || node->state == CAKE__IS_UP || node == writer || writer->store == NULL)
        return false;
    const cake__peer_t *peer = find_peer(writer, node->id);
    return peer == NULL || !peer->is_replica;
}

/* How many disks of a data centre (or of all) have the write. *of: how many replicas there are. */
static uint32_t count_holders(const cake__trial_t *trial, const cake__op_t *op, uint32_t center, uint32_t *of)
{
    uint32_t count = 0;
    *of = 0;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        const cake__trial_node_t *node = trial->nodes[i];
        if (center != EVERYWHERE && node->center != center)
            continue;
        *of += i < replicas(trial) && !is_removed_at_end(node, cake__writer_of(op));
        count += cake__disk_has(node, op);
    }
    return count;
}

static void check_each(cake__trial_t *trial, const cake__op_t *op)
{
    for (uint32_t center = 0; center < trial->plan.data_centers; center++) {
        uint32_t of, holders = count_holders(trial, op, center, &of);
        if (of > 0 && holders < of / 2 + 1)
            cake__violation(trial, "acknowledged", "operation %u at each_quorum is on only %u of %u disks in dc-%u",
                            op->number, holders, of, (unsigned)center + 1);
    }
}

static uint32_t required(const cake__op_t *op, uint32_t of)
{
    switch ((cake_consistency_t)op->level) {
    case CAKE_ONE:
    case CAKE_TWO:
    case CAKE_THREE:
        return 1 + op->level;
    case CAKE_ALL:
        return of;
    default:
        return of / 2 + 1;
    }
}

/* In scenes nodes move. The others hear of it one by one, and count in the data centres that they know. */
static bool can_be_counted(const cake__trial_t *trial, const cake__op_t *op)
{
    bool is_by_center = op->level == CAKE_LOCAL_QUORUM || op->level == CAKE_EACH_QUORUM;
    return cake__do_levels_hold(trial) && (!is_by_center || trial->scenes == NULL || trial->is_last_round);
}

/* The level none requires only the writer's disk, which the caller has checked. */
static void check_copies(cake__trial_t *trial, const cake__op_t *op)
{
    if (op->level == CAKE_NONE || cake__waive(trial, "unchecked-copies", !can_be_counted(trial, op)))
        return;
    uint32_t of, holders = count_holders(trial, op, op->level == CAKE_LOCAL_QUORUM ? op->center : EVERYWHERE, &of);
    if (holders < required(op, of))
        cake__violation(trial, "acknowledged",
                        "operation %u at %s is on %u disks, but that consistency level requires %u", op->number,
                        cake_consistency_name((cake_consistency_t)op->level), holders, required(op, of));
    else if (op->level == CAKE_EACH_QUORUM)
        check_each(trial, op);
}

/* A node can send a write to a duplicate before its membership watch has reported the new address. */
static bool talks_to_duplicate(const cake__trial_t *trial, const cake__trial_node_t *node)
{
    const cake_store_t *duplicate = trial->impostor_store;
    const cake__peer_t *peer = duplicate == NULL ? NULL : find_peer(node, cake_node_id(duplicate->node));
    return peer != NULL && peer->actor == duplicate->actor;
}

void cake__check_acked(cake__trial_t *trial, const cake__op_t *op)
{
    const cake__trial_node_t *node = cake__writer_of(op);
    /* The simulator does not see the disk of a duplicate, which may have become a voter of the shard. */
    const bool has_run_on_duplicate =
        node != op->node && talks_to_duplicate(trial, op->node) && cake_node_id(trial->impostor_node) == node->id;
    const bool is_on_writer =
        cake__disk_has(node, op) || (node != op->node && node->has_lost_disk) || has_run_on_duplicate;
    trial->was_taken_over |= has_run_on_duplicate || talks_to_duplicate(trial, node);
    if (op->state == CAKE__OP_UNKNOWN) {
        if (op->err == CAKE_ECONSISTENCY && !is_on_writer)
            cake__violation(
                trial, "acknowledged",
                "operation %u returned CAKE_ECONSISTENCY and must be kept, but is not on the disk of its node",
                op->number);
        return;
    }
    if (op->is_of_refused && node == op->node)
        cake__violation(trial, "acknowledged",
                        "operation %u was acknowledged by node %u, which had been rejected as a duplicate", op->number,
                        node->id);
    else if (!is_on_writer)
        cake__violation(trial, "acknowledged", "operation %u is not on the disk of node %u, which acknowledged it",
                        op->number, node->id);
    else if (trial->shards != NULL)
        cake__check_shard_copies(trial, op);
    else
        check_copies(trial, op);
    if (trial->scenes != NULL)
        cake__scenes_check_acked(trial, op);
    cake__raise_floors(trial, op);
    if (trial->shards != NULL)
        cake__check_majorities(trial, cake__shard_of_key(trial, op->keyspace, op->keys[0]));
}

/* Whether all of it was deleted later. The tombstones may be gone, and all disks that have seen them lost since. */
static bool is_deleted(const cake__trial_t *trial, const cake__op_t *op)
{
    for (uint32_t i = 0; i < op->count; i++) {
        if (trial->deleted[cake__place(op, i)] < cake__stamp_of(op, i))
            return false;
    }
    return true;
}

/* Once all are equal: a write that was on more than one disk is there, or a later one, whichever disk was lost. */
void cake__check_kept(cake__trial_t *trial)
{
    for (uint32_t i = 0; i < trial->op_count; i++) {
        const cake__op_t *op = trial->ops[i];
        uint32_t of;
        bool was_on_two = op->kind <= CAKE__OP_DEL && op->state == CAKE__OP_ACKED && op->level != CAKE_NONE &&
                          op->level != CAKE_LOCAL_QUORUM;
        if (was_on_two && !cake__waive(trial, "unchecked-durability", !cake__do_quorums_hold(trial, op->keyspace)) &&
            count_holders(trial, op, EVERYWHERE, &of) == 0 && !is_deleted(trial, op))
            cake__violation(trial, "acknowledged", "acknowledged operation %u at %s on node %u was lost", op->number,
                            cake_consistency_name((cake_consistency_t)op->level), op->node_id);
    }
}

void cake__check_refused(cake__trial_t *trial, const cake__op_t *op)
{
    if (op->was_seen && !op->may_turn_up)
        cake__violation(trial, "acknowledged", "operation %u was rejected with %s, but is on a disk", op->number,
                        cake_err_name(op->err));
}
