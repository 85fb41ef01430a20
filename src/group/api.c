/* api.c accepts the calls of the program on any thread, and passes them to the event loop thread. */
#include "group/group.h"
#include "node/identity.h"

#define CALL_BYTES_MAX (256u << 20)

static void enqueue_call(void *arg)
{
    cake__group_call_t *call = arg;
    cake_groups_t *groups = call->group->groups;
    cake__group_client_add(call);
    cake__callers_leave(&groups->callers);
}

int cake__group_start_joined_call(cake_group_t *group, cake__group_request_kind_t kind, const cake_slice_t parts[2],
                                  cake_group_fn fn, void *arg)
{
    const size_t len = parts[0].len + parts[1].len;
    if (group == NULL || fn == NULL || (parts[0].data == NULL && parts[0].len > 0))
        return CAKE_EINVAL;
    if (len > (kind == CAKE__GROUP_EXECUTE ? CAKE__EXECUTED_LARGE_ITEM_MAX : CAKE_GROUP_DATA_MAX))
        return CAKE_ETOOBIG;
    cake_groups_t *groups = group->groups;
    if (cake__callers_enter(&groups->callers) != 0)
        return CAKE_ECLOSED;
    if (cake__identity_is_stopped(groups->node)) {
        cake__callers_leave(&groups->callers);
        return CAKE_EUNAVAILABLE;
    }
    const size_t size = sizeof(cake__group_call_t) + len;
    const bool is_full = atomic_fetch_add_explicit(&groups->call_bytes, size, memory_order_relaxed) >= CALL_BYTES_MAX;
    cake__group_call_t *call = is_full ? NULL : cake__malloc(groups->alloc, size);
    if (call == NULL) {
        atomic_fetch_sub_explicit(&groups->call_bytes, size, memory_order_relaxed);
        cake__callers_leave(&groups->callers);
        return is_full ? CAKE_EBUSY : CAKE_ENOMEM;
    }
    *call = (cake__group_call_t){.post = {.fn = enqueue_call, .arg = call},
                                 .group = group,
                                 .fn = fn,
                                 .arg = arg,
                                 .kind = kind,
                                 .len = (uint32_t)len};
    if (parts[0].len > 0)
        memcpy(call->data, parts[0].data, parts[0].len);
    if (parts[1].len > 0)
        memcpy(call->data + parts[0].len, parts[1].data, parts[1].len);
    if (groups->env->ops->on_loop(groups->env))
        enqueue_call(call);
    else
        groups->env->ops->post(groups->env, &call->post);
    return 0;
}

int cake__group_start_call(cake_group_t *group, cake__group_request_kind_t kind, cake_slice_t data, cake_group_fn fn,
                           void *arg)
{
    return cake__group_start_joined_call(group, kind, (const cake_slice_t[]){data, {NULL, 0}}, fn, arg);
}

int cake_group_submit_async(cake_group_t *group, const void *command, size_t len, cake_group_fn fn, void *arg)
{
    return cake__group_start_call(group, CAKE__GROUP_SUBMIT, cake__slice(command, len), fn, arg);
}

int cake_group_query_async(cake_group_t *group, const void *query, size_t len, cake_group_fn fn, void *arg)
{
    return cake__group_start_call(group, CAKE__GROUP_QUERY, cake__slice(query, len), fn, arg);
}

int cake_group_delete_async(cake_group_t *group, cake_group_fn fn, void *arg)
{
    return cake__group_start_call(group, CAKE__GROUP_DELETE, cake__slice(NULL, 0), fn, arg);
}

/* ---- Blocking calls ---------------------------------------------------------------------------------------------- */

typedef struct {
    cake_env_t *env;
    cake_gate_t gate;
    cake__group_request_kind_t kind;
    cake_doc_t **result;
    int err;
} group_waiter_t;

static void wake_waiter(int err, cake_slice_t result, void *arg)
{
    group_waiter_t *waiter = arg;
    waiter->err = err;
    if (err == 0 && waiter->result != NULL) {
        *waiter->result = cake_doc_new(NULL, cake__slice("", 0), result, 0, (cake_dot_t){0, 0});
        if (*waiter->result == NULL)
            waiter->err = waiter->kind == CAKE__GROUP_SUBMIT ? CAKE_EUNCERTAIN : CAKE_ENOMEM;
    }
    waiter->env->ops->gate_open(waiter->env, &waiter->gate);
}

static int call_and_wait(cake_group_t *group, cake__group_request_kind_t kind, cake_slice_t data, cake_doc_t **result)
{
    if (result != NULL)
        *result = NULL;
    int err = group == NULL ? CAKE_EINVAL : cake__callers_enter(&group->groups->callers);
    if (err != 0)
        return err;
    cake_env_t *env = group->groups->env;
    group_waiter_t waiter = {.env = env, .kind = kind, .result = result};
    env->ops->gate_init(env, &waiter.gate);
    err = env->ops->on_loop(env) ? CAKE_EDEADLK : cake__group_start_call(group, kind, data, wake_waiter, &waiter);
    cake__callers_leave(&group->groups->callers);
    if (err == 0)
        env->ops->gate_wait(env, &waiter.gate);
    env->ops->gate_destroy(env, &waiter.gate);
    return err != 0 ? err : waiter.err;
}

int cake_group_submit(cake_group_t *group, const void *command, size_t len, cake_doc_t **result)
{
    return call_and_wait(group, CAKE__GROUP_SUBMIT, cake__slice(command, len), result);
}

int cake_group_query(cake_group_t *group, const void *query, size_t len, cake_doc_t **result)
{
    return call_and_wait(group, CAKE__GROUP_QUERY, cake__slice(query, len), result);
}

int cake_group_transfer(cake_group_t *group, uint16_t node_id)
{
    uint8_t target[2];
    cake__store_le(target, node_id, sizeof target);
    return call_and_wait(group, CAKE__GROUP_TRANSFER, cake__slice(target, sizeof target), NULL);
}

int cake_group_delete(cake_group_t *group)
{
    return call_and_wait(group, CAKE__GROUP_DELETE, cake__slice(NULL, 0), NULL);
}
