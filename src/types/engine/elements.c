/* The elements of hashes, sets, sorted sets and lists. All four types store them as encoding/element.h describes. */
#include "types/engine/elements.h"

#include "storage/storage.h"
#include "types/encoding/element.h"
#include "types/engine/counter.h"
#include "types/engine/engine.h"

/* After this many deleted records in a row, the rank index tells faster than a scan whether an element is left. */
#define DELETED_MAX   64u
#define SCANNED_LEAST 8u /* Fewer items of a list are cheaper to read one by one. */

void cake__element_record_key(const cake__parts_t *parts, cake_slice_t suffix, cake__record_key_t *out)
{
    memcpy(out->data, parts->prefix.data, parts->prefix.len);
    memcpy(out->data + parts->prefix.len, suffix.data, suffix.len);
    out->len = parts->prefix.len + suffix.len;
}

/* Returns false if the collection's key leaves no room for the name. */
static bool record_of_name(const cake__parts_t *parts, cake_slice_t name, cake__record_key_t *out)
{
    memcpy(out->data, parts->prefix.data, parts->prefix.len);
    out->len = parts->prefix.len;
    int err = cake__element_record(out, name);
    cake__txn_fail(parts->txn, err == CAKE_EINVAL ? 0 : err);
    return err == 0;
}

/* Returns false if the element cannot have a counter. Otherwise the caller frees the counter. */
static bool open_counter(cake__parts_t *parts, const cake__record_key_t *record, cake__counter_t *out)
{
    cake__record_key_t prefix = *record;
    if (!cake__element_shares(&prefix, parts->prefix.len))
        return false;
    cake__counter_open(out, parts, &prefix);
    return true;
}

/* ---- reading ------------------------------------------------------------------------------------------------------*/

/* Decodes the element without its increments. Returns false if the record is deleted or malformed. */
static bool decode_record(const cake__parts_t *parts, const cake__found_t *found, cake__element_t *out)
{
    out->name = cake__element_suffix(parts, found->key);
    out->value = found->value;
    out->expires_ms = found->expires_ms;
    out->version = found->version;
    out->counted = 0;
    out->dot = found->dot;
    if (found->hlc < parts->current.written)
        return false;
    if (cake__element_is_long(out->name) && !cake__element_split(found->value, &out->value, &out->name))
        return false;
    return parts->kind != CAKE__KEY_SORTED || out->value.len == sizeof(uint64_t);
}

static bool read_record(const cake__parts_t *parts, const cake__record_key_t *record, cake__element_t *out)
{
    cake__found_t found;
    if (cake__txn_get(parts->txn, cake__record_bytes(record), &found) && decode_record(parts, &found, out))
        return true;
    *out = (cake__element_t){.name = cake__element_suffix(parts, cake__record_bytes(record))};
    return false;
}

static void add_number(const cake__parts_t *parts, cake__element_t *element, bool has_record, cake__sum_t number)
{
    const cake_slice_t base = element->value;
    if (parts->kind == CAKE__KEY_SORTED)
        element->value = cake__score_plus(has_record ? &base : NULL, number, element->number);
    else
        (void)cake__number_plus(has_record ? &base : NULL, number, element->number, &element->value);
}

/* Returns whether the element exists with its increments. */
static bool include_counter(const cake__counter_t *counter, bool has_record, cake__element_t *element)
{
    if (counter->has_value) {
        add_number(counter->parts, element, has_record, counter->sum);
        element->counted = cake__counter_written(counter);
    }
    return has_record || counter->has_value;
}

static bool include_shares(cake__parts_t *parts, const cake__record_key_t *record, bool has_record, cake__element_t *to)
{
    cake__counter_t counter;
    if (!cake__parts_have_shares(parts) || !open_counter(parts, record, &counter))
        return has_record;
    bool exists = include_counter(&counter, has_record, to);
    cake__counter_free(&counter);
    return exists;
}

/* One write can replace both the record and the shares. If such a write commits between the two reads, they have to be
 * repeated. */
static bool has_record_changed(const cake__parts_t *parts, const cake__record_key_t *record,
                               const cake__element_t *element)
{
    const size_t held = parts->txn->read_count;
    cake__element_t again;
    if (!cake__parts_have_shares(parts) || !cake__txn_sees_commits(parts->txn))
        return false;
    (void)read_record(parts, record, &again);
    cake__txn_release_to(parts->txn, held);
    return again.version != element->version;
}

