/* frontend.h: what a server for another protocol needs from the store, in addition to <datacake/store.h>. The Redis
 * port includes no header of the store's modules, and scripts/tidy checks that. */
#ifndef CAKE_STORE_FRONTEND_H
#define CAKE_STORE_FRONTEND_H

#include "store/store.h"

/* ---- reading ------------------------------------------------------------------------------------------------------*/

/* Runs work->run on a thread that may read this keyspace, perhaps on this one, and then work->done on the loop. */
void cake__store_read(cake_store_t *store, cake_slice_t keyspace, cake_work_t *work);
/* Works like cake_store_get_many, inside work->run. It also finds collection tombstones and leases. */
int cake__store_get_in_work(cake_store_t *store, const char *keyspace, const cake_key_t *keys, size_t count,
                            cake_doc_t **docs);
/* Returns the timestamp of the last drop of the keyspace, or 0. Any thread may call this function. */
cake_hlc_t cake__cleared_below(const cake_store_t *store, cake_slice_t keyspace);
/* Returns the number of live records of the keyspace on this node. */
size_t cake__store_live_records(cake_store_t *store, cake_slice_t keyspace);

/* Makes the unsharded keyspaces catch up with every write that a quorum had acknowledged at began_ns. Call it on the
 * event loop while it returns CAKE_EBUSY. The final result is 0, CAKE_ENOTENOUGHNODES if too few replicas are up,
 * CAKE_ENOSPC if this node cannot store the missing writes, CAKE_EUNAVAILABLE if it has stopped serving, CAKE_ETIMEDOUT
 * or CAKE_ECLOSED. */
int cake__store_poll_quorum(cake_store_t *store, uint64_t began_ns);
const char *cake__sync_quorum_failure(int err); /* Returns the cause and the remedy of such an error. */

/* Returns whether deletes are outrunning the purging of tombstones, so that the memory limit would soon reject writes.
 * The result is false while a replica is down, because slower writes would not help then. */
bool cake__store_needs_slower_writes(cake_store_t *store);

/* Works like cake_store_watch, but reports no values of a sharded keyspace. on_gap runs when the watch has connected to
 * a shard, and whenever it may have missed changes of that shard. */
int cake__store_watch_keys(cake_store_t *store, const char *keyspace, cake_change_fn fn,
                           void (*on_gap)(void *arg, unsigned shard), void *arg, cake_watch_t **out);

/* ---- isolation ----------------------------------------------------------------------------------------------------*/

/* Calls fn with the key of each record of the keyspace that is staged but not committed. Other threads may already read
 * these records, although no watch has reported them. An empty key stands for a drop of the keyspace. */
void cake__store_list_staged(cake_store_t *store, cake_slice_t keyspace, void (*fn)(void *arg, cake_slice_t key),
                             void *arg);

typedef struct cake__keyspace_lock cake__keyspace_lock_t;

/* Delays all further writes to an existing keyspace, except those of the store's witness. Calls `granted` later, when
 * the earlier writes have finished. A keyspace has at most one lock. Returns NULL if memory has run out. */
cake__keyspace_lock_t *cake__keyspace_lock(cake_store_t *store, cake_slice_t keyspace, cake_event_fn granted,
                                           void *arg);
/* Frees a lock that has been granted, and resumes the delayed writes in their order. */
void cake__keyspace_unlock(cake__keyspace_lock_t *lock);

/* ---- local state ------------------------------------------------------------------------------------------------- */

/* The server may keep one value in the storage backend. The store does not replicate the value, and no client can read
 * it. store->local_state is the value that was last written, and is empty at first. */

/* Writes a copy of the value. If the result is 0, `done` runs later, and gets 0 once the value is durable. */
int cake__local_state_save(cake_store_t *store, cake_slice_t value, void (*done)(void *arg, int err), void *arg);
/* The store calls this function while it opens. */
int cake__local_state_load(cake_store_t *store);

/* ---- peers --------------------------------------------------------------------------------------------------------*/

typedef struct cake__peer_view {
    cake__peer_t *peer;
    uint16_t node_id;
    bool is_replica;
    bool is_up;
    bool may_serve_redis; /* The peer runs version 0.2.0 or later. */
    bool has_format_2;    /* The peer runs version 0.3.0 or later. */
} cake__peer_view_t;

/* Advances to the next peer, starting from a zeroed view. Returns false after the last peer. */
bool cake__store_next_peer(const cake_store_t *store, cake__peer_view_t *view);
/* Returns whether this node and all replicas have a feature. Replicas that are down count too. */
bool cake__store_understands(const cake_store_t *store, cake__feature_t feature);
/* Returns the opposite, and describes a node that lacks the feature. */
#define CAKE__STORE_LACKING_TEXT 128u
bool cake__store_lacks(const cake_store_t *store, cake__feature_t feature, char out[CAKE__STORE_LACKING_TEXT]);
/* Returns whether no replica is known to lack a feature. Use it only for a request that an older node rejects as a
 * whole, and never for anything that is stored or replicated. */
bool cake__store_may_ask(const cake_store_t *store, cake__feature_t feature);
/* Sends the writes that are queued for the peer without waiting for a full batch. */
void cake__store_flush_to(const cake__peer_view_t *view);

/* ---- receipts -----------------------------------------------------------------------------------------------------*/

/* This struct records which of this node's writes to one keyspace each peer is known to have. Its owner zeroes it and
 * sets the first two members. If memory runs out, peers appear to have fewer writes than they do. */
typedef struct cake__receipts {
    cake_store_t *store;
    cake_slice_t keyspace;
    struct cake__receipt *all;
    size_t count, capacity;
    cake_dot_t last;   /* This is the last write. */
    cake_dot_t former; /* This is the last write under the previous actor. Its seq is 0 if there was none. */
} cake__receipts_t;

void cake__receipts_free(cake__receipts_t *receipts);
/* Call this before each write, because the write erases the knowledge that a peer had an equal copy. */
void cake__receipts_before_write(cake__receipts_t *receipts);
/* Updates receipts->last. Returns false if the keyspace does not exist. */
bool cake__receipts_after_write(cake__receipts_t *receipts);
/* Call this from cake__witness_t.on_delivered. Returns false if the writes belong to another keyspace. */
bool cake__receipts_delivered(cake__receipts_t *receipts, const cake__peer_t *peer, const struct cake__unit *unit);
/* Returns whether the peer has all writes of this node up to `last`. */
bool cake__receipts_cover(cake__receipts_t *receipts, const cake__peer_t *peer, cake_dot_t last);
/* Returns whether enough replicas for the level have those writes, and sends the writes to the others immediately. */
bool cake__receipts_reach(cake__receipts_t *receipts, cake_consistency_t level, cake_dot_t last);

#endif
