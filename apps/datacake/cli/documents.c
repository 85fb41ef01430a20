/* documents.c: put, get, del, ls, keyspaces, watch, count: one document or counter, or what a keyspace holds. */
#include "client/ask.h"
#include "cli/consistent.h"
#include "cli/import.h"
#include "common/lines.h"
#include "migration/register_copy.h"

#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <datacake/key.h>
#include <datacake/store.h>

#define STDIN_MAX (UINT64_C(48) << 20) /* more than any node takes: --max-value-mib */

#define ESCAPED_FLAG                                                                                                   \
    {                                                                                                                  \
        "escaped", NULL, "Interprets the escapes \\t, \\n, \\r, \\\\ and \\xHH in keys, as ls prints them."            \
    }

#define LEVEL_FLAG                                                                                                     \
    {                                                                                                                  \
        "consistency", "LEVEL",                                                                                        \
            "Sets the consistency level of the write: none, one, two, three, quorum, local_quorum, each_quorum or "    \
            "all. Default: quorum."                                                                                    \
    }

#define READ_LEVEL_FLAG                                                                                                \
    {                                                                                                                  \
        "consistency", "LEVEL",                                                                                        \
            "Reads from as many replicas as this consistency level requires: none, one, two, three, quorum, "          \
            "local_quorum, "                                                                                           \
            "each_quorum or all. Default: only the serving replica's copy is read."                                    \
    }

#define COLLECTION_FLAGS                                                                                               \
    {"map", "KEY", "Operates on the fields of the map with this key, instead of on documents."},                       \
        {"set", "KEY", "Operates on the members of the set with this key, instead of on documents."},                  \
    {                                                                                                                  \
        "sorted", "KEY",                                                                                               \
            "Operates on the members of the sorted set with this key, instead of on documents. The value of a member " \
            "is its score."                                                                                            \
    }

static const flag_t write_flags[] = {
    COLLECTION_FLAGS, TTL_FLAG,     LEVEL_FLAG,         {"json", NULL, "Prints the node's JSON response."},
    ESCAPED_FLAG,     CLIENT_FLAGS, {NULL, NULL, NULL},
};
static const flag_t expire_flags[] = {
    COLLECTION_FLAGS, LEVEL_FLAG,   {"json", NULL, "Prints the node's JSON response."},
    ESCAPED_FLAG,     CLIENT_FLAGS, {NULL, NULL, NULL},
};
static const flag_t drop_flags[] = {
    {"db", "N", "Deletes the keys of this Redis database, like FLUSHDB."},
    {"registers", NULL, "Deletes the registers of the keyspace one by one, instead of its other contents."},
    COLLECTION_FLAGS,
    ESCAPED_FLAG,
    LEVEL_FLAG,
    {"json", NULL, "Prints the node's JSON response."},
    CLIENT_FLAGS,
    {NULL, NULL, NULL},
};
static const flag_t delete_flags[] = {
    {"from", "FILE", "Deletes the keys listed in this file, one per line. Use - for standard input."},
    COLLECTION_FLAGS,
    ESCAPED_FLAG,
    IMPORT_FLAGS,
    CLIENT_FLAGS,
    {NULL, NULL, NULL},
};
static const flag_t read_flags[] = {
    READ_LEVEL_FLAG, COLLECTION_FLAGS, ESCAPED_FLAG, CLIENT_FLAGS, {NULL, NULL, NULL},
};
static const flag_t list_flags[] = {
    COLLECTION_FLAGS,
    ESCAPED_FLAG,
    {"prefix", "P", "Lists only the keys that start with this prefix."},
    {"after", "KEY", "Lists only the keys that sort after KEY. Write KEY exactly as the listing printed it."},
    {"limit", "N", "Lists at most N keys. Default: no limit."},
    {"values", NULL, "Includes the values. Implies --json."},
    {"kind", "KIND",
     "Lists the keys of another data type instead of documents: counters, maps, sets, sorted or lists."},
    {"json", NULL, "Prints one JSON object per line."},
    READ_LEVEL_FLAG,
    CLIENT_FLAGS,
    {NULL, NULL, NULL},
};
static const flag_t keyspace_flags[] = {
    {"json", NULL, "Prints the node's JSON response."},
    CLIENT_FLAGS,
    {NULL, NULL, NULL},
};
static const flag_t watch_flags[] = {
    {"values", NULL, "Includes the new value in each event."},
    {"after", "ID",
     "Resumes from the watch position that an earlier watch printed when its stream ended. An empty position ('') "
     "first prints all existing documents. Default: only new changes are printed."},
    {"by-shard", NULL, "Gives each shard its own position and its own resets."},
    {"local", NULL, "Watches only the shards of the node, and reports when it gains or loses one. Implies --by-shard."},
    CLIENT_FLAGS,
    {NULL, NULL, NULL},
};

