/* replica_set.h: which nodes are the replicas of a keyspace, and whose responses count toward a consistency level.
 *
 * Writes, reads, purges and sessions choose and count replicas only through this interface. It has two
 * implementations:
 *
 *   all_nodes.c              Every node is a replica, and the replica configuration decides which ones count.
 *   sharding/replica_set.c   The members of the shard's layout are the replicas.
 *
 * All functions run on the event loop thread. */
#ifndef CAKE_STORE_COMMON_REPLICA_SET_H
#define CAKE_STORE_COMMON_REPLICA_SET_H

#include "store/store.h"

#define CAKE__SHARD_TEXT_MAX 384u /* A message about a shard fits into this many bytes. */

struct cake__read_at;

/* These functions track the responses to one write (writing/write.h). */
typedef struct cake__write_quorum {
    /* Chooses the nodes that the level waits for. Returns 0, CAKE_ENOMEM, or CAKE_ENOTENOUGHNODES with the counts in
     * *result. */
    int (*choose)(cake__write_call_t *write, cake_result_t *result);
    /* Returns whether the write waits for this node, so that it should be sent without a delay. */
    bool (*wants)(const cake__write_call_t *write, uint16_t node_id);
    /* Notes that the node has the write. Returns false if that cannot have changed anything. */
    bool (*add)(cake__write_call_t *write, uint16_t node_id);
    void (*remove)(cake__write_call_t *write, uint16_t node_id);
    /* Counts the responses again after the replica configuration has changed. The function may be NULL. */
    void (*recount)(cake__write_call_t *write);
    bool (*is_reached)(cake__write_call_t *write);
    /* Fills in result->responses and result->required. */
    void (*count)(const cake__write_call_t *write, cake_result_t *result);
    /* Gives a failure a message with its cause, which is stored in `text`. The function may be NULL. */
    void (*explain)(const cake__write_call_t *write, cake_result_t *result, char text[CAKE__SHARD_TEXT_MAX]);
} cake__write_quorum_t;

/* These functions track the responses to one read with a consistency level (reading/read_at.h). */
typedef struct cake__read_quorum {
    /* Starts a round, and lists the nodes to ask in read->asked. Returns 0 or an error, perhaps with counts in
     * *result. */
    int (*choose)(struct cake__read_at *read, cake_result_t *result);
    /* Returns whether the round needs no further response. */
    bool (*has_enough)(const struct cake__read_at *read);
    /* Returns whether all responses of the round count. Otherwise, the read starts another round. */
    bool (*is_valid)(const struct cake__read_at *read);
    /* Asks other nodes after the one with this index has failed, or else ends the read. */
    void (*replace)(struct cake__read_at *read, size_t index);
    /* Asks further nodes, because some have been slow. */
    void (*widen)(struct cake__read_at *read);
    /* Works like the function of a write, and may be NULL too. */
    void (*explain)(const struct cake__read_at *read, cake_result_t *result, char text[CAKE__SHARD_TEXT_MAX]);
} cake__read_quorum_t;

typedef struct cake__replica_set {
    /* Returns whether this node accepts the writes of other nodes. */
    bool (*receives)(const cake__held_t *keyspace);
    bool (*may_purge)(const cake__held_t *keyspace);
    bool (*is_replica)(const cake__held_t *keyspace, const cake__peer_t *peer);
    /* Returns whether tombstones wait until the peer has seen them. */
    bool (*awaits)(const cake__held_t *keyspace, const cake__peer_t *peer);
    bool (*sends_to)(const cake__held_t *keyspace, const cake__peer_t *peer);
    /* Returns whether this node has every write that the peer had at this time. The function may ask the peer. */
    bool (*catch_up)(cake__held_t *keyspace, cake__peer_t *peer, uint64_t since_ns);
    /* Exchanges contexts with the peer promptly, because one of the two nodes has declined a write of the other. The
     * function is NULL if pulses carry the contexts (cake__want_declined). */
    void (*on_declined)(cake__held_t *keyspace, uint16_t node_id);
    const cake__write_quorum_t *write;
    const cake__read_quorum_t *read;
} cake__replica_set_t;

extern const cake__replica_set_t cake__all_nodes, cake__shard_members;

#endif
