#include "resp/commands/rows.h"
#include "resp/commands/stream.h"

/* ---- Lag --------------------------------------------------------------------------------------------------------- */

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

void cake__stream_group_advance(const cake__stream_t *stream, cake__stream_group_t *group, cake__stream_id_t id)
{
    group->entries_read = has_valid_counter(stream, group) ? group->entries_read + 1 : count_added_through(stream, id);
    group->delivered_id = id;
}

bool cake__stream_group_lag(const cake__stream_t *stream, const cake__stream_group_t *group, int64_t *lag)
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

/* XGROUP CREATE key group id|$ [MKSTREAM] [ENTRIESREAD count] */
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

/* XGROUP SETID key group id|$|-|+ [ENTRIESREAD count] */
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

/* XGROUP DESTROY key group */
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

/* XGROUP CREATECONSUMER key group consumer */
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

/* XGROUP DELCONSUMER key group consumer */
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

static void run_xgroup(cake__resp_call_t *call)
{
    static const cake__subcommand_t rows[] = {
        {"create", run_xgroup_create, -5, false},
        {"createconsumer", run_xgroup_createconsumer, 5, false},
        {"delconsumer", run_xgroup_delconsumer, 5, false},
        {"destroy", run_xgroup_destroy, 4, false},
        {"setid", run_xgroup_setid, -5, false},
        {NULL},
    };
    cake__run_subcommand(call, "xgroup", rows);
}

const cake__command_t cake__stream_group_rows[] = {
    {"xgroup", run_xgroup, -2, WRITES | CAKE__COMMAND_CONTAINER, 2, 2, 1},
    {NULL},
};
