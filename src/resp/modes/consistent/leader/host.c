#include "resp/commands/shard_listings.h"
#include "resp/modes/consistent/leader/runner.h"
#include "resp/protocol/reply_reader.h"
#include "store/frontend.h"

/* The part of a run in the sandbox may cost as much as the part before it, plus these allowances. */
#define GUESSED_CALLS     4096u  /* A run that has diverged may make this many further calls to other shards. */
#define SANDBOX_MS        20u    /* The run may take this much longer. */
#define SANDBOX_BUDGETS   4u     /* A run on a worker thread gets loop_budget times this many further operations. */
#define PROBED_NS         20000u /* Each call with a probed result adds this time, and the following operations. */
#define PROBED_OPERATIONS 32u

#define REPORTED_BUCKETS    32u /* The planner binds no buckets of such a wide unit. */
#define BYTES_PER_OPERATION 1024u

#define TOO_MANY_CALLS                                                                                                 \
    "the command, script or transaction sends more than 128 MiB to other shards; nothing was written. Divide the "     \
    "work, or give the keys the same hash tag"

/* The results of the calls with the same bytes form a list, whose first element has the last three members. */
typedef struct cake__prediction {
    cake_slice_t result;
    struct cake__prediction *next;
    struct cake__prediction *last;
    struct cake__prediction *unused;
    size_t repeats; /* The last result may be repeated this often. */
} cake__prediction_t;

cake__host_run_t *cake__host_of(cake__runner_t *runner)
{
    return &runner->shard_state.host;
}

bool cake__host_is_foreign(const cake__runner_t *runner, cake_slice_t key)
{
    return !cake__shard_state_owns(&runner->shard_state, runner->direct.db, cake__bucket_of(key));
}

void cake__host_init(cake__host_run_t *host, const cake_alloc_t *alloc)
{
    *host = (cake__host_run_t){.call.alloc = alloc, .calls.alloc = alloc};
    cake__list_init(&host->copies);
    cake__map_init_unordered(&host->predictions_by_call, alloc);
    cake__map_init_unordered(&host->copies_by_key, alloc);
}

void cake__host_free(cake__host_run_t *host)
{
    CAKE_ASSERT(!host->is_active && cake__list_is_empty(&host->copies));
    cake__buf_free(&host->call);
    cake__buf_free(&host->calls);
    cake__map_free(&host->copies_by_key);
}

/* ---- Calls ------------------------------------------------------------------------------------------------------- */

static cake__reader_t read_transcript(const cake__host_run_t *host)
{
    cake__reader_t reader = cake__reader(host->transcript.data, host->transcript.len);
    if (host->transcript.len > 0)
        (void)cake__get_u8(&reader);
    return reader;
}

/* Without memory, the run just has fewer predictions. */
static void index_predictions(cake__runner_t *runner)
{
    cake__host_run_t *host = cake__host_of(runner);
    size_t count = 0;
    for (cake__reader_t reader = read_transcript(host); cake__reader_left(&reader) > 0 && reader.err == 0; count++)
        (void)cake__get_string(&reader, SIZE_MAX);
    host->predictions = count < 2 ? NULL : cake__calloc(runner->context.alloc, count / 2, sizeof *host->predictions);
    cake__reader_t reader = read_transcript(host);
    for (size_t i = 0; host->predictions != NULL && i < count / 2; i++) {
        const cake_slice_t call = cake__get_string(&reader, SIZE_MAX);
        cake__prediction_t *own = &host->predictions[i], *first = cake__map_get(&host->predictions_by_call, call);
        own->result = cake__get_string(&reader, SIZE_MAX);
        if (first == NULL && cake__map_put(&host->predictions_by_call, call, first = own) != 0)
            break;
        if (first != own)
            first->last->next = own;
        first->last = own;
        first->repeats++;
        if (first->unused == NULL && reader.at > host->unmatched.at)
            first->unused = own;
    }
}

/* A loop that pops until its key is empty repeats one call. The guess that it continues doubles its calls
 * in each round. */
static cake_slice_t predict(cake__host_run_t *host, cake_slice_t call)
{
    cake__prediction_t *first = cake__map_get(&host->predictions_by_call, call);
    if (first == NULL || (first->unused == NULL && first->repeats == 0))
        return cake__slice(NULL, 0);
    const cake__prediction_t *chosen = first->unused != NULL ? first->unused : first->last;
    first->repeats -= first->unused == NULL;
    first->unused = chosen->next;
    return chosen->result;
}

