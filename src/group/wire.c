#include "group/wire.h"

#define XXH_INLINE_ALL
#define XXH_NO_STDLIB
#include <xxhash.h>

#define WINDOWED_KIND 0x80u /* This byte stands for CAKE__GROUP_EXECUTE in a window. */

uint64_t cake__group_checksum(cake_slice_t bytes, uint64_t seed)
{
    return XXH64(bytes.data == NULL ? "" : bytes.data, bytes.len, seed);
}

cake_slice_t cake__group_get_rest(cake__reader_t *reader)
{
    const cake_slice_t rest = cake__slice(reader->at, cake__reader_left(reader));
    reader->at = reader->end;
    return rest;
}

uint64_t cake__group_skip_results(cake__reader_t *results, uint64_t most)
{
    uint64_t count = 0;
    for (; count < most && results->err == 0 && cake__reader_left(results) > 0; count++) {
        (void)cake__get_u32(results);
        (void)cake__get_bytes(results, cake__get_u32(results));
    }
    return count;
}

void cake__wal_position_encode(const cake__wal_position_t *position, cake__buf_t *out)
{
    cake__put_u64(out, position->storage);
    cake__put_u64(out, position->run);
    cake__put_u64(out, position->row);
}

cake__wal_position_t cake__wal_position_decode(cake__reader_t *reader)
{
    cake__wal_position_t position;
    position.storage = cake__get_u64(reader);
    position.run = cake__get_u64(reader);
    position.row = cake__get_u64(reader);
    return position;
}

void cake__group_descriptor_encode(const cake__group_descriptor_t *descriptor, cake__buf_t *out)
{
    cake__put_u8(out, CAKE__GROUP_FORMAT);
    cake__put_varint(out, descriptor->incarnation);
    cake__put_u64(out, descriptor->id);
    if (descriptor->id == 0)
        return;
    cake__put_string(out, descriptor->name);
    cake__put_string(out, descriptor->kind);
    cake__put_u8(out, descriptor->replicas);
    cake__raft_config_encode(&descriptor->config, out);
}

bool cake__group_descriptor_decode(cake_slice_t bytes, cake__group_descriptor_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    const uint8_t format = cake__get_u8(&reader);
    *out = (cake__group_descriptor_t){.incarnation = cake__get_varint(&reader)};
    out->id = cake__get_u64(&reader);
    if (format != CAKE__GROUP_FORMAT || out->id == 0)
        return format == CAKE__GROUP_FORMAT && cake__reader_done(&reader);
    out->name = cake__get_string(&reader, CAKE_GROUP_NAME_MAX);
    out->kind = cake__get_string(&reader, CAKE_GROUP_NAME_MAX);
    out->replicas = cake__get_u8(&reader);
    cake__raft_config_decode(&reader, &out->config);
    return cake__reader_done(&reader) && out->replicas > 0 && out->replicas <= CAKE_GROUP_REPLICAS_MAX &&
           cake__is_name(out->name, CAKE_GROUP_NAME_MAX) && cake__is_name(out->kind, CAKE_GROUP_NAME_MAX);
}

void cake__group_heartbeat_encode(const cake__group_heartbeat_t *heartbeat, cake__buf_t *out)
{
    cake__put_u16(out, heartbeat->node_id);
    cake__put_u32(out, heartbeat->process);
    cake__put_u8(out, heartbeat->flags);
    cake__put_u64(out, heartbeat->start_row);
    cake__wal_position_encode(&heartbeat->own, out);
    cake__wal_position_encode(&heartbeat->yours, out);
    cake__put_u64(out, heartbeat->led_hash);
    cake__put_u64(out, heartbeat->followed_hash);
    if (!heartbeat->has_clock)
        return;
    cake__put_u64(out, heartbeat->wall_ms);
    cake__put_u64(out, heartbeat->sent_ns);
    cake__put_u64(out, heartbeat->echo_ns);
    cake__put_u64(out, heartbeat->room_bytes);
    cake__put_string(out, heartbeat->disk_path);
    if (heartbeat->held_ns == 0)
        return;
    cake__put_u64(out, heartbeat->held_ns);
    const bool has_lag = heartbeat->lag.reached_ms != 0;
    if (heartbeat->cluster_ms != 0 || has_lag)
        cake__put_u64(out, heartbeat->cluster_ms);
    if (has_lag) {
        cake__put_u64(out, heartbeat->lag.reached_ms);
        cake__put_u64(out, heartbeat->lag.end_ms);
    }
}

bool cake__group_heartbeat_decode(cake_slice_t bytes, cake__group_heartbeat_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    *out = (cake__group_heartbeat_t){.node_id = cake__get_u16(&reader), .room_bytes = UINT64_MAX};
    out->process = cake__get_u32(&reader);
    out->flags = cake__get_u8(&reader);
    out->start_row = cake__get_u64(&reader);
    out->own = cake__wal_position_decode(&reader);
    out->yours = cake__wal_position_decode(&reader);
    out->led_hash = cake__get_u64(&reader);
    out->followed_hash = cake__get_u64(&reader);
    out->has_clock = reader.err == 0 && cake__reader_left(&reader) > 0;
    if (out->has_clock) {
        out->wall_ms = cake__get_u64(&reader);
        out->sent_ns = cake__get_u64(&reader);
        out->echo_ns = cake__get_u64(&reader);
        out->room_bytes = cake__get_u64(&reader);
        out->disk_path = cake__get_string(&reader, CAKE__SPACE_PATH_BYTES - 1);
        out->held_ns = reader.err == 0 && cake__reader_left(&reader) >= sizeof(uint64_t) ? cake__get_u64(&reader) : 0;
        if (out->held_ns != 0 && cake__reader_left(&reader) >= sizeof(uint64_t))
            out->cluster_ms = cake__get_u64(&reader);
        if (out->held_ns != 0 && cake__reader_left(&reader) >= 2 * sizeof(uint64_t)) {
            out->lag.reached_ms = cake__get_u64(&reader);
            out->lag.end_ms = cake__get_u64(&reader);
        }
    }
    return reader.err == 0;
}

