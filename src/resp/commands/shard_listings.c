#include "resp/commands/shard_listings.h"

#include "resp/commands/args.h"
#include "resp/commands/cursors.h"
#include "resp/protocol/reply_reader.h"
#include "types/dataset/key_table.h"

typedef struct {
    cake__reader_t rest;
    uint64_t table_seed;
    cake_slice_t bytes;
    cake__reader_t reply;
} listing_t;

void cake__listings_add(cake__buf_t *listings, uint64_t table_seed, cake_slice_t reply)
{
    cake__put_varint(listings, table_seed);
    cake__put_string(listings, reply);
}

static listing_t open_listings(cake_slice_t listings)
{
    return (listing_t){.rest = cake__reader(listings.data, listings.len)};
}

static bool next_listing(listing_t *listing)
{
    if (cake__reader_left(&listing->rest) == 0)
        return false;
    listing->table_seed = cake__get_varint(&listing->rest);
    listing->bytes = cake__get_string(&listing->rest, SIZE_MAX);
    listing->reply = cake__reader(listing->bytes.data, listing->bytes.len);
    return listing->rest.err == 0;
}

/* Leaves the reader at the keys. */
static cake_slice_t take_cursor(listing_t *listing)
{
    (void)cake__reply_take_number(&listing->reply);
    return cake__reply_take_bulk(&listing->reply);
}

/* Returns the cursor of the shard that has made the least progress. */
static cake_slice_t merge_cursors(cake_slice_t listings, uint64_t *end)
{
    cake_slice_t lowest = cake__slice_str("0");
    for (listing_t listing = open_listings(listings); next_listing(&listing);) {
        int64_t number = 0;
        const cake_slice_t cursor = take_cursor(&listing);
        if (!cake__resp_integer(cursor, &number) || number == 0 || cake__shared_cursor_hash((uint64_t)number) >= *end)
            continue;
        *end = cake__shared_cursor_hash((uint64_t)number);
        lowest = cursor;
    }
    return lowest;
}

/* The next page of a scan has the keys from the hash `end` on. */
static void merge_keys(cake_slice_t listings, bool is_scan, const cake__reply_t *to)
{
    cake__buf_t keys = {.alloc = to->out->alloc};
    uint64_t end = CAKE__HASH_END;
    size_t count = 0;
    if (is_scan) {
        cake__reply_array(to, 2);
        cake__reply_bulk(to, merge_cursors(listings, &end));
    }
    for (listing_t listing = open_listings(listings); next_listing(&listing);) {
        const cake__key_table_t table = {.seed = listing.table_seed};
        if (is_scan)
            (void)take_cursor(&listing);
        for (int64_t left = cake__reply_take_number(&listing.reply); left > 0 && listing.reply.err == 0; left--) {
            const cake_slice_t key = cake__reply_take_bulk(&listing.reply);
            if (end < CAKE__HASH_END && cake__key_table_hash(&table, key) >= end)
                continue;
            cake__reply_bulk(&(cake__reply_t){&keys, 2}, key);
            count++;
        }
    }
    cake__reply_array(to, count);
    cake__put_bytes(to->out, keys.data, keys.len);
    to->out->err = to->out->err != 0 ? to->out->err : keys.err;
    cake__buf_free(&keys);
}

/* Each shard with a key has the same chance. */
static void merge_random_keys(cake_slice_t listings, uint64_t random, const cake__reply_t *to)
{
    cake_slice_t chosen = {NULL, 0};
    uint64_t count = 0;
    for (listing_t listing = open_listings(listings); next_listing(&listing);) {
        if (cake__reply_is_null(listing.bytes))
            continue;
        count++;
        chosen = cake__mix64(random + count) % count == 0 ? listing.bytes : chosen;
    }
    if (count == 0)
        cake__reply_null(to);
    else
        cake__put_bytes(to->out, chosen.data, chosen.len);
}

void cake__listings_merge(cake_slice_t listings, cake__spread_t spread, uint64_t random, const cake__reply_t *to)
{
    int64_t sum = 0;
    for (listing_t listing = open_listings(listings); next_listing(&listing);) {
        if (cake__reply_is_error(listing.bytes) || spread == SPREAD_FLUSH) {
            cake__put_bytes(to->out, listing.bytes.data, listing.bytes.len);
            return;
        }
        sum += cake__reply_take_number(&listing.reply);
    }
    if (spread == SPREAD_COUNT)
        cake__reply_integer(to, sum);
    else if (spread == SPREAD_RANDOM)
        merge_random_keys(listings, random, to);
    else
        merge_keys(listings, spread == SPREAD_SCAN, to);
}
