/* parser_test.c: requests are read as they were meant however they are cut, and what two servers might read in two ways
 * is refused. */
#include "httpd/parser_test.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define PUT     "PUT /a HTTP/1.1\r\nHost: h\r\n"
#define CHUNKED PUT "Transfer-Encoding: chunked\r\n\r\n"

static const struct {
    const char *bytes, *read_as;
} rows[] = {
    {PUT "Content-Length: 2\r\n\r\nab\r\nGET /b HTTP/1.0\n\n", "PUT /a Host=h Content-Length=2 [ab];GET /b []."},
    {CHUNKED "2;x=y\r\nab\r\n1\r\nc\r\n0\r\nHost: other\r\n\r\n", "PUT /a Host=h Transfer-Encoding=chunked [abc];"},
    {CHUNKED "2\r\nab\r\n1\r\n\r\r\n0\r\n\r\n", "PUT /a Host=h Transfer-Encoding=chunked [ab\r];"},
    {CHUNKED "1\r\na\r\n10\r\n\n123456789abcdef\r\n0\r\n\r\n",
     "PUT /a Host=h Transfer-Encoding=chunked [a\n123456789abcdef];"},
    {"GET  /a\tb c HTTP/1.0\r\nProxy-Connection: keep-alive\r\n\r\n", "GET /a\tb c Proxy-Connection=keep-alive []."},
    {PUT "A:\r\nB: \t b c \t\r\nC:\r\n\r\n", "PUT /a Host=h A= B=b c C= [];"},
    {PUT "Connection: close\r\n\r\n" PUT "\r\n", "PUT /a Host=h Connection=close []."},
    {"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n", "GET / Connection=keep-alive [];"},
    {"BREW /kv/\xc3\xa4/#%zz HTTP/1.1\r\nhost: h\r\n\r\n", "BREW /kv/\xc3\xa4/#%zz host=h [];"},
    {PUT "Connection: Upgrade\r\nUpgrade: h2c\r\nContent-Length: 1\r\n\r\na" PUT "\r\n",
     "PUT /a Host=h Connection=Upgrade Upgrade=h2c Content-Length=1 [a];PUT /a Host=h [];"},
    {PUT "Content-Length: 1\r\nContent-Length: 1\r\n\r\na", "400"},
    {PUT "Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", "400"},
    {PUT "Content-Length : 1\r\n\r\na", "400"},
    {PUT "Content-Length: -1\r\n\r\n", "400"},
    {PUT "Content-Length: 99999999999999999999\r\n\r\n", "400"},
    {PUT "Transfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n", "400"},
    {PUT "A: a\r\n Content-Length: 1\r\n\r\n", "PUT /a Host=h A=a Content-Length: 1 [];"},
    {PUT "A: a\rContent-Length: 1\r\n\r\na", "400"},
    {PUT "A:\rxContent-Length: 1\r\n\r\na", "400"},
    {PUT "\rx", "400"},
    {PUT "Host: h\r\n\r\n", "400"},
    {CHUNKED "x\r\n", "400"},
    {CHUNKED "2\r\nabcd0\r\n\r\n", "400"},
    {CHUNKED "2\rxab\r\n0\r\n\r\n", "400"},
    {CHUNKED "2;x\nab\r\ncd\r\n0\r\n\r\n", "400"},
    {CHUNKED "2\nab\r\n0\r\n\r\n", "400"},
    {CHUNKED "2\r\nab\n0\r\n\r\n", "400"},
    {CHUNKED "0\r\n\n", "400"},
    {CHUNKED "2 junk\r\nab\r\n0\r\n\r\n", "400"},
    {CHUNKED "2 \r\nab\r\n0\r\n\r\n", "400"},
    {CHUNKED ";x\r\n\r\n", "400"},
    {CHUNKED "2;x=\"\r\nab\r\n0\r\n\r\n", "400"},
    {CHUNKED "2;x=\x01\r\nab\r\n0\r\n\r\n", "400"},
    {CHUNKED "10000000000000002\r\nab\r\n0\r\n\r\n", "400"},
    {CHUNKED "0\r\nGET / HTTP/1.1\r\n\r\n", "400"},
    {CHUNKED "2\t; x = \"\\\";\"\r\nab\r\n0\r\nContent-Length: x\r\n\r\n",
     "PUT /a Host=h Transfer-Encoding=chunked [ab];"},
    {"PUT /a HTTP/1.0\r\nTransfer-Encoding: chunked\r\nConnection: keep-alive\r\n\r\n0\r\n\r\n" PUT "\r\n",
     "PUT /a Transfer-Encoding=chunked Connection=keep-alive []."},
    {PUT "Content-Length:\t2\t\r\n\r\nab", "PUT /a Host=h Content-Length=2 [ab];"},
    {PUT "Transfer-Encoding: Chunked\t\r\n\r\n1\r\na\r\n0\r\n\r\n", "PUT /a Host=h Transfer-Encoding=Chunked [a];"},
    {PUT "Connection: ,\tclose\t,b\r\n\r\n", "PUT /a Host=h Connection=,\tclose\t,b []."},
    {PUT "Transfer-Encoding2: chunked\r\n\r\n", "PUT /a Host=h Transfer-Encoding2=chunked [];"},
    {CHUNKED "\xff\r\n\r\n", "400"},
    {PUT "Connection: Upgrade\r\nUpgrade: h2c\r\n\r\n" PUT "\r\n",
     "PUT /a Host=h Connection=Upgrade Upgrade=h2c [];PUT /a Host=h [];"},
    {PUT "Content-Length:\r\n\r\n", "400"},
    {PUT "Content-Length: 1\r\n 1\r\n\r\n", "400"},
    {PUT "A: a\x01\r\n\r\n", "400"},
    {PUT ": a\r\n\r\n", "400"},
    {"GET / HTTP/1.1\r\n Host: h\r\n\r\n", "400"},
    {"GET / HTTP/1.1\r\nHost: a@b/c\r\n\r\n", "400"},
    {"GET / HTTP/1.1\r\nHost: [::1]:80\r\n\r\n", "GET / Host=[::1]:80 [];"},
    {"GET / HTTP/1.1\r\n\r\n", "400"},
    {"GET /\r\n", "400"},
    {"\x16\x03\x01", "400"},
    {"PRI * HTTP/2.0\r\n\r\n", "505"},
};

