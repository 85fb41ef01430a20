/* strings.c applies the effects SET, PATCH and EXTEND. A long string changes in place unless its end has to move. */
#include "types/dataset/steps.h"

#include "types/dataset/staged.h"

cake__long_string_t *cake__long_string_new(cake__dataset_t *dataset, size_t len)
{
    cake__long_string_t *string = cake__cells_new(&dataset->garbage.cells, sizeof *string + len);
    if (string != NULL)
        *string = (cake__long_string_t){{0, dataset->garbage.pages.epoch, CAKE__NO_PART}, (uint32_t)len, (uint32_t)len};
    return string;
}

/* Writes the value at the offset `head`, after padding the first `len` bytes with zeros up to that offset. */
static void write_value(uint8_t *bytes, size_t len, const cake__effect_t *effect)
{
    if (effect->head > len)
        memset(bytes + len, 0, (size_t)effect->head - len);
    if (effect->value.len > 0)
        memcpy(bytes + effect->head, effect->value.data, effect->value.len);
}

/* ---- Replacing --------------------------------------------------------------------------------------------------- */

static void write_string(uint8_t *bytes, size_t len, const cake__effect_t *effect, cake_slice_t before)
{
    const size_t kept = (size_t)cake__min_u64(effect->head, before.len);
    if (kept > 0)
        memcpy(bytes, before.data, kept);
    write_value(bytes, kept, effect);
    if (effect->tail > 0)
        memcpy(bytes + len - effect->tail, (const char *)before.data + before.len - effect->tail, (size_t)effect->tail);
}

static cake__object_t *build_string(cake__dataset_t *dataset, const cake__effect_t *effect, cake_slice_t before,
                                    size_t len)
{
    cake__object_t *object;
    if (len <= CAKE__INLINE_STRING_MAX) {
        object = cake__object_new(&dataset->garbage.cells, CAKE__KEY_STRING, effect->key, len, effect->expires_ms);
        if (object != NULL)
            write_string(cake__object_room(object), len, effect, before);
        return object;
    }
    cake__long_string_t *string = cake__long_string_new(dataset, len);
    if (string == NULL)
        return NULL;
    write_string(string->bytes, len, effect, before);
    string->body.checksum = cake__checksum_blocks(cake__slice(string->bytes, len), 0, len);
    object = cake__object_wrap(dataset->alloc, CAKE__KEY_STRING, effect->key, &string->body, effect->expires_ms);
    if (object == NULL)
        cake__body_free(&string->body, CAKE__KEY_STRING, &dataset->garbage.cells);
    return object;
}

/* ---- Changing in place ------------------------------------------------------------------------------------------- */

/* The capacity grows by a quarter, so that appends take linear time. Returns NULL if there is no memory. */
static cake__long_string_t *reserve_bytes(cake__dataset_t *dataset, unsigned db, cake__object_t *object, size_t len)
{
    cake__long_string_t *string = (void *)cake__object_body(object);
    if (len <= string->capacity)
        return string;
    const uint64_t wanted = cake__is_staged_string(db, object)
                                ? cake__staged_id(cake__object_key(object)) >> CAKE__STAGED_LENGTH_SHIFT
                                : (uint64_t)string->len * 5 / 4;
    const uint64_t capacity = cake__min_u64(cake__max_u64(len, wanted), UINT32_MAX);
    string = cake__cells_grow(&dataset->garbage.cells, string, sizeof *string + string->capacity,
                              sizeof *string + (size_t)capacity);
    if (string == NULL)
        return NULL;
    string->capacity = (uint32_t)capacity;
    cake__object_set_body(object, &string->body);
    return string;
}

static void set_length(cake__database_t *database, const cake__object_t *object, size_t len)
{
    database->bytes -= cake__object_bytes(object);
    ((cake__long_string_t *)(void *)cake__object_body(object))->len = (uint32_t)len;
    database->bytes += cake__object_bytes(object);
}

static int patch_in_place(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *object, size_t len)
{
    cake__long_string_t *string = NULL;
    const cake__long_string_t *shared = (const void *)cake__object_body(object);
    const bool keeps_bytes =
        cake__is_staged_string(effect->db, object) && effect->head >= shared->len && len <= shared->capacity;
    if ((!keeps_bytes && (object = cake__steps_unshare(dataset, effect->db, object)) == NULL) ||
        (string = reserve_bytes(dataset, effect->db, object, len)) == NULL)
        return CAKE_ENOMEM;
    const size_t old_len = string->len, end = (size_t)effect->head + effect->value.len;
    cake__undo_t *step = cake__steps_next(dataset, CAKE__STEP_BYTES, effect->db, object);
    step->at = (uint32_t)cake__min_u64(effect->head, old_len);
    step->len = (uint32_t)cake__min_u64(end, old_len) - step->at;
    step->string_len = string->len;
    step->string_checksum = string->body.checksum;
    if (step->len > 0 && (step->item = cake__memdup(dataset->alloc, string->bytes + step->at, step->len)) == NULL)
        return CAKE_ENOMEM;
    dataset->undo_count++;

    const uint64_t before = cake__checksum_blocks(cake__object_string(object), step->at, end);
    write_value(string->bytes, old_len, effect);
    set_length(dataset->dbs[effect->db], object, len);
    const uint64_t difference = cake__checksum_blocks(cake__object_string(object), step->at, end) - before;
    string->body.checksum += difference;
    dataset->dbs[effect->db]->checksum += cake__checksum_weight(object) * difference;
    if (effect->expires_ms != cake__object_expiry(object))
        cake__steps_set_expiry(dataset, effect->db, object, effect->expires_ms);
    return dataset->is_broken ? CAKE_ENOMEM : 0;
}

void cake__string_undo(cake__dataset_t *dataset, const cake__undo_t *step)
{
    cake__long_string_t *string = (void *)cake__object_body(step->object);
    if (step->len > 0)
        memcpy(string->bytes + step->at, step->item, step->len);
    string->body.checksum = step->string_checksum;
    set_length(dataset->dbs[step->db], step->object, step->string_len);
}

/* ---- Effects ----------------------------------------------------------------------------------------------------- */

static bool fits_string(const cake__effect_t *effect, const cake__object_t *object, size_t len)
{
    const bool is_string = object != NULL && object->kind == CAKE__KEY_STRING;
    if (effect->type == CAKE__EFFECT_EXTEND)
        return (is_string || object == NULL) && effect->head >= len && effect->head <= UINT32_MAX && effect->tail == 0;
    return (is_string || effect->type == CAKE__EFFECT_SET) && effect->head <= len && effect->tail <= len - effect->head;
}

int cake__string_change(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *object)
{
    const bool is_string = object != NULL && object->kind == CAKE__KEY_STRING;
    const cake_slice_t before = is_string ? cake__object_string(object) : cake__slice("", 0);
    const uint64_t len = effect->head + effect->value.len + effect->tail;
    if (!fits_string(effect, object, before.len) || len > UINT32_MAX)
        return CAKE_ECORRUPT;
    if (effect->type != CAKE__EFFECT_SET && is_string && cake__object_has_body(object) &&
        (len == before.len || (len > before.len && effect->tail == 0)))
        return patch_in_place(dataset, effect, object, (size_t)len);
    cake__object_t *replacement = build_string(dataset, effect, before, (size_t)len);
    return replacement == NULL ? CAKE_ENOMEM : cake__steps_exchange(dataset, effect->db, object, replacement);
}
