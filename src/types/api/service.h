/* service.h: how a voter serves the counters and collections of its shards, although its application has no handle.
 *
 * The service has one handle for each shard of which this node is a voter. That handle runs the forwarded calls
 * (forwarding.h), and keeps the shard's reclaimer informed. The store owns the service as one of its agents. */
#ifndef CAKE_TYPES_SERVICE_H
#define CAKE_TYPES_SERVICE_H

#include <datacake/store.h>

/* Starts the service, unless it is running. Call this function on the event loop thread. Returns 0 or CAKE_ENOMEM. */
int cake__types_serve(cake_store_t *store);

#endif
