#include "resp/session/rights.h"

#include <stdio.h>

#include "resp/session/commands.h"
#include "resp/session/tracking.h"

#include "storage/storage.h"

#define NO_KEY cake__slice("", 0)

void cake__log_out(cake__session_t *session)
{
    session->user = NULL;
    session->access.user = session->context->access.open_user;
    session->access.login = (cake__acl_login_t){.unix_ms = cake__wall_ms(session->context->store->env)};
}

/* ---- Denials ----------------------------------------------------------------------------------------------------- */

/* Only a command of a script has a reply that does not go to the connection. */
void cake__report_denial(const cake__resp_call_t *call, cake__acl_reason_t reason, cake_slice_t user,
                         cake_slice_t object)
{
    const cake__session_t *session = cake__session_of(call);
    const cake__acl_context_t context = call->reply.out != &session->out ? CAKE__ACL_IN_SCRIPT
                                        : session->state.is_in_multi     ? CAKE__ACL_IN_MULTI
                                                                         : CAKE__ACL_TOP_LEVEL;
    if (!session->access.is_probing)
        session->context->access.on_denial(call, (cake__acl_denial_t){reason, context, object, user});
}

static bool refuse(cake__resp_call_t *call, cake__acl_reason_t reason, cake_slice_t object)
{
    const char *name = cake__user_name(cake__session_of(call));
    cake__report_denial(call, reason, cake__slice_str(name), object);
    cake__reply_error(&call->reply, "NOPERM User %s has no permissions to %s the '%.*s' %s", name,
                      reason == CAKE__ACL_DENIED_COMMAND ? "run" : "access", CAKE__QUOTED(object),
                      reason == CAKE__ACL_DENIED_COMMAND ? "command"
                      : reason == CAKE__ACL_DENIED_KEY   ? "key"
                                                         : "channel");
    return false;
}

static bool refuse_command(cake__resp_call_t *call)
{
    const cake__command_t *subcommand = call->caller->subcommand;
    char name[96];
    (void)snprintf(name, sizeof name, "%s%s%s", call->command->name, subcommand == NULL ? "" : "|",
                   subcommand == NULL ? "" : subcommand->name);
    return refuse(call, CAKE__ACL_DENIED_COMMAND, cake__slice_str(name));
}

/* ---- Replicated users -------------------------------------------------------------------------------------------- */

/* As in Redis, an unknown subcommand gets its own error, and is no denial. */
static bool check_rules(cake__resp_call_t *call, const cake__acl_user_t *user)
{
    const cake__acl_verdict_t verdict = cake__acl_check(user->permissions, call->command, call->argv, call->argc);
    if (verdict.reason == CAKE__ACL_ALLOWED)
        return true;
    if (verdict.reason != CAKE__ACL_DENIED_COMMAND)
        return refuse(call, verdict.reason, call->argv[verdict.position]);
    if (!cake__subcommand_check(call))
        return false;
    const cake__command_t *row = cake__command_resolve(call->command, call->argv, call->argc);
    call->caller->subcommand = row != call->command ? row : NULL;
    return refuse_command(call);
}

static bool rules_allow_monitor(const cake__session_t *session)
{
    const cake_slice_t name = cake__slice_str("monitor");
    const cake__command_t *command = cake__command_find(&session->context->runtime.table, name);
    return cake__acl_check(session->access.user->permissions, command, &name, 1).reason == CAKE__ACL_ALLOWED;
}

/* ---- Users of the users file ------------------------------------------------------------------------------------- */

static bool may(const cake__session_t *session, cake_access_t kind, unsigned db, cake_slice_t key)
{
    if (session->user == NULL)
        return session->access.user != NULL;
    const char *keyspace = db == CAKE__NO_DB ? NULL : session->context->dbs[db].keys.keyspace;
    return cake_user_check(session->user, kind, keyspace, key) == CAKE_PERMITTED;
}

bool cake__may_read(const cake__session_t *session, unsigned db, cake_slice_t key)
{
    return may(session, CAKE_ACCESS_READ, db, key);
}

bool cake__may_update(const cake__session_t *session, unsigned db, cake_slice_t key)
{
    return may(session, CAKE_ACCESS_UPDATE, db, key);
}

bool cake__may_see_db(const cake__session_t *session, unsigned db)
{
    return session->user == NULL || may(session, CAKE_ACCESS_SELECT, db, NO_KEY);
}

bool cake__may_administer(const cake__session_t *session)
{
    return may(session, CAKE_ACCESS_ADMIN, CAKE__NO_DB, NO_KEY);
}

bool cake__is_admin(cake__resp_call_t *call)
{
    return cake__may_administer(cake__session_of(call)) || refuse_command(call);
}

/* Returns the prefix that all matches of a pattern share. */
static cake_slice_t beginning_of(cake_slice_t pattern)
{
    size_t len = 0;
    while (len < pattern.len && strchr("*?[\\", ((const char *)pattern.data)[len]) == NULL)
        len++;
    return cake__slice(pattern.data, len);
}

/* The server publishes on these channels about the keys of all databases. */
static bool is_server_channel(cake_slice_t name)
{
    return cake__slice_has_prefix(name, cake__slice_str("__keyspace@")) ||
           cake__slice_has_prefix(name, cake__slice_str("__keyevent@")) ||
           cake__slice_equal(name, cake__slice_str(CAKE__INVALIDATIONS));
}

