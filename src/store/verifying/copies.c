/* copies.c finds the row of a record, on this node or on another replica. */
#include "store/documents/keyspace.h"
#include "store/verifying/verify.h"

bool cake__is_same_record(const cake_record_t *a, const cake_record_t *b)
{
    return a->hlc == b->hlc && cake__dot_equal(a->dot, b->dot) && a->is_tombstone == b->is_tombstone;
}

void cake__follow_record(const cake__held_t *keyspace, bool has_deadline, const cake_record_t *record,
                         cake_record_t *row)
{
    if (has_deadline || cake__version_hlc(row) < __atomic_load_n(&keyspace->cleared_below, __ATOMIC_ACQUIRE))
        row->is_tombstone = record->is_tombstone;
}

static bool is_row_of(const cake__held_t *keyspace, cake__compared_row_t *row, const cake_record_t *record)
{
    cake__follow_record(keyspace, row->value.expires, record, &row->record);
    return cake__is_same_record(&row->record, record);
}

int cake__verify_fetch(cake__verifying_t *verifying, const cake_record_t *record, cake__compare_answer_t *answer,
                       cake__compared_row_t *out)
{
    cake__buf_t request;
    int found = CAKE_ENOTFOUND;
    cake__buf_init(&request, verifying->store->alloc);
    cake__compare_put_head(&request, verifying->keyspace->name, CAKE__COMPARE_ROW, 0);
    cake__put_bytes(&request, record->id.bytes, sizeof record->id.bytes);
    for (size_t i = 0; found != 0 && i < verifying->peer_count; i++) {
        if (cake__compare_ask(verifying->store, verifying->peers[i], &request, answer) != 0)
            continue;
        if (cake__compare_get_row(answer, out) && is_row_of(verifying->keyspace, out, record))
            found = 0;
        else
            cake__compare_end(answer);
    }
    cake__buf_free(&request);
    return found;
}

typedef struct {
    cake__verifying_t *verifying;
    cake_id_t id;
    cake__compared_row_t *out;
    bool is_found;
    int err;
} own_t;

static int on_own(void *arg, const cake_row_t *row)
{
    own_t *own = arg;
    cake__buf_t *buf = &own->verifying->own;
    own->is_found = true;
    own->out->record = cake__row_record(row);
    cake__put_bytes(buf, row->key.data, row->key.len);
    cake__put_bytes(buf, row->value.data, row->value.len);
    own->out->value = cake__row_value(row);
    return buf->err;
}

static void read_own(void *arg)
{
    own_t *own = arg;
    cake_storage_t *storage = own->verifying->store->storage;
    own->err = storage->ops->fetch(storage, cake__slice_str(own->verifying->keyspace->name), &own->id, 1, on_own, own);
}

int cake__verify_read(cake__verifying_t *verifying, const cake_record_t *record, cake__compared_row_t *out)
{
    own_t own = {.verifying = verifying, .id = record->id, .out = out};
    cake__buf_clear(&verifying->own);
    int err = cake__verify_run_in_lane(verifying->keyspace, read_own, &own);
    if (err != 0 || own.err != 0)
        return err != 0 ? err : own.err;
    if (!own.is_found || !is_row_of(verifying->keyspace, out, record))
        return CAKE_ENOTFOUND;
    out->value.key.data = verifying->own.data;
    out->value.value.data = verifying->own.data + out->value.key.len;
    return 0;
}

bool cake__verify_is_nowhere(cake__verifying_t *verifying, const cake_record_t *record)
{
    cake__buf_t request;
    bool is_nowhere =
        cake__run_on_loop(verifying->store->env, cake__verify_note_absent, verifying) == 0 && verifying->has_all;
    cake__buf_init(&request, verifying->store->alloc);
    cake__compare_put_head(&request, verifying->keyspace->name, CAKE__COMPARE_ROW, 0);
    cake__put_bytes(&request, record->id.bytes, sizeof record->id.bytes);
    for (size_t i = 0; is_nowhere && i < verifying->peer_count; i++) {
        cake__compare_answer_t answer;
        cake__compared_row_t row;
        int err = cake__compare_ask(verifying->store, verifying->peers[i], &request, &answer);
        bool has_row = err == 0 && cake__reader_left(&answer.reader) > 0;
        is_nowhere = err == CAKE_ENOTFOUND || err == CAKE_ECORRUPT || (err == 0 && !has_row) ||
                     (has_row && cake__compare_get_row(&answer, &row) && cake__beats(record, &row.record));
        cake__compare_end(&answer);
    }
    cake__buf_free(&request);
    return is_nowhere;
}
