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

typedef struct {
    cake_rdb_id_t id;
    uint64_t delivered_ms;
    uint64_t deliveries;
    bool is_claimed;
} unclaimed_entry_t;

typedef struct {
    const cake__rdb_decoder_t *decoder;
    cake__rdb_input_t *input;
    cake__buf_t fields;  /* This is an array of slices, for the fields and values of the current entry. */
    cake__buf_t digits;  /* This is an array of cake__rdb_digits_t, with one for each slice. */
    cake__buf_t pending; /* This is an array of unclaimed_entry_t, sorted by ID. */
    size_t claimed;
    uint64_t length;
    cake_rdb_id_t first_id;
    cake_rdb_id_t last_id; /* This is the ID of the latest entry until the last ID of the stream has been read. */
} stream_decoder_t;

typedef struct {
    cake_rdb_id_t base;
    cake__rdb_cursor_t items;
    cake__rdb_cursor_t fields; /* This cursor stays at the first field of the node. */
    uint64_t field_count;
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

static void *resize_array(cake__rdb_input_t *input, cake__buf_t *array, size_t bytes)
{
    cake__buf_clear(array);
    void *items = cake__buf_extend(array, bytes);
    cake__rdb_check(input, array->err);
    return items;
}

/* ---- Entries ----------------------------------------------------------------------------------------------------- */

static void decode_entry(stream_decoder_t *stream, stream_node_t *node)
{
    cake__rdb_cursor_t *items = &node->items, node_fields = node->fields;
    const uint64_t flags = (uint64_t)cake__rdb_next_integer(items);
    const bool has_same_fields = (flags & CAKE__RDB_ENTRY_SAME_FIELDS) != 0;
    cake_rdb_element_t entry = {.kind = CAKE_RDB_ENTRY, .id = node->base};
    entry.id.ms += (uint64_t)cake__rdb_next_integer(items);
    entry.id.seq += (uint64_t)cake__rdb_next_integer(items);
    entry.field_count = has_same_fields ? node->field_count : (uint64_t)cake__rdb_next_integer(items);
    if (entry.field_count == 0 || entry.field_count > cake__reader_left(&items->items) / 2) {
        items->items.err = CAKE_EPARSE;
        return;
    }
    const size_t count = 2 * entry.field_count;
    cake_slice_t *fields = resize_array(stream->input, &stream->fields, count * sizeof *fields);
    cake__rdb_digits_t *digits = resize_array(stream->input, &stream->digits, count * sizeof *digits);
    if (fields == NULL || digits == NULL)
        return;
    for (size_t i = 0; i < count; i++)
        fields[i] = cake__rdb_next_string(has_same_fields && i % 2 == 0 ? &node_fields : items, &digits[i]);
    (void)cake__rdb_next_integer(items);
    if (items->items.err != 0 || (flags & CAKE__RDB_ENTRY_DELETED) != 0)
        return;
    if (cake__rdb_id_compare(entry.id, stream->last_id) <= 0)
        cake__rdb_malformed(stream->input, "the order of the stream entries");
    stream->last_id = entry.id;
    if (stream->length++ == 0)
        stream->first_id = entry.id;
    entry.fields = fields;
    cake__rdb_emit(stream->decoder, &entry);
}

static void decode_node(stream_decoder_t *stream)
{
    cake__rdb_input_t *input = stream->input;
    const cake_slice_t base = cake__rdb_get_string(input, &input->name);
    const cake_slice_t listpack = cake__rdb_get_string(input, &input->value);
    if (input->is_skipping)
        return;
    if (base.len != CAKE__RDB_ID_BYTES) {
        cake__rdb_malformed(input, "the ID of a stream node");
        return;
    }
    stream_node_t node = {.base = {cake__load_be(base.data, 8), cake__load_be((const uint8_t *)base.data + 8, 8)},
                          .items = cake__rdb_cursor(CAKE__RDB_LISTPACK, listpack)};
    const uint64_t length_after = stream->length + (uint64_t)cake__rdb_next_integer(&node.items);
    (void)cake__rdb_next_integer(&node.items);
    node.field_count = (uint64_t)cake__rdb_next_integer(&node.items);
    node.fields = node.items;
    cake__rdb_digits_t digits;
    for (uint64_t i = 0; i < node.field_count && node.items.items.err == 0; i++)
        (void)cake__rdb_next_string(&node.items, &digits);
    (void)cake__rdb_next_integer(&node.items);
    while (cake__rdb_cursor_has_more(&node.items) && input->err == 0)
        decode_entry(stream, &node);
    if (!cake__rdb_cursor_is_complete(&node.items) || stream->length != length_after)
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
    stream.fields = stream.digits = stream.pending = (cake__buf_t){.alloc = input->alloc};
    for (uint64_t left = cake__rdb_get_length(input); left > 0 && input->err == 0; left--)
        decode_node(&stream);
    decode_state(&stream);
    for (uint64_t left = cake__rdb_get_length(input); left > 0 && input->err == 0; left--)
        decode_group(&stream);
    if (decoder->encoding >= CAKE__RDB_AS_STREAM_4)
        reject_producers(input);
    cake__buf_free(&stream.fields);
    cake__buf_free(&stream.digits);
    cake__buf_free(&stream.pending);
}
