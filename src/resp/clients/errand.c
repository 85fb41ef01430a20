/* A command on a strong key. It is *rehearsed* on a copy of the register: that gives an answer, and perhaps a change.
 * The answer is sent once it is known to be true.
 *
 *      most         read ─▶ rehearse ─▶ change, if the version is still that ─▶ answer
 *                    ▲─────────────────────────── overtaken ──┘
 *      plain ones   rehearse with a key and with none ─▶ change, on the condition that this needs ─▶ one of the answers
 *
 * A change is sent again only when it is known not to have happened. A command that is delayed is dropped if its
 * client has gone, together with that client's later commands. */
#include "resp/clients/strong.h"

#include "register/registers.h"
#include "types/engine/db.h"
#include "resp/server.h"

#define PATIENCE_MS 5000u /* of one that is overtaken again and again */

typedef struct rehearsal {
    cake__buf_t answer, messages, value;
    bool has_change;
    cake_register_request_t change;
} rehearsal_t;

typedef enum stage {
    READING,
    REHEARSED, /* The script thread has produced a change, which the event loop thread has to send. */
    CHANGING,
    CHANGING_PLAINLY
} stage_t;

/* Invariant: it belongs to its call while that is out, and else to its client. */
typedef struct cake__errand {
    cake__resp_server_t *server;
    cake__resp_client_t *client; /* NULL: it has gone */
    stage_t stage;
    bool is_out;
    uint64_t until_ns;
    uint64_t delayed_ns;           /* The command counts as delayed from this time on. */
    cake_register_result_t result; /* of the last call */
    rehearsal_t sent, otherwise;   /* otherwise: of a plain one whose condition does not hold */
} errand_t;

/* Its words move between turns. */
typedef struct turn {
    errand_t *errand;
    cake__resp_call_t *call;
    cake_slice_t key;
} turn_t;

static void reset_buffers(errand_t *errand)
{
    cake__buf_t *const bufs[] = {&errand->sent.answer,      &errand->sent.messages,      &errand->sent.value,
                                 &errand->otherwise.answer, &errand->otherwise.messages, &errand->otherwise.value};
    for (size_t i = 0; i < CAKE_COUNT_OF(bufs); i++) {
        cake__buf_free(bufs[i]);
        cake__buf_init(bufs[i], errand->server->alloc);
    }
}

static void free_errand(errand_t *errand)
{
    reset_buffers(errand);
    cake_doc_free(errand->result.doc);
    cake__free(errand->server->alloc, errand);
}

void cake__errand_drop(cake__resp_client_t *client)
{
    if (cake__errand_is_out(client))
        client->errand->client = NULL;
    else if (client->errand != NULL)
        free_errand(client->errand);
    client->errand = NULL;
}

bool cake__errand_is_out(const cake__resp_client_t *client)
{
    return client->errand != NULL && client->errand->is_out;
}

bool cake__errand_needs_script_thread(const cake__resp_client_t *client)
{
    return client->errand != NULL && client->errand->stage == READING && cake__needs_script_thread(client);
}

bool cake__errand_has_change(const cake__resp_client_t *client)
{
    return client->errand != NULL && client->errand->stage != READING;
}

/* ---- rehearsing ---------------------------------------------------------------------------------------------------*/

static bool is_exec(const turn_t *turn)
{
    return turn->call->command->role == ROLE_EXEC;
}

/* A transaction stays as it is, for the next time. */
static void run_command(const turn_t *turn)
{
    cake__resp_client_t *client = cake__client_of(turn->call);
    const cake__multi_t multi = client->multi;
    if (cake__runs_scripts(turn->call->command))
        cake__monitor(turn->call);
    turn->call->command->run(turn->call);
    if (is_exec(turn)) {
        client->multi = multi;
        client->is_in_multi = true;
        client->unwatches = false;
    }
}

