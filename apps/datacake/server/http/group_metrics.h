/* group_metrics.h exports the metrics of the nodes that host Raft groups (datacake_groups_*), and those of
 * the replicas on this node (datacake_group_*).
 *
 * A scrape never waits for another node. The server collects the metrics in the background, and a scrape copies the
 * latest result. In a cluster without groups, the server starts no thread and sends no request. */
#ifndef DATACAKE_APP_SERVER_HTTP_GROUP_METRICS_H
#define DATACAKE_APP_SERVER_HTTP_GROUP_METRICS_H

#include "server/http/request.h"

#include <datacake/group.h>

/* This struct describes one member of cake_groups_stats_t. */
typedef struct {
    const char *field; /* This is the name in GET /groups. The name in /metrics is derived from it. */
    size_t offset;
    bool is_counter;
    const char *help;
} group_metric_t;

extern const group_metric_t group_metrics[];
extern const size_t group_metric_count;

uint64_t group_metric_value(const group_metric_t *metric, const cake_groups_stats_t *stats);

/* Starts a collection if one is due. The tick thread calls this function once a second, without the server's lock. */
void group_metrics_tick(http_t *http);

/* Appends the latest metrics in the Prometheus text format. */
void group_metrics_write(http_t *http, text_t *text);

#endif
