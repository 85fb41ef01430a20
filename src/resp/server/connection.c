/* connection.c accepts and closes connections, and moves bytes between their streams and their sessions. */
#include "resp/server/batch.h"
#include "resp/session/rights.h"
#include "resp/server/server.h"
#include "store/histogram.h"

#define READ_BYTES          16384u      /* A read has room for about this many bytes, or more. */
#define KEPT_MAX            (64u << 10) /* An idle client keeps a buffer of at most this size. */
#define AHEAD_MAX           (1u << 20)  /* The connection reads this far ahead of the commands. */
#define UNAUTHENTICATED_MAX (1u << 18)  /* Before AUTH, it reads only this far ahead. */
#define REPLY_MAX           (1u << 30)  /* A larger reply disconnects its client. */
#define AUTH_TIMEOUT_MS     60000u      /* A client has this much time to log in. */
#define STALL_MS            10000u
#define REJECTIONS_MAX      64u    /* So many surplus clients get an error. Others are just closed. */
#define WAIT_SLICE_MS       60000u /* A blocked client rereads the wall clock, which may jump. */
#define REPLICAS_MS         20u    /* WAIT checks this often for replicas that have caught up. */

static const cake_env_ops_t *ops_of(const cake__resp_client_t *client)
{
    return client->server->store->env->ops;
}

void cake__client_close(cake__resp_client_t *client)
{
    if (!client->session.is_closing && client->connection.batch != NULL)
        cake__batch_close(client->connection.batch);
    else if (!client->session.is_closing)
        ops_of(client)->stream_close(client->connection.stream);
    client->session.is_closing = true;
    client->server->protection.buffered -= client->connection.buffered;
    client->connection.buffered = 0;
}

bool cake__client_has_gone(const cake__resp_client_t *client)
{
    return client->session.is_closing ||
           (client->connection.batch != NULL ? cake__batch_is_abandoned(client->connection.batch)
                                             : client->connection.has_ended);
}

/* ---- Latency ----------------------------------------------------------------------------------------------------- */

void cake__latency_start(cake__resp_client_t *client)
{
    if (client->connection.arrived_ns == 0)
        client->connection.arrived_ns = cake__now_ns(client->server->store->env);
}

/* The clock is read per batch of commands, not per command. The rest of a pipeline is timed from the end of the
 * previous batch, or the latency of a client that always has commands waiting would grow without limit. */
static void record_latency(cake__resp_client_t *client)
{
    const uint64_t reply_count = client->session.state.commands - client->connection.timed_commands;
    const bool is_idle = client->session.state.offset == client->session.in.len || client->session.needs_input ||
                         client->session.state.blocked_until_ms != 0;
    if (reply_count > 0) {
        const uint64_t now_ns = cake__now_ns(client->server->store->env);
        if (client->connection.arrived_ns != 0)
            cake__histogram_record(&client->server->command_duration, now_ns - client->connection.arrived_ns,
                                   reply_count);
        client->connection.timed_commands = client->session.state.commands;
        client->connection.arrived_ns = now_ns;
    }
    if (is_idle)
        client->connection.arrived_ns = 0;
}

/* ---- Output ------------------------------------------------------------------------------------------------------ */

/* A reply that was discarded leaves a large buffer behind, which the client's other replies must not keep in memory. */
static void shrink_replies(cake__buf_t *out)
{
    if (out->capacity < 16 * (size_t)CAKE__UNREAD_MAX || out->len > 2 * (size_t)CAKE__UNREAD_MAX)
        return;
    cake__buf_t small = {.alloc = out->alloc, .max = out->max};
    cake__put_bytes(&small, out->data, out->len);
    if (small.err != 0)
        return;
    cake__buf_free(out);
    *out = small;
}

