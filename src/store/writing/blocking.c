/* The blocking calls. Each makes the asynchronous call, and waits at a gate for its callback. A write at level none
 * that is alone in its batch is written by the waiting thread itself, which saves waking the lane's thread.
 *
 *      caller      put ──post──┐                    ┌──gate──> writes the batch, returns    alone, level none
 *      loop                    └──> stages a batch ─┤                            └──post──> commits it
 *      lane                                         └──work──> writes it, ...──> gate       otherwise */
#include <stdio.h>

#include "store/documents/lane.h"
#include "store/documents/task.h"
#include "store/store.h"
#include "store/writing/write.h"

typedef struct {
    cake_store_t *store;
    cake__commit_lane_t *lane; /* whose batch this thread has to write; NULL: none */
    cake_gate_t gate;
    cake_result_t result;
    cake_doc_t *doc;
} waiting_t;

void cake__store_note_failure(cake_store_t *store, const cake_result_t *result)
{
    cake__writing_t *writing = store->writing;
    if (result->err == 0 || result->err == CAKE_ENOTFOUND)
        return;
    cake__lock_take(&writing->failure_lock);
    writing->last_failure = *result;
    writing->last_failure.docs = NULL;
    writing->last_failure.message = NULL;
    (void)snprintf(writing->last_message, sizeof writing->last_message, "%s",
                   result->message != NULL ? result->message : cake_strerror(result->err));
    cake__lock_give(&writing->failure_lock);
}

static void on_done(const cake_result_t *result, void *arg)
{
    waiting_t *waiting = arg;
    cake__store_note_failure(waiting->store, result);
    waiting->result = *result;
    waiting->doc = result->doc_count > 0 ? result->docs[0] : NULL;
    waiting->result.docs = NULL;
    waiting->result.message = NULL;
    waiting->store->env->ops->gate_open(waiting->store->env, &waiting->gate);
}

static void on_nothing(const cake_result_t *result, void *arg)
{
    (void)result;
    (void)arg;
}

bool cake__caller_takes(cake__task_t *task, cake__commit_lane_t *lane)
{
    cake__write_call_t *write = cake__staged_write(task);
    if (write == NULL || write->done != on_done || write->level != CAKE_NONE || write->clears)
        return false; /* reads know of a drop once the loop has committed it */
    waiting_t *waiting = write->arg;
    write->done = on_nothing; /* the caller may have returned by then */
    waiting->result = cake__write_result(write, 0);
    waiting->result.message = NULL;
    waiting->lane = lane;
    lane->caller_err = &waiting->result.err;
    waiting->store->env->ops->gate_open(waiting->store->env, &waiting->gate);
    return true;
}

static int begin(waiting_t *waiting, cake_store_t *store)
{
    if (store == NULL)
        return CAKE_EINVAL;
    *waiting = (waiting_t){.store = store};
    if (store->env->ops->on_loop(store->env))
        return CAKE_EDEADLK;
    int err = cake__store_enter(store);
    if (err == 0)
        store->env->ops->gate_init(store->env, &waiting->gate);
    return err;
}

/* err: what the asynchronous call returned. */
static int end(waiting_t *waiting, int err)
{
    cake_store_t *store = waiting->store;
    if (err == 0)
        store->env->ops->gate_wait(store->env, &waiting->gate);
    if (waiting->lane != NULL)
        store->env->ops->lane_run(waiting->lane->worker, &waiting->lane->work);
    store->env->ops->gate_destroy(store->env, &waiting->gate);
    if (err != 0 || (waiting->lane != NULL && waiting->result.err != 0)) {
        waiting->result = (cake_result_t){.err = err != 0 ? err : waiting->result.err};
        cake__store_note_failure(store, &waiting->result);
    }
    cake__store_leave(store);
    return waiting->result.err;
}

void cake_store_last_failure(cake_store_t *store, cake_result_t *out)
{
    *out = (cake_result_t){.err = CAKE_EINVAL};
    if (store == NULL)
        return;
    cake__lock_take(&store->writing->failure_lock);
    *out = store->writing->last_failure;
    cake__lock_give(&store->writing->failure_lock);
}

/* For programs that were built for 0.1: without `conflict`. */
CAKE_API void cake__store_last_failure_0_1(cake_store_t *store, void *out) CAKE_SYMBOL("cake_store_last_failure");

