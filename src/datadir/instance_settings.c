/* instance_settings.c lists and changes the cluster settings for a program.
 *
 * A server knows all settings, and lets the other servers check a value. A change therefore goes to a server if one is
 * up, unless it is a command of the node's own consistent databases. Otherwise, the instance checks and writes it. */
#include "datadir/instance.h"

#include "base/number.h"
#include "datadir/json.h"
#include "datadir/settings/for_server.h"
#include "resp/server/for_server.h"

#include <sqlite3.h>

#define ATTEMPTS_MAX 8u /* A change starts again this often while other settings keep changing. */

static int read_stored(const cake__instance_t *instance, cake__owned_settings_t *stored)
{
    return cake__cluster_settings_read(instance->follower.replica, cake__owned_settings_set, stored);
}

/* ---- Listing ----------------------------------------------------------------------------------------------------- */

/* Each setting is a flag byte, its name and its value. Both strings end with a zero byte. */
static int add_setting(cake__buf_t *list, const char *name, const char *value, bool is_stored)
{
    cake__put_u8(list, is_stored);
    cake__put_bytes(list, name, strlen(name) + 1);
    cake__put_bytes(list, value, strlen(value) + 1);
    return list->err;
}

/* Reads the setting at the position *at, and advances the position. Returns false at the end of the list. */
static bool next_setting(const cake__buf_t *list, size_t *at, cake_setting_t *setting)
{
    if (*at >= list->len)
        return false;
    const char *name = (const char *)list->data + *at + 1, *value = name + strlen(name) + 1;
    *setting = (cake_setting_t){name, value, list->data[*at] != 0};
    *at += strlen(name) + strlen(value) + 3;
    return true;
}

static bool is_listed(const cake__buf_t *list, const char *name)
{
    cake_setting_t setting;
    for (size_t at = 0; next_setting(list, &at, &setting);) {
        if (strcmp(setting.name, name) == 0)
            return true;
    }
    return false;
}

/* The stored values also include the encrypted passwords and the progress of changes, which have no flag. */
static int add_stored(const char *const *columns, void *list)
{
    if (columns[0] == NULL || columns[1] == NULL)
        return CAKE_ECORRUPT;
    int64_t db;
    const bool is_database =
        strncmp(columns[0], "db.", 3) == 0 && cake__number_of(cake__slice_str(columns[0] + 3), &db);
    return is_database || cake__flag_find(columns[0]) != NULL ? add_setting(list, columns[0], columns[1], true) : 0;
}

/* Adds the options that the list lacks. The limits of the Redis port are 0 if the node has no port. */
static int add_unstored(const cake__cluster_options_t *configured, cake__buf_t *list)
{
    const bool has_port = configured->port.script_timeout_ms != 0;
    int err = 0;
    for (const cake__flag_t *flag = cake__flags; err == 0 && flag->name != NULL; flag++) {
        char value[CAKE__FLAG_RULE_TEXT];
        if (!cake__flag_is_option(flag) || (flag->kind == CAKE__FLAG_PORT && !has_port) || is_listed(list, flag->name))
            continue;
        cake__flag_format_option(flag, configured, value);
        err = add_setting(list, flag->name, value, false);
    }
    return err;
}

#ifdef CAKE__HAS_REDIS
static void add_shared(const cake__redis_shared_t *shared, void *list)
{
    (void)add_setting(list, shared->name, shared->value, shared->is_stored);
}

/* Reads the limits with which the Redis port was opened, and adds the settings of the consistent databases. */
static int read_port(const cake__instance_t *instance, cake__port_limits_t *configured, cake__buf_t *list)
{
    cake_redis_t *redis = cake__redis_find(instance->parts.node);
    if (redis == NULL)
        return 0;
    configured->script_timeout_ms = cake__redis_configured_script_timeout(redis);
    cake__redis_refresh_shared(redis);
    const int err = cake__redis_list_shared(redis, add_shared, list);
    return err != 0 ? err : list->err;
}

static int change_dataset(const cake__instance_t *instance, const char *name, const char *value, char *why)
{
    cake_redis_t *redis = cake__redis_find(instance->parts.node);
    return redis == NULL ? CAKE_ENOTFOUND : cake__redis_set_shared(redis, name, value, why);
}
#else
static int read_port(const cake__instance_t *instance, cake__port_limits_t *configured, cake__buf_t *list)
{
    return 0;
}

static int change_dataset(const cake__instance_t *instance, const char *name, const char *value, char *why)
{
    return CAKE_ENOTFOUND;
}
#endif

