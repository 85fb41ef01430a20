#include "resp/modes/consistent/formats/item.h"

#define STATUS_NUMBERS   (sizeof(cake__dataset_status_t) / sizeof(uint64_t))
#define REQUIRED_NUMBERS (offsetof(cake__dataset_status_t, snapshot_request) / sizeof(uint64_t))

static unsigned get_below(cake__reader_t *reader, unsigned limit)
{
    return (unsigned)cake__get_at_most(reader, limit - 1);
}

void cake__item_encode(const cake__item_t *item, cake__buf_t *out)
{
    cake__put_varint(out, item->type);
    cake__put_varint(out, item->attempt);
    cake__put_varint(out, item->db);
    cake__put_varint(out, item->protocol);
    cake__put_varint(out, item->keeps_idle_times);
    cake__put_varint(out, item->is_tracked);
    cake__put_varint(out, (unsigned)item->is_monitored | (unsigned)item->has_one_db << 1 |
                              (unsigned)item->has_transactions << 2);
    cake__put_varint(out, item->author);
    cake__put_varint(out, item->script_timeout_ms);
    cake__put_varint(out, item->count);
    cake__put_string(out, item->user);
    cake__put_string(out, item->watches);
    cake__put_string(out, item->settings);
    cake__put_string(out, item->resume);
    cake__put_bytes(out, item->body.data, item->body.len);
}

bool cake__item_decode(cake_slice_t bytes, cake__item_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    out->type = (cake__item_type_t)get_below(&reader, CAKE__ITEM_CALLS + 1);
    out->attempt = (cake__item_attempt_t)get_below(&reader, CAKE__ATTEMPT_FINAL + 1);
    out->db = get_below(&reader, CAKE_REDIS_DBS_MAX);
    out->protocol = get_below(&reader, 4);
    out->keeps_idle_times = get_below(&reader, 2) != 0;
    out->is_tracked = get_below(&reader, 2) != 0;
    const unsigned flags = get_below(&reader, 8);
    out->is_monitored = (flags & 1) != 0;
    out->has_one_db = (flags & 2) != 0;
    out->has_transactions = (flags & 4) != 0;
    out->author = cake__get_varint(&reader);
    out->script_timeout_ms = get_below(&reader, CAKE_REDIS_SCRIPT_TIMEOUT_MAX_MS + 1);
    out->count = cake__get_varint(&reader);
    out->user = cake__get_string(&reader, SIZE_MAX);
    out->watches = cake__get_string(&reader, SIZE_MAX);
    out->settings = cake__get_string(&reader, SIZE_MAX);
    out->resume = cake__get_string(&reader, SIZE_MAX);
    out->body = cake__get_rest(&reader);
    return reader.err == 0 && out->type != CAKE__ITEM_ENVELOPE;
}

void cake__item_result_encode(const cake__item_result_t *result, cake__buf_t *out)
{
    cake__put_varint(out, result->number);
    cake__put_varint(out, result->db);
    cake__put_varint(out, result->wait_ms);
    cake__put_string(out, result->uses);
    cake__put_string(out, result->resume);
    cake__put_string(out, result->gaps);
    cake__put_string(out, result->traces);
    cake__put_bytes(out, result->replies.data, result->replies.len);
}

bool cake__item_result_decode(cake_slice_t bytes, cake__item_result_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    out->number = cake__get_varint(&reader);
    out->db = get_below(&reader, CAKE_REDIS_DBS_MAX);
    out->wait_ms = cake__get_varint(&reader);
    out->uses = cake__get_string(&reader, SIZE_MAX);
    out->resume = cake__get_string(&reader, SIZE_MAX);
    out->gaps = cake__get_string(&reader, SIZE_MAX);
    out->traces = cake__get_string(&reader, SIZE_MAX);
    out->replies = cake__get_rest(&reader);
    while (reader.err == 0 && cake__reader_left(&reader) > 0)
        (void)cake__get_string(&reader, SIZE_MAX);
    return reader.err == 0;
}

uint64_t cake__item_result_own_number(const cake__item_result_t *result)
{
    cake__reader_t uses = cake__reader(result->uses.data, result->uses.len);
    cake__key_read_t use;
    return result->number + (cake__key_read_decode(&uses, &use) && !use.is_watched && use.precedes_effects);
}

void cake__key_read_encode(const cake__key_read_t *use, cake__buf_t *out)
{
    cake__put_varint(out, use->is_watched);
    cake__put_varint(out, use->exists);
    cake__put_varint(out, use->db);
    cake__put_varint(out, use->version);
    cake__put_string(out, use->key);
}

bool cake__key_read_decode(cake__reader_t *reader, cake__key_read_t *out)
{
    if (cake__reader_left(reader) == 0)
        return false;
    out->is_watched = get_below(reader, 2) != 0;
    out->exists = get_below(reader, 2) != 0;
    out->db = get_below(reader, CAKE_REDIS_DBS_MAX);
    out->version = cake__get_varint(reader);
    out->key = cake__get_string(reader, SIZE_MAX);
    return reader->err == 0;
}

void cake__dataset_status_encode(const cake__dataset_status_t *status, cake__buf_t *out)
{
    uint64_t numbers[STATUS_NUMBERS];
    memcpy(numbers, status, sizeof numbers);
    for (size_t i = 0; i < STATUS_NUMBERS; i++)
        cake__put_varint(out, numbers[i]);
}

bool cake__dataset_status_decode(cake_slice_t bytes, cake__dataset_status_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    uint64_t numbers[STATUS_NUMBERS];
    for (size_t i = 0; i < STATUS_NUMBERS; i++)
        numbers[i] = i < REQUIRED_NUMBERS || cake__reader_left(&reader) > 0 ? cake__get_varint(&reader) : 0;
    if (reader.err == 0)
        memcpy(out, numbers, sizeof numbers);
    return reader.err == 0;
}
