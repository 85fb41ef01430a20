#include "sim/workloads/scenes.h"
#include "store/documents/keyspace.h"
#include "store/replicas/peers.h"
#include "store/replicas/settle.h"

#include <stdio.h>

#define ONE_IN   8                      /* of the runs in which other faults may be drawn, too */
#define AWAIT_NS (10 * CAKE__SECOND_NS) /* for strong nodes */
#define JOIN_NS  (60 * CAKE__SECOND_NS) /* for weak ones */
#define AT_ONCE  (5 * CAKE_NS_PER_MS)
/* A write that begins so much later wins, if clocks are right: a process that was killed starts above its bound. */
#define LATER_NS ((CAKE_CLOCK_RESERVE_MS + 1000) * CAKE_NS_PER_MS)
#define AWAY     (CAKE_SIM_PAUSE | CAKE_SIM_FORGET) /* for longer than forget_after_ms */
#define SCENE_ALL                                                                                                      \
    (CAKE_SIM_CRASH | CAKE_SIM_PARTITION | CAKE_SIM_DISK_LOSS | CAKE_SIM_FORGET | CAKE_SIM_CLOCK |                     \
     CAKE_SIM_DISK_ERROR | CAKE_SIM_DUPLICATE_ID | CAKE_SIM_SCENES | CAKE_SIM_SEEDS | CAKE_SIM_LONG | CAKE_SIM_LINE |  \
     CAKE_SIM_KEYSPACES | CAKE_SIM_MOVE | CAKE_SIM_ROWS | CAKE_SIM_PAUSE)

static uint64_t below(cake__trial_t *trial, uint64_t bound)
{
    return cake__scene_below(trial, bound);
}

/* ---- what a seed draws --------------------------------------------------------------------------------------------*/

/* Nothing disturbs calls, and documents are few and small. */
static void make_plan(cake__trial_t *trial, uint32_t kinds)
{
    const cake__plan_t drawn = trial->plan;
    bool is_patient = below(trial, 3) == 0;
    trial->plan = (cake__plan_t){
        .kinds = kinds,
        .crowd = 1,
        .keys = 2 + (uint32_t)below(trial, 4),
        .keyspaces = 1 + (uint32_t)below(trial, 2),
        .lanes = drawn.lanes,
        .levels = drawn.levels,
        .max_value_bytes = 300,
        .data_centers = 1,
        .chunk_records = drawn.chunk_records,
        .all_have_seeds = drawn.all_have_seeds,
        .tombstone_min_age_ms = drawn.tombstone_min_age_ms,
        .hole_age_ms = cake__plan_hole_age_ms(kinds),
        .timeout_ms = is_patient ? 30000 : 1000 + below(trial, 2000),
        .latency_max_ns = (1 + below(trial, 20)) * CAKE_NS_PER_MS,
    };
    uint32_t many = 50 + (uint32_t)below(trial, 300);
    if ((kinds & CAKE_SIM_KEYSPACES) != 0)
        trial->plan.keyspaces = many;
    if ((kinds & CAKE_SIM_MOVE) != 0)
        trial->plan.data_centers = 1 + (uint32_t)below(trial, 3);
    if ((kinds & AWAY) == AWAY)
        trial->plan.forget_after_ms = 400000 + below(trial, 200000);
    if ((kinds & CAKE_SIM_LINE) == 0)
        return;
    trial->plan.keys = (kinds & CAKE_SIM_KEYSPACES) != 0 ? 3 : many;
    trial->plan.max_value_bytes = 60000;
    trial->plan.chunk_records = 0;
    trial->plan.unpacked = UINT64_MAX;
}

