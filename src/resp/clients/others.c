/* CLIENT: what connections say of themselves, and what an operator does with them. */
#include "resp/clients/rights.h"
#include "resp/clients/session.h"
#include "resp/clients/tracking.h"

static cake__resp_client_t *client_at(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, cake__resp_client_t, link);
}

static void run_id(cake__resp_call_t *call)
{
    cake__reply_integer(&call->reply, (int64_t)call->client->id);
}

static void run_getname(cake__resp_call_t *call)
{
    if (call->client->name[0] == '\0')
        cake__reply_null(&call->reply);
    else
        cake__reply_text(&call->reply, call->client->name);
}

static void run_setname(cake__resp_call_t *call)
{
    if (cake__word_name(call, call->words[2], "Client names", call->client->name))
        cake__reply_ok(&call->reply);
}

static void run_setinfo(cake__resp_call_t *call)
{
    cake__resp_client_t *client = call->client;
    bool is_name = cake__word_is(call->words[2], "lib-name");
    if (!is_name && !cake__word_is(call->words[2], "lib-ver"))
        cake__reply_error(&call->reply, "ERR Unrecognized option '%.*s'", CAKE__QUOTED(call->words[2]));
    else if (cake__word_name(call, call->words[3], is_name ? "lib-name" : "lib-ver",
                             is_name ? client->library : client->library_version))
        cake__reply_ok(&call->reply);
}

static void run_reply(cake__resp_call_t *call)
{
    cake__resp_client_t *client = call->client;
    if (cake__word_is(call->words[2], "on")) {
        client->is_silent = false;
        client->skips = 0;
    } else if (cake__word_is(call->words[2], "off")) {
        client->is_silent = true;
    } else if (cake__word_is(call->words[2], "skip")) {
        client->skips = 2;
    } else {
        cake__syntax_error(call);
        return;
    }
    cake__reply_ok(&call->reply);
}

/* Only an admin can exempt a connection from the limit on buffers, because that limit protects the other users. */
static void run_switch(cake__resp_call_t *call)
{
    cake__resp_client_t *client = call->client;
    const bool is_on = cake__word_is(call->words[2], "on");
    if (!is_on && !cake__word_is(call->words[2], "off")) {
        cake__syntax_error(call);
        return;
    }
    if (cake__word_is(call->words[1], "no-touch"))
        client->keeps_idle_times = is_on;
    else
        client->avoids_eviction = is_on && cake__may_administer(client);
    cake__reply_ok(&call->reply);
}

/* ---- descriptions -------------------------------------------------------------------------------------------------*/

static void put_flags(cake__buf_t *text, const cake__resp_client_t *client)
{
    const bool has[] = {client->interests.counts[CAKE__MONITOR] > 0,
                        cake__subscriptions(client) > 0,
                        client->is_in_multi,
                        client->is_waiting || client->is_held || client->is_paused,
                        client->tracking.is_on,
                        client->tracking.is_broken,
                        client->tracking.is_broadcast,
                        client->has_changed};
    size_t len = text->len;
    for (size_t i = 0; i < CAKE_COUNT_OF(has); i++)
        if (has[i])
            cake__put_u8(text, (uint8_t) "OPxbtRBd"[i]);
    if (text->len == len)
        cake__put_u8(text, 'N');
}

static unsigned long long seconds_since(uint64_t then_ms, uint64_t now_ms)
{
    return (now_ms - cake__min_u64(then_ms, now_ms)) / 1000;
}

/* Only fields of Redis 7.2: some clients fail on others. */
static void describe(cake__buf_t *text, const cake__resp_client_t *client, uint64_t now_ms)
{
    char addr[CAKE_ADDR_TEXT_MAX], own_addr[CAKE_ADDR_TEXT_MAX];
    const size_t *counts = client->interests.counts;
    const char *part = client->last_subcommand;
    size_t words_bytes = client->request.capacity * sizeof(cake_slice_t);
    size_t out_bytes = client->out.capacity + client->sent.capacity;
    cake_addr_format(&client->peer, addr);
    cake_addr_format(&client->server->addr, own_addr);
    cake__put_text(text, "id=%llu addr=%s laddr=%s name=%s age=%llu idle=%llu flags=", (unsigned long long)client->id,
                   addr, own_addr, client->name, seconds_since(client->since_ms, now_ms),
                   seconds_since(client->active_ms, now_ms));
    put_flags(text, client);
    cake__put_text(text, " db=%u sub=%zu psub=%zu ssub=%zu multi=%lld watch=%zu", client->db, counts[CAKE__CHANNEL],
                   counts[CAKE__PATTERN], counts[CAKE__SHARD],
                   client->is_in_multi ? (long long)client->multi.count : -1, counts[CAKE__WATCHED]);
    cake__put_text(text, " qbuf=%zu qbuf-free=%zu argv-mem=%zu multi-mem=%zu obl=%zu oll=0 omem=%zu tot-mem=%zu",
                   client->in.len - client->at, client->in.capacity - client->in.len, words_bytes,
                   client->queued.capacity, client->out.len + client->sent.len, out_bytes,
                   sizeof *client + client->in.capacity + words_bytes + client->queued.capacity + out_bytes);
    cake__put_text(text, " cmd=%s%s%s user=%s redir=%lld resp=%u",
                   client->last_command == NULL ? "NULL" : client->last_command, part == NULL ? "" : "|",
                   part == NULL ? "" : part, cake__user_name(client), (long long)cake__redirect_of(client),
                   client->version);
    cake__put_text(text, " lib-name=%s lib-ver=%s\n", client->library, client->library_version);
}

