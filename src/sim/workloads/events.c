/* What happens in scenes. Each function is one event, or a few that have to follow each other closely. */
#include "sim/chaos.h"
#include "sim/workloads/scenes.h"
#include "store/replicas/peers.h"
#include "store/replicas/removal.h"

#include <stdio.h>

#define LONG_MS         1000000u /* gossip remembers the dead for 900,000 ms */
#define AHEAD_MS        INT64_C(7200000)
#define DUPLICATES_MOST 24u

static uint64_t below(cake__trial_t *trial, uint64_t bound)
{
    return cake__scene_below(trial, bound);
}

/* The nodes from a drawn one on. */
static cake__trial_node_t *node_at(const cake__trial_t *trial, uint64_t turn)
{
    return trial->nodes[turn % trial->node_count];
}

static void crash(cake__trial_node_t *node, cake__crash_t how)
{
    if (node->state != CAKE__IS_UP)
        return;
    node->trial->result->crashes++;
    cake__node_crash(node, how);
}

/* ---- the net ------------------------------------------------------------------------------------------------------*/

static void cut_sides(cake__trial_t *trial)
{
    cake__world_heal(trial->world);
    for (uint32_t a = 0; a < trial->node_count; a++) {
        for (uint32_t b = 0; b < a; b++) {
            if (trial->scenes->nodes[a].side != trial->scenes->nodes[b].side)
                cake__world_cut_both(trial->world, cake__host_number(trial->nodes[a]->host),
                                     cake__host_number(trial->nodes[b]->host), true);
        }
    }
}

/* bits: who is on the other side. */
static void split(cake__trial_t *trial, uint64_t bits)
{
    bits &= (UINT64_C(1) << trial->node_count) - 1;
    trial->result->partitions += bits != 0;
    cake__note(trial, bits != 0 ? "the network splits (%llx)" : "the network is healed (%llx)",
               (unsigned long long)bits);
    for (uint32_t i = 0; i < trial->node_count; i++)
        trial->scenes->nodes[i].side = bits >> i & 1;
    cut_sides(trial);
}

static void heal(cake__trial_t *trial)
{
    split(trial, 0);
}

/* Not while seeds that have lost their disks still join: apart from the others they would begin a new cluster. */
static void split_somehow(cake__trial_t *trial)
{
    for (uint32_t i = 0; i < trial->scenes->seeds; i++) {
        if (trial->nodes[i]->state == CAKE__IS_UP && trial->scenes->nodes[i].known != NULL)
            return;
    }
    split(trial, below(trial, UINT64_C(1) << trial->node_count));
}

/* Some are dead, others do not see each other, until gossip has forgotten them. */
static void wait_long(cake__trial_t *trial)
{
    if (trial->scenes->is_long_over || trial->plan.forget_after_ms > 0)
        return;
    trial->scenes->is_long_over = true;
    for (uint32_t i = 0; i < trial->scenes->seeds && i < (trial->node_count - 1) / 2; i++)
        crash(trial->nodes[i], CAKE__CRASH_DRAWN);
    split_somehow(trial);
    cake__note(trial, "the partition lasts for a long time");
    cake__world_run_for(trial->world, (LONG_MS + below(trial, 100000)) * CAKE_NS_PER_MS);
    heal(trial);
    cake__scene_await(trial, "a long partition");
}

static bool bring_all(cake__trial_t *trial)
{
    heal(trial);
    for (uint32_t i = 0; i < trial->node_count; i++)
        cake__scene_start(trial->nodes[i]);
    cake__scene_await(trial, "all nodes started");
    return !cake__has_failed(trial);
}

/* ---- processes and machines ---------------------------------------------------------------------------------------*/

/* Starts nodes one by one, in a drawn order, but the first ones last. */
static void start_some(cake__trial_t *trial, uint32_t count, uint32_t first)
{
    uint64_t turn = below(trial, trial->node_count);
    for (uint32_t round = 0; round < 2; round++) {
        for (uint32_t i = 0; i < trial->node_count && count > 0; i++) {
            cake__trial_node_t *node = node_at(trial, turn + i);
            if ((node->id <= first) != (round == 1) || node->state != CAKE__IS_DOWN)
                continue;
            cake__scene_start(node);
            cake__scene_pass(trial, below(trial, 1500));
            count--;
        }
    }
}

