/* sqlite: the storage on SQLite files, one per lane. Uses base, hlc, storage.
 *
 *      dir/lock               held by the one process that has the directory open
 *      dir/lane-000.sqlite    a whole database; -wal and -shm beside it while it is open
 *
 *   schema.c   making, recognising and migrating a file     write.c   a lane's writer: one transaction per batch
 *   log.c      commits in one write, room for the files     read.c    pooled connections for readers
 *   sqlite.c   opening and closing the storage, check, backup
 *   damage.c   detecting lost commits and missing pages     checksums.c   detecting changed bytes
 *   shrink.c   returning unused space to the file system    holes.c   the same for files without auto-vacuum
 *
 * Threads: a writer belongs to the thread that holds the lock of the lane's shrinker. A reader connection is taken from
 * the lane's pool by one thread at a time. `names` is shared. */
#ifndef CAKE_SQLITE_SQLITE_H
#define CAKE_SQLITE_SQLITE_H

#include <sqlite3.h>
#include <stdatomic.h>

#include <datacake/sqlite.h>

#include "base/lock.h"
#include "disk/names.h"
#include "disk/reserve.h"
#include "disk/shrinker.h"
#include "storage/checksum.h"
#include "storage/space.h"
#include "storage/storage.h"

#define CAKE__SQLITE_APPLICATION_ID 0x43414b45 /* "CAKE" */
#define CAKE__SQLITE_BUSY_MS        5000       /* for a sqlite3 shell that writes */
#define CAKE__SQLITE_VFS_MAX        64u

/* The log (WAL) is merged into the database when it has so many pages, 16 MiB. Then it starts over, and syncing a log
 * that is written over costs half as much as syncing one that grows. The longer the log, the more changes of one page
 * are merged at once; but its index is one table only up to 4,062 pages. */
#define CAKE__SQLITE_CHECKPOINT_PAGES 4000
/* Also after so many commits, if each is synced anyway. The index has a page as often as the log has, in one run of
 * slots: whoever looks for a page whose hash falls there goes through them all. */
#define CAKE__SQLITE_CHECKPOINT_COMMITS 500
#define CAKE__SQLITE_ROOM_STEP          (1 << 20)    /* bytes by which the files grow */
#define CAKE__SQLITE_GATHERED_BYTES     (65536 + 24) /* the largest page that SQLite has, with its head */

typedef enum cake__read_statement {
    CAKE__READ_BEGIN,
    CAKE__READ_END,
    CAKE__READ_KEYSPACE,
    CAKE__READ_GET,
    CAKE__READ_BY_KEY,
    CAKE__READ_BY_ID,
    CAKE__READ_SCAN,
    CAKE__READ_SCAN_KEYS,
    CAKE__READ_COUNT,
    CAKE__READ_METADATA,     /* by the index: good for a small part of the table */
    CAKE__READ_METADATA_ALL, /* all of the table: good for a large one */
    CAKE__READ_METAS,
    CAKE__READ_STATEMENTS
} cake__read_statement_t;

/* A connection for reading. It keeps its read transaction from one read to the next as long as the lane commits
 * nothing: beginning one costs more than a point read. */
typedef struct cake__reader_connection {
    struct cake__reader_connection *next; /* in the pool */
    sqlite3 *db;
    sqlite3_stmt *statements[CAKE__READ_STATEMENTS];
    bool has_snapshot;
    uint64_t commits; /* the lane's count when the snapshot was taken, or before */
} cake__reader_connection_t;

typedef enum cake__write_statement {
    CAKE__WRITE_STAY,
    CAKE__WRITE_BEGIN,
    CAKE__WRITE_COMMIT,
    CAKE__WRITE_ROLLBACK,
    CAKE__WRITE_TOUCH,
    CAKE__WRITE_ROW,
    CAKE__WRITE_ERASE_KEY,
    CAKE__WRITE_ERASE_ID,
    CAKE__WRITE_KEYSPACE,
    CAKE__WRITE_META,
    CAKE__WRITE_META_REMOVAL,
    CAKE__WRITE_STATEMENTS
} cake__write_statement_t;

