/* placement_private.h has the questions about hosts and layouts that placement.c and move_phases.c share. */
#ifndef CAKE_STORE_SHARDING_PLACEMENT_PRIVATE_H
#define CAKE_STORE_SHARDING_PLACEMENT_PRIVATE_H

#include "store/sharding/placement.h"

typedef cake__shard_host_t host_t;

static inline host_t *find_host(const cake__placement_t *placement, uint16_t node_id)
{
    host_t *host = placement->hosts, *end = host + placement->host_count;
    while (host < end && host->node_id != node_id)
        host++;
    CAKE_ASSERT(host < end);
    return host;
}

static inline host_t *host_at(const cake__placement_t *placement, const cake__layout_t *layout, unsigned position)
{
    return find_host(placement, layout->members[position].node_id);
}

static inline bool accepts_shards(const host_t *host)
{
    return host->intent == CAKE__HOST_STAYS && host->report != NULL && !host->report->is_full;
}

static inline size_t number_of(const cake__placement_t *placement, const cake__layout_t *layout)
{
    const cake__layout_t *layouts = placement->plan->layouts;
    CAKE_ASSERT(layout >= layouts && layout < layouts + placement->plan->layout_count);
    return (size_t)(layout - layouts);
}

/* Returns what the host has reported about its copy of the shard, or NULL. */
static inline const cake__copy_report_t *copy_on(const cake__placement_t *placement, const cake__layout_t *layout,
                                                 const host_t *host)
{
    return cake__survey_copy(host->report, number_of(placement, layout));
}

static inline cake__service_report_t services_on(const cake__placement_t *placement, const cake__layout_t *layout,
                                                 const host_t *host)
{
    return cake__survey_services(host->report, number_of(placement, layout));
}

static inline cake__shard_bulk_t bulk_of(const cake__placement_t *placement, const cake__layout_t *layout)
{
    cake__shard_bulk_t largest = {0};
    for (unsigned i = 0; i < layout->count; i++) {
        const cake__shard_bulk_t bulk =
            cake__copy_bulk(host_at(placement, layout, i)->report, number_of(placement, layout));
        largest = cake__bulk_is_better(&bulk, &largest) ? bulk : largest;
    }
    return largest;
}

/* Returns how many bytes of the shard the host's disk still lacks. */
static inline uint64_t bytes_left(const cake__placement_t *placement, const cake__layout_t *layout,
                                  const cake__shard_bulk_t *bulk, const host_t *host)
{
    const double copied = cake__copied_part(bulk, host->report, number_of(placement, layout));
    return (uint64_t)((1 - copied) * (double)bulk->disk_bytes);
}

/* A node that does not know the lineage yet cannot say whether its copy is outdated. */
static inline bool may_be_outdated(const cake__placement_t *placement, const cake__layout_t *layout, const host_t *host)
{
    const cake__copy_report_t *copy = layout->lineage == 0 ? NULL : copy_on(placement, layout, host);
    return copy != NULL && copy->has_copy && (copy->is_outdated || host->report->stored_version < layout->lineage);
}

static inline bool has_usable_copy(const cake__placement_t *placement, const cake__layout_t *layout, const host_t *host)
{
    const cake__copy_report_t *copy = copy_on(placement, layout, host);
    return copy != NULL && copy->has_copy && !may_be_outdated(placement, layout, host);
}

/* Returns the members that will hold the shard after the running move. */
static inline cake__members_t intended(const cake__layout_t *layout)
{
    return layout->phase == CAKE__SHARD_STABLE ? cake__layout_voters(layout)
                                               : cake__layout_with(layout, CAKE__MEMBER_NEXT);
}

static inline cake__members_t newcomers(const cake__layout_t *layout)
{
    return cake__layout_with(layout, CAKE__MEMBER_NEXT) & ~cake__layout_voters(layout);
}

/* Returns the members that have reported, and those that have been silent for less than patience_ms. */
static inline cake__members_t responsive(const cake__placement_t *placement, const cake__layout_t *layout,
                                         uint64_t patience_ms)
{
    cake__members_t members = 0;
    for (unsigned i = 0; i < layout->count; i++) {
        const host_t *host = host_at(placement, layout, i);
        members |= host->report != NULL || host->silent_ms < patience_ms ? 1u << i : 0;
    }
    return members;
}

static inline bool can_finish(const cake__layout_t *layout, cake__members_t live)
{
    return cake__layout_intersects(layout, live) && cake__layout_has_next_majority(layout, live);
}

/* Returns the position of the host, which is added as a former replica if necessary. The layout must have room. */
static inline unsigned add_member(cake__layout_t *layout, const host_t *host)
{
    const cake__members_t found = cake__layout_find(layout, host->node_id);
    const unsigned position = found != 0 ? (unsigned)__builtin_ctz(found) : layout->count++;
    CAKE_ASSERT(position < CAKE__MEMBERS_MAX && host->report != NULL);
    layout->members[position] = (cake__shard_member_t){.disk = host->report->disk,
                                                       .zone = host->zone,
                                                       .node_id = host->node_id,
                                                       .flags = found != 0 ? layout->members[position].flags : 0};
    return position;
}

static inline bool has_room_for(const cake__layout_t *layout, const host_t *host)
{
    return layout->count < CAKE__MEMBERS_MAX || cake__layout_find(layout, host->node_id) != 0;
}

/* Records the losses that the survey shows, and advances or cancels a move. Returns whether the layout has changed. */
bool cake__layout_follow_reports(const cake__placement_t *placement, cake__layout_t *layout);

#endif