/* A deadline that nobody has set stays the lease that it is: counted anew by this node's clock, it could end early. */
static void note_change(cake__txn_t *txn, rehearsal_t *out)
{
    const cake__copy_t *copy = txn->copy;
    cake__string_t string;
    cake__string_get(txn, copy->key, &string);
    bool keeps = copy->version != 0 && !copy->is_renewed && string.expires_ms == copy->found.expires_ms;
    uint64_t ttl_ms = keeps || string.expires_ms <= txn->now_ms ? 0 : string.expires_ms - txn->now_ms;
    cake__buf_clear(&out->value);
    out->has_change = txn->err == 0 && txn->count > 0 && (string.exists || copy->version != 0);
    if (out->has_change && string.text.len > CAKE_REGISTER_VALUE_MAX)
        cake__txn_refuse(txn, "the value is too large: the limit for a strong key is 1 MiB");
    else if (out->has_change)
        cake__put_bytes(&out->value, string.text.data, string.text.len);
    cake__txn_fail(txn, out->value.err);
    out->change = (cake_register_request_t){.verb = string.exists ? CAKE_REGISTER_PUT : CAKE_REGISTER_DEL,
                                            .condition = CAKE_REGISTER_IF_VERSION,
                                            .expected = copy->version,
                                            .value = cake__buf_slice(&out->value),
                                            .ttl_ms = cake__min_u64(ttl_ms, CAKE_TTL_MAX_MS),
                                            .keeps_ttl = keeps};
}

static int move_end(cake__buf_t *from, size_t at, cake__buf_t *to)
{
    cake__buf_clear(to);
    if (from->len > at)
        cake__put_bytes(to, from->data + at, from->len - at);
    from->len = at;
    return from->err != 0 ? from->err : to->err;
}

/* False: it has failed, and is answered. */
static bool rehearse(const turn_t *turn, cake__copy_t *copy, rehearsal_t *out)
{
    cake__resp_server_t *server = turn->errand->server;
    cake__txn_t *txn = turn->call->txn;
    cake__buf_t *answers = turn->call->reply.out;
    size_t answered = answers->len, published = server->messages.len;
    cake__record_key_t room;
    cake__db_t empty; /* the documents of the keyspace are not this key's */
    cake__db_init(&empty, server->store, "", txn->run);
    if (!server->step.is_reading)
        cake__txn_begin(txn);
    txn->db = &empty;
    txn->copy = copy;
    copy->key = turn->key;
    copy->found.hlc = CAKE__PENDING;
    if (!cake__document_of(turn->key, &room, &copy->found.key))
        cake__txn_refuse(txn, "the key is too long");
    run_command(turn);
    note_change(txn, out);
    if (txn->err != 0) /* The reply is discarded, and may be too large to copy. */
        answers->len = answered;
    cake__txn_fail(txn, move_end(answers, answered, &out->answer));
    cake__txn_fail(txn, move_end(&server->messages, published, &out->messages));
    bool has_run = txn->err == 0;
    if (!has_run)
        cake__reply_failure(&turn->call->reply, txn->err, txn->problem);
    cake__txn_end(txn, true);
    cake__db_free(&empty);
    return has_run;
}

/* ---- calls. From here on, true: the command is answered -----------------------------------------------------------*/

static bool answer(const turn_t *turn, const rehearsal_t *rehearsal)
{
    cake__buf_t *messages = &turn->errand->server->messages;
    cake__put_bytes(turn->call->reply.out, rehearsal->answer.data, rehearsal->answer.len);
    cake__put_bytes(messages, rehearsal->messages.data, rehearsal->messages.len);
    messages->err = 0; /* they come at most once */
    return true;
}

static bool is_abandoned(void *arg)
{
    const errand_t *errand = arg;
    return cake__now_ns(errand->server->store->env) >= errand->delayed_ns &&
           (errand->client == NULL || cake__client_has_gone(errand->client));
}

static bool fail(const turn_t *turn, int err, const char *problem)
{
    if (turn->errand != NULL && !turn->errand->server->step.is_reading && is_abandoned(turn->errand))
        cake__client_of(turn->call)->ends = true;
    if (err == CAKE_EUNCERTAIN)
        cake__reply_error(&turn->call->reply, "UNCERTAIN no majority of the voters responded in time. The key may "
                                              "have changed or may still change: read it before you retry");
    else
        cake__reply_node_failure(cake__client_of(turn->call)->server, &turn->call->reply, err, problem);
    return true;
}

