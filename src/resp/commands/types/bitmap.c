/* bitmap.c has the commands on the bits of a string. Bit 0 is the highest bit of the first byte, and all bits after the
 * end of the string read as 0. */
#include "resp/commands/args.h"
#include "resp/commands/types/string.h"
#include "types/engine/direct.h"

#define BITS_MAX     ((int64_t)4 << 30)
#define COMBINED_MAX (256u << 20) /* BITOP limits the length of its result times the number of its sources. */
#define SEARCH_STEPS 1024u        /* BITPOS charges its budget after every so many steps. */

/* Reads at most 64 bits. */
static uint64_t get_bits(cake_slice_t text, uint64_t at, unsigned count)
{
    uint64_t bits = 0;
    for (uint64_t end = at + count; at < end; at++)
        bits = bits << 1 | (at / 8 < text.len && (((const uint8_t *)text.data)[at / 8] & 0x80 >> at % 8) != 0);
    return bits;
}

static void set_bits(uint8_t *text, uint64_t at, unsigned count, uint64_t bits)
{
    for (; count > 0; at++) {
        unsigned mask = 0x80u >> at % 8;
        text[at / 8] = (uint8_t)((bits >> --count & 1) != 0 ? text[at / 8] | mask : text[at / 8] & ~mask);
    }
}

/* If the width is not 0, the offset may also be #N, which is the start of field N of that width. */
static bool parse_offset(cake__resp_call_t *call, cake_slice_t arg, unsigned width, int64_t *out)
{
    size_t is_index = width > 0 && arg.len > 0 && *(const char *)arg.data == '#';
    return (cake__resp_integer(cake__slice((const char *)arg.data + is_index, arg.len - is_index), out) &&
            !__builtin_mul_overflow(*out, is_index ? width : 1, out) && *out >= 0 && *out < BITS_MAX) ||
           cake__reject(call, "ERR bit offset is not an integer or out of range");
}

typedef struct {
    const cake__reply_t *reply;
    int64_t at;
} bit_query_t;

static void reply_bit(void *arg, cake_slice_t text, uint64_t expires_ms)
{
    const bit_query_t *query = arg;
    cake__reply_integer(query->reply, (int64_t)get_bits(text, (uint64_t)query->at, 1));
}

static void run_getbit(cake__resp_call_t *call)
{
    bit_query_t query = {.reply = &call->reply};
    if (parse_offset(call, call->argv[2], 0, &query.at))
        cake__visit_string(call, reply_bit, &query);
}

/* ---- Writing ----------------------------------------------------------------------------------------------------- */

/* A writer changes the string in argument 1. A dataset receives each change, and the store the whole string. */
typedef struct {
    cake__resp_call_t *call;
    cake__string_t old;
    cake_slice_t text; /* These are the current bytes. */
    uint8_t *copy;     /* The store's string changes in this copy. */
    bool has_changed;
} bit_writer_t;

static void write_to_dataset(bit_writer_t *writer, uint64_t at, cake_slice_t bytes)
{
    cake__resp_call_t *call = writer->call;
    if (!writer->has_changed)
        cake__notify_new(call, call->argv[1]);
    writer->has_changed = true;
    cake__direct_write_at(call->txn, call->argv[1], at, bytes);
    cake__dataset_end_command(call->txn->direct->dataset); /* BITFIELD may replace a short string many times. */
    cake__string_get(call->txn, call->argv[1], &writer->old);
    writer->text = writer->old.text;
}

/* Makes the string at least this long. Returns false after an error. */
static bool open_writer(bit_writer_t *writer, size_t needed)
{
    const size_t len = (size_t)cake__max_u64(needed, writer->text.len);
    if (!writer->call->db.has_dataset) {
        writer->copy = cake__copy_string(writer->call, writer->text, len);
        writer->text = cake__slice(writer->copy, len);
        return writer->copy != NULL;
    }
    if (!cake__check_string_length(writer->call, len))
        return false;
    if (len > writer->text.len)
        write_to_dataset(writer, len - 1, cake__slice("", 1));
    return writer->call->txn->err == 0;
}

