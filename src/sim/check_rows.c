/* Checker "rows": what reaches a disk is what a client asked for, unchanged, and was not refused. This file also keeps,
 * for each disk and key, the greatest write that was ever durable there; the other checkers compare with it.
 *
 * Checker "together": what one call has put and deleted is on a disk as a whole or not at all. This holds only if it
 * came there as it was sent: sessions, repairs and reads that mend a replica send single documents. */
#include "sim/sim.h"
#include "store/sending/origin.h"

static void check_value(cake__disk_t *disk, const cake_write_t *write, uint32_t keyspace, uint32_t key,
                        uint32_t *number)
{
    cake__trial_t *trial = disk->trial;
    uint32_t item;
    if (!cake__value_parse(write->value, number, &item) || *number >= trial->op_count) {
        cake__violation(trial, "rows", "node %u stored a value that was never written (%zu bytes)", disk->node->id,
                        write->value.len);
        return;
    }
    cake__op_t *op = trial->ops[*number];
    if (op->kind != CAKE__OP_PUT || item >= op->count || cake__op_deletes(op, item) || op->keyspace != keyspace ||
        op->keys[item] != key)
        cake__violation(trial, "rows", "node %u stored the value of operation %u under the wrong key", disk->node->id,
                        *number);
    else if (op->state == CAKE__OP_REFUSED)
        cake__violation(trial, "rows", "node %u stored operation %u, which was rejected with %s", disk->node->id,
                        *number, cake_err_name(op->err));
    op->was_seen = true;
    const bool may_be_repeated = op->met_full_disk && !op->has_condition;
    if (op->first_stamp == 0 || (may_be_repeated && !cake__is_reissuer(write->dot.actor)))
        op->first_stamp = cake__max_u64(op->first_stamp, write->hlc - item * CAKE__STAMP_CLASSES);
    if (cake__is_reissuer(write->dot.actor))
        op->last_reissue = cake__max_u64(op->last_reissue, write->hlc);
    if (trial->shards != NULL && !may_be_repeated && op->first_stamp != write->hlc - item * CAKE__STAMP_CLASSES &&
        write->hlc > op->last_reissue)
        cake__violation(trial, "forwarding", "node %u stored operation %u with a second timestamp, so it ran twice",
                        disk->node->id, *number);
}

void cake__check_row(cake__disk_t *disk, const cake_write_t *write)
{
    cake__trial_t *trial = disk->trial;
    cake__stamp_t stamp = {write->hlc, write->dot, CAKE__OP_NONE, write->kind == CAKE_WRITE_TOMBSTONE, false};
    uint32_t keyspace, key;
    if (!cake__keyspace_parse(trial, write->keyspace, &keyspace) || !cake__key_parse(trial, write->key, &key) ||
        key >= trial->plan.keys) {
        cake__violation(trial, "rows", "node %u stored a key that was never written", disk->node->id);
        return;
    }
    char name[32];
    cake__stored_keyspace(trial, keyspace, key, name);
    if (!cake__slice_equal(write->keyspace, cake__slice_str(name)))
        cake__violation(trial, "rows", "node %u stored key %u outside its shard", disk->node->id, (unsigned)key);
    if (!stamp.is_tombstone)
        check_value(disk, write, keyspace, key, &stamp.op);
    cake__check_followed(disk->node, write->hlc);
    size_t place = (size_t)keyspace * trial->plan.keys + key;
    if (stamp.is_tombstone)
        trial->deleted[place] = cake__max_u64(trial->deleted[place], stamp.hlc);
    cake__stamp_t *seen = &disk->seen[place];
    bool is_reissue = !stamp.is_tombstone && stamp.op == seen->op && seen->hlc != 0 && !seen->is_tombstone;
    if (!is_reissue) /* else the document is the same, and watches are not told */
        disk->node->written[place] = write->hlc;
    if (cake__stamp_is_above(&stamp, seen))
        *seen = stamp;
}

void cake__note_full_disk(cake__trial_t *trial, const cake_write_t *write)
{
    uint32_t number, item;
    if (trial->shards != NULL && cake__value_parse(write->value, &number, &item) && number < trial->op_count)
        trial->ops[number]->met_full_disk = true;
}

void cake__check_may_turn_up(cake__trial_t *trial, const cake_write_t *write)
{
    uint32_t number, item;
    if (write->kind == CAKE_WRITE_PUT && cake__value_parse(write->value, &number, &item) && number < trial->op_count)
        trial->ops[number]->may_turn_up = true;
}

/* ---- what was put together ----------------------------------------------------------------------------------------*/

/* Whether the write did not come by a session or a repair, which send single documents. */
bool cake__is_as_sent(const cake_write_t *write)
{
    const cake__origin_t *origin = write->context == NULL ? NULL : write->context->arg;
    return write->context == NULL || (origin != NULL && origin->flight_id != 0);
}

/* Whether a read at a level may have sent this document, alone, to a replica that lacked it. A forwarded read
 * may run after its client has had a reply. */
static bool was_read(const cake__trial_t *trial, const cake__op_t *op, uint32_t item)
{
    for (uint32_t i = 0; i < trial->op_count; i++) {
        const cake__op_t *other = trial->ops[i];
        const bool may_be_later = other->done_ns >= op->issued_ns || trial->shards != NULL;
        if (other->kind == CAKE__OP_GET_AT && may_be_later && other->keyspace == op->keyspace &&
            other->keys[0] == op->keys[item])
            return true;
    }
    return false;
}

/* Called once all rows of a batch are noted. A document that a repair writes again has a new stamp, and is skipped. */
void cake__check_together(cake__disk_t *disk, const cake_write_t *write)
{
    const cake__trial_t *trial = disk->trial;
    uint32_t number, item;
    if (write->kind != CAKE_WRITE_PUT || !cake__is_as_sent(write) || !cake__value_parse(write->value, &number, &item) ||
        number >= trial->op_count)
        return;
    const cake__op_t *op = trial->ops[number];
    for (uint32_t i = 0; i < op->count && write->hlc == op->first_stamp + item * CAKE__STAMP_CLASSES; i++) {
        size_t place = cake__place(op, i);
        cake_hlc_t stamp = op->first_stamp + i * CAKE__STAMP_CLASSES;
        bool is_there = disk->seen[place].hlc >= stamp;
        cake_hlc_t deleted = trial->deleted[place];
        bool is_gone = deleted > stamp || (deleted == stamp && cake__op_deletes(op, i)); /* perhaps purged already */
        if (is_there || is_gone || was_read(trial, op, item))
            continue;
        cake__violation(disk->trial, "together", "node %u wrote item %u of operation %u without item %u",
                        disk->node->id, (unsigned)item, (unsigned)number, (unsigned)i);
    }
}
