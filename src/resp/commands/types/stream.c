/* stream.c has the commands on streams and their consumer groups. stream.h describes how a stream is stored. */
#include <inttypes.h>
#include <stdio.h>

#include "resp/commands/types/stream.h"
#include "storage/storage.h"

#include "resp/commands/subcommand.h"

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
    cake__stream_policy_t policy;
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
    *trim = (stream_trim_t){.limit = -1, .batch_entries = call->caller->ops->stream_node_entries(call)};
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
        } else if (!cake__stream_policy_parse(arg, &trim->policy)) {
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

static uint64_t batch_entries_of(const stream_trim_t *trim)
{
    return trim->batch_entries == 0 ? BATCH_BYTES : cake__min_u64(trim->batch_entries, BATCH_BYTES);
}

/* Returns how many of so many entries one command may visit. */
static size_t apply_limit(const stream_trim_t *trim, size_t count)
{
    const uint64_t limit = trim->limit < 0 ? DEFAULT_BATCHES * batch_entries_of(trim) : (uint64_t)trim->limit;
    return limit == 0 || !trim->is_approximate ? count : (size_t)cake__min_u64(count, limit);
}

/* Returns how many of the entries that the scan has left fit the limit and end with a whole batch. Batches are
 * counted from the first entry that was ever added, and the last batch may be incomplete. The oldest entry serves as
 * the estimate for the size of all entries. */
static size_t round_to_batches(cake__stream_scan_t scan, const stream_trim_t *trim)
{
    const size_t count = apply_limit(trim, scan.left);
    if (count == scan.stream->length || !cake__stream_scan_next(&scan))
        return count;
    const size_t batch = (size_t)cake__min_u64(batch_entries_of(trim), BATCH_BYTES / (scan.value.len + 1) + 1);
    return count - (size_t)cake__min_u64(count, (scan.stream->removed + count) % batch);
}

/* The scan has the excess entries. If the policy keeps one of them, MAXLEN removes a later entry instead. */
static size_t remove_excess(cake__stream_t *stream, cake__stream_scan_t scan, const stream_trim_t *trim)
{
    if (trim->policy > CAKE__STREAM_KEEPREF) {
        const size_t most = scan.left;
        scan.left = apply_limit(trim, trim->kind == TRIM_TO_LENGTH ? (size_t)stream->length : scan.left);
        return cake__stream_trim_with_policy(stream, scan, most, trim->policy);
    }
    const size_t count = trim->is_approximate ? round_to_batches(scan, trim) : scan.left;
    if (count > 0)
        cake__stream_entries_trim(stream, count);
    return count;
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
    const size_t count = remove_excess(stream, scan, trim);
    if (count == 0)
        return 0;
    cake__stream_save(stream);
    cake__stream_notify(stream, "xtrim");
    return count;
}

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

/* ---- Setting the last ID ----------------------------------------------------------------------------------------- */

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

enum { DESCENDING = 1 }; /* XREVRANGE has this variant. */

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

static void run_xrange(cake__resp_call_t *call)
{
    const bool is_descending = call->command->variant == DESCENDING;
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

/* ---- The lag of a consumer group --------------------------------------------------------------------------------- */

/* The lag is the number of entries that were ever added, minus the number that the group has read. As in Redis, the
 * second number is a counter. A *gap*, which is an entry that XDEL has deleted between two others, invalidates the
 * counter of a group that has yet to pass it, because the stream does not record how many entries the gap had. */

static bool has_gap_from(const cake__stream_t *stream, cake__stream_id_t id)
{
    return !cake__stream_id_equal(stream->max_deleted_id, CAKE__STREAM_ID_MIN) &&
           !cake__stream_id_less(stream->max_deleted_id, id);
}

/* Trimming may have removed entries that the group has not read, and the counter does not include those entries. */
static bool has_valid_counter(const cake__stream_t *stream, const cake__stream_group_t *group)
{
    return group->entries_read != CAKE__STREAM_UNKNOWN &&
           !cake__stream_id_less(group->delivered_id, stream->first_id) && !has_gap_from(stream, group->delivered_id);
}

/* Returns how many entries were added up to and including an ID. That is known only at the two ends of the stream,
 * which must not be empty. */
static uint64_t count_added_through(const cake__stream_t *stream, cake__stream_id_t id)
{
    if (cake__stream_id_equal(id, stream->last_id))
        return cake__stream_entries_added(stream);
    if (has_gap_from(stream, stream->first_id) || cake__stream_id_less(stream->first_id, id))
        return CAKE__STREAM_UNKNOWN;
    return stream->removed + cake__stream_id_equal(id, stream->first_id);
}

/* Moves the group past an entry that is being delivered. The caller must save the group. */
static void advance_group(const cake__stream_t *stream, cake__stream_group_t *group, cake__stream_id_t id)
{
    group->entries_read = has_valid_counter(stream, group) ? group->entries_read + 1 : count_added_through(stream, id);
    group->delivered_id = id;
}

/* Counts the entries that the group has yet to read. Returns false if deletions make the number unknown. */
static bool group_lag(const cake__stream_t *stream, const cake__stream_group_t *group, int64_t *lag)
{
    *lag = 0;
    if (stream->length == 0)
        return true;
    const uint64_t entries_read =
        has_valid_counter(stream, group) ? group->entries_read : count_added_through(stream, group->delivered_id);
    *lag = (int64_t)(cake__stream_entries_added(stream) - entries_read);
    return entries_read != CAKE__STREAM_UNKNOWN;
}

/* ---- XGROUP ------------------------------------------------------------------------------------------------------ */

/* Reads the options of CREATE, or those of SETID if may_create is NULL. */
static bool parse_group_options(cake__resp_call_t *call, bool *may_create, uint64_t *entries_read)
{
    int64_t count = -1;
    for (size_t i = 5; i < call->argc; i++) {
        if (may_create != NULL && cake__arg_is(call->argv[i], "mkstream"))
            *may_create = true;
        else if (i + 1 == call->argc || !cake__arg_is(call->argv[i], "entriesread"))
            return cake__stream_reply_bad_options(call, "XGROUP");
        else if (!cake__arg_integer(call, call->argv[++i], &count))
            return false;
        else if (count < -1)
            return cake__reject(call, "ERR value for ENTRIESREAD must be positive or -1");
    }
    *entries_read = count < 0 ? CAKE__STREAM_UNKNOWN : (uint64_t)count;
    return true;
}

static bool open_for_xgroup(cake__resp_call_t *call, bool may_create, cake__stream_t *stream)
{
    if (!cake__stream_open(call, call->argv[2], stream))
        return false;
    return stream->exists || may_create ||
           cake__reject(call, "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may "
                              "want to use the MKSTREAM option to create an empty stream automatically.");
}

static bool open_named_group(cake__resp_call_t *call, cake__stream_t *stream, cake__stream_group_t *group)
{
    if (!open_for_xgroup(call, false, stream))
        return false;
    return cake__stream_group_find(stream, call->argv[3], group) || cake__stream_reply_no_group(stream, call->argv[3]);
}

static void run_xgroup_create(cake__resp_call_t *call)
{
    cake__stream_t stream;
    cake__stream_group_t group = {.name = call->argv[3]}, existing;
    bool may_create = false;
    if (!parse_group_options(call, &may_create, &group.entries_read) || !open_for_xgroup(call, may_create, &stream))
        return;
    group.delivered_id = stream.last_id;
    if (!cake__arg_is(call->argv[4], "$") && !cake__arg_stream_id(call, call->argv[4], &group.delivered_id))
        return;
    if (cake__stream_group_find(&stream, group.name, &existing)) {
        cake__reply_error(&call->reply, "BUSYGROUP Consumer Group name already exists");
        return;
    }
    cake__stream_group_create(&stream, &group);
    cake__stream_notify(&stream, "xgroup-create");
    cake__reply_ok(&call->reply);
}

static void run_xgroup_setid(cake__resp_call_t *call)
{
    const cake_slice_t arg = call->argv[4];
    cake__stream_t stream;
    cake__stream_group_t group;
    uint64_t entries_read = CAKE__STREAM_UNKNOWN;
    if (!parse_group_options(call, NULL, &entries_read) || !open_named_group(call, &stream, &group))
        return;
    if (cake__arg_is(arg, "$"))
        group.delivered_id = stream.last_id;
    else if (cake__arg_is(arg, "-") || cake__arg_is(arg, "+"))
        group.delivered_id = cake__arg_is(arg, "-") ? CAKE__STREAM_ID_MIN : CAKE__STREAM_ID_MAX;
    else if (!cake__arg_stream_id(call, arg, &group.delivered_id))
        return;
    group.entries_read = entries_read;
    cake__stream_group_save(&stream, &group);
    cake__stream_notify(&stream, "xgroup-setid");
    cake__reply_ok(&call->reply);
}

static void run_xgroup_destroy(cake__resp_call_t *call)
{
    cake__stream_t stream;
    cake__stream_group_t group;
    if (!open_for_xgroup(call, false, &stream))
        return;
    const bool exists = cake__stream_group_find(&stream, call->argv[3], &group);
    if (exists) {
        cake__stream_group_remove(&stream, &group);
        cake__stream_notify(&stream, "xgroup-destroy");
    }
    cake__reply_integer(&call->reply, exists);
}

static void run_xgroup_createconsumer(cake__resp_call_t *call)
{
    cake__stream_t stream;
    cake__stream_group_t group;
    cake__stream_consumer_t consumer;
    if (!open_named_group(call, &stream, &group))
        return;
    const bool is_new = !cake__stream_consumer_find(&stream, &group, call->argv[4], &consumer);
    if (is_new) {
        consumer = cake__stream_consumer_visit(&stream, &group, call->argv[4]);
        cake__stream_consumer_save(&stream, &consumer);
    }
    cake__reply_integer(&call->reply, is_new);
}

static void run_xgroup_delconsumer(cake__resp_call_t *call)
{
    cake__stream_t stream;
    cake__stream_group_t group;
    cake__stream_consumer_t consumer;
    size_t pending_count = 0;
    if (!open_named_group(call, &stream, &group))
        return;
    if (cake__stream_consumer_find(&stream, &group, call->argv[4], &consumer)) {
        pending_count = cake__stream_consumer_remove(&stream, &consumer);
        cake__stream_notify(&stream, "xgroup-delconsumer");
    }
    cake__reply_integer(&call->reply, (int64_t)pending_count);
}

/* ---- XREAD and XREADGROUP ---------------------------------------------------------------------------------------- */

/* A blocked command runs again from the start when one of its keys has changed. Two things differ in such an attempt:
 *
 * - The ID "$" means the last ID at the time of the first attempt. caller->resume keeps the IDs of all keys.
 * - XREADGROUP writes nothing unless it delivers entries. Otherwise two blocked consumers would wake each other
 *   forever by updating their seen times. */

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
    bool leaves_entries; /* The new entries belong to consumers that have blocked earlier. */
    bool is_resumed;     /* An earlier attempt has blocked. */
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

static size_t find_stream_key(const cake__command_t *command, const cake_slice_t *argv, size_t argc, size_t after)
{
    const size_t first = find_first_key(argv, argc), next = after == 0 ? first : after + 1;
    return first != 0 && (argc - first) % 2 == 0 && next < first + (argc - first) / 2 ? next : 0;
}

/* XREAD and XREADGROUP block only with the option BLOCK. */
static unsigned refine_xread(const cake__command_t *command, const cake_slice_t *argv, size_t argc)
{
    for (size_t at = 1; at < argc && !cake__arg_is(argv[at], "streams"); at += option_length(argv[at])) {
        if (cake__arg_is(argv[at], "block"))
            return command->flags | CMD_BLOCKING;
    }
    return command->flags;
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
    const bool is_xreadgroup = cake__has_flag(call, CMD_WRITE);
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
    read->is_resumed = call->caller->resume.len == read->key_count * SAVED_ID_BYTES;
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
        const uint8_t *saved = read->call->caller->resume.data + index * SAVED_ID_BYTES;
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
        advance_group(stream, group, id);
        if (read->is_noack)
            continue;
        (void)cake__stream_pending_find(stream, group->number, id, &pending);
        pending.delivered_ms = consumer->active_ms = cake__stream_now_ms(read->call);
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
            pending.delivered_ms = cake__stream_now_ms(call);
            pending.deliveries++;
            cake__stream_pending_assign(stream, consumer, &pending);
            cake__stream_reply_entry(call, id, fields);
        }
    }
}

