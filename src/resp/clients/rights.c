#include "resp/clients/rights.h"

#include "resp/clients/session.h"
#include "resp/clients/tracking.h"
#include "resp/scripts/script.h"
#include "storage/storage.h"

#define PASSWORD_BITS_MAX 4096
#define NO_KEY            cake__slice("", 0)

static bool may(const cake__resp_client_t *client, cake_access_t kind, unsigned db, cake_slice_t key)
{
    if (client->server->users == NULL)
        return true;
    const char *keyspace = db == CAKE__NO_DB ? NULL : client->server->dbs[db].keys.keyspace;
    return client->user != NULL && cake_user_check(client->user, kind, keyspace, key) == CAKE_PERMITTED;
}

bool cake__may_read(const cake__resp_client_t *client, unsigned db, cake_slice_t key)
{
    return may(client, CAKE_ACCESS_READ, db, key);
}

bool cake__may_update(const cake__resp_client_t *client, unsigned db, cake_slice_t key)
{
    return may(client, CAKE_ACCESS_UPDATE, db, key);
}

bool cake__may_see_db(const cake__resp_client_t *client, unsigned db)
{
    return client->user == NULL || may(client, CAKE_ACCESS_SELECT, db, NO_KEY);
}

static bool refuse_command(cake__resp_call_t *call)
{
    const cake__resp_client_t *client = call->client;
    const char *part = client->last_subcommand;
    cake__reply_error(&call->reply, "NOPERM User %s has no permissions to run the '%s%s%s' command",
                      cake__user_name(client), cake__command_find(&client->server->table, call->argv[0])->name,
                      part == NULL ? "" : "|", part == NULL ? "" : part);
    return false;
}

bool cake__may_administer(const cake__resp_client_t *client)
{
    return may(client, CAKE_ACCESS_ADMIN, CAKE__NO_DB, NO_KEY);
}

bool cake__is_admin(cake__resp_call_t *call)
{
    return cake__may_administer(call->client) || refuse_command(call);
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
    const unsigned db = kind == CAKE_ACCESS_WRITE && is_server_channel(name) ? CAKE__NO_DB : call->client->db;
    if (may(call->client, kind, db, is_pattern ? beginning_of(name) : name))
        return true;
    cake__reply_error(&call->reply, "NOPERM User %s has no permissions to access the '%.*s' channel",
                      cake__user_name(call->client), CAKE__QUOTED(name));
    return false;
}

/* ---- commands -----------------------------------------------------------------------------------------------------*/

/* Of a command that names no keys: what all begin with that it may tell or change. */
static cake_slice_t reach_of(const cake__resp_call_t *call)
{
    cake_slice_t pattern = cake__arg_is(call->argv[0], "keys") ? call->argv[1] : NO_KEY;
    for (size_t i = 2; cake__arg_is(call->argv[0], "scan") && i + 1 < call->argc; i += 2)
        pattern = cake__arg_is(call->argv[i], "match") ? call->argv[i + 1] : pattern;
    return beginning_of(pattern);
}

static cake_access_t access_of(const cake__resp_call_t *call, const cake__listed_t *listed)
{
    bool is_blind = (listed->flags & CAKE__COMMAND_BLIND) != 0;
    for (size_t i = 3; i < call->argc && cake__arg_is(call->argv[0], "set"); i += 2)
        is_blind &= cake__arg_is(call->argv[i], "ex") || cake__arg_is(call->argv[i], "px");
    if (!cake__command_writes(listed->command, call->argv, call->argc))
        return CAKE_ACCESS_READ;
    return is_blind ? CAKE_ACCESS_WRITE : CAKE_ACCESS_UPDATE;
}