/* Gathers what a commit writes to the log (log.c). */
typedef struct cake__sqlite_log {
    sqlite3_io_methods methods; /* first; of the log's file: SQLite's own, except for reading and writing */
    struct cake__sqlite_lane *lane;
    const sqlite3_io_methods *own;
    sqlite3_file *file;
    int64_t room_bytes; /* the file has been made at least so long */
    bool is_committing; /* a commit is under way, and its last page has not come */
    bool makes_room;    /* the commit fails if the database's file has no room for its pages */
    uint64_t pages;     /* of the database, by the last head; 0: the commit has more pages */
    sqlite3_int64 at;
    int len;
    uint8_t bytes[CAKE__SQLITE_GATHERED_BYTES];
} cake__sqlite_log_t;

/* The writer counts its durable commits, so that a loss can be detected (damage.c). */
typedef struct cake__sqlite_count {
    sqlite3_stmt *increment; /* If this is NULL, the lane does not count, and the other members are unused. */
    int64_t value;
    int fd; /* This is the count file, or -1. */
} cake__sqlite_count_t;

/* This is the state of shrink.c. */
typedef struct cake__sqlite_shrink {
    uint64_t slack_bytes;           /* Repacking the rows would free about this much. */
    uint64_t rows;                  /* The table had about this many rows at that estimate. */
    uint64_t removed_rows;          /* This many erases and tombstones have been written since that estimate. */
    unsigned outdated_measurements; /* This many measurements have used the estimate despite removed rows. */
    bool is_slack_known;            /* An estimate exists, and no row has been moved since. */
    bool is_sparse;                 /* The pass has yet to repack the rows. */
    bool is_repacking;
    bool is_released;   /* The pass only lacks its last checkpoint. */
    int64_t next_rowid; /* Repacking continues at this row. */
    int64_t last_rowid; /* Repacking ends after this row. */
} cake__sqlite_shrink_t;

/* This is the state of holes.c. */
typedef struct cake__sqlite_holes {
    int fd;          /* This is SQLite's descriptor of the database, or -1 if the file gets no holes. */
    uint8_t *bitmap; /* A set bit means that the page may be a hole. */
    size_t bitmap_bytes;
    bool is_unsupported; /* The file system cannot punch holes. */
    /* The other members describe a walk through the free list as it was when the walk began. */
    uint8_t *written; /* A set bit means that the page has entered the log since then. NULL means that no walk runs. */
    uint64_t pages;   /* The database had this many pages. */
    uint64_t next_trunk;
    uint64_t left_pages;  /* The list had this many pages from next_trunk on. */
    int64_t data_version; /* SQLite changes this number when another program commits. */
} cake__sqlite_holes_t;

typedef struct cake__sqlite_lane {
    struct cake__sqlite *storage;
    unsigned number;
    char path[1024];
    sqlite3 *db; /* the writer */
    sqlite3_stmt *statements[CAKE__WRITE_STATEMENTS];
    int wal_pages, checkpoint_at;
    int synced_commits; /* since the last attempt to merge the log */
    bool has_committed; /* the last commit was one of this process, and succeeded */
    bool has_new_names; /* The current transaction has added a keyspace. */
    int64_t page_bytes;
    sqlite3_file *file; /* the database's, as the writer has it open */
    int64_t room_pages; /* that the database's file has room for; 0: not known since the last merge */
    cake__sqlite_log_t log;
    cake__sqlite_count_t count;
    cake__reserve_t reserve;
    bool has_auto_vacuum;
    bool has_checksums; /* The file has the columns for checksums. */
    cake__shrinker_t shrinker;
    cake__sqlite_shrink_t shrink;
    cake__sqlite_holes_t holes;
    atomic_uint_fast64_t commits; /* counts when one begins and when it ends: odd while one is under way */
    cake__lock_t pool_lock;
    cake__reader_connection_t *pool;
    unsigned pool_count;
} cake__sqlite_lane_t;

