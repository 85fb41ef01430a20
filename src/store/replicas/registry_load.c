/* registry_load.c reads the registry from the metas of a store that is opening. */
#include "store/found.h"
#include "store/replicas/contacts.h"
#include "store/replicas/features.h"
#include "store/replicas/registry.h"
#include "store/replicas/registry_private.h"

typedef struct {
    cake_store_t *store;
    uint32_t claim;
    int err;
} loading_t;

static int on_claim(void *loading, cake_slice_t name, cake_slice_t value)
{
    if (value.len == sizeof(uint32_t))
        ((loading_t *)loading)->claim = (uint32_t)cake__load_le(value.data, sizeof(uint32_t));
    return 0;
}

/* Parses the node ID in the name of a meta, such as "replica/7". Returns 0 if that ID is out of range. */
static uint16_t id_in(cake_slice_t name, const char *prefix)
{
    unsigned long id = 0;
    for (size_t i = strlen(prefix); i < name.len && id <= UINT16_MAX; i++)
        id = id * 10 + (unsigned long)(((const char *)name.data)[i] - '0');
    return id > UINT16_MAX ? 0 : (uint16_t)id;
}

static int on_entry(void *arg, cake_slice_t name, cake_slice_t value)
{
    loading_t *loading = arg;
    cake_store_t *store = loading->store;
    const uint8_t *at = value.data;
    const uint16_t node_id = id_in(name, REPLICA_META);
    size_t head = value.len > 0 && at[0] == 1 ? 9 : 13;
    if (value.len < head || value.len - head >= sizeof((cake__peer_t *)0)->data_center || at[0] == 0 ||
        at[0] > META_VERSION || node_id == 0)
        return loading->err = CAKE_ECORRUPT;
    uint32_t length = head == 9 ? 1 : (uint32_t)cake__load_le(at + 9, 4);
    if (node_id == cake_node_id(store->node)) {
        cake_slice_t data_center = cake__slice(at + head, value.len - head);
        bool is_same_place = cake__slice_equal(data_center, cake__slice_str(cake_node_data_center(store->node)));
        store->settling->own_length = store->settling->own_stored = length;
        const bool is_own = store->is_joined ? !store->is_alone : length == loading->claim;
        store->settling->is_claimed = is_own && is_replica(length) && is_same_place;
        store->settling->registry += hash_of(node_id, length);
        return 0;
    }
    cake__peer_t *peer = cake__peer_learn(store, node_id);
    if (peer == NULL)
        return loading->err = CAKE_ENOMEM;
    peer->length = peer->settling.stored = length;
    peer->is_replica = is_replica(length);
    store->settling->registry += hash_of(node_id, length);
    cake__peer_heard_before(peer, cake__load_le(at + 1, 8));
    peer->stored_wall_ms = peer->settling.heard_before_ms = peer->heard_wall_ms;
    memcpy(peer->data_center, at + head, value.len - head);
    peer->is_placed = value.len > head;
    return 0;
}

static int on_replaced(void *store, cake_slice_t name, cake_slice_t value)
{
    if (value.len == sizeof(uint32_t))
        note_replaced(store, id_in(name, REPLACED_META), cake__load_le(value.data, sizeof(uint32_t)));
    return 0;
}

int cake__registry_load(cake_store_t *store)
{
    loading_t loading = {.store = store};
    int err = store->storage->ops->metas(store->storage, 0, cake__slice_str(CAKE__CLAIM_META), on_claim, &loading);
    if (err == 0)
        err = store->storage->ops->metas(store->storage, 0, cake__slice_str(REPLICA_META), on_entry, &loading);
    if (loading.err != 0 || err != 0)
        return loading.err != 0 ? loading.err : err;
    store->settling->stored_registry = store->settling->registry;
    err = store->storage->ops->metas(store->storage, 0, cake__slice_str(REPLACED_META), on_replaced, store);
    if (err == 0)
        err = cake__versions_load(store);
    if (err == 0)
        err = cake__contacts_load(store);
    return err != 0 ? err : cake__settle_load(store);
}
