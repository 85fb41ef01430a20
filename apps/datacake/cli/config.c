/* config.c implements `datacake config`, which shows and changes the settings that the cluster stores. */
#include "client/ask.h"
#include "client/query.h"
#include "common/clock.h"
#include "input/users_file.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define DEFAULT_TIMEOUT_MS 600000u
#define CONVERSION_MS      86400000u /* The command waits this long for a change that reads all keys. */
#define PROGRESS_MS        1000u
#define PROGRESS_PAUSE_NS  10000000
#define POLL_NS            200000000

static bool is_database(const char *name)
{
    return strncmp(name, "db.", 3) == 0;
}

/* Works like ask_with, but waits up to timeout_ms, and recognizes a node that has no cluster settings. */
static int ask_settings(const args_t *args, const char *method, const char *path, const text_t *body,
                        uint64_t timeout_ms, json_t **root)
{
    client_t *client = NULL;
    response_t response;
    *root = NULL;
    int status = client_from_args(args, &client);
    if (status != 0)
        return status;
    client_set_timeout(client, timeout_ms);
    const void *data = body == NULL ? NULL : body->len == 0 ? "" : body->data;
    const int err = client_request(client, method, path, data, body == NULL ? 0 : body->len, NULL, NULL, &response);
    if (err == 0 && response.status == 404 && response.body.len > 0 &&
        strstr(response.body.data, "no such path") != NULL)
        status = fail(args, EXIT_OTHER,
                      "the node at %s runs a version before 0.5.0, which has no cluster settings; upgrade all nodes "
                      "first",
                      client_url(client));
    else if (err != 0 || response.status != 200)
        status = client_fail(args, client, err, &response);
    client_close(client);
    return take_json(args, status, &response, args_has(args, "json"), root);
}

/* ---- Showing ----------------------------------------------------------------------------------------------------- */

static void print_setting(const json_t *setting)
{
    const char *value = text_of(setting, "value");
    printf("%-24s %-20s %s", text_of(setting, "name"), *value == '\0' ? "-" : value, text_of(setting, "source"));
    if (json_object_get(setting, "configured") != NULL)
        printf("; this node was started with %s", text_of(setting, "configured"));
    printf("\n");
}

/* The list omits the databases after 0 that nobody has configured. */
static void print_settings(const json_t *response)
{
    const json_t *list = json_object_get(response, "settings");
    printf("%-24s %-20s %s\n", "setting", "value", "source");
    for (size_t i = 0; i < json_array_size(list); i++) {
        const json_t *setting = json_array_get(list, i);
        const char *name = text_of(setting, "name");
        if (!is_database(name) || strcmp(name, "db.0") == 0 || strcmp(text_of(setting, "source"), "default") != 0)
            print_setting(setting);
    }
    if (json_object_get(response, "problem") != NULL)
        printf("This node does not follow the settings: %s\n", text_of(response, "problem"));
}

static int run_show(const args_t *args, const char *name)
{
    json_t *response;
    int status = ask_settings(args, "GET", "/cluster/settings", NULL, CLIENT_TIMEOUT_MS, &response);
    const json_t *setting = name == NULL ? NULL : query_find_setting(response, name);
    if (status == 0 && name != NULL && setting == NULL)
        status =
            fail(args, EXIT_NOT_FOUND, "this node has no setting %s; to list its settings, run: datacake config", name);
    if (status == 0 && !args_has(args, "json") && name != NULL)
        printf("%s\n", text_of(setting, "value"));
    else if (status == 0 && !args_has(args, "json"))
        print_settings(response);
    json_decref(response);
    return status;
}

/* ---- Waiting for the shards -------------------------------------------------------------------------------------- */

static bool has_settled(const json_t *layout, long long db, bool is_sharded)
{
    const json_t *databases = json_object_get(layout, "databases");
    for (size_t i = 0; i < json_array_size(databases); i++) {
        const json_t *database = json_array_get(databases, i);
        if (number_of(database, "number") == db)
            return is_sharded && !is_so(database, "returning") && number_of(layout, "misplaced_buckets") == 0 &&
                   number_of(layout, "unserved_buckets") == 0;
    }
    const json_t *shards = json_object_get(layout, "shards");
    for (size_t i = 0; i < json_array_size(shards); i++) {
        const json_t *move = json_object_get(json_array_get(shards, i), "move");
        if (move != NULL && number_of(move, "db") == db)
            return false;
    }
    return !is_sharded;
}

