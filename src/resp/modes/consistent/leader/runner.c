#include "resp/modes/consistent/leader/runner.h"

#include "group/wire.h"
#include "resp/modes/consistent/formats/request.h"
#include "resp/session/rights.h"
#include "resp/commands/listing.h"
#include "resp/commands/slots.h"
#include "resp/session/events.h"
#include "resp/session/multi.h"
#include "store/frontend.h"

#define LOOP_BUDGET    30000u     /* So many operations on the dataset take a few milliseconds. */
#define LOOP_BYTES     (4u << 20) /* A longer item runs on a worker. */
#define KEYS_PER_UNIT  1000u
#define OVERDUE_UNITS  8u    /* A command itself deletes at most so many units of expired fields from a hash. */
#define SLOW_SHARE     16u   /* Followers use a worker if short effects like TRIM cost 1/16 of the budget. */
#define KEPT_ARGS_MAX  4096u /* The runner frees a larger array of arguments after its item. */
#define REPLY_MAX      (128u << 20)
#define LOOP_REPLY_MAX (20u << 20)  /* A command with a longer reply runs again on a worker. */
#define LARGE_UNIT_MAX (768u << 20) /* This limits the effects and the reply of one unit together. */
#define TRACES_MAX     (16u << 20)  /* Further nested commands of an item are not reported. */
/* An item that has written ends after this many bytes of replies, because the rest of its pipeline costs a sync. */
#define MIXED_REPLIES_MAX (2 * CAKE__UNREAD_MAX)
#define LOCKS_BYTES       (256u << 10)
#define SHARDED_PROBLEM                                                                                                \
    "the database is sharded, so the command has not run; upgrade this node to version 0.4.0 or later"
#define SMALL_GROWTH  (64u << 10)
#define READS_SHARE   32u /* An item logs the replies of reads up to this fraction of an entry, which is 256 KiB. */
#define ENTRY_BATCHES 8u  /* Effects of this many batches fill a log entry. */

_Static_assert(ENTRY_BATCHES *CAKE__GROUP_BATCH_BYTES + CAKE__EFFECTS_MAX + MIXED_REPLIES_MAX + REPLY_MAX + TRACES_MAX <
                   CAKE__GROUP_COMMON_OUTCOME_MAX - CAKE__GROUP_BATCH_BYTES,
               "the last unit of a request must fit into its log entry");
_Static_assert(ENTRY_BATCHES *CAKE__GROUP_BATCH_BYTES + LARGE_UNIT_MAX + MIXED_REPLIES_MAX + TRACES_MAX <
                   CAKE__GROUP_OUTCOME_MAX - CAKE__GROUP_BATCH_BYTES,
               "a unit with a large string must fit into its log entry");

/* ---- Units ------------------------------------------------------------------------------------------------------- */

void cake__runner_begin_unit(cake__runner_t *runner)
{
    cake__txn_t *txn = &runner->context.txn;
    CAKE_ASSERT(!runner->shard_state.invocation.is_open); /* No unit begins inside the unit of a client. */
    runner->direct.command_start = runner->direct.effects.bytes.len;
    if (runner->is_on_replica) /* The first change then fails before it reaches the dataset. */
        runner->direct.effects.bytes.err = CAKE__PAUSED;
    runner->direct.effects.key_at = 0; /* Moves and prepared transactions read the effects of one unit. */
    runner->direct.budget = runner->given_budget = runner->is_on_worker ? SIZE_MAX : runner->loop_budget;
    runner->direct.db = runner->session.state.db;
    runner->earlier_writes = runner->direct.changes - runner->direct.expiries;
    runner->direct.full_disk = runner->direct.command_start >= runner->room_bytes ? runner->full_disk : NULL;
    runner->earlier_bytes = runner->full_disk == NULL ? 0 : cake__dataset_bytes(runner->direct.dataset);
    runner->author = 0;
    txn->err = 0;
    txn->problem = NULL;
}

void cake__runner_begin_maintenance(cake__runner_t *runner)
{
    cake__runner_begin_unit(runner);
    runner->direct.budget = runner->given_budget = SIZE_MAX;
}

void cake__runner_undo_unit(cake__runner_t *runner)
{
    cake__dataset_roll_back(runner->direct.dataset);
    cake__effect_writer_truncate(&runner->direct.effects, runner->direct.command_start);
    cake__buf_reuse(&runner->context.messages);
}

void cake__runner_note_commit(cake__runner_t *runner)
{
    const cake__direct_t *direct = &runner->direct;
    const cake__buf_t *effects = &direct->effects.bytes;
    if ((runner->shard_state.outflow.move.id | runner->shard_state.inflow.id) != 0 &&
        effects->len > direct->command_start)
        cake__moves_note(runner,
                         cake__slice(effects->data + direct->command_start, effects->len - direct->command_start));
}

/* A command that may add data never starts on a full disk. Other commands, such as EXPIRE or a script that is cached,
 * may add a little, because clients need them to delete data. */
