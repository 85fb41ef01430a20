/* stream.c carries records between nodes. Every write to a stream starts with a heartbeat, so a receiver always knows
 * the identity of the sender and the position of its disk.
 *
 * Senders repeat a record when its reply is late. On a slow link, the first copy of a large record is then still on its
 * way, and each further copy would delay the reply to the next record even more. A stream therefore drops a copy of a
 * large record until the peer has confirmed that the original has left the stream:
 *
 *      RECEIPT     u8 is_reply | varint number of the large records that precede the request */
#include "group/remote/remote.h"
#include "group/replica.h"
#include "node/features.h"

#define LENGTH_BYTES 4u
#define HEADER_BYTES (LENGTH_BYTES + 1u + 8u)
#define OUTBOX_BYTES (16u << 20)  /* An outbox of this size accepts no further record. */
#define KEEP_BYTES   (128u << 10) /* An empty buffer keeps at most this much memory. */
#define LARGE_BYTES  (16u << 10)
#define KEY_BYTES    512u       /* These first bytes of a record hold the numbers that identify its contents. */
#define PIECE_BYTES  (1u << 20) /* A stream copies its input, so it gets a long outbox in pieces. */
#define TRANSIT_KEYS 256u

/* An APPEND_ENTRIES message has 12 numbers and each entry has 3, of which each needs at most 10 bytes. */
_Static_assert(HEADER_BYTES + (12 + 3) * 10 + CAKE__GROUP_ENTRY_MAX <= CAKE__GROUP_LARGE_RECORD_MAX,
               "every follower must accept the message that carries the largest entry");
_Static_assert(CAKE__GROUP_HEADERS_MAX + 2 * CAKE__GROUP_BATCH_BYTES + CAKE__EXECUTED_ITEM_MAX <=
                   CAKE__GROUP_COMMON_RECORD_MAX,
               "every leader must accept the request that carries the largest item");
_Static_assert(CAKE__GROUP_HEADERS_MAX + 2 * CAKE__GROUP_BATCH_BYTES + CAKE__EXECUTED_LARGE_ITEM_MAX <=
                   CAKE__GROUP_LARGE_RECORD_MAX,
               "a leader of this version must accept the request that carries a large item");

typedef struct {
    cake__list_t link;
    cake_groups_t *groups;
    cake_rpc_call_t *call;
    uint64_t number;
    cake__group_peer_t *peer; /* This is the sender according to the latest heartbeat, or NULL. */
    cake__buf_t bytes;        /* These bytes have arrived but are not a complete record yet. */
} inbound_t;

/* The large records of one outgoing stream are numbered from 0. */
typedef struct cake__transit {
    uint64_t count;
    uint64_t confirmed;          /* This many records have left the stream. */
    uint64_t keys[TRANSIT_KEYS]; /* The key of record N is at the position N % TRANSIT_KEYS. */
} transit_t;

static void empty_buffer(cake__buf_t *buffer)
{
    if (buffer->capacity > KEEP_BYTES)
        cake__buf_free(buffer);
    cake__buf_clear(buffer);
}

/* ---- Sending ----------------------------------------------------------------------------------------------------- */

static void start_record(cake__group_peer_t *peer, cake__group_record_kind_t kind, uint64_t group_id)
{
    peer->record_start = peer->outbox.len;
    cake__put_u32(&peer->outbox, 0);
    cake__put_u8(&peer->outbox, (uint8_t)kind);
    cake__put_u64(&peer->outbox, group_id);
}

