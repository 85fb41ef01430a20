/* datacake/store.h: the replicated store. It keeps documents by key, in named keyspaces. Every node has a copy of all
 * documents, unless their keyspace is sharded, and takes writes. Of two writes to one key the later one wins, on every
 * node.
 *
 *   cake_storage_t *storage;
 *   cake_store_t *store;
 *   cake_doc_t *doc;
 *   cake_sqlite_open("data", NULL, &storage);
 *   cake_store_open(node, storage, NULL, &store);
 *   cake_store_wait_for(store, NULL, 0, 60000);
 *   cake_store_put(store, "users", cake_key_str("ada"), "1815", 4, CAKE_QUORUM);
 *   cake_store_get(store, "users", cake_key_str("ada"), &doc);
 *   cake_doc_free(doc);
 *
 * What to know first
 *   - A write names a consistency level (cake_consistency_t): how many replicas must have it on disk before the call
 *     returns. docs/concepts/consistency.md says what each level promises.
 *   - Any thread may call. On the node's loop thread a call that would have to wait returns CAKE_EDEADLK: use its
 *     _async version there.
 *   - An _async call that returns 0 runs its callback exactly once, on the loop thread, and never from inside the call.
 *     If it returns an error, the callback never runs.
 *
 * Sharded keyspaces (docs/concepts/sharded-keyspaces.md)
 *   - Every call works on every node. A node that is no replica of a key's shard forwards the call to a replica. Where
 *     this header says "this node's copy" or "here", it then means that replica.
 *   - Any read may therefore wait for other nodes. Blocking reads and scans return CAKE_EDEADLK on the loop thread,
 *     with every storage backend.
 *   - A consistency level counts the replicas of the shard. The node's selector is not consulted.
 *   - A call fails with CAKE_ENOTENOUGHNODES if all replicas of one of its shards are down, and a read fails with
 *     CAKE_ECONSISTENCY if no replica replies in time. The message of the result names the shard.
 *   - The keys of an atomic write must be in one hash slot. Otherwise, the write fails with CAKE_EINVAL. This applies
 *     to the _many calls too. See cake_write_options_t.may_split.
 *
 * Errors
 *   Any call: CAKE_EINVAL (keyspace name, key, level), CAKE_ETOOBIG (value), CAKE_ENOMEM, CAKE_ECLOSED.
 *   Writes, and nothing was written:
 *     CAKE_ENOTENOUGHNODES  too few replicas are there for the level; or this node has seeds, and has never met a
 *                           majority of the replicas
 *     CAKE_ENOTJOINED       this node is still catching up for the first time
 *     CAKE_EDUPLICATE       another process has this node's id (cake_node_is_duplicate)
 *     CAKE_EDRIFT           this machine's clock is too far behind the others'
 *     CAKE_EBUSY            too much is under way (pending_bytes)
 *   Writes that may take effect all the same:
 *     CAKE_ECONSISTENCY     written here, but the level was not reached in time; the write stays, and goes on
 *                           replicating
 *     CAKE_ECLOSED          the same, if the store was closed while the write waited for its level
 *     CAKE_EUNCERTAIN       the write was forwarded to a replica of its shard, and no reply has arrived
 *     errors of the storage (CAKE_ENOSPC, CAKE_EIO...)
 *                           Nothing was written here. But a write at a level above NONE, and others that the storage
 *                           takes in the same batch, are sent to other nodes meanwhile, and may come back from them. */
#ifndef DATACAKE_STORE_H
#define DATACAKE_STORE_H

#include <datacake/node.h>
#include <datacake/storage.h>

