#include "resp/protocol/request.h"

#include "base/number.h"

#include <stdio.h>

#define USUAL_ARGS_MAX 16u
#define ARG_BYTES_MIN  (sizeof "$0\r\n\r\n" - 1)

const cake__resp_limits_t cake__resp_widest_limits = {CAKE__RESP_ARGS_MAX, UINT32_MAX, UINT32_MAX, false};

static int refuse(cake__resp_request_t *request, const char *problem)
{
    snprintf(request->problem, sizeof request->problem, "Protocol error: %s", problem);
    return CAKE_EPARSE;
}

bool cake__resp_integer(cake_slice_t text, int64_t *out)
{
    return cake__number_of(text, out);
}

static int add_arg(cake__resp_request_t *request, cake_slice_t arg)
{
    cake_slice_t *args =
        cake__grow(request->alloc, request->argv, request->argc, &request->capacity, sizeof *request->argv);
    if (args == NULL)
        return CAKE_ENOMEM;
    request->argv = args;
    request->argv[request->argc++] = arg;
    return 0;
}

/* Finds the line that starts at request->at, without its line feed. Returns CAKE_EBUSY if the line is incomplete. */
static int find_line(const cake__resp_request_t *request, cake_slice_t data, cake_slice_t *line)
{
    const uint8_t *from = (const uint8_t *)data.data + request->at;
    size_t left = data.len - request->at;
    const uint8_t *end = left == 0 ? NULL : memchr(from, '\n', (size_t)cake__min_u64(left, CAKE__RESP_LINE_MAX));
    if (end == NULL)
        return left >= CAKE__RESP_LINE_MAX ? CAKE_ETOOBIG : CAKE_EBUSY;
    *line = cake__slice(from, (size_t)(end - from));
    return 0;
}

/* ---- Multibulk requests ------------------------------------------------------------------------------------------ */

/* Parses the usual form of a header, which is the sign and at most 6 digits. Returns the end of its line, or NULL. At
 * least ARG_BYTES_MIN bytes follow the start of a header in a complete command, so only longer headers need another
 * check of the end. Each length has its own branch, so the CPU can predict where the next header begins. */
static inline const uint8_t *take_short(const uint8_t *header, const uint8_t *end, uint8_t sign, size_t *out)
{
    size_t number = 0;
    if ((size_t)(end - header) < ARG_BYTES_MIN || header[0] != sign)
        return NULL;
#pragma GCC unroll 6
    for (size_t digits = 1; digits <= 6; digits++) {
        const size_t digit = header[digits] - (size_t)'0', len = 1 + digits + 2;
        if (digit > 9 || (len > ARG_BYTES_MIN && len > (size_t)(end - header)))
            return NULL;
        number = number * 10 + digit;
        if (memcmp(header + 1 + digits, "\r\n", 2) == 0) {
            *out = number;
            return header + len;
        }
        if (digits == 1 && digit == 0)
            return NULL;
    }
    return NULL;
}

/* Parses a complete command whose headers all have the usual form. Returns its length in bytes, or 0. Only the first
 * `capacity` of its *argc arguments are stored. */
static inline size_t take_usual(cake_slice_t data, cake_slice_t *args, size_t capacity, size_t *argc)
{
    if (data.len == 0)
        return 0;
    const uint8_t *start = data.data, *end = start + data.len, *at = take_short(start, end, '*', argc);
    if (at == NULL || *argc > USUAL_ARGS_MAX)
        return 0;
    for (size_t i = 0, all = *argc, len; i < all; i++) {
        at = take_short(at, end, '$', &len);
        if (at == NULL || (size_t)(end - at) < len + 2)
            return 0;
        if (i < capacity)
            args[i] = cake__slice(at, len);
        at += len + 2;
    }
    return (size_t)(at - start);
}

/* Parses the number after a `*` or `$`. */
static int read_number(cake__resp_request_t *request, cake_slice_t data, const char *too_long, int64_t *out)
{
    cake_slice_t line;
    size_t number;
    const uint8_t *start = data.data, *header = start + request->at;
    const uint8_t *end = take_short(header, start + data.len, *header, &number);
    if (end != NULL) {
        *out = (int64_t)number;
        request->at = (size_t)(end - start);
        return 0;
    }
    int err = find_line(request, data, &line);
    if (err == CAKE_ETOOBIG)
        return refuse(request, too_long);
    if (err != 0)
        return err;
    const char *text = line.data;
    size_t len = line.len - (line.len > 1 && text[line.len - 1] == '\r');
    if (!cake__resp_integer(cake__slice(text + 1, len - 1), out))
        *out = INT64_MAX; /* The value exceeds every limit. */
    request->at += line.len + 1;
    return 0;
}

