#include "resp/clients/client.h"
#include "resp/commands/rows.h"
#include "resp/commands/stream.h"

#define OPTION_ARGS_MAX 64u /* The options are skipped once for each key, so their number needs a limit. */
#define SAVED_ID_BYTES  16u

typedef struct {
    cake__resp_call_t *call;
    const cake_slice_t *group; /* The names of the group and the consumer are here. XREAD has NULL. */
    const cake_slice_t *keys;  /* The IDs follow the keys. */
    size_t key_count;
    uint64_t most;     /* The reply has at most this many entries of each stream. */
    uint64_t until_ms; /* The command blocks until this time, which is 0 without BLOCK. */
    bool is_noack;
    bool is_resumed; /* An earlier attempt has blocked. */
} stream_read_t;

/* Returns how many arguments the option has, including its name. */
static size_t option_length(cake_slice_t arg)
{
    return cake__arg_is(arg, "group") ? 3 : cake__arg_is(arg, "count") || cake__arg_is(arg, "block") ? 2 : 1;
}

/* Returns the position after STREAMS, or 0. The parser and the access check must agree on this position. */
static size_t find_first_key(const cake_slice_t *args, size_t count)
{
    for (size_t at = 1; at + 1 < count && at < OPTION_ARGS_MAX; at += option_length(args[at])) {
        if (cake__arg_is(args[at], "streams"))
            return at + 1;
    }
    return 0;
}

size_t cake__stream_read_key(const cake_slice_t *args, size_t count, size_t after)
{
    const size_t first = find_first_key(args, count), next = after == 0 ? first : after + 1;
    return first != 0 && (count - first) % 2 == 0 && next < first + (count - first) / 2 ? next : 0;
}

static bool parse_block_time(cake__resp_call_t *call, cake_slice_t arg, uint64_t *until_ms)
{
    int64_t ms;
    if (!cake__arg_at_least(call, arg, INT64_MIN, "ERR timeout is not an integer or out of range", &ms))
        return false;
    if (ms < 0 || (uint64_t)ms > INT64_MAX - call->txn->now_ms)
        return cake__reject(call, ms < 0 ? "ERR timeout is negative" : "ERR timeout is out of range");
    *until_ms = ms == 0 ? UINT64_MAX : call->txn->now_ms + (uint64_t)ms;
    return true;
}

static bool parse_xread_option(stream_read_t *read, const cake_slice_t *option, bool is_xreadgroup)
{
    cake__resp_call_t *call = read->call;
    const bool is_group = cake__arg_is(option[0], "group");
    int64_t count;
    if (cake__arg_is(option[0], "block"))
        return parse_block_time(call, option[1], &read->until_ms);
    if (cake__arg_is(option[0], "count")) {
        if (!cake__arg_integer(call, option[1], &count))
            return false;
        read->most = count > 0 ? (uint64_t)count : UINT64_MAX;
        return true;
    }
    if (!is_group && !cake__arg_is(option[0], "noack"))
        return cake__syntax_error(call);
    if (is_group)
        read->group = option + 1;
    else
        read->is_noack = true;
    if (!is_xreadgroup)
        cake__reply_error(&call->reply, "ERR The %s option is only supported by XREADGROUP. You called XREAD instead.",
                          is_group ? "GROUP" : "NOACK");
    return is_xreadgroup;
}

static bool parse_xread(cake__resp_call_t *call, stream_read_t *read)
{
    const bool is_xreadgroup = cake__is_named(call, "xreadgroup");
    const size_t first = find_first_key(call->argv, call->argc), end = first == 0 ? call->argc : first - 1;
    *read = (stream_read_t){
        .call = call, .keys = call->argv + first, .key_count = (call->argc - first) / 2, .most = UINT64_MAX};
    for (size_t at = 1; at + option_length(call->argv[at]) <= end;) {
        if (!parse_xread_option(read, call->argv + at, is_xreadgroup))
            return false;
        if ((at += option_length(call->argv[at])) == end)
            break;
    }
    if (first == 0)
        return cake__syntax_error(call);
    if ((call->argc - first) % 2 != 0) {
        cake__reply_error(&call->reply,
                          "ERR Unbalanced '%s' list of streams: for each stream key an ID or '%c' must be specified.",
                          is_xreadgroup ? "xreadgroup" : "xread", is_xreadgroup ? '>' : '$');
        return false;
    }
    read->is_resumed = call->client->resume.len == read->key_count * SAVED_ID_BYTES;
    return !is_xreadgroup || read->group != NULL || cake__reject(call, "ERR Missing GROUP option for XREADGROUP");
}

