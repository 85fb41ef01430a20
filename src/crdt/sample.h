/* sample.h chooses records of a set at random. */
#ifndef CAKE_CRDT_SAMPLE_H
#define CAKE_CRDT_SAMPLE_H

#include <datacake/orswot.h>

/* Stores the IDs of up to `limit` records, and returns their number. Every document and every tombstone is equally
 * likely, and an unchanged set gives the same result. The time grows with the limit and with the number of blocks. */
size_t cake__orswot_sample(const cake_orswot_t *set, cake_id_t *ids, size_t limit);

#endif
