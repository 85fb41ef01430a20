#include "types/dataset/object.h"

#define TABLE_BYTES 16u         /* The key table needs about this much for each key. */
#define ENTRY_BYTES 4u          /* Each entry of a B-tree has this many bytes of overhead. */
#define ROUNDED_MAX (16u << 10) /* The unused end of a larger block is not resident. */

static cake__object_t *allocate_object(const cake_alloc_t *alloc, cake__key_kind_t kind, cake_slice_t key,
                                       size_t value_len, bool has_expiry)
{
    const bool is_wide = key.len >= CAKE__OBJECT_WIDE || value_len >= CAKE__OBJECT_BODY;
    const size_t key_at = is_wide ? CAKE__OBJECT_WIDE_BYTES : 0;
    cake__object_t *object =
        cake__malloc(alloc, sizeof *object + key_at + key.len + value_len + (has_expiry ? sizeof(uint64_t) : 0));
    if (object == NULL)
        return NULL;
    *object = (cake__object_t){.kind = kind & 7u,
                               .has_expiry = has_expiry,
                               .key_len = (is_wide ? CAKE__OBJECT_WIDE : key.len) & CAKE__OBJECT_WIDE,
                               .value_len = (uint8_t)(is_wide ? 0 : value_len)};
    if (is_wide) {
        memcpy(object->rest, &(uint32_t){(uint32_t)key.len}, sizeof(uint32_t));
        memcpy(object->rest + sizeof(uint32_t), &(uint16_t){(uint16_t)value_len}, sizeof(uint16_t));
    }
    if (key.len > 0)
        memcpy(object->rest + key_at, key.data, key.len);
    return object;
}

uint8_t *cake__object_room(cake__object_t *object)
{
    return object->rest + ((const uint8_t *)cake__object_value(object).data - object->rest);
}

void cake__object_set_body(cake__object_t *object, cake__body_t *body)
{
    memcpy(cake__object_room(object), (const void *)&body, sizeof(void *));
}

void cake__object_set_expiry(cake__object_t *object, uint64_t expires_ms)
{
    memcpy(cake__object_room(object) + cake__object_value(object).len, &expires_ms, sizeof expires_ms);
}

cake__object_t *cake__object_new(const cake_alloc_t *alloc, cake__key_kind_t kind, cake_slice_t key, size_t value_len,
                                 uint64_t expires_ms)
{
    cake__object_t *object = allocate_object(alloc, kind, key, value_len, expires_ms != 0);
    if (object != NULL && expires_ms != 0)
        cake__object_set_expiry(object, expires_ms);
    return object;
}

cake__object_t *cake__object_wrap(const cake_alloc_t *alloc, cake__key_kind_t kind, cake_slice_t key,
                                  cake__body_t *body, uint64_t expires_ms)
{
    cake__object_t *object = allocate_object(alloc, kind, key, sizeof(void *), true);
    if (object == NULL)
        return NULL;
    object->value_len = CAKE__OBJECT_BODY;
    cake__object_set_body(object, body);
    cake__object_set_expiry(object, expires_ms);
    return object;
}

void cake__object_free(cake__object_t *object, cake__page_pool_t *pool)
{
    if (object != NULL && cake__object_has_body(object)) {
        cake__collection_t *collection = cake__object_collection(object);
        if (collection != NULL) {
            cake__order_clear(pool, &collection->by_name);
            cake__order_clear(pool, &collection->by_rank);
        }
        cake__free(pool->alloc, cake__object_body(object));
    }
    cake__free(pool->alloc, object);
}

/* ---- Estimates --------------------------------------------------------------------------------------------------- */

static uint64_t block_bytes(size_t len)
{
    return len <= ROUNDED_MAX ? cake__size_class(len) : len;
}

static uint64_t field_bytes(size_t len)
{
    return len < CAKE__BLOB_LENGTH ? len : sizeof(void *) + block_bytes(sizeof(cake__pooled_t) + len);
}

/* The pages of an order are about four fifths full. */
static uint64_t entry_bytes(size_t name_len, size_t value_len)
{
    const uint64_t bytes = ENTRY_BYTES + field_bytes(name_len) + field_bytes(value_len);
    return bytes + cake__min_u64(bytes, CAKE__BLOB_LENGTH) / 4;
}

uint64_t cake__object_bytes(const cake__object_t *object)
{
    const cake_slice_t value = cake__object_value(object);
    const size_t len = (size_t)((const uint8_t *)value.data - (const uint8_t *)object) + value.len;
    uint64_t bytes = TABLE_BYTES + block_bytes(len + (object->has_expiry ? sizeof(uint64_t) : 0));
    if (cake__object_expiry(object) != 0)
        bytes += entry_bytes(sizeof(uint32_t), sizeof(uint64_t));
    if (!cake__object_has_body(object) || cake__object_body(object) == NULL)
        return bytes;
    if (object->kind == CAKE__KEY_STRING)
        return bytes + block_bytes(sizeof(cake__long_string_t) + cake__object_string(object).len);
    return bytes + 2 * sizeof(cake__collection_t) + cake__object_collection(object)->bytes;
}

uint64_t cake__member_bytes(const cake__scored_t *member, cake__key_kind_t kind)
{
    const bool has_rank = kind == CAKE__KEY_SORTED || member->expires_ms != 0;
    if (cake__kind_packs_values(kind) && member->value.len <= CAKE__PACKED_VALUE_MAX) {
        const uint64_t bytes = ENTRY_BYTES + field_bytes(member->name.len) + member->value.len;
        return bytes + bytes / 16; /* These pages are almost full. */
    }
    return entry_bytes(member->name.len, member->value.len) +
           (has_rank ? entry_bytes(member->name.len, sizeof member->score) : 0);
}
