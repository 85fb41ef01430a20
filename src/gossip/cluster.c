/* cluster.c keeps nodes with different cluster UUIDs from becoming members of each other.
 *
 * A JOIN carries the sender's *badge* where earlier versions have padding, which they ignore. The WELCOME carries a
 * badge only if the JOIN had one.
 *
 *      badge     flags 1 | UUID 16 */
#include "gossip/state.h"

#define BADGE_PRESENT 0x01u
#define BADGE_CLOSED  0x02u

bool cake__gossip_has_uuid(const cake__gossip_cluster_t *cluster)
{
    static const uint8_t none[CAKE__GOSSIP_UUID_LEN] = {0};
    return memcmp(cluster->uuid, none, sizeof none) != 0;
}

void cake__gossip_set_cluster(cake__gossip_t *gossip, const cake__gossip_cluster_t *cluster)
{
    gossip->cluster = *cluster;
}

const cake__gossip_cluster_t *cake__gossip_cluster(const cake__gossip_t *gossip)
{
    return &gossip->cluster;
}

void cake__gossip_put_badge(const cake__gossip_t *gossip, cake__buf_t *frame)
{
    if (!gossip->cluster.is_enabled)
        return;
    cake__put_u8(frame, BADGE_PRESENT | (gossip->cluster.is_closed ? BADGE_CLOSED : 0));
    cake__put_bytes(frame, gossip->cluster.uuid, sizeof gossip->cluster.uuid);
}

cake__gossip_cluster_t cake__gossip_get_badge(cake__reader_t *reader)
{
    cake__gossip_cluster_t badge = {0};
    const uint8_t flags = cake__get_u8(reader), *uuid = cake__get_bytes(reader, sizeof badge.uuid);
    if (uuid == NULL || (flags & BADGE_PRESENT) == 0)
        return badge;
    badge.is_enabled = true;
    badge.is_closed = (flags & BADGE_CLOSED) != 0;
    memcpy(badge.uuid, uuid, sizeof badge.uuid);
    return badge;
}

static bool is_compatible(const cake__gossip_cluster_t *own, const cake__gossip_cluster_t *other)
{
    if (!own->is_enabled || !other->is_enabled)
        return !own->refuses_old;
    if (cake__gossip_has_uuid(own) && cake__gossip_has_uuid(other))
        return memcmp(own->uuid, other->uuid, sizeof own->uuid) == 0;
    return !own->is_closed && !other->is_closed;
}

bool cake__gossip_admits(cake__gossip_t *gossip, const cake__gossip_cluster_t *badge, uint16_t node_id,
                         const cake_addr_t *addr)
{
    if (is_compatible(&gossip->cluster, badge))
        return true;
    cake__gossip_action_t *action = cake__gossip_act(gossip, CAKE__GOSSIP_STRANGER);
    if (action != NULL) {
        action->stranger.node_id = node_id;
        action->stranger.addr = *addr;
        action->stranger.is_old = !badge->is_enabled;
    }
    return false;
}

void cake__gossip_take_badge(cake__gossip_t *gossip, const cake__gossip_cluster_t *badge)
{
    if (gossip->cluster.is_enabled && !cake__gossip_has_uuid(&gossip->cluster))
        memcpy(gossip->cluster.uuid, badge->uuid, sizeof badge->uuid);
}

bool cake__gossip_is_sought_at(const cake__gossip_t *gossip, uint16_t node_id, const cake_addr_t *addr)
{
    for (size_t i = 0; i < gossip->contact_count; i++) {
        const cake__gossip_contact_t *contact = &gossip->contacts[i];
        for (size_t k = 0; contact->node_id == node_id && k < contact->addr_count; k++) {
            if (cake_addr_equal(&contact->addrs[k], addr))
                return true;
        }
    }
    return false;
}
