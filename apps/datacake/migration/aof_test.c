/* These tests check the parsers of append-only files and manifests with examples and with seeded random input. */
#include "migration/aof.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#define SEEDS 200u

typedef struct reading {
    cake_slice_t unread;
    uint64_t random;
    text_t encoded; /* The commands that have been read are encoded again here. */
    problem_t problem;
} reading_t;

static size_t random_below(uint64_t *state, size_t limit)
{
    *state = *state * UINT64_C(6364136223846793005) + 1;
    return (size_t)(*state >> 33) % limit;
}

static int read_some(void *arg, void *data, size_t capacity, size_t *len)
{
    reading_t *reading = arg;
    const size_t wanted = 1 + random_below(&reading->random, capacity < 40 ? capacity : 40);
    *len = wanted < reading->unread.len ? wanted : reading->unread.len;
    memcpy(data, reading->unread.data, *len);
    reading->unread = (cake_slice_t){(const char *)reading->unread.data + *len, reading->unread.len - *len};
    return 0;
}

static bool encode_again(void *arg, resp_words_t command)
{
    resp_add_command(&((reading_t *)arg)->encoded, command);
    return true;
}

static bool read_file(reading_t *reading, const char *data, size_t len)
{
    reading->unread = (cake_slice_t){data, len};
    reading->problem.kind = PROBLEM_NONE;
    text_clear(&reading->encoded);
    const aof_input_t input = {.name = "file", .read = read_some, .read_arg = reading};
    return aof_read(&input, encode_again, reading, &reading->problem);
}

/* Appends an annotation, a command or a transaction. `expected` receives what a reader must report. */
static void add_random_unit(uint64_t *random, text_t *file, text_t *expected)
{
    static const char alphabet[] = "*$#\r\n\0 1a";
    const size_t kind = random_below(random, 4);
    if (kind == 0) {
        text_add(file, "#TS:1700000000\r\n");
        return;
    }
    if (kind == 1)
        resp_add_command(file, WORDS(WORD("MULTI")));
    for (size_t i = 0; i < (kind == 1 ? 2 : 1); i++) {
        char value[12];
        for (size_t j = 0; j < sizeof(value); j++)
            value[j] = alphabet[random_below(random, sizeof(alphabet) - 1)];
        const resp_words_t command = WORDS(WORD("SET"), WORD("k"), {value, random_below(random, sizeof(value))});
        resp_add_command(file, command);
        resp_add_command(expected, command);
    }
    if (kind == 1)
        resp_add_command(file, WORDS(WORD("exec")));
}

static void a_file_is_whole_only_between_units(void **state)
{
    (void)state;
    for (uint64_t seed = 0; seed < SEEDS; seed++) {
        reading_t reading = {.random = seed};
        text_t file = TEXT_INIT(0), expected = TEXT_INIT(0);
        for (int unit = 0; unit < 5; unit++) {
            const size_t start = file.len;
            add_random_unit(&reading.random, &file, &expected);
            assert_true(read_file(&reading, file.data, file.len));
            assert_int_equal(reading.encoded.len, expected.len);
            assert_true(expected.len == 0 || memcmp(reading.encoded.data, expected.data, expected.len) == 0);
            const size_t cut = start + 1 + random_below(&reading.random, file.len - start - 1);
            assert_false(read_file(&reading, file.data, cut));
            assert_non_null(strstr(reading.problem.message, "is truncated"));
            assert_int_equal(strtoull(strstr(reading.problem.message, "byte ") + 5, NULL, 10), start);
        }
        for (int flips = 0; flips < 10; flips++) {
            file.data[random_below(&reading.random, file.len)] = (char)random_below(&reading.random, 256);
            const bool is_read = read_file(&reading, file.data, file.len);
            assert_int_equal(reading.problem.kind, is_read ? PROBLEM_NONE : PROBLEM_FATAL);
        }
        text_free(&file);
        text_free(&expected);
        text_free(&reading.encoded);
    }
}

