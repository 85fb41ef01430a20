/* move_phases.c takes a layout through the phases of a move, as the reports of its members allow. placement.c decides
 * which moves start. */
#include "store/sharding/placement_private.h"

#define CANCEL_AFTER_MS 15000u /* A copy survives a restart of its target that takes less than this time. */

static void end_move(cake__layout_t *layout, bool is_canceled)
{
    CAKE_ASSERT(layout->phase == CAKE__SHARD_JOINT || (is_canceled && layout->phase == CAKE__SHARD_COPYING));
    for (unsigned i = 0; i < layout->count; i++) {
        uint8_t *flags = &layout->members[i].flags;
        if (is_canceled)
            *flags &= (uint8_t) ~(CAKE__MEMBER_NEXT | CAKE__MEMBER_OVERDUE);
        else
            *flags = (*flags & CAKE__MEMBER_NEXT) != 0 ? CAKE__MEMBER_CURRENT : 0;
    }
    layout->phase = CAKE__SHARD_STABLE;
}

/* A node with another disk stays a member, because that disk may be a restored copy with the only surviving writes. */
static bool note_losses(const cake__placement_t *placement, cake__layout_t *layout)
{
    const cake__members_t earlier_voters = cake__layout_voters(layout);
    bool has_changed = false;
    for (unsigned i = 0; i < layout->count; i++) {
        cake__shard_member_t *member = &layout->members[i];
        const host_t *host = host_at(placement, layout, i);
        const bool has_new_disk = host->report != NULL && host->report->disk != member->disk;
        const bool is_removed =
            host->intent == CAKE__HOST_REMOVED && cake__members_have(cake__layout_receivers(layout), i);
        if (!has_new_disk && !is_removed)
            continue;
        if ((member->flags & CAKE__MEMBER_NEXT) != 0)
            end_move(layout, true);
        member->flags |= (member->flags & CAKE__MEMBER_CURRENT) != 0 ? CAKE__MEMBER_LOST : 0;
        member->disk = has_new_disk ? host->report->disk : member->disk;
        has_changed = true;
    }
    const cake__members_t voters = cake__layout_voters(layout);
    if (voters == earlier_voters || layout->phase == CAKE__SHARD_STABLE || !cake__layout_lacks_quorum(layout, voters))
        return has_changed;
    /* The newcomers may lack writes, so the move would hide the loss. Only a joint move that replaces all replicas
     * continues, because its newcomers have the only copies. */
    if (voters != 0 || layout->phase == CAKE__SHARD_COPYING)
        end_move(layout, true);
    else
        layout->loss_ms = cake__max_u64(layout->loss_ms, placement->now_ms);
    return has_changed;
}

/* A node with an outdated copy answers no poll, so a move or a purge would wait for that member forever. */
static bool note_outdated_copies(const cake__placement_t *placement, cake__layout_t *layout)
{
    bool has_changed = false;
    for (unsigned i = 0; i < layout->count && layout->lineage != 0; i++) {
        uint8_t *flags = &layout->members[i].flags;
        const host_t *host = host_at(placement, layout, i);
        const bool is_outdated = (*flags & CAKE__MEMBER_LOST) != 0 && may_be_outdated(placement, layout, host);
        if (host->report != NULL && is_outdated != ((*flags & CAKE__MEMBER_SET_ASIDE) != 0)) {
            *flags ^= CAKE__MEMBER_SET_ASIDE;
            has_changed = true;
        }
    }
    return has_changed;
}

/* Returns the report of a member about the current epoch, or NULL. */
static const cake__copy_report_t *copy_at(const cake__placement_t *placement, const cake__layout_t *layout,
                                          unsigned position)
{
    const cake__copy_report_t *copy = copy_on(placement, layout, host_at(placement, layout, position));
    return copy != NULL && copy->epoch == layout->epoch ? copy : NULL;
}

/* In the joint phase, every quorum may depend on a newcomer, so the move does not wait for one that is down. */
static bool is_unfit(const cake__layout_t *layout, const host_t *newcomer)
{
    if (newcomer->intent != CAKE__HOST_STAYS)
        return true;
    if (newcomer->report != NULL)
        return newcomer->report->is_full;
    return newcomer->silent_ms > (layout->phase == CAKE__SHARD_JOINT ? 0 : CANCEL_AFTER_MS);
}

/* Returns whether the move takes working states of a shard service away. A repair never waits for their replacement,
 * because the documents matter more. */
