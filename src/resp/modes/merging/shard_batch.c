#include "resp/modes/merging/shard_batch.h"

#include "resp/commands/slots.h"

static unsigned get_at_most(cake__reader_t *reader, unsigned limit)
{
    const uint64_t number = cake__get_varint(reader);
    if (number > limit)
        reader->err = CAKE_EPARSE;
    return reader->err == 0 ? (unsigned)number : 0;
}

void cake__shard_batch_encode(const cake__shard_batch_t *batch, cake__buf_t *out)
{
    cake__put_varint(out, batch->task);
    cake__put_varint(out, batch->protocol);
    cake__put_varint(out, batch->level);
    cake__put_varint(out, batch->keeps_idle_times);
    cake__put_varint(out, batch->blocked_until_ms);
    cake__put_varint(out, batch->slot);
    cake__put_varint(out, batch->skips);
    cake__put_varint(out, batch->dot.actor);
    cake__put_varint(out, batch->dot.seq);
    cake__put_varint(out, batch->copy_id);
    cake__put_string(out, batch->watches);
    cake__put_string(out, batch->user);
    cake__put_string(out, batch->commands);
    if (batch->is_conversion || batch->as_of != 0)
        cake__put_varint(out, batch->is_conversion);
    if (batch->as_of != 0)
        cake__put_u64(out, batch->as_of);
}

bool cake__shard_batch_decode(cake_slice_t bytes, cake__shard_batch_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    out->task = (cake__shard_task_t)get_at_most(&reader, CAKE__TASK_HOLDERS);
    out->protocol = get_at_most(&reader, 3);
    out->level = (cake_consistency_t)get_at_most(&reader, CAKE_ALL);
    out->keeps_idle_times = get_at_most(&reader, 1) != 0;
    out->blocked_until_ms = cake__get_varint(&reader);
    out->slot = get_at_most(&reader, CAKE__NO_SLOT);
    out->skips = get_at_most(&reader, UINT32_MAX);
    out->dot.actor = cake__get_varint(&reader);
    out->dot.seq = cake__get_varint(&reader);
    out->copy_id = cake__get_varint(&reader);
    out->watches = cake__get_string(&reader, SIZE_MAX);
    out->user = cake__get_string(&reader, SIZE_MAX);
    out->commands = cake__get_string(&reader, SIZE_MAX);
    out->is_conversion = cake__reader_left(&reader) > 0 && cake__get_u8(&reader) == true;
    out->as_of = cake__reader_left(&reader) > 0 ? cake__get_u64(&reader) : 0;
    return reader.err == 0;
}

void cake__shard_result_encode(const cake__shard_result_t *result, cake__buf_t *out)
{
    cake__put_varint(out, result->wait_ms);
    cake__put_varint(out, result->dot.actor);
    cake__put_varint(out, result->dot.seq);
    cake__put_varint(out, result->holders);
    cake__put_varint(out, result->voters);
    cake__put_varint(out, result->records);
    cake__put_varint(out, result->keys);
    cake__put_varint(out, result->expiring);
    cake__put_varint(out, result->ttl_sum_ms);
    cake__put_varint(out, result->copy_id);
    cake__put_string(out, result->watches);
    cake__put_string(out, result->replies);
}

bool cake__shard_result_decode(cake_slice_t bytes, cake__shard_result_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    out->wait_ms = cake__get_varint(&reader);
    out->dot.actor = cake__get_varint(&reader);
    out->dot.seq = cake__get_varint(&reader);
    out->holders = cake__get_varint(&reader);
    out->voters = cake__get_varint(&reader);
    out->records = cake__get_varint(&reader);
    out->keys = cake__get_varint(&reader);
    out->expiring = cake__get_varint(&reader);
    out->ttl_sum_ms = cake__get_varint(&reader);
    out->copy_id = cake__get_varint(&reader);
    out->watches = cake__get_string(&reader, SIZE_MAX);
    out->replies = cake__get_string(&reader, SIZE_MAX);
    return reader.err == 0;
}

void cake__shard_watch_encode(const cake__shard_watch_t *watch, cake__buf_t *out)
{
    cake__put_varint(out, watch->version);
    cake__put_varint(out, watch->expires_ms);
    cake__put_string(out, watch->key);
}

bool cake__shard_watch_decode(cake__reader_t *reader, cake__shard_watch_t *out)
{
    if (cake__reader_left(reader) == 0)
        return false;
    out->version = cake__get_varint(reader);
    out->expires_ms = cake__get_varint(reader);
    out->key = cake__get_string(reader, SIZE_MAX);
    return reader->err == 0;
}
