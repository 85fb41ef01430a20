/* Commands about the connection, the server, and several commands at once. */
#include <stdio.h>

#include "resp/commands/table.h"
#include "resp/server.h"

#define QUEUED_MAX (48u << 20) /* bytes of MULTI */

static void reply_ok(cake__resp_call_t *call)
{
    cake__reply_status(&call->reply, "OK");
}

static void run_ping(cake__resp_call_t *call)
{
    if (call->count > 2)
        cake__reply_error(&call->reply, "ERR wrong number of arguments for 'ping' command");
    else if (call->client->subscriptions > 0 && call->reply.version < 3) {
        cake__reply_array(&call->reply, 2);
        cake__reply_text(&call->reply, "pong");
        cake__reply_bulk(&call->reply, call->count == 2 ? call->words[1] : cake__slice("", 0));
    } else if (call->count == 2)
        cake__reply_bulk(&call->reply, call->words[1]);
    else
        cake__reply_status(&call->reply, "PONG");
}

static void run_echo(cake__resp_call_t *call)
{
    cake__reply_bulk(&call->reply, call->words[1]);
}

static void run_quit(cake__resp_call_t *call)
{
    reply_ok(call);
    call->client->ends = true;
}

static void run_select(cake__resp_call_t *call)
{
    int64_t number;
    if (!cake__word_integer(call, call->words[1], &number))
        return;
    if (number < 0 || number >= CAKE_REDIS_DBS_MAX || !call->client->server->dbs[number].is_there) {
        cake__reply_error(&call->reply, "ERR DB index is out of range");
        return;
    }
    call->client->db = (unsigned)number;
    reply_ok(call);
}

static void run_auth(cake__resp_call_t *call)
{
    cake__reply_error(&call->reply, "ERR AUTH <password> called without any password configured for the default user. "
                                    "Are you sure your configuration is correct?");
}

/* False, with the error: clients may not have spaces in their names. */
static bool take_name(cake__resp_call_t *call, cake_slice_t name, const char *what, char out[CAKE__CLIENT_NAME_MAX])
{
    const uint8_t *at = name.data;
    bool is_plain = name.len < CAKE__CLIENT_NAME_MAX;
    for (size_t i = 0; i < name.len && is_plain; i++)
        is_plain = at[i] > ' ' && at[i] <= '~';
    if (!is_plain) {
        cake__reply_error(&call->reply, "ERR %s cannot contain spaces, newlines or special characters.", what);
        return false;
    }
    if (name.len > 0)
        memcpy(out, name.data, name.len);
    out[name.len] = '\0';
    return true;
}

static void run_hello(cake__resp_call_t *call)
{
    cake__resp_client_t *client = call->client;
    int64_t version = client->version;
    if (call->count > 1 && (!cake__resp_integer(call->words[1], &version) || version < 2 || version > 3)) {
        cake__reply_error(&call->reply, "NOPROTO unsupported protocol version");
        return;
    }
    for (size_t i = 2; i < call->count; i++) {
        if (cake__word_is(call->words[i], "auth") && i + 2 < call->count) {
            i += 2; /* there are no passwords yet: whoever has one is let in all the same */
        } else if (cake__word_is(call->words[i], "setname") && i + 1 < call->count) {
            if (!take_name(call, call->words[++i], "Client names", client->name))
                return;
        } else {
            cake__reply_error(&call->reply, "ERR Syntax error in HELLO option '%.*s'", (int)call->words[i].len,
                              (const char *)call->words[i].data);
            return;
        }
    }
    client->version = call->reply.version = (unsigned)version;
    cake__reply_map(&call->reply, 7);
    cake__reply_text(&call->reply, "server");
    cake__reply_text(&call->reply, "redis");
    cake__reply_text(&call->reply, "version");
    cake__reply_text(&call->reply, CAKE__REDIS_VERSION);
    cake__reply_text(&call->reply, "proto");
    cake__reply_integer(&call->reply, version);
    cake__reply_text(&call->reply, "id");
    cake__reply_integer(&call->reply, (int64_t)client->id);
    cake__reply_text(&call->reply, "mode");
    cake__reply_text(&call->reply, "standalone");
    cake__reply_text(&call->reply, "role");
    cake__reply_text(&call->reply, "master");
    cake__reply_text(&call->reply, "modules");
    cake__reply_array(&call->reply, 0);
}

