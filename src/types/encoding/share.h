/* share.h: the merge rule of counters. The functions here use neither the store nor a clock.
 *
 * Each writer of a counter (a *run*) has a record of its own, its *share*. No other live writer changes that record, so
 * concurrent increments are never lost. A share consists of:
 *
 *      part      the sum of all increments of the run, and the number of its last change
 *      setting   the value to which the run last set the counter, or the fact that it deleted the counter
 *      seen      for each run, the latest part that has been overwritten or deleted
 *      since     the timestamp of the share's first increment, or of its setting
 *
 *      value = the latest setting + the sum, over all runs, of the part minus the latest seen entry for that run
 *
 * For example, node 1 has added 5. Node 2 deletes the counter, and writes a share that has seen 5 of node 1. Node 1
 * concurrently adds 1, so its part is 6. The merged value is 6 - 5 = 1.
 *
 * Invariants: of two parts of a run, the one with the higher number is later. A share with a setting has seen the part
 * that its own run had then. Sums wrap modulo 2^64, because only the differences between them matter. */
#ifndef CAKE_TYPES_SHARE_H
#define CAKE_TYPES_SHARE_H

#include "base/bytes.h"

#include <datacake/hlc.h>

#define CAKE__SHARE_SEEN_MAX 65536u              /* A share has at most this many seen entries. */
#define CAKE__SUCCESSOR      (UINT64_C(1) << 56) /* A run plus this number is its successor (cake__shares_writer). */
#define CAKE__AS_WRITTEN     UINT64_MAX          /* In `since`, this stands for the timestamp of the share's record. */

/* The increments of several runs can exceed 64 bits together, although their sum with a base value fits. */
__extension__ typedef __int128 cake__sum_t;

static inline int64_t cake__sum_saturate(cake__sum_t sum)
{
    return sum > INT64_MAX ? INT64_MAX : sum < INT64_MIN ? INT64_MIN : (int64_t)sum;
}

typedef struct cake__part {
    uint64_t run;
    uint64_t writes; /* This is the number of the last change. */
    uint64_t sum;
} cake__part_t;

typedef struct cake__share {
    cake_hlc_t
        written; /* This is when the share was written. If a repair has copied the record, the original counts. */
    cake_hlc_t version; /* This member and the next one identify the record in the store. */
    cake_dot_t dot;
    cake__part_t part;
    cake__part_t taken; /* This is the latest seen entry for this run. cake__shares_value computes it. */
    cake_hlc_t since;
    bool is_set;
    bool is_deleted; /* A deletion is also a setting. */
    int64_t set_to;
    uint32_t seen_count;
    cake__part_t seen[]; /* The entries are ordered by run. */
} cake__share_t;

/* These are the shares of one counter, ordered by run. */
typedef struct cake__shares {
    cake__share_t **items;
    size_t count, capacity;
} cake__shares_t;

/* A cutoff says which records have been deleted by keyspace drops, collection tombstones and expiry. A share that
 * began before `written` but was incremented afterward still counts, except for its setting and its baseline. */
typedef struct cake__cutoff {
    cake_hlc_t written;    /* Records that were written before this timestamp are deleted. */
    cake_hlc_t begun;      /* Shares that began before this timestamp are deleted, whenever they were written. */
    cake_slice_t baseline; /* These parts count as seen. cake__baseline_encode produces the bytes. */
    /* If the cutoff includes an expiry that is not final, this is `written` without that expiry. A share that has only
     * expired may be the reset of an earlier expiry, so its seen entries still count. */
    bool is_provisional;
    cake_hlc_t final;
} cake__cutoff_t;

/* This struct describes a setting or a deletion of a counter. */
typedef struct cake__setting {
    cake_hlc_t at;
    int64_t to;
    bool is_deleted;
    uint64_t number; /* This is the number of the change. */
} cake__setting_t;

/* ---- records ------------------------------------------------------------------------------------------------------*/

/* Returns 0, CAKE_EPARSE, CAKE_EVERSION or CAKE_ENOMEM. `written` is the timestamp of the record. */
int cake__share_parse(const cake_alloc_t *alloc, uint64_t run, cake_slice_t value, cake_hlc_t written,
                      cake__share_t **out);
void cake__share_write(const cake__share_t *share, cake__buf_t *out);
/* These members of a share can be read without allocating memory. */
typedef struct cake__share_head {
    cake_hlc_t since;
    bool is_deleted;
} cake__share_head_t;

