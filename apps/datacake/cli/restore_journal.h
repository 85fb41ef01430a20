/* restore_journal.h records the collections that a restore has begun to write in several steps, and has not finished.
 *
 * Such a key exists, so a repeated restore of missing keys would keep the fragment and report success. The journal is a
 * register, so that a restore from any machine finds it, and no eviction removes it. Its value is a JSON object whose
 * names are the hashes of those keys. The register exists only while it has keys. Concurrent restores share the
 * register, and change it by compare-and-set. */
#ifndef DATACAKE_APP_CLI_RESTORE_JOURNAL_H
#define DATACAKE_APP_CLI_RESTORE_JOURNAL_H

#include "migration/destination.h"

#define JOURNAL_KEYSPACE "datacake-restore"

typedef struct restore_journal {
    const destination_t *destination;
    client_t *client; /* The connection is opened when the first collection needs the journal. */
    char key[17];     /* This is the key of the register. */
    json_t *entries;  /* The register had this value and this version at its latest read. */
    uint64_t version;
    bool is_denied; /* The user may not use the register, and has been warned. */
} restore_journal_t;

/* Returns whether a failed write can leave this key of the probed batch incomplete. */
bool journal_concerns(const destination_t *destination, size_t index);

/* `target` describes the destination, as in "database 0". A zeroed journal may be closed too. */
void journal_init(restore_journal_t *journal, const destination_t *destination, const char *target);
void journal_close(restore_journal_t *journal);

/* The next two functions return 0, or print an error and return the exit status. */

/* Adds or removes the keys of the batch that the journal concerns. */
int journal_record(restore_journal_t *journal, bool is_unfinished);
/* Finds out whether the restore would keep this key of the probed batch, although another one has not finished it. */
int journal_find(restore_journal_t *journal, size_t index, bool *is_unfinished);

#endif
