/* row.h: what a register holds, and what changes make of it (rule 9).
 *
 * Each change that leaves a trace gets a *mark*, greater than all before; but for a renewal or a refusal it is the new
 * version. The history has the ids of the last ones, so that a change which is tried again happens once:
 *
 *      marks:   ... lost ] [ history ............. top ]
 *                   ^ a change whose mark would be above `since` has never happened if lost <= since */
#ifndef CAKE_PAXOS_ROW_H
#define CAKE_PAXOS_ROW_H

#include "paxos/paxos.h"

#define CAKE__ROUND_CHANGES_MAX 64u
#define CAKE__HISTORY_LEAST     8u   /* entries that are kept beside those of the last round */
#define CAKE__HISTORY_MAX       255u /* with ids that callers have given, while they are young */
#define CAKE__CHANGE_ID_LEN     16u

/* It ends by a change: by that of whoever has known it for ttl_ms. So no two clocks are compared. */
typedef struct cake__paxos_lease {
    uint64_t id; /* 0: there is none */
    uint64_t ttl_ms;
    uint64_t ends_ms; /* by the wall clock of its proposer: only to be told */
} cake__paxos_lease_t;

/* A view of the bytes of a row. No bytes: there is no row, and it counts as deleted. */
typedef struct cake__paxos_row {
    cake__ballot_t ballot;
    uint64_t version; /* 0 if deleted */
    uint64_t top, lost;
    uint64_t lost_given; /* like lost, but of ids that callers have given: other changes put these in no doubt */
    uint64_t foreign;    /* no mark above it was given by another run than that of the ballot */
    bool is_deleted;
    cake__paxos_lease_t lease;
    cake_slice_t history, value;
} cake__paxos_row_t;

bool cake__paxos_row_read(cake_slice_t bytes, cake__paxos_row_t *out); /* false: malformed */

typedef enum cake__paxos_verb {
    CAKE__PAXOS_READ,
    CAKE__PAXOS_PUT,
    CAKE__PAXOS_DELETE,
    CAKE__PAXOS_ADD,   /* to a decimal number, or to 0 */
    CAKE__PAXOS_RENEW, /* another lease; the version stays */
    CAKE__PAXOS_END,   /* deletes, if the lease is `expected` */
    CAKE__PAXOS_TOUCH, /* another lease and another version; the value stays */
    CAKE__PAXOS_VERBS
} cake__paxos_verb_t;

typedef enum cake__paxos_condition {
    CAKE__PAXOS_ALWAYS,
    CAKE__PAXOS_IF_VERSION,
    CAKE__PAXOS_IF_EXISTS,
    CAKE__PAXOS_CONDITIONS
} cake__paxos_condition_t;

/* Who else may make the same change. */
typedef enum cake__twins {
    CAKE__TWINS_NONE,
    CAKE__TWINS_ELSEWHERE, /* another run may come to: the node that has forwarded it. Only its outcome counts then */
    CAKE__TWINS_ANYWHERE,  /* anybody may have, or may yet: so a refusal is noted, too */
    CAKE__TWINS_GIVEN,     /* the same, since a caller has given the id */
    CAKE__TWINS_KINDS
} cake__twins_t;

typedef struct cake__paxos_outcome {
    /* CAKE_ECONFLICT (the condition), CAKE_ENOTFOUND, CAKE_EPARSE and CAKE_ETOOBIG (an addition), CAKE_EUNCERTAIN */
    int err;
    uint64_t version; /* that it made, or found; with CAKE_EUNCERTAIN the top */
    int64_t number;
} cake__paxos_outcome_t;

typedef struct cake__paxos_change {
    cake__paxos_verb_t verb;
    cake__paxos_condition_t condition;
    uint64_t expected;
    cake_slice_t value;
    int64_t number;
    uint64_t ttl_ms; /* 0: no lease */
    bool keeps_lease;
    bool needs_row; /* If this read finds no row, its round writes a tombstone, which carries the quorum's `gone`. */

    uint8_t id[CAKE__CHANGE_ID_LEN];
    uint64_t since; /* wherever it happens, its mark is above this */
    cake__twins_t twins;
    bool was_sent; /* in an accept of this proposer */

    bool is_noted;                 /* the last row that was made has it anew */
    cake__paxos_outcome_t outcome; /* if that row is chosen. A read has the row itself */
} cake__paxos_change_t;

typedef struct cake__paxos_making {
    cake__paxos_row_t base;
    uint64_t gone;       /* the greatest of a quorum */
    bool is_base_chosen; /* as far as is known */
    cake__ballot_t ballot;
    uint64_t wall_ms;
} cake__paxos_making_t;

/* Appends the row that these changes make of the base, one after another, and gives each its outcome. */
void cake__paxos_row_make(const cake__paxos_making_t *making, cake__paxos_change_t *const *changes, size_t count,
                          cake__buf_t *out);

#endif
