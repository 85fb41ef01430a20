#include "resp/modes/consistent/formats/transcript.h"

void cake__remote_call_begin(cake__buf_t *out, cake__remote_kind_t kind, unsigned db, cake_slice_t key)
{
    cake__put_u8(out, (uint8_t)kind);
    cake__put_u8(out, (uint8_t)db);
    cake__put_string(out, key);
}

bool cake__remote_call_read(cake__reader_t *reader, cake__remote_call_t *out)
{
    if (cake__reader_left(reader) == 0)
        return false;
    out->bytes = cake__get_string(reader, SIZE_MAX);
    cake__reader_t call = cake__reader(out->bytes.data, out->bytes.len);
    out->kind = (cake__remote_kind_t)cake__get_at_most(&call, CAKE__REMOTE_SWAP);
    out->db = (unsigned)cake__get_at_most(&call, CAKE_REDIS_DBS_MAX - 1);
    out->key = cake__get_string(&call, SIZE_MAX);
    out->args = cake__get_rest(&call);
    if (out->kind == CAKE__REMOTE_SWAP &&
        (out->args.len != 1 || cake__swapped_db(out) >= CAKE_REDIS_DBS_MAX || cake__swapped_db(out) == out->db))
        call.err = CAKE_EPARSE;
    reader->err = reader->err != 0 ? reader->err : call.err;
    return reader->err == 0;
}

void cake__host_report_encode(const cake__host_report_t *report, cake__buf_t *out)
{
    const uint64_t numbers[] = {
        report->has_writes,  report->has_matched, report->is_doubtful + 2u * report->needs_locks,
        report->certain_len, report->local_uses,  report->clock_ms};
    for (size_t i = 0; i < CAKE_COUNT_OF(numbers); i++)
        cake__put_varint(out, numbers[i]);
    cake__put_bytes(out, report->calls.data, report->calls.len);
}

bool cake__host_report_decode(cake_slice_t bytes, cake__host_report_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    out->has_writes = cake__get_at_most(&reader, 1) != 0;
    out->has_matched = cake__get_at_most(&reader, 1) != 0;
    const uint64_t doubts = cake__get_at_most(&reader, 3);
    out->is_doubtful = (doubts & 1) != 0;
    out->needs_locks = (doubts & 2) != 0;
    out->certain_len = cake__get_varint(&reader);
    out->local_uses = cake__get_varint(&reader);
    out->clock_ms = cake__get_varint(&reader);
    out->calls = cake__get_rest(&reader);
    return reader.err == 0 && out->certain_len <= out->calls.len;
}
