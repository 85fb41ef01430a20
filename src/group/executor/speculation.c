/* speculation.c runs the requests for an executor on the leader. See executor.h and slots.h. */
#include "group/executor/references.h"
#include "group/executor/slots.h"
#include "node/features.h"

/* The log keeps the result of a read if it is smaller than this fraction of a batch, which is 64 bytes. */
#define SMALL_RESULT_SHARE 16384u
#define ENTRY_HEADER_BYTES 96u /* The rest of an entry rarely needs more than this size. */
#define RESERVED_BYTES_MAX (256u << 10)

/* An attempt is one execution of a request. */
typedef struct attempt {
    cake__group_job_t job;
    cake__executor_t *executor;
    cake__group_request_t request;
    cake__execution_outcome_t outcome;
    uint64_t generation;
    cake__execution_t execution;    /* The event loop thread prepares these members, because a worker cannot. */
    cake__queued_request_t *queued; /* The attempt owns the items, unless this member is NULL. */
    cake__buf_t results;
    cake__buf_t effects;
    cake__buf_t logged; /* The log gets these bytes instead of the first `abridged` bytes of the results. */
    size_t abridged;
    cake__buf_t references;
    cake__buf_t earlier; /* The entry starts with these results of the window's unlogged calls. */
    uint64_t earlier_count;
    uint64_t kept_count; /* The session keeps the results of this many calls before those. */
    bool is_new;         /* The session has admitted the request. */
    unsigned item_count; /* This many items have run. */
    bool may_repeat;     /* The client understands CAKE__GROUP_REPEAT. */
    bool is_refused;     /* The voters disagree on the time, so no item runs. */
    char full_disk[CAKE__FULL_DISK_BYTES];
} attempt_t;

void cake__replica_queue_execution(cake__group_replica_t *replica, const cake__group_request_t *request)
{
    if (request->term != replica->raft.hard.term)
        return;
    cake__slots_receive(replica, request);
}

/* ---- Attempts ---------------------------------------------------------------------------------------------------- */

cake__execution_t cake__replica_describe_execution(const cake__group_replica_t *replica, uint16_t node_id)
{
    const bool is_first_history =
        !replica->speculation->has_predecessor && cake__replica_history(replica) == replica->group->id;
    return (cake__execution_t){.history = is_first_history ? 0 : cake__replica_history(replica),
                               .state = replica->machine.state,
                               .number = replica->machine.command_count,
                               .node_id = node_id,
                               .term = replica->raft.hard.term,
                               .batch_bytes = replica->group->groups->peers->limits.batch_bytes,
                               .is_first = true,
                               .is_split = replica->group->is_split};
}

uint64_t cake__replica_advance_time(cake__group_replica_t *replica)
{
    uint64_t *time_ms = &replica->speculation->time_ms;
    return *time_ms = cake__time_after(cake__cluster_time_ms(replica->group->groups), *time_ms);
}

static void prepare_execution(attempt_t *attempt)
{
    cake__group_replica_t *replica = attempt->job.replica;
    attempt->logged.alloc = attempt->references.alloc = attempt->earlier.alloc = replica->group->groups->alloc;
    attempt->may_repeat =
        attempt->request.is_windowed ||
        cake__node_understands(replica->group->groups->node, attempt->request.node_id, CAKE__FEATURE_BOUNDS);
    attempt->execution = cake__replica_describe_execution(replica, attempt->request.node_id);
    attempt->execution.wall_ms = cake__replica_advance_time(replica);
    attempt->execution.knows_time = cake__cluster_time_is_known(replica->group->groups);
    attempt->execution.room_bytes = cake__replica_room(replica, attempt->full_disk);
    attempt->execution.full_disk = attempt->full_disk[0] != '\0' ? attempt->full_disk : NULL;
}

