/* rpc.c: see rpc.h. It is compiled as a part of the module that generate.py makes.
 *
 * Only the node's loop thread uses the calls and services here, so they have no locks. */
#include <datacake/datacake.h>
#include <datacake/instance.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

/* The headers have no include guards because cffi reads them, and generate.py joins the C files into one. */
#ifndef HAVE_GLUE_H
#include "glue.h"
#endif
#ifndef HAVE_INBOX_H
#include "inbox.h"
#endif
#include "rpc.h"

#define RPC_BUCKETS     1024u
#define RPC_QUEUE_MAX   4096u               /* Calls that wait in one inbox. More calls fail with CAKE_EBUSY. */
#define RPC_SWEEP_MS    20u                 /* The interval at which incoming calls are checked for cancellation. */
#define RPC_INCOMING_ID (UINT64_C(1) << 62) /* IDs of incoming calls start here. Python chooses the lower IDs. */

typedef struct rpc_service rpc_service_t;

typedef struct {
    cake_post_t post;
    rpc_t *rpc;
    inbox_t *inbox;
    inbox_event_t *event; /* The event is allocated in advance, so that completion cannot fail. */
    rpc_service_t *service;
    rpc_verb_t verb;
    uint64_t id, target;
    int64_t number;
    size_t len;
    char data[]; /* A zero byte follows the data. */
} rpc_op_t;

struct rpc_service {
    rpc_service_t *next;
    rpc_t *rpc;
    rpc_op_t *removal;    /* The RPC_REMOVE that waits for running calls, or NULL. */
    uint64_t deadline_ns; /* Calls that still run at this time are canceled. */
    char name[CAKE_RPC_NAME_MAX + 1];
    size_t count;
    rpc_method_t methods[];
};

/* An incoming or outgoing call. */
typedef struct rpc_call {
    struct rpc_call *next; /* The next call in the same bucket. */
    rpc_t *rpc;
    uint64_t id;
    cake_call_t *outgoing;     /* NULL for an incoming call, and after an outgoing call has finished. */
    cake_rpc_call_t *incoming; /* NULL for an outgoing call. */
    rpc_service_t *service;    /* The service of an incoming call. */
    inbox_t *handler;          /* The inbox of an incoming call's method. The service holds the reference. */
    rpc_op_t *reader;          /* The RPC_CALL or RPC_READ that waits for data. */
    rpc_op_t *writer;          /* The RPC_WRITE that waits for room. */
    char *received;            /* Bytes of a stream that Python has not read. Flow control limits them to 4 MiB. */
    size_t len, capacity;
    bool is_ended;   /* No more bytes will be received. */
    bool is_dropped; /* Python has abandoned this outgoing call. */
    int err;         /* The reason why the stream has ended. */
    char *message;   /* The text for err, or NULL. */
} rpc_call_t;

struct rpc {
    gate_t *gate;
    cake_node_t **node;
    cake_env_t *env;
    int process;
    uint64_t last_id;
    size_t incoming_count;
    rpc_service_t *services;
    cake_timer_t sweep;
    cake_deferred_t wakeup;
    inbox_t *to_wake; /* This inbox is woken at the end of the loop's step, when it has all events of the step. */
    rpc_call_t *calls[RPC_BUCKETS];
};

static const cake_slice_t RPC_NO_DATA = {NULL, 0};

/* ---- events ------------------------------------------------------------------------------------------------------ */

static void rpc_wake(void *arg)
{
    rpc_t *rpc = arg;
    if (rpc->to_wake != NULL)
        inbox_wake(rpc->to_wake);
    inbox_release(rpc->to_wake);
    rpc->to_wake = NULL;
}

static void rpc_emit(rpc_t *rpc, inbox_t *inbox, inbox_event_t *event)
{
    if (!inbox_push(inbox, event))
        return;
    rpc_wake(rpc);
    if (gate_is_open(rpc->gate)) {
        rpc->to_wake = inbox_retain(inbox);
        rpc->env->ops->defer(rpc->env, &rpc->wakeup);
    } else {
        inbox_wake(inbox); /* The loop may be in its last step. */
    }
}

