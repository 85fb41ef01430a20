/* crc64.c computes the CRC-64 with the Jones polynomial (0x95ac9329ac4bc9b5 when reflected), eight bytes at a time.
 *
 * tables[k][b] is the checksum of the byte b followed by k zero bytes. A CRC is linear, so that entry is the XOR of the
 * entries for the single bits of b. The macros expand those eight entries, from bit 7 down, into a table of 256. */
#include "rdb/rdb.h"

#define BIT_0(sum, bit)      (sum), (sum) ^ (bit)
#define BIT_1(sum, bit, ...) BIT_0(sum, __VA_ARGS__), BIT_0((sum) ^ (bit), __VA_ARGS__)
#define BIT_2(sum, bit, ...) BIT_1(sum, __VA_ARGS__), BIT_1((sum) ^ (bit), __VA_ARGS__)
#define BIT_3(sum, bit, ...) BIT_2(sum, __VA_ARGS__), BIT_2((sum) ^ (bit), __VA_ARGS__)
#define BIT_4(sum, bit, ...) BIT_3(sum, __VA_ARGS__), BIT_3((sum) ^ (bit), __VA_ARGS__)
#define BIT_5(sum, bit, ...) BIT_4(sum, __VA_ARGS__), BIT_4((sum) ^ (bit), __VA_ARGS__)
#define BIT_6(sum, bit, ...) BIT_5(sum, __VA_ARGS__), BIT_5((sum) ^ (bit), __VA_ARGS__)
#define BIT_7(sum, bit, ...) BIT_6(sum, __VA_ARGS__), BIT_6((sum) ^ (bit), __VA_ARGS__)

static const uint64_t tables[8][256] = {
    {BIT_7(0, 0x95ac9329ac4bc9b5u, 0xdf7adabd7a6e2d6fu, 0xfa11fe77117cdf02u, 0x7d08ff3b88be6f81u, 0xab28ecb46814fe75u,
           0xc038e5739841b68fu, 0xf5b0e190606b12f2u, 0x7ad870c830358979u)},
    {BIT_7(0, 0xa8c0ab4db4510d09u, 0xc1ccc68f76634f31u, 0xf54af06e177a6e2du, 0xef09eb1ea7f6fea3u, 0xe22866a6ffb0b6e4u,
           0x711433537fd85b72u, 0x388a19a9bfec2db9u, 0x89e99ffd73bddf69u)},
    {BIT_7(0, 0xd1585cd715952601u, 0xfd00bd4226815ab5u, 0xeb2ccd88bf0b64efu, 0xe03af5edf3ce7bc2u, 0x701d7af6f9e73de1u,
           0xada22e52d0b85745u, 0xc37d8400c417e217u, 0xf4125129ce4038beu)},
    {BIT_7(0, 0x7a092894e7201c5fu, 0xa8a80763dfdbc79au, 0x545403b1efede3cdu, 0xbf8692f15bbd3853u, 0xca6fda510195559cu,
           0x6537ed2880caaaceu, 0x329bf69440655567u, 0x8ce168638c796306u)},
    {BIT_7(0, 0x4670b431c63cb183u, 0xb694c9314f559174u, 0x5b4a6498a7aac8bau, 0x2da5324c53d5645du, 0x837e0a0f85a17b9bu,
           0xd413962e6e9b7478u, 0x6a09cb17374dba3cu, 0x3504e58b9ba6dd1eu)},
    {BIT_7(0, 0x1a8272c5cdd36e8fu, 0x98edaa4b4aa27ef2u, 0x4c76d525a5513f79u, 0xb397f9bb7ee35609u, 0xcc676ff4133a62b1u,
           0xf39f24d3a5d6f8edu, 0xec6301407ea0b5c3u, 0xe39d1389931b9354u)},
    {BIT_7(0, 0x71ce89c4c98dc9aau, 0x38e744e264c6e4d5u, 0x89df31589e28bbdfu, 0xd1430b85e35f945au, 0x68a185c2f1afca2du,
           0xa1fc51c8d49c2ca3u, 0xc552bbcdc605dfe4u, 0x62a95de6e302eff2u)},
    {BIT_7(0, 0x3154aef3718177f9u, 0x8d06c450148b7249u, 0xd32ff101a60e7091u, 0xfc3b6ba97f4cf1fdu, 0xebb126fd13edb14bu,
           0xe074005725bd1110u, 0x703a002b92de8888u, 0x381d0015c96f4444u)},
};

uint64_t cake__rdb_crc64(uint64_t crc, const void *data, size_t len)
{
    const uint8_t *bytes = data;
    for (; len >= 8; bytes += 8, len -= 8) {
        crc ^= cake__load_le(bytes, 8);
        crc = tables[7][crc & 0xff] ^ tables[6][crc >> 8 & 0xff] ^ tables[5][crc >> 16 & 0xff] ^
              tables[4][crc >> 24 & 0xff] ^ tables[3][crc >> 32 & 0xff] ^ tables[2][crc >> 40 & 0xff] ^
              tables[1][crc >> 48 & 0xff] ^ tables[0][crc >> 56];
    }
    for (size_t i = 0; i < len; i++)
        crc = tables[0][(crc ^ bytes[i]) & 0xff] ^ crc >> 8;
    return crc;
}
