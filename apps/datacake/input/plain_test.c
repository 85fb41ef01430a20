/* Text comes out the same however its bytes were saved, packed or cut, and what is no text is refused with a reason. */
#include "input/plain.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>
#include <zlib.h>
#include <zstd.h>

/* Reads bytes in pieces of `step`, through an output of `room`. */
static int read_all(const text_t *bytes, size_t step, size_t room, const char *encoding, text_t *out, char *message)
{
    plain_t *plain = plain_new(encoding);
    assert_non_null(plain);
    char text[512];
    int err = 0;
    for (size_t at = 0, taken = 0; err == 0; at += taken) {
        size_t len = bytes->len - at < step ? bytes->len - at : step, written = room;
        const char *data = bytes->data + at;
        bool is_end = at + len == bytes->len;
        taken = len;
        while (err == 0 && written == room) {
            err = plain_step(plain, &data, &len, is_end, text, room, &written);
            text_append(out, text, written);
        }
        assert_true(err != 0 || len == 0);
        if (is_end)
            break;
    }
    snprintf(message, PLAIN_MESSAGE_MAX, "%s", plain_message(plain));
    plain_free(plain);
    return err;
}

static void pack_gzip(text_t *out, const text_t *in)
{
    z_stream stream = {0};
    char packed[4096];
    assert_int_equal(deflateInit2(&stream, 9, Z_DEFLATED, 16 + MAX_WBITS, 9, Z_DEFAULT_STRATEGY), Z_OK);
    stream.next_in = (Bytef *)in->data;
    stream.avail_in = (uInt)in->len;
    stream.next_out = (Bytef *)packed;
    stream.avail_out = sizeof(packed);
    assert_int_equal(deflate(&stream, Z_FINISH), Z_STREAM_END);
    text_append(out, packed, sizeof(packed) - stream.avail_out);
    deflateEnd(&stream);
}

static void pack_zstd(text_t *out, const text_t *in)
{
    char packed[4096];
    size_t len = ZSTD_compress(packed, sizeof(packed), in->data, in->len, 3);
    assert_false(ZSTD_isError(len));
    text_append(out, packed, len);
}

#define BYTES(literal)                                                                                                 \
    {                                                                                                                  \
        literal, sizeof(literal) - 1                                                                                   \
    }

static const struct {
    const char *name;
    cake_slice_t bytes, text;
    const char *encoding;
} saved[] = {
    {"as it is", BYTES("a\tb\nc\td\n"), BYTES("a\tb\nc\td\n"), NULL},
    {"nothing", BYTES(""), BYTES(""), NULL},
    {"one letter", BYTES("a"), BYTES("a"), NULL},
    {"a mark",
     BYTES("\xef\xbb\xbf"
           "a\n"),
     BYTES("a\n"), NULL},
    {"only a mark", BYTES("\xef\xbb\xbf"), BYTES(""), NULL},
    {"lines of Windows", BYTES("a\r\n\r\nb\r\n"), BYTES("a\n\nb\n"), NULL},
    {"lines of old Macs", BYTES("a\rb\r"), BYTES("a\nb\n"), NULL},
    {"a return inside", BYTES("a\rb\nc\n"), BYTES("a\rb\nc\n"), NULL},
    {"UTF-16LE",
     BYTES("\xff\xfe"
           "a\0\r\0\n\0\xe9\0\x3d\xd8\x00\xde"),
     BYTES("a\n\xc3\xa9\xf0\x9f\x98\x80"), NULL},
    {"UTF-16BE", BYTES("\xfe\xff\0a\0\n"), BYTES("a\n"), NULL},
    {"UTF-16LE without a mark", BYTES("a\0b\0\n\0"), BYTES("ab\n"), NULL},
    {"UTF-16BE without a mark", BYTES("\0a\0b\0\n"), BYTES("ab\n"), NULL},
    {"UTF-32LE", BYTES("\xff\xfe\0\0a\0\0\0\n\0\0\0"), BYTES("a\n"), NULL},
    {"bytes that are no text", BYTES("a\t\xff\x00\xfe\n"), BYTES("a\t\xff\x00\xfe\n"), NULL},
    {"Windows-1252", BYTES("caf\xe9\x80\r\n"), BYTES("caf\xc3\xa9\xe2\x82\xac\n"), "windows-1252"},
};

