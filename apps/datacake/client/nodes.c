/* nodes.c: see nodes.h. */
#include "client/nodes.h"

#include <poll.h>
#include <stdio.h>

#define PAUSE_MS 50 /* after all nodes have failed in turn */

int nodes_open(const args_t *args, nodes_t *nodes)
{
    const char *urls[NODES_MAX];
    size_t count = args_values(args, "http", urls, NODES_MAX);
    *nodes = (nodes_t){.args = args};
    if (count > NODES_MAX)
        return fail(args, EXIT_USAGE, "--http can be given at most %u times", NODES_MAX);
    int status = count == 0 ? client_from_args(args, &nodes->clients[nodes->count++]) : 0;
    for (size_t i = 0; i < count && status == 0; i++)
        status = client_to(args, urls[i], &nodes->clients[nodes->count++]);
    return status;
}

void nodes_close(nodes_t *nodes)
{
    for (size_t i = 0; i < nodes->count; i++)
        client_close(nodes->clients[i]);
    response_free(&nodes->response);
}

static int try_one(nodes_t *nodes, const question_t *question)
{
    client_t *client = nodes->clients[nodes->at];
    const text_t *body = question->body;
    const char *data = body == NULL ? NULL : body->len == 0 ? "" : body->data;
    response_free(&nodes->response);
    client_set_headers(client, question->headers);
    client_set_timeout(client, question->try_ms);
    nodes->sent_ms = boot_ms();
    nodes->err = client_request(client, question->method, question->path->data, data, body == NULL ? 0 : body->len,
                                NULL, NULL, &nodes->response);
    int status = nodes->err == 0 ? nodes->response.status : 0;
    bool is_clear = client_unanswered(client) == 0 && status != 502 && status != 504; /* 502: of a proxy */
    nodes->was_unclear |= !is_clear && strcmp(question->method, "GET") != 0;
    return status;
}

int nodes_ask(nodes_t *nodes, const question_t *question)
{
    uint64_t until_ms = boot_ms() + question->patience_ms;
    nodes->was_unclear = false;
    if (question->path->failed || (question->body != NULL && question->body->failed)) {
        nodes->err = CAKE_ENOMEM;
        return 0;
    }
    for (size_t tries = 1;; tries++) {
        int status = try_one(nodes, question);
        if (status != 0 && status < 502) {
            nodes->has_answered = true;
            return status;
        }
        bool goes_on = (nodes->has_answered || nodes->was_unclear) && boot_ms() < until_ms;
        if (tries >= nodes->count && !goes_on)
            return status;
        if (tries % nodes->count == 0)
            poll(NULL, 0, PAUSE_MS);
        nodes->at = (nodes->at + 1) % nodes->count;
    }
}

uint64_t nodes_number(const nodes_t *nodes, const char *name)
{
    const text_t *body = &nodes->response.body;
    json_t *root = json_loadb(body->len == 0 ? "" : body->data, body->len, JSON_ALLOW_NUL, NULL);
    const char *text = json_string_value(json_object_get(root, name));
    uint64_t number = 0;
    if (text != NULL)
        parse_number(text, 0, UINT64_MAX, &number);
    json_decref(root);
    return number;
}

int nodes_explain(const nodes_t *nodes, char *message, size_t size)
{
    const client_t *client = nodes->clients[nodes->at];
    if (nodes->err == CAKE_ENOMEM || nodes->err == CAKE_ETOOBIG) {
        snprintf(message, size, "%s", cake_strerror(nodes->err));
        return EXIT_OTHER;
    }
    if (nodes->err != 0) {
        snprintf(message, size, "cannot reach %s: %s", client_url(client), client_message(client));
        return EXIT_UNREACHABLE;
    }
    int status = client_explain(&nodes->response, message, size);
    return nodes->response.status == 412 ? EXIT_CONFLICT : status;
}

int nodes_fail(const nodes_t *nodes)
{
    char message[512];
    if (nodes->err != 0)
        return client_fail(nodes->args, nodes->clients[nodes->at], nodes->err, &nodes->response);
    int status = nodes_explain(nodes, message, sizeof(message));
    return fail(nodes->args, status, "%s", message);
}

int nodes_wait(nodes_t *nodes, const text_t *path, uint64_t version, uint64_t wait_ms)
{
    char header[48];
    text_t waiting = {.failed = path->failed};
    uint64_t try_ms = wait_ms + NODES_TRY_MS;
    snprintf(header, sizeof(header), "If-None-Match: \"%llu\"\r\n", (unsigned long long)version);
    text_append(&waiting, path->data, path->len);
    text_add(&waiting, "?wait=");
    add_seconds(&waiting, wait_ms);
    int status = nodes_ask(nodes, &(question_t){"GET", &waiting, header, NULL, try_ms, wait_ms + NODES_PATIENCE_MS});
    text_free(&waiting);
    return status;
}

void add_seconds(text_t *text, uint64_t ms)
{
    text_printf(text, "%llu.%03u", (unsigned long long)ms / 1000, (unsigned)(ms % 1000));
}
