/* key.h: keys as the Redis commands see them. A key has one type. Two engines implement this header (engine.h).
 *
 * All functions run in a transaction (transaction.h) and leave failures and pauses there. A command that may have to
 * read a lot, through cake__elements_count or cake__elements_order, must do so before its first edit. Returned bytes
 * are valid until the command ends, unless a function says otherwise. */
#ifndef CAKE_TYPES_KEY_H
#define CAKE_TYPES_KEY_H

#include "types/encoding/owner.h"
#include "types/engine/transaction.h"

#define CAKE__NUMBER_TEXT 24u

typedef enum cake__added { CAKE__ADDED, CAKE__ADDED_TO_NO_NUMBER, CAKE__ADDED_TOO_MUCH } cake__added_t;

/* ---- whole keys (key.c) -------------------------------------------------------------------------------------------*/

cake__key_kind_t cake__key_kind(cake__txn_t *txn, cake_slice_t key);
/* Returns whether a key of the store has a value other than a collection that is being restored as of txn->as_of. */
bool cake__key_is_newer(cake__txn_t *txn, cake_slice_t key);
/* Returns whether the key has this type or does not exist. */
bool cake__key_fits(cake__txn_t *txn, cake_slice_t key, cake__key_kind_t kind);
/* Returns whether the key existed. */
bool cake__key_delete(cake__txn_t *txn, cake_slice_t key);
/* Deletes everything except the key's new document. Concurrent increments of the string get this expiry time. */
void cake__key_replace_parts(cake__txn_t *txn, cake_slice_t key, uint64_t expires_ms);
/* Reads the expiry time, which is 0 if there is no TTL. Returns false if the key does not exist. */
bool cake__key_expires(cake__txn_t *txn, cake_slice_t key, uint64_t *expires_ms);
/* Sets the expiry time of an existing key. The value 0 removes the TTL. */
void cake__key_expire(cake__txn_t *txn, cake_slice_t key, uint64_t expires_ms);
/* Call this for a TTL change that finds no key. If another node has just removed an increment of this writer, the
 * increments that survive get the expiry time. */
void cake__key_expire_survivors(cake__txn_t *txn, cake_slice_t key, uint64_t expires_ms);

/* ---- strings (string.c) -------------------------------------------------------------------------------------------*/

/* Do not copy this struct, because `text` may point into it. */
typedef struct cake__string {
    bool exists, has_document;
    cake__found_t document;
    cake_slice_t text;
    uint64_t expires_ms; /* This is 0 if there is no TTL. */
    cake_hlc_t counted;  /* This is the timestamp of the last increment that `text` includes, or 0. */
    char number[CAKE__NUMBER_TEXT];
} cake__string_t;

void cake__string_get(cake__txn_t *txn, cake_slice_t key, cake__string_t *out);
/* Calls fn with the string, or returns false if there is none. Unlike cake__string_get, this function avoids copying a
 * large value. fn must not use the transaction. */
typedef void (*cake__text_fn)(void *arg, cake_slice_t text, uint64_t expires_ms);
bool cake__string_visit(cake__txn_t *txn, cake_slice_t key, cake__text_fn fn, void *arg);
/* The next two functions are the halves of cake__string_get. */
void cake__string_get_document(cake__txn_t *txn, cake_slice_t key, cake__string_t *out);
void cake__string_add_counter(cake__txn_t *txn, cake_slice_t key, cake__string_t *string);
/* Replaces the key, whatever its type is. */
void cake__string_set(cake__txn_t *txn, cake_slice_t key, cake_slice_t value, uint64_t expires_ms);
/* Increments a key that is a string or does not exist. Concurrent increments add up. */
cake__added_t cake__string_add(cake__txn_t *txn, cake_slice_t key, int64_t by, int64_t *sum);
/* Deletes the increments of a string whose document is being replaced or deleted in the same write. If the document is
 * replaced, concurrent increments get this expiry time. */
void cake__string_remove_counter(cake__txn_t *txn, cake_slice_t key, bool is_replaced, uint64_t expires_ms);

