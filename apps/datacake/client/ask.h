/* ask.h has the helpers of commands that send a request and print fields of its JSON response. */
#ifndef DATACAKE_APP_ASK_H
#define DATACAKE_APP_ASK_H

#include "client/client.h"
#include "common/json_fields.h"

/* Sends a request, and returns an exit status. *root receives the response, which --json also prints. */
static inline int ask_with(const args_t *args, const char *method, const char *path, const text_t *body, json_t **root)
{
    text_t path_text = TEXT_INIT(0);
    response_t response;
    *root = NULL;
    text_add(&path_text, path);
    int status = client_ask(args, method, &path_text, body, NULL, NULL, &response);
    if (status == 0 && args_has(args, "json"))
        client_print(NULL, response.body.data, response.body.len);
    if (status == 0) {
        *root = json_loadb(response.body.data, response.body.len, JSON_ALLOW_NUL, NULL);
        if (*root == NULL)
            status = fail(args, EXIT_OTHER, "the node's response is not valid JSON");
    }
    response_free(&response);
    text_free(&path_text);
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
