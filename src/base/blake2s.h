/* blake2s.h: BLAKE2s-256 without a key (RFC 7693). The ids of long keys are made of this digest.
 *
 * OpenSSL has the same function, but its lookup, allocation and wiping of a context cost more than hashing a short
 * key. */
#ifndef CAKE_BASE_BLAKE2S_H
#define CAKE_BASE_BLAKE2S_H

#include "base/base.h"

#define CAKE__BLAKE2S_BYTES 32u

void cake__blake2s(cake_slice_t message, uint8_t digest[CAKE__BLAKE2S_BYTES]);

#endif
