#include "resp/server/relay.h"

#include "resp/modes/consistent/control/control.h"
#include "resp/modes/consistent/routing/route.h"
#include "resp/modes/consistent/routing/wakeups.h"
#include "resp/modes/consistent/shards/announce.h"
#include "resp/server/server.h"
#include "store/frontend.h"

#define VERSION         1u
#define RECORDS_VERSION 2u
#define RECORD_FLAGS    128u
#define HEAD_BYTES      19u
#define QUEUED_MAX      (8u << 20) /* Messages are lost beyond this many bytes for one node, or from all nodes. */
#define QUIET_MS        1000u
#define CALL_MS         5000u

typedef struct line {
    cake__list_t link;
    cake__resp_server_t *server;
    uint16_t node_id;
    cake__buf_t queued;
    uint64_t queued_count, sent_count;
    bool is_due;           /* The node needs a call, even if there are no messages. */
    bool has_records;      /* The queue contains records of redirect.h. */
    cake__outcall_t *call; /* The call is NULL unless one is in flight. */
    bool has_called;       /* The node has called since our call began, so its response may be outdated. */
    uint64_t skip_until_ns;
    uint64_t received_run, received_number;
} peer_link_t;

/* Returns NULL if there is no memory. */
static peer_link_t *link_to(cake__resp_server_t *server, uint16_t node_id)
{
    CAKE_LIST_FOR_EACH(link, &server->relay.lines)
    if (CAKE_CONTAINER_OF(link, peer_link_t, link)->node_id == node_id)
        return CAKE_CONTAINER_OF(link, peer_link_t, link);
    peer_link_t *line = cake__calloc(server->alloc, 1, sizeof *line);
    if (line == NULL)
        return NULL;
    line->server = server;
    line->node_id = node_id;
    cake__buf_init(&line->queued, server->alloc);
    cake__list_init(&line->link);
    cake__list_push_back(&server->relay.lines, &line->link);
    return line;
}

/* ---- Sending ----------------------------------------------------------------------------------------------------- */

static void flush_later(cake__resp_server_t *server)
{
    server->store->env->ops->defer(server->store->env, &server->relay.flush);
}

static void on_response(cake_reply_t *reply, void *arg)
{
    peer_link_t *line = arg;
    cake__resp_server_t *server = line->server;
    int err = cake_reply_err(reply);
    const cake_slice_t body = cake_reply_body(reply);
    bool has_nobody = err == CAKE_EUNAVAILABLE || (err == 0 && body.len == 1 && *(const uint8_t *)body.data == 0);
    if (has_nobody && !line->has_called)
        line->skip_until_ns = cake__deadline_ns(server->store->env, QUIET_MS);
    server->relay.lost += err != 0 && !has_nobody ? line->sent_count : 0;
    line->call = NULL;
    server->context.calls--;
    cake_reply_free(reply);
    if (line->is_due)
        flush_later(server);
    cake__server_check_closed(server);
}

static void call(peer_link_t *line)
{
    cake__resp_server_t *server = line->server;
    uint8_t head[HEAD_BYTES] = {line->has_records ? RECORDS_VERSION : VERSION};
    cake__store_le(head + 1, cake_node_id(server->store->node), 2);
    cake__store_le(head + 3, server->context.run_id, 8);
    cake__store_le(head + 11, ++server->relay.number, 8);
    const cake_slice_t parts[] = {cake__slice(head, sizeof head), cake__buf_slice(&line->queued)};
    int err = cake__store_call_path(server->store, line->node_id, "/" CAKE__RESP_SERVICE "/publish", parts,
                                    line->queued.len > 0 ? 2 : 1, CALL_MS, on_response, line, &line->call);
    server->context.calls += err == 0;
    *(err == 0 ? &server->relay.sent : &server->relay.lost) += line->queued_count;
    line->sent_count = line->queued_count;
    line->queued_count = 0;
    line->is_due = line->has_records = line->has_called = false;
    cake__buf_free(&line->queued);
}

static void flush(void *arg)
{
    cake__resp_server_t *server = arg;
    CAKE_LIST_FOR_EACH(link, &server->relay.lines)
    {
        peer_link_t *line = CAKE_CONTAINER_OF(link, peer_link_t, link);
        if (line->is_due && line->call == NULL && server->ended == NULL)
            call(line);
    }
}

