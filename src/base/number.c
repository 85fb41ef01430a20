/* number.c: see number.h. */
#include "base/number.h"

bool cake__number_of(cake_slice_t text, int64_t *out)
{
    if (text.len == 0) /* The data may be NULL. */
        return false;
    const char *at = text.data, *end = at + text.len;
    bool is_negative = *at == '-';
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

size_t cake__number_text(int64_t number, char text[CAKE__INTEGER_TEXT])
{
    uint64_t left = number < 0 ? 0 - (uint64_t)number : (uint64_t)number;
    size_t len = number < 0 ? 2 : 1;
    for (uint64_t power = 10; power <= left; power *= 10)
        len++;
    text[0] = '-';
    char *at = text + len;
    do
        *--at = (char)('0' + left % 10);
    while ((left /= 10) != 0);
    return len;
}
