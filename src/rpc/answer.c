/* answer.c: the calls that a server is answering, from the first header to the last byte of the reply. */
#include "rpc/addressee.h"
#include "rpc/server.h"

#include <stdio.h>

#define NS_MAX_TIMEOUT_MS (UINT64_MAX / CAKE_NS_PER_MS / 4)
#define REFUSE_FACTOR     4u /* no new calls while this many times max_output_bytes wait to be sent */
#define LONG_PART         2u /* one reply counts for no more than this part of max_output_bytes then */

static cake_rpc_call_t *call_of(cake__h2_stream_t *stream)
{
    return CAKE_CONTAINER_OF(stream, cake_rpc_call_t, stream);
}

/* For replies. The slab is for the loop thread only; replies of other threads come from the heap. */
static const cake_alloc_t *alloc_of(const cake_rpc_call_t *call)
{
    cake_env_t *env = call->server->env;
    return env->ops->on_loop(env) ? &call->server->kind.slab.alloc : &env->alloc;
}

/* ---- create and destroy ---- */

static cake__h2_stream_t *on_begin(void *arg)
{
    cake__conn_t *conn = arg;
    cake_rpc_server_t *server = cake__server_of(conn);
    const cake_rpc_limits_t *limits = &server->kind.limits;
    if (server->is_closing || conn->crowd_bytes > REFUSE_FACTOR * limits->max_output_bytes ||
        conn->alive - conn->calls >= (uint64_t)CAKE__LEFT_FACTOR * limits->max_streams)
        return NULL;
    cake_rpc_call_t *call = cake__malloc(&server->kind.slab.alloc, sizeof *call);
    if (call == NULL)
        return NULL;
    memset(call, 0, offsetof(cake_rpc_call_t, peer));
    call->server = server;
    call->conn = call->from = conn;
    call->peer = conn->peer;
    call->deadline_ns = CAKE_NEVER;
    atomic_init(&call->is_canceled, false);
    cake__buf_init(&call->headers.buf, &server->kind.slab.alloc);
    cake__buf_init(&call->reply_headers.buf, &server->env->alloc);
    cake__gather_init(&call->in, &server->kind.slab.alloc, limits->max_body_bytes);
    call->reply_headers.buf.max = limits->max_header_bytes / 2;
    conn->calls++;
    conn->alive++;
    server->calls++;
    return &call->stream;
}

/* Frees the call when nobody needs it any more. */
static void settle(cake_rpc_call_t *call)
{
    cake_rpc_server_t *server = call->server;
    cake__conn_t *from = call->from;
    if (call->is_held || call->is_working || call->is_told)
        return;
    if (call->service != NULL)
        cake__service_release(call->service, call->method);
    call->service = NULL;
    if (call->is_lent)
        return;
    if (call->pinned != NULL)
        cake__block_unref(call->pinned);
    call->pinned = NULL;
    cake__buf_free(&call->in.buf);
    from->input_bytes -= call->held_bytes;
    call->held_bytes = 0;
    if (call->conn != NULL)
        return;
    CAKE_ASSERT(call->reply == NULL && call->stream.out.head == NULL);
    server->env->ops->defer_cancel(server->env, &call->writable);
    cake__buf_free(&call->headers.buf);
    cake__buf_free(&call->reply_headers.buf);
    cake__free(&server->kind.slab.alloc, call);
    if (--from->alive == 0 && !cake__list_is_linked(&from->link)) /* it is gone */
        cake__conn_free(from);
    CAKE_ASSERT(server->calls > 0);
    server->calls--;
    cake__server_step(server);
}

/* ---- the reply ---- */

/* A long reply alone must not keep short calls out. */
static uint64_t part_of(const cake_rpc_call_t *call)
{
    return cake__min_u64(call->queued, call->server->kind.limits.max_output_bytes / LONG_PART);
}

static void set_queued(cake_rpc_call_t *call, uint64_t bytes)
{
    call->conn->queued_bytes -= call->queued;
    call->conn->crowd_bytes -= part_of(call);
    call->queued = bytes;
    call->conn->queued_bytes += call->queued;
    call->conn->crowd_bytes += part_of(call);
}

