/* auth.c implements AUTH and ACL, and applies a new set of users to the connections. */
#include "resp/commands/describe.h"
#include "resp/server/server.h"
#include "resp/session/commands.h"
#include "resp/session/rights.h"
#include "resp/session/tracking.h"
#include "storage/storage.h"

#define PASSWORD_BITS_MAX 4096
#define NO_KEY            cake__slice("", 0)

/* ---- users --------------------------------------------------------------------------------------------------------*/

bool cake__login(cake__resp_call_t *call, cake_slice_t name, cake_slice_t password)
{
    const cake_users_t *users = cake__client_of(call)->server->context.users;
    cake_env_t *env = cake__client_of(call)->server->store->env;
    const cake_user_t *user = NULL;
    int err = users != NULL                                         ? cake_users_login(users, name, password, &user)
              : cake__slice_equal(name, cake__slice_str("default")) ? 0
                                                                    : CAKE_EUNAUTHENTICATED;
    if (err == CAKE_EUNAUTHENTICATED)
        cake__protection_note_failed_login(cake__client_of(call));
    if (err == CAKE_EUNAUTHENTICATED)
        cake__reply_error(&call->reply, "WRONGPASS invalid username-password pair or user is disabled.");
    else if (err != 0)
        cake__reply_failure(&call->reply, err, NULL);
    if (err != 0)
        return false;
    cake__session_of(call)->user = user;
    cake__client_of(call)->avoids_eviction &= cake__may_administer(cake__session_of(call));
    env->ops->timer_cancel(env, &cake__client_of(call)->connection.timer);
    return true;
}

/* A connection ends if its user is gone, or may no longer hear what it has subscribed to. */
void cake__users_renew(cake__resp_server_t *server)
{
    cake_users_t *old = server->context.users;
    if (server->next_users == NULL)
        return;
    server->context.users = server->next_users;
    server->next_users = NULL;
    CAKE_LIST_FOR_EACH(link, &server->context.sessions)
    {
        cake__resp_client_t *client = CAKE_CONTAINER_OF(link, cake__resp_client_t, session.link);
        bool was_known = client->session.user != NULL;
        client->session.user = was_known ? cake_users_renew(server->context.users, client->session.user) : NULL;
        client->avoids_eviction &= cake__may_administer(&client->session);
        if ((was_known && client->session.user == NULL) || !cake__may_keep_subscriptions(&client->session))
            cake__client_close(client);
    }
    cake_users_release(old);
}

static void run_auth(cake__resp_call_t *call)
{
    if (call->argc > 3)
        cake__syntax_error(call);
    else if (call->argc == 2 && cake__client_of(call)->server->context.users == NULL)
        cake__reply_error(&call->reply, "ERR AUTH <password> called without any password configured for the default "
                                        "user. Are you sure your configuration is correct?");
    else if (cake__login(call, call->argc == 2 ? cake__slice_str("default") : call->argv[1],
                         call->argv[call->argc - 1]))
        cake__reply_ok(&call->reply);
}

/* ---- ACL: users in the words of Redis. NULL stands for the one there is without a file. ---------------------------*/

static const char *commands_of(const cake_user_t *user)
{
    unsigned rights = user == NULL ? CAKE_MAY_ADMIN : cake_user_rights(user);
    if ((rights & CAKE_MAY_ADMIN) != 0)
        return "+@all";
    if ((rights & CAKE_MAY_WRITE) == 0)
        return "+@all -@admin -@write";
    return (rights & CAKE_MAY_READ) != 0 ? "+@all -@admin" : "+@all -@admin -@read";
}

static void put_patterns(cake__buf_t *text, const cake_user_t *user, const char *sign)
{
    for (size_t i = 0; i == 0 || (user != NULL && cake_user_prefix(user, i).len > 0); i++) {
        const cake_slice_t prefix = user == NULL ? NO_KEY : cake_user_prefix(user, i);
        cake__put_text(text, "%s%s", i == 0 ? "" : " ", sign);
        cake__put_bytes(text, prefix.data, prefix.len);
        cake__put_u8(text, '*');
    }
}

