/* Reads fields and members and returns them as documents. The reads run on the caller's thread, or in a
 * sharded keyspace as queries. */
#include "types/engine/elements.h"

#include <math.h>

#include "storage/storage.h"
#include "types/api/forwarding.h"
#include "types/api/query.h"
#include "types/encoding/element.h"

#define NAME_MAX_BYTES (64u << 20)
#define PAGE_BYTES     (256u << 10) /* A page of a scan ends with the element that reaches this size. */

int cake__record_of_name(cake__record_key_t *prefix, cake_slice_t name)
{
    return name.len == 0 || name.len > NAME_MAX_BYTES || name.data == NULL ? CAKE_EINVAL
                                                                           : cake__element_record(prefix, name);
}

bool cake__element_is_valid(cake__key_kind_t kind, cake_slice_t name, cake_slice_t value)
{
    if (kind == CAKE__KEY_SORTED)
        return value.len == sizeof(double) && !isnan(cake__score_of(cake__load_be(value.data, value.len)));
    return kind == CAKE__KEY_SET ? value.len == 0 : kind != CAKE__KEY_LIST || cake_list_is_position(name);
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

static cake_doc_t *doc_of(const cake_alloc_t *alloc, const cake__element_t *element, cake_slice_t value)
{
    return cake__doc_make(alloc, element->name, value, cake__max_u64(element->version, element->counted), element->dot,
                          element->expires_ms);
}

static void put_element(cake__buf_t *out, const cake__element_t *element, bool has_value)
{
    cake__put_string(out, element->name);
    cake__put_string(out, has_value ? element->value : cake__slice("", 0));
    cake__put_u64(out, cake__max_u64(element->version, element->counted));
    cake__put_u64(out, element->dot.actor);
    cake__put_varint(out, element->dot.seq);
    cake__put_varint(out, element->expires_ms);
}

static int get_element(cake__reader_t *reader, cake__element_t *out)
{
    out->name = cake__get_string(reader, NAME_MAX_BYTES);
    out->value = cake__get_string(reader, CAKE__UNIT_BYTES_MAX);
    out->version = out->counted = cake__get_u64(reader);
    out->dot.actor = cake__get_u64(reader);
    out->dot.seq = cake__get_varint(reader);
    out->expires_ms = cake__get_varint(reader);
    return reader->err;
}

/* The input is the name of the element, and the output is the element. */
void cake__run_element(cake__call_t *call, cake__txn_t *txn)
{
    cake__record_key_t record;
    cake__element_t element;
    cake__parts_t parts;
    (void)cake__prefix_of(call->kind, call->key, &record); /* cake__call_create has checked the key. */
    call->result.err = cake__record_of_name(&record, cake__slice(call->context, (size_t)call->number));
    if (call->result.err != 0)
        return;
    if (cake__parts_find(txn, call->kind, call->key, &parts) && cake__element_read(&parts, &record, &element))
        put_element(call->output, &element, true);
    else
        call->result.err = CAKE_ENOTFOUND;
}

static int query_element(cake_types_t *types, cake__key_kind_t kind, cake_key_t key, cake_slice_t name,
                         cake_doc_t **out)
{
    cake__query_t query;
    int err = cake__query_open(&query, types, cake__run_element, kind, key);
    if (err != 0)
        return err;
    cake__put_bytes(&query.input, name.data, name.len);
    err = cake__queries_run(&query, 1);
    cake__reader_t output = cake__query_output(&query);
    cake__element_t element;
    if (err == 0)
        err = get_element(&output, &element);
    if (err == 0 && out != NULL && (*out = doc_of(types->alloc, &element, element.value)) == NULL)
        err = CAKE_ENOMEM;
    cake__query_close(&query);
    return err;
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
    if (err == 0 && cake__types_sharded(types) != NULL)
        return query_element(types, kind, key, cake_key_slice(&name), out);
    if (err == 0)
        err = cake__types_begin_read(types, &txn);
    if (err != 0)
        return err;
    if (!cake__parts_find(&txn, kind, cake_key_slice(&key), &parts) || !cake__element_read(&parts, &record, &element))
        err = CAKE_ENOTFOUND;
    else if (out != NULL && txn.err == 0 && (*out = doc_of(txn.alloc, &element, element.value)) == NULL)
        err = CAKE_ENOMEM;
    return cake__types_end_read(types, &txn, err);
}

/* ---- scanning -----------------------------------------------------------------------------------------------------*/

typedef struct {
    cake__parts_t *parts;
    cake__cursor_t cursor;
    const cake_scan_t *names;
    size_t left;     /* So many elements may still be reported, if names->limit is set. */
    bool skips_long; /* The elements with long names have already been reported. */
    bool is_stopped;
    cake__buf_t *page; /* If this is set, the elements are appended here instead of being passed to fn. */
    cake_doc_fn fn;
    void *arg;
    int err;
} scan_t;

/* Passes the document of an element to the application, with its score as a double. */
static int pass_element(const cake_alloc_t *alloc, cake__key_kind_t kind, const cake__element_t *element,
                        cake_doc_fn fn, void *arg)
{
    cake_slice_t value = element->value;
    double score;
    if (kind == CAKE__KEY_SORTED && value.len >= sizeof score) {
        score = cake__score_of(cake__load_be(value.data, sizeof score));
        value = cake__slice(&score, sizeof score);
    }
    cake_doc_t *doc = doc_of(alloc, element, value);
    const int err = doc == NULL ? CAKE_ENOMEM : fn(arg, doc);
    cake_doc_free(doc);
    return err;
}

static bool report_element(void *arg, cake_slice_t suffix, const cake__element_t *element)
{
    scan_t *scan = arg;
    const cake__parts_t *parts = scan->parts;
    if (element->name.len == 0 || !cake__slice_has_prefix(element->name, scan->names->prefix) ||
        (scan->skips_long && cake__element_is_long(suffix)) || parts->txn->err != 0)
        return true;
    if (element->counted == 0 && !cake__element_is_valid(parts->kind, element->name, element->value))
        return true;
    if (scan->page != NULL) {
        put_element(scan->page, element, !scan->names->keys_only || parts->kind == CAKE__KEY_SORTED);
        scan->is_stopped = scan->page->err != 0 || scan->page->len >= PAGE_BYTES;
    } else {
        scan->err = pass_element(parts->txn->alloc, parts->kind, element, scan->fn, scan->arg);
    }
    scan->is_stopped |= scan->err != 0 || --scan->left == 0;
    return !scan->is_stopped;
}

/* Scans the records whose suffix begins with these bytes. Long names and scores are stored in the values. */
static void scan_records(scan_t *scan, cake_slice_t start)
{
    cake__record_key_t prefix;
    if (start.len > sizeof prefix.data - scan->parts->prefix.len || scan->is_stopped)
        return;
    cake__element_record_key(scan->parts, start.len > 0 ? start : cake__slice("", 0), &prefix);
    const cake__range_t range = {.prefix = cake__record_bytes(&prefix), .is_streamed = true};
    scan->cursor.is_over = false;
    cake__elements_scan(scan->parts, &range, &scan->cursor, report_element, scan);
}

/* An element that has only increments is reported at its shares, so the scan continues after those. */
static void start_after(scan_t *scan, cake__record_key_t *record)
{
    cake__element_t element;
    if (cake__parts_have_shares(scan->parts) && cake__element_read(scan->parts, record, &element) &&
        element.version == 0 && cake__element_shares(record, scan->parts->prefix.len)) {
        memset(record->data + record->len, 0xff, sizeof(uint64_t));
        record->len += sizeof(uint64_t);
    }
    memcpy(scan->cursor.after, record->data, record->len);
    scan->cursor.len = record->len;
}

/* The record key of a long name does not reveal the name's prefix, so all long names are examined first. */
static void scan_names(scan_t *scan)
{
    const size_t prefix_len = scan->parts->prefix.len;
    bool is_among_long = scan->cursor.len == 0 || cake__element_is_long(cake__slice(scan->cursor.after + prefix_len,
                                                                                    scan->cursor.len - prefix_len));
    if (scan->names->prefix.len > 0 && is_among_long) {
        scan_records(scan, cake__slice(CAKE__ELEMENT_LONG, CAKE__ELEMENT_MARK_BYTES));
        scan->cursor.len = 0;
    }
    scan->skips_long = scan->names->prefix.len > 0;
    scan_records(scan, scan->names->prefix);
}

static const cake_scan_t everything = {0};

static int ignore_element(void *arg, const cake_doc_t *doc)
{
    return 0;
}

bool cake__collection_exists(cake__parts_t *parts)
{
    scan_t scan = {.parts = parts, .names = &everything, .left = 1, .fn = ignore_element};
    scan_names(&scan);
    return scan.is_stopped;
}

/* `after` is the record key of scan->names->after, if that name is set. */
static void scan_collection(scan_t *scan, cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key,
                            cake__record_key_t *after)
{
    if (!cake__parts_find(txn, kind, key, scan->parts))
        return;
    if (scan->names->after.len > 0)
        start_after(scan, after);
    scan_names(scan);
}

/* The input is prefix string, after string, limit varint and keys_only u8. The output is a page of elements, and the
 * value is 1 if more may follow. */
void cake__run_scan(cake__call_t *call, cake__txn_t *txn)
{
    cake__reader_t input = cake__call_input(call);
    cake__record_key_t after;
    cake__parts_t parts;
    cake_scan_t names = {.prefix = cake__get_string(&input, NAME_MAX_BYTES)};
    names.after = cake__get_string(&input, NAME_MAX_BYTES);
    names.limit = (size_t)cake__get_varint(&input);
    names.keys_only = cake__get_u8(&input) != 0;
    (void)cake__prefix_of(call->kind, call->key, &after); /* cake__call_create has checked the key. */
    if (!cake__call_input_is_valid(call, &input) ||
        (names.after.len > 0 && (call->result.err = cake__record_of_name(&after, names.after)) != 0))
        return;
    scan_t scan = {.parts = &parts, .names = &names, .left = names.limit, .page = call->output};
    scan_collection(&scan, txn, call->kind, call->key, &after);
    call->value = scan.is_stopped;
}

static int query_pages(cake_types_t *types, cake__key_kind_t kind, cake_key_t key, const cake_scan_t *names,
                       cake_doc_fn fn, void *arg)
{
    cake__element_t last = {.name = names->after};
    cake__query_t query;
    size_t reported = 0;
    int err = cake__query_open(&query, types, cake__run_scan, kind, key);
    if (err != 0)
        return err;
    do {
        cake__put_string(&query.input, names->prefix);
        cake__put_string(&query.input, last.name);
        cake__put_varint(&query.input, names->limit == 0 ? 0 : names->limit - reported);
        cake__put_u8(&query.input, names->keys_only);
        err = cake__queries_run(&query, 1);
        for (cake__reader_t page = cake__query_output(&query); err == 0 && cake__reader_left(&page) > 0; reported++) {
            err = get_element(&page, &last);
            err = err != 0 ? err : pass_element(types->alloc, kind, &last, fn, arg);
        }
    } while (err == 0 && query.value != 0 && query.output.len > 0 && (names->limit == 0 || reported < names->limit));
    cake__query_close(&query);
    return err;
}

int cake__collection_scan(cake_types_t *types, cake__key_kind_t kind, cake_key_t key, const cake_scan_t *names,
                          cake_doc_fn fn, void *arg)
{
    const cake_scan_t *given = names == NULL ? &everything : names;
    cake__record_key_t after;
    cake__parts_t parts;
    cake__txn_t txn;
    if (types == NULL || fn == NULL || !cake__prefix_of(kind, cake_key_slice(&key), &after) ||
        given->prefix.len > NAME_MAX_BYTES || (given->prefix.len > 0 && given->prefix.data == NULL))
        return CAKE_EINVAL;
    int err = given->after.len == 0 ? 0 : cake__record_of_name(&after, given->after);
    if (err == 0 && cake__types_sharded(types) != NULL)
        return query_pages(types, kind, key, given, fn, arg);
    if (err == 0)
        err = cake__types_begin_read(types, &txn);
    if (err != 0)
        return err;
    scan_t scan = {.parts = &parts, .names = given, .left = given->limit, .fn = fn, .arg = arg};
    scan_collection(&scan, &txn, kind, cake_key_slice(&key), &after);
    return cake__types_end_read(types, &txn, scan.err);
}