static bool may_use_keys(cake__resp_call_t *call, const cake__listed_t *listed, unsigned db)
{
    const cake__resp_client_t *client = call->client;
    const cake__command_t *command = listed->command;
    cake_access_t kind = access_of(call, listed);
    bool stores = (listed->flags & CAKE__COMMAND_STORES) != 0;
    const cake_permission_t permission =
        cake_user_check(client->user, kind, client->server->dbs[db].keys.keyspace, NO_KEY);
    if (permission == CAKE_DENIED_ADMIN || permission == CAKE_DENIED_WRITE || permission == CAKE_DENIED_READ)
        return refuse_command(call);
    if (command->first == 0 || (listed->flags & CAKE__COMMAND_ANY_KEY) != 0) {
        bool is_all = cake__arg_is(call->argv[0], "flushall");
        for (unsigned other = 0; is_all && other < CAKE_REDIS_DBS_MAX; other++)
            if (!may(client, kind, other, NO_KEY))
                return refuse_command(call);
        return may(client, kind, is_all ? CAKE__NO_DB : db, reach_of(call)) || refuse_command(call);
    }
    for (size_t at = 0; (at = cake__command_next_key(command, call->argv, call->argc, at)) != 0;) {
        if (!may(client, kind, db, call->argv[at])) {
            cake__reply_error(&call->reply, "NOPERM User %s has no permissions to access the '%.*s' key",
                              cake__user_name(client), CAKE__QUOTED(call->argv[at]));
            return false;
        }
        kind = stores ? CAKE_ACCESS_READ : kind;
    }
    return true;
}

/* Functions are those of all users. */
static bool changes_for_all(const cake__resp_call_t *call, const cake__listed_t *listed)
{
    if (listed->command->run == cake__command_function)
        return !cake__arg_is(call->argv[1], "list") && !cake__arg_is(call->argv[1], "stats");
    return (listed->flags & CAKE__COMMAND_ADMIN) != 0;
}

bool cake__has_rights(cake__resp_call_t *call, const cake__listed_t *listed, unsigned db)
{
    if ((listed->flags & CAKE__COMMAND_OPEN) != 0)
        return true;
    if (call->client->user == NULL) {
        cake__reply_error(&call->reply, "NOAUTH Authentication required.");
        return false;
    }
    if (changes_for_all(call, listed))
        return cake__is_admin(call);
    return !cake__needs_data(listed) || (listed->flags & CAKE__COMMAND_NO_KEYS) != 0 || may_use_keys(call, listed, db);
}

/* ---- users --------------------------------------------------------------------------------------------------------*/

bool cake__login(cake__resp_call_t *call, cake_slice_t name, cake_slice_t password)
{
    const cake_users_t *users = call->client->server->users;
    cake_env_t *env = call->client->server->store->env;
    const cake_user_t *user = NULL;
    int err = users != NULL                                         ? cake_users_login(users, name, password, &user)
              : cake__slice_equal(name, cake__slice_str("default")) ? 0
                                                                    : CAKE_EUNAUTHENTICATED;
    if (err == CAKE_EUNAUTHENTICATED)
        cake__protection_note_failed_login(call->client);
    if (err == CAKE_EUNAUTHENTICATED)
        cake__reply_error(&call->reply, "WRONGPASS invalid username-password pair or user is disabled.");
    else if (err != 0)
        cake__reply_failure(&call->reply, err, NULL);
    if (err != 0)
        return false;
    call->client->user = user;
    call->client->avoids_eviction &= cake__may_administer(call->client);
    env->ops->timer_cancel(env, &call->client->timer);
    return true;
}

static bool may_stay(cake__resp_client_t *client)
{
    bool stays = client->interests.counts[CAKE__MONITOR] == 0 || may(client, CAKE_ACCESS_ADMIN, CAKE__NO_DB, NO_KEY);
    for (cake__interest_kind_t kind = CAKE__CHANNEL; kind <= CAKE__SHARD; kind++) {
        CAKE_LIST_FOR_EACH(link, &client->interests.lists[kind])
        {
            cake_slice_t name = cake__interest_of_client(link)->topic->name;
            stays &= cake__slice_equal(name, cake__slice_str(CAKE__INVALIDATIONS)) ||
                     may(client, CAKE_ACCESS_READ, client->db, kind == CAKE__PATTERN ? beginning_of(name) : name);
        }
    }
    return stays;
}

/* A connection ends if its user is gone, or may no longer hear what it has subscribed to. */
void cake__users_renew(cake__resp_server_t *server)
{
    cake_users_t *old = server->users;
    if (server->next_users == NULL)
        return;
    server->users = server->next_users;
    server->next_users = NULL;
    CAKE_LIST_FOR_EACH(link, &server->clients)
    {
        cake__resp_client_t *client = CAKE_CONTAINER_OF(link, cake__resp_client_t, link);
        bool was_known = client->user != NULL;
        client->user = was_known ? cake_users_renew(server->users, client->user) : NULL;
        client->avoids_eviction &= cake__may_administer(client);
        if ((was_known && client->user == NULL) || !may_stay(client))
            cake__client_close(client);
    }
    cake_users_release(old);
}

