/* Commands on strings, and on the numbers among them. */
#include <stdio.h>

#include "resp/clients/channels.h"
#include "resp/commands/table.h"
#include "resp/protocol/request.h"

/* False, with the error: the key is of another type. */
static bool read_string(cake__resp_call_t *call, cake_slice_t key, cake__string_t *out)
{
    cake__string_get(call->plan, key, out);
    return out->is_there || cake__key_is(call, key, CAKE__KEY_STRING);
}

static void reply_string(cake__resp_call_t *call, const cake__string_t *string)
{
    if (string->is_there)
        cake__reply_bulk(&call->reply, string->text);
    else
        cake__reply_null(&call->reply);
}

/* In place of whatever the key is. */
static void replace(cake__resp_call_t *call, cake_slice_t key, cake_slice_t value, uint64_t expires_ms)
{
    cake__key_kind_t kind = cake__key_kind(call->plan, key);
    if (kind != CAKE__KEY_NONE && kind != CAKE__KEY_STRING)
        (void)cake__key_delete(call->plan, key);
    cake__string_set(call->plan, key, value, expires_ms);
    cake__notify(call, '$', "set", key);
    if (expires_ms != 0)
        cake__notify(call, 'g', "expire", key);
    if (kind == CAKE__KEY_NONE)
        cake__notify(call, 'n', "new", key);
}

static void run_get(cake__resp_call_t *call)
{
    cake__string_t string;
    if (read_string(call, call->words[1], &string))
        reply_string(call, &string);
}

static void run_strlen(cake__resp_call_t *call)
{
    cake__string_t string;
    if (read_string(call, call->words[1], &string))
        cake__reply_integer(&call->reply, (int64_t)string.text.len);
}

static bool read_expiry(cake__resp_call_t *call, cake_slice_t text, bool is_seconds, bool is_absolute, uint64_t *out)
{
    int64_t number, most = INT64_MAX / 2;
    if (!cake__word_integer(call, text, &number))
        return false;
    if (number <= 0 || (is_seconds && number > most / 1000) || number > most) {
        char name[32] = "";
        for (size_t i = 0; i < call->words[0].len && i < sizeof name - 1; i++)
            name[i] = (char)(((const char *)call->words[0].data)[i] | 32);
        cake__reply_error(&call->reply, "ERR invalid expire time in '%s' command", name);
        return false;
    }
    uint64_t ms = (uint64_t)number * (is_seconds ? 1000 : 1);
    *out = is_absolute ? ms : call->plan->now_ms + ms;
    return true;
}

typedef struct {
    bool only_new, only_old, gets, keeps, persists, has_expiry, has_value;
    uint64_t expires_ms;
    cake_slice_t equal;
} set_t;

/* The options from word `i` on. */
static bool read_options(cake__resp_call_t *call, size_t i, bool is_getex, set_t *out)
{
    static const struct {
        const char *name;
        bool is_seconds, is_absolute;
    } times[] = {{"ex", true, false}, {"px", false, false}, {"exat", true, true}, {"pxat", false, true}};
    for (; i < call->count; i++) {
        size_t t = 0;
        while (t < CAKE_COUNT_OF(times) && !cake__word_is(call->words[i], times[t].name))
            t++;
        if (t < CAKE_COUNT_OF(times) && i + 1 < call->count && !out->has_expiry && !out->keeps && !out->persists) {
            out->has_expiry = true;
            if (!read_expiry(call, call->words[++i], times[t].is_seconds, times[t].is_absolute, &out->expires_ms))
                return false;
        } else if (is_getex && cake__word_is(call->words[i], "persist") && !out->has_expiry) {
            out->persists = true;
        } else if (!is_getex && cake__word_is(call->words[i], "nx") && !out->only_old && !out->has_value) {
            out->only_new = true;
        } else if (!is_getex && cake__word_is(call->words[i], "xx") && !out->only_new && !out->has_value) {
            out->only_old = true;
        } else if (!is_getex && cake__word_is(call->words[i], "get")) {
            out->gets = true;
        } else if (!is_getex && cake__word_is(call->words[i], "keepttl") && !out->has_expiry) {
            out->keeps = true;
        } else if (!is_getex && cake__word_is(call->words[i], "ifeq") && i + 1 < call->count && !out->only_new &&
                   !out->only_old) {
            out->has_value = true;
            out->equal = call->words[++i];
        } else {
            cake__syntax_error(call);
            return false;
        }
    }
    return true;
}

