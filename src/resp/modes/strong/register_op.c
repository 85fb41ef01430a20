/* register_op.c runs a command on a strong key. A *dry run* on a copy of the register produces a reply, and perhaps a
 * change. The reply is sent once it is known to be true.
 *
 *      most commands   read ─▶ dry run ─▶ write if the version is unchanged ─▶ reply
 *                       ▲───────────────────── conflict ──┘
 *      blind writes    dry runs with and without the key ─▶ conditional write ─▶ the matching reply
 *
 * A change is sent again only when it is known not to have happened. A command that is delayed is dropped if its
 * client has gone, together with that client's later commands. */
#include "resp/modes/strong/strong.h"

#include "register/registers.h"
#include "types/engine/db.h"
#include "resp/session/multi.h"

#define RETRY_MS 5000u /* A command that keeps meeting conflicts fails after this time. */

typedef struct outcome {
    cake__buf_t reply, messages, value;
    bool has_change;
    cake_register_request_t change;
} dry_run_t;

typedef enum stage {
    READING,
    PREPARED, /* The script thread has produced a change, which the event loop thread has to send. */
    WRITING,
    WRITING_BLINDLY,
    LISTING /* CLIENT STRONG-KEYS keeps its page in sent.value, as strings of which the first is the next position. */
} stage_t;

/* While a register request is in flight, the request owns this struct. Otherwise the session owns it. */
typedef struct cake__register_op {
    cake__strong_t *strong;
    cake__session_t *session; /* The session is NULL once the client has gone. */
    stage_t stage;
    bool is_in_flight;
    uint64_t until_ns;
    uint64_t delayed_ns;           /* The command counts as delayed from this time on. */
    cake_register_result_t result; /* The last request has had this result. */
    dry_run_t sent;
    dry_run_t otherwise; /* A blind write has this outcome if its condition is false. */
} register_op_t;

/* The arguments of a command move between turns, so each turn finds the key again. */
typedef struct turn {
    register_op_t *op;
    cake__resp_call_t *call;
    cake_slice_t key;
} turn_t;

static void reset_buffers(register_op_t *op)
{
    cake__buf_t *const bufs[] = {&op->sent.reply,      &op->sent.messages,      &op->sent.value,
                                 &op->otherwise.reply, &op->otherwise.messages, &op->otherwise.value};
    for (size_t i = 0; i < CAKE_COUNT_OF(bufs); i++) {
        cake__buf_free(bufs[i]);
        cake__buf_init(bufs[i], op->strong->alloc);
    }
}

static void free_op(register_op_t *op)
{
    reset_buffers(op);
    cake_doc_free(op->result.doc);
    cake__free(op->strong->alloc, op);
}

void cake__register_op_cancel(cake__session_t *session)
{
    if (cake__register_op_is_in_flight(session))
        session->strong->session = NULL;
    else if (session->strong != NULL)
        free_op(session->strong);
    session->strong = NULL;
}

bool cake__register_op_is_in_flight(const cake__session_t *session)
{
    return session->strong != NULL && session->strong->is_in_flight;
}

bool cake__register_op_needs_script_thread(const cake__session_t *session)
{
    return session->strong != NULL && session->strong->stage == READING && cake__needs_script_thread(session);
}

bool cake__register_op_has_change(const cake__session_t *session)
{
    return session->strong != NULL && session->strong->stage != READING && session->strong->stage != LISTING;
}

/* ---- Dry runs ---------------------------------------------------------------------------------------------------- */

static bool is_exec(const turn_t *turn)
{
    return turn->call->command->role == ROLE_EXEC;
}

/* The transaction stays open, because EXEC may have to run again. */
static void run_command(const turn_t *turn)
{
    cake__session_t *session = cake__session_of(turn->call);
    const cake__multi_t multi = session->state.multi;
    if (cake__runs_scripts(turn->call->command))
        cake__monitor(turn->call);
    turn->call->command->run(turn->call);
    if (is_exec(turn)) {
        session->state.multi = multi;
        session->state.is_in_multi = true;
        session->unwatches = false;
    }
}

/* A TTL that the command has not set is kept as a lease. Recomputed from this node's clock, it could expire early. */
static void note_change(cake__txn_t *txn, dry_run_t *out)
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

