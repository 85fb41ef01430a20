#include "resp/commands/rows.h"
#include "resp/commands/stream.h"
#include "resp/server.h"

/* Trimming with "~" removes whole batches, so most calls of XADD log nothing but their entry. A batch is about as large
 * as a node of a stream in Redis, which is the unit that applications expect. */
#define BATCH_BYTES     4096u
#define DEFAULT_BATCHES 100u /* Without LIMIT, one command removes at most this many full batches. */

typedef enum { TRIM_NOTHING, TRIM_TO_LENGTH, TRIM_TO_ID } stream_trim_kind_t;

/* XADD and XTRIM share these options. */
typedef struct {
    stream_trim_kind_t kind;
    int64_t max_length;
    cake__stream_id_t min_id;
    bool is_approximate;
    int64_t limit;          /* The limit is -1 without LIMIT. LIMIT 0 means that there is no limit. */
    bool needs_stream;      /* XADD has the option NOMKSTREAM. */
    uint64_t batch_entries; /* The setting stream-node-max-entries has this value. */
} stream_trim_t;

/* The ID argument of XADD is "*", "ms-*" or a whole ID. */
typedef struct {
    cake__stream_id_t id;
    bool has_ms;
    bool has_seq;
} stream_id_request_t;

/* ---- Trimming ---------------------------------------------------------------------------------------------------- */

/* Parses "MAXLEN|MINID [=|~] threshold" from argument *at on, and leaves *at at the threshold. */
static bool parse_threshold(cake__resp_call_t *call, size_t *at, stream_trim_t *trim)
{
    if (trim->kind != TRIM_NOTHING)
        return cake__reject(call, "ERR syntax error, MAXLEN and MINID options at the same time are not compatible");
    trim->kind = cake__arg_is(call->argv[(*at)++], "maxlen") ? TRIM_TO_LENGTH : TRIM_TO_ID;
    if (*at + 1 < call->argc && (cake__arg_is(call->argv[*at], "~") || cake__arg_is(call->argv[*at], "=")))
        trim->is_approximate = cake__arg_is(call->argv[(*at)++], "~");
    if (trim->kind == TRIM_TO_ID)
        return cake__arg_stream_id(call, call->argv[*at], &trim->min_id);
    return cake__arg_integer(call, call->argv[*at], &trim->max_length) &&
           (trim->max_length >= 0 || cake__reject(call, "ERR The MAXLEN argument must be >= 0."));
}

/* Parses the options from argument 2 on, and stores the position of the first other argument in *end. */
static bool parse_trim_options(cake__resp_call_t *call, bool is_xadd, stream_trim_t *trim, size_t *end)
{
    const uint64_t *settings = call->client->server->consistent.status.settings;
    *trim = (stream_trim_t){.limit = -1, .batch_entries = settings[CAKE__SETTING_STREAM_BATCH]};
    for (*end = 2; *end < call->argc; ++*end) {
        const cake_slice_t arg = call->argv[*end];
        const bool has_value = *end + 1 < call->argc;
        if (has_value && (cake__arg_is(arg, "maxlen") || cake__arg_is(arg, "minid"))) {
            if (!parse_threshold(call, end, trim))
                return false;
        } else if (has_value && cake__arg_is(arg, "limit")) {
            if (!cake__arg_integer(call, call->argv[++*end], &trim->limit))
                return false;
            if (trim->limit < 0)
                return cake__reject(call, "ERR The LIMIT argument must be >= 0.");
        } else if (is_xadd && cake__arg_is(arg, "nomkstream")) {
            trim->needs_stream = true;
        } else {
            return is_xadd || cake__syntax_error(call);
        }
    }
    return true;
}

static bool check_trim_options(cake__resp_call_t *call, bool is_xadd, const stream_trim_t *trim)
{
    if (trim->kind == TRIM_NOTHING && trim->limit > 0)
        return cake__reject(call, "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy");
    if (trim->kind == TRIM_NOTHING && !is_xadd)
        return cake__reject(call, "ERR syntax error, XTRIM must be called with a trimming strategy");
    return trim->limit < 0 || trim->is_approximate ||
           cake__reject(call, "ERR syntax error, LIMIT cannot be used without the special ~ option");
}

