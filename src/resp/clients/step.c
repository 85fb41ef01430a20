#include "resp/clients/step.h"

#include "node/identity.h"
#include "resp/clients/rights.h"
#include "resp/commands/listing.h"
#include "resp/server.h"
#include "store/frontend.h"

#define CLIENTS_MAX 256u                 /* of a step */
#define STEP_NS     (2 * CAKE_NS_PER_MS) /* after which no turn begins in it */
#define TRIES       10u                  /* of a command whose document keeps changing */
#define THROTTLE_MS 5u

static cake__resp_client_t *client_at(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, cake__resp_client_t, place);
}

/* By a post, so that the loop has a turn before each step. */
void cake__step_want(cake__resp_server_t *server)
{
    cake__step_t *step = &server->step;
    const bool has_overtakers = step->is_writing && !step->is_reading && cake__overtaking_is_possible(server) &&
                                !cake__list_is_empty(&server->ready);
    if (step->is_wanted || (step->is_running && !has_overtakers))
        return;
    step->is_wanted = true;
    if (step->is_throttled)
        cake__timer_arm_ms(server->store->env, &step->throttle, THROTTLE_MS);
    else
        server->store->env->ops->post(server->store->env, &step->post);
}

/* ---- taking back --------------------------------------------------------------------------------------------------*/

static void mark(cake__resp_client_t *client)
{
    client->before = (cake__client_mark_t){.at = client->at,
                                           .out_len = client->out.len,
                                           .queued_len = client->queued.len,
                                           .commands = client->commands,
                                           .waits_until_ms = client->waits_until_ms,
                                           .db = client->db,
                                           .skips = client->skips,
                                           .is_in_multi = client->is_in_multi,
                                           .has_opted = client->has_opted,
                                           .multi = client->multi};
}

static void isolate(cake__resp_client_t *client, uint64_t until)
{
    client->isolated_until = cake__max_u64(client->isolated_until, until);
}

/* A paused command loses what it has read. It is isolated, so that other clients cannot cause that again. */
static void take_back(cake__resp_client_t *client)
{
    const cake__client_mark_t *before = &client->before;
    if (client->has_had_turn && client->caller.listing != NULL) {
        isolate(client, client->commands + 1);
        cake__listing_drop(&client->caller.listing);
    }
    client->at = before->at;
    client->out.len = before->out_len;
    client->queued.len = before->queued_len;
    client->commands = before->commands;
    if (before->waits_until_ms != 0) /* A blocked command keeps its timeout when it is repeated. */
        client->waits_until_ms = before->waits_until_ms;
    client->db = before->db;
    client->skips = before->skips;
    client->is_in_multi = before->is_in_multi;
    client->has_opted = before->has_opted;
    client->multi = before->multi;
    client->request.at = client->gaps.len = client->owed.len = 0;
    client->is_half = client->is_waiting = client->unwatches = client->has_had_turn = false;
}

/* ---- its end ------------------------------------------------------------------------------------------------------*/

/* Those that have not had their turn are the first in the next step. */
static void release(cake__resp_server_t *server, cake__resp_client_t *client, cake__list_t *first)
{
    client->is_in_step = false;
    if (client->is_closed) {
        cake__list_push_back(&server->gone, &client->place);
        return;
    }
    if (cake__level_holds(client))
        return;
    if (client->is_paused && server->pause != CAKE__PAUSE_NONE)
        cake__list_push_back(&server->paused, &client->place);
    else if (client->awaits_lock)
        cake__isolation_await_lock(client);
    else if (client->is_deferred && server->step.is_writing)
        cake__list_push_back(&server->step.deferred, &client->place);
    else if (!client->has_had_turn)
        cake__list_push_back(first, &client->place);
    cake__client_go_on(client);
}

static void serve_first(cake__resp_server_t *server, cake__list_t *clients)
{
    cake__list_splice(clients, &server->ready);
    cake__list_splice(&server->ready, clients);
}

