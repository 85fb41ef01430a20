/* Tests of the reader and the writer. tests/redis/redis_dump_test.py checks the encodings against a real server. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/number.h"
#include "base/random.h"
#include "rdb/transcript_test.h"

#define BYTES(literal) cake__slice(literal, sizeof(literal) - 1)
#define END            "\xff\0\0\0\0\0\0\0\0" /* A checksum of 0 is not verified. */
#define STRINGS_MAX    8u

/* ---- Random files ------------------------------------------------------------------------------------------------ */

typedef struct {
    cake__random_t random;
    bool is_large;
    cake_rdb_writer_t *writer;
    cake__buf_t file;
    cake__buf_t transcript;
    char digits[STRINGS_MAX][CAKE__INTEGER_TEXT]; /* The latest few strings stay valid. */
    size_t strings;
    uint8_t noise[70000];
} rdb_generator_t;

static uint64_t draw(rdb_generator_t *generator, uint64_t bound)
{
    return cake__random_below(&generator->random, bound);
}

static uint64_t draw_number(rdb_generator_t *generator)
{
    const uint64_t power = UINT64_C(1) << draw(generator, 63);
    return power - draw(generator, 2);
}

static cake_slice_t draw_string(rdb_generator_t *generator)
{
    static const size_t long_sizes[] = {63, 64, 125, 126, 4095, 4096, 16377, 16378, 16379, 16383, 16384, 69000};
    char *digits = generator->digits[generator->strings++ % STRINGS_MAX];
    if (draw(generator, 3) == 0) {
        const int64_t number = (int64_t)draw_number(generator);
        return cake__slice(digits, cake__number_text(draw(generator, 2) ? number : -number, digits));
    }
    const bool is_long = generator->is_large && draw(generator, 40) == 0;
    const size_t len = is_long ? long_sizes[draw(generator, CAKE_COUNT_OF(long_sizes))] : draw(generator, 4);
    return cake__slice(generator->noise + draw(generator, 2), len);
}

static void add_record(rdb_generator_t *generator, cake_rdb_record_t record)
{
    transcribe_record(&generator->transcript, &record);
    assert_int_equal(cake_rdb_write(generator->writer, &record), 0);
}

static void add_element(rdb_generator_t *generator, cake_rdb_element_t element)
{
    transcribe_element(&generator->transcript, &element);
    assert_int_equal(cake_rdb_write_element(generator->writer, &element), 0);
}

static void add_group(rdb_generator_t *generator)
{
    add_element(generator, (cake_rdb_element_t){CAKE_RDB_GROUP, draw_string(generator), .id = {1, 2},
                                                .entries_read = draw_number(generator) - 1});
    for (uint64_t consumers = draw(generator, 3); consumers > 0; consumers--) {
        const cake_slice_t name = draw_string(generator);
        const uint64_t ms = draw_number(generator);
        add_element(generator, (cake_rdb_element_t){CAKE_RDB_CONSUMER, name, .seen_ms = ms, .active_ms = ms});
        for (uint64_t pending = draw(generator, 3); pending > 0; pending--)
            add_element(generator, (cake_rdb_element_t){CAKE_RDB_PENDING, name, .id = {pending, consumers},
                                                        .delivered_ms = ms, .deliveries = draw_number(generator)});
    }
}

static void add_stream(rdb_generator_t *generator, uint64_t length)
{
    cake_rdb_id_t id = {0};
    for (uint64_t i = 0; i < length; i++) {
        cake_slice_t fields[4];
        for (size_t j = 0; j < CAKE_COUNT_OF(fields); j++)
            fields[j] = j % 2 == 0 && draw(generator, 4) != 0 ? BYTES("field") : draw_string(generator);
        id.ms += 1 + (draw_number(generator) >> 10);
        id.seq = draw_number(generator) * 3;
        add_element(generator, (cake_rdb_element_t){CAKE_RDB_ENTRY, .id = id, .fields = fields,
                                                    .field_count = 1 + draw(generator, 2)});
    }
    add_element(generator, (cake_rdb_element_t){CAKE_RDB_STREAM_STATE, .id = {id.ms + 1, 5}, .max_deleted_id = {3, 4},
                                                .entries_added = length + draw(generator, 2)});
    for (uint64_t groups = draw(generator, 3); groups > 0; groups--)
        add_group(generator);
}

