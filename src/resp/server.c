#include "resp/server.h"

#include <stdio.h>

#include "resp/commands/table.h"
#include "resp/scripts/script.h"
#include "store/reading/read.h"

#define NAME       "datacake.redis"
#define PIECE      16384u     /* bytes to read at a time, at least */
#define STEP_MAX   1024u      /* commands of one client in a step */
#define EDITS_MAX  4096u      /* of a step: then it is written */
#define BYTES_MAX  (8u << 20) /* the same */
#define OUT_MAX    (1u << 20) /* answers that a client has not read: its commands wait */
#define PUSHED_MAX (8u << 20) /* messages that a subscriber has not read: it is cut */
#define TICK_MS    50u
#define TRIES      10u /* of a command whose document keeps changing */

static const cake__resp_limits_t limits = {.words = 1u << 20, .word_bytes = 512u << 20, .bytes = 64u << 20};

/* ---- answers ------------------------------------------------------------------------------------------------------*/

static void free_client(cake__resp_client_t *client)
{
    cake__resp_server_t *server = client->server;
    cake__unwatch(client);
    cake__unsubscribe_all(client);
    cake__list_remove(&client->link);
    cake__list_remove(&client->ready_link);
    cake__listing_drop(&client->listing);
    cake__resp_free(&client->request);
    cake__buf_t *const bufs[] = {&client->in, &client->more, &client->out, &client->sent, &client->queued};
    for (size_t i = 0; i < CAKE_COUNT_OF(bufs); i++)
        cake__buf_free(bufs[i]);
    cake__free(server->alloc, client);
    server->client_count--;
}

static void close_client(cake__resp_client_t *client)
{
    client->server->store->env->ops->stream_close(client->stream);
}

static void send_answers(cake__resp_client_t *client)
{
    cake_env_ops_t const *ops = client->server->store->env->ops;
    if (client->is_writing || client->is_closed)
        return;
    if (client->kept == 0) {
        if (client->ends)
            close_client(client);
        return;
    }
    cake__buf_clear(&client->sent);
    if (client->kept == client->out.len) {
        cake__buf_t sent = client->sent;
        client->sent = client->out;
        client->out = sent;
    } else {
        cake__put_bytes(&client->sent, client->out.data, client->kept);
        memmove(client->out.data, client->out.data + client->kept, client->out.len - client->kept);
        client->out.len -= client->kept;
    }
    client->kept = 0;
    const cake_slice_t bytes = cake__buf_slice(&client->sent);
    client->is_writing = client->sent.err == 0 && ops->stream_write(client->stream, &bytes, 1) == 0;
    if (!client->is_writing)
        close_client(client);
}

void cake__client_pushed(cake__resp_client_t *client)
{
    client->kept = client->out.len;
    if (client->out.err != 0 || client->out.len > PUSHED_MAX)
        close_client(client);
    else
        send_answers(client);
}

/* ---- steps --------------------------------------------------------------------------------------------------------*/

static void want_step(cake__resp_server_t *server)
{
    if (server->is_running || cake__list_is_empty(&server->ready))
        return;
    if (server->has_paused)
        cake__timer_arm_ms(server->store->env, &server->later, 0);
    else
        server->store->env->ops->defer(server->store->env, &server->next);
}

/* It has bytes that were not looked at. */
static void make_ready(cake__resp_client_t *client)
{
    bool may_run = !client->is_waiting && !client->is_in_step && !client->is_closed && !client->ends &&
                   !client->is_half && client->out.len + client->sent.len < OUT_MAX && client->at < client->in.len;
    if (may_run && !cake__list_is_linked(&client->ready_link))
        cake__list_push_back(&client->server->ready, &client->ready_link);
    want_step(client->server);
}

static bool has_paused(cake__resp_server_t *server)
{
    if (server->plan.err != CAKE__PAUSED)
        return false;
    server->plan.err = 0;
    server->has_paused = true;
    return true;
}