static void damage_is_not_called_truncation(void **state)
{
    static const char *const files[] = {"*0\r\n",           "*1\n$1\na\n",          "*1\r\n$-1\r\n",
                                        "*1\r\n$0\r\n\r\n", "*1\r\n$1\r\nab\r\n",   "SET k v\r\n",
                                        "*1\r\n:1\r\n",     "*1\r\n$4\r\nEXEC\r\n", "*1\r\n$99999999999\r\n"};
    (void)state;
    for (size_t i = 0; i < sizeof(files) / sizeof(files[0]); i++) {
        reading_t reading = {.random = i};
        assert_false(read_file(&reading, files[i], strlen(files[i])));
        assert_non_null(strstr(reading.problem.message, "is damaged after byte 0"));
        text_free(&reading.encoded);
    }
}

static const char manifest_text[] = "\xef\xbb\xbf# comment\r\n"
                                    "file old seq 1 type h\r\n"
                                    "file \"a b\\x21\\n\" seq 7 type i startoffset 5\n\n"
                                    "  type b\tseq 2 file base\n"
                                    "file last seq 8 type i";

static void a_manifest_lists_the_base_first(void **state)
{
    aof_manifest_t manifest;
    problem_t problem = {0};
    (void)state;
    assert_true(aof_manifest_parse(WORD(manifest_text), "m", &manifest, &problem));
    assert_int_equal(manifest.count, 3);
    assert_string_equal(manifest.names[0], "base");
    assert_string_equal(manifest.names[1], "a b!\n");
    assert_string_equal(manifest.names[2], "last");
    assert_int_equal(manifest.last_sequence, 8);
}

static void bad_manifests_are_rejected(void **state)
{
    static const char *const cases[][2] = {{"", "lists no files"},
                                           {"file a seq 1 type", "line 1"},
                                           {"file a seq 1 type x", "line 1"},
                                           {"seq 1 type i file \"a", "line 1"},
                                           {"file a seq 1 type b\rfile b seq 1 type i\r", "line 1"},
                                           {"file ../a seq 1 type i", "outside"},
                                           {"file a seq 1 type b\nfile b seq 2 type b", "second base"},
                                           {"file a seq 1 type i\nfile a seq 2 type i", "repeats"},
                                           {"file a seq 1 type i\nfile b seq 3 type i", "sequence"}};
    aof_manifest_t manifest;
    problem_t problem = {0};
    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        assert_false(aof_manifest_parse(WORD(cases[i][0]), "m", &manifest, &problem));
        assert_non_null(strstr(problem.message, cases[i][1]));
    }
}

static void a_changed_manifest_never_leaves_its_directory(void **state)
{
    static const char alphabet[] = "\"\\x2f/ \n\0bi#";
    aof_manifest_t manifest;
    (void)state;
    for (uint64_t seed = 0; seed < 20 * SEEDS; seed++) {
        problem_t problem = {0};
        uint64_t random = seed;
        const size_t len = 1 + random_below(&random, sizeof(manifest_text) - 1);
        char *text = malloc(len);
        assert_non_null(text);
        memcpy(text, manifest_text, len);
        for (int i = 0; i < 2; i++)
            text[random_below(&random, len)] = alphabet[random_below(&random, sizeof(alphabet) - 1)];
        const bool is_parsed = aof_manifest_parse((cake_slice_t){text, len}, "m", &manifest, &problem);
        assert_int_equal(problem.kind, is_parsed ? PROBLEM_NONE : PROBLEM_FATAL);
        for (size_t i = 0; is_parsed && i < manifest.count; i++)
            assert_true(*manifest.names[i] != 0 && strchr(manifest.names[i], '/') == NULL);
        free(text);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_file_is_whole_only_between_units),
        cmocka_unit_test(damage_is_not_called_truncation),
        cmocka_unit_test(a_manifest_lists_the_base_first),
        cmocka_unit_test(bad_manifests_are_rejected),
        cmocka_unit_test(a_changed_manifest_never_leaves_its_directory),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
