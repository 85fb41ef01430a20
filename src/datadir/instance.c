/* instance.c opens and closes a node together with its parts. */
#include "datadir/instance.h"

#include "base/base.h"
#include "base/number.h"
#include "datadir/manifest.h"
#include "datadir/row_copy.h"
#include "datadir/start.h"
#include "node/node.h"
#include "node/start.h"
#include "storage/storage.h"

#include <errno.h>
#include <stdlib.h>

#include <datacake/backup.h>

static const cake__setting_names_t member_names = {"directory", "the node ID", "cluster ID", "the backend",
                                                   "a restore"};

/* These are the options of the program, with their defaults. */
typedef struct {
    cake__instance_t *instance;
    cake_instance_options_t options;
    cake_store_options_t store;
    cake__start_t start;
    cake_cluster_outcome_t outcome;
} opening_t;

static int copy_struct(opening_t *opening, const char *member, void *copy, size_t size, const void *given)
{
    if (given == NULL || cake__options_copy(copy, size, given) == 0)
        return 0;
    return cake__outcome_say(&opening->outcome, CAKE_EINVAL,
                             "%s has the size %zu; initialize the struct with its macro, and set only the members that "
                             "version %s has",
                             member, *(const size_t *)given, cake_version());
}

static int take_options(opening_t *opening, const cake_instance_options_t *given)
{
    cake_instance_options_t *options = &opening->options;
    cake__start_t *start = &opening->start;
    start->registers = (cake_registers_options_t)CAKE_REGISTERS_OPTIONS_INIT;
    if (copy_struct(opening, "options", options, sizeof *options, given) != 0 ||
        copy_struct(opening, "options.node", &start->node, sizeof start->node, options->node) != 0 ||
        copy_struct(opening, "options.store", &opening->store, sizeof opening->store, options->store) != 0 ||
        copy_struct(opening, "options.registers", &start->registers, sizeof start->registers, options->registers) !=
            0 ||
        copy_struct(opening, "options.groups", &start->groups, sizeof start->groups, options->groups) != 0)
        return CAKE_EINVAL;
    if (options->node == NULL)
        return cake__outcome_say(&opening->outcome, CAKE_EINVAL, "options.node is required, but is NULL");
    if (options->open_store != NULL && options->storage != NULL)
        return cake__outcome_say(&opening->outcome, CAKE_EINVAL, "storage must be NULL with open_store, not \"%s\"",
                                 options->storage);
    start->groups.wal = start->groups.snapshots = NULL;
    options->storage = options->storage != NULL ? options->storage : "sqlite";
    start->node.cluster_id = start->node.cluster_id != NULL ? start->node.cluster_id : "datacake";
    if (strcmp(options->storage, "sqlite") != 0 && strcmp(options->storage, "lmdb") != 0)
        return cake__outcome_say(&opening->outcome, CAKE_EINVAL, "storage must be sqlite or lmdb, not \"%s\"",
                                 options->storage);
    if (options->consistent_dbs > UINT16_MAX)
        return cake__outcome_say(&opening->outcome, CAKE_EINVAL,
                                 "consistent_dbs is 0x%x, but the numbers of Redis databases are from 0 to 15",
                                 options->consistent_dbs);
    return 0;
}

static void write_log(void *arg, cake_log_level_t level, const char *message)
{
    cake__instance_t *instance = arg;
    if (level == CAKE_LOG_ERROR) {
        cake__lock_take(&instance->errors_lock);
        const size_t len = strlen(instance->errors);
        snprintf(instance->errors + len, sizeof instance->errors - len, "%s%s", len > 0 ? "; " : "", message);
        cake__lock_give(&instance->errors_lock);
    }
    cake__log(&instance->program_log, level, "%s", message);
}

static void open_log(cake__instance_t *instance, cake_node_config_t *node)
{
    const cake_log_t *given = node->env != NULL ? &node->env->log : node->log != NULL ? node->log : &cake__log_default;
    cake__lock_init(&instance->errors_lock);
    instance->program_log = *given;
    instance->log = (cake_log_t){write_log, instance, given->least < CAKE_LOG_ERROR ? given->least : CAKE_LOG_ERROR};
    node->log = &instance->log;
}

/* Says which action has failed, and gives the logged errors as the reason. */
CAKE_PRINTF(3, 4) static int fail(opening_t *opening, int err, const char *format, ...)
{
    cake__instance_t *instance = opening->instance;
    char action[CAKE_CLUSTER_MESSAGE_MAX / 4];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(action, sizeof action, format, arguments);
    va_end(arguments);
    cake__lock_take(&instance->errors_lock);
    cake__outcome_say(&opening->outcome, err, "cannot %s: %s", action,
                      instance->errors[0] != 0 ? instance->errors : cake_strerror(err));
    cake__lock_give(&instance->errors_lock);
    return err;
}

