#include "types/dataset/effects.h"

#include "types/dataset/dataset.h"

#define SAME_KEY      128u
#define NUMBERS_BYTES (2 + 5 * CAKE__VARINT_MAX) /* An effect needs at most this much besides its strings. */

enum { KEY = 1, NAME = 2, VALUE = 4, EXPIRY = 8, KIND = 16, ENDS = 32, OTHER_DB = 64, VERSION = 128 };

static const uint8_t members_of[] = {
    [CAKE__EFFECT_SET] = KEY | VALUE | EXPIRY,
    [CAKE__EFFECT_PATCH] = KEY | VALUE | EXPIRY | ENDS,
    [CAKE__EFFECT_DELETE] = KEY,
    [CAKE__EFFECT_EXPIRE] = KEY | EXPIRY,
    [CAKE__EFFECT_PUT] = KEY | VALUE | EXPIRY | NAME | KIND,
    [CAKE__EFFECT_REMOVE] = KEY | NAME,
    [CAKE__EFFECT_FLUSH] = 0,
    [CAKE__EFFECT_SWAP] = OTHER_DB,
    [CAKE__EFFECT_MESSAGE] = VALUE,
    [CAKE__EFFECT_COMMIT] = VERSION,
    [CAKE__EFFECT_RENAME] = KEY | NAME | OTHER_DB,
    [CAKE__EFFECT_AUTHOR] = VERSION,
    [CAKE__EFFECT_SLOW] = 0,
    [CAKE__EFFECT_EXTEND] = KEY | VALUE | EXPIRY | ENDS,
    [CAKE__EFFECT_TRIM] = KEY | ENDS,
    [CAKE__EFFECT_COPY] = KEY | NAME | OTHER_DB,
    [CAKE__EFFECT_DELETIONS] = VALUE,
};

static uint8_t *store_arguments(uint8_t *to, const cake__effect_t *effect, unsigned members)
{
    if (members & VALUE)
        to = cake__store_string(to, effect->value);
    if (members & EXPIRY)
        to = cake__store_varint(to, effect->expires_ms);
    if (members & NAME)
        to = cake__store_string(to, effect->name);
    if (members & KIND)
        to = cake__store_varint(to, effect->kind);
    if (members & ENDS)
        to = cake__store_varint(cake__store_varint(to, effect->head), effect->tail);
    if (members & OTHER_DB)
        to = cake__store_varint(to, effect->other_db);
    return members & VERSION ? cake__store_varint(to, effect->version) : to;
}

void cake__effect_write(cake__effect_writer_t *writer, const cake__effect_t *effect)
{
    const unsigned members = members_of[effect->type];
    cake__buf_t *out = &writer->bytes;
    const bool is_same_key = (members & KEY) && writer->key_at != 0 && writer->db == effect->db &&
                             cake__slice_equal(effect->key, cake__slice(out->data + writer->key_at, writer->key_len));
    uint8_t *to = cake__buf_extend(out, NUMBERS_BYTES + (is_same_key ? 0 : effect->key.len) + effect->name.len +
                                            effect->value.len);
    if (to == NULL)
        return;
    *to++ = (uint8_t)(effect->type | (is_same_key ? SAME_KEY : 0));
    if (!is_same_key) {
        *to++ = (uint8_t)effect->db;
        to = members & KEY ? cake__store_string(to, effect->key) : to;
        writer->key_at = members & KEY ? (size_t)(to - out->data) - effect->key.len : 0;
        writer->key_len = effect->key.len;
        writer->db = effect->db;
    }
    out->len = (size_t)(store_arguments(to, effect, members) - out->data);
}

void cake__effect_writer_truncate(cake__effect_writer_t *writer, size_t len)
{
    writer->bytes.len = len;
    writer->bytes.err = 0;
    writer->key_at = 0;
}