static void run_set(cake__resp_call_t *call)
{
    set_t set = {0};
    cake__string_t old = {0};
    if (!read_options(call, 3, false, &set))
        return;
    if ((set.only_new || set.gets || set.has_value) && !cake__may_exclude(call))
        return;
    if ((set.gets || set.has_value) && !read_string(call, call->words[1], &old))
        return;
    if (set.keeps)
        cake__string_get(call->plan, call->words[1], &old);
    bool is_there = (set.only_new || set.only_old) && cake__key_kind(call->plan, call->words[1]) != CAKE__KEY_NONE;
    bool is_equal = !set.has_value || (old.is_there && cake__slice_equal(old.text, set.equal));
    bool is_refused = (set.only_new && is_there) || (set.only_old && !is_there) || !is_equal;
    if (set.gets)
        reply_string(call, &old);
    else if (is_refused)
        cake__reply_null(&call->reply);
    if (is_refused)
        return;
    if (!set.gets)
        cake__reply_status(&call->reply, "OK");
    replace(call, call->words[1], call->words[2], set.keeps ? old.expires_ms : set.expires_ms);
}

static void set_for(cake__resp_call_t *call, bool is_seconds)
{
    uint64_t expires_ms;
    if (!read_expiry(call, call->words[2], is_seconds, false, &expires_ms))
        return;
    replace(call, call->words[1], call->words[3], expires_ms);
    cake__reply_status(&call->reply, "OK");
}

static void run_setex(cake__resp_call_t *call)
{
    set_for(call, true);
}

static void run_psetex(cake__resp_call_t *call)
{
    set_for(call, false);
}

static void run_setnx(cake__resp_call_t *call)
{
    bool is_there = cake__key_kind(call->plan, call->words[1]) != CAKE__KEY_NONE;
    if (!is_there)
        cake__string_set(call->plan, call->words[1], call->words[2], 0);
    cake__reply_integer(&call->reply, !is_there);
}

static void run_getset(cake__resp_call_t *call)
{
    cake__string_t old;
    if (!read_string(call, call->words[1], &old))
        return;
    reply_string(call, &old);
    cake__string_set(call->plan, call->words[1], call->words[2], 0);
}

static void run_getdel(cake__resp_call_t *call)
{
    cake__string_t old;
    if (!read_string(call, call->words[1], &old))
        return;
    reply_string(call, &old);
    if (old.is_there)
        (void)cake__key_delete(call->plan, call->words[1]);
}

static void run_getex(cake__resp_call_t *call)
{
    set_t set = {0};
    cake__string_t string;
    if (!read_options(call, 2, true, &set) || !read_string(call, call->words[1], &string))
        return;
    reply_string(call, &string);
    if (string.is_there && (set.has_expiry || (set.persists && string.expires_ms != 0)))
        cake__key_expire(call->plan, call->words[1], set.expires_ms);
}

static void run_mget(cake__resp_call_t *call)
{
    cake__reply_array(&call->reply, call->count - 1);
    for (size_t i = 1; i < call->count; i++) {
        cake__string_t string;
        cake__string_get(call->plan, call->words[i], &string);
        reply_string(call, &string);
    }
}

static bool has_pairs(cake__resp_call_t *call)
{
    if (call->count % 2 == 0)
        cake__reply_error(&call->reply, "ERR wrong number of arguments for '%.*s' command", (int)call->words[0].len,
                          (const char *)call->words[0].data);
    return call->count % 2 != 0;
}