static void rpc_op_free(rpc_op_t *op)
{
    inbox_release(op->inbox);
    free(op->event);
    free(op);
}

/* Reports the result and frees the operation, which may be NULL. */
static void rpc_op_complete(rpc_op_t *op, int err, cake_slice_t data)
{
    if (op == NULL)
        return;
    if (op->inbox != NULL) {
        inbox_event_t *event = data.len > 0 ? inbox_event_new(op->id, err, data) : NULL;
        if (event == NULL) {
            event = op->event;
            op->event = NULL;
            event->header.number = err == 0 && data.len > 0 ? CAKE_ENOMEM : err;
        }
        rpc_emit(op->rpc, op->inbox, event);
    }
    rpc_op_free(op);
}

/* ---- the table of calls ------------------------------------------------------------------------------------------ */

static rpc_call_t **rpc_call_link(rpc_t *rpc, uint64_t id)
{
    rpc_call_t **link = &rpc->calls[id % RPC_BUCKETS];
    while (*link != NULL && (*link)->id != id)
        link = &(*link)->next;
    return link;
}

static rpc_call_t *rpc_call_new(rpc_t *rpc, uint64_t id)
{
    rpc_call_t *call = malloc(sizeof *call);
    if (call == NULL)
        return NULL;
    *call = (rpc_call_t){.next = rpc->calls[id % RPC_BUCKETS], .rpc = rpc, .id = id};
    rpc->calls[id % RPC_BUCKETS] = call;
    return call;
}

static void rpc_call_free(rpc_call_t *call)
{
    *rpc_call_link(call->rpc, call->id) = call->next;
    rpc_op_complete(call->reader, CAKE_ECANCELED, RPC_NO_DATA);
    rpc_op_complete(call->writer, CAKE_ECANCELED, RPC_NO_DATA);
    free(call->received);
    free(call->message);
    free(call);
}

/* ---- streams, in both directions --------------------------------------------------------------------------------- */

/* The sender gets new credit only when Python reads, which is what slows down a fast sender. */
static void rpc_stream_read(rpc_call_t *call)
{
    if (call->reader == NULL || (call->len == 0 && !call->is_ended))
        return;
    if (call->len == 0) {
        rpc_op_complete(call->reader, call->err, call->message != NULL ? cake_slice_str(call->message) : RPC_NO_DATA);
    } else {
        rpc_op_complete(call->reader, 0, (cake_slice_t){call->received, call->len});
        if (call->incoming != NULL)
            cake_rpc_consume(call->incoming, call->len);
        else if (call->outgoing != NULL)
            cake_call_consume(call->outgoing, call->len);
    }
    call->reader = NULL;
    call->len = 0;
}

static void rpc_stream_write(void *arg)
{
    rpc_call_t *call = arg;
    rpc_op_t *op = call->writer;
    if (op == NULL)
        return;
    const int err = call->incoming != NULL   ? cake_rpc_write(call->incoming, op->data, op->len)
                    : call->outgoing != NULL ? cake_call_write(call->outgoing, op->data, op->len)
                                             : CAKE_ECLOSED;
    if (err == CAKE_EBUSY)
        return;
    call->writer = NULL;
    rpc_op_complete(op, err == CAKE_ECLOSED ? CAKE_ECANCELED : err, RPC_NO_DATA);
}

static void rpc_stream_end(void *arg, int err)
{
    rpc_call_t *call = arg;
    if (!call->is_ended)
        call->err = err;
    call->is_ended = true;
    rpc_stream_read(call);
    rpc_stream_write(call);
}

static void rpc_stream_receive(void *arg, cake_slice_t data)
{
    rpc_call_t *call = arg;
    if (call->is_ended || data.len == 0)
        return;
    if (call->len + data.len > call->capacity) {
        char *grown = realloc(call->received, 2 * call->len + data.len);
        if (grown == NULL) {
            rpc_stream_end(call, CAKE_ENOMEM);
            return;
        }
        call->received = grown;
        call->capacity = 2 * call->len + data.len;
    }
    memcpy(call->received + call->len, data.data, data.len);
    call->len += data.len;
    rpc_stream_read(call);
}

