/* serve.c is the replica's side of a call. A request waits for a read barrier that began after its arrival, and then
 * until the state has applied a ticket from after that barrier. No step depends on a wall clock.
 *
 *     request   hail, version of the plan varint, service string, keyspace string, created varint, shard varint,
 *               level u8, is_probe u8, maximum age varint, body, 0 u8
 *     reply     hail, version of the plan varint, negated error u8, the answer or the cause
 *
 * The error tells the caller what to do next (call.c). */
#include <stdarg.h>
#include <stdio.h>

#include "store/reading/barrier.h"
#include "store/services/services.h"
#include "store/sharding/closure.h"
#include "store/wire/wire.h"

#define REQUESTS_MAX 4096u /* At most this many requests wait for one state. */
#define JOB_QUERIES  32u

static void refuse(cake_store_t *store, cake__service_request_t *request, int err, const char *format, ...)
    CAKE_PRINTF(4, 5);

static void refuse(cake_store_t *store, cake__service_request_t *request, int err, const char *format, ...)
{
    char cause[3 * CAKE__SERVICE_MESSAGE_MAX];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(cause, sizeof cause, format, args);
    va_end(args);
    store->services->counts.refusals += err != CAKE_ECANCELED;
    request->reply(request, err, cake__slice_str(cause));
}

/* A state whose queries fail must not pass a health probe, which calls no `query` and would therefore succeed. */
static bool is_refused_probe(const cake__service_state_t *state, const cake__service_request_t *request)
{
    return request->is_probe && cake__service_state_fails_queries(state);
}

/* A first rebuild should cure a corrupt state, so the caller waits for it. */
static void refuse_for_state(const cake__service_state_t *state, cake_store_t *store, cake__service_request_t *request)
{
    if (state != NULL && state->is_stuck)
        refuse(store, request, CAKE_ETIMEDOUT, "%s has not returned for %u seconds",
               cake__service_state_callback(state), CAKE__SERVICE_STUCK_MS / 1000);
    else if (state != NULL && (state->failures > 0 || is_refused_probe(state, request)))
        refuse(store, request, state->failures == 1 && state->is_corrupt ? CAKE_EBUSY : CAKE_EIO, "%s", state->failure);
    else if (state != NULL && state->service->is_closing)
        refuse(store, request, CAKE_ECLOSED, "the service is stopping");
    else
        refuse(store, request, CAKE_EBUSY, "the state is still being built");
}

static cake__service_request_t *request_at(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, cake__service_request_t, link);
}

static cake__service_request_t *unlink_request(cake__service_state_t *state, cake__list_t *link)
{
    CAKE_ASSERT(state->request_count > 0);
    state->request_count--;
    cake__list_remove(link);
    return request_at(link);
}

bool cake__service_request_is_canceled(const cake__service_request_t *request)
{
    return request->rpc != NULL ? cake_rpc_is_canceled(request->rpc) : atomic_load(&request->is_canceled);
}

/* ---- Barriers ---------------------------------------------------------------------------------------------------- */

static void on_barrier(const cake_result_t *result, void *arg)
{
    cake__shared_barrier_t *barrier = arg;
    cake__service_state_t *state = barrier->state;
    const cake_consistency_t level = (cake_consistency_t)(barrier - state->barriers);
    barrier->is_running = false;
    cake__service_state_wake(state);
    if (barrier->is_obsolete)
        return;
    if (result->err == 0) {
        barrier->passed_ns = barrier->started_ns;
        barrier->ticket = cake__updates_issue_ticket(state);
    }
    CAKE_LIST_FOR_EACH_SAFE(link, &state->requests)
    {
        cake__service_request_t *request = request_at(link);
        if (request->level != level || !request->is_in_barrier || request->ticket != 0)
            continue;
        if (result->err == 0)
            request->ticket = barrier->ticket;
        else
            refuse(state->service->store, unlink_request(state, link), result->err, "%s", result->message);
    }
}