/* A record that the peer would reject is dropped here, because it would break the stream of all groups. */
static void finish_record(cake__group_peer_t *peer)
{
    cake__buf_t *outbox = &peer->outbox;
    const size_t len = outbox->len - peer->record_start;
    cake__groups_note_copy(peer->groups, len);
    if (len > LENGTH_BYTES + peer->groups->peers->limits.record_bytes ||
        (len > LENGTH_BYTES + CAKE__GROUP_COMMON_RECORD_MAX &&
         !cake__node_understands(peer->groups->node, peer->node_id, CAKE__FEATURE_BOUNDS)))
        outbox->err = CAKE_ETOOBIG;
    if (cake__buf_keep(outbox, peer->record_start))
        cake__store_le(outbox->data + peer->record_start, outbox->len - peer->record_start - LENGTH_BYTES,
                       LENGTH_BYTES);
    cake__groups_schedule_turn(peer->groups);
}

static void send_receipt(cake__group_peer_t *peer, bool is_reply, uint64_t count)
{
    cake__buf_t *body = cake__group_record_begin(peer, CAKE__GROUP_RECEIPT, 0);
    if (body == NULL)
        return;
    cake__put_u8(body, is_reply);
    cake__put_varint(body, count);
    finish_record(peer);
}

static void on_receipt(cake__group_peer_t *peer, cake_slice_t body)
{
    cake__reader_t reader = cake__reader(body.data, body.len);
    const bool is_reply = cake__get_u8(&reader) != 0;
    const uint64_t count = cake__get_varint(&reader);
    if (reader.err == 0 && !is_reply)
        send_receipt(peer, true, count);
    else if (reader.err == 0 && peer->transit != NULL && count <= peer->transit->count)
        peer->transit->confirmed = count;
}

/* Returns whether the current record repeats one that may be in transit, and otherwise remembers a large record.
 * Effects are exempt, because no timer repeats them. */
static bool is_in_transit(cake__group_peer_t *peer)
{
    const size_t len = peer->outbox.len - peer->record_start;
    if (len < LARGE_BYTES || peer->outbox.err != 0 || peer->stream == NULL)
        return false;
    const uint8_t *record = peer->outbox.data + peer->record_start;
    if (record[LENGTH_BYTES] == CAKE__GROUP_EFFECTS ||
        !cake__node_understands(peer->groups->node, peer->node_id, CAKE__FEATURE_FEEDS) ||
        (peer->transit == NULL && (peer->transit = cake__calloc(peer->groups->alloc, 1, sizeof(transit_t))) == NULL))
        return false;
    transit_t *transit = peer->transit;
    const uint64_t key = cake__group_checksum(cake__slice(record, KEY_BYTES), len);
    for (uint64_t n = transit->count; n > transit->confirmed && transit->count - n < TRANSIT_KEYS; n--) {
        if (transit->keys[(n - 1) % TRANSIT_KEYS] == key)
            return true;
    }
    transit->keys[transit->count++ % TRANSIT_KEYS] = key;
    return false;
}

void cake__group_record_end(cake__group_peer_t *peer)
{
    if (!is_in_transit(peer)) {
        finish_record(peer);
        return;
    }
    peer->outbox.len = peer->record_start;
    send_receipt(peer, false, peer->transit->count);
}

static void lead_with_heartbeat(cake__group_peer_t *peer)
{
    if (peer->outbox.len > 0 || peer->stream == NULL)
        return;
    start_record(peer, CAKE__GROUP_HEARTBEAT, 0);
    cake__group_peer_encode_heartbeat(peer, &peer->outbox);
    finish_record(peer);
}

bool cake__group_peer_can_send(const cake__group_peer_t *peer)
{
    return peer != NULL && peer->is_up && peer->outbox.len < OUTBOX_BYTES;
}

cake__buf_t *cake__group_record_begin(cake__group_peer_t *peer, cake__group_record_kind_t kind, uint64_t group_id)
{
    if (!cake__group_peer_can_send(peer))
        return NULL;
    lead_with_heartbeat(peer);
    start_record(peer, kind, group_id);
    peer->groups->stats.messages_sent += peer->stream != NULL;
    return &peer->outbox;
}

static void on_writable(void *peer)
{
    cake__groups_schedule_turn(((cake__group_peer_t *)peer)->groups);
}

