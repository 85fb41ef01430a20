/* Scans of a transaction. The stored records are read one page at a time and merged with the pending edits. The
 * callback does not run while the backend is being read, so it may read as well. A streamed scan without pending edits
 * needs no pages. */
#include "types/engine/db.h"
#include "types/engine/engine.h"
#include "types/engine/pending.h"
#include "store/reading/read.h"

#define FIRST_PAGE       4u /* Each further page has four times as many records. */
#define FIRST_PAGE_BYTES 1024u
#define PAGE_MAX         256u
#define PAGE_BYTES       (1u << 20)

typedef struct {
    cake__buf_t rows; /* Each row is a cake__found_t, followed by its key and value. */
    size_t at, count;
    size_t limit; /* This is the limit of the last page, or 0 before the first page. */
    bool is_last;
} page_t;

/* The callback returns 0 to continue, as those of the backend do. */
typedef struct {
    int (*fn)(void *arg, const cake__found_t *found);
    void *arg;
} receiver_t;

static int on_doc(void *arg, const cake_doc_t *doc)
{
    const receiver_t *receiver = arg;
    const cake__found_t found = cake__found_stored(doc);
    return receiver->fn(receiver->arg, &found);
}

static int on_row(void *arg, const cake_row_t *row)
{
    const receiver_t *receiver = arg;
    cake__found_t found;
    cake__found_of_row(row, &found);
    return receiver->fn(receiver->arg, &found);
}

static int scan_stored(const cake__txn_t *txn, const cake_scan_t *scan, receiver_t receiver)
{
    return txn->is_foreign ? cake_store_scan(txn->store, txn->db->keyspace, scan, on_doc, &receiver)
                           : cake__store_scan_rows(txn->store, txn->db->name, scan, txn->now_ms, on_row, &receiver);
}

static int add_to_page(void *arg, const cake__found_t *found)
{
    page_t *page = arg;
    if (page->rows.data == NULL)
        (void)cake__buf_reserve(&page->rows, FIRST_PAGE_BYTES);
    cake__put_bytes(&page->rows, found, sizeof *found);
    cake__put_bytes(&page->rows, found->key.data, found->key.len);
    cake__put_bytes(&page->rows, found->value.data, found->value.len);
    page->count++;
    return page->rows.err != 0 ? page->rows.err : page->rows.len >= PAGE_BYTES ? CAKE_EBUSY : 0;
}

static void read_page(cake__txn_t *txn, const cake__range_t *range, cake_slice_t after, page_t *page)
{
    page->limit = (size_t)cake__min_u64(page->limit == 0 ? FIRST_PAGE : 4 * page->limit, PAGE_MAX);
    const cake_scan_t scan = {
        .prefix = range->prefix, .after = after, .limit = page->limit, .keys_only = range->keys_only};
    cake__buf_clear(&page->rows);
    page->at = page->count = 0;
    int err = scan_stored(txn, &scan, (receiver_t){add_to_page, page});
    bool is_full = page->rows.err == 0 && page->rows.len >= PAGE_BYTES;
    cake__txn_fail(txn, is_full && err == CAKE_EBUSY ? 0 : err);
    page->is_last = !is_full && page->count < page->limit;
}

/* Finds the first stored record whose key is above `after`. Returns false if there is none. */
static bool stored_after(cake__txn_t *txn, const cake__range_t *range, cake_slice_t after, page_t *page,
                         cake__found_t *out)
{
    for (size_t skipped = 0; txn->err == 0; skipped++) {
        if (page->at == page->rows.len && page->is_last)
            return false;
        if (page->at == page->rows.len) {
            page->limit = skipped > FIRST_PAGE ? FIRST_PAGE : page->limit; /* Skipping wastes long pages. */
            read_page(txn, range, after, page);
            continue;
        }
        memcpy(out, page->rows.data + page->at, sizeof *out);
        out->key.data = page->rows.data + page->at + sizeof *out;
        out->value.data = (const uint8_t *)out->key.data + out->key.len;
        if (cake__slice_compare(out->key, after) > 0)
            return true;
        page->at += sizeof *out + out->key.len + out->value.len;
    }
    return false;
}

typedef struct {
    const cake__txn_t *txn;
    cake__cursor_t *cursor;
    size_t left; /* So many records may still be examined. */
    cake__found_fn fn;
    void *arg;
    bool is_stopped;
} stream_t;

