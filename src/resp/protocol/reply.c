#include "resp/protocol/reply.h"

#include "base/number.h"

#include <math.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

static void put(const cake__reply_t *reply, const char *text, size_t len)
{
    cake__put_bytes(reply->out, text, len);
}

static uint8_t *end_line(uint8_t *at)
{
    at[0] = '\r';
    at[1] = '\n';
    return at + 2;
}

/* Writes a line with a type and a number. Returns space for this many further bytes, or NULL after an error. */
static inline uint8_t *put_header(const cake__reply_t *reply, char kind, int64_t number, size_t more)
{
    const size_t short_len = number < 0 || number > 999 ? 0 : 1u + (number > 9) + (number > 99);
    char digits[CAKE__INTEGER_TEXT];
    const size_t len = short_len != 0 ? short_len : cake__number_text(number, digits);
    uint8_t *at = cake__buf_extend(reply->out, 1 + len + 2 + more);
    if (at == NULL)
        return NULL;
    at[0] = (uint8_t)kind;
    if (short_len == 0)
        memcpy(at + 1, digits, len);
    for (unsigned left = (unsigned)number, i = (unsigned)short_len; i > 0; left /= 10)
        at[i--] = (uint8_t)('0' + left % 10);
    return end_line(at + 1 + len);
}

static void put_number(const cake__reply_t *reply, char kind, int64_t number)
{
    (void)put_header(reply, kind, number, 0);
}

void cake__reply_ok(const cake__reply_t *reply)
{
    put(reply, "+OK\r\n", 5);
}

void cake__reply_status(const cake__reply_t *reply, const char *text)
{
    const cake_slice_t line = cake__slice_str(text);
    uint8_t *at = cake__buf_extend(reply->out, 1 + line.len + 2);
    if (at == NULL)
        return;
    at[0] = '+';
    memcpy(at + 1, line.data, line.len);
    (void)end_line(at + 1 + line.len);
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
    uint8_t *at = put_header(reply, '$', (int64_t)text.len, text.len + 2);
    if (at == NULL)
        return;
    if (text.len > 0)
        cake__copy(at, text.data, text.len);
    (void)end_line(at + text.len);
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

void cake__reply_field(const cake__reply_t *reply, const char *name, int64_t number)
{
    cake__reply_text(reply, name);
    cake__reply_integer(reply, number);
}

void cake__reply_digits(const cake__reply_t *reply, uint64_t number)
{
    char text[24];
    snprintf(text, sizeof text, "%llu", (unsigned long long)number);
    cake__reply_text(reply, text);
}

void cake__reply_flags(const cake__reply_t *reply, const char *const *flags, size_t count)
{
    size_t present = 0;
    for (size_t i = 0; i < count; i++)
        present += flags[i] != NULL;
    cake__reply_set(reply, present);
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

static void end_buffer(const cake__reply_t *reply, cake__buf_t *text)
{
    put(reply, (const char *)text->data, text->len);
    put(reply, "\r\n", 2);
    reply->out->err = reply->out->err != 0 ? reply->out->err : text->err;
    cake__buf_free(text);
}

void cake__reply_buffer(const cake__reply_t *reply, cake__buf_t *text)
{
    put_number(reply, '$', (int64_t)text->len);
    end_buffer(reply, text);
}

void cake__reply_verbatim(const cake__reply_t *reply, cake__buf_t *text)
{
    size_t kind_len = reply->version < 3 ? 0 : 4;
    put_number(reply, reply->version < 3 ? '$' : '=', (int64_t)(kind_len + text->len));
    put(reply, "txt:", kind_len);
    end_buffer(reply, text);
}

size_t cake__double_text(double number, char *buffer)
{
    int precision = 1;
    if (isinf(number))
        return (size_t)snprintf(buffer, 40, "%s", number > 0 ? "inf" : "-inf");
    if (fabs(number) < 1e17 && number == (double)(int64_t)number) {
        const size_t len = cake__number_text((int64_t)number, buffer);
        buffer[len] = '\0';
        return len;
    }
    do
        snprintf(buffer, 40, "%.*g", precision, number);
    while (precision++ < 17 && strtod(buffer, NULL) != number);
    return strlen(buffer);
}

void cake__reply_double(const cake__reply_t *reply, double number)
{
    char buffer[40];
    size_t len = cake__double_text(number, buffer);
    if (reply->version < 3) {
        cake__reply_bulk(reply, cake__slice(buffer, len));
        return;
    }
    put(reply, ",", 1);
    put(reply, buffer, len);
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
