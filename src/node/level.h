/* level.h: what a consistency level needs of the replicas, and whether it is reached. Pure: the caller brings the
 * replicas as a selection (datacake/node.h), and then the answers, one by one.
 *
 *   level         needs
 *   NONE          nothing
 *   ONE to THREE  so many other replicas
 *   QUORUM        more than half of all
 *   LOCAL_QUORUM  more than half of those in the local data centre
 *   EACH_QUORUM   that, and as much in each other data centre
 *   ALL           all
 */
#ifndef CAKE_NODE_LEVEL_H
#define CAKE_NODE_LEVEL_H

#include <datacake/node.h>

#include "base/base.h"

/* ---- what is needed -----------------------------------------------------------------------------------------------*/

typedef struct cake__need {
    const char *data_center; /* NULL: any */
    uint32_t known, live;    /* replicas there; the local one is among them if it counts */
    uint32_t required;       /* so many of them */
    bool counts_local;
} cake__need_t;

/* Gives the needs of a level one after another, that of the local data centre first. *cursor begins with 0. False:
 * there are no more. */
bool cake__level_next_need(const cake_selection_t *selection, size_t *cursor, cake__need_t *need);

static inline bool cake__candidate_is_there(const cake_candidate_t *candidate)
{
    return candidate->status == CAKE_ALIVE || candidate->status == CAKE_SUSPECT;
}

/* ---- who counts ---------------------------------------------------------------------------------------------------*/

/* How a replica stands to the registry that this node knows: the list of replicas (docs/internals/quorums.md). */
typedef enum cake__standing {
    CAKE__KNOWS_OTHERS, /* other replicas than this node does */
    CAKE__IS_BEHIND,    /* it knows the same ones, but does not count by them */
    CAKE__IS_APART,     /* it counts by them, but not in its data centre */
    CAKE__IS_SETTLED
} cake__standing_t;

/* Who gives an answer, and who takes it. */
typedef struct cake__voter {
    cake__standing_t standing;
    bool is_outside;                             /* it is no part of the cluster yet */
    bool is_settled_everywhere, is_settled_here; /* this node counts by its registry: among all, in its data centre */
} cake__voter_t;

bool cake__level_takes(cake_consistency_t level, const cake__voter_t *voter);

/* ---- whether it is reached ----------------------------------------------------------------------------------------*/

#define CAKE__TALLY_HERE 8u /* so many data centres fit into the struct */

/* How many answers of other replicas are still missing. */
typedef struct cake__tally {
    uint32_t required, counted_local; /* replicas; whether this node is one of them (for each need) */
    struct cake__missing {
        uint64_t data_center; /* its hash; 0: any */
        uint32_t count;
    } * missing, here[CAKE__TALLY_HERE];
    size_t missing_count;
} cake__tally_t;

/* CAKE_ENOMEM: it is never full, so a call that goes on waiting for it ends with its time-out. */
int cake__tally_begin(cake__tally_t *tally, const cake_alloc_t *alloc, const cake_selection_t *selection);
void cake__tally_spoil(cake__tally_t *tally);                           /* it is never full from now on */
void cake__tally_free(cake__tally_t *tally, const cake_alloc_t *alloc); /* one that is all zero, too */
/* The place in `missing` for answers from a data centre; missing_count: they are of no use. */
size_t cake__tally_place(const cake__tally_t *tally, const char *data_center);
void cake__tally_add(cake__tally_t *tally, size_t place); /* a replica has answered */
bool cake__tally_is_full(const cake__tally_t *tally);

/* Whether the level takes a majority of all replicas. */
static inline bool cake__level_takes_most(cake_consistency_t level)
{
    return level == CAKE_QUORUM || level == CAKE_EACH_QUORUM || level == CAKE_ALL;
}

#endif