#ifdef __cplusplus
extern "C" {
#endif

typedef struct cake_store cake_store_t;

/* A member that is zero has the default, in parentheses. */
typedef struct cake_store_options {
    size_t size;
    uint64_t timeout_ms;           /* (2,000) to reach a consistency level */
    uint64_t batch_interval_ms;    /* (100) between batches of writes that no call waits for */
    size_t batch_bytes;            /* (1 MiB) a batch of this size does not wait for the interval */
    size_t queue_bytes;            /* (64 MiB) waiting for one peer; beyond that it catches up by a session instead */
    size_t pending_bytes;          /* (256 MiB) of memory for writes under way, as much for reads; else CAKE_EBUSY */
    size_t max_value_bytes;        /* (16 MiB) */
    uint64_t sync_interval_ms;     /* (10,000) between comparisons with a peer, even if nothing seems to differ */
    uint64_t join_timeout_ms;      /* (10,000) a new node that finds no joined replica then takes writes at NONE only */
    uint64_t tombstone_min_age_ms; /* (10,000) younger tombstones are kept */
    uint64_t hole_age_ms;          /* (3,600,000) a tombstone waits so long for earlier writes that have not arrived */
    uint64_t forget_after_ms;      /* (86,400,000) a replica that is silent for longer is forgotten by the majority */
    uint32_t max_sessions;         /* (8) long sessions at once by which this node catches up; its peers share them */
    uint32_t chunk_records;        /* (1,024, the most) documents that a session reads at once; fewer: also sends */
    bool no_compression; /* (false) true: messages to and from this node are not compressed (by zstd, from 1 KiB on) */
    /* (4,000,000) of one keyspace. While there are more, a replica that is away is forgotten after one part in 1,440 of
     * forget_after_ms, a minute: they wait for it. */
    uint64_t max_tombstones;
    /* The node's share of each sharded keyspace is proportional to this number. Default: the size of the disk, or the
     * limit of the in-memory backend. */
    uint64_t capacity_bytes;
    /* The node runs on the machine with this name. A shard avoids having two replicas on one machine. Default: NULL,
     * with which the node counts as a machine of its own. */
    const char *machine_name;
    /* The node copies at most this many bytes per second of the shards that move to it. Default: no limit. */
    uint64_t move_bytes_per_s;
} cake_store_options_t;

#define CAKE_STORE_OPTIONS_INIT CAKE_SIZED(cake_store_options_t)

/* Loads what the storage holds and starts replicating. Then the store owns the storage, and closes it; after an error
 * it is still the caller's. options may be NULL.
 *   CAKE_ECONFLICT   the data belongs to another node id or cluster
 *   CAKE_EDUPLICATE  the node has a store already
 *   CAKE_EVERSION    the storage implements a later version of storage.h, or a newer program has written the data
 *   CAKE_EDEADLK     on the loop thread, unless the storage is the one in memory
 *   CAKE_ECORRUPT and other errors of the storage */
CAKE_API int cake_store_open(cake_node_t *node, cake_storage_t *storage, const cake_store_options_t *options,
                             cake_store_t **store);

/* First sends the other nodes what they do not have yet, for up to a second. Calls under way on other threads end, a
 * write that has not reached its level with CAKE_ECLOSED. Calls that begin meanwhile fail with CAKE_ECLOSED.
 *
 * When this returns the store is freed. So first stop the threads that use it: one that goes on until it gets
 * CAKE_ECLOSED may call too late. Not needed before cake_node_stop, which closes the node's store. NULL allowed.
 * CAKE_EBUSY: its types, its registers or its Redis server are still open. CAKE_EDEADLK on the loop thread. */
CAKE_API int cake_store_close(cake_store_t *store);

/* ---- results ------------------------------------------------------------------------------------------------------*/
typedef struct cake_result {
    int err;
    cake_hlc_t timestamp; /* writes: of the (last) document written; reads: of the document */
    uint32_t live;        /* CAKE_ENOTENOUGHNODES: how many replicas are there */
    uint32_t responses;   /* CAKE_ECONSISTENCY, and writes that succeed: how many replicas have answered */
    uint32_t required;    /* these, and CAKE_ENOTENOUGHNODES: how many the level takes */
    uint64_t timeout_ms;  /* CAKE_ECONSISTENCY */
    cake_doc_t **docs;    /* reads: free each document, not the array; NULL where there is none */
    size_t doc_count;
    const char *message; /* never NULL; valid for the call */
    size_t conflict;     /* CAKE_ECONFLICT: the place of the edit whose condition does not hold */
} cake_result_t;

/* On the loop thread. *result is valid for the call. */
typedef void (*cake_done_fn)(const cake_result_t *result, void *arg);

/* The details of the last write, read with a level, or read of a sharded keyspace that failed on this store: of the
 * blocking calls only, from whichever thread. docs and message are NULL. cake_store_write gives each call its own. */
CAKE_API void cake_store_last_failure(cake_store_t *store, cake_result_t *out)
    CAKE_SYMBOL("cake_store_last_failure_0_2");

/* ---- writing ------------------------------------------------------------------------------------------------------*/
typedef struct cake_item {
    cake_key_t key;
    const void *value;
    size_t len;
} cake_item_t;

CAKE_API int cake_store_put(cake_store_t *store, const char *keyspace, cake_key_t key, const void *value, size_t len,
                            cake_consistency_t level);
/* Atomic on each replica: it shows all of the items or none, except while it catches up (docs/concepts/consistency.md).
 * At most 65,536 items, and 48 MiB of keys and values: CAKE_ETOOBIG. count 0 does nothing. */
CAKE_API int cake_store_put_many(cake_store_t *store, const char *keyspace, const cake_item_t *items, size_t count,
                                 cake_consistency_t level);
/* A key that is unknown here may be deleted, too: it may exist elsewhere. */
CAKE_API int cake_store_del(cake_store_t *store, const char *keyspace, cake_key_t key, cake_consistency_t level);
CAKE_API int cake_store_del_many(cake_store_t *store, const char *keyspace, const cake_key_t *keys, size_t count,
                                 cake_consistency_t level);

/* Writes only if the document has exactly the timestamp `expected` (0: only if there is no document). Otherwise
 * CAKE_ECONFLICT, and the result has the timestamp that was found.
 *
 * Only this node's copy is checked, in the same step as the write. So this is atomic among calls on one node. Two calls
 * on different nodes may both succeed, and then the later write wins. In a sharded keyspace, so may two calls on one
 * node while the shard moves or a replica fails. To change a document:
 *
 *   do {
 *       err = cake_store_get(store, keyspace, key, &doc);
 *       if (err != 0 && err != CAKE_ENOTFOUND) break;
 *       ... make the new value of cake_doc_value(doc), which is empty where there is no document ...
 *       err = cake_store_put_if(store, keyspace, key, value, len, cake_doc_timestamp(doc), level);
 *       cake_doc_free(doc);
 *   } while (err == CAKE_ECONFLICT); */
CAKE_API int cake_store_put_if(cake_store_t *store, const char *keyspace, cake_key_t key, const void *value, size_t len,
                               cake_hlc_t expected, cake_consistency_t level);
CAKE_API int cake_store_del_if(cake_store_t *store, const char *keyspace, cake_key_t key, cake_hlc_t expected,
                               cake_consistency_t level);

/* One call that can say everything; those above are short forms of it. It puts and deletes documents of a keyspace, all
 * or none, as cake_store_put_many does, and only if all conditions hold: these are checked before the first is written.
 *
 *   const cake_edit_t edits[] = {{.key = cake_key_str("order-7"), .value = "paid", .len = 4},
 *                                {.key = cake_key_str("cart-7"), .is_delete = true, .has_condition = true,
 *                                 .expected = cake_doc_timestamp(cart)}};
 *   cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
 *   cake_result_t result;
 *   options.level = CAKE_QUORUM;
 *   options.timeout_ms = 500;
 *   int err = cake_store_write(store, "shop", edits, 2, &options, &result); */
typedef struct cake_edit {
    cake_key_t key;
    const void *value; /* of a delete: not read */
    size_t len;
    bool is_delete;
    bool has_condition;
    cake_hlc_t expected; /* with has_condition: as in cake_store_put_if */
    uint64_t ttl_ms;     /* of a put: the document is gone so long after the write, on every node; 0: it stays */
} cake_edit_t;

#define CAKE_TTL_MAX_MS UINT64_C(3155760000000) /* 100 years */

/* A member that is zero has the default, in parentheses. */
typedef struct cake_write_options {
    size_t size;
    cake_consistency_t level; /* (CAKE_NONE) */
    uint64_t timeout_ms;      /* (that of the store) to reach the level */
    /* In a sharded keyspace, the keys of a write must be in one hash slot. If this member is true, edits without
     * conditions may be in any slots, but are atomic only within each slot. After an error, some of them may have been
     * written. Other keyspaces ignore the member. */
    bool may_split;
    /* Unless this timestamp is 0, the puts compete as if they had been written at that time, and so lose against later
     * writes and deletes of their keys. A restore uses this member to fill in missing keys while clients write. The
     * timestamp must be in the past, and younger than tombstone_min_age_ms, because a purged delete no longer
     * competes. An edit that deletes causes CAKE_EINVAL. */
    cake_hlc_t as_of;
} cake_write_options_t;

#define CAKE_WRITE_OPTIONS_INIT CAKE_SIZED(cake_write_options_t)

/* options and result may be NULL. *result has the details of this call, also after a success; docs and message are
 * NULL. Returns result->err. */
CAKE_API int cake_store_write(cake_store_t *store, const char *keyspace, const cake_edit_t *edits, size_t count,
                              const cake_write_options_t *options, cake_result_t *result);

/* Changes when a document that is there will be gone: ttl_ms from now, or never (0). Value and timestamp stay. It
 * belongs to the version that this node has: if another node has a newer one, or gets it, that keeps its own deadline.
 * Of several such calls for one version the last one counts.
 *   CAKE_ENOTFOUND  there is no document, or its time has come
 *   CAKE_EBUSY      the document kept changing, or a repair is about to decide whether it stays: nothing was done */
CAKE_API int cake_store_expire(cake_store_t *store, const char *keyspace, cake_key_t key, uint64_t ttl_ms,
                               const cake_write_options_t *options, cake_result_t *result);

/* Deletes all documents of the keyspace that are older than this call, also those that only other nodes have, or that
 * have not arrived yet. What is written later stays. It takes as long as the delete of one document, however many there
 * are; their space is free some time later. A keyspace that is unknown here may be dropped, too: it may exist
 * elsewhere. A sharded keyspace is dropped shard by shard, so repeat the call after an error. options and result as
 * above.
 *   CAKE_EVERSION   a replica is of a version that does not know this: nothing was done (docs/operations/upgrade.md) */
CAKE_API int cake_store_drop(cake_store_t *store, const char *keyspace, const cake_write_options_t *options,
                             cake_result_t *result);

/* Everything passed in is copied before these return. A count of 0 is CAKE_EINVAL in all _async calls. */
CAKE_API int cake_store_write_async(cake_store_t *store, const char *keyspace, const cake_edit_t *edits, size_t count,
                                    const cake_write_options_t *options, cake_done_fn fn, void *arg);
CAKE_API int cake_store_expire_async(cake_store_t *store, const char *keyspace, cake_key_t key, uint64_t ttl_ms,
                                     const cake_write_options_t *options, cake_done_fn fn, void *arg);
CAKE_API int cake_store_drop_async(cake_store_t *store, const char *keyspace, const cake_write_options_t *options,
                                   cake_done_fn fn, void *arg);
CAKE_API int cake_store_put_async(cake_store_t *store, const char *keyspace, cake_key_t key, const void *value,
                                  size_t len, cake_consistency_t level, cake_done_fn fn, void *arg);
CAKE_API int cake_store_put_many_async(cake_store_t *store, const char *keyspace, const cake_item_t *items,
                                       size_t count, cake_consistency_t level, cake_done_fn fn, void *arg);
CAKE_API int cake_store_del_async(cake_store_t *store, const char *keyspace, cake_key_t key, cake_consistency_t level,
                                  cake_done_fn fn, void *arg);
CAKE_API int cake_store_del_many_async(cake_store_t *store, const char *keyspace, const cake_key_t *keys, size_t count,
                                       cake_consistency_t level, cake_done_fn fn, void *arg);
CAKE_API int cake_store_put_if_async(cake_store_t *store, const char *keyspace, cake_key_t key, const void *value,
                                     size_t len, cake_hlc_t expected, cake_consistency_t level, cake_done_fn fn,
                                     void *arg);
CAKE_API int cake_store_del_if_async(cake_store_t *store, const char *keyspace, cake_key_t key, cake_hlc_t expected,
                                     cake_consistency_t level, cake_done_fn fn, void *arg);

/* ---- reading --------------------------------------------------------------------------------------------------------
 * These read this node's own storage and do not wait for other nodes, except for cake_store_get_at and in sharded
 * keyspaces. Until a new node has caught up with its cluster, CAKE_ENOTJOINED stands for what it cannot know: that a
 * document does not exist, and what a scan or a list of the keyspaces would leave out.
 *
 * On the loop thread, where handlers of services and callbacks of watches run, they work with the storage in memory
 * only (CAKE_STORAGE_INLINE). With others they return CAKE_EDEADLK there: use the _async versions. */
CAKE_API int cake_store_get(cake_store_t *store, const char *keyspace, cake_key_t key,
                            cake_doc_t **doc); /* CAKE_ENOTFOUND */
/* docs has room for count. docs[i] is NULL where there is no document, and everywhere after an error. Returns 0 also if
 * some are missing. All are of one moment: of documents that were put by one call, all or none are there. In a
 * sharded keyspace, that holds for each shard, and more than about 48 MiB from one shard is CAKE_ETOOBIG. */
CAKE_API int cake_store_get_many(cake_store_t *store, const char *keyspace, const cake_key_t *keys, size_t count,
                                 cake_doc_t **docs);
/* Asks as many replicas as the level takes, and returns the newest answer. CAKE_ENOTFOUND: there is no document, or the
 * newest answer is a delete. CAKE_ENOTENOUGHNODES, CAKE_ENOTJOINED, CAKE_ECONSISTENCY (too few answered in time),
 * CAKE_EDRIFT (nor do enough have a clock that agrees with this machine's). A node that a recovery or a conflict of
 * clusters has stopped returns CAKE_EUNAVAILABLE. */
CAKE_API int cake_store_get_at(cake_store_t *store, const char *keyspace, cake_key_t key, cake_consistency_t level,
                               cake_doc_t **doc);
CAKE_API int cake_store_get_async(cake_store_t *store, const char *keyspace, cake_key_t key, cake_done_fn fn,
                                  void *arg);
CAKE_API int cake_store_get_at_async(cake_store_t *store, const char *keyspace, cake_key_t key,
                                     cake_consistency_t level, cake_done_fn fn, void *arg);
CAKE_API int cake_store_get_many_async(cake_store_t *store, const char *keyspace, const cake_key_t *keys, size_t count,
                                       cake_done_fn fn, void *arg);

/* Return 0 to go on; anything else ends the scan, which returns it. doc is valid for the call. The callback must not
 * call the store, except with the storage in memory; even then it must not close the store or stop the node. */
typedef int (*cake_doc_fn)(void *arg, const cake_doc_t *doc);

/* The documents in bytewise order of their keys, as they were when the scan began. range may be NULL: all.
 *
 * fn may be slow. With the storage in memory nobody waits for it, but documents that are replaced or deleted meanwhile
 * keep their memory until the scan ends. With SQLite and LMDB the files grow meanwhile, and a write may have to wait
 * for the scan. On the loop thread a slow fn holds up the whole node.
 *
 * The scan of a sharded keyspace is no snapshot. It reads pages from one replica of each shard, and reports every
 * document that does not change meanwhile exactly once. If a shard is unavailable, the scan fails, perhaps after some
 * documents. */
CAKE_API int cake_store_scan(cake_store_t *store, const char *keyspace, const cake_scan_t *range, cake_doc_fn fn,
                             void *arg);
/* Works like cake_store_scan. If a shard has failed, `why` receives a message with the shard and the cause, cut to
 * why_size bytes. Otherwise, it receives the empty string. `why` may be NULL. */
CAKE_API int cake_store_scan_explained(cake_store_t *store, const char *keyspace, const cake_scan_t *range,
                                       cake_doc_fn fn, void *arg, char *why, size_t why_size);
/* Works like cake_store_scan_explained, and includes every write that as many replicas as the level requires had before
 * the call. The serving replica first fetches the writes that it lacks. Above CAKE_NONE, the call blocks, and can also
 * return the errors of cake_store_get_at, or CAKE_EVERSION if a replica is older than version 0.5.0. */
CAKE_API int cake_store_scan_at(cake_store_t *store, const char *keyspace, const cake_scan_t *range,
                                cake_consistency_t level, cake_doc_fn fn, void *arg, char *why, size_t why_size);
CAKE_API int cake_store_keyspaces(cake_store_t *store, cake_name_fn fn, void *arg); /* ordered by name */

/* ---- a handle bound to a keyspace -----------------------------------------------------------------------------------
 * The same calls without the name of the keyspace. Closing a handle closes nothing else. It must not outlive the
 * store. */
typedef struct cake_keyspace cake_keyspace_t;

CAKE_API int cake_keyspace_open(cake_store_t *store, const char *name, cake_keyspace_t **keyspace); /* writes nothing */
CAKE_API void cake_keyspace_close(cake_keyspace_t *keyspace);                                       /* NULL allowed */
CAKE_API const char *cake_keyspace_name(const cake_keyspace_t *keyspace);
CAKE_API int cake_keyspace_put(cake_keyspace_t *keyspace, cake_key_t key, const void *value, size_t len,
                               cake_consistency_t level);
CAKE_API int cake_keyspace_put_many(cake_keyspace_t *keyspace, const cake_item_t *items, size_t count,
                                    cake_consistency_t level);
CAKE_API int cake_keyspace_del(cake_keyspace_t *keyspace, cake_key_t key, cake_consistency_t level);
CAKE_API int cake_keyspace_del_many(cake_keyspace_t *keyspace, const cake_key_t *keys, size_t count,
                                    cake_consistency_t level);
CAKE_API int cake_keyspace_get(cake_keyspace_t *keyspace, cake_key_t key, cake_doc_t **doc);
CAKE_API int cake_keyspace_get_many(cake_keyspace_t *keyspace, const cake_key_t *keys, size_t count, cake_doc_t **docs);
CAKE_API int cake_keyspace_scan(cake_keyspace_t *keyspace, const cake_scan_t *range, cake_doc_fn fn, void *arg);

/* ---- state --------------------------------------------------------------------------------------------------------*/
typedef struct cake_keyspace_info {
    const char *name;
    uint64_t live, tombstones;
    uint64_t fingerprint; /* of the live documents: equal on replicas that have the same */
} cake_keyspace_info_t;

typedef void (*cake_keyspace_fn)(void *arg, const cake_keyspace_info_t *info);
/* Ordered by name. fn runs on the caller's thread. The numbers of a sharded keyspace cover only this node's shards. */
CAKE_API int cake_store_keyspace_info(cake_store_t *store, cake_keyspace_fn fn, void *arg);

typedef struct cake_peer_info {
    uint16_t node_id;
    bool is_replica; /* counts for quorums */
    uint64_t queued_writes, queued_bytes;
    uint64_t lag_ms;            /* age of the oldest write that it has not acknowledged; 0: there is none */
    uint64_t last_heard_ms_ago; /* UINT64_MAX: never */
} cake_peer_info_t;

typedef struct {
    bool is_joined; /* takes writes: at every level, unless it found too few replicas within join_timeout_ms */
    uint64_t keyspaces, live, tombstones, fingerprint; /* fingerprint: over all keyspaces and their names */
    uint64_t writes, writes_failed, reads;
    uint64_t batches_sent, batches_received, batches_failed, batch_bytes_sent, writes_received;
    uint64_t sessions_running, sessions_finished, sessions_failed, repairs_finished;
    uint64_t commits, commits_failed;
    uint64_t tombstones_purged;
    uint64_t replicas;                     /* this node included */
    uint64_t session_calls, session_bytes; /* of sessions that this node began: round trips; bytes both ways */
    uint64_t pulses, pulse_bytes;          /* the same of comparisons with peers */
    uint64_t batch_bytes_saved;            /* by compression; not in batch_bytes_sent */
    uint64_t session_bytes_saved;          /* by compression; not in session_bytes */
} cake_store_stats_t;

CAKE_API int cake_store_stats(cake_store_t *store, cake_store_stats_t *out);
/* *peers is one block, for cake_peers_free. */
CAKE_API int cake_store_peers(cake_store_t *store, cake_peer_info_t **peers, size_t *count);
CAKE_API void cake_peers_free(cake_peer_info_t *peers);

#define CAKE_HISTOGRAM_BUCKETS 25

/* This struct is a histogram of durations. Bucket i counts the durations below 2^i microseconds that no earlier bucket
 * counts. The last bucket has no upper bound, so it counts the durations of about 8.4 seconds and more. */
typedef struct cake_histogram {
    /* This array holds the count of each bucket. */
    uint64_t counts[CAKE_HISTOGRAM_BUCKETS];
    /* This is the sum of all durations in nanoseconds. */
    uint64_t sum_ns;
} cake_histogram_t;

/* This struct holds the metrics of a store's storage backend. Initialize it with CAKE_STORE_METRICS_INIT. */
typedef struct {
    /* CAKE_STORE_METRICS_INIT sets this member to the size of the struct. */
    size_t size;
    /* This histogram has the duration of each successful commit, including its fsync. */
    cake_histogram_t commit_duration;
    /* These are the size of the live data in the in-memory backend and its limit. Both are 0 for other backends, and
     * the limit is 0 if there is none. */
    uint64_t memory_bytes, max_memory_bytes;
} cake_store_metrics_t;

/* This macro initializes a cake_store_metrics_t. */
#define CAKE_STORE_METRICS_INIT CAKE_SIZED(cake_store_metrics_t)

/* Fills in *out. Any thread may call this function. Returns 0, CAKE_EINVAL or CAKE_ECLOSED. */
CAKE_API int cake_store_metrics(cake_store_t *store, cake_store_metrics_t *out);

/* Stores in *offset_ms how far the wall clock of a peer is ahead of this node's. The offset is negative if the peer's
 * clock is behind. It is accurate to *error_ms, which is half the round-trip time of the measurement. Nodes measure
 * their offsets at least every sync_interval_ms, so the function sends no message. Any thread may call it.
 *
 * Returns 0, CAKE_EINVAL, CAKE_ECLOSED, or CAKE_ENOTFOUND if the peer is down or has not reported its clock. */
CAKE_API int cake_store_clock_offset(cake_store_t *store, uint16_t node_id, int64_t *offset_ms, uint64_t *error_ms);

/* Compares this node with all live replicas now, and gets what it lacks. CAKE_ETIMEDOUT after a minute, also if one
 * stays alive and does not answer. A replica that goes away meanwhile is left out, and that is no error; so is one that
 * this node has not met since its start (cake_store_wait_for). */
CAKE_API int cake_store_sync(cake_store_t *store);

/* Works like cake_store_sync, but returns CAKE_ECANCELED as soon as is_canceled returns true. The event loop thread
 * calls is_canceled many times per second, so the callback must not block. is_canceled may be NULL. */
CAKE_API int cake_store_sync_cancelable(cake_store_t *store, bool (*is_canceled)(void *arg), void *arg);

/* ---- looking for damage ---------------------------------------------------------------------------------------------
 * cake_store_verify finds damage and repairs it. It compares, for each keyspace:
 *   this node's storage with what the node knows   Rows that are missing, unknown or of another write are mended from a
 *                                                  replica.
 *   this node with each live replica               Documents may differ although both nodes have seen the same writes,
 *                                                  as after damage before a restart. The newest copy is written again.
 *
 * Of a sharded keyspace, it checks the shards of which this node is a replica, against their other replicas.
 *
 * A row that fails its checksum is repaired from a replica, or removed if no replica has it. Different values of one
 * write are only reported. At last, the function runs the storage's own check of its files, if there is one. If that
 * finds damage, start the node again without its files; it gets its data from the others.
 *
 * It reads everything on this node, which takes 48 bytes of memory per row of a keyspace, and exchanges 32 bytes per
 * row with each replica. Writes continue. Returns 0 also if there is damage: see the report. CAKE_EDEADLK,
 * CAKE_ECLOSED, errors of the storage. Make one call at a time. */
typedef enum cake_damage_kind {
    CAKE_DAMAGE_MISSING,   /* the node knows the document, but the storage has no row for it */
    CAKE_DAMAGE_STRANGE,   /* the storage has a row that the node does not know */
    CAKE_DAMAGE_WRONG,     /* the row is of another write, or fails its checksum */
    CAKE_DAMAGE_DIFFERENT, /* replica node_id has another document, or only one of the two has it */
    CAKE_DAMAGE_STORAGE    /* the storage's own check found damage: see why */
} cake_damage_kind_t;

CAKE_API const char *cake_damage_name(cake_damage_kind_t kind); /* "missing" */

typedef struct cake_damage {
    cake_damage_kind_t kind;
    const char *keyspace;
    cake_slice_t key; /* empty: not known */
    cake_id_t id;
    uint16_t node_id; /* DIFFERENT only */
    bool is_healed;
    const char *why; /* STORAGE only, with keyspace "" and id zero: what the check says; else NULL */
    bool is_sharded; /* The keyspace is sharded, and the document is in `shard`. */
    uint32_t shard;
} cake_damage_t;

/* A member that is zero has the default. */
typedef struct cake_verify_options {
    size_t size;
    bool only_report;                                      /* repairs only what any read would */
    void (*found)(void *arg, const cake_damage_t *damage); /* on the caller's thread; *damage is valid for the call */
    void *arg;
    /* On the caller's thread, before anything waits. From then on another thread may close the store: that ends the
     * call with CAKE_ECLOSED. */
    void (*began)(void *arg);
} cake_verify_options_t;

#define CAKE_VERIFY_OPTIONS_INIT CAKE_SIZED(cake_verify_options_t)

typedef struct cake_verify_report {
    uint64_t keyspaces, documents; /* of this node */
    uint64_t replicas;             /* that it was compared with */
    uint64_t ranges_different;     /* groups of documents that differ, summed up over the replicas */
    uint64_t missing, strange, wrong, different, healed;
    uint64_t not_compared; /* keyspaces that could not be compared with a replica, summed up likewise */
    uint64_t damaged;      /* 1: the storage's own check found damage */
} cake_verify_report_t;

CAKE_API int cake_store_verify(cake_store_t *store, const cake_verify_options_t *options, /* may be NULL */
                               cake_verify_report_t *report);

/* Whether this node takes a write at quorum now. Set size first, as CAKE_READINESS_INIT does. */
typedef struct cake_readiness {
    size_t size;
    /* 0: it does. CAKE_ENOTJOINED: this node catches up; CAKE_ENOTENOUGHNODES, CAKE_EDUPLICATE, CAKE_EDRIFT (this
     * machine's clock); errors of the storage, which refuses documents, or CAKE_ETIMEDOUT: it hangs. */
    int err;
    uint32_t replicas, replicas_away; /* that count for levels, this node included; those of them that are away */
    char why[256];                    /* what is missing, and what to do, in one line; empty: nothing */
} cake_readiness_t;

#define CAKE_READINESS_INIT CAKE_SIZED(cake_readiness_t)

CAKE_API int cake_store_readiness(cake_store_t *store, cake_readiness_t *out); /* CAKE_EINVAL, CAKE_ECLOSED */

/* Waits until this node is ready: it takes writes at quorum (cake_store_readiness), counts the given replicas for its
 * levels, and has everything that they had when it first met them in this run. Call it after a start, before the first
 * write whose level is to include them. ids may name this node, too. count 0: the replicas that are there now, without
 * those that have to catch up themselves. CAKE_ETIMEDOUT, CAKE_EDUPLICATE, CAKE_ECLOSED, CAKE_EDEADLK. */
CAKE_API int cake_store_wait_for(cake_store_t *store, const uint16_t *ids, size_t count, uint64_t timeout_ms);

/* Says that a replica is gone for good: levels no longer count it, and no tombstones wait for it. Others learn it
 * from this node. Returns once that is on disk here. After CAKE_ETIMEDOUT or an error of the storage it is not yet, and
 * gets there as soon as the disk takes it. CAKE_ENOTFOUND: there is no such replica. CAKE_EBUSY: it is alive.
 * CAKE_ECONFLICT: It has the last copy of a shard, so only a confirmed cake_cluster_operate removes it. */
CAKE_API int cake_store_forget(cake_store_t *store, uint16_t node_id);

/* ---- watching -----------------------------------------------------------------------------------------------------*/
typedef struct cake_change {
    const char *keyspace;
    cake_slice_t key;
    cake_slice_t value; /* empty for deletes */
    cake_hlc_t timestamp;
    bool is_delete, is_local; /* is_local: written by a call on this node */
    bool is_reset; /* cake_store_watch_from only: deletes were missed. Forget everything; what is there is told next. */
    uint64_t expires_ms; /* Unix time from which on the document is gone; 0: it stays */
    bool is_expired;     /* a delete that nobody made: the deadline has come */
} cake_change_t;

/* On the loop thread: must not block. *change is valid for the call. */
typedef void (*cake_change_fn)(void *arg, const cake_change_t *change);

/* Tells every change from now on, in the order in which changes take effect on this node. keyspace NULL: of all
 * keyspaces. End it with cake_watch_stop.
 *   - Do not count changes. Of several writes to one document only the last may be told: when they are committed
 *     together, or overtake each other on their way from another node.
 *   - One thing is not told: a repair session may remove a document that was deleted elsewhere so long ago that its
 *     tombstone is gone. cake_store_watch_from tells that by is_reset.
 *   - *watch is set before the first callback.
 *   - The changes of a sharded keyspace come from one replica of each shard, shortly after they take effect there. They
 *     are ordered only within a shard, and is_local is false. The watch continues on another replica after a move or a
 *     failure, and may then miss or repeat the changes of a few seconds. Unless it runs on the loop thread, the call
 *     waits up to timeout_ms for the shards. */
CAKE_API int cake_store_watch(cake_store_t *store, const char *keyspace, cake_change_fn fn, void *arg,
                              cake_watch_t **watch);

/* Tells all documents of one keyspace, and then what changes. It can go on where an earlier watch was left (position).
 * examples/cache.c keeps a cache up to date with it.
 *   - It is never faster than its reader: it tells `credit` changes, then as many more as cake_watch_grant allows
 *     (is_reset takes none). Nothing is queued meanwhile: of a document that changes several times, the last change is
 *     told, once.
 *   - What was there, or was missed, comes in order of timestamps, with is_local false. Later changes come as they take
 *     effect.
 *   - *watch is set before the first callback, which may need it for cake_watch_grant.
 *   - Nothing marks the end of what was there at the beginning. A reader that has to know it begins with only_new, and
 *     then calls cake_store_scan: when that returns, it has everything. If both tell of a key, the later timestamp
 *     counts, that of a delete too; of equal ones, what the watch told. After is_reset, scan again.
 *   - In a sharded keyspace, the order holds only within each shard, and is_local is false. While a shard is
 *     unavailable, its changes wait and the other shards continue. is_reset applies to the whole keyspace. With
 *     only_new, the call waits for the shards as cake_store_watch does. */
typedef struct cake_watch_options {
    size_t size;
    const char *keyspace;
    cake_slice_t position; /* of cake_watch_position, on any node of the cluster; empty: begin with all documents */
    uint64_t credit;       /* (1,024) changes to tell before the first grant */
    bool only_new;         /* with an empty position: begin with what changes from now on */
} cake_watch_options_t;

#define CAKE_WATCH_OPTIONS_INIT CAKE_SIZED(cake_watch_options_t)

/* CAKE_EINVAL (also a position of another keyspace), CAKE_EPARSE or CAKE_EVERSION (position), CAKE_ENOMEM,
 * CAKE_ECLOSED. */
CAKE_API int cake_store_watch_from(cake_store_t *store, const cake_watch_options_t *options, cake_change_fn fn,
                                   void *arg, cake_watch_t **watch);
/* So many more changes may be told. Any thread, the callback too. */
CAKE_API int cake_watch_grant(cake_watch_t *watch, uint64_t changes);

/* The place after the last change that was told; in a callback, after the change that it is told. Store it together
 * with what you make of the changes, and a later watch can go on from there. Any thread. With five nodes it takes some
 * 100 bytes, however often these have restarted. One that was taken while its node was catching up may lead to
 * is_reset. The position of a sharded keyspace takes about 40 bytes per shard. Free it with cake_position_free. */
typedef struct cake_position {
    void *data;
    size_t len;
} cake_position_t;

CAKE_API int cake_watch_position(cake_watch_t *watch, cake_position_t *position); /* CAKE_EINVAL: of cake_store_watch */
CAKE_API void cake_position_free(cake_position_t *position);                      /* a zeroed one is allowed */

/* ---- Single shards --------------------------------------------------------------------------------------------------
 * These functions serve programs that keep state for each shard, such as the index of examples/search.c. They treat an
 * unsharded keyspace as one shard, which has the number 0 and is on every node. */

typedef enum cake_shard_event_kind {
    /* A document of the shard has changed. */
    CAKE_WATCH_CHANGE,
    /* The watch may have missed deletes. Discard your state of this shard. All its documents follow. */
    CAKE_WATCH_RESET,
    /* A local watch has found a shard for which it has no position. The documents of that shard follow. */
    CAKE_WATCH_GAINED,
    /* The watch has reported the documents of the shard, so your state may serve queries. The event occurs once after
     * the start of the watch, and once after each gain or reset. While the shard has a quorum, your state then
     * has every write that a quorum had acknowledged before the watch started. */
    CAKE_WATCH_CAUGHT_UP,
    /* The shard has a better position, which can spare a resumed watch a reset. */
    CAKE_WATCH_PROGRESS,
    /* The shard has left the node of a local watch, or does not exist anymore. Discard its state and its position. */
    CAKE_WATCH_LOST
} cake_shard_event_kind_t;

typedef struct cake_shard_event {
    cake_shard_event_kind_t kind;
    uint32_t shard;
    /* This is the position of the shard after the event, and is empty only for CAKE_WATCH_LOST. Store it together with
     * your state of the shard. It is valid on every node. */
    cake_slice_t position;
    /* This member is NULL unless the kind is CAKE_WATCH_CHANGE. */
    const cake_change_t *change;
} cake_shard_event_t;

/* A function of this type runs on the event loop thread, and must not block. *event is valid until it returns. */
typedef void (*cake_shard_event_fn)(void *arg, const cake_shard_event_t *event);

/* This struct describes a watch of single shards. Initialize it with CAKE_SHARD_WATCH_OPTIONS_INIT. */
typedef struct cake_shard_watch_options {
    size_t size;
    const char *keyspace;
    /* The array has the latest position of each shard whose state you have kept, in any order. Any other shard starts
     * with all its documents. The positions are copied. */
    const cake_slice_t *positions;
    size_t position_count;
    /* The watch reports this many events, of any kind, before it needs cake_watch_grant. Default: 1,024. */
    uint64_t credit;
    /* The watch covers only the shards of which this node is a replica, and reads only the local copies. */
    bool only_local;
    /* Without positions, the watch skips the existing documents, except those of shards that its node gains later. */
    bool only_new;
} cake_shard_watch_options_t;

#define CAKE_SHARD_WATCH_OPTIONS_INIT CAKE_SIZED(cake_shard_watch_options_t)

/* Works like cake_store_watch_from, but each shard has its own position and its own resets. The watch accepts
 * cake_watch_grant and cake_watch_stop, but not cake_watch_position. Returns 0 or one of these errors:
 *
 * - CAKE_EINVAL: An argument is invalid, a position belongs to another keyspace, or a shard has two positions.
 * - CAKE_EPARSE or CAKE_EVERSION: A position is damaged, or is not the position of a single shard.
 * - CAKE_ENOMEM or CAKE_ECLOSED. */
CAKE_API int cake_store_watch_shards(cake_store_t *store, const cake_shard_watch_options_t *options,
                                     cake_shard_event_fn fn, void *arg, cake_watch_t **watch);

/* Works like cake_store_scan, but reads only the local copies of the listed shards. If `shards` is NULL, the scan
 * covers the shards that this node has at the start of the call. To scan in pages, pass the same list for each page.
 *
 * The scan fails with CAKE_EUNAVAILABLE, perhaps after some documents, if a shard is not on this node or leaves before
 * it has been read. cake_store_last_message then names the shard. A shard that does not exist is CAKE_EINVAL. */
CAKE_API int cake_store_scan_local(cake_store_t *store, const char *keyspace, const uint32_t *shards, size_t count,
                                   const cake_scan_t *range, cake_doc_fn fn, void *arg);

/* Stores the number of the shard that has this key. Any thread may call this function, and it sends no message.
 * Returns 0, CAKE_EINVAL, CAKE_ECLOSED, or CAKE_ENOTJOINED if a new node does not know the keyspace yet. */
CAKE_API int cake_store_shard_of(cake_store_t *store, const char *keyspace, cake_key_t key, uint32_t *shard);

/* This struct says where a shard is. A node that is still copying the shard is not listed. */
typedef struct cake_shard_route {
    /* These nodes have the shard. The first live_count of them are up, and of those, the nodes that are known to lag
     * come last. */
    const uint16_t *node_ids;
    size_t count, live_count;
    /* This node has the shard, and comes first in node_ids unless its copy lags. */
    bool is_local;
} cake_shard_route_t;

typedef struct cake_shard_map {
    /* This array is indexed by the number of the shard. */
    const cake_shard_route_t *const *shards;
    size_t shard_count;
} cake_shard_map_t;

/* Stores the locations of all shards of a keyspace in *map, as this node knows them. The call sends no message, and any
 * thread may make it. Returns 0, CAKE_EINVAL, CAKE_ENOMEM, CAKE_ECLOSED, or CAKE_ENOTJOINED if this node is new and
 * does not know the keyspaces of its cluster yet. */
CAKE_API int cake_store_shard_map(cake_store_t *store, const char *keyspace, cake_shard_map_t **map);

/* Frees a map, which may be NULL. */
CAKE_API void cake_shard_map_free(cake_shard_map_t *map);

#ifdef __cplusplus
}
#endif
#endif
