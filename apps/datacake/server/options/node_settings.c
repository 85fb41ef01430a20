#include "server/options/node_settings.h"

#include "resp/server/for_server.h"

int stored_settings_decode(cake__settings_copy_t copy, void *stored)
{
    stored_settings_t *out = stored;
    json_t *values = copy.revision == 0 ? json_object() : json_loadb(copy.body.data, copy.body.len, 0, NULL);
    if (!json_is_object(values)) {
        json_decref(values);
        return CAKE_EPARSE;
    }
    json_decref(out->values);
    *out = (stored_settings_t){copy.revision, values};
    return 0;
}

uint64_t node_settings_read_ring(node_settings_t *settings, password_ring_t *ring)
{
    pthread_mutex_lock(&settings->lock);
    const uint64_t revision = settings->applied.revision;
    *ring = settings->ring;
    pthread_mutex_unlock(&settings->lock);
    return revision;
}

json_t *node_settings_find_stored(node_settings_t *settings, const char *name)
{
    pthread_mutex_lock(&settings->lock);
    json_t *value = json_incref(json_object_get(settings->applied.values, name));
    pthread_mutex_unlock(&settings->lock);
    return value;
}

/* ---- Describing -------------------------------------------------------------------------------------------------- */

typedef struct {
    const char *name, *value;
    const char *configured; /* This node's own configuration has this value, unless the pointer is NULL. */
    bool is_stored;
} description_t;

/* A flag may contain any bytes, whereas a JSON string must be UTF-8. */
static const char *as_utf8(const char *text)
{
    return text == NULL || is_utf8(text, strlen(text)) ? text : "(not UTF-8)";
}

static void add_description(json_t *list, description_t setting)
{
    const char *source = setting.is_stored ? "cluster" : setting.configured != NULL ? "flag" : "default";
    const bool is_overridden =
        setting.is_stored && setting.configured != NULL && strcmp(setting.configured, setting.value) != 0;
    json_array_append_new(list, json_pack("{s:s,s:s,s:s,s:s*}", "name", setting.name, "value", as_utf8(setting.value),
                                          "source", source, "configured",
                                          is_overridden ? as_utf8(setting.configured) : NULL));
}

typedef struct {
    const args_t *flags;
    json_t *list;
} shared_listing_t;

/* A flag that names the default is a choice too, such as noeviction for a job queue. */
static void describe_shared(const cake__redis_shared_t *shared, void *arg)
{
    const shared_listing_t *listing = arg;
    const flag_t *flag = cake__flag_of_directive(shared->name);
    const bool is_configured = !shared->is_default || (flag != NULL && args_has(listing->flags, flag->name));
    add_description(listing->list, (description_t){shared->name, shared->value,
                                                   is_configured ? shared->configured : NULL, shared->is_stored});
}

static const char *string_of(const text_t *text)
{
    return text->len == 0 ? "" : text->data;
}

static void describe_flag(const node_settings_t *settings, const cluster_setting_t *setting, json_t *list)
{
    text_t own = TEXT_INIT(0);
    const char *stored = json_string_value(json_object_get(settings->applied.values, setting->name));
    const bool has_flag = cluster_setting_read(setting, settings->flags, &own);
    const char *value = stored != NULL ? stored : string_of(&own);
    add_description(list, (description_t){setting->name, value, has_flag ? string_of(&own) : NULL, stored != NULL});
    text_free(&own);
}

static void describe_passwords(const node_settings_t *settings, json_t *list)
{
    const password_ring_t *ring = &settings->ring;
    const int own = settings->own == NULL ? -1 : ring_find(ring, settings->own);
    const bool is_current = own >= 0 && (ring->count == 1 || own != ring->previous);
    const bool is_stored = json_object_get(settings->applied.values, PASSWORD_SETTING) != NULL;
    if (ring->count > 0)
        add_description(list, (description_t){PASSWORD_SETTING, SETTING_HIDDEN,
                                              is_current ? SETTING_HIDDEN : "(another password)", is_stored});
    if (ring->count > 1)
        add_description(list, (description_t){"previous-" PASSWORD_SETTING, SETTING_HIDDEN, NULL, true});
}

json_t *node_settings_describe(node_settings_t *settings, cake_redis_t *redis)
{
    json_t *list = json_array();
    if (redis != NULL)
        (void)cake__redis_list_shared(redis, describe_shared, &(shared_listing_t){settings->flags, list});
    pthread_mutex_lock(&settings->lock);
    CLUSTER_SETTINGS_FOR_EACH(setting)
    {
        if (cluster_setting_applies(setting, settings->flags))
            describe_flag(settings, setting, list);
    }
    describe_passwords(settings, list);
    json_t *result = json_pack("{s:o,s:s*}", "settings", list, "problem",
                               settings->problem[0] == '\0' ? NULL : as_utf8(settings->problem));
    pthread_mutex_unlock(&settings->lock);
    return result;
}