void cake__runner_check_room(cake__runner_t *runner)
{
    const cake__direct_t *direct = &runner->direct;
    if (runner->full_disk == NULL)
        return;
    const uint64_t bytes = cake__dataset_bytes(direct->dataset);
    const uint64_t growth = bytes - cake__min_u64(bytes, runner->earlier_bytes);
    if (growth > SMALL_GROWTH && cake__max_u64(growth, direct->effects.bytes.len) > runner->room_bytes)
        cake__direct_reject_growth(&runner->context.txn, runner->full_disk);
}

int cake__runner_end_unit(cake__runner_t *runner)
{
    cake__direct_t *direct = &runner->direct;
    cake__txn_t *txn = &runner->context.txn;
    cake__buf_t *messages = &runner->context.messages;
    const uint64_t version = cake__max_u64(direct->dataset->version + 1, runner->first_version);
    runner->work += runner->given_budget - direct->budget;
    direct->budget = SIZE_MAX;
    if (messages->len > 0)
        cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_MESSAGE, .value = cake__buf_slice(messages)});
    if (direct->effects.bytes.len > direct->command_start && runner->author != 0)
        cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_AUTHOR, .version = runner->author});
    if (direct->effects.bytes.len > direct->command_start)
        cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_COMMIT, .version = version});
    cake__buf_reuse(messages);
    if (txn->err != 0)
        cake__runner_undo_unit(runner);
    else
        cake__runner_note_commit(runner);
    return txn->err;
}

void cake__runner_notify(cake__runner_t *runner, char class, const char *event, cake_slice_t key)
{
    cake__resp_call_t call = cake__call_of(&runner->session, NULL, 0);
    cake__notify(&call, class, event, key);
}

static void on_expired(cake__direct_t *direct, cake_slice_t key, bool are_fields, uint64_t expires_ms)
{
    cake__runner_t *runner = CAKE_CONTAINER_OF(direct, cake__runner_t, direct);
    cake__shared_time_check_expiry(runner, expires_ms);
    if (runner->context.txn.err != 0)
        return;
    runner->status.expired_keys += !are_fields;
    runner->author = 0;
    cake__expiries_note(runner, key);
    cake__runner_notify(runner, are_fields ? 'h' : 'x', are_fields ? "hexpired" : "expired", key);
    if (are_fields && cake__dataset_find(direct->dataset, direct->db, key) == NULL)
        cake__runner_notify(runner, 'g', "del", key);
}

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

static bool needs_no_memory(const cake__resp_call_t *call)
{
    return call->command == NULL || !cake__call_may_grow(call);
}

static void run_transaction(cake__runner_t *runner, const cake__item_t *item, cake__resp_call_t *call)
{
    cake__session_t *session = &runner->session;
    const cake__change_verdict_t change = cake__watches_check(runner, item->watches);
    session->is_watch_broken = change == CAKE__KEY_CHANGED;
    cake__put_bytes(&session->queued, item->body.data, item->body.len);
    cake__txn_fail(call->txn, session->queued.err);
    session->state.is_in_multi = true;
    session->state.multi = (cake__multi_t){.count = (size_t)item->count};
    if (runner->direct.is_full && !cake__multi_all(session, needs_no_memory)) {
        cake__reply_error(&call->reply, "EXECABORT Transaction discarded because of: " CAKE__OVER_MAXMEMORY);
    } else if (change == CAKE__KEY_MAY_HAVE_CHANGED) {
        cake__reply_error(&call->reply, CAKE__WATCH_TOO_OLD);
    } else {
        cake__multi_exec(call);
        if (!session->is_watch_broken)
            cake__runner_store_settings(runner, item->settings);
    }
    session->state.is_in_multi = false;
    session->is_watch_broken = false;
    cake__buf_reuse(&session->queued);
}

/* A node may report that a command without effects has not run, even if the leader has run it. */
static void run_command(cake__runner_t *runner, cake__resp_call_t *call)
{
    if (call->command == NULL || cake__has_flag(call, CMD_ON_LOOP) || call->command->role == ROLE_EXEC) {
        cake__reply_error(&call->reply, "ERR the leader of the consistent databases does not know this command");
        return;
    }
    if (cake__command_admit(call))
        cake__call_run(call);
    if (cake__runner_has_written(runner) && cake__has_no_effects(call->command))
        cake__txn_refuse(call->txn, "a read-only command has tried to write");
}

static void run_body(cake__runner_t *runner, const cake__item_t *item, bool is_transaction, cake__resp_call_t *call)
{
    if (item->type == CAKE__ITEM_CALLS)
        cake__remote_calls_run(runner, item->body);
    else if (is_transaction)
        run_transaction(runner, item, call);
    else
        run_command(runner, call);
}

/* Only a command that is or was blocked needs its ranks. Such a command is the last one of its item. */
static void record_attempt(cake__runner_t *runner, const cake__item_t *item, const cake__resp_call_t *call)
{
    cake__session_t *session = &runner->session;
    const bool has_blocked = session->blocking.is_requested;
    if (!has_blocked && (session->out.len == 0 || session->out.data[0] == '-'))
        return;
    const cake__attempt_t attempt = {.node_id = runner->node_id,
                                     .db = session->state.db,
                                     .wait = call->command->describe_wait(call),
                                     .has_blocked = has_blocked,
                                     .reply = cake__buf_slice(&session->out),
                                     .now_ns = runner->context.phase.now_ns};
    cake__rotation_record(&runner->rotation, &attempt,
                          has_blocked || item->attempt != CAKE__ATTEMPT_FIRST ? &session->gaps : NULL);
}

