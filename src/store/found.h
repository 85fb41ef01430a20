/* found.h turns the copy of a store into the only replica of a new cluster. The functions block, and no node may have
 * opened the storage backend. */
#ifndef CAKE_STORE_FOUND_H
#define CAKE_STORE_FOUND_H

#include <datacake/storage.h>

/* A restore gives CAKE_JOINED_META this value in the storage backends of the registers and of the groups' log. */
#define CAKE__JOINED_FOUNDER "\3"

/* A store that has begun to join has this meta (replicas/registry.c). */
#define CAKE__CLAIM_META "base.claim"

/* The store keeps its plan (sharding/plan.h) in this meta. */
#define CAKE__PLAN_META "plan"

/* Returns 0 if the stored cluster has sharded keyspaces, CAKE_ENOTFOUND if it has none, or an error. */
int cake__store_find_plan(cake_storage_t *storage);
/* Returns 0 if the backend contains a store, CAKE_ENOTFOUND if it does not, or the backend's error. */
int cake__store_check_stored(cake_storage_t *storage);
/* Erases all knowledge of the old cluster, and marks the store as joined. Sharded keyspaces then wait for the
 * chunks with this stream ID, or for any chunks if the ID is 0. Returns 0, CAKE_ECORRUPT, CAKE_EVERSION or the
 * backend's error. */
int cake__store_found(cake_storage_t *storage, uint64_t stream);

#endif
