/* snapshot.c copies and checks the databases of a data directory, as snapshot.h describes. */
#include "backup/snapshot.h"

#include "backup/convert.h"
#include "backup/keyspaces.h"
#include "common/text.h"

#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#include <datacake/backup.h>
#include <datacake/group.h>
#include <datacake/lmdb.h>
#include <datacake/segments.h>
#include <datacake/shards.h>
#include <datacake/sqlite.h>

#define DETAIL_MAX 512u
/* A copy fails with CAKE_EBUSY if the node enlarges its LMDB map at the wrong moment. */
#define ATTEMPTS_MAX 3u

/* This struct holds the state of the copy of one database, such as the store. */
typedef struct database_copy {
    const draft_t *draft;
    bool is_sqlite;   /* This member applies unless the directory has segment files. */
    bool is_optional; /* A missing database is no error. */
    bool is_sharded;  /* The store belongs to a cluster with sharded keyspaces. */
    char shards_mark; /* A write-ahead log has this value of CAKE_SHARDS_META. Without that meta, the member is 0. */
    char from[BACKUP_PATH_MAX];
    char to[BACKUP_PATH_MAX];
    cake_log_t log;
    /* This is the first error that the storage backend has logged. It usually names the file and the cause. */
    char detail[DETAIL_MAX];
    uint64_t keyspaces, documents;
} database_copy_t;

int snapshot_read_owner(const draft_t *draft, datadir_owner_t *owner)
{
    const int err = datadir_read_owner(draft->from, owner);
    if (err == CAKE_ECORRUPT)
        return fail(draft->args, EXIT_OTHER, "%s/node is damaged", draft->from);
    if (err != 0)
        return fail(draft->args, EXIT_OTHER,
                    "%s is not a Datacake data directory or a complete backup: cannot read its file \"node\" (%s)%s",
                    draft->from, strerror(errno),
                    errno == ENOTDIR ? "; the name of an archive must end with .tar" : "");
    if (strcmp(owner->storage, "sqlite") != 0 && strcmp(owner->storage, "lmdb") != 0)
        return fail(draft->args, EXIT_OTHER,
                    "cannot copy data of the storage backend \"%s\"; only sqlite and lmdb can be copied",
                    owner->storage);
    return 0;
}

/* ---- Checking a copy --------------------------------------------------------------------------------------------- */

static int open_copy(database_copy_t *copy, cake_storage_t **storage)
{
    cake_sqlite_options_t sqlite = CAKE_SQLITE_OPTIONS_INIT;
    cake_lmdb_options_t lmdb = CAKE_LMDB_OPTIONS_INIT;
    cake_segments_options_t segments = CAKE_SEGMENTS_OPTIONS_INIT;
    sqlite.log = lmdb.log = segments.log = &copy->log;
    sqlite.cache_mib = 4;
    if (cake_segments_exist(copy->to))
        return cake_segments_open(copy->to, &segments, storage);
    return copy->is_sqlite ? cake_sqlite_open(copy->to, &sqlite, storage) : cake_lmdb_open(copy->to, &lmdb, storage);
}

static int count_document(void *arg, const cake_row_t *row)
{
    database_copy_t *copy = arg;
    copy->documents += !row->is_tombstone;
    return 0;
}

static int count_documents(database_copy_t *copy, cake_storage_t *storage)
{
    text_t names = TEXT_INIT(0);
    int err = keyspaces_list(storage, &names);
    for (size_t at = 0; at < names.len && err == 0; at += strlen(names.data + at) + 1) {
        if (strncmp(names.data + at, CAKE_SHARD_PREFIX, strlen(CAKE_SHARD_PREFIX)) == 0)
            continue;
        copy->keyspaces++;
        err = storage->ops->metadata(storage, cake_slice_str(names.data + at), count_document, copy);
    }
    text_free(&names);
    return err;
}

/* Removes the files that opening the copy has created next to its data. */
static void remove_lock_files(const char *dir, unsigned lanes)
{
    char path[BACKUP_PATH_MAX + BACKUP_NAME_MAX];
    snprintf(path, sizeof path, "%s/lock", dir);
    (void)unlink(path);
    for (unsigned lane = 0; lane < lanes; lane++) {
        snprintf(path, sizeof path, "%s/reserve-%03u", dir, lane);
        (void)unlink(path);
        snprintf(path, sizeof path, "%s/lane-%03u.mdb-lock", dir, lane);
        (void)unlink(path);
    }
}

static void close_copy(const database_copy_t *copy, cake_storage_t *storage)
{
    const unsigned lanes = storage != NULL ? storage->ops->lanes(storage) : 0;
    cake_storage_close(storage);
    remove_lock_files(copy->to, lanes);
}

