/* parser_test.h: what the parser makes of some bytes, as a text. For its test and its fuzz target. */
#ifndef DATACAKE_APP_HTTPD_PARSER_TEST_H
#define DATACAKE_APP_HTTPD_PARSER_TEST_H

#include "httpd/parser.h"

#include <stdlib.h>

static inline void tell_request(text_t *out, const parser_t *parser, const text_t *body)
{
    const char *head = parser->head.data;
    text_printf(out, "%s %s", head, head + parser->target_at);
    for (size_t i = 0; i < parser->header_count; i++) {
        const char *name = head + parser->headers[i].at;
        text_printf(out, " %s=%s", name, name + parser->headers[i].name_len + 1);
    }
    text_add(out, " [");
    text_append(out, body->data, body->len);
    text_add(out, parser->keeps_alive ? "];" : "].");
}

/* "PUT /a Host=h [body];" for each whole request, up to one after which the connection ends, which has a full stop; or
 * up to a refusal, which is its status. */
static inline text_t tell_requests(const char *bytes, size_t len, size_t piece_len)
{
    text_t out = TEXT_INIT(0), body = TEXT_INIT(0), copy = TEXT_INIT(0);
    parser_t parser = {0};
    parser_begin(&parser);
    text_add(&out, "");
    text_append(&copy, bytes, len);
    for (char *at = copy.data, *end = at + copy.len; at < end && parser.stage < PARSER_WHOLE;) {
        size_t left = (size_t)(end - at) < piece_len ? (size_t)(end - at) : piece_len;
        cake_slice_t piece = parser_feed(&parser, &at, &left);
        text_append(&body, piece.data, piece.len);
        if (parser.stage == PARSER_WHOLE)
            tell_request(&out, &parser, &body);
        if (parser.stage == PARSER_WHOLE && parser.keeps_alive) {
            text_clear(&body);
            parser_begin(&parser);
        }
    }
    if (parser.stage == PARSER_REFUSED)
        text_printf(&out, "%u", parser.status);
    parser_free(&parser);
    text_free(&copy);
    text_free(&body);
    return out;
}

static inline bool reads_alike(const char *bytes, size_t len, size_t piece_len)
{
    text_t whole = tell_requests(bytes, len, SIZE_MAX), in_pieces = tell_requests(bytes, len, piece_len);
    bool is_alike = whole.len == in_pieces.len && memcmp(whole.data, in_pieces.data, whole.len) == 0;
    text_free(&whole);
    text_free(&in_pieces);
    return is_alike;
}

#endif