/* Shortens the logged version of the latest result, whose header is at `start`, to `len` bytes. */
static void abridge_result(attempt_t *attempt, size_t start, size_t len)
{
    const cake__buf_t *results = &attempt->results;
    const size_t full_len = results->len - start - 8;
    if (len >= full_len || full_len - len < attempt->execution.batch_bytes / SMALL_RESULT_SHARE ||
        (len == 0 && !attempt->may_repeat))
        return;
    cake__put_bytes(&attempt->logged, results->data + attempt->abridged, start - attempt->abridged);
    cake__put_u32(&attempt->logged, len == 0 ? CAKE__GROUP_REPEAT : 0);
    cake__put_u32(&attempt->logged, (uint32_t)len);
    cake__put_bytes(&attempt->logged, results->data + start + 8, len);
    attempt->abridged = results->len;
}

/* Returns the results without the replies of reads, or all results if an allocation fails. */
static cake_slice_t results_for_log(attempt_t *attempt)
{
    const cake__buf_t *results = &attempt->results;
    if (attempt->abridged == 0)
        return cake__buf_slice(results);
    cake__put_bytes(&attempt->logged, results->data + attempt->abridged, results->len - attempt->abridged);
    attempt->abridged = results->len;
    return cake__buf_slice(attempt->logged.err == 0 ? &attempt->logged : results);
}

/* Makes room for the other results in one step, assuming that they resemble the first one. */
static void reserve_results(attempt_t *attempt, size_t item_len, size_t left_len)
{
    const uint64_t expected = (uint64_t)attempt->results.len * (left_len / (item_len + 1) + 1);
    if (left_len > 0 && expected <= RESERVED_BYTES_MAX && attempt->results.err == 0 &&
        !cake__buf_reserve(&attempt->results, (size_t)expected))
        attempt->results.err = 0; /* The smaller steps may still succeed. */
}

/* A worker runs only the first item, so that the other clients get their results in the next request. */
static void run_items(attempt_t *attempt, bool is_on_worker)
{
    cake__reader_t items = cake__reader(attempt->request.items.data, attempt->request.items.len);
    cake__buf_t *results = &attempt->results;
    cake__execution_t execution = attempt->execution;
    execution.is_on_worker = is_on_worker;
    execution.result = results;
    execution.effects = &attempt->effects;
    execution.references = &attempt->references;
    size_t logged_len;
    execution.logged_len = &logged_len;
    do {
        const size_t start = results->len, effects_len = attempt->effects.len;
        logged_len = SIZE_MAX;
        execution.item = cake__get_string(&items, CAKE__EXECUTED_LARGE_ITEM_MAX);
        if (items.err != 0)
            return;
        cake__put_u64(results, 0);
        const cake__execution_outcome_t outcome =
            results->err != 0 ? CAKE__EXECUTED : attempt->executor->execute(attempt->executor, &execution);
        if (outcome != CAKE__EXECUTED) {
            results->len = start;
            attempt->outcome = outcome == CAKE__POSTPONED && !execution.is_first ? CAKE__EXECUTED : outcome;
            return;
        }
        if (results->err == 0) {
            cake__store_le(results->data + start + 4, results->len - start - 8, 4);
            abridge_result(attempt, start, attempt->effects.len == effects_len ? 0 : logged_len);
        }
        if (execution.is_first && !is_on_worker)
            reserve_results(attempt, execution.item.len, cake__reader_left(&items));
        execution.is_first = false;
        execution.position++;
        attempt->item_count++;
    } while (!is_on_worker && results->err == 0 && results->len + attempt->effects.len < execution.batch_bytes);
}

static void refuse_items(attempt_t *attempt)
{
    cake__reader_t items = cake__reader(attempt->request.items.data, attempt->request.items.len);
    while (items.err == 0 && cake__reader_left(&items) > 0) {
        (void)cake__get_string(&items, CAKE__EXECUTED_LARGE_ITEM_MAX);
        cake__put_u64(&attempt->results, (uint32_t)CAKE_EDRIFT);
    }
}

