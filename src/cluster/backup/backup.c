/* backup.c implements cake_backup. The order of the parts keeps references intact: the groups follow the registers, so
 * they include every group that the registers name. The store is last, so it has the documents that the other parts
 * name, and a backup with a store is complete. */
#include <datacake/backup.h>

#include "cluster/backup/backup_shards.h"
#include "cluster/backup/for_server.h"
#include "cluster/backup/restore.h"
#include "cluster/group_list.h"
#include "cluster/transfer.h"
#include "group/remote/export.h"
#include "group/remote/remote.h"
#include "register/archive.h"
#include "register/voters.h"
#include "store/syncing/wait.h"

#include <stdio.h>

#define DIR_BYTES      4096u
#define LEADER_WAIT_MS 5000u
#define HOST_WAIT_MS   30000u /* Gossip declares a crashed node dead within this time. */

typedef struct {
    cake__list_t link;
    uint64_t incarnation;
    bool is_seen; /* This member and the next three come from the latest inspection. */
    bool is_split;
    uint16_t leader;
    cake__export_request_t request;
    bool is_done; /* The group has been copied or omitted. */
    char name[];
} backup_group_t;

typedef struct {
    cake_node_t *node;
    cake_backup_options_t options;
    bool may_omit;                  /* The groups of programs are optional. */
    cake__copy_store_fn copy_store; /* If this function is set, it replaces the backup of the store's backend. */
    cake_groups_operation_t cancellation;
    cake_cluster_outcome_t outcome;
    cake__cluster_parts_t parts; /* The backup is a caller of the store and the registers, so neither can be freed. */
    cake__group_list_t groups;
    int inspection_err;
    cake_member_t *members; /* During an inspection, a member that has reported its replicas gets the ID 0. */
    size_t member_count;
    uint16_t silent; /* This live node hosts groups, but was missing from the latest inspection. It may be 0. */
    bool has_failed; /* The parts cannot be created, or the shards have no leaders despite a wait. */
    cake_storage_t *wal;
    cake__snapshot_disk_t disk;
    char path[DIR_BYTES + 16];
} backup_t;

static const char *part_path(backup_t *backup, const char *part)
{
    snprintf(backup->path, sizeof backup->path, "%s/%s", backup->options.dir, part);
    return backup->path;
}

static int refuse_meta(void *arg, cake_slice_t name, cake_slice_t value)
{
    return CAKE_ECONFLICT;
}

static int create_part(backup_t *backup, const char *part, cake_storage_t **storage)
{
    int err = backup->options.open(part_path(backup, part), storage, backup->options.arg);
    if (err != 0) {
        *storage = NULL;
        return cake__outcome_say(&backup->outcome, err, "cannot create %s: %s", backup->path, cake_strerror(err));
    }
    err = (*storage)->ops->lanes(*storage) != 1
              ? CAKE_EINVAL
              : (*storage)->ops->metas(*storage, 0, cake__slice("", 0), refuse_meta, NULL);
    if (err != 0)
        cake__outcome_say(&backup->outcome, err,
                          "%s is not an empty storage backend with one lane; back up into a new directory",
                          backup->path);
    return err;
}

/* ---- Registers --------------------------------------------------------------------------------------------------- */

static int back_up_registers(backup_t *backup)
{
    cake_storage_t *storage;
    int err = create_part(backup, "registers", &storage);
    if (err == 0 && (err = cake__registers_export(backup->parts.registers, storage, backup->options.is_canceled,
                                                  backup->options.arg)) != 0)
        cake__outcome_say(&backup->outcome, err, "cannot back up the registers: %s",
                          err == CAKE_ENOTENOUGHNODES ? "a majority of the voters does not respond"
                                                      : cake_strerror(err));
    cake_storage_close(storage);
    return err;
}

/* ---- Groups ------------------------------------------------------------------------------------------------------ */

/* A replica with CAKE_ENOTFOUND belongs to a group that is being deleted. Shards are copied with the database. */
static void note_replica(const cake_groups_report_t *report, void *arg)
{
    backup_t *backup = arg;
    const cake_group_state_t *replica = report->replica;
    for (size_t i = 0; report->stats != NULL && i < backup->member_count; i++) {
        if (backup->members[i].node_id == report->node_id)
            backup->members[i].node_id = 0;
    }
    if (replica == NULL || replica->is_lost || replica->err == CAKE_ENOTFOUND || cake__is_shard_name(replica->name))
        return;
    backup_group_t *group = cake__group_list_get(&backup->groups, replica->name);
    if (group == NULL) {
        backup->inspection_err = CAKE_ENOMEM;
        return;
    }
    group->is_seen = true;
    group->is_split |= replica->is_split;
    if (replica->leader != report->node_id || replica->incarnation < group->incarnation ||
        (group->leader != 0 && replica->incarnation == group->incarnation && replica->term < group->request.term))
        return;
    group->incarnation = replica->incarnation;
    group->leader = report->node_id;
    group->request =
        (cake__export_request_t){.group_id = replica->id, .term = replica->term, .min_index = replica->last_index + 1};
}

