/* ask.h has the helpers of commands that send a request and print fields of its JSON response. */
#ifndef DATACAKE_APP_ASK_H
#define DATACAKE_APP_ASK_H

#include "client/client.h"
#include "common/json_fields.h"

/* Parses the response of a request whose exit status is 0, and frees the response. Returns an exit status. */
static inline int take_json(const args_t *args, int status, response_t *response, bool is_printed, json_t **root)
{
    *root = status == 0 ? json_loadb(response->body.data, response->body.len, JSON_ALLOW_NUL, NULL) : NULL;
    if (status == 0 && *root == NULL)
        status = fail(args, EXIT_OTHER, "the node's response is not valid JSON");
    if (status == 0 && is_printed)
        client_print(NULL, response->body.data, response->body.len);
    response_free(response);
    return status;
}

/* Sends a request, and returns an exit status. *root receives the response. */
static inline int exchange_json(const args_t *args, const char *method, const char *path, const text_t *body,
                                bool is_printed, json_t **root)
{
    text_t path_text = TEXT_INIT(0);
    response_t response;
    text_add(&path_text, path);
    const int status = client_ask(args, method, &path_text, body, NULL, NULL, &response);
    text_free(&path_text);
    return take_json(args, status, &response, is_printed, root);
}

/* Sends a request without a body, and returns an exit status. *root receives the response, which is not printed. */
static inline int fetch_json(const args_t *args, const char *method, const char *path, json_t **root)
{
    return exchange_json(args, method, path, NULL, false, root);
}

/* Works like fetch_json, but sends a body, and --json prints the response. */
static inline int ask_with(const args_t *args, const char *method, const char *path, const text_t *body, json_t **root)
{
    return exchange_json(args, method, path, body, args_has(args, "json"), root);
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
