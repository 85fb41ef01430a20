/* backup_staging.c runs and watches the child process that takes a snapshot, as backup_staging.h describes. */
#include "server/admin/backup_staging.h"

#include "cluster/backup/for_server.h"
#include "datadir/for_server.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include <datacake/backup.h>
#include <datacake/lmdb.h>
#include <datacake/sqlite.h>

#define WATCH_MS 10

/* ---- Fetching parts from the cluster ----------------------------------------------------------------------------- */

#define PARTS_PATH_MAX (CAKE__DATADIR_STAGING_MAX + 32)

/* The backend that is being filled uses a copy of its functions, whose writes stop before the disk is full. */
typedef struct {
    cake_storage_ops_t ops; /* This member is first, so that storage->ops leads back to the struct. */
    const cake_storage_ops_t *inner;
    const staging_t *staging;
    bool is_lmdb;
    char dir[PARTS_PATH_MAX];
} part_fetch_t;

/* name may be empty. */
static void find_part(const staging_t *staging, const char *name, char path[PARTS_PATH_MAX])
{
    char dir[CAKE__DATADIR_STAGING_MAX];
    cake__datadir_find_staging(staging->data_dir, staging->node_id, dir);
    snprintf(path, PARTS_PATH_MAX, "%s" CAKE__DATADIR_PARTS_SUFFIX "%s%.16s", dir, *name != 0 ? "/" : "", name);
}

static int write_unless_low(cake_storage_t *storage, const cake_batch_t *batch)
{
    const part_fetch_t *fetch = (const part_fetch_t *)storage->ops;
    return staging_lacks_room(fetch->dir, 0) ? CAKE_ENOSPC : fetch->inner->write(storage, batch);
}

static int open_part(const char *path, cake_storage_t **storage, void *arg)
{
    part_fetch_t *fetch = arg;
    cake_sqlite_options_t sqlite = CAKE_SQLITE_OPTIONS_INIT;
    cake_lmdb_options_t lmdb = CAKE_LMDB_OPTIONS_INIT;
    sqlite.lanes = lmdb.lanes = 1;
    sqlite.cache_mib = 1;
    if (staging_lacks_room(fetch->dir, 0))
        return CAKE_ENOSPC;
    const int err = fetch->is_lmdb ? cake_lmdb_open(path, &lmdb, storage) : cake_sqlite_open(path, &sqlite, storage);
    if (err != 0)
        return err;
    fetch->inner = (*storage)->ops;
    fetch->ops = *fetch->inner;
    fetch->ops.write = write_unless_low;
    (*storage)->ops = &fetch->ops;
    return 0;
}

static bool is_fetch_canceled(void *arg)
{
    const part_fetch_t *fetch = arg;
    return fetch->staging->is_canceled(fetch->staging->arg);
}

static void remove_part(const staging_t *staging, const char *name)
{
    char path[PARTS_PATH_MAX];
    find_part(staging, name, path);
    cake__datadir_remove_tree(path);
}

int staging_fetch_part(staging_t *staging, cake_node_t *node, unsigned part, bool is_lmdb)
{
    part_fetch_t fetch = {.staging = staging, .is_lmdb = is_lmdb};
    cake_backup_options_t options = CAKE_BACKUP_OPTIONS_INIT;
    find_part(staging, "", fetch.dir);
    options.dir = fetch.dir;
    options.open = open_part;
    options.parts = part;
    options.is_canceled = is_fetch_canceled;
    options.arg = &fetch;
    staging->fetch = (cake_cluster_outcome_t)CAKE_CLUSTER_OUTCOME_INIT;
    const int err = cake__backup_available_groups(node, &options, &staging->fetch);
    if (err != 0 && part == CAKE_BACKUP_REGISTERS) {
        remove_part(staging, "registers");
    } else if (err != 0) {
        remove_part(staging, CAKE__DATADIR_WAL);
        remove_part(staging, CAKE__DATADIR_SNAPSHOTS);
    }
    return err;
}

bool staging_has_part(const staging_t *staging, const char *name)
{
    char path[PARTS_PATH_MAX];
    find_part(staging, name, path);
    return access(path, F_OK) == 0;
}

/* ---- The child process ------------------------------------------------------------------------------------------- */

/* Starts the child with its standard error on `errors`. Returns 0 or an errno value. /proc/self/exe is this very
 * program, even after an upgrade has replaced its file. */
