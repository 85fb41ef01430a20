/* stance.c encodes and decodes a stance (stance.h). */
#include "register/stance.h"

#include <inttypes.h>
#include <stdio.h>

void cake__stance_encode(const cake_node_t *node, uint64_t place, const cake__stance_t *stance, cake__buf_t *out)
{
    cake__put_u16(out, node->id);
    cake__put_string(out, cake__slice_str(node->cluster_id));
    cake__put_u64(out, place);
    cake__put_u64(out, stance->storage);
    cake__put_u64(out, stance->since);
    cake__put_u8(out, stance->is_stopped);
    cake__put_configuration(out, &stance->configuration);
}

void cake__stance_decode(cake__reader_t *reader, cake__saved_stance_t *out)
{
    out->node_id = cake__get_u16(reader);
    out->cluster_id = cake__get_string(reader, CAKE__NODE_NAME_MAX);
    out->place = cake__get_u64(reader);
    out->stance.storage = cake__get_u64(reader);
    out->stance.since = cake__get_u64(reader);
    out->stance.is_stopped = cake__get_u8(reader) != 0;
    cake__get_configuration(reader, &out->stance.configuration);
}

void cake__name_rows(const cake__stance_t *stance, char out[CAKE__ROWS_NAME_BYTES])
{
    snprintf(out, CAKE__ROWS_NAME_BYTES, "%" PRIx64 "-%" PRIx64, stance->configuration.set, stance->since);
}
