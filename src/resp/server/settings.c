#include "resp/server/settings.h"

#include <stdio.h>

#include "node/node.h"
#include "resp/session/events.h"
#include "resp/session/tracking.h"
#include "storage/storage.h"

#define OUT_OF_RANGE "argument must be an integer within the allowed range"

_Static_assert(CAKE__SETTING_TEXT >= CAKE__OUTPUT_LIMITS_TEXT, "The text of every value must fit.");

/* ---- Reading values ---------------------------------------------------------------------------------------------- */

static const cake__resp_server_t *server_of(const cake__session_t *session)
{
    return cake__server_of(session->context);
}

static uint64_t get_max_clients(const cake__session_t *session)
{
    return server_of(session)->max_clients;
}

static uint64_t get_port(const cake__session_t *session)
{
    return cake__local_addr(session)->port;
}

static uint64_t get_max_string(const cake__session_t *session)
{
    const cake__resp_context_t *context = session->context;
    return cake__max_u64(context->store->options.max_value_bytes,
                         cake__selected_db(session)->capabilities.has_dataset ? context->max_string_bytes : 0);
}

static uint64_t get_db_count(const cake__session_t *session)
{
    return CAKE_REDIS_DBS_MAX;
}

static uint64_t get_client_memory(const cake__session_t *session)
{
    return server_of(session)->protection.buffer_limit;
}

static uint64_t get_sample_count(const cake__session_t *session)
{
    return CAKE__LRU_SAMPLES;
}

static uint64_t get_max_command(const cake__session_t *session)
{
    return CAKE__COMMAND_MAX;
}

static void format_max_memory(cake__db_settings_t settings, char *out)
{
    (void)snprintf(out, CAKE__SETTING_TEXT, "%llu", (unsigned long long)settings.max_memory);
}

static void format_stream_batch(cake__db_settings_t settings, char *out)
{
    (void)snprintf(out, CAKE__SETTING_TEXT, "%llu", (unsigned long long)settings.stream_batch);
}

static void format_events(cake__db_settings_t settings, char *out)
{
    cake__events_text(settings.events, out);
}

static void format_policy(cake__db_settings_t settings, char *out)
{
    (void)snprintf(out, CAKE__SETTING_TEXT, "%s", settings.eviction_policy);
}

static void format_bind(const cake__session_t *session, char *out)
{
    const cake__listeners_t *listeners = &server_of(session)->listeners;
    const cake_addr_t *addr = cake__local_addr(session);
    *out = '\0';
    if (addr->family != 0)
        cake__format_ip(addr, out);
    for (size_t i = 0; i < listeners->more_count; i++) {
        if (listeners->more_addrs[i].port != addr->port)
            continue;
        out += strlen(out);
        *out++ = ' ';
        cake__format_ip(&listeners->more_addrs[i], out);
    }
}

static void format_output_limits(const cake__session_t *session, char *out)
{
    cake__output_limits_format(&server_of(session)->protection.output_limits, out);
}

static void format_socket_path(const cake__session_t *session, char *out)
{
    (void)snprintf(out, CAKE__SETTING_TEXT, "%s", server_of(session)->listeners.socket_path);
}

static void format_socket_mode(const cake__session_t *session, char *out)
{
    (void)snprintf(out, CAKE__SETTING_TEXT, "%o", server_of(session)->listeners.socket_mode);
}

static void format_cluster_enabled(const cake__session_t *session, char *out)
{
    (void)snprintf(out, CAKE__SETTING_TEXT, "%s", session->is_cluster ? "yes" : "no");
}

static const char *const channel_defaults[] = {"resetchannels", "allchannels", NULL};

static void format_channel_default(const cake__session_t *session, char *out)
{
    (void)snprintf(out, CAKE__SETTING_TEXT, "%s", channel_defaults[session->context->opens_channels]);
}

/* ---- Changing values --------------------------------------------------------------------------------------------- */

static const char *parse_events(cake_slice_t text, uint64_t *value)
{
    unsigned events = 0;
    const bool is_valid = cake__events_read(text, &events);
    *value = events;
    return is_valid ? NULL : "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.";
}

static const char *parse_max_memory(cake_slice_t text, uint64_t *value)
{
    return cake__parse_size(text, value) ? NULL : "argument must be a memory value";
}

static const char *parse_policy(cake_slice_t text, uint64_t *value)
{
    const int policy = cake__arg_index(text, cake__eviction_policies);
    *value = (uint64_t)policy;
    return policy >= 0 ? NULL
                       : "argument(s) must be one of the following: noeviction, allkeys-lru, allkeys-random, "
                         "volatile-lru, volatile-random, volatile-ttl, allkeys-lfu, volatile-lfu";
}

static const char *parse_stream_batch(cake_slice_t text, uint64_t *value)
{
    return cake__parse_size(text, value) && *value <= UINT32_MAX ? NULL : OUT_OF_RANGE;
}

