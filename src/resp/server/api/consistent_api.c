/* consistent_api.c implements datacake/consistent.h. The caller encodes a request, and the event loop submits it. */
#include "group/group.h"
#include "resp/modes/consistent/formats/request.h"
#include "resp/modes/consistent/routing/route.h"
#include "resp/server/server.h"

typedef struct {
    cake_post_t post;
    cake__resp_server_t *server; /* The server may be freed before the result arrives. */
    const cake_alloc_t *alloc;
    unsigned db;
    bool writes;
    bool scans;
    bool needs_route;
    cake__routing_t *route; /* The route is NULL unless the database is sharded. */
    cake__buf_t body;       /* The body is kept, because the leader may ask for the request again. */
    cake_consistent_fn fn;
    bool (*is_abandoned)(void *arg);
    void *arg;
} api_call_t;

typedef struct {
    cake_env_t *env;
    cake_gate_t gate;
    int err;
    cake_consistent_result_t *result;
} api_waiter_t;

static void free_call(api_call_t *call)
{
    cake__buf_free(&call->body);
    cake__free(call->alloc, call);
}

static int send_call(api_call_t *call);

/* A write has run if its reply is lost here. A request that only reads has no outcome that could be unknown. */
static void on_item_result(int err, cake_slice_t bytes, void *arg)
{
    api_call_t *call = arg;
    cake_consistent_result_t *result = NULL;
    cake__item_result_t item;
    bool is_refused = false;
    cake__route_release(call->route);
    call->route = NULL;
    if (err == 0) {
        const bool is_decoded = cake__item_result_decode(bytes, &item);
        call->needs_route |= is_refused = is_decoded && cake__needs_route(&item);
        cake__reader_t replies = is_decoded ? cake__reader(item.replies.data, item.replies.len) : cake__reader("", 0);
        err = cake__request_decode_reply(call->alloc, cake__get_string(&replies, SIZE_MAX), &result);
        if (result == NULL && call->writes)
            err = CAKE_EUNCERTAIN;
    }
    /* With CAKE_EBUSY, the leader is still sorting the keys for a scan. */
    if (is_refused || (err == CAKE_EBUSY && result != NULL && call->scans)) {
        cake_consistent_result_free(result);
        result = NULL;
        if ((err = send_call(call)) == 0)
            return;
    }
    call->fn(err == CAKE_EUNCERTAIN && !call->writes ? CAKE_ENOTENOUGHNODES : err, result, call->arg);
    free_call(call);
}

static bool is_call_abandoned(void *arg, bool is_delayed)
{
    const api_call_t *call = arg;
    return is_delayed && call->is_abandoned(call->arg);
}

static int send_call(api_call_t *call)
{
    const cake__item_t item = {CAKE__ITEM_REQUEST, .db = call->db, .body = cake__buf_slice(&call->body)};
    if (call->needs_route || cake__consistent_is_sharded(&call->server->consistent, call->db)) {
        const cake__route_caller_t caller = {on_item_result, call->is_abandoned != NULL ? is_call_abandoned : NULL,
                                             call};
        return cake__route_start(&call->server->consistent, &item, &caller, &call->route);
    }
    const int err = cake__consistent_submit(&call->server->consistent, &item, on_item_result, call);
    if (err == 0 && call->is_abandoned != NULL)
        cake__group_client_allow_drop(call->server->consistent.home.executor.group, is_call_abandoned);
    return err;
}

static int submit_call(api_call_t *call)
{
    const int err = send_call(call);
    cake__store_leave(call->server->store);
    return err;
}

static void on_call_posted(void *call)
{
    const int err = submit_call(call);
    if (err != 0)
        on_item_result(err, cake__slice(NULL, 0), call);
}

static void wake_waiter(int err, cake_consistent_result_t *result, void *arg);

int cake_consistent_async(cake_redis_t *redis, const cake_consistent_request_t *given, cake_consistent_fn fn, void *arg)
{
    cake__resp_server_t *server = (cake__resp_server_t *)redis;
    cake_consistent_request_t request = {0};
    if (redis == NULL || given == NULL || fn == NULL || cake__options_copy(&request, sizeof request, given) != 0 ||
        !cake__is_db_in(&server->databases.consistent, request.db))
        return CAKE_EINVAL;
    api_call_t *call = cake__malloc(server->alloc, sizeof *call);
    if (call == NULL)
        return CAKE_ENOMEM;
    *call = (api_call_t){.post = {.fn = on_call_posted, .arg = call},
                         .server = server,
                         .alloc = server->alloc,
                         .db = request.db,
                         .body = {.alloc = server->alloc, .max = CAKE__EXECUTED_ITEM_MAX},
                         .fn = fn,
                         .is_abandoned = fn == wake_waiter ? NULL : request.is_abandoned,
                         .arg = arg};
    int err = cake__request_encode(&request, &call->body);
    if (err == 0)
        err = cake__store_enter(server->store);
    if (err != 0) {
        free_call(call);
        return err;
    }
    for (size_t i = 0; i < request.operation_count; i++) {
        const cake_consistent_verb_t verb = request.operations[i].verb;
        call->writes |= verb != CAKE_CONSISTENT_GET && verb != CAKE_CONSISTENT_SCAN;
        call->scans |= verb == CAKE_CONSISTENT_SCAN;
    }
    cake_env_t *env = server->store->env;
    if (!env->ops->on_loop(env))
        env->ops->post(env, &call->post);
    else if ((err = submit_call(call)) != 0)
        free_call(call);
    return err;
}

