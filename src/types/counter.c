/* Calls on counters: answered, or a change of our share, which batch.c writes. */
#include "store/store.h"
#include "types/record.h"
#include "types/types.h"

void cake__call_end(cake__counter_call_t *call, const cake_result_t *result)
{
    cake_types_t *types = call->types;
    cake__counter_t *counter = call->counter;
    if (call->fn != NULL)
        call->fn(result, result->err == 0 ? call->value : 0, call->arg);
    cake__free(types->alloc, call->before);
    __atomic_fetch_sub(&types->bytes, call->size, __ATOMIC_RELAXED);
    cake__free(types->alloc, call);
    if (counter != NULL)
        cake__counter_release(counter);
    cake__callers_leave(&types->callers);
}

static void end(cake__counter_call_t *call, int err)
{
    const cake_result_t result = {.err = err, .message = cake_strerror(err)};
    cake__call_end(call, &result);
}

/* ---- calls whose counter is here ----------------------------------------------------------------------------------*/

static void stage(cake__counter_call_t *call)
{
    call->counter->changes++;
    cake__batch_add(call);
}

/* Later than all that this node has seen, and than what is gone. */
static cake_hlc_t now(const cake__counter_t *counter)
{
    return cake__max_u64(cake_node_now(counter->types->store->node), cake__counter_below(counter));
}

static uint64_t writer_of(const cake__counter_call_t *call, cake_hlc_t below)
{
    const cake__counter_t *counter = call->counter;
    return cake__shares_writer(&counter->shares, call->types->run + call->level, cake__counter_gone(counter), below);
}

/* Which the call changes. It begins if there is none, or anew if the last one was dropped. CAKE_ENOMEM */
static cake__share_t *own_share(cake__counter_call_t *call)
{
    cake__shares_t *shares = &call->counter->shares;
    cake_types_t *types = call->types;
    cake_hlc_t below = cake__counter_below(call->counter);
    call->run = writer_of(call, below);
    cake__share_t *share, **last = cake__shares_find(shares, call->run);
    if (last != NULL && !cake__share_is_dropped(*last, below))
        return *last;
    if (cake__share_begin(types->alloc, call->run, now(call->counter), ++types->writes, &share) != 0)
        return NULL;
    if (cake__shares_put(types->alloc, shares, share) == 0)
        return share;
    cake__free(types->alloc, share);
    return NULL;
}

static int add(cake__counter_call_t *call, cake__share_t *share)
{
    cake__counter_t *counter = call->counter;
    const cake__summed_t *last = &counter->summed;
    cake_hlc_t below = cake__counter_below(counter);
    bool is_summed = last->writes != 0 && last->writes == share->part.writes && last->below == below;
    call->value = last->value;
    int err = is_summed ? cake__share_add(share, call->number, &call->value)
                        : cake__shares_add(&counter->shares, below, call->run, call->number, &call->value);
    if (err != 0)
        return err;
    int64_t before = call->value - call->number; /* at an end of the range it may stand for more */
    bool is_exact = share->part.writes > share->taken.writes && before != INT64_MAX && before != INT64_MIN;
    share->part.sum += (uint64_t)call->number;
    share->part.writes = call->writes = ++counter->types->writes;
    counter->summed = (cake__summed_t){is_exact ? call->writes : 0, below, call->value};
    return 0;
}

/* The setting has also seen what has ended with the whole counter: another node may have put that off. */
static int set(cake__counter_call_t *call, cake__share_t *share)
{
    cake__counter_t *counter = call->counter;
    cake_types_t *types = counter->types;
    const cake__setting_t setting = {now(counter), call->number, call->kind == CAKE__COUNTER_DEL, ++types->writes};
    cake__share_t *later;
    int err = cake__share_set(types->alloc, call->run, &counter->shares, cake__counter_gone(counter), &setting, &later);
    if (err != 0)
        return err;
    later->stored = share->stored;
    *cake__shares_find(&counter->shares, call->run) = later;
    counter->is_setting = true;
    counter->summed.writes = 0;
    call->before = share;
    call->value = call->number;
    return 0;
}

/* If a setting has seen what was refused here, that belongs to what this run has added. */
static bool keep_seen(cake__counter_t *counter, cake__share_t *share)
{
    int64_t value;
    cake__refused_t *refused = &share->refused;
    if (refused->sum == 0)
        return false;
    (void)cake__shares_value(&counter->shares, cake__counter_below(counter), &value);
    if (share->taken.writes < refused->from || share->taken.writes >= refused->until)
        return false;
    share->part.sum += refused->sum;
    share->part.writes = ++counter->types->writes;
    refused->sum = 0;
    counter->summed.writes = 0;
    return true;
}

