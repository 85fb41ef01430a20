#include "resp/clients/levels.h"

#include "resp/server.h"
#include "store/documents/keyspace.h"
#include "store/replicas/peers.h"
#include "store/sending/distributor.h"

#define SPAN_BYTES 16u /* in client->owed: where an answer begins and ends */

typedef struct {
    struct cake__hold *hold;
    bool is_committed;
} held_write_t;

/* The clients that wait for the writes of one step: it has one, but FLUSHALL one for each database. Both counts have
 * one more until all have begun. */
typedef struct cake__hold {
    cake__resp_server_t *server;
    cake__list_t clients;
    size_t uncommitted, unreached;
    int err, level_err; /* the first of a write that is not on this node; of one that is */
    size_t count;
    held_write_t writes[CAKE_REDIS_DBS_MAX];
} hold_t;

typedef struct cake__receipt {
    uint16_t node_id;
    uint64_t run; /* of that node: after a restart it may have nothing */
    cake__context_t dots;
} receipt_t;

/* ---- receipts -----------------------------------------------------------------------------------------------------*/

static cake__held_t *keyspace_of(const cake__resp_db_t *db) /* NULL */
{
    cake__held_t *keyspace;
    return cake__keyspace_find(db->server->store, db->keys.name, false, &keyspace) == 0 ? keyspace : NULL;
}

static cake__context_t *dots_of(cake__resp_db_t *db, const cake__peer_t *peer) /* NULL: no memory */
{
    cake__receipts_t *receipts = &db->receipts;
    size_t at = 0;
    while (at < receipts->count && receipts->all[at].node_id != peer->node_id)
        at++;
    if (at == receipts->count) {
        receipt_t *all = cake__grow(db->server->alloc, receipts->all, at, &receipts->capacity, sizeof *all);
        if (all == NULL)
            return NULL;
        receipts->all = all;
        all[receipts->count++] = (receipt_t){.node_id = peer->node_id};
        cake__context_init(&all[at].dots, db->server->alloc);
    }
    if (receipts->all[at].run != peer->actor)
        cake__context_free(&receipts->all[at].dots);
    receipts->all[at].run = peer->actor;
    return &receipts->all[at].dots;
}

/* Up to which of its dots a peer has all of an actor: by batches, or as it has said when the two compared. Without
 * memory that is too little. */
static uint64_t base_of(cake__resp_db_t *db, cake__held_t *keyspace, const cake__peer_t *peer, uint64_t actor)
{
    cake__context_t *dots = dots_of(db, peer);
    const cake__acked_t *acked = cake__keyspace_acked(keyspace, peer->node_id, false);
    uint64_t base = acked == NULL ? 0 : cake__context_base(&acked->context, actor);
    if (keyspace->changed_version <= peer->equal_version)
        base = cake__context_base(cake__keyspace_context(keyspace), actor);
    if (dots == NULL)
        return base;
    if (base > cake__context_base(dots, actor))
        (void)cake__context_add_run(dots, actor, 1, base);
    return cake__max_u64(base, cake__context_base(dots, actor));
}

/* That a peer is equal shows only until the next write. */
static void look_at_peers(cake__resp_db_t *db)
{
    cake__list_t *peers = &db->server->store->peers->all;
    cake__held_t *keyspace = cake__list_is_empty(peers) ? NULL : keyspace_of(db);
    for (cake__list_t *link = peers->next; keyspace != NULL && link != peers; link = link->next)
        (void)base_of(db, keyspace, CAKE_CONTAINER_OF(link, cake__peer_t, link), keyspace->actor);
}

static void on_delivered(void *arg, const cake__peer_t *peer, const cake__unit_t *unit)
{
    cake__resp_server_t *server = arg;
    for (size_t i = 0; i <= CAKE__FUNCTIONS_DB && unit->keyspace != NULL; i++) {
        cake__resp_db_t *db = &server->dbs[i];
        if (!db->is_there || strcmp(db->keys.keyspace, unit->keyspace->name) != 0)
            continue;
        cake__context_t *dots = dots_of(db, peer);
        if (dots != NULL)
            (void)cake__context_add_run(dots, unit->last.actor, unit->last.seq - unit->count + 1, unit->last.seq);
        (void)base_of(db, unit->keyspace, peer, unit->last.actor); /* closes the gaps of lost batches */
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
        const cake__held_t *keyspace = is_written ? keyspace_of(db) : NULL;
        if (keyspace == NULL)
            continue;
        if (db->receipts.last.actor != keyspace->actor)
            db->receipts.former = db->receipts.last;
        db->receipts.last.actor = keyspace->actor;
        db->receipts.last.seq = cake__context_highest(cake__keyspace_context(keyspace), keyspace->actor);
        client->written[i] = db->receipts.last;
        client->written_dbs |= 1u << i;
    }
}

