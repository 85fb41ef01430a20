/* The bytes of connections, and their beginning and end. */
#include "resp/clients/batch.h"
#include "resp/clients/caller.h"
#include "resp/clients/rights.h"
#include "resp/clients/tracking.h"
#include "resp/commands/listing.h"
#include "resp/server.h"

#define PIECE         16384u      /* bytes to read at a time, at least */
#define KEPT_MAX      (64u << 10) /* of a buffer that is empty */
#define AHEAD_MAX     (1u << 20)  /* bytes that are read ahead of the commands */
#define STRANGER_MAX  (1u << 18)  /* the same before AUTH */
#define PUSHED_MAX    (8u << 20)  /* messages that a subscriber has not read: it is cut */
#define ANSWER_MAX    (1u << 30)  /* of one command: its client is cut */
#define STRANGER_MS   60000u      /* for AUTH */
#define STALL_MS      10000u
#define AWAY_MAX      64u    /* that are told at a time that there are too many; others are just closed */
#define WAIT_SLICE_MS 60000u /* the time of day may jump */
#define REPLICAS_MS   20u    /* between looks at what replicas have got by catching up */

static const cake_env_ops_t *ops_of(const cake__resp_client_t *client)
{
    return client->server->store->env->ops;
}

void cake__client_close(cake__resp_client_t *client)
{
    if (!client->is_closing && client->batch != NULL)
        cake__batch_close(client->batch);
    else if (!client->is_closing)
        ops_of(client)->stream_close(client->stream);
    client->is_closing = true;
    client->server->protection.buffered -= client->buffered;
    client->buffered = 0;
}

bool cake__client_has_gone(const cake__resp_client_t *client)
{
    return client->is_closing || (client->batch != NULL ? cake__batch_is_abandoned(client->batch) : client->has_ended);
}

/* ---- out ----------------------------------------------------------------------------------------------------------*/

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

static void send_answers(cake__resp_client_t *client)
{
    if (client->is_writing || client->out.len == 0)
        return;
    if (client->batch != NULL) {
        cake__batch_take_replies(client->batch);
        return;
    }
    const cake__buf_t sent = client->sent;
    client->sent = client->out;
    client->out = sent;
    client->asked = 0;
    const cake_slice_t bytes = cake__buf_slice(&client->sent);
    client->server->bytes_out += bytes.len;
    client->bytes_out += bytes.len;
    client->is_writing = ops_of(client)->stream_write(client->stream, &bytes, 1) == 0;
    if (!client->is_writing)
        cake__client_close(client);
}

void cake__client_pushed(cake__resp_client_t *client)
{
    if (client->is_writing && client->out.len > client->asked + PUSHED_MAX)
        cake__protection_disconnect(client, "it has more than 8 MiB of unread messages");
    cake__client_go_on(client);
}

static void on_sent(void *arg, int err)
{
    cake__resp_client_t *client = arg;
    client->is_writing = false;
    cake__buf_reuse(&client->sent);
    if (err != 0)
        cake__client_close(client);
    cake__client_go_on(client);
}

/* ---- in -----------------------------------------------------------------------------------------------------------*/

static bool is_read_by_step(const cake__resp_client_t *client)
{
    return client->is_in_step && client->server->step.is_reading;
}

/* Many clients send a whole pipeline before they read: while answers wait for that, we take much more of it. */
static bool wants_bytes(const cake__resp_client_t *client)
{
    if (is_read_by_step(client))
        return client->more.len < STRANGER_MAX;
    size_t ahead = client->in.len - client->at;
    if (client->is_half || ahead < STRANGER_MAX)
        return true;
    const uint64_t pipeline_max = cake__max_u64(CAKE__COMMAND_MAX, client->server->protection.buffer_limit / 4);
    return !cake__is_stranger(client) && ahead < (client->out.len < CAKE__UNREAD_MAX ? AHEAD_MAX : pipeline_max);
}

static uint64_t bytes_taken(const cake__resp_client_t *client)
{
    uint64_t taken = client->commands;
    if (ops_of(client)->version >= 3 && ops_of(client)->stream_taken != NULL)
        (void)ops_of(client)->stream_taken(client->stream, &taken);
    return taken;
}

static bool is_backed_up(const cake__resp_client_t *client)
{
    return !client->is_closing && !client->is_in_step && client->is_stopped && client->is_writing &&
           client->out.len >= CAKE__UNREAD_MAX;
}

/* A client that is blocked in sending never reads its replies, so both sides would wait forever. */
static void watch_for_stall(cake__resp_client_t *client)
{
    if (client->stall_timer.is_armed || !is_backed_up(client))
        return;
    client->taken = bytes_taken(client);
    cake__timer_arm_ms(client->server->store->env, &client->stall_timer, STALL_MS);
}

