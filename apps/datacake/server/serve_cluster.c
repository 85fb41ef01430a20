/* serve_cluster.c applies the settings that the cluster stores: first to the flags of the start, and then to the
 * running node. Only the main thread applies them, so they never race with a reload on SIGHUP. */
#include "common/json_fields.h"
#include "server/server.h"
#include "server/settings_file.h"

#include <stdio.h>
#include <stdlib.h>

#include <xxhash.h>

#define SCRIPT_TIMEOUT "redis-script-timeout-ms"
#define LOST_PASSWORD                                                                                                  \
    "the cluster has stored a password that this node does not know, so the node uses its own; restart it with the "   \
    "current requirepass, or replace a lost one with datacake config set requirepass"

/* ---- The start --------------------------------------------------------------------------------------------------- */

/* Returns false if the values have passwords that the ring cannot open. */
static bool follow_passwords(password_ring_t *ring, const json_t *values)
{
    const char *sealed = json_string_value(json_object_get(values, PASSWORD_SETTING));
    return sealed == NULL || ring->count == 0 || ring_follow(ring, sealed);
}

static bool has_passwords(const stored_settings_t *stored)
{
    return json_object_get(stored->values, PASSWORD_SETTING) != NULL;
}

static bool ask_seeds(server_t *server, const char *uuid, stored_settings_t *fetched)
{
    if (server->front->has_cluster_key) {
        memcpy(server->security.keys[0], server->front->credential.key, CAKE_CLUSTER_KEY_LEN);
        server->security.key_count = 1;
    }
    return settings_fetch(server->args, &server->security, uuid, fetched);
}

/* Adopts the fetched settings if they are newer, and frees them otherwise. Returns false, and adopts nothing, if they
 * have passwords and the node's own password is not among them. */
static bool adopt_settings(server_t *server, stored_settings_t fetched)
{
    node_settings_t *settings = &server->settings;
    password_ring_t ring = {server->front->has_password, 0, {server->front->credential}};
    const bool is_open = follow_passwords(&ring, fetched.values);
    const bool is_adopted = is_open && fetched.revision > settings->applied.revision;
    json_decref(is_adopted ? settings->applied.values : fetched.values);
    if (is_adopted)
        settings->applied = fetched;
    if (is_adopted && has_passwords(&fetched))
        settings->ring = ring;
    explicit_bzero(&ring, sizeof ring);
    return is_open;
}

/* A new node has no UUID, and accepts the settings of any cluster. */
static int fetch_first_copy(server_t *server, const char *uuid)
{
    stored_settings_t fetched = {0};
    if (!ask_seeds(server, uuid, &fetched) && args_has(server->args, "seed"))
        log_line(&server->log, CAKE_LOG_INFO,
                 "no seed has sent the settings of the cluster, so the node starts with its flags");
    if (adopt_settings(server, fetched))
        return 0;
    return fail(server->args, EXIT_USAGE,
                "requirepass is not the password of the cluster; give this node the current one");
}

/* A node that has missed a rotation, and has since been given the new password, could not decrypt gossip. */
static bool may_have_missed_rotation(const node_settings_t *settings)
{
    return settings->own != NULL &&
           !(has_passwords(&settings->applied) && ring_find(&settings->ring, settings->own) >= 0);
}

/* A node with data asks if it may have missed a rotation, or if it has no copy, as after a restore. The node would
 * spread the settings of a seed from another cluster, so the seed must have the node's password or its UUID. Reading
 * the UUID opens the registers, and therefore waits until a seed has turned out to have settings. */
static int fetch_for_node_with_data(server_t *server, const char *dir)
{
    const node_settings_t *settings = &server->settings;
    stored_settings_t fetched = {0};
    char uuid[CAKE_UUID_TEXT_MAX];
    if (settings->applied.revision != 0 && !may_have_missed_rotation(settings))
        return 0;
    (void)ask_seeds(server, NULL, &fetched);
    if (settings->own != NULL && has_passwords(&fetched))
        (void)adopt_settings(server, fetched);
    else
        json_decref(fetched.values);
    const bool lacks_copy = fetched.revision != 0 && settings->applied.revision == 0;
    return lacks_copy && settings_find_uuid(dir, uuid) ? fetch_first_copy(server, uuid) : 0;
}

static int fetch_settings(server_t *server, const char *dir)
{
    cake__datadir_owner_t owner;
    const bool is_new = dir == NULL || is_in_memory(server) || cake__datadir_read_owner(dir, &owner) == CAKE_ENOTFOUND;
    return is_new ? fetch_first_copy(server, NULL) : fetch_for_node_with_data(server, dir);
}

