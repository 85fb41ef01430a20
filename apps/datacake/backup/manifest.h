/* manifest.h describes the files of a backup. A backup is a copy of a data directory (datadir.h) with two more files:
 *
 *   SHA256SUMS    has the checksum of every other file but the chunks (chunks.h), in the format of sha256sum(1).
 *   backup.json   says when the backup began, how much it contains, and what it may lack.
 *
 * Backups of earlier versions have neither file. Each function that returns an int returns 0, or prints an error and
 * returns the exit status. */
#ifndef DATACAKE_APP_BACKUP_MANIFEST_H
#define DATACAKE_APP_BACKUP_MANIFEST_H

#include <datacake/storage.h>

#include "backup/location.h"
#include "datadir/datadir.h"

#define MANIFEST_CHECKSUMS "SHA256SUMS"
#define MANIFEST_INFO      "backup.json"

#define BACKUP_NAME_MAX    48u
#define BACKUP_PATH_MAX    (DATADIR_PATH_MAX + 2 * BACKUP_NAME_MAX)
#define BACKUP_FILES_MAX   (4 * CAKE_STORAGE_LANES_MAX + 4)
#define BACKUP_WARNING_MAX 1024u

/* This struct describes a backup. It contains no pointers, so one process can send it to another. */
typedef struct backup_info {
    unsigned node_id;
    /* The snapshot began at this time, in the format of RFC 3339. The string is empty if the time is unknown. */
    char created[32];
    /* These members count the keyspaces and the live documents of the store. */
    uint64_t keyspaces, documents;
    bool has_consistent_dbs;
    /* The cluster has sharded keyspaces. The two counts come from the chunks (chunks.h), and not from backup.json. */
    bool is_sharded;
    uint64_t sharded_keyspaces, sharded_records;
    /* The data of all shards has this size in memory. The member is 0 without shards, and backup.json omits it. */
    uint64_t shard_bytes;
    /* Each line of this text names something that the backup may lack. Every line ends with a newline. */
    char warnings[BACKUP_WARNING_MAX];
    /* After an upload, the archive has this file name. */
    char archive[LOCATION_NAME_MAX];
} backup_info_t;

/* This struct lists the files of a backup by their relative paths. SHA256SUMS is first, so that any part of an archive
 * shows what is missing. The file "node" is last, so that no version of Datacake restores an incomplete archive. */
typedef struct backup_files {
    size_t count;
    char names[BACKUP_FILES_MAX][BACKUP_NAME_MAX];
} backup_files_t;

/* Returns true if a backup can have a file with this relative path. Such a path never leaves its directory. */
bool manifest_is_valid_name(const char *name);

/* Lists the files of the backup in dir, without lock files. Returns false and sets errno if that fails. */
bool manifest_list_files(const char *dir, backup_files_t *files);

/* Removes every file and subdirectory that a backup can have from dir. */
void manifest_remove_files(const char *dir);

/* Returns true if dir has at least one of the two files above. */
bool manifest_exists(const char *dir);

/* Writes both files durably. The other files must not change afterwards. */
int manifest_write(const args_t *args, const char *dir, const backup_info_t *info);

/* Checks that the files of dir are exactly those in SHA256SUMS and match their checksums, and then reads backup.json.
 * An error message ends with the advice. */
int manifest_check(const args_t *args, const char *dir, const char *advice, backup_info_t *info);

#endif
