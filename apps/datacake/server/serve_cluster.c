/* serve_cluster.c applies the settings that the cluster stores: first to the flags of the start, and then to the
 * running node. Only the main thread applies them, so they never race with a reload on SIGHUP. */
#include "common/json_fields.h"
#include "server/groups.h"
#include "server/server.h"
#include "server/settings_file.h"
#include "users/for_server.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <xxhash.h>

#define LOST_PASSWORD                                                                                                  \
    "the cluster has stored a password that this node does not know, so the node uses its own; restart it with the "   \
    "current requirepass, or replace a lost one with datacake config set requirepass"

/* ---- Passwords --------------------------------------------------------------------------------------------------- */

/* Each node has hashed its own password with its own salt. A login survives only if that hash stays. */
static const char *hash_at(const server_t *server, size_t index)
{
    const password_ring_t *ring = &server->settings.ring;
    if (index >= ring->count)
        return NULL;
    const credential_t *own = server->settings.own;
    return ring_find(ring, own) == (int)index ? own->hash : ring->credentials[index].hash;
}

/* Derives the cluster keys, the users and the ACL rules of the node from its ring. Returns 0 or CAKE_ENOMEM. */
static int expand_ring(server_t *server)
{
    const password_ring_t *ring = &server->settings.ring;
    server_front_t *front = server->front;
    cake_users_t *users;
    if (front->has_cluster_key) {
        for (size_t i = 0; i < ring->count; i++)
            memcpy(server->security.keys[i], ring->credentials[i].key, CAKE_CLUSTER_KEY_LEN);
        server->security.key_count = ring->count;
    }
    (void)snprintf(front->password_rules, sizeof front->password_rules, "%s%s%s", ring->credentials[0].rule,
                   ring->count > 1 ? " " : "", ring->credentials[1].rule);
    if (!front->has_default_user)
        return 0;
    const int err = cake__users_of_passwords(hash_at(server, 0), hash_at(server, 1), &users);
    if (err == 0) {
        cake_users_release(server->users);
        server->redis.users = server->users = users;
    }
    return err;
}

static int apply_ring(server_t *server)
{
    const server_front_t *front = server->front;
    int err = expand_ring(server);
    if (err == 0 && front->has_cluster_key)
        err = cake_node_reload_keys(server->node, (const uint8_t(*)[CAKE_CLUSTER_KEY_LEN])server->security.keys,
                                    server->security.key_count);
    security_wipe(&server->security);
    if (err == 0 && front->has_default_user) {
        http_set_users(server->http, server->users);
        err = cake_redis_set_users(server->redis.redis, server->users);
    }
    if (err == 0 && front->acl.users.text != NULL)
        err = cake__redis_set_acl(server->redis.redis, &front->acl.users);
    return err;
}

/* Returns false if the values have passwords that the ring cannot open. */
static bool follow_passwords(password_ring_t *ring, const json_t *values)
{
    const char *sealed = json_string_value(json_object_get(values, PASSWORD_SETTING));
    return sealed == NULL || ring->count == 0 || ring_follow(ring, sealed);
}

/* ---- The start --------------------------------------------------------------------------------------------------- */

/* A node that has data belongs to a cluster, and must not take the settings of a seed from another cluster. */
static bool is_new(const server_t *server, const char *dir)
{
    char path[CAKE__DATADIR_PATH_MAX + 32];
    (void)snprintf(path, sizeof path, "%s/node", dir == NULL ? "" : dir);
    return dir == NULL || is_in_memory(server) || access(path, F_OK) != 0;
}

/* A directive of redis.conf would override the flag that carries the stored value. */
static void drop_overridden_directives(cake__redis_extras_t *extras, const json_t *values)
{
    size_t kept = 0;
    for (size_t i = 0; i < extras->value_count; i++) {
        const char *flag = extras->values[i].setting->flag;
        if (flag == NULL || json_object_get(values, flag) == NULL)
            extras->values[kept++] = extras->values[i];
    }
    extras->value_count = kept;
}

