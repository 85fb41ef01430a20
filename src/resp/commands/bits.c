/* Commands on the bits of strings. */
#include "resp/clients/channels.h"
#include "resp/commands/table.h"
#include "resp/protocol/request.h"

#define BITS_MAX ((int64_t)4 << 30)

static bool read_string(cake__resp_call_t *call, cake_slice_t key, cake__string_t *out)
{
    cake__string_get(call->plan, key, out);
    return out->is_there || cake__key_is(call, key, CAKE__KEY_STRING);
}

static bool read_offset(cake__resp_call_t *call, int64_t *out)
{
    if (cake__resp_integer(call->words[2], out) && *out >= 0 && *out < BITS_MAX)
        return true;
    cake__reply_error(&call->reply, "ERR bit offset is not an integer or out of range");
    return false;
}

static int bit_at(cake_slice_t text, uint64_t at)
{
    return at / 8 < text.len ? ((const uint8_t *)text.data)[at / 8] >> (7 - at % 8) & 1 : 0;
}

static void run_getbit(cake__resp_call_t *call)
{
    cake__string_t string;
    int64_t at;
    if (read_offset(call, &at) && read_string(call, call->words[1], &string))
        cake__reply_integer(&call->reply, bit_at(string.text, (uint64_t)at));
}

static void run_setbit(cake__resp_call_t *call)
{
    cake__string_t string;
    int64_t at, bit;
    if (!read_offset(call, &at))
        return;
    if (!cake__resp_integer(call->words[3], &bit) || (bit != 0 && bit != 1)) {
        cake__reply_error(&call->reply, "ERR bit is not an integer or out of range");
        return;
    }
    if (!read_string(call, call->words[1], &string))
        return;
    size_t len = (size_t)cake__max_u64(string.text.len, (uint64_t)at / 8 + 1);
    if (len > call->plan->store->options.max_value_bytes) {
        cake__reply_error(&call->reply, "ERR string exceeds maximum allowed size (proto-max-bulk-len)");
        return;
    }
    uint8_t *text = cake__calloc(call->plan->alloc, 1, len);
    if (text == NULL) {
        call->plan->err = CAKE_ENOMEM;
        return;
    }
    if (string.text.len > 0)
        memcpy(text, string.text.data, string.text.len);
    cake__reply_integer(&call->reply, bit_at(string.text, (uint64_t)at));
    uint8_t mask = (uint8_t)(0x80 >> at % 8);
    text[at / 8] = (uint8_t)(bit != 0 ? text[at / 8] | mask : text[at / 8] & ~mask);
    cake__string_set(call->plan, call->words[1], cake__slice(text, len), string.expires_ms);
    cake__notify(call, '$', "setbit", call->words[1]);
    cake__free(call->plan->alloc, text);
}

/* The bits from..to that words `i` and `i + 1` name, in bytes unless a word says BIT. False: none, or an error, which
 * *has_failed tells. */
static bool read_bits(cake__resp_call_t *call, size_t i, size_t len, uint64_t *first, uint64_t *last, bool *has_failed)
{
    int64_t from = 0, to = -1, count = (int64_t)len;
    bool in_bits = call->count > i + 2 && cake__word_is(call->words[i + 2], "bit");
    *has_failed = true;
    if (call->count > i + 2 && !in_bits && !cake__word_is(call->words[i + 2], "byte")) {
        cake__syntax_error(call);
        return false;
    }
    if ((call->count > i && !cake__word_integer(call, call->words[i], &from)) ||
        (call->count > i + 1 && !cake__word_integer(call, call->words[i + 1], &to)))
        return false;
    *has_failed = false;
    count *= in_bits ? 8 : 1;
    bool is_backwards = from < 0 && to < 0 && from > to;
    from = from < 0 ? (from + count < 0 ? 0 : from + count) : from;
    to = to < 0 ? (to + count < 0 ? 0 : to + count) : to;
    to = to >= count ? count - 1 : to;
    *first = (uint64_t)from * (in_bits ? 1 : 8);
    *last = in_bits ? (uint64_t)to : (uint64_t)to * 8 + 7;
    return count > 0 && from <= to && !is_backwards;
}

