#include "rdb/input.h"

#include <stdarg.h>
#include <stdio.h>

#include "base/number.h"

#define READ_BYTES    (64u << 10)
#define EXPANSION_MAX 88u        /* Three bytes of LZF expand to at most 264 bytes. */
#define EXPANDED_MAX  (1u << 30) /* Redis limits a listpack to this size, and a string to half of it by default. */

void cake__rdb_input_init(cake__rdb_input_t *input, cake_slice_t bytes, const cake_alloc_t *alloc)
{
    const cake__reader_t all = cake__reader(bytes.data, bytes.len);
    *input = (cake__rdb_input_t){.alloc = alloc, .start = all.at, .at = all.at, .end = all.end};
    input->window = input->stored = input->name = input->value = (cake__buf_t){.alloc = alloc};
}

void cake__rdb_input_free(cake__rdb_input_t *input)
{
    cake__buf_free(&input->window);
    cake__buf_free(&input->stored);
    cake__buf_free(&input->name);
    cake__buf_free(&input->value);
}

void cake__rdb_fail(cake__rdb_input_t *input, int err, const char *format, ...)
{
    if (input->err != 0)
        return;
    va_list args;
    va_start(args, format);
    (void)vsnprintf(input->problem, sizeof input->problem, format, args);
    va_end(args);
    input->err = err;
}

void cake__rdb_check(cake__rdb_input_t *input, int err)
{
    if (err != 0)
        cake__rdb_fail(input, err, "%s", cake_strerror(err));
}

void cake__rdb_malformed(cake__rdb_input_t *input, const char *part)
{
    cake__rdb_fail(input, CAKE_EPARSE, "%s is malformed; check the file with redis-check-rdb, or save it again", part);
}

uint64_t cake__rdb_input_crc(const cake__rdb_input_t *input)
{
    return cake__rdb_crc64(input->crc, input->start, (size_t)(input->at - input->start));
}

/* Discards the bytes that are no longer needed, and makes room for one read. */
static void slide_window(cake__rdb_input_t *input)
{
    cake__buf_t *window = &input->window;
    const uint8_t *kept = input->mark != NULL ? input->mark : input->at;
    const size_t discarded = (size_t)(kept - input->start), parsed = (size_t)(input->at - kept);
    input->crc = cake__rdb_crc64(input->crc, input->start, discarded);
    input->discarded += discarded;
    window->len -= discarded;
    if (discarded > 0)
        memmove(window->data, kept, window->len);
    if (!cake__buf_reserve(window, READ_BYTES))
        cake__rdb_check(input, window->err);
    const cake__reader_t all = cake__reader(window->data, window->len);
    input->start = all.at;
    input->at = all.at + parsed;
    input->end = all.end;
    input->mark = input->mark != NULL ? all.at : NULL;
}

/* Appends at least one byte to the window, or fails. */
static void refill_window(cake__rdb_input_t *input)
{
    size_t len = 0;
    if (input->mark != NULL && (size_t)(input->at - input->mark) > input->mark_limit) {
        cake__rdb_check(input, CAKE_ETOOBIG);
    } else if (input->read != NULL) {
        slide_window(input);
        if (input->err == 0)
            cake__rdb_check(input, input->read(input->arg, input->window.data + input->window.len, READ_BYTES, &len));
    }
    if (input->err == 0 && len > 0) {
        input->window.len += len;
        input->end += len;
    } else {
        cake__rdb_fail(input, CAKE_EPARSE, "the data is truncated; copy or save the file again");
    }
}

const uint8_t *cake__rdb_get_bytes(cake__rdb_input_t *input, size_t len)
{
    while (input->err == 0 && (size_t)(input->end - input->at) < len)
        refill_window(input);
    if (input->err != 0)
        return NULL;
    input->at += len;
    return input->at - len;
}

uint64_t cake__rdb_get_le(cake__rdb_input_t *input, size_t size)
{
    const uint8_t *bytes = cake__rdb_get_bytes(input, size);
    return bytes == NULL ? 0 : cake__load_le(bytes, size);
}

uint64_t cake__rdb_get_be(cake__rdb_input_t *input, size_t size)
{
    const uint8_t *bytes = cake__rdb_get_bytes(input, size);
    return bytes == NULL ? 0 : cake__load_be(bytes, size);
}

