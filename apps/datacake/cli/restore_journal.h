/* restore_journal.h records the keys that a restore has begun to write in several steps, and has not finished.
 *
 * Such a key exists, so a repeated restore of missing keys would keep the fragment and report success. The journal is a
 * JSON object in a file next to the scratch directory. The file exists only while it has keys. */
#ifndef DATACAKE_APP_CLI_RESTORE_JOURNAL_H
#define DATACAKE_APP_CLI_RESTORE_JOURNAL_H

#include "backup/source.h"
#include "migration/destination.h"

typedef struct restore_journal {
    const args_t *args;
    char path[CAKE__DATADIR_PATH_MAX + 64];
    json_t *keys;
    bool is_changed;
} restore_journal_t;

/* Loads the journal of a target, such as "database 0", in a cluster. The caller frees `keys` in any case. This function
 * and journal_save return 0, or print an error and return the exit status. */
int journal_open(restore_journal_t *journal, const draft_job_t *job, const char *uuid, const char *target);
int journal_save(restore_journal_t *journal);

bool journal_has(const restore_journal_t *journal, const key_batch_t *batch, size_t index);
/* Adds or removes a key. Returns false if the process is out of memory. */
bool journal_set(restore_journal_t *journal, const key_batch_t *batch, size_t index, bool is_unfinished);

#endif
