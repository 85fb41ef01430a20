/* census.h: the PUBSUB command, which reports the subscriptions of all nodes.
 *
 *      request    kind of subscription u8, a bit for each database that the user may see u32, is_pattern u8, names
 *      response   for each matching channel: name, number of subscribers varint
 *
 * A node that does not respond within a second is left out. A command in a transaction or a script cannot wait, and
 * reports only this node. */
#ifndef CAKE_RESP_SERVER_PUBSUB_H
#define CAKE_RESP_SERVER_PUBSUB_H

#include "resp/server/client.h"

/* Asks the other nodes, on the event loop thread. Returns false if the command has to wait for their responses. */
bool cake__pubsub_collect(const cake__resp_call_t *call);
bool cake__pubsub_is_waiting(const cake__resp_client_t *client);
void cake__pubsub_cancel(cake__resp_client_t *client);
void cake__pubsub_serve(cake_rpc_call_t *call, void *arg);

#endif
