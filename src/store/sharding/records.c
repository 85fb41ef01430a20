/* records.c reads the pages of records.h. A scan collects the rows of a page in one snapshot. The leases and collection
 * tombstones are read afterward, because the callback of a scan must not use the storage backend. */
#include "store/sharding/records.h"

#include "base/random.h"
#include "storage/storage.h"
#include "store/documents/expiry.h"
#include "store/documents/lease.h"
#include "store/reading/read.h"

#define PAGE_BYTES   (1u << 20)
#define PAGE_RECORDS 4096u
#define NUMBER_BYTES 1024u    /* A larger document is not the base of a counter. */
#define STRING_MARK  "\xffkk" /* A string whose key begins with FF has a record with this prefix. */

void cake__put_page_record(cake__buf_t *out, const cake__page_record_t *record)
{
    cake__put_string(out, record->key);
    cake__put_u64(out, record->timestamp);
    cake__put_varint(out, record->expires_ms);
    cake__put_string(out, record->value);
}

bool cake__get_page_record(cake__reader_t *reader, cake__page_record_t *out)
{
    if (reader->err != 0 || cake__reader_left(reader) == 0)
        return false;
    out->key = cake__get_string(reader, CAKE_KEY_MAX);
    out->timestamp = cake__get_u64(reader);
    out->expires_ms = cake__get_varint(reader);
    out->value = cake__get_string(reader, CAKE__UNIT_BYTES_MAX);
    return reader->err == 0;
}

/* The anchor is a dot, which means nothing in another keyspace. */
static void put_lease(cake__buf_t *out, cake__page_record_t record, cake__lease_t lease)
{
    cake__buf_t value = {.alloc = out->alloc};
    lease.anchor = cake__lease_is_emptied(&lease) ? lease.anchor : (cake_dot_t){0};
    cake__lease_encode(&lease, &value);
    record.value = cake__buf_slice(&value);
    cake__put_page_record(out, &record);
    out->err = out->err != 0 ? out->err : value.err;
    cake__buf_free(&value);
}

/* A delete becomes a record that has already expired. So does a collection tombstone, because the watch also reports
 * each element that the tombstone removes. */
void cake__put_changed_record(cake__buf_t *out, const cake_change_t *change)
{
    cake__page_record_t record = {change->key, change->value, change->timestamp, change->expires_ms};
    cake__lease_t lease;
    if (change->is_delete)
        record.expires_ms = CAKE__GONE_MS;
    if (!change->is_delete && cake__lease_decode(change->key, change->value, &lease))
        put_lease(out, record, lease);
    else
        cake__put_page_record(out, &record);
}

typedef struct {
    cake_store_t *store;
    cake_slice_t keyspace;
    cake__pager_t *pager;
    cake__buf_t rows; /* Each row is a record, followed by its age (wipe.h) and the timestamp of its write. */
    size_t count;
    bool is_full;

    /* The remaining members describe the collection of the current row. */
    cake__wipe_key_t wipe;
    cake_hlc_t written_cutoff, begun_cutoff; /* These are the cutoffs of types/encoding/share.h. */
    uint64_t ends_ms;                        /* This is the expiry time of the lease, or 0. */
} page_t;

static bool is_counter_share(cake_slice_t key)
{
    return cake__may_be_collected(key) && ((const uint8_t *)key.data)[1] == CAKE__SHARE_KIND;
}

/* The keys of a counter's shares differ only in their runs. The shares of an element follow that element. */
static bool continues_counter(const page_t *page, cake_slice_t key)
{
    const cake__pager_t *pager = page->pager;
    const bool is_element = cake__is_element_share(key);
    if (!is_element && !(is_counter_share(key) && key.len > sizeof(uint64_t)))
        return false;
    const size_t shared = key.len - sizeof(uint64_t) - (is_element ? sizeof CAKE__SHARE_MARK - 1 : 0);
    return pager->after_len >= shared && memcmp(pager->after, key.data, shared) == 0;
}

static int collect_row(void *arg, const cake_row_t *row)
{
    page_t *page = arg;
    const cake__value_t value = cake__row_value(row);
    page->is_full = (page->rows.len >= PAGE_BYTES || page->count >= PAGE_RECORDS) && !continues_counter(page, row->key);
    if (page->is_full)
        return CAKE_ETOOBIG;
    page->count++; /* Skipped rows count too, so that a page takes a limited time. */
    memcpy(page->pager->after, row->key.data, row->key.len);
    page->pager->after_len = row->key.len;
    if (cake__is_wipe(&value) || cake__lease_of(&value) != 0)
        return 0;
    const cake__row_contents_t contents = cake__row_contents(row->value, row->hlc, row->dot);
    const cake_hlc_t original = contents.lineage.original.version;
    const cake_record_t record = cake__row_record(row);
    cake__put_page_record(
        &page->rows,
        &(cake__page_record_t){row->key, contents.value, original != 0 ? original : contents.hlc, contents.expires_ms});
    cake__put_u64(&page->rows, cake__may_be_collected(row->key) ? cake__wipe_age(&value, &record) : row->hlc);
    cake__put_u64(&page->rows, row->hlc);
    return page->rows.err;
}

static cake__page_record_t record_of(const cake_doc_t *doc)
{
    return (cake__page_record_t){cake_doc_key(doc), cake_doc_value(doc), cake__doc_written(doc), cake_doc_expires(doc)};
}

