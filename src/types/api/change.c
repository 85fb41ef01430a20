/* Decodes the records that a watch of the store reports into changes of counters, fields and members. */
#include "store/documents/lease.h"
#include "types/encoding/element.h"
#include "types/encoding/share.h"
#include "types/encoding/order.h"
#include "types/encoding/record.h"

/* Decodes a collection tombstone or a lease. Its key begins with the kind of the collection. */
static bool take_whole(const cake_change_t *change, uint8_t record, cake_typed_change_t *out)
{
    cake_slice_t rest;
    size_t len;
    out->is_cleared = cake__record_parse(CAKE__WIPE_KIND, change->key, out->room, &len, &rest);
    if (!out->is_cleared && !cake__record_parse(CAKE__LEASE_KIND, change->key, out->room, &len, &rest))
        return false;
    out->key = cake__slice(out->room + 1, len - 1);
    cake__lease_t lease;
    if (cake__lease_decode(change->key, change->value, &lease)) {
        out->is_silent = cake__lease_is_emptied(&lease);
        out->ends_ms = lease.ends_ms;
    }
    return out->room[0] == record && len > 1;
}

/* Returns whether the share holds increments. The reset that accompanies a put of a field holds none. */
static bool adds(cake_slice_t rest, cake_slice_t value)
{
    cake__share_t *share;
    uint64_t run = cake__load_be((const uint8_t *)rest.data + rest.len - sizeof run, sizeof run);
    int err = cake__share_parse(&cake__libc_alloc, run, value, 0, &share);
    if (err != 0)
        return err == CAKE_ENOMEM;
    bool has_added = !cake__share_is_reset(share);
    cake__free(&cake__libc_alloc, share);
    return has_added;
}

static bool take_element(const cake_change_t *change, uint8_t record, cake_typed_change_t *out)
{
    cake_slice_t rest;
    size_t len;
    if (!cake__record_parse(record, change->key, out->room, &len, &rest))
        return false;
    out->key = cake__slice(out->room, len);
    if (record == CAKE__RECORD_SHARE)
        return true;
    if (cake__element_is_share(rest, &out->name)) {
        out->is_added = out->name.len > 0 && adds(rest, change->value);
        out->is_silent = !out->is_added;
    } else if (cake__element_is_long(rest)) {
        (void)cake__element_split(change->value, &out->value, &out->name); /* A delete has no name. */
    } else {
        out->name = rest;
        out->value = change->value;
        out->is_silent = rest.len == 0;
    }
    if (record == CAKE__RECORD_SCORED && out->value.len == sizeof out->score)
        out->score = cake__score_of(cake__load_be(out->value.data, out->value.len));
    return true;
}

bool cake_types_change(const cake_change_t *change, cake_typed_change_t *out)
{
    for (cake_kind_t kind = CAKE_COUNTER; kind <= CAKE_SORTED; kind++) {
        const uint8_t record = cake__record_of(kind);
        *out = (cake_typed_change_t){.kind = kind};
        if (take_element(change, record, out) || take_whole(change, record, out))
            return true;
    }
    out->is_silent = take_element(change, CAKE__RECORD_ITEM, out) || take_whole(change, CAKE__RECORD_ITEM, out) ||
                     take_element(change, CAKE__RECORD_STRING, out);
    return out->is_silent;
}
