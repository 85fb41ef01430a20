/* route_write.c sends a write to the shards of its documents.
 *
 *     request   level u8, is_drop u8, count varint, edits
 *     edit      is_delete u8, has_condition u8, expected, TTL, expiry time, as_of varint, key string, value string
 */
#include <stdio.h>

#include "base/sort.h"
#include "store/documents/clearing.h"
#include "store/documents/expiry.h"
#include "store/sharding/route.h"
#include "store/writing/write.h"

#define EDIT_BYTES_MIN 9u

/* The parts of a write share this struct. The result is that of the first part that fails, or else of the last one.
 * A write that has been applied only in part is uncertain. */
typedef struct {
    cake__write_call_t *write;
    size_t pending;
    unsigned done;   /* This many parts have a result. */
    bool differ;     /* The parts have different errors. */
    bool has_effect; /* Some part has been written, or may have been. */
    cake_result_t result;
    char text[CAKE__SHARD_TEXT_MAX];
} parts_t;

static void release(parts_t *parts)
{
    if (--parts->pending > 0)
        return;
    const cake_alloc_t *alloc = parts->write->store->alloc;
    char text[CAKE__SHARD_TEXT_MAX];
    if (parts->differ && parts->has_effect) {
        (void)snprintf(text, sizeof text, "the write was applied in only some shards; %.320s", parts->text);
        parts->result.err = CAKE_EUNCERTAIN;
        parts->result.message = text;
    }
    cake__write_complete(parts->write, &parts->result);
    cake__free(alloc, parts);
}

static void note_result(parts_t *parts, const cake_result_t *result)
{
    parts->differ |= parts->done++ > 0 && result->err != parts->result.err;
    parts->has_effect |= result->err == 0 || result->err == CAKE_ECONSISTENCY || result->err == CAKE_EUNCERTAIN;
    if (parts->result.err != 0)
        return;
    const cake_hlc_t latest = cake__max_u64(parts->result.timestamp, result->timestamp);
    parts->result = *result;
    parts->result.timestamp = result->err == 0 ? latest : result->timestamp;
    parts->result.timeout_ms = result->err == CAKE_ECONSISTENCY ? parts->write->timeout_ms : 0;
    if (result->err != 0)
        (void)snprintf(parts->text, sizeof parts->text, "%s", result->message);
    parts->result.message = result->err != 0 ? parts->text : cake_strerror(0);
}

static void on_part_done(const cake__forward_outcome_t *forwarded, void *arg)
{
    cake__reader_t reader;
    cake_result_t result;
    char text[CAKE__SHARD_TEXT_MAX];
    cake__open_result(forwarded, &reader, &result, text);
    note_result(arg, &result);
    release(arg);
}

static void put_edit(cake__buf_t *out, const cake__write_item_t *item)
{
    cake__put_u8(out, item->is_delete);
    cake__put_u8(out, item->has_condition);
    cake__put_varint(out, item->expected);
    cake__put_varint(out, item->ttl_ms);
    cake__put_varint(out, item->ends_ms);
    cake__put_varint(out, item->as_of);
    cake__put_string(out, item->value.key);
    cake__put_string(out, cake__value_plain(&item->value));
}

/* A drop concerns all slots of the shard. */
static void list_slots(const cake__write_call_t *write, cake__store_shard_t *shard, const uint64_t *entries,
                       size_t count, cake__buf_t *out)
{
    const unsigned shard_count = shard->keyspace->definition.shard_count;
    const unsigned first = cake__first_slot(shard->index, shard_count);
    const size_t total = write->is_drop ? cake__first_slot(shard->index + 1, shard_count) - first : count;
    for (size_t i = 0; i < total; i++) {
        const uint16_t slot =
            (uint16_t)(write->is_drop
                           ? first + i
                           : cake__record_slot(write->items[entries == NULL ? i : (uint32_t)entries[i]].value.key));
        cake__put_bytes(out, &slot, sizeof slot);
    }
}

/* The high half of an entry is the index of a shard, and the low half is the position of an item. If `entries` is NULL,
 * the part has the first `count` items. */
