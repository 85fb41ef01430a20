#include "resp/protocol/reply.h"

#include <math.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#define KEPT_BYTES (64u << 10)

static void put(const cake__reply_t *reply, const char *text, size_t len)
{
    cake__put_bytes(reply->out, text, len);
}

/* A kind, a number, and the end of the line. */
static void put_number(const cake__reply_t *reply, char kind, int64_t number)
{
    char line[24], *at = line + sizeof line;
    uint64_t left = number < 0 ? 0 - (uint64_t)number : (uint64_t)number;
    *--at = '\n';
    *--at = '\r';
    do
        *--at = (char)('0' + left % 10);
    while ((left /= 10) != 0);
    if (number < 0)
        *--at = '-';
    *--at = kind;
    put(reply, at, (size_t)(line + sizeof line - at));
}

void cake__reply_ok(const cake__reply_t *reply)
{
    put(reply, "+OK\r\n", 5);
}

void cake__reply_status(const cake__reply_t *reply, const char *text)
{
    put(reply, "+", 1);
    put(reply, text, strlen(text));
    put(reply, "\r\n", 2);
}

void cake__reply_error(const cake__reply_t *reply, const char *format, ...)
{
    char text[512];
    va_list args;
    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    for (char *at = text; *at != '\0'; at++)
        *at = *at == '\r' || *at == '\n' ? ' ' : *at;
    put(reply, "-", 1);
    put(reply, text, strlen(text));
    put(reply, "\r\n", 2);
}

void cake__reply_integer(const cake__reply_t *reply, int64_t number)
{
    put_number(reply, ':', number);
}

void cake__reply_bulk(const cake__reply_t *reply, cake_slice_t text)
{
    put_number(reply, '$', (int64_t)text.len);
    cake__put_bytes(reply->out, text.data, text.len);
    put(reply, "\r\n", 2);
}

void cake__reply_text(const cake__reply_t *reply, const char *text)
{
    cake__reply_bulk(reply, cake__slice_str(text));
}

void cake__reply_pair(const cake__reply_t *reply, const char *name, const char *value)
{
    cake__reply_text(reply, name);
    cake__reply_text(reply, value);
}

void cake__reply_digits(const cake__reply_t *reply, uint64_t number)
{
    char text[24];
    snprintf(text, sizeof text, "%llu", (unsigned long long)number);
    cake__reply_text(reply, text);
}

void cake__reply_flags(const cake__reply_t *reply, const char *const *flags, size_t count)
{
    size_t told = 0;
    for (size_t i = 0; i < count; i++)
        told += flags[i] != NULL;
    cake__reply_set(reply, told);
    for (size_t i = 0; i < count; i++)
        if (flags[i] != NULL)
            cake__reply_status(reply, flags[i]);
}

void cake__put_text(cake__buf_t *text, const char *format, ...)
{
    va_list args, again;
    va_start(args, format);
    va_copy(again, args);
    size_t len = (size_t)vsnprintf(NULL, 0, format, args);
    if (cake__buf_reserve(text, len + 1))
        text->len += (size_t)vsnprintf((char *)text->data + text->len, len + 1, format, again);
    va_end(again);
    va_end(args);
}

static void end_made(const cake__reply_t *reply, cake__buf_t *text)
{
    put(reply, (const char *)text->data, text->len);
    put(reply, "\r\n", 2);
    reply->out->err = reply->out->err != 0 ? reply->out->err : text->err;
    cake__buf_free(text);
}

void cake__reply_made(const cake__reply_t *reply, cake__buf_t *text)
{
    put_number(reply, '$', (int64_t)text->len);
    end_made(reply, text);
}

void cake__reply_verbatim(const cake__reply_t *reply, cake__buf_t *text)
{
    size_t kind_len = reply->version < 3 ? 0 : 4;
    put_number(reply, reply->version < 3 ? '$' : '=', (int64_t)(kind_len + text->len));
    put(reply, "txt:", kind_len);
    end_made(reply, text);
}

size_t cake__double_text(double number, char *room)
{
    int precision = 1;
    if (isinf(number))
        return (size_t)snprintf(room, 40, "%s", number > 0 ? "inf" : "-inf");
    if (fabs(number) < 1e17 && number == (double)(int64_t)number)
        return (size_t)snprintf(room, 40, "%lld", (long long)number);
    do
        snprintf(room, 40, "%.*g", precision, number);
    while (precision++ < 17 && strtod(room, NULL) != number);
    return strlen(room);
}

void cake__reply_double(const cake__reply_t *reply, double number)
{
    char room[40];
    size_t len = cake__double_text(number, room);
    if (reply->version < 3) {
        cake__reply_bulk(reply, cake__slice(room, len));
        return;
    }
    put(reply, ",", 1);
    put(reply, room, len);
    put(reply, "\r\n", 2);
}

void cake__reply_null(const cake__reply_t *reply)
{
    put(reply, reply->version < 3 ? "$-1\r\n" : "_\r\n", reply->version < 3 ? 5 : 3);
}

void cake__reply_null_array(const cake__reply_t *reply)
{
    put(reply, reply->version < 3 ? "*-1\r\n" : "_\r\n", reply->version < 3 ? 5 : 3);
}

void cake__reply_array(const cake__reply_t *reply, size_t count)
{
    put_number(reply, '*', (int64_t)count);
}

void cake__reply_map(const cake__reply_t *reply, size_t count)
{
    put_number(reply, reply->version < 3 ? '*' : '%', (int64_t)(reply->version < 3 ? 2 * count : count));
}

void cake__reply_set(const cake__reply_t *reply, size_t count)
{
    put_number(reply, reply->version < 3 ? '*' : '~', (int64_t)count);
}

void cake__reply_push(const cake__reply_t *reply, size_t count)
{
    put_number(reply, reply->version < 3 ? '*' : '>', (int64_t)count);
}

void cake__buf_reuse(cake__buf_t *buf)
{
    if (buf->capacity > KEPT_BYTES)
        cake__buf_free(buf);
    cake__buf_clear(buf);
}
