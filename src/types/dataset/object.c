#include "types/dataset/object.h"

#define TABLE_BYTES 16u /* The key table needs about this much for each key. */
#define ENTRY_BYTES 4u  /* Each entry of a B-tree has this many bytes of overhead. */

static size_t measure_object(size_t key_len, size_t value_len, bool has_expiry)
{
    return sizeof(cake__object_t) + (key_len >= CAKE__OBJECT_WIDE ? sizeof(uint32_t) : 0) + key_len +
           (value_len >= CAKE__OBJECT_LONG ? sizeof(uint16_t) : 0) + value_len + (has_expiry ? sizeof(uint64_t) : 0);
}

static size_t size_of(const cake__object_t *object)
{
    const cake_slice_t value = cake__object_value(object);
    return (size_t)((const uint8_t *)value.data - (const uint8_t *)object) + value.len +
           (object->has_expiry ? sizeof(uint64_t) : 0);
}

/* `object` is a new block, or NULL. */
static inline cake__object_t *fill_object(cake__object_t *object, cake__key_kind_t kind, cake_slice_t key,
                                          size_t value_len, bool has_expiry)
{
    const size_t key_at = key.len >= CAKE__OBJECT_WIDE ? sizeof(uint32_t) : 0;
    if (object == NULL)
        return NULL;
    *object = (cake__object_t){.kind = kind & 7u,
                               .has_expiry = has_expiry,
                               .key_len = cake__min_u64(key.len, CAKE__OBJECT_WIDE) & CAKE__OBJECT_WIDE,
                               .value_len = (uint8_t)cake__min_u64(value_len, CAKE__OBJECT_LONG)};
    if (key_at != 0)
        memcpy(object->rest, &(uint32_t){(uint32_t)key.len}, sizeof(uint32_t));
    if (key.len > 0)
        memcpy(object->rest + key_at, key.data, key.len);
    if (value_len >= CAKE__OBJECT_LONG)
        memcpy(object->rest + key_at + key.len, &(uint16_t){(uint16_t)value_len}, sizeof(uint16_t));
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

cake__object_t *cake__object_new(cake__cells_t *cells, cake__key_kind_t kind, cake_slice_t key, size_t value_len,
                                 uint64_t expires_ms)
{
    void *block = cake__cells_new(cells, measure_object(key.len, value_len, expires_ms != 0));
    cake__object_t *object = fill_object(block, kind, key, value_len, expires_ms != 0);
    if (object != NULL && expires_ms != 0)
        cake__object_set_expiry(object, expires_ms);
    return object;
}

cake__object_t *cake__object_wrap(const cake_alloc_t *alloc, cake__key_kind_t kind, cake_slice_t key,
                                  cake__body_t *body, uint64_t expires_ms)
{
    void *block = cake__malloc(alloc, measure_object(key.len, sizeof(void *), true));
    cake__object_t *object = fill_object(block, kind, key, sizeof(void *), true);
    if (object == NULL)
        return NULL;
    object->value_len = CAKE__OBJECT_BODY;
    cake__object_set_body(object, body);
    cake__object_set_expiry(object, expires_ms);
    return object;
}

void cake__body_free(cake__body_t *body, cake__key_kind_t kind, cake__cells_t *cells)
{
    const cake__long_string_t *string = (const void *)body;
    if (body != NULL && kind == CAKE__KEY_STRING)
        cake__cells_free(cells, body, sizeof *string + string->capacity);
    else
        cake__free(cells->alloc, body);
}

void cake__object_free(cake__object_t *object, cake__page_pool_t *pool)
{
    if (object == NULL)
        return;
    if (!cake__object_has_body(object)) {
        cake__cells_free(pool->cells, object, size_of(object));
        return;
    }
    cake__collection_t *collection = cake__object_collection(object);
    if (collection != NULL) {
        cake__order_clear(pool, &collection->by_name);
        cake__order_clear(pool, &collection->by_rank);
    }
    cake__body_free(cake__object_body(object), object->kind, pool->cells);
    cake__free(pool->alloc, object);
}

/* ---- Estimates --------------------------------------------------------------------------------------------------- */

static uint64_t field_bytes(size_t len)
{
    return len < CAKE__BLOB_LENGTH ? len : sizeof(void *) + cake__cells_bytes(sizeof(cake__pooled_t) + len);
}

/* The pages of an order are about four fifths full. */
static uint64_t entry_bytes(size_t name_len, size_t value_len)
{
    const uint64_t bytes = ENTRY_BYTES + field_bytes(name_len) + field_bytes(value_len);
    return bytes + cake__min_u64(bytes, CAKE__BLOB_LENGTH) / 4;
}

uint64_t cake__object_bytes(const cake__object_t *object)
{
    uint64_t bytes = TABLE_BYTES + cake__cells_bytes(size_of(object));
    if (cake__object_expiry(object) != 0)
        bytes += entry_bytes(sizeof(uint32_t), sizeof(uint64_t));
    if (!cake__object_has_body(object) || cake__object_body(object) == NULL)
        return bytes;
    if (object->kind == CAKE__KEY_STRING)
        return bytes + cake__cells_bytes(sizeof(cake__long_string_t) + cake__object_string(object).len);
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
