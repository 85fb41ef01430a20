/* layout.c implements layout.h. */
#include "store/sharding/layout.h"

#include <string.h>

#include "base/map.h"

uint32_t cake__zone_of(const char *data_center)
{
    return (uint32_t)cake__hash_bytes(data_center, strlen(data_center));
}

cake__members_t cake__layout_find(const cake__layout_t *layout, uint16_t node_id)
{
    for (unsigned i = 0; i < layout->count; i++) {
        if (layout->members[i].node_id == node_id)
            return 1u << i;
    }
    return 0;
}

cake__members_t cake__layout_with(const cake__layout_t *layout, unsigned flag)
{
    cake__members_t members = 0;
    for (unsigned i = 0; i < layout->count; i++)
        members |= (layout->members[i].flags & flag) != 0 ? 1u << i : 0;
    return members;
}

cake__members_t cake__layout_in_zone(const cake__layout_t *layout, uint32_t zone)
{
    cake__members_t members = 0;
    for (unsigned i = 0; i < layout->count; i++)
        members |= layout->members[i].zone == zone ? 1u << i : 0;
    return members;
}

cake__members_t cake__layout_voters(const cake__layout_t *layout)
{
    return cake__layout_with(layout, CAKE__MEMBER_CURRENT) & ~cake__layout_with(layout, CAKE__MEMBER_LOST);
}

cake__members_t cake__layout_counted(const cake__layout_t *layout)
{
    return layout->phase == CAKE__SHARD_JOINT ? cake__layout_receivers(layout) : cake__layout_voters(layout);
}

cake__members_t cake__layout_receivers(const cake__layout_t *layout)
{
    return cake__layout_voters(layout) | cake__layout_with(layout, CAKE__MEMBER_NEXT);
}

/* ---- Consistency levels ------------------------------------------------------------------------------------------ */

static unsigned missing_of(unsigned required, cake__members_t responded)
{
    const unsigned count = cake__members_count(responded);
    return count < required ? required - count : 0;
}

static unsigned missing_majority(cake__members_t replicas, cake__members_t responded)
{
    return missing_of(cake__members_count(replicas) / 2 + 1, replicas & responded);
}

static unsigned missing_in_each_zone(const cake__layout_t *layout, cake__members_t replicas, cake__members_t responded)
{
    unsigned missing = 0;
    while (replicas != 0) {
        const cake__members_t zone =
            replicas & cake__layout_in_zone(layout, layout->members[__builtin_ctz(replicas)].zone);
        missing += missing_majority(zone, responded);
        replicas &= ~zone;
    }
    return missing;
}

/* If the local data center has none of the replicas, local_quorum means quorum. */
static unsigned missing_in(const cake__layout_t *layout, const cake__shard_level_t *level, cake__members_t replicas,
                           cake__members_t responded)
{
    const cake__members_t local =
        level->level == CAKE_LOCAL_QUORUM ? replicas & cake__layout_in_zone(layout, level->zone) : 0;
    if (level->level == CAKE_ALL)
        return cake__members_count(replicas & ~responded);
    if (level->level == CAKE_EACH_QUORUM)
        return missing_in_each_zone(layout, replicas, responded);
    return missing_majority(local != 0 ? local : replicas, responded);
}

unsigned cake__layout_missing(const cake__layout_t *layout, const cake__shard_level_t *level, cake__members_t responded)
{
    if (level->level <= CAKE_THREE)
        return missing_of((unsigned)level->level, responded & cake__layout_counted(layout) & ~level->own);
    const unsigned of_current = missing_in(layout, level, cake__layout_with(layout, CAKE__MEMBER_CURRENT),
                                           responded & cake__layout_voters(layout));
    if (layout->phase != CAKE__SHARD_JOINT)
        return of_current;
    return of_current + missing_in(layout, level, cake__layout_with(layout, CAKE__MEMBER_NEXT), responded);
}

/* ---- Moves ------------------------------------------------------------------------------------------------------- */

#define EVERYWHERE (~(cake__members_t)0)

typedef bool (*rule_fn)(const cake__layout_t *layout, cake__members_t scope, cake__members_t members);

/* A data center whose replicas stay the same keeps its local quorums, so a move need not wait for it. */
static bool holds_in_all_scopes(const cake__layout_t *layout, rule_fn rule, cake__members_t members)
{
    const cake__members_t next = cake__layout_with(layout, CAKE__MEMBER_NEXT);
    const cake__members_t changing =
        (cake__layout_voters(layout) ^ next) | cake__layout_with(layout, CAKE__MEMBER_LOST);
    bool holds = rule(layout, EVERYWHERE, members);
    for (unsigned i = 0; holds && i < layout->count; i++)
        holds = !cake__members_have(changing, i) ||
                rule(layout, cake__layout_in_zone(layout, layout->members[i].zone), members);
    return holds;
}

static bool intersects(const cake__layout_t *layout, cake__members_t scope, cake__members_t members)
{
    const cake__members_t current = cake__layout_with(layout, CAKE__MEMBER_CURRENT) & scope;
    const cake__members_t ignored = scope == EVERYWHERE ? 0 : cake__layout_with(layout, CAKE__MEMBER_OVERDUE);
    const cake__members_t voters = cake__layout_voters(layout) & scope & ~ignored;
    return (voters & ~members) == 0 || 2 * cake__members_count(voters & members) >= cake__members_count(current);
}

bool cake__layout_intersects(const cake__layout_t *layout, cake__members_t members)
{
    return holds_in_all_scopes(layout, intersects, members);
}

/* A replica that stays has the writes that it has acknowledged, even if it cannot catch up. For example, a write is on
 * two of A, B and C, and therefore on B or C. If D replaces A and has caught up, two of B, C and D have the write.
 *
 * A data center that gives up its last replica reads from a majority of all replicas afterward. No replica that stays
 * has acknowledged the local_quorum writes of that data center, so only the replicas that have caught up count. */
static bool has_next_majority(const cake__layout_t *layout, cake__members_t scope, cake__members_t members)
{
    const cake__members_t next = cake__layout_with(layout, CAKE__MEMBER_NEXT) & scope;
    const cake__members_t current = cake__layout_with(layout, CAKE__MEMBER_CURRENT) & scope;
    if (next == 0)
        return (cake__layout_voters(layout) & ~cake__layout_with(layout, CAKE__MEMBER_OVERDUE) & scope) == 0 ||
               missing_majority(cake__layout_with(layout, CAKE__MEMBER_NEXT), members) == 0;
    const cake__members_t lagging = next & cake__layout_voters(layout) & ~members;
    const unsigned lagging_holders = current == 0 ? 0 : missing_majority(current, ~lagging);
    return missing_majority(next, members) <= lagging_holders;
}

bool cake__layout_has_next_majority(const cake__layout_t *layout, cake__members_t members)
{
    return holds_in_all_scopes(layout, has_next_majority, members);
}