/* A client that pipelines WAIT after its writes gets all replies together, if that takes at most REPLICAS_MS. */
static bool delays_replies(const cake__resp_client_t *client)
{
    cake_slice_t args[CAKE__RESP_PEEKED];
    if (client->session.state.offset == client->session.in.len || client->is_overdue ||
        client->session.closes_after_reply || client->connection.has_ended || client->session.out.len >= READ_BYTES)
        return false;
    if (client->session.interests.counts[CAKE__REPLICAS] > 0)
        return true;
    if (cake__resp_peek(cake__slice(client->session.in.data + client->session.state.offset,
                                    client->session.in.len - client->session.state.offset),
                        args) == 0)
        return false;
    const cake__command_t *next = cake__command_find(&client->server->context.runtime.table, args[0]);
    return next != NULL && next->role == ROLE_WAIT;
}

static void send_replies(cake__resp_client_t *client)
{
    if (client->connection.is_writing || client->session.out.len == 0 || delays_replies(client))
        return;
    if (client->connection.batch != NULL) {
        cake__batch_take_replies(client->connection.batch);
        return;
    }
    const cake__buf_t sent = client->connection.sent;
    client->connection.sent_messages = cake__client_waiting_messages(client);
    client->connection.sent = client->session.out;
    client->session.out = sent;
    client->replies_end = 0;
    const cake_slice_t bytes = cake__buf_slice(&client->connection.sent);
    client->server->bytes_out += bytes.len;
    client->connection.bytes_out += bytes.len;
    client->connection.is_writing = ops_of(client)->stream_write(client->connection.stream, &bytes, 1) == 0;
    if (!client->connection.is_writing)
        cake__client_close(client);
}

void cake__client_pushed(cake__resp_client_t *client)
{
    cake__protection_check_output(client);
    cake__client_resume(client);
}

/* Returns whether the end of a write may let the client continue. An idle client without further replies only uses
 * less memory. */
static bool has_waited_for_write(const cake__resp_client_t *client)
{
    const cake__session_t *session = &client->session;
    return session->status != CAKE__SESSION_IDLE || session->is_closing || session->out.len > 0 ||
           session->closes_after_reply || client->connection.has_ended;
}

static void on_sent(void *arg, int err)
{
    cake__resp_client_t *client = arg;
    client->connection.is_writing = false;
    cake__buf_reuse(&client->connection.sent);
    if (err != 0)
        cake__client_close(client);
    if (has_waited_for_write(client))
        cake__client_resume(client);
    else
        cake__protection_measure(client);
    cake__sync_resume(client);
}

/* ---- Input ------------------------------------------------------------------------------------------------------- */

static bool is_read_by_step(const cake__resp_client_t *client)
{
    return client->session.status == CAKE__SESSION_RUNNING && client->server->context.phase.is_reading;
}

/* Many clients send a whole pipeline before they read. The connection therefore reads much further ahead while replies
 * are backed up. */
static bool wants_bytes(const cake__resp_client_t *client)
{
    if (is_read_by_step(client))
        return client->session.late_input.len < UNAUTHENTICATED_MAX;
    size_t ahead = client->session.in.len - client->session.state.offset;
    if (client->session.needs_input || ahead < UNAUTHENTICATED_MAX)
        return true;
    const uint64_t pipeline_max = cake__max_u64(CAKE__COMMAND_MAX, client->server->protection.buffer_limit / 4);
    return !cake__needs_auth(&client->session) &&
           ahead < (client->session.out.len < CAKE__UNREAD_MAX ? AHEAD_MAX : pipeline_max);
}

static uint64_t bytes_taken(const cake__resp_client_t *client)
{
    uint64_t taken = client->session.state.commands;
    if (ops_of(client)->version >= 3 && ops_of(client)->stream_taken != NULL)
        (void)ops_of(client)->stream_taken(client->connection.stream, &taken);
    return taken;
}

static bool is_backed_up(const cake__resp_client_t *client)
{
    return !client->session.is_closing && client->session.status != CAKE__SESSION_RUNNING &&
           client->connection.is_stopped && client->connection.is_writing &&
           client->session.out.len >= CAKE__UNREAD_MAX;
}

/* A client that is blocked in sending never reads its replies, so both sides would wait forever. */
static void watch_for_stall(cake__resp_client_t *client)
{
    if (client->connection.stall_timer.is_armed || !is_backed_up(client))
        return;
    client->connection.taken = bytes_taken(client);
    cake__timer_arm_ms(client->server->store->env, &client->connection.stall_timer, STALL_MS);
}

