/* stream_dump.c converts between the records of a stream and the elements of datacake/rdb.h. */
#include "rdb/decode.h"
#include "resp/commands/dump.h"
#include "resp/commands/types/stream.h"

typedef struct {
    cake__stream_t stream;
    cake_rdb_visit_fn visit;
    void *arg;
} stream_visitor_t;

static cake_rdb_id_t to_rdb_id(cake__stream_id_t id)
{
    return (cake_rdb_id_t){id.ms, id.seq};
}

static cake__stream_id_t from_rdb_id(cake_rdb_id_t id)
{
    return (cake__stream_id_t){id.ms, id.seq};
}

/* ---- From records to elements ------------------------------------------------------------------------------------ */

static void emit_element(const stream_visitor_t *visitor, const cake_rdb_element_t *element)
{
    cake__txn_t *txn = visitor->stream.call->txn;
    if (txn->err == 0)
        cake__txn_fail(txn, visitor->visit(visitor->arg, element));
}

static void visit_entries(const stream_visitor_t *visitor)
{
    cake__txn_t *txn = visitor->stream.call->txn;
    cake__stream_scan_t scan = cake__stream_scan_ids(&visitor->stream, CAKE__STREAM_ENTRIES, 0, CAKE__STREAM_ALL);
    cake__buf_t slices = {.alloc = txn->alloc};
    while (cake__stream_scan_next(&scan)) {
        cake__reader_t reader = cake__reader(scan.value.data, scan.value.len);
        const size_t count = (size_t)cake__get_varint(&reader);
        cake__buf_clear(&slices);
        cake_slice_t *fields = (void *)cake__buf_extend(&slices, count * sizeof *fields);
        cake__txn_fail(txn, slices.err);
        for (size_t i = 0; fields != NULL && i < count; i++)
            fields[i] = cake__get_string(&reader, SIZE_MAX);
        emit_element(visitor,
                     &(cake_rdb_element_t){CAKE_RDB_ENTRY, .id = to_rdb_id(cake__stream_id_decode(scan.suffix)),
                                           .fields = fields, .field_count = count / 2});
    }
    cake__buf_free(&slices);
}

static void visit_consumer(const stream_visitor_t *visitor, const cake__stream_consumer_t *consumer)
{
    const cake__stream_t *stream = &visitor->stream;
    const uint64_t active_ms = consumer->active_ms == CAKE__STREAM_UNKNOWN ? 0 : consumer->active_ms;
    emit_element(visitor, &(cake_rdb_element_t){CAKE_RDB_CONSUMER, consumer->name, .seen_ms = consumer->seen_ms,
                                                .active_ms = active_ms});
    cake__stream_scan_t scan = cake__stream_scan_ids(stream, CAKE__STREAM_OWNED, consumer->number, CAKE__STREAM_ALL);
    while (cake__stream_scan_next(&scan)) {
        cake__stream_pending_t pending;
        (void)cake__stream_pending_find(stream, consumer->group_number, cake__stream_id_decode(scan.suffix), &pending);
        emit_element(visitor,
                     &(cake_rdb_element_t){CAKE_RDB_PENDING, consumer->name, .id = to_rdb_id(pending.id),
                                           .delivered_ms = pending.delivered_ms, .deliveries = pending.deliveries});
    }
}

static void visit_group(const stream_visitor_t *visitor, const cake__stream_group_t *group)
{
    emit_element(visitor, &(cake_rdb_element_t){CAKE_RDB_GROUP, group->name, .id = to_rdb_id(group->delivered_id),
                                                .entries_read = group->entries_read});
    cake__stream_scan_t scan = cake__stream_scan_names(&visitor->stream, CAKE__STREAM_CONSUMERS, group->number);
    while (cake__stream_scan_next(&scan)) {
        const cake__stream_consumer_t consumer = cake__stream_consumer_decode(group, scan.suffix, scan.value);
        visit_consumer(visitor, &consumer);
    }
}

