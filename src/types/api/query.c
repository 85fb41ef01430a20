/* query.c implements query.h. */
#include "types/api/query.h"

#include "store/writing/write.h"
#include "types/api/forwarding.h"

/* The first query of a sorted set builds its rank index, and may take this multiple of the store's timeout. */
#define RANK_TIMEOUTS 4u

typedef struct cake__query_group {
    cake_env_t *env;
    cake_gate_t gate;
    atomic_size_t pending;
    int err; /* Only the event loop thread sets this error. */
} group_t;

int cake__call_create_query(cake_types_t *types, cake__run_fn run, cake__key_kind_t kind, const cake_key_t *key,
                            cake_slice_t input, cake__call_t **out)
{
    const int err = cake__call_create(types, kind, key, CAKE_NONE, input.len, out);
    if (err != 0)
        return err;
    if (input.len > 0)
        memcpy((*out)->context, input.data, input.len);
    (*out)->run = run;
    (*out)->access = CAKE__ACCESS_UNORDERED;
    (*out)->uses_directory = run == cake__run_ranks;
    (*out)->number = (int64_t)input.len;
    if ((*out)->uses_directory)
        (*out)->options.timeout_ms = RANK_TIMEOUTS * types->store->options.timeout_ms;
    return 0;
}

int cake__query_open(cake__query_t *query, cake_types_t *types, cake__run_fn run, cake__key_kind_t kind, cake_key_t key)
{
    *query = (cake__query_t){.types = types, .run = run, .kind = kind, .key = key};
    cake__buf_init(&query->input, types->alloc);
    cake__buf_init(&query->output, types->alloc);
    return cake__callers_enter(&types->callers);
}

void cake__query_close(cake__query_t *query)
{
    cake__buf_free(&query->input);
    cake__buf_free(&query->output);
    cake__callers_leave(&query->types->callers);
}

static void on_result(const cake_result_t *result, int64_t value, void *arg)
{
    cake__query_t *query = arg;
    group_t *group = query->group;
    query->value = value;
    if (cake__types_sharded(query->types) != NULL)
        cake__store_note_failure(query->types->store, result);
    group->err = group->err != 0 ? group->err : result->err;
    if (atomic_fetch_sub(&group->pending, 1) == 1)
        group->env->ops->gate_open(group->env, &group->gate);
}

static int start_query(cake__query_t *query, group_t *group)
{
    cake__call_t *call;
    int err = query->input.err;
    if (err == 0)
        err = cake__call_create_query(query->types, query->run, query->kind, &query->key,
                                      cake__buf_slice(&query->input), &call);
    cake__buf_clear(&query->input);
    cake__buf_clear(&query->output);
    if (err != 0)
        return err;
    query->group = group;
    call->shard = query->shard;
    call->output = &query->output;
    call->on_value = on_result;
    call->arg = query;
    atomic_fetch_add(&group->pending, 1);
    cake__call_post(call);
    return 0;
}

int cake__queries_run(cake__query_t *queries, size_t count)
{
    group_t group = {.env = queries->types->store->env, .pending = 1};
    int err = 0;
    if (group.env->ops->on_loop(group.env))
        return CAKE_EDEADLK;
    group.env->ops->gate_init(group.env, &group.gate);
    for (size_t i = 0; i < count && err == 0; i++)
        err = start_query(&queries[i], &group);
    if (atomic_fetch_sub(&group.pending, 1) > 1)
        group.env->ops->gate_wait(group.env, &group.gate);
    group.env->ops->gate_destroy(group.env, &group.gate);
    for (size_t i = 0; i < count; i++)
        queries[i].group = NULL;
    return err != 0 ? err : group.err;
}
