#include "resp/modes/consistent/formats/envelope.h"

#include "types/dataset/object.h"

const cake__bucket_set_t *cake__envelope_set(const cake__envelope_t *envelope, unsigned db)
{
    if ((envelope->dbs >> db & 1) == 0)
        return NULL;
    return (const cake__bucket_set_t *)envelope->sets.data + __builtin_popcount(envelope->dbs & ((1u << db) - 1));
}

static void put_numbers(const uint64_t *numbers, size_t count, cake__buf_t *out)
{
    for (size_t i = 0; i < count; i++)
        cake__put_varint(out, numbers[i]);
}

void cake__envelope_encode(const cake__envelope_t *envelope, cake__buf_t *out)
{
    const uint64_t numbers[] = {CAKE__ITEM_ENVELOPE, envelope->verb,  envelope->flags,     envelope->db,
                                envelope->peer,      envelope->id,    envelope->fence,     envelope->version,
                                envelope->operand,   envelope->route, envelope->waited_ms, envelope->patience_ms,
                                envelope->dbs};
    put_numbers(numbers, CAKE_COUNT_OF(numbers), out);
    if ((envelope->flags & CAKE__IS_TIMED) != 0) {
        cake__put_varint(out, envelope->begun_ms);
        cake__put_varint(out, envelope->clock_ms);
    }
    if ((envelope->flags & CAKE__HAS_LEAST_TIME) != 0)
        cake__put_varint(out, envelope->least_ms);
    if ((envelope->flags & CAKE__SWAPS) != 0) {
        cake__put_varint(out, envelope->new_version);
        cake__put_string(out, envelope->new_owners);
    }
    cake__put_string(out, envelope->sets);
    cake__put_string(out, envelope->data);
    cake__put_bytes(out, envelope->item.data, envelope->item.len);
}

bool cake__envelope_decode(cake_slice_t bytes, cake__envelope_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    const bool is_envelope = cake__get_varint(&reader) == CAKE__ITEM_ENVELOPE;
    out->verb = (cake__shard_verb_t)cake__get_at_most(&reader, CAKE__VERBS - 1);
    out->flags = (unsigned)cake__get_at_most(&reader, 2 * CAKE__IS_EXCLUSIVE - 1);
    out->db = (unsigned)cake__get_at_most(&reader, CAKE_REDIS_DBS_MAX - 1);
    out->peer = (uint16_t)cake__get_at_most(&reader, UINT16_MAX);
    out->id = cake__get_varint(&reader);
    out->fence = cake__get_varint(&reader);
    out->version = cake__get_varint(&reader);
    out->operand = cake__get_varint(&reader);
    out->route = cake__get_varint(&reader);
    out->waited_ms = cake__get_at_most(&reader, UINT32_MAX);
    out->patience_ms = cake__get_at_most(&reader, UINT32_MAX);
    out->dbs = (uint32_t)cake__get_at_most(&reader, UINT16_MAX);
    out->begun_ms = (out->flags & CAKE__IS_TIMED) != 0 ? cake__get_at_most(&reader, INT64_MAX) : 0;
    out->clock_ms = (out->flags & CAKE__IS_TIMED) != 0 ? cake__get_at_most(&reader, INT64_MAX) : 0;
    out->least_ms = (out->flags & CAKE__HAS_LEAST_TIME) != 0 ? cake__get_at_most(&reader, INT64_MAX) : 0;
    out->new_version = (out->flags & CAKE__SWAPS) != 0 ? cake__get_at_most(&reader, CAKE__VERSION_MAX - 1) : 0;
    out->new_owners = (out->flags & CAKE__SWAPS) != 0 ? cake__get_string(&reader, SIZE_MAX) : cake__slice(NULL, 0);
    out->sets = cake__get_string(&reader, SIZE_MAX);
    out->data = cake__get_string(&reader, SIZE_MAX);
    out->item = cake__get_rest(&reader);
    return is_envelope && reader.err == 0 &&
           out->sets.len == (size_t)__builtin_popcount(out->dbs) * sizeof(cake__bucket_set_t);
}

void cake__shard_verdict_encode(const cake__shard_verdict_t *verdict, cake__buf_t *out)
{
    const uint64_t numbers[] = {verdict->refusal,     verdict->flag | verdict->notes << 1,
                                verdict->sharded_dbs, verdict->number,
                                verdict->version,     verdict->fence,
                                verdict->operand};
    put_numbers(numbers, CAKE_COUNT_OF(numbers), out);
    if ((verdict->notes & CAKE__HAS_TIME) != 0)
        cake__put_varint(out, verdict->time_ms);
    if ((verdict->notes & CAKE__HAS_ROAMED) != 0)
        cake__put_varint(out, verdict->script_id);
    cake__put_string(out, verdict->data);
    cake__put_bytes(out, verdict->result.data, verdict->result.len);
}

bool cake__shard_verdict_decode(cake_slice_t bytes, cake__shard_verdict_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    out->refusal = (cake__shard_refusal_t)cake__get_at_most(&reader, CAKE__REFUSED_REMOTE);
    const uint64_t bits = cake__get_at_most(&reader, 4 * CAKE__IS_OVERDUE - 1);
    out->flag = (bits & 1) != 0;
    out->notes = (unsigned)(bits >> 1);
    out->sharded_dbs = (uint32_t)cake__get_at_most(&reader, UINT16_MAX);
    out->number = cake__get_varint(&reader);
    out->version = cake__get_varint(&reader);
    out->fence = cake__get_varint(&reader);
    out->operand = cake__get_varint(&reader);
    out->time_ms = (out->notes & CAKE__HAS_TIME) != 0 ? cake__get_at_most(&reader, INT64_MAX) : 0;
    out->script_id = (out->notes & CAKE__HAS_ROAMED) != 0 ? cake__get_varint(&reader) : 0;
    out->data = cake__get_string(&reader, SIZE_MAX);
    out->result = cake__get_rest(&reader);
    return reader.err == 0;
}
