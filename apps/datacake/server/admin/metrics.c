/* admin/metrics.c serves GET /metrics. A scrape runs on an HTTP worker, and never waits for another node.
 *
 * A family that does not apply to a node, such as the disk space of a node without a disk, has no samples. */
#include "datadir/for_server.h"
#include "server/admin/metrics.h"
#include "server/metrics/exposition.h"
#include "server/metrics/figures.h"
#include "server/http/group_metrics.h"
#include "server/http/request.h"
#include "server/metrics/redis_metrics.h"
#include "server/http/health.h"
#include "server/metrics/resources.h"

#include <stdio.h>
#include <sys/resource.h>

#define LABELS_MAX 48u

/* A slow reply makes a measurement of the clock offset so imprecise that it could cause a false alert. */
#define CLOCK_ERROR_MAX_MS 1000u

static void write_info(http_t *http, text_t *text)
{
    char node[8];
    text_t labels = TEXT_INIT(0);
    (void)snprintf(node, sizeof node, "%u", http->node_id);
    labels_add(&labels, "version", cake_version());
    expose_family(text, "datacake_info", "Always 1. The version label is the Datacake version.");
    expose_sample(text, "datacake_info", labels.failed ? "" : labels.data, 1);
    text_clear(&labels);
    labels_add(&labels, "node", node);
    labels_add(&labels, "cluster_id", cake_node_cluster_id(http->options.node));
    labels_add(&labels, "data_center", cake_node_data_center(http->options.node));
    labels_add(&labels, "storage", http->options.storage_name);
    expose_family(text, "datacake_node_info", "Always 1. The labels identify this node.");
    expose_sample(text, "datacake_node_info", labels.failed ? "" : labels.data, 1);
    text_free(&labels);
}

/* ---- The store and the registers --------------------------------------------------------------------------------- */

static void write_figures(text_t *text, const void *stats, const figure_t *figures, size_t count)
{
    for (size_t i = 0; i < count; i++)
        expose_metric(text, figures[i].metric, figures[i].help, (double)figure_in(stats, &figures[i]));
}

static void write_store(http_t *http, text_t *text, cake_quorum_t quorum)
{
    cake_store_stats_t stats = {0};
    if (cake_store_stats(http->options.store, &stats) != 0)
        return;
    write_figures(text, &stats, store_figures, store_figure_count);
    expose_metric(text, "datacake_joined",
                  "1 if this node has completed its initial sync with the cluster, otherwise 0.", stats.is_joined);
    expose_metric(text, "datacake_replicas_away",
                  "Number of replicas that count for consistency levels but are down or unreachable.",
                  quorum.voters - quorum.up);
    expose_metric(text, "datacake_replicas_failure_tolerance",
                  "Number of additional replicas that can fail without making quorum writes unavailable.",
                  quorum.failure_tolerance);
}

static void write_registers(text_t *text, const cake_registers_state_t *state, cake_quorum_t quorum)
{
    unsigned away = 0;
    for (size_t i = 0; i < state->count; i++)
        away += !state->acceptors[i].is_alive;
    write_figures(text, state, register_figures, register_figure_count);
    expose_metric(text, "datacake_registers_ready", "1 if registers are available on this node, otherwise 0.",
                  state->err == 0);
    expose_metric(text, "datacake_acceptors",
                  "Number of voters, the nodes that store registers. 0 until the voters are chosen.",
                  (double)state->count);
    expose_metric(text, "datacake_acceptors_away",
                  "Number of voters that are down, are unreachable or have lost their data.", away);
    expose_metric(text, "datacake_acceptors_failure_tolerance",
                  "Number of additional voters that can fail without making registers unavailable.",
                  quorum.failure_tolerance);
}

/* registers is NULL if the node runs without them. */
static void write_storage(http_t *http, text_t *text, const cake_registers_state_t *registers)
{
    static const char commits[] = "datacake_commit_duration_seconds", used[] = "datacake_storage_memory_bytes",
                      limit[] = "datacake_storage_max_memory_bytes";
    const bool is_in_memory = http->options.data_dir == NULL;
    cake_store_metrics_t store = CAKE_STORE_METRICS_INIT;
    if (cake_store_metrics(http->options.store, &store) != 0)
        return;
    expose_histogram_family(text, commits, "Latency of commits to the storage backend, including fsync.");
    expose_histogram(text, commits, "component=\"store\"", &store.commit_duration);
    if (registers != NULL)
        expose_histogram(text, commits, "component=\"registers\"", &registers->commit_duration);
    expose_family(text, used, "Size of the live data in the in-memory backend, in bytes.");
    if (is_in_memory)
        expose_sample(text, used, "", (double)store.memory_bytes);
    expose_family(text, limit, "Limit of the in-memory backend, in bytes, or 0.");
    if (is_in_memory)
        expose_sample(text, limit, "", (double)store.max_memory_bytes);
}