static void add_key(rdb_generator_t *generator, cake_rdb_type_t type)
{
    const uint64_t count = type == CAKE_RDB_STRING ? 1 : 1 + draw(generator, generator->is_large ? 300 : 3);
    const bool has_ttls = type == CAKE_RDB_HASH && draw(generator, 2);
    add_record(generator, (cake_rdb_record_t){CAKE_RDB_KEY, draw_string(generator), .type = type, .db = type / 2 * 70,
                                              .expires_ms = type % 2 * (count + 1700000000000)});
    if (type == CAKE_RDB_STREAM)
        add_stream(generator, count - 1);
    for (uint64_t i = 0; i < count && type != CAKE_RDB_STREAM; i++) {
        cake_rdb_element_t item = {.expires_ms = has_ttls && draw(generator, 2) ? draw_number(generator) : 0};
        if (type != CAKE_RDB_STRING && type != CAKE_RDB_LIST)
            item.name = draw_string(generator);
        if (type != CAKE_RDB_SET && type != CAKE_RDB_ZSET)
            item.value = draw_string(generator);
        if (type == CAKE_RDB_ZSET)
            item.score = (double)draw_number(generator) / -7;
        add_element(generator, item);
    }
}

static rdb_generator_t *generate_file(uint64_t seed, bool is_large)
{
    rdb_generator_t *generator = cake__calloc(&cake__libc_alloc, 1, sizeof *generator);
    generator->file.alloc = generator->transcript.alloc = &cake__libc_alloc;
    generator->is_large = is_large;
    cake__random_init(&generator->random, seed);
    for (size_t i = 0; i < sizeof generator->noise; i++)
        generator->noise[i] = (uint8_t)(i * i / 3 + seed);
    const cake_rdb_dialect_t dialect = seed % 2 == 0 ? CAKE_RDB_REDIS : CAKE_RDB_VALKEY;
    assert_int_equal(cake_rdb_writer_open(append_to_buffer, &generator->file, dialect, NULL, &generator->writer), 0);
    add_record(generator, (cake_rdb_record_t){CAKE_RDB_AUX, BYTES("name"), draw_string(generator)});
    add_record(generator, (cake_rdb_record_t){CAKE_RDB_FUNCTION, .value = draw_string(generator)});
    for (unsigned i = 0; i < 12; i++)
        add_key(generator, (cake_rdb_type_t)(i % 6));
    add_record(generator, (cake_rdb_record_t){CAKE_RDB_END});
    cake_rdb_writer_close(generator->writer);
    return generator;
}

static void free_generator(rdb_generator_t *generator)
{
    cake__buf_free(&generator->file);
    cake__buf_free(&generator->transcript);
    cake__free(&cake__libc_alloc, generator);
}

static int read_and_discard(rdb_reading_t *reading)
{
    const int err = read_file(reading);
    cake__buf_free(&reading->transcript);
    return err;
}

static void a_file_reads_as_it_was_written_in_pieces_and_as_payloads(void **state)
{
    static const size_t pieces[] = {SIZE_MAX, 1000, 13}, limits[] = {0, 500, SIZE_MAX};
    for (uint64_t seed = 0; seed < 36; seed++) {
        rdb_generator_t *generator = generate_file(seed, true);
        rdb_reading_t reading = {cake__buf_slice(&generator->file), pieces[seed % 3], limits[seed / 3 % 3]};
        assert_int_equal(read_file(&reading), 0);
        assert_true(cake__slice_equal(cake__buf_slice(&reading.transcript), cake__buf_slice(&generator->transcript)));
        cake__buf_free(&reading.transcript);
        free_generator(generator);
    }
}

static void every_truncation_and_every_damaged_byte_is_reported(void **state)
{
    for (uint64_t seed = 0; seed < 4; seed++) {
        rdb_generator_t *generator = generate_file(seed, false);
        for (size_t i = 0; i < generator->file.len; i++) {
            rdb_reading_t cut = {cake__slice(generator->file.data, i), SIZE_MAX, seed / 2 * 20};
            rdb_reading_t damaged = {cake__buf_slice(&generator->file), SIZE_MAX, seed / 2 * 20};
            assert_int_equal(read_and_discard(&cut), CAKE_EPARSE);
            assert_non_null(strstr(cut.error, "truncated"));
            const uint8_t bit = (uint8_t)(1u << draw(generator, 8));
            generator->file.data[i] ^= bit;
            assert_true(read_and_discard(&damaged) != 0);
            generator->file.data[i] ^= bit;
        }
        free_generator(generator);
    }
}