static void write_bits(bit_writer_t *writer, uint64_t at, unsigned count, uint64_t bits)
{
    uint8_t bytes[sizeof bits + 1];
    const size_t first = (size_t)(at / 8), len = (size_t)((at + count + 7) / 8) - first;
    if (writer->copy != NULL) {
        set_bits(writer->copy, at, count, bits);
        return;
    }
    if (writer->call->txn->err != 0)
        return;
    const uint8_t *current = (const uint8_t *)writer->text.data + first;
    memcpy(bytes, current, len);
    set_bits(bytes, at % 8, count, bits);
    if (memcmp(bytes, current, len) != 0)
        write_to_dataset(writer, first, cake__slice(bytes, len));
}

/* The modes that merge also write an unchanged text, so that it wins over a concurrent write. */
static void close_writer(const bit_writer_t *writer)
{
    cake__resp_call_t *call = writer->call;
    if (writer->has_changed)
        cake__notify_change(call, CAKE__KEY_STRING, "setbit", call->argv[1]);
    else if (writer->copy != NULL && cake__slice_equal(writer->old.text, writer->text))
        cake__string_set(call->txn, call->argv[1], writer->old.text, writer->old.expires_ms);
    else if (writer->copy != NULL)
        cake__write_string(call, call->argv[1], writer->text, writer->old.expires_ms, "setbit");
    cake__free(call->txn->alloc, writer->copy);
}

/* Returns false after an error reply. */
static bool read_bits(cake__resp_call_t *call, bit_writer_t *out)
{
    *out = (bit_writer_t){.call = call};
    const bool is_string = cake__read_string(call, call->argv[1], &out->old);
    out->text = out->old.text;
    return is_string;
}

static void run_setbit(cake__resp_call_t *call)
{
    static const char *const bits[] = {"0", "1", NULL};
    int bit = cake__arg_index(call->argv[3], bits);
    bit_writer_t writer;
    int64_t at;
    if (!parse_offset(call, call->argv[2], 0, &at) ||
        (bit < 0 && !cake__reject(call, "ERR bit is not an integer or out of range")) || !read_bits(call, &writer) ||
        !open_writer(&writer, (size_t)at / 8 + 1))
        return;
    cake__reply_integer(&call->reply, (int64_t)get_bits(writer.text, (uint64_t)at, 1));
    write_bits(&writer, (uint64_t)at, 1, (uint64_t)bit);
    close_writer(&writer);
}

/* ---- Ranges ------------------------------------------------------------------------------------------------------ */

/* Parses "[start [end [BYTE|BIT]]]" from argument `i` on. The span counts bits. */
static bool parse_range(cake__resp_call_t *call, size_t i, bool is_bitpos, cake__string_t *string, cake__span_t *out)
{
    static const char *const units[] = {"bit", "byte", NULL};
    int unit = call->argc > i + 2 ? cake__arg_index(call->argv[i + 2], units) : 1;
    size_t bits = unit == 0 ? 1 : 8;
    int64_t from = 0, to = -1;
    if ((call->argc > i + 3 && !cake__syntax_error(call)) ||
        (call->argc > i && !cake__arg_integer(call, call->argv[i], &from)) || (unit < 0 && !cake__syntax_error(call)) ||
        (call->argc > i + 1 && !cake__arg_integer(call, call->argv[i + 1], &to)) ||
        !cake__read_string(call, call->argv[1], string))
        return false;
    size_t count = string->text.len * 8 / bits;
    *out = cake__string_span(count, from, is_bitpos && to < -(int64_t)count ? 0 : to);
    out->first *= bits;
    out->count *= bits;
    return true;
}

/* Loads the next 64 bits in any order. Returns false unless they start at a whole byte and lie before `end`. */
static bool load_word(cake_slice_t text, size_t at, size_t end, uint64_t *word)
{
    if (at % 8 != 0 || end - at < 64)
        return false;
    *word = cake__load_le((const uint8_t *)text.data + at / 8, sizeof *word);
    return true;
}

static void run_bitcount(cake__resp_call_t *call)
{
    cake__string_t string;
    cake__span_t span;
    int64_t count = 0;
    uint64_t word;
    if (!parse_range(call, 2, false, &string, &span) || !cake__spend_on_bytes(call, span.count / 8))
        return;
    for (size_t at = span.first, end = at + span.count; at < end;) {
        bool is_whole = load_word(string.text, at, end, &word);
        count += __builtin_popcountll(is_whole ? word : get_bits(string.text, at, 1));
        at += is_whole ? 64 : 1;
    }
    cake__reply_integer(&call->reply, count);
}

