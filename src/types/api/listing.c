/* Lists the counters and collections of a keyspace. The records of one key are adjacent (encoding/record.h), so a
 * listing reads the first record of each key and skips the rest. */
#include "storage/storage.h"
#include "store/reading/read.h"
#include "types/api/forwarding.h"
#include "types/api/query.h"
#include "types/encoding/element.h"
#include "types/engine/counter.h"

#define UNLISTED_LOOKS 512u  /* One call examines this many keys. */
#define MERGED_LOOKS   4096u /* The first pages of all shards together examine about twice this many keys at most. */
#define REFILL_LOOKS   64u   /* A later page examines at least this many keys. */

typedef struct listing {
    cake__txn_t *txn;
    uint8_t kind; /* The listing reads records of this kind. */
    cake__record_key_t prefix, after;
    uint8_t key[CAKE_KEY_MAX]; /* This key was found, unless len is 0. */
    size_t len;
    cake__record_key_t stranger; /* This malformed record key was found instead, unless its length is 0. */
    uint64_t looks_left;         /* So many more keys may be examined, whether they are reported or not. */
    int (*look_at)(const struct listing *listing, cake_listed_t *listed); /* CAKE_ENOTFOUND skips the key. */
} listing_t;

static int scan_records(const listing_t *listing, const cake_scan_t *range, cake_doc_fn fn, void *arg)
{
    const cake__txn_t *txn = listing->txn;
    return txn->is_foreign ? cake_store_scan(txn->store, txn->db->keyspace, range, fn, arg)
                           : cake__store_scan(txn->store, txn->db->keyspace, range, txn->now_ms, fn, arg);
}

static int take_key(void *arg, const cake_doc_t *doc)
{
    listing_t *listing = arg;
    cake_slice_t found = cake_doc_key(doc), rest;
    if (!cake__record_parse(listing->kind, found, listing->key, &listing->len, &rest)) {
        memcpy(listing->stranger.data, found.data, found.len);
        listing->stranger.len = found.len;
    }
    return 0;
}

/* Moves the listing past all records of the key. */
static int skip_key(listing_t *listing, cake_slice_t key)
{
    int err = cake__record_prefix(listing->kind, key, 0, &listing->after);
    if (err == 0)
        listing->after.data[listing->after.len - 1] =
            1; /* This byte is 0 in the key's records, and 0xFF for longer keys. */
    return err;
}

static int begin(listing_t *listing, const cake_scan_t *range)
{
    listing->prefix = (cake__record_key_t){.data = {CAKE__RECORD_MARK, listing->kind}, .len = 2};
    if ((range->prefix.len > 0 && range->prefix.data == NULL) || (range->after.len > 0 && range->after.data == NULL))
        return CAKE_EINVAL;
    int err = range->prefix.len == 0 ? 0 : cake__record_prefix(listing->kind, range->prefix, 0, &listing->prefix);
    listing->prefix.len -= range->prefix.len == 0 ? 0 : 2; /* This removes the two bytes that end the key. */
    return err != 0 || range->after.len == 0 ? err : skip_key(listing, range->after);
}

/* ---- one key ------------------------------------------------------------------------------------------------------*/

static cake__key_kind_t key_kind_of_record(uint8_t record)
{
    cake_kind_t kind = CAKE_COUNTER;
    while (cake__record_of(kind) != 0 && cake__record_of(kind) != record)
        kind++;
    return cake__key_kind_of(kind);
}

static int examine_parts(cake__parts_t *parts, cake_listed_t *listed)
{
    cake__counter_t counter;
    bool exists = parts->current.written == 0 && !cake__parts_have_shares(parts);
    listed->ends_ms = parts->expires_ms;
    if (parts->kind == CAKE__KEY_STRING) {
        cake__counter_open(&counter, parts, NULL);
        listed->value = counter.value;
        exists = counter.has_value;
        if (counter.shares.count == 0 && (parts->txn->err == CAKE_EPARSE || parts->txn->err == CAKE_EVERSION))
            parts->txn->err = 0; /* A key of the application only looks like that of a share. */
        cake__counter_free(&counter);
    } else if (!exists) {
        exists = cake__collection_exists(parts);
    }
    return exists ? 0 : CAKE_ENOTFOUND;
}

