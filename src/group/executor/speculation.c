/* speculation.c runs the requests for an executor on the leader, and releases their replies. See executor.h. */
#include "group/executor/references.h"
#include "group/replica.h"
#include "node/features.h"

/* A node can restart any number of times in one term. The leader keeps the slots of this many runs of each node, and so
 * assumes that a copy of a request is not still in transit after its node has restarted that often. */
#define RUNS_KEPT 4u
/* The log keeps the result of a read if it is smaller than this fraction of a batch, which is 64 bytes. */
#define SMALL_RESULT_SHARE 16384u
#define ABRIDGE_MS         5000u
#define ENTRY_HEADER_BYTES 96u /* The rest of an entry rarely needs more than this size. */

typedef enum slot_stage {
    SLOT_QUEUED,
    SLOT_RUNNING, /* A worker runs the request. */
    SLOT_WAITING, /* The reply waits for its barrier. */
    SLOT_ANSWERED,
} slot_stage_t;

/* A slot holds the latest request that one run of a node has sent in this term. */
typedef struct cake__group_slot {
    struct cake__group_slot *next;
    slot_stage_t stage;
    cake__group_request_t request;
    cake__buf_t bytes; /* These are the items of the request, and later its results. */
    uint64_t generation;
    cake__buf_t abridged; /* This version replaces large results at abridge_ns, so an idle node does not keep them. */
    uint64_t abridge_ns;
    uint64_t resend_ns; /* A large reply may be on its way until this time. */
    cake__raft_barrier_t barrier;
} slot_t;

/* An attempt is one execution of a request. */
typedef struct attempt {
    cake__group_job_t job;
    cake__executor_t *executor;
    cake__group_request_t request;
    cake__execution_outcome_t outcome;
    uint64_t generation;
    cake__execution_t execution; /* The event loop thread prepares these members, because a worker cannot. */
    cake__buf_t items;           /* A worker borrows the items from their slot. */
    cake__buf_t results;
    cake__buf_t effects;
    cake__buf_t logged; /* The log gets these bytes instead of the first `abridged` bytes of the results. */
    size_t abridged;
    cake__buf_t references;
    unsigned item_count; /* This many items have run. */
    bool may_repeat;     /* The client understands CAKE__GROUP_REPEAT. */
    bool is_refused;     /* The voters disagree on the time, so no item runs. */
    char full_disk[CAKE__FULL_DISK_BYTES];
} attempt_t;

/* ---- Slots ------------------------------------------------------------------------------------------------------- */

static slot_t *find_slot(const cake__group_replica_t *replica, const cake__group_request_t *request)
{
    slot_t *slot = replica->speculation->slots;
    while (slot != NULL && (slot->request.node_id != request->node_id || slot->request.run != request->run))
        slot = slot->next;
    return slot;
}

static void drop_slot(const cake__group_replica_t *replica, slot_t **link)
{
    slot_t *slot = *link;
    *link = slot->next;
    cake__buf_free(&slot->abridged);
    cake__buf_free(&slot->bytes);
    cake__free(replica->group->groups->alloc, slot);
}

/* The newest slot is the first one in the list. */
static slot_t *add_slot(cake__group_replica_t *replica, uint16_t node_id)
{
    slot_t **link = &replica->speculation->slots;
    for (unsigned runs = 0; *link != NULL && ((*link)->request.node_id != node_id || ++runs < RUNS_KEPT);)
        link = &(*link)->next;
    if (*link != NULL)
        drop_slot(replica, link);
    const cake_alloc_t *alloc = replica->group->groups->alloc;
    slot_t *slot = cake__malloc(alloc, sizeof *slot);
    if (slot != NULL) {
        *slot = (slot_t){.next = replica->speculation->slots, .stage = SLOT_ANSWERED, .bytes.alloc = alloc};
        replica->speculation->slots = slot;
    }
    return slot;
}

void cake__replica_drop_slots(cake__group_replica_t *replica)
{
    while (replica->speculation != NULL && replica->speculation->slots != NULL)
        drop_slot(replica, &replica->speculation->slots);
}

static void send_slot_reply(const cake__group_replica_t *replica, slot_t *slot)
{
    const cake__group_request_t *request = &slot->request;
    const cake_groups_t *groups = replica->group->groups;
    const bool is_large = slot->bytes.len >= groups->peers->limits.copy_bytes;
    slot->stage = SLOT_ANSWERED;
    slot->resend_ns = is_large ? cake__groups_after_ms(groups, slot->bytes.len / CAKE__GROUP_BYTES_PER_MS / 4) : 0;
    slot->abridge_ns = cake__groups_after_ms(groups, ABRIDGE_MS);
    cake__group_send_reply(replica->group,
                           &(cake__group_reply_t){request->node_id, request->run, request->sequence, slot->generation,
                                                  cake__buf_slice(&slot->bytes), request->term});
}

