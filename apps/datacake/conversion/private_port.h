/* private_port.h opens the keys that a consistent database has in another mode, on a port that no client can reach.
 *
 * The commands on a sharded keyspace run on the replicas of its shards. For such a keyspace, the converting node
 * therefore has all other nodes open a *replica port*. If the converting node crashes, those ports stay idle until the
 * next conversion replaces or closes them. */
#ifndef DATACAKE_APP_CONVERSION_PRIVATE_PORT_H
#define DATACAKE_APP_CONVERSION_PRIVATE_PORT_H

#include "server/options/http_options.h"

/* Opens the keyspace of a consistent database as database 0 of a new port, which the caller closes. A node has at most
 * one private port, so the function first closes any replica port. Returns 0 or a CAKE_E code. */
int private_port_open(const http_options_t *node, unsigned db, bool is_strong, cake_redis_t **out);

/* Opens the node's replica port, and fetches the writes that the node's shards lack. Returns 0, CAKE_EBUSY if the fetch
 * needs another call, or another CAKE_E code. */
int replica_port_open(const http_options_t *node, unsigned db);

/* Closes the node's replica port if there is one. */
void replica_port_close(const http_options_t *node);

#endif
