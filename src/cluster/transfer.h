/* transfer.h has the blocking steps that backups, restores and copies of sharded keyspaces share. A transfer moves
 * one page at a time (store/sharding/records.h). Each function that fails sets the message of the outcome. */
#ifndef CAKE_CLUSTER_TRANSFER_H
#define CAKE_CLUSTER_TRANSFER_H

#include "cluster/outcome.h"
#include "register/shard_planner.h"
#include "store/sharding/records.h"

/* cake_backup stores each chunk as a row of this keyspace. The key is the number of the chunk, in big-endian. */
#define CAKE__CHUNK_ROWS "chunks"

/* The owner sets the first four members. */
typedef struct cake__transfer {
    cake_node_t *node;
    bool (*is_canceled)(void *arg);
    void *arg;
    uint64_t started_ns; /* Pages have every write that a quorum had acknowledged at this time. */
    cake_store_t *store;
    cake_cluster_outcome_t outcome;
} cake__transfer_t;

/* Runs fn while neither the node nor its store can be freed, and delivers the outcome. Returns CAKE_ENOTFOUND if the
 * node has no store. */
int cake__transfer_run(cake__transfer_t *transfer, int (*fn)(cake__transfer_t *transfer),
                       cake_cluster_outcome_t *outcome);

/* Reads the next page of a shard that has this load. If the shard is NULL, the page is from the local copy of the
 * unsharded keyspace `name`. */
int cake__transfer_read(cake__transfer_t *transfer, cake__store_shard_t *shard, const char *name, uint64_t load,
                        cake__page_verb_t verb, cake__pager_t *pager);

/* Writes records to a quorum of their shards, which must have this load. */
int cake__transfer_write(cake__transfer_t *transfer, cake__sharded_t *keyspace, uint64_t load, cake_slice_t records);

/* Returns the load of the keyspace, or 0 if the keyspace serves requests. */
uint64_t cake__transfer_load_of(const cake__transfer_t *transfer, cake__sharded_t *keyspace);

/* Returns a number that changes when a sharded keyspace is created, closed, opened or deleted. A backup fails if that
 * happens, because its plan could otherwise list a keyspace whose data its chunks lack. */
uint64_t cake__sharded_census(const cake_store_t *store);
#define CAKE__CENSUS_HAS_CHANGED                                                                                       \
    "a sharded keyspace was created, copied or deleted during the backup; run the backup again"

/* Closes the keyspace for a new load, whose number *load receives. `bits` has the flags of that load
 * (store/sharding/records.h). Returns CAKE_ECONFLICT if the keyspace no longer has the load `previous`. */
int cake__transfer_close(cake__transfer_t *transfer, cake__sharded_t *keyspace, uint64_t previous, uint64_t bits,
                         uint64_t *load);
/* Erases the closed keyspace on all nodes, and places its empty shards on the present nodes. */
int cake__transfer_empty(cake__transfer_t *transfer, cake__sharded_t *keyspace, uint64_t load);
/* Ends the load, and waits until the live nodes know that. */
int cake__transfer_open(cake__transfer_t *transfer, cake__sharded_t *keyspace, uint64_t load);

/* Waits for a moment. Returns 0 or CAKE_ECANCELED. */
int cake__transfer_pause(cake__transfer_t *transfer);

#endif
