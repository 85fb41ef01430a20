/* set.h: the replicated set, struct cake_orswot, and an open change of it. Only for files of this layer.
 * docs/internals/crdt.md has the model: the rules that comments cite by number, and what C, g, G and H are.
 *
 *    public calls      orswot.c; orswot_batch.c (many writes at once), save.c (a set as bytes), verify.c (fingerprints
 *                      by range), merge.c (sessions within a process), pull.c (sessions between processes)
 *    for the store     replica.h; set.c, loading.c, change.c (changes that are made durable before they take effect)
 *    sessions          session.h, sender.c, receiver.c; comparison.h and ranges.h for repairs
 *    {C, g, H}         context.h, summary.c, retired.h; added.h and stored.h where C has many runs
 *    records           table.h (by id and by dot), shards.c, block.h, index.h
 *
 * Main members
 *
 *      table     the records
 *      summary   {C, g, H}
 *      spare     C as it was before the last change, where it has many runs; else NULL
 *      inbound   the sessions in which this set receives and that are past WELCOME
 *      change    the open change, or NULL. It reads through its overlay, and alters the set only at commit
 *
 * Invariants between changes: I1 and I2 of the model; the clock is at or above H and the hlc of every record; no write
 * has a dot of our own actor that is up to last_seq and not in C. */
#ifndef CAKE_CRDT_SET_H
#define CAKE_CRDT_SET_H

#include "base/list.h"
#include "crdt/added.h"
#include "crdt/replica.h"
#include "crdt/session.h"
#include "crdt/table.h"

/* How finely repairs compare, and how much they do in one step. Tests use small numbers. */
typedef struct cake__repair_limits {
    uint32_t leaf_records; /* in one of the finest ranges, roughly */
    uint32_t least_bits;   /* the finest ranges have at least so many */
    uint32_t few_records;  /* a range in which r has at most so many records is not split: r asks about their ids */
    uint32_t step_records; /* read in one step: a walk of 10M ids into 2^20 ranges misses the cache each time */
    /* A repair ends by dropping tombstones, at most so many in one change. If the change already holds more than
     * that, the end gets a change of its own. */
    uint32_t step_drops;
    uint32_t step_gaps; /* runs that r lacks, in which a sender finds no record, in one step */
} cake__repair_limits_t;

#define CAKE__REPAIR_LIMITS                                                                                            \
    (cake__repair_limits_t)                                                                                            \
    {                                                                                                                  \
        .leaf_records = 16, .least_bits = 0, .few_records = 4, .step_records = 2048, .step_drops = 512,                \
        .step_gaps = 4096                                                                                              \
    }

/* Who writes records anew in a repair: each time another actor, because its stamps are below those that the set's own
 * actor has given. */
typedef struct cake__reissuer {
    cake_dot_t last;
    cake_hlc_t above; /* H_z, then the stamp of the last one */
} cake__reissuer_t;

struct cake_orswot {
    const cake_alloc_t *alloc;
    cake_clock_t *clock, own_clock;
    uint64_t actor, last_seq;
    uint64_t epoch;                /* counts everything that erases a record or raises g or H */
    struct cake__loading *loading; /* records that are not in the table yet, or NULL */
    cake__table_t table;
    struct cake__burial *burial;    /* under way, or NULL */
    const cake__set_owner_t *owner; /* or NULL */
    void *owner_arg;
    cake__summary_t summary;
    cake__spare_t *spare;
    struct cake__stored *stored; /* what the storage has of C (stored.h) */
    uint32_t many_runs;          /* CAKE__MANY_RUNS, or less in tests */
    uint32_t actor_hint;         /* index in C of the actor written last */
    cake__list_t inbound;
    cake__reissuer_t reissuer; /* of the repair among them, or of the last one */
    cake__set_change_t *change;
    cake__repair_limits_t repair;
    bool is_joined;
    /* Every second HELLO, by chance, has only as much of C as the first version takes: one with more got no answer.
     * Others may have answered since. */
    bool sends_part;
    uint32_t first_runs, most_runs; /* CAKE__CONTEXT_RUNS_FIRST and _MAX, or less in tests */
};

/* Rule 6: puts the loaded records into the table, and their dots into C. CAKE_ENOMEM: may be tried again.
 * CAKE_ECORRUPT: two records have the same dot. */
typedef struct cake__loading cake__loading_t;
int cake__orswot_finish_loading(cake_orswot_t *set);
void cake__loading_free(cake_orswot_t *set);

typedef struct cake__burial cake__burial_t;
void cake__burial_free(cake_orswot_t *set);

