/* remote_calls.c runs the calls of a host on the owner of their keys (formats/transcript.h). */
#include "resp/commands/listing.h"
#include "resp/commands/shard_listings.h"
#include "resp/modes/consistent/leader/runner.h"
#include "resp/session/events.h"

#define BYTES_PER_OPERATION 1024u

/* A guessed call gets GUESS_OPERATIONS, and one more for each ARGUMENT_BYTES of the call. For this purpose,
 * RESULT_BYTES of its result count as an operation. */
#define GUESS_OPERATIONS 1024u
#define ARGUMENT_BYTES   4u
#define RESULT_BYTES     64u

static const uint8_t watch_results[] = {[CAKE__KEY_CHANGED] = 1, [CAKE__KEY_MAY_HAVE_CHANGED] = CAKE__WATCH_UNKNOWN};

/* ---- Copies ------------------------------------------------------------------------------------------------------ */

static void write_member(cake__txn_t *txn, const cake__object_t *object, const cake__scored_t *member,
                         cake__effect_writer_t *out)
{
    cake__effect_t put = cake__member_effect(member, object->kind);
    put.db = txn->direct->db;
    put.key = cake__object_key(object);
    if (cake__direct_spend(txn, 1 + (put.name.len + put.value.len) / BYTES_PER_OPERATION))
        cake__effect_write(out, &put);
}

static void write_named_member(cake__txn_t *txn, const cake__object_t *object, cake_slice_t name,
                               cake__effect_writer_t *out)
{
    const cake__order_t members = cake__object_members(object);
    cake__scored_t member;
    if (cake__direct_spend(txn, 1) && cake__order_find(&members, 0, name, &member))
        write_member(txn, object, &member, out);
}

/* The ends of a sorted set are those of its scores. */
static void write_members(cake__txn_t *txn, const cake__object_t *object, uint64_t ends, cake__reader_t *names,
                          cake__effect_writer_t *out)
{
    const cake__collection_t *collection = cake__object_collection(object);
    const cake__order_t members = cake__object_members(object);
    const cake__order_t *ranks =
        collection != NULL && object->kind == CAKE__KEY_SORTED ? &collection->by_rank : &members;
    if (ends > members.count / 2) {
        for (cake__order_walk_t walk = cake__object_walk(object); walk.left > 0 && txn->err == 0;)
            write_member(txn, object, cake__order_next(&walk), out);
        return;
    }
    for (int is_descending = 0; is_descending <= 1; is_descending++) {
        cake__order_walk_t walk = cake__order_from(ranks, 0, is_descending);
        for (uint64_t i = 0; i < ends && txn->err == 0; i++)
            write_named_member(txn, object, cake__order_next(&walk)->name, out);
    }
    while (cake__reader_left(names) > 0 && names->err == 0 && txn->err == 0)
        write_named_member(txn, object, cake__get_string(names, SIZE_MAX), out);
}

static void write_copy(cake__txn_t *txn, cake_slice_t key, cake_slice_t excerpt, cake__buf_t *result)
{
    const cake__object_t *object = cake__direct_find(txn, key);
    if (object == NULL)
        return;
    cake__reader_t reader = cake__reader(excerpt.data, excerpt.len);
    const bool has_string = cake__get_u8(&reader) != 0, is_string = object->kind == CAKE__KEY_STRING;
    const uint64_t ends = cake__get_varint(&reader);
    cake__effect_t last = {is_string ? CAKE__EFFECT_SET : CAKE__EFFECT_EXPIRE, txn->direct->db, key,
                           .value = is_string && has_string ? cake__object_string(object) : cake__slice("", 0),
                           .expires_ms = cake__object_expiry(object)};
    cake__put_varint(result, is_string ? 0 : cake__object_members(object).count);
    cake__effect_writer_t out = {.bytes = *result};
    if (!is_string)
        write_members(txn, object, cake__max_u64(ends, 1), &reader, &out);
    if ((is_string || last.expires_ms != 0) && cake__direct_spend(txn, last.value.len / BYTES_PER_OPERATION))
        cake__effect_write(&out, &last);
    *result = out.bytes;
    cake__txn_fail(txn, reader.err);
}