static void on_result(const cake_register_result_t *result, void *arg)
{
    errand_t *errand = arg;
    cake__resp_server_t *server = errand->server;
    cake_doc_free(errand->result.doc);
    errand->result = *result;
    errand->is_out = false;
    server->strong.calls--;
    if (errand->client != NULL)
        cake__client_go_on(errand->client);
    else
        free_errand(errand);
    cake__server_check_ended(server);
}

static bool send(const turn_t *turn, stage_t stage, cake_register_request_t request)
{
    errand_t *errand = turn->errand;
    request.size = sizeof request;
    request.keyspace = errand->server->dbs[errand->client->db].keys.keyspace;
    request.key = cake_key_bytes(turn->key.data, turn->key.len);
    request.is_abandoned = is_abandoned;
    const cake__register_extras_t extras = {.delayed_ns = errand->delayed_ns};
    int err = is_abandoned(errand)
                  ? CAKE_ENOTENOUGHNODES
                  : cake__register_start(errand->server->strong.registers, &request, extras, on_result, errand);
    if (err != 0)
        return fail(turn, err, NULL);
    errand->stage = stage;
    errand->is_out = true;
    errand->server->strong.calls++;
    return false;
}

/* ---- with a read --------------------------------------------------------------------------------------------------*/

static bool begin_reading(const turn_t *turn)
{
    return send(turn, READING, (cake_register_request_t){.verb = CAKE_REGISTER_GET});
}

/* Returns whether a script was only interrupted, to start again after a write or on the script thread. */
static bool restarts_script(cake__resp_client_t *client)
{
    return client->is_deferred || (cake__needs_script_thread(client) && !client->server->step.is_on_script_thread &&
                                   cake__step_open_script_thread(client));
}

static bool begin_changing(const turn_t *turn, const cake_register_result_t *result)
{
    (void)result;
    turn->errand->stage = REHEARSED;
    return !turn->errand->server->step.is_reading && send(turn, CHANGING, turn->errand->sent.change);
}

static bool end_reading(const turn_t *turn, const cake_register_result_t *result)
{
    rehearsal_t *sent = &turn->errand->sent;
    cake__copy_t copy = {0};
    if (result->err != 0 && result->err != CAKE_ENOTFOUND)
        return fail(turn, result->err, result->message);
    if (result->doc != NULL)
        copy = (cake__copy_t){.version = result->version,
                              .found = {.value = cake_doc_value(result->doc), .expires_ms = result->ends_ms}};
    if (!rehearse(turn, &copy, sent))
        return !restarts_script(cake__client_of(turn->call));
    return sent->has_change ? begin_changing(turn, result) : answer(turn, sent);
}

static bool end_changing(const turn_t *turn, const cake_register_result_t *result)
{
    const errand_t *errand = turn->errand;
    if (result->err != CAKE_ECONFLICT)
        return result->err == 0 ? answer(turn, &errand->sent) : fail(turn, result->err, result->message);
    if (cake__now_ns(errand->server->store->env) >= errand->until_ns)
        return fail(turn, result->err,
                    "other clients kept changing the key until this command timed out; nothing was changed, try again");
    return begin_reading(turn);
}

/* ---- without one --------------------------------------------------------------------------------------------------*/

/* A register can run these commands without being read first. */
static bool is_plain(const turn_t *turn)
{
    return (cake__call_flags(turn->call) & CMD_IGNORES_VALUE) != 0 || turn->call->command->role == ROLE_INCREMENT;
}

