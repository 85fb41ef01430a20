/* Threads of an application that are in a call while another one stops the node. On the real machine. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <pthread.h>
#include <sched.h>

#include "node/node.h"

#define WAITERS 4
#define ROUNDS  20

#define HANDLERS 5

static cake_node_t *start_node(void)
{
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    cake_node_t *node;
    config.worker_lanes = HANDLERS;
    config.node_id = 1;
    config.listen_addr = "127.0.0.1:0";
    assert_int_equal(cake_node_start(&config, &node), 0);
    return node;
}

static void *wait_for_nobody(void *arg)
{
    static const uint16_t nobody = 2;
    CAKE_ASSERT(cake_node_wait_for(arg, &nobody, 1, 600000) == CAKE_ECLOSED);
    return NULL;
}

static int count_waits(void *arg)
{
    cake_node_t *node = arg;
    int count = 0;
    CAKE_LIST_FOR_EACH(link, &node->waits)
    count++;
    return count;
}

static void who_waits_is_let_go_by_the_stop(void **state)
{
    (void)state;
    for (int round = 0; round < ROUNDS; round++) {
        cake_node_t *node = start_node();
        pthread_t threads[WAITERS];
        for (int i = 0; i < WAITERS; i++)
            assert_int_equal(pthread_create(&threads[i], NULL, wait_for_nobody, node), 0);
        while (cake__run_on_loop(node->env, count_waits, node) < WAITERS)
            ;
        assert_int_equal(cake_node_stop(node), 0);
        for (int i = 0; i < WAITERS; i++)
            assert_int_equal(pthread_join(threads[i], NULL), 0);
    }
}

static void wait_in_handler(cake_rpc_call_t *call, void *node)
{
    static const uint16_t nobody = 2;
    cake_rpc_fail(call, cake_node_wait_for(node, &nobody, 1, 60000), NULL);
}

static void note_err(cake_reply_t *reply, void *err)
{
    *(int *)err = cake_reply_err(reply);
    cake_reply_free(reply);
}

/* The stop waits for handlers, so these must not wait for the end of the stop. */
static void a_handler_that_waits_is_let_go_by_the_stop(void **state)
{
    (void)state;
    cake_node_t *node = start_node();
    const cake_rpc_method_t method = {"wait", wait_in_handler, CAKE_RPC_BLOCKING};
    const cake_rpc_service_t service = {"test", &method, 1, node, NULL};
    cake_channel_t *channel;
    int err = 0;
    assert_int_equal(cake_node_add_service(node, &service), 0);
    assert_int_equal(cake_node_channel(node, 1, &channel), 0);
    assert_int_equal(cake_channel_call_async(channel, "/test/wait", NULL, 0, NULL, note_err, &err, NULL), 0);
    while (cake__run_on_loop(node->env, count_waits, node) == 0)
        ;
    assert_int_equal(cake_node_stop(node), 0);
    assert_int_equal(err, CAKE_ECLOSED);
}

typedef struct {
    cake_node_t *node;
    atomic_bool is_inside, has_left;
} visitor_t;

/* Holds the node, as every call does, but for longer. */
static void *visit(void *arg)
{
    visitor_t *visitor = arg;
    CAKE_ASSERT(cake__node_hold(visitor->node) == 0);
    atomic_store(&visitor->is_inside, true);
    for (int i = 0; i < 20000; i++)
        sched_yield();
    CAKE_ASSERT(cake_node_id(visitor->node) == 1);
    atomic_store(&visitor->has_left, true);
    cake__node_release(visitor->node);
    return NULL;
}

static void a_node_stays_until_all_calls_have_left_it(void **state)
{
    (void)state;
    for (int round = 0; round < ROUNDS; round++) {
        visitor_t visitor = {.node = start_node()};
        pthread_t thread;
        assert_int_equal(pthread_create(&thread, NULL, visit, &visitor), 0);
        while (!atomic_load(&visitor.is_inside))
            sched_yield();
        assert_int_equal(cake_node_stop(visitor.node), 0);
        assert_true(atomic_load(&visitor.has_left));
        assert_int_equal(pthread_join(thread, NULL), 0);
    }
}

/* Answers once all of them are running, or nobody waits any more. */
static void meet_the_others(cake_rpc_call_t *call, void *arg)
{
    atomic_int *running = arg;
    atomic_fetch_add(running, 1);
    while (atomic_load(running) < HANDLERS && !cake_rpc_is_canceled(call))
        sched_yield();
    cake_rpc_reply(call, NULL, 0);
}

static void *call_self(void *arg)
{
    cake_channel_t *channel;
    CAKE_ASSERT(cake_node_channel(arg, 1, &channel) == 0);
    return cake_channel_call(channel, "/meeting/come", NULL, 0, NULL, NULL) == 0 ? arg : NULL;
}

static void as_many_handlers_block_at_once_as_the_configuration_says(void **state)
{
    (void)state;
    atomic_int running = 0;
    const cake_rpc_method_t method = {"come", meet_the_others, CAKE_RPC_BLOCKING};
    const cake_rpc_service_t service = {"meeting", &method, 1, &running, NULL};
    cake_node_t *node = start_node();
    pthread_t threads[HANDLERS];
    assert_int_equal(cake_node_add_service(node, &service), 0);
    for (int i = 0; i < HANDLERS; i++)
        assert_int_equal(pthread_create(&threads[i], NULL, call_self, node), 0);
    for (int i = 0; i < HANDLERS; i++) {
        void *came;
        assert_int_equal(pthread_join(threads[i], &came), 0);
        assert_ptr_equal(came, node);
    }
    assert_int_equal(cake_node_stop(node), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(who_waits_is_let_go_by_the_stop),
        cmocka_unit_test(a_handler_that_waits_is_let_go_by_the_stop),
        cmocka_unit_test(a_node_stays_until_all_calls_have_left_it),
        cmocka_unit_test(as_many_handlers_block_at_once_as_the_configuration_says),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