/* False: the command has to wait for the next step. */
static bool open_db(cake__resp_server_t *server, cake__resp_db_t *db)
{
    if (server->db != NULL && server->db != db)
        return false;
    server->db = db;
    cake__db_open(&db->keys, &server->plan);
    return !has_paused(server);
}

static void settle(cake__resp_client_t *client)
{
    client->done = client->at;
    client->kept = client->out.len;
}

cake__resp_call_t cake__call_of(cake__resp_client_t *client, const cake_slice_t *words, size_t count)
{
    cake__resp_server_t *server = client->server;
    return (cake__resp_call_t){.client = client,
                               .plan = &server->plan,
                               .words = words,
                               .count = count,
                               .reply = {.out = &client->out, .version = client->version},
                               .is_cache = server->dbs[client->db].is_cache};
}

/* False, with the error: it may not run. */
static bool is_allowed(const cake__resp_client_t *client, const cake__command_t *command)
{
    return client->version > 2 || client->subscriptions == 0 || (command->flags & CAKE__COMMAND_SUBSCRIBED) != 0;
}

bool cake__command_check(cake__resp_call_t *call, const cake__command_t *command)
{
    const cake_slice_t name = call->words[0];
    if (command == NULL) {
        cake__reply_error(&call->reply,
                          "ERR unknown command '%.*s', with args beginning with: ", (int)cake__min_u64(name.len, 128),
                          (const char *)name.data);
        return false;
    }
    bool fits = command->words > 0 ? call->count == (size_t)command->words : call->count >= (size_t)-command->words;
    if (!fits) {
        cake__reply_error(&call->reply, "ERR wrong number of arguments for '%s' command", command->name);
        return false;
    }
    if (!is_allowed(call->client, command)) {
        cake__reply_error(&call->reply,
                          "ERR Can't execute '%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are "
                          "allowed in this context",
                          command->name);
        return false;
    }
    return (command->flags & CAKE__COMMAND_EXCLUSIVE) == 0 || cake__may_exclude(call);
}

/* One command. False: it has to wait for the next step. */
static bool run_command(cake__resp_client_t *client, size_t used)
{
    cake__resp_server_t *server = client->server;
    cake__resp_call_t call = cake__call_of(client, client->request.words, client->request.count);
    const cake__command_t *command = cake__command_find(&server->table, call.words[0]);
    bool is_state = command != NULL && (command->flags & CAKE__COMMAND_STATE) != 0;
    bool is_exec = client->is_in_multi && command != NULL && command->run == cake__command_exec;
    bool is_queued = client->is_in_multi && !is_state && !is_exec;
    if (((is_state || is_queued) && client->at != client->done) || client->has_executed)
        return false;
    bool has_keys = command != NULL && command->first > 0;
    if ((!is_state || has_keys) && !is_queued && !open_db(server, &server->dbs[client->db]))
        return false;
    if (command != NULL && (command->flags & CAKE__COMMAND_DROPS) != 0 && !is_queued && server->ran > 0)
        return false;
    size_t answered = client->out.len;
    if (is_queued) {
        cake__client_queue(&call, command);
    } else if (!cake__command_check(&call, command)) {
        client->has_refused |= client->is_in_multi;
    } else {
        server->plan.now_ms = cake__wall_ms(server->store->env);
        size_t published = server->channels.messages.len;
        server->plan.may_pause = !is_state && !is_exec && (command->flags & CAKE__COMMAND_NO_SCRIPT) == 0;
        command->run(&call);
        server->plan.may_pause = false;
        cake__plan_release(&server->plan);
        if (has_paused(server)) {
            client->out.len = answered;
            server->channels.messages.len = published;
            client->wants_to_wait = false;
            return false;
        }
    }
    cake__listing_drop(&client->listing);
    unsigned push = CAKE__COMMAND_STATE | CAKE__COMMAND_SUBSCRIBED;
    bool is_push = command != NULL && (command->flags & push) == push;
    if ((client->is_silent || client->skips > 0) && !is_push)
        client->out.len = answered;
    client->skips -= client->skips > 0;
    if (client->wants_to_wait) {
        client->wants_to_wait = false;
        client->is_waiting = true;
        client->out.len = answered;
        return false;
    }
    client->waits_until_ms = 0;
    client->at += used;
    server->commands++;
    if (is_state || is_queued)
        settle(client);
    else
        server->ran++;
    return true;
}

