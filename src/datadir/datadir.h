/* datadir.h: a node's directory. It knows which node it belongs to, counts the node's starts, and is used by one
 * process at a time.
 *
 *   DIR/lock         held by flock() while a process runs; the process id is in it
 *   DIR/node         "node-id 1", "cluster-id datacake", "storage sqlite": whose data this is, fixed by the first start
 *   DIR/generation   a number that grows with each start: it tells a restarted node from its earlier run; written in
 *                    place
 *   DIR/store/       the storage
 *   DIR/restored-store/
 *                    the store of a restore, until a start with a custom backend has succeeded
 *   DIR/loaded       an empty file, which says that the custom backend has received all rows of that store
 *   DIR/registers/   that of the registers, and the file that tells it from a copy (place.h)
 *   DIR/wal/         the write-ahead log of the Raft groups, with its own file "place"
 *   DIR/snapshots/   the snapshots of those groups
 *   DIR/consistent   the numbers of the Redis databases that this node has served as consistent, one per line
 *   DIR/strong       the numbers of the Redis databases whose keys are in mode strong (conversion/record.h)
 *   DIR/programs     an empty file, which says that a restore has brought the groups of programs to this server
 *   DIR/seeds        the addresses that `datacake redis --join` has named, one per line
 *   DIR/settings     the node's copy of the cluster settings (settings_file.h)
 *   DIR/diverged/    up to three backups of a replica of those databases that differed from the other replicas
 *   DIR/unfinished   only in copies that are being made or were cut short (draft.h): no node starts there
 *   DIR/backup-ID.tmp/
 *                    the staging directory, which exists while the node takes the snapshot for a network backup
 *   DIR/staging/     an optional link to another disk, which then holds the staging directory */
#ifndef CAKE_DATADIR_DATADIR_H
#define CAKE_DATADIR_DATADIR_H

#include "disk/dir.h"

#include <stdbool.h>
#include <stdint.h>

#include <datacake/base.h>

#define CAKE__DATADIR_PATH_MAX   4096
#define CAKE__DATADIR_UNFINISHED "unfinished"
/* The Python package of version 0.4.0 gave the marker this name. */
#define CAKE__DATADIR_PYTHON_UNFINISHED "datacake-unfinished"
#define CAKE__DATADIR_PROGRAMS          "programs"
#define CAKE__DATADIR_WAL               "wal"
#define CAKE__DATADIR_SNAPSHOTS         "snapshots"
#define CAKE__DATADIR_CONSISTENT        "consistent"
#define CAKE__DATADIR_SEEDS             "seeds"
#define CAKE__DATADIR_STRONG            "strong"
#define CAKE__DATADIR_DIVERGED          "diverged"
#define CAKE__DATADIR_RESTORED_STORE    "restored-store"
#define CAKE__DATADIR_LOADED            "loaded"
#define CAKE__DATADIR_STAGING           "staging"
#define CAKE__DATADIR_STAGING_MAX       (CAKE__DATADIR_PATH_MAX + 32)
#define CAKE__DATADIR_DRAFT_SUFFIX      ".new"
#define CAKE__DATADIR_PARTS_SUFFIX      ".parts"

/* The data directory records this name of a backend if the program opens the backend of the store. */
#define CAKE__CUSTOM_BACKEND "custom"

typedef struct cake__datadir_owner {
    unsigned node_id;
    char cluster[256], storage[32];
} cake__datadir_owner_t;

/* Error messages call the settings by these names: the server's flags, or plain words for a program. */
typedef struct cake__setting_names {
    const char *path, *node_id, *cluster_id, *storage, *restore;
} cake__setting_names_t;

typedef struct cake__datadir {
    const cake__setting_names_t *names;
    char path[CAKE__DATADIR_PATH_MAX];
    char store_path[CAKE__DATADIR_PATH_MAX + 8], registers_path[CAKE__DATADIR_PATH_MAX + 16];
    char diverged_path[CAKE__DATADIR_PATH_MAX + 16];
    int lock; /* -1: not held */
    uint64_t generation;
    cake__datadir_owner_t owner;
    bool is_unowned;                            /* there is no file "node" yet */
    char message[CAKE__DATADIR_PATH_MAX + 256]; /* why opening failed */
} cake__datadir_t;

