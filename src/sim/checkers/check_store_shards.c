/* check_store_shards.c counts the copies of writes, and adds three checkers for sharded keyspaces (store_shards.h).
 *
 * "majorities": in every new layout, a majority of the current replicas has each write that a quorum has acknowledged.
 * The same holds within each data center. A read would show a missing write only after further faults.
 * "placement": after the faults, all shards are stable, complete, spread and balanced, and no disk has a foreign shard.
 * "forwarding": a write with an unknown outcome is older than the later writes of the same process. */
#include <inttypes.h>
#include <stdio.h>

#include "sim/waivers.h"
#include "sim/workloads/store_shards.h"
#include "store/documents/keyspace.h"
#include "store/sharding/forward.h"

/* ---- The copies of an acknowledged write ------------------------------------------------------------------------- */

/* In all sets of nodes, bit i stands for the ID i. */
static uint64_t nodes_in_center(const cake__trial_t *trial, uint32_t center)
{
    uint64_t nodes = 0;
    for (uint32_t i = 0; i < trial->node_count; i++)
        nodes |= (uint64_t)(trial->nodes[i]->center == center) << trial->nodes[i]->id;
    return nodes;
}

static uint64_t find_holders(const cake__trial_t *trial, const cake__op_t *op)
{
    uint64_t holders = 0;
    for (uint32_t i = 0; i < trial->node_count; i++)
        holders |= (uint64_t)cake__disk_has(trial->nodes[i], op) << trial->nodes[i]->id;
    return holders;
}

/* These nodes may have responded from a disk that the simulator no longer sees. */
static uint64_t find_lost_disks(const cake__trial_t *trial, const cake__op_t *op)
{
    uint64_t lost = 0;
    for (uint32_t i = 0; i < trial->node_count && !trial->is_last_round; i++) {
        const cake__trial_node_t *node = trial->nodes[i];
        const bool has_kept_running = node->state == CAKE__IS_UP && node->started_ns < op->issued_ns;
        lost |= (uint64_t)(node->has_lost_disk && (!has_kept_running || node->had_duplicate)) << node->id;
    }
    return lost;
}

static bool is_majority(uint64_t holders, uint64_t replicas)
{
    return 2 * __builtin_popcountll(holders & replicas) > __builtin_popcountll(replicas);
}

/* This function repeats the table of the manual, so that it shares no mistake with the product's layout.c. */
static bool is_level_reached(const cake__op_t *op, uint64_t holders, uint64_t replicas)
{
    const uint64_t local = replicas & nodes_in_center(op->trial, op->center);
    switch ((cake_consistency_t)op->level) {
    case CAKE_QUORUM:
        return is_majority(holders, replicas);
    case CAKE_LOCAL_QUORUM:
        return is_majority(holders, local != 0 ? local : replicas);
    case CAKE_EACH_QUORUM:
        for (uint32_t center = 0; center < op->trial->plan.data_centers; center++) {
            const uint64_t in_center = replicas & nodes_in_center(op->trial, center);
            if (in_center != 0 && !is_majority(holders, in_center))
                return false;
        }
        return replicas != 0;
    case CAKE_ALL:
        return replicas != 0 && (replicas & ~holders) == 0;
    default:
        return __builtin_popcountll(holders) > op->level;
    }
}

/* The voter may have had an outdated plan, and may have learned other layouts while its reply was under way. */
static bool has_enough_copies(const cake__op_t *op, const cake__observed_shard_t *shard, uint64_t holders)
{
    const uint16_t voter = cake__writer_of(op)->id;
    const bool has_two_processes = op->trial->replaced != NULL && op->trial->replaced->id == voter;
    for (size_t i = shard->view_count; i-- > 0;) {
        const cake__shard_view_t *view = &shard->views[i];
        if (view->node_id != voter)
            continue;
        if (is_level_reached(op, holders, view->replicas))
            return true;
        if (view->since_ns < op->issued_ns && !has_two_processes)
            break;
    }
    return false;
}

void cake__check_shard_copies(cake__trial_t *trial, const cake__op_t *op)
{
    const cake__observed_shard_t *shard = cake__shard_of_key(trial, op->keyspace, op->keys[0]);
    const uint64_t holders = find_holders(trial, op);
    if (has_enough_copies(op, shard, holders))
        return;
    const bool may_be_on_duplicate = trial->was_taken_over && !cake__do_levels_hold(trial);
    if (!cake__waive(trial, "unchecked-copies",
                     may_be_on_duplicate || has_enough_copies(op, shard, holders | find_lost_disks(trial, op))))
        cake__violation(trial, "acknowledged",
                        "operation %u at %s from dc-%u is on %d disks, which do not reach that level in shard %u",
                        op->number, cake_consistency_name((cake_consistency_t)op->level), op->center + 1u,
                        __builtin_popcountll(holders), shard->index);
}

