/* read_answer.c answers the questions of a read with a consistency level on another node (read_at.c). */
#include "store/documents/clearing.h"
#include "store/documents/keyspace.h"
#include "store/frontend.h"
#include "store/reading/read.h"
#include "store/reading/read_at.h"
#include "store/replicas/settle.h"
#include "store/common/router.h"
#include "store/wire/wire.h"
#include "store/replicas/peers.h"

typedef struct {
    cake_work_t work;
    cake_store_t *store;
    cake_rpc_call_t *call;
    cake_slice_t keyspace;
    struct cake__store_shard *shard; /* The shard is pinned, unless it is NULL. */
    cake_id_t id;
    uint32_t told; /* by what this node counted when it began to read (settle.h) */
    bool was_outside, is_known, is_barrier;
    int err;
    cake__buf_t out;
} answering_t;

static int on_asked_row(void *arg, const cake_row_t *row)
{
    answering_t *answering = arg;
    answering->is_known = true;
    return cake__put_row(&answering->out, row);
}

static void run_answering(void *arg)
{
    answering_t *answering = arg;
    answering->err =
        cake_rpc_is_canceled(answering->call)
            ? CAKE_ECANCELED
            : cake__fetch_newest(answering->store, answering->keyspace, &answering->id, on_asked_row, answering);
}

static void send_answer(answering_t *answering)
{
    cake_store_t *store = answering->store;
    cake__buf_t head;
    cake__buf_init(&head, store->alloc);
    cake__put_hail(store, &head);
    cake__put_u8(&head, answering->is_known);
    if (answering->shard != NULL) {
        cake__put_varint(&answering->out, store->router->plan_version(store));
        store->router->unpin(answering->shard);
    }
    int err = answering->err != 0 ? answering->err : head.err != 0 ? head.err : answering->out.err;
    const cake_slice_t parts[] = {cake__buf_slice(&head), cake__buf_slice(&answering->out)};
    if (err == 0)
        (void)cake_rpc_replyv(answering->call, parts, CAKE_COUNT_OF(parts));
    else
        (void)cake_rpc_fail(answering->call, err, NULL);
    cake__buf_free(&head);
    cake__buf_free(&answering->out);
    cake__free(store->alloc, answering);
}

static void end_answering(void *arg);

static void begin_answering(answering_t *answering)
{
    answering->told = cake__settle_told(answering->store);
    answering->was_outside = cake__settle_is_outside(answering->store);
    answering->is_known = false;
    cake__buf_clear(&answering->out);
    if (answering->is_barrier) {
        cake__barrier_put_context(answering->store, answering->keyspace, &answering->out);
        send_answer(answering);
        return;
    }
    answering->work = (cake_work_t){.run = run_answering, .done = end_answering, .arg = answering};
    cake__store_read(answering->store, answering->keyspace, &answering->work);
}

/* The hail says what the answer stands for. A row that was read before this node had caught up stands for less. */
static void end_answering(void *arg)
{
    answering_t *answering = arg;
    cake_store_t *store = answering->store;
    bool is_same =
        answering->told == cake__settle_told(store) && answering->was_outside == cake__settle_is_outside(store);
    if (answering->err == 0 && !is_same)
        begin_answering(answering);
    else
        send_answer(answering);
}

/* A member of a shard answers only while its responses count, because it may otherwise have deleted documents. */
static int pin_shard(cake_store_t *store, answering_t *answering)
{
    if (!cake__is_shard_keyspace(answering->keyspace))
        return cake__router_find(store, answering->keyspace) != NULL ? CAKE_EVERSION : 0;
    answering->shard = store->router->pin_counted(store, answering->keyspace);
    return answering->shard != NULL ? 0 : CAKE_ENOTJOINED;
}

/* The question about a shard ends with the version of the plan. */
static void hear_plan(cake_store_t *store, const cake__hail_t *hail, cake__reader_t *reader)
{
    cake__peer_t *peer = cake__peer_heard(store, hail);
    const uint64_t version = cake__get_varint(reader);
    if (peer != NULL)
        store->router->on_plan_heard(peer, version);
}

void cake__handle_read(cake_rpc_call_t *call, void *arg)
{
    cake_store_t *store = arg;
    cake__reader_t reader;
    cake__hail_t hail;
    answering_t *answering = cake__calloc(store->alloc, 1, sizeof *answering);
    int err = answering == NULL ? CAKE_ENOMEM : cake__open_request(store, call, &reader, &hail);
    if (err == 0 && !store->is_joined)
        err = CAKE_ENOTJOINED;
    if (err == 0) {
        answering->keyspace = cake__get_string(&reader, CAKE_KEYSPACE_NAME_MAX);
        cake_slice_t key = cake__get_string(&reader, CAKE_KEY_MAX);
        if (cake__is_shard_keyspace(answering->keyspace))
            hear_plan(store, &hail, &reader);
        answering->is_barrier = key.len == 0;
        bool is_valid = cake__reader_done(&reader) && cake__is_name(answering->keyspace, CAKE_KEYSPACE_NAME_MAX) &&
                        (answering->is_barrier || cake__key_id(key, &answering->id) == 0);
        err = is_valid ? pin_shard(store, answering) : CAKE_EPARSE;
    }
    if (err != 0) {
        cake__free(store->alloc, answering);
        cake_rpc_fail(call, err, NULL);
        return;
    }
    answering->store = store;
    answering->call = call;
    cake__buf_init(&answering->out, store->alloc);
    begin_answering(answering);
}
