/* acl_command.c implements ACL, which changes the replicated users and describes all kinds of users. */
#include "resp/acl/replies.h"
#include "resp/commands/describe.h"
#include "resp/server/auth.h"
#include "resp/session/commands.h"
#include "resp/session/rights.h"
#include "resp/session/tracking.h"
#include "storage/storage.h"
#include "store/frontend.h"

#define PASSWORD_BITS_MAX 4096
#define LOG_COUNT         10 /* ACL LOG returns this many entries by default. */

/* ---- Changes ----------------------------------------------------------------------------------------------------- */

static bool has_administrator(const cake_users_t *users)
{
    for (size_t i = 0; users != NULL && i < cake_users_count(users); i++) {
        if ((cake_user_rights(cake_users_at(users, i)) & CAKE_MAY_ADMIN) != 0)
            return true;
    }
    return false;
}

static void on_changed(void *client)
{
    ((cake__resp_client_t *)client)->session.awaits_nodes = false;
    cake__client_resume(client);
}

/* A change of the default user may cover only the parts that a composed user (acl/file.h) has from the cluster. */
static bool changes_replicated_parts(const cake__resp_server_t *server, const cake__acl_edit_t *edit)
{
    static const char *const flags[] = {"on", "off", "nopass", "resetpass", NULL};
    const cake__acl_user_t *composed = &server->composed_default.user;
    bool is_allowed = edit->verb == CAKE__ACL_SET_USER && cake__acl_is_default(edit->words[0]) &&
                      server->configured_default == composed;
    for (size_t i = 1; i < edit->count && is_allowed && !composed->inherits_permissions; i++)
        is_allowed = cake__arg_index(edit->words[i], flags) >= 0 || cake__acl_is_password_rule(edit->words[i]);
    return is_allowed;
}

/* Returns false after an error reply if a node could not read the changed users. */
static bool check_versions(cake__resp_call_t *call, const cake__acl_edit_t *edit)
{
    char lacking[CAKE__STORE_LACKING_TEXT];
    for (size_t i = 1; edit->verb == CAKE__ACL_SET_USER && i < edit->count; i++) {
        const cake_slice_t rule = edit->words[i];
        const bool is_order = cake__arg_is(rule, CAKE__SLOT_ORDER_RULE);
        if ((is_order || (cake__acl_is_staleness_rule(rule) && !cake__arg_is(rule, "max-staleness=0"))) &&
            cake__store_lacks(cake__session_of(call)->context->store,
                              is_order ? CAKE__FEATURE_SHARED_LOCKS : CAKE__FEATURE_PIPELINES, lacking)) {
            cake__reply_error(&call->reply, "ERR a user cannot have %s, because %s",
                              is_order ? CAKE__SLOT_ORDER_RULE : "max-staleness", lacking);
            return false;
        }
    }
    return true;
}

static void start_change(cake__resp_call_t *call, cake__acl_edit_t edit)
{
    cake__session_t *session = cake__session_of(call);
    cake__resp_context_t *context = session->context;
    const cake__resp_server_t *server = cake__server_of(context);
    cake__acl_outcome_t refusal;
    if (session->state.is_in_multi) {
        cake__reply_error(&call->reply, "ERR users cannot change in a transaction; send the command on its own");
        return;
    }
    if (!check_versions(call, &edit))
        return;
    for (size_t i = 0; i < (edit.verb == CAKE__ACL_SET_USER ? 1 : edit.count); i++) {
        if (cake__find_file_user(context, edit.words[i]) != NULL) {
            cake__reply_error(&call->reply,
                              "ERR user '%.*s' is defined in the --users file or by requirepass: edit the file with "
                              "`datacake user` and send SIGHUP to the server, or run `datacake config set requirepass`",
                              CAKE__QUOTED(edit.words[i]));
            return;
        }
        if (cake__find_configured_user(context, edit.words[i]) != NULL && !changes_replicated_parts(server, &edit)) {
            cake__reply_error(&call->reply,
                              "ERR user '%.*s' is defined in the aclfile or in redis.conf: edit the aclfile and run "
                              "ACL LOAD, or edit redis.conf and restart the node",
                              CAKE__QUOTED(edit.words[i]));
            return;
        }
    }
    const cake__acl_user_t *user = session->access.user;
    const bool is_local =
        user != NULL && user->created == CAKE__ACL_CONFIGURED && user != &server->composed_default.user;
    edit.commands = &context->runtime.table;
    edit.opens_channels = context->opens_channels;
    edit.has_file = context->users != NULL;
    edit.has_file_admin = is_local || has_administrator(context->users);
    const cake__command_t *command = cake__command_find(edit.commands, call->argv[0]);
    const cake__acl_author_t author = {user == &cake__acl_superuser || is_local ? NULL : user, session->access.login,
                                       command, cake__command_resolve(command, call->argv, call->argc)};
    cake__acl_change_drop(session->access.change);
    session->access.changing_command = session->state.commands + 1;
    session->access.change =
        cake__acl_change_start(context->access.replica, &edit, &author, on_changed, cake__client_of(call), &refusal);
    session->awaits_nodes = session->access.change != NULL;
    if (session->access.change == NULL)
        cake__reply_error(&call->reply, "%s", refusal.error);
}

