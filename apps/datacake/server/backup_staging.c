/* backup_staging.c runs and watches the child process that takes a snapshot, as backup_staging.h describes. */
#include "server/backup_staging.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>
#include <sys/wait.h>
#include <unistd.h>

/* A snapshot is abandoned when less space than this is free, so that the node's own writes do not find a full disk. */
#define RESERVED_MIB 64u
#define WATCH_MS     10

static bool is_disk_low(const char *staging_dir)
{
    char parent[DATADIR_STAGING_MAX];
    struct statvfs disk;
    snprintf(parent, sizeof parent, "%.*s", (int)(strrchr(staging_dir, '/') - staging_dir), staging_dir);
    return statvfs(parent, &disk) == 0 && disk.f_blocks != 0 &&
           (uint64_t)disk.f_bavail * disk.f_frsize < (uint64_t)RESERVED_MIB << 20;
}

/* Starts the child with its standard error on `errors`. Returns 0 or an errno value. /proc/self/exe is this very
 * program, even after an upgrade has replaced its file. */
static int spawn_child(const staging_t *staging, const char *dir, int errors, pid_t *child)
{
    char from[DATADIR_PATH_MAX + 16], to[DATADIR_STAGING_MAX], parent[64], warnings[BACKUP_WARNING_MAX + 64];
    char program[] = "datacake", command[] = "backup", end_of_flags[] = "--";
    char *const words[] = {program, command, from, end_of_flags, to, NULL};
    snprintf(from, sizeof from, "--data-dir=%s", staging->data_dir);
    snprintf(to, sizeof to, "%s", dir);
    snprintf(parent, sizeof parent, STAGING_PARENT_VARIABLE "=%ld", (long)getpid());
    snprintf(warnings, sizeof warnings, STAGING_WARNINGS_VARIABLE "=%s", staging->warnings);

    size_t count = 0;
    while (environ[count] != NULL)
        count++;
    char **variables = calloc(count + 3, sizeof *variables);
    if (variables == NULL)
        return ENOMEM;
    variables[0] = parent;
    variables[1] = warnings;
    memcpy(variables + 2, environ, count * sizeof *variables);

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
        err = staging->is_canceled(staging->arg) ? CAKE_ECLOSED : is_disk_low(dir) ? CAKE_ENOSPC : 0;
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
    char dir[DATADIR_STAGING_MAX];
    datadir_find_staging(staging->data_dir, staging->node_id, dir);
    datadir_remove_staging(staging->data_dir, staging->node_id);
    staging->message[0] = 0;
    int err = is_disk_low(dir) ? CAKE_ENOSPC : run_child(staging, dir);
    if (err == 0 && (*archive = tar_packer_open(dir)) == NULL)
        err = report_errno(staging, "open its snapshot", errno);
    datadir_remove_staging(staging->data_dir, staging->node_id);
    if (err == CAKE_ENOSPC)
        snprintf(staging->message, sizeof staging->message,
                 "the node's disk has no room for a temporary copy of its data plus %u MiB; free some space, or link "
                 "%.900s/" DATADIR_STAGING " to a directory on another disk",
                 RESERVED_MIB, staging->data_dir);
    return err;
}
