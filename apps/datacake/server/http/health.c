/* http/health.c implements http/health.h. */
#include "server/http/health.h"

#include "cluster/health/for_server.h"
#include "diagnosis/findings.h"
#include "server/metrics/exposition.h"
#include "store/for_server.h"

#include <stdio.h>
#include <stdlib.h>

#define ASKING_MS 1500u /* The other voters have this long to confirm that they are up. */
/* The route is public and calls other nodes, so only this many requests may ask the voters concurrently. */
#define ASKING_MAX 4u

static const cake_signal_state_t stopping = {CAKE_ECLOSED, "this node is stopping"};

static void note_readiness(http_t *http, const cake_signal_state_t *readiness)
{
    if (readiness->err == 0 && !atomic_exchange(&http->was_ready, true) && http->options.on_ready != NULL)
        http->options.on_ready(http->options.arg);
}

void health_read(http_t *http, cake_health_t *health, cake_finding_fn fn, void *arg)
{
    *health = (cake_health_t)CAKE_HEALTH_INIT;
    if (http_enter(http)) {
        (void)cake_cluster_health(http->options.node, health, fn, arg); /* An error denies all signals. */
        note_readiness(http, &health->signals[CAKE_SIGNAL_READY]);
        http_leave(http);
        return;
    }
    for (size_t i = 0; i < CAKE_SIGNAL_COUNT; i++)
        health->signals[i] = stopping;
}

cake_signal_state_t health_read_readiness(http_t *http)
{
    if (!http_enter(http))
        return stopping;
    const cake_signal_state_t readiness = cake__cluster_readiness(http->options.node);
    note_readiness(http, &readiness);
    http_leave(http);
    return readiness;
}

/* ---- Signals ----------------------------------------------------------------------------------------------------- */

/* The status 409 means that waiting cannot help. The reason can be longer than a message of request_error. A
 * reason without an error is an obstacle. */
static httpd_next_t respond(request_t *request, cake_signal_t signal, const cake_signal_state_t *state)
{
    static const char *const names[CAKE_SIGNAL_COUNT] = {
        [CAKE_SIGNAL_READY] = "ready", [CAKE_SIGNAL_SERVING] = "serving", [CAKE_SIGNAL_SAFE_TO_STOP] = "safe-to-stop"};
    const char *obstacle = signal != CAKE_SIGNAL_SAFE_TO_STOP && state->why[0] != 0 ? state->why : NULL;
    if (state->err == 0)
        return request_json(request, 200, json_pack("{s:s,s:s*}", "status", names[signal], "obstacle", obstacle), 0);
    text_t body = TEXT_INIT(0);
    text_printf(&body, "{\"error\":{\"code\":\"%s\",\"message\":", request_error_code(state->err));
    text_json_bytes(&body, cake_slice_str(state->why));
    text_add(&body, "}}\n");
    const bool is_final = signal == CAKE_SIGNAL_SAFE_TO_STOP && state->err == CAKE_ECONFLICT;
    return request_text(request, is_final ? 409 : 503, "application/json", &body);
}

static void note_reason(const char *message, void *arg)
{
    const request_t *request = arg;
    cake_signal_state_t *state = request->own;
    snprintf(state->why, sizeof state->why, "%s", message);
}

static void on_voters_asked(int err, const cake_cluster_outcome_t *outcome, void *arg)
{
    request_t *request = arg;
    http_t *http = request->http;
    cake_signal_state_t *state = request->own;
    state->err = err == CAKE_ETIMEDOUT ? CAKE_ENOTENOUGHNODES : err;
    if (err != CAKE_ETIMEDOUT)
        note_reason(outcome->message, request);
    atomic_fetch_sub(&http->asking_count, 1);
    http_leave(http);
    request_resume(request);
}

static httpd_next_t start_asking(request_t *request)
{
    static const cake_signal_state_t busy = {CAKE_EBUSY, "too many requests are asking the voters; try again"};
    http_t *http = request->http;
    const bool has_room = atomic_fetch_add(&http->asking_count, 1) < ASKING_MAX;
    cake_signal_state_t *state = request->own = has_room ? malloc(sizeof *state) : NULL;
    if (state == NULL) {
        atomic_fetch_sub(&http->asking_count, 1);
        return respond(request, CAKE_SIGNAL_SAFE_TO_STOP, &busy);
    }
    *state = busy;
    const cake_cluster_operation_t operation = {.size = sizeof operation,
                                                .action = CAKE_CLUSTER_WAIT,
                                                .signal = CAKE_SIGNAL_SAFE_TO_STOP,
                                                .timeout_ms = ASKING_MS,
                                                .on_progress = note_reason,
                                                .arg = request};
    request_suspend(request);
    atomic_fetch_add(&http->inside, 1);
    const int err = cake_cluster_operate_async(http->options.node, &operation, on_voters_asked, request);
    if (err != 0) {
        cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
        snprintf(outcome.message, sizeof outcome.message, "%s", cake_strerror(err));
        on_voters_asked(err, &outcome, request);
    }
    return HTTPD_GO_ON;
}

static bool has_bare_query(request_t *request, const char *name)
{
    const char *value = request_query(request, name);
    return value != NULL && (value[0] == 0 || request_query_flag(request, name));
}

