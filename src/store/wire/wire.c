/* How operations travel, in batches and in chunks of sessions, and the head that every message of the store has.
 *
 *   hail       version u8, node id u16, run u32, actor u64, flags u8, registry u32 (registry.c), digest u64
 *              flags: 1 has joined, 2 reads packed payloads, 4 it and all nodes that it knows are new or alone,
 *              8 is alone (join.c), 16 tells its version by membership (features.h), 32 leads (stamps.h),
 *              64 its storage takes no documents now, 128 the message ends with its last stamp u64 (wire.h)
 *   operation  flags u8 (1: tombstone, 4: the value begins with a head, base/deadline.h), seq varint, hlc u64, key
 *              string, value string unless it is a tombstone */
#include "store/wire/wire.h"

#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/stamps.h"
#include "store/documents/task.h"
#include "store/documents/wipe.h"
#include "store/replicas/join.h"
#include "store/replicas/peers.h"
#include "store/replicas/settle.h"
#include "store/store.h"

#define IS_TOMBSTONE      1u
#define EXPIRES           4u
#define WIRE_VERSION      4u
#define FOREIGN_EVERY_NS  (60u * 1000u * CAKE_NS_PER_MS)
#define HAIL_JOINED       1u
#define HAIL_READS_PACKED 2u
#define HAIL_SEES_NEW     4u
#define HAIL_ALONE        8u
#define HAIL_TELLS        16u
#define HAIL_LEADS        32u
#define HAIL_REFUSES      64u
#define HAIL_NEWEST       128u
#define HAIL_FLAGS_AT     15u /* behind version, node id, run and actor */

void cake__put_operation(cake__buf_t *out, const cake_record_t *record, const cake__value_t *value)
{
    bool has_value = !record->is_tombstone || cake__is_wipe(value);
    cake__put_u8(out, !has_value ? IS_TOMBSTONE : value->expires ? EXPIRES : 0);
    cake__put_varint(out, record->dot.seq);
    cake__put_u64(out, record->hlc);
    cake__put_string(out, value->key);
    if (has_value)
        cake__put_string(out, value->value);
}

int cake__put_row(cake__buf_t *out, const cake_row_t *row)
{
    const cake_record_t record = cake__row_record(row);
    const cake__value_t value = cake__row_value(row);
    cake__put_u64(out, row->dot.actor);
    cake__put_operation(out, &record, &value);
    return out->err;
}

void cake__get_operation_no_id(cake__reader_t *reader, uint64_t actor, cake_record_t *record, cake__value_t *value)
{
    uint8_t flags = cake__get_u8(reader);
    *value = (cake__value_t){0};
    record->is_tombstone = flags == IS_TOMBSTONE;
    value->expires = flags == EXPIRES;
    record->dot.actor = actor;
    record->dot.seq = cake__get_varint(reader);
    record->hlc = cake__get_u64(reader);
    value->key = cake__get_string(reader, CAKE_KEY_MAX);
    if (!record->is_tombstone)
        value->value = cake__get_string(reader, CAKE__UNIT_BYTES_MAX);
    bool is_seq = record->dot.seq != 0 && record->dot.seq <= CAKE_SEQ_MAX;
    bool has_deadline = !value->expires || cake__deadline_len(value->value) != 0;
    uint64_t since = value->expires && has_deadline ? cake__deadline_since(value->value.data) : 0;
    cake__set_since(record, since);
    record->is_tombstone |= has_deadline && cake__is_wipe(value);
    bool is_valid =
        (flags <= IS_TOMBSTONE || flags == EXPIRES) && has_deadline && actor != 0 && is_seq && record->hlc > since;
    if (reader->err == 0 && (!is_valid || value->key.len == 0))
        reader->err = CAKE_EPARSE;
}

void cake__get_operation(cake__reader_t *reader, uint64_t actor, cake_record_t *record, cake__value_t *value)
{
    cake__get_operation_no_id(reader, actor, record, value);
    if (reader->err == 0 && cake__key_id(value->key, &record->id) != 0)
        reader->err = CAKE_EPARSE;
}

void cake__put_hail(cake_store_t *store, cake__buf_t *out)
{
    cake__put_u8(out, WIRE_VERSION);
    cake__put_u16(out, cake_node_id(store->node));
    cake__put_u32(out, cake__node_run(store->node));
    cake__put_u64(out, store->actor);
    cake__put_u8(
        out, (store->is_joined ? HAIL_JOINED : 0) | (store->options.no_compression ? 0 : HAIL_READS_PACKED) |
                 (store->joining->sees_new ? HAIL_SEES_NEW : 0) | (cake__settle_is_outside(store) ? HAIL_ALONE : 0) |
                 (cake__version_understands(&store->node->version, CAKE__FEATURE_TELLS) ? HAIL_TELLS : 0) |
                 (cake__stamps_lead(store) ? HAIL_LEADS : 0) | (cake__lanes_are_stuck(store) ? HAIL_REFUSES : 0));
    cake__put_u32(out, cake__settle_told(store));
    cake__put_u64(out, store->documents->digest);
}

