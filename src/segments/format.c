/* format.c encodes and decodes the structures that format.h describes. */
#include "segments/format.h"

#define XXH_INLINE_ALL
#define XXH_NO_STDLIB
#include <xxhash.h>

#include "storage/storage.h"

#define HEADER_MAGIC UINT64_C(0x0a474553454b4143) /* These bytes spell "CAKESEG\n". */
#define SUM_BYTES    8u
#define KIND_MASK    0x0fu
#define HAS_ID       0x10u /* Otherwise, the ID is computed from the key. */

static uint64_t checksum(const void *bytes, size_t len, uint64_t seed)
{
    return XXH3_64bits_withSeed(bytes == NULL ? "" : bytes, len, seed);
}

uint32_t cake__segments_value_sum(cake_slice_t value)
{
    return (uint32_t)checksum(value.data, value.len, 0);
}

uint64_t cake__segments_seed(uint64_t salt, uint64_t number, uint64_t offset)
{
    return cake__mix64(salt ^ cake__mix64(number)) + offset;
}

/* ---- Headers and positions --------------------------------------------------------------------------------------- */

static void seal_numbers(const uint64_t *numbers, size_t count, uint8_t *out)
{
    for (size_t i = 0; i < count; i++)
        cake__store_le(out + 8 * i, numbers[i], 8);
    cake__store_le(out + 8 * count, checksum(out, 8 * count, 0), SUM_BYTES);
}

static bool unseal_numbers(const uint8_t *bytes, size_t count, uint64_t *numbers)
{
    for (size_t i = 0; i < count; i++)
        numbers[i] = cake__load_le(bytes + 8 * i, 8);
    return cake__load_le(bytes + 8 * count, SUM_BYTES) == checksum(bytes, 8 * count, 0);
}

void cake__segments_header_encode(const cake__segments_header_t *header, uint8_t out[CAKE__SEGMENTS_HEADER_BYTES])
{
    const uint64_t numbers[] = {HEADER_MAGIC,   header->version,        header->salt,
                                header->number, header->previous_bytes, header->first};
    seal_numbers(numbers, CAKE_COUNT_OF(numbers), out);
}

bool cake__segments_header_decode(const uint8_t bytes[CAKE__SEGMENTS_HEADER_BYTES], cake__segments_header_t *out)
{
    uint64_t numbers[6];
    const bool is_valid = unseal_numbers(bytes, CAKE_COUNT_OF(numbers), numbers);
    *out = (cake__segments_header_t){numbers[1], numbers[2], numbers[3], numbers[4], numbers[5]};
    return is_valid && numbers[0] == HEADER_MAGIC;
}

void cake__segments_position_encode(cake__segments_position_t position, uint8_t out[CAKE__SEGMENTS_POSITION_BYTES])
{
    const uint64_t numbers[] = {position.number, position.end};
    seal_numbers(numbers, CAKE_COUNT_OF(numbers), out);
}

bool cake__segments_position_decode(const uint8_t bytes[CAKE__SEGMENTS_POSITION_BYTES], cake__segments_position_t *out)
{
    uint64_t numbers[2];
    const bool is_valid = unseal_numbers(bytes, CAKE_COUNT_OF(numbers), numbers);
    *out = is_valid ? (cake__segments_position_t){numbers[0], numbers[1]} : (cake__segments_position_t){0, 0};
    return is_valid;
}

/* ---- Frames ------------------------------------------------------------------------------------------------------ */

void cake__segments_frame_encode(const cake__segments_frame_t *frame, uint64_t seed,
                                 uint8_t out[CAKE__SEGMENTS_FRAME_BYTES])
{
    const size_t covered = CAKE__SEGMENTS_FRAME_BYTES - SUM_BYTES;
    cake__copy(out, CAKE__SEGMENTS_FRAME_MAGIC, CAKE__SEGMENTS_MAGIC_BYTES);
    cake__store_le(out + 4, frame->records.len, 4);
    cake__store_le(out + 8, frame->value_bytes, 4);
    cake__store_le(out + 12, frame->first, 8);
    cake__store_le(out + covered, checksum(out, covered, seed ^ checksum(frame->records.data, frame->records.len, 0)),
                   SUM_BYTES);
}

