/* stored_keyspace.c implements for_server.h. The engine needs a store, which keeps an index of all records in memory.
 * This file instead reads the rows in the order of their keys, and applies the cutoffs of engine/parts.h itself. */
#include "types/api/for_server.h"

#include "base/number.h"
#include "crdt/clearing.h"
#include "storage/storage.h"
#include "store/documents/keyspace.h"
#include "store/documents/lease.h"
#include "store/sharding/records.h"
#include "types/encoding/element.h"
#include "types/encoding/order.h"
#include "types/encoding/owner.h"

#define WALK_BYTES (1u << 20) /* A walk holds about this many bytes of rows. */
#define WRITES_MAX 256u
#define HAS_MORE   1

typedef cake__page_record_t record_t;

/* This struct describes the counter or the collection whose parts are being read. */
typedef struct {
    cake__record_key_t prefix;
    cake__cutoff_t final, current;
    cake__lease_t lease;
    cake_doc_t *lease_doc; /* The baselines point into this document. */
    uint64_t expires_ms;
    bool is_expired;
} stored_parts_t;

typedef struct {
    const cake__stored_keyspace_t *keyspace;
    cake_hlc_t cleared_below;
    bool has_counters;
    stored_parts_t parts;
    cake__record_key_t counter; /* The shares with this prefix have been visited. */
} reader_t;

static bool is_selected(const cake__stored_keyspace_t *keyspace, cake_slice_t record)
{
    cake__owner_t owner;
    return keyspace->selects(keyspace->arg, record) ||
           (cake__may_be_collected(record) && cake__owner_of(record, &owner) &&
            keyspace->selects(keyspace->arg, owner.key));
}

/* Each row has the whole encoded record as its value. */
int cake__stored_keyspace_add_page(cake__stored_keyspace_t *keyspace, cake_slice_t page)
{
    cake__reader_t reader = cake__reader(page.data, page.len);
    cake_write_t writes[WRITES_MAX];
    int err = 0;
    keyspace->added_pages++;
    while (err == 0 && reader.err == 0 && cake__reader_left(&reader) > 0) {
        size_t count = 0;
        const uint8_t *start = reader.at;
        for (record_t record; count < WRITES_MAX && cake__get_page_record(&reader, &record); start = reader.at) {
            writes[count] = (cake_write_t){.kind = CAKE_WRITE_PUT,
                                           .keyspace = cake__slice_str(keyspace->name),
                                           .key = record.key,
                                           .value = cake__slice(start, (size_t)(reader.at - start)),
                                           .hlc = 1,
                                           .dot = {1, ++keyspace->added_records}};
            if (is_selected(keyspace, record.key) && (err = cake__key_id(record.key, &writes[count++].id)) != 0)
                return err;
        }
        if (count > 0)
            err = keyspace->storage->ops->write(keyspace->storage,
                                                &(cake_batch_t){.writes = writes, .write_count = count});
    }
    return err != 0 ? err : reader.err;
}

/* ---- Rows -------------------------------------------------------------------------------------------------------- */

static bool is_live(const reader_t *reader, const record_t *record, cake_hlc_t version)
{
    return version >= reader->cleared_below &&
           (record->expires_ms == 0 || record->expires_ms > reader->keyspace->now_ms);
}

/* Returns false if the record has expired or has been dropped. */
static bool decode_row(const reader_t *reader, const cake_row_t *row, record_t *out)
{
    if (reader->keyspace->added_pages > 0) {
        cake__reader_t bytes = cake__reader(row->value.data, row->value.len);
        return cake__get_page_record(&bytes, out) && is_live(reader, out, out->timestamp);
    }
    const cake__row_contents_t contents = cake__row_contents(row->value, row->hlc, row->dot);
    const cake_hlc_t original = contents.lineage.original.version;
    *out = (record_t){row->key, contents.value, original != 0 ? original : contents.hlc, contents.expires_ms};
    return is_live(reader, out, contents.hlc);
}

