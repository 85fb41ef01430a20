/* pulse.h: compares contexts with the peers, every second and after changes. */
#ifndef CAKE_STORE_PULSE_H
#define CAKE_STORE_PULSE_H

#include "store/store.h"

#define CAKE__PULSE_MS    1000u
#define CAKE__PULSE_BYTES 65536u /* of contexts in one pulse; the rest follows in the next */

void cake__pulse_start(cake_store_t *store);
void cake__pulse_peer(cake__peer_t *peer); /* now, or again after the one under way */
void cake__pulse_all(cake_store_t *store);
/* Asks the peer for all keyspaces that differ, and wants those that have something we lack. At the end `listed` runs
 * once; it may be NULL. After an error it never runs. */
int cake__list_peer(cake__peer_t *peer, void (*listed)(cake_store_t *store, uint16_t node_id, int err));

/* Notes a context that a peer has reported. Returns 0, CAKE_ENOMEM, CAKE_EPARSE, or CAKE_ECONFLICT if the context
 * refers to an unknown table of retired actors. */
int cake__take_context(cake__held_t *keyspace, uint16_t node_id, cake__context_t *context);

void cake__handle_pulse(cake_rpc_call_t *call, void *store);

void cake__handle_list(cake_rpc_call_t *call, void *store);

#endif
