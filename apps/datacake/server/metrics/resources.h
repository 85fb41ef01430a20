/* resources.h measures the disk space, memory and files that a node uses, and finds their limits.
 *
 * Except for resources_resident_bytes, the functions may wait for a disk, and must not run on the event loop thread. */
#ifndef DATACAKE_APP_RESOURCES_H
#define DATACAKE_APP_RESOURCES_H

#include "server/options/http_options.h"

typedef struct resources {
    bool has_disk;                 /* If this member is false, the data is in memory and the next two members are 0. */
    uint64_t disk_bytes;           /* This is the size of the file system that holds the data directory. */
    uint64_t disk_available_bytes; /* This excludes the blocks that the file system reserves for root. */
    uint64_t resident_bytes;
    uint64_t memory_limit_bytes; /* This is the least of --max-process-memory-mib, the cgroup limits and the RAM. */
    uint64_t open_files;
    uint64_t max_files;
} resources_t;

/* A value that cannot be measured is 0. */
void resources_read(const http_options_t *options, resources_t *out);

/* Returns the disk space that the files in a directory and its subdirectories occupy, or 0 if it does not exist. */
uint64_t directory_size(const char *path);

/* Returns the least of the cgroup limits and the RAM, or 0 if both are unknown. */
uint64_t resources_machine_memory(void);

/* Returns the resident memory of the process, or 0 if it is unknown. */
uint64_t resources_resident_bytes(void);

#endif
