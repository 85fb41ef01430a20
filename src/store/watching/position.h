/* position: how far a reader has got, as bytes that it can go on from at any node (watch_from.c).
 *
 * A context has an actor for each run of each node, and thousands of restarts make it long. But of runs that have ended
 * all replicas have the same. So a position names only the actors that may still write, and has the hash of the whole
 * context. Who reads it leaves out of its own context what has come since, until the hash is right. If it never is, as
 * after many restarts on a node that has restarted itself, the reader begins anew.
 *
 * So it does if its node was catching up: a context with many holes is not written down at all. */
#ifndef CAKE_STORE_POSITION_H
#define CAKE_STORE_POSITION_H

#include "store/store.h"

/* A position with this version lists the positions of all shards (feed.c). cake__position_take checks its keyspace, and
 * then returns CAKE_EBUSY. */
#define CAKE__POSITION_SHARDED 3u
/* A position with this version belongs to a watch of single shards (shard_watch.c). */
#define CAKE__POSITION_OF_SHARD 4u

typedef struct cake__read_position {
    cake__context_t seen;
    bool has_target; /* a round has begun: its target, and what was told last of it */
    cake__summary_t target;
    cake_record_t told;
    uint64_t tag;          /* watch_from.c */
    uint64_t dropped_hash; /* of g of the target; 0: g itself is there */
    bool is_anew;          /* nothing else is known */
    bool has_deadlines;    /* the keyspace had, where it was taken */
} cake__read_position_t;

void cake__position_init(cake__read_position_t *position, const cake_alloc_t *alloc);
void cake__position_free(cake__read_position_t *position);

/* `last` is the actor of the last change that was told, 0: none. Errors are those of *out. */
void cake__position_put(const cake__held_t *keyspace, const cake__read_position_t *position, uint64_t last,
                        cake__buf_t *out);
/* CAKE_EPARSE, CAKE_EVERSION, CAKE_EINVAL (of another keyspace), CAKE_ENOMEM. CAKE_EBUSY: this node does not have all
 * that the position knows yet, or cannot tell. */
int cake__position_take(const cake__held_t *keyspace, cake_slice_t bytes, cake__read_position_t *out);

/* Returns whether these bytes of cake__position_put say nothing, so that a watch would start over. */
bool cake__position_is_anew(cake_slice_t bytes);

/* Whether tombstones may have been dropped since that instant; and the same for who knows only the hash of g then. That
 * is never 0. */
bool cake__has_dropped_since(const cake__summary_t *now, const cake__summary_t *then);
uint64_t cake__dropped_hash(const cake__summary_t *summary);
/* Whether the next state has tombstones as dropped that were never here. */
bool cake__learns_of_drops(const cake__summary_t *now, const cake__summary_t *next);
/* Whether G has a tombstone that is still there. */
bool cake__counts_as_dropped(const cake__summary_t *summary, const cake_record_t *record);

#endif
