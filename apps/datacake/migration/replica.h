/* replica.h receives the data of a Redis server through its replication protocol.
 *
 *   replica:  AUTH, REPLCONF, PSYNC ? -1
 *   source:   +FULLRESYNC ID OFFSET, an RDB snapshot, and then every write as a command
 *   replica:  REPLCONF ACK 0, twice a second
 *
 * Redis disconnects a replica that reads slowly. The snapshot and the stream therefore go into temporary files as fast
 * as they arrive, and are applied from there. A thread receives the stream. If the connection breaks, the thread
 * reconnects and asks for the rest of the stream (a partial resynchronization).
 *
 * This replica can never replace its source, so the source must neither rely on it nor wait for it:
 *
 *   - WAIT counts, and FAILOVER promotes, a replica that has acknowledged an offset. This replica acknowledges only 0.
 *   - Valkey's CLUSTER SETSLOT waits for all replicas of version 8 or later. This replica claims such a version only
 *     until the source has begun the snapshot.
 *   - SHUTDOWN waits until all replicas have acknowledged the last write. This replica disconnects (replica_leave_at).
 *
 * If the source forbids replication, a replica can subscribe to keyspace events instead. Its stream then consists of
 * the messages of that subscription and cannot be resumed, and the caller writes the snapshot. */
#ifndef DATACAKE_APP_REPLICA_H
#define DATACAKE_APP_REPLICA_H

#include "redis_client/link.h"

#define REPLICATION_ID_BYTES 40u
#define REPLICA_STAYS        UINT64_MAX

typedef struct replica replica_t;

typedef struct replica_status {
    char id[REPLICATION_ID_BYTES + 1]; /* This is the source's replication ID, which names the history of its writes. */
    uint64_t received;                 /* The stream has arrived up to this replication offset. */
    uint64_t resumptions;              /* The stream has been resumed this many times. */
    problem_t problem; /* Unless the kind is PROBLEM_NONE, the stream is not arriving for this reason. */
} replica_status_t;

/* Reports how many bytes of the snapshot have arrived. Returns false after it has set the problem. */
typedef bool (*replica_progress_fn)(void *arg, uint64_t bytes);

/* Downloads a snapshot, and starts to receive the stream. Call replica_close in any case. */
bool replica_open(const redis_address_t *address, replica_progress_fn on_progress, void *arg, problem_t *problem,
                  replica_t **out);
/* Starts to receive all keyspace events, and the messages of `channel`. `id` names the run of the source. Call
 * replica_close in any case. */
bool replica_subscribe(const redis_address_t *address, const char *channel, const char *id, problem_t *problem,
                       replica_t **out);
bool replica_append_snapshot(replica_t *replica, const void *data, size_t len, problem_t *problem);

void replica_close(replica_t *replica);

/* Returns the file of the snapshot. The file is open until replica_drop_snapshot. */
int replica_snapshot(const replica_t *replica);
void replica_drop_snapshot(replica_t *replica);

/* Closes the connection when the stream has arrived up to `offset`. The stream then has a PROBLEM_SOURCE_DOWN, and
 * resumes only after a call with REPLICA_STAYS. */
void replica_leave_at(replica_t *replica, uint64_t offset);

/* Returns the replication offset up to which replica_read has returned the stream. */
uint64_t replica_position(const replica_t *replica);

/* Waits up to LINK_WAIT_MS until the stream has arrived up to `offset`, and then returns the status in any case. */
void replica_wait(replica_t *replica, uint64_t offset, replica_status_t *status);

/* Reads the next `len` bytes of the stream, which must have arrived. */
bool replica_read(replica_t *replica, void *data, size_t len, problem_t *problem);

#endif
