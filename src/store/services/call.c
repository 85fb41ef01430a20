/* call.c is the caller's side of a call. A call has one *part* for each shard, and a part makes *attempts* at replicas
 * until one of them answers.
 *
 * A refusal moves on to the next replica immediately, and a slow attempt is *hedged* by a further one. After a *pass*
 * over all replicas, the part fails, unless a refusal was temporary. A caller thus waits for a state that is being
 * built, but learns of a failed state or a lost quorum without delay.
 *
 * The requests do not use sharding/forward.h, where a large answer would delay the writes in the same message. */
#include <stdio.h>

#include "base/random.h"
#include "store/documents/lane.h"
#include "store/replicas/features.h"
#include "store/services/services.h"
#include "store/sharding/levels.h"
#include "store/sharding/poll.h"
#include "store/wire/wire.h"

#define TIMEOUT_MS    10000u
#define HEDGE_MIN_MS  20u
#define HEDGE_FACTOR  3u /* An attempt is hedged after this multiple of the replica's mean latency. */
#define PAUSE_MIN_MS  5u
#define PAUSE_MAX_MS  200u
#define HALF_LIFE_MS  1000u /* An old mean fades, so that a replica that was slow gets requests again. */
#define EQUAL_MS      5u    /* Differences of latency below this time hardly affect the choice of a replica. */
#define NAMED_SHARDS  16u
#define MESSAGE_BYTES 1000u

typedef struct {
    cake_shard_answer_t answer;
    cake__buf_t body;      /* This is the answer, or the causes of the latest pass. */
    cake__list_t attempts; /* These attempts are running. */
    bool is_done;
    bool may_repeat;   /* A refusal of this pass was temporary. */
    bool is_new_pass;  /* The causes belong to the previous pass. */
    uint64_t epoch;    /* The pass began in this epoch of the shard. */
    uint64_t due_ns;   /* The next attempt starts at this time. */
    uint64_t pause_ms; /* The next pass waits this long. */
    unsigned tried_count;
    uint16_t tried[CAKE__MEMBERS_MAX];
} part_t;

/* The results outlive the call if a blocking caller receives them. */
typedef struct {
    int err;
    char message[MESSAGE_BYTES];
    size_t count;
    part_t *parts; /* This block also holds the array of pointers for the callback. */
    size_t bytes;  /* The answers have this many bytes. */
} results_t;

typedef struct {
    cake_gate_t gate;
    results_t results;
} waiter_t;

typedef struct {
    cake__list_t link;
    cake_post_t post;
    cake_store_t *store;
    cake__service_request_t request; /* The attempts copy this request, and set its shard. */
    int slot;                        /* This is the hash slot of the key, or -1. */
    uint64_t timeout_ms;
    cake_shard_answers_fn fn;
    void *arg;
    waiter_t *waiter; /* This is NULL unless the caller blocks. */
    size_t size;
    unsigned references;      /* The unfinished call and each attempt have one. */
    cake__sharded_t *sharded; /* The parts belong to this keyspace, which is NULL if it is unsharded. */
    results_t results;
    cake_deferred_t pump;
    cake_timer_t timer;
    char bytes[]; /* These are the two names and the body. */
} call_t;

/* A local attempt lasts until its query returns, which may be long after the call. */
typedef struct {
    cake__list_t link;
    call_t *call;
    part_t *part;       /* This is NULL if nobody waits for the result. */
    cake__peer_t *peer; /* This is NULL for this node. */
    uint64_t sent_ns;
    cake__outcall_t *outcall;
    cake__service_request_t request;
} attempt_t;

static void release_call(call_t *call)
{
    cake_store_t *store = call->store;
    if (--call->references > 0)
        return;
    __atomic_fetch_sub(&store->services->call_bytes, call->size, __ATOMIC_RELAXED);
    cake__free(store->alloc, call);
    store->lanes->reads_running--;
    cake__store_check_stopped(store);
}

static cake__store_shard_t *shard_of(const call_t *call, const part_t *part)
{
    return call->sharded != NULL ? &call->sharded->shards[part->answer.shard] : NULL;
}

/* ---- Choosing a replica ------------------------------------------------------------------------------------------ */

static cake__query_load_t *load_of(cake_store_t *store, cake__peer_t *peer)
{
    return peer != NULL ? &peer->queries : &store->services->own_load;
}

static uint16_t id_of(const cake_store_t *store, const cake__peer_t *peer)
{
    return peer != NULL ? peer->node_id : store->node->id;
}

