/* restore_journal.h records the collections that a restore has begun to write in several steps, and has not finished.
 *
 * Such a key exists, so a repeated restore of missing keys would keep the fragment and report success. Two restores
 * that both find a key missing would both append to it. The journal is a register, so that a restore from any machine
 * finds it, and no eviction removes it. Its value is a JSON object with one entry for each of those keys:
 *
 *   "HASH START_OF_THE_NAME": "ID OF THE RESTORE"
 *
 * The word "whole" follows the ID if one transaction replaces an intact key, which other restores may therefore keep.
 *
 * A restore reads the register, probes its keys, and claims them by compare-and-set. The claim therefore fails if
 * another restore has begun or finished a key since the probe. For that comparison, an empty register stays for an
 * hour.
 *
 * A stalled restore may continue at any time, so another restore takes over an entry only if its owner has ended. A
 * restore that fails replaces its ID with an empty string. restore_owner.h recognizes a restore that was killed. */
#ifndef DATACAKE_APP_CLI_RESTORE_JOURNAL_H
#define DATACAKE_APP_CLI_RESTORE_JOURNAL_H

#include "cli/restore_owner.h"
#include "migration/destination.h"

#define JOURNAL_ID_BYTES 17u

typedef struct restore_journal {
    destination_t *destination;
    client_t *client;
    char key[JOURNAL_ID_BYTES]; /* This is the key of the register. */
    restore_owner_t owner;
    json_t *entries; /* The register had this value and this version at its latest read. */
    uint64_t version;
    json_t *unplanned;   /* These entries existed at the start, and the plan has not reached them yet. */
    uint64_t unfinished; /* This many keys have been reported as possibly incomplete. */
    bool is_unusable;    /* The user may not use the register, or it was unavailable at the start. */
    bool has_warned;
} restore_journal_t;

/* The functions that return an int return 0, or print an error and return the exit status. */

/* `target` describes the destination, as in "database 0". Close the journal in any case. A zeroed one may be closed. */
int journal_open(restore_journal_t *journal, destination_t *destination, const char *target);
void journal_close(restore_journal_t *journal);

/* Prints the keys of the batch that this restore would skip, although another restore has not finished them, and
 * the keys that another restore may still be writing. */
int journal_plan_batch(restore_journal_t *journal);
/* Fails if the restore would leave an unfinished key. If `has_all_keys` is true, so does a key outside the plan. */
int journal_end_plan(restore_journal_t *journal, bool has_all_keys);

/* Probes the batch, and writes it while its collections are in the journal. */
int journal_write_batch(restore_journal_t *journal);

#endif
