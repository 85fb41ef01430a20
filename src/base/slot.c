/* slot.c implements slot.h. */
#include "base/slot.h"

/* Redis Cluster uses CRC-16/XMODEM. Its polynomial x^16 + x^12 + x^5 + 1 has so few terms that a byte needs no
 * table. */
static unsigned crc16(const uint8_t *bytes, size_t len)
{
    unsigned crc = 0;
    for (size_t i = 0; i < len; i++) {
        unsigned top = (crc >> 8 ^ bytes[i]) & 0xff;
        top ^= top >> 4;
        crc = crc << 8 ^ top << 12 ^ top << 5 ^ top;
    }
    return crc & 0xffff;
}

unsigned cake__slot_of(cake_slice_t key)
{
    const uint8_t *start = key.data;
    const uint8_t *open = key.len == 0 ? NULL : memchr(start, '{', key.len);
    const uint8_t *close = open == NULL ? NULL : memchr(open, '}', key.len - (size_t)(open - start));
    const bool has_tag = close != NULL && close > open + 1;
    return (has_tag ? crc16(open + 1, (size_t)(close - open - 1)) : crc16(start, key.len)) % CAKE__SLOTS;
}
