/* decode.h: the elements of a value, in any encoding. Errors are left in the input. */
#ifndef CAKE_RDB_DECODE_H
#define CAKE_RDB_DECODE_H

#include "rdb/input.h"

#define CAKE__RDB_MODULE_NAME_BYTES 9u

typedef struct cake__rdb_decoder {
    cake__rdb_input_t *input;
    unsigned encoding;
    cake_rdb_visit_fn visit; /* This may be NULL. */
    void *arg;
} cake__rdb_decoder_t;

/* Returns the type of the value that comes next in the input, or fails if its encoding is not supported. */
cake_rdb_type_t cake__rdb_type_of(cake__rdb_input_t *input, unsigned encoding);
/* Reads a value whose encoding cake__rdb_type_of has accepted. */
void cake__rdb_decode(const cake__rdb_decoder_t *decoder);
void cake__rdb_decode_stream(const cake__rdb_decoder_t *decoder);

/* Passes an element to the visitor, unless the input has failed. */
static inline void cake__rdb_emit(const cake__rdb_decoder_t *decoder, const cake_rdb_element_t *element)
{
    if (decoder->input->err == 0 && decoder->visit != NULL)
        cake__rdb_check(decoder->input, decoder->visit(decoder->arg, element));
}

/* Reads the ID of a module's data type, and returns the name in it, without a terminating zero. */
void cake__rdb_get_module_name(cake__rdb_input_t *input, char name[CAKE__RDB_MODULE_NAME_BYTES]);
bool cake__rdb_is_known_version(unsigned version, cake_rdb_dialect_t dialect);

/* Initializes the input with a payload of DUMP, verifies the payload, and returns the type of its value. The input
 * fails with CAKE_ECORRUPT if the checksum is wrong. The caller frees the input. */
cake_rdb_type_t cake__rdb_dump_open(cake__rdb_input_t *input, cake_slice_t dump, const cake_alloc_t *alloc);
/* Decodes the value of an opened payload. */
void cake__rdb_dump_decode(cake__rdb_input_t *input, cake_rdb_visit_fn visit, void *arg);

/* Checks the version and the checksum of a payload, and initializes the input with the bytes before them. */
void cake__rdb_dump_unseal(cake__rdb_input_t *input, cake_slice_t dump, const cake_alloc_t *alloc);

#endif