void cake__scenes_draw(cake__trial_t *trial)
{
    uint32_t may = trial->options.faults;
    bool is_drawn = below(trial, ONE_IN) == 0 && !trial->options.force_faults;
    bool is_only = (may & ~(uint32_t)SCENE_ALL) == 0;
    if ((may & CAKE_SIM_SCENES) == 0 || trial->options.workload != NULL || (!is_only && !is_drawn))
        return;
    uint32_t kinds = trial->options.force_faults ? UINT32_MAX : (uint32_t)below(trial, UINT64_C(1) << 32);
    trial->scenes = cake__sim_alloc(sizeof *trial->scenes);
    make_plan(trial, CAKE_SIM_SCENES | (kinds & may & SCENE_ALL));
    trial->options.storage = CAKE_SIM_STORAGE_MEMORY;
    uint32_t most_seeds = trial->options.nodes > 3 ? 3 : 2;
    if ((trial->plan.kinds & CAKE_SIM_SEEDS) != 0)
        trial->scenes->seeds = 1 + (uint32_t)below(trial, cake__min_u64(trial->options.nodes, most_seeds));
}

void cake__scenes_free(cake__trial_t *trial)
{
    for (uint32_t i = 0; trial->scenes != NULL && i < CAKE__TRIAL_NODES_MAX; i++)
        cake__free(&cake__libc_alloc, trial->scenes->nodes[i].known);
    cake__free(&cake__libc_alloc, trial->scenes);
}

/* ---- counting -----------------------------------------------------------------------------------------------------*/

bool cake__scene_does_count(const cake__trial_node_t *node)
{
    const cake_store_t *store = node->store;
    return node->state == CAKE__IS_UP && store->is_joined && !store->is_alone &&
           store->settling->is_settled[CAKE__EVERYWHERE];
}

/* Its disk is. */
static bool is_new(const cake__trial_node_t *node)
{
    const cake__scene_t *scene = cake__scene_of(node);
    return scene->lost_ns != 0 && !scene->is_forgotten && !scene->is_away;
}

void cake__scene_weaken(cake__trial_node_t *node)
{
    cake__scene_of(node)->is_weak = cake__scene_of(node)->was_weak = true;
    cake__scene_of(node)->is_away = false;
    cake__scene_of(node)->has_started = cake__scene_of(node)->has_counted = false;
}

void cake__scene_leave_center(const cake__trial_node_t *node)
{
    const cake__trial_t *trial = node->trial;
    size_t places = (size_t)trial->plan.keyspaces * trial->plan.keys;
    bool is_last = true;
    for (uint32_t i = 0; i < trial->node_count; i++)
        is_last &= trial->nodes[i] == node || trial->nodes[i]->center != node->center;
    if (is_last)
        memset(trial->floors + (1 + node->center) * places, 0, places * sizeof *trial->floors);
}

/* If all seeds have lost their disks and see no replica, they begin a new cluster (docs/concepts/failures.md). */
static bool is_lost(const cake__trial_node_t *node)
{
    const cake__trial_t *trial = node->trial;
    bool is_empty = is_new(node) && cake__scene_of(node)->is_weak;
    bool is_seen = !is_empty || trial->scenes->seeds == 0 || !trial->is_chaotic;
    for (uint32_t i = 0; i < trial->node_count; i++)
        is_seen |= cake__scene_is_strong(trial->nodes[i]) && trial->scenes->nodes[i].side == cake__scene_of(node)->side;
    return !is_seen;
}

void cake__scene_note_known(cake__trial_node_t *node)
{
    const cake__trial_t *trial = node->trial;
    cake__scene_t *scene = cake__scene_of(node);
    size_t bytes = (size_t)trial->plan.keyspaces * trial->plan.keys * sizeof *scene->known;
    if (scene->is_weak && scene->known == NULL && !scene->has_counted) {
        scene->known = cake__sim_alloc(bytes);
        memcpy(scene->known, trial->floors, bytes);
    }
    scene->has_started = true;
}

void cake__scene_start(cake__trial_node_t *node)
{
    if (node->state != CAKE__IS_DOWN || is_lost(node))
        return;
    cake__scene_note_known(node);
    cake__node_up(node, true);
}

