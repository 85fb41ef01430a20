/* redis_metrics.h exports the metrics of the Redis port. */
#ifndef DATACAKE_APP_REDIS_METRICS_H
#define DATACAKE_APP_REDIS_METRICS_H

#include "common/text.h"

#include <datacake/redis.h>

/* Appends the metrics in the Prometheus text format. It appends nothing if redis is NULL. */
void redis_metrics_write(cake_redis_t *redis, text_t *text);

#endif