/* Returns how many of the entries that the scan has left fit the limit and end with a whole batch. Batches are
 * counted from the first entry that was ever added, and the last batch may be incomplete. The oldest entry serves as
 * the estimate for the size of all entries. */
static size_t round_to_batches(cake__stream_scan_t scan, const stream_trim_t *trim)
{
    const uint64_t entries = trim->batch_entries == 0 ? BATCH_BYTES : cake__min_u64(trim->batch_entries, BATCH_BYTES);
    const uint64_t limit = trim->limit < 0 ? DEFAULT_BATCHES * entries : (uint64_t)trim->limit;
    const size_t count = limit == 0 ? scan.left : (size_t)cake__min_u64(scan.left, limit);
    if (count == scan.stream->length || !cake__stream_scan_next(&scan))
        return count;
    const size_t batch = (size_t)cake__min_u64(entries, BATCH_BYTES / (scan.value.len + 1) + 1);
    return count - (size_t)cake__min_u64(count, (scan.stream->removed + count) % batch);
}

/* Returns the number of removed entries. */
static size_t trim_stream(cake__stream_t *stream, const stream_trim_t *trim)
{
    if (trim->kind == TRIM_NOTHING || (trim->kind == TRIM_TO_LENGTH && stream->length <= (uint64_t)trim->max_length))
        return 0;
    cake__stream_scan_t scan = cake__stream_scan_ids(stream, CAKE__STREAM_ENTRIES, 0, CAKE__STREAM_ALL);
    const cake__stream_range_t kept_range = {trim->min_id, CAKE__STREAM_ID_MAX};
    const uint64_t kept = trim->kind == TRIM_TO_ID
                              ? cake__stream_scan_ids(stream, CAKE__STREAM_ENTRIES, 0, kept_range).left
                              : (uint64_t)trim->max_length;
    scan.left -= (size_t)cake__min_u64(scan.left, kept);
    const size_t count = scan.left = trim->is_approximate ? round_to_batches(scan, trim) : scan.left;
    if (count == 0)
        return 0;
    cake__stream_scan_remove(&scan);
    stream->length -= count;
    stream->removed += count;
    cake__stream_save(stream);
    cake__stream_notify(stream, "xtrim");
    return count;
}

/* XTRIM key MAXLEN|MINID [=|~] threshold [LIMIT count] */
static void run_xtrim(cake__resp_call_t *call)
{
    stream_trim_t trim;
    cake__stream_t stream;
    size_t end;
    if (parse_trim_options(call, false, &trim, &end) && check_trim_options(call, false, &trim) &&
        cake__stream_open(call, call->argv[1], &stream))
        cake__reply_integer(&call->reply, (int64_t)trim_stream(&stream, &trim));
}

/* ---- Adding ------------------------------------------------------------------------------------------------------ */

static bool parse_id_request(cake__resp_call_t *call, cake_slice_t arg, stream_id_request_t *request)
{
    *request = (stream_id_request_t){.has_ms = !cake__arg_is(arg, "*")};
    if (!request->has_ms)
        return true;
    const char *dash = arg.len == 0 ? NULL : memchr(arg.data, '-', arg.len);
    request->has_seq = dash == NULL || (size_t)(dash - (const char *)arg.data) + 2 != arg.len || dash[1] != '*';
    return cake__arg_stream_id(call, cake__slice(arg.data, arg.len - (request->has_seq ? 0 : 2)), &request->id);
}

/* An automatic ID is greater than the last one even if the clock has gone back, as it may after a failover. */
static bool choose_id(const cake__stream_t *stream, const stream_id_request_t *request, cake__stream_id_t *id)
{
    cake__stream_id_t minimum = stream->last_id;
    *id = request->has_ms ? request->id : (cake__stream_id_t){stream->call->txn->now_ms, 0};
    if (!cake__stream_id_increment(&minimum))
        return cake__reject(stream->call,
                            "ERR The stream has exhausted the last possible ID, unable to add more items");
    if (!cake__stream_id_less(*id, minimum))
        return true;
    if (request->has_seq || (request->has_ms && id->ms != minimum.ms))
        return cake__reject(stream->call,
                            "ERR The ID specified in XADD is equal or smaller than the target stream top item");
    *id = minimum;
    return true;
}