#define ROWS (sizeof(rows) / sizeof(rows[0]))

static void expect(const char *bytes, size_t piece_len, const char *read_as)
{
    text_t told = tell_requests(bytes, strlen(bytes), piece_len);
    assert_string_equal(told.data, read_as);
    text_free(&told);
}

static void requests_are_read_in_pieces_of_any_length(void **state)
{
    for (size_t i = 0; i < ROWS; i++)
        for (size_t piece_len = 1; piece_len <= strlen(rows[i].bytes); piece_len++)
            expect(rows[i].bytes, piece_len, rows[i].read_as);
}

static void expect_many(const char *before, const char *repeated, size_t count, const char *read_as)
{
    text_t bytes = TEXT_INIT(0);
    text_add(&bytes, before);
    while (count-- > 0)
        text_add(&bytes, repeated);
    expect(bytes.data, 1000, read_as);
    text_free(&bytes);
}

static void a_head_has_limits(void **state)
{
    expect_many("GET /", "a", PARSER_HEAD_MAX - 5, "");
    expect_many("GET /", "a", PARSER_HEAD_MAX, "414");
    expect_many(PUT "A: ", "a", PARSER_HEAD_MAX, "431");
    expect_many(PUT, "A: a\r\n", PARSER_HEADERS_MAX - 1, "");
    expect_many(PUT, "A: a\r\n", PARSER_HEADERS_MAX, "431");
    expect_many(CHUNKED "1;", "a", PARSER_HEAD_MAX, "431");
    expect_many(CHUNKED "0\r\n", "A: a\r\n", PARSER_HEAD_MAX, "431");
}

static void damaged_requests_are_read_alike_whole_and_in_pieces(void **state)
{
    static const char likely[] = "\r\n \t:0a;\0\x7f";
    unsigned seed = 1;
    for (unsigned run = 0; run < 100000; run++) {
        char bytes[256];
        size_t len = strlen(rows[run % ROWS].bytes);
        memcpy(bytes, rows[run % ROWS].bytes, len + 1);
        for (int changes = 1 + rand_r(&seed) % 3; changes > 0; changes--)
            bytes[(size_t)rand_r(&seed) % len] = likely[(size_t)rand_r(&seed) % (sizeof(likely) - 1)];
        if (!reads_alike(bytes, len, 1 + (size_t)rand_r(&seed) % 7))
            fail_msg("run %u: %.*s", run, (int)len, bytes);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(requests_are_read_in_pieces_of_any_length),
        cmocka_unit_test(a_head_has_limits),
        cmocka_unit_test(damaged_requests_are_read_alike_whole_and_in_pieces),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
