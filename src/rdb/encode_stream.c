/* encode_stream.c writes a stream in the encoding of Redis 7.0. rdb.h and decode_stream.c show the layout. */
#include "rdb/encode.h"

/* Redis has the same default limits for a node. */
#define NODE_ENTRIES_MAX 100u
#define NODE_BYTES_MAX   4096u

static void put_id(cake__buf_t *out, cake_rdb_id_t id)
{
    cake__rdb_put_length(out, id.ms);
    cake__rdb_put_length(out, id.seq);
}

static void put_raw_id(cake__buf_t *out, cake_rdb_id_t id)
{
    cake__put_u64(out, __builtin_bswap64(id.ms));
    cake__put_u64(out, __builtin_bswap64(id.seq));
}

/* ---- Entries ----------------------------------------------------------------------------------------------------- */

static void finish_node(cake__rdb_encoder_t *encoder)
{
    cake__rdb_section_t *body = &encoder->sections[CAKE__RDB_BODY], *listpack = &encoder->sections[CAKE__RDB_SCRATCH];
    cake__rdb_section_t *counts = &encoder->sections[CAKE__RDB_NODE_COUNTS];
    cake__rdb_section_t *fields = &encoder->sections[CAKE__RDB_NODE_FIELDS];
    cake__rdb_section_t *entries = &encoder->sections[CAKE__RDB_NODE_ENTRIES];
    if (encoder->value.node_length == 0)
        return;
    cake__rdb_pack_integer(counts, (int64_t)encoder->value.node_length);
    cake__rdb_pack_integer(counts, 0);
    cake__rdb_pack_integer(counts, (int64_t)fields->count);
    cake__rdb_pack_integer(fields, 0);
    cake__rdb_section_clear(listpack);
    cake__rdb_put_listpack(&listpack->bytes, (const cake__rdb_section_t *[]){counts, fields, entries}, 3);

    cake__rdb_put_length(&body->bytes, CAKE__RDB_ID_BYTES);
    put_raw_id(&body->bytes, encoder->value.node_id);
    cake__rdb_put_string(&body->bytes, cake__buf_slice(&listpack->bytes));
    body->count++;
    cake__rdb_section_clear(counts);
    cake__rdb_section_clear(fields);
    cake__rdb_section_clear(entries);
    encoder->value.node_length = 0;
}

/* Returns whether an entry has the fields of the node. The first entry of a node defines those fields. */
static bool match_fields(cake__rdb_encoder_t *encoder, const cake_rdb_element_t *entry)
{
    cake__rdb_section_t *of_node = &encoder->sections[CAKE__RDB_NODE_FIELDS];
    cake__rdb_section_t *of_entry = encoder->value.node_length == 0 ? of_node : &encoder->sections[CAKE__RDB_SCRATCH];
    cake__rdb_section_clear(of_entry);
    for (size_t i = 0; i < entry->field_count; i++)
        cake__rdb_pack_string(of_entry, entry->fields[2 * i]);
    return cake__slice_equal(cake__buf_slice(&of_node->bytes), cake__buf_slice(&of_entry->bytes));
}

static bool add_entry(cake__rdb_encoder_t *encoder, const cake_rdb_element_t *entry)
{
    cake__rdb_progress_t *stream = &encoder->value;
    cake__rdb_section_t *items = &encoder->sections[CAKE__RDB_NODE_ENTRIES];
    if (entry->fields == NULL || entry->field_count == 0 || cake__rdb_id_compare(entry->id, stream->last_id) <= 0)
        return false;
    if (stream->node_length == NODE_ENTRIES_MAX || items->bytes.len >= NODE_BYTES_MAX)
        finish_node(encoder);
    if (stream->node_length == 0)
        stream->node_id = entry->id;
    if (stream->length == 0)
        stream->first_id = entry->id;
    const bool has_same_fields = match_fields(encoder, entry);
    const uint64_t items_before = items->count;
    cake__rdb_pack_integer(items, has_same_fields ? CAKE__RDB_ENTRY_SAME_FIELDS : 0);
    cake__rdb_pack_integer(items, (int64_t)(entry->id.ms - stream->node_id.ms));
    cake__rdb_pack_integer(items, (int64_t)(entry->id.seq - stream->node_id.seq));
    if (!has_same_fields)
        cake__rdb_pack_integer(items, (int64_t)entry->field_count);
    for (size_t i = 0; i < entry->field_count; i++) {
        if (!has_same_fields)
            cake__rdb_pack_string(items, entry->fields[2 * i]);
        cake__rdb_pack_string(items, entry->fields[2 * i + 1]);
    }
    cake__rdb_pack_integer(items, (int64_t)(items->count - items_before));
    stream->last_id = entry->id;
    stream->node_length++;
    stream->entries_added = ++stream->length;
    return true;
}