/* ---- The cluster ------------------------------------------------------------------------------------------------- */

static void write_membership(http_t *http, text_t *text)
{
    static const char members[] = "datacake_members";
    cake_node_stats_t stats = {0};
    if (cake_node_stats(http->options.node, &stats) != 0)
        return;
    expose_family(text, members, "Number of cluster members, by status.");
    expose_sample(text, members, "status=\"alive\"", stats.alive);
    expose_sample(text, members, "status=\"suspect\"", stats.suspect);
    expose_sample(text, members, "status=\"dead\"", stats.dead);
    expose_metric(text, "datacake_isolated",
                  "1 if at least half of this node's gossip probes get no response, otherwise 0.", stats.is_isolated);
    expose_metric(text, "datacake_gossip_sent_bytes_total", "Bytes of gossip sent.", (double)stats.gossip_sent_bytes);
    expose_metric(text, "datacake_gossip_received_bytes_total", "Bytes of gossip received.",
                  (double)stats.gossip_received_bytes);
    expose_metric(text, "datacake_gossip_bad_frames_total", "Gossip frames that this node could not decode.",
                  (double)stats.gossip_bad_frames);
    expose_metric(text, "datacake_rpc_connections", "Open RPC connections from other nodes.",
                  (double)stats.rpc_connections);
    expose_metric(text, "datacake_rpc_calls_total", "RPC calls served.", (double)stats.rpc_calls_started);
    expose_metric(text, "datacake_rpc_calls_failed_total", "RPC calls that failed.", (double)stats.rpc_calls_failed);
}

static void write_peer_sample(text_t *text, const char *name, const cake_peer_info_t *peer, double value)
{
    char labels[LABELS_MAX];
    (void)snprintf(labels, sizeof labels, "peer=\"%u\"", peer->node_id);
    expose_sample(text, name, labels, value);
}

static void write_peers_up(http_t *http, text_t *text, const cake_peer_info_t *peers, size_t count)
{
    static const char name[] = "datacake_peer_up";
    cake_member_t *members = NULL;
    size_t member_count = 0;
    if (cake_node_members(http->options.node, &members, &member_count) != 0)
        return;
    expose_family(text, name, "1 if a peer is alive or suspect, and 0 if it is dead or has left.");
    for (size_t i = 0; i < count; i++) {
        bool is_up = false;
        for (const cake_member_t *member = members; member < members + member_count; member++)
            is_up |=
                member->node_id == peers[i].node_id && (member->status == CAKE_ALIVE || member->status == CAKE_SUSPECT);
        write_peer_sample(text, name, &peers[i], is_up);
    }
    cake_members_free(members);
}

static void write_peers(http_t *http, text_t *text)
{
    static const char lag[] = "datacake_peer_lag_seconds", queued[] = "datacake_peer_queued_writes",
                      offset[] = "datacake_peer_clock_offset_seconds";
    cake_peer_info_t *peers = NULL;
    size_t count = 0;
    if (cake_store_peers(http->options.store, &peers, &count) != 0)
        return;
    write_peers_up(http, text, peers, count);
    expose_family(text, lag, "Age of the oldest write that a peer has not acknowledged.");
    for (size_t i = 0; i < count; i++)
        write_peer_sample(text, lag, &peers[i], (double)peers[i].lag_ms / 1e3);
    expose_family(text, queued, "Writes waiting to be sent to a peer.");
    for (size_t i = 0; i < count; i++)
        write_peer_sample(text, queued, &peers[i], (double)peers[i].queued_writes);
    expose_family(text, offset, "Clock skew: the wall clock of a peer minus that of this node, in seconds.");
    for (size_t i = 0; i < count; i++) {
        int64_t offset_ms;
        uint64_t error_ms;
        if (cake_store_clock_offset(http->options.store, peers[i].node_id, &offset_ms, &error_ms) == 0 &&
            error_ms <= CLOCK_ERROR_MAX_MS)
            write_peer_sample(text, offset, &peers[i], (double)offset_ms / 1e3);
    }
    cake_peers_free(peers);
}

