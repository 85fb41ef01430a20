/* string.c has the commands on strings, and on the numbers that strings hold. */
#include "resp/commands/types/string.h"

#include <inttypes.h>
#include <stdio.h>
#include <xxhash.h>

#include "resp/commands/args.h"
#include "types/engine/db.h"
#include "types/engine/direct.h"

#define COMPARED_MAX (16u << 20) /* LCS limits the product of both lengths, so the shorter length fits 16 bits. */

#define SCANNED_PER_OPERATION 128u
#define DIGEST_DIGITS         16u

bool cake__read_string(cake__resp_call_t *call, cake_slice_t key, cake__string_t *out)
{
    cake__string_get(call->txn, key, out);
    return out->exists || cake__check_type(call, key, CAKE__KEY_STRING);
}

void cake__visit_string(cake__resp_call_t *call, cake__text_fn fn, void *arg)
{
    if (!cake__string_visit(call->txn, call->argv[1], fn, arg) &&
        cake__check_type(call, call->argv[1], CAKE__KEY_STRING))
        fn(arg, cake__slice("", 0), 0);
}

void cake__write_string(cake__resp_call_t *call, cake_slice_t key, cake_slice_t text, uint64_t expires_ms,
                        const char *event)
{
    cake__notify_new(call, key);
    cake__string_set(call->txn, key, text, expires_ms);
    cake__notify_change(call, CAKE__KEY_STRING, event, key);
}

bool cake__check_string_length(cake__resp_call_t *call, uint64_t len)
{
    return len <= cake__max_string_bytes(call->txn) ||
           cake__reject(call, "ERR string exceeds maximum allowed size (--max-value-mib)");
}

bool cake__spend_on_bytes(cake__resp_call_t *call, uint64_t bytes)
{
    return !call->db.has_dataset || cake__direct_spend(call->txn, (size_t)(bytes / SCANNED_PER_OPERATION));
}

uint8_t *cake__copy_string(cake__resp_call_t *call, cake_slice_t text, uint64_t len)
{
    if (!cake__check_string_length(call, len))
        return NULL;
    uint8_t *copy = cake__calloc(call->txn->alloc, 1, (size_t)len + 1);
    if (copy == NULL)
        cake__txn_fail(call->txn, CAKE_ENOMEM);
    else if (text.len > 0)
        memcpy(copy, text.data, text.len);
    return copy;
}

cake__span_t cake__string_span(size_t count, int64_t from, int64_t to)
{
    return cake__span_of(count, from, to < -(int64_t)count && (from >= 0 || from <= to) ? 0 : to);
}

/* ---- Reading and deleting ---------------------------------------------------------------------------------------- */

static void reply_string(cake__resp_call_t *call, const cake__string_t *string)
{
    cake__reply_value(call, string->exists ? &string->text : NULL);
}

static void run_get(cake__resp_call_t *call)
{
    cake__string_t string;
    if (cake__read_string(call, call->argv[1], &string))
        reply_string(call, &string);
}

/* Prefetches the keys from argument `first` on, as many as one prefetch accepts. */
static void prefetch_keys(cake__resp_call_t *call, size_t first)
{
    cake__prefetch_t keys[CAKE__PREFETCH_MAX];
    const size_t count = (size_t)cake__min_u64(call->argc - first, CAKE__PREFETCH_MAX);
    for (size_t i = 0; i < count; i++)
        keys[i] = (cake__prefetch_t){.key = call->argv[first + i]};
    cake__db_prefetch(call->txn->db, keys, count);
}

static void run_mget(cake__resp_call_t *call)
{
    cake__reply_array(&call->reply, call->argc - 1);
    for (size_t i = 1; i < call->argc; i++) {
        cake__string_t string;
        size_t read_mark = call->txn->read_count;
        if (call->txn->has_directory && (i - 1) % CAKE__PREFETCH_MAX == 0)
            prefetch_keys(call, i);
        cake__string_get(call->txn, call->argv[i], &string);
        ++*(string.exists ? &call->hits : &call->misses);
        reply_string(call, &string);
        cake__txn_release_to(call->txn, read_mark);
    }
}

static void run_getdel(cake__resp_call_t *call)
{
    cake__string_t string;
    if (!cake__read_string(call, call->argv[1], &string))
        return;
    reply_string(call, &string);
    if (string.exists)
        (void)cake__delete(call, call->argv[1]);
}

