#include "resp/protocol/reply.h"

#include <math.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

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
