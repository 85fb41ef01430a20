/* Commands about the connection that sends them. */
#include "resp/clients/session.h"

#include "resp/clients/rights.h"

void cake__run_ok(cake__resp_call_t *call)
{
    cake__reply_ok(&call->reply);
}

static void run_ping(cake__resp_call_t *call)
{
    if (call->argc > 2) {
        cake__reply_error(&call->reply, "ERR wrong number of arguments for 'ping' command");
    } else if (cake__outage_affects(cake__client_of(call))) {
        cake__outage_reply(call);
    } else if (call->reply.version < 3 && cake__subscriptions(cake__client_of(call)) > 0) {
        cake__reply_array(&call->reply, 2);
        cake__reply_text(&call->reply, "pong");
        cake__reply_bulk(&call->reply, call->argc == 2 ? call->argv[1] : cake__slice("", 0));
    } else if (call->argc == 2) {
        cake__reply_bulk(&call->reply, call->argv[1]);
    } else {
        cake__reply_status(&call->reply, "PONG");
    }
}

static void run_echo(cake__resp_call_t *call)
{
    cake__reply_bulk(&call->reply, call->argv[1]);
}

static void run_time(cake__resp_call_t *call)
{
    cake__reply_array(&call->reply, 2);
    cake__reply_digits(&call->reply, call->txn->now_ms / 1000);
    cake__reply_digits(&call->reply, call->txn->now_ms % 1000 * 1000);
}

static void run_quit(cake__resp_call_t *call)
{
    cake__reply_ok(&call->reply);
    cake__client_of(call)->ends = true;
}

static void run_reset(cake__resp_call_t *call)
{
    cake__client_reset(cake__client_of(call));
    cake__reply_status(&call->reply, "RESET");
}

bool cake__arg_db(cake__resp_call_t *call, cake_slice_t word, unsigned *db)
{
    const cake__resp_client_t *client = cake__client_of(call);
    int64_t number;
    if (!cake__arg_integer(call, word, &number))
        return false;
    if (number < 0 || number >= CAKE_REDIS_DBS_MAX || !client->server->dbs[number].is_there) {
        cake__reply_error(&call->reply, "ERR DB index is out of range");
        return false;
    }
    if (!cake__may_see_db(client, (unsigned)number)) {
        cake__reply_error(&call->reply, "NOPERM User %s has no permissions to access database %u",
                          cake__user_name(client), (unsigned)number);
        return false;
    }
    *db = (unsigned)number;
    return true;
}

static void run_select(cake__resp_call_t *call)
{
    if (cake__arg_db(call, call->argv[1], &cake__client_of(call)->db))
        cake__reply_ok(&call->reply);
}

bool cake__arg_name(cake__resp_call_t *call, cake_slice_t word, const char *what, char out[CAKE__CLIENT_NAME_MAX])
{
    const uint8_t *at = word.data;
    if (word.len >= CAKE__CLIENT_NAME_MAX) {
        cake__reply_error(&call->reply, "ERR %s cannot be longer than %u bytes.", what, CAKE__CLIENT_NAME_MAX - 1);
        return false;
    }
    for (size_t i = 0; i < word.len; i++) {
        if (at[i] <= ' ' || at[i] > '~') {
            cake__reply_error(&call->reply, "ERR %s cannot contain spaces, newlines or special characters.", what);
            return false;
        }
    }
    if (word.len > 0)
        memcpy(out, word.data, word.len);
    out[word.len] = '\0';
    return true;
}

/* False, with the error: then none of them has taken effect. */
static bool take_hello_options(cake__resp_call_t *call)
{
    char name[CAKE__CLIENT_NAME_MAX];
    const cake_slice_t *login = NULL;
    memcpy(name, cake__client_of(call)->name, sizeof name);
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
    if (cake__is_stranger(cake__client_of(call))) {
        cake__reply_error(&call->reply, "NOAUTH HELLO must be called with the client already authenticated, or with "
                                        "AUTH <user> <pass>");
        return false;
    }
    memcpy(cake__client_of(call)->name, name, sizeof name);
    return true;
}

static void run_hello(cake__resp_call_t *call)
{
    cake__resp_client_t *client = cake__client_of(call);
    const cake__reply_t *reply = &call->reply;
    int64_t version = client->version;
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
    client->version = call->reply.version = (unsigned)version;
    cake__reply_map(reply, 7);
    cake__reply_pair(reply, "server", "redis");
    cake__reply_pair(reply, "version", CAKE__REDIS_VERSION);
    cake__reply_text(reply, "proto");
    cake__reply_integer(reply, version);
    cake__reply_text(reply, "id");
    cake__reply_integer(reply, (int64_t)client->id);
    cake__reply_pair(reply, "mode", "standalone");
    cake__reply_pair(reply, "role", "master");
    cake__reply_text(reply, "modules");
    cake__reply_array(reply, 0);
}

/* clang-format off */
const cake__command_t cake__session_commands[] = {
    {"echo", run_echo, 2, CMD_NO_DATA | CMD_PRIVATE | CMD_FAST, GROUP_CONNECTION, NO_KEYS,
     "message", "Returns its argument."},
    {"hello", run_hello, -1,
     CMD_ON_LOOP | CMD_PRIVATE | CMD_FAST | CMD_NO_BATCH | CMD_ALLOW_BUSY | CMD_NO_AUTH | CMD_SENSITIVE,
     GROUP_CONNECTION, NO_KEYS,
     "[protocol [AUTH username password] [SETNAME name]]", "Selects RESP2 or RESP3, and describes the server."},
    {"ping", run_ping, -1, CMD_NO_DATA | CMD_PRIVATE | CMD_FAST | CMD_ALLOW_SUBSCRIBED, GROUP_CONNECTION, NO_KEYS,
     "[message]", "Tests the connection."},
    {"quit", run_quit, -1,
     CMD_ON_LOOP | CMD_PRIVATE | CMD_FAST | CMD_NO_QUEUE | CMD_NO_BATCH | CMD_ALLOW_SUBSCRIBED |
     CMD_ALLOW_BUSY | CMD_NO_AUTH, GROUP_CONNECTION, NO_KEYS,
     "", "Asks the server to close the connection."},
    {"readonly", cake__run_ok, 1, CMD_NO_DATA | CMD_PRIVATE | CMD_FAST, GROUP_CLUSTER, NO_KEYS,
     "", "Has no effect, because every node serves reads."},
    {"readwrite", cake__run_ok, 1, CMD_NO_DATA | CMD_PRIVATE | CMD_FAST, GROUP_CLUSTER, NO_KEYS,
     "", "Has no effect, because every node serves writes."},
    {"reset", run_reset, 1,
     CMD_ON_LOOP | CMD_FAST | CMD_NO_QUEUE | CMD_NO_BATCH | CMD_ALLOW_SUBSCRIBED | CMD_ALLOW_BUSY | CMD_NO_AUTH,
     GROUP_CONNECTION, NO_KEYS,
     "", "Restores the initial state of the connection."},
    {"select", run_select, 2, CMD_NO_DATA | CMD_PRIVATE | CMD_FAST | CMD_NO_SCRIPT | CMD_ALLOW_BUSY, GROUP_CONNECTION,
     NO_KEYS, "db", "Selects a database.", .role = ROLE_SELECT},
    {"time", run_time, 1, CMD_NO_DATA | CMD_PRIVATE | CMD_FAST, GROUP_SERVER, NO_KEYS,
     "", "Returns the time of this node."},
    {NULL},
};
/* clang-format on */
