/* kinds.h: clients of the C API use all that a keyspace can hold, in keyspaces that are dropped now and then:
 * documents, fields of a map, members of a set, scores of a sorted set, and counters. model.h decides which results are
 * allowed.
 *
 *   kinds.c          the clients and their writes        check_kinds.c    the reads, and the checker "kinds"
 *   fold_incident.c  a staged race between the compactions of a counter */
#ifndef CAKE_SIM_WORKLOADS_KINDS_H
#define CAKE_SIM_WORKLOADS_KINDS_H

#include "sim/model.h"
#include "sim/needs.h"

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

/* An ask is one call. A read is freed when it completes, and any other call stays in the history of its key. */
typedef struct cake__ask {
    cake__list_t link;
    cake__trial_node_t *node;
    uint32_t place;
    cake__act_kind_t kind; /* A read has the kind CAKE__ACT_COUNT. */
    cake__span_t span;
    cake__act_t act;
} cake__ask_t;

struct cake__kinds {
    cake__list_t running, completed;
    uint64_t events;
    uint32_t count;            /* This many calls other than reads have been made. */
    uint32_t allowed;          /* bits of acts; a run has not all of them */
    bool is_about_folds;       /* The clients only add to counters, and often replace their handles. */
    uint32_t cut_from, cut_to; /* The clients have cut the link between these hosts, unless both are 0. */
    bool is_waiting;           /* a call on a thread of its own */
    uint32_t busy;             /* a place that many work on just now */
    uint32_t additions[CAKE__KIND_PLACES], settings[CAKE__KIND_PLACES];
    cake__history_t keys[CAKE__KIND_PLACES]; /* A collection uses the history of its first place. */
};

extern const char *const cake__kind_spaces[CAKE__KIND_SPACES];
extern const char *const cake__kind_names[CAKE__KIND_COUNT];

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

static inline const char *cake__kind_keyspace(uint32_t place)
{
    return cake__kind_spaces[cake__kind_space(place)];
}

static inline cake_types_t *cake__kind_types(const cake__trial_node_t *node, uint32_t place)
{
    return node->types[cake__kind_space(place)];
}

static inline cake__history_t *cake__kind_history(const cake__trial_node_t *node, uint32_t place)
{
    return &node->trial->kinds->keys[place - cake__kind_name(place)];
}

/* Additions are of different powers of two, and settings of small numbers: so a value tells which ones it has. */
static inline int64_t cake__addition(uint32_t number)
{
    return INT64_C(256) << number;
}

/* ---- kinds.c ---- */

/* Gives the node a new handle for the keyspace of the place, and closes the old one. Returns false if no handle can be
 * opened. Time passes in this function. */
bool cake__kinds_replace_handle(cake__trial_node_t *node, uint32_t place);

/* ---- fold_incident.c ---- */

/* Stages the incident if the plan has it. All faults must be healed. Time passes in this function. */
void cake__run_fold_incident(cake__trial_t *trial);

/* ---- check_kinds.c ---- */

/* Starts a read. The caller can turn it into a write. */
cake__ask_t *cake__kinds_ask(cake__trial_node_t *node, uint32_t place);
void cake__kinds_free_ask(cake__ask_t *ask);
/* Checks that the model allows the call to have found `shown`. */
void cake__kinds_check(cake__ask_t *ask, cake__shown_t shown);
void cake__kinds_read(cake__trial_node_t *node, uint32_t place);

/* The sharded keyspaces of this workload follow those of clients.c. */
static inline cake__needs_t cake__kind_needs(const cake__trial_node_t *node, uint64_t sent_ns, uint32_t place,
                                             cake_consistency_t level)
{
    return cake__needs_of_store(node, sent_ns, node->trial->plan.keyspaces + cake__kind_space(place), CAKE__ANY_KEY,
                                level);
}

#endif