static bool is_replica_for_any(const cake__trial_node_t *node)
{
    const cake__trial_t *trial = node->trial;
    bool is_replica = false;
    for (uint32_t i = 0; i < trial->node_count && !is_replica; i++) {
        const cake__trial_node_t *other = trial->nodes[i];
        const cake__peer_t *peer = cake__scene_is_strong(other) ? cake__peer_find(other->store, node->id) : NULL;
        is_replica = peer != NULL && peer->is_replica && peer->actor == node->store->actor;
    }
    return is_replica;
}

/* Called once the node counts. One that was forgotten may not know it yet: then it counts for itself only, and shows
 * that it does for others by a write. */
static void check_counting(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    cake__scene_t *scene = cake__scene_of(node);
    if (scene->known == NULL)
        return;
    for (size_t place = 0; place < (size_t)trial->plan.keyspaces * trial->plan.keys; place++) {
        cake_hlc_t known = scene->known[place];
        if (node->disk.seen[place].hlc < known && trial->deleted[place] < known)
            cake__violation(
                trial, "counting", "node %u %s, but lacks timestamp %llx of key %zu, which a quorum had acknowledged",
                node->id,
                !is_new(node) || is_replica_for_any(node) ? "counts toward quorums" : "bootstrapped a second cluster",
                (unsigned long long)known, place % trial->plan.keys);
    }
    cake__free(&cake__libc_alloc, scene->known);
    scene->known = NULL;
    scene->has_counted = true;
}

/* Checker "forgetting": nobody forgets a replica that has only been away for a short time. */
static void check_remembered(const cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        const cake__scene_t *scene = cake__scene_of(trial->nodes[i]);
        const cake__peer_t *peer = cake__peer_find(node->store, trial->nodes[i]->id);
        if (peer != NULL && peer->length > 0 && !peer->is_replica && !scene->was_weak && !scene->is_forgotten)
            cake__violation(trial, "forgetting", "node %u removed node %u, which had not been down for long", node->id,
                            peer->node_id);
    }
}

/* ---- clients ------------------------------------------------------------------------------------------------------*/

cake__op_t *cake__scene_ask(cake__trial_node_t *node, cake__op_kind_t kind, cake_consistency_t level)
{
    cake__trial_t *trial = node->trial;
    for (uint32_t i = 0; i < trial->node_count; i++)
        if (is_new(trial->nodes[i]) && cake__scene_does_count(trial->nodes[i]))
            check_counting(trial->nodes[i]);
    if (node->state == CAKE__IS_UP)
        check_remembered(node);
    cake__op_t *op = cake__op_new(trial, node);
    op->kind = (uint8_t)kind;
    op->level = (uint8_t)level;
    op->keyspace = (uint16_t)below(trial, trial->plan.keyspaces);
    op->keys[op->count++] = (uint16_t)below(trial, trial->plan.keys);
    cake__op_ask(op);
    return op;
}

/* Checker "ready": a node that says that it is ready does not refuse the next write at once. */
static void ask_whether_ready(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    node->waiting++;
    int err = cake_store_wait_for(node->store, NULL, 0, 1 + below(trial, 2000));
    node->waiting--;
    if (err != 0 || node->state != CAKE__IS_UP)
        return;
    const cake__op_t *op = cake__scene_ask(node, CAKE__OP_PUT, CAKE_QUORUM);
    cake__world_run_for(trial->world, AT_ONCE);
    bool has_just_filled = op->err == CAKE_ENOSPC && !op->was_refusing;
    if (op->state == CAKE__OP_REFUSED && !has_just_filled)
        cake__violation(trial, "ready", "node %u reported that it was ready, but rejected a write with %s", node->id,
                        cake_err_name(op->err));
}

/* Two nodes write a key at the same moment, perhaps with one timestamp. Later a client replaces what one of them wrote,
 * and nothing else. */
