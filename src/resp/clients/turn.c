/* One client's commands, as far as they can run here and now. */
#include <stdio.h>

#include "resp/clients/rights.h"
#include "resp/clients/session.h"
#include "resp/clients/tracking.h"
#include "resp/commands/listing.h"
#include "resp/server.h"
#include "types/engine/direct.h"

#define TURN_COMMANDS 1024u
#define TURN_NS       (CAKE_NS_PER_MS / 2)
#define EDITS_MAX     4096u      /* of a step: then it is written */
#define BYTES_MAX     (8u << 20) /* the same, and of its messages */

typedef enum outcome {
    DONE,
    ELSEWHERE, /* it has not run: it needs a step, another one, or the loop */
    AGAIN      /* it has paused, or waits */
} outcome_t;

static cake__resp_call_t make_call(cake__resp_client_t *client, const cake__command_t *command,
                                   const cake_slice_t *argv, size_t argc)
{
    return (cake__resp_call_t){.command = command,
                               .argv = argv,
                               .argc = argc,
                               .reply = cake__reply_to(client),
                               .txn = cake__current_txn(client->server),
                               .caller = &client->caller,
                               .db = client->server->dbs[client->db].capabilities};
}

cake__resp_call_t cake__call_of(cake__resp_client_t *client, const cake_slice_t *argv, size_t argc)
{
    return make_call(client, argc == 0 ? NULL : cake__command_find(&client->server->runtime.table, argv[0]), argv,
                     argc);
}

/* ---- refusals -----------------------------------------------------------------------------------------------------*/

static void refuse_unknown(cake__resp_call_t *call)
{
    char words[160] = "";
    for (size_t i = 1, len = 0; i < call->argc && len < 128; i++)
        len += (size_t)snprintf(words + len, sizeof words - len, "'%.*s' ",
                                (int)cake__min_u64(call->argv[i].len, 128 - len), (const char *)call->argv[i].data);
    cake__reply_error(&call->reply, "ERR unknown command '%.*s', with args beginning with: %s",
                      CAKE__QUOTED(call->argv[0]), words);
}

/* False, with the error. */
static bool may_run(cake__resp_call_t *call, unsigned db)
{
    cake__resp_client_t *client = cake__client_of(call);
    const cake__command_t *command = call->command;
    if (!cake__arity_fits(command, call->argc)) {
        cake__reply_error(&call->reply, "ERR wrong number of arguments for '%s' command", command->name);
        return false;
    }
    call->db = client->server->dbs[db].capabilities;
    if (call->argc - 1 > CAKE__ARGUMENTS_MAX && !call->db.has_dataset) {
        cake__reply_error(&call->reply, "ERR too many arguments for '%s' command: the limit is %u", command->name,
                          CAKE__ARGUMENTS_MAX);
        return false;
    }
    if (client->server->users != NULL && !cake__has_rights(call, db))
        return false;
    if (client->version < 3 && cake__subscriptions(client) > 0 && !cake__has_flag(call, CMD_ALLOW_SUBSCRIBED) &&
        client->gaps.len == 0) {
        cake__reply_error(&call->reply,
                          "ERR Can't execute '%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are "
                          "allowed in this context",
                          command->name);
        return false;
    }
    if (call->db.has_dataset)
        return true;
    if (!client->server->step.is_joined && cake__needs_data(call->command)) {
        cake__reply_failure(&call->reply, CAKE_ENOTJOINED, NULL);
        return false;
    }
    return cake__strong_route(call, db) && (!cake__has_flag(call, CMD_ATOMIC) || cake__require_atomic(call));
}

unsigned cake__db_of(const cake__command_t *command, unsigned selected)
{
    return command->role == ROLE_FUNCTION ? CAKE__FUNCTIONS_DB : selected;
}

bool cake__command_check(cake__resp_call_t *call)
{
    return may_run(call, cake__client_of(call)->db);
}