static void run_delifeq(cake__resp_call_t *call)
{
    cake__string_t string;
    if (cake__read_string(call, call->argv[1], &string))
        cake__reply_integer(&call->reply, string.exists && cake__slice_equal(string.text, call->argv[2]) &&
                                              cake__delete(call, call->argv[1]));
}

/* ---- Digests and DELEX ------------------------------------------------------------------------------------------- */

/* Clients compute the same digest locally, so it must be the 64-bit XXH3 without a seed, in hexadecimal digits. */
typedef struct {
    char text[DIGEST_DIGITS + 1];
} digest_t;

/* Returns false if the transaction has paused or failed. */
static bool compute_digest(cake__resp_call_t *call, cake_slice_t text, digest_t *out)
{
    if (!cake__spend_on_bytes(call, text.len))
        return false;
    (void)snprintf(out->text, sizeof out->text, "%016" PRIx64, (uint64_t)XXH3_64bits(text.data, text.len));
    return true;
}

/* A malformed digest differs from every digest, so IFDNE would delete any string without this check. */
static bool check_digest(cake__resp_call_t *call, cake_slice_t arg)
{
    digest_t digest = {0};
    if (arg.len == DIGEST_DIGITS)
        memcpy(digest.text, arg.data, arg.len);
    return strspn(digest.text, "0123456789abcdefABCDEF") == DIGEST_DIGITS ||
           cake__reject(call, "ERR the digest must be exactly 16 hexadecimal characters");
}

static void run_digest(cake__resp_call_t *call)
{
    cake__string_t string;
    digest_t digest;
    if (!cake__read_string(call, call->argv[1], &string))
        return;
    if (!string.exists)
        cake__reply_null(&call->reply);
    else if (compute_digest(call, string.text, &digest))
        cake__reply_text(&call->reply, digest.text);
}

/* The conditions IFEQ, IFNE, IFDEQ and IFDNE have the numbers 0 to 3, which consist of these bits. */
enum { IS_NEGATED = 1, HAS_DIGEST = 2 };

/* Reads the string in argument 1, and compares it. A missing key differs from every value. Returns false after an error
 * reply, or if the transaction has paused. */
static bool test_string(cake__resp_call_t *call, unsigned condition, cake_slice_t expected, cake__string_t *string,
                        bool *is_true)
{
    const bool has_digest = (condition & HAS_DIGEST) != 0;
    digest_t digest = {0};
    if ((has_digest && !check_digest(call, expected)) || !cake__require_atomic(call) ||
        !cake__read_string(call, call->argv[1], string) ||
        (has_digest && string->exists && !compute_digest(call, string->text, &digest)))
        return false;
    const bool is_equal = string->exists && (has_digest ? cake__arg_is(expected, digest.text)
                                                        : cake__slice_equal(expected, string->text));
    *is_true = is_equal != ((condition & IS_NEGATED) != 0);
    return true;
}

static void delete_on_condition(cake__resp_call_t *call)
{
    static const char *const names[] = {"ifeq", "ifne", "ifdeq", "ifdne", NULL};
    const int condition = cake__arg_index(call->argv[2], names);
    cake__string_t string;
    bool is_true = false;
    if (condition < 0)
        (void)cake__syntax_error(call);
    else if (test_string(call, (unsigned)condition, call->argv[3], &string, &is_true))
        cake__reply_integer(&call->reply, is_true && string.exists && cake__delete(call, call->argv[1]));
}

static void run_delex(cake__resp_call_t *call)
{
    if (call->argc == 2)
        cake__reply_integer(&call->reply, cake__delete(call, call->argv[1]));
    else if (call->argc == 4 || cake__wrong_arity(call))
        delete_on_condition(call);
}

/* DELEX works like DEL, unless it has a condition. */
static unsigned refine_delex(const cake__command_t *command, const cake_slice_t *argv, size_t argc)
{
    return (command->flags | CMD_VALIDATED) & ~(unsigned)(CMD_BLIND | CMD_IGNORES_VALUE);
}

/* ---- SET and its relatives --------------------------------------------------------------------------------------- */

/* The options of SET, MSETEX and GETEX have one bit each. The lowest four bits follow cake__time_unit_t. */
enum { TIMES = 15, IF_MISSING = 16, IF_EXISTS = 32, GET_OLD = 64, KEEP_TTL = 128, PERSIST = 256, IF_EQUAL = 512 };
enum { COMPARISONS = 15 * IF_EQUAL }; /* The four conditions of test_string follow each other. */
enum { CONDITIONS = COMPARISONS | IF_MISSING | IF_EXISTS, TTL_OPTIONS = TIMES | KEEP_TTL | PERSIST };