void cake__store_last_failure_0_1(cake_store_t *store, void *out)
{
    cake_result_t result;
    cake_store_last_failure(store, &result);
    memcpy(out, &result, offsetof(cake_result_t, conflict));
}

int cake_store_write(cake_store_t *store, const char *keyspace, const cake_edit_t *edits, size_t count,
                     const cake_write_options_t *options, cake_result_t *result)
{
    waiting_t waiting = {0};
    int err = count == 0 ? 0 : begin(&waiting, store);
    if (err == 0 && count > 0)
        err = end(&waiting, cake_store_write_async(store, keyspace, edits, count, options, on_done, &waiting));
    waiting.result.err = err;
    if (result != NULL)
        *result = waiting.result;
    return err;
}

int cake_store_expire(cake_store_t *store, const char *keyspace, cake_key_t key, uint64_t ttl_ms,
                      const cake_write_options_t *options, cake_result_t *result)
{
    waiting_t waiting = {0};
    int err = begin(&waiting, store);
    if (err == 0)
        err = end(&waiting, cake_store_expire_async(store, keyspace, key, ttl_ms, options, on_done, &waiting));
    waiting.result.err = err;
    if (result != NULL)
        *result = waiting.result;
    return err;
}

int cake_store_drop(cake_store_t *store, const char *keyspace, const cake_write_options_t *options,
                    cake_result_t *result)
{
    waiting_t waiting = {0};
    int err = begin(&waiting, store);
    if (err == 0)
        err = end(&waiting, cake_store_drop_async(store, keyspace, options, on_done, &waiting));
    waiting.result.err = err;
    if (result != NULL)
        *result = waiting.result;
    return err;
}

int cake_store_put_many(cake_store_t *store, const char *keyspace, const cake_item_t *items, size_t count,
                        cake_consistency_t level)
{
    waiting_t waiting;
    int err = count == 0 ? 0 : begin(&waiting, store);
    if (err != 0 || count == 0)
        return err;
    return end(&waiting, cake_store_put_many_async(store, keyspace, items, count, level, on_done, &waiting));
}

int cake_store_put(cake_store_t *store, const char *keyspace, cake_key_t key, const void *value, size_t len,
                   cake_consistency_t level)
{
    const cake_item_t item = {key, value, len};
    return cake_store_put_many(store, keyspace, &item, 1, level);
}

int cake_store_del_many(cake_store_t *store, const char *keyspace, const cake_key_t *keys, size_t count,
                        cake_consistency_t level)
{
    waiting_t waiting;
    int err = count == 0 ? 0 : begin(&waiting, store);
    if (err != 0 || count == 0)
        return err;
    return end(&waiting, cake_store_del_many_async(store, keyspace, keys, count, level, on_done, &waiting));
}

int cake_store_del(cake_store_t *store, const char *keyspace, cake_key_t key, cake_consistency_t level)
{
    return cake_store_del_many(store, keyspace, &key, 1, level);
}

int cake_store_put_if(cake_store_t *store, const char *keyspace, cake_key_t key, const void *value, size_t len,
                      cake_hlc_t expected, cake_consistency_t level)
{
    waiting_t waiting;
    int err = begin(&waiting, store);
    if (err != 0)
        return err;
    err = cake_store_put_if_async(store, keyspace, key, value, len, expected, level, on_done, &waiting);
    return end(&waiting, err);
}

int cake_store_del_if(cake_store_t *store, const char *keyspace, cake_key_t key, cake_hlc_t expected,
                      cake_consistency_t level)
{
    waiting_t waiting;
    int err = begin(&waiting, store);
    if (err != 0)
        return err;
    return end(&waiting, cake_store_del_if_async(store, keyspace, key, expected, level, on_done, &waiting));
}

int cake_store_get_at(cake_store_t *store, const char *keyspace, cake_key_t key, cake_consistency_t level,
                      cake_doc_t **doc)
{
    waiting_t waiting;
    if (doc == NULL)
        return CAKE_EINVAL;
    *doc = NULL;
    int err = begin(&waiting, store);
    if (err != 0)
        return err;
    err = end(&waiting, cake_store_get_at_async(store, keyspace, key, level, on_done, &waiting));
    *doc = waiting.doc;
    return err;
}
