/* Decodes the records that a watch or a scan of the store reports. */
#include "store/documents/lease.h"
#include "types/api/handle.h"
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

/* Without memory, a record counts as a share, because its header is valid. */
static bool is_share(cake_slice_t run, cake_slice_t value)
{
    cake__share_t *share;
    if (run.len != sizeof(uint64_t))
        return false;
    const int err = cake__share_parse(&cake__libc_alloc, cake__load_be(run.data, run.len), value, 0, &share);
    cake__free(&cake__libc_alloc, share);
    return err == 0 || err == CAKE_ENOMEM;
}

/* A collection tombstone is never visible, so a document with such a key belongs to the application. */
cake_doc_role_t cake_types_role(const cake_doc_t *doc)
{
    const cake_slice_t key = cake_doc_key(doc), value = cake_doc_value(doc);
    const uint8_t record = cake__may_be_collected(key) ? ((const uint8_t *)key.data)[1] : 0;
    uint8_t owner[CAKE_KEY_MAX];
    size_t len;
    cake_slice_t rest, name;
    cake__lease_t lease;
    if (record == 0 || !cake__record_parse(record, key, owner, &len, &rest))
        return CAKE_DOC_PLAIN;
    if (record == CAKE__RECORD_SHARE)
        return is_share(rest, value) ? CAKE_DOC_INTERNAL : CAKE_DOC_PLAIN;
    if (record == CAKE__LEASE_KIND)
        return cake__lease_decode(key, value, &lease) ? CAKE_DOC_INTERNAL : CAKE_DOC_PLAIN;
    if (record == CAKE__RECORD_STRING)
        return owner[0] == CAKE__RECORD_STRING ? CAKE_DOC_REDIS_ONLY : CAKE_DOC_PLAIN;
    for (cake_kind_t kind = CAKE_MAP; cake__record_of(kind) != 0; kind++) {
        if (cake__record_of(kind) != record)
            continue;
        if (cake__element_is_share(rest, &name) || cake__element_is_long(rest))
            return CAKE_DOC_INTERNAL;
        if (cake__element_is_valid(cake__key_kind_of(kind), rest, value))
            return rest.len > 0 ? CAKE_DOC_ELEMENT : CAKE_DOC_REDIS_ONLY;
    }
    return CAKE_DOC_PLAIN;
}