static void check_reply_size(cake__runner_t *runner)
{
    cake__txn_t *txn = &runner->context.txn;
    const cake__buf_t *out = &runner->session.out;
    if (out->err == CAKE_ETOOBIG && !runner->is_on_worker)
        cake__txn_fail(txn, CAKE__PAUSED);
    else if (out->err == CAKE_ETOOBIG)
        cake__txn_refuse(txn, "the reply would exceed 128 MiB: request the data in smaller parts");
    else if (out->len + runner->direct.effects.bytes.len - runner->direct.command_start > LARGE_UNIT_MAX)
        cake__txn_refuse(txn, "the written data and the reply would exceed 768 MiB together");
}

/* A refused command has no reply. */
static void reply_undone(const cake__runner_t *runner, const cake__resp_call_t *call, int err)
{
    if (runner->shard_state.invocation.has_crossed)
        cake__reply_error(
            &call->reply,
            "CROSSSLOT a script or SORT has used a key outside the slot of its declared keys, so nothing "
            "was written; declare a key, and give all keys the same hash tag, as in {tag}:name" CAKE__CROSS_SLOT_CAUSE);
    else if (runner->is_split && err == CAKE_EUNAVAILABLE)
        cake__reply_error(&call->reply, "MISCONF " CAKE__SPLIT_PROBLEM);
    else if (!cake__runner_has_refused(runner))
        cake__reply_failure(&call->reply, err, call->txn->problem);
}

/* Runs a command, or the transaction of the item if `args` is NULL. Returns false if the unit is postponed. */
static bool attempt_commands(cake__runner_t *runner, const cake__item_t *item, const cake_slice_t *args, size_t count)
{
    cake__session_t *session = &runner->session;
    cake__resp_call_t call = cake__call_of(session, args, count);
    const unsigned db = session->state.db;
    /* LOOP_BUDGET moves any other slow command to a worker, so the fast commands need not read the clock. */
    const bool may_be_slow = runner->is_on_worker || call.command == NULL || cake__runs_scripts(call.command);
    const uint64_t start_ns = may_be_slow ? cake__now_ns(runner->context.store->env) : 0;
    runner->direct.is_full = !cake__runner_evict(runner);
    if (cake__runner_is_entry_full(runner) || runner->direct.dataset->is_broken)
        return false;
    cake__guard_begin_unit(runner);
    runner->command_count++;
    runner->author = item->author;
    if (call.txn->err == 0) /* An exclusive run may have failed while it began. */
        run_body(runner, item, args == NULL, &call);
    cake__listing_drop(&session->caller.listing);
    check_reply_size(runner);
    cake__txn_fail(call.txn, session->out.err != 0 ? session->out.err : session->caller.resume.err);
    cake__runner_check_room(runner);
    if (session->conversion != 0 && call.command != NULL && cake__may_grow(call.command))
        cake__runner_limit_conversion(runner);
    if (runner->is_split && cake__runner_has_written(runner))
        cake__txn_fail(call.txn, CAKE_EUNAVAILABLE);
    const int err = runner->direct.guard == NULL
                        ? cake__runner_end_unit(runner)
                        : cake__guard_end_unit(runner, cake__guard_is_veto(runner, cake__buf_slice(&session->out)));
    runner->has_unit_written = err == 0 && runner->direct.effects.bytes.len > runner->direct.command_start &&
                               (call.command == NULL || !cake__has_no_effects(call.command));
    const bool needs_worker = err == CAKE__PAUSED || cake__needs_script_thread(session);
    if (err == 0) {
        if (call.command != NULL && call.command->describe_wait != NULL)
            record_attempt(runner, item, &call);
        if (may_be_slow)
            cake__nested_record_duration(runner, start_ns);
        (void)cake__runner_evict(runner);
        return true;
    }
    runner->values.len = runner->kept_values_len;
    cake__buf_reuse(&runner->trace);
    cake__buf_reuse(&session->out);
    cake__buf_clear(&session->gaps);
    cake__interests_end(session, CAKE__WATCHED);
    session->state.db = db;
    session->blocking.is_requested = false;
    session->slow_command = 0;
    if (needs_worker)
        return false;
    if (may_be_slow)
        cake__nested_record_duration(runner, start_ns);
    reply_undone(runner, &call, err);
    return true;
}

static bool attempt_unit(cake__runner_t *runner, const cake__item_t *item, const cake_slice_t *args, size_t count)
{
    return item->type == CAKE__ITEM_REQUEST ? cake__request_run(runner, item, &runner->session.out)
                                            : attempt_commands(runner, item, args, count);
}

