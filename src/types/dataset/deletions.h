/* deletions.h is the journal of a dataset's latest deletions. An existing key stores the version of its last change.
 * The journal does that for missing keys, so WATCH notices a key that was created and deleted again.
 *
 * An entry has the database, the bucket and 50 bits of the hash of its key. The entries form a ring, and those with the
 * same low bits form a chain from the newest to the oldest. The *horizon* of a bucket is the newest version of which
 * the journal may lack a deletion, for example because the ring has wrapped. A snapshot has only the latest
 * entries, so the horizons of replicas can differ, and the journal is not part of the checksum. */
#ifndef CAKE_TYPES_DATASET_DELETIONS_H
#define CAKE_TYPES_DATASET_DELETIONS_H

#include "types/encoding/slot.h"

#define CAKE__DELETION_DBS    16u
#define CAKE__DELETION_CHAINS 4096u
#define CAKE__DELETION_PAGE   1024u /* The journal allocates this many entries at a time, with 20 bytes each. */
#define CAKE__DELETION_PAGES  256u
#define CAKE__DELETIONS_MAX   (CAKE__DELETION_PAGE * CAKE__DELETION_PAGES)
#define CAKE__CARRIED_MAX     32768u /* A snapshot or a move of buckets carries at most this many entries. */

/* Of the results for several keys, the highest one applies. */
typedef enum cake__change_verdict {
    CAKE__KEY_UNCHANGED,
    CAKE__KEY_MAY_HAVE_CHANGED,
    CAKE__KEY_CHANGED
} cake__change_verdict_t;

/* To initialize a journal, set `alloc` and leave the other members zero. */
typedef struct cake__deletions {
    const cake_alloc_t *alloc;
    uint64_t count;                         /* The entries have the positions from 1 to this number. */
    uint64_t newest;                        /* No entry and no horizon has a higher version. */
    uint64_t *horizons[CAKE__DELETION_DBS]; /* Each array has an element for each bucket. */
    uint64_t floors[CAKE__DELETION_DBS];    /* All buckets have this horizon while the array is NULL. */
    struct cake__deletion_page *pages[CAKE__DELETION_PAGES];
    uint64_t chains[CAKE__DELETION_CHAINS]; /* The newest entry of each chain has this position. */
} cake__deletions_t;

void cake__deletions_free(cake__deletions_t *deletions);

/* The versions of the next two functions must never decrease. Without memory, a horizon rises instead. */
void cake__deletions_add(cake__deletions_t *deletions, unsigned db, cake_slice_t key, uint64_t version);
/* Notes that any key of the database may have been deleted until this version. */
void cake__deletions_forget(cake__deletions_t *deletions, unsigned db, uint64_t version);

/* Returns whether the key has been deleted after the version. */
cake__change_verdict_t cake__deletions_find(const cake__deletions_t *deletions, unsigned db, cake_slice_t key,
                                            uint64_t version);

/* Appends the entries and the horizons of buckets that are moving. No horizon is lower than `least_horizon`.
 *
 *      the set of buckets | a varint horizon for each bucket | for each entry: u64 ID, varint version */
void cake__deletions_export(const cake__deletions_t *deletions, unsigned db, const cake__bucket_set_t *buckets,
                            uint64_t least_horizon, cake__buf_t *out);
/* Replaces all that the journal has about the exported buckets. Returns false, and changes nothing, if the bytes are
 * malformed. The dataset's version must pass the imported ones before the dataset owns the buckets. */
bool cake__deletions_import(cake__deletions_t *deletions, unsigned db, cake_slice_t exported);

/* Appends the journal for a snapshot. The least horizon of a database covers the entries that are left out.
 *
 *      for each database: varint least horizon, u8 has_array, a varint horizon for each bucket if has_array
 *      for each entry: u64 ID, varint version */
void cake__deletions_save(const cake__deletions_t *deletions, cake__buf_t *out);
/* Fills an empty journal. Returns false if the bytes are malformed. */
bool cake__deletions_load(cake__deletions_t *deletions, cake_slice_t saved);

#endif