/* steps[i] leads from version i, which is user_version in the file, to i + 1; 0 is an empty file. */
typedef struct cake__sqlite_schema {
    const char *const *steps;
    int version; /* how many they are */
} cake__sqlite_schema_t;

extern const cake__sqlite_schema_t cake__sqlite_schema; /* in schema.c */

typedef struct cake__sqlite {
    cake_storage_t base;
    cake_alloc_t alloc;
    cake_log_t log;
    size_t cache_mib;
    bool is_relaxed;                /* synchronous=NORMAL */
    char vfs[CAKE__SQLITE_VFS_MAX]; /* "": SQLite's own */
    const cake__sqlite_schema_t *schema;
    int checkpoint_pages, room_step;
    cake__dir_lock_t lock;
    unsigned lane_count;
    cake__names_t names;
    cake__verifier_t verifier;
    char dir[1024];
    cake__sqlite_lane_t lanes[];
} cake__sqlite_t;

/* How files are opened. */
typedef struct cake__sqlite_way {
    const cake_log_t *log;
    const char *vfs; /* NULL: SQLite's own */
    const cake__sqlite_schema_t *schema;
    bool is_fixed; /* where nobody can write the file is only read: otherwise SQLite would first make a log */
} cake__sqlite_way_t;

static inline cake__sqlite_way_t cake__sqlite_way(const cake__sqlite_t *sqlite)
{
    return (cake__sqlite_way_t){&sqlite->log, sqlite->vfs[0] == '\0' ? NULL : sqlite->vfs, sqlite->schema, false};
}

typedef struct cake__sqlite_settings {
    cake_sqlite_options_t given;
    const cake__sqlite_schema_t *schema; /* for tests: one with other versions */
    int checkpoint_pages;                /* for tests: when the log is merged; 0: as usual */
    int room_step;                       /* for tests: bytes by which files grow; 0: as usual */
} cake__sqlite_settings_t;

int cake__sqlite_open(const char *dir, const cake__sqlite_settings_t *settings, cake_storage_t **storage);

static inline cake__sqlite_t *cake__sqlite_of(cake_storage_t *storage)
{
    return CAKE_CONTAINER_OF(storage, cake__sqlite_t, base);
}

/* ---- space.c ----------------------------------------------------------------------------------------------------- */

/* Answers the question of storage/space.h. Any thread may call this function. */
int cake__sqlite_report_space(cake__sqlite_lane_t *lane, cake_meta_fn fn, void *arg);
int cake__sqlite_measure_file(const cake__sqlite_lane_t *lane, sqlite3 *db, cake__space_t *space);
/* Returns whether the disk is so full that the log should be merged early, instead of growing further. */
bool cake__sqlite_log_crowds_disk(const cake__sqlite_lane_t *lane);

/* ---- shrink.c, holes.c ------------------------------------------------------------------------------------------- */

extern const cake__shrinker_ops_t cake__sqlite_shrinker_ops;
/* Merges the whole log and takes SQLite's write lock, so that the database file is current and stays unchanged. Returns
 * CAKE_EBUSY if a reader or another program prevents that. After success, call cake__sqlite_unlock_file. */
int cake__sqlite_lock_file(cake__sqlite_lane_t *lane, int64_t *data_version);
void cake__sqlite_unlock_file(cake__sqlite_lane_t *lane);
/* Reads a page from the database file, and ignores the log. */
int cake__sqlite_read_page(cake__sqlite_lane_t *lane, uint64_t number, uint8_t *page);

int cake__sqlite_holes_open(cake__sqlite_lane_t *lane);
void cake__sqlite_holes_close(cake__sqlite_lane_t *lane);
bool cake__sqlite_holes_are_available(const cake__sqlite_lane_t *lane);
/* The next call of cake__sqlite_holes_punch begins at the head of the free list. */
void cake__sqlite_holes_end_walk(cake__sqlite_lane_t *lane);
/* Turns the leaves of one more trunk into holes. Returns CAKE_EBUSY like cake__sqlite_lock_file. */
int cake__sqlite_holes_punch(cake__sqlite_lane_t *lane, bool *is_last);
/* The log calls this function before it receives a page. The function allocates the disk block of a page that may be a
 * hole, and returns SQLITE_OK or SQLITE_FULL. */
