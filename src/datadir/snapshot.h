/* snapshot.h copies a data directory or a backup, and checks the copy. A node may be running in the directory.
 *
 * The copy has no generation, so a restored node takes its next generation from the clock. The copy has no file "place"
 * either (place.h), so its registers and its Raft log do not vote.
 *
 * Each function returns 0, or reports an error and returns its code. */
#ifndef CAKE_DATADIR_SNAPSHOT_H
#define CAKE_DATADIR_SNAPSHOT_H

#include "datadir/draft.h"

/* The error about a node that has only some shards begins with this text. */
#define CAKE__SNAPSHOT_IS_SHARDED "the cluster has sharded databases"
/* The error about damaged documents in the store of a node ends with this text. */
#define CAKE__SNAPSHOT_NEEDS_REPAIR "; to repair the documents from the other replicas, run datacake verify"

/* Checks that draft->from is a data directory or a backup, and reads whose data it is. */
int cake__snapshot_read_owner(const cake__draft_t *draft, cake__datadir_owner_t *owner);

/* Copies draft->from into draft->path, and sets the node ID and the counts in *info. Each lane of each database is
 * copied in one read transaction, and is compacted. */
int cake__snapshot_copy(const cake__draft_t *draft, cake__backup_info_t *info);

/* Works like cake__snapshot_copy for a backup whose checksums have been verified. The function copies the files byte
 * for byte, and opens only the copies. The backup may therefore be read-only. */
int cake__snapshot_restore(const cake__draft_t *draft, cake__backup_info_t *info);

/* Checks the databases that the caller has put into draft->path, and adds the owner and the list of consistent
 * databases of draft->from. Sets the node ID and the counts in *info. */
int cake__snapshot_finish(const cake__draft_t *draft, const cake__datadir_owner_t *owner, cake__backup_info_t *info);

/* The registers of a cluster list all its Raft groups. Calls on_group for each listed group of which the new backup in
 * draft->path has no replica, and counts the other groups in *info. */
int cake__snapshot_find_omitted_groups(const cake__draft_t *draft, const cake__datadir_owner_t *owner,
                                       cake__backup_info_t *info, void (*on_group)(const char *name, void *arg),
                                       void *arg);

/* Removes the keys of the sharded databases and keyspaces from the finished copy in draft->path, and sets
 * info->deferred_dbs. The files keep their size, so the caller compacts them with cake__snapshot_copy. */
int cake__snapshot_defer_shards(const cake__draft_t *draft, cake__backup_info_t *info);

/* Turns the finished copy in draft->path into the data directory of a new cluster with one node. */
int cake__snapshot_found_cluster(const cake__draft_t *draft, cake__backup_info_t *info);

#endif
