/* Task groups, in the simulator and on libuv. Each callback appends a letter to a trace. */
#include <datacake/tasks.h>
#include <datacake/uv.h>
#include <pthread.h>
#include <sched.h>

#include "node/net_test.h"

typedef struct {
    net_t sim;
    cake_node_t *node;
    cake_tasks_t *tasks;
    cake_task_id_t id;
    cake_rpc_call_t *call;
    char trace[64];
    atomic_int runs;
} fixture_t;

static void trace(fixture_t *f, char letter, bool is_on_loop)
{
    CAKE_ASSERT(f->node->env->ops->on_loop(f->node->env) == is_on_loop);
    size_t len = strlen(f->trace);
    CAKE_ASSERT(len + 1 < sizeof f->trace);
    f->trace[len] = letter;
}

static void on_timer(void *arg)
{
    trace(arg, 't', true);
}

static int work(void *arg)
{
    trace(arg, 'w', false);
    return 7;
}

static void on_done(void *arg, int result)
{
    trace(arg, result == CAKE_ECANCELED ? 'x' : (char)('0' + result), true);
}

static void clean_up(void *arg)
{
    trace(arg, 'c', false);
}

static void on_closed(void *arg)
{
    trace(arg, '.', true);
}

static void hold_call(cake_rpc_call_t *call, void *arg)
{
    ((fixture_t *)arg)->call = call;
}

static void on_service_removed(void *arg)
{
    trace(arg, 'r', true);
}

static int add_service(fixture_t *f)
{
    static const cake_rpc_method_t hold = {"hold", hold_call, 0};
    const cake_rpc_service_t service = {"test", &hold, 1, f, on_service_removed};
    return cake_tasks_add_service(f->tasks, &service);
}

static void run_ms(fixture_t *f, uint64_t ms)
{
    cake__world_run_for(f->sim.world, ms * CAKE_NS_PER_MS);
}

static void open_simulated(fixture_t *f)
{
    open_net(&f->sim, 1, 1);
    assert_int_equal(start_with_seeds(&f->sim, 1, 1, NULL, 0, (cake_node_config_t)CAKE_NODE_CONFIG_INIT), 0);
    f->node = f->sim.nodes[1];
    assert_int_equal(cake_tasks_open(f->node, &f->tasks), 0);
}

/* The node must wait for the group, and close_net checks that no memory is left. */
static void close_simulated(fixture_t *f, const char *expected_trace)
{
    assert_int_equal(cake_tasks_close(f->tasks, clean_up, f, on_closed, f), 0);
    close_net(&f->sim);
    assert_string_equal(f->trace, expected_trace);
}

static void timers_fire_until_they_are_canceled(void **state)
{
    fixture_t f = {0};
    cake_task_id_t once, repeating;
    open_simulated(&f);
    assert_int_equal(cake_tasks_after(f.tasks, 50, on_timer, &f, &once), 0);
    assert_int_equal(cake_tasks_after(f.tasks, UINT64_MAX, on_timer, &f, NULL), 0);
    assert_int_equal(cake_tasks_every(f.tasks, 100, on_timer, &f, &repeating), 0);
    run_ms(&f, 49);
    assert_string_equal(f.trace, "");
    run_ms(&f, 300);
    assert_string_equal(f.trace, "tttt");
    assert_int_equal(cake_tasks_cancel(f.tasks, once), CAKE_ENOTFOUND);
    assert_int_equal(cake_tasks_cancel(f.tasks, repeating), 0);
    assert_int_equal(cake_tasks_cancel(f.tasks, repeating), CAKE_ENOTFOUND);
    run_ms(&f, 1000);
    close_simulated(&f, "ttttc.");
}

static void cancel_from_timer(void *arg)
{
    fixture_t *f = arg;
    on_timer(f);
    assert_int_equal(cake_tasks_cancel(f->tasks, f->id), 0);
}