typedef struct {
    const reader_t *reader;
    cake__buf_t records;
    cake__record_key_t last;
} walk_t;

static int collect_row(void *arg, const cake_row_t *row)
{
    walk_t *walk = arg;
    record_t record;
    if (row->key.len > sizeof walk->last.data)
        return CAKE_ECORRUPT;
    memcpy(walk->last.data, row->key.data, row->key.len);
    walk->last.len = row->key.len;
    if (decode_row(walk->reader, row, &record))
        cake__put_page_record(&walk->records, &record);
    return walk->records.err != 0 ? walk->records.err : walk->records.len >= WALK_BYTES ? HAS_MORE : 0;
}

/* Calls fn for the live records with a prefix. The rows are copied first, because fn may use the backend. */
static int walk_records(const reader_t *reader, cake_slice_t prefix, int (*fn)(void *arg, const record_t *record),
                        void *arg)
{
    cake_storage_t *storage = reader->keyspace->storage;
    walk_t walk = {.reader = reader, .records.alloc = &cake__libc_alloc};
    int result = 0;
    for (int scanned = HAS_MORE; scanned == HAS_MORE && result == 0;) {
        const cake__record_key_t after = walk.last;
        const cake_scan_t range = {.prefix = prefix, .after = cake__record_bytes(&after)};
        cake__buf_clear(&walk.records);
        scanned = storage->ops->scan(storage, cake__slice_str(reader->keyspace->name), &range, collect_row, &walk);
        cake__reader_t records = cake__reader(walk.records.data, walk.records.len);
        result = scanned < 0 ? scanned : 0;
        for (record_t record; result == 0 && cake__get_page_record(&records, &record);)
            result = fn(arg, &record);
    }
    cake__buf_free(&walk.records);
    return result;
}

typedef struct {
    const reader_t *reader;
    cake_slice_t key;
    cake_doc_t *doc;
} lookup_t;

static int copy_row(void *arg, const cake_row_t *row)
{
    lookup_t *lookup = arg;
    record_t record;
    if (row->key.len != lookup->key.len || !decode_row(lookup->reader, row, &record))
        return 0;
    lookup->doc = cake_doc_new(&cake__libc_alloc, record.key, record.value, record.timestamp, (cake_dot_t){0});
    return lookup->doc == NULL ? CAKE_ENOMEM : 0;
}

/* *doc becomes NULL if the key has no live record. */
static int find_record(const reader_t *reader, cake_slice_t key, cake_doc_t **doc)
{
    cake_storage_t *storage = reader->keyspace->storage;
    lookup_t lookup = {reader, key, NULL};
    const int err = storage->ops->scan(storage, cake__slice_str(reader->keyspace->name),
                                       &(cake_scan_t){.prefix = key, .limit = 1}, copy_row, &lookup);
    *doc = lookup.doc;
    return err;
}

/* ---- Cutoffs and counters ---------------------------------------------------------------------------------------- */

static void raise_cutoff(cake__cutoff_t *cutoff, cake_hlc_t stamp, bool spares_shares)
{
    cutoff->written = cake__max_u64(cutoff->written, stamp);
    cutoff->begun = cake__max_u64(cutoff->begun, spares_shares ? 0 : stamp);
}

static void apply_lease(stored_parts_t *parts, cake__key_kind_t kind, uint64_t now_ms)
{
    const cake__lease_t *lease = &parts->lease;
    raise_cutoff(&parts->final, lease->floor, true);
    parts->current = parts->final;
    parts->is_expired = lease->ends_ms <= now_ms;
    parts->expires_ms = parts->is_expired ? 0 : lease->ends_ms;
    if (!parts->is_expired)
        return;
    raise_cutoff(&parts->current, lease->until, lease->is_format_2 && kind == CAKE__KEY_STRING);
    parts->current.baseline = lease->baseline;
    parts->current.is_provisional = true;
    parts->current.final = parts->final.written;
}

