/* sampling.h estimates the bytes of this node's copies. The CRDT counts the records, but only the storage backend knows
 * their sizes. The sampler therefore reads a uniform sample of the rows of a copy, and keeps their average size in the
 * shard. It repeats that when the number of records has changed by an eighth, or a minute after any other change. */
#ifndef CAKE_STORE_SAMPLING_H
#define CAKE_STORE_SAMPLING_H

#include "store/sharding/shards.h"

/* A store samples one batch of shards at a time. */
typedef struct cake__sampler {
    uint64_t due_ns;      /* The next batch may start at this time. */
    size_t number;        /* The search for outdated samples continues after this shard. */
    unsigned running;     /* This many samples of the batch are being read. */
    uint64_t changes;     /* The latest search saw this count of changes of the shards. */
    uint64_t rest_end_ns; /* That search found nothing to do, so only a change starts another one before this time. */
} cake__sampler_t;

/* Starts a batch if one is due. */
void cake__sampler_start(cake_store_t *store);

#endif
