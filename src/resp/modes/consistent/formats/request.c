#include "resp/modes/consistent/formats/request.h"

#include "resp/commands/registry.h"

/* A result is one allocation. Its outcomes, its entries and a copy of the reply follow this struct. */
typedef struct {
    cake_consistent_result_t result;
    cake_alloc_t alloc;
} result_block_t;

/* ---- Requests ---------------------------------------------------------------------------------------------------- */

static bool is_valid_slice(cake_slice_t slice)
{
    return slice.data != NULL || slice.len == 0;
}

static bool is_valid_condition(const cake_consistent_condition_t *condition)
{
    return (unsigned)condition->test <= CAKE_CONSISTENT_IF_VALUE && is_valid_slice(condition->key) &&
           is_valid_slice(condition->value);
}

static bool is_valid_operation(const cake_consistent_operation_t *operation)
{
    return (unsigned)operation->verb <= CAKE_CONSISTENT_RESTORE &&
           (unsigned)operation->content <= CAKE_CONSISTENT_DUMPS && is_valid_slice(operation->key) &&
           is_valid_slice(operation->value) && is_valid_slice(operation->after) &&
           operation->ttl_ms <= CAKE_TTL_MAX_MS && operation->expires_ms <= INT64_MAX &&
           operation->limit <= CAKE_CONSISTENT_COUNT_MAX;
}

int cake__request_encode(const cake_consistent_request_t *request, cake__buf_t *out)
{
    if (request->condition_count > (request->conditions == NULL ? 0 : CAKE_CONSISTENT_COUNT_MAX) ||
        request->operation_count > (request->operations == NULL ? 0 : CAKE_CONSISTENT_COUNT_MAX))
        return CAKE_EINVAL;
    cake__put_varint(out, request->condition_count);
    for (size_t i = 0; i < request->condition_count; i++) {
        const cake_consistent_condition_t *condition = &request->conditions[i];
        if (!is_valid_condition(condition))
            return CAKE_EINVAL;
        cake__put_u8(out, (uint8_t)condition->test);
        cake__put_string(out, condition->key);
        cake__put_varint(out, condition->version);
        cake__put_string(out, condition->value);
    }
    for (size_t i = 0; i < request->operation_count; i++) {
        const cake_consistent_operation_t *operation = &request->operations[i];
        if (!is_valid_operation(operation))
            return CAKE_EINVAL;
        cake__put_u8(out, (uint8_t)operation->verb);
        cake__put_string(out, operation->key);
        cake__put_string(out, operation->value);
        cake__put_varint(out, operation->ttl_ms);
        cake__put_varint(out, operation->expires_ms);
        cake__put_u8(out, (uint8_t)operation->content);
        cake__put_u8(out, operation->after.data != NULL);
        if (operation->after.data != NULL)
            cake__put_string(out, operation->after);
        cake__put_u32(out, operation->limit);
    }
    return out->err;
}

bool cake__request_read_condition(cake__reader_t *reader, cake_consistent_condition_t *out)
{
    out->test = (cake_consistent_test_t)cake__get_u8(reader);
    out->key = cake__get_string(reader, SIZE_MAX);
    out->version = cake__get_varint(reader);
    out->value = cake__get_string(reader, SIZE_MAX);
    if (!is_valid_condition(out))
        reader->err = CAKE_EPARSE;
    return reader->err == 0;
}

bool cake__request_read_operation(cake__reader_t *reader, cake_consistent_operation_t *out)
{
    out->verb = (cake_consistent_verb_t)cake__get_u8(reader);
    out->key = cake__get_string(reader, SIZE_MAX);
    out->value = cake__get_string(reader, SIZE_MAX);
    out->ttl_ms = cake__get_varint(reader);
    out->expires_ms = cake__get_varint(reader);
    out->content = (cake_consistent_content_t)cake__get_u8(reader);
    out->after = cake__get_u8(reader) != 0 ? cake__get_string(reader, SIZE_MAX) : cake__slice(NULL, 0);
    out->limit = cake__get_u32(reader);
    if (!is_valid_operation(out))
        reader->err = CAKE_EPARSE;
    return reader->err == 0;
}

/* ---- Replies ----------------------------------------------------------------------------------------------------- */

bool cake__request_read_entry(cake__reader_t *reader, cake_consistent_entry_t *out)
{
    const uint8_t kind = cake__get_u8(reader);
    if (kind >= CAKE__KEY_KINDS)
        reader->err = CAKE_EPARSE;
    if (kind == CAKE__KEY_NONE || reader->err != 0)
        return false;
    out->type = cake__data_types[kind].name;
    out->key = cake__get_string(reader, SIZE_MAX);
    out->value = cake__get_string(reader, SIZE_MAX);
    out->version = cake__get_varint(reader);
    out->expires_ms = cake__get_varint(reader);
    return reader->err == 0;
}

void cake__request_write_header(int err, const cake_consistent_result_t *header, cake__buf_t *out)
{
    cake__put_u8(out, (uint8_t)-err);
    cake__put_varint(out, header->failed_condition);
    cake__put_varint(out, header->current_version);
    cake__put_string(out, cake__slice(header->message, strlen(header->message) + 1));
}

int cake__request_read_header(cake__reader_t *reader, cake_consistent_result_t *out)
{
    const int err = -(int)cake__get_u8(reader);
    out->failed_condition = (size_t)cake__get_varint(reader);
    out->current_version = cake__get_varint(reader);
    const cake_slice_t message = cake__get_string(reader, SIZE_MAX);
    out->message = message.data;
    if (message.len == 0 || out->message[message.len - 1] != 0)
        reader->err = CAKE_EPARSE;
    return err;
}

int cake__request_decode_reply(const cake_alloc_t *alloc, cake_slice_t reply, cake_consistent_result_t **out)
{
    cake__reader_t reader = cake__reader(reply.data, reply.len);
    cake_consistent_result_t counted = {0};
    cake_consistent_entry_t entry;
    size_t entry_count = 0;
    *out = NULL;
    const int err = cake__request_read_header(&reader, &counted);
    for (; reader.err == 0 && cake__reader_left(&reader) > 0; counted.count++) {
        while (cake__request_read_entry(&reader, &entry))
            entry_count++;
        (void)cake__get_u8(&reader);
    }
    if (reader.err != 0)
        return CAKE_ECORRUPT;
    result_block_t *block = cake__malloc(alloc, sizeof *block + counted.count * sizeof(cake_consistent_outcome_t) +
                                                    entry_count * sizeof entry + reply.len);
    if (block == NULL)
        return CAKE_ENOMEM;
    cake_consistent_outcome_t *outcomes = (void *)(block + 1);
    cake_consistent_entry_t *entries = (void *)(outcomes + counted.count);
    *block = (result_block_t){{.outcomes = outcomes, .count = counted.count}, *alloc};
    reader = cake__reader(memcpy(entries + entry_count, reply.data, reply.len), reply.len);
    (void)cake__request_read_header(&reader, &block->result);
    for (size_t i = 0; i < counted.count; i++) {
        outcomes[i] = (cake_consistent_outcome_t){.entries = entries};
        for (; cake__request_read_entry(&reader, &entry); outcomes[i].count++)
            *entries++ = entry;
        outcomes[i].has_more = cake__get_u8(&reader) != 0;
    }
    *out = &block->result;
    return err;
}

void cake_consistent_result_free(cake_consistent_result_t *result)
{
    if (result == NULL)
        return;
    const cake_alloc_t alloc = CAKE_CONTAINER_OF(result, result_block_t, result)->alloc;
    cake__free(&alloc, result);
}
