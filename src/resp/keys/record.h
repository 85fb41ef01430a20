/* record.h: which documents stand for a key (types/record.h). Pure: no store, no clock.
 *
 *      a string       the document of that key; a record of its own kind if the key is empty or begins with FF
 *      a number       the same, and the shares of a counter: its value is the sum of both
 *      all others     a record for each field, member or item */
#ifndef CAKE_RESP_KEYS_RECORD_H
#define CAKE_RESP_KEYS_RECORD_H

#include "types/record.h"

/* What a key is. Of several, since other nodes may have made it something else, the first. */
typedef enum cake__key_kind {
    CAKE__KEY_NONE,
    CAKE__KEY_STRING,
    CAKE__KEY_HASH,
    CAKE__KEY_SET,
    CAKE__KEY_SORTED,
    CAKE__KEY_LIST
} cake__key_kind_t;

typedef enum cake__record_role {
    CAKE__ROLE_DOCUMENT, /* of a string */
    CAKE__ROLE_PART,     /* an element, or a share */
    CAKE__ROLE_WIPE,
    CAKE__ROLE_LEASE
} cake__record_role_t;

/* What a record belongs to. Its slices point into the record, or into the struct. */
typedef struct cake__owner {
    cake_slice_t key, rest;
    cake__key_kind_t kind;
    cake__record_role_t role;
    uint8_t room[CAKE_KEY_MAX];
} cake__owner_t;

bool cake__owner_of(cake_slice_t record, cake__owner_t *out); /* false: no key has such a record */

/* False: the key is too long for that. *out is the key itself, or in room. */
bool cake__document_of(cake_slice_t key, cake__record_key_t *room, cake_slice_t *out);
/* What its elements begin with; of a string, its shares. False: the key is empty, or too long. */
bool cake__prefix_of(cake__key_kind_t kind, cake_slice_t key, cake__record_key_t *out);

static inline cake_slice_t cake__record_bytes(const cake__record_key_t *record)
{
    return cake__slice(record->data, record->len);
}

#endif
