/* aof_files.h finds and opens the files that hold the data of a Redis server with "appendonly yes". */
#ifndef DATACAKE_APP_AOF_FILES_H
#define DATACAKE_APP_AOF_FILES_H

#include "migration/aof.h"

/* The file stays open and is read only up to its size at the start, so a running server cannot change the import. */
typedef struct aof_file {
    int file;
    uint64_t bytes;
    char *path;
} aof_file_t;

/* A list whose members are all zero is empty. */
typedef struct aof_files {
    aof_file_t files[AOF_FILES_MAX];
    size_t count;
    uint64_t bytes;
    bool has_manifest;
} aof_files_t;

/* Returns whether the path is a directory, or has the name of a manifest or of an append-only file. */
bool aof_is_path(const char *path);

/* Opens a single file, or the files of a manifest. `path` may also be the directory of the manifest, or the directory
 * of Redis that contains appendonlydir. Call aof_files_close in any case. */
bool aof_files_open(const char *path, aof_files_t *out, problem_t *problem);
void aof_files_close(aof_files_t *files);

#endif
