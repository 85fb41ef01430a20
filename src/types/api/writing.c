/* Writes that carry edits of the caller: elements of collections, and documents that replace counters. */
#include "types/api/collection.h"

#include "store/value_limit.h"
#include "types/api/forwarding.h"
#include "types/encoding/element.h"
#include "types/engine/elements.h"
#include "types/engine/reclaimer.h"

/* ---- encoding the caller's edits ----------------------------------------------------------------------------------*/

/* A member of a set has no value. The score of a member of a sorted set is encoded at `at`. */
static int encode_value(cake__key_kind_t kind, cake_edit_t *edit, uint8_t *at)
{
    double score;
    uint64_t sortable;
    if (kind == CAKE__KEY_LIST)
        return cake_list_is_position(cake_key_slice(&edit->key)) && edit->ttl_ms == 0 ? 0 : CAKE_EINVAL;
    if (kind == CAKE__KEY_HASH || edit->is_delete)
        return 0;
    if (kind == CAKE__KEY_SET)
        return edit->len == 0 ? 0 : CAKE_EINVAL;
    if (edit->len != sizeof score || edit->value == NULL)
        return CAKE_EINVAL;
    memcpy(&score, edit->value, sizeof score);
    if (!cake__score_sortable(score, &sortable))
        return CAKE_EINVAL;
    cake__store_be(at, sortable, sizeof sortable);
    edit->value = at;
    return 0;
}

/* These are the edits of records that the store has to write. */
typedef struct records {
    cake_edit_t *edits; /* The same block also holds the keys and scores. */
    size_t count;
    cake__buf_t values; /* These are the values of the elements with long names. */
} records_t;

/* The buffer may still move, so the edit points to the buffer struct until make_edits has finished. */
static int join_name(const cake_types_t *types, cake_edit_t *edit, cake_slice_t name, cake__buf_t *values)
{
    size_t at = values->len;
    if (edit->value == NULL && edit->len > 0)
        return CAKE_EINVAL;
    if (edit->len > cake__store_value_limit(types->store))
        return CAKE_ETOOBIG;
    cake__element_join(cake__slice(edit->value, edit->len), name, values);
    edit->value = values;
    edit->len = values->len - at;
    return values->err;
}

static int make_edits(const cake_types_t *types, const cake__element_edits_t *elements, cake__record_key_t *record,
                      records_t *out)
{
    const size_t prefix_len = record->len, score_len = elements->kind == CAKE__KEY_SORTED ? sizeof(double) : 0;
    size_t bytes = elements->count * sizeof *out->edits;
    for (size_t i = 0; i < elements->count; i++)
        bytes += prefix_len + CAKE__ELEMENT_LONG_BYTES + (size_t)cake__min_u64(elements->all[i].key.len, CAKE_KEY_MAX) +
                 score_len;
    out->edits = cake__malloc(types->alloc, bytes);
    if (out->edits == NULL)
        return CAKE_ENOMEM;
    for (uint8_t *at = (uint8_t *)(out->edits + elements->count); out->count < elements->count; out->count++) {
        const cake_slice_t name = cake_key_slice(&elements->all[out->count].key);
        cake_edit_t *edit = &out->edits[out->count];
        *edit = elements->all[out->count];
        record->len = prefix_len;
        int err = cake__record_of_name(record, name);
        if (err == 0)
            err = encode_value(elements->kind, edit, at);
        if (err == 0 && !edit->is_delete && cake__element_takes_digest(prefix_len, name))
            err = join_name(types, edit, name, &out->values);
        if (err != 0)
            return err;
        edit->key = cake_key_bytes(memcpy(at + score_len, record->data, record->len), record->len);
        at += score_len + record->len;
    }
    record->len = prefix_len;
    for (size_t i = 0, at = 0; at < out->values.len; i++) {
        if (out->edits[i].value == &out->values) {
            out->edits[i].value = out->values.data + at;
            at += out->edits[i].len;
        }
    }
    return 0;
}

/* ---- writes that have to read -------------------------------------------------------------------------------------*/

/* A write is a plain write of records unless it may have to deal with a TTL, with increments or with another type.
 * Only the voters of a shard know that. */
