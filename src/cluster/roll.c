/* roll.c: see roll.h. */
#include "cluster/roll.h"

#include "group/peers.h"
#include "group/remote.h"
#include "register/voters.h"

#define TIMEOUT_MS 2000u
#define PAUSE_MS   250u

typedef struct {
    cake__roll_t *roll;
    cake_call_t *handle;
    uint16_t node_id;
} roll_call_t;

static bool find_kinds(const cake_node_t *node, const cake_member_t *member, cake_slice_t *kinds)
{
    cake__gossip_member_t gossiped;
    return cake__member_is_live(member) && cake__gossip_find_member(node->gossip, member->node_id, &gossiped) &&
           cake__gossip_get_key(&gossiped, cake__slice_str(CAKE__NODE_KEY_PREFIX CAKE__GROUPS), kinds);
}

uint16_t cake__roll_next_host(const cake_node_t *node, uint16_t after)
{
    uint16_t next = 0;
    for (size_t i = 0; i < node->told_count; i++) {
        const cake_member_t *member = &node->told[i].member;
        const bool is_nearer = next == 0 || (uint16_t)(member->node_id - after - 1) < (uint16_t)(next - after - 1);
        cake_slice_t kinds;
        if (is_nearer && find_kinds(node, member, &kinds))
            next = member->node_id;
    }
    return next;
}

bool cake__roll_can_host(const cake__operation_t *operation, const cake_member_t *member, const char *kind)
{
    const cake_groups_t *groups = operation->parts.groups;
    const cake__group_peer_t *peer = groups == NULL ? NULL : cake__group_peer_find(groups, member->node_id);
    cake_slice_t kinds;
    if (peer != NULL && (peer->flags & CAKE__GROUP_DRAINING))
        return false;
    return find_kinds(operation->node, member, &kinds) && cake__group_kinds_have(kinds, kind) &&
           !cake__is_departing(operation->parts.registers, member->node_id);
}

bool cake__roll_is_due(const cake__roll_t *roll, const cake__operation_t *operation)
{
    return roll->started_ns == 0 || cake__now_ns(operation->node->env) - roll->started_ns >= PAUSE_MS * CAKE_NS_PER_MS;
}

static void on_report(const cake_groups_report_t *report, void *arg)
{
    const cake__roll_t *roll = arg;
    roll->operation->parts = cake__cluster_parts(roll->operation->node);
    if (report->replica != NULL && roll->operation->parts.registers != NULL)
        roll->fn(report, roll->operation);
}

static void on_reply(cake_reply_t *reply, void *arg)
{
    roll_call_t *call = arg;
    cake__roll_t *roll = call->roll;
    if (cake_reply_err(reply) != 0 ||
        cake__groups_reports_decode(call->node_id, cake_reply_body(reply), on_report, roll) != 0)
        roll->silent = call->node_id;
    cake_reply_free(reply);
    cake_call_free(call->handle);
    cake__free(roll->operation->node->alloc, call);
    cake__operation_end_call(roll->operation);
}

static bool call_node(cake__roll_t *roll, uint16_t node_id, cake_slice_t request)
{
    const cake_call_options_t options = {.size = sizeof options, .timeout_ms = TIMEOUT_MS};
    cake_node_t *node = roll->operation->node;
    cake_channel_t *channel;
    roll_call_t *call = cake__malloc(node->alloc, sizeof *call);
    if (call == NULL)
        return false;
    *call = (roll_call_t){.roll = roll, .node_id = node_id};
    if (cake_node_channel(node, node_id, &channel) != 0 ||
        cake_channel_call_async(channel, CAKE__GROUPS_INSPECT_PATH, &request, 1, &options, on_reply, call,
                                &call->handle) != 0) {
        cake__free(node->alloc, call);
        return false;
    }
    cake__operation_begin_call(roll->operation);
    return true;
}

typedef struct {
    cake__roll_t *roll;
    const char *prefix;
} own_listing_t;

static void on_own_replica(const cake_group_state_t *replica, void *arg)
{
    const own_listing_t *listing = arg;
    if (strncmp(replica->name, listing->prefix, strlen(listing->prefix)) == 0)
        on_report(&(cake_groups_report_t){.node_id = listing->roll->operation->node->id, .replica = replica},
                  listing->roll);
}

/* A node behind a port mapping may be unable to reach its own public address, so the node does not call itself. */
void cake__roll_call(cake__roll_t *roll, cake__operation_t *operation, const char *prefix, cake_groups_report_fn fn)
{
    const cake_node_t *node = operation->node;
    cake__buf_t request = {.alloc = node->alloc};
    *roll = (cake__roll_t){.operation = operation, .fn = fn, .started_ns = cake__now_ns(node->env)};
    cake__groups_inspection_encode(prefix, &request);
    for (size_t i = 0; i < node->told_count; i++) {
        const cake_member_t *member = &node->told[i].member;
        cake_slice_t kinds;
        if (member->node_id != node->id && find_kinds(node, member, &kinds) &&
            (request.err != 0 || !call_node(roll, member->node_id, cake__buf_slice(&request))))
            roll->silent = member->node_id;
    }
    cake__buf_free(&request);
    if (operation->parts.groups != NULL &&
        cake_groups_list(operation->parts.groups, on_own_replica, &(own_listing_t){roll, prefix}) != 0)
        roll->silent = node->id;
}