/* A blocked XREAD treats a key of another type as missing, and continues to wait. */
static bool open_key(const stream_read_t *read, size_t index, cake__stream_t *stream)
{
    const cake_slice_t key = read->keys[index];
    *stream = (cake__stream_t){.call = read->call, .key = key};
    return (read->is_resumed && read->group == NULL && !cake__key_fits(read->call->txn, key, CAKE__KEY_STREAM)) ||
           cake__stream_open(read->call, key, stream);
}

/* All keys are checked first, so that an error cannot follow the delivery of entries. */
static bool check_key(const stream_read_t *read, size_t index)
{
    cake__resp_call_t *call = read->call;
    const cake_slice_t arg = read->keys[read->key_count + index];
    cake__stream_t stream;
    cake__stream_group_t group;
    cake__stream_id_t id;
    if (!open_key(read, index, &stream))
        return false;
    if (read->group != NULL && !cake__stream_group_find(&stream, read->group[0], &group)) {
        cake__reply_error(&call->reply,
                          "NOGROUP No such key '%.*s' or consumer group '%.*s' in XREADGROUP with GROUP option",
                          CAKE__QUOTED(stream.key), CAKE__QUOTED(read->group[0]));
        return false;
    }
    if (cake__arg_is(arg, "$"))
        return read->group == NULL ||
               cake__reject(call, "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read "
                                  "the history of this consumer by specifying a proper ID, or use the > ID to "
                                  "get new messages. The $ ID would just return an empty result set.");
    if (cake__arg_is(arg, ">"))
        return read->group != NULL ||
               cake__reject(call, "ERR The > ID can be specified only when calling XREADGROUP using the GROUP "
                                  "<group> <consumer> option.");
    return (read->group == NULL && cake__arg_is(arg, "+")) || cake__arg_stream_id(call, arg, &id);
}

/* Returns the ID after which the command reads a stream. "+" starts at the newest entry, and means the same as "$" if
 * the stream is empty. The result has no meaning for ">". */
static cake__stream_id_t start_id(const stream_read_t *read, size_t index, const cake__stream_t *stream)
{
    const cake_slice_t arg = read->keys[read->key_count + index];
    cake__stream_id_t id = stream->top_id;
    if (read->is_resumed) {
        const uint8_t *saved = read->call->client->resume.data + index * SAVED_ID_BYTES;
        return (cake__stream_id_t){cake__load_le(saved, 8), cake__load_le(saved + 8, 8)};
    }
    if (cake__arg_is(arg, "+") && cake__stream_id_decrement(&id))
        return id;
    return cake__stream_id_parse(arg, 0, &id) ? id : stream->last_id;
}

/* ---- Delivering -------------------------------------------------------------------------------------------------- */

static void reply_key(const cake__stream_t *stream)
{
    if (stream->call->reply.version == 2)
        cake__reply_array(&stream->call->reply, 2);
    cake__reply_bulk(&stream->call->reply, stream->key);
}

/* Replies with the key and the header of the array for the scan. */
static void begin_delivery(const stream_read_t *read, cake__stream_scan_t *scan)
{
    scan->left = (size_t)cake__min_u64(scan->left, read->most);
    reply_key(scan->stream);
    cake__reply_array(&read->call->reply, scan->left);
}

/* An entry may be pending already if XGROUP SETID has moved the group back. Its delivery count then starts again. */
static void deliver_new(const stream_read_t *read, const cake__stream_t *stream, cake__stream_group_t *group,
                        cake__stream_consumer_t *consumer)
{
    cake__stream_scan_t scan =
        cake__stream_scan_ids(stream, CAKE__STREAM_ENTRIES, 0, cake__stream_range_after(group->delivered_id));
    begin_delivery(read, &scan);
    while (cake__stream_scan_next(&scan)) {
        const cake__stream_id_t id = cake__stream_id_decode(scan.suffix);
        cake__stream_pending_t pending;
        cake__stream_reply_entry(read->call, id, scan.value);
        cake__stream_group_advance(stream, group, id);
        if (read->is_noack)
            continue;
        (void)cake__stream_pending_find(stream, group->number, id, &pending);
        pending.delivered_ms = consumer->active_ms = read->call->txn->now_ms;
        pending.deliveries = 1;
        cake__stream_pending_assign(stream, consumer, &pending);
    }
    cake__stream_group_save(stream, group);
}

