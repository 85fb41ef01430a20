/* kinds.h: all that a keyspace can hold, in keyspaces that are dropped now and then: documents, fields of a map,
 * members of a set, scores of a sorted set, and counters.
 *
 *   kinds.c    clients on all nodes, which ask by the public calls, and look at what is there
 *   ledger.c   a plain model: which of the acts so far allow what a node shows
 *   counts.c   the same for counters
 *
 * An act has a timestamp, or, where no answer tells it, the first and the last that it may have. The model says that
 * something is wrong only if no order of the acts gives it, those of unknown outcome done or not. */
#ifndef CAKE_SIM_KINDS_H
#define CAKE_SIM_KINDS_H

#include "sim/sim.h"

#include <datacake/types.h>

#define CAKE__NEVER_MS      UINT64_MAX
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
#define CAKE__KIND_NAMES  3u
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

typedef enum cake__fate {
    CAKE__MAY_BE, /* under way, or nobody knows */
    CAKE__IS_DONE,
    CAKE__IS_REFUSED
} cake__fate_t;

typedef struct cake__act {
    cake__act_kind_t kind;
    cake__fate_t fate;
    uint32_t place;
    uint16_t node_id;
    bool is_at_quorum;      /* acknowledged by more than half of the replicas */
    uint64_t asked, ended;  /* by ledger->events; ended 0: not yet */
    cake_hlc_t least, most; /* its timestamp is one of these */
    uint64_t ttl_ms;        /* PUT, EXTEND, END; 0: it stays */
    cake_hlc_t version;     /* EXTEND: of the document; 0: unknown */
    uint32_t number;        /* ADD, SET: which one of this counter */
    uint64_t saw;           /* SET, UNSET, END: a bit for each addition that its node knew */
    cake_hlc_t knew;        /* ADD, SET, END: the last drop that its node knew, and what came after it */
    uint64_t wall_ms;       /* This was the wall clock of its node when the act was requested. */
    cake_hlc_t since;       /* ADD: the sum that its node keeps it in has not begun before */
} cake__act_t;

typedef struct cake__ledger {
    uint64_t events; /* that were counted */
    cake__act_t *acts;
    uint32_t count;
} cake__ledger_t;

/* Who has looked, and what it has to know of: all that it, or a majority, had acknowledged when it was asked. */
typedef struct cake__viewer {
    uint16_t node_id; /* 0: whoever looks knows all */
    bool is_at_quorum;
    bool is_lenient;          /* writes may be lost, or written anew, with a later timestamp: it has to know nothing */
    bool has_format_2;        /* All nodes have always known that all replicas have CAKE__FEATURE_FORMAT_2. */
    uint64_t asked;           /* by ledger->events */
    uint64_t from_ms, now_ms; /* what ends before the first is gone, what ends after the last is there */
    uint64_t shown;           /* This has a bit for each increment that the counter's value includes. */
} cake__viewer_t;

/* What was there. */
typedef struct cake__shown {
    cake_hlc_t hlc; /* 0: nothing */
    uint64_t ends_ms;
    uint32_t number; /* of the act that wrote it, as its value says; UINT32_MAX: it has none */
} cake__shown_t;

static inline uint32_t cake__kind_space(uint32_t place)
{
    return place / CAKE__KIND_NAMES / CAKE__KIND_COUNT;
}

static inline cake__kind_t cake__kind_of(uint32_t place)
{
    return (cake__kind_t)(place / CAKE__KIND_NAMES % CAKE__KIND_COUNT);
}

/* Whether the places belong to one collection, or are one counter. */
static inline bool cake__is_one_whole(uint32_t a, uint32_t b)
{
    return cake__kind_of(a) == CAKE__OF_COUNTERS ? a == b : a / CAKE__KIND_NAMES == b / CAKE__KIND_NAMES;
}

/* Whether an act is known for sure to whoever looks. */
static inline bool cake__has_to_know(const cake__viewer_t *viewer, const cake__act_t *act)
{
    bool is_its_own = viewer->is_at_quorum ? act->is_at_quorum : act->node_id == viewer->node_id;
    return act->fate == CAKE__IS_DONE && !viewer->is_lenient &&
           (viewer->node_id == 0 || (act->ended < viewer->asked && is_its_own));
}

/* Whether what was written with such timestamps is gone because all of it has ended. */
bool cake__may_have_ended(const cake__ledger_t *ledger, const cake__act_t *written, const cake__viewer_t *viewer);
/* An increment that the TTL change had not seen may survive. For anything else, `increment` is NULL. */
bool cake__has_ended(const cake__ledger_t *ledger, uint32_t place, cake_hlc_t written, const cake__act_t *increment,
                     const cake__viewer_t *viewer);

/* Both say what is wrong in `why`, or leave it empty. */
void cake__ledger_check(const cake__ledger_t *ledger, uint32_t place, const cake__shown_t *shown,
                        const cake__viewer_t *viewer, char why[160]);
void cake__counts_check(const cake__ledger_t *ledger, uint32_t place, int64_t value, const cake__viewer_t *viewer,
                        char why[160]);

/* For `since` of an addition that has ended with this value. */
cake_hlc_t cake__counts_since(const cake__ledger_t *ledger, const cake__act_t *addition, int64_t value);

/* Additions are of different powers of two, and settings of small numbers: so a value tells which ones it has. */
static inline int64_t cake__addition(uint32_t number)
{
    return INT64_C(256) << number;
}

#endif
