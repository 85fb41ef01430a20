/* shutdown.c implements SHUTDOWN, which asks the program that owns the port to stop. */
#include "resp/modes/consistent/node/busy.h"
#include "resp/server/server.h"
#include "resp/session/commands.h"
#include "resp/session/rights.h"

static bool has_option(const cake__resp_call_t *call, const char *option)
{
    for (size_t i = 1; i < call->argc; i++) {
        if (cake__arg_is(call->argv[i], option))
            return true;
    }
    return false;
}

/* A node with a disk has already saved every write. As in Redis, the command has no reply. It waits until the port
 * closes the connection, which is the client's signal that the node is stopping. */
static void run_shutdown(cake__resp_call_t *call)
{
    static const char *const options[] = {"nosave", "save", "now", "force", NULL};
    cake__resp_client_t *client = cake__client_of(call);
    const cake__consistent_t *consistent = &client->server->consistent;
    const bool is_volatile = consistent->dbs != 0 && !consistent->home.runner->is_durable;
    bool is_valid = true;
    for (size_t i = 1; i < call->argc; i++)
        is_valid &= cake__arg_index(call->argv[i], options) >= 0;
    if (client->server->shut_down == NULL || client->connection.batch != NULL) {
        cake__reply_error(&call->reply, "ERR 'shutdown' is not supported: only the Redis clients of `datacake redis` "
                                        "can stop a node; send SIGTERM to its process");
    } else if (client->session.state.is_in_multi) {
        cake__reply_error(&call->reply, "ERR Command not allowed inside a transaction");
    } else if (call->argc == 2 && cake__arg_is(call->argv[1], "abort")) {
        cake__reply_error(&call->reply, "ERR No shutdown in progress.");
    } else if (!is_valid) {
        cake__syntax_error(call);
    } else if (is_volatile && has_option(call, "save") && !has_option(call, "force")) {
        cake__reply_error(&call->reply, "ERR SHUTDOWN SAVE cannot save the data of a node with --storage memory; run "
                                        "datacake export, and then SHUTDOWN NOSAVE");
    } else {
        cake__log(client->server->store->log, CAKE_LOG_INFO, "the Redis user %s has sent SHUTDOWN",
                  cake__user_name(&client->session));
        client->session.awaits_nodes = true;
        cake__busy_kill_all(consistent);
        client->server->shut_down();
    }
}

/* clang-format off */
const cake__command_t cake__shutdown_commands[] = {
    {"shutdown", run_shutdown, -1, CMD_ON_LOOP | CMD_ADMIN | CMD_NO_MULTI | CMD_ALLOW_BUSY, GROUP_SERVER, NO_KEYS,
     "[NOSAVE|SAVE] [NOW] [FORCE] [ABORT]", "Stops this node, if it runs `datacake redis`.", .categories = ACL_ADMIN},
    {NULL},
};
/* clang-format on */