static int fetch_layout(const args_t *args, json_t **layout)
{
    return fetch_json(args, "GET", "/cluster/shards", layout);
}

/* The cluster moves the buckets on its own, so an interrupted command only has to be repeated. */
static int await_shards(const args_t *args, long long db, bool is_sharded, uint64_t timeout_ms)
{
    const uint64_t deadline_ms = monotonic_ms() + timeout_ms;
    for (long long reported = 0;; nanosleep(&(struct timespec){.tv_nsec = POLL_NS}, NULL)) {
        json_t *layout;
        const int status = fetch_layout(args, &layout);
        const bool is_done = has_settled(layout, db, is_sharded), is_paused = is_so(layout, "paused");
        const long long left = number_of(layout, "misplaced_buckets");
        json_decref(layout);
        if (status != 0 || is_done)
            return status;
        if (is_paused)
            return fail(args, EXIT_OTHER,
                        "the setting is stored, but the moves are paused; run: datacake shards --resume");
        if (monotonic_ms() >= deadline_ms)
            return fail(
                args, EXIT_OTHER,
                "the setting is stored, and the moves continue; repeat the command to wait, or see: datacake shards");
        if (left != reported && left > 0)
            fprintf(stderr, "Buckets left to move: %lld.\n", left);
        reported = left;
    }
}

/* ---- The progress of a conversion -------------------------------------------------------------------------------- */

typedef struct progress_printer {
    client_t *client;
    atomic_bool is_over;
} progress_printer_t;

/* A failure is ignored, because the request for the change reports the same problem. */
static void print_progress(client_t *client)
{
    response_t response;
    const int err = client_request(client, "GET", "/cluster/convert", NULL, 0, NULL, NULL, &response);
    json_t *progress = err != 0 ? NULL : json_loadb(response.body.data, response.body.len, 0, NULL);
    if (number_of(progress, "returning_buckets") > 0)
        fprintf(stderr, "Buckets left to move: %lld.\n", number_of(progress, "returning_buckets"));
    else if (number_of(progress, "copied") > 0)
        fprintf(stderr, "Keys copied: %lld.\n", number_of(progress, "copied"));
    json_decref(progress);
    response_free(&response);
}

static void *run_printer(void *arg)
{
    progress_printer_t *printer = arg;
    for (uint64_t printed_ms = monotonic_ms(); !atomic_load(&printer->is_over);) {
        nanosleep(&(struct timespec){.tv_nsec = PROGRESS_PAUSE_NS}, NULL);
        if (monotonic_ms() - printed_ms >= PROGRESS_MS) {
            print_progress(printer->client);
            printed_ms = monotonic_ms();
        }
    }
    return NULL;
}

/* The node reads all keys of a database before it responds to a change of the mode or of the strong prefixes. */
static int ask_with_progress(const args_t *args, const char *method, const char *path, const text_t *body,
                             json_t **root)
{
    progress_printer_t printer = {0};
    pthread_t thread;
    int status = client_from_args(args, &printer.client);
    if (status != 0)
        return status;
    const bool has_thread = pthread_create(&thread, NULL, run_printer, &printer) == 0;
    status = ask_settings(args, method, path, body, CONVERSION_MS, root);
    atomic_store(&printer.is_over, true);
    if (has_thread)
        pthread_join(thread, NULL);
    client_close(printer.client);
    return status;
}

/* ---- Changing ---------------------------------------------------------------------------------------------------- */

static void print_result(const char *name, const json_t *response)
{
    const json_t *setting = query_find_setting(response, name);
    if (strstr(name, PASSWORD_SETTING) == NULL && setting != NULL)
        printf("%s is now \"%s\"\n", name, text_of(setting, "value"));
    else if (query_find_setting(response, "previous-" PASSWORD_SETTING) != NULL && setting != NULL)
        printf("Both passwords are valid now. Give the new password to the clients and to the configuration of each\n"
               "node, and then run: datacake config unset previous-" PASSWORD_SETTING "\n");
    else if (strstr(name, PASSWORD_SETTING) != NULL)
        printf("Only the current password is valid.\n");
    if (json_object_get(response, "moved_keys") != NULL)
        printf("Keys moved to the new mode: %lld.\n", number_of(response, "moved_keys"));
    (void)fflush(stdout);
}