/* Answers the calls that have run under an earlier leader. */
static void recall_results(attempt_t *attempt, const cake__group_reply_t *known)
{
    const cake__group_request_t *request = &attempt->request;
    const uint64_t end = attempt->queued->end;
    cake__reader_t results = cake__reader(known->results.data, known->results.len);
    if (known->sequence == request->sequence) {
        (void)cake__group_skip_results(&results, request->is_windowed ? end - request->sequence : UINT64_MAX);
        cake__put_bytes(&attempt->results, known->results.data, known->results.len - cake__reader_left(&results));
    } else if (request->is_windowed) {
        for (uint64_t call = request->sequence; call < cake__min_u64(known->sequence, end); call++)
            cake__put_u64(&attempt->results, (uint32_t)CAKE_EUNCERTAIN);
    }
}

/* The next leader must not run an earlier call of the window after the effects of a later one. The entry therefore
 * includes the results of the unacknowledged calls that have had no effects, as if they were part of its request. */
static void collect_earlier_results(attempt_t *attempt, const cake__group_slot_t *slot)
{
    if (slot == NULL || !attempt->request.is_windowed || attempt->effects.len == 0 ||
        attempt->outcome != CAKE__EXECUTED)
        return;
    attempt->earlier_count = cake__slot_list_unlogged(slot, &attempt->earlier);
    const uint64_t first = attempt->request.sequence - attempt->earlier_count;
    attempt->kept_count = first - cake__min_u64(slot->oldest, first);
}

/* Appends effects that the state already includes. After an error, the state has to be rebuilt. */
static int log_effects(cake__group_replica_t *replica, cake__group_request_t header, cake_slice_t results,
                       cake_slice_t logged_results, cake_slice_t effects)
{
    cake_groups_t *groups = replica->group->groups;
    cake__group_outcome_t outcome = {replica->machine.command_count + 1, results, effects};
    const size_t capacity = ENTRY_HEADER_BYTES + logged_results.len + effects.len;
    cake__buf_t entry = {.data = cake__malloc(groups->alloc, capacity), .capacity = capacity, .alloc = groups->alloc};
    int err = entry.data == NULL ? CAKE_ENOMEM : cake__group_machine_record(&replica->machine, &header, &outcome);
    if (err != 0) {
        cake__buf_free(&entry);
        return err;
    }
    header.items = cake__slice(NULL, 0);
    outcome.results = logged_results;
    cake__group_machine_sign(&replica->machine, &header);
    cake__group_entry_encode(replica->speculation->time_ms, &header, &entry);
    cake__group_outcome_encode(&outcome, &entry);
    const cake__raft_event_t event = {CAKE__RAFT_PROPOSE, .command = cake__buf_slice(&entry), .gives_command = true};
    if ((err = entry.err != 0 ? entry.err : cake__replica_step(replica, event)) != 0) {
        cake__buf_free(&entry);
        return err;
    }
    replica->speculation->index = replica->raft.log.last;
    replica->speculation->announce_ns = 0;
    cake__snapshot_policy_update(replica);
    cake__groups_note_copy(groups, entry.len);
    return 0;
}

/* An entry of the leader itself has the node ID 0, so it changes the session of no client. */
static int log_own_effects(cake__group_replica_t *replica, cake_slice_t effects)
{
    const cake__group_request_t header = {CAKE__GROUP_EXECUTE, .generation = 1, .term = replica->raft.hard.term};
    return log_effects(replica, header, cake__slice(NULL, 0), cake__slice(NULL, 0), effects);
}

static cake_slice_t join_results(const attempt_t *attempt, cake_slice_t results, cake__buf_t *out)
{
    cake__put_bytes(out, attempt->earlier.data, attempt->earlier.len);
    cake__put_bytes(out, results.data, results.len);
    return cake__buf_slice(out);
}

