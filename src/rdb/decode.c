/* decode.c reads strings, lists, sets, sorted sets and hashes. A collection has one of three layouts:
 *
 *      unpacked:    number of elements | element...
 *      packed:      one container of packed.h, whose items alternate between names, values and so on
 *      quicklist:   number of nodes | node...          A node is a container, or in version 2 also a single item. */
#include "rdb/decode.h"

#include <locale.h>
#include <math.h>
#include <stdlib.h>

#include "rdb/packed.h"

enum { NODE_PLAIN = 1, NODE_PACKED = 2 };
enum { SCORE_NAN = 253, SCORE_INFINITY = 254, SCORE_MINUS_INFINITY = 255 };

typedef struct {
    void (*decode)(const cake__rdb_decoder_t *decoder);
    cake_rdb_type_t type;
    cake__rdb_packing_t packing;
} encoding_row_t;

static const encoding_row_t *row_of(const cake__rdb_decoder_t *decoder);

/* ---- Scores ------------------------------------------------------------------------------------------------------ */

/* Returns NaN for invalid text. The locale of the program must not change the meaning of the decimal point. */
static double parse_score(cake__rdb_input_t *input, cake_slice_t text)
{
    char terminated[CAKE__RDB_SHORT_MAX + 1], *end;
    int64_t integer;
    if (text.len == 0 || text.len > CAKE__RDB_SHORT_MAX)
        return NAN;
    if (cake__number_of(text, &integer))
        return (double)integer;
    const locale_t c_locale = newlocale(LC_ALL_MASK, "C", (locale_t)0);
    if (c_locale == (locale_t)0) {
        cake__rdb_check(input, CAKE_ENOMEM);
        return NAN;
    }
    memcpy(terminated, text.data, text.len);
    terminated[text.len] = '\0';
    const double score = strtod_l(terminated, &end, c_locale);
    freelocale(c_locale);
    return end == terminated + text.len ? score : NAN;
}

static double get_text_score(cake__rdb_input_t *input)
{
    const size_t len = cake__rdb_get_le(input, 1);
    if (len >= SCORE_NAN)
        return len == SCORE_INFINITY ? INFINITY : len == SCORE_MINUS_INFINITY ? -INFINITY : NAN;
    const uint8_t *text = cake__rdb_get_bytes(input, len);
    return text == NULL ? NAN : parse_score(input, cake__slice(text, len));
}

static double get_binary_score(cake__rdb_input_t *input)
{
    const uint64_t bits = cake__rdb_get_le(input, sizeof bits);
    double score;
    memcpy(&score, &bits, sizeof score);
    return score;
}

static void emit_item(const cake__rdb_decoder_t *decoder, const cake_rdb_element_t *item)
{
    if (isnan(item->score))
        cake__rdb_malformed(decoder->input, "a score");
    cake__rdb_emit(decoder, item);
}

/* ---- Layouts ----------------------------------------------------------------------------------------------------- */

static void decode_string(const cake__rdb_decoder_t *decoder)
{
    cake__rdb_input_t *input = decoder->input;
    cake__rdb_emit(decoder, &(cake_rdb_element_t){.value = cake__rdb_get_string(input, &input->value)});
}

/* Redis stores an expiry time before its field, as 1 plus the distance from the earliest time in the hash, or as 0.
 * Valkey stores the time itself, or -1, after the value. */
static void decode_unpacked(const cake__rdb_decoder_t *decoder)
{
    cake__rdb_input_t *input = decoder->input;
    const unsigned encoding = decoder->encoding;
    const cake_rdb_type_t type = row_of(decoder)->type;
    const uint64_t earliest_ms = encoding == CAKE__RDB_AS_TTL_HASH ? cake__rdb_get_le(input, 8) : 0;
    cake_rdb_element_t item = {0};
    for (uint64_t left = cake__rdb_get_length(input); left > 0 && input->err == 0; left--) {
        if (encoding == CAKE__RDB_AS_TTL_HASH) {
            const uint64_t distance = cake__rdb_get_length(input);
            item.expires_ms = distance == 0 ? 0 : cake__rdb_expiry((int64_t)(earliest_ms + distance - 1));
        }
        if (type != CAKE_RDB_LIST)
            item.name = cake__rdb_get_string(input, &input->name);
        if (type == CAKE_RDB_LIST || type == CAKE_RDB_HASH)
            item.value = cake__rdb_get_string(input, &input->value);
        if (type == CAKE_RDB_ZSET)
            item.score = encoding == CAKE__RDB_AS_ZSET ? get_binary_score(input) : get_text_score(input);
        if (encoding == CAKE__RDB_AS_VALKEY_TTL_HASH) {
            const int64_t ms = (int64_t)cake__rdb_get_le(input, 8);
            item.expires_ms = ms == -1 ? 0 : cake__rdb_expiry(ms);
        }
        emit_item(decoder, &item);
    }
}

