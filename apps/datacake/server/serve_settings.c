/* serve_settings.c reads and checks the flags of `datacake serve`. */
#include "common/text.h"
#include "input/users_file.h"
#include "server/addresses.h"
#include "server/server.h"

#include <strings.h>
#include <unistd.h>

#define NAME_MAX_BYTES 63u

static int read_tokens(server_t *server)
{
    const char *path = args_value(server->args, "http-token", NULL);
    char message[PLAIN_MESSAGE_MAX];
    if (path == NULL || tokens_read(path, &server->tokens, message) == 0)
        return 0;
    return fail(server->args, EXIT_USAGE, "--http-token %s: %s", path, message);
}

static int read_users(server_t *server)
{
    const char *path = args_value(server->args, "users", NULL);
    char message[PLAIN_MESSAGE_MAX];
    if (path != NULL && users_file_read(path, &server->users, message) != 0)
        return fail(server->args, EXIT_USAGE, "--users %s: %s; see: datacake help user", path, message);
    server->redis.users = server->users;
    server->redis.trusts_network = server->front->trusts_network || server->front->acl.summary.requires_login;
    return 0;
}

static int read_numbers(server_t *server)
{
    const args_t *args = server->args;
    if (!args_has(args, "node-id"))
        return fail(args, EXIT_USAGE,
                    "--node-id is required; choose a number from 1 to 65535 that no other node of the cluster uses");
    if (args_setting_number(args, "node-id", &server->node_id) != 0 ||
        args_setting_number(args, "lanes", &server->lanes) != 0 ||
        args_setting_number(args, "timeout-ms", &server->timeout_ms) != 0 ||
        args_setting_number(args, "max-memory-mib", &server->max_memory_mib) != 0 ||
        args_setting_number(args, "max-process-memory-mib", &server->max_process_mib) != 0 ||
        args_setting_number(args, "capacity-mib", &server->capacity_mib) != 0 ||
        args_setting_number(args, "max-body-mib", &server->max_body_mib) != 0 ||
        args_setting_number(args, "max-connections", &server->max_connections) != 0 ||
        args_setting_number(args, "acceptors-patience-s", &server->patience_s) != 0 ||
        args_setting_number(args, "bootstrap-expect", &server->bootstrap_expect) != 0 ||
        args_setting_number(args, "idle-s", &server->idle_s) != 0 ||
        args_setting_number(args, "drain-s", &server->drain_s) != 0)
        return EXIT_USAGE;
    if (args_has(args, "bootstrap-expect") && server->bootstrap_expect == 0)
        server->bootstrap_expect = CAKE_BOOTSTRAP_NEVER;
    return 0;
}

/* Without --replace-after, the registers choose a time that also depends on --acceptors-patience-s. */
static int read_options(server_t *server)
{
    const args_t *args = server->args;
    char rule[CAKE__FLAG_RULE_TEXT];
    for (const flag_t *flag = cake__flags; flag->name != NULL; flag++) {
        const char *text = flag->kind == CAKE__FLAG_OPTION ? args_setting(args, flag->name) : NULL;
        if (text != NULL && !cake__flag_read_option(flag, text, &server->options, rule))
            return fail(args, EXIT_USAGE, "--%s must be %s, not \"%s\"%s", flag->name, rule, text,
                        strcmp(flag->name, "acceptors") == 0 ? "; see: datacake help acceptors" : "");
    }
    if (!args_has(args, "replace-after"))
        server->options.replace_after_ms = server->options.replace_replicas_after_ms = 0;
    return 0;
}

int server_read_cluster_flags(server_t *server)
{
    const args_t *args = server->args;
    if (read_options(server) != 0 || args_setting_number(args, "max-value-mib", &server->max_value_mib) != 0)
        return EXIT_USAGE;
    server->redis.max_string_mib = server->max_value_mib;
    server->redis.keeps_groups = server->merged.keeps_groups;
    server->redis.stored_dbs = server->merged.stored_dbs;
    /* The node may have been down when the cluster stored the value. A candidate has no applied values. */
    if (json_object_get(server->settings.applied.values, "max-value-mib") != NULL &&
        server->max_body_mib << 20 < server->options.max_value_bytes) {
        server->max_body_mib = server->options.max_value_bytes >> 20;
        log_line(&server->log, CAKE_LOG_WARN, "using --max-body-mib %llu, which the stored max-value-mib requires",
                 (unsigned long long)server->max_body_mib);
    }
    if (server->max_body_mib << 20 < server->options.max_value_bytes)
        return fail(args, EXIT_USAGE, "--max-body-mib must be at least --max-value-mib");
    return backup_schedule_read(args, &server->backups) != 0 ? EXIT_USAGE : redis_read(args, &server->redis);
}

