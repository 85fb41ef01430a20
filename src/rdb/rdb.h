/* rdb: the snapshot format of Redis and Valkey. The layer does no I/O of its own.
 *
 *   reader.c   the records of a file         writer.c   the records of a file
 *   dump.c     the payload of RESTORE        encode.h   a value from its elements, and the payload of DUMP
 *   decode.h   the elements of a value       packed.h   listpacks, ziplists and intsets
 *   input.h    lengths, strings and errors   crc64.c    the checksum          lzf.h   compressed strings
 *
 *      file:      "REDIS0010" or "VALKEY080" | record... | OP_END | CRC-64
 *      key:       [OP_EXPIRY_MS time] | u8 encoding | key | value
 *      payload:   u8 encoding | value | u16 version | CRC-64
 *
 * Fixed-size numbers are little-endian unless a comment says otherwise. */
#ifndef CAKE_RDB_RDB_H
#define CAKE_RDB_RDB_H

#include <datacake/rdb.h>

#include "base/bytes.h"

#define CAKE__RDB_MAGIC_BYTES 9u

/* Redis and Valkey have numbered their versions, encodings and opcodes independently since version 11. */
enum cake__rdb_version {
    CAKE__RDB_VERSION_CHECKSUM = 5, /* Older files end without a checksum. */
    CAKE__RDB_VERSION_REDIS_7_0 = 10,
    CAKE__RDB_VERSION_REDIS_7_4 = 12,
    CAKE__RDB_VERSION_REDIS_MAX = 15,
    CAKE__RDB_VERSION_VALKEY_9 = 80,
    CAKE__RDB_VERSION_VALKEY_MAX = 81,
};

enum cake__rdb_encoding {
    CAKE__RDB_AS_STRING = 0,
    CAKE__RDB_AS_LIST = 1,
    CAKE__RDB_AS_SET = 2,
    CAKE__RDB_AS_ZSET_TEXT = 3,
    CAKE__RDB_AS_HASH = 4,
    CAKE__RDB_AS_ZSET = 5,
    CAKE__RDB_AS_MODULE_1 = 6,
    CAKE__RDB_AS_MODULE_2 = 7,
    CAKE__RDB_AS_LIST_ZIPLIST = 10,
    CAKE__RDB_AS_INTSET = 11,
    CAKE__RDB_AS_ZSET_ZIPLIST = 12,
    CAKE__RDB_AS_HASH_ZIPLIST = 13,
    CAKE__RDB_AS_QUICKLIST_1 = 14,
    CAKE__RDB_AS_STREAM_1 = 15,
    CAKE__RDB_AS_HASH_LISTPACK = 16,
    CAKE__RDB_AS_ZSET_LISTPACK = 17,
    CAKE__RDB_AS_QUICKLIST_2 = 18,
    CAKE__RDB_AS_STREAM_2 = 19, /* Redis 7.0 added the counts of added and read entries. */
    CAKE__RDB_AS_SET_LISTPACK = 20,
    CAKE__RDB_AS_STREAM_3 = 21,        /* Redis 7.2 added the active time of consumers. */
    CAKE__RDB_AS_VALKEY_TTL_HASH = 22, /* Only Valkey has this encoding, and only Redis has the following ones. */
    CAKE__RDB_AS_TTL_HASH = 24,
    CAKE__RDB_AS_TTL_HASH_LISTPACK = 25,
    CAKE__RDB_AS_STREAM_4 = 26, /* Redis 8.6 added idempotent producers. */
    CAKE__RDB_AS_STREAM_5 = 27, /* Redis 8.8 added pending entries without a consumer. */
};

enum cake__rdb_opcode {
    CAKE__RDB_OP_SLOT_SIZES = 244,
    CAKE__RDB_OP_FUNCTION = 245,
    CAKE__RDB_OP_MODULE_AUX = 247,
    CAKE__RDB_OP_IDLE_TIME = 248,
    CAKE__RDB_OP_FREQUENCY = 249,
    CAKE__RDB_OP_AUX = 250,
    CAKE__RDB_OP_TABLE_SIZES = 251,
    CAKE__RDB_OP_EXPIRY_MS = 252,
    CAKE__RDB_OP_EXPIRY_S = 253,
    CAKE__RDB_OP_SELECT = 254,
    CAKE__RDB_OP_END = 255,
};

/* These are the first bytes of a length. The bits of a length are big-endian. In place of its length, a string may have
 * one of the last four bytes. */
enum cake__rdb_prefix {
    CAKE__RDB_LENGTH_14 = 0x40, /* A smaller byte is itself the length. */
    CAKE__RDB_LENGTH_32 = 0x80,
    CAKE__RDB_LENGTH_64 = 0x81,
    CAKE__RDB_INT_8 = 0xc0,
    CAKE__RDB_INT_16 = 0xc1,
    CAKE__RDB_INT_32 = 0xc2,
    CAKE__RDB_LZF = 0xc3,
};

/* The entries of a stream are stored in nodes. A node is its base ID as a 16-byte string, followed by a listpack:
 *
 *      live entries | deleted entries | number of fields | field... | 0 | entry...
 *      entry:   flags | ms - base | seq - base | number of fields | (field | value)... | number of preceding items
 *
 * An entry with SAME_FIELDS has the fields of the node, and stores only its values. */
enum cake__rdb_entry_flag { CAKE__RDB_ENTRY_DELETED = 1, CAKE__RDB_ENTRY_SAME_FIELDS = 2 };

#define CAKE__RDB_ID_BYTES 16u /* A raw ID consists of two big-endian numbers. */

static inline int cake__rdb_id_compare(cake_rdb_id_t a, cake_rdb_id_t b)
{
    return a.ms != b.ms ? (a.ms > b.ms) - (a.ms < b.ms) : (a.seq > b.seq) - (a.seq < b.seq);
}

/* Interprets the lowest 1 to 64 bits as a number in two's complement. */
static inline int64_t cake__rdb_signed(uint64_t value, unsigned bits)
{
    const uint64_t sign = UINT64_C(1) << ((bits - 1) % 64);
    return (int64_t)(((value & (sign | (sign - 1))) ^ sign) - sign);
}

/* Continues a checksum, which starts at 0. */
uint64_t cake__rdb_crc64(uint64_t crc, const void *data, size_t len);

/* Appends the version and the checksum to a payload. */
void cake__rdb_dump_seal(cake__buf_t *dump, unsigned version);

#endif
