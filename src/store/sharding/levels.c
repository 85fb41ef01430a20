/* levels.c implements levels.h, and chooses the level of a forwarded request. */
#include "store/sharding/levels.h"

#include "base/random.h"
#include "store/documents/keyspace.h"
#include "store/documents/stamps.h"
#include "store/replicas/peers.h"
#include "store/sharding/forward.h"
#include "store/writing/write.h"

static unsigned count_missing(const cake__store_shard_t *shard, cake_consistency_t level, cake__members_t responded)
{
    const cake__shard_level_t request = {level, shard->own, shard->store->sharding->zone};
    return cake__layout_missing(&shard->layout, &request, responded);
}

bool cake__shard_suffices(const cake__store_shard_t *shard, cake_consistency_t level, cake__members_t responded)
{
    return count_missing(shard, level, responded) == 0;
}

bool cake__shard_counts_peer(const cake__peer_t *peer)
{
    return peer != NULL && peer->sharding.plan_version <= peer->store->sharding->version;
}

uint32_t cake__shard_required(const cake__store_shard_t *shard, cake_consistency_t level)
{
    cake__layout_t current = shard->layout;
    current.phase = CAKE__SHARD_STABLE;
    return cake__layout_missing(&current, &(cake__shard_level_t){level, shard->own, shard->store->sharding->zone}, 0);
}

static uint32_t count_given(const cake__store_shard_t *shard, cake_consistency_t level, cake__members_t voter,
                            cake__members_t responded)
{
    const cake__shard_level_t request = {level, voter, shard->store->sharding->zone};
    const uint32_t missing = cake__layout_missing(&shard->layout, &request, responded);
    const uint32_t required = cake__shard_required(shard, level);
    return missing < required ? required - missing : 0;
}

uint32_t cake__shard_count_live(const cake__store_shard_t *shard, cake_consistency_t level, uint16_t voter)
{
    return count_given(shard, level, cake__layout_find(&shard->layout, voter), cake__shard_live_members(shard));
}

uint32_t cake__shard_counted(const cake__store_shard_t *shard, cake_consistency_t level, cake__members_t responded)
{
    return count_given(shard, level, shard->own, responded);
}

cake_consistency_t cake__forwarded_level(const cake__forwarded_t *request, cake_consistency_t level)
{
    const cake__layout_t *layout = &request->shard->layout;
    const cake__peer_t *origin = cake__peer_find(request->shard->store, request->origin);
    if (level != CAKE_LOCAL_QUORUM || origin == NULL)
        return level;
    const uint32_t zone = cake__zone_of(origin->data_center);
    bool has_replica = false;
    for (unsigned i = 0; i < layout->count; i++)
        has_replica |= layout->members[i].flags != 0 && layout->members[i].zone == zone;
    return zone == request->shard->store->sharding->zone ? level : has_replica ? CAKE_EACH_QUORUM : CAKE_QUORUM;
}

/* As in other keyspaces, the levels one to three prefer other data centers. The quorums prefer the local one. */
static unsigned cost_of(const cake__store_shard_t *shard, cake_consistency_t level, unsigned position)
{
    const cake__peer_t *peer = cake__shard_peer(shard, position);
    const bool is_near = shard->layout.members[position].zone == shard->store->sharding->zone;
    const bool is_unwell =
        peer->is_degraded || peer->status == CAKE_SUSPECT || peer->refuses || peer->pulse_failures > 0;
    return 2u * is_unwell + (is_near == (level <= CAKE_THREE));
}

int cake__shard_choose(const cake__store_shard_t *shard, cake_consistency_t level, cake__members_t *chosen,
                       cake_result_t *result)
{
    const cake__layout_t *layout = &shard->layout;
    const cake__members_t usable = cake__shard_live_members(shard) & ~shard->own;
    const unsigned first = (unsigned)(cake__mix64(shard->store->node->rotation++) % layout->count);
    for (unsigned missing; (missing = count_missing(shard, level, *chosen)) > 0;) {
        unsigned least = UINT32_MAX, best = 0;
        for (unsigned step = 0; step < layout->count; step++) {
            const unsigned position = (first + step) % layout->count;
            if (!cake__members_have(usable, position) ||
                count_missing(shard, level, *chosen | 1u << position) == missing)
                continue;
            const unsigned cost = cost_of(shard, level, position);
            best = cost < least ? position : best;
            least = cost < least ? cost : least;
        }
        if (least == UINT32_MAX) {
            result->required = cake__shard_required(shard, level);
            result->live = cake__shard_counted(shard, level, *chosen);
            return CAKE_ENOTENOUGHNODES;
        }
        CAKE_ASSERT(cake__members_have(usable & ~*chosen, best));
        *chosen |= 1u << best;
    }
    return 0;
}

const char *cake__shard_explain(const cake__store_shard_t *shard, cake_consistency_t level, const cake_result_t *result,
                                char out[CAKE__SHARD_TEXT_MAX])
{
    const cake__layout_t *layout = &shard->layout;
    const cake__members_t lost = cake__layout_with(layout, CAKE__MEMBER_LOST);
    const cake__members_t down = cake__layout_counted(layout) & ~cake__shard_live_members(shard);
    const char *name = cake_consistency_name(level);
    char nodes[CAKE__MEMBERS_TEXT_MAX];
    if (cake__layout_is_deleted(layout))
        return cake__shard_say_closed(shard, out);
    if (result->err == CAKE_ECONSISTENCY)
        return cake__shard_say(shard, out, "consistency level %s requires %u replicas, but only %u responded in time",
                               name, result->required, result->responses);
    if (result->err == CAKE_ECONFLICT)
        return cake__shard_say(shard, out, "the document has another timestamp than the condition expects");
    if (result->err != CAKE_ENOTENOUGHNODES)
        return cake__shard_say(shard, out, "%s (on node %u)", cake_strerror(result->err), shard->store->node->id);
    if (down != 0)
        return cake__shard_say(shard, out, "consistency level %s requires %u replicas, but %s %s down", name,
                               result->required, cake__members_text(layout, down, nodes),
                               cake__members_count(down) == 1 ? "is" : "are");
    if (lost != 0)
        return cake__shard_say(shard, out, "consistency level %s requires %u replicas, but the copy on %s is lost",
                               name, result->required, cake__members_text(layout, lost, nodes));
    return cake__shard_say(shard, out, "consistency level %s requires %u other replicas, but the shard has only %u",
                           name, result->required, result->live);
}

/* ---- Writes ------------------------------------------------------------------------------------------------------ */

/* A member ignores single writes until its first session has finished. */
bool cake__shard_sends_to(const cake__store_shard_t *shard, uint16_t node_id)
{
    const cake__members_t member = cake__layout_find(&shard->layout, node_id) & cake__layout_receivers(&shard->layout);
    return (member & cake__layout_counted(&shard->layout)) != 0 ||
           (member != 0 && shard->progress[__builtin_ctz(member)].is_joined);
}

void cake__shard_writes_restart(cake__store_shard_t *shard)
{
    CAKE_LIST_FOR_EACH(link, &shard->held->writes)
    {
        cake__write_call_t *write = CAKE_CONTAINER_OF(link, cake__write_call_t, keyspace_link);
        write->responded = 0;
        write->has_lost_peer = write->level != CAKE_NONE;
        CAKE_LIST_FOR_EACH(peer_link, &shard->store->peers->all)
        {
            cake__write_send_again(write, CAKE_CONTAINER_OF(peer_link, cake__peer_t, link));
        }
    }
}
