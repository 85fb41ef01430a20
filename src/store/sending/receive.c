/* Batches from peers: each unit becomes a task of its keyspace's lane; one answer once all are durable.
 *
 *   request  hail, flight u64 (its number there), payload (pack.h): count varint,
 *            units: keyspace string, actor u64, count varint, operations
 *   answer   hail, one bit per unit: every operation of it is durable here (model, rule 2: what was ignored is not).
 *            So a unit that this node cannot take holds up no other. Then the version of the plan as a varint, if a
 *            unit belongs to a shard, and its last stamp (wire.h) */
#include "store/sending/receive.h"

#include "crdt/set.h"
#include "store/catching_up/reissues.h"
#include "store/common/router.h"
#include "store/documents/hooks.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/lease.h"
#include "store/documents/stamps.h"
#include "store/documents/task.h"
#include "store/replicas/peers.h"
#include "store/sending/distributor.h"
#include "store/sending/origin.h"
#include "store/store.h"
#include "store/wire/pack.h"
#include "store/wire/wire.h"

#define RECORDS_AHEAD ((size_t)6)

typedef struct incoming incoming_t;

typedef struct {
    cake__task_t task;
    incoming_t *incoming;
    cake_slice_t keyspace_name;
    cake_record_t *records;
    cake__value_t *values;
    size_t count;
    bool is_known;
} incoming_unit_t;

struct incoming {
    cake_store_t *store;
    cake_rpc_call_t *call;
    cake__origin_t origin;
    cake__buf_t unpacked; /* if the units came packed: what the values borrow from */
    size_t unit_count, running, taken;
    int err;           /* of a unit that was not taken */
    bool has_shards;   /* The answer then includes the version of the plan. */
    bool takes_newest; /* the sender is later than 0.1.0 */
    uint8_t *bitmap;
    cake_record_t *records;
    cake__value_t *values;
    incoming_unit_t units[];
};

static void free_incoming(incoming_t *incoming)
{
    const cake_alloc_t *alloc = incoming->store->alloc;
    cake__buf_free(&incoming->unpacked);
    cake__free(alloc, incoming->bitmap);
    cake__free(alloc, incoming->records);
    cake__free(alloc, incoming->values);
    cake__free(alloc, incoming);
}

static void answer(incoming_t *incoming)
{
    cake_store_t *store = incoming->store;
    cake__buf_t out;
    cake__buf_init(&out, store->alloc);
    cake__put_hail(store, &out);
    cake__put_bytes(&out, incoming->bitmap, (incoming->unit_count + 7) / 8);
    if (incoming->has_shards)
        cake__put_varint(&out, store->router->plan_version(store));
    if (incoming->takes_newest)
        cake__put_newest(store, &out, &out);
    cake__end_request(incoming->call, incoming->taken > 0 ? 0 : incoming->err, &out);
    free_incoming(incoming);
}

/* To fetch the present records from memory takes most of the time, and little more for several than for one. */
static int receive_all(cake__set_change_t *change, const cake_record_t *records, cake__value_t *values, size_t count)
{
    const cake__table_t *table = &change->set->table;
    cake_verdict_t verdict;
    int err = cake__change_expect_puts(change, count);
    for (size_t i = 0; i < count && err == 0; i++) {
        if (i + 2 * RECORDS_AHEAD < count)
            cake__table_prefetch(table, &records[i + 2 * RECORDS_AHEAD].id);
        if (i + RECORDS_AHEAD < count)
            cake__table_prefetch_record(table, &records[i + RECORDS_AHEAD].id);
        err = cake__change_receive(change, &records[i], CAKE_SOURCE_EAGER, &values[i], &verdict);
    }
    return err;
}

/* What was put together is taken together: if one of its documents has to come by a session, all do. */
int cake__stage_received(cake__set_change_t *change, const cake_record_t *records, cake__value_t *values, size_t count,
                         bool *are_known)
{
    *are_known = false;
    for (size_t i = 0; i < count; i++) {
        if (cake__reissue_undoes(change, &records[i], &values[i]) ||
            (count > 1 && !cake__change_accepts(change, &records[i], &values[i])))
            return 0;
    }
    int err = receive_all(change, records, values, count);
    *are_known = err == 0;
    for (size_t i = 0; i < count && *are_known; i++)
        *are_known = cake__context_contains(cake__change_context(change), records[i].dot);
    return err;
}

