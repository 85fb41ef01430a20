/* sizes.h keeps the *last known size* of every shard on every node, so that a recovery can say what a lost shard held.
 *
 * The planner takes the sizes from its surveys, and ignores changes of less than a sixteenth. It sends its table to the
 * nodes that lack the current one, at most every CAKE__SIZES_MS, and each node stores the table equally often. An idle
 * cluster therefore sends and writes nothing.
 *
 *     table   for each keyspace: name string, count varint, sizes
 *     size    time varint, and unless that is 0: documents varint
 *     sizes   hail, table              reply   hail, version of the plan varint
 */
#ifndef CAKE_STORE_SIZES_H
#define CAKE_STORE_SIZES_H

#include "store/sharding/survey.h"

#define CAKE__SIZES_MS 5000u

/* This struct is the state of the table. The sizes themselves are in the shards. */
typedef struct cake__sizes {
    uint64_t serial; /* The number increases with every change of a size. */
    uint64_t stored_serial;
    uint64_t send_ns;  /* The planner may send the table again at this time. */
    uint64_t store_ns; /* The next write may start at this time, which is CAKE_NEVER while one is running. */
} cake__sizes_t;

/* Takes the sizes from a survey of the planner, and sends them to the other nodes if that is due. */
void cake__sizes_share(cake_store_t *store, const cake__store_survey_t *survey);

/* Starts a write of the table if one is due. */
void cake__sizes_store(cake_store_t *store);

/* Reads the table after the stored plan has been taken. The function blocks, and returns 0 or an error. */
int cake__sizes_load(cake_store_t *store);

void cake__handle_sizes(cake_rpc_call_t *call, void *store);

#endif