/* A unit that meets a hash with many expired fields waits until small units have deleted them. */
static bool run_unit(cake__runner_t *runner, const cake__item_t *item, const cake_slice_t *args, size_t count)
{
    runner->direct.expired_fields_max = OVERDUE_UNITS * runner->keys_per_unit;
    runner->direct.is_overdue = false;
    const bool has_run = attempt_unit(runner, item, args, count);
    runner->direct.expired_fields_max = 0;
    return has_run || (runner->is_on_worker && runner->direct.is_overdue &&
                       cake__runner_expire_all(runner, runner->entry_bytes / ENTRY_BATCHES) &&
                       attempt_unit(runner, item, args, count));
}

/* Returns how many bytes the log would need for the reply. */
static size_t keep_reply(cake__runner_t *runner)
{
    const bool has_trace = runner->trace.err == 0 && runner->traces.len + runner->trace.len <= TRACES_MAX;
    cake__put_string(&runner->traces, cake__slice(runner->trace.data, has_trace ? runner->trace.len : 0));
    cake__buf_reuse(&runner->trace);
    cake__put_string(&runner->replies, cake__buf_slice(&runner->session.out));
    if (runner->session.out.err != 0)
        runner->replies.err = runner->session.out.err;
    size_t len = runner->session.out.len;
    if (runner->values.len > runner->kept_values_len && runner->replies.err == 0)
        len -= cake__reply_values_keep(runner, runner->replies.len - len);
    cake__buf_reuse(&runner->session.out);
    return len;
}

/* Prefetches the first keys of the next commands. Returns the length of those commands. */
static size_t prefetch_keys(const cake__key_table_t *table, cake_slice_t commands)
{
    cake_slice_t keys[CAKE__PREFETCHED_KEYS], args[CAKE__RESP_PEEKED];
    size_t count = 0, at = 0;
    for (size_t len = 1; count < CAKE__PREFETCHED_KEYS && len > 0; at += len) {
        len = cake__resp_peek(cake__slice((const uint8_t *)commands.data + at, commands.len - at), args);
        keys[count] = args[1];
        count += len > 0;
    }
    cake__key_table_prefetch(table, keys, count);
    return at;
}

static bool only_reads(cake__runner_t *runner, cake_slice_t name)
{
    const cake__command_t *command = cake__command_find(&runner->context.runtime.table, name);
    return command == NULL || cake__has_no_effects(command);
}

/* The request holds MULTI, which has *used bytes. The function extends *used to the end of EXEC. */
static int read_transaction(cake__resp_request_t *request, cake_slice_t left, size_t *used, cake__item_t *out)
{
    const uint8_t *bytes = left.data;
    const size_t start = *used;
    for (size_t len;; out->count++) {
        const int err =
            cake__resp_read(request, &cake__resp_widest_limits, cake__slice(bytes + *used, left.len - *used), &len);
        if (err != 0 || request->argc == 0)
            return err != 0 ? err : CAKE_EPARSE;
        out->body = cake__slice(bytes + start, *used - start);
        *used += len;
        if (cake__arg_is(request->argv[0], "exec"))
            return 0;
    }
}

static void reply_unreadable(cake__runner_t *runner, int err)
{
    const cake__reply_t reply = cake__reply_to(&runner->session);
    cake__reply_failure(&reply, err == CAKE_ENOMEM ? err : CAKE_EPARSE, NULL);
    (void)keep_reply(runner);
}

/* A command that has only expired or evicted keys may run again, so the log does not need its reply. */
static void keep_pipelined_reply(cake__runner_t *runner)
{
    const size_t len = keep_reply(runner);
    if (runner->has_unit_written)
        runner->written_len = runner->replies.len;
    else
        runner->read_len += len;
}

/* Returns false if the first command is postponed. A worker runs only one command. */
static bool run_pipeline(cake__runner_t *runner, const cake__item_t *item)
{
    cake__session_t *session = &runner->session;
    cake__resp_request_t *request = &session->request;
    const uint8_t *body = item->body.data;
    runner->written_len = runner->read_len = 0;
    for (size_t at = 0, prefetched = 0, used; at < item->body.len; at += used) {
        const cake__key_table_t *table = &runner->direct.dataset->dbs[session->state.db]->objects;
        const cake_slice_t left = cake__slice(body + at, item->body.len - at);
        if (at >= prefetched && item->count > 1 && cake__key_table_is_large(table))
            prefetched = at + prefetch_keys(table, left);
        int err = cake__resp_read(request, &cake__resp_widest_limits, left, &used);
        const bool is_multi =
            item->has_transactions && err == 0 && request->argc == 1 && cake__arg_is(request->argv[0], "multi");
        cake__item_t transaction;
        if (is_multi) {
            transaction = (cake__item_t){CAKE__ITEM_TRANSACTION, .author = item->author};
            err = read_transaction(request, left, &used, &transaction);
        }
        if (err != 0 || request->argc == 0) {
            cake__resp_free(request);
            *request = (cake__resp_request_t){.alloc = runner->context.alloc};
            if (at == 0)
                reply_unreadable(runner, err);
            break;
        }
        /* The log would need the replies of all reads that precede a write. */
        if (runner->read_len > runner->entry_bytes / READS_SHARE && !runner->is_on_replica &&
            !only_reads(runner, request->argv[0]))
            break;
        if (!(is_multi ? run_unit(runner, &transaction, NULL, 0)
                       : run_unit(runner, item, request->argv, request->argc)))
            return at > 0;
        if (session->blocking.is_requested || cake__runner_has_refused(runner))
            break;
        keep_pipelined_reply(runner);
        session->state.blocked_until_ms = 0;
        session->caller.is_overtaking = false;
        cake__buf_clear(&session->caller.resume);
        if (runner->is_on_worker || runner->work >= runner->loop_budget ||
            runner->replies.len >= (runner->written_len > 0 ? MIXED_REPLIES_MAX : CAKE__UNREAD_MAX) ||
            runner->replies.err != 0 || runner->direct.dataset->is_broken)
            break;
    }
    return true;
}

