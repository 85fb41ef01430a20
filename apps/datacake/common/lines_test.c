/* Lines of documents: what export writes import reads back, and what is no document is refused with a reason. */
#include "common/lines.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

static void assert_slice(cake_slice_t slice, const char *text, size_t len)
{
    assert_int_equal(slice.len, len);
    assert_memory_equal(len == 0 ? "" : slice.data, text, len);
}

static void lines_stand_for_bytes(void **state)
{
    static const struct {
        const char *line, *key, *value;
        size_t key_len, value_len;
    } rows[] = {
        {"{\"key\":\"a\",\"value\":\"b\"}", "a", "b", 1, 1},
        {"{\"key\":\"a\",\"value\":\"\"}", "a", "", 1, 0},
        {" {\"value\":\"b\", \"key\":\"a\", \"timestamp\":\"x\"}\r", "a", "b", 1, 1},
        {"{\"key\":\"a\\u0000b\",\"value\":\"\\u0000\"}", "a\0b", "\0", 3, 1},
        {"{\"key\":{\"base64\":\"/wA=\"},\"value\":{\"base64\":\"AP8=\"}}", "\xff\0", "\0\xff", 2, 2},
        {"{\"value\":1.10,\"key\": 12345678901234567890123}", "12345678901234567890123", "1.10", 23, 4},
        {"{\"key\":\"a\",\"value\":12.5}", "a", "12.5", 1, 4},
        {"{\"key\":\"a\",\"value\":null}", "a", "null", 1, 4},
        {"{\"key\":\"a\",\"value\": {\"x\":[1, true]} }", "a", "{\"x\":[1, true]}", 1, 15},
        {"{\"key\":\"a\",\"value\":{\"price\":19.99}}", "a", "{\"price\":19.99}", 1, 15},
        {"{\"value\" :0.1 ,\"key\":\"a\"}", "a", "0.1", 1, 3},
        {"{\"x\":{\"value\":[1,2]},\"key\":\"a\",\"value\":123456789012345678901234567890}", "a",
         "123456789012345678901234567890", 1, 30},
        {"{\"\\\":,{\":\"}\",\"key\":\"a\",\"\\u0076alue\":[\"]\\\\\",{}]}", "a", "[\"]\\\\\",{}]", 1, 10},
        {"{\"key\":\"a\",\"value\":{\"base64\":\"QQ==\",\"x\":1}}", "a", "{\"base64\":\"QQ==\",\"x\":1}", 1, 23},
    };
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        line_t line;
        assert_int_equal(line_parse(&line, rows[i].line, strlen(rows[i].line), 100), 0);
        assert_slice(line.key, rows[i].key, rows[i].key_len);
        assert_slice(line.value, rows[i].value, rows[i].value_len);
        assert_false(line.is_delete);
        line_free(&line);
    }
}

/* The lines that most programs write are compared, not parsed. Behind a space none is, and the library has to say the
 * same of it. */
static void usual_lines_mean_what_the_library_says(void **state)
{
    static const char *const lines[] = {"{\"key\":\"a b\",\"value\":\"b,c\"}", "{\"key\": \"a\", \"value\": \"\"}",
                                        "{\"key\":\"a\",\"value\":\"b\",\"timestamp\":\"2026\"}",
                                        "{\"map\":\"a\",\"field\":\"b\",\"value\":\"c\"}",
                                        "{\"set\":\"a\",\"member\":\"b\",\"timestamp\":\"2026\"}"};
    static const char bytes[] = "\"\\{}[],: 0a\t\x01\x7f\x80\xff";
    for (size_t i = 0; i < sizeof(lines) / sizeof(lines[0]); i++) {
        for (size_t at = 0; at < strlen(lines[i]); at++) {
            for (size_t k = 0; k < sizeof(bytes); k++) { /* the last one is a zero */
                char text[100] = " ";
                line_t line, parsed;
                size_t len = strlen(lines[i]);
                memcpy(text + 1, lines[i], len);
                text[1 + at] = bytes[k];
                int err = line_parse(&line, text + 1, len, 2);
                assert_int_equal(err, line_parse(&parsed, text, len + 1, 2));
                if (err == 0) {
                    assert_int_equal(line.kind, parsed.kind);
                    assert_slice(line.name, parsed.name.data, parsed.name.len);
                    assert_slice(line.key, parsed.key.data, parsed.key.len);
                    assert_slice(line.value, parsed.value.data, parsed.value.len);
                }
                line_free(&line);
                line_free(&parsed);
            }
        }
    }
}