static const flag_t count_flags[] = {
    {"add", "N", "Adds the integer N, which may be negative."},
    {"set", "N", "Sets the counter to N. Concurrent increments on other nodes are added on top of N."},
    {"delete", NULL, "Deletes the counter."},
    {"ttl", "TIME", "Sets the TTL of the counter, in seconds or with a unit (30m, 12h, 7d)."},
    {"consistency", "LEVEL",
     "Sets the consistency level: none, one, two, three, quorum, local_quorum, each_quorum or all. Default: quorum for "
     "a write, and none for a read."},
    ESCAPED_FLAG,
    CLIENT_FLAGS,
    {NULL, NULL, NULL},
};

static void make_path(text_t *path, const char *root, const char *keyspace)
{
    text_add(path, root);
    percent_encode(path, keyspace, strlen(keyspace));
}

/* The bytes that a key on the command line stands for. */
static text_t read_key(const args_t *args, const char *given)
{
    text_t key = TEXT_INIT(0);
    if (args_has(args, "escaped"))
        line_unescape(&key, given, strlen(given));
    else
        text_add(&key, given);
    return key;
}

static void add_key(const args_t *args, text_t *path, const char *given)
{
    text_t key = read_key(args, given);
    text_add(path, "/");
    percent_encode(path, key.data, key.len);
    path->failed = path->failed || key.failed;
    text_free(&key);
}

/* Where the fields or members are that the command is about. False: it is about documents. */
static bool find_collection(const args_t *args, const char **root, const char **key)
{
    static const char *const kinds[][2] = {{"map", "/maps/"}, {"set", "/sets/"}, {"sorted", "/sorted/"}};
    *key = NULL;
    *root = "/kv/";
    for (size_t i = 0; i < sizeof(kinds) / sizeof(kinds[0]) && *key == NULL; i++) {
        *key = args_value(args, kinds[i][0], NULL);
        *root = *key != NULL ? kinds[i][1] : *root;
    }
    return *key != NULL;
}

static void make_place(const args_t *args, text_t *path)
{
    const char *root, *key;
    bool is_collection = find_collection(args, &root, &key);
    make_path(path, root, args->operands[0]);
    if (is_collection)
        add_key(args, path, key);
}

/* The same with a key, if one is given. */
static void make_key_path(const args_t *args, text_t *path)
{
    make_place(args, path);
    if (args->operand_count > 1)
        add_key(args, path, args->operands[1]);
}

static int add_level(const args_t *args, text_t *path)
{
    const char *level = args_value(args, "consistency", NULL);
    cake_consistency_t parsed;
    if (level == NULL)
        return 0;
    if (cake_consistency_parse(level, &parsed) != 0)
        return fail(args, EXIT_USAGE,
                    "--consistency must be none, one, two, three, quorum, local_quorum, each_quorum or all, not \"%s\"",
                    level);
    text_printf(path, "?consistency=%s", level);
    return 0;
}

static int check_names(const args_t *args)
{
    size_t keyspace_len = strlen(args->operands[0]);
    text_t key = args->operand_count > 1 ? read_key(args, args->operands[1]) : TEXT_INIT(0);
    size_t key_len = args->operand_count > 1 ? key.len : 1;
    text_free(&key);
    if (keyspace_len == 0 || keyspace_len > CAKE_KEYSPACE_NAME_MAX || !is_utf8_name(args->operands[0], keyspace_len))
        return fail(args, EXIT_USAGE, "a keyspace name must be 1 to %u bytes of UTF-8 without control characters",
                    CAKE_KEYSPACE_NAME_MAX);
    if (key_len == 0 || key_len > CAKE_KEY_MAX)
        return fail(args, EXIT_USAGE, "a key must be 1 to %u bytes long", CAKE_KEY_MAX);
    return 0;
}