static int stage_unit(cake__task_t *task, cake__set_change_t *change)
{
    incoming_unit_t *unit = CAKE_CONTAINER_OF(task, incoming_unit_t, task);
    if (cake__lease_overtakes_wipe(task->keyspace, change, unit->records, unit->values, unit->count))
        return 0;
    return cake__stage_received(change, unit->records, unit->values, unit->count, &unit->is_known);
}

static void finish_unit(cake__task_t *task, int err)
{
    incoming_unit_t *unit = CAKE_CONTAINER_OF(task, incoming_unit_t, task);
    incoming_t *incoming = unit->incoming;
    size_t index = (size_t)(unit - incoming->units);
    if (err == 0 && unit->is_known)
        incoming->bitmap[index / 8] |= (uint8_t)(1u << (index % 8));
    else if (err == 0 && !cake__store_is_stopping(incoming->store))
        incoming->store->hooks->on_declined(task->keyspace, incoming->origin.context.node_id);
    incoming->store->stats.writes_received += err == 0 ? unit->count : 0;
    incoming->taken += err == 0;
    incoming->err = err != 0 ? err : incoming->err;
    if (--incoming->running == 0)
        answer(incoming);
}

/* Reads the units into *incoming. If that is NULL, only counts the operations: this checks the whole message before
 * anything is done. */
static int read_units(cake__reader_t reader, size_t unit_count, incoming_t *incoming, size_t *operations)
{
    size_t total = 0;
    for (size_t i = 0; i < unit_count; i++) {
        cake_slice_t name = cake__get_string(&reader, CAKE_KEYSPACE_NAME_MAX);
        uint64_t actor = cake__get_u64(&reader);
        uint64_t count = cake__get_varint(&reader);
        if (reader.err != 0 || count == 0 || count > CAKE__MANY_MAX || !cake__is_name(name, CAKE_KEYSPACE_NAME_MAX))
            return CAKE_EPARSE;
        if (incoming != NULL) {
            incoming_unit_t *unit = &incoming->units[i];
            unit->keyspace_name = name;
            unit->records = incoming->records + total;
            unit->values = incoming->values + total;
            unit->count = (size_t)count;
        }
        for (uint64_t k = 0; k < count && reader.err == 0; k++, total++) {
            cake_record_t record;
            cake__value_t value;
            cake__get_operation_no_id(&reader, actor, &record, &value);
            if (incoming != NULL) {
                incoming->records[total] = record;
                incoming->values[total] = value;
                incoming->values[total].origin = &incoming->origin;
            }
        }
    }
    *operations = total;
    return cake__reader_done(&reader) ? 0 : CAKE_EPARSE;
}

static int make_ids(incoming_t *incoming, size_t operations)
{
    cake__key_hasher_t hasher = {0};
    int err = 0;
    for (size_t i = 0; i < operations && err == 0; i++)
        err = cake__key_hasher_id(&hasher, incoming->values[i].key, &incoming->records[i].id);
    cake__key_hasher_free(&hasher);
    return err;
}

static incoming_t *make_incoming(cake_store_t *store, size_t unit_count, size_t operations)
{
    incoming_t *incoming = cake__calloc(store->alloc, 1, sizeof *incoming + unit_count * sizeof incoming->units[0]);
    if (incoming == NULL)
        return NULL;
    incoming->store = store;
    incoming->unit_count = unit_count;
    incoming->bitmap = cake__calloc(store->alloc, unit_count / 8 + 1, 1);
    incoming->records = cake__calloc(store->alloc, operations, sizeof *incoming->records);
    incoming->values = cake__calloc(store->alloc, operations, sizeof *incoming->values);
    if (incoming->bitmap != NULL && incoming->records != NULL && incoming->values != NULL)
        return incoming;
    free_incoming(incoming);
    return NULL;
}