/* ---- Blocking calls ---------------------------------------------------------------------------------------------- */

static void wake_waiter(int err, cake_consistent_result_t *result, void *arg)
{
    api_waiter_t *waiter = arg;
    waiter->err = err;
    waiter->result = result;
    waiter->env->ops->gate_open(waiter->env, &waiter->gate);
}

int cake_consistent_call(cake_redis_t *redis, const cake_consistent_request_t *request,
                         cake_consistent_result_t **result)
{
    if (result != NULL)
        *result = NULL;
    if (redis == NULL)
        return CAKE_EINVAL;
    cake_env_t *env = ((cake__resp_server_t *)redis)->store->env;
    if (env->ops->on_loop(env))
        return CAKE_EDEADLK;
    api_waiter_t waiter = {.env = env};
    env->ops->gate_init(env, &waiter.gate);
    const int err = cake_consistent_async(redis, request, wake_waiter, &waiter);
    if (err == 0)
        env->ops->gate_wait(env, &waiter.gate);
    env->ops->gate_destroy(env, &waiter.gate);
    if (result != NULL)
        *result = waiter.result;
    else
        cake_consistent_result_free(waiter.result);
    return err != 0 ? err : waiter.err;
}

/* Returns CAKE_ENOTFOUND if the operation is not a scan and has no entry. */
static int call_one(cake_redis_t *redis, unsigned db, const cake_consistent_operation_t *operation,
                    const cake_consistent_condition_t *given, cake_consistent_result_t **result)
{
    cake_consistent_condition_t condition = given != NULL ? *given : (cake_consistent_condition_t){0};
    const cake_consistent_request_t request = {sizeof request, db, &condition, given != NULL, operation, 1};
    condition.key = operation->key;
    const int err = cake_consistent_call(redis, &request, result);
    if (err == 0 && operation->verb != CAKE_CONSISTENT_SCAN && (*result)->outcomes[0].count == 0)
        return CAKE_ENOTFOUND;
    return err;
}

static int read_one(cake_redis_t *redis, unsigned db, const cake_consistent_operation_t *operation,
                    cake_consistent_result_t **result)
{
    if (result == NULL)
        return CAKE_EINVAL;
    const int err = call_one(redis, db, operation, NULL, result);
    if (err != 0) {
        cake_consistent_result_free(*result);
        *result = NULL;
    }
    return err;
}

int cake_consistent_get(cake_redis_t *redis, unsigned db, cake_slice_t key, cake_consistent_result_t **result)
{
    return read_one(redis, db, &(cake_consistent_operation_t){CAKE_CONSISTENT_GET, .key = key}, result);
}

int cake_consistent_scan(cake_redis_t *redis, unsigned db, cake_slice_t prefix, cake_slice_t after, uint32_t limit,
                         cake_consistent_result_t **result)
{
    const cake_consistent_operation_t scan = {CAKE_CONSISTENT_SCAN, .key = prefix, .after = after, .limit = limit};
    return read_one(redis, db, &scan, result);
}

int cake_consistent_put(cake_redis_t *redis, unsigned db, cake_slice_t key, cake_slice_t value, uint64_t ttl_ms,
                        const cake_consistent_condition_t *condition, uint64_t *version)
{
    const cake_consistent_operation_t put = {CAKE_CONSISTENT_PUT, .key = key, .value = value, .ttl_ms = ttl_ms};
    cake_consistent_result_t *result;
    const int err = call_one(redis, db, &put, condition, &result);
    if (version != NULL)
        *version = err == 0 ? result->outcomes[0].entries[0].version : result != NULL ? result->current_version : 0;
    cake_consistent_result_free(result);
    return err;
}

int cake_consistent_delete(cake_redis_t *redis, unsigned db, cake_slice_t key,
                           const cake_consistent_condition_t *condition)
{
    const cake_consistent_operation_t deletion = {CAKE_CONSISTENT_DELETE, .key = key};
    cake_consistent_result_t *result;
    const int err = call_one(redis, db, &deletion, condition, &result);
    cake_consistent_result_free(result);
    return err;
}
