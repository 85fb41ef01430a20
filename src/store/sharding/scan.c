/* scan.c implements scan.h.
 *
 * A page has the documents that fit its limits, and then only the key of the next document. The scan fetches the next
 * page of a shard when that key is due, which means that it is the least key of all shards. Only a due document may
 * exceed the limits, so a scan holds at most one large value. The first pages are small, and later pages grow.
 *
 *     request   prefix string, after string, due key string, keys_only u8, rows varint, bytes varint
 *     reply     rows, perhaps a next key
 *     row       1 u8, key string, timestamp u64, actor u64, seq varint, value string (with its TTL header)
 *     next key  0 u8, key string
 */
#include "store/sharding/scan.h"

#include <stdio.h>

#include "base/bits.h"
#include "base/heap.h"
#include "store/documents/expiry.h"
#include "store/documents/task.h"
#include "store/reading/read.h"

#define FIRST_BYTES     (512u << 10) /* The first pages of all shards have this size together. */
#define FIRST_ROW_BYTES 192u         /* With a limit above PAGE_ROWS_MAX, they have this size for each row instead. */
#define ALL_BYTES       (16u << 20)  /* Later pages grow until they have this size together. */
#define PAGE_BYTES_MAX  (1u << 20)
#define PAGE_ROWS_MAX   4096u
#define ROW_BYTES       24u /* A row needs about this much besides its key and value. */
#define IN_FLIGHT_MAX   64u
#define TIMEOUTS        4u /* A page may take this multiple of the store's timeout, to leave time for other voters. */

typedef struct merge merge_t;

/* A cursor is in the heap unless its shard has no more documents, or its page is being fetched. */
typedef struct {
    cake__heap_node_t node;
    merge_t *merge;
    cake__buf_t page;
    cake__reader_t reader;
    cake_row_t head;
    bool has_row; /* Otherwise, `head` has only the next key. */
    uint16_t voter;
    uint32_t rows, bytes; /* These are the limits of the next page. */
} cursor_t;

/* The event loop thread owns this struct while the caller waits at the gate. */
struct merge {
    cake_store_t *store;
    cake__sharded_t *keyspace;
    const uint64_t *local; /* If this set is given, the scan reads only the local copies of these shards. */
    cake_scan_t range;     /* This part of the range is left. */
    cake_consistency_t level;
    uint8_t after[CAKE_KEY_MAX];
    cake__heap_t heap;
    cake_gate_t gate;
    unsigned next, end; /* The pages of these cursors are yet to be requested. */
    unsigned in_flight;
    int err;
    char *why;
    cursor_t cursors[];
};

typedef struct {
    cake_work_t work;
    cake__forwarded_t *request;
    cake_scan_t range;
    cake_slice_t due;
    uint64_t rows, bytes; /* The page has room for this much more. */
    int err;
    cake__buf_t out;
} page_t;

/* Returns 1 when the page is full. */
static int add_row(void *arg, const cake_row_t *row)
{
    page_t *page = arg;
    const cake__value_t value = cake__row_value(row);
    const size_t len = row->value.len - (page->range.keys_only ? cake__value_plain(&value).len : 0);
    const size_t bytes = ROW_BYTES + row->key.len + len;
    const bool is_due = page->out.len == 0 && cake__slice_compare(row->key, page->due) <= 0;
    const bool fits = page->rows > 0 && (is_due || bytes <= page->bytes);
    cake__put_u8(&page->out, fits);
    cake__put_string(&page->out, row->key);
    if (!fits)
        return 1;
    cake__put_u64(&page->out, row->hlc);
    cake__put_u64(&page->out, row->dot.actor);
    cake__put_varint(&page->out, row->dot.seq);
    cake__put_string(&page->out, cake__slice(row->value.data, len));
    page->rows--;
    page->bytes -= cake__min_u64(page->bytes, bytes);
    return page->out.err;
}

static bool is_before(const cake__heap_node_t *left, const cake__heap_node_t *right)
{
    const cursor_t *a = (const cursor_t *)left, *b = (const cursor_t *)right;
    return cake__slice_compare(a->head.key, b->head.key) < 0;
}

