#include "resp/clients/step.h"

#include "resp/clients/rights.h"
#include "resp/commands/listing.h"
#include "resp/server.h"
#include "store/frontend.h"

#define CLIENTS_MAX       256u                 /* of a step */
#define STEP_NS           (2 * CAKE_NS_PER_MS) /* after which no turn begins in it */
#define TRIES             10u                  /* of a command whose document keeps changing */
#define THROTTLE_MS       5u
#define CLEANUP_MS        500u
#define CLEANUP_URGENT_MS 2u

static cake__resp_client_t *client_at(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, cake__resp_client_t, place);
}

/* By a post, so that the loop has a turn before each step. */
void cake__step_want(cake__resp_server_t *server)
{
    cake__step_t *step = &server->step;
    if (step->is_wanted || step->is_running)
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
                                           .db = client->db,
                                           .skips = client->skips,
                                           .is_in_multi = client->is_in_multi,
                                           .has_opted = client->has_opted,
                                           .multi = client->multi};
}

static void take_back(cake__resp_client_t *client)
{
    const cake__client_mark_t *before = &client->before;
    client->at = before->at;
    client->out.len = before->out_len;
    client->queued.len = before->queued_len;
    client->commands = before->commands;
    client->db = before->db;
    client->skips = before->skips;
    client->is_in_multi = before->is_in_multi;
    client->has_opted = before->has_opted;
    client->multi = before->multi;
    cake__listing_drop(&client->listing);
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
    else if (!client->has_had_turn)
        cake__list_push_back(first, &client->place);
    cake__client_go_on(client);
}

static void release_all(cake__resp_server_t *server)
{
    cake__list_t first, *link;
    cake__list_init(&first);
    while ((link = cake__list_pop_front(&server->step.clients)) != NULL)
        release(server, client_at(link), &first);
    cake__list_splice(&first, &server->ready);
    cake__list_splice(&server->ready, &first);
}

static void rest(cake__resp_server_t *server)
{
    server->step.is_running = false;
    if (!cake__list_is_empty(&server->ready) || !cake__list_is_empty(&server->woken) ||
        !cake__list_is_empty(&server->gone) || server->next_users != NULL)
        cake__step_want(server);
    cake__server_check_ended(server);
}

static void end_step(cake__resp_server_t *server, bool stands, bool is_written)
{
    cake__step_t *step = &server->step;
    cake__txn_end(&server->txn, is_written);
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
    release_all(server);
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

/* The one command of the step is at fault, and was its last. */
static void refuse(cake__resp_server_t *server, int err)
{
    cake__resp_client_t *client = server->step.last;
    const cake__reply_t reply = cake__reply_to(client);
    bool is_full = err == CAKE_ENOSPC && server->store->is_inline;
    client->out.len = server->step.last_answer;
    client->gaps.len = client->owed.len = 0;
    if (server->step.is_answered)
        cake__reply_failure(&reply, is_full ? CAKE_ENOMEM : err, server->txn.problem);
    cake__count_error(server, &client->out, server->step.last_answer);
    end_step(server, true, false);
}

/* A batch is sent while the disk is busy with it. So to run its commands again might add or push twice. */
static void lose_writes(cake__resp_server_t *server, int err)
{
    CAKE_LIST_FOR_EACH(link, &server->step.clients)
    {
        cake__resp_client_t *client = client_at(link);
        client->lost.until = cake__max_u64(client->lost.until, client->commands);
        client->lost.err = err;
    }
    end_step(server, false, false);
}

void cake__step_written(cake__resp_server_t *server, int err)
{
    cake__step_t *step = &server->step;
    bool may_change = err == CAKE_ECONFLICT || err == CAKE_ENOTFOUND; /* a document that was extended */
    bool is_alone = step->alone > 0 && step->ran > 0;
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
        step->alone = (size_t)cake__max_u64(step->alone, step->ran);
        end_step(server, false, false);
        return;
    }
    step->alone -= is_alone;
    step->is_throttled = step->writers > 0 && cake__store_needs_slower_writes(server->store);
    if (err == 0)
        end_step(server, true, true);
    else
        refuse(server, err);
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

static void on_read(void *arg)
{
    cake__resp_server_t *server = arg;
    int err = server->txn.err;
    server->step.is_reading = false;
    CAKE_LIST_FOR_EACH(link, &server->step.clients)
    take_more(client_at(link));
    for (size_t i = 0; i < CAKE_REDIS_DBS_MAX && !server->store->is_inline; i++)
        if (server->dbs[i].keys.late.len > 0 || server->dbs[i].keys.late.err != 0)
            cake__db_catch_up(&server->dbs[i].keys);
    if (err == 0 && server->step.drops != CAKE__DROPS_NONE) {
        server->step.alone = (size_t)cake__max_u64(server->step.alone, 1); /* it is not to run again */
        cake__level_drop(server);
    } else if (err == 0 && server->txn.count > 0) {
        cake__level_write(server);
    } else {
        cake__step_written(server, err);
    }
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
        if (request->count > 1)
            all[count++] = (cake__prefetch_t){.key = request->words[1],
                                              .name = request->count > 2 ? request->words[2] : cake__slice(NULL, 0)};
    }
    cake__db_prefetch(&server->dbs[client_at(clients->next)->db].keys, all, count);
}

