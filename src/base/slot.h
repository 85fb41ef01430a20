/* slot.h declares the hash slots of Redis Cluster, by which both kinds of sharding divide their keys. */
#ifndef CAKE_BASE_SLOT_H
#define CAKE_BASE_SLOT_H

#include "base/base.h"

#define CAKE__SLOTS 16384u

/* Returns the CRC16 of the key modulo CAKE__SLOTS. If the key has a hash tag, as in "{tag}:name", only the tag
 * counts. */
unsigned cake__slot_of(cake_slice_t key);

#endif