void cake__counter_seen(cake__counter_t *counter)
{
    bool has_kept = false;
    for (size_t i = 0; i < counter->shares.count; i++)
        has_kept |= keep_seen(counter, counter->shares.items[i]);
    if (has_kept && counter->changes == 0)
        cake__counter_write(counter);
}

static void run(cake__counter_call_t *call)
{
    cake__counter_t *counter = call->counter;
    int err = 0;
    if (call->kind == CAKE__COUNTER_GET || (call->kind == CAKE__COUNTER_DEL && counter->shares.count == 0)) {
        if (call->kind == CAKE__COUNTER_GET)
            err = cake__shares_value(&counter->shares, cake__counter_below(counter), &call->value);
        end(call, err);
        return;
    }
    cake__share_t *share = own_share(call);
    if (share == NULL)
        err = CAKE_ENOMEM;
    else {
        (void)keep_seen(call->counter, share);
        call->was = share->part.writes;
        err = call->kind == CAKE__COUNTER_ADD ? add(call, share) : set(call, share);
    }
    if (err == 0)
        stage(call);
    else
        end(call, err);
}

/* After a drop a run begins anew, once changes from before have ended: they might have to be taken back. */
static bool may_run(const cake__counter_call_t *call)
{
    const cake__counter_t *counter = call->counter;
    if (call->kind == CAKE__COUNTER_GET || counter->changes == 0)
        return true;
    cake_hlc_t below = cake__counter_below(counter);
    cake__share_t **share = cake__shares_find(&counter->shares, writer_of(call, below));
    return call->kind == CAKE__COUNTER_ADD && !counter->is_setting &&
           (share == NULL || !cake__share_is_dropped(*share, below));
}

/* Calls that wait run in their order, as far as they may now. */
static void run_waiting(cake__counter_t *counter)
{
    counter->calls++; /* it stays until the end */
    while (counter->is_loaded && !cake__list_is_empty(&counter->waiting)) {
        cake__counter_call_t *call = CAKE_CONTAINER_OF(counter->waiting.next, cake__counter_call_t, link);
        if (!may_run(call))
            break;
        cake__list_remove(&call->link);
        run(call);
    }
    if (!counter->is_loaded && !counter->is_loading && counter->changes == 0 && !cake__list_is_empty(&counter->waiting))
        cake__counter_load(counter);
    cake__counter_release(counter);
}

void cake__counter_loaded(cake__counter_t *counter, int err)
{
    cake__list_t calls;
    cake__list_init(&calls);
    if (err != 0)
        cake__list_splice(&calls, &counter->waiting);
    else
        run_waiting(counter);
    while (!cake__list_is_empty(&calls)) /* the last one may take the counter along */
        end(CAKE_CONTAINER_OF(cake__list_pop_front(&calls), cake__counter_call_t, link), err);
}

void cake__counter_changed(cake__counter_t *counter, int err)
{
    if (err != 0)
        counter->summed.writes = 0;
    if (--counter->changes > 0)
        return;
    counter->is_setting = false;
    if (err == 0)
        cake__counter_write(counter);
    else if (!cake__counter_is_stored(counter))
        cake__counter_write_later(counter);
    run_waiting(counter);
}

/* ---- calls of ours ------------------------------------------------------------------------------------------------*/

static int write_share(cake__counter_t *counter, const cake__share_t *share)
{
    cake_types_t *types = counter->types;
    cake__counter_call_t *call = cake__calloc(types->alloc, 1, sizeof *call);
    if (call == NULL)
        return CAKE_ENOMEM;
    if (cake__callers_enter(&types->callers) != 0) {
        cake__free(types->alloc, call);
        return 0; /* it closes */
    }
    *call = (cake__counter_call_t){.types = types,
                                   .counter = counter,
                                   .kind = CAKE__COUNTER_ADD,
                                   .run = share->part.run,
                                   .was = share->part.writes,
                                   .writes = share->part.writes};
    cake__list_init(&call->link);
    counter->calls++;
    stage(call);
    return 0;
}

void cake__counter_write(cake__counter_t *counter)
{
    int err = 0;
    for (size_t i = 0; i < counter->shares.count && err == 0; i++) {
        const cake__share_t *share = counter->shares.items[i];
        if (!cake__share_is_stored(counter, share))
            err = write_share(counter, share);
    }
    if (err != 0)
        cake__counter_write_later(counter);
}

/* ---- making calls -------------------------------------------------------------------------------------------------*/

static void on_posted(void *arg)
{
    cake__counter_call_t *call = arg;
    int err = cake__counter_hold(call->types, call->key, &call->counter);
    if (err != 0) {
        end(call, err);
    } else if (call->kind == CAKE__COUNTER_GET && call->counter->is_loaded) {
        run(call);
    } else {
        cake__list_push_back(&call->counter->waiting, &call->link);
        run_waiting(call->counter);
    }
}