static void bad_lines_are_refused_with_a_reason(void **state)
{
    static const struct {
        const char *line;
        int err;
        const char *reason;
    } rows[] = {
        {"", CAKE_EPARSE, "JSON"},
        {"{", CAKE_EPARSE, "JSON"},
        {" // of today", CAKE_EPARSE, "the text is not JSON: \"// of today\""},
        {"[1]", CAKE_EPARSE, "object"},
        {"\"a\"", CAKE_EPARSE, "JSON"},
        {"{\"key\":\"a\",\"value\":\"b\"} x", CAKE_EPARSE, "JSON"},
        {"{\"key\":\"a\",\"key\":\"b\",\"value\":\"b\"}", CAKE_EPARSE, "JSON"},
        {"{\"key\":\"\xff\",\"value\":\"b\"}", CAKE_EPARSE, "JSON"},
        {"{\"value\":\"b\"}", CAKE_EPARSE, "\"key\""},
        {"{\"key\":\"a\"}", CAKE_EPARSE, "\"value\""},
        {"{\"key\":true,\"value\":\"b\"}", CAKE_EPARSE, "\"key\""},
        {"{\"key\":\"\",\"value\":\"b\"}", CAKE_EINVAL, "511"},
        {"{\"key\":{\"base64\":\"A\"},\"value\":\"b\"}", CAKE_EPARSE, "base64"},
        {"{\"key\":\"a\",\"value\":{\"base64\":\"A\"}}", CAKE_EPARSE, "base64"},
        {"{\"key\":\"a\",\"value\":\"12345678901\"}", CAKE_ETOOBIG, "11 bytes"},
        {"{\"key\":\"a\",\"delete\":false}", CAKE_EPARSE, "delete"},
        {"{\"key\":\"a\",\"value\":1,\"ttl\":0}", CAKE_EINVAL, "seconds"},
        {"{\"key\":\"a\",\"value\":1,\"ttl\":\"10m\"}", CAKE_EINVAL, "seconds"},
        {"{\"key\":\"a\",\"value\":1,\"ttl\":1798107630}", CAKE_EINVAL, "point in time"},
        {"{\"key\":\"a\",\"value\":1,\"expires\":\"2026-12-24\"}", CAKE_EINVAL, "time zone"},
        {"{\"key\":\"a\",\"value\":1,\"expires\":\"2026-12-24T10:20:30\"}", CAKE_EINVAL, "time zone"},
        {"{\"key\":\"a\",\"value\":1,\"expires\":\"0001-01-01T00:00:00Z\"}", CAKE_EINVAL, "a time like"},
        {"{\"map\":\"a\",\"value\":\"b\"}", CAKE_EPARSE, "\"field\""},
        {"{\"map\":\"\",\"field\":\"b\",\"value\":\"b\"}", CAKE_EINVAL, "511"},
        {"{\"set\":\"a\",\"member\":\"b\",\"delete\":true}", CAKE_EPARSE, "deleted"},
        {"{\"sorted\":\"a\",\"member\":\"b\",\"score\":\"nan\"}", CAKE_EPARSE, "\"score\" must be a number"},
        {"{\"counter\":\"a\",\"value\":1.5}", CAKE_EPARSE, "whole"},
        {"{\"counter\":\"a\",\"value\":9223372036854775808}", CAKE_EPARSE, "64 bits"},
    };
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        line_t line;
        assert_int_equal(line_parse(&line, rows[i].line, strlen(rows[i].line), 10), rows[i].err);
        assert_non_null(strstr(line.message, rows[i].reason));
        line_free(&line);
    }
}

static void deep_nesting_is_refused_not_followed(void **state)
{
    size_t depth = 1000000;
    char *text = malloc(depth + 32);
    line_t line;
    assert_non_null(text);
    size_t len = (size_t)sprintf(text, "{\"key\":\"a\",\"value\":");
    memset(text + len, '[', depth);
    assert_int_equal(line_parse(&line, text, len + depth, 1 << 24), CAKE_EPARSE);
    line_free(&line);
    free(text);
}

static void what_is_written_is_read_back(void **state)
{
    static const struct {
        const char *bytes;
        size_t len;
    } rows[] = {{"plain", 5}, {"\0\xff\x80", 3}, {"b\xc3\xbc\"\\\n\t", 7}, {"\x01\x1f", 2}, {"{\"base64\":\"x\"}", 14}};
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        text_t text = TEXT_INIT(0);
        line_t line;
        cake_slice_t bytes = {rows[i].bytes, rows[i].len};
        line_write(&text, bytes, &bytes, 1234567890, i == 0 ? 0 : 1766566800000 + i);
        assert_false(text.failed);
        assert_ptr_equal(memchr(text.data, '\n', text.len), text.data + text.len - 1);
        assert_int_equal(line_parse(&line, text.data, text.len, 100), 0);
        assert_slice(line.key, rows[i].bytes, rows[i].len);
        assert_slice(line.value, rows[i].bytes, rows[i].len);
        assert_int_equal(line.expires_ms, i == 0 ? 0 : 1766566800000 + i);
        line_free(&line);
        text_free(&text);
    }
}

static void expiry_times_follow_rfc_3339(void **state)
{
    static const struct {
        const char *time;
        uint64_t unix_ms;
    } rows[] = {{"2026-12-24T10:20:30Z", 1798107630000},
                {"2026-12-24 11:20:30.5+01:00", 1798107630500},
                {"2026-12-24T06:50:30.123456-03:30", 1798107630123}};
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        text_t text = TEXT_INIT(0);
        line_t line;
        text_printf(&text, "{\"key\":\"a\",\"value\":1,\"ttl\":5,\"expires\":\"%s\"}", rows[i].time);
        assert_int_equal(line_parse(&line, text.data, text.len, 100), 0);
        assert_int_equal(line.expires_ms, rows[i].unix_ms);
        line_free(&line);
        text_free(&text);
    }
}

