/* metrics.h serves /metrics in the Prometheus text format. */
#ifndef DATACAKE_APP_SERVER_ADMIN_METRICS_H
#define DATACAKE_APP_SERVER_ADMIN_METRICS_H

#include "server/http/request.h"

httpd_next_t info_metrics(request_t *request);

#endif
