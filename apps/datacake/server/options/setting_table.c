#include "server/options/setting_table.h"

#include <stdio.h>

#define DATABASE(number)                                                                                               \
    {                                                                                                                  \
        "db." #number, KIND_DATABASE, "redis-db", ""                                                                   \
    }
#define FLAG(name, kind, fallback)                                                                                     \
    {                                                                                                                  \
        name, kind, name, fallback                                                                                     \
    }

/* clang-format off */
const cluster_setting_t cluster_settings[] = {
    {"maxmemory", KIND_DATASET},
    {"maxmemory-policy", KIND_DATASET},
    {"notify-keyspace-events", KIND_DATASET},
    {"stream-node-max-entries", KIND_DATASET},
    DATABASE(0), DATABASE(1), DATABASE(2), DATABASE(3), DATABASE(4), DATABASE(5), DATABASE(6), DATABASE(7),
    DATABASE(8), DATABASE(9), DATABASE(10), DATABASE(11), DATABASE(12), DATABASE(13), DATABASE(14), DATABASE(15),
    FLAG("backup-to", KIND_BACKUP, ""),
    FLAG("backup-every", KIND_BACKUP, "24h"),
    FLAG("backup-keep", KIND_BACKUP, "7"),
    FLAG("replace-after", KIND_LIVE, "300"),
    FLAG("max-tombstones", KIND_LIVE, "4000000"),
    FLAG("max-value-mib", KIND_AT_START, "16"),
    FLAG("redis-script-timeout-ms", KIND_AT_START, "5000"),
    FLAG("redis-strong", KIND_AT_START, ""),
    FLAG("acceptors", KIND_AT_START, "auto"),
    {PASSWORD_SETTING, KIND_PASSWORD},
    {"previous-" PASSWORD_SETTING, KIND_PREVIOUS_PASSWORD},
    {NULL},
};
/* clang-format on */

const cluster_setting_t *cluster_setting_find(const char *name)
{
    for (const cluster_setting_t *setting = cluster_settings; setting->name != NULL; setting++) {
        if (strcmp(setting->name, name) == 0)
            return setting;
    }
    return NULL;
}

bool cluster_setting_applies(const cluster_setting_t *setting, const args_t *args)
{
    return setting->flag != NULL && (strncmp(setting->flag, "redis-", 6) != 0 || args_has(args, "redis") ||
                                     args_has(args, "redis-cluster") || args_has(args, "redis-socket"));
}

/* ---- Reading the flags ------------------------------------------------------------------------------------------- */

/* This is the only setting whose flag repeats. Its value separates the prefixes with spaces. */
static bool is_list(const cluster_setting_t *setting)
{
    return strcmp(setting->name, "redis-strong") == 0;
}

static const char *database_number(const cluster_setting_t *setting)
{
    return setting->name + strlen("db.");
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
    const size_t count = args_values(args, setting->flag, values, ARGS_VALUES_MAX);
    if (setting->kind == KIND_DATABASE)
        return read_database(setting, values, count, out);
    text_add(out, count == 0 ? setting->fallback : is_list(setting) ? values[0] : values[count - 1]);
    for (size_t i = 1; i < count && is_list(setting); i++)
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
    if (setting->kind == KIND_DATABASE) {
        const size_t given = args_values(&merged->args, setting->flag, values, ARGS_VALUES_MAX);
        for (size_t i = 0; i < given; i++) {
            if (mode_of(values[i], database_number(setting)) == NULL)
                values[count++] = values[i];
        }
        values[count++] = keep(merged, json_sprintf("%s=%s", database_number(setting), stored));
    } else if (is_list(setting)) {
        for (size_t len; count < ARGS_VALUES_MAX && (len = strcspn(stored += strspn(stored, " "), " ")) > 0;
             stored += len)
            values[count++] = keep(merged, json_stringn(stored, len));
    } else if (*stored != '\0' || *setting->fallback != '\0') { /* An empty backup-to turns the flag off. */
        values[count++] = keep(merged, json_string(stored));
    }
    return count;
}

int merged_flags_init(merged_flags_t *merged, const args_t *flags, const json_t *stored, char *message)
{
    *merged = (merged_flags_t){*flags, json_array()};
    merged->args.message = message;
    for (const cluster_setting_t *setting = cluster_settings; setting->name != NULL; setting++) {
        const char *value = json_string_value(json_object_get(stored, setting->name)), *values[ARGS_VALUES_MAX + 1];
        if (value == NULL || !cluster_setting_applies(setting, flags))
            continue;
        const size_t count = list_values(merged, setting, value, values);
        for (size_t i = 0; i < count; i++) {
            if (values[i] == NULL)
                return fail(&merged->args, EXIT_OTHER, "out of memory");
        }
        const int status = args_replace(&merged->args, setting->flag, values, count);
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
