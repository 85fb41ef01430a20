/* split.c checks the slots of commands, and turns the commands into the pieces of a scatter (routing.h). */
#include "resp/commands/slots.h"
#include "resp/modes/merging/merging.h"
#include "resp/scripts/script.h"
#include "resp/session/multi.h"
#include "resp/session/tracking.h"

#define PIECES_MAX 1024u      /* A scatter with this many pieces takes no further command. */
#define BYTES_MAX  (1u << 20) /* A scatter includes this many bytes of the pipeline after its first command. */

/* ---- Slots ------------------------------------------------------------------------------------------------------- */

/* This struct collects the slot of keys that have to stay together. */
typedef struct {
    cake__sharded_t *keyspace;
    unsigned slot;
} scope_t;

static cake__sharded_t *selected_keyspace(const cake__resp_call_t *call)
{
    return cake__sharded_db(cake__session_of(call)->context, cake__session_of(call)->state.db);
}

static bool add_key(cake__resp_call_t *call, scope_t *scope, cake_slice_t key)
{
    const unsigned slot = cake__slot_of(key);
    if (scope->slot == CAKE__NO_SLOT || scope->slot == slot) {
        scope->slot = slot;
        return true;
    }
    cake__reply_error(&call->reply,
                      "CROSSSLOT Keys in request don't hash to the same slot: they are in slot %u (shard %u) and slot "
                      "%u (shard %u) of keyspace %s; give them the same hash tag, as in {tag}:name",
                      scope->slot, cake__shard_of_slot(scope->keyspace, scope->slot)->index, slot,
                      cake__shard_of_slot(scope->keyspace, slot)->index, scope->keyspace->definition.name);
    return false;
}

/* Returns the part of a pattern before its asterisk if that part has a hash tag, and otherwise an empty slice. */
static cake_slice_t tagged_prefix(cake_slice_t pattern, const char *asterisk)
{
    const char *start = pattern.data, *open = memchr(start, '{', (size_t)(asterisk - start));
    const char *close = open == NULL ? NULL : memchr(open, '}', (size_t)(asterisk - open));
    return cake__slice(start, close == NULL || close == open + 1 ? 0 : (size_t)(asterisk - start));
}

/* SORT reads the keys that the patterns of BY and GET produce. */
static bool add_patterns(cake__resp_call_t *call, scope_t *scope)
{
    for (size_t i = 2; i + 1 < call->argc; i++) {
        const bool is_pattern = cake__arg_is(call->argv[i], "by") || cake__arg_is(call->argv[i], "get");
        if (!is_pattern && !cake__arg_is(call->argv[i], "store"))
            continue;
        const cake_slice_t pattern = call->argv[++i];
        const char *asterisk = is_pattern && pattern.len > 0 ? memchr(pattern.data, '*', pattern.len) : NULL;
        if (asterisk == NULL)
            continue;
        const cake_slice_t prefix = tagged_prefix(pattern, asterisk);
        if (prefix.len == 0)
            return cake__reject(call, "CROSSSLOT in a sharded database, the patterns of BY and GET need the hash tag "
                                      "of the sorted key before their asterisk, as in {tag}:weight:*");
        if (!add_key(call, scope, prefix))
            return false;
    }
    return true;
}

static bool add_keys(cake__resp_call_t *call, scope_t *scope)
{
    for (size_t at = 0; (at = cake__next_key(call, at)) != 0;) {
        if (!add_key(call, scope, call->argv[at]))
            return false;
    }
    return !cake__has_flag(call, CMD_ANY_KEY) || add_patterns(call, scope);
}

static bool reject_nested(cake__resp_call_t *call, const char *code, const char *reason)
{
    cake__reply_error(&call->reply, "%s '%s' %s, so it cannot run in a transaction or script of a sharded database",
                      code, call->command->name, reason);
    return false;
}

bool cake__fits_slot(cake__resp_call_t *call)
{
    const cake__session_t *session = cake__session_of(call);
    scope_t scope = {selected_keyspace(call), cake__is_proxy(session) ? session->merging->proxy.slot : CAKE__NO_SLOT};
    if (!cake__needs_data(call->command) || cake__is_on_register(call))
        return true;
    if (cake__has_flag(call, CMD_FLUSH) && call->reply.out == &session->out)
        return true;
    if (call->command->spread >= SPREAD_FLUSH)
        return reject_nested(call, "CROSSSLOT", "covers all slots");
    if (scope.slot == CAKE__NO_SLOT && cake__next_key(call, 0) != 0)
        return cake__reject(call, "CROSSSLOT a script in a sharded database must pass one of its keys in KEYS");
    return add_keys(call, &scope);
}