static uint64_t mean_of(const cake__query_load_t *load, uint64_t now_ns)
{
    return load->mean_ns >> cake__min_u64((now_ns - load->sampled_ns) / (HALF_LIFE_MS * CAKE_NS_PER_MS), 63);
}

/* An attempt that was given up shows only that the replica is at least that slow. */
static void sample_latency(const attempt_t *attempt, bool has_answered)
{
    cake__query_load_t *load = load_of(attempt->call->store, attempt->peer);
    const uint64_t now_ns = cake__now_ns(attempt->call->store->env);
    const uint64_t mean_ns = mean_of(load, now_ns), latency_ns = now_ns - attempt->sent_ns;
    if (!has_answered && latency_ns <= mean_ns)
        return;
    load->mean_ns = mean_ns == 0 ? latency_ns : mean_ns - mean_ns / 16 + latency_ns / 16;
    load->sampled_ns = now_ns;
}

typedef struct {
    const call_t *call;
    const part_t *part;
    bool stays_near; /* The request must not leave this data center. */
    bool is_found;
    bool awaits_gossip; /* This node has just started, and has not heard of a replica yet. */
    cake__peer_t *peer;
    unsigned rank;
    uint64_t cost;
} choice_t;

static bool is_near(const cake_store_t *store, const cake__peer_t *peer)
{
    return peer == NULL || strcmp(peer->data_center, cake_node_data_center(store->node)) == 0;
}

/* A replica that seems well comes first, then one in this data center, and then the one that should answer soonest. The
 * last bits of the cost break ties at random. */
static void consider(choice_t *choice, cake__peer_t *peer)
{
    cake_store_t *store = choice->call->store;
    for (unsigned i = 0; i < choice->part->tried_count; i++) {
        if (choice->part->tried[i] == id_of(store, peer))
            return;
    }
    choice->awaits_gossip |= peer != NULL && !peer->is_member && peer->status == CAKE_SUSPECT;
    if ((peer == NULL ? choice->call->request.is_probe : !cake__peer_is_there(peer)) ||
        (choice->stays_near && !is_near(store, peer)))
        return;
    const bool is_unwell = peer == NULL ? cake__lanes_are_stuck(store) : peer->status == CAKE_SUSPECT || peer->refuses;
    const unsigned rank = 2u * is_unwell + !is_near(store, peer);
    const cake__query_load_t *load = load_of(store, peer);
    const uint64_t cost = (mean_of(load, cake__now_ns(store->env)) + EQUAL_MS * CAKE_NS_PER_MS) * (load->running + 1) +
                          cake__mix64(store->node->rotation++) % (EQUAL_MS * CAKE_NS_PER_MS);
    if (!choice->is_found || rank < choice->rank || (rank == choice->rank && cost < choice->cost))
        *choice = (choice_t){choice->call, choice->part, choice->stays_near, true, false, peer, rank, cost};
}

/* A data center without a replica has no local quorum, so its calls use the quorum of all replicas. */
static cake_consistency_t level_for(const call_t *call, const cake__store_shard_t *shard)
{
    if (call->request.level != CAKE_LOCAL_QUORUM || shard == NULL)
        return call->request.level;
    const cake__layout_t *layout = &shard->layout;
    const cake__members_t near = cake__layout_in_zone(layout, call->store->sharding->zone);
    return (near & cake__layout_voters(layout)) != 0      ? CAKE_LOCAL_QUORUM
           : (near & cake__layout_receivers(layout)) != 0 ? CAKE_EACH_QUORUM
                                                          : CAKE_QUORUM;
}

static choice_t choose_replica(const call_t *call, const part_t *part)
{
    const cake__store_shard_t *shard = shard_of(call, part);
    choice_t choice = {call, part, level_for(call, shard) == CAKE_LOCAL_QUORUM};
    if (part->tried_count == CAKE_COUNT_OF(part->tried))
        return choice;
    if (shard == NULL || cake__shard_is_local(shard))
        consider(&choice, NULL);
    if (shard == NULL) {
        CAKE_LIST_FOR_EACH(link, &call->store->peers->all)
        {
            if (CAKE_CONTAINER_OF(link, cake__peer_t, link)->is_replica)
                consider(&choice, CAKE_CONTAINER_OF(link, cake__peer_t, link));
        }
    }
    for (unsigned i = 0; shard != NULL && shard->layout.load == 0 && i < shard->layout.count; i++) {
        if (cake__members_have(cake__layout_voters(&shard->layout), i) && cake__shard_peer(shard, i) != NULL)
            consider(&choice, cake__shard_peer(shard, i));
    }
    return choice;
}

