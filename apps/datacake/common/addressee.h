/* addressee.h prepares a call that only the intended node can answer. An address does not prove who answers, because
 * it can pass to another node or another cluster.
 *
 * The call names its addressee in a header, as the fan-out of the library does. The RPC server of any other node fails
 * the call with CAKE_ECONFLICT before a handler sees it. Version 0.4.0 checks only the UUID of the cluster. */
#ifndef DATACAKE_APP_COMMON_ADDRESSEE_H
#define DATACAKE_APP_COMMON_ADDRESSEE_H

#include <datacake/node.h>

/* The options point into this struct, so the struct must not be copied. It is not needed once the call has started. */
typedef struct addressee {
    cake_channel_t *channel;
    cake_call_options_t options;
    cake_header_t header;
    char node_id[sizeof "65535"];
} addressee_t;

/* Sets the channel and the options for a call to a member. Returns the result of cake_node_channel. */
int addressee_init(addressee_t *addressee, cake_node_t *node, uint16_t node_id, uint64_t timeout_ms);

#endif
