/* chunks.h handles the sharded keyspaces of a backup, which are a stream of chunks (<datacake/backup.h>). Chunk 7 is
 * the file shards/0000000007. The chunks have their own checksums, because a node sends them as it reads them. */
#ifndef CAKE_DATADIR_CHUNKS_H
#define CAKE_DATADIR_CHUNKS_H

#include <datacake/backup.h>

#include "datadir/draft.h"

#define CAKE__CHUNKS_DIR "shards"

CAKE_API void cake__chunks_format_name(uint64_t number, char name[CAKE__BACKUP_NAME_MAX]);
CAKE_API bool cake__chunks_is_name(const char *name);

/* The owner frees data with free. */
typedef struct cake__chunk_file {
    char *data;
    size_t len;
} cake__chunk_file_t;

/* Replaces *out with a chunk of the backup in dir, or empties it if the chunk does not exist. Returns false and sets
 * errno if the chunk cannot be read. */
CAKE_API bool cake__chunks_read_file(const char *dir, uint64_t number, cake__chunk_file_t *out);

/* A sink checks each chunk, and passes it on. Its functions return 0, the nonzero result of `take`, or the code of an
 * error that they have reported. */
typedef struct cake__chunk_sink {
    cake__reporter_t reporter;
    /* Error messages name this backup. */
    const char *from;
    /* This optional function receives each chunk that has passed the check. */
    int (*take)(struct cake__chunk_sink *sink, uint64_t number, cake_slice_t chunk);
    void *arg;
    cake_shard_progress_t checked;
} cake__chunk_sink_t;

#define CAKE__CHUNK_SINK_INIT(draft)                                                                                   \
    ((cake__chunk_sink_t){.reporter = (draft)->reporter, .from = (draft)->from, .checked = CAKE_SHARD_PROGRESS_INIT})

CAKE_API int cake__chunks_add(cake__chunk_sink_t *sink, cake_slice_t chunk);
/* Adds all chunks of the backup in the directory sink->from. */
int cake__chunks_add_directory(cake__chunk_sink_t *sink);
/* Fails unless the last chunk has been added. Stores the counts and the stream ID in *info. */
int cake__chunks_finish(const cake__chunk_sink_t *sink, cake__backup_info_t *info);

/* This function for `take` writes each chunk durably to the backup in the directory `arg`. */
int cake__chunks_write_file(cake__chunk_sink_t *sink, uint64_t number, cake_slice_t chunk);

#endif
