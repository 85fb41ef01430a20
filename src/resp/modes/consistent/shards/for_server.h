/* for_server.h tells the server which scripts have stopped the shards, for its metrics and its diagnosis. */
#ifndef CAKE_RESP_MODES_CONSISTENT_SHARDS_FOR_SERVER_H
#define CAKE_RESP_MODES_CONSISTENT_SHARDS_FOR_SERVER_H

#include <datacake/redis.h>

#define CAKE__STOPS           16u /* A node remembers this many scripts. */
#define CAKE__STOP_NAME_BYTES 65u

/* This struct counts the exclusive runs of one script through this node, including those that were undone. */
typedef struct cake__stop {
    char name[CAKE__STOP_NAME_BYTES]; /* This is the digest of a script, or the name of a function or a command. */
    uint64_t runs;                    /* The entry is unused if this number is 0. */
    uint64_t duration_ns;
    uint64_t latest_ns; /* The latest run has ended at this time. */
} cake__stop_t;

typedef struct cake__stops {
    cake__stop_t entries[CAKE__STOPS];
    uint64_t now_ns;
} cake__stops_t;

/* Returns 0 or CAKE_ECLOSED. */
CAKE_API int cake__redis_stops(cake_redis_t *redis, cake__stops_t *out);

#endif
