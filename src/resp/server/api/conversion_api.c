/* conversion_api.c has the fences and holds of datacake/redis.h. The leader's side is in consistent/leader/fence.c. */
#include "resp/modes/consistent/leader/for_server.h"
#include "resp/server/server.h"
#include "store/frontend.h"

/* The calling thread waits at the gate, so this struct can live on its stack. */
typedef struct {
    cake_post_t post;
    cake__resp_server_t *server;
    cake_env_t *env;
    cake_gate_t gate;
    unsigned db;
    uint64_t expected;
    uint64_t desired;
    uint64_t current;
    int err;
} fence_call_t;

static void on_fence_result(int err, cake_slice_t bytes, void *arg)
{
    fence_call_t *call = arg;
    cake__item_result_t result;
    if (err == 0 && cake__item_result_decode(bytes, &result)) {
        cake__reader_t replies = cake__reader(result.replies.data, result.replies.len);
        const cake_slice_t reply = cake__get_string(&replies, SIZE_MAX);
        cake__reader_t reader = cake__reader(reply.data, reply.len);
        call->current = cake__get_varint(&reader);
        call->err = reader.err == 0 ? 0 : CAKE_EUNAVAILABLE;
    } else {
        call->err = err != 0 ? err : CAKE_EUNAVAILABLE;
    }
    call->env->ops->gate_open(call->env, &call->gate);
}

static void on_fence_posted(void *arg)
{
    fence_call_t *call = arg;
    cake__resp_server_t *server = call->server;
    cake__buf_t body = {.alloc = server->alloc};
    cake__put_varint(&body, call->expected);
    cake__put_varint(&body, call->desired);
    const cake__item_t item = {CAKE__ITEM_FENCE, .db = call->db, .body = cake__buf_slice(&body)};
    const int err =
        body.err != 0 ? body.err : cake__consistent_submit(&server->consistent, &item, on_fence_result, call);
    cake__buf_free(&body);
    cake__store_leave(server->store);
    if (err != 0)
        on_fence_result(err, cake__slice(NULL, 0), call);
}

int cake_redis_swap_fence(cake_redis_t *redis, unsigned db, uint64_t expected, uint64_t desired, uint64_t *current)
{
    cake__resp_server_t *server = (cake__resp_server_t *)redis;
    if (redis == NULL || current == NULL || !cake__is_db_in(&server->databases.consistent, db) ||
        (expected | desired) > CAKE_REDIS_FENCE_MAX)
        return CAKE_EINVAL;
    cake_env_t *env = server->store->env;
    if (desired != 0 && !cake__is_same_load(expected, desired) && cake__consistent_is_sharded(&server->consistent, db))
        return CAKE_ECONFLICT;
    fence_call_t call = {.server = server, .env = env, .db = db, .expected = expected, .desired = desired};
    call.post = (cake_post_t){.fn = on_fence_posted, .arg = &call};
    const int err = env->ops->on_loop(env) ? CAKE_EDEADLK : cake__store_enter(server->store);
    if (err != 0)
        return err;
    env->ops->gate_init(env, &call.gate);
    env->ops->post(env, &call.post);
    env->ops->gate_wait(env, &call.gate);
    env->ops->gate_destroy(env, &call.gate);
    *current = call.current;
    return call.err;
}

uint32_t cake_redis_held_dbs(const cake_redis_t *redis)
{
    return redis == NULL ? 0 : atomic_load(&((const cake__resp_server_t *)redis)->context.held_dbs);
}

void cake_redis_release_dbs(cake_redis_t *redis, uint32_t dbs)
{
    if (redis != NULL)
        atomic_fetch_and(&((cake__resp_server_t *)redis)->context.held_dbs, ~dbs);
}
