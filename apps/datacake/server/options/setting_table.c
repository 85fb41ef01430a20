#include "server/options/setting_table.h"

#include <assert.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include <datacake/redis.h>

#define SETTINGS_MAX 48u

/* ---- The list ---------------------------------------------------------------------------------------------------- */

static cluster_setting_t settings[SETTINGS_MAX + 1];

static cluster_setting_t *add_setting(cluster_setting_t *at, const char *name, cake__flag_kind_t kind,
                                      const flag_t *flag)
{
    assert(at < settings + SETTINGS_MAX && strlen(name) < sizeof at->name);
    *at = (cluster_setting_t){.kind = kind, .flag = flag};
    (void)snprintf(at->name, sizeof at->name, "%s", name);
    return at + 1;
}

static void derive_settings(void)
{
    cluster_setting_t *end = settings;
    for (const flag_t *flag = cake__flags; flag->name != NULL; flag++) {
        for (unsigned db = 0; flag->kind == CAKE__FLAG_DATABASE && db < CAKE_REDIS_DBS_MAX; db++) {
            char name[16];
            (void)snprintf(name, sizeof name, "db.%u", db);
            end = add_setting(end, name, flag->kind, flag);
        }
        if (flag->kind == CAKE__FLAG_DATASET)
            end = add_setting(end, flag->redis_names[0], flag->kind, NULL);
        else if (flag->kind != CAKE__FLAG_NODE && flag->kind != CAKE__FLAG_DATABASE)
            end = add_setting(end, flag->name, flag->kind, flag);
    }
    end = add_setting(end, "stream-node-max-entries", CAKE__FLAG_DATASET, NULL);
    end = add_setting(end, PASSWORD_SETTING, CAKE__FLAG_PASSWORD, NULL);
    (void)add_setting(end, "previous-" PASSWORD_SETTING, CAKE__FLAG_PREVIOUS_PASSWORD, NULL);
}

const cluster_setting_t *cluster_settings(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    (void)pthread_once(&once, derive_settings);
    return settings;
}

const cluster_setting_t *cluster_setting_find(const char *name)
{
    CLUSTER_SETTINGS_FOR_EACH(setting)
    {
        if (strcmp(setting->name, name) == 0)
            return setting;
    }
    return NULL;
}

bool cluster_setting_applies(const cluster_setting_t *setting, const args_t *args)
{
    return setting->flag != NULL && (strncmp(setting->flag->name, "redis-", 6) != 0 || args_has(args, "redis") ||
                                     args_has(args, "redis-cluster") || args_has(args, "redis-socket"));
}

/* ---- Reading the flags ------------------------------------------------------------------------------------------- */

static const char *database_number(const cluster_setting_t *setting)
{
    return setting->name + strlen("db.");
}

unsigned cluster_setting_db(const cluster_setting_t *setting)
{
    assert(setting->kind == CAKE__FLAG_DATABASE);
    return (unsigned)strtoul(database_number(setting), NULL, 10);
}

/* Returns the mode of a value of --redis-db, or NULL if the value concerns another database. */
static const char *mode_of(const char *value, const char *number)
{
    const size_t len = strlen(number);
    return strncmp(value, number, len) == 0 && value[len] == '=' ? value + len + 1 : NULL;
}

/* Without a wildcard, a node has only database 0 and the databases that the flags name. */
static bool read_database(const cluster_setting_t *setting, const char *const *values, size_t count, text_t *out)
{
    const char *own = NULL, *wildcard = "";
    for (size_t i = 0; i < count; i++) {
        const char *mode = mode_of(values[i], database_number(setting)), *common = mode_of(values[i], "*");
        own = mode != NULL ? mode : own;
        wildcard = common != NULL && strlen(common) > strlen(wildcard) ? common : wildcard;
    }
    const bool is_implicit = *wildcard == '\0' && strcmp(database_number(setting), "0") == 0;
    text_add(out, own != NULL ? own : is_implicit ? "data" : wildcard);
    return own != NULL;
}

bool cluster_setting_read(const cluster_setting_t *setting, const args_t *args, text_t *out)
{
    const char *values[ARGS_VALUES_MAX];
    const size_t count = args_values(args, setting->flag->name, values, ARGS_VALUES_MAX);
    if (setting->kind == CAKE__FLAG_DATABASE)
        return read_database(setting, values, count, out);
    const char *first =
        setting->kind == CAKE__FLAG_PREFIXES && count > 0 ? values[0] : args_setting(args, setting->flag->name);
    text_add(out, first != NULL ? first : "");
    for (size_t i = 1; i < count && setting->kind == CAKE__FLAG_PREFIXES; i++)
        text_printf(out, " %s", values[i]);
    return count > 0;
}

/* ---- Merging ----------------------------------------------------------------------------------------------------- */

/* Takes the string over, and returns its text, or NULL if the process is out of memory. */
static const char *keep(merged_flags_t *merged, json_t *string)
{
    return json_array_append_new(merged->strings, string) == 0 ? json_string_value(string) : NULL;
}

/* Stores the values that the flag gets for a stored value, and returns their number. A value may be NULL. */
static size_t list_values(merged_flags_t *merged, const cluster_setting_t *setting, const char *stored,
                          const char *values[ARGS_VALUES_MAX + 1])
{
    size_t count = 0;
    if (setting->kind == CAKE__FLAG_DATABASE) {
        const size_t given = args_values(&merged->args, setting->flag->name, values, ARGS_VALUES_MAX);
        for (size_t i = 0; i < given; i++) {
            if (mode_of(values[i], database_number(setting)) == NULL)
                values[count++] = values[i];
        }
        values[count++] = keep(merged, json_sprintf("%s=%s", database_number(setting), stored));
    } else if (setting->kind == CAKE__FLAG_PREFIXES) {
        for (size_t len; count < ARGS_VALUES_MAX && (len = strcspn(stored += strspn(stored, " "), " ")) > 0;
             stored += len)
            values[count++] = keep(merged, json_stringn(stored, len));
    } else if (*stored != '\0' || setting->flag->fallback != NULL) { /* An empty backup-to turns the flag off. */
        values[count++] = keep(merged, json_string(stored));
    }
    return count;
}

int merged_flags_init(merged_flags_t *merged, const args_t *flags, const json_t *stored, char *message)
{
    *merged = (merged_flags_t){*flags, json_array(), json_object_get(stored, KEEPS_GROUPS) != NULL};
    merged->args.message = message;
    CLUSTER_SETTINGS_FOR_EACH(setting)
    {
        const char *value = json_string_value(json_object_get(stored, setting->name)), *values[ARGS_VALUES_MAX + 1];
        if (value == NULL || !cluster_setting_applies(setting, flags))
            continue;
        if (setting->kind == CAKE__FLAG_DATABASE)
            merged->stored_dbs |= 1u << cluster_setting_db(setting);
        const size_t count = list_values(merged, setting, value, values);
        for (size_t i = 0; i < count; i++) {
            if (values[i] == NULL)
                return fail(&merged->args, EXIT_OTHER, "out of memory");
        }
        const int status = args_replace(&merged->args, setting->flag->name, values, count);
        if (status != 0)
            return status;
    }
    return 0;
}

void merged_flags_free(merged_flags_t *merged)
{
    json_decref(merged->strings);
    merged->strings = NULL;
}