typedef struct {
    unsigned flags;
    int64_t expires_ms; /* The value 0 means that the key gets no TTL. */
    cake_slice_t expected;
} set_options_t;

/* Parses the options from argument `i` on. */
static bool parse_options(cake__resp_call_t *call, size_t i, unsigned allowed, set_options_t *out)
{
    static const char *const names[] = {"ex",      "px",      "exat", "pxat", "nx",    "xx",    "get",
                                        "keepttl", "persist", "ifeq", "ifne", "ifdeq", "ifdne", NULL};
    cake_slice_t time = {0};
    *out = (set_options_t){0};
    for (; i < call->argc; i++) {
        int at = cake__arg_index(call->argv[i], names);
        unsigned option = at < 0 ? 0 : (1u << at) & allowed;
        bool has_value = (option & (TIMES | COMPARISONS)) != 0;
        out->flags |= option;
        if (option == 0 || (has_value && ++i == call->argc) || __builtin_popcount(out->flags & CONDITIONS) > 1 ||
            __builtin_popcount(out->flags & TTL_OPTIONS) > 1)
            return cake__syntax_error(call);
        if (has_value)
            *((option & COMPARISONS) != 0 ? &out->expected : &time) = call->argv[i];
    }
    return (out->flags & TIMES) == 0 ||
           cake__arg_expiry(call, time, (cake__time_unit_t)__builtin_ctz(out->flags), 1, &out->expires_ms);
}

static void put_string(cake__resp_call_t *call, cake_slice_t key, cake_slice_t text, int64_t expires_ms)
{
    if (expires_ms != 0 && expires_ms <= (int64_t)call->txn->now_ms) {
        (void)cake__delete(call, key);
        return;
    }
    cake__write_string(call, key, text, (uint64_t)expires_ms, "set");
    if (call->txn->copy != NULL)
        call->txn->copy->is_renewed = true;
    if (expires_ms != 0)
        cake__notify_change(call, CAKE__KEY_NONE, "expire", key);
}

/* Writes the key at position `at` with the value after it, and with the TTL that the options ask for. */
static inline void put_pair(cake__resp_call_t *call, size_t at, const set_options_t *options)
{
    uint64_t kept_ms = 0;
    if ((options->flags & KEEP_TTL) != 0 && cake__key_expires(call->txn, call->argv[at], &kept_ms))
        cake__write_string(call, call->argv[at], call->argv[at + 1], kept_ms, "set");
    else
        put_string(call, call->argv[at], call->argv[at + 1], options->expires_ms);
}

/* Returns whether NX or XX allows writing all keys before position `end`. A value follows each key. */
static bool do_keys_qualify(cake__resp_call_t *call, size_t first, size_t end, unsigned flags)
{
    for (size_t at = first; at < end && (flags & (IF_MISSING | IF_EXISTS)) != 0; at += 2) {
        if ((cake__key_kind(call->txn, call->argv[at]) == CAKE__KEY_NONE) != ((flags & IF_MISSING) != 0))
            return false;
    }
    return true;
}

static void set_generic(cake__resp_call_t *call, const set_options_t *options)
{
    const cake_slice_t key = call->argv[1];
    cake__string_t old = {0};
    bool is_allowed = true;
    if ((options->flags & COMPARISONS) != 0) {
        if (!test_string(call, (unsigned)__builtin_ctz(options->flags / IF_EQUAL), options->expected, &old,
                         &is_allowed))
            return;
    } else if (((options->flags & (IF_MISSING | GET_OLD)) != 0 && call->txn->as_of == 0 &&
                !cake__require_atomic(call)) ||
               ((options->flags & GET_OLD) != 0 && !cake__read_string(call, key, &old))) {
        return;
    } else if ((options->flags & CONDITIONS) != 0) {
        is_allowed = do_keys_qualify(call, 1, 2, options->flags);
    }
    if (is_allowed)
        put_pair(call, 1, options);
    if ((options->flags & GET_OLD) != 0)
        reply_string(call, &old);
    else if (is_allowed)
        cake__reply_status(&call->reply, "OK");
    else
        cake__reply_null(&call->reply);
}

static void run_set(cake__resp_call_t *call)
{
    set_options_t options;
    if (parse_options(call, 3, TIMES | CONDITIONS | GET_OLD | KEEP_TTL, &options))
        set_generic(call, &options);
}

/* SET and MSETEX read the old keys only because of their options, which start at position `first`. With a relative
 * TTL, they are still blind writes. */