/* An array that grows in steps leaves freed copies in the process. A header alone must not cause a large allocation,
 * so the array is reserved only if enough bytes for all arguments have arrived. */
static int reserve_args(cake__resp_request_t *request, cake_slice_t data)
{
    if (request->expected <= request->capacity || request->expected > (data.len - request->at) / ARG_BYTES_MIN)
        return 0;
    cake_slice_t *args = cake__realloc(request->alloc, request->argv, (size_t)request->expected * sizeof *args);
    if (args == NULL)
        return CAKE_ENOMEM;
    request->argv = args;
    request->capacity = (size_t)request->expected;
    return 0;
}

static int read_count(cake__resp_request_t *request, const cake__resp_limits_t *limits, cake_slice_t data)
{
    int64_t count;
    int err = read_number(request, data, "too big mbulk count string", &count);
    if (err != 0)
        return err;
    if (count > 0 && (uint64_t)count > limits->argc)
        return refuse(request, limits->is_before_auth && count <= INT32_MAX ? "unauthenticated multibulk length"
                                                                            : "invalid multibulk length");
    request->expected = count < 0 ? 0 : (uint64_t)count;
    return request->expected > USUAL_ARGS_MAX ? reserve_args(request, data) : 0;
}

static int read_len(cake__resp_request_t *request, const cake__resp_limits_t *limits, cake_slice_t data)
{
    int64_t len;
    char first = ((const char *)data.data)[request->at], problem[] = "expected '$', got ' '";
    if (first != '$') {
        problem[sizeof problem - 3] = (char)(first >= ' ' && first <= '~' ? first : '?');
        return refuse(request, problem);
    }
    int err = read_number(request, data, "too big bulk count string", &len);
    if (err != 0)
        return err;
    if (len < 0 || (uint64_t)len > limits->arg_bytes)
        return refuse(request,
                      limits->is_before_auth && len > 0 ? "unauthenticated bulk length" : "invalid bulk length");
    if (request->at + (uint64_t)len > limits->bytes)
        return refuse(request, "the command is too long");
    request->arg_len = (uint64_t)len;
    request->has_len = true;
    return 0;
}

/* Arguments are kept as offsets until the command is complete, because the buffer may move. */
static int read_args(cake__resp_request_t *request, const cake__resp_limits_t *limits, cake_slice_t data)
{
    while (request->argc < request->expected) {
        int err = request->at == data.len ? CAKE_EBUSY : request->has_len ? 0 : read_len(request, limits, data);
        if (err != 0)
            return err;
        if (data.len - request->at < request->arg_len + 2)
            return CAKE_EBUSY;
        err = add_arg(request, cake__slice((const void *)(uintptr_t)request->at, (size_t)request->arg_len));
        if (err != 0)
            return err;
        request->at += (size_t)request->arg_len + 2;
        request->has_len = false;
    }
    for (size_t i = 0; i < request->argc; i++)
        request->argv[i].data = (const uint8_t *)data.data + (uintptr_t)request->argv[i].data;
    return 0;
}

/* ---- Inline requests --------------------------------------------------------------------------------------------- */

static bool is_space(uint8_t c)
{
    return c == ' ' || (c >= '\t' && c <= '\r') || c == 0;
}

static int hex(uint8_t c)
{
    return c >= '0' && c <= '9' ? c - '0' : (c | 32) >= 'a' && (c | 32) <= 'f' ? (c | 32) - 'a' + 10 : -1;
}

/* Decodes one character or escape sequence within double quotes. */
static const uint8_t *take_escaped(const uint8_t *at, const uint8_t *end, uint8_t *out)
{
    static const char names[] = "nrtba", bytes[] = "\n\r\t\b\a";
    *out = *at;
    if (*at != '\\' || end - at < 2)
        return at + 1;
    if (end - at >= 4 && at[1] == 'x' && hex(at[2]) >= 0 && hex(at[3]) >= 0) {
        *out = (uint8_t)(hex(at[2]) * 16 + hex(at[3]));
        return at + 4;
    }
    const char *name = at[1] == 0 ? NULL : strchr(names, at[1]);
    *out = name == NULL ? at[1] : (uint8_t)bytes[name - names];
    return at + 2;
}

