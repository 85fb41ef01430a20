/* seek.c: looks for nodes that have to be found whenever they are no live members, however long that lasts.
 *
 * Gossip forgets a dead member after a while, and a node that starts knows nobody. But a replica counts until it is
 * forgotten by an operator. So the owner names such nodes, with the addresses that they had last, and they are looked
 * for as long as it does, seeds or not: by those that run, and by those that return.
 *
 *      contact ── not live: every 300 ms a short JOIN to each of its addresses ──> whoever is there answers
 *
 * Seeds that are not members get the same JOIN. A node that returns with an empty disk therefore hears of its cluster
 * before it would create a second one (node/bootstrap.h). Only about three live members ask in each round, so a large
 * cluster pays no more than a small one.
 *
 * A contact is remembered as a member, too: when its record would be forgotten, that stays, as DEAD or LEFT. One that
 * was not met since this node has started gets a DEAD one. So what is told of the members has a missing one until it is
 * back, or no longer sought. */
#include "base/link.h"
#include "gossip/state.h"

#define SEEK_MS   300u
#define JOIN_MS   125u  /* A round lasts this long per JOIN, which limits the cost of many missing nodes. */
#define IDLE_MS   1000u /* This is the pause between two rounds while no node is missing. */
#define SEEKERS   3.0   /* live members that look for a contact in a round */
#define SEEKS_MAX 8u    /* JOINs in one round; the next round continues after them */

typedef struct round {
    const cake_addr_t *asked[SEEKS_MAX + CAKE__GOSSIP_ADDRS_MAX];
    size_t asked_count;
    bool has_missing;
} round_t;

