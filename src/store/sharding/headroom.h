/* headroom.h computes the sizes of shards from a survey, and decides whether a shard fits on a disk. The functions are
 * pure. */
#ifndef CAKE_STORE_HEADROOM_H
#define CAKE_STORE_HEADROOM_H

#include "store/sharding/survey.h"

/* This struct describes the size of a copy of a shard. */
typedef struct cake__shard_bulk {
    uint64_t records;
    uint64_t bytes;      /* This is the estimated size of the keys and values. */
    uint64_t disk_bytes; /* This estimate includes the indexes and the unused parts of pages. */
    bool is_sampled;
} cake__shard_bulk_t;

/* Returns whether the first copy describes its shard better. A sample counts unless its copy is far from complete. */
static inline bool cake__bulk_is_better(const cake__shard_bulk_t *bulk, const cake__shard_bulk_t *other)
{
    return bulk->records * (1u + bulk->is_sampled) > other->records * (1u + other->is_sampled);
}

/* Returns the size of the copy with this number on a node, which may be NULL. A copy without a sample is assumed to
 * have the node's average record. */
cake__shard_bulk_t cake__copy_bulk(const cake__node_report_t *node, size_t number);

/* Returns the part of the shard that this node has copied, as a fraction from 0 to 1. */
double cake__copied_part(const cake__shard_bulk_t *shard, const cake__node_report_t *node, size_t number);

/* Returns whether the disk has room for a shard with this many bytes, after the bytes that are already on their way.
 * Unless the move is forced, the disk must keep enough room for the writes of clients. */
bool cake__disk_fits(const cake__node_room_t *room, uint64_t promised_bytes, uint64_t bytes, bool is_forced);

#endif