static int get_doc(const page_t *page, const cake__wipe_key_t *key, cake_doc_t **doc)
{
    *doc = NULL;
    const int err = cake__store_get_one(page->store, page->keyspace, cake__slice(key->data, key->len), 0, doc);
    return err == CAKE_ENOTFOUND ? 0 : err;
}

static void add_lease(page_t *page, const cake_doc_t *doc)
{
    cake__lease_t lease;
    if (doc == NULL || cake__doc_written(doc) < page->written_cutoff ||
        !cake__lease_decode(cake_doc_key(doc), cake_doc_value(doc), &lease))
        return;
    page->ends_ms = lease.ends_ms;
    put_lease(&page->pager->records, record_of(doc), lease);
}

/* An earlier page may have had an older version of the document, to which these shares no longer belong. */
static int add_counter_base(page_t *page)
{
    const uint8_t *name = page->wipe.data + 3;
    const size_t len = page->wipe.len - 3;
    cake__wipe_key_t key = {.len = 0};
    cake_doc_t *doc = NULL;
    if (name[0] == 0xff) {
        key = page->wipe;
        memcpy(key.data, STRING_MARK, sizeof STRING_MARK - 1);
    }
    for (size_t at = 0; name[0] != 0xff && at + 2 < len; at += name[at] == 0 ? 2 : 1)
        key.data[key.len++] = name[at];
    const int err = key.len > 0 ? get_doc(page, &key, &doc) : 0;
    if (doc != NULL && cake_doc_value(doc).len <= NUMBER_BYTES) {
        const cake__page_record_t record = record_of(doc);
        cake__put_page_record(&page->pager->records, &record);
    }
    cake_doc_free(doc);
    return err;
}

/* The lease is read first, because an expiry replaces it with a collection tombstone. */
static int enter_collection(page_t *page, cake_slice_t key)
{
    cake__wipe_key_t wipe_key, lease_key;
    cake_doc_t *lease = NULL, *wipe = NULL;
    if (!cake__wipe_key(key, &wipe_key))
        wipe_key.len = 0;
    if (wipe_key.len == page->wipe.len && memcmp(wipe_key.data, page->wipe.data, wipe_key.len) == 0)
        return 0;
    page->wipe = wipe_key;
    page->written_cutoff = page->begun_cutoff = page->ends_ms = 0;
    if (wipe_key.len == 0)
        return 0;
    page->written_cutoff = page->begun_cutoff = cake__cleared_below(page->store, page->keyspace);
    cake__lease_key(&wipe_key, &lease_key);
    int err = get_doc(page, &lease_key, &lease);
    err = err != 0 ? err : get_doc(page, &wipe_key, &wipe);
    if (wipe != NULL && cake__is_wipe_value(cake_doc_value(wipe))) {
        page->written_cutoff = cake__max_u64(page->written_cutoff, cake__doc_written(wipe));
        page->begun_cutoff = cake__wipe_is_format_2(cake_doc_value(wipe)) ? page->begun_cutoff : page->written_cutoff;
    }
    if (err == 0)
        add_lease(page, lease);
    cake_doc_free(lease);
    cake_doc_free(wipe);
    return err == 0 && is_counter_share(key) ? add_counter_base(page) : err;
}

static void count_record(const page_t *page, const cake__page_record_t *record, cake_hlc_t hlc)
{
    cake__page_tally_t *tally = &page->pager->tally;
    const uint64_t lasting_ms = page->pager->lasting_ms;
    const uint64_t numbers[] = {cake__hash_bytes(record->value.data, record->value.len), record->timestamp,
                                record->expires_ms, page->ends_ms};
    tally->records++;
    tally->newest = cake__max_u64(tally->newest, hlc);
    if ((record->expires_ms != 0 && record->expires_ms < lasting_ms) ||
        (page->ends_ms != 0 && page->ends_ms < lasting_ms))
        return;
    uint64_t hash = cake__hash_bytes(record->key.data, record->key.len);
    for (size_t i = 0; i < CAKE_COUNT_OF(numbers); i++)
        hash = cake__mix64(hash + numbers[i]);
    tally->lasting++;
    tally->digest += hash;
}

static int add_rows(page_t *page)
{
    cake__reader_t reader = cake__reader(page->rows.data, page->rows.len);
    int err = 0;
    for (cake__page_record_t record; err == 0 && cake__get_page_record(&reader, &record);) {
        const cake_hlc_t age = cake__get_u64(&reader), hlc = cake__get_u64(&reader);
        err = enter_collection(page, record.key);
        if (record.timestamp < page->written_cutoff || age < page->begun_cutoff)
            continue;
        cake__put_page_record(&page->pager->records, &record);
        count_record(page, &record, hlc);
    }
    return err != 0 ? err : page->pager->records.err;
}

int cake__page_read(cake_store_t *store, cake_slice_t keyspace, cake__pager_t *pager)
{
    uint8_t after[CAKE_KEY_MAX];
    page_t page = {.store = store, .keyspace = keyspace, .pager = pager, .rows.alloc = store->alloc};
    const cake_scan_t range = {.after = cake__slice(memcpy(after, pager->after, pager->after_len), pager->after_len)};
    cake__buf_clear(&pager->records);
    int err = cake__store_scan_rows(store, keyspace, &range, 0, collect_row, &page);
    if (err == 0 || page.is_full)
        err = add_rows(&page);
    pager->is_at_end = !page.is_full;
    cake__buf_free(&page.rows);
    return err;
}