/* A node that times out or is still opening its groups may have the only replicas of a group. Such a node is
 * harmless if the backup requires only the consistent databases, and their group has been found. */
static int inspect_groups(backup_t *backup)
{
    const char *prefix = backup->options.group_prefix != NULL ? backup->options.group_prefix : "";
    int err = cake_node_members(backup->node, &backup->members, &backup->member_count);
    if (err != 0)
        return err;
    err = cake_groups_inspect(backup->node, prefix, note_replica, backup);
    const backup_group_t *named = cake__map_get(&backup->groups.by_name, cake__slice_str(CAKE__DATABASE_GROUP));
    const bool has_all = (backup->may_omit || strcmp(prefix, CAKE__DATABASE_GROUP) == 0) && named != NULL &&
                         (named->is_seen || named->is_done);
    backup->silent = 0;
    for (size_t i = 0; !has_all && i < backup->member_count; i++) {
        const cake_member_t *member = &backup->members[i];
        if (member->node_id != 0 && cake__member_is_live(member) &&
            cake__node_publishes(backup->node, member->node_id, CAKE_GROUPS_PUBLISHED))
            backup->silent = member->node_id;
    }
    cake_members_free(backup->members);
    return err != 0 ? err : backup->inspection_err;
}

/* A snapshot is a whole replica, so the log stays empty. */
static int create_group_parts(backup_t *backup)
{
    const int err = create_part(backup, "wal", &backup->wal);
    return err != 0 ? err : create_part(backup, "snapshots", &backup->disk.storage);
}

static int back_up_shards(backup_t *backup)
{
    const cake_meta_write_t mark = {cake__slice_str(CAKE_SHARDS_META), cake__slice_str(CAKE_SHARDS_IN_BACKUP)};
    const int err = cake__back_up_shards(backup->node, &backup->cancellation, &backup->disk, &backup->outcome);
    return err != 0 ? err : backup->wal->ops->write(backup->wal, &(cake_batch_t){.metas = &mark, .meta_count = 1});
}

static int back_up_group(backup_t *backup, backup_group_t *group)
{
    if (group->is_split)
        return cake__outcome_say(&backup->outcome, CAKE_ECONFLICT,
                                 "cannot back up the group \"%s\", because it is split; run datacake recover",
                                 group->name);
    if (group->leader == 0)
        return CAKE_ENOTENOUGHNODES;
    if (group->request.group_id == 0)
        return cake__outcome_say(
            &backup->outcome, CAKE_EVERSION,
            "cannot back up the group \"%s\", because its leader, node %u, runs a version before 0.4.0", group->name,
            group->leader);
    int err = backup->disk.storage == NULL ? create_group_parts(backup) : 0;
    backup->has_failed = err != 0;
    if (err != 0)
        return err;
    err = cake__group_export(backup->node, group->leader, group->request, &backup->cancellation, &backup->disk);
    if (err == CAKE__EXPORT_SHARDED && (err = back_up_shards(backup)) != 0) {
        backup->has_failed = true;
        return err;
    }
    group->is_done = err == 0;
    if (err == 0 || err == CAKE_ENOTENOUGHNODES || err == CAKE_ECONNECTION || err == CAKE_EUNAVAILABLE)
        return err == 0 ? 0 : CAKE_ENOTENOUGHNODES;
    return cake__outcome_say(&backup->outcome, err, "cannot copy a snapshot of the group \"%s\" from node %u: %s",
                             group->name, group->leader, cake_strerror(err));
}

static bool is_optional(const backup_t *backup, const backup_group_t *group)
{
    return backup->may_omit && strcmp(group->name, CAKE__DATABASE_GROUP) != 0;
}

/* Copies the remaining groups that have a leader. *leaderless receives one of the other groups, or NULL. It is an
 * optional group only if all of them are optional. */
static int back_up_led_groups(backup_t *backup, const backup_group_t **leaderless)
{
    CAKE_LIST_FOR_EACH(link, &backup->groups.entries)
    {
        backup_group_t *group = CAKE_CONTAINER_OF(link, backup_group_t, link);
        group->is_seen = group->is_split = false;
        group->leader = 0;
    }
    const int inspection_err = inspect_groups(backup);
    if (inspection_err != 0)
        return inspection_err;
    *leaderless = NULL;
    CAKE_LIST_FOR_EACH(link, &backup->groups.entries)
    {
        backup_group_t *group = CAKE_CONTAINER_OF(link, backup_group_t, link);
        const int err = group->is_seen && !group->is_done ? back_up_group(backup, group) : 0;
        if (err == CAKE_ENOTENOUGHNODES && !backup->has_failed)
            *leaderless = *leaderless == NULL || is_optional(backup, *leaderless) ? group : *leaderless;
        else if (err != 0 && err != CAKE_ECANCELED && !backup->has_failed && is_optional(backup, group))
            group->is_done = true;
        else if (err != 0)
            return err;
    }
    return 0;
}

