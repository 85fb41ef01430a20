

#include "store/replicas/features.h"

#include <stdio.h>

#include "store/replicas/majority.h"
#include "store/replicas/peers.h"
#include "store/replicas/registry.h"
#include "store/store.h"

#define VERSION_META    "version/"
#define VERSION_WAIT_MS 3000u /* Gossip or another replica (whereabouts.c) reports a version within this time. */

/* ---- asking -------------------------------------------------------------------------------------------------------*/

/* A member without a store counts once it has sent a message of one. For the moment until its version is here, a later
 * one is taken to understand all: else each node that joins would interrupt what takes all replicas. */
static const cake__peer_t *find_lacking(const cake_store_t *store, cake__feature_t feature, bool must_be_known)
{
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        bool counts = cake__peer_counts(peer) && (peer->is_replica || peer->has_store);
        bool is_unknown = peer->version.text[0] == '\0';
        bool is_joining = (cake__peer_awaits_version(peer) && cake__peer_is_there(peer)) ||
                          (is_unknown && cake__now_ns(store->env) < peer->version_due_ns);
        if (counts && !is_joining && !(must_be_known && is_unknown) && !cake__peer_understands(peer, feature))
            return peer;
    }
    return NULL;
}

bool cake__replicas_understand(const cake_store_t *store, cake__feature_t feature)
{
    return cake__version_understands(&store->node->version, feature) && find_lacking(store, feature, false) == NULL;
}

bool cake__replicas_may_be_asked(const cake_store_t *store, cake__feature_t feature)
{
    return cake__version_understands(&store->node->version, feature) && find_lacking(store, feature, true) == NULL;
}

bool cake__replicas_lack(const cake_store_t *store, cake__feature_t feature, char out[CAKE__LACKING_TEXT])
{
    const cake__version_t *version = &store->node->version;
    uint16_t node_id = cake_node_id(store->node);
    if (cake__version_understands(version, feature)) {
        const cake__peer_t *peer = find_lacking(store, feature, false);
        if (peer == NULL)
            return false;
        version = &peer->version;
        node_id = peer->node_id;
    }
    snprintf(out, CAKE__LACKING_TEXT, "node %u (%s) does not support %s: upgrade that node", (unsigned)node_id,
             version->text[0] != '\0' ? version->text : "version unknown", cake__feature_text(feature));
    return true;
}

/* ---- hearing ------------------------------------------------------------------------------------------------------*/

static void set_version(cake__peer_t *peer, const cake__version_t *version)
{
    if (memcmp(&peer->version, version, sizeof *version) == 0)
        return;
    peer->version = *version;
    if (version->text[0] != '\0' && peer->is_replica && peer->store->state == CAKE__STORE_RUNNING)
        cake__registry_store(peer);
}

/* A new run has told nothing at first: until it does, or sends a message, the peer is what it was. */
void cake__peer_see_version(cake__peer_t *peer)
{
    cake__version_t version;
    if (cake__node_version(peer->store->node, peer->node_id, &version))
        set_version(peer, &version);
}

void cake__peer_hailed(cake__peer_t *peer, bool tells_version)
{
    if (!tells_version)
        set_version(peer, &CAKE__VERSION_RELEASED);
    else if (!cake__version_understands(&peer->version, CAKE__FEATURE_TELLS))
        set_version(peer, &(cake__version_t){.features = UINT64_C(1) << CAKE__FEATURE_TELLS});
}

/* Until this report, the node has used its features without regard to the replica. It continues to do so briefly. */
void cake__peer_expect_version(cake__peer_t *peer, uint32_t length)
{
    if (peer->store->is_joined && peer->length == 0 && length >= CAKE__DISK_STEP)
        peer->version_due_ns = cake__deadline_ns(peer->store->env, VERSION_WAIT_MS);
}

bool cake__peer_lacks_version(const cake__peer_t *peer)
{
    return peer != NULL && peer->is_replica && peer->version.text[0] == '\0' && !cake__peer_is_there(peer);
}

void cake__put_version_of(cake__buf_t *out, const cake__peer_t *peer)
{
    uint8_t bytes[CAKE__VERSION_BYTES_MAX];
    bool is_known = peer != NULL && peer->version.text[0] != '\0';
    cake__put_string(out, cake__slice(bytes, is_known ? cake__version_put(&peer->version, bytes) : 0));
}

/* One that has sent messages of a later version is no longer what the other has known as 0.1.0. */
void cake__get_version_of(cake__reader_t *reader, cake__peer_t *peer)
{
    cake__version_t version;
    if (cake__version_read(cake__get_string(reader, CAKE__VERSION_BYTES_MAX), &version) &&
        cake__peer_lacks_version(peer) && (peer->version.features & ~version.features) == 0)
        set_version(peer, &version);
}

/* ---- on disk ------------------------------------------------------------------------------------------------------*/

void cake__version_meta(const cake__peer_t *peer, cake__version_meta_t *out)
{
    int len = snprintf(out->name, sizeof out->name, VERSION_META "%u", (unsigned)peer->node_id);
    cake__store_le(out->value, peer->heard_wall_ms, 8);
    out->write.name = cake__slice(out->name, (size_t)len);
    out->write.value = cake__slice(out->value, 8 + cake__version_put(&peer->version, out->value + 8));
}

/* Nothing here is worth refusing to open: what cannot be read is unknown. */
static int on_version(void *arg, cake_slice_t name, cake_slice_t value)
{
    cake_store_t *store = arg;
    char expected[24];
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        snprintf(expected, sizeof expected, VERSION_META "%u", (unsigned)peer->node_id);
        if (cake__slice_equal(name, cake__slice_str(expected)) && value.len > 8 &&
            cake__load_le(value.data, 8) == peer->heard_wall_ms)
            (void)cake__version_read(cake__slice((const uint8_t *)value.data + 8, value.len - 8), &peer->version);
    }
    return 0;
}

int cake__versions_load(cake_store_t *store)
{
    return store->storage->ops->metas(store->storage, 0, cake__slice_str(VERSION_META), on_version, store);
}