static bool is_full(const cake__resp_server_t *server)
{
    return server->plan.err != 0 || server->drops != CAKE__DROPS_NONE || server->plan.count >= EDITS_MAX ||
           server->plan.bytes >= BYTES_MAX || (server->alone > 0 && server->ran > 0);
}

/* A page on another site can have a browser send a request here, with commands in its body. */
static bool is_of_browser(cake_slice_t name)
{
    return cake__word_is(name, "post") || cake__word_is(name, "host:");
}

static void run_client(cake__resp_client_t *client)
{
    for (size_t i = 0; i < STEP_MAX && !is_full(client->server) && !client->ends && client->out.len < OUT_MAX; i++) {
        size_t used = 0;
        const cake_slice_t left = cake__slice(client->in.data + client->at, client->in.len - client->at);
        int err = cake__resp_read(&client->request, &limits, left, &used);
        client->is_half = err == CAKE_EBUSY;
        if (client->is_half)
            return;
        if (err != 0) {
            const cake__reply_t reply = {.out = &client->out, .version = client->version};
            if (client->at != client->done)
                return; /* what came before is answered first */
            cake__reply_error(&reply, "ERR %s", err == CAKE_EPARSE ? client->request.problem : cake_strerror(err));
            client->ends = true;
            settle(client);
        } else if (client->request.count > 0 && is_of_browser(client->request.words[0])) {
            client->ends = true;
            client->at += used;
            settle(client);
        } else if (client->request.count == 0) {
            client->at += used;
        } else if (!run_command(client, used)) {
            return;
        }
    }
}

static void run_step(void *arg)
{
    cake__resp_server_t *server = arg;
    CAKE_LIST_FOR_EACH(link, &server->taking)
    run_client(CAKE_CONTAINER_OF(link, cake__resp_client_t, ready_link));
}

/* ---- its end ------------------------------------------------------------------------------------------------------*/

/* Something was written, or a moment has passed. */
static void wake_waiting(cake__resp_server_t *server, bool all)
{
    uint64_t now_ms = cake__wall_ms(server->store->env);
    bool has_some = false;
    CAKE_LIST_FOR_EACH(link, &server->clients)
    {
        cake__resp_client_t *client = CAKE_CONTAINER_OF(link, cake__resp_client_t, link);
        if (!client->is_waiting)
            continue;
        client->is_waiting = !all && now_ms < client->waits_until_ms;
        has_some = true;
        make_ready(client);
    }
    if (has_some && !server->tick.is_armed && server->ended == NULL)
        cake__timer_arm_ms(server->store->env, &server->tick, TICK_MS);
}

static void on_tick(void *arg)
{
    wake_waiting(arg, false);
}

/* What arrived meanwhile goes behind the commands that are left. */
static void take_more(cake__resp_client_t *client)
{
    if (client->done > 0) {
        memmove(client->in.data, client->in.data + client->done, client->in.len - client->done);
        client->in.len -= client->done;
        client->at -= client->done;
        client->done = 0;
    }
    client->is_half &= client->more.len == 0;
    cake__put_bytes(&client->in, client->more.data, client->more.len);
    cake__buf_clear(&client->more);
    client->ends |= client->in.err != 0 || client->out.err != 0;
}

static void check_ended(cake__resp_server_t *server);

