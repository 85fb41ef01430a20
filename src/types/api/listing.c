/* Lists the counters and collections of a keyspace. The records of one key are adjacent (encoding/record.h), so a
 * listing reads the first record of each key and skips the rest. */
#include "storage/storage.h"
#include "types/api/handle.h"
#include "types/encoding/element.h"
#include "types/engine/counter.h"

#define UNLISTED_LOOKS 512u /* One call examines this many keys. */

typedef struct listing {
    cake_types_t *types;
    uint8_t kind; /* The listing reads records of this kind. */
    cake__record_key_t prefix, after;
    uint8_t key[CAKE_KEY_MAX]; /* This key was found, unless len is 0. */
    size_t len;
    cake__record_key_t stranger; /* This malformed record key was found instead, unless its length is 0. */
    uint64_t looks_left;         /* So many more keys may be examined, whether they are reported or not. */
    int (*look_at)(const struct listing *listing, cake_listed_t *listed); /* CAKE_ENOTFOUND skips the key. */
} listing_t;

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

static int note_one(void *arg, const cake_doc_t *doc)
{
    (void)doc;
    *(bool *)arg = true;
    return 0;
}

static cake__key_kind_t key_kind_of_record(uint8_t record)
{
    cake_kind_t kind = CAKE_COUNTER;
    while (cake__record_of(kind) != 0 && cake__record_of(kind) != record)
        kind++;
    return cake__key_kind_of(kind);
}

static int examine_parts(cake_types_t *types, cake__parts_t *parts, cake_listed_t *listed)
{
    static const cake_scan_t first = {.limit = 1, .keys_only = true};
    cake__counter_t counter;
    bool exists = parts->current.written == 0 && !cake__parts_have_shares(parts);
    listed->ends_ms = parts->expires_ms;
    if (parts->kind == CAKE__KEY_STRING) {
        cake__counter_open(&counter, parts, NULL);
        listed->value = counter.value;
        exists = counter.has_value;
        cake__counter_free(&counter);
    } else if (!exists) {
        cake__txn_fail(parts->txn,
                       cake__collection_scan(types, parts->kind, cake_key_bytes(listed->key.data, listed->key.len),
                                             &first, note_one, &exists));
    }
    return exists ? 0 : CAKE_ENOTFOUND;
}

/* Returns CAKE_ENOTFOUND if the key has records although it has been deleted or has expired. */
static int look_at(const listing_t *listing, cake_listed_t *listed)
{
    cake__parts_t parts;
    cake__txn_t txn;
    *listed = (cake_listed_t){.key = cake__slice(listing->key, listing->len)};
    cake__txn_open_foreign(&txn, &listing->types->db);
    int err = cake__parts_find(&txn, key_kind_of_record(listing->kind), listed->key, &parts)
                  ? examine_parts(listing->types, &parts, listed)
                  : CAKE_ENOTFOUND;
    return cake__txn_close(&txn) != 0 ? txn.err : err;
}

static int list(listing_t *listing, uint64_t limit, cake_listed_fn fn, void *arg)
{
    const cake_types_t *types = listing->types;
    for (uint64_t reported = 0; (limit == 0 || reported < limit) && listing->looks_left > 0; listing->looks_left--) {
        const cake_scan_t range = {.prefix = cake__slice(listing->prefix.data, listing->prefix.len),
                                   .after = cake__slice(listing->after.data, listing->after.len),
                                   .limit = 1,
                                   .keys_only = true};
        cake_listed_t listed;
        listing->len = listing->stranger.len = 0;
        int err = cake_store_scan(types->store, types->db.keyspace, &range, take_key, listing);
        if (err == 0 && listing->stranger.len > 0) {
            listing->after = listing->stranger;
            continue;
        }
        if (err != 0 || listing->len == 0)
            return err;
        err = listing->look_at(listing, &listed);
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

int cake_types_list(cake_types_t *types, cake_kind_t kind, const cake_scan_t *range, cake_listed_fn fn, void *arg)
{
    static const cake_scan_t everything = {0};
    if (types == NULL || fn == NULL || cake__record_of(kind) == 0)
        return CAKE_EINVAL;
    listing_t listing = {.types = types, .kind = cake__record_of(kind), .looks_left = UINT64_MAX, .look_at = look_at};
    const cake_scan_t *given = range == NULL ? &everything : range;
    int err = begin(&listing, given);
    if (err == 0)
        err = cake__callers_enter(&types->callers);
    if (err != 0)
        return err;
    err = cake__types_check(types);
    if (err == 0)
        err = list(&listing, given->limit, fn, arg);
    cake__callers_leave(&types->callers);
    return err;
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
    cake__txn_t txn;
    cake__txn_open_foreign(&txn, &listing->types->db);
    int found =
        cake__parts_find(&txn, key_kind_of_record(listing->kind), cake__slice(listing->key, listing->len), &parts)
            ? cake_store_scan(txn.store, txn.db->keyspace, range, stop_at_current, &parts.current.written)
            : 0;
    return cake__txn_close(&txn) != 0 ? txn.err : found;
}

/* The record of an empty name is the first record of its collection, and its shares are the first shares. */
static int has_empty_name(const listing_t *listing, const cake__record_key_t *prefix)
{
    const cake_types_t *types = listing->types;
    cake__record_key_t starts[2] = {*prefix, *prefix};
    size_t count = cake__element_shares(&starts[1], prefix->len) ? 2 : 1, len = prefix->len;
    int found = 0;
    for (size_t i = 0; i < count && found == 0; i++) {
        const cake_scan_t first = {.prefix = cake__slice(starts[i].data, starts[i].len), .limit = 1, .keys_only = true};
        found = cake_store_scan(types->store, types->db.keyspace, &first, stop_at_no_name, &len);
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

static int list_hidden(cake_types_t *types, bool has_lists, cake_slice_t prefix, uint8_t place[CAKE_KEY_MAX],
                       size_t *place_len, cake_listed_fn fn, void *arg)
{
    const uint8_t *kinds = unlisted_kinds + !has_lists;
    const size_t kind_count = sizeof unlisted_kinds - !has_lists;
    if (types == NULL || fn == NULL || prefix.len > CAKE_KEY_MAX || (prefix.len > 0 && prefix.data == NULL) ||
        place == NULL || place_len == NULL || *place_len > CAKE_KEY_MAX)
        return CAKE_EINVAL;
    if (*place_len > 0 && (*place_len < 2 || memchr(kinds, place[1], kind_count) == NULL))
        return CAKE_EINVAL;
    int err = cake__callers_enter(&types->callers);
    if (err != 0)
        return err;
    cake__record_key_t at = {.len = *place_len};
    listing_t listing = {.types = types, .looks_left = UNLISTED_LOOKS, .look_at = look_at_unlisted};
    memcpy(at.data, place, at.len);
    err = cake__types_check(types);
    for (size_t i = 0; i < kind_count && err == 0 && listing.looks_left > 0; i++) {
        listing.kind = kinds[i];
        err = list_unlisted(&listing, prefix, &at, fn, arg);
    }
    memcpy(place, at.data, at.len);
    *place_len = at.len;
    cake__callers_leave(&types->callers);
    return err;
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
