/* source.c implements source.h. */
#include "backup/source.h"

#include "backup/archive.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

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

/* The default directory is not /tmp, which is often in memory. */
int source_create_scratch(draft_job_t *job, const char *purpose)
{
    const char *variable = getenv("TMPDIR"), *parent = variable != NULL && *variable != 0 ? variable : "/var/tmp";
    job->draft.kind = CAKE__DRAFT_SCRATCH;
    snprintf(job->draft.to, sizeof job->draft.to, "%s/datacake-%s-XXXXXX", parent, purpose);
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
