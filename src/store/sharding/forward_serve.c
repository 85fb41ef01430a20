/* forward_serve.c is the voter's side of forward.h. It reads messages, runs their requests, and queues replies. */
#include "store/documents/lane.h"
#include "store/documents/stamps.h"
#include "store/reading/barrier.h"
#include "store/replicas/peers.h"
#include "store/sharding/forward_private.h"
#include "store/sharding/poll.h"
#include "store/wire/wire.h"

typedef struct {
    cake__forwarded_t request;
    cake__peer_t *peer; /* The origin is NULL if it is this node. */
    uint64_t id;
    unsigned kind;
    uint8_t bytes[];
} served_t;

void cake__forward_handle(cake_store_t *store, cake__forward_kind_t kind, cake__forwarded_fn handler, void *arg)
{
    forwarding_of(store)->handlers[kind] = (struct cake__forward_handler){handler, arg, handler == NULL};
}

void cake__forward_free_reply(cake_store_t *store, cake__list_t *link)
{
    reply_t *reply = CAKE_CONTAINER_OF(link, reply_t, link);
    forwarding_of(store)->voter_bytes -= sizeof *reply + reply->len;
    cake__list_remove(link);
    cake__free(store->alloc, reply);
}

bool cake__forward_send_reply(cake_store_t *store, cake__peer_t *origin, uint64_t id, int refusal, cake_slice_t body)
{
    if (origin == NULL) {
        cake__forward_take_reply(store, store->node->id, id, refusal, body);
        return true;
    }
    origin->sharding.refusals += refusal != 0;
    const size_t most = body.len + 2 + sizeof id + CAKE__VARINT_MAX;
    reply_t *reply = store->state == CAKE__STORE_RUNNING ? cake__malloc(store->alloc, sizeof *reply + most) : NULL;
    if (reply == NULL)
        return false;
    cake__buf_t out = {.data = reply->bytes, .capacity = most, .max = most};
    cake__put_u8(&out, REPLY_KIND);
    cake__put_u64(&out, id);
    cake__put_u8(&out, (uint8_t)-refusal);
    cake__put_string(&out, body);
    reply->len = out.len;
    reply->is_repeated = false;
    cake__list_init(&reply->link);
    cake__list_push_back(&origin->sharding.replies, &reply->link);
    forwarding_of(store)->voter_bytes += sizeof *reply + reply->len;
    flush_later(store);
    return true;
}

static void end_serving(served_t *served)
{
    cake_store_t *store = served->request.shard->store;
    CAKE_ASSERT((atomic_load(&served->request.shard->pins) & ~CAKE__SHARD_CLOSED) > 0);
    CAKE_ASSERT(forwarding_of(store)->voter_bytes >= sizeof *served + served->request.body.len);
    cake__shard_unpin(served->request.shard);
    forwarding_of(store)->voter_bytes -= sizeof *served + served->request.body.len;
    cake__free(store->alloc, served);
    store->lanes->reads_running--;
    cake__store_check_stopped(store);
}

/* Reads leave half of the memory to the writes, whose replies cannot be refused. */
void cake__forwarded_reply(cake__forwarded_t *request, const cake__buf_t *reply)
{
    served_t *served = CAKE_CONTAINER_OF(request, served_t, request);
    cake_store_t *store = request->shard->store;
    const bool is_repeatable = request->stamp_limit == UINT64_MAX;
    int err = reply->len > CAKE__FORWARD_BYTES_MAX ? CAKE_ETOOBIG : reply->err;
    if (is_repeatable && served->peer != NULL && !cake__list_is_empty(&served->peer->sharding.replies) &&
        forwarding_of(store)->voter_bytes + reply->len > store->options.pending_bytes / 2)
        err = CAKE_EBUSY;
    if (err == 0 && !cake__forward_send_reply(store, served->peer, served->id, 0, cake__buf_slice(reply)))
        err = CAKE_ENOMEM;
    if (err != 0 && is_repeatable)
        cake__forwarded_refuse(request, err);
    else
        end_serving(served);
}

void cake__forwarded_refuse(cake__forwarded_t *request, int err)
{
    served_t *served = CAKE_CONTAINER_OF(request, served_t, request);
    (void)cake__forward_send_reply(request->shard->store, served->peer, served->id, err, cake__slice(NULL, 0));
    end_serving(served);
}

