/* group_metrics.c collects and prints the metrics that group_metrics.h describes. */
#include "server/http/group_metrics.h"

#include "common/threads.h"
#include "server/metrics/exposition.h"

#include <stdio.h>

#include <datacake/health.h>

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
    GROUP_METRIC(divergences, true, "Times that a replica on a node found that its state was wrong."),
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
    if (now_ms < http->groups_next_ms || atomic_load(&http->is_collecting_groups) || !http_enter(http))
        return;
    http->groups_next_ms = now_ms + COLLECT_EVERY_MS;
    atomic_store(&http->is_collecting_groups, true);
    if (has_group_hosts(http->options.node) && thread_start_detached(run_collection, http))
        return;
    replace_hosts(http, TEXT_INIT(0));
    atomic_store(&http->is_collecting_groups, false);
    http_leave(http);
}

/* ---- Printing ---------------------------------------------------------------------------------------------------- */

static void write_host_sample(text_t *text, const char *name, const group_host_t *host, uint64_t value)
{
    char labels[16];
    (void)snprintf(labels, sizeof labels, "node=\"%u\"", host->node_id);
    expose_sample(text, name, labels, (double)value);
}

static void write_hosts(text_t *text, const group_host_t *hosts, size_t count)
{
    static const char up[] = "datacake_groups_up", draining[] = "datacake_groups_draining";
    expose_family(text, up, "1 if a node that hosts Raft groups has reported its metrics, otherwise 0.");
    for (size_t i = 0; i < count; i++)
        write_host_sample(text, up, &hosts[i], hosts[i].is_up);
    expose_family(text, draining, "1 if a node is draining its replicas, otherwise 0.");
    for (size_t i = 0; i < count; i++) {
        if (hosts[i].is_up)
            write_host_sample(text, draining, &hosts[i], hosts[i].is_draining);
    }
    for (const group_metric_t *metric = group_metrics; metric < group_metrics + group_metric_count; metric++) {
        char name[64];
        snprintf(name, sizeof name, "datacake_groups_%s%s", metric->field, metric->is_counter ? "_total" : "");
        expose_family(text, name, metric->help);
        for (size_t i = 0; i < count; i++) {
            if (hosts[i].is_up)
                write_host_sample(text, name, &hosts[i], group_metric_value(metric, &hosts[i].stats));
        }
    }
}

/* ---- The replicas on this node ----------------------------------------------------------------------------------- */

typedef enum replica_family {
    REPLICA_HAS_LEADER,
    REPLICA_IS_LEADER,
    REPLICA_LEADER_CHANGES,
    REPLICA_TERM,
    REPLICA_VOTERS,
    REPLICA_REACHABLE_VOTERS,
    REPLICA_FAILURE_TOLERANCE,
    REPLICA_MEMBER_LAG, /* This family has a sample for each member, and the families above have one for the group. */
    REPLICA_FAMILIES
} replica_family_t;

static const struct {
    const char *name, *help;
} replica_families[REPLICA_FAMILIES] = {
    {"datacake_group_has_leader", "1 if this node's replica of a group knows a leader, otherwise 0."},
    {"datacake_group_is_leader", "1 if this node is the leader of a group, otherwise 0."},
    {"datacake_group_leader_changes_total", "Newly elected leaders that this node's replica of a group has seen."},
    {"datacake_group_term", "Raft term of a group."},
    {"datacake_group_voters", "Number of voting members of a group."},
    {"datacake_group_voters_reachable", "Number of voting members of a group that this node can reach."},
    {"datacake_group_failure_tolerance",
     "Number of additional voters that can fail without making a group unavailable."},
    {"datacake_group_member_lag_entries", "Number of log entries that a member lacks. Only the leader reports it."},
};

typedef struct {
    uint16_t node_id;
    text_t families[REPLICA_FAMILIES];
} replica_samples_t;

static void collect_member_lag(text_t *samples, const char *group, const cake_group_member_t *member)
{
    char peer[8];
    text_t labels = TEXT_INIT(0);
    (void)snprintf(peer, sizeof peer, "%u", member->node_id);
    labels_add(&labels, "group", group);
    labels_add(&labels, "peer", peer);
    if (!labels.failed)
        expose_sample(samples, replica_families[REPLICA_MEMBER_LAG].name, labels.data, (double)member->lag);
    text_free(&labels);
}

/* A node that has lost its disk is a member twice while it rejoins, but a scrape must not repeat a set of labels. */
static bool is_listed_again(const cake_group_state_t *state, size_t position)
{
    for (size_t i = position + 1; i < state->member_count; i++) {
        if (state->members[i].node_id == state->members[position].node_id)
            return true;
    }
    return false;
}

static void collect_replica(const cake_group_state_t *state, void *arg)
{
    replica_samples_t *samples = arg;
    const bool is_leader = state->leader == samples->node_id;
    const cake_quorum_t quorum = cake_group_quorum(state);
    const uint64_t values[REPLICA_MEMBER_LAG] = {[REPLICA_HAS_LEADER] = state->leader != 0,
                                                 [REPLICA_IS_LEADER] = is_leader,
                                                 [REPLICA_LEADER_CHANGES] = state->leader_changes,
                                                 [REPLICA_TERM] = state->term,
                                                 [REPLICA_VOTERS] = quorum.voters,
                                                 [REPLICA_REACHABLE_VOTERS] = quorum.up,
                                                 [REPLICA_FAILURE_TOLERANCE] = quorum.failure_tolerance};
    text_t labels = TEXT_INIT(0);
    labels_add(&labels, "group", state->name);
    for (size_t i = 0; i < REPLICA_MEMBER_LAG && !labels.failed; i++)
        expose_sample(&samples->families[i], replica_families[i].name, labels.data, (double)values[i]);
    text_free(&labels);
    for (size_t i = 0; is_leader && i < state->member_count; i++) {
        if (state->members[i].node_id != samples->node_id && !is_listed_again(state, i))
            collect_member_lag(&samples->families[REPLICA_MEMBER_LAG], state->name, &state->members[i]);
    }
}

static void write_local_replicas(http_t *http, text_t *text)
{
    static const char fsync_name[] = "datacake_wal_fsync_duration_seconds";
    cake_groups_t *groups = http->options.groups;
    cake_groups_stats_t stats = CAKE_GROUPS_STATS_INIT;
    replica_samples_t samples = {.node_id = http->node_id};
    const bool has_groups = groups != NULL && cake_groups_stats(groups, &stats) == 0 &&
                            cake_groups_list(groups, collect_replica, &samples) == 0;
    for (size_t i = 0; i < REPLICA_FAMILIES; i++) {
        expose_family(text, replica_families[i].name, replica_families[i].help);
        expose_collected(text, &samples.families[i]);
    }
    expose_histogram_family(text, fsync_name, "Latency of writes to this node's write-ahead log, including fsync.");
    if (has_groups)
        expose_histogram(text, fsync_name, "", &stats.wal_write_duration);
}

void group_metrics_write(http_t *http, text_t *text)
{
    pthread_mutex_lock(&http->lock);
    write_hosts(text, (const void *)http->group_hosts.data, http->group_hosts.len / sizeof(group_host_t));
    pthread_mutex_unlock(&http->lock);
    write_local_replicas(http, text);
}
