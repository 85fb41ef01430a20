/* datacake/sqlite.h: a storage on SQLite files, one per lane. docs/reference/storage-formats.md has the schema, for the
 * sqlite3 shell.
 *
 * Caveats, and what to do about them
 *   - The directory must be on a local disk: the index of the log is mapped, and the files are locked by the kernel.
 *   - Each thread that reads at the same time as others has a cache of up to 16 MiB.
 *   - During a long read (a scan whose callback waits) the write-ahead log cannot start over, and grows.
 *   - A thread shrinks a file of which much is free, but not during a long read, and not with a custom `vfs`.
 *   - Other programs may read the files at any time. If one keeps a write transaction open, writes fail with CAKE_EBUSY
 *     after five seconds. */
#ifndef DATACAKE_SQLITE_H
#define DATACAKE_SQLITE_H

#include <datacake/storage.h>

#ifdef __cplusplus
extern "C" {
#endif

typedef struct cake_sqlite_options {
    size_t size;
    const cake_alloc_t *alloc; /* NULL: the C library's */
    const cake_log_t *log;     /* NULL: warnings and errors on standard error */
    unsigned lanes; /* files; 0: 1. Fixed when the directory is made: CAKE_ECONFLICT for another number later. */
    bool lose_last_writes_on_power_cut; /* synchronous=NORMAL: faster, and what its name says */
    /* A registered file system of SQLite (sqlite3_vfs) to open the databases with; NULL: SQLite's own. The directory
     * and its lock file are always on the machine's file system. At most 63 characters. */
    const char *vfs;
    /* This limits the page cache of each lane's writer, in MiB. A log of groups needs very little. Default (0): 64. */
    size_t cache_mib;
    /* If this member is true, the files never shrink, and get no holes. Default: false. */
    bool never_shrinks;
    /* If this member is true, the backend neither writes nor verifies checksums. Default: false. */
    bool omits_checksums;
} cake_sqlite_options_t;

#define CAKE_SQLITE_OPTIONS_INIT CAKE_SIZED(cake_sqlite_options_t)

/* Opens the directory, or makes it. options may be NULL. Blocks. CAKE_EIO, CAKE_ENOSPC, CAKE_ECORRUPT (not our file, or
 * damaged, or a copy was cut short), CAKE_EVERSION (made by a newer version), CAKE_EBUSY (another process has it open),
 * CAKE_ECONFLICT (another number of lanes, or a storage on LMDB is there). */
CAKE_API int cake_sqlite_open(const char *dir, const cake_sqlite_options_t *options, cake_storage_t **storage);

/* Copies the storage in directory `from` into the new directory `to`, as ops->backup does. It works whether or not this
 * or another process has the storage open. log may be NULL. CAKE_ECONFLICT: `to` exists. CAKE_ENOTFOUND: `from` has no
 * storage. CAKE_EBUSY: another copy to `to` is being made. */
CAKE_API int cake_sqlite_copy(const char *from, const char *to, const cake_log_t *log);

#ifdef __cplusplus
}
#endif
#endif
