/* source.h finds the backup that a command names, and makes a checked copy of it. Each function returns 0, or prints an
 * error and returns the exit status or the library's error code. */
#ifndef DATACAKE_APP_BACKUP_SOURCE_H
#define DATACAKE_APP_BACKUP_SOURCE_H

#include "backup/job.h"

/* Copies a path without its final slashes. */
int source_take_path(const args_t *args, const char *text, char out[CAKE__DATADIR_PATH_MAX]);

/* Makes a new temporary directory the target of the job, and removes those of killed commands. */
int source_create_scratch(draft_job_t *job, const char *purpose);

/* Sets job->draft.from to the backup that the first operand names. */
int source_find(draft_job_t *job);

/* Verifies the backup and copies it into the draft. If is_whole is true, the sink receives all chunks. */
int source_copy(const draft_job_t *job, bool is_whole, cake__chunk_sink_t *chunks, cake__backup_info_t *info);

#endif