/* As in Redis, a script that has begun to write may finish even if memory is full. A full disk undoes the whole
 * script or transaction instead. */
static bool admit_to_dataset(cake__resp_call_t *call)
{
    cake__direct_t *direct = call->txn->direct;
    if (direct->full_disk != NULL && cake__may_grow(call->command)) {
        cake__direct_reject_growth(call->txn, direct->full_disk);
        return cake__reject(call, "MISCONF the disk is full");
    }
    if (direct->is_full && cake__may_grow(call->command))
        return cake__reject(call, CAKE__OVER_MAXMEMORY);
    direct->is_full &= !cake__has_flag(call, CMD_WRITE);
    direct->db = cake__client_of(call)->db;
    return true;
}

bool cake__command_admit(cake__resp_call_t *call)
{
    cake__resp_client_t *client = cake__client_of(call);
    call->caller->subcommand = NULL;
    if (!may_run(call, client->db) || !cake__strong_admits(call))
        return false;
    if (call->txn->direct != NULL && !admit_to_dataset(call))
        return false;
    cake__track(call);
    cake__monitor(call);
    if (call->txn->direct == NULL)
        cake__read_set_add_command(call);
    cake__count_lookups(call);
    client->has_run_write |= cake__has_flag(call, CMD_WRITE);
    cake__stat_add(&cake__command_slot_find(&client->server->runtime.table, call->argv[0])->calls, 1);
    return true;
}

/* ---- where a command runs -----------------------------------------------------------------------------------------*/

static bool is_exec(const cake__command_t *command)
{
    return command->role == ROLE_EXEC;
}

static bool writes(const cake__resp_client_t *client, const cake__command_t *command)
{
    return is_exec(command) ? client->multi.writes : cake__may_write(command);
}

static bool has_paused(cake__txn_t *txn)
{
    bool has = txn->err == CAKE__PAUSED;
    txn->err = has ? 0 : txn->err;
    return has;
}

static bool is_isolated(const cake__resp_client_t *client)
{
    return client->commands < client->isolated_until;
}

/* WATCH hears of changes once they are written. So it begins and ends in a step that has made none so far. */
static bool fits_step(const cake__resp_client_t *client, const cake__command_t *command, const cake__resp_db_t *db)
{
    const cake__resp_server_t *server = client->server;
    bool is_about_watches =
        (command->flags & CMD_WATCH) != 0 || (is_exec(command) && client->interests.counts[CAKE__WATCHED] > 0);
    if (is_about_watches && (server->txn.count + server->news.modified.len > 0 || client->unwatches))
        return false;
    if (((command->flags & CMD_FLUSH) != 0 || client->multi.drops || is_isolated(client)) && server->step.ran > 0)
        return false;
    if ((cake__needs_script_thread(client) && !server->step.is_on_script_thread) ||
        cake__should_overtake(client, command))
        return false;
    return db == NULL || server->step.db == NULL || server->step.db == db;
}

bool cake__await_keys(const cake__resp_call_t *call)
{
    for (size_t at = 0; (at = cake__next_key(call, at)) != 0;)
        if (cake__interest_add(cake__client_of(call), CAKE__AWAITED, call->argv[at], cake__client_of(call)->db) == NULL)
            return false;
    return true;
}

static bool is_awaited(const cake__resp_call_t *call)
{
    const cake__interests_t *interests = &cake__client_of(call)->server->interests;
    if (interests->counts[CAKE__AWAITED] == 0)
        return false;
    for (size_t at = 0; (at = cake__next_key(call, at)) != 0;)
        if (cake__topic_find(interests, CAKE__AWAITED, call->argv[at]) != NULL)
            return true;
    return is_exec(call->command);
}

/* Returns false while a command such as INFO, CONFIG or SUBSCRIBE waits for other nodes or for a count of keys. */
static bool is_prepared(const cake__resp_call_t *call)
{
    if (!cake__forward_prepare(call))
        return false;
    return call->command->role == ROLE_PUBSUB ? cake__census_collect(call)
                                              : call->command->role != ROLE_INFO || cake__info_prepare(call);
}