static void on_stall_timer(void *arg)
{
    cake__resp_client_t *client = arg;
    if (is_backed_up(client) && bytes_taken(client) == client->connection.taken)
        cake__protection_disconnect(client, "it keeps sending commands without reading the replies");
    watch_for_stall(client);
}

/* The buffer grows with the bytes that have arrived, not with the length that a command announces. */
static void on_buffer(void *arg, void **data, size_t *size)
{
    cake__resp_client_t *client = arg;
    cake__buf_t *in = is_read_by_step(client) ? &client->session.late_input : &client->session.in;
    client->connection.is_stopped = !wants_bytes(client);
    *size = 0;
    watch_for_stall(client);
    if (client->connection.is_stopped)
        return;
    if (!cake__buf_reserve(in, in->len < READ_BYTES / 2 ? READ_BYTES - in->len : READ_BYTES)) {
        cake__client_close(client);
        return;
    }
    *size = (size_t)cake__min_u64(in->capacity - in->len, AHEAD_MAX);
    *data = in->data + in->len;
}

static void on_read(void *arg, void *data, intptr_t len)
{
    cake__resp_client_t *client = arg;
    (void)data;
    if (len < 0) {
        cake__client_close(client);
        return;
    }
    client->connection.has_ended = len == 0;
    client->server->bytes_in += (size_t)len;
    client->connection.bytes_in += (size_t)len;
    cake__latency_start(client);
    if (is_read_by_step(client)) {
        client->session.late_input.len += (size_t)len;
    } else {
        client->session.in.len += (size_t)len;
        client->session.needs_input = false;
    }
    cake__client_resume(client);
}

/* The remaining input moves to the front only if it is shorter than the consumed input. Otherwise a long pipeline would
 * take quadratic time. */
static void compact_input(cake__resp_client_t *client)
{
    size_t left = client->session.in.len - client->session.state.offset;
    if (client->session.state.offset == 0 || left > client->session.state.offset)
        return;
    memmove(client->session.in.data, client->session.in.data + client->session.state.offset, left);
    client->session.in.len = left;
    client->session.state.offset = 0;
    if (left == 0)
        cake__buf_reuse(&client->session.in);
    if (left == 0 && client->session.request.capacity * sizeof(cake_slice_t) > KEPT_MAX)
        cake__resp_free(&client->session.request);
}

/* ---- Turns ------------------------------------------------------------------------------------------------------- */

void cake__client_wake(cake__resp_client_t *client)
{
    if (!client->session.blocking.is_blocked)
        return;
    client->session.blocking.is_blocked = false;
    ops_of(client)->timer_cancel(client->server->store->env, &client->connection.timer);
    cake__client_resume(client);
}

static void arm_block_timer(cake__resp_client_t *client)
{
    cake_env_t *env = client->server->store->env;
    if (client->connection.timer.is_armed)
        return;
    uint64_t now_ms = cake__wall_ms(env), left_ms = client->session.state.blocked_until_ms -
                                                    cake__min_u64(client->session.state.blocked_until_ms, now_ms);
    uint64_t most_ms = client->session.interests.counts[CAKE__REPLICAS] > 0 ? REPLICAS_MS : WAIT_SLICE_MS;
    cake__timer_arm_ms(env, &client->connection.timer, cake__min_u64(left_ms, most_ms));
}

static void on_timer(void *arg)
{
    cake__resp_client_t *client = arg;
    if (cake__needs_auth(&client->session)) {
        cake__client_close(client);
        return;
    }
    if (client->session.blocking.is_blocked && client->session.waiter.state != CAKE__WAITER_IDLE &&
        cake__wall_ms(client->server->store->env) < client->session.state.blocked_until_ms) {
        arm_block_timer(client);
        return;
    }
    client->is_overdue = true;
    cake__client_wake(client);
}