/* The refusal carries this node's last timestamp, which corrects the origin's clock. An idle node therefore first takes
 * a timestamp, unless its own clock is so far ahead that it must not spread. */
static bool is_past_limit(cake_store_t *store, cake_hlc_t limit)
{
    const bool is_past = is_near_limit(store, limit);
    if (is_past && !cake__stamps_outrun(store, clock_now(store), limit, cake__now_ns(store->env)))
        (void)cake_node_now(store->node);
    return is_past;
}

static int check_request(cake_store_t *store, unsigned kind, const cake__forwarded_t *request)
{
    const cake__forwarding_t *forwarding = forwarding_of(store);
    if (kind >= CAKE__FORWARD_KINDS || forwarding->handlers[kind].fn == NULL)
        return kind < CAKE__FORWARD_KINDS && forwarding->handlers[kind].is_removed ? CAKE_ECLOSED : CAKE_EUNAVAILABLE;
    if (request->shard == NULL ||
        !(kind == CAKE__FORWARD_EXPORT ? cake__shard_is_voter(request->shard) : cake__shard_is_local(request->shard)))
        return CAKE_ENOTJOINED;
    const bool is_full =
        forwarding->voter_bytes > 0 && forwarding->voter_bytes + request->body.len > store->options.pending_bytes;
    return is_full || is_past_limit(store, request->stamp_limit) ? CAKE_EBUSY : 0;
}

static int check_copy(cake__store_shard_t *shard, demand_t demand)
{
    if (demand.age_ms != 0 && !cake__shard_has_quorum_writes(shard, demand.age_ms)) {
        cake__polls_hasten(shard->store);
        return CAKE_ECONSISTENCY;
    }
    return demand.needs_current && cake__shard_is_behind(shard) ? IS_BEHIND : 0;
}

static void run_handler(served_t *served)
{
    const struct cake__forward_handler *handler = &forwarding_of(served->request.shard->store)->handlers[served->kind];
    handler->fn(&served->request, handler->arg);
}

/* The shard may have left this node, or the handler may have been removed, while the barrier ran. */
static void on_barrier(const cake_result_t *result, void *arg)
{
    served_t *served = arg;
    cake_store_t *store = served->request.shard->store;
    int err = store->state == CAKE__STORE_RUNNING ? result->err : CAKE_ECLOSED;
    err = err != 0 ? err : check_request(store, served->kind, &served->request);
    if (err == 0)
        run_handler(served);
    else
        cake__forwarded_refuse(&served->request, err);
}

int cake__forward_serve(cake_store_t *store, cake__peer_t *origin, uint64_t id, unsigned kind, demand_t demand,
                        cake__forwarded_t request)
{
    cake__forwarding_t *forwarding = forwarding_of(store);
    int err = check_request(store, kind, &request);
    err = err != 0 ? err : check_copy(request.shard, demand);
    served_t *served = err == 0 ? cake__malloc(store->alloc, sizeof *served + request.body.len) : NULL;
    if (served == NULL) {
        err = err != 0 ? err : CAKE_ENOMEM;
        (void)cake__forward_send_reply(store, origin, id, err, cake__slice(NULL, 0));
        return err;
    }
    *served = (served_t){.request = request, .peer = origin, .id = id, .kind = kind};
    if (request.body.len > 0)
        memcpy(served->bytes, request.body.data, request.body.len);
    served->request.body.data = served->bytes;
    forwarding->voter_bytes += sizeof *served + request.body.len;
    store->lanes->reads_running++;
    cake__shard_retain(request.shard);
    if (demand.read_level == CAKE_NONE)
        run_handler(served);
    else if ((err = cake__read_barrier(store, cake__slice_str(request.shard->name),
                                       cake__forwarded_level(&request, demand.read_level), on_barrier, served)) != 0)
        cake__forwarded_refuse(&served->request, err);
    return 0;
}

/* ---- Incoming messages ------------------------------------------------------------------------------------------- */

/* This list has the shards that have refused a write of the current message. A full list stands for all shards. */
typedef struct {
    size_t count;
    struct {
        const cake__store_shard_t *shard;
        int err;
    } shards[16];
} refusals_t;

static int find_refusal(const refusals_t *refusals, const cake__store_shard_t *shard)
{
    for (size_t i = 0; i < refusals->count; i++) {
        if (refusals->shards[i].shard == shard)
            return refusals->shards[i].err;
    }
    return refusals->count == CAKE_COUNT_OF(refusals->shards) ? CAKE_EBUSY : 0;
}