/* Reads the next entry of the page, and returns the cursor to the heap if there is one. */
static int advance(cursor_t *cursor)
{
    cake__reader_t *reader = &cursor->reader;
    if (cake__reader_done(reader)) {
        cake__buf_free(&cursor->page);
        return 0;
    }
    cursor->has_row = cake__get_u8(reader) != 0;
    cursor->head.key = cake__get_string(reader, CAKE_KEY_MAX);
    if (cursor->has_row) {
        cursor->head.hlc = cake__get_u64(reader);
        cursor->head.dot.actor = cake__get_u64(reader);
        cursor->head.dot.seq = cake__get_varint(reader);
        cursor->head.value = cake__get_string(reader, CAKE__FORWARD_BYTES_MAX);
    }
    if (reader->err != 0)
        return CAKE_EPARSE;
    cake__heap_insert(&cursor->merge->heap, &cursor->node);
    return 0;
}

/* ---- Fetching pages, on the event loop thread -------------------------------------------------------------------- */

static cake__store_shard_t *shard_of(const cursor_t *cursor)
{
    return &cursor->merge->keyspace->shards[cursor - cursor->merge->cursors];
}

static void note_error(const cursor_t *cursor, int err, const char *message)
{
    merge_t *merge = cursor->merge;
    if (err == 0 || merge->err != 0)
        return;
    merge->err = err;
    if (message != NULL)
        (void)snprintf(merge->why, CAKE__SHARD_TEXT_MAX, "%s", message);
    else
        cake__shard_say(shard_of(cursor), merge->why, "%s", cake_strerror(err));
}

static int take_page(cursor_t *cursor, cake_slice_t body)
{
    cake__buf_free(&cursor->page);
    cake__put_bytes(&cursor->page, body.data, body.len);
    if (cursor->page.err != 0)
        return cursor->page.err;
    cursor->reader = cake__reader(cursor->page.data, cursor->page.len);
    return advance(cursor);
}

static int request_pages(void *arg);

static void on_page(const cake__forward_outcome_t *outcome, void *arg)
{
    cursor_t *cursor = arg;
    CAKE_ASSERT(cursor->merge->in_flight > 0);
    cursor->merge->in_flight--;
    cursor->voter = outcome->node_id;
    if (outcome->err != 0)
        note_error(cursor, outcome->err, outcome->message);
    else
        note_error(cursor, take_page(cursor, outcome->body), NULL);
    (void)request_pages(cursor->merge);
}

static uint64_t rows_wanted(const cursor_t *cursor)
{
    const size_t limit = cursor->merge->range.limit;
    return limit == 0 ? cursor->rows : cake__min_u64(cursor->rows, limit);
}

static int request_page(cursor_t *cursor)
{
    const merge_t *merge = cursor->merge;
    const cake_scan_t *range = &merge->range;
    cake__buf_t out = {.alloc = merge->store->alloc};
    cake__put_string(&out, range->prefix);
    cake__put_string(&out, range->after);
    cake__put_string(&out, cursor->head.key);
    cake__put_u8(&out, range->keys_only);
    cake__put_varint(&out, rows_wanted(cursor));
    cake__put_varint(&out, cursor->bytes);
    const cake__forward_request_t request = {.kind = CAKE__FORWARD_SCAN,
                                             .body = cake__buf_slice(&out),
                                             .timeout_ms = TIMEOUTS * merge->store->options.timeout_ms,
                                             .is_repeatable = true,
                                             .patience_ms = merge->store->options.timeout_ms / 2 + 1,
                                             .preferred = cursor->voter,
                                             .read_level = merge->level};
    const int err = out.err != 0 ? out.err : cake__shard_forward(shard_of(cursor), &request, on_page, cursor);
    cake__buf_free(&out);
    return err;
}

static int request_pages(void *arg)
{
    merge_t *merge = arg;
    while (merge->err == 0 && merge->next < merge->end && merge->in_flight < IN_FLIGHT_MAX) {
        cursor_t *cursor = &merge->cursors[merge->next++];
        const int err = request_page(cursor);
        merge->in_flight += err == 0;
        note_error(cursor, err, NULL);
    }
    if (merge->in_flight == 0)
        merge->store->env->ops->gate_open(merge->store->env, &merge->gate);
    return 0;
}

/* ---- Merging, on the caller's thread ----------------------------------------------------------------------------- */