/* Delivers the pending entries of the consumer again. An entry that has been deleted has null instead of fields. */
static void deliver_history(const stream_read_t *read, const cake__stream_t *stream,
                            const cake__stream_consumer_t *consumer, cake__stream_id_t after)
{
    cake__resp_call_t *call = read->call;
    cake__stream_scan_t scan =
        cake__stream_scan_ids(stream, CAKE__STREAM_OWNED, consumer->number, cake__stream_range_after(after));
    begin_delivery(read, &scan);
    while (cake__stream_scan_next(&scan) && cake__reply_fits(call, 0)) {
        const cake__stream_id_t id = cake__stream_id_decode(scan.suffix);
        cake__stream_pending_t pending;
        cake_slice_t fields;
        if (!cake__stream_entry_find(stream, id, &fields)) {
            cake__reply_array(&call->reply, 2);
            cake__stream_reply_id(&call->reply, id);
            cake__reply_null_array(&call->reply);
        } else if (cake__stream_pending_find(stream, consumer->group_number, id, &pending)) {
            pending.delivered_ms = call->txn->now_ms;
            pending.deliveries++;
            cake__stream_pending_assign(stream, consumer, &pending);
            cake__stream_reply_entry(call, id, fields);
        }
    }
}

/* The next two functions return whether they have added the stream to the reply. */
static bool serve_consumer(const stream_read_t *read, size_t index, cake__stream_t *stream)
{
    const bool wants_history = !cake__arg_is(read->keys[read->key_count + index], ">");
    cake__stream_group_t group;
    if (!cake__stream_group_find(stream, read->group[0], &group))
        return false;
    const bool has_new = cake__stream_id_less(group.delivered_id, stream->top_id);
    if (read->is_resumed && !has_new)
        return false;
    cake__stream_consumer_t consumer = cake__stream_consumer_visit(stream, &group, read->group[1]);
    if (wants_history)
        deliver_history(read, stream, &consumer, start_id(read, index, stream));
    else if (has_new)
        deliver_new(read, stream, &group, &consumer);
    cake__stream_consumer_save(stream, &consumer);
    return wants_history || has_new;
}

static bool serve_reader(const stream_read_t *read, size_t index, const cake__stream_t *stream)
{
    const cake__stream_id_t after = start_id(read, index, stream);
    if (!cake__stream_id_less(after, stream->top_id))
        return false;
    reply_key(stream);
    cake__stream_reply_entries(cake__stream_scan_ids(stream, CAKE__STREAM_ENTRIES, 0, cake__stream_range_after(after)),
                               read->most);
    return true;
}

/* ---- Blocking ---------------------------------------------------------------------------------------------------- */

static void remember_ids(const stream_read_t *read)
{
    cake__resp_call_t *call = read->call;
    cake__buf_t *resume = &call->client->resume;
    cake__buf_clear(resume);
    for (size_t i = 0; i < read->key_count; i++) {
        cake__stream_t stream;
        (void)open_key(read, i, &stream);
        const cake__stream_id_t id = start_id(read, i, &stream);
        cake__put_u64(resume, id.ms);
        cake__put_u64(resume, id.seq);
    }
    cake__txn_fail(call->txn, resume->err);
    if (call->txn->err != 0)
        cake__buf_clear(resume);
}

/* XREAD [COUNT count] [BLOCK ms] STREAMS key ... id ...
 * XREADGROUP GROUP group consumer [COUNT count] [BLOCK ms] [NOACK] STREAMS key ... id ... */
static void run_xread(cake__resp_call_t *call)
{
    const size_t start = call->reply.out->len;
    stream_read_t read;
    size_t served = 0;
    if (!parse_xread(call, &read))
        return;
    for (size_t i = 0; i < read.key_count; i++) {
        if (!check_key(&read, i))
            return;
    }
    for (size_t i = 0; i < read.key_count; i++) {
        cake__stream_t stream;
        if (open_key(&read, i, &stream))
            served += read.group != NULL ? serve_consumer(&read, i, &stream) : serve_reader(&read, i, &stream);
    }
    if (served > 0) {
        const size_t end = call->reply.out->len;
        (call->reply.version == 2 ? cake__reply_array : cake__reply_map)(&call->reply, served);
        cake__stream_reply_move(&call->reply, end, start);
    } else if (!cake__block(call, read.until_ms)) {
        cake__reply_null_array(&call->reply);
    } else if (!read.is_resumed) {
        remember_ids(&read);
    }
}

const cake__command_t cake__stream_read_rows[] = {
    {"xread", run_xread, -4, READS | CAKE__COMMAND_STREAM_KEYS, 1, 1, 1},
    {"xreadgroup", run_xread, -7, WRITES | CAKE__COMMAND_STREAM_KEYS, 1, 1, 1},
    {NULL},
};
