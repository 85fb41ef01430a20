/* snapshot.h copies a data directory or a backup, and checks the copy. A node may be running in the directory.
 *
 * Each lane of each database is copied in one read transaction, and is compacted. The copy has no generation, so a
 * restored node takes its next generation from the clock. The copy has no file "place" either (place.h), so its
 * registers and its Raft log do not vote.
 *
 * Each function returns 0, or reports an error and returns its code. */
#ifndef CAKE_DATADIR_SNAPSHOT_H
#define CAKE_DATADIR_SNAPSHOT_H

#include "datadir/draft.h"

/* The error about a node that has only some shards begins with this text. */
#define CAKE__SNAPSHOT_IS_SHARDED "the cluster has sharded databases"

/* Checks that draft->from is a data directory or a backup, and reads whose data it is. */
int cake__snapshot_read_owner(const cake__draft_t *draft, cake__datadir_owner_t *owner);

/* Copies draft->from into draft->path, and sets the node ID and the counts in *info. */
int cake__snapshot_copy(const cake__draft_t *draft, cake__backup_info_t *info);

/* Copies the databases of a backup whose checksums have been verified, byte for byte. Unlike cake__snapshot_copy, this
 * function opens no database, so it creates no lock file in the backup, and can be canceled at any time. */
int cake__snapshot_clone(const cake__draft_t *draft);

/* Checks the databases in draft->path, and sets the counts in *info. */
int cake__snapshot_check(const cake__draft_t *draft, const cake__datadir_owner_t *owner, cake__backup_info_t *info);

/* Turns the finished copy in draft->path into the data directory of a new cluster with one node. */
int cake__snapshot_found_cluster(const cake__draft_t *draft, const cake__backup_info_t *info);

#endif
