/* Tests of compressed strings, and of the memory that the decoders use for each encoding. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/random.h"
#include "rdb/decode.h"

#define BYTES(literal)                                                                                                 \
    {                                                                                                                  \
        literal, sizeof(literal) - 1                                                                                   \
    }
#define RUN_MAX     264u
#define REPEATS     30000u
#define SMALL_BYTES 1024u /* A decoder may use this much memory for short elements. */

static void put_literal(cake__buf_t *lzf, cake_slice_t bytes)
{
    for (size_t i = 0, piece; i < bytes.len; i += piece) {
        piece = cake__min_u64(bytes.len - i, 32);
        cake__put_u8(lzf, (uint8_t)(piece - 1));
        cake__put_bytes(lzf, (const char *)bytes.data + i, piece);
    }
}

/* The count is at least 3. */
static void put_reference(cake__buf_t *lzf, size_t distance, size_t count)
{
    cake__put_u8(lzf, (uint8_t)(cake__min_u64(count - 2, 7) << 5 | (distance - 1) >> 8));
    if (count >= 9)
        cake__put_u8(lzf, (uint8_t)(count - 9));
    cake__put_u8(lzf, (uint8_t)(distance - 1));
}

/* ---- Expansion --------------------------------------------------------------------------------------------------- */

static void generate_string(cake__random_t *random, cake__buf_t *lzf, cake__buf_t *plain)
{
    while (plain->len < 100000) {
        const uint64_t noise = cake__random_below(random, UINT64_MAX);
        put_literal(lzf, cake__slice(&noise, sizeof noise));
        cake__put_bytes(plain, &noise, sizeof noise);
        const size_t farthest = cake__min_u64(plain->len, noise % 3 == 0 ? 8 : CAKE__RDB_LZF_HISTORY);
        const size_t distance = noise % 2 == 0 ? farthest : 1 + cake__random_below(random, farthest);
        const size_t count = 3 + cake__random_below(random, RUN_MAX - 2);
        put_reference(lzf, distance, count);
        for (size_t i = 0; i < count; i++)
            cake__put_u8(plain, plain->data[plain->len - distance]);
    }
}

static void a_source_returns_the_same_bytes_in_pieces_of_any_size(void **state)
{
    for (uint64_t seed = 0; seed < 16; seed++) {
        cake__buf_t lzf = {.alloc = &cake__libc_alloc}, plain = lzf, storage = lzf;
        cake__rdb_source_t source;
        cake__random_t random;
        cake__random_init(&random, seed);
        generate_string(&random, &lzf, &plain);
        cake__rdb_source_open(&source, (cake__rdb_stored_t){cake__buf_slice(&lzf), plain.len, true});
        for (size_t done = 0, len; done < plain.len; done += len) {
            len = cake__min_u64(plain.len - done, 1 + cake__random_below(&random, UINT64_C(2) << seed));
            const cake_slice_t piece = cake__rdb_source_take(&source, len, len % 3 == 0 ? NULL : &storage);
            assert_int_equal(piece.len, len);
            assert_true(len % 3 == 0 || memcmp(piece.data, plain.data + done, len) == 0);
        }
        assert_false(cake__rdb_source_has_failed(&source));
        for (size_t wrong = plain.len - 300; wrong <= plain.len + 1; wrong += seed == 0 ? 1 : 301) {
            cake__rdb_source_open(&source, (cake__rdb_stored_t){cake__buf_slice(&lzf), wrong, true});
            (void)cake__rdb_source_take(&source, wrong, NULL);
            assert_int_equal(source.compressed.err, wrong == plain.len ? 0 : CAKE_EPARSE);
        }
        cake__buf_free(&lzf);
        cake__buf_free(&plain);
        cake__buf_free(&storage);
    }
}

/* ---- Memory ------------------------------------------------------------------------------------------------------ */

typedef struct {
    size_t bytes;
    size_t peak;
} peak_heap_t;

/* Each block begins with its size. */
static void *resize_counted(void *ctx, void *block, size_t size)
{
    peak_heap_t *heap = ctx;
    size_t *header = block == NULL ? NULL : (size_t *)block - 2;
    heap->bytes += size - (header == NULL ? 0 : *header);
    heap->peak = cake__max_u64(heap->peak, heap->bytes);
    header = cake__libc_alloc.resize(NULL, header, size == 0 ? 0 : size + 2 * sizeof *header);
    if (header == NULL)
        return NULL;
    *header = size;
    return header + 2;
}

