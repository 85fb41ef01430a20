/* commands.c implements the commands that need only a session. */
#include "resp/session/commands.h"

#include "resp/session/rights.h"

void cake__run_ok(cake__resp_call_t *call)
{
    cake__reply_ok(&call->reply);
}

static void run_ping(cake__resp_call_t *call)
{
    const cake__mode_t *mode = cake__selected_db(cake__session_of(call))->mode;
    if (call->argc > 2) {
        cake__reply_error(&call->reply, "ERR wrong number of arguments for 'ping' command");
        return;
    }
    if (mode->is_serving != NULL && !mode->is_serving(call))
        return;
    if (call->reply.version < 3 && cake__subscriptions(cake__session_of(call)) > 0) {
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
    const cake__resp_db_t *db = cake__selected_db(cake__session_of(call));
    const uint64_t now_ms = db->exists && db->mode->read_time != NULL ? db->mode->read_time(call) : call->txn->now_ms;
    cake__reply_array(&call->reply, 2);
    cake__reply_digits(&call->reply, now_ms / 1000);
    cake__reply_digits(&call->reply, now_ms % 1000 * 1000);
}

bool cake__arg_db(cake__resp_call_t *call, cake_slice_t arg, unsigned *db)
{
    const cake__session_t *session = cake__session_of(call);
    int64_t number;
    if (!cake__arg_integer(call, arg, &number))
        return false;
    if (session->is_cluster && number != 0)
        return cake__reject(call, "ERR SELECT is not allowed in cluster mode");
    if (number < 0 || number >= CAKE_REDIS_DBS_MAX || !session->context->dbs[number].exists) {
        cake__reply_error(&call->reply, "ERR DB index is out of range");
        return false;
    }
    if (!cake__may_see_db(session, (unsigned)number)) {
        cake__reply_error(&call->reply, "NOPERM User %s has no permissions to access database %u",
                          cake__user_name(session), (unsigned)number);
        return false;
    }
    *db = (unsigned)number;
    return true;
}

static void run_select(cake__resp_call_t *call)
{
    if (cake__arg_db(call, call->argv[1], &cake__session_of(call)->state.db))
        cake__reply_ok(&call->reply);
}

bool cake__arg_name(cake__resp_call_t *call, cake_slice_t arg, const char *what, char out[CAKE__CLIENT_NAME_MAX])
{
    const uint8_t *at = arg.data;
    if (arg.len >= CAKE__CLIENT_NAME_MAX) {
        cake__reply_error(&call->reply, "ERR %s cannot be longer than %u bytes.", what, CAKE__CLIENT_NAME_MAX - 1);
        return false;
    }
    for (size_t i = 0; i < arg.len; i++) {
        if (at[i] <= ' ' || at[i] > '~') {
            cake__reply_error(&call->reply, "ERR %s cannot contain spaces, newlines or special characters.", what);
            return false;
        }
    }
    if (arg.len > 0)
        memcpy(out, arg.data, arg.len);
    out[arg.len] = '\0';
    return true;
}

/* clang-format off */
const cake__command_t cake__session_commands[] = {
    {"echo", run_echo, 2, CMD_NO_DATA | CMD_PRIVATE | CMD_FAST, GROUP_CONNECTION, NO_KEYS,
     "message", "Returns its argument."},
    {"ping", run_ping, -1, CMD_NO_DATA | CMD_PRIVATE | CMD_FAST | CMD_ALLOW_SUBSCRIBED, GROUP_CONNECTION, NO_KEYS,
     "[message]", "Tests the connection.", .role = ROLE_PING},
    {"readonly", cake__run_ok, 1, CMD_NO_DATA | CMD_PRIVATE | CMD_FAST, GROUP_CLUSTER, NO_KEYS,
     "", "Lets the Cluster port serve all reads without MOVED."},
    {"readwrite", cake__run_ok, 1, CMD_NO_DATA | CMD_PRIVATE | CMD_FAST, GROUP_CLUSTER, NO_KEYS,
     "", "Cancels READONLY."},
    {"select", run_select, 2, CMD_NO_DATA | CMD_PRIVATE | CMD_FAST | CMD_NO_SCRIPT | CMD_ALLOW_BUSY, GROUP_CONNECTION,
     NO_KEYS, "db", "Selects a database.", .role = ROLE_SELECT},
    {"time", run_time, 1, CMD_NO_DATA | CMD_PRIVATE | CMD_FAST, GROUP_SERVER, NO_KEYS,
     "", "Returns the time of this node.", .role = ROLE_TIME},
    {NULL},
};
/* clang-format on */