/* ---- Majorities -------------------------------------------------------------------------------------------------- */

/* A replica that has arrived after a purge has neither the document nor its tombstone. */
static bool has_reached(const cake__trial_node_t *node, size_t place, cake_hlc_t floor)
{
    const cake__stamp_t *seen = &node->disk.seen[place];
    const bool is_live = seen->hlc != 0 && !seen->is_tombstone && !seen->was_killed;
    return seen->hlc >= floor || (!is_live && node->trial->deleted[place] >= floor);
}

static unsigned count_in_center(const cake__trial_t *trial, const cake__observed_shard_t *shard, uint32_t center)
{
    unsigned count = 0;
    for (unsigned i = 0; i < shard->layout.count; i++)
        count += (shard->layout.members[i].flags & CAKE__MEMBER_CURRENT) != 0 &&
                 trial->nodes[shard->layout.members[i].node_id - 1]->center == center;
    return count;
}

/* Majority 0 is that of all replicas, and majority 1 + d is that of data center d. A data center without a replica uses
 * the majority of all replicas. A lost disk counts as a copy. */
static void check_majority(cake__trial_t *trial, const cake__observed_shard_t *shard, uint32_t key, uint32_t majority)
{
    const size_t place = (size_t)shard->space->number * trial->plan.keys + key;
    const cake_hlc_t floor = *cake__floor_of(trial, majority, place);
    const bool is_local = majority != 0 && count_in_center(trial, shard, majority - 1) > 0;
    unsigned replicas = 0, holders = 0;
    for (unsigned i = 0; i < shard->layout.count; i++) {
        const cake__trial_node_t *node = trial->nodes[shard->layout.members[i].node_id - 1];
        if ((shard->layout.members[i].flags & CAKE__MEMBER_CURRENT) == 0 || (is_local && node->center != majority - 1))
            continue;
        replicas++;
        holders += node->has_lost_disk || has_reached(node, place, floor);
    }
    if (replicas > 0 && 2 * holders <= replicas)
        cake__violation(trial, "majorities",
                        "key %u of %s was acknowledged with timestamp %" PRIx64 ", but only %u of the %u replicas of "
                        "shard %u%s have that write in epoch %" PRIu64,
                        (unsigned)key, shard->space->name, floor, holders, replicas, shard->index,
                        is_local ? " in one data center" : "", shard->layout.epoch);
}

bool cake__do_local_quorums_hold(const cake__trial_t *trial, const cake__observed_shard_t *shard)
{
    return cake__do_levels_hold(trial) && (!shard->had_overdue_member || trial->is_last_round);
}

void cake__check_majorities(cake__trial_t *trial, const cake__observed_shard_t *shard)
{
    const uint32_t keyspace = shard->space->number;
    if (keyspace >= trial->plan.keyspaces || shard->layout.load != 0 || !cake__do_quorums_hold(trial, keyspace))
        return;
    const uint32_t centers = cake__do_local_quorums_hold(trial, shard) ? trial->plan.data_centers : 0;
    for (uint32_t key = 0; key < trial->plan.keys; key++) {
        for (uint32_t majority = 0; majority <= centers && cake__shard_of_key(trial, keyspace, key) == shard;
             majority++)
            check_majority(trial, shard, key, majority);
    }
}

/* ---- Placement --------------------------------------------------------------------------------------------------- */

static bool is_member(const cake__observed_shard_t *shard, const cake__trial_node_t *node)
{
    return cake__layout_find(&shard->layout, node->id) != 0;
}

static unsigned count_shards(const cake__observed_space_t *space, const cake__trial_node_t *node)
{
    unsigned count = 0;
    for (unsigned i = 0; i < space->shard_count; i++)
        count += is_member(&space->shards[i], node);
    return count;
}

/* All nodes have the same capacity. A replica should move to another node if the shard is then spread better over the
 * data centers, or is spread equally well while the loads are more even. With quotas, a replica stays in its data
 * center. */