/* Stores the position of the first field in *fields_at. */
static bool parse_xadd(cake__resp_call_t *call, stream_trim_t *trim, stream_id_request_t *request, size_t *fields_at)
{
    size_t at;
    *request = (stream_id_request_t){0};
    if (!parse_trim_options(call, true, trim, &at) ||
        (at < call->argc && !parse_id_request(call, call->argv[at], request)) || !check_trim_options(call, true, trim))
        return false;
    *fields_at = at + 1;
    if (*fields_at >= call->argc || (call->argc - *fields_at) % 2 != 0)
        return cake__wrong_arity(call);
    return !request->has_seq || !cake__stream_id_equal(request->id, CAKE__STREAM_ID_MIN) ||
           cake__reject(call, "ERR The ID specified in XADD must be greater than 0-0");
}

/* XADD key [NOMKSTREAM] [MAXLEN|MINID [=|~] threshold [LIMIT count]] id field value ... */
static void run_xadd(cake__resp_call_t *call)
{
    stream_trim_t trim;
    stream_id_request_t request;
    cake__stream_t stream;
    cake__stream_id_t id;
    size_t fields_at = 0;
    if (!parse_xadd(call, &trim, &request, &fields_at) || !cake__stream_open(call, call->argv[1], &stream))
        return;
    if (!stream.exists && trim.needs_stream) {
        cake__reply_null(&call->reply);
    } else if (choose_id(&stream, &request, &id)) {
        cake__stream_entry_add(&stream, id, call->argv + fields_at, call->argc - fields_at);
        cake__stream_notify(&stream, "xadd");
        (void)trim_stream(&stream, &trim);
        cake__stream_reply_id(&call->reply, id);
    }
}

/* ---- Deleting, and setting the last ID --------------------------------------------------------------------------- */

/* XDEL key id ... */
static void run_xdel(cake__resp_call_t *call)
{
    cake__stream_t stream;
    int64_t deleted = 0;
    if (!cake__stream_open(call, call->argv[1], &stream) || (stream.exists && !cake__args_are_stream_ids(call, 2)))
        return;
    for (size_t i = 2; i < call->argc; i++) {
        cake__stream_id_t id;
        if (!cake__stream_id_parse(call->argv[i], 0, &id) || !cake__stream_entry_remove(&stream, id))
            continue;
        if (cake__stream_id_less(stream.max_deleted_id, id))
            stream.max_deleted_id = id;
        deleted++;
    }
    if (deleted > 0) {
        cake__stream_save(&stream);
        cake__stream_notify(&stream, "xdel");
    }
    cake__reply_integer(&call->reply, deleted);
}

/* XSETID has these arguments. */
typedef struct {
    cake__stream_id_t last_id;
    cake__stream_id_t max_deleted_id; /* The value 0-0 keeps the ID of the stream. */
    int64_t entries_added;            /* The value -1 keeps the count of the stream. */
} stream_position_t;

static bool parse_position(cake__resp_call_t *call, stream_position_t *position)
{
    *position = (stream_position_t){.entries_added = -1};
    if (!cake__arg_stream_id(call, call->argv[2], &position->last_id))
        return false;
    for (size_t i = 3; i < call->argc; i += 2) {
        if (i + 1 < call->argc && cake__arg_is(call->argv[i], "entriesadded")) {
            if (!cake__arg_integer(call, call->argv[i + 1], &position->entries_added))
                return false;
            if (position->entries_added < 0)
                return cake__reject(call, "ERR entries_added must be positive");
        } else if (i + 1 < call->argc && cake__arg_is(call->argv[i], "maxdeletedid")) {
            if (!cake__arg_stream_id(call, call->argv[i + 1], &position->max_deleted_id))
                return false;
            if (cake__stream_id_less(position->last_id, position->max_deleted_id))
                return cake__reject(call,
                                    "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id");
        } else {
            return cake__syntax_error(call);
        }
    }
    return true;
}

