/* reader.c reads the records of a file. Opcodes before a key set its database and its expiry time. */
#include <inttypes.h>
#include <stdio.h>

#include "base/quote.h"
#include "rdb/decode.h"

/* These opcodes precede the values that a module has saved. */
enum { MODULE_END, MODULE_SIGNED, MODULE_UNSIGNED, MODULE_FLOAT, MODULE_DOUBLE, MODULE_STRING };

typedef enum { BEFORE_HEADER, BEFORE_RECORD, BEFORE_VALUE, AFTER_END } rdb_position_t;

struct cake_rdb_reader {
    cake_alloc_t alloc;
    cake__rdb_input_t input;
    rdb_position_t position;
    uint32_t db;
    unsigned encoding; /* This is the encoding of the current key's value. */
    cake_slice_t key;  /* This is the current key. Its bytes are in `name`. */
    cake__buf_t name;
    cake__buf_t dump;
    char module[CAKE__RDB_MODULE_NAME_BYTES];
    char error[CAKE__RDB_PROBLEM_MAX + sizeof(cake__quoted_key_t) + 80];
};

/* ---- Errors ------------------------------------------------------------------------------------------------------ */

/* Returns the error of the input, and describes it when it is new. */
static int report_result(cake_rdb_reader_t *reader)
{
    const cake__rdb_input_t *input = &reader->input;
    if (input->err == 0 || reader->error[0] != '\0')
        return input->err;
    const uint64_t offset = cake_rdb_reader_offset(reader);
    if (reader->position == BEFORE_VALUE) {
        (void)snprintf(reader->error, sizeof reader->error,
                       "RDB offset %" PRIu64 ", key \"%s\" of database %" PRIu32 ": %s", offset,
                       cake__quote_key(reader->key).text, reader->db, input->problem);
    } else {
        (void)snprintf(reader->error, sizeof reader->error, "RDB offset %" PRIu64 ": %s", offset, input->problem);
    }
    return input->err;
}

/* ---- The header and the checksum --------------------------------------------------------------------------------- */

static bool parse_magic(cake_slice_t start, cake_rdb_dialect_t *dialect, unsigned *version)
{
    const char *text = start.data;
    if (start.len < CAKE__RDB_MAGIC_BYTES)
        return false;
    *dialect = text[0] == 'V' ? CAKE_RDB_VALKEY : CAKE_RDB_REDIS;
    *version = 0;
    const char *word = *dialect == CAKE_RDB_VALKEY ? "VALKEY" : "REDIS";
    for (size_t i = strlen(word); i < CAKE__RDB_MAGIC_BYTES; i++) {
        if (text[i] < '0' || text[i] > '9')
            return false;
        *version = *version * 10 + (unsigned)(text[i] - '0');
    }
    return memcmp(text, word, strlen(word)) == 0;
}

bool cake_rdb_is_file(cake_slice_t start)
{
    cake_rdb_dialect_t dialect;
    unsigned version;
    return parse_magic(start, &dialect, &version);
}

static void read_header(cake__rdb_input_t *input)
{
    const uint8_t *magic = cake__rdb_get_bytes(input, CAKE__RDB_MAGIC_BYTES);
    cake_rdb_dialect_t dialect;
    if (magic == NULL || !parse_magic(cake__slice(magic, CAKE__RDB_MAGIC_BYTES), &dialect, &input->version))
        cake__rdb_fail(input, CAKE_EPARSE, "the data is not an RDB file; use a file that SAVE or BGSAVE has written");
    else if (!cake__rdb_is_known_version(input->version, dialect))
        cake__rdb_fail(input, CAKE_EVERSION,
                       "RDB version %u is not supported; use a file of Redis up to 8 or of Valkey up to 9",
                       input->version);
}

/* A server with "rdbchecksum no" stores 0. */
static void verify_checksum(cake__rdb_input_t *input)
{
    if (input->version < CAKE__RDB_VERSION_CHECKSUM)
        return;
    const uint64_t computed = cake__rdb_input_crc(input), stored = cake__rdb_get_le(input, 8);
    if (stored != 0 && stored != computed)
        cake__rdb_fail(input, CAKE_ECORRUPT, "the checksum is wrong, so the file is damaged; copy or save it again");
}

/* ---- Records ----------------------------------------------------------------------------------------------------- */

