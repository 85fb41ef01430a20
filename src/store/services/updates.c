/* updates.c follows the local copy with a watch, the *source*, and passes its changes to the state in batches.
 *
 *     position   format u8, version u32, identity u64, is_reconciling u8, fingerprint u64, position of the source
 *     change     flags u8, timestamp u64, expiry time varint, key string, 0 u8, value string, 0 u8
 *
 * Writes never wait for a state. If the queue is full, the source falls behind, and later reads the latest versions.
 *
 * A source that may have missed deletes continues if the service lists its keys. The state is then *reconciled*: each
 * of its keys that the copy lacks is deleted. The position records that until the end, so a crash repeats the work. */
#include <stdlib.h>

#include "base/random.h"
#include "base/sort.h"
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/services/services.h"
#include "store/watching/from_watch.h"
#include "store/watching/position.h"

#define FORMAT          1u
#define QUEUE_BYTES     (1u << 20)
#define ALL_QUEUE_BYTES (64u << 20) /* The queues of all shards of a keyspace have at most this size together. */
#define LINGER_MS       100u        /* A change waits this long for others, unless a request needs it. */
#define BATCH_LIMIT_MAX 65536u
#define BATCH_MS        150u  /* The limit of a batch adapts so that `apply` needs at least this time. */
#define UNREADABLE_MS   5000u /* A state fails if its source has not been able to read for this long. */
#define EXPIRY_LAG_MS   500u  /* A state is not ready while an expiry has been due for this long. */

enum { IS_DELETE = 1, IS_EXPIRED = 2 };

/* ---- The queue --------------------------------------------------------------------------------------------------- */

static size_t queue_limit(const cake__service_state_t *state)
{
    const cake__store_shard_t *shard = state->copy.shard;
    return shard == NULL ? QUEUE_BYTES
                         : cake__min_u64(QUEUE_BYTES, ALL_QUEUE_BYTES / shard->keyspace->definition.shard_count);
}

/* Returns how many more changes the queue accepts. */
static size_t room_of(const cake__service_state_t *state)
{
    const size_t limit = state->has_suspect ? 0 : state->service->batch_limit;
    const bool is_full = state->queue.len >= queue_limit(state) || state->queue.err != 0 || state->queue_count >= limit;
    return is_full || state->must_rebuild ? 0 : limit - state->queue_count;
}

static uint64_t hash_of(cake_slice_t key)
{
    return cake__hash_bytes(key.data, key.len);
}

static bool is_suspect(const cake__service_state_t *state, cake_slice_t key)
{
    return state->suspect_count > 0 && bsearch(&(uint64_t){hash_of(key)}, state->suspects, state->suspect_count,
                                               sizeof *state->suspects, cake__compare_u64) != NULL;
}

static void enqueue(cake__service_state_t *state, const cake_change_t *change)
{
    cake__buf_t *queue = &state->queue;
    if (state->queue_count++ == 0)
        state->queued_ns = cake__now_ns(state->service->store->env);
    state->has_suspect |= is_suspect(state, change->key);
    cake__put_u8(queue, (uint8_t)((change->is_delete ? IS_DELETE : 0) | (change->is_expired ? IS_EXPIRED : 0)));
    cake__put_u64(queue, change->timestamp);
    cake__put_varint(queue, change->expires_ms);
    cake__put_string(queue, change->key);
    cake__put_u8(queue, 0);
    cake__put_string(queue, change->value);
    cake__put_u8(queue, 0);
}

static cake_slice_t read_text(cake__reader_t *reader)
{
    const size_t len = (size_t)cake__get_varint(reader);
    return cake__slice(cake__get_bytes(reader, len + 1), len);
}

cake_change_t cake__updates_read_change(const cake__shard_service_t *service, cake__reader_t *reader)
{
    const unsigned flags = cake__get_u8(reader);
    cake_change_t change = {
        .keyspace = service->keyspace, .is_delete = (flags & IS_DELETE) != 0, .is_expired = (flags & IS_EXPIRED) != 0};
    change.timestamp = cake__get_u64(reader);
    change.expires_ms = cake__get_varint(reader);
    change.key = read_text(reader);
    change.value = read_text(reader);
    return change;
}

/* ---- The source -------------------------------------------------------------------------------------------------- */

/* The keys are listed only after the queued changes have been applied, because these may add a deleted document. */
static void begin_reconciling(cake__service_state_t *state)
{
    state->is_reconciling = state->is_page_obsolete = true;
    state->is_batch_due |= state->queue_count > 0;
    cake__buf_clear(&state->after);
}

