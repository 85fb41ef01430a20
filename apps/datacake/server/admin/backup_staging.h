/* backup_staging.h makes the snapshot for a network backup, by running `datacake backup --data-dir` as a child process.
 *
 * A separate process can be stopped at any moment, keeps its memory and its crashes away from the node, and is the only
 * way to use cake_lmdb_copy on an open database. The child writes to the staging directory (datadir.h). The node then
 * opens the files and removes the directory, so the kernel frees the space however the transfer ends. */
#ifndef DATACAKE_APP_SERVER_ADMIN_BACKUP_STAGING_H
#define DATACAKE_APP_SERVER_ADMIN_BACKUP_STAGING_H

#include <datacake/cluster.h>

#include "backup/tar.h"

/* The node passes its process ID, the directory of the fetched parts and the warnings for backup.json to the child in
 * these environment variables. */
#define STAGING_PARTS_VARIABLE    "DATACAKE_BACKUP_PARTS"
#define STAGING_PARENT_VARIABLE   "DATACAKE_BACKUP_PARENT"
#define STAGING_WARNINGS_VARIABLE "DATACAKE_BACKUP_WARNINGS"

#define STAGING_MESSAGE_MAX 1200u

typedef struct staging {
    const char *data_dir;
    unsigned node_id;
    /* These lines become the warnings of the backup. */
    const char *warnings;
    /* This function is called many times per second, also by the event loop thread, so it must not block. If it
     * returns true, the backup is abandoned. */
    bool (*is_canceled)(void *arg);
    void *arg;
    /* After CAKE_ENOSPC or CAKE_EIO, this line says what has failed and what to do. */
    char message[STAGING_MESSAGE_MAX];
    /* This is the outcome of the latest fetch. */
    cake_cluster_outcome_t fetch;
} staging_t;

/* Returns whether this many more bytes would leave too little space on the disk of the staging directory. */
bool staging_lacks_room(const char *staging_dir, uint64_t bytes);
/* Sets the message about that lack, and returns CAKE_ENOSPC. */
int staging_report_no_room(staging_t *staging);

/* Fetches the registers or the consistent databases from the cluster, so that the snapshot takes them instead of the
 * node's own files. part is a flag of cake_backup. The call blocks. Returns 0 or an error of cake_backup. */
int staging_fetch_part(staging_t *staging, cake_node_t *node, unsigned part, bool is_lmdb);
/* Returns whether a fetched part has this directory. */
bool staging_has_part(const staging_t *staging, const char *name);

/* Takes a snapshot, and opens it as an archive. The call blocks, and the caller then removes the staging directory.
 * Returns 0, CAKE_ECLOSED if the snapshot was canceled, CAKE_ENOSPC or CAKE_EIO. */
int staging_take_snapshot(staging_t *staging, tar_packer_t **archive);

#endif
