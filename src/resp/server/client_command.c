/* CLIENT: what connections say of themselves, and what an operator does with them. */
#include "resp/session/rights.h"
#include "resp/session/commands.h"
#include "resp/session/tracking.h"
#include "resp/server/server.h"

static cake__resp_client_t *client_at(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, cake__resp_client_t, session.link);
}

static void run_id(cake__resp_call_t *call)
{
    cake__reply_integer(&call->reply, (int64_t)cake__session_of(call)->id);
}

static void run_getname(cake__resp_call_t *call)
{
    if (cake__session_of(call)->name[0] == '\0')
        cake__reply_null(&call->reply);
    else
        cake__reply_text(&call->reply, cake__session_of(call)->name);
}

static void run_setname(cake__resp_call_t *call)
{
    if (cake__arg_name(call, call->argv[2], "Client names", cake__session_of(call)->name))
        cake__reply_ok(&call->reply);
}

static void run_setinfo(cake__resp_call_t *call)
{
    cake__resp_client_t *client = cake__client_of(call);
    bool is_name = cake__arg_is(call->argv[2], "lib-name");
    if (!is_name && !cake__arg_is(call->argv[2], "lib-ver"))
        cake__reply_error(&call->reply, "ERR Unrecognized option '%.*s'", CAKE__QUOTED(call->argv[2]));
    else if (cake__arg_name(call, call->argv[3], is_name ? "lib-name" : "lib-ver",
                            is_name ? client->library : client->library_version))
        cake__reply_ok(&call->reply);
}

static void run_reply(cake__resp_call_t *call)
{
    cake__resp_client_t *client = cake__client_of(call);
    if (cake__arg_is(call->argv[2], "on")) {
        client->session.is_silent = false;
        client->session.state.skips = 0;
    } else if (cake__arg_is(call->argv[2], "off")) {
        client->session.is_silent = true;
    } else if (cake__arg_is(call->argv[2], "skip")) {
        client->session.state.skips = 2;
    } else {
        cake__syntax_error(call);
        return;
    }
    cake__reply_ok(&call->reply);
}

/* Only an admin can exempt a connection from the limit on buffers, because that limit protects the other users. */
static void run_switch(cake__resp_call_t *call)
{
    cake__resp_client_t *client = cake__client_of(call);
    const bool is_on = cake__arg_is(call->argv[2], "on");
    if (!is_on && !cake__arg_is(call->argv[2], "off")) {
        cake__syntax_error(call);
        return;
    }
    if (cake__arg_is(call->argv[1], "no-touch"))
        client->session.keeps_idle_times = is_on;
    else
        client->avoids_eviction = is_on && cake__may_administer(&client->session);
    cake__reply_ok(&call->reply);
}

/* ---- descriptions -------------------------------------------------------------------------------------------------*/

#define FLAG_LETTERS "OPxbtRBdeT"

static void format_flags(const cake__resp_client_t *client, char text[sizeof FLAG_LETTERS])
{
    const bool has[] = {client->session.interests.counts[CAKE__MONITOR] > 0,
                        cake__subscriptions(&client->session) > 0,
                        client->session.state.is_in_multi,
                        client->session.blocking.is_blocked || client->session.status == CAKE__SESSION_HELD ||
                            client->session.obstacle == CAKE__OBSTACLE_PAUSE,
                        client->session.tracking.is_on,
                        client->session.tracking.is_broken,
                        client->session.tracking.is_broadcast,
                        client->session.is_watch_broken,
                        client->avoids_eviction,
                        client->session.keeps_idle_times};
    size_t len = 0;
    for (size_t i = 0; i < CAKE_COUNT_OF(has); i++)
        if (has[i])
            text[len++] = FLAG_LETTERS[i];
    if (len == 0)
        text[len++] = 'N';
    text[len] = '\0';
}

static unsigned long long seconds_since(uint64_t then_ms, uint64_t now_ms)
{
    return (now_ms - cake__min_u64(then_ms, now_ms)) / 1000;
}