static void fail_power(cake__trial_t *trial)
{
    uint32_t majority = trial->node_count / 2 + 1;
    cake__note(trial, "the power fails everywhere");
    for (uint32_t i = 0; i < trial->node_count; i++)
        crash(trial->nodes[i], CAKE__CRASH_SILENT);
    cake__world_run_for(trial->world, (1 + below(trial, 30)) * CAKE__SECOND_NS);
    uint32_t count = majority + (uint32_t)below(trial, trial->node_count - majority + 1);
    start_some(trial, count, below(trial, 2) == 0 ? 0 : trial->scenes->seeds);
    cake__scene_await(trial, "a power failure");
}

static void crash_or_start(cake__trial_t *trial)
{
    cake__trial_node_t *node = node_at(trial, below(trial, trial->node_count));
    if (node->state == CAKE__IS_UP)
        crash(node, CAKE__CRASH_DRAWN);
    else
        cake__scene_start(node);
}

/* A process dies, and starts again where nobody tells it the time. */
static void start_alone(cake__trial_t *trial)
{
    cake__trial_node_t *node = node_at(trial, below(trial, trial->node_count));
    crash(node, CAKE__CRASH_DRAWN);
    split(trial, UINT64_C(1) << (node->id - 1));
    cake__scene_start(node);
    if (node->state == CAKE__IS_UP)
        cake__scene_ask(node, CAKE__OP_PUT, CAKE_NONE);
}

/* Whether it is with more than half of the nodes. Otherwise a duplicate may take its place. */
static bool is_with_most(const cake__trial_node_t *node)
{
    const cake__trial_t *trial = node->trial;
    uint32_t count = 1;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        const cake__trial_node_t *other = trial->nodes[i];
        const cake__peer_t *peer = other->state == CAKE__IS_UP ? cake__peer_find(other->store, node->id) : NULL;
        count += peer != NULL && cake__peer_is_there(peer);
    }
    return 2 * count > trial->node_count;
}

/* The process stands still. */
static void hold(cake__trial_node_t *node)
{
    node->waiting++;
    node->pauses++;
    node->is_paused = true;
    cake__note_of(node, CAKE__MARK_EVENT, "is paused");
    cake__host_pause(node->host);
}

static void release(cake__trial_node_t *node)
{
    node->waiting--;
    node->is_paused = false;
    cake__note_of(node, CAKE__MARK_EVENT, "resumes");
    cake__host_resume(node->host);
}

/* Somebody starts the same node again and again on another machine, which is refused each time. Then the first one
 * stands still for a moment. */
static void double_often(cake__trial_t *trial)
{
    cake__trial_node_t *node = node_at(trial, below(trial, trial->node_count));
    if (!cake__scene_is_strong(node) || trial->impostor != NULL || trial->node_count == 1 || !is_with_most(node))
        return;
    for (uint64_t count = 1 + below(trial, DUPLICATES_MOST); count > 0; count--) {
        cake__node_impersonate(node);
        cake__world_run_for(trial->world, 5 * CAKE__SECOND_NS);
        cake__impostor_end(trial);
    }
    hold(node);
    cake__world_run_for(trial->world, 300 * CAKE_NS_PER_MS);
    cake__node_impersonate(node);
    cake__world_run_for(trial->world, below(trial, 1700) * CAKE_NS_PER_MS);
    release(node);
    cake__world_run_for(trial->world, 15 * CAKE__SECOND_NS);
    cake__impostor_end(trial);
    cake__scene_await(trial, "a duplicate node was rejected");
}

/* Until no client waits for an answer. */
static void be_quiet(cake__trial_t *trial)
{
    for (uint32_t i = 0; i < trial->op_count && !cake__has_failed(trial); i++) {
        while (trial->ops[i]->state == CAKE__OP_PENDING && !cake__has_failed(trial))
            cake__world_run_for(trial->world, 10 * CAKE_NS_PER_MS);
    }
}

/* ---- disks --------------------------------------------------------------------------------------------------------*/

/* Gracefully: then the others hear that it has left, and do not look for it. */
static void stop(cake__trial_node_t *node)
{
    if (node->state != CAKE__IS_UP)
        return;
    node->trial->result->stops++;
    cake__node_leave(node);
    for (int i = 0; i < 300 && node->state != CAKE__IS_DOWN; i++)
        cake__world_run_for(node->trial->world, 100 * CAKE_NS_PER_MS);
}