bool cake__element_read(cake__parts_t *parts, const cake__record_key_t *record, cake__element_t *out)
{
    for (;;) {
        bool exists = include_shares(parts, record, read_record(parts, record, out), out);
        if (!has_record_changed(parts, record, out))
            return exists;
    }
}

bool cake__merging_elements_get(cake__parts_t *parts, cake_slice_t name, cake__element_t *out)
{
    cake__record_key_t record;
    const bool exists = record_of_name(parts, name, &record) && cake__element_read(parts, &record, out);
    out->name = name;
    return exists;
}

/* ---- scanning -----------------------------------------------------------------------------------------------------*/

typedef struct {
    cake__parts_t *parts;
    cake__cursor_t *cursor;
    cake__scanned_element_fn fn;
    void *arg;
} scan_t;

/* An element is reported at its record. If it has no record, it is reported at its first share. */
static bool on_record(void *arg, const cake__found_t *found)
{
    const scan_t *scan = arg;
    cake__parts_t *parts = scan->parts;
    cake__record_key_t record;
    cake__element_t element;
    cake_slice_t suffix = cake__element_suffix(parts, found->key);
    const bool is_share = cake__element_is_share(suffix, &suffix);
    bool exists = !is_share && decode_record(parts, found, &element);
    if (!cake__parts_have_shares(parts) || !(is_share || exists))
        return !exists || scan->fn(scan->arg, suffix, &element);
    const size_t held = parts->txn->read_count;
    cake__element_record_key(parts, suffix, &record);
    if (is_share)
        memset(scan->cursor->after + scan->cursor->len - sizeof(uint64_t), 0xff, sizeof(uint64_t));
    if (is_share) {
        exists = !read_record(parts, &record, &element) && include_shares(parts, &record, false, &element);
    } else {
        exists = include_shares(parts, &record, true, &element);
        if (has_record_changed(parts, &record, &element))
            exists = cake__element_read(parts, &record, &element);
    }
    bool continues = !exists || scan->fn(scan->arg, suffix, &element);
    if (parts->txn->is_foreign)
        cake__txn_release_to(parts->txn, held);
    return continues;
}

void cake__elements_scan(cake__parts_t *parts, const cake__range_t *range, cake__cursor_t *cursor,
                         cake__scanned_element_fn fn, void *arg)
{
    cake__range_t records = *range;
    records.only_pending = parts->current.written == CAKE__PENDING;
    records.is_streamed &= !cake__parts_have_shares(parts);
    if (!cake__slice_has_prefix(cake__slice(cursor->after, cursor->len), cake__record_bytes(&parts->prefix)))
        cursor->len = 0; /* The cursor belongs to another collection. */
    cake__txn_scan(parts->txn, &records, cursor, on_record, &(scan_t){parts, cursor, fn, arg});
}

typedef struct {
    cake__element_fn fn;
    void *arg;
} caller_t;

static bool report_to_caller(void *arg, cake_slice_t suffix, const cake__element_t *element)
{
    const caller_t *caller = arg;
    return caller->fn(caller->arg, element);
}

void cake__merging_elements_walk(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__cursor_t *cursor,
                                 cake__range_t range, cake__element_fn fn, void *arg)
{
    cake__parts_t parts;
    if (cake__parts_find(txn, kind, key, &parts)) {
        range.prefix = cake__record_bytes(&parts.prefix);
        cake__elements_scan(&parts, &range, cursor, report_to_caller, &(caller_t){fn, arg});
    } else {
        cursor->is_over |= txn->err == 0;
    }
}

typedef struct {
    cake__order_walk_t *ranks;
    const cake__scored_t *next; /* This item has not been reported yet. It is NULL at the end. */
    size_t left;
    caller_t caller;
} item_scan_t;

static void advance_item(item_scan_t *scan, bool continues)
{
    scan->next = continues && --scan->left > 0 ? cake__order_next(scan->ranks) : NULL;
}

