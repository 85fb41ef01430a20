/* instance_backup.c has the backups and restores of <datacake/instance.h>. */
#include "base/base.h"
#include "cluster/backup/restore.h"
#include "datadir/chunks.h"
#include "datadir/instance.h"
#include "datadir/backends.h"
#include "datadir/row_copy.h"
#include "datadir/snapshot.h"
#include "register/voters.h"

#include <datacake/health.h>
#include <errno.h>
#include <libgen.h>
#include <limits.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

typedef struct {
    cake_instance_job_t *job;
    /* A restore has the path of the new data directory, and the other jobs have an instance. */
    const char *path;
    cake__instance_t *instance;
    cake__draft_t draft;
    cake__datadir_owner_t owner;
    cake__backup_info_t info;
    cake__chunk_sink_t chunks;
    cake_shard_progress_t loaded;
    unsigned part; /* cake_backup is copying this part. */
    /* These members describe the groups that a new backup lacks. */
    size_t omitted_count;
    char first_omitted[CAKE_GROUP_NAME_MAX + 1];
    bool lacks_redis;
    cake_cluster_outcome_t outcome;
} work_t;

/* The first error is the cause of the later ones. */
static void keep_error(const char *message, void *arg)
{
    work_t *work = arg;
    if (work->outcome.message[0] == 0)
        cake__outcome_say(&work->outcome, 0, "%s", message);
}

static bool is_canceled(void *arg)
{
    const cake_instance_job_t *job = ((const work_t *)arg)->job;
    return job->is_canceled != NULL && job->is_canceled(job->arg);
}

static int begin_step(const work_t *work, const char *message)
{
    if (work->job->on_progress != NULL)
        work->job->on_progress(message, work->job->arg);
    return cake__check_canceled(&work->draft.reporter);
}

/* ---- The target directory ---------------------------------------------------------------------------------------- */

/* Resolves the links in a path whose last component may be missing. Returns false and sets errno if that fails. */
static bool resolve(const char *path, char out[PATH_MAX])
{
    char parent[PATH_MAX], name[PATH_MAX];
    if (realpath(path, out) != NULL)
        return true;
    snprintf(parent, sizeof parent, "%s", path);
    snprintf(name, sizeof name, "%s", path);
    if (errno != ENOENT || realpath(dirname(parent), out) == NULL)
        return false;
    const size_t len = strlen(out);
    errno = ENAMETOOLONG;
    return (size_t)snprintf(out + len, PATH_MAX - len, "/%s", basename(name)) < PATH_MAX - len;
}

static bool is_within(const char *path, const char *dir)
{
    const size_t len = strlen(dir);
    return strncmp(path, dir, len) == 0 && (path[len] == '/' || path[len] == 0);
}

static int find_target(work_t *work, const char *to)
{
    cake__draft_t *draft = &work->draft;
    char from[PATH_MAX];
    _Static_assert(sizeof draft->to >= PATH_MAX, "realpath requires this size.");
    if (!resolve(to, draft->to))
        return cake__report(&draft->reporter, errno == ENOENT || errno == ENOTDIR ? CAKE_ENOTFOUND : CAKE_EIO,
                            "cannot create %s: %s", to, strerror(errno));
    if (resolve(draft->from, from) && (is_within(from, draft->to) || is_within(draft->to, from)))
        return cake__report(&draft->reporter, CAKE_EINVAL, "%s overlaps with %s; choose a separate directory", to,
                            draft->from);
    return 0;
}

/* The draft is filled in place, so that no node starts in the directory of an interrupted restore. */
static int fill_target(work_t *work, int (*fill)(work_t *work))
{
    cake__draft_t *draft = &work->draft;
    char parent[CAKE__BACKUP_PATH_MAX];
    snprintf(parent, sizeof parent, "%s/..", draft->to);
    draft->kind = CAKE__DRAFT_IN_PLACE;
    const bool is_new = mkdir(draft->to, 0700) == 0;
    int err = 0;
    if (is_new ? cake__dir_sync(parent) != 0 : errno != EEXIST)
        err = cake__report(&draft->reporter, cake__err_of_errno(errno), "cannot create %s: %s", draft->to,
                           strerror(errno));
    else if (!cake__draft_fits(draft->to))
        err = cake__report(&draft->reporter, CAKE_ECONFLICT,
                           "%s is not an empty directory; choose a new or empty directory", draft->to);
    else if ((err = cake__draft_begin(draft)) == 0)
        err = cake__draft_end(draft, fill(work));
    if (err != 0 && is_new)
        (void)rmdir(draft->to);
    return err;
}

