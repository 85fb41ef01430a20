/* catalog.h: which keys of a database have more than a plain document. Most have none: then no command looks for any.
 *
 * A scan makes it, and from then on each record that is planned or committed is noted here. Keys leave it by looks at
 * the storage: for each one that comes, or loses a record, some others have their turn. So those that are gone stay in
 * proportion to those that are not.
 *
 * Invariant: once `read` is over, a key that has a record of some sort has the bit for it. */
#ifndef CAKE_RESP_KEYS_CATALOG_H
#define CAKE_RESP_KEYS_CATALOG_H

#include "resp/keys/outline.h"

#define CAKE__HAS_PARTS(kind) (1u << (kind))       /* elements; of a string, shares */
#define CAKE__HAS_LIFE(kind)  (1u << (8 + (kind))) /* a wipe or a lease of these */
#define CAKE__HAS_SUMS        1u                   /* shares of elements */
#define CAKE__HAS_OTHERS      (1u << 7)            /* shares of either sort that are not of `run` */

typedef struct cake__known {
    cake__outline_t *outline; /* NULL */
    uint16_t has, len;
    uint8_t era; /* of the catalog when it was last seen to have all that; another: it may have less */
    uint8_t key[];
} cake__known_t;

typedef struct cake__catalog {
    const cake_alloc_t *alloc;
    uint64_t run;     /* whose shares this node writes */
    cake__map_t keys; /* -> cake__known_t */
    cake__outlines_t outlines;
    cake__cursor_t read;
    cake_hlc_t cleared_below;
    uint8_t era;       /* counts drops of the keyspace */
    size_t turn, owed; /* the place of `keys` that is looked at next; how many looks are due */
} cake__catalog_t;

void cake__catalog_init(cake__catalog_t *catalog, const cake_alloc_t *alloc, uint64_t run);
void cake__catalog_free(cake__catalog_t *catalog); /* it can be made again afterwards */
/* A record was planned or committed, or is not written after all. CAKE_ENOMEM */
int cake__catalog_touch(cake__catalog_t *catalog, cake_slice_t record, bool may_be_gone);
/* Before the first command of a step. Pauses until it is whole. */
void cake__catalog_open(cake__catalog_t *catalog, cake__plan_t *plan);

static inline cake__known_t *cake__catalog_find(const cake__catalog_t *catalog, cake_slice_t key) /* NULL */
{
    return catalog->keys.count == 0 ? NULL : cake__map_get(&catalog->keys, key);
}

#endif