/* ---- The results of attempts ------------------------------------------------------------------------------------- */

/* A node ID of 0 gives a cause of the whole shard. */
static void add_cause(part_t *part, uint16_t node_id, int err, cake_slice_t cause)
{
    char prefix[16];
    if (part->is_new_pass)
        cake__buf_clear(&part->body);
    part->is_new_pass = false;
    if (part->body.len > 0)
        cake__put_bytes(&part->body, "; ", 2);
    if (node_id != 0)
        cake__put_bytes(&part->body, prefix, (size_t)snprintf(prefix, sizeof prefix, "node %u: ", node_id));
    cake__put_bytes(&part->body, cause.data, cake__min_u64(cause.len, MESSAGE_BYTES));
    part->answer.err = err;
}

static void end_part(call_t *call, part_t *part)
{
    part->is_done = true;
    for (cake__list_t *link; (link = cake__list_pop_front(&part->attempts)) != NULL;) {
        attempt_t *attempt = CAKE_CONTAINER_OF(link, attempt_t, link);
        sample_latency(attempt, false);
        attempt->part = NULL;
        if (attempt->outcall != NULL)
            cake_call_cancel(attempt->outcall->call);
        else
            atomic_store(&attempt->request.is_canceled, true);
    }
}

static void take_answer(call_t *call, part_t *part, uint16_t node_id, cake_slice_t body)
{
    size_t *bytes = &call->store->services->answer_bytes;
    call->results.bytes += body.len;
    const bool fits =
        __atomic_add_fetch(bytes, body.len, __ATOMIC_RELAXED) <= call->store->options.pending_bytes || body.len == 0;
    cake__buf_clear(&part->body);
    if (fits)
        cake__put_bytes(&part->body, body.data, body.len);
    (void)cake__buf_reserve(&part->body, 1);
    part->answer.err = 0;
    part->answer.node_id = fits && part->body.err == 0 ? node_id : 0;
    part->is_new_pass = true;
    if (part->answer.node_id == 0)
        add_cause(part, 0, fits ? CAKE_ENOMEM : CAKE_ETOOBIG,
                  cake__slice_str(fits ? "the calling node is out of memory"
                                       : "the answers exceed the calling node's option pending_bytes"));
    end_part(call, part);
}

/* An invalid request and an answer that is too large end the part, because the other replicas would fail too. The same
 * errors of the transport say nothing about other replicas. */
static void take_result(attempt_t *attempt, int err, cake_slice_t body, bool is_from_replica)
{
    call_t *call = attempt->call;
    part_t *part = attempt->part;
    const uint16_t node_id = id_of(call->store, attempt->peer);
    if (err == 0) {
        sample_latency(attempt, true);
        take_answer(call, part, node_id, body);
        return;
    }
    add_cause(part, node_id, err, body);
    part->may_repeat |= err == CAKE_EBUSY || err == CAKE_ENOTJOINED || err == CAKE_ECONSISTENCY;
    part->due_ns = 0;
    if (err == CAKE_ENOTFOUND) { /* The replica does not run the service, and should be asked last. */
        cake__query_load_t *load = load_of(call->store, attempt->peer);
        load->mean_ns = HALF_LIFE_MS * CAKE_NS_PER_MS;
        load->sampled_ns = cake__now_ns(call->store->env);
    }
    if (is_from_replica && (err == CAKE_EINVAL || err == CAKE_ETOOBIG))
        end_part(call, part);
    if (is_from_replica && err == CAKE_EINVAL && call->results.err == 0) {
        call->results.err = err;
        (void)snprintf(call->results.message, MESSAGE_BYTES, "%.*s", (int)cake__min_u64(body.len, MESSAGE_BYTES),
                       (const char *)body.data);
    }
}

static void end_attempt(attempt_t *attempt, int err, cake_slice_t body, bool is_from_replica)
{
    call_t *call = attempt->call;
    cake_store_t *store = call->store;
    load_of(store, attempt->peer)->running--;
    cake__list_remove(&attempt->link);
    if (attempt->part != NULL) {
        take_result(attempt, err, body, is_from_replica);
        store->env->ops->defer(store->env, &call->pump);
    }
    cake__free(store->alloc, attempt);
    release_call(call);
}

