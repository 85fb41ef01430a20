/* Commands on the bits of strings, of which the first is the highest of the first byte. Zeros follow the last. */
#include "resp/commands/rows.h"
#include "resp/protocol/request.h"

#define BITS_MAX     ((int64_t)4 << 30)
#define COMBINED_MAX (256u << 20) /* bytes that BITOP goes through: its result, once for each key */

/* Of up to 64. */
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

/* #N is the place of the N-th field of this width; 0: there are no fields. */
static bool read_offset(cake__resp_call_t *call, cake_slice_t word, unsigned width, int64_t *out)
{
    size_t is_index = width > 0 && word.len > 0 && *(const char *)word.data == '#';
    return (cake__resp_integer(cake__slice((const char *)word.data + is_index, word.len - is_index), out) &&
            !__builtin_mul_overflow(*out, is_index ? width : 1, out) && *out >= 0 && *out < BITS_MAX) ||
           cake__answer_error(call, "ERR bit offset is not an integer or out of range");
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
    if (read_offset(call, call->words[2], 0, &query.at))
        cake__visit_string(call, reply_bit, &query);
}

/* Frees the text. The modes that merge also write an unchanged text, so that it wins over a concurrent write. */
static void write_bits(cake__resp_call_t *call, const cake__string_t *old, uint8_t *text, size_t len)
{
    const bool is_same = cake__slice_equal(old->text, cake__slice(text, len));
    if (is_same && !call->is_consistent)
        cake__string_set(call->txn, call->words[1], old->text, old->expires_ms);
    else if (!is_same)
        cake__write_string(call, call->words[1], cake__slice(text, len), old->expires_ms, "setbit");
    cake__free(call->txn->alloc, text);
}

static void run_setbit(cake__resp_call_t *call)
{
    static const char *const bits[] = {"0", "1", NULL};
    int bit = cake__word_among(call->words[3], bits);
    cake__string_t string;
    int64_t at;
    if (!read_offset(call, call->words[2], 0, &at) ||
        (bit < 0 && !cake__answer_error(call, "ERR bit is not an integer or out of range")) ||
        !cake__read_string(call, call->words[1], &string))
        return;
    size_t len = (size_t)cake__max_u64(string.text.len, (uint64_t)at / 8 + 1);
    uint8_t *text = cake__copy_text(call, string.text, len);
    if (text == NULL)
        return;
    cake__reply_integer(&call->reply, (int64_t)get_bits(string.text, (uint64_t)at, 1));
    set_bits(text, (uint64_t)at, 1, (uint64_t)bit);
    write_bits(call, &string, text, len);
}

/* ---- ranges -------------------------------------------------------------------------------------------------------*/

/* From word `i` on: [from [to [BYTE|BIT]]]. *out: in bits */
static bool read_range(cake__resp_call_t *call, size_t i, cake__string_t *string, cake__span_t *out)
{
    static const char *const units[] = {"bit", "byte", NULL};
    int unit = call->count > i + 2 ? cake__word_among(call->words[i + 2], units) : 1;
    size_t bits = unit == 0 ? 1 : 8;
    int64_t from = 0, to = -1;
    if ((call->count > i + 3 && !cake__syntax_error(call)) ||
        (call->count > i && !cake__word_integer(call, call->words[i], &from)) ||
        (unit < 0 && !cake__syntax_error(call)) ||
        (call->count > i + 1 && !cake__word_integer(call, call->words[i + 1], &to)) ||
        !cake__read_string(call, call->words[1], string))
        return false;
    size_t count = string->text.len * 8 / bits;
    *out = cake__text_span(count, from, cake__is_named(call, "bitpos") && to < -(int64_t)count ? 0 : to);
    out->first *= bits;
    out->count *= bits;
    return true;
}

