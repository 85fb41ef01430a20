/* A view accepts the same texts as Jansson, and reads the same values. tests/http/request_memory_test.py measures
 * the memory. */
#include "common/json_view.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

static void assert_bytes(cake_slice_t bytes, const char *expected, size_t len)
{
    assert_int_equal(bytes.len, len);
    assert_memory_equal(bytes.data, expected, len);
}

static void assert_string(json_view_t view, const char *expected, size_t len)
{
    text_t storage = TEXT_INIT(0);
    assert_bytes(json_view_string(view, &storage), expected, len);
    assert_int_equal(json_view_equals(view, expected), strlen(expected) == len);
    text_free(&storage);
}

static void assert_same_value(json_view_t view, json_t *tree)
{
    assert_true(json_view_is(view, json_typeof(tree)));
    assert_true(json_view_number(view) == json_number_value(tree));
    assert_int_equal(json_view_size(view), json_array_size(tree) + json_object_size(tree));
    if (json_is_string(tree))
        assert_string(view, json_string_value(tree), json_string_length(tree));
    void *member = json_object_iter(tree);
    size_t index = 0;
    for (json_view_iterator_t item = json_view_iterate(view); json_view_next(&item); index++) {
        assert_same_value(item.value, item.has_names ? json_object_iter_value(member) : json_array_get(tree, index));
        if (!item.has_names)
            continue;
        const char *name = json_object_iter_key(member);
        const json_view_members_t found = json_view_find(view, (const char *[]){name, NULL});
        assert_string(item.name, name, strlen(name));
        assert_ptr_equal(json_view_get(&found, name).data, item.value.data);
        member = json_object_iter_next(tree, member);
    }
}

/* The copy has no terminating zero, so the address sanitizer detects a read past the end. */
static bool compare_with_jansson(const char *text, size_t len)
{
    char *copy = memcpy(malloc(len + (len == 0)), text, len);
    json_view_t view;
    json_t *tree = json_loadb(copy, len, JSON_REJECT_DUPLICATES | JSON_ALLOW_NUL, NULL);
    const bool is_valid = tree != NULL;
    if (json_view_open(&view, copy, len, JSON_REJECT_DUPLICATES, NULL) != (is_valid ? 0 : CAKE_EPARSE))
        fail_msg("Jansson %s %.*s", is_valid ? "accepts" : "rejects", (int)len, text);
    if (is_valid)
        assert_same_value(view, tree);
    json_decref(tree);
    free(copy);
    return is_valid;
}

static void every_truncation_and_changed_byte_has_the_result_of_jansson(void **state)
{
    static const char replacements[] = "\"\\{}[],: \n01-.eubd\x7f\x80\xc3\xff";
    char text[] =
        " {\"a\":[1,-2.5e3 ,true,false,null,{},[ ]],\"b\" : {\"a\":\"\\\\\",\"\\u0062\":\"}\\\"\\/\\b\\f\\n\\r\\t\"},"
        "\"\xc3\xa9\":\"\\u00E9\\u20ac\\ud83d\\ude00\\u0000\",\"\\u00e1\":9223372036854775807,\"\":1e308}\n";
    assert_true(compare_with_jansson(text, strlen(text)));
    for (size_t i = 0; i < sizeof(text) - 1; i++) {
        const char original = text[i];
        (void)compare_with_jansson(text, i);
        for (const char *replacement = replacements; *replacement != 0; replacement++) {
            text[i] = *replacement;
            (void)compare_with_jansson(text, sizeof(text) - 1);
        }
        text[i] = original;
    }
}