static bool needs_transaction(const cake_types_t *types, cake__key_kind_t kind)
{
    return __atomic_load_n(&types->has_leases, __ATOMIC_RELAXED) ||
           ((kind == CAKE__KEY_HASH || kind == CAKE__KEY_SORTED) &&
            (__atomic_load_n(&types->db.assumed, __ATOMIC_RELAXED) & CAKE__HAS_SUMS) != 0) ||
           cake__reclaimer_has_one_type_per_key(types->db.reclaimer) || cake__types_sharded(types) != NULL;
}

/* A condition names the timestamp that a read returns, which is that of the last increment if there is a later one. The
 * store compares with the record, so the condition is translated. Returns false if the condition does not hold. */
static bool translate_condition(cake__parts_t *parts, const cake__record_key_t *record, cake_edit_t *edit,
                                cake_hlc_t *found)
{
    cake__element_t element;
    if (!edit->has_condition || !cake__element_read(parts, record, &element) || element.counted <= element.version)
        return true;
    *found = element.counted;
    bool holds = edit->expected == element.counted;
    edit->expected = element.version;
    return holds;
}

static void record_of_edit(const cake_edit_t *edit, cake__record_key_t *record)
{
    record->len = edit->key.len;
    memcpy(record->data, cake_key_slice(&edit->key).data, record->len);
}

static bool check_conditions(cake__call_t *call, cake__parts_t *parts, cake_edit_t *edits)
{
    const size_t held = parts->txn->read_count;
    cake__record_key_t record;
    cake_hlc_t found;
    for (size_t i = 0; i < (size_t)call->number && cake__parts_have_shares(parts); i++) {
        record_of_edit(&edits[i], &record);
        if (!translate_condition(parts, &record, &edits[i], &found)) {
            call->result = (cake_result_t){.err = CAKE_ECONFLICT, .timestamp = found, .conflict = i};
            return false;
        }
        cake__txn_release_to(parts->txn, held);
    }
    return true;
}

/* call->context holds the edits twice, because a repeated call needs the original conditions. */
void cake__run_write(cake__call_t *call, cake__txn_t *txn)
{
    const size_t count = (size_t)call->number;
    cake_edit_t *edits = memcpy((cake_edit_t *)call->context + count, call->context, count * sizeof *edits);
    const bool puts = call->access != CAKE__ACCESS_DELETE;
    cake__record_key_t record;
    cake__parts_t parts;
    if ((puts && !cake__call_fits_key(call, txn)) || !cake__parts_open(txn, call->kind, call->key, &parts) ||
        !check_conditions(call, &parts, edits))
        return;
    const bool may_empty = !puts && !cake__elements_are_emptied(&parts);
    if (puts)
        cake__elements_before_put(&parts);
    for (size_t i = 0; i < count; i++) {
        record_of_edit(&edits[i], &record);
        cake__element_reset_counter(&parts, &record);
        if (may_empty && parts.expires_ms != 0 && count <= CAKE__STEP_RECORDS)
            cake__txn_delete(txn, cake__record_bytes(&record)); /* The check for an empty collection must see this. */
    }
    if (may_empty)
        cake__elements_after_delete(&parts);
    call->edits = edits;
    call->edit_count = count;
}

void cake__run_clear(cake__call_t *call, cake__txn_t *txn)
{
    cake__parts_t parts;
    if (cake__parts_open(txn, call->kind, call->key, &parts))
        cake__elements_clear(&parts);
}

static int start_call(cake__call_t *call, const cake__completion_t *completion)
{
    if (completion->fn == NULL)
        return cake__call_wait(call, completion->result, NULL);
    call->on_done = completion->fn;
    call->arg = completion->arg;
    cake__call_post(call);
    return 0;
}

static cake__access_t access_of(const records_t *records)
{
    size_t deletes = 0, conditions = 0;
    for (size_t i = 0; i < records->count; i++) {
        deletes += records->edits[i].is_delete;
        conditions += records->edits[i].has_condition;
    }
    return deletes == records->count   ? CAKE__ACCESS_DELETE
           : deletes + conditions == 0 ? CAKE__ACCESS_PUT
                                       : CAKE__ACCESS_EXCLUSIVE;
}

