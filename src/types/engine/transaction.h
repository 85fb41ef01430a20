/* transaction.h: the interface between the data types and the store.
 *
 *      get, scan                  read the pending edits, and below them the storage backend
 *      put, delete, extend, wipe  add pending edits
 *      write                      commits all pending edits as one atomic write
 *
 * Commands run one after another in a transaction, and each command sees the edits of the earlier ones. A command is
 * therefore a plain function. It runs where the backend may be read: on the event loop thread with the in-memory
 * backend, and otherwise on a reader thread. A transaction that fails has changed nothing and can be repeated.
 *
 * Once `err` is set, reads find nothing and edits are ignored, so commands need not check for errors. A command that
 * has to read a lot *pauses* in the same way: its reply is discarded, and it runs again in the next transaction. */
#ifndef CAKE_TYPES_TRANSACTION_H
#define CAKE_TYPES_TRANSACTION_H

#include "base/list.h"
#include "base/map.h"
#include "base/pile.h"
#include "store/documents/wipe.h"
#include "store/store.h"
#include "types/encoding/order.h"

#define CAKE__PAUSED       1          /* This value of `err` is not an error. */
#define CAKE__PENDING      UINT64_MAX /* This is the timestamp of an edit that has not been written yet. */
#define CAKE__STEP_RECORDS 2048u      /* A command reads about this many records before it pauses. */

/* This is a record that was read. After a get, its bytes are valid until cake__txn_release. In a scan, they are valid
 * until the callback returns. */
typedef struct cake__found {
    cake_slice_t key, value;
    uint64_t expires_ms; /* This is in Unix milliseconds, or 0 if the record has no TTL. */
    cake_hlc_t hlc;      /* This is when the value was written. If a repair has copied it, the original counts. */
    cake_hlc_t version;  /* The record competes with other writes of its key by this timestamp. */
    cake_dot_t dot;
    cake__lineage_t lineage; /* A TTL change of the record gets this lineage. */
} cake__found_t;

/* This is the position of a scan. A zeroed cursor starts at the beginning. */
typedef struct cake__cursor {
    bool is_over;
    uint64_t left; /* In a dataset, this many members were still to come, not counting those added during the scan. */
    size_t len;
    uint8_t after[CAKE_KEY_MAX]; /* This is the key of the last record. */
} cake__cursor_t;

/* A transaction on a strong Redis database reads this copy of one register instead of the store, and is never written
 * to the store. The Redis port sends the result to the registers. */
typedef struct cake__copy {
    cake_slice_t key;
    uint64_t version; /* This is 0 if the register does not exist. */
    cake__found_t found;
    bool is_put;     /* A command has set the value. */
    bool is_renewed; /* A command has set the TTL. */
} cake__copy_t;