static bool begin_plainly(const turn_t *turn)
{
    rehearsal_t *sent = &turn->errand->sent, *otherwise = &turn->errand->otherwise;
    cake__copy_t some = {.version = 1, .found = {.value = cake__slice_str("0"), .expires_ms = 1}}, none = {0};
    if (!rehearse(turn, &some, sent) || !rehearse(turn, &none, otherwise))
        return true;
    if (!sent->has_change && !otherwise->has_change)
        return cake__slice_equal(cake__buf_slice(&sent->answer), cake__buf_slice(&otherwise->answer))
                   ? answer(turn, sent)
                   : begin_reading(turn);
    if (sent->has_change) {
        sent->change.condition = otherwise->has_change ? CAKE_REGISTER_ALWAYS : CAKE_REGISTER_IF_EXISTS;
    } else {
        const rehearsal_t was = *sent;
        *sent = *otherwise;
        *otherwise = was;
    }
    if (some.is_renewed && !some.is_put)
        sent->change.verb = CAKE_REGISTER_TOUCH;
    if (turn->call->command->role == ROLE_INCREMENT && cake__resp_integer(sent->change.value, &sent->change.number))
        sent->change.verb = CAKE_REGISTER_ADD;
    return send(turn, CHANGING_PLAINLY, sent->change);
}

static bool end_plainly(const turn_t *turn, const cake_register_result_t *result)
{
    rehearsal_t *sent = &turn->errand->sent;
    if (result->err == CAKE_ECONFLICT || result->err == CAKE_ENOTFOUND)
        return answer(turn, &turn->errand->otherwise);
    if (result->err == CAKE_EPARSE || result->err == CAKE_ETOOBIG)
        return fail(turn, result->err, result->err == CAKE_EPARSE ? CAKE__NO_INTEGER : CAKE__OVERFLOW);
    if (result->err != 0)
        return fail(turn, result->err, result->message);
    if (sent->change.verb == CAKE_REGISTER_ADD) {
        cake__buf_clear(&sent->answer);
        cake__reply_integer(&turn->call->reply, result->number);
    }
    return answer(turn, sent);
}

/* ---- turns --------------------------------------------------------------------------------------------------------*/

static bool begin(turn_t *turn)
{
    cake__resp_client_t *client = cake__client_of(turn->call);
    cake__resp_server_t *server = client->server;
    turn->errand = client->errand = cake__calloc(server->alloc, 1, sizeof *turn->errand);
    if (turn->errand == NULL)
        return fail(turn, CAKE_ENOMEM, NULL);
    turn->errand->server = server;
    turn->errand->client = client;
    turn->errand->until_ns = cake__deadline_ns(server->store->env, PATIENCE_MS);
    turn->errand->delayed_ns = cake__deadline_ns(server->store->env, CAKE__DELAYED_MS);
    reset_buffers(turn->errand);
    return is_plain(turn) ? begin_plainly(turn) : begin_reading(turn);
}

/* A missing register has no version, so EXEC cannot detect that the key has existed since WATCH. That matters only if
 * the client has seen the key in between. */
static void note_watched_key(const turn_t *turn, const cake_register_result_t *result)
{
    cake__resp_client_t *client = cake__client_of(turn->call);
    cake__interest_t *watched = cake__interest_find(client, CAKE__WATCHED, turn->key, client->db);
    if (watched != NULL && watched->version == 0 &&
        (result->err == 0 || (result->err == CAKE_ECONFLICT && result->version != 0)))
        watched->version = UINT64_MAX;
}

bool cake__errand_run(cake__resp_call_t *call)
{
    static bool (*const ends[])(const turn_t *, const cake_register_result_t *) = {[READING] = end_reading,
                                                                                   [REHEARSED] = begin_changing,
                                                                                   [CHANGING] = end_changing,
                                                                                   [CHANGING_PLAINLY] = end_plainly};
    turn_t turn = {.errand = cake__client_of(call)->errand, .call = call};
    CAKE_ASSERT(!cake__errand_is_out(cake__client_of(call)));
    if (!is_exec(&turn))
        turn.key = cake__first_key(call);
    if (!is_exec(&turn) && turn.errand != NULL)
        note_watched_key(&turn, &turn.errand->result);
    bool is_answered = (is_exec(&turn) && !cake__multi_key(call, &turn.key)) ||
                       (turn.errand == NULL ? begin(&turn) : ends[turn.errand->stage](&turn, &turn.errand->result));
    if (is_answered && is_exec(&turn))
        cake__multi_end(cake__client_of(call));
    if (is_answered)
        cake__errand_drop(cake__client_of(call));
    return is_answered;
}
