/* distributor.h: what is sent to the peers: the documents of a call are encoded once, and wait in the queue of each. */
#ifndef CAKE_STORE_DISTRIBUTOR_H
#define CAKE_STORE_DISTRIBUTOR_H

#include "store/documents/task.h"
#include "store/store.h"

#define CAKE__PEER_BATCHES_MAX 4u /* under way at once to one peer */

/* The documents of one call, encoded once and shared by the queues of all peers. */
typedef struct cake__unit {
    uint32_t refs;
    uint32_t count; /* operations */
    uint64_t glue;  /* Units with the same number other than 0 go to a peer in one message, or not at all. */
    uint64_t made_ns;
    cake__held_t *keyspace; /* of a write of this node, whose last dot is `last`; NULL: another node's write */
    cake_dot_t last;
    cake__write_call_t *write; /* the call that waits for answers; NULL: none (any more) */
    size_t len;
    uint8_t bytes[];
} cake__unit_t;

typedef struct cake__queued {
    cake__list_t link;
    cake__unit_t *unit;
    bool is_glued; /* The unit goes in the same message as the unit before it. */
} cake__queued_t;

/* Of a store. */
typedef struct cake__sending {
    cake_deferred_t flush;
    cake__buf_t packed;          /* the last payload packed in this turn, for peers that get the same units */
    cake__list_t *packed_flight; /* the batch that it was packed for; NULL: none */
    uint64_t next_flight_id;
    uint64_t last_glue;
} cake__sending_t;

/* The caller fills in `bytes`. */
cake__unit_t *cake__unit_new(cake_store_t *store, size_t len, uint32_t count, cake__write_call_t *write);
/* Of a single document, which is on this node's disk already; NULL: no memory. */
cake__unit_t *cake__unit_of(cake_store_t *store, cake_slice_t keyspace, const cake_record_t *record,
                            const cake__value_t *value);
void cake__unit_release(cake_store_t *store, cake__unit_t *unit);
void cake__distribute(cake_store_t *store, cake__unit_t *unit); /* to every peer that is there */
void cake__peer_enqueue(cake__peer_t *peer, cake__unit_t *unit, bool is_urgent);
void cake__peer_flush_later(void *peer);
void cake__peer_flush_urgent(cake__peer_t *peer);
void cake__peer_drop_queue(cake__peer_t *peer);
void cake__flush_peers(void *store);
void cake__peer_detach_flights(cake__peer_t *peer);
void cake__flight_goes_on(cake__peer_t *peer, uint64_t flight_id); /* the peer is still writing that batch */
/* The peer is equal to us in all keyspaces that have not changed after this version. */
void cake__peer_is_equal(cake__peer_t *peer, uint64_t version);
/* Whether all that a node lacks, which has this context, is queued for it or under way to it. */
bool cake__peer_gets_rest(cake__held_t *keyspace, uint16_t node_id, const cake__context_t *has);
/* When the oldest write that the peer lacks was made; CAKE_NEVER: it lacks none. */
uint64_t cake__peer_oldest_ns(const cake__peer_t *peer);

#endif
