/* Checker "reads": a local read or scan gives what the disk had when it was asked, or something later. A read that asks
 * a majority, of all replicas or in one data centre, is not older than what the same majority had acknowledged before.
 * If it finds nothing, a delete came later.
 *
 * Checker "conditions": a write with a condition reads, too. Of two on one node that expect the same document, only one
 * is done.
 *
 * Checker "order": the writes of one process to one key take effect in the order of their calls. */
#include "sim/workloads/scenes.h"
#include "sim/workloads/store_shards.h"
#include "sim/waivers.h"

#define ORDER_WINDOW 64u /* The order of a write is compared with that of this many operations on each side. */

/* ---- what majorities have acknowledged ----------------------------------------------------------------------------*/

/* The majorities that have a write at this level, and that a read at this level asks, as bits. Bit 0: of all replicas;
 * bit 1 + d: of those in data centre d. */
static uint32_t majorities(const cake__op_t *op)
{
    uint32_t centers = op->trial->plan.data_centers;
    switch ((cake_consistency_t)op->level) {
    case CAKE_QUORUM:
        return 1;
    case CAKE_LOCAL_QUORUM:
        return 2u << op->center;
    case CAKE_EACH_QUORUM: /* more than half in each are more than half of all */
    case CAKE_ALL:
        return (2u << centers) - 1;
    default:
        return 0;
    }
}

cake_hlc_t *cake__floor_of(const cake__trial_t *trial, uint32_t majority, size_t place)
{
    return &trial->floors[majority * trial->plan.keyspaces * trial->plan.keys + place];
}

void cake__raise_floors(cake__trial_t *trial, const cake__op_t *op)
{
    uint32_t bits = majorities(op);
    for (uint32_t majority = 0; bits >> majority != 0; majority++) {
        for (uint32_t i = 0; (bits >> majority & 1) != 0 && i < op->count; i++) {
            cake_hlc_t *floor = cake__floor_of(trial, majority, cake__place(op, i));
            *floor = cake__max_u64(*floor, cake__stamp_of(op, i));
        }
    }
}

cake_hlc_t cake__floor_of_read(const cake__trial_t *trial, const cake__op_t *op)
{
    uint32_t bits = majorities(op);
    cake_hlc_t floor = 0;
    for (uint32_t majority = 0; bits >> majority != 0; majority++) {
        if ((bits >> majority & 1) != 0)
            floor = cake__max_u64(floor, *cake__floor_of(trial, majority, cake__place(op, 0)));
    }
    return floor;
}

/* ---- reads --------------------------------------------------------------------------------------------------------*/

static void check_document(cake__trial_t *trial, const cake__op_t *op, const cake_doc_t *doc)
{
    uint32_t number, item;
    char text[64];
    size_t len = cake__key_text(op->trial, op->keys[0], text);
    if (!cake__slice_equal(cake_doc_key(doc), cake__slice(text, len)))
        cake__violation(trial, "reads", "operation %u read the wrong key", op->number);
    else if (!cake__value_parse(cake_doc_value(doc), &number, &item) || number >= trial->op_count)
        cake__violation(trial, "reads", "operation %u read a value that was never written", op->number);
    else if (trial->ops[number]->state == CAKE__OP_REFUSED)
        cake__violation(trial, "reads", "operation %u read the value of operation %u, which was rejected", op->number,
                        number);
}

/* A read has found what was on the disk when it was asked, or a later write that came meanwhile. It may also find
 * nothing, if a repair has erased the document. */
static bool is_lawful(const cake__stamp_t *before, const cake__stamp_t *now, cake_hlc_t found)
{
    bool has_changed = cake__stamp_is_above(now, before);
    bool was_live = before->hlc != 0 && !before->is_tombstone;
    bool was_killed = before->was_killed || now->was_killed; /* whether rightly, check_convergence.c says in the end */
    return found != 0 ? found >= before->hlc && (has_changed || found == before->hlc)
                      : !was_live || has_changed || was_killed;
}

static cake__stamp_t seen_before(const cake__op_t *op, const cake__trial_node_t *node)
{
    return node == op->node ? op->seen : node->id <= op->disk_count ? op->seen_by[node->id - 1] : (cake__stamp_t){0};
}

/* A voter may have lost or erased its copy before its reply has arrived. A new node that has not met its cluster
 * reads its own disk, as in other keyspaces. */
