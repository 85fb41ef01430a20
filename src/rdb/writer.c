/* writer.c writes the records of a file. A key is written when the next record begins, because its encoding comes first
 * and depends on its elements. */
#include "rdb/decode.h"
#include "rdb/encode.h"

#define FLUSH_BYTES (64u << 10)
#define NO_DATABASE UINT64_MAX

typedef enum { BETWEEN_RECORDS, WITHIN_KEY, FILE_COMPLETE } rdb_writer_state_t;

struct cake_rdb_writer {
    cake_alloc_t alloc;
    cake_rdb_output_fn output;
    void *arg;
    cake__buf_t out; /* These bytes have not been flushed. out.err is the error of the writer. */
    uint64_t crc;    /* This is the checksum of the flushed bytes. */
    rdb_writer_state_t state;
    uint64_t selected_db;
    uint64_t ttl_hashes;
    cake__buf_t key; /* The remaining members describe the current key. */
    uint32_t db;
    uint64_t expires_ms;
    cake__rdb_encoder_t encoder;
};

/* Keeps the first error, and returns it. */
static int check_writer(cake_rdb_writer_t *writer, int err)
{
    if (writer->out.err == 0)
        writer->out.err = err;
    return writer->out.err;
}

static void flush_output(cake_rdb_writer_t *writer)
{
    cake__buf_t *out = &writer->out;
    if (out->err != 0)
        return;
    writer->crc = cake__rdb_crc64(writer->crc, out->data, out->len);
    out->err = writer->output(writer->arg, out->data, out->len);
    out->len = 0;
}

static void finish_key(cake_rdb_writer_t *writer)
{
    cake__buf_t *out = &writer->out;
    cake__rdb_encoder_t *encoder = &writer->encoder;
    writer->state = BETWEEN_RECORDS;
    if (encoder->value.type != CAKE_RDB_STREAM && encoder->sections[CAKE__RDB_BODY].count == 0) {
        (void)check_writer(writer, encoder->value.type == CAKE_RDB_STRING ? CAKE_EINVAL : 0);
        return;
    }
    if (writer->db != writer->selected_db) {
        cake__put_u8(out, CAKE__RDB_OP_SELECT);
        cake__rdb_put_length(out, writer->selected_db = writer->db);
    }
    if (writer->expires_ms != 0) {
        cake__put_u8(out, CAKE__RDB_OP_EXPIRY_MS);
        cake__put_u64(out, cake__min_u64(writer->expires_ms, INT64_MAX));
    }
    cake__put_u8(out, (uint8_t)cake__rdb_encoder_encoding(encoder));
    cake__rdb_put_string(out, cake__buf_slice(&writer->key));
    cake__rdb_put_value(out, encoder);
    writer->ttl_hashes += encoder->value.earliest_ms != 0;
}

static int begin_key(cake_rdb_writer_t *writer, const cake_rdb_record_t *key)
{
    if (!cake__rdb_can_encode(key->type))
        return CAKE_EINVAL;
    cake__buf_clear(&writer->key);
    cake__put_bytes(&writer->key, key->name.data, key->name.len);
    writer->db = key->db;
    writer->expires_ms = key->expires_ms;
    writer->state = WITHIN_KEY;
    cake__rdb_encoder_begin(&writer->encoder, key->type);
    return writer->key.err;
}

static int begin_record(cake_rdb_writer_t *writer, const cake_rdb_record_t *record)
{
    cake__buf_t *out = &writer->out;
    switch (record->kind) {
    case CAKE_RDB_KEY:
        return begin_key(writer, record);
    case CAKE_RDB_AUX:
        cake__put_u8(out, CAKE__RDB_OP_AUX);
        cake__rdb_put_string(out, record->name);
        cake__rdb_put_string(out, record->value);
        return 0;
    case CAKE_RDB_FUNCTION:
        cake__put_u8(out, CAKE__RDB_OP_FUNCTION);
        cake__rdb_put_string(out, record->value);
        return 0;
    case CAKE_RDB_END:
        cake__put_u8(out, CAKE__RDB_OP_END);
        cake__put_u64(out, cake__rdb_crc64(writer->crc, out->data, out->len));
        flush_output(writer);
        writer->state = FILE_COMPLETE;
        return 0;
    }
    return CAKE_EINVAL;
}

