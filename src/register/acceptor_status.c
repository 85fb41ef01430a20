/* acceptor_status.c encodes and decodes an acceptor status (acceptor_status.h). */
#include "register/acceptor_status.h"

#include <inttypes.h>
#include <stdio.h>

void cake__acceptor_status_encode(const cake_node_t *node, uint64_t place,
                                  const cake__acceptor_status_t *acceptor_status, cake__buf_t *out)
{
    cake__put_u16(out, node->id);
    cake__put_string(out, cake__slice_str(node->cluster_id));
    cake__put_u64(out, place);
    cake__put_u64(out, acceptor_status->storage);
    cake__put_u64(out, acceptor_status->since);
    cake__put_u8(out, acceptor_status->is_stopped);
    cake__put_configuration(out, &acceptor_status->configuration);
}

void cake__acceptor_status_decode(cake__reader_t *reader, cake__saved_acceptor_status_t *out)
{
    out->node_id = cake__get_u16(reader);
    out->cluster_id = cake__get_string(reader, CAKE__NODE_NAME_MAX);
    out->place = cake__get_u64(reader);
    out->acceptor_status.storage = cake__get_u64(reader);
    out->acceptor_status.since = cake__get_u64(reader);
    out->acceptor_status.is_stopped = cake__get_u8(reader) != 0;
    cake__get_configuration(reader, &out->acceptor_status.configuration);
}

void cake__name_rows(const cake__acceptor_status_t *acceptor_status, char out[CAKE__ROWS_NAME_BYTES])
{
    snprintf(out, CAKE__ROWS_NAME_BYTES, "%" PRIx64 "-%" PRIx64, acceptor_status->configuration.set,
             acceptor_status->since);
}
