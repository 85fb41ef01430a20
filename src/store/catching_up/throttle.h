/* throttle.h limits the rate at which a node copies the shards that move to it (the option move_bytes_per_s).
 *
 * Every answer of such a session adds its bytes to a debt, which shrinks at the allowed rate. No session asks for its
 * next answer while there is a debt, so all copies of the node share the limit. */
#ifndef CAKE_STORE_THROTTLE_H
#define CAKE_STORE_THROTTLE_H

#include "store/store.h"

#define CAKE__THROTTLE_PAUSE_MS 100u /* A session looks again after this time, so a new limit applies immediately. */

typedef struct cake__throttle {
    double debt_bytes;
    uint64_t time_ns; /* The debt had that size at this time. */
} cake__throttle_t;

/* Returns whether the limit applies to the session of this keyspace. */
bool cake__throttle_applies(const cake__held_t *keyspace);

void cake__throttle_charge(cake_store_t *store, uint64_t bytes);

/* Returns 0 if the session of the keyspace may ask for its next answer, and otherwise the time to look again. */
uint64_t cake__throttle_pause_ms(const cake__held_t *keyspace);

#endif