static void decode_packed(const cake__rdb_decoder_t *decoder)
{
    cake__rdb_input_t *input = decoder->input;
    const cake_rdb_type_t type = row_of(decoder)->type;
    const bool has_ttls = decoder->encoding == CAKE__RDB_AS_TTL_HASH_LISTPACK;
    if (has_ttls)
        (void)cake__rdb_get_le(input, 8); /* This is the earliest expiry time. */
    const cake__rdb_stored_t container = cake__rdb_get_stored(input);
    if (input->is_skipping)
        return;
    cake__rdb_cursor_t cursor;
    cake__rdb_cursor_open(&cursor, input, row_of(decoder)->packing, container, "a listpack, ziplist or intset");
    cake_rdb_element_t item = {0};
    while (cake__rdb_cursor_left(&cursor) > 0) {
        cake__buf_clear(&input->name);
        cake__buf_clear(&input->value);
        if (type != CAKE_RDB_LIST)
            item.name = cake__rdb_next_string(&cursor, &input->name);
        if (type == CAKE_RDB_LIST || type == CAKE_RDB_HASH)
            item.value = cake__rdb_next_string(&cursor, &input->value);
        if (type == CAKE_RDB_ZSET)
            item.score = parse_score(input, cake__rdb_next_string(&cursor, &input->value));
        const int64_t ms = has_ttls ? cake__rdb_next_integer(&cursor) : 0;
        item.expires_ms = ms == 0 ? 0 : cake__rdb_expiry(ms);
        emit_item(decoder, &item);
    }
    cake__rdb_cursor_finish(&cursor);
}

static void decode_quicklist(const cake__rdb_decoder_t *decoder)
{
    cake__rdb_input_t *input = decoder->input;
    for (uint64_t left = cake__rdb_get_length(input); left > 0 && input->err == 0; left--) {
        const uint64_t node = decoder->encoding == CAKE__RDB_AS_QUICKLIST_2 ? cake__rdb_get_length(input) : NODE_PACKED;
        if (node == NODE_PACKED)
            decode_packed(decoder);
        else if (node == NODE_PLAIN)
            decode_string(decoder);
        else
            cake__rdb_malformed(input, "a node of a list");
    }
}

/* ---- Encodings --------------------------------------------------------------------------------------------------- */