static void run_reset(cake__resp_call_t *call)
{
    cake__client_begin(call->client);
    cake__reply_status(&call->reply, "RESET");
}

static int describe(const cake__resp_client_t *client, char *out, size_t size)
{
    char addr[CAKE_ADDR_TEXT_MAX] = "";
    cake_addr_t peer = {0};
    cake_env_t *env = client->server->store->env;
    uint64_t now_ms = cake__wall_ms(env);
    if (!client->is_closed) {
        env->ops->stream_peer(client->stream, &peer);
        cake_addr_format(&peer, addr);
    }
    return snprintf(out, size, "id=%llu addr=%s name=%s age=%llu db=%u resp=%u lib-name=%s lib-ver=%s\n",
                    (unsigned long long)client->id, addr, client->name,
                    (unsigned long long)(now_ms > client->since_ms ? (now_ms - client->since_ms) / 1000 : 0),
                    client->db, client->version, client->library, client->library_version);
}

static void list_clients(cake__resp_call_t *call)
{
    cake__buf_t text;
    char line[512];
    cake__buf_init(&text, call->plan->alloc);
    CAKE_LIST_FOR_EACH(link, &call->client->server->clients)
    {
        int len = describe(CAKE_CONTAINER_OF(link, cake__resp_client_t, link), line, sizeof line);
        cake__put_bytes(&text, line, (size_t)cake__min_u64((uint64_t)len, sizeof line - 1));
    }
    cake__reply_bulk(&call->reply, cake__buf_slice(&text));
    cake__buf_free(&text);
}

static void run_client(cake__resp_call_t *call)
{
    cake__resp_client_t *client = call->client;
    const cake_slice_t what = call->words[1];
    char line[512];
    if (cake__word_is(what, "id")) {
        cake__reply_integer(&call->reply, (int64_t)client->id);
    } else if (cake__word_is(what, "getname")) {
        cake__reply_text(&call->reply, client->name);
    } else if (cake__word_is(what, "setname") && call->count == 3) {
        if (take_name(call, call->words[2], "Client names", client->name))
            reply_ok(call);
    } else if (cake__word_is(what, "setinfo") && call->count == 4) {
        bool is_name = cake__word_is(call->words[2], "lib-name");
        if (!is_name && !cake__word_is(call->words[2], "lib-ver"))
            cake__reply_error(&call->reply, "ERR Unrecognized option '%.*s'", (int)call->words[2].len,
                              (const char *)call->words[2].data);
        else if (take_name(call, call->words[3], is_name ? "lib-name" : "lib-ver",
                           is_name ? client->library : client->library_version))
            reply_ok(call);
    } else if (cake__word_is(what, "info")) {
        (void)describe(client, line, sizeof line);
        cake__reply_text(&call->reply, line);
    } else if (cake__word_is(what, "list")) {
        list_clients(call);
    } else if (cake__word_is(what, "reply") && call->count == 3) {
        client->is_silent = cake__word_is(call->words[2], "off");
        client->skips = cake__word_is(call->words[2], "skip") ? 2 : 0;
        if (!client->is_silent && client->skips == 0)
            reply_ok(call);
    } else if (cake__word_is(what, "no-evict") || cake__word_is(what, "no-touch")) {
        reply_ok(call);
    } else {
        cake__reply_error(&call->reply, "ERR unknown subcommand '%.*s'. Try CLIENT HELP.",
                          (int)cake__min_u64(what.len, 128), (const char *)what.data);
    }
}

/* ---- the server ---------------------------------------------------------------------------------------------------*/

static void describe_command(cake__resp_call_t *call, const cake__command_t *command)
{
    if (command == NULL) {
        cake__reply_null_array(&call->reply);
        return;
    }
    cake__reply_array(&call->reply, 6);
    cake__reply_text(&call->reply, command->name);
    cake__reply_integer(&call->reply, command->words);
    cake__reply_set(&call->reply, 1);
    cake__reply_status(&call->reply, (command->flags & CAKE__COMMAND_WRITES) != 0 ? "write" : "readonly");
    cake__reply_integer(&call->reply, command->first);
    cake__reply_integer(&call->reply, command->last);
    cake__reply_integer(&call->reply, command->step);
}