static uint64_t finish_length(cake__rdb_input_t *input, uint64_t first)
{
    if (first < CAKE__RDB_LENGTH_14)
        return first;
    if (first < CAKE__RDB_LENGTH_32)
        return (first - CAKE__RDB_LENGTH_14) << 8 | cake__rdb_get_le(input, 1);
    if (first > CAKE__RDB_LENGTH_64)
        cake__rdb_malformed(input, "a length");
    return cake__rdb_get_be(input, first == CAKE__RDB_LENGTH_32 ? 4 : 8);
}

uint64_t cake__rdb_get_length(cake__rdb_input_t *input)
{
    return finish_length(input, cake__rdb_get_le(input, 1));
}

void cake__rdb_skip_lengths(cake__rdb_input_t *input, unsigned count)
{
    for (unsigned i = 0; i < count; i++)
        (void)cake__rdb_get_length(input);
}

/* The storage grows only as bytes arrive, so a forged length cannot cause a large allocation. */
static cake_slice_t get_raw_string(cake__rdb_input_t *input, uint64_t len, cake__buf_t *storage)
{
    if (input->read == NULL)
        return cake__slice(cake__rdb_get_bytes(input, len), len);
    cake__buf_clear(storage);
    while (len > 0 && input->err == 0) {
        if (input->at == input->end)
            refill_window(input);
        const size_t piece = cake__min_u64(len, (size_t)(input->end - input->at));
        if (!input->is_skipping)
            cake__put_bytes(storage, input->at, piece);
        cake__rdb_check(input, storage->err);
        input->at += piece;
        len -= piece;
    }
    return cake__buf_slice(storage);
}

static cake_slice_t get_integer_string(cake__rdb_input_t *input, unsigned size, cake__buf_t *storage)
{
    char text[CAKE__INTEGER_TEXT];
    const int64_t number = cake__rdb_signed(cake__rdb_get_le(input, size), 8 * size);
    cake__buf_clear(storage);
    if (!input->is_skipping)
        cake__put_bytes(storage, text, cake__number_text(number, text));
    return cake__buf_slice(storage);
}

/* An uncompressed string may be placed in `storage`. */
static cake__rdb_stored_t get_stored_string(cake__rdb_input_t *input, cake__buf_t *storage)
{
    const uint64_t first = cake__rdb_get_le(input, 1);
    cake__rdb_stored_t string = {.is_compressed = first == CAKE__RDB_LZF};
    if (string.is_compressed) {
        const uint64_t compressed_len = cake__rdb_get_length(input);
        string.len = cake__rdb_get_length(input);
        string.bytes = get_raw_string(input, compressed_len, &input->stored);
        if (!input->is_skipping &&
            (string.len == 0 || string.len > EXPANDED_MAX || string.len > string.bytes.len * EXPANSION_MAX))
            cake__rdb_malformed(input, "a compressed string");
        if (input->err == 0 && input->may_expand != NULL && !input->may_expand(input->arg, string.len))
            cake__rdb_check(input, CAKE_ECANCELED);
    } else {
        const bool is_integer = first >= CAKE__RDB_INT_8 && first <= CAKE__RDB_INT_32;
        string.bytes = is_integer ? get_integer_string(input, 1u << (first - CAKE__RDB_INT_8), storage)
                                  : get_raw_string(input, finish_length(input, first), storage);
        string.len = string.bytes.len;
    }
    cake__rdb_check(input, storage->err);
    return input->err != 0 || input->is_skipping || string.len == 0 ? (cake__rdb_stored_t){{"", 0}} : string;
}

cake__rdb_stored_t cake__rdb_get_stored(cake__rdb_input_t *input)
{
    return get_stored_string(input, &input->stored);
}

cake_slice_t cake__rdb_take_string(cake__rdb_input_t *input, cake__rdb_source_t *source, uint64_t len,
                                   cake__buf_t *storage)
{
    const bool is_kept = storage != NULL && (!input->is_measuring || len <= CAKE__RDB_SHORT_MAX);
    const cake_slice_t string = cake__rdb_source_take(source, len, is_kept ? storage : NULL);
    cake__rdb_check(input, is_kept ? storage->err : 0);
    if (source->compressed.err != 0)
        cake__rdb_malformed(input, "a compressed string");
    return input->err != 0 ? cake__slice("", 0) : string;
}

cake_slice_t cake__rdb_get_string(cake__rdb_input_t *input, cake__buf_t *storage)
{
    const cake__rdb_stored_t string = get_stored_string(input, storage);
    if (!string.is_compressed)
        return string.bytes;
    cake__rdb_source_t source;
    cake__rdb_source_open(&source, string);
    cake__buf_clear(storage);
    return cake__rdb_take_string(input, &source, string.len, storage);
}
