/* record.h: the keys of the records that types are made of. */
#ifndef CAKE_TYPES_RECORD_H
#define CAKE_TYPES_RECORD_H

#include "base/base.h"

#include <datacake/types.h>

/* A record's key: FF, its kind, the key of the value that it belongs to with FF after each zero byte, two zero bytes,
 * and what tells it from the value's other records. So the records of a value stand together, and values in the order
 * of their keys. */
#define CAKE__RECORD_MARK   0xffu
#define CAKE__RECORD_FIELD  'f'        /* of a map; the rest is its name */
#define CAKE__RECORD_MEMBER 'm'        /* of a set; the rest is the member */
#define CAKE__RECORD_SCORED 'o'        /* of a sorted set; the rest is the member, the value its score (order.h) */
#define CAKE__RECORD_ITEM   'i'        /* of a list; the rest is its place (resp/commands/types/list.c) */
#define CAKE__RECORD_SHARE  's'        /* of a counter; the rest is the run: 8 bytes, big-endian */
#define CAKE__RECORD_STRING 'k'        /* its key is another k, and that of the string */
#define CAKE__RECORD_KINDS  "fiklmosw" /* in order, with CAKE__LEASE_KIND and CAKE__WIPE_KIND */

uint8_t cake__record_of(cake_kind_t kind); /* of these letters; 0: there is no such kind */

typedef struct cake__record_key {
    uint8_t data[CAKE_KEY_MAX];
    size_t len;
} cake__record_key_t;

/* Without the rest: what all records of the value begin with. CAKE_EINVAL: the key is empty, or too long for a record
 * with `rest` more bytes. */
int cake__record_prefix(uint8_t kind, cake_slice_t key, size_t rest, cake__record_key_t *out);
/* False: it is no record of that kind. value_key has room for CAKE_KEY_MAX bytes; *rest is in record. */
bool cake__record_parse(uint8_t kind, cake_slice_t record, uint8_t *value_key, size_t *value_key_len,
                        cake_slice_t *rest);

#endif