/* Returns false after an error reply. */
static bool dry_run(const turn_t *turn, cake__copy_t *copy, dry_run_t *out)
{
    cake__strong_t *strong = turn->op->strong;
    cake__txn_t *txn = turn->call->txn;
    cake__buf_t *replies = turn->call->reply.out;
    size_t reply_start = replies->len, published = strong->context->messages.len;
    cake__record_key_t room;
    cake__db_t empty; /* The command must not see the documents of the keyspace. */
    cake__db_init(&empty, strong->store, "", txn->run);
    if (!strong->context->phase.is_reading)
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
        replies->len = reply_start;
    cake__txn_fail(txn, move_end(replies, reply_start, &out->reply));
    cake__txn_fail(txn, move_end(&strong->context->messages, published, &out->messages));
    bool has_run = txn->err == 0;
    if (!has_run)
        cake__reply_failure(&turn->call->reply, txn->err, txn->problem);
    cake__txn_end(txn, true);
    cake__db_free(&empty);
    return has_run;
}

/* ---- Requests. From here on, a result of true means that the command has its reply. ------------------------------ */

static bool send_reply(const turn_t *turn, const dry_run_t *outcome)
{
    cake__buf_t *messages = &turn->op->strong->context->messages;
    cake__put_bytes(turn->call->reply.out, outcome->reply.data, outcome->reply.len);
    cake__put_bytes(messages, outcome->messages.data, outcome->messages.len);
    messages->err = 0; /* Messages are delivered at most once, so they may be lost. */
    return true;
}

static bool is_abandoned(void *arg)
{
    const register_op_t *op = arg;
    return cake__now_ns(op->strong->store->env) >= op->delayed_ns &&
           (op->session == NULL || cake__session_has_gone(op->session));
}

static bool fail(const turn_t *turn, int err, const char *problem)
{
    if (turn->op != NULL && !turn->op->strong->context->phase.is_reading && is_abandoned(turn->op))
        cake__session_of(turn->call)->closes_after_reply = true;
    if (err == CAKE_EUNCERTAIN)
        cake__reply_error(&turn->call->reply, "UNCERTAIN no majority of the voters responded in time. The key may "
                                              "have changed or may still change: read it before you retry");
    else
        cake__reply_node_failure(cake__session_of(turn->call)->context, &turn->call->reply, err, problem);
    return true;
}

static void on_result(const cake_register_result_t *result, void *arg)
{
    register_op_t *op = arg;
    cake__strong_t *strong = op->strong;
    cake_doc_free(op->result.doc);
    op->result = *result;
    op->is_in_flight = false;
    strong->context->calls--;
    if (op->session != NULL)
        cake__session_resume(op->session);
    else
        free_op(op);
    cake__resp_context_check_closed(strong->context);
}

static bool send(const turn_t *turn, stage_t stage, cake_register_request_t request)
{
    register_op_t *op = turn->op;
    request.size = sizeof request;
    request.keyspace = op->strong->context->dbs[op->session->state.db].keys.keyspace;
    request.key = cake_key_bytes(turn->key.data, turn->key.len);
    request.is_abandoned = is_abandoned;
    const cake__register_extras_t extras = {.delayed_ns = op->delayed_ns};
    int err = is_abandoned(op) ? CAKE_ENOTENOUGHNODES
                               : cake__register_start(op->strong->registers, &request, extras, on_result, op);
    if (err != 0)
        return fail(turn, err, NULL);
    op->stage = stage;
    op->is_in_flight = true;
    op->strong->context->calls++;
    return false;
}

/* ---- Commands that read first ------------------------------------------------------------------------------------ */

static bool begin_reading(const turn_t *turn)
{
    return send(turn, READING, (cake_register_request_t){.verb = CAKE_REGISTER_GET});
}

/* Returns whether a script was only interrupted, to start again after a write or on the script thread. */
static bool restarts_script(cake__session_t *session)
{
    return session->obstacle == CAKE__OBSTACLE_WRITE ||
           (cake__needs_script_thread(session) && !session->context->phase.is_on_script_thread &&
            session->context->host->open_script_thread(session));
}

static bool begin_writing(const turn_t *turn, const cake_register_result_t *result)
{
    (void)result;
    turn->op->stage = PREPARED;
    return !turn->op->strong->context->phase.is_reading && send(turn, WRITING, turn->op->sent.change);
}

static bool end_reading(const turn_t *turn, const cake_register_result_t *result)
{
    dry_run_t *sent = &turn->op->sent;
    cake__copy_t copy = {0};
    if (result->err != 0 && result->err != CAKE_ENOTFOUND)
        return fail(turn, result->err, result->message);
    if (result->doc != NULL)
        copy = (cake__copy_t){.version = result->version,
                              .found = {.value = cake_doc_value(result->doc), .expires_ms = result->ends_ms}};
    if (!dry_run(turn, &copy, sent))
        return !restarts_script(cake__session_of(turn->call));
    return sent->has_change ? begin_writing(turn, result) : send_reply(turn, sent);
}