static void on_local_reply(cake__service_request_t *request, int err, cake_slice_t body)
{
    end_attempt(CAKE_CONTAINER_OF(request, attempt_t, request), err, body, true);
}

static void on_remote_reply(cake_reply_t *reply, void *arg)
{
    attempt_t *attempt = arg;
    cake_store_t *store = attempt->call->store;
    cake__reader_t reader;
    cake__hail_t hail;
    const int err = cake__store_is_stopping(store)
                        ? CAKE_ECLOSED
                        : cake__open_answer(store, attempt->peer->node_id, reply, &reader, &hail);
    if (err != 0) {
        end_attempt(attempt, err, cake__slice_str(cake_strerror(err)), false);
        cake_reply_free(reply);
        return;
    }
    (void)cake__peer_heard(store, &hail);
    cake__plan_heard(attempt->peer, cake__get_varint(&reader));
    const int result = -(int)cake__get_u8(&reader);
    if (reader.err != 0)
        end_attempt(attempt, reader.err, cake__slice_str(cake_strerror(reader.err)), false);
    else
        end_attempt(attempt, result, cake__slice(reader.at, cake__reader_left(&reader)), true);
    cake_reply_free(reply);
}

/* ---- Attempts ---------------------------------------------------------------------------------------------------- */

static int send_request(attempt_t *attempt)
{
    cake_store_t *store = attempt->call->store;
    const cake__service_request_t *request = &attempt->request;
    if (!cake__peer_awaits_version(attempt->peer) && !cake__peer_understands(attempt->peer, CAKE__FEATURE_SERVICES))
        return CAKE_EVERSION;
    cake__buf_t head = {.alloc = store->alloc};
    cake__service_request_encode(store, request, &head);
    const cake_slice_t parts[] = {cake__buf_slice(&head), cake__slice(request->body.data, request->body.len + 1)};
    const uint64_t left_ms = (request->deadline_ns - attempt->sent_ns) / CAKE_NS_PER_MS + 2;
    const int err = head.err != 0 ? head.err
                                  : cake__store_call_path(store, attempt->peer->node_id,
                                                          "/" CAKE__STORE_SERVICE "/query", parts, CAKE_COUNT_OF(parts),
                                                          left_ms, on_remote_reply, attempt, &attempt->outcall);
    cake__buf_free(&head);
    return err;
}

/* Only the first hedge comes early. If all replicas are overloaded, further hedges would make that worse. */
static void start_attempt(call_t *call, part_t *part, cake__peer_t *peer, uint64_t now_ns)
{
    cake_store_t *store = call->store;
    const bool is_hedge = !cake__list_is_empty(&part->attempts);
    const uint64_t least_ms = is_hedge ? call->timeout_ms / 4 : HEDGE_MIN_MS;
    part->due_ns =
        now_ns + cake__max_u64(HEDGE_FACTOR * mean_of(load_of(store, peer), now_ns), least_ms * CAKE_NS_PER_MS);
    part->tried[part->tried_count++] = id_of(store, peer);
    attempt_t *attempt = cake__malloc(store->alloc, sizeof *attempt);
    if (attempt == NULL) {
        call->results.err = CAKE_ENOMEM;
        return;
    }
    *attempt = (attempt_t){.call = call, .part = part, .peer = peer, .sent_ns = now_ns, .request = call->request};
    attempt->request.index = part->answer.shard;
    attempt->request.level = level_for(call, shard_of(call, part));
    cake__list_init(&attempt->link);
    cake__list_push_back(&part->attempts, &attempt->link);
    call->references++;
    load_of(store, peer)->running++;
    store->services->counts.hedges += is_hedge;
    const int err = peer != NULL ? send_request(attempt) : 0;
    if (err != 0)
        end_attempt(
            attempt, err,
            cake__slice_str(err == CAKE_EVERSION ? "the node's version has no shard services" : cake_strerror(err)),
            false);
    else if (peer == NULL)
        cake__service_request_serve(store, &attempt->request);
}

static uint64_t epoch_of(const call_t *call, const part_t *part)
{
    return call->sharded != NULL ? shard_of(call, part)->layout.epoch : 0;
}

static cake__members_t lost_members(const cake__store_shard_t *shard)
{
    return cake__layout_with(&shard->layout, CAKE__MEMBER_LOST) | cake__shard_replaced_members(shard);
}

/* Returns whether the call needs replicas that are lost, in a shard that has lost its majority. Only an operator can
 * repair such a shard, so waiting for the timeout would not help. */