static void cancel_from_third_done(void *arg, int result)
{
    fixture_t *f = arg;
    on_done(f, result);
    if (++f->runs == 3)
        assert_int_equal(cake_tasks_cancel(f->tasks, f->id), 0);
}

static void a_repeating_task_can_cancel_itself(void **state)
{
    fixture_t f = {0};
    open_simulated(&f);
    assert_int_equal(cake_tasks_every(f.tasks, 10, cancel_from_timer, &f, &f.id), 0);
    run_ms(&f, 1000);
    assert_int_equal(cake_tasks_work_every(f.tasks, 10, work, cancel_from_third_done, &f, &f.id), 0);
    run_ms(&f, 1000);
    close_simulated(&f, "tw7w7w7c.");
}

static int report_cancellation(void *arg)
{
    return cake_tasks_is_canceled(((fixture_t *)arg)->tasks) ? CAKE_ECANCELED : 0;
}

static int queue_three_and_cancel_two(void *arg)
{
    fixture_t *f = arg;
    cake_task_id_t running, queued;
    assert_int_equal(cake_tasks_work(f->tasks, report_cancellation, on_done, f, &running), 0);
    assert_int_equal(cake_tasks_work(f->tasks, work, on_done, f, &queued), 0);
    assert_int_equal(cake_tasks_work(f->tasks, report_cancellation, on_done, f, NULL), 0);
    assert_int_equal(cake_tasks_cancel(f->tasks, running), CAKE_EBUSY);
    return cake_tasks_cancel(f->tasks, queued);
}

static void cancellation_drops_queued_work_and_signals_running_work(void **state)
{
    fixture_t f = {0};
    open_simulated(&f);
    assert_int_equal(cake__run_on_loop(f.node->env, queue_three_and_cancel_two, &f), 0);
    run_ms(&f, 1000);
    close_simulated(&f, "x0c.");
}

static void free_reply(cake_reply_t *reply, void *arg)
{
    cake_reply_free(reply);
}

static void closing_waits_for_work_and_calls_and_needs_no_memory(void **state)
{
    fixture_t f = {0};
    cake_channel_t *channel;
    open_simulated(&f);
    assert_int_equal(add_service(&f), 0);
    assert_int_equal(add_service(&f), CAKE_EDUPLICATE);
    assert_int_equal(cake_node_channel(f.node, 1, &channel), 0);
    assert_int_equal(cake_channel_call_async(channel, "/test/hold", NULL, 0, NULL, free_reply, NULL, NULL), 0);
    run_ms(&f, 100);
    assert_non_null(f.call);
    assert_int_equal(cake_tasks_every(f.tasks, 50, on_timer, &f, NULL), 0);
    assert_int_equal(cake_tasks_work_every(f.tasks, 50, work, on_done, &f, NULL), 0);
    assert_int_equal(cake_tasks_work(f.tasks, work, on_done, &f, NULL), 0);
    assert_int_equal(cake_tasks_work(f.tasks, work, NULL, &f, NULL), 0);

    cake__host_fail_alloc(f.sim.hosts[1], 1, true);
    assert_int_equal(cake_tasks_close(f.tasks, clean_up, &f, on_closed, &f), 0);
    run_ms(&f, 200);
    cake__host_fail_alloc(f.sim.hosts[1], 0, false);
    assert_string_equal(f.trace, "w7w");
    assert_true(cake_tasks_is_canceled(f.tasks));
    assert_int_equal(cake_tasks_after(f.tasks, 0, on_timer, &f, NULL), CAKE_ECLOSED);
    assert_int_equal(add_service(&f), CAKE_ECLOSED);
    assert_int_equal(cake_tasks_close(f.tasks, NULL, NULL, on_closed, &f), CAKE_ECLOSED);

    assert_int_equal(cake_rpc_reply(f.call, "", 0), 0);
    close_net(&f.sim);
    assert_string_equal(f.trace, "w7wrc.");
}