/* The environment does not reveal file descriptors, so fd is -1. */
static void describe(cake__buf_t *text, const cake__resp_client_t *client, uint64_t now_ms)
{
    char addr[CAKE_ADDR_TEXT_MAX], own_addr[CAKE_ADDR_TEXT_MAX], flags[sizeof FLAG_LETTERS];
    const size_t *counts = client->session.interests.counts;
    const char *part = client->session.caller.subcommand == NULL ? NULL : client->session.caller.subcommand->name;
    size_t argv_bytes = client->session.request.capacity * sizeof(cake_slice_t);
    size_t out_bytes = client->session.out.capacity + client->connection.sent.capacity;
    cake_addr_format(&client->session.peer, addr);
    cake_addr_format(&client->server->context.addr, own_addr);
    format_flags(client, flags);
    cake__put_text(text, "id=%llu addr=%s laddr=%s fd=-1 name=%s age=%llu idle=%llu flags=%s",
                   (unsigned long long)client->session.id, addr, own_addr, client->session.name,
                   seconds_since(client->since_ms, now_ms), seconds_since(client->active_ms, now_ms), flags);
    cake__put_text(text, " db=%u sub=%zu psub=%zu ssub=%zu multi=%lld watch=%zu", client->session.state.db,
                   counts[CAKE__CHANNEL], counts[CAKE__PATTERN], counts[CAKE__SHARD],
                   client->session.state.is_in_multi ? (long long)client->session.state.multi.count : -1,
                   counts[CAKE__WATCHED]);
    cake__put_text(text, " qbuf=%zu qbuf-free=%zu argv-mem=%zu multi-mem=%zu rbs=%zu rbp=%zu",
                   client->session.in.len - client->session.state.offset,
                   client->session.in.capacity - client->session.in.len, argv_bytes, client->session.queued.capacity,
                   client->session.out.capacity, client->session.out.len);
    cake__put_text(text, " obl=%zu oll=0 omem=%zu tot-mem=%zu events=%s%s",
                   client->session.out.len + client->connection.sent.len, out_bytes,
                   sizeof *client + client->session.in.capacity + argv_bytes + client->session.queued.capacity +
                       out_bytes,
                   client->connection.is_stopped ? "" : "r", client->connection.is_writing ? "w" : "");
    cake__put_text(text, " cmd=%s%s%s user=%s redir=%lld resp=%u",
                   client->last_command == NULL ? "NULL" : client->last_command, part == NULL ? "" : "|",
                   part == NULL ? "" : part, cake__user_name(&client->session),
                   (long long)cake__redirect_of(&client->session), client->session.protocol);
    cake__put_text(text, " lib-name=%s lib-ver=%s", client->library, client->library_version);
}

/* The counters are newer than Redis 7.2. CLIENT INFO omits them, because some libraries reject unknown fields there. */
static void describe_with_counters(cake__buf_t *text, const cake__resp_client_t *client, uint64_t now_ms)
{
    describe(text, client, now_ms);
    const uint64_t commands = client->session.state.commands + client->session.nested_commands;
    cake__put_text(text, " tot-net-in=%llu tot-net-out=%llu tot-cmds=%llu\n",
                   (unsigned long long)client->connection.bytes_in, (unsigned long long)client->connection.bytes_out,
                   (unsigned long long)commands);
}

static void run_info(cake__resp_call_t *call)
{
    cake__buf_t text;
    cake__buf_init(&text, call->txn->alloc);
    describe(&text, cake__client_of(call), call->txn->now_ms);
    cake__put_u8(&text, '\n');
    cake__reply_verbatim(&call->reply, &text);
}

/* ---- LIST and KILL ------------------------------------------------------------------------------------------------*/

static bool is_at(const cake_addr_t *addr, cake_slice_t text)
{
    char own[CAKE_ADDR_TEXT_MAX];
    cake_addr_format(addr, own);
    return cake__slice_equal(text, cake__slice_str(own));
}

/* The order is that of the names in read_filter. The prefix "not-" negates the fields before FILTER_MAXAGE. */
typedef enum client_filter_field {
    FILTER_UNKNOWN = -1,
    FILTER_ID,
    FILTER_TYPE,
    FILTER_USER,
    FILTER_ADDR,
    FILTER_LADDR,
    FILTER_IP,
    FILTER_NAME,
    FILTER_LIBRARY,
    FILTER_LIBRARY_VERSION,
    FILTER_FLAGS,
    FILTER_DB,
    FILTER_MAXAGE,
    FILTER_IDLE,
    FILTER_SKIPME,
} client_filter_field_t;