void cake__group_request_encode(const cake__group_request_t *request, cake__buf_t *out)
{
    cake__put_u8(out, request->is_windowed ? WINDOWED_KIND : (uint8_t)request->kind);
    cake__put_u16(out, request->node_id);
    cake__put_u64(out, request->run);
    cake__put_varint(out, request->generation);
    cake__put_varint(out, request->sequence);
    cake__put_varint(out, request->previous_sequence);
    cake__put_u64(out, request->previous_hash);
    if (request->kind == CAKE__GROUP_EXECUTE)
        cake__put_varint(out, request->term);
    cake__put_bytes(out, request->items.data, request->items.len);
}

bool cake__group_request_decode(cake_slice_t bytes, cake__group_request_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    const uint8_t kind = cake__get_u8(&reader);
    out->is_windowed = kind == WINDOWED_KIND;
    out->kind = out->is_windowed ? CAKE__GROUP_EXECUTE : (cake__group_request_kind_t)kind;
    out->node_id = cake__get_u16(&reader);
    out->run = cake__get_u64(&reader);
    out->generation = cake__get_varint(&reader);
    out->sequence = cake__get_varint(&reader);
    out->previous_sequence = cake__get_varint(&reader);
    out->previous_hash = cake__get_u64(&reader);
    out->term = out->kind == CAKE__GROUP_EXECUTE ? cake__get_varint(&reader) : 0;
    out->version = 0;
    out->items = cake__group_get_rest(&reader);
    return reader.err == 0 && out->kind < CAKE__GROUP_REQUEST_KINDS &&
           (out->kind == CAKE__GROUP_EXECUTE || out->items.len <= CAKE__GROUP_ITEMS_MAX);
}

void cake__group_outcome_encode(const cake__group_outcome_t *outcome, cake__buf_t *out)
{
    cake__put_varint(out, outcome->number);
    cake__put_string(out, outcome->results);
    cake__put_bytes(out, outcome->effects.data, outcome->effects.len);
}

bool cake__group_outcome_decode(cake_slice_t bytes, cake__group_outcome_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    out->number = cake__get_varint(&reader);
    out->results = cake__get_string(&reader, CAKE__GROUP_RECORD_MAX);
    out->effects = cake__group_get_rest(&reader);
    return reader.err == 0;
}

void cake__group_reply_encode(const cake__group_reply_t *reply, cake__buf_t *out)
{
    cake__put_u16(out, reply->node_id);
    cake__put_u64(out, reply->run);
    cake__put_varint(out, reply->sequence);
    cake__put_varint(out, reply->generation);
    cake__put_varint(out, reply->term);
    cake__put_bytes(out, reply->results.data, reply->results.len);
}

bool cake__group_reply_decode(cake_slice_t bytes, cake__group_reply_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    out->node_id = cake__get_u16(&reader);
    out->run = cake__get_u64(&reader);
    out->sequence = cake__get_varint(&reader);
    out->generation = cake__get_varint(&reader);
    out->term = cake__get_varint(&reader);
    out->results = cake__slice(reader.at, cake__reader_left(&reader));
    (void)cake__group_skip_results(&reader, UINT64_MAX);
    return reader.err == 0;
}

void cake__group_echo_encode(const cake__group_echo_t *echo, cake__buf_t *out)
{
    const uint64_t numbers[] = {echo->round, echo->term,         echo->member, echo->is_granted,
                                echo->index, echo->config_index, echo->wall_ms};
    cake__put_u64(out, echo->run);
    for (size_t i = 0; i < CAKE_COUNT_OF(numbers); i++)
        cake__put_varint(out, numbers[i]);
}

bool cake__group_echo_decode(cake_slice_t bytes, cake__group_echo_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    out->run = cake__get_u64(&reader);
    out->round = cake__get_varint(&reader);
    out->term = cake__get_varint(&reader);
    out->member = cake__get_varint(&reader);
    const uint8_t is_granted = cake__get_u8(&reader);
    out->is_granted = is_granted == 1;
    out->index = cake__get_varint(&reader);
    out->config_index = cake__get_varint(&reader);
    out->wall_ms = cake__get_varint(&reader);
    return reader.err == 0 && is_granted <= 1;
}

void cake__group_status_encode(const cake__group_status_t *status, cake__buf_t *out)
{
    cake__put_u8(out, (uint8_t)status->standing);
    cake__put_varint(out, status->member);
    cake__put_varint(out, status->term);
    cake__put_u16(out, status->leader);
    cake__put_varint(out, status->stranger);
    cake__put_u8(out, status->is_removed);
}

bool cake__group_status_decode(cake_slice_t bytes, cake__group_status_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    out->standing = (cake__group_standing_t)cake__get_u8(&reader);
    out->member = cake__get_varint(&reader);
    out->term = cake__get_varint(&reader);
    out->leader = cake__get_u16(&reader);
    out->stranger = cake__get_varint(&reader);
    out->is_removed = cake__get_u8(&reader) != 0;
    return reader.err == 0 && out->standing <= CAKE__GROUP_IS_LEADER;
}
