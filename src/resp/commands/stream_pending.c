#include "resp/commands/rows.h"
#include "resp/commands/stream.h"

#define AUTOCLAIM_DEFAULT_COUNT 100
#define AUTOCLAIM_COUNT_MAX     (INT64_MAX / 16)
#define AUTOCLAIM_SCAN_FACTOR   10u /* XAUTOCLAIM examines at most this many pending entries for each one of COUNT. */

/* Opens the stream in argument 1 and the group in argument 2, or replies with an error. */
static bool open_stream_and_group(cake__resp_call_t *call, cake__stream_t *stream, cake__stream_group_t *group)
{
    if (!cake__stream_open(call, call->argv[1], stream))
        return false;
    if (cake__stream_group_find(stream, call->argv[2], group))
        return true;
    cake__reply_error(&call->reply, "NOGROUP No such key '%.*s' or consumer group '%.*s'", CAKE__QUOTED(call->argv[1]),
                      CAKE__QUOTED(call->argv[2]));
    return false;
}

/* XACK key group id ... */
static void run_xack(cake__resp_call_t *call)
{
    cake__stream_t stream;
    cake__stream_group_t group;
    int64_t acknowledged = 0;
    if (!cake__stream_open(call, call->argv[1], &stream))
        return;
    const bool has_group = cake__stream_group_find(&stream, call->argv[2], &group);
    if (has_group && !cake__args_are_stream_ids(call, 3))
        return;
    for (size_t i = 3; has_group && i < call->argc; i++) {
        cake__stream_pending_t pending;
        cake__stream_id_t id;
        if (cake__stream_id_parse(call->argv[i], 0, &id) &&
            cake__stream_pending_find(&stream, group.number, id, &pending)) {
            cake__stream_pending_remove(&stream, group.number, &pending);
            acknowledged++;
        }
    }
    cake__reply_integer(&call->reply, acknowledged);
}

/* ---- XPENDING ---------------------------------------------------------------------------------------------------- */

typedef struct {
    int64_t min_idle_ms;
    cake__stream_range_t range;
    int64_t count;
    const cake_slice_t *consumer; /* NULL selects the entries of all consumers. */
} stream_pending_filter_t;

static void reply_first_id(cake__stream_scan_t scan)
{
    const cake__reply_t *reply = &scan.stream->call->reply;
    if (cake__stream_scan_next(&scan))
        cake__stream_reply_id(reply, cake__stream_id_decode(scan.suffix));
    else
        cake__reply_null(reply);
}

static void reply_pending_summary(const cake__stream_t *stream, const cake__stream_group_t *group)
{
    const cake__reply_t *reply = &stream->call->reply;
    const cake__stream_scan_t all =
        cake__stream_scan_ids(stream, CAKE__STREAM_PENDING, group->number, CAKE__STREAM_ALL);
    cake__reply_array(reply, 4);
    cake__reply_integer(reply, (int64_t)all.left);
    reply_first_id(all);
    reply_first_id(cake__stream_scan_ids_descending(stream, CAKE__STREAM_PENDING, group->number, CAKE__STREAM_ALL));
    if (all.left == 0) {
        cake__reply_null_array(reply);
        return;
    }
    const size_t start = reply->out->len;
    size_t count = 0;
    cake__stream_scan_t scan = cake__stream_scan_names(stream, CAKE__STREAM_CONSUMERS, group->number);
    while (cake__stream_scan_next(&scan) && cake__reply_fits(stream->call, scan.suffix.len)) {
        const cake__stream_consumer_t consumer = cake__stream_consumer_decode(group, scan.suffix, scan.value);
        const size_t owned = cake__stream_scan_ids(stream, CAKE__STREAM_OWNED, consumer.number, CAKE__STREAM_ALL).left;
        if (owned == 0)
            continue;
        cake__reply_array(reply, 2);
        cake__reply_bulk(reply, consumer.name);
        cake__reply_digits(reply, owned);
        count++;
    }
    cake__stream_reply_wrap(reply, start, count);
}

