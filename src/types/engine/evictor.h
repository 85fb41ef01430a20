/* evictor.h: room in a storage in memory that has a limit. Keys of caches go that no node has used lately.
 *
 *      above 90%   a round: take up to 1,000 keys from where the hand is ─▶ ask the others ─▶ delete what none has used
 *      above 97%   a step that writes to a cache deletes strings and small collections that this node has not
 *                  used, and asks nobody
 *
 * "Lately" is in this period or the last one, each a bit for the hash of a key. A period ends when an eighth of the
 * limit was written, or the hand has gone round in vain.
 *
 * A key is deleted, not given a deadline that has passed: that would keep its value until all replicas know of it. So a
 * write that another node makes at the same moment may go with it, as any key of a cache may.
 *
 * All of it runs on the loop, as steps do with this storage. */
#ifndef CAKE_TYPES_EVICTOR_H
#define CAKE_TYPES_EVICTOR_H

#include "types/engine/db.h"

typedef struct cake__evictor cake__evictor_t;

/* Sets `evictor` in each of the caches, which stay until it has ended. *out NULL: the storage has no limit, or there is
 * no cache. CAKE_ENOMEM */
int cake__evictor_start(cake_store_t *store, cake__db_t *const *caches, size_t count, cake__evictor_t **out);
void cake__evictor_stop(cake__evictor_t *evictor, cake_event_fn ended, void *arg); /* frees it; `ended` comes later */
uint64_t cake__evictor_count(const cake__evictor_t *evictor);                      /* keys so far; NULL allowed */

/* After the last command of a step, whatever its database is. */
void cake__evictor_make_room(cake__txn_t *txn);

/* ---- for this room; db has an evictor ---- */
void cake__evictor_used(const cake__db_t *db, cake_slice_t key);
void cake__evictor_written(const cake__db_t *db, cake_slice_t key, size_t bytes); /* by any node */

#endif
