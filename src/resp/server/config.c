/* The CONFIG command. Most settings are flags of the server. A change with CONFIG SET lasts until the node stops. */
#include <stdio.h>

#include "resp/session/rights.h"
#include "resp/session/commands.h"
#include "resp/session/tracking.h"
#include "resp/server/auth.h"
#include "storage/storage.h"
#include "resp/session/events.h"

#define EVENTS        "notify-keyspace-events"
#define PASSWORD      "requirepass"
#define STREAM_BATCH  "stream-node-max-entries"
#define IMPORT_CLOCK  "import-clock-ms"
#define BAD_EVENTS    "Invalid event class character. Use 'Ag$lshzxeKEtmdn'."
#define OUTPUT_LIMITS "client-output-buffer-limit"
#define VALUE_TEXT    CAKE__OUTPUT_LIMITS_TEXT

typedef struct setting {
    const char *name;
    char value[VALUE_TEXT];
    int64_t *number; /* If the pointer is NULL, CONFIG SET cannot change the setting. */
    int64_t least, most;
} setting_t;

enum { SETTINGS = 31 };

static void list_settings(const cake__resp_client_t *client, setting_t out[SETTINGS])
{
    cake__resp_server_t *server = client->server;
    const cake__resp_db_t *db = cake__selected_db(&client->session);
    const cake__db_settings_t of_db = db->mode->settings(db);
    const setting_t all[SETTINGS] = {
        {.name = EVENTS},
        {.name = "maxclients"},
        {.name = "port"},
        {.name = "proto-max-bulk-len"},
        {.name = "databases"},
        {.name = "maxmemory"},
        {.name = "maxmemory-clients"},
        {.name = "maxmemory-samples"},
        {.name = "client-query-buffer-limit"},
        {.name = STREAM_BATCH},
        {.name = "maxmemory-policy"},
        {.name = "bind"},
        {.name = OUTPUT_LIMITS},
        {.name = "unixsocket"},
        {.name = "unixsocketperm"},
        {"slowlog-log-slower-than", "", &server->context.statistics.slow_us, -1, INT64_MAX},
        {"slowlog-max-len", "", &server->context.statistics.slow_max, 0, 100000},
        {"tracking-table-max-keys", "", &server->context.cached_max, 1, CAKE__CACHED_MAX},
        {"lua-time-limit", "", &server->context.script_timeout_ms, 1, CAKE_REDIS_SCRIPT_TIMEOUT_MAX_MS},
        {"busy-reply-threshold", "", &server->context.script_timeout_ms, 1, CAKE_REDIS_SCRIPT_TIMEOUT_MAX_MS},
        {.name = "appendonly", .value = "no"},
        {.name = "save"},
        {"timeout", "", &server->protection.idle_timeout_s, 0, INT32_MAX},
        {.name = "tcp-keepalive", .value = "60"},
        {.name = "replicaof"},
        {.name = "slaveof"},
        {.name = "replica-read-only", .value = "no"},
        {.name = "hash-max-listpack-entries", .value = "0"}, /* No hash is stored as a listpack. */
        {.name = "lfu-log-factor", .value = "10"},
        {.name = "lfu-decay-time", .value = "1"},
        {.name = "cluster-enabled", .value = "no"},
    };
    const cake_addr_t *addr = cake__local_addr(&client->session);
    const uint64_t string_bytes = cake__max_u64(server->store->options.max_value_bytes,
                                                db->capabilities.has_dataset ? server->context.max_string_bytes : 0);
    const uint64_t numbers[] = {server->max_clients, addr->port,        string_bytes,
                                CAKE_REDIS_DBS_MAX,  of_db.max_memory,  server->protection.buffer_limit,
                                CAKE__LRU_SAMPLES,   CAKE__COMMAND_MAX, of_db.stream_batch};
    memcpy(out, all, sizeof all);
    cake__events_text(of_db.events, out[0].value);
    for (size_t i = 0; i < CAKE_COUNT_OF(numbers); i++)
        snprintf(out[1 + i].value, VALUE_TEXT, "%llu", (unsigned long long)numbers[i]);
    snprintf(out[1 + CAKE_COUNT_OF(numbers)].value, VALUE_TEXT, "%s", of_db.eviction_policy);
    if (addr->family != 0)
        cake__format_ip(addr, out[2 + CAKE_COUNT_OF(numbers)].value);
    cake__output_limits_format(&server->protection.output_limits, out[3 + CAKE_COUNT_OF(numbers)].value);
    snprintf(out[4 + CAKE_COUNT_OF(numbers)].value, VALUE_TEXT, "%s", server->listeners.socket_path);
    snprintf(out[5 + CAKE_COUNT_OF(numbers)].value, VALUE_TEXT, "%o", server->listeners.socket_mode);
    if (client->session.is_cluster)
        snprintf(out[SETTINGS - 1].value, VALUE_TEXT, "yes"); /* The last setting is cluster-enabled. */
    for (size_t i = 0; i < SETTINGS; i++)
        if (out[i].number != NULL)
            snprintf(out[i].value, VALUE_TEXT, "%lld", (long long)*out[i].number);
}