typedef struct client_filter {
    client_filter_field_t field;
    bool is_negated;
    size_t value; /* This is the position of the value. ID accepts several values. */
    size_t end;   /* The next filter starts at this position. */
} client_filter_t;

static client_filter_t read_filter(const cake__resp_call_t *call, size_t at)
{
    static const char *const names[] = {"id",      "type",  "user", "addr",   "laddr", "ip",     "name", "lib-name",
                                        "lib-ver", "flags", "db",   "maxage", "idle",  "skipme", NULL};
    const cake_slice_t arg = call->argv[at];
    const size_t prefix = arg.len > 4 && cake__arg_is(cake__slice(arg.data, 4), "not-") ? 4 : 0;
    const cake_slice_t name = prefix == 0 ? arg : cake__slice((const char *)arg.data + prefix, arg.len - prefix);
    client_filter_t filter = {(client_filter_field_t)cake__arg_index(name, names), prefix > 0, at + 1, at + 2};
    int64_t id;
    if (filter.end > call->argc || (filter.is_negated && filter.field >= FILTER_MAXAGE))
        filter.field = FILTER_UNKNOWN;
    while (filter.field == FILTER_ID && filter.end < call->argc && cake__resp_integer(call->argv[filter.end], &id))
        filter.end++;
    return filter;
}

/* Returns whether `letters` contains every letter of `wanted`. */
static bool has_letters(const char *letters, cake_slice_t wanted)
{
    for (size_t i = 0; i < wanted.len; i++) {
        const char letter = ((const char *)wanted.data)[i];
        if (letter == '\0' || strchr(letters, letter) == NULL)
            return false;
    }
    return true;
}

/* Replies with an error, and returns false, if the value is invalid. */
static bool check_filter_value(cake__resp_call_t *call, client_filter_field_t field, cake_slice_t value)
{
    static const char *const types[] = {"normal", "pubsub", "master", "primary", "replica", "slave", NULL};
    const cake_users_t *users = cake__client_of(call)->server->context.users;
    const bool is_age = field == FILTER_MAXAGE || field == FILTER_IDLE;
    const char *name = field == FILTER_ID ? "client-id" : field == FILTER_IDLE ? "idle" : "maxage";
    int64_t number = 0;
    const bool is_number = cake__resp_integer(value, &number);
    if (field == FILTER_SKIPME && !cake__arg_is(value, "yes") && !cake__arg_is(value, "no"))
        cake__syntax_error(call);
    else if (is_age && !is_number)
        cake__reply_error(&call->reply, "ERR %s is not an integer or out of range", name);
    else if ((is_age || field == FILTER_ID) && (!is_number || number <= 0))
        cake__reply_error(&call->reply, "ERR %s should be greater than 0", name);
    else if (field == FILTER_DB && (!is_number || number < 0 || number >= CAKE_REDIS_DBS_MAX))
        cake__reply_error(&call->reply, "ERR DB index is out of range");
    else if (field == FILTER_FLAGS && (value.len == 0 || !has_letters("N" FLAG_LETTERS, value)))
        cake__reply_error(&call->reply, "ERR Unknown flags '%.*s': use N" FLAG_LETTERS, CAKE__QUOTED(value));
    else if (field == FILTER_TYPE && cake__arg_index(value, types) < 0)
        cake__reply_error(&call->reply, "ERR Unknown client type '%.*s'", CAKE__QUOTED(value));
    else if (field == FILTER_USER &&
             (users == NULL ? !cake__arg_is(value, "default") : cake_users_find(users, value) == NULL))
        cake__reply_error(&call->reply, "ERR No such user '%.*s'", CAKE__QUOTED(value));
    else
        return true;
    return false;
}

