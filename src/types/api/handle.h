/* handle.h: the data types (counters, maps, sets, sorted sets and lists), and the handle of <datacake/types.h>.
 *
 *      encoding/   the formats of records and the merge rule of counters; no store and no clock
 *      engine/     the operations of all types, on a transaction; the Redis port and api/ both call them
 *      api/        the public C functions, which also serve HTTP and Python
 *
 * docs/internals/types.md explains the design. A public function takes one of three paths:
 *
 *      a read                     runs in a read-only transaction on the caller's thread (elements.c, listing.c)
 *      a write that has to read   waits in the handle's queue for a transaction (queue.h)
 *      any other write            goes to the store directly (collection.c)
 *
 * In a sharded keyspace, all three run in the queue of a voter (forwarding.h). */
#ifndef CAKE_TYPES_HANDLE_H
#define CAKE_TYPES_HANDLE_H

#include "base/callers.h"
#include "store/sharding/shards.h"
#include "types/api/queue.h"
#include "types/engine/parts.h"

#include <datacake/types.h>

/* The handle is a node extension, so that it closes before the store does, and after its calls have finished. */
struct cake_types {
    cake_store_t *store;
    const cake_alloc_t *alloc;
    cake_consistency_t read_level; /* A read barrier precedes every read, unless the level is CAKE_NONE. */
    cake__db_t db;
    cake__queue_t queue;
    cake_watch_t *watch;
    cake__callers_t callers; /* This counts the calls in progress. */
    bool has_leases;         /* A counter or collection of the keyspace may have a TTL. Access is atomic. */
    cake_timer_t timer;      /* While the handle closes, this timer checks for remaining calls. */
    cake_event_fn closed;    /* This is NULL while the handle is open. */
    void *closed_arg;
    char name[32];       /* This is the name of the node extension. */
    bool is_shard;       /* The handle is no node extension, but belongs to the service of a voter (service.h). */
    uint64_t generation; /* The handle was opened for this copy of its shard. */
};

/* Returns NULL unless the keyspace is sharded, which it may become while the handle is open. */
static inline cake__sharded_t *cake__types_sharded(const cake_types_t *types)
{
    return cake__sharded_find(types->store, types->db.name);
}

/* Opens the handle of a shard. Its owner frees it when its queue is idle. */
int cake__types_open_shard(cake__store_shard_t *shard, cake_types_t **out);
void cake__types_free(cake_types_t *types);

/* Returns CAKE__KEY_NONE for an invalid type. */
cake__key_kind_t cake__key_kind_of(cake_kind_t kind);

/* Starts a read-only transaction on the caller's thread. Returns 0, CAKE_ECLOSED or the error of the read barrier. */
int cake__types_begin_read(cake_types_t *types, cake__txn_t *txn);
/* Ends that transaction. Returns its error if it has one, and otherwise `err`. */
int cake__types_end_read(cake_types_t *types, cake__txn_t *txn, int err);

/* In a Redis database, a key has one type. Returns false, and fails the call, if the key has another type. */
bool cake__call_fits_key(cake__call_t *call, cake__txn_t *txn);

/* ---- elements.c ---------------------------------------------------------------------------------------------------*/

/* Appends a name that the application has passed to the prefix of a collection. Returns 0, CAKE_EINVAL or
 * CAKE_ENOMEM. */
int cake__record_of_name(cake__record_key_t *prefix, cake_slice_t name);
/* Returns whether the name and the stored value can belong to an element. Otherwise, the record is a document of the
 * application whose key only looks like that of an element. */
bool cake__element_is_valid(cake__key_kind_t kind, cake_slice_t name, cake_slice_t value);
/* These functions work like cake_map_get and cake_map_scan for any collection. `out` may be NULL. */
int cake__collection_get(cake_types_t *types, cake__key_kind_t kind, cake_key_t key, cake_key_t name, cake_doc_t **out);
int cake__collection_scan(cake_types_t *types, cake__key_kind_t kind, cake_key_t key, const cake_scan_t *names,
                          cake_doc_fn fn, void *arg);
/* Returns whether the collection has an element that a scan reports. */
bool cake__collection_exists(cake__parts_t *parts);
/* Creates a document for the application. expires_ms may be 0. Returns NULL if there is no memory. */
cake_doc_t *cake__doc_make(const cake_alloc_t *alloc, cake_slice_t key, cake_slice_t value, cake_hlc_t timestamp,
                           cake_dot_t dot, uint64_t expires_ms);

#endif
