/* members.c implements members.h. */
#include "client/members.h"

#include "client/ask.h"

#include <stdio.h>

#define OLD_NODE_TEXT "unknown query parameter: node" /* Released versions reply with this message to a relay. */

static int send_to(member_t *member, client_t *client, const char *method, const char *path, response_t *response)
{
    response_free(response);
    if (member->timeout_ms != 0)
        client_set_timeout(client, member->timeout_ms);
    return query_send(client, method, path, response, member->why);
}

static int request_by_relay(member_t *member, const char *method, const char *path, response_t *response)
{
    client_t *client = NULL;
    text_t target = TEXT_INIT(0);
    text_add(&target, path);
    text_printf(&target, "%cnode=%lld", strchr(path, '?') == NULL ? '?' : '&', number_of(member->entry, "id"));
    (void)snprintf(member->why, sizeof member->why, "the request could not be created");
    int status = target.failed ? EXIT_OTHER : client_from_args(member->args, &client);
    if (status == 0)
        status = send_to(member, client, method, target.data, response);
    client_close(client);
    text_free(&target);
    return status;
}

/* Both objects are the member "node" of GET /status. A new node and a node before version 0.4.0 have no UUID. */
static bool is_in_same_cluster(const json_t *node, const json_t *other)
{
    const json_t *uuid = json_object_get(node, "cluster_uuid"), *other_uuid = json_object_get(other, "cluster_uuid");
    return json_equal(json_object_get(node, "cluster_id"), json_object_get(other, "cluster_id")) &&
           (uuid == NULL || other_uuid == NULL || json_equal(uuid, other_uuid));
}

/* An older node has no relay, and its HTTP port ignores addressees. 127.0.0.1 leads to another node on each machine. */
static int check_author(member_t *member, client_t *client, response_t *response)
{
    const int status = send_to(member, client, "GET", "/status", response);
    if (status != 0)
        return status;
    json_t *root = json_loadb(response->body.data, response->body.len, JSON_ALLOW_NUL, NULL);
    const json_t *author = json_object_get(root, "node");
    const bool is_member = number_of(author, "id") == number_of(member->entry, "id") &&
                           is_in_same_cluster(author, json_object_get(member->known, "node"));
    json_decref(root);
    (void)snprintf(member->why, sizeof member->why,
                   "its HTTP address %s leads to another node; upgrade all nodes to version 0.5.0 or later",
                   client_url(client));
    return is_member ? 0 : EXIT_UNREACHABLE;
}

static int request_directly(member_t *member, const char *method, const char *path, response_t *response)
{
    const char *http = json_string_value(json_object_get(member->entry, "http"));
    client_t *client = NULL;
    (void)snprintf(member->why, sizeof member->why, "it has no usable HTTP address");
    int status = is_so(member->entry, "self") ? client_from_args(member->args, &client)
                 : http != NULL               ? client_for_command(member->args, http, &client)
                                              : EXIT_OTHER;
    if (status == 0)
        status = check_author(member, client, response);
    if (status == 0)
        status = send_to(member, client, method, path, response);
    client_close(client);
    return status;
}

int member_request(member_t *member, const char *method, const char *path, response_t *response)
{
    *response = (response_t){0};
    const int status = request_by_relay(member, method, path, response);
    const bool is_too_old =
        response->status == 501 || (response->status == 400 && strcmp(member->why, OLD_NODE_TEXT) == 0);
    return is_too_old ? request_directly(member, method, path, response) : status;
}

member_t members_find_self(const args_t *args, const json_t *known)
{
    const json_t *members = json_object_get(known, "members");
    size_t at = 0;
    while (at < json_array_size(members) && !is_so(json_array_get(members, at), "self"))
        at++;
    return (member_t){.args = args, .known = known, .entry = json_array_get(members, at)};
}

int members_read(const args_t *args, json_t **known)
{
    text_t path = TEXT_INIT(0);
    response_t response;
    text_add(&path, "/status");
    int status = client_ask(args, "GET", &path, NULL, NULL, NULL, &response);
    *known = status != 0 ? NULL : json_loadb(response.body.data, response.body.len, JSON_ALLOW_NUL, NULL);
    if (status == 0 && members_find_self(args, *known).entry == NULL)
        status = fail(args, EXIT_OTHER, "the node's response is not valid JSON with the members of its cluster");
    response_free(&response);
    text_free(&path);
    return status;
}

int members_ask_other_replicas(const args_t *args, const json_t *known, int (*fn)(member_t *member, void *arg),
                               void *arg)
{
    const json_t *entry;
    size_t i;
    int status = 0;
    json_array_foreach(json_object_get(known, "members"), i, entry)
    {
        if (is_so(entry, "self") || !is_peer_replica(json_object_get(known, "peers"), number_of(entry, "id")))
            continue;
        const int failed = fn(&(member_t){.args = args, .known = known, .entry = entry}, arg);
        status = status != 0 ? status : failed;
    }
    return status;
}