static void lose_disk(cake__trial_node_t *node, bool is_graceful)
{
    cake__trial_t *trial = node->trial;
    if (is_graceful)
        stop(node);
    crash(node, CAKE__CRASH_DRAWN);
    if (node->state != CAKE__IS_DOWN)
        return;
    cake__note_of(node, CAKE__MARK_DEATH, "its disk is lost");
    trial->result->disk_losses++;
    cake__disk_lose(&node->disk);
    node->has_lost_disk = true;
    node->write_floor = 0;
    cake__scene_weaken(node);
    cake__scene_of(node)->lost_ns = cake__world_now_ns(trial->world);
}

/* The only seed has none itself, so with an empty disk it would begin a new cluster, as it is told to. */
static bool may_lose_disk(const cake__trial_node_t *node)
{
    bool is_only_seed = node->trial->scenes->seeds == 1 && node->id == 1;
    return !cake__scene_of(node)->is_weak && !is_only_seed && !node->disk.is_full && cake__scene_room(node->trial) > 0;
}

/* Some nodes at once, half of the time the seeds. They start again, empty. */
static void lose_disks(cake__trial_t *trial)
{
    uint64_t count = 1 + below(trial, 3), first = below(trial, trial->node_count);
    bool is_graceful = below(trial, 2) == 0;
    if (trial->scenes->seeds > 0 && below(trial, 2) == 0) {
        count = trial->scenes->seeds;
        first = 0;
    }
    for (uint64_t i = 0; i < count; i++) {
        if (may_lose_disk(node_at(trial, first + i)))
            lose_disk(node_at(trial, first + i), is_graceful);
    }
    if (below(trial, 2) == 0)
        cake__scene_pass(trial, below(trial, 20000));
    for (uint64_t i = 0; i < count; i++)
        cake__scene_start(node_at(trial, first + i));
}

/* A disk is lost between the answer and the moment in which the write has enough of them. In half of the cases its node
 * is there then, with a new disk that is slow. */
static void lose_answered(cake__trial_t *trial)
{
    uint64_t turn = below(trial, trial->node_count);
    cake__trial_node_t *node = node_at(trial, turn), *other = node_at(trial, turn + 1),
                       *next = node_at(trial, turn + 2);
    uint64_t alone = UINT64_C(1) << (node->id - 1);
    if (trial->node_count < 4 || !cake__scene_is_strong(node) || !cake__scene_is_strong(other) || !may_lose_disk(other))
        return;
    split(trial, alone | UINT64_C(1) << (other->id - 1));
    const cake__op_t *op = cake__scene_ask(node, CAKE__OP_PUT, CAKE_QUORUM);
    cake__world_run_for(trial->world, (1 + below(trial, 300)) * CAKE_NS_PER_MS);
    lose_disk(other, false);
    split(trial, alone);
    cake__scene_start(other);
    cake__world_run_for(trial->world, below(trial, cake__min_u64(8000, trial->plan.timeout_ms / 2)) * CAKE_NS_PER_MS);
    alone |= UINT64_C(1) << (next->id - 1);
    if (other->state == CAKE__IS_UP && below(trial, 2) == 0) {
        alone |= UINT64_C(1) << (other->id - 1);
        cake__hang_disk_for(other, 1 + below(trial, 3000));
    }
    split(trial, alone);
    while ((op->state == CAKE__OP_PENDING || cake__host_is_disk_hung(other->host)) && !cake__has_failed(trial))
        cake__world_run_for(trial->world, 10 * CAKE_NS_PER_MS);
}

/* A live document that all replicas have. */
static bool draw_document(cake__trial_t *trial, uint32_t *keyspace, uint32_t *key)
{
    char why[160];
    uint32_t places = trial->plan.keyspaces * trial->plan.keys;
    uint64_t first = below(trial, places);
    for (int second = 0; second < 30 && !cake__is_converged(trial, why, sizeof why); second++)
        cake__world_run_for(trial->world, CAKE__SECOND_NS);
    if (!cake__is_converged(trial, why, sizeof why))
        return false; /* cake__settle() says whether it may take so long */
    for (uint32_t i = 0; i < places; i++) {
        cake__stamp_t row;
        *keyspace = (uint32_t)((first + i) % places) / trial->plan.keys;
        *key = (uint32_t)((first + i) % places) % trial->plan.keys;
        if (cake__disk_row(&trial->nodes[0]->disk, *keyspace, *key, &row) && !row.is_tombstone)
            return true;
    }
    return false;
}