static void run_auth(cake__resp_call_t *call)
{
    if (call->argc > 3)
        cake__syntax_error(call);
    else if (call->argc == 2 && call->client->server->users == NULL)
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
    const cake_users_t *users = call->client->server->users;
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
    const cake_users_t *users = call->client->server->users;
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
    if (cake__is_named(call, "select"))
        return cake__arg_db(call, call->argv[1], &db);
    static const char *const names[] = {"publish", "spublish", "subscribe", "ssubscribe", "psubscribe", NULL};
    const int command = cake__arg_index(call->argv[0], names);
    if (command == 0 || command == 1)
        return cake__may_use_channel(call, CAKE_MAY_WRITE, call->argv[1], false);
    for (size_t i = 1; command >= 0 && i < call->argc; i++) {
        if (!cake__slice_equal(call->argv[i], cake__slice_str(CAKE__INVALIDATIONS)) &&
            !cake__may_use_channel(call, CAKE_MAY_READ, call->argv[i], cake__is_named(call, "psubscribe")))
            return false;
    }
    return true;
}

/* Runs the real checks as the other user, and turns their error into a string. */
static void reply_rights_of(const cake__resp_call_t *call, const cake_user_t *user, const cake__listed_t *listed)
{
    cake__resp_client_t *client = call->client;
    const cake_user_t *own_user = client->user;
    const char *own_subcommand = client->last_subcommand;
    cake__buf_t error = {.alloc = call->txn->alloc};
    cake__resp_call_t check = *call;
    check.argv += 3;
    check.argc -= 3;
    check.reply.out = &error;
    client->user = user;
    client->last_subcommand = NULL;
    const bool is_allowed = (user == NULL || cake__has_rights(&check, listed, client->db)) &&
                            cake__subcommand_check(&check, listed) && may_use_arguments(&check);
    client->user = own_user;
    client->last_subcommand = own_subcommand;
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
    const cake_users_t *users = call->client->server->users;
    const cake_user_t *user = users == NULL ? NULL : cake_users_find(users, call->argv[2]);
    const cake__listed_t *listed = cake__listed_find(&call->client->server->table, call->argv[3]);
    if (user == NULL && (users != NULL || !cake__slice_equal(call->argv[2], cake__slice_str("default"))))
        cake__reply_error(&call->reply, "ERR User '%.*s' not found", CAKE__QUOTED(call->argv[2]));
    else if (listed == NULL)
        cake__reply_error(&call->reply, "ERR Command '%.*s' not found", CAKE__QUOTED(call->argv[3]));
    else if (!cake__words_fit(listed->command->words, call->argc - 3))
        cake__reply_error(&call->reply, "ERR wrong number of arguments for '%s' command", listed->command->name);
    else
        reply_rights_of(call, user, listed);
}

static void run_genpass(cake__resp_call_t *call)
{
    cake_env_t *env = call->client->server->store->env;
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
    cake__reply_text(&call->reply, cake__user_name(call->client));
}

static void refuse_change(cake__resp_call_t *call)
{
    cake__reply_error(
        &call->reply,
        "ERR users are defined in the --users file: edit it with `datacake user`, then send SIGHUP to the server");
}

static void run_acl(cake__resp_call_t *call)
{
    static const cake__subcommand_t rows[] = {
        {"cat", cake__run_acl_cat, -2, false}, {"deluser", refuse_change, -3, true},
        {"dryrun", run_dryrun, -4, true},      {"genpass", run_genpass, -2, false},
        {"getuser", get_user, 3, true},        {"list", list_users, 2, true},
        {"setuser", refuse_change, -3, true},  {"users", list_users, 2, true},
        {"whoami", who_am_i, 2, false},        {NULL},
    };
    cake__run_subcommand(call, "acl", rows);
}

const cake__command_t cake__rights_commands[] = {
    {"acl", run_acl, -2, CAKE__COMMAND_STATE | CAKE__COMMAND_SECRET, 0, 0, 0},
    {"auth", run_auth, -2, CAKE__COMMAND_STATE | CAKE__COMMAND_OPEN | CAKE__COMMAND_SECRET, 0, 0, 0},
    {NULL},
};