static void skip_module_values(cake__rdb_input_t *input)
{
    input->is_skipping = true;
    for (uint64_t opcode; (opcode = cake__rdb_get_length(input)) != MODULE_END;) {
        if (opcode == MODULE_SIGNED || opcode == MODULE_UNSIGNED)
            cake__rdb_skip_lengths(input, 1);
        else if (opcode == MODULE_FLOAT || opcode == MODULE_DOUBLE)
            (void)cake__rdb_get_bytes(input, opcode == MODULE_FLOAT ? 4 : 8);
        else if (opcode == MODULE_STRING)
            (void)cake__rdb_get_string(input, &input->value);
        else
            cake__rdb_malformed(input, "the data of a module");
    }
    input->is_skipping = false;
}

static void select_database(cake_rdb_reader_t *reader)
{
    const uint64_t db = cake__rdb_get_length(&reader->input);
    if (db > UINT32_MAX)
        cake__rdb_malformed(&reader->input, "a database number");
    reader->db = (uint32_t)db;
}

/* Handles an opcode that is not a record of its own, and returns false for any other opcode. */
static bool read_modifier(cake_rdb_reader_t *reader, unsigned opcode, uint64_t *expires_ms)
{
    cake__rdb_input_t *input = &reader->input;
    switch (opcode) {
    case CAKE__RDB_OP_SELECT:
        select_database(reader);
        return true;
    case CAKE__RDB_OP_EXPIRY_MS:
        *expires_ms = cake__rdb_expiry((int64_t)cake__rdb_get_le(input, 8));
        return true;
    case CAKE__RDB_OP_EXPIRY_S:
        *expires_ms = cake__rdb_expiry(1000 * cake__rdb_signed(cake__rdb_get_le(input, 4), 32));
        return true;
    case CAKE__RDB_OP_FREQUENCY:
        (void)cake__rdb_get_bytes(input, 1);
        return true;
    case CAKE__RDB_OP_IDLE_TIME:
        cake__rdb_skip_lengths(input, 1);
        return true;
    case CAKE__RDB_OP_TABLE_SIZES:
        cake__rdb_skip_lengths(input, 2);
        return true;
    case CAKE__RDB_OP_SLOT_SIZES:
        cake__rdb_skip_lengths(input, 3);
        return true;
    default:
        return false;
    }
}

static cake_rdb_record_t read_key(cake_rdb_reader_t *reader, unsigned encoding, uint64_t expires_ms)
{
    cake__rdb_input_t *input = &reader->input;
    if (encoding > INT8_MAX) /* Encodings are numbered up from 0, and opcodes down from 255. */
        cake__rdb_fail(input, CAKE_EVERSION,
                       "opcode %u of RDB version %u is not supported, or the file is damaged; finish any slot "
                       "migration at the source, turn off modules and hash templates, and save the file again",
                       encoding, input->version);
    const bool has_encoding = input->err == 0;
    reader->key = cake__rdb_get_string(input, &reader->name);
    if (has_encoding && input->err == CAKE_EPARSE) { /* An unknown record need not begin with a key. */
        input->err = 0;
        (void)cake__rdb_type_of(input, encoding);
        input->err = input->err == 0 ? CAKE_EPARSE : input->err;
    }
    reader->encoding = encoding;
    if (input->err == 0)
        reader->position = BEFORE_VALUE;
    return (cake_rdb_record_t){CAKE_RDB_KEY, reader->key, .type = cake__rdb_type_of(input, encoding), .db = reader->db,
                               .expires_ms = expires_ms};
}

static cake_rdb_record_t read_record(cake_rdb_reader_t *reader)
{
    cake__rdb_input_t *input = &reader->input;
    uint64_t expires_ms = 0;
    unsigned opcode;
    do
        opcode = (unsigned)cake__rdb_get_le(input, 1);
    while (read_modifier(reader, opcode, &expires_ms));
    switch (opcode) {
    case CAKE__RDB_OP_AUX: {
        const cake_slice_t name = cake__rdb_get_string(input, &reader->name);
        return (cake_rdb_record_t){CAKE_RDB_AUX, name, cake__rdb_get_string(input, &input->value)};
    }
    case CAKE__RDB_OP_FUNCTION:
        return (cake_rdb_record_t){CAKE_RDB_FUNCTION, .value = cake__rdb_get_string(input, &input->value)};
    case CAKE__RDB_OP_MODULE_AUX:
        cake__rdb_get_module_name(input, reader->module);
        skip_module_values(input);
        return (cake_rdb_record_t){CAKE_RDB_AUX, cake__slice_str(CAKE_RDB_AUX_MODULE),
                                   cake__slice(reader->module, sizeof reader->module)};
    case CAKE__RDB_OP_END:
        verify_checksum(input);
        reader->position = AFTER_END;
        return (cake_rdb_record_t){CAKE_RDB_END};
    default:
        return read_key(reader, opcode, expires_ms);
    }
}

