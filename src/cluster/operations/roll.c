/* roll.c: see roll.h. */
#include "cluster/operations/roll.h"

#include "group/peers.h"
#include "group/remote/remote.h"
#include "register/voters.h"

#define PAUSE_MS 250u

typedef struct {
    cake__list_t link;
    cake__roll_t *roll;
    cake_call_t *handle;
    uint16_t node_id;
    cake__roll_reply_fn fn;
    void *arg;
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

bool cake__roll_is_current(const cake__roll_t *roll)
{
    return roll->operation != NULL && roll->started_ns >= roll->operation->members_ns;
}

bool cake__roll_is_due(const cake__roll_t *roll, const cake__operation_t *operation)
{
    return roll->started_ns == 0 || cake__now_ns(operation->node->env) - roll->started_ns >= PAUSE_MS * CAKE_NS_PER_MS;
}

/* ---- Calls ------------------------------------------------------------------------------------------------------- */

static void on_reply(cake_reply_t *reply, void *arg)
{
    roll_call_t *call = arg;
    cake__operation_t *operation = call->roll->operation;
    call->fn(call->roll, call->node_id, reply, call->arg);
    cake_reply_free(reply);
    cake_call_free(call->handle);
    cake__list_remove(&call->link);
    cake__free(operation->node->alloc, call);
    cake__operation_end_call(operation);
}

int cake__roll_send(cake__roll_t *roll, uint16_t node_id, const char *path, uint64_t timeout_ms,
                    const cake__buf_t *request, cake__roll_reply_fn fn, void *arg)
{
    cake_node_t *node = roll->operation->node;
    roll_call_t *call = request->err == 0 ? cake__malloc(node->alloc, sizeof *call) : NULL;
    if (call == NULL)
        return CAKE_ENOMEM;
    *call = (roll_call_t){.roll = roll, .node_id = node_id, .fn = fn, .arg = arg};
    const int err =
        cake__node_ask(node, node_id, path, cake__buf_slice(request), timeout_ms, on_reply, call, &call->handle);
    if (err != 0) {
        cake__free(node->alloc, call);
        return err;
    }
    cake__list_init(&call->link);
    cake__list_push_back(&roll->calls, &call->link);
    cake__operation_begin_call(roll->operation);
    return 0;
}

void cake__roll_cancel(cake__roll_t *roll)
{
    cake__fanout_cancel(roll->fanout);
    CAKE_LIST_FOR_EACH(link, &roll->calls)
    {
        cake_call_cancel(CAKE_CONTAINER_OF(link, roll_call_t, link)->handle);
    }
}

/* ---- The roll call ----------------------------------------------------------------------------------------------- */

/* A server announces its groups before it opens them, which can take minutes. */
static bool hosts_groups(const cake__roll_t *roll, uint16_t node_id)
{
    return cake__node_publishes(roll->operation->node, node_id, CAKE_GROUPS_PUBLISHED);
}

/* The roll names the greatest ID, so that messages do not depend on the order of the replies. */
static void note_silence(cake__roll_t *roll, uint16_t node_id)
{
    roll->silent = (uint16_t)cake__max_u64(roll->silent, node_id);
}

static void on_report(const cake_groups_report_t *report, void *arg)
{
    const cake__roll_t *roll = arg;
    roll->operation->parts = cake__cluster_parts(roll->operation->node);
    if (report->replica == NULL)
        return;
    if (roll->is_for_recovery || (!report->replica->is_lost && roll->operation->parts.registers != NULL))
        roll->fn(report, roll->operation);
}

static bool is_asked(void *arg, uint16_t node_id)
{
    const cake__roll_t *roll = arg;
    return roll->is_for_recovery || hosts_groups(roll, node_id);
}

static int answer_locally(void *arg, cake_slice_t request, cake__buf_t *reply)
{
    const cake__roll_t *roll = arg;
    return cake__groups_answer_inspection(cake__cluster_parts(roll->operation->node).groups, request, reply);
}

static void on_answer(void *arg, const cake__fanout_answer_t *answer)
{
    cake__roll_t *roll = arg;
    const int err =
        answer->err != 0 ? answer->err : cake__groups_reports_decode(answer->node_id, answer->body, on_report, roll);
    if (err != 0 && (err != CAKE_EUNAVAILABLE || hosts_groups(roll, answer->node_id)))
        note_silence(roll, answer->node_id);
    if (err != CAKE_EUNAVAILABLE && answer->node_id == roll->operation->node->id)
        roll->err = err;
}

static void on_done(void *arg)
{
    cake__roll_t *roll = arg;
    roll->fanout = NULL;
    cake__operation_end_call(roll->operation);
}

static void start_roll(cake__roll_t *roll, cake__roll_t next, const char *prefix)
{
    static const cake__fanout_question_t question = {.path = CAKE__GROUPS_INSPECT_PATH,
                                                     .timeout_ms = CAKE__GROUPS_INSPECT_TIMEOUT_MS,
                                                     .is_asked = is_asked,
                                                     .answer_locally = answer_locally,
                                                     .on_answer = on_answer,
                                                     .on_done = on_done};
    cake_node_t *node = next.operation->node;
    cake__buf_t request = {.alloc = node->alloc};
    /* The running calls point into the roll, so no step may begin another roll call before they have ended. */
    CAKE_ASSERT(roll->fanout == NULL && (roll->operation == NULL || cake__list_is_empty(&roll->calls)));
    *roll = next;
    roll->started_ns = cake__now_ns(node->env);
    cake__list_init(&roll->calls);
    cake__groups_inspection_encode(prefix, &request);
    if (roll->is_for_recovery)
        cake__put_u8(&request, CAKE__INSPECTION_RECOVERY);
    roll->err = cake__fanout_start(node, &question, &request, roll, &roll->fanout);
    if (roll->err == 0)
        cake__operation_begin_call(roll->operation);
    else
        note_silence(roll, node->id);
    cake__buf_free(&request);
}

void cake__roll_call(cake__roll_t *roll, cake__operation_t *operation, const char *prefix, cake_groups_report_fn fn)
{
    start_roll(roll, (cake__roll_t){.operation = operation, .fn = fn}, prefix);
}

void cake__roll_call_for_recovery(cake__roll_t *roll, cake__operation_t *operation, cake_groups_report_fn fn)
{
    start_roll(roll, (cake__roll_t){.operation = operation, .fn = fn, .is_for_recovery = true}, "");
}