static int back_up_groups(backup_t *backup)
{
    const backup_group_t *leaderless = NULL;
    int err = back_up_led_groups(backup, &leaderless);
    const uint64_t leader_ns = cake__deadline_ns(backup->node->env, LEADER_WAIT_MS);
    const uint64_t host_ns = cake__deadline_ns(backup->node->env, HOST_WAIT_MS);
    while (err == 0 && (leaderless != NULL || backup->silent != 0)) {
        err = cake__groups_pause(backup->node, &backup->cancellation, leaderless != NULL ? leader_ns : host_ns);
        if (err == CAKE_ETIMEDOUT && leaderless == NULL)
            return cake__outcome_say(&backup->outcome, CAKE_ENOTENOUGHNODES,
                                     "cannot back up the groups, because node %u does not report its replicas; repeat "
                                     "the backup when that node is ready or stopped",
                                     backup->silent);
        if (err == CAKE_ETIMEDOUT && is_optional(backup, leaderless))
            return 0;
        if (err == CAKE_ETIMEDOUT)
            return cake__outcome_say(&backup->outcome, CAKE_ENOTENOUGHNODES,
                                     "cannot back up the group \"%s\", because it has no leader", leaderless->name);
        if (err == 0)
            err = back_up_led_groups(backup, &leaderless);
    }
    return err;
}

/* ---- The store --------------------------------------------------------------------------------------------------- */

static int store_chunk(backup_t *backup, cake_storage_t *storage, uint64_t number, cake_slice_t chunk)
{
    uint8_t key[sizeof number];
    cake__store_be(key, number, sizeof key);
    cake_write_t row = {.kind = CAKE_WRITE_PUT,
                        .keyspace = cake__slice_str(CAKE__CHUNK_ROWS),
                        .key = cake__slice(key, sizeof key),
                        .value = chunk,
                        .hlc = 1,
                        .dot = {1, number + 1}};
    (void)cake_id_of_key(row.key, &row.id);
    const int err = storage->ops->write(storage, &(cake_batch_t){.writes = &row, .write_count = 1});
    return err == 0 ? 0
                    : cake__outcome_say(&backup->outcome, err, "cannot write %s: %s", backup->path, cake_strerror(err));
}

static int back_up_sharded_keyspaces(backup_t *backup)
{
    cake_shard_export_t *export = NULL;
    cake_storage_t *storage = NULL;
    cake_slice_t chunk;
    backup->outcome.size = sizeof backup->outcome;
    if (backup->options.open == NULL)
        return cake__outcome_say(&backup->outcome, CAKE_EINVAL,
                                 "the cluster has sharded keyspaces, so the backup requires the callback open");
    int err = cake_shard_export_open(backup->node, backup->options.is_canceled, backup->options.arg, &export,
                                     &backup->outcome);
    if (err != 0 || export == NULL) /* The last sharded keyspace may just have left the plan. */
        return err;
    err = create_part(backup, "shards", &storage);
    for (uint64_t number = 0;
         err == 0 && (err = cake_shard_export_next(export, &chunk, &backup->outcome)) == 0 && chunk.len > 0; number++)
        err = store_chunk(backup, storage, number, chunk);
    cake_storage_close(storage);
    cake_shard_export_close(export);
    return err;
}

static int back_up_store(backup_t *backup)
{
    cake_store_t *store = backup->parts.store;
    const uint64_t census = cake__sharded_census(store);
    int err = cake__sharded_first(store) != NULL ? back_up_sharded_keyspaces(backup) : 0;
    if (err != 0)
        return err;
    err = cake_store_sync_cancelable(store, backup->options.is_canceled, backup->options.arg);
    if (err != 0)
        return cake__outcome_say(&backup->outcome, err, "cannot fetch the documents of the other nodes: %s",
                                 cake_strerror(err));
    if ((err = cake__sync_quorum(store, backup->options.is_canceled, backup->options.arg)) != 0)
        return cake__outcome_say(&backup->outcome, err, "cannot back up the documents: %s",
                                 cake__sync_quorum_failure(err));
    const char *path = part_path(backup, "store");
    err = backup->copy_store != NULL ? backup->copy_store(path, backup->options.arg)
                                     : store->storage->ops->backup(store->storage, path);
    if (err != 0)
        return cake__outcome_say(&backup->outcome, err, "cannot copy the store to %s: %s", backup->path,
                                 cake_strerror(err));
    if (cake__sharded_census(store) != census)
        return cake__outcome_say(&backup->outcome, CAKE_ECONFLICT, CAKE__CENSUS_HAS_CHANGED);
    return 0;
}

