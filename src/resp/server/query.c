#include "resp/server/query.h"

#include "resp/server/server.h"
#include "store/frontend.h"

/* A request of another node, such as CLIENT LIST, is queued until the current batch of commands has ended. The queue
 * holds this many requests, and further ones fail with CAKE_EBUSY. */
#define ACCEPTED_MAX 16384u

typedef struct node_call {
    cake__query_t *query;
    uint16_t node_id;
} node_call_t;

typedef struct accepted_call {
    cake_rpc_call_t *call;
    cake__query_fn fn;
} accepted_call_t;

/* ---- Asking ------------------------------------------------------------------------------------------------------ */

static void free_query(cake__query_t *query)
{
    if (query->route != 0)
        cake__redirect_abandon(query->server, query->route, query->target);
    cake__buf_free(&query->responses);
    cake__free(query->server->alloc, query);
}

static void note_absence(cake__query_t *query, uint16_t node_id, cake__absence_t absence)
{
    if (absence <= query->absence)
        return;
    query->absence = absence;
    query->absent_node = node_id;
}

/* A node without a Redis port does not have the service, and has no connections either. */
static void on_response(cake_reply_t *reply, void *arg)
{
    const node_call_t node_call = *(node_call_t *)arg;
    cake__query_t *query = node_call.query;
    cake__resp_server_t *server = query->server;
    cake__free(server->alloc, arg);
    if (cake_reply_err(reply) == 0)
        cake__put_bytes(&query->responses, cake_reply_body(reply).data, cake_reply_body(reply).len);
    if (query->responses.err != 0 || (cake_reply_err(reply) != 0 && cake_reply_err(reply) != CAKE_EUNAVAILABLE))
        note_absence(query, node_call.node_id, CAKE__ABSENCE_SILENT);
    cake_reply_free(reply);
    server->context.calls--;
    if (--query->calls == 0 && query->client == NULL) {
        free_query(query);
    } else if (query->calls == 0) {
        query->client->session.awaits_nodes = false;
        cake__client_resume(query->client);
    }
    cake__server_check_closed(server);
}

static void ask_node(cake__query_t *query, uint16_t node_id, const cake__query_request_t *request, uint64_t timeout_ms)
{
    cake__resp_server_t *server = query->server;
    const cake_slice_t body = cake__buf_slice(request->body);
    node_call_t *node_call = cake__memdup(server->alloc, &(node_call_t){query, node_id}, sizeof *node_call);
    if (node_call == NULL || cake__store_call_path(server->store, node_id, request->path, &body, 1, timeout_ms,
                                                   on_response, node_call, NULL) != 0) {
        cake__free(server->alloc, node_call);
        note_absence(query, node_id, CAKE__ABSENCE_SILENT);
        return;
    }
    query->calls++;
    server->context.calls++;
}

static bool needs_node(const cake__query_request_t *request, uint16_t node_id)
{
    return request->needs_node == NULL || request->needs_node(request->arg, node_id);
}

/* Returns the new client->query, or NULL after an error reply. */
static cake__query_t *new_query(cake__resp_call_t *call, const cake__buf_t *body)
{
    cake__resp_client_t *client = cake__client_of(call);
    cake__resp_server_t *server = client->server;
    cake__query_t *query = body->err != 0 ? NULL : cake__malloc(server->alloc, sizeof *query);
    if (query == NULL) {
        cake__reply_failure(&call->reply, CAKE_ENOMEM, NULL);
        return NULL;
    }
    *query = (cake__query_t){.server = server, .client = client};
    cake__buf_init(&query->responses, server->alloc);
    return client->query = query;
}

cake__query_t *cake__query_start_locally(cake__resp_call_t *call, const char *path, const cake__buf_t *body,
                                         uint64_t timeout_ms)
{
    cake__query_t *query = new_query(call, body);
    if (query == NULL)
        return NULL;
    ask_node(query, cake_node_id(query->server->store->node), &(cake__query_request_t){path, .body = body}, timeout_ms);
    query->client->session.awaits_nodes = query->calls > 0;
    return query;
}

cake__query_t *cake__query_start(cake__resp_call_t *call, const cake__query_request_t *request)
{
    cake__query_t *query = new_query(call, request->body);
    if (query == NULL)
        return NULL;
    const cake__resp_server_t *server = query->server;
    for (cake__peer_view_t view = {0}; cake__store_next_peer(server->store, &view);) {
        const bool is_old = view.is_up && !cake__node_understands(server->store->node, view.node_id, request->feature);
        if (!needs_node(request, view.node_id) && !(is_old && needs_node(request, 0)))
            continue;
        if (view.is_up && !is_old)
            ask_node(query, view.node_id, request, CAKE__QUERY_MS);
        else
            note_absence(query, view.node_id, is_old ? CAKE__ABSENCE_OLD : CAKE__ABSENCE_DOWN);
    }
    query->client->session.awaits_nodes = query->calls > 0;
    return query;
}

void cake__query_reply_absence(cake__resp_call_t *call, const char *consequence)
{
    const cake__query_t *query = cake__client_of(call)->query;
    if (query->absence == CAKE__ABSENCE_OLD)
        cake__reply_error(&call->reply,
                          "ERR node %u runs an older version, so send commands about its connections to that node; %s",
                          query->absent_node, consequence);
    else if (query->absence == CAKE__ABSENCE_DOWN)
        cake__reply_error(&call->reply, "TRYAGAIN node %u is down or not reachable; %s", query->absent_node,
                          consequence);
    else
        cake__reply_error(&call->reply, "UNCERTAIN node %u has not responded; %s", query->absent_node, consequence);
}

void cake__query_end(cake__resp_client_t *client)
{
    if (client->query != NULL && client->query->calls > 0)
        client->query->client = NULL;
    else if (client->query != NULL)
        free_query(client->query);
    client->query = NULL;
}

/* ---- Answering --------------------------------------------------------------------------------------------------- */

void cake__query_accept(cake__resp_server_t *server, cake_rpc_call_t *call, cake__query_fn fn)
{
    cake__buf_t *accepted = &server->accepted_queries;
    const accepted_call_t entry = {call, fn};
    const size_t len = accepted->len;
    if (len < ACCEPTED_MAX * sizeof entry)
        cake__put_bytes(accepted, &entry, sizeof entry);
    accepted->err = 0;
    if (accepted->len == len)
        (void)cake_rpc_fail(call, CAKE_EBUSY, NULL);
    cake__step_request(&server->merging);
}

/* A late CLIENT UNBLOCK could end a later command of its target, so a request that has timed out is dropped. */
static void answer(cake__resp_server_t *server, const accepted_call_t *entry)
{
    cake__buf_t response;
    cake__buf_init(&response, server->alloc);
    int err =
        cake_rpc_is_canceled(entry->call) ? CAKE_ETIMEDOUT : entry->fn(server, cake_rpc_body(entry->call), &response);
    err = err != 0 ? err : response.err;
    (void)(err != 0 ? cake_rpc_fail(entry->call, err, NULL) : cake_rpc_reply(entry->call, response.data, response.len));
    cake__buf_free(&response);
}

void cake__query_serve(cake__resp_server_t *server)
{
    cake__buf_t *accepted = &server->accepted_queries;
    if (accepted->len == 0)
        return;
    for (size_t at = 0; at < accepted->len; at += sizeof(accepted_call_t)) {
        accepted_call_t entry;
        memcpy(&entry, accepted->data + at, sizeof entry);
        answer(server, &entry);
    }
    cake__buf_free(accepted);
}
