/* datacake/storage.h: where a store keeps its documents on this node. Use one that is there: <datacake/sqlite.h> and
 * <datacake/lmdb.h> keep them in files, cake_memory_open below in memory. Or implement this interface, to keep them
 * elsewhere.
 *
 *   cake_storage_t *storage;
 *   cake_memory_open(&storage);
 *   cake_store_open(node, storage, NULL, &store);       from now on the storage belongs to the store
 *
 * The rest of this page is for those who implement a storage. Begin with examples/storage_template.c.
 *
 * What a storage holds
 *   rows    (keyspace, id) -> key, value, hlc, dot, live or tombstone. There is at most one row per id. An id belongs
 *           to one key for ever, and most ids contain their key (key.h: cake_id_key).
 *   metas   (lane, name) -> bytes: small records of the store itself. They are written together with the rows that they
 *           describe.
 *   lanes   independent writers. A keyspace belongs to one lane for ever, and a batch is for one lane.
 *
 * Threads
 *   writes   One at a time per lane; different lanes write at once. They come on the lane's thread. With
 *            CAKE_STORAGE_WRITES_ANYWHERE they also come on the thread that waits for the write, which saves two
 *            switches of threads.
 *   reads    With CAKE_STORAGE_CONCURRENT_READS they come on any thread, several at once, also during writes. Otherwise
 *            they come on the lane's thread of the keyspace, like the writes. A read sees whole batches only, and all
 *            that had ended before it began.
 *   backups  An instance (datacake/instance.h) is an exception, regardless of the flags. Its backup reads on the thread
 *            that has called the backup, and a restore writes on the thread that opens the instance. Without
 *            CAKE_STORAGE_CONCURRENT_READS, no other call runs meanwhile.
 * A callback must not call the storage, unless that allows it. The slices that it gets are valid for the call.
 *
 * A batch has to be there as a whole after a crash, or not at all. If only a part of it is, deletes or acknowledged
 * writes are lost for good. Run cake_storage_suite_run() on your storage: it tries that. */
#ifndef DATACAKE_STORAGE_H
#define DATACAKE_STORAGE_H

#include <stdio.h>

#include <datacake/hlc.h>
#include <datacake/key.h>

