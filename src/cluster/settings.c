/* settings.c implements for_server.h and settings.h. The encoding is: format u8 | revision u64 | body. */
#include "cluster/settings.h"

#include "cluster/cluster.h"
#include "group/group.h"
#include "register/archive.h"
#include "register/voters.h"
#include "rpc/rpc.h"
#include "store/store.h"
#include "store/value_limit.h"

#include <stdio.h>

#define FORMAT       1u
#define HEADER_BYTES 9u

struct cake__cluster_settings {
    cake__config_replica_t config;
    cake__buf_t bytes;
    cake_event_fn changed;
    void *arg;
};

/* This struct has the arguments of any call that runs on the event loop thread. */
typedef struct {
    cake__cluster_settings_t *settings;
    cake_store_t *store;
    cake__settings_copy_t copy;
    cake__settings_copy_fn fn;
    void *arg;
} settings_call_t;

typedef struct {
    cake__settings_write_t write;
    cake_gate_t gate;
    int err;
} blocking_write_t;

static cake__cluster_settings_t *settings_of(cake__config_replica_t *config)
{
    return CAKE_CONTAINER_OF(config, cake__cluster_settings_t, config);
}

/* ---- The encoding ------------------------------------------------------------------------------------------------ */

static int encode_copy(cake__settings_copy_t copy, cake__buf_t *out)
{
    if (copy.body.len > CAKE__CLUSTER_SETTINGS_MAX)
        return CAKE_ETOOBIG;
    cake__put_u8(out, FORMAT);
    cake__put_u64(out, copy.revision);
    cake__put_bytes(out, copy.body.data, copy.body.len);
    return out->err;
}

static int decode_copy(cake_slice_t bytes, cake__settings_copy_t *out)
{
    *out = (cake__settings_copy_t){0, cake__slice("", 0)};
    if (bytes.len == 0)
        return 0;
    if (bytes.len < HEADER_BYTES || bytes.len > HEADER_BYTES + CAKE__CLUSTER_SETTINGS_MAX)
        return CAKE_EPARSE;
    const uint8_t *data = bytes.data;
    *out = (cake__settings_copy_t){cake__config_revision(bytes),
                                   cake__slice(data + HEADER_BYTES, bytes.len - HEADER_BYTES)};
    return data[0] == FORMAT ? 0 : CAKE_EVERSION;
}

static cake__settings_copy_t own_copy(const cake__cluster_settings_t *settings)
{
    cake__settings_copy_t copy;
    const int err = decode_copy(settings->config.bytes, &copy);
    CAKE_ASSERT(err == 0);
    return copy;
}

/* ---- The callbacks of the replica -------------------------------------------------------------------------------- */

static int adopt_copy(cake__config_replica_t *config, cake_slice_t bytes)
{
    cake__cluster_settings_t *settings = settings_of(config);
    cake__buf_t next = {.alloc = config->alloc};
    cake__settings_copy_t copy;
    int err = decode_copy(bytes, &copy);
    if (err == 0)
        err = encode_copy(copy, &next);
    cake__buf_free(err == 0 ? &settings->bytes : &next);
    if (err != 0)
        return err;
    settings->bytes = next;
    config->bytes = cake__buf_slice(&next);
    settings->changed(settings->arg);
    return 0;
}

static int edit_copy(cake__config_change_t *change, cake__buf_t *out)
{
    cake__settings_write_t *write = CAKE_CONTAINER_OF(change, cake__settings_write_t, config);
    const cake__settings_copy_t current = own_copy(write->settings);
    if (cake__store_lacks(change->replica->store, CAKE__FEATURE_SETTINGS, write->lacking))
        return CAKE_EVERSION;
    if (current.revision != write->next.revision)
        return CAKE_ECONFLICT;
    if (cake__slice_equal(current.body, write->next.body))
        return 0;
    return encode_copy((cake__settings_copy_t){change->revision, write->next.body}, out);
}

