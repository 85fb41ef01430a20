/* round.h: the changes that a watch from a position is told next (watch_from.c): what the set has beyond `seen` at one
 * instant, the target, in order of stamps. */
#ifndef CAKE_STORE_ROUND_H
#define CAKE_STORE_ROUND_H

#include "crdt/set.h"

#define CAKE__ROUND_RECORDS 8192u /* held at once; the rest of a round is gathered later */

/* target and told are those of the round that has begun; has_target says whether there is one. */
typedef struct cake__round {
    cake__context_t seen; /* the dots that were told before it, with all before them: C of some instant */
    bool has_target;
    cake__summary_t target;
    cake_record_t told; /* the last one of the round; hlc 0: nothing */
    cake_record_t *records;
    size_t capacity;
    size_t count, at;         /* records; how many of them are told */
    bool is_gathered, is_cut; /* the records are there; there were more than fit */
    bool has_old_tombstones;  /* it has some that G of the target counts as dropped already */
    bool has_overwrites;      /* A commit may have replaced a record of the round that `replaced` lacks. */
    bool has_gaps;            /* The round may have omitted a document, because that document has changed again. */
    bool has_later_dots;      /* The round has reported changes beyond its target, and has added them to `seen`. */
    /* Commits have replaced these records of the round. They are gathered like the records of the set. */
    cake_record_t *replaced;
    size_t replaced_count, replaced_capacity;
} cake__round_t;

void cake__round_init(cake__round_t *round, const cake_alloc_t *alloc);
void cake__round_free(cake__round_t *round, const cake_alloc_t *alloc);
/* Fills in the records behind those that are told; begins the round if it has no target. CAKE_ENOMEM */
int cake__round_gather(cake__round_t *round, cake_orswot_t *set, const cake_alloc_t *alloc);
/* Keeps a record that a commit is about to replace, if the round has yet to report it. */
void cake__round_keep(cake__round_t *round, const cake_record_t *record, const cake_alloc_t *alloc);
void cake__round_end(cake__round_t *round, const cake_alloc_t *alloc);  /* `seen` stays */
void cake__round_rest(cake__round_t *round, const cake_alloc_t *alloc); /* after its end: keeps no room for records */
bool cake__round_knows_nothing(const cake__round_t *round);             /* its reader */
/* Whether the reader was told of some records, but not of this one. */
bool cake__round_needs(const cake__round_t *round, const cake_record_t *record);

int cake__by_stamp(const void *a, const void *b); /* records; to sort them */

#endif
