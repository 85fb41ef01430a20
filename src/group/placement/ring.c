/* ring.c implements ring.h. */
#include "group/placement/ring.h"

#include "base/sort.h"
#include "group/placement/placement.h"

typedef struct {
    uint16_t node_id;
    uint16_t followed; /* The node follows this many of the shards that have been placed. */
    uint16_t ranks[3]; /* The ring is sorted by these numbers: see rank_host. */
    cake__domain_t domain;
} host_t;

cake__host_state_t cake__groups_host_state(const cake_groups_t *groups, uint16_t node_id, const char *kind)
{
    const cake__group_peer_t *peer = cake__group_peer_find(groups, node_id);
    const uint64_t since_ns = peer == NULL ? groups->start_ns : peer->changed_ns;
    const uint64_t stayed_ms = (cake__max_u64(cake__now_ns(groups->env), since_ns) - since_ns) / CAKE_NS_PER_MS;
    if (cake__is_departing(groups->options.registers, node_id) ||
        (peer != NULL && (peer->flags & CAKE__GROUP_DRAINING)))
        return CAKE__HOST_GONE;
    if (peer == NULL || !peer->is_up)
        return stayed_ms >= groups->options.replace_after_ms ? CAKE__HOST_GONE : CAKE__HOST_AWAY;
    const bool is_new = stayed_ms < CAKE__STEADY_MS && peer != groups->peers->self;
    if (!cake__group_peer_has_kind(peer, kind))
        return is_new ? CAKE__HOST_AWAY : CAKE__HOST_GONE;
    if ((peer->flags & CAKE__GROUP_UNFIT) || peer->room_bytes == 0)
        return CAKE__HOST_AWAY;
    return is_new ? CAKE__HOST_NEW : CAKE__HOST_READY;
}

/* Returns NULL if there is no memory or no node. */
static host_t *describe_hosts(const cake_groups_t *groups, const uint16_t *node_ids, size_t count)
{
    host_t *hosts = count == 0 ? NULL : cake__calloc(groups->alloc, count, sizeof *hosts);
    for (size_t i = 0; hosts != NULL && i < count; i++)
        hosts[i] = (host_t){.node_id = node_ids[i], .domain = cake__groups_domain_of(groups, node_ids[i])};
    return hosts;
}

/* ---- The ring ---------------------------------------------------------------------------------------------------- */

static int compare_hosts(const void *left, const void *right)
{
    const host_t *a = left, *b = right;
    for (size_t i = 0; i < CAKE_COUNT_OF(a->ranks); i++) {
        if (a->ranks[i] != b->ranks[i])
            return a->ranks[i] - b->ranks[i];
    }
    return a->node_id - b->node_id;
}

/* The ranks are those of the node on its machine, of the machine in its data center, and of the data center. They
 * depend only on the hosts with lower IDs, which precede the host in the array. */
static void rank_host(host_t *hosts, size_t position)
{
    host_t *host = &hosts[position];
    host->ranks[2] = host->node_id;
    for (const host_t *other = hosts; other < host; other++) {
        const unsigned overlap = cake__domain_overlap(other->domain, host->domain);
        if (overlap == 0)
            continue;
        host->ranks[2] = other->ranks[2];
        if (overlap == CAKE__SAME_MACHINE) {
            host->ranks[0]++;
            host->ranks[1] = other->ranks[1];
        } else if (host->ranks[0] == 0 && other->ranks[0] == 0) {
            host->ranks[1]++;
        }
    }
}

size_t cake__groups_ring(const cake_groups_t *groups, uint16_t *node_ids, size_t count)
{
    host_t *hosts = describe_hosts(groups, node_ids, count);
    if (hosts == NULL)
        return 0;
    cake__sort(hosts, count, sizeof *hosts, compare_hosts);
    for (size_t i = 0; i < count; i++)
        rank_host(hosts, i);
    cake__sort(hosts, count, sizeof *hosts, compare_hosts);
    for (size_t i = 0; i < count; i++)
        node_ids[i] = hosts[i].node_id;
    cake__free(groups->alloc, hosts);
    return count;
}

/* ---- Members ----------------------------------------------------------------------------------------------------- */

/* The overlap with the members weighs more than the shards beyond the host's share. */
static uint64_t cost_of(const host_t *host, host_t *const *members, size_t count, size_t share)
{
    uint64_t cost = host->followed < share ? 0 : host->followed - share + 1;
    for (size_t i = 0; i < count; i++) {
        if (members[i] == host)
            return UINT64_MAX;
        cost += (uint64_t)cake__domain_overlap(members[i]->domain, host->domain) << 32;
    }
    return cost;
}

static void choose_followers(host_t *hosts, size_t count, size_t position, host_t **members, size_t wanted)
{
    members[0] = &hosts[position];
    for (size_t chosen = 1; chosen < wanted; chosen++) {
        uint64_t least = UINT64_MAX;
        members[chosen] = members[0];
        for (size_t step = 1; step < count; step++) {
            host_t *host = &hosts[(position + step) % count];
            const uint64_t cost = cost_of(host, members, chosen, wanted - 1);
            if (cost < least) {
                least = cost;
                members[chosen] = host;
            }
        }
        members[chosen]->followed++;
    }
}

size_t cake__groups_choose_members(const cake_groups_t *groups, const uint16_t *ring, size_t count, size_t position,
                                   unsigned replicas, uint16_t *out)
{
    const size_t wanted = cake__min_u64(cake__min_u64(replicas, CAKE_GROUP_REPLICAS_MAX), count);
    host_t *hosts = position < count ? describe_hosts(groups, ring, count) : NULL;
    host_t *members[CAKE_GROUP_REPLICAS_MAX] = {NULL};
    if (hosts == NULL)
        return 0;
    for (size_t i = 0; i <= position; i++)
        choose_followers(hosts, count, i, members, wanted);
    for (size_t i = 0; i < wanted; i++)
        out[i] = members[i]->node_id;
    cake__free(groups->alloc, hosts);
    return wanted;
}