/* ---- The call ---------------------------------------------------------------------------------------------------- */

static int enter_parts(void *arg)
{
    backup_t *backup = arg;
    const cake__cluster_parts_t parts = cake__cluster_parts(backup->node);
    int err = 0;
    if (parts.store != NULL && (backup->options.parts & CAKE_BACKUP_STORE) &&
        (err = cake__store_enter(parts.store)) == 0)
        backup->parts.store = parts.store;
    if (err == 0 && parts.registers != NULL && (backup->options.parts & CAKE_BACKUP_REGISTERS) &&
        cake__configuration(parts.registers)->set != 0 && (err = cake__callers_enter(&parts.registers->callers)) == 0)
        backup->parts.registers = parts.registers;
    return err;
}

static int back_up_parts(backup_t *backup)
{
    int err = cake__node_call(backup->node, enter_parts, backup);
    if (err == 0 && backup->parts.store != NULL && backup->copy_store == NULL &&
        backup->parts.store->storage->ops->backup == NULL)
        err = cake__outcome_say(&backup->outcome, CAKE_EUNAVAILABLE,
                                "the store's storage backend does not support backups");
    if (err == 0 && backup->parts.registers != NULL)
        err = back_up_registers(backup);
    if (backup->parts.registers != NULL)
        cake__callers_leave(&backup->parts.registers->callers);
    if (err == 0 && (backup->options.parts & CAKE_BACKUP_GROUPS))
        err = back_up_groups(backup);
    cake_storage_close(backup->wal);
    cake_storage_close(backup->disk.storage);
    if (err == 0 && backup->parts.store != NULL)
        err = back_up_store(backup);
    if (backup->parts.store != NULL)
        cake__store_leave(backup->parts.store);
    return err;
}

static int run_backup(backup_t *backup)
{
    cake_node_t *node = backup->node;
    if (node->env->ops->on_loop(node->env))
        return CAKE_EDEADLK;
    backup->cancellation =
        (cake_groups_operation_t){.is_canceled = backup->options.is_canceled, .arg = backup->options.arg};
    backup->disk.env = node->env;
    backup->disk.alloc = node->alloc;
    cake__lock_init(&backup->disk.lock);
    CAKE__GROUP_LIST_INIT(&backup->groups, node->alloc, backup_group_t);
    const int err = back_up_parts(backup);
    cake__group_list_free(&backup->groups);
    return err;
}

static bool take_options(cake_backup_options_t *chosen, const cake_backup_options_t *options)
{
    const unsigned all = CAKE_BACKUP_STORE | CAKE_BACKUP_REGISTERS | CAKE_BACKUP_GROUPS;
    if (options == NULL || cake__options_copy(chosen, sizeof *chosen, options) != 0)
        return false;
    chosen->parts = chosen->parts != 0 ? chosen->parts : all;
    return chosen->dir != NULL && chosen->dir[0] != 0 && strlen(chosen->dir) <= DIR_BYTES &&
           (chosen->parts & ~all) == 0 && (chosen->open != NULL || chosen->parts == CAKE_BACKUP_STORE);
}

static int back_up(cake_node_t *node, const cake_backup_options_t *options, bool may_omit,
                   cake__copy_store_fn copy_store, cake_cluster_outcome_t *outcome)
{
    backup_t backup = {.node = node, .may_omit = may_omit, .copy_store = copy_store};
    if (!cake__outcome_is_valid(outcome))
        return CAKE_EINVAL;
    int err = take_options(&backup.options, options) ? cake__node_hold(node) : CAKE_EINVAL;
    if (err == 0) {
        err = run_backup(&backup);
        cake__node_release(node);
    }
    return cake__outcome_deliver(&backup.outcome, err, outcome);
}

int cake_backup(cake_node_t *node, const cake_backup_options_t *options, cake_cluster_outcome_t *outcome)
{
    return back_up(node, options, false, NULL, outcome);
}

int cake__backup_with(cake_node_t *node, const cake_backup_options_t *options, cake__copy_store_fn copy_store,
                      cake_cluster_outcome_t *outcome)
{
    return back_up(node, options, false, copy_store, outcome);
}

int cake__backup_available_groups(cake_node_t *node, const cake_backup_options_t *options,
                                  cake_cluster_outcome_t *outcome)
{
    return back_up(node, options, true, NULL, outcome);
}