static outcome_t run_plainly(cake__resp_call_t *call)
{
    call->command->run(call);
    return cake__client_of(call)->wants_to_wait ? AGAIN : DONE;
}

/* A command that pauses is not atomic anyway, so its keys are not validated. */
static void run_on_data(cake__resp_call_t *call)
{
    const bool is_resumed = cake__client_of(call)->caller.listing != NULL;
    if (cake__client_of(call)->tracking.is_on)
        cake__track(call);
    if (cake__runs_scripts(call->command))
        cake__monitor(call);
    call->txn->may_pause = !cake__has_flag(call, CMD_NO_SCRIPT);
    call->command->run(call);
    call->txn->may_pause = false;
    if (call->txn->err == 0 && !is_resumed && cake__needs_validation(call))
        cake__read_set_add_command(call);
}

static bool is_lost_read(const cake__resp_client_t *client, const cake__command_t *command)
{
    return client->commands < client->lost.reads_until && (command->flags & CMD_WATCH) == 0;
}

static outcome_t run_in_step(cake__resp_call_t *call, cake__resp_db_t *db)
{
    cake__resp_client_t *client = cake__client_of(call);
    cake__resp_server_t *server = client->server;
    cake__step_t *step = &server->step;
    size_t answer = client->out.len, published = server->messages.len;
    const uint64_t edits_before = call->txn->edits_made;
    bool does_write = writes(client, call->command);
    if (does_write ? client->commands < client->lost.until : db != NULL && is_lost_read(client, call->command)) {
        if (is_exec(call->command))
            cake__multi_end(client);
        cake__reply_node_failure(server, &call->reply, client->lost.err, NULL);
        return DONE;
    }
    client->has_run_write = cake__has_flag(call, CMD_WRITE);
    step->is_isolated = is_isolated(client);
    if (db != NULL) {
        step->db = db;
        cake__db_open(&db->keys, call->txn);
        if (has_paused(call->txn))
            return AGAIN;
    }
    run_on_data(call);
    cake__txn_release(call->txn);
    if (call->txn->err != CAKE__PAUSED)
        cake__listing_drop(&client->caller.listing);
    if (client->wants_to_wait && !cake__await_keys(call))
        cake__txn_fail(call->txn, CAKE_ENOMEM);
    client->wants_to_wait &= call->txn->err == 0;
    if (has_paused(call->txn) || client->wants_to_wait) {
        server->messages.len = published;
        return AGAIN;
    }
    step->ran++;
    step->last = client;
    step->last_answer = answer;
    step->is_answered = !client->is_silent && client->skips == 0;
    const bool is_empty = call->txn->edits_made == edits_before && step->drops == CAKE__DROPS_NONE;
    if (does_write && db != NULL && (!is_empty || client->has_run_write)) {
        step->has_empty_write |= is_empty && db->level != CAKE_NONE;
        step->writers += !client->has_written;
        step->writer = client;
        step->wakes |= !is_empty && is_awaited(call);
        client->has_written = true;
        client->last_write = client->commands;
        if ((db->level != CAKE_NONE || step->drops != CAKE__DROPS_NONE) && step->is_answered)
            cake__level_owe(client, answer);
    }
    return DONE;
}

/* The command makes no edits, so its failure affects no other command. */
static outcome_t run_overtaking(cake__resp_call_t *call)
{
    cake__resp_client_t *client = cake__client_of(call);
    cake__txn_t *txn = call->txn;
    const size_t answer = client->out.len, published = client->server->messages.len;
    if (cake__has_flag(call, CMD_WATCH) && client->unwatches)
        return ELSEWHERE;
    client->has_run_write = false;
    cake__db_open(&client->server->dbs[client->db].keys, txn);
    if (txn->err != CAKE__PAUSED)
        run_on_data(call);
    if (cake__runs_scripts(call->command) &&
        cake__needs_script_thread(client)) { /* A long script would delay the writers. */
        client->slow_command = 0;
        client->is_deferred = client->was_deferred = true;
        txn->err = CAKE__PAUSED;
    }
    const outcome_t outcome = has_paused(txn) ? AGAIN : DONE;
    if (outcome == AGAIN)
        client->server->messages.len = published;
    if (txn->err != 0) {
        client->out.len = answer;
        cake__reply_failure(&call->reply, txn->err, txn->problem);
    }
    cake__txn_clear(txn);
    return outcome;
}