/* Counts what waits to be sent against the connection. */
static void count_queued(cake_rpc_call_t *call)
{
    set_queued(call, call->stream.out.pending + CAKE__CALL_COST);
}

static cake_slice_t status_header(int err)
{
    switch (cake_rpc_status(err)) {
    case 200:
        return CAKE__HEADER(":status", "200");
    case 400:
        return CAKE__HEADER(":status", "400");
    case 401:
        return CAKE__HEADER(":status", "401");
    case 404:
        return CAKE__HEADER(":status", "404");
    case 409:
        return CAKE__HEADER(":status", "409");
    case 413:
        return CAKE__HEADER(":status", "413");
    case 503:
        return CAKE__HEADER(":status", "503");
    case 504:
        return CAKE__HEADER(":status", "504");
    default:
        return CAKE__HEADER(":status", "500");
    }
}

/* Sends the headers. body: a short one, which is the whole reply; NULL: the body, or its beginning, is in
 * stream.out. */
static void respond(cake_rpc_call_t *call, int err, const cake_slice_t *body)
{
    cake__h2_headers_t headers[5];
    cake__header_text_t error, clock, length;
    cake_rpc_server_t *server = call->server;
    size_t count = 0, body_len = call->stream.out.pending;
    headers[count++] = cake__shared(status_header(err));
    if (err != 0)
        headers[count++] = cake__shared(cake__header_decimal(&error, CAKE__NAME_ERROR, err));
    if (call->reply_headers.count > 0)
        headers[count++] = cake__shared(cake__buf_slice(&call->reply_headers.buf));
    if (server->hooks.stamp != NULL && call->head_err != CAKE_ECONFLICT) /* another cluster has another clock */
        headers[count++] =
            cake__unique(cake__header_hex(&clock, CAKE__NAME_CLOCK, server->hooks.stamp(server->hooks.arg)));
    if (call->stream.out.is_ended && body_len >= CAKE__COPY_BELOW) /* the receiver can make room at once */
        headers[count++] = cake__unique(cake__header_decimal(&length, CAKE__NAME_LENGTH, (int64_t)body_len));
    call->has_begun_reply = true;
    count_queued(call);
    (void)cake__h2_respond(call->conn->h2, &call->stream, headers, count, body); /* after an error the stream ends */
    cake__conn_kick(call->conn);
}

/* Ends the reply: a whole one, a stream, or an error. Sends call->reply; or body, a short one, if nothing was sent
 * before. */
static void finish_reply(cake_rpc_call_t *call, int err, const cake_slice_t *body)
{
    cake__chunk_t *reply = call->reply;
    call->reply = NULL;
    call->is_answered = true;
    call->stream.stop_after_reply = call->is_dispatched; /* else see discard */
    call->server->stats.calls_failed += err != 0;
    if (call->conn == NULL) {
        cake__chunk_unref_list(reply);
        return;
    }
    if (err != 0 && call->has_begun_reply) {
        int len = snprintf(call->trailers, sizeof call->trailers, "datacake-error%c%d%cdatacake-message%c%s", '\0', err,
                           '\0', '\0', cake_strerror(err));
        CAKE_ASSERT(len > 0 && (size_t)len < sizeof call->trailers);
        call->stream.trailers = cake__slice(call->trailers, (size_t)len + 1);
        cake__chunk_unref_list(reply);
        reply = NULL;
    }
    cake__body_append(&call->stream.out, reply);
    call->stream.out.is_ended = body == NULL;
    if (!call->has_begun_reply) {
        respond(call, err, body);
        return;
    }
    count_queued(call);
    cake__h2_resume(call->conn->h2, &call->stream);
    cake__conn_kick(call->conn);
}

/* Refuses a call that no handler has seen. */
static void reject(cake_rpc_call_t *call, int err, const char *message)
{
    if (call->is_answered || call->is_dispatched)
        return;
    if (message == NULL)
        message = cake_strerror(err);
    cake_slice_t text = cake__slice_str(message);
    cake__buf_free(&call->in.buf);
    finish_reply(call, err, &text);
}

