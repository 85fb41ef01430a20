/* expiry.h: documents that have a deadline.
 *
 * The deadline stands before the value: in storages (base/deadline.h), on the wire, and in memory. To change it is to
 * write the document again, in the place of its version (crdt/extension.h). When it comes, each node by itself takes
 * the record for a tombstone, under its own dot and stamp: nothing is written, and nothing sent. From then on it is
 * dropped as any other (purge.h). Until a node gets there, its reads hide the document. */
#ifndef CAKE_STORE_EXPIRY_H
#define CAKE_STORE_EXPIRY_H

#include "store/documents/task.h"
#include "store/store.h"

/* When the document of an id may be over: if it still has this stamp by then. Or the collection that it is the lease
 * of (lease.h). */
typedef struct cake__deadline {
    uint64_t at; /* twice the time in Unix ms, and 1 for a lease; 0: its keyspace was dropped */
    cake_hlc_t hlc;
    cake__held_t *keyspace;
    cake_id_t id;
} cake__deadline_t;

/* Of a store. Invariant: a heap, the earliest deadline first. */
typedef struct cake__expiry {
    cake__deadline_t *deadlines;
    size_t count, capacity;
    size_t reserved;    /* places for batches under way */
    size_t looked_at;   /* up to here, for those that are not needed any more */
    uint32_t keys_read; /* under way, for watches */
    cake_timer_t timer;
    uint64_t last_ms; /* of the deadlines that were over; atomic */
} cake__expiry_t;

/* ---- values: any thread ---- */
uint64_t cake__value_expires_ms(const cake__value_t *value); /* 0: it has no deadline */
cake_slice_t cake__value_plain(const cake__value_t *value);
cake_doc_t *cake__value_doc(const cake_alloc_t *alloc, const cake_record_t *record, const cake__value_t *value);
/* By the time of day. What was over stays so if the clock is put back by up to a second. If it was more wrong, what it
 * has ended may be read until its tombstone is dropped. */
bool cake__is_over(const cake_store_t *store, uint64_t expires_ms);
/* Returns the time up to which expiry times are over. */
uint64_t cake__expiry_now_ms(const cake_store_t *store);
/* Works like cake__is_over, as of an earlier result of cake__expiry_now_ms. The value 0 stands for the current time. */
static inline bool cake__was_over(const cake_store_t *store, uint64_t expires_ms, uint64_t as_of_ms)
{
    return (as_of_ms == 0 || expires_ms <= as_of_ms) && cake__is_over(store, expires_ms);
}
/* Returns the latest expiry time that has been found to be over, or 0. */
static inline uint64_t cake__expiry_last_ms(const cake_store_t *store)
{
    return __atomic_load_n(&store->expiry->last_ms, __ATOMIC_RELAXED);
}

/* Before a write: its stamps are not before what is over here, or the end of its collection would take it. */
void cake__expiry_advance_clock(const cake_store_t *store);

/* ---- the queue: loop thread ---- */
void cake__expiry_start(cake_store_t *store);
/* Moves the next tick forward, because work is left that did not fit into one turn of the event loop. */
void cake__expiry_run_soon(cake_store_t *store);
/* Returns whether the key of this expired document is being read for a watch. Its row must not be erased until then. */
bool cake__expiry_is_reading_key(struct cake__held *keyspace, const cake_id_t *id);
/* Returns whether such a read may concern a document that a drop, or one of the first `sweeps` sweeps, has deleted. */
bool cake__expiry_is_reading_deleted_key(const struct cake__held *keyspace, uint64_t sweeps);
/* Returns whether a final expiry has been due for this long, and has not been applied yet. */
bool cake__expiry_lags(const cake_store_t *store, uint64_t lag_ms);
void cake__expiry_settle(cake_store_t *store); /* makes tombstones of what is over, if that may be dropped now */
/* Whether the document is over, and no tombstone yet. Quick after cake__expiry_settle. */
bool cake__expiry_hides(const cake__held_t *keyspace, const cake_record_t *record);
/* What the lease says (Unix ms), if that is over and it is still in the queue. Else 0. */
uint64_t cake__expiry_of_lease(const cake__held_t *keyspace, const cake_record_t *lease);
/* Keeps places for the documents of a batch, and gives them back. CAKE_ENOMEM */
int cake__expiry_reserve(cake_store_t *store, size_t count);
void cake__expiry_release(cake_store_t *store, size_t count);
/* The write has taken effect, and has a deadline; there is a place for it. */
void cake__expiry_add(cake__held_t *keyspace, const cake_write_t *write);
/* Before the loop knows the store: puts the records into the set, too. The documents of these ids have a head. */
int cake__expiry_load(cake__held_t *keyspace, const cake_id_t *ids, size_t count);
void cake__expiry_free(cake_store_t *store);
/* The record was taken by a drop of its keyspace (clearing.h), and is a tombstone now. */
void cake__expiry_cleared(void *keyspace, const cake_record_t *record);
/* The same by a wipe (wipe.h). */
void cake__expiry_wiped(cake__held_t *keyspace, const cake_record_t *record, cake_slice_t key);
/* False: many keys are being read for watches. */
bool cake__expiry_has_room(const cake_store_t *store);

#endif