static bool replaces_states(const cake__placement_t *placement, const cake__layout_t *layout)
{
    const cake__members_t current = cake__layout_with(layout, CAKE__MEMBER_CURRENT),
                          leaving = current & ~intended(layout);
    bool has_states = false;
    for (unsigned i = 0; i < layout->count; i++)
        has_states |=
            cake__members_have(leaving, i) && services_on(placement, layout, host_at(placement, layout, i)).has_states;
    return has_states && current == cake__layout_voters(layout) && (leaving & ~responsive(placement, layout, 0)) == 0 &&
           cake__members_count(current) >= cake__members_count(intended(layout));
}

/* Returns whether an operator has confirmed the drain of a member, and so accepts that the shard loses its states. */
static bool may_lose_states(const cake__placement_t *placement, const cake__layout_t *layout)
{
    bool is_confirmed = false;
    for (unsigned i = 0; i < layout->count; i++)
        is_confirmed |= host_at(placement, layout, i)->intent == CAKE__HOST_MAY_END;
    return is_confirmed;
}

static bool advance_move(const cake__placement_t *placement, cake__layout_t *layout)
{
    cake__members_t caught_up = 0;
    CAKE_ASSERT(layout->phase != CAKE__SHARD_STABLE && intended(layout) != 0);
    const cake__members_t builders = replaces_states(placement, layout) ? newcomers(layout) : 0;
    for (unsigned i = 0; i < layout->count; i++) {
        const cake__copy_report_t *copy = copy_at(placement, layout, i);
        const bool is_building = cake__members_have(builders, i) && copy != NULL && copy->services.has_service &&
                                 !copy->services.has_states &&
                                 !(copy->services.declines && may_lose_states(placement, layout));
        caught_up |= copy != NULL && copy->is_caught_up && !is_building ? 1u << i : 0;
        if ((is_building && copy->services.declines) ||
            (cake__members_have(newcomers(layout), i) && is_unfit(layout, host_at(placement, layout, i)))) {
            end_move(layout, true);
            return true;
        }
    }
    if ((newcomers(layout) & ~caught_up) == 0 && cake__layout_has_next_majority(layout, caught_up)) {
        if (layout->phase == CAKE__SHARD_COPYING)
            layout->phase = CAKE__SHARD_JOINT;
        else
            end_move(layout, false);
        return true;
    }
    const bool is_stuck = !can_finish(layout, responsive(placement, layout, CANCEL_AFTER_MS));
    if (is_stuck)
        end_move(layout, true);
    return is_stuck;
}

/* Removes the former replicas that are empty, outdated or gone. */
static bool remove_former_members(const cake__placement_t *placement, cake__layout_t *layout)
{
    cake__layout_t kept = *layout;
    kept.count = 0;
    for (unsigned i = 0; i < layout->count; i++) {
        const cake__copy_report_t *copy = copy_at(placement, layout, i);
        const host_t *host = host_at(placement, layout, i);
        const bool is_gone = host->intent >= CAKE__HOST_FORGOTTEN || may_be_outdated(placement, layout, host);
        if (layout->members[i].flags != 0 || !(is_gone || (copy != NULL && !copy->has_copy)))
            kept.members[kept.count++] = layout->members[i];
    }
    const bool has_changed = kept.count != layout->count;
    *layout = kept;
    return has_changed;
}

/* A node that returns after its removal becomes a former replica, so that it can hand over its writes. */
static bool add_stray_copies(const cake__placement_t *placement, cake__layout_t *layout)
{
    const unsigned count = layout->count;
    for (const host_t *host = placement->hosts; host < placement->hosts + placement->host_count; host++) {
        if (has_usable_copy(placement, layout, host) && host->report->stored_version >= layout->epoch &&
            cake__layout_find(layout, host->node_id) == 0 && has_room_for(layout, host))
            (void)add_member(layout, host);
    }
    return layout->count != count;
}

bool cake__layout_follow_reports(const cake__placement_t *placement, cake__layout_t *layout)
{
    if (layout->count == 0)
        return false;
    const bool has_losses = note_losses(placement, layout);
    if (note_outdated_copies(placement, layout) || has_losses)
        return true;
    if (layout->phase != CAKE__SHARD_STABLE)
        return advance_move(placement, layout);
    return remove_former_members(placement, layout) || add_stray_copies(placement, layout);
}