static cake__transcript_state_t transcript_state(const cake__host_run_t *host)
{
    return host->transcript.len == 0 ? CAKE__TRANSCRIPT_DOUBTED : *(const uint8_t *)host->transcript.data;
}

static bool is_confirmed(const cake__host_run_t *host)
{
    return transcript_state(host) != CAKE__TRANSCRIPT_DOUBTED;
}

static bool has_room_for_call(cake__runner_t *runner)
{
    const cake__host_run_t *host = cake__host_of(runner);
    cake__txn_t *txn = &runner->context.txn;
    cake__txn_fail(txn, host->call.err);
    if (host->calls.len + host->call.len > CAKE__REMOTE_BYTES_MAX)
        cake__txn_refuse(txn, TOO_MANY_CALLS);
    if (host->diverged_count != 0 && host->call_count >= 2 * host->diverged_count + GUESSED_CALLS)
        cake__txn_fail(txn, CAKE_EBUSY);
    return cake__direct_spend(txn, 1 + host->call.len / BYTES_PER_OPERATION);
}

/* Records that the script has made this call without depending on a guessed reply. The script needs no reply from the
 * other shards for SWAPDB, so the call that follows a SWAPDB does not depend on a guess either. */
static void note_certain_call(cake__host_run_t *host, cake_slice_t call)
{
    host->report.certain_len = host->calls.len;
    host->has_guessed = *(const uint8_t *)call.data != CAKE__REMOTE_SWAP;
}

/* A wrong result can lead a script to a loop or to an expensive command that it would never really run, and all other
 * clients of the shard would wait for it. */
static void enter_sandbox(cake__runner_t *runner)
{
    cake_env_t *env = runner->context.store->env;
    const size_t work = runner->given_budget - runner->direct.budget;
    cake__host_of(runner)->cutoff_ns =
        cake__deadline_ns(env, SANDBOX_MS) + (cake__now_ns(env) - runner->context.phase.now_ns);
    if (runner->is_on_worker) {
        runner->direct.budget = work + SANDBOX_BUDGETS * runner->loop_budget;
        runner->given_budget = work + runner->direct.budget;
    }
}

/* An older node would not repeat the run under locks, so its probes count as true results. */
static bool has_probed_results(const cake__runner_t *runner)
{
    const cake__envelope_t *envelope = &runner->shard_state.invocation.envelope;
    return envelope->verb == CAKE__VERB_RUN && (envelope->flags & CAKE__GRANTS_LOCKS) != 0;
}

static void widen_sandbox(cake__runner_t *runner, cake_slice_t result)
{
    cake__host_run_t *host = cake__host_of(runner);
    const size_t operations = PROBED_OPERATIONS + (host->call.len + result.len) / PROBED_OPERATIONS;
    if (host->cutoff_ns == 0)
        enter_sandbox(runner);
    host->cutoff_ns += PROBED_NS * operations / PROBED_OPERATIONS;
    if (runner->is_on_worker) {
        runner->direct.budget += operations;
        runner->given_budget += operations;
    }
}

/* Returns whether the unit is in an exclusive run, and has received the true result of each call so far. */
static bool has_true_results(const cake__runner_t *runner)
{
    return cake__is_exclusive(&runner->shard_state) && runner->shard_state.host.diverged_count == 0;
}

static bool has_spent_budget(const cake__runner_t *runner)
{
    const uint64_t budget_ms = runner->shard_state.invocation.envelope.budget_ms;
    const uint64_t elapsed_ns = cake__now_ns(runner->context.store->env) - runner->context.phase.now_ns;
    return budget_ms != 0 && elapsed_ns / CAKE_NS_PER_MS >= budget_ms;
}

/* The owner gets the call as a string, as in a report. */
static cake_slice_t await_result(cake__runner_t *runner, size_t call_at)
{
    const cake__buf_t *calls = &cake__host_of(runner)->calls, *answer = &runner->shard_state.dialog.answer;
    if (runner->context.txn.err != 0 ||
        !cake__dialog_send(runner, CAKE__PIECE_COMPLETE, cake__slice(calls->data + call_at, calls->len - call_at)))
        return cake__slice(NULL, 0);
    return answer->len > 0 ? cake__buf_slice(answer) : cake__slice("", 0);
}