static void on_stall_timer(void *arg)
{
    cake__resp_client_t *client = arg;
    if (is_backed_up(client) && bytes_taken(client) == client->taken)
        cake__protection_disconnect(client, "it keeps sending commands without reading the replies");
    watch_for_stall(client);
}

/* Room grows with what has arrived, whatever length is announced. */
static void on_buffer(void *arg, void **data, size_t *size)
{
    cake__resp_client_t *client = arg;
    cake__buf_t *in = is_read_by_step(client) ? &client->more : &client->in;
    client->is_stopped = !wants_bytes(client);
    *size = 0;
    watch_for_stall(client);
    if (client->is_stopped)
        return;
    if (!cake__buf_reserve(in, in->len < PIECE / 2 ? PIECE - in->len : PIECE)) {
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
    client->has_ended = len == 0;
    client->server->bytes_in += (size_t)len;
    client->bytes_in += (size_t)len;
    cake__latency_start(client);
    if (is_read_by_step(client)) {
        client->more.len += (size_t)len;
    } else {
        client->in.len += (size_t)len;
        client->is_half = false;
    }
    cake__client_go_on(client);
}

/* What is left moves to the front only when that is less than what was done: else long pipelines would take ages. */
static void drop_done(cake__resp_client_t *client)
{
    size_t left = client->in.len - client->at;
    if (client->at == 0 || left > client->at)
        return;
    memmove(client->in.data, client->in.data + client->at, left);
    client->in.len = left;
    client->at = 0;
    if (left == 0)
        cake__buf_reuse(&client->in);
    if (left == 0 && client->request.capacity * sizeof(cake_slice_t) > KEPT_MAX)
        cake__resp_free(&client->request);
}

/* ---- turns --------------------------------------------------------------------------------------------------------*/

void cake__client_wake(cake__resp_client_t *client)
{
    client->is_woken = true;
    if (!client->is_waiting)
        return;
    client->is_waiting = false;
    ops_of(client)->timer_cancel(client->server->store->env, &client->timer);
    cake__client_go_on(client);
}

static void on_timer(void *arg)
{
    cake__resp_client_t *client = arg;
    if (cake__is_stranger(client)) {
        cake__client_close(client);
        return;
    }
    client->is_overdue = true;
    cake__client_wake(client);
}

static void wait_on(cake__resp_client_t *client)
{
    cake_env_t *env = client->server->store->env;
    if (client->timer.is_armed)
        return;
    uint64_t now_ms = cake__wall_ms(env),
             left_ms = client->waits_until_ms - cake__min_u64(client->waits_until_ms, now_ms);
    uint64_t most_ms = client->interests.counts[CAKE__REPLICAS] > 0 ? REPLICAS_MS : WAIT_SLICE_MS;
    cake__timer_arm_ms(env, &client->timer, cake__min_u64(left_ms, most_ms));
}

/* Who sends WAIT behind its writes gets all answers in one piece, unless that takes longer than REPLICAS_MS. */
static bool lingers(const cake__resp_client_t *client)
{
    cake_slice_t words[CAKE__RESP_PEEKED];
    if (client->at == client->in.len || client->is_overdue || client->ends || client->has_ended ||
        client->out.len >= PIECE)
        return false;
    if (client->interests.counts[CAKE__REPLICAS] > 0)
        return true;
    if (cake__resp_peek(cake__slice(client->in.data + client->at, client->in.len - client->at), words) == 0)
        return false;
    const cake__command_t *next = cake__command_find(&client->server->runtime.table, words[0]);
    return next != NULL && next->role == ROLE_WAIT;
}

void cake__client_go_on(cake__resp_client_t *client)
{
    if (client->is_in_step || client->is_held || client->is_closing)
        return;
    if (client->in.err != 0 || client->out.err != 0) {
        cake__protection_disconnect(client, "there is not enough memory for its commands or replies");
        return;
    }
    cake__latency_record(client);
    drop_done(client);
    shrink_replies(&client->out);
    cake__protection_measure(client);
    if (!client->is_closing && !lingers(client))
        send_answers(client);
    bool has_command = !client->ends && !client->is_half && !client->is_waiting && client->at < client->in.len;
    bool is_over = client->ends || (client->has_ended && !has_command);
    if (is_over && !client->is_writing)
        cake__client_close(client);
    if (client->is_closing)
        return;
    if (client->is_waiting)
        wait_on(client);
    if (client->is_stopped && wants_bytes(client)) {
        client->is_stopped = false;
        ops_of(client)->stream_resume(client->stream);
    }
    watch_for_stall(client);
    if (has_command && client->out.len < CAKE__UNREAD_MAX && !cake__list_is_linked(&client->place) &&
        !cake__errand_is_out(client) && !cake__forward_is_out(client) && !cake__census_is_waiting(client) &&
        !cake__busy_is_inquiring(client)) {
        cake__list_push_back(client->waits_until_ms != 0 ? &client->server->woken : &client->server->ready,
                             &client->place);
        cake__step_want(client->server);
    }
}

/* ---- beginning and end --------------------------------------------------------------------------------------------*/

void cake__client_reset(cake__resp_client_t *client)
{
    client->version = 2;
    client->db = client->skips = 0;
    client->name[0] = '\0';
    client->user = NULL;
    client->is_silent = client->keeps_idle_times = client->avoids_eviction = false;
    cake__multi_end(client);
    cake__unwatch(client);
    cake__tracking_end(client);
    for (cake__interest_kind_t kind = 0; kind < CAKE__INTEREST_KINDS; kind++)
        cake__interests_end(client, kind);
}

static void reset_buffers(cake__resp_client_t *client, const cake_alloc_t *alloc)
{
    cake__buf_t *const bufs[] = {&client->in,     &client->more, &client->out,  &client->sent,
                                 &client->queued, &client->gaps, &client->owed, &client->caller.resume};
    for (size_t i = 0; i < CAKE_COUNT_OF(bufs); i++) {
        cake__buf_free(bufs[i]);
        cake__buf_init(bufs[i], alloc);
    }
}

void cake__client_free(cake__resp_client_t *client)
{
    cake__resp_server_t *server = client->server;
    if (client->batch != NULL)
        cake__batch_finish(client->batch);
    cake__client_reset(client);
    cake__listing_drop(&client->caller.listing);
    cake__errand_drop(client);
    cake__forward_drop(client);
    cake__census_drop(client);
    cake__busy_drop(client);
    cake__list_remove(&client->link);
    cake__list_remove(&client->place);
    (void)cake__map_remove_u64(&server->by_id, client->id);
    cake__resp_free(&client->request);
    reset_buffers(client, NULL);
    cake__free(server->alloc, client);
}

void cake__client_closed(void *arg)
{
    cake__resp_client_t *client = arg;
    cake__resp_server_t *server = client->server;
    client->is_closed = client->is_closing = true;
    cake__client_close(client);
    ops_of(client)->timer_cancel(server->store->env, &client->stall_timer);
    ops_of(client)->timer_cancel(server->store->env, &client->timer);
    if (client->is_in_step)
        return;
    cake__list_remove(&client->place);
    cake__list_push_back(&server->gone, &client->place);
    cake__step_want(server);
}

cake__resp_client_t *cake__client_new(cake__resp_server_t *server)
{
    cake__resp_client_t *client = cake__calloc(server->alloc, 1, sizeof *client);
    if (client == NULL || cake__map_put_u64(&server->by_id, server->last_id + 1, client) != 0) {
        cake__free(server->alloc, client);
        return NULL;
    }
    client->server = server;
    client->caller = (cake__caller_t){.ops = &cake__client_ops.caller, .runtime = &server->runtime};
    client->id = ++server->last_id;
    client->since_ms = client->active_ms = cake__wall_ms(server->store->env);
    client->timer = CAKE_TIMER_INIT(on_timer, client);
    client->stall_timer = CAKE_TIMER_INIT(on_stall_timer, client);
    client->request.alloc = server->alloc;
    client->version = 2;
    reset_buffers(client, server->alloc);
    client->out.max = client->sent.max = ANSWER_MAX;
    if (server->users != NULL)
        cake__timer_arm_ms(server->store->env, &client->timer, STRANGER_MS);
    for (size_t kind = 0; kind < CAKE__INTEREST_KINDS; kind++)
        cake__list_init(&client->interests.lists[kind]);
    cake__list_init(&client->link);
    cake__list_init(&client->place);
    cake__list_push_back(&server->clients, &client->link);
    return client;
}

void cake__client_accept(void *arg, cake_stream_t *stream)
{
    static const cake_stream_handlers_t handlers = {
        .on_buffer = on_buffer, .on_read = on_read, .on_written = on_sent, .on_closed = cake__client_closed};
    cake__resp_server_t *server = arg;
    const cake_env_ops_t *ops = server->store->env->ops;
    bool is_extra = server->by_id.count >= server->max_clients;
    size_t told_max = server->tls == NULL ? AWAY_MAX : 0; /* a handshake could take any time */
    bool is_taken = server->ended == NULL && server->by_id.count < server->max_clients + told_max &&
                    (server->tls == NULL || ops->stream_secure(stream, server->tls) == 0);
    cake__resp_client_t *client = is_taken ? cake__client_new(server) : NULL;
    server->rejected += is_extra;
    if (client == NULL) {
        ops->stream_close(stream);
        return;
    }
    client->stream = stream;
    ops->stream_peer(stream, &client->peer);
    ops->stream_start(stream, &handlers, client);
    if (is_extra) {
        const cake__reply_t reply = cake__reply_to(client);
        cake__reply_error(&reply, "ERR max number of clients reached");
        client->ends = true;
        cake__client_go_on(client);
    }
}
