#include "store/catching_up/reissues.h"

#include "hlc/classes.h"
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/wipe.h"
#include "store/replicas/features.h"

#define SOME_VERSION 1u      /* of an original that is not named: below all others */
#define KINDS        "fikmo" /* of types/encoding/record.h, but for shares and what has a head anyway */

/* A share says by itself how old it is. Programs have keys that begin with FF, too, such as negative numbers: they
 * get no head, which version 0.1.0 could not read. */
static bool is_collected(cake_slice_t key)
{
    cake__wipe_key_t wipe;
    return cake__wipe_key(key, &wipe) && memchr(KINDS, ((const uint8_t *)key.data)[1], sizeof KINDS - 1) != NULL &&
           !cake__is_element_share(key);
}

static cake__lineage_t lineage_of(const cake__value_t *value)
{
    return value->expires ? cake__deadline_lineage(value->value) : (cake__lineage_t){.earliest_ms = 0};
}

/* What a write stands for: itself, unless it names something else. */
static cake__original_t first_of(const cake_record_t *record, const cake__lineage_t *lineage)
{
    const cake__original_t named = lineage->original;
    return (cake__original_t){named.version != 0 ? named.version : cake__version_hlc(record),
                              named.hlc != 0 ? named.hlc : record->hlc};
}

