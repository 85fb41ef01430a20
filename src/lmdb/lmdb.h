/* lmdb.h: a storage that keeps its rows in LMDB files, one per lane.
 *
 *      dir/lock             locked by the process that has the directory open
 *      dir/lane-000.mdb     an LMDB environment (MDB_NOSUBDIR), with its -lock file beside it
 *
 * Each environment has these databases, called tables here. Numbers are big-endian in keys and little-endian in values:
 *
 *      about   "version", "lane", "lanes" -> u32
 *      names   keyspace name -> u32 number
 *      rows    keyspace number u32, key -> record
 *      ids     keyspace number u32, id -> key                    for keys that their id does not contain
 *      late-0, late-1   number u64 (native) -> keyspace number u32, id, key   new entries for ids (late.c)
 *      large   keyspace number u32, id -> record with its key    for keys of 507 bytes and more (rows.c)
 *      metas   name -> value, checksum u64                       version 3 has no checksum (checksums.c)
 *
 *   env.c    opening, growing, closing an environment      rows.c   records within a transaction
 *   late.c   new ids of long keys, which are collected and then moved to table ids, many at once
 *   write.c  batches   read.c  reads   lmdb.c  the storage as a whole: open, check, backup, close
 *   checksums.c   the change between versions 3 and 4     page_check.c   the check of all pages at opening
 *   shrink.c, free_list.c, pages.c   returning unused space to the file system
 *
 * Threads: a writer holds the lock of the lane's shrinker. Any thread may read, and holds a slot of the lane during its
 * transaction. To move the map, the writer takes all slots first, so that nobody reads. */
#ifndef CAKE_LMDB_LMDB_H
#define CAKE_LMDB_LMDB_H

#include <lmdb.h>
#include <stdatomic.h>

#include <datacake/lmdb.h>

#include "base/lock.h"
#include "disk/names.h"
#include "disk/reserve.h"
#include "disk/shrinker.h"
#include "storage/checksum.h"
#include "storage/storage.h"

#define CAKE__LMDB_VERSION    4u /* 1: without late-0 and late-1; 2: ids held keys of up to 15 bytes only */
#define CAKE__LMDB_PLAIN      3u /* This is the last version without checksums. */
#define CAKE__LMDB_MAP_BYTES  (UINT64_C(1) << 30) /* where a process has little address space; else 64 times as much */
#define CAKE__LMDB_DIRECT_MAX 507u /* The record of a key of this many bytes or more is in the table `large`. */
#define CAKE__LMDB_READERS    256u
#define CAKE__LATE_HEAD       20u /* of an entry in late-0 or late-1: keyspace, id; the key follows */
#define CAKE__LMDB_SLOTS      48u /* reads at once; more wait. A thread may hold all, and ThreadSanitizer allows 64 */

typedef enum cake__lmdb_table {
    CAKE__TABLE_ABOUT,
    CAKE__TABLE_NAMES,
    CAKE__TABLE_ROWS,
    CAKE__TABLE_IDS,
    CAKE__TABLE_LARGE,
    CAKE__TABLE_METAS,
    CAKE__TABLE_LATE_0,
    CAKE__TABLE_LATE_1,
    CAKE__TABLES
} cake__lmdb_table_t;

/* A slot for one reader at a time. Its transaction stays open after a read, so all reads between two batches share it.
 * Before a batch the writer resets the transactions of idle slots, which would keep old pages from being reused. */
typedef struct cake__lmdb_reader {
    cake__lock_t lock;          /* held while in use */
    MDB_txn *txn;               /* NULL: not begun yet */
    atomic_bool is_open;        /* The transaction has a snapshot. This changes only under the lock. */
    atomic_uint_fast64_t since; /* its snapshot has at least so many commits of the lane; UINT64_MAX: idle */
    uint8_t apart[64];          /* keeps the next slot, which another thread uses, in another cache line */
} cake__lmdb_reader_t;