/* Replies with an error, and returns false, unless all words after the subcommand are valid filters. */
static bool are_filters(cake__resp_call_t *call)
{
    for (size_t at = 2; at < call->argc;) {
        const client_filter_t filter = read_filter(call, at);
        if (filter.field == FILTER_UNKNOWN)
            return cake__syntax_error(call);
        for (at = filter.value; at < filter.end; at++) {
            if (!check_filter_value(call, filter.field, call->argv[at]))
                return false;
        }
    }
    return true;
}

const char *cake__split_address(char *text)
{
    char *colon = strrchr(text, ':');
    if (colon == NULL)
        return "0";
    *colon = '\0';
    if (text[0] == '[') {
        memmove(text, text + 1, strlen(text));
        text[strlen(text) - 1] = '\0';
    }
    return colon + 1;
}

void cake__format_ip(const cake_addr_t *addr, char out[CAKE_ADDR_TEXT_MAX])
{
    cake_addr_format(addr, out);
    (void)cake__split_address(out);
}

static bool fits_filter(const cake__resp_client_t *client, client_filter_field_t field, cake_slice_t value,
                        uint64_t now_ms)
{
    char flags[sizeof FLAG_LETTERS], ip[CAKE_ADDR_TEXT_MAX];
    int64_t number = 0;
    (void)cake__resp_integer(value, &number);
    switch (field) {
    case FILTER_ID:
        return client->session.id == (uint64_t)number;
    case FILTER_TYPE:
        return cake__arg_is(value, cake__subscriptions(&client->session) > 0 ? "pubsub" : "normal");
    case FILTER_USER:
        return cake__slice_equal(value, cake__slice_str(cake__user_name(&client->session)));
    case FILTER_ADDR:
        return is_at(&client->session.peer, value);
    case FILTER_LADDR:
        return is_at(&client->server->context.addr, value);
    case FILTER_IP:
        cake__format_ip(&client->session.peer, ip);
        return cake__slice_equal(value, cake__slice_str(ip));
    case FILTER_NAME:
        return cake__slice_equal(value, cake__slice_str(client->session.name));
    case FILTER_LIBRARY:
        return cake__slice_equal(value, cake__slice_str(client->library));
    case FILTER_LIBRARY_VERSION:
        return cake__slice_equal(value, cake__slice_str(client->library_version));
    case FILTER_FLAGS:
        format_flags(client, flags);
        return has_letters(flags, value);
    case FILTER_DB:
        return client->session.state.db == number;
    case FILTER_MAXAGE:
        return seconds_since(client->since_ms, now_ms) >= (uint64_t)number;
    case FILTER_IDLE:
        return seconds_since(client->active_ms, now_ms) >= (uint64_t)number;
    default:
        return true;
    }
}

static bool fits_filters(const cake__resp_call_t *call, const cake__resp_client_t *client, bool skips_caller)
{
    for (size_t at = 2; at < call->argc;) {
        const client_filter_t filter = read_filter(call, at);
        bool fits = false;
        for (at = filter.value; at < filter.end; at++)
            fits |= fits_filter(client, filter.field, call->argv[at], call->txn->now_ms);
        if (fits == filter.is_negated)
            return false;
        if (filter.field == FILTER_SKIPME)
            skips_caller = cake__arg_is(call->argv[filter.value], "yes");
    }
    return !client->session.is_closing && !(skips_caller && client == cake__client_of(call));
}

static cake__resp_client_t *find_client(const cake__resp_call_t *call, int64_t id)
{
    const cake__session_t *session = cake__map_get_u64(&cake__session_of(call)->context->by_id, (uint64_t)id);
    return session == NULL || session->is_closing ? NULL : cake__client_of_session(session);
}

static bool has_filter_after_ids(const cake__resp_call_t *call)
{
    const client_filter_t ids = read_filter(call, 2);
    return ids.end < call->argc && read_filter(call, ids.end).field >= 0;
}

