/* decode_stream.c reads and validates a stream. A number in brackets is the first stream encoding that has the part.
 *
 *      stream:     nodes (rdb.h) | length | last ID | [2] first ID, greatest deleted ID, entries added | groups |
 *                  [4] idempotent producers
 *      group:      name | last delivered ID | [2] entries read | pending entries | consumers | [5] released raw IDs
 *      pending:    raw ID | u64 delivery time | deliveries
 *      consumer:   name | u64 seen time | [3] u64 active time | raw IDs of its pending entries
 *
 * Each list begins with its length. The pending entries of a group are kept until its consumers have claimed them. */
#include "base/sort.h"
#include "rdb/decode.h"
#include "rdb/packed.h"

#define ITEM_BYTES_MIN 2u /* An item of a listpack has at least this many bytes. */

typedef struct {
    cake_rdb_id_t id;
    uint64_t delivered_ms;
    uint64_t deliveries;
    bool is_claimed;
} unclaimed_entry_t;

typedef struct {
    const cake__rdb_decoder_t *decoder;
    cake__rdb_input_t *input;
    cake_slice_t *words; /* This array has the fields and values of the current entry. */
    size_t word_capacity;
    cake__buf_t pending; /* This is an array of unclaimed_entry_t, sorted by ID. */
    size_t claimed;
    uint64_t length;
    cake_rdb_id_t first_id;
    cake_rdb_id_t last_id; /* This is the ID of the latest entry until the last ID of the stream has been read. */
} stream_decoder_t;

typedef struct {
    cake_rdb_id_t base;
    cake__rdb_stored_t listpack;
    uint64_t field_count;
    uint64_t field_bytes; /* This is the total length of the node's fields. */
    cake__rdb_cursor_t items;
} stream_node_t;

static cake_rdb_id_t get_id(cake__rdb_input_t *input)
{
    const uint64_t ms = cake__rdb_get_length(input);
    return (cake_rdb_id_t){ms, cake__rdb_get_length(input)};
}

static cake_rdb_id_t get_raw_id(cake__rdb_input_t *input)
{
    const uint64_t ms = cake__rdb_get_be(input, 8);
    return (cake_rdb_id_t){ms, cake__rdb_get_be(input, 8)};
}

/* ---- Entries ----------------------------------------------------------------------------------------------------- */

/* Moves a new cursor to the first field of a node, and returns the number of live entries. */
static uint64_t open_node(cake__rdb_input_t *input, stream_node_t *node, cake__rdb_cursor_t *cursor)
{
    cake__rdb_cursor_open(cursor, input, CAKE__RDB_LISTPACK, node->listpack, "a stream node");
    const uint64_t live_count = (uint64_t)cake__rdb_next_integer(cursor);
    (void)cake__rdb_next_integer(cursor);
    node->field_count = (uint64_t)cake__rdb_next_integer(cursor);
    return live_count;
}

/* Returns the total length of the items. */
static uint64_t skip_items(cake__rdb_cursor_t *cursor, uint64_t count)
{
    uint64_t len = 0;
    for (uint64_t i = 0; i < count && cursor->input->err == 0; i++)
        len += cake__rdb_next_string(cursor, NULL).len;
    return len;
}

/* A slice is eight times as large as the smallest item, so the array has no spare capacity. */
static bool reserve_words(stream_decoder_t *stream, size_t count)
{
    if (count <= stream->word_capacity)
        return true;
    cake__free(stream->input->alloc, stream->words);
    stream->words = cake__calloc(stream->input->alloc, count, sizeof *stream->words);
    stream->word_capacity = stream->words == NULL ? 0 : count;
    cake__rdb_check(stream->input, stream->words == NULL ? CAKE_ENOMEM : 0);
    return stream->words != NULL;
}

/* Reads the fields and values of an entry. The buffer of the expanded words and of the digits may move while it grows,
 * so those words get their addresses last. */
static void read_words(stream_decoder_t *stream, stream_node_t *node, size_t count, bool has_same_fields)
{
    cake__rdb_input_t *input = stream->input;
    cake__rdb_cursor_t node_fields;
    if (!reserve_words(stream, count))
        return;
    if (has_same_fields)
        (void)open_node(input, node, &node_fields);
    cake__buf_clear(&input->value);
    for (size_t i = 0; i < count && input->err == 0; i++) {
        const size_t used = input->value.len;
        stream->words[i] =
            cake__rdb_next_string(has_same_fields && i % 2 == 0 ? &node_fields : &node->items, &input->value);
        if (input->value.len > used)
            stream->words[i].data = NULL;
    }
    for (size_t i = 0, offset = 0; i < count && input->err == 0; i++) {
        if (stream->words[i].data == NULL) {
            stream->words[i].data = input->value.data + offset;
            offset += stream->words[i].len;
        }
    }
}