/* Returns CAKE_ENOTFOUND if the key has records although it has been deleted or has expired. */
static int look_at(const listing_t *listing, cake_listed_t *listed)
{
    cake__parts_t parts;
    *listed = (cake_listed_t){.key = cake__slice(listing->key, listing->len)};
    return cake__parts_find(listing->txn, key_kind_of_record(listing->kind), listed->key, &parts)
               ? examine_parts(&parts, listed)
               : CAKE_ENOTFOUND;
}

static int list(listing_t *listing, uint64_t limit, cake_listed_fn fn, void *arg)
{
    cake__txn_t *txn = listing->txn;
    for (uint64_t reported = 0; (limit == 0 || reported < limit) && listing->looks_left > 0; listing->looks_left--) {
        const cake_scan_t range = {.prefix = cake__slice(listing->prefix.data, listing->prefix.len),
                                   .after = cake__slice(listing->after.data, listing->after.len),
                                   .limit = 1,
                                   .keys_only = true};
        cake_listed_t listed;
        listing->len = listing->stranger.len = 0;
        int err = scan_records(listing, &range, take_key, listing);
        if (err == 0 && listing->stranger.len > 0) {
            listing->after = listing->stranger;
            continue;
        }
        if (err != 0 || listing->len == 0)
            return err;
        cake__db_open_unindexed(txn->db, txn); /* The keyspace may have been dropped meanwhile. */
        err = listing->look_at(listing, &listed);
        cake__txn_release_to(txn, 0);
        err = txn->err != 0 ? txn->err : err;
        if (err != 0 && err != CAKE_ENOTFOUND)
            return err;
        bool exists = err == 0;
        err = exists ? fn(arg, &listed) : 0;
        if (err != 0)
            return err;
        reported += exists;
        (void)skip_key(listing, cake__slice(listing->key, listing->len));
    }
    return 0;
}

/* ---- the pages of shards ------------------------------------------------------------------------------------------*/

/* A page consists of entries, each with key string, value u64 and ends_ms varint, after a byte 1. A byte 0 and the
 * cursor string follow. The cursor is empty after the last page. */
static int put_entry(void *page, const cake_listed_t *listed)
{
    cake__put_u8(page, 1);
    cake__put_string(page, listed->key);
    cake__put_u64(page, (uint64_t)listed->value);
    cake__put_varint(page, listed->ends_ms);
    return 0;
}

static void end_page(cake__buf_t *page, cake_slice_t cursor)
{
    cake__put_u8(page, 0);
    cake__put_string(page, cursor);
}

/* Returns false if the cursor follows. */
static bool get_entry(cake__reader_t *page, cake_listed_t *out)
{
    if (cake__get_u8(page) == 0)
        return false;
    out->key = cake__get_string(page, CAKE_KEY_MAX);
    out->value = (int64_t)cake__get_u64(page);
    out->ends_ms = cake__get_varint(page);
    return page->err == 0;
}

static void get_record_key(cake__reader_t *reader, cake__record_key_t *out)
{
    const cake_slice_t key = cake__get_string(reader, CAKE_KEY_MAX);
    out->len = key.len;
    if (key.len > 0)
        memcpy(out->data, key.data, key.len);
}

/* The input is kind u8, the prefix and the cursor as strings, and the number of keys to examine. */
void cake__run_list(cake__call_t *call, cake__txn_t *txn)
{
    cake__reader_t input = cake__call_input(call);
    listing_t listing = {.txn = txn, .kind = cake__get_u8(&input), .look_at = look_at};
    get_record_key(&input, &listing.prefix);
    get_record_key(&input, &listing.after);
    listing.looks_left = cake__min_u64(cake__get_varint(&input), UNLISTED_LOOKS);
    if (!cake__call_input_is_valid(call, &input))
        return;
    call->result.err =
        key_kind_of_record(listing.kind) == CAKE__KEY_NONE ? CAKE_EPARSE : list(&listing, 0, put_entry, call->output);
    end_page(call->output, cake__slice(listing.after.data, listing.looks_left == 0 ? listing.after.len : 0));
}

static void ask_for_page(cake__query_t *query, const listing_t *listing, cake_slice_t cursor, uint64_t looks)
{
    cake__put_u8(&query->input, listing->kind);
    cake__put_string(&query->input, cake__record_bytes(&listing->prefix));
    cake__put_string(&query->input, cursor);
    cake__put_varint(&query->input, looks);
}