static void on_change(void *arg, const cake_change_t *change)
{
    cake__service_state_t *state = arg;
    cake__from_watch_t *source = state->source;
    if (!change->is_reset) {
        enqueue(state, change);
    } else {
        state->tickets.marked = state->tickets.reported;
        if (cake__round_knows_nothing(&source->round))
            state->must_rebuild = true;
        else
            begin_reconciling(state);
    }
    if (!source->tells_commit)
        source->credit = room_of(state);
    cake__service_state_wake(state);
}

int cake__updates_start(cake__service_state_t *state, cake_slice_t position)
{
    const cake_shard_service_t *spec = &state->service->spec;
    cake__reader_t reader = cake__reader(position.data, position.len);
    const uint8_t format = cake__get_u8(&reader);
    const uint32_t version = cake__get_u32(&reader);
    const uint64_t identity = cake__get_u64(&reader);
    const bool is_reconciling = cake__get_u8(&reader) != 0;
    const uint64_t fingerprint = cake__get_u64(&reader);
    const cake_slice_t inner = cake__slice(reader.at, cake__reader_left(&reader));
    if (position.len > 0 && inner.len > 0 && (format != FORMAT || version != spec->version))
        return CAKE_EVERSION;
    if (position.len > 0 &&
        (inner.len == 0 || identity != state->copy.identity || (is_reconciling && spec->keys == NULL)))
        return CAKE_EPARSE;
    const int err = cake__from_watch_open(state->copy.held, &(cake_watch_options_t){.position = inner}, on_change,
                                          state, &state->source);
    if (err != 0)
        return err == CAKE_ENOMEM ? err : CAKE_EPARSE;
    state->source->fingerprint = state->fingerprint = fingerprint;
    state->source->owner.step = &state->advance;
    state->source->owner.bytes = queue_limit(state) / 4;
    state->source->owner.finds_deletes = spec->keys != NULL;
    state->source->credit = room_of(state);
    if (state->copy.shard != NULL)
        cake__shard_retain(state->copy.shard);
    cake__put_bytes(&state->position, inner.data, inner.len);
    if (is_reconciling)
        begin_reconciling(state);
    (void)cake__updates_issue_ticket(state);
    return 0;
}

void cake__updates_stop(cake__service_state_t *state)
{
    state->source->owner.step = NULL;
    state->source->base.stop(&state->source->base);
    state->source = NULL;
    if (state->copy.shard != NULL)
        cake__shard_unpin(state->copy.shard);
    state->tickets = (cake__service_tickets_t){0};
    state->goal = state->queue_count = state->unreadable_ns = 0;
    state->has_suspect = state->is_batch_due = state->must_rebuild = state->is_reconciling = false;
    cake__buf_free(&state->queue);
    cake__buf_free(&state->position);
    cake__buf_free(&state->after);
}

bool cake__updates_are_ahead(const cake__service_state_t *state)
{
    return state->source->state <= CAKE__WATCH_RESUMED;
}

static void grant_credit(cake__service_state_t *state)
{
    const size_t room = room_of(state);
    if (state->source->credit == 0 && room > 0)
        cake__from_watch_wake(state->source);
    state->source->credit = room;
}

/* ---- Tickets ----------------------------------------------------------------------------------------------------- */

uint64_t cake__updates_issue_ticket(cake__service_state_t *state)
{
    cake__service_state_wake(state);
    return ++state->tickets.issued;
}

bool cake__updates_have_caught_up(cake__service_state_t *state)
{
    const uint64_t epoch = state->copy.shard != NULL ? state->copy.shard->layout.epoch : 0;
    if (state->phase != CAKE__SERVICE_OPEN)
        return false;
    if (state->goal == 0 || state->goal_epoch != epoch) {
        state->goal = cake__updates_issue_ticket(state);
        state->goal_epoch = epoch;
        cake__updates_advance(state);
    }
    return cake__service_state_is_current(state) && state->tickets.applied >= state->goal;
}

/* After a start, the store still has to apply the expiries of its downtime. */
static bool awaits_expiries(const cake__service_state_t *state)
{
    return state->tickets.reported < cake__max_u64(state->goal, 1) && state->copy.held->has_deadlines &&
           cake__expiry_lags(state->service->store, EXPIRY_LAG_MS);
}

