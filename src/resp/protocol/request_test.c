/* Promises of reading commands: each comes out the same, in however many pieces it arrives, and what is none is
 * named. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "resp/protocol/request.h"

static const cake__resp_limits_t limits = {.argc = 1000, .arg_bytes = 1 << 20, .bytes = 1 << 21};

typedef struct {
    cake_slice_t bytes;
    const char *words; /* each behind a | */
} command_t;

#define BYTES(text)                                                                                                    \
    {                                                                                                                  \
        text, sizeof(text) - 1                                                                                         \
    }

static const command_t commands[] = {
    {BYTES("*2\r\n$3\r\nGET\r\n$1\r\nk\r\n"), "|GET|k"},
    {BYTES("*2\r\n$4\r\nECHO\r\n$0\r\n\r\n"), "|ECHO|"},
    {BYTES("*1\r\n$6\r\na\r\nb\r\n\r\n"), "|a\r\nb\r\n"},
    {BYTES("*0\r\n"), ""},
    {BYTES("*-1\r\n"), ""},
    {BYTES("\r\n"), ""},
    {BYTES("PING\r\n"), "|PING"},
    {BYTES("  set  key\tvalue \n"), "|set|key|value"},
    {BYTES("SET k \"a \\\"b\\\" \\x41\\n\\q\"\r\n"), "|SET|k|a \"b\" A\nq"},
    {BYTES("SET k 'a \\'b\\' \\n'\r\n"), "|SET|k|a 'b' \\n"},
    {BYTES("SET \"\" ''\r\n"), "|SET||"},
};

static void assert_words(const cake__resp_request_t *request, const char *words)
{
    char text[256];
    size_t len = 0;
    for (size_t i = 0; i < request->argc; i++) {
        text[len++] = '|';
        memcpy(text + len, request->argv[i].data, request->argv[i].len);
        len += request->argv[i].len;
    }
    text[len] = '\0';
    assert_string_equal(text, words);
}

/* Each piece comes in a buffer of its own, as long as what is here: reading behind it is found by sanitizers. */
static int read_in_pieces(cake__resp_request_t *request, cake_slice_t bytes, size_t piece, size_t *used)
{
    int err = CAKE_EBUSY;
    static uint8_t *here;
    free(here);
    here = NULL;
    for (size_t len = piece; err == CAKE_EBUSY; len += piece) {
        len = len > bytes.len ? bytes.len : len;
        uint8_t *moved = malloc(len + (len == 0));
        memcpy(moved, bytes.data, len);
        free(here);
        here = moved;
        err = cake__resp_read(request, &limits, cake__slice(here, len), used);
        if (len == bytes.len)
            break;
    }
    return err;
}

static void commands_come_out_the_same_in_pieces(void **state)
{
    (void)state;
    cake__resp_request_t request = {.alloc = &cake__libc_alloc};
    for (size_t i = 0; i < CAKE_COUNT_OF(commands); i++) {
        for (size_t piece = 1; piece <= commands[i].bytes.len; piece++) {
            size_t used = 0;
            assert_int_equal(read_in_pieces(&request, commands[i].bytes, piece, &used), 0);
            assert_int_equal(used, commands[i].bytes.len);
            assert_words(&request, commands[i].words);
        }
        for (size_t len = 0; len < commands[i].bytes.len; len++) {
            size_t used = 0;
            assert_int_equal(read_in_pieces(&request, cake__slice(commands[i].bytes.data, len), len, &used),
                             CAKE_EBUSY);
            cake__resp_free(&request);
        }
    }
    cake__resp_free(&request);
}

static void commands_follow_each_other(void **state)
{
    (void)state;
    cake__resp_request_t request = {.alloc = &cake__libc_alloc};
    static const char bytes[] = "*1\r\n$4\r\nPING\r\nGET a\r\n*2\r\n$3\r\nGET\r\n$1\r\nb\r\n*1\r\n";
    cake_slice_t left = cake__slice(bytes, sizeof bytes - 1);
    static const char *const words[] = {"|PING", "|GET|a", "|GET|b"};
    for (size_t i = 0; i < CAKE_COUNT_OF(words); i++) {
        size_t used = 0;
        assert_int_equal(cake__resp_read(&request, &limits, left, &used), 0);
        assert_words(&request, words[i]);
        left = cake__slice((const char *)left.data + used, left.len - used);
    }
    assert_int_equal(cake__resp_read(&request, &limits, left, &(size_t){0}), CAKE_EBUSY);
    cake__resp_free(&request);
}

