/* scan.h scans a sharded keyspace by merging pages from all its shards. */
#ifndef CAKE_STORE_SHARDING_SCAN_H
#define CAKE_STORE_SHARDING_SCAN_H

#include "store/sharding/forward.h"

/* Works like cake_store_scan_at on a thread that has entered the store. If a shard fails, `why` names it and the cause.
 * Otherwise, `why` does not change. */
int cake__scan_sharded(cake__sharded_t *keyspace, const cake_scan_t *range, cake_consistency_t level, cake_doc_fn fn,
                       void *arg, char why[CAKE__SHARD_TEXT_MAX]);

/* Works like cake__scan_sharded, but reads only the local copies of the shards in this set (base/bits.h). */
int cake__scan_local(cake__sharded_t *keyspace, const uint64_t *shards, const cake_scan_t *range, cake_doc_fn fn,
                     void *arg, char why[CAKE__SHARD_TEXT_MAX]);

void cake__serve_scan(cake__forwarded_t *request, void *arg);

#endif