/* Returns false if the value is not a share. */
bool cake__share_peek(cake_slice_t value, cake__share_head_t *out);
void cake__baseline_encode(const cake__part_t *part, cake__buf_t *out);
/* Reads the next part of a baseline. Returns false if no part is left. */
bool cake__baseline_next(cake__reader_t *baseline, cake__part_t *out);

/* ---- one share ----------------------------------------------------------------------------------------------------*/

static inline bool cake__share_is_dropped(const cake__share_t *share, const cake__cutoff_t *cutoff)
{
    return share->since < cutoff->begun || share->written < cutoff->written;
}

static inline bool cake__share_has_setting(const cake__share_t *share)
{
    return share->is_set && !share->is_deleted;
}

/* Returns whether the share has increments that no other share has seen. Call cake__shares_value first. */
static inline bool cake__share_has_remainder(const cake__share_t *share)
{
    return share->part.writes > share->taken.writes;
}

static inline bool cake__run_is_successor(uint64_t run, uint64_t of)
{
    return (run - of) % CAKE__SUCCESSOR == 0;
}

/* Returns whether the share can never add to a value, because it only records what a deletion has seen. */
bool cake__share_is_reset(const cake__share_t *share);

/* Creates an empty share. `number` must be above the numbers of all earlier changes of the run, so that seen entries
 * for an earlier share of the run do not apply to this one. Returns 0 or CAKE_ENOMEM. */
int cake__share_begin(const cake_alloc_t *alloc, uint64_t run, cake_hlc_t since, uint64_t number, cake__share_t **out);

/* ---- all shares of a counter --------------------------------------------------------------------------------------*/

/* Returns NULL if the run has no share. */
cake__share_t **cake__shares_find(const cake__shares_t *shares, uint64_t run);
/* Adds the share, and frees the run's previous share. Returns 0 or CAKE_ENOMEM. */
int cake__shares_put(const cake_alloc_t *alloc, cake__shares_t *shares, cake__share_t *share);
void cake__shares_free(const cake_alloc_t *alloc, cake__shares_t *shares);

/* Computes the value, and `taken` of every share. Returns CAKE_ENOTFOUND if the counter does not exist. If concurrent
 * increments have overflowed together, the value is INT64_MAX or INT64_MIN. */
int cake__shares_value(const cake__shares_t *shares, const cake__cutoff_t *cutoff, int64_t *value);
/* Works like cake__shares_value, but computes the exact value. */
int cake__shares_sum(const cake__shares_t *shares, const cake__cutoff_t *cutoff, cake__sum_t *out);

/* Returns the run whose share a writer must change. An expiry that is not final can still be undone by a TTL extension
 * from another node. A share that began before `expired` therefore stays as it is, and a successor continues. */
uint64_t cake__shares_writer(const cake__shares_t *shares, uint64_t run, const cake__cutoff_t *final,
                             cake_hlc_t expired);

/* Returns whether the share has overwritten or deleted a setting that another share still has. */
bool cake__share_hides_setting(const cake__shares_t *shares, const cake__share_t *share);

/* Prepares a share for a new version that does not depend on other records: the share absorbs its `taken`, and loses a
 * setting that has been overwritten. Resets and collection tombstones can be purged only because of this step.
 *
 * A setting that hides an older one becomes a deletion instead. For example, node 1 has set 1, node 2 has set 2, and
 * node 3 has set 3. A replica can receive node 2's next version before node 3's setting, and must not show 1 again. */
void cake__share_rebase(cake__share_t *share, const cake__shares_t *shares, const cake__cutoff_t *cutoff);

/* Adds an amount to the share and to *value. Returns CAKE_ETOOBIG, and changes nothing, if either would overflow. */
int cake__share_add(cake__share_t *share, int64_t by, uint64_t number, int64_t *value);

/* Creates the share with which a run sets or deletes the counter. That share has seen all shares that the cutoff has
 * not dropped. Returns 0, CAKE_ENOMEM or CAKE_ETOOBIG. */
int cake__share_set(const cake_alloc_t *alloc, uint64_t run, const cake__shares_t *shares, const cake__cutoff_t *cutoff,
                    const cake__setting_t *setting, cake__share_t **out);

/* Creates a share with the members of `head` and with these seen entries, of which it keeps the latest for each run.
 * The entries are reordered. Returns 0, CAKE_ENOMEM or CAKE_ETOOBIG. */
int cake__share_make(const cake_alloc_t *alloc, const cake__share_t *head, cake__part_t *seen, size_t count,
                     cake__share_t **out);

#endif