/* For commands that take COLLECTION_FLAGS. */
static int check_place(const args_t *args)
{
    const char *root, *key;
    if (args_has(args, "map") + args_has(args, "set") + args_has(args, "sorted") > 1)
        return fail(args, EXIT_USAGE, "--map, --set and --sorted cannot be used together");
    if (find_collection(args, &root, &key) && *key == '\0')
        return fail(args, EXIT_USAGE, "the key of a map or set must have at least one byte");
    return check_names(args);
}

/* ttl: for the query; NULL: none. */
static int write_request(const args_t *args, const char *method, const text_t *value, const char *ttl)
{
    text_t path = TEXT_INIT(0);
    response_t response = {0};
    make_key_path(args, &path);
    int status = add_level(args, &path);
    if (ttl != NULL)
        text_printf(&path, "%cttl=%s", args_has(args, "consistency") ? '&' : '?', ttl);
    if (status == 0)
        status = ask_for_keys(args, method, &path, value, NULL, NULL, &response);
    if (status == 0 && args_has(args, "json"))
        client_print(NULL, response.body.data, response.body.len);
    else if (status == 0 && response.stamp[0] == '\0')
        print_key_version(&response);
    else if (status == 0)
        printf("%s\n", response.stamp);
    response_free(&response);
    text_free(&path);
    return status;
}

static int run_put(const args_t *args)
{
    text_t value = TEXT_INIT(STDIN_MAX);
    uint64_t ttl_s = 0;
    char ttl[24];
    int status = check_place(args);
    if (status == 0)
        status = client_ttl(args, &ttl_s);
    snprintf(ttl, sizeof(ttl), "%llu", (unsigned long long)ttl_s);
    if (status != 0)
        return status;
    if (args_has(args, "set"))
        status = args->operand_count < 3
                     ? 0
                     : fail(args, EXIT_USAGE, "members of a set have no value; omit the VALUE argument");
    else if (args->operand_count < 3 || strcmp(args->operands[2], "-") == 0)
        status = client_read_stdin(args, "a document", &value);
    else
        text_add(&value, args->operands[2]);
    if (status == 0)
        status = write_request(args, "PUT", &value, ttl_s == 0 ? NULL : ttl);
    text_free(&value);
    return status;
}

static int run_expire(const args_t *args)
{
    const char *time = args->operands[args->operand_count - 1], *root, *key;
    bool is_never = strcmp(time, "never") == 0;
    uint64_t ttl_s = 0;
    char ttl[24];
    args_t place = *args;
    place.operand_count--;
    int status = check_place(&place);
    if (status == 0 && place.operand_count == 1 && !find_collection(args, &root, &key))
        status = fail(args, EXIT_USAGE,
                      "a KEY is required; to set the TTL of a whole collection, use --map, --set or --sorted");
    if (status == 0 && !is_never && cake__flag_read_number("ttl", time, 1, CAKE_TTL_MAX_MS / 1000, &ttl_s) != 0)
        status =
            fail(args, EXIT_USAGE,
                 "TIME must be a number of seconds, a duration such as 30m, 12h or 7d, or never, not \"%s\"", time);
    snprintf(ttl, sizeof(ttl), "%llu", (unsigned long long)ttl_s);
    return status != 0 ? status : write_request(&place, "PATCH", NULL, is_never ? "none" : ttl);
}

static int run_drop(const args_t *args)
{
    const char *root, *key;
    const bool is_database = args_has(args, "db"), is_registers = args_has(args, "registers");
    const bool is_collection = find_collection(args, &root, &key);
    if (is_database == (args->operand_count == 1))
        return fail(args, EXIT_USAGE, "specify either a KEYSPACE or --db N, but not both");
    if (is_database + is_registers + (is_collection || args_has(args, "consistency")) > 1)
        return fail(args, EXIT_USAGE,
                    "--db and --registers cannot be used together, or with --map, --set, --sorted or --consistency");
    if (is_database)
        return drop_database(args);
    int status = check_place(args);
    if (status == 0 && is_registers)
        return register_copy_drop(args, args->operands[0]);
    status = status != 0 ? status : write_request(args, "DELETE", NULL, NULL);
    if (status == 0 && !is_collection && register_copy_finds_any(args, args->operands[0]))
        fail(args, 0, "warning: the registers of keyspace \"%s\" remain; add --registers to delete them",
             args->operands[0]);
    return status;
}