/* If the copy differs, the host receives the new one from an earlier call, so its next run cannot match. */
static void apply_write(cake__runner_t *runner, const cake__remote_call_t *call, cake__buf_t *scratch)
{
    cake__txn_t *txn = &runner->context.txn;
    cake__reader_t args = cake__reader(call->args.data, call->args.len);
    const uint64_t hash = cake__get_u64(&args);
    write_copy(txn, call->key, cake__get_string(&args, SIZE_MAX), scratch);
    const bool fits = scratch->err == 0 && cake__hash_bytes(scratch->data, scratch->len) == hash;
    scratch->len = 0;
    if (!fits)
        return;
    const cake_slice_t effects = cake__get_string(&args, SIZE_MAX);
    cake__reader_t reader = cake__reader(effects.data, effects.len);
    for (cake__effect_t effect = {.db = 0}; txn->err == 0 && cake__effect_read(&reader, &effect);) {
        cake__txn_fail(txn, cake__fits_call(&effect, call->db, call->key) ? 0 : CAKE_EPARSE);
        cake__direct_apply(txn, &effect);
    }
    while (cake__reader_left(&args) > 0 && txn->err == 0) {
        const char class = (char)cake__get_u8(&args);
        const cake_slice_t event = cake__get_string(&args, SIZE_MAX);
        if (event.len > 0 && ((const char *)event.data)[event.len - 1] == '\0')
            cake__runner_notify(runner, class, event.data, call->key);
        cake__txn_fail(txn, args.err);
    }
    cake__txn_fail(txn, reader.err);
    (void)cake__direct_find(txn, call->key); /* A new key counts as used. */
}

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

/* Returns whether the command may write or publish. The user needs no right to a step, but only to its command. If one
 * shard rejects a flush, the whole unit fails, because the other shards would otherwise commit their flushes. */
static bool run_command(cake__runner_t *runner, const cake__remote_call_t *remote, cake__buf_t *reply)
{
    cake__session_t *session = &runner->session;
    cake__resp_request_t *request = &session->request;
    cake__reader_t reader = cake__reader(remote->args.data, remote->args.len);
    const unsigned protocol = cake__get_u8(&reader);
    const bool is_step = remote->kind == CAKE__REMOTE_STEP;
    size_t used;
    const int err = cake__resp_read(request, &cake__resp_widest_limits, cake__get_rest(&reader), &used);
    if (err != 0 || request->argc == 0) {
        cake__resp_free(request);
        *request = (cake__resp_request_t){.alloc = runner->context.alloc};
        cake__txn_fail(&runner->context.txn, err == CAKE_ENOMEM ? err : CAKE_EPARSE);
        return false;
    }
    cake__resp_call_t call = cake__call_of(session, request->argv, request->argc);
    call.reply = (cake__reply_t){reply, protocol == 3 ? 3 : 2};
    if (call.command == NULL || (cake__call_flags(&call) & (CMD_ON_LOOP | CMD_INDIRECT | CMD_BLOCKING)) != 0 ||
        (is_step && !cake__arity_fits(call.command, call.argc)))
        cake__txn_refuse(call.txn, "the leader of a shard does not know a command; nothing was written");
    else if (is_step || cake__command_admit(&call))
        call.command->run(&call);
    else if (call.command->spread == SPREAD_FLUSH)
        cake__txn_refuse(call.txn, "a shard has rejected the flush, for example because a database is changing its "
                                   "mode or is being restored; nothing was written. Try again");
    cake__listing_drop(&session->caller.listing);
    cake__txn_release(call.txn);
    return call.command != NULL && cake__may_write(call.command);
}

static void run_on_database(cake__runner_t *runner, const cake__remote_call_t *call, cake__buf_t *result)
{
    cake__buf_t reply = {.alloc = result->alloc, .max = result->max};
    (void)run_command(runner, call, &reply);
    cake__listings_add(result, runner->direct.dataset->dbs[runner->direct.db]->objects.seed, cake__buf_slice(&reply));
    result->err = result->err != 0 ? result->err : reply.err;
    cake__buf_free(&reply);
}