static void reply_released(void *arg)
{
    cake_rpc_call_t *call = arg;
    call->is_lent = false;
    if (call->released != NULL)
        call->released(call->released_arg);
    settle(call);
}

static void finish(cake_rpc_call_t *call, int err, const cake_slice_t *body)
{
    bool lacks_memory = call->is_lent && call->reply == NULL; /* then no chunk will call reply_released */
    CAKE_ASSERT(call->is_held && !call->is_answered);
    finish_reply(call, err, body);
    call->is_held = false;
    if (lacks_memory)
        reply_released(call);
    else
        settle(call);
}

static void finish_posted(void *arg)
{
    cake_rpc_call_t *call = arg;
    finish(call, call->reply_err, NULL);
}

/* Answers a call, on any thread. Its handler must not use it afterwards. */
static void answer(cake_rpc_call_t *call, int err, cake__chunk_t *reply)
{
    cake_env_t *env = call->server->env;
    call->reply = reply;
    if (env->ops->on_loop(env)) {
        finish(call, err, NULL);
        return;
    }
    call->reply_err = err;
    call->post = (cake_post_t){.fn = finish_posted, .arg = call};
    env->ops->post(env, &call->post);
}

int cake_rpc_replyv(cake_rpc_call_t *call, const cake_slice_t *parts, size_t count)
{
    cake__chunk_t *reply = NULL;
    cake_env_t *env = call->server->env;
    size_t len = 0;
    for (size_t i = 0; i < count; i++)
        len += parts[i].len;
    if (count == 1 && len < CAKE__COPY_BELOW && env->ops->on_loop(env) && !call->has_begun_reply) {
        finish(call, 0, parts);
        return 0;
    }
    if (len > 0 && (reply = cake__chunk_copy(alloc_of(call), parts, count)) == NULL) {
        answer(call, CAKE_ENOMEM, NULL);
        return CAKE_ENOMEM;
    }
    answer(call, 0, reply);
    return 0;
}

int cake_rpc_reply(cake_rpc_call_t *call, const void *data, size_t len)
{
    cake_slice_t part = cake__slice(data, len);
    return cake_rpc_replyv(call, &part, 1);
}

int cake_rpc_reply_borrowed(cake_rpc_call_t *call, const cake_slice_t *parts, size_t count, cake_event_fn released,
                            void *arg)
{
    cake__chunk_t *reply = cake__chunk_borrow(alloc_of(call), parts, count, reply_released, call);
    call->is_lent = true; /* keeps the call, since the parts may lie in its body */
    call->released = released;
    call->released_arg = arg;
    if (reply == NULL) {
        answer(call, CAKE_ENOMEM, NULL);
        return CAKE_ENOMEM;
    }
    cake__chunk_t *list = cake__chunk_list(reply);
    cake__chunk_unref(reply);
    answer(call, 0, list);
    return 0;
}

int cake_rpc_fail(cake_rpc_call_t *call, int err, const char *message)
{
    if (err >= 0)
        err = CAKE_EINTERNAL;
    if (message == NULL)
        message = cake_strerror(err);
    cake_slice_t text = cake__slice(message, strnlen(message, CAKE__MESSAGE_MAX));
    answer(call, err, cake__chunk_copy(alloc_of(call), &text, 1)); /* without memory: no text */
    return 0;
}

int cake_rpc_set_header(cake_rpc_call_t *call, const char *name, const char *value)
{
    int err = cake__headers_check(name, value);
    if (err != 0)
        return err;
    return cake__headers_add(&call->reply_headers, cake__slice_str(name), cake__slice_str(value));
}

/* ---- handlers ---- */

/* Skips calls that nobody waits for any more. Otherwise a server that is behind with its work would stay behind. */
static void work_run(void *arg)
{
    cake_rpc_call_t *call = arg;
    if (cake_rpc_is_canceled(call))
        (void)cake_rpc_fail(call, CAKE_ECANCELED, NULL);
    else
        call->method->handler(call, call->service->arg);
}

static void work_done(void *arg)
{
    cake_rpc_call_t *call = arg;
    CAKE_ASSERT(call->is_working);
    call->is_working = false;
    settle(call);
}

