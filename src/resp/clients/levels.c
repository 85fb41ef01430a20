#include "resp/clients/levels.h"

#include <stdio.h>

#include "resp/server.h"

#define POLL_MS    2u
#define SPAN_BYTES 16u /* in client->owed: where an answer begins and ends */

typedef struct {
    struct cake__hold *hold;
    bool is_committed;
} held_write_t;

/* The clients that wait for the writes of one step: it has one, but FLUSHALL one for each database. `uncommitted` has
 * one more until all writes have begun, and `unreached` until the step has ended. */
typedef struct cake__hold {
    cake__resp_server_t *server;
    cake__list_t clients;
    size_t uncommitted, unreached;
    int err, level_err; /* the first of a write that is not on this node; of one that is */
    bool has_written;   /* At least one of the writes is on this node. */
    cake__resp_db_t *db;
    cake_timer_t timer; /* While this timer runs, the clients also wait for the writes up to `earlier`. */
    cake_dot_t earlier;
    uint64_t until_ns;
    size_t count;
    held_write_t writes[CAKE_REDIS_DBS_MAX];
} hold_t;

/* ---- receipts -----------------------------------------------------------------------------------------------------*/

static void on_delivered(void *arg, const cake__peer_t *peer, const struct cake__unit *unit)
{
    cake__resp_server_t *server = arg;
    for (size_t i = 0; i <= CAKE__FUNCTIONS_DB; i++) {
        cake__resp_db_t *db = &server->dbs[i];
        if (!db->is_there || !cake__receipts_delivered(&db->receipts, peer, unit))
            continue;
        server->news.has_receipts = true;
        if (server->step.is_reading || server->interests.counts[CAKE__REPLICAS] > 0)
            cake__step_want(server);
    }
}

void cake__level_note(cake__resp_client_t *client)
{
    cake__resp_server_t *server = client->server;
    for (size_t i = 0; i <= CAKE__FUNCTIONS_DB; i++) {
        cake__resp_db_t *db = &server->dbs[i];
        bool is_written = db == server->step.db || (db->is_there && server->step.drops == CAKE__DROPS_ALL);
        if (!is_written || !cake__receipts_after_write(&db->receipts))
            continue;
        client->written[i] = db->receipts.last;
        client->written_dbs |= 1u << i;
    }
}

/* ---- WAIT ---------------------------------------------------------------------------------------------------------*/

static bool has_all(const cake__peer_t *peer, const cake__resp_client_t *client)
{
    for (size_t i = 0; client->written_dbs >> i != 0; i++) {
        if (!cake__receipts_cover(&client->server->dbs[i].receipts, peer, client->written[i]))
            return false;
    }
    return true;
}

static int64_t count_replicas(const cake__resp_client_t *client, bool hurries)
{
    int64_t count = 0;
    for (cake__peer_view_t view = {0}; cake__store_next_peer(client->server->store, &view);) {
        if (!view.is_replica || !view.is_up)
            continue;
        if (has_all(view.peer, client))
            count++;
        else if (hurries)
            cake__store_flush_to(&view);
    }
    return count;
}

void cake__waits_check(cake__resp_server_t *server)
{
    const cake__topic_t *topic = cake__topic_find(&server->interests, CAKE__REPLICAS, cake__slice("", 0));
    if (topic == NULL)
        return;
    CAKE_LIST_FOR_EACH(link, &topic->interests)
    {
        const cake__interest_t *waiting = cake__interest_of_topic(link);
        if (waiting->client->is_waiting && count_replicas(waiting->client, false) >= waiting->client->wanted_replicas)
            cake__client_wake(waiting->client);
    }
}

/* Returns the number of replicas of the consistent databases, besides one, that have every acknowledged write. */
static int64_t count_consistent_replicas(const cake__resp_server_t *server)
{
    const unsigned quorum = cake__executor_quorum(&server->consistent.executor);
    return (int64_t)(quorum != 0 ? quorum : cake__max_u64(server->consistent.status.quorum, 1)) - 1;
}

