/* start.h declares the parts of cake_node_start with which an instance explains a bad setting. Each refusal of a
 * setting logs an error that names the member of cake_node_config_t and its value. */
#ifndef CAKE_NODE_START_H
#define CAKE_NODE_START_H

#include <datacake/node.h>

/* Checks the node ID, the cluster ID and the data center. Returns 0 or CAKE_EINVAL. */
CAKE_API int cake__node_check_names(const cake_node_config_t *config, const cake_log_t *log);

/* Works like cake_node_start, but the node uses `log` even if the configuration has an environment. The log must
 * outlive the node. It may be NULL. */
CAKE_API int cake__node_start_with_log(const cake_node_config_t *config, const cake_log_t *log, cake_node_t **out);

/* Logs the reason for an error, and evaluates to that error. */
#define CAKE__REFUSE(log, err, ...) (cake__log(log, CAKE_LOG_ERROR, __VA_ARGS__), (err))

static inline const char *cake__shown(const char *text)
{
    return text != NULL ? text : "(NULL)";
}

#endif
