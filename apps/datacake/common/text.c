/* text.c: see text.h. */
#include "common/text.h"

#include "common/shape.h"

#include <assert.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <openssl/evp.h>

#define BASE64_BYTES_MAX (1u << 30) /* what OpenSSL counts in an int */

bool text_reserve(text_t *text, size_t more)
{
    if (text->failed)
        return false;
    if (more > SIZE_MAX / 4 - text->len || (text->max != 0 && text->len + more > text->max)) {
        text->failed = true;
        return false;
    }
    size_t needed = text->len + more + 1;
    if (needed <= text->size)
        return true;
    size_t size = text->size == 0 ? 256 : text->size;
    while (size < needed)
        size *= 2;
    char *data = realloc(text->data, size);
    if (data == NULL) {
        text->failed = true;
        return false;
    }
    text->data = data;
    text->size = size;
    return true;
}

void text_vprintf(text_t *text, const char *format, va_list list)
{
    va_list again;
    va_copy(again, list);
    int len = vsnprintf(NULL, 0, format, list);
    if (len < 0)
        text->failed = true;
    else if (text_reserve(text, (size_t)len)) {
        vsnprintf(text->data + text->len, (size_t)len + 1, format, again);
        text->len += (size_t)len;
    }
    va_end(again);
}

void text_printf(text_t *text, const char *format, ...)
{
    va_list list;
    va_start(list, format);
    text_vprintf(text, format, list);
    va_end(list);
}

static int dump_piece(const char *piece, size_t len, void *arg)
{
    text_t *text = arg;
    text_append(text, piece, len);
    return text->failed ? -1 : 0;
}

void text_json(text_t *text, const json_t *value)
{
    if (value == NULL || json_dump_callback(value, dump_piece, text, JSON_COMPACT | JSON_ENCODE_ANY) != 0)
        text->failed = true;
}

void text_clear(text_t *text)
{
    text->len = 0;
    text->failed = false;
}

void text_free(text_t *text)
{
    free(text->data);
    *text = TEXT_INIT(text->max);
}

void text_free_secret(text_t *text)
{
    if (text->data != NULL)
        explicit_bzero(text->data, text->size);
    text_free(text);
}

static int hex_digit(char c)
{
    if (c >= '0' && c <= '9')
        return c - '0';
    c = (char)(c | 0x20);
    return c >= 'a' && c <= 'f' ? c - 'a' + 10 : -1;
}

int percent_decode(const char *in, size_t len, void *out, size_t size, size_t *out_len)
{
    unsigned char *to = out;
    size_t used = 0;
    for (size_t i = 0; i < len; i++) {
        unsigned char byte = (unsigned char)in[i];
        if (in[i] == '%') {
            int high = i + 2 < len ? hex_digit(in[i + 1]) : -1;
            int low = i + 2 < len ? hex_digit(in[i + 2]) : -1;
            if (high < 0 || low < 0)
                return CAKE_EPARSE;
            byte = (unsigned char)(high << 4 | low);
            i += 2;
        }
        if (used == size)
            return CAKE_ETOOBIG;
        to[used++] = byte;
    }
    *out_len = used;
    return 0;
}