static void list_uses(cake__runner_t *runner, cake__interest_kind_t kind, bool has_effects)
{
    CAKE_LIST_FOR_EACH(link, &runner->session.interests.lists[kind])
    {
        const cake__interest_t *interest = cake__interest_of_session(link);
        const bool flag = kind == CAKE__WATCHED ? interest->existed : has_effects;
        cake__key_read_encode(&(cake__key_read_t){kind == CAKE__WATCHED,
                                                  {flag},
                                                  (unsigned)interest->db,
                                                  runner->direct.dataset->version,
                                                  interest->topic->name},
                              &runner->uses);
    }
    cake__interests_end(&runner->session, kind);
}

/* Returns false if the item is postponed. */
static bool run_for_client(cake__runner_t *runner, const cake__item_t *item)
{
    static const uint64_t waits_until_ms[] = {[CAKE__ATTEMPT_RESUMED] = UINT64_MAX, [CAKE__ATTEMPT_FINAL] = 1};
    cake__resp_context_t *context = &runner->context;
    cake__session_t *session = &runner->session;
    const cake__reply_t reply = {&session->out, session->protocol = item->protocol};
    const size_t effects_len = runner->direct.effects.bytes.len;
    bool has_run = true;
    const uint64_t limit_ms = cake__max_u64(item->script_timeout_ms, runner->script_timeout_ms);
    atomic_store_explicit(&context->script_timeout_ms, (int64_t)limit_ms, memory_order_relaxed);
    runner->script.threshold_ms = item->script_timeout_ms;
    if (item->user.len > 0) {
        session->access.user = cake__acl_read_ticket(item->user, &runner->ticket_user) ? &runner->ticket_user : NULL;
        session->user = runner->users == NULL ? NULL : cake_users_find(runner->users, item->user);
    }
    session->tracking.is_on = item->is_tracked;
    session->conversion = (item->author & CAKE__CONVERSION_BIT) != 0 ? item->author : 0;
    session->caller.is_restoring = session->conversion != 0;
    runner->is_monitored = item->is_monitored;
    session->caller.has_one_db = item->has_one_db;
    session->state.blocked_until_ms = waits_until_ms[item->attempt];
    session->caller.is_overtaking = item->attempt == CAKE__ATTEMPT_FIRST && item->resume.len > 0;
    if (item->attempt != CAKE__ATTEMPT_FIRST)
        cake__put_bytes(&session->caller.resume, item->resume.data, item->resume.len);
    if (cake__needs_auth(session))
        cake__reply_error(&reply, "NOPERM the leader of the consistent databases does not have the user '%.*s'",
                          CAKE__QUOTED(item->user));
    else if (!context->dbs[item->db].exists)
        cake__reply_error(&reply, "MISCONF database %u is not consistent on the leader; the command has not run",
                          item->db);
    else if (runner->direct.guard == NULL || cake__guard_admit_item(runner))
        has_run = item->type == CAKE__ITEM_COMMANDS ? run_pipeline(runner, item) : run_unit(runner, item, NULL, 0);
    if (!session->blocking.is_requested && (session->out.len > 0 || session->out.err != 0))
        (void)keep_reply(runner);
    session->caller.is_overtaking = false;
    if (session->request.capacity > KEPT_ARGS_MAX)
        cake__resp_free(&session->request);
    cake__usage_report_end_command(runner);
    if (session->interests.counts[CAKE__WATCHED] + session->interests.counts[CAKE__CACHED] > 0) {
        list_uses(runner, CAKE__WATCHED, false);
        list_uses(runner, CAKE__CACHED, runner->direct.effects.bytes.len > effects_len);
    }
    session->user = NULL;
    session->access.user = context->access.open_user;
    return has_run;
}

/* ---- Other items ------------------------------------------------------------------------------------------------- */

/* The item has no reply if it has failed. */
static void run_for_node(cake__runner_t *runner, const cake__item_t *item)
{
    const cake__dataset_t *dataset = runner->direct.dataset;
    cake__dataset_status_t *status = &runner->status;
    if (item->type == CAKE__ITEM_MAINTENANCE) {
        cake__sweep(runner);
        cake__size_scan_step(runner);
    }
    cake__runner_begin_maintenance(runner);
    if (item->type == CAKE__ITEM_SETTINGS)
        cake__runner_store_settings(runner, item->body);
    else if (item->type == CAKE__ITEM_SUBSCRIPTIONS)
        cake__subscriptions_store(&runner->context.txn, item->body);
    else if (item->type == CAKE__ITEM_FENCE)
        cake__fence_swap(runner, item);
    else
        cake__runner_expire(runner);
    if (cake__runner_end_unit(runner) != 0)
        return;
    cake__runner_load_settings(runner);
    (void)cake__runner_evict(runner);
    cake__runner_describe(runner, dataset, status);
    status->keyspace_hits = runner->context.statistics.keyspace_hits;
    status->keyspace_misses = runner->context.statistics.keyspace_misses;
    if (item->type == CAKE__ITEM_FENCE)
        cake__put_varint(&runner->session.out, runner->fences[item->db]);
    else
        cake__dataset_status_encode(status, &runner->session.out);
    (void)keep_reply(runner);
}