#ifdef __cplusplus
extern "C" {
#endif

typedef struct cake_storage cake_storage_t;

/* ---- documents: what reads return -----------------------------------------------------------------------------------
 * A document belongs to whoever gets it, and any thread may use it. Key and value are followed by a zero byte that
 * their length does not count, so that text can be printed as it is. These calls take NULL as an empty document with
 * the timestamp 0. */
typedef struct cake_doc cake_doc_t;

CAKE_API cake_doc_t *cake_doc_new(const cake_alloc_t *alloc, cake_slice_t key, cake_slice_t value, cake_hlc_t hlc,
                                  cake_dot_t dot); /* copies key and value; NULL: out of memory */
CAKE_API void cake_doc_free(cake_doc_t *doc);      /* NULL allowed */
CAKE_API cake_slice_t cake_doc_key(const cake_doc_t *doc);
CAKE_API cake_slice_t cake_doc_value(const cake_doc_t *doc);
CAKE_API cake_hlc_t cake_doc_timestamp(const cake_doc_t *doc);
CAKE_API cake_dot_t cake_doc_dot(const cake_doc_t *doc);
CAKE_API uint64_t cake_doc_expires(const cake_doc_t *doc); /* Unix ms from which on it is gone; 0: it stays */

/* ---- writing ------------------------------------------------------------------------------------------------------*/
typedef enum cake_write_kind {
    CAKE_WRITE_PUT,       /* the row becomes live, with this value */
    CAKE_WRITE_TOMBSTONE, /* the row becomes a tombstone without a value; it is made if there is none */
    CAKE_WRITE_ERASE      /* the row is removed, live or dead, if there is one; find it by id, as key may be empty */
} cake_write_kind_t;

/* The node that a write came from. It has the write on its disk, though it need not have made it. Its copy may have an
 * older timestamp, because a repair can give a document a new one (docs/concepts/replication.md).
 *
 * A storage with CAKE_STORAGE_FETCHES can use this to get from that node what is too large for a message, before write
 * returns: see examples/blobs.c. Meanwhile it has to call progress every few seconds, so that neither side gives up.
 * Use progress and call only on the thread of write, and only until it returns. */
struct cake_reply;
typedef struct cake_write_context {
    uint16_t node_id;            /* never 0 */
    const char *address;         /* of its RPC server; empty: the node is gone */
    void (*progress)(void *arg); /* cheap: call it for each piece */
    void *arg;                   /* for progress and call */
    /* Calls a service of that node ("/service/method") and waits for the answer, as cake_channel_call of
     * <datacake/rpc.h> does. CAKE_ENOTFOUND: the node is not known any more. CAKE_ECLOSED: this node stops.
     * CAKE_EDEADLK. */
    int (*call)(void *arg, const char *path, const void *data, size_t len, uint64_t timeout_ms,
                struct cake_reply **reply);
} cake_write_context_t;

typedef struct cake_write {
    cake_write_kind_t kind;
    cake_slice_t keyspace, key, value;
    cake_id_t id;
    cake_hlc_t hlc;
    cake_dot_t dot;
    const cake_write_context_t *context; /* NULL: this node made the write */
} cake_write_t;

typedef struct cake_meta_write {
    cake_slice_t name;  /* 1 to 255 bytes */
    cake_slice_t value; /* data NULL: remove it */
} cake_meta_write_t;

/* The writes are applied in order. One row may occur several times. */
typedef struct cake_batch {
    unsigned lane;
    const cake_write_t *writes;
    size_t write_count;
    const cake_meta_write_t *metas;
    size_t meta_count;
} cake_batch_t;

/* ---- reading ------------------------------------------------------------------------------------------------------*/
typedef struct cake_row {
    cake_id_t id; /* scan may leave it zero, if the storage does not keep it */
    cake_slice_t key, value;
    cake_hlc_t hlc;
    cake_dot_t dot;
    bool is_tombstone;
} cake_row_t;

typedef struct cake_scan {
    cake_slice_t prefix; /* only keys that begin with it; empty: all */
    cake_slice_t after;  /* only keys that are greater, bytewise; empty: from the first */
    size_t limit;        /* 0: none */
    bool keys_only;      /* values may be left empty */
} cake_scan_t;

/* Return 0 to go on; anything else stops the scan, which then returns it. */
typedef int (*cake_row_fn)(void *arg, const cake_row_t *row);
typedef int (*cake_name_fn)(void *arg, const char *name);
typedef int (*cake_meta_fn)(void *arg, cake_slice_t name, cake_slice_t value);

/* Lets the store skip deleted and expired rows. A backend may call this function at the start of scan, with the
 * arguments of that scan. If the result is NULL, the scan is an ordinary one. Otherwise:
 *
 *   - The scan also passes tombstones to fn. They do not count toward the limit.
 *   - Whenever fn has returned 0 and *result is not empty, the scan continues at the first key that is not less than
 *     *result, in the same snapshot. That key is greater than the key of the last row. It is valid until the next call
 *     of fn.
 *
 * A backend that does not call this function works, but each of its scans reads all deleted rows in the range. */
CAKE_API const cake_slice_t *cake_scan_skip_key(cake_row_fn fn, void *arg);

#define CAKE_STORAGE_CONCURRENT_READS 1u /* reads may come on any thread */
#define CAKE_STORAGE_INLINE           2u /* no call waits for I/O: all may come on the loop thread */
#define CAKE_STORAGE_FETCHES          4u /* write() calls other nodes: a batch has writes of one. Not with INLINE */
#define CAKE_STORAGE_WRITES_ANYWHERE  8u /* writes may come on any thread, still one at a time per lane */

#define CAKE_STORAGE_VERSION   1u
#define CAKE_STORAGE_LANES_MAX 256u

/* A meta of lane 0, by which the store knows that its node counts for quorums. If it is there, backup() has to give it
 * the other value in the copy: a node that starts with a copy lacks what it has acknowledged since, and must catch up
 * before it counts. */
#define CAKE_JOINED_META    "joined"
#define CAKE_JOINED_IN_COPY "\2"

/* Calls that can fail return 0 or CAKE_ENOMEM, CAKE_EIO, CAKE_ENOSPC, CAKE_ECORRUPT, CAKE_EBUSY, CAKE_ETOOBIG. A
 * keyspace that is not there is empty when it is read, and made when it is written. */
typedef struct cake_storage_ops {
    uint32_t version;
    uint32_t flags;

    unsigned (*lanes)(cake_storage_t *storage);                          /* at least 1; never changes */
    unsigned (*lane_of)(cake_storage_t *storage, cake_slice_t keyspace); /* never changes for a keyspace */

    /* Atomic and durable. 0: all of the batch survives a crash. An error: nothing of it is there now.
     *
     * A storage may be unable to say whether a failed batch has reached the disk. Then the batch may turn up after a
     * restart, as a whole, but only if no later batch of its lane has succeeded.
     *
     * CAKE_ETOOBIG: a key is longer than CAKE_KEY_MAX. A lane that does not exist is an error, too. */
    int (*write)(cake_storage_t *storage, const cake_batch_t *batch);

    /* Live rows only: CAKE_ENOTFOUND. */
    int (*get)(cake_storage_t *storage, cake_slice_t keyspace, cake_slice_t key, cake_doc_t **doc);
    /* Rows, live or dead, in the order of ids; those that do not exist are left out. */
    int (*fetch)(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count, cake_row_fn fn,
                 void *arg);
    /* Live rows, in bytewise order of their keys. See also cake_scan_skip_key. */
    int (*scan)(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn, void *arg);
    /* Every row, in any order, with id and key but without value. */
    int (*metadata)(cake_storage_t *storage, cake_slice_t keyspace, cake_row_fn fn, void *arg);
    int (*keyspaces)(cake_storage_t *storage, cake_name_fn fn, void *arg); /* those that ever had a row; any order */
    int (*metas)(cake_storage_t *storage, unsigned lane, cake_slice_t prefix, cake_meta_fn fn, void *arg);

    /* Checks that the data is whole. CAKE_ECORRUPT: it is not, and report says why. May be NULL. */
    int (*check)(cake_storage_t *storage, char *report, size_t size);
    void (*close)(cake_storage_t *storage); /* frees it; no other call may be under way */

    /* Copies everything to the new directory dir, in whole batches and with CAKE_JOINED_META changed. The copy opens as
     * a storage of the same kind. Any thread, also during writes and reads. CAKE_ECONFLICT: dir exists. May be NULL. */
    int (*backup)(cake_storage_t *storage, const char *dir);
} cake_storage_ops_t;

/* Your struct begins with this. */
struct cake_storage {
    const cake_storage_ops_t *ops;
};

static inline void cake_storage_close(cake_storage_t *storage)
{
    if (storage != NULL)
        storage->ops->close(storage);
}

CAKE_API void cake_storage_free(cake_storage_t *storage); /* the same, not inline: for bindings */

/* ---- the storage in memory: keeps nothing beyond close --------------------------------------------------------------
 * Callbacks of scan and metadata may take their time, and may call the storage, but not close it. Writes go on
 * meanwhile. A read begins at once, however long it is, and copies nothing. What is replaced or erased during a read is
 * freed when the read has ended, and does not count for max_bytes. Until then erasing needs memory, too.
 * A batch that only deletes may pass max_bytes by a sixteenth. Tombstones have a separate budget, which is max_bytes or
 * 16 MiB, whichever is larger. Only the tombstones beyond that budget count toward max_bytes. A store that is
 * catching up with another replica may use twice the limit and twice the budget.
 *
 * max_footprint_bytes is an alternative to max_bytes. It also counts the memory that the process uses to index each
 * record, and it includes the tombstones, whose budget is a quarter of it. Setting both limits causes CAKE_EINVAL. */
typedef struct cake_memory_options {
    size_t size;
    const cake_alloc_t *alloc;    /* NULL: the C library's */
    uint64_t max_bytes;           /* of keys and values; writes above it fail with CAKE_ENOSPC; 0: no limit */
    uint64_t max_footprint_bytes; /* This limits the memory that the data occupies. Default: no limit. */
} cake_memory_options_t;

#define CAKE_MEMORY_OPTIONS_INIT CAKE_SIZED(cake_memory_options_t)

CAKE_API int cake_memory_open(cake_storage_t **storage);
CAKE_API int cake_memory_open_with(const cake_memory_options_t *options, cake_storage_t **storage);

/* ---- the conformance suite ------------------------------------------------------------------------------------------
 * The factory opens the storage to test. fresh true: an empty one. fresh false: the one that was closed last, with what
 * it held; CAKE_EUNAVAILABLE if it keeps nothing (then the cases that open it again are skipped, and the report says
 * so). */
typedef int (*cake_storage_factory_fn)(void *arg, bool fresh, cake_storage_t **storage);

/* Runs all cases, and writes a line for each to report, which may be NULL. 0: all have passed; else CAKE_EINTERNAL. It
 * starts threads that read during writes, if the storage says that this is allowed. */
CAKE_API int cake_storage_suite_run(cake_storage_factory_fn factory, void *arg, FILE *report);

typedef struct cake_storage_suite_options {
    size_t size;
    size_t rows;      /* in the case with many rows; 0: 100,000 */
    size_t steps;     /* in the case with random batches; 0: 2,000 */
    uint64_t seed;    /* for the random batches */
    const char *only; /* runs only cases whose name contains this; NULL: all */
    /* How often a child process is killed while it writes; 0: 8. SIZE_MAX: never, for a storage that cannot be opened
     * in a child process. */
    size_t kills;
    /* Makes the disk under the storage full (CAKE_ENOSPC), fail (CAKE_EIO), or work again (0). arg is that of the
     * factory. NULL: the cases of failing disks are skipped. */
    int (*break_disk)(void *arg, int err);
    /* Makes a copy by the storage's backup, in the place of the copy before, and opens it. arg is that of the factory.
     * NULL: the case of copies is skipped. */
    int (*open_copy)(void *arg, cake_storage_t *storage, cake_storage_t **copy);
    /* The suite calls this function instead of fork, with the arg of the factory. An interpreter needs it to keep
     * working in the child process. Default: fork. */
    int (*fork_process)(void *arg);
} cake_storage_suite_options_t;

#define CAKE_STORAGE_SUITE_OPTIONS_INIT CAKE_SIZED(cake_storage_suite_options_t)

CAKE_API int cake_storage_suite_run_with(const cake_storage_suite_options_t *options, cake_storage_factory_fn factory,
                                         void *arg, FILE *report);

/* ---- wrappers for tests ---------------------------------------------------------------------------------------------
 * cake_storage_instrument tells of every call, cake_storage_inject makes calls fail. Both pass calls on to `inner` and
 * have its flags. After 0 `inner` belongs to the wrapper, which closes it. */

/* One call that has ended. Valid while the hook runs, which is on the thread of the call. */
typedef struct cake_storage_call {
    const char *name; /* "write", "get", ... */
    cake_slice_t keyspace;
    size_t count;   /* write: writes and metas; fetch: ids; else what was given out */
    uint64_t bytes; /* keys and values written, values read */
    int result;
    uint64_t duration_ns; /* 0: now_ns is NULL */
} cake_storage_call_t;

typedef struct cake_instrument_options {
    size_t size;
    const cake_alloc_t *alloc;     /* NULL: the C library's */
    uint64_t (*now_ns)(void *arg); /* the clock for duration_ns; may be NULL */
    void (*call)(void *arg, const cake_storage_call_t *call);
    void *arg;  /* for both */
    FILE *file; /* with call NULL: gets a line for each call */
} cake_instrument_options_t;

#define CAKE_INSTRUMENT_OPTIONS_INIT CAKE_SIZED(cake_instrument_options_t)

CAKE_API int cake_storage_instrument(cake_storage_t *inner, const cake_instrument_options_t *options,
                                     cake_storage_t **storage);

typedef struct cake_fault {
    bool is_read;     /* true: reads fail; false: write fails */
    bool is_repeated; /* all calls from the nth on */
    bool is_applied;  /* the write is done and durable, and returns the error all the same */
    uint64_t nth;     /* which call fails: 1 is the next; 0: none */
    int err;          /* what it returns */
} cake_fault_t;

CAKE_API int cake_storage_inject(cake_storage_t *inner, const cake_alloc_t *alloc, cake_storage_t **storage);
/* Sets the fault of reads or that of writes, in the place of the one before. Any thread. */
CAKE_API void cake_storage_fail(cake_storage_t *injected, const cake_fault_t *fault);

#ifdef __cplusplus
}
#endif
#endif
