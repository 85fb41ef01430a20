/* snapshot.c copies and checks the databases of a data directory, as snapshot.h describes. */
#include "datadir/snapshot.h"

#include "cluster/backup/restore.h"
#include "datadir/convert.h"
#include "datadir/keyspaces.h"
#include "resp/modes/consistent/leader/for_server.h"
#include "store/found.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include <datacake/backup.h>
#include <datacake/group.h>
#include <datacake/lmdb.h>
#include <datacake/segments.h>
#include <datacake/shards.h>
#include <datacake/sqlite.h>

#define DETAIL_MAX 512u
/* A copy fails with CAKE_EBUSY if the node enlarges its LMDB map at the wrong moment. */
#define ATTEMPTS_MAX    3u
#define ERASED_ROWS_MAX 4096u /* One write erases this many rows. */
/* A check polls for cancellation after this many rows. */
#define ROWS_PER_POLL 1024u

enum { STORE, REGISTERS, WAL, SNAPSHOTS };
static const char *const databases[] = {"store", "registers", CAKE__DATADIR_WAL, CAKE__DATADIR_SNAPSHOTS};

/* This struct holds the state of the copy of one database, such as the store. */
typedef struct database_copy {
    const cake__draft_t *draft;
    bool is_sqlite;     /* This member applies unless the directory has segment files. */
    bool is_optional;   /* A missing database is no error. */
    bool is_sharded;    /* The store belongs to a cluster with sharded keyspaces. */
    bool is_live_store; /* The source is the store of a node, and not a part of a backup. */
    char shards_mark;   /* A write-ahead log has this value of CAKE_SHARDS_META. Without that meta, the member is 0. */
    char from[CAKE__BACKUP_PATH_MAX];
    char to[CAKE__BACKUP_PATH_MAX];
    cake_log_t log;
    /* This is the first error that the storage backend has logged. It usually names the file and the cause. */
    char detail[DETAIL_MAX];
    uint64_t keyspaces, documents, rows;
} database_copy_t;

