#include "server/settings_file.h"

#include "cluster/backup/for_server.h"
#include "common/clock.h"
#include "common/json_fields.h"
#include "datadir/for_server.h"

#include <stdio.h>
#include <unistd.h>

#define FETCH_MS 2000u /* No further seed is asked after this time. */

static void open_stored_ring(const char *encoded, const json_t *values, password_ring_t *ring)
{
    password_ring_t stored = {1};
    text_t key = TEXT_INIT(0);
    if (ring->count > 0 && base64_decode(&key, encoded, strlen(encoded)) == 0 && key.len == CAKE_CLUSTER_KEY_LEN) {
        memcpy(stored.credentials[0].key, key.data, key.len);
        if (ring_follow(&stored, text_of(values, PASSWORD_SETTING)))
            *ring = stored;
    }
    explicit_bzero(&stored, sizeof stored);
    text_free_secret(&key);
}

int settings_file_read(const args_t *args, const char *dir, stored_settings_t *stored, password_ring_t *ring)
{
    char key[CAKE__SETTINGS_KEY_TEXT];
    const int err = cake__settings_file_read(dir, key, stored_settings_decode, stored);
    const bool lacks_password = err == 0 && ring->count == 0 && key[0] != '\0';
    if (err == 0)
        open_stored_ring(key, stored->values, ring);
    explicit_bzero(key, sizeof key);
    if (lacks_password)
        return fail(args, EXIT_USAGE,
                    "the cluster has stored a password, so this node still needs requirepass; to run it without one, "
                    "delete the member \"key\" from %s/" CAKE__DATADIR_SETTINGS,
                    dir);
    if (err == 0 || err == CAKE_ENOTFOUND)
        return 0;
    return fail(args, EXIT_OTHER,
                "cannot read %s/" CAKE__DATADIR_SETTINGS ": %s; move the file away, and the node copies the settings "
                "from the other nodes",
                dir,
                err == CAKE_ECORRUPT || err == CAKE_EPARSE ? "it is damaged, or from a newer version"
                                                           : cake_strerror(err));
}

int settings_file_write(const char *dir, const stored_settings_t *stored, const password_ring_t *ring)
{
    text_t body = TEXT_INIT(0), key = TEXT_INIT(0);
    text_json(&body, stored->values);
    if (ring->count > 0 && json_object_get(stored->values, PASSWORD_SETTING) != NULL)
        base64_encode(&key, ring->credentials[0].key, CAKE_CLUSTER_KEY_LEN);
    const cake__settings_copy_t copy = {stored->revision, {body.data, body.len}};
    const int err =
        body.failed || key.failed ? CAKE_ENOMEM : cake__settings_file_write(dir, copy, key.len > 0 ? key.data : "");
    text_free(&body);
    text_free_secret(&key);
    return err;
}

/* Returns CAKE_ENOTFOUND if the directory has no registers. No node may be running in the directory. */
static int open_registers(const char *dir, cake_storage_t **registers)
{
    char path[CAKE__DATADIR_PATH_MAX + 32];
    cake__datadir_owner_t owner;
    (void)snprintf(path, sizeof path, "%s/registers", dir);
    const int err = access(path, F_OK) != 0 ? CAKE_ENOTFOUND : cake__datadir_read_owner(dir, &owner);
    return err != 0 ? err
                    : cake__open_backend((cake__backend_options_t){.kind = owner.storage, .lanes = 1}, path, registers);
}

bool settings_find_uuid(const char *dir, char uuid[CAKE_UUID_TEXT_MAX])
{
    cake_storage_t *registers = NULL;
    const bool is_read = !cake__datadir_is_in_use(dir) && open_registers(dir, &registers) == 0 &&
                         cake__backup_read_uuid(NULL, registers, uuid) == 0;
    cake_storage_close(registers);
    return is_read && uuid[0] != '\0';
}

int settings_file_restore(const char *dir)
{
    stored_settings_t stored = {0};
    cake_storage_t *registers = NULL;
    int err = open_registers(dir, &registers);
    if (err == 0)
        err = cake__cluster_settings_read_stored(registers, stored_settings_decode, &stored);
    cake_storage_close(registers);
    if (err == 0 && stored.revision != 0)
        err = settings_file_write(dir, &stored, &(password_ring_t){0});
    json_decref(stored.values);
    return err == CAKE_ENOTFOUND || err == CAKE_EUNAVAILABLE ? 0 : err;
}

/* A node accepts a call with any of its keys, so either password of a rotation gets the settings. */
bool settings_fetch(const args_t *args, const security_t *security, const char *uuid, stored_settings_t *stored)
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
            has_reply |= cake__cluster_settings_fetch(channel, uuid, stored_settings_decode, stored) == 0;
        cake_channel_close(channel);
    }
    return has_reply;
}