static void errors_have_the_descriptions_of_jansson(void **state)
{
    static const char *const texts[] = {"",
                                        "7",
                                        "[",
                                        "[1,",
                                        "[1,]",
                                        "[1 2]",
                                        "[tru]",
                                        "[1e999]",
                                        "[9223372036854775808]",
                                        "{",
                                        "{1:2}",
                                        "{\"a\" 1}",
                                        "{\"a\":",
                                        "{\"a\":1,}",
                                        "{\"a\":1]",
                                        "{}x",
                                        "[\"a",
                                        "[\"\\x\"]",
                                        "[\"a\tb\"]",
                                        "{\"a\":1,\"a\":2}"};
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++) {
        json_error_t expected, error;
        json_view_t view;
        assert_null(json_loads(texts[i], JSON_REJECT_DUPLICATES, &expected));
        assert_int_equal(json_view_open(&view, texts[i], strlen(texts[i]), JSON_REJECT_DUPLICATES, &error),
                         CAKE_EPARSE);
        assert_string_equal(error.text, expected.text);
        assert_null(view.data);
    }
}

static void a_long_string_is_never_cut_inside_a_character(void **state)
{
    static const char *const characters[] = {"\\ud83d\\uDE00", "\xf0\x9f\x98\x80", "\\\\", "\\ude00",
                                             "\x80",           "\\ud83d"};
    for (size_t i = 0; i < sizeof(characters) / sizeof(characters[0]); i++) {
        for (int offset = 4070; offset < 4110; offset++) {
            text_t text = TEXT_INIT(0);
            text_printf(&text, "[\"\\u00e9%*s%s%s%s\"]", offset, "", characters[i], characters[i], characters[i]);
            assert_int_equal(compare_with_jansson(text.data, text.len), i < 3);
            text_free(&text);
        }
    }
}

static void nesting_has_the_limit_of_jansson(void **state)
{
    static char text[2 * 2049];
    for (size_t depth = 2048; depth <= 2049; depth++) {
        memset(text, '[', depth);
        memset(text + depth, ']', depth);
        assert_int_equal(compare_with_jansson(text, 2 * depth), depth == 2048);
    }
}

static void binary_strings_keep_their_bytes(void **state)
{
    static const char text[] = "{\"\\u0000\xff\":\"\x80\\u00e9\xc3%\"}";
    json_view_t view;
    assert_int_equal(json_view_open(&view, text, strlen(text), 0, NULL), CAKE_EPARSE);
    assert_int_equal(json_view_open(&view, text, strlen("{\"\\u0000\xff"), JSON_VIEW_BINARY, NULL), CAKE_EPARSE);
    assert_int_equal(json_view_open(&view, text, strlen(text), JSON_VIEW_BINARY, NULL), 0);
    json_view_iterator_t member = json_view_iterate(view);
    assert_true(json_view_next(&member));
    assert_string(member.name, "\0\xff", 2);
    assert_string(member.value, "\x80\xc3\xa9\xc3%", 5);
}

static void bytes_may_be_in_base64_with_escapes(void **state)
{
    static const char text[] =
        "[{\"base64\":\"\\/wA=\"},{\"base64\":\"\"},{\"base64\":\"x\"},{\"base64\":\"\",\"a\":1},7]";
    static const int results[] = {0, 0, CAKE_EPARSE, CAKE_ENOTFOUND, CAKE_ENOTFOUND};
    text_t storage = TEXT_INIT(0);
    json_view_t view;
    assert_int_equal(json_view_open(&view, text, strlen(text), 0, NULL), 0);
    json_view_iterator_t item = json_view_iterate(view);
    for (size_t i = 0; i < sizeof(results) / sizeof(results[0]); i++) {
        cake_slice_t bytes;
        assert_true(json_view_next(&item));
        assert_int_equal(json_view_bytes(item.value, &storage, &bytes), results[i]);
        if (results[i] == 0)
            assert_bytes(bytes, "\xff\0", i == 0 ? 2 : 0);
    }
    text_free(&storage);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_truncation_and_changed_byte_has_the_result_of_jansson),
        cmocka_unit_test(errors_have_the_descriptions_of_jansson),
        cmocka_unit_test(a_long_string_is_never_cut_inside_a_character),
        cmocka_unit_test(nesting_has_the_limit_of_jansson),
        cmocka_unit_test(binary_strings_keep_their_bytes),
        cmocka_unit_test(bytes_may_be_in_base64_with_escapes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
