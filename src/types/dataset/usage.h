/* usage.h: the 24 bits in which the leader records how a key is used, for eviction. They are not replicated.
 *
 *      LRU   the Unix time of the last use in seconds, which wraps around after 194 days
 *      LFU   16 bits of the time of the last use in minutes | a logarithmic counter of 8 bits
 *
 * Both forms and the constants are those of Redis. The value 0 means that this node has never used the key. */
#ifndef CAKE_TYPES_USAGE_H
#define CAKE_TYPES_USAGE_H

#include "base/bytes.h"
#include "types/dataset/object.h"

#define CAKE__USAGE_MAX      0xffffffu
#define CAKE__LFU_INITIAL    5u  /* A new key starts with this counter, so that it is not evicted immediately. */
#define CAKE__LFU_LOG_FACTOR 10u /* The counter reaches its maximum after about a million uses. */
#define CAKE__LFU_DECAY_MS   60000u

static inline uint32_t cake__usage_of(const cake__object_t *object)
{
    return object->usage[0] | (uint32_t)object->usage[1] << 8 | (uint32_t)object->usage[2] << 16;
}

static inline void cake__usage_set(cake__object_t *object, uint64_t usage)
{
    cake__store_le(object->usage, usage, sizeof object->usage);
}

static inline void cake__usage_set_time(cake__object_t *object, uint64_t used_ms)
{
    cake__usage_set(object, cake__max_u64(used_ms / 1000 & CAKE__USAGE_MAX, 1));
}

/* Returns CAKE__USAGE_MAX for a key that has never been used. */
static inline uint32_t cake__usage_idle_seconds(const cake__object_t *object, uint64_t now_ms)
{
    const uint32_t usage = cake__usage_of(object);
    return usage == 0 ? CAKE__USAGE_MAX : (uint32_t)(now_ms / 1000 - usage) & CAKE__USAGE_MAX;
}

static inline void cake__usage_set_frequency(cake__object_t *object, unsigned counter, uint64_t now_ms)
{
    cake__usage_set(object, now_ms / CAKE__LFU_DECAY_MS << 8 | counter);
}

/* Returns the counter, which falls by 1 for each minute without a use. */
static inline unsigned cake__usage_frequency(const cake__object_t *object, uint64_t now_ms)
{
    const uint32_t usage = cake__usage_of(object);
    const unsigned counter = usage & UINT8_MAX, idle = (uint16_t)(now_ms / CAKE__LFU_DECAY_MS - (usage >> 8));
    return usage == 0 ? CAKE__LFU_INITIAL : counter > idle ? counter - idle : 0;
}

/* Counts a use. The higher the counter is, the less likely it grows. */
static inline void cake__usage_count(cake__object_t *object, uint64_t now_ms, uint64_t random)
{
    const unsigned counter = cake__usage_frequency(object, now_ms);
    const unsigned odds = counter <= CAKE__LFU_INITIAL ? 1 : (counter - CAKE__LFU_INITIAL) * CAKE__LFU_LOG_FACTOR + 1;
    const bool grows = cake__usage_of(object) != 0 && counter < UINT8_MAX && random % odds == 0;
    cake__usage_set_frequency(object, counter + grows, now_ms);
}

#endif