static bool end_writing(const turn_t *turn, const cake_register_result_t *result)
{
    const register_op_t *op = turn->op;
    if (result->err != CAKE_ECONFLICT)
        return result->err == 0 ? send_reply(turn, &op->sent) : fail(turn, result->err, result->message);
    if (cake__now_ns(op->strong->store->env) >= op->until_ns)
        return fail(turn, result->err,
                    "other clients kept changing the key until this command timed out; nothing was changed, try again");
    return begin_reading(turn);
}

/* ---- Blind writes ------------------------------------------------------------------------------------------------ */

/* A register can run these commands without being read first. */
static bool is_blind(const turn_t *turn)
{
    return (cake__call_flags(turn->call) & CMD_IGNORES_VALUE) != 0 || turn->call->command->role == ROLE_INCREMENT;
}

static bool begin_blind_write(const turn_t *turn)
{
    dry_run_t *sent = &turn->op->sent, *otherwise = &turn->op->otherwise;
    cake__copy_t some = {.version = 1, .found = {.value = cake__slice_str("0"), .expires_ms = 1}}, none = {0};
    if (!dry_run(turn, &some, sent) || !dry_run(turn, &none, otherwise))
        return true;
    if (!sent->has_change && !otherwise->has_change)
        return cake__slice_equal(cake__buf_slice(&sent->reply), cake__buf_slice(&otherwise->reply))
                   ? send_reply(turn, sent)
                   : begin_reading(turn);
    if (sent->has_change) {
        sent->change.condition = otherwise->has_change ? CAKE_REGISTER_ALWAYS : CAKE_REGISTER_IF_EXISTS;
    } else {
        const dry_run_t was = *sent;
        *sent = *otherwise;
        *otherwise = was;
    }
    if (some.is_renewed && !some.is_put)
        sent->change.verb = CAKE_REGISTER_TOUCH;
    if (turn->call->command->role == ROLE_INCREMENT && cake__resp_integer(sent->change.value, &sent->change.number))
        sent->change.verb = CAKE_REGISTER_ADD;
    return send(turn, WRITING_BLINDLY, sent->change);
}

static bool end_blind_write(const turn_t *turn, const cake_register_result_t *result)
{
    dry_run_t *sent = &turn->op->sent;
    if (result->err == CAKE_ECONFLICT || result->err == CAKE_ENOTFOUND)
        return send_reply(turn, &turn->op->otherwise);
    if (result->err == CAKE_EPARSE || result->err == CAKE_ETOOBIG)
        return fail(turn, result->err, result->err == CAKE_EPARSE ? CAKE__NO_INTEGER : CAKE__OVERFLOW);
    if (result->err != 0)
        return fail(turn, result->err, result->message);
    if (sent->change.verb == CAKE_REGISTER_ADD) {
        cake__buf_clear(&sent->reply);
        cake__reply_integer(&turn->call->reply, result->number);
    }
    return send_reply(turn, sent);
}

/* ---- Turns ------------------------------------------------------------------------------------------------------- */

/* Gives the session an operation. Returns NULL if there is no memory. */
static register_op_t *new_op(cake__session_t *session)
{
    cake__strong_t *strong = session->context->strong;
    register_op_t *op = session->strong = cake__calloc(strong->alloc, 1, sizeof *op);
    if (op == NULL)
        return NULL;
    op->strong = strong;
    op->session = session;
    op->until_ns = cake__deadline_ns(strong->store->env, RETRY_MS);
    op->delayed_ns = cake__deadline_ns(strong->store->env, CAKE__DELAYED_MS);
    reset_buffers(op);
    return op;
}

static bool begin(turn_t *turn)
{
    turn->op = new_op(cake__session_of(turn->call));
    if (turn->op == NULL)
        return fail(turn, CAKE_ENOMEM, NULL);
    return is_blind(turn) ? begin_blind_write(turn) : begin_reading(turn);
}

/* A missing register has no version, so EXEC cannot detect that the key has existed since WATCH. That matters only if
 * the client has seen the key in between. */
static void note_watched_key(const turn_t *turn, const cake_register_result_t *result)
{
    cake__session_t *session = cake__session_of(turn->call);
    cake__interest_t *watched = cake__interest_find(session, CAKE__WATCHED, turn->key, session->state.db);
    if (watched != NULL && watched->version == 0 &&
        (result->err == 0 || (result->err == CAKE_ECONFLICT && result->version != 0)))
        watched->version = UINT64_MAX;
}