static void run_get(cake__resp_call_t *call)
{
    setting_t settings[SETTINGS];
    bool fits[SETTINGS] = {false};
    size_t count = 0;
    list_settings(cake__client_of(call), settings);
    for (size_t i = 0; i < SETTINGS; i++) {
        for (size_t k = 2; k < call->argc && !fits[i]; k++)
            fits[i] = cake__glob_match_name(call->argv[k], settings[i].name);
        count += fits[i];
    }
    cake__reply_map(&call->reply, count);
    for (size_t i = 0; i < SETTINGS; i++)
        if (fits[i])
            cake__reply_pair(&call->reply, settings[i].name, settings[i].value);
}

/* Some settings tune the internals of Redis. No client can observe them, so every value is already in effect. */
static bool is_tuning(cake_slice_t name)
{
    static const char *const patterns[] = {"*-max-listpack-*",
                                           "*-max-ziplist-*",
                                           "set-max-intset-entries",
                                           "list-compress-depth",
                                           "stream-node-max-*",
                                           "lazyfree-*",
                                           "active*",
                                           "hz",
                                           "dynamic-hz"};
    for (size_t i = 0; i < CAKE_COUNT_OF(patterns); i++)
        if (cake__glob_match(cake__slice_str(patterns[i]), name))
            return true;
    return false;
}

/* Returns which setting of the consistent databases has this name, or -1. */
static int find_shared(const cake__resp_client_t *client, cake_slice_t name)
{
    static const char *const names[CAKE__SETTINGS + 1] = {EVENTS, "maxmemory", "maxmemory-policy", STREAM_BATCH};
    if (!client->server->context.dbs[client->session.state.db].capabilities.has_dataset)
        return -1;
    return cake__arg_is(name, IMPORT_CLOCK) ? (int)CAKE__SETTING_IMPORT_CLOCK : cake__arg_index(name, names);
}

/* Returns why the setting cannot have this value, or NULL. */
static const char *read_shared(int setting, cake_slice_t text, uint64_t *value)
{
    const int policy = cake__arg_index(text, cake__eviction_policies);
    unsigned events = 0;
    if (setting == (int)CAKE__SETTING_IMPORT_CLOCK)
        return cake__parse_size(text, value) ? NULL : "argument must be a Unix time in milliseconds, or 0";
    if (setting == CAKE__SETTING_MAX_MEMORY)
        return cake__parse_size(text, value) ? NULL : "argument must be a memory value";
    if (setting == CAKE__SETTING_STREAM_BATCH)
        return cake__parse_size(text, value) && *value <= UINT32_MAX
                   ? NULL
                   : "argument must be an integer within the allowed range";
    if (setting == CAKE__SETTING_EVENTS && !cake__events_read(text, &events))
        return BAD_EVENTS;
    *value = setting == CAKE__SETTING_EVENTS ? events : (uint64_t)policy;
    if (setting == CAKE__SETTING_POLICY && policy < 0)
        return "argument(s) must be one of the following: noeviction, allkeys-lru, allkeys-random, volatile-lru, "
               "volatile-random, volatile-ttl, allkeys-lfu, volatile-lfu";
    return NULL;
}