static void run_info(cake__resp_call_t *call)
{
    cake__buf_t text;
    cake__buf_init(&text, call->txn->alloc);
    describe(&text, call->client, call->txn->now_ms);
    cake__reply_verbatim(&call->reply, &text);
}

/* ---- LIST and KILL ------------------------------------------------------------------------------------------------*/

static bool is_at(const cake_addr_t *addr, cake_slice_t text)
{
    char own[CAKE_ADDR_TEXT_MAX];
    cake_addr_format(addr, own);
    return cake__slice_equal(text, cake__slice_str(own));
}

static bool is_type(cake_slice_t word)
{
    return cake__word_is(word, "normal") || cake__word_is(word, "pubsub") || cake__word_is(word, "master") ||
           cake__word_is(word, "replica") || cake__word_is(word, "slave");
}

/* False, with the error: the words from the third on are no pairs of what to look at and what it has to be. */
static bool are_filters(cake__resp_call_t *call)
{
    const cake_users_t *users = call->client->server->users;
    for (size_t i = 2; i < call->count; i += 2) {
        const cake_slice_t what = call->words[i], value = call->words[i + 1 < call->count ? i + 1 : i];
        int64_t number = 0;
        bool is_id = cake__word_is(what, "id"), is_number = is_id || cake__word_is(what, "maxage");
        bool is_known = is_number || cake__word_is(what, "type") || cake__word_is(what, "user") ||
                        cake__word_is(what, "addr") || cake__word_is(what, "laddr") ||
                        (cake__word_is(what, "skipme") && (cake__word_is(value, "yes") || cake__word_is(value, "no")));
        if (!is_known || i + 1 == call->count)
            cake__syntax_error(call);
        else if (is_number && !cake__resp_integer(value, &number) && !is_id)
            cake__reply_error(&call->reply, "ERR maxage is not an integer or out of range");
        else if (is_number && number <= 0)
            cake__reply_error(&call->reply, "ERR %s should be greater than 0", is_id ? "client-id" : "maxage");
        else if (cake__word_is(what, "type") && !is_type(value))
            cake__reply_error(&call->reply, "ERR Unknown client type '%.*s'", CAKE__QUOTED(value));
        else if (cake__word_is(what, "user") &&
                 (users == NULL ? !cake__word_is(value, "default") : cake_users_find(users, value) == NULL))
            cake__reply_error(&call->reply, "ERR No such user '%.*s'", CAKE__QUOTED(value));
        else
            continue;
        return false;
    }
    return true;
}

static bool fits_filter(const cake__resp_client_t *client, cake_slice_t what, cake_slice_t value)
{
    int64_t number = 0;
    (void)cake__resp_integer(value, &number);
    if (cake__word_is(what, "id"))
        return client->id == (uint64_t)number;
    if (cake__word_is(what, "maxage"))
        return seconds_since(client->since_ms, client->server->txn.now_ms) >= (uint64_t)number;
    if (cake__word_is(what, "type"))
        return cake__word_is(value, cake__subscriptions(client) > 0 ? "pubsub" : "normal");
    if (cake__word_is(what, "user"))
        return cake__slice_equal(value, cake__slice_str(cake__user_name(client)));
    return is_at(cake__word_is(what, "addr") ? &client->peer : &client->server->addr, value);
}

static bool fits_filters(const cake__resp_call_t *call, const cake__resp_client_t *client, bool skips_caller)
{
    for (size_t i = 2; i < call->count; i += 2) {
        if (cake__word_is(call->words[i], "skipme"))
            skips_caller = cake__word_is(call->words[i + 1], "yes");
        else if (!fits_filter(client, call->words[i], call->words[i + 1]))
            return false;
    }
    return !client->is_closing && !(skips_caller && client == call->client);
}

static cake__resp_client_t *find_client(const cake__resp_call_t *call, int64_t id)
{
    cake__resp_client_t *client = cake__map_get_u64(&call->client->server->by_id, (uint64_t)id);
    return client == NULL || client->is_closing ? NULL : client;
}