static void on_outbound_ended(cake_reply_t *reply, void *arg)
{
    cake__group_peer_t *peer = arg;
    cake_reply_free(reply);
    cake_call_free(peer->stream);
    peer->stream = NULL;
    cake__free(peer->groups->alloc, peer->transit);
    peer->transit = NULL;
    peer->flags &= (uint8_t)~CAKE__GROUP_HEARS_YOU;
    cake__buf_free(&peer->outbox);
    peer->written_len = 0;
    cake__group_peer_update(peer);
    peer->groups->pending--;
}

void cake__group_stream_beat(cake__group_peer_t *peer)
{
    static const cake_stream_events_t events = {.on_writable = on_writable};
    const cake_call_options_t options = {.size = sizeof options, .timeout_ms = CAKE_NO_TIMEOUT};
    cake_groups_t *groups = peer->groups;
    cake_channel_t *channel;
    if (peer == groups->peers->self || !cake__wal_has_identity(groups->wal) || groups->phase >= CAKE__GROUPS_CLOSING)
        return;
    if (groups->node->is_preparing) /* Without a stream, the peer is not up, and its records are ignored. */
        return;
    if (peer->stream == NULL && (peer->is_announced || peer->heard_ns != 0) &&
        cake_node_channel(groups->node, peer->node_id, &channel) == 0 &&
        cake_channel_stream(channel, "/" CAKE__GROUPS "/records", &options, &events, on_outbound_ended, peer,
                            &peer->stream) == 0)
        groups->pending++;
    lead_with_heartbeat(peer);
}

/* Whole records may be dropped, but the next turn repeats a later piece for which there was no memory. */
static void write_outbox(cake__group_peer_t *peer)
{
    cake__buf_t *outbox = &peer->outbox;
    while (peer->written_len < outbox->len) {
        const size_t rest = outbox->len - peer->written_len, len = rest < 2 * (size_t)PIECE_BYTES ? rest : PIECE_BYTES;
        const int err = cake_call_write(peer->stream, outbox->data + peer->written_len, len);
        if (err == CAKE_EBUSY || (err == CAKE_ENOMEM && peer->written_len > 0))
            return;
        peer->written_len = err == 0 ? peer->written_len + len : outbox->len;
    }
    peer->written_len = 0;
    empty_buffer(outbox);
}

void cake__group_stream_drop_outbox(cake__group_peer_t *peer)
{
    if (peer->written_len > 0)
        cake_call_cancel(peer->stream);
    peer->written_len = 0;
    cake__buf_clear(&peer->outbox);
}

void cake__group_streams_flush(cake_groups_t *groups)
{
    CAKE__GROUP_PEERS_FOR_EACH(peer, groups)
    {
        if (peer->stream != NULL && peer->outbox.len > 0)
            write_outbox(peer);
    }
}

/* ---- Receiving --------------------------------------------------------------------------------------------------- */

/* These records mean nothing to a node that does not know their group. */
static void dispatch_to_group(cake_group_t *group, cake__group_peer_t *peer, unsigned kind, cake_slice_t body)
{
    switch (kind) {
    case CAKE__GROUP_DELETED: /* Without memory, the group stays until it reads its register. */
        cake__group_on_deleted(group, body);
        break;
    case CAKE__GROUP_STATUS:
        cake__group_on_status(group, peer, body);
        break;
    case CAKE__GROUP_LISTEN:
        cake__feed_on_listen(group, peer, body);
        break;
    case CAKE__GROUP_EFFECTS:
        cake__feed_on_effects(group, body);
        break;
    case CAKE__GROUP_PROGRESS:
        cake__feed_on_progress(group, peer, body);
        break;
    case CAKE__GROUP_PROBE:
        cake__replica_reads_on_probe(group, peer, body);
        break;
    case CAKE__GROUP_ECHO:
        cake__replica_reads_on_echo(group, peer, body);
        break;
    default:
        break;
    }
}