/* ---- Pieces ------------------------------------------------------------------------------------------------------ */

static void put_arguments(cake__buf_t *out, const cake_slice_t *argv, size_t argc)
{
    for (size_t i = 0; i < argc; i++)
        cake__reply_bulk(&(cake__reply_t){out, 2}, argv[i]);
}

/* Starts a piece with this many arguments. Returns the buffer for them, or NULL if the scatter has failed. */
static cake__buf_t *begin_piece(cake__scatter_t *scatter, const cake__resp_call_t *call, cake__store_shard_t *shard,
                                size_t argc)
{
    cake__scatter_part_t *part = cake__scatter_part(scatter, shard);
    if (!cake__scatter_add_piece(scatter, part))
        return NULL;
    if (cake__has_flag(call, CMD_WATCH))
        part->task = CAKE__TASK_WATCH;
    else if (!cake__has_no_effects(call->command))
        part->task = CAKE__TASK_WRITE;
    part->has_nested |= cake__has_flag(call, CMD_INDIRECT);
    cake__reply_array(&(cake__reply_t){&part->commands, 2}, argc);
    return &part->commands;
}

static void add_whole(cake__scatter_t *scatter, const cake__resp_call_t *call, cake__store_shard_t *shard)
{
    cake__buf_t *out = begin_piece(scatter, call, shard, call->argc);
    if (out != NULL)
        put_arguments(out, call->argv, call->argc);
}

static bool add_each_key(cake__scatter_t *scatter, cake__resp_call_t *call)
{
    const size_t step = (size_t)call->command->keys[0].step;
    if ((call->argc - 1) % step != 0)
        return cake__wrong_arity(call);
    for (size_t at = 1; at < call->argc && scatter->err == 0; at += step) {
        cake__store_shard_t *shard = cake__shard_of_slot(selected_keyspace(call), cake__slot_of(call->argv[at]));
        cake__buf_t *out = begin_piece(scatter, call, shard, 1 + step);
        if (out != NULL) {
            put_arguments(out, call->argv, 1);
            put_arguments(out, call->argv + at, step);
        }
    }
    return true;
}

/* The voter treats an unknown cursor as the start of its shard, so a scan survives a move. A cursor from another
 * database restarts the whole scan. */
static bool add_scan(cake__scatter_t *scatter, cake__resp_call_t *call)
{
    cake__sharded_t *keyspace = selected_keyspace(call);
    uint64_t cursor;
    if (!cake__arg_cursor(call, call->argv[1], &cursor))
        return false;
    if (cursor >> CAKE__SHARD_CURSOR_BITS >= keyspace->definition.shard_count)
        cursor = 0;
    cake__buf_t *out = begin_piece(scatter, call, &keyspace->shards[cursor >> CAKE__SHARD_CURSOR_BITS], call->argc);
    if (out != NULL) {
        put_arguments(out, call->argv, 1);
        cake__reply_digits(&(cake__reply_t){out, 2}, cursor % (UINT64_C(1) << CAKE__SHARD_CURSOR_BITS));
        put_arguments(out, call->argv + 2, call->argc - 2);
    }
    return true;
}

/* Each node has its own scripts, so the voter always gets the text. Appends the command to `out`. */
static bool put_script(cake__resp_call_t *call, cake__buf_t *out)
{
    cake__buf_t text = {.alloc = out->alloc};
    const bool is_found = cake__script_find_text(call, &text);
    if (is_found) {
        const cake__reply_t encoder = {out, 2};
        cake__reply_array(&encoder, call->argc);
        cake__reply_text(&encoder, cake__may_write(call->command) ? "eval" : "eval_ro");
        cake__reply_buffer(&encoder, &text);
        put_arguments(out, call->argv + 2, call->argc - 2);
    }
    cake__buf_free(&text);
    return is_found;
}

static bool add_script(cake__scatter_t *scatter, cake__resp_call_t *call, cake__store_shard_t *shard)
{
    cake__buf_t command = {.alloc = scatter->context->alloc};
    const bool is_found = put_script(call, &command);
    cake__scatter_part_t *part = is_found ? cake__scatter_part(scatter, shard) : NULL;
    if (is_found && cake__scatter_add_piece(scatter, part)) {
        part->task = CAKE__TASK_WRITE;
        part->has_nested = true;
        cake__put_bytes(&part->commands, command.data, command.len);
        scatter->err = command.err != 0 ? command.err : scatter->err;
    }
    cake__buf_free(&command);
    return is_found;
}