static void run_waitaof(cake__resp_call_t *call)
{
    const cake__resp_server_t *server = cake__client_of(call)->server;
    int64_t local, replicas, timeout_ms;
    if (!cake__arg_integer(call, call->argv[1], &local) || !cake__arg_integer(call, call->argv[2], &replicas) ||
        !cake__arg_integer(call, call->argv[3], &timeout_ms))
        return;
    if (local < 0 || local > 1) {
        cake__reply_error(&call->reply, "ERR value is out of range, value must between 0 and 1");
    } else if (replicas < 0) {
        cake__reply_error(&call->reply, "ERR value is out of range, must be positive");
    } else if (timeout_ms < 0) {
        cake__reply_error(&call->reply, "ERR timeout is negative");
    } else if (!server->dbs[cake__client_of(call)->db].is_consistent) {
        cake__reply_error(&call->reply, "ERR WAITAOF requires a consistent database; in this database, use WAIT");
    } else {
        const bool is_durable = cake__executor_is_durable(&server->consistent.executor);
        cake__reply_array(&call->reply, 2);
        cake__reply_integer(&call->reply, is_durable);
        cake__reply_integer(&call->reply, is_durable ? count_consistent_replicas(server) : 0);
    }
}

static void run_wait(cake__resp_call_t *call)
{
    cake__resp_client_t *client = cake__client_of(call);
    int64_t timeout_ms;
    uint64_t now_ms = cake__wall_ms(client->server->store->env);
    if (!cake__arg_integer(call, call->argv[1], &client->wanted_replicas) ||
        !cake__arg_integer(call, call->argv[2], &timeout_ms))
        return;
    if (timeout_ms < 0) {
        cake__reply_error(&call->reply, "ERR timeout is negative");
        return;
    }
    if (client->server->dbs[client->db].is_consistent) {
        cake__reply_integer(&call->reply, count_consistent_replicas(client->server));
        return;
    }
    int64_t count = count_replicas(client, client->wanted_replicas > 0);
    if (count < client->wanted_replicas && !client->is_in_multi) {
        if (client->waits_until_ms == 0)
            client->waits_until_ms = timeout_ms == 0 ? UINT64_MAX : now_ms + (uint64_t)timeout_ms;
        client->wants_to_wait = now_ms < client->waits_until_ms &&
                                cake__interest_add(client, CAKE__REPLICAS, cake__slice("", 0), 0) != NULL;
    }
    cake__reply_integer(&call->reply, count);
}

/* ---- levels -------------------------------------------------------------------------------------------------------*/

void cake__level_owe(cake__resp_client_t *client, size_t answer)
{
    cake__put_u64(&client->owed, answer);
    cake__put_u64(&client->owed, client->out.len);
    cake__txn_fail(&client->server->txn, client->owed.err);
    client->owed.err = 0;
}

void cake__level_owe_more(cake__resp_client_t *client, size_t was_len)
{
    uint8_t *end = client->owed.len == 0 ? NULL : client->owed.data + client->owed.len - SPAN_BYTES / 2;
    if (end != NULL && cake__load_le(end, 8) == was_len)
        cake__store_le(end, client->out.len, 8);
}

static void take_back_answers(cake__resp_client_t *client, int err)
{
    cake__reader_t spans = cake__reader(client->owed.data, client->owed.len);
    cake__buf_t answers = client->out;
    const cake__reply_t reply = cake__reply_to(client);
    size_t copied = 0;
    client->out = (cake__buf_t){.alloc = answers.alloc, .max = answers.max, .err = answers.err};
    while (cake__reader_left(&spans) > 0 && client->out.err == 0) {
        size_t from = (size_t)cake__get_u64(&spans), to = (size_t)cake__get_u64(&spans);
        if (from == to || answers.data[from] == '-')
            continue;
        cake__put_bytes(&client->out, answers.data + copied, from - copied);
        cake__reply_failure(&reply, CAKE_ECONSISTENCY, cake_strerror(err));
        copied = to;
    }
    cake__put_bytes(&client->out, answers.data + copied, answers.len - copied);
    cake__buf_free(&answers);
}

bool cake__level_holds(cake__resp_client_t *client)
{
    hold_t *hold = client->server->levels.of_step;
    client->is_held = hold != NULL && client->owed.len > 0;
    if (client->is_held)
        cake__list_push_back(&hold->clients, &client->place);
    else
        client->owed.len = 0;
    return client->is_held;
}