/* This is the position in the keys of one shard. */
typedef struct head {
    cake__reader_t page;
    cake_listed_t next;
    bool is_over;
} head_t;

static int advance(head_t *head, cake__query_t *query, const listing_t *listing)
{
    while (!get_entry(&head->page, &head->next)) {
        const cake_slice_t cursor = cake__get_string(&head->page, CAKE_KEY_MAX);
        head->is_over = cursor.len == 0;
        if (head->is_over)
            return head->page.err;
        ask_for_page(query, listing, cursor, cake__max_u64(listing->looks_left, REFILL_LOOKS));
        const int err = cake__queries_run(query, 1);
        if (err != 0)
            return err;
        head->page = cake__query_output(query);
    }
    return 0;
}

static head_t *find_least(head_t *heads, size_t count)
{
    head_t *least = NULL;
    for (head_t *head = heads; head < heads + count; head++) {
        if (!head->is_over && (least == NULL || cake__slice_compare(head->next.key, least->next.key) < 0))
            least = head;
    }
    return least;
}

/* Reads a page of every shard concurrently, and merges the pages in the order of their keys. */
static int list_shards(cake_types_t *types, listing_t *listing, uint64_t limit, cake_listed_fn fn, void *arg)
{
    cake__sharded_t *keyspace = cake__types_sharded(types);
    const size_t count = keyspace->definition.shard_count;
    cake__query_t *queries = cake__calloc(types->alloc, count, sizeof *queries + sizeof(head_t));
    if (queries == NULL)
        return CAKE_ENOMEM;
    head_t *heads = (head_t *)(queries + count), *least;
    size_t opened = 0;
    int err = 0;
    limit = limit == 0 ? UINT64_MAX : limit;
    listing->looks_left = 2 + 2 * cake__min_u64(limit, MERGED_LOOKS) / count;
    for (; opened < count &&
           (err = cake__query_open(&queries[opened], types, cake__run_list, CAKE__KEY_STRING, cake_key_str("*"))) == 0;
         opened++) {
        queries[opened].shard = &keyspace->shards[opened];
        ask_for_page(&queries[opened], listing, cake__record_bytes(&listing->after), listing->looks_left);
    }
    if (err == 0)
        err = cake__queries_run(queries, count);
    for (size_t i = 0; i < count && err == 0; i++) {
        heads[i].page = cake__query_output(&queries[i]);
        err = advance(&heads[i], &queries[i], listing);
    }
    while (err == 0 && limit-- > 0 && (least = find_least(heads, count)) != NULL) {
        err = fn(arg, &least->next);
        if (err == 0 && limit > 0)
            err = advance(least, &queries[least - heads], listing);
    }
    while (opened > 0)
        cake__query_close(&queries[--opened]);
    cake__free(types->alloc, queries);
    return err;
}

int cake_types_list(cake_types_t *types, cake_kind_t kind, const cake_scan_t *range, cake_listed_fn fn, void *arg)
{
    static const cake_scan_t everything = {0};
    if (types == NULL || fn == NULL || cake__record_of(kind) == 0)
        return CAKE_EINVAL;
    cake__txn_t txn;
    listing_t listing = {.txn = &txn, .kind = cake__record_of(kind), .looks_left = UINT64_MAX, .look_at = look_at};
    const cake_scan_t *given = range == NULL ? &everything : range;
    int err = begin(&listing, given);
    if (err == 0)
        err = cake__types_begin_read(types, &txn);
    if (err != 0)
        return err;
    if (cake__types_sharded(types) != NULL)
        err = list_shards(types, &listing, given->limit, fn, arg);
    else
        err = list(&listing, given->limit, fn, arg);
    return cake__types_end_read(types, &txn, err);
}

/* ---- what only Redis shows ----------------------------------------------------------------------------------------*/

static int stop_at_current(void *below, const cake_doc_t *doc)
{
    return cake__doc_written(doc) >= *(cake_hlc_t *)below;
}

static int stop_at_no_name(void *len, const cake_doc_t *doc)
{
    cake_slice_t key = cake_doc_key(doc), name;
    name = cake__slice((const uint8_t *)key.data + *(size_t *)len, key.len - *(size_t *)len);
    (void)cake__element_is_share(name, &name);
    return name.len == 0 ? 1 : CAKE_ENOTFOUND;
}