static const char *find_imbalance(const cake__trial_t *trial, const cake__observed_shard_t *shard,
                                  const cake__trial_node_t *spare)
{
    for (unsigned i = 0; i < shard->layout.count; i++) {
        const cake__trial_node_t *node = trial->nodes[shard->layout.members[i].node_id - 1];
        if (cake__has_quotas(shard->space) && node->center != spare->center)
            continue;
        const unsigned neighbors = count_in_center(trial, shard, node->center) - 1;
        const unsigned new_neighbors = count_in_center(trial, shard, spare->center) - (spare->center == node->center);
        if (new_neighbors < neighbors)
            return "would be spread over more data centers with";
        if (new_neighbors == neighbors && count_shards(shard->space, node) > count_shards(shard->space, spare) + 1)
            return "would be balanced better with";
    }
    return NULL;
}

/* Returns NULL if all is well. *first is the copy with which the other copies are compared. */
static const char *find_defect(const cake__observed_shard_t *shard, const cake__trial_node_t *node,
                               const cake__held_t **first)
{
    const cake__store_shard_t *local = cake__shard_named(node->store, cake__slice_str(shard->name));
    if (local == NULL || local->layout.epoch != shard->layout.epoch ||
        node->store->sharding->stored_version != node->store->sharding->version)
        return "has an old layout on";
    if (!is_member(shard, node))
        return cake__shard_has_copy(local) ? "still has a copy on" : find_imbalance(node->trial, shard, node);
    if (!cake__shard_is_local(local))
        return "is not served by its member,";
    *first = *first != NULL ? *first : local->held;
    if (cake__context_hash(cake__keyspace_context(local->held)) != cake__context_hash(cake__keyspace_context(*first)))
        return "has another causal context on";
    return cake_orswot_fingerprint(local->held->set) != cake_orswot_fingerprint((*first)->set)
               ? "has another fingerprint on"
               : NULL;
}

static bool is_placed(cake__trial_t *trial, const cake__observed_shard_t *shard, char *why, size_t size)
{
    const cake__layout_t *layout = &shard->layout;
    const cake__held_t *first = NULL;
    bool is_complete = layout->phase == CAKE__SHARD_STABLE &&
                       layout->count == cake__min_u64(shard->space->replicas, cake__member_count(trial));
    for (unsigned i = 0; i < layout->count; i++)
        is_complete &= layout->members[i].flags == CAKE__MEMBER_CURRENT &&
                       !trial->nodes[layout->members[i].node_id - 1]->is_out_of_service;
    if (!is_complete) {
        snprintf(why, size, "shard %u of %s is moving or lacks a replica", shard->index, shard->space->name);
        return false;
    }
    for (uint32_t center = 0; cake__has_quotas(shard->space) && center < trial->plan.data_centers; center++) {
        const unsigned count = count_in_center(trial, shard, center);
        if (count == shard->space->quotas[center])
            continue;
        snprintf(why, size, "shard %u of %s has %u replicas in dc-%u instead of %u", shard->index, shard->space->name,
                 count, (unsigned)center + 1, shard->space->quotas[center]);
        return false;
    }
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        const char *defect = find_defect(shard, node, &first);
        if (defect == NULL)
            continue;
        snprintf(why, size, "shard %u of %s %s node %u", shard->index, shard->space->name, defect, node->id);
        return false;
    }
    return true;
}

void cake__expect_counts(const cake__trial_t *trial, cake__observed_space_t *space,
                         const cake__planned_keyspace_t *counts)
{
    space->replicas = counts->replicas;
    memset(space->quotas, 0, sizeof space->quotas);
    for (const cake__quota_t *quota = counts->quotas; quota < counts->quotas + counts->quota_count; quota++) {
        CAKE__MEMBERS_FOR_EACH(node, trial)
        {
            if (strcmp(node->data_center, quota->data_center) == 0)
                space->quotas[node->center] = quota->replicas;
        }
    }
}

/* Takes the replica counts from the plan, and returns whether every change and every deletion has finished. */
static bool have_changes_ended(cake__trial_t *trial, char *why, size_t size)
{
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        for (const cake__sharded_t *keyspace = node->store->sharded; keyspace != NULL; keyspace = keyspace->next) {
            for (uint32_t i = 0; i < trial->shards->space_count; i++) {
                cake__observed_space_t *space = &trial->shards->spaces[i];
                if (strcmp(space->shards[0].name, keyspace->shards[0].name) == 0)
                    cake__expect_counts(trial, space, &keyspace->definition);
            }
            const bool can_resize = keyspace->definition.replicas <= cake__member_count(trial);
            if (!cake__sharded_is_deleted(keyspace) && !(keyspace->definition.is_resizing && can_resize))
                continue;
            snprintf(why, size, "node %u has not finished the change of keyspace %.32s", node->id,
                     keyspace->definition.name);
            return false;
        }
    }
    return true;
}