/* ---- Backing up -------------------------------------------------------------------------------------------------- */

/* cake_backup writes the chunks as the rows of a backend. This backend turns each row into the file of its chunk. */
typedef struct {
    cake_storage_t storage;
    work_t *work;
} chunk_files_t;

static unsigned count_lanes(cake_storage_t *storage)
{
    return 1;
}

static int list_no_metas(cake_storage_t *storage, unsigned lane, cake_slice_t prefix, cake_meta_fn fn, void *arg)
{
    return 0;
}

static int write_chunk(cake_storage_t *storage, const cake_batch_t *batch)
{
    CAKE_ASSERT(batch->write_count == 1);
    return cake__chunks_add(&((chunk_files_t *)storage)->work->chunks, batch->writes[0].value);
}

static void close_chunk_files(cake_storage_t *storage)
{
    free(storage);
}

/* The groups are in SQLite, as in the server's backups. */
static int open_part(const char *path, cake_storage_t **storage, void *arg)
{
    static const cake_storage_ops_t ops = {.version = CAKE_STORAGE_VERSION,
                                           .lanes = count_lanes,
                                           .metas = list_no_metas,
                                           .write = write_chunk,
                                           .close = close_chunk_files};
    work_t *work = arg;
    const char *kind = work->part == CAKE_BACKUP_GROUPS ? "sqlite" : work->owner.storage;
    if (work->part != CAKE_BACKUP_STORE)
        return cake__open_backend((cake__backend_options_t){kind, .lanes = 1, .log = &work->instance->log}, path,
                                  storage);
    chunk_files_t *files = malloc(sizeof *files);
    if (files == NULL)
        return CAKE_ENOMEM;
    *files = (chunk_files_t){.storage.ops = &ops, .work = work};
    *storage = &files->storage;
    return 0;
}

/* The rows of a custom backend go to SQLite, so that the backup can be checked, and restored without that backend. */
static int copy_custom_store(const char *path, void *arg)
{
    cake__instance_t *instance = ((work_t *)arg)->instance;
    cake_storage_t *from = instance->custom_store, *to = NULL;
    const cake__backend_options_t options = {"sqlite", from->ops->lanes(from), .log = &instance->log};
    int err = cake__open_backend(options, path, &to);
    if (err == 0)
        err = cake__copy_rows(from, to, &((work_t *)arg)->draft.reporter);
    if (err == 0)
        err = cake_storage_mark_copy(to);
    cake_storage_close(to);
    return err;
}

static int copy_part(work_t *work, unsigned part, const char *step)
{
    const cake_backup_options_t options = {.size = sizeof options,
                                           .dir = work->draft.path,
                                           .open = open_part,
                                           .parts = part,
                                           .is_canceled = is_canceled,
                                           .arg = work};
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    const cake__copy_store_fn copy_store = work->instance->custom_store != NULL ? copy_custom_store : NULL;
    work->part = part;
    int err = begin_step(work, step);
    if (err == 0 && (err = cake__backup_with(work->instance->parts.node, &options, copy_store, &outcome)) != 0)
        keep_error(outcome.message, work);
    return err;
}

static void note_omitted_group(const char *name, void *arg)
{
    work_t *work = arg;
    work->lacks_redis |= strcmp(name, CAKE__DATABASE_GROUP) == 0;
    if (work->omitted_count++ == 0)
        snprintf(work->first_omitted, sizeof work->first_omitted, "%s", name);
    cake__log(&work->instance->log, CAKE_LOG_WARN, "the backup lacks the group \"%s\", because no live node runs it",
              name);
}

/* cake_backup copies only the groups that live nodes report. A lost group must not prevent the backup of all other
 * data, so the backup is only marked as partial. A restore would reject a backup without the Redis databases. */
