/* pubsub.h: the PUBSUB command, which reports the subscriptions of all nodes.
 *
 *      request    kind of subscription u8, a bit for each database that the user may see u32, is_pattern u8, names
 *      response   for each matching channel: name, number of subscribers varint
 *
 * A node that does not respond in time is left out. A command in a transaction or a script cannot wait, and
 * reports only this node. */
#ifndef CAKE_RESP_SERVER_PUBSUB_H
#define CAKE_RESP_SERVER_PUBSUB_H

#include "resp/server/client.h"

/* Starts the query of the command (query.h), unless that has happened. Returns false after an error reply. */
bool cake__pubsub_collect(cake__resp_call_t *call);
void cake__pubsub_serve(cake_rpc_call_t *call, void *arg);

#endif