/* A whole command checks the fences when it is admitted, and this function checks them for the other calls. The host's
 * own check is not enough, because a shard receives a new fence only with the next catalog. */
static bool is_fenced(const cake__runner_t *runner, const cake__remote_call_t *call)
{
    if (call->kind == CAKE__REMOTE_SWAP)
        return (runner->fences[call->db] | runner->fences[cake__swapped_db(call)]) != 0;
    return (call->kind == CAKE__REMOTE_WRITE || call->kind == CAKE__REMOTE_STEP || call->kind == CAKE__REMOTE_COPY) &&
           !cake__fence_is_open(runner, call->db);
}

/* Returns whether the host counts the call as a write, and thus never accepts its result from a probe. */
static bool run_call(cake__runner_t *runner, const cake__remote_call_t *call, cake__buf_t *result)
{
    cake__txn_t *txn = &runner->context.txn;
    cake__reader_t args = cake__reader(call->args.data, call->args.len);
    cake__key_read_t watch;
    runner->direct.db = runner->session.state.db = call->db;
    cake__direct_begin_command(&runner->direct);
    const bool is_validation = runner->shard_state.invocation.envelope.verb == CAKE__VERB_VALIDATE;
    /* The check of a watch has to see an expired key before a lookup deletes that key. */
    if (!cake__is_for_all_shards(call) && (call->kind != CAKE__REMOTE_WATCH || is_validation))
        (void)cake__direct_peek(txn, call->key);
    if (!runner->context.dbs[call->db].exists ||
        (call->kind == CAKE__REMOTE_SWAP && !runner->context.dbs[cake__swapped_db(call)].exists))
        cake__txn_refuse(txn, "a database is not consistent on the leader of a shard; nothing was written");
    else if (is_fenced(runner, call))
        cake__txn_refuse(txn, "a database is changing its mode, or is being restored; nothing was written");
    else if (call->kind == CAKE__REMOTE_COMMAND || call->kind == CAKE__REMOTE_STEP)
        return run_command(runner, call, result);
    else if (call->kind == CAKE__REMOTE_DATABASE)
        run_on_database(runner, call, result);
    else if (call->kind == CAKE__REMOTE_SWAP)
        cake__swap_apply(runner, call->db, cake__swapped_db(call));
    else if (call->kind == CAKE__REMOTE_WRITE)
        apply_write(runner, call, result);
    else if (is_validation)
        return false;
    else if (call->kind == CAKE__REMOTE_COPY)
        write_copy(txn, call->key, call->args, result);
    else if (cake__key_read_decode(&args, &watch))
        cake__put_u8(result, watch_results[cake__watch_check(runner, &watch)]);
    else
        cake__txn_fail(txn, CAKE_EPARSE);
    return cake__is_for_all_shards(call) || call->kind == CAKE__REMOTE_WRITE;
}

/* ---- Guesses ----------------------------------------------------------------------------------------------------- */

/* The host may never make a guessed call, so the owner refuses an expensive one. The guesses share a credit of the work
 * of the certain calls, so that a script with many large calls doubles its progress in each round. */
static bool run_guess(cake__runner_t *runner, const cake__remote_call_t *call, cake__buf_t *result, size_t *credit)
{
    cake__txn_t *txn = &runner->context.txn;
    const size_t budget = runner->direct.budget, most_bytes = result->max;
    const size_t own = GUESS_OPERATIONS + call->bytes.len / ARGUMENT_BYTES, allowed = own + *credit;
    const size_t given = runner->direct.budget = (size_t)cake__min_u64(budget, allowed);
    result->max = (size_t)cake__min_u64(most_bytes, (uint64_t)allowed * RESULT_BYTES);
    const bool writes = run_call(runner, call, result);
    const size_t operations = given - runner->direct.budget, used = operations + result->len / RESULT_BYTES;
    *credit -= cake__min_u64(*credit, used - cake__min_u64(used, own));
    runner->direct.budget = budget - operations;
    if ((txn->err == CAKE__PAUSED ? given < budget : txn->err == 0 && used > allowed) ||
        (result->err == CAKE_ETOOBIG && result->max < most_bytes)) {
        txn->err = result->err = 0;
        (void)cake__refuse(runner, CAKE__REFUSED_FULL);
    }
    result->max = most_bytes;
    return writes;
}

