/* client_command.c implements the CLIENT command. */
#include <stdio.h>

#include "resp/modes/consistent/leader/for_server.h"
#include "resp/modes/strong/strong.h"
#include "resp/session/rights.h"
#include "resp/session/commands.h"
#include "resp/session/tracking.h"
#include "resp/server/auth.h"
#include "resp/session/address.h"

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

static void run_pipeline_order(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    if (call->argc == 2) {
        cake__reply_text(&call->reply, cake__has_slot_order(session) ? "slot" : "connection");
    } else if (call->argc > 3 || !(cake__arg_is(call->argv[2], "slot") || cake__arg_is(call->argv[2], "connection"))) {
        cake__reply_error(&call->reply, "ERR the order must be CONNECTION or SLOT");
    } else {
        session->has_pipeline_order = true;
        session->has_slot_order = cake__arg_is(call->argv[2], "slot");
        cake__reply_ok(&call->reply);
    }
}

static void run_max_staleness(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    int64_t ms;
    if (call->argc == 2) {
        cake__reply_integer(&call->reply, cake__max_staleness_ms(session));
    } else if (call->argc > 3 || !cake__resp_integer(call->argv[2], &ms) || ms < 0 || ms > CAKE__MAX_STALENESS_MS) {
        cake__reply_error(&call->reply, "ERR the staleness must be one number of milliseconds from 0 to %u",
                          CAKE__MAX_STALENESS_MS);
    } else {
        session->has_max_staleness = true;
        session->max_staleness_ms = (uint32_t)ms;
        cake__reply_ok(&call->reply);
    }
}

/* The client repeats the command while the reply is 0. The node catches up only in its unsharded keyspaces, which
 * include the functions. The voters of a shard check their own copies (modes/merging/scatter.c). */
static void run_catch_up(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    cake_store_t *store = session->context->store;
    char lacking[CAKE__STORE_LACKING_TEXT];
    if (cake__sharded_db(session->context, session->state.db) != NULL &&
        cake__store_lacks(store, CAKE__FEATURE_LINEAGES, lacking)) {
        cake__reply_error(&call->reply, "ERR the shards cannot read a quorum, because %s", lacking);
        return;
    }
    if (!session->is_catching_up)
        session->quorum_ns = cake__max_u64(cake__now_ns(store->env), 1);
    const int err = cake__store_poll_quorum(store, session->quorum_ns);
    session->is_catching_up = err == CAKE_EBUSY;
    if (err == 0 || err == CAKE_EBUSY)
        cake__reply_integer(&call->reply, err == 0);
    else
        cake__reply_failure(&call->reply, err, cake__sync_quorum_failure(err));
}

/* The capability "redirect" concerns only replicas that refuse writes, and Valkey ignores unknown capabilities. */
static void run_capa(cake__resp_call_t *call)
{
    cake__reply_ok(&call->reply);
}

static void run_backdate(cake__resp_call_t *call)
{
    char text[CAKE_HLC_TEXT_MAX] = "";
    if (call->argv[2].len < sizeof text)
        memcpy(text, call->argv[2].data, call->argv[2].len);
    if (cake_hlc_parse(text, &cake__session_of(call)->as_of) == 0)
        cake__reply_ok(&call->reply);
    else
        (void)cake__reject(call, "ERR the argument is not a timestamp; use datacake restore");
}

static void run_restoring(cake__resp_call_t *call)
{
    int64_t fence = 0;
    if (call->argc > 3 ||
        (call->argc == 3 && (!cake__resp_integer(call->argv[2], &fence) || !cake__is_load_fence((uint64_t)fence)))) {
        (void)cake__reject(call, "ERR the argument is not the fence of a restore; use datacake restore --shards");
        return;
    }
    cake__session_of(call)->conversion = fence == 0 ? 0 : CAKE__CONVERSION_BIT | (uint64_t)fence;
    cake__reply_ok(&call->reply);
}

/* ---- Descriptions ------------------------------------------------------------------------------------------------ */

#define FLAG_LETTERS "OPxbtRBdUeT"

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
                        client->session.socket_path != NULL,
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
    char addr[CAKE__SESSION_ADDRESS_TEXT], own_addr[CAKE__SESSION_ADDRESS_TEXT], flags[sizeof FLAG_LETTERS];
    const size_t *counts = client->session.interests.counts;
    const char *part = client->session.caller.subcommand == NULL ? NULL : client->session.caller.subcommand->name;
    size_t argv_bytes = client->session.request.capacity * sizeof(cake_slice_t);
    size_t out_bytes =
        client->session.out.capacity + client->connection.sent.capacity + client->connection.pending_bytes;
    cake__session_format_address(&client->session, &client->session.peer, addr);
    cake__session_format_address(&client->session, cake__local_addr(&client->session), own_addr);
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

