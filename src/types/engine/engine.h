/* engine.h: the two implementations of key.h, so that each Redis command is written once for all database modes.
 *
 *      cake__merging_engine   keeps keys as records of the store, where the writes of all nodes merge
 *      cake__direct_engine    keeps keys in a dataset, which has one writer (direct.h)
 *
 * A transaction points to its engine, and each function of key.h calls the member with the same name. Only the engines
 * include this header. */
#ifndef CAKE_TYPES_ENGINE_H
#define CAKE_TYPES_ENGINE_H

#include "types/engine/elements.h"

/* The cursor of a walk is never NULL. */
typedef struct cake__engine {
    cake__key_kind_t (*key_kind)(cake__txn_t *txn, cake_slice_t key);
    bool (*key_fits)(cake__txn_t *txn, cake_slice_t key, cake__key_kind_t kind);
    bool (*key_delete)(cake__txn_t *txn, cake_slice_t key);
    bool (*key_expires)(cake__txn_t *txn, cake_slice_t key, uint64_t *expires_ms);
    void (*key_expire)(cake__txn_t *txn, cake_slice_t key, uint64_t expires_ms);
    void (*keys_walk)(cake__txn_t *txn, cake__cursor_t *cursor, size_t most, uint64_t since_ms, cake__key_fn fn,
                      void *arg);
    bool (*keys_walk_is_complete)(const cake__txn_t *txn, uint64_t since_ms);

    void (*string_get)(cake__txn_t *txn, cake_slice_t key, cake__string_t *out);
    void (*string_set)(cake__txn_t *txn, cake_slice_t key, cake_slice_t value, uint64_t expires_ms);
    cake__added_t (*string_add)(cake__txn_t *txn, cake_slice_t key, int64_t by, int64_t *sum);

    bool (*elements_find)(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__parts_t *out);
    bool (*elements_open)(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__parts_t *out);
    bool (*elements_get)(cake__parts_t *parts, cake_slice_t name, cake__element_t *out);
    void (*elements_put)(cake__parts_t *parts, cake_slice_t name, cake_slice_t value, uint64_t expires_ms);
    bool (*elements_add)(cake__parts_t *parts, cake_slice_t name, cake_slice_t value);
    void (*element_delete)(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name);
    const cake__order_t *(*elements_order)(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key);
    void (*elements_walk)(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__cursor_t *cursor,
                          cake__range_t range, cake__element_fn fn, void *arg);

    bool (*has_room)(cake__txn_t *txn, size_t edits, size_t bytes);
    bool (*raw_get)(cake__txn_t *txn, cake_slice_t key, cake__found_t *out);
    void (*raw_put)(cake__txn_t *txn, cake_slice_t key, const cake_slice_t *value);
    void (*raw_scan)(cake__txn_t *txn, const cake__range_t *range, cake__found_fn fn, void *arg);
} cake__engine_t;

extern const cake__engine_t cake__merging_engine, cake__direct_engine;

/* Writes the sum as a plain value. Registers and datasets need that, and so does a sum whose increments alone exceed
 * 64 bits. */
cake__added_t cake__string_add_in_place(cake__txn_t *txn, cake_slice_t key, cake__string_t *string, int64_t by,
                                        int64_t *sum);

/* ---- The functions of the merging engine ------------------------------------------------------------------------- */

cake__key_kind_t cake__merging_key_kind(cake__txn_t *txn, cake_slice_t key);
bool cake__merging_key_fits(cake__txn_t *txn, cake_slice_t key, cake__key_kind_t kind);
bool cake__merging_key_delete(cake__txn_t *txn, cake_slice_t key);
bool cake__merging_key_expires(cake__txn_t *txn, cake_slice_t key, uint64_t *expires_ms);
void cake__merging_key_expire(cake__txn_t *txn, cake_slice_t key, uint64_t expires_ms);
void cake__merging_keys_walk(cake__txn_t *txn, cake__cursor_t *cursor, size_t most, uint64_t since_ms, cake__key_fn fn,
                             void *arg);
bool cake__merging_keys_walk_is_complete(const cake__txn_t *txn, uint64_t since_ms);
void cake__merging_string_get(cake__txn_t *txn, cake_slice_t key, cake__string_t *out);
void cake__merging_string_set(cake__txn_t *txn, cake_slice_t key, cake_slice_t value, uint64_t expires_ms);
cake__added_t cake__merging_string_add(cake__txn_t *txn, cake_slice_t key, int64_t by, int64_t *sum);
bool cake__merging_elements_get(cake__parts_t *parts, cake_slice_t name, cake__element_t *out);
void cake__merging_elements_put(cake__parts_t *parts, cake_slice_t name, cake_slice_t value, uint64_t expires_ms);
void cake__merging_element_delete(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name);
const cake__order_t *cake__merging_elements_order(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key);
void cake__merging_elements_walk(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__cursor_t *cursor,
                                 cake__range_t range, cake__element_fn fn, void *arg);
bool cake__merging_has_room(cake__txn_t *txn, size_t edits, size_t bytes);

#endif
