#include "types/life.h"

#include "storage/storage.h"
#include "store/reading/read.h"
#include "store/store.h"
#include "store/writing/write.h"

bool cake__life_keys(const cake__record_key_t *prefix, cake__wipe_key_t rooms[2], cake_key_t keys[2])
{
    if (!cake__wipe_key(cake__slice(prefix->data, prefix->len), &rooms[0]))
        return false;
    cake__lease_key(&rooms[0], &rooms[1]);
    for (int i = 0; i < 2; i++)
        keys[i] = cake_key_bytes(rooms[i].data, rooms[i].len);
    return true;
}

int cake__life_read(const cake_types_t *types, const cake__record_key_t *prefix, bool in_work, cake__life_t *out)
{
    cake__wipe_key_t rooms[2];
    cake_key_t keys[2];
    cake_doc_t *docs[2];
    *out = (cake__life_t){0};
    if (!cake__life_keys(prefix, rooms, keys))
        return CAKE_EINVAL;
    int err = in_work ? cake__store_get_in_work(types->store, types->keyspace, keys, 2, docs)
                      : cake__store_get_with_wipes(types->store, types->keyspace, keys, 2, docs);
    *out = cake__life_of(types->store, docs[0], docs[1]);
    cake_doc_free(docs[0]);
    cake_doc_free(docs[1]);
    return err;
}

/* ---- calls --------------------------------------------------------------------------------------------------------*/

/* posted ─> read ─> told, or: its lease is written. If it is over already, a wipe is part of that write, so that
 * nothing of it comes back where the lease arrives */
typedef struct {
    cake_types_t *types;
    cake_done_fn written; /* or */
    cake_counter_fn told; /* when it ends */
    void *arg;
    cake_post_t post;
    cake_work_t work;
    cake__record_key_t prefix;
    cake_write_options_t options;
    bool is_there;
    uint64_t ttl_ms;
    cake__life_t life;
    int err;
    cake__wipe_key_t rooms[2]; /* for the wipe, and the lease */
    cake_key_t keys[2];
} call_t;

static void free_call(call_t *call)
{
    cake_types_t *types = call->types;
    __atomic_fetch_sub(&types->bytes, sizeof *call, __ATOMIC_RELAXED);
    cake__free(types->alloc, call);
    cake__callers_leave(&types->callers);
}

static void end(call_t *call, const cake_result_t *result)
{
    if (call->told != NULL)
        call->told(result, result->err == 0 ? (int64_t)call->life.ends_ms : 0, call->arg);
    else
        call->written(result, call->arg);
    free_call(call);
}

static void end_with(call_t *call, int err)
{
    end(call, &(cake_result_t){.err = err, .message = cake_strerror(err)});
}

static void on_written(const cake_result_t *result, void *arg)
{
    end(arg, result);
}

/* By the clock of stamps, so that it takes all that is there now. */
static void write_lease(call_t *call)
{
    cake_types_t *types = call->types;
    uint8_t value[CAKE__LEASE_BYTES];
    cake__lease_put(cake_hlc_unix_ms(cake_node_now(types->store->node)) + call->ttl_ms, value);
    const cake_edit_t edits[2] = {
        {.key = call->keys[0], .value = CAKE__WIPE_VALUE, .len = strlen(CAKE__WIPE_VALUE)},
        {.key = call->keys[1], .value = value, .len = sizeof value, .is_delete = call->ttl_ms == 0}};
    const cake__edit_terms_t terms[2] = {{.as_of = call->life.below}};
    size_t first = call->life.is_over ? 0 : 1;
    int err = cake__write_edits_async(types->store, types->keyspace, edits + first, terms + first, 2 - first,
                                      call->options.level, on_written, call);
    if (err != 0)
        end_with(call, err);
}

static int on_record(void *arg, const cake_doc_t *doc)
{
    call_t *call = arg;
    call->is_there = cake__doc_written(doc) >= call->life.below;
    return call->is_there ? CAKE_EBUSY : 0;
}

static void run(void *arg)
{
    call_t *call = arg;
    const cake_types_t *types = call->types;
    const cake_scan_t range = {.prefix = cake__slice(call->prefix.data, call->prefix.len), .keys_only = true};
    call->err = cake__life_read(types, &call->prefix, true, &call->life);
    if (call->err == 0 && !call->is_there)
        call->err = cake__store_scan(types->store, types->keyspace, &range, on_record, call);
    if (call->is_there && call->err == CAKE_EBUSY)
        call->err = 0;
}

static void on_read(void *arg)
{
    call_t *call = arg;
    int err = call->err != 0 ? call->err : call->is_there ? 0 : CAKE_ENOTFOUND;
    if (err != 0 || call->told != NULL)
        end_with(call, err);
    else
        write_lease(call);
}

static void read(call_t *call)
{
    call->work = (cake_work_t){.run = run, .done = on_read, .arg = call};
    cake__store_read(call->types->store, cake__slice_str(call->types->keyspace), &call->work);
}