static void list_users(cake__resp_call_t *call)
{
    const cake_users_t *users = cake__client_of(call)->server->context.users;
    size_t count = users == NULL ? 1 : cake_users_count(users);
    cake__buf_t text;
    cake__buf_init(&text, call->txn->alloc);
    cake__reply_array(&call->reply, count);
    for (size_t i = 0; i < count; i++) {
        const cake_user_t *user = users == NULL ? NULL : cake_users_at(users, i);
        const char *name = user == NULL ? "default" : cake_user_name(user);
        if (cake__arg_is(call->argv[1], "users")) {
            cake__reply_text(&call->reply, name);
            continue;
        }
        cake__put_text(&text, "user %s on %s", name, user == NULL ? "nopass " : "");
        put_patterns(&text, user, "~");
        cake__put_u8(&text, ' ');
        put_patterns(&text, user, "&");
        cake__put_text(&text, " %s", commands_of(user));
        cake__reply_buffer(&call->reply, &text);
    }
}

static void get_user(cake__resp_call_t *call)
{
    const cake_users_t *users = cake__client_of(call)->server->context.users;
    const cake_user_t *user = users == NULL ? NULL : cake_users_find(users, call->argv[2]);
    const cake__reply_t *reply = &call->reply;
    cake__buf_t text;
    if (user == NULL && (users != NULL || !cake__slice_equal(call->argv[2], cake__slice_str("default")))) {
        cake__reply_null(reply);
        return;
    }
    cake__buf_init(&text, call->txn->alloc);
    cake__reply_map(reply, 6);
    cake__reply_text(reply, "flags");
    cake__reply_set(reply, user == NULL ? 2 : 1);
    cake__reply_text(reply, "on");
    if (user == NULL)
        cake__reply_text(reply, "nopass");
    cake__reply_text(reply, "passwords");
    cake__reply_array(reply, 0);
    cake__reply_pair(reply, "commands", commands_of(user));
    for (int i = 0; i < 2; i++) {
        cake__reply_text(reply, i == 0 ? "keys" : "channels");
        put_patterns(&text, user, i == 0 ? "~" : "&");
        cake__reply_buffer(reply, &text);
    }
    cake__reply_text(reply, "selectors");
    cake__reply_array(reply, 0);
}

/* SELECT and the commands of pub/sub check their arguments only when they run. */
static bool may_use_arguments(cake__resp_call_t *call)
{
    unsigned db;
    if (call->command->role == ROLE_SELECT)
        return cake__arg_db(call, call->argv[1], &db);
    if (call->command->role == ROLE_PUBLISH)
        return cake__may_use_channel(call, CAKE_MAY_WRITE, call->argv[1], false);
    for (size_t i = 1; call->command->role == ROLE_SUBSCRIBE && i < call->argc; i++) {
        if (!cake__slice_equal(call->argv[i], cake__slice_str(CAKE__INVALIDATIONS)) &&
            !cake__may_use_channel(call, CAKE_MAY_READ, call->argv[i], call->command->variant == CAKE__PATTERN))
            return false;
    }
    return true;
}

/* Runs the real checks as the other user, and turns their error into a string. */
static void reply_rights_of(const cake__resp_call_t *call, const cake_user_t *user, const cake__command_t *command)
{
    cake__resp_client_t *client = cake__client_of(call);
    const cake_user_t *own_user = client->session.user;
    const cake__command_t *own_subcommand = client->session.caller.subcommand;
    cake__buf_t error = {.alloc = call->txn->alloc};
    cake__resp_call_t check = *call;
    check.command = command;
    check.argv += 3;
    check.argc -= 3;
    check.reply.out = &error;
    client->session.user = user;
    client->session.caller.subcommand = NULL;
    const bool is_allowed = (user == NULL || cake__has_rights(&check, client->session.state.db)) &&
                            cake__subcommand_check(&check) && may_use_arguments(&check);
    client->session.user = own_user;
    client->session.caller.subcommand = own_subcommand;
    const cake_slice_t prefix = cake__slice_str("-NOPERM ");
    if (error.err != 0)
        cake__reply_failure(&call->reply, error.err, NULL);
    else if (is_allowed)
        cake__reply_ok(&call->reply);
    else if (cake__slice_has_prefix(cake__buf_slice(&error), prefix))
        cake__reply_bulk(&call->reply, cake__slice(error.data + prefix.len, error.len - prefix.len - 2));
    else
        cake__put_bytes(call->reply.out, error.data, error.len);
    cake__buf_free(&error);
}

