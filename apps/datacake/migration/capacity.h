/* capacity.h checks whether a snapshot fits into the memory and onto the disk of the target, before it is loaded.
 *
 * The size of the data in the target is not known in advance. The check therefore fails only if the bare names and
 * values exceed a limit, and warns if the usual overhead would exceed it. */
#ifndef DATACAKE_APP_CAPACITY_H
#define DATACAKE_APP_CAPACITY_H

#include "migration/snapshot.h"

#define CAPACITY_UNKNOWN UINT64_MAX

/* Asks the node at --http for its free disk space, which stays CAPACITY_UNKNOWN without that flag or without a disk.
 * Returns 0, or prints what is wrong and returns the exit status. */
int capacity_read_disk(const args_t *args, uint64_t *free_bytes);

/* These sizes are in bytes. The limit and the size of the machine are 0 if the node has not reported them. */
typedef struct memory_use {
    uint64_t used, limit, machine;
} memory_use_t;

/* Reads the memory of a database, and of the databases with which it shares maxmemory. */
bool capacity_read_memory(target_t *target, unsigned db, memory_use_t *out);

/* The snapshot must have passed snapshot_check. */
bool capacity_check(target_t *target, const snapshot_t *snapshot, uint64_t disk_free_bytes,
                    void (*warn)(void *arg, const char *message), void *arg);

#endif