static void start_work(cake_rpc_call_t *call)
{
    int err = cake__work_begin(call, work_run, work_done);
    call->is_working = err == 0;
    if (err != 0)
        (void)cake_rpc_fail(call, err, err == CAKE_EBUSY ? "too many blocking calls" : NULL);
}

static void dispatch(cake_rpc_call_t *call, const cake__method_t *method)
{
    CAKE_ASSERT(!call->is_dispatched && !call->is_answered);
    call->service = method->service;
    call->method = &method->method;
    cake__service_hold(method);
    call->server->stats.calls_started++;
    call->conn->messages++;
    call->is_dispatched = true;
    call->is_held = true;
    if ((call->method->flags & CAKE_RPC_BLOCKING) != 0)
        start_work(call);
    else
        call->method->handler(call, call->service->arg);
}

/* ---- what comes in ---- */

static void on_header(void *arg, cake__h2_stream_t *stream, cake_slice_t name, cake_slice_t value)
{
    cake_rpc_call_t *call = call_of(stream);
    cake_rpc_server_t *server = call->server;
    uint64_t number;
    int err = 0;
    if (call->has_head)
        return; /* trailers mean nothing here */
    if (cake__slice_equal(name, CAKE__LITERAL(":path"))) {
        call->path_len = cake__min_u64(value.len, CAKE__RPC_PATH_MAX);
        memcpy(call->path, value.data, call->path_len);
        if (value.len > CAKE__RPC_PATH_MAX)
            call->path_len = 0;
    } else if (cake__slice_equal(name, CAKE__LITERAL(":method"))) {
        err = cake__slice_equal(value, CAKE__LITERAL("POST")) ? 0 : CAKE_EINVAL;
    } else if (cake__slice_equal(name, CAKE__NAME_TIMEOUT)) {
        err = cake__decimal_read(value, &number) ? 0 : CAKE_EPARSE;
        if (err == 0 && number < NS_MAX_TIMEOUT_MS)
            call->deadline_ns = call->conn->now_ns + number * CAKE_NS_PER_MS;
    } else if (cake__slice_equal(name, CAKE__NAME_CLOCK)) {
        err = cake__hex_read(value, &number) ? 0 : CAKE_EPARSE;
        if (err == 0 && call->head_err != CAKE_ECONFLICT && server->hooks.observe != NULL)
            err = server->hooks.observe(server->hooks.arg, number);
    } else if (cake__slice_equal(name, CAKE__NAME_CLUSTER)) {
        if (server->cluster_id != NULL && !cake__slice_equal(value, cake__slice_str(server->cluster_id)))
            err = CAKE_ECONFLICT;
    } else if (cake__slice_equal(name, CAKE__NAME_UUID)) {
        const cake__rpc_fence_t *fence = server->fence;
        if (call->head_err == 0 && fence != NULL && !cake__slice_equal(value, fence->uuid) &&
            !fence->admits(fence->arg, cake__slice(call->path, call->path_len), value))
            err = CAKE_ECONFLICT;
    } else if (server->node_id != 0 && cake__slice_equal(name, CAKE__LITERAL(CAKE__ADDRESSEE_HEADER))) {
        if (call->head_err == 0 && (!cake__decimal_read(value, &number) || number != server->node_id)) {
            err = CAKE_ECONFLICT;
            call->head_why = "this server belongs to another node";
        }
    } else if (cake__slice_equal(name, CAKE__NAME_LENGTH)) {
        if (cake__decimal_read(value, &number))
            call->in.length = number;
    } else if (((const char *)name.data)[0] != ':') {
        err = cake__headers_add(&call->headers, name, value);
    }
    if (call->head_err == 0)
        call->head_err = err;
}