static void end_step(cake__resp_server_t *server, int err, bool is_written)
{
    cake__list_t *link;
    bool has_written = server->plan.count > 0;
    cake__plan_end(&server->plan, is_written);
    while ((link = cake__list_pop_front(&server->taking)) != NULL) {
        cake__resp_client_t *client = CAKE_CONTAINER_OF(link, cake__resp_client_t, ready_link);
        client->is_in_step = false;
        if (!is_written)
            cake__listing_drop(&client->listing);
        if (err == 0) {
            cake__client_settle_exec(client);
            settle(client);
        } else {
            client->at = client->done;
            client->out.len = client->kept;
            client->request.at = 0;
            client->is_half = client->has_executed = false;
        }
        if (client->is_closed) {
            free_client(client);
            continue;
        }
        take_more(client);
        send_answers(client);
        if (!client->is_closed)
            make_ready(client);
    }
    server->db = NULL;
    server->is_running = false;
    wake_waiting(server, has_written);
    if (err == 0)
        cake__publish_now(server);
    else
        cake__buf_clear(&server->channels.messages);
    want_step(server);
    check_ended(server);
}

static const char *code_of(int err)
{
    switch (err) {
    case CAKE_ENOMEM:
    case CAKE_EBUSY:
        return "OOM";
    case CAKE_ENOSPC:
    case CAKE_EDRIFT:
        return "MISCONF";
    case CAKE_ENOTJOINED:
        return "LOADING";
    case CAKE_EDUPLICATE:
        return "READONLY";
    default:
        return "ERR";
    }
}

/* The one command of the step is at fault. */
static void refuse(cake__resp_server_t *server, int err)
{
    CAKE_LIST_FOR_EACH(link, &server->taking)
    {
        cake__resp_client_t *client = CAKE_CONTAINER_OF(link, cake__resp_client_t, ready_link);
        const cake__reply_t reply = {.out = &client->out, .version = client->version};
        if (client->at == client->done)
            continue;
        client->out.len = client->kept;
        cake__reply_error(&reply, "%s %s", code_of(err),
                          server->plan.problem != NULL ? server->plan.problem : cake_strerror(err));
    }
    server->tries = 0;
    server->alone--;
    end_step(server, 0, false);
}

static void end_run(cake__resp_server_t *server, int err)
{
    bool may_change = err == CAKE_ECONFLICT || err == CAKE_ENOTFOUND; /* a document that was extended */
    if (err == 0) {
        server->tries = 0;
        server->alone -= server->alone > 0 && server->ran > 0;
        end_step(server, 0, true);
    } else if (server->alone > 0 && server->ran > 0 && !(may_change && server->tries++ < TRIES)) {
        refuse(server, err);
    } else {
        server->alone = cake__max_u64(server->alone, server->ran);
        end_step(server, err, false);
    }
}

static void on_written(const cake_result_t *result, void *arg)
{
    end_run(arg, result->err);
}

static void on_dropped(const cake_result_t *result, void *arg)
{
    cake__resp_server_t *server = arg;
    server->drop_err = server->drop_err != 0 ? server->drop_err : result->err;
    if (--server->dropping == 0)
        end_run(server, server->drop_err);
}

static void drop(cake__resp_server_t *server)
{
    bool are_all = server->drops == CAKE__DROPS_ALL;
    server->drops = CAKE__DROPS_NONE;
    server->drop_err = 0;
    server->dropping = 1; /* until all have begun */
    for (size_t i = 0; i < CAKE_REDIS_DBS_MAX; i++) {
        const cake__resp_db_t *db = &server->dbs[i];
        if (!db->is_there || (db != server->db && !are_all))
            continue;
        cake__watch_touch_all(&server->watched, (unsigned)i);
        int err = cake_store_drop_async(server->store, db->keys.keyspace, NULL, on_dropped, server);
        server->dropping += err == 0;
        server->drop_err = server->drop_err != 0 ? server->drop_err : err;
    }
    on_dropped(&(cake_result_t){.err = 0}, server);
}

