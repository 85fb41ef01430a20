/* datacake/lmdb.h: a storage on LMDB files, one per lane: the fastest reads, straight from the page cache.
 *
 * Caveats of LMDB, and what to do about them
 *   - Freed pages are used again. A thread shrinks a file of which much is free, but not during a long read.
 *   - During a long read (a scan whose callback waits) freed pages cannot be used again, and the file grows. If it
 *     grows beyond its map, writes of that lane wait until the long read has ended. So a callback must never wait for a
 *     write. The map is enlarged as soon as half of it is used and nobody reads. If map_bytes is more than the file
 *     will ever take, the map never has to grow.
 *   - The file is mapped: it must be on a local disk, and an I/O error while reading a mapped page ends the process.
 *   - Damage inside a file is found when that part is read, or by ops->check, not when the file is opened. */
#ifndef DATACAKE_LMDB_H
#define DATACAKE_LMDB_H

#include <datacake/storage.h>

#ifdef __cplusplus
extern "C" {
#endif

typedef struct cake_lmdb_options {
    size_t size;
    const cake_alloc_t *alloc; /* NULL: the C library's, which LMDB itself always uses */
    const cake_log_t *log;     /* NULL: warnings and errors on standard error */
    /* Files. 0: as many as the directory has, 1 for a new one. Fixed when the directory is made: CAKE_ECONFLICT for
     * another number later. */
    unsigned lanes;
    /* Address space per lane at first; 0: 64 GiB, or 1 GiB where the process has a limit (RLIMIT_AS). Less if the
     * system refuses that. Doubled when it gets full. */
    uint64_t map_bytes;
    bool lose_last_writes_on_power_cut; /* MDB_NOMETASYNC: faster, and what its name says; never a damaged file */
    /* If this member is not 0, the files never shrink, and only LMDB itself writes to them. Default: 0. */
    uint64_t never_shrinks;
    /* If this member is true, the backend verifies no checksums. Opening removes them from intact files, so that
     * version 0.5.0 can open those files. Default: false. */
    bool omits_checksums;
} cake_lmdb_options_t;

#define CAKE_LMDB_OPTIONS_INIT CAKE_SIZED(cake_lmdb_options_t)

/* Opens the directory, or makes it. options may be NULL. Blocks. CAKE_EINVAL, CAKE_ENOMEM, CAKE_EIO, CAKE_ENOSPC,
 * CAKE_ECORRUPT (not our file, damaged, or a copy cut short), CAKE_EVERSION (made by a newer version, or the LMDB
 * library is not 0.9), CAKE_EBUSY (another process has it open, or this one is in cake_lmdb_copy of it), CAKE_ECONFLICT
 * (another number of lanes, or a storage on SQLite is there). */
CAKE_API int cake_lmdb_open(const char *dir, const cake_lmdb_options_t *options, cake_storage_t **storage);

/* Copies the storage in directory `from` into the new directory `to`, as ops->backup does. The storage may be open in
 * another process, but not in this one. log may be NULL. CAKE_ECONFLICT: `to` exists. CAKE_ENOTFOUND: `from` has no
 * storage. CAKE_EBUSY: another copy to `to` is being made; or another process has just enlarged its map, try again; or
 * this process has the storage open or copies it already, and LMDB would forget its readers (only noticed on Linux);
 * or another process has the storage open, and `from` is mounted read-only. */
CAKE_API int cake_lmdb_copy(const char *from, const char *to, const cake_log_t *log);

#ifdef __cplusplus
}
#endif
#endif