/* Commands on strong keys run between steps, but a long script gets a step of its own on the script thread. */
static outcome_t run_on_strong_key(cake__resp_call_t *call)
{
    cake__step_t *step = &cake__client_of(call)->server->step;
    if (cake__errand_needs_script_thread(cake__client_of(call))) {
        if (!step->is_on_script_thread || step->db != NULL || step->ran > 0)
            return ELSEWHERE;
        step->is_isolated = true;
    } else if (step->is_reading) {
        return ELSEWHERE;
    }
    return cake__errand_run(call) ? DONE : AGAIN;
}

static outcome_t run_somewhere(cake__resp_call_t *call)
{
    cake__resp_client_t *client = cake__client_of(call);
    cake__resp_server_t *server = client->server;
    const cake__step_t *step = &server->step;
    const bool is_forwarded = cake__forward_is_answered(client) || cake__is_forwarded(client, call->command);
    if (is_forwarded && step->is_reading)
        return ELSEWHERE;
    if (step->is_writing &&
        (is_forwarded ? is_exec(call->command) : is_lost_read(client, call->command) || !cake__may_overtake(call))) {
        client->is_deferred = client->was_deferred = true;
        return AGAIN;
    }
    if (cake__forward_is_answered(client) && cake__forward_take(call))
        return DONE;
    if (client->wants_to_wait)
        return AGAIN;
    if (client->is_unblocked) {
        cake__reply_error(&call->reply, "UNBLOCKED client unblocked via CLIENT UNBLOCK");
        return DONE;
    }
    if (cake__has_flag(call, CMD_ON_LOOP) || call->command->role == ROLE_PUBSUB)
        return step->is_reading ? ELSEWHERE : is_prepared(call) ? run_plainly(call) : AGAIN;
    client->is_paused =
        step->pause == CAKE__PAUSE_ALL || (step->pause == CAKE__PAUSE_WRITES && writes(client, call->command));
    if (client->is_paused)
        return AGAIN;
    if (is_forwarded)
        return cake__forward_command(call) ? DONE : AGAIN;
    if (cake__has_flag(call, CMD_NO_DATA))
        return run_plainly(call);
    if (cake__is_on_register(call) || (is_exec(call->command) && cake__multi_is_strong(client)))
        return run_on_strong_key(call);
    if (cake__isolation_lacks_lock(client)) {
        client->awaits_lock = client->was_deferred = true;
        return AGAIN;
    }
    if (step->is_writing)
        return step->is_reading ? run_overtaking(call) : ELSEWHERE;
    unsigned number = !is_exec(call->command) ? cake__db_of(call->command, client->db)
                      : client->is_in_multi   ? client->multi.db
                                              : CAKE__NO_DB;
    cake__resp_db_t *db = number == CAKE__NO_DB ? NULL : &server->dbs[number];
    return step->is_reading && fits_step(client, call->command, db) ? run_in_step(call, db) : ELSEWHERE;
}

/* ---- commands -----------------------------------------------------------------------------------------------------*/