static bool has_request_in_flight(const cake__resp_client_t *client)
{
    for (const cake__mode_t *const *mode = client->session.context->modes; *mode != NULL; mode++) {
        if ((*mode)->is_in_flight != NULL && (*mode)->is_in_flight(&client->session))
            return true;
    }
    return client->session.awaits_nodes;
}

/* The reply of EXEC is incomplete while one of its commands waits for other nodes. Only a turn can complete it. */
static void resume_transaction(cake__resp_client_t *client)
{
    cake__session_t *session = &client->session;
    if (session->status != CAKE__SESSION_IDLE || session->awaits_nodes || session->is_closing)
        return;
    cake__session_move(session, CAKE__SESSION_READY, &session->context->ready);
    cake__step_request(&client->server->merging);
}

/* A woken client that cannot run must not keep an element from the clients after it. */
static void stall_waiter(cake__resp_client_t *client)
{
    if (client->session.waiter.state != CAKE__WAITER_AWAKE)
        return;
    cake__waiter_stall(&client->session.context->waiters, &client->session.waiter);
    cake__step_request(&client->server->merging);
}

void cake__client_resume(cake__resp_client_t *client)
{
    if (cake__is_proxy(&client->session)) {
        cake__proxy_resume(client);
        return;
    }
    if (client->session.status == CAKE__SESSION_HELD)
        stall_waiter(client);
    if (client->session.status == CAKE__SESSION_RUNNING || client->session.status == CAKE__SESSION_HELD ||
        client->session.is_closing)
        return;
    if (client->session.in.err != 0 || client->session.out.err != 0) {
        cake__protection_disconnect(client, "there is not enough memory for its commands or replies");
        return;
    }
    record_latency(client);
    compact_input(client);
    shrink_replies(&client->session.out);
    cake__protection_measure(client);
    if (client->session.gaps.len > 0) {
        resume_transaction(client);
        return;
    }
    if (!client->session.is_closing)
        send_replies(client);
    bool has_command = !client->session.closes_after_reply && !client->session.needs_input &&
                       !client->session.blocking.is_blocked && client->session.state.offset < client->session.in.len;
    bool is_over = client->session.closes_after_reply || (client->connection.has_ended && !has_command);
    if (is_over && !client->connection.is_writing)
        cake__client_close(client);
    if (client->session.is_closing)
        return;
    if (is_over || client->session.out.len >= CAKE__UNREAD_MAX)
        stall_waiter(client);
    if (client->session.blocking.is_blocked)
        arm_block_timer(client);
    if (client->connection.is_stopped && wants_bytes(client)) {
        client->connection.is_stopped = false;
        ops_of(client)->stream_resume(client->connection.stream);
    }
    watch_for_stall(client);
    if (has_command && client->session.out.len < CAKE__UNREAD_MAX && client->session.status == CAKE__SESSION_IDLE &&
        !has_request_in_flight(client) && !(client->server->awaits_admission && client->connection.stream != NULL)) {
        cake__resp_context_t *context = client->session.context;
        cake__session_move(&client->session, CAKE__SESSION_READY,
                           client->session.state.blocked_until_ms != 0 ? &context->woken : &context->ready);
        cake__step_request(&client->server->merging);
    }
}

/* ---- Lifetime ---------------------------------------------------------------------------------------------------- */

void cake__client_free(cake__resp_client_t *client)
{
    cake__resp_server_t *server = client->server;
    if (cake__is_proxy(&client->session)) {
        cake__proxy_free(client);
        return;
    }
    if (client->connection.batch != NULL)
        cake__batch_finish(client->connection.batch);
    cake__session_free(&client->session);
    cake__query_end(client);
    cake__sync_cancel(client);
    (void)cake__map_remove_u64(&server->context.by_id, client->session.id);
    cake__buf_free(&client->connection.sent);
    cake__free(server->alloc, client);
}

void cake__client_closed(void *arg)
{
    cake__resp_client_t *client = arg;
    cake__resp_server_t *server = client->server;
    client->session.is_closed = client->session.is_closing = true;
    cake__client_close(client);
    ops_of(client)->timer_cancel(server->store->env, &client->connection.stall_timer);
    ops_of(client)->timer_cancel(server->store->env, &client->connection.timer);
    if (client->session.status == CAKE__SESSION_RUNNING)
        return;
    cake__session_move(&client->session, CAKE__SESSION_GONE, &server->context.gone);
    cake__step_request(&server->merging);
}

