/* instance.c opens and closes a node together with its parts. */
#include "datadir/instance.h"

#include "base/base.h"
#include "base/number.h"
#include "datadir/manifest.h"
#include "datadir/start.h"
#include "node/node.h"

#include <stdlib.h>

#include <datacake/backup.h>

static const cake__setting_names_t member_names = {"directory", "the node ID", "cluster ID", "the backend",
                                                   "a restore"};

/* These are the options of the program, with their defaults. */
typedef struct {
    cake__instance_t *instance;
    cake_instance_options_t options;
    cake__start_t start;
    cake_cluster_outcome_t outcome;
} opening_t;

static int take_options(opening_t *opening, const cake_instance_options_t *given)
{
    cake_instance_options_t *options = &opening->options;
    opening->start.registers = (cake_registers_options_t)CAKE_REGISTERS_OPTIONS_INIT;
    if (given == NULL || cake__options_copy(options, sizeof *options, given) != 0 || options->node == NULL ||
        cake__options_copy(&opening->start.node, sizeof opening->start.node, options->node) != 0 ||
        (options->registers != NULL &&
         cake__options_copy(&opening->start.registers, sizeof opening->start.registers, options->registers) != 0) ||
        (options->groups != NULL &&
         cake__options_copy(&opening->start.groups, sizeof opening->start.groups, options->groups) != 0))
        return cake__outcome_say(
            &opening->outcome, CAKE_EINVAL,
            "the options lack the node's configuration, or a struct was not initialized with its macro");
    if (options->open_store != NULL && options->storage != NULL)
        return cake__outcome_say(&opening->outcome, CAKE_EINVAL, "set either storage or open_store, but not both");
    opening->start.groups.wal = opening->start.groups.snapshots = NULL;
    options->storage = options->storage != NULL ? options->storage : "sqlite";
    opening->start.node.cluster_id =
        opening->start.node.cluster_id != NULL ? opening->start.node.cluster_id : "datacake";
    if (strcmp(options->storage, "sqlite") != 0 && strcmp(options->storage, "lmdb") != 0)
        return cake__outcome_say(&opening->outcome, CAKE_EINVAL, "the storage backend must be sqlite or lmdb, not %s",
                                 options->storage);
    if (opening->start.node.node_id == 0 ||
        !cake__is_name(cake__slice_str(opening->start.node.cluster_id), CAKE__NODE_NAME_MAX))
        return cake__outcome_say(&opening->outcome, CAKE_EINVAL,
                                 "the node ID must not be 0, and the cluster ID must have 1 to %u bytes of text",
                                 CAKE__NODE_NAME_MAX);
    if (options->consistent_dbs > UINT16_MAX)
        return cake__outcome_say(&opening->outcome, CAKE_EINVAL, "the numbers of Redis databases are from 0 to 15");
    return 0;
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

static int open_custom_store(cake_storage_t **storage, void *arg)
{
    const opening_t *opening = arg;
    return opening->options.open_store(storage, opening->options.arg);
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
    return err == 0 ? 0
                    : cake__outcome_say(&opening->outcome, err, "cannot open the %s in %s: %s", part, path,
                                        cake_strerror(err));
}

static int explain_step(opening_t *opening, int err)
{
    cake_cluster_outcome_t *outcome = &opening->outcome;
    switch (opening->start.step) {
    case CAKE__START_NODE:
        return cake__outcome_say(outcome, err, "cannot start the node: %s", cake_strerror(err));
    case CAKE__START_STORE_BACKEND:
    case CAKE__START_STORE:
        if (opening->options.open_store == NULL)
            return explain(opening, "store", err);
        return cake__outcome_say(outcome, err, "cannot open the store in the custom backend: %s", cake_strerror(err));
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
    instance->log = opening->start.node.log != NULL ? *opening->start.node.log : cake__log_default;
    int err = instance->has_directory ? open_directory(opening) : 0;
    err = err != 0 ? err : run_start(opening);
    err = err != 0 ? err : follow_settings(opening);
    err = err != 0 ? err : prepare(opening);
    err = err != 0 ? err : open_endpoint(opening);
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
    free(instance);
    return 0;
}
