/* stream_records.c reads and writes the records of a stream, which stream.h lists. The value of an entry is a varint
 * count followed by that many strings. The values of the header, groups, consumers and pending entries are varints.
 *
 * The header is not rewritten when an entry is added, so XADD logs only one record. The last ID is therefore the
 * greater of the ID in the header and that of the newest entry, and the header counts removed entries instead of
 * added ones. */
#include "resp/commands/types/stream.h"

#define VARINT_MAX  10u
#define NUMBERS_MAX 6u /* No record has more numbers in its value than the header. */
#define NOTHING     cake__slice("", 0)

/* ---- Any record -------------------------------------------------------------------------------------------------- */

static cake_slice_t name_slice(const cake__stream_name_t *name)
{
    return cake__slice(name->bytes, name->len);
}

static const cake__order_t *records_of(const cake__stream_t *stream)
{
    return cake__direct_order(stream->call->txn, CAKE__KEY_STREAM, stream->key);
}

/* Leaves *value empty if there is no such record. */
static bool find_record(const cake__stream_t *stream, cake_slice_t name, cake_slice_t *value)
{
    cake__element_t record;
    const bool exists = cake__direct_get(stream->call->txn, CAKE__KEY_STREAM, stream->key, name, &record);
    *value = exists ? record.value : NOTHING;
    return exists;
}

static void put_record(const cake__stream_t *stream, cake_slice_t name, cake_slice_t value)
{
    cake__direct_put(stream->call->txn, CAKE__KEY_STREAM, stream->key, name, value, 0);
}

/* The record must exist. */
static void remove_record(const cake__stream_t *stream, cake_slice_t name)
{
    cake__direct_change(stream->call->txn, (cake__effect_t){CAKE__EFFECT_REMOVE, .key = stream->key, .name = name});
}

static void put_numbers(const cake__stream_t *stream, cake_slice_t name, const uint64_t *numbers, size_t count)
{
    uint8_t bytes[NUMBERS_MAX * VARINT_MAX];
    cake__buf_t value = {.data = bytes, .capacity = sizeof bytes}; /* The buffer never has to grow. */
    CAKE_ASSERT(count <= NUMBERS_MAX);
    for (size_t i = 0; i < count; i++)
        cake__put_varint(&value, numbers[i]);
    put_record(stream, name, cake__buf_slice(&value));
}

static cake__stream_id_t read_id(cake__reader_t *reader)
{
    const uint64_t ms = cake__get_varint(reader);
    return (cake__stream_id_t){ms, cake__get_varint(reader)};
}

/* Returns the name of the record of a group or a consumer. The caller frees the buffer. */
static cake__buf_t make_long_name(const cake__stream_t *stream, cake__stream_table_t table, uint64_t number,
                                  cake_slice_t suffix)
{
    const cake__stream_name_t prefix = cake__stream_prefix(table, number);
    cake__buf_t name = {.alloc = stream->call->txn->alloc};
    cake__put_bytes(&name, prefix.bytes, prefix.len);
    cake__put_bytes(&name, suffix.data, suffix.len);
    cake__txn_fail(stream->call->txn, name.err);
    return name;
}

/* ---- The header -------------------------------------------------------------------------------------------------- */

static void load_stream(cake__stream_t *stream, const cake__order_t *records)
{
    const cake_slice_t header = cake__order_at(records, 0).value;
    cake__reader_t reader = cake__reader(header.data, header.len);
    stream->exists = true;
    stream->last_id = read_id(&reader);
    stream->max_deleted_id = read_id(&reader);
    stream->removed = cake__get_varint(&reader);
    stream->last_number = cake__get_varint(&reader);

    const size_t first = cake__name_rank(records, cake__slice(&(uint8_t){CAKE__STREAM_ENTRIES}, 1));
    stream->length = records->count - first;
    if (stream->length == 0)
        return;
    stream->first_id = cake__stream_id_decode(cake__order_at(records, first).name);
    stream->top_id = cake__stream_id_decode(cake__order_at(records, records->count - 1).name);
    if (cake__stream_id_less(stream->last_id, stream->top_id))
        stream->last_id = stream->top_id;
}

bool cake__stream_open(cake__resp_call_t *call, cake_slice_t key, cake__stream_t *out)
{
    *out = (cake__stream_t){.call = call, .key = key};
    if (!cake__require_dataset(call))
        return false;
    const cake__object_t *object = cake__direct_find(call->txn, key);
    if (object != NULL && object->kind != CAKE__KEY_STREAM)
        return cake__wrong_type(call);
    if (object != NULL)
        load_stream(out, &cake__object_collection(object)->by_name);
    return true;
}