int cake__sqlite_holes_fill(cake__sqlite_lane_t *lane, uint64_t page);

/* ---- schema.c ---------------------------------------------------------------------------------------------------- */

/* an SQL function of every connection: whether the id of this key holds it */
#define CAKE__SQLITE_HOLDS_KEY "cake_holds_key"

/* The error code for a result code of SQLite. With db (may be NULL) a full disk is told from other I/O errors. */
int cake__sqlite_err(sqlite3 *db, int code);

/* Runs statements that give no rows. Logs failures. */
int cake__sqlite_exec(sqlite3 *db, const char *sql, const cake_log_t *log);
int cake__sqlite_number(sqlite3 *db, const char *sql, int64_t *out); /* the first column of the first row */
int cake__sqlite_prepare(sqlite3 *db, const char *const *texts, size_t count, sqlite3_stmt **statements,
                         const cake_log_t *log);

/* The bytes have to live until the statement is reset. No bytes are bound as an empty blob, never as NULL. */
int cake__sqlite_bind(sqlite3_stmt *statement, int at, cake_slice_t bytes);

/* Makes a new file with everything in it, under another name until it is whole. */
int cake__sqlite_make(const char *dir, const char *path, unsigned lane, unsigned lanes, const cake__sqlite_way_t *way);

/* Opens a connection, with the settings that all share, to a file that is known to be sound. Pass *db to sqlite3_close,
 * after errors, too. */
int cake__sqlite_connect(const char *path, const cake__sqlite_way_t *way, sqlite3 **db);

/* Opens a file that may be anything, and checks that it is lane `lane` of *lanes (0: returns how many there are).
 * CAKE_ENOTFOUND: no file; CAKE_ECORRUPT: not one of ours; CAKE_EVERSION: of a newer version. After an error the file
 * is as it was. */
int cake__sqlite_open_file(const char *path, unsigned lane, unsigned *lanes, const cake__sqlite_way_t *way,
                           sqlite3 **db);

/* Brings an older file up to this version, each step in a transaction of its own. */
int cake__sqlite_migrate(sqlite3 *db, const char *path, const cake__sqlite_way_t *way);

/* ---- write.c ----------------------------------------------------------------------------------------------------- */
int cake__sqlite_writer_open(cake__sqlite_lane_t *lane);
void cake__sqlite_writer_close(cake__sqlite_lane_t *lane);
int cake__sqlite_write(cake_storage_t *storage, const cake_batch_t *batch);

/* A change is the body of a transaction. On a full disk, `apply` runs again after a rollback. */
typedef struct cake__sqlite_change {
    int (*apply)(cake__sqlite_lane_t *lane, void *arg);
    void *arg;
    bool only_removes; /* The change may use the reserve for deletes. */
} cake__sqlite_change_t;

int cake__sqlite_write_change(cake__sqlite_lane_t *lane, const cake__sqlite_change_t *change);
/* Returns 0 if the database file now has the whole log, CAKE_EBUSY if a reader or a lock prevents that, or an error. */
int cake__sqlite_checkpoint(cake__sqlite_lane_t *lane, int mode);

/* ---- log.c ------------------------------------------------------------------------------------------------------- */
int cake__sqlite_log_open(cake__sqlite_lane_t *lane); /* the log's file has to be open already, and to stay open */
/* Call these before and after COMMIT. makes_room: the commit fails with SQLITE_FULL if the database's file has no room
 * for all of its pages. */
