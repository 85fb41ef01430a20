/* connection.c: a connection goes from stage to stage, until it has to wait for its socket or is suspended.
 *
 *   HEAD --> INVITE --> BODY --> FINISH --> ANSWER --> HEAD
 *     |                  |                   ^  `----> LINGER
 *     `------------------`--- refused -------'
 *
 * A turn reads once, and writes about TURN_BYTES or TURN_ANSWERS: so no client keeps a worker from the others. */
#include "httpd/connection.h"

#include <assert.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#define TURN_BYTES   (256u << 10)
#define TURN_ANSWERS 16u /* one read may hold a thousand requests, and a short answer may take long */
#define LINGER_TICKS 2u

typedef enum step { STEP_AGAIN, STEP_WAITS_TO_READ, STEP_WAITS_TO_WRITE, STEP_IS_OVER, STEP_CUT } step_t;

typedef struct turn {
    bool may_read;
    size_t written, answers;
} turn_t;

const char *httpd_method(const httpd_connection_t *connection)
{
    return connection->parser.head.data;
}

const char *httpd_target(const httpd_connection_t *connection)
{
    return connection->parser.head.data + connection->parser.target_at;
}

const char *httpd_header(const httpd_connection_t *connection, const char *name)
{
    return parser_header(&connection->parser, name);
}

int httpd_socket(const httpd_connection_t *connection)
{
    return connection->transport.socket;
}

bool httpd_has_gone(const httpd_connection_t *connection)
{
    struct pollfd polled = {.fd = connection->transport.socket, .events = POLLRDHUP};
    return poll(&polled, 1, 0) > 0;
}

static const httpd_handlers_t *handlers_of(const httpd_connection_t *connection)
{
    return &connection->worker->httpd->options.handlers;
}

static void end_request(httpd_connection_t *connection)
{
    answer_end(&connection->out);
    if (connection->own != NULL)
        handlers_of(connection)->end(connection->own);
    connection->own = NULL;
    connection->body.len = 0;
    connection->stage_ticks = 0;
}

/* ---- bytes ------------------------------------------------------------------------------------------------------- */

static step_t step_of_transport(ssize_t result)
{
    if (result == TRANSPORT_IS_OVER)
        return STEP_IS_OVER;
    return result == TRANSPORT_WANTS_READ ? STEP_WAITS_TO_READ : STEP_WAITS_TO_WRITE;
}

/* STEP_AGAIN: there is input. */
static step_t get_input(httpd_connection_t *connection, turn_t *turn)
{
    char *buffer = connection->worker->buffer;
    assert(connection->body.len == 0);
    if (connection->input_len > 0)
        return STEP_AGAIN;
    if (!turn->may_read)
        return STEP_WAITS_TO_READ;
    turn->may_read = false;
    ssize_t len = transport_read(&connection->transport, buffer, HTTPD_PIECE_BYTES);
    if (len <= 0)
        return step_of_transport(len);
    free(connection->kept);
    connection->kept = NULL;
    connection->input = buffer;
    connection->input_len = (size_t)len;
    connection->silent_ticks = 0;
    return STEP_AGAIN;
}

static step_t parse(httpd_connection_t *connection, turn_t *turn)
{
    step_t step = get_input(connection, turn);
    if (step != STEP_AGAIN)
        return step;
    connection->body = parser_feed(&connection->parser, &connection->input, &connection->input_len);
    if (connection->parser.stage == PARSER_REFUSED) {
        end_request(connection);
        answer_refusal(connection);
    }
    return STEP_AGAIN;
}

/* The worker's buffer is for the next connection now. */
static bool keep_input(httpd_connection_t *connection)
{
    size_t body_len = connection->body.len, len = body_len + connection->input_len;
    if (len == 0) {
        free(connection->kept);
        connection->kept = NULL;
    }
    if (len == 0 || connection->kept != NULL)
        return true;
    char *kept = connection->kept = malloc(len);
    if (kept == NULL)
        return false;
    if (body_len > 0)
        memcpy(kept, connection->body.data, body_len);
    memcpy(kept + body_len, connection->input, connection->input_len);
    connection->body.data = kept;
    connection->input = kept + body_len;
    return true;
}

