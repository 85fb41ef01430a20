/* for_server.h reads the keys of one consistent database from a backup, without a node. */
#ifndef CAKE_RESP_MODES_CONSISTENT_LEADER_FOR_SERVER_H
#define CAKE_RESP_MODES_CONSISTENT_LEADER_FOR_SERVER_H

#include <datacake/rdb.h>
#include <datacake/storage.h>

typedef struct cake__stored_database {
    /* This backend has one snapshot of each shard, as cake_backup writes them. */
    cake_storage_t *snapshots;
    unsigned number;
    bool (*selects)(void *arg, cake_slice_t key);
    /* The elements of a key arrive together, even if they have expired. A nonzero result stops the read. */
    int (*visit)(void *arg, const cake_rdb_record_t *key, const cake_rdb_element_t *element);
    void *arg;
} cake__stored_database_t;

/* Visits the selected keys, shard by shard, and holds one of them in memory at a time. The call blocks. Returns 0, the
 * result of `visit`, or an error. */
int cake__stored_database_read(const cake__stored_database_t *database);

/* Returns whether a key matches a pattern of SCAN. */
bool cake__key_matches(cake_slice_t pattern, cake_slice_t key);

#endif