static void on_ran(void *arg)
{
    cake__resp_server_t *server = arg;
    int err = server->plan.err;
    server->is_reading = false;
    for (size_t i = 0; i < CAKE_REDIS_DBS_MAX; i++)
        if (server->dbs[i].keys.late.len > 0 || server->dbs[i].keys.late.err != 0)
            cake__db_catch_up(&server->dbs[i].keys);
    cake__watch_touch_late(&server->watched);
    if (err == 0 && server->drops != CAKE__DROPS_NONE) {
        drop(server);
        return;
    }
    if (err == 0 && server->plan.count > 0)
        err = cake__plan_write(&server->plan, CAKE_NONE, on_written, server);
    if (err != 0 || server->plan.count == 0)
        end_run(server, err);
}

static void begin_step(void *arg)
{
    cake__resp_server_t *server = arg;
    if (server->is_running || cake__list_is_empty(&server->ready))
        return;
    server->is_running = server->is_reading = true;
    server->has_paused = false;
    server->ran = 0;
    cake__plan_begin(&server->plan);
    server->drops = CAKE__DROPS_NONE;
    cake__list_splice(&server->taking, &server->ready);
    CAKE_LIST_FOR_EACH(link, &server->taking)
    CAKE_CONTAINER_OF(link, cake__resp_client_t, ready_link)->is_in_step = true;
    server->work = (cake_work_t){.run = run_step, .done = on_ran, .arg = server};
    cake__store_read(server->store, cake__slice_str("redis"), &server->work);
}

/* ---- connections --------------------------------------------------------------------------------------------------*/

static void on_buffer(void *arg, void **data, size_t *size)
{
    cake__resp_client_t *client = arg;
    cake__buf_t *in = client->is_in_step ? &client->more : &client->in;
    size_t needs = client->is_in_step ? 0 : client->at + cake__resp_needs(&client->request);
    size_t room = (size_t)cake__max_u64(PIECE, needs > in->len ? needs - in->len : 0);
    *size = cake__buf_reserve(in, room) ? in->capacity - in->len : 0;
    *data = in->data + in->len;
    if (*size == 0)
        close_client(client);
}

static void on_read(void *arg, void *data, intptr_t len)
{
    cake__resp_client_t *client = arg;
    (void)data;
    if (len <= 0) {
        client->ends = true;
        if (!client->is_writing)
            close_client(client);
        return;
    }
    *(client->is_in_step ? &client->more.len : &client->in.len) += (size_t)len;
    client->is_half &= client->is_in_step;
    make_ready(client);
}

static void on_sent(void *arg, int err)
{
    cake__resp_client_t *client = arg;
    client->is_writing = false;
    cake__buf_clear(&client->sent);
    if (err != 0) {
        close_client(client);
        return;
    }
    if (client->is_in_step)
        return; /* its end sends what there is */
    send_answers(client);
    if (!client->is_closed)
        make_ready(client);
}

static void on_closed(void *arg)
{
    cake__resp_client_t *client = arg;
    cake__resp_server_t *server = client->server;
    client->is_closed = true;
    if (!client->is_in_step)
        free_client(client);
    check_ended(server);
}

void cake__client_begin(cake__resp_client_t *client)
{
    client->version = 2;
    client->db = 0;
    client->name[0] = '\0';
    client->is_in_multi = client->has_refused = false;
    cake__unwatch(client);
    cake__unsubscribe_all(client);
    client->queued_count = 0;
    cake__buf_clear(&client->queued);
}

