/* element.h: what follows the prefix in the records of a map or a set (record.h). Pure: no store, no clock.
 *
 *      NAME                 the field or member, with its value or score
 *      LONG digest          the same, if there is no room for the name: that follows the value, and its length last
 *      NAME SHARE run       what a run has added to the field's number, or to the member's score (share.h)
 *
 * So all of them go when the collection is cleared or ends. A name that could be taken for one of the other two is
 * treated as a long one. An element is there if it has a record or its shares have a value; it is the sum of both. */
#ifndef CAKE_TYPES_ELEMENT_H
#define CAKE_TYPES_ELEMENT_H

#include "base/bytes.h"
#include "store/documents/wipe.h"
#include "types/encoding/record.h"
#include "types/encoding/share.h"

#define CAKE__ELEMENT_MARK_BYTES 8u
#define CAKE__ELEMENT_LONG       "\0\xff/long/"
#define CAKE__ELEMENT_SHARE      CAKE__SHARE_MARK
#define CAKE__ELEMENT_LONG_BYTES (CAKE__ELEMENT_MARK_BYTES + 32u) /* SHA-256: clients choose the names */
#define CAKE__SUM_TEXT           24u

bool cake__element_takes_digest(size_t prefix_len, cake_slice_t name);
/* Appends what stands for the name to the prefix. CAKE_EINVAL: there is no room even for a digest; CAKE_ENOMEM */
int cake__element_record(cake__record_key_t *prefix, cake_slice_t name);

/* `rest` is what follows the prefix. */
bool cake__element_is_long(cake_slice_t rest);
/* True: it is a share, and *of the rest of its element's record. */
bool cake__element_is_share(cake_slice_t rest, cake_slice_t *of);
/* Appends to an element's record what all its shares begin with. False: it can have none. */
bool cake__element_shares(cake__record_key_t *record, size_t prefix_len);

void cake__element_join(cake_slice_t value, cake_slice_t name, cake__buf_t *out); /* the value of a long one */
bool cake__element_split(cake_slice_t stored, cake_slice_t *value, cake_slice_t *name);

/* The text of a number with a sum added; base is NULL if there is none. False: that is no number, and sums
 * do not show. */
bool cake__number_plus(const cake_slice_t *base, cake__sum_t sum, char room[CAKE__SUM_TEXT], cake_slice_t *out);
/* The same for a score, as it is stored. */
cake_slice_t cake__score_plus(const cake_slice_t *base, cake__sum_t sum, char room[CAKE__SUM_TEXT]);

#endif