static void release_all(cake__resp_server_t *server)
{
    cake__list_t first, *link;
    cake__list_init(&first);
    while ((link = cake__list_pop_front(&server->step.clients)) != NULL)
        release(server, client_at(link), &first);
    serve_first(server, &first);
}

static void rest(cake__resp_server_t *server)
{
    cake__isolation_end_step(server);
    server->step.is_running = false;
    server->commands = server->statistics.commands;
    server->errors = server->statistics.errors;
    if (!cake__list_is_empty(&server->ready) || !cake__list_is_empty(&server->woken) ||
        !cake__list_is_empty(&server->gone) || server->next_users != NULL || server->consistent.has_news ||
        cake__isolation_has_granted_locks(&server->isolation) || (server->housekeeping.is_due && server->ended == NULL))
        cake__step_want(server);
    cake__server_check_ended(server);
}

static void end_step(cake__resp_server_t *server, bool stands, bool is_written)
{
    cake__step_t *step = &server->step;
    cake__txn_end(&server->txn, is_written);
    cake__news_end_step(server, is_written);
    CAKE_LIST_FOR_EACH(link, &step->clients)
    {
        cake__resp_client_t *client = client_at(link);
        if (!stands)
            take_back(client);
        if (is_written && client->has_written)
            cake__level_note(client);
        cake__multi_finish(client);
    }
    if (!is_written)
        cake__buf_clear(&server->messages);
    cake__messages_send(server);
    cake__news_tell(server);
    cake__relay_tell(server);
    step->db = NULL;
    step->writers = 0;
    serve_first(server, &step->deferred);
    release_all(server);
    cake__level_end_step(server);
    rest(server);
}

static const char *code_of(int err)
{
    switch (err) {
    case CAKE_ENOMEM:
        return "OOM";
    case CAKE_EBUSY:
        return "TRYAGAIN";
    case CAKE_ENOSPC:
    case CAKE_EIO:
    case CAKE_EDRIFT:
        return "MISCONF";
    case CAKE_ENOTJOINED:
        return "LOADING";
    case CAKE_ENOTENOUGHNODES:
        return "NOREPLICAS";
    case CAKE_ECONSISTENCY:
    case CAKE_ECLOSED:
        return "UNCERTAIN";
    case CAKE_EDUPLICATE:
        return "READONLY";
    default:
        return "ERR";
    }
}

void cake__reply_failure(const cake__reply_t *reply, int err, const char *problem)
{
    if (problem == NULL && err == CAKE_EDUPLICATE)
        problem = "another process has this node's id";
    cake__reply_error(reply, "%s %s", code_of(err), problem != NULL ? problem : cake_strerror(err));
}

/* A step may run on another thread, which cannot read the details of the conflict. */
void cake__reply_node_failure(const cake__resp_server_t *server, const cake__reply_t *reply, int err,
                              const char *problem)
{
    if ((err == CAKE_EUNAVAILABLE || err == CAKE_EDUPLICATE) && cake__identity_is_stopped(server->store->node))
        cake__reply_error(reply, "MISCONF this node has stopped serving, because datacake recover has continued "
                                 "without it or two clusters have met; run datacake doctor");
    else
        cake__reply_failure(reply, err, problem);
}

/* The one command of the step is at fault, and was its last. */
static void refuse(cake__resp_server_t *server, int err)
{
    cake__resp_client_t *client = server->step.last;
    const cake__reply_t reply = cake__reply_to(client);
    bool is_full = err == CAKE_ENOSPC && server->store->is_inline;
    client->out.len = server->step.last_answer;
    client->gaps.len = client->owed.len = 0;
    if (server->step.is_answered)
        cake__reply_node_failure(server, &reply, is_full ? CAKE_ENOMEM : err, server->txn.problem);
    cake__count_error(server, &client->out, server->step.last_answer);
    end_step(server, true, false);
}

