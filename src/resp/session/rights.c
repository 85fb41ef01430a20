#include "resp/session/rights.h"

#include "resp/session/commands.h"
#include "resp/session/tracking.h"

#include "storage/storage.h"

#define NO_KEY cake__slice("", 0)

static bool may(const cake__session_t *session, cake_access_t kind, unsigned db, cake_slice_t key)
{
    if (session->context->users == NULL)
        return true;
    const char *keyspace = db == CAKE__NO_DB ? NULL : session->context->dbs[db].keys.keyspace;
    return session->user != NULL && cake_user_check(session->user, kind, keyspace, key) == CAKE_PERMITTED;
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

static bool refuse_command(cake__resp_call_t *call)
{
    const cake__session_t *session = cake__session_of(call);
    const cake__command_t *subcommand = call->caller->subcommand;
    cake__reply_error(&call->reply, "NOPERM User %s has no permissions to run the '%s%s%s' command",
                      cake__user_name(session), call->command->name, subcommand == NULL ? "" : "|",
                      subcommand == NULL ? "" : subcommand->name);
    return false;
}

bool cake__may_administer(const cake__session_t *session)
{
    return may(session, CAKE_ACCESS_ADMIN, CAKE__NO_DB, NO_KEY);
}

bool cake__is_admin(cake__resp_call_t *call)
{
    return cake__may_administer(cake__session_of(call)) || refuse_command(call);
}

/* What all that fits a pattern begins with. */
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
    cake__reply_error(&call->reply, "NOPERM User %s has no permissions to access the '%.*s' channel",
                      cake__user_name(cake__session_of(call)), CAKE__QUOTED(name));
    return false;
}

/* ---- commands -----------------------------------------------------------------------------------------------------*/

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
        if (!may(session, kind, db, call->argv[at])) {
            cake__reply_error(&call->reply, "NOPERM User %s has no permissions to access the '%.*s' key",
                              cake__user_name(session), CAKE__QUOTED(call->argv[at]));
            return false;
        }
        kind = stores ? CAKE_ACCESS_READ : kind;
    }
    return true;
}

/* Functions are those of all users. */
static bool changes_for_all(const cake__resp_call_t *call)
{
    if (call->command->role != ROLE_FUNCTION)
        return cake__has_flag(call, CMD_ADMIN);
    const cake__command_t *subcommand = cake__command_search(call->command->subcommands, call->argv[1]);
    return subcommand == NULL || (subcommand->flags & CMD_ADMIN) != 0;
}

bool cake__has_rights(cake__resp_call_t *call, unsigned db)
{
    if (cake__has_flag(call, CMD_NO_AUTH))
        return true;
    if (cake__session_of(call)->user == NULL) {
        cake__reply_error(&call->reply, "NOAUTH Authentication required.");
        return false;
    }
    if (changes_for_all(call))
        return cake__is_admin(call);
    return !cake__needs_data(call->command) || cake__has_flag(call, CMD_INDIRECT) || may_use_keys(call, db);
}

bool cake__may_keep_subscriptions(const cake__session_t *session)
{
    bool may_keep = session->interests.counts[CAKE__MONITOR] == 0 || cake__may_administer(session);
    for (cake__interest_kind_t kind = CAKE__CHANNEL; kind <= CAKE__SHARD; kind++) {
        CAKE_LIST_FOR_EACH(link, &session->interests.lists[kind])
        {
            const cake_slice_t name = cake__interest_of_session(link)->topic->name;
            may_keep &= cake__slice_equal(name, cake__slice_str(CAKE__INVALIDATIONS)) ||
                        cake__may_read(session, session->state.db, kind == CAKE__PATTERN ? beginning_of(name) : name);
        }
    }
    return may_keep;
}