static int open_parts(reader_t *reader, cake__key_kind_t kind, const cake__record_key_t *prefix)
{
    stored_parts_t *parts = &reader->parts;
    const cake__cutoff_t cleared = {.written = reader->cleared_below, .begun = reader->cleared_below};
    cake__wipe_key_t wipe_key, lease_key;
    cake_doc_t *wipe = NULL;
    cake_doc_free(parts->lease_doc);
    *parts = (stored_parts_t){.prefix = *prefix, .final = cleared, .current = cleared};
    if (!cake__wipe_key(cake__record_bytes(prefix), &wipe_key))
        return 0;
    cake__lease_key(&wipe_key, &lease_key);
    int err = find_record(reader, cake__slice(wipe_key.data, wipe_key.len), &wipe);
    if (wipe != NULL && cake__is_wipe_value(cake_doc_value(wipe)))
        raise_cutoff(&parts->final, cake_doc_timestamp(wipe), cake__wipe_is_format_2(cake_doc_value(wipe)));
    cake_doc_free(wipe);
    parts->current = parts->final;
    err = err != 0 ? err : find_record(reader, cake__slice(lease_key.data, lease_key.len), &parts->lease_doc);
    const cake_doc_t *lease = parts->lease_doc;
    if (lease != NULL && cake_doc_timestamp(lease) >= parts->final.written &&
        cake__lease_decode(cake_doc_key(lease), cake_doc_value(lease), &parts->lease))
        apply_lease(parts, kind, reader->keyspace->now_ms);
    return err;
}

typedef struct {
    size_t prefix_len;
    cake__shares_t shares;
    bool has_value;
    cake__sum_t sum;
} stored_counter_t;

static int add_share(void *arg, const record_t *record)
{
    stored_counter_t *counter = arg;
    cake__share_t *share = NULL;
    if (record->key.len != counter->prefix_len + sizeof(uint64_t))
        return 0;
    const uint64_t run = cake__load_be((const uint8_t *)record->key.data + counter->prefix_len, sizeof run);
    int err = cake__share_parse(&cake__libc_alloc, run, record->value, record->timestamp, &share);
    if (err == 0 && (err = cake__shares_put(&cake__libc_alloc, &counter->shares, share)) != 0)
        cake__free(&cake__libc_alloc, share);
    return err;
}

/* Adds up the shares with a prefix, which belong to reader->parts. */
static int sum_shares(const reader_t *reader, const cake__record_key_t *prefix, stored_counter_t *counter)
{
    counter->prefix_len = prefix->len;
    const int err = walk_records(reader, cake__record_bytes(prefix), add_share, counter);
    counter->has_value = err == 0 && cake__shares_sum(&counter->shares, &reader->parts.current, &counter->sum) == 0;
    cake__shares_free(&cake__libc_alloc, &counter->shares);
    return err;
}

/* Returns whether the shares with this prefix have been visited, and records that they have. */
static bool repeats_counter(reader_t *reader, const cake__record_key_t *prefix)
{
    const bool repeats = cake__slice_equal(cake__record_bytes(&reader->counter), cake__record_bytes(prefix));
    reader->counter = *prefix;
    return repeats;
}

/* ---- Keys -------------------------------------------------------------------------------------------------------- */

/* The shares of a Redis string expire with its document, even if their own lease has run out (engine/string.c). */
static int visit_document(reader_t *reader, cake_slice_t key, const record_t *record)
{
    const cake__stored_keyspace_t *keyspace = reader->keyspace;
    cake__stored_element_t element = {
        .key = key, .is_document = true, .key_expires_ms = record->expires_ms, .value = record->value};
    stored_counter_t counter = {0};
    cake__record_key_t prefix;
    char number[CAKE__SUM_TEXT];
    int err = 0;
    if (!keyspace->selects(keyspace->arg, key))
        return 0;
    if (keyspace->is_redis && reader->has_counters && cake__prefix_of(CAKE__KEY_STRING, key, &prefix)) {
        err = open_parts(reader, CAKE__KEY_STRING, &prefix);
        if (reader->parts.is_expired && record->timestamp < reader->parts.lease.until)
            reader->parts.current = reader->parts.final;
        err = err != 0 ? err : sum_shares(reader, &prefix, &counter);
    }
    if (counter.has_value)
        (void)cake__number_plus(&record->value, counter.sum, number, &element.value);
    return err != 0 ? err : keyspace->visit(keyspace->arg, &element);
}