static void what_is_no_command_is_named(void **state)
{
    (void)state;
    static char long_line[CAKE__RESP_LINE_MAX + 1];
    memset(long_line, '1', sizeof long_line);
    static char long_count[CAKE__RESP_LINE_MAX + 1], long_len[CAKE__RESP_LINE_MAX + 5];
    memset(long_count, '1', sizeof long_count);
    memset(long_len, '1', sizeof long_len);
    long_count[0] = '*';
    for (size_t i = 0; i < 5; i++)
        long_len[i] = "*1\r\n$"[i];
    const struct {
        cake_slice_t bytes;
        const char *problem;
    } wrong[] = {
        {BYTES("*20000000000\r\n"), "invalid multibulk length"},
        {BYTES("*x\r\n"), "invalid multibulk length"},
        {BYTES("*1001\r\n"), "invalid multibulk length"},
        {BYTES("*1\r\nfoo\r\n"), "expected '$', got 'f'"},
        {BYTES("*1\r\n\001"), "expected '$', got '?'"},
        {BYTES("*1\r\n$-1\r\n"), "invalid bulk length"},
        {BYTES("*1\r\n$x\r\n"), "invalid bulk length"},
        {BYTES("*1\r\n$1048577\r\n"), "invalid bulk length"},
        {BYTES("SET k \"a\r\n"), "unbalanced quotes in request"},
        {BYTES("SET k \"a\"b\r\n"), "unbalanced quotes in request"},
        {{long_line, sizeof long_line}, "too big inline request"},
        {{long_count, sizeof long_count}, "too big mbulk count string"},
        {{long_len, sizeof long_len}, "too big bulk count string"},
    };
    for (size_t i = 0; i < CAKE_COUNT_OF(wrong); i++) {
        cake__resp_request_t request = {.alloc = &cake__libc_alloc};
        assert_int_equal(cake__resp_read(&request, &limits, wrong[i].bytes, &(size_t){0}), CAKE_EPARSE);
        assert_string_equal(request.problem + strlen("Protocol error: "), wrong[i].problem);
        cake__resp_free(&request);
    }
}

/* Three words of a megabyte: each may be so long, but not all together. */
static void a_command_has_an_end(void **state)
{
    (void)state;
    cake__resp_request_t request = {.alloc = &cake__libc_alloc};
    static char bytes[(3 << 20) + 100];
    size_t len = (size_t)snprintf(bytes, sizeof bytes, "*3\r\n"), used = 0;
    int err = CAKE_EBUSY;
    for (int i = 0; i < 3 && err == CAKE_EBUSY; i++) {
        len += (size_t)snprintf(bytes + len, sizeof bytes - len, "$1048576\r\n");
        err = cake__resp_read(&request, &limits, cake__slice(bytes, len), &used);
        len += (1 << 20) + 2;
    }
    assert_int_equal(err, CAKE_EPARSE);
    cake__resp_free(&request);
}

static void numbers_are_exact(void **state)
{
    (void)state;
    int64_t number;
    static const char *const wrong[] = {"",
                                        "-",
                                        "+1",
                                        "01",
                                        "-0",
                                        " 1",
                                        "1 ",
                                        "1.0",
                                        "9223372036854775808",
                                        "-9223372036854775809",
                                        "99999999999999999999",
                                        "0x1"};
    for (size_t i = 0; i < CAKE_COUNT_OF(wrong); i++)
        assert_false(cake__resp_integer(cake__slice_str(wrong[i]), &number));
    static const int64_t right[] = {0, 1, -1, 10, INT64_MAX, INT64_MIN};
    for (size_t i = 0; i < CAKE_COUNT_OF(right); i++) {
        char text[32];
        snprintf(text, sizeof text, "%lld", (long long)right[i]);
        assert_true(cake__resp_integer(cake__slice_str(text), &number));
        assert_true(number == right[i]);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(commands_come_out_the_same_in_pieces),
        cmocka_unit_test(commands_follow_each_other),
        cmocka_unit_test(what_is_no_command_is_named),
        cmocka_unit_test(a_command_has_an_end),
        cmocka_unit_test(numbers_are_exact),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
