/* stream_ids.c parses stream IDs, and encodes them in the names of records.
 *
 * A number in a name is one byte with a tag and the length, followed by the significant bytes, big-endian. Such
 * numbers sort correctly, and none is a prefix of another. The ID 1700000000000-0 becomes
 *
 *      f6 01 8b cf e5 68 00 | f0
 *
 * An order compares the first 8 bytes of two names without reading the records, and these bytes hold the whole time.
 * The tag of IDs is the greatest one, so a new entry is the last record of its stream, which is the cheapest to
 * insert. */
#include "resp/commands/types/stream.h"

#define LENGTH_BITS 0x0fu
#define INVALID_ID  "ERR Invalid stream ID specified as stream command argument"

/* ---- Names of records -------------------------------------------------------------------------------------------- */

static void append_number(cake__stream_name_t *name, cake__stream_table_t tag, uint64_t number)
{
    const size_t len = number == 0 ? 0 : 8 - (size_t)__builtin_clzll(number) / 8;
    name->bytes[name->len++] = (uint8_t)(tag | len);
    for (size_t i = len; i > 0; i--)
        name->bytes[name->len++] = (uint8_t)(number >> (8 * (i - 1)));
}

static uint64_t decode_number(cake__reader_t *reader)
{
    uint64_t number = 0;
    for (unsigned len = cake__get_u8(reader) & LENGTH_BITS; len > 0; len--)
        number = number << 8 | cake__get_u8(reader);
    return number;
}

cake__stream_name_t cake__stream_prefix(cake__stream_table_t table, uint64_t number)
{
    cake__stream_name_t name = {0};
    if (table != CAKE__STREAM_ENTRIES)
        append_number(&name, table, number);
    return name;
}

cake__stream_name_t cake__stream_id_name(cake__stream_table_t table, uint64_t number, cake__stream_id_t id)
{
    cake__stream_name_t name = cake__stream_prefix(table, number);
    append_number(&name, CAKE__STREAM_ENTRIES, id.ms);
    append_number(&name, CAKE__STREAM_ENTRIES, id.seq);
    return name;
}

bool cake__stream_is_entry_record(cake_slice_t name)
{
    return name.len > 0 && *(const uint8_t *)name.data >= CAKE__STREAM_ENTRIES;
}

bool cake__stream_is_group_record(cake_slice_t name, cake_slice_t *group_name)
{
    if (name.len == 0 || *(const uint8_t *)name.data != CAKE__STREAM_GROUPS)
        return false;
    *group_name = cake__slice((const uint8_t *)name.data + 1, name.len - 1);
    return true;
}

cake__stream_id_t cake__stream_id_decode(cake_slice_t suffix)
{
    cake__reader_t reader = cake__reader(suffix.data, suffix.len);
    const uint64_t ms = decode_number(&reader);
    return (cake__stream_id_t){ms, decode_number(&reader)};
}

/* ---- Arithmetic -------------------------------------------------------------------------------------------------- */

bool cake__stream_id_increment(cake__stream_id_t *id)
{
    if (cake__stream_id_equal(*id, CAKE__STREAM_ID_MAX))
        return false;
    *id = id->seq == UINT64_MAX ? (cake__stream_id_t){id->ms + 1, 0} : (cake__stream_id_t){id->ms, id->seq + 1};
    return true;
}

bool cake__stream_id_decrement(cake__stream_id_t *id)
{
    if (cake__stream_id_equal(*id, CAKE__STREAM_ID_MIN))
        return false;
    *id = id->seq == 0 ? (cake__stream_id_t){id->ms - 1, UINT64_MAX} : (cake__stream_id_t){id->ms, id->seq - 1};
    return true;
}

cake__stream_range_t cake__stream_range_after(cake__stream_id_t id)
{
    const bool has_next = cake__stream_id_increment(&id);
    return (cake__stream_range_t){id, has_next ? CAKE__STREAM_ID_MAX : CAKE__STREAM_ID_MIN};
}

/* ---- Arguments --------------------------------------------------------------------------------------------------- */

static bool parse_digits(const char *text, size_t len, uint64_t *out)
{
    *out = 0;
    for (size_t i = 0; i < len; i++) {
        if (text[i] < '0' || text[i] > '9' || __builtin_mul_overflow(*out, 10u, out) ||
            __builtin_add_overflow(*out, (unsigned)(text[i] - '0'), out))
            return false;
    }
    return len > 0;
}

bool cake__stream_id_parse(cake_slice_t arg, uint64_t default_seq, cake__stream_id_t *out)
{
    const char *text = arg.data, *dash = arg.len == 0 ? NULL : memchr(text, '-', arg.len);
    const size_t ms_len = dash == NULL ? arg.len : (size_t)(dash - text);
    out->seq = default_seq;
    return parse_digits(text, ms_len, &out->ms) &&
           (dash == NULL || parse_digits(dash + 1, arg.len - ms_len - 1, &out->seq));
}

bool cake__arg_stream_id(cake__resp_call_t *call, cake_slice_t arg, cake__stream_id_t *out)
{
    return cake__stream_id_parse(arg, 0, out) || cake__reject(call, INVALID_ID);
}

bool cake__args_are_stream_ids(cake__resp_call_t *call, size_t first)
{
    cake__stream_id_t id;
    for (size_t i = first; i < call->argc; i++) {
        if (!cake__arg_stream_id(call, call->argv[i], &id))
            return false;
    }
    return true;
}

static bool parse_bound(cake__resp_call_t *call, cake_slice_t arg, uint64_t default_seq, cake__stream_id_t *out,
                        bool *is_excluded)
{
    *is_excluded = arg.len > 0 && *(const char *)arg.data == '(';
    *out = cake__arg_is(arg, "+") ? CAKE__STREAM_ID_MAX : CAKE__STREAM_ID_MIN;
    if (cake__arg_is(arg, "+") || cake__arg_is(arg, "-"))
        return true;
    if (*is_excluded)
        arg = cake__slice((const char *)arg.data + 1, arg.len - 1);
    return cake__stream_id_parse(arg, default_seq, out) || cake__reject(call, INVALID_ID);
}

bool cake__arg_stream_start(cake__resp_call_t *call, cake_slice_t arg, cake__stream_id_t *out)
{
    bool is_excluded;
    if (!parse_bound(call, arg, 0, out, &is_excluded))
        return false;
    return !is_excluded || cake__stream_id_increment(out) ||
           cake__reject(call, "ERR invalid start ID for the interval");
}

bool cake__arg_stream_end(cake__resp_call_t *call, cake_slice_t arg, cake__stream_id_t *out)
{
    bool is_excluded;
    if (!parse_bound(call, arg, UINT64_MAX, out, &is_excluded))
        return false;
    return !is_excluded || cake__stream_id_decrement(out) || cake__reject(call, "ERR invalid end ID for the interval");
}
