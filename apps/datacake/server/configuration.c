/* configuration.c builds the description that configuration.h shows. */
#include "server/configuration.h"

#include "server/addresses.h"
#include "server/security.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

/* Frees the text. A Redis key prefix may contain any bytes, whereas a JSON string must be UTF-8. */
static json_t *setting_from_text(text_t *text)
{
    text_t encoded = TEXT_INIT(0);
    if (!is_utf8_name(text->data, text->len))
        percent_encode(&encoded, text->data, text->len);
    json_t *setting = json_string(encoded.len > 0 ? encoded.data : text->len > 0 ? text->data : "not set");
    text_free(&encoded);
    text_free(text);
    return setting;
}

static void describe_database(text_t *text, const redis_modes_t *modes, const cake_redis_db_t *db, bool has_wildcard)
{
    char default_keyspace[CAKE_KEYSPACE_NAME_MAX + 1];
    const bool has_own_keyspace = strcmp(db->keyspace, redis_default_keyspace(db->number, default_keyspace)) != 0;
    if (has_wildcard && redis_modes_is_consistent(modes, db) && !has_own_keyspace)
        return;
    text_printf(text, "%s%u=%s", text->len == 0 ? "" : " ", db->number, redis_modes_name(modes, db));
    if (has_own_keyspace)
        text_printf(text, ",keyspace=%s", db->keyspace);
    if (db->level != CAKE_NONE)
        text_printf(text, ",level=%s", cake_consistency_name(db->level));
}

static json_t *describe_databases(const redis_modes_t *modes)
{
    const bool has_wildcard = modes->db_count == CAKE_REDIS_DBS_MAX && modes->consistent_dbs != 0;
    text_t text = TEXT_INIT(0);
    text_add(&text, has_wildcard ? "*=consistent" : "");
    for (unsigned number = 0; number < CAKE_REDIS_DBS_MAX; number++) {
        if (redis_modes_find(modes, number) != NULL)
            describe_database(&text, modes, redis_modes_find(modes, number), has_wildcard);
    }
    return setting_from_text(&text);
}

static json_t *describe_sharded_databases(const redis_flags_t *redis)
{
    text_t text = TEXT_INIT(0);
    for (unsigned number = 0; number < CAKE_REDIS_DBS_MAX; number++) {
        if ((redis->sharded_dbs >> number & 1) != 0)
            text_printf(&text, "%s%u", text.len == 0 ? "N=" : " N=", number);
    }
    return setting_from_text(&text);
}

static int compare_strings(const void *left, const void *right)
{
    return strcmp(*(const char *const *)left, *(const char *const *)right);
}

/* Sorts the values, removes the repeated ones, and returns the number of the others. */
static size_t sort_values(const char **values, size_t count)
{
    size_t distinct = 0;
    qsort((void *)values, count, sizeof *values, compare_strings);
    for (size_t i = 0; i < count; i++) {
        if (distinct == 0 || strcmp(values[i], values[distinct - 1]) != 0)
            values[distinct++] = values[i];
    }
    return distinct;
}

static json_t *describe_prefixes(const redis_modes_t *modes)
{
    const char *prefixes[REDIS_PREFIXES_MAX];
    memcpy((void *)prefixes, (const void *)modes->prefixes, sizeof prefixes);
    const size_t count = sort_values(prefixes, modes->prefix_count);
    text_t text = TEXT_INIT(0);
    for (size_t i = 0; i < count; i++)
        text_printf(&text, "%s%s", i == 0 ? "" : " ", prefixes[i]);
    return setting_from_text(&text);
}

static json_t *describe_settings(const configuration_source_t *source)
{
    const redis_flags_t *redis = source->redis;
    const args_t *args = source->args;
    json_t *settings = json_pack(
        "{s:o,s:s,s:s,s:s}", "--max-value-mib", json_sprintf("%" PRIu64, source->max_value_mib), "--acceptors",
        source->has_manual_acceptors ? "manual" : "auto", "--users", source->redis->users != NULL ? "set" : "not set",
        "--http-token", args_has(args, "http-token") ? "set" : "not set");
    if (redis_is_enabled(redis)) {
        json_object_set_new(settings, "--redis-db", describe_databases(source->modes));
        json_object_set_new(settings, "--redis-strong", describe_prefixes(source->modes));
    }
    if (source->modes->consistent_dbs != 0) {
        json_object_set_new(settings, "--redis-db N=consistent,sharded", describe_sharded_databases(redis));
        json_object_set_new(settings, "--redis-replicas",
                            redis->replicas == 0 ? json_string(args_setting(args, "redis-replicas"))
                                                 : json_sprintf("%" PRIu64, redis->replicas));
        json_object_set_new(settings, "--redis-maxmemory",
                            redis->max_memory_mib == 0 ? json_string("not set")
                                                       : json_sprintf("%" PRIu64 "mb", redis->max_memory_mib));
        json_object_set_new(settings, "--redis-maxmemory-policy",
                            json_string(redis->max_memory_policy == NULL ? args_setting(args, "redis-maxmemory-policy")
                                                                         : redis->max_memory_policy));
    }
    return settings;
}

static void add_port(json_t *ports, const char *flag, const char *address, bool is_authenticated, bool is_encrypted)
{
    if (address != NULL && !address_is_loopback(address))
        json_object_set_new(ports, flag,
                            json_pack("{s:s,s:b,s:b}", "address", address, "is_authenticated", is_authenticated,
                                      "is_encrypted", is_encrypted));
}

static json_t *describe_ports(const configuration_source_t *source)
{
    const args_t *args = source->args;
    const bool has_users = source->redis->users != NULL, has_redis_users = has_users || source->has_acl_login;
    const bool has_cluster_key =
        source->has_derived_key || args_has(args, "cluster-key") || getenv(CAKE__KEY_VARIABLE) != NULL;
    json_t *ports = json_object();
    add_port(ports, "listen", source->listen_address, has_cluster_key || args_has(args, "tls-cert"), has_cluster_key);
    add_port(ports, "http", source->http_address, has_users || args_has(args, "http-token"),
             args_has(args, "http-cert"));
    add_port(ports, "redis", source->redis->address, has_redis_users, args_has(args, "redis-cert"));
    add_port(ports, "redis-cluster", source->redis->cluster_address, has_redis_users, args_has(args, "redis-cert"));
    return ports;
}

json_t *configuration_describe(const configuration_source_t *source)
{
    const char *seeds[ARGS_VALUES_MAX], *own_address = args_value(source->args, "public", source->listen_address);
    const size_t seed_count = sort_values(seeds, args_values(source->args, "seed", seeds, ARGS_VALUES_MAX));
    int other_seeds = 0;
    for (size_t i = 0; i < seed_count; i++)
        other_seeds += strcmp(seeds[i], own_address) != 0;
    return json_pack("{s:o,s:o,s:i,s:i,s:I}", "settings", describe_settings(source), "ports", describe_ports(source),
                     "seeds", (int)seed_count, "other_seeds", other_seeds, "wanted_files",
                     (json_int_t)source->wanted_files);
}