static int note_shards(void *arg, cake_slice_t name, cake_slice_t value)
{
    database_copy_t *copy = arg;
    if (name.len == strlen(CAKE_SHARDS_META) && value.len == 1)
        copy->shards_mark = *(const char *)value.data;
    return 0;
}

static int check_copy(database_copy_t *copy)
{
    cake_storage_t *storage = NULL;
    int err = open_copy(copy, &storage);
    if (err == 0)
        err = storage->ops->check(storage, copy->detail, sizeof copy->detail);
    if (err == 0)
        err = count_documents(copy, storage);
    if (err == 0)
        err = storage->ops->metas(storage, 0, cake_slice_str(CAKE_SHARDS_META), note_shards, copy);
    if (err == 0) {
        err = cake_store_find_shards(storage);
        copy->is_sharded = err == 0;
        err = err == CAKE_ENOTFOUND ? 0 : err;
    }
    close_copy(copy, storage);
    return err;
}

/* ---- Copying ----------------------------------------------------------------------------------------------------- */

static void keep_first_error(void *arg, cake_log_level_t level, const char *message)
{
    database_copy_t *copy = arg;
    if (level == CAKE_LOG_ERROR && copy->detail[0] == 0)
        snprintf(copy->detail, sizeof copy->detail, "%s", message);
}

static int report_failure(database_copy_t *copy, const char *action, int err)
{
    const args_t *args = copy->draft->args;
    if (err == CAKE_ENOTFOUND)
        return fail(args, EXIT_OTHER, "%s contains no database files", copy->from);
    if (err == CAKE_ENOSPC)
        return fail(args, EXIT_OTHER, "the disk of %s is full; free some space, or %s", copy->draft->to,
                    copy->draft->kind == DRAFT_SCRATCH ? "set TMPDIR to a larger disk" : "use a larger disk");
    copy->detail[strcspn(copy->detail, "\n")] = 0;
    return fail(args, EXIT_OTHER, "cannot %s %s: %s", action, copy->from,
                copy->detail[0] != 0 ? copy->detail : cake_strerror(err));
}

/* Returns whether the database may exist. */
static bool find_database(const draft_t *draft, const char *name, char path[BACKUP_PATH_MAX])
{
    if (draft->parts != NULL && snprintf(path, BACKUP_PATH_MAX, "%s/%s", draft->parts, name) > 0 &&
        access(path, F_OK) == 0)
        return true;
    snprintf(path, BACKUP_PATH_MAX, "%s/%s", draft->from, name);
    return access(path, F_OK) == 0 || errno != ENOENT;
}

/* Only the staging copy of a network backup has parts. */
static int copy_files(const database_copy_t *copy)
{
    if (cake_segments_exist(copy->from))
        return (copy->draft->parts != NULL ? convert_to_sqlite : cake_segments_copy)(copy->from, copy->to, &copy->log);
    return (copy->is_sqlite ? cake_sqlite_copy : cake_lmdb_copy)(copy->from, copy->to, &copy->log);
}

/* Copies and checks the database in the subdirectory `name`. The caller sets the first three members of *copy. */
static int copy_database(database_copy_t *copy, const char *name)
{
    copy->log = (cake_log_t){keep_first_error, copy, CAKE_LOG_ERROR};
    (void)find_database(copy->draft, name, copy->from);
    snprintf(copy->to, sizeof copy->to, "%s/%s", copy->draft->path, name);
    int err = CAKE_EBUSY;
    for (unsigned attempt = 0; attempt < ATTEMPTS_MAX && err == CAKE_EBUSY; attempt++) {
        copy->detail[0] = 0;
        err = copy_files(copy);
    }
    if (err != 0)
        return err == CAKE_ENOTFOUND && copy->is_optional ? 0 : report_failure(copy, "copy", err);
    err = check_copy(copy);
    return err == 0 ? 0 : report_failure(copy, "verify the integrity of", err);
}

static int check_shards(database_copy_t *snapshots, backup_info_t *info)
{
    const draft_t *draft = snapshots->draft;
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    cake_storage_t *storage = NULL;
    int err = open_copy(snapshots, &storage);
    if (err != 0)
        return report_failure(snapshots, "open the copy of", err);
    err = cake_redis_check_backup(storage, &info->shard_bytes, &outcome);
    close_copy(snapshots, storage);
    if (err == 0)
        return 0;
    return fail(draft->args, EXIT_OTHER, "the sharded databases cannot be restored: %s; %s", outcome.message,
                draft->needs_all_shards ? "run the backup again" : "use another backup");
}

/* The log is copied first. A newer snapshot fits an older log, but a newer log may not fit an older snapshot. The
 * files of version 0.3.0 stay SQLite files, so that this version can still restore the copy. */