bool cake__may_use_channel(cake__resp_call_t *call, unsigned rights, cake_slice_t name, bool is_pattern)
{
    const cake_access_t kind = rights == CAKE_MAY_WRITE ? CAKE_ACCESS_WRITE : CAKE_ACCESS_READ;
    const unsigned db =
        kind == CAKE_ACCESS_WRITE && is_server_channel(name) ? CAKE__NO_DB : cake__session_of(call)->state.db;
    if (may(cake__session_of(call), kind, db, is_pattern ? beginning_of(name) : name))
        return true;
    return refuse(call, CAKE__ACL_DENIED_CHANNEL, name);
}

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

/* Returns the prefix of all keys that a command without key arguments may return or change. */
static cake_slice_t reach_of(const cake__resp_call_t *call)
{
    const size_t at = call->command->find_pattern == NULL ? 0 : call->command->find_pattern(call->argv, call->argc);
    return at == 0 ? NO_KEY : beginning_of(call->argv[at]);
}

static cake_access_t access_of(const cake__resp_call_t *call)
{
    const unsigned flags = cake__call_flags(call);
    if ((flags & CMD_WRITE) == 0)
        return CAKE_ACCESS_READ;
    return (flags & CMD_BLIND) != 0 ? CAKE_ACCESS_WRITE : CAKE_ACCESS_UPDATE;
}

static bool may_use_keys(cake__resp_call_t *call, unsigned db)
{
    const cake__session_t *session = cake__session_of(call);
    const cake__command_t *command = call->command;
    cake_access_t kind = access_of(call);
    const bool stores = (command->keys[1].flags & KEY_RO) != 0; /* The keys after the first one are sources. */
    const cake_permission_t permission =
        cake_user_check(session->user, kind, session->context->dbs[db].keys.keyspace, NO_KEY);
    if (permission == CAKE_DENIED_ADMIN || permission == CAKE_DENIED_WRITE || permission == CAKE_DENIED_READ)
        return refuse_command(call);
    if (!cake__has_keys(command) || cake__has_flag(call, CMD_ANY_KEY)) {
        bool is_all = command->role == ROLE_FLUSHALL;
        for (unsigned other = 0; is_all && other < CAKE_REDIS_DBS_MAX; other++)
            if (!may(session, kind, other, NO_KEY))
                return refuse_command(call);
        return may(session, kind, is_all ? CAKE__NO_DB : db, reach_of(call)) || refuse_command(call);
    }
    for (size_t at = 0; (at = cake__next_key(call, at)) != 0;) {
        if (!may(session, kind, db, call->argv[at]))
            return refuse(call, CAKE__ACL_DENIED_KEY, call->argv[at]);
        kind = stores ? CAKE_ACCESS_READ : kind;
    }
    return true;
}

/* Returns whether the command affects all users, as a change of the functions does. */
static bool changes_for_all(const cake__resp_call_t *call)
{
    if (cake__command_resolve(call->command, call->argv, call->argc)->role == ROLE_KILL)
        return true;
    if (call->command->role != ROLE_FUNCTION)
        return cake__has_flag(call, CMD_ADMIN);
    const cake__command_t *subcommand = cake__command_search(call->command->subcommands, call->argv[1]);
    return subcommand == NULL || (subcommand->flags & CMD_ADMIN) != 0;
}

/* CLUSTER itself needs no data, but two of its subcommands read keys. */
static bool reads_slot(const cake__resp_call_t *call)
{
    return call->command->group == GROUP_CLUSTER &&
           (cake__command_resolve(call->command, call->argv, call->argc)->flags & CMD_READONLY) != 0;
}

bool cake__has_rights(cake__resp_call_t *call, unsigned db)
{
    const cake__session_t *session = cake__session_of(call);
    if (cake__has_flag(call, CMD_NO_AUTH) || cake__is_changing_users(session))
        return true;
    if (cake__needs_auth(session))
        return cake__reject(call, session->context->access.is_loading && session->context->users == NULL
                                      ? CAKE__USERS_LOADING
                                      : "NOAUTH Authentication required.");
    if (session->user == NULL)
        return check_rules(call, session->access.user);
    if (changes_for_all(call))
        return cake__is_admin(call);
    if (reads_slot(call))
        return may(session, CAKE_ACCESS_READ, db, NO_KEY) || refuse_command(call);
    return !cake__needs_data(call->command) || cake__has_flag(call, CMD_INDIRECT) || may_use_keys(call, db);
}

bool cake__would_have_rights(cake__session_t *session, const cake_slice_t *argv, size_t argc)
{
    if (cake__has_all_rights(session))
        return true;
    cake__buf_t discarded = {.err = CAKE_ETOOBIG}; /* A buffer that has failed accepts no bytes. */
    cake__resp_call_t call = cake__call_of(session, argv, argc);
    call.reply.out = &discarded;
    session->access.is_probing = true;
    const bool has_rights = cake__has_rights(&call, session->state.db);
    session->access.is_probing = false;
    return has_rights;
}

static bool may_keep_channel(const cake__session_t *session, cake_slice_t name, bool is_pattern)
{
    if (session->access.user != NULL)
        return cake__acl_has_channel(session->access.user->permissions, name, is_pattern);
    return cake__slice_equal(name, cake__slice_str(CAKE__INVALIDATIONS)) ||
           cake__may_read(session, session->state.db, is_pattern ? beginning_of(name) : name);
}

bool cake__may_keep_subscriptions(const cake__session_t *session)
{
    bool may_keep = session->interests.counts[CAKE__MONITOR] == 0 ||
                    (session->access.user != NULL ? rules_allow_monitor(session) : cake__may_administer(session));
    for (cake__interest_kind_t kind = CAKE__CHANNEL; kind <= CAKE__SHARD; kind++) {
        CAKE_LIST_FOR_EACH(link, &session->interests.lists[kind])
        may_keep &= may_keep_channel(session, cake__interest_of_session(link)->topic->name, kind == CAKE__PATTERN);
    }
    return may_keep;
}
