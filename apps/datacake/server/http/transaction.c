/* http/transaction.c runs a transaction on a consistent database:
 *
 *   {"if": [{"key": K, "version": "7"}, {"key": K, "exists": false}, {"key": K, "value": V}],
 *    "then": [{"get": K}, {"put": K, "value": V, "ttl": SECONDS}, {"delete": K}]}
 *
 * Unknown members are errors, because a misspelled condition must not turn into an unconditional write. */
#include "server/http/consistent.h"

#include "command.h"
#include "common/lines.h"

#include <stdlib.h>
#include <string.h>

typedef struct transaction_input {
    request_t *request;
    cake_consistent_condition_t *conditions;
    cake_consistent_operation_t *operations;
    text_t *decoded; /* These buffers hold the bytes that were given in base64. Each step has at most two. */
    size_t decoded_count;
} transaction_input_t;

static bool read_bytes(transaction_input_t *input, const json_t *value, cake_slice_t *out)
{
    return line_json_bytes(value, &input->decoded[input->decoded_count++], out) == 0;
}

static bool read_version(const json_t *value, uint64_t *out)
{
    *out = (uint64_t)json_integer_value(value);
    if (json_is_integer(value))
        return json_integer_value(value) >= 0;
    return json_is_string(value) && parse_number(json_string_value(value), 0, UINT64_MAX, out) == 0;
}

static bool read_condition(transaction_input_t *input, const json_t *object, cake_consistent_condition_t *out)
{
    const json_t *exists = json_object_get(object, "exists"), *value = json_object_get(object, "value");
    if (json_object_size(object) != 2 || !read_bytes(input, json_object_get(object, "key"), &out->key))
        return false;
    if (exists != NULL) {
        out->test = json_is_true(exists) ? CAKE_CONSISTENT_IF_EXISTS : CAKE_CONSISTENT_IF_ABSENT;
        return json_is_boolean(exists);
    }
    out->test = value != NULL ? CAKE_CONSISTENT_IF_VALUE : CAKE_CONSISTENT_IF_VERSION;
    return value != NULL ? read_bytes(input, value, &out->value)
                         : read_version(json_object_get(object, "version"), &out->version);
}

static bool read_operation(transaction_input_t *input, const json_t *object, cake_consistent_operation_t *out)
{
    const json_t *put = json_object_get(object, "put"), *get = json_object_get(object, "get");
    const json_t *ttl = json_object_get(object, "ttl");
    out->verb = put != NULL ? CAKE_CONSISTENT_PUT : get != NULL ? CAKE_CONSISTENT_GET : CAKE_CONSISTENT_DELETE;
    if (put == NULL)
        return json_object_size(object) == 1 &&
               read_bytes(input, get != NULL ? get : json_object_get(object, "delete"), &out->key);
    const double ttl_ms = json_number_value(ttl) * 1000;
    if (ttl != NULL && !(ttl_ms >= 1 && ttl_ms <= (double)CAKE_TTL_MAX_MS))
        return false;
    out->ttl_ms = (uint64_t)ttl_ms;
    return json_object_size(object) == (ttl != NULL ? 3u : 2u) && read_bytes(input, put, &out->key) &&
           read_bytes(input, json_object_get(object, "value"), &out->value);
}

/* A condition reveals something about its key, so it requires the right to read. */
static void read_steps(transaction_input_t *input, const json_t *conditions, const json_t *operations)
{
    request_t *request = input->request;
    for (size_t i = 0; i < json_array_size(conditions) && request->refusal == 0; i++) {
        if (read_condition(input, json_array_get(conditions, i), &input->conditions[i]))
            access_check_key(request, CAKE_ACCESS_READ, input->conditions[i].key);
        else
            request_refuse(
                request, 400, "invalid_argument",
                "if[%zu] is invalid; a condition has \"key\" and one of \"version\", \"exists\" and \"value\"", i);
    }
    for (size_t i = 0; i < json_array_size(operations) && request->refusal == 0; i++) {
        cake_consistent_operation_t *operation = &input->operations[i];
        if (read_operation(input, json_array_get(operations, i), operation))
            access_check_key(request, operation->verb == CAKE_CONSISTENT_GET ? CAKE_ACCESS_READ : CAKE_ACCESS_WRITE,
                             operation->key);
        else
            request_refuse(request, 400, "invalid_argument",
                           "then[%zu] is invalid; use {\"get\": KEY}, {\"delete\": KEY} or {\"put\": KEY, \"value\": "
                           "STRING} with an optional \"ttl\" in seconds",
                           i);
    }
}

static bool is_step_list(const json_t *list)
{
    return list == NULL || (json_is_array(list) && json_array_size(list) <= CAKE_CONSISTENT_COUNT_MAX);
}

/* Returns false if the request has been refused. Otherwise, request->own has the operations for the response. */
static bool start_transaction(request_t *request, const json_t *root)
{
    const json_t *conditions = json_object_get(root, "if"), *operations = json_object_get(root, "then");
    const size_t condition_count = json_array_size(conditions), operation_count = json_array_size(operations);
    if (!json_is_object(root) || !is_step_list(conditions) || !is_step_list(operations) ||
        json_object_size(root) != (size_t)(conditions != NULL) + (operations != NULL)) {
        request_refuse(request, 400, "invalid_argument",
                       "the body must be a JSON object with the arrays \"if\" and \"then\", of at most %u items each",
                       CAKE_CONSISTENT_COUNT_MAX);
        return false;
    }
    transaction_input_t input = {request, calloc(condition_count + 1, sizeof(*input.conditions)),
                                 request->own = calloc(operation_count + 1, sizeof(*input.operations)),
                                 calloc(2 * (condition_count + operation_count) + 1, sizeof(text_t)), 0};
    if (input.conditions == NULL || input.operations == NULL || input.decoded == NULL)
        request_refuse(request, 503, "out_of_memory", "out of memory; try again");
    else
        read_steps(&input, conditions, operations);
    const bool is_valid = request->refusal == 0;
    if (is_valid) {
        request_suspend(request);
        consistent_submit(request, input.conditions, condition_count, input.operations, operation_count);
    }
    for (size_t i = 0; i < input.decoded_count; i++)
        text_free(&input.decoded[i]);
    free(input.decoded);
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
    json_t *root = json_loadb(request->body.len == 0 ? "" : request->body.data, request->body.len,
                              JSON_REJECT_DUPLICATES | JSON_ALLOW_NUL, NULL);
    const bool has_started = start_transaction(request, root);
    json_decref(root);
    return has_started ? HTTPD_GO_ON : request_error(request, 0, NULL);
}

void consistent_end_transaction(request_t *request)
{
    free(request->own);
}