static bool on_item(void *arg, cake_slice_t suffix, const cake__element_t *element)
{
    item_scan_t *scan = arg;
    const int order = cake__slice_compare(suffix, scan->next->name);
    if (order == 0)
        advance_item(scan, scan->caller.fn(scan->caller.arg, element));
    return order <= 0 && scan->next != NULL;
}

/* The scan starts directly before the first item, so it does not pass the tombstones of popped items. It stops if it
 * misses an item, which has either just been deleted or is stored under a digest. */
static void scan_items(cake__parts_t *parts, item_scan_t *scan)
{
    const cake__range_t range = {.prefix = cake__record_bytes(&parts->prefix), .is_streamed = true};
    const cake_slice_t first = scan->next->name;
    cake__cursor_t cursor;
    cursor.is_over = false;
    cursor.len = (size_t)cake__min_u64(range.prefix.len + first.len, sizeof cursor.after) - 1;
    memcpy(cursor.after, range.prefix.data, range.prefix.len);
    if (cursor.len > range.prefix.len)
        memcpy(cursor.after + range.prefix.len, first.data, cursor.len - range.prefix.len);
    cake__elements_scan(parts, &range, &cursor, on_item, scan);
}

void cake__list_read(cake__txn_t *txn, cake_slice_t key, cake__order_walk_t *ranks, size_t count, cake__element_fn fn,
                     void *arg)
{
    item_scan_t scan = {ranks, count > 0 ? cake__order_next(ranks) : NULL, count, {fn, arg}};
    const size_t held = txn->read_count;
    cake__parts_t parts;
    cake__element_t item;
    if (scan.next == NULL || !cake__parts_find(txn, CAKE__KEY_LIST, key, &parts))
        return;
    const size_t read_count = txn->read_count;
    if (!ranks->is_descending && cake__min_u64(count, ranks->left + 1) >= SCANNED_LEAST)
        scan_items(&parts, &scan);
    while (scan.next != NULL && txn->err == 0) {
        advance_item(&scan, !cake__merging_elements_get(&parts, scan.next->name, &item) || fn(arg, &item));
        cake__txn_release_to(txn, read_count);
    }
    cake__txn_release_to(txn, held);
}

static bool on_any(void *arg, cake_slice_t suffix, const cake__element_t *element)
{
    *(bool *)arg = true;
    return false;
}

bool cake__elements_exist(cake__parts_t *parts)
{
    const cake__range_t range = {.prefix = cake__record_bytes(&parts->prefix),
                                 .most = parts->entry == NULL ? 0 : DELETED_MAX,
                                 .is_streamed = true};
    cake__cursor_t cursor;
    bool has_some = false;
    cursor.is_over = false;
    cursor.len = 0;
    if ((parts->has & CAKE__HAS_PARTS(parts->kind)) == 0)
        return false;
    if (parts->entry == NULL || !cake__ranks_are_loaded(parts))
        cake__elements_scan(parts, &range, &cursor, on_any, &has_some);
    return has_some || (parts->entry != NULL && !cursor.is_over && cake__ranks_of(parts)->count > 0);
}

/* ---- writing ------------------------------------------------------------------------------------------------------*/

/* A lease outlives its collection (parts.h), so the write that creates the key again has to remove it. */
void cake__elements_before_put(cake__parts_t *parts)
{
    cake__txn_t *txn = parts->txn;
    if (parts->expires_ms == 0)
        return;
    if ((parts->entry != NULL && txn->nonempty == parts->entry) || cake__elements_exist(parts) ||
        cake__parts_are_in_transit(parts)) {
        txn->nonempty = parts->entry;
        cake__parts_cover_write(parts);
    } else if (cake__parts_lease_is_in_repair(parts)) {
        cake__parts_forget_expiry_as_of_delete(parts);
    } else {
        cake__parts_forget_expiry(parts);
    }
}

bool cake__elements_are_emptied(cake__parts_t *parts)
{
    return parts->expires_ms != 0 && (cake__lease_is_emptied(&parts->lease) || cake__parts_lease_is_in_repair(parts)) &&
           !cake__elements_exist(parts);
}

void cake__elements_after_delete(cake__parts_t *parts)
{
    if (parts->expires_ms != 0 && !cake__elements_exist(parts) && !cake__parts_are_in_transit(parts))
        cake__parts_leave_expiry(parts);
}