static bool add_state(cake__rdb_progress_t *stream, const cake_rdb_element_t *state)
{
    if (cake__rdb_id_compare(state->id, stream->last_id) < 0 || state->entries_added < stream->length)
        return false;
    stream->last_id = state->id;
    stream->max_deleted_id = state->max_deleted_id;
    stream->entries_added = state->entries_added;
    return true;
}

/* ---- Consumer groups --------------------------------------------------------------------------------------------- */

static void finish_consumer(cake__rdb_encoder_t *encoder)
{
    cake__rdb_section_t *sections = encoder->sections;
    if (encoder->value.last_kind >= CAKE_RDB_CONSUMER)
        cake__rdb_put_section(&sections[CAKE__RDB_CONSUMERS].bytes, &sections[CAKE__RDB_CONSUMER_PENDING]);
}

static void finish_group(cake__rdb_encoder_t *encoder)
{
    cake__rdb_section_t *sections = encoder->sections;
    if (encoder->value.last_kind < CAKE_RDB_GROUP)
        return;
    finish_consumer(encoder);
    cake__rdb_put_section(&sections[CAKE__RDB_GROUPS].bytes, &sections[CAKE__RDB_GROUP_PENDING]);
    cake__rdb_put_section(&sections[CAKE__RDB_GROUPS].bytes, &sections[CAKE__RDB_CONSUMERS]);
}

/* Counts one more thing in a section, and returns the buffer to write it to. */
static cake__buf_t *extend_section(cake__rdb_encoder_t *encoder, enum cake__rdb_section_name name)
{
    encoder->sections[name].count++;
    return &encoder->sections[name].bytes;
}

static bool add_group(cake__rdb_encoder_t *encoder, const cake_rdb_element_t *group)
{
    finish_group(encoder);
    cake__buf_t *out = extend_section(encoder, CAKE__RDB_GROUPS);
    cake__rdb_put_string(out, group->name);
    put_id(out, group->id);
    cake__rdb_put_length(out, group->entries_read);
    return true;
}

static bool add_consumer(cake__rdb_encoder_t *encoder, const cake_rdb_element_t *consumer)
{
    finish_consumer(encoder);
    cake__buf_t *out = extend_section(encoder, CAKE__RDB_CONSUMERS);
    cake__rdb_put_string(out, consumer->name);
    cake__put_u64(out, consumer->seen_ms);
    return true;
}

static bool add_pending(cake__rdb_encoder_t *encoder, const cake_rdb_element_t *pending)
{
    cake__buf_t *out = extend_section(encoder, CAKE__RDB_GROUP_PENDING);
    put_raw_id(out, pending->id);
    cake__put_u64(out, pending->delivered_ms);
    cake__rdb_put_length(out, pending->deliveries);
    put_raw_id(extend_section(encoder, CAKE__RDB_CONSUMER_PENDING), pending->id);
    return true;
}

/* ---- The stream -------------------------------------------------------------------------------------------------- */

static bool add_in_order(cake__rdb_encoder_t *encoder, const cake_rdb_element_t *element)
{
    const cake_rdb_element_kind_t last = encoder->value.last_kind;
    switch (element->kind) {
    case CAKE_RDB_ENTRY:
        return last <= CAKE_RDB_ENTRY && add_entry(encoder, element);
    case CAKE_RDB_STREAM_STATE:
        return last <= CAKE_RDB_ENTRY && add_state(&encoder->value, element);
    case CAKE_RDB_GROUP:
        return add_group(encoder, element);
    case CAKE_RDB_CONSUMER:
        return last >= CAKE_RDB_GROUP && add_consumer(encoder, element);
    case CAKE_RDB_PENDING:
        return last >= CAKE_RDB_CONSUMER && add_pending(encoder, element);
    default:
        return false;
    }
}

bool cake__rdb_stream_add(cake__rdb_encoder_t *encoder, const cake_rdb_element_t *element)
{
    const bool is_valid = add_in_order(encoder, element);
    encoder->value.last_kind = element->kind;
    return is_valid;
}

void cake__rdb_put_stream(cake__buf_t *out, cake__rdb_encoder_t *encoder)
{
    const cake__rdb_progress_t *stream = &encoder->value;
    finish_node(encoder);
    finish_group(encoder);
    cake__rdb_put_section(out, &encoder->sections[CAKE__RDB_BODY]);
    cake__rdb_put_length(out, stream->length);
    put_id(out, stream->last_id);
    put_id(out, stream->first_id);
    put_id(out, stream->max_deleted_id);
    cake__rdb_put_length(out, stream->entries_added);
    cake__rdb_put_section(out, &encoder->sections[CAKE__RDB_GROUPS]);
}