static const encoding_row_t encodings[] = {
    [CAKE__RDB_AS_STRING] = {decode_string, CAKE_RDB_STRING},
    [CAKE__RDB_AS_LIST] = {decode_unpacked, CAKE_RDB_LIST},
    [CAKE__RDB_AS_LIST_ZIPLIST] = {decode_packed, CAKE_RDB_LIST, CAKE__RDB_ZIPLIST},
    [CAKE__RDB_AS_QUICKLIST_1] = {decode_quicklist, CAKE_RDB_LIST, CAKE__RDB_ZIPLIST},
    [CAKE__RDB_AS_QUICKLIST_2] = {decode_quicklist, CAKE_RDB_LIST, CAKE__RDB_LISTPACK},
    [CAKE__RDB_AS_SET] = {decode_unpacked, CAKE_RDB_SET},
    [CAKE__RDB_AS_INTSET] = {decode_packed, CAKE_RDB_SET, CAKE__RDB_INTSET},
    [CAKE__RDB_AS_SET_LISTPACK] = {decode_packed, CAKE_RDB_SET, CAKE__RDB_LISTPACK},
    [CAKE__RDB_AS_ZSET_TEXT] = {decode_unpacked, CAKE_RDB_ZSET},
    [CAKE__RDB_AS_ZSET] = {decode_unpacked, CAKE_RDB_ZSET},
    [CAKE__RDB_AS_ZSET_ZIPLIST] = {decode_packed, CAKE_RDB_ZSET, CAKE__RDB_ZIPLIST},
    [CAKE__RDB_AS_ZSET_LISTPACK] = {decode_packed, CAKE_RDB_ZSET, CAKE__RDB_LISTPACK},
    [CAKE__RDB_AS_HASH] = {decode_unpacked, CAKE_RDB_HASH},
    [CAKE__RDB_AS_HASH_ZIPLIST] = {decode_packed, CAKE_RDB_HASH, CAKE__RDB_ZIPLIST},
    [CAKE__RDB_AS_HASH_LISTPACK] = {decode_packed, CAKE_RDB_HASH, CAKE__RDB_LISTPACK},
    [CAKE__RDB_AS_VALKEY_TTL_HASH] = {decode_unpacked, CAKE_RDB_HASH},
    [CAKE__RDB_AS_TTL_HASH] = {decode_unpacked, CAKE_RDB_HASH},
    [CAKE__RDB_AS_TTL_HASH_LISTPACK] = {decode_packed, CAKE_RDB_HASH, CAKE__RDB_LISTPACK},
    [CAKE__RDB_AS_STREAM_1] = {cake__rdb_decode_stream, CAKE_RDB_STREAM},
    [CAKE__RDB_AS_STREAM_2] = {cake__rdb_decode_stream, CAKE_RDB_STREAM},
    [CAKE__RDB_AS_STREAM_3] = {cake__rdb_decode_stream, CAKE_RDB_STREAM},
    [CAKE__RDB_AS_STREAM_4] = {cake__rdb_decode_stream, CAKE_RDB_STREAM},
    [CAKE__RDB_AS_STREAM_5] = {cake__rdb_decode_stream, CAKE_RDB_STREAM},
};

static const encoding_row_t *row_of(const cake__rdb_decoder_t *decoder)
{
    return &encodings[decoder->encoding];
}

void cake__rdb_decode(const cake__rdb_decoder_t *decoder)
{
    if (decoder->input->err == 0)
        row_of(decoder)->decode(decoder);
}

bool cake__rdb_is_known_version(unsigned version, cake_rdb_dialect_t dialect)
{
    if (dialect == CAKE_RDB_VALKEY)
        return version >= CAKE__RDB_VERSION_VALKEY_9 && version <= CAKE__RDB_VERSION_VALKEY_MAX;
    return version >= 1 && version <= CAKE__RDB_VERSION_REDIS_MAX;
}

/* The highest 54 bits of the ID are nine digits in base 64. */
void cake__rdb_get_module_name(cake__rdb_input_t *input, char name[CAKE__RDB_MODULE_NAME_BYTES])
{
    static const char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    uint64_t id = cake__rdb_get_length(input);
    for (size_t i = 0; i < CAKE__RDB_MODULE_NAME_BYTES; i++, id <<= 6)
        name[i] = digits[id >> 58];
}

cake_rdb_type_t cake__rdb_type_of(cake__rdb_input_t *input, unsigned encoding)
{
    const bool is_valkey = input->version >= CAKE__RDB_VERSION_VALKEY_9;
    const bool is_in_dialect =
        encoding <= CAKE__RDB_AS_STREAM_3 || is_valkey == (encoding == CAKE__RDB_AS_VALKEY_TTL_HASH);
    if (encoding < CAKE_COUNT_OF(encodings) && encodings[encoding].decode != NULL && is_in_dialect)
        return encodings[encoding].type;
    if (encoding == CAKE__RDB_AS_MODULE_1 || encoding == CAKE__RDB_AS_MODULE_2) {
        char name[CAKE__RDB_MODULE_NAME_BYTES];
        cake__rdb_get_module_name(input, name);
        cake__rdb_fail(input, CAKE_EVERSION,
                       "the value has the module type %.*s, and modules are not supported; delete the key at the "
                       "source, or convert it to a built-in type",
                       (int)sizeof name, name);
    }
    cake__rdb_fail(input, CAKE_EVERSION,
                   "value type %u of RDB version %u is not supported; check the file for damage with redis-check-rdb, "
                   "and if it is intact, delete the key at the source or convert it to another type",
                   encoding, input->version);
    return CAKE_RDB_STRING;
}