void cake__sqlite_log_expect(cake__sqlite_lane_t *lane, bool makes_room);
void cake__sqlite_log_done(cake__sqlite_lane_t *lane, int err); /* err: of COMMIT */
int64_t cake__sqlite_log_bytes(cake__sqlite_lane_t *lane);      /* the size of its file */
void cake__sqlite_log_unmerge(cake__sqlite_lane_t *lane);       /* the next merge begins with the first page */

/* ---- damage.c ---------------------------------------------------------------------------------------------------- */

/* Returns CAKE_ECORRUPT if the database has lost commits or pages. After any error, the caller must close db. */
int cake__sqlite_check_complete(sqlite3 *db, const char *path, const cake__sqlite_way_t *way);
int cake__sqlite_count_add_column(sqlite3 *db, const cake__sqlite_way_t *way);
int cake__sqlite_count_open(cake__sqlite_lane_t *lane);
int cake__sqlite_count_increment(cake__sqlite_lane_t *lane); /* Call this inside each transaction. */
void cake__sqlite_count_save(cake__sqlite_lane_t *lane);     /* Call this after the transaction has committed. */
void cake__sqlite_count_close(cake__sqlite_lane_t *lane);
void cake__sqlite_count_remove(const char *database); /* Call this before creating a database at that path. */

/* ---- checksums.c ------------------------------------------------------------------------------------------------- */

#define CAKE__SQLITE_CHECKSUM "checksum_high, checksum_low"

/* Both functions use two parameters or columns. The second one returns false if the row has no checksum. */
void cake__sqlite_bind_checksum(sqlite3_stmt *statement, int at, uint64_t checksum);
bool cake__sqlite_read_checksum(sqlite3_stmt *statement, int at, uint64_t *out);
int cake__sqlite_add_checksums(sqlite3 *db, const cake_log_t *log);
/* Sets lane->has_checksums. An older file gets the columns, unless checksums are off or the disk is full. */
int cake__sqlite_start_checksums(cake__sqlite_lane_t *lane);
/* Returns CAKE_ECORRUPT if a meta is damaged, or if an index would hide a row. The function reads no values. */
int cake__sqlite_check_structure(cake__sqlite_lane_t *lane);
/* Reads all rows and metas. The file may be of an older version. */
int cake__sqlite_verify_checksums(sqlite3 *db, cake__verifier_t *verifier);

/* ---- read.c ------------------------------------------------------------------------------------------------------ */

/* A query for rows selects these columns, the value or a substitute that is NULL for a tombstone, and the checksum. */
#define CAKE__SQLITE_ROW_COLUMNS "key, hlc, actor, seq, id"

/* Reads and verifies the current row of such a query. Returns 0, CAKE_ENOMEM or CAKE_ECORRUPT. */
int cake__sqlite_read_row(cake__verifier_t *verifier, cake_slice_t keyspace, sqlite3_stmt *statement, bool has_value,
                          cake_row_t *row);
/* Verifies the current row of a query for the name, the value and the checksum of metas. */
int cake__sqlite_verify_meta(cake__verifier_t *verifier, sqlite3_stmt *statement);
void cake__sqlite_readers_init(cake__sqlite_lane_t *lane);
void cake__sqlite_readers_close(cake__sqlite_lane_t *lane);
/* Ends the transactions of idle readers, so that the log can start over. */
void cake__sqlite_readers_let_go(cake__sqlite_lane_t *lane);
int cake__sqlite_reader_take(cake__sqlite_lane_t *lane, cake__reader_connection_t **out);
void cake__sqlite_reader_give(cake__sqlite_lane_t *lane, cake__reader_connection_t *reader);
int cake__sqlite_get(cake_storage_t *storage, cake_slice_t keyspace, cake_slice_t key, cake_doc_t **doc);
int cake__sqlite_fetch(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                       cake_row_fn fn, void *arg);
int cake__sqlite_scan(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                      void *arg);
int cake__sqlite_metadata(cake_storage_t *storage, cake_slice_t keyspace, cake_row_fn fn, void *arg);
int cake__sqlite_metas(cake_storage_t *storage, unsigned lane, cake_slice_t prefix, cake_meta_fn fn, void *arg);

#endif