static const cake_stream_events_t RPC_STREAM_EVENTS = {rpc_stream_receive, rpc_stream_end, rpc_stream_write};

/* ---- outgoing calls ---------------------------------------------------------------------------------------------- */

static void rpc_outgoing_done(cake_reply_t *reply, void *arg)
{
    rpc_call_t *call = arg;
    const int err = cake_reply_err(reply);
    cake_call_free(call->outgoing);
    call->outgoing = NULL;
    if (call->reader != NULL && call->reader->verb == RPC_CALL) {
        rpc_op_complete(call->reader, err,
                        err != 0 ? cake_slice_str(cake_reply_message(reply)) : cake_reply_body(reply));
        call->reader = NULL;
        call->is_dropped = true;
    } else {
        call->message = err != 0 ? strdup(cake_reply_message(reply)) : NULL;
        rpc_stream_end(call, err);
    }
    cake_reply_free(reply);
    if (call->is_dropped)
        rpc_call_free(call);
}

static void rpc_outgoing_start(rpc_op_t *op)
{
    cake_call_options_t options = CAKE_CALL_OPTIONS_INIT;
    cake_channel_t *channel = NULL;
    options.timeout_ms = op->number > 0 ? (uint64_t)op->number : CAKE_NO_TIMEOUT;
    rpc_call_t *call = rpc_call_new(op->rpc, op->id);
    int err = call == NULL ? CAKE_ENOMEM : cake_node_channel(*op->rpc->node, (uint16_t)op->target, &channel);
    if (err == 0 && op->verb == RPC_OPEN) {
        err = cake_channel_stream(channel, op->data, &options, &RPC_STREAM_EVENTS, rpc_outgoing_done, call,
                                  &call->outgoing);
    } else if (err == 0) {
        const size_t path_size = strlen(op->data) + 1;
        const cake_slice_t request = {op->data + path_size, op->len - path_size};
        err =
            cake_channel_call_async(channel, op->data, &request, 1, &options, rpc_outgoing_done, call, &call->outgoing);
        if (err == 0) {
            call->reader = op;
            return;
        }
    }
    if (err != 0 && call != NULL)
        rpc_call_free(call);
    rpc_op_complete(op, err, err == CAKE_ENOTFOUND ? cake_slice_str("no member has this node ID") : RPC_NO_DATA);
}

static void rpc_outgoing_drop(rpc_call_t *call)
{
    call->is_dropped = true;
    if (call->outgoing != NULL)
        cake_call_cancel(call->outgoing);
    else
        rpc_call_free(call);
}

/* ---- incoming calls ---------------------------------------------------------------------------------------------- */

static void rpc_incoming_respond(rpc_call_t *call, int err, const char *data, size_t len)
{
    cake_rpc_call_t *incoming = call->incoming;
    call->rpc->incoming_count--;
    rpc_call_free(call);
    if (err != 0)
        (void)cake_rpc_fail(incoming, err, data);
    else
        (void)cake_rpc_reply(incoming, data, len);
}

/* Fails a call without waiting for its handler. A handler that has not started never runs. */
static void rpc_incoming_abort(rpc_call_t *call, int err, const char *message)
{
    if (!inbox_withdraw(call->handler, call->id) && inbox_fd(call->handler) >= 0) {
        inbox_event_t *event = inbox_event_new(call->id, CAKE_ECANCELED, RPC_NO_DATA);
        if (event != NULL)
            rpc_emit(call->rpc, call->handler, event);
    }
    rpc_incoming_respond(call, err, message, 0);
}

static void rpc_sweep_later(rpc_t *rpc)
{
    if (rpc->incoming_count > 0 && !rpc->sweep.is_armed)
        rpc->env->ops->timer_arm(rpc->env, &rpc->sweep,
                                 rpc->env->ops->now_ns(rpc->env) + RPC_SWEEP_MS * CAKE_NS_PER_MS);
}