/* A backup has no generation until a server has started in it. */
static int open_directory(opening_t *opening)
{
    cake__datadir_t *directory = &opening->instance->directory;
    const char *path = opening->options.path;
    if (cake__manifest_exists(path) && !cake__datadir_is_unfinished(path) && !cake__datadir_has(path, "generation"))
        return cake__outcome_say(&opening->outcome, CAKE_ECONFLICT, "%s is a backup; restore it into a data directory",
                                 path);
    const char *backend = opening->options.open_store != NULL ? CAKE__CUSTOM_BACKEND : opening->options.storage;
    const int err = cake__datadir_open(directory, &member_names, path, opening->start.node.node_id,
                                       opening->start.node.cluster_id, backend);
    opening->start.node.generation = directory->generation;
    if (err == 0)
        return 0;
    cake__log(&opening->instance->log, CAKE_LOG_ERROR, "%s", directory->message);
    return cake__outcome_say(&opening->outcome, err, "%s", directory->message);
}

static void note_merging_db(void *dbs, const cake_keyspace_info_t *info)
{
    int64_t number;
    if (info->live > 0 && strncmp(info->name, "redis-", strlen("redis-")) == 0 &&
        cake__number_of(cake__slice_str(info->name + strlen("redis-")), &number) && number >= 0 && number < 16)
        *(uint32_t *)dbs |= 1u << number;
}

/* Sets at least the bit of each database in `dbs` that has keys in the store or in the registers. A restored directory
 * has no file "strong", so only its registers show that mode. */
static int find_other_modes(const cake__instance_t *instance, cake_storage_t *registers, uint32_t dbs, uint32_t *found)
{
    int err = cake__datadir_read_dbs(instance->directory.path, CAKE__DATADIR_STRONG, found);
    if (err == 0)
        err = cake_store_keyspace_info(instance->parts.store, note_merging_db, found);
    for (; err == 0 && dbs != 0; dbs &= dbs - 1) {
        char keyspace[sizeof "redis-31"];
        const unsigned number = (unsigned)__builtin_ctz(dbs);
        snprintf(keyspace, sizeof keyspace, "redis-%u", number);
        err = cake_registers_find_stored(registers, keyspace, cake_slice_str(""));
        *found |= (uint32_t)(err == 0) << number;
        err = err == CAKE_ENOTFOUND ? 0 : err;
    }
    return err;
}

/* Records the databases in `wanted`, except those that have keys of another mode. */
static int record_consistent_dbs(const cake__instance_t *instance, cake_storage_t *registers, uint32_t wanted)
{
    const char *dir = instance->directory.path;
    uint32_t recorded = 0, taken = 0;
    int err = cake__datadir_read_consistent(dir, &recorded);
    wanted &= ~recorded;
    if (err != 0 || wanted == 0 || (err = find_other_modes(instance, registers, wanted, &taken)) != 0)
        return err;
    for (uint32_t dbs = wanted & taken; dbs != 0; dbs &= dbs - 1)
        cake__log(&instance->log, CAKE_LOG_WARN,
                  "Redis database %d has keys of another mode, which a consistent database does not show; convert that "
                  "database with the server first",
                  __builtin_ctz(dbs));
    wanted &= ~taken;
    if (wanted != 0 && (err = cake__datadir_write_consistent(dir, recorded | wanted)) == 0)
        cake__log(&instance->log, CAKE_LOG_INFO,
                  "%s/" CAKE__DATADIR_CONSISTENT
                  " now lists this node's Redis databases, so the server does not open them in another mode",
                  dir);
    return err;
}

/* The file "loaded" exists only while no load is incomplete, so a start never accepts a part of the rows. */
static int load_restored_store(cake__instance_t *instance, cake_storage_t *storage)
{
    const char *dir = instance->directory.path;
    char path[CAKE__DATADIR_PATH_MAX + 32];
    cake_storage_t *restored = NULL;
    snprintf(path, sizeof path, "%s/" CAKE__DATADIR_LOADED, dir);
    if ((remove(path) != 0 && errno != ENOENT) || cake__dir_sync(dir) != 0)
        return CAKE__REFUSE(&instance->log, CAKE_EIO, "cannot remove %s: %s", path, strerror(errno));
    snprintf(path, sizeof path, "%s/" CAKE__DATADIR_RESTORED_STORE, dir);
    int err = cake__open_backend((cake__backend_options_t){"sqlite", .log = &instance->log}, path, &restored);
    if (err == 0 && restored->ops->lanes(restored) > storage->ops->lanes(storage))
        err = CAKE__REFUSE(&instance->log, CAKE_ECONFLICT, "the backup in %s needs a backend with at least %u lanes",
                           dir, restored->ops->lanes(restored));
    else if (err == 0 && (err = cake__copy_rows(restored, storage, NULL)) == CAKE_ECONFLICT)
        cake__log(&instance->log, CAKE_LOG_ERROR,
                  "%s has a restored backup, but the backend has rows; start the node with an empty backend", dir);
    cake_storage_close(restored);
    return err != 0 ? err : cake__datadir_write_file(dir, CAKE__DATADIR_LOADED, "");
}