static void run_bitpos(cake__resp_call_t *call)
{
    cake__string_t string;
    cake__span_t span;
    int64_t bit;
    uint64_t word;
    if (!cake__arg_integer(call, call->argv[2], &bit) ||
        (bit != 0 && bit != 1 && !cake__reject(call, "ERR The bit argument must be 1 or 0.")) ||
        !parse_range(call, 3, true, &string, &span))
        return;
    size_t at = span.first, end = at + span.count;
    for (size_t steps = 1; at < end && get_bits(string.text, at, 1) != (uint64_t)bit; steps++) {
        if (steps % SEARCH_STEPS == 0 && !cake__spend_on_bytes(call, SEARCH_STEPS * sizeof word))
            return;
        at += load_word(string.text, at, end, &word) && word == (uint64_t)bit - 1 ? 64 : 1;
    }
    /* Without an end, the search continues past the string. */
    bool is_after_end = bit == 0 && (!string.exists || (call->argc < 5 && span.count > 0));
    cake__reply_integer(&call->reply, at < end || is_after_end ? (int64_t)at : -1);
}

/* ---- BITOP ------------------------------------------------------------------------------------------------------- */

/* DIFF, DIFF1 and ANDOR combine the first source with the union of the others. */
typedef enum { AND, OR, XOR, NOT, ONE, DIFF, DIFF1, ANDOR } operation_t;

static void combine(operation_t operation, uint8_t *text, size_t len, cake_slice_t with)
{
    const uint8_t *bytes = with.data;
    for (size_t i = 0; i < with.len && i < len; i++)
        text[i] = (uint8_t)(operation == AND    ? text[i] & bytes[i]
                            : operation == OR   ? text[i] | bytes[i]
                            : operation == XOR  ? text[i] ^ bytes[i]
                            : operation == NOT  ? ~bytes[i]
                            : operation == DIFF ? bytes[i] & ~text[i]
                                                : text[i] & ~bytes[i]);
    if ((operation == AND || operation == DIFF) && with.len < len)
        memset(text + with.len, 0, len - with.len);
}

/* For BITOP ONE, `text` keeps the bits that exactly one source has set, and `seen` the OR of all sources. */
static void combine_once(uint8_t *text, uint8_t *seen, size_t len, cake_slice_t with)
{
    const uint8_t *bytes = with.data;
    for (size_t i = 0; i < with.len && i < len; i++) {
        text[i] = (uint8_t)((text[i] & ~bytes[i]) | (bytes[i] & ~seen[i]));
        seen[i] |= bytes[i];
    }
}

/* The first source comes last, because it has a special role in some operations. */
static void combine_sources(cake__resp_call_t *call, operation_t operation, uint8_t *text, size_t len)
{
    const size_t read_mark = call->txn->read_count;
    uint8_t *seen = operation == ONE ? cake__copy_string(call, cake__slice("", 0), len) : NULL;
    for (size_t i = call->argc; i-- > 3 && (operation != ONE || seen != NULL);) {
        const bool is_union = operation > ONE ? i > 3 : operation != NOT && i + 1 == call->argc;
        cake__string_t string;
        cake__string_get(call->txn, call->argv[i], &string);
        if (operation == ONE)
            combine_once(text, seen, len, string.text);
        else
            combine(is_union ? OR : operation == ANDOR ? AND : operation, text, len, string.text);
        cake__txn_release_to(call->txn, read_mark);
    }
    cake__free(call->txn->alloc, seen);
}

static bool parse_operation(cake__resp_call_t *call, operation_t *out)
{
    static const char *const names[] = {"and", "or", "xor", "not", "one", "diff", "diff1", "andor", NULL};
    const int index = cake__arg_index(call->argv[1], names);
    *out = index < 0 ? AND : (operation_t)index;
    if (index > ONE && call->argc < 5) {
        cake__reply_error(&call->reply, "ERR BITOP %s must be called with at least two source keys.",
                          index == DIFF    ? "DIFF"
                          : index == DIFF1 ? "DIFF1"
                                           : "ANDOR");
        return false;
    }
    if (index == NOT && call->argc != 4)
        return cake__reject(call, "ERR BITOP NOT must be called with a single source key.");
    return index >= 0 || cake__syntax_error(call);
}