/* The keys are tracked before they are read, so that no change is missed. A script counts as reading its KEYS. */
static void track(cake__scatter_t *scatter, const cake__resp_call_t *call)
{
    cake__session_t *session = scatter->session;
    if (!cake__will_cache(session) || !(cake__only_reads(call->command) || cake__runs_scripts(call->command)))
        return;
    for (size_t at = 0; (at = cake__next_key(call, at)) != 0;) {
        cake__put_string(&scatter->cached, call->argv[at]);
        if (!session->tracking.is_broadcast && cake__interest_add(session, CAKE__CACHED, call->argv[at], 0) == NULL)
            scatter->err = CAKE_ENOMEM;
    }
}

static bool add_watched_keys(cake__resp_call_t *call, scope_t *scope)
{
    const cake__session_t *session = cake__session_of(call);
    const cake__list_t *all = &session->interests.lists[CAKE__WATCHED];
    for (cake__list_t *link = all->next; link != all; link = link->next) {
        const cake__interest_t *watched = cake__interest_of_session(link);
        if (cake__sharded_db(session->context, (unsigned)watched->db) != scope->keyspace || watched->is_strong)
            return cake__reject(call, "CROSSSLOT a transaction in a sharded database cannot use or watch the keys of "
                                      "another database");
        if (!add_key(call, scope, watched->topic->name))
            return false;
    }
    return true;
}

static bool add_pieces(cake__scatter_t *scatter, cake__resp_call_t *call)
{
    const cake__spread_t spread = call->command->spread;
    scope_t scope = {selected_keyspace(call), CAKE__NO_SLOT};
    if (spread == SPREAD_SCAN)
        return add_scan(scatter, call);
    if (spread >= SPREAD_COUNT) {
        for (unsigned i = 0; i < scope.keyspace->definition.shard_count; i++)
            add_whole(scatter, call, &scope.keyspace->shards[i]);
        return true;
    }
    if (spread >= SPREAD_VALUES && spread <= SPREAD_OK && !cake__has_flag(call, CMD_WATCH) &&
        cake__command_slot(call->command, call->argv, call->argc) == CAKE__MANY_SLOTS)
        return add_each_key(scatter, call);
    if ((cake__has_flag(call, CMD_WATCH) && !add_watched_keys(call, &scope)) || !add_keys(call, &scope))
        return false;
    cake__store_shard_t *shard = cake__shard_of_slot(scope.keyspace, scope.slot);
    if (cake__is_eval(call->command))
        return add_script(scatter, call, shard);
    add_whole(scatter, call, shard);
    return true;
}

static bool add_command(cake__scatter_t *scatter, cake__resp_call_t *call)
{
    if (!add_pieces(scatter, call))
        return false;
    track(scatter, call);
    if (scatter->err == 0)
        scatter->pieces[scatter->count - 1].is_last = true;
    return true;
}

/* ---- Pipelines --------------------------------------------------------------------------------------------------- */

static bool needs_own_scatter(const cake__resp_call_t *call)
{
    return cake__has_flag(call, CMD_BLOCKING | CMD_WATCH);
}

/* A command that would fail here ends the scatter, and gets its error when it passes through the dispatcher. */
static bool add_following(cake__scatter_t *scatter, const cake__resp_request_t *request, cake__buf_t *errors)
{
    cake__resp_call_t call = cake__call_of(scatter->session, request->argv, request->argc);
    call.reply.out = errors;
    return call.command != NULL && !needs_own_scatter(&call) && cake__command_check(&call) && cake__is_routed(&call) &&
           add_command(scatter, &call);
}

bool cake__split_pipeline(cake__scatter_t *scatter, cake__resp_call_t *call)
{
    const cake__session_t *session = scatter->session;
    if (!add_command(scatter, call))
        return false;
    if (needs_own_scatter(call) || session->state.has_caching_flag || session->context->phase.pause != CAKE__PAUSE_NONE)
        return true;
    cake__resp_request_t request = {.alloc = session->context->alloc};
    cake__buf_t errors = {.alloc = request.alloc};
    const cake__resp_limits_t limits = {CAKE__RESP_ARGS_MAX, CAKE_REDIS_STRING_MAX, CAKE__COMMAND_MAX, false};
    size_t at = session->state.offset + session->command_len, used = 0;
    const size_t end = (size_t)cake__min_u64(session->in.len, at + BYTES_MAX);
    while (at < end && scatter->count < PIECES_MAX && scatter->err == 0 &&
           cake__resp_read(&request, &limits, cake__slice(session->in.data + at, end - at), &used) == 0 &&
           add_following(scatter, &request, &errors))
        at += used;
    cake__resp_free(&request);
    cake__buf_free(&errors);
    return true;
}