uint64_t cake__next_client_id(cake__resp_server_t *server)
{
    const uint64_t sequence = (server->last_id + 1) % (UINT64_C(1) << CAKE__CLIENT_SEQUENCE_BITS);
    server->last_id = (uint64_t)server->store->node->id << CAKE__CLIENT_SEQUENCE_BITS | sequence;
    return server->last_id;
}

cake__resp_client_t *cake__client_find(const cake__resp_server_t *server, uint64_t id)
{
    const cake__session_t *session = cake__map_get_u64(&server->context.by_id, id);
    return session == NULL || session->is_closing ? NULL : cake__client_of_session(session);
}

cake__resp_client_t *cake__client_new(cake__resp_server_t *server)
{
    const uint64_t id = cake__next_client_id(server);
    cake__resp_client_t *client = cake__calloc(server->alloc, 1, sizeof *client);
    if (client == NULL || cake__map_put_u64(&server->context.by_id, id, &client->session) != 0) {
        cake__free(server->alloc, client);
        return NULL;
    }
    server->accepted++;
    client->server = server;
    cake__session_init(&client->session, &server->context);
    cake__merging_add_session(&client->session, &client->merging);
    client->session.consistent = &client->consistent;
    client->session.id = id;
    client->since_ms = client->active_ms = cake__wall_ms(server->store->env);
    client->connection.timer = CAKE_TIMER_INIT(on_timer, client);
    client->connection.stall_timer = CAKE_TIMER_INIT(on_stall_timer, client);
    cake__buf_init(&client->connection.sent, server->alloc);
    client->session.out.max = client->connection.sent.max = REPLY_MAX;
    if (cake__needs_auth(&client->session))
        cake__timer_arm_ms(server->store->env, &client->connection.timer, AUTH_TIMEOUT_MS);

    cake__list_push_back(&server->context.sessions, &client->session.link);
    return client;
}

static void accept_client(cake__resp_server_t *server, cake_stream_t *stream, bool is_cluster)
{
    static const cake_stream_handlers_t handlers = {
        .on_buffer = on_buffer, .on_read = on_read, .on_written = on_sent, .on_closed = cake__client_closed};
    const cake_env_ops_t *ops = server->store->env->ops;
    bool is_extra = server->context.by_id.count >= server->max_clients;
    cake_addr_t peer;
    ops->stream_peer(stream, &peer);
    const bool is_socket = !is_cluster && peer.family == 0 && server->listeners.socket != NULL;
    cake_tls_t *tls = is_socket ? NULL : server->tls; /* A Unix socket does not use TLS. */
    /* A TLS handshake could take any time, so surplus TLS clients get no error. */
    size_t rejections_max = tls == NULL ? REJECTIONS_MAX : 0;
    bool is_taken = server->ended == NULL && server->context.by_id.count < server->max_clients + rejections_max &&
                    (tls == NULL || ops->stream_secure(stream, tls) == 0);
    cake__resp_client_t *client = is_taken ? cake__client_new(server) : NULL;
    server->rejected += is_extra;
    if (client == NULL) {
        ops->stream_close(stream);
        return;
    }
    client->connection.stream = stream;
    client->session.peer = peer;
    client->session.is_cluster = is_cluster;
    client->session.socket_path = is_socket ? server->listeners.socket_path : NULL;
    ops->stream_start(stream, &handlers, client);
    if (is_extra) {
        const cake__reply_t reply = cake__reply_to(&client->session);
        cake__reply_error(&reply, "ERR max number of clients reached");
        client->session.closes_after_reply = true;
        cake__client_resume(client);
    }
}

void cake__client_accept(void *server, cake_stream_t *stream)
{
    accept_client(server, stream, false);
}

void cake__client_accept_cluster(void *server, cake_stream_t *stream)
{
    accept_client(server, stream, true);
}
