/* Checker "convergence": once everything is mended all replicas are equal, in their contexts, their sets and every row
 * of their disks. Each key shows the greatest write that was ever durable on a disk that is still there (the model's
 * theorem and I1). So no acknowledged write is missing, and nothing that was deleted is back.
 *
 * An exception: others may have heard of a delete whose only disk was lost then. What a repair has killed because of it
 * stays away. */
#include "sim/sim.h"
#include "sim/workloads/store_shards.h"
#include "sim/waivers.h"
#include "store/catching_up/want.h"
#include "store/documents/clearing.h"
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/replicas/peers.h"
#include "store/writing/write.h"

#include <stdio.h>

static bool is_quiet(const cake_store_t *store)
{
    const cake__expiry_t *expiry = store->expiry; /* what is over stays in the set until the next tick */
    bool is_ending = expiry->count > 0 && expiry->deadlines[0].at / 2 <= cake__wall_ms(store->env);
    return !is_ending && cake__list_is_empty(&store->writing->calls) && store->wants->pulls_running == 0 &&
           cake__list_is_empty(&store->wants->sources) && cake__list_is_empty(&store->clearings->burying);
}

/* A node that was stopped and removed still counts until the failure detector declares it dead. */
static bool counts_removed_node(const cake_store_t *store)
{
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (!peer->is_replica && peer->has_store && cake__peer_has_vote(peer))
            return true;
    }
    return false;
}

bool cake__is_converged(cake__trial_t *trial, char *why, size_t size)
{
    const cake_store_t *first = cake__first_member(trial)->store;
    for (uint32_t i = 0; i < trial->op_count; i++) {
        if (trial->ops[i]->state != CAKE__OP_PENDING)
            continue;
        snprintf(why, size, "operation %u has not completed",
                 (unsigned)i); /* on a slow host it may not even have begun */
        return false;
    }
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        if (node->state != CAKE__IS_UP) {
            snprintf(why, size, "node %u is not up", (unsigned)node->id);
            return false;
        }
        if (!cake__node_is_ready(node)) {
            snprintf(why, size, "node %u %s", (unsigned)node->id,
                     node->store->is_joined ? "does not know all replicas" : "has not joined");
            return false;
        }
        if (counts_removed_node(node->store)) {
            snprintf(why, size, "node %u counts a node that is no replica", (unsigned)node->id);
            return false;
        }
        if (node->store->is_alone) {
            snprintf(why, size, "node %u has not reached a majority of the replicas", (unsigned)node->id);
            return false;
        }
        if (node->store->documents->digest != first->documents->digest) {
            snprintf(why, size, "the causal contexts of nodes %u and %u differ",
                     (unsigned)cake__first_member(trial)->id, (unsigned)node->id);
            return false;
        }
        if (!is_quiet(node->store)) {
            snprintf(why, size, "node %u still has writes, expirations or sessions in progress", (unsigned)node->id);
            return false;
        }
    }
    return cake__are_shards_placed(trial, why, size);
}

bool cake__are_tombstones_gone(cake__trial_t *trial, char *why, size_t size)
{
    for (uint32_t i = 0; i < trial->node_count; i++) {
        const cake__trial_node_t *node = trial->nodes[i];
        cake__held_t *keyspace;
        for (size_t cursor = 0; (keyspace = cake__map_next(&node->store->documents->keyspaces, &cursor)) != NULL;) {
            uint64_t count = cake_orswot_tombstones(keyspace->set);
            if (count == 0 || (keyspace->is_unlisted && keyspace->shard == NULL))
                continue;
            snprintf(why, size, "node %u still has %llu tombstones in %s", (unsigned)node->id,
                     (unsigned long long)count, keyspace->name);
            return false;
        }
    }
    return true;
}

/* An erased copy of a shard has been handed over. Its writes can then be lost with another disk, unless a quorum has
 * acknowledged them or a later write. */
static bool must_survive(const cake__trial_t *trial, size_t at, const cake__stamp_t *erased)
{
    const bool has_losses =
        cake__has_lost_disks(trial) || (cake__has_operator_workload(trial) && trial->result->forgotten > 0);
    return !has_losses || (erased->hlc <= *cake__floor_of(trial, 0, at) &&
                           trial->shards->spaces[at / trial->plan.keys].fewest_replicas > 1 && !trial->was_taken_over);
}