/* An emptied backend receives the restored store again. If that store is gone, the start fails instead. */
static int provide_restored_rows(cake__instance_t *instance, cake_storage_t *storage)
{
    const char *dir = instance->directory.path;
    const bool is_loaded = cake__datadir_has(dir, CAKE__DATADIR_LOADED);
    const int err = is_loaded ? cake__check_empty(storage) : 0;
    if (err != 0)
        return err == CAKE_ECONFLICT ? 0 : err;
    if (cake__datadir_has(dir, CAKE__DATADIR_RESTORED_STORE))
        return load_restored_store(instance, storage);
    return !is_loaded ? 0
                      : CAKE__REFUSE(&instance->log, CAKE_ECONFLICT,
                                     "the backend is empty, but an earlier start has loaded a backup; use the backend "
                                     "of that start, restore again, or delete %s/" CAKE__DATADIR_LOADED
                                     " to start without rows",
                                     dir);
}

/* The restored store loses its name durably before the node serves its peers, because its rows then become outdated. */
static int remove_restored_store(cake__instance_t *instance)
{
    const char *dir = instance->directory.path;
    char path[CAKE__DATADIR_PATH_MAX + 32], old[sizeof path + 8];
    snprintf(path, sizeof path, "%s/" CAKE__DATADIR_RESTORED_STORE, dir);
    snprintf(old, sizeof old, "%s.old", path);
    if (cake__datadir_has(dir, CAKE__DATADIR_RESTORED_STORE) && (rename(path, old) != 0 || cake__dir_sync(dir) != 0))
        return CAKE__REFUSE(&instance->log, CAKE_EIO, "cannot rename %s: %s", path, strerror(errno));
    cake__datadir_remove_tree(old);
    return 0;
}

/* The store enforces the limit of an in-memory backend only if it has that backend without a wrapper. */
static int open_custom_store(cake_storage_t **storage, void *arg)
{
    const opening_t *opening = arg;
    cake__instance_t *instance = opening->instance;
    int err = opening->options.open_store(storage, opening->options.arg);
    if (err != 0 || *storage == NULL || !instance->has_directory)
        return err;
    err = provide_restored_rows(instance, *storage);
    if (err == 0 && cake__memory_limit(*storage) == 0 && (err = cake__share_backend(storage)) == 0)
        instance->custom_store = *storage;
    return err;
}

static int on_registers(cake_storage_t *storage, void *arg)
{
    const opening_t *opening = arg;
    opening->instance->parts = opening->start.parts;
    return opening->instance->has_directory
               ? record_consistent_dbs(opening->instance, storage, opening->options.consistent_dbs)
               : 0;
}

static int explain(opening_t *opening, const char *part, int err)
{
    const char *path = opening->options.path != NULL ? opening->options.path : "memory";
    return err == 0 ? 0 : fail(opening, err, "open the %s in %s", part, path);
}

static int explain_step(opening_t *opening, int err)
{
    cake_cluster_outcome_t *outcome = &opening->outcome;
    switch (opening->start.step) {
    case CAKE__START_NODE:
        if (err == CAKE_EIO) /* The environment, which has refused the address, does not know the member's name. */
            return fail(opening, err, "start the node with listen_addr \"%s\"",
                        cake__shown(opening->start.node.listen_addr));
        return fail(opening, err, "start the node");
    case CAKE__START_STORE_BACKEND:
    case CAKE__START_STORE:
        if (opening->options.open_store == NULL)
            return explain(opening, "store", err);
        return fail(opening, err, "open the store in the custom backend");
    case CAKE__START_OWNER:
        return cake__outcome_say(outcome, err, "%s", opening->instance->directory.message);
    case CAKE__START_REGISTER_RECORDS:
        return cake__outcome_say(outcome, err, "cannot record the consistent Redis databases of %s: %s",
                                 opening->options.path, cake_strerror(err));
    case CAKE__START_REGISTER_BACKEND:
    case CAKE__START_REGISTER_PLACE:
    case CAKE__START_REGISTERS:
        return explain(opening, "registers", err);
    default:
        return explain(opening, "groups", err);
    }
}