static void run_bitop(cake__resp_call_t *call)
{
    operation_t operation;
    cake__string_t string;
    size_t len = 0, read_mark = call->txn->read_count;
    if (!parse_operation(call, &operation))
        return;
    for (size_t i = 3; i < call->argc; i++) {
        if (!cake__read_string(call, call->argv[i], &string))
            return;
        len = (size_t)cake__max_u64(len, string.text.len);
        cake__txn_release_to(call->txn, read_mark);
        if (len > COMBINED_MAX / (call->argc - 3) &&
            !cake__reject(call, "ERR the input of BITOP is too large: the limit is 256 MiB"))
            return;
    }
    uint8_t *text =
        cake__spend_on_bytes(call, len * (call->argc - 3)) ? cake__copy_string(call, cake__slice("", 0), len) : NULL;
    if (text == NULL)
        return;
    combine_sources(call, operation, text, len);
    if (len > 0)
        cake__write_string(call, call->argv[2], cake__slice(text, len), 0, "set");
    else
        (void)cake__delete(call, call->argv[2]);
    cake__free(call->txn->alloc, text);
    cake__reply_integer(&call->reply, (int64_t)len);
}

/* ---- BITFIELD ---------------------------------------------------------------------------------------------------- */

typedef enum { GET, SET, INCRBY, OVERFLOW } opcode_t;
typedef enum { WRAP, SAT, FAIL } overflow_t;

typedef struct {
    opcode_t opcode;
    overflow_t overflow; /* The overflow mode carries over to the following operations. */
    bool is_signed;
    unsigned width;
    int64_t at, number;
} field_t;

static bool parse_type(cake__resp_call_t *call, cake_slice_t arg, field_t *field)
{
    const char *text = arg.len > 0 ? arg.data : "";
    int64_t width = 0;
    field->is_signed = (text[0] | 32) == 'i';
    bool is_known =
        (field->is_signed || (text[0] | 32) == 'u') && cake__resp_integer(cake__slice(text + 1, arg.len - 1), &width);
    field->width = (unsigned)width;
    return (is_known && width >= 1 && width <= 63 + field->is_signed) ||
           cake__reject(
               call,
               "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.");
}

/* Parses the operation that starts at argument *i, and moves *i past it. */
static bool parse_field(cake__resp_call_t *call, size_t *i, field_t *field)
{
    static const char *const opcodes[] = {"get", "set", "incrby", "overflow", NULL};
    static const char *const overflows[] = {"wrap", "sat", "fail", NULL};
    const cake_slice_t *args = call->argv + *i;
    int opcode = cake__arg_index(args[0], opcodes);
    *i += opcode == OVERFLOW ? 2 : opcode == GET ? 3 : 4;
    if (opcode < 0 || *i > call->argc)
        return cake__syntax_error(call);
    field->opcode = (opcode_t)opcode;
    if (opcode == OVERFLOW) {
        int overflow = cake__arg_index(args[1], overflows);
        field->overflow = overflow < 0 ? WRAP : (overflow_t)overflow;
        return overflow >= 0 || cake__reject(call, "ERR Invalid OVERFLOW type specified");
    }
    if (!parse_type(call, args[1], field) || !parse_offset(call, args[2], field->width, &field->at))
        return false;
    if (opcode != GET && cake__has_flag(call, CMD_READONLY))
        return cake__reject(call, "ERR BITFIELD_RO only supports the GET subcommand");
    return opcode == GET ||
           (cake__arg_integer(call, args[3], &field->number) && (opcode == SET || cake__require_atomic(call)));
}

static int64_t get_field(cake_slice_t text, const field_t *field)
{
    uint64_t sign = field->is_signed ? UINT64_C(1) << (field->width - 1) : 0;
    return (int64_t)((get_bits(text, (uint64_t)field->at, field->width) ^ sign) - sign);
}