/* ---- Transactions ------------------------------------------------------------------------------------------------ */

static bool add_queued(cake__scatter_t *scatter, cake__resp_call_t *call, scope_t *scope, cake__buf_t *out)
{
    const cake__command_t *command = call->command;
    if (cake__has_flag(call, CMD_ON_LOOP) || command->role == ROLE_SELECT || command->role == ROLE_PUBSUB)
        return reject_nested(call, "ERR", "needs the client's node");
    if (cake__needs_data(command) && cake__next_key(call, 0) == 0)
        return reject_nested(call, "CROSSSLOT", command->spread >= SPREAD_FLUSH ? "covers all slots" : "has no key");
    if (!add_keys(call, scope))
        return false;
    track(scatter, call);
    if (cake__is_eval(command))
        return put_script(call, out);
    cake__reply_array(&(cake__reply_t){out, 2}, call->argc);
    put_arguments(out, call->argv, call->argc);
    return true;
}

static bool put_transaction(cake__scatter_t *scatter, scope_t *scope, cake__buf_t *out)
{
    cake__session_t *session = scatter->session;
    cake__resp_request_t request = {.alloc = out->alloc};
    bool fits = true;
    cake__put_text(out, "*1\r\n$5\r\nMULTI\r\n");
    for (size_t i = 0, at = session->state.multi.from; fits && scatter->err == 0 && i < session->state.multi.count;
         i++) {
        if (cake__multi_read(session, &request, &at)) {
            cake__resp_call_t call = cake__call_of(session, request.argv, request.argc);
            fits = add_queued(scatter, &call, scope, out);
        } else {
            scatter->err = CAKE_ENOMEM;
        }
    }
    cake__put_text(out, "*1\r\n$4\r\nEXEC\r\n");
    cake__resp_free(&request);
    return fits;
}

/* Returns the database of the transaction's keys, or else that of its watches. */
static unsigned db_of_transaction(const cake__session_t *session)
{
    const cake__list_t *watched = &session->interests.lists[CAKE__WATCHED];
    return session->state.multi.db != CAKE__NO_DB ? session->state.multi.db
                                                  : (unsigned)cake__interest_of_session(watched->next)->db;
}

bool cake__split_transaction(cake__scatter_t *scatter, cake__resp_call_t *exec)
{
    cake__session_t *session = scatter->session;
    const unsigned db = db_of_transaction(session);
    scope_t scope = {cake__sharded_db(session->context, db), CAKE__NO_SLOT};
    cake__buf_t commands = {.alloc = session->context->alloc};
    if (scope.keyspace == NULL)
        return cake__reject(exec, "CROSSSLOT a transaction that watches keys of a sharded database cannot use or watch "
                                  "the keys of another database");
    const bool fits = add_watched_keys(exec, &scope) && put_transaction(scatter, &scope, &commands);
    if (fits && session->is_watch_broken)
        cake__reply_null_array(&exec->reply);
    const bool runs = fits && !session->is_watch_broken;
    cake__scatter_part_t *part =
        runs && scatter->err == 0 ? cake__scatter_part(scatter, cake__shard_of_slot(scope.keyspace, scope.slot)) : NULL;
    if (part == NULL || !cake__scatter_add_piece(scatter, part)) {
        cake__buf_free(&commands);
        return runs;
    }
    scatter->pieces[0].is_last = true;
    part->commands = commands;
    part->task = CAKE__TASK_WRITE;
    part->has_nested = true;
    scatter->batch.level = session->context->dbs[db].level;
    scatter->batch.slot = scope.slot;
    scatter->batch.skips = (unsigned)session->state.multi.count + 1;
    scatter->batch.copy_id = session->merging->routing.copy_id;
    CAKE_LIST_FOR_EACH(link, &session->interests.lists[CAKE__WATCHED])
    {
        const cake__interest_t *watched = cake__interest_of_session(link);
        cake__shard_watch_encode(&(cake__shard_watch_t){watched->version, watched->expires_ms, watched->topic->name},
                                 &scatter->watches);
    }
    return true;
}