static void decode_entry(stream_decoder_t *stream, stream_node_t *node)
{
    cake__rdb_cursor_t *items = &node->items;
    const uint64_t flags = (uint64_t)cake__rdb_next_integer(items);
    const bool has_same_fields = (flags & CAKE__RDB_ENTRY_SAME_FIELDS) != 0;
    const bool is_deleted = (flags & CAKE__RDB_ENTRY_DELETED) != 0;
    const uint64_t items_per_field = has_same_fields ? 1 : 2;
    cake_rdb_element_t entry = {.kind = CAKE_RDB_ENTRY, .id = node->base};
    entry.id.ms += (uint64_t)cake__rdb_next_integer(items);
    entry.id.seq += (uint64_t)cake__rdb_next_integer(items);
    entry.field_count = has_same_fields ? node->field_count : (uint64_t)cake__rdb_next_integer(items);
    if (entry.field_count == 0 || entry.field_count > cake__rdb_cursor_left(items) / ITEM_BYTES_MIN / items_per_field) {
        cake__rdb_malformed(stream->input, "a stream node");
        return;
    }
    if (is_deleted || stream->input->is_measuring) {
        entry.value.len =
            skip_items(items, items_per_field * entry.field_count) + (has_same_fields ? node->field_bytes : 0);
    } else {
        read_words(stream, node, 2 * entry.field_count, has_same_fields);
        entry.fields = stream->words;
    }
    (void)cake__rdb_next_integer(items);
    if (stream->input->err != 0 || is_deleted)
        return;
    if (cake__rdb_id_compare(entry.id, stream->last_id) <= 0)
        cake__rdb_malformed(stream->input, "the order of the stream entries");
    stream->last_id = entry.id;
    if (stream->length++ == 0)
        stream->first_id = entry.id;
    cake__rdb_emit(stream->decoder, &entry);
}

static void decode_node(stream_decoder_t *stream)
{
    cake__rdb_input_t *input = stream->input;
    const cake_slice_t base = cake__rdb_get_string(input, &input->name);
    const cake__rdb_stored_t listpack = cake__rdb_get_stored(input);
    if (input->is_skipping)
        return;
    if (base.len != CAKE__RDB_ID_BYTES) {
        cake__rdb_malformed(input, "the ID of a stream node");
        return;
    }
    stream_node_t node; /* An initializer would clear the window of the cursor. */
    node.base = (cake_rdb_id_t){cake__load_be(base.data, 8), cake__load_be((const uint8_t *)base.data + 8, 8)};
    node.listpack = listpack;
    const uint64_t length_after = stream->length + open_node(input, &node, &node.items);
    node.field_bytes = skip_items(&node.items, node.field_count);
    (void)cake__rdb_next_integer(&node.items);
    while (cake__rdb_cursor_left(&node.items) > 0)
        decode_entry(stream, &node);
    cake__rdb_cursor_finish(&node.items);
    if (stream->length != length_after)
        cake__rdb_malformed(input, "a stream node");
}

static void decode_state(stream_decoder_t *stream)
{
    cake__rdb_input_t *input = stream->input;
    const uint64_t length = cake__rdb_get_length(input);
    cake_rdb_element_t state = {.kind = CAKE_RDB_STREAM_STATE, .id = get_id(input), .entries_added = length};
    if (stream->decoder->encoding >= CAKE__RDB_AS_STREAM_2) {
        (void)get_id(input);
        state.max_deleted_id = get_id(input);
        state.entries_added = cake__max_u64(cake__rdb_get_length(input), length);
    }
    if (!input->is_skipping && (length != stream->length || cake__rdb_id_compare(state.id, stream->last_id) < 0))
        cake__rdb_malformed(input, "the length or the last ID of the stream");
    stream->last_id = state.id;
    cake__rdb_emit(stream->decoder, &state);
}

/* ---- Consumer groups --------------------------------------------------------------------------------------------- */

static int compare_unclaimed(const void *a, const void *b)
{
    return cake__rdb_id_compare(((const unclaimed_entry_t *)a)->id, ((const unclaimed_entry_t *)b)->id);
}

static size_t pending_count(const stream_decoder_t *stream)
{
    return stream->pending.len / sizeof(unclaimed_entry_t);
}

static void load_pending(stream_decoder_t *stream)
{
    cake__rdb_input_t *input = stream->input;
    cake__buf_clear(&stream->pending);
    stream->claimed = 0;
    for (uint64_t left = cake__rdb_get_length(input); left > 0 && input->err == 0; left--) {
        unclaimed_entry_t entry = {.id = get_raw_id(input)};
        entry.delivered_ms = cake__rdb_get_le(input, 8);
        entry.deliveries = cake__rdb_get_length(input);
        if (!input->is_skipping)
            cake__put_bytes(&stream->pending, &entry, sizeof entry);
        cake__rdb_check(input, stream->pending.err);
    }
    cake__sort(stream->pending.data, pending_count(stream), sizeof(unclaimed_entry_t), compare_unclaimed);
}