/* An id of a long key that is not in table ids yet; see late.c. */
typedef struct cake__late_entry {
    cake_id_t id;
    uint64_t number; /* the key of its row in the half's table */
    uint32_t keyspace, next;
} cake__late_entry_t;

typedef struct cake__late_half {
    cake__lmdb_table_t table;
    cake__late_entry_t *entries;
    uint32_t *buckets; /* a hash table of entries: 1 + index; 0: none. It has `capacity` buckets, a power of two */
    uint32_t *order;   /* the entries sorted by keyspace and id; NULL: this half is being filled */
    size_t count, capacity;
    size_t merged;       /* so many of order have been moved to ids */
    uint64_t dropped_at; /* the commit that emptied its table; 0: not yet */
} cake__late_half_t;

typedef struct cake__late {
    cake__rwlock_t lock; /* shared by readers; the writer takes it alone */
    cake__late_half_t halves[2];
    unsigned filling; /* the half that new ids go to */
    size_t least;     /* entries before a half is merged */
    uint64_t next_number;
    size_t count_before, merged_before;
    bool drops;
} cake__late_t;

typedef struct cake__lmdb_key {
    size_t len;
    uint64_t words[CAKE_KEY_MAX / 8 + 1];
} cake__lmdb_key_t;

/* A round of shrink.c continues at this position. */
typedef struct cake__lmdb_position {
    unsigned table;       /* The value CAKE__TABLES means that the round has ended. */
    cake__lmdb_key_t key; /* An empty key is the beginning of the table. */
    bool is_key_done;     /* The round continues after the key, and not at the key. */
    uint64_t limit;       /* The round vacates this page and all later pages. */
} cake__lmdb_position_t;

typedef struct cake__lmdb_shrink {
    cake__lmdb_position_t position;
    unsigned rounds;
    uint64_t moves_max; /* The next step ends when it has moved this many pages. */
    bool is_sorted;     /* The previous step has sorted the free list. */
} cake__lmdb_shrink_t;

typedef struct cake__lmdb_lane {
    struct cake__lmdb *storage;
    unsigned number;
    char path[1024];
    MDB_env *env;
    MDB_dbi tables[CAKE__TABLES];
    uint32_t version;    /* This is CAKE__LMDB_VERSION or CAKE__LMDB_PLAIN. Only the writer uses the member. */
    uint64_t refused;    /* the last transaction, if its commit failed: it must not show; 0: it did not fail */
    bool is_sure;        /* the meta pages that were found at opening are on the disk */
    int64_t next_name;   /* the number of the next new keyspace */
    bool is_map_largest; /* it could not grow */
    cake__late_t late;
    cake__reserve_t reserve;
    cake__shrinker_t shrinker;
    cake__lmdb_shrink_t shrink;
    atomic_uint_fast64_t commits;
    cake__lock_t entry; /* held while readers are stopped; new readers wait for it */
    atomic_bool is_entry_shut;
    cake__lock_t entry_of_long; /* the same for scans and copies, for as long as the writer waits */
    atomic_uint wanted;         /* the slot that the writer waits for, and nobody else takes; CAKE__LMDB_SLOTS: none */
    cake__lmdb_reader_t readers[CAKE__LMDB_SLOTS];
} cake__lmdb_lane_t;

typedef struct cake__lmdb {
    cake_storage_t base;
    cake_alloc_t alloc;
    cake_log_t log;
    bool is_relaxed;
    uint64_t map_bytes;
    size_t late_least;
    cake__dir_lock_t lock;
    unsigned lane_count;
    cake__names_t names;
    cake__verifier_t verifier;
    char dir[1024];
    cake__lmdb_lane_t lanes[];
} cake__lmdb_t;

typedef struct cake__lmdb_settings {
    cake_lmdb_options_t given;
    size_t late_least; /* for tests: how many ids a half takes before it is merged; 0: chosen by the size of the file */
} cake__lmdb_settings_t;

int cake__lmdb_open(const char *dir, const cake__lmdb_settings_t *settings, cake_storage_t **storage);

