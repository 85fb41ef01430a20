/* registry_private.h has what registry.c shares with registry_load.c. registry.c describes the metas. */
#ifndef CAKE_STORE_REPLICAS_REGISTRY_PRIVATE_H
#define CAKE_STORE_REPLICAS_REGISTRY_PRIVATE_H

#include "store/replicas/peers.h"
#include "store/replicas/settle.h"

#define REPLICA_META  "replica/"
#define REPLACED_META "base/"
#define META_VERSION  2u

static inline bool is_replica(uint32_t length)
{
    return length % 2 == 1;
}

/* What an id adds to the hash. */
static inline uint32_t hash_of(uint16_t node_id, uint32_t length)
{
    return is_replica(length) ? (uint32_t)cake__mix64((uint64_t)node_id << 32 | length) : 0;
}

/* A replaced disk is always older than the present disk, so this function ignores any other length. */
static inline void note_replaced(cake_store_t *store, uint16_t node_id, uint64_t length)
{
    cake__settling_t *settling = store->settling;
    cake__peer_t *peer = cake__peer_find(store, node_id);
    if (node_id == cake_node_id(store->node) && length < settling->own_length)
        settling->own_replaced = (uint32_t)cake__max_u64(settling->own_replaced, length);
    else if (peer != NULL && length < peer->length)
        peer->settling.replaced = (uint32_t)cake__max_u64(peer->settling.replaced, length);
}

#endif
