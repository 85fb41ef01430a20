/* remote.h declares the RPC methods through which any node inspects replicas and transfers leadership.
 *
 *   inspect    request: a prefix of names          reply: a record of metrics, and one record for each replica
 *   transfer   request: a name and a u16 node ID   reply: empty
 *
 * Texts and records start with a varint length, and texts include their final zero byte. Readers ignore additional
 * bytes at the end of a request or record, so later versions can append fields. */
#ifndef CAKE_GROUP_REMOTE_H
#define CAKE_GROUP_REMOTE_H

#include "group/group.h"

void cake__groups_serve_inspect(cake_rpc_call_t *call, void *arg);
/* This handler blocks, so it runs on a worker thread. */
void cake__groups_serve_transfer(cake_rpc_call_t *call, void *arg);

#endif