static int visit_counter(reader_t *reader, cake_slice_t key, const cake__record_key_t *prefix)
{
    const cake__stored_keyspace_t *keyspace = reader->keyspace;
    stored_counter_t counter = {0};
    cake__record_key_t room;
    cake_slice_t document;
    cake_doc_t *base = NULL;
    char number[CAKE__SUM_TEXT];
    if (repeats_counter(reader, prefix))
        return 0;
    int err = keyspace->is_redis && cake__document_of(key, &room, &document) ? find_record(reader, document, &base) : 0;
    const bool was_visited = base != NULL;
    cake_doc_free(base);
    if (err != 0 || was_visited || (err = open_parts(reader, CAKE__KEY_STRING, prefix)) != 0 ||
        (err = sum_shares(reader, prefix, &counter)) != 0 || !counter.has_value)
        return err;
    cake__stored_element_t element = {.key = key,
                                      .is_document = keyspace->is_redis,
                                      .kind = CAKE_COUNTER,
                                      .key_expires_ms = reader->parts.expires_ms};
    (void)cake__number_plus(NULL, counter.sum, number, &element.value);
    return keyspace->visit(keyspace->arg, &element);
}

static cake_kind_t public_kind(cake__key_kind_t kind)
{
    static const cake_kind_t kinds[CAKE__KEY_KINDS] = {[CAKE__KEY_HASH] = CAKE_MAP,
                                                       [CAKE__KEY_SET] = CAKE_SET,
                                                       [CAKE__KEY_SORTED] = CAKE_SORTED,
                                                       [CAKE__KEY_LIST] = CAKE_LIST};
    return kinds[kind];
}

/* `record` is NULL if the element has only increments. `rest` follows the prefix in the key of its record. */
static int visit_element(reader_t *reader, const cake__owner_t *owner, cake_slice_t rest, const record_t *record)
{
    cake__stored_element_t element = {.key = owner->key,
                                      .kind = public_kind(owner->kind),
                                      .key_expires_ms = reader->parts.expires_ms,
                                      .name = rest,
                                      .value = record != NULL ? record->value : cake__slice("", 0),
                                      .expires_ms = record != NULL ? record->expires_ms : 0};
    const bool is_sorted = owner->kind == CAKE__KEY_SORTED;
    cake__record_key_t shares = reader->parts.prefix;
    stored_counter_t counter = {0};
    char number[CAKE__SUM_TEXT];
    if (record != NULL &&
        ((cake__element_is_long(rest) && !cake__element_split(record->value, &element.value, &element.name)) ||
         (is_sorted && element.value.len != sizeof(uint64_t))))
        return 0;
    if (rest.len > 0)
        memcpy(shares.data + shares.len, rest.data, rest.len);
    shares.len += rest.len;
    const bool may_count =
        (is_sorted || owner->kind == CAKE__KEY_HASH) && cake__element_shares(&shares, reader->parts.prefix.len);
    const int err = may_count ? sum_shares(reader, &shares, &counter) : 0;
    if (err != 0 || (record == NULL && !counter.has_value))
        return err;
    const cake_slice_t stored = element.value, *base = record != NULL ? &stored : NULL;
    if (counter.has_value && is_sorted)
        element.value = cake__score_plus(base, counter.sum, number);
    else if (counter.has_value)
        (void)cake__number_plus(base, counter.sum, number, &element.value);
    if (is_sorted) {
        element.score = cake__score_of(cake__load_be(element.value.data, sizeof(uint64_t)));
        element.value = cake__slice("", 0);
    }
    return reader->keyspace->visit(reader->keyspace->arg, &element);
}

