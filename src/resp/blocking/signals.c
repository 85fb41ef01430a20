#include "resp/blocking/signals.h"

#include "resp/commands/types/stream.h"
#include "types/dataset/dataset.h"

static void encode_signal(cake__buf_t *signals, const cake__signal_t *signal)
{
    if (signal->db == CAKE__DATASET_META || (signal->type == CAKE__SIGNAL_ELEMENTS && signal->count == 0))
        return;
    cake__put_u8(signals, (uint8_t)signal->type);
    cake__put_u8(signals, (uint8_t)signal->db);
    cake__put_string(signals, signal->key);
    if (signal->type == CAKE__SIGNAL_ELEMENTS) {
        cake__put_u8(signals, (uint8_t)signal->kind);
        cake__put_varint(signals, signal->count);
    } else if (signal->type == CAKE__SIGNAL_CURSOR) {
        cake__put_string(signals, signal->group);
        cake__put_varint(signals, signal->cursor[0]);
        cake__put_varint(signals, signal->cursor[1]);
    }
}

void cake__signals_deliver(cake_slice_t signals, cake__waiters_t *waiters)
{
    for (cake__reader_t reader = cake__reader(signals.data, signals.len); cake__reader_left(&reader) > 0;) {
        cake__signal_t signal = {.type = (cake__signal_type_t)cake__get_u8(&reader)};
        signal.db = cake__get_u8(&reader);
        signal.key = cake__get_string(&reader, SIZE_MAX);
        if (signal.type == CAKE__SIGNAL_ELEMENTS) {
            signal.kind = (cake__key_kind_t)cake__get_u8(&reader);
            signal.count = cake__get_varint(&reader);
        } else if (signal.type == CAKE__SIGNAL_CURSOR) {
            signal.group = cake__get_string(&reader, SIZE_MAX);
            signal.cursor[0] = cake__get_varint(&reader);
            signal.cursor[1] = cake__get_varint(&reader);
        }
        cake__waiters_signal(waiters, &signal);
    }
}

static bool adds_element(const cake__effect_t *effect)
{
    return effect->type == CAKE__EFFECT_PUT &&
           (effect->kind == CAKE__KEY_LIST || effect->kind == CAKE__KEY_SORTED ||
            (effect->kind == CAKE__KEY_STREAM && cake__stream_is_entry_record(effect->name)));
}

/* The effect REMOVE has no kind, so a member of another type may pass for a group. No consumer waits for such a key. */
static void note_other_effect(cake__buf_t *signals, const cake__effect_t *effect)
{
    cake__signal_t signal = {CAKE__SIGNAL_DELETED, effect->db, .key = effect->key};
    const bool is_group = (effect->type == CAKE__EFFECT_PUT || effect->type == CAKE__EFFECT_REMOVE) &&
                          cake__stream_is_group_record(effect->name, &signal.group);
    if (effect->type == CAKE__EFFECT_RENAME) {
        encode_signal(signals,
                      &(cake__signal_t){CAKE__SIGNAL_DELETED, (unsigned)effect->other_db, .key = effect->name});
        signal.type = CAKE__SIGNAL_REPLACED;
    } else if (effect->type == CAKE__EFFECT_COPY) {
        signal.type = CAKE__SIGNAL_REPLACED;
    } else if (effect->type == CAKE__EFFECT_PUT && effect->kind == CAKE__KEY_STREAM && is_group) {
        const cake__stream_id_t id = cake__stream_group_decode(signal.group, effect->value).delivered_id;
        signal.type = CAKE__SIGNAL_CURSOR;
        signal.cursor[0] = id.ms;
        signal.cursor[1] = id.seq;
    } else if (effect->type != CAKE__EFFECT_DELETE && effect->type != CAKE__EFFECT_SET &&
               !(effect->type == CAKE__EFFECT_REMOVE && is_group)) {
        return;
    }
    encode_signal(signals, &signal);
}

/* Consecutive elements of a key share one signal. Signals of different types may change places without harm. */
void cake__signals_note(cake__buf_t *signals, cake_slice_t effects)
{
    cake__reader_t reader = cake__reader(effects.data, effects.len);
    cake__signal_t elements = {.type = CAKE__SIGNAL_ELEMENTS};
    for (cake__effect_t effect = {0}; cake__effect_read(&reader, &effect);) {
        if (!adds_element(&effect)) {
            note_other_effect(signals, &effect);
        } else if (effect.key.data == elements.key.data && effect.db == elements.db && effect.kind == elements.kind) {
            elements.count++;
        } else {
            encode_signal(signals, &elements);
            elements = (cake__signal_t){CAKE__SIGNAL_ELEMENTS, effect.db, effect.key, effect.kind, .count = 1};
        }
    }
    encode_signal(signals, &elements);
}