static const char *change_events(cake__resp_server_t *server, cake_slice_t text)
{
    uint64_t events;
    const char *problem = parse_events(text, &events);
    if (problem == NULL && server != NULL)
        server->context.events = (unsigned)events;
    return problem;
}

/* The value is a size, or a percentage of maxmemory. Buffers are always limited, so 0 selects the default. */
static const char *change_client_memory(cake__resp_server_t *server, cake_slice_t text)
{
    const bool is_percentage = text.len > 0 && ((const char *)text.data)[text.len - 1] == '%';
    uint64_t value;
    if (!cake__parse_size(cake__slice(text.data, text.len - is_percentage), &value))
        return "argument must be a memory or percent value";
    if (is_percentage && value > 100)
        return "percentage argument must be less or equal to 100";
    if (server != NULL)
        cake__protection_set_limit(
            server, is_percentage ? server->consistent.status.settings[CAKE__SETTING_MAX_MEMORY] / 100 * value : value);
    return NULL;
}

static const char *change_output_limits(cake__resp_server_t *server, cake_slice_t text)
{
    cake__output_limits_t unused = cake__output_limits_default();
    return cake__output_limits_parse(text, server != NULL ? &server->protection.output_limits : &unused);
}

static const char *change_channel_default(cake__resp_server_t *server, cake_slice_t text)
{
    const int choice = cake__arg_index(text, channel_defaults);
    if (choice >= 0 && server != NULL)
        server->context.opens_channels = choice == 1;
    return choice >= 0 ? NULL : "argument(s) must be one of the following: allchannels, resetchannels";
}

/* ---- The table --------------------------------------------------------------------------------------------------- */

#define MEMBER(name) .offset = offsetof(cake__resp_server_t, name), .size = sizeof((cake__resp_server_t *)NULL)->name

const cake__port_setting_t cake__settings[] = {
    {{"notify-keyspace-events"},
     .format_shared = format_events,
     MEMBER(context.events),
     .change = change_events,
     .parse_shared = parse_events,
     .shared = CAKE__SETTING_EVENTS},
    {{"maxclients"}, .number = get_max_clients},
    {{"port"}, .number = get_port},
    {{"proto-max-bulk-len"}, .number = get_max_string},
    {{"databases"}, .number = get_db_count},
    {{"maxmemory"},
     .format_shared = format_max_memory,
     .parse_shared = parse_max_memory,
     .shared = CAKE__SETTING_MAX_MEMORY},
    {{"maxmemory-clients"},
     .number = get_client_memory,
     .change = change_client_memory,
     MEMBER(protection.buffer_limit)},
    {{"maxmemory-samples"}, .number = get_sample_count},
    {{"client-query-buffer-limit"}, .number = get_max_command},
    {{"stream-node-max-entries"},
     .format_shared = format_stream_batch,
     .parse_shared = parse_stream_batch,
     .shared = CAKE__SETTING_STREAM_BATCH},
    {{"maxmemory-policy"},
     .format_shared = format_policy,
     .parse_shared = parse_policy,
     .shared = CAKE__SETTING_POLICY},
    {{"bind"}, .format = format_bind},
    {{"client-output-buffer-limit"},
     .format = format_output_limits,
     .change = change_output_limits,
     MEMBER(protection.output_limits)},
    {{"acl-pubsub-default"},
     .format = format_channel_default,
     .change = change_channel_default,
     MEMBER(context.opens_channels)},
    {{"unixsocket"}, .format = format_socket_path},
    {{"unixsocketperm"}, .format = format_socket_mode},
    {{"slowlog-log-slower-than", -1, INT64_MAX}, MEMBER(context.statistics.slow_us)},
    {{"slowlog-max-len", 0, 100000}, MEMBER(context.statistics.slow_max)},
    {{"tracking-table-max-keys", 1, CAKE__CACHED_MAX}, MEMBER(context.cached_max)},
    {{"lua-time-limit", 1, CAKE_REDIS_SCRIPT_TIMEOUT_MAX_MS}, MEMBER(context.script_timeout_ms)},
    {{"busy-reply-threshold", 1, CAKE_REDIS_SCRIPT_TIMEOUT_MAX_MS}, MEMBER(context.script_timeout_ms)},
    {{"appendonly"}, .constant = "no"},
    {{"save"}, .constant = ""},
    {{"timeout", 0, INT32_MAX}, MEMBER(protection.idle_timeout_s)},
    {{"tcp-keepalive"}, .constant = "60"},
    {{"replicaof"}, .constant = ""},
    {{"slaveof"}, .constant = ""},
    {{"replica-read-only"}, .constant = "no"},
    {{"hash-max-listpack-entries"}, .constant = "0"}, /* No hash is stored as a listpack. */
    {{"lfu-log-factor"}, .constant = "10"},
    {{"lfu-decay-time"}, .constant = "1"},
    {{"cluster-enabled"}, .format = format_cluster_enabled},
    {{NULL}},
};