static int run_del(const args_t *args)
{
    const char *file = args_value(args, "from", NULL);
    int status = check_place(args);
    if (status == 0 && (file != NULL) == (args->operand_count == 2))
        status = fail(args, EXIT_USAGE, "specify either a KEY or --from FILE, but not both");
    const char *root, *key;
    if (status == 0 && file != NULL && find_collection(args, &root, &key))
        status = fail(args, EXIT_USAGE,
                      "--from deletes only documents; specify one field or member, or use \"datacake drop\" to delete "
                      "the whole collection");
    if (status != 0)
        return status;
    return file != NULL ? import_run(args, args->operands[0], file, FORMAT_KEYS)
                        : write_request(args, "DELETE", NULL, NULL);
}

static int run_get(const args_t *args)
{
    text_t path = TEXT_INIT(0);
    response_t response = {0};
    int status = check_place(args);
    if (status == 0) {
        make_key_path(args, &path);
        status = add_level(args, &path);
    }
    if (status == 0)
        status = ask_for_keys(args, "GET", &path, NULL, client_print, NULL, &response);
    if (status == 0 && isatty(STDOUT_FILENO))
        putchar('\n');
    response_free(&response);
    text_free(&path);
    return status;
}

/* ---- listings ---------------------------------------------------------------------------------------------------- */

typedef struct line_printer {
    int (*print)(struct line_printer *printer); /* its line, which is whole */
    text_t line;
    text_t id;             /* of the last event */
    text_t next_id, event; /* of the one that is being read; what is printed of it */
    json_t *positions;     /* In a watch by shard, this object maps the number of each shard to its position. */
} line_printer_t;

static int print_lines(void *arg, const char *data, size_t len)
{
    line_printer_t *printer = arg;
    while (len > 0) {
        const char *newline = memchr(data, '\n', len);
        size_t piece = newline == NULL ? len : (size_t)(newline - data);
        text_append(&printer->line, data, piece);
        if (printer->line.failed)
            return CAKE_ENOMEM;
        if (newline != NULL) {
            int err = printer->print(printer);
            if (err != 0)
                return err;
            text_clear(&printer->line);
            piece++;
        }
        data += piece;
        len -= piece;
    }
    return 0;
}

/* With the escapes that del --from takes. */
static int print_key(line_printer_t *printer)
{
    line_t line;
    text_t out = TEXT_INIT(0);
    int err = line_parse_key(&line, printer->line.data, printer->line.len);
    if (err == CAKE_EINVAL) /* The key of a consistent database can have any length. */
        err = 0;
    if (err == 0)
        line_escape(&out, line.key);
    text_append(&out, "\n", 1);
    err = err != 0 ? err : out.failed ? CAKE_ENOMEM : client_print(NULL, out.data, out.len);
    line_free(&line);
    text_free(&out);
    return err;
}

static void add_query(text_t *path, char *separator, const char *name, const char *value)
{
    if (value == NULL)
        return;
    text_printf(path, "%c%s=", *separator, name);
    percent_encode(path, value, strlen(value));
    *separator = '&';
}

/* Keys in JSON are as they are, others with escapes. */
static void add_after(text_t *path, char *separator, const char *key, bool is_json)
{
    text_t bytes = TEXT_INIT(0);
    if (key == NULL)
        return;
    if (is_json)
        text_add(&bytes, key);
    else
        line_unescape(&bytes, key, strlen(key));
    text_printf(path, "%cafter=", *separator);
    percent_encode(path, bytes.data, bytes.len);
    *separator = '&';
    text_free(&bytes);
}

/* False: there is no such kind, or a collection is named, too. */
static bool make_listed(const args_t *args, text_t *path)
{
    static const char *const roots[] = {"/counters/", "/maps/", "/sets/", "/sorted/", "/lists/"};
    const char *kind = args_value(args, "kind", NULL), *root, *key;
    bool is_good = kind == NULL;
    if (kind == NULL)
        make_place(args, path);
    for (size_t i = 0; i < sizeof(roots) / sizeof(roots[0]) && !is_good; i++) {
        is_good = strlen(kind) == strlen(roots[i]) - 2 && strncmp(roots[i] + 1, kind, strlen(kind)) == 0;
        if (is_good)
            make_path(path, roots[i], args->operands[0]);
    }
    return is_good && (kind == NULL || !find_collection(args, &root, &key));
}