static cake__stamp_t greatest(const cake__trial_t *trial, size_t at)
{
    cake__stamp_t most = {0};
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        const cake__stamp_t *seen = &node->disk.seen[at];
        if (cake__stamp_is_above(seen, &most))
            most = *seen;
        const cake__stamp_t *erased = &node->disk.erased[at];
        if (cake__stamp_is_above(erased, &most) && must_survive(trial, at, erased))
            most = *erased;
    }
    return most;
}

static bool is_same(const cake__stamp_t *a, const cake__stamp_t *b)
{
    return a->hlc == b->hlc && a->dot.actor == b->dot.actor && a->dot.seq == b->dot.seq &&
           a->is_tombstone == b->is_tombstone && a->op == b->op;
}

static void check_key(cake__trial_t *trial, cake__trial_node_t *node, uint32_t keyspace, uint32_t key,
                      cake__counted_t *counted)
{
    size_t place = (size_t)keyspace * trial->plan.keys + key;
    cake__stamp_t most = greatest(trial, place), row;
    bool has_row = cake__disk_row(&node->disk, keyspace, key, &row);
    char text[64];
    cake__key_text(trial, key, text);
    counted->live += has_row && !row.is_tombstone;
    counted->tombstones += has_row && row.is_tombstone;
    bool is_dead = most.hlc == 0 || most.is_tombstone || trial->deleted[place] > most.hlc;
    if (has_row ? is_same(&row, &most) : is_dead)
        return;
    if (has_row && !row.is_tombstone && most.is_tombstone)
        cake__violation(
            trial, "resurrection",
            "deleted key %u/%s reappeared on node %u with timestamp %llx (operation %u); it was deleted at %llx",
            (unsigned)keyspace, text, node->id, (unsigned long long)row.hlc, row.op, (unsigned long long)most.hlc);
    else
        cake__violation(trial, "convergence", "key %u/%s on node %u is %s at %llx, but the latest write is %s at %llx",
                        (unsigned)keyspace, text, node->id,
                        !has_row           ? "absent"
                        : row.is_tombstone ? "deleted"
                                           : "live",
                        (unsigned long long)(has_row ? row.hlc : 0), most.is_tombstone ? "a delete" : "a put",
                        (unsigned long long)most.hlc);
}

/* What all nodes must say alike. */
typedef struct {
    uint64_t fingerprint;
    cake_keyspace_info_t infos[CAKE__TRIAL_KEYSPACES_MAX];
} shown_t;

static void check_stats(cake__trial_t *trial, cake__trial_node_t *node, uint64_t live, uint64_t *fingerprint)
{
    cake_store_stats_t stats;
    int err = cake_store_stats(node->store, &stats);
    live += cake__kinds_live(node) + cake__redis_live(node);
    if (err != 0 || (trial->options.workload == NULL && stats.live != live))
        cake__violation(trial, "convergence", "node %u counts %llu documents, but its disk has %llu", node->id,
                        (unsigned long long)stats.live, (unsigned long long)live);
    *fingerprint = stats.fingerprint;
    if (stats.replicas != cake__member_count(trial))
        cake__violation(trial, "convergence", "node %u counts %llu replicas instead of %u", node->id,
                        (unsigned long long)stats.replicas, (unsigned)cake__member_count(trial));
    if (stats.sessions_running != 0)
        cake__violation(trial, "convergence", "node %u has sessions that never finish", node->id);
}

/* Asks for the node's keyspaces first, then counts rows: tombstones may go meanwhile. */
static void check_node(cake__trial_t *trial, cake__trial_node_t *node, shown_t *shown)
{
    uint64_t live = 0;
    cake__ask_keyspaces(node, shown->infos);
    for (uint32_t keyspace = 0; keyspace < trial->plan.keyspaces; keyspace++) {
        cake__counted_t counted = {0};
        for (uint32_t key = 0; key < trial->plan.keys; key++) {
            if (cake__is_replica_of_key(node, keyspace, key))
                check_key(trial, node, keyspace, key, &counted);
        }
        cake__check_keyspace(node, keyspace, &shown->infos[keyspace], &counted);
        live += counted.live;
    }
    cake__check_no_foreign_shard(node);
    check_stats(trial, node, live, &shown->fingerprint);
}