static void set_many(cake__resp_call_t *call)
{
    for (size_t i = 1; i < call->count; i += 2)
        replace(call, call->words[i], call->words[i + 1], 0);
}

static void run_mset(cake__resp_call_t *call)
{
    if (!has_pairs(call))
        return;
    set_many(call);
    cake__reply_status(&call->reply, "OK");
}

static void run_msetnx(cake__resp_call_t *call)
{
    bool is_there = false;
    if (!has_pairs(call))
        return;
    for (size_t i = 1; i < call->count; i += 2)
        is_there |= cake__key_kind(call->plan, call->words[i]) != CAKE__KEY_NONE;
    if (!is_there)
        set_many(call);
    cake__reply_integer(&call->reply, !is_there);
}

/* ---- parts of strings ---------------------------------------------------------------------------------------------*/

#define STRING_MAX (512u << 20)

/* The string with `with` at a place, and zeros up to there. */
static void write_at(cake__resp_call_t *call, const cake__string_t *string, uint64_t at, cake_slice_t with)
{
    uint64_t limit = cake__min_u64(STRING_MAX, call->plan->store->options.max_value_bytes);
    uint64_t len = cake__max_u64(string->text.len, at + with.len);
    if (at > limit || len > limit) {
        cake__reply_error(&call->reply, "ERR string exceeds maximum allowed size (proto-max-bulk-len)");
        return;
    }
    uint8_t *text = cake__calloc(call->plan->alloc, 1, len + 1);
    if (text == NULL) {
        call->plan->err = CAKE_ENOMEM;
        return;
    }
    if (string->text.len > 0)
        memcpy(text, string->text.data, string->text.len);
    if (with.len > 0)
        memcpy(text + at, with.data, with.len);
    cake__string_set(call->plan, call->words[1], cake__slice(text, (size_t)len), string->expires_ms);
    cake__notify(call, '$', cake__word_is(call->words[0], "append") ? "append" : "setrange", call->words[1]);
    cake__free(call->plan->alloc, text);
    cake__reply_integer(&call->reply, (int64_t)len);
}

static void run_append(cake__resp_call_t *call)
{
    cake__string_t string;
    if (read_string(call, call->words[1], &string))
        write_at(call, &string, string.text.len, call->words[2]);
}

static void run_setrange(cake__resp_call_t *call)
{
    cake__string_t string;
    int64_t at;
    if (!cake__word_integer(call, call->words[2], &at))
        return;
    if (at < 0)
        cake__reply_error(&call->reply, "ERR offset is out of range");
    else if (!read_string(call, call->words[1], &string))
        return;
    else if (call->words[3].len == 0)
        cake__reply_integer(&call->reply, (int64_t)string.text.len);
    else
        write_at(call, &string, (uint64_t)at, call->words[3]);
}

static void run_getrange(cake__resp_call_t *call)
{
    cake__string_t string;
    int64_t from, to;
    if (!cake__word_integer(call, call->words[2], &from) || !cake__word_integer(call, call->words[3], &to) ||
        !read_string(call, call->words[1], &string))
        return;
    int64_t len = (int64_t)string.text.len;
    if (from < 0 && to < 0 && from > to)
        len = 0;
    from = from < 0 ? (from + len < 0 ? 0 : from + len) : from;
    to = to < 0 ? (to + len < 0 ? 0 : to + len) : to;
    to = to >= len ? len - 1 : to;
    bool is_empty = len == 0 || from > to;
    cake__reply_bulk(&call->reply, is_empty
                                       ? cake__slice("", 0)
                                       : cake__slice((const char *)string.text.data + from, (size_t)(to - from + 1)));
}

/* ---- what two have in common --------------------------------------------------------------------------------------*/

#define COMPARED_MAX (64u << 20) /* products of lengths */