static inline cake__lmdb_t *cake__lmdb_of(cake_storage_t *storage)
{
    return CAKE_CONTAINER_OF(storage, cake__lmdb_t, base);
}

static inline MDB_val cake__val(const void *data, size_t len)
{
    union { /* LMDB takes what it only reads as non-const */
        const void *from;
        void *to;
    } pointer = {data};
    return (MDB_val){len, pointer.to};
}

static inline cake_slice_t cake__val_slice(MDB_val val)
{
    return cake__slice(val.mv_data, val.mv_size);
}

/* ---- env.c ------------------------------------------------------------------------------------------------------- */

/* The CAKE_E... code for a return code of LMDB. */
int cake__lmdb_err(int code);

/* Returns CAKE_EVERSION if the loaded LMDB library has another file format than the library of the build. */
int cake__lmdb_check_library(const cake_log_t *log);

int cake__lmdb_recognise(const char *path, const cake_log_t *log); /* changes nothing. CAKE_ENOTFOUND, CAKE_ECORRUPT */
int cake__lmdb_make(const char *dir, const char *path, unsigned lane, unsigned lanes, const cake_log_t *log);

/* Opens a file read-only while another process may write to it. Sets *lanes to the number of lanes. */
int cake__lmdb_open_for_copy(const char *path, MDB_env **env, unsigned *lanes, const cake_log_t *log);
/* Verifies a copy, and marks its CAKE_JOINED_META if that exists. Returns a code of LMDB. */
int cake__lmdb_mark_copy(const char *path, cake__verifier_t *verifier);

/* Opens the lane's file and checks that it is this lane, of *lanes in all. 0: *lanes is set to their number. After an
 * error lane->env is NULL. */
int cake__lmdb_env_open(cake__lmdb_lane_t *lane, unsigned *lanes, bool checks_pages);
void cake__lmdb_env_close(cake__lmdb_lane_t *lane);
int cake__lmdb_env_grow(cake__lmdb_lane_t *lane);        /* doubles the map; the caller must have no transaction */
void cake__lmdb_env_grow_ahead(cake__lmdb_lane_t *lane); /* the same, if much of it is used and nobody reads */
/* A meta page could not be written: LMDB refuses all further use, and the transaction may be on the disk or not. */
bool cake__lmdb_env_is_broken(cake__lmdb_lane_t *lane);
int cake__lmdb_env_reopen(cake__lmdb_lane_t *lane); /* when it is broken */
/* A commit that has failed may show at opening, though the disk has not got it. Returns a code of LMDB. */
int cake__lmdb_env_make_sure(cake__lmdb_lane_t *lane);
/* Whether the file has so much room in pages that are free, and that no reader sees. */
bool cake__lmdb_env_has_free(cake__lmdb_lane_t *lane, uint64_t bytes);
/* Returns the oldest transaction that a reader in any process sees, or else the latest transaction. */
uint64_t cake__lmdb_env_oldest_reader(cake__lmdb_lane_t *lane);
/* Makes a transaction commit even if it changes no row. Returns a code of LMDB. */
int cake__lmdb_env_touch(cake__lmdb_lane_t *lane, MDB_txn *txn);
const char *cake__lmdb_table_name(cake__lmdb_table_t table);
/* These functions access the version in the table `about`, and return a code of LMDB. */
int cake__lmdb_get_version(MDB_txn *txn, MDB_dbi about, uint32_t *version);
int cake__lmdb_put_version(MDB_txn *txn, MDB_dbi about, uint32_t version);

/* ---- checksums.c ------------------------------------------------------------------------------------------------- */

/* Adds the checksums of the metas, or removes all checksums. Returns 0 or a CAKE_E code. */
int cake__lmdb_change_version(cake__lmdb_lane_t *lane, uint32_t version);
/* Removes all checksums, unless the file is damaged, because nothing could detect that damage afterward. */
int cake__lmdb_remove_checksums(cake__lmdb_lane_t *lane);