static void on_headers(void *arg, cake__h2_stream_t *stream)
{
    cake_rpc_call_t *call = call_of(stream);
    const cake_rpc_limits_t *limits = &call->server->kind.limits;
    if (call->has_head)
        return;
    call->has_head = true;
    const cake__method_t *method = cake__service_find(call->server, cake__slice(call->path, call->path_len));
    call->found = method;
    call->found_version = call->server->services_version;
    bool is_stream = method != NULL && (method->method.flags & CAKE_RPC_STREAM) != 0;
    if (stream->header_bytes > limits->max_header_bytes) {
        call->head_err = CAKE_ETOOBIG;
        call->head_why = "the request headers exceed the size limit";
    } else if (call->head_err == CAKE_ECONFLICT && call->head_why == NULL) {
        call->head_why = "this server belongs to another cluster";
    } else if (call->head_err == 0 && method == NULL) {
        call->head_err = CAKE_EUNAVAILABLE;
    } else if (call->head_err == 0 && is_stream) {
        dispatch(call, method);
    } else if (call->in.length != UINT64_MAX && call->in.length > limits->max_body_bytes) {
        call->head_err = CAKE_ETOOBIG;
        call->head_why = "the request body exceeds the size limit";
    }
    if (call->head_err != 0)
        reject(call, call->head_err, call->head_why);
}

/* Drops the rest of a refused call's body. The peer is told to stop only if it is long, not together with the answer,
 * since some clients would then lose the answer. */
static void discard(cake_rpc_call_t *call, size_t len)
{
    call->discarded += len;
    if (call->discarded > CAKE__DISCARD_MAX)
        cake__h2_stop(call->conn->h2, &call->stream);
}

/* Whether len more bytes of its body may be held. False: that is too much, and the call was refused. */
static bool may_hold(cake_rpc_call_t *call, size_t len)
{
    const cake_rpc_limits_t *limits = &call->server->kind.limits;
    bool is_too_big = call->in.body.len + len > limits->max_body_bytes;
    if (is_too_big || call->from->input_bytes + len > limits->max_input_bytes) {
        reject(call, is_too_big ? CAKE_ETOOBIG : CAKE_EBUSY,
               is_too_big ? "the request body exceeds the size limit"
                          : "too much request data is in flight to this server");
        return false;
    }
    call->from->input_bytes += len;
    call->held_bytes += len;
    return true;
}

uint8_t *cake__answer_body_room(cake__h2_stream_t *stream, size_t least, size_t *size)
{
    cake_rpc_call_t *call = call_of(stream);
    return call->is_dispatched || call->is_answered ? NULL : cake__gather_room(&call->in, least, size);
}

static bool has_come_for(const cake_rpc_call_t *call, uint64_t limit_ms, uint64_t now_ns)
{
    return !call->stream.is_remote_ended && call->coming_ns != 0 &&
           now_ns - call->coming_ns >= limit_ms * CAKE_NS_PER_MS;
}

/* Ends replies for which the peer does not open their windows. If these are all, it takes nothing at all, and the
 * connection ends as well; else the peer rests with some, and the others go on. */
static void end_unread(cake__conn_t *conn, uint64_t now_ns)
{
    bool is_any = false, are_all = true;
    for (cake__h2_stream_t *stream = NULL; (stream = cake__h2_next(conn->h2, stream)) != NULL;) {
        cake__pace_t *pace = &call_of(stream)->taking;
        bool is_blocked = cake__h2_is_blocked(conn->h2, stream);
        if (pace->since_ns < conn->away_ns)
            pace->since_ns = 0;
        if (cake__pace_is_slow(pace, is_blocked, now_ns, conn->kind->limits.stall_ms)) {
            cake__h2_reset(conn->h2, stream);
            is_any = true;
        }
        are_all = are_all && stream->is_reset;
    }
    if (!is_any)
        return;
    cake__conn_kick(conn);
    if (!are_all)
        return;
    conn->was_abused = true;
    cake__h2_goaway(conn->h2); /* calls that are on their way are sent again */
    cake__conn_finish(conn, CAKE_ECONNECTION);
}

/* Ends incomplete requests if hardly anything comes: a peer must not hold a call for ever by sending one byte. The
 * connection is judged, not each request, since one may wait while others come. A refused call is stopped if its body
 * has not ended in the same time. */
