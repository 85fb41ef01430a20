#include "types/engine/engine.h"

/* ---- Keys -------------------------------------------------------------------------------------------------------- */

cake__key_kind_t cake__key_kind(cake__txn_t *txn, cake_slice_t key)
{
    return txn->engine->key_kind(txn, key);
}

bool cake__key_fits(cake__txn_t *txn, cake_slice_t key, cake__key_kind_t kind)
{
    return txn->engine->key_fits(txn, key, kind);
}

bool cake__key_delete(cake__txn_t *txn, cake_slice_t key)
{
    return txn->engine->key_delete(txn, key);
}

bool cake__key_expires(cake__txn_t *txn, cake_slice_t key, uint64_t *expires_ms)
{
    return txn->engine->key_expires(txn, key, expires_ms);
}

void cake__key_expire(cake__txn_t *txn, cake_slice_t key, uint64_t expires_ms)
{
    txn->engine->key_expire(txn, key, expires_ms);
}

void cake__keys_walk(cake__txn_t *txn, cake__cursor_t *cursor, size_t most, uint64_t since_ms, cake__key_fn fn,
                     void *arg)
{
    cake__cursor_t whole = {0};
    txn->engine->keys_walk(txn, cursor != NULL ? cursor : &whole, most, since_ms, fn, arg);
}

bool cake__keys_walk_is_complete(const cake__txn_t *txn, uint64_t since_ms)
{
    return txn->engine->keys_walk_is_complete(txn, since_ms);
}

/* ---- Strings ----------------------------------------------------------------------------------------------------- */

void cake__string_get(cake__txn_t *txn, cake_slice_t key, cake__string_t *out)
{
    txn->engine->string_get(txn, key, out);
}

void cake__string_set(cake__txn_t *txn, cake_slice_t key, cake_slice_t value, uint64_t expires_ms)
{
    txn->engine->string_set(txn, key, value, expires_ms);
}

cake__added_t cake__string_add(cake__txn_t *txn, cake_slice_t key, int64_t by, int64_t *sum)
{
    return txn->engine->string_add(txn, key, by, sum);
}

/* ---- Elements ---------------------------------------------------------------------------------------------------- */

bool cake__elements_find(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__parts_t *out)
{
    return txn->engine->elements_find(txn, kind, key, out);
}

bool cake__elements_open(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__parts_t *out)
{
    return txn->engine->elements_open(txn, kind, key, out);
}

bool cake__elements_get(cake__parts_t *parts, cake_slice_t name, cake__element_t *out)
{
    return parts->txn->engine->elements_get(parts, name, out);
}

void cake__elements_put(cake__parts_t *parts, cake_slice_t name, cake_slice_t value, uint64_t expires_ms)
{
    parts->txn->engine->elements_put(parts, name, value, expires_ms);
}

bool cake__elements_add(cake__parts_t *parts, cake_slice_t name, cake_slice_t value)
{
    return parts->txn->engine->elements_add(parts, name, value);
}

void cake__element_delete(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name)
{
    txn->engine->element_delete(txn, kind, key, name);
}

const cake__order_t *cake__elements_order(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key)
{
    return txn->engine->elements_order(txn, kind, key);
}

void cake__elements_walk(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__cursor_t *cursor, size_t most,
                         cake__element_fn fn, void *arg)
{
    cake__cursor_t whole = {0};
    txn->engine->elements_walk(txn, kind, key, cursor != NULL ? cursor : &whole, (cake__range_t){.most = most}, fn,
                               arg);
}

void cake__elements_stream(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__cursor_t *cursor,
                           size_t most, cake__element_fn fn, void *arg)
{
    txn->engine->elements_walk(txn, kind, key, cursor, (cake__range_t){.most = most, .is_streamed = true}, fn, arg);
}

void cake__elements_put_score(cake__parts_t *parts, cake_slice_t member, double score, uint64_t expires_ms)
{
    uint64_t sortable;
    uint8_t value[sizeof sortable];
    (void)cake__score_sortable(score, &sortable);
    cake__store_be(value, sortable, sizeof value);
    cake__elements_put(parts, member, cake__slice(value, sizeof value), expires_ms);
}

bool cake__element_get(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name,
                       cake__element_t *out)
{
    cake__parts_t parts;
    return cake__elements_find(txn, kind, key, &parts) && cake__elements_get(&parts, name, out);
}

void cake__element_put(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name, cake_slice_t value,
                       uint64_t expires_ms)
{
    cake__parts_t parts;
    if (cake__elements_open(txn, kind, key, &parts))
        cake__elements_put(&parts, name, value, expires_ms);
}

size_t cake__elements_count(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key)
{
    return cake__elements_order(txn, kind, key)->count;
}

/* ---- Limits and raw records -------------------------------------------------------------------------------------- */

bool cake__txn_has_room(cake__txn_t *txn, size_t edits, size_t bytes)
{
    return txn->engine->has_room(txn, edits, bytes);
}

bool cake__raw_get(cake__txn_t *txn, cake_slice_t key, cake__found_t *out)
{
    return txn->engine->raw_get(txn, key, out);
}

void cake__raw_put(cake__txn_t *txn, cake_slice_t key, cake_slice_t value)
{
    txn->engine->raw_put(txn, key, &value);
}

void cake__raw_delete(cake__txn_t *txn, cake_slice_t key)
{
    txn->engine->raw_put(txn, key, NULL);
}

void cake__raw_scan(cake__txn_t *txn, const cake__range_t *range, cake__found_fn fn, void *arg)
{
    txn->engine->raw_scan(txn, range, fn, arg);
}

/* ---- The merging engine ------------------------------------------------------------------------------------------ */

static void put_document(cake__txn_t *txn, cake_slice_t key, const cake_slice_t *value)
{
    if (value != NULL)
        cake__txn_put(txn, key, *value, 0);
    else
        cake__txn_delete(txn, key);
}

static void scan_documents(cake__txn_t *txn, const cake__range_t *range, cake__found_fn fn, void *arg)
{
    cake__txn_scan(txn, range, NULL, fn, arg);
}

static bool add_element(cake__parts_t *parts, cake_slice_t name, cake_slice_t value)
{
    cake__element_t element;
    const size_t held = parts->txn->read_count;
    const bool exists = cake__merging_elements_get(parts, name, &element);
    cake__txn_release_to(parts->txn, held);
    cake__merging_elements_put(parts, name, value, 0);
    return !exists;
}

const cake__engine_t cake__merging_engine = {
    .key_kind = cake__merging_key_kind,
    .key_fits = cake__merging_key_fits,
    .key_delete = cake__merging_key_delete,
    .key_expires = cake__merging_key_expires,
    .key_expire = cake__merging_key_expire,
    .keys_walk = cake__merging_keys_walk,
    .keys_walk_is_complete = cake__merging_keys_walk_is_complete,
    .string_get = cake__merging_string_get,
    .string_set = cake__merging_string_set,
    .string_add = cake__merging_string_add,
    .elements_find = cake__parts_find,
    .elements_open = cake__parts_open,
    .elements_get = cake__merging_elements_get,
    .elements_put = cake__merging_elements_put,
    .elements_add = add_element,
    .element_delete = cake__merging_element_delete,
    .elements_order = cake__merging_elements_order,
    .elements_walk = cake__merging_elements_walk,
    .has_room = cake__merging_has_room,
    .raw_get = cake__txn_get,
    .raw_put = put_document,
    .raw_scan = scan_documents,
};
