/* http/transaction.c runs a transaction on a consistent database:
 *
 *   {"if": [{"key": K, "version": "7"}, {"key": K, "exists": false}, {"key": K, "value": V}],
 *    "then": [{"get": K}, {"put": K, "value": V, "ttl": SECONDS}, {"delete": K}]}
 *
 * Unknown members are errors, because a misspelled condition must not turn into an unconditional write. */
#include "server/http/consistent.h"

#include "command.h"
#include "common/json_view.h"

#include <stdlib.h>
#include <string.h>

typedef struct transaction_input {
    request_t *request;
    cake_consistent_condition_t *conditions;
    cake_consistent_operation_t *operations;
    text_t decoded; /* This buffer holds the strings with escapes or in base64. It is reserved once, and never moves. */
} transaction_input_t;

static bool read_bytes(transaction_input_t *input, const json_view_members_t *step, const char *name, cake_slice_t *out)
{
    const int err = json_view_bytes(json_view_get(step, name), &input->decoded, out);
    if (err == CAKE_ENOMEM)
        request_refuse(input->request, 503, "out_of_memory", "out of memory; try again");
    return err == 0;
}

static bool read_version(json_view_t value, uint64_t *out)
{
    char text[JSON_VIEW_SHORT_MAX];
    int64_t number = 0;
    if (!json_view_is(value, JSON_INTEGER))
        return json_view_short_string(value, text).data != NULL && parse_number(text, 0, UINT64_MAX, out) == 0;
    const bool is_valid = read_integer(value.data, value.len, &number) && number >= 0;
    *out = (uint64_t)number;
    return is_valid;
}

static bool read_condition(transaction_input_t *input, json_view_t object, cake_consistent_condition_t *out)
{
    static const char *const names[] = {"key", "exists", "value", "version", NULL};
    const json_view_members_t step = json_view_find(object, names);
    const json_view_t exists = json_view_get(&step, "exists");
    if (step.size != 2 || !read_bytes(input, &step, "key", &out->key))
        return false;
    if (exists.data != NULL) {
        out->test = json_view_is(exists, JSON_TRUE) ? CAKE_CONSISTENT_IF_EXISTS : CAKE_CONSISTENT_IF_ABSENT;
        return json_view_is(exists, JSON_TRUE) || json_view_is(exists, JSON_FALSE);
    }
    const bool has_value = json_view_has(&step, "value");
    out->test = has_value ? CAKE_CONSISTENT_IF_VALUE : CAKE_CONSISTENT_IF_VERSION;
    return has_value ? read_bytes(input, &step, "value", &out->value)
                     : read_version(json_view_get(&step, "version"), &out->version);
}

static bool read_operation(transaction_input_t *input, json_view_t object, cake_consistent_operation_t *out)
{
    static const char *const names[] = {"get", "put", "delete", "value", "ttl", NULL};
    const json_view_members_t step = json_view_find(object, names);
    const bool is_put = json_view_has(&step, "put"), is_get = json_view_has(&step, "get");
    const json_view_t ttl = json_view_get(&step, "ttl");
    out->verb = is_put ? CAKE_CONSISTENT_PUT : is_get ? CAKE_CONSISTENT_GET : CAKE_CONSISTENT_DELETE;
    if (!is_put)
        return step.size == 1 && read_bytes(input, &step, is_get ? "get" : "delete", &out->key);
    const double ttl_ms = json_view_number(ttl) * 1000;
    if (ttl.data != NULL && !(ttl_ms >= 1 && ttl_ms <= (double)CAKE_TTL_MAX_MS))
        return false;
    out->ttl_ms = (uint64_t)ttl_ms;
    return step.size == (ttl.data != NULL ? 3u : 2u) && read_bytes(input, &step, "put", &out->key) &&
           read_bytes(input, &step, "value", &out->value);
}