/* Returns false if the result does not fit and the overflow mode is FAIL. */
static bool change_field(bit_writer_t *writer, const field_t *field, int64_t old)
{
    int64_t maximum = (int64_t)((UINT64_C(1) << (field->width - field->is_signed)) - 1);
    int64_t minimum = field->is_signed ? -maximum - 1 : 0, sum;
    bool is_beyond = __builtin_add_overflow(field->opcode == INCRBY ? old : 0, field->number, &sum);
    /* Other values count as unsigned. */
    bool is_low = field->number < 0 && (field->is_signed || field->opcode == INCRBY);
    is_beyond |= sum < minimum || sum > maximum;
    if (is_beyond && field->overflow == FAIL)
        return false;
    sum = !is_beyond || field->overflow == WRAP ? sum : is_low ? minimum : maximum;
    write_bits(writer, (uint64_t)field->at, field->width, (uint64_t)sum);
    return true;
}

static void reply_fields(cake__resp_call_t *call, bit_writer_t *writer)
{
    field_t field = {0};
    for (size_t i = 2; i < call->argc && parse_field(call, &i, &field);) {
        if (field.opcode == OVERFLOW)
            continue;
        int64_t old = get_field(writer->text, &field);
        if (field.opcode != GET && !change_field(writer, &field, old))
            cake__reply_null(&call->reply);
        else
            cake__reply_integer(&call->reply, field.opcode == INCRBY ? get_field(writer->text, &field) : old);
    }
}

static void run_bitfield(cake__resp_call_t *call)
{
    bit_writer_t writer;
    field_t field = {0};
    size_t count = 0, needed = 0; /* The writes need this many bytes. */
    for (size_t i = 2; i < call->argc; count += field.opcode != OVERFLOW) {
        if (!parse_field(call, &i, &field))
            return;
        if (field.opcode == SET || field.opcode == INCRBY)
            needed = (size_t)cake__max_u64(needed, ((uint64_t)field.at + field.width + 7) / 8);
    }
    if (!read_bits(call, &writer) || (needed > 0 && !open_writer(&writer, needed)))
        return;
    cake__reply_array(&call->reply, count);
    reply_fields(call, &writer);
    close_writer(&writer);
}

/* ---- Rows -------------------------------------------------------------------------------------------------------- */

/* clang-format off */
const cake__command_t cake__bitmap_commands[] = {
    {"bitcount", run_bitcount, -2, CMD_READONLY | CMD_STRONG, GROUP_BITMAP, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key [start [end [BYTE|BIT]]]", "Counts the bits that are 1."},
    {"bitfield", run_bitfield, -2, CMD_WRITE | CMD_VALIDATED | CMD_STRONG, GROUP_BITMAP,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_UPDATE)},
     "key [GET type position|SET type position value|INCRBY type position amount|OVERFLOW (WRAP|SAT|FAIL)]...",
     "Reads and changes integers inside a string.", .doc_in_data = "without `INCRBY`"},
    {"bitfield_ro", run_bitfield, -2, CMD_READONLY | CMD_FAST | CMD_STRONG, GROUP_BITMAP,
     {KEY(1, KEY_RO | KEY_ACCESS)}, "key [GET type position]...", "Reads integers inside a string."},
    {"bitop", run_bitop, -4, CMD_WRITE | CMD_VALIDATED, GROUP_BITMAP,
     {KEY(2, KEY_OW | KEY_UPDATE), KEY_RANGE(3, -1, 1, KEY_RO | KEY_ACCESS)},
     "(AND|OR|XOR|NOT|DIFF|DIFF1|ANDOR|ONE) destination key...", "Combines strings bit by bit."},
    {"bitpos", run_bitpos, -3, CMD_READONLY | CMD_STRONG, GROUP_BITMAP, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key bit [start [end [BYTE|BIT]]]", "Finds the first bit with this value."},
    {"getbit", run_getbit, 3, CMD_READONLY | CMD_FAST | CMD_STRONG, GROUP_BITMAP, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key offset", "Reads one bit."},
    {"setbit", run_setbit, 4, CMD_WRITE | CMD_VALIDATED | CMD_STRONG, GROUP_BITMAP,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_UPDATE)}, "key offset bit", "Writes one bit, and returns the old bit."},
    {NULL},
};
/* clang-format on */