bool cake__segments_frame_decode(const uint8_t bytes[CAKE__SEGMENTS_FRAME_BYTES], cake__segments_frame_t *out)
{
    *out = (cake__segments_frame_t){.records.len = cake__load_le(bytes + 4, 4),
                                    .value_bytes = cake__load_le(bytes + 8, 4),
                                    .first = cake__load_le(bytes + 12, 8)};
    return memcmp(bytes, CAKE__SEGMENTS_FRAME_MAGIC, CAKE__SEGMENTS_MAGIC_BYTES) == 0;
}

/* ---- Records ----------------------------------------------------------------------------------------------------- */

static bool has_row(cake__segments_kind_t kind)
{
    return kind <= CAKE__RECORD_ERASE;
}

static bool has_stamp(cake__segments_kind_t kind)
{
    return kind <= CAKE__RECORD_TOMBSTONE;
}

static bool has_value(cake__segments_kind_t kind)
{
    return kind == CAKE__RECORD_PUT || kind == CAKE__RECORD_META;
}

void cake__segments_record_encode(const cake__segments_record_t *record, cake__buf_t *out)
{
    cake_id_t id;
    const bool has_id =
        has_row(record->kind) && !(cake_id_of_key(record->key, &id) && memcmp(&id, &record->id, sizeof id) == 0);
    cake__put_u8(out, (uint8_t)(record->kind | (has_id ? HAS_ID : 0)));
    if (!cake__segments_is_meta(record->kind))
        cake__put_string(out, record->keyspace);
    if (record->kind != CAKE__RECORD_KEYSPACE)
        cake__put_string(out, record->key);
    if (has_id)
        cake__put_bytes(out, &record->id, sizeof record->id);
    if (has_stamp(record->kind)) {
        cake__put_varint(out, record->hlc);
        cake__put_varint(out, record->dot.actor);
        cake__put_varint(out, record->dot.seq);
    }
    if (has_value(record->kind)) {
        cake__put_varint(out, record->value_len);
        cake__put_u32(out, record->value_sum);
    }
}

static bool decode_id(cake__reader_t *reader, bool has_id, cake__segments_record_t *record)
{
    if (!has_id)
        return !has_row(record->kind) || cake_id_of_key(record->key, &record->id);
    const uint8_t *bytes = cake__get_bytes(reader, sizeof record->id);
    if (bytes != NULL)
        memcpy(&record->id, bytes, sizeof record->id);
    return has_row(record->kind);
}

bool cake__segments_record_decode(cake__reader_t *reader, cake__segments_record_t *out)
{
    if (reader->err != 0 || cake__reader_left(reader) == 0)
        return false;
    const uint8_t tag = cake__get_u8(reader);
    *out = (cake__segments_record_t){.kind = (cake__segments_kind_t)(tag & KIND_MASK)};
    if (!cake__segments_is_meta(out->kind))
        out->keyspace = cake__get_string(reader, CAKE_KEYSPACE_NAME_MAX);
    if (out->kind != CAKE__RECORD_KEYSPACE)
        out->key = cake__get_string(reader, CAKE_KEY_MAX);
    const bool is_valid = (tag & ~HAS_ID) <= CAKE__RECORD_KEYSPACE && decode_id(reader, (tag & HAS_ID) != 0, out);
    if (has_stamp(out->kind)) {
        out->hlc = cake__get_varint(reader);
        out->dot.actor = cake__get_varint(reader);
        out->dot.seq = cake__get_varint(reader);
    }
    const uint64_t value_len = has_value(out->kind) ? cake__get_varint(reader) : 0;
    out->value_len = (uint32_t)value_len;
    out->value_sum = has_value(out->kind) ? cake__get_u32(reader) : 0;
    if (!is_valid || value_len > CAKE__SEGMENTS_VALUE_MAX)
        reader->err = CAKE_EPARSE;
    return reader->err == 0;
}