int server_load_settings(server_t *server)
{
    node_settings_t *settings = &server->settings;
    const args_t *args = settings->flags = server->args;
    const char *dir = args_value(args, "data-dir", NULL);
    settings->own = server->front->has_password ? &server->front->credential : NULL;
    settings->has_derived_key = server->front->has_cluster_key;
    settings->has_fixed_password = server_front_has_fixed_password(server->front);
    settings->ring = (password_ring_t){server->front->has_password, 0, {server->front->credential}};
    int status = dir == NULL ? 0 : settings_file_read(args, dir, &settings->applied, &settings->ring);
    if (status == 0 && !args_has(args, "check"))
        status = fetch_settings(server, dir);
    if (status != 0)
        return status;
    (void)follow_passwords(&settings->ring, settings->applied.values);
    if (settings->own != NULL && server_expand_ring(server) != 0)
        return fail(args, EXIT_OTHER, "out of memory");
    status = merged_flags_init(&server->merged, args, settings->applied.values, NULL);
    server->args = &server->merged.args;
    return status;
}

int server_save_settings(server_t *server, const stored_settings_t *stored, const password_ring_t *ring)
{
    const bool has_file = stored->revision != 0 && server->datadir.path[0] != '\0';
    return has_file ? settings_file_write(server->datadir.path, stored, ring) : 0;
}

int server_blame_settings(const server_t *server, int status)
{
    if (status == 0 || json_object_size(server->settings.applied.values) == 0)
        return status;
    return fail(server->args, status,
                "the settings that the cluster has stored override the flags; see and change them with datacake config "
                "on another node, or, while no seed is up, start with the flags alone after moving the "
                "file " CAKE__DATADIR_SETTINGS " out of the data directory");
}

/* ---- Candidate values -------------------------------------------------------------------------------------------- */

static void free_candidate(server_t *candidate)
{
    if (candidate != NULL)
        merged_flags_free(&candidate->merged);
    free(candidate);
}

/* Returns a *candidate*, which is a server that has only read the flags with these values, or NULL with the reason. Any
 * thread may call this function. */
static server_t *read_candidate(const server_t *server, const json_t *values, char why[ARGS_MESSAGE_MAX])
{
    server_t *candidate = calloc(1, sizeof *candidate);
    (void)snprintf(why, ARGS_MESSAGE_MAX, "out of memory");
    if (candidate == NULL)
        return NULL;
    candidate->args = &candidate->merged.args;
    candidate->max_body_mib = server->max_body_mib;
    candidate->redis.trusts_network = true; /* The start has checked the addresses. */
    if (merged_flags_init(&candidate->merged, server->settings.flags, values, why) == 0 &&
        server_read_cluster_flags(candidate) == 0) {
        const char *owner = json_string_value(json_object_get(values, BACKUP_OWNER));
        (void)snprintf(candidate->backups.owner, sizeof candidate->backups.owner, "%s", owner != NULL ? owner : "");
        return candidate;
    }
    free_candidate(candidate);
    return NULL;
}

static bool check_values(void *arg, const cluster_setting_t *setting, const json_t *values, bool is_preview,
                         char why[ARGS_MESSAGE_MAX])
{
    const server_t *server = arg;
    server_t *candidate = read_candidate(server, values, why);
    int status = candidate == NULL ? EXIT_USAGE : 0;
    if (status == 0 && setting->kind == CAKE__FLAG_BACKUP)
        status = backup_schedule_check(candidate->args, is_in_memory(server));
    if (status == 0 && setting->kind == CAKE__FLAG_BACKUP)
        status = backup_schedule_check_directory(candidate->args);
    if (status == 0 && setting->kind == CAKE__FLAG_DATABASE) /* The records decide whether the value may be stored. */
        candidate->redis.stored_dbs &= ~(1u << cluster_setting_db(setting));
    if (status == 0 && (setting->kind == CAKE__FLAG_DATABASE || setting->kind == CAKE__FLAG_PREFIXES))
        status = server_check_modes(server, candidate, setting->kind == CAKE__FLAG_DATABASE && !is_preview);
    free_candidate(candidate);
    return status == 0;
}

/* ---- The running node -------------------------------------------------------------------------------------------- */

uint64_t server_front_lua_time_limit(const server_front_t *front)
{
    uint64_t limit_ms = 0;
    for (const cake__redis_value_t *value = front->redis.values; value < front->redis.values + front->redis.value_count;
         value++) {
        if (cake__flag_of_directive(value->setting->name) == cake__flag_find(SCRIPT_TIMEOUT))
            limit_ms = strtoull(value->text, NULL, 10);
    }
    return limit_ms;
}