/* Checks what the store would check before it accepts a write, and returns the size of all keys and values. */
static int measure_edits(const cake_types_t *types, const records_t *records, size_t *bytes)
{
    *bytes = 0;
    for (const cake_edit_t *edit = records->edits; edit < records->edits + records->count; edit++) {
        const size_t len = edit->is_delete ? 0 : edit->len;
        if (edit->ttl_ms > CAKE_TTL_MAX_MS || (edit->ttl_ms != 0 && edit->is_delete) ||
            (len > 0 && edit->value == NULL))
            return CAKE_EINVAL;
        if (len > cake__store_value_limit(types->store) || (*bytes += edit->key.len + len) > CAKE__UNIT_BYTES_MAX)
            return CAKE_ETOOBIG;
    }
    return 0;
}

static void copy_edits(const records_t *records, cake_edit_t *edits)
{
    uint8_t *at = (uint8_t *)(edits + 2 * records->count);
    for (size_t i = 0; i < records->count; i++) {
        cake_edit_t *edit = memcpy(&edits[i], &records->edits[i], sizeof *edit);
        edit->key =
            cake_key_bytes(memcpy(at, cake_key_slice(&records->edits[i].key).data, edit->key.len), edit->key.len);
        at += edit->key.len;
        edit->len = edit->is_delete ? 0 : edit->len;
        edit->value = edit->len == 0 ? NULL : memcpy(at, edit->value, edit->len);
        at += edit->len;
    }
}

int cake__call_create_write(cake_types_t *types, cake__key_kind_t kind, const cake_key_t *key, const cake_edit_t *edits,
                            size_t count, const cake_write_options_t *given, cake__call_t **out)
{
    const records_t records = {.edits = (cake_edit_t *)(uintptr_t)edits, .count = count};
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    size_t bytes;
    int err = given == NULL ? 0 : cake__options_copy(&options, sizeof options, given);
    if (err == 0)
        err = measure_edits(types, &records, &bytes);
    if (err == 0)
        err = cake__call_create(types, kind, key, options.level, 2 * count * sizeof(cake_edit_t) + bytes, out);
    if (err != 0)
        return err;
    copy_edits(&records, (*out)->context);
    (*out)->options = options;
    (*out)->number = (int64_t)count;
    (*out)->writes_documents = kind == CAKE__KEY_STRING;
    (*out)->run = (*out)->writes_documents ? cake__run_overwrite : cake__run_write;
    (*out)->access = (*out)->writes_documents ? CAKE__ACCESS_UNORDERED : access_of(&records);
    return 0;
}

static int queue_write(cake_types_t *types, const cake__element_edits_t *elements, const records_t *records,
                       const cake_write_options_t *given, const cake__completion_t *completion)
{
    cake__call_t *call;
    int err =
        cake__call_create_write(types, elements->kind, &elements->key, records->edits, records->count, given, &call);
    return err != 0 ? err : start_call(call, completion);
}

/* ---- documents that replace counters ------------------------------------------------------------------------------*/

/* One scan saves an import into a keyspace without counters from examining each key. */
static bool may_have_counters(const cake__call_t *call, cake__txn_t *txn)
{
    static const uint8_t shares[] = {CAKE__RECORD_MARK, CAKE__RECORD_SHARE};
    const cake__range_t range = {.prefix = {shares, sizeof shares}, .keys_only = true};
    return call->number == 1 || cake__txn_has_any(txn, &range);
}

void cake__run_overwrite(cake__call_t *call, cake__txn_t *txn)
{
    call->edits = call->context;
    call->edit_count = (size_t)call->number;
    if (txn->as_of != 0 || !may_have_counters(call, txn))
        return;
    for (const cake_edit_t *edit = call->edits; edit < call->edits + call->edit_count; edit++) {
        const uint64_t expires_ms = edit->ttl_ms == 0 ? 0 : cake_hlc_unix_ms(cake__txn_now(txn)) + edit->ttl_ms;
        cake__string_remove_counter(txn, cake_key_slice(&edit->key), !edit->is_delete, expires_ms);
        cake__txn_release(txn);
    }
}