static void ask_twice(cake__trial_t *trial, cake__trial_node_t *node)
{
    cake__trial_node_t *other = trial->nodes[below(trial, trial->node_count)];
    const cake__op_t *first = cake__scene_ask(node, CAKE__OP_PUT, CAKE_NONE);
    if (other == node || other->state != CAKE__IS_UP || other->waiting != 0)
        return;
    cake__op_t *op = cake__op_new(trial, other);
    op->kind = CAKE__OP_PUT;
    op->keyspace = first->keyspace;
    op->keys[op->count++] = first->keys[0];
    cake__op_ask(op);
    cake__world_run_for(trial->world, 2 * CAKE__SECOND_NS);
    if (first->state != CAKE__OP_ACKED || node->state != CAKE__IS_UP || node->waiting != 0)
        return;
    op = cake__op_new(trial, node);
    op->kind = CAKE__OP_PUT;
    op->keyspace = first->keyspace;
    op->keys[op->count++] = first->keys[0];
    op->has_condition = true;
    op->expected = first->timestamp;
    op->expected_op = first->number;
    cake__op_ask(op);
}

/* A document in each keyspace. */
static void fill_keyspaces(cake__trial_t *trial)
{
    for (uint32_t i = 0; i < trial->plan.keyspaces && !cake__has_failed(trial); i++) {
        cake__op_t *op = cake__op_new(trial, trial->nodes[i % trial->node_count]);
        op->kind = CAKE__OP_PUT;
        op->level = CAKE_QUORUM;
        op->keyspace = (uint16_t)i;
        op->keys[op->count++] = 0;
        cake__op_ask(op);
        cake__world_run_for(trial->world, AT_ONCE);
    }
}

static void ask_something(cake__trial_t *trial)
{
    static const struct {
        cake__op_kind_t kind;
        cake_consistency_t level;
    } calls[] = {{CAKE__OP_PUT, CAKE_QUORUM},    {CAKE__OP_PUT, CAKE_QUORUM},    {CAKE__OP_GET_AT, CAKE_QUORUM},
                 {CAKE__OP_GET_AT, CAKE_QUORUM}, {CAKE__OP_GET_AT, CAKE_QUORUM}, {CAKE__OP_GET, CAKE_NONE},
                 {CAKE__OP_DEL, CAKE_QUORUM},    {CAKE__OP_PUT, CAKE_NONE}};
    uint64_t which = below(trial, CAKE_COUNT_OF(calls));
    cake__trial_node_t *node = trial->nodes[below(trial, trial->node_count)];
    uint64_t rare = below(trial, 40);
    cake_consistency_t level = calls[which].level;
    if (level == CAKE_QUORUM && trial->plan.data_centers > 1 && below(trial, 2) == 0)
        level = below(trial, 4) == 0 ? CAKE_EACH_QUORUM : CAKE_LOCAL_QUORUM;
    if (trial->scenes->is_time_wrong && calls[which].kind == CAKE__OP_DEL)
        return; /* its tombstone would stay for as long as the clock was ahead */
    if (node->state != CAKE__IS_UP || node->waiting != 0)
        return;
    if (rare == 0)
        ask_whether_ready(node);
    else if (rare == 1)
        ask_twice(trial, node);
    else
        cake__scene_ask(node, calls[which].kind, level);
}

void cake__scene_pass(cake__trial_t *trial, uint64_t duration_ms)
{
    uint64_t until_ns = cake__world_now_ns(trial->world) + duration_ms * CAKE_NS_PER_MS;
    while (!cake__has_failed(trial) && cake__world_now_ns(trial->world) < until_ns) {
        cake__world_run_for(trial->world, (1 + below(trial, 300)) * CAKE_NS_PER_MS);
        ask_something(trial);
    }
}

/* ---- who is there, and what has to work ---------------------------------------------------------------------------*/

bool cake__scene_is_strong(const cake__trial_node_t *node)
{
    return node->state == CAKE__IS_UP && !cake__scene_of(node)->is_weak && !node->disk.is_full;
}

uint32_t cake__scene_room(const cake__trial_t *trial)
{
    uint32_t used = 0, most = (trial->first_count - 1) / 2;
    for (uint32_t i = 0; i < trial->node_count; i++)
        used += trial->scenes->nodes[i].is_weak || trial->nodes[i]->disk.is_full;
    return used < most ? most - used : 0;
}