bool cake__register_op_run(cake__resp_call_t *call)
{
    static bool (*const ends[])(const turn_t *, const cake_register_result_t *) = {[READING] = end_reading,
                                                                                   [PREPARED] = begin_writing,
                                                                                   [WRITING] = end_writing,
                                                                                   [WRITING_BLINDLY] = end_blind_write};
    turn_t turn = {.op = cake__session_of(call)->strong, .call = call};
    CAKE_ASSERT(!cake__register_op_is_in_flight(cake__session_of(call)));
    if (!is_exec(&turn))
        turn.key = cake__first_key(call);
    if (!is_exec(&turn) && turn.op != NULL)
        note_watched_key(&turn, &turn.op->result);
    bool has_reply = (is_exec(&turn) && !cake__multi_key(call, &turn.key)) ||
                     (turn.op == NULL ? begin(&turn) : ends[turn.op->stage](&turn, &turn.op->result));
    if (has_reply && is_exec(&turn))
        cake__multi_end(cake__session_of(call));
    if (has_reply)
        cake__register_op_cancel(cake__session_of(call));
    return has_reply;
}

/* ---- Listing ----------------------------------------------------------------------------------------------------- */

static bool has_strong_keys(const cake__resp_db_t *db)
{
    return db->mode == &cake__strong_mode || db->prefix_mode == &cake__strong_mode;
}

static const cake__resp_db_t *listed_db(const cake__session_t *session)
{
    return &session->context->dbs[session->state.db];
}

static bool is_listing(const cake__session_t *session)
{
    return session->strong != NULL && session->strong->stage == LISTING;
}

static void on_page(int err, const cake_slice_t *keys, size_t count, cake_slice_t next, void *arg)
{
    register_op_t *op = arg;
    cake__put_string(&op->sent.value, next);
    for (size_t i = 0; i < count; i++)
        cake__put_string(&op->sent.value, keys[i]);
    on_result(&(cake_register_result_t){.err = err != 0 ? err : op->sent.value.err}, op);
}

bool cake__strong_keys_prepare(const cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    const cake__resp_db_t *db = listed_db(session);
    if (call->command->role != ROLE_CLIENT || call->argc < 2 || !cake__arg_is(call->argv[1], "strong-keys") ||
        !has_strong_keys(db) || session->state.is_in_multi)
        return true;
    if (session->strong != NULL)
        return !session->strong->is_in_flight;
    register_op_t *op = new_op(session);
    if (op == NULL)
        return true;
    const cake_slice_t after = call->argc > 2 ? call->argv[2] : cake__slice_str("");
    op->stage = LISTING;
    op->result.err = after.len > CAKE_REGISTER_NAME_MAX - db->keys.name.len
                         ? CAKE_ETOOBIG
                         : cake_registers_list_async(op->strong->registers, db->keys.keyspace, cake__slice(NULL, 0),
                                                     after, on_page, op);
    op->is_in_flight = op->result.err == 0;
    session->context->calls += op->is_in_flight;
    return !op->is_in_flight;
}

/* The keyspace can have other registers besides those with a strong prefix. Returns the number of strong keys, and
 * also writes them unless `reply` is NULL. */
static size_t put_strong_keys(const cake__resp_db_t *db, cake__reader_t page, const cake__reply_t *reply)
{
    size_t count = 0;
    while (cake__reader_left(&page) > 0) {
        const cake_slice_t key = cake__get_string(&page, SIZE_MAX);
        const bool is_strong = cake__is_strong_key(db, key);
        count += is_strong;
        if (is_strong && reply != NULL)
            cake__reply_bulk(reply, key);
    }
    return count;
}

void cake__run_strong_keys(cake__resp_call_t *call)
{
    const cake__session_t *session = cake__session_of(call);
    const cake__resp_db_t *db = listed_db(session);
    const register_op_t *op = is_listing(session) ? session->strong : NULL;
    if (call->argc > 3) {
        cake__syntax_error(call);
    } else if (has_strong_keys(db) && op == NULL) {
        cake__reply_error(&call->reply, "ERR CLIENT STRONG-KEYS cannot run in a transaction or without free memory");
    } else if (op != NULL && op->result.err != 0) {
        cake__reply_node_failure(session->context, &call->reply, op->result.err, NULL);
    } else {
        cake__reader_t page = op == NULL ? cake__reader("", 1) : cake__reader(op->sent.value.data, op->sent.value.len);
        cake__reply_array(&call->reply, 2);
        cake__reply_bulk(&call->reply, cake__get_string(&page, SIZE_MAX));
        cake__reply_array(&call->reply, put_strong_keys(db, page, NULL));
        (void)put_strong_keys(db, page, &call->reply);
    }
}

void cake__strong_keys_finish(cake__session_t *session)
{
    if (is_listing(session))
        cake__register_op_cancel(session);
}