static void reply_pending_entries(const cake__stream_t *stream, const cake__stream_group_t *group,
                                  const stream_pending_filter_t *filter)
{
    const cake__reply_t *reply = &stream->call->reply;
    const size_t start = reply->out->len;
    cake__stream_consumer_t consumer;
    cake__stream_scan_t scan = {.stream = stream};
    int64_t count = 0;
    if (filter->consumer == NULL)
        scan = cake__stream_scan_ids(stream, CAKE__STREAM_PENDING, group->number, filter->range);
    else if (cake__stream_consumer_find(stream, group, *filter->consumer, &consumer))
        scan = cake__stream_scan_ids(stream, CAKE__STREAM_OWNED, consumer.number, filter->range);
    while (count < filter->count && cake__stream_scan_next(&scan)) {
        cake__stream_pending_t pending = cake__stream_pending_decode(cake__stream_id_decode(scan.suffix), scan.value);
        if (filter->consumer != NULL)
            (void)cake__stream_pending_find(stream, group->number, pending.id, &pending);
        const int64_t idle_ms = cake__stream_ms_since(stream, pending.delivered_ms);
        if (idle_ms < filter->min_idle_ms)
            continue;
        const cake_slice_t name = cake__stream_consumer_name(stream, pending.consumer_number);
        cake__reply_array(reply, 4);
        cake__stream_reply_id(reply, pending.id);
        cake__reply_value(stream->call, &name);
        cake__reply_integer(reply, idle_ms);
        cake__reply_integer(reply, (int64_t)pending.deliveries);
        count++;
    }
    cake__stream_reply_wrap(reply, start, (size_t)count);
}

static bool parse_pending_filter(cake__resp_call_t *call, stream_pending_filter_t *filter)
{
    if (call->argc < 6 || call->argc > 9)
        return cake__syntax_error(call);
    const bool has_idle = cake__arg_is(call->argv[3], "idle");
    const size_t at = has_idle ? 5 : 3;
    if (has_idle && !cake__arg_integer(call, call->argv[4], &filter->min_idle_ms))
        return false;
    if (call->argc < at + 3)
        return cake__syntax_error(call);
    filter->consumer = call->argc > at + 3 ? &call->argv[at + 3] : NULL;
    return cake__arg_integer(call, call->argv[at + 2], &filter->count) &&
           cake__arg_stream_start(call, call->argv[at], &filter->range.first) &&
           cake__arg_stream_end(call, call->argv[at + 1], &filter->range.last);
}

/* XPENDING key group [[IDLE ms] start end count [consumer]] */
static void run_xpending(cake__resp_call_t *call)
{
    stream_pending_filter_t filter = {0};
    cake__stream_t stream;
    cake__stream_group_t group;
    if ((call->argc > 3 && !parse_pending_filter(call, &filter)) || !open_stream_and_group(call, &stream, &group))
        return;
    if (call->argc == 3)
        reply_pending_summary(&stream, &group);
    else
        reply_pending_entries(&stream, &group, &filter);
}

/* ---- Claiming ---------------------------------------------------------------------------------------------------- */

/* XCLAIM and XAUTOCLAIM keep their state in this struct. */
typedef struct {
    cake__stream_t stream;
    cake__stream_group_t group;
    cake__stream_consumer_t consumer;
    int64_t min_idle_ms;
    uint64_t delivered_ms;     /* Claimed entries get this delivery time. */
    int64_t deliveries;        /* Claimed entries get this delivery count, unless it is negative. */
    cake__stream_id_t last_id; /* The group moves forward to this ID. */
    bool is_forced;
    bool wants_only_ids;
} stream_claim_t;

typedef enum { CLAIM_SKIPPED, CLAIM_TAKEN, CLAIM_DELETED } stream_claim_result_t;

/* Claims one entry and adds it to the reply. If the stream no longer has the entry, the entry stops being pending.
 * pending.consumer_number is 0 for an entry that is not pending, which only FORCE claims. */
