/* Reads fields and members on the caller's thread, and returns them as documents. */
#include "types/engine/elements.h"

#include "storage/storage.h"
#include "types/api/handle.h"
#include "types/encoding/element.h"

#define NAME_MAX_BYTES (64u << 20)

int cake__record_of_name(cake__record_key_t *prefix, cake_slice_t name)
{
    return name.len == 0 || name.len > NAME_MAX_BYTES || name.data == NULL ? CAKE_EINVAL
                                                                           : cake__element_record(prefix, name);
}

cake_doc_t *cake__doc_make(const cake_alloc_t *alloc, cake_slice_t key, cake_slice_t value, cake_hlc_t timestamp,
                           cake_dot_t dot, uint64_t expires_ms)
{
    uint8_t head[CAKE__DEADLINE_BYTES];
    cake__buf_t stored;
    if (expires_ms == 0)
        return cake_doc_new(NULL, key, value, timestamp, dot);
    cake__deadline_put(head, expires_ms, 0);
    cake__buf_init(&stored, alloc);
    cake__put_bytes(&stored, head, sizeof head);
    cake__put_bytes(&stored, value.data, value.len);
    dot.seq = cake__row_seq(dot.seq, true);
    cake_doc_t *doc = stored.err != 0 ? NULL : cake_doc_new(NULL, key, cake__buf_slice(&stored), timestamp, dot);
    cake__buf_free(&stored);
    return doc;
}

static cake_doc_t *doc_of(const cake__txn_t *txn, const cake__element_t *element, cake_slice_t value)
{
    return cake__doc_make(txn->alloc, element->name, value, cake__max_u64(element->version, element->counted),
                          element->dot, element->expires_ms);
}

int cake__collection_get(cake_types_t *types, cake__key_kind_t kind, cake_key_t key, cake_key_t name, cake_doc_t **out)
{
    cake__record_key_t record;
    cake__element_t element;
    cake__parts_t parts;
    cake__txn_t txn;
    if (types == NULL || !cake__prefix_of(kind, cake_key_slice(&key), &record))
        return CAKE_EINVAL;
    int err = cake__record_of_name(&record, cake_key_slice(&name));
    if (err == 0)
        err = cake__types_begin_read(types, &txn);
    if (err != 0)
        return err;
    if (!cake__parts_find(&txn, kind, cake_key_slice(&key), &parts) || !cake__element_read(&parts, &record, &element))
        err = CAKE_ENOTFOUND;
    else if (out != NULL && txn.err == 0 && (*out = doc_of(&txn, &element, element.value)) == NULL)
        err = CAKE_ENOMEM;
    return cake__types_end_read(types, &txn, err);
}

/* ---- scanning -----------------------------------------------------------------------------------------------------*/

typedef struct {
    cake__parts_t parts;
    cake__cursor_t cursor;
    const cake_scan_t *names;
    size_t left;     /* So many elements may still be reported, if names->limit is set. */
    bool skips_long; /* The elements with long names have already been reported. */
    bool is_stopped;
    cake_doc_fn fn;
    void *arg;
    int err;
} scan_t;

static bool report_element(void *arg, cake_slice_t suffix, const cake__element_t *element)
{
    scan_t *scan = arg;
    cake_slice_t value = element->value;
    double score;
    if (element->name.len == 0 || !cake__slice_has_prefix(element->name, scan->names->prefix) ||
        (scan->skips_long && cake__element_is_long(suffix)) || scan->parts.txn->err != 0)
        return true;
    if (scan->parts.kind == CAKE__KEY_SORTED) {
        score = cake__score_of(cake__load_be(value.data, sizeof score));
        value = cake__slice(&score, sizeof score);
    }
    cake_doc_t *doc = doc_of(scan->parts.txn, element, value);
    scan->err = doc == NULL ? CAKE_ENOMEM : scan->fn(scan->arg, doc);
    cake_doc_free(doc);
    scan->is_stopped = scan->err != 0 || --scan->left == 0;
    return !scan->is_stopped;
}

/* Scans the records whose suffix begins with these bytes. Long names and scores are stored in the values. */
static void scan_records(scan_t *scan, cake_slice_t start)
{
    cake__record_key_t prefix;
    if (start.len > sizeof prefix.data - scan->parts.prefix.len || scan->is_stopped)
        return;
    cake__element_record_key(&scan->parts, start.len > 0 ? start : cake__slice("", 0), &prefix);
    const cake__range_t range = {.prefix = cake__record_bytes(&prefix), .is_streamed = true};
    scan->cursor.is_over = false;
    cake__elements_scan(&scan->parts, &range, &scan->cursor, report_element, scan);
}

/* An element that has only increments is reported at its shares, so the scan continues after those. */
static void start_after(scan_t *scan, cake__record_key_t *record)
{
    cake__element_t element;
    if (cake__parts_have_shares(&scan->parts) && cake__element_read(&scan->parts, record, &element) &&
        element.version == 0 && cake__element_shares(record, scan->parts.prefix.len)) {
        memset(record->data + record->len, 0xff, sizeof(uint64_t));
        record->len += sizeof(uint64_t);
    }
    memcpy(scan->cursor.after, record->data, record->len);
    scan->cursor.len = record->len;
}

/* The record key of a long name does not reveal the name's prefix, so all long names are examined first. */
static void scan_names(scan_t *scan)
{
    const size_t prefix_len = scan->parts.prefix.len;
    bool is_among_long = scan->cursor.len == 0 || cake__element_is_long(cake__slice(scan->cursor.after + prefix_len,
                                                                                    scan->cursor.len - prefix_len));
    if (scan->names->prefix.len > 0 && is_among_long) {
        scan_records(scan, cake__slice(CAKE__ELEMENT_LONG, CAKE__ELEMENT_MARK_BYTES));
        scan->cursor.len = 0;
    }
    scan->skips_long = scan->names->prefix.len > 0;
    scan_records(scan, scan->names->prefix);
}

int cake__collection_scan(cake_types_t *types, cake__key_kind_t kind, cake_key_t key, const cake_scan_t *names,
                          cake_doc_fn fn, void *arg)
{
    static const cake_scan_t everything = {0};
    const cake_scan_t *given = names == NULL ? &everything : names;
    cake__record_key_t after;
    cake__txn_t txn;
    if (types == NULL || fn == NULL || !cake__prefix_of(kind, cake_key_slice(&key), &after) ||
        given->prefix.len > NAME_MAX_BYTES || (given->prefix.len > 0 && given->prefix.data == NULL))
        return CAKE_EINVAL;
    int err = given->after.len == 0 ? 0 : cake__record_of_name(&after, given->after);
    if (err == 0)
        err = cake__types_begin_read(types, &txn);
    if (err != 0)
        return err;
    scan_t scan = {.names = given, .left = given->limit, .fn = fn, .arg = arg};
    if (cake__parts_find(&txn, kind, cake_key_slice(&key), &scan.parts)) {
        if (given->after.len > 0)
            start_after(&scan, &after);
        scan_names(&scan);
    }
    return cake__types_end_read(types, &txn, scan.err);
}