/* Returns false if the queue is full. */
static bool append(cake__buf_t *queued, unsigned flags, cake_slice_t first, cake_slice_t second)
{
    const size_t len = queued->len;
    if (len < QUEUED_MAX) {
        cake__put_u8(queued, (uint8_t)flags);
        cake__put_string(queued, first);
        cake__put_string(queued, second);
    }
    queued->len = queued->err == 0 ? queued->len : len;
    queued->err = 0;
    return queued->len > len;
}

static void enqueue(peer_link_t *line, const cake__message_t *message, bool sends_db)
{
    const unsigned flags = (message->kind == CAKE__SHARD) | (sends_db ? (message->db + 1) << 1 : 0);
    const bool is_queued = append(&line->queued, flags, message->channel, message->text);
    *(is_queued ? &line->queued_count : &line->server->relay.lost) += 1;
}

void cake__relay_add_record(cake__resp_server_t *server, uint16_t node_id, cake_slice_t header, cake_slice_t keys)
{
    peer_link_t *line = link_to(server, node_id);
    if (line == NULL ||
        !append(&line->queued, RECORD_FLAGS, header, keys.len <= QUEUED_MAX ? keys : cake__slice(NULL, 0)))
        return;
    line->is_due = line->has_records = true;
    flush_later(server);
}

/* If the message is NULL, every node gets an empty call, even without subscribers. Nodes of version 0.1.0 have no Redis
 * port. */
static void send_to_all(cake__resp_server_t *server, const cake__message_t *message)
{
    for (cake__peer_view_t view = {0}; cake__store_next_peer(server->store, &view);) {
        peer_link_t *line = view.is_up && view.may_serve_redis ? link_to(server, view.node_id) : NULL;
        if (line == NULL || (message != NULL && server->context.phase.now_ns < line->skip_until_ns))
            continue;
        if (message != NULL)
            enqueue(line, message, view.has_format_2);
        line->is_due = true;
        flush_later(server);
    }
}

void cake__relay_add(cake__resp_server_t *server, const cake__message_t *message)
{
    send_to_all(server, message);
}

void cake__relay_listen(cake__resp_server_t *server)
{
    send_to_all(server, NULL);
}

/* ---- Receiving --------------------------------------------------------------------------------------------------- */

/* The two strings of a record take the place of the channel and the text. */
static bool read_message(cake__reader_t *reader, cake__message_t *out, bool *is_record)
{
    const unsigned flags = cake__get_u8(reader), db = (flags >> 1) - 1;
    *out = (cake__message_t){.kind = (flags & 1) != 0 ? CAKE__SHARD : CAKE__CHANNEL,
                             .db = db < CAKE_REDIS_DBS_MAX ? db : CAKE__NO_DB};
    *is_record = flags == RECORD_FLAGS;
    out->channel = cake__get_string(reader, SIZE_MAX);
    out->text = cake__get_string(reader, SIZE_MAX);
    return reader->err == 0;
}

/* A call that has timed out may arrive after the next call, and is then rejected. */
static int receive(cake__resp_server_t *server, cake_slice_t body)
{
    cake__reader_t reader = cake__reader(body.data, body.len);
    cake__buf_t *received = &server->relay.received;
    cake__message_t message;
    bool is_record;
    const unsigned version = cake__get_u8(&reader);
    if (version != VERSION && version != RECORDS_VERSION)
        return CAKE_EVERSION;
    uint16_t node_id = cake__get_u16(&reader);
    uint64_t run = cake__get_u64(&reader), number = cake__get_u64(&reader);
    while (cake__reader_left(&reader) > 0)
        (void)read_message(&reader, &message, &is_record);
    peer_link_t *line = reader.err != 0 ? NULL : link_to(server, node_id);
    if (line == NULL)
        return reader.err != 0 ? CAKE_EPARSE : CAKE_ENOMEM;
    if ((run == line->received_run && number <= line->received_number) || received->len >= QUEUED_MAX)
        return CAKE_EBUSY;
    line->received_run = run;
    line->received_number = number;
    if (body.len == HEAD_BYTES || version == RECORDS_VERSION) { /* Records may hide the call for a first subscriber. */
        line->has_called = true;
        line->skip_until_ns = 0;
    }
    cake__put_bytes(received, (const uint8_t *)body.data + HEAD_BYTES, body.len - HEAD_BYTES);
    int err = received->err;
    received->err = 0;
    cake__step_request(&server->merging);
    return err;
}

