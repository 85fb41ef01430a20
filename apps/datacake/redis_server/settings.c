/* settings.c translates the Redis settings that concern neither addresses, users nor the data directory. */
#include "redis_server/launch.h"

#include <stdio.h>
#include <stdlib.h>

#define NAMES_PER_LINE_MAX 1500u /* A line of the log has room for this many bytes of names. */

static void translate_text(launch_t *launch, setting_t setting, const char *flag)
{
    const char *value = redis_conf_get(&launch->conf, setting, NULL);
    if (value != NULL)
        launch_default(launch, flag, "%s", value);
}

/* Redis accepts larger values than Datacake. Such a value asks for as much as possible. */
static void translate_number(launch_t *launch, setting_t setting, const char *flag, uint64_t less)
{
    const uint64_t most = cake__flag_find(flag)->most;
    const char *value = redis_conf_get(&launch->conf, setting, NULL);
    if (value == NULL)
        return;
    const uint64_t number = strtoull(value, NULL, 10) - less;
    if (number > most)
        text_printf(&launch->front.warnings, "using --%s %llu, which is the maximum\n", flag, (unsigned long long)most);
    launch_default(launch, flag, "%llu", (unsigned long long)(number > most ? most : number));
}

/* The port reads some of these directives itself (translate_port_values). */
static void translate_equivalents(launch_t *launch)
{
    for (const flag_t *flag = cake__flags; flag->name != NULL; flag++) {
        directive_t directive;
        if (flag->redis_form == CAKE__DIRECTIVE_OF_PORT || !directive_find(flag->redis_names[0], &directive))
            continue;
        if (flag->most != 0)
            translate_number(launch, directive.setting, flag->name, 0);
        else
            translate_text(launch, directive.setting, flag->name);
    }
}

static void translate_path(launch_t *launch, setting_t setting, const char *flag)
{
    const char *path = launch_path(launch, setting);
    if (path != NULL)
        launch_default(launch, flag, "%s", path);
}

/* Redis accepts larger values than the port, and uses 0 or a negative value for "no limit". */
static const char *fit_value(launch_t *launch, const cake__redis_setting_t *setting, const char *text)
{
    char *end;
    const long long number = strtoll(text, &end, 10);
    if (setting->least == setting->most || end == text || *end != 0 ||
        (number >= setting->least && number <= setting->most))
        return text;
    const long long limit = number < setting->least && setting->least <= 0 ? setting->least : setting->most;
    text_printf(&launch->front.warnings, "using %s %lld, which is the limit\n", setting->name, limit);
    return launch_keep(launch, "%lld", limit);
}

/* Version 0.4.0 ignored these directives, so an invalid value must not prevent the start. */
static void translate_port_values(launch_t *launch)
{
    cake__redis_extras_t *extras = &launch->front.redis;
    for (size_t i = 0; i < launch->conf.port_value_count; i++) {
        const cake__redis_setting_t *setting = launch->conf.port_values[i].setting;
        const flag_t *flag = cake__flag_of_directive(setting->name);
        if (flag != NULL && args_has(&launch->args, flag->name))
            continue;
        const cake__redis_value_t value = {setting, fit_value(launch, setting, launch->conf.port_values[i].text)};
        const char *problem = value.text == NULL ? "out of memory" : cake__redis_check_value(value);
        if (problem == NULL)
            extras->values[extras->value_count++] = value;
        else
            text_printf(&launch->front.warnings, "ignoring %s: %s\n", setting->name, problem);
    }
}

/* Redis never aborts a script, so lua-time-limit can only raise the time after which Datacake does. */
static void translate_script_timeout(launch_t *launch)
{
    const flag_t *flag = cake__flag_find("redis-script-timeout-ms");
    const uint64_t limit_ms = server_front_lua_time_limit(&launch->front);
    if (limit_ms > strtoull(flag->fallback, NULL, 10))
        launch_default(launch, flag->name, "%llu", (unsigned long long)limit_ms);
}

static bool is_nonzero(const launch_t *launch, setting_t setting)
{
    const char *value = redis_conf_get(&launch->conf, setting, "0");
    return value[strspn(value, "0")] != 0;
}