_Static_assert(CAKE_COUNT_OF(cake__settings) - 1 <= CAKE__REDIS_SETTINGS_MAX, "Raise CAKE__REDIS_SETTINGS_MAX.");

const cake__port_setting_t *cake__setting_find(cake_slice_t name)
{
    for (const cake__port_setting_t *setting = cake__settings; setting->about.name != NULL; setting++) {
        if (cake__arg_is(name, setting->about.name))
            return setting;
    }
    return NULL;
}

void cake__setting_format(const cake__port_setting_t *setting, const cake__session_t *session,
                          char out[CAKE__SETTING_TEXT])
{
    int64_t number;
    if (setting->constant != NULL) {
        (void)snprintf(out, CAKE__SETTING_TEXT, "%s", setting->constant);
    } else if (setting->format_shared != NULL) {
        const cake__resp_db_t *db = cake__selected_db(session);
        setting->format_shared(db->mode->settings(db), out);
    } else if (setting->format != NULL) {
        setting->format(session, out);
    } else if (setting->number != NULL) {
        (void)snprintf(out, CAKE__SETTING_TEXT, "%llu", (unsigned long long)setting->number(session));
    } else {
        CAKE_ASSERT(setting->size == sizeof number);
        memcpy(&number, (const char *)server_of(session) + setting->offset, sizeof number);
        (void)snprintf(out, CAKE__SETTING_TEXT, "%lld", (long long)number);
    }
}

const char *cake__setting_change(const cake__port_setting_t *setting, cake__resp_server_t *server, cake_slice_t text)
{
    int64_t number;
    CAKE_ASSERT(cake__setting_is_local(setting));
    if (setting->change != NULL)
        return setting->change(server, text);
    if (!cake__resp_integer(text, &number) || number < setting->about.least || number > setting->about.most)
        return OUT_OF_RANGE;
    if (server != NULL)
        memcpy((char *)server + setting->offset, &number, sizeof number);
    return NULL;
}

/* ---- The values that a node starts with -------------------------------------------------------------------------- */

const cake__redis_setting_t *cake__redis_find_setting(const char *name)
{
    const cake__port_setting_t *setting = cake__setting_find(cake__slice_str(name));
    const bool can_change = setting != NULL && (cake__setting_is_local(setting) || setting->parse_shared != NULL);
    return can_change ? &setting->about : NULL;
}

/* Only checks the value if `server` is NULL. */
static const char *start_with(cake__resp_server_t *server, cake__redis_value_t value)
{
    const cake__port_setting_t *setting = CAKE_CONTAINER_OF((uintptr_t)value.setting, cake__port_setting_t, about);
    const cake_slice_t text = cake__slice_str(value.text);
    uint64_t number = 0;
    const char *problem = setting->parse_shared != NULL ? setting->parse_shared(text, &number) : NULL;
    if (problem == NULL && setting->parse_shared != NULL && server != NULL && server->consistent.dbs != 0)
        server->consistent.home.runner->defaults[setting->shared] =
            server->consistent.status.settings[setting->shared] = number;
    return problem == NULL && cake__setting_is_local(setting) ? cake__setting_change(setting, server, text) : problem;
}

const char *cake__redis_check_value(cake__redis_value_t value)
{
    return start_with(NULL, value);
}

int cake__settings_init(cake__resp_server_t *server, const cake__redis_extras_t *extras)
{
    for (size_t i = 0; i < extras->value_count; i++) {
        if (start_with(server, extras->values[i]) != NULL)
            return CAKE_EINVAL;
    }
    cake__buf_init(&server->start_values, server->alloc);
    for (const cake__port_setting_t *row = cake__settings; row->about.name != NULL; row++)
        cake__put_bytes(&server->start_values, (const char *)server + row->offset, row->size);
    return server->start_values.err;
}

/* The start values are copies of the members, in the order of the rows. */
static uint8_t *start_value_of(const cake__resp_server_t *server, const cake__port_setting_t *setting)
{
    size_t at = 0;
    for (const cake__port_setting_t *row = cake__settings; row < setting; row++)
        at += row->size;
    CAKE_ASSERT(at + setting->size <= server->start_values.len);
    return server->start_values.data + at;
}

const char *cake__settings_find_local_change(const cake__resp_server_t *server)
{
    for (const cake__port_setting_t *row = cake__settings; row->about.name != NULL; row++) {
        if (memcmp(start_value_of(server, row), (const char *)server + row->offset, row->size) != 0)
            return row->about.name;
    }
    return NULL;
}

