/* acl_load.c implements ACL LOAD, which asks the program that owns the port to read its ACL file again.
 *
 * The requests are numbered. A client waits until the program has read the file after its request, and until the port
 * applies the new users. Concurrent requests may therefore share one result. */
#include "resp/server/auth.h"
#include "resp/session/rights.h"
#include "store/frontend.h"

#include <stdio.h>

#define ANSWERED UINT64_MAX /* A client with this number has its result, so no later load resumes it. */

typedef struct {
    cake__resp_server_t *server;
    uint64_t number;
    const char *problem;
} result_t;

static bool has_result(const cake__resp_server_t *server, const cake__session_t *session)
{
    return session->access.load_number <= server->acl_load.finished && server->next_configured_users == NULL;
}

static void start_load(cake__resp_call_t *call)
{
    cake__resp_client_t *client = cake__client_of(call);
    cake__resp_server_t *server = client->server;
    cake__session_t *session = &client->session;
    if (server->acl_load.request == NULL) {
        cake__reply_error(&call->reply, "ERR this node has no aclfile; change users with ACL SETUSER");
    } else if (session->state.is_in_multi) {
        cake__reply_error(&call->reply, "ERR users cannot change in a transaction; send the command on its own");
    } else {
        session->access.changing_command = session->state.commands + 1;
        session->access.load_number = ++server->acl_load.requested;
        session->awaits_nodes = true;
        server->acl_load.request(session->access.load_number);
    }
}

/* The command runs once to send the request, and again to reply. */
void cake__run_acl_load(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    const char *problem = cake__client_of(call)->server->acl_load.problem;
    if (!cake__is_changing_users(session)) {
        start_load(call);
        return;
    }
    if (problem[0] != '\0')
        cake__reply_error(&call->reply, "ERR %s", problem);
    else
        cake__reply_ok(&call->reply);
    session->access.load_number = 0;
    session->closes_after_reply |= session->access.user == &cake__acl_nobody;
}

void cake__acl_load_resume(cake__resp_server_t *server)
{
    CAKE_LIST_FOR_EACH(link, &server->context.sessions)
    {
        cake__resp_client_t *client = CAKE_CONTAINER_OF(link, cake__resp_client_t, session.link);
        cake__session_t *session = &client->session;
        if (session->access.load_number != 0 && session->awaits_nodes && has_result(server, session)) {
            session->access.load_number = ANSWERED;
            session->awaits_nodes = false;
            cake__client_resume(client);
        }
    }
}

static int keep_result(void *arg)
{
    const result_t *result = arg;
    cake__resp_server_t *server = result->server;
    server->acl_load.finished = result->number;
    (void)snprintf(server->acl_load.problem, sizeof server->acl_load.problem, "%s", result->problem);
    cake__acl_load_resume(server);
    return 0;
}

int cake__redis_end_acl_load(cake_redis_t *redis, uint64_t number, const char *problem)
{
    cake__resp_server_t *server = (cake__resp_server_t *)redis;
    return cake__store_run(server->store, keep_result, &(result_t){server, number, problem});
}
