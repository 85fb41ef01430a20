/* dump.h: the value of one key as a self-contained byte string, which DUMP returns and RESTORE accepts.
 *
 *      "CAKE" | u8 format version | effects (effects.h) | XXH64 of all earlier bytes, little-endian
 *
 * The effects create the empty key in database 0. A string has one SET, and a collection has one PUT for each member,
 * in the order of the names. A dump has the expiry times of hash fields, but not that of the key. The items of a list
 * are renumbered, so equal values have equal dumps. */
#ifndef CAKE_TYPES_DUMP_H
#define CAKE_TYPES_DUMP_H

#include "types/dataset/dataset.h"

#define CAKE__FIELD_EXPIRY_MAX ((UINT64_C(1) << 48) - 1) /* Redis has the same limit for the expiry time of a field. */

/* Replaces the contents of `out` with the dump of the object. An error is left in out->err. */
void cake__dump_write(const cake__object_t *object, cake__buf_t *out);
/* Validates a dump from an untrusted source, and returns a reader of its effects in *effects. Returns 0, CAKE_ECORRUPT
 * if the version or the checksum is wrong, or CAKE_EPARSE if the effects do not describe a valid value. The rows of a
 * stream are opaque here, so the caller has to validate them. */
int cake__dump_open(cake_slice_t dump, cake__reader_t *effects);
/* Appends the checksum to the header and the effects of a dump. */
void cake__dump_seal(cake__buf_t *dump);

#endif
