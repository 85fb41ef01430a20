/* census.c asks all members for their replicas and for the progress of their inventory (inventory.h).
 *
 * Gossip may not have delivered a member's announcement yet, so the census also calls the members that seem to have no
 * groups. It uses the method "inspect" (remote.h), which nodes of version 0.3.0 serve too. */
#include "group/remote.h"
#include "register/view.h"
#include "store/store.h"

#define CALL_TIMEOUT_MS 2000u
#define STARTING_MS     10000u /* A member that has run for this long without opening its groups has none. */

typedef struct cake__census_call {
    cake_groups_t *groups;
    cake_call_t *handle; /* This is NULL after the reply. */
    uint64_t generation;
    uint16_t node_id;
    bool has_reported;
} census_call_t;

static void note_delay(cake__delay_t *delay, cake__delay_cause_t cause, uint16_t node_id)
{
    if (delay->cause == CAKE__DELAY_NONE)
        *delay = (cake__delay_t){cause, node_id};
}

/* ---- Members ----------------------------------------------------------------------------------------------------- */

cake__delay_t cake__census_find_missing(const cake_groups_t *groups)
{
    const int missing = cake__missing_node(groups->options.registers);
    if (missing < 0)
        return (cake__delay_t){CAKE__DELAY_CHECKING, groups->node->id};
    return (cake__delay_t){missing == 0 ? CAKE__DELAY_NONE : CAKE__DELAY_DOWN, (uint16_t)missing};
}

static bool is_live_peer(const cake_node_t *node, const cake_member_t *member)
{
    return member->node_id != node->id && cake__member_is_live(member);
}

static uint64_t hash_run(uint16_t node_id, uint64_t generation)
{
    return cake__mix64(generation ^ cake__mix64(node_id));
}

static bool has_announced(const cake_groups_t *groups, uint16_t node_id)
{
    size_t len = 0;
    return cake_node_published(groups->node, node_id, CAKE__GROUPS, NULL, &len) != CAKE_ENOTFOUND;
}

/* A node that has lost its disk knows no members until it meets them, so its census alone proves nothing. The voters
 * know the members, and a creation requires a quorum of them anyway. A rescue, however, can make a new node a voter. */
static cake__delay_t find_missing_voter(const cake_groups_t *groups)
{
    const cake_store_t *store = groups->options.registers->options.store;
    const cake__configuration_t *configuration = cake__configuration(groups->options.registers);
    cake__delay_t delay = {CAKE__DELAY_NONE, 0};
    cake__voters_t live = 0;
    for (unsigned i = 0; i < configuration->count; i++) {
        const uint16_t node_id = configuration->voters[i].node_id;
        const cake_member_t *member = cake__node_told(groups->node, node_id);
        if (node_id == groups->node->id || (member != NULL && cake__member_is_live(member)))
            live |= 1u << i;
        else
            note_delay(&delay, CAKE__DELAY_DOWN, node_id);
    }
    if (!cake__is_quorum(configuration, live))
        return delay;
    if (groups->inventory->is_rescued && store != NULL && !store->is_joined)
        return (cake__delay_t){CAKE__DELAY_JOINING, groups->node->id};
    return (cake__delay_t){CAKE__DELAY_NONE, 0};
}

uint64_t cake__census_count_live(const cake_groups_t *groups)
{
    uint64_t count = 1;
    for (size_t i = 0; i < groups->node->told_count; i++)
        count += is_live_peer(groups->node, &groups->node->told[i].member);
    return count;
}

uint64_t cake__census_hash_live(const cake_groups_t *groups)
{
    uint64_t hash = 0;
    for (size_t i = 0; i < groups->node->told_count; i++) {
        const cake_member_t *member = &groups->node->told[i].member;
        if (is_live_peer(groups->node, member))
            hash += hash_run(member->node_id, member->generation) * (has_announced(groups, member->node_id) ? 3 : 1);
    }
    return hash | 1;
}