int cake__snapshot_read_owner(const cake__draft_t *draft, cake__datadir_owner_t *owner)
{
    const int err = cake__manifest_read_owner(draft->from, owner);
    if (err == CAKE_EVERSION)
        return cake__report(&draft->reporter, err, "a later version of Datacake has made the backup %s", draft->from);
    if (err == CAKE_ECORRUPT && cake__datadir_has(draft->from, CAKE__MANIFEST_PYTHON))
        return cake__report(&draft->reporter, err, "%s/" CAKE__MANIFEST_PYTHON " is invalid; use another backup",
                            draft->from);
    if (err != 0 && cake__datadir_has(draft->from, CAKE__MANIFEST_PYTHON))
        return cake__report(&draft->reporter, err, "cannot read %s/" CAKE__MANIFEST_PYTHON ": %s", draft->from,
                            cake_strerror(err));
    if (err == CAKE_ECORRUPT)
        return cake__report(&draft->reporter, err, "%s/node is damaged; use another backup or data directory",
                            draft->from);
    if (err != 0)
        return cake__report(
            &draft->reporter, err == CAKE_ENOTFOUND ? CAKE_ECORRUPT : err,
            "%s is not a Datacake data directory or a complete backup: cannot read its file \"node\" (%s)%s",
            draft->from, strerror(errno), errno == ENOTDIR ? "; the name of an archive must end with .tar" : "");
    if (strcmp(owner->storage, "sqlite") != 0 && strcmp(owner->storage, "lmdb") != 0)
        return cake__report(&draft->reporter, CAKE_EIO,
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
    return ++copy->rows % ROWS_PER_POLL == 0 ? cake__check_canceled(&copy->draft->reporter) : 0;
}

static bool is_shard(const char *keyspace)
{
    return strncmp(keyspace, CAKE_SHARD_PREFIX, strlen(CAKE_SHARD_PREFIX)) == 0;
}

static int count_documents(database_copy_t *copy, cake_storage_t *storage)
{
    cake__buf_t names;
    cake__buf_init(&names, cake__alloc_or_default(NULL));
    int err = keyspaces_list(storage, &names);
    for (size_t at = 0; at < names.len && err == 0; at += strlen((const char *)names.data + at) + 1) {
        if (is_shard((const char *)names.data + at))
            continue;
        copy->keyspaces++;
        err = storage->ops->metadata(storage, cake_slice_str((const char *)names.data + at), count_document, copy);
    }
    cake__buf_free(&names);
    return err;
}

/* Removes the files that opening the copy has created next to its data. */
static void remove_lock_files(const char *dir, unsigned lanes)
{
    char path[CAKE__BACKUP_PATH_MAX + CAKE__BACKUP_NAME_MAX];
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

static int note_meta(void *exists, cake_slice_t name, cake_slice_t value)
{
    *(bool *)exists = true;
    return 0;
}

/* A store that is joining lacks the meta that marks a copy, so its copy would count as the original disk. */
static int check_joined(database_copy_t *copy, cake_storage_t *storage)
{
    bool has_claim = false, has_joined = false;
    int err = storage->ops->metas(storage, 0, cake_slice_str(CAKE__CLAIM_META), note_meta, &has_claim);
    if (err == 0)
        err = storage->ops->metas(storage, 0, cake_slice_str(CAKE_JOINED_META), note_meta, &has_joined);
    if (err != 0 || !has_claim || has_joined)
        return err;
    snprintf(copy->detail, sizeof copy->detail,
             "the node has not finished joining its cluster; back it up when it is ready, or use another node");
    return CAKE_ENOTJOINED;
}

static int check_copy(database_copy_t *copy)
{
    cake_storage_t *storage = NULL;
    int err = cake__check_canceled(&copy->draft->reporter);
    if (err == 0)
        err = open_copy(copy, &storage);
    if (err == 0)
        err = storage->ops->check(storage, copy->detail, sizeof copy->detail);
    if (err == 0)
        err = check_joined(copy, storage);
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

static int report_full_disk(const cake__draft_t *draft)
{
    return cake__report(&draft->reporter, CAKE_ENOSPC, "the disk of %s is full; free some space, or %s", draft->to,
                        draft->kind == CAKE__DRAFT_SCRATCH ? "set TMPDIR to a larger disk" : "use a larger disk");
}

static int report_failure(database_copy_t *copy, const char *action, int err)
{
    const cake__reporter_t *reporter = &copy->draft->reporter;
    if (err == CAKE_ECANCELED) /* cake__check_canceled has reported this error. */
        return err;
    if (err == CAKE_ENOTFOUND)
        return cake__report(reporter, CAKE_EIO, "%s contains no database files", copy->from);
    if (err == CAKE_ENOSPC)
        return report_full_disk(copy->draft);
    copy->detail[strcspn(copy->detail, "\n")] = 0;
    const bool is_repairable = err == CAKE_ECORRUPT && copy->is_live_store;
    return cake__report(reporter, CAKE_EIO, "cannot %s %s: %s%s", action, copy->from,
                        copy->detail[0] != 0 ? copy->detail : cake_strerror(err),
                        is_repairable ? CAKE__SNAPSHOT_NEEDS_REPAIR : "");
}

/* Returns whether the database may exist. */
static bool find_database(const cake__draft_t *draft, const char *name, char path[CAKE__BACKUP_PATH_MAX])
{
    if (draft->fetched_dir != NULL && snprintf(path, CAKE__BACKUP_PATH_MAX, "%s/%s", draft->fetched_dir, name) > 0 &&
        access(path, F_OK) == 0)
        return true;
    snprintf(path, CAKE__BACKUP_PATH_MAX, "%s/%s", draft->from, name);
    return access(path, F_OK) == 0 || errno != ENOENT;
}

/* A network backup contains SQLite files instead of segment files. */
static int copy_files(const database_copy_t *copy)
{
    if (cake_segments_exist(copy->from))
        return (copy->draft->fetched_dir != NULL ? cake__convert_to_sqlite : cake_segments_copy)(copy->from, copy->to,
                                                                                                 &copy->log);
    return (copy->is_sqlite ? cake_sqlite_copy : cake_lmdb_copy)(copy->from, copy->to, &copy->log);
}

/* Copies and checks the database in the subdirectory `name`. The caller sets the first three members of *copy. */
static int copy_database(database_copy_t *copy, const char *name)
{
    copy->log = (cake_log_t){keep_first_error, copy, CAKE_LOG_ERROR};
    (void)find_database(copy->draft, name, copy->from);
    snprintf(copy->to, sizeof copy->to, "%s/%s", copy->draft->path, name);
    if (cake__check_canceled(&copy->draft->reporter) != 0)
        return CAKE_ECANCELED;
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

static int check_shards(database_copy_t *snapshots, cake__backup_info_t *info)
{
    const cake__draft_t *draft = snapshots->draft;
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    cake_storage_t *storage = NULL;
    int err = open_copy(snapshots, &storage);
    if (err != 0)
        return report_failure(snapshots, "open the copy of", err);
#ifdef CAKE__HAS_REDIS
    err = cake_redis_check_backup(storage, &info->shard_bytes, &outcome);
#endif
    close_copy(snapshots, storage);
    if (err == 0)
        return 0;
    return cake__report(&draft->reporter, CAKE_EIO, "the sharded databases cannot be restored: %s; %s", outcome.message,
                        draft->needs_all_shards ? "run the backup again" : "use another backup");
}

static int write_settings(const cake__draft_t *draft, const cake__datadir_owner_t *owner)
{
    uint32_t numbers;
    int err = cake__datadir_read_consistent(draft->from, &numbers);
    if (err != 0)
        return cake__report(&draft->reporter, CAKE_EIO, "cannot read %s/" CAKE__DATADIR_CONSISTENT ": %s", draft->from,
                            cake_strerror(err));
    if (numbers != 0 && (err = cake__datadir_write_consistent(draft->path, numbers)) != 0)
        return cake__report(&draft->reporter, err, "cannot write %s/" CAKE__DATADIR_CONSISTENT ": %s", draft->path,
                            strerror(errno));
    err = cake__datadir_write_owner(draft->path, owner);
    return err == 0 ? 0 : cake__report(&draft->reporter, err, "cannot write %s/node: %s", draft->path, strerror(errno));
}

/* The log is copied first. A newer snapshot fits an older log, but a newer log may not fit an older snapshot. The
 * files of version 0.3.0 stay SQLite files, so that this version can still restore the copy. */
static int copy_consistent_dbs(const cake__draft_t *draft, cake__backup_info_t *info)
{
    char path[CAKE__BACKUP_PATH_MAX];
    info->has_consistent_dbs = find_database(draft, CAKE__DATADIR_WAL, path);
    if (!info->has_consistent_dbs)
        return 0;
    database_copy_t wal = {.draft = draft, .is_sqlite = true}, snapshots = wal;
    int result = copy_database(&wal, CAKE__DATADIR_WAL);
    if (result == 0 && wal.shards_mark == CAKE_SHARDS_ON_NODE[0] && draft->needs_all_shards)
        return cake__report(&draft->reporter, CAKE_EIO,
                            CAKE__SNAPSHOT_IS_SHARDED
                            ", and %s does not have all shards at one point in time; back up the running "
                            "cluster with --http instead of --data-dir",
                            draft->from);
    if (result == 0)
        result = copy_database(&snapshots, CAKE__DATADIR_SNAPSHOTS);
    const bool has_shards = wal.shards_mark == CAKE_SHARDS_IN_BACKUP[0] && info->deferred_dbs == 0;
    return result == 0 && has_shards ? check_shards(&snapshots, info) : result;
}

/* The order keeps references intact. The registers follow the log, so they have the name of the group in the log. The
 * store follows the registers, so it has the documents that the registers name. Version 0.1.0 has no registers. */
int cake__snapshot_copy(const cake__draft_t *draft, cake__backup_info_t *info)
{
    cake__datadir_owner_t owner;
    int result = cake__snapshot_read_owner(draft, &owner);
    if (result != 0)
        return result;
    database_copy_t store = {.draft = draft, .is_sqlite = strcmp(owner.storage, "sqlite") == 0};
    database_copy_t registers = {.draft = draft, .is_sqlite = store.is_sqlite, .is_optional = true};
    store.is_live_store = cake__datadir_has(draft->from, "generation");
    info->node_id = owner.node_id;
    result = copy_consistent_dbs(draft, info);
    if (result == 0)
        result = copy_database(&registers, "registers");
    if (result == 0)
        result = copy_database(&store, "store");
    /* One data directory has only some shards. A backup over HTTP may still copy that directory, because the serving
     * node fetches all shards from the cluster separately. */
    if (result == 0 && store.is_sharded && draft->needs_all_shards && draft->fetched_dir == NULL)
        return cake__report(
            &draft->reporter, CAKE_EIO,
            "the cluster has sharded keyspaces, and %s has only some of their replicas; back up the running "
            "cluster with --http instead of --data-dir",
            draft->from);
    info->is_sharded = store.is_sharded;
    info->keyspaces = store.keyspaces;
    info->documents = store.documents;
    return result != 0 ? result : write_settings(draft, &owner);
}

/* Prepares the database with this index in `databases` for open_copy. The groups need no owner. */
static void name_database(database_copy_t *copy, const cake__draft_t *draft, const cake__datadir_owner_t *owner,
                          size_t index)
{
    *copy = (database_copy_t){.draft = draft,
                              .is_sqlite = index >= WAL || strcmp(owner->storage, "sqlite") == 0,
                              .log = {keep_first_error, copy, CAKE_LOG_ERROR}};
    snprintf(copy->from, sizeof copy->from, "%s/%s", draft->from, databases[index]);
    snprintf(copy->to, sizeof copy->to, "%s/%s", draft->path, databases[index]);
}

static int check_databases(const cake__draft_t *draft, const cake__datadir_owner_t *owner, cake__backup_info_t *info)
{
    database_copy_t copies[CAKE_COUNT_OF(databases)];
    const database_copy_t *store = &copies[STORE], *wal = &copies[WAL];
    for (size_t i = 0; i < CAKE_COUNT_OF(databases); i++) {
        name_database(&copies[i], draft, owner, i);
        const int err = cake__datadir_has(draft->path, databases[i]) ? check_copy(&copies[i])
                        : i == STORE                                 ? CAKE_ECORRUPT
                                                                     : 0;
        if (err != 0)
            return report_failure(&copies[i], "copy and verify", err);
    }
    info->keyspaces = store->keyspaces;
    info->documents = store->documents;
    info->is_sharded = store->is_sharded;
    return wal->shards_mark == CAKE_SHARDS_IN_BACKUP[0] ? check_shards(&copies[SNAPSHOTS], info) : 0;
}

int cake__snapshot_finish(const cake__draft_t *draft, const cake__datadir_owner_t *owner, cake__backup_info_t *info)
{
    info->node_id = owner->node_id;
    const int err = check_databases(draft, owner, info);
    return err != 0 ? err : write_settings(draft, owner);
}

int cake__snapshot_find_omitted_groups(const cake__draft_t *draft, const cake__datadir_owner_t *owner,
                                       cake__backup_info_t *info, void (*on_group)(const char *name, void *arg),
                                       void *arg)
{
    cake__copied_groups_t groups = {.on_omitted = on_group, .arg = arg};
    cake_storage_t **const storages[] = {
        [REGISTERS] = &groups.registers, [WAL] = &groups.wal, [SNAPSHOTS] = &groups.snapshots};
    database_copy_t copies[CAKE_COUNT_OF(databases)];
    size_t failed = REGISTERS;
    int err = 0;
    if (!cake__datadir_has(draft->path, databases[REGISTERS]))
        return 0;
    for (size_t i = REGISTERS; i <= SNAPSHOTS; i++) {
        name_database(&copies[i], draft, owner, i);
        if (err == 0 && cake__datadir_has(draft->path, databases[i]))
            err = open_copy(&copies[i], storages[i]);
    }
    err = err != 0 ? err : cake__find_omitted_groups(&groups);
    for (size_t i = REGISTERS; i <= SNAPSHOTS; i++) {
        close_copy(&copies[i], *storages[i]);
        failed = copies[i].detail[0] != 0 ? i : failed;
    }
    info->program_groups = groups.program_count;
    info->has_only_programs = groups.program_count > 0 && !groups.has_database;
    info->lacks_registers = err == CAKE_EUNAVAILABLE;
    return err == 0 || info->lacks_registers ? 0
                                             : report_failure(&copies[failed], "list the groups in the copy of", err);
}

/* Returns 0 or an errno value. */
static int copy_bytes(const cake__reporter_t *reporter, int from, int to)
{
    char buffer[64 << 10];
    for (ssize_t len; (len = read(from, buffer, sizeof buffer)) != 0;) {
        ssize_t written = len;
        for (ssize_t at = 0; written > 0 && at < len; at += written)
            written = write(to, buffer + at, (size_t)(len - at));
        if (written < 0)
            return errno;
        if (cake__check_canceled(reporter) != 0)
            return ECANCELED;
    }
    return fsync(to) == 0 ? 0 : errno;
}

static int clone_file(const cake__draft_t *draft, const char *name)
{
    char from[CAKE__BACKUP_PATH_MAX], to[CAKE__BACKUP_PATH_MAX];
    snprintf(from, sizeof from, "%s/%s", draft->from, name);
    snprintf(to, sizeof to, "%s/%s", draft->path, name);
    const int source = open(from, O_RDONLY | O_CLOEXEC);
    const int target = source < 0 ? -1 : open(to, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    int error = target < 0 ? errno : copy_bytes(&draft->reporter, source, target);
    if (source >= 0)
        close(source);
    if (target >= 0)
        close(target);
    *strrchr(to, '/') = 0;
    if (error == 0 && cake__dir_sync(to) != 0)
        error = errno;
    if (error == 0 || error == ECANCELED)
        return error == 0 ? 0 : CAKE_ECANCELED;
    if (error == ENOSPC)
        return report_full_disk(draft);
    return cake__report(&draft->reporter, CAKE_EIO, "cannot copy %s to %s: %s", from, to, strerror(error));
}

static int clone_databases(const cake__draft_t *draft)
{
    cake__backup_files_t files;
    if (!cake__manifest_list_files(draft->from, &files))
        return cake__report(&draft->reporter, CAKE_EIO, "cannot list the files of %s: %s", draft->from,
                            strerror(errno));
    for (size_t i = 0; i < CAKE_COUNT_OF(databases); i++) {
        char path[CAKE__BACKUP_PATH_MAX];
        snprintf(path, sizeof path, "%s/%s", draft->path, databases[i]);
        if (cake__datadir_has(draft->from, databases[i]) && mkdir(path, 0700) != 0)
            return cake__report(&draft->reporter, cake__err_of_errno(errno), "cannot create %s: %s", path,
                                strerror(errno));
    }
    int err = 0;
    for (size_t i = 0; err == 0 && i < files.count; i++)
        err = strchr(files.names[i], '/') != NULL ? clone_file(draft, files.names[i]) : 0;
    return err;
}

int cake__snapshot_restore(const cake__draft_t *draft, cake__backup_info_t *info)
{
    cake__datadir_owner_t owner;
    int err = cake__snapshot_read_owner(draft, &owner);
    if (err == 0)
        err = clone_databases(draft);
    return err != 0 ? err : cake__snapshot_finish(draft, &owner, info);
}

/* ---- Founding a cluster ------------------------------------------------------------------------------------------ */

typedef struct {
    cake_slice_t keyspace;
    size_t count;
    cake_write_t rows[ERASED_ROWS_MAX];
} erasure_t;

static int note_erased_row(void *arg, const cake_row_t *row)
{
    erasure_t *erasure = arg;
    erasure->rows[erasure->count++] =
        (cake_write_t){.kind = CAKE_WRITE_ERASE, .keyspace = erasure->keyspace, .id = row->id};
    return erasure->count == ERASED_ROWS_MAX ? CAKE_ETOOBIG : 0;
}

static int erase_rows(cake_storage_t *storage, erasure_t *erasure)
{
    cake_batch_t batch = {.lane = storage->ops->lane_of(storage, erasure->keyspace), .writes = erasure->rows};
    int err;
    do {
        erasure->count = 0;
        err = storage->ops->metadata(storage, erasure->keyspace, note_erased_row, erasure);
        batch.write_count = erasure->count;
        if (erasure->count == ERASED_ROWS_MAX || (err == 0 && erasure->count > 0))
            err = storage->ops->write(storage, &batch);
    } while (err == 0 && erasure->count == ERASED_ROWS_MAX);
    return err;
}

static int erase_shards(cake_storage_t *storage)
{
    cake__buf_t names = {.alloc = cake__alloc_or_default(NULL)};
    erasure_t *erasure = cake__malloc(names.alloc, sizeof *erasure);
    int err = erasure == NULL ? CAKE_ENOMEM : keyspaces_list(storage, &names);
    for (size_t at = 0; err == 0 && at < names.len; at += erasure->keyspace.len + 1) {
        const char *name = (const char *)names.data + at;
        erasure->keyspace = cake_slice_str(name);
        err = is_shard(name) ? erase_rows(storage, erasure) : 0;
    }
    cake__free(names.alloc, erasure);
    cake__buf_free(&names);
    return err;
}

/* The store has the node's own replicas of the shards. The node of a new cluster never serves those rows, and erases
 * the remaining metas when it starts (store/found.c). */
static int defer_keyspaces(const cake__draft_t *draft)
{
    database_copy_t store;
    cake__datadir_owner_t owner;
    cake_storage_t *storage = NULL;
    if (cake__datadir_read_owner(draft->path, &owner) != 0)
        return cake__report(&draft->reporter, CAKE_EIO, "cannot read %s/node: %s", draft->path, strerror(errno));
    name_database(&store, draft, &owner, STORE);
    int err = open_copy(&store, &storage);
    err = err != 0 ? err : erase_shards(storage);
    close_copy(&store, storage);
    return err == 0 ? 0 : report_failure(&store, "rewrite the copy of", err);
}

static int defer_databases(const cake__draft_t *draft, cake__backup_info_t *info)
{
    database_copy_t snapshots;
    cake_storage_t *storage = NULL;
    name_database(&snapshots, draft, NULL, SNAPSHOTS);
    int err = open_copy(&snapshots, &storage);
#ifdef CAKE__HAS_REDIS
    err = err != 0 ? err : cake__stored_databases_defer(storage, &info->deferred_dbs);
#endif
    close_copy(&snapshots, storage);
    return err == 0 ? 0 : report_failure(&snapshots, "rewrite the copy of", err);
}

int cake__snapshot_defer_shards(const cake__draft_t *draft, cake__backup_info_t *info)
{
    const int err = info->is_sharded ? defer_keyspaces(draft) : 0;
    return err != 0 || info->shard_bytes == 0 ? err : defer_databases(draft, info);
}

int cake__snapshot_found_cluster(const cake__draft_t *draft, cake__backup_info_t *info)
{
    cake_restore_options_t options = CAKE_RESTORE_OPTIONS_INIT;
    cake_storage_t **const storages[] = {&options.store, &options.registers, &options.wal, &options.snapshots};
    database_copy_t copies[CAKE_COUNT_OF(databases)];
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    cake__datadir_owner_t owner;
    size_t count = 0;
    int result = 0;
    if (cake__datadir_read_owner(draft->path, &owner) != 0)
        return cake__report(&draft->reporter, CAKE_EIO, "cannot read %s/node: %s", draft->path, strerror(errno));
    for (; result == 0 && count < (info->has_consistent_dbs ? 4u : 2u); count++) {
        database_copy_t *copy = &copies[count];
        name_database(copy, draft, &owner, count);
        const int err = open_copy(copy, storages[count]);
        result = err == 0 ? 0 : report_failure(copy, "open the copy of", err);
    }
    if (result == 0 &&
        (result = cake__read_stored_choices(options.registers, &info->chosen_voters, &info->was_paused)) != 0)
        result = report_failure(&copies[REGISTERS], "read the copy of", result);
    if (result == 0 && (result = cake__restore(&options, info->stream, &outcome)) != 0)
        cake__report(&draft->reporter, result, "cannot restore %s as a new cluster: %s", draft->from, outcome.message);
    for (size_t i = 0; i < count; i++)
        close_copy(&copies[i], *storages[i]);
    return result;
}
