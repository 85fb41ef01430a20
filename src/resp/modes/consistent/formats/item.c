#include "resp/modes/consistent/formats/item.h"

#define STATUS_NUMBERS   (sizeof(cake__dataset_status_t) / sizeof(uint64_t))
#define REQUIRED_NUMBERS (offsetof(cake__dataset_status_t, snapshot_request) / sizeof(uint64_t))

#define ITEM_NUMBERS_BYTES   ((size_t)14 * CAKE__VARINT_MAX)
#define RESULT_NUMBERS_BYTES ((size_t)7 * CAKE__VARINT_MAX)

static inline unsigned get_below(cake__reader_t *reader, unsigned limit)
{
    return (unsigned)cake__get_at_most(reader, limit - 1);
}

/* Most strings of an item and of a result are empty. */
static inline cake_slice_t get_rare_string(cake__reader_t *reader)
{
    if (reader->at == reader->end || *reader->at != 0)
        return cake__get_string(reader, SIZE_MAX);
    return cake__slice(++reader->at, 0);
}

/* Appends the last member. The encoders reserve the most that their numbers can need, so the buffer shrinks here. */
static void end_with(cake__buf_t *out, uint8_t *to, cake_slice_t rest)
{
    if (rest.len > 0)
        cake__copy(to, rest.data, rest.len);
    out->len = (size_t)(to - out->data) + rest.len;
}

void cake__item_encode(const cake__item_t *item, cake__buf_t *out)
{
    uint8_t *to = cake__buf_extend(out, ITEM_NUMBERS_BYTES + item->user.len + item->watches.len + item->settings.len +
                                            item->resume.len + item->body.len);
    if (to == NULL)
        return;
    *to++ = (uint8_t)item->type;
    *to++ = (uint8_t)item->attempt;
    to = cake__store_varint(to, item->db);
    to = cake__store_varint(to, item->protocol);
    *to++ = item->keeps_idle_times;
    *to++ = item->is_tracked;
    *to++ = (uint8_t)(item->is_monitored | item->has_one_db << 1 | item->has_transactions << 2);
    to = cake__store_varint(to, item->author);
    to = cake__store_varint(to, item->script_timeout_ms);
    to = cake__store_varint(to, item->count);
    to = cake__store_string(to, item->user);
    to = cake__store_string(to, item->watches);
    to = cake__store_string(to, item->settings);
    end_with(out, cake__store_string(to, item->resume), item->body);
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
    out->user = get_rare_string(&reader);
    out->watches = get_rare_string(&reader);
    out->settings = get_rare_string(&reader);
    out->resume = get_rare_string(&reader);
    out->body = cake__get_rest(&reader);
    return reader.err == 0 && out->type != CAKE__ITEM_ENVELOPE;
}

void cake__item_result_encode(const cake__item_result_t *result, cake__buf_t *out)
{
    uint8_t *to = cake__buf_extend(out, RESULT_NUMBERS_BYTES + result->uses.len + result->resume.len +
                                            result->gaps.len + result->traces.len + result->replies.len);
    if (to == NULL)
        return;
    to = cake__store_varint(to, result->number);
    to = cake__store_varint(to, result->db);
    to = cake__store_varint(to, result->wait_ms);
    to = cake__store_string(to, result->uses);
    to = cake__store_string(to, result->resume);
    to = cake__store_string(to, result->gaps);
    end_with(out, cake__store_string(to, result->traces), result->replies);
}

bool cake__item_result_decode(cake_slice_t bytes, cake__item_result_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    out->number = cake__get_varint(&reader);
    out->db = get_below(&reader, CAKE_REDIS_DBS_MAX);
    out->wait_ms = cake__get_varint(&reader);
    out->uses = get_rare_string(&reader);
    out->resume = get_rare_string(&reader);
    out->gaps = get_rare_string(&reader);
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