static stream_claim_result_t claim_entry(stream_claim_t *claim, cake__stream_pending_t pending)
{
    const cake__stream_t *stream = &claim->stream;
    const bool is_pending = pending.consumer_number != 0;
    cake_slice_t fields;
    if (!cake__stream_entry_find(stream, pending.id, &fields)) {
        if (is_pending)
            cake__stream_pending_remove(stream, claim->group.number, &pending);
        return CLAIM_DELETED;
    }
    if (is_pending ? cake__stream_ms_since(stream, pending.delivered_ms) < claim->min_idle_ms : !claim->is_forced)
        return CLAIM_SKIPPED;
    pending.delivered_ms = claim->delivered_ms;
    pending.deliveries = claim->deliveries >= 0 ? (uint64_t)claim->deliveries
                                                : (is_pending ? pending.deliveries : 1) + !claim->wants_only_ids;
    cake__stream_pending_assign(stream, &claim->consumer, &pending);
    claim->consumer.active_ms = stream->call->txn->now_ms;
    if (claim->wants_only_ids)
        cake__stream_reply_id(&stream->call->reply, pending.id);
    else
        cake__stream_reply_entry(stream->call, pending.id, fields);
    return CLAIM_TAKEN;
}

static bool parse_claim_number(cake__resp_call_t *call, cake_slice_t arg, const char *error, int64_t *out)
{
    return cake__arg_at_least(call, arg, INT64_MIN, error, out);
}

/* Parses the option in argument *at, and leaves *at at its last argument. A time in the future or before 1970 means
 * now. */
static bool parse_claim_option(cake__resp_call_t *call, size_t *at, stream_claim_t *claim)
{
    const cake_slice_t option = call->argv[*at];
    const uint64_t now_ms = call->txn->now_ms;
    const bool has_value = *at + 1 < call->argc, is_idle = cake__arg_is(option, "idle");
    int64_t ms;
    if (cake__arg_is(option, "force")) {
        claim->is_forced = true;
    } else if (cake__arg_is(option, "justid")) {
        claim->wants_only_ids = true;
    } else if (has_value && (is_idle || cake__arg_is(option, "time"))) {
        const char *error =
            is_idle ? "ERR Invalid IDLE option argument for XCLAIM" : "ERR Invalid TIME option argument for XCLAIM";
        if (!parse_claim_number(call, call->argv[++*at], error, &ms))
            return false;
        claim->delivered_ms = ms < 0 || (uint64_t)ms > now_ms ? now_ms : is_idle ? now_ms - (uint64_t)ms : (uint64_t)ms;
    } else if (has_value && cake__arg_is(option, "retrycount")) {
        return parse_claim_number(call, call->argv[++*at], "ERR Invalid RETRYCOUNT option argument for XCLAIM",
                                  &claim->deliveries);
    } else if (has_value && cake__arg_is(option, "lastid")) {
        return cake__arg_stream_id(call, call->argv[++*at], &claim->last_id);
    } else {
        cake__reply_error(&call->reply, "ERR Unrecognized XCLAIM option '%.*s'", CAKE__QUOTED(option));
        return false;
    }
    return true;
}

/* XCLAIM key group consumer min-idle-ms id ... [IDLE ms] [TIME unix-ms] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]
 */
static void run_xclaim(cake__resp_call_t *call)
{
    const size_t start = call->reply.out->len;
    stream_claim_t claim = {.delivered_ms = call->txn->now_ms, .deliveries = -1};
    cake__stream_id_t id;
    size_t ids_end = 5, claimed = 0;
    if (!open_stream_and_group(call, &claim.stream, &claim.group) ||
        !parse_claim_number(call, call->argv[4], "ERR Invalid min-idle-time argument for XCLAIM", &claim.min_idle_ms))
        return;
    while (ids_end < call->argc && cake__stream_id_parse(call->argv[ids_end], 0, &id))
        ids_end++;
    for (size_t at = ids_end; at < call->argc; at++) {
        if (!parse_claim_option(call, &at, &claim))
            return;
    }
    if (cake__stream_id_less(claim.group.delivered_id, claim.last_id)) {
        claim.group.delivered_id = claim.last_id;
        cake__stream_group_save(&claim.stream, &claim.group);
    }
    claim.consumer = cake__stream_consumer_visit(&claim.stream, &claim.group, call->argv[3]);
    for (size_t i = 5; i < ids_end && cake__stream_id_parse(call->argv[i], 0, &id); i++) {
        cake__stream_pending_t pending;
        (void)cake__stream_pending_find(&claim.stream, claim.group.number, id, &pending);
        claimed += claim_entry(&claim, pending) == CLAIM_TAKEN;
    }
    cake__stream_consumer_save(&claim.stream, &claim.consumer);
    cake__stream_reply_wrap(&call->reply, start, claimed);
}