void percent_encode(text_t *out, const void *data, size_t len)
{
    const unsigned char *bytes = data;
    for (size_t i = 0; i < len; i++) {
        unsigned char c = bytes[i];
        bool plain = (c >= 'A' && c <= 'Z') || (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '-' ||
                     c == '.' || c == '_' || c == '~';
        if (plain)
            text_append(out, &c, 1);
        else
            text_printf(out, "%%%02X", c);
    }
}

void base64_encode(text_t *out, const void *data, size_t len)
{
    size_t digits = (len + 2) / 3 * 4;
    out->failed = out->failed || len > BASE64_BYTES_MAX;
    if (len == 0 || !text_reserve(out, digits))
        return;
    EVP_EncodeBlock((unsigned char *)out->data + out->len, data, (int)len); /* ends with a zero */
    out->len += digits;
}

int base64_decode(text_t *out, const char *in, size_t len)
{
    const char *end = len == 0 ? NULL : memchr(in, '=', len);
    size_t padding = end == NULL ? 0 : (size_t)(in + len - end), bytes = len / 4 * 3;
    if (len % 4 != 0 || padding > 2 || (padding == 2 && in[len - 1] != '='))
        return CAKE_EPARSE;
    if (len > BASE64_BYTES_MAX || !text_reserve(out, bytes))
        return CAKE_ETOOBIG;
    /* It would pass over spaces around the digits; then it gives fewer bytes. */
    if (len > 0 &&
        EVP_DecodeBlock((unsigned char *)out->data + out->len, (const unsigned char *)in, (int)len) != (int)bytes)
        return CAKE_EPARSE;
    out->len += bytes - padding;
    out->data[out->len] = 0;
    return 0;
}

json_t *bytes_to_json(const void *data, size_t len)
{
    json_t *string = json_stringn(len == 0 ? "" : data, len);
    if (string != NULL)
        return string;
    text_t encoded = TEXT_INIT(0);
    base64_encode(&encoded, data, len);
    json_t *object = NULL;
    if (!encoded.failed)
        object = json_pack("{s:s%}", "base64", len == 0 ? "" : encoded.data, encoded.len);
    text_free(&encoded);
    return object;
}

void text_json_bytes(text_t *text, cake_slice_t bytes)
{
    if (shape_plain(bytes.data, bytes.len) == bytes.len) {
        text_append(text, "\"", 1);
        text_append(text, bytes.data, bytes.len);
        text_append(text, "\"", 1);
        return;
    }
    json_t *value = json_stringn(bytes.data, bytes.len);
    if (value != NULL) {
        text_json(text, value);
    } else {
        text_add(text, "{\"base64\":\"");
        base64_encode(text, bytes.data, bytes.len);
        text_add(text, "\"}");
    }
    json_decref(value);
}

bool is_utf8(const void *data, size_t len)
{
    const unsigned char *bytes = data;
    size_t i = 0;
    while (i < len && bytes[i] < 0x80)
        i++;
    json_t *string = i == len ? NULL : json_stringn(data, len);
    bool is_valid = i == len || string != NULL;
    json_decref(string);
    return is_valid;
}

bool is_utf8_name(const void *data, size_t len)
{
    const unsigned char *bytes = data;
    for (size_t i = 0; i < len; i++)
        if (bytes[i] < 0x20 || bytes[i] == 0x7f || (bytes[i] == 0xc2 && i + 1 < len && bytes[i + 1] < 0xa0))
            return false;
    return is_utf8(data, len);
}

/* ---- numbers ----------------------------------------------------------------------------------------------------- */

static bool copy_number(const char *text, size_t len, char out[SCORE_TEXT_MAX])
{
    while (len > 0 && (text[len - 1] == '\n' || text[len - 1] == '\r'))
        len--;
    if (len == 0 || len >= SCORE_TEXT_MAX || text[0] == ' ' || memchr(text, 0, len) != NULL)
        return false;
    memcpy(out, text, len);
    out[len] = 0;
    return true;
}

bool read_integer(const char *text, size_t len, int64_t *out)
{
    char copy[SCORE_TEXT_MAX], *end;
    if (!copy_number(text, len, copy) || strchr("-0123456789", copy[0]) == NULL)
        return false;
    errno = 0;
    long long number = strtoll(copy, &end, 10);
    *out = number;
    return end != copy && *end == 0 && errno == 0;
}

bool read_score(const char *text, size_t len, double *out)
{
    char copy[SCORE_TEXT_MAX], *end;
    if (!copy_number(text, len, copy))
        return false;
    *out = strtod(copy, &end);
    return end != copy && *end == 0 && *out == *out;
}

const char *score_text(double score, char out[SCORE_TEXT_MAX])
{
    double read = 0;
    for (int digits = 15; digits <= 17 && (digits == 15 || read != score); digits++) {
        snprintf(out, SCORE_TEXT_MAX, "%.*g", digits, score);
        read = strtod(out, NULL);
    }
    return out;
}
