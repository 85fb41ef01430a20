/* remote.c calls the methods of remote.h on other nodes. The calling node does not need open groups. */
#include "group/remote.h"

#define CANCEL_POLL_MS 100u
#define RETRY_PAUSE_MS 100u

typedef struct {
    cake_node_t *node;
    uint16_t target;
    const char *path;
    cake_slice_t request;
    uint64_t timeout_ms;
    const cake_groups_operation_t *operation; /* This is NULL for an inspection. */
    cake_timer_t cancel_poll;
    cake_call_t *handle;
    cake_gate_t gate;
    cake_reply_t *reply;
    int err; /* If this is not 0, the call has not started. */
} remote_call_t;

static void on_replied(cake_reply_t *reply, void *arg)
{
    remote_call_t *call = arg;
    call->reply = reply;
    call->node->env->ops->timer_cancel(call->node->env, &call->cancel_poll);
    call->node->env->ops->gate_open(call->node->env, &call->gate);
}

static void poll_for_cancellation(void *arg)
{
    remote_call_t *call = arg;
    if (call->operation->is_canceled(call->operation->arg))
        cake_call_cancel(call->handle);
    else
        cake__timer_arm_ms(call->node->env, &call->cancel_poll, CANCEL_POLL_MS);
}

/* This function runs on the event loop thread, where a stopping node cannot close the channel concurrently. It returns
 * CAKE_EUNAVAILABLE if the target has not opened its groups. */
static int send_call(void *arg)
{
    remote_call_t *call = arg;
    const cake_call_options_t options = {.size = sizeof options, .timeout_ms = call->timeout_ms};
    cake_channel_t *channel;
    char kinds[1];
    size_t len = sizeof kinds;
    if (cake_node_published(call->node, call->target, CAKE_GROUPS_PUBLISHED, kinds, &len) == CAKE_ENOTFOUND)
        return CAKE_EUNAVAILABLE;
    int err = cake_node_channel(call->node, call->target, &channel);
    if (err != 0)
        return err;
    call->cancel_poll = CAKE_TIMER_INIT(poll_for_cancellation, call);
    err = cake_channel_call_async(channel, call->path, &call->request, 1, &options, on_replied, call, &call->handle);
    if (err == 0 && call->operation != NULL && call->operation->is_canceled != NULL)
        cake__timer_arm_ms(call->node->env, &call->cancel_poll, CANCEL_POLL_MS);
    return err;
}

static void start_call(remote_call_t *call)
{
    call->node->env->ops->gate_init(call->node->env, &call->gate);
    call->err = cake__node_call(call->node, send_call, call);
}

/* The caller frees call->reply. */
static int await_call(remote_call_t *call)
{
    cake_env_t *env = call->node->env;
    if (call->err == 0)
        env->ops->gate_wait(env, &call->gate);
    env->ops->gate_destroy(env, &call->gate);
    cake_call_free(call->handle);
    return call->err != 0 ? call->err : cake_reply_err(call->reply);
}

int cake__groups_call(cake_node_t *node, uint16_t target, const char *path, const cake__buf_t *request,
                      uint64_t timeout_ms, const cake_groups_operation_t *operation, cake_reply_t **reply)
{
    remote_call_t call = {.node = node,
                          .target = target,
                          .path = path,
                          .request = cake__buf_slice(request),
                          .timeout_ms = timeout_ms,
                          .operation = operation};
    int err = request->err;
    if (err == 0) {
        start_call(&call);
        err = await_call(&call);
    }
    *reply = call.reply;
    return err;
}

int cake__groups_call_operate(cake_node_t *node, uint16_t target, const cake_groups_operation_t *operation, int *result)
{
    cake__buf_t request = {.alloc = &node->env->alloc};
    cake_reply_t *reply;
    cake__groups_operation_encode(operation, &request);
    int err = cake__groups_call(node, target, CAKE__GROUPS_OPERATE_PATH, &request,
                                cake__groups_action_timeout_ms(operation->action), operation, &reply);
    if (err == 0)
        err = cake__groups_result_decode(cake_reply_body(reply), result);
    cake_reply_free(reply);
    cake__buf_free(&request);
    return err;
}

/* ---- Pausing ----------------------------------------------------------------------------------------------------- */

typedef struct {
    const cake_groups_operation_t *operation;
    cake_env_t *env;
    uint64_t delay_ms;
    cake_timer_t timer;
    cake_gate_t gate;
} pause_t;

