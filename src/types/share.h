/* share.h: how a counter merges. Pure: no store, no clock.
 *
 * Each run of a node that changes a counter has a record of its own, its share, which nobody else writes. So of what
 * nodes add at the same time nothing is lost. A share has
 *
 *      part      all that the run has added, and the number of its last change
 *      setting   to what it last set the counter, or that it deleted it
 *      seen      for each run the part that its settings had seen
 *      since     when it began: with the run's first change, or with its last setting
 *
 *      value = the latest setting + for each run: its part less what a setting has seen of it
 *
 * So what was added counts, unless somebody who knew of it has set the counter since.
 *
 * A drop of the keyspace takes every share that began before it, whole, also what a node has added later that had not
 * heard of the drop. Once it has, its run begins anew: with a share that has seen the run's part so far, as settings
 * that are left may have.
 *
 * The end of the whole counter does the same. But until a wipe has made it final, another node may turn out to have put
 * it off. So a share that has only ended stays as it is, and its run goes on under the name of a successor.
 * A run that has missed a wipe may write a share from before it at any later time. Who still has the wipe ends that for
 * all (store/documents/wipe.h); if nobody has, it counts again, on every node.
 *
 * The shares of runs that have ended stay. Their node could add them up, but not forget them: if its disk is a copy
 * that was put back, another node may have more of such a run, and nothing would tell how much is added up already.
 *
 * Invariants: of two parts of a run the one with the higher number is the later one, no two have the same, and a
 * setting has seen the whole part of its own run. Sums count modulo 2^64, as only differences between them matter. */
#ifndef CAKE_TYPES_SHARE_H
#define CAKE_TYPES_SHARE_H

#include "base/bytes.h"

#include <datacake/hlc.h>

#define CAKE__SHARE_SEEN_MAX 65536u              /* runs */
#define CAKE__SUCCESSOR      (UINT64_C(1) << 56) /* what a run's successor has more than the run */

typedef struct cake__part {
    uint64_t run, writes, sum; /* writes: the number */
} cake__part_t;

/* Additions of ours that a disk has refused, while others may have them already: with numbers from `from` on, and
 * before `until`, they have `sum` more than our part. */
typedef struct cake__refused {
    uint64_t from, until, sum;
} cake__refused_t;

typedef struct cake__share {
    cake_hlc_t written; /* others': the timestamp of the record */
    uint64_t stored;    /* ours: the number in the record that the store has */
    const void *batch;  /* ours: that is being made, with this share */
    void *held;         /* ours: a batch with this share that is not on this disk yet */
    cake__refused_t refused;
    cake__part_t part;
    cake__part_t taken; /* of the part: what settings have seen, as cake__shares_value has last worked it out */
    cake_hlc_t since;
    bool is_set, is_deleted; /* a deletion is a setting, too */
    int64_t set_to;
    uint32_t seen_count;
    cake__part_t seen[]; /* ordered by run */
} cake__share_t;

/* All that are known of one counter, one for each run, ordered by run. */
typedef struct cake__shares {
    cake__share_t **items;
    size_t count, capacity;
} cake__shares_t;

cake__share_t **cake__shares_find(const cake__shares_t *shares, uint64_t run); /* NULL */
/* In place of the run's last one, which is freed. CAKE_ENOMEM */
int cake__shares_put(const cake_alloc_t *alloc, cake__shares_t *shares, cake__share_t *share);
void cake__shares_free(const cake_alloc_t *alloc, cake__shares_t *shares);

uint64_t cake__share_number(cake_slice_t value); /* in a record; 0: it has none */
/* CAKE_EPARSE, CAKE_EVERSION, CAKE_ENOMEM */
int cake__share_parse(const cake_alloc_t *alloc, uint64_t run, cake_slice_t value, cake__share_t **out);
void cake__share_write(const cake__share_t *share, cake__buf_t *out);

/* The first share of a run, or its next one after a drop. CAKE_ENOMEM
 * seen: the number of a change that the run has not made, after all that it has: a setting may be left that has seen a
 * share of the run of which nothing else tells any more. 0: there was none. */
int cake__share_begin(const cake_alloc_t *alloc, uint64_t run, cake_hlc_t since, uint64_t seen, cake__share_t **out);

/* In what follows `below` is the first time that the last drop has left alone; 0: there was none. */
static inline bool cake__share_is_dropped(const cake__share_t *share, cake_hlc_t below)
{
    return share->since < below;
}

/* Whose share a run changes: its own, or a successor's. It has to begin if there is none, or if it is dropped.
 * gone: as `below`, by drops and wipes alone, without an end that may still be put off. */
uint64_t cake__shares_writer(const cake__shares_t *shares, uint64_t run, cake_hlc_t gone, cake_hlc_t below);

/* CAKE_ENOTFOUND: nobody has written the counter, or it was deleted. Two sides of a split may pass the range together:
 * then it is the greatest or the least number. */
int cake__shares_value(const cake__shares_t *shares, cake_hlc_t below, int64_t *value);

/* What the value is once a run has added `by`. CAKE_ETOOBIG: it would pass 64 bits */
int cake__shares_add(const cake__shares_t *shares, cake_hlc_t below, uint64_t run, int64_t by, int64_t *value);
/* The same if *value is the value so far. share: the run's, or NULL. */
int cake__share_add(const cake__share_t *share, int64_t by, int64_t *value);

/* What a run's share becomes when it sets the counter, or deletes it: it has seen all of these shares, its own, of
 * run `run`, among them if there is one. CAKE_ENOMEM, CAKE_ETOOBIG */
typedef struct cake__setting {
    cake_hlc_t at;
    int64_t to;
    bool is_deleted;
    uint64_t number; /* of this change */
} cake__setting_t;

int cake__share_set(const cake_alloc_t *alloc, uint64_t run, const cake__shares_t *shares, cake_hlc_t below,
                    const cake__setting_t *setting, cake__share_t **out);

#endif