/* STEP_AGAIN: all is sent, or the connection is suspended. */
static step_t send_all(httpd_connection_t *connection, turn_t *turn)
{
    for (cake_slice_t next; turn->written < TURN_BYTES && turn->answers < TURN_ANSWERS;) {
        if (answer_next(connection, &next) != 0)
            return STEP_IS_OVER;
        if (next.len == 0)
            return STEP_AGAIN;
        ssize_t len = transport_write(&connection->transport, next.data, next.len);
        if (len <= 0)
            return step_of_transport(len);
        answer_sent(&connection->out, (size_t)len);
        turn->written += (size_t)len;
        connection->silent_ticks = 0;
    }
    return STEP_WAITS_TO_WRITE;
}

/* ---- stages ------------------------------------------------------------------------------------------------------ */

static void await_request(httpd_connection_t *connection)
{
    parser_begin(&connection->parser);
    connection->stage = STAGE_HEAD;
    atomic_store_explicit(&connection->quiet_since_ms, uv_now(&connection->worker->loop), memory_order_relaxed);
}

/* Also with an empty body: Java's client takes no answer before it was invited. */
static bool is_waiting_for_invitation(const parser_t *parser)
{
    const char *expect = parser->is_old ? NULL : parser_header(parser, "Expect");
    return expect != NULL && strcasecmp(expect, "100-continue") == 0;
}

static step_t take_head(httpd_connection_t *connection, turn_t *turn)
{
    step_t step = parse(connection, turn);
    if (step != STEP_AGAIN || connection->stage != STAGE_HEAD || connection->parser.stage < PARSER_BODY)
        return step;
    atomic_store_explicit(&connection->quiet_since_ms, UINT64_MAX, memory_order_relaxed);
    connection->stage = STAGE_BODY;
    if (handlers_of(connection)->begin(connection->worker->httpd->options.arg, connection, &connection->own) ==
        HTTPD_CUT)
        return STEP_CUT;
    if (connection->stage == STAGE_BODY && is_waiting_for_invitation(&connection->parser)) {
        text_add(&connection->out.text, "HTTP/1.1 100 Continue\r\n\r\n");
        connection->stage = STAGE_INVITE;
    }
    return STEP_AGAIN;
}

static step_t invite(httpd_connection_t *connection, turn_t *turn)
{
    step_t step = send_all(connection, turn);
    if (step == STEP_AGAIN)
        connection->stage = STAGE_BODY;
    return step;
}

static step_t take_body(httpd_connection_t *connection, turn_t *turn)
{
    const cake_slice_t body = connection->body;
    if (body.len == 0 && connection->parser.stage != PARSER_WHOLE)
        return parse(connection, turn);
    if (body.len == 0) {
        connection->stage = STAGE_FINISH;
        return STEP_AGAIN;
    }
    size_t left = body.len;
    if (handlers_of(connection)->body(connection->own, body.data, &left) == HTTPD_CUT)
        return STEP_CUT;
    connection->body = (cake_slice_t){(const char *)body.data + body.len - left, left};
    return left < body.len || connection->is_suspended ? STEP_AGAIN : STEP_CUT;
}

static step_t finish(httpd_connection_t *connection)
{
    if (handlers_of(connection)->finish(connection->own) == HTTPD_CUT)
        return STEP_CUT;
    return connection->stage == STAGE_ANSWER || connection->is_suspended ? STEP_AGAIN : STEP_CUT;
}

static step_t send_answer(httpd_connection_t *connection, turn_t *turn)
{
    step_t step = send_all(connection, turn);
    if (step != STEP_AGAIN || connection->is_suspended)
        return step;
    bool is_last = connection->out.is_last;
    turn->answers++;
    end_request(connection);
    await_request(connection);
    if (is_last) {
        transport_end(&connection->transport);
        connection->stage = STAGE_LINGER;
    }
    return STEP_AGAIN;
}

static step_t linger(httpd_connection_t *connection, turn_t *turn)
{
    connection->input_len = 0;
    return get_input(connection, turn);
}

static step_t take_step(httpd_connection_t *connection, turn_t *turn)
{
    switch (connection->stage) {
    case STAGE_HEAD:
        return take_head(connection, turn);
    case STAGE_INVITE:
        return invite(connection, turn);
    case STAGE_BODY:
        return take_body(connection, turn);
    case STAGE_FINISH:
        return finish(connection);
    case STAGE_ANSWER:
        return send_answer(connection, turn);
    default:
        return linger(connection, turn);
    }
}

/* ---- turns ------------------------------------------------------------------------------------------------------- */

static void on_ready(uv_poll_t *poll, int status, int events);

static bool wait_for(httpd_connection_t *connection, int events)
{
    bool is_same = connection->polled == events;
    connection->polled = events;
    return is_same || uv_poll_start(&connection->poll, events, on_ready) == 0;
}

