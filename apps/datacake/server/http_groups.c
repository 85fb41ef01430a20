/* http_groups.c lists the Raft groups of the cluster and transfers their leadership. The server hosts no replicas, so
 * each request waits for other nodes on a thread of its own. */
#include "server/http_request.h"

#include <inttypes.h>
#include <stdlib.h>

#include <datacake/group.h>

#define GROUP_JOBS_MAX 8u /* This limit bounds the threads and the memory of concurrent requests. */

typedef struct {
    uint16_t node_id;
    cake_group_state_t state;
    char *strings; /* This allocation holds the strings of state. */
} replica_row_t;

typedef struct {
    text_t prefix;
    bool is_unhealthy_only;
    text_t rows; /* These bytes are an array of replica_row_t. */
    text_t json;
} group_listing_t;

static httpd_next_t start_group_job(request_t *request, void *(*run)(void *request))
{
    http_t *http = request->http;
    if (atomic_fetch_add(&http->group_jobs, 1) >= GROUP_JOBS_MAX) {
        atomic_fetch_sub(&http->group_jobs, 1);
        return request_error(request, CAKE_EBUSY, "too many requests for groups are running; try again later");
    }
    if (!job_start(request, run))
        atomic_fetch_sub(&http->group_jobs, 1);
    return HTTPD_GO_ON;
}

static void finish_group_job(request_t *request, int err)
{
    request->answer.err = err;
    atomic_fetch_sub(&request->http->group_jobs, 1);
    http_leave(request->http);
    request_resume(request);
}

/* ---- Writing JSON ------------------------------------------------------------------------------------------------ */

static const char *boolean_text(bool value)
{
    return value ? "true" : "false";
}

static void begin_element(text_t *json)
{
    text_add(json, json->len > 0 && json->data[json->len - 1] == '[' ? "{" : ",{");
}

static void add_number(text_t *json, const char *name, uint64_t value)
{
    text_printf(json, ",\"%s\":%" PRIu64, name, value);
}

static void add_string(text_t *json, const char *name, const char *value)
{
    text_printf(json, ",\"%s\":", name);
    text_json_bytes(json, cake_slice_str(value));
}

static void write_node(text_t *json, const cake_groups_report_t *report)
{
    const cake_groups_stats_t *stats = report->stats;
    begin_element(json);
    text_printf(json, "\"id\":%u", report->node_id);
    if (stats == NULL) {
        add_string(json, "error", cake_strerror(report->err));
    } else {
        add_number(json, "replicas", stats->replicas);
        add_number(json, "leaders", stats->leaders);
        add_number(json, "leaderless", stats->leaderless);
        add_number(json, "unhealthy", stats->unhealthy);
        add_number(json, "wal_bytes", stats->wal_bytes);
        add_number(json, "wal_writes", stats->wal_writes);
        add_number(json, "wal_failures", stats->wal_failures);
        add_number(json, "messages_sent", stats->messages_sent);
        add_number(json, "elections_won", stats->elections_won);
        add_number(json, "snapshots_taken", stats->snapshots_taken);
        add_number(json, "snapshots_received", stats->snapshots_received);
    }
    text_add(json, "}");
}

static void write_replica(text_t *json, const replica_row_t *row)
{
    begin_element(json);
    text_printf(json, "\"id\":%u", row->node_id);
    add_number(json, "term", row->state.term);
    add_number(json, "last_term", row->state.last_term);
    add_number(json, "last_index", row->state.last_index);
    add_number(json, "commit_index", row->state.commit_index);
    add_number(json, "applied_index", row->state.applied_index);
    add_number(json, "snapshot_index", row->state.snapshot_index);
    if (row->state.err != 0) {
        add_string(json, "error", cake_strerror(row->state.err));
        add_string(json, "why", row->state.why);
    }
    text_add(json, "}");
}

/* ---- Merging the reports ----------------------------------------------------------------------------------------- */

static bool is_leader(const replica_row_t *row)
{
    return row->state.leader == row->node_id;
}

