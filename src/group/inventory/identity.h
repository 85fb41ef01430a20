/* identity.h records the cluster's identity (node/identity.h) in the storage of the write-ahead log. The identity is a
 * row of its own keyspace, because version 0.3.0 refuses a storage with an unknown meta. */
#ifndef CAKE_GROUP_INVENTORY_IDENTITY_H
#define CAKE_GROUP_INVENTORY_IDENTITY_H

#include "group/group.h"
#include "node/identity.h"

/* All three functions block. The first one returns CAKE_ENOTFOUND if the storage has no identity. */
int cake__wal_read_identity(cake_storage_t *storage, cake__identity_t *out);
int cake__wal_write_identity(cake_storage_t *storage, cake_slice_t encoded);
/* Checks the storage of groups that are being opened, after their recovery. */
int cake__groups_load_identity(cake_groups_t *groups);

/* Records the cluster's first client write, ahead of the row of the log that holds this write. */
void cake__groups_note_writes(cake_groups_t *groups);

#endif
