/* lzf.c decompresses LZF. Debian has liblzf only as a shared library, which statically linked programs cannot use.
 *
 *      000LLLLL                      The next L + 1 bytes are literal.
 *      LLLDDDDD DDDDDDDD             L + 2 bytes repeat the output from D + 1 bytes earlier.
 *      111DDDDD LLLLLLLL DDDDDDDD    L + 9 bytes repeat the output from D + 1 bytes earlier. */
#include "rdb/rdb.h"

bool cake__rdb_lzf_expand(cake_slice_t compressed, uint8_t *out, size_t len)
{
    cake__reader_t reader = cake__reader(compressed.data, compressed.len);
    size_t done = 0;
    while (cake__reader_left(&reader) > 0) {
        const size_t control = cake__get_u8(&reader), kind = control >> 5, low_bits = control & 0x1f;
        if (kind == 0) {
            const uint8_t *literal = cake__get_bytes(&reader, low_bits + 1);
            if (literal == NULL || low_bits + 1 > len - done)
                return false;
            memcpy(out + done, literal, low_bits + 1);
            done += low_bits + 1;
            continue;
        }
        const size_t count = kind + 2 + (kind == 7 ? cake__get_u8(&reader) : 0u);
        const size_t distance = (low_bits << 8 | cake__get_u8(&reader)) + 1;
        if (reader.err != 0 || distance > done || count > len - done)
            return false;
        /* The source may overlap the destination, so the copy has to go byte by byte. */
        for (const size_t end = done + count; done < end; done++)
            out[done] = out[done - distance];
    }
    return done == len;
}
