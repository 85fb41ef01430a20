#include "group/executor/references.h"

#include "group/log/chunks.h"

#define HEADER_BYTES 8u

typedef struct {
    uint64_t position; /* The item has this position in its request. It is UINT64_MAX after the last reference. */
    uint64_t offset;
    uint64_t len;
    cake_slice_t name;
} reference_t;

/* Returns false at the end of the results. */
static bool read_result(cake__reader_t *results, uint32_t *code, cake_slice_t *bytes)
{
    *code = cake__get_u32(results);
    const size_t len = cake__get_u32(results);
    *bytes = cake__slice(cake__get_bytes(results, len), len);
    return results->err == 0;
}

static size_t begin_result(cake__buf_t *out, uint32_t code)
{
    cake__put_u64(out, code);
    return out->len;
}

static void end_result(cake__buf_t *out, size_t start)
{
    if (out->err == 0)
        cake__store_le(out->data + start - HEADER_BYTES / 2, out->len - start, HEADER_BYTES / 2);
}

/* ---- The leader -------------------------------------------------------------------------------------------------- */

void cake__reference_add(const cake__execution_t *execution, size_t offset, size_t len, const cake_slice_t name[2])
{
    const uint64_t numbers[] = {execution->position, offset, len,
                                strlen(CAKE__EXECUTED_VALUE) + name[0].len + name[1].len};
    for (size_t i = 0; i < CAKE_COUNT_OF(numbers); i++)
        cake__put_varint(execution->references, numbers[i]);
    cake__put_bytes(execution->references, CAKE__EXECUTED_VALUE, strlen(CAKE__EXECUTED_VALUE));
    cake__put_bytes(execution->references, name[0].data, name[0].len);
    cake__put_bytes(execution->references, name[1].data, name[1].len);
}

static reference_t read_reference(cake__reader_t *references)
{
    reference_t reference = {.position = cake__get_varint(references)};
    reference.offset = cake__get_varint(references);
    reference.len = cake__get_varint(references);
    reference.name = cake__get_string(references, SIZE_MAX);
    return references->err == 0 ? reference : (reference_t){.position = UINT64_MAX};
}

/* The log may omit the end of a result, and with it some of the values. */
static bool is_within(const reference_t *reference, uint64_t position, cake_slice_t bytes)
{
    return reference->position == position && reference->offset + reference->len <= bytes.len;
}

cake_slice_t cake__references_insert(cake_slice_t results, const cake__buf_t *references, cake__buf_t *out)
{
    if (references->len == 0 || references->err != 0)
        return results;
    cake__reader_t reader = cake__reader(results.data, results.len);
    cake__reader_t list = cake__reader(references->data, references->len);
    reference_t next = read_reference(&list);
    cake_slice_t bytes;
    uint32_t code;
    for (uint64_t position = 0; read_result(&reader, &code, &bytes); position++) {
        while (next.position < position)
            next = read_reference(&list);
        const bool refers = code == 0 && is_within(&next, position, bytes);
        const size_t start = begin_result(out, refers ? CAKE__GROUP_REFERS : code);
        size_t at = 0;
        for (; refers && is_within(&next, position, bytes); next = read_reference(&list)) {
            CAKE_ASSERT(at <= next.offset);
            cake__put_string(out, cake__slice((const uint8_t *)bytes.data + at, (size_t)next.offset - at));
            cake__put_varint(out, next.len);
            cake__put_string(out, next.name);
            at = (size_t)(next.offset + next.len);
        }
        if (refers)
            cake__put_varint(out, bytes.len - at);
        if (at < bytes.len)
            cake__put_bytes(out, (const uint8_t *)bytes.data + at, bytes.len - at);
        end_result(out, start);
    }
    return out->err == 0 ? cake__buf_slice(out) : results;
}

/* ---- The other replicas ------------------------------------------------------------------------------------------ */

bool cake__results_have_references(cake_slice_t results)
{
    cake__reader_t reader = cake__reader(results.data, results.len);
    cake_slice_t bytes;
    for (uint32_t code; read_result(&reader, &code, &bytes);) {
        if (code == CAKE__GROUP_REFERS)
            return true;
    }
    return false;
}

/* Returns false if the result is malformed, or if a value is missing. */
static bool resolve_result(cake_slice_t bytes, const cake_machine_t *kind, void *state, cake__buf_t *out)
{
    for (cake__reader_t reader = cake__reader(bytes.data, bytes.len);;) {
        const cake_slice_t literal = cake__get_string(&reader, SIZE_MAX);
        cake__put_bytes(out, literal.data, literal.len);
        if (reader.err != 0 || cake__reader_left(&reader) == 0)
            return reader.err == 0;
        const uint64_t len = cake__get_varint(&reader);
        const cake_slice_t query = cake__get_string(&reader, SIZE_MAX);
        cake_output_t output = {.buffer = out, .limit = out->len + (size_t)len};
        if (reader.err != 0 || len > CAKE__GROUP_RECORD_MAX || kind->query(state, query, &output) != 0 ||
            out->len != output.limit)
            return false;
    }
}

void cake__references_resolve(cake_slice_t results, const cake_machine_t *kind, void *state, cake__buf_t *out)
{
    cake__reader_t reader = cake__reader(results.data, results.len);
    cake_slice_t bytes;
    for (uint32_t code; out->err == 0 && read_result(&reader, &code, &bytes);) {
        const size_t start = begin_result(out, code == CAKE__GROUP_REFERS ? 0 : code);
        if (code != CAKE__GROUP_REFERS) {
            cake__put_bytes(out, bytes.data, bytes.len);
        } else if (!resolve_result(bytes, kind, state, out) && out->err == 0) {
            out->len = start - HEADER_BYTES;
            (void)begin_result(out, (uint32_t)CAKE_EUNCERTAIN);
        }
        end_result(out, start);
    }
}