/* The shares of an element follow its record, which has then already brought them along. */
static int visit_part(reader_t *reader, const cake__owner_t *owner, const record_t *record)
{
    cake__record_key_t prefix = {.len = record->key.len - owner->rest.len};
    cake_slice_t name;
    cake_doc_t *base = NULL;
    memcpy(prefix.data, record->key.data, record->key.len);
    if (owner->kind == CAKE__KEY_STRING)
        return visit_counter(reader, owner->key, &prefix);
    const bool is_open = cake__slice_equal(cake__record_bytes(&reader->parts.prefix), cake__record_bytes(&prefix));
    int err = is_open ? 0 : open_parts(reader, owner->kind, &prefix);
    if (err != 0)
        return err;
    if (!cake__element_is_share(owner->rest, &name))
        return record->timestamp < reader->parts.current.written ? 0
                                                                 : visit_element(reader, owner, owner->rest, record);
    prefix.len += name.len;
    if (repeats_counter(reader, &prefix))
        return 0;
    err = find_record(reader, cake__record_bytes(&prefix), &base);
    const bool was_visited = base != NULL && cake_doc_timestamp(base) >= reader->parts.current.written;
    cake_doc_free(base);
    return err != 0 || was_visited ? err : visit_element(reader, owner, name, NULL);
}

static int visit_record(void *arg, const record_t *record)
{
    reader_t *reader = arg;
    cake__owner_t owner;
    if (*(const uint8_t *)record->key.data != CAKE__RECORD_MARK)
        return visit_document(reader, record->key, record);
    const bool has_owner = cake__owner_of(record->key, &owner);
    if (!is_selected(reader->keyspace, record->key) ||
        (has_owner && owner.role == CAKE__ROLE_WIPE && cake__is_wipe_value(record->value)))
        return 0;
    cake_doc_t *doc = cake_doc_new(&cake__libc_alloc, record->key, record->value, record->timestamp, (cake_dot_t){0});
    if (doc == NULL)
        return CAKE_ENOMEM;
    const bool is_plain = !has_owner || cake_types_role(doc) == CAKE_DOC_PLAIN;
    cake_doc_free(doc);
    if (is_plain)
        return reader->keyspace->is_redis ? 0 : visit_document(reader, record->key, record);
    if (owner.role == CAKE__ROLE_DOCUMENT)
        return visit_document(reader, owner.key, record);
    const bool is_wanted = owner.role == CAKE__ROLE_PART && reader->keyspace->selects(reader->keyspace->arg, owner.key);
    return is_wanted ? visit_part(reader, &owner, record) : 0;
}

static int note_clearing(void *arg, const cake_row_t *row)
{
    ((reader_t *)arg)->cleared_below = row->is_tombstone ? row->hlc + 1 : 0;
    return 0;
}

static int note_counter(void *arg, const cake_row_t *row)
{
    ((reader_t *)arg)->has_counters = true;
    return 0;
}

int cake__stored_keyspace_read(const cake__stored_keyspace_t *keyspace)
{
    static const uint8_t counters[] = {CAKE__RECORD_MARK, CAKE__RECORD_SHARE};
    const cake_scan_t first_counter = {.prefix = {counters, sizeof counters}, .limit = 1, .keys_only = true};
    const cake_slice_t name = cake__slice_str(keyspace->name);
    const cake_id_t clearing = cake__clearing_id();
    cake_storage_t *storage = keyspace->storage;
    reader_t reader = {.keyspace = keyspace};
    int err = storage->ops->fetch(storage, name, &clearing, 1, note_clearing, &reader);
    if (err == 0)
        err = storage->ops->scan(storage, name, &first_counter, note_counter, &reader);
    if (err == 0)
        err = walk_records(&reader, cake__slice("", 0), visit_record, &reader);
    cake_doc_free(reader.parts.lease_doc);
    return err;
}
