/* What the words of a command say, and the errors that commands share. */
#include <math.h>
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

bool cake__word_integer(cake__resp_call_t *call, cake_slice_t word, int64_t *out)
{
    if (cake__resp_integer(word, out))
        return true;
    cake__reply_error(&call->reply, "ERR value is not an integer or out of range");
    return false;
}

bool cake__word_double(cake__resp_call_t *call, cake_slice_t word, double *out)
{
    char text[128], *end = text;
    if (word.len > 0 && word.len < sizeof text && memchr(word.data, 0, word.len) == NULL) {
        memcpy(text, word.data, word.len);
        text[word.len] = '\0';
        bool is_number = strchr(" \t\n\r\v\f", text[0]) == NULL && strpbrk(text, "xX(") == NULL;
        *out = is_number ? strtod(text, &end) : NAN;
    }
    if (end != text && *end == '\0' && !isnan(*out))
        return true;
    cake__reply_error(&call->reply, "ERR value is not a valid float");
    return false;
}

void cake__syntax_error(cake__resp_call_t *call)
{
    cake__reply_error(&call->reply, "ERR syntax error");
}

void cake__wrong_type(cake__resp_call_t *call)
{
    cake__reply_error(&call->reply, "WRONGTYPE Operation against a key holding the wrong kind of value");
}

bool cake__key_is(cake__resp_call_t *call, cake_slice_t key, cake__key_kind_t kind)
{
    bool fits = cake__key_fits(call->plan, key, kind);
    if (!fits)
        cake__wrong_type(call);
    return fits;
}

bool cake__may_exclude(cake__resp_call_t *call)
{
    if (call->is_cache)
        return true;
    cake__reply_error(&call->reply,
                      "ERR only one client may win this, and two nodes could both say yes: use a database "
                      "of kind cache, where each node decides alone (--redis-db N=cache)");
    return false;
}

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
