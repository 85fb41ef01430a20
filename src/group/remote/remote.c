/* remote.c calls the methods of remote.h on other nodes. The calling node does not need open groups. */
#include "group/remote/remote.h"

#include "base/sort.h"

#define CANCEL_POLL_MS 100u
#define RETRY_PAUSE_MS 100u

typedef struct {
    cake_node_t *node;
    uint16_t target;
    const char *path;
    cake_slice_t request;
    uint64_t timeout_ms;
    const cake_groups_operation_t *operation; /* This may be NULL. */
    cake_timer_t cancel_poll;
    cake_call_t *handle;
    cake_gate_t gate;
    cake_reply_t *reply;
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

static bool hosts_groups(cake_node_t *node, uint16_t node_id)
{
    size_t len = 0;
    return cake_node_published(node, node_id, CAKE_GROUPS_PUBLISHED, NULL, &len) != CAKE_ENOTFOUND;
}

/* This function runs on the event loop thread, where a stopping node cannot close the channel concurrently. It returns
 * CAKE_EUNAVAILABLE if the target has not opened its groups. */
static int send_call(void *arg)
{
    remote_call_t *call = arg;
    if (!hosts_groups(call->node, call->target))
        return CAKE_EUNAVAILABLE;
    call->cancel_poll = CAKE_TIMER_INIT(poll_for_cancellation, call);
    const int err = cake__node_ask(call->node, call->target, call->path, call->request, call->timeout_ms, on_replied,
                                   call, &call->handle);
    if (err == 0 && call->operation != NULL && call->operation->is_canceled != NULL)
        cake__timer_arm_ms(call->node->env, &call->cancel_poll, CANCEL_POLL_MS);
    return err;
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
    cake_env_t *env = node->env;
    env->ops->gate_init(env, &call.gate);
    const int err = request->err != 0 ? request->err : cake__node_call(node, send_call, &call);
    if (err == 0)
        env->ops->gate_wait(env, &call.gate);
    env->ops->gate_destroy(env, &call.gate);
    cake_call_free(call.handle);
    *reply = call.reply;
    return err != 0 ? err : cake_reply_err(call.reply);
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

/* The event loop thread collects copies of the answers, because the reports must run on the calling thread. */
typedef struct {
    cake_node_t *node;
    cake__buf_t request;
    cake__fanout_answer_t *answers;
    size_t count;
    cake_gate_t gate;
} inspection_t;

static bool is_inspected(void *arg, uint16_t node_id)
{
    return hosts_groups(((inspection_t *)arg)->node, node_id);
}

static int inspect_locally(void *arg, cake_slice_t request, cake__buf_t *reply)
{
    const inspection_t *inspection = arg;
    return cake__groups_answer_inspection(cake__node_extension_arg(inspection->node, CAKE__GROUPS), request, reply);
}

static void keep_answer(void *arg, const cake__fanout_answer_t *answer)
{
    inspection_t *inspection = arg;
    cake__fanout_answer_t *kept = &inspection->answers[inspection->count++];
    *kept = (cake__fanout_answer_t){.node_id = answer->node_id, .err = answer->err};
    if (answer->body.len == 0)
        return;
    kept->body =
        cake__slice(cake__memdup(&inspection->node->env->alloc, answer->body.data, answer->body.len), answer->body.len);
    kept->err = kept->body.data == NULL ? CAKE_ENOMEM : 0;
}

static void end_inspection(void *arg)
{
    inspection_t *inspection = arg;
    inspection->node->env->ops->gate_open(inspection->node->env, &inspection->gate);
}

static int start_inspection(void *arg)
{
    static const cake__fanout_question_t question = {.path = CAKE__GROUPS_INSPECT_PATH,
                                                     .timeout_ms = CAKE__GROUPS_INSPECT_TIMEOUT_MS,
                                                     .is_asked = is_inspected,
                                                     .answer_locally = inspect_locally,
                                                     .on_answer = keep_answer,
                                                     .on_done = end_inspection};
    inspection_t *inspection = arg;
    cake_node_t *node = inspection->node;
    if (node->state >= CAKE__NODE_CLOSING)
        return CAKE_ECLOSED;
    inspection->answers = cake__calloc(&node->env->alloc, node->told_count + 1, sizeof *inspection->answers);
    return inspection->answers == NULL ? CAKE_ENOMEM
                                       : cake__fanout_start(node, &question, &inspection->request, inspection, NULL);
}

static int compare_answers(const void *a, const void *b)
{
    return ((const cake__fanout_answer_t *)a)->node_id - ((const cake__fanout_answer_t *)b)->node_id;
}

static void report_answer(const cake__fanout_answer_t *answer, cake_groups_report_fn fn, void *arg)
{
    const int err =
        answer->err != 0 ? answer->err : cake__groups_reports_decode(answer->node_id, answer->body, fn, arg);
    if (err != 0 && err != CAKE_EUNAVAILABLE)
        fn(&(cake_groups_report_t){.node_id = answer->node_id, .err = err}, arg);
}

int cake__groups_inspect_members(cake_node_t *node, const char *prefix, cake_groups_report_fn fn, void *arg)
{
    cake_env_t *env = node->env;
    inspection_t inspection = {.node = node, .request.alloc = &env->alloc};
    if (env->ops->on_loop(env))
        return CAKE_EDEADLK;
    cake__groups_inspection_encode(prefix, &inspection.request);
    env->ops->gate_init(env, &inspection.gate);
    const int err = cake__node_call(node, start_inspection, &inspection);
    if (err == 0) {
        env->ops->gate_wait(env, &inspection.gate);
        cake__sort(inspection.answers, inspection.count, sizeof *inspection.answers, compare_answers);
    }
    env->ops->gate_destroy(env, &inspection.gate);
    for (size_t i = 0; i < inspection.count; i++) {
        report_answer(&inspection.answers[i], fn, arg);
        cake__free(&env->alloc, (void *)(uintptr_t)inspection.answers[i].body.data);
    }
    cake__free(&env->alloc, inspection.answers);
    cake__buf_free(&inspection.request);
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
