#include "cli/consistent.h"

#include "client/ask.h"

#include <stdio.h>
#include <string.h>

#define DOCUMENTS_ROOT "/kv/"
#define LEVEL_QUERY    "?consistency="

static bool is_consistent_keyspace(const response_t *response)
{
    json_t *root = response->status == 400 ? json_loadb(response->body.data, response->body.len, 0, NULL) : NULL;
    const bool is_consistent = strcmp(text_of(json_object_get(root, "error"), "code"), "consistent_keyspace") == 0;
    json_decref(root);
    return is_consistent;
}

/* A consistent database can list a keyspace, and can get, put and delete a key. */
static bool has_consistent_route(const char *method, const char *path)
{
    if (strncmp(path, DOCUMENTS_ROOT, strlen(DOCUMENTS_ROOT)) != 0 || strcmp(method, "PATCH") == 0)
        return false;
    return strcmp(method, "GET") == 0 || strchr(path + strlen(DOCUMENTS_ROOT), '/') != NULL;
}

/* The new path omits the consistency level, because a linearizable request satisfies every level. */
static void translate_path(const char *path, text_t *out)
{
    const char *rest = path + strlen(DOCUMENTS_ROOT), *level = strstr(rest, LEVEL_QUERY);
    const char *others = level == NULL ? NULL : strchr(level, '&');
    text_add(out, "/consistent/");
    text_append(out, rest, level == NULL ? strlen(rest) : (size_t)(level - rest));
    if (others != NULL)
        text_printf(out, "?%s", others + 1);
}

int ask_for_keys(const args_t *args, const char *method, const text_t *path, const text_t *body, client_body_fn take,
                 void *arg, response_t *response)
{
    client_t *client = NULL;
    *response = (response_t){0};
    int status = path->failed ? fail(args, EXIT_OTHER, "out of memory") : client_from_args(args, &client);
    if (status != 0)
        return status;
    const size_t len = body == NULL ? 0 : body->len;
    const void *data = body == NULL ? NULL : len == 0 ? "" : body->data;
    int err = client_request(client, method, path->data, data, len, take, arg, response);
    if (err == 0 && is_consistent_keyspace(response) && has_consistent_route(method, path->data)) {
        text_t other = TEXT_INIT(0);
        translate_path(path->data, &other);
        response_free(response);
        *response = (response_t){0};
        err = other.failed ? CAKE_ENOMEM : client_request(client, method, other.data, data, len, take, arg, response);
        response->stamp[0] = '\0';
        text_free(&other);
    }
    if (err != 0 || response->status != 200)
        status = client_fail(args, client, err, response);
    client_close(client);
    return status;
}

void print_key_version(const response_t *response)
{
    json_t *entry = json_loadb(response->body.data, response->body.len, JSON_ALLOW_NUL, NULL);
    printf("%s\n", text_of(entry, "version"));
    json_decref(entry);
}
