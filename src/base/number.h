/* number.h: numbers that are kept as text. */
#ifndef CAKE_BASE_NUMBER_H
#define CAKE_BASE_NUMBER_H

#include "base/base.h"

/* A whole number of 64 bits, only as it would be written, which is how Redis takes it: no plus, no space, no zero in
 * front. */
bool cake__number_of(cake_slice_t text, int64_t *out);

#define CAKE__INTEGER_TEXT 20u /* This is the length of the longest 64-bit integer, which has a sign. */

/* Writes a number in decimal, without a terminating zero. Returns the length. */
size_t cake__number_text(int64_t number, char text[CAKE__INTEGER_TEXT]);

#endif