static void on_call(cake_rpc_call_t *call, void *arg)
{
    cake__resp_server_t *server = arg;
    int err = receive(server, cake_rpc_body(call));
    const uint8_t has_some = cake__has_subscribers(&server->context);
    (void)(err != 0 ? cake_rpc_fail(call, err, NULL) : cake_rpc_reply(call, &has_some, 1));
}

void cake__relay_deliver(cake__resp_server_t *server)
{
    cake__reader_t reader = cake__reader(server->relay.received.data, server->relay.received.len);
    cake__message_t message;
    bool is_record;
    while (read_message(&reader, &message, &is_record)) {
        if (is_record)
            cake__redirect_receive(server, message.channel, message.text);
        else
            cake__message_deliver(&server->context, &message);
    }
    cake__buf_free(&server->relay.received);
}

/* ---- Lifetime ---------------------------------------------------------------------------------------------------- */

void cake__relay_init(cake__resp_server_t *server)
{
    cake__list_init(&server->relay.lines);
    cake__buf_init(&server->relay.received, server->alloc);
    server->relay.flush = CAKE_DEFERRED_INIT(flush, server);
}

/* The call may come from within cake__relay_stop, so closing continues in a later step. */
static void on_removed(void *arg)
{
    cake__resp_server_t *server = arg;
    server->relay.is_serving = false;
    cake__step_request(&server->merging);
}

static void on_busy_warning(cake_rpc_call_t *call, void *server)
{
    cake__busy_serve_warning(call, &((cake__resp_server_t *)server)->consistent);
}

static void on_busy_inquiry(cake_rpc_call_t *call, void *server)
{
    cake__busy_serve_inquiry(call, &((cake__resp_server_t *)server)->consistent);
}

static void on_move(cake_rpc_call_t *call, void *server)
{
    cake__announce_serve(call, &((cake__resp_server_t *)server)->consistent);
}

static void on_wakeups(cake_rpc_call_t *call, void *server)
{
    cake__wakeups_serve(call, &((cake__resp_server_t *)server)->consistent);
}

static void on_dialog(cake_rpc_call_t *call, void *server)
{
    cake__routes_serve_dialog(call, &((cake__resp_server_t *)server)->consistent);
}

static void on_samples(cake_rpc_call_t *call, void *server)
{
    cake__control_serve_samples(call, &((cake__resp_server_t *)server)->consistent);
}

int cake__relay_start(cake__resp_server_t *server)
{
    static const cake_rpc_method_t methods[] = {{"publish", on_call, 0},
                                                {"census", cake__pubsub_serve, 0},
                                                {"clients", cake__clients_on_call, 0},
                                                {"redirect", cake__redirect_on_call, 0},
                                                {"busy", on_busy_warning, 0},
                                                {"inquire", on_busy_inquiry, 0},
                                                {"moved", on_move, 0},
                                                {"wake", on_wakeups, 0},
                                                {CAKE__DIALOG_METHOD, on_dialog, 0},
                                                {"samples", on_samples, 0}};
    const cake_rpc_service_t service = {CAKE__RESP_SERVICE, methods, CAKE_COUNT_OF(methods), server, on_removed};
    int err = cake_node_add_service(server->store->node, &service);
    server->relay.is_serving = err == 0;
    return err;
}

void cake__relay_stop(cake__resp_server_t *server)
{
    CAKE_LIST_FOR_EACH(link, &server->relay.lines)
    if (CAKE_CONTAINER_OF(link, peer_link_t, link)->call != NULL)
        cake_call_cancel(CAKE_CONTAINER_OF(link, peer_link_t, link)->call->call);
    if (cake_node_remove_service(server->store->node, CAKE__RESP_SERVICE) != 0)
        on_removed(server);
}

void cake__relay_free(cake__resp_server_t *server)
{
    while (!cake__list_is_empty(&server->relay.lines)) {
        peer_link_t *line = CAKE_CONTAINER_OF(cake__list_pop_front(&server->relay.lines), peer_link_t, link);
        cake__buf_free(&line->queued);
        cake__free(server->alloc, line);
    }
    cake__buf_free(&server->relay.received);
}
