/* kinds.h: clients of the C API use all that a keyspace can hold, in keyspaces that are dropped now and then: documents,
 * fields of a map, members of a set, scores of a sorted set, and counters. model.h decides which results are allowed. */
#ifndef CAKE_SIM_KINDS_H
#define CAKE_SIM_KINDS_H

#include "sim/model.h"

#include <datacake/types.h>

#define CAKE__ADDITIONS_MAX 54u /* to one counter */
#define CAKE__SETTINGS_MAX  255u

typedef enum cake__kind {
    CAKE__OF_DOCUMENTS,
    CAKE__OF_FIELDS,
    CAKE__OF_MEMBERS,
    CAKE__OF_SCORES,
    CAKE__OF_COUNTERS,
    CAKE__KIND_COUNT
} cake__kind_t;

/* A place is a document, field, member, score or counter: (keyspace * kinds + kind) * names + name. */
#define CAKE__KIND_NAMES  CAKE__MODEL_NAMES
#define CAKE__KIND_PLACES (CAKE__KIND_SPACES * CAKE__KIND_COUNT * CAKE__KIND_NAMES)

typedef enum cake__act_kind {
    CAKE__ACT_PUT,
    CAKE__ACT_DEL,
    CAKE__ACT_EXTEND, /* or cut short */
    CAKE__ACT_CLEAR,  /* the collection of the place */
    CAKE__ACT_DROP,   /* its keyspace */
    CAKE__ACT_END,    /* the collection, or the counter, as a whole, after a time */
    CAKE__ACT_ADD,
    CAKE__ACT_SET,
    CAKE__ACT_UNSET,
    CAKE__ACT_COUNT
} cake__act_kind_t;

static inline uint32_t cake__kind_space(uint32_t place)
{
    return place / CAKE__KIND_NAMES / CAKE__KIND_COUNT;
}

static inline cake__kind_t cake__kind_of(uint32_t place)
{
    return (cake__kind_t)(place / CAKE__KIND_NAMES % CAKE__KIND_COUNT);
}

/* Returns the name of the place within its key. A document or counter is a key of its own. */
static inline uint8_t cake__kind_name(uint32_t place)
{
    const cake__kind_t kind = cake__kind_of(place);
    return kind == CAKE__OF_DOCUMENTS || kind == CAKE__OF_COUNTERS ? 0 : (uint8_t)(place % CAKE__KIND_NAMES);
}

static inline cake_key_t cake__kind_key(uint32_t place)
{
    static const char *const names[CAKE__KIND_NAMES] = {"a", "b", "ab"};
    return cake_key_str(names[place % CAKE__KIND_NAMES]);
}

/* CAKE__KIND_NAMES: it is no name of ours. */
static inline uint32_t cake__kind_find_key(cake_slice_t name)
{
    for (uint32_t i = 0; i < CAKE__KIND_NAMES; i++) {
        const cake_key_t known = cake__kind_key(i);
        if (cake__slice_equal(name, cake_key_slice(&known)))
            return i;
    }
    return CAKE__KIND_NAMES;
}

/* Of all maps, sets and sorted sets; its zero byte is escaped in records. */
static inline cake_key_t cake__kind_collection(void)
{
    return cake_key_bytes("c\0d", 3);
}

static inline cake_kind_t cake__kind_public(uint32_t place)
{
    static const cake_kind_t kinds[] = {[CAKE__OF_FIELDS] = CAKE_MAP,
                                        [CAKE__OF_MEMBERS] = CAKE_SET,
                                        [CAKE__OF_SCORES] = CAKE_SORTED,
                                        [CAKE__OF_COUNTERS] = CAKE_COUNTER};
    return kinds[cake__kind_of(place)];
}

static inline cake_key_t cake__kind_whole_key(uint32_t place)
{
    return cake__kind_of(place) == CAKE__OF_COUNTERS ? cake__kind_key(place) : cake__kind_collection();
}

/* Additions are of different powers of two, and settings of small numbers: so a value tells which ones it has. */
static inline int64_t cake__addition(uint32_t number)
{
    return INT64_C(256) << number;
}

#endif