/* The command runs once to start the change, and again to reply. */
static void change_users(cake__resp_call_t *call, cake__acl_edit_t edit)
{
    cake__session_t *session = cake__session_of(call);
    if (!cake__is_changing_users(session)) {
        start_change(call, edit);
        return;
    }
    const cake__acl_outcome_t *outcome = cake__acl_change_outcome(session->access.change);
    if (outcome == NULL)
        return;
    if (outcome->error[0] != '\0')
        cake__reply_error(&call->reply, "%s", outcome->error);
    else if (edit.verb == CAKE__ACL_DELETE_USERS)
        cake__reply_integer(&call->reply, (int64_t)outcome->changed);
    else
        cake__reply_ok(&call->reply);
    cake__acl_change_drop(session->access.change);
    session->access.change = NULL;
    session->closes_after_reply |= session->access.user == &cake__acl_nobody;
}

static void run_setuser(cake__resp_call_t *call)
{
    change_users(call, (cake__acl_edit_t){CAKE__ACL_SET_USER, call->argv + 2, call->argc - 2});
}

static void run_deluser(cake__resp_call_t *call)
{
    change_users(call, (cake__acl_edit_t){CAKE__ACL_DELETE_USERS, call->argv + 2, call->argc - 2});
}

/* A password that is too long is cut to one byte more than the limit, and is then refused. */
void cake__set_default_password(cake__resp_call_t *call, cake_slice_t password)
{
    char rule[1 + CAKE_PASSWORD_MAX + 1] = ">";
    const size_t len = (size_t)cake__min_u64(password.len, sizeof rule - 1);
    if (len > 0)
        memcpy(rule + 1, password.data, len);
    const cake_slice_t words[] = {cake__slice_str(CAKE__ACL_DEFAULT), cake__slice_str("resetpass"),
                                  len == 0 ? cake__slice_str("nopass") : cake__slice(rule, 1 + len)};
    change_users(call, (cake__acl_edit_t){CAKE__ACL_SET_USER, words, CAKE_COUNT_OF(words)});
}

/* ---- Descriptions ------------------------------------------------------------------------------------------------ */

static void reply_line(const cake__resp_call_t *call, const cake__acl_user_t *user)
{
    cake__buf_t text = {.alloc = call->txn->alloc};
    cake__acl_put_line(&text, user);
    cake__reply_buffer(&call->reply, &text);
}

static void reply_name(const cake__resp_call_t *call, const cake__acl_user_t *user)
{
    cake__reply_bulk(&call->reply, user->name);
}

static void reply_details(const cake__resp_call_t *call, const cake__acl_user_t *user)
{
    cake__acl_reply_user(&call->reply, user);
}

typedef void describe_fn(const cake__resp_call_t *call, const cake__acl_user_t *user);

static void describe_file_user(const cake__resp_call_t *call, const cake_user_t *user, describe_fn *describe)
{
    cake__buf_t permissions = {.alloc = call->txn->alloc};
    const cake__acl_user_t equivalent = cake__acl_describe_file_user(user, &permissions);
    if (permissions.err != 0)
        cake__reply_failure(&call->reply, permissions.err, NULL);
    else
        describe(call, &equivalent);
    cake__buf_free(&permissions);
}

/* Describes the user unless another user hides it, and returns whether the user applies. */
static bool describe_acl_user(const cake__resp_call_t *call, const cake__acl_user_t *user, describe_fn *describe)
{
    const bool applies = cake__find_acl_user(cake__session_of(call)->context, user->name) == user;
    if (applies && describe != NULL)
        describe(call, user);
    return applies;
}

/* Returns the number of the users that apply on this node. The function may be NULL. */
static size_t describe_users(const cake__resp_call_t *call, describe_fn *describe)
{
    const cake__resp_context_t *context = cake__session_of(call)->context;
    const cake__resp_server_t *server = cake__server_of(context);
    const cake__acl_set_t *const sets[] = {server->configured_users, context->access.set};
    size_t count = 0;
    for (size_t i = 0; context->users != NULL && i < cake_users_count(context->users); i++) {
        const cake_user_t *user = cake_users_at(context->users, i);
        if (cake__find_file_user(context, cake__slice_str(cake_user_name(user))) != user)
            continue;
        count++;
        if (describe != NULL)
            describe_file_user(call, user, describe);
    }
    count += describe_acl_user(call, &cake__acl_initial_default, describe);
    if (server->configured_default == &server->composed_default.user)
        count += describe_acl_user(call, server->configured_default, describe);
    for (size_t i = 0; i < CAKE_COUNT_OF(sets); i++) {
        for (size_t k = 0; k < cake__acl_count(sets[i]); k++)
            count += describe_acl_user(call, &sets[i]->users[k], describe);
    }
    return count;
}