/* The leader has the value already, unless the command is part of a transaction that began in another mode. */
static const char *set_shared(const cake__resp_client_t *client, int setting, cake_slice_t text, bool applies)
{
    uint64_t value = 0;
    const char *problem = read_shared(setting, text, &value);
    if (setting == (int)CAKE__SETTING_IMPORT_CLOCK && client->session.state.is_in_multi)
        return "the import clock cannot be set in a transaction";
    if (problem == NULL && applies && client->session.state.is_in_multi &&
        client->session.state.multi.has_sent_settings)
        client->server->consistent.status.settings[setting] = value;
    else if (problem == NULL && applies && client->session.state.is_in_multi)
        cake__consistent_set(&client->server->consistent, (cake__shared_setting_t)setting, value);
    return problem;
}

/* The value is a size, or a percentage of maxmemory. Buffers are always limited, so 0 selects the default. */
static const char *set_client_memory(cake__resp_server_t *server, cake_slice_t text, bool applies)
{
    const bool is_percentage = text.len > 0 && ((const char *)text.data)[text.len - 1] == '%';
    uint64_t value;
    if (!cake__parse_size(cake__slice(text.data, text.len - is_percentage), &value))
        return "argument must be a memory or percent value";
    if (is_percentage && value > 100)
        return "percentage argument must be less or equal to 100";
    if (applies)
        cake__protection_set_limit(
            server, is_percentage ? server->consistent.status.settings[CAKE__SETTING_MAX_MEMORY] / 100 * value : value);
    return NULL;
}

/* Returns why the setting cannot have this value, or NULL. The change is made only if `applies` is true. */
static const char *set_one(const cake__resp_client_t *client, cake_slice_t name, cake_slice_t value, bool applies)
{
    cake__resp_server_t *server = client->server;
    setting_t settings[SETTINGS];
    unsigned events;
    int64_t number;
    const int shared = find_shared(client, name);
    if (cake__arg_is(name, PASSWORD))
        return "the password changes the users of the cluster, so set it with a command of its own";
    if (shared >= 0)
        return set_shared(client, shared, value, applies);
    if (cake__arg_is(name, "maxmemory-clients"))
        return set_client_memory(server, value, applies);
    if (cake__arg_is(name, OUTPUT_LIMITS)) {
        cake__output_limits_t copy = server->protection.output_limits;
        return cake__output_limits_parse(value, applies ? &server->protection.output_limits : &copy);
    }
    if (cake__arg_is(name, EVENTS)) {
        if (!cake__events_read(value, &events))
            return BAD_EVENTS;
        server->context.events = applies ? events : server->context.events;
        return NULL;
    }
    list_settings(client, settings);
    for (const setting_t *setting = settings; setting < settings + SETTINGS; setting++) {
        if (cake__arg_is(name, setting->name) && cake__arg_is(value, setting->value) && setting->number == NULL)
            return NULL;
        if (setting->number == NULL || !cake__arg_is(name, setting->name))
            continue;
        if (!cake__resp_integer(value, &number) || number < setting->least || number > setting->most)
            return "argument must be an integer within the allowed range";
        *setting->number = applies ? number : *setting->number;
        return NULL;
    }
    return is_tuning(name) ? NULL
                           : "can't set immutable config: use the flags or the configuration file of datacake serve";
}