static void run_command(cake__resp_call_t *call)
{
    const cake__commands_t *table = &call->client->server->table;
    size_t count = table->count;
    bool is_info = call->count > 1 && cake__word_is(call->words[1], "info");
    if (call->count == 1 || (is_info && call->count == 2)) {
        cake__reply_array(&call->reply, count);
        for (size_t i = 0; i < CAKE__COMMAND_PLACES; i++)
            if (table->places[i] != NULL)
                describe_command(call, table->places[i]);
    } else if (is_info) {
        cake__reply_array(&call->reply, call->count - 2);
        for (size_t i = 2; i < call->count; i++)
            describe_command(call, cake__command_find(table, call->words[i]));
    } else if (cake__word_is(call->words[1], "count")) {
        cake__reply_integer(&call->reply, (int64_t)count);
    } else if (cake__word_is(call->words[1], "list")) {
        cake__reply_array(&call->reply, count);
        for (size_t i = 0; i < CAKE__COMMAND_PLACES; i++)
            if (table->places[i] != NULL)
                cake__reply_text(&call->reply, table->places[i]->name);
    } else if (cake__word_is(call->words[1], "docs")) {
        cake__reply_map(&call->reply, 0);
    } else {
        cake__syntax_error(call);
    }
}

/* What clients ask for; settings are flags of the program. */
static void run_config(cake__resp_call_t *call)
{
    const char *const settings[][2] = {{"databases", "16"},
                                       {"maxmemory", "0"},
                                       {"maxmemory-policy", "noeviction"},
                                       {"appendonly", "no"},
                                       {"save", ""},
                                       {"timeout", "0"},
                                       {"replica-read-only", "no"},
                                       {"notify-keyspace-events", call->client->server->notifies}};
    size_t count = 0;
    bool fits[CAKE_COUNT_OF(settings)] = {false};
    if (call->count >= 4 && call->count % 2 == 0 && cake__word_is(call->words[1], "set")) {
        for (size_t i = 2; i < call->count; i += 2) {
            if (cake__word_is(call->words[i], "notify-keyspace-events") &&
                !cake__notify_set(call->client->server, call->words[i + 1])) {
                cake__reply_error(&call->reply, "ERR CONFIG SET failed (possibly related to argument "
                                                "'notify-keyspace-events') - Invalid event class character");
                return;
            }
        }
        reply_ok(call);
        return;
    }
    if (cake__word_is(call->words[1], "resetstat") || cake__word_is(call->words[1], "rewrite")) {
        reply_ok(call);
        return;
    }
    if (call->count < 3 || !cake__word_is(call->words[1], "get")) {
        cake__syntax_error(call);
        return;
    }
    for (size_t i = 0; i < CAKE_COUNT_OF(settings); i++) {
        for (size_t k = 2; k < call->count; k++)
            fits[i] |= cake__glob(call->words[k], cake__slice_str(settings[i][0]));
        count += fits[i];
    }
    cake__reply_map(&call->reply, count);
    for (size_t i = 0; i < CAKE_COUNT_OF(settings); i++) {
        if (fits[i]) {
            cake__reply_text(&call->reply, settings[i][0]);
            cake__reply_text(&call->reply, settings[i][1]);
        }
    }
}

static void run_info(cake__resp_call_t *call)
{
    char text[1024];
    const cake__resp_server_t *server = call->client->server;
    const cake_store_t *store = server->store;
    uint64_t up_s = (cake__wall_ms(store->env) - server->started_ms) / 1000;
    snprintf(text, sizeof text,
             "# Server\r\nredis_version:" CAKE__REDIS_VERSION "\r\ndatacake_version:%s\r\nredis_mode:standalone\r\n"
             "tcp_port:%u\r\nuptime_in_seconds:%llu\r\n\r\n"
             "# Clients\r\nconnected_clients:%u\r\nmaxclients:%u\r\n\r\n"
             "# Persistence\r\nloading:%d\r\n\r\n"
             "# Stats\r\ntotal_commands_processed:%llu\r\n\r\n"
             "# Replication\r\nrole:master\r\nconnected_slaves:0\r\n\r\n"
             "# Cluster\r\ncluster_enabled:0\r\n",
             cake_version(), server->addr.port, (unsigned long long)up_s, server->client_count, server->max_clients,
             !store->is_joined, (unsigned long long)server->commands);
    cake__reply_text(&call->reply, text);
}