/* Returns whether a call counts as a write. A refusal for a moved bucket needs the data of the verdict for the maps. */
static bool run_calls(cake__runner_t *runner, cake_slice_t calls)
{
    cake__txn_t *txn = &runner->context.txn;
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    cake__buf_t *out = &runner->session.out, result = {.alloc = out->alloc, .max = out->max};
    cake__reader_t reader = cake__reader(calls.data, calls.len);
    const cake_slice_t data = invocation->envelope.data;
    const uint64_t certain_count = data.len == sizeof(uint32_t) ? cake__load_le(data.data, data.len) : UINT64_MAX;
    size_t credit = 0;
    bool has_writes = false;
    cake__remote_call_t call;
    for (uint32_t count = 0; txn->err == 0 && out->err == 0 && cake__remote_call_read(&reader, &call); count++) {
        const size_t budget = runner->direct.budget;
        has_writes |=
            count < certain_count ? run_call(runner, &call, &result) : run_guess(runner, &call, &result, &credit);
        credit += count < certain_count ? budget - runner->direct.budget + result.len / RESULT_BYTES : 0;
        cake__put_string(out, cake__buf_slice(&result));
        out->err = out->err != 0 ? out->err : result.err;
        cake__buf_clear(&result);
        if ((txn->err != 0 || out->err != 0) && invocation->verdict.refusal != CAKE__REFUSED_MOVED)
            cake__put_u32(&invocation->data, count);
    }
    cake__txn_fail(txn, reader.err);
    cake__buf_free(&result);
    return has_writes;
}

/* Runs the calls of a dialog until the order to prepare. */
static void serve_host(cake__runner_t *runner)
{
    cake__txn_t *txn = &runner->context.txn;
    const cake__dialog_t *dialog = &runner->shard_state.dialog;
    cake__buf_t *out = &runner->session.out, result = {.alloc = out->alloc, .max = out->max};
    while (txn->err == 0 && out->err == 0 && dialog->answer_kind != CAKE__PIECE_FINAL) {
        cake__reader_t reader = cake__reader(dialog->answer.data, dialog->answer.len);
        cake__remote_call_t call;
        if (cake__remote_call_read(&reader, &call))
            (void)run_call(runner, &call, &result);
        else
            cake__txn_fail(txn, CAKE_EPARSE);
        out->err = result.err;
        if (txn->err == 0 && out->err == 0)
            (void)cake__dialog_send(runner, CAKE__PIECE_COMPLETE, cake__buf_slice(&result));
        cake__buf_reuse(&result);
    }
    cake__buf_free(&result);
}

/* A script that has begun to write on the host must not fail halfway, so a full shard rejects all calls or none. */
void cake__remote_calls_run(cake__runner_t *runner, cake_slice_t calls)
{
    cake__txn_t *txn = &runner->context.txn;
    cake__buf_t *out = &runner->session.out;
    const bool is_full = runner->direct.is_full;
    const uint64_t bytes = cake__dataset_bytes(runner->direct.dataset);
    runner->direct.is_full = false;
    cake__put_u8(out, '+');
    if (cake__is_exclusive(&runner->shard_state))
        serve_host(runner);
    const bool has_writes = run_calls(runner, calls);
    const bool has_grown = txn->err == 0 && out->err == 0 && cake__dataset_bytes(runner->direct.dataset) > bytes;
    if (has_grown && runner->direct.full_disk != NULL) {
        cake__direct_reject_growth(txn, runner->direct.full_disk);
    } else if (has_grown && is_full) {
        cake__buf_clear(out);
        cake__reply_error(&(cake__reply_t){out, 2}, CAKE__OVER_MAXMEMORY);
    }
    /* A probe that only reads keeps its deletions of expired keys, because its results may reach the client. */
    if (has_writes && runner->shard_state.invocation.envelope.verb != CAKE__VERB_PREPARE)
        cake__runner_undo_unit(runner);
}
