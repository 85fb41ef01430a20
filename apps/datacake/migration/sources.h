/* sources.h connects to the servers that a migration reads: a single server, or every primary of a Redis Cluster.
 *
 * Each primary has its own replication stream, and the streams have no common order. They can be applied in any order
 * only while each key belongs to one stream. A failover or a slot that moves is therefore a PROBLEM_NEW_HISTORY. */
#ifndef DATACAKE_APP_SOURCES_H
#define DATACAKE_APP_SOURCES_H

#include "migration/layout.h"
#include "migration/replica.h"

/* A source is one server, together with the state of its stream. */
typedef struct source {
    redis_address_t address;
    redis_link_t link; /* This is an ordinary connection. */
    replica_t *replica;
    redisReader *decoder; /* The decoder holds the part of the stream that has been read but not applied. */
    uint64_t db;          /* The stream has selected this database. */
    uint64_t goal;        /* This is the offset of the latest checkpoint. */
    uint64_t time_ms;     /* The target has all writes that the server made before this time of its own clock. */
    uint64_t synced_ms;   /* This is the same moment on the monotonic clock. */
    uint64_t resumptions; /* The user knows of this many partial resynchronizations. */
} source_t;

/* The caller sets the first two members, and leaves the others zero. */
typedef struct sources {
    redis_address_t address; /* The user has named this server. */
    problem_t *problem;

    source_t *all;
    size_t count;
    bool is_old;                /* A server is older than Redis 7, so it has neither PEXPIRETIME nor functions. */
    layout_t *layout;           /* This is NULL unless the servers are the primaries of a cluster. */
    layout_t *view;             /* The latest reply to CLUSTER NODES is parsed into this struct. */
    uint64_t unstable_until_ms; /* The layout has changed recently, so no copy begins before this monotonic time. */
    uint64_t asked_ms;          /* sources_check_shutdown has last asked the servers at this monotonic time. */
    uint64_t probed_ms;         /* sources_have_new_layout has last asked a node at this monotonic time. */
    size_t probes;              /* This count selects the node that sources_have_new_layout asks next. */
} sources_t;

/* Closes all streams, finds the servers and connects to them. Each link then holds the server's reply to INFO. Call
 * sources_free in any case. */
bool sources_open(sources_t *sources);
void sources_free(sources_t *sources);

/* Connects to the same servers again, and keeps their streams. */
bool sources_reconnect(sources_t *sources);

/* Connects to one server again. Its link then holds the server's reply to INFO. */
bool sources_connect(sources_t *sources, source_t *source);

/* Returns true if a server has begun a snapshot or a scan since sources_open. */
bool sources_have_begun(const sources_t *sources);

/* Closes the stream of a server that is shutting down, which would otherwise block its writes and wait for the
 * migration. Call this function often; it asks the servers twice a second. */
bool sources_check_shutdown(sources_t *sources);

/* Checks that every primary still reports the layout that sources_open has found. */
bool sources_check_layout(sources_t *sources);

/* Returns true if another node than `silent` reports that slots have new owners. Call this function often while a
 * server is silent; it asks one node each second, and waits at most one second for each reply. */
bool sources_have_new_layout(sources_t *sources, const redis_address_t *silent);

/* Returns the server that holds a key. */
source_t *sources_owner(const sources_t *sources, cake_slice_t key);

/* These functions return the smallest time_ms and the smallest synced_ms of all servers. */
uint64_t sources_time_ms(const sources_t *sources);
uint64_t sources_synced_ms(const sources_t *sources);

#endif
