/* handshake.c implements HELLO, RESET and QUIT. */
#include "resp/server/server.h"
#include "resp/session/commands.h"
#include "resp/session/rights.h"

static void run_quit(cake__resp_call_t *call)
{
    cake__reply_ok(&call->reply);
    cake__session_of(call)->closes_after_reply = true;
}

static void run_reset(cake__resp_call_t *call)
{
    cake__session_reset(cake__session_of(call));
    cake__client_of(call)->avoids_eviction = cake__client_of(call)->reads_from_replicas = false;
    cake__reply_status(&call->reply, "RESET");
}

/* Returns false after an error reply, in which case no option has taken effect. */
static bool take_hello_options(cake__resp_call_t *call)
{
    char name[CAKE__CLIENT_NAME_MAX];
    const cake_slice_t *login = NULL;
    memcpy(name, cake__session_of(call)->name, sizeof name);
    for (size_t i = 2; i < call->argc; i++) {
        if (cake__arg_is(call->argv[i], "auth") && i + 2 < call->argc) {
            login = &call->argv[i + 1];
            i += 2;
        } else if (!cake__arg_is(call->argv[i], "setname") || i + 1 == call->argc) {
            cake__reply_error(&call->reply, "ERR Syntax error in HELLO option '%.*s'", CAKE__QUOTED(call->argv[i]));
            return false;
        } else if (!cake__arg_name(call, call->argv[++i], "Client names", name)) {
            return false;
        }
    }
    if (login != NULL && !cake__login(call, login[0], login[1]))
        return false;
    if (cake__needs_auth(cake__session_of(call))) {
        cake__reply_error(&call->reply, "NOAUTH HELLO must be called with the client already authenticated, or with "
                                        "AUTH <user> <pass>");
        return false;
    }
    memcpy(cake__session_of(call)->name, name, sizeof name);
    return true;
}

static void run_hello(cake__resp_call_t *call)
{
    cake__resp_client_t *client = cake__client_of(call);
    const cake__reply_t *reply = &call->reply;
    int64_t version = client->session.protocol;
    if (call->argc > 1 && !cake__resp_integer(call->argv[1], &version)) {
        cake__reply_error(reply, "ERR Protocol version is not an integer or out of range");
        return;
    }
    if (version < 2 || version > 3) {
        cake__reply_error(reply, "NOPROTO unsupported protocol version");
        return;
    }
    if (!take_hello_options(call))
        return;
    client->session.protocol = call->reply.version = (unsigned)version;
    cake__reply_map(reply, 7);
    cake__reply_pair(reply, "server", "redis");
    cake__reply_pair(reply, "version", CAKE__REDIS_VERSION);
    cake__reply_text(reply, "proto");
    cake__reply_integer(reply, version);
    cake__reply_text(reply, "id");
    cake__reply_integer(reply, (int64_t)client->session.id);
    cake__reply_pair(reply, "mode", client->session.is_cluster ? "cluster" : "standalone");
    cake__reply_pair(reply, "role", "master");
    cake__reply_text(reply, "modules");
    cake__reply_array(reply, 0);
}

/* clang-format off */
const cake__command_t cake__handshake_commands[] = {
    {"hello", run_hello, -1,
     CMD_ON_LOOP | CMD_PRIVATE | CMD_FAST | CMD_NO_BATCH | CMD_ALLOW_BUSY | CMD_NO_AUTH | CMD_SENSITIVE,
     GROUP_CONNECTION, NO_KEYS,
     "[protocol [AUTH username password] [SETNAME name]]", "Selects RESP2 or RESP3, and describes the server."},
    {"quit", run_quit, -1,
     CMD_ON_LOOP | CMD_PRIVATE | CMD_FAST | CMD_NO_QUEUE | CMD_NO_BATCH | CMD_ALLOW_SUBSCRIBED |
     CMD_ALLOW_BUSY | CMD_NO_AUTH, GROUP_CONNECTION, NO_KEYS,
     "", "Asks the server to close the connection."},
    {"reset", run_reset, 1,
     CMD_ON_LOOP | CMD_FAST | CMD_NO_QUEUE | CMD_NO_BATCH | CMD_ALLOW_SUBSCRIBED | CMD_ALLOW_BUSY | CMD_NO_AUTH,
     GROUP_CONNECTION, NO_KEYS,
     "", "Restores the initial state of the connection."},
    {NULL},
};
/* clang-format on */