cake_slice_t cake__host_call(cake__runner_t *runner)
{
    cake__host_run_t *host = cake__host_of(runner);
    const cake_slice_t call = cake__buf_slice(&host->call);
    cake_slice_t result = {NULL, 0};
    if (has_room_for_call(runner)) {
        cake__reader_t next = host->unmatched;
        const size_t call_at = host->calls.len;
        cake__put_string(&host->calls, call);
        cake__txn_fail(&runner->context.txn, host->calls.err);
        host->call_count++;
        if (has_true_results(runner) && !has_spent_budget(runner)) {
            result = await_result(runner, call_at);
        } else if (host->diverged_count == 0 && is_confirmed(host) &&
                   cake__slice_equal(cake__get_string(&next, SIZE_MAX), call)) {
            result = cake__get_string(&next, SIZE_MAX);
            host->unmatched = next;
            cake__txn_fail(&runner->context.txn, next.err);
            if (has_probed_results(runner))
                widen_sandbox(runner, result);
        } else if (host->diverged_count == 0) {
            host->diverged_count = host->call_count;
            note_certain_call(host, call);
            enter_sandbox(runner);
            index_predictions(runner);
        } else if (!host->has_guessed) {
            note_certain_call(host, call);
        }
        result = host->diverged_count == 0 ? result : predict(host, call);
    }
    cake__buf_reuse(&host->call);
    return result;
}

static cake_slice_t call_command(cake__runner_t *runner, cake__remote_kind_t kind, cake_slice_t key,
                                 const cake_slice_t *argv, size_t argc, unsigned protocol)
{
    const cake__reply_t to = {&cake__host_of(runner)->call, 2};
    cake__remote_call_begin(to.out, kind, runner->direct.db, key);
    cake__put_u8(to.out, (uint8_t)protocol);
    cake__reply_array(&to, argc);
    for (size_t i = 0; i < argc; i++)
        cake__reply_bulk(&to, argv[i]);
    return cake__host_call(runner);
}

static cake_slice_t call_for_reply(cake__txn_t *txn, cake__remote_kind_t kind, cake_slice_t key,
                                   const cake_slice_t *argv, size_t argc, unsigned protocol)
{
    cake__runner_t *runner = CAKE_CONTAINER_OF(txn->direct, cake__runner_t, direct);
    cake__host_of(runner)->report.has_writes |=
        cake__may_write(cake__command_find(&runner->context.runtime.table, argv[0]));
    const cake_slice_t result = call_command(runner, kind, key, argv, argc, protocol);
    cake__reader_t reader = cake__reader(result.data, result.len);
    if (result.data != NULL && (cake__reply_take(&reader).len == 0 || !cake__reader_done(&reader)))
        cake__txn_fail(txn, CAKE_EPARSE);
    return txn->err == 0 ? result : cake__slice(NULL, 0);
}

cake_slice_t cake__host_call_owner(cake__txn_t *txn, cake_slice_t key, const cake_slice_t *argv, size_t argc,
                                   unsigned protocol)
{
    return call_for_reply(txn, CAKE__REMOTE_COMMAND, key, argv, argc, protocol);
}

cake__change_verdict_t cake__host_check_watch(cake__runner_t *runner, const cake__key_read_t *watch)
{
    cake__remote_call_begin(&cake__host_of(runner)->call, CAKE__REMOTE_WATCH, watch->db, watch->key);
    cake__key_read_encode(watch, &cake__host_of(runner)->call);
    const cake_slice_t result = cake__host_call(runner);
    const unsigned code = result.len > 0 ? *(const uint8_t *)result.data : 0;
    return code == 0                     ? CAKE__KEY_UNCHANGED
           : code == CAKE__WATCH_UNKNOWN ? CAKE__KEY_MAY_HAVE_CHANGED
                                         : CAKE__KEY_CHANGED;
}

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

/* The host lacks the foreign keys, so the guess is the reply for keys that are missing. */
static void guess_reply(cake__resp_call_t *call)
{
    cake__host_run_t *host = cake__host_of(cake__runner_of(call));
    CAKE_ASSERT(host->diverged_count != 0 || call->txn->err != 0);
    host->is_guessing = true;
    call->command->run(call);
    host->is_guessing = false;
}

/* A script often checks that a key exists, and a guess that it is missing would hide the rest of that script. Returns
 * the place of the habit, or NULL if the command cannot have one. */