void cake__stream_save(cake__stream_t *stream)
{
    const cake__stream_name_t name = cake__stream_prefix(CAKE__STREAM_HEADER, 0);
    const uint64_t numbers[] = {stream->last_id.ms,         stream->last_id.seq, stream->max_deleted_id.ms,
                                stream->max_deleted_id.seq, stream->removed,     stream->last_number};
    if (!stream->exists)
        cake__notify_new(stream->call, stream->key);
    stream->exists = true;
    put_numbers(stream, name_slice(&name), numbers, CAKE_COUNT_OF(numbers));
}

/* ---- Scans ------------------------------------------------------------------------------------------------------- */

/* The walk is empty after the transaction has failed. */
static void read_ahead(cake__stream_scan_t *scan)
{
    if (scan->left > 0 && scan->walk.left > 0)
        scan->upcoming = *cake__order_next(&scan->walk);
}

/* Scans the names from `start` up to, but not including, `end`. */
static cake__stream_scan_t begin_scan(const cake__stream_t *stream, size_t prefix_len, cake_slice_t start,
                                      cake_slice_t end, bool is_descending)
{
    const cake__order_t *records = records_of(stream);
    const size_t start_rank = cake__name_rank(records, start), end_rank = cake__name_rank(records, end);
    cake__stream_scan_t scan = {
        .stream = stream,
        .left = start_rank < end_rank ? end_rank - start_rank : 0,
        .prefix_len = prefix_len,
        .walk = cake__order_from(records, is_descending ? records->count - end_rank : start_rank, is_descending),
        .changes = stream->call->txn->direct->changes,
    };
    read_ahead(&scan);
    return scan;
}

cake__stream_scan_t cake__stream_scan_names(const cake__stream_t *stream, cake__stream_table_t table, uint64_t number)
{
    const cake__stream_name_t start = cake__stream_prefix(table, number), end = cake__stream_prefix(table, number + 1);
    return begin_scan(stream, start.len, name_slice(&start), name_slice(&end), false);
}

static cake__stream_scan_t begin_id_scan(const cake__stream_t *stream, cake__stream_table_t table, uint64_t number,
                                         cake__stream_range_t range, bool is_descending)
{
    const cake__stream_name_t start = cake__stream_id_name(table, number, range.first);
    cake__stream_name_t end = cake__stream_id_name(table, number, range.last);
    end.bytes[end.len++] = 0;
    return begin_scan(stream, cake__stream_prefix(table, number).len, name_slice(&start), name_slice(&end),
                      is_descending);
}

cake__stream_scan_t cake__stream_scan_ids(const cake__stream_t *stream, cake__stream_table_t table, uint64_t number,
                                          cake__stream_range_t range)
{
    return begin_id_scan(stream, table, number, range, false);
}

cake__stream_scan_t cake__stream_scan_ids_descending(const cake__stream_t *stream, cake__stream_table_t table,
                                                     uint64_t number, cake__stream_range_t range)
{
    return begin_id_scan(stream, table, number, range, true);
}

bool cake__stream_scan_next(cake__stream_scan_t *scan)
{
    cake__txn_t *txn = scan->stream->call->txn;
    if (scan->left == 0 || !cake__direct_spend(txn, 1))
        return false;
    const cake__scored_t record = scan->upcoming;
    if (--scan->left > 0 && scan->changes != txn->direct->changes) {
        CAKE_ASSERT(!scan->walk.is_descending);
        const cake__order_t *records = records_of(scan->stream);
        scan->walk = cake__order_from(records, cake__name_rank(records, record.name) + 1, false);
        scan->changes = txn->direct->changes;
    }
    read_ahead(scan);
    scan->suffix = cake__slice((const char *)record.name.data + scan->prefix_len, record.name.len - scan->prefix_len);
    scan->value = record.value;
    return txn->err == 0;
}

/* ---- Entries ----------------------------------------------------------------------------------------------------- */

void cake__stream_entry_add(cake__stream_t *stream, cake__stream_id_t id, const cake_slice_t *args, size_t count)
{
    const cake__stream_name_t name = cake__stream_id_name(CAKE__STREAM_ENTRIES, 0, id);
    cake__buf_t fields = {.alloc = stream->call->txn->alloc};
    size_t bytes = VARINT_MAX;
    for (size_t i = 0; i < count; i++)
        bytes += VARINT_MAX + args[i].len;
    (void)cake__buf_reserve(&fields, bytes);
    cake__put_varint(&fields, count);
    for (size_t i = 0; i < count; i++)
        cake__put_string(&fields, args[i]);
    cake__txn_fail(stream->call->txn, fields.err);
    if (!stream->exists)
        cake__stream_save(stream);
    put_record(stream, name_slice(&name), cake__buf_slice(&fields));
    cake__buf_free(&fields);
    stream->last_id = id;
    stream->length++;
}