/* A batch is sent while the disk is busy with it. So to run its commands again might add or push twice. */
static void lose_writes(cake__resp_server_t *server, int err)
{
    const bool was_sent = server->txn.has_peers && cake__txn_was_sent_ahead(&server->txn);
    CAKE_LIST_FOR_EACH(link, &server->step.clients)
    {
        cake__resp_client_t *client = client_at(link);
        if (was_sent && client->has_written)
            client->lost.reads_until = client->last_write;
        client->lost.until = cake__max_u64(client->lost.until, client->commands);
        client->lost.err = err;
    }
    end_step(server, false, false);
}

bool cake__step_open_script_thread(cake__resp_client_t *client)
{
    cake__step_t *step = &client->server->step;
    cake_env_t *env = client->server->store->env;
    if (step->script_thread == NULL && env->ops->lane_open(env, "cake-script", &step->script_thread) != 0)
        client->slow_command = 0;
    return step->script_thread != NULL;
}

/* Returns whether the last command of the step was a script that has to be repeated on the script thread. */
static bool moves_to_script_thread(cake__resp_server_t *server)
{
    cake__step_t *step = &server->step;
    return server->txn.err != 0 && step->ran > 0 && !step->is_on_script_thread &&
           step->last->slow_command == step->last->commands && cake__step_open_script_thread(step->last);
}

static void conclude_step(cake__resp_server_t *server, int err)
{
    cake__step_t *step = &server->step;
    bool may_change = err == CAKE_ECONFLICT || err == CAKE_ENOTFOUND; /* a document that was extended */
    bool is_alone = !moves_to_script_thread(server) && step->is_isolated && step->ran > 0;
    bool may_be_sent = (err == CAKE_EIO || err == CAKE_ENOSPC) && server->txn.err == 0 && !server->store->is_inline;
    if (may_be_sent && !is_alone) {
        lose_writes(server, err);
        return;
    }
    if (may_change && step->tries++ < TRIES) { /* Running the commands one by one would cost a commit for each. */
        end_step(server, false, false);
        return;
    }
    step->tries = 0;
    if (err != 0 && !is_alone) {
        CAKE_LIST_FOR_EACH(link, &step->clients)
        isolate(client_at(link), client_at(link)->commands);
        end_step(server, false, false);
        return;
    }
    step->is_throttled = step->writers > 0 && cake__store_needs_slower_writes(server->store);
    if (err == 0)
        end_step(server, true, true);
    else
        refuse(server, err);
}

void cake__step_written(cake__resp_server_t *server, int err)
{
    cake__step_t *step = &server->step;
    step->has_result = step->is_reading;
    step->result = err;
    if (step->is_reading)
        return;
    step->is_writing = false;
    cake__map_clear(&step->written_keys);
    cake__list_splice(&step->clients, &step->writing);
    if (server->isolation.is_write_stale)
        end_step(server, false, false);
    else
        conclude_step(server, err);
}

/* ---- writing ------------------------------------------------------------------------------------------------------*/

/* What has arrived meanwhile goes behind the commands that are left. */
static void take_more(cake__resp_client_t *client)
{
    if (client->more.len > 0) {
        cake__put_bytes(&client->in, client->more.data, client->more.len);
        client->is_half = false;
    }
    cake__buf_free(&client->more);
}

static void end_reading(cake__resp_server_t *server)
{
    server->step.is_reading = false;
    CAKE_LIST_FOR_EACH(link, &server->step.clients)
    take_more(client_at(link));
    CAKE_LIST_FOR_EACH(link, &server->step.writing)
    take_more(client_at(link));
    for (size_t i = 0; i <= CAKE__FUNCTIONS_DB && (!server->store->is_inline || server->step.is_on_script_thread);
         i++) {
        cake__db_t *db = &server->dbs[i].keys;
        db->is_off_loop = false;
        if (db->late.len > 0 || db->late.err != 0)
            cake__db_catch_up(db);
    }
}