/* Returns 0 or an error. A barrier begins later than this function, so its recorded start errs on the safe side. */
static int start_barrier(cake__service_state_t *state, cake_consistency_t level)
{
    cake_store_t *store = state->service->store;
    cake__shared_barrier_t *barrier = &state->barriers[level];
    const char *name = state->copy.shard != NULL ? state->copy.shard->name : state->service->keyspace;
    const int err = cake__read_barrier(store, cake__slice_str(name), level, on_barrier, barrier);
    if (err != 0)
        return err;
    barrier->is_running = true;
    barrier->is_obsolete = false;
    barrier->started_ns = cake__now_ns(store->env);
    CAKE_LIST_FOR_EACH(link, &state->requests)
    {
        request_at(link)->is_in_barrier |= request_at(link)->level == level;
    }
    return 0;
}

void cake__service_requests_forget_barriers(cake__service_state_t *state)
{
    for (size_t i = 0; i < CAKE_COUNT_OF(state->barriers); i++) {
        state->barriers[i].is_obsolete = true;
        state->barriers[i].ticket = 0;
    }
}

bool cake__service_requests_have_barriers(const cake__service_state_t *state)
{
    bool is_running = false;
    for (size_t i = 0; i < CAKE_COUNT_OF(state->barriers); i++)
        is_running |= state->barriers[i].is_running;
    return is_running;
}

/* ---- Waiting and answering --------------------------------------------------------------------------------------- */

static bool may_answer(const cake__service_state_t *state, const cake__service_request_t *request)
{
    return request->ticket != 0 && request->ticket <= state->tickets.applied;
}

void cake__service_requests_advance(cake__service_state_t *state)
{
    cake_store_t *store = state->service->store;
    const uint64_t now_ns = cake__now_ns(store->env);
    CAKE_LIST_FOR_EACH_SAFE(link, &state->requests)
    {
        cake__service_request_t *request = request_at(link);
        int err = 0;
        if (!cake__service_state_is_current(state))
            refuse_for_state(state, store, unlink_request(state, link));
        else if (now_ns >= request->deadline_ns || cake__service_request_is_canceled(request))
            refuse(store, unlink_request(state, link), CAKE_ECANCELED, "the state has not caught up in time");
        else if (request->is_probe && may_answer(state, request))
            request->reply(unlink_request(state, link), 0, cake__slice(NULL, 0));
        else if (request->ticket == 0 && !state->barriers[request->level].is_running)
            err = start_barrier(state, request->level);
        if (err != 0)
            refuse(store, unlink_request(state, link), err, "%s", cake_strerror(err));
    }
}

bool cake__service_requests_begin_queries(cake__service_state_t *state)
{
    unsigned count = 0;
    CAKE_LIST_FOR_EACH_SAFE(link, &state->requests)
    {
        cake__service_request_t *request = request_at(link);
        if (count == JOB_QUERIES || request->is_probe || !may_answer(state, request))
            continue;
        cake__service_output_init(&request->out, state->service->store->alloc);
        cake__list_push_back(&state->job.requests, &unlink_request(state, link)->link);
        count++;
    }
    return count > 0;
}

/* An invalid request and an answer that is too large say nothing about the state. */
static void note_query(cake__service_state_t *state, const cake__service_request_t *request)
{
    if (request->err == 0)
        state->query_failures = 0;
    if (request->err == 0 || request->err == CAKE_EINVAL || request->err == CAKE_ETOOBIG || state->failures > 0)
        return;
    state->query_failures++;
    state->query_failed_ns = cake__now_ns(state->service->store->env);
    (void)snprintf(state->failure, sizeof state->failure, "query has failed: %s", request->out.message);
}