/* Replies with an error, and returns false, unless all pairs of CONFIG SET are valid. */
static bool check_changes(cake__resp_call_t *call)
{
    if (call->argc % 2 != 0)
        return cake__reject(call, "ERR wrong number of arguments for 'config|set' command");
    for (size_t i = 2; i < call->argc; i += 2) {
        const char *problem = set_one(cake__client_of(call), call->argv[i], call->argv[i + 1], false);
        for (size_t k = 2; k < i && k <= 2 * (size_t)SETTINGS; k += 2)
            problem = cake__slice_equal(call->argv[k], call->argv[i]) ? "duplicate parameter" : problem;
        if (problem != NULL) {
            cake__reply_error(&call->reply, "ERR CONFIG SET failed (possibly related to argument '%.*s') - %s",
                              CAKE__QUOTED(call->argv[i]), problem);
            return false;
        }
    }
    return true;
}

void cake__config_list_shared(const cake__resp_call_t *call, cake__buf_t *body)
{
    const size_t reply_start = call->reply.out->len;
    cake__resp_call_t check = *call;
    cake__session_t *session = cake__session_of(call);
    session->access.is_probing = true;
    const bool is_valid = cake__arg_is(call->argv[1], "set") && cake__has_rights(&check, session->state.db) &&
                          cake__is_admin(&check) && check_changes(&check);
    session->access.is_probing = false;
    call->reply.out->len = reply_start;
    for (size_t i = 2; is_valid && i < call->argc; i += 2) {
        const int setting = find_shared(cake__client_of(call), call->argv[i]);
        uint64_t value = 0;
        if (setting < 0 || read_shared(setting, call->argv[i + 1], &value) != NULL)
            continue;
        cake__put_varint(body, (uint64_t)setting);
        cake__put_varint(body, value);
    }
}

static void run_set(cake__resp_call_t *call)
{
    cake__resp_server_t *server = cake__client_of(call)->server;
    if (call->argc == 4 && cake__arg_is(call->argv[2], PASSWORD)) {
        cake__set_default_password(call, call->argv[3]);
        return;
    }
    if (!check_changes(call))
        return;
    for (size_t i = 2; i < call->argc && !cake__session_of(call)->state.is_in_multi; i += 2) {
        if (find_shared(cake__client_of(call), call->argv[i]) >= 0 &&
            cake__forward_error(cake__session_of(call)) != 0) {
            cake__reply_error(&call->reply,
                              "UNCERTAIN a majority of the replicas has not confirmed the setting in time");
            return;
        }
    }
    for (size_t i = 2; i < call->argc; i += 2)
        (void)set_one(cake__client_of(call), call->argv[i], call->argv[i + 1], true);
    cake__slowlog_trim(&server->context, (uint64_t)server->context.statistics.slow_max);
    cake__protection_review(server);
    cake__tracking_trim(&server->context);
    cake__reply_ok(&call->reply);
}

static void run_resetstat(cake__resp_call_t *call)
{
    cake__resp_server_t *server = cake__client_of(call)->server;
    cake__statistics_reset(&server->context);
    server->rejected = server->bytes_in = server->bytes_out = 0;
    cake__reply_ok(&call->reply);
}

static void run_rewrite(cake__resp_call_t *call)
{
    cake__reply_error(&call->reply, "ERR The server is running without a config file");
}

/* clang-format off */
static const cake__command_t config_subcommands[] = {
    {"get", run_get, -3, 0, GROUP_SERVER, NO_KEYS,
     "pattern...", "Returns the settings whose names match.", .categories = ACL_ADMIN},
    {"resetstat", run_resetstat, 2, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "", "Resets the counters of INFO on this node.", .categories = ACL_ADMIN},
    {"rewrite", run_rewrite, 2, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "", "Fails, because the server never writes its configuration file.", .categories = ACL_ADMIN},
    {"set", run_set, -4, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "(setting value)...", "Changes settings.", .categories = ACL_ADMIN},
    HELP_SUBCOMMAND(GROUP_SERVER),
    {NULL},
};

const cake__command_t cake__config_commands[] = {
    {"config", cake__run_subcommand, -2, CMD_ON_LOOP, GROUP_SERVER, NO_KEYS,
     "", "Reads and changes settings.", .role = ROLE_CONFIG, .subcommands = config_subcommands},
    {NULL},
};
/* clang-format on */