/* ---- Memory ------------------------------------------------------------------------------------------------------ */

typedef struct {
    uint64_t countdown; /* The allocation fails that brings this number to 0. */
    size_t largest;
    int live;
} rdb_heap_t;

static void *resize_block(void *ctx, void *block, size_t size)
{
    rdb_heap_t *heap = ctx;
    if (size > 0 && --heap->countdown == 0)
        return NULL;
    heap->live += (block == NULL) - (size == 0);
    heap->largest = cake__max_u64(heap->largest, size);
    return cake__libc_alloc.resize(NULL, block, size);
}

static void any_allocation_may_fail(void **state)
{
    for (uint64_t seed = 0; seed < 4; seed++) {
        rdb_generator_t *generator = generate_file(seed, false);
        bool has_failed = true;
        for (uint64_t failing = 1; has_failed; failing++) {
            rdb_heap_t heap = {.countdown = failing};
            const cake_alloc_t alloc = {resize_block, &heap};
            cake__buf_t copy = {.alloc = &cake__libc_alloc};
            rdb_reading_t reading = {cake__buf_slice(&generator->file), 50, seed / 2 * 200, &alloc};
            int err =
                cake_rdb_writer_open(append_to_buffer, &copy, (cake_rdb_dialect_t)(seed % 2), &alloc, &reading.copy);
            err = err != 0 ? err : read_and_discard(&reading);
            has_failed = heap.countdown == 0 || heap.countdown > failing;
            assert_int_equal(err, has_failed ? CAKE_ENOMEM : 0);
            assert_true(err != 0 || cake__slice_equal(cake__buf_slice(&copy), reading.file));
            cake_rdb_writer_close(reading.copy);
            cake__buf_free(&copy);
            assert_int_equal(heap.live, 0);
        }
        free_generator(generator);
    }
}

static void memory_depends_neither_on_a_collection_nor_on_a_forged_length(void **state)
{
    rdb_heap_t heap = {0};
    const cake_alloc_t alloc = {resize_block, &heap};
    cake__buf_t file = {.alloc = &cake__libc_alloc};
    cake__put_bytes(&file, "REDIS0009\1\1k\x80\0\1\0\0", 17);
    for (size_t i = 0; i < 1u << 16; i++)
        cake__put_string(&file, BYTES("This is one of 65,536 items."));
    cake__put_bytes(&file, END, 9);
    assert_int_equal(read_and_discard(&(rdb_reading_t){cake__buf_slice(&file), SIZE_MAX, 1000, &alloc}), 0);
    const cake_slice_t forged[] = {BYTES("REDIS0009\0\1k\x80\x20\0\0\0" END),
                                   BYTES("REDIS0009\0\1k\xc3\2\x80\x20\0\0\0\0a" END)};
    for (size_t i = 0; i < CAKE_COUNT_OF(forged); i++)
        assert_int_equal(read_and_discard(&(rdb_reading_t){forged[i], SIZE_MAX, 0, &alloc}), CAKE_EPARSE);
    assert_in_range(heap.largest, 1, 256u << 10);
    cake__buf_free(&file);
}

/* ---- Particular files -------------------------------------------------------------------------------------------- */

static void assert_same_contents(cake_slice_t first, cake_slice_t second)
{
    rdb_reading_t one = {first, 3}, other = {second, 3};
    assert_int_equal(read_file(&one), 0);
    assert_int_equal(read_file(&other), 0);
    assert_true(cake__slice_equal(cake__buf_slice(&one.transcript), cake__buf_slice(&other.transcript)));
    cake__buf_free(&one.transcript);
    cake__buf_free(&other.transcript);
}

