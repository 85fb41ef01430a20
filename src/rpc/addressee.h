/* addressee.h lets a call name the node that it is meant for, because an address can pass from one node to another. */
#ifndef CAKE_RPC_ADDRESSEE_H
#define CAKE_RPC_ADDRESSEE_H

#include <datacake/rpc.h>

/* The value of this request header is a node ID in decimal. */
#define CAKE__ADDRESSEE_HEADER "x-datacake-node"

/* Makes the server fail each call for another node with CAKE_ECONFLICT, before a handler sees the call. */
void cake__rpc_server_set_node(cake_rpc_server_t *server, uint16_t node_id);

#endif