static bool may_voter_show(const cake__op_t *op, cake_hlc_t found)
{
    if (op->lacked_plan)
        return true;
    for (uint32_t i = 0; i < op->trial->node_count; i++) {
        const cake__trial_node_t *node = op->trial->nodes[i];
        const cake__stamp_t before = seen_before(op, node);
        const size_t place = cake__place(op, 0);
        if (cake__may_have_run(node, op) &&
            (node->has_lost_disk || node->had_duplicate || is_lawful(&before, &node->disk.seen[place], found) ||
             is_lawful(&before, &node->disk.erased[place], found)))
            return true;
    }
    return false;
}

static void check_local(cake__trial_t *trial, const cake__op_t *op, const cake__stamp_t *before,
                        const cake__stamp_t *now, cake_hlc_t found)
{
    bool was_live = before->hlc != 0 && !before->is_tombstone;
    if (!cake__has_run_locally(op) && !may_voter_show(op, found))
        cake__violation(trial, "reads", "operation %u read timestamp %llx, which no voter of its shard had", op->number,
                        (unsigned long long)found);
    else if (cake__has_run_locally(op) && !is_lawful(before, now, found))
        cake__violation(trial, "reads", "operation %u read timestamp %llx, but its node had %llx (%s)", op->number,
                        (unsigned long long)found, (unsigned long long)before->hlc, was_live ? "live" : "dead");
}

/* If neither a document nor a tombstone is found, there was a tombstone that all had, and that was purged. */
static void check_majority(cake__trial_t *trial, const cake__op_t *op, bool is_found, cake_hlc_t found)
{
    bool is_purged = !is_found && trial->deleted[cake__place(op, 0)] >= op->key_floor;
    if (found < op->key_floor && !is_purged)
        cake__violation(trial, "reads",
                        "operation %u at %s read timestamp %llx, but %llx had already been acknowledged", op->number,
                        cake_consistency_name((cake_consistency_t)op->level), (unsigned long long)found,
                        (unsigned long long)op->key_floor);
}

bool cake__does_level_hold(const cake__trial_t *trial, const cake__op_t *op)
{
    if (op->level == CAKE_QUORUM)
        return cake__do_quorums_hold(trial, op->keyspace);
    return trial->shards != NULL
               ? cake__do_local_quorums_hold(trial, cake__shard_of_key(trial, op->keyspace, op->keys[0]))
               : cake__do_levels_hold(trial);
}

void cake__check_scanned(cake__trial_t *trial, const cake__op_t *read, cake_hlc_t found)
{
    check_local(trial, read, &read->seen, &read->node->disk.seen[cake__place(read, 0)], found);
    if (read->has_barrier && read->key_floor != 0 &&
        !cake__waive(trial, "unchecked-scanned-key", !cake__does_level_hold(trial, read)))
        check_majority(trial, read, found != 0, found);
}

void cake__check_read(cake__trial_t *trial, const cake__op_t *op, const cake_result_t *result)
{
    bool is_found = result->err == 0 && result->doc_count > 0 && result->docs[0] != NULL;
    cake_hlc_t found = is_found ? cake_doc_timestamp(result->docs[0]) : 0;
    if (result->err != 0 && result->err != CAKE_ENOTFOUND)
        return;
    if (is_found)
        check_document(trial, op, result->docs[0]);
    if (op->kind == CAKE__OP_GET && !is_found && trial->scenes != NULL)
        cake__scenes_check_missing(trial, op);
    if (op->kind == CAKE__OP_GET)
        check_local(trial, op, &op->seen, &op->node->disk.seen[cake__place(op, 0)], found);
    if (op->kind == CAKE__OP_GET_AT && !cake__waive(trial, "unchecked-read", !cake__does_level_hold(trial, op)))
        check_majority(trial, op, is_found, is_found ? found : result->timestamp);
}

/* ---- conditions ---------------------------------------------------------------------------------------------------*/

/* Whether a delete may have come to this node before the write, from a client or another node. If both went into one
 * batch, no disk has seen the delete first. */