static void run_role(cake__resp_call_t *call)
{
    cake__reply_array(&call->reply, 3);
    cake__reply_text(&call->reply, "master");
    cake__reply_integer(&call->reply, 0);
    cake__reply_array(&call->reply, 0);
}

static void run_ok(cake__resp_call_t *call)
{
    reply_ok(call);
}

/* There are none: so all of them are gone at once. */
static void run_function(cake__resp_call_t *call)
{
    if (cake__word_is(call->words[1], "flush"))
        reply_ok(call);
    else
        cake__reply_error(&call->reply, "ERR functions are not known here");
}

static void run_time(cake__resp_call_t *call)
{
    char text[24];
    uint64_t now_ms = cake__wall_ms(call->plan->store->env);
    cake__reply_array(&call->reply, 2);
    snprintf(text, sizeof text, "%llu", (unsigned long long)(now_ms / 1000));
    cake__reply_text(&call->reply, text);
    snprintf(text, sizeof text, "%llu", (unsigned long long)(now_ms % 1000 * 1000));
    cake__reply_text(&call->reply, text);
}

static void drop(cake__resp_call_t *call, cake__drops_t drops)
{
    bool is_known =
        call->count == 1 ||
        (call->count == 2 && (cake__word_is(call->words[1], "async") || cake__word_is(call->words[1], "sync")));
    if (!is_known) {
        cake__syntax_error(call);
        return;
    }
    call->client->server->drops = drops;
    reply_ok(call);
}

static void run_flushdb(cake__resp_call_t *call)
{
    drop(call, CAKE__DROPS_ONE);
}

static void run_flushall(cake__resp_call_t *call)
{
    drop(call, CAKE__DROPS_ALL);
}

/* ---- several commands at once -------------------------------------------------------------------------------------*/

static void run_multi(cake__resp_call_t *call)
{
    if (call->client->is_in_multi) {
        cake__reply_error(&call->reply, "ERR MULTI calls can not be nested");
        call->client->has_refused = true;
        return;
    }
    call->client->is_in_multi = true;
    reply_ok(call);
}

static void end_multi(cake__resp_client_t *client)
{
    cake__unwatch(client);
    client->is_in_multi = client->has_refused = client->has_executed = false;
    client->queued_count = 0;
    cake__buf_clear(&client->queued);
}

static void run_discard(cake__resp_call_t *call)
{
    if (!call->client->is_in_multi) {
        cake__reply_error(&call->reply, "ERR DISCARD without MULTI");
        return;
    }
    end_multi(call->client);
    reply_ok(call);
}

/* As it came, to be read again. */
void cake__client_queue(cake__resp_call_t *call, const cake__command_t *command)
{
    cake__resp_client_t *client = call->client;
    const cake__reply_t to = {.out = &client->queued, .version = 2};
    if (!cake__command_check(call, command)) {
        client->has_refused = true;
        return;
    }
    if ((command->flags & CAKE__COMMAND_DROPS) != 0 || client->queued.len > QUEUED_MAX) {
        cake__reply_error(&call->reply, "ERR %s",
                          client->queued.len > QUEUED_MAX ? "too many commands in MULTI"
                                                          : "this is not possible in MULTI");
        client->has_refused = true;
        return;
    }
    cake__reply_array(&to, call->count);
    for (size_t i = 0; i < call->count; i++)
        cake__reply_bulk(&to, call->words[i]);
    client->queued_count++;
    cake__reply_status(&call->reply, "QUEUED");
}