static void write_certificates(http_t *http, text_t *text)
{
    static const char name[] = "datacake_certificate_expiry_timestamp_seconds";
    static const char *const labels[CERTIFICATE_USES] = {"certificate=\"node\"", "certificate=\"ca\"",
                                                         "certificate=\"http\"", "certificate=\"redis\""};
    expose_family(text, name, "Expiry time of a TLS certificate in use, in seconds since the Unix epoch.");
    for (certificate_use_t use = 0; use < CERTIFICATE_USES; use++) {
        const int64_t expiry = http_certificate_expiry(http, use);
        if (expiry != 0)
            expose_sample(text, name, labels[use], (double)expiry);
    }
}

static void write_backups(http_t *http, text_t *text)
{
    static const char interval[] = "datacake_backup_interval_seconds", failures[] = "datacake_backup_failures_total",
                      latest[] = "datacake_backup_last_success_timestamp_seconds";
    const uint64_t interval_s = atomic_load(&http->backups.interval_s);
    expose_family(text, interval, "The value of --backup-every, if --backup-to is set.");
    if (interval_s != 0)
        expose_sample(text, interval, "", (double)interval_s);
    expose_family(text, latest,
                  "Start time of the cluster's latest complete and verified scheduled backup, in seconds "
                  "since the Unix epoch, or 0.");
    if (interval_s != 0)
        expose_sample(text, latest, "", (double)atomic_load(&http->backups.latest_s));
    expose_family(text, failures, "Failed attempts of this node to make, list or delete scheduled backups.");
    if (interval_s != 0)
        expose_sample(text, failures, "", (double)atomic_load(&http->backups.failures));
}

/* ---- HTTP -------------------------------------------------------------------------------------------------------- */

static void write_http(http_t *http, text_t *text)
{
    static const char answers[] = "datacake_http_answers_total";
    expose_family(text, answers, "HTTP responses, by status code.");
    for (unsigned status = 0; status < HTTP_STATUS_MAX; status++) {
        char labels[LABELS_MAX];
        const uint64_t count = atomic_load(&http->answers[status]);
        if (count == 0)
            continue;
        (void)snprintf(labels, sizeof labels, "status=\"%u\"", status);
        expose_sample(text, answers, labels, (double)count);
    }
    const httpd_stats_t stats = httpd_stats(http->httpd);
    pthread_mutex_lock(&http->lock);
    const unsigned watchers = http->watcher_count;
    pthread_mutex_unlock(&http->lock);
    expose_metric(text, "datacake_http_connections", "Open HTTP connections.", (double)stats.connections);
    expose_metric(text, "datacake_http_watchers", "Open HTTP watch and event streams.", watchers);
    expose_metric(text, "datacake_http_connections_cut_total",
                  "HTTP connections closed because they were idle or too slow.", (double)stats.cut);
    expose_metric(text, "datacake_http_received_bytes_total", "Bytes received in HTTP request bodies.",
                  (double)atomic_load(&http->received_bytes));
    expose_metric(text, "datacake_http_sent_bytes_total", "Bytes sent in HTTP response bodies.",
                  (double)atomic_load(&http->sent_bytes));
}

static void write_http_latency(http_t *http, text_t *text)
{
    static const char name[] = "datacake_http_request_duration_seconds";
    static const char *const labels[HTTP_METHOD_COUNT] = {"method=\"GET\"", "method=\"PUT\"", "method=\"POST\"",
                                                          "method=\"DELETE\"", "method=\"PATCH\""};
    expose_histogram_family(text, name, "HTTP request latency in seconds, by method.");
    for (size_t method = 0; method < HTTP_METHOD_COUNT; method++) {
        latency_t *latency = &http->latencies[method];
        uint64_t counts[HTTP_LATENCY_BOUNDS + 1];
        for (size_t i = 0; i <= HTTP_LATENCY_BOUNDS; i++)
            counts[i] = atomic_load(&latency->counts[i]);
        expose_buckets(text, name, labels[method], http_latency_bounds_us, HTTP_LATENCY_BOUNDS, counts,
                       (double)atomic_load(&latency->sum_us) / 1e6);
    }
}