static void elements_are_read_back(void **state)
{
    static const char *const lines[] = {
        "{\"map\":\"user-7\",\"field\":\"city\",\"value\":\"Oslo\",\"expires\":\"2026-11-22T10:20:30.123Z\"}\n",
        "{\"map\":\"m\",\"field\":{\"base64\":\"/wA=\"},\"value\":\"\"}\n",
        "{\"set\":\"admins\",\"member\":\"ada\"}\n",
        "{\"sorted\":\"players\",\"member\":\"ada\",\"score\":0.1}\n",
        "{\"sorted\":\"players\",\"member\":\"bob\",\"score\":\"-inf\"}\n",
        "{\"counter\":\"visits\",\"value\":-9223372036854775807}\n",
        "{\"counter\":\"visits\",\"expires\":\"2026-11-22T10:20:30.123Z\"}\n",
        "{\"set\":\"admins\",\"expires\":\"2026-11-22T10:20:30.123Z\"}\n",
    };
    for (size_t i = 0; i < sizeof(lines) / sizeof(lines[0]); i++) {
        text_t text = TEXT_INIT(0);
        line_t line;
        if (line_parse(&line, lines[i], strlen(lines[i]), 100) != 0)
            fail_msg("%s%s", lines[i], line.message);
        line_write_element(&text, &line, 0);
        assert_string_equal(text.data, lines[i]);
        line_free(&line);
        text_free(&text);
    }
}

static void tsv_has_escapes(void **state)
{
    static const struct {
        const char *tsv, *key, *value;
    } rows[] = {
        {"a\tb", "a", "b"}, {"a\tb\tc", "a", "b\tc"},   {"a\\tb\tx\\ny\\\\z\\q", "a\tb", "x\ny\\z\\q"},
        {"a\t", "a", ""},   {"a\tend\\", "a", "end\\"},
    };
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        text_t text = TEXT_INIT(0);
        line_t line;
        assert_int_equal(line_from_tsv(&text, rows[i].tsv, strlen(rows[i].tsv)), 0);
        assert_int_equal(line_parse(&line, text.data, text.len, 100), 0);
        assert_slice(line.key, rows[i].key, strlen(rows[i].key));
        assert_slice(line.value, rows[i].value, strlen(rows[i].value));
        line_free(&line);
        text_free(&text);
    }
    text_t text = TEXT_INIT(0);
    assert_int_equal(line_from_tsv(&text, "no tab", 6), CAKE_EPARSE);
    assert_int_equal(text.len, 0);
    text_free(&text);
}

static void a_key_becomes_its_delete(void **state)
{
    text_t text = TEXT_INIT(0);
    line_t line;
    assert_int_equal(line_from_key(&text, "a\\tb", 4), 0);
    assert_int_equal(line_parse(&line, text.data, text.len, 100), 0);
    assert_true(line.is_delete);
    assert_slice(line.key, "a\tb", 3);
    line_free(&line);
    text_free(&text);
}

static void escaped_keys_are_taken_back(void **state)
{
    static const struct {
        const char *bytes, *escaped;
        size_t len;
    } rows[] = {
        {"plain key", "plain key", 9},
        {"a\tb\nc\rd\\t", "a\\tb\\nc\\rd\\\\t", 9},
        {"\0\x1b[2J\x7f", "\\x00\\x1b[2J\\x7f", 6},
        {"b\xc3\xbc", "b\xc3\xbc", 3},
        {"\xc2\x9b", "\\xc2\\x9b", 2},
        {"\xff\xc3\xbc", "\\xff\\xc3\\xbc", 3},
        {"\xef\xbb\xbfkey\xef\xbb\xbf", "\\xef\\xbb\\xbfkey\xef\xbb\xbf", 9},
    };
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        text_t escaped = TEXT_INIT(0), json = TEXT_INIT(0);
        line_t line;
        line_escape(&escaped, (cake_slice_t){rows[i].bytes, rows[i].len});
        assert_string_equal(escaped.data, rows[i].escaped);
        assert_int_equal(line_from_key(&json, escaped.data, escaped.len), 0);
        assert_int_equal(line_parse(&line, json.data, json.len, 0), 0);
        assert_slice(line.key, rows[i].bytes, rows[i].len);
        line_free(&line);
        text_free(&json);
        text_free(&escaped);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(lines_stand_for_bytes),
        cmocka_unit_test(usual_lines_mean_what_the_library_says),
        cmocka_unit_test(bad_lines_are_refused_with_a_reason),
        cmocka_unit_test(deep_nesting_is_refused_not_followed),
        cmocka_unit_test(what_is_written_is_read_back),
        cmocka_unit_test(expiry_times_follow_rfc_3339),
        cmocka_unit_test(elements_are_read_back),
        cmocka_unit_test(tsv_has_escapes),
        cmocka_unit_test(a_key_becomes_its_delete),
        cmocka_unit_test(escaped_keys_are_taken_back),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
