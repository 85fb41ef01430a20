/* job.h runs one copy of the commands backup and restore, which fills a draft (datadir/draft.h) in a child process.
 *
 * The functions of this folder pass on the negative error codes of the library, which has then reported the error.
 * job_exit_status turns such a result into an exit status. */
#ifndef DATACAKE_APP_BACKUP_JOB_H
#define DATACAKE_APP_BACKUP_JOB_H

#include "command.h"
#include "datadir/for_server.h"

typedef struct draft_job {
    const args_t *args;
    cake__draft_t draft;
    /* If this member is true, draft.from names an archive (archive.h). */
    bool is_archive;
    /* A restored node can use this much memory. The value 0 means that there is no limit. */
    uint64_t memory_mib;
    /* If this text is set, the child changes a cluster. The first interruption and the death of the parent then reach
     * the child as SIGTERM, which the child may unblock when it is safe to stop. The text describes the outcome. */
    const char *interruption_text;
    /* The child may also use the temporary draft of this job, which job_run creates and removes. It may be NULL. */
    struct draft_job *scratch;
} draft_job_t;

/* Initializes a job that prints its errors. */
void job_init(draft_job_t *job, const args_t *args);

static inline int job_exit_status(int result)
{
    return result < 0 ? EXIT_OTHER : result;
}

/* A function of this type writes durable files into job->draft.path, and describes them in *info. It runs in a child
 * process, because reading a damaged LMDB file can crash. */
typedef int (*job_fill_fn)(const draft_job_t *job, cake__backup_info_t *info);

/* Creates the draft, fills it, and publishes it. After an error, the draft is removed. SIGINT and SIGTERM remove the
 * draft too, and then end the process. Returns 0, or prints an error and returns the exit status. */
int job_run(draft_job_t *job, job_fill_fn fill, cake__backup_info_t *info);

/* Unblocks or blocks SIGINT and SIGTERM, which job_run leaves blocked in both processes. */
void job_allow_interruption(bool is_allowed);

#endif
