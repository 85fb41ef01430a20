/* calls.c admits the calls of the program, and makes the RPCs to peers. store.h declares the functions. */
#include "node/node.h"
#include "store/store.h"

int cake__store_run(cake_store_t *store, cake__loop_fn fn, void *arg)
{
    int err = cake__store_enter(store);
    if (err != 0)
        return err;
    err = cake__run_on_loop(store->env, fn, arg);
    cake__store_leave(store);
    return err;
}

/* The limit is checked here, on the calling thread. If the loop did that, threads could post calls faster than it
 * refuses them. The size is that of the whole block, since a small call consists mostly of it. */
void *cake__call_new(cake_store_t *store, size_t *total, size_t size, int *err)
{
    size_t now = __atomic_add_fetch(total, size, __ATOMIC_RELAXED);
    void *block = now > store->options.pending_bytes ? NULL : cake__malloc(store->alloc, size);
    if (block != NULL)
        return block;
    *err = now > store->options.pending_bytes ? CAKE_EBUSY : CAKE_ENOMEM;
    __atomic_fetch_sub(total, size, __ATOMIC_RELAXED);
    return NULL;
}

/* ---- calls of ours ------------------------------------------------------------------------------------------------*/

static void on_call_done(cake_reply_t *reply, void *arg)
{
    cake__outcall_t *outcall = arg;
    cake_store_t *store = outcall->store;
    cake_reply_fn done = outcall->done;
    void *done_arg = outcall->arg;
    cake__list_remove(&outcall->link);
    cake_call_free(outcall->call);
    cake__free(store->alloc, outcall);
    done(reply, done_arg);
    cake__store_check_stopped(store);
}

static int call_path(cake_store_t *store, uint16_t node_id, const char *path, const cake_slice_t *parts, size_t count,
                     const cake_call_options_t *options, cake_reply_fn done, void *arg, cake__outcall_t **out)
{
    cake_channel_t *channel;
    if (cake__store_is_stopping(store) || store->node->is_preparing)
        return CAKE_ECLOSED;
    if (cake_node_is_duplicate(store->node))
        return CAKE_EDUPLICATE;
    if (store->is_retired)
        return CAKE_ENOTJOINED;
    int err = cake_node_channel(store->node, node_id, &channel);
    if (err != 0)
        return err;
    cake__outcall_t *outcall = cake__calloc(store->alloc, 1, sizeof *outcall);
    if (outcall == NULL)
        return CAKE_ENOMEM;
    *outcall = (cake__outcall_t){.store = store, .done = done, .arg = arg};
    cake__list_init(&outcall->link);
    err = cake_channel_call_async(channel, path, parts, count, options, on_call_done, outcall, &outcall->call);
    if (err != 0) {
        cake__free(store->alloc, outcall);
        return err;
    }
    cake__list_push_back(&store->outcalls, &outcall->link);
    if (out != NULL)
        *out = outcall;
    return 0;
}

int cake__store_call_path(cake_store_t *store, uint16_t node_id, const char *path, const cake_slice_t *parts,
                          size_t count, uint64_t timeout_ms, cake_reply_fn done, void *arg, cake__outcall_t **out)
{
    cake_call_options_t options = CAKE_CALL_OPTIONS_INIT;
    options.timeout_ms = timeout_ms;
    return call_path(store, node_id, path, parts, count, &options, done, arg, out);
}

static int call_method(cake_store_t *store, uint16_t node_id, const char *method, const cake_slice_t *parts,
                       size_t count, const cake_call_options_t *options, cake_reply_fn done, void *arg,
                       cake__outcall_t **out)
{
    char path[64] = "/" CAKE__STORE_SERVICE "/";
    CAKE_ASSERT(strlen(path) + strlen(method) < sizeof path);
    memcpy(path + strlen(path), method, strlen(method) + 1);
    return call_path(store, node_id, path, parts, count, options, done, arg, out);
}

int cake__store_call(cake_store_t *store, uint16_t node_id, const char *method, const cake_slice_t *parts, size_t count,
                     uint64_t timeout_ms, cake_reply_fn done, void *arg)
{
    cake_call_options_t options = CAKE_CALL_OPTIONS_INIT;
    options.timeout_ms = timeout_ms;
    return call_method(store, node_id, method, parts, count, &options, done, arg, NULL);
}

int cake__store_call_moving(cake_store_t *store, uint16_t node_id, const char *method, const cake_slice_t *parts,
                            size_t count, uint64_t stall_ms, cake_reply_fn done, void *arg, cake__outcall_t **out)
{
    cake_call_options_t options = CAKE_CALL_OPTIONS_INIT;
    options.stall_ms = stall_ms;
    return call_method(store, node_id, method, parts, count, &options, done, arg, out);
}