/* Records of a counter may be there that has been deleted. */
static void on_value(const cake_result_t *result, int64_t value, void *arg)
{
    call_t *call = arg;
    (void)value;
    call->is_there = result->err == 0;
    if (call->is_there)
        read(call);
    else
        end(call, result);
}

static void on_posted(void *arg)
{
    read(arg);
}

static int begin(cake_types_t *types, cake_kind_t kind, const cake_key_t *key, const call_t *what)
{
    cake__record_key_t prefix;
    if (types == NULL || cake__record_of(kind) == 0 || what->ttl_ms > CAKE_TTL_MAX_MS ||
        cake_consistency_name(what->options.level) == NULL ||
        cake__record_prefix(cake__record_of(kind), cake_key_slice(key), 1, &prefix) != 0)
        return CAKE_EINVAL;
    int err = cake__callers_enter(&types->callers);
    if (err != 0)
        return err;
    err = kind == CAKE_COUNTER ? 0 : cake__types_are_fit(types);
    call_t *call = err != 0 ? NULL : cake__call_new(types->store, &types->bytes, sizeof *call, &err);
    if (call == NULL) {
        cake__callers_leave(&types->callers);
        return err;
    }
    *call = *what;
    call->types = types;
    call->prefix = prefix;
    if (!cake__life_keys(&prefix, call->rooms, call->keys)) {
        err = CAKE_EINVAL;
    } else if (kind == CAKE_COUNTER) {
        err = cake_counter_get_async(types, *key, on_value, call);
    } else {
        call->post = (cake_post_t){.fn = on_posted, .arg = call};
        types->store->env->ops->post(types->store->env, &call->post);
    }
    if (err != 0)
        free_call(call);
    return err;
}

int cake_types_expire_async(cake_types_t *types, cake_kind_t kind, cake_key_t key, uint64_t ttl_ms,
                            cake_consistency_t level, cake_done_fn fn, void *arg)
{
    call_t what = {.written = fn, .arg = arg, .ttl_ms = ttl_ms, .options = CAKE_WRITE_OPTIONS_INIT};
    what.options.level = level;
    return fn == NULL ? CAKE_EINVAL : begin(types, kind, &key, &what);
}

int cake_types_ends_async(cake_types_t *types, cake_kind_t kind, cake_key_t key, cake_counter_fn fn, void *arg)
{
    const call_t what = {.told = fn, .arg = arg};
    return fn == NULL ? CAKE_EINVAL : begin(types, kind, &key, &what);
}

/* ---- blocking -----------------------------------------------------------------------------------------------------*/

typedef struct {
    cake_env_t *env;
    cake_gate_t gate;
    int err;
    int64_t value;
} waiting_t;

static void on_told(const cake_result_t *result, int64_t value, void *arg)
{
    waiting_t *waiting = arg;
    waiting->err = result->err;
    waiting->value = value;
    waiting->env->ops->gate_open(waiting->env, &waiting->gate);
}

static void on_done(const cake_result_t *result, void *arg)
{
    on_told(result, 0, arg);
}

static int begin_waiting(cake_types_t *types, waiting_t *waiting)
{
    if (types == NULL)
        return CAKE_EINVAL;
    *waiting = (waiting_t){.env = types->store->env};
    if (waiting->env->ops->on_loop(waiting->env))
        return CAKE_EDEADLK;
    int err = cake__callers_enter(&types->callers); /* the call itself leaves before this thread has woken */
    if (err == 0)
        waiting->env->ops->gate_init(waiting->env, &waiting->gate);
    return err;
}

/* err: what the asynchronous call returned. */
static int end_waiting(cake_types_t *types, waiting_t *waiting, int err)
{
    if (err == 0)
        waiting->env->ops->gate_wait(waiting->env, &waiting->gate);
    waiting->env->ops->gate_destroy(waiting->env, &waiting->gate);
    cake__callers_leave(&types->callers);
    return err != 0 ? err : waiting->err;
}

int cake_types_expire(cake_types_t *types, cake_kind_t kind, cake_key_t key, uint64_t ttl_ms, cake_consistency_t level)
{
    waiting_t waiting;
    int err = begin_waiting(types, &waiting);
    if (err != 0)
        return err;
    return end_waiting(types, &waiting, cake_types_expire_async(types, kind, key, ttl_ms, level, on_done, &waiting));
}

int cake_types_ends(cake_types_t *types, cake_kind_t kind, cake_key_t key, uint64_t *ends_ms)
{
    waiting_t waiting;
    if (ends_ms == NULL)
        return CAKE_EINVAL;
    *ends_ms = 0;
    int err = begin_waiting(types, &waiting);
    if (err != 0)
        return err;
    err = end_waiting(types, &waiting, cake_types_ends_async(types, kind, key, on_told, &waiting));
    *ends_ms = (uint64_t)waiting.value;
    return err;
}