/* A stored script timeout also overrides the lua-time-limit of a redis.conf. */
static uint64_t find_lua_time_limit(const server_t *server, const server_t *candidate, const json_t *values)
{
    const uint64_t configured_ms = server_front_lua_time_limit(server->front);
    const bool is_stored = json_object_get(values, SCRIPT_TIMEOUT) != NULL;
    return is_stored || configured_ms == 0 ? candidate->redis.script_timeout_ms : configured_ms;
}

/* The change of another setting must not undo a CONFIG SET lua-time-limit. */
static int apply_redis_flags(server_t *server, const server_t *candidate, const json_t *values)
{
    redis_flags_t *redis = &server->redis;
    const uint32_t sharded_dbs = candidate->redis.sharded_dbs & server->redis_modes->consistent_dbs;
    const uint64_t lua_limit_ms = find_lua_time_limit(server, candidate, values);
    const cake__redis_limits_t limits = {candidate->max_value_mib << 20, candidate->redis.script_timeout_ms,
                                         lua_limit_ms != server->lua_time_limit_ms ? lua_limit_ms : 0};
    int err = cake__redis_set_limits(redis->redis, limits);
    if (err == 0)
        server->lua_time_limit_ms = lua_limit_ms;
    if (err == 0 && sharded_dbs != redis->sharded_dbs &&
        (err = cake__redis_set_sharded(redis->redis, sharded_dbs)) == 0)
        redis->sharded_dbs = sharded_dbs;
    return err;
}

/* CONFIG lacks the modes and the backups, with which a Redis client could reach other keyspaces and files. */
static int offer_to_clients(cake_redis_t *redis, const args_t *args)
{
    text_t pairs = TEXT_INIT(0);
    CLUSTER_SETTINGS_FOR_EACH(setting)
    {
        if (!cake__flag_is_option(setting->flag))
            continue;
        text_append(&pairs, setting->name, strlen(setting->name) + 1);
        (void)cluster_setting_read(setting, args, &pairs);
        text_append(&pairs, "", 1);
    }
    const int err =
        pairs.failed ? CAKE_ENOMEM : cake__redis_set_cluster_settings(redis, (cake_slice_t){pairs.data, pairs.len});
    text_free(&pairs);
    return err;
}

static int apply_flags(server_t *server, server_t *candidate, const json_t *values, char problem[ARGS_MESSAGE_MAX])
{
    int err = server->redis.redis == NULL ? 0 : server_apply_modes(server, candidate, values);
    const bool refuses_modes = err == CAKE_EINVAL;
    if (err == 0 || refuses_modes)
        err = cake__cluster_set_options(server->node, candidate->options);
    if (err == 0 && server->redis.redis != NULL)
        err = apply_redis_flags(server, candidate, values);
    if (err == 0 && server->redis.redis != NULL)
        err = offer_to_clients(server->redis.redis, candidate->args);
    if (err == 0) {
        http_set_max_value(server->http, candidate->options.max_value_bytes);
        server->max_value_mib = candidate->max_value_mib;
        server->options = candidate->options;
        err = server_describe_configuration(server);
    }
    /* The schedule opens its location for each attempt, so it also runs while the credentials are missing. */
    if (!refuses_modes && backup_schedule_check(candidate->args, is_in_memory(server)) == 0)
        problem[0] = '\0';
    if (err == 0 && !is_in_memory(server))
        err = backup_schedule_set(server->http, &candidate->backups, &server->backup_schedule);
    return err;
}

static void log_changes(const server_t *server, const json_t *before, const json_t *after)
{
    CLUSTER_SETTINGS_FOR_EACH(setting)
    {
        const json_t *old = json_object_get(before, setting->name), *value = json_object_get(after, setting->name);
        if (old != NULL && value == NULL)
            log_line(&server->log, CAKE_LOG_INFO, "the cluster no longer stores %s", setting->name);
        else if (json_is_string(value) && !json_equal(old, value))
            log_line(&server->log, CAKE_LOG_INFO, "the cluster has stored %s as \"%s\"", setting->name,
                     setting->flag != NULL ? json_string_value(value) : SETTING_HIDDEN);
    }
}

/* The file comes first, so that no restart takes back what the node has done. A value that this node cannot honor does
 * not hold up the cluster: the node keeps its previous flags, and reports the problem. Takes next->values over. */