int cake__orswot_next_hlc(cake_orswot_t *set, uint64_t wall_ms, cake_hlc_t *out);
bool cake__orswot_is_too_far_ahead(const cake_orswot_t *set, uint64_t wall_ms, cake_hlc_t hlc);
bool cake__dot_is_valid(cake_dot_t dot);
/* The entry of the dot's actor in C, if adding the dot only extends its last run and so cannot fail; else NULL. */
cake__actor_dots_t *cake__orswot_extendable(cake_orswot_t *set, cake_dot_t dot);
/* The dot was added to C without a change. */
static inline void cake__orswot_added(cake_orswot_t *set, cake_dot_t dot)
{
    if (set->spare != NULL && cake__context_add(&set->spare->lacks.dots, dot) != 0)
        cake__spare_free(&set->spare);
}

/* What rule 2 says about an operation. current: the record that the set has for this id, or NULL. */
cake_verdict_t cake__orswot_verdict(const cake_orswot_t *set, uint64_t wall_ms, const cake__summary_t *summary,
                                    const cake_record_t *operation, const cake_record_t *current, cake_source_t source);

/* The sweeps that the policy allows for the records of one actor, none to two: one up to the first hole in C, and one
 * beyond it for tombstones older than hole_age_ms. */
uint32_t cake__stable_sweeps(const cake__context_t *context, uint64_t actor, const cake__purge_t *policy,
                             uint64_t wall_ms, cake__sweep_t sweeps[2]);

/* ---- an open change ---------------------------------------------------------------------------------------------- */

/* What the change says about an id: it puts a row, it erases the row, or there is no row after all. */
typedef struct cake__overlay_entry {
    cake_id_t id;
    uint16_t state; /* 0: empty slot of the map */
    bool has_row;   /* the set has a record of this id */
    uint32_t at;    /* index in puts or erases */
} cake__overlay_entry_t;

enum { CAKE__OVERLAY_EMPTY, CAKE__OVERLAY_PUT, CAKE__OVERLAY_ERASED, CAKE__OVERLAY_ABSENT };

struct cake__set_change {
    cake_orswot_t *set;
    uint64_t wall_ms;
    cake__summary_t summary; /* a copy of the set's, made when the change first alters it (has_summary) */
    cake__added_t added;     /* what it adds to C, if has_added: there C has many runs */
    bool has_summary, has_added, joins, has_failed;
    bool has_refused; /* adds dots of a refused change */
    uint64_t last_seq, epoch_steps;
    cake_hlc_t cleared_below;
    cake__staged_t *puts;
    size_t put_count, put_capacity;
    cake_id_t *erases;
    size_t erase_count, erase_capacity;
    cake__overlay_entry_t *overlay; /* open addressing, at most half full, never shrinks */
    size_t overlay_count, overlay_capacity;
    cake__reissue_t *reissues;
    size_t reissue_count, reissue_capacity;
    cake__list_t receivers; /* sessions that staged something here */
};

/* Makes room for one more element in an array. False: no memory. */
static inline bool cake__reserve(const cake_alloc_t *alloc, void **items, size_t count, size_t *capacity, size_t size)
{
    void *grown = cake__grow(alloc, *items, count, capacity, size);
    if (grown != NULL)
        *items = grown;
    return grown != NULL;
}

int cake__change_erase(cake__set_change_t *change, const cake_id_t *id);  /* the id must have a record in the change */
int cake__change_expect_erases(cake__set_change_t *change, size_t count); /* makes room for so many erases */
int cake__change_expect_puts(cake__set_change_t *change, size_t count);   /* the same for records */
int cake__change_note_dropped(cake__set_change_t *change, const cake_record_t *record);
int cake__change_add_dot(cake__set_change_t *change, cake_dot_t dot);
/* Rule 5: writes a record anew, right above all that was dropped. CAKE_EDRIFT: refused, and the session must not
 * finish. */
int cake__change_reissue(cake__set_change_t *change, const cake_record_t *old, void *tag, bool came_from_sender);
/* Rule 5: deletes an extension of a version that was deleted, by a tombstone that is dropped at once. It has a dot,
 * because replicas that hold the extension may have seen all else that this one has. */
int cake__change_delete_again(cake__set_change_t *change, const cake_record_t *extension, bool came_from_sender);
/* Joins C, g and H of a FIN with those of the change. */
int cake__change_join(cake__set_change_t *change, const cake__summary_t *summary);

/* Called by the change for the sessions that staged something in it. */
void cake__receiver_change_ended(cake__list_t *node, bool is_committed);
/* The horizon H_z of the sender while a repair or a join runs, else 0. */
uint64_t cake__receiver_floor(const cake__list_t *inbound_node);

#endif
