/* transcript_test.h: reads a file into a transcript, which is equal for two files exactly if their contents are. The
 * unit tests and the fuzz target share this code. */
#ifndef CAKE_RDB_TRANSCRIPT_TEST_H
#define CAKE_RDB_TRANSCRIPT_TEST_H

#include <stdio.h>

#include "rdb/rdb.h"

typedef struct rdb_reading {
    cake_slice_t file;
    size_t piece;      /* The input function delivers at most this many bytes per call. */
    size_t dump_limit; /* Values up to this size are read as payloads. If the limit is 0, no payload is requested. */
    const cake_alloc_t *alloc;
    cake_rdb_writer_t *copy; /* Unless this is NULL, it receives everything that is read. */
    size_t delivered;
    cake__buf_t transcript;
    char error[600];
} rdb_reading_t;

static inline int append_to_buffer(void *arg, const void *data, size_t len)
{
    cake__put_bytes(arg, data, len);
    return 0;
}

static inline int deliver_piece(void *arg, void *data, size_t capacity, size_t *len)
{
    rdb_reading_t *reading = arg;
    *len = cake__min_u64(cake__min_u64(capacity, reading->piece), reading->file.len - reading->delivered);
    if (*len > 0)
        memcpy(data, (const char *)reading->file.data + reading->delivered, *len);
    reading->delivered += *len;
    return 0;
}

static inline void transcribe_record(cake__buf_t *out, const cake_rdb_record_t *record)
{
    const uint64_t numbers[] = {record->kind, record->type, record->db, record->expires_ms};
    cake__put_bytes(out, numbers, sizeof numbers);
    cake__put_string(out, record->name);
    cake__put_string(out, record->value);
}

static inline void transcribe_element(cake__buf_t *out, const cake_rdb_element_t *e)
{
    const uint64_t numbers[] = {e->kind,          e->expires_ms,        e->id.ms,        e->id.seq,
                                e->entries_added, e->max_deleted_id.ms, e->entries_read, e->seen_ms,
                                e->active_ms,     e->delivered_ms,      e->deliveries,   e->max_deleted_id.seq};
    for (size_t i = 0; i < CAKE_COUNT_OF(numbers); i++)
        cake__put_varint(out, numbers[i]);
    cake__put_bytes(out, &e->score, sizeof e->score);
    cake__put_string(out, e->name);
    cake__put_string(out, e->value);
    for (size_t i = 0; i < 2 * e->field_count; i++)
        cake__put_string(out, e->fields[i]);
}

static inline int visit_element(void *arg, const cake_rdb_element_t *element)
{
    rdb_reading_t *reading = arg;
    transcribe_element(&reading->transcript, element);
    if (reading->transcript.err != 0 || reading->copy == NULL)
        return reading->transcript.err;
    return cake_rdb_write_element(reading->copy, element);
}

static inline int read_current_value(rdb_reading_t *reading, cake_rdb_reader_t *reader)
{
    cake_slice_t dump = {0};
    const int err = reading->dump_limit == 0 ? 0 : cake_rdb_read_dump(reader, reading->dump_limit, &dump);
    if (err != 0)
        return err;
    if (dump.len > 0)
        return cake_rdb_dump_visit(dump, reading->alloc, visit_element, reading);
    return cake_rdb_read_value(reader, visit_element, reading);
}

/* The caller frees the transcript. */
static inline int read_file(rdb_reading_t *reading)
{
    cake_rdb_reader_t *reader = NULL;
    cake_rdb_record_t record = {CAKE_RDB_AUX};
    reading->transcript = (cake__buf_t){.alloc = &cake__libc_alloc, .max = 64u << 20};
    int err = cake_rdb_reader_open(deliver_piece, reading, reading->alloc, &reader);
    while (err == 0 && record.kind != CAKE_RDB_END && (err = cake_rdb_next(reader, &record)) == 0) {
        transcribe_record(&reading->transcript, &record);
        if (reading->copy != NULL)
            err = cake_rdb_write(reading->copy, &record);
        if (err == 0 && record.kind == CAKE_RDB_KEY)
            err = read_current_value(reading, reader);
    }
    CAKE_ASSERT(cake_rdb_reader_offset(reader) + cake_rdb_reader_rest(reader).len == reading->delivered);
    (void)snprintf(reading->error, sizeof reading->error, "%s", cake_rdb_reader_error(reader));
    cake_rdb_reader_close(reader);
    return err;
}

#endif
