/* This target runs three simulated nodes with two consistent databases, of which database 0 is sharded.
 *
 *     input   selector u8, bytes
 *
 * The two low bits of the selector say what the bytes are. The other bits are the number N.
 *
 *     0   commands of a client for database N
 *     1   damage (simulation.h) to an item or an envelope that scenario N sends to a leader
 *     2   damage to a result or a verdict of a leader in scenario N
 *     3   a request for RPC method N
 *
 * The linker redirects the function that submits a message to a leader (CMakeLists.txt). Several inputs share a
 * cluster, so if an input does not repeat its failure alone, run it together with the corpus. */
#include "resp/modes/consistent/site_test.h"
#include "simulation.h"

#define CLUSTER_INPUTS 500u
#define FORMING_MS     15000u
#define WAIT_NS        (UINT64_C(3000) * CAKE_NS_PER_MS)
#define TIMEOUT_MS     10u

typedef enum { CLIENT_COMMANDS, DAMAGED_REQUEST, DAMAGED_REPLY, RPC_REQUEST } input_kind_t;

typedef struct {
    site_t site;
    unsigned inputs;
    input_kind_t kind;
    unsigned number;
    cake_slice_t bytes;
    damage_t damage;
    cake_group_fn intercepted; /* on_result passes the reply to this function. */
    bool is_done;
} target_t;

static target_t target;

/* ---- Damage ------------------------------------------------------------------------------------------------------ */

int __real_cake__executor_submit_parts(cake__executor_t *executor, const cake_slice_t parts[2], cake_group_fn fn,
                                       void *arg);

static void on_result(int err, cake_slice_t result, void *arg)
{
    const cake_group_fn fn = target.intercepted;
    cake__buf_t copy = {.alloc = &cake__libc_alloc};
    target.intercepted = NULL;
    cake__put_bytes(&copy, result.data, result.len);
    if (err == 0 && target.kind == DAMAGED_REPLY)
        apply_damage(&target.damage, &copy);
    fn(err, cake__buf_slice(&copy), arg);
    cake__buf_free(&copy);
}

/* Other callbacks also receive `arg`, so it stays, and only one reply at a time can be intercepted. */
int __wrap_cake__executor_submit_parts(cake__executor_t *executor, const cake_slice_t parts[2], cake_group_fn fn,
                                       void *arg)
{
    cake__buf_t copy = {.alloc = &cake__libc_alloc};
    cake__put_bytes(&copy, parts[0].data, parts[0].len);
    cake__put_bytes(&copy, parts[1].data, parts[1].len);
    if (target.kind == DAMAGED_REQUEST)
        apply_damage(&target.damage, &copy);
    const cake_slice_t whole[2] = {cake__buf_slice(&copy)};
    const bool intercepts = target.intercepted == NULL;
    const int err = __real_cake__executor_submit_parts(executor, whole, intercepts ? on_result : fn, arg);
    if (err == 0 && intercepts)
        target.intercepted = fn;
    cake__buf_free(&copy);
    return err;
}

/* ---- Inputs ------------------------------------------------------------------------------------------------------ */

static void on_reply(cake_reply_t *reply, void *arg)
{
    target.is_done = true;
    cake_reply_free(reply);
}

static int call_method(void *store)
{
    static const char *const paths[] = {
        "/" CAKE__GROUPS "/inspect",     "/" CAKE__GROUPS "/owners",        "/" CAKE__GROUPS "/export",
        "/" CAKE__GROUPS "/count",       "/" CAKE__RESP_SERVICE "/busy",    "/" CAKE__RESP_SERVICE "/inquire",
        "/" CAKE__RESP_SERVICE "/moved", "/" CAKE__RESP_SERVICE "/samples", "/datacake.users/sync"};
    target.is_done = false;
    return cake__store_call_path(store, 2, paths[target.number % CAKE_COUNT_OF(paths)], &target.bytes, 1, TIMEOUT_MS,
                                 on_reply, NULL, NULL);
}

static int start_input(void)
{
    static const char *const scenarios[] = {
        "SET a 1\nGET a\n",
        "MSET a 1 b 2 c 3\n",
        "MGET a b c\nEXISTS a b c\n",
        "MULTI\nINCR a\nINCR b\nEXEC\n",
        "SET a 1\nRENAME a b\n",
        "SADD {a}s 1\nSUNIONSTORE {b}s {a}s {c}s\n",
        "EVAL \"redis.call('INCR', 'b') return redis.call('GET', 'c')\" 1 a\n",
        "SCAN 0\nKEYS ?\nDBSIZE\nRANDOMKEY\n",
        "MULTI\nCONFIG GET port\nINCR a\nCONFIG GET port\nEXEC\n",
    };
    cake_store_t *store = server_on(&target.site, 1)->store;
    if (target.kind == RPC_REQUEST)
        return cake__store_run(store, call_method, store);
    if (target.kind == CLIENT_COMMANDS)
        return start_commands(target.site.redis[1], target.number % 2, target.bytes, &target.is_done);
    target.damage = read_damage(target.bytes);
    return start_commands(target.site.redis[1], 0, S(scenarios[target.number % CAKE_COUNT_OF(scenarios)]),
                          &target.is_done);
}

static bool is_done(void *arg)
{
    return target.is_done;
}

static void open_cluster(void)
{
    target.site = (site_t){.is_sharded = true, .has_second_db = true};
    open_site(&target.site);
    wait_ms(&target.site.test, FORMING_MS);
}

/* A damaged message can leave a lock behind, so an input that does not finish ends the cluster. */
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size == 0 || may_loop(cake__slice(data, size)))
        return 0;
    if (target.inputs++ == 0)
        open_cluster();
    cake__world_t *world = target.site.test.voting.cluster.world;
    target.kind = (input_kind_t)(data[0] & 3);
    target.number = data[0] >> 2;
    target.bytes = cake__slice(data + 1, size - 1);
    const bool has_finished =
        start_input() != 0 || cake__world_run_until(world, is_done, NULL, cake__world_now_ns(world) + WAIT_NS);
    target.damage.is_pending = false;
    if (!has_finished || target.inputs == CLUSTER_INPUTS) {
        test_close(&target.site.test);
        target = (target_t){0};
    }
    return 0;
}
