/* datacake/segments.h declares the storage backend for the write-ahead log and the snapshots of groups. The backend
 * appends each batch to a segment file with one fsync, and deletes the oldest file when its rows have been erased.
 *
 *   cake_segments_open("wal", NULL, &options.wal);
 *   cake_segments_open("snapshots", NULL, &options.snapshots);
 *
 * The backend has one lane, keeps all keys in memory, and accepts values of less than 2 GiB. It suits rows that are
 * erased in about the order in which they were written. Use SQLite or LMDB for a store or for registers. */
#ifndef DATACAKE_SEGMENTS_H
#define DATACAKE_SEGMENTS_H

#include <datacake/storage.h>

#ifdef __cplusplus
extern "C" {
#endif

/* These are the options of cake_segments_open. Initialize the struct with CAKE_SEGMENTS_OPTIONS_INIT. */
typedef struct cake_segments_options {
    /* CAKE_SEGMENTS_OPTIONS_INIT sets this member to the size of the struct. */
    size_t size;
    /* The backend allocates its memory here, on any thread. Default: the C library. */
    const cake_alloc_t *alloc;
    /* The backend reports problems here, on any thread. Default: warnings and errors go to standard error. */
    const cake_log_t *log;
    /* If this member is true, reads return the values of rows without verifying their checksums. Set it for groups,
     * which verify their rows and replace a damaged replica automatically. Checks and backups always verify values.
     * Default: reading a damaged value fails with CAKE_ECORRUPT. */
    bool caller_verifies_values;
    /* If the directory belongs to SQLite or LMDB, this callback opens it with that backend, which must have one lane.
     * The rows are then migrated, and the old files are deleted once the new ones are durable. If the old files are
     * damaged, they are kept, and cake_segments_open returns the old backend. Default: CAKE_ECONFLICT. */
    int (*open_previous)(const char *dir, cake_storage_t **storage, void *arg);
    /* This pointer is passed to open_previous. */
    void *arg;
    /* If this member is true, cake_segments_open discards the batches whose frames are damaged, and marks the backend
     * as a copy (CAKE_JOINED_IN_COPY). Set it only for the write-ahead log of groups, whose replicas then stop voting
     * and repair each other. Default: such damage makes cake_segments_open fail with CAKE_ECORRUPT. */
    bool discards_damaged_batches;
} cake_segments_options_t;

/* This macro initializes a cake_segments_options_t. */
#define CAKE_SEGMENTS_OPTIONS_INIT CAKE_SIZED(cake_segments_options_t)

/* Opens or creates the directory, and starts a thread that frees the space of erased rows. options may be NULL.
 *
 * The call blocks. Returns 0, an error of open_previous, or one of these errors:
 *
 * - CAKE_ECORRUPT: A file is damaged, truncated or missing.
 * - CAKE_ECONFLICT: The directory belongs to another backend.
 * - CAKE_EBUSY: The directory is already open.
 * - CAKE_EVERSION: A later version has written the files.
 * - CAKE_ENOSPC, CAKE_EIO, CAKE_ENOMEM or CAKE_EINVAL. */
CAKE_API int cake_segments_open(const char *dir, const cake_segments_options_t *options, cake_storage_t **storage);

/* Returns whether the directory belongs to this backend. */
CAKE_API bool cake_segments_exist(const char *dir);

/* Copies the live rows of the directory `from` to the new directory `to`, as the backend's `backup` function does.
 * This or another process may be writing to `from`. log may be NULL.
 *
 * The call blocks. Returns 0, an error of cake_segments_open, or one of these errors:
 *
 * - CAKE_ENOTFOUND: `from` does not belong to this backend.
 * - CAKE_ECONFLICT: `to` exists.
 * - CAKE_EBUSY: Another copy to `to` is in progress. */
CAKE_API int cake_segments_copy(const char *from, const char *to, const cake_log_t *log);

#ifdef __cplusplus
}
#endif
#endif
