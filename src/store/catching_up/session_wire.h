/* session_wire.h: the answer to "open" and "next": up to one of each message, in one body, so that a small difference
 * takes one round trip.
 *
 *   hail, parts u8 (1 WELCOME, 2 CHUNK, 4 COMPARED, 8 FIN), then those messages in this order
 *           16: the sender may lack an extension of an id that COMPARED names as absent (cake__purge_confirm)
 *   CHUNK   session u64, token u64, index varint, count varint, payload (pack.h) of records: (2 u8, actor u64)? where
 *           the actor changes, operation */
#ifndef CAKE_STORE_SESSION_WIRE_H
#define CAKE_STORE_SESSION_WIRE_H

#include "store/documents/task.h"
#include "store/store.h"
#include "store/wire/wire.h"

#define CAKE__PART_RECORDS_MAX 65536u /* of a CHUNK; CAKE__CHUNK_RECORDS for nodes that lack CAKE__FEATURE_LONG_PARTS */

#define CAKE__ACTOR_FOLLOWS 2u /* in the place of an operation's flags, which are 0, 1 or 4 */
#define CAKE__PART_WELCOME  1u
#define CAKE__PART_CHUNK    2u
#define CAKE__PART_COMPARED 4u
#define CAKE__PART_FIN      8u

/* A document that is kept as long as the answer. Key and value are behind it. */
typedef struct cake__answer_copy {
    struct cake__answer_copy *next;
    cake__value_t value;
} cake__answer_copy_t;

/* The row of this node that a copy in the chunk may replace (reissues.h). */
typedef struct cake__met_row {
    bool is_wanted, has_same_value;
    cake_record_t record; /* seq 0: not read */
    cake__value_t *value; /* NULL: it is neither an extension nor a copy */
} cake__met_row_t;

typedef struct cake__session_answer {
    bool has_welcome, has_chunk, has_compared, has_fin;
    cake__welcome_t welcome;
    cake__chunk_t chunk;  /* points to records and tags below; keys and values borrow from the body */
    cake__buf_t unpacked; /* or from here, if they came packed */
    cake__compared_t compared;
    cake__fin_t fin;
    cake_record_t *records;
    cake__value_t *values;
    void **tags;
    cake__lineage_t *lineages; /* NULL unless the chunk has an extension or a copy */
    cake__own_row_t *rows;     /* of `compared`, once they are read */
    cake__met_row_t *met;      /* one per record of the chunk; NULL: none is wanted */
    bool heads_all;            /* every reissue gets a head */
    cake__answer_copy_t *copies;
} cake__session_answer_t;

/* body must outlive the answer. On an error *out needs no free. */
int cake__session_answer_decode(cake__session_answer_t *out, cake_store_t *store, cake_slice_t body,
                                cake__hail_t *hail);
void cake__session_answer_free(cake__session_answer_t *answer, const cake_alloc_t *alloc);
/* Of the records and absent ids only those stay that were left, so that it can be staged again: a receiver ignores the
 * messages that it has taken. False: none were. */
bool cake__session_answer_keep_left(cake__session_answer_t *answer, const cake_alloc_t *alloc);

#endif