static int post(cake_types_t *types, cake__counter_kind_t kind, cake_key_t key, int64_t number,
                cake_consistency_t level, cake_counter_fn fn, void *arg)
{
    cake__record_key_t record;
    cake_slice_t name = cake_key_slice(&key);
    if (types == NULL || fn == NULL || cake_consistency_name(level) == NULL ||
        cake__record_prefix(CAKE__RECORD_SHARE, name, sizeof types->run, &record) != 0)
        return CAKE_EINVAL;
    int err = cake__callers_enter(&types->callers);
    if (err != 0)
        return err;
    size_t size = sizeof(cake__counter_call_t) + name.len;
    cake__counter_call_t *call = cake__call_new(types->store, &types->bytes, size, &err);
    if (call == NULL) {
        cake__callers_leave(&types->callers);
        return err;
    }
    *call = (cake__counter_call_t){
        .types = types, .kind = kind, .number = number, .level = level, .fn = fn, .arg = arg, .size = size};
    cake__list_init(&call->link);
    memcpy(call + 1, name.data, name.len);
    call->key = cake__slice(call + 1, name.len);
    call->post = (cake_post_t){.fn = on_posted, .arg = call};
    types->store->env->ops->post(types->store->env, &call->post);
    return 0;
}

int cake_counter_add_async(cake_types_t *types, cake_key_t key, int64_t by, cake_consistency_t level,
                           cake_counter_fn fn, void *arg)
{
    return post(types, CAKE__COUNTER_ADD, key, by, level, fn, arg);
}

int cake_counter_get_async(cake_types_t *types, cake_key_t key, cake_counter_fn fn, void *arg)
{
    return post(types, CAKE__COUNTER_GET, key, 0, CAKE_NONE, fn, arg);
}

int cake_counter_set_async(cake_types_t *types, cake_key_t key, int64_t value, cake_consistency_t level,
                           cake_counter_fn fn, void *arg)
{
    return post(types, CAKE__COUNTER_SET, key, value, level, fn, arg);
}

int cake_counter_del_async(cake_types_t *types, cake_key_t key, cake_consistency_t level, cake_counter_fn fn, void *arg)
{
    return post(types, CAKE__COUNTER_DEL, key, 0, level, fn, arg);
}

/* ---- blocking -----------------------------------------------------------------------------------------------------*/

typedef struct waiting {
    cake_env_t *env;
    cake_gate_t gate;
    int err;
    int64_t value;
} waiting_t;

static void on_done(const cake_result_t *result, int64_t value, void *arg)
{
    waiting_t *waiting = arg;
    waiting->err = result->err;
    waiting->value = value;
    waiting->env->ops->gate_open(waiting->env, &waiting->gate);
}

static int wait(cake_types_t *types, cake__counter_kind_t kind, cake_key_t key, int64_t number,
                cake_consistency_t level, int64_t *value)
{
    if (types == NULL)
        return CAKE_EINVAL;
    waiting_t waiting = {.env = types->store->env};
    if (waiting.env->ops->on_loop(waiting.env))
        return CAKE_EDEADLK;
    int err = cake__callers_enter(&types->callers); /* the call itself leaves before this thread has woken */
    if (err != 0)
        return err;
    waiting.env->ops->gate_init(waiting.env, &waiting.gate);
    err = post(types, kind, key, number, level, on_done, &waiting);
    if (err == 0)
        waiting.env->ops->gate_wait(waiting.env, &waiting.gate);
    waiting.env->ops->gate_destroy(waiting.env, &waiting.gate);
    cake__callers_leave(&types->callers);
    if (value != NULL)
        *value = waiting.value;
    return err != 0 ? err : waiting.err;
}

int cake_counter_add(cake_types_t *types, cake_key_t key, int64_t by, cake_consistency_t level, int64_t *now)
{
    return wait(types, CAKE__COUNTER_ADD, key, by, level, now);
}

int cake_counter_get(cake_types_t *types, cake_key_t key, int64_t *value)
{
    return value == NULL ? CAKE_EINVAL : wait(types, CAKE__COUNTER_GET, key, 0, CAKE_NONE, value);
}

int cake_counter_set(cake_types_t *types, cake_key_t key, int64_t value, cake_consistency_t level)
{
    return wait(types, CAKE__COUNTER_SET, key, value, level, NULL);
}

int cake_counter_del(cake_types_t *types, cake_key_t key, cake_consistency_t level)
{
    return wait(types, CAKE__COUNTER_DEL, key, 0, level, NULL);
}