/* Its index, or that of the first one behind its place. */
static size_t index_of(const cake__gossip_t *gossip, uint16_t node_id)
{
    size_t low = 0, high = gossip->contact_count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (gossip->contacts[middle].node_id < node_id)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

bool cake__gossip_is_sought(const cake__gossip_t *gossip, uint16_t node_id)
{
    size_t at = index_of(gossip, node_id);
    return at < gossip->contact_count && gossip->contacts[at].node_id == node_id;
}

static void drop(cake__gossip_t *gossip, size_t at)
{
    uint16_t node_id = gossip->contacts[at].node_id;
    gossip->contact_count--;
    memmove(&gossip->contacts[at], &gossip->contacts[at + 1],
            (gossip->contact_count - at) * sizeof gossip->contacts[0]);
    cake__gossip_peer_t *peer = cake__gossip_peer_find(gossip, node_id);
    if (peer != NULL && peer->is_fading)
        cake__gossip_peer_forget(gossip, peer);
}

int cake__gossip_seek(cake__gossip_t *gossip, uint16_t node_id, const char *data_center, const cake_addr_t *addrs,
                      size_t count)
{
    size_t at = index_of(gossip, node_id);
    bool is_known = cake__gossip_is_sought(gossip, node_id);
    if (node_id == 0 || node_id == gossip->self->who.node_id || count > CAKE__GOSSIP_ADDRS_MAX)
        return CAKE_EINVAL;
    if (count == 0) {
        if (is_known)
            drop(gossip, at);
        return 0;
    }
    if (!is_known) {
        if (gossip->contact_count >= gossip->params.members_max)
            return CAKE_ENOSPC;
        cake__gossip_contact_t *grown = cake__grow(gossip->alloc, gossip->contacts, gossip->contact_count,
                                                   &gossip->contact_capacity, sizeof *grown);
        if (grown == NULL)
            return CAKE_ENOMEM;
        gossip->contacts = grown;
        memmove(&grown[at + 1], &grown[at], (gossip->contact_count - at) * sizeof *grown);
        gossip->contact_count++;
        grown[at] = (cake__gossip_contact_t){.node_id = node_id, .missed_ns = gossip->now_ns};
    }
    cake__gossip_contact_t *contact = &gossip->contacts[at];
    size_t len = strlen(data_center);
    CAKE_ASSERT(len <= CAKE__GOSSIP_NAME_MAX);
    memcpy(contact->data_center, data_center, len + 1);
    memcpy(contact->addrs, addrs, count * sizeof *addrs);
    for (size_t i = 0; i < count; i++) /* they may be from before a restart, when the interface had another number */
        cake__addr_set_link(&contact->addrs[i], &gossip->self->addr);
    contact->addr_count = count;
    gossip->next_seek_ns = gossip->now_ns;
    return 0;
}

/* It was not met, though there was time for that. */
static void hold_dead(cake__gossip_t *gossip, const cake__gossip_contact_t *contact)
{
    const cake__gossip_who_t nobody = {.node_id = contact->node_id}; /* any run has a higher generation */
    cake_slice_t data_center = cake__slice_str(contact->data_center);
    if (!cake__is_name(data_center, CAKE__GOSSIP_NAME_MAX))
        return;
    cake__gossip_peer_t *peer =
        cake__gossip_peer_add(gossip, &nobody, &contact->addrs[0], data_center, CAKE__GOSSIP_DEAD);
    if (peer == NULL)
        return;
    peer->is_fading = true; /* others need not hear of it */
    cake__gossip_peer_touch(gossip, peer);
}

/* Notes that a node is missing, and returns whether this member looks for that node in this round. */
static bool takes_turn(cake__gossip_t *gossip, round_t *round)
{
    const double chance = SEEKERS / (double)(gossip->live_count + 1);
    round->has_missing = true;
    return round->asked_count < SEEKS_MAX && (chance >= 1 || cake__random_unit(&gossip->random) < chance);
}

static void ask(cake__gossip_t *gossip, round_t *round, const cake_addr_t *addr)
{
    if (cake_addr_equal(addr, &gossip->self->addr) || cake__gossip_is_member_addr(gossip, addr))
        return; /* somebody else has it now */
    for (size_t i = 0; i < round->asked_count; i++) {
        if (cake_addr_equal(round->asked[i], addr))
            return;
    }
    round->asked[round->asked_count++] = addr;
    cake__gossip_knock(gossip, addr);
}

static void seek_contacts(cake__gossip_t *gossip, round_t *round)
{
    size_t start = gossip->seek_start;
    for (size_t i = 0; i < gossip->contact_count; i++) {
        size_t at = (start + i) % gossip->contact_count;
        cake__gossip_contact_t *contact = &gossip->contacts[at];
        const cake__gossip_peer_t *peer = cake__gossip_peer_find(gossip, contact->node_id);
        if (peer != NULL && cake__gossip_is_live(peer)) {
            contact->missed_ns = gossip->now_ns;
            continue;
        }
        if (peer == NULL && gossip->now_ns - contact->missed_ns >= cake__gossip_death_ns(gossip))
            hold_dead(gossip, contact);
        if (!takes_turn(gossip, round))
            continue;
        for (size_t k = 0; k < contact->addr_count; k++)
            ask(gossip, round, &contact->addrs[k]);
        gossip->seek_start = at + 1;
    }
}

/* A node that has never met a member is no survivor, and join.c tries its seeds. A name often has a second address of
 * the other IP version, at which no member listens. */
static void seek_seeds(cake__gossip_t *gossip, round_t *round)
{
    for (size_t i = 0; gossip->has_joined && i < gossip->seed_count; i++) {
        const cake__gossip_seed_t *seed = &gossip->seeds[i];
        if (!seed->is_alias && seed->addr.family == gossip->self->addr.family &&
            !cake__gossip_is_member_addr(gossip, &seed->addr) && takes_turn(gossip, round))
            ask(gossip, round, &seed->addr);
    }
}

void cake__gossip_seek_run(cake__gossip_t *gossip)
{
    if (gossip->now_ns < cake__gossip_seek_due(gossip) || gossip->claim.is_active)
        return;
    round_t round = {.asked_count = 0};
    seek_contacts(gossip, &round);
    seek_seeds(gossip, &round);
    uint64_t period_ns =
        cake__gossip_ms(round.has_missing ? cake__max_u64(SEEK_MS, round.asked_count * JOIN_MS) : IDLE_MS);
    gossip->next_seek_ns = gossip->now_ns + period_ns / 20 * 19 + cake__random_below(&gossip->random, period_ns / 10);
    gossip->seek_live_count = gossip->live_count;
}

uint64_t cake__gossip_seek_due(const cake__gossip_t *gossip)
{
    if (gossip->contact_count == 0 && (gossip->seed_count == 0 || !gossip->has_joined))
        return CAKE__GOSSIP_NEVER;
    return gossip->live_count < gossip->seek_live_count ? gossip->now_ns : gossip->next_seek_ns;
}