static void dispatch_record(cake__group_peer_t *peer, unsigned kind, uint64_t group_id, cake_slice_t body)
{
    cake_group_t *group;
    switch (kind) {
    case CAKE__GROUP_RAFT:
        cake__replica_on_message(peer, group_id, body);
        break;
    case CAKE__GROUP_REQUEST:
        cake__replica_on_request(peer, group_id, body);
        break;
    case CAKE__GROUP_LOCATE:
        cake__group_on_locate(peer, group_id, body);
        break;
    case CAKE__GROUP_INVITE:
        cake__group_on_invite(peer->groups, body);
        break;
    case CAKE__GROUP_REPLY:
        cake__group_on_reply(peer->groups, group_id, body);
        break;
    case CAKE__GROUP_CHECKSUM:
        cake__replica_on_checksums(peer, group_id, body);
        break;
    case CAKE__GROUP_RECEIPT:
        on_receipt(peer, body);
        break;
    default:
        if ((group = cake__map_get_u64(&peer->groups->by_id, group_id)) != NULL)
            dispatch_to_group(group, peer, kind, body);
        break;
    }
}

/* Prefetches the groups of the records from this offset on, and returns the offset after the last of those records. */
static size_t prefetch_records(const inbound_t *inbound, size_t at)
{
    const cake__buf_t *bytes = &inbound->bytes;
    cake_group_t *groups[CAKE__GROUP_PREFETCH];
    size_t count = 0;
    for (size_t i = 0; i < CAKE__GROUP_PREFETCH && at + HEADER_BYTES <= bytes->len; i++) {
        groups[count] =
            cake__map_get_u64(&inbound->groups->by_id, cake__load_le(bytes->data + at + HEADER_BYTES - 8, 8));
        count += groups[count] != NULL && (count == 0 || groups[count] != groups[count - 1]);
        at += LENGTH_BYTES + (size_t)cake__load_le(bytes->data + at, LENGTH_BYTES);
    }
    if (count > 1)
        cake__groups_prefetch(groups, count);
    return at;
}

/* Handles and removes all complete records. Returns 0 or CAKE_EPARSE. */
static int consume_records(inbound_t *inbound)
{
    cake__buf_t *bytes = &inbound->bytes;
    size_t at = 0, prefetched = 0;
    while (bytes->len - at >= LENGTH_BYTES) {
        const size_t len = (size_t)cake__load_le(bytes->data + at, LENGTH_BYTES);
        if (len > inbound->groups->peers->limits.record_bytes)
            return CAKE_EPARSE;
        cake__groups_expect_copies(inbound->groups, len);
        if (len > bytes->len - at - LENGTH_BYTES)
            break;
        if (at >= prefetched)
            prefetched = prefetch_records(inbound, at);
        cake__reader_t record = cake__reader(bytes->data + at + LENGTH_BYTES, len);
        const unsigned kind = cake__get_u8(&record);
        const uint64_t group_id = cake__get_u64(&record);
        if (record.err != 0)
            return CAKE_EPARSE;
        cake__groups_note_copy(inbound->groups, len);
        if (kind == CAKE__GROUP_HEARTBEAT)
            inbound->peer = cake__group_on_heartbeat(inbound->groups, inbound->number, cake__group_get_rest(&record));
        else if (inbound->peer != NULL && inbound->peer->is_up && inbound->peer->inbound == inbound->number)
            dispatch_record(inbound->peer, kind, group_id, cake__group_get_rest(&record));
        at += LENGTH_BYTES + len;
    }
    bytes->len -= at;
    if (bytes->len == 0)
        empty_buffer(bytes);
    else if (at > 0)
        memmove(bytes->data, bytes->data + at, bytes->len);
    return 0;
}

