/* config.c implements CONFIG with the table of settings.h, and with cluster_settings.h. */
#include "resp/server/auth.h"
#include "resp/server/cluster_settings.h"
#include "resp/server/settings.h"
#include "resp/session/commands.h"
#include "resp/session/rights.h"
#include "resp/session/tracking.h"

#define PASSWORD "requirepass"

static bool is_requested(const cake__resp_call_t *call, const char *name)
{
    for (size_t i = 2; i < call->argc; i++) {
        if (cake__glob_match_name(call->argv[i], name))
            return true;
    }
    return false;
}

static void run_get(cake__resp_call_t *call)
{
    const cake__port_setting_t *requested[CAKE__REDIS_SETTINGS_MAX];
    char value[CAKE__SETTING_TEXT];
    const cake__resp_server_t *server = cake__server_of(cake__session_of(call)->context);
    size_t count = 0, cluster_count = 0;
    for (const cake__port_setting_t *setting = cake__settings; setting->about.name != NULL; setting++) {
        if (is_requested(call, setting->about.name))
            requested[count++] = setting;
    }
    for (cake__cluster_setting_t setting = {0}; cake__cluster_setting_next(server, &setting);)
        cluster_count += is_requested(call, setting.name);
    cake__reply_map(&call->reply, count + cluster_count);
    for (size_t i = 0; i < count; i++) {
        cake__setting_format(requested[i], cake__session_of(call), value);
        cake__reply_pair(&call->reply, requested[i]->about.name, value);
    }
    for (cake__cluster_setting_t setting = {0}; cake__cluster_setting_next(server, &setting);) {
        if (is_requested(call, setting.name))
            cake__reply_pair(&call->reply, setting.name, setting.value);
    }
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

static const char *parse_import_clock(cake_slice_t text, uint64_t *value)
{
    return cake__parse_size(text, value) ? NULL : "argument must be a Unix time in milliseconds, or 0";
}

/* Only a migration uses this setting, and CONFIG GET does not show it. */
static const cake__port_setting_t import_clock = {{"import-clock-ms"},
                                                  .parse_shared = parse_import_clock,
                                                  .shared = (cake__shared_setting_t)CAKE__SETTING_IMPORT_CLOCK};

static const char *parse_shared_name(cake_slice_t text, uint64_t *value)
{
    const cake__port_setting_t *setting = cake__setting_find(text);
    if (setting == NULL || setting->parse_shared == NULL)
        return "argument must be the name of a setting that the consistent databases store";
    *value = setting->shared;
    return NULL;
}

/* `datacake config unset` deletes a stored value through this name. */
static const cake__port_setting_t unset = {
    {CAKE__REDIS_UNSET}, .parse_shared = parse_shared_name, .shared = (cake__shared_setting_t)CAKE__SETTING_UNSET};

/* Returns NULL unless the selected database is consistent, and has a shared setting with this name. */
static const cake__port_setting_t *find_shared(const cake__resp_client_t *client, cake_slice_t name)
{
    const cake__port_setting_t *setting = cake__arg_is(name, import_clock.about.name) ? &import_clock
                                          : cake__arg_is(name, unset.about.name)      ? &unset
                                                                                      : cake__setting_find(name);
    const bool is_shared = setting != NULL && setting->parse_shared != NULL &&
                           cake__selected_db(&client->session)->capabilities.has_dataset;
    return is_shared ? setting : NULL;
}

/* The leader has the value already, unless the command is part of a transaction that began in another mode. */
static const char *set_shared(const cake__resp_client_t *client, const cake__port_setting_t *setting, cake_slice_t text,
                              bool applies)
{
    uint64_t value = 0;
    const char *problem = setting->parse_shared(text, &value);
    if (setting == &import_clock && client->session.state.is_in_multi)
        return "the import clock cannot be set in a transaction";
    if (setting == &unset && client->session.state.is_in_multi)
        return "a setting cannot be unset in a transaction";
    if (setting == &unset && !cake__store_understands(client->server->store, CAKE__FEATURE_SETTINGS))
        return "a setting cannot be unset until all nodes have been upgraded";
    if (problem == NULL && applies && client->session.state.is_in_multi &&
        client->session.state.multi.has_sent_settings)
        client->server->consistent.status.settings[setting->shared] = value;
    else if (problem == NULL && applies && client->session.state.is_in_multi)
        cake__consistent_set(&client->server->consistent, setting->shared, value);
    return problem;
}

static bool has_value(const cake__resp_client_t *client, const cake__port_setting_t *setting, cake_slice_t value)
{
    char current[CAKE__SETTING_TEXT];
    cake__setting_format(setting, &client->session, current);
    return cake__arg_is(value, current);
}

/* Returns why the setting cannot have this value, or NULL. The change is made only if `applies` is true. */
static const char *set_one(const cake__resp_client_t *client, cake_slice_t name, cake_slice_t value, bool applies)
{
    const cake__port_setting_t *shared = find_shared(client, name), *setting = cake__setting_find(name);
    if (cake__arg_is(name, PASSWORD))
        return "the password changes the users of the cluster, so set it with a command of its own";
    if (shared != NULL)
        return set_shared(client, shared, value, applies);
    if (setting != NULL && cake__setting_is_local(setting))
        return cake__setting_change(setting, applies ? client->server : NULL, value);
    if (is_tuning(name) || (setting != NULL && has_value(client, setting, value)))
        return NULL;
    if (cake__is_cluster_setting(client->server, name))
        return "the setting belongs to the whole cluster, so set it with a command of its own, outside a transaction";
    return "can't set immutable config: use datacake config, or the flags or the configuration file of the node";
}

/* Replies with an error, and returns false, unless all pairs of CONFIG SET are valid. */
static bool check_changes(cake__resp_call_t *call)
{
    if (call->argc % 2 != 0)
        return cake__reject(call, "ERR wrong number of arguments for 'config|set' command");
    for (size_t i = 2; i < call->argc; i += 2) {
        const char *problem = set_one(cake__client_of(call), call->argv[i], call->argv[i + 1], false);
        for (size_t k = 2; k < i && k <= 2 * (size_t)CAKE__REDIS_SETTINGS_MAX; k += 2)
            problem = cake__slice_equal(call->argv[k], call->argv[i]) ? "duplicate parameter" : problem;
        if (problem != NULL) {
            cake__config_refuse(call, call->argv[i], problem);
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
        const cake__port_setting_t *setting = find_shared(cake__client_of(call), call->argv[i]);
        uint64_t value = 0;
        if (setting == NULL || setting->parse_shared(call->argv[i + 1], &value) != NULL)
            continue;
        cake__put_varint(body, setting->shared);
        cake__put_varint(body, value);
    }
}

/* A client that repeats the current proto-max-bulk-len does not want the cluster to store that value. */
static bool changes_cluster_setting(const cake__resp_call_t *call)
{
    const cake__resp_client_t *client = cake__client_of(call);
    if (call->argc != 4 || client->session.state.is_in_multi ||
        !cake__is_cluster_setting(client->server, call->argv[2]))
        return false;
    const cake__port_setting_t *alias = cake__setting_find(call->argv[2]);
    return client->query != NULL || alias == NULL || !has_value(client, alias, call->argv[3]);
}

static void run_set(cake__resp_call_t *call)
{
    cake__resp_server_t *server = cake__client_of(call)->server;
    if (call->argc == 4 && cake__arg_is(call->argv[2], PASSWORD)) {
        cake__set_default_password(call, call->argv[3]);
        return;
    }
    if (changes_cluster_setting(call)) {
        cake__cluster_setting_change(call);
        return;
    }
    if (!check_changes(call))
        return;
    for (size_t i = 2; i < call->argc && !cake__session_of(call)->state.is_in_multi; i += 2) {
        if (find_shared(cake__client_of(call), call->argv[i]) != NULL &&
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

/* The cluster stores all other changes immediately. */
static void run_rewrite(cake__resp_call_t *call)
{
    const char *name = cake__settings_find_local_change(cake__client_of(call)->server);
    if (name == NULL)
        cake__reply_ok(&call->reply);
    else
        cake__reply_error(&call->reply,
                          "ERR the change of %s lasts only until this node stops, because the node never writes its "
                          "configuration file; add the setting to that file",
                          name);
}

/* clang-format off */
static const cake__command_t config_subcommands[] = {
    {"get", run_get, -3, 0, GROUP_SERVER, NO_KEYS,
     "pattern...", "Returns the settings whose names match.", .categories = ACL_ADMIN},
    {"resetstat", run_resetstat, 2, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "", "Resets the counters of INFO on this node.", .categories = ACL_ADMIN},
    {"rewrite", run_rewrite, 2, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "", "Checks that all changes of CONFIG SET outlast a restart.", .categories = ACL_ADMIN},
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
