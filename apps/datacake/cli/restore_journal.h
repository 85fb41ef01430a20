/* restore_journal.h records the collections that a restore has begun to write in several steps, and has not finished.
 *
 * Such a key exists, so a repeated restore of missing keys would keep the fragment and report success. The journal is
 * the hash JOURNAL_KEY in the destination itself, so a restore from any machine finds it, and it is deleted or backed
 * up together with the fragments. Each restore has one field while it writes a batch. The value of that field is a
 * JSON object whose names are the hashes of the batch's collections. */
#ifndef DATACAKE_APP_CLI_RESTORE_JOURNAL_H
#define DATACAKE_APP_CLI_RESTORE_JOURNAL_H

#include "migration/destination.h"

typedef struct restore_journal {
    destination_t *destination; /* The pointer is NULL if this restore keeps no journal. */
    char field[40];
    json_t *earlier; /* This object has the parsed fields of the other restores. */
} restore_journal_t;

/* Returns whether a failed write can leave this key of the probed batch incomplete. */
bool journal_concerns(const destination_t *destination, size_t index);

/* Reads the journal. The caller frees `earlier` in any case. This function and the next two return 0, or print an error
 * and return the exit status. */
int journal_open(restore_journal_t *journal, destination_t *destination);
/* Adds the keys of the probed batch that the journal concerns. */
int journal_begin_batch(const restore_journal_t *journal);
/* Removes those keys again, also from the fields of earlier restores. */
int journal_end_batch(restore_journal_t *journal);

/* Returns whether another restore has not finished this key of the batch. */
bool journal_has(const restore_journal_t *journal, size_t index);

#endif