static void on_client(void *arg, cake_stream_t *stream)
{
    static const cake_stream_handlers_t handlers = {
        .on_buffer = on_buffer, .on_read = on_read, .on_written = on_sent, .on_closed = on_closed};
    cake__resp_server_t *server = arg;
    cake_env_t *env = server->store->env;
    cake__resp_client_t *client =
        server->client_count < server->max_clients ? cake__calloc(server->alloc, 1, sizeof *client) : NULL;
    if (client == NULL || server->ended != NULL) {
        cake__free(server->alloc, client);
        env->ops->stream_close(stream);
        return;
    }
    client->server = server;
    client->stream = stream;
    client->id = ++server->last_id;
    client->since_ms = cake__wall_ms(env);
    client->request.alloc = server->alloc;
    cake__buf_t *const bufs[] = {&client->in, &client->more, &client->out, &client->sent, &client->queued};
    for (size_t i = 0; i < CAKE_COUNT_OF(bufs); i++)
        cake__buf_init(bufs[i], server->alloc);
    cake__client_begin(client);
    cake__list_init(&client->link);
    cake__list_init(&client->ready_link);
    cake__list_push_back(&server->clients, &client->link);
    server->client_count++;
    env->ops->stream_start(stream, &handlers, client);
}

/* ---- opening and closing ------------------------------------------------------------------------------------------*/

static void on_change(void *arg, const cake_change_t *change)
{
    cake__resp_db_t *db = arg;
    unsigned number = (unsigned)(db - db->server->dbs);
    cake__watch_touch(&db->server->watched, number, change->key, db->server->is_reading);
    if (change->is_expired)
        cake__notify_expired(db->server, number, change->key);
    if (!change->is_local && !db->server->is_running)
        wake_waiting(db->server, true);
    cake__db_changed(&db->keys, change, db->server->is_reading);
}

static void free_server(cake__resp_server_t *server)
{
    for (size_t i = 0; i < CAKE_REDIS_DBS_MAX; i++) {
        if (server->dbs[i].is_there)
            cake__db_free(&server->dbs[i].keys);
    }
    cake__cursors_free(&server->cursors);
    cake__plan_free(&server->plan);
    cake__map_free(&server->watched.by_key);
    cake__buf_free(&server->watched.late);
    cake__map_free(&server->channels.names);
    cake__map_free(&server->channels.patterns);
    cake__buf_free(&server->channels.messages);
    cake__scripts_free(server->scripts);
    cake__free(server->alloc, server);
}

static void on_listener_closed(void *arg)
{
    cake__resp_server_t *server = arg;
    server->listener = NULL;
    check_ended(server);
}

static void check_ended(cake__resp_server_t *server)
{
    if (server->ended == NULL || server->listener != NULL || server->is_running ||
        !cake__list_is_empty(&server->clients))
        return;
    cake_event_fn ended = server->ended;
    void *arg = server->ended_arg;
    server->store->env->ops->defer_cancel(server->store->env, &server->next);
    server->store->env->ops->timer_cancel(server->store->env, &server->tick);
    server->store->env->ops->timer_cancel(server->store->env, &server->later);
    for (size_t i = 0; i < CAKE_REDIS_DBS_MAX; i++)
        cake_watch_stop(server->dbs[i].watch);
    free_server(server);
    ended(arg);
}

static int start(cake_node_t *node, void *arg)
{
    cake__resp_server_t *server = arg;
    cake_env_t *env = server->store->env;
    (void)node;
    int err = env->ops->listen(env, &server->addr, on_client, server, &server->listener);
    for (size_t i = 0; i < CAKE_REDIS_DBS_MAX && err == 0; i++) {
        cake__resp_db_t *db = &server->dbs[i];
        if (db->is_there)
            err = cake_store_watch(server->store, db->keys.keyspace, on_change, db, &db->watch);
    }
    if (err == 0)
        env->ops->listener_addr(server->listener, &server->addr);
    return err;
}

static void stop(cake_node_t *node, void *arg, cake_event_fn ended, void *ended_arg)
{
    cake__resp_server_t *server = arg;
    (void)node;
    server->ended = ended;
    server->ended_arg = ended_arg;
    server->store->env->ops->listener_close(server->listener, on_listener_closed, server);
    CAKE_LIST_FOR_EACH_SAFE(link, &server->clients)
    close_client(CAKE_CONTAINER_OF(link, cake__resp_client_t, link));
}