/* ---- Items ------------------------------------------------------------------------------------------------------- */

static void begin_request(cake__runner_t *runner, const cake__execution_t *execution)
{
    cake__resp_context_t *context = &runner->context;
    runner->direct.dataset = execution->state;
    runner->is_on_worker = context->phase.is_on_script_thread = execution->is_on_worker;
    /* Every request starts on the event loop thread, which alone may ask for the features. */
    if (!execution->is_on_worker)
        runner->direct.max_string_bytes =
            runner->max_string_bytes != 0 && cake__store_understands(context->store, CAKE__FEATURE_BOUNDS)
                ? runner->max_string_bytes
                : 0;
    runner->session.out.max = execution->is_on_worker
                                  ? cake__max_u64(REPLY_MAX, runner->direct.max_string_bytes + CAKE__UNREAD_MAX)
                                  : LOOP_REPLY_MAX;
    runner->is_on_replica = execution->is_on_replica;
    if (!execution->is_on_worker)
        runner->may_refer =
            !execution->is_on_replica && cake__store_understands(context->store, CAKE__FEATURE_PIPELINES);
    runner->entry_version = runner->direct.dataset->version;
    runner->referred_bytes = 0;
    runner->node_id = execution->node_id;
    runner->is_split = execution->is_split;
    runner->full_disk = execution->full_disk;
    runner->room_bytes = execution->room_bytes;
    runner->work = 0;
    runner->direct.unlogged_work = 0;
    runner->first_version = 0;
    runner->entry_bytes = ENTRY_BATCHES * execution->batch_bytes;
    context->phase.now_ns = cake__now_ns(context->store->env);
    cake__shared_time_begin(runner, execution);
    cake__runner_measure_clones(runner);
    cake__runner_load_settings(runner);
}

/* All effects of a request share the next number. A client that caches keys or blocks must still learn of the effects
 * of later items, so its result never has that number. */
static void write_result(cake__runner_t *runner, const cake__execution_t *execution, bool has_client_effects)
{
    const cake__session_t *session = &runner->session;
    const bool includes_request = has_client_effects && runner->uses.len == 0 && !session->blocking.is_requested;
    const uint64_t until_ms =
        session->blocking.is_requested ? session->state.blocked_until_ms : runner->context.txn.now_ms;
    const cake__item_result_t result = {.number = execution->number + includes_request,
                                        .db = session->state.db,
                                        .wait_ms = until_ms - runner->context.txn.now_ms,
                                        .uses = cake__buf_slice(&runner->uses),
                                        .resume = cake__buf_slice(&session->caller.resume),
                                        .gaps = cake__buf_slice(&session->gaps),
                                        .traces = cake__buf_slice(&runner->traces),
                                        .replies = cake__buf_slice(&runner->replies)};
    if (runner->shard_state.invocation.is_wrapped)
        cake__invocation_end(runner, result.number, execution->result);
    cake__item_result_encode(&result, execution->result);
    if (runner->replies.err != 0 || runner->uses.err != 0)
        execution->result->err = CAKE_ENOMEM;
}

/* The replies come last in a result, and the client sends the commands without a reply again. A result that blocks
 * describes the whole pipeline, and cannot be shortened. */
static void omit_last_reads(const cake__runner_t *runner, const cake__execution_t *execution, size_t result_len)
{
    if (runner->session.blocking.is_requested || execution->logged_len == NULL ||
        runner->shard_state.invocation.envelope.verb > CAKE__VERB_VALIDATE)
        return;
    if (runner->written_len == 0)
        *execution->logged_len = 0;
    else if (runner->written_len <= runner->replies.len)
        *execution->logged_len = result_len - (runner->replies.len - runner->written_len);
}

/* Only a node that has not learned of the shards yet, or that is too old to know them, sends such an item. */
static void refuse_bare_item(cake__runner_t *runner, const cake__item_t *item)
{
    const cake__reply_t reply = {&runner->session.out, item->protocol};
    cake__buf_clear(&runner->session.caller.resume);
    cake__put_bytes(&runner->session.caller.resume, CAKE__NEEDS_ROUTE, strlen(CAKE__NEEDS_ROUTE));
    if (item->type == CAKE__ITEM_REQUEST)
        cake__request_write_header(CAKE_EUNAVAILABLE, &(cake_consistent_result_t){.message = SHARDED_PROBLEM},
                                   reply.out);
    else
        cake__reply_error(&reply, "MISCONF " SHARDED_PROBLEM);
    (void)keep_reply(runner);
    if (runner->session.caller.resume.err != 0) /* Without the mark, the node would pass the error to its client. */
        runner->replies.err = CAKE_ENOMEM;
}