static void on_written(const cake_result_t *result, void *arg)
{
    cake__resp_server_t *server = arg;
    if (result->err == CAKE_EVERSION && result->message != NULL) { /* This message names the node. */
        snprintf(server->step.problem, sizeof server->step.problem, "%s", result->message);
        server->txn.problem = server->step.problem;
    }
    cake__step_written(server, result->err);
}

/* A write is on this node, or will not be. With the last one the step ends. */
static void count_committed(hold_t *hold, const cake_result_t *result)
{
    hold->err = hold->err != 0 ? hold->err : result->err;
    if (--hold->uncommitted > 0)
        return;
    if (hold->err != 0 && hold->has_written) { /* FLUSHALL has emptied only some databases, and cannot be undone. */
        hold->level_err = CAKE_EUNCERTAIN;
        hold->err = 0;
    }
    on_written(hold->err == result->err ? result : &(cake_result_t){.err = hold->err}, hold->server);
}

static void on_committed(void *arg, void *write_arg)
{
    hold_t *hold = ((cake__resp_server_t *)arg)->levels.of_step;
    for (size_t i = 0; hold != NULL && i < hold->count; i++) {
        if (write_arg != &hold->writes[i])
            continue;
        hold->writes[i].is_committed = hold->has_written = true;
        count_committed(hold, &(cake_result_t){.err = 0});
        return;
    }
}

static void count_reached(hold_t *hold)
{
    cake__resp_server_t *server = hold->server;
    if (--hold->unreached > 0)
        return;
    hold->db->has_missed_level |= hold->level_err != 0;
    while (!cake__list_is_empty(&hold->clients)) {
        cake__resp_client_t *client =
            CAKE_CONTAINER_OF(cake__list_pop_front(&hold->clients), cake__resp_client_t, place);
        if (hold->level_err != 0)
            take_back_answers(client, hold->level_err);
        client->owed.len = 0;
        client->is_held = false;
        cake__client_go_on(client);
    }
    cake__free(server->alloc, hold);
    server->levels.holds--;
    cake__server_check_ended(server);
}

static void on_reached(const cake_result_t *result, void *arg)
{
    const held_write_t *write = arg;
    hold_t *hold = write->hold;
    const bool is_here = write->is_committed || result->err == CAKE_ECONSISTENCY; /* it must not run again */
    hold->has_written |= is_here || result->err == 0;
    if (is_here)
        hold->level_err = hold->level_err != 0 ? hold->level_err : result->err;
    if (!write->is_committed)
        count_committed(hold, is_here ? &(cake_result_t){.err = 0} : result);
    count_reached(hold);
}

/* NULL: there is no memory, and the step has ended. */
static hold_t *begin_hold(cake__resp_server_t *server)
{
    hold_t *hold = cake__calloc(server->alloc, 1, sizeof *hold);
    if (hold == NULL) {
        cake__step_written(server, CAKE_ENOMEM);
        return NULL;
    }
    hold->server = server;
    hold->db = server->step.db;
    hold->uncommitted = hold->unreached = 1;
    cake__list_init(&hold->clients);
    for (size_t i = 0; i < CAKE_COUNT_OF(hold->writes); i++)
        hold->writes[i].hold = hold;
    server->levels.of_step = hold;
    server->levels.holds++;
    return hold;
}

/* The next write has begun, unless with an error. */
static void add_to_hold(hold_t *hold, int err)
{
    hold->err = hold->err != 0 ? hold->err : err;
    hold->count++;
    hold->uncommitted += err == 0;
    hold->unreached += err == 0;
}

static void close_hold(hold_t *hold)
{
    count_committed(hold, &(cake_result_t){.err = 0});
}

void cake__level_end_step(cake__resp_server_t *server)
{
    hold_t *hold = server->levels.of_step;
    server->levels.of_step = NULL;
    if (hold != NULL)
        count_reached(hold);
}

static void poll_earlier_writes(void *arg)
{
    hold_t *hold = arg;
    cake_env_t *env = hold->server->store->env;
    if (cake__receipts_reach(&hold->db->receipts, hold->db->level, hold->earlier)) {
        hold->db->has_missed_level &= !cake__dot_equal(hold->earlier, hold->db->receipts.last);
    } else if (hold->server->ended == NULL && cake__now_ns(env) < hold->until_ns) {
        cake__timer_arm_ms(env, &hold->timer, POLL_MS);
        return;
    } else {
        hold->level_err = CAKE_ECONSISTENCY;
    }
    count_reached(hold);
}