/* The side on which a majority of strong nodes runs. Who was forgotten, and has returned, makes majorities larger. */
static bool find_majority(const cake__trial_t *trial, uint64_t *side)
{
    const cake__scene_t *scene = trial->scenes->nodes;
    uint32_t replicas = 0;
    for (uint32_t i = 0; i < trial->node_count; i++)
        replicas += !scene[i].is_forgotten || scene[i].has_started;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        uint32_t there = 0;
        *side = scene[i].side;
        for (uint32_t k = 0; k < trial->node_count; k++)
            there += scene[k].side == *side && cake__scene_is_strong(trial->nodes[k]);
        if (there > replicas / 2)
            return true;
    }
    return false;
}

bool cake__scene_await_write(cake__trial_node_t *node, uint64_t until_ns, const char *after)
{
    cake__trial_t *trial = node->trial;
    uint64_t began_ns = cake__world_now_ns(trial->world);
    while (!cake__has_failed(trial)) {
        const cake__op_t *op = cake__scene_ask(node, CAKE__OP_PUT, CAKE_QUORUM);
        while (op->state == CAKE__OP_PENDING && !cake__has_failed(trial))
            cake__world_run_for(trial->world, 10 * CAKE_NS_PER_MS);
        if (op->state == CAKE__OP_ACKED)
            return true;
        if (op->issued_ns >= until_ns)
            cake__violation(trial, "returns", "node %u still rejects writes at quorum (%s), %llu s after %s", node->id,
                            cake_err_name(op->err), (unsigned long long)((op->issued_ns - began_ns) / CAKE__SECOND_NS),
                            after);
        cake__world_run_for(trial->world, 100 * CAKE_NS_PER_MS);
    }
    return false;
}

void cake__scene_await(cake__trial_t *trial, const char *after)
{
    uint64_t side, now_ns = cake__world_now_ns(trial->world);
    if (!find_majority(trial, &side))
        return;
    for (int turn = 0; turn < 2; turn++) {
        uint64_t until_ns = now_ns + (turn == 0 ? AWAIT_NS : JOIN_NS);
        for (uint32_t i = 0; i < trial->node_count; i++) {
            cake__trial_node_t *node = trial->nodes[i];
            cake__scene_t *scene = cake__scene_of(node);
            if (node->state != CAKE__IS_UP || node->disk.is_full || scene->side != side ||
                scene->is_weak != (turn == 1))
                continue;
            if (!cake__scene_await_write(node, until_ns, after))
                return;
            scene->is_weak = scene->is_forgotten = false;
        }
    }
}

void cake__scenes_run(cake__trial_t *trial)
{
    uint64_t steps = 4 + below(trial, 12);
    trial->scenes->whole_ns = cake__world_now_ns(trial->world);
    trial->is_chaotic = true;
    if ((trial->plan.kinds & CAKE_SIM_KEYSPACES) != 0)
        fill_keyspaces(trial);
    cake__scene_pass(trial, 2000);
    for (uint64_t i = 0; i < steps && !cake__has_failed(trial); i++) {
        cake__scene_happen(trial);
        if (below(trial, 3) == 0)
            cake__scene_await(trial, "the last change");
        cake__scene_pass(trial, below(trial, 4000));
    }
    for (uint32_t i = 0; i < trial->node_count; i++)
        cake__host_limit_line(trial->nodes[i]->host, 0);
}

/* ---- checkers of answers ------------------------------------------------------------------------------------------*/

/* A write is later than what was read of its key on its node, and wins. So does one that began well after another had
 * been acknowledged anywhere, if no clock is wrong. */