/* The watch keeps its mark until it has passed it. A mark that moved with every new ticket might never be reached. */
void cake__updates_advance(cake__service_state_t *state)
{
    cake__service_tickets_t *tickets = &state->tickets;
    if (state->queue.err != 0 || state->position.err != 0 || state->after.err != 0) {
        cake__service_state_fail(state, CAKE_ENOMEM, "the node is out of memory");
        return;
    }
    grant_credit(state);
    while (tickets->reported < tickets->issued && !state->must_rebuild) {
        if (tickets->marked == tickets->reported) {
            cake__from_watch_mark(state->source);
            tickets->marked = tickets->issued;
        }
        if (!cake__from_watch_has_passed_mark(state->source) || state->is_reconciling || awaits_expiries(state))
            break;
        tickets->reported = tickets->marked;
    }
    if (state->queue_count == 0 && !(state->is_busy && state->job.kind == CAKE__JOB_APPLY))
        tickets->applied = tickets->reported;
    CAKE_ASSERT(tickets->issued >= tickets->marked && tickets->marked >= tickets->reported &&
                tickets->reported >= tickets->applied);
}

/* The source retries a failed read forever, while the state would keep its turn and count as being built. */
static bool is_unreadable(cake__service_state_t *state)
{
    const cake__from_watch_t *source = state->source;
    cake_env_t *env = state->service->store->env;
    if (source->is_fetching)
        return false;
    if (source->result == 0 || source->state != CAKE__WATCH_BEHIND)
        state->unreadable_ns = 0;
    else if (state->unreadable_ns == 0)
        state->unreadable_ns = cake__deadline_ns(env, UNREADABLE_MS);
    return state->unreadable_ns != 0 && cake__now_ns(env) >= state->unreadable_ns;
}

/* A stored fingerprint spares the next start a reconciliation or a rebuild, if no document expires meanwhile. */
void cake__updates_tick(cake__service_state_t *state)
{
    if (is_unreadable(state)) {
        cake__service_state_fail(state, CAKE_EIO, "the node cannot read the documents of the shard: %s",
                                 cake_strerror(state->source->result));
        return;
    }
    const uint64_t fingerprint = state->is_reconciling ? 0 : cake__from_watch_fingerprint(state->source);
    state->is_batch_due |= fingerprint != 0 && fingerprint != state->fingerprint;
    if (state->is_batch_due || state->tickets.reported < state->tickets.issued)
        cake__service_state_wake(state);
}

/* ---- Batches ----------------------------------------------------------------------------------------------------- */

/* Some positions of a watch say nothing (position.h). The previous one is better, because a change may be repeated. */
static void put_position(cake__service_state_t *state, cake__buf_t *out)
{
    cake__buf_t latest = {.alloc = state->position.alloc};
    cake__from_watch_position(state->source, &latest);
    const bool keeps_previous =
        state->position.len > 0 && (latest.err != 0 || cake__position_is_anew(cake__buf_slice(&latest)));
    cake__buf_free(keeps_previous ? &latest : &state->position);
    state->position = keeps_previous ? state->position : latest;
    state->fingerprint = keeps_previous || state->is_reconciling ? 0 : cake__from_watch_fingerprint(state->source);
    cake__put_u8(out, FORMAT);
    cake__put_u32(out, state->service->spec.version);
    cake__put_u64(out, state->copy.identity);
    cake__put_u8(out, state->is_reconciling);
    cake__put_u64(out, state->fingerprint);
    cake__put_bytes(out, state->position.data, state->position.len);
}

bool cake__updates_begin_apply(cake__service_state_t *state)
{
    cake__service_job_t *job = &state->job;
    cake_env_t *env = state->service->store->env;
    const uint64_t due_ns = state->queued_ns + LINGER_MS * CAKE_NS_PER_MS;
    const bool is_needed = room_of(state) == 0 || state->tickets.reported > state->tickets.applied;
    if (!state->is_batch_due && (state->queue_count == 0 || (!is_needed && cake__now_ns(env) < due_ns))) {
        if (state->queue_count > 0 && !state->timer.is_armed)
            env->ops->timer_arm(env, &state->timer, due_ns);
        return false;
    }
    put_position(state, &job->position);
    if (job->position.err != 0 || state->position.err != 0) {
        cake__buf_free(&job->position);
        cake__service_state_fail(state, CAKE_ENOMEM, "the node is out of memory");
        return false;
    }
    job->input = state->queue;
    job->count = state->queue_count;
    state->queue = (cake__buf_t){.alloc = job->input.alloc};
    state->queue_count = 0;
    state->has_suspect = state->is_batch_due = false;
    state->tickets.sealed = state->tickets.reported;
    grant_credit(state);
    return true;
}