static int check_groups(work_t *work)
{
    const int err =
        cake__snapshot_find_omitted_groups(&work->draft, &work->owner, &work->info, note_omitted_group, work);
    if (err != 0 || work->omitted_count == 0)
        return err;
    if (work->lacks_redis)
        return cake__report(&work->draft.reporter, CAKE_ENOTENOUGHNODES,
                            "cannot back up the consistent Redis databases, because no live node runs them; start the "
                            "nodes that have them, with their Redis ports");
    snprintf(work->info.warnings, sizeof work->info.warnings,
             "the backup lacks the Raft groups that no live node was running: %zu in total, such as \"%s\"; "
             "start the nodes that run them, or repeat the backup if a group was created or deleted meanwhile\n",
             work->omitted_count, work->first_omitted);
    return 0;
}

/* The parts have the same order as in a single call of cake_backup, which keeps their references intact. */
static int fill_backup(work_t *work)
{
    work->chunks.take = cake__chunks_write_file;
    work->chunks.arg = work->draft.path;
    cake__manifest_set_time(&work->info);
    int err = copy_part(work, CAKE_BACKUP_REGISTERS, "copying the registers");
    if (err == 0)
        err = copy_part(work, CAKE_BACKUP_GROUPS, "copying the Raft groups");
    if (err == 0)
        err = copy_part(work, CAKE_BACKUP_STORE, "copying the documents");
    if (err == 0)
        err = begin_step(work, "checking the copy and computing its checksums");
    if (err == 0)
        err = cake__snapshot_finish(&work->draft, &work->owner, &work->info);
    if (err == 0)
        err = check_groups(work);
    return err != 0 ? err : cake__manifest_write(&work->draft.reporter, work->draft.path, &work->info);
}

static int back_up(work_t *work)
{
    work->owner = work->instance->directory.owner;
    if (work->instance->custom_store != NULL)
        snprintf(work->owner.storage, sizeof work->owner.storage, "sqlite");
    if (!work->instance->has_directory || strcmp(work->owner.storage, CAKE__CUSTOM_BACKEND) == 0)
        return cake__report(&work->draft.reporter, CAKE_EINVAL,
                            "this node keeps its data in memory; back up through a node with a data directory");
    snprintf(work->draft.from, sizeof work->draft.from, "%s", work->instance->directory.path);
    const int err = find_target(work, work->job->backup);
    return err != 0 ? err : fill_target(work, fill_backup);
}

/* ---- Restoring --------------------------------------------------------------------------------------------------- */

static int find_backup(work_t *work)
{
    const cake__draft_t *draft = &work->draft;
    char entries[CAKE__BACKUP_PATH_MAX];
    snprintf(entries, sizeof entries, "%s/.", draft->from);
    if (access(entries, R_OK) != 0 && errno != ENOENT && errno != ENOTDIR)
        return cake__report(&draft->reporter, CAKE_EIO, "cannot read %s: %s", draft->from, strerror(errno));
    const bool is_unfinished = cake__datadir_is_unfinished(draft->from);
    if (is_unfinished || !cake__manifest_exists(draft->from))
        return cake__report(&draft->reporter, CAKE_ENOTFOUND,
                            "%s is not the directory of a finished backup with checksums; %s", draft->from,
                            is_unfinished ? "that backup is running or was interrupted"
                                          : "check the path, or unpack an archive first");
    return cake__snapshot_read_owner(draft, &work->owner);
}

static int read_chunks(work_t *work)
{
    const int err = cake__chunks_add_directory(&work->chunks);
    return err != 0 ? err : cake__chunks_finish(&work->chunks, &work->info);
}

static int check_backup(work_t *work)
{
    const cake__draft_t *draft = &work->draft;
    const int err = begin_step(work, "verifying the checksums");
    return err != 0 ? err : cake__manifest_check(&draft->reporter, draft->from, CAKE__MANIFEST_ADVICE, &work->info);
}

static int fill_data_directory(work_t *work)
{
    const cake__draft_t *draft = &work->draft;
    int err = check_backup(work);
    const bool has_checked_chunks = work->info.has_python_chunks;
    if (err == 0)
        err = begin_step(work, "copying the databases");
    if (err == 0)
        err = cake__snapshot_restore(draft, &work->info);
    if (err == 0 && work->info.is_sharded && !has_checked_chunks)
        err = read_chunks(work);
    if (err == 0)
        err = begin_step(work, "creating the new cluster");
    if (err == 0)
        err = cake__snapshot_found_cluster(draft, &work->info);
    return err != 0 ? err : cake__check_canceled(&draft->reporter);
}