void cake__stream_entries_trim(cake__stream_t *stream, size_t count)
{
    const size_t first = cake__name_rank(records_of(stream), cake__slice(&(uint8_t){CAKE__STREAM_ENTRIES}, 1));
    cake__direct_trim(stream->call->txn, CAKE__KEY_STREAM, stream->key, first, count);
    stream->length -= count;
    stream->removed += count;
}

bool cake__stream_entry_find(const cake__stream_t *stream, cake__stream_id_t id, cake_slice_t *fields)
{
    const cake__stream_name_t name = cake__stream_id_name(CAKE__STREAM_ENTRIES, 0, id);
    return find_record(stream, name_slice(&name), fields);
}

bool cake__stream_entry_remove(cake__stream_t *stream, cake__stream_id_t id)
{
    const cake__stream_name_t name = cake__stream_id_name(CAKE__STREAM_ENTRIES, 0, id);
    cake_slice_t fields;
    if (!find_record(stream, name_slice(&name), &fields))
        return false;
    remove_record(stream, name_slice(&name));
    stream->length--;
    stream->removed++;
    return true;
}

/* ---- Groups ------------------------------------------------------------------------------------------------------ */

/* Groups and consumers store a number that may be CAKE__STREAM_UNKNOWN plus 1, so that unknown takes one byte. */
cake__stream_group_t cake__stream_group_decode(cake_slice_t name, cake_slice_t value)
{
    cake__reader_t reader = cake__reader(value.data, value.len);
    cake__stream_group_t group = {.name = name, .number = cake__get_varint(&reader)};
    group.delivered_id = read_id(&reader);
    group.entries_read = cake__get_varint(&reader) - 1;
    return group;
}

bool cake__stream_group_find(const cake__stream_t *stream, cake_slice_t name, cake__stream_group_t *out)
{
    cake__buf_t record_name = make_long_name(stream, CAKE__STREAM_GROUPS, 0, name);
    cake_slice_t value;
    const bool exists = find_record(stream, cake__buf_slice(&record_name), &value);
    cake__buf_free(&record_name);
    *out = cake__stream_group_decode(name, value);
    return exists;
}

void cake__stream_group_save(const cake__stream_t *stream, const cake__stream_group_t *group)
{
    const uint64_t numbers[] = {group->number, group->delivered_id.ms, group->delivered_id.seq,
                                group->entries_read + 1};
    cake__buf_t name = make_long_name(stream, CAKE__STREAM_GROUPS, 0, group->name);
    put_numbers(stream, cake__buf_slice(&name), numbers, CAKE_COUNT_OF(numbers));
    cake__buf_free(&name);
}

void cake__stream_group_create(cake__stream_t *stream, cake__stream_group_t *group)
{
    group->number = ++stream->last_number;
    cake__stream_save(stream);
    cake__stream_group_save(stream, group);
}

void cake__stream_group_remove(const cake__stream_t *stream, const cake__stream_group_t *group)
{
    cake__stream_scan_t scan = cake__stream_scan_names(stream, CAKE__STREAM_CONSUMERS, group->number);
    while (cake__stream_scan_next(&scan)) {
        const cake__stream_consumer_t consumer = cake__stream_consumer_decode(group, scan.suffix, scan.value);
        (void)cake__stream_consumer_remove(stream, &consumer);
    }
    cake__buf_t name = make_long_name(stream, CAKE__STREAM_GROUPS, 0, group->name);
    remove_record(stream, cake__buf_slice(&name));
    cake__buf_free(&name);
}

/* ---- Consumers --------------------------------------------------------------------------------------------------- */

cake__stream_consumer_t cake__stream_consumer_decode(const cake__stream_group_t *group, cake_slice_t name,
                                                     cake_slice_t value)
{
    cake__reader_t reader = cake__reader(value.data, value.len);
    cake__stream_consumer_t consumer = {.name = name, .group_number = group->number};
    consumer.number = cake__get_varint(&reader);
    consumer.seen_ms = cake__get_varint(&reader);
    consumer.active_ms = cake__get_varint(&reader) - 1;
    return consumer;
}

bool cake__stream_consumer_find(const cake__stream_t *stream, const cake__stream_group_t *group, cake_slice_t name,
                                cake__stream_consumer_t *out)
{
    cake__buf_t record_name = make_long_name(stream, CAKE__STREAM_CONSUMERS, group->number, name);
    cake_slice_t value;
    const bool exists = find_record(stream, cake__buf_slice(&record_name), &value);
    cake__buf_free(&record_name);
    *out = cake__stream_consumer_decode(group, name, value);
    return exists;
}

void cake__stream_consumer_register(cake__stream_t *stream, cake__stream_consumer_t *consumer)
{
    consumer->number = ++stream->last_number;
    const cake__stream_name_t record_name = cake__stream_prefix(CAKE__STREAM_CONSUMER_NAMES, consumer->number);
    put_record(stream, name_slice(&record_name), consumer->name);
    cake__stream_save(stream);
}