static void send_part(parts_t *parts, cake__store_shard_t *shard, const uint64_t *entries, size_t count)
{
    const cake__write_call_t *write = parts->write;
    cake__buf_t out = {.alloc = write->store->alloc};
    cake__put_u8(&out, (uint8_t)write->level);
    cake__put_u8(&out, write->is_drop);
    cake__put_varint(&out, count);
    for (size_t i = 0; i < count; i++)
        put_edit(&out, &write->items[entries == NULL ? i : (uint32_t)entries[i]]);
    cake__buf_t slots = {.alloc = write->store->alloc};
    list_slots(write, shard, entries, count, &slots);
    const uint64_t now_ns = cake__min_u64(cake__now_ns(write->store->env), write->deadline_ns);
    const cake__forward_request_t request = {.kind = CAKE__FORWARD_WRITE,
                                             .body = cake__buf_slice(&out),
                                             .timeout_ms = (write->deadline_ns - now_ns) / CAKE_NS_PER_MS + 1,
                                             .is_immediate = true,
                                             .is_local_quorum = write->level == CAKE_LOCAL_QUORUM,
                                             .slots = (const uint16_t *)slots.data,
                                             .slot_count = slots.len / sizeof(uint16_t)};
    parts->pending++;
    const int err =
        out.err != 0 || slots.err != 0 ? CAKE_ENOMEM : cake__shard_forward(shard, &request, on_part_done, parts);
    if (err != 0) {
        parts->pending--;
        note_result(parts, &(cake_result_t){.err = err, .message = cake_strerror(err)});
    }
    cake__buf_free(&out);
    cake__buf_free(&slots);
}

static void send_split(parts_t *parts, cake__sharded_t *keyspace)
{
    const cake__write_call_t *write = parts->write;
    uint64_t *entries = cake__malloc(write->store->alloc, write->count * sizeof *entries);
    if (entries == NULL) {
        note_result(parts, &(cake_result_t){.err = CAKE_ENOMEM, .message = cake_strerror(CAKE_ENOMEM)});
        return;
    }
    for (size_t i = 0; i < write->count; i++)
        entries[i] = (uint64_t)cake__shard_of_record(keyspace, write->items[i].value.key)->index << 32 | i;
    cake__sort(entries, write->count, sizeof *entries, cake__compare_u64);
    for (size_t first = 0, end = 0; first < write->count; first = end) {
        while (end < write->count && entries[end] >> 32 == entries[first] >> 32)
            end++;
        send_part(parts, &keyspace->shards[entries[first] >> 32], entries + first, end - first);
    }
    cake__free(write->store->alloc, entries);
}

static void reject(cake__write_call_t *write, int err, const char *message)
{
    cake__write_complete(write, &(cake_result_t){.err = err, .message = message});
}

/* If `shard` is NULL, the write concerns several shards. */
static void forward_write(cake__write_call_t *write, cake__sharded_t *keyspace, cake__store_shard_t *shard)
{
    parts_t *parts = cake__malloc(write->store->alloc, sizeof *parts);
    if (parts == NULL) {
        reject(write, CAKE_ENOMEM, cake_strerror(CAKE_ENOMEM));
        return;
    }
    *parts = (parts_t){.write = write, .pending = 1};
    write->phase = CAKE__WRITE_FORWARDED;
    if (shard != NULL)
        send_part(parts, shard, NULL, write->count);
    else if (!write->is_drop)
        send_split(parts, keyspace);
    for (unsigned i = 0; write->is_drop && i < keyspace->definition.shard_count; i++)
        send_part(parts, &keyspace->shards[i], NULL, 1);
    release(parts);
}

/* Whether a write is accepted depends on its slots and not on their shards, so the count of shards cannot break a
 * program. */
static bool route_to_keyspace(cake__write_call_t *write, cake__sharded_t *keyspace)
{
    const unsigned slot = cake__record_slot(write->items[0].value.key);
    cake__store_shard_t *shard = cake__shard_of_slot(keyspace, slot);
    unsigned other_slot = slot;
    bool is_atomic = !write->may_split;
    for (size_t i = 0; i < write->count; i++) {
        other_slot = other_slot != slot || i == 0 ? other_slot : cake__record_slot(write->items[i].value.key);
        is_atomic |= write->items[i].has_condition;
    }
    if (other_slot != slot && is_atomic) {
        char text[CAKE__SHARD_TEXT_MAX];
        (void)snprintf(text, sizeof text,
                       "an atomic write to the sharded keyspace %s must stay in one hash slot, but its keys are in "
                       "slot %u (shard %u) and slot %u (shard %u); give the keys a common hash tag, as in {user1}:name",
                       keyspace->definition.name, slot, shard->index, other_slot,
                       cake__shard_of_slot(keyspace, other_slot)->index);
        reject(write, CAKE_EINVAL, text);
    } else if (write->is_drop || other_slot != slot) {
        forward_write(write, keyspace, NULL);
    } else if (!cake__shard_is_local(shard) || !cake__shard_admit_write(shard, slot)) {
        forward_write(write, keyspace, shard);
    } else {
        write->shard = shard;
        write->quorum = cake__shard_members.write;
        write->keyspace_name = cake__slice_str(shard->name);
        return false;
    }
    return true;
}

