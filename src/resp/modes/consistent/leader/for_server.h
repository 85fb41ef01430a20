/* for_server.h reads and rewrites the consistent databases of a backup, without a node. */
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

/* A restore leaves out the keys of the sharded databases, and gives those databases a *load fence* (see the fences in
 * datacake/redis.h). Each run of the load stores its own number in the fence, so the leaders reject the delayed
 * commands of an earlier run.
 *
 *      8 bits: a mark | 33 bits: the ID of the backup | 20 bits: the run | 3 bits: a mark */
#define CAKE__LOAD_MARKS   UINT64_C(0x4c00000000000007)
#define CAKE__LOAD_BACKUPS UINT64_C(0x00ffffffff800000)
#define CAKE__LOAD_RUNS    UINT64_C(0x00000000007ffff8)

static inline bool cake__is_load_fence(uint64_t fence)
{
    return (fence & ~(CAKE__LOAD_BACKUPS | CAKE__LOAD_RUNS)) == CAKE__LOAD_MARKS;
}

/* Returns whether both fences are for the same backup. */
static inline bool cake__is_same_load(uint64_t fence, uint64_t other)
{
    return cake__is_load_fence(fence) && (fence & ~CAKE__LOAD_RUNS) == (other & ~CAKE__LOAD_RUNS);
}

/* Replaces the snapshots of a backup with ones that have load fences instead of the keys of the sharded databases.
 * *dbs receives the mask of those databases. The call blocks. After an error, the backend is unusable. */
CAKE_API int cake__stored_databases_defer(cake_storage_t *snapshots, uint32_t *dbs);

/* Computes the load fence of an unchanged backup, with the run 0. The call blocks. */
int cake__stored_databases_fence(cake_storage_t *snapshots, uint64_t *fence);

/* Returns whether a key matches a pattern of SCAN. */
bool cake__key_matches(cake_slice_t pattern, cake_slice_t key);

#endif
