/* restore_part.h restores a database, a keyspace or registers from a backup into a running cluster. */
#ifndef DATACAKE_APP_CLI_RESTORE_PART_H
#define DATACAKE_APP_CLI_RESTORE_PART_H

#include "backup/contents.h"
#include "migration/address.h"
#include "migration/destination.h"

/* restore_part_run reads these flags. */
#define RESTORE_PART_FLAGS                                                                                             \
    {"db", "N", "Restores the keys of Redis database N into the running cluster."},                                    \
        {"keyspace", "NAME",                                                                                           \
         "Restores the documents, counters and collections of a keyspace into the running cluster."},                  \
        {"registers", "NAME", "Restores the registers of a keyspace into the running cluster."},                       \
        {"match", "PATTERN", "Restores only the keys that match this pattern, as in SCAN. Default: all keys."},        \
        {"lost", "SLOTS",                                                                                              \
         "Restores only the keys in these hash slots, such as 0-4095,8192-8207. The command recover lists the slots "  \
         "of lost shards."},                                                                                           \
        {"as", "NAME", "Writes to this keyspace instead of the one in --keyspace or --registers."},                    \
        {"replace", NULL, "Overwrites the keys that exist, and loses their changes since the backup."},                \
        {"dry-run", NULL, "Lists every key that the command would write, and changes nothing."},                       \
        {"confirm", NULL, "Restores a part of a backup that has another cluster's UUID."},                             \
        {"ignore-maxmemory", NULL, "Restores a part that may fail at maxmemory, or may evict other keys."},            \
        {"redis", "URL",                                                                                               \
         "Sets the address of the Redis port for --db and --shards. Default: the Redis port of the node at --http."},  \
        REDIS_LOGIN_FLAGS

/* Both functions return the exit status. The second one rejects those flags above that need a part. */
int restore_part_run(const args_t *args);
int restore_part_reject_flags(const args_t *args);

/* Writes all keys of the open contents to an empty destination, without a plan. Returns the exit status. */
int restore_part_load(contents_t *contents, destination_t *destination, uint64_t *count);

static inline bool restore_part_is_selected(const args_t *args)
{
    return args_has(args, "db") || args_has(args, "keyspace") || args_has(args, "registers");
}

#endif