void cake__command_exec(cake__resp_call_t *call)
{
    static const cake__resp_limits_t limits = {.words = 1u << 20, .word_bytes = 512u << 20, .bytes = UINT32_MAX};
    cake__resp_client_t *client = call->client;
    cake__resp_request_t request = {.alloc = call->plan->alloc};
    size_t at = 0, used;
    if (!client->is_in_multi) {
        cake__reply_error(&call->reply, "ERR EXEC without MULTI");
        return;
    }
    client->has_executed = true;
    if (client->has_refused || client->queued.err != 0) {
        cake__reply_error(&call->reply, "EXECABORT Transaction discarded because of previous errors.");
        return;
    }
    if (cake__watch_has_changed(call)) {
        cake__reply_null_array(&call->reply);
        return;
    }
    cake__reply_array(&call->reply, client->queued_count);
    for (size_t i = 0; i < client->queued_count; i++) {
        const cake_slice_t left = cake__slice(client->queued.data + at, client->queued.len - at);
        if (cake__resp_read(&request, &limits, left, &used) != 0) {
            call->plan->err = CAKE_ENOMEM;
            break;
        }
        cake__resp_call_t queued = cake__call_of(client, request.words, request.count);
        cake__command_find(&client->server->table, request.words[0])->run(&queued);
        at += used;
    }
    cake__resp_free(&request);
}

void cake__client_settle_exec(cake__resp_client_t *client)
{
    if (client->has_executed)
        end_multi(client);
}

static void run_watch(cake__resp_call_t *call)
{
    if (call->client->is_in_multi) {
        cake__reply_error(&call->reply, "ERR WATCH inside MULTI is not allowed");
        call->client->has_refused = true;
        return;
    }
    for (size_t i = 1; i < call->count && call->plan->err == 0; i++)
        call->plan->err = cake__watch_key(call, call->words[i]);
    reply_ok(call);
}

static void run_unwatch(cake__resp_call_t *call)
{
    cake__unwatch(call->client);
    reply_ok(call);
}

const cake__command_t cake__client_commands[] = {
    {"auth", run_auth, -2, CAKE__COMMAND_STATE, 0, 0, 0},
    {"client", run_client, -2, CAKE__COMMAND_STATE, 0, 0, 0},
    {"command", run_command, -1, 0, 0, 0, 0},
    {"config", run_config, -2, 0, 0, 0, 0},
    {"discard", run_discard, 1, CAKE__COMMAND_STATE, 0, 0, 0},
    {"echo", run_echo, 2, 0, 0, 0, 0},
    {"exec", cake__command_exec, 1, CAKE__COMMAND_WRITES, 0, 0, 0},
    {"flushall", run_flushall, -1, CAKE__COMMAND_WRITES | CAKE__COMMAND_DROPS, 0, 0, 0},
    {"flushdb", run_flushdb, -1, CAKE__COMMAND_WRITES | CAKE__COMMAND_DROPS, 0, 0, 0},
    {"function", run_function, -2, CAKE__COMMAND_STATE, 0, 0, 0},
    {"hello", run_hello, -1, CAKE__COMMAND_STATE, 0, 0, 0},
    {"info", run_info, -1, 0, 0, 0, 0},
    {"multi", run_multi, 1, CAKE__COMMAND_STATE, 0, 0, 0},
    {"ping", run_ping, -1, CAKE__COMMAND_SUBSCRIBED, 0, 0, 0},
    {"quit", run_quit, -1, CAKE__COMMAND_STATE | CAKE__COMMAND_SUBSCRIBED, 0, 0, 0},
    {"readonly", run_ok, 1, CAKE__COMMAND_STATE, 0, 0, 0},
    {"readwrite", run_ok, 1, CAKE__COMMAND_STATE, 0, 0, 0},
    {"reset", run_reset, 1, CAKE__COMMAND_STATE | CAKE__COMMAND_SUBSCRIBED, 0, 0, 0},
    {"role", run_role, 1, 0, 0, 0, 0},
    {"select", run_select, 2, CAKE__COMMAND_STATE, 0, 0, 0},
    {"time", run_time, 1, 0, 0, 0, 0},
    {"unwatch", run_unwatch, 1, CAKE__COMMAND_STATE, 0, 0, 0},
    {"watch", run_watch, -2, CAKE__COMMAND_STATE, 1, -1, 1},
    {NULL},
};
