/* download.h fetches a backup from a running node, with GET /backup. */
#ifndef DATACAKE_APP_BACKUP_DOWNLOAD_H
#define DATACAKE_APP_BACKUP_DOWNLOAD_H

#include "backup/job.h"

/* Checks the flags of the download, and sets job->draft.from to the URL of the node. Returns 0, or prints an error and
 * returns the exit status. */
int download_prepare(draft_job_t *job);

/* Downloads the backup and verifies its checksums. This function is a job_fill_fn. */
int download_backup(const draft_job_t *job, cake__backup_info_t *info);

#endif