static bool parse_autoclaim(cake__resp_call_t *call, stream_claim_t *claim, cake__stream_id_t *first, int64_t *count)
{
    static const char bad_count[] = "ERR COUNT must be > 0";
    if (!parse_claim_number(call, call->argv[4], "ERR Invalid min-idle-time argument for XAUTOCLAIM",
                            &claim->min_idle_ms) ||
        !cake__arg_stream_start(call, call->argv[5], first))
        return false;
    for (size_t i = 6; i < call->argc; i++) {
        if (cake__arg_is(call->argv[i], "justid"))
            claim->wants_only_ids = true;
        else if (i + 1 == call->argc || !cake__arg_is(call->argv[i], "count"))
            return cake__syntax_error(call);
        else if (!cake__arg_at_least(call, call->argv[++i], 1, bad_count, count))
            return false;
        else if (*count > AUTOCLAIM_COUNT_MAX)
            return cake__reject(call, bad_count);
    }
    return true;
}

/* XAUTOCLAIM key group consumer min-idle-ms start [COUNT count] [JUSTID]
 * The reply has the ID at which the next call should start, the claimed entries, and the IDs of deleted entries. */
static void run_xautoclaim(cake__resp_call_t *call)
{
    stream_claim_t claim = {.delivered_ms = call->txn->now_ms, .deliveries = -1};
    cake__stream_range_t range = CAKE__STREAM_ALL;
    int64_t count = AUTOCLAIM_DEFAULT_COUNT;
    if (!parse_autoclaim(call, &claim, &range.first, &count) ||
        !open_stream_and_group(call, &claim.stream, &claim.group))
        return;
    claim.consumer = cake__stream_consumer_visit(&claim.stream, &claim.group, call->argv[3]);
    cake__reply_array(&call->reply, 3);

    const size_t start = call->reply.out->len;
    cake__buf_t deleted_ids = {.alloc = call->txn->alloc};
    size_t claimed = 0, deleted = 0;
    cake__stream_scan_t scan = cake__stream_scan_ids(&claim.stream, CAKE__STREAM_PENDING, claim.group.number, range);
    for (uint64_t left = (uint64_t)count * AUTOCLAIM_SCAN_FACTOR;
         left > 0 && claimed + deleted < (uint64_t)count && cake__stream_scan_next(&scan); left--) {
        const cake__stream_id_t id = cake__stream_id_decode(scan.suffix);
        const stream_claim_result_t result = claim_entry(&claim, cake__stream_pending_decode(id, scan.value));
        claimed += result == CLAIM_TAKEN;
        deleted += result == CLAIM_DELETED;
        if (result == CLAIM_DELETED)
            cake__stream_reply_id(&(cake__reply_t){&deleted_ids, call->reply.version}, id);
    }

    const size_t end = call->reply.out->len;
    cake__stream_reply_id(&call->reply,
                          cake__stream_scan_next(&scan) ? cake__stream_id_decode(scan.suffix) : CAKE__STREAM_ID_MIN);
    cake__reply_array(&call->reply, claimed);
    cake__stream_reply_move(&call->reply, end, start);
    cake__reply_array(&call->reply, deleted);
    cake__txn_fail(call->txn, deleted_ids.err);
    if (cake__reply_fits(call, deleted_ids.len))
        cake__put_bytes(call->reply.out, deleted_ids.data, deleted_ids.len);
    cake__buf_free(&deleted_ids);
    cake__stream_consumer_save(&claim.stream, &claim.consumer);
}

const cake__command_t cake__stream_pending_rows[] = {
    {"xack", run_xack, -4, WRITES, 1, 1, 1},
    {"xautoclaim", run_xautoclaim, -6, WRITES, 1, 1, 1},
    {"xclaim", run_xclaim, -6, WRITES, 1, 1, 1},
    {"xpending", run_xpending, -3, READS, 1, 1, 1},
    {NULL},
};
