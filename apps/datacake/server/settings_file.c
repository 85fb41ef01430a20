#include "server/settings_file.h"

#include "common/clock.h"
#include "common/json_fields.h"
#include "datadir/for_server.h"

#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#define FORMAT         1
#define FILE_MAX_BYTES (2 * CAKE__CLUSTER_SETTINGS_MAX)
#define FETCH_MS       2000u /* No further seed is asked after this time. */

static void open_stored_ring(const json_t *file, password_ring_t *ring)
{
    const char *encoded = text_of(file, "key"), *sealed = text_of(json_object_get(file, "values"), PASSWORD_SETTING);
    password_ring_t stored = {1};
    text_t key = TEXT_INIT(0);
    if (ring->count > 0 && base64_decode(&key, encoded, strlen(encoded)) == 0 && key.len == CAKE_CLUSTER_KEY_LEN) {
        memcpy(stored.credentials[0].key, key.data, key.len);
        if (ring_follow(&stored, sealed))
            *ring = stored;
    }
    explicit_bzero(&stored, sizeof stored);
    text_free_secret(&key);
}

static bool has_only_strings(json_t *values)
{
    const char *name;
    json_t *value;
    json_object_foreach(values, name, value)
    {
        if (!json_is_string(value))
            return false;
    }
    return json_is_object(values);
}

int settings_file_read(const args_t *args, const char *dir, stored_settings_t *stored, password_ring_t *ring)
{
    char path[CAKE__DATADIR_PATH_MAX + 32], why[PLAIN_MESSAGE_MAX] = "it is damaged, or from a newer version";
    text_t text = TEXT_INIT(0);
    (void)snprintf(path, sizeof path, "%s/" SETTINGS_FILE, dir);
    if (access(path, F_OK) != 0 && (errno == ENOENT || access(dir, X_OK) != 0))
        return 0; /* Opening the data directory reports an error that concerns the whole directory. */
    char read_error[PLAIN_MESSAGE_MAX];
    const int err = plain_read_file(path, FILE_MAX_BYTES, &text, read_error);
    json_t *file = err == 0 ? json_loadb(text.data, text.len, 0, NULL) : NULL,
           *values = json_object_get(file, "values");
    const bool is_valid =
        number_of(file, "format") == FORMAT && number_of(file, "revision") > 0 && has_only_strings(values);
    if (is_valid) {
        json_decref(stored->values);
        *stored = (stored_settings_t){(uint64_t)number_of(file, "revision"), json_incref(values)};
        open_stored_ring(file, ring);
    }
    const bool lacks_password = is_valid && ring->count == 0 && json_object_get(file, "key") != NULL;
    json_decref(file);
    text_free_secret(&text);
    if (lacks_password)
        return fail(args, EXIT_USAGE,
                    "the cluster has stored a password, so this node still needs requirepass; to run it without one, "
                    "delete the member \"key\" from %s",
                    path);
    return is_valid ? 0
                    : fail(args, EXIT_OTHER,
                           "cannot read %s: %s; move the file away, and the node starts with its flags and then copies "
                           "the settings from the other nodes",
                           path, err != 0 ? read_error : why);
}

/* A node with a full disk must still start, so an unchanged file is not written again. */
static bool is_unchanged(const char *dir, const text_t *text)
{
    char path[CAKE__DATADIR_PATH_MAX + 32], why[PLAIN_MESSAGE_MAX];
    text_t old = TEXT_INIT(0);
    (void)snprintf(path, sizeof path, "%s/" SETTINGS_FILE, dir);
    const bool is_equal = plain_read_file(path, FILE_MAX_BYTES, &old, why) == 0 && old.len == text->len &&
                          memcmp(old.data, text->data, old.len) == 0;
    text_free_secret(&old);
    return is_equal;
}

int settings_file_write(const char *dir, const stored_settings_t *stored, const password_ring_t *ring)
{
    text_t text = TEXT_INIT(0);
    text_printf(&text, "{\"format\":%d,\"revision\":%llu,\"values\":", FORMAT, (unsigned long long)stored->revision);
    text_json(&text, stored->values);
    if (ring->count > 0 && json_object_get(stored->values, PASSWORD_SETTING) != NULL) {
        text_add(&text, ",\"key\":\"");
        base64_encode(&text, ring->credentials[0].key, CAKE_CLUSTER_KEY_LEN);
        text_add(&text, "\"");
    }
    text_add(&text, "}\n");
    int err = text.failed ? CAKE_ENOMEM : 0;
    if (err == 0 && !is_unchanged(dir, &text))
        err = cake__datadir_write_file(dir, SETTINGS_FILE, text.data);
    text_free_secret(&text);
    return err;
}

int settings_file_restore(const char *dir)
{
    char path[CAKE__DATADIR_PATH_MAX + 32];
    stored_settings_t stored = {0};
    cake__datadir_owner_t owner;
    cake_storage_t *registers = NULL;
    (void)snprintf(path, sizeof path, "%s/registers", dir);
    int err = access(path, F_OK) != 0 ? CAKE_ENOTFOUND : cake__datadir_read_owner(dir, &owner);
    if (err == 0)
        err = cake__open_backend(owner.storage, path, 1, NULL, &registers);
    if (err == 0)
        err = cake__cluster_settings_read_stored(registers, stored_settings_decode, &stored);
    cake_storage_close(registers);
    if (err == 0 && stored.revision != 0)
        err = settings_file_write(dir, &stored, &(password_ring_t){0});
    json_decref(stored.values);
    return err == CAKE_ENOTFOUND || err == CAKE_EUNAVAILABLE ? 0 : err;
}

/* A node accepts a call with any of its keys, so either password of a rotation gets the settings. */
bool settings_fetch(const args_t *args, const security_t *security, stored_settings_t *stored)
{
    const char *seeds[ARGS_VALUES_MAX];
    const size_t count = args_values(args, "seed", seeds, ARGS_VALUES_MAX);
    const cake_tls_config_t keyed = {.cluster_key = security->keys[0], .cluster_key_len = CAKE_CLUSTER_KEY_LEN};
    const uint64_t deadline_ms = monotonic_ms() + FETCH_MS;
    cake_channel_config_t config = CAKE_CHANNEL_CONFIG_INIT;
    config.cluster_id = args_setting(args, "cluster-id");
    config.tls = security->tls.cert_file != NULL ? &security->tls : security->key_count > 0 ? &keyed : NULL;
    bool has_reply = false;
    for (size_t i = 0; i < count && stored->revision == 0 && monotonic_ms() < deadline_ms; i++) {
        cake_channel_t *channel = NULL;
        if (cake_channel_open(seeds[i], &config, &channel) == 0)
            has_reply |= cake__cluster_settings_fetch(channel, stored_settings_decode, stored) == 0;
        cake_channel_close(channel);
    }
    return has_reply;
}
