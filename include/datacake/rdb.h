/* datacake/rdb.h: reading and writing RDB, the format of Redis snapshots and of the command DUMP.
 *
 * The reader accepts the files of Redis up to version 8 and of Valkey up to version 9. It streams its input, so a file,
 * a pipe and a replication connection work alike. This loop visits every element of every key:
 *
 *   cake_rdb_reader_open(read_input, file, NULL, &reader);
 *   while ((err = cake_rdb_next(reader, &record)) == 0 && record.kind != CAKE_RDB_END)
 *       if (record.kind == CAKE_RDB_KEY && (err = cake_rdb_read_value(reader, visit, &record)) != 0)
 *           break;
 *   if (err != 0)
 *       fprintf(stderr, "%s\n", cake_rdb_reader_error(reader));
 *   cake_rdb_reader_close(reader);
 *
 * The writer accepts the same records and elements. One thread at a time may use a reader or a writer. A NULL allocator
 * selects malloc. The functions that parse have these common errors:
 *
 * - CAKE_EPARSE: The input is not RDB, or is truncated or malformed.
 * - CAKE_ECORRUPT: The checksum is wrong.
 * - CAKE_EVERSION: The input has an unknown version or type, or contains the data of a Redis module.
 * - CAKE_ENOMEM: An allocation failed.
 * - Any error that a callback returned. */
#ifndef DATACAKE_RDB_H
#define DATACAKE_RDB_H

#include <datacake/base.h>

