/* manifest.h describes the files of a backup. A backup is a copy of a data directory (datadir.h) with two more files:
 *
 *   SHA256SUMS    has the checksum of every other file but the chunks (chunks.h), in the format of sha256sum(1).
 *   backup.json   says when the backup began, how much it contains, and what it may lack.
 *
 * The server's backups before version 0.3.0 have neither file. A backup of the Python package of version 0.4.0 has
 * python-backup.json instead, which also replaces the file "node".
 *
 * A function with a reporter returns 0, or reports an error and returns its code. */
#ifndef CAKE_DATADIR_MANIFEST_H
#define CAKE_DATADIR_MANIFEST_H

#include <datacake/storage.h>

#include "datadir/datadir.h"
#include "datadir/reporter.h"

#define CAKE__MANIFEST_CHECKSUMS "SHA256SUMS"
#define CAKE__MANIFEST_INFO      "backup.json"
#define CAKE__MANIFEST_PYTHON    "python-backup.json"

#define CAKE__MANIFEST_ADVICE "the backup is damaged or incomplete, so use another backup"

#define CAKE__BACKUP_NAME_MAX    48u
#define CAKE__BACKUP_PATH_MAX    (CAKE__DATADIR_PATH_MAX + 2 * CAKE__BACKUP_NAME_MAX)
#define CAKE__BACKUP_FILES_MAX   (4 * CAKE_STORAGE_LANES_MAX + 4)
#define CAKE__BACKUP_WARNING_MAX 1024u

/* This struct describes a backup. It contains no pointers, so one process can send it to another. */
typedef struct cake__backup_info {
    unsigned node_id;
    /* The snapshot began at this time, in the format of RFC 3339. The string is empty if the time is unknown. */
    char created[32];
    /* These members count the keyspaces and the live documents of the store. */
    uint64_t keyspaces, documents;
    /* The backup has Raft groups. They include the consistent databases unless has_only_programs is true. */
    bool has_consistent_dbs, has_only_programs;
    /* The backup has the snapshots of this many groups of programs. */
    uint64_t program_groups;
    /* A restore has left out the keys of these sharded databases. */
    uint32_t deferred_dbs;
    /* An operator had chosen this number of voters, unless it is 0, and had paused the moves. The restore of a new
     * cluster reads and discards both choices. */
    unsigned chosen_voters;
    bool was_paused;
    /* The registers are those of a node that was no voter, so the groups of the cluster are unknown. */
    bool lacks_registers;
    /* The manifest is that of Python 0.4.0, and has the checksums of a database with chunks (chunks.h). */
    bool has_python_chunks;
    /* The cluster has sharded keyspaces. The two counts and the stream ID come from the chunks (chunks.h), and not from
     * backup.json. */
    bool is_sharded;
    uint64_t sharded_keyspaces, sharded_records, stream;
    /* The data of all shards has this size in memory. The member is 0 without shards, and backup.json omits it. */
    uint64_t shard_bytes;
    /* Each line of this text names something that the backup may lack. Every line ends with a newline. */
    char warnings[CAKE__BACKUP_WARNING_MAX];
    /* After an upload, the archive has this file name. */
    char archive[128];
} cake__backup_info_t;

/* This struct lists the files of a backup by their relative paths. SHA256SUMS is first, so that any part of an archive
 * shows what is missing. The file "node" is last, so that no version of Datacake restores an incomplete archive. */
typedef struct cake__backup_files {
    size_t count;
    char names[CAKE__BACKUP_FILES_MAX][CAKE__BACKUP_NAME_MAX];
} cake__backup_files_t;

/* Returns true if a backup can have a file with this relative path. Such a path never leaves its directory. */
CAKE_API bool cake__manifest_is_valid_name(const char *name);

/* Returns true if a backup can have an entry with this name at its top, perhaps with the suffix of a temporary file. */
bool cake__manifest_is_entry(const char *name);

/* Lists the files of the backup in dir, without lock files. Returns false and sets errno if that fails. */
CAKE_API bool cake__manifest_list_files(const char *dir, cake__backup_files_t *files);

/* Removes every file and subdirectory that a backup can have from dir. */
void cake__manifest_remove_files(const char *dir);

/* Returns true if dir has at least one of the files above. */
bool cake__manifest_exists(const char *dir);

/* Reads whose data a backup or a data directory has. Returns 0, CAKE_EVERSION, CAKE_ENOMEM, or an error of
 * cake__datadir_read_owner. */
int cake__manifest_read_owner(const char *dir, cake__datadir_owner_t *owner);

/* Sets info->created to the current time. */
void cake__manifest_set_time(cake__backup_info_t *info);

/* Writes both files durably. The other files must not change afterwards. */
int cake__manifest_write(const cake__reporter_t *reporter, const char *dir, const cake__backup_info_t *info);

/* Checks that the files of dir are exactly those in SHA256SUMS and match their checksums, and then reads backup.json.
 * An error message ends with the advice. */
int cake__manifest_check(const cake__reporter_t *reporter, const char *dir, const char *advice,
                         cake__backup_info_t *info);

#endif