/* The same batch takes a millisecond in one service and a minute in another, where it would count as stuck. Small
 * batches show the fixed cost of `apply`, such as a commit, which larger batches must amortize. */
static void adapt_limit(cake__shard_service_t *service, const cake__service_job_t *job)
{
    const uint64_t elapsed_ms = job->elapsed_ns / CAKE_NS_PER_MS;
    if (job->count <= CAKE__SERVICE_SMALL_BATCH)
        service->fixed_ms = (service->fixed_ms + elapsed_ms) / 2;
    const uint64_t aim_ms = cake__min_u64(BATCH_MS + 4 * service->fixed_ms, CAKE__SERVICE_STUCK_MS / 3);
    if (elapsed_ms > 2 * aim_ms)
        service->batch_limit =
            cake__max_u64(cake__max_u64(job->count * aim_ms / elapsed_ms, service->batch_limit / 4), 1);
    else if (elapsed_ms < aim_ms && 2 * job->count > service->batch_limit)
        service->batch_limit = cake__min_u64(2 * service->batch_limit, BATCH_LIMIT_MAX);
}

void cake__updates_end_apply(cake__service_state_t *state)
{
    const cake__service_job_t *job = &state->job;
    state->tickets.applied = state->tickets.sealed;
    state->service->store->services->counts.changes += job->count;
    if (job->count > 0)
        adapt_limit(state->service, job);
}

/* A state in memory starts over after a failure, so only the keys identify the changes of the failed batch. */
static void note_suspects(cake__service_state_t *state, cake__reader_t *reader)
{
    cake__updates_forget_suspects(state);
    state->suspects = cake__malloc(state->service->store->alloc, state->job.count * sizeof *state->suspects);
    if (state->suspects == NULL)
        return;
    while (state->suspect_count < state->job.count)
        state->suspects[state->suspect_count++] = hash_of(cake__updates_read_change(state->service, reader).key);
    cake__sort(state->suspects, state->suspect_count, sizeof *state->suspects, cake__compare_u64);
}

/* If the batch has failed at a new key, the state has made progress, so the delay of the retry starts short again. */
cake_slice_t cake__updates_fail_apply(cake__service_state_t *state)
{
    const cake__service_job_t *job = &state->job;
    cake__reader_t reader = cake__reader(job->input.data, job->input.len);
    if (job->count == 1) {
        const cake_slice_t key = cake__updates_read_change(state->service, &reader).key;
        state->failures = hash_of(key) == state->failed_key ? state->failures : cake__min_u64(state->failures, 1);
        state->failed_key = hash_of(key);
        return key;
    }
    if (job->count > 1)
        note_suspects(state, &reader);
    return cake__slice(NULL, 0);
}

void cake__updates_forget_suspects(cake__service_state_t *state)
{
    cake__free(state->service->store->alloc, state->suspects);
    state->suspects = NULL;
    state->suspect_count = 0;
}

/* ---- Reconciliation ---------------------------------------------------------------------------------------------- */

/* A copy that lags behind the position lacks documents that the source will never report again. */
bool cake__updates_begin_keys(cake__service_state_t *state)
{
    if (!state->is_reconciling || state->is_batch_due || cake__updates_are_ahead(state))
        return false;
    state->job.input = state->after;
    state->after = (cake__buf_t){.alloc = state->job.input.alloc};
    state->is_page_obsolete = false;
    return true;
}

void cake__updates_end_keys(cake__service_state_t *state)
{
    const cake__service_job_t *job = &state->job;
    cake__reader_t reader = cake__reader(job->out.bytes.data, job->out.bytes.len);
    cake_slice_t key = {0};
    if (state->is_page_obsolete || state->must_rebuild)
        return;
    for (size_t i = 0; i < job->out.key_count; i++) {
        cake_record_t record;
        const bool is_known = cake_orswot_get(state->copy.held->set, &job->ids[i], &record);
        key = cake__get_string(&reader, CAKE_KEY_MAX);
        if (is_known && !record.is_tombstone)
            continue;
        enqueue(state, &(cake_change_t){
                           .key = key, .timestamp = is_known ? cake__version_hlc(&record) : 0, .is_delete = true});
        state->is_batch_due = true;
    }
    cake__put_bytes(&state->after, key.data, key.len);
    cake__put_u8(&state->after, 0);
    state->is_reconciling = job->out.key_count > 0;
    state->is_batch_due |= !state->is_reconciling;
}