int cake_instance_list_settings(cake_instance_t *parts, cake_setting_fn fn, void *arg)
{
    const cake__instance_t *instance = (const cake__instance_t *)parts;
    cake__owned_settings_t stored = {0};
    cake__buf_t list = {.alloc = cake__alloc_or_default(NULL)};
    cake_setting_t setting;
    if (parts == NULL || fn == NULL)
        return CAKE_EINVAL;
    cake__cluster_options_t configured = instance->follower.configured;
    int err = read_stored(instance, &stored);
    if (err == 0)
        err = read_port(instance, &configured.port, &list);
    if (err == 0)
        err = cake__json_query("SELECT key, value FROM json_each(?1) ORDER BY key", cake__buf_slice(&stored.body),
                               add_stored, &list);
    if (err == 0)
        err = add_unstored(&configured, &list);
    for (size_t at = 0; err == 0 && next_setting(&list, &at, &setting);)
        fn(&setting, arg);
    cake__buf_free(&stored.body);
    cake__buf_free(&list);
    return err;
}

/* ---- Changing ---------------------------------------------------------------------------------------------------- */

/* One query finds the stored value of a setting, and computes the stored values after its change. */
#define EDIT_QUERY "SELECT (SELECT value FROM json_each(?1) WHERE key = %Q), json_patch(?1, json_object(%Q, %Q))"

typedef struct {
    const char *name, *value;
    char *why;
    bool has_seen; /* An attempt has set `seen`, which is NULL if the cluster stored no value. */
    char *seen;
    cake__buf_t body; /* The current attempt writes these values. */
} change_t;

/* Receives the row of EDIT_QUERY. Returns CAKE_EBUSY if another client has changed the setting. */
static int take_edit(const char *const *columns, void *arg)
{
    change_t *change = arg;
    if (columns[1] == NULL)
        return CAKE_ECORRUPT;
    if (change->has_seen &&
        cake__setting_is_contested(change->name, change->seen, columns[0], change->value, change->why))
        return CAKE_EBUSY;
    if (!change->has_seen && columns[0] != NULL && (change->seen = sqlite3_mprintf("%s", columns[0])) == NULL)
        return CAKE_ENOMEM;
    change->has_seen = true;
    cake__buf_clear(&change->body);
    cake__put_bytes(&change->body, columns[1], strlen(columns[1]));
    return change->body.err;
}

static int attempt_change(const cake__instance_t *instance, change_t *change)
{
    cake__owned_settings_t stored = {0};
    char *query = sqlite3_mprintf(EDIT_QUERY, change->name, change->name, change->value);
    int err = query == NULL ? CAKE_ENOMEM : read_stored(instance, &stored);
    if (err == 0)
        err = cake__json_query(query, cake__buf_slice(&stored.body), take_edit, change);
    const bool is_unchanged = stored.revision == 0 && change->value == NULL;
    const cake__settings_copy_t next = {stored.revision,
                                        is_unchanged ? cake__slice("", 0) : cake__buf_slice(&change->body)};
    if (err == 0)
        err = cake__cluster_settings_write(instance->follower.replica, next, change->why);
    cake__buf_free(&stored.body);
    sqlite3_free(query);
    return err;
}

static int change_option(const cake__instance_t *instance, const cake__flag_t *flag, const char *value, char *why)
{
    char rule[CAKE__FLAG_RULE_TEXT];
    if (value != NULL && !cake__flag_read_option(flag, value, &(cake__cluster_options_t){0}, rule)) {
        (void)snprintf(why, CAKE__SETTINGS_REASON_TEXT, "%s must be %s, not \"%.80s\"", flag->name, rule, value);
        return CAKE_EINVAL;
    }
    change_t change = {flag->name, value, why, .body.alloc = cake__alloc_or_default(NULL)};
    int err = CAKE_ECONFLICT;
    for (unsigned attempt = 0; err == CAKE_ECONFLICT && attempt < ATTEMPTS_MAX; attempt++) {
        why[0] = '\0';
        err = attempt_change(instance, &change);
    }
    sqlite3_free(change.seen);
    cake__buf_free(&change.body);
    return err == CAKE_EBUSY ? CAKE_ECONFLICT : err;
}

static int change_setting(const cake__instance_t *instance, const char *name, const char *value, char *why)
{
    const cake__flag_t *flag = cake__flag_find(name);
    bool has_server = false;
    int err = change_dataset(instance, name, value, why);
    if (err != CAKE_ENOTFOUND)
        return err;
    err = cake__cluster_settings_ask_servers(instance->parts.store, name, value, &has_server, why);
    if (err != 0 || has_server)
        return err;
    if (cake__flag_is_option(flag))
        return change_option(instance, flag, value, why);
    (void)snprintf(why, CAKE__SETTINGS_REASON_TEXT,
                   "this node has no setting %.60s, and no server is up that could have it", name);
    return CAKE_ENOTFOUND;
}

int cake_instance_set_setting(cake_instance_t *parts, const char *name, const char *value,
                              cake_cluster_outcome_t *outcome)
{
    cake_cluster_outcome_t result = {0};
    if (parts == NULL || name == NULL || !cake__outcome_is_valid(outcome))
        return CAKE_EINVAL;
    const int err = change_setting((const cake__instance_t *)parts, name, value, result.message);
    if (err == 0)
        result.message[0] = '\0';
    return cake__outcome_deliver(&result, err, outcome);
}
