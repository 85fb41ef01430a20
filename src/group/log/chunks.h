/* chunks.h: snapshots in a storage backend, and the streams through which a state machine writes and reads them.
 *
 *      keyspace     key                       value, followed by a checksum that also covers the key
 *      chunks       file ID, chunk number     up to 1 MiB of the snapshot
 *      manifests    file ID, 0                a cake__manifest_t
 *
 * The manifest is written together with the last chunk, so a snapshot counts only when it is complete. The functions
 * here block, and run on a worker, on the snapshot lane or during startup. */
#ifndef CAKE_GROUP_LOG_CHUNKS_H
#define CAKE_GROUP_LOG_CHUNKS_H

#include <stdatomic.h>

#include "base/lock.h"
#include "env/env.h"
#include "group/wire.h"
#include "raft/message.h"

#define CAKE__SNAPSHOT_CHUNK_BYTES (1u << 20)
#define CAKE__SNAPSHOTS_META       "group-snapshots" /* This meta marks a storage backend that holds snapshots. */

typedef struct cake__snapshot_disk {
    cake_storage_t *storage;
    cake_env_t *env;
    const cake_alloc_t *alloc;
    atomic_bool is_log_busy; /* Every write to the write-ahead log sets this member, and every paced chunk clears it. */
    cake__lock_t lock;       /* A storage backend allows only one write at a time. */
    atomic_bool is_closing; /* Streams fail once this member is true, so that a large snapshot does not delay a stop. */
} cake__snapshot_disk_t;

/* Returns whether workers may use the storage backend. Otherwise, all snapshots queue on the snapshot lane. */
static inline bool cake__snapshot_disk_is_shared(const cake__snapshot_disk_t *disk)
{
    const uint32_t flags = disk->storage->ops->flags;
    return (flags & CAKE_STORAGE_CONCURRENT_READS) && (flags & (CAKE_STORAGE_WRITES_ANYWHERE | CAKE_STORAGE_INLINE));
}

typedef struct cake__snapshot_file {
    uint64_t id; /* This is a random number, or 0 if there is no file. */
    uint64_t bytes;
    uint32_t chunk_count;
} cake__snapshot_file_t;

typedef struct cake__manifest {
    cake_slice_t descriptor;
    cake__raft_id_t origin; /* This number identifies the replica (see cake__group_replica_t). */
    cake__snapshot_file_t file;
    cake__raft_snapshot_t snapshot;
} cake__manifest_t;

struct cake_output {
    cake__buf_t *buffer;
    size_t limit; /* At this length of the buffer, a result is too large and a snapshot has a full chunk. */
    int err;
    bool is_paced;                /* The snapshot pauses between chunks while the write-ahead log is busy. */
    const atomic_bool *is_urgent; /* A paced snapshot stops pausing when this flag is set. */
    cake__snapshot_disk_t *disk;  /* This member and the next one are NULL for a result. */
    cake__manifest_t *manifest;
};

struct cake_input {
    cake__snapshot_disk_t *disk;
    uint64_t file_id;
    uint64_t left;
    uint32_t next_chunk;
    cake_doc_t *doc;   /* The owner of the stream frees this document, which holds the current chunk. */
    cake_slice_t rest; /* This part of the current chunk has not been read. */
    int err;
};

/* Prepares the write of a row whose key has at most CAKE_ID_PLAIN_MAX bytes. An empty value erases the row. */
cake_write_t cake__group_row_write(const char *keyspace, cake_slice_t key, cake_slice_t value);
void cake__group_row_seal(cake_slice_t key, cake__buf_t *value);
/* Verifies and removes the checksum that cake__group_row_seal has appended. */
bool cake__group_row_unseal(cake_slice_t key, cake_slice_t *value);

/* Stores the buffer as the next chunk of manifest->file, and clears the buffer. */
int cake__chunks_append(cake__snapshot_disk_t *disk, cake__manifest_t *manifest, cake__buf_t *chunk, bool is_last);
/* Returns CAKE_ECORRUPT if the chunk is missing or damaged. *bytes points into *doc, which the caller always frees. */
int cake__chunks_read(cake__snapshot_disk_t *disk, uint64_t file_id, uint32_t number, cake_doc_t **doc,
                      cake_slice_t *bytes);
/* Erases the manifest and some chunks from the end of the file, and reduces file->chunk_count accordingly. */
int cake__chunks_erase(cake__snapshot_disk_t *disk, cake__snapshot_file_t *file);

typedef struct cake__chunks_visitor {
    int (*on_manifest)(void *arg, const cake__manifest_t *manifest); /* Damaged manifests are skipped. */
    int (*on_file)(void *arg, const cake__snapshot_file_t *file);    /* This may be NULL. It also gets partial files. */
    void *arg;
} cake__chunks_visitor_t;

/* Visits all manifests, and then all files. */
int cake__chunks_visit(cake__snapshot_disk_t *disk, cake__chunks_visitor_t visitor);

#endif
