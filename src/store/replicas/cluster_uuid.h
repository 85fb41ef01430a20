/* cluster_uuid.h records the cluster's identity (node/identity.h) in a meta of the store. Earlier versions ignore that
 * meta. */
#ifndef CAKE_STORE_CLUSTER_UUID_H
#define CAKE_STORE_CLUSTER_UUID_H

#include "node/identity.h"
#include "store/store.h"

/* Reads the meta of any storage backend. Returns 0, CAKE_ENOTFOUND, or another error. The function blocks. */
int cake__identity_read_meta(cake_storage_t *storage, cake__identity_t *out);
/* Checks the storage of a store that is being opened. The function blocks. */
int cake__store_load_identity(cake_store_t *store);

#endif