static int fill_group(void *arg)
{
    fixture_t *f = arg;
    for (unsigned i = 0; i < CAKE_TASKS_MAX; i++)
        assert_int_equal(cake_tasks_after(f->tasks, 60000, on_timer, f, NULL), 0);
    return cake_tasks_work(f->tasks, work, NULL, f, NULL);
}

static void bad_arguments_and_too_many_tasks_are_rejected(void **state)
{
    fixture_t f = {0};
    cake_tasks_t *none;
    open_simulated(&f);
    assert_int_equal(cake_tasks_open(NULL, &none), CAKE_EINVAL);
    assert_int_equal(cake_tasks_open(f.node, NULL), CAKE_EINVAL);
    assert_int_equal(cake_tasks_after(none, 1, on_timer, &f, NULL), CAKE_EINVAL);
    assert_int_equal(cake_tasks_cancel(none, 1), CAKE_EINVAL);
    assert_int_equal(cake_tasks_close(none, NULL, NULL, NULL, NULL), CAKE_EINVAL);
    assert_int_equal(cake_tasks_after(f.tasks, 1, NULL, &f, NULL), CAKE_EINVAL);
    assert_int_equal(cake_tasks_every(f.tasks, 0, on_timer, &f, NULL), CAKE_EINVAL);
    assert_int_equal(cake_tasks_work(f.tasks, NULL, on_done, &f, NULL), CAKE_EINVAL);
    assert_int_equal(cake_tasks_work_every(f.tasks, 0, work, NULL, &f, NULL), CAKE_EINVAL);
    assert_int_equal(cake_tasks_add_service(f.tasks, NULL), CAKE_EINVAL);
    assert_int_equal(cake_tasks_cancel(f.tasks, 0), CAKE_ENOTFOUND);
    assert_int_equal(cake__run_on_loop(f.node->env, fill_group, &f), CAKE_ENOSPC);
    close_simulated(&f, "c.");
}

static int extension_init(cake_node_t *node, void *arg)
{
    fixture_t *f = arg;
    int err = cake_tasks_open(node, &f->tasks);
    if (err == 0)
        err = cake_tasks_every(f->tasks, UINT64_MAX, on_timer, f, NULL);
    if (err == 0)
        err = add_service(f);
    if (err != 0)
        cake_tasks_close(f->tasks, NULL, NULL, NULL, NULL);
    return err;
}

static void extension_stop(cake_node_t *node, void *arg, cake_event_fn stopped, void *stopped_arg)
{
    cake_tasks_close(((fixture_t *)arg)->tasks, clean_up, arg, stopped, stopped_arg);
}

static const cake_extension_t extension = {"test", extension_init, extension_stop};

static void each_failed_allocation_is_reported_in_the_simulator(void **state)
{
    int err = CAKE_ENOMEM;
    uint64_t nth = 0;
    while (err == CAKE_ENOMEM) {
        fixture_t f = {0};
        open_net(&f.sim, 1, 1);
        assert_int_equal(start_with_seeds(&f.sim, 1, 1, NULL, 0, (cake_node_config_t)CAKE_NODE_CONFIG_INIT), 0);
        f.node = f.sim.nodes[1];
        run_ms(&f, 1);
        cake__host_fail_alloc(f.sim.hosts[1], ++nth, true);
        err = cake_node_add_extension(f.node, &extension, &f);
        assert_int_equal(cake_node_remove_extension(f.node, "test"), err == 0 ? 0 : CAKE_ENOTFOUND);
        cake__host_fail_alloc(f.sim.hosts[1], 0, false);
        close_net(&f.sim);
        assert_string_equal(f.trace, err == 0 ? "rc" : "");
    }
    assert_int_equal(err, 0);
    assert_true(nth > 7);
}

/* ---- on libuv ---------------------------------------------------------------------------------------------------- */

typedef struct {
    atomic_int remaining; /* This many allocations still succeed. */
    atomic_int live_blocks;
} limited_heap_t;

