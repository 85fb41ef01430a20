/* slot.c implements slot.h. */
#include "base/slot.h"

/* Redis Cluster uses CRC-16/XMODEM. Its polynomial x^16 + x^12 + x^5 + 1 has so few terms that the remainder of a byte
 * is a short expression. The table halves the instructions, which every command of a sharded database pays twice. */
#define FOLDED(byte)    ((byte) ^ (byte) >> 4)
#define REMAINDER(byte) ((FOLDED(byte) << 12 ^ FOLDED(byte) << 5 ^ FOLDED(byte)) & 0xffffu)
#define TIMES_4(byte)   REMAINDER(byte), REMAINDER((byte) + 1), REMAINDER((byte) + 2), REMAINDER((byte) + 3)
#define TIMES_16(byte)  TIMES_4(byte), TIMES_4((byte) + 4), TIMES_4((byte) + 8), TIMES_4((byte) + 12)
#define TIMES_64(byte)  TIMES_16(byte), TIMES_16((byte) + 16), TIMES_16((byte) + 32), TIMES_16((byte) + 48)

static unsigned crc16(const uint8_t *bytes, size_t len)
{
    static const uint16_t remainders[] = {TIMES_64(0u), TIMES_64(64u), TIMES_64(128u), TIMES_64(192u)};
    uint16_t crc = 0;
    for (size_t i = 0; i < len; i++)
        crc = (uint16_t)(crc << 8 ^ remainders[crc >> 8 ^ bytes[i]]);
    return crc;
}

unsigned cake__slot_of(cake_slice_t key)
{
    const uint8_t *start = key.data;
    const uint8_t *open = key.len == 0 ? NULL : memchr(start, '{', key.len);
    const uint8_t *close = open == NULL ? NULL : memchr(open, '}', key.len - (size_t)(open - start));
    const bool has_tag = close != NULL && close > open + 1;
    return (has_tag ? crc16(open + 1, (size_t)(close - open - 1)) : crc16(start, key.len)) % CAKE__SLOTS;
}