static int restore(work_t *work)
{
    int err = find_target(work, work->path);
    if (err == 0)
        err = find_backup(work);
    return err != 0 ? err : fill_target(work, fill_data_directory);
}

static int load_chunk(cake__chunk_sink_t *sink, uint64_t number, cake_slice_t chunk)
{
    work_t *work = sink->arg;
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    const int err = cake_shard_load(work->instance->parts.node, chunk, &work->loaded, &outcome);
    return err == 0 ? 0 : cake__report(&sink->reporter, err, "%s", outcome.message);
}

static void note_loading(const cake_finding_t *finding, void *is_loading)
{
    *(bool *)is_loading |= strcmp(finding->code, "shard_loading") == 0;
}

static int check_nothing_waits(work_t *work)
{
    cake_health_t health = CAKE_HEALTH_INIT;
    bool is_loading = false;
    const int err = cake_cluster_health(work->instance->parts.node, &health, note_loading, &is_loading);
    if (err != 0 || !is_loading)
        return err;
    return cake__report(&work->draft.reporter, CAKE_ECORRUPT,
                        "the cluster waits for its sharded keyspaces, but %s/" CAKE__CHUNKS_DIR
                        " is missing; use the complete backup, or finish the keyspace copy if one has begun",
                        work->draft.from);
}

/* A damaged backup loads nothing, because all chunks are checked first. */
static int restore_shards(work_t *work)
{
    int err = find_backup(work);
    if (err != 0 || !cake__datadir_has(work->draft.from, CAKE__CHUNKS_DIR))
        return err != 0 ? err : check_nothing_waits(work);
    if ((err = begin_step(work, "checking the sharded keyspaces")) != 0 || (err = read_chunks(work)) != 0)
        return err;
    work->loaded = (cake_shard_progress_t){
        .size = sizeof work->loaded, .is_canceled = work->job->is_canceled, .arg = work->job->arg};
    work->chunks = CAKE__CHUNK_SINK_INIT(&work->draft);
    work->chunks.take = load_chunk;
    work->chunks.arg = work;
    err = begin_step(work, "loading the sharded keyspaces");
    return err != 0 ? err : read_chunks(work);
}

/* ---- The calls --------------------------------------------------------------------------------------------------- */

static bool is_path(const char *path)
{
    return path != NULL && path[0] != 0 && strlen(path) < CAKE__DATADIR_PATH_MAX - 32;
}

static int run(int (*step)(work_t *work), cake_instance_t *instance, const char *path, cake_instance_job_t *job,
               cake_cluster_outcome_t *outcome)
{
    if (!cake__outcome_is_valid(outcome))
        return CAKE_EINVAL;
    work_t work = {.job = job,
                   .path = path,
                   .instance = (cake__instance_t *)instance,
                   .draft.reporter = {keep_error, &work, is_canceled}};
    if (job == NULL || job->size < sizeof *job || !is_path(job->backup) || (instance == NULL && !is_path(path)))
        return cake__outcome_deliver(&work.outcome, CAKE_EINVAL, outcome);
    snprintf(work.draft.from, sizeof work.draft.from, "%s", job->backup);
    work.chunks = CAKE__CHUNK_SINK_INIT(&work.draft);
    const int err = step(&work);
    job->node_id = (uint16_t)work.owner.node_id;
    snprintf(job->cluster_id, sizeof job->cluster_id, "%s", work.owner.cluster);
    snprintf(job->storage, sizeof job->storage, "%s", work.owner.storage);
    snprintf(job->warnings, sizeof job->warnings, "%s", work.info.warnings);
    return cake__outcome_deliver(&work.outcome, err, outcome);
}

int cake_instance_backup(cake_instance_t *instance, cake_instance_job_t *job, cake_cluster_outcome_t *outcome)
{
    return run(back_up, instance, NULL, job, outcome);
}

int cake_instance_restore(const char *path, cake_instance_job_t *job, cake_cluster_outcome_t *outcome)
{
    return run(restore, NULL, path, job, outcome);
}

int cake_instance_restore_shards(cake_instance_t *instance, cake_instance_job_t *job, cake_cluster_outcome_t *outcome)
{
    return run(restore_shards, instance, NULL, job, outcome);
}
