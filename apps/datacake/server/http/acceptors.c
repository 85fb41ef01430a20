/* http/acceptors.c: the nodes that keep the registers: who they are, and what an operator says about that. */
#include "server/http/request.h"

#include <inttypes.h>
#include <stdio.h>

void acceptors_begin(request_t *request)
{
    if (request->http->options.registers == NULL)
        request_refuse(request, 507, request_error_code(CAKE_ENOSPC), HTTP_NO_REGISTERS);
}

json_t *acceptors_json(const cake_registers_state_t *state)
{
    char set[24], epoch[24];
    json_t *list = json_array();
    snprintf(set, sizeof(set), "%" PRIu64, state->set);
    snprintf(epoch, sizeof(epoch), "%" PRIu64, state->epoch);
    for (size_t i = 0; i < state->count; i++) {
        const cake_acceptor_t *one = &state->acceptors[i];
        if (json_array_append_new(list, json_pack("{s:i,s:b,s:b,s:b,s:b}", "id", one->node_id, "alive", one->is_alive,
                                                  "lost", one->is_lost, "joining", one->is_joining, "leaving",
                                                  one->is_leaving)) != 0) {
            json_decref(list);
            return NULL;
        }
    }
    return json_pack("{s:s,s:s,s:b,s:s,s:o}", "set", set, "epoch", epoch, "ready", state->err == 0, "why", state->why,
                     "acceptors", list);
}

/* message may be NULL. */
static httpd_next_t answer_state(request_t *request, const char *message)
{
    cake_registers_state_t state = CAKE_REGISTERS_STATE_INIT;
    int err = CAKE_ECLOSED;
    if (http_enter(request->http)) {
        err = cake_registers_state(request->http->options.registers, &state);
        http_leave(request->http);
    }
    json_t *body = err == 0 ? acceptors_json(&state) : NULL;
    if (body == NULL)
        return request_error(request, err != 0 ? err : CAKE_ENOMEM, NULL);
    if (message != NULL)
        json_object_set_new(body, "message", json_string(message));
    return request_json(request, 200, body, 0);
}

httpd_next_t acceptors_get(request_t *request)
{
    return answer_state(request, NULL);
}

static bool read_ids(const text_t *body, uint16_t ids[CAKE_ACCEPTORS_MAX], size_t *count)
{
    json_t *list = NULL, *root = json_loadb(body->len == 0 ? "" : body->data, body->len, JSON_REJECT_DUPLICATES, NULL);
    bool is_good = json_unpack(root, "{s:o!}", "ids", &list) == 0 && json_is_array(list) &&
                   json_array_size(list) <= CAKE_ACCEPTORS_MAX;
    for (*count = 0; is_good && *count < json_array_size(list); ++*count) {
        json_int_t id = json_integer_value(json_array_get(list, *count));
        is_good = id >= 1 && id <= UINT16_MAX;
        ids[*count] = (uint16_t)id;
    }
    json_decref(root);
    return is_good;
}

static void on_changed(const cake_register_result_t *result, void *arg)
{
    request_t *request = arg;
    request->answer.err = result->err;
    snprintf(request->answer.message, sizeof(request->answer.message), "%s", result->message);
    request_resume(request);
}

/* It holds up no stop of the server: the registers end it when they close. */
static httpd_next_t start_change(request_t *request)
{
    uint16_t ids[CAKE_ACCEPTORS_MAX];
    size_t count;
    if (!read_ids(&request->body, ids, &count)) {
        request_refuse(request, 400, "invalid_argument",
                       "the body must look like {\"ids\":[1,2,3]}, with up to %u node IDs; an empty list lets this "
                       "node choose the acceptors",
                       CAKE_ACCEPTORS_MAX);
        return request_error(request, 0, NULL);
    }
    request_suspend(request);
    int err = cake_registers_change_async(request->http->options.registers, ids, count, on_changed, request);
    if (err != 0)
        request_not_started(request, err);
    return HTTPD_GO_ON;
}

httpd_next_t acceptors_change(request_t *request)
{
    const answer_t *answer = &request->answer;
    if (!request->is_started)
        return start_change(request);
    if (answer->err != 0)
        return request_error(request, answer->err, answer->message);
    return answer_state(request, answer->message[0] != 0 ? answer->message : "the acceptors have been set");
}

httpd_next_t acceptors_rescue(request_t *request)
{
    char message[CAKE_REGISTER_MESSAGE_MAX];
    int err = cake_registers_rescue(request->http->options.registers, message);
    return err != 0 ? request_error(request, err, message) : answer_state(request, message);
}