static int log_attempt(attempt_t *attempt)
{
    cake__group_replica_t *replica = attempt->job.replica;
    const cake_slice_t effects = cake__buf_slice(&attempt->effects);
    replica->speculation->is_loaded = attempt->item_count >= CAKE__GATHER_CALLS;
    if (attempt->outcome == CAKE__POSTPONED)
        return log_own_effects(replica, effects);
    attempt->generation = attempt->request.generation;
    cake__group_request_t header = attempt->request;
    header.is_windowed = false;
    header.sequence -= attempt->earlier_count;
    header.previous_sequence = attempt->kept_count << CAKE__KEPT_RESULTS_SHIFT;
    cake__buf_t shortened = {.alloc = attempt->references.alloc}, joined = shortened, joined_logged = shortened;
    cake_slice_t results = results_for_log(attempt);
    cake_slice_t logged = cake__references_insert(results, &attempt->references, &shortened);
    if (attempt->earlier_count > 0) {
        results = join_results(attempt, results, &joined);
        logged = shortened.len == 0 ? results : join_results(attempt, logged, &joined_logged);
    }
    const int err = attempt->earlier.err != 0 || joined.err != 0 || joined_logged.err != 0
                        ? CAKE_ENOMEM
                        : log_effects(replica, header, results, logged, effects);
    cake__buf_free(&shortened);
    cake__buf_free(&joined);
    cake__buf_free(&joined_logged);
    return err;
}

static uint64_t count_results(const attempt_t *attempt)
{
    cake__reader_t results = cake__reader(attempt->results.data, attempt->results.len);
    return cake__group_skip_results(&results, UINT64_MAX);
}

/* An outcome that fits into no entry or reply is undone, and each of its items fails with CAKE_ETOOBIG. */
static void reject_if_too_large(attempt_t *attempt)
{
    cake__group_replica_t *replica = attempt->job.replica;
    cake__buf_t *results = &attempt->results;
    const size_t len = attempt->earlier.len + results->len + attempt->effects.len;
    if (results->err != 0 || len <= replica->group->groups->peers->limits.outcome_bytes)
        return;
    uint64_t count = count_results(attempt);
    cake__buf_clear(results);
    attempt->abridged = 0;
    while (count-- > 0)
        cake__put_u64(results, (uint32_t)CAKE_ETOOBIG);
    if (attempt->effects.len > 0)
        cake__replica_rebuild_machine(replica, CAKE_ETOOBIG);
    cake__buf_clear(&attempt->effects);
}

/* The effects of an attempt either reach the log, or are undone by rebuilding the state. The clock may have jumped
 * between its check and its use by the executor, so it is checked again. */
static int settle_effects(attempt_t *attempt, bool is_current)
{
    const bool has_effects = attempt->effects.len > 0;
    int err = attempt->outcome == CAKE__STATE_BROKEN ? CAKE_ENOMEM : attempt->results.err;
    cake__clocks_refresh(attempt->job.replica->group->groups);
    if (err == 0 && !attempt->is_refused && cake__replica_has_wrong_clock(attempt->job.replica))
        err = CAKE_EDRIFT;
    if (err == 0 && has_effects)
        err = is_current ? log_attempt(attempt) : CAKE_EUNAVAILABLE;
    if (err != 0 && (has_effects || attempt->outcome == CAKE__STATE_BROKEN))
        cake__replica_rebuild_machine(attempt->job.replica, err);
    return err;
}

/* Returns NULL if there is no memory. A reply without results answers the whole request. */
static cake__kept_reply_t *make_reply(attempt_t *attempt)
{
    cake__group_replica_t *replica = attempt->job.replica;
    const cake__group_request_t *request = &attempt->request;
    const cake__buf_t empty = {.alloc = attempt->results.alloc};
    const bool has_effects = attempt->effects.len > 0, is_numbered = request->is_windowed && attempt->results.len > 0;
    cake__kept_reply_t *reply = cake__malloc(empty.alloc, sizeof *reply);
    if (reply == NULL)
        return NULL;
    if (!has_effects)
        (void)cake__replica_step(replica, (cake__raft_event_t){.kind = CAKE__RAFT_READ});
    *reply =
        (cake__kept_reply_t){.sequence = request->sequence,
                             .end = is_numbered ? request->sequence + count_results(attempt) : attempt->queued->end,
                             .generation = attempt->generation,
                             .is_unlogged = is_numbered && attempt->is_new && !has_effects};
    reply->barrier = (cake__raft_barrier_t){.term = request->term,
                                            .round = has_effects ? 0 : cake__raft_read_barrier(&replica->raft).round,
                                            .index = replica->speculation->index};
    if ((reply->is_unlogged || attempt->results.len >= attempt->execution.batch_bytes / 4) &&
        results_for_log(attempt).len < attempt->results.len) {
        reply->abridged = attempt->logged;
        attempt->logged = empty;
    }
    reply->results = attempt->results;
    attempt->results = empty;
    return reply;
}

