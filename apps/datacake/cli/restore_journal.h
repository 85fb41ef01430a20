/* restore_journal.h records the keys that a restore has begun to write in several steps, and has not finished.
 *
 * Such a key exists, so a repeated restore of missing keys would keep the fragment and report success. The journal is a
 * JSON object in a file next to the scratch directory. The file exists only while it has keys. Concurrent restores
 * share the file, so each change rereads it under a lock of the directory. */
#ifndef DATACAKE_APP_CLI_RESTORE_JOURNAL_H
#define DATACAKE_APP_CLI_RESTORE_JOURNAL_H

#include "backup/source.h"
#include "migration/destination.h"

typedef struct restore_journal {
    const args_t *args;
    char dir[CAKE__DATADIR_PATH_MAX];
    char path[CAKE__DATADIR_PATH_MAX + 64];
    json_t *keys;
} restore_journal_t;

/* Returns whether a failed write can leave this key of the probed batch incomplete. */
bool journal_concerns(const destination_t *destination, size_t index);

/* Loads the journal of a target, such as "database 0", in a cluster. The caller frees `keys` in any case. This function
 * and the next one return 0, or print an error and return the exit status. */
int journal_open(restore_journal_t *journal, const draft_job_t *job, const char *uuid, const char *target);
/* Adds or removes the keys of the batch that the journal concerns. */
int journal_record(restore_journal_t *journal, const destination_t *destination, bool is_unfinished);

bool journal_has(const restore_journal_t *journal, const key_batch_t *batch, size_t index);

#endif