#ifdef __cplusplus
extern "C" {
#endif

/* ---- Records and elements ---------------------------------------------------------------------------------------- */

/* These are the data types of Redis. Bitmaps and HyperLogLogs are strings, and geospatial indexes are sorted sets. */
typedef enum cake_rdb_type {
    CAKE_RDB_STRING,
    CAKE_RDB_LIST,
    CAKE_RDB_SET,
    CAKE_RDB_ZSET,
    CAKE_RDB_HASH,
    CAKE_RDB_STREAM
} cake_rdb_type_t;

typedef enum cake_rdb_record_kind {
    CAKE_RDB_KEY,      /* The record is a key, and its value follows. */
    CAKE_RDB_AUX,      /* The record is a property of the file, such as "redis-ver" or "repl-offset". */
    CAKE_RDB_FUNCTION, /* The record is a library of functions. Its value is the argument of FUNCTION LOAD. */
    CAKE_RDB_END       /* The file is complete, and its checksum is correct. */
} cake_rdb_record_kind_t;

/* A record of kind CAKE_RDB_AUX with this name stands for data that a module has saved outside of any key, such as the
 * definition of a search index. The value of the record is the name of the module's data type. The data is not read. */
#define CAKE_RDB_AUX_MODULE "module-aux"

/* A file is a sequence of records. Members that do not apply to the kind are zero. */
typedef struct cake_rdb_record {
    cake_rdb_record_kind_t kind;
    /* This is the key, or the name of the property. */
    cake_slice_t name;
    /* This is the value of the property, or the source code of the library. */
    cake_slice_t value;
    /* This is the type of the key's value. */
    cake_rdb_type_t type;
    /* This is the number of the key's database. */
    uint32_t db;
    /* This is the key's expiry time in Unix milliseconds, or 0 if the key has no TTL. The time may have passed. */
    uint64_t expires_ms;
} cake_rdb_record_t;

/* This is the ID of a stream entry, which Redis prints as MS-SEQ. */
typedef struct cake_rdb_id {
    uint64_t ms;
    uint64_t seq;
} cake_rdb_id_t;

/* A value is a sequence of elements. A string has one CAKE_RDB_ITEM, and a list, set, sorted set or hash has one for
 * each item, member or field. A stream has its elements in this order:
 *
 *   ENTRY...  STREAM_STATE  (GROUP  (CONSUMER  PENDING...)...)... */
typedef enum cake_rdb_element_kind {
    CAKE_RDB_ITEM,
    CAKE_RDB_ENTRY,
    CAKE_RDB_STREAM_STATE,
    CAKE_RDB_GROUP,
    CAKE_RDB_CONSUMER,
    CAKE_RDB_PENDING
} cake_rdb_element_kind_t;

/* This value of entries_read means that the number is unknown. */
#define CAKE_RDB_UNKNOWN UINT64_MAX

/* Members that do not apply to the kind and the type are zero. All times are in Unix milliseconds. */
typedef struct cake_rdb_element {
    cake_rdb_element_kind_t kind;
    /* This is a member of a set or sorted set, a field of a hash, or the name of a group or consumer. For a pending
     * entry, it is the name of the consumer. */
    cake_slice_t name;
    /* This is a string, an item of a list, or the value of a field. */
    cake_slice_t value;
    /* This is the score of a member of a sorted set. It is never NaN. */
    double score;
    /* This is the expiry time of a field, or 0 if the field has no TTL. The time may have passed. */
    uint64_t expires_ms;
    /* This is the ID of an entry or pending entry, the last ID of a stream, or the last delivered ID of a group. */
    cake_rdb_id_t id;
    /* These are the fields and values of an entry, alternating. The array has 2 * field_count slices. */
    const cake_slice_t *fields;
    size_t field_count;
    /* These members of a stream's state are the arguments ENTRIESADDED and MAXDELETEDID of XSETID. */
    uint64_t entries_added;
    cake_rdb_id_t max_deleted_id;
    /* This is the number of entries that a group has read, or CAKE_RDB_UNKNOWN. */
    uint64_t entries_read;
    /* This is the time of a consumer's last attempt to read. */
    uint64_t seen_ms;
    /* This is the time of a consumer's last successful read, or 0 if there was none. */
    uint64_t active_ms;
    /* These are the time of the last delivery of a pending entry, and the number of its deliveries. */
    uint64_t delivered_ms;
    uint64_t deliveries;
} cake_rdb_element_t;

/* Receives one element, which is valid during the call. Returns 0 to continue, or an error to stop. */
typedef int (*cake_rdb_visit_fn)(void *arg, const cake_rdb_element_t *element);

/* ---- Reading files ----------------------------------------------------------------------------------------------- */

/* A reader holds one element at a time, or one compact node of elements, or the pending IDs of one consumer group. It
 * does not detect duplicate keys, members or fields. After an error, every call returns the same error. */
typedef struct cake_rdb_reader cake_rdb_reader_t;

/* Reads between 1 and `capacity` bytes, and may block. At the end of the input, it sets *len to 0. Returns 0 or an
 * error. The reader calls this function only when it needs at least one more byte of the file. */
typedef int (*cake_rdb_input_fn)(void *arg, void *data, size_t capacity, size_t *len);

/* Returns whether an input that begins with these bytes claims to be an RDB file. Nine bytes are enough. */
CAKE_API bool cake_rdb_is_file(cake_slice_t start);

/* Creates a reader without reading anything. Returns 0, CAKE_EINVAL or CAKE_ENOMEM. */
CAKE_API int cake_rdb_reader_open(cake_rdb_input_fn input, void *arg, const cake_alloc_t *alloc,
                                  cake_rdb_reader_t **out);

/* Frees a reader. NULL is allowed. */
CAKE_API void cake_rdb_reader_close(cake_rdb_reader_t *reader);

/* Reads the next record, whose slices are valid until the next call of this function. If the value of the previous key
 * has not been read, the function passes over it without decoding its compact nodes. Hints for the memory management of
 * Redis (table sizes, slot sizes, LRU and LFU data) are not reported. The checksum is at the end of the file, so read
 * the file twice if a damaged file must have no effect. */
CAKE_API int cake_rdb_next(cake_rdb_reader_t *reader, cake_rdb_record_t *record);

/* Decodes the value of the current key, and calls `visit` for each element. If `visit` is NULL, the function only
 * validates the value. Returns CAKE_EINVAL if there is no unread value. */
CAKE_API int cake_rdb_read_value(cake_rdb_reader_t *reader, cake_rdb_visit_fn visit, void *arg);

/* Returns the value of the current key as a payload for RESTORE, without decoding its compact nodes. The payload is
 * valid until the next call on the reader. If the value occupies more than `limit` bytes of the file, the function
 * succeeds with an empty payload, and cake_rdb_read_value can still read the value. Returns CAKE_EINVAL if there is no
 * unread value. */
CAKE_API int cake_rdb_read_dump(cake_rdb_reader_t *reader, size_t limit, cake_slice_t *dump);

/* Returns the number of bytes of the file that have been parsed. */
CAKE_API uint64_t cake_rdb_reader_offset(const cake_rdb_reader_t *reader);

/* After CAKE_RDB_END, returns the bytes that the input function has delivered beyond the end of the file. On a
 * replication connection, these bytes are the start of the EOF mark or of the command stream. */
CAKE_API cake_slice_t cake_rdb_reader_rest(const cake_rdb_reader_t *reader);

/* Returns one line that describes the reader's error, with the offset and the key, or "" if there was no error. */
CAKE_API const char *cake_rdb_reader_error(const cake_rdb_reader_t *reader);

/* ---- Reading the output of DUMP ---------------------------------------------------------------------------------- */

/* Verifies the version and the checksum of a DUMP payload, and returns the type of its value. */
CAKE_API int cake_rdb_dump_type(cake_slice_t dump, cake_rdb_type_t *type);

/* Verifies and decodes a DUMP payload, and calls `visit` for each element. `visit` may be NULL. */
CAKE_API int cake_rdb_dump_visit(cake_slice_t dump, const cake_alloc_t *alloc, cake_rdb_visit_fn visit, void *arg);

/* ---- Writing files ----------------------------------------------------------------------------------------------- */

/* Redis and Valkey store hash field TTLs in incompatible ways. */
typedef enum cake_rdb_dialect {
    /* Redis 7.0 or later and every Valkey load the file. If a field has a TTL, only Redis 7.4 or later loads it. */
    CAKE_RDB_REDIS,
    /* Only Valkey 9 or later loads the file. */
    CAKE_RDB_VALKEY
} cake_rdb_dialect_t;

/* A writer holds the encoded value of one key, because the format puts the number of elements first. Its functions
 * return 0, CAKE_EINVAL, CAKE_ENOMEM or an error of the output function. After an error, every call returns the same
 * error. */
typedef struct cake_rdb_writer cake_rdb_writer_t;

/* Writes all `len` bytes, and may block. Returns 0 or an error. */
typedef int (*cake_rdb_output_fn)(void *arg, const void *data, size_t len);

/* Creates a writer without writing anything. */
CAKE_API int cake_rdb_writer_open(cake_rdb_output_fn output, void *arg, cake_rdb_dialect_t dialect,
                                  const cake_alloc_t *alloc, cake_rdb_writer_t **out);

/* Frees a writer. NULL is allowed. The file is complete only if a record of kind CAKE_RDB_END has been written. */
CAKE_API void cake_rdb_writer_close(cake_rdb_writer_t *writer);

/* Finishes the previous record and begins the next one. The elements of a key follow through cake_rdb_write_element. A
 * list, set, sorted set or hash without elements is left out, because Redis has no such keys. Keys may come in any
 * order of databases. A record of kind CAKE_RDB_END writes the checksum and flushes the output. */
CAKE_API int cake_rdb_write(cake_rdb_writer_t *writer, const cake_rdb_record_t *record);

/* Adds an element to the current key. The caller must not repeat a key, member or field, and must add the entries of a
 * stream in ascending order. The format of Redis 7.0 has no place for active_ms, so Redis uses seen_ms for it. */
CAKE_API int cake_rdb_write_element(cake_rdb_writer_t *writer, const cake_rdb_element_t *element);

/* Writes a key whose value is a DUMP payload, and ignores key->type. The parsing errors are also possible. */
CAKE_API int cake_rdb_write_dump(cake_rdb_writer_t *writer, const cake_rdb_record_t *key, cake_slice_t dump);

/* Returns the number of hashes with field TTLs that have been written. The current key does not count yet. */
CAKE_API uint64_t cake_rdb_writer_ttl_hashes(const cake_rdb_writer_t *writer);

#ifdef __cplusplus
}
#endif
#endif