/* While a node catches up, another one loses a row, which the rest has. That does not go with the first one. */
static void lose_row(cake__trial_t *trial)
{
    uint64_t turn = below(trial, trial->node_count);
    cake__trial_node_t *node = node_at(trial, turn), *other = node_at(trial, turn + 1);
    uint32_t keyspace, key;
    if (!bring_all(trial) || trial->node_count < 3 || !may_lose_disk(node) || !cake__scene_is_strong(other))
        return;
    be_quiet(trial);
    if (!draw_document(trial, &keyspace, &key))
        return;
    lose_disk(node, below(trial, 2) == 0);
    cake__disk_damage(&other->disk, keyspace, key);
    cake__scene_start(node);
    uint64_t until_ns = cake__world_now_ns(trial->world) + 60 * CAKE__SECOND_NS;
    while (!cake__scene_does_count(node) && cake__world_now_ns(trial->world) < until_ns)
        cake__world_run_for(trial->world, 100 * CAKE_NS_PER_MS);
    if (!cake__scene_does_count(node))
        cake__violation(trial, "returns", "node %u does not catch up while another node lacks a row", node->id);
    else
        cake__verify_lost(other, keyspace, key);
}

/* A disk is full for long, while others need this node, or not. */
static void fill_or_empty_disk(cake__trial_t *trial)
{
    cake__trial_node_t *node = node_at(trial, below(trial, trial->node_count));
    bool may_be_full = cake__scene_is_strong(node) && cake__scene_room(trial) > 0;
    if (!node->disk.is_full && !may_be_full)
        return;
    node->disk.is_full = !node->disk.is_full;
    cake__note_of(node, CAKE__MARK_EVENT, node->disk.is_full ? "its disk is full" : "its disk has free space again");
}

/* ---- moving -------------------------------------------------------------------------------------------------------*/

/* Whether all that run know the address that this node has now. */
static bool is_found(const cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    bool is_known = true;
    for (uint32_t i = 0; i < trial->node_count && is_known; i++) {
        cake__trial_node_t *other = trial->nodes[i];
        cake_member_t *members = NULL;
        size_t count = 0;
        if (other->state != CAKE__IS_UP)
            continue;
        other->waiting++;
        int err = cake_node_members(other->node, &members, &count);
        other->waiting--;
        is_known = false;
        for (size_t k = 0; err == 0 && k < count; k++)
            is_known |= members[k].node_id == node->id && strcmp(members[k].address, node->address) == 0;
        cake_members_free(members);
    }
    return is_known;
}

/* A node starts again with its disk, but at another address, in another data centre, or both. If nodes know only a few
 * others, nobody else is away meanwhile: two that have both moved could not find each other. */
static void move(cake__trial_t *trial)
{
    cake__trial_node_t *node = node_at(trial, below(trial, trial->node_count));
    uint32_t centers = trial->plan.data_centers;
    bool changes_center = centers > 1 && below(trial, 3) != 0;
    bool changes_address = !changes_center || below(trial, 2) == 0;
    bool has_few = trial->scenes->seeds > 0;
    if ((has_few && !bring_all(trial)) || !cake__scene_is_strong(node) ||
        (changes_center && cake__scene_room(trial) == 0))
        return;
    crash(node, CAKE__CRASH_DRAWN);
    if (changes_address)
        cake__node_move(node);
    if (changes_center) {
        cake__scene_leave_center(node);
        cake__node_place(node, (node->center + 1 + (uint32_t)below(trial, centers - 1)) % centers);
        cake__scene_weaken(node);
    }
    cake__note_of(node, CAKE__MARK_EVENT, "moves to %s in %s", node->address, node->data_center);
    cut_sides(trial);
    cake__scene_start(node);
    for (int second = 0; has_few && changes_address && !cake__has_failed(trial) && !is_found(node); second++) {
        if (second == 60)
            cake__violation(trial, "returns", "node %u moved, but some nodes still do not know a minute later",
                            node->id);
        cake__scene_pass(trial, 1000);
    }
}

/* ---- forgetting ---------------------------------------------------------------------------------------------------*/