/* Returns 1 if the range has a record that is neither deleted nor expired. */
static int has_current(const listing_t *listing, const cake_scan_t *range)
{
    cake__parts_t parts;
    return cake__parts_find(listing->txn, key_kind_of_record(listing->kind), cake__slice(listing->key, listing->len),
                            &parts)
               ? scan_records(listing, range, stop_at_current, &parts.current.written)
               : 0;
}

/* The record of an empty name is the first record of its collection, and its shares are the first shares. */
static int has_empty_name(const listing_t *listing, const cake__record_key_t *prefix)
{
    cake__record_key_t starts[2] = {*prefix, *prefix};
    size_t count = cake__element_shares(&starts[1], prefix->len) ? 2 : 1, len = prefix->len;
    int found = 0;
    for (size_t i = 0; i < count && found == 0; i++) {
        const cake_scan_t first = {.prefix = cake__slice(starts[i].data, starts[i].len), .limit = 1, .keys_only = true};
        found = scan_records(listing, &first, stop_at_no_name, &len);
        found = found == 1 ? has_current(listing, &first) : found == CAKE_ENOTFOUND ? 0 : found;
    }
    return found;
}

static int look_at_unlisted(const listing_t *listing, cake_listed_t *listed)
{
    size_t skipped = listing->kind == CAKE__RECORD_STRING;
    cake__record_key_t prefix;
    *listed = (cake_listed_t){.key = cake__slice(listing->key + skipped, listing->len - skipped)};
    if (listing->kind == CAKE__RECORD_STRING)
        return 0;
    (void)cake__record_prefix(listing->kind, listed->key, 0, &prefix); /* This cannot fail for the key of a record. */
    const cake_scan_t all = {.prefix = cake__slice(prefix.data, prefix.len), .keys_only = true};
    int found = listing->kind == CAKE__RECORD_ITEM ? has_current(listing, &all) : has_empty_name(listing, &prefix);
    return found == 1 ? 0 : found == 0 ? CAKE_ENOTFOUND : found;
}

/* Continues after the cursor, unless the cursor belongs to another kind. Empties the cursor at the end of the kind. */
static int list_unlisted(listing_t *listing, cake_slice_t prefix, cake__record_key_t *place, cake_listed_fn fn,
                         void *arg)
{
    uint8_t start[CAKE_KEY_MAX + 1] = {listing->kind};
    size_t skipped = listing->kind == CAKE__RECORD_STRING;
    if (place->len > 0 && place->data[1] != listing->kind)
        return 0;
    if (prefix.len > 0)
        memcpy(start + skipped, prefix.data, prefix.len);
    listing->after = *place;
    bool fits = begin(listing, &(cake_scan_t){.prefix = cake__slice(start, skipped + prefix.len)}) == 0;
    int err = fits ? list(listing, 0, fn, arg) : 0;
    *place = listing->after;
    place->len = listing->looks_left == 0 ? place->len : 0;
    return err;
}

/* A listing goes through the records of these kinds in this order. Lists come first, so that they can be skipped. */
static const uint8_t unlisted_kinds[] = {CAKE__RECORD_ITEM, CAKE__RECORD_STRING, CAKE__RECORD_FIELD,
                                         CAKE__RECORD_MEMBER, CAKE__RECORD_SCORED};

static bool is_cursor(const cake__record_key_t *at, bool has_lists)
{
    return at->len == 0 || (at->len >= 2 && memchr(unlisted_kinds + !has_lists, at->data[1],
                                                   sizeof unlisted_kinds - !has_lists) != NULL);
}

static int walk_hidden(cake__txn_t *txn, bool has_lists, cake_slice_t prefix, cake__record_key_t *at, cake_listed_fn fn,
                       void *arg)
{
    listing_t listing = {.txn = txn, .looks_left = UNLISTED_LOOKS, .look_at = look_at_unlisted};
    int err = is_cursor(at, has_lists) ? 0 : CAKE_EINVAL;
    for (size_t i = !has_lists; i < sizeof unlisted_kinds && err == 0 && listing.looks_left > 0; i++) {
        listing.kind = unlisted_kinds[i];
        err = list_unlisted(&listing, prefix, at, fn, arg);
    }
    return err;
}

