/* fanout.c implements fanout.h. */
#include "node/fanout.h"

#include "rpc/addressee.h"

#include <stdio.h>

typedef struct {
    cake__fanout_t *fanout;
    cake_call_t *handle; /* This is NULL unless the call is running. */
    uint64_t generation;
    uint16_t node_id;
    int start_err; /* The call could not start because of this error, unless it is 0. */
} fanout_call_t;

struct cake__fanout {
    cake_node_t *node;
    const cake__fanout_question_t *question;
    void *arg;
    cake_slice_t request; /* The bytes follow the calls. */
    cake_post_t post;     /* This post delivers the answers that need no reply. */
    size_t running_count; /* This counts the running calls, and the post until it has run. */
    size_t call_count;
    fanout_call_t calls[];
};

int cake__node_ask(cake_node_t *node, uint16_t node_id, const char *path, cake_slice_t request, uint64_t timeout_ms,
                   cake_reply_fn done, void *arg, cake_call_t **call)
{
    char text[sizeof "65535"];
    (void)snprintf(text, sizeof text, "%u", node_id);
    const cake_header_t addressee = {CAKE__ADDRESSEE_HEADER, text};
    const cake_call_options_t options = {
        .size = sizeof options, .timeout_ms = timeout_ms, .headers = &addressee, .header_count = 1};
    cake_channel_t *channel;
    const int err = cake_node_channel(node, node_id, &channel);
    return err != 0 ? err : cake_channel_call_async(channel, path, &request, 1, &options, done, arg, call);
}

static void deliver(const fanout_call_t *call, int err, cake_slice_t body)
{
    const cake__fanout_answer_t answer = {call->node_id, call->generation, err, err == 0 ? body : cake__slice("", 0)};
    call->fanout->question->on_answer(call->fanout->arg, &answer);
}

static void answer_locally(cake__fanout_t *fanout)
{
    const cake_node_t *node = fanout->node;
    cake__buf_t reply = {.alloc = node->alloc};
    const int err = fanout->question->answer_locally(fanout->arg, fanout->request, &reply);
    deliver(&(fanout_call_t){.fanout = fanout, .generation = node->generation, .node_id = node->id},
            err != 0 ? err : reply.err, cake__buf_slice(&reply));
    cake__buf_free(&reply);
}

static void release(cake__fanout_t *fanout)
{
    cake_node_t *node = fanout->node;
    CAKE_ASSERT(fanout->running_count > 0);
    if (--fanout->running_count > 0)
        return;
    if (fanout->question->answer_locally != NULL && fanout->question->is_local_last)
        answer_locally(fanout);
    const cake_event_fn on_done = fanout->question->on_done;
    void *done_arg = fanout->arg;
    cake__free(node->alloc, fanout);
    on_done(done_arg);
    cake__node_closed(node);
}

static void on_posted(void *arg)
{
    cake__fanout_t *fanout = arg;
    if (fanout->question->answer_locally != NULL && !fanout->question->is_local_last)
        answer_locally(fanout);
    for (size_t i = 0; i < fanout->call_count; i++) {
        if (fanout->calls[i].start_err != 0)
            deliver(&fanout->calls[i], fanout->calls[i].start_err, cake__slice("", 0));
    }
    release(fanout);
}

static void on_reply(cake_reply_t *reply, void *arg)
{
    fanout_call_t *call = arg;
    CAKE_ASSERT(call->handle != NULL);
    cake_call_free(call->handle);
    call->handle = NULL;
    deliver(call, cake_reply_err(reply), cake_reply_body(reply));
    cake_reply_free(reply);
    release(call->fanout);
}

static void call_member(cake__fanout_t *fanout, const cake_member_t *member)
{
    fanout_call_t *call = &fanout->calls[fanout->call_count++];
    *call = (fanout_call_t){.fanout = fanout, .generation = member->generation, .node_id = member->node_id};
    call->start_err = cake__node_ask(fanout->node, member->node_id, fanout->question->path, fanout->request,
                                     fanout->question->timeout_ms, on_reply, call, &call->handle);
    fanout->running_count += call->start_err == 0;
}

int cake__fanout_start(cake_node_t *node, const cake__fanout_question_t *question, const cake__buf_t *request,
                       void *arg, cake__fanout_t **out)
{
    const size_t size = sizeof(cake__fanout_t) + node->told_count * sizeof(fanout_call_t);
    cake__fanout_t *fanout = request->err == 0 ? cake__malloc(node->alloc, size + request->len) : NULL;
    if (fanout == NULL)
        return CAKE_ENOMEM;
    uint8_t *copy = (uint8_t *)fanout + size;
    if (request->len > 0)
        memcpy(copy, request->data, request->len);
    *fanout = (cake__fanout_t){.node = node,
                               .question = question,
                               .arg = arg,
                               .request = cake__slice(copy, request->len),
                               .post = {.fn = on_posted, .arg = fanout},
                               .running_count = 1};
    cake__node_closing(node); /* The node must outlive the callbacks. */
    for (size_t i = 0; i < node->told_count; i++) {
        const cake_member_t *member = &node->told[i].member;
        if (member->node_id != node->id && cake__member_is_live(member) &&
            (question->is_asked == NULL || question->is_asked(arg, member->node_id)))
            call_member(fanout, member);
    }
    node->env->ops->post(node->env, &fanout->post);
    if (out != NULL)
        *out = fanout;
    return 0;
}

void cake__fanout_cancel(cake__fanout_t *fanout)
{
    for (size_t i = 0; fanout != NULL && i < fanout->call_count; i++) {
        if (fanout->calls[i].handle != NULL)
            cake_call_cancel(fanout->calls[i].handle);
    }
}