void cake__element_reset_counter(cake__parts_t *parts, const cake__record_key_t *record)
{
    cake__counter_t counter;
    if (parts->txn->as_of != 0 || !cake__parts_have_shares(parts) || !open_counter(parts, record, &counter))
        return;
    cake__counter_reset(&counter);
    cake__counter_free(&counter);
}

void cake__merging_elements_put(cake__parts_t *parts, cake_slice_t name, cake_slice_t value, uint64_t expires_ms)
{
    cake__txn_t *txn = parts->txn;
    cake__record_key_t record;
    cake__buf_t joined;
    if (!record_of_name(parts, name, &record)) {
        cake__refuse_key(txn);
        return;
    }
    cake__buf_init(&joined, txn->alloc);
    if (cake__element_is_long(cake__element_suffix(parts, cake__record_bytes(&record)))) {
        cake__element_join(value, name, &joined);
        cake__txn_fail(txn, joined.err);
        value = cake__buf_slice(&joined);
    }
    txn->may_pause = false;
    cake__elements_before_put(parts);
    cake__txn_put_value(txn, cake__record_bytes(&record), value, expires_ms);
    cake__ranks_follow_edit(parts, &record, &(cake__element_t){.name = name, .expires_ms = expires_ms});
    cake__buf_free(&joined);
    cake__element_reset_counter(parts, &record);
}

/* The tombstone is written even if the collection does not exist here, because it may still be on its way. */
void cake__merging_element_delete(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name)
{
    cake__parts_t parts;
    cake__record_key_t record;
    if (!cake__prefix_of(kind, key, &record) || !cake__parts_open(txn, kind, key, &parts) ||
        !record_of_name(&parts, name, &record))
        return;
    txn->may_pause = false;
    const bool was_emptied = cake__elements_are_emptied(&parts);
    cake__txn_delete(txn, cake__record_bytes(&record));
    cake__ranks_follow_edit(&parts, &record, NULL);
    cake__element_reset_counter(&parts, &record);
    if (!was_emptied)
        cake__elements_after_delete(&parts);
}

bool cake__element_may_add(cake_slice_t key, cake_slice_t name)
{
    cake__record_key_t record;
    if (!cake__prefix_of(CAKE__KEY_HASH, key, &record))
        return false;
    size_t prefix_len = record.len;
    return cake__element_record(&record, name) == 0 && cake__element_shares(&record, prefix_len);
}

/* Returns whether the transaction has deleted the key. A share would then have to begin after a timestamp that has not
 * been assigned yet, so the increment is written as a plain value instead. */
static bool is_just_deleted(const cake__parts_t *parts, cake_slice_t key)
{
    cake__record_key_t room;
    cake_slice_t document;
    return parts->current.written == CAKE__PENDING ||
           (cake__document_of(key, &room, &document) && cake__txn_deletes(parts->txn, document));
}

cake__added_t cake__element_add(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name,
                                int64_t by, int64_t *sum)
{
    cake__parts_t parts;
    cake__record_key_t record;
    cake__counter_t counter;
    cake__element_t element;
    *sum = 0;
    if (!cake__parts_open(txn, kind, key, &parts) || !record_of_name(&parts, name, &record) ||
        !open_counter(&parts, &record, &counter)) {
        cake__refuse_key(txn);
        return CAKE__ADDED;
    }
    bool exists = include_counter(&counter, read_record(&parts, &record, &element), &element);
    cake__added_t added =
        kind == CAKE__KEY_SORTED ? CAKE__ADDED : cake__number_add(exists ? &element.value : NULL, by, sum);
    txn->may_pause = false;
    if (added == CAKE__ADDED && !exists)
        cake__elements_before_put(&parts);
    if (added == CAKE__ADDED && !counter.has_value && is_just_deleted(&parts, key)) {
        add_number(&parts, &element, exists, by);
        cake__txn_put(txn, cake__record_bytes(&record), element.value, 0);
    } else if (added == CAKE__ADDED && !cake__counter_add(&counter, by)) {
        added = CAKE__ADDED_TOO_MUCH;
    }
    cake__counter_flush(&counter);
    cake__counter_free(&counter);
    return added;
}