static int run_start(opening_t *opening)
{
    cake__instance_t *instance = opening->instance;
    const cake_instance_options_t *options = &opening->options;
    cake__start_t *start = &opening->start;
    start->directory = instance->has_directory ? &instance->directory : NULL;
    start->backend = (cake__backend_options_t){.kind = options->storage,
                                               .shrinks = !options->never_shrinks,
                                               .omits_checksums = options->omits_checksums,
                                               .log = &instance->log};
    start->store = options->store;
    start->checks_groups = options->groups != NULL;
    start->open_store = options->open_store != NULL ? open_custom_store : NULL;
    start->on_registers = on_registers;
    start->arg = opening;
    int err = cake__start_node(start);
    if (err == 0 && options->groups != NULL)
        err = cake__start_groups(start);
    instance->parts = start->parts;
    cake__start_end(start);
    return err == 0 ? 0 : explain_step(opening, err);
}

static int follow_settings(opening_t *opening)
{
    cake__instance_t *instance = opening->instance;
    const char *dir = instance->has_directory ? instance->directory.path : NULL;
    instance->follower = (cake__settings_follower_t){
        .node = instance->parts.node, .store = instance->parts.store, .log = &instance->log, .dir = dir};
    const int err = cake__settings_follower_start(&instance->follower);
    if (err != CAKE_ECORRUPT)
        return explain(opening, "settings", err);
    return cake__outcome_say(&opening->outcome, err,
                             "%s/" CAKE__DATADIR_SETTINGS " is damaged, or from a newer version; move the file away, "
                             "and the node copies the settings from the other nodes",
                             dir);
}

static int prepare(opening_t *opening)
{
    const cake_instance_options_t *options = &opening->options;
    opening->instance->parts.node->has_instance = true;
    const int err = options->prepare != NULL ? options->prepare(&opening->instance->parts, options->arg) : 0;
    return err == 0
               ? 0
               : cake__outcome_say(&opening->outcome, err, "the callback prepare has failed: %s", cake_strerror(err));
}

static int open_endpoint(opening_t *opening)
{
    cake__instance_t *instance = opening->instance;
    cake__http_head_t head;
    if (opening->options.http == NULL)
        return 0;
    memcpy(&head, opening->options.http, sizeof head);
    if (head.size < sizeof head || head.library == NULL)
        return cake__outcome_say(&opening->outcome, CAKE_EINVAL,
                                 "initialize the option http with CAKE_HTTP_OPTIONS_INIT");
    const int err = head.library->open(instance, opening->options.http, &instance->endpoint, &opening->outcome);
    instance->http = err == 0 ? head.library : NULL;
    return err;
}

static int open_parts(opening_t *opening)
{
    cake__instance_t *instance = opening->instance;
    instance->directory.lock = -1;
    instance->has_directory = opening->options.path != NULL;
    open_log(instance, &opening->start.node);
    if (cake__node_check_names(&opening->start.node, &instance->log) != 0) /* The directory records these names. */
        return fail(opening, CAKE_EINVAL, "start the node");
    int err = instance->has_directory ? open_directory(opening) : 0;
    err = err != 0 ? err : run_start(opening);
    err = err != 0 ? err : follow_settings(opening);
    err = err != 0 ? err : prepare(opening);
    err = err != 0 ? err : open_endpoint(opening);
    if (err == 0 && instance->has_directory && opening->options.open_store != NULL)
        err = explain(opening, "store", remove_restored_store(instance));
    return err != 0 ? err : explain(opening, "store", cake__cluster_admit_peers(instance->parts.node));
}

int cake_instance_open(const cake_instance_options_t *options, cake_instance_t **instance,
                       cake_cluster_outcome_t *outcome)
{
    opening_t opening = {0};
    if (instance == NULL || !cake__outcome_is_valid(outcome))
        return CAKE_EINVAL;
    *instance = NULL;
    int err = take_options(&opening, options);
    if (err == 0)
        err = (opening.instance = calloc(1, sizeof *opening.instance)) != NULL ? open_parts(&opening) : CAKE_ENOMEM;
    if (err == 0)
        *instance = &opening.instance->parts;
    else
        (void)cake_instance_close((cake_instance_t *)opening.instance);
    return cake__outcome_deliver(&opening.outcome, err, outcome);
}

int cake_instance_close(cake_instance_t *instance)
{
    if (instance == NULL)
        return 0;
    cake__instance_t *own = (cake__instance_t *)instance;
    if (instance->node != NULL) {
        cake_env_t *env = instance->node->env;
        if (!cake__is_here(env))
            return CAKE_ECLOSED;
        if (env->ops->on_loop(env))
            return CAKE_EDEADLK;
        if (own->http != NULL)
            own->http->close(own->endpoint);
        own->http = NULL;
        instance->node->has_instance = false;
        const int err = cake_node_stop(instance->node);
        CAKE_ASSERT(err == 0);
    }
    cake__datadir_close(&own->directory);
    cake__lock_destroy(&own->errors_lock);
    free(instance);
    return 0;
}
