/* addressee.c implements addressee.h. */
#include "common/addressee.h"

#include <stdio.h>

#define ADDRESSEE_HEADER "x-datacake-node" /* docs/internals/rpc.md defines this header. */

int addressee_init(addressee_t *addressee, cake_node_t *node, uint16_t node_id, uint64_t timeout_ms)
{
    *addressee = (addressee_t){.options = CAKE_CALL_OPTIONS_INIT, .header = {ADDRESSEE_HEADER, addressee->node_id}};
    (void)snprintf(addressee->node_id, sizeof addressee->node_id, "%u", node_id);
    addressee->options.timeout_ms = timeout_ms;
    addressee->options.headers = &addressee->header;
    addressee->options.header_count = 1;
    return cake_node_channel(node, node_id, &addressee->channel);
}
