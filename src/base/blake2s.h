/* blake2s.h: the hash function BLAKE2s-256 of RFC 7693, without a key.
 *
 * The store hashes a key of a few dozen bytes for most of its reads and writes. For so short an input, OpenSSL spends
 * three quarters of its time on finding the algorithm and allocating a context, and both steps can fail. */
#ifndef CAKE_BASE_BLAKE2S_H
#define CAKE_BASE_BLAKE2S_H

#include "base/base.h"

#define CAKE__BLAKE2S_BYTES 32u

void cake__blake2s(cake_slice_t input, uint8_t digest[CAKE__BLAKE2S_BYTES]);

#endif
