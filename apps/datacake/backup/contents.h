/* contents.h reads the keys of one part of a backup. Every kind of data arrives in the same form, as the keys and
 * elements of <datacake/rdb.h>, whether or not it was sharded:
 *
 *   part        data in the backup
 *   database    the snapshots of a consistent database; otherwise its keyspace, and its strong keys in the registers
 *   keyspace    the store, or the chunks of a sharded keyspace
 *   registers   the registers
 *
 * Each function returns 0, or prints an error and returns the exit status. */
#ifndef DATACAKE_APP_BACKUP_CONTENTS_H
#define DATACAKE_APP_BACKUP_CONTENTS_H

#include "backup/job.h"
#include "types/api/for_server.h"

#include <datacake/node.h>
#include <datacake/rdb.h>

#define CONTENTS_SLOTS 16384u

typedef enum part_kind { PART_DATABASE, PART_KEYSPACE, PART_REGISTERS } part_kind_t;

/* The elements of a key arrive together. A counter is a string with a decimal number, and the name of a list item is
 * its position. The function returns 0, or prints an error and returns the exit status. */
typedef int (*contents_visit_fn)(void *arg, const cake_rdb_record_t *key, bool is_counter,
                                 const cake_rdb_element_t *element);

/* The caller sets the members up to `arg`, and leaves the others zero. */
typedef struct contents {
    const draft_job_t *job;
    part_kind_t kind;
    unsigned db;
    const char *keyspace;
    const char *pattern;             /* The pattern is NULL if all keys match. */
    bool omits_slot[CONTENTS_SLOTS]; /* The keys in these hash slots are not selected. */
    contents_visit_fn visit;
    void *arg;

    char uuid[CAKE_UUID_TEXT_MAX]; /* The UUID is empty if the backup does not record one. */
    bool is_consistent;
    cake_storage_t *store, *registers, *snapshots, *pages;
    cake__stored_keyspace_t stored;
} contents_t;

/* Verifies the backup, and copies it into the draft of the job. Call contents_close in any case. */
int contents_open(contents_t *contents, cake__backup_info_t *info);
void contents_close(contents_t *contents);

/* Visits the selected keys and elements that have not expired. */
int contents_read(contents_t *contents);

/* Returns whether the backup has registers in the keyspace. */
bool contents_has_registers(const contents_t *contents);

#endif