/* Every attempt ends here, whatever its outcome. Returns whether the request has to continue on a worker. A request
 * without a reply runs again, and then gets the results of its logged calls from the session. */
static bool conclude_attempt(attempt_t *attempt)
{
    cake__group_replica_t *replica = attempt->job.replica;
    const bool is_current = cake__replica_leads(replica) && replica->raft.hard.term == attempt->request.term;
    cake__group_slot_t *slot = is_current ? cake__slots_find_running(replica, attempt->queued) : NULL;
    collect_earlier_results(attempt, slot);
    reject_if_too_large(attempt);
    const int err = settle_effects(attempt, is_current);
    if (slot == NULL)
        return false;
    const bool is_postponed = err == 0 && attempt->outcome == CAKE__POSTPONED;
    if (err == 0 && !is_postponed && attempt->effects.len > 0)
        cake__slot_mark_logged(slot);
    cake__kept_reply_t *reply = err != 0 || is_postponed ? NULL : make_reply(attempt);
    if (reply == NULL && !is_postponed)
        (void)cake__group_wake_after(replica->group, CAKE__GROUP_RETRY_MS);
    cake__slot_finish(replica, slot, attempt->queued, reply);
    attempt->queued = NULL;
    return is_postponed && replica->phase == CAKE__MACHINE_IDLE;
}

static void free_buffers(attempt_t *attempt)
{
    cake__free(attempt->results.alloc, attempt->queued);
    cake__buf_free(&attempt->results);
    cake__buf_free(&attempt->effects);
    cake__buf_free(&attempt->logged);
    cake__buf_free(&attempt->references);
    cake__buf_free(&attempt->earlier);
}

static void run_on_worker(void *attempt)
{
    run_items(attempt, true);
}

static void finish_on_worker(void *arg)
{
    attempt_t *attempt = arg;
    cake__group_replica_t *replica = attempt->job.replica;
    replica->phase = CAKE__MACHINE_IDLE;
    if (replica->group->replica == replica)
        (void)conclude_attempt(attempt);
    free_buffers(attempt);
    attempt->executor->is_busy = false;
    attempt->executor->on_idle(attempt->executor);
}

/* The executor limits the time of an item, so the busy machine does not count as stalled. */
static void move_to_worker(const attempt_t *postponed, cake__group_slot_t *slot)
{
    cake__group_replica_t *replica = postponed->job.replica;
    cake_groups_t *groups = replica->group->groups;
    cake__group_worker_t *worker = cake__group_find_worker(groups);
    attempt_t *attempt = worker == NULL ? NULL : cake__malloc(groups->alloc, sizeof *attempt);
    if (attempt == NULL) {
        (void)cake__group_wake_after(replica->group, CAKE__GROUP_RETRY_MS);
        return;
    }
    *attempt = (attempt_t){.job = {.replica = replica, .worker = worker, .finish = finish_on_worker},
                           .executor = postponed->executor,
                           .request = postponed->request,
                           .generation = postponed->generation,
                           .is_new = true,
                           .queued = cake__slot_start(slot),
                           .results.alloc = groups->alloc,
                           .effects.alloc = groups->alloc};
    prepare_execution(attempt);
    attempt->executor->is_busy = true;
    replica->phase = CAKE__MACHINE_BUSY;
    replica->phase_ns = CAKE_NEVER;
    cake__replica_submit(&attempt->job, run_on_worker);
}