static unclaimed_entry_t *find_pending(const stream_decoder_t *stream, cake_rdb_id_t id)
{
    unclaimed_entry_t *entries = (void *)stream->pending.data;
    for (size_t low = 0, high = pending_count(stream); low < high;) {
        const size_t middle = low + (high - low) / 2;
        const int order = cake__rdb_id_compare(entries[middle].id, id);
        if (order == 0)
            return &entries[middle];
        if (order < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return NULL;
}

static void claim_pending(stream_decoder_t *stream, cake_slice_t consumer, cake_rdb_id_t id)
{
    unclaimed_entry_t *entry = find_pending(stream, id);
    if (entry == NULL || entry->is_claimed || (id.ms == 0 && id.seq == 0)) {
        cake__rdb_malformed(stream->input, "a pending entry of a consumer");
        return;
    }
    entry->is_claimed = true;
    stream->claimed++;
    cake__rdb_emit(stream->decoder,
                   &(cake_rdb_element_t){CAKE_RDB_PENDING, consumer, .id = id, .delivered_ms = entry->delivered_ms,
                                         .deliveries = entry->deliveries});
}

static void decode_consumer(stream_decoder_t *stream)
{
    cake__rdb_input_t *input = stream->input;
    cake_rdb_element_t consumer = {.kind = CAKE_RDB_CONSUMER, .name = cake__rdb_get_string(input, &input->name)};
    consumer.seen_ms = consumer.active_ms = cake__rdb_get_le(input, 8);
    if (stream->decoder->encoding >= CAKE__RDB_AS_STREAM_3)
        consumer.active_ms = cake__rdb_get_le(input, 8);
    if (consumer.active_ms == UINT64_MAX)
        consumer.active_ms = 0;
    cake__rdb_emit(stream->decoder, &consumer);
    for (uint64_t left = cake__rdb_get_length(input); left > 0 && input->err == 0; left--) {
        const cake_rdb_id_t id = get_raw_id(input);
        if (!input->is_skipping)
            claim_pending(stream, consumer.name, id);
    }
}

/* The first encoding has no counters. Like Redis, the decoder then assumes that no entry was ever removed. */
static uint64_t estimate_entries_read(const stream_decoder_t *stream, cake_rdb_id_t delivered_id)
{
    const int order = cake__rdb_id_compare(delivered_id, stream->first_id);
    if (stream->length == 0 || cake__rdb_id_compare(delivered_id, stream->last_id) == 0)
        return stream->length;
    return order < 0 ? 0 : order == 0 ? 1 : CAKE_RDB_UNKNOWN;
}

static void decode_group(stream_decoder_t *stream)
{
    cake__rdb_input_t *input = stream->input;
    const unsigned encoding = stream->decoder->encoding;
    cake_rdb_element_t group = {.kind = CAKE_RDB_GROUP, .name = cake__rdb_get_string(input, &input->name)};
    group.id = get_id(input);
    group.entries_read =
        encoding >= CAKE__RDB_AS_STREAM_2 ? cake__rdb_get_length(input) : estimate_entries_read(stream, group.id);
    cake__rdb_emit(stream->decoder, &group);
    load_pending(stream);
    for (uint64_t left = cake__rdb_get_length(input); left > 0 && input->err == 0; left--)
        decode_consumer(stream);
    if (encoding >= CAKE__RDB_AS_STREAM_5 && cake__rdb_get_length(input) != 0)
        cake__rdb_fail(input, CAKE_EVERSION,
                       "the stream has entries that XNACK has released, which is not supported; claim or acknowledge "
                       "them at the source");
    if (stream->claimed != pending_count(stream))
        cake__rdb_malformed(input, "a pending entry of a group");
}

/* Every stream has two settings and two statistics for idempotent producers, which mean nothing without a producer. */
static void reject_producers(cake__rdb_input_t *input)
{
    cake__rdb_skip_lengths(input, 2);
    if (cake__rdb_get_length(input) != 0)
        cake__rdb_fail(input, CAKE_EVERSION,
                       "the stream has idempotent producers (XADD IDMP), which are not supported; stop the producers, "
                       "and wait until their IDs have expired at the source");
    cake__rdb_skip_lengths(input, 2);
}

void cake__rdb_decode_stream(const cake__rdb_decoder_t *decoder)
{
    cake__rdb_input_t *input = decoder->input;
    stream_decoder_t stream = {.decoder = decoder, .input = input};
    stream.pending = (cake__buf_t){.alloc = input->alloc};
    for (uint64_t left = cake__rdb_get_length(input); left > 0 && input->err == 0; left--)
        decode_node(&stream);
    decode_state(&stream);
    for (uint64_t left = cake__rdb_get_length(input); left > 0 && input->err == 0; left--)
        decode_group(&stream);
    if (decoder->encoding >= CAKE__RDB_AS_STREAM_4)
        reject_producers(input);
    cake__free(input->alloc, stream.words);
    cake__buf_free(&stream.pending);
}
