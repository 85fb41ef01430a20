#include "rdb/encode.h"

#include <math.h>

/* ---- Lengths and strings ----------------------------------------------------------------------------------------- */

void cake__rdb_put_length(cake__buf_t *out, uint64_t length)
{
    if (length < 1u << 6) {
        cake__put_u8(out, (uint8_t)length);
    } else if (length < 1u << 14) {
        cake__put_u8(out, (uint8_t)(CAKE__RDB_LENGTH_14 | length >> 8));
        cake__put_u8(out, (uint8_t)length);
    } else if (length <= UINT32_MAX) {
        cake__put_u8(out, CAKE__RDB_LENGTH_32);
        cake__put_u32(out, __builtin_bswap32((uint32_t)length));
    } else {
        cake__put_u8(out, CAKE__RDB_LENGTH_64);
        cake__put_u64(out, __builtin_bswap64(length));
    }
}

void cake__rdb_put_string(cake__buf_t *out, cake_slice_t string)
{
    int64_t number;
    if (string.len > 0 && cake__number_of(string, &number) && number >= INT32_MIN && number <= INT32_MAX) {
        unsigned exponent = 0;
        while (cake__rdb_signed((uint64_t)number, 8u << exponent) != number)
            exponent++;
        cake__put_u8(out, (uint8_t)(CAKE__RDB_INT_8 + exponent));
        cake__put_le(out, (uint64_t)number, 1u << exponent);
        return;
    }
    cake__rdb_put_length(out, string.len);
    cake__put_bytes(out, string.data, string.len);
}

void cake__rdb_put_section(cake__buf_t *out, cake__rdb_section_t *section)
{
    cake__rdb_put_length(out, section->count);
    cake__put_bytes(out, section->bytes.data, section->bytes.len);
    cake__rdb_section_clear(section);
}

/* ---- Adding elements --------------------------------------------------------------------------------------------- */

void cake__rdb_encoder_init(cake__rdb_encoder_t *encoder, cake_rdb_dialect_t dialect, const cake_alloc_t *alloc,
                            size_t max)
{
    *encoder = (cake__rdb_encoder_t){.dialect = dialect};
    for (size_t i = 0; i < CAKE__RDB_SECTIONS; i++)
        encoder->sections[i] =
            (cake__rdb_section_t){{.alloc = alloc, .max = max}, .pads_sizes = dialect == CAKE_RDB_REDIS};
}

void cake__rdb_encoder_free(cake__rdb_encoder_t *encoder)
{
    for (size_t i = 0; i < CAKE__RDB_SECTIONS; i++)
        cake__buf_free(&encoder->sections[i].bytes);
}

void cake__rdb_encoder_begin(cake__rdb_encoder_t *encoder, cake_rdb_type_t type)
{
    encoder->value = (cake__rdb_progress_t){.type = type};
    for (size_t i = 0; i < CAKE__RDB_SECTIONS; i++)
        cake__rdb_section_clear(&encoder->sections[i]);
}

static int collect_errors(cake__rdb_encoder_t *encoder)
{
    for (size_t i = 0; i < CAKE__RDB_SECTIONS && encoder->err == 0; i++)
        encoder->err = encoder->sections[i].bytes.err;
    return encoder->err;
}

/* The encoding of a hash depends on whether any field has a TTL, so the times are merged into the body at the end. */
static void note_expiry(cake__rdb_encoder_t *encoder, uint64_t expires_ms)
{
    cake__buf_t *expiries = &encoder->sections[CAKE__RDB_EXPIRIES].bytes;
    cake__put_varint(expiries, encoder->sections[CAKE__RDB_BODY].bytes.len);
    cake__put_varint(expiries, expires_ms);
    if (expires_ms != 0 && (encoder->value.earliest_ms == 0 || expires_ms < encoder->value.earliest_ms))
        encoder->value.earliest_ms = expires_ms;
}

static bool add_item(cake__rdb_encoder_t *encoder, const cake_rdb_element_t *item)
{
    const cake_rdb_type_t type = encoder->value.type;
    cake__rdb_section_t *body = &encoder->sections[CAKE__RDB_BODY];
    if (item->kind != CAKE_RDB_ITEM || isnan(item->score) || item->expires_ms > INT64_MAX ||
        (type == CAKE_RDB_STRING && body->count > 0))
        return false;
    if (type != CAKE_RDB_STRING && type != CAKE_RDB_LIST)
        cake__rdb_put_string(&body->bytes, item->name);
    if (type != CAKE_RDB_SET && type != CAKE_RDB_ZSET)
        cake__rdb_put_string(&body->bytes, item->value);
    if (type == CAKE_RDB_ZSET) {
        uint64_t bits;
        memcpy(&bits, &item->score, sizeof bits);
        cake__put_u64(&body->bytes, bits);
    }
    if (type == CAKE_RDB_HASH)
        note_expiry(encoder, item->expires_ms);
    body->count++;
    return true;
}