static void end_incomplete(cake__conn_t *conn, uint64_t now_ns)
{
    uint64_t limit_ms = conn->kind->limits.stall_ms;
    bool is_waiting = false;
    cake__h2_stream_t *stream = NULL;
    while ((stream = cake__h2_next(conn->h2, stream)) != NULL) {
        cake_rpc_call_t *call = call_of(stream);
        if (stream->is_remote_ended || call->is_dispatched)
            continue;
        if (call->coming_ns == 0)
            call->coming_ns = cake__max_u64(now_ns, 1);
        if (!call->is_answered) {
            is_waiting = !conn->was_paused;
        } else if (has_come_for(call, limit_ms, now_ns)) {
            cake__h2_stop(conn->h2, stream);
            cake__conn_kick(conn);
        }
    }
    if (!cake__pace_is_slow(&conn->coming, is_waiting, now_ns, limit_ms))
        return;
    while ((stream = cake__h2_next(conn->h2, stream)) != NULL) {
        if (has_come_for(call_of(stream), limit_ms, now_ns))
            reject(call_of(stream), CAKE_ETIMEDOUT, "the request is arriving too slowly");
    }
}

void cake__answer_tick(cake__conn_t *conn, uint64_t now_ns)
{
    end_incomplete(conn, now_ns);
    end_unread(conn, now_ns);
}

void cake__answer_cut(cake__conn_t *conn)
{
    cake__h2_stream_t *stream = NULL;
    bool is_stuck = false; /* it did not even take what ended a call before */
    if (conn->state >= CAKE__CONN_ENDED)
        return;
    while ((stream = cake__h2_next(conn->h2, stream)) != NULL) {
        const cake_rpc_call_t *call = call_of(stream);
        if (!call->is_held || !call->service->ends_first)
            continue;
        is_stuck |= stream->is_reset;
        cake__h2_reset(conn->h2, stream);
    }
    if (is_stuck)
        cake__conn_end(conn, CAKE_ECLOSED);
    else
        cake__conn_kick(conn);
}

static void on_data(void *arg, cake__h2_stream_t *stream, const uint8_t *data, size_t len, bool is_whole)
{
    cake_rpc_call_t *call = call_of(stream);
    cake__conn_t *conn = arg;
    bool is_stream = call->is_dispatched; /* others begin when the body has ended. The method may be freed by now */
    if (call->is_answered) {
        discard(call, len);
    } else if (is_stream && call->events != NULL) {
        if (call->events->on_data != NULL) {
            call->events->on_data(call->events_arg, cake__slice(data, len));
            return;
        }
    } else if (!is_stream && may_hold(call, len)) {
        if (is_whole && len >= CAKE__PIN_BELOW && call->in.body.len == 0) {
            call->pinned = cake__block_ref(conn->block);
            call->in.body = cake__slice(data, len);
        } else {
            int err = cake__gather_add(&call->in, call->small, data, len);
            if (err != 0)
                reject(call, err, NULL);
        }
    }
    cake__h2_consume(conn->h2, stream, len);
}

/* Calls on_end. False: there is none, or it was called before. */
static bool tell_end(cake_rpc_call_t *call, int err)
{
    if (call->events == NULL || call->is_answered || call->is_end_told)
        return false;
    call->is_end_told = true;
    if (call->events->on_end == NULL)
        return false;
    call->events->on_end(call->events_arg, err);
    return true;
}

/* The stream has closed. If on_end cannot say so, and the handler waits to write, on_writable comes, and writing
 * fails. */
static void tell_closed(cake_rpc_call_t *call, int err)
{
    const cake_env_ops_t *ops = call->server->env->ops;
    if (tell_end(call, err))
        ops->defer_cancel(call->server->env, &call->writable);
    else if (call->wants_writable)
        ops->defer(call->server->env, &call->writable);
}

static void on_end(void *arg, cake__h2_stream_t *stream)
{
    cake_rpc_call_t *call = call_of(stream);
    if (call->is_answered)
        return;
    if (call->is_dispatched) {
        (void)tell_end(call, 0);
        return;
    }
    const cake__method_t *method = call->found;
    if (call->found_version != call->server->services_version) /* it may have been removed since the headers came */
        method = cake__service_find(call->server, cake__slice(call->path, call->path_len));
    if (method == NULL || (method->method.flags & CAKE_RPC_STREAM) != 0) /* that has missed the body, and its end */
        reject(call, CAKE_EUNAVAILABLE, NULL);
    else
        dispatch(call, method);
}

