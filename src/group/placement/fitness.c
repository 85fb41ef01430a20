#include "group/placement/fitness.h"

#include "group/replica.h"

/* Returns the peer with the nearest clock among those that are far, or NULL. *is_outvoted says whether more nodes
 * contradict the local clock than confirm it. */
static const cake__group_peer_t *find_witness(const cake_groups_t *groups, bool *is_outvoted)
{
    const cake__group_peer_t *witness = NULL;
    uint64_t least_ms = UINT64_MAX;
    int balance = 1;
    CAKE__GROUP_PEERS_FOR_EACH(peer, groups)
    {
        if (peer->clock.verdict != CAKE__CLOCK_FAR) {
            balance += peer->is_up && peer->clock.verdict >= CAKE__CLOCK_CLOSE;
            continue;
        }
        const int64_t offset_ms = cake__clocks_offset_ms(peer);
        const uint64_t distance_ms = (uint64_t)(offset_ms < 0 ? -offset_ms : offset_ms);
        balance -= peer->is_up;
        if (distance_ms < least_ms) {
            least_ms = distance_ms;
            witness = peer;
        }
    }
    *is_outvoted = balance < 0;
    return witness;
}

cake__fitness_t cake__groups_fitness(cake_groups_t *groups)
{
    const cake__group_peer_t *self = groups->peers->self;
    cake__fitness_t fitness = {.wal_err = groups->wal->failure};
    bool is_clock_wrong;
    cake__clocks_refresh(groups);
    const cake__group_peer_t *witness = find_witness(groups, &is_clock_wrong);
    if (self->room_bytes == 0 || fitness.wal_err == CAKE_ENOSPC)
        fitness.full_disk = self->disk_path[0] != '\0' ? self->disk_path : "the write-ahead log";
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        const cake__group_replica_t *replica = cake__group_active(group);
        is_clock_wrong |= replica != NULL && cake__replica_has_wrong_clock(replica);
    }
    if (is_clock_wrong && witness != NULL) {
        fitness.clock_offset_ms = cake__clocks_offset_ms(witness);
        fitness.clock_witness = witness->node_id;
    }
    return fitness;
}

void cake__groups_review_fitness(cake_groups_t *groups)
{
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        if (group->replica == NULL)
            continue;
        group->replica->review_ns = 0;
        cake__group_touch(group);
    }
}