typedef struct cake__txn {
    cake_store_t *store;
    const cake_alloc_t *alloc;
    const struct cake__engine *engine; /* The engine implements key.h (engine.h). */
    struct cake__direct *direct;       /* The direct engine keeps its state here. The member is NULL for the store. */
    uint64_t run;                      /* This identifies the writer's counter shares. */
    uint64_t changes;                  /* This is the number of the writer's last change to a share. */

    /* These members belong to the current transaction. */
    struct cake__db *db; /* This is NULL until a command needs a database. */
    cake__copy_t *copy;
    bool has_directory;   /* The transaction uses and maintains db->directory. */
    bool borrows_rows;    /* Reads point into the in-memory backend, which cannot change meanwhile. */
    bool is_foreign;      /* The transaction only reads, on a thread of the application. */
    bool has_peers;       /* Other nodes may be writing concurrently. */
    bool writes_format_2; /* All replicas have CAKE__FEATURE_FORMAT_2. */
    bool ignores_ranks;   /* Another transaction of the database may be uncommitted, so rank indexes are left alone. */
    bool has_shares;      /* A share of `run` is among the edits. */
    bool has_backdated;   /* A value is among the edits that may lose against a stored record. */
    cake_hlc_t cleared_below;
    cake_hlc_t stamp_limit;  /* The write fails as stale unless its timestamps are below this one. */
    uint64_t repairs;        /* So many repairs had removed records, which watches do not report. */
    unsigned refused_ahead;  /* This is the counter of store/documents/lane.h at the start. */
    cake__map_t by_key;      /* This map holds the pending edits. */
    cake__list_t edits;      /* The edits are written in this order. */
    cake__list_t unordered;  /* No scan has needed these edits yet. */
    cake__order_t order;     /* The other edits are sorted by key here. */
    cake__page_pool_t pages; /* This pool allocates that order, whose values are the addresses of the edits. */
    cake__pile_t pile;       /* The edits are allocated from this pile. */
    size_t count, bytes;
    uint64_t edits_made;  /* This number grows with every edit, including one that replaces a pending edit. */
    uint64_t snapshot_id; /* `snapshot` holds the stored records of the last range that had this snapshot_id. */
    cake__buf_t snapshot;
    cake__buf_t scratch; /* A value is encoded here before it is put. */
    int err;             /* This is the first error. */
    const char *problem; /* If set, this message replaces the text of the error. */

    /* These members belong to the current command. */
    uint64_t now_ms;       /* Keys expire as of this time. It is 0 in a foreign transaction, which uses the clock. */
    uint64_t clock_lag_ms; /* An import holds now_ms this far before the wall clock. */
    cake_hlc_t
        as_of; /* Unless this timestamp is 0, the command restores values as of that time (cake_write_options_t). */
    size_t result_max;     /* If this is not 0, the command may collect at most so many bytes for its result. */
    bool may_pause;        /* The command has made no edit and is not nested in another command. */
    bool is_only_looking;  /* Reads do not count as use of a key (evictor.h). */
    const void *nonempty;  /* The command knows that the collection of this directory entry has elements. */
    cake__list_t replaced; /* The command may still refer to these edits, which later edits have replaced. */
    cake_doc_t **read;     /* The command may also refer to these documents. */
    size_t read_count, read_capacity;
} cake__txn_t;

/* ---- on the event loop thread -------------------------------------------------------------------------------------*/

void cake__txn_init(cake__txn_t *txn, cake_store_t *store);
/* Initializes a transaction that never writes, and therefore needs no run. */
void cake__txn_init_reader(cake__txn_t *txn, cake_store_t *store);
void cake__txn_free(cake__txn_t *txn);
void cake__txn_begin(cake__txn_t *txn);
/* Returns whether peers may have received a write that the local disk has rejected since the transaction began. */
bool cake__txn_was_sent_ahead(const cake__txn_t *txn);
/* Ends the transaction after its write has been committed locally or has failed. */
void cake__txn_end(cake__txn_t *txn, bool is_written);

/* Returns a new run for the writer of this run. The next 15 numbers are also free for use. */
uint64_t cake__run_renew(const cake_store_t *store, uint64_t run);

/* All runs of one writer have these bits in common. */
static inline uint32_t cake__writer_of_run(uint64_t run)
{
    return (uint32_t)(run >> 24);
}

/* ---- on the thread that reads -------------------------------------------------------------------------------------*/

/* Prepares a read-only transaction on a thread of the application. Finish it with cake__txn_close. */
void cake__txn_open_foreign(cake__txn_t *txn, struct cake__db *db);
/* Frees a read-only transaction and returns its error. */
int cake__txn_close(cake__txn_t *txn);

/* This struct describes how a transaction is written. */
typedef struct cake__commit {
    cake_write_options_t options;
    const cake_edit_t *appended; /* These edits follow the pending ones in the same write. */
    size_t appended_count;
    cake_event_fn committed; /* If set, this runs when the write is on this node and has to wait for its level. */
} cake__commit_t;

/* Starts the write, which must have at least one edit. If the function returns 0, fn receives the result. */
int cake__txn_commit(cake__txn_t *txn, const cake__commit_t *commit, cake_done_fn fn, void *arg);
int cake__txn_write(cake__txn_t *txn, cake_consistency_t level, cake_done_fn fn, void *arg);
/* Forgets the edits and the error, so that the next transaction can follow on the same thread. */
void cake__txn_clear(cake__txn_t *txn);

/* Frees what the last command has read. */
void cake__txn_release(cake__txn_t *txn);
/* Frees the documents that were read since txn->read_count had this value. A command that reads an unbounded number of
 * values must call this function for each value. */
void cake__txn_release_to(cake__txn_t *txn, size_t read_count);

/* The transaction keeps its first error. */
static inline void cake__txn_fail(cake__txn_t *txn, int err)
{
    txn->err = txn->err != 0 ? txn->err : err;
}

