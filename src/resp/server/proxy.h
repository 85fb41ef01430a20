/* proxy.h runs the batches that other nodes, or this one, have routed to a local shard (modes/merging/routing.h).
 *
 * The commands of a batch run in a *proxy*, which is a client without a connection and without an ID. It lives until
 * its commands have run, its replies are large, a command blocks, or the shard has moved away. */
#ifndef CAKE_RESP_SERVER_PROXY_H
#define CAKE_RESP_SERVER_PROXY_H

#include "resp/server/client.h"

/* The node knows a private port under this name. The Redis port receives all batches, and passes those of a conversion
 * to the private port if that port has their keyspace. */
#define CAKE__PRIVATE_PORT "datacake.redis.private"

/* A private port does not call this function. */
void cake__proxies_start(struct cake__resp_server *server);
/* Refuses the batches that have not started. Closing waits for the others. */
void cake__proxies_stop(struct cake__resp_server *server);
/* Starts the batches that had to wait for the end of a step. */
void cake__proxies_admit(struct cake__resp_server *server);

/* The next two functions replace cake__client_resume and cake__client_free for a proxy. */
void cake__proxy_resume(cake__resp_client_t *client);
void cake__proxy_free(cake__resp_client_t *client);

#endif
