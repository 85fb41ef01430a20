/* lzf.c decompresses LZF. Debian has liblzf only as a shared library, which statically linked programs cannot use.
 *
 *      000LLLLL                      The next L + 1 bytes are literal.
 *      LLLDDDDD DDDDDDDD             L + 2 bytes repeat the output from D + 1 bytes earlier.
 *      111DDDDD LLLLLLLL DDDDDDDD    L + 9 bytes repeat the output from D + 1 bytes earlier. */
#include "rdb/lzf.h"

#define RUN_MAX 264u /* One LZF instruction produces at most this many bytes. */

void cake__rdb_source_open(cake__rdb_source_t *source, cake__rdb_stored_t string)
{
    const cake__reader_t bytes = cake__reader(string.bytes.data, string.bytes.len);
    const cake__reader_t empty = cake__reader(source->window, 0);
    source->ready = string.is_compressed ? empty : bytes;
    source->compressed = string.is_compressed ? bytes : empty;
    source->unexpanded = string.is_compressed ? string.len : 0;
    source->is_compressed = string.is_compressed;
}

/* Runs one instruction, whose output follows the `done` bytes of the window. Returns the length of that output, or 0 if
 * the instruction is invalid. */
static size_t expand_run(cake__reader_t *compressed, uint8_t *window, size_t done)
{
    const size_t control = cake__get_u8(compressed), kind = control >> 5, low_bits = control & 0x1f;
    const size_t count = kind == 0 ? low_bits + 1 : kind + 2 + (kind == 7 ? cake__get_u8(compressed) : 0u);
    const size_t distance = kind == 0 ? 0 : (low_bits << 8 | cake__get_u8(compressed)) + 1;
    if (compressed->err != 0 || distance > done)
        return 0;
    const uint8_t *from = kind == 0 ? cake__get_bytes(compressed, count) : window + done - distance;
    if (from == NULL)
        return 0;
    /* The source may overlap the destination, so the copy has to go byte by byte. */
    for (size_t i = 0; i < count; i++)
        window[done + i] = from[i];
    return count;
}

void cake__rdb_source_fill(cake__rdb_source_t *source, size_t len)
{
    cake__reader_t *ready = &source->ready;
    CAKE_ASSERT(len <= CAKE__RDB_LZF_HISTORY);
    while (source->unexpanded > 0 && cake__reader_left(ready) < len && !cake__rdb_source_has_failed(source)) {
        size_t done = (size_t)(ready->end - source->window);
        if (done > sizeof source->window - RUN_MAX) {
            const size_t discarded = done - CAKE__RDB_LZF_HISTORY;
            memmove(source->window, source->window + discarded, CAKE__RDB_LZF_HISTORY);
            ready->at -= discarded;
            ready->end -= discarded;
            done -= discarded;
        }
        const size_t count = expand_run(&source->compressed, source->window, done);
        if (count == 0 || count > source->unexpanded ||
            (count == source->unexpanded && cake__reader_left(&source->compressed) > 0)) {
            source->compressed.err = CAKE_EPARSE;
            return;
        }
        ready->end += count;
        source->unexpanded -= count;
    }
}

cake_slice_t cake__rdb_source_take(cake__rdb_source_t *source, uint64_t len, cake__buf_t *storage)
{
    if (len > cake__rdb_source_left(source))
        source->ready.err = CAKE_EPARSE;
    if (len == 0 || cake__rdb_source_has_failed(source))
        return cake__slice("", 0);
    if (!source->is_compressed)
        return cake__slice(cake__get_bytes(&source->ready, len), len);
    uint8_t *out = storage == NULL ? NULL : cake__buf_extend(storage, len);
    for (uint64_t done = 0, piece; done < len; done += piece) {
        piece = cake__min_u64(len - done, CAKE__RDB_LZF_HISTORY);
        if (cake__reader_left(&source->ready) < piece)
            cake__rdb_source_fill(source, piece);
        const uint8_t *bytes = cake__get_bytes(&source->ready, piece);
        if (bytes == NULL || (storage != NULL && out == NULL))
            return cake__slice("", 0);
        if (out != NULL)
            memcpy(out + done, bytes, piece);
    }
    return cake__slice(out, len);
}
