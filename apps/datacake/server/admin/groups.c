/* admin/groups.c lists and operates the Raft groups of the cluster. Each request waits for other nodes on a thread of
 * its own. */
#include "server/admin/groups.h"
#include "server/http/group_metrics.h"

#include <inttypes.h>
#include <stdlib.h>

#define GROUP_JOBS_MAX 8u /* This limit bounds the threads and the memory of concurrent requests. */

typedef struct {
    uint16_t node_id;
    uint64_t side; /* This is the ID of the group if the name is split, and otherwise 0. */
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
        for (size_t i = 0; i < group_metric_count; i++)
            add_number(json, group_metrics[i].field, group_metric_value(&group_metrics[i], stats));
        add_number(json, "draining", report->is_draining);
    }
    text_add(json, "}");
}

static void write_replica(text_t *json, const replica_row_t *row)
{
    begin_element(json);
    text_printf(json, "\"id\":%u", row->node_id);
    add_number(json, "incarnation", row->state.incarnation);
    add_number(json, "term", row->state.term);
    add_number(json, "last_term", row->state.last_term);
    add_number(json, "last_index", row->state.last_index);
    add_number(json, "commit_index", row->state.commit_index);
    add_number(json, "applied_index", row->state.applied_index);
    add_number(json, "snapshot_index", row->state.snapshot_index);
    if (row->state.id != 0)
        add_number(json, "stored_bytes", row->state.stored_bytes);
    if (row->state.version != 0)
        add_number(json, "version", row->state.version);
    if (row->state.err != 0) {
        add_string(json, "error", cake_err_name(row->state.err));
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
    if (row->state.incarnation != other->state.incarnation)
        return row->state.incarnation > other->state.incarnation;
    if (row->state.term != other->state.term)
        return row->state.term > other->state.term;
    return is_leader(row) != is_leader(other) ? is_leader(row) : row->state.last_index > other->state.last_index;
}

/* rows are the replicas of one group. The best informed replica supplies the leader, the term and the members. */
static void write_group(group_listing_t *listing, const replica_row_t *rows, size_t count, bool is_split)
{
    text_t *json = &listing->json;
    const replica_row_t *best = rows;
    uint64_t id = 0;
    size_t problems = is_split, settling = 0;
    for (size_t i = 0; i < count; i++) {
        best = is_better_informed(&rows[i], best) ? &rows[i] : best;
        problems += rows[i].state.err != 0;
        settling += rows[i].state.is_settling && !is_split;
        id = rows[i].state.id != 0 && rows[i].state.incarnation == best->state.incarnation ? rows[i].state.id : id;
    }
    const cake_group_state_t *state = &best->state;
    for (size_t i = 0; i < state->member_count; i++)
        problems += !state->members[i].is_reachable;
    const bool is_healthy = problems == 0 && !state->lacks_voters && is_leader(best) && count >= state->member_count;
    if ((is_healthy || settling == count) && listing->is_unhealthy_only)
        return;
    begin_element(json);
    text_add(json, "\"name\":");
    text_json_bytes(json, cake_slice_str(state->name));
    add_string(json, "kind", state->kind);
    if (id != 0)
        text_printf(json, ",\"id\":\"%016" PRIx64 "\"", id);
    text_printf(json, ",\"split\":%s,\"lost\":%s", boolean_text(is_split), boolean_text(state->is_lost));
    add_number(json, "leader", state->leader);
    add_number(json, "term", state->term);
    text_printf(json, ",\"healthy\":%s,\"lacks_voters\":%s,\"members\":[", boolean_text(is_healthy),
                boolean_text(state->lacks_voters));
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
    for (size_t i = 0; i < count; i++) {
        if (!rows[i].state.is_lost)
            write_replica(json, &rows[i]);
    }
    text_add(json, "]}");
}

static void copy_replica(text_t *rows, uint16_t node_id, const cake_group_state_t *state)
{
    const size_t name_size = strlen(state->name) + 1, kind_size = strlen(state->kind) + 1;
    const size_t why_size = strlen(state->why) + 1;
    if (!text_reserve(rows, sizeof(replica_row_t)))
        return;
    replica_row_t *row = (void *)(rows->data + rows->len);
    *row = (replica_row_t){node_id, 0, *state, malloc(name_size + kind_size + why_size)};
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
    if (order == 0 && a->side != b->side)
        return a->side < b->side ? -1 : 1;
    return order != 0 ? order : a->node_id - b->node_id;
}

/* rows are the replicas with one name. The sides of a split are listed as separate groups. */
static void write_name(group_listing_t *listing, replica_row_t *rows, size_t count)
{
    bool is_split = false;
    for (size_t i = 0; i < count; i++)
        is_split |= rows[i].state.is_split;
    for (size_t i = 0; i < count && is_split; i++)
        rows[i].side = rows[i].state.id;
    qsort(rows, count, sizeof *rows, compare_rows);
    for (size_t first = 0, end = 1; end <= count; end++) {
        if (end == count || rows[end].side != rows[first].side) {
            write_group(listing, &rows[first], end - first, is_split);
            first = end;
        }
    }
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
            write_name(listing, &rows[first], end - first);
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

/* ---- Operations -------------------------------------------------------------------------------------------------- */

/* This struct belongs to a request for one of the routes below /groups/. */
typedef struct {
    json_t *body; /* This object owns the strings of operation, and becomes the response. */
    cake_groups_operation_t operation;
    cake_groups_outcome_t outcome;
} group_operation_t;

/* Reads the fields that the action requires. Returns NULL, or an example of a valid body if the body is invalid. */
static const char *read_operation(json_t *body, cake_groups_operation_t *operation)
{
    const char *example = "{\"group\":\"accounts\"}";
    json_int_t node_id = 0;
    int is_draining = 1, err;
    if (operation->action == CAKE_GROUPS_TRANSFER) {
        example = "{\"group\":\"accounts\",\"leader\":2}, with a node ID from 0 to 65535";
        err = json_unpack(body, "{s:s,s:I!}", "group", &operation->group, "leader", &node_id);
    } else if (operation->action == CAKE_GROUPS_DRAIN) {
        example = "{\"node\":2,\"draining\":true}, with a node ID from 1 to 65535";
        err = json_unpack(body, "{s:I,s:b!}", "node", &node_id, "draining", &is_draining);
    } else if (operation->action == CAKE_GROUPS_BACKUP) {
        example = "{\"node\":2,\"directory\":\"/backups/monday\"}, with a node ID from 1 to 65535";
        err = json_unpack(body, "{s:I,s:s!}", "node", &node_id, "directory", &operation->dir);
    } else if (operation->action == CAKE_GROUPS_KEEP) {
        const char *id = "";
        example =
            "{\"group\":\"accounts\",\"id\":\"5f3a9c0e12d47b61\"}, with the 16 hexadecimal digits of a group's ID";
        err = json_unpack(body, "{s:s,s:s!}", "group", &operation->group, "id", &id);
        operation->group_id = parse_group_id(id);
        err |= operation->group_id == 0;
    } else {
        err = json_unpack(body, "{s:s!}", "group", &operation->group);
    }
    if (!is_draining)
        operation->action = CAKE_GROUPS_UNDRAIN;
    operation->node_id = (uint16_t)node_id;
    return err == 0 && node_id >= 0 && node_id <= UINT16_MAX ? NULL : example;
}

/* A backup can take hours, and must not delay a stop of the server. */
static bool is_server_stopping(void *http)
{
    return atomic_load(&((http_t *)http)->is_stopping);
}

static void *run_operation(void *arg)
{
    request_t *request = arg;
    group_operation_t *job = request->own;
    finish_group_job(request, cake_groups_operate(request->http->options.node, &job->operation, &job->outcome));
    return NULL;
}

static httpd_next_t start_operation(request_t *request, cake_groups_action_t action)
{
    group_operation_t *job = request->own = malloc(sizeof *job);
    const text_t *text = &request->body;
    if (job == NULL)
        return request_error(request, CAKE_ENOMEM, NULL);
    *job = (group_operation_t){
        .body = json_loadb(text->len == 0 ? "" : text->data, text->len, JSON_REJECT_DUPLICATES, NULL),
        .operation = {.size = sizeof job->operation,
                      .action = action,
                      .is_canceled = is_server_stopping,
                      .arg = request->http},
        .outcome = CAKE_GROUPS_OUTCOME_INIT};
    const char *example = read_operation(job->body, &job->operation);
    if (example == NULL)
        return start_group_job(request, run_operation);
    request_refuse(request, 400, "invalid_argument", "the body must look like %s", example);
    return request_error(request, 0, NULL);
}

static httpd_next_t serve_operation(request_t *request, cake_groups_action_t action)
{
    if (!request->is_started)
        return start_operation(request, action);
    group_operation_t *job = request->own;
    const cake_groups_outcome_t *outcome = &job->outcome;
    /* These errors mean that the chosen node is unsuitable, so a client should not retry as after a 503. */
    const bool is_unsuitable = request->answer.err == CAKE_EUNAVAILABLE || request->answer.err == CAKE_EVERSION;
    const int err = is_unsuitable ? CAKE_ECONFLICT : request->answer.err;
    if (err != 0)
        return request_error(request, err, outcome->message[0] != 0 ? outcome->message : NULL);
    if (action == CAKE_GROUPS_RESCUE)
        return request_json(request, 200,
                            json_pack("{s:s,s:i,s:I}", "group", job->operation.group, "node", outcome->node_id,
                                      "last_index", (json_int_t)outcome->last_index),
                            0);
    return request_json(request, 200, json_incref(job->body), 0);
}

httpd_next_t groups_transfer(request_t *request)
{
    return serve_operation(request, CAKE_GROUPS_TRANSFER);
}

httpd_next_t groups_drain(request_t *request)
{
    return serve_operation(request, CAKE_GROUPS_DRAIN);
}

httpd_next_t groups_backup(request_t *request)
{
    return serve_operation(request, CAKE_GROUPS_BACKUP);
}

httpd_next_t groups_rescue(request_t *request)
{
    return serve_operation(request, CAKE_GROUPS_RESCUE);
}

httpd_next_t groups_delete(request_t *request)
{
    return serve_operation(request, CAKE_GROUPS_DELETE);
}

httpd_next_t groups_keep(request_t *request)
{
    return serve_operation(request, CAKE_GROUPS_KEEP);
}

httpd_next_t groups_snapshot(request_t *request)
{
    return serve_operation(request, CAKE_GROUPS_SNAPSHOT);
}

void groups_end_operation(request_t *request)
{
    group_operation_t *job = request->own;
    if (job != NULL)
        json_decref(job->body);
    free(job);
}