static bool is_on_other_shard(const cake__stream_t *stream)
{
    const cake__direct_t *direct = stream->call->txn->direct;
    return cake__direct_is_copy(direct, direct->db, stream->key);
}

/* The next three functions return whether they have added the stream to the reply.
 *
 * The copy of a stream has no entries but the last one (narrow_xread), so its owner serves the stream alone. */
static bool serve_from_owner(const stream_read_t *read, size_t index, const cake__stream_t *stream)
{
    cake__resp_call_t *call = read->call;
    const cake__stream_id_t after = start_id(read, index, stream);
    char count[CAKE__NUMBER_TEXT], id[2 * CAKE__NUMBER_TEXT];
    (void)snprintf(count, sizeof count, "%" PRIu64, read->most == UINT64_MAX ? 0 : read->most);
    (void)snprintf(id, sizeof id, "%" PRIu64 "-%" PRIu64, after.ms, after.seq);
    cake_slice_t args[10] = {call->argv[0], cake__slice_str("count"), cake__slice_str(count)};
    size_t argc = 3;
    if (read->group != NULL) {
        args[argc++] = cake__slice_str("group");
        args[argc++] = read->group[0];
        args[argc++] = read->group[1];
    }
    if (read->is_noack)
        args[argc++] = cake__slice_str("noack");
    args[argc++] = cake__slice_str("streams");
    args[argc++] = stream->key;
    args[argc++] = read->group != NULL ? read->keys[read->key_count + index] : cake__slice_str(id);
    const cake_slice_t reply =
        call->txn->direct->guard->call_owner(call->txn, stream->key, args, argc, call->reply.version);
    const cake_slice_t header = cake__slice_str(call->reply.version == 2 ? "*1\r\n" : "%1\r\n");
    if (cake__slice_has_prefix(reply, cake__slice_str("-")))
        cake__txn_refuse(call->txn, "the shard of a stream has rejected the read, because the rights of the user are "
                                    "changing; nothing was written. Try again");
    if (!cake__slice_has_prefix(reply, header))
        return false;
    cake__put_bytes(call->reply.out, (const uint8_t *)reply.data + header.len, reply.len - header.len);
    return true;
}