static bool run_request(cake__runner_t *runner, const cake__item_t *item)
{
    if (runner->direct.guard != NULL && !cake__guard_admit_item(runner))
        return true;
    const bool has_run = run_unit(runner, item, NULL, 0);
    if (has_run && !cake__runner_has_refused(runner))
        (void)keep_reply(runner);
    return has_run;
}

static bool run_item(cake__runner_t *runner, const cake__execution_t *execution, const cake__item_t *item)
{
    cake__session_t *session = &runner->session;
    cake__buf_t *const buffers[] = {&runner->replies,        &runner->traces, &runner->uses,  &session->out,
                                    &session->caller.resume, &session->gaps,  &runner->values};
    const locale_t locale = uselocale(runner->context.c_locale);
    const size_t effects_len = execution->effects->len, result_start = execution->result->len;
    const bool is_of_client = item->type <= CAKE__ITEM_TRANSACTION || item->type == CAKE__ITEM_CALLS;
    bool has_run = true;
    runner->written_len = item->type == CAKE__ITEM_CALLS ? 0 : SIZE_MAX;
    runner->kept_values_len = 0;
    session->state.db = item->db;
    atomic_store_explicit(&runner->context.held_dbs, *runner->node_held_dbs & ~(1u << item->db), memory_order_relaxed);
    runner->direct.keeps_idle_times = item->keeps_idle_times;
    session->blocking.is_requested = false;
    runner->direct.effects = (cake__effect_writer_t){.bytes = *execution->effects};
    if (runner->first_version == 0 && !cake__history_enter(runner, execution->history))
        has_run = false;
    else if (is_of_client)
        has_run = run_for_client(runner, item);
    else if (item->type == CAKE__ITEM_REQUEST)
        has_run = run_request(runner, item);
    else if (item->type == CAKE__ITEM_ENVELOPE)
        has_run = cake__invocation_serve(runner);
    else if (item->type == CAKE__ITEM_USAGE)
        cake__usage_report_apply(runner, item->body);
    else if (runner->direct.guard == NULL || cake__guard_follow_writes(runner))
        run_for_node(runner, item);
    if (cake__runner_has_refused(runner) && !runner->shard_state.invocation.is_wrapped && runner->replies.len == 0 &&
        (is_of_client || item->type == CAKE__ITEM_REQUEST))
        refuse_bare_item(runner, item);
    if (item->settings.len > 0)
        cake__runner_load_settings(runner);
    (void)uselocale(locale);
    /* An earlier item of the request may be the commit of a transaction that has been acknowledged already. */
    const bool follows_writes = (runner->shard_state.invocation.envelope.flags & CAKE__FOLLOWS_WRITES) != 0;
    write_result(runner, execution,
                 (is_of_client || item->type == CAKE__ITEM_ENVELOPE || follows_writes) &&
                     runner->direct.effects.bytes.len > (follows_writes ? 0 : effects_len));
    const size_t result_len = execution->result->len - result_start;
    const bool has_large_values = has_run && execution->result->err == 0 && execution->references != NULL &&
                                  cake__reply_values_report(runner, execution, result_len - runner->replies.len);
    const bool has_clones = runner->direct.dataset->cloned_bytes != runner->earlier_cloned_bytes;
    if (runner->direct.has_ranges &&
        (has_large_values || has_clones || runner->direct.unlogged_work >= runner->loop_budget / SLOW_SHARE))
        cake__effects_mark_slow(&runner->direct.effects);
    *execution->effects = runner->direct.effects.bytes;
    omit_last_reads(runner, execution, result_len);
    for (size_t i = 0; i < CAKE_COUNT_OF(buffers); i++)
        cake__buf_reuse(buffers[i]);
    return has_run;
}

/* A follower's dataset changes between its reads, but the shard state depends only on the hidden database. Returns
 * false if the state would have to load the locks of large transactions, which no budget limits. */
static bool keep_shard_state(cake__runner_t *runner)
{
    const cake__dataset_t *dataset = runner->direct.dataset;
    if (runner->meta_checksum == dataset->dbs[CAKE__DATASET_META]->checksum) {
        runner->shard_state.version = dataset->version;
        return true;
    }
    return dataset->dbs[CAKE__DATASET_META]->bytes <= LOCKS_BYTES ||
           cake__records_count(dataset, CAKE__PREPARED_RECORDS) == 0;
}