/* The next three functions return codes of LMDB. */

/* Verifies a stored meta, and removes the checksum from *value. */
int cake__lmdb_verify_meta(const cake__verifier_t *verifier, uint32_t version, MDB_val name, MDB_val *value);
int cake__lmdb_put_meta(MDB_txn *txn, MDB_dbi metas, uint32_t version, cake_slice_t name, cake_slice_t value);
/* Verifies all metas, and also all rows if has_rows is true. The function uses only the table handles of the lane. */
int cake__lmdb_verify_checksums(cake__lmdb_lane_t *lane, MDB_txn *txn, cake__verifier_t *verifier, bool has_rows);

/* ---- page_check.c ------------------------------------------------------------------------------------------------ */

/* Returns a code of LMDB. No transaction may write meanwhile. */
int cake__lmdb_check_pages(cake__lmdb_lane_t *lane);

/* ---- shrink.c ---------------------------------------------------------------------------------------------------- */

extern const cake__shrinker_ops_t cake__lmdb_shrinker_ops;
/* Answers the question of storage/space.h. Any thread may call this function. */
int cake__lmdb_report_space(cake__lmdb_lane_t *lane, cake_meta_fn fn, void *arg);

/* ---- rows.c: rows within one transaction. All functions return codes of LMDB ------------------------------------- */
typedef struct cake__table_ref {
    cake__lmdb_lane_t *lane;
    MDB_txn *txn;
    uint32_t keyspace;
    MDB_cursor *rows; /* for batches: puts keys that follow each other without a search from the root; NULL: none */
} cake__table_ref_t;

/* Every cake_row_t that rows.c passes to a callback is the first member of this struct. */
typedef struct cake__lmdb_row {
    cake_row_t row;
    uint64_t checksum; /* The number 0 means that the record has none. */
} cake__lmdb_row_t;

int cake__lmdb_put_row(const cake__table_ref_t *ref, const cake_write_t *write);
int cake__lmdb_erase_row(const cake__table_ref_t *ref, const cake_id_t *id); /* 0 when there is none */
int cake__lmdb_get_row(const cake__table_ref_t *ref, cake_slice_t key, cake__lmdb_row_t *row);
int cake__lmdb_fetch_row(const cake__table_ref_t *ref, const cake_id_t *id, uint8_t key[CAKE_KEY_MAX],
                         cake__lmdb_row_t *row); /* the row's key may be in `key` */

/* The functions of rows.c verify no checksum, because a scan passes rows that it does not use. This function does, and
 * returns 0 or CAKE_ECORRUPT. */
static inline int cake__lmdb_verify_row(cake__verifier_t *verifier, cake_slice_t keyspace, const cake_row_t *row,
                                        bool has_value)
{
    const uint64_t checksum = ((const cake__lmdb_row_t *)row)->checksum;
    return checksum == 0 ? 0 : cake__verify_row(verifier, keyspace, row, has_value, checksum);
}

int cake__lmdb_drop_checksums(cake__lmdb_lane_t *lane, MDB_txn *txn);

/* Changes the rows of a file from version 2 to version 3, but not the version number in it. */
int cake__lmdb_drop_held_ids(cake__lmdb_lane_t *lane, MDB_txn *txn);

/* Calls fn for the rows in order of their keys, tombstones too, from the first key that is not below `from`. *from_fn
 * is what fn returned. */
int cake__lmdb_each_row(const cake__table_ref_t *ref, cake_slice_t from, cake_row_fn fn, void *arg, int *from_fn);