/* Whether no node that runs counts this one; or, with is_dead, takes it for alive. */
static bool is_out_for_all(const cake__trial_node_t *node, bool is_dead)
{
    const cake__trial_t *trial = node->trial;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        if (trial->nodes[i]->state != CAKE__IS_UP)
            continue;
        const cake__peer_t *peer = cake__peer_find(trial->nodes[i]->store, node->id);
        if (peer != NULL && (is_dead ? cake__peer_is_there(peer) : peer->is_replica))
            return false;
    }
    return true;
}

static bool await_out(const cake__trial_node_t *node, bool is_dead)
{
    cake__trial_t *trial = node->trial;
    for (int second = 0; second < 60 && !cake__has_failed(trial); second++) {
        if (is_out_for_all(node, is_dead))
            return true;
        cake__scene_pass(trial, 1000);
    }
    cake__violation(trial, "forgetting", "node %u is %s, but some nodes still do not know a minute later", node->id,
                    is_dead ? "dead" : "removed");
    return false;
}

/* All nodes start again, with room on their disks. */
static void restart_all(cake__trial_t *trial)
{
    for (uint32_t i = 0; i < trial->node_count; i++)
        trial->nodes[i]->disk.is_full = false;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        if (trial->nodes[i]->state != CAKE__IS_UP)
            continue;
        crash(trial->nodes[i], CAKE__CRASH_DRAWN);
        cake__scene_start(trial->nodes[i]);
    }
}

static int ask_to_forget(cake__trial_node_t *by, const cake__trial_node_t *node)
{
    by->waiting++;
    int err = cake__store_remove(by->store, node->id);
    by->waiting--;
    cake__note_of(by, CAKE__MARK_EVENT, "removes node %u: %s", node->id, err == 0 ? "ok" : cake_err_name(err));
    return err;
}

/* In some runs the disks are full just then. What was said to be forgotten stays so; otherwise it is said again. */
static void forget(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    uint64_t turn = below(trial, trial->node_count);
    while (!cake__scene_is_strong(node_at(trial, turn)))
        turn++;
    cake__trial_node_t *by = node_at(trial, turn);
    if (!await_out(node, true))
        return;
    trial->result->forgotten++;
    cake__scene_weaken(node);
    cake__scene_of(node)->is_forgotten = true; /* from some moment of the call on */
    bool is_full = (trial->plan.kinds & CAKE_SIM_DISK_ERROR) != 0 && below(trial, 2) == 0;
    for (uint32_t i = 0; is_full && i < trial->node_count; i++)
        trial->nodes[i]->disk.is_full = true;
    int err = ask_to_forget(by, node);
    if (is_full) {
        cake__note(trial, "all disks were full, and all nodes restart");
        restart_all(trial);
        err = err != 0 ? ask_to_forget(by, node) : 0;
    }
    if (err != 0 && err != CAKE_ENOTFOUND)
        cake__violation(trial, "forgetting", "node %u is dead, but removing it failed with %s", node->id,
                        cake_err_name(err));
    (void)await_out(node, false);
}

/* All are there but those who are forgotten. Some time later these come back, half of the time as the net has split. */
static void forget_some(cake__trial_t *trial)
{
    uint32_t count = cake__scene_room(trial);
    uint64_t first = below(trial, trial->node_count);
    count = count > 0 ? 1 + (uint32_t)below(trial, count) : 0;
    heal(trial);
    for (uint32_t i = 0; i < trial->node_count; i++) {
        cake__trial_node_t *node = node_at(trial, first + i);
        if (i >= count)
            cake__scene_start(node);
        else if (cake__scene_is_strong(node))
            crash(node, CAKE__CRASH_DRAWN);
    }
    cake__scene_await(trial, "most nodes started");
    for (uint32_t i = 0; i < count && !cake__has_failed(trial); i++) {
        cake__trial_node_t *node = node_at(trial, first + i);
        if (node->state == CAKE__IS_DOWN && !cake__scene_of(node)->is_weak)
            forget(node);
    }
    if (below(trial, 2) == 0)
        split_somehow(trial);
    cake__scene_pass(trial, below(trial, 5000));
    for (uint32_t i = 0; i < count; i++)
        cake__scene_start(node_at(trial, first + i));
}

/* ---- away for long ------------------------------------------------------------------------------------------------*/