static void end_command(cake__resp_client_t *client, const cake__command_t *command, size_t answer)
{
    unsigned flags = command == NULL ? 0 : command->flags;
    if ((client->is_silent || client->skips > 0) && (flags & CMD_PUSHES) == 0)
        client->out.len = answer;
    client->skips -= client->skips > 0;
    client->has_opted &= client->is_in_multi || (command != NULL && command->role == ROLE_CLIENT);
    cake__listing_drop(&client->caller.listing); /* it may have been refused after a pause */
    client->asked = client->out.len;
    client->commands++;
    client->active_ms = cake__current_txn(client->server)->now_ms;
    client->was_deferred = client->has_counted_keys = false;
    cake__census_drop(client);
    cake__busy_drop(client);
    if (client->waits_until_ms != 0) {
        client->waits_until_ms = 0;
        client->is_unblocked = client->is_overdue = false;
        cake__interests_end(client, CAKE__AWAITED);
        cake__interests_end(client, CAKE__REPLICAS);
    }
}

/* Scripts and transactions are checked only here, so a conflict of modes cannot stop them halfway. */
static bool may_start(cake__resp_call_t *call)
{
    const cake__resp_client_t *client = cake__client_of(call);
    const unsigned db = client->is_in_multi ? client->multi.selected : client->db;
    return may_run(call, db) && (!(cake__needs_data(call->command) || cake__may_write(call->command)) ||
                                 cake__modes_admit(client->server, &call->reply, db));
}

static outcome_t run_command(cake__resp_client_t *client)
{
    cake__command_slot_t *slot = cake__command_slot_find(&client->server->runtime.table, client->request.argv[0]);
    const cake__command_t *command = slot == NULL ? NULL : slot->command;
    cake__resp_call_t call = make_call(client, command, client->request.argv, client->request.argc);
    size_t answer = client->out.len;
    client->last_command = command == NULL ? NULL : command->name;
    client->caller.subcommand = NULL;
    if (command == NULL)
        refuse_unknown(&call);
    if (client->errand != NULL) /* The command may have taken effect, so it can no longer be refused. */
        call.db = CAKE__REGISTER_CAPABILITIES;
    cake__busy_verdict_t verdict = command == NULL ? CAKE__BUSY_REJECTED : CAKE__BUSY_PASSED;
    if (command != NULL && client->errand == NULL && !cake__forward_is_answered(client))
        verdict = may_start(&call) ? cake__busy_check(&call) : CAKE__BUSY_REJECTED;
    if (verdict == CAKE__BUSY_NEEDS_LOOP || verdict == CAKE__BUSY_INQUIRING)
        return verdict == CAKE__BUSY_NEEDS_LOOP ? ELSEWHERE : AGAIN;
    if (verdict == CAKE__BUSY_REJECTED) {
        client->multi.is_refused = true;
        if (command != NULL && is_exec(command) && client->is_in_multi)
            cake__multi_end(client); /* for its client the transaction is over */
        if (command != NULL)
            cake__stat_add(&slot->rejected, 1);
        cake__count_error(client->server, &client->out, answer);
    } else if (verdict == CAKE__BUSY_ANSWERED) {
        cake__count_command(&call, slot, answer);
    } else if (client->is_in_multi && (command->flags & CMD_NO_QUEUE) == 0) {
        cake__multi_queue(&call);
    } else {
        bool has_waited = client->waits_until_ms != 0;
        outcome_t outcome = run_somewhere(&call);
        if (outcome != DONE) {
            client->out.len = answer;
            if (client->wants_to_wait && !has_waited)
                cake__monitor(&call);
            client->is_waiting = client->wants_to_wait;
            client->wants_to_wait = false;
            return outcome;
        }
        cake__count_command(&call, slot, answer);
    }
    end_command(client, command, answer);
    return DONE;
}

/* A page on another site can have a browser send a request here, with commands in its body. */
static bool is_of_browser(cake_slice_t name)
{
    return (name.len == 4 && cake__arg_is(name, "post")) || (name.len == 5 && cake__arg_is(name, "host:"));
}