static bool has_lost_quorum(const call_t *call, const part_t *part)
{
    const cake__store_shard_t *shard = shard_of(call, part);
    if (shard == NULL || call->request.level <= CAKE_THREE || shard->layout.load != 0 ||
        cake__keyspace_tolerates_loss(&shard->keyspace->definition))
        return false;
    const cake__members_t lost = lost_members(shard), remaining = cake__layout_counted(&shard->layout) & ~lost;
    return lost != 0 && !cake__shard_suffices(shard, CAKE_QUORUM, remaining) &&
           !cake__shard_suffices(shard, level_for(call, shard), remaining);
}

static void name_absent_replicas(const call_t *call, part_t *part)
{
    const cake__store_shard_t *shard = shard_of(call, part);
    char text[CAKE__SHARD_TEXT_MAX];
    if (shard != NULL && shard->layout.load != 0) {
        add_cause(part, 0, CAKE_EUNAVAILABLE, cake__slice_str(cake__shard_say_closed(shard, text)));
        return;
    }
    const cake__members_t lost = shard != NULL ? lost_members(shard) : 0;
    for (unsigned i = 0; shard != NULL && i < shard->layout.count; i++) {
        const cake__shard_member_t *member = &shard->layout.members[i];
        const cake__peer_t *peer = cake__shard_peer(shard, i);
        const int err = part->answer.err != 0 ? part->answer.err : CAKE_ENOTENOUGHNODES;
        if (cake__members_have(lost, i))
            add_cause(part, member->node_id, err, cake__slice_str("the replica is lost"));
        else if ((member->flags & CAKE__MEMBER_CURRENT) != 0 && peer != NULL && !cake__peer_is_there(peer))
            add_cause(part, member->node_id, err, cake__slice_str("the node is down"));
    }
    if (part->answer.err == 0)
        add_cause(part, 0, CAKE_ENOTENOUGHNODES, cake__slice_str("no other replica is up"));
}

/* The next pass skips the replicas that are still working on the request. An unsharded keyspace may have more replicas
 * than one pass can try. */
static void end_pass(call_t *call, part_t *part)
{
    part->may_repeat |= call->sharded == NULL && part->tried_count == CAKE_COUNT_OF(part->tried);
    if (!part->may_repeat && part->epoch == epoch_of(call, part)) {
        part->due_ns = CAKE_NEVER;
        if (!cake__list_is_empty(&part->attempts))
            return;
        name_absent_replicas(call, part);
        end_part(call, part);
        return;
    }
    part->tried_count = 0;
    CAKE_LIST_FOR_EACH(link, &part->attempts)
    {
        part->tried[part->tried_count++] = id_of(call->store, CAKE_CONTAINER_OF(link, attempt_t, link)->peer);
    }
    part->may_repeat = false;
    part->is_new_pass = true;
    part->epoch = epoch_of(call, part);
    part->pause_ms = cake__min_u64(cake__max_u64(2 * part->pause_ms, PAUSE_MIN_MS), PAUSE_MAX_MS);
    part->due_ns = cake__deadline_ns(call->store->env, part->pause_ms);
}

static void give_up(call_t *call, part_t *part)
{
    part->is_new_pass = false;
    CAKE_LIST_FOR_EACH(link, &part->attempts)
    {
        add_cause(part, id_of(call->store, CAKE_CONTAINER_OF(link, attempt_t, link)->peer), CAKE_ETIMEDOUT,
                  cake__slice_str("the node has not answered in time"));
    }
    if (part->answer.err == 0)
        add_cause(part, 0, CAKE_ETIMEDOUT, cake__slice_str("the call has timed out"));
    end_part(call, part);
}

static void advance_part(call_t *call, part_t *part, uint64_t now_ns)
{
    if (!part->is_done && now_ns >= call->request.deadline_ns)
        give_up(call, part);
    if (!part->is_done && now_ns >= part->due_ns && part->tried_count > 0 && has_lost_quorum(call, part)) {
        part->is_new_pass = true;
        add_cause(part, 0, CAKE_ENOTENOUGHNODES, cake__slice_str("too few replicas remain for a quorum"));
        name_absent_replicas(call, part);
        end_part(call, part);
    }
    while (!part->is_done && now_ns >= part->due_ns && call->results.err == 0) {
        const choice_t choice = choose_replica(call, part);
        part->may_repeat |= !choice.is_found && choice.awaits_gossip;
        if (choice.is_found)
            start_attempt(call, part, choice.peer, now_ns);
        else
            end_pass(call, part);
    }
}