void cake__group_streams_deliver_local(cake_groups_t *groups)
{
    cake__group_peer_t *self = groups->peers->self;
    inbound_t inbound = {.groups = groups, .peer = self, .bytes = self->outbox};
    cake__buf_init(&self->outbox, groups->alloc);
    const int err = consume_records(&inbound);
    CAKE_ASSERT(err == 0);
    if (self->outbox.data == NULL)
        self->outbox = inbound.bytes;
    else
        cake__buf_free(&inbound.bytes);
}

/* The kernel closes the connections of a process that dies, so most failures are noticed here and immediately. */
static void end_inbound(void *arg, int err)
{
    inbound_t *inbound = arg;
    if (inbound->peer != NULL && inbound->peer->inbound == inbound->number) {
        inbound->peer->heard_ns = 0;
        cake__group_peer_update(inbound->peer);
    }
    (void)cake_rpc_fail(inbound->call, err != 0 ? err : CAKE_ECLOSED, NULL);
    cake__list_remove(&inbound->link);
    cake__buf_free(&inbound->bytes);
    cake__free(inbound->groups->alloc, inbound);
}

static void on_data(void *arg, cake_slice_t data)
{
    inbound_t *inbound = arg;
    cake__group_peer_t *peer = inbound->peer;
    inbound->groups->now_ns = cake__now_ns(inbound->groups->env);
    if (peer != NULL && peer->heard_ns != 0 && peer->inbound == inbound->number)
        cake__group_peer_hear(peer); /* On a slow link, one record can delay many heartbeats. */
    cake__put_bytes(&inbound->bytes, data.data, data.len);
    cake_rpc_consume(inbound->call, data.len);
    const int err = inbound->bytes.err != 0 ? inbound->bytes.err : consume_records(inbound);
    if (err != 0)
        end_inbound(inbound, err);
}

static void accept_stream(cake_rpc_call_t *call, void *arg)
{
    static const cake_stream_events_t events = {.on_data = on_data, .on_end = end_inbound};
    cake_groups_t *groups = arg;
    inbound_t *inbound = cake__malloc(groups->alloc, sizeof *inbound);
    if (inbound == NULL) {
        (void)cake_rpc_fail(call, CAKE_ENOMEM, NULL);
        return;
    }
    *inbound = (inbound_t){
        .groups = groups, .call = call, .number = ++groups->peers->inbound_count, .bytes.alloc = groups->alloc};
    cake__list_init(&inbound->link);
    cake__list_push_back(&groups->peers->inbounds, &inbound->link);
    cake_rpc_stream(call, &events, inbound);
}

static void on_service_removed(void *groups)
{
    ((cake_groups_t *)groups)->pending--;
}

int cake__group_streams_start(cake_groups_t *groups)
{
    static const cake_rpc_method_t methods[] = {
        {"records", accept_stream, CAKE_RPC_STREAM}, {"inspect", cake__groups_serve_inspect, 0},
        {"owners", cake__groups_serve_owners, 0},    {"export", cake__groups_serve_export, 0},
        {"count", cake__groups_serve_count, 0},      {"operate", cake__groups_serve_operate, CAKE_RPC_BLOCKING},
        {"salvage", cake__salvage_serve, 0}};
    const cake_rpc_service_t service = {CAKE__GROUPS, methods, CAKE_COUNT_OF(methods), groups, on_service_removed};
    const int err = cake_node_add_service(groups->node, &service);
    groups->peers->has_service = err == 0;
    groups->pending += err == 0;
    return err;
}

void cake__group_streams_stop(cake_groups_t *groups)
{
    if (groups->peers->has_service)
        (void)cake_node_remove_service(groups->node, CAKE__GROUPS);
    CAKE_LIST_FOR_EACH_SAFE(link, &groups->peers->inbounds)
    {
        end_inbound(CAKE_CONTAINER_OF(link, inbound_t, link), CAKE_ECLOSED);
    }
    CAKE__GROUP_PEERS_FOR_EACH(peer, groups)
    {
        if (peer->stream != NULL)
            cake_call_cancel(peer->stream);
    }
}
