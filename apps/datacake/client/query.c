/* query.c implements query.h. */
#include "client/query.h"

#include "common/json_fields.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <datacake/redis.h>

int query_send(client_t *client, const char *method, const char *path, response_t *response, char why[QUERY_WHY_MAX])
{
    const int err =
        client_request(client, method, path, strcmp(method, "GET") == 0 ? NULL : "", 0, NULL, NULL, response);
    if (err == 0)
        return response->status == 200 ? 0 : client_explain(response, why, QUERY_WHY_MAX);
    (void)snprintf(why, QUERY_WHY_MAX, "cannot reach %s: %s", client_url(client),
                   *client_message(client) != 0 ? client_message(client) : cake_strerror(err));
    return EXIT_UNREACHABLE;
}

int query_json(const args_t *args, const char *method, const char *path, json_t **root, char why[QUERY_WHY_MAX])
{
    client_t *client = NULL;
    response_t response = {0};
    (void)snprintf(why, QUERY_WHY_MAX, "the request could not be created");
    int status = client_from_args(args, &client);
    status = status != 0 ? status : query_send(client, method, path, &response, why);
    *root = status != 0 ? NULL : json_loadb(response.body.data, response.body.len, JSON_ALLOW_NUL, NULL);
    if (status == 0 && *root == NULL) {
        (void)snprintf(why, QUERY_WHY_MAX, "the node's response is not valid JSON");
        status = EXIT_OTHER;
    }
    response_free(&response);
    client_close(client);
    return status;
}

/* A node before version 0.5.0 lacks the route, and has no database that waits. */
int query_waiting_dbs(const args_t *args, uint32_t *dbs, char why[QUERY_WHY_MAX])
{
    json_t *root;
    const int status = query_json(args, "POST", FENCES_PATH, &root, why);
    *dbs = (uint32_t)number_of(root, "databases");
    json_decref(root);
    return status == EXIT_NOT_FOUND ? 0 : status;
}

const json_t *query_find_setting(const json_t *response, const char *name)
{
    const json_t *list = json_object_get(response, "settings");
    for (size_t i = 0; i < json_array_size(list); i++) {
        if (strcmp(text_of(json_array_get(list, i), "name"), name) == 0)
            return json_array_get(list, i);
    }
    return NULL;
}

/* The name of a shard's group ends with the number of the shard. */
const json_t *query_find_shard_group(const json_t *groups, const json_t *shard)
{
    for (size_t i = 0; i < json_array_size(groups); i++) {
        const json_t *group = json_array_get(groups, i);
        const char *dot = strrchr(text_of(group, "name"), '.');
        if (strcmp(text_of(group, "kind"), CAKE_REDIS_SHARD_KIND) == 0 && dot != NULL &&
            strtoll(dot + 1, NULL, 10) == number_of(shard, "number"))
            return group;
    }
    return NULL;
}