static uint64_t *find_habit(const cake__resp_call_t *call, uint64_t *habit)
{
    cake__host_run_t *host = cake__host_of(cake__runner_of(call));
    if (host->script.data == NULL || cake__may_write(call->command))
        return NULL;
    host->script_id = host->script_id != 0 ? host->script_id : cake__script_id(host->script);
    *habit = cake__mix64(host->script_id + cake__hash_bytes(call->command->name, strlen(call->command->name)));
    return &host->habits[*habit % CAKE__HOST_HABITS];
}

/* Returns false if the reply is invented. */
static bool run_on_owner_of(cake__resp_call_t *call, cake__remote_kind_t kind, cake_slice_t key)
{
    cake__host_run_t *host = cake__host_of(cake__runner_of(call));
    const cake_slice_t reply = call_for_reply(call->txn, kind, key, call->argv, call->argc, call->reply.version);
    uint64_t habit = 0, *place = find_habit(call, &habit);
    if (reply.len > 0) {
        if (place != NULL && cake__slice_equal(reply, cake__slice_str(":1\r\n")))
            *place = habit;
        else if (place != NULL && *place == habit)
            *place = 0;
        cake__put_bytes(call->reply.out, reply.data, reply.len);
        return true;
    }
    host->script_has_guessed |= place != NULL;
    if (place != NULL && *place == habit)
        cake__reply_integer(&call->reply, 1);
    else
        guess_reply(call);
    return false;
}

static void run_on_owner(cake__resp_call_t *call)
{
    (void)run_on_owner_of(call, CAKE__REMOTE_COMMAND, call->argv[cake__next_key(call, 0)]);
}

bool cake__host_run_step(cake__resp_call_t *step)
{
    if (cake__host_is_foreign(cake__runner_of(step), step->argv[1]))
        return run_on_owner_of(step, CAKE__REMOTE_STEP, step->argv[1]);
    step->command->run(step);
    return true;
}

static void run_on_all_shards(cake__resp_call_t *call)
{
    cake__runner_t *runner = cake__runner_of(call);
    cake__buf_t listings = {.alloc = runner->context.alloc}, *out = call->reply.out;
    const size_t start = out->len;
    const cake_slice_t scope = cake__slice_str(call->command->role == ROLE_FLUSHALL ? "all" : "");
    const cake_slice_t others =
        call_command(runner, CAKE__REMOTE_DATABASE, scope, call->argv, call->argc, call->reply.version);
    cake__host_of(runner)->report.has_writes = true;
    runner->direct.has_shared_cursors = true;
    if (cake__host_of(runner)->diverged_count != 0)
        guess_reply(call);
    else
        call->command->run(call);
    if (out->err != 0 || call->txn->err != 0)
        return;
    cake__listings_add(&listings, runner->direct.dataset->dbs[runner->direct.db]->objects.seed,
                       cake__slice(out->data + start, out->len - start));
    cake__put_bytes(&listings, others.data, others.len);
    cake__txn_fail(call->txn, listings.err);
    if (listings.err == 0) {
        out->len = start;
        cake__listings_merge(cake__buf_slice(&listings), call->command->spread, cake__txn_random(call->txn),
                             &call->reply);
    }
    cake__buf_free(&listings);
}

static void begin_command(cake__runner_t *runner, const cake__resp_call_t *call)
{
    cake__host_run_t *host = cake__host_of(runner);
    cake__copies_end_command(runner);
    host->report.local_uses += host->has_local_use;
    host->has_local_use = false;
    host->command = call;
}

/* A blocking command depends on its caller, and the others here may use keys that are not in one bucket. */
static bool is_of_one_foreign_bucket(const cake__runner_t *runner, const cake__resp_call_t *call)
{
    const cake__spread_t spread = call->command->spread;
    size_t at = cake__next_key(call, 0);
    if (at == 0 || (cake__call_flags(call) & (CMD_INDIRECT | CMD_ANY_KEY | CMD_BLOCKING)) != 0 ||
        spread == SPREAD_MOVE || (spread == SPREAD_COPY && call->argc > 4))
        return false;
    const unsigned bucket = cake__bucket_of(call->argv[at]);
    if (cake__shard_state_owns(&runner->shard_state, runner->direct.db, bucket))
        return false;
    while ((at = cake__next_key(call, at)) != 0) {
        if (cake__bucket_of(call->argv[at]) != bucket)
            return false;
    }
    return true;
}