/* The node would also start with this limit, so it is no local change under either of its names. */
static void configure_lua_time_limit(cake__resp_server_t *server, int64_t limit_ms)
{
    server->context.script_timeout_ms = limit_ms;
    for (const cake__port_setting_t *row = cake__settings; row->about.name != NULL; row++) {
        if (row->offset == offsetof(cake__resp_server_t, context.script_timeout_ms))
            memcpy(start_value_of(server, row), &limit_ms, sizeof limit_ms);
    }
}

/* ---- The values that the cluster stores -------------------------------------------------------------------------- */

typedef struct {
    const cake__resp_server_t *server;
    cake__redis_shared_fn fn;
    void *arg;
} shared_listing_t;

static int list_shared(void *arg)
{
    static const uint64_t unset[CAKE__SETTINGS] = {[CAKE__SETTING_STREAM_BATCH] = CAKE__STREAM_BATCH};
    const shared_listing_t *listing = arg;
    const cake__consistent_t *consistent = &listing->server->consistent;
    char configured_text[CAKE__SETTING_TEXT], current_text[CAKE__SETTING_TEXT];
    for (const cake__port_setting_t *row = cake__settings; consistent->dbs != 0 && row->about.name != NULL; row++) {
        if (row->parse_shared == NULL)
            continue;
        const uint64_t *configured = consistent->home.runner->defaults;
        row->format_shared(cake__dataset_settings(configured), configured_text);
        row->format_shared(cake__dataset_settings(consistent->status.settings), current_text);
        const cake__redis_shared_t shared = {.name = row->about.name,
                                             .value = current_text,
                                             .configured = configured_text,
                                             .is_default = configured[row->shared] == unset[row->shared],
                                             .is_stored = (consistent->status.stored_settings >> row->shared & 1) != 0};
        listing->fn(&shared, listing->arg);
    }
    return 0;
}

int cake__redis_list_shared(cake_redis_t *redis, cake__redis_shared_fn fn, void *arg)
{
    shared_listing_t listing = {(const cake__resp_server_t *)redis, fn, arg};
    return cake__store_run(listing.server->store, list_shared, &listing);
}

/* ---- The limits that the server changes -------------------------------------------------------------------------- */

typedef struct {
    cake__resp_server_t *server;
    cake__redis_limits_t limits;
} limits_change_t;

static int set_limits(void *arg)
{
    const limits_change_t *change = arg;
    const cake__redis_limits_t *limits = &change->limits;
    cake__resp_context_t *context = &change->server->context;
    cake__consistent_t *consistent = &change->server->consistent;
    const bool exceeds_store = limits->max_string_bytes > context->store->options.max_value_bytes;
    context->max_string_bytes = exceeds_store ? limits->max_string_bytes : 0;
    if (limits->lua_time_limit_ms != 0)
        configure_lua_time_limit(change->server, (int64_t)limits->lua_time_limit_ms);
    if (!cake__consistent_is_open(consistent))
        return 0;
    consistent->script_timeout_ms = limits->script_timeout_ms;
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        shard->runner->max_string_bytes = context->max_string_bytes;
        shard->runner->script_timeout_ms = limits->script_timeout_ms;
    }
    return 0;
}

int cake__redis_set_limits(cake_redis_t *redis, cake__redis_limits_t limits)
{
    limits_change_t change = {(cake__resp_server_t *)redis, limits};
    CAKE_ASSERT(limits.max_string_bytes <= CAKE_REDIS_STRING_MAX && limits.script_timeout_ms != 0);
    return cake__store_run(change.server->store, set_limits, &change);
}

uint64_t cake__redis_configured_script_timeout(const cake_redis_t *redis)
{
    return ((const cake__resp_server_t *)redis)->configured_limits.script_timeout_ms;
}

/* This function runs after a change of any cluster setting. It replaces lua-time-limit only if the stored script
 * timeout has changed, because a client may have given this node its own limit with CONFIG SET. */
void cake__redis_follow_limits(cake_node_t *node)
{
    const cake__port_limits_t *stored = cake__node_extension_arg(node, CAKE__SETTINGS_FOLLOWER);
    cake__resp_server_t *server = cake__node_extension_arg(node, CAKE__RESP_EXTENSION);
    if (stored == NULL || server == NULL)
        return;
    const cake__port_limits_t *configured = &server->configured_limits;
    const uint64_t timeout_ms =
        stored->script_timeout_ms != 0 ? stored->script_timeout_ms : configured->script_timeout_ms;
    const cake__redis_limits_t limits = {
        stored->max_string_bytes != 0 ? stored->max_string_bytes : configured->max_string_bytes, timeout_ms,
        stored->script_timeout_ms != server->stored_timeout_ms ? timeout_ms : 0};
    server->stored_timeout_ms = stored->script_timeout_ms;
    (void)set_limits(&(limits_change_t){server, limits});
}