static bool serve_consumer(const stream_read_t *read, size_t index, cake__stream_t *stream)
{
    const bool wants_history = !cake__arg_is(read->keys[read->key_count + index], ">");
    cake__stream_group_t group;
    if (!cake__stream_group_find(stream, read->group[0], &group))
        return false;
    const bool has_new = !read->leaves_entries && cake__stream_id_less(group.delivered_id, stream->top_id);
    if (read->is_resumed && !has_new)
        return false;
    if (is_on_other_shard(stream))
        return !read->leaves_entries && serve_from_owner(read, index, stream);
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
    if (is_on_other_shard(stream))
        return serve_from_owner(read, index, stream);
    reply_key(stream);
    cake__stream_reply_entries(cake__stream_scan_ids(stream, CAKE__STREAM_ENTRIES, 0, cake__stream_range_after(after)),
                               read->most);
    return true;
}

/* ---- Blocking ---------------------------------------------------------------------------------------------------- */

static void remember_ids(const stream_read_t *read)
{
    cake__resp_call_t *call = read->call;
    cake__buf_t *resume = &call->caller->resume;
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

static cake__wait_t describe_xread_wait(const cake__resp_call_t *call)
{
    cake__buf_t error = {.alloc = call->txn->alloc};
    cake__resp_call_t silent = *call;
    stream_read_t read;
    silent.reply.out = &error;
    (void)parse_xread(&silent, &read);
    cake__buf_free(&error);
    if (read.group == NULL)
        return (cake__wait_t){CAKE__KEY_STREAM, read.keys, read.key_count, .most = 0};
    return (cake__wait_t){CAKE__KEY_STREAM, read.keys, read.key_count, read.group[0], read.most};
}

/* The ends of a stream are its header and its last entry. */
static void narrow_xread(const cake__resp_call_t *call, cake_slice_t key, cake__excerpt_t *excerpt)
{
    const cake_slice_t group = describe_xread_wait(call).group;
    const cake__stream_name_t prefix = cake__stream_prefix(CAKE__STREAM_GROUPS, 0);
    excerpt->has_string = false;
    excerpt->ends = 1;
    cake__put_varint(&excerpt->names, prefix.len + group.len);
    cake__put_bytes(&excerpt->names, prefix.bytes, prefix.len);
    cake__put_bytes(&excerpt->names, group.data, group.len);
}

/* A read of the history never blocks. */
static bool leaves_entries_to_others(const stream_read_t *read)
{
    bool leaves = read->call->caller->is_overtaking;
    for (size_t i = 0; leaves && i < read->key_count; i++)
        leaves = cake__arg_is(read->keys[read->key_count + i], ">");
    return leaves;
}

static void run_xread(cake__resp_call_t *call)
{
    const size_t start = call->reply.out->len;
    stream_read_t read;
    size_t served = 0;
    if (!parse_xread(call, &read))
        return;
    read.leaves_entries = leaves_entries_to_others(&read);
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

/* ---- Pending entries --------------------------------------------------------------------------------------------- */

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
    bool keeps_deleted; /* A restore also claims entries that the stream no longer has. Redis lacks this option. */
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
    if (!cake__stream_entry_find(stream, pending.id, &fields) && !claim->keeps_deleted) {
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
    claim->consumer.active_ms = cake__stream_now_ms(stream->call);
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
    const uint64_t now_ms = cake__stream_now_ms(call);
    const bool has_value = *at + 1 < call->argc, is_idle = cake__arg_is(option, "idle");
    int64_t ms;
    if (call->caller->is_restoring && cake__arg_is(option, "restoring")) {
        claim->is_forced = claim->wants_only_ids = claim->keeps_deleted = true;
    } else if (cake__arg_is(option, "force")) {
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

/* The entries of the stream limit what XCLAIM can make pending, unless it has the option RESTORING. */
static unsigned refine_xclaim(const cake__command_t *command, const cake_slice_t *argv, size_t argc)
{
    for (size_t at = 5; at < argc; at++) {
        if (cake__arg_is(argv[at], "restoring"))
            return command->flags & ~(unsigned)CMD_ALLOW_OOM;
    }
    return command->flags;
}

static void run_xclaim(cake__resp_call_t *call)
{
    const size_t start = call->reply.out->len;
    stream_claim_t claim = {.delivered_ms = cake__stream_now_ms(call), .deliveries = -1};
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

/* The reply has the ID at which the next call should start, the claimed entries, and the IDs of deleted entries. */
static void run_xautoclaim(cake__resp_call_t *call)
{
    stream_claim_t claim = {.delivered_ms = cake__stream_now_ms(call), .deliveries = -1};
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

/* ---- The fields of XINFO ----------------------------------------------------------------------------------------- */

/* CAKE__STREAM_UNKNOWN becomes -1. */
static void reply_number_field(const cake__reply_t *reply, const char *name, uint64_t number)
{
    cake__reply_field(reply, name, (int64_t)number);
}

static void reply_id_field(const cake__reply_t *reply, const char *name, cake__stream_id_t id)
{
    cake__reply_text(reply, name);
    cake__stream_reply_id(reply, id);
}

static void reply_optional_field(const cake__reply_t *reply, const char *name, bool is_known, int64_t number)
{
    cake__reply_text(reply, name);
    if (is_known)
        cake__reply_integer(reply, number);
    else
        cake__reply_null(reply);
}

static void reply_entry_field(const char *name, cake__stream_scan_t scan)
{
    cake__resp_call_t *call = scan.stream->call;
    cake__reply_text(&call->reply, name);
    if (cake__stream_scan_next(&scan))
        cake__stream_reply_entry(call, cake__stream_id_decode(scan.suffix), scan.value);
    else
        cake__reply_null(&call->reply);
}

/* Starts the map of a group or a consumer, whose first field is the name. */
static void begin_named_map(cake__resp_call_t *call, size_t field_count, cake_slice_t name)
{
    cake__reply_map(&call->reply, field_count);
    cake__reply_text(&call->reply, "name");
    cake__reply_value(call, &name);
}

static void reply_progress_fields(const cake__stream_t *stream, const cake__stream_group_t *group)
{
    const cake__reply_t *reply = &stream->call->reply;
    int64_t lag;
    const bool has_lag = group_lag(stream, group, &lag);
    reply_id_field(reply, "last-delivered-id", group->delivered_id);
    reply_optional_field(reply, "entries-read", group->entries_read != CAKE__STREAM_UNKNOWN,
                         (int64_t)group->entries_read);
    reply_optional_field(reply, "lag", has_lag, lag);
}

/* ---- XINFO STREAM ------------------------------------------------------------------------------------------------ */

#define FULL_DEFAULT_COUNT 10

/* Replies with the fields "pel-count" and "pending" of a consumer, or of the group if consumer is NULL. */
static void reply_pending_fields(const cake__stream_t *stream, const cake__stream_group_t *group,
                                 const cake__stream_consumer_t *consumer, uint64_t most)
{
    const cake__reply_t *reply = &stream->call->reply;
    cake__stream_scan_t scan =
        consumer == NULL ? cake__stream_scan_ids(stream, CAKE__STREAM_PENDING, group->number, CAKE__STREAM_ALL)
                         : cake__stream_scan_ids(stream, CAKE__STREAM_OWNED, consumer->number, CAKE__STREAM_ALL);
    reply_number_field(reply, "pel-count", scan.left);
    scan.left = (size_t)cake__min_u64(scan.left, most);
    cake__reply_text(reply, "pending");
    cake__reply_array(reply, scan.left);
    while (cake__stream_scan_next(&scan) && cake__reply_fits(stream->call, 0)) {
        cake__stream_pending_t pending;
        (void)cake__stream_pending_find(stream, group->number, cake__stream_id_decode(scan.suffix), &pending);
        cake__reply_array(reply, consumer == NULL ? 4 : 3);
        cake__stream_reply_id(reply, pending.id);
        if (consumer == NULL)
            cake__reply_bulk(reply, cake__stream_consumer_name(stream, pending.consumer_number));
        cake__reply_integer(reply, (int64_t)pending.delivered_ms);
        cake__reply_integer(reply, (int64_t)pending.deliveries);
    }
}

static void reply_full_group(const cake__stream_t *stream, const cake__stream_group_t *group, uint64_t most)
{
    const cake__reply_t *reply = &stream->call->reply;
    cake__stream_scan_t scan = cake__stream_scan_names(stream, CAKE__STREAM_CONSUMERS, group->number);
    begin_named_map(stream->call, 7, group->name);
    reply_progress_fields(stream, group);
    reply_pending_fields(stream, group, NULL, most);
    cake__reply_text(reply, "consumers");
    cake__reply_array(reply, scan.left);
    while (cake__stream_scan_next(&scan)) {
        const cake__stream_consumer_t consumer = cake__stream_consumer_decode(group, scan.suffix, scan.value);
        begin_named_map(stream->call, 5, consumer.name);
        reply_number_field(reply, "seen-time", consumer.seen_ms);
        reply_number_field(reply, "active-time", consumer.active_ms);
        reply_pending_fields(stream, group, &consumer, most);
    }
}

/* There is no radix tree, but clients require its two fields. They show the number of blocks in the stream's index. */
static void reply_stream_fields(const cake__stream_t *stream)
{
    const cake__reply_t *reply = &stream->call->reply;
    /* Redis reports the size of its index here. The closest equivalent is the number of pages that the records fill. */
    const cake__object_t *object = cake__direct_peek(stream->call->txn, stream->key);
    const uint64_t blocks = object == NULL ? 0 : cake__object_bytes(object) / CAKE__PAGE_BYTES + 1;
    reply_number_field(reply, "length", stream->length);
    reply_number_field(reply, "radix-tree-keys", blocks);
    reply_number_field(reply, "radix-tree-nodes", blocks);
    reply_id_field(reply, "last-generated-id", stream->last_id);
    reply_id_field(reply, "max-deleted-entry-id", stream->max_deleted_id);
    reply_number_field(reply, "entries-added", cake__stream_entries_added(stream));
    reply_id_field(reply, "recorded-first-entry-id", stream->first_id);
}

static bool open_for_xinfo(cake__resp_call_t *call, cake__stream_t *stream)
{
    return cake__stream_open(call, call->argv[2], stream) && (stream->exists || cake__reject(call, "ERR no such key"));
}

/* Reads "FULL [COUNT count]". COUNT 0 means that there is no limit. */
static bool parse_full_count(cake__resp_call_t *call, uint64_t *most)
{
    int64_t count = FULL_DEFAULT_COUNT;
    const bool has_count = call->argc == 6 && cake__arg_is(call->argv[4], "count");
    if (!cake__arg_is(call->argv[3], "full") || (call->argc != 4 && !has_count))
        return cake__stream_reply_bad_options(call, "XINFO");
    if (has_count && !cake__arg_integer(call, call->argv[5], &count))
        return false;
    *most = count < 0 ? FULL_DEFAULT_COUNT : count == 0 ? UINT64_MAX : (uint64_t)count;
    return true;
}

static void run_xinfo_stream(cake__resp_call_t *call)
{
    const bool is_full = call->argc > 3;
    cake__stream_t stream;
    uint64_t most = 0;
    if (!open_for_xinfo(call, &stream) || (is_full && !parse_full_count(call, &most)))
        return;
    const cake__stream_scan_t entries = cake__stream_scan_ids(&stream, CAKE__STREAM_ENTRIES, 0, CAKE__STREAM_ALL);
    cake__stream_scan_t groups = cake__stream_scan_names(&stream, CAKE__STREAM_GROUPS, 0);
    cake__reply_map(&call->reply, is_full ? 9 : 10);
    reply_stream_fields(&stream);
    if (!is_full) {
        reply_number_field(&call->reply, "groups", groups.left);
        reply_entry_field("first-entry", entries);
        reply_entry_field("last-entry",
                          cake__stream_scan_ids_descending(&stream, CAKE__STREAM_ENTRIES, 0, CAKE__STREAM_ALL));
        return;
    }
    cake__reply_text(&call->reply, "entries");
    cake__stream_reply_entries(entries, most);
    cake__reply_text(&call->reply, "groups");
    cake__reply_array(&call->reply, groups.left);
    while (cake__stream_scan_next(&groups)) {
        const cake__stream_group_t group = cake__stream_group_decode(groups.suffix, groups.value);
        reply_full_group(&stream, &group, most);
    }
}

/* ---- XINFO GROUPS and XINFO CONSUMERS ---------------------------------------------------------------------------- */

static void run_xinfo_groups(cake__resp_call_t *call)
{
    cake__stream_t stream;
    if (!open_for_xinfo(call, &stream))
        return;
    cake__stream_scan_t scan = cake__stream_scan_names(&stream, CAKE__STREAM_GROUPS, 0);
    cake__reply_array(&call->reply, scan.left);
    while (cake__stream_scan_next(&scan)) {
        const cake__stream_group_t group = cake__stream_group_decode(scan.suffix, scan.value);
        begin_named_map(call, 6, group.name);
        reply_number_field(&call->reply, "consumers",
                           cake__stream_scan_names(&stream, CAKE__STREAM_CONSUMERS, group.number).left);
        reply_number_field(&call->reply, "pending",
                           cake__stream_scan_ids(&stream, CAKE__STREAM_PENDING, group.number, CAKE__STREAM_ALL).left);
        reply_progress_fields(&stream, &group);
    }
}

static void run_xinfo_consumers(cake__resp_call_t *call)
{
    cake__stream_t stream;
    cake__stream_group_t group;
    if (!open_for_xinfo(call, &stream))
        return;
    if (!cake__stream_group_find(&stream, call->argv[3], &group)) {
        (void)cake__stream_reply_no_group(&stream, call->argv[3]);
        return;
    }
    cake__stream_scan_t scan = cake__stream_scan_names(&stream, CAKE__STREAM_CONSUMERS, group.number);
    cake__reply_array(&call->reply, scan.left);
    while (cake__stream_scan_next(&scan)) {
        const cake__stream_consumer_t consumer = cake__stream_consumer_decode(&group, scan.suffix, scan.value);
        const bool was_active = consumer.active_ms != CAKE__STREAM_UNKNOWN;
        begin_named_map(call, 4, consumer.name);
        reply_number_field(&call->reply, "pending",
                           cake__stream_scan_ids(&stream, CAKE__STREAM_OWNED, consumer.number, CAKE__STREAM_ALL).left);
        reply_number_field(&call->reply, "idle", (uint64_t)cake__stream_ms_since(&stream, consumer.seen_ms));
        reply_number_field(&call->reply, "inactive",
                           was_active ? (uint64_t)cake__stream_ms_since(&stream, consumer.active_ms)
                                      : CAKE__STREAM_UNKNOWN);
    }
}

/* ---- Rows -------------------------------------------------------------------------------------------------------- */

#define TRIMMING "(MAXLEN|MINID) [=|~] threshold [LIMIT count]"
#define POLICY   "[KEEPREF|DELREF|ACKED]"

/* clang-format off */
static const cake__command_t xgroup_subcommands[] = {
    {"create", run_xgroup_create, -5, CMD_WRITE, GROUP_STREAM, {KEY(2, KEY_RW | KEY_INSERT)},
     "key group (id|$) [MKSTREAM] [ENTRIESREAD count]", "Creates a group."},
    {"createconsumer", run_xgroup_createconsumer, 5, CMD_WRITE, GROUP_STREAM, {KEY(2, KEY_RW | KEY_INSERT)},
     "key group consumer", "Adds a consumer to a group."},
    {"delconsumer", run_xgroup_delconsumer, 5, CMD_WRITE, GROUP_STREAM, {KEY(2, KEY_RW | KEY_DELETE)},
     "key group consumer", "Deletes a consumer and its pending entries."},
    {"destroy", run_xgroup_destroy, 4, CMD_WRITE, GROUP_STREAM, {KEY(2, KEY_RW | KEY_DELETE)},
     "key group", "Deletes a group."},
    {"setid", run_xgroup_setid, -5, CMD_WRITE, GROUP_STREAM, {KEY(2, KEY_RW | KEY_UPDATE)},
     "key group (id|$) [ENTRIESREAD count]", "Changes where a group continues to read."},
    HELP_SUBCOMMAND(GROUP_STREAM),
    {NULL},
};

static const cake__command_t xinfo_subcommands[] = {
    {"consumers", run_xinfo_consumers, 4, CMD_READONLY, GROUP_STREAM, {KEY(2, KEY_RO | KEY_ACCESS)},
     "key group", "Describes the consumers of a group."},
    {"groups", run_xinfo_groups, 3, CMD_READONLY, GROUP_STREAM, {KEY(2, KEY_RO | KEY_ACCESS)},
     "key", "Describes the groups of a stream."},
    {"stream", run_xinfo_stream, -3, CMD_READONLY, GROUP_STREAM, {KEY(2, KEY_RO | KEY_ACCESS)},
     "key [FULL [COUNT count]]", "Describes a stream."},
    HELP_SUBCOMMAND(GROUP_STREAM),
    {NULL},
};

const cake__command_t cake__stream_commands[] = {
    {"xack", run_xack, -4, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_DATASET, GROUP_STREAM,
     {KEY(1, KEY_RW | KEY_UPDATE)}, "key group id...", "Acknowledges pending entries."},
    {"xackdel", cake__run_xdelex, -6, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_DATASET, GROUP_STREAM,
     {KEY(1, KEY_RW | KEY_UPDATE | KEY_DELETE)}, "key group " POLICY " IDS numids id...",
     "Acknowledges pending entries, and deletes them.", .variant = CAKE__STREAM_ACKNOWLEDGES},
    {"xadd", run_xadd, -5, CMD_WRITE | CMD_FAST | CMD_DATASET, GROUP_STREAM, {KEY(1, KEY_RW | KEY_UPDATE)},
     "key [NOMKSTREAM] " POLICY " [" TRIMMING "] (*|id) (field value)...", "Appends an entry."},
    {"xautoclaim", run_xautoclaim, -6, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_DATASET, GROUP_STREAM,
     {KEY(1, KEY_RW | KEY_DELETE)},
     "key group consumer min-idle-ms first-id [COUNT count] [JUSTID]",
     "Finds idle pending entries, and gives them to a consumer."},
    {"xclaim", run_xclaim, -6, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_DATASET, GROUP_STREAM,
     {KEY(1, KEY_RW | KEY_UPDATE)},
     "key group consumer min-idle-ms id... [IDLE milliseconds] [TIME unix-milliseconds] [RETRYCOUNT count] "
     "[FORCE] [JUSTID] [LASTID id]", "Gives pending entries to a consumer.", .refine_flags = refine_xclaim},
    {"xdel", cake__run_xdel, -3, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_DATASET, GROUP_STREAM,
     {KEY(1, KEY_RW | KEY_DELETE)}, "key id...", "Deletes entries."},
    {"xdelex", cake__run_xdelex, -5, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_DATASET, GROUP_STREAM,
     {KEY(1, KEY_RW | KEY_DELETE)}, "key " POLICY " IDS numids id...",
     "Deletes entries, and considers the groups that still need them."},
    {"xgroup", cake__run_subcommand, -2, CMD_WRITE | CMD_DATASET, GROUP_STREAM, {KEY(2, 0)},
     "", "Manages consumer groups.", .subcommands = xgroup_subcommands},
    {"xinfo", cake__run_subcommand, -2, CMD_READONLY | CMD_DATASET, GROUP_STREAM, {KEY(2, 0)},
     "", "Inspects streams.", .subcommands = xinfo_subcommands},
    {"xlen", run_xlen, 2, CMD_READONLY | CMD_FAST | CMD_DATASET, GROUP_STREAM, {KEY(1, KEY_RO)},
     "key", "Counts the entries."},
    {"xpending", run_xpending, -3, CMD_READONLY | CMD_DATASET, GROUP_STREAM, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key group [[IDLE min-idle-ms] first-id last-id count [consumer]]",
     "Lists the entries that a group has not acknowledged."},
    {"xrange", run_xrange, -4, CMD_READONLY | CMD_DATASET, GROUP_STREAM, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key first-id last-id [COUNT count]", "Reads the entries between two IDs."},
    {"xread", run_xread, -4, CMD_READONLY | CMD_DATASET, GROUP_STREAM, {KEYS_AFTER("STREAMS", 1, KEY_RO | KEY_ACCESS)},
     "[COUNT count] [BLOCK milliseconds] STREAMS key... id...", "Reads the entries after an ID.",
     .categories = ACL_STREAM | ACL_BLOCKING, .refine_flags = refine_xread, .find_key = find_stream_key,
     .describe_wait = describe_xread_wait,
     .narrow_excerpt = narrow_xread},
    {"xreadgroup", run_xread, -7, CMD_WRITE | CMD_ALLOW_OOM | CMD_DATASET, GROUP_STREAM,
     {KEYS_AFTER("STREAMS", 4, KEY_RO | KEY_ACCESS)},
     "GROUP group consumer [COUNT count] [BLOCK milliseconds] [NOACK] STREAMS key... id...",
     "Reads entries as a consumer of a group.", .categories = ACL_STREAM | ACL_BLOCKING, .refine_flags = refine_xread,
     .find_key = find_stream_key, .describe_wait = describe_xread_wait,
     .narrow_excerpt = narrow_xread},
    {"xrevrange", run_xrange, -4, CMD_READONLY | CMD_DATASET, GROUP_STREAM, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key last-id first-id [COUNT count]", "Works like XRANGE in reverse order.", .variant = DESCENDING},
    {"xsetid", run_xsetid, -3, CMD_WRITE | CMD_FAST | CMD_DATASET, GROUP_STREAM, {KEY(1, KEY_RW | KEY_UPDATE)},
     "key last-id [ENTRIESADDED count] [MAXDELETEDID id]", "Changes the last ID of a stream."},
    {"xtrim", run_xtrim, -4, CMD_WRITE | CMD_ALLOW_OOM | CMD_DATASET, GROUP_STREAM, {KEY(1, KEY_RW | KEY_DELETE)},
     "key " TRIMMING " " POLICY, "Deletes the oldest entries."},
    {NULL},
};
/* clang-format on */
