/* values.h reads every value of a keyspace, and compares the values of the replicas.
 *
 * A backend with checksums finds its own changed values. The comparison also covers rows without a checksum: those of
 * older versions, and those of other backends. Replicas that have the same write must have the same bytes. */
#ifndef CAKE_STORE_VALUES_H
#define CAKE_STORE_VALUES_H

#include "store/verifying/verify.h"

#define CAKE__DIGESTS_MAX 512u

typedef struct cake__value_digest {
    uint64_t version; /* This is the hash of the timestamp and the dot, or 0 if the node has no live row. */
    uint64_t value;
} cake__value_digest_t;

typedef struct cake__digests {
    const cake__held_t *keyspace;
    size_t count; /* cake__digests_read lowers the count if the values are large. */
    cake_id_t ids[CAKE__DIGESTS_MAX];
    cake__value_digest_t digests[CAKE__DIGESTS_MAX];
    bool is_damaged[CAKE__DIGESTS_MAX];
    int err;
} cake__digests_t;

/* Reads the rows of the IDs in a cake__digests_t, on a thread that may read the backend. */
void cake__digests_read(void *digests);

/* Repairs those of these rows that fail their checksum, and reports those that have another value on a replica. */
int cake__verify_values(cake__verifying_t *verifying, const cake_record_t *rows, size_t count);

#endif