/* ---- Results ----------------------------------------------------------------------------------------------------- */

/* Any thread that has entered the store may call this function. */
static void free_results(cake_store_t *store, results_t *results)
{
    for (size_t i = 0; i < results->count; i++)
        cake__buf_free(&results->parts[i].body);
    __atomic_fetch_sub(&store->services->answer_bytes, results->bytes, __ATOMIC_RELAXED);
    cake__free(store->alloc, results->parts);
    *results = (results_t){0};
}

static int deliver(cake_store_t *store, results_t *results, cake_shard_answers_fn fn, void *arg)
{
    const int err = results->err;
    const cake_shard_answer_t **answers = results->count > 0 ? (void *)(results->parts + results->count) : NULL;
    for (size_t i = 0; i < results->count; i++)
        answers[i] = &results->parts[i].answer;
    fn(err, results->message, answers, results->count, arg);
    free_results(store, results);
    return err;
}

static void name_missing_shards(const call_t *call, results_t *results)
{
    char numbers[NAMED_SHARDS * sizeof ", 1023" + sizeof " and 18446744073709551615 more"] = "";
    const part_t *first = NULL;
    size_t missing = 0, len = 0;
    for (const part_t *part = results->parts; part < results->parts + results->count; part++) {
        if (part->answer.err == 0)
            continue;
        if (missing++ < NAMED_SHARDS)
            len += (size_t)snprintf(numbers + len, sizeof numbers - len, "%s%u", first == NULL ? "" : ", ",
                                    part->answer.shard);
        first = first != NULL ? first : part;
    }
    if (missing > NAMED_SHARDS)
        (void)snprintf(numbers + len, sizeof numbers - len, " and %zu more", missing - NAMED_SHARDS);
    if (first == NULL)
        return;
    results->err = CAKE_EUNAVAILABLE;
    (void)snprintf(results->message, MESSAGE_BYTES, "service %s has no answer for shard%s %s of keyspace %s (%.600s)",
                   (const char *)call->request.service.data, missing == 1 ? "" : "s", numbers,
                   (const char *)call->request.keyspace.data, (const char *)first->answer.body.data);
}

static void finish(call_t *call)
{
    cake_store_t *store = call->store;
    results_t *results = &call->results;
    for (size_t i = 0; i < results->count; i++) {
        part_t *part = &results->parts[i];
        if (!part->is_done)
            add_cause(part, 0, CAKE_ECANCELED, cake__slice_str("the call has ended early"));
        end_part(call, part);
        if (part->body.len > 0 && part->body.err == 0 && cake__buf_reserve(&part->body, 1))
            part->body.data[part->body.len] = 0;
        const bool has_body = part->body.len > 0 && part->body.err == 0;
        part->answer.body = has_body ? cake__buf_slice(&part->body)
                                     : cake__slice_str(part->answer.err == 0 ? "" : cake_strerror(part->answer.err));
    }
    if (results->err == 0 && results->count > 0)
        name_missing_shards(call, results);
    else if (results->message[0] == '\0')
        (void)snprintf(results->message, MESSAGE_BYTES, "%s", cake_strerror(results->err));
    store->services->counts.calls += !call->request.is_probe;
    store->services->counts.incomplete_calls += !call->request.is_probe && results->err == CAKE_EUNAVAILABLE;
    store->env->ops->defer_cancel(store->env, &call->pump);
    store->env->ops->timer_cancel(store->env, &call->timer);
    cake__list_remove(&call->link);
    if (call->waiter != NULL) {
        call->waiter->results = *results;
        store->env->ops->gate_open(store->env, &call->waiter->gate);
    } else {
        (void)deliver(store, results, call->fn, call->arg);
    }
    release_call(call);
}

/* ---- Calls ------------------------------------------------------------------------------------------------------- */

/* A probe skips the shards that this node does not serve. */
static bool is_skipped(const call_t *call, unsigned index)
{
    const cake__shard_service_t *service =
        call->request.is_probe ? cake__service_named(call->store, call->request.keyspace, call->request.service) : NULL;
    return call->request.is_probe && (service == NULL || !cake__service_state_is_serving(service->states[index]));
}

