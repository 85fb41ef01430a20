#include "resp/scripts/function_stats.h"

#include <stdio.h>

/* The names of libraries and functions are ASCII, so they all sort before `end`. */
static uint64_t count_records(const cake__dataset_t *dataset, const char *prefix, const char *end)
{
    const cake__order_t *names = &dataset->dbs[CAKE__DATASET_META]->by_name;
    return cake__name_rank(names, cake__slice_str(end)) - cake__name_rank(names, cake__slice_str(prefix));
}

void cake__function_stats_count(const cake__dataset_t *dataset, cake__function_stats_t *stats)
{
    stats->libraries = count_records(dataset, CAKE__LIBRARY_PREFIX, CAKE__LIBRARY_PREFIX "\xff");
    stats->functions = count_records(dataset, CAKE__FUNCTION_PREFIX, CAKE__FUNCTION_PREFIX "\xff");
}

static void reply_running(const cake__reply_t *reply, const cake__function_stats_t *stats)
{
    cake__reply_map(reply, 3);
    cake__reply_text(reply, "name");
    cake__reply_text(reply, stats->running);
    cake__reply_text(reply, "command");
    cake__reply_array(reply, 2);
    cake__reply_text(reply, stats->is_read_only ? "fcall_ro" : "fcall");
    cake__reply_text(reply, stats->running);
    cake__reply_text(reply, "duration_ms");
    cake__reply_integer(reply, (int64_t)stats->duration_ms);
}

void cake__function_stats_reply(const cake__reply_t *reply, const cake__function_stats_t *stats)
{
    cake__reply_map(reply, 2);
    cake__reply_text(reply, "running_script");
    if (stats->running[0] == '\0')
        cake__reply_null(reply);
    else
        reply_running(reply, stats);
    cake__reply_text(reply, "engines");
    cake__reply_map(reply, 1);
    cake__reply_text(reply, "LUA");
    cake__reply_map(reply, 2);
    cake__reply_text(reply, "libraries_count");
    cake__reply_integer(reply, (int64_t)stats->libraries);
    cake__reply_text(reply, "functions_count");
    cake__reply_integer(reply, (int64_t)stats->functions);
}

void cake__function_stats_encode(const cake__function_stats_t *stats, cake__buf_t *out)
{
    cake__put_varint(out, stats->libraries);
    cake__put_varint(out, stats->functions);
    cake__put_varint(out, stats->duration_ms);
    cake__put_u8(out, stats->is_read_only);
    cake__put_string(out, cake__slice_str(stats->running));
}

void cake__function_stats_decode(cake__reader_t *reader, cake__function_stats_t *out)
{
    out->libraries = cake__get_varint(reader);
    out->functions = cake__get_varint(reader);
    out->duration_ms = cake__get_varint(reader);
    out->is_read_only = cake__get_u8(reader) != 0;
    const cake_slice_t name = cake__get_string(reader, sizeof out->running - 1);
    (void)snprintf(out->running, sizeof out->running, "%.*s", (int)name.len,
                   name.len == 0 ? "" : (const char *)name.data);
}