/* An *obstacle* makes datacake wait continue, but does not take the node out of a load balancer. */
static void note_obstacle(const cake_finding_t *finding, void *arg)
{
    cake_signal_state_t *state = arg;
    if (strcmp(finding->code, "conversion_unfinished") == 0)
        snprintf(state->why, sizeof state->why, "%s %s", finding->cause, finding->remedy);
}

httpd_next_t health_get_signal(request_t *request)
{
    if (request->own != NULL)
        return respond(request, CAKE_SIGNAL_SAFE_TO_STOP, request->own);
    const bool asks_serving = has_bare_query(request, "serving"), asks_safety = has_bare_query(request, "safe-to-stop");
    if (asks_serving && asks_safety)
        request_refuse(request, 400, "invalid_argument", "ask for either serving or safe-to-stop, not for both");
    if (request->refusal != 0)
        return request_error(request, CAKE_EINVAL, NULL);
    const cake_signal_t signal = asks_serving  ? CAKE_SIGNAL_SERVING
                                 : asks_safety ? CAKE_SIGNAL_SAFE_TO_STOP
                                               : CAKE_SIGNAL_READY;
    cake_health_t health;
    cake_signal_state_t granted = {0};
    health_read(request->http, &health, note_obstacle, &granted);
    if (asks_safety && health.signals[signal].err == CAKE_EUNCERTAIN)
        return start_asking(request);
    return respond(request, signal, health.signals[signal].err != 0 ? &health.signals[signal] : &granted);
}

void health_end_signal(request_t *request)
{
    free(request->own);
}

/* ---- Metrics ----------------------------------------------------------------------------------------------------- */

/* The keys of counts are the labels of the samples. Groups share a sample, so the number of samples is bounded. */
static void count_finding(const cake_finding_t *finding, void *counts)
{
    char labels[128];
    snprintf(labels, sizeof labels, "check=\"%s\",severity=\"%s\"", finding->code, severity_name(finding->severity));
    json_object_set_new(counts, labels, json_integer(json_integer_value(json_object_get(counts, labels)) + 1));
}

static void write_shard_metrics(text_t *text, const cake_health_t *health)
{
    static const char name[] = "datacake_store_shards";
    expose_family(text, name, "Number of shards of all sharded keyspaces, by their state as this node sees it.");
    expose_sample(text, name, "state=\"healthy\"",
                  health->shards - health->under_replicated_shards - health->unavailable_shards);
    expose_sample(text, name, "state=\"under_replicated\"", health->under_replicated_shards);
    expose_sample(text, name, "state=\"unavailable\"", health->unavailable_shards);
    expose_metric(text, "datacake_store_shards_moving", "Number of shards of sharded keyspaces that are moving.",
                  health->moving_shards);
    expose_metric(text, "datacake_store_shards_local",
                  "Number of shards of sharded keyspaces of which this node is a replica.", health->local_shards);
}

static void write_service_metrics(text_t *text, cake_store_t *store)
{
    static const char name[] = "datacake_service_states";
    cake__service_counts_t counts;
    if (cake__store_service_counts(store, &counts) != 0)
        return;
    expose_family(text, name, "Number of states of shard services on this node, by their condition.");
    expose_sample(text, name, "state=\"current\"", (double)counts.current);
    expose_sample(text, name, "state=\"building\"", (double)counts.building);
    expose_sample(text, name, "state=\"failed\"", (double)counts.failed);
    expose_sample(text, name, "state=\"stuck\"", (double)counts.stuck);
    const struct {
        const char *name, *help;
        uint64_t value;
    } events[] = {
        {"datacake_service_changes_total", "Number of changes that shard services have applied.", counts.changes},
        {"datacake_service_rebuilds_total", "Number of states that were dropped and built again.", counts.rebuilds},
        {"datacake_service_answers_total", "Number of requests that this node's states have answered.", counts.answers},
        {"datacake_service_refusals_total", "Number of requests that this node has refused.", counts.refusals},
        {"datacake_service_calls_total", "Number of calls of shard services that this node has made.", counts.calls},
        {"datacake_service_incomplete_calls_total", "Number of this node's calls that lacked a shard.",
         counts.incomplete_calls},
        {"datacake_service_hedges_total", "Number of slow requests that this node has sent to a second replica.",
         counts.hedges}};
    for (size_t i = 0; i < sizeof events / sizeof *events; i++)
        expose_metric(text, events[i].name, events[i].help, (double)events[i].value);
}

void health_write_metrics(http_t *http, text_t *text, cake_health_t *health)
{
    static const char findings[] = "datacake_findings";
    json_t *counts = json_object();
    health_read(http, health, count_finding, counts);
    expose_metric(text, "datacake_ready",
                  "1 if this node is serving, accepts quorum writes and has caught up since its start, otherwise 0.",
                  health->signals[CAKE_SIGNAL_READY].err == 0);
    expose_metric(text, "datacake_serving",
                  "1 if this node can read its store and its Redis databases, and receives their notifications, "
                  "otherwise 0.",
                  health->signals[CAKE_SIGNAL_SERVING].err == 0);
    write_shard_metrics(text, health);
    write_service_metrics(text, http->options.store);
    expose_family(text, findings, "Number of problems that this node reports, by check and severity.");
    const char *labels;
    const json_t *count;
    json_object_foreach(counts, labels, count)
    {
        expose_sample(text, findings, labels, (double)json_integer_value(count));
    }
    json_decref(counts);
}