/* ---- late.c: for the lane's writer, except find and sum. An int is a code of LMDB ------------------------------ */
void cake__late_init(cake__lmdb_lane_t *lane);
void cake__late_free(cake__lmdb_lane_t *lane);
int cake__late_load(cake__lmdb_lane_t *lane, MDB_txn *txn); /* reads the tables again */
void cake__late_begin(cake__lmdb_lane_t *lane);             /* with every transaction of the writer */
bool cake__late_is_full(cake__lmdb_lane_t *lane);           /* true: new ids go straight to table ids */
int cake__late_add(const cake__table_ref_t *ref, const cake_id_t *id, cake_slice_t key);
int cake__late_erase(const cake__table_ref_t *ref, const cake_id_t *id); /* 0 when it is not there */
int cake__late_merge(cake__lmdb_lane_t *lane, MDB_txn *txn);             /* moves some ids; before each commit */
void cake__late_settle(cake__lmdb_lane_t *lane, bool is_committed);
int cake__late_find(const cake__table_ref_t *ref, const cake_id_t *id, uint8_t key[CAKE_KEY_MAX], size_t *len);
/* Adds the cake__lmdb_id_hash of each entry that is not in ids yet to *sum. */
int cake__late_sum(const cake__table_ref_t *ref, uint64_t *sum);

static inline uint64_t cake__lmdb_id_hash(uint64_t keyspace, const void *id, cake_slice_t key)
{
    return cake__stored_hash(key, cake__stored_hash(cake__slice(id, sizeof(cake_id_t)), keyspace));
}

/* ---- write.c, read.c --------------------------------------------------------------------------------------------- */
int cake__lmdb_write(cake_storage_t *storage, const cake_batch_t *batch);
int cake__lmdb_load_names(cake__lmdb_lane_t *lane);

/* A change is the body of a transaction. `apply` returns a code of LMDB, or ECANCELED to abort without an error
 * message. It runs again if the map or the disk was full. */
typedef struct cake__lmdb_change {
    int (*apply)(cake__lmdb_lane_t *lane, MDB_txn *txn, void *arg);
    void *arg;
} cake__lmdb_change_t;

int cake__lmdb_write_change(cake__lmdb_lane_t *lane, const cake__lmdb_change_t *change, bool may_use_reserve);
/* Frees the reader slots of processes that have exited. */
void cake__lmdb_clear_dead_readers(cake__lmdb_lane_t *lane);

void cake__lmdb_readers_stop(cake__lmdb_lane_t *lane);     /* waits until nobody reads, and lets nobody begin */
bool cake__lmdb_readers_try_stop(cake__lmdb_lane_t *lane); /* false: somebody reads; nothing changes */
/* Works like cake__lmdb_readers_try_stop, but waits a few milliseconds for short reads. */
bool cake__lmdb_readers_stop_short(cake__lmdb_lane_t *lane);
void cake__lmdb_readers_go(cake__lmdb_lane_t *lane);
uint64_t cake__lmdb_readers_oldest(cake__lmdb_lane_t *lane); /* every reader sees at least so many commits */
int cake__lmdb_reader_take(cake__lmdb_lane_t *lane, cake__lmdb_reader_t **out);
int cake__lmdb_reader_take_long(cake__lmdb_lane_t *lane, cake__lmdb_reader_t **out); /* for reads that may take long */
void cake__lmdb_reader_give(cake__lmdb_reader_t *reader);
void cake__lmdb_readers_reset_idle(cake__lmdb_lane_t *lane);
void cake__lmdb_readers_init(cake__lmdb_lane_t *lane);
void cake__lmdb_readers_close(cake__lmdb_lane_t *lane); /* ends their transactions */
void cake__lmdb_readers_destroy(cake__lmdb_lane_t *lane);
int cake__lmdb_get(cake_storage_t *storage, cake_slice_t keyspace, cake_slice_t key, cake_doc_t **doc);
int cake__lmdb_fetch(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count, cake_row_fn fn,
                     void *arg);
int cake__lmdb_scan(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                    void *arg);
int cake__lmdb_metadata(cake_storage_t *storage, cake_slice_t keyspace, cake_row_fn fn, void *arg);
int cake__lmdb_metas(cake_storage_t *storage, unsigned lane, cake_slice_t prefix, cake_meta_fn fn, void *arg);

#endif