/* Nobody is away for so long that it may be forgotten, but those that stay_away() takes away. */
static void keep_known(cake__trial_t *trial)
{
    const cake__scene_t *scene = trial->scenes->nodes;
    uint64_t now_ns = cake__world_now_ns(trial->world);
    bool is_whole = true;
    for (uint32_t i = 0; i < trial->node_count; i++)
        is_whole &= trial->nodes[i]->state == CAKE__IS_UP && scene[i].side == scene[0].side;
    if (!is_whole && now_ns - trial->scenes->whole_ns > trial->plan.forget_after_ms / 4 * CAKE_NS_PER_MS)
        is_whole = bring_all(trial);
    if (is_whole)
        trial->scenes->whole_ns = cake__world_now_ns(trial->world);
}

/* These died while others were away. As those are back, these may be forgotten, and come back, too. */
static void bring_back(cake__trial_t *trial, uint64_t first, uint64_t count)
{
    for (uint64_t i = 0; i < count; i++) {
        cake__scene_weaken(node_at(trial, first + i));
        cake__scene_of(node_at(trial, first + i))->is_forgotten = true;
    }
    cake__scene_pass(trial, 5000);
    for (uint64_t i = 0; i < count; i++)
        cake__scene_start(node_at(trial, first + i));
    uint64_t until_ns = cake__world_now_ns(trial->world) + 60 * CAKE__SECOND_NS;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        cake__trial_node_t *node = trial->nodes[i];
        if (node->state != CAKE__IS_UP || node->disk.is_full)
            continue;
        if (!cake__scene_await_write(node, until_ns, "all nodes came back"))
            return;
        cake__scene_of(node)->is_weak = cake__scene_of(node)->is_forgotten = false;
    }
}

/* The machine has no battery: its time of day goes on from when it went off, until somebody tells it the right one. */
static void start_with_old_time(cake__trial_node_t *node, int64_t off_ms)
{
    cake__note_of(node, CAKE__MARK_EVENT, "its wall clock stopped while it was down");
    cake__host_jump_clock(node->host, -off_ms);
    cake__scene_start(node);
    cake__host_jump_clock(node->host, off_ms);
}

/* A minority is away for longer than forget_after_ms: stopped as by SIGSTOP, cut off, or dead. The others drop
 * tombstones without it. Then it is back, half of the time as the net has just split. Or some of the others have died
 * since, so that nobody could be forgotten, and are not there yet. */
static void stay_away(cake__trial_t *trial)
{
    uint64_t first = below(trial, trial->node_count), bits = 0;
    uint64_t away_ns = trial->plan.forget_after_ms * CAKE_NS_PER_MS;
    if (trial->scenes->is_long_over || !bring_all(trial) || cake__scene_room(trial) == 0)
        return;
    trial->scenes->is_long_over = true;
    uint64_t count = 1 + below(trial, cake__scene_room(trial)), began_ns = cake__world_now_ns(trial->world);
    be_quiet(trial);
    for (uint64_t i = 0; i < count; i++) {
        cake__trial_node_t *node = node_at(trial, first + i);
        uint64_t way = below(trial, 4);
        if (node->state != CAKE__IS_UP)
            continue;
        if (way == 0)
            crash(node, CAKE__CRASH_DRAWN);
        else if (way == 1)
            bits |= UINT64_C(1) << (node->id - 1);
        else
            hold(node);
    }
    split(trial, bits);
    cake__scene_pass(trial, 5000);
    uint64_t others = below(trial, 2) == 0 ? trial->node_count - trial->node_count / 2 - count : 0;
    for (uint64_t i = 0; i < others; i++) {
        crash(node_at(trial, first + count + i), CAKE__CRASH_DRAWN);
        /* If one with a full disk has stayed, there is a majority that forgets them. */
        cake__scene_of(node_at(trial, first + count + i))->was_weak = true;
    }
    cake__world_run_for(trial->world, away_ns / 10 * 9);
    for (uint64_t i = 0; i < count; i++) {
        cake__scene_weaken(node_at(trial, first + i));
        cake__scene_of(node_at(trial, first + i))->is_forgotten = others == 0; /* at some moment from now on */
        cake__scene_of(node_at(trial, first + i))->is_away = true;
    }
    cake__world_run_for(trial->world, away_ns / 10 * (1 + below(trial, 4)));
    cake__scene_pass(trial, 5000);
    be_quiet(trial);
    trial->result->forgotten += (uint32_t)count;
    if (others > 0 || below(trial, 2) == 0)
        heal(trial);
    else
        split_somehow(trial);
    for (uint64_t i = 0; i < count; i++) {
        cake__trial_node_t *node = node_at(trial, first + i);
        cake__scene_note_known(node);
        if (node->is_paused)
            release(node);
        else if (node->state == CAKE__IS_DOWN && below(trial, 2) == 0)
            start_with_old_time(node, (int64_t)((cake__world_now_ns(trial->world) - began_ns) / CAKE_NS_PER_MS));
        else
            cake__scene_start(node);
    }
    if (others > 0)
        bring_back(trial, first + count, others);
}