/* The queries that have not run keep their places at the front. */
void cake__service_requests_end_queries(cake__service_state_t *state)
{
    cake__list_t *front = state->requests.next;
    cake_store_t *store = state->service->store;
    for (cake__list_t *link; (link = cake__list_pop_front(&state->job.requests)) != NULL;) {
        cake__service_request_t *request = request_at(link);
        cake__buf_t answer = request->out.bytes;
        if (!request->has_run) {
            cake__list_insert_before(front, link);
            state->request_count++;
            continue;
        }
        if (request->err == CAKE_ECORRUPT && state->phase == CAKE__SERVICE_OPEN)
            cake__service_state_fail(state, request->err, "query has failed: %s", request->out.message);
        note_query(state, request);
        store->services->counts.answers += request->err == 0;
        if (request->err == 0)
            request->reply(request, 0, cake__buf_slice(&answer));
        else if (request->err == CAKE_EINVAL)
            request->reply(request, request->err, cake__slice_str(request->out.message));
        else
            refuse(store, request, request->err == CAKE_ETOOBIG ? request->err : CAKE_EIO, "query has failed: %s",
                   request->out.message);
        cake__buf_free(&answer);
    }
}

/* ---- Arriving requests ------------------------------------------------------------------------------------------- */

static bool is_recent(const cake__service_request_t *request, uint64_t started_ns, uint64_t now_ns)
{
    return (now_ns - started_ns) / CAKE_NS_PER_MS < request->max_age_ms;
}

static void add_request(cake__service_state_t *state, cake__service_request_t *request)
{
    const cake__shared_barrier_t *barrier = &state->barriers[request->level];
    const uint64_t now_ns = cake__now_ns(state->service->store->env);
    request->has_run = false;
    request->ticket = request->level == CAKE_NONE                      ? state->tickets.applied
                      : is_recent(request, barrier->passed_ns, now_ns) ? barrier->ticket
                                                                       : 0;
    request->is_in_barrier =
        barrier->is_running && !barrier->is_obsolete && is_recent(request, barrier->started_ns, now_ns);
    cake__list_init(&request->link);
    cake__list_push_back(&state->requests, &request->link);
    state->request_count++;
    cake__service_state_wake(state);
}

/* A node whose name is closed may not know yet that the keyspace is sharded, and would answer from an empty copy. */
static bool is_replica(cake_store_t *store, const cake__service_request_t *request, const cake__sharded_t *sharded)
{
    if (sharded == NULL)
        return request->created == 0 && request->index == 0 && store->is_joined &&
               !cake__name_is_closed(store, request->keyspace);
    return request->created == sharded->definition.created && request->index < sharded->definition.shard_count &&
           cake__shard_is_local(&sharded->shards[request->index]);
}

static void note_missing(cake_store_t *store, const cake__service_request_t *request)
{
    cake__services_t *services = store->services;
    services->missing.time_ns = cake__max_u64(cake__now_ns(store->env), 1);
    (void)snprintf(services->missing.name, sizeof services->missing.name, "%.*s", (int)request->service.len,
                   (const char *)request->service.data);
    (void)snprintf(services->missing.keyspace, sizeof services->missing.keyspace, "%.*s", (int)request->keyspace.len,
                   (const char *)request->keyspace.data);
}

void cake__service_request_serve(cake_store_t *store, cake__service_request_t *request)
{
    const cake__sharded_t *sharded = cake__sharded_find(store, request->keyspace);
    cake__shard_service_t *service = cake__service_named(store, request->keyspace, request->service);
    if (!is_replica(store, request, sharded)) {
        refuse(store, request, CAKE_ENOTJOINED, "the node is no replica of the shard");
        return;
    }
    if (service == NULL) {
        if (sharded != NULL ||
            request->rpc != NULL) /* A node that only calls is a replica of each unsharded keyspace. */
            note_missing(store, request);
        refuse(store, request, CAKE_ENOTFOUND, "the node does not run the service");
        return;
    }
    const cake__store_shard_t *shard = sharded != NULL ? &sharded->shards[request->index] : NULL;
    cake__service_state_t *state = service->states[request->index];
    if (state == NULL || state->copy.shard != shard) {
        cake__service_review_later(service);
        refuse_for_state(NULL, store, request);
    } else if (!cake__service_state_is_current(state) || is_refused_probe(state, request)) {
        refuse_for_state(state, store, request);
    } else if (state->request_count >= REQUESTS_MAX) {
        refuse(store, request, CAKE_EBUSY, "%u requests are already waiting for the state", REQUESTS_MAX);
    } else {
        add_request(state, request);
    }
}

