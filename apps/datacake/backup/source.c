/* source.c implements source.h. */
#include "backup/source.h"

#include "backup/archive.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

int source_take_path(const args_t *args, const char *text, char out[CAKE__DATADIR_PATH_MAX])
{
    size_t len = strlen(text);
    while (len > 1 && text[len - 1] == '/')
        len--;
    if (len == 0 || len + 32 >= CAKE__DATADIR_PATH_MAX)
        return fail(args, EXIT_USAGE, "a directory path is empty or too long");
    memcpy(out, text, len);
    out[len] = 0;
    return 0;
}

/* A job locks the marker of its draft before it writes anything else, and holds the lock until its processes exit. */
static bool is_abandoned(const char *path)
{
    struct stat status;
    DIR *listing =
        lstat(path, &status) == 0 && S_ISDIR(status.st_mode) && status.st_uid == geteuid() ? opendir(path) : NULL;
    if (listing == NULL)
        return false;
    bool has_files = false;
    for (const struct dirent *entry; !has_files && (entry = readdir(listing)) != NULL;)
        has_files = entry->d_name[0] != '.' && strcmp(entry->d_name, CAKE__DATADIR_UNFINISHED) != 0;
    const int marker = has_files ? openat(dirfd(listing), CAKE__DATADIR_UNFINISHED, O_RDWR | O_CLOEXEC) : -1;
    const bool is_unlocked = marker >= 0 && flock(marker, LOCK_EX | LOCK_NB) == 0;
    if (marker >= 0)
        close(marker);
    closedir(listing);
    return is_unlocked;
}

/* A command that was killed has left a directory as large as its backup. */
static void remove_abandoned_scratches(const char *parent)
{
    char path[CAKE__DATADIR_PATH_MAX];
    DIR *listing = opendir(parent);
    if (listing == NULL)
        return;
    for (const struct dirent *entry; (entry = readdir(listing)) != NULL;) {
        if (fnmatch("datacake-*-scratch-??????", entry->d_name, 0) == 0 &&
            (size_t)snprintf(path, sizeof path, "%s/%s", parent, entry->d_name) < sizeof path && is_abandoned(path))
            cake__datadir_remove_tree(path);
    }
    closedir(listing);
}

/* The default directory is not /tmp, which is often in memory. */
int source_create_scratch(draft_job_t *job, const char *purpose)
{
    const char *variable = getenv("TMPDIR"), *parent = variable != NULL && *variable != 0 ? variable : "/var/tmp";
    remove_abandoned_scratches(parent);
    job->draft.kind = CAKE__DRAFT_SCRATCH;
    snprintf(job->draft.to, sizeof job->draft.to, "%s/datacake-%s-scratch-XXXXXX", parent, purpose);
    if (mkdtemp(job->draft.to) != NULL)
        return 0;
    return fail(job->args, EXIT_OTHER, "cannot create a directory in %s: %s; set TMPDIR to a writable directory",
                parent, strerror(errno));
}

int source_find(draft_job_t *job)
{
    cake__datadir_owner_t owner;
    int status = source_take_path(job->args, job->args->operands[0], job->draft.from);
    if (status == 0 && cake__datadir_is_unfinished(job->draft.from))
        return fail(job->args, EXIT_OTHER, "%s is an unfinished backup; use another backup, or run the backup again",
                    job->draft.from);
    if (status == 0)
        status = archive_find(job);
    return status != 0 || job->is_archive ? status : job_exit_status(cake__snapshot_read_owner(&job->draft, &owner));
}

int source_copy(const draft_job_t *job, bool is_whole, cake__chunk_sink_t *chunks, cake__backup_info_t *info)
{
    cake__draft_t source = job->draft;
    int status = 0;
    if (job->is_archive) {
        snprintf(source.from, sizeof source.from, "%.*s/" CAKE__DRAFT_UNPACKED, CAKE__DATADIR_PATH_MAX - 16,
                 job->draft.path);
        status = archive_unpack(job, source.from, chunks);
    }
    const bool has_checksums = job->is_archive || cake__manifest_exists(source.from);
    if (status == 0 && has_checksums)
        status = cake__manifest_check(&job->draft.reporter, source.from, CAKE__MANIFEST_ADVICE, info);
    if (status == 0)
        status = (has_checksums ? cake__snapshot_restore : cake__snapshot_copy)(&source, info);
    if (status == 0 && is_whole && info->is_sharded && !job->is_archive)
        status = cake__chunks_add_directory(chunks);
    if (status == 0 && is_whole && info->is_sharded)
        status = cake__chunks_finish(chunks, info);
    return status;
}