static void run_list(cake__resp_call_t *call)
{
    cake__list_t *clients = &cake__client_of(call)->server->context.sessions;
    bool has_ids = call->argc > 3 && cake__arg_is(call->argv[2], "id") && !has_filter_after_ids(call);
    cake__buf_t text;
    if (!has_ids && !are_filters(call))
        return;
    cake__buf_init(&text, call->txn->alloc);
    for (size_t i = 3; has_ids && i < call->argc; i++) {
        int64_t id;
        if (!cake__resp_integer(call->argv[i], &id)) {
            cake__reply_error(&call->reply, "ERR Invalid client ID");
            cake__buf_free(&text);
            return;
        }
        if (find_client(call, id) != NULL)
            describe_with_counters(&text, find_client(call, id), call->txn->now_ms);
    }
    for (cake__list_t *link = clients->next; !has_ids && link != clients; link = link->next)
        if (fits_filters(call, client_at(link), false))
            describe_with_counters(&text, client_at(link), call->txn->now_ms);
    cake__reply_verbatim(&call->reply, &text);
}

static void run_kill(cake__resp_call_t *call)
{
    bool is_by_address = call->argc == 3;
    int64_t count = 0;
    if (!is_by_address && !are_filters(call))
        return;
    CAKE_LIST_FOR_EACH(link, &cake__client_of(call)->server->context.sessions)
    {
        cake__resp_client_t *client = client_at(link);
        if (is_by_address ? client->session.is_closing || !is_at(&client->session.peer, call->argv[2])
                          : !fits_filters(call, client, true))
            continue;
        count++;
        client->session.closes_after_reply = true;
        if (client != cake__client_of(call))
            cake__client_close(client);
    }
    if (!is_by_address)
        cake__reply_integer(&call->reply, count);
    else if (count > 0)
        cake__reply_ok(&call->reply);
    else
        cake__reply_error(&call->reply, "ERR No such client");
}

/* ---- waiting ------------------------------------------------------------------------------------------------------*/