/* The input is has_lists u8, and the prefix and the cursor as strings. */
void cake__run_list_hidden(cake__call_t *call, cake__txn_t *txn)
{
    cake__reader_t input = cake__call_input(call);
    const bool has_lists = cake__get_u8(&input) != 0;
    const cake_slice_t prefix = cake__get_string(&input, CAKE_KEY_MAX);
    cake__record_key_t at;
    get_record_key(&input, &at);
    if (!cake__call_input_is_valid(call, &input))
        return;
    call->result.err = walk_hidden(txn, has_lists, prefix, &at, put_entry, call->output);
    end_page(call->output, cake__record_bytes(&at));
}

/* The listing goes through the shards one after another. A cursor may be as long as a key, so the index of the shard
 * and the position of the kind in unlisted_kinds replace the first two bytes of the record key. */
#define KIND_POSITIONS 8u

static int query_hidden(cake_types_t *types, bool has_lists, cake_slice_t prefix, cake__record_key_t *at,
                        cake_listed_fn fn, void *arg)
{
    cake__sharded_t *keyspace = cake__types_sharded(types);
    const uint64_t head = at->len < 2 ? 0 : cake__load_be(at->data, 2);
    uint64_t index = head / KIND_POSITIONS;
    cake__query_t query;
    cake_listed_t listed;
    if (at->len == 1 || index >= keyspace->definition.shard_count || head % KIND_POSITIONS >= sizeof unlisted_kinds)
        return CAKE_EINVAL;
    int err = cake__query_open(&query, types, cake__run_list_hidden, CAKE__KEY_STRING, cake_key_str("*"));
    if (err != 0)
        return err;
    cake__record_key_t cursor = *at;
    cursor.data[0] = CAKE__RECORD_MARK;
    cursor.data[1] = unlisted_kinds[head % KIND_POSITIONS];
    query.shard = &keyspace->shards[index];
    cake__put_u8(&query.input, has_lists);
    cake__put_string(&query.input, prefix);
    cake__put_string(&query.input, cake__slice(cursor.data, cursor.len > 2 ? cursor.len : 0));
    err = cake__queries_run(&query, 1);
    cake__reader_t page = cake__query_output(&query);
    while (err == 0 && get_entry(&page, &listed))
        err = fn(arg, &listed);
    get_record_key(&page, &cursor);
    cake__query_close(&query);
    if (err != 0 || page.err != 0 || !is_cursor(&cursor, has_lists))
        return err != 0 ? err : CAKE_EPARSE;
    *at = cursor;
    if (cursor.len == 0 && ++index < keyspace->definition.shard_count)
        at->len = 2;
    const uint8_t *kind =
        cursor.len == 0 ? unlisted_kinds : memchr(unlisted_kinds, cursor.data[1], sizeof unlisted_kinds);
    cake__store_be(at->data, index * KIND_POSITIONS + (uint64_t)(kind - unlisted_kinds), 2);
    return 0;
}

static int list_hidden(cake_types_t *types, bool has_lists, cake_slice_t prefix, uint8_t place[CAKE_KEY_MAX],
                       size_t *place_len, cake_listed_fn fn, void *arg)
{
    cake__txn_t txn;
    if (types == NULL || fn == NULL || prefix.len > CAKE_KEY_MAX || (prefix.len > 0 && prefix.data == NULL) ||
        place == NULL || place_len == NULL || *place_len > CAKE_KEY_MAX)
        return CAKE_EINVAL;
    int err = cake__types_begin_read(types, &txn);
    if (err != 0)
        return err;
    cake__record_key_t at = {.len = *place_len};
    memcpy(at.data, place, at.len);
    if (cake__types_sharded(types) != NULL)
        err = query_hidden(types, has_lists, prefix, &at, fn, arg);
    else
        err = walk_hidden(&txn, has_lists, prefix, &at, fn, arg);
    memcpy(place, at.data, at.len);
    *place_len = at.len;
    return cake__types_end_read(types, &txn, err);
}

int cake_types_redis_only(cake_types_t *types, cake_slice_t prefix, uint8_t place[CAKE_KEY_MAX], size_t *place_len,
                          cake_listed_fn fn, void *arg)
{
    return list_hidden(types, false, prefix, place, place_len, fn, arg);
}

int cake_types_unlisted(cake_types_t *types, cake_slice_t prefix, uint8_t place[CAKE_KEY_MAX], size_t *place_len,
                        cake_listed_fn fn, void *arg)
{
    return list_hidden(types, true, prefix, place, place_len, fn, arg);
}