/* A call starts over if its keyspace is created or deleted, because the numbers of the shards then change. */
static void make_parts(call_t *call, cake__sharded_t *sharded)
{
    cake_store_t *store = call->store;
    results_t *results = &call->results;
    for (size_t i = 0; i < results->count; i++)
        end_part(call, &results->parts[i]);
    free_results(store, results);
    const bool has_all = sharded != NULL && call->slot < 0;
    const unsigned first = sharded != NULL && !has_all ? cake__shard_of_slot(sharded, (unsigned)call->slot)->index : 0;
    const size_t count = has_all ? sharded->definition.shard_count : 1;
    const size_t size = count * (sizeof(part_t) + sizeof(cake_shard_answer_t *));
    results->parts = cake__calloc(store->alloc, 1, size);
    if (results->parts == NULL) {
        results->err = CAKE_ENOMEM;
        return;
    }
    results->count = count;
    call->sharded = sharded;
    call->request.created = sharded != NULL ? sharded->definition.created : 0;
    for (unsigned i = 0; i < count; i++) {
        part_t *part = &results->parts[i];
        *part = (part_t){.answer.shard = first + i, .body.alloc = store->alloc, .is_done = is_skipped(call, first + i)};
        part->epoch = epoch_of(call, part);
        cake__list_init(&part->attempts);
    }
}

/* A new node learns which keyspaces are sharded before it joins. */
static void pump(void *arg)
{
    call_t *call = arg;
    cake_store_t *store = call->store;
    results_t *results = &call->results;
    cake__sharded_t *sharded = cake__sharded_find(store, call->request.keyspace);
    const uint64_t now_ns = cake__now_ns(store->env), created = sharded != NULL ? sharded->definition.created : 0;
    const bool knows_shards = sharded != NULL || store->is_joined;
    if (cake__store_is_stopping(store))
        results->err = CAKE_ECLOSED;
    if (results->err == 0 && knows_shards &&
        (results->count == 0 || sharded != call->sharded || created != call->request.created))
        make_parts(call, sharded);
    uint64_t due_ns = results->count == 0 ? cake__deadline_ns(store->env, PAUSE_MAX_MS) : CAKE_NEVER;
    bool is_done = results->count > 0;
    for (size_t i = 0; i < results->count && results->err == 0; i++) {
        part_t *part = &results->parts[i];
        advance_part(call, part, now_ns);
        is_done &= part->is_done;
        due_ns = part->is_done ? due_ns : cake__min_u64(due_ns, part->due_ns);
    }
    if (results->err == 0 && results->count == 0 && now_ns >= call->request.deadline_ns) {
        results->err = CAKE_EUNAVAILABLE;
        (void)snprintf(results->message, MESSAGE_BYTES,
                       "this node has not joined its cluster, and does not know the shards yet");
    }
    if (is_done || results->err != 0)
        finish(call);
    else
        store->env->ops->timer_arm(store->env, &call->timer, cake__min_u64(due_ns, call->request.deadline_ns));
}

static void on_posted(void *arg)
{
    call_t *call = arg;
    cake_store_t *store = call->store;
    store->lanes->reads_running++;
    cake__list_push_back(&store->services->calls, &call->link);
    cake__store_leave(store);
    pump(call);
}

void cake__service_calls_stop(cake_store_t *store)
{
    CAKE_LIST_FOR_EACH(link, &store->services->calls)
    {
        store->env->ops->defer(store->env, &CAKE_CONTAINER_OF(link, call_t, link)->pump);
    }
}

static cake_slice_t copy_text(char **at, cake_slice_t text)
{
    char *copy = *at;
    if (text.len > 0)
        memcpy(copy, text.data, text.len);
    copy[text.len] = '\0';
    *at += text.len + 1;
    return cake__slice(copy, text.len);
}

static bool is_valid(const cake_shard_call_t *spec)
{
    return spec->service != NULL && spec->keyspace != NULL &&
           cake__service_names_are_valid(cake__slice_str(spec->keyspace), cake__slice_str(spec->service)) &&
           cake_consistency_name(spec->level) != NULL && (spec->request.data != NULL || spec->request.len == 0) &&
           (spec->key == NULL || (spec->key->len > 0 && spec->key->len <= CAKE_KEY_MAX));
}

/* Returns NULL after an error. Otherwise, the function has entered the store, and the call's post leaves it. A probe
 * always has room, because an overloaded node must still be able to find out that it is safe to stop. */
