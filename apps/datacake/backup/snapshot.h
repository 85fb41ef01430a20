/* snapshot.h copies a data directory or a backup, and checks the copy. A node may be running in the directory. Backups,
 * restores and verifications all use this one copy.
 *
 * Each lane of each database is copied in one read transaction, and is compacted. The copy has no generation, so a
 * restored node takes its next generation from the clock. The copy has no file "place" either (place.h), so its
 * registers and its Raft log do not vote.
 *
 * Each function returns 0, or prints an error and returns the exit status. */
#ifndef DATACAKE_APP_BACKUP_SNAPSHOT_H
#define DATACAKE_APP_BACKUP_SNAPSHOT_H

#include "backup/draft.h"

/* The error about a node that has only some shards begins with this text. */
#define SNAPSHOT_IS_SHARDED "the cluster has sharded databases"

/* Checks that draft->from is a data directory or a backup, and reads whose data it is. */
int snapshot_read_owner(const draft_t *draft, datadir_owner_t *owner);

/* Copies draft->from into draft->path, and sets the node ID and the counts in *info. */
int snapshot_copy(const draft_t *draft, backup_info_t *info);

/* Turns the finished copy in draft->path into the data directory of a new cluster with one node. */
int snapshot_found_cluster(const draft_t *draft, const backup_info_t *info);

#endif