static inline unsigned refine_options(const cake__command_t *command, const cake_slice_t *argv, size_t argc,
                                      size_t first)
{
    static const char *const read_value[] = {"get", "ifeq", "ifne", "ifdeq", "ifdne", NULL};
    static const char *const read_key[] = {"nx", "xx", "keepttl", NULL};
    unsigned flags = command->flags;
    for (size_t i = first; i < argc; i++) {
        if (cake__arg_is(argv[i], "ex") || cake__arg_is(argv[i], "px")) {
            i++;
            continue;
        }
        flags &= ~(unsigned)CMD_BLIND;
        if (cake__arg_index(argv[i], read_value) >= 0)
            flags = (flags | CMD_VALIDATED) & ~(unsigned)CMD_IGNORES_VALUE;
        else if (cake__arg_index(argv[i], read_key) >= 0)
            flags |= CMD_VALIDATED;
    }
    return flags;
}

static unsigned refine_set(const cake__command_t *command, const cake_slice_t *argv, size_t argc)
{
    return refine_options(command, argv, argc, 3);
}

static void run_getset(cake__resp_call_t *call)
{
    set_generic(call, &(set_options_t){.flags = GET_OLD});
}

static void run_setex(cake__resp_call_t *call)
{
    int64_t expires_ms;
    if (!cake__arg_expiry(call, call->argv[2], (cake__time_unit_t)call->command->variant, 1, &expires_ms))
        return;
    put_string(call, call->argv[1], call->argv[3], expires_ms);
    cake__reply_status(&call->reply, "OK");
}

static void run_getex(cake__resp_call_t *call)
{
    set_options_t options;
    cake__string_t string;
    if (!parse_options(call, 2, TIMES | PERSIST, &options) || !cake__read_string(call, call->argv[1], &string))
        return;
    reply_string(call, &string);
    if (string.exists && options.expires_ms != 0)
        cake__expire(call, call->argv[1], options.expires_ms);
    else if (options.flags == PERSIST)
        (void)cake__persist(call, call->argv[1]);
}

/* SETNX is MSETNX with one key. */
static void run_mset(cake__resp_call_t *call)
{
    const bool is_nx = call->command->variant == IF_MISSING;
    if (call->argc % 2 == 0 && !cake__wrong_arity(call))
        return;
    const bool is_allowed = do_keys_qualify(call, 1, call->argc, call->command->variant);
    for (size_t i = 1; i < call->argc && is_allowed; i += 2)
        cake__write_string(call, call->argv[i], call->argv[i + 1], 0, "set");
    if (is_nx)
        cake__reply_integer(&call->reply, is_allowed);
    else
        cake__reply_status(&call->reply, "OK");
}

/* Returns the position after the last pair of MSETEX, or 0 if the number of keys is invalid or too large. */
static size_t find_end_of_pairs(const cake_slice_t *argv, size_t argc)
{
    int64_t count;
    const bool fits = cake__resp_integer(argv[1], &count) && count > 0 && (uint64_t)count <= (argc - 2) / 2;
    return fits ? 2 + 2 * (size_t)count : 0;
}

static void run_msetex(cake__resp_call_t *call)
{
    const size_t end = find_end_of_pairs(call->argv, call->argc);
    set_options_t options;
    if (!cake__arg_at_least(call, call->argv[1], 1, "ERR invalid numkeys value or out of range", &(int64_t){0}) ||
        (end == 0 && !cake__syntax_error(call)) ||
        !parse_options(call, end, TIMES | IF_MISSING | IF_EXISTS | KEEP_TTL, &options) ||
        ((options.flags & IF_MISSING) != 0 && !cake__require_atomic(call)))
        return;
    const bool is_allowed = do_keys_qualify(call, 2, end, options.flags);
    for (size_t at = 2; at < end && is_allowed; at += 2)
        put_pair(call, at, &options);
    cake__reply_integer(&call->reply, is_allowed);
}

static unsigned refine_msetex(const cake__command_t *command, const cake_slice_t *argv, size_t argc)
{
    const size_t end = argc < 2 ? 0 : find_end_of_pairs(argv, argc);
    return end == 0 ? command->flags : refine_options(command, argv, argc, end);
}

/* ---- Numbers ----------------------------------------------------------------------------------------------------- */

