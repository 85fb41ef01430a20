/* object.h: a key with its value, in one allocation.
 *
 *      object   header | u32 length of a long key | key | u16 length of a long value | value | u64 expiry time
 *
 * A short string or a flat collection (encoding/flat.h) is stored in the object, which is replaced for each change. A
 * larger value is a separate *body* that changes in place, and the object holds its address. */
#ifndef CAKE_TYPES_OBJECT_H
#define CAKE_TYPES_OBJECT_H

#include "types/encoding/flat.h"

#define CAKE__INLINE_STRING_MAX 1024u
#define CAKE__VERSION_MAX       ((UINT64_C(1) << 53) - 1)
#define CAKE__OBJECT_WIDE       127u /* An object with a long key has this key_len. */
#define CAKE__OBJECT_LONG       254u /* An object with a long value has this value_len. */
#define CAKE__OBJECT_BODY       255u /* An object with a body has this value_len. */

typedef struct __attribute__((packed, aligned(4))) cake__object {
    uint64_t version : 53; /* This version has last changed the key. See cake__dataset_version_of. */
    uint64_t kind : 3;
    uint64_t has_expiry : 1; /* The object has room for an expiry time, which may be 0. */
    uint64_t key_len : 7;
    uint8_t value_len;
    uint8_t usage[3]; /* This node records its uses of the key here (usage.h). A snapshot never reads these bytes. */
    uint8_t rest[];
} cake__object_t;

_Static_assert(CAKE__KEY_KINDS <= 8, "an object has three bits for its kind");

/* Each body starts with this struct. A snapshot may share the body and its object if the epoch is an earlier one. */
typedef struct cake__body {
    uint64_t checksum; /* This is the sum over the blocks or the members (checksum.h). */
    uint32_t epoch;
    uint32_t part; /* In the current epoch, the pages of a collection belong to this part of the snapshot. */
} cake__body_t;

typedef struct cake__long_string {
    cake__body_t body;
    uint32_t len;
    uint32_t capacity;
    uint8_t bytes[];
} cake__long_string_t;

/* A *member* is a field, a member of a set, an item of a list, or a record of a stream.
 * Invariant: outside cake__dataset_change, a collection that belongs to a key is not empty. */
typedef struct cake__collection {
    cake__body_t body;
    cake__order_t by_name; /* The members have the score 0 here. */
    cake__order_t by_rank; /* This order has the names of a sorted set by score, or the fields with a TTL by expiry. */
    uint64_t bytes;
    union {
        uint64_t field_due_ms;    /* A hash keeps the earliest expiry time of a field here, or 0. */
        uint64_t watched_version; /* A stream has last changed in this version, apart from its header and groups. */
    };
    uint64_t weight; /* This is the hash of the key, which may be too long to hash for each member. */
} cake__collection_t;

static inline cake_slice_t cake__object_key(const cake__object_t *object)
{
    uint32_t len;
    if (object->key_len != CAKE__OBJECT_WIDE)
        return cake__slice(object->rest, object->key_len);
    memcpy(&len, object->rest, sizeof len);
    return cake__slice(object->rest + sizeof len, len);
}

static inline bool cake__object_has_body(const cake__object_t *object)
{
    return object->value_len == CAKE__OBJECT_BODY;
}

/* Returns the string, the flat collection or the address of the body, as it is stored in the object. */
static inline cake_slice_t cake__object_value(const cake__object_t *object)
{
    const cake_slice_t key = cake__object_key(object);
    const uint8_t *end = (const uint8_t *)key.data + key.len;
    uint16_t len;
    if (object->value_len != CAKE__OBJECT_LONG)
        return cake__slice(end, cake__object_has_body(object) ? sizeof(void *) : object->value_len);
    memcpy(&len, end, sizeof len);
    return cake__slice(end + sizeof len, len);
}

/* The object must have a body. The result is NULL if a rename has handed the body to another object. */
static inline cake__body_t *cake__object_body(const cake__object_t *object)
{
    void *body;
    memcpy((void *)&body, cake__object_value(object).data, sizeof body);
    return body;
}

/* Returns NULL for a string or a flat collection. */
static inline cake__collection_t *cake__object_collection(const cake__object_t *object)
{
    return object->kind != CAKE__KEY_STRING && cake__object_has_body(object) ? (void *)cake__object_body(object) : NULL;
}

static inline cake_slice_t cake__object_string(const cake__object_t *object)
{
    if (!cake__object_has_body(object))
        return cake__object_value(object);
    const cake__long_string_t *string = (const void *)cake__object_body(object);
    return cake__slice(string->bytes, string->len);
}

/* Returns the members of a collection with their values. The order is sorted by name unless it is flat. */
static inline cake__order_t cake__object_members(const cake__object_t *object)
{
    const cake__collection_t *collection = cake__object_collection(object);
    return collection != NULL ? collection->by_name : cake__flat_view(cake__object_value(object));
}

static inline cake__order_walk_t cake__object_walk(const cake__object_t *object)
{
    const cake__order_t members = cake__object_members(object);
    return cake__order_from(&members, 0, false);
}

/* Returns the expiry time of the key, or 0. */
static inline uint64_t cake__object_expiry(const cake__object_t *object)
{
    uint64_t expires_ms = 0;
    if (object->has_expiry) {
        const cake_slice_t value = cake__object_value(object);
        memcpy(&expires_ms, (const uint8_t *)value.data + value.len, sizeof expires_ms);
    }
    return expires_ms;
}

/* Returns the earliest expiry time of a field, or 0. */
static inline uint64_t cake__object_field_expiry(const cake__object_t *object)
{
    const cake__collection_t *hash = object->kind == CAKE__KEY_HASH ? cake__object_collection(object) : NULL;
    return hash == NULL ? 0 : hash->field_due_ms;
}

/* The items of lists and streams are rarely overwritten, so they fill their pages even if they are long. */
static inline bool cake__kind_packs_values(cake__key_kind_t kind)
{
    return kind == CAKE__KEY_LIST || kind == CAKE__KEY_STREAM;
}

/* Returns an object with room for a value, which the caller fills in, or NULL. */
cake__object_t *cake__object_new(cake__cells_t *cells, cake__key_kind_t kind, cake_slice_t key, size_t value_len,
                                 uint64_t expires_ms);
/* Returns an object that owns the body, or NULL. Such an object is never a cell. */
cake__object_t *cake__object_wrap(const cake_alloc_t *alloc, cake__key_kind_t kind, cake_slice_t key,
                                  cake__body_t *body, uint64_t expires_ms);
/* Returns the writable bytes of cake__object_value. */
uint8_t *cake__object_room(cake__object_t *object);
/* The next two functions require an object with a body. */
void cake__object_set_body(cake__object_t *object, cake__body_t *body);
void cake__object_set_expiry(cake__object_t *object, uint64_t expires_ms);
/* Frees a body, but not the pages of a collection. body may be NULL. */
void cake__body_free(cake__body_t *body, cake__key_kind_t kind, cake__cells_t *cells);
/* Frees the object and its body, which no snapshot may use. The pool frees the pages later. object may be NULL. */
void cake__object_free(cake__object_t *object, cake__page_pool_t *pool);

/* The next two functions estimate memory, including the shares of the indexes. */
uint64_t cake__object_bytes(const cake__object_t *object);
uint64_t cake__member_bytes(const cake__scored_t *member, cake__key_kind_t kind);

#endif