static int copy_consistent_dbs(const draft_t *draft, backup_info_t *info)
{
    char path[BACKUP_PATH_MAX];
    uint32_t numbers;
    const int err = datadir_read_consistent(draft->from, &numbers);
    if (err != 0)
        return fail(draft->args, EXIT_OTHER, "cannot read %s/" DATADIR_CONSISTENT ": %s", draft->from,
                    cake_strerror(err));
    if (numbers != 0 && datadir_write_consistent(draft->path, numbers) != 0)
        return fail(draft->args, EXIT_OTHER, "cannot write %s/" DATADIR_CONSISTENT ": %s", draft->path,
                    strerror(errno));
    info->has_consistent_dbs = find_database(draft, DATADIR_WAL, path);
    if (!info->has_consistent_dbs)
        return 0;
    database_copy_t wal = {.draft = draft, .is_sqlite = true}, snapshots = wal;
    int status = copy_database(&wal, DATADIR_WAL);
    if (status == 0 && wal.shards_mark == CAKE_SHARDS_ON_NODE[0] && draft->needs_all_shards)
        return fail(draft->args, EXIT_OTHER,
                    SNAPSHOT_IS_SHARDED ", and %s does not have all shards at one point in time; back up the running "
                                        "cluster with --http instead of --data-dir",
                    draft->from);
    if (status == 0)
        status = copy_database(&snapshots, DATADIR_SNAPSHOTS);
    return status == 0 && wal.shards_mark == CAKE_SHARDS_IN_BACKUP[0] ? check_shards(&snapshots, info) : status;
}

/* The order keeps references intact. The registers follow the log, so they have the name of the group in the log. The
 * store follows the registers, so it has the documents that the registers name. Version 0.1.0 has no registers. */
int snapshot_copy(const draft_t *draft, backup_info_t *info)
{
    datadir_owner_t owner;
    int status = snapshot_read_owner(draft, &owner);
    if (status != 0)
        return status;
    database_copy_t store = {.draft = draft, .is_sqlite = strcmp(owner.storage, "sqlite") == 0};
    database_copy_t registers = {.draft = draft, .is_sqlite = store.is_sqlite, .is_optional = true};
    info->node_id = owner.node_id;
    status = copy_consistent_dbs(draft, info);
    if (status == 0)
        status = copy_database(&registers, "registers");
    if (status == 0)
        status = copy_database(&store, "store");
    /* Only the staging copy of a network backup has parts, and its node adds the sharded keyspaces. */
    if (status == 0 && store.is_sharded && draft->needs_all_shards && draft->parts == NULL)
        return fail(draft->args, EXIT_OTHER,
                    "the cluster has sharded keyspaces, and %s has only some of their replicas; back up the running "
                    "cluster with --http instead of --data-dir",
                    draft->from);
    info->is_sharded = store.is_sharded;
    info->keyspaces = store.keyspaces;
    info->documents = store.documents;
    if (status == 0 && datadir_write_owner(draft->path, &owner) != 0)
        status = fail(draft->args, EXIT_OTHER, "cannot write %s/node: %s", draft->path, strerror(errno));
    return status;
}

/* ---- Founding a cluster ------------------------------------------------------------------------------------------ */

int snapshot_found_cluster(const draft_t *draft, const backup_info_t *info)
{
    static const char *const names[] = {"store", "registers", DATADIR_WAL, DATADIR_SNAPSHOTS};
    cake_restore_options_t options = CAKE_RESTORE_OPTIONS_INIT;
    cake_storage_t **const storages[] = {&options.store, &options.registers, &options.wal, &options.snapshots};
    database_copy_t copies[sizeof names / sizeof *names];
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    datadir_owner_t owner;
    size_t count = 0;
    int status = 0;
    if (datadir_read_owner(draft->path, &owner) != 0)
        return fail(draft->args, EXIT_OTHER, "cannot read %s/node: %s", draft->path, strerror(errno));
    for (; status == 0 && count < (info->has_consistent_dbs ? 4u : 2u); count++) {
        database_copy_t *copy = &copies[count];
        *copy = (database_copy_t){.draft = draft,
                                  .is_sqlite = count >= 2 || strcmp(owner.storage, "sqlite") == 0,
                                  .log = {keep_first_error, copy, CAKE_LOG_ERROR}};
        snprintf(copy->from, sizeof copy->from, "%s/%s", draft->from, names[count]);
        snprintf(copy->to, sizeof copy->to, "%s/%s", draft->path, names[count]);
        const int err = open_copy(copy, storages[count]);
        status = err == 0 ? 0 : report_failure(copy, "open the copy of", err);
    }
    if (status == 0 && cake_restore(&options, &outcome) != 0)
        status = fail(draft->args, EXIT_OTHER, "cannot restore %s as a new cluster: %s", draft->from, outcome.message);
    for (size_t i = 0; i < count; i++)
        close_copy(&copies[i], *storages[i]);
    return status;
}