static bool check_position(const cake__stream_t *stream, const stream_position_t *position)
{
    cake__resp_call_t *call = stream->call;
    if (!stream->exists)
        return cake__reject(call, "ERR no such key");
    if (cake__stream_id_less(position->last_id, stream->max_deleted_id))
        return cake__reject(call, "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id");
    if (cake__stream_id_less(position->last_id, stream->top_id))
        return cake__reject(call, "ERR The ID specified in XSETID is smaller than the target stream top item");
    return position->entries_added < 0 || (uint64_t)position->entries_added >= stream->length ||
           cake__reject(call, "ERR The entries_added specified in XSETID is smaller than the target stream length");
}

/* XSETID key id [ENTRIESADDED count] [MAXDELETEDID id] */
static void run_xsetid(cake__resp_call_t *call)
{
    stream_position_t position;
    cake__stream_t stream;
    if (!parse_position(call, &position) || !cake__stream_open(call, call->argv[1], &stream) ||
        !check_position(&stream, &position))
        return;
    stream.last_id = position.last_id;
    if (position.entries_added >= 0)
        stream.removed = (uint64_t)position.entries_added - stream.length;
    if (!cake__stream_id_equal(position.max_deleted_id, CAKE__STREAM_ID_MIN))
        stream.max_deleted_id = position.max_deleted_id;
    cake__stream_save(&stream);
    cake__stream_notify(&stream, "xsetid");
    cake__reply_ok(&call->reply);
}

/* ---- Reading ----------------------------------------------------------------------------------------------------- */

static void run_xlen(cake__resp_call_t *call)
{
    cake__stream_t stream;
    if (cake__stream_open(call, call->argv[1], &stream))
        cake__reply_integer(&call->reply, (int64_t)stream.length);
}

static bool parse_range_count(cake__resp_call_t *call, int64_t *count)
{
    *count = INT64_MAX;
    for (size_t i = 4; i < call->argc; i += 2) {
        if (i + 1 == call->argc || !cake__arg_is(call->argv[i], "count"))
            return cake__syntax_error(call);
        if (!cake__arg_integer(call, call->argv[i + 1], count))
            return false;
    }
    return true;
}

/* XRANGE key first last [COUNT count], and XREVRANGE key last first [COUNT count] */
static void run_xrange(cake__resp_call_t *call)
{
    const bool is_descending = cake__is_named(call, "xrevrange");
    cake__stream_range_t range;
    cake__stream_t stream;
    int64_t count;
    if (!cake__arg_stream_start(call, call->argv[is_descending ? 3 : 2], &range.first) ||
        !cake__arg_stream_end(call, call->argv[is_descending ? 2 : 3], &range.last) ||
        !parse_range_count(call, &count) || !cake__stream_open(call, call->argv[1], &stream))
        return;
    if (stream.exists && count <= 0)
        cake__reply_null_array(&call->reply);
    else if (is_descending)
        cake__stream_reply_entries(cake__stream_scan_ids_descending(&stream, CAKE__STREAM_ENTRIES, 0, range),
                                   (uint64_t)count);
    else
        cake__stream_reply_entries(cake__stream_scan_ids(&stream, CAKE__STREAM_ENTRIES, 0, range), (uint64_t)count);
}

const cake__command_t cake__stream_entry_rows[] = {
    {"xadd", run_xadd, -5, WRITES, 1, 1, 1},       {"xdel", run_xdel, -3, WRITES, 1, 1, 1},
    {"xlen", run_xlen, 2, READS, 1, 1, 1},         {"xrange", run_xrange, -4, READS, 1, 1, 1},
    {"xrevrange", run_xrange, -4, READS, 1, 1, 1}, {"xsetid", run_xsetid, -3, WRITES, 1, 1, 1},
    {"xtrim", run_xtrim, -4, WRITES, 1, 1, 1},     {NULL},
};