/* A command that finds nothing to change may be the retry of a write that has not reached its level. For example, the
 * second of two PERSIST commands finds no TTL. Its reply therefore waits until the earlier writes have replicated. */
static void await_earlier_writes(hold_t *hold)
{
    const cake_store_t *store = hold->server->store;
    hold->timer = CAKE_TIMER_INIT(poll_earlier_writes, hold);
    hold->earlier = hold->db->receipts.last;
    hold->until_ns = cake__deadline_ns(store->env, store->options.timeout_ms);
    hold->unreached++;
    cake__timer_arm_ms(store->env, &hold->timer, 0);
}

void cake__level_write(cake__resp_server_t *server)
{
    cake__resp_db_t *db = server->step.db;
    cake__receipts_before_write(&db->receipts);
    if (db->level == CAKE_NONE) {
        int err = cake__txn_write(&server->txn, CAKE_NONE, on_written, server);
        if (err != 0)
            cake__step_written(server, err);
        return;
    }
    hold_t *hold = begin_hold(server);
    if (hold == NULL)
        return;
    if (server->step.has_empty_write && (db->has_missed_level || server->levels.holds > 1))
        await_earlier_writes(hold);
    if (server->txn.count > 0)
        add_to_hold(hold, cake__txn_write(&server->txn, db->level, on_reached, &hold->writes[0]));
    close_hold(hold);
}

void cake__level_drop(cake__resp_server_t *server)
{
    hold_t *hold = begin_hold(server);
    if (hold == NULL)
        return;
    for (unsigned i = 0; i < CAKE_REDIS_DBS_MAX; i++) {
        const cake__resp_db_t *db = &server->dbs[i];
        cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
        if (!db->is_there || (db != server->step.db && server->step.drops != CAKE__DROPS_ALL))
            continue;
        options.level = db->level;
        server->news.dropped |= 1u << i;
        add_to_hold(hold, cake_store_drop_async(server->store, db->keys.keyspace, &options, on_reached,
                                                &hold->writes[hold->count]));
    }
    close_hold(hold);
}

static bool owns_write(void *arg, void *write_arg)
{
    const hold_t *hold = ((cake__resp_server_t *)arg)->levels.of_step;
    bool owns = write_arg == arg;
    for (size_t i = 0; hold != NULL && i < hold->count; i++)
        owns |= write_arg == &hold->writes[i];
    return owns;
}

void cake__levels_start(cake__resp_server_t *server)
{
    for (size_t i = 0; i <= CAKE__FUNCTIONS_DB; i++)
        server->dbs[i].receipts = (cake__receipts_t){.store = server->store, .keyspace = server->dbs[i].keys.name};
    server->levels.witness = (cake__witness_t){
        on_committed, on_delivered, cake__news_note_ended, owns_write, cake__isolation_may_stage, server};
    server->store->witness = &server->levels.witness;
}

void cake__levels_free(cake__resp_server_t *server)
{
    if (server->levels.witness.arg != NULL)
        server->store->witness = NULL;
    for (size_t i = 0; i <= CAKE__FUNCTIONS_DB; i++)
        cake__receipts_free(&server->dbs[i].receipts);
}

/* clang-format off */
const cake__command_t cake__level_commands[] = {
    {"wait", run_wait, 3, CMD_ON_LOOP | CMD_BLOCKING, GROUP_GENERIC, NO_KEYS,
     "numreplicas milliseconds", "Waits for replicas to have the connection's writes.", .role = ROLE_WAIT,
     .categories = ACL_CONNECTION},
    {"waitaof", run_waitaof, 4, CMD_ON_LOOP | CMD_BLOCKING | CMD_DATASET, GROUP_GENERIC, NO_KEYS,
     "numlocal numreplicas milliseconds", "Counts the disks that have the connection's writes.", .role = ROLE_WAITAOF,
     .categories = ACL_CONNECTION},
    {NULL},
};
/* clang-format on */