static bool is_at(const cake__resp_client_t *client, const cake_addr_t *addr, cake_slice_t text)
{
    char own[CAKE__SESSION_ADDRESS_TEXT];
    cake__session_format_address(&client->session, addr, own);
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
    size_t value; /* The value is the argument at this position. ID accepts several values. */
    size_t end;   /* The next filter starts at this position. */
} client_filter_t;

/* A request is a command about connections, which may have come from another node. Nodes send its arguments as strings.
 * The response has the lines of CLIENT LIST, or the count of CLIENT KILL or CLIENT UNBLOCK as a varint. */
typedef struct client_request {
    cake__resp_server_t *server;
    const cake_slice_t *argv;
    size_t argc;
    const cake__resp_client_t *caller; /* The pointer is NULL on another node. */
    uint64_t now_ms;
} client_request_t;

static client_request_t request_of(const cake__resp_call_t *call)
{
    const cake__resp_client_t *client = cake__client_of(call);
    return (client_request_t){client->server, call->argv, call->argc, client, call->txn->now_ms};
}

static client_filter_t read_filter(const client_request_t *request, size_t at)
{
    static const char *const names[] = {"id",      "type",  "user", "addr",   "laddr", "ip",     "name", "lib-name",
                                        "lib-ver", "flags", "db",   "maxage", "idle",  "skipme", NULL};
    const cake_slice_t arg = request->argv[at];
    const size_t prefix = arg.len > 4 && cake__arg_is(cake__slice(arg.data, 4), "not-") ? 4 : 0;
    const cake_slice_t name = prefix == 0 ? arg : cake__slice((const char *)arg.data + prefix, arg.len - prefix);
    client_filter_t filter = {(client_filter_field_t)cake__arg_index(name, names), prefix > 0, at + 1, at + 2};
    int64_t id;
    if (filter.end > request->argc || (filter.is_negated && filter.field >= FILTER_MAXAGE))
        filter.field = FILTER_UNKNOWN;
    while (filter.field == FILTER_ID && filter.end < request->argc &&
           cake__resp_integer(request->argv[filter.end], &id))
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
    else if (field == FILTER_USER && !cake__user_exists(cake__session_of(call)->context, value))
        cake__reply_error(&call->reply, "ERR No such user '%.*s'", CAKE__QUOTED(value));
    else
        return true;
    return false;
}

