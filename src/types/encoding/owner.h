/* owner.h: the mapping between a key and the records that store its value (record.h).
 *
 *      string       the document with that key, or a record of kind 'k' if the key is empty or begins with 0xFF
 *      number       the same document plus the shares of a counter; the value is their sum
 *      collection   one record for each field, member or list item
 *
 * The shares of a string and the elements of a collection are called the key's *parts*. */
#ifndef CAKE_TYPES_OWNER_H
#define CAKE_TYPES_OWNER_H

#include "types/encoding/record.h"

/* While concurrent writes of several types are being resolved, a key reads as the first type in this list. Logs and
 * snapshots store these numbers, so a new type goes at the end. */
typedef enum cake__key_kind {
    CAKE__KEY_NONE,
    CAKE__KEY_STRING,
    CAKE__KEY_HASH,
    CAKE__KEY_SET,
    CAKE__KEY_SORTED,
    CAKE__KEY_LIST,
    CAKE__KEY_STREAM, /* Only a dataset (dataset/dataset.h) has the types from here on. */
    CAKE__KEY_KINDS
} cake__key_kind_t;

typedef enum cake__record_role {
    CAKE__ROLE_DOCUMENT, /* The record is the document of a string. */
    CAKE__ROLE_PART,     /* The record is an element or a share. */
    CAKE__ROLE_WIPE,
    CAKE__ROLE_LEASE
} cake__record_role_t;

/* This struct describes the key that a record belongs to. Its slices point into the record or into the struct. */
typedef struct cake__owner {
    cake_slice_t key, rest;
    cake__key_kind_t kind;
    cake__record_role_t role;
    uint8_t room[CAKE_KEY_MAX];
} cake__owner_t;

/* Returns false if the record belongs to no key. */
bool cake__owner_of(cake_slice_t record, cake__owner_t *out);

/* Finds the record key of a string's document. *out is `key` or points into `room`. Returns false if it is too long. */
bool cake__document_of(cake_slice_t key, cake__record_key_t *room, cake_slice_t *out);
/* Builds the prefix of the record keys of a key's parts. Returns false if the key is empty or too long. */
bool cake__prefix_of(cake__key_kind_t kind, cake_slice_t key, cake__record_key_t *out);

static inline cake_slice_t cake__record_bytes(const cake__record_key_t *record)
{
    return cake__slice(record->data, record->len);
}

#endif
