/* serve.h: who catches up with this node. */
#ifndef CAKE_STORE_SERVE_H
#define CAKE_STORE_SERVE_H

#include <datacake/store.h>

#include "store/store.h"

bool cake__serves(const cake_store_t *store, uint16_t node_id); /* in some keyspace */

#define CAKE__CHUNK_RECORDS   1024u
#define CAKE__CHUNK_BYTES     (4u << 20) /* one answer of a session, unless one document is larger */
#define CAKE__SERVING_IDLE_MS 10000u     /* without a request; then the receiver is taken for gone */

/* Of a store: the sessions with this node as sender. */
typedef struct cake__servings {
    cake__map_t by_token; /* token -> serving_t */
    cake__list_t all;
    cake_timer_t timer;
} cake__servings_t;

void cake__servings_free(cake_store_t *store);                  /* idle ones; the others end with their answer */
void cake__servings_end(cake_store_t *store, uint16_t node_id); /* that node has restarted */
void cake__servings_end_in(cake__held_t *keyspace);             /* The keyspace was deleted. */
void cake__serving_tick(void *store);
void cake__serving_goes_on(cake_store_t *store, uint64_t token); /* the receiver is still writing its part */

void cake__handle_open(cake_rpc_call_t *call, void *store);

void cake__handle_next(cake_rpc_call_t *call, void *store);

#endif