/* The Redis of Debian writes none of the first forms. */
static void older_and_newer_forms_have_the_same_contents(void **state)
{
    /* The ziplist has "a", 5, and -2 in 8, 16 and 24 bits. */
    assert_same_contents(BYTES("REDIS0009\x0e\1k\1\x1c\x1c\0\0\0\x16\0\0\0\5\0"
                               "\0\1a\3\xf6\2\xfe\xfe\3\xc0\xfe\xff\4\xf0\xfe\xff\xff\xff" END),
                         BYTES("REDIS0010\1\1k\5\1a\xc0\5\xc0\xfe\xc0\xfe\xc0\xfe" END));
    /* The key has a TTL in seconds and scores as text, and the file has no checksum. */
    assert_same_contents(
        BYTES("REDIS0004\xfd\1\0\0\0\3\1k\2\1a\0031.5\1b\xff\xff"),
        BYTES("REDIS0010\xfc\xe8\3\0\0\0\0\0\0\5\1k\2\1a\0\0\0\0\0\0\xf8\x3f\1b\0\0\0\0\0\0\xf0\xff" END));
    /* Table sizes, slot sizes, an idle time and a frequency precede a compressed string. */
    assert_same_contents(BYTES("REDIS0012\xfb\1\0\xf4\7\1\0\xf8\x40\xff\xf9\xff\0\1k\xc3\5\6\1ab\x40\1" END),
                         BYTES("REDIS0010\0\1k\6ababab" END));
    /* The listpack has the field "f" with the value "v" and the expiry time 9. */
    assert_same_contents(BYTES("REDIS0012\x19\1k\x09\0\0\0\0\0\0\0\x0f\x0f\0\0\0\3\0\x81\x66\2\x81v\2\x09\1\xff" END),
                         BYTES("VALKEY080\x16\1k\1\1f\1v\x09\0\0\0\0\0\0\0" END));
    /* The empty stream has the group "g". */
    assert_same_contents(BYTES("REDIS0014\x1b\1k\0\0\0\0\0\0\0\0\0\1\1g\0\0\0\0\0\0"
                               "\1\1\0\0\0" END),
                         BYTES("REDIS0009\x0f\1k\0\0\0\0\1\1g\0\0\0\0" END));
    assert_same_contents(BYTES("REDIS0012\xf7\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\2\1\5\1x\3abcd\0" END),
                         BYTES("REDIS0010\xfa\x0a" CAKE_RDB_AUX_MODULE "\x09ReJSON-RL" END));
}

static void an_error_names_its_cause_and_its_place(void **state)
{
    const struct {
        cake_slice_t file;
        int err;
        const char *text;
    } cases[] = {
        {BYTES("*2\r\n$6\r\nSELECT"), CAKE_EPARSE, "RDB offset 9: the data is not an RDB file"},
        {BYTES("REDIS0016" END), CAKE_EVERSION, "RDB version 16 is not supported"},
        {BYTES("VALKEY090" END), CAKE_EVERSION, "RDB version 90 is not supported"},
        {BYTES("REDIS0010\xff\1\0\0\0\0\0\0\0"), CAKE_ECORRUPT, "the checksum is wrong"},
        {BYTES("REDIS0010\xfe\3\7\2k\n\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03"), CAKE_EVERSION,
         "RDB offset 24, key \"k\\x0a\" of database 3: the value has the module type ReJSON-RL"},
        {BYTES("REDIS0012\x16\1k\0" END), CAKE_EVERSION, "key \"k\" of database 0: value type 22"},
        {BYTES("VALKEY080\x18\1k\0" END), CAKE_EVERSION, "value type 24"},
        {BYTES("REDIS0010\x39\1k" END), CAKE_EVERSION, "and if it is intact, delete the key at the source"},
        {BYTES("REDIS0010\x39\x3f" END), CAKE_EVERSION, "value type 57 of RDB version 10 is not supported"},
        {BYTES("VALKEY080\xf3" END), CAKE_EVERSION, "opcode 243 of RDB version 80 is not supported, or the file is"},
        {BYTES("REDIS0013\x1a\1k\0\0\0\0\0\0\0\0\0\0\1\1\1" END), CAKE_EVERSION, "idempotent producers"},
        {BYTES("REDIS0014\x1b\1k\0\0\0\0\0\0\0\0\0\1\1g\0\0\0\0\0\1" END), CAKE_EVERSION, "XNACK"},
        {BYTES("REDIS0010\3\1k\1\1a\xfd" END), CAKE_EPARSE, "a score is malformed"},
    };
    for (size_t i = 0; i < CAKE_COUNT_OF(cases); i++) {
        rdb_reading_t reading = {cases[i].file, SIZE_MAX};
        assert_int_equal(read_and_discard(&reading), cases[i].err);
        assert_non_null(strstr(reading.error, cases[i].text));
    }
}