static void check_order(cake__trial_t *trial, const cake__op_t *op)
{
    /* A write at none does not wait until others have told the time. */
    bool are_clocks_right = !trial->was_tomorrow && (op->level != CAKE_NONE || !cake__scene_of(op->node)->is_behind);
    for (uint32_t i = 0; i < op->number; i++) {
        const cake__op_t *other = trial->ops[i];
        bool was_read = other->kind > CAKE__OP_DEL && other->node == op->node;
        if (was_read && other->was_refusing && other->starts != op->starts)
            continue; /* a full disk keeps no stamps: after a restart the node learns them from the others */
        uint64_t slack_ns = was_read ? 0 : LATER_NS;
        if (other->keyspace != op->keyspace || other->keys[0] != op->keys[0] || other->done_ns == 0 ||
            other->done_ns + slack_ns >= op->issued_ns || other->timestamp < op->timestamp + was_read)
            continue;
        if (was_read)
            cake__violation(trial, "clock",
                            "operation %u overwrote what operation %u had read on node %u, but lost the conflict",
                            op->number, other->number, op->node_id);
        else if (other->state == CAKE__OP_ACKED && are_clocks_right)
            cake__violation(
                trial, "clock", "operation %u lost to operation %u, which had completed %llu ms before it began",
                op->number, other->number, (unsigned long long)((op->issued_ns - other->done_ns) / CAKE_NS_PER_MS));
    }
}

/* Whether it has seen the delete, and kept nothing: the document was gone already, and so were others' tombstones. */
static bool has_seen_delete(const cake__trial_node_t *node, const cake__op_t *op)
{
    char name[32];
    cake__held_t *keyspace = NULL;
    const cake__stamp_t *written = &op->node->disk.seen[cake__place(op, 0)];
    if (op->kind != CAKE__OP_DEL || node->state != CAKE__IS_UP || written->hlc != op->timestamp)
        return false;
    cake__keyspace_name(op->keyspace, name);
    return cake__keyspace_find(node->store, cake__slice_str(name), false, &keyspace) == 0 &&
           cake__context_contains(cake__keyspace_context(keyspace), written->dot);
}

/* Those that have the write, and those that have lost it with their disk since and do not count yet, are a majority. */
void cake__scenes_check_acked(cake__trial_t *trial, const cake__op_t *op)
{
    uint32_t replicas = 0, holders = 0;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        const cake__trial_node_t *node = trial->nodes[i];
        const cake__scene_t *scene = cake__scene_of(node);
        replicas += !scene->is_forgotten && i < trial->first_count;
        holders += cake__disk_has(node, op) || has_seen_delete(node, op) ||
                   (scene->lost_ns > op->issued_ns && !cake__scene_does_count(node));
    }
    if (op->level == CAKE_QUORUM)
        check_counting(op->node);
    if (op->level == CAKE_QUORUM && holders <= replicas / 2)
        cake__violation(trial, "acknowledged", "operation %u at quorum is on only %u of %u disks", op->number, holders,
                        replicas);
    if (op->has_condition && op->seen.hlc == op->expected && op->seen.op != op->expected_op)
        cake__violation(trial, "conditions", "operation %u replaced operation %u, but its client had seen operation %u",
                        op->number, (unsigned)op->seen.op, op->expected_op);
    check_order(trial, op);
}

static bool has_met_joined(const cake__trial_node_t *node)
{
    bool has_met = false;
    for (uint32_t i = 0; i < node->trial->node_count; i++) {
        const cake__peer_t *peer = cake__peer_find(node->store, node->trial->nodes[i]->id);
        has_met |= peer != NULL && peer->has_store && peer->is_joined && !peer->is_alone;
    }
    return has_met;
}

/* A node that has met its cluster, and has not caught up, does not say that a document does not exist, if another one
 * had it all the time. */
void cake__scenes_check_missing(cake__trial_t *trial, const cake__op_t *op)
{
    size_t place = cake__place(op, 0);
    if (op->node->state != CAKE__IS_UP || op->node->store->is_joined || op->seen.hlc != 0 || !has_met_joined(op->node))
        return;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        const cake__stamp_t *seen = &trial->nodes[i]->disk.seen[place];
        if (cake__scene_is_strong(trial->nodes[i]) && seen->hlc != 0 && !seen->is_tombstone &&
            trial->ops[seen->op]->done_ns != 0 && trial->ops[seen->op]->done_ns < op->issued_ns)
            cake__violation(trial, "reads",
                            "node %u has not caught up, but reported that the document of operation %u does not exist",
                            op->node_id, (unsigned)seen->op);
    }
}
