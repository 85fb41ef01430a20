#include "resp/commands/args.h"

#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#define UINT64_DIGITS     19u /* Every number with this many decimal digits fits into 64 bits. */
#define EXACT_INTEGER_MAX (UINT64_C(1) << 53)

static uint8_t lower(uint8_t c)
{
    return c >= 'A' && c <= 'Z' ? c | 32 : c;
}

bool cake__arg_is(cake_slice_t arg, const char *option)
{
    const uint8_t *at = arg.data;
    for (size_t i = 0; i < arg.len; i++) {
        if (lower(at[i]) != (uint8_t)option[i])
            return false;
        if (option[i] == '\0')
            return false;
    }
    return option[arg.len] == '\0';
}

int cake__arg_index(cake_slice_t arg, const char *const *options)
{
    for (int i = 0; options[i] != NULL; i++) {
        if (cake__arg_is(arg, options[i]))
            return i;
    }
    return -1;
}

/* ---- Numbers ----------------------------------------------------------------------------------------------------- */

bool cake__arg_at_least(cake__resp_call_t *call, cake_slice_t arg, int64_t minimum, const char *error, int64_t *out)
{
    *out = 0;
    return (cake__resp_integer(arg, out) && *out >= minimum) || cake__reject(call, error);
}

bool cake__arg_integer(cake__resp_call_t *call, cake_slice_t arg, int64_t *out)
{
    return cake__arg_at_least(call, arg, INT64_MIN, "ERR value is not an integer or out of range", out);
}

bool cake__arg_expiry(cake__resp_call_t *call, cake_slice_t arg, cake__time_unit_t unit, int64_t minimum,
                      int64_t *unix_ms)
{
    int64_t scale = unit == CAKE__EX || unit == CAKE__EXAT ? 1000 : 1;
    int64_t from = unit == CAKE__EX || unit == CAKE__PX ? (int64_t)call->txn->now_ms : 0;
    if (!cake__arg_integer(call, arg, unix_ms))
        return false;
    if (*unix_ms >= minimum && !__builtin_mul_overflow(*unix_ms, scale, unix_ms) &&
        !__builtin_add_overflow(*unix_ms, from, unix_ms)) {
        const int64_t latest_ms = call->db.has_dataset ? INT64_MAX : (int64_t)(call->txn->now_ms + CAKE_TTL_MAX_MS);
        *unix_ms = *unix_ms < latest_ms ? *unix_ms : latest_ms;
        return true;
    }
    cake__reply_error(&call->reply, "ERR invalid expire time in '%s' command", call->command->name);
    return false;
}

/* A double is parsed directly, because going through a long double would round it twice. */
static bool parse_float(cake_slice_t arg, bool is_long, long double *out)
{
    char text[CAKE__FLOAT_TEXT], *end;
    *out = 0;
    if (arg.len == 0 || arg.len >= sizeof text)
        return false;
    memcpy(text, arg.data, arg.len);
    text[arg.len] = '\0';
    errno = 0;
    *out = is_long ? strtold(text, &end) : (long double)strtod(text, &end);
    bool is_out_of_range = errno == ERANGE && (isinf(*out) || *out == 0);
    return end == text + arg.len && text[0] > ' ' && !is_out_of_range && !isnan(*out);
}

/* Parses a sign and decimal digits with at most one point. A double represents the digits and the power of ten exactly,
 * so the division rounds only once, and gives the result of strtod (Clinger's fast path). */
static bool parse_short_decimal(cake_slice_t arg, double *out)
{
    const char *text = arg.data;
    const bool is_negative = arg.len > 0 && text[0] == '-';
    uint64_t digits = 0, divisor = 1;
    size_t points = 0;
    if (arg.len > UINT64_DIGITS)
        return false;
    for (size_t i = is_negative; i < arg.len; i++) {
        if (text[i] >= '0' && text[i] <= '9') {
            digits = digits * 10 + (uint64_t)(text[i] - '0');
            divisor *= points > 0 ? 10 : 1;
        } else if (text[i] != '.' || ++points > 1) {
            return false;
        }
    }
    if (arg.len == is_negative + points || digits > EXACT_INTEGER_MAX)
        return false;
    const double magnitude = (double)digits / (double)divisor;
    *out = is_negative ? -magnitude : magnitude;
    return true;
}

