#include "cli/consistent.h"

#include "client/ask.h"

#include <stdio.h>
#include <string.h>

#include <datacake/redis.h>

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

int drop_database(const args_t *args)
{
    uint64_t db = 0;
    if (args_number(args, "db", 0, CAKE_REDIS_DBS_MAX - 1, &db) != 0)
        return EXIT_USAGE;
    char path[32];
    text_t body = TEXT_INIT(0);
    json_t *root = NULL;
    snprintf(path, sizeof path, "/redis/%u", (unsigned)db);
    text_add(&body, "{\"commands\":[[\"FLUSHDB\"]]}");
    int status = body.failed ? fail(args, EXIT_OTHER, "out of memory") : ask_with(args, "POST", path, &body, &root);
    const json_t *reply = json_array_get(json_object_get(root, "replies"), 0);
    if (status == 0 && !json_is_string(reply))
        status = fail(args, EXIT_OTHER, "FLUSHDB on database %u has failed: %s", (unsigned)db, text_of(reply, "error"));
    else if (status == 0 && !args_has(args, "json"))
        printf("deleted the keys of database %u\n", (unsigned)db);
    json_decref(root);
    text_free(&body);
    return status;
}

void print_key_version(const response_t *response)
{
    json_t *entry = json_loadb(response->body.data, response->body.len, JSON_ALLOW_NUL, NULL);
    printf("%s\n", text_of(entry, "version"));
    json_decref(entry);
}
