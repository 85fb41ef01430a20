/* traffic.h: the planner's counts of the samples (shards/sampler.h), and the groups of buckets that follow from them.
 *
 * The planner counts the units that use each bucket, and each pair of buckets. Every review takes a sixteenth off the
 * counts, so they are rates, averaged over about 16 seconds. Where the buckets are does not matter for the counts.
 *
 * Two buckets are *bound* if a sixteenth of the units of each one also use the other. The fixed keys of a queue pass
 * that test. The key of a job fails it, because a thousandth of the queue's units use its bucket. A bond lasts until
 * the fraction has fallen to a quarter of that limit. Bound buckets form a *group*, which moves as a whole (balance.h).
 *
 * Nothing is stored. A new planner has the groups again after some seconds. */
#ifndef CAKE_RESP_MODES_CONSISTENT_CONTROL_TRAFFIC_H
#define CAKE_RESP_MODES_CONSISTENT_CONTROL_TRAFFIC_H

#include "resp/modes/consistent/formats/bucket_map.h"

#define CAKE__REVIEW_MS     1000u
#define CAKE__RATE_SCALE    256u /* Rates are in fixed point, and this value is one command per second. */
#define CAKE__GROUP_BUCKETS 64u  /* A group has at most this many buckets. */

/* This struct is the result of a review for one database. A zeroed struct has no traffic and no groups. */
typedef struct cake__bucket_usage {
    uint32_t rates[CAKE__BUCKETS];
    uint16_t next[CAKE__BUCKETS]; /* This is the next higher bucket of the same group, or 0. */
    cake__bucket_set_t steady;    /* Each of the latest reviews has found new samples of these buckets. */
} cake__bucket_usage_t;

typedef struct cake__traffic cake__traffic_t;

/* Counts a report of a sampler. *traffic may be NULL. Samples are dropped if memory is short. */
void cake__traffic_add(cake__traffic_t **traffic, const cake_alloc_t *alloc, cake_slice_t report);
/* Call this function every CAKE__REVIEW_MS. It frees the counts that have decayed. traffic may be NULL. */
void cake__traffic_review(cake__traffic_t *traffic);
/* Returns NULL if the database has had no traffic lately. traffic may be NULL. */
const cake__bucket_usage_t *cake__traffic_usage(const cake__traffic_t *traffic, unsigned db);
/* Sets *traffic to NULL. */
void cake__traffic_free(cake__traffic_t **traffic);

#endif