cake__execution_outcome_t cake__runner_execute(cake__runner_t *runner, const cake__execution_t *execution)
{
    cake__item_t item;
    if (execution->is_first)
        begin_request(runner, execution);
    if (execution->is_first && execution->is_on_replica && !keep_shard_state(runner))
        return CAKE__POSTPONED;
    if (execution->is_first || !runner->shard_state.is_valid)
        cake__shard_state_enter(runner, execution->term);
    runner->meta_checksum = runner->direct.dataset->dbs[CAKE__DATASET_META]->checksum;
    if (!cake__invocation_begin(runner, execution->item, &item))
        return CAKE__EXECUTED;
    if (runner->direct.guard != NULL)
        cake__recent_versions_note(&runner->shard_state.recent, runner->wall_ms, runner->direct.dataset->version);
    cake__dataset_pin(runner->direct.dataset, execution->item);
    const bool hosts = (runner->shard_state.invocation.envelope.flags & CAKE__HOSTS) != 0;
    const size_t bytes = item.body.len + (hosts ? runner->shard_state.host.transcript.len : 0);
    const bool suits_loop =
        runner->work < runner->loop_budget && bytes < LOOP_BYTES && !cake__is_exclusive(&runner->shard_state);
    const bool has_run = (execution->is_on_worker || suits_loop) && run_item(runner, execution, &item);
    cake__dataset_pin(runner->direct.dataset, cake__slice(NULL, 0));
    cake__shared_time_leave(runner);
    CAKE_ASSERT(!runner->shard_state.invocation.is_open);
    runner->shard_state.version = runner->direct.dataset->version;
    runner->shard_state.is_valid &= !runner->direct.dataset->is_broken;
    runner->meta_checksum = runner->direct.dataset->dbs[CAKE__DATASET_META]->checksum;
    if (execution->is_on_replica)
        return has_run && !cake__runner_has_refused(runner) ? CAKE__EXECUTED : CAKE__POSTPONED;
    if (!has_run && execution->is_first && !execution->is_on_worker) /* The worker may return the largest string. */
        cake__executor_expect_copies(runner->executor, runner->context.store->env, runner->direct.max_string_bytes);
    return runner->direct.dataset->is_broken ? CAKE__STATE_BROKEN : has_run ? CAKE__EXECUTED : CAKE__POSTPONED;
}

/* ---- Lifetime ---------------------------------------------------------------------------------------------------- */

void cake__runner_use_users(cake__runner_t *runner, cake_users_t *users)
{
    if (runner->users == users)
        return;
    cake_users_release(runner->users);
    runner->users = cake_users_retain(users);
}

void cake__runner_use_dbs(cake__runner_t *runner, const cake__resp_context_t *context, uint32_t dbs)
{
    for (unsigned i = 0; i < CAKE_REDIS_DBS_MAX; i++) {
        if (runner->context.dbs[i].exists)
            cake__db_free(&runner->context.dbs[i].keys);
        runner->context.dbs[i].exists = runner->context.dbs[i].capabilities.has_dataset = false;
        if ((dbs >> i & 1) == 0)
            continue;
        const cake_redis_db_t from = {.number = i, .keyspace = context->dbs[i].keys.keyspace};
        cake__resp_db_t *db = cake__resp_context_add_db(&runner->context, &from);
        db->mode = &cake__runner_mode;
        db->capabilities = CAKE__DATASET_CAPABILITIES;
        runner->context.txn.db = &db->keys;
    }
}

cake__runner_t *cake__runner_new(const cake__runner_options_t *options)
{
    const cake__resp_context_t *context = options->context;
    cake__runner_t *runner = cake__calloc(context->alloc, 1, sizeof *runner);
    if (runner == NULL)
        return NULL;
    const int err = cake__resp_context_init(&runner->context, context->store, context->command_lists);
    cake__session_init(&runner->session, &runner->context);
    runner->ops = cake__killable_script_ops();
    runner->session.caller.ops = &runner->ops.caller;
    runner->executor = options->executor;
    cake__shard_state_init(&runner->shard_state, context->alloc, options->shard_number);
    runner->max_string_bytes = context->max_string_bytes;
    runner->context.phase.is_joined = true;
    runner->context.access.on_denial = cake__nested_record_denial;
    runner->direct.on_expired = on_expired;
    runner->node_held_dbs = &context->held_dbs;
    runner->script_timeout_ms = options->script_timeout_ms;
    runner->rotation.alloc = runner->sightings.alloc = context->alloc;
    runner->loop_budget = LOOP_BUDGET;
    runner->keys_per_unit = KEYS_PER_UNIT;
    runner->replies.alloc = runner->trace.alloc = runner->traces.alloc = runner->uses.alloc = context->alloc;
    runner->values.alloc = runner->usage_report.alloc = context->alloc;
    memcpy(runner->defaults, options->defaults, sizeof runner->defaults);
    cake__runner_use_dbs(runner, context, options->dbs);
    cake__direct_attach(&runner->context.txn, &runner->direct);
    if (err == 0)
        return runner;
    cake__runner_free(runner);
    return NULL;
}

void cake__runner_free(cake__runner_t *runner)
{
    if (runner == NULL)
        return;
    const cake_alloc_t *alloc = runner->replies.alloc;
    cake__session_free(&runner->session);
    runner->context.txn.db = NULL;
    cake__resp_context_free(&runner->context);
    cake_users_release(runner->users);
    cake__shard_state_free(&runner->shard_state);
    cake__buf_free(&runner->sightings);
    cake__rotation_free(&runner->rotation);
    cake__buf_free(&runner->replies);
    cake__buf_free(&runner->trace);
    cake__buf_free(&runner->traces);
    cake__buf_free(&runner->uses);
    cake__buf_free(&runner->values);
    cake__buf_free(&runner->usage_report);
    cake__free(alloc, runner);
}
