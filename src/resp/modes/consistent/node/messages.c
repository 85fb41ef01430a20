/* messages.c keeps the pub/sub messages and keyspace events of a slot in order when the slot moves.
 *
 * The effects of two shards reach a node independently. The entry in which a shard takes buckets therefore names the
 * source's last effects on those buckets. The shard's later messages wait until the source has delivered those.
 *
 *      delayed   u8 0 | string messages
 *          or    u8 1 | u16 source | u64 its number | u64 own number | u64 deadline */
#include "resp/modes/consistent/node/consistent.h"
#include "store/frontend.h"

#define BACKLOG_MAX (64u << 20)
#define DELAY_MS    5000u /* If the source stays silent this long, its messages count as lost. */

static void queue_messages(cake__consistent_t *consistent, cake_slice_t messages)
{
    const bool is_full = consistent->messages.len > BACKLOG_MAX;
    if (!is_full)
        cake__put_bytes(&consistent->messages, messages.data, messages.len);
    consistent->has_lost_messages |= is_full || consistent->messages.err != 0;
}

/* An undated message may belong to a slot that had left the shard before the subscription, and would then follow newer
 * messages of that slot. The message may also be new, so the node must not drop it without a disconnection. */
void cake__messages_note(cake__shard_t *shard, cake_slice_t messages)
{
    shard->consistent->has_lost_messages |= shard->noted <= shard->undated_until;
    if (shard->delayed.len == 0) {
        queue_messages(shard->consistent, messages);
        return;
    }
    cake__put_u8(&shard->delayed, 0);
    cake__put_string(&shard->delayed, messages);
}

void cake__messages_note_arrival(cake__shard_t *shard, cake_slice_t record)
{
    if (record.len != CAKE__ARRIVAL_BYTES)
        return;
    if (shard->delayed.len == 0)
        shard->delayed_from = shard->noted;
    shard->delayed.alloc = shard->consistent->alloc;
    shard->delayed.max = BACKLOG_MAX;
    shard->consistent->has_delayed_messages = true;
    cake__put_u8(&shard->delayed, 1);
    cake__put_bytes(&shard->delayed, record.data, record.len);
    cake__put_u64(&shard->delayed, shard->noted);
    cake__put_u64(&shard->delayed, cake__deadline_ns(shard->consistent->store->env, DELAY_MS));
}

/* A source may itself wait for an earlier move. Two shards that have exchanged buckets do not wait for each other,
 * because only the later of their arrivals can follow the other one. */
static bool has_delivered(const cake__shard_t *source, uint64_t number)
{
    return source == NULL || (source->noted >= number && (source->delayed.len == 0 || source->delayed_from >= number));
}

/* Returns whether any messages have been released. */
static bool release_delayed(cake__shard_t *shard)
{
    cake__consistent_t *consistent = shard->consistent;
    cake__reader_t reader = cake__reader(shard->delayed.data, shard->delayed.err == 0 ? shard->delayed.len : 0);
    const size_t len = shard->delayed.len;
    size_t left = cake__reader_left(&reader);
    consistent->has_lost_messages |= shard->delayed.err != 0;
    for (; left > 0; left = cake__reader_left(&reader)) {
        if (cake__get_u8(&reader) == 0) {
            queue_messages(consistent, cake__get_string(&reader, SIZE_MAX));
            continue;
        }
        const cake__shard_t *source = cake__shards_find(consistent, cake__get_u16(&reader));
        const bool is_over = has_delivered(source, cake__get_u64(&reader));
        shard->delayed_from = cake__get_u64(&reader);
        const uint64_t deadline_ns = cake__get_u64(&reader);
        if (!is_over && cake__now_ns(consistent->store->env) < deadline_ns)
            break;
        consistent->has_lost_messages |= !is_over;
    }
    if (left == 0)
        cake__buf_free(&shard->delayed);
    else
        memmove(shard->delayed.data, shard->delayed.data + len - left, shard->delayed.len = left);
    return left != len;
}

void cake__messages_release(cake__consistent_t *consistent)
{
    for (bool has_released = true; has_released && consistent->has_delayed_messages;) {
        has_released = consistent->has_delayed_messages = false;
        CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
        {
            has_released |= release_delayed(shard);
            consistent->has_delayed_messages |= shard->delayed.len > 0;
        }
        if (!has_released && !consistent->has_lost_messages)
            return;
        consistent->has_notices = true;
        cake__resp_context_request_step(consistent->context);
    }
}