static void text_is_the_same_however_it_was_saved(void **state)
{
    static const size_t steps[] = {1, 2, 3, 7, 4096}, rooms[] = {1, 5, 512};
    for (size_t i = 0; i < sizeof(saved) / sizeof(saved[0]) * 3; i++) {
        text_t plain = TEXT_INIT(0), bytes = TEXT_INIT(0);
        cake_slice_t given = saved[i / 3].bytes, expected = saved[i / 3].text;
        text_append(&plain, given.data, given.len);
        if (i % 3 == 0)
            text_append(&bytes, given.data, given.len);
        else
            (i % 3 == 1 ? pack_gzip : pack_zstd)(&bytes, &plain);
        for (size_t k = 0; k < 15; k++) {
            text_t out = TEXT_INIT(0);
            char message[PLAIN_MESSAGE_MAX];
            int err = read_all(&bytes, steps[k % 5], rooms[k / 5], saved[i / 3].encoding, &out, message);
            if (err != 0 || out.len != expected.len || memcmp(out.data, expected.data, expected.len) != 0)
                fail_msg("%s, packed %zu, step %zu, room %zu: error %d (%s), \"%s\"", saved[i / 3].name, i % 3,
                         steps[k % 5], rooms[k / 5], err, message, out.data);
            text_free(&out);
        }
        text_free(&plain);
        text_free(&bytes);
    }
}

static void archives_in_parts_are_read_on(void **state)
{
    text_t one = TEXT_INIT(0), packed = TEXT_INIT(0), out = TEXT_INIT(0);
    char message[PLAIN_MESSAGE_MAX];
    text_add(&one, "one\n");
    pack_gzip(&packed, &one);
    pack_gzip(&packed, &one);
    text_append(&packed, "\0\0\0", 3);
    assert_int_equal(read_all(&packed, 5, 100, NULL, &out, message), 0);
    assert_string_equal(out.data, "one\none\n");
    text_free(&one);
    text_free(&packed);
    text_free(&out);
}

static void what_is_no_text_is_refused(void **state)
{
    static const struct {
        cake_slice_t bytes;
        const char *reason;
    } rows[] = {
        {BYTES("PK\3\4 and so on"), "ZIP"},
        {BYTES("REDIS0009 and so on"), "RDB"},
        {BYTES("\xff\xfe"
               "a\0\n"),
         "incomplete"},
        {BYTES("\x1f\x8b\x08 no archive"), "damaged"},
        {BYTES("\x28\xb5\x2f\xfd no archive"), "damaged"},
    };
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        text_t bytes = TEXT_INIT(0), out = TEXT_INIT(0);
        char message[PLAIN_MESSAGE_MAX];
        text_append(&bytes, rows[i].bytes.data, rows[i].bytes.len);
        assert_int_equal(read_all(&bytes, 3, 100, NULL, &out, message), CAKE_EPARSE);
        assert_non_null(strstr(message, rows[i].reason));
        text_free(&bytes);
        text_free(&out);
    }
}

static void archives_that_are_cut_are_refused(void **state)
{
    text_t text = TEXT_INIT(0);
    for (int i = 0; i < 100; i++)
        text_printf(&text, "line %d\n", i * i);
    for (size_t k = 0; k < 2; k++) {
        text_t packed = TEXT_INIT(0);
        (k == 0 ? pack_gzip : pack_zstd)(&packed, &text);
        for (size_t len = packed.len - 1; len > 8; len -= 7) {
            text_t out = TEXT_INIT(0);
            char message[PLAIN_MESSAGE_MAX];
            packed.len = len;
            assert_int_equal(read_all(&packed, 50, 100, NULL, &out, message), CAKE_EPARSE);
            assert_non_null(strstr(message, "too early"));
            text_free(&out);
        }
        text_free(&packed);
    }
    text_free(&text);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(text_is_the_same_however_it_was_saved),
        cmocka_unit_test(archives_in_parts_are_read_on),
        cmocka_unit_test(what_is_no_text_is_refused),
        cmocka_unit_test(archives_that_are_cut_are_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
