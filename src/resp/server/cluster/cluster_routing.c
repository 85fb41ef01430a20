/* cluster_routing.c decides which commands of the Cluster port this node runs, and adapts them to Cluster clients. */
#include "resp/server/server.h"
#include "resp/session/rights.h"
#include "storage/storage.h"

#define REDIRECTED_MS 10000u /* The pipeline of a client that has received MOVED is checked for this long. */

/* ---- Rewriting --------------------------------------------------------------------------------------------------- */

/* Clients send FUNCTION LOAD and RESTORE to every primary, but all nodes share the libraries. */
static void make_idempotent(cake__resp_request_t *request)
{
    const bool loads = cake__arg_is(request->argv[1], "load");
    const bool appends = request->argc == 3 || cake__arg_is(request->argv[3], "append");
    if (loads ? request->argc != 3 : !appends || !cake__arg_is(request->argv[1], "restore"))
        return;
    cake_slice_t *argv = cake__grow(request->alloc, request->argv, 3, &request->capacity, sizeof *argv);
    if (argv == NULL)
        return;
    argv[3] = argv[2];
    argv[loads ? 2 : 3] = cake__slice_str("idempotent");
    request->argv = argv;
    request->argc = 4;
}

/* CLUSTER runs on the event loop, so the subcommands that read keys become commands of their own. */
static void lift_subcommand(cake__resp_request_t *request)
{
    static const char *const names[] = {"cluster|countkeysinslot", "cluster|getkeysinslot", "cluster|slot-stats"};
    size_t i = 0;
    while (i < CAKE_COUNT_OF(names) && !cake__arg_is(request->argv[1], names[i] + strlen("cluster|")))
        i++;
    if (i == CAKE_COUNT_OF(names))
        return;
    request->argv[0] = cake__slice_str(names[i]);
    request->argc--;
    memmove(&request->argv[1], &request->argv[2], (request->argc - 1) * sizeof *request->argv);
}

/* The other databases are invisible on this port, and FLUSHDB does not involve their shards. The leader would deny
 * FLUSHDB to a user who may run only FLUSHALL, so that user's command stays, and has_one_db limits it to database 0. */
static void narrow_flush(cake__session_t *session)
{
    const cake_slice_t name = cake__slice_str("flushdb");
    if (cake__would_have_rights(session, &name, 1))
        session->request.argv[0] = name;
}

void cake__cluster_rewrite(cake__session_t *session, bool has_started)
{
    cake__resp_request_t *request = &session->request;
    const cake_slice_t name = request->argv[0];
    if (name.len < strlen("cluster"))
        return;
    const bool flushes = cake__arg_is(name, "flushall");
    const bool lifts = cake__arg_is(name, "cluster") && request->argc > 1;
    const bool loads = cake__arg_is(name, "function") && (request->argc == 3 || request->argc == 4);
    if (!(flushes || lifts || loads) ||
        !(has_started || cake__would_have_rights(session, request->argv, request->argc)))
        return;
    if (flushes)
        narrow_flush(session);
    else if (lifts)
        lift_subcommand(request);
    else
        make_idempotent(request);
}

void cake__cluster_translate(cake__resp_call_t *call, size_t reply_start)
{
    static const char no_replicas[] = "-NOREPLICAS ", cluster_down[] = "-CLUSTERDOWN ";
    cake__buf_t *out = call->reply.out;
    if (out->err != 0 || out->len == reply_start)
        return;
    if (out->data[reply_start] != '-') {
        if (call->command != NULL && call->command->run == cake__cluster_run_slot_stats)
            cake__cluster_finish_slot_stats(call, reply_start);
        return;
    }
    const cake_slice_t reply = cake__slice(out->data + reply_start, out->len - reply_start);
    if (cake__slice_has_prefix(reply, cake__slice_str(no_replicas)) && cake__buf_reserve(out, 1)) {
        memmove(out->data + reply_start + 1, out->data + reply_start, reply.len);
        memcpy(out->data + reply_start, cluster_down, strlen(cluster_down));
        out->len++;
    } else if (call->command != NULL && call->command->role == ROLE_FUNCTION &&
               cake__slice_has_prefix(reply, cake__slice_str("-ERR Library not found"))) {
        out->len = reply_start; /* The client has already sent FUNCTION DELETE to another primary. */
        cake__reply_ok(&call->reply);
    }
}

/* ---- Routing ----------------------------------------------------------------------------------------------------- */

bool cake__cluster_is_bucket_mapped_here(const cake__session_t *session, unsigned bucket)
{
    return cake__bucket_set_has(&cake__server_of(session->context)->cluster.own_buckets, bucket);
}

/* A client that moved to another node would lose its watches, or the rest of the timeout of a blocked command. After
 * READONLY, a client reads from replicas on purpose. */
static bool stays_on_node(const cake__resp_client_t *client, const cake__command_t *command)
{
    return client->session.interests.counts[CAKE__WATCHED] > 0 || client->session.state.blocked_until_ms != 0 ||
           (client->reads_from_replicas && !cake__may_write(command));
}

static const cake__cluster_node_t *find_redirection(const cake__resp_client_t *client, const cake__command_t *command,
                                                    unsigned slot)
{
    return slot >= CAKE__SLOTS || stays_on_node(client, command) ? NULL
                                                                 : cake__cluster_redirection(client->server, slot);
}

cake__outcome_t cake__cluster_intercept(cake__resp_call_t *call)
{
    cake__resp_client_t *client = cake__client_of(call);
    const cake__command_t *command = call->command;
    if (command->group == GROUP_CLUSTER && !cake__has_flag(call, CMD_ON_LOOP))
        client->reads_from_replicas = strcmp(command->name, "readonly") == 0; /* The other command is READWRITE. */
    /* EXEC without MULTI runs in the reading phase, so CAKE__ELSEWHERE would pass it back and forth forever. */
    if (client->session.state.is_in_multi || command->role == ROLE_EXEC || !cake__needs_data(command))
        return CAKE__PROCEED;
    if (client->session.context->phase.is_reading)
        return CAKE__ELSEWHERE;
    if (command->spread >= SPREAD_COUNT)
        cake__cluster_map_refresh(client->server); /* The client may have a newer map from another node. */
    const unsigned slot = cake__command_slot(command, call->argv, call->argc);
    const cake__cluster_node_t *owner = find_redirection(client, command, slot);
    if (owner == NULL)
        return CAKE__PROCEED;
    client->redirected_until_ns = client->server->cluster.refreshed_ns + REDIRECTED_MS * CAKE_NS_PER_MS;
    cake__reply_error(&call->reply, "MOVED %u %s:%u", slot, owner->host, owner->port);
    return CAKE__REJECTED;
}

/* Forwarding a command on another node's slot is normally correct. After MOVED, however, the command could overtake the
 * redirected command on the same key, which the client sends again only at the end of its pipeline. */
bool cake__cluster_may_bypass_port(const cake__session_t *session, const cake__command_t *command, cake_slice_t bytes)
{
    const cake__resp_client_t *client = cake__client_of_session(session);
    if (command->spread >= SPREAD_FLUSH || command->role == ROLE_FUNCTION)
        return false;
    if (client->redirected_until_ns <= client->server->cluster.refreshed_ns)
        return true;
    cake__resp_request_t request = {.alloc = session->context->alloc};
    size_t used;
    const bool may_bypass =
        cake__resp_read(&request, &cake__resp_widest_limits, bytes, &used) == 0 &&
        cake__arity_fits(command, request.argc) &&
        find_redirection(client, command, cake__command_slot(command, request.argv, request.argc)) == NULL;
    cake__resp_free(&request);
    return may_bypass;
}
