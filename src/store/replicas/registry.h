/* registry.h: which nodes are replicas; all of them agree on that in the end (docs/internals/quorums.md). */
#ifndef CAKE_STORE_REGISTRY_H
#define CAKE_STORE_REGISTRY_H

#include "store/store.h"
#include "store/wire/wire.h"

int cake__registry_load(cake_store_t *store); /* before the loop knows the store */
void cake__registry_store(cake__peer_t *peer);
void cake__registry_join(cake_store_t *store);                           /* this node joins, or has joined */
void cake__registry_heard(cake__peer_t *peer, const cake__hail_t *hail); /* for cake__peer_heard */
bool cake__registry_agrees(const cake__peer_t *peer);                    /* it counts by the same replicas */
bool cake__registry_is_known(const cake__peer_t *peer);                  /* it knows them, and may be behind */
void cake__registry_compare(cake__peer_t *peer);                         /* if not, exchanges registries with it */
/* Exchanges registries with the peer, if the peer can list the replaced disks and has not done so yet. */
void cake__registry_ask_disks(cake__peer_t *peer);
/* Returns whether this node knows all replaced disks that the peer knows. Versions up to 0.5.0 know none. */
bool cake__registry_has_disks(const cake__peer_t *peer);
void cake__registry_changed(void *store);
void cake__registry_store_again(cake_store_t *store); /* what the disk has refused */
void cake__registry_drop_silent(cake_store_t *store); /* forgets those that were silent for forget_after */
/* Merges those of a message; CAKE_EPARSE: none. */
int cake__registry_take(cake_store_t *store, uint16_t sender, cake_slice_t entries);

void cake__handle_registry(cake_rpc_call_t *call, void *store);

#endif