static int apply_revision(server_t *server, stored_settings_t *next)
{
    node_settings_t *settings = &server->settings;
    password_ring_t ring = settings->ring;
    char problem[ARGS_MESSAGE_MAX];
    const bool knows_password = follow_passwords(&ring, next->values);
    int err = server_save_settings(server, next, &ring);
    server_t *candidate = err == 0 ? read_candidate(server, next->values, problem) : NULL;
    if (candidate != NULL)
        err = apply_flags(server, candidate, next->values, problem);
    free_candidate(candidate);
    if (err == 0 && memcmp(&ring, &settings->ring, sizeof ring) != 0) {
        pthread_mutex_lock(&settings->lock);
        settings->ring = ring;
        pthread_mutex_unlock(&settings->lock);
        server->is_ring_due = true;
    }
    if (err == 0 && server->is_ring_due && (err = server_apply_ring(server)) == 0)
        server->is_ring_due = false;
    explicit_bzero(&ring, sizeof ring);
    if (err == 0)
        log_changes(server, settings->applied.values, next->values);
    else
        (void)snprintf(problem, sizeof problem, "cannot store and apply the newest settings: %s", cake_strerror(err));
    pthread_mutex_lock(&settings->lock);
    (void)snprintf(settings->problem, sizeof settings->problem, "%s", knows_password ? problem : LOST_PASSWORD);
    json_decref(err == 0 ? settings->applied.values : next->values);
    if (err == 0)
        settings->applied = *next;
    pthread_mutex_unlock(&settings->lock);
    return err;
}

static void list_warnings(const json_t *description, text_t *lines)
{
    const json_t *list = json_object_get(description, "settings");
    if (json_object_get(description, "problem") != NULL)
        text_printf(lines, "this node does not follow the settings of the cluster: %s\n",
                    text_of(description, "problem"));
    for (size_t i = 0; i < json_array_size(list); i++) {
        const json_t *setting = json_array_get(list, i);
        const char *name = text_of(setting, "name"), *value = text_of(setting, "value");
        if (json_object_get(setting, "configured") != NULL && strcmp(name, PASSWORD_SETTING) == 0)
            text_add(lines, "the cluster has stored another password than this node's requirepass; update the "
                            "configuration of the node\n");
        else if (json_object_get(setting, "configured") != NULL)
            text_printf(lines,
                        "%s is \"%s\" in the cluster, although this node was started with \"%s\"; to use that value, "
                        "run: datacake config unset %s\n",
                        name, value, text_of(setting, "configured"), name);
    }
}

void server_log_settings(server_t *server)
{
    text_t lines = TEXT_INIT(0);
    cake_redis_t *redis = atomic_load(&server->front->was_ready) ? server->redis.redis : NULL;
    json_t *description = node_settings_describe(&server->settings, redis);
    list_warnings(description, &lines);
    const uint64_t hash = XXH64(lines.data, lines.len, 0);
    if (hash != server->warnings_hash)
        server_log_lines(&server->log, CAKE_LOG_WARN, &lines);
    server->warnings_hash = hash;
    json_decref(description);
    text_free(&lines);
}

int server_apply_settings(server_t *server)
{
    stored_settings_t next = {0};
    if (!atomic_exchange(&server->are_settings_due, false))
        return 0;
    const uint64_t before = server->settings.applied.revision;
    int err = cake__cluster_settings_read(server->settings.replica, stored_settings_decode, &next);
    if (err == 0)
        err = apply_revision(server, &next);
    if (err == 0)
        err = cake__cluster_settings_confirm(server->settings.replica, next.revision);
    if (err != 0)
        atomic_store(&server->are_settings_due, true);
    else if (next.revision != before)
        log_line(&server->log, CAKE_LOG_INFO, "applied revision %llu of the cluster's settings",
                 (unsigned long long)next.revision);
    return err;
}

static void wake_main_thread(void *arg)
{
    server_t *server = arg;
    atomic_store(&server->are_settings_due, true);
    (void)pthread_kill(server->main_thread, SETTINGS_SIGNAL);
}

int server_open_settings(server_t *server)
{
    node_settings_t *settings = &server->settings;
    text_t body = TEXT_INIT(0);
    settings->check = check_values;
    settings->arg = server;
    server->main_thread = pthread_self();
    server->lua_time_limit_ms = find_lua_time_limit(server, server, NULL);
    atomic_store(&server->are_settings_due, true);
    if (settings->applied.revision != 0)
        text_json(&body, settings->applied.values);
    const cake__settings_copy_t stored = {settings->applied.revision, {body.data, body.len}};
    const int err =
        body.failed ? CAKE_ENOMEM
                    : cake__cluster_settings_open(server->store, stored, wake_main_thread, server, &settings->replica);
    text_free(&body);
    return err == 0
               ? 0
               : fail(server->args, EXIT_OTHER, "cannot follow the settings of the cluster: %s", cake_strerror(err));
}

void server_free_settings(server_t *server)
{
    merged_flags_free(&server->merged);
    json_decref(server->settings.applied.values);
    explicit_bzero(&server->settings.ring, sizeof server->settings.ring);
}
