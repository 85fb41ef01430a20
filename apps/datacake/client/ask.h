/* ask.h has the helpers of commands that send a request and print fields of its JSON response. */
#ifndef DATACAKE_APP_ASK_H
#define DATACAKE_APP_ASK_H

#include "client/client.h"
#include "common/json_fields.h"

/* Sends a request, and returns an exit status. *root receives the response. The caller frees *response. */
static inline int exchange_json(const args_t *args, const char *method, const char *path, const text_t *body,
                                response_t *response, json_t **root)
{
    text_t path_text = TEXT_INIT(0);
    text_add(&path_text, path);
    const int status = client_ask(args, method, &path_text, body, NULL, NULL, response);
    text_free(&path_text);
    *root = status == 0 ? json_loadb(response->body.data, response->body.len, JSON_ALLOW_NUL, NULL) : NULL;
    return status == 0 && *root == NULL ? fail(args, EXIT_OTHER, "the node's response is not valid JSON") : status;
}

/* Sends a request without a body, and returns an exit status. *root receives the response, which is not printed. */
static inline int fetch_json(const args_t *args, const char *method, const char *path, json_t **root)
{
    response_t response;
    const int status = exchange_json(args, method, path, NULL, &response, root);
    response_free(&response);
    return status;
}

/* Works like fetch_json, but sends a body, and --json prints the response. */
static inline int ask_with(const args_t *args, const char *method, const char *path, const text_t *body, json_t **root)
{
    response_t response;
    const int status = exchange_json(args, method, path, body, &response, root);
    if (status == 0 && args_has(args, "json"))
        client_print(NULL, response.body.data, response.body.len);
    response_free(&response);
    return status;
}

static inline int ask(const args_t *args, const char *method, const char *path, json_t **root)
{
    return ask_with(args, method, path, NULL, root);
}

/* `peers` is that member of the response to /status. */
static inline bool is_peer_replica(const json_t *peers, long long id)
{
    bool is = false;
    for (size_t i = 0; i < json_array_size(peers) && !is; i++)
        is = number_of(json_array_get(peers, i), "id") == id && is_so(json_array_get(peers, i), "replica");
    return is;
}

#endif