static int run_ls(const args_t *args)
{
    text_t path = TEXT_INIT(0);
    response_t response = {0};
    line_printer_t printer = {.print = print_key};
    char separator = '?';
    uint64_t limit = 0;
    bool is_json = args_has(args, "json") || args_has(args, "values");
    int status = check_place(args);
    if (status == 0)
        status = args_number(args, "limit", 1, UINT64_MAX / 2, &limit);
    if (status == 0 && !make_listed(args, &path))
        status = fail(
            args, EXIT_USAGE,
            "--kind must be counters, maps, sets, sorted or lists, and cannot be used with --map, --set or --sorted");
    if (status == 0 && args_has(args, "consistency")) {
        status = add_level(args, &path);
        separator = '&';
    }
    if (status == 0) {
        add_query(&path, &separator, "prefix", args_value(args, "prefix", NULL));
        add_after(&path, &separator, args_value(args, "after", NULL), is_json);
        add_query(&path, &separator, "limit", args_value(args, "limit", NULL));
        add_query(&path, &separator, "values", args_has(args, "values") ? "1" : NULL);
        status = ask_for_keys(args, "GET", &path, NULL, is_json ? client_print : print_lines, &printer, &response);
    }
    text_free(&printer.line);
    response_free(&response);
    text_free(&path);
    return status;
}

static void print_keyspace(const json_t *entry)
{
    printf("%-32s %12lld documents %10lld tombstones  ", text_of(entry, "name"), number_of(entry, "live"),
           number_of(entry, "tombstones"));
    if (number_of(entry, "shards") == 0)
        printf("%s\n", text_of(entry, "fingerprint"));
    else if (number_of(entry, "uncounted_shards") == 0)
        printf("sharded\n");
    else
        printf("sharded; the counts omit %lld of %lld shards, which are down\n", number_of(entry, "uncounted_shards"),
               number_of(entry, "shards"));
}

static void print_keyspaces(const response_t *response)
{
    json_t *root = json_loadb(response->body.data, response->body.len, 0, NULL), *entry;
    size_t i;
    json_array_foreach(json_object_get(root, "keyspaces"), i, entry) print_keyspace(entry);
    json_array_foreach(json_object_get(root, "consistent"), i, entry)
        printf("%-32s consistent Redis database %lld\n", json_string_value(json_object_get(entry, "name")),
               (long long)json_integer_value(json_object_get(entry, "database")));
    json_decref(root);
}

static int run_keyspaces(const args_t *args)
{
    text_t path = TEXT_INIT(0);
    response_t response;
    text_add(&path, "/kv");
    int status = client_ask(args, "GET", &path, NULL, NULL, NULL, &response);
    if (status == 0 && args_has(args, "json"))
        client_print(NULL, response.body.data, response.body.len);
    else if (status == 0)
        print_keyspaces(&response);
    response_free(&response);
    text_free(&path);
    return status;
}

/* ---- watch: each event on one line of JSON ----------------------------------------------------------------------- */

/* Returns 0 or CAKE_ENOMEM. An event without a position is the loss of its shard. */
static int note_position(line_printer_t *printer)
{
    const char *data = strchr(printer->event.data, '{');
    json_t *event = data == NULL ? NULL : json_loads(data, JSON_ALLOW_NUL, NULL);
    json_t *position = json_object_get(event, "position");
    char shard[24];
    int err = 0;
    snprintf(shard, sizeof(shard), "%lld", number_of(event, "shard"));
    if (position != NULL)
        err = json_object_set(printer->positions, shard, position);
    else if (json_object_get(event, "shard") != NULL)
        json_object_del(printer->positions, shard);
    json_decref(event);
    return err == 0 ? 0 : CAKE_ENOMEM;
}

/* Returns the positions of a comma-separated list by their shards. */
static json_t *split_positions(const char *list)
{
    json_t *positions = json_object();
    while (*list != '\0') {
        const size_t len = strcspn(list, ",");
        char shard[24];
        snprintf(shard, sizeof(shard), "%.*s", (int)strcspn(list, ":,"), list);
        json_object_set_new(positions, shard, json_stringn(list, len));
        list += len + (list[len] == ',');
    }
    return positions;
}

/* Returns the value of --after that resumes the watch. */
static const char *last_position(const args_t *args, line_printer_t *printer)
{
    for (void *at = json_object_iter(printer->positions); at != NULL;
         at = json_object_iter_next(printer->positions, at))
        text_printf(&printer->id, "%s%s", printer->id.len > 0 ? "," : "",
                    json_string_value(json_object_iter_value(at)));
    return printer->id.len > 0 ? printer->id.data : printer->positions != NULL ? "" : args_value(args, "after", "");
}

