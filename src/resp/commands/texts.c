/* Commands on parts of strings. A string is written whole: of two nodes that change parts at once, the later wins. */
#include "resp/commands/rows.h"

#define COMPARED_MAX (16u << 20) /* the product of two lengths; so the shorter fits 16 bits */

uint8_t *cake__copy_text(cake__resp_call_t *call, cake_slice_t text, uint64_t len)
{
    if (len > call->txn->store->options.max_value_bytes) {
        (void)cake__answer_error(call, "ERR string exceeds maximum allowed size (--max-value-mib)");
        return NULL;
    }
    uint8_t *copy = cake__calloc(call->txn->alloc, 1, (size_t)len + 1);
    if (copy == NULL)
        cake__txn_fail(call->txn, CAKE_ENOMEM);
    else if (text.len > 0)
        memcpy(copy, text.data, text.len);
    return copy;
}

cake__span_t cake__text_span(size_t count, int64_t from, int64_t to)
{
    return cake__span_of(count, from, to < -(int64_t)count && (from >= 0 || from <= to) ? 0 : to);
}

static void write_at(cake__resp_call_t *call, const cake__string_t *string, uint64_t at, const char *event)
{
    const cake_slice_t with = call->words[call->count - 1];
    uint64_t len = cake__max_u64(string->text.len, at + with.len);
    uint8_t *text = cake__copy_text(call, string->text, len);
    if (text == NULL)
        return;
    if (with.len > 0)
        memcpy(text + at, with.data, with.len);
    cake__write_string(call, call->words[1], cake__slice(text, (size_t)len), string->expires_ms, event);
    cake__free(call->txn->alloc, text);
    cake__reply_integer(&call->reply, (int64_t)len);
}

static void run_append(cake__resp_call_t *call)
{
    cake__string_t string;
    if (cake__read_string(call, call->words[1], &string))
        write_at(call, &string, string.text.len, "append");
}

static void run_setrange(cake__resp_call_t *call)
{
    cake__string_t string;
    int64_t at;
    if (!cake__word_integer(call, call->words[2], &at) ||
        (at < 0 && !cake__answer_error(call, "ERR offset is out of range")) ||
        !cake__read_string(call, call->words[1], &string))
        return;
    if (call->words[3].len == 0)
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
    const cake__span_t span = cake__text_span(text.len, range->from, range->to);
    const cake_slice_t part = cake__slice(span.count == 0 ? "" : (const char *)text.data + span.first, span.count);
    cake__answer_value(range->call, &part);
}

