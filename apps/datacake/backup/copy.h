/* copy.h has the commands that fill sharded keyspaces. Both return the exit status. */
#ifndef DATACAKE_APP_BACKUP_COPY_H
#define DATACAKE_APP_BACKUP_COPY_H

#include "backup/job.h"

/* Runs datacake keyspace copy. */
int keyspace_copy(const args_t *args);

/* Sends the chunks of the backup job->draft.from to a node of the restored cluster. A backup without
 * chunks is an error unless is_optional is true. */
int restore_keyspaces(const draft_job_t *job, bool is_optional);

#endif
