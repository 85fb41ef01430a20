/* text.h: bytes that grow up to a limit, and the encodings that keys and values take in URLs and JSON. */
#ifndef DATACAKE_APP_TEXT_H
#define DATACAKE_APP_TEXT_H

#include <stdarg.h>
#include <string.h>

#include <datacake/base.h>
#include <jansson.h>

/* data is NULL or ends with a zero, which len does not count. An append that fails sets `failed`, and leaves the bytes
 * before it as they are, so several appends need only one check, at the end. */
typedef struct text {
    char *data;
    size_t len, size;
    size_t max; /* bytes; 0: no limit */
    bool failed;
} text_t;

#define TEXT_INIT(max_bytes) ((text_t){.max = (max_bytes)})

bool text_reserve(text_t *text, size_t more); /* room for so many more bytes; false: it has failed */

static inline void text_append(text_t *text, const void *data, size_t len)
{
    bool has_room = len < text->size - text->len && text->max == 0 && !text->failed;
    if (!has_room && !text_reserve(text, len))
        return;
    if (len > 0)
        memcpy(text->data + text->len, data, len);
    text->len += len;
    text->data[text->len] = 0;
}

static inline void text_add(text_t *text, const char *string)
{
    text_append(text, string, strlen(string));
}

void text_printf(text_t *text, const char *format, ...) __attribute__((format(printf, 2, 3)));
void text_vprintf(text_t *text, const char *format, va_list list) __attribute__((format(printf, 2, 0)));
void text_json(text_t *text, const json_t *value); /* on one line, without the newline */
void text_clear(text_t *text);                     /* keeps its memory */
void text_free(text_t *text);
void text_free_secret(text_t *text); /* This function first overwrites the memory. */

/* "%41b" -> "Ab". CAKE_EPARSE: a stray %; CAKE_ETOOBIG: more than size bytes. */
int percent_decode(const char *in, size_t len, void *out, size_t size, size_t *out_len);
void percent_encode(text_t *out, const void *data, size_t len); /* all but A-Z a-z 0-9 - . _ ~ */

void base64_encode(text_t *out, const void *data, size_t len);
int base64_decode(text_t *out, const char *in, size_t len); /* CAKE_EPARSE; padding is required */

/* A JSON string when the bytes are UTF-8, {"base64": "..."} otherwise. NULL: out of memory. */
json_t *bytes_to_json(const void *data, size_t len);
void text_json_bytes(text_t *text, cake_slice_t bytes); /* the same, as text */

/* The text is a whole number of 64 bits; a score may have a point or exponent, or be inf. A line's end may follow. */
bool read_integer(const char *text, size_t len, int64_t *out);
bool read_score(const char *text, size_t len, double *out);
/* Writes up to 20 digits in front of `end`, and returns the first. Without snprintf, which is slow. */
static inline char *digits_before(char *end, uint64_t number)
{
    do
        *--end = (char)('0' + number % 10);
    while ((number /= 10) != 0);
    return end;
}

/* As short as it can be read back. */
#define SCORE_TEXT_MAX 32u
const char *score_text(double score, char out[SCORE_TEXT_MAX]);

bool is_utf8(const void *data, size_t len);
bool is_utf8_name(const void *data, size_t len); /* UTF-8 without control characters */

#endif