static void run_bitcount(cake__resp_call_t *call)
{
    cake__string_t string;
    uint64_t first, last;
    int64_t count = 0;
    bool has_failed;
    if (call->count == 3 || call->count > 5) {
        cake__syntax_error(call);
        return;
    }
    if (!read_string(call, call->words[1], &string))
        return;
    bool has_some = read_bits(call, 2, string.text.len, &first, &last, &has_failed);
    if (has_failed)
        return;
    const uint8_t *bytes = string.text.data;
    for (uint64_t at = first; has_some && at <= last;) {
        bool is_whole = at % 8 == 0 && at + 7 <= last;
        count += is_whole ? __builtin_popcount(bytes[at / 8]) : bit_at(string.text, at);
        at += is_whole ? 8 : 1;
    }
    cake__reply_integer(&call->reply, count);
}

static void run_bitpos(cake__resp_call_t *call)
{
    cake__string_t string;
    uint64_t first, last, at;
    int64_t bit;
    bool has_failed;
    if (!cake__word_integer(call, call->words[2], &bit))
        return;
    if (bit != 0 && bit != 1) {
        cake__reply_error(&call->reply, "ERR The bit argument must be 1 or 0.");
        return;
    }
    if (!read_string(call, call->words[1], &string))
        return;
    bool has_some = read_bits(call, 3, string.text.len, &first, &last, &has_failed);
    if (has_failed)
        return;
    if (string.text.len == 0) {
        cake__reply_integer(&call->reply, bit == 0 ? 0 : -1);
        return;
    }
    for (at = first; has_some && at <= last && bit_at(string.text, at) != bit; at++)
        ;
    bool is_found = has_some && at <= last;
    bool goes_on = bit == 0 && call->count < 5 && has_some; /* zeros follow the string */
    cake__reply_integer(&call->reply, is_found ? (int64_t)at : goes_on ? (int64_t)string.text.len * 8 : -1);
}

static void run_bitop(cake__resp_call_t *call)
{
    static const char *const names[] = {"and", "or", "xor", "not"};
    size_t how = 0, len = 0;
    cake__string_t string;
    while (how < 4 && !cake__word_is(call->words[1], names[how]))
        how++;
    if (how == 4) {
        cake__syntax_error(call);
        return;
    }
    if (how == 3 && call->count != 4) {
        cake__reply_error(&call->reply, "ERR BITOP NOT must be called with a single source key.");
        return;
    }
    for (size_t i = 3; i < call->count; i++) {
        if (!read_string(call, call->words[i], &string))
            return;
        len = (size_t)cake__max_u64(len, string.text.len);
    }
    uint8_t *text = cake__calloc(call->plan->alloc, 1, len + 1);
    if (text == NULL) {
        call->plan->err = CAKE_ENOMEM;
        return;
    }
    for (size_t i = 3; i < call->count; i++) {
        cake__string_get(call->plan, call->words[i], &string);
        const uint8_t *bytes = string.text.data;
        for (size_t at = 0; at < len; at++) {
            uint8_t byte = at < string.text.len ? bytes[at] : 0;
            text[at] = (uint8_t)(how == 3   ? ~byte
                                 : i == 3   ? byte
                                 : how == 0 ? text[at] & byte
                                 : how == 1 ? text[at] | byte
                                            : text[at] ^ byte);
        }
    }
    (void)cake__key_delete(call->plan, call->words[2]);
    if (len > 0)
        cake__string_set(call->plan, call->words[2], cake__slice(text, len), 0);
    cake__free(call->plan->alloc, text);
    cake__reply_integer(&call->reply, (int64_t)len);
}

const cake__command_t cake__bit_commands[] = {
    {"bitcount", run_bitcount, -2, 0, 1, 1, 1},
    {"bitop", run_bitop, -4, CAKE__COMMAND_WRITES, 2, -1, 1},
    {"bitpos", run_bitpos, -3, 0, 1, 1, 1},
    {"getbit", run_getbit, 3, 0, 1, 1, 1},
    {"setbit", run_setbit, 4, CAKE__COMMAND_WRITES, 1, 1, 1},
    {NULL},
};
