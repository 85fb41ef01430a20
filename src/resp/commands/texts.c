#include "resp/commands/rows.h"

#define COMPARED_MAX (16u << 20) /* LCS limits the product of both lengths, so the shorter length fits 16 bits. */

uint8_t *cake__copy_string(cake__resp_call_t *call, cake_slice_t text, uint64_t len)
{
    if (len > call->txn->store->options.max_value_bytes) {
        (void)cake__reject(call, "ERR string exceeds maximum allowed size (--max-value-mib)");
        return NULL;
    }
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

static void write_at(cake__resp_call_t *call, const cake__string_t *string, uint64_t at, const char *event)
{
    const cake_slice_t part = call->argv[call->argc - 1];
    uint64_t len = cake__max_u64(string->text.len, at + part.len);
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
    lcs.lens = cake__calloc(call->txn->alloc, lcs.rows * lcs.columns, sizeof *lcs.lens);
    if (lcs.lens != NULL)
        reply_lcs(&call->reply, &lcs, fill_table(&lcs));
    else
        cake__txn_fail(call->txn, CAKE_ENOMEM);
    cake__free(call->txn->alloc, lcs.lens);
}

const cake__command_t cake__text_rows[] = {
    {"append", run_append, 3, WRITES, 1, 1, 1},
    {"getrange", run_getrange, 4, READS, 1, 1, 1},
    {"lcs", run_lcs, -3, READS, 1, 2, 1},
    {"setrange", run_setrange, 4, WRITES, 1, 1, 1},
    {"strlen", run_strlen, 2, READS, 1, 1, 1},
    {"substr", run_getrange, 4, READS, 1, 1, 1},
    {NULL},
};
