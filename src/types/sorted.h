/* sorted.h: sets whose members have scores. Each member is a document; here are their order and places, for the sets
 * that were asked for these lately.
 *
 *   any thread   cake_sorted_range() ──post──┐                                   wakes the caller
 *   loop                                     └─▶ is the set here?  yes: answered ──▲
 *                                                no: its members are read, and calls wait
 *
 * A watch keeps the sets that are here up to date, also while their members are read: what it tells is newer. A set
 * with long names or shares (element.h) is not kept: who asks reads it. */
#ifndef CAKE_TYPES_SORTED_H
#define CAKE_TYPES_SORTED_H

#include "types/types.h"

void cake__sorted_changed(cake_types_t *types, const cake_change_t *change);
void cake__sorted_free(cake_types_t *types);

#endif