static int translate_tls(launch_t *launch)
{
    const args_t *args = &launch->args;
    if (!is_nonzero(launch, SETTING_TLS_PORT)) {
        if (launch->conf.values[SETTING_TLS_CERT] != NULL)
            text_add(&launch->front.warnings, "ignoring tls-cert-file, because tls-port is not set\n");
        return 0;
    }
    if (is_nonzero(launch, SETTING_PORT))
        return fail(args, EXIT_USAGE, "a node has only one Redis port; set either port or tls-port to 0");
    if (strcmp(redis_conf_get(&launch->conf, SETTING_TLS_AUTH_CLIENTS, "yes"), "yes") == 0)
        return fail(args, EXIT_USAGE,
                    "the Redis port cannot verify client certificates, which Redis requires by default; set "
                    "tls-auth-clients no, and protect the port with requirepass");
    translate_path(launch, SETTING_TLS_CERT, "redis-cert");
    translate_path(launch, SETTING_TLS_KEY, "redis-key");
    if (!args_has(args, "redis-cert") || !args_has(args, "redis-key"))
        return fail(args, EXIT_USAGE, "tls-port requires tls-cert-file and tls-key-file");
    return 0;
}

static void translate_log_level(launch_t *launch)
{
    static const char *const levels[][2] = {{"debug", "debug"}, {"warning", "warn"}, {"nothing", "error"}};
    for (size_t i = 0; i < sizeof levels / sizeof levels[0]; i++)
        if (strcmp(redis_conf_get(&launch->conf, SETTING_LOGLEVEL, ""), levels[i][0]) == 0)
            launch_default(launch, "log-level", "%s", levels[i][1]);
}

static void list_names(text_t *lines, const char *introduction, const text_t *names)
{
    for (size_t at = 0, len = 0; at < names->len; at += len + 2) {
        len = names->len - at - 2;
        if (len > NAMES_PER_LINE_MAX)
            len = NAMES_PER_LINE_MAX + strcspn(names->data + at + NAMES_PER_LINE_MAX, ",");
        text_printf(lines, "%s: %.*s\n", introduction, (int)len, names->data + at);
    }
}

bool launch_is_cluster_enabled(const launch_t *launch)
{
    return strcmp(redis_conf_get(&launch->conf, SETTING_CLUSTER_ENABLED, "no"), "yes") == 0;
}

static bool has_db_flag(const launch_t *launch, const char *prefix)
{
    const char *given[ARGS_VALUES_MAX];
    const size_t count = args_values(&launch->args, "redis-db", given, ARGS_VALUES_MAX);
    bool has_flag = false;
    for (size_t i = 0; i < count; i++)
        has_flag |= strncmp(given[i], prefix, strlen(prefix)) == 0;
    return has_flag;
}

int launch_translate_settings(launch_t *launch)
{
    if (!has_db_flag(launch, "*=")) /* A --redis-db flag for one database overrides this flag. */
        launch_add(launch, "redis-db", "*=consistent");
    if (launch_is_cluster_enabled(launch) && !has_db_flag(launch, "0="))
        launch_add(launch, "redis-db", "0=consistent,sharded");
    translate_log_level(launch);
    translate_equivalents(launch);
    /* Redis counts its main thread among the I/O threads. */
    translate_number(launch, SETTING_IO_THREADS, "redis-io-threads", 1);
    translate_port_values(launch);
    translate_script_timeout(launch);
    launch->front.log_file.path = launch_path(launch, SETTING_LOGFILE);
    translate_path(launch, SETTING_UNIXSOCKET, "redis-socket");
    if (args_has(&launch->args, "redis-socket") && is_nonzero(launch, SETTING_UNIXSOCKETPERM))
        translate_text(launch, SETTING_UNIXSOCKETPERM, "redis-socket-mode");
    list_names(&launch->front.warnings, "ignoring Redis settings that Datacake does not support",
               &launch->conf.unsupported);
    list_names(&launch->front.notes, "ignoring Redis settings that do not apply to Datacake",
               &launch->conf.without_effect);
    list_names(&launch->front.notes, "using the last value of Redis settings that are given more than once",
               &launch->conf.repeated);
    return translate_tls(launch);
}
