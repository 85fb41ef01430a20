/* export.c: a keyspace as lines of JSON, which import takes: documents, then collections and counters. */
#include "client/client.h"
#include "common/text.h"
#include "migration/rdb_commands.h"
#include "migration/register_copy.h"

#include <string.h>

#define CONSISTENT_ROOT "/consistent/"

static const flag_t export_flags[] = {
    {"prefix", "P", "Exports only the keys that start with this prefix."},
    {"registers", NULL, "Exports the registers of the keyspace instead of its documents, counters and collections."},
    {"format", "FORMAT",
     "Sets the output format: ndjson, rdb or valkey. Redis 7.0 or later and Valkey load the format rdb. If hash fields "
     "have TTLs, use rdb for Redis 7.4 or later, and valkey for Valkey 9 or later. Default: ndjson."},
    {"db", "N", "Exports only database N to the RDB file. Default: all databases."},
    {"consistency", "LEVEL",
     "Sets the consistency level of the reads. With quorum, the export fails unless it has every write that a quorum "
     "has acknowledged. With none, it reads any reachable copy. An RDB file allows only these two. Default: quorum."},
    CLIENT_FLAGS,
    REDIS_PORT_FLAGS,
    {NULL, NULL, NULL},
};

typedef struct lines_export {
    const args_t *args;
    client_t *client;
    const char *level; /* The level is NULL once the node has turned out to be older than version 0.5.0. */
    uint64_t bytes;
    bool is_in_line;
} lines_export_t;

/* The node sends empty lines while it skips records, and the output omits those lines. */
static int count_and_print(void *arg, const char *data, size_t len)
{
    lines_export_t *export = arg;
    int err = 0;
    for (const char *end = data + len; err == 0 && data < end;) {
        while (!export->is_in_line && data < end && *data == '\n')
            data++;
        const char *stop = data;
        while (stop < end && (export->is_in_line || *stop != '\n')) {
            const char *newline = memchr(stop, '\n', (size_t)(end - stop));
            export->is_in_line = newline == NULL;
            stop = newline == NULL ? end : newline + 1;
        }
        export->bytes += (uint64_t)(stop - data);
        err = client_print(NULL, data, (size_t)(stop - data));
        data = stop;
    }
    return err;
}

/* A keyspace without documents and a mistyped one look the same: only the list of keyspaces tells. */
static int check_name(const args_t *args, bool has_registers)
{
    text_t path = TEXT_INIT(0);
    response_t response;
    text_add(&path, "/kv");
    int status = client_ask(args, "GET", &path, NULL, NULL, NULL, &response);
    json_t *root = status != 0 ? NULL : json_loadb(response.body.data, response.body.len, 0, NULL), *entry;
    bool is_known = status != 0;
    size_t i;
    json_array_foreach(json_object_get(root, "keyspaces"), i, entry)
    {
        const char *name = json_string_value(json_object_get(entry, "name"));
        is_known = is_known || (name != NULL && strcmp(name, args->operands[0]) == 0);
    }
    json_decref(root);
    response_free(&response);
    text_free(&path);
    if (!is_known && has_registers)
        return fail(args, EXIT_NOT_FOUND, "keyspace \"%s\" has only registers; --registers exports them",
                    args->operands[0]);
    return is_known ? status
                    : fail(args, EXIT_NOT_FOUND,
                           "keyspace \"%s\" does not exist; run \"datacake keyspaces\" for a list", args->operands[0]);
}

static void add_path(text_t *path, const args_t *args, const char *root, const char *query)
{
    const char *prefix = args_value(args, "prefix", NULL);
    text_add(path, root);
    percent_encode(path, args->operands[0], strlen(args->operands[0]));
    text_add(path, query);
    if (prefix != NULL) {
        text_add(path, *query == 0 ? "?prefix=" : "&prefix=");
        percent_encode(path, prefix, strlen(prefix));
    }
}

/* A stream that breaks cannot say why. If a shard has failed, a short listing fails too, and names the shard. */
static int explain_break(const args_t *args, client_t *client)
{
    text_t path = TEXT_INIT(0);
    response_t response = {0};
    add_path(&path, args, "/kv/", "?limit=1");
    const int err =
        path.failed ? CAKE_ENOMEM : client_request(client, "GET", path.data, NULL, 0, NULL, NULL, &response);
    const int status = err != 0 || response.status != 200
                           ? client_fail(args, client, err, &response)
                           : fail(args, EXIT_UNREACHABLE, "the export was interrupted; run the command again");
    response_free(&response);
    text_free(&path);
    return status;
}

static int request_listing(lines_export_t *export, const char *root, const char *query, client_body_fn take,
                           response_t *response)
{
    text_t path = TEXT_INIT(0);
    add_path(&path, export->args, root, query);
    if (export->level != NULL && strcmp(root, CONSISTENT_ROOT) != 0)
        text_printf(&path, "%cconsistency=%s", *query == 0 && !args_has(export->args, "prefix") ? '?' : '&',
                    export->level);
    if (export->level != NULL && strcmp(root, "/kv/") == 0)
        text_add(&path, "&export=1");
    *response = (response_t){0};
    const int err =
        path.failed ? CAKE_ENOMEM : client_request(export->client, "GET", path.data, NULL, 0, take, export, response);
    text_free(&path);
    return err;
}

static bool rejects_parameter(const response_t *response)
{
    return response->status == 400 && response->body.data != NULL &&
           strstr(response->body.data, "unknown query parameter") != NULL;
}