typedef enum { PLAIN_STRING, LISTPACK, ZIPLIST, INTSET } container_kind_t;

/* A value is: before | the string of (header | head | unit... | tail | terminator) | after. */
typedef struct {
    const char *name;
    container_kind_t container;
    cake_slice_t before, head, unit, tail, after;
    uint64_t elements;
    size_t element_bytes; /* The largest element requires this much memory. */
} value_shape_t;

#define STREAM_START BYTES("\x0f\1\x10\0\0\0\0\0\0\0\1\0\0\0\0\0\0\0\0")
#define REPEATS_ITEM "\xf1\x30\x75\3"

static const value_shape_t shapes[] = {
    {"string", PLAIN_STRING, BYTES("\0"), .unit = BYTES("a"), .elements = 1, .element_bytes = REPEATS * 3 / 2},
    {"set", PLAIN_STRING, BYTES("\2\1"), .unit = BYTES("a"), .elements = 1, .element_bytes = REPEATS * 3 / 2},
    {"list ziplist", ZIPLIST, BYTES("\x0a"), .unit = BYTES("\2\xf1"), .elements = REPEATS},
    {"intset", INTSET, BYTES("\x0b"), .unit = BYTES("\1\0"), .elements = REPEATS},
    {"sorted set ziplist", ZIPLIST, BYTES("\x0c"), .unit = BYTES("\2\1a\3\xf1"), .elements = REPEATS},
    {"hash ziplist", ZIPLIST, BYTES("\x0d"), .unit = BYTES("\3\1a\3\1b"), .elements = REPEATS},
    {"quicklist 1", ZIPLIST, BYTES("\x0e\1"), .unit = BYTES("\3\1a"), .elements = REPEATS},
    {"hash listpack", LISTPACK, BYTES("\x10"), .unit = BYTES("\x81g\2\1\1"), .elements = REPEATS},
    {"sorted set listpack", LISTPACK, BYTES("\x11"),
     .unit = BYTES("\x81g\2\x83"
                   "1.5\4"),
     .elements = REPEATS},
    {"quicklist 2", LISTPACK, BYTES("\x12\1\2"), .unit = BYTES("\0\1"), .elements = REPEATS},
    {"set listpack", LISTPACK, BYTES("\x14"), .unit = BYTES("\x80\1"), .elements = REPEATS},
    {"hash listpack with TTLs", LISTPACK, BYTES("\x19\0\0\0\0\0\0\0\0"),
     .unit = BYTES("\1\1\2\1\x81"
                   "7\2"),
     .elements = REPEATS},
    {"long item", LISTPACK, BYTES("\x14"), BYTES("\xf0\x30\x75\0\0"), BYTES("a"), BYTES("\1\xea\xb5"), .elements = 1,
     .element_bytes = REPEATS * 3 / 2},
    {"deleted stream entries", LISTPACK, STREAM_START, BYTES("\0\1\0\1\1\1\x81g\2\0\1"),
     BYTES("\3\1\0\1\0\1\x81v\2\4\1"), .after = BYTES("\0\1\0\0"), .elements = 1},
    {"stream entry with many fields", LISTPACK, STREAM_START, BYTES("\1\1\0\1\0\1\0\1\0\1\0\1\0\1" REPEATS_ITEM),
     BYTES("\1\1\2\1"), BYTES("\0\1"), BYTES("\1\1\0\0"), .elements = 2,
     .element_bytes = REPEATS * (2 * sizeof(cake_slice_t) + 3)},
};

static void put_long_length(cake__buf_t *out, size_t len)
{
    cake__put_u8(out, CAKE__RDB_LENGTH_32);
    cake__put_u32(out, __builtin_bswap32((uint32_t)len));
}

static void put_container(cake__buf_t *out, const value_shape_t *shape)
{
    const size_t len = shape->head.len + REPEATS * shape->unit.len + shape->tail.len;
    if (shape->container != PLAIN_STRING)
        cake__put_u32(out, shape->container == INTSET ? 2 : (uint32_t)len + (shape->container == ZIPLIST ? 11 : 7));
    if (shape->container == ZIPLIST || shape->container == INTSET)
        cake__put_u32(out, REPEATS);
    const bool is_terminated = shape->container == LISTPACK || shape->container == ZIPLIST;
    if (is_terminated)
        cake__put_u16(out, UINT16_MAX);
    cake__put_bytes(out, shape->head.data, shape->head.len);
    for (size_t i = 0; i < REPEATS; i++)
        cake__put_bytes(out, shape->unit.data, shape->unit.len);
    cake__put_bytes(out, shape->tail.data, shape->tail.len);
    if (is_terminated)
        cake__put_u8(out, 0xff);
}

