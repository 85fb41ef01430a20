/* What the words of a command say, and the errors that commands share. */
#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "resp/commands/command.h"
#include "resp/protocol/request.h"

static uint8_t lower(uint8_t c)
{
    return c >= 'A' && c <= 'Z' ? c | 32 : c;
}

bool cake__word_is(cake_slice_t word, const char *option)
{
    const uint8_t *at = word.data;
    for (size_t i = 0; i < word.len; i++) {
        if (lower(at[i]) != (uint8_t)option[i]) /* its end is a zero, which ends this, too */
            return false;
        if (option[i] == '\0')
            return false;
    }
    return option[word.len] == '\0';
}

int cake__word_among(cake_slice_t word, const char *const *options)
{
    for (int i = 0; options[i] != NULL; i++) {
        if (cake__word_is(word, options[i]))
            return i;
    }
    return -1;
}

cake__command_name_t cake__command_name(const cake__resp_call_t *call)
{
    cake__command_name_t name = {""};
    for (size_t i = 0; i < call->words[0].len && i < sizeof name.text - 1; i++)
        name.text[i] = (char)lower(((const uint8_t *)call->words[0].data)[i]);
    return name;
}

/* ---- errors -------------------------------------------------------------------------------------------------------*/

bool cake__answer_error(cake__resp_call_t *call, const char *error)
{
    cake__reply_error(&call->reply, "%s", error);
    return false;
}

bool cake__syntax_error(cake__resp_call_t *call)
{
    return cake__answer_error(call, "ERR syntax error");
}

bool cake__wrong_type(cake__resp_call_t *call)
{
    return cake__answer_error(call, "WRONGTYPE Operation against a key holding the wrong kind of value");
}

bool cake__wrong_count(cake__resp_call_t *call)
{
    const cake__command_name_t name = cake__command_name(call);
    cake__reply_error(&call->reply, "ERR wrong number of arguments for '%s' command", name.text);
    return false;
}

/* ---- numbers ------------------------------------------------------------------------------------------------------*/

bool cake__word_at_least(cake__resp_call_t *call, cake_slice_t word, int64_t least, const char *error, int64_t *out)
{
    *out = 0;
    return (cake__resp_integer(word, out) && *out >= least) || cake__answer_error(call, error);
}

bool cake__word_integer(cake__resp_call_t *call, cake_slice_t word, int64_t *out)
{
    return cake__word_at_least(call, word, INT64_MIN, "ERR value is not an integer or out of range", out);
}

bool cake__word_deadline(cake__resp_call_t *call, cake_slice_t word, cake__time_unit_t unit, int64_t least,
                         int64_t *unix_ms)
{
    int64_t scale = unit == CAKE__EX || unit == CAKE__EXAT ? 1000 : 1;
    int64_t from = unit == CAKE__EX || unit == CAKE__PX ? (int64_t)call->txn->now_ms : 0;
    if (!cake__word_integer(call, word, unix_ms))
        return false;
    if (*unix_ms >= least && !__builtin_mul_overflow(*unix_ms, scale, unix_ms) &&
        !__builtin_add_overflow(*unix_ms, from, unix_ms)) {
        const int64_t latest_ms = call->is_consistent ? INT64_MAX : (int64_t)(call->txn->now_ms + CAKE_TTL_MAX_MS);
        *unix_ms = *unix_ms < latest_ms ? *unix_ms : latest_ms;
        return true;
    }
    const cake__command_name_t name = cake__command_name(call);
    cake__reply_error(&call->reply, "ERR invalid expire time in '%s' command", name.text);
    return false;
}

/* A double is read as one: by way of a long one it would be rounded twice. */
static bool read_fraction(cake_slice_t word, bool is_long, long double *out)
{
    char text[CAKE__FRACTION_TEXT], *end;
    *out = 0;
    if (word.len == 0 || word.len >= sizeof text)
        return false;
    memcpy(text, word.data, word.len);
    text[word.len] = '\0';
    errno = 0;
    *out = is_long ? strtold(text, &end) : (long double)strtod(text, &end);
    bool is_lost = errno == ERANGE && (isinf(*out) || *out == 0);
    return end == text + word.len && text[0] > ' ' && !is_lost && !isnan(*out);
}

/* Most scores are integers, such as timestamps, which do not need strtod. */
bool cake__double_of(cake_slice_t word, double *out)
{
    const int64_t exact_max = INT64_C(1) << 53;
    int64_t integer;
    if (cake__resp_integer(word, &integer) && integer >= -exact_max && integer <= exact_max) {
        *out = (double)integer;
        return true;
    }
    long double number;
    bool is_number = read_fraction(word, false, &number);
    *out = (double)number;
    return is_number;
}

bool cake__word_double(cake__resp_call_t *call, cake_slice_t word, double *out)
{
    return cake__double_of(word, out) || cake__answer_error(call, "ERR value is not a valid float");
}

/* With more digits than are shown, so that 1.1 and 2.2 make 3.3. */
bool cake__word_add(cake__resp_call_t *call, cake_slice_t word, const char *error, char *room, cake_slice_t *text)
{
    long double number, by;
    if (!read_fraction(word, true, &by))
        return cake__answer_error(call, "ERR value is not a valid float");
    if (!read_fraction(*text, true, &number))
        return cake__answer_error(call, error);
    if (!isfinite(number + by))
        return cake__answer_error(call, "ERR increment would produce NaN or Infinity");
    size_t len = (size_t)snprintf(room, CAKE__FRACTION_TEXT, "%.17Lf", number + by);
    while (room[len - 1] == '0')
        len--;
    len -= room[len - 1] == '.';
    *text = len == 2 && memcmp(room, "-0", 2) == 0 ? cake__slice_str("0") : cake__slice(room, len);
    return true;
}

/* ---- patterns -----------------------------------------------------------------------------------------------------*/

/* Each * is tried at the shortest first; a later one makes earlier ones final, so this takes time in proportion to both
 * lengths. */
bool cake__glob(cake_slice_t pattern, cake_slice_t text)
{
    const uint8_t *p = pattern.data, *p_end = p + pattern.len, *t = text.data, *t_end = t + text.len;
    const uint8_t *star = NULL, *from = NULL;
    while (t < t_end) {
        const uint8_t *next = p;
        bool fits = false;
        if (p < p_end && *p == '*') {
            star = ++p;
            from = t;
            continue;
        }
        if (p < p_end && *p == '?') {
            next = p + 1;
            fits = true;
        } else if (p < p_end && *p == '[') {
            bool is_not = ++next < p_end && *next == '^';
            next += is_not;
            for (; next < p_end && *next != ']'; next++) {
                next += *next == '\\' && p_end - next > 1;
                uint8_t first = *next, last = first;
                if (p_end - next > 2 && next[1] == '-' && next[2] != ']') {
                    last = next[2];
                    next += 2;
                }
                fits |= (*t >= first && *t <= last) || (*t >= last && *t <= first);
            }
            next += next < p_end;
            fits ^= is_not;
        } else if (p < p_end) {
            next += *p == '\\' && p_end - p > 1;
            fits = *next++ == *t;
        }
        if (fits) {
            p = next;
            t++;
        } else if (star != NULL) {
            p = star;
            t = ++from;
        } else {
            return false;
        }
    }
    while (p < p_end && *p == '*')
        p++;
    return p == p_end;
}