/* ---- WAIT ---------------------------------------------------------------------------------------------------------*/

static bool has_all(const cake__peer_t *peer, const cake__resp_client_t *client)
{
    for (size_t i = 0; client->written_dbs >> i != 0; i++) {
        cake__resp_db_t *db = &client->server->dbs[i];
        const cake_dot_t last = client->written[i], former = db->receipts.former;
        cake__held_t *keyspace = last.seq == 0 ? NULL : keyspace_of(db);
        if (keyspace != NULL && (base_of(db, keyspace, peer, last.actor) < last.seq ||
                                 (former.seq != 0 && base_of(db, keyspace, peer, former.actor) < former.seq)))
            return false;
    }
    return true;
}

static int64_t count_replicas(const cake__resp_client_t *client, bool hurries)
{
    int64_t count = 0;
    CAKE_LIST_FOR_EACH(link, &client->server->store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (!peer->is_replica || !cake__peer_is_there(peer))
            continue;
        if (has_all(peer, client))
            count++;
        else if (hurries)
            cake__peer_flush_urgent(peer);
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

static void run_wait(cake__resp_call_t *call)
{
    cake__resp_client_t *client = call->client;
    int64_t timeout_ms;
    uint64_t now_ms = cake__wall_ms(client->server->store->env);
    if (!cake__word_integer(call, call->words[1], &client->wanted_replicas) ||
        !cake__word_integer(call, call->words[2], &timeout_ms))
        return;
    if (timeout_ms < 0) {
        cake__reply_error(&call->reply, "ERR timeout is negative");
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
    if (result->err == CAKE_EVERSION)
        server->txn.problem = result->message; /* it names the node; the step ends within this call */
    cake__step_written(server, result->err);
}

/* A write is on this node, or will not be. With the last one the step ends. */
static void count_committed(hold_t *hold, const cake_result_t *result)
{
    hold->err = hold->err != 0 ? hold->err : result->err;
    if (--hold->uncommitted > 0)
        return;
    on_written(hold->err == result->err ? result : &(cake_result_t){.err = hold->err}, hold->server);
    hold->server->levels.of_step = NULL;
}

static void on_committed(void *arg, void *write_arg)
{
    hold_t *hold = ((cake__resp_server_t *)arg)->levels.of_step;
    for (size_t i = 0; hold != NULL && i < hold->count; i++) {
        if (write_arg != &hold->writes[i])
            continue;
        hold->writes[i].is_committed = true;
        count_committed(hold, &(cake_result_t){.err = 0});
        return;
    }
}

static void count_reached(hold_t *hold)
{
    cake__resp_server_t *server = hold->server;
    if (--hold->unreached > 0)
        return;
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
    count_reached(hold);
}

void cake__level_write(cake__resp_server_t *server)
{
    cake__resp_db_t *db = server->step.db;
    look_at_peers(db);
    if (db->level == CAKE_NONE) {
        int err = cake__txn_write(&server->txn, CAKE_NONE, on_written, server);
        if (err != 0)
            cake__step_written(server, err);
        return;
    }
    hold_t *hold = begin_hold(server);
    if (hold == NULL)
        return;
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

void cake__levels_start(cake__resp_server_t *server)
{
    server->levels.witness = (cake__witness_t){on_committed, on_delivered, cake__news_note_ended, server};
    server->store->witness = &server->levels.witness;
}

void cake__levels_free(cake__resp_server_t *server)
{
    if (server->levels.witness.arg != NULL)
        server->store->witness = NULL;
    for (size_t i = 0; i <= CAKE__FUNCTIONS_DB; i++) {
        cake__receipts_t *receipts = &server->dbs[i].receipts;
        for (size_t k = 0; k < receipts->count; k++)
            cake__context_free(&receipts->all[k].dots);
        cake__free(server->alloc, receipts->all);
    }
}

const cake__command_t cake__level_commands[] = {
    {"wait", run_wait, 3, CAKE__COMMAND_STATE, 0, 0, 0},
    {NULL},
};