int cake__rdb_encoder_add(void *arg, const cake_rdb_element_t *element)
{
    cake__rdb_encoder_t *encoder = arg;
    const bool is_stream = encoder->value.type == CAKE_RDB_STREAM;
    if (encoder->err == 0 && !(is_stream ? cake__rdb_stream_add(encoder, element) : add_item(encoder, element)))
        encoder->err = CAKE_EINVAL;
    return collect_errors(encoder);
}

/* ---- Finishing a value ------------------------------------------------------------------------------------------- */

static const uint8_t encoding_of_type[] = {
    [CAKE_RDB_STRING] = CAKE__RDB_AS_STRING, [CAKE_RDB_LIST] = CAKE__RDB_AS_LIST,
    [CAKE_RDB_SET] = CAKE__RDB_AS_SET,       [CAKE_RDB_ZSET] = CAKE__RDB_AS_ZSET,
    [CAKE_RDB_HASH] = CAKE__RDB_AS_HASH,     [CAKE_RDB_STREAM] = CAKE__RDB_AS_STREAM_2,
};

bool cake__rdb_can_encode(cake_rdb_type_t type)
{
    return (size_t)type < CAKE_COUNT_OF(encoding_of_type);
}

unsigned cake__rdb_encoder_encoding(const cake__rdb_encoder_t *encoder)
{
    if (encoder->value.earliest_ms == 0)
        return encoding_of_type[encoder->value.type];
    return encoder->dialect == CAKE_RDB_VALKEY ? CAKE__RDB_AS_VALKEY_TTL_HASH : CAKE__RDB_AS_TTL_HASH;
}

/* decode_unpacked describes the two encodings. */
static void put_ttl_hash(cake__buf_t *out, const cake__rdb_encoder_t *encoder)
{
    const cake__rdb_section_t *body = &encoder->sections[CAKE__RDB_BODY];
    const cake__buf_t *noted = &encoder->sections[CAKE__RDB_EXPIRIES].bytes;
    const bool is_redis = encoder->dialect == CAKE_RDB_REDIS;
    cake__reader_t expiries = cake__reader(noted->data, noted->len);
    if (is_redis)
        cake__put_u64(out, encoder->value.earliest_ms);
    cake__rdb_put_length(out, body->count);
    for (size_t start = 0, end; start < body->bytes.len; start = end) {
        end = cake__get_varint(&expiries);
        const uint64_t expires_ms = cake__get_varint(&expiries);
        if (is_redis)
            cake__rdb_put_length(out, expires_ms == 0 ? 0 : expires_ms - encoder->value.earliest_ms + 1);
        cake__put_bytes(out, body->bytes.data + start, end - start);
        if (!is_redis)
            cake__put_u64(out, expires_ms == 0 ? UINT64_MAX : expires_ms);
    }
}

void cake__rdb_put_value(cake__buf_t *out, cake__rdb_encoder_t *encoder)
{
    cake__rdb_section_t *body = &encoder->sections[CAKE__RDB_BODY];
    if (encoder->value.type == CAKE_RDB_STRING)
        cake__put_bytes(out, body->bytes.data, body->bytes.len);
    else if (encoder->value.type == CAKE_RDB_STREAM)
        cake__rdb_put_stream(out, encoder);
    else if (encoder->value.earliest_ms != 0 && encoder->err == 0)
        put_ttl_hash(out, encoder);
    else
        cake__rdb_put_section(out, body);
    if (out->err == 0)
        out->err = collect_errors(encoder);
}

void cake__rdb_put_dump(cake__buf_t *out, cake__rdb_encoder_t *encoder)
{
    const unsigned encoding = cake__rdb_encoder_encoding(encoder);
    cake__put_u8(out, (uint8_t)encoding);
    cake__rdb_put_value(out, encoder);
    cake__rdb_dump_seal(out, encoding == CAKE__RDB_AS_VALKEY_TTL_HASH ? CAKE__RDB_VERSION_VALKEY_9
                             : encoding == CAKE__RDB_AS_TTL_HASH      ? CAKE__RDB_VERSION_REDIS_7_4
                                                                      : CAKE__RDB_VERSION_REDIS_7_0);
}