static void run_list(cake__resp_call_t *call)
{
    cake__list_t *clients = &call->client->server->clients;
    bool has_ids = call->count > 3 && cake__word_is(call->words[2], "id");
    cake__buf_t text;
    if (!has_ids && !are_filters(call))
        return;
    cake__buf_init(&text, call->txn->alloc);
    for (size_t i = 3; has_ids && i < call->count; i++) {
        int64_t id;
        if (!cake__resp_integer(call->words[i], &id)) {
            cake__reply_error(&call->reply, "ERR Invalid client ID");
            cake__buf_free(&text);
            return;
        }
        if (find_client(call, id) != NULL)
            describe(&text, find_client(call, id), call->txn->now_ms);
    }
    for (cake__list_t *link = clients->next; !has_ids && link != clients; link = link->next)
        if (fits_filters(call, client_at(link), false))
            describe(&text, client_at(link), call->txn->now_ms);
    cake__reply_verbatim(&call->reply, &text);
}

static void run_kill(cake__resp_call_t *call)
{
    bool is_by_address = call->count == 3;
    int64_t count = 0;
    if (!is_by_address && !are_filters(call))
        return;
    CAKE_LIST_FOR_EACH(link, &call->client->server->clients)
    {
        cake__resp_client_t *client = client_at(link);
        if (is_by_address ? client->is_closing || !is_at(&client->peer, call->words[2])
                          : !fits_filters(call, client, true))
            continue;
        count++;
        client->ends = true;
        if (client != call->client)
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
    bool is_error = call->count == 4 && cake__word_is(call->words[3], "error");
    if (call->count > 4 || (call->count == 4 && !is_error && !cake__word_is(call->words[3], "timeout"))) {
        cake__reply_error(&call->reply, "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
        return;
    }
    if (!cake__word_integer(call, call->words[2], &id))
        return;
    cake__resp_client_t *client = find_client(call, id);
    bool waits = client != NULL && client->waits_until_ms != 0;
    if (waits) {
        client->waits_until_ms = 1;
        client->is_unblocked = is_error;
        cake__client_wake(client);
    }
    cake__reply_integer(&call->reply, waits);
}

void cake__pause_end(void *arg)
{
    cake__resp_server_t *server = arg;
    server->pause = CAKE__PAUSE_NONE;
    server->store->env->ops->timer_cancel(server->store->env, &server->pause_timer);
    while (!cake__list_is_empty(&server->paused))
        cake__client_go_on(CAKE_CONTAINER_OF(cake__list_pop_front(&server->paused), cake__resp_client_t, place));
}

static void run_pause(cake__resp_call_t *call)
{
    cake__resp_server_t *server = call->client->server;
    cake_env_t *env = server->store->env;
    bool only_writes = call->count == 4 && cake__word_is(call->words[3], "write");
    int64_t ms = 0;
    if (call->count > 4 || (call->count == 4 && !only_writes && !cake__word_is(call->words[3], "all"))) {
        cake__reply_error(&call->reply, "ERR CLIENT PAUSE mode must be WRITE or ALL");
        return;
    }
    if (!cake__resp_integer(call->words[2], &ms) || ms < 0) {
        cake__reply_error(&call->reply, "ERR timeout is %s", ms < 0 ? "negative" : "not an integer or out of range");
        return;
    }
    uint64_t until_ns = cake__deadline_ns(env, (uint64_t)ms);
    if (!server->pause_timer.is_armed || until_ns > server->pause_timer.deadline_ns)
        env->ops->timer_arm(env, &server->pause_timer, until_ns);
    server->pause = only_writes && server->pause != CAKE__PAUSE_ALL ? CAKE__PAUSE_WRITES : CAKE__PAUSE_ALL;
    cake__reply_ok(&call->reply);
}

static void run_unpause(cake__resp_call_t *call)
{
    cake__pause_end(call->client->server);
    cake__reply_ok(&call->reply);
}

static void run_client(cake__resp_call_t *call)
{
    static const cake__subcommand_t rows[] = {
        {"caching", cake__run_caching, 3, false},
        {"getname", run_getname, 2, false},
        {"getredir", cake__run_getredir, 2, false},
        {"id", run_id, 2, false},
        {"info", run_info, 2, false},
        {"kill", run_kill, -3, true},
        {"list", run_list, -2, true},
        {"no-evict", run_switch, 3, false},
        {"no-touch", run_switch, 3, false},
        {"pause", run_pause, -3, true},
        {"reply", run_reply, 3, false},
        {"setinfo", run_setinfo, 4, false},
        {"setname", run_setname, 3, false},
        {"tracking", cake__run_tracking, -3, false},
        {"trackinginfo", cake__run_trackinginfo, 2, false},
        {"unblock", run_unblock, -3, true},
        {"unpause", run_unpause, 2, true},
        {NULL},
    };
    cake__run_subcommand(call, "client", rows);
}

const cake__command_t cake__other_commands[] = {
    {"client", run_client, -2, CAKE__COMMAND_STATE | CAKE__COMMAND_KEEPS_OPTION, 0, 0, 0},
    {NULL},
};