static void read_local_page(cursor_t *cursor)
{
    merge_t *merge = cursor->merge;
    cake__store_shard_t *shard = shard_of(cursor);
    page_t page = {.range = merge->range,
                   .due = cursor->head.key,
                   .rows = rows_wanted(cursor),
                   .bytes = cursor->bytes,
                   .out.alloc = merge->store->alloc};
    page.range.limit = (size_t)page.rows + 1;
    if (!cake__shard_pin(shard)) {
        merge->err = CAKE_EUNAVAILABLE;
        cake__shard_say(shard, merge->why, "this node does not have the shard, or has lost it during the local scan");
        return;
    }
    int err = cake__store_scan_copy(merge->store, cake__slice_str(shard->name), &page.range, add_row, &page);
    cake__shard_unpin(shard);
    err = err < 0 ? err : page.out.err;
    note_error(cursor, err != 0 ? err : take_page(cursor, cake__buf_slice(&page.out)), NULL);
    cake__buf_free(&page.out);
}

static int fetch_pages(merge_t *merge, unsigned first, unsigned count)
{
    CAKE_ASSERT(merge->in_flight == 0 && first + count <= merge->keyspace->definition.shard_count);
    if (merge->local != NULL) {
        for (unsigned i = first; i < first + count && merge->err == 0; i++) {
            if (cake__bits_have(merge->local, i))
                read_local_page(&merge->cursors[i]);
        }
        return merge->err;
    }
    merge->next = first;
    merge->end = first + count;
    const int err = cake__run_and_wait(merge->store->env, request_pages, merge, &merge->gate);
    return err != 0 ? err : merge->err;
}

static int fetch_next_page(cursor_t *cursor)
{
    merge_t *merge = cursor->merge;
    const uint64_t bytes_max = cake__min_u64(ALL_BYTES / merge->keyspace->definition.shard_count, PAGE_BYTES_MAX);
    cursor->rows = (uint32_t)cake__min_u64(UINT64_C(4) * cursor->rows, PAGE_ROWS_MAX);
    cursor->bytes = (uint32_t)cake__min_u64(UINT64_C(4) * cursor->bytes, bytes_max);
    return fetch_pages(merge, shard_of(cursor)->index, 1);
}

/* A page with a large value is not kept for the sake of its next key. */
static int shrink_page(cursor_t *cursor)
{
    cake__buf_t key = {.alloc = cursor->page.alloc};
    if (cursor->has_row || cursor->page.len <= 2 * (size_t)cursor->bytes)
        return 0;
    cake__put_bytes(&key, cursor->head.key.data, cursor->head.key.len);
    if (key.err != 0)
        return key.err;
    cake__buf_free(&cursor->page);
    cursor->page = key;
    cursor->head.key = cake__buf_slice(&key);
    return 0;
}

static int report_head(cursor_t *cursor, cake_doc_fn fn, void *arg)
{
    merge_t *merge = cursor->merge;
    const cake_row_t *row = &cursor->head;
    cake_doc_t *doc = cake_doc_new(NULL, row->key, row->value, row->hlc, row->dot);
    int err = doc == NULL ? CAKE_ENOMEM : fn(arg, doc);
    cake_doc_free(doc);
    merge->range.after = cake__slice(memcpy(merge->after, row->key.data, row->key.len), row->key.len);
    err = err != 0 ? err : advance(cursor);
    return err != 0 ? err : shrink_page(cursor);
}

static int run_merge(merge_t *merge, cake_doc_fn fn, void *arg)
{
    int err = fetch_pages(merge, 0, merge->keyspace->definition.shard_count);
    while (err == 0 && cake__heap_least(&merge->heap) != NULL) {
        cursor_t *cursor = CAKE_CONTAINER_OF(cake__heap_least(&merge->heap), cursor_t, node);
        cake__heap_remove(&merge->heap, &cursor->node);
        if (!cursor->has_row) {
            err = fetch_next_page(cursor);
            continue;
        }
        err = report_head(cursor, fn, arg);
        if (merge->range.limit != 0 && --merge->range.limit == 0)
            break;
    }
    return err;
}