void cake__replica_queue_execution(cake__group_replica_t *replica, const cake__group_request_t *request)
{
    slot_t *slot = find_slot(replica, request);
    if (request->term != replica->raft.hard.term)
        return;
    if (slot != NULL && request->sequence <= slot->request.sequence) {
        if (request->sequence == slot->request.sequence && slot->stage == SLOT_ANSWERED &&
            slot->resend_ns <= replica->group->groups->now_ns)
            send_slot_reply(replica, slot);
        return;
    }
    cake__buf_t items = {.alloc = replica->group->groups->alloc};
    cake__put_bytes(&items, request->items.data, request->items.len);
    if (items.err != 0 || (slot == NULL && (slot = add_slot(replica, request->node_id)) == NULL)) {
        cake__buf_free(&items);
        return;
    }
    cake__buf_free(&slot->bytes);
    cake__buf_free(&slot->abridged);
    slot->bytes = items;
    slot->request = *request;
    slot->request.items = cake__buf_slice(&items);
    slot->stage = SLOT_QUEUED;
    cake__group_touch(replica->group);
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

static void prepare_execution(attempt_t *attempt)
{
    const cake__group_replica_t *replica = attempt->job.replica;
    attempt->logged.alloc = attempt->references.alloc = replica->group->groups->alloc;
    attempt->may_repeat =
        cake__node_understands(replica->group->groups->node, attempt->request.node_id, CAKE__FEATURE_BOUNDS);
    attempt->execution = cake__replica_describe_execution(replica, attempt->request.node_id);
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
    cake__group_entry_encode(groups, &header, &entry);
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

static int log_attempt(attempt_t *attempt)
{
    cake__group_replica_t *replica = attempt->job.replica;
    const cake_slice_t effects = cake__buf_slice(&attempt->effects);
    replica->speculation->is_loaded = attempt->item_count >= CAKE__GATHER_CALLS;
    if (attempt->outcome == CAKE__POSTPONED)
        return log_own_effects(replica, effects);
    attempt->generation = attempt->request.generation;
    const cake_slice_t results = results_for_log(attempt);
    cake__buf_t shortened = {.alloc = attempt->references.alloc};
    const int err = log_effects(replica, attempt->request, results,
                                cake__references_insert(results, &attempt->references, &shortened), effects);
    cake__buf_free(&shortened);
    return err;
}

/* An outcome that fits into no entry or reply is undone, and each of its items fails with CAKE_ETOOBIG. */
static void reject_if_too_large(attempt_t *attempt)
{
    cake__group_replica_t *replica = attempt->job.replica;
    cake__buf_t *results = &attempt->results;
    size_t count = 0;
    if (results->err != 0 || results->len + attempt->effects.len <= replica->group->groups->peers->limits.outcome_bytes)
        return;
    for (size_t at = 0; at < results->len; count++)
        at += 8 + (size_t)cake__load_le(results->data + at + 4, 4);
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

static void keep_results(attempt_t *attempt, slot_t *slot)
{
    const cake__buf_t empty = {.alloc = attempt->results.alloc};
    if (attempt->results.len >= attempt->execution.batch_bytes / 4 &&
        results_for_log(attempt).len < attempt->results.len) {
        slot->abridged = attempt->logged;
        attempt->logged = empty;
    }
    cake__buf_free(&slot->bytes);
    slot->bytes = attempt->results;
    attempt->results = empty;
}

/* Every attempt ends here, whatever its outcome. Returns whether the request has to continue on a worker. */
static bool conclude_attempt(attempt_t *attempt)
{
    cake__group_replica_t *replica = attempt->job.replica;
    reject_if_too_large(attempt);
    const bool has_effects = attempt->effects.len > 0;
    const bool is_current = cake__replica_leads(replica) && replica->raft.hard.term == attempt->request.term;
    slot_t *slot = is_current ? find_slot(replica, &attempt->request) : NULL;
    const int err = settle_effects(attempt, is_current);
    if (slot == NULL || slot->request.sequence != attempt->request.sequence)
        return false;
    if (err != 0)
        (void)cake__group_wake_after(replica->group, CAKE__GROUP_RETRY_MS);
    if (err != 0 || attempt->outcome == CAKE__POSTPONED) {
        slot->stage = SLOT_QUEUED;
        if (attempt->items.data != NULL) {
            cake__buf_free(&slot->bytes);
            slot->bytes = attempt->items;
            slot->request.items = cake__buf_slice(&slot->bytes);
            attempt->items = (cake__buf_t){.alloc = slot->bytes.alloc};
        }
        return err == 0 && replica->phase == CAKE__MACHINE_IDLE;
    }
    if (!has_effects)
        (void)cake__replica_step(replica, (cake__raft_event_t){.kind = CAKE__RAFT_READ});
    slot->stage = SLOT_WAITING;
    slot->barrier = (cake__raft_barrier_t){.round = has_effects ? 0 : cake__raft_read_barrier(&replica->raft).round,
                                           .index = replica->speculation->index};
    slot->generation = attempt->generation;
    keep_results(attempt, slot);
    return false;
}

static void free_buffers(attempt_t *attempt)
{
    cake__buf_free(&attempt->items);
    cake__buf_free(&attempt->results);
    cake__buf_free(&attempt->effects);
    cake__buf_free(&attempt->logged);
    cake__buf_free(&attempt->references);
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
static void move_to_worker(const attempt_t *postponed, slot_t *slot)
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
                           .items = slot->bytes,
                           .results.alloc = groups->alloc,
                           .effects.alloc = groups->alloc};
    slot->bytes = (cake__buf_t){.alloc = groups->alloc};
    prepare_execution(attempt);
    attempt->executor->is_busy = true;
    slot->stage = SLOT_RUNNING;
    replica->phase = CAKE__MACHINE_BUSY;
    replica->phase_ns = CAKE_NEVER;
    cake__replica_submit(&attempt->job, run_on_worker);
}

static void start_attempt(cake__group_replica_t *replica, slot_t *slot)
{
    const cake_alloc_t *alloc = replica->group->groups->alloc;
    cake__buf_t *scratch = &replica->group->groups->scratch; /* The effects reuse this buffer until the next tick. */
    attempt_t attempt = {.job.replica = replica,
                         .executor = cake__group_executor(replica->group),
                         .request = slot->request,
                         .is_refused = cake__replica_has_clock_dispute(replica),
                         .results.alloc = alloc,
                         .effects = *scratch};
    *scratch = (cake__buf_t){.alloc = alloc};
    cake__buf_clear(&attempt.effects);
    cake__group_reply_t known = {.sequence = slot->request.sequence};
    const bool is_new = cake__group_machine_admits(&replica->machine, &slot->request, &known);
    attempt.generation = known.generation;
    prepare_execution(&attempt);
    if (is_new && attempt.is_refused)
        refuse_items(&attempt);
    else if (is_new)
        run_items(&attempt, false);
    else if (known.sequence == slot->request.sequence)
        cake__put_bytes(&attempt.results, known.results.data, known.results.len);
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

static void abridge_if_due(cake_group_t *group, slot_t *slot)
{
    if (slot->stage != SLOT_ANSWERED || slot->abridged.data == NULL || !cake__group_is_due(group, slot->abridge_ns))
        return;
    cake__buf_free(&slot->bytes);
    slot->bytes = slot->abridged;
    slot->abridged = (cake__buf_t){.data = NULL};
}

void cake__replica_execute(cake__group_replica_t *replica)
{
    const uint64_t confirmed = cake__raft_confirmed_round(&replica->raft);
    if (may_execute(replica) && cake__state_checksum_needs_checkpoint(replica) && cake__state_checksum_verify(replica))
        log_checkpoint(replica);
    for (slot_t *slot = replica->speculation->slots; slot != NULL; slot = slot->next) {
        if (slot->stage == SLOT_WAITING && slot->barrier.round <= confirmed &&
            slot->barrier.index <= replica->raft.commit)
            send_slot_reply(replica, slot);
        else if (slot->stage == SLOT_QUEUED && may_execute(replica) && !cake__state_checksum_doubts_leader(replica) &&
                 (cake__replica_may_use_clock(replica) || cake__replica_has_clock_dispute(replica)) &&
                 cake__state_checksum_verify(replica))
            start_attempt(replica, slot);
        abridge_if_due(replica->group, slot);
    }
    if (replica->speculation->announce_ns != 0 &&
        cake__group_is_due(replica->group, replica->speculation->announce_ns)) {
        replica->speculation->announce_ns = 0;
        (void)cake__replica_step(replica, (cake__raft_event_t){.kind = CAKE__RAFT_ANNOUNCE_COMMIT});
    }
}
