/* removal.h declares how an operation that has checked the consequences removes a replica (registry.c). */
#ifndef CAKE_STORE_REMOVAL_H
#define CAKE_STORE_REMOVAL_H

#include <datacake/store.h>

/* Works like cake_store_forget, but also removes a node that has the last copy of a shard. */
int cake__store_remove(cake_store_t *store, uint16_t node_id);

#endif