static void unread_values_are_skipped_and_the_bytes_after_the_file_are_kept(void **state)
{
    rdb_generator_t *generator = generate_file(1, true);
    cake__put_bytes(&generator->file, "rest", 4);
    rdb_reading_t reading = {cake__buf_slice(&generator->file), SIZE_MAX};
    cake_rdb_reader_t *reader;
    cake_rdb_record_t record;
    size_t keys = 0;
    assert_int_equal(cake_rdb_reader_open(deliver_piece, &reading, NULL, &reader), 0);
    while (cake_rdb_next(reader, &record) == 0 && record.kind != CAKE_RDB_END)
        keys += record.kind == CAKE_RDB_KEY;
    assert_int_equal(keys, 12);
    assert_int_equal(cake_rdb_read_value(reader, NULL, NULL), CAKE_EINVAL);
    assert_true(cake__slice_equal(cake_rdb_reader_rest(reader), BYTES("rest")));
    cake_rdb_reader_close(reader);
    free_generator(generator);
}

static void the_writer_converts_a_payload_and_rejects_misplaced_elements(void **state)
{
    cake__buf_t dump = {.alloc = &cake__libc_alloc}, file = {.alloc = &cake__libc_alloc};
    const cake_slice_t value = BYTES("\x16\1\1f\1v\x09\0\0\0\0\0\0\0");
    cake_rdb_writer_t *writer;
    cake__put_bytes(&dump, value.data, value.len);
    cake__rdb_dump_seal(&dump, CAKE__RDB_VERSION_VALKEY_9);
    assert_int_equal(cake_rdb_writer_open(append_to_buffer, &file, CAKE_RDB_REDIS, NULL, &writer), 0);
    assert_int_equal(cake_rdb_write(writer, &(cake_rdb_record_t){.name = BYTES("empty"), .type = CAKE_RDB_SET}), 0);
    assert_int_equal(cake_rdb_write_dump(writer, &(cake_rdb_record_t){.name = BYTES("k")}, cake__buf_slice(&dump)), 0);
    assert_int_equal(cake_rdb_write(writer, &(cake_rdb_record_t){CAKE_RDB_END}), 0);
    assert_int_equal(cake_rdb_writer_ttl_hashes(writer), 1);
    assert_same_contents(cake__buf_slice(&file), BYTES("REDIS0012\x18\1k\x09\0\0\0\0\0\0\0\1\1\1f\1v" END));
    cake_rdb_writer_close(writer);
    for (cake_rdb_element_kind_t kind = CAKE_RDB_ITEM; kind <= CAKE_RDB_PENDING; kind++) {
        const bool may_be_first = kind == CAKE_RDB_STREAM_STATE || kind == CAKE_RDB_GROUP;
        assert_int_equal(cake_rdb_writer_open(append_to_buffer, &file, CAKE_RDB_REDIS, NULL, &writer), 0);
        assert_int_equal(cake_rdb_write(writer, &(cake_rdb_record_t){.type = CAKE_RDB_STREAM}), 0);
        (void)cake_rdb_write_element(writer, &(cake_rdb_element_t){kind});
        assert_int_equal(cake_rdb_write(writer, &(cake_rdb_record_t){CAKE_RDB_END}), may_be_first ? 0 : CAKE_EINVAL);
        cake_rdb_writer_close(writer);
    }
    cake__buf_free(&dump);
    cake__buf_free(&file);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_file_reads_as_it_was_written_in_pieces_and_as_payloads),
        cmocka_unit_test(every_truncation_and_every_damaged_byte_is_reported),
        cmocka_unit_test(any_allocation_may_fail),
        cmocka_unit_test(memory_depends_neither_on_a_collection_nor_on_a_forged_length),
        cmocka_unit_test(older_and_newer_forms_have_the_same_contents),
        cmocka_unit_test(an_error_names_its_cause_and_its_place),
        cmocka_unit_test(unread_values_are_skipped_and_the_bytes_after_the_file_are_kept),
        cmocka_unit_test(the_writer_converts_a_payload_and_rejects_misplaced_elements),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
