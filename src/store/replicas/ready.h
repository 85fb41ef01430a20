/* ready: whether this node takes a write at quorum now, the usual level, and if not, why. cake_store_readiness,
 * cake_store_wait_for and all that the server says of itself ask here, so that they agree. */
#ifndef CAKE_STORE_READY_H
#define CAKE_STORE_READY_H

#include <datacake/store.h>

#include "store/store.h"

/* Changes nothing. Loop thread. */
void cake__store_readiness(const cake_store_t *store, cake_readiness_t *out);

/* Whom a node that has not begun misses, and what to do, after "waits for " (join.c). False: nobody. */
#define CAKE__MISSING_TEXT_MAX CAKE__BOOTSTRAP_TEXT_MAX
bool cake__join_missing(const cake_store_t *store, char out[CAKE__MISSING_TEXT_MAX]);

#endif