static void increment(cake__resp_call_t *call, bool is_decrement)
{
    int64_t by = 1, sum;
    if ((call->argc > 2 && !cake__arg_integer(call, call->argv[2], &by)) ||
        (is_decrement && by == INT64_MIN && !cake__reject(call, "ERR decrement would overflow")) ||
        !cake__check_type(call, call->argv[1], CAKE__KEY_STRING))
        return;
    cake__notify_new(call, call->argv[1]);
    cake__added_t added = cake__string_add(call->txn, call->argv[1], is_decrement ? -by : by, &sum);
    if (added != CAKE__ADDED) {
        (void)cake__reject(call, added == CAKE__ADDED_TOO_MUCH ? "ERR " CAKE__OVERFLOW : "ERR " CAKE__NO_INTEGER);
        return;
    }
    cake__notify_change(call, CAKE__KEY_STRING, "incrby", call->argv[1]);
    cake__reply_integer(&call->reply, sum);
}

static void run_incr(cake__resp_call_t *call)
{
    increment(call, false);
}

static void run_decr(cake__resp_call_t *call)
{
    increment(call, true);
}

/* Counter shares hold only integers, so one of two concurrent increments would be lost. */
static void run_incrbyfloat(cake__resp_call_t *call)
{
    cake__string_t string;
    char buffer[CAKE__FLOAT_TEXT];
    if (!cake__read_string(call, call->argv[1], &string))
        return;
    cake_slice_t text = string.exists ? string.text : cake__slice_str("0");
    if (!cake__arg_add_float(call, call->argv[2], "ERR value is not a valid float", buffer, &text))
        return;
    cake__write_string(call, call->argv[1], text, string.expires_ms, "incrbyfloat");
    cake__reply_bulk(&call->reply, text);
}

/* ---- Parts of a string. The store writes the whole string, so the later of two concurrent changes wins. ---------- */

static void write_at(cake__resp_call_t *call, const cake__string_t *string, uint64_t at, const char *event)
{
    const cake_slice_t part = call->argv[call->argc - 1];
    uint64_t len = cake__max_u64(string->text.len, at + part.len);
    if (call->db.has_dataset) {
        if (!cake__check_string_length(call, len))
            return;
        cake__notify_new(call, call->argv[1]);
        cake__direct_write_at(call->txn, call->argv[1], at, part);
        cake__notify_change(call, CAKE__KEY_STRING, event, call->argv[1]);
        cake__reply_integer(&call->reply, (int64_t)len);
        return;
    }
    uint8_t *text = cake__copy_string(call, string->text, len);
    if (text == NULL)
        return;
    if (part.len > 0)
        memcpy(text + at, part.data, part.len);
    cake__write_string(call, call->argv[1], cake__slice(text, (size_t)len), string->expires_ms, event);
    cake__free(call->txn->alloc, text);
    cake__reply_integer(&call->reply, (int64_t)len);
}

static void run_append(cake__resp_call_t *call)
{
    cake__string_t string;
    if (cake__read_string(call, call->argv[1], &string))
        write_at(call, &string, string.text.len, "append");
}

static void run_setrange(cake__resp_call_t *call)
{
    cake__string_t string;
    int64_t at;
    if (!cake__arg_integer(call, call->argv[2], &at) || (at < 0 && !cake__reject(call, "ERR offset is out of range")) ||
        !cake__read_string(call, call->argv[1], &string))
        return;
    if (call->argv[3].len == 0)
        cake__reply_integer(&call->reply, (int64_t)string.text.len);
    else
        write_at(call, &string, (uint64_t)at, "setrange");
}

typedef struct {
    cake__resp_call_t *call;
    int64_t from, to;
} range_t;

static void reply_range(void *arg, cake_slice_t text, uint64_t expires_ms)
{
    const range_t *range = arg;
    const cake__span_t span = cake__string_span(text.len, range->from, range->to);
    const cake_slice_t part = cake__slice(span.count == 0 ? "" : (const char *)text.data + span.first, span.count);
    cake__reply_value(range->call, &part);
}

static void run_getrange(cake__resp_call_t *call)
{
    range_t range = {.call = call};
    if (cake__arg_integer(call, call->argv[2], &range.from) && cake__arg_integer(call, call->argv[3], &range.to))
        cake__visit_string(call, reply_range, &range);
}

static void reply_length(void *reply, cake_slice_t text, uint64_t expires_ms)
{
    cake__reply_integer(reply, (int64_t)text.len);
}

static void run_strlen(cake__resp_call_t *call)
{
    cake__visit_string(call, reply_length, &call->reply);
}

/* ---- LCS: the longest common subsequence ------------------------------------------------------------------------- */

typedef struct {
    bool wants_len, wants_indexes, wants_match_len;
    int64_t minimum; /* The reply omits shorter matches. */
    const uint8_t *a, *b;
    size_t rows, columns; /* Each number is the length of one string, plus 1. */
    uint16_t *lens;       /* Cell [i][j] has the length of the LCS of the first i and the first j bytes. */
} lcs_t;