/* The messages of a script keep their order with the other messages and events of its slot. */
static void publish_on_owner(cake__resp_call_t *call)
{
    (void)run_on_owner_of(call, CAKE__REMOTE_COMMAND, cake__host_of(cake__runner_of(call))->script_key);
}

/* Scripts cannot roll back, so they check before they write. A script that has written nothing after a guess has
 * probably failed such a check, even if other scripts of its unit have written. */
static void end_script(cake__host_run_t *host)
{
    host->report.is_doubtful |= host->script_has_guessed && !host->script_has_written;
    host->script_has_guessed = host->script_has_written = false;
    host->script = host->script_key = cake__slice(NULL, 0);
    host->script_id = 0;
}

void cake__host_admit(cake__runner_t *runner, cake__resp_call_t *call, bool is_in_script)
{
    cake__host_run_t *host = cake__host_of(runner);
    begin_command(runner, call);
    if (is_in_script)
        host->script_has_written |= cake__may_write(call->command);
    else
        end_script(host);
    if (!is_in_script && cake__runs_scripts(call->command) && call->argc > 1) {
        const size_t at = cake__next_key(call, 0);
        host->script = call->argv[1];
        host->script_key = at == 0 ? cake__slice(NULL, 0) : call->argv[at];
    }
    if (is_of_one_foreign_bucket(runner, call))
        call->substitute = run_on_owner;
    else if (call->command->role == ROLE_PUBLISH && host->script_key.data != NULL &&
             cake__host_is_foreign(runner, host->script_key))
        call->substitute = publish_on_owner;
    else
        cake__steps_admit(call);
}

/* The client's node assigns the buckets to the shards only after it has seen the call. */
bool cake__host_admit_database(cake__runner_t *runner, cake__resp_call_t *call)
{
    begin_command(runner, call);
    call->substitute = run_on_all_shards;
    cake__reader_t unmatched = cake__host_of(runner)->unmatched;
    cake__remote_call_t next;
    if (has_true_results(runner))
        return true;
    return cake__host_of(runner)->diverged_count == 0 &&
           runner->shard_state.invocation.envelope.verb == CAKE__VERB_DECIDE &&
           cake__remote_call_read(&unmatched, &next) && next.kind == CAKE__REMOTE_DATABASE &&
           next.db == runner->direct.db;
}

/* ---- Units ------------------------------------------------------------------------------------------------------- */

static void note_transcript_state(cake__runner_t *runner, cake__transcript_state_t state)
{
    if (state == CAKE__TRANSCRIPT_NEWER && runner->knows_time &&
        (runner->shard_state.invocation.envelope.flags & CAKE__HAS_LEAST_TIME) != 0)
        runner->shard_state.invocation.verdict.notes |= CAKE__HAS_NEWER_KEYS;
}

void cake__host_begin_unit(cake__runner_t *runner)
{
    cake__host_run_t *host = cake__host_of(runner);
    host->is_active = true;
    host->unmatched = read_transcript(host);
    host->report = (cake__host_report_t){.clock_ms = runner->context.txn.now_ms};
    host->call_count = host->diverged_count = host->cutoff_ns = 0;
    host->is_killed = host->had_copies = host->has_local_use = false;
    note_transcript_state(runner, transcript_state(host));
}

static void add_bucket(cake__buf_t *buckets, cake_slice_t key)
{
    const unsigned bucket = cake__bucket_of(key);
    for (size_t at = 0; at < buckets->len; at += sizeof(uint16_t)) {
        if (cake__load_le(buckets->data + at, sizeof(uint16_t)) == bucket)
            return;
    }
    cake__put_u16(buckets, (uint16_t)bucket);
}

/* Only the host knows the undeclared keys of a script, which the planner should keep together too. */
static void report_buckets(cake__runner_t *runner)
{
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    cake__buf_t *buckets = &invocation->data;
    const cake__buf_t *own = &invocation->keys, *foreign = &cake__host_of(runner)->calls;
    const unsigned db = runner->session.state.db;
    cake__reader_t keys = cake__reader(own->data, own->len), calls = cake__reader(foreign->data, foreign->len);
    while (cake__reader_left(&keys) > 0 && buckets->len < REPORTED_BUCKETS * sizeof(uint16_t)) {
        const bool is_selected = cake__get_u8(&keys) == db;
        const cake_slice_t key = cake__get_string(&keys, SIZE_MAX);
        if (is_selected)
            add_bucket(buckets, key);
    }
    for (cake__remote_call_t call;
         buckets->len < REPORTED_BUCKETS * sizeof(uint16_t) && cake__remote_call_read(&calls, &call);) {
        if (call.db == db && !cake__is_for_all_shards(&call))
            add_bucket(buckets, call.key);
    }
    if (buckets->err != 0)
        cake__buf_clear(buckets);
}

