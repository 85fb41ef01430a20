/* service.h: lets a layer above learn when a service of the application is gone. */
#ifndef CAKE_RPC_SERVICE_H
#define CAKE_RPC_SERVICE_H

#include <datacake/env.h>
#include <datacake/rpc.h>

/* Arranges for freed(arg) to run after the `removed` callback of the named service, which must exist. A service has at
 * most one such callback. Call this function on the event loop thread. */
void cake__service_on_freed(cake_rpc_server_t *server, const char *name, cake_event_fn freed, void *arg);

#endif
