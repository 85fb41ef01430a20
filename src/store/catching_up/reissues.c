#include "store/catching_up/reissues.h"

#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/documents/wipe.h"
#include "store/replicas/features.h"

#define HEAD_BYTES (CAKE__DEADLINE_BYTES + CAKE__LINEAGE_BYTES)
#define KINDS      "fikmo" /* of types/record.h, but for shares and what has a head anyway */

/* A share says by itself how old it is. Programs have keys that begin with FF, too, such as negative numbers: they
 * get no head, which version 0.1.0 could not read. */
static bool is_collected(cake_slice_t key)
{
    cake__wipe_key_t wipe;
    return cake__wipe_key(key, &wipe) && memchr(KINDS, ((const uint8_t *)key.data)[1], sizeof KINDS - 1) != NULL &&
           !cake__is_element_share(key);
}

static cake__original_t original_of(const cake__value_t *value)
{
    return value->expires ? cake__deadline_original(value->value) : (cake__original_t){0, 0};
}

/* The value of the copy begins with room for a head of this length. NULL: no memory. */
static cake__value_t *copy(cake__session_answer_t *answer, const cake_alloc_t *alloc, const cake__value_t *from,
                           size_t head)
{
    cake__answer_copy_t *made = cake__malloc(alloc, sizeof *made + from->key.len + head + from->value.len);
    if (made == NULL)
        return NULL;
    uint8_t *key = (uint8_t *)(made + 1), *value = key + from->key.len;
    *made = (cake__answer_copy_t){answer->copies, *from};
    answer->copies = made;
    memcpy(key, from->key.data, from->key.len);
    if (from->value.len > 0)
        memcpy(value + head, from->value.data, from->value.len);
    made->value.key = cake__slice(key, from->key.len);
    made->value.value = cake__slice(value, head + from->value.len);
    return &made->value;
}

/* ---- those of this node -------------------------------------------------------------------------------------------*/

typedef struct {
    cake__session_answer_t *answer;
    const cake_alloc_t *alloc;
    cake__own_row_t *row;
} reading_t;

static int on_row(void *arg, const cake_row_t *row)
{
    const reading_t *reading = arg;
    const cake__value_t value = cake__row_value(row);
    if (row->is_tombstone || (!value.expires && !is_collected(value.key)))
        return 0;
    reading->row->dot = cake__row_record(row).dot;
    if (value.expires)
        reading->row->lineage = cake__deadline_lineage(value.value);
    reading->row->tag = copy(reading->answer, reading->alloc, &value, 0);
    return reading->row->tag == NULL ? CAKE_ENOMEM : 0;
}

int cake__reissues_read(cake__session_answer_t *answer, const cake__held_t *keyspace)
{
    cake_storage_t *storage = keyspace->store->storage;
    int err = 0;
    for (size_t i = 0; i < answer->compared.absent_count && err == 0; i++) {
        reading_t reading = {answer, keyspace->store->alloc, &answer->rows[i]};
        if (reading.row->dot.seq != 0)
            err = storage->ops->fetch(storage, cake__slice_str(keyspace->name), &answer->compared.absent[i], 1, on_row,
                                      &reading);
    }
    return err;
}

/* A copy of a copy names the first original. What a wipe that is known here takes is written as gone. */
static int mark(cake__session_answer_t *answer, const cake__held_t *keyspace, const cake__set_change_t *change,
                const cake_record_t *old, cake__value_t *value)
{
    cake__original_t original = original_of(value);
    cake__value_t plain = *value;
    if (original.version == 0)
        original = (cake__original_t){cake__version_hlc(old), old->hlc};
    bool is_gone = cake__wipe_takes(keyspace, change, value->key, &(cake_record_t){.hlc = original.version});
    plain.value = is_gone ? cake__slice(NULL, 0) : cake__value_plain(value);
    if (plain.value.len > CAKE__UNIT_BYTES_MAX - HEAD_BYTES)
        return 0;
    const cake__value_t *made = copy(answer, keyspace->store->alloc, &plain, HEAD_BYTES);
    if (made == NULL)
        return CAKE_ENOMEM;
    void *head = (void *)(uintptr_t)made->value.data;
    cake__deadline_put(head, is_gone ? CAKE__GONE_MS : cake__value_expires_ms(value), 0);
    cake__deadline_add_original(head, original);
    value->value = made->value;
    value->expires = true;
    return 0;
}

int cake__reissues_mark(cake__session_answer_t *answer, const cake__held_t *keyspace, cake__set_change_t *change)
{
    size_t count;
    const cake__reissue_t *reissues = cake__change_reissues(change, &count);
    bool takes_heads = count > 0 && cake__replicas_understand(keyspace->store, CAKE__FEATURE_DEADLINES);
    int err = 0;
    for (size_t i = 0; i < count && err == 0; i++) {
        cake_record_t record;
        void *tag;
        if (!cake__change_find(change, &reissues[i].made.id, &record, &tag) || tag == NULL ||
            !cake__dot_equal(record.dot, reissues[i].made.dot))
            continue;
        cake__value_t *value = tag;
        if (value->expires || (takes_heads && is_collected(value->key)))
            err = mark(answer, keyspace, change, &reissues[i].old, value);
    }
    return err;
}

/* ---- those of others ----------------------------------------------------------------------------------------------*/

bool cake__reissues_come(const cake__session_answer_t *answer)
{
    for (size_t i = 0; i < answer->chunk.count; i++) {
        if (original_of(&answer->values[i]).version != 0)
            return true;
    }
    return false;
}

int cake__reissues_extend(const cake__session_answer_t *answer, cake__receiver_t *receiver, cake__set_change_t *change)
{
    int err = 0;
    for (size_t i = 0; i < answer->chunk.count && err == 0; i++) {
        cake__original_t original = original_of(&answer->values[i]);
        if (original.version != 0 && cake__receiver_phase(receiver) == CAKE__PHASE_RUNNING)
            err = cake__change_extend_reissue(change, &answer->records[i], original);
    }
    if (err != 0 && err != CAKE_ENOMEM)
        cake__receiver_abort(receiver, "its timestamps are too far ahead of this machine's clock");
    return err == CAKE_ENOMEM ? err : 0;
}