static bool is_better_informed(const replica_row_t *row, const replica_row_t *other)
{
    if (row->state.term != other->state.term)
        return row->state.term > other->state.term;
    return is_leader(row) != is_leader(other) ? is_leader(row) : row->state.last_index > other->state.last_index;
}

/* rows are the replicas of one group. The best informed replica supplies the leader, the term and the members. */
static void write_group(group_listing_t *listing, const replica_row_t *rows, size_t count)
{
    text_t *json = &listing->json;
    const replica_row_t *best = rows;
    size_t problems = 0;
    for (size_t i = 0; i < count; i++) {
        best = is_better_informed(&rows[i], best) ? &rows[i] : best;
        problems += rows[i].state.err != 0;
    }
    const cake_group_state_t *state = &best->state;
    for (size_t i = 0; i < state->member_count; i++)
        problems += !state->members[i].is_reachable;
    const bool is_healthy = problems == 0 && is_leader(best) && count >= state->member_count;
    if (is_healthy && listing->is_unhealthy_only)
        return;
    begin_element(json);
    text_add(json, "\"name\":");
    text_json_bytes(json, cake_slice_str(state->name));
    add_string(json, "kind", state->kind);
    add_number(json, "leader", state->leader);
    add_number(json, "term", state->term);
    text_printf(json, ",\"healthy\":%s,\"members\":[", boolean_text(is_healthy));
    for (size_t i = 0; i < state->member_count; i++) {
        const cake_group_member_t *member = &state->members[i];
        begin_element(json);
        text_printf(json, "\"id\":%u,\"voter\":%s,\"reachable\":%s", member->node_id, boolean_text(member->is_voter),
                    boolean_text(member->is_reachable));
        if (is_leader(best))
            add_number(json, "lag", member->lag);
        text_add(json, "}");
    }
    text_add(json, "],\"replicas\":[");
    for (size_t i = 0; i < count; i++)
        write_replica(json, &rows[i]);
    text_add(json, "]}");
}

static void copy_replica(text_t *rows, uint16_t node_id, const cake_group_state_t *state)
{
    const size_t name_size = strlen(state->name) + 1, kind_size = strlen(state->kind) + 1;
    const size_t why_size = strlen(state->why) + 1;
    if (!text_reserve(rows, sizeof(replica_row_t)))
        return;
    replica_row_t *row = (void *)(rows->data + rows->len);
    *row = (replica_row_t){node_id, *state, malloc(name_size + kind_size + why_size)};
    if (row->strings == NULL) {
        rows->failed = true;
        return;
    }
    row->state.name = memcpy(row->strings, state->name, name_size);
    row->state.kind = memcpy(row->strings + name_size, state->kind, kind_size);
    row->state.why = memcpy(row->strings + name_size + kind_size, state->why, why_size);
    rows->len += sizeof *row;
}

static void on_report(const cake_groups_report_t *report, void *arg)
{
    group_listing_t *listing = arg;
    if (report->replica != NULL)
        copy_replica(&listing->rows, report->node_id, report->replica);
    else
        write_node(&listing->json, report);
}

static int compare_rows(const void *left, const void *right)
{
    const replica_row_t *a = left, *b = right;
    const int order = strcmp(a->state.name, b->state.name);
    return order != 0 ? order : a->node_id - b->node_id;
}

static void *run_listing(void *arg)
{
    request_t *request = arg;
    group_listing_t *listing = request->own;
    text_add(&listing->json, "{\"nodes\":[");
    int err = cake_groups_inspect(request->http->options.node, listing->prefix.data, on_report, listing);
    replica_row_t *rows = (void *)listing->rows.data;
    const size_t count = listing->rows.len / sizeof *rows;
    if (count > 0)
        qsort(rows, count, sizeof *rows, compare_rows);
    text_add(&listing->json, "],\"groups\":[");
    for (size_t first = 0, end = 1; end <= count; end++) {
        if (end == count || strcmp(rows[end].state.name, rows[first].state.name) != 0) {
            write_group(listing, &rows[first], end - first);
            first = end;
        }
    }
    text_add(&listing->json, "]}\n");
    if (listing->rows.failed || listing->json.failed)
        err = CAKE_ENOMEM;
    for (size_t i = 0; i < count; i++)
        free(rows[i].strings);
    text_free(&listing->rows);
    finish_group_job(request, err);
    return NULL;
}