/* A write shares the refusal of an earlier write of its shard, so that the origin can repeat both in their order. */
static void take_write(cake__peer_t *peer, uint64_t id, unsigned kind, demand_t demand, cake__forwarded_t request,
                       refusals_t *refusals)
{
    const uint64_t before = peer->sharding.refusals;
    int err = find_refusal(refusals, request.shard);
    if (err != 0) {
        (void)cake__forward_send_reply(peer->store, peer, id, err, cake__slice(NULL, 0));
        return;
    }
    err = cake__forward_serve(peer->store, peer, id, kind, demand, request);
    if (peer->sharding.refusals == before)
        return;
    refusals->shards[refusals->count].shard = request.shard;
    refusals->shards[refusals->count++].err = err != 0 ? err : CAKE_EBUSY;
}

/* Returns whether the item is a write that this node has refused. */
static bool take_item(cake__peer_t *peer, bool is_ahead, cake__reader_t *reader, refusals_t *earlier)
{
    cake_store_t *store = peer->store;
    const unsigned kind = cake__get_u8(reader);
    const uint64_t id = cake__get_u64(reader);
    if (kind == REPLY_KIND) {
        const int refusal = -(int)cake__get_u8(reader);
        const cake_slice_t body = cake__get_string(reader, CAKE__FORWARD_BYTES_MAX);
        if (reader->err == 0)
            cake__forward_take_reply(store, peer->node_id, id, refusal, body);
        return false;
    }
    cake__forwarded_t request = {.origin = peer->node_id};
    request.shard = cake__shard_named(store, cake__get_string(reader, CAKE_KEYSPACE_NAME_MAX));
    request.timeout_ms = cake__min_u64(cake__get_varint(reader), CAKE__TIME_MAX_MS);
    request.stamp_limit = cake__get_u64(reader);
    request.body = cake__get_string(reader, CAKE__FORWARD_BYTES_MAX);
    demand_t demand = {.needs_current = (kind & NEEDS_CURRENT) != 0};
    demand.age_ms = (kind & HAS_AGE) != 0 ? cake__get_varint(reader) : 0;
    if ((kind & HAS_LEVEL) != 0 && request.body.len > 0) {
        demand.read_level = *(const uint8_t *)request.body.data;
        request.body = cake__slice((const uint8_t *)request.body.data + 1, request.body.len - 1);
    }
    if (cake_consistency_name(demand.read_level) == NULL)
        reader->err = CAKE_EPARSE;
    if (reader->err != 0)
        return true;
    const uint64_t refusals = peer->sharding.refusals;
    const unsigned plain_kind = kind & ~(NEEDS_CURRENT | HAS_AGE | HAS_LEVEL);
    const bool is_slow =
        cake_clock_is_too_far_ahead(&store->node->clock, cake_hlc_unix_ms(request.stamp_limit), clock_now(store));
    if (request.stamp_limit != UINT64_MAX && (is_ahead || is_slow))
        (void)cake__forward_send_reply(store, peer, id, CAKE_EDRIFT, cake__slice(NULL, 0));
    else if (request.stamp_limit != UINT64_MAX)
        take_write(peer, id, plain_kind, demand, request, earlier);
    else
        (void)cake__forward_serve(store, peer, id, plain_kind, demand, request);
    return request.stamp_limit != UINT64_MAX && peer->sharding.refusals != refusals;
}

/* The response says whether the message was accepted, so that the origin knows when none of its requests has run. */
void cake__handle_forward(cake_rpc_call_t *call, void *arg)
{
    cake_store_t *store = arg;
    cake__reader_t reader;
    cake__hail_t hail;
    cake__peer_t *peer = cake__open_request(store, call, &reader, &hail) == 0 ? cake__peer_heard(store, &hail) : NULL;
    const bool is_accepted = peer != NULL;
    bool has_refused = !is_accepted;
    refusals_t refusals = {0};
    const bool is_ahead = is_accepted && !cake__stamps_take(store, hail.leads, hail.newest);
    if (is_accepted)
        cake__plan_heard(peer, cake__get_varint(&reader));
    while (is_accepted && cake__reader_left(&reader) > 0 && reader.err == 0)
        has_refused |= take_item(peer, is_ahead, &reader, &refusals);
    const uint8_t response[] = {is_accepted, 1};
    (void)cake_rpc_reply(call, response, has_refused ? 1 : 2);
}