static void submit_units(incoming_t *incoming, size_t bytes)
{
    cake_store_t *store = incoming->store;
    incoming->running = 1; /* held until all units are submitted */
    for (size_t i = 0; i < incoming->unit_count; i++) {
        incoming_unit_t *unit = &incoming->units[i];
        unit->incoming = incoming;
        unit->task = (cake__task_t){.bytes = bytes / incoming->unit_count,
                                    .stage = stage_unit,
                                    .finish = finish_unit,
                                    .origin = &incoming->origin};
        int err = cake__keyspace_for_peer(store, unit->keyspace_name, &unit->task.keyspace);
        if (err == 0 && unit->task.keyspace->shard != NULL) {
            incoming->has_shards = true;
            if (!unit->task.keyspace->replica_set->receives(unit->task.keyspace))
                continue;
        }
        if (err != 0) {
            incoming->err = err;
            continue;
        }
        cake_dot_t first = unit->records[0].dot;
        if (first.seq == 1 && cake__context_highest(cake__keyspace_context(unit->task.keyspace), first.actor) == 0)
            cake__actor_is_born(store, first.actor);
        incoming->running++;
        cake__lane_submit(unit->task.keyspace->lane, &unit->task);
    }
    if (--incoming->running == 0)
        answer(incoming);
}

/* Unpacks the payload if it is packed. *reader is then at the units. */
static int open_payload(cake_store_t *store, cake__reader_t *reader, cake__buf_t *unpacked)
{
    uint8_t encoding = cake__get_u8(reader);
    if (reader->err != 0 || encoding > CAKE__PAYLOAD_PACKED)
        return CAKE_EPARSE;
    if (encoding == CAKE__PAYLOAD_PLAIN)
        return 0;
    if (!cake__payload_fits(store, *reader))
        return CAKE_EBUSY;
    int err = cake__unpack(reader, unpacked);
    if (err == 0 && !cake__reader_done(reader))
        err = CAKE_EPARSE;
    *reader = cake__reader(unpacked->data, unpacked->len);
    return err;
}

/* If the latest is taken, all are: that spares a look at the clock for each. Refused ones are not staged. */
static void take_stamps(cake_store_t *store, bool sender_leads, const cake_record_t *records, size_t count)
{
    cake_hlc_t latest = 0;
    for (size_t i = 0; i < count; i++)
        latest = cake__max_u64(latest, records[i].hlc);
    if (cake__stamps_take(store, sender_leads, latest))
        return;
    for (size_t i = 0; i < count; i++)
        (void)cake__stamps_take(store, sender_leads, records[i].hlc);
}

void cake__handle_batch(cake_rpc_call_t *call, void *arg)
{
    cake_store_t *store = arg;
    cake__reader_t reader;
    cake__hail_t hail;
    cake__buf_t unpacked;
    size_t operations = 0;
    incoming_t *incoming = NULL;
    cake__buf_init(&unpacked, store->alloc);
    int err = cake__open_request(store, call, &reader, &hail);
    uint64_t flight_id = err != 0 ? 0 : cake__get_u64(&reader);
    if (err == 0)
        err = open_payload(store, &reader, &unpacked);
    size_t bytes = cake_rpc_body(call).len + unpacked.len;
    uint64_t unit_count = err != 0 ? 0 : cake__get_varint(&reader);
    if (err == 0 && unit_count > cake__reader_left(&reader))
        err = CAKE_EPARSE; /* a unit takes at least a byte; no memory is allocated for a count that cannot be */
    if (err == 0)
        err = read_units(reader, (size_t)unit_count, NULL, &operations);
    if (err == 0 && store->lanes->pending_bytes + bytes > store->options.pending_bytes)
        err = CAKE_EBUSY;
    if (err == 0 && (incoming = make_incoming(store, (size_t)unit_count, operations)) == NULL)
        err = CAKE_ENOMEM;
    if (err == 0)
        err = read_units(reader, (size_t)unit_count, incoming, &operations);
    if (err == 0)
        err = make_ids(incoming, operations);
    if (err != 0) {
        if (incoming != NULL)
            free_incoming(incoming);
        cake__buf_free(&unpacked);
        cake_rpc_fail(call, err, NULL);
        return;
    }
    take_stamps(store, hail.leads, incoming->records, operations);
    incoming->call = call;
    incoming->takes_newest = hail.tells_version;
    incoming->unpacked = unpacked;
    cake__origin_init(&incoming->origin, store, hail.node_id);
    incoming->origin.flight_id = flight_id;
    store->stats.batches_received++;
    cake__peer_heard(store, &hail);
    submit_units(incoming, bytes);
}
