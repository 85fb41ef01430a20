#include "types/encoding/record.h"

uint8_t cake__record_of(cake_kind_t kind)
{
    static const uint8_t records[] = {[CAKE_COUNTER] = CAKE__RECORD_SHARE,
                                      [CAKE_MAP] = CAKE__RECORD_FIELD,
                                      [CAKE_SET] = CAKE__RECORD_MEMBER,
                                      [CAKE_SORTED] = CAKE__RECORD_SCORED,
                                      [CAKE_LIST] = CAKE__RECORD_ITEM};
    return (size_t)kind < CAKE_COUNT_OF(records) ? records[kind] : 0;
}

int cake__record_prefix(uint8_t kind, cake_slice_t key, size_t rest, cake__record_key_t *out)
{
    const uint8_t *from = key.data;
    const size_t room = sizeof out->data - rest - 2;
    size_t len = 2;
    out->data[0] = CAKE__RECORD_MARK;
    out->data[1] = kind;
    out->len = 0;
    for (size_t left = key.len; left > 0;) { /* Each pass copies up to and including a zero byte, and escapes it. */
        const uint8_t *zero = memchr(from, 0, left);
        const size_t piece = zero == NULL ? left : (size_t)(zero + 1 - from);
        if (len + piece + (zero != NULL) > room)
            return CAKE_EINVAL;
        memcpy(out->data + len, from, piece);
        len += piece;
        from += piece;
        left -= piece;
        if (zero != NULL)
            out->data[len++] = 0xff;
    }
    out->data[len] = out->data[len + 1] = 0;
    out->len = len + 2;
    return key.len == 0 ? CAKE_EINVAL : 0;
}

bool cake__record_parse(uint8_t kind, cake_slice_t record, uint8_t *value_key, size_t *value_key_len,
                        cake_slice_t *rest)
{
    const uint8_t *at = record.data, *end = at + record.len;
    size_t len = 0;
    if (record.len < 5 || record.len > CAKE_KEY_MAX || at[0] != CAKE__RECORD_MARK || at[1] != kind)
        return false;
    at += 2;
    do { /* Each pass copies up to and including a zero byte, which is escaped or ends the key. */
        const uint8_t *zero = memchr(at, 0, (size_t)(end - at));
        if (zero == NULL || zero + 1 == end)
            return false;
        memcpy(value_key + len, at, (size_t)(zero + 1 - at));
        len += (size_t)(zero + 1 - at);
        at = zero + 2;
    } while (at[-1] == 0xff);
    if (at[-1] != 0 || len == 1)
        return false;
    *value_key_len = len - 1;
    *rest = cake__slice(at, (size_t)(end - at));
    return true;
}