static int on_streamed(void *arg, const cake__found_t *found)
{
    stream_t *stream = arg;
    memcpy(stream->cursor->after, found->key.data, found->key.len);
    stream->cursor->len = found->key.len;
    stream->is_stopped = !stream->fn(stream->arg, found) || --stream->left == 0 || stream->txn->err != 0;
    return stream->is_stopped ? CAKE_EBUSY : 0;
}

/* The start key is copied, because the storage backend may still read it after the callback has advanced the cursor. */
static void stream_stored(cake__txn_t *txn, const cake__range_t *range, cake__cursor_t *cursor, cake__found_fn fn,
                          void *arg)
{
    uint8_t start[CAKE_KEY_MAX];
    stream_t stream = {txn, cursor, range->most == 0 ? SIZE_MAX : range->most, fn, arg, false};
    const cake_scan_t scan = {.prefix = range->prefix,
                              .after = cake__slice(memcpy(start, cursor->after, cursor->len), cursor->len),
                              .keys_only = range->keys_only};
    const int err = scan_stored(txn, &scan, (receiver_t){on_streamed, &stream});
    cake__txn_fail(txn, stream.is_stopped ? 0 : err);
    cursor->is_over = !stream.is_stopped && err == 0;
}

static bool can_stream(cake__txn_t *txn, const cake__range_t *range, const cake__cursor_t *cursor)
{
    return range->is_streamed && !range->only_pending && !cursor->is_over &&
           cake__pending_after(txn, range->prefix, cake__slice(cursor->after, cursor->len)) == NULL && txn->err == 0;
}

/* The snapshot begins with the prefix of its range, because two ranges may have the same ID. */
static void load_snapshot(cake__txn_t *txn, const cake__range_t *range, page_t *page)
{
    cake__reader_t reader = cake__reader(txn->snapshot.data, txn->snapshot.len);
    if (txn->snapshot_id == range->snapshot_id &&
        cake__slice_equal(cake__get_string(&reader, CAKE_KEY_MAX), range->prefix)) {
        const size_t len = cake__reader_left(&reader);
        cake__put_bytes(&page->rows, cake__get_bytes(&reader, len), len);
        cake__txn_fail(txn, page->rows.err);
        page->is_last = true;
        return;
    }
    page->limit = PAGE_MAX;
    read_page(txn, range, cake__slice(NULL, 0), page);
    cake__buf_clear(&txn->snapshot);
    cake__put_string(&txn->snapshot, range->prefix);
    cake__put_bytes(&txn->snapshot, page->rows.data, page->rows.len);
    txn->snapshot_id = page->is_last && txn->snapshot.err == 0 ? range->snapshot_id : 0;
}

void cake__txn_scan(cake__txn_t *txn, const cake__range_t *range, cake__cursor_t *cursor, cake__found_fn fn, void *arg)
{
    cake__cursor_t own;
    page_t page = {.is_last = range->only_pending};
    cake__buf_init(&page.rows, txn->alloc);
    if (cursor == NULL) {
        own.is_over = false;
        own.len = 0;
        cursor = &own;
    }
    if (can_stream(txn, range, cursor)) {
        stream_stored(txn, range, cursor, fn, arg);
        return;
    }
    if (range->snapshot_id != 0 && txn->err == 0)
        load_snapshot(txn, range, &page);
    for (size_t seen = 0; !cursor->is_over && (range->most == 0 || seen < range->most); seen++) {
        const cake_slice_t after = cake__slice(cursor->after, cursor->len);
        cake__found_t found;
        bool is_stored = stored_after(txn, range, after, &page, &found);
        const cake__pending_t *pending = cake__pending_after(txn, range->prefix, after);
        if (txn->err != 0)
            break;
        cursor->is_over = !is_stored && pending == NULL;
        if (cursor->is_over)
            break;
        bool is_pending = pending != NULL && (!is_stored || cake__slice_compare(pending->key, found.key) <= 0);
        if (is_pending)
            found = cake__found_pending(pending);
        memcpy(cursor->after, found.key.data, found.key.len);
        cursor->len = found.key.len;
        if (!(is_pending && pending->is_delete) && !fn(arg, &found))
            break;
    }
    cake__buf_free(&page.rows);
}

static bool stop_at_first(void *is_found, const cake__found_t *found)
{
    *(bool *)is_found = true;
    return false;
}

bool cake__txn_has_any(cake__txn_t *txn, const cake__range_t *range)
{
    bool is_found = false;
    cake__range_t streamed = *range;
    streamed.is_streamed = true;
    cake__txn_scan(txn, &streamed, NULL, stop_at_first, &is_found);
    return is_found;
}