/* Names a live record of one node that the other lacks, if there is one. */
static void name_difference(const cake__trial_node_t *node, const cake__trial_node_t *other)
{
    cake__held_t *ours, *theirs;
    cake_record_t record, same;
    for (size_t at = 0; (ours = cake__map_next(&node->store->documents->keyspaces, &at)) != NULL;) {
        cake_orswot_cursor_t cursor = {0};
        bool has_keyspace = cake__keyspace_find(other->store, cake__slice_str(ours->name), false, &theirs) == 0;
        while (has_keyspace && cake_orswot_next(ours->set, &cursor, &record, 1) == 1) {
            bool is_live = cake_orswot_get(theirs->set, &record.id, &same) && !same.is_tombstone;
            if (!record.is_tombstone && !(is_live && cake__dot_equal(same.dot, record.dot)))
                cake__violation(
                    node->trial, "convergence", "row %08x of %s is live on node %u at %llx, but not on node %u",
                    cake__trace_id(&record.id), ours->name, node->id, (unsigned long long)record.hlc, other->id);
        }
    }
}

static bool has_written_since(cake__trial_t *trial, uint64_t digest)
{
    bool has_written = false;
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        has_written |= node->store->documents->digest != digest;
    }
    return has_written;
}

/* A slow simulated disk can prolong the checks until a node compacts a counter in the background. The nodes differ
 * until that write has been replicated, so the comparison is skipped in that case. */
void cake__check_final(cake__trial_t *trial)
{
    shown_t first = {0};
    const cake__trial_node_t *first_node = cake__first_member(trial);
    const uint64_t digest = first_node->store->documents->digest;
    cake__check_forwarded_order(trial);
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        shown_t shown = {0};
        check_node(trial, node, &shown);
        if (cake__waive(trial, "unchecked-replica", trial->kinds != NULL && has_written_since(trial, digest)))
            continue;
        cake__check_peers(node);
        first = node == first_node ? shown : first;
        bool are_equal = shown.fingerprint == first.fingerprint;
        for (uint32_t keyspace = 0; keyspace < trial->plan.keyspaces; keyspace++)
            are_equal &= shown.infos[keyspace].fingerprint == first.infos[keyspace].fingerprint;
        if (are_equal)
            continue;
        name_difference(first_node, node);
        name_difference(node, first_node);
        cake__violation(trial, "convergence", "the fingerprints of nodes %u and %u differ", first_node->id, node->id);
    }
}

/* Once the sets have dropped their tombstones, no disk has one either. */
void cake__check_purged(cake__trial_t *trial)
{
    for (uint32_t i = 0; i < trial->node_count; i++) {
        for (uint32_t at = 0; at < trial->plan.keyspaces * trial->plan.keys; at++) {
            cake__stamp_t row;
            if (cake__disk_row(&trial->nodes[i]->disk, at / trial->plan.keys, at % trial->plan.keys, &row) &&
                row.is_tombstone)
                cake__violation(trial, "tombstones",
                                "node %u purged the tombstone of key %u, but its disk still has it",
                                trial->nodes[i]->id, (unsigned)(at % trial->plan.keys));
        }
    }
}

bool cake__may_lose_writes(const cake__trial_t *trial)
{
    bool may_have_met = trial->result->joins > 0 && trial->result->partitions > 0; /* new nodes, cut off: a cluster */
    return may_have_met || cake__has_lost_disks(trial) || trial->was_taken_over || trial->was_tomorrow ||
           cake__may_have_removed_node(trial);
}

/* Deltas are enough, and no repair is needed (the model's strict runs), unless a disk is lost or taken for lost, a node
 * is forgotten or new, a shard moves, or a day has passed at once. If hole_age_ms is short, any fault can leave a hole
 * that stops delaying purges. */
void cake__check_strict(cake__trial_t *trial)
{
    const bool may_have_aged_hole =
        trial->plan.hole_age_ms * CAKE_NS_PER_MS < cake__world_now_ns(trial->world) && cake__has_had_any_fault(trial);
    const bool is_strict = !may_have_aged_hole && trial->result->joins == 0 && !cake__may_have_removed_node(trial) &&
                           !cake__has_lost_disks(trial) && !trial->was_tomorrow && trial->shards == NULL;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        uint64_t repairs = trial->nodes[i]->store->stats.repairs_finished;
        if (repairs > 0 && !cake__waive(trial, "unchecked-repairs", !is_strict))
            cake__violation(trial, "strict", "node %u needed %llu repair sessions although no data was lost",
                            trial->nodes[i]->id, (unsigned long long)repairs);
    }
}
