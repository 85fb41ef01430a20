/* kinds.h: which keys of a database have more than a plain document. Most have none, and then no command looks for any.
 * A key stays here until a look has found nothing. Only hashes are kept: another key may have the same, which costs a
 * look. */
#ifndef CAKE_RESP_KINDS_H
#define CAKE_RESP_KINDS_H

#include "base/map.h"

typedef struct cake__kinds {
    cake__map_t hashes;
} cake__kinds_t;

/* A record of types/record.h, or just its prefix; false: it is none. */
bool cake__kinds_hash(cake_slice_t record, uint64_t *hash);
bool cake__kinds_have(const cake__kinds_t *kinds, cake_slice_t record);
int cake__kinds_add(cake__kinds_t *kinds, cake_slice_t record); /* CAKE_ENOMEM */
int cake__kinds_add_hash(cake__kinds_t *kinds, uint64_t hash);

#endif