void cake__effects_mark_slow(cake__effect_writer_t *writer)
{
    static const uint8_t mark[] = {CAKE__EFFECT_SLOW, 0};
    cake__buf_t *bytes = &writer->bytes;
    const size_t len = bytes->len;
    if (len == 0 || bytes->data[0] == CAKE__EFFECT_SLOW || bytes->err != 0)
        return;
    const bool has_room = cake__buf_extend(bytes, sizeof mark) != NULL;
    if (has_room) {
        memmove(bytes->data + sizeof mark, bytes->data, len);
        memcpy(bytes->data, mark, sizeof mark);
    }
    cake__effect_writer_truncate(writer, has_room ? len + sizeof mark : len);
}

static bool is_valid_put(uint64_t kind, const cake__effect_t *put)
{
    return kind > CAKE__KEY_STRING && kind < CAKE__KEY_KINDS && (kind == CAKE__KEY_HASH || put->expires_ms == 0) &&
           (kind != CAKE__KEY_SORTED || put->value.len == sizeof(uint64_t));
}

bool cake__effect_read(cake__reader_t *reader, cake__effect_t *effect)
{
    if (cake__reader_left(reader) == 0)
        return false;
    const unsigned first = cake__get_u8(reader), type = first & ~SAME_KEY;
    const unsigned members = type < CAKE_COUNT_OF(members_of) ? members_of[type] : 0;
    *effect = (cake__effect_t){.type = (cake__effect_type_t)type, .db = effect->db, .key = effect->key};
    if (!(first & SAME_KEY)) {
        effect->db = cake__get_u8(reader);
        effect->key = members & KEY ? cake__get_string(reader, SIZE_MAX) : cake__slice("", 0);
    }
    effect->value = members & VALUE ? cake__get_string(reader, SIZE_MAX) : cake__slice("", 0);
    effect->expires_ms = members & EXPIRY ? cake__get_varint(reader) : 0;
    effect->name = members & NAME ? cake__get_string(reader, SIZE_MAX) : cake__slice("", 0);
    const uint64_t kind = members & KIND ? cake__get_varint(reader) : CAKE__KEY_STRING;
    effect->head = members & ENDS ? cake__get_varint(reader) : 0;
    effect->tail = members & ENDS ? cake__get_varint(reader) : 0;
    effect->other_db = members & OTHER_DB ? cake__get_varint(reader) : 0;
    effect->version = members & VERSION ? cake__get_varint(reader) : 0;
    if (type >= CAKE_COUNT_OF(members_of) || effect->db >= CAKE__DATASET_DBS || effect->other_db >= CAKE__DATASET_DBS ||
        ((members & KIND) && !is_valid_put(kind, effect)) ||
        (type == CAKE__EFFECT_COMMIT && effect->version > CAKE__VERSION_MAX))
        reader->err = CAKE_EPARSE;
    else
        effect->kind = (cake__key_kind_t)kind;
    return reader->err == 0;
}

cake__effect_type_t cake__effects_newest_type(cake_slice_t effects)
{
    cake__reader_t reader = cake__reader(effects.data, effects.len);
    cake__effect_type_t newest = CAKE__EFFECT_SET;
    for (cake__effect_t effect = {.db = 0}; cake__effect_read(&reader, &effect);)
        newest = effect.type > newest ? effect.type : newest;
    return newest;
}

bool cake__effects_visit_keys(cake_slice_t effects, bool (*visit)(void *arg, unsigned db, cake_slice_t key), void *arg)
{
    cake__reader_t reader = cake__reader(effects.data, effects.len);
    const void *last_key = NULL;
    for (cake__effect_t effect = {0}; cake__effect_read(&reader, &effect);) {
        if ((members_of[effect.type] & KEY) == 0)
            continue;
        if (effect.type == CAKE__EFFECT_RENAME && !visit(arg, (unsigned)effect.other_db, effect.name))
            return false;
        if (effect.key.data != last_key && !visit(arg, effect.db, effect.key))
            return false;
        last_key = effect.key.data;
    }
    return true;
}
