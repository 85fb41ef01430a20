#include "types/encoding/owner.h"

#include "store/documents/lease.h"

static const uint8_t letters[] = {[CAKE__KEY_STRING] = CAKE__RECORD_SHARE,
                                  [CAKE__KEY_HASH] = CAKE__RECORD_FIELD,
                                  [CAKE__KEY_SET] = CAKE__RECORD_MEMBER,
                                  [CAKE__KEY_SORTED] = CAKE__RECORD_SCORED,
                                  [CAKE__KEY_LIST] = CAKE__RECORD_ITEM};

bool cake__owner_of(cake_slice_t record, cake__owner_t *out)
{
    const uint8_t *bytes = record.data;
    size_t len;
    out->key = record;
    out->rest = cake__slice(NULL, 0);
    out->kind = CAKE__KEY_STRING;
    out->role = CAKE__ROLE_DOCUMENT;
    if (record.len == 0 || bytes[0] != CAKE__RECORD_MARK)
        return record.len > 0;
    if (record.len < 2 || !cake__record_parse(bytes[1], record, out->room, &len, &out->rest))
        return false;
    bool is_life = bytes[1] == CAKE__WIPE_KIND || bytes[1] == CAKE__LEASE_KIND;
    size_t skipped = is_life || bytes[1] == CAKE__RECORD_STRING; /* their keys begin with a letter */
    out->key = cake__slice(out->room + skipped, len - skipped);
    if (bytes[1] == CAKE__RECORD_STRING)
        return out->rest.len == 0;
    out->role = !is_life ? CAKE__ROLE_PART : bytes[1] == CAKE__WIPE_KIND ? CAKE__ROLE_WIPE : CAKE__ROLE_LEASE;
    const uint8_t *letter = memchr(letters + 1, is_life ? out->room[0] : bytes[1], sizeof letters - 1);
    out->kind = letter == NULL ? CAKE__KEY_NONE : (cake__key_kind_t)(letter - letters);
    return letter != NULL && out->key.len > 0;
}

bool cake__document_of(cake_slice_t key, cake__record_key_t *room, cake_slice_t *out)
{
    uint8_t marked[CAKE_KEY_MAX];
    *out = key;
    if (key.len > 0 && *(const uint8_t *)key.data != CAKE__RECORD_MARK)
        return key.len <= CAKE_KEY_MAX;
    if (key.len >= sizeof marked)
        return false;
    marked[0] = CAKE__RECORD_STRING;
    if (key.len > 0)
        memcpy(marked + 1, key.data, key.len);
    int err = cake__record_prefix(CAKE__RECORD_STRING, cake__slice(marked, key.len + 1), 0, room);
    *out = cake__record_bytes(room);
    return err == 0;
}

bool cake__prefix_of(cake__key_kind_t kind, cake_slice_t key, cake__record_key_t *out)
{
    return cake__record_prefix(letters[kind], key, kind == CAKE__KEY_STRING ? sizeof(uint64_t) : 1, out) == 0;
}
