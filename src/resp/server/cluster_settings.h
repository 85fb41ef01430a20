/* cluster_settings.h lets CONFIG read and change the cluster settings that a server offers to it, with their current
 * values (cake__redis_set_cluster_settings). A change is a request to the port's own node (cluster/settings_request.h),
 * so the server checks and stores it like any other change. */
#ifndef CAKE_RESP_SERVER_CLUSTER_SETTINGS_H
#define CAKE_RESP_SERVER_CLUSTER_SETTINGS_H

#include "resp/server/server.h"

typedef struct cake__cluster_setting {
    const char *name, *value;
} cake__cluster_setting_t;

/* Advances a zeroed struct to the first setting, and then to the next ones. Returns false after the last setting. */
bool cake__cluster_setting_next(const cake__resp_server_t *server, cake__cluster_setting_t *setting);
/* Returns whether CONFIG SET changes a cluster setting with this name, which may be in any case. */
bool cake__is_cluster_setting(const cake__resp_server_t *server, cake_slice_t name);
/* Replies with the error of Redis for a CONFIG SET that cannot change the setting with this name. */
void cake__config_refuse(cake__resp_call_t *call, cake_slice_t name, const char *reason);
/* Runs CONFIG SET with one such setting. The command runs once to start the change, and again to reply. */
void cake__cluster_setting_change(cake__resp_call_t *call);

#endif
