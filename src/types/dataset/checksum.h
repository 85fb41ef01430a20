/* checksum.h: the running checksum of a dataset, which the replicas compare (group/executor/state_checksum.h).
 *
 * The checksum depends only on the keys, their types, their values and their expiry times. It does not depend on the
 * order of the changes, on the versions of keys, or on the layout in memory. Log entries contain it, so the definition
 * is a stored format. All arithmetic is modulo 2^64, and H(bytes, seed) is XXH3:
 *
 *      string       the sum of H(block, number of the block), over blocks of 1,024 bytes
 *      collection   the sum of H(value, H(name, expiry time)), over the members
 *      key          (H(name, 0) | 1) * (string or collection + mix(expiry time ^ mix(kind + 1)))
 *      database     the sum over the keys
 *      dataset      H(the sums of the 17 databases in little-endian order, 0)
 *
 * A change subtracts the old terms and adds the new ones, so its cost follows the size of the change. A value with a
 * body (object.h) stores its sum, so deleting or renaming its key hashes only the key. */
#ifndef CAKE_TYPES_CHECKSUM_H
#define CAKE_TYPES_CHECKSUM_H

#include "types/dataset/dataset.h"

/* Returns the sum over the blocks of a string that overlap the range from `from` up to `to`. */
uint64_t cake__checksum_blocks(cake_slice_t string, size_t from, size_t to);
uint64_t cake__checksum_member(const cake__scored_t *member);
/* Returns the first factor of a key's term. */
uint64_t cake__checksum_name(cake_slice_t key);
/* The next two functions return the two factors of an object's term. */
uint64_t cake__checksum_weight(const cake__object_t *object);
uint64_t cake__checksum_value(const cake__object_t *object);
/* Returns the summand of cake__checksum_value that covers the kind and the expiry time. */
uint64_t cake__checksum_header(const cake__object_t *object);

uint64_t cake__dataset_checksum(const cake__dataset_t *dataset);

#endif