static bool has_delete_beside(const cake__trial_t *trial, const cake__op_t *op)
{
    for (uint32_t i = 0; i < trial->op_count; i++) {
        const cake__op_t *other = trial->ops[i];
        bool may_be_first = other->keyspace == op->keyspace && other->state != CAKE__OP_REFUSED && other != op;
        for (uint32_t k = 0; may_be_first && k < other->count; k++) {
            cake_hlc_t stamp = cake__stamp_of(other, k);
            bool is_between = other->timestamp == 0 || (stamp > op->seen.hlc && stamp < op->timestamp);
            if (cake__op_deletes(other, k) && other->keys[k] == op->keys[0] && is_between)
                return true;
        }
    }
    return false;
}

/* Stamps are unique, so no document can be replaced twice on one node. */
static void check_once(cake__trial_t *trial, const cake__op_t *op)
{
    for (uint32_t i = 0; i < trial->op_count; i++) {
        const cake__op_t *other = trial->ops[i];
        if (other != op && other->has_condition && other->expected == op->expected && other->timestamp != 0 &&
            cake__writer_of(other) == cake__writer_of(op) && other->keyspace == op->keyspace &&
            other->keys[0] == op->keys[0])
            cake__violation(trial, "conditions",
                            "conditional operations %u and %u on node %u both replaced timestamp %llx", other->number,
                            op->number, op->node_id, (unsigned long long)op->expected);
    }
}

void cake__check_condition(cake__trial_t *trial, const cake__op_t *op, cake_hlc_t found)
{
    const cake__trial_node_t *node = cake__writer_of(op);
    const cake__stamp_t seen = seen_before(op, node), *before = &seen, *now = &node->disk.seen[cake__place(op, 0)];
    bool is_done = op->state == CAKE__OP_ACKED || op->err == CAKE_ECONSISTENCY;
    if (!op->has_condition || (!is_done && op->err != CAKE_ECONFLICT))
        return;
    bool was_live = before->hlc != 0 && !before->is_tombstone && !before->was_killed && !now->was_killed;
    bool was_deleted = trial->deleted[cake__place(op, 0)] >= before->hlc; /* >=: stamps of two nodes may be equal */
    if (!is_done && found == op->expected)
        cake__violation(trial, "conditions", "operation %u was rejected although its condition was met", op->number);
    else if (!is_done)
        check_local(trial, op, before, now, found);
    else if (op->expected == 0 && was_live && !was_deleted && !has_delete_beside(trial, op))
        cake__violation(trial, "conditions",
                        "operation %u expected no document and succeeded, but its node had timestamp %llx", op->number,
                        (unsigned long long)before->hlc);
    else if (op->expected != 0 && op->expected < before->hlc)
        cake__violation(trial, "conditions",
                        "operation %u expected timestamp %llx and succeeded, but its node had %llx", op->number,
                        (unsigned long long)op->expected, (unsigned long long)before->hlc);
    else if (op->expected != 0 && !node->has_lost_disk)
        check_once(trial, op);
}

static bool share_key(const cake__op_t *a, const cake__op_t *b)
{
    for (unsigned i = 0; a->keyspace == b->keyspace && i < a->count; i++) {
        for (unsigned k = 0; k < b->count; k++) {
            if (a->keys[i] == b->keys[k])
                return true;
        }
    }
    return false;
}

static bool is_acknowledged_write(const cake__op_t *op)
{
    return op->kind <= CAKE__OP_DEL && op->state == CAKE__OP_ACKED && op->timestamp != 0;
}

/* Calls that do not overlap are the subject of check_clock.c. A node that has just started holds a write back until it
 * knows the time of the replicas that the write's level needs, so a write at a lower level can pass. */
void cake__check_order(cake__trial_t *trial, const cake__op_t *op)
{
    const uint32_t end = (uint32_t)cake__min_u64(trial->op_count, op->number + ORDER_WINDOW);
    if (!is_acknowledged_write(op))
        return;
    for (uint32_t i = op->number - (uint32_t)cake__min_u64(op->number, ORDER_WINDOW); i < end; i++) {
        const cake__op_t *other = trial->ops[i], *early = i < op->number ? other : op, *late = early == op ? other : op;
        if (other->node == op->node && other->starts == op->starts && other != op && is_acknowledged_write(other) &&
            (early->level == late->level || early->level == CAKE_NONE) && early->done_ns > late->issued_ns &&
            early->timestamp > late->timestamp && share_key(op, other))
            cake__violation(trial, "order", "operation %u has overtaken operation %u of the same node and key",
                            late->number, early->number);
    }
}