/* Most scores are timestamps or prices, which do not need strtod. */
bool cake__parse_double(cake_slice_t arg, double *out)
{
    if (parse_short_decimal(arg, out))
        return true;
    long double number;
    bool is_number = parse_float(arg, false, &number);
    *out = (double)number;
    return is_number;
}

bool cake__arg_double(cake__resp_call_t *call, cake_slice_t arg, double *out)
{
    return cake__parse_double(arg, out) || cake__reject(call, "ERR value is not a valid float");
}

/* The sum is computed with more digits than it is printed with, so that 1.1 plus 2.2 is 3.3. */
bool cake__arg_add_float(cake__resp_call_t *call, cake_slice_t arg, const char *error, char *buffer, cake_slice_t *text)
{
    long double number, by;
    if (!parse_float(arg, true, &by))
        return cake__reject(call, "ERR value is not a valid float");
    if (!parse_float(*text, true, &number))
        return cake__reject(call, error);
    if (!isfinite(number + by))
        return cake__reject(call, "ERR increment would produce NaN or Infinity");
    size_t len = (size_t)snprintf(buffer, CAKE__FLOAT_TEXT, "%.17Lf", number + by);
    while (buffer[len - 1] == '0')
        len--;
    len -= buffer[len - 1] == '.';
    *text = len == 2 && memcmp(buffer, "-0", 2) == 0 ? cake__slice_str("0") : cake__slice(buffer, len);
    return true;
}

/* ---- Glob patterns ----------------------------------------------------------------------------------------------- */

/* Each * first matches as little as possible, and only the latest * is ever retried. Matching therefore takes time in
 * proportion to the product of both lengths, and never exponential time. */
bool cake__glob_match(cake_slice_t pattern, cake_slice_t text)
{
    const uint8_t *p = pattern.data, *p_end = p + pattern.len, *t = text.data, *t_end = t + text.len;
    const uint8_t *star = NULL, *from = NULL;
    while (t < t_end) {
        const uint8_t *next = p;
        bool matches = false;
        if (p < p_end && *p == '*') {
            star = ++p;
            from = t;
            continue;
        }
        if (p < p_end && *p == '?') {
            next = p + 1;
            matches = true;
        } else if (p < p_end && *p == '[') {
            bool is_negated = ++next < p_end && *next == '^';
            next += is_negated;
            for (; next < p_end && *next != ']'; next++) {
                next += *next == '\\' && p_end - next > 1;
                uint8_t first = *next, last = first;
                if (p_end - next > 2 && next[1] == '-' && next[2] != ']') {
                    last = next[2];
                    next += 2;
                }
                matches |= (*t >= first && *t <= last) || (*t >= last && *t <= first);
            }
            next += next < p_end;
            matches ^= is_negated;
        } else if (p < p_end) {
            next += *p == '\\' && p_end - p > 1;
            matches = *next++ == *t;
        }
        if (matches) {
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

bool cake__glob_match_name(cake_slice_t pattern, const char *name)
{
    uint8_t lowercase[128];
    for (size_t i = 0; i < pattern.len && i < sizeof lowercase; i++)
        lowercase[i] = lower(((const uint8_t *)pattern.data)[i]);
    return pattern.len <= sizeof lowercase &&
           cake__glob_match(cake__slice(lowercase, pattern.len), cake__slice_str(name));
}

bool cake__parse_size(cake_slice_t text, uint64_t *bytes)
{
    static const char *const units[] = {"", "b", "k", "kb", "m", "mb", "g", "gb", NULL};
    static const uint64_t factors[] = {1, 1, 1000, 1u << 10, 1000000, 1u << 20, 1000000000, 1u << 30};
    const char *letters = text.data;
    size_t digits = 0;
    int64_t number;
    while (digits < text.len && letters[digits] >= '0' && letters[digits] <= '9')
        digits++;
    if (!cake__resp_integer(cake__slice(letters, digits), &number))
        return false;
    const int unit = cake__arg_index(cake__slice(letters + digits, text.len - digits), units);
    return unit >= 0 && !__builtin_mul_overflow((uint64_t)number, factors[unit], bytes);
}