static int spawn_child(const staging_t *staging, const char *dir, int errors, pid_t *child)
{
    char from[CAKE__DATADIR_PATH_MAX + 16], to[CAKE__DATADIR_STAGING_MAX], parent[64],
        warnings[CAKE__BACKUP_WARNING_MAX + 64];
    char parts[PARTS_PATH_MAX + 32];
    char program[] = "datacake", command[] = "backup", end_of_flags[] = "--";
    char *const words[] = {program, command, from, end_of_flags, to, NULL};
    snprintf(from, sizeof from, "--data-dir=%s", staging->data_dir);
    snprintf(to, sizeof to, "%s", dir);
    snprintf(parent, sizeof parent, STAGING_PARENT_VARIABLE "=%ld", (long)getpid());
    snprintf(warnings, sizeof warnings, STAGING_WARNINGS_VARIABLE "=%s", staging->warnings);
    snprintf(parts, sizeof parts, STAGING_PARTS_VARIABLE "=%s" CAKE__DATADIR_PARTS_SUFFIX, dir);

    size_t count = 0;
    while (environ[count] != NULL)
        count++;
    char **variables = calloc(count + 4, sizeof *variables);
    if (variables == NULL)
        return ENOMEM;
    variables[0] = parent;
    variables[1] = warnings;
    variables[2] = parts;
    memcpy(variables + 3, environ, count * sizeof *variables);

    posix_spawn_file_actions_t actions;
    int error = posix_spawn_file_actions_init(&actions);
    if (error == 0) {
        error = posix_spawn_file_actions_adddup2(&actions, errors, STDERR_FILENO);
        if (error == 0)
            error = posix_spawn(child, "/proc/self/exe", &actions, NULL, words, variables);
        posix_spawn_file_actions_destroy(&actions);
    }
    free(variables);
    return error;
}

/* Collects the child's error message until the child closes the pipe by exiting. Returns 0, or the reason for which
 * the child was stopped. */
static int watch_child(staging_t *staging, const char *dir, pid_t child, int errors)
{
    int err = 0;
    for (ssize_t len = -1; len != 0;) {
        char piece[STAGING_MESSAGE_MAX];
        const bool is_readable = poll(&(struct pollfd){.fd = errors, .events = POLLIN}, 1, WATCH_MS) > 0;
        len = is_readable ? read(errors, piece, sizeof piece) : -1;
        const size_t kept = strlen(staging->message);
        if (len > 0)
            snprintf(staging->message + kept, sizeof staging->message - kept, "%.*s", (int)len, piece);
        if (err != 0 || len == 0)
            continue;
        err = staging->is_canceled(staging->arg) ? CAKE_ECLOSED : staging_lacks_room(dir, 0) ? CAKE_ENOSPC : 0;
        if (err != 0)
            kill(child, SIGTERM);
    }
    while (waitpid(child, NULL, 0) < 0 && errno == EINTR)
        continue;
    return err;
}

static int report_errno(staging_t *staging, const char *action, int error)
{
    snprintf(staging->message, sizeof staging->message, "the node cannot %s: %s", action, strerror(error));
    return CAKE_EIO;
}

static int report_child_failure(staging_t *staging)
{
    static const char prefix[] = "datacake backup: ";
    char line[STAGING_MESSAGE_MAX];
    const char *cause = staging->message;
    if (strncmp(cause, prefix, strlen(prefix)) == 0)
        cause += strlen(prefix);
    if (strncmp(cause, CAKE__SNAPSHOT_IS_SHARDED, strlen(CAKE__SNAPSHOT_IS_SHARDED)) == 0 &&
        staging->fetch.message[0] != 0)
        cause = staging->fetch.message;
    snprintf(line, sizeof line, "the node cannot take a snapshot: %.*s", (int)strcspn(cause, "\n"), cause);
    snprintf(staging->message, sizeof staging->message, "%s",
             *cause != 0 ? line : "the node's snapshot process was killed; check for low memory, and retry");
    return CAKE_EIO;
}

static int run_child(staging_t *staging, const char *dir)
{
    int ends[2];
    pid_t child = 0;
    if (pipe2(ends, O_CLOEXEC) != 0)
        return report_errno(staging, "start the snapshot process", errno);
    const int error = spawn_child(staging, dir, ends[1], &child);
    close(ends[1]);
    const int err = error != 0 ? report_errno(staging, "start the snapshot process", error)
                               : watch_child(staging, dir, child, ends[0]);
    close(ends[0]);
    /* The child gives the directory its name only when the snapshot is complete and has passed its checks. */
    return err == 0 && access(dir, F_OK) != 0 ? report_child_failure(staging) : err;
}

int staging_take_snapshot(staging_t *staging, tar_packer_t **archive)
{
    char dir[CAKE__DATADIR_STAGING_MAX];
    cake__datadir_find_staging(staging->data_dir, staging->node_id, dir);
    staging->message[0] = 0;
    int err = staging_lacks_room(dir, 0) ? CAKE_ENOSPC : run_child(staging, dir);
    if (err == 0 && (*archive = tar_packer_open(dir)) == NULL)
        err = report_errno(staging, "open its snapshot", errno);
    return err == CAKE_ENOSPC ? staging_report_no_room(staging) : err;
}