/* Replies with an error, and returns false, unless all arguments after the subcommand are valid filters. */
static bool are_filters(cake__resp_call_t *call)
{
    const client_request_t request = request_of(call);
    for (size_t at = 2; at < call->argc;) {
        const client_filter_t filter = read_filter(&request, at);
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
        return is_at(client, &client->session.peer, value);
    case FILTER_LADDR:
        return is_at(client, cake__local_addr(&client->session), value);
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

static bool fits_filters(const client_request_t *request, const cake__resp_client_t *client, bool skips_caller)
{
    for (size_t at = 2; at < request->argc;) {
        const client_filter_t filter = read_filter(request, at);
        bool fits = false;
        if (filter.field == FILTER_UNKNOWN) /* A newer node may know more filters. */
            return false;
        for (at = filter.value; at < filter.end; at++)
            fits |= fits_filter(client, filter.field, request->argv[at], request->now_ms);
        if (fits == filter.is_negated)
            return false;
        if (filter.field == FILTER_SKIPME)
            skips_caller = cake__arg_is(request->argv[filter.value], "yes");
    }
    return !client->session.is_closing && !(skips_caller && client == request->caller);
}

/* Returns 0 if the argument is not a number. */
static uint64_t id_at(const client_request_t *request, size_t at)
{
    int64_t id;
    return cake__resp_integer(request->argv[at], &id) ? (uint64_t)id : 0;
}

/* ---- The connections of one node --------------------------------------------------------------------------------- */

static bool has_only_ids(const client_request_t *request)
{
    if (request->argc < 4 || !cake__arg_is(request->argv[2], "id"))
        return false;
    const client_filter_t ids = read_filter(request, 2);
    return ids.end == request->argc || read_filter(request, ids.end).field == FILTER_UNKNOWN;
}

static void list_clients(const client_request_t *request, cake__buf_t *text)
{
    if (has_only_ids(request)) {
        for (size_t at = 3; at < request->argc; at++) {
            const cake__resp_client_t *client = cake__client_find(request->server, id_at(request, at));
            if (client != NULL)
                describe_with_counters(text, client, request->now_ms);
        }
        return;
    }
    CAKE_LIST_FOR_EACH(link, &request->server->context.sessions)
    {
        if (fits_filters(request, client_at(link), false))
            describe_with_counters(text, client_at(link), request->now_ms);
    }
}

static uint64_t kill_clients(const client_request_t *request)
{
    uint64_t count = 0;
    CAKE_LIST_FOR_EACH(link, &request->server->context.sessions)
    {
        cake__resp_client_t *client = client_at(link);
        if (!fits_filters(request, client, true))
            continue;
        count++;
        client->session.closes_after_reply = true;
        if (client != request->caller)
            cake__client_close(client);
    }
    return count;
}

void cake__client_unblock(cake__resp_client_t *client)
{
    client->unblocked_until = 0;
    client->session.state.blocked_until_ms = 1;
    client->session.blocking.is_cancelled = true;
    cake__client_wake(client);
}

/* A command that is on its way to the leader would have blocked already in Redis, so its wait ends when it begins. */
static bool unblock_client(const client_request_t *request)
{
    cake__resp_client_t *client = cake__client_find(request->server, id_at(request, 2));
    if (client == NULL)
        return false;
    client->is_unblocked_with_error = request->argc == 4 && cake__arg_is(request->argv[3], "error");
    if (client->session.state.blocked_until_ms != 0) {
        cake__client_unblock(client);
        return true;
    }
    client->unblocked_until = cake__forward_last_blocking(&client->session);
    return client->unblocked_until != 0;
}

static int answer_request(cake__resp_server_t *server, cake_slice_t body, cake__buf_t *response)
{
    cake__reader_t reader = cake__reader(body.data, body.len);
    const uint64_t argc = cake__get_varint(&reader);
    if (argc < 2 || argc > body.len)
        return CAKE_EPARSE;
    cake_slice_t *argv = cake__calloc(server->alloc, (size_t)argc, sizeof *argv);
    if (argv == NULL)
        return CAKE_ENOMEM;
    for (size_t i = 0; i < argc; i++)
        argv[i] = cake__get_string(&reader, SIZE_MAX);
    const client_request_t request = {server, argv, (size_t)argc, NULL, cake__wall_ms(server->store->env)};
    int err = 0;
    if (reader.err == 0 && cake__arg_is(argv[1], "list"))
        list_clients(&request, response);
    else if (reader.err == 0 && argc > 2 && cake__arg_is(argv[1], "kill"))
        cake__put_varint(response, kill_clients(&request));
    else if (reader.err == 0 && argc > 2 && cake__arg_is(argv[1], "unblock"))
        cake__put_varint(response, unblock_client(&request));
    else
        err = CAKE_EPARSE;
    cake__free(server->alloc, argv);
    return err;
}

void cake__clients_on_call(cake_rpc_call_t *call, void *server)
{
    cake__query_accept(server, call, answer_request);
}

/* ---- The connections of all nodes -------------------------------------------------------------------------------- */

/* Returns the first filter of a field that is not negated. Its `end` is 0 if there is none. */
static client_filter_t find_filter(const client_request_t *request, client_filter_field_t field)
{
    for (size_t at = 2; at < request->argc;) {
        const client_filter_t filter = read_filter(request, at);
        if (filter.field == field && !filter.is_negated)
            return filter;
        at = filter.end;
    }
    return (client_filter_t){field, false, 0, 0};
}

static client_filter_t find_ids(const client_request_t *request)
{
    return cake__arg_is(request->argv[1], "unblock") ? (client_filter_t){FILTER_ID, false, 2, 3}
                                                     : find_filter(request, FILTER_ID);
}

/* Several nodes can have the same address, such as 0.0.0.0:6379 or one on the loopback interface. An address that this
 * node has therefore means this node. */
static bool names_own_address(const client_request_t *request)
{
    const client_filter_t local = find_filter(request, FILTER_LADDR), remote = find_filter(request, FILTER_ADDR);
    CAKE_LIST_FOR_EACH(link, &request->server->context.sessions)
    {
        if ((local.end != 0 && fits_filter(client_at(link), FILTER_LADDR, request->argv[local.value], 0)) ||
            (remote.end != 0 && fits_filter(client_at(link), FILTER_ADDR, request->argv[remote.value], 0)))
            return true;
    }
    return false;
}

static bool needs_node(const void *request, uint16_t node_id)
{
    const client_filter_t ids = find_ids(request);
    for (size_t at = ids.value; at < ids.end; at++) {
        if (cake__node_of_client(id_at(request, at)) == node_id)
            return true;
    }
    return ids.end == 0 && !names_own_address(request);
}

/* Returns NULL after an error reply, or while the command waits for other nodes. */
static cake__query_t *ask_nodes(cake__resp_call_t *call, const client_request_t *request)
{
    const cake__resp_client_t *client = cake__client_of(call);
    if (client->query == NULL) {
        cake__buf_t body = {.alloc = client->server->alloc};
        cake__put_varint(&body, request->argc);
        for (size_t i = 0; i < request->argc; i++)
            cake__put_string(&body, request->argv[i]);
        (void)cake__query_start(call, &(cake__query_request_t){"/" CAKE__RESP_SERVICE "/clients", CAKE__FEATURE_CLIENTS,
                                                               &body, needs_node, request});
        cake__buf_free(&body);
    }
    return client->session.awaits_nodes ? NULL : client->query;
}

static uint64_t add_counts(const cake__query_t *query)
{
    uint64_t sum = 0;
    for (cake__reader_t reader = cake__reader(query->responses.data, query->responses.len);
         cake__reader_left(&reader) > 0;)
        sum += cake__get_varint(&reader);
    return sum;
}

/* Operators need the list most during a failure, so a node may be left out unless an ID names it. */
static void run_list(cake__resp_call_t *call)
{
    const client_request_t request = request_of(call);
    if (has_only_ids(&request)) {
        if (read_filter(&request, 2).end < call->argc || !cake__resp_integer(call->argv[3], &(int64_t){0})) {
            cake__reply_error(&call->reply, "ERR Invalid client ID");
            return;
        }
    } else if (!are_filters(call)) {
        return;
    }
    const cake__query_t *query = ask_nodes(call, &request);
    if (query == NULL)
        return;
    if (query->absence != CAKE__ABSENCE_NONE && find_ids(&request).end != 0) {
        cake__query_reply_absence(call, "its connections cannot be listed");
        return;
    }
    cake__buf_t text = {.alloc = call->txn->alloc};
    list_clients(&request, &text);
    cake__put_bytes(&text, query->responses.data, query->responses.len);
    cake__reply_verbatim(&call->reply, &text);
}

/* The count stays true if a node is not asked, so only a request for certain connections of that node fails. */
static void run_kill(cake__resp_call_t *call)
{
    const cake_slice_t by_address[] = {
        call->argv[0],        call->argv[1], cake__slice_str("addr"), call->argv[2], cake__slice_str("skipme"),
        cake__slice_str("no")};
    const bool is_by_address = call->argc == 3;
    client_request_t request = request_of(call);
    if (is_by_address) {
        request.argv = by_address;
        request.argc = CAKE_COUNT_OF(by_address);
    }
    const cake__query_t *query = is_by_address || are_filters(call) ? ask_nodes(call, &request) : NULL;
    if (query == NULL)
        return;
    const uint64_t count = kill_clients(&request) + add_counts(query);
    const bool is_complete = find_filter(&request, FILTER_ADDR).end != 0
                                 ? count > 0
                                 : find_ids(&request).end == 0 && query->absence != CAKE__ABSENCE_SILENT;
    char consequence[64];
    (void)snprintf(consequence, sizeof consequence, "connections closed on the other nodes: %llu",
                   (unsigned long long)count);
    if (query->absence != CAKE__ABSENCE_NONE && !is_complete)
        cake__query_reply_absence(call, consequence);
    else if (!is_by_address)
        cake__reply_integer(&call->reply, (int64_t)count);
    else if (count > 0)
        cake__reply_ok(&call->reply);
    else
        cake__reply_error(&call->reply, "ERR No such client");
}

static void run_unblock(cake__resp_call_t *call)
{
    const client_request_t request = request_of(call);
    int64_t id;
    if (call->argc > 4 ||
        (call->argc == 4 && !cake__arg_is(call->argv[3], "error") && !cake__arg_is(call->argv[3], "timeout"))) {
        cake__reply_error(&call->reply, "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
        return;
    }
    const cake__query_t *query = cake__arg_integer(call, call->argv[2], &id) ? ask_nodes(call, &request) : NULL;
    if (query != NULL && query->absence != CAKE__ABSENCE_NONE)
        cake__query_reply_absence(call, "the client may still be blocked");
    else if (query != NULL)
        cake__reply_integer(&call->reply, unblock_client(&request) || add_counts(query) > 0);
}

/* Each command of a transaction needs a query of its own. */
static void run_client(cake__resp_call_t *call)
{
    cake__run_subcommand(call);
    if (!cake__session_of(call)->awaits_nodes)
        cake__query_end(cake__client_of(call));
}

/* ---- Pausing ----------------------------------------------------------------------------------------------------- */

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
    {"backdate", run_backdate, 3, CMD_NO_BATCH, GROUP_CONNECTION, NO_KEYS,
     "timestamp", "Lets a restore create missing keys whose values lose against all later writes."},
    {"caching", cake__run_caching, 3, 0, GROUP_CONNECTION, NO_KEYS,
     "(YES|NO)", "Decides whether the keys of the next command are tracked.", .role = ROLE_TRACKING},
    {"capa", run_capa, -3, 0, GROUP_CONNECTION, NO_KEYS,
     "capability...", "Accepts the capabilities of a client, which change nothing."},
    {"catch-up", run_catch_up, 2, 0, GROUP_CONNECTION, NO_KEYS,
     "", "Returns 1 once the connection's reads include the writes that a quorum has acknowledged."},
    {"getname", run_getname, 2, 0, GROUP_CONNECTION, NO_KEYS, "", "Returns the name of the connection."},
    {"getredir", cake__run_getredir, 2, 0, GROUP_CONNECTION, NO_KEYS,
     "", "Returns the ID of the connection that receives invalidations."},
    {"id", run_id, 2, CMD_PRIVATE, GROUP_CONNECTION, NO_KEYS, "", "Returns the ID of the connection."},
    {"info", run_info, 2, 0, GROUP_CONNECTION, NO_KEYS, "", "Describes the connection."},
    {"kill", run_kill, -3, CMD_ADMIN, GROUP_CONNECTION, NO_KEYS,
     "(address|(filter value)...)", "Closes connections on all nodes.", .categories = ACL_ADMIN | ACL_CONNECTION},
    {"list", run_list, -2, CMD_ADMIN, GROUP_CONNECTION, NO_KEYS,
     "[filter value]...", "Describes the connections of all nodes.", .categories = ACL_ADMIN | ACL_CONNECTION},
    {"max-staleness", run_max_staleness, -2, CMD_NO_BATCH, GROUP_CONNECTION, NO_KEYS,
     "[milliseconds]", "Sets or returns how old the connection's reads in consistent databases may be."},
    {"no-evict", run_switch, 3, 0, GROUP_CONNECTION, NO_KEYS,
     "(ON|OFF)", "Exempts an admin's connection from the shared limit on buffers.",
     .categories = ACL_ADMIN | ACL_CONNECTION},
    {"no-touch", run_switch, 3, 0, GROUP_CONNECTION, NO_KEYS,
     "(ON|OFF)", "Stops the connection's reads from resetting idle times."},
    {"pause", run_pause, -3, CMD_ADMIN, GROUP_CONNECTION, NO_KEYS,
     "milliseconds [WRITE|ALL]", "Delays the commands of this node's clients.",
     .categories = ACL_ADMIN | ACL_CONNECTION},
    {"pipeline-order", run_pipeline_order, -2, CMD_NO_BATCH, GROUP_CONNECTION, NO_KEYS,
     "[CONNECTION|SLOT]", "Sets or returns which commands of a pipeline keep their order in sharded databases."},
    {"reply", run_reply, 3, CMD_NO_BATCH, GROUP_CONNECTION, NO_KEYS, "(ON|OFF|SKIP)", "Turns replies on or off."},
    {"restoring", run_restoring, -2, CMD_ADMIN | CMD_NO_BATCH, GROUP_CONNECTION, NO_KEYS,
     "[fence]", "Lets the connection load the databases that a restore has closed with this fence.",
     .categories = ACL_ADMIN | ACL_CONNECTION},
    {"setinfo", run_setinfo, 4, CMD_PRIVATE, GROUP_CONNECTION, NO_KEYS,
     "(LIB-NAME name|LIB-VER version)", "Records the client's library."},
    {"setname", run_setname, 3, CMD_PRIVATE, GROUP_CONNECTION, NO_KEYS, "name", "Names the connection."},
    {"strong-keys", cake__run_strong_keys, -2, CMD_ADMIN, GROUP_CONNECTION, NO_KEYS,
     "[position]", "Returns the next position and a page of the strong keys, which may include deleted keys.",
     .categories = ACL_ADMIN | ACL_CONNECTION},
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
    {"client", run_client, -2, CMD_ON_LOOP, GROUP_CONNECTION, NO_KEYS,
     "", "Inspects and controls connections.", .role = ROLE_CLIENT, .subcommands = client_subcommands},
    {NULL},
};
/* clang-format on */