/* An event ends with an empty line: one that is cut before it comes again. */
static int print_event(line_printer_t *printer)
{
    const text_t *line = &printer->line;
    if (line->len > 7 && memcmp(line->data, "event: ", 7) == 0)
        text_printf(&printer->event, "%-6s ", line->data + 7);
    if (line->len > 6 && memcmp(line->data, "data: ", 6) == 0)
        text_printf(&printer->event, "%s\n", line->data + 6);
    if (line->len > 4 && memcmp(line->data, "id: ", 4) == 0) {
        text_clear(&printer->next_id);
        text_add(&printer->next_id, line->data + 4);
    }
    if (printer->event.failed)
        return CAKE_ENOMEM;
    if (line->len == 0 && printer->event.len > 0) {
        fwrite(printer->event.data, 1, printer->event.len, stdout);
        if (printer->positions != NULL && note_position(printer) != 0)
            return CAKE_ENOMEM;
        text_clear(&printer->event);
    }
    if (line->len == 0 && printer->next_id.len > 0) {
        text_clear(&printer->id);
        text_append(&printer->id, printer->next_id.data, printer->next_id.len);
    }
    return 0;
}

/* A comment comes every 5 s, so that | head ends the command also when nothing changes any more. */
static int print_events(void *arg, const char *data, size_t len)
{
    struct pollfd output = {.fd = STDOUT_FILENO};
    int err = print_lines(arg, data, len);
    if (err != 0)
        return err;
    bool is_written = fflush(stdout) == 0;
    if (is_written && (poll(&output, 1, 0) <= 0 || (output.revents & POLLERR) == 0))
        return 0;
    errno = is_written ? EPIPE : errno;
    end_without_reader();
    return CAKE_EIO;
}

static int run_watch(const args_t *args)
{
    text_t path = TEXT_INIT(0);
    response_t response = {0};
    line_printer_t printer = {.print = print_event};
    client_t *client = NULL;
    char separator = '?';
    int status = check_names(args);
    if (status == 0) {
        make_path(&path, "/watch/", args->operands[0]);
        add_query(&path, &separator, "after", args_value(args, "after", NULL));
        add_query(&path, &separator, "values", args_has(args, "values") ? "1" : NULL);
        add_query(&path, &separator, "by_shard", args_has(args, "by-shard") ? "1" : NULL);
        add_query(&path, &separator, "local", args_has(args, "local") ? "1" : NULL);
        if (args_has(args, "by-shard") || args_has(args, "local"))
            printer.positions = split_positions(args_value(args, "after", ""));
        status = path.failed ? fail(args, EXIT_OTHER, "out of memory") : client_from_args(args, &client);
    }
    if (status == 0) {
        int err = client_request(client, "GET", path.data, NULL, 0, print_events, &printer, &response);
        bool has_ended = response.status == 200 && (err == 0 || err == CAKE_ECONNECTION || err == CAKE_ETIMEDOUT);
        const char *last = last_position(args, &printer);
        status = has_ended ? fail(args, EXIT_UNREACHABLE,
                                  "the watch stream ended; resume it on any node with --after '%s'", last)
                           : client_fail(args, client, err, &response);
    }
    client_close(client);
    text_free(&printer.line);
    text_free(&printer.id);
    text_free(&printer.next_id);
    json_decref(printer.positions);
    text_free(&printer.event);
    response_free(&response);
    text_free(&path);
    return status;
}

/* ---- counters ---------------------------------------------------------------------------------------------------- */

static int print_value(const args_t *args, const response_t *response)
{
    json_t *answer = json_loadb(response->body.data, response->body.len, 0, NULL);
    const json_t *value = json_object_get(answer, "value");
    int status = 0;
    if (value != NULL)
        printf("%lld\n", (long long)json_integer_value(value));
    else if (!args_has(args, "delete") && !args_has(args, "ttl"))
        status = fail(args, EXIT_OTHER, "the node's response contains no value");
    json_decref(answer);
    return status;
}