static void on_closed(void *arg, cake__h2_stream_t *stream, cake__h2_reason_t reason)
{
    cake_rpc_call_t *call = call_of(stream);
    cake__conn_t *conn = arg;
    CAKE_ASSERT(call->conn == conn && conn->calls > 0);
    conn->calls--;
    conn->idle_since_ns = 0;
    set_queued(call, 0);
    call->conn = NULL;
    call->is_told = true; /* keeps the call: it may be answered in here, and its reply released */
    call->stream.out.is_ended = true;
    cake__body_clear(&call->stream.out);
    atomic_store_explicit(&call->is_canceled, true, memory_order_release);
    if (call->is_held)
        tell_closed(call, reason == CAKE__H2_LOST ? CAKE_ECONNECTION : CAKE_ECANCELED);
    call->is_told = false;
    if (call->server->is_closing && conn->calls == 0)
        cake__conn_finish(conn, CAKE_ECLOSED);
    settle(call);
}

/* ---- streams ---- */

static void tell_writable(void *arg)
{
    cake_rpc_call_t *call = arg;
    if (call->is_held && !call->is_answered && call->events->on_writable != NULL)
        call->events->on_writable(call->events_arg);
}

static void on_sent(void *arg, cake__h2_stream_t *stream)
{
    cake_rpc_call_t *call = call_of(stream);
    uint64_t before = call->queued;
    count_queued(call);
    call->taking.bytes += before - cake__min_u64(call->queued, before);
    if (!call->wants_writable || stream->out.pending > CAKE__STREAM_BUFFER / 2)
        return;
    call->wants_writable = false;
    call->server->env->ops->defer(call->server->env, &call->writable);
}

void cake_rpc_stream(cake_rpc_call_t *call, const cake_stream_events_t *events, void *arg)
{
    CAKE_ASSERT(call->is_held && call->events == NULL);
    call->events_copy = *events;
    call->events = &call->events_copy;
    call->events_arg = arg;
    call->writable = CAKE_DEFERRED_INIT(tell_writable, call);
    call->server->env->ops->defer(call->server->env, &call->writable);
}

void cake_rpc_consume(cake_rpc_call_t *call, size_t len)
{
    if (call->conn == NULL)
        return;
    cake__h2_consume(call->conn->h2, &call->stream, len);
    cake__conn_kick(call->conn);
}

int cake_rpc_write(cake_rpc_call_t *call, const void *data, size_t len)
{
    if (call->conn == NULL || call->stream.is_reset)
        return CAKE_ECLOSED;
    if (call->stream.out.pending >= CAKE__STREAM_BUFFER) {
        call->wants_writable = call->events != NULL;
        return CAKE_EBUSY;
    }
    cake_slice_t part = cake__slice(data, len);
    cake__chunk_t *chunk = cake__chunk_copy(alloc_of(call), &part, 1);
    if (chunk == NULL)
        return CAKE_ENOMEM;
    cake__body_append(&call->stream.out, chunk);
    if (!call->has_begun_reply) {
        respond(call, 0, NULL);
        return 0;
    }
    count_queued(call);
    cake__h2_resume(call->conn->h2, &call->stream);
    cake__conn_kick(call->conn);
    return 0;
}

/* ---- what handlers see ---- */

cake_slice_t cake_rpc_body(const cake_rpc_call_t *call)
{
    return call->in.body;
}

const char *cake_rpc_header(const cake_rpc_call_t *call, const char *name)
{
    return cake__headers_get(&call->headers, name);
}

void cake_rpc_peer(const cake_rpc_call_t *call, cake_addr_t *out)
{
    *out = call->peer;
}

uint64_t cake_rpc_deadline_ns(const cake_rpc_call_t *call)
{
    return call->deadline_ns;
}

bool cake_rpc_is_canceled(const cake_rpc_call_t *call)
{
    return atomic_load(&call->is_canceled);
}

const cake__h2_events_t cake__server_events = {.on_begin = on_begin,
                                               .on_header = on_header,
                                               .on_headers = on_headers,
                                               .on_data = on_data,
                                               .on_end = on_end,
                                               .on_sent = on_sent,
                                               .on_closed = on_closed};