static void start_attempt(cake__group_replica_t *replica, cake__group_slot_t *slot)
{
    cake__queued_request_t *queued = cake__slot_start(slot);
    const cake_alloc_t *alloc = replica->group->groups->alloc;
    cake__buf_t *scratch = &replica->group->groups->scratch; /* The effects reuse this buffer until the next tick. */
    attempt_t attempt = {.job.replica = replica,
                         .executor = cake__group_executor(replica->group),
                         .request = queued->request,
                         .queued = queued,
                         .is_refused = cake__replica_has_clock_dispute(replica),
                         .results.alloc = alloc,
                         .effects = *scratch};
    *scratch = (cake__buf_t){.alloc = alloc};
    cake__buf_clear(&attempt.effects);
    cake__group_reply_t known = {.sequence = attempt.request.sequence};
    attempt.is_new = cake__group_machine_admits(&replica->machine, &attempt.request, &known);
    attempt.generation = known.generation;
    prepare_execution(&attempt);
    if (attempt.is_new && attempt.is_refused)
        refuse_items(&attempt);
    else if (attempt.is_new)
        run_items(&attempt, false);
    else
        recall_results(&attempt, &known);
    if (conclude_attempt(&attempt))
        move_to_worker(&attempt, slot);
    const cake__buf_t unused = *scratch;
    *scratch = attempt.effects;
    attempt.effects = unused;
    free_buffers(&attempt);
}

/* ---- Advancing --------------------------------------------------------------------------------------------------- */

/* Speculation starts in each term when the state includes the whole log. It pauses for a snapshot, which must contain
 * only committed effects. */
static bool may_execute(cake__group_replica_t *replica)
{
    const cake__raft_t *raft = &replica->raft;
    const cake__executor_t *executor = cake__group_executor(replica->group);
    cake__group_speculation_t *speculation = replica->speculation;
    if (executor == NULL || executor->is_busy || replica->phase != CAKE__MACHINE_IDLE ||
        raft->leading->transferee != 0 || raft->config.is_deleted)
        return false;
    if (replica->applied == raft->log.last) {
        speculation->index = replica->applied;
        speculation->term = raft->hard.term;
    }
    speculation->is_draining &= cake__replica_is_speculating(replica);
    return speculation->term == raft->hard.term && !speculation->is_draining && !cake__replica_is_backlogged(replica) &&
           !cake__snapshot_policy_delays_writers(replica);
}

static void log_checkpoint(cake__group_replica_t *replica)
{
    const int err = log_own_effects(replica, cake__slice(NULL, 0));
    if (err == 0)
        cake__state_checksum_open_poll(replica);
    else
        cake__replica_rebuild_machine(replica, err);
}

static bool may_start_attempt(cake__group_replica_t *replica)
{
    return may_execute(replica) && !cake__state_checksum_doubts_leader(replica) &&
           (cake__replica_may_use_clock(replica) || cake__replica_has_clock_dispute(replica)) &&
           cake__state_checksum_verify(replica);
}

/* Each ready slot gets one attempt. An attempt touches the group, so a window continues in the next turn. */
void cake__replica_execute(cake__group_replica_t *replica)
{
    if (may_execute(replica) && cake__state_checksum_needs_checkpoint(replica) && cake__state_checksum_verify(replica))
        log_checkpoint(replica);
    cake__slots_send_replies(replica);
    for (size_t count = cake__slots_count_ready(replica); count > 0 && may_start_attempt(replica); count--) {
        cake__group_slot_t *slot = cake__slots_next_ready(replica);
        if (slot != NULL)
            start_attempt(replica, slot);
    }
    if (replica->speculation->announce_ns != 0 &&
        cake__group_is_due(replica->group, replica->speculation->announce_ns)) {
        replica->speculation->announce_ns = 0;
        (void)cake__replica_step(replica, (cake__raft_event_t){.kind = CAKE__RAFT_ANNOUNCE_COMMIT});
    }
}