void cake__txn_refuse(cake__txn_t *txn, const char *problem);
/* Returns false if the command cannot pause and has to continue. */
bool cake__txn_pause(cake__txn_t *txn);
/* Updates txn->now_ms. The time stands still between two calls, so no key expires within a MULTI or a script. */
void cake__txn_read_clock(cake__txn_t *txn);
bool cake__txn_is_over(const cake__txn_t *txn, uint64_t expires_ms);
/* Returns a timestamp that is later than every write which this node has made or seen. */
cake_hlc_t cake__txn_now(const cake__txn_t *txn);

bool cake__txn_get(cake__txn_t *txn, cake_slice_t key, cake__found_t *out);
/* Finds the dot of the last stored write of a record, which may be its delete. Returns false if the record has never
 * been stored or its tombstone has been purged. */
bool cake__txn_get_last_dot(cake__txn_t *txn, cake_slice_t key, cake_dot_t *out);
/* Returns whether a delete of the record is pending. */
bool cake__txn_deletes(const cake__txn_t *txn, cake_slice_t key);
/* Returns whether the change is what a pending edit writes. */
bool cake__txn_writes(const cake__txn_t *txn, const cake_change_t *change);
/* Adds the hash (cake__hash_bytes) of every key that has a pending edit to the map. Returns 0 or CAKE_ENOMEM. */
int cake__txn_list_keys(const cake__txn_t *txn, cake__map_t *hashes);
cake__found_t cake__found_stored(const cake_doc_t *doc);
void cake__found_of_row(const cake_row_t *row, cake__found_t *out);

typedef struct cake__range {
    cake_slice_t prefix;
    size_t most; /* The scan examines at most this many records, or all records if this is 0. */
    bool keys_only;
    bool only_pending;
    /* If this is not 0 and equals the value in the previous such scan of the transaction, the records that were stored
     * then are used again. The value must identify the prefix. */
    uint64_t snapshot_id;
    /* The callback does not read, edit or move the cursor. It can therefore run inside the backend's scan, which saves
     * copying the records. */
    bool is_streamed;
} cake__range_t;

/* Calls fn for the records after the cursor, in the order of their keys. fn returns false to stop. It may read, edit
 * and advance the cursor. The cursor may be NULL. */
typedef bool (*cake__found_fn)(void *arg, const cake__found_t *found);
void cake__txn_scan(cake__txn_t *txn, const cake__range_t *range, cake__cursor_t *cursor, cake__found_fn fn, void *arg);
/* Returns whether the range has at least one record. */
bool cake__txn_has_any(cake__txn_t *txn, const cake__range_t *range);

void cake__txn_put(cake__txn_t *txn, cake_slice_t key, cake_slice_t value, uint64_t expires_ms);
/* Works like cake__txn_put for a document or an element, which txn->as_of backdates. */
void cake__txn_put_value(cake__txn_t *txn, cake_slice_t key, cake_slice_t value, uint64_t expires_ms);
/* Writes a record without a TTL that competes with other writes as if it had this timestamp. */
void cake__txn_put_as_of(cake__txn_t *txn, cake_slice_t key, cake_slice_t value, cake_hlc_t version);
void cake__txn_delete(cake__txn_t *txn, cake_slice_t key);
/* Deletes only this version of a record. A newer version wins, even if its timestamp is below that of the delete. */
void cake__txn_delete_version(cake__txn_t *txn, cake_slice_t key, cake_hlc_t version);
/* Changes the expiry time of a record without overwriting a newer version. found->value may differ from the stored
 * value. The write fails with CAKE_ECONFLICT if the record has changed on this node. */
void cake__txn_extend(cake__txn_t *txn, const cake__found_t *found, uint64_t expires_ms);

/* This says what a collection tombstone does to a counter share that is incremented concurrently with it. */
typedef enum cake__wipe_mode {
    CAKE__WIPE_WHOLE_SHARES, /* The share is deleted with all of its increments (format 1). */
    CAKE__WIPE_SEEN_SHARES   /* The share stays, and the caller writes resets for what it has seen (format 2). */
} cake__wipe_mode_t;

/* Deletes the records with this prefix that are older than as_of. CAKE__PENDING deletes all records so far. */
void cake__txn_wipe(cake__txn_t *txn, cake_slice_t prefix, cake_hlc_t as_of, cake__wipe_mode_t mode);

#endif