static void run_getrange(cake__resp_call_t *call)
{
    range_t range = {.call = call};
    if (cake__word_integer(call, call->words[2], &range.from) && cake__word_integer(call, call->words[3], &range.to))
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

/* ---- what two have in common --------------------------------------------------------------------------------------*/

typedef struct {
    bool tells_len, tells_places, tells_each_len;
    int64_t least; /* bytes of a match that is told */
    const uint8_t *a, *b;
    size_t rows, columns; /* one more than these have bytes */
    uint16_t *lens;       /* [i][j]: of the longest common part of the first i and the first j bytes */
} common_t;

static bool read_common(cake__resp_call_t *call, common_t *out)
{
    for (size_t i = 3; i < call->count; i++) {
        if (cake__word_is(call->words[i], "len"))
            out->tells_len = true;
        else if (cake__word_is(call->words[i], "idx"))
            out->tells_places = true;
        else if (cake__word_is(call->words[i], "withmatchlen"))
            out->tells_each_len = true;
        else if (!cake__word_is(call->words[i], "minmatchlen") || i + 1 == call->count)
            return cake__syntax_error(call);
        else if (!cake__word_integer(call, call->words[++i], &out->least))
            return false;
    }
    return !(out->tells_len && out->tells_places) ||
           cake__answer_error(call, "ERR If you want both the length and indexes, please just use IDX.");
}

static uint16_t *len_at(const common_t *common, size_t i, size_t j)
{
    return &common->lens[i * common->columns + j];
}

static size_t compare(const common_t *common)
{
    for (size_t i = 1; i < common->rows; i++) {
        for (size_t j = 1; j < common->columns; j++)
            *len_at(common, i, j) =
                (uint16_t)(common->a[i - 1] == common->b[j - 1]
                               ? *len_at(common, i - 1, j - 1) + 1u
                               : cake__max_u64(*len_at(common, i - 1, j), *len_at(common, i, j - 1)));
    }
    return *len_at(common, common->rows - 1, common->columns - 1);
}

static void reply_match(const cake__reply_t *reply, const common_t *common, const size_t from[2], size_t len)
{
    cake__reply_array(reply, common->tells_each_len ? 3 : 2);
    for (int i = 0; i < 2; i++) {
        cake__reply_array(reply, 2);
        cake__reply_integer(reply, (int64_t)from[i]);
        cake__reply_integer(reply, (int64_t)(from[i] + len - 1));
    }
    if (common->tells_each_len)
        cake__reply_integer(reply, (int64_t)len);
}

/* From the end, and returns how many matches there are. text and reply may be NULL. */
static size_t trace(const common_t *common, uint8_t *text, const cake__reply_t *reply)
{
    size_t matches = 0;
    for (size_t i = common->rows - 1, j = common->columns - 1; i > 0 && j > 0;) {
        size_t len = 0;
        for (; i > 0 && j > 0 && common->a[i - 1] == common->b[j - 1]; len++)
            i--, j--;
        if (len == 0) {
            *(*len_at(common, i - 1, j) > *len_at(common, i, j - 1) ? &i : &j) -= 1;
            continue;
        }
        if (text != NULL)
            memcpy(text + *len_at(common, i, j), common->a + i, len);
        matches += (int64_t)len >= common->least;
        if (reply != NULL && (int64_t)len >= common->least)
            reply_match(reply, common, (const size_t[]){i, j}, len);
    }
    return matches;
}

static void reply_common(const cake__reply_t *reply, const common_t *common, size_t len)
{
    uint8_t text[1u << 12]; /* the root of COMPARED_MAX */
    if (common->tells_places) {
        cake__reply_map(reply, 2);
        cake__reply_text(reply, "matches");
        cake__reply_array(reply, trace(common, NULL, NULL));
        (void)trace(common, NULL, reply);
        cake__reply_text(reply, "len");
    }
    if (common->tells_places || common->tells_len) {
        cake__reply_integer(reply, (int64_t)len);
        return;
    }
    CAKE_ASSERT(len <= sizeof text);
    (void)trace(common, text, NULL);
    cake__reply_bulk(reply, cake__slice(text, len));
}

static void run_lcs(cake__resp_call_t *call)
{
    cake__string_t one, two;
    common_t common = {0};
    bool fit = cake__key_fits(call->txn, call->words[1], CAKE__KEY_STRING) &&
               cake__key_fits(call->txn, call->words[2], CAKE__KEY_STRING);
    if ((!fit && !cake__answer_error(call, "ERR The specified keys must contain string values")) ||
        !read_common(call, &common))
        return;
    cake__string_get(call->txn, call->words[1], &one);
    cake__string_get(call->txn, call->words[2], &two);
    common.a = one.text.data;
    common.b = two.text.data;
    common.rows = one.text.len + 1;
    common.columns = two.text.len + 1;
    if (common.rows > COMPARED_MAX / common.columns) {
        (void)cake__answer_error(
            call, "ERR the strings are too long for LCS: the product of their lengths is limited to about 16 million");
        return;
    }
    common.lens = cake__calloc(call->txn->alloc, common.rows * common.columns, sizeof *common.lens);
    if (common.lens != NULL)
        reply_common(&call->reply, &common, compare(&common));
    else
        cake__txn_fail(call->txn, CAKE_ENOMEM);
    cake__free(call->txn->alloc, common.lens);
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