cake__delay_t cake__census_find_starting(const cake_groups_t *groups)
{
    const cake__census_t *census = &groups->inventory->census;
    if (census->hostless == 0 || census->steady_ns + STARTING_MS * CAKE_NS_PER_MS <= census->started_ns)
        return (cake__delay_t){CAKE__DELAY_NONE, 0};
    return (cake__delay_t){CAKE__DELAY_STARTING, census->hostless};
}

bool cake__census_has_heard(const cake_groups_t *groups, uint16_t node_id)
{
    const cake__census_t *census = &groups->inventory->census;
    for (size_t i = 0; i < census->call_count; i++) {
        if (census->calls[i].node_id == node_id)
            return census->calls[i].has_reported;
    }
    return false;
}

/* ---- Replies ----------------------------------------------------------------------------------------------------- */

static void note_old_replica(cake_groups_t *groups, uint16_t node_id, const cake_group_state_t *replica)
{
    cake__census_t *census = &groups->inventory->census;
    const uint64_t hash = cake__group_checksum(cake__slice_str(replica->name), 0);
    const uintptr_t known = (uintptr_t)cake__map_get_u64(&census->old_names, hash);
    const uintptr_t entry = (uintptr_t)(replica->incarnation << 16 | node_id);
    if (entry > known && cake__map_put_u64(&census->old_names, hash, (void *)entry) != 0)
        note_delay(&census->unfinished, CAKE__DELAY_CHECKING, groups->node->id);
}

static void on_report(const cake_groups_report_t *report, void *arg)
{
    cake_groups_t *groups = arg;
    const cake_group_state_t *replica = report->replica;
    if (replica == NULL || replica->is_lost)
        return;
    groups->inventory->census.replica_count++;
    if (replica->id == 0 && groups->inventory->stage != CAKE__INVENTORY_COMPLETE)
        note_old_replica(groups, report->node_id, replica);
    cake__splits_count(groups, report->node_id, replica);
}

/* A node that has just joined may not know all members yet, so it also relies on the knowledge of the other nodes. */
static void note_progress(const census_call_t *call, cake__inventory_progress_t progress)
{
    cake__inventory_t *inventory = call->groups->inventory;
    cake__census_t *census = &inventory->census;
    if (progress.missing != 0)
        note_delay(&census->absent, CAKE__DELAY_DOWN, progress.missing);
    if (progress.live_count > census->call_count)
        note_delay(&census->absent, CAKE__DELAY_CHECKING, call->groups->node->id);
    if (progress.has_groups && progress.history != inventory->history)
        note_delay(&census->unfinished, CAKE__DELAY_CHECKING, call->node_id);
}

static void note_hostless(const census_call_t *call)
{
    cake__census_t *census = &call->groups->inventory->census;
    if (has_announced(call->groups, call->node_id))
        note_delay(&census->absent, CAKE__DELAY_STARTING, call->node_id);
    census->hostless = call->node_id;
    census->hostless_hash += hash_run(call->node_id, call->generation);
}

static void finish_census(cake_groups_t *groups)
{
    cake__census_t *census = &groups->inventory->census;
    census->ended_ns = groups->now_ns;
    if (census->hostless_hash != census->steady_hash) {
        census->steady_hash = census->hostless_hash;
        census->steady_ns = groups->now_ns;
    }
    if (groups->phase == CAKE__GROUPS_RUNNING) {
        cake__inventory_on_census(groups);
        cake__splits_conclude(groups, census->absent.cause == CAKE__DELAY_NONE &&
                                          cake__census_find_starting(groups).cause == CAKE__DELAY_NONE);
    }
    cake__map_clear(&census->old_names);
    cake__free(groups->alloc, census->calls);
    census->calls = NULL;
    census->call_count = 0;
}