/* ---- Messages ---------------------------------------------------------------------------------------------------- */

typedef struct {
    cake__service_request_t request;
    cake_store_t *store;
} remote_t;

void cake__service_request_encode(cake_store_t *store, const cake__service_request_t *request, cake__buf_t *out)
{
    cake__put_hail(store, out);
    cake__put_varint(out, store->sharding->version);
    cake__put_string(out, request->service);
    cake__put_string(out, request->keyspace);
    cake__put_varint(out, request->created);
    cake__put_varint(out, request->index);
    cake__put_u8(out, (uint8_t)request->level);
    cake__put_u8(out, request->is_probe);
    cake__put_varint(out, request->max_age_ms);
}

int cake__service_request_decode(cake__reader_t *reader, cake__service_request_t *request)
{
    request->service = cake__get_string(reader, CAKE_SHARD_SERVICE_NAME_MAX);
    request->keyspace = cake__get_string(reader, CAKE_KEYSPACE_NAME_MAX);
    request->created = cake__get_varint(reader);
    request->index = cake__get_varint(reader);
    const uint8_t level = cake__get_u8(reader);
    request->is_probe = cake__get_u8(reader) != 0;
    request->max_age_ms = cake__get_varint(reader);
    const size_t len = cake__reader_left(reader);
    if (reader->err != 0 || level > CAKE_ALL || len == 0 || len > CAKE_SHARD_REQUEST_MAX + 1 || reader->end[-1] != 0 ||
        !cake__service_names_are_valid(request->keyspace, request->service))
        return CAKE_EPARSE;
    request->level = (cake_consistency_t)level;
    request->body = cake__slice(reader->at, len - 1);
    return 0;
}

static void send_reply(cake__service_request_t *request, int err, cake_slice_t body)
{
    remote_t *remote = CAKE_CONTAINER_OF(request, remote_t, request);
    cake_store_t *store = remote->store;
    cake__buf_t head = {.alloc = store->alloc};
    cake__put_hail(store, &head);
    cake__put_varint(&head, store->sharding->version);
    cake__put_u8(&head, (uint8_t)-err);
    const cake_slice_t parts[] = {cake__buf_slice(&head), body};
    if (head.err == 0)
        (void)cake_rpc_replyv(request->rpc, parts, CAKE_COUNT_OF(parts));
    else
        (void)cake_rpc_fail(request->rpc, head.err, NULL);
    cake__buf_free(&head);
    cake__free(store->alloc, remote);
}

void cake__handle_query(cake_rpc_call_t *call, void *arg)
{
    cake_store_t *store = arg;
    cake__reader_t reader;
    cake__hail_t hail;
    int err = cake__open_request(store, call, &reader, &hail);
    cake__peer_t *peer = err == 0 ? cake__peer_heard(store, &hail) : NULL;
    const uint64_t version = cake__get_varint(&reader);
    if (peer != NULL)
        cake__plan_heard(peer, version);
    remote_t *remote = err == 0 ? cake__calloc(store->alloc, 1, sizeof *remote) : NULL;
    err = err != 0 ? err : remote == NULL ? CAKE_ENOMEM : cake__service_request_decode(&reader, &remote->request);
    if (err != 0) {
        cake__free(store->alloc, remote);
        (void)cake_rpc_fail(call, err, NULL);
        return;
    }
    remote->store = store;
    remote->request.rpc = call;
    remote->request.deadline_ns = cake_rpc_deadline_ns(call);
    remote->request.reply = send_reply;
    cake__service_request_serve(store, &remote->request);
}