static int take_dbs(cake__resp_server_t *server, const cake_redis_options_t *options)
{
    for (size_t i = 0; i < options->db_count; i++) {
        const cake_redis_db_t *from = &options->dbs[i];
        bool is_known = from->number < CAKE_REDIS_DBS_MAX && from->keyspace != NULL &&
                        cake__is_name(cake__slice_str(from->keyspace), CAKE_KEYSPACE_NAME_MAX);
        if (!is_known || server->dbs[from->number].is_there)
            return CAKE_EINVAL;
        cake__db_init(&server->dbs[from->number].keys, server->store, from->keyspace);
        server->dbs[from->number].is_there = true;
        server->dbs[from->number].is_cache = from->is_cache;
    }
    return server->dbs[0].is_there ? 0 : CAKE_EINVAL;
}

static int make_server(cake_store_t *store, const cake_redis_options_t *options, cake__resp_server_t **out)
{
    cake__resp_server_t *server = cake__calloc(store->alloc, 1, sizeof *server);
    if (server == NULL)
        return CAKE_ENOMEM;
    server->store = store;
    server->alloc = store->alloc;
    server->started_ms = cake__wall_ms(store->env);
    server->max_clients = options->max_clients != 0 ? options->max_clients : 10000;
    cake__plan_init(&server->plan, store);
    server->later = CAKE_TIMER_INIT(begin_step, server);
    server->next = CAKE_DEFERRED_INIT(begin_step, server);
    server->tick = CAKE_TIMER_INIT(on_tick, server);
    cake__list_t *const lists[] = {&server->clients, &server->ready, &server->taking};
    for (size_t i = 0; i < CAKE_COUNT_OF(lists); i++)
        cake__list_init(lists[i]);
    for (size_t i = 0; i < CAKE_REDIS_DBS_MAX; i++)
        server->dbs[i].server = server;
    cake__commands_init(&server->table);
    cake__cursors_init(&server->cursors, store->alloc);
    cake__map_init(&server->watched.by_key, store->alloc);
    cake__buf_init(&server->watched.late, store->alloc);
    cake__map_init(&server->channels.names, store->alloc);
    cake__map_init(&server->channels.patterns, store->alloc);
    cake__buf_init(&server->channels.messages, store->alloc);
    int err = take_dbs(server, options);
    if (err == 0 &&
        cake_addr_parse(options->listen_addr != NULL ? options->listen_addr : "127.0.0.1:6379", &server->addr) != 0)
        err = CAKE_EINVAL;
    if (err != 0)
        free_server(server);
    else
        *out = server;
    return err;
}

int cake_redis_open(cake_store_t *store, const cake_redis_options_t *given, cake_redis_t **redis)
{
    cake_redis_options_t options = {0};
    cake__resp_server_t *server;
    if (store == NULL || given == NULL || redis == NULL)
        return CAKE_EINVAL;
    *redis = NULL;
    int err = cake__options_copy(&options, sizeof options, given);
    if (err == 0)
        err = cake__store_enter(store);
    if (err != 0)
        return err;
    err = make_server(store, &options, &server);
    const cake_extension_t extension = {NAME, start, stop};
    if (err == 0) {
        err = cake_node_add_extension(store->node, &extension, server);
        if (err != 0)
            free_server(server);
        else
            *redis = (cake_redis_t *)server;
    }
    cake__store_leave(store);
    return err;
}

void cake_redis_addr(const cake_redis_t *redis, cake_addr_t *out)
{
    *out = ((const cake__resp_server_t *)redis)->addr;
}

int cake_redis_close(cake_redis_t *redis)
{
    return redis == NULL ? 0 : cake_node_remove_extension(((cake__resp_server_t *)redis)->store->node, NAME);
}