static void read_step(void *arg)
{
    cake__resp_server_t *server = arg;
    server->step.now_ns = cake__now_ns(server->store->env);
    server->step.until_ns = server->step.now_ns + STEP_NS;
    look_ahead(server);
    CAKE_LIST_FOR_EACH(link, &server->step.clients)
    cake__turn_in_step(client_at(link));
    cake__evictor_make_room(&server->txn);
}

static void catch_up(cake__resp_server_t *server)
{
    while (!cake__list_is_empty(&server->gone))
        cake__client_free(client_at(server->gone.next));
    cake__users_renew(server);
    cake__news_tell(server);
    cake__relay_tell(server);
    cake__list_splice(&server->woken, &server->ready);
    cake__list_splice(&server->ready, &server->woken);
}

/* The clients that need data stay in the step. */
static void take_clients(cake__resp_server_t *server)
{
    cake__step_t *step = &server->step;
    step->now_ns = cake__now_ns(server->store->env);
    step->until_ns = step->now_ns + STEP_NS;
    server->txn.now_ms = cake__wall_ms(server->store->env);
    for (size_t i = 0; i < CLIENTS_MAX && !cake__list_is_empty(&server->ready) && step->now_ns < step->until_ns; i++) {
        cake__resp_client_t *client = client_at(cake__list_pop_front(&server->ready));
        cake__list_push_back(&step->clients, &client->place);
        client->is_in_step = true;
        client->has_had_turn = client->has_written = client->is_paused = false;
        step->pause = server->pause;
        cake__turn_on_loop(client);
    }
    step->pause = server->pause;
    CAKE_LIST_FOR_EACH_SAFE(link, &step->clients)
    {
        cake__resp_client_t *client = client_at(link);
        cake__multi_finish(client);
        if (client->has_had_turn) {
            cake__list_remove(link);
            release(server, client, &server->ready);
        } else {
            mark(client);
        }
    }
}

static void begin_reading(cake__resp_server_t *server, cake_event_fn read)
{
    server->step.is_reading = true;
    cake__txn_begin(&server->txn);
    server->step.work = (cake_work_t){.run = read, .done = on_read, .arg = server};
    cake__store_read(server->store, cake__slice_str("redis"), &server->step.work);
}

static void read_cleanup(void *arg)
{
    cake__resp_server_t *server = arg;
    cake__db_open(&server->dbs[server->step.cleanup_db].keys, &server->txn);
}

/* Commands clean up the key directory of their database. A replica that receives no commands needs steps of its own for
 * that, or its directory would keep every key that other nodes have ever written. Returns whether such a step began. */
static bool begin_cleanup(cake__resp_server_t *server)
{
    cake__step_t *step = &server->step;
    cake_env_t *env = server->store->env;
    bool is_needed = false, is_urgent = false;
    for (unsigned i = 1, last = step->cleanup_db; i <= CAKE_REDIS_DBS_MAX; i++) {
        const unsigned number = (last + i) % CAKE_REDIS_DBS_MAX;
        cake__directory_t *directory = &server->dbs[number].keys.directory;
        const cake__cleanup_t need =
            server->dbs[number].is_there ? cake__directory_trim(directory, cake__wall_ms(env)) : CAKE__CLEANUP_NONE;
        step->cleanup_db = need != CAKE__CLEANUP_NONE && !is_needed ? number : step->cleanup_db;
        is_needed |= need != CAKE__CLEANUP_NONE;
        is_urgent |= need == CAKE__CLEANUP_URGENT;
    }
    step->is_cleanup_due = false;
    cake__timer_arm_ms(env, &step->cleanup_timer, is_urgent ? CLEANUP_URGENT_MS : CLEANUP_MS);
    if (is_needed)
        begin_reading(server, read_cleanup);
    return is_needed;
}

static void on_cleanup_timer(void *arg)
{
    cake__resp_server_t *server = arg;
    server->step.is_cleanup_due = true;
    cake__step_want(server);
}

static void begin_step(void *arg)
{
    cake__resp_server_t *server = arg;
    cake__step_t *step = &server->step;
    step->is_wanted = step->is_throttled = false;
    step->is_running = true;
    step->is_joined = server->store->is_joined;
    step->ran = 0;
    step->wakes = false;
    step->drops = CAKE__DROPS_NONE;
    catch_up(server);
    if (step->is_cleanup_due && server->ended == NULL && begin_cleanup(server))
        return;
    take_clients(server);
    if (cake__list_is_empty(&step->clients)) {
        rest(server);
        return;
    }
    for (size_t i = 0; i < CAKE_REDIS_DBS_MAX; i++)
        if (server->dbs[i].is_there)
            cake__db_copy_context(&server->dbs[i].keys);
    begin_reading(server, read_step);
}

void cake__step_start_cleanup(cake__resp_server_t *server)
{
    server->step.cleanup_timer = CAKE_TIMER_INIT(on_cleanup_timer, server);
    cake__timer_arm_ms(server->store->env, &server->step.cleanup_timer, CLEANUP_MS);
}

void cake__step_init(cake__resp_server_t *server)
{
    server->step.throttle = CAKE_TIMER_INIT(begin_step, server);
    cake__list_init(&server->step.clients);
    server->step.post = (cake_post_t){.fn = begin_step, .arg = server};
}