/* Compresses the parts that repeat with this period. */
static void put_compressed(cake__buf_t *lzf, const cake__buf_t *plain, size_t period)
{
    for (size_t i = 0, count; i < plain->len; i += count) {
        count = 0;
        while (i >= period && count < RUN_MAX && i + count < plain->len &&
               plain->data[i + count] == plain->data[i + count - period])
            count++;
        if (count >= 3)
            put_reference(lzf, period, count);
        else
            put_literal(lzf, cake__slice(plain->data + i, count = 1));
    }
}

/* A damaged payload has a surplus byte at its end, so the decoder finds the damage last. */
static cake__buf_t make_payload(const value_shape_t *shape, bool is_compressed, bool is_damaged)
{
    cake__buf_t dump = {.alloc = &cake__libc_alloc}, plain = dump, lzf = dump;
    put_container(&plain, shape);
    cake__put_bytes(&dump, shape->before.data, shape->before.len);
    if (is_compressed) {
        put_compressed(&lzf, &plain, shape->unit.len);
        cake__put_u8(&dump, CAKE__RDB_LZF);
        put_long_length(&dump, lzf.len);
    }
    put_long_length(&dump, plain.len);
    cake__put_bytes(&dump, is_compressed ? lzf.data : plain.data, is_compressed ? lzf.len : plain.len);
    cake__put_bytes(&dump, shape->after.data, shape->after.len);
    if (is_damaged)
        cake__put_u8(&dump, 0);
    cake__rdb_dump_seal(&dump, CAKE__RDB_VERSION_REDIS_7_4);
    cake__buf_free(&plain);
    cake__buf_free(&lzf);
    return dump;
}

typedef struct {
    uint64_t elements;
    uint64_t bytes;
    size_t peak;
    int err;
} decoding_t;

static int add_element(void *arg, const cake_rdb_element_t *element)
{
    decoding_t *decoding = arg;
    decoding->elements++;
    decoding->bytes += element->name.len + element->value.len;
    for (size_t i = 0; element->fields != NULL && i < 2 * element->field_count; i++)
        decoding->bytes += element->fields[i].len;
    return 0;
}

static decoding_t decode_payload(const cake__buf_t *dump, bool is_measuring)
{
    peak_heap_t heap = {0};
    const cake_alloc_t alloc = {resize_counted, &heap};
    decoding_t decoding = {0};
    cake__rdb_input_t input;
    (void)cake__rdb_dump_open(&input, cake__buf_slice(dump), &alloc);
    input.is_measuring = is_measuring;
    cake__rdb_dump_decode(&input, add_element, &decoding);
    cake__rdb_input_free(&input);
    assert_int_equal(heap.bytes, 0);
    decoding.peak = heap.peak;
    decoding.err = input.err;
    return decoding;
}

static void measuring_needs_constant_memory_and_decoding_needs_one_element(void **state)
{
    for (size_t i = 0; i < 4 * CAKE_COUNT_OF(shapes); i++) {
        const value_shape_t *shape = &shapes[i / 4];
        const bool is_compressed = (i & 1) != 0, is_damaged = (i & 2) != 0;
        cake__buf_t dump = make_payload(shape, is_compressed, is_damaged);
        const decoding_t measured = decode_payload(&dump, true), decoded = decode_payload(&dump, false);
        const size_t allowed = is_compressed ? shape->element_bytes + SMALL_BYTES : 10 * dump.len;
        if (measured.peak > SMALL_BYTES || decoded.peak > allowed || measured.elements != shape->elements)
            fail_msg("%s of %zu bytes: measuring %zu elements used %zu bytes, and decoding used %zu", shape->name,
                     dump.len, (size_t)measured.elements, measured.peak, decoded.peak);
        assert_int_equal(measured.err, is_damaged ? CAKE_EPARSE : 0);
        assert_int_equal(decoded.err, measured.err);
        assert_int_equal(decoded.elements, measured.elements);
        assert_int_equal(decoded.bytes, measured.bytes);
        cake__buf_free(&dump);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_source_returns_the_same_bytes_in_pieces_of_any_size),
        cmocka_unit_test(measuring_needs_constant_memory_and_decoding_needs_one_element),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