static bool parse_lcs(cake__resp_call_t *call, lcs_t *out)
{
    for (size_t i = 3; i < call->argc; i++) {
        if (cake__arg_is(call->argv[i], "len"))
            out->wants_len = true;
        else if (cake__arg_is(call->argv[i], "idx"))
            out->wants_indexes = true;
        else if (cake__arg_is(call->argv[i], "withmatchlen"))
            out->wants_match_len = true;
        else if (!cake__arg_is(call->argv[i], "minmatchlen") || i + 1 == call->argc)
            return cake__syntax_error(call);
        else if (!cake__arg_integer(call, call->argv[++i], &out->minimum))
            return false;
    }
    return !(out->wants_len && out->wants_indexes) ||
           cake__reject(call, "ERR If you want both the length and indexes, please just use IDX.");
}

static uint16_t *len_at(const lcs_t *lcs, size_t i, size_t j)
{
    return &lcs->lens[i * lcs->columns + j];
}

static size_t fill_table(const lcs_t *lcs)
{
    for (size_t i = 1; i < lcs->rows; i++) {
        for (size_t j = 1; j < lcs->columns; j++)
            *len_at(lcs, i, j) = (uint16_t)(lcs->a[i - 1] == lcs->b[j - 1]
                                                ? *len_at(lcs, i - 1, j - 1) + 1u
                                                : cake__max_u64(*len_at(lcs, i - 1, j), *len_at(lcs, i, j - 1)));
    }
    return *len_at(lcs, lcs->rows - 1, lcs->columns - 1);
}

static void reply_match(const cake__reply_t *reply, const lcs_t *lcs, const size_t from[2], size_t len)
{
    cake__reply_array(reply, lcs->wants_match_len ? 3 : 2);
    for (int i = 0; i < 2; i++) {
        cake__reply_array(reply, 2);
        cake__reply_integer(reply, (int64_t)from[i]);
        cake__reply_integer(reply, (int64_t)(from[i] + len - 1));
    }
    if (lcs->wants_match_len)
        cake__reply_integer(reply, (int64_t)len);
}

/* Walks the table back from its end, and returns the number of matches. `text` and `reply` may be NULL. */
static size_t trace_back(const lcs_t *lcs, uint8_t *text, const cake__reply_t *reply)
{
    size_t matches = 0;
    for (size_t i = lcs->rows - 1, j = lcs->columns - 1; i > 0 && j > 0;) {
        size_t len = 0;
        for (; i > 0 && j > 0 && lcs->a[i - 1] == lcs->b[j - 1]; len++)
            i--, j--;
        if (len == 0) {
            *(*len_at(lcs, i - 1, j) > *len_at(lcs, i, j - 1) ? &i : &j) -= 1;
            continue;
        }
        if (text != NULL)
            memcpy(text + *len_at(lcs, i, j), lcs->a + i, len);
        matches += (int64_t)len >= lcs->minimum;
        if (reply != NULL && (int64_t)len >= lcs->minimum)
            reply_match(reply, lcs, (const size_t[]){i, j}, len);
    }
    return matches;
}

static void reply_lcs(const cake__reply_t *reply, const lcs_t *lcs, size_t len)
{
    uint8_t text[1u << 12]; /* The shorter string has at most the square root of COMPARED_MAX bytes. */
    if (lcs->wants_indexes) {
        cake__reply_map(reply, 2);
        cake__reply_text(reply, "matches");
        cake__reply_array(reply, trace_back(lcs, NULL, NULL));
        (void)trace_back(lcs, NULL, reply);
        cake__reply_text(reply, "len");
    }
    if (lcs->wants_indexes || lcs->wants_len) {
        cake__reply_integer(reply, (int64_t)len);
        return;
    }
    CAKE_ASSERT(len <= sizeof text);
    (void)trace_back(lcs, text, NULL);
    cake__reply_bulk(reply, cake__slice(text, len));
}

