#include "types/dataset/dump.h"

#define XXH_INLINE_ALL
#define XXH_NO_STDLIB
#include <xxhash.h>

#define HEADER         "CAKE\1"
#define HEADER_BYTES   (sizeof HEADER - 1)
#define CHECKSUM_BYTES 8u
#define FIRST_ITEM     (UINT64_C(1) << 63) /* A list can grow equally far in both directions from this number. */

void cake__dump_seal(cake__buf_t *dump)
{
    if (dump->err == 0)
        cake__put_u64(dump, XXH64(dump->data, dump->len, 0));
}

static void write_members(cake__effect_writer_t *writer, const cake__object_t *object)
{
    cake__order_walk_t walk = cake__order_from(&object->collection->by_name, 0, false);
    for (uint64_t item = FIRST_ITEM; walk.left > 0 && writer->bytes.err == 0; item++) {
        cake__effect_t put = cake__member_effect(cake__order_next(&walk), object->kind);
        uint8_t name[sizeof item];
        cake__store_be(name, item, sizeof name);
        if (object->kind == CAKE__KEY_LIST)
            put.name = cake__slice(name, sizeof name);
        cake__effect_write(writer, &put);
    }
}

void cake__dump_write(const cake__object_t *object, cake__buf_t *out)
{
    cake__effect_writer_t writer = {.bytes = *out};
    cake__effect_writer_truncate(&writer, 0);
    cake__put_bytes(&writer.bytes, HEADER, HEADER_BYTES);
    if (object->kind == CAKE__KEY_STRING)
        cake__effect_write(&writer, &(cake__effect_t){CAKE__EFFECT_SET, .value = cake__object_string(object)});
    else
        write_members(&writer, object);
    cake__dump_seal(&writer.bytes);
    *out = writer.bytes;
}

/* A score must be a number, and must not be the negative zero, which would sort before an equal score. */
static bool is_valid_score(cake_slice_t value)
{
    const uint64_t stored = cake__load_be(value.data, sizeof stored);
    uint64_t canonical;
    return cake__score_sortable(cake__score_of(stored), &canonical) && canonical == stored;
}

static bool is_valid_member(const cake__effect_t *put, uint64_t index)
{
    switch (put->kind) {
    case CAKE__KEY_HASH:
        return put->expires_ms <= CAKE__FIELD_EXPIRY_MAX;
    case CAKE__KEY_SET:
        return put->value.len == 0;
    case CAKE__KEY_SORTED:
        return is_valid_score(put->value);
    case CAKE__KEY_LIST:
        return put->name.len == sizeof index && cake__load_be(put->name.data, sizeof index) == FIRST_ITEM + index;
    default:
        return true;
    }
}

static bool is_valid_effect(const cake__effect_t *effect, const cake__effect_t *previous, uint64_t index)
{
    if (effect->db != 0 || effect->key.len != 0)
        return false;
    if (effect->type == CAKE__EFFECT_SET)
        return index == 0 && effect->expires_ms == 0;
    return effect->type == CAKE__EFFECT_PUT && is_valid_member(effect, index) &&
           (index == 0 || (effect->kind == previous->kind && cake__slice_compare(previous->name, effect->name) < 0));
}

int cake__dump_open(cake_slice_t dump, cake__reader_t *effects)
{
    const uint8_t *bytes = dump.data;
    if (dump.len < HEADER_BYTES + CHECKSUM_BYTES || memcmp(bytes, HEADER, HEADER_BYTES) != 0)
        return CAKE_ECORRUPT;
    const size_t len = dump.len - CHECKSUM_BYTES;
    if (cake__load_le(bytes + len, CHECKSUM_BYTES) != XXH64(bytes, len, 0))
        return CAKE_ECORRUPT;
    cake__reader_t reader = *effects = cake__reader(bytes + HEADER_BYTES, len - HEADER_BYTES);
    cake__effect_t effect = {0};
    uint64_t count = 0;
    for (cake__effect_t previous = effect; cake__effect_read(&reader, &effect); previous = effect) {
        if (!is_valid_effect(&effect, &previous, count++))
            return CAKE_EPARSE;
    }
    return reader.err == 0 && count > 0 ? 0 : CAKE_EPARSE;
}
