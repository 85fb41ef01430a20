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
    size_t room = sizeof out->data - rest - 2;
    *out = (cake__record_key_t){.data = {CAKE__RECORD_MARK, kind}, .len = 2};
    for (size_t i = 0; i < key.len; i++) {
        if (out->len + (from[i] == 0) >= room)
            return CAKE_EINVAL;
        out->data[out->len++] = from[i];
        if (from[i] == 0)
            out->data[out->len++] = 0xff;
    }
    out->len += 2; /* zero bytes */
    return key.len == 0 ? CAKE_EINVAL : 0;
}

bool cake__record_parse(uint8_t kind, cake_slice_t record, uint8_t *value_key, size_t *value_key_len,
                        cake_slice_t *rest)
{
    const uint8_t *at = record.data, *end = at + record.len;
    size_t len = 0;
    if (record.len < 5 || record.len > CAKE_KEY_MAX || at[0] != CAKE__RECORD_MARK || at[1] != kind)
        return false;
    for (at += 2; end - at >= 2 && (at[0] != 0 || at[1] != 0); at++) {
        if (at[0] == 0 && at[1] != 0xff)
            return false;
        value_key[len++] = at[0];
        at += at[0] == 0;
    }
    if (end - at < 2 || len == 0)
        return false;
    *value_key_len = len;
    *rest = cake__slice(at + 2, (size_t)(end - at) - 2);
    return true;
}