static void finish_write(cake__config_change_t *change, int err)
{
    cake__settings_write_t *write = CAKE_CONTAINER_OF(change, cake__settings_write_t, config);
    write->done(write, err == CAKE_ETIMEDOUT && change->is_committed ? CAKE_EUNCERTAIN : err);
}

static void destroy(cake__config_replica_t *config)
{
    cake__buf_free(&settings_of(config)->bytes);
    cake__free(config->alloc, settings_of(config));
}

static const cake__config_kind_t settings_kind = {
    .name = "datacake.settings",
    .path = "/datacake.settings/sync",
    .keyspace = "\2cluster",
    .key = "settings",
    .adopt = adopt_copy,
    .edit = edit_copy,
    .finish = finish_write,
    .destroy = destroy,
};

/* ---- Reading ----------------------------------------------------------------------------------------------------- */

int cake__cluster_settings_fetch(cake_channel_t *channel, const char *uuid, cake__settings_copy_fn fn, void *arg)
{
    cake__buf_t bytes = {.alloc = cake__alloc_or_default(NULL)};
    cake__settings_copy_t copy;
    cake__rpc_fence_t fence = {0};
    cake__rpc_fence_set(&fence, uuid);
    cake__channel_set_fence(channel, &fence);
    int err = cake__config_fetch(&settings_kind, channel, &bytes);
    cake__channel_set_fence(channel, NULL);
    if (err == 0)
        err = decode_copy(cake__buf_slice(&bytes), &copy);
    if (err == 0)
        err = fn(copy, arg);
    cake__buf_free(&bytes);
    return err;
}

int cake__cluster_settings_read_stored(cake_storage_t *registers, cake__settings_copy_fn fn, void *arg)
{
    cake_doc_t *doc = NULL;
    cake_slice_t bytes;
    cake__settings_copy_t copy;
    int err = cake__registers_read_stored(registers, settings_kind.keyspace, settings_kind.key, &doc, &bytes);
    if (err == 0)
        err = decode_copy(bytes, &copy);
    if (err == 0)
        err = fn(copy, arg);
    cake_doc_free(doc);
    return err;
}

static int read_on_loop(void *arg)
{
    const settings_call_t *call = arg;
    return call->settings->config.is_closed ? CAKE_ECLOSED : call->fn(own_copy(call->settings), call->arg);
}

int cake__cluster_settings_read(cake__cluster_settings_t *settings, cake__settings_copy_fn fn, void *arg)
{
    return cake__run_on_loop(settings->config.env, read_on_loop, &(settings_call_t){settings, .fn = fn, .arg = arg});
}

static int confirm_on_loop(void *arg)
{
    const settings_call_t *call = arg;
    if (call->settings->config.is_closed)
        return CAKE_ECLOSED;
    cake__config_confirm(&call->settings->config, call->copy.revision);
    return 0;
}

int cake__cluster_settings_confirm(cake__cluster_settings_t *settings, uint64_t revision)
{
    return cake__run_on_loop(settings->config.env, confirm_on_loop,
                             &(settings_call_t){settings, .copy.revision = revision});
}

/* ---- Writing ----------------------------------------------------------------------------------------------------- */

int cake__cluster_settings_start_write(cake__settings_write_t *write)
{
    if (write->settings->config.is_closed)
        return CAKE_ECLOSED;
    cake__config_submit(&write->settings->config, &write->config);
    return 0;
}

static int start_blocking_write(void *write)
{
    return cake__cluster_settings_start_write(write);
}

static void end_blocking_write(cake__settings_write_t *write, int err)
{
    blocking_write_t *blocking = CAKE_CONTAINER_OF(write, blocking_write_t, write);
    cake_env_t *env = write->settings->config.env;
    blocking->err = err;
    env->ops->gate_open(env, &blocking->gate);
}