/* Clients whose replies do not depend on the write leave the step before the write starts. */
static void begin_writing(cake__resp_server_t *server)
{
    cake__step_t *step = &server->step;
    step->is_writing = true;
    step->is_on_script_thread = false;
    CAKE_LIST_FOR_EACH_SAFE(link, &step->clients)
    {
        cake__resp_client_t *client = client_at(link);
        if (cake__overtaking_is_possible(server) && (!client->has_had_turn || client->is_independent)) {
            cake__multi_finish(client);
        } else {
            cake__list_remove(link);
            cake__list_push_back(&step->writing, link);
        }
    }
    release_all(server);
    cake__isolation_begin_writing(server);
    cake__step_want(server);
    (step->drops != CAKE__DROPS_NONE ? cake__level_drop : cake__level_write)(server);
}

/* A drop must not be repeated, and the only command of a step is to blame if the transaction has failed. */
static void on_read(void *arg)
{
    cake__resp_server_t *server = arg;
    cake__step_t *step = &server->step;
    end_reading(server);
    if (server->txn.err == 0 && !cake__isolation_end_reading(server)) {
        end_step(server, false, false);
        return;
    }
    step->is_isolated |= step->drops != CAKE__DROPS_NONE || (step->ran == 1 && server->txn.err != 0);
    cake__evictor_make_room(&server->txn);
    if (server->txn.err == 0 && (server->txn.count > 0 || step->drops != CAKE__DROPS_NONE || step->has_empty_write))
        begin_writing(server);
    else
        conclude_step(server, server->txn.err);
}

static void on_overtaken(void *arg)
{
    cake__resp_server_t *server = arg;
    end_reading(server);
    (void)cake__isolation_end_reading(server);
    CAKE_LIST_FOR_EACH(link, &server->step.clients)
    {
        if (client_at(link)->has_conflict)
            take_back(client_at(link));
        cake__multi_finish(client_at(link));
    }
    release_all(server);
    if (server->step.has_result)
        cake__step_written(server, server->step.result);
    else
        cake__step_want(server);
}

/* ---- its beginning ------------------------------------------------------------------------------------------------*/

/* The first command of each has been read on the loop. */
static void look_ahead(cake__resp_server_t *server)
{
    cake__list_t *clients = &server->step.clients;
    cake__prefetch_t all[CAKE__PREFETCH_MAX];
    size_t count = 0;
    for (cake__list_t *link = clients->next; link != clients && count < CAKE__PREFETCH_MAX; link = link->next) {
        const cake__resp_request_t *request = &client_at(link)->request;
        if (request->argc > 1)
            all[count++] = (cake__prefetch_t){.key = request->argv[1],
                                              .name = request->argc > 2 ? request->argv[2] : cake__slice(NULL, 0)};
    }
    cake__db_prefetch(&server->dbs[client_at(clients->next)->db].keys, all, count);
}

static void read_step(void *arg)
{
    cake__resp_server_t *server = arg;
    server->step.now_ns = cake__now_ns(server->store->env);
    server->step.until_ns = server->step.now_ns + STEP_NS;
    const locale_t locale = uselocale(server->c_locale);
    look_ahead(server);
    CAKE_LIST_FOR_EACH(link, &server->step.clients)
    cake__turn_in_step(client_at(link));
    (void)uselocale(locale);
}

static void catch_up(cake__resp_server_t *server)
{
    while (!cake__list_is_empty(&server->gone))
        cake__client_free(client_at(server->gone.next));
    cake__users_renew(server);
    cake__news_tell(server);
    cake__relay_tell(server);
    serve_first(server, &server->woken);
}