static void *limited_resize(void *ctx, void *block, size_t size)
{
    limited_heap_t *heap = ctx;
    if (size == 0) {
        heap->live_blocks -= block != NULL;
        free(block);
        return NULL;
    }
    if (heap->remaining-- <= 0)
        return NULL;
    heap->live_blocks += block == NULL;
    return realloc(block, size);
}

static void start_real_node(fixture_t *f, cake_env_t *env)
{
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    config.node_id = 1;
    config.listen_addr = "127.0.0.1:0";
    config.env = env;
    assert_int_equal(cake_node_start(&config, &f->node), 0);
}

static void each_failed_allocation_is_reported_on_libuv(void **state)
{
    int err = CAKE_ENOMEM;
    for (int limit = 0; err == CAKE_ENOMEM; limit++) {
        fixture_t f = {0};
        limited_heap_t heap = {.remaining = INT32_MAX};
        const cake_alloc_t alloc = {.resize = limited_resize, .ctx = &heap};
        cake_uv_options_t options = CAKE_UV_OPTIONS_INIT;
        cake_env_t *env;
        options.alloc = &alloc;
        assert_int_equal(cake_uv_env_new(&options, &env), 0);
        start_real_node(&f, env);
        heap.remaining = limit;
        err = cake_node_add_extension(f.node, &extension, &f);
        heap.remaining = INT32_MAX;
        assert_int_equal(cake_node_stop(f.node), 0);
        env->ops->close(env);
        assert_int_equal(heap.live_blocks, 0);
    }
    assert_int_equal(err, 0);
}

static void count_run(void *arg)
{
    ((fixture_t *)arg)->runs++;
}

/* Starts a timer from the worker thread, and then blocks until it is canceled. */
static int work_until_canceled(void *arg)
{
    fixture_t *f = arg;
    CAKE_ASSERT(cake_tasks_after(f->tasks, 0, count_run, f, NULL) == 0);
    while (!cake_tasks_is_canceled(f->tasks))
        sched_yield();
    return CAKE_ECANCELED;
}

static void wait_for_runs(fixture_t *f, int runs)
{
    while (f->runs < runs)
        sched_yield();
}

static void canceled_repeating_work_finishes_once_on_libuv(void **state)
{
    fixture_t f = {0};
    start_real_node(&f, NULL);
    assert_int_equal(cake_tasks_open(f.node, &f.tasks), 0);
    assert_int_equal(cake_tasks_work_every(f.tasks, 1, work_until_canceled, on_done, &f, &f.id), 0);
    wait_for_runs(&f, 1);
    assert_int_equal(cake_tasks_cancel(f.tasks, f.id), CAKE_EBUSY);
    assert_int_equal(cake_tasks_work(f.tasks, work_until_canceled, on_done, &f, NULL), 0);
    wait_for_runs(&f, 2);
    assert_int_equal(cake_tasks_cancel(f.tasks, f.id), CAKE_ENOTFOUND);
    assert_int_equal(cake_tasks_work(f.tasks, work, on_done, &f, NULL), 0);
    assert_int_equal(cake_tasks_close(f.tasks, clean_up, &f, on_closed, &f), 0);
    assert_int_equal(cake_node_stop(f.node), 0);
    assert_string_equal(f.trace, "xxw7c.");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(timers_fire_until_they_are_canceled),
        cmocka_unit_test(a_repeating_task_can_cancel_itself),
        cmocka_unit_test(cancellation_drops_queued_work_and_signals_running_work),
        cmocka_unit_test(closing_waits_for_work_and_calls_and_needs_no_memory),
        cmocka_unit_test(bad_arguments_and_too_many_tasks_are_rejected),
        cmocka_unit_test(each_failed_allocation_is_reported_in_the_simulator),
        cmocka_unit_test(each_failed_allocation_is_reported_on_libuv),
        cmocka_unit_test(canceled_repeating_work_finishes_once_on_libuv),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