cake__stream_consumer_t cake__stream_consumer_visit(cake__stream_t *stream, const cake__stream_group_t *group,
                                                    cake_slice_t name)
{
    cake__stream_consumer_t consumer;
    if (!cake__stream_consumer_find(stream, group, name, &consumer)) {
        consumer.active_ms = CAKE__STREAM_UNKNOWN;
        cake__stream_consumer_register(stream, &consumer);
        cake__stream_notify(stream, "xgroup-createconsumer");
    }
    consumer.seen_ms = cake__stream_now_ms(stream->call);
    return consumer;
}

void cake__stream_consumer_save(const cake__stream_t *stream, const cake__stream_consumer_t *consumer)
{
    const uint64_t numbers[] = {consumer->number, consumer->seen_ms, consumer->active_ms + 1};
    cake__buf_t name = make_long_name(stream, CAKE__STREAM_CONSUMERS, consumer->group_number, consumer->name);
    put_numbers(stream, cake__buf_slice(&name), numbers, CAKE_COUNT_OF(numbers));
    cake__buf_free(&name);
}

size_t cake__stream_consumer_remove(const cake__stream_t *stream, const cake__stream_consumer_t *consumer)
{
    cake__stream_scan_t scan = cake__stream_scan_ids(stream, CAKE__STREAM_OWNED, consumer->number, CAKE__STREAM_ALL);
    const size_t pending_count = scan.left;
    while (cake__stream_scan_next(&scan)) {
        const cake__stream_pending_t pending = {.id = cake__stream_id_decode(scan.suffix),
                                                .consumer_number = consumer->number};
        cake__stream_pending_remove(stream, consumer->group_number, &pending);
    }
    const cake__stream_name_t number_name = cake__stream_prefix(CAKE__STREAM_CONSUMER_NAMES, consumer->number);
    cake__buf_t name = make_long_name(stream, CAKE__STREAM_CONSUMERS, consumer->group_number, consumer->name);
    remove_record(stream, name_slice(&number_name));
    remove_record(stream, cake__buf_slice(&name));
    cake__buf_free(&name);
    return pending_count;
}

cake_slice_t cake__stream_consumer_name(const cake__stream_t *stream, uint64_t number)
{
    const cake__stream_name_t record_name = cake__stream_prefix(CAKE__STREAM_CONSUMER_NAMES, number);
    cake_slice_t name;
    (void)find_record(stream, name_slice(&record_name), &name);
    return name;
}

/* ---- Pending entries --------------------------------------------------------------------------------------------- */

cake__stream_pending_t cake__stream_pending_decode(cake__stream_id_t id, cake_slice_t value)
{
    cake__reader_t reader = cake__reader(value.data, value.len);
    cake__stream_pending_t pending = {.id = id, .consumer_number = cake__get_varint(&reader)};
    pending.delivered_ms = cake__get_varint(&reader);
    pending.deliveries = cake__get_varint(&reader);
    return pending;
}

bool cake__stream_pending_find(const cake__stream_t *stream, uint64_t group_number, cake__stream_id_t id,
                               cake__stream_pending_t *out)
{
    const cake__stream_name_t name = cake__stream_id_name(CAKE__STREAM_PENDING, group_number, id);
    cake_slice_t value;
    const bool exists = find_record(stream, name_slice(&name), &value);
    *out = cake__stream_pending_decode(id, value);
    return exists;
}

void cake__stream_pending_assign(const cake__stream_t *stream, const cake__stream_consumer_t *consumer,
                                 const cake__stream_pending_t *pending)
{
    const uint64_t numbers[] = {consumer->number, pending->delivered_ms, pending->deliveries};
    cake__stream_name_t name = cake__stream_id_name(CAKE__STREAM_PENDING, consumer->group_number, pending->id);
    put_numbers(stream, name_slice(&name), numbers, CAKE_COUNT_OF(numbers));
    if (pending->consumer_number == consumer->number)
        return;
    name = cake__stream_id_name(CAKE__STREAM_OWNED, consumer->number, pending->id);
    put_record(stream, name_slice(&name), NOTHING);
    if (pending->consumer_number == 0)
        return;
    name = cake__stream_id_name(CAKE__STREAM_OWNED, pending->consumer_number, pending->id);
    remove_record(stream, name_slice(&name));
}

void cake__stream_pending_remove(const cake__stream_t *stream, uint64_t group_number,
                                 const cake__stream_pending_t *pending)
{
    cake__stream_name_t name = cake__stream_id_name(CAKE__STREAM_PENDING, group_number, pending->id);
    remove_record(stream, name_slice(&name));
    name = cake__stream_id_name(CAKE__STREAM_OWNED, pending->consumer_number, pending->id);
    remove_record(stream, name_slice(&name));
}