/* A node with data asks only if it may have missed a rotation, and has since been given the new password. It could not
 * decrypt gossip then. A ring that its password opens shows that the seed belongs to its cluster. Returns false if a
 * new node does not know the password of the cluster. */
static bool fetch_settings(server_t *server, bool is_new_node)
{
    node_settings_t *settings = &server->settings;
    const server_front_t *front = server->front;
    password_ring_t ring = {front->has_password, 0, {front->credential}};
    stored_settings_t fetched = {0};
    const bool knows_ring = json_object_get(settings->applied.values, PASSWORD_SETTING) != NULL &&
                            ring_find(&settings->ring, &front->credential) >= 0;
    if (front->has_cluster_key) {
        memcpy(server->security.keys[0], front->credential.key, CAKE_CLUSTER_KEY_LEN);
        server->security.key_count = 1;
    }
    const bool asks = is_new_node || (front->has_password && !knows_ring);
    if (asks && !settings_fetch(server->args, &server->security, &fetched) && is_new_node &&
        args_has(server->args, "seed"))
        log_line(&server->log, CAKE_LOG_INFO,
                 "no seed has sent the settings of the cluster, so the node starts with its flags");
    const bool is_open = follow_passwords(&ring, fetched.values);
    const bool has_ring = is_open && json_object_get(fetched.values, PASSWORD_SETTING) != NULL;
    const bool is_taken = fetched.revision > settings->applied.revision && (is_new_node || has_ring);
    json_decref(is_taken ? settings->applied.values : fetched.values);
    if (is_taken)
        settings->applied = fetched;
    if (is_taken && has_ring)
        settings->ring = ring;
    explicit_bzero(&ring, sizeof ring);
    return is_open || !is_new_node;
}

/* requirepass applies only to a user "default" who would otherwise need no password. */
static bool has_fixed_password(const server_front_t *front)
{
    const cake__redis_acl_t without_password = {front->acl.users.text};
    cake__redis_acl_summary_t summary = {0};
    return front->has_password && without_password.text != NULL &&
           (cake__redis_check_acl(&without_password, &summary) != 0 || summary.requires_login);
}

int server_load_settings(server_t *server)
{
    node_settings_t *settings = &server->settings;
    const args_t *args = settings->flags = server->args;
    const char *dir = args_value(args, "data-dir", NULL);
    settings->own = server->front->has_password ? &server->front->credential : NULL;
    settings->has_derived_key = server->front->has_cluster_key;
    settings->has_fixed_password = has_fixed_password(server->front);
    settings->ring = (password_ring_t){server->front->has_password, 0, {server->front->credential}};
    int status = dir == NULL ? 0 : settings_file_read(args, dir, &settings->applied, &settings->ring);
    if (status != 0)
        return status;
    if (!args_has(args, "check") && !fetch_settings(server, is_new(server, dir)))
        return fail(args, EXIT_USAGE, "requirepass is not the password of the cluster; give this node the current one");
    (void)follow_passwords(&settings->ring, settings->applied.values);
    if (settings->own != NULL && expand_ring(server) != 0)
        return fail(args, EXIT_OTHER, "out of memory");
    drop_overridden_directives(&server->front->redis, settings->applied.values);
    status = merged_flags_init(&server->merged, args, settings->applied.values, NULL);
    server->args = settings->started = &server->merged.args;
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
                "the settings that the cluster has stored override the flags; see them with datacake config on another "
                "node, or start with the flags alone after moving the file " SETTINGS_FILE
                " out of the data directory");
}

/* ---- Reading other values ---------------------------------------------------------------------------------------- */

/* Returns a server that has only read the flags with these values, or NULL with the reason. Any thread may call this
 * function, and frees the result with free_trial. */