/* A connection is ended on the loop only: that could not be taken back. */
static outcome_t run_next(cake__resp_client_t *client)
{
    static const cake__resp_limits_t usual = {CAKE__RESP_ARGS_MAX, 512u << 20, CAKE__COMMAND_MAX, false};
    static const cake__resp_limits_t of_strangers = {10, 16384, CAKE__COMMAND_MAX, true};
    const cake_slice_t left = cake__slice(client->in.data + client->at, client->in.len - client->at);
    size_t used = 0;
    int err = cake__resp_read(&client->request, cake__is_stranger(client) ? &of_strangers : &usual, left, &used);
    client->is_half = err == CAKE_EBUSY;
    if (client->is_half)
        return AGAIN;
    if (err != 0 || (client->request.argc > 0 && is_of_browser(client->request.argv[0]))) {
        const cake__reply_t reply = cake__reply_to(client);
        if (client->server->step.is_reading)
            return ELSEWHERE;
        if (err != 0)
            cake__reply_failure(&reply, err, err == CAKE_EPARSE ? client->request.problem : NULL);
        client->ends = true;
        return AGAIN;
    }
    outcome_t outcome = client->request.argc == 0 ? DONE : run_command(client);
    client->at += outcome == DONE ? used : 0;
    return outcome;
}

static bool has_more(const cake__resp_client_t *client)
{
    return client->at < client->in.len && !client->ends && client->out.len < CAKE__UNREAD_MAX && client->gaps.len == 0;
}

void cake__turn_on_loop(cake__resp_client_t *client)
{
    cake__resp_server_t *server = client->server;
    uint64_t until_ns = server->step.now_ns + TURN_NS;
    outcome_t outcome = DONE;
    for (size_t i = 0; outcome == DONE && i < TURN_COMMANDS && server->step.now_ns < until_ns; i++) {
        outcome = has_more(client) && !client->is_closing ? run_next(client) : AGAIN;
        if (client->unwatches)
            cake__unwatch(client);
        if (server->messages.len > 0 && !server->step.is_writing)
            cake__messages_send(server);
    }
    client->has_had_turn = outcome != ELSEWHERE;
}

static bool is_full(const cake__resp_server_t *server)
{
    const cake__step_t *step = &server->step;
    return server->txn.err != 0 || step->wakes || step->drops != CAKE__DROPS_NONE || server->txn.count >= EDITS_MAX ||
           server->txn.bytes + server->messages.len >= BYTES_MAX || step->is_isolated;
}

/* Returns up to where it has looked. */
static size_t look_ahead(const cake__resp_client_t *client)
{
    cake__prefetch_t all[CAKE__PREFETCH_MAX];
    cake_slice_t words[CAKE__RESP_PEEKED];
    size_t count = 0, at = client->at, len = 1;
    for (size_t i = 0; i < CAKE__PREFETCH_MAX && len > 0 && at < client->in.len; i++, at += len) {
        len = cake__resp_peek(cake__slice(client->in.data + at, client->in.len - at), words);
        all[count] = (cake__prefetch_t){.key = words[1], .name = words[2]};
        count += len > 0 && words[1].len > 0;
    }
    cake__db_prefetch(&client->server->dbs[client->db].keys, all, count);
    return at;
}

void cake__turn_in_step(cake__resp_client_t *client)
{
    cake__resp_server_t *server = client->server;
    cake__step_t *step = &server->step;
    uint64_t until_ns = step->now_ns + TURN_NS;
    outcome_t outcome = DONE;
    if (step->now_ns >= step->until_ns)
        return;
    cake__txn_read_clock(cake__current_txn(server));
    for (size_t i = 0, seen = 0; outcome == DONE && i < TURN_COMMANDS && step->now_ns < until_ns; i++) {
        if (client->at >= seen)
            seen = look_ahead(client);
        outcome = has_more(client) && (step->is_writing || !is_full(server)) ? run_next(client) : ELSEWHERE;
        client->has_had_turn |= outcome != ELSEWHERE;
    }
    client->is_independent = !client->has_written && server->txn.count + server->messages.len + client->gaps.len == 0;
    if (outcome == AGAIN && !client->is_half)
        step->now_ns = cake__now_ns(server->store->env);
}