/* Opens the shares of a string whose document has been read, as cake__parts_are_left does. */
struct cake__parts;
bool cake__string_find_shares(cake__txn_t *txn, cake_slice_t key, const cake__string_t *string,
                              struct cake__parts *out);

/* ---- fields, members and list items (elements.c) ------------------------------------------------------------------*/

/* The value of a member of a sorted set is its sortable score (encoding/order.h), as 8 bytes, big-endian. Do not copy
 * this struct, because `value` may point into it. */
typedef struct cake__element {
    cake_slice_t name, value;
    uint64_t expires_ms; /* This is the element's own expiry time, or 0. */
    cake_hlc_t version;  /* This is the timestamp of the element's record, or 0 if it has only increments. */
    cake_hlc_t counted;  /* This is the timestamp of the last increment that `value` includes, or 0. */
    cake_dot_t dot;
    char number[CAKE__NUMBER_TEXT];
} cake__element_t;

bool cake__element_get(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name,
                       cake__element_t *out);
void cake__element_put(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name, cake_slice_t value,
                       uint64_t expires_ms);
void cake__element_delete(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name);

/* Returns whether the key and the name are short enough for cake__element_add: about 490 bytes together. */
bool cake__element_may_add(cake_slice_t key, cake_slice_t name);
/* Increments a field or a score so that concurrent increments add up. *sum is the new value of a field. A score has to
 * be read again. */
cake__added_t cake__element_add(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name,
                                int64_t by, int64_t *sum);

/* Returns the rank index of a collection, and never NULL. A sorted set is ordered by score, and the other types by
 * name. The first call reads the whole collection, and later calls read only the changes. The result
 * is valid until the next call that writes the key or examines its type or size. */
const cake__order_t *cake__elements_order(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key);
size_t cake__elements_count(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key);

/* ---- iteration ------------------------------------------------------------------------------------------------------
 * Each function examines up to `most` records after the cursor, and may report nothing although the cursor is not at
 * the end. If `most` is 0, it examines all records, and the cursor may be NULL. Everything that exists from the first
 * call to the last is reported. fn returns false to stop, and may read and edit. Its arguments are valid until it
 * returns. */

typedef bool (*cake__element_fn)(void *arg, const cake__element_t *element);
void cake__elements_walk(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__cursor_t *cursor, size_t most,
                         cake__element_fn fn, void *arg);
/* Works like cake__elements_walk, and is faster, but fn must not read or edit. The cursor must not be NULL. */
void cake__elements_stream(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__cursor_t *cursor,
                           size_t most, cake__element_fn fn, void *arg);
/* Reports the next `count` items of a walk through the rank index of a list. fn must not read or edit. */
void cake__list_read(cake__txn_t *txn, cake_slice_t key, cake__order_walk_t *ranks, size_t count, cake__element_fn fn,
                     void *arg);

/* A key that changes its type can move past the cursor. If since_ms is the Unix time at which the iteration began, such
 * a key is still reported, perhaps twice. If since_ms is 0, the key may be missed. */
typedef bool (*cake__key_fn)(void *arg, cake_slice_t key, cake__key_kind_t kind);
void cake__keys_walk(cake__txn_t *txn, cake__cursor_t *cursor, size_t most, uint64_t since_ms, cake__key_fn fn,
                     void *arg);
/* Returns false if the iteration that began at since_ms may have missed such a key, and must begin again. */
bool cake__keys_walk_is_complete(const cake__txn_t *txn, uint64_t since_ms);

/* ---- limits and raw records ---------------------------------------------------------------------------------------*/

/* Fails the transaction, and returns false, if it is too large or could never hold so many edits or bytes. */
bool cake__txn_has_room(cake__txn_t *txn, size_t edits, size_t bytes);

/* A raw record has no type and no TTL. The Redis port keeps its scripts, functions and settings in such records. */
bool cake__raw_get(cake__txn_t *txn, cake_slice_t key, cake__found_t *out);
void cake__raw_put(cake__txn_t *txn, cake_slice_t key, cake_slice_t value);
void cake__raw_delete(cake__txn_t *txn, cake_slice_t key);
void cake__raw_scan(cake__txn_t *txn, const cake__range_t *range, cake__found_fn fn, void *arg);

#endif
