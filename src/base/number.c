/* number.c: see number.h. */
#include "base/number.h"

bool cake__number_of(cake_slice_t text, int64_t *out)
{
    const char *at = text.data, *end = at + text.len;
    bool is_negative = text.len > 0 && *at == '-';
    uint64_t number = 0, most = (uint64_t)INT64_MAX + is_negative;
    at += is_negative;
    if (at == end || (*at == '0' && (end - at > 1 || is_negative)))
        return false;
    for (; at < end; at++) {
        uint64_t digit = (uint64_t)(uint8_t)*at - '0';
        if (digit > 9 || number > (most - digit) / 10)
            return false;
        number = number * 10 + digit;
    }
    *out = is_negative ? (int64_t)(0 - number) : (int64_t)number;
    return true;
}
