/* encode.h: a value from its elements. The encoder uses the unpacked encodings, which Redis converts to compact ones
 * while it loads them, and does not compress. Only a hash with field TTLs needs a newer server than Redis 7.0. */
#ifndef CAKE_RDB_ENCODE_H
#define CAKE_RDB_ENCODE_H

#include "rdb/packed.h"

/* An encoder collects its output in sections, because each list is preceded by its length. */
enum cake__rdb_section_name {
    CAKE__RDB_BODY,     /* This section has the elements, or the finished nodes of a stream. */
    CAKE__RDB_EXPIRIES, /* For each field of a hash, this section has its end in the body and its expiry time. */
    /* The current node of a stream consists of the first three of these sections. */
    CAKE__RDB_NODE_COUNTS,
    CAKE__RDB_NODE_FIELDS,
    CAKE__RDB_NODE_ENTRIES,
    CAKE__RDB_SCRATCH,
    /* Each of these sections is moved into the previous one when its group or consumer is finished. */
    CAKE__RDB_GROUPS,
    CAKE__RDB_GROUP_PENDING,
    CAKE__RDB_CONSUMERS,
    CAKE__RDB_CONSUMER_PENDING,
    CAKE__RDB_SECTIONS,
};

/* This part of the encoder is reset for each value. */
typedef struct cake__rdb_progress {
    cake_rdb_type_t type;
    cake_rdb_element_kind_t last_kind;
    uint64_t earliest_ms;  /* This is the earliest expiry time of a field, or 0. */
    uint64_t length;       /* This many entries have been added. */
    uint64_t node_length;  /* The current node has this many entries. */
    cake_rdb_id_t node_id; /* This is the ID of the first entry of the current node. */
    cake_rdb_id_t first_id;
    cake_rdb_id_t last_id;
    cake_rdb_id_t max_deleted_id;
    uint64_t entries_added;
} cake__rdb_progress_t;

typedef struct cake__rdb_encoder {
    cake_rdb_dialect_t dialect;
    cake__rdb_progress_t value;
    cake__rdb_section_t sections[CAKE__RDB_SECTIONS];
    int err; /* The first error stays here. */
} cake__rdb_encoder_t;

/* No section grows beyond `max` bytes, unless that is 0. */
void cake__rdb_encoder_init(cake__rdb_encoder_t *encoder, cake_rdb_dialect_t dialect, const cake_alloc_t *alloc,
                            size_t max);
void cake__rdb_encoder_free(cake__rdb_encoder_t *encoder);
void cake__rdb_encoder_begin(cake__rdb_encoder_t *encoder, cake_rdb_type_t type);
/* This is a cake_rdb_visit_fn for an encoder. It returns CAKE_EINVAL for an element that is out of order. */
int cake__rdb_encoder_add(void *encoder, const cake_rdb_element_t *element);
bool cake__rdb_can_encode(cake_rdb_type_t type);
unsigned cake__rdb_encoder_encoding(const cake__rdb_encoder_t *encoder);
/* The next two functions finish the value, and leave any error in out->err. The second needs an empty buffer. */
void cake__rdb_put_value(cake__buf_t *out, cake__rdb_encoder_t *encoder);
void cake__rdb_put_dump(cake__buf_t *out, cake__rdb_encoder_t *encoder);

void cake__rdb_put_length(cake__buf_t *out, uint64_t length);
void cake__rdb_put_string(cake__buf_t *out, cake_slice_t string);

/* Empties a section, but keeps its error. */
static inline void cake__rdb_section_clear(cake__rdb_section_t *section)
{
    section->bytes.len = 0;
    section->count = 0;
}

/* Appends the count and the bytes of a section, and empties the section. */
void cake__rdb_put_section(cake__buf_t *out, cake__rdb_section_t *section);

/* encode_stream.c. The first function returns false if the element is invalid or out of order. */
bool cake__rdb_stream_add(cake__rdb_encoder_t *encoder, const cake_rdb_element_t *element);
void cake__rdb_put_stream(cake__buf_t *out, cake__rdb_encoder_t *encoder);

#endif