/* The next 64 bits in any order, if they begin a byte and come before `end`. */
static bool is_word(cake_slice_t text, size_t at, size_t end, uint64_t *word)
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
    if (!read_range(call, 2, &string, &span))
        return;
    for (size_t at = span.first, end = at + span.count; at < end;) {
        bool is_whole = is_word(string.text, at, end, &word);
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
    if (!cake__word_integer(call, call->words[2], &bit) ||
        (bit != 0 && bit != 1 && !cake__answer_error(call, "ERR The bit argument must be 1 or 0.")) ||
        !read_range(call, 3, &string, &span))
        return;
    size_t at = span.first, end = at + span.count;
    while (at < end && get_bits(string.text, at, 1) != (uint64_t)bit)
        at += is_word(string.text, at, end, &word) && word == (uint64_t)bit - 1 ? 64 : 1;
    bool is_behind = bit == 0 && (!string.is_there || (call->count < 5 && span.count > 0)); /* no end was named */
    cake__reply_integer(&call->reply, at < end || is_behind ? (int64_t)at : -1);
}

/* ---- several strings ----------------------------------------------------------------------------------------------*/

typedef enum { AND, OR, XOR, NOT } operation_t;

static void combine(operation_t operation, uint8_t *text, size_t len, cake_slice_t with)
{
    const uint8_t *bytes = with.data;
    for (size_t i = 0; i < with.len && i < len; i++)
        text[i] = (uint8_t)(operation == AND   ? text[i] & bytes[i]
                            : operation == OR  ? text[i] | bytes[i]
                            : operation == XOR ? text[i] ^ bytes[i]
                                               : ~bytes[i]);
    if (operation == AND && with.len < len)
        memset(text + with.len, 0, len - with.len);
}

static void run_bitop(cake__resp_call_t *call)
{
    static const char *const names[] = {"and", "or", "xor", "not", NULL};
    int operation = cake__word_among(call->words[1], names);
    cake__string_t string;
    size_t len = 0, held = call->txn->read_count;
    if ((operation < 0 && !cake__syntax_error(call)) ||
        (operation == NOT && call->count != 4 &&
         !cake__answer_error(call, "ERR BITOP NOT must be called with a single source key.")))
        return;
    for (size_t i = 3; i < call->count; i++) {
        if (!cake__read_string(call, call->words[i], &string))
            return;
        len = (size_t)cake__max_u64(len, string.text.len);
        cake__txn_release_to(call->txn, held);
        if (len > COMBINED_MAX / (call->count - 3) &&
            !cake__answer_error(call, "ERR the input of BITOP is too large: the limit is 256 MiB"))
            return;
    }
    uint8_t *text = cake__copy_text(call, cake__slice("", 0), len);
    if (text == NULL)
        return;
    for (size_t i = 3; i < call->count; i++) {
        cake__string_get(call->txn, call->words[i], &string);
        combine(i == 3 && operation != NOT ? OR : (operation_t)operation, text, len, string.text);
        cake__txn_release_to(call->txn, held);
    }
    if (len > 0)
        cake__write_string(call, call->words[2], cake__slice(text, len), 0, "set");
    else
        (void)cake__delete(call, call->words[2]);
    cake__free(call->txn->alloc, text);
    cake__reply_integer(&call->reply, (int64_t)len);
}

/* ---- fields -------------------------------------------------------------------------------------------------------*/

typedef enum { GET, SET, INCRBY, OVERFLOW } verb_t;
typedef enum { WRAP, SAT, FAIL } overflow_t;

typedef struct {
    verb_t verb;
    overflow_t overflow; /* stays from one to the next */
    bool is_signed;
    unsigned width;
    int64_t at, number;
} field_t;

static bool read_type(cake__resp_call_t *call, cake_slice_t word, field_t *field)
{
    const char *text = word.len > 0 ? word.data : "";
    int64_t width = 0;
    field->is_signed = (text[0] | 32) == 'i';
    bool is_known =
        (field->is_signed || (text[0] | 32) == 'u') && cake__resp_integer(cake__slice(text + 1, word.len - 1), &width);
    field->width = (unsigned)width;
    return (is_known && width >= 1 && width <= 63 + field->is_signed) ||
           cake__answer_error(
               call,
               "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.");
}

