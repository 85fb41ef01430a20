/* flat.h: a small collection as one array of bytes, which is searched from its start and copied for each change.
 *
 *      collection   u16 count and flags | entry, entry, ...
 *      entry        u8 length of the name | u8 length of the value | name | value
 *
 * A small collection of Redis fits if it has less than 64 KiB, and has the same sequence of entries, because programs
 * rely on that. A hash keeps the sequence of insertion. So does a set, unless it has only ever held integers, which it
 * sorts. A sorted set is sorted by score, and a list by name.
 *
 * A list stores a name of one digit (page.h) as its signed distance from CAKE__MIDDLE_DIGIT, in as few bytes as
 * possible. */
#ifndef CAKE_TYPES_FLAT_H
#define CAKE_TYPES_FLAT_H

#include "types/encoding/order.h"
#include "types/encoding/owner.h"

#define CAKE__FLAT_BYTES_MAX UINT16_MAX
#define CAKE__MIDDLE_DIGIT   (UINT64_C(1) << 63) /* The names of a list's items begin around this number. */

/* An edit describes a copy of a flat collection without one range of bytes, and possibly with a new entry. */
typedef struct cake__flat_edit {
    cake_slice_t source;
    size_t cut_at, cut_len;
    const cake__scored_t *added; /* This may be NULL. */
    size_t name_len;             /* The new entry stores this many last bytes of its name. */
    size_t added_at;             /* The new entry goes before this offset of the source. */
    uint16_t header;
    size_t len; /* The copy has this many bytes. */
} cake__flat_edit_t;

/* Returns a read-only order with the entries. */
cake__order_t cake__flat_view(cake_slice_t flat);

/* Prepares adding or replacing a member. `flat` is empty for a new collection. *old receives the replaced member, or
 * zeros. Returns false if the result cannot be flat. */
bool cake__flat_put(cake_slice_t flat, cake__key_kind_t kind, const cake__scored_t *member, cake__scored_t *old,
                    cake__flat_edit_t *out);
/* Prepares removing a member, which *old receives. Returns false if there is no such member. */
bool cake__flat_remove(cake_slice_t flat, cake_slice_t name, cake__scored_t *old, cake__flat_edit_t *out);
/* Prepares removing the members with a range of ranks. */
cake__flat_edit_t cake__flat_trim(cake_slice_t flat, size_t first, size_t count);
/* Writes the edit->len bytes of the copy. */
void cake__flat_write(const cake__flat_edit_t *edit, uint8_t *out);

/* The remaining functions are for order.c. */

bool cake__flat_find(const uint8_t *flat, cake_slice_t name, cake__scored_t *out);
/* The collection must be a list or a sorted set. */
size_t cake__flat_place(const uint8_t *flat, uint64_t score, cake_slice_t name);
/* Returns the offset of the entry with this rank. */
size_t cake__flat_seek(const uint8_t *flat, size_t rank);
/* Reads the entry at an offset, and returns the offset of the next entry. `digit` is as in cake__run_read. */
size_t cake__flat_read(const uint8_t *flat, size_t at, uint8_t *digit, cake__scored_t *out);

#endif
