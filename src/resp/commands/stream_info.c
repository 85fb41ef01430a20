#include "resp/commands/rows.h"
#include "resp/commands/stream.h"

#define FULL_DEFAULT_COUNT 10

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
    const bool has_lag = cake__stream_group_lag(stream, group, &lag);
    reply_id_field(reply, "last-delivered-id", group->delivered_id);
    reply_optional_field(reply, "entries-read", group->entries_read != CAKE__STREAM_UNKNOWN,
                         (int64_t)group->entries_read);
    reply_optional_field(reply, "lag", has_lag, lag);
}

/* ---- XINFO STREAM ------------------------------------------------------------------------------------------------ */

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

/* XINFO STREAM key [FULL [COUNT count]] */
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

/* XINFO GROUPS key */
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

/* XINFO CONSUMERS key group */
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

static void run_xinfo(cake__resp_call_t *call)
{
    static const cake__subcommand_t rows[] = {
        {"consumers", run_xinfo_consumers, 4, false},
        {"groups", run_xinfo_groups, 3, false},
        {"stream", run_xinfo_stream, -3, false},
        {NULL},
    };
    cake__run_subcommand(call, "xinfo", rows);
}

const cake__command_t cake__stream_info_rows[] = {
    {"xinfo", run_xinfo, -2, READS | CAKE__COMMAND_CONTAINER, 2, 2, 1},
    {NULL},
};