/* The words from *i on, which then is behind them. */
static bool read_field(cake__resp_call_t *call, size_t *i, field_t *field)
{
    static const char *const verbs[] = {"get", "set", "incrby", "overflow", NULL};
    static const char *const overflows[] = {"wrap", "sat", "fail", NULL};
    const cake_slice_t *words = call->words + *i;
    int verb = cake__word_among(words[0], verbs);
    *i += verb == OVERFLOW ? 2 : verb == GET ? 3 : 4;
    if (verb < 0 || *i > call->count)
        return cake__syntax_error(call);
    field->verb = (verb_t)verb;
    if (verb == OVERFLOW) {
        int overflow = cake__word_among(words[1], overflows);
        field->overflow = overflow < 0 ? WRAP : (overflow_t)overflow;
        return overflow >= 0 || cake__answer_error(call, "ERR Invalid OVERFLOW type specified");
    }
    if (!read_type(call, words[1], field) || !read_offset(call, words[2], field->width, &field->at))
        return false;
    if (verb != GET && cake__is_named(call, "bitfield_ro"))
        return cake__answer_error(call, "ERR BITFIELD_RO only supports the GET subcommand");
    return verb == GET ||
           (cake__word_integer(call, words[3], &field->number) && (verb == SET || cake__may_exclude(call)));
}

static int64_t get_field(cake_slice_t text, const field_t *field)
{
    uint64_t sign = field->is_signed ? UINT64_C(1) << (field->width - 1) : 0;
    return (int64_t)((get_bits(text, (uint64_t)field->at, field->width) ^ sign) - sign);
}

/* False: the number does not fit, and is to fail. */
static bool change_field(uint8_t *text, const field_t *field, int64_t old)
{
    int64_t most = (int64_t)((UINT64_C(1) << (field->width - field->is_signed)) - 1);
    int64_t least = field->is_signed ? -most - 1 : 0, sum;
    bool is_beyond = __builtin_add_overflow(field->verb == INCRBY ? old : 0, field->number, &sum);
    bool is_low = field->number < 0 && (field->is_signed || field->verb == INCRBY); /* else it is taken as unsigned */
    is_beyond |= sum < least || sum > most;
    if (is_beyond && field->overflow == FAIL)
        return false;
    sum = !is_beyond || field->overflow == WRAP ? sum : is_low ? least : most;
    set_bits(text, (uint64_t)field->at, field->width, (uint64_t)sum);
    return true;
}

/* changed: the same bytes as text; NULL if no field is written */
static void reply_fields(cake__resp_call_t *call, cake_slice_t text, uint8_t *changed)
{
    field_t field = {0};
    for (size_t i = 2; i < call->count && read_field(call, &i, &field);) {
        if (field.verb == OVERFLOW)
            continue;
        int64_t old = get_field(text, &field);
        if (field.verb != GET && changed != NULL && !change_field(changed, &field, old))
            cake__reply_null(&call->reply);
        else
            cake__reply_integer(&call->reply, field.verb == INCRBY ? get_field(text, &field) : old);
    }
}

static void run_bitfield(cake__resp_call_t *call)
{
    cake__string_t string;
    field_t field = {0};
    size_t count = 0, needed = 0; /* bytes, by those that write */
    for (size_t i = 2; i < call->count; count += field.verb != OVERFLOW) {
        if (!read_field(call, &i, &field))
            return;
        if (field.verb == SET || field.verb == INCRBY)
            needed = (size_t)cake__max_u64(needed, ((uint64_t)field.at + field.width + 7) / 8);
    }
    if (!cake__read_string(call, call->words[1], &string))
        return;
    size_t len = (size_t)cake__max_u64(needed, string.text.len);
    uint8_t *text = needed > 0 ? cake__copy_text(call, string.text, len) : NULL;
    if (needed > 0 && text == NULL)
        return;
    cake__reply_array(&call->reply, count);
    reply_fields(call, text != NULL ? cake__slice(text, len) : string.text, text);
    if (text != NULL)
        write_bits(call, &string, text, len);
}

const cake__command_t cake__bit_rows[] = {
    {"bitcount", run_bitcount, -2, READS, 1, 1, 1},    {"bitfield", run_bitfield, -2, WRITES, 1, 1, 1},
    {"bitfield_ro", run_bitfield, -2, READS, 1, 1, 1}, {"bitop", run_bitop, -4, STORES, 2, -1, 1},
    {"bitpos", run_bitpos, -3, READS, 1, 1, 1},        {"getbit", run_getbit, 3, READS, 1, 1, 1},
    {"setbit", run_setbit, 4, WRITES, 1, 1, 1},        {NULL},
};