/* The library has no callback for a canceled call, so a timer looks for such calls. The timer also ends the calls of a
 * closing node or a removed service. Neither of those has to wait for a Python handler, which may never return. */
static void rpc_sweep(void *arg)
{
    rpc_t *rpc = arg;
    const uint64_t now_ns = rpc->env->ops->now_ns(rpc->env);
    const bool is_closing = !gate_is_open(rpc->gate);
    for (size_t i = 0; i < RPC_BUCKETS; i++) {
        for (rpc_call_t *call = rpc->calls[i], *next; call != NULL; call = next) {
            next = call->next;
            if (call->incoming == NULL)
                continue;
            if (is_closing)
                rpc_incoming_abort(call, CAKE_ECONNECTION, "the node was closed during the call");
            else if (now_ns >= call->service->deadline_ns)
                rpc_incoming_abort(call, CAKE_ECANCELED, "the service was removed during the call");
            else if (cake_rpc_is_canceled(call->incoming))
                rpc_incoming_abort(call, CAKE_ECANCELED, NULL);
        }
    }
    rpc_sweep_later(rpc);
}

/* Converts a deadline to the clock of Python's time.monotonic_ns(). */
static uint64_t rpc_monotonic_deadline(cake_env_t *env, uint64_t deadline_ns)
{
    struct timespec now;
    if (deadline_ns == CAKE_NEVER || clock_gettime(CLOCK_MONOTONIC, &now) != 0)
        return 0;
    return (uint64_t)now.tv_sec * 1000000000 + (uint64_t)now.tv_nsec + deadline_ns - env->ops->now_ns(env);
}

static void rpc_incoming_start(cake_rpc_call_t *incoming, rpc_service_t *service, int index)
{
    rpc_t *rpc = service->rpc;
    const rpc_method_t *method = &service->methods[index];
    if (inbox_count(method->inbox) >= RPC_QUEUE_MAX) {
        (void)cake_rpc_fail(incoming, CAKE_EBUSY, "too many calls are waiting for the service's handlers");
        return;
    }
    inbox_event_t *event = inbox_event_new(++rpc->last_id, index, cake_rpc_body(incoming));
    rpc_call_t *call = event != NULL ? rpc_call_new(rpc, rpc->last_id) : NULL;
    if (call == NULL) {
        free(event);
        (void)cake_rpc_fail(incoming, CAKE_ENOMEM, NULL);
        return;
    }
    call->incoming = incoming;
    call->service = service;
    call->handler = method->inbox;
    if (method->is_stream)
        cake_rpc_stream(incoming, &RPC_STREAM_EVENTS, call);
    event->header.deadline_ns = rpc_monotonic_deadline(rpc->env, cake_rpc_deadline_ns(incoming));
    rpc->incoming_count++;
    rpc_emit(rpc, method->inbox, event);
    rpc_sweep_later(rpc);
}

/* The library does not tell a handler which method was called, so each method index has its own handler. The index is
 * spelled as an octal literal. */
