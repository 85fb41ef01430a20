#include "types/encoding/element.h"

#include <openssl/evp.h>

#include "base/number.h"
#include "types/encoding/order.h"

#define MARK         CAKE__ELEMENT_MARK_BYTES
#define DIGEST_BYTES (CAKE__ELEMENT_LONG_BYTES - MARK)
#define SHARE_BYTES  (MARK + sizeof(uint64_t))

static void append(cake__record_key_t *record, const void *data, size_t len)
{
    if (len > 0)
        memcpy(record->data + record->len, data, len);
    record->len += len;
}

bool cake__element_is_long(cake_slice_t rest)
{
    return rest.len == MARK + DIGEST_BYTES && memcmp(rest.data, CAKE__ELEMENT_LONG, MARK) == 0;
}

bool cake__element_is_share(cake_slice_t rest, cake_slice_t *of)
{
    if (rest.len < SHARE_BYTES ||
        memcmp((const uint8_t *)rest.data + rest.len - SHARE_BYTES, CAKE__ELEMENT_SHARE, MARK) != 0)
        return false;
    *of = cake__slice(rest.data, rest.len - SHARE_BYTES);
    return true;
}

bool cake__element_takes_digest(size_t prefix_len, cake_slice_t name)
{
    cake_slice_t of;
    return name.len > CAKE_KEY_MAX - prefix_len || cake__element_is_long(name) || cake__element_is_share(name, &of);
}

int cake__element_record(cake__record_key_t *prefix, cake_slice_t name)
{
    size_t room = sizeof prefix->data - prefix->len;
    uint8_t digest[DIGEST_BYTES];
    if (!cake__element_takes_digest(prefix->len, name)) {
        append(prefix, name.data, name.len);
        return 0;
    }
    if (room < MARK + DIGEST_BYTES)
        return CAKE_EINVAL;
    if (EVP_Digest(name.data, name.len, digest, NULL, EVP_sha256(), NULL) != 1)
        return CAKE_ENOMEM;
    append(prefix, CAKE__ELEMENT_LONG, MARK);
    append(prefix, digest, sizeof digest);
    return 0;
}

bool cake__element_shares(cake__record_key_t *record, size_t prefix_len)
{
    if (sizeof record->data - record->len < SHARE_BYTES ||
        cake__element_is_long(cake__slice(record->data + prefix_len, record->len - prefix_len)))
        return false; /* a share would not tell the name */
    append(record, CAKE__ELEMENT_SHARE, MARK);
    return true;
}

void cake__element_join(cake_slice_t value, cake_slice_t name, cake__buf_t *out)
{
    cake__put_bytes(out, value.data, value.len);
    cake__put_bytes(out, name.data, name.len);
    cake__put_u32(out, (uint32_t)name.len);
}

bool cake__element_split(cake_slice_t stored, cake_slice_t *value, cake_slice_t *name)
{
    const uint8_t *bytes = stored.data;
    if (stored.len < sizeof(uint32_t))
        return false;
    size_t both = stored.len - sizeof(uint32_t), name_len = (size_t)cake__load_le(bytes + both, sizeof(uint32_t));
    if (name_len > both)
        return false;
    *value = cake__slice(bytes, both - name_len);
    *name = cake__slice(bytes + both - name_len, name_len);
    return true;
}

/* ---- sums ---------------------------------------------------------------------------------------------------------*/

bool cake__number_plus(const cake_slice_t *base, cake__sum_t sum, char room[CAKE__SUM_TEXT], cake_slice_t *out)
{
    int64_t number = 0;
    if (base != NULL && !cake__number_of(*base, &number))
        return false;
    number = cake__sum_saturate(number + sum); /* two sides of a split may pass the limit together */
    *out = cake__slice(room, cake__number_text(number, room));
    return true;
}

cake_slice_t cake__score_plus(const cake_slice_t *base, cake__sum_t sum, char room[CAKE__SUM_TEXT])
{
    uint64_t sortable = 0;
    double score = base == NULL ? 0 : cake__score_of(cake__load_be(base->data, sizeof sortable));
    (void)cake__score_sortable(score + (double)sum, &sortable);
    cake__store_be((uint8_t *)room, sortable, sizeof sortable);
    return cake__slice(room, sizeof sortable);
}