static void run_unblock(cake__resp_call_t *call)
{
    int64_t id;
    bool is_error = call->argc == 4 && cake__arg_is(call->argv[3], "error");
    if (call->argc > 4 || (call->argc == 4 && !is_error && !cake__arg_is(call->argv[3], "timeout"))) {
        cake__reply_error(&call->reply, "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
        return;
    }
    if (!cake__arg_integer(call, call->argv[2], &id))
        return;
    cake__resp_client_t *client = find_client(call, id);
    bool waits = client != NULL && client->session.state.blocked_until_ms != 0;
    if (waits) {
        client->session.state.blocked_until_ms = 1;
        client->session.blocking.is_cancelled = is_error;
        cake__client_wake(client);
    }
    cake__reply_integer(&call->reply, waits);
}

void cake__pause_end(void *arg)
{
    cake__resp_server_t *server = arg;
    server->context.pause = CAKE__PAUSE_NONE;
    server->store->env->ops->timer_cancel(server->store->env, &server->pause_timer);
    while (!cake__list_is_empty(&server->context.paused)) {
        cake__resp_client_t *client =
            CAKE_CONTAINER_OF(server->context.paused.next, cake__resp_client_t, session.queue_link);
        cake__session_move(&client->session, CAKE__SESSION_IDLE, NULL);
        cake__client_resume(client);
    }
}

static void run_pause(cake__resp_call_t *call)
{
    cake__resp_server_t *server = cake__client_of(call)->server;
    cake_env_t *env = server->store->env;
    bool only_writes = call->argc == 4 && cake__arg_is(call->argv[3], "write");
    int64_t ms = 0;
    if (call->argc > 4 || (call->argc == 4 && !only_writes && !cake__arg_is(call->argv[3], "all"))) {
        cake__reply_error(&call->reply, "ERR CLIENT PAUSE mode must be WRITE or ALL");
        return;
    }
    if (!cake__resp_integer(call->argv[2], &ms) || ms < 0) {
        cake__reply_error(&call->reply, "ERR timeout is %s", ms < 0 ? "negative" : "not an integer or out of range");
        return;
    }
    uint64_t until_ns = cake__deadline_ns(env, (uint64_t)ms);
    if (!server->pause_timer.is_armed || until_ns > server->pause_timer.deadline_ns)
        env->ops->timer_arm(env, &server->pause_timer, until_ns);
    server->context.pause =
        only_writes && server->context.pause != CAKE__PAUSE_ALL ? CAKE__PAUSE_WRITES : CAKE__PAUSE_ALL;
    cake__reply_ok(&call->reply);
}

static void run_unpause(cake__resp_call_t *call)
{
    cake__pause_end(cake__client_of(call)->server);
    cake__reply_ok(&call->reply);
}

/* clang-format off */
static const cake__command_t client_subcommands[] = {
    {"caching", cake__run_caching, 3, 0, GROUP_CONNECTION, NO_KEYS,
     "(YES|NO)", "Decides whether the keys of the next command are tracked.", .role = ROLE_TRACKING},
    {"getname", run_getname, 2, 0, GROUP_CONNECTION, NO_KEYS, "", "Returns the name of the connection."},
    {"getredir", cake__run_getredir, 2, 0, GROUP_CONNECTION, NO_KEYS,
     "", "Returns the ID of the connection that receives invalidations."},
    {"id", run_id, 2, CMD_PRIVATE, GROUP_CONNECTION, NO_KEYS, "", "Returns the ID of the connection."},
    {"info", run_info, 2, 0, GROUP_CONNECTION, NO_KEYS, "", "Describes the connection."},
    {"kill", run_kill, -3, CMD_ADMIN, GROUP_CONNECTION, NO_KEYS,
     "(address|(filter value)...)", "Closes connections of this node.", .categories = ACL_ADMIN | ACL_CONNECTION},
    {"list", run_list, -2, CMD_ADMIN, GROUP_CONNECTION, NO_KEYS,
     "[filter value]...", "Describes the connections of this node.", .categories = ACL_ADMIN | ACL_CONNECTION},
    {"no-evict", run_switch, 3, 0, GROUP_CONNECTION, NO_KEYS,
     "(ON|OFF)", "Exempts an admin's connection from the shared limit on buffers.",
     .categories = ACL_ADMIN | ACL_CONNECTION},
    {"no-touch", run_switch, 3, 0, GROUP_CONNECTION, NO_KEYS,
     "(ON|OFF)", "Stops the connection's reads from resetting idle times."},
    {"pause", run_pause, -3, CMD_ADMIN, GROUP_CONNECTION, NO_KEYS,
     "milliseconds [WRITE|ALL]", "Delays the commands of this node's clients.",
     .categories = ACL_ADMIN | ACL_CONNECTION},
    {"reply", run_reply, 3, CMD_NO_BATCH, GROUP_CONNECTION, NO_KEYS, "(ON|OFF|SKIP)", "Turns replies on or off."},
    {"setinfo", run_setinfo, 4, CMD_PRIVATE, GROUP_CONNECTION, NO_KEYS,
     "(LIB-NAME name|LIB-VER version)", "Records the client's library."},
    {"setname", run_setname, 3, CMD_PRIVATE, GROUP_CONNECTION, NO_KEYS, "name", "Names the connection."},
    {"tracking", cake__run_tracking, -3, CMD_NO_BATCH, GROUP_CONNECTION, NO_KEYS,
     "(ON|OFF) [REDIRECT client-id] [PREFIX prefix]... [BCAST] [OPTIN] [OPTOUT] [NOLOOP]",
     "Turns invalidations for client-side caching on or off.", .role = ROLE_TRACKING},
    {"trackinginfo", cake__run_trackinginfo, 2, 0, GROUP_CONNECTION, NO_KEYS,
     "", "Returns the tracking options of the connection."},
    {"unblock", run_unblock, -3, CMD_ADMIN, GROUP_CONNECTION, NO_KEYS,
     "client-id [TIMEOUT|ERROR]", "Ends the wait of a blocked client.", .categories = ACL_ADMIN | ACL_CONNECTION},
    {"unpause", run_unpause, 2, CMD_ADMIN, GROUP_CONNECTION, NO_KEYS,
     "", "Ends CLIENT PAUSE early.", .categories = ACL_ADMIN | ACL_CONNECTION},
    HELP_SUBCOMMAND(GROUP_CONNECTION),
    {NULL},
};

const cake__command_t cake__client_commands[] = {
    {"client", cake__run_subcommand, -2, CMD_ON_LOOP, GROUP_CONNECTION, NO_KEYS,
     "", "Inspects and controls connections.", .role = ROLE_CLIENT, .subcommands = client_subcommands},
    {NULL},
};
/* clang-format on */