/* clang-format off */
#define RPC_EACH_8(X, n)  X(n##0) X(n##1) X(n##2) X(n##3) X(n##4) X(n##5) X(n##6) X(n##7)
#define RPC_EACH_64(X, n) RPC_EACH_8(X, n##0) RPC_EACH_8(X, n##1) RPC_EACH_8(X, n##2) RPC_EACH_8(X, n##3) \
                          RPC_EACH_8(X, n##4) RPC_EACH_8(X, n##5) RPC_EACH_8(X, n##6) RPC_EACH_8(X, n##7)
#define RPC_EACH_INDEX(X) RPC_EACH_64(X, 00) RPC_EACH_64(X, 01)
#define RPC_DEFINE(n) \
    static void rpc_handler_##n(cake_rpc_call_t *call, void *arg) { rpc_incoming_start(call, arg, n); }
#define RPC_LIST(n)   rpc_handler_##n,
RPC_EACH_INDEX(RPC_DEFINE)
static const cake_rpc_handler_fn RPC_HANDLERS[RPC_METHODS_MAX] = {RPC_EACH_INDEX(RPC_LIST)};
/* clang-format on */

/* ---- services ---------------------------------------------------------------------------------------------------- */

static void rpc_service_free(rpc_service_t *service)
{
    for (size_t i = 0; i < service->count; i++) {
        inbox_close(service->methods[i].inbox);
        inbox_release(service->methods[i].inbox);
    }
    free(service);
}

static void rpc_service_removed(void *arg)
{
    rpc_service_t *service = arg;
    rpc_t *rpc = service->rpc;
    rpc_service_t **link = &rpc->services;
    while (*link != service)
        link = &(*link)->next;
    *link = service->next;
    if (rpc->services == NULL)
        rpc->env->ops->timer_cancel(rpc->env, &rpc->sweep);
    rpc_op_complete(service->removal, 0, RPC_NO_DATA);
    rpc_service_free(service);
}

static void rpc_service_add(rpc_op_t *op)
{
    rpc_service_t *service = op->service;
    cake_rpc_method_t methods[RPC_METHODS_MAX];
    for (size_t i = 0; i < service->count; i++)
        methods[i] = (cake_rpc_method_t){service->methods[i].name, RPC_HANDLERS[i],
                                         service->methods[i].is_stream ? CAKE_RPC_STREAM : 0};
    const cake_rpc_service_t definition = {op->data, methods, service->count, service, rpc_service_removed};
    const int err = cake_node_add_service(*op->rpc->node, &definition);
    if (err == 0) {
        service->next = op->rpc->services;
        op->rpc->services = service;
    } else {
        rpc_service_free(service);
    }
    rpc_op_complete(op, err, RPC_NO_DATA);
}

/* Only services of Python can be removed, and not those that the library itself has added to the node. */
static void rpc_service_remove(rpc_op_t *op)
{
    rpc_t *rpc = op->rpc;
    rpc_service_t *service = rpc->services;
    while (service != NULL && (service->removal != NULL || strcmp(service->name, op->data) != 0))
        service = service->next;
    if (service == NULL) {
        rpc_op_complete(op, CAKE_ENOTFOUND, RPC_NO_DATA);
        return;
    }
    char name[sizeof service->name]; /* The removal may free the service and the operation before it returns. */
    memcpy(name, service->name, sizeof name);
    service->removal = op;
    service->deadline_ns = rpc->env->ops->now_ns(rpc->env) + (uint64_t)op->number * CAKE_NS_PER_MS;
    (void)cake_node_remove_service(*rpc->node, name); /* Fails only if the node stops, which removes the service too. */
}

/* ---- operations -------------------------------------------------------------------------------------------------- */

static void rpc_op_run_on_call(rpc_op_t *op, rpc_call_t *call)
{
    int err = 0;
    if (op->verb == RPC_READ && call->reader == NULL) {
        call->reader = op;
        rpc_stream_read(call);
        return;
    }
    if (op->verb == RPC_WRITE && call->writer == NULL) {
        call->writer = op;
        rpc_stream_write(call);
        return;
    }
    if (op->verb == RPC_RESPOND)
        rpc_incoming_respond(call, (int)op->number, op->data, op->len);
    else if (op->verb == RPC_DROP)
        rpc_outgoing_drop(call);
    else if (op->verb == RPC_FINISH)
        err = call->outgoing != NULL ? cake_call_finish(call->outgoing) : 0;
    else if (op->verb == RPC_PROBE)
        err = cake_rpc_is_canceled(call->incoming) ? CAKE_ECANCELED : 0;
    else
        err = CAKE_EBUSY; /* Another read or write is waiting. */
    rpc_op_complete(op, err, RPC_NO_DATA);
}

static void rpc_op_run(void *arg)
{
    rpc_op_t *op = arg;
    rpc_call_t *call = NULL;
    op->rpc->env = cake_node_env(*op->rpc->node);
    if (op->verb == RPC_CALL || op->verb == RPC_OPEN)
        rpc_outgoing_start(op);
    else if (op->verb == RPC_ADD)
        rpc_service_add(op);
    else if (op->verb == RPC_REMOVE)
        rpc_service_remove(op);
    else if ((call = *rpc_call_link(op->rpc, op->target)) != NULL)
        rpc_op_run_on_call(op, call);
    else
        rpc_op_complete(op, CAKE_ECANCELED, RPC_NO_DATA);
}

/* Posts run in order, and the node stops only after its gate is shut. So every posted operation runs. */
static int rpc_op_post(const rpc_op_t *fields, const char *data)
{
    rpc_t *rpc = fields->rpc;
    if (!gate_enter(rpc->gate))
        return CAKE_ECLOSED;
    rpc_op_t *op = malloc(sizeof *op + fields->len + 1);
    inbox_event_t *event = fields->inbox != NULL ? inbox_event_new(fields->id, 0, RPC_NO_DATA) : NULL;
    const int err = *rpc->node == NULL                                       ? CAKE_ECLOSED
                    : op == NULL || (fields->inbox != NULL && event == NULL) ? CAKE_ENOMEM
                                                                             : 0;
    if (err == 0) {
        cake_env_t *env = cake_node_env(*rpc->node);
        *op = *fields;
        op->post = (cake_post_t){.fn = rpc_op_run, .arg = op};
        op->event = event;
        inbox_retain(op->inbox);
        memcpy(op->data, data, op->len);
        op->data[op->len] = '\0';
        env->ops->post(env, &op->post);
    } else {
        free(event);
        free(op);
    }
    gate_count(rpc->gate, -1);
    return err;
}

int rpc_submit(rpc_t *rpc, inbox_t *inbox, uint64_t id, int verb, uint64_t target, int64_t number, const char *data,
               size_t len)
{
    const rpc_op_t fields = {
        .rpc = rpc, .inbox = inbox, .verb = (rpc_verb_t)verb, .id = id, .target = target, .number = number, .len = len};
    return rpc_op_post(&fields, data);
}

int rpc_add_service(rpc_t *rpc, inbox_t *inbox, uint64_t id, const char *name, const rpc_method_t *methods,
                    size_t count)
{
    rpc_service_t *service = malloc(sizeof *service + count * sizeof *methods);
    if (service == NULL)
        return CAKE_ENOMEM;
    *service = (rpc_service_t){.rpc = rpc, .deadline_ns = CAKE_NEVER, .count = count};
    (void)snprintf(service->name, sizeof service->name, "%s", name);
    for (size_t i = 0; i < count; i++) {
        service->methods[i] = methods[i];
        inbox_retain(methods[i].inbox);
    }
    const rpc_op_t fields = {
        .rpc = rpc, .inbox = inbox, .service = service, .verb = RPC_ADD, .id = id, .len = strlen(name)};
    const int err = rpc_op_post(&fields, name);
    if (err != 0)
        rpc_service_free(service);
    return err;
}

rpc_t *rpc_new(gate_t *gate, cake_node_t **node)
{
    rpc_t *rpc = malloc(sizeof *rpc);
    if (rpc != NULL)
        *rpc = (rpc_t){.gate = gate,
                       .node = node,
                       .process = getpid(),
                       .last_id = RPC_INCOMING_ID,
                       .sweep = CAKE_TIMER_INIT(rpc_sweep, rpc),
                       .wakeup = CAKE_DEFERRED_INIT(rpc_wake, rpc)};
    return rpc;
}

/* Only finished streams that Python has not dropped can be left. A fork may have copied the table during a change. */
void rpc_free(rpc_t *rpc)
{
    for (size_t i = 0; i < RPC_BUCKETS && rpc->process == getpid(); i++)
        for (rpc_call_t *call = rpc->calls[i], *next; call != NULL; call = next) {
            next = call->next;
            rpc_call_free(call);
        }
    free(rpc);
}