/* ---- clocks, and new nodes ----------------------------------------------------------------------------------------*/

static void jump_clocks(cake__trial_t *trial, uint64_t first, uint64_t count, int64_t by_ms)
{
    for (uint64_t i = 0; i < count; i++)
        cake__host_jump_clock(node_at(trial, first + i)->host, by_ms);
}

/* The time of day of all machines, or of one, is hours ahead for some seconds. If nobody writes then, no trace is left
 * of it. */
static void be_ahead(cake__trial_t *trial)
{
    bool has_writes = below(trial, 2) == 0;
    uint64_t first = below(trial, trial->node_count), count = below(trial, 3) == 0 ? 1 : trial->node_count;
    if (!has_writes)
        be_quiet(trial);
    cake__note(trial, "%s ahead%s", count == 1 ? "a clock is" : "all clocks are",
               has_writes ? ", and clients write" : "");
    jump_clocks(trial, first, count, AHEAD_MS);
    trial->result->jumps++;
    trial->scenes->is_time_wrong = true;
    trial->was_tomorrow |= has_writes;
    if (has_writes)
        cake__scene_pass(trial, 5000);
    else
        cake__world_run_for(trial->world, 5 * CAKE__SECOND_NS);
    trial->scenes->is_time_wrong = false;
    jump_clocks(trial, first, count, -AHEAD_MS);
    cake__note(trial, "all clocks are correct");
    cake__scene_await(trial, has_writes ? "clocks were ahead and clients wrote" : "clocks were ahead");
}

/* A machine was off, and its time of day stood still meanwhile. Nobody tells it the right one for some seconds. Clients
 * write then, and another node may be dead. */
static void be_behind(cake__trial_t *trial)
{
    uint64_t which = below(trial, trial->node_count), began_ns = cake__world_now_ns(trial->world);
    cake__trial_node_t *node = node_at(trial, which);
    if (trial->plan.forget_after_ms > 0 || trial->node_count < 3 || !bring_all(trial) || cake__scene_room(trial) == 0)
        return;
    crash(node, CAKE__CRASH_DRAWN);
    cake__world_run_for(trial->world, 2 * CAKE_CLOCK_MAX_DRIFT_MS * CAKE_NS_PER_MS);
    cake__scene_pass(trial, 5000);
    be_quiet(trial);
    cake__world_run_for(trial->world, 2 * CAKE_CLOCK_RESERVE_MS * CAKE_NS_PER_MS); /* what follows is later */
    if (below(trial, 2) == 0)
        crash(node_at(trial, which + 1), CAKE__CRASH_DRAWN);
    int64_t off_ms = (int64_t)((cake__world_now_ns(trial->world) - began_ns) / CAKE_NS_PER_MS);
    cake__note_of(node, CAKE__MARK_EVENT, "its wall clock stopped while it was down, and stays behind");
    cake__host_jump_clock(node->host, -off_ms);
    cake__scene_of(node)->is_behind = true;
    cake__scene_start(node);
    cake__scene_pass(trial, 5000);
    cake__scene_of(node)->is_behind = false;
    cake__host_jump_clock(node->host, off_ms);
    cake__note_of(node, CAKE__MARK_EVENT, "its wall clock is correct");
}

static int add_bytes(void *arg, const cake_doc_t *doc)
{
    *(uint64_t *)arg += cake_doc_value(doc).len + 100;
    return 0;
}