/* version 0: it is neither a copy, nor an extension of one. A named original may be a copy that names nothing. */
static cake__original_t original_of(const cake_record_t *record, const cake__value_t *value)
{
    const cake__lineage_t lineage = lineage_of(value);
    const cake_dot_t root = lineage.root.seq != 0 ? lineage.root : lineage.dot.seq != 0 ? lineage.dot : record->dot;
    cake__original_t first = first_of(record, &lineage);
    if (cake__is_reissuer(root.actor) && !record->is_tombstone)
        first.version = SOME_VERSION;
    else if (lineage.original.version == 0)
        first.version = 0;
    return first;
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

/* Gives the document a new head. One that is too large for it stays as it is. */
static int give_head(cake__session_answer_t *answer, const cake_alloc_t *alloc, cake__value_t *value, bool is_gone,
                     const cake__lineage_t *lineage)
{
    size_t len = cake__head_len(cake__lineage_follows(lineage));
    cake__value_t plain = *value;
    plain.value = is_gone ? cake__slice(NULL, 0) : cake__value_plain(value);
    if (plain.value.len > CAKE__UNIT_BYTES_MAX - len)
        return 0;
    const cake__value_t *made = copy(answer, alloc, &plain, len);
    if (made == NULL)
        return CAKE_ENOMEM;
    void *head = (void *)(uintptr_t)made->value.data;
    cake__deadline_put(head, is_gone ? CAKE__GONE_MS : cake__value_expires_ms(value), 0);
    cake__deadline_add(head, lineage);
    value->value = made->value;
    value->expires = true;
    return 0;
}

/* ---- the rows that it takes ---------------------------------------------------------------------------------------*/

static int want_absent(cake__session_answer_t *answer, const cake__held_t *keyspace, const cake__receiver_t *receiver)
{
    for (size_t i = 0; i < answer->compared.absent_count; i++) {
        if (!cake__receiver_needs_row(receiver, &answer->compared.absent[i]))
            continue;
        if (answer->rows == NULL)
            answer->rows = cake__calloc(keyspace->store->alloc, answer->compared.absent_count, sizeof *answer->rows);
        if (answer->rows == NULL)
            return CAKE_ENOMEM;
        answer->rows[i].dot.seq = 1;
    }
    answer->compared.rows = answer->rows;
    return 0;
}

/* Also rows that are no extensions: they may be by the time that the chunk is staged. */
static int want_met(cake__session_answer_t *answer, const cake__held_t *keyspace)
{
    for (size_t i = 0; i < answer->chunk.count; i++) {
        const cake_record_t *record = &answer->records[i];
        cake_record_t held;
        if (original_of(record, &answer->values[i]).version == 0 ||
            !cake_orswot_get(keyspace->set, &record->id, &held) || !cake__beats(record, &held))
            continue;
        if (answer->met == NULL)
            answer->met = cake__calloc(keyspace->store->alloc, answer->chunk.count, sizeof *answer->met);
        if (answer->met == NULL)
            return CAKE_ENOMEM;
        answer->met[i].is_wanted = true;
    }
    return 0;
}

int cake__reissues_want(cake__session_answer_t *answer, const cake__held_t *keyspace, const cake__receiver_t *receiver)
{
    answer->heads_all = keyspace->has_deadlines;
    int err = want_absent(answer, keyspace, receiver);
    return err != 0 ? err : want_met(answer, keyspace);
}

typedef struct {
    cake__session_answer_t *answer;
    const cake_alloc_t *alloc;
    size_t at, bytes;
} reading_t;

static int on_absent(void *arg, const cake_row_t *row)
{
    reading_t *reading = arg;
    const cake__value_t value = cake__row_value(row);
    cake__own_row_t *own = &reading->answer->rows[reading->at];
    reading->bytes += row->value.len; /* what is not copied here, the lane reads */
    if (row->is_tombstone || (!value.expires && !reading->answer->heads_all && !cake__may_be_collected(value.key)))
        return 0;
    own->dot = cake__row_record(row).dot;
    own->lineage = lineage_of(&value);
    own->tag = copy(reading->answer, reading->alloc, &value, 0);
    return own->tag == NULL ? CAKE_ENOMEM : 0;
}

static int on_met(void *arg, const cake_row_t *row)
{
    reading_t *reading = arg;
    const cake__value_t value = cake__row_value(row);
    cake__met_row_t *met = &reading->answer->met[reading->at];
    reading->bytes += row->value.len;
    met->record = cake__row_record(row);
    met->has_same_value =
        !row->is_tombstone &&
        cake__slice_equal(cake__value_plain(&value), cake__value_plain(&reading->answer->values[reading->at]));
    if (cake__since(&met->record) == 0 && lineage_of(&value).original.version == 0)
        return 0;
    met->value = copy(reading->answer, reading->alloc, &value, 0);
    return met->value == NULL ? CAKE_ENOMEM : 0;
}

int cake__reissues_read(cake__session_answer_t *answer, const cake__held_t *keyspace)
{
    cake_storage_t *storage = keyspace->store->storage;
    const cake_slice_t name = cake__slice_str(keyspace->name);
    cake__compared_t *compared = &answer->compared;
    reading_t reading = {answer, keyspace->store->alloc};
    int err = 0;
    for (; answer->met != NULL && reading.at < answer->chunk.count && err == 0; reading.at++) {
        if (reading.bytes >= CAKE__LANE_BATCH_BYTES) {
            answer->chunk.left = answer->chunk.count - reading.at;
            break;
        }
        if (answer->met[reading.at].is_wanted)
            err = storage->ops->fetch(storage, name, &answer->records[reading.at].id, 1, on_met, &reading);
    }
    for (reading.at = 0; answer->rows != NULL && reading.at < compared->absent_count && err == 0; reading.at++) {
        if (reading.bytes >= CAKE__LANE_BATCH_BYTES) {
            compared->absent_left = compared->absent_count - reading.at;
            break;
        }
        if (answer->rows[reading.at].dot.seq != 0)
            err = storage->ops->fetch(storage, name, &compared->absent[reading.at], 1, on_absent, &reading);
    }
    return err;
}

/* ---- those of this node -------------------------------------------------------------------------------------------*/

bool cake__copy_takes_head(const cake_store_t *store, bool has_deadlines, const cake__value_t *value)
{
    bool needs_one = cake__may_be_collected(value->key) ? is_collected(value->key) : has_deadlines;
    return value->expires || (needs_one && cake__replicas_understand(store, CAKE__FEATURE_DEADLINES));
}

/* A copy of a copy names the first original. */
cake__lineage_t cake__copy_lineage(const cake_record_t *old, const cake__value_t *value, uint64_t now_ms)
{
    const cake__lineage_t was = lineage_of(value);
    cake__lineage_t lineage = cake__lineage_next(was, old->dot, cake__value_expires_ms(value), now_ms);
    lineage.original = first_of(old, &was);
    return lineage;
}

/* What a wipe that is known here takes is written as gone. Others may have seen the very write deleted. */
static int mark(cake__session_answer_t *answer, const cake__held_t *keyspace, const cake__set_change_t *change,
                const cake_record_t *old, cake__value_t *value)
{
    const cake__lineage_t lineage = cake__copy_lineage(old, value, UINT64_MAX);
    bool is_gone = cake__wipe_takes(keyspace, change, value->key, &(cake_record_t){.hlc = lineage.original.version});
    return give_head(answer, keyspace->store->alloc, value, is_gone, &lineage);
}

int cake__reissues_mark(cake__session_answer_t *answer, const cake__held_t *keyspace, cake__set_change_t *change)
{
    size_t count;
    const cake__reissue_t *reissues = cake__change_reissues(change, &count);
    int err = 0;
    for (size_t i = 0; i < count && err == 0; i++) {
        cake_record_t record;
        void *tag;
        if (!cake__change_find(change, &reissues[i].made.id, &record, &tag) || tag == NULL ||
            !cake__dot_equal(record.dot, reissues[i].made.dot))
            continue;
        if (cake__copy_takes_head(keyspace->store, answer->heads_all, tag))
            err = mark(answer, keyspace, change, &reissues[i].old, tag);
    }
    return err;
}

/* ---- those of others ----------------------------------------------------------------------------------------------*/

bool cake__reissue_undoes(const cake__set_change_t *change, const cake_record_t *record, const cake__value_t *value)
{
    cake_record_t held;
    return cake__change_undoes(change, record, original_of(record, value), &held);
}

bool cake__reissues_come(const cake__session_answer_t *answer)
{
    for (size_t i = 0; i < answer->chunk.count; i++) {
        if (original_of(&answer->records[i], &answer->values[i]).version != 0)
            return true;
    }
    return false;
}

/* An extension that has come since the row was read is no copy, and its row is taken as it is. */
static int extend(cake__session_answer_t *answer, size_t at, const cake_alloc_t *alloc, cake__set_change_t *change)
{
    const cake_record_t *record = &answer->records[at];
    const cake__original_t theirs = original_of(record, &answer->values[at]);
    const cake__met_row_t met = answer->met != NULL ? answer->met[at] : (cake__met_row_t){.is_wanted = false};
    cake_record_t held;
    if (!cake__change_undoes(change, record, theirs, &held))
        return 0;
    bool has_same_value = met.has_same_value && cake__version_hlc(&met.record) == cake__version_hlc(&held);
    cake_hlc_t named = lineage_of(&answer->values[at]).original.version;
    if (!has_same_value && (named == 0 || cake__version_hlc(&held) < named))
        return 0;
    if (met.value == NULL || !cake__dot_equal(met.record.dot, held.dot))
        return cake__since(&held) == 0 ? 0 : cake__change_extend_copy(change, record, NULL);
    cake__lineage_t lineage = lineage_of(met.value);
    lineage.original = first_of(&held, &lineage);
    if (lineage.original.version < (has_same_value ? theirs.version : named) || lineage.original.hlc <= theirs.hlc)
        return 0;
    int err = give_head(answer, alloc, met.value, false, &lineage);
    return err != 0 ? err : cake__change_extend_copy(change, record, met.value);
}

int cake__reissues_extend(cake__session_answer_t *answer, const cake__held_t *keyspace, cake__receiver_t *receiver,
                          cake__set_change_t *change)
{
    const size_t count = answer->chunk.count - answer->chunk.left;
    int err = 0;
    for (size_t i = 0; i < count && err == 0 && cake__receiver_phase(receiver) == CAKE__PHASE_RUNNING; i++)
        err = extend(answer, i, keyspace->store->alloc, change);
    if (err != 0 && err != CAKE_ENOMEM)
        cake__receiver_abort(receiver, "the sender's timestamps are too far ahead of this machine's clock");
    return err == CAKE_ENOMEM ? err : 0;
}