void groups_begin_list(request_t *request)
{
    group_listing_t *listing = request->own = calloc(1, sizeof *listing);
    if (listing == NULL || request_query_bytes(request, "prefix", &listing->prefix) == CAKE_ENOMEM) {
        request_refuse(request, 503, "out_of_memory", "out of memory; try again");
        return;
    }
    const text_t *prefix = &listing->prefix;
    if (prefix->len > CAKE_GROUP_NAME_MAX || (prefix->len > 0 && !is_utf8_name(prefix->data, prefix->len)))
        request_refuse(request, 400, "invalid_argument",
                       "prefix must be at most %u bytes of UTF-8 without control characters", CAKE_GROUP_NAME_MAX);
    listing->is_unhealthy_only = request_query_flag(request, "unhealthy");
}

httpd_next_t groups_list(request_t *request)
{
    group_listing_t *listing = request->own;
    if (!request->is_started)
        return start_group_job(request, run_listing);
    if (request->answer.err != 0)
        return request_error(request, request->answer.err, NULL);
    text_t json = listing->json;
    listing->json = TEXT_INIT(0); /* The response owns the text from here on. */
    return request_text(request, 200, "application/json", &json);
}

void groups_end_list(request_t *request)
{
    group_listing_t *listing = request->own;
    if (listing == NULL)
        return;
    text_free(&listing->prefix);
    text_free(&listing->json);
    free(listing);
}

/* ---- Transferring leadership ------------------------------------------------------------------------------------- */

/* Stores the name of the group in request->key, and the node ID in request->number. */
static bool read_transfer(request_t *request)
{
    const text_t *body = &request->body;
    json_t *root = json_loadb(body->len == 0 ? "" : body->data, body->len, JSON_REJECT_DUPLICATES, NULL);
    const char *name = "";
    json_int_t leader = 0;
    const bool is_valid = json_unpack(root, "{s:s,s:I!}", "group", &name, "leader", &leader) == 0 && leader >= 0 &&
                          leader <= UINT16_MAX && strlen(name) <= CAKE_GROUP_NAME_MAX;
    if (is_valid)
        memcpy(request->key, name, strlen(name) + 1);
    request->number = leader;
    json_decref(root);
    return is_valid;
}

static void *run_transfer(void *arg)
{
    request_t *request = arg;
    const char *name = (const char *)request->key;
    finish_group_job(request,
                     cake_groups_request_transfer(request->http->options.node, name, (uint16_t)request->number));
    return NULL;
}

httpd_next_t groups_transfer(request_t *request)
{
    if (!request->is_started && read_transfer(request))
        return start_group_job(request, run_transfer);
    const char *name = (const char *)request->key;
    const int err = request->is_started ? request->answer.err : CAKE_EINVAL, leader = (int)request->number;
    if (err == 0)
        return request_json(request, 200, json_pack("{s:s,s:i}", "group", name, "leader", leader), 0);
    if (err == CAKE_EINVAL)
        request_refuse(request, 400, "invalid_argument",
                       "the body must look like {\"group\":\"accounts\",\"leader\":2}, with a name of 1 to %u bytes "
                       "and a node ID from 0 to 65535",
                       CAKE_GROUP_NAME_MAX);
    else if (err == CAKE_ENOTFOUND)
        request_refuse(request, 404, "not_found", "no live node has a replica of the group \"%s\"", name);
    else if (err == CAKE_EUNAVAILABLE)
        request_refuse(request, 409, "conflict", "node %d is not a healthy voter of the group \"%s\"", leader, name);
    else
        request_refuse(request, 503, request_error_code(err),
                       "the transfer was not confirmed (%s), but may still take effect; check with datacake groups",
                       cake_strerror(err));
    return request_error(request, 0, NULL);
}