/* What a new node has to receive: the documents, and from each node what it has of each keyspace. */
static uint64_t count_bytes(cake__trial_node_t *node)
{
    uint64_t bytes = (uint64_t)node->trial->plan.keyspaces * node->trial->node_count * 100;
    for (uint32_t i = 0; i < node->trial->plan.keyspaces; i++) {
        char name[32];
        cake__keyspace_name(i, name);
        node->waiting++;
        int err = cake_store_scan(node->store, name, NULL, add_bytes, &bytes);
        node->waiting--;
        CAKE_ASSERT(err == 0 || err == CAKE_ENOTFOUND);
    }
    return bytes;
}

/* A new node behind a slow line is ready after little more than the time that the documents take on it. */
static void join_slowly(cake__trial_t *trial)
{
    uint64_t turn = below(trial, trial->node_count), per_s = 16000 + below(trial, 64000);
    if (!bring_all(trial) || trial->node_count > trial->first_count || !cake__scene_is_strong(node_at(trial, turn)))
        return;
    for (uint32_t i = 0; i < trial->plan.keys && !cake__has_failed(trial); i++) {
        cake__scene_ask(node_at(trial, turn), CAKE__OP_PUT, CAKE_QUORUM);
        cake__world_run_for(trial->world, 10 * CAKE_NS_PER_MS);
    }
    uint64_t takes_ms = count_bytes(node_at(trial, turn)) * 1000 / per_s;
    cake__trial_node_t *node = cake__cluster_add(trial);
    trial->result->joins++;
    cake__note(trial, "node %u is new, behind a slow link that needs %llu ms for all documents", node->id,
               (unsigned long long)takes_ms);
    cake__scene_weaken(node);
    cake__host_limit_line(node->host, per_s);
    trial->scenes->is_line_slow = true;
    cake__scene_start(node);
    trial->plan.max_value_bytes = 300; /* what it writes itself has to get through the line in the time of one call */
    uint64_t until_ns = cake__world_now_ns(trial->world) + (takes_ms * 13 / 10 + 10000) * CAKE_NS_PER_MS;
    if (!cake__scene_await_write(node, until_ns, "it started behind a slow link"))
        return;
    cake__scene_of(node)->is_weak = trial->scenes->is_line_slow = false;
    cake__host_limit_line(node->host, 0);
}

void cake__scene_happen(cake__trial_t *trial)
{
    static const struct {
        uint32_t kinds; /* all of them have to be on */
        void (*fn)(cake__trial_t *trial);
    } events[] = {{CAKE_SIM_CRASH, fail_power},
                  {CAKE_SIM_CRASH, crash_or_start},
                  {CAKE_SIM_CRASH, crash_or_start},
                  {CAKE_SIM_CLOCK | CAKE_SIM_PARTITION, start_alone},
                  {CAKE_SIM_PARTITION, split_somehow},
                  {CAKE_SIM_PARTITION, split_somehow},
                  {CAKE_SIM_PARTITION, heal},
                  {CAKE_SIM_DISK_LOSS, lose_disks},
                  {CAKE_SIM_DISK_LOSS, lose_answered},
                  {CAKE_SIM_DISK_ERROR, fill_or_empty_disk},
                  {CAKE_SIM_FORGET, forget_some},
                  {CAKE_SIM_CLOCK, be_ahead},
                  {CAKE_SIM_CLOCK | CAKE_SIM_CRASH, be_behind},
                  {CAKE_SIM_LONG, wait_long},
                  {CAKE_SIM_LINE, join_slowly},
                  {CAKE_SIM_DUPLICATE_ID, double_often},
                  {CAKE_SIM_MOVE, move},
                  {CAKE_SIM_MOVE, move},
                  {CAKE_SIM_ROWS, lose_row},
                  {CAKE_SIM_PAUSE | CAKE_SIM_FORGET, stay_away}};
    uint32_t kinds = trial->plan.kinds;
    uint64_t count = 0;
    for (size_t i = 0; i < CAKE_COUNT_OF(events); i++)
        count += (kinds & events[i].kinds) == events[i].kinds;
    uint64_t turn = count > 0 ? below(trial, count) : 0;
    if (trial->plan.forget_after_ms > 0)
        keep_known(trial);
    for (size_t i = 0; i < CAKE_COUNT_OF(events); i++) {
        if ((kinds & events[i].kinds) == events[i].kinds && turn-- == 0)
            events[i].fn(trial);
    }
}
