/* http/health.h presents the result of cake_cluster_health to the server's routes, metrics and log. */
#ifndef DATACAKE_APP_HTTP_HEALTH_H
#define DATACAKE_APP_HTTP_HEALTH_H

#include "server/http/request.h"

#include <datacake/cluster.h>

/* Works like cake_cluster_health. A server that is stopping denies all signals. */
void health_read(http_t *http, cake_health_t *health, cake_finding_fn fn, void *arg);

/* Returns only the state of CAKE_SIGNAL_READY, which takes less time with many shards. */
cake_signal_state_t health_read_readiness(http_t *http);

/* Serves GET /readyz with its variants ?serving and ?safe-to-stop. */
httpd_next_t health_get_signal(request_t *request);
void health_end_signal(request_t *request);

/* Writes the metrics of the signals and the findings, and fills in *health. */
void health_write_metrics(http_t *http, text_t *text, cake_health_t *health);

#endif