/* Makes the directory if there is none, and raises the generation durably. CAKE_EIO, CAKE_EBUSY (another process uses
 * it), CAKE_ECONFLICT (it belongs to another node or cluster, or is half a copy), CAKE_ECORRUPT. Call
 * cake__datadir_close in any case. */
int cake__datadir_open(cake__datadir_t *datadir, const cake__setting_names_t *names, const char *path, uint16_t node_id,
                       const char *cluster_id, const char *storage);
/* Reports the errors that cake__datadir_open would find, but writes nothing and ignores the lock. */
int cake__datadir_check(cake__datadir_t *datadir, const cake__setting_names_t *names, const char *path,
                        uint16_t node_id, const char *cluster_id, const char *storage);
/* Writes whose it is, if that is not there. Call it when the storage has agreed: it may know another node. CAKE_ENOSPC,
 * CAKE_EIO */
int cake__datadir_own(cake__datadir_t *datadir);
/* Or has them already. Their first files must not take the room that the store keeps for deletes. */
bool cake__datadir_has_room_for_registers(const cake__datadir_t *datadir);
void cake__datadir_close(cake__datadir_t *datadir);

/* Backups and restores use these functions on directories that are not open. After CAKE_EIO, errno has the cause. */
int cake__datadir_read_owner(const char *dir,
                             cake__datadir_owner_t *owner); /* CAKE_ENOTFOUND, CAKE_ECORRUPT, CAKE_EIO */
int cake__datadir_write_owner(const char *dir, const cake__datadir_owner_t *owner); /* CAKE_ENOSPC, CAKE_EIO */
bool cake__datadir_is_in_use(const char *dir); /* by a process that holds its lock */

/* Returns true if dir has an entry with this name. */
CAKE_API bool cake__datadir_has(const char *dir, const char *name);
/* Returns true if dir contains a copy that is being written or was interrupted. */
bool cake__datadir_is_unfinished(const char *dir);

/* Creates the missing parents of path, which is unchanged afterward. After a failure, the creation of path fails. */
void cake__datadir_make_parents(char *path);

/* Reads the file "consistent" or "strong", and sets bit N of *dbs for database N. A missing file lists no database.
 * Returns 0, CAKE_ECORRUPT or CAKE_EIO. */
int cake__datadir_read_dbs(const char *dir, const char *name, uint32_t *dbs);
/* Replaces that file durably. Returns 0, CAKE_ENOSPC or CAKE_EIO. */
int cake__datadir_write_dbs(const char *dir, const char *name, uint32_t dbs);

static inline int cake__datadir_read_consistent(const char *dir, uint32_t *dbs)
{
    return cake__datadir_read_dbs(dir, CAKE__DATADIR_CONSISTENT, dbs);
}

static inline int cake__datadir_write_consistent(const char *dir, uint32_t dbs)
{
    return cake__datadir_write_dbs(dir, CAKE__DATADIR_CONSISTENT, dbs);
}

/* Replaces a file in dir atomically and durably. Returns 0, or CAKE_ENOSPC or CAKE_EIO with errno. */
int cake__datadir_write_file(const char *dir, const char *name, const char *text);
/* Removes a file, or a directory with its contents, as far as possible. Symbolic links are not followed. */
void cake__datadir_remove_tree(const char *path);

/* Returns the path of the node's staging directory. */
CAKE_API void cake__datadir_find_staging(const char *dir, unsigned node_id, char path[CAKE__DATADIR_STAGING_MAX]);
/* Removes the staging directory, its draft and its parts. cake__datadir_open does the same, because a crash can leave
 * them. */
CAKE_API void cake__datadir_remove_staging(const char *dir, unsigned node_id);

#endif