static void on_reply(cake_reply_t *reply, void *arg)
{
    census_call_t *call = arg;
    cake_groups_t *groups = call->groups;
    cake__census_t *census = &groups->inventory->census;
    const int err = groups->phase == CAKE__GROUPS_RUNNING ? cake_reply_err(reply) : CAKE_ECLOSED;
    groups->now_ns = cake__now_ns(groups->env);
    call->has_reported =
        err == 0 && cake__groups_reports_decode(call->node_id, cake_reply_body(reply), on_report, groups) == 0;
    if (call->has_reported)
        note_progress(call, cake__groups_progress_decode(cake_reply_body(reply)));
    else if (err == CAKE_EUNAVAILABLE)
        note_hostless(call);
    else
        note_delay(&census->absent, CAKE__DELAY_SILENT, call->node_id);
    cake_reply_free(reply);
    cake_call_free(call->handle);
    call->handle = NULL;
    groups->pending--;
    if (--census->open_count == 0)
        finish_census(groups);
}

/* ---- Calls ------------------------------------------------------------------------------------------------------- */

static void call_member(cake_groups_t *groups, uint16_t node_id, uint64_t generation, const cake__buf_t *request)
{
    const cake_call_options_t options = {.size = sizeof options, .timeout_ms = CALL_TIMEOUT_MS};
    const cake_slice_t body = cake__buf_slice(request);
    cake__census_t *census = &groups->inventory->census;
    census_call_t *call = &census->calls[census->call_count++];
    cake_channel_t *channel;
    *call = (census_call_t){.groups = groups, .generation = generation, .node_id = node_id};
    if (request->err != 0 || cake_node_channel(groups->node, node_id, &channel) != 0 ||
        cake_channel_call_async(channel, CAKE__GROUPS_INSPECT_PATH, &body, 1, &options, on_reply, call,
                                &call->handle) != 0) {
        note_delay(&census->absent, CAKE__DELAY_SILENT, node_id);
        return;
    }
    census->open_count++;
    groups->pending++;
}

static void on_own_replica(const cake_group_state_t *replica, void *arg)
{
    const cake_groups_t *groups = arg;
    on_report(&(cake_groups_report_t){.node_id = groups->node->id, .replica = replica}, arg);
}

/* A node behind a port mapping may be unable to reach its own public address, so the node does not call itself. */
static void count_own_replicas(cake_groups_t *groups)
{
    cake__census_t *census = &groups->inventory->census;
    census_call_t *call = &census->calls[census->call_count++];
    *call = (census_call_t){.groups = groups, .node_id = groups->node->id};
    call->has_reported = cake_groups_list(groups, on_own_replica, groups) == 0;
    if (call->has_reported)
        note_progress(call, cake__inventory_progress(groups));
    else
        note_delay(&census->absent, CAKE__DELAY_SILENT, call->node_id);
}

void cake__census_start(cake_groups_t *groups)
{
    const cake_node_t *node = groups->node;
    cake__census_t *census = &groups->inventory->census;
    cake__buf_t request = {.alloc = groups->alloc};
    census->calls = cake__calloc(groups->alloc, node->told_count + 1, sizeof *census->calls);
    if (census->calls == NULL)
        return;
    groups->inventory->is_census_wanted = false;
    census->started_ns = groups->now_ns;
    census->replica_count = census->hostless_hash = 0;
    census->hostless = 0;
    census->absent = cake__census_find_missing(groups);
    census->unfinished = find_missing_voter(groups);
    cake__groups_inspection_encode("", &request);
    cake__put_u8(&request, cake__splits_begin(groups));
    for (size_t i = 0; i < node->told_count; i++) {
        const cake_member_t *member = &node->told[i].member;
        if (is_live_peer(node, member))
            call_member(groups, member->node_id, member->generation, &request);
    }
    cake__buf_free(&request);
    count_own_replicas(groups);
    if (census->open_count == 0)
        finish_census(groups);
}

void cake__census_cancel(cake_groups_t *groups)
{
    const cake__census_t *census = &groups->inventory->census;
    for (size_t i = 0; i < census->call_count; i++) {
        if (census->calls[i].handle != NULL)
            cake_call_cancel(census->calls[i].handle);
    }
}