/* A transaction has read the hidden keyspace if it names a sharded one, so its write must not reach a shard. */
bool cake__route_write(cake__write_call_t *write)
{
    cake__sharded_t *keyspace = cake__sharded_find(write->store, write->keyspace_name);
    if (keyspace != NULL && write->stamp_limit == 0 && write->items[0].extended.seq == 0)
        return route_to_keyspace(write, keyspace);
    if (keyspace == NULL && !cake__is_shard_keyspace(write->keyspace_name))
        return false;
    cake__store_shard_t *shard = cake__shard_named(write->store, write->keyspace_name);
    const bool is_load = write->items[0].as_of != 0 && write->stamp_limit == 0 && !write->clears;
    if (shard != NULL && (is_load ? cake__shard_is_voter(shard) : cake__shard_is_local(shard))) {
        write->shard = shard;
        write->quorum = cake__shard_members.write;
        return false;
    }
    reject(write, CAKE_ENOTJOINED, "this node is not a replica of the shard at present; try again");
    return true;
}

/* ---- The voter --------------------------------------------------------------------------------------------------- */

static void get_edit(cake__reader_t *reader, cake_edit_t *edit, cake__edit_terms_t *terms)
{
    edit->is_delete = cake__get_u8(reader) != 0;
    edit->has_condition = cake__get_u8(reader) != 0;
    edit->expected = cake__get_varint(reader);
    edit->ttl_ms = cake__get_varint(reader);
    terms->ends_ms = cake__get_varint(reader);
    terms->as_of = cake__get_varint(reader);
    const cake_slice_t key = cake__get_string(reader, CAKE_KEY_MAX);
    const cake_slice_t value = cake__get_string(reader, CAKE__UNIT_BYTES_MAX);
    edit->key = cake_key_bytes(key.data, key.len);
    edit->value = value.data;
    edit->len = value.len;
}

/* A write that this node's disk has refused may still have reached other replicas. Without a condition, it can be
 * repeated all the same, because it has ended and the repetition gets later timestamps. */
static void on_plain_write(const cake_result_t *result, void *arg)
{
    if (result->err == CAKE_ENOSPC)
        cake__forwarded_refuse(arg, result->err);
    else
        cake__reply_with_result(result, arg);
}

/* The write begins immediately, so that a later local write cannot overtake it. */
static int start_write(cake__forwarded_t *request)
{
    cake_store_t *store = request->shard->store;
    cake__reader_t reader = cake__reader(request->body.data, request->body.len);
    cake__transaction_t transaction = {
        .options.timeout_ms = request->timeout_ms, .stamp_limit = request->stamp_limit, .is_immediate = true};
    transaction.options.level =
        cake__forwarded_level(request, (cake_consistency_t)(cake__get_u8(&reader) % (CAKE_ALL + 1)));
    transaction.is_drop = cake__get_u8(&reader) != 0;
    const uint64_t count = cake__get_varint(&reader);
    if (count == 0 || count > CAKE__MANY_MAX || count > cake__reader_left(&reader) / EDIT_BYTES_MIN)
        return CAKE_EPARSE;
    cake_edit_t *edits = cake__calloc(store->alloc, count, sizeof *edits + sizeof(cake__edit_terms_t));
    if (edits == NULL)
        return CAKE_ENOMEM;
    cake__edit_terms_t *terms = (cake__edit_terms_t *)(edits + count);
    cake_done_fn done = on_plain_write;
    for (size_t i = 0; i < count; i++) {
        get_edit(&reader, &edits[i], &terms[i]);
        done = edits[i].has_condition ? cake__reply_with_result : done;
    }
    transaction.edits = edits;
    transaction.terms = terms;
    transaction.count = count;
    const int err = cake__reader_done(&reader)
                        ? cake__transaction_write(store, request->shard->name, &transaction, done, request)
                        : CAKE_EPARSE;
    cake__free(store->alloc, edits);
    return err;
}

void cake__serve_write(cake__forwarded_t *request, void *arg)
{
    const int err = start_write(request);
    if (err != 0)
        cake__forwarded_refuse(request, err == CAKE_ECLOSED ? CAKE_ENOTJOINED : err);
}
