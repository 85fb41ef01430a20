/* chunks.h handles the sharded keyspaces of a backup, which are a stream of chunks (<datacake/backup.h>). Chunk 7 is
 * the file shards/0000000007. The chunks have their own checksums, because a node sends them as it reads them. */
#ifndef DATACAKE_APP_BACKUP_CHUNKS_H
#define DATACAKE_APP_BACKUP_CHUNKS_H

#include <datacake/backup.h>

#include "backup/manifest.h"
#include "common/text.h"

#define CHUNKS_DIR "shards"

void chunks_format_name(uint64_t number, char name[BACKUP_NAME_MAX]);
bool chunks_is_name(const char *name);

/* Replaces *out with a chunk of the backup in dir, or empties it if the chunk does not exist. Returns false and sets
 * errno if the chunk cannot be read. */
bool chunks_read_file(const char *dir, uint64_t number, text_t *out);

/* A sink checks each chunk, and passes it on. Its functions return 0, or print an error and return the exit status. */
typedef struct chunk_sink {
    const args_t *args;
    /* Error messages name this backup. */
    const char *from;
    /* This optional function receives each chunk that has passed the check. */
    int (*take)(struct chunk_sink *sink, uint64_t number, cake_slice_t chunk);
    void *arg;
    cake_shard_progress_t checked;
} chunk_sink_t;

#define CHUNK_SINK_INIT(args_, from_)                                                                                  \
    ((chunk_sink_t){.args = (args_), .from = (from_), .checked = CAKE_SHARD_PROGRESS_INIT})

int chunks_add(chunk_sink_t *sink, cake_slice_t chunk);
/* Adds all chunks of the backup in the directory sink->from. */
int chunks_add_directory(chunk_sink_t *sink);
/* Fails unless the last chunk has been added. Stores the counts in *info. */
int chunks_finish(const chunk_sink_t *sink, backup_info_t *info);

/* This function for `take` writes each chunk durably to the backup in the directory `arg`. */
int chunks_write_file(chunk_sink_t *sink, uint64_t number, cake_slice_t chunk);

#endif
