/* stance.h declares the stored form of a stance: node id u16, cluster id, place, storage, since (u64 each),
 * is_stopped u8, and the configuration. The data of witness.c follows. */
#ifndef CAKE_REGISTER_STANCE_H
#define CAKE_REGISTER_STANCE_H

#include "register/disk.h"

typedef struct cake__saved_stance {
    uint16_t node_id;
    cake_slice_t cluster_id;
    uint64_t place;
    cake__stance_t stance;
} cake__saved_stance_t;

void cake__stance_encode(const cake_node_t *node, uint64_t place, const cake__stance_t *stance, cake__buf_t *out);
/* out->cluster_id points into the reader's bytes. */
void cake__stance_decode(cake__reader_t *reader, cake__saved_stance_t *out);
/* Writes the name of the keyspace that has the rows of the stance. */
void cake__name_rows(const cake__stance_t *stance, char out[CAKE__ROWS_NAME_BYTES]);

#endif