typedef struct {
    bool has_len, has_index, has_lens;
    int64_t least;
} common_t;

static bool read_common(cake__resp_call_t *call, common_t *out)
{
    for (size_t i = 3; i < call->count; i++) {
        if (cake__word_is(call->words[i], "len")) {
            out->has_len = true;
        } else if (cake__word_is(call->words[i], "idx")) {
            out->has_index = true;
        } else if (cake__word_is(call->words[i], "withmatchlen")) {
            out->has_lens = true;
        } else if (cake__word_is(call->words[i], "minmatchlen") && i + 1 < call->count) {
            if (!cake__word_integer(call, call->words[++i], &out->least))
                return false;
        } else {
            cake__syntax_error(call);
            return false;
        }
    }
    if (out->has_len && out->has_index)
        cake__reply_error(&call->reply, "ERR If you want both the length and indexes, please just use IDX.");
    return !(out->has_len && out->has_index);
}

static void reply_match(cake__resp_call_t *call, const common_t *common, size_t a, size_t b, size_t len)
{
    const size_t from[] = {a, b};
    cake__reply_array(&call->reply, common->has_lens ? 3 : 2);
    for (int i = 0; i < 2; i++) {
        cake__reply_array(&call->reply, 2);
        cake__reply_integer(&call->reply, (int64_t)from[i]);
        cake__reply_integer(&call->reply, (int64_t)(from[i] + len - 1));
    }
    if (common->has_lens)
        cake__reply_integer(&call->reply, (int64_t)len);
}

/* lens[i][j]: how long the longest common part of the first i and the first j bytes is. */
static void run_lcs(cake__resp_call_t *call)
{
    cake__string_t one, two;
    common_t common = {0};
    if (!read_common(call, &common) || !read_string(call, call->words[1], &one) ||
        !read_string(call, call->words[2], &two))
        return;
    const uint8_t *a = one.text.data, *b = two.text.data;
    size_t rows = one.text.len + 1, columns = two.text.len + 1;
    uint32_t *lens =
        rows * columns > COMPARED_MAX ? NULL : cake__calloc(call->plan->alloc, rows * columns, sizeof *lens);
    if (lens == NULL) {
        cake__reply_error(&call->reply, "ERR Insufficient memory, failed allocating transient memory for LCS");
        return;
    }
    for (size_t i = 1; i < rows; i++) {
        for (size_t j = 1; j < columns; j++)
            lens[i * columns + j] =
                a[i - 1] == b[j - 1] ? lens[(i - 1) * columns + j - 1] + 1
                                     : (uint32_t)cake__max_u64(lens[(i - 1) * columns + j], lens[i * columns + j - 1]);
    }
    size_t len = lens[rows * columns - 1], left = len, i = rows - 1, j = columns - 1, count = 0, run = 0;
    uint8_t *text = cake__calloc(call->plan->alloc, 1, len + 1);
    cake__buf_t matches;
    cake__buf_init(&matches, call->plan->alloc);
    cake__resp_call_t aside = *call;
    aside.reply.out = &matches;
    while (text != NULL && (i > 0 && j > 0)) {
        bool is_same = a[i - 1] == b[j - 1];
        if (is_same) {
            text[--left] = a[i - 1];
            run++;
            i--;
            j--;
        }
        bool ends = run > 0 && (!is_same || i == 0 || j == 0 || a[i - 1] != b[j - 1]);
        if (ends && (int64_t)run >= common.least) {
            reply_match(&aside, &common, i, j, run);
            count++;
        }
        run = ends ? 0 : run;
        if (!is_same && lens[(i - 1) * columns + j] > lens[i * columns + j - 1])
            i--;
        else if (!is_same)
            j--;
    }
    if (text == NULL || matches.err != 0) {
        call->plan->err = CAKE_ENOMEM;
    } else if (common.has_index) {
        cake__reply_map(&call->reply, 2);
        cake__reply_text(&call->reply, "matches");
        cake__reply_array(&call->reply, count);
        cake__put_bytes(call->reply.out, matches.data, matches.len);
        cake__reply_text(&call->reply, "len");
        cake__reply_integer(&call->reply, (int64_t)len);
    } else if (common.has_len) {
        cake__reply_integer(&call->reply, (int64_t)len);
    } else {
        cake__reply_bulk(&call->reply, cake__slice(text, len));
    }
    cake__buf_free(&matches);
    cake__free(call->plan->alloc, text);
    cake__free(call->plan->alloc, lens);
}