/* Appends an argument to request->line. Returns NULL if a quote is not closed, or is not followed by a space. */
static const uint8_t *take_inline_arg(cake__resp_request_t *request, const uint8_t *at, const uint8_t *end)
{
    uint8_t quote = 0, c;
    while (at < end && (quote != 0 || !is_space(*at))) {
        if (quote == 0 && (*at == '"' || *at == '\'')) {
            quote = *at++;
            continue;
        }
        if (quote != 0 && *at == quote) {
            at++;
            return at == end || is_space(*at) ? at : NULL;
        }
        if (quote == '"') {
            at = take_escaped(at, end, &c);
        } else {
            at += quote == '\'' && *at == '\\' && end - at > 1 && at[1] == '\'';
            c = *at++;
        }
        cake__put_u8(&request->line, c);
    }
    return quote == 0 ? at : NULL;
}

static int read_inline(cake__resp_request_t *request, cake_slice_t data)
{
    cake_slice_t line;
    int err = find_line(request, data, &line);
    if (err != 0)
        return err == CAKE_ETOOBIG ? refuse(request, "too big inline request") : err;
    const uint8_t *at = line.data, *end = at + line.len;
    request->at += line.len + 1;
    cake__buf_init(&request->line, request->alloc);
    while (err == 0) {
        while (at < end && is_space(*at))
            at++;
        if (at == end)
            break;
        size_t from = request->line.len;
        at = take_inline_arg(request, at, end);
        if (at == NULL)
            return refuse(request, "unbalanced quotes in request");
        err = add_arg(request, cake__slice((const void *)(uintptr_t)from, request->line.len - from));
    }
    for (size_t i = 0; i < request->argc && request->line.len > 0; i++) /* The buffer no longer moves. */
        request->argv[i].data = request->line.data + (uintptr_t)request->argv[i].data;
    return err != 0 ? err : request->line.err;
}

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

static void begin(cake__resp_request_t *request)
{
    cake__buf_free(&request->line);
    *request = (cake__resp_request_t){
        .alloc = request->alloc, .argv = request->argv, .capacity = request->capacity, .line.alloc = request->alloc};
}

/* Parses a command in one pass, if its arguments fit the array and it is far from every limit. */
static inline bool read_usual(cake__resp_request_t *request, const cake__resp_limits_t *limits, cake_slice_t data,
                              size_t *used)
{
    size_t count, len = take_usual(data, request->argv, request->capacity, &count);
    if (len == 0 || count > request->capacity || count > limits->argc || len > limits->arg_bytes ||
        len > limits->bytes || request->line.data != NULL)
        return false;
    request->argc = count;
    *used = len;
    return true;
}

static CAKE__NOINLINE int read_in_steps(cake__resp_request_t *request, const cake__resp_limits_t *limits,
                                        cake_slice_t data, size_t *used)
{
    int err = 0;
    if (request->capacity == 0 && data.len > 0) { /* A new request has no array for the usual case yet. */
        request->argv = cake__grow(request->alloc, NULL, 0, &request->capacity, sizeof *request->argv);
        if (request->at == 0 && read_usual(request, limits, data, used))
            return 0;
    }
    if (request->at == 0)
        begin(request);
    if (data.len == 0)
        return CAKE_EBUSY;
    if (*(const uint8_t *)data.data != '*')
        err = read_inline(request, data);
    else if (request->expected == 0)
        err = read_count(request, limits, data);
    if (err == 0 && request->expected > 0)
        err = read_args(request, limits, data);
    if (err == 0)
        *used = request->at;
    if (err != CAKE_EBUSY)
        request->at = 0; /* The next call starts a new command. */
    return err;
}

int cake__resp_read(cake__resp_request_t *request, const cake__resp_limits_t *limits, cake_slice_t data, size_t *used)
{
    return request->at == 0 && read_usual(request, limits, data, used) ? 0 : read_in_steps(request, limits, data, used);
}

size_t cake__resp_peek(cake_slice_t data, cake_slice_t args[CAKE__RESP_PEEKED])
{
    size_t count;
    args[0] = args[1] = args[2] = cake__slice(NULL, 0);
    return take_usual(data, args, CAKE__RESP_PEEKED, &count);
}

void cake__resp_free(cake__resp_request_t *request)
{
    cake__free(request->alloc, request->argv);
    cake__buf_free(&request->line);
    *request = (cake__resp_request_t){.alloc = request->alloc};
}