static void end_pause(void *arg)
{
    pause_t *pause = arg;
    pause->env->ops->gate_open(pause->env, &pause->gate);
}

static int start_pause(void *arg)
{
    pause_t *pause = arg;
    if (pause->operation->is_canceled != NULL && pause->operation->is_canceled(pause->operation->arg))
        return CAKE_ECANCELED;
    cake__timer_arm_ms(pause->env, &pause->timer, pause->delay_ms);
    return 0;
}

int cake__groups_pause(cake_node_t *node, const cake_groups_operation_t *operation, uint64_t deadline_ns)
{
    return cake__groups_pause_ms(node, operation, deadline_ns, RETRY_PAUSE_MS);
}

int cake__groups_pause_ms(cake_node_t *node, const cake_groups_operation_t *operation, uint64_t deadline_ns,
                          uint64_t delay_ms)
{
    cake_env_t *env = node->env;
    if (cake__now_ns(env) >= deadline_ns)
        return CAKE_ETIMEDOUT;
    pause_t pause = {operation, env, delay_ms, .timer = CAKE_TIMER_INIT(end_pause, &pause)};
    env->ops->gate_init(env, &pause.gate);
    const int err = cake__node_call(node, start_pause, &pause);
    if (err == 0)
        env->ops->gate_wait(env, &pause.gate);
    env->ops->gate_destroy(env, &pause.gate);
    return err;
}

/* ---- Inspecting -------------------------------------------------------------------------------------------------- */

static void finish_inspection(remote_call_t *call, cake_groups_report_fn fn, void *arg)
{
    int err = await_call(call);
    if (err == 0)
        err = cake__groups_reports_decode(call->target, cake_reply_body(call->reply), fn, arg);
    if (err != 0 && err != CAKE_EUNAVAILABLE)
        fn(&(cake_groups_report_t){.node_id = call->target, .err = err}, arg);
    cake_reply_free(call->reply);
}

/* All calls start before the first wait, so the timeouts of silent nodes run concurrently. */
int cake__groups_inspect_members(cake_node_t *node, const char *prefix, cake_groups_report_fn fn, void *arg)
{
    cake__buf_t request = {.alloc = &node->env->alloc};
    cake_member_t *members;
    size_t count, started = 0;
    int err = node->env->ops->on_loop(node->env) ? CAKE_EDEADLK : cake_node_members(node, &members, &count);
    if (err != 0)
        return err;
    remote_call_t *calls = cake__calloc(&node->env->alloc, count, sizeof *calls);
    cake__groups_inspection_encode(prefix, &request);
    err = calls == NULL ? CAKE_ENOMEM : request.err;
    for (size_t i = 0; err == 0 && i < count; i++) {
        if (members[i].status == CAKE_DEAD || members[i].status == CAKE_LEFT)
            continue;
        calls[started] = (remote_call_t){.node = node,
                                         .target = members[i].node_id,
                                         .path = CAKE__GROUPS_INSPECT_PATH,
                                         .request = cake__buf_slice(&request),
                                         .timeout_ms = CAKE__GROUPS_INSPECT_TIMEOUT_MS};
        start_call(&calls[started++]);
    }
    for (size_t i = 0; i < started; i++)
        finish_inspection(&calls[i], fn, arg);
    cake__free(&node->env->alloc, calls);
    cake__buf_free(&request);
    cake_members_free(members);
    return err;
}

static int hold_and_inspect(cake_node_t *node, const char *prefix, cake_groups_report_fn fn, void *arg)
{
    int err = fn == NULL ? CAKE_EINVAL : cake__node_hold(node);
    if (err != 0)
        return err;
    err = cake__groups_inspect_members(node, prefix, fn, arg);
    cake__node_release(node);
    return err;
}

int cake_groups_inspect(cake_node_t *node, const char *prefix, cake_groups_report_fn fn, void *arg)
{
    if (prefix == NULL)
        prefix = "";
    if (*prefix != 0 && !cake__is_name(cake__slice_str(prefix), CAKE_GROUP_NAME_MAX))
        return CAKE_EINVAL;
    return hold_and_inspect(node, prefix, fn, arg);
}

int cake_groups_inspect_stats(cake_node_t *node, cake_groups_report_fn fn, void *arg)
{
    return hold_and_inspect(node, NULL, fn, arg);
}
