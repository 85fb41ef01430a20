#include "resp/modes/consistent/shards/sampler.h"

#include <datacake/redis.h>

#define PARTIAL_BIT 0x80u /* The count of a partial footprint has this bit. */

static uint64_t stride_of(const cake__sampler_t *sampler)
{
    return (uint64_t)CAKE__STRIDE_MIN << sampler->doublings;
}

static void draw_gap(cake__sampler_t *sampler)
{
    const uint64_t stride = stride_of(sampler);
    sampler->gap = sampler->exaggeration != 0 ? 0 : stride / 2 - 1 + cake__mix64(++sampler->draws) % (stride + 1);
}

void cake__footprint_add(cake__footprint_t *footprint, unsigned bucket)
{
    CAKE_ASSERT(bucket < CAKE__BUCKETS);
    for (unsigned i = 0; i < footprint->count; i++) {
        if (footprint->buckets[i] == bucket)
            return;
    }
    if (footprint->count < CAKE__FOOTPRINT_MAX)
        footprint->buckets[footprint->count++] = (uint16_t)bucket;
    else
        footprint->is_partial = true;
}

void cake__sampler_record(cake__sampler_t *sampler, const cake__footprint_t *footprint)
{
    uint8_t bytes[2 + sizeof footprint->buckets];
    draw_gap(sampler);
    if (footprint->count == 0 || sampler->report.len >= CAKE__SAMPLES_BYTES)
        return;
    if (sampler->report.len == 0)
        cake__put_varint(&sampler->report, stride_of(sampler));
    bytes[0] = (uint8_t)footprint->db;
    bytes[1] = (uint8_t)(footprint->count | (footprint->is_partial ? PARTIAL_BIT : 0));
    for (size_t i = 0; i < footprint->count; i++)
        cake__store_le(bytes + 2 + i * sizeof(uint16_t), footprint->buckets[i], sizeof(uint16_t));
    for (unsigned i = 0; i == 0 || (i < sampler->exaggeration && sampler->report.len < CAKE__SAMPLES_BYTES); i++)
        cake__put_bytes(&sampler->report, bytes, 2 + footprint->count * sizeof(uint16_t));
}

void cake__sampler_restart(cake__sampler_t *sampler)
{
    if (sampler->report.len > CAKE__SAMPLES_BYTES / 2 && stride_of(sampler) < CAKE__STRIDE_MAX)
        sampler->doublings++;
    else if (sampler->report.len < CAKE__SAMPLES_BYTES / 8 && sampler->doublings > 0)
        sampler->doublings--;
    sampler->gap = cake__min_u64(sampler->gap, 2 * stride_of(sampler));
    cake__buf_clear(&sampler->report);
}

bool cake__sample_decode(cake__reader_t *reader, cake__footprint_t *out)
{
    if (cake__reader_left(reader) == 0)
        return false;
    const unsigned db = cake__get_u8(reader), count = cake__get_u8(reader);
    *out = (cake__footprint_t){.db = db, .is_partial = (count & PARTIAL_BIT) != 0};
    for (unsigned left = count & ~PARTIAL_BIT; left > 0; left--) {
        const unsigned bucket = cake__get_u16(reader);
        if (bucket >= CAKE__BUCKETS)
            return false;
        cake__footprint_add(out, bucket);
    }
    return reader->err == 0 && db < CAKE_REDIS_DBS_MAX;
}