/* Under the verb RUN, the other shards hold no locks. The node can validate their reads afterward, but no write. */
static bool may_commit(const cake__runner_t *runner)
{
    const cake__host_run_t *host = &runner->shard_state.host;
    if (runner->shard_state.invocation.envelope.verb == CAKE__VERB_DECIDE)
        return host->report.has_matched && is_confirmed(host);
    return host->call_count == 0 || (host->report.has_matched && !host->report.has_writes);
}

static void report_calls(cake__runner_t *runner)
{
    cake__host_run_t *host = cake__host_of(runner);
    cake__txn_t *txn = &runner->context.txn;
    host->report.is_doubtful |= txn->err != 0;
    host->report.calls = cake__buf_slice(&host->calls);
    if (host->diverged_count == 0)
        host->report.certain_len = host->calls.len;
    cake__host_report_encode(&host->report, &runner->shard_state.invocation.data);
    const bool is_complete = host->calls.err == 0 && runner->shard_state.invocation.data.err == 0;
    runner->session.slow_command = 0; /* The script must not restart on a worker thread before it has the replies. */
    txn->err = 0;
    (void)cake__refuse(runner, is_complete ? CAKE__REFUSED_REMOTE : CAKE__REFUSED_FAILED);
}

/* Returns whether a run that has exceeded the limits of the event loop restarts on a worker thread. The first run does
 * not, because it knows no replies from other shards yet. A later run first repeats the calls whose replies are known.
 * On the event loop, that repetition would leave less room for new calls in each round. */
static bool awaits_worker(const cake__runner_t *runner)
{
    return !runner->is_on_worker && runner->shard_state.host.transcript.len > 0 &&
           (runner->context.txn.err == CAKE__PAUSED || cake__needs_script_thread(&runner->session));
}

/* Even an error waits for the prepares, because only they prove that the results have come from the true leaders. */
static void await_prepares(cake__runner_t *runner)
{
    const cake__dialog_t *dialog = &runner->shard_state.dialog;
    if (cake__runner_has_refused(runner) || cake__host_of(runner)->is_killed ||
        runner->context.txn.err == CAKE__PAUSED || !cake__dialog_send(runner, CAKE__PIECE_FINAL, cake__slice(NULL, 0)))
        return;
    if (dialog->answer_kind == CAKE__PIECE_FINAL && dialog->answer.len == 1)
        note_transcript_state(runner, dialog->answer.data[0]);
    else
        (void)cake__refuse(runner, CAKE__REFUSED_FAILED);
}

void cake__host_end_unit(cake__runner_t *runner)
{
    cake__host_run_t *host = cake__host_of(runner);
    const cake__txn_t *txn = &runner->context.txn;
    begin_command(runner, NULL);
    end_script(host);
    host->is_active = false;
    host->report.has_matched = host->diverged_count == 0 && cake__reader_done(&host->unmatched);
    host->report.has_writes |= cake__runner_has_written(runner) || runner->context.messages.len > 0;
    host->report.needs_locks = txn->err != 0 && host->diverged_count == 0 && host->cutoff_ns != 0;
    if (has_true_results(runner))
        await_prepares(runner);
    const bool is_final = cake__runner_has_refused(runner) || host->is_killed || has_true_results(runner) ||
                          (txn->err != 0 ? host->cutoff_ns == 0 || awaits_worker(runner) : may_commit(runner));
    if (!is_final)
        report_calls(runner);
    else if (txn->err == 0 && host->had_copies)
        cake__copies_drop_effects(runner);
    if (txn->err == 0 && host->call_count > 0)
        runner->shard_state.invocation.verdict.notes |= CAKE__HAS_CALLED;
    if (txn->err == 0 && runner->shard_state.invocation.verdict.script_id != 0)
        report_buckets(runner);
    cake__buf_reuse(&host->calls);
    cake__free(runner->context.alloc, host->predictions);
    host->predictions = NULL;
    cake__map_free(&host->predictions_by_call);
}