static server_t *read_trial(const server_t *server, const json_t *values, char why[ARGS_MESSAGE_MAX])
{
    server_t *trial = calloc(1, sizeof *trial);
    (void)snprintf(why, ARGS_MESSAGE_MAX, "out of memory");
    if (trial == NULL)
        return NULL;
    trial->args = &trial->merged.args;
    trial->max_body_mib = server->max_body_mib;
    trial->redis.trusts_network = true; /* The start has checked the addresses. */
    if (merged_flags_init(&trial->merged, server->settings.flags, values, why) == 0 &&
        server_read_cluster_flags(trial) == 0) {
        const char *owner = json_string_value(json_object_get(values, BACKUP_OWNER));
        (void)snprintf(trial->backups.owner, sizeof trial->backups.owner, "%s", owner != NULL ? owner : "");
        return trial;
    }
    merged_flags_free(&trial->merged);
    free(trial);
    return NULL;
}

static void free_trial(server_t *trial)
{
    if (trial != NULL)
        merged_flags_free(&trial->merged);
    free(trial);
}

static bool check_values(void *arg, const cluster_setting_t *setting, const json_t *values, char why[ARGS_MESSAGE_MAX])
{
    const server_t *server = arg;
    server_t *trial = read_trial(server, values, why);
    int status = trial == NULL ? EXIT_USAGE : 0;
    if (status == 0 && setting->kind == KIND_BACKUP)
        status = backup_schedule_check(trial->args, is_in_memory(server));
    if (status == 0 && setting->kind == KIND_BACKUP)
        status = backup_schedule_check_directory(trial->args);
    if (status == 0 && setting->kind == KIND_DATABASE && !is_in_memory(server))
        status = groups_check_modes(trial->args, server->datadir.path, &trial->redis, &server->log);
    free_trial(trial);
    return status == 0;
}

/* ---- The running node -------------------------------------------------------------------------------------------- */

static int apply_flags(server_t *server, const server_t *trial, char problem[ARGS_MESSAGE_MAX])
{
    const uint32_t sharded_dbs = trial->redis.sharded_dbs & server->redis.consistent_dbs;
    int err = cake__cluster_set_limits(server->node, trial->replace_after_s * 1000, trial->max_tombstones);
    if (err == 0 && sharded_dbs != server->redis.sharded_dbs &&
        (err = cake__redis_set_sharded(server->redis.redis, sharded_dbs)) == 0) {
        server->redis.sharded_dbs = sharded_dbs;
        err = server_describe_configuration(server);
    }
    /* The schedule opens its location for each attempt, so it also runs while the credentials are missing. */
    if (backup_schedule_check(trial->args, is_in_memory(server)) == 0)
        problem[0] = '\0';
    if (err == 0 && !is_in_memory(server))
        err = backup_schedule_set(server->http, &trial->backups, &server->backup_schedule);
    return err;
}

/* The file comes first, so that no restart takes back what the node has done. A value that this node cannot honor does
 * not hold up the cluster: the node keeps its previous flags, and reports the problem. Takes next->values over. */
static int apply_revision(server_t *server, stored_settings_t *next)
{
    node_settings_t *settings = &server->settings;
    password_ring_t ring = settings->ring;
    char problem[ARGS_MESSAGE_MAX];
    const bool knows_password = follow_passwords(&ring, next->values);
    int err = next->revision == settings->applied.revision ? 0 : server_save_settings(server, next, &ring);
    server_t *trial = err == 0 ? read_trial(server, next->values, problem) : NULL;
    if (trial != NULL)
        err = apply_flags(server, trial, problem);
    free_trial(trial);
    if (err == 0 && memcmp(&ring, &settings->ring, sizeof ring) != 0) {
        pthread_mutex_lock(&settings->lock);
        settings->ring = ring;
        pthread_mutex_unlock(&settings->lock);
        server->is_ring_due = true;
    }
    if (err == 0 && server->is_ring_due && (err = apply_ring(server)) == 0)
        server->is_ring_due = false;
    explicit_bzero(&ring, sizeof ring);
    if (err != 0)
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
        if (is_so(setting, "needs_restart"))
            text_printf(lines, "%s becomes \"%s\" when this node restarts\n", name, value);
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