/* ---- The machine and the process --------------------------------------------------------------------------------- */

static double component_size(const char *data_dir, const char *folder)
{
    char path[CAKE__DATADIR_PATH_MAX + 16];
    (void)snprintf(path, sizeof path, "%s/%s", data_dir, folder);
    return (double)directory_size(path);
}

static void write_disk(text_t *text, const char *data_dir, const resources_t *resources)
{
    static const char size[] = "datacake_disk_size_bytes", available[] = "datacake_disk_available_bytes",
                      data[] = "datacake_data_size_bytes";
    expose_family(text, size, "Size of the file system that holds the data directory, in bytes.");
    if (resources->has_disk)
        expose_sample(text, size, "", (double)resources->disk_bytes);
    expose_family(text, available, "Free disk space in the file system that holds the data directory, in bytes.");
    if (resources->has_disk)
        expose_sample(text, available, "", (double)resources->disk_available_bytes);
    expose_family(text, data, "Disk space that the files of a component occupy, in bytes.");
    if (data_dir == NULL)
        return;
    expose_sample(text, data, "component=\"store\"", component_size(data_dir, "store"));
    expose_sample(text, data, "component=\"registers\"", component_size(data_dir, "registers"));
    expose_sample(text, data, "component=\"groups\"",
                  component_size(data_dir, CAKE__DATADIR_WAL) + component_size(data_dir, CAKE__DATADIR_SNAPSHOTS));
}

/* The names that start with process_ are the same in all Prometheus exporters. */
static void write_process(http_t *http, text_t *text, const resources_t *resources)
{
    static const char loop_cpu[] = "datacake_event_loop_cpu_seconds_total";
    cake_env_t *env = cake_node_env(http->options.node);
    struct rusage usage = {0};
    (void)getrusage(RUSAGE_SELF, &usage);
    expose_metric(text, "datacake_memory_limit_bytes",
                  "Memory limit of the process: the least of --max-process-memory-mib, the cgroup limit and the RAM.",
                  (double)resources->memory_limit_bytes);
    expose_family(text, loop_cpu,
                  "CPU time of the event loop thread, in seconds. A rate near 1 limits the throughput.");
    if (env->ops->version >= 10 && env->ops->loop_cpu_ns != NULL)
        expose_sample(text, loop_cpu, "", (double)env->ops->loop_cpu_ns(env) / 1e9);
    expose_metric(text, "process_cpu_seconds_total", "User and system CPU time of the process, in seconds.",
                  (double)(usage.ru_utime.tv_sec + usage.ru_stime.tv_sec) +
                      (double)(usage.ru_utime.tv_usec + usage.ru_stime.tv_usec) / 1e6);
    expose_metric(text, "process_resident_memory_bytes", "Resident memory of the process, in bytes.",
                  (double)resources->resident_bytes);
    expose_metric(text, "process_open_fds", "Number of open file descriptors.", (double)resources->open_files);
    expose_metric(text, "process_max_fds", "Maximum number of open file descriptors.", (double)resources->max_files);
    expose_metric(text, "process_start_time_seconds", "Start time of the process, in seconds since the Unix epoch.",
                  (double)http->started_wall_ms / 1e3);
}

httpd_next_t info_metrics(request_t *request)
{
    http_t *http = request->http;
    text_t text = TEXT_INIT(0);
    cake_registers_state_t registers = CAKE_REGISTERS_STATE_INIT;
    const bool has_registers = cake_registers_state(http->options.registers, &registers) == 0;
    resources_t resources;
    resources_read(&http->options, &resources);
    write_info(http, &text);
    cake_health_t health;
    health_write_metrics(http, &text, &health);
    write_store(http, &text, health.store);
    if (has_registers)
        write_registers(&text, &registers, health.registers);
    write_storage(http, &text, has_registers ? &registers : NULL);
    write_disk(&text, http->options.data_dir, &resources);
    group_metrics_write(http, &text);
    write_membership(http, &text);
    write_peers(http, &text);
    write_certificates(http, &text);
    write_backups(http, &text);
    write_http(http, &text);
    write_http_latency(http, &text);
    redis_metrics_write(http->options.redis, &text);
    write_process(http, &text, &resources);
    return request_text(request, 200, "text/plain; version=0.0.4", &text);
}