static void run_lcs(cake__resp_call_t *call)
{
    cake__string_t one, two;
    lcs_t lcs = {0};
    bool are_strings = cake__key_fits(call->txn, call->argv[1], CAKE__KEY_STRING) &&
                       cake__key_fits(call->txn, call->argv[2], CAKE__KEY_STRING);
    if ((!are_strings && !cake__reject(call, "ERR The specified keys must contain string values")) ||
        !parse_lcs(call, &lcs))
        return;
    cake__string_get(call->txn, call->argv[1], &one);
    cake__string_get(call->txn, call->argv[2], &two);
    lcs.a = one.text.data;
    lcs.b = two.text.data;
    lcs.rows = one.text.len + 1;
    lcs.columns = two.text.len + 1;
    if (lcs.rows > COMPARED_MAX / lcs.columns) {
        (void)cake__reject(
            call, "ERR the strings are too long for LCS: the product of their lengths is limited to about 16 million");
        return;
    }
    if (!cake__spend_on_bytes(call, lcs.rows * lcs.columns * sizeof *lcs.lens))
        return;
    lcs.lens = cake__calloc(call->txn->alloc, lcs.rows * lcs.columns, sizeof *lcs.lens);
    if (lcs.lens != NULL)
        reply_lcs(&call->reply, &lcs, fill_table(&lcs));
    else
        cake__txn_fail(call->txn, CAKE_ENOMEM);
    cake__free(call->txn->alloc, lcs.lens);
}

/* ---- Rows -------------------------------------------------------------------------------------------------------- */