bool cake__are_shards_placed(cake__trial_t *trial, char *why, size_t size)
{
    if (trial->shards != NULL && trial->shards->has_changes && !have_changes_ended(trial, why, size))
        return false;
    CAKE__OBSERVED_SHARDS_FOR_EACH(shard, trial)
    {
        if (!is_placed(trial, shard, why, size))
            return false;
    }
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        if (cake__forwarding_is_idle(node->store))
            continue;
        snprintf(why, size, "node %u is still forwarding requests", node->id);
        return false;
    }
    return true;
}

static int on_row(void *is_found, const cake_row_t *row)
{
    *(bool *)is_found = true;
    return 0;
}

typedef struct {
    cake_slice_t shard;
    bool is_found;
} search_t;

/* The name of a shard's meta is a prefix and the name of the shard. */
static int on_meta(void *arg, cake_slice_t name, cake_slice_t value)
{
    search_t *search = arg;
    const size_t len = search->shard.len;
    search->is_found |=
        name.len > len && memcmp((const char *)name.data + name.len - len, search->shard.data, len) == 0;
    return 0;
}

void cake__check_no_foreign_shard(cake__trial_node_t *node)
{
    const cake__disk_t *disk = &node->disk;
    CAKE__OBSERVED_SHARDS_FOR_EACH(shard, node->trial)
    {
        search_t search = {.shard = cake__slice_str(shard->name)};
        int err = 0;
        for (unsigned lane = 0; !is_member(shard, node) && err == 0 && lane < disk->lane_count; lane++) {
            cake_storage_t *storage = disk->lanes[lane];
            err = storage->ops->metadata(storage, search.shard, on_row, &search.is_found);
            if (err == 0)
                err =
                    storage->ops->metas(storage, disk->rows != NULL ? lane : 0, cake__slice_str(""), on_meta, &search);
        }
        if (err != 0)
            cake__violation(node->trial, "storage", "node %u cannot read its disk: %s", node->id, cake_err_name(err));
        if (search.is_found)
            cake__violation(node->trial, "placement",
                            "node %u is no replica of shard %u of %s, but has rows or metas of it", node->id,
                            shard->index, shard->space->name);
    }
}

/* ---- Forwarding -------------------------------------------------------------------------------------------------- */

void cake__check_forwarded_order(cake__trial_t *trial)
{
    for (uint32_t i = 0; trial->shards != NULL && i < trial->op_count; i++) {
        const cake__op_t *op = trial->ops[i];
        for (uint32_t k = i + 1; op->err == CAKE_EUNCERTAIN && op->first_stamp != 0 && k < trial->op_count; k++) {
            const cake__op_t *later = trial->ops[k];
            if (later->kind <= CAKE__OP_DEL && later->node == op->node && later->starts == op->starts &&
                later->issued_ns > op->done_ns && later->timestamp != 0 && later->timestamp < op->first_stamp)
                cake__violation(trial, "forwarding",
                                "operation %u of node %u has landed with timestamp %" PRIx64
                                ", but the later operation %u has %" PRIx64,
                                op->number, op->node_id, op->first_stamp, later->number, later->timestamp);
        }
    }
}

static bool has_later_write(const cake__trial_t *trial, const cake__op_t *part, uint32_t item)
{
    const size_t place = cake__place(part, item);
    for (uint32_t i = 0; i < trial->node_count; i++) {
        const cake__disk_t *disk = &trial->nodes[i]->disk;
        const cake_hlc_t before = i < part->disk_count && item == 0 ? part->seen_by[i].hlc : 0;
        if (cake__max_u64(disk->seen[place].hlc, disk->erased[place].hlc) > before)
            return true;
    }
    return false;
}

void cake__check_part_replaced(cake__trial_t *trial, const cake__op_t *part)
{
    for (uint32_t item = 0; !part->was_seen && cake__do_levels_hold(trial) && item < part->count; item++) {
        if (!has_later_write(trial, part, item))
            cake__violation(trial, "acknowledged", "operation %u of an acknowledged split write is on no disk",
                            part->number);
    }
}