static void cut(httpd_connection_t *connection)
{
    atomic_fetch_add(&connection->worker->httpd->cut_count, 1);
    connection_close(connection);
}

static void serve(httpd_connection_t *connection, bool may_read)
{
    turn_t turn = {.may_read = may_read};
    step_t step = STEP_AGAIN;
    while (step == STEP_AGAIN && !connection->is_suspended)
        step = take_step(connection, &turn);
    if (step == STEP_CUT || !keep_input(connection))
        connection->is_lost = true;
    if (connection->is_suspended)
        return;
    if (connection->is_lost)
        cut(connection);
    else if (step == STEP_IS_OVER || !wait_for(connection, step == STEP_WAITS_TO_READ ? UV_READABLE : UV_WRITABLE))
        connection_close(connection);
}

static void on_ready(uv_poll_t *poll, int status, int events)
{
    httpd_connection_t *connection = poll->data;
    if (connection->is_suspended) {
        uv_poll_stop(poll);
        connection->polled = 0;
    } else if (status < 0) {
        connection_close(connection);
    } else {
        serve(connection, true);
    }
}

void httpd_suspend(httpd_connection_t *connection)
{
    assert(!connection->is_suspended);
    connection->is_suspended = true;
    connection->worker->suspended_count++;
    atomic_store_explicit(&connection->quiet_since_ms, uv_now(&connection->worker->loop), memory_order_relaxed);
}

static void free_connection(httpd_connection_t *connection)
{
    transport_close(&connection->transport);
    worker_remove(connection);
    parser_free(&connection->parser);
    text_free(&connection->out.text);
    free(connection->kept);
    free(connection);
}

static void begin(httpd_connection_t *connection)
{
    if (uv_poll_init(&connection->worker->loop, &connection->poll, connection->transport.socket) != 0) {
        free_connection(connection);
        return;
    }
    connection->poll.data = connection;
    await_request(connection);
    serve(connection, true);
}

void connection_wake(httpd_connection_t *connection)
{
    if (connection->stage == STAGE_NEW) {
        begin(connection);
        return;
    }
    assert(connection->is_suspended);
    connection->is_suspended = false;
    connection->worker->suspended_count--;
    connection->silent_ticks = 0;
    atomic_store_explicit(&connection->quiet_since_ms, UINT64_MAX, memory_order_relaxed);
    if (connection->is_lost)
        cut(connection);
    else
        serve(connection, false);
}

void httpd_allow_slow_reader(httpd_connection_t *connection)
{
    connection->out.waits_for_reader = connection->checks_acks = true;
    transport_allow_stalls(&connection->transport);
}

/* Ticks are counted, not time: a process that was paused has not waited for its clients. */
void connection_tick(httpd_connection_t *connection)
{
    const unsigned idle_s = connection->worker->httpd->options.idle_s;
    if (connection->checks_acks && connection->stage != STAGE_CLOSED) {
        const bool is_unanswered = transport_is_unanswered(&connection->transport);
        connection->unanswered_ticks = is_unanswered ? connection->unanswered_ticks + 1 : 0;
        connection->is_lost |= connection->unanswered_ticks > idle_s;
    }
    if (connection->is_suspended || connection->stage == STAGE_NEW || connection->stage == STAGE_CLOSED)
        return;
    connection->stage_ticks++;
    bool is_silent = connection->out.waits_for_reader ? connection->is_lost : ++connection->silent_ticks > idle_s;
    bool is_between = connection->stage == STAGE_HEAD && connection->parser.head.len == 0;
    if (connection->stage == STAGE_LINGER ? connection->stage_ticks > LINGER_TICKS : is_silent && is_between) {
        transport_end(&connection->transport);
        connection_close(connection);
    } else if (is_silent || (connection->stage == STAGE_HEAD && connection->stage_ticks > 2 * idle_s)) {
        cut(connection);
    }
}

static void on_closed(uv_handle_t *poll)
{
    free_connection(poll->data);
}

void connection_close(httpd_connection_t *connection)
{
    assert(!connection->is_suspended && connection->stage != STAGE_NEW);
    if (connection->stage == STAGE_CLOSED)
        return;
    if (connection->out.stream != NULL && connection->parser.is_old) /* without chunks a close says that this was all */
        transport_break(&connection->transport);
    end_request(connection);
    connection->stage = STAGE_CLOSED;
    uv_close((uv_handle_t *)&connection->poll, on_closed);
}
