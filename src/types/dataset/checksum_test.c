/* These tests cover what the random effects of dataset_test.c do not reach, such as long strings. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "types/dataset/checksum.h"

#define S(text)                                                                                                        \
    {                                                                                                                  \
        text, sizeof(text) - 1                                                                                         \
    }

static cake__dataset_t *apply_all(const cake__effect_t *effects, size_t count)
{
    cake__dataset_t *dataset = cake__dataset_new(&cake__libc_alloc);
    cake__effect_writer_t log = {.bytes.alloc = &cake__libc_alloc};
    for (size_t i = 0; i < count; i++)
        cake__effect_write(&log, &effects[i]);
    cake__effect_write(&log, &(cake__effect_t){CAKE__EFFECT_COMMIT, .version = 1});
    assert_int_equal(cake__dataset_apply(dataset, cake__buf_slice(&log.bytes)), 0);
    cake__buf_free(&log.bytes);
    return dataset;
}

static uint64_t checksum_after(const cake__effect_t *effects, size_t count)
{
    cake__dataset_t *dataset = apply_all(effects, count);
    const uint64_t checksum = cake__dataset_checksum(dataset);
    cake__dataset_free(dataset);
    return checksum;
}

static void every_part_of_a_key_counts(void **state)
{
    static const cake__effect_t effects[] = {
        {CAKE__EFFECT_FLUSH},
        {CAKE__EFFECT_SET, 0, S("")},
        {CAKE__EFFECT_SET, 0, S("k")},
        {CAKE__EFFECT_SET, 0, S("k"), .value = S("v")},
        {CAKE__EFFECT_SET, 1, S("k"), .value = S("v")},
        {CAKE__EFFECT_SET, 0, S("v"), .value = S("k")},
        {CAKE__EFFECT_SET, 0, S("k"), .value = S("v"), .expires_ms = 1},
        {CAKE__EFFECT_PUT, 0, S("k"), S("n"), S("v"), 0, CAKE__KEY_HASH},
        {CAKE__EFFECT_PUT, 0, S("l"), S("n"), S("v"), 0, CAKE__KEY_HASH},
        {CAKE__EFFECT_PUT, 0, S("k"), S("v"), S("n"), 0, CAKE__KEY_HASH},
        {CAKE__EFFECT_PUT, 0, S("k"), S("n"), S("w"), 0, CAKE__KEY_HASH},
        {CAKE__EFFECT_PUT, 0, S("k"), S("n"), S("v"), 1, CAKE__KEY_HASH},
        {CAKE__EFFECT_PUT, 0, S("k"), S("n"), S("v"), 0, CAKE__KEY_LIST},
    };
    for (size_t i = 0; i < CAKE_COUNT_OF(effects); i++) {
        for (size_t j = 0; j < i; j++)
            assert_int_not_equal(checksum_after(&effects[i], 1), checksum_after(&effects[j], 1));
    }
}

/* Nodes of different versions compare their checksums. */
static void the_definition_never_changes(void **state)
{
    static const uint8_t zeros[3000];
    static const cake__effect_t effects[] = {
        {CAKE__EFFECT_SET, 0, S("short"), .value = S("value"), .expires_ms = 7},
        {CAKE__EFFECT_SET, 16, S("long"), .value = {zeros, sizeof zeros}},
        {CAKE__EFFECT_PUT, 3, S("hash"), S("field"), S("value"), 9, CAKE__KEY_HASH},
    };
    assert_int_equal(checksum_after(effects, CAKE_COUNT_OF(effects)), UINT64_C(0x44db0b9f200e132d));
}

static void a_patched_string_has_the_checksum_of_its_bytes(void **state)
{
    static const size_t sizes[] = {0, 1, 1023, 1024, 1025, 2048, 2500};
    enum { SIZES = CAKE_COUNT_OF(sizes) };
    uint8_t bytes[8192];
    for (size_t i = 0; i < sizeof bytes; i++)
        bytes[i] = (uint8_t)cake__mix64(i);
    for (size_t i = 0; i < (size_t)SIZES * SIZES * SIZES * SIZES; i++) {
        const size_t head = sizes[i % SIZES], tail = sizes[i / SIZES % SIZES];
        const size_t removed = sizes[i / SIZES / SIZES % SIZES], added = sizes[i / SIZES / SIZES / SIZES];
        cake__effect_t effects[] = {
            {CAKE__EFFECT_SET, 0, S("k"), .value = {bytes, head + removed + tail}},
            {CAKE__EFFECT_PATCH, 0, S("k"), .value = {bytes + 5000, added}, .head = head, .tail = tail}};
        cake__dataset_t *patched = apply_all(effects, 2);
        effects[0].value = cake__object_string(cake__dataset_find(patched, 0, effects[0].key));
        assert_int_equal(cake__dataset_checksum(patched), checksum_after(effects, 1));
        cake__dataset_free(patched);
    }
}

/* The leader had lost the string "old" without logging it, and had a key "lost" that this replica lacks. */
static void effects_that_do_not_fit_leave_what_the_clients_were_told(void **state)
{
    static const cake__effect_t old = {CAKE__EFFECT_SET, 0, S("old"), .value = S("stale")};
    static const cake__effect_t source = {CAKE__EFFECT_SET, 0, S("source"), .value = S("v")};
    static const cake__effect_t push = {CAKE__EFFECT_PUT, 0, S("old"), S("n"), S("job"), 0, CAKE__KEY_LIST};
    static const cake__effect_t rename = {CAKE__EFFECT_RENAME, 0, S("old"), S("source")};
    const struct {
        cake__effect_t misfit, expected[2];
    } cases[] = {
        {push, {source, push}},
        {rename, {source, rename}},
        {{CAKE__EFFECT_RENAME, 0, S("old"), S("lost")}, {source, source}},
        {{CAKE__EFFECT_PATCH, 0, S("old"), .head = 128}, {source, source}},
        {{CAKE__EFFECT_PATCH, 0, S("lost"), .head = 128}, {source, old}},
        {{CAKE__EFFECT_DELETE, 0, S("lost")}, {source, old}},
        {{CAKE__EFFECT_EXPIRE, 0, S("lost"), .expires_ms = 1}, {source, old}},
        {{CAKE__EFFECT_REMOVE, 0, S("lost"), S("n")}, {source, old}},
    };
    for (size_t i = 0; i < CAKE_COUNT_OF(cases); i++) {
        cake__dataset_t *dataset = apply_all((const cake__effect_t[]){old, source, cases[i].misfit}, 3);
        assert_int_equal(dataset->misfit_count, 1);
        assert_int_equal(cake__dataset_checksum(dataset), checksum_after(cases[i].expected, 2));
        cake__dataset_free(dataset);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_part_of_a_key_counts),
        cmocka_unit_test(the_definition_never_changes),
        cmocka_unit_test(a_patched_string_has_the_checksum_of_its_bytes),
        cmocka_unit_test(effects_that_do_not_fit_leave_what_the_clients_were_told),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