/* A node of an older version may lack the path. *has_path then becomes false. */
static int print_all(lines_export_t *export, const char *root, bool *has_path)
{
    const args_t *args = export->args;
    client_t *client = export->client;
    const char *query = strcmp(root, CONSISTENT_ROOT) == 0 ? "?export=1" : "?values=1";
    response_t response;
    int err = request_listing(export, root, query, count_and_print, &response);
    if (err == 0 && export->level != NULL && rejects_parameter(&response)) {
        if (strcmp(export->level, "none") != 0)
            fail(args, 0, "warning: the node runs a version before 0.5.0, so the export may lack recent writes");
        export->level = NULL;
        response_free(&response);
        err = request_listing(export, root, query, count_and_print, &response);
    }
    bool is_done = err == 0 && (response.status == 200 || (response.status == 404 && strcmp(root, "/kv/") != 0));
    *has_path = is_done && response.status == 200;
    const bool is_broken = err == CAKE_ECONNECTION && response.status == 200;
    int status = is_done ? 0 : is_broken ? explain_break(args, client) : client_fail(args, client, err, &response);
    response_free(&response);
    return status;
}

/* Who takes the export for a copy has to hear that it is none. */
static int check_whole(lines_export_t *export, bool has_lists)
{
    const args_t *args = export->args;
    client_t *client = export->client;
    response_t response;
    int err = request_listing(export, "/unlisted/", has_lists ? "?without_lists=1" : "", NULL, &response);
    bool is_told = err == 0 && response.status == 200;
    int status = is_told || (err == 0 && response.status == 404) ? 0 : client_fail(args, client, err, &response);
    json_t *root = is_told ? json_loadb(response.body.data, response.body.len, 0, NULL) : NULL;
    const json_t *count = json_object_get(root, "count");
    if (is_told && !json_is_integer(count))
        status = fail(args, EXIT_OTHER, "the node's response does not say whether the export is complete");
    else if (json_integer_value(count) > 0)
        status =
            fail(args, EXIT_OTHER,
                 "the export is incomplete: it omits the Redis-only data of %lld keys (%sempty field or member "
                 "names, and keys that are empty or start with byte FF); use \"datacake backup\" for a complete copy",
                 (long long)json_integer_value(count), has_lists ? "" : "lists, ");
    json_decref(root);
    response_free(&response);
    return status;
}

static int export_lines(const args_t *args, const char *level)
{
    static const char *const roots[] = {"/kv/", "/maps/", "/sets/", "/sorted/", "/counters/"};
    bool has_path = false;
    lines_export_t export = {.args = args, .level = level};
    int status = client_from_args(args, &export.client);
    if (status == 0)
        status = print_all(&export, CONSISTENT_ROOT, &has_path);
    if (has_path) { /* The keyspace is that of a consistent database, whose listing has all types. */
        client_close(export.client);
        return status;
    }
    for (size_t i = 0; i < sizeof(roots) / sizeof(roots[0]) && status == 0; i++)
        status = print_all(&export, roots[i], &has_path);
    if (status == 0)
        status = print_all(&export, "/lists/", &has_path);
    if (status == 0)
        status = check_whole(&export, has_path);
    client_close(export.client);
    const bool has_registers = status == 0 && register_copy_finds_any(args, args->operands[0]);
    if (status == 0 && export.bytes == 0)
        status = check_name(args, has_registers);
    if (status == 0 && has_registers)
        fail(args, 0, "warning: the export omits the registers of keyspace \"%s\"; --registers exports them",
             args->operands[0]);
    return status;
}

static int run_export(const args_t *args)
{
    static const char *const rdb_flags[] = {"db", "redis", "redis-ca", "redis-user", "redis-password", NULL};
    const char *format = args_value(args, "format", "ndjson"), *level = args_value(args, "consistency", "quorum");
    const bool is_rdb = strcmp(format, "rdb") == 0 || strcmp(format, "valkey") == 0;
    cake_consistency_t parsed;
    if (cake_consistency_parse(level, &parsed) != 0)
        return fail(args, EXIT_USAGE,
                    "--consistency must be none, one, two, three, quorum, local_quorum, each_quorum or all, not \"%s\"",
                    level);
    if (is_rdb && parsed != CAKE_QUORUM && parsed != CAKE_NONE)
        return fail(args, EXIT_USAGE, "--consistency must be quorum or none for an RDB file, not \"%s\"", level);
    if (args_has(args, "registers") && (strcmp(format, "ndjson") != 0 || strcmp(level, "quorum") != 0))
        return fail(args, EXIT_USAGE,
                    "registers are read from a quorum, as JSON lines; omit --format and --consistency");
    if (is_rdb)
        return export_rdb_run(args, strcmp(format, "valkey") == 0, strcmp(level, "quorum") == 0);
    if (strcmp(format, "ndjson") != 0)
        return fail(args, EXIT_USAGE, "--format must be ndjson, rdb or valkey, not \"%s\"", format);
    if (args->operand_count == 0)
        return fail(
            args, EXIT_USAGE,
            "too few arguments; usage: datacake export KEYSPACE [flags], or datacake export --format rdb [flags]");
    if (flags_reject(args, rdb_flags, "without --format rdb") != 0)
        return EXIT_USAGE;
    return args_has(args, "registers") ? register_copy_export(args, args->operands[0], args_value(args, "prefix", ""))
                                       : export_lines(args, level);
}

const command_t export_command = {
    .name = "export",
    .operands = "[KEYSPACE]",
    .least = 0,
    .most = 1,
    .summary = "print a keyspace as JSON lines, or the Redis databases as an RDB file",
    .details = "The command import reads both formats. For an RDB file, omit KEYSPACE. The keys are read through\n"
               "the Redis port (--redis). An export is not a point-in-time view, so stop the writers first.",
    .flags = export_flags,
    .run = run_export,
};
