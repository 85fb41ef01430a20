/* classes.h: stamps that tell writers apart. Two writers may take a stamp in the same millisecond. If each only takes
 * stamps of its own class, the two differ, so that a stamp alone names one write, as conditions need it to. A writer
 * has 1,024 stamps a millisecond; beyond that its clock runs ahead, as far as it has to. */
#ifndef CAKE_HLC_CLASSES_H
#define CAKE_HLC_CLASSES_H

#include <datacake/hlc.h>

#define CAKE__STAMP_CLASSES 64u /* a power of two */

/* cake_clock_now, for a stamp whose remainder by the number of classes is that of `class`. */
int cake__clock_now_of(cake_clock_t *clock, uint64_t wall_ms, uint64_t class, cake_hlc_t *out);

#define CAKE__REISSUER_BITS (UINT64_C(0xff) << 56)

/* Whether this actor's writes are written anew, by a repair (rule 5) or verify. One of 0.1.0 may be so by chance. */
static inline bool cake__is_reissuer(uint64_t actor)
{
    return actor >= CAKE__REISSUER_BITS;
}

/* Actors of the store have their node's class in the lowest bits. Never 0, nor a reissuer. */
static inline uint64_t cake__actor_of(uint64_t random, uint16_t node_id)
{
    random = cake__is_reissuer(random) ? random / 2 : random;
    uint64_t actor = random - random % CAKE__STAMP_CLASSES + node_id % CAKE__STAMP_CLASSES;
    return actor != 0 ? actor : CAKE__STAMP_CLASSES;
}

#endif