/* A stored location must not keep this node from starting, because the other nodes can make the backups. */
static int check_backup_flags(const server_t *server)
{
    const args_t *flags = server->settings.flags;
    if (json_object_get(server->settings.applied.values, "backup-to") != NULL)
        return 0;
    const bool may_be_unset = server->settings.applied.revision != 0; /* The cluster may have had a location. */
    if (!may_be_unset && !args_has(flags, "backup-to") &&
        (args_has(flags, "backup-every") || args_has(flags, "backup-keep")))
        return fail(flags, EXIT_USAGE, "--backup-every and --backup-keep require --backup-to");
    return backup_schedule_check(flags, is_in_memory(server));
}

static int check_name(const args_t *args, const char *flag)
{
    const char *name = args_value(args, flag, "default");
    size_t len = strlen(name);
    if (len > 0 && len <= NAME_MAX_BYTES && is_utf8_name(name, len))
        return 0;
    return fail(args, EXIT_USAGE, "--%s must be 1 to %u bytes of UTF-8 without control characters", flag,
                NAME_MAX_BYTES);
}

static const char *const storages[] = {"sqlite", "lmdb", "memory"};

static int read_storage(server_t *server)
{
    const args_t *args = server->args;
    const char *name = args_setting(args, "storage");
    for (size_t i = 0; i < sizeof(storages) / sizeof(storages[0]); i++)
        if (strcasecmp(name, storages[i]) == 0)
            server->storage_name = storages[i];
    if (server->storage_name == NULL)
        return fail(args, EXIT_USAGE, "--storage must be sqlite, lmdb or memory, not \"%s\"", name);
    if (!is_in_memory(server) && !args_has(args, "data-dir"))
        return fail(args, EXIT_USAGE, "--data-dir is required; to run without persistence, use --storage memory");
    const char *limit = args_has(args, "max-memory-mib") ? "max-memory-mib" : "max-process-memory-mib";
    if (!is_in_memory(server) && args_has(args, limit))
        return fail(args, EXIT_USAGE, "--%s requires --storage memory; %s is limited only by disk space", limit,
                    server->storage_name);
    if (args_has(args, "max-memory-mib") && args_has(args, "max-process-memory-mib"))
        return fail(args, EXIT_USAGE, "--max-memory-mib and --max-process-memory-mib cannot be used together");
    return 0;
}

int server_read_flags(server_t *server)
{
    const args_t *args = server->args;
    const char *level = args_setting(args, "log-level"), *format = args_setting(args, "log-format");
    server->log.is_json = strcasecmp(format, "json") == 0;
    if (log_level_parse(level, &server->log.least) != 0)
        return fail(args, EXIT_USAGE, "--log-level must be debug, info, warn or error, not \"%s\"", level);
    if (!server->log.is_json && strcasecmp(format, "text") != 0)
        return fail(args, EXIT_USAGE, "--log-format must be text or json, not \"%s\"", format);
    if (read_storage(server) != 0)
        return EXIT_USAGE;
    if (args_values(args, "seed", NULL, 0) > SEEDS_MAX)
        return fail(args, EXIT_USAGE, "too many --seed flags; the maximum is %u", SEEDS_MAX);
    if (args_values(args, "http-name", server->http_names + 1, HTTP_NAMES_MAX) > HTTP_NAMES_MAX)
        return fail(args, EXIT_USAGE, "too many --http-name flags; the maximum is %u", HTTP_NAMES_MAX);
    server->http_names[0] = args_setting(args, "http");
    const bool has_host_name = gethostname(server->host_name, sizeof server->host_name - 1) == 0;
    server->machine_name = args_value(args, "machine", has_host_name ? server->host_name : NULL);
    server->hook = log_hook(&server->log);
    int err = addresses_check_syntax(args);
    if (err == 0)
        err = check_name(args, "cluster-id");
    if (err == 0)
        err = check_name(args, "data-center");
    if (err == 0)
        err = check_name(args, "machine");
    if (err == 0)
        err = read_numbers(server);
    if (err == 0)
        err = read_users(server);
    if (err == 0 && (security_read(&server->security, args) != 0 ||
                     security_read_http(&server->security, args, &server->certificate) != 0))
        err = fail(args, EXIT_USAGE, "%s", server->security.message);
    if (err == 0)
        err = server_load_settings(server);
    if (err == 0)
        err = server_blame_settings(server, server_read_cluster_flags(server));
    if (err == 0)
        err = check_backup_flags(server);
    if (err == 0) {
        security_warn(args, &server->log);
        server->scheme = server->certificate == NULL ? "http" : "https";
    }
    return err != 0 ? err : read_tokens(server);
}