static void skip_value(cake_rdb_reader_t *reader)
{
    reader->input.is_skipping = true;
    cake__rdb_decode(&(cake__rdb_decoder_t){&reader->input, reader->encoding});
    reader->input.is_skipping = false;
}

/* After an error, the position stays where the error occurred, so that the message can name the key. */
static int advance(cake_rdb_reader_t *reader)
{
    if (reader->input.err == 0)
        reader->position = BEFORE_RECORD;
    return report_result(reader);
}

int cake_rdb_next(cake_rdb_reader_t *reader, cake_rdb_record_t *record)
{
    if (reader == NULL || record == NULL)
        return CAKE_EINVAL;
    *record = (cake_rdb_record_t){CAKE_RDB_END};
    if (reader->position == BEFORE_HEADER)
        read_header(&reader->input);
    if (reader->position == BEFORE_VALUE)
        skip_value(reader);
    if (reader->position != AFTER_END && advance(reader) == 0)
        *record = read_record(reader);
    return report_result(reader);
}

/* ---- Values ------------------------------------------------------------------------------------------------------ */

static int require_value(const cake_rdb_reader_t *reader)
{
    if (reader != NULL && reader->input.err != 0)
        return reader->input.err;
    return reader != NULL && reader->position == BEFORE_VALUE ? 0 : CAKE_EINVAL;
}

int cake_rdb_read_value(cake_rdb_reader_t *reader, cake_rdb_visit_fn visit, void *arg)
{
    const int err = require_value(reader);
    if (err != 0)
        return err;
    cake__rdb_decode(&(cake__rdb_decoder_t){&reader->input, reader->encoding, visit, arg});
    return advance(reader);
}

int cake_rdb_read_dump(cake_rdb_reader_t *reader, size_t limit, cake_slice_t *dump)
{
    const int err = dump == NULL ? CAKE_EINVAL : require_value(reader);
    if (err != 0)
        return err;
    cake__rdb_input_t *input = &reader->input;
    input->mark = input->at;
    input->mark_limit = limit;
    skip_value(reader);
    const cake_slice_t value = cake__slice(input->mark, (size_t)(input->at - input->mark));
    input->mark = NULL;
    *dump = cake__slice("", 0);
    if (value.len > limit && (input->err == 0 || input->err == CAKE_ETOOBIG)) {
        input->at = value.data;
        input->err = 0;
        return 0;
    }
    cake__buf_clear(&reader->dump);
    cake__put_u8(&reader->dump, (uint8_t)reader->encoding);
    cake__put_bytes(&reader->dump, value.data, value.len);
    cake__rdb_dump_seal(&reader->dump, input->version);
    cake__rdb_check(input, reader->dump.err);
    if (input->err == 0)
        *dump = cake__buf_slice(&reader->dump);
    return advance(reader);
}

/* ---- The reader -------------------------------------------------------------------------------------------------- */

int cake_rdb_reader_open(cake_rdb_input_fn input, void *arg, const cake_alloc_t *alloc, cake_rdb_reader_t **out)
{
    if (input == NULL || out == NULL)
        return CAKE_EINVAL;
    alloc = cake__alloc_or_default(alloc);
    cake_rdb_reader_t *reader = *out = cake__calloc(alloc, 1, sizeof *reader);
    if (reader == NULL)
        return CAKE_ENOMEM;
    reader->alloc = *alloc;
    reader->name = reader->dump = (cake__buf_t){.alloc = &reader->alloc};
    cake__rdb_input_init(&reader->input, cake__slice("", 0), &reader->alloc);
    reader->input.read = input;
    reader->input.arg = arg;
    return 0;
}

void cake_rdb_reader_close(cake_rdb_reader_t *reader)
{
    if (reader == NULL)
        return;
    const cake_alloc_t alloc = reader->alloc;
    cake__rdb_input_free(&reader->input);
    cake__buf_free(&reader->name);
    cake__buf_free(&reader->dump);
    cake__free(&alloc, reader);
}

uint64_t cake_rdb_reader_offset(const cake_rdb_reader_t *reader)
{
    return reader == NULL ? 0 : reader->input.discarded + (uint64_t)(reader->input.at - reader->input.start);
}

cake_slice_t cake_rdb_reader_rest(const cake_rdb_reader_t *reader)
{
    if (reader == NULL)
        return cake__slice("", 0);
    return cake__slice(reader->input.at, (size_t)(reader->input.end - reader->input.at));
}

const char *cake_rdb_reader_error(const cake_rdb_reader_t *reader)
{
    return reader == NULL ? "" : reader->error;
}