static call_t *new_call(cake_store_t *store, const cake_shard_call_t *given, bool is_probe, int *err)
{
    cake_shard_call_t spec;
    *err = CAKE_EINVAL;
    if (given == NULL || cake__options_copy(&spec, sizeof spec, given) != 0 || !is_valid(&spec))
        return NULL;
    const cake_slice_t service = cake__slice_str(spec.service), keyspace = cake__slice_str(spec.keyspace);
    if ((*err = spec.request.len > CAKE_SHARD_REQUEST_MAX ? CAKE_ETOOBIG : cake__store_enter(store)) != 0)
        return NULL;
    const cake__sharded_t *sharded = spec.key == NULL ? cake__sharded_find(store, keyspace) : NULL;
    const size_t block_bytes = sizeof(call_t) + service.len + keyspace.len + spec.request.len + 3;
    const size_t part_bytes = sizeof(part_t) + sizeof(attempt_t) + spec.request.len;
    const size_t size = block_bytes + (sharded != NULL ? sharded->definition.shard_count : 1) * part_bytes;
    const size_t total = __atomic_add_fetch(&store->services->call_bytes, size, __ATOMIC_RELAXED);
    const bool has_room = total <= store->options.pending_bytes || total == size || is_probe;
    call_t *call = has_room ? cake__malloc(store->alloc, block_bytes) : NULL;
    if (call == NULL) {
        *err = has_room ? CAKE_ENOMEM : CAKE_EBUSY;
        __atomic_fetch_sub(&store->services->call_bytes, size, __ATOMIC_RELAXED);
        cake__store_leave(store);
        return NULL;
    }
    const uint64_t timeout_ms = spec.timeout_ms != 0 ? cake__min_u64(spec.timeout_ms, CAKE__TIME_MAX_MS) : TIMEOUT_MS;
    *call = (call_t){.post = {.fn = on_posted, .arg = call},
                     .store = store,
                     .request = {.level = spec.level,
                                 .max_age_ms = spec.max_age_ms,
                                 .is_probe = is_probe,
                                 .deadline_ns = cake__deadline_ns(store->env, timeout_ms),
                                 .reply = on_local_reply},
                     .slot = spec.key != NULL ? (int)cake__record_slot(cake_key_slice(spec.key)) : -1,
                     .timeout_ms = timeout_ms,
                     .size = size,
                     .references = 1,
                     .pump = CAKE_DEFERRED_INIT(pump, call),
                     .timer = CAKE_TIMER_INIT(pump, call)};
    char *at = call->bytes;
    call->request.service = copy_text(&at, service);
    call->request.keyspace = copy_text(&at, keyspace);
    call->request.body = copy_text(&at, spec.request);
    cake__list_init(&call->link);
    return call;
}

static int start_call(cake_store_t *store, const cake_shard_call_t *given, bool is_probe, cake_shard_answers_fn fn,
                      void *arg)
{
    int err = CAKE_EINVAL;
    call_t *call = fn != NULL ? new_call(store, given, is_probe, &err) : NULL;
    if (call == NULL)
        return err;
    call->fn = fn;
    call->arg = arg;
    store->env->ops->post(store->env, &call->post);
    return 0;
}

int cake_shard_call_async(cake_store_t *store, const cake_shard_call_t *call, cake_shard_answers_fn fn, void *arg)
{
    return start_call(store, call, false, fn, arg);
}

int cake__service_probe(cake__shard_service_t *service, uint64_t timeout_ms, cake_shard_answers_fn fn, void *arg)
{
    cake_shard_call_t call = CAKE_SHARD_CALL_INIT;
    call.service = service->name;
    call.keyspace = service->keyspace;
    call.timeout_ms = timeout_ms;
    return start_call(service->store, &call, true, fn, arg);
}

int cake_shard_call(cake_store_t *store, const cake_shard_call_t *given, cake_shard_answers_fn fn, void *arg)
{
    if (store == NULL || fn == NULL)
        return CAKE_EINVAL;
    int err = cake__store_enter(store);
    if (err != 0)
        return err;
    cake_env_t *env = store->env;
    err = CAKE_EDEADLK;
    call_t *call = env->ops->on_loop(env) ? NULL : new_call(store, given, false, &err);
    if (call != NULL) {
        waiter_t waiter;
        call->waiter = &waiter;
        env->ops->gate_init(env, &waiter.gate);
        env->ops->post(env, &call->post);
        env->ops->gate_wait(env, &waiter.gate);
        env->ops->gate_destroy(env, &waiter.gate);
        err = deliver(store, &waiter.results, fn, arg);
    }
    cake__store_leave(store);
    return err;
}