static int run_count(const args_t *args)
{
    const char *add = args_value(args, "add", NULL), *set = args_value(args, "set", NULL);
    const char *level = args_value(args, "consistency", NULL);
    const char *method = add != NULL                ? "POST"
                         : set != NULL              ? "PUT"
                         : args_has(args, "delete") ? "DELETE"
                         : args_has(args, "ttl")    ? "PATCH"
                                                    : "GET";
    uint64_t ttl_s = 0;
    char ttl[24];
    text_t path = TEXT_INIT(0), body = TEXT_INIT(0);
    response_t response = {0};
    char separator = '?';
    if ((add != NULL) + (set != NULL) + args_has(args, "delete") + args_has(args, "ttl") > 1)
        return fail(args, EXIT_USAGE, "--add, --set, --delete and --ttl cannot be used together");
    int status = client_ttl(args, &ttl_s);
    if (status != 0)
        return status;
    snprintf(ttl, sizeof(ttl), "%llu", (unsigned long long)ttl_s);
    make_path(&path, "/counters/", args->operands[0]);
    add_key(args, &path, args->operands[1]);
    add_query(&path, &separator, "add", add);
    add_query(&path, &separator, "ttl", ttl_s == 0 ? NULL : ttl);
    add_query(&path, &separator, "consistency", level);
    if (set != NULL)
        text_add(&body, set);
    status = client_ask(args, method, &path, set != NULL ? &body : NULL, NULL, NULL, &response);
    if (status == 0)
        status = print_value(args, &response);
    response_free(&response);
    text_free(&body);
    text_free(&path);
    return status;
}

const command_t put_command = {
    .name = "put",
    .operands = "KEYSPACE KEY [VALUE|-]",
    .least = 2,
    .most = 3,
    .summary = "write a document, a map field or a set member",
    .details = "Reads the value from standard input if VALUE is omitted or is -. Prints the timestamp of the write.\n"
               "With --map, --set or --sorted, the KEY argument is the name of a field or member.\n"
               "In the keyspace of a consistent Redis database, writes a string and prints its version.",
    .flags = write_flags,
    .run = run_put,
};
const command_t expire_command = {
    .name = "expire",
    .operands = "KEYSPACE [KEY] TIME|never",
    .least = 2,
    .most = 3,
    .summary = "set or remove the TTL of a document or a collection",
    .details = "TIME is a number of seconds or a duration with a unit (30m, 12h, 7d), counted from now. The word\n"
               "never removes the TTL. With --map, --set or --sorted, the KEY argument is the name of a field or\n"
               "member; omit it to set the TTL of the whole collection.",
    .flags = expire_flags,
    .run = run_expire,
};
const command_t get_command = {
    .name = "get",
    .operands = "KEYSPACE KEY",
    .least = 2,
    .most = 2,
    .summary = "print the value of a document",
    .flags = read_flags,
    .run = run_get,
};
const command_t del_command = {
    .name = "del",
    .operands = "KEYSPACE KEY | KEYSPACE --from FILE",
    .least = 1,
    .most = 2,
    .summary = "delete a document, or all documents whose keys are listed in a file",
    .details = "The delete is replicated even if this node does not have the document, because other nodes may have\n"
               "it. The flags --skip, --encoding, --workers and --progress apply only with --from.",
    .flags = delete_flags,
    .run = run_del,
};
const command_t drop_command = {
    .name = "drop",
    .operands = "KEYSPACE | --db N",
    .most = 1,
    .summary = "delete the contents of a keyspace or a Redis database, or one collection, on all nodes",
    .details = "Deletes all documents, counters and collections that were written to the keyspace before the drop.\n"
               "With --map, --set or --sorted, deletes only that collection.",
    .flags = drop_flags,
    .run = run_drop,
};
const command_t ls_command = {
    .name = "ls",
    .operands = "KEYSPACE",
    .least = 1,
    .most = 1,
    .summary = "list the keys of the documents in a keyspace, in sorted order",
    .flags = list_flags,
    .run = run_ls,
};
const command_t keyspaces_command = {
    .name = "keyspaces",
    .operands = "",
    .summary = "list the keyspaces with their numbers of documents and tombstones",
    .flags = keyspace_flags,
    .run = run_keyspaces,
};
const command_t watch_command = {
    .name = "watch",
    .operands = "KEYSPACE",
    .least = 1,
    .most = 1,
    .summary = "print the changes to a keyspace as the node receives them",
    .flags = watch_flags,
    .run = run_watch,
};
const command_t count_command = {
    .name = "count",
    .operands = "KEYSPACE KEY",
    .least = 2,
    .most = 2,
    .summary = "read or change a counter, which all nodes can increment concurrently",
    .details = "Without --add, --set, --delete or --ttl, prints the value of the counter as this node knows it.",
    .flags = count_flags,
    .run = run_count,
};