static const char *describe_error(int err)
{
    switch (err) {
    case CAKE_EUNCERTAIN:
        return "a majority of the voters has not confirmed the change in time; it may or may not take effect, so "
               "repeat it";
    case CAKE_ENOTENOUGHNODES:
        return "a majority of the voters is not reachable, so nothing has changed; run: datacake doctor";
    case CAKE_EUNAVAILABLE:
        return "changing a setting requires registers, which this node does not have; use another node";
    case CAKE_EDUPLICATE:
    case CAKE_ENOTJOINED:
        return "this node is no longer a member of the cluster, so nothing has changed; use another node";
    case CAKE_ETIMEDOUT:
    case CAKE_ECONFLICT:
        return "other changes of settings have delayed this one, and it has not run; try again";
    default:
        return cake_strerror(err);
    }
}

static void describe_old_node(const char *lacking, char why[CAKE__CLUSTER_SETTINGS_WHY_TEXT])
{
    (void)snprintf(why, CAKE__CLUSTER_SETTINGS_WHY_TEXT, "settings cannot change yet, because %s", lacking);
}

static int check_versions_on_loop(void *arg)
{
    const settings_call_t *call = arg;
    char lacking[CAKE__STORE_LACKING_TEXT];
    if (call->settings->config.is_closed)
        return CAKE_ECLOSED;
    if (!cake__store_lacks(call->settings->config.store, CAKE__FEATURE_SETTINGS, lacking))
        return 0;
    describe_old_node(lacking, call->arg);
    return CAKE_EVERSION;
}

int cake__cluster_settings_check_versions(cake__cluster_settings_t *settings, char why[CAKE__CLUSTER_SETTINGS_WHY_TEXT])
{
    return cake__run_on_loop(settings->config.env, check_versions_on_loop, &(settings_call_t){settings, .arg = why});
}

int cake__cluster_settings_write(cake__cluster_settings_t *settings, cake__settings_copy_t next,
                                 char why[CAKE__CLUSTER_SETTINGS_WHY_TEXT])
{
    blocking_write_t blocking = {.write = {settings, next, end_blocking_write}};
    const cake__settings_write_t *write = &blocking.write;
    int err = cake__run_and_wait(settings->config.env, start_blocking_write, &blocking.write, &blocking.gate);
    err = err != 0 ? err : blocking.err;
    if (err == CAKE_EUNCERTAIN && write->config.unconfirmed_by != 0)
        (void)snprintf(why, CAKE__CLUSTER_SETTINGS_WHY_TEXT,
                       "the change is committed, but node %u has not confirmed it; check the log and the disk of that "
                       "node",
                       write->config.unconfirmed_by);
    else if (err == CAKE_EVERSION && write->lacking[0] != '\0')
        describe_old_node(write->lacking, why);
    else
        (void)snprintf(why, CAKE__CLUSTER_SETTINGS_WHY_TEXT, "%s", describe_error(err));
    return err;
}

static bool is_same_value(const char *a, const char *b)
{
    return a == NULL || b == NULL ? a == b : strcmp(a, b) == 0;
}

/* An interrupted change can still commit, and its repetition must not lose against it. */
bool cake__setting_is_contested(const char *name, const char *seen, const char *current, const char *wanted,
                                char why[CAKE__SETTINGS_REASON_TEXT])
{
    if (is_same_value(current, seen) || is_same_value(current, wanted))
        return false;
    (void)snprintf(
        why, CAKE__SETTINGS_REASON_TEXT,
        "another client has just changed %s, so this change was not made; see its value with: datacake config", name);
    return true;
}

/* ---- Opening and closing ----------------------------------------------------------------------------------------- */

static int open_on_loop(void *arg)
{
    const settings_call_t *call = arg;
    cake__cluster_settings_t *settings = call->settings;
    const int err =
        cake__config_open(&settings->config, &settings_kind, call->store, cake__buf_slice(&settings->bytes));
    if (err == 0)
        settings->config.holds++; /* cake__cluster_settings_free gives up this hold. */
    return err;
}