int cake_rdb_write(cake_rdb_writer_t *writer, const cake_rdb_record_t *record)
{
    if (writer == NULL)
        return CAKE_EINVAL;
    if (record == NULL || writer->state == FILE_COMPLETE)
        return check_writer(writer, CAKE_EINVAL);
    if (writer->state == WITHIN_KEY)
        finish_key(writer);
    if (writer->out.len >= FLUSH_BYTES)
        flush_output(writer);
    return check_writer(writer, begin_record(writer, record));
}

int cake_rdb_write_element(cake_rdb_writer_t *writer, const cake_rdb_element_t *element)
{
    if (writer == NULL)
        return CAKE_EINVAL;
    const bool is_valid = element != NULL && writer->state == WITHIN_KEY;
    return check_writer(writer, is_valid ? cake__rdb_encoder_add(&writer->encoder, element) : CAKE_EINVAL);
}

/* The value is encoded anew, because the payload may have an encoding that the dialect lacks. */
int cake_rdb_write_dump(cake_rdb_writer_t *writer, const cake_rdb_record_t *key, cake_slice_t dump)
{
    if (writer == NULL)
        return CAKE_EINVAL;
    if (key == NULL || key->kind != CAKE_RDB_KEY)
        return check_writer(writer, CAKE_EINVAL);
    cake__rdb_input_t input;
    cake_rdb_record_t typed = *key;
    typed.type = cake__rdb_dump_open(&input, dump, &writer->alloc);
    if (input.err == 0 && cake_rdb_write(writer, &typed) == 0)
        cake__rdb_dump_decode(&input, cake__rdb_encoder_add, &writer->encoder);
    cake__rdb_input_free(&input);
    return check_writer(writer, input.err);
}

int cake_rdb_writer_open(cake_rdb_output_fn output, void *arg, cake_rdb_dialect_t dialect, const cake_alloc_t *alloc,
                         cake_rdb_writer_t **out)
{
    if (output == NULL || out == NULL || (unsigned)dialect > CAKE_RDB_VALKEY)
        return CAKE_EINVAL;
    alloc = cake__alloc_or_default(alloc);
    cake_rdb_writer_t *writer = *out = cake__malloc(alloc, sizeof *writer);
    if (writer == NULL)
        return CAKE_ENOMEM;
    *writer = (cake_rdb_writer_t){.alloc = *alloc, .output = output, .arg = arg, .selected_db = NO_DATABASE};
    writer->out = writer->key = (cake__buf_t){.alloc = &writer->alloc};
    cake__rdb_encoder_init(&writer->encoder, dialect, &writer->alloc, 0);
    /* Newer versions of Redis accept their encodings of hash field TTLs in a file of any version. */
    cake__put_bytes(&writer->out, dialect == CAKE_RDB_VALKEY ? "VALKEY080" : "REDIS0010", CAKE__RDB_MAGIC_BYTES);
    const int err = writer->out.err;
    if (err != 0) {
        cake_rdb_writer_close(writer);
        *out = NULL;
    }
    return err;
}

void cake_rdb_writer_close(cake_rdb_writer_t *writer)
{
    if (writer == NULL)
        return;
    const cake_alloc_t alloc = writer->alloc;
    cake__rdb_encoder_free(&writer->encoder);
    cake__buf_free(&writer->key);
    cake__buf_free(&writer->out);
    cake__free(&alloc, writer);
}

uint64_t cake_rdb_writer_ttl_hashes(const cake_rdb_writer_t *writer)
{
    return writer == NULL ? 0 : writer->ttl_hashes;
}