static void list_users(cake__resp_call_t *call)
{
    cake__reply_array(&call->reply, describe_users(call, NULL));
    (void)describe_users(call, cake__arg_is(call->argv[1], "users") ? reply_name : reply_line);
}

static void get_user(cake__resp_call_t *call)
{
    const cake_user_t *of_file = cake__find_file_user(cake__session_of(call)->context, call->argv[2]);
    const cake__acl_user_t *of_acl = cake__find_acl_user(cake__session_of(call)->context, call->argv[2]);
    if (of_file != NULL)
        describe_file_user(call, of_file, reply_details);
    else if (of_acl != NULL)
        reply_details(call, of_acl);
    else
        cake__reply_null(&call->reply);
}

static void run_log(cake__resp_call_t *call)
{
    cake__resp_context_t *context = cake__session_of(call)->context;
    int64_t count = LOG_COUNT;
    if (call->argc > 3) {
        cake__syntax_error(call);
    } else if (call->argc == 3 && cake__arg_is(call->argv[2], "reset")) {
        cake__acl_log_clear(&context->access.log, context->alloc);
        cake__reply_ok(&call->reply);
    } else if (call->argc == 2 || cake__arg_integer(call, call->argv[2], &count)) {
        cake__acl_log_reply(&context->access.log, &call->reply, count < 0 ? 0 : (uint64_t)count,
                            cake__wall_ms(context->store->env));
    }
}

/* ---- Other subcommands ------------------------------------------------------------------------------------------- */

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
static void reply_rights_of(const cake__resp_call_t *call, cake_slice_t name, const cake__command_t *command)
{
    cake__session_t *session = cake__session_of(call);
    const cake_user_t *own_user = session->user;
    const cake__session_access_t own_access = session->access;
    const cake__command_t *own_subcommand = session->caller.subcommand;
    cake__buf_t error = {.alloc = call->txn->alloc};
    cake__resp_call_t check = *call;
    check.command = command;
    check.argv += 3;
    check.argc -= 3;
    check.reply.out = &error;
    session->user = cake__find_file_user(session->context, name);
    session->access = (cake__session_access_t){.user = cake__find_acl_user(session->context, name), .is_probing = true};
    session->caller.subcommand = NULL;
    const bool is_allowed =
        cake__has_rights(&check, session->state.db) && cake__subcommand_check(&check) && may_use_arguments(&check);
    session->user = own_user;
    session->access = own_access;
    session->caller.subcommand = own_subcommand;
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
    cake__resp_context_t *context = cake__session_of(call)->context;
    const cake__command_t *command = cake__command_find(&context->runtime.table, call->argv[3]);
    if (!cake__user_exists(context, call->argv[2]))
        cake__reply_error(&call->reply, "ERR User '%.*s' not found", CAKE__QUOTED(call->argv[2]));
    else if (command == NULL)
        cake__reply_error(&call->reply, "ERR Command '%.*s' not found", CAKE__QUOTED(call->argv[3]));
    else if (!cake__arity_fits(command, call->argc - 3))
        cake__reply_error(&call->reply, "ERR wrong number of arguments for '%s' command", command->name);
    else
        reply_rights_of(call, call->argv[2], command);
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

/* clang-format off */
static const cake__command_t acl_subcommands[] = {
    {"cat", cake__run_acl_cat, -2, 0, GROUP_SERVER, NO_KEYS,
     "[category]", "Lists the categories, or the commands of one category."},
    {"deluser", run_deluser, -3, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "username...", "Deletes users, and closes their connections on all nodes.", .categories = ACL_ADMIN},
    {"dryrun", run_dryrun, -4, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "username command [argument...]", "Checks whether a user may run a command.", .categories = ACL_ADMIN},
    {"genpass", run_genpass, -2, 0, GROUP_SERVER, NO_KEYS, "[bits]", "Returns a random password."},
    {"getuser", get_user, 3, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "username", "Returns the rights of a user.", .categories = ACL_ADMIN},
    {"list", list_users, 2, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "", "Lists all users with their rights.", .categories = ACL_ADMIN},
    {"load", cake__run_acl_load, 2, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "", "Reads the aclfile of this node again.", .categories = ACL_ADMIN},
    {"log", run_log, -2, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "[count|RESET]", "Lists or clears the denials and failed logins on this node.", .categories = ACL_ADMIN},
    {"setuser", run_setuser, -3, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "username [rule...]", "Creates or changes a user on all nodes.", .categories = ACL_ADMIN},
    {"users", list_users, 2, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "", "Lists the names of all users.", .categories = ACL_ADMIN},
    {"whoami", who_am_i, 2, 0, GROUP_SERVER, NO_KEYS, "", "Returns the user of the connection."},
    HELP_SUBCOMMAND(GROUP_SERVER),
    {NULL},
};

const cake__command_t cake__acl_commands[] = {
    {"acl", cake__run_subcommand, -2, CMD_ON_LOOP | CMD_SENSITIVE, GROUP_SERVER, NO_KEYS,
     "", "Manages users and their rights.", .subcommands = acl_subcommands},
    {NULL},
};
/* clang-format on */
