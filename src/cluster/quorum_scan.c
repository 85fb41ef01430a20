/* quorum_scan.c lets the scans and listings of a keyspace see every write that a quorum has acknowledged.
 *
 * An unsharded keyspace is read locally, so this node catches up with a quorum. In a sharded keyspace, one voter of
 * each shard does so, and the older copies then refuse to list records for this node (store/sharding/forward.h). */
#include <datacake/shards.h>

#include <stdio.h>

#include "node/identity.h"
#include "store/syncing/wait.h"
#include "store/sharding/records.h"
#include "store/sharding/route.h"

#define CHECK_MS 10000u

/* The event loop thread owns this struct while the caller waits at the gate. */
typedef struct {
    cake__sharded_t *keyspace;
    uint64_t started_ns;
    size_t pending;
    cake_gate_t gate;
    int err;
    char *why;
} check_t;

static void release(check_t *check)
{
    cake__store_shard_t *shards = check->keyspace->shards;
    cake_store_t *store = shards->store;
    CAKE_ASSERT(check->pending > 0);
    if (--check->pending > 0)
        return;
    for (unsigned i = 0; check->err == 0 && i < check->keyspace->definition.shard_count; i++)
        shards[i].scan_ns = cake__max_u64(shards[i].scan_ns, check->started_ns);
    store->env->ops->gate_open(store->env, &check->gate);
}

static void note_error(check_t *check, int err, const char *message)
{
    if (err == 0 || check->err != 0)
        return;
    check->err = err;
    (void)snprintf(check->why, CAKE_STORE_MESSAGE_MAX, "%s", message);
}

static void on_checked(const cake__forward_outcome_t *outcome, void *arg)
{
    cake__reader_t reader;
    cake_result_t result;
    char text[CAKE__SHARD_TEXT_MAX];
    cake__open_result(outcome, &reader, &result, text);
    note_error(arg, result.err, result.message);
    release(arg);
}

static int check_shards(void *arg)
{
    check_t *check = arg;
    cake_store_t *store = check->keyspace->shards->store;
    cake__buf_t body = {.alloc = store->alloc};
    cake__put_u8(&body, CAKE__PAGE_CHECK);
    cake__put_varint(&body, 0);
    cake__put_page_request(&body, &(cake__pager_t){0}, CHECK_MS);
    const cake__forward_request_t request = {
        .kind = CAKE__FORWARD_EXPORT, .body = cake__buf_slice(&body), .timeout_ms = CHECK_MS, .is_repeatable = true};
    check->started_ns = cake__now_ns(store->env);
    check->pending = 1;
    for (unsigned i = 0; check->err == 0 && i < check->keyspace->definition.shard_count; i++) {
        cake__store_shard_t *shard = &check->keyspace->shards[i];
        char text[CAKE__SHARD_TEXT_MAX];
        if (shard->layout.load != 0) {
            note_error(check, CAKE_EUNAVAILABLE, cake__shard_say_closed(shard, text));
            break;
        }
        const int err = body.err != 0 ? body.err : cake__shard_forward(shard, &request, on_checked, check);
        check->pending += err == 0;
        note_error(check, err, cake_strerror(err));
    }
    cake__buf_free(&body);
    release(check);
    return 0;
}

int cake_store_quorum_scan_begin(cake_store_t *store, const char *keyspace, bool (*is_canceled)(void *arg), void *arg,
                                 char why[CAKE_STORE_MESSAGE_MAX])
{
    if (keyspace == NULL || why == NULL)
        return CAKE_EINVAL;
    why[0] = '\0';
    int err = cake__store_enter(store);
    if (err != 0)
        return err;
    check_t check = {.keyspace = cake__sharded_find(store, cake__slice_str(keyspace)), .why = why};
    /* On a node that has stopped serving, cake__sync_quorum fails for both kinds of keyspaces. */
    if (check.keyspace != NULL && !cake__identity_is_stopped(store->node))
        err = cake__run_and_wait(store->env, check_shards, &check, &check.gate);
    else if ((err = cake__sync_quorum(store, is_canceled, arg)) != 0)
        (void)snprintf(why, CAKE_STORE_MESSAGE_MAX, "%s", cake__sync_quorum_failure(err));
    err = err != 0 ? err : check.err;
    if (err == 0)
        atomic_fetch_add(&store->sharding->forwarding->quorum_scans, 1);
    cake__store_leave(store);
    return err;
}

void cake_store_quorum_scan_end(cake_store_t *store)
{
    if (cake__store_enter(store) != 0)
        return;
    const unsigned scans = atomic_fetch_sub(&store->sharding->forwarding->quorum_scans, 1);
    CAKE_ASSERT(scans > 0);
    cake__store_leave(store);
}