/* A condition reveals something about its key, so it requires the right to read. */
static void read_steps(transaction_input_t *input, json_view_t conditions, json_view_t operations)
{
    request_t *request = input->request;
    json_view_iterator_t step = json_view_iterate(conditions);
    for (size_t i = 0; request->refusal == 0 && json_view_next(&step); i++) {
        if (read_condition(input, step.value, &input->conditions[i]))
            access_check_key(request, CAKE_ACCESS_READ, input->conditions[i].key);
        else
            request_refuse(
                request, 400, "invalid_argument",
                "if[%zu] is invalid; a condition has \"key\" and one of \"version\", \"exists\" and \"value\"", i);
    }
    step = json_view_iterate(operations);
    for (size_t i = 0; request->refusal == 0 && json_view_next(&step); i++) {
        cake_consistent_operation_t *operation = &input->operations[i];
        if (read_operation(input, step.value, operation))
            access_check_key(request, operation->verb == CAKE_CONSISTENT_GET ? CAKE_ACCESS_READ : CAKE_ACCESS_WRITE,
                             operation->key);
        else
            request_refuse(request, 400, "invalid_argument",
                           "then[%zu] is invalid; use {\"get\": KEY}, {\"delete\": KEY} or {\"put\": KEY, \"value\": "
                           "STRING} with an optional \"ttl\" in seconds",
                           i);
    }
}

static bool is_step_list(json_view_t list, size_t count)
{
    return list.data == NULL || (json_view_is(list, JSON_ARRAY) && count <= CAKE_CONSISTENT_COUNT_MAX);
}

/* Returns false if the request has been refused. Otherwise, request->own has the operations for the response. */
static bool start_transaction(request_t *request, const text_t *body)
{
    static const char *const names[] = {"if", "then", NULL};
    json_view_t root;
    if (json_view_open(&root, body->data, body->len, JSON_REJECT_DUPLICATES, NULL) == CAKE_ENOMEM)
        request_refuse(request, 503, "out_of_memory", "out of memory; try again");
    const json_view_members_t members = json_view_find(root, names);
    const json_view_t conditions = json_view_get(&members, "if"), operations = json_view_get(&members, "then");
    const size_t condition_count = json_view_size(conditions), operation_count = json_view_size(operations);
    if (!json_view_is(root, JSON_OBJECT) || !is_step_list(conditions, condition_count) ||
        !is_step_list(operations, operation_count) || members.size != members.found_count) {
        request_refuse(request, 400, "invalid_argument",
                       "the body must be a JSON object with the arrays \"if\" and \"then\", of at most %u items each",
                       CAKE_CONSISTENT_COUNT_MAX);
        return false;
    }
    transaction_input_t input = {request, calloc(condition_count + 1, sizeof(*input.conditions)),
                                 request->own = calloc(operation_count + 1, sizeof(*input.operations))};
    if (input.conditions == NULL || input.operations == NULL || !text_reserve(&input.decoded, root.len))
        request_refuse(request, 503, "out_of_memory", "out of memory; try again");
    else
        read_steps(&input, conditions, operations);
    const bool is_valid = request->refusal == 0;
    if (is_valid) {
        request_suspend(request);
        consistent_submit(request, input.conditions, condition_count, input.operations, operation_count);
    }
    text_free(&input.decoded);
    free(input.conditions);
    return is_valid;
}

/* Only the verbs of the operations are still valid here. */
static httpd_next_t answer_results(request_t *request, const cake_consistent_operation_t *operations)
{
    text_t body = TEXT_INIT(0);
    text_add(&body, "{\"results\":[");
    for (size_t i = 0; i < request->result->count; i++) {
        const cake_consistent_outcome_t *outcome = &request->result->outcomes[i];
        text_add(&body, i == 0 ? "" : ",");
        if (outcome->count == 0)
            text_add(&body, "null");
        else
            consistent_add_entry(&body, outcome->entries, operations[i].verb == CAKE_CONSISTENT_GET);
    }
    text_add(&body, "]}\n");
    cake_consistent_result_free(request->result);
    request->result = NULL;
    return request_text(request, 200, "application/json", &body);
}

httpd_next_t consistent_transact(request_t *request)
{
    if (request->is_started) {
        request_drop_body(request);
        return request->answer.err != 0 ? consistent_answer_error(request) : answer_results(request, request->own);
    }
    text_t body = request->body; /* The steps point into the body, and the request may end before this call returns. */
    request->body = TEXT_INIT(0);
    const bool has_started = start_transaction(request, &body);
    text_free(&body);
    return has_started ? HTTPD_GO_ON : request_error(request, 0, NULL);
}

void consistent_end_transaction(request_t *request)
{
    free(request->own);
}
