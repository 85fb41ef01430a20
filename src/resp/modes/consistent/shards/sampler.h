/* sampler.h: each node records which buckets a sample of its clients' *units* use. A unit is a command, a transaction
 * or a script. The planner gets the samples twice a second (control/traffic.h).
 *
 * The client's node takes the samples, because only that node sees all keys of a unit that spans shards. The gaps
 * between the samples vary, so that they cannot follow a pattern in the commands. Their mean, the *stride*, grows with
 * the load, which bounds the size of a report.
 *
 *      report   varint stride | samples        sample   u8 database | u8 count | a u16 for each bucket
 *
 * Everything runs on the event loop thread. */
#ifndef CAKE_RESP_MODES_CONSISTENT_SHARDS_SAMPLER_H
#define CAKE_RESP_MODES_CONSISTENT_SHARDS_SAMPLER_H

#include "types/encoding/slot.h"

#define CAKE__FOOTPRINT_MAX 24u
#define CAKE__STRIDE_MIN    8u
#define CAKE__STRIDE_MAX    8192u
#define CAKE__SAMPLES_BYTES (16u << 10) /* A report drops the samples beyond this size. */

/* A footprint lists the distinct buckets of one unit in one database. A zeroed struct is empty. */
typedef struct cake__footprint {
    unsigned db;
    unsigned count;
    bool is_partial; /* The unit has further buckets, so it counts for the rates, but binds no buckets together. */
    uint16_t buckets[CAKE__FOOTPRINT_MAX];
} cake__footprint_t;

/* A zeroed struct with an allocator is ready. */
typedef struct cake__sampler {
    uint64_t gap;       /* This many units pass before the next sample. */
    uint64_t draws;     /* The gaps are hashes of this counter. */
    unsigned doublings; /* The stride is CAKE__STRIDE_MIN, doubled this many times. */
    /* Unless this number is 0, every unit counts as this many samples. The simulator sets it. */
    unsigned exaggeration;
    cake__buf_t report;
    uint64_t report_ns; /* The next report is due at this time. */
} cake__sampler_t;

void cake__footprint_add(cake__footprint_t *footprint, unsigned bucket);

/* Skips units up to the next sample, of which *position is the first on entry. Returns true if one of the units below
 * `count` is a sample, and leaves its position in *position. The caller then records its footprint. */
static inline bool cake__sampler_find(cake__sampler_t *sampler, size_t *position, size_t count)
{
    const size_t skipped = (size_t)cake__min_u64(sampler->gap, count - *position);
    sampler->gap -= skipped;
    *position += skipped;
    return *position < count;
}

/* Records a sample, unless the footprint is empty, and draws the next gap. */
void cake__sampler_record(cake__sampler_t *sampler, const cake__footprint_t *footprint);
/* Empties the report, and adapts the stride to the size that it had. */
void cake__sampler_restart(cake__sampler_t *sampler);
/* Reads the next sample of a report. Returns false at the end, or if the sample is malformed. */
bool cake__sample_decode(cake__reader_t *reader, cake__footprint_t *out);

#endif