/* ---- numbers ------------------------------------------------------------------------------------------------------*/

static void add(cake__resp_call_t *call, int64_t by)
{
    int64_t sum;
    if (!cake__key_is(call, call->words[1], CAKE__KEY_STRING))
        return;
    cake__added_t added = cake__string_add(call->plan, call->words[1], by, &sum);
    if (added != CAKE__ADDED) {
        cake__reply_error(&call->reply, added == CAKE__ADDED_TOO_MUCH ? "ERR increment or decrement would overflow"
                                                                      : "ERR value is not an integer or out of range");
        return;
    }
    cake__reply_integer(&call->reply, sum);
    cake__notify(call, '$', "incrby", call->words[1]);
}

static void run_incr(cake__resp_call_t *call)
{
    add(call, 1);
}

static void run_decr(cake__resp_call_t *call)
{
    add(call, -1);
}

static void run_incrby(cake__resp_call_t *call)
{
    int64_t by;
    if (cake__word_integer(call, call->words[2], &by))
        add(call, by);
}

static void run_decrby(cake__resp_call_t *call)
{
    int64_t by;
    if (!cake__word_integer(call, call->words[2], &by))
        return;
    if (by == INT64_MIN)
        cake__reply_error(&call->reply, "ERR decrement would overflow");
    else
        add(call, -by);
}

/* Of two nodes that add at once, one would be lost: so only in a cache. */
static void run_incrbyfloat(cake__resp_call_t *call)
{
    cake__string_t string;
    double number = 0, by;
    char room[40];
    if (!cake__word_double(call, call->words[2], &by) || !read_string(call, call->words[1], &string) ||
        (string.is_there && !cake__word_double(call, string.text, &number)))
        return;
    number += by;
    if (number - number != 0) {
        cake__reply_error(&call->reply, "ERR increment would produce NaN or Infinity");
        return;
    }
    const cake_slice_t text = cake__slice(room, cake__double_text(number, room));
    cake__string_set(call->plan, call->words[1], text, string.expires_ms);
    cake__reply_bulk(&call->reply, text);
}

const cake__command_t cake__string_commands[] = {
    {"append", run_append, 3, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"decr", run_decr, 2, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"decrby", run_decrby, 3, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"get", run_get, 2, 0, 1, 1, 1},
    {"getdel", run_getdel, 2, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, 1, 1},
    {"getex", run_getex, -2, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"getrange", run_getrange, 4, 0, 1, 1, 1},
    {"getset", run_getset, 3, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, 1, 1},
    {"incr", run_incr, 2, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"incrby", run_incrby, 3, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"incrbyfloat", run_incrbyfloat, 3, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, 1, 1},
    {"lcs", run_lcs, -3, 0, 1, 2, 1},
    {"mget", run_mget, -2, 0, 1, -1, 1},
    {"mset", run_mset, -3, CAKE__COMMAND_WRITES, 1, -1, 2},
    {"msetnx", run_msetnx, -3, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, -1, 2},
    {"psetex", run_psetex, 4, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"set", run_set, -3, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"setex", run_setex, 4, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"setnx", run_setnx, 3, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, 1, 1},
    {"setrange", run_setrange, 4, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"strlen", run_strlen, 2, 0, 1, 1, 1},
    {"substr", run_getrange, 4, 0, 1, 1, 1},
    {NULL},
};