/* The clients that need data stay in the step. */
static void take_clients(cake__resp_server_t *server)
{
    cake__step_t *step = &server->step;
    step->now_ns = cake__now_ns(server->store->env);
    step->until_ns = step->now_ns + STEP_NS;
    cake__current_txn(server)->now_ms = cake__wall_ms(server->store->env);
    const locale_t locale = uselocale(server->c_locale);
    for (size_t i = 0; i < CLIENTS_MAX && !cake__list_is_empty(&server->ready) && step->now_ns < step->until_ns; i++) {
        cake__resp_client_t *client = client_at(cake__list_pop_front(&server->ready));
        cake__list_push_back(&step->clients, &client->place);
        client->is_in_step = true;
        client->has_had_turn = client->has_written = client->is_paused = client->is_deferred = false;
        client->has_conflict = client->awaits_lock = false;
        step->pause = server->pause;
        cake__turn_on_loop(client);
    }
    (void)uselocale(locale);
    step->pause = server->pause;
    CAKE_LIST_FOR_EACH(link, &step->clients)
    cake__multi_finish(client_at(link));
    if (!step->is_writing)
        cake__notices_tell(server);
    CAKE_LIST_FOR_EACH_SAFE(link, &step->clients)
    {
        cake__resp_client_t *client = client_at(link);
        if (client->has_had_turn) {
            cake__list_remove(link);
            release(server, client, &server->ready);
        } else {
            mark(client);
        }
    }
}

static void begin_reading(cake__resp_server_t *server, cake_event_fn read, cake_event_fn done)
{
    cake__step_t *step = &server->step;
    step->is_reading = true;
    cake__txn_begin(cake__current_txn(server));
    cake__isolation_begin_reading(server);
    server->news.noted_before_reading = server->news.noted;
    step->work = (cake_work_t){.run = read, .done = done, .arg = server};
    if (!step->is_on_script_thread) {
        cake__store_read(server->store, cake__slice_str("redis"), &step->work);
        return;
    }
    for (size_t i = 0; i <= CAKE__FUNCTIONS_DB; i++)
        server->dbs[i].keys.is_off_loop = true;
    server->store->env->ops->lane_submit(step->script_thread, &step->work);
}

static void begin_overtaking(cake__resp_server_t *server)
{
    take_clients(server);
    if (cake__list_is_empty(&server->step.clients))
        cake__step_want(server);
    else
        begin_reading(server, read_step, on_overtaken);
}

static void begin_step(cake__resp_server_t *server)
{
    cake__step_t *step = &server->step;
    step->is_running = true;
    step->is_joined = server->store->is_joined;
    step->ran = 0;
    step->is_throttled = step->wakes = step->is_isolated = step->is_on_script_thread = step->has_empty_write = false;
    step->drops = CAKE__DROPS_NONE;
    catch_up(server);
    if (cake__housekeeping_prepare(server)) {
        begin_reading(server, cake__housekeeping_read, on_read);
        return;
    }
    if (cake__isolation_has_granted_locks(&server->isolation)) {
        cake__isolation_claim_locks(&server->isolation);
        serve_first(server, &server->isolation.waiting);
    }
    take_clients(server);
    if (cake__list_is_empty(&step->clients)) {
        rest(server);
        return;
    }
    for (size_t i = 0; i < CAKE_REDIS_DBS_MAX; i++)
        if (server->dbs[i].is_there)
            cake__db_copy_context(&server->dbs[i].keys);
    step->is_on_script_thread = cake__needs_script_thread(client_at(step->clients.next));
    begin_reading(server, read_step, on_read);
}

static void on_wanted(void *arg)
{
    cake__resp_server_t *server = arg;
    server->step.is_wanted = false;
    if (!server->step.is_writing)
        begin_step(server);
    else if (!server->step.is_reading)
        begin_overtaking(server);
}

void cake__step_init(cake__resp_server_t *server)
{
    server->step.throttle = CAKE_TIMER_INIT(on_wanted, server);
    cake__list_init(&server->step.clients);
    cake__list_init(&server->step.writing);
    cake__list_init(&server->step.deferred);
    cake__map_init_unordered(&server->step.written_keys, server->alloc);
    server->step.post = (cake_post_t){.fn = on_wanted, .arg = server};
}