static int scan(cake__sharded_t *keyspace, const uint64_t *local, const cake_scan_t *range, cake_consistency_t level,
                cake_doc_fn fn, void *arg, char why[CAKE__SHARD_TEXT_MAX])
{
    cake_store_t *store = keyspace->shards[0].store;
    const unsigned count = keyspace->definition.shard_count;
    merge_t *merge = cake__calloc(store->alloc, 1, sizeof *merge + count * sizeof(cursor_t));
    if (merge == NULL)
        return CAKE_ENOMEM;
    *merge = (merge_t){.store = store, .keyspace = keyspace, .local = local, .range = *range, .level = level};
    merge->why = why;
    /* No key is longer, so the rest of these two cannot change the result. */
    merge->range.prefix.len = (size_t)cake__min_u64(range->prefix.len, CAKE_KEY_MAX + 1);
    merge->range.after.len = (size_t)cake__min_u64(range->after.len, CAKE_KEY_MAX);
    cake__heap_init(&merge->heap, is_before);
    const uint64_t wanted = range->limit == 0
                                ? PAGE_ROWS_MAX
                                : cake__min_u64(range->limit, cake__max_u64(PAGE_ROWS_MAX, UINT64_C(32) * count));
    const uint64_t rows = 3 * wanted / (UINT64_C(2) * count) + 1;
    /* Later pages are fetched one at a time, so the first pages should cover a high limit. */
    const uint64_t bytes = (wanted > PAGE_ROWS_MAX ? wanted * FIRST_ROW_BYTES : FIRST_BYTES) / count;
    for (unsigned i = 0; i < count; i++)
        merge->cursors[i] =
            (cursor_t){.merge = merge, .page.alloc = store->alloc, .rows = (uint32_t)rows, .bytes = (uint32_t)bytes};
    const int err = run_merge(merge, fn, arg);
    for (unsigned i = 0; i < count; i++)
        cake__buf_free(&merge->cursors[i].page);
    cake__free(store->alloc, merge);
    return err;
}

int cake__scan_sharded(cake__sharded_t *keyspace, const cake_scan_t *range, cake_consistency_t level, cake_doc_fn fn,
                       void *arg, char why[CAKE__SHARD_TEXT_MAX])
{
    return scan(keyspace, NULL, range, level, fn, arg, why);
}

int cake__scan_local(cake__sharded_t *keyspace, const uint64_t *shards, const cake_scan_t *range, cake_doc_fn fn,
                     void *arg, char why[CAKE__SHARD_TEXT_MAX])
{
    return scan(keyspace, shards, range, CAKE_NONE, fn, arg, why);
}

/* ---- The voter --------------------------------------------------------------------------------------------------- */

static void read_page(void *arg)
{
    page_t *page = arg;
    const cake__store_shard_t *shard = page->request->shard;
    page->err = cake__store_scan_visible(shard->store, cake__slice_str(shard->name), &page->range, add_row, page);
}

/* After an error of the disk, another voter may still have the page. */
static void send_page(void *arg)
{
    page_t *page = arg;
    const cake_alloc_t *alloc = page->out.alloc;
    const int err = page->err < 0 ? page->err : page->out.err;
    if (err != 0)
        cake__forwarded_refuse(page->request, err);
    else
        cake__forwarded_reply(page->request, &page->out);
    cake__buf_free(&page->out);
    cake__free(alloc, page);
}

void cake__serve_scan(cake__forwarded_t *request, void *arg)
{
    cake_store_t *store = request->shard->store;
    cake__reader_t reader = cake__reader(request->body.data, request->body.len);
    page_t parsed = {.request = request, .out.alloc = store->alloc};
    parsed.range.prefix = cake__get_string(&reader, CAKE_KEY_MAX + 1);
    parsed.range.after = cake__get_string(&reader, CAKE_KEY_MAX);
    parsed.due = cake__get_string(&reader, CAKE_KEY_MAX);
    parsed.range.keys_only = cake__get_u8(&reader) != 0;
    parsed.rows = cake__min_u64(cake__get_varint(&reader), PAGE_ROWS_MAX);
    parsed.bytes = cake__min_u64(cake__get_varint(&reader), PAGE_BYTES_MAX);
    parsed.range.limit = (size_t)parsed.rows + 1;
    page_t *page = cake__reader_done(&reader) ? cake__memdup(store->alloc, &parsed, sizeof parsed) : NULL;
    if (page == NULL) {
        cake__forwarded_refuse(request, cake__reader_done(&reader) ? CAKE_ENOMEM : CAKE_EPARSE);
        return;
    }
    page->work = (cake_work_t){.run = read_page, .done = send_page, .arg = page};
    cake__store_read(store, cake__slice_str(request->shard->name), &page->work);
}