int cake_counter_overwrite_async(cake_types_t *types, const cake_edit_t *edits, size_t count,
                                 const cake_write_options_t *options, cake_done_fn fn, void *arg)
{
    const cake_key_t any_key = cake_key_str("*"); /* An unordered call is not queued behind the calls for its key. */
    cake__call_t *call;
    if (types == NULL || edits == NULL || count == 0 || fn == NULL)
        return CAKE_EINVAL;
    if (count > CAKE__MANY_MAX)
        return CAKE_ETOOBIG;
    for (size_t i = 0; i < count; i++) {
        if (edits[i].key.len == 0 || edits[i].key.len > CAKE_KEY_MAX)
            return CAKE_EINVAL;
    }
    int err = cake__call_create_write(types, CAKE__KEY_STRING, &any_key, edits, count, options, &call);
    return err != 0 ? err : start_call(call, &(cake__completion_t){.fn = fn, .arg = arg});
}

/* ---- choosing the path --------------------------------------------------------------------------------------------*/

static int write_directly(cake_types_t *types, const cake_edit_t *edits, size_t count,
                          const cake_write_options_t *options, const cake__completion_t *completion)
{
    return completion->fn == NULL
               ? cake_store_write(types->store, types->db.keyspace, edits, count, options, completion->result)
               : cake_store_write_async(types->store, types->db.keyspace, edits, count, options, completion->fn,
                                        completion->arg);
}

static int write_elements(cake_types_t *types, const cake__element_edits_t *elements, cake__record_key_t *prefix,
                          const cake_write_options_t *options, const cake__completion_t *completion)
{
    records_t records = {0};
    cake__buf_init(&records.values, types->alloc);
    int err = make_edits(types, elements, prefix, &records);
    if (err == 0)
        err = needs_transaction(types, elements->kind)
                  ? queue_write(types, elements, &records, options, completion)
                  : write_directly(types, records.edits, records.count, options, completion);
    cake__free(types->alloc, records.edits);
    cake__buf_free(&records.values);
    return err;
}

int cake__collection_write(cake_types_t *types, const cake__element_edits_t *elements,
                           const cake_write_options_t *options, const cake__completion_t *completion)
{
    cake__record_key_t prefix;
    int err = types == NULL || elements->all == NULL || elements->count == 0 ||
                      !cake__prefix_of(elements->kind, cake_key_slice(&elements->key), &prefix)
                  ? CAKE_EINVAL
              : elements->count > CAKE__MANY_MAX ? CAKE_ETOOBIG
                                                 : cake__callers_enter(&types->callers);
    if (completion->result != NULL)
        *completion->result = (cake_result_t){0};
    if (err == 0) {
        err = write_elements(types, elements, &prefix, options, completion);
        cake__callers_leave(&types->callers);
    }
    if (completion->result != NULL)
        completion->result->err = err;
    return err;
}

int cake__collection_clear(cake_types_t *types, cake__key_kind_t kind, cake_key_t key, cake_consistency_t level,
                           const cake__completion_t *completion)
{
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    cake__record_key_t prefix;
    cake__wipe_key_t wipe;
    cake__call_t *call;
    if (types == NULL || !cake__prefix_of(kind, cake_key_slice(&key), &prefix) ||
        !cake__wipe_key(cake__record_bytes(&prefix), &wipe))
        return CAKE_EINVAL;
    int err = cake__callers_enter(&types->callers);
    if (err != 0)
        return err;
    const cake_edit_t edit = {.key = cake_key_bytes(wipe.data, wipe.len),
                              .value = CAKE__WIPE_VALUE,
                              .len = strlen(CAKE__WIPE_VALUE),
                              .ttl_ms = 1};
    options.level = level;
    if (!needs_transaction(types, kind)) {
        err = write_directly(types, &edit, 1, &options, completion);
    } else if ((err = cake__call_create(types, kind, &key, level, 0, &call)) == 0) {
        call->run = cake__run_clear;
        call->access = CAKE__ACCESS_EXCLUSIVE;
        err = start_call(call, completion);
    }
    cake__callers_leave(&types->callers);
    return err;
}
