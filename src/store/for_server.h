/* for_server.h declares what only the server needs from a store. */
#ifndef CAKE_STORE_FOR_SERVER_H
#define CAKE_STORE_FOR_SERVER_H

#include <datacake/store.h>

/* Works like cake_store_stats, but visits no keyspace, and sets only the counters of events, such as the finished
 * sessions. The call blocks. */
CAKE_API int cake__store_event_counts(cake_store_t *store, cake_store_stats_t *out);

/* Returns a number that identifies the sharded keyspace with this name while the store is open, or 0 if there is none.
 * Any thread may call this function. */
CAKE_API uint64_t cake__store_sharded_serial(const cake_store_t *store, const char *keyspace);

/* Returns how many documents have failed their checksum in a read, and are not repaired yet. Any thread may call this
 * function. */
CAKE_API uint64_t cake__store_damaged_documents(cake_store_t *store);

/* This struct counts the states and the events of all shard services on a node. */
typedef struct cake__service_counts {
    uint64_t current, building, failed, stuck; /* Each state of a local shard is in one of these four counts. */
    uint64_t changes, rebuilds, answers, refusals;
    uint64_t calls, incomplete_calls, hedges; /* These counts concern the calls that this node has made. */
} cake__service_counts_t;

/* The call blocks. Returns 0 or CAKE_ECLOSED. */
CAKE_API int cake__store_service_counts(cake_store_t *store, cake__service_counts_t *out);

/* Returns the current time for cake_write_options_t.as_of, or 0 if a node is too old for that. The call blocks. */
CAKE_API cake_hlc_t cake__store_restore_point(cake_store_t *store);

#endif