static void run_dryrun(cake__resp_call_t *call)
{
    const cake_users_t *users = cake__client_of(call)->server->context.users;
    const cake_user_t *user = users == NULL ? NULL : cake_users_find(users, call->argv[2]);
    const cake__command_t *command =
        cake__command_find(&cake__client_of(call)->server->context.runtime.table, call->argv[3]);
    if (user == NULL && (users != NULL || !cake__slice_equal(call->argv[2], cake__slice_str("default"))))
        cake__reply_error(&call->reply, "ERR User '%.*s' not found", CAKE__QUOTED(call->argv[2]));
    else if (command == NULL)
        cake__reply_error(&call->reply, "ERR Command '%.*s' not found", CAKE__QUOTED(call->argv[3]));
    else if (!cake__arity_fits(command, call->argc - 3))
        cake__reply_error(&call->reply, "ERR wrong number of arguments for '%s' command", command->name);
    else
        reply_rights_of(call, user, command);
}

static void run_genpass(cake__resp_call_t *call)
{
    cake_env_t *env = cake__client_of(call)->server->store->env;
    uint8_t digits[PASSWORD_BITS_MAX / 4];
    int64_t bits = 256;
    if (call->argc > 3) {
        cake__syntax_error(call);
        return;
    }
    if (call->argc == 3 && (!cake__resp_integer(call->argv[2], &bits) || bits <= 0 || bits > PASSWORD_BITS_MAX)) {
        cake__reply_error(&call->reply, "ERR ACL GENPASS requires a number of bits from 1 to %d", PASSWORD_BITS_MAX);
        return;
    }
    const size_t len = (size_t)(bits + 3) / 4;
    env->ops->random(env, digits, len);
    for (size_t i = 0; i < len; i++)
        digits[i] = (uint8_t) "0123456789abcdef"[digits[i] % 16];
    cake__reply_bulk(&call->reply, cake__slice(digits, len));
}

static void who_am_i(cake__resp_call_t *call)
{
    cake__reply_text(&call->reply, cake__user_name(cake__session_of(call)));
}

static void refuse_change(cake__resp_call_t *call)
{
    cake__reply_error(
        &call->reply,
        "ERR users are defined in the --users file: edit it with `datacake user`, then send SIGHUP to the server");
}

/* clang-format off */
static const cake__command_t acl_subcommands[] = {
    {"cat", cake__run_acl_cat, -2, 0, GROUP_SERVER, NO_KEYS,
     "[category]", "Lists the categories, or the commands of one category."},
    {"deluser", refuse_change, -3, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "username...", "Fails, because users are defined in a file.", .categories = ACL_ADMIN},
    {"dryrun", run_dryrun, -4, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "username command [argument...]", "Checks whether a user may run a command.", .categories = ACL_ADMIN},
    {"genpass", run_genpass, -2, 0, GROUP_SERVER, NO_KEYS, "[bits]", "Returns a random password."},
    {"getuser", get_user, 3, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "username", "Returns the rights of a user.", .categories = ACL_ADMIN},
    {"list", list_users, 2, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "", "Lists all users with their rights.", .categories = ACL_ADMIN},
    {"setuser", refuse_change, -3, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "username [rule...]", "Fails, because users are defined in a file.", .categories = ACL_ADMIN},
    {"users", list_users, 2, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "", "Lists the names of all users.", .categories = ACL_ADMIN},
    {"whoami", who_am_i, 2, 0, GROUP_SERVER, NO_KEYS, "", "Returns the user of the connection."},
    HELP_SUBCOMMAND(GROUP_SERVER),
    {NULL},
};

const cake__command_t cake__auth_commands[] = {
    {"acl", cake__run_subcommand, -2, CMD_ON_LOOP | CMD_SENSITIVE, GROUP_SERVER, NO_KEYS,
     "", "Inspects users and their rights.", .subcommands = acl_subcommands},
    {"auth", run_auth, -2,
     CMD_ON_LOOP | CMD_PRIVATE | CMD_FAST | CMD_NO_BATCH | CMD_ALLOW_BUSY | CMD_NO_AUTH | CMD_SENSITIVE,
     GROUP_CONNECTION, NO_KEYS,
     "[username] password", "Logs in as a user."},
    {NULL},
};
/* clang-format on */