static int run_change(const args_t *args, const char *name, const char *value)
{
    const char *method = value != NULL ? "PUT" : "DELETE";
    text_t path = TEXT_INIT(0), body = TEXT_INIT(0);
    uint64_t timeout_ms = DEFAULT_TIMEOUT_MS;
    json_t *response = NULL;
    text_add(&path, "/cluster/settings/");
    percent_encode(&path, name, strlen(name));
    text_add(&body, value != NULL ? value : "");
    int status = path.failed || body.failed ? fail(args, EXIT_OTHER, "out of memory")
                                            : args_time(args, "timeout", 1, UINT32_MAX, &timeout_ms);
    const text_t *sent = value != NULL ? &body : NULL;
    if (status == 0 && (is_database(name) || strcmp(name, "redis-strong") == 0))
        status = ask_with_progress(args, method, path.data, sent, &response);
    else if (status == 0)
        status = ask_settings(args, method, path.data, sent, CLIENT_TIMEOUT_MS, &response);
    if (status == 0 && !args_has(args, "json"))
        print_result(name, response);
    const json_t *setting = query_find_setting(response, name);
    if (status == 0 && is_database(name) && !args_has(args, "no-wait"))
        status = await_shards(args, strtoll(name + 3, NULL, 10), strstr(text_of(setting, "value"), ",sharded") != NULL,
                              timeout_ms);
    json_decref(response);
    text_free_secret(&body);
    text_free(&path);
    return status;
}

static int run_set_password(const args_t *args)
{
    char password[CAKE_PASSWORD_MAX + 1], why[PLAIN_MESSAGE_MAX];
    if (args->operand_count != 2 || !args_has(args, "password-file"))
        return fail(args, EXIT_USAGE,
                    "other users can read the arguments of a process, so give the password with --password-file FILE");
    if (password_read(args_value(args, "password-file", ""), password, why) != 0)
        return fail(args, EXIT_USAGE, "--password-file must be the path of a file with the password: %s", why);
    const int status = run_change(args, PASSWORD_SETTING, password);
    explicit_bzero(password, sizeof password);
    return status;
}

static int run_config(const args_t *args)
{
    const size_t count = args->operand_count;
    const char *verb = count > 0 ? args->operands[0] : "", *name = count > 1 ? args->operands[1] : "";
    if (strcmp(verb, "set") == 0 && strcmp(name, PASSWORD_SETTING) == 0)
        return run_set_password(args);
    if (args_has(args, "password-file"))
        return fail(args, EXIT_USAGE, "--password-file requires: datacake config set " PASSWORD_SETTING);
    if (count == 0)
        return run_show(args, NULL);
    if (strcmp(verb, "get") == 0 && count == 2)
        return run_show(args, name);
    if (strcmp(verb, "set") == 0 && count == 3 && *name != '\0')
        return run_change(args, name, args->operands[2]);
    if (strcmp(verb, "unset") == 0 && count == 2 && *name != '\0')
        return run_change(args, name, NULL);
    return fail(args, EXIT_USAGE, "usage: datacake config [get NAME | set NAME VALUE | unset NAME]");
}

static const flag_t config_flags[] = {
    {"password-file", "FILE", "Reads the new value of requirepass from this file."},
    {"timeout", "TIME", "How long to wait for the moves after sharding is turned on or off. Default: 10m."},
    {"no-wait", NULL, "Returns without waiting for those moves."},
    {"json", NULL, "Prints the node's JSON response."},
    CLIENT_FLAGS,
    {NULL, NULL, NULL},
};

const command_t config_command = {
    .name = "config",
    .operands = "[get NAME | set NAME VALUE | unset NAME]",
    .most = 3,
    .summary = "show or change the settings of the whole cluster",
    .details = "Without arguments, lists each setting with its value and the source of that value. A stored value\n"
               "overrides the flags of every node, and unset returns to the flags. Every live node checks a change\n"
               "before it is stored, and has applied it when the command returns. A new mode of a database also\n"
               "moves its keys.\n\n"
               "  datacake config set maxmemory 4gb\n"
               "  datacake config set db.0 consistent,sharded\n"
               "  datacake config set backup-to s3://bucket/prefix\n"
               "  datacake config set requirepass --password-file new-password",
    .flags = config_flags,
    .run = run_config,
};
