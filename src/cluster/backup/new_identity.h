/* new_identity.h gives restored data the identity of a new cluster. */
#ifndef CAKE_CLUSTER_BACKUP_NEW_IDENTITY_H
#define CAKE_CLUSTER_BACKUP_NEW_IDENTITY_H

#include <datacake/storage.h>

/* Writes a new UUID, which refuses the original cluster, to storage backends that no node has open. Each backend may
 * be NULL. After an error the backends may differ, and the call must be repeated. The function blocks. */
int cake__identity_restore(cake_storage_t *store, cake_storage_t *registers, cake_storage_t *wal, uint64_t unix_ms,
                           uint64_t random);

#endif