int cake__cluster_settings_open(cake_store_t *store, cake__settings_copy_t stored, cake_event_fn changed, void *arg,
                                cake__cluster_settings_t **out)
{
    cake__cluster_settings_t *settings = cake__malloc(store->alloc, sizeof *settings);
    *out = NULL;
    if (settings == NULL)
        return CAKE_ENOMEM;
    *settings = (cake__cluster_settings_t){
        .config.alloc = store->alloc, .bytes.alloc = store->alloc, .changed = changed, .arg = arg};
    int err = stored.revision == 0 ? 0 : encode_copy(stored, &settings->bytes);
    if (err != 0)
        destroy(&settings->config);
    else
        err = cake__run_on_loop(store->env, open_on_loop, &(settings_call_t){settings, store});
    *out = err == 0 ? settings : NULL;
    return err;
}

static int stop_on_loop(void *settings)
{
    cake__config_close(&((cake__cluster_settings_t *)settings)->config);
    return 0;
}

void cake__cluster_settings_stop(cake__cluster_settings_t *settings)
{
    if (settings != NULL)
        (void)cake__run_on_loop(settings->config.env, stop_on_loop, settings);
}

static int free_on_loop(void *settings)
{
    cake__config_end_callback(&((cake__cluster_settings_t *)settings)->config);
    return 0;
}

void cake__cluster_settings_free(cake__cluster_settings_t *settings)
{
    if (settings != NULL)
        (void)cake__run_on_loop(settings->config.env, free_on_loop, settings);
}

/* ---- The options of the other parts ------------------------------------------------------------------------------ */

typedef struct {
    cake_node_t *node;
    cake__cluster_options_t options;
} options_change_t;

static int get_options(void *arg)
{
    options_change_t *change = arg;
    const cake__cluster_parts_t parts = cake__cluster_parts(change->node);
    if (parts.store == NULL || parts.registers == NULL)
        return CAKE_ECLOSED;
    change->options = (cake__cluster_options_t){.replace_after_ms = parts.registers->options.replace_after_ms,
                                                .replace_replicas_after_ms =
                                                    parts.groups != NULL ? parts.groups->options.replace_after_ms : 0,
                                                .max_tombstones = parts.store->options.max_tombstones,
                                                .move_bytes_per_s = parts.store->options.move_bytes_per_s,
                                                .max_value_bytes = cake__store_value_limit(parts.store),
                                                .has_manual_voters = parts.registers->options.is_manual};
    return 0;
}

int cake__cluster_get_options(cake_node_t *node, cake__cluster_options_t *options)
{
    options_change_t change = {node};
    const int err = cake__node_call(node, get_options, &change);
    *options = change.options;
    return err;
}

static int set_options(void *arg)
{
    const options_change_t *change = arg;
    const cake__cluster_options_t *next = &change->options;
    const cake__cluster_parts_t parts = cake__cluster_parts(change->node);
    const uint64_t replace_after_ms = next->replace_replicas_after_ms != 0 ? next->replace_replicas_after_ms
                                      : next->replace_after_ms != 0        ? next->replace_after_ms
                                                                           : CAKE__REPLACE_AFTER_MS;
    if (parts.store != NULL) {
        parts.store->options.max_tombstones = next->max_tombstones;
        parts.store->options.move_bytes_per_s = next->move_bytes_per_s;
        cake__store_set_value_limit(parts.store, next->max_value_bytes);
    }
    if (parts.registers != NULL) {
        parts.registers->options.replace_after_ms = next->replace_after_ms;
        parts.registers->options.is_manual = next->has_manual_voters;
    }
    if (parts.groups != NULL)
        parts.groups->options.replace_after_ms = cake__min_u64(replace_after_ms, CAKE__TIME_MAX_MS);
    return 0;
}

int cake__cluster_set_options(cake_node_t *node, cake__cluster_options_t options)
{
    CAKE_ASSERT(options.max_tombstones != 0 && options.max_value_bytes != 0);
    return cake__node_call(node, set_options, &(options_change_t){node, options});
}
