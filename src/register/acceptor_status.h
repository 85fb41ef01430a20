/* acceptor_status.h declares the stored form of an acceptor status: node id u16, cluster id, place, storage, since (u64
 * each), is_stopped u8, and the configuration. The data of rollback_guard.c follows. */
#ifndef CAKE_REGISTER_ACCEPTOR_STATUS_H
#define CAKE_REGISTER_ACCEPTOR_STATUS_H

#include "register/disk.h"

typedef struct cake__saved_acceptor_status {
    uint16_t node_id;
    cake_slice_t cluster_id;
    uint64_t place;
    cake__acceptor_status_t acceptor_status;
} cake__saved_acceptor_status_t;

void cake__acceptor_status_encode(const cake_node_t *node, uint64_t place,
                                  const cake__acceptor_status_t *acceptor_status, cake__buf_t *out);
/* out->cluster_id points into the reader's bytes. */
void cake__acceptor_status_decode(cake__reader_t *reader, cake__saved_acceptor_status_t *out);
/* Writes the name of the keyspace that has the rows of an acceptor with this status. */
void cake__name_rows(const cake__acceptor_status_t *acceptor_status, char out[CAKE__ROWS_NAME_BYTES]);

#endif