void cake__put_newest(cake_store_t *store, cake__buf_t *head, cake__buf_t *tail)
{
    if (head->err != 0 || !cake__version_understands(&store->node->version, CAKE__FEATURE_TELLS))
        return;
    head->data[HAIL_FLAGS_AT] |= HAIL_NEWEST;
    cake__put_u64(tail, cake_clock_last(cake_node_clock(store->node)));
}

static cake_hlc_t take_newest(cake__reader_t *reader)
{
    if (reader->err != 0 || cake__reader_left(reader) < sizeof(cake_hlc_t)) {
        reader->err = CAKE_EPARSE;
        return 0;
    }
    reader->end -= sizeof(cake_hlc_t);
    cake__reader_t last = cake__reader(reader->end, sizeof(cake_hlc_t));
    return cake__get_u64(&last);
}

static int refuse_version(cake_store_t *store, uint16_t node_id, uint8_t version)
{
    uint64_t now_ns = cake__now_ns(store->env);
    if (store->foreign_told_ns != 0 && now_ns - store->foreign_told_ns < FOREIGN_EVERY_NS)
        return CAKE_EVERSION;
    cake__version_t theirs;
    if (!cake__node_version(store->node, node_id, &theirs))
        theirs = CAKE__VERSION_RELEASED;
    cake__log(store->log, CAKE_LOG_ERROR,
              "node %u (version %s) uses store protocol %u, but this node (version %s) uses protocol %u, so they "
              "cannot replicate to each other: upgrade the older node",
              (unsigned)node_id, theirs.text, (unsigned)version, store->node->version.text, WIRE_VERSION);
    store->foreign_told_ns = now_ns;
    return CAKE_EVERSION;
}

/* If two processes use one node id, messages of the second one are refused: its copies are not those of a replica, and
 * its contexts acknowledge nothing. This holds whether the sender is that process or this node. A new node is heard as
 * soon as membership knows it, within a gossip round. */
int cake__get_hail(cake_store_t *store, cake__reader_t *reader, cake__hail_t *out)
{
    uint8_t version = cake__get_u8(reader);
    out->node_id = cake__get_u16(reader);
    uint32_t run = cake__get_u32(reader);
    out->actor = cake__get_u64(reader);
    uint8_t flags = cake__get_u8(reader); /* version 0.1.0 ignores those that it does not know */
    out->is_joined = (flags & HAIL_JOINED) != 0;
    out->reads_packed = (flags & HAIL_READS_PACKED) != 0;
    out->sees_new = (flags & HAIL_SEES_NEW) != 0;
    out->is_alone = (flags & HAIL_ALONE) != 0;
    out->tells_version = (flags & HAIL_TELLS) != 0;
    out->leads = (flags & HAIL_LEADS) != 0;
    out->refuses = (flags & HAIL_REFUSES) != 0;
    out->registry = cake__get_u32(reader);
    out->digest = cake__get_u64(reader);
    if (reader->err == 0 && version != WIRE_VERSION)
        return refuse_version(store, out->node_id, version);
    out->newest = (flags & HAIL_NEWEST) != 0 ? take_newest(reader) : 0;
    bool is_valid = out->node_id != 0 && out->node_id != cake_node_id(store->node) && out->actor != 0;
    if (reader->err != 0 || !is_valid)
        return CAKE_EPARSE;
    if (cake_node_is_duplicate(store->node))
        return CAKE_EDUPLICATE;
    if (!cake__node_is_run(store->node, out->node_id, run))
        return CAKE_EBUSY;
    cake__peer_t *peer = cake__peer_find(store, out->node_id);
    if (peer != NULL && cake__settle_standing(store, out->registry) == CAKE__KNOWS_OTHERS)
        peer->settling.doubts++;
    return 0;
}

int cake__open_request(cake_store_t *store, cake_rpc_call_t *call, cake__reader_t *reader, cake__hail_t *hail)
{
    cake_slice_t body = cake_rpc_body(call);
    *reader = cake__reader(body.data, body.len);
    int err = cake__store_is_stopping(store) ? CAKE_ECLOSED : cake__get_hail(store, reader, hail);
    cake__peer_t *peer = err == 0 ? cake__peer_find(store, hail->node_id) : NULL;
    if (peer != NULL)
        cake__settle_heard(peer); /* before this node answers */
    return err;
}

int cake__open_answer(cake_store_t *store, uint16_t node_id, const cake_reply_t *reply, cake__reader_t *reader,
                      cake__hail_t *hail)
{
    cake_slice_t body = cake_reply_body(reply);
    int err = cake_reply_err(reply);
    *reader = cake__reader(body.data, body.len);
    if (err == 0)
        err = cake__get_hail(store, reader, hail);
    if (err == 0 && hail->node_id != node_id)
        err = CAKE_ECONFLICT;
    const cake__peer_t *peer = err == 0 ? cake__peer_find(store, hail->node_id) : NULL;
    if (err == 0 && (peer == NULL || !peer->settling.is_met))
        hail->registry = store->settling->registry + 1; /* the same hash may stand for an older registry (registry.c) */
    return err;
}

void cake__end_request(cake_rpc_call_t *call, int err, cake__buf_t *out)
{
    err = err != 0 ? err : out->err;
    if (err == 0)
        cake_rpc_reply(call, out->data, out->len);
    else
        cake_rpc_fail(call, err, NULL);
    cake__buf_free(out);
}