/* clang-format off */
const cake__command_t cake__string_commands[] = {
    {"append", run_append, 3, CMD_WRITE | CMD_FAST | CMD_VALIDATED | CMD_STRONG, GROUP_STRING,
     {KEY(1, KEY_RW | KEY_INSERT)}, "key value", "Extends a string."},
    {"decr", run_decr, 2, CMD_WRITE | CMD_FAST | CMD_STRONG, GROUP_STRING, {KEY(1, KEY_RW | KEY_ACCESS | KEY_UPDATE)},
     "key", "Subtracts 1 from an integer.", .role = ROLE_INCREMENT},
    {"decrby", run_decr, 3, CMD_WRITE | CMD_FAST | CMD_STRONG, GROUP_STRING,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_UPDATE)}, "key amount", "Subtracts from an integer.", .role = ROLE_INCREMENT},
    {"delex", run_delex, -2, CMD_WRITE | CMD_ALLOW_OOM | CMD_BLIND | CMD_FAST | CMD_STRONG | CMD_IGNORES_VALUE,
     GROUP_STRING, {KEY(1, KEY_RW | KEY_ACCESS | KEY_DELETE | KEY_VARIABLE)},
     "key [IFEQ value|IFNE value|IFDEQ digest|IFDNE digest]", "Deletes a key, or a string that meets a condition.",
     .refine_flags = refine_delex, .doc_in_data = "without a condition", .doc_right = "write (read for some options)"},
    {"delifeq", run_delifeq, 3, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_ATOMIC | CMD_VALIDATED | CMD_STRONG,
     GROUP_STRING, {KEY(1, KEY_RW | KEY_ACCESS | KEY_DELETE)}, "key value", "Deletes a string if it has this value."},
    {"digest", run_digest, 2, CMD_READONLY | CMD_FAST | CMD_STRONG, GROUP_STRING, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key", "Returns the XXH3 hash of a string."},
    {"get", run_get, 2, CMD_READONLY | CMD_FAST | CMD_STRONG, GROUP_STRING, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key", "Reads a string."},
    {"getdel", run_getdel, 2, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_ATOMIC | CMD_VALIDATED | CMD_STRONG,
     GROUP_STRING, {KEY(1, KEY_RW | KEY_ACCESS | KEY_DELETE)}, "key", "Reads and deletes a string."},
    {"getex", run_getex, -2, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_STRONG, GROUP_STRING,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_UPDATE)}, "key [" CAKE__EXPIRY_SYNTAX "|PERSIST]",
     "Reads a string, and changes its TTL."},
    {"getrange", run_getrange, 4, CMD_READONLY | CMD_STRONG, GROUP_STRING, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key start end", "Reads a part of a string."},
    {"getset", run_getset, 3, CMD_WRITE | CMD_FAST | CMD_ATOMIC | CMD_VALIDATED | CMD_STRONG, GROUP_STRING,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_UPDATE)}, "key value", "Replaces a string, and returns the old value."},
    {"incr", run_incr, 2, CMD_WRITE | CMD_FAST | CMD_STRONG, GROUP_STRING, {KEY(1, KEY_RW | KEY_ACCESS | KEY_UPDATE)},
     "key", "Adds 1 to an integer.", .role = ROLE_INCREMENT},
    {"incrby", run_incr, 3, CMD_WRITE | CMD_FAST | CMD_STRONG, GROUP_STRING,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_UPDATE)}, "key amount", "Adds to an integer.", .role = ROLE_INCREMENT},
    {"incrbyfloat", run_incrbyfloat, 3, CMD_WRITE | CMD_FAST | CMD_ATOMIC | CMD_VALIDATED | CMD_STRONG, GROUP_STRING,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_UPDATE)}, "key increment", "Adds to a floating-point number."},
    {"lcs", run_lcs, -3, CMD_READONLY | CMD_VALIDATED, GROUP_STRING, {KEY_RANGE(1, 2, 1, KEY_RO | KEY_ACCESS)},
     "key other-key [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]",
     "Finds the longest common subsequence of two strings."},
    {"mget", run_mget, -2, CMD_READONLY | CMD_FAST | CMD_VALIDATED | CMD_STRONG, GROUP_STRING,
     {KEY_RANGE(1, -1, 1, KEY_RO | KEY_ACCESS)}, "key...", "Reads several strings.", .spread = SPREAD_VALUES},
    {"mset", run_mset, -3, CMD_WRITE | CMD_BLIND | CMD_STRONG | CMD_IGNORES_VALUE, GROUP_STRING,
     {KEY_RANGE(1, -1, 2, KEY_OW | KEY_UPDATE)}, "(key value)...", "Writes several strings.", .spread = SPREAD_OK},
    {"msetex", run_msetex, -4, CMD_WRITE | CMD_BLIND | CMD_STRONG | CMD_IGNORES_VALUE, GROUP_STRING,
     {KEY_PAIRS(1, KEY_OW | KEY_UPDATE)}, "numkeys (key value)... [NX|XX] [" CAKE__EXPIRY_SYNTAX "|KEEPTTL]",
     "Writes several strings with one TTL.", .refine_flags = refine_msetex, .doc_in_data = "without `NX`",
     .doc_right = "write (read for some options)"},
    {"msetnx", run_mset, -3, CMD_WRITE | CMD_ATOMIC | CMD_VALIDATED | CMD_STRONG | CMD_IGNORES_VALUE, GROUP_STRING,
     {KEY_RANGE(1, -1, 2, KEY_OW | KEY_INSERT)},
     "(key value)...", "Writes several strings if none of the keys exists.", .variant = IF_MISSING,
     .spread = SPREAD_IF_ABSENT},
    {"psetex", run_setex, 4, CMD_WRITE | CMD_BLIND | CMD_STRONG | CMD_IGNORES_VALUE, GROUP_STRING,
     {KEY(1, KEY_OW | KEY_UPDATE)},
     "key milliseconds value", "Writes a string with a TTL in milliseconds.", .variant = CAKE__PX},
    {"set", run_set, -3, CMD_WRITE | CMD_BLIND | CMD_STRONG | CMD_IGNORES_VALUE, GROUP_STRING,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_UPDATE | KEY_VARIABLE)},
     "key value [NX|XX|IFEQ expected|IFNE expected|IFDEQ digest|IFDNE digest] [GET] "
     "[" CAKE__EXPIRY_SYNTAX "|KEEPTTL]",
     "Writes a string, replacing a key of any type.",
     .refine_flags = refine_set, .doc_in_data = "without `NX`, `GET` or a comparison",
     .doc_right = "write (read for some options)"},
    {"setex", run_setex, 4, CMD_WRITE | CMD_BLIND | CMD_STRONG | CMD_IGNORES_VALUE, GROUP_STRING,
     {KEY(1, KEY_OW | KEY_UPDATE)}, "key seconds value", "Writes a string with a TTL in seconds.", .variant = CAKE__EX},
    {"setnx", run_mset, 3, CMD_WRITE | CMD_FAST | CMD_ATOMIC | CMD_VALIDATED | CMD_STRONG | CMD_IGNORES_VALUE,
     GROUP_STRING, {KEY(1, KEY_OW | KEY_INSERT)},
     "key value", "Writes a string unless the key exists.", .variant = IF_MISSING},
    {"setrange", run_setrange, 4, CMD_WRITE | CMD_VALIDATED | CMD_STRONG, GROUP_STRING, {KEY(1, KEY_RW | KEY_UPDATE)},
     "key offset value", "Replaces a part of a string."},
    {"strlen", run_strlen, 2, CMD_READONLY | CMD_FAST | CMD_STRONG, GROUP_STRING, {KEY(1, KEY_RO)},
     "key", "Counts the bytes of a string."},
    {"substr", run_getrange, 4, CMD_READONLY | CMD_STRONG, GROUP_STRING, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key start end", "Works like GETRANGE."},
    {NULL},
};
/* clang-format on */