void cake__dump_stream(cake__resp_call_t *call, const cake__object_t *object, cake_rdb_visit_fn visit, void *arg)
{
    stream_visitor_t visitor = {.visit = visit, .arg = arg};
    const cake__stream_t *stream = &visitor.stream;
    if (!cake__stream_open(call, cake__object_key(object), &visitor.stream))
        return;
    visit_entries(&visitor);
    emit_element(&visitor, &(cake_rdb_element_t){CAKE_RDB_STREAM_STATE, .id = to_rdb_id(stream->last_id),
                                                 .entries_added = cake__stream_entries_added(stream),
                                                 .max_deleted_id = to_rdb_id(stream->max_deleted_id)});
    cake__stream_scan_t scan = cake__stream_scan_names(stream, CAKE__STREAM_GROUPS, 0);
    while (cake__stream_scan_next(&scan)) {
        const cake__stream_group_t group = cake__stream_group_decode(scan.suffix, scan.value);
        visit_group(&visitor, &group);
    }
}

/* ---- From elements to records ------------------------------------------------------------------------------------ */

/* The group and the consumer are those of the latest elements. */
typedef struct {
    cake__stream_t stream;
    cake__stream_group_t group;
    cake__stream_consumer_t consumer;
} stream_restorer_t;

static void restore_state(cake__stream_t *stream, const cake_rdb_element_t *state)
{
    stream->last_id = from_rdb_id(state->id);
    stream->max_deleted_id = from_rdb_id(state->max_deleted_id);
    stream->removed = state->entries_added - stream->length;
    cake__stream_save(stream);
}

static void restore_group(cake__stream_t *stream, const cake_rdb_element_t *element, cake__stream_group_t *group)
{
    if (cake__stream_group_find(stream, element->name, group))
        cake__txn_refuse(stream->call->txn, "Bad data format: two consumer groups have the same name");
    group->delivered_id = from_rdb_id(element->id);
    group->entries_read = element->entries_read;
    cake__stream_group_create(stream, group);
}

static void restore_consumer(stream_restorer_t *restorer, const cake_rdb_element_t *element)
{
    cake__stream_consumer_t *consumer = &restorer->consumer;
    if (cake__stream_consumer_find(&restorer->stream, &restorer->group, element->name, consumer))
        cake__txn_refuse(restorer->stream.call->txn, "Bad data format: two consumers of a group have the same name");
    consumer->seen_ms = element->seen_ms;
    consumer->active_ms = element->active_ms == 0 ? CAKE__STREAM_UNKNOWN : element->active_ms;
    cake__stream_consumer_register(&restorer->stream, consumer);
    cake__stream_consumer_save(&restorer->stream, consumer);
}

/* The other stream files trust their records, and src/rdb has validated the element. */
static int restore_element(void *arg, const cake_rdb_element_t *element)
{
    stream_restorer_t *restorer = arg;
    cake__stream_t *stream = &restorer->stream;
    const cake__stream_id_t id = from_rdb_id(element->id);
    if (element->kind == CAKE_RDB_ENTRY)
        cake__stream_entry_add(stream, id, element->fields, 2 * element->field_count);
    else if (element->kind == CAKE_RDB_STREAM_STATE)
        restore_state(stream, element);
    else if (element->kind == CAKE_RDB_GROUP)
        restore_group(stream, element, &restorer->group);
    else if (element->kind == CAKE_RDB_CONSUMER)
        restore_consumer(restorer, element);
    else
        cake__stream_pending_assign(stream, &restorer->consumer,
                                    &(cake__stream_pending_t){id, 0, element->delivered_ms, element->deliveries});
    return stream->call->txn->err == 0 ? 0 : CAKE_ECANCELED;
}

void cake__restore_stream(cake__resp_call_t *call, cake__key_kind_t kind, cake_slice_t key, cake__rdb_input_t *input)
{
    /* A stream that claims to exist already sends no event when its header is written. */
    stream_restorer_t restorer = {.stream = {call, key, .exists = true}};
    cake__rdb_dump_decode(input, restore_element, &restorer);
}
