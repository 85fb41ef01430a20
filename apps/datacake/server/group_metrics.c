/* group_metrics.c collects and prints the metrics that group_metrics.h describes. */
#include "server/group_metrics.h"

#include <inttypes.h>
#include <stdio.h>

#define COLLECT_EVERY_MS 3000u

#define GROUP_METRIC(member, is_counter_, help_)                                                                       \
    {                                                                                                                  \
        .field = #member, .offset = offsetof(cake_groups_stats_t, member), .is_counter = is_counter_, .help = help_    \
    }

const group_metric_t group_metrics[] = {
    GROUP_METRIC(replicas, false, "Number of replicas of Raft groups on a node."),
    GROUP_METRIC(leaders, false, "Number of a node's replicas that lead their group."),
    GROUP_METRIC(leaderless, false, "Number of a node's replicas that know no leader."),
    GROUP_METRIC(unhealthy, false, "Number of a node's replicas that report an error."),
    GROUP_METRIC(wal_bytes, false, "Size of a node's write-ahead log, in bytes."),
    GROUP_METRIC(wal_writes, true, "Successful writes to a node's write-ahead log."),
    GROUP_METRIC(wal_failures, true, "Failed writes to a node's write-ahead log."),
    GROUP_METRIC(messages_sent, true, "Messages that a node's groups sent, excluding heartbeats."),
    GROUP_METRIC(elections_won, true, "Elections that a node won."),
    GROUP_METRIC(snapshots_taken, true, "Snapshots that a node saved."),
    GROUP_METRIC(snapshots_received, true, "Snapshots that a node received from leaders."),
};

const size_t group_metric_count = sizeof group_metrics / sizeof group_metrics[0];

/* The bytes of http->group_hosts are an array of this struct. */
typedef struct {
    uint16_t node_id;
    bool is_up; /* If this member is false, the node has not responded, and the following members are zero. */
    bool is_draining;
    cake_groups_stats_t stats;
} group_host_t;

uint64_t group_metric_value(const group_metric_t *metric, const cake_groups_stats_t *stats)
{
    uint64_t value;
    memcpy(&value, (const char *)stats + metric->offset, sizeof value);
    return value;
}

/* ---- Collecting -------------------------------------------------------------------------------------------------- */

static void add_host(const cake_groups_report_t *report, void *hosts)
{
    group_host_t host = {.node_id = report->node_id, .is_up = report->err == 0, .is_draining = report->is_draining};
    if (report->stats != NULL)
        host.stats = *report->stats;
    text_append(hosts, &host, sizeof host);
}

/* The server takes ownership of hosts. */
static void replace_hosts(http_t *http, text_t hosts)
{
    pthread_mutex_lock(&http->lock);
    text_free(&http->group_hosts);
    http->group_hosts = hosts;
    pthread_mutex_unlock(&http->lock);
}

static void *run_collection(void *arg)
{
    http_t *http = arg;
    text_t hosts = TEXT_INIT(0);
    (void)cake_groups_inspect_stats(http->options.node, add_host, &hosts); /* No metrics are better than stale ones. */
    replace_hosts(http, hosts);
    atomic_store(&http->is_collecting_groups, false);
    http_leave(http);
    return NULL;
}

static bool has_group_hosts(cake_node_t *node)
{
    cake_member_t *members = NULL;
    size_t count = 0;
    bool is_found = false;
    if (cake_node_members(node, &members, &count) != 0)
        return false;
    for (size_t i = 0; i < count && !is_found; i++) {
        char value[1];
        size_t len = sizeof value;
        const int err = cake_node_published(node, members[i].node_id, CAKE_GROUPS_PUBLISHED, value, &len);
        is_found = err == 0 || err == CAKE_ETOOBIG;
    }
    cake_members_free(members);
    return is_found;
}

void group_metrics_tick(http_t *http)
{
    const uint64_t now_ms = monotonic_ms();
    pthread_t thread;
    if (now_ms < http->groups_next_ms || atomic_load(&http->is_collecting_groups) || !http_enter(http))
        return;
    http->groups_next_ms = now_ms + COLLECT_EVERY_MS;
    atomic_store(&http->is_collecting_groups, true);
    if (has_group_hosts(http->options.node) && pthread_create(&thread, NULL, run_collection, http) == 0) {
        pthread_detach(thread);
        return;
    }
    replace_hosts(http, TEXT_INIT(0));
    atomic_store(&http->is_collecting_groups, false);
    http_leave(http);
}

/* ---- Printing ---------------------------------------------------------------------------------------------------- */

static void write_header(text_t *text, const char *name, const char *type, const char *help)
{
    text_printf(text, "# HELP datacake_groups_%s %s\n# TYPE datacake_groups_%s %s\n", name, help, name, type);
}

static void write_sample(text_t *text, const char *name, const group_host_t *host, uint64_t value)
{
    text_printf(text, "datacake_groups_%s{node=\"%u\"} %" PRIu64 "\n", name, host->node_id, value);
}

static void write_hosts(text_t *text, const group_host_t *hosts, size_t count)
{
    write_header(text, "up", "gauge", "1 if a node that hosts Raft groups has reported its metrics, otherwise 0.");
    for (size_t i = 0; i < count; i++)
        write_sample(text, "up", &hosts[i], hosts[i].is_up);
    write_header(text, "draining", "gauge", "1 if a node is draining its replicas, otherwise 0.");
    for (size_t i = 0; i < count; i++) {
        if (hosts[i].is_up)
            write_sample(text, "draining", &hosts[i], hosts[i].is_draining);
    }
    for (const group_metric_t *metric = group_metrics; metric < group_metrics + group_metric_count; metric++) {
        char name[64];
        snprintf(name, sizeof name, "%s%s", metric->field, metric->is_counter ? "_total" : "");
        write_header(text, name, metric->is_counter ? "counter" : "gauge", metric->help);
        for (size_t i = 0; i < count; i++) {
            if (hosts[i].is_up)
                write_sample(text, name, &hosts[i], group_metric_value(metric, &hosts[i].stats));
        }
    }
}

void group_metrics_write(http_t *http, text_t *text)
{
    pthread_mutex_lock(&http->lock);
    write_hosts(text, (const void *)http->group_hosts.data, http->group_hosts.len / sizeof(group_host_t));
    pthread_mutex_unlock(&http->lock);
}
