/* start_test.c tests a node whose start fails while other hosts are already sending to its address. */
#include "node/net_test.h"

#define FLOOD_GAP_NS 200000u

typedef struct {
    cake_env_t *env;
    cake_datagram_t *socket;
    cake_timer_t timer;
} flood_t;

static void ignore_datagram(void *arg, const cake_addr_t *from, const void *data, size_t len)
{
}

static void send_datagram(void *arg)
{
    flood_t *flood = arg;
    cake_addr_t target;
    assert_int_equal(cake_addr_parse("10.0.0.1:7000", &target), 0);
    flood->env->ops->datagram_send(flood->socket, &target, "hello", 5);
    flood->env->ops->timer_arm(flood->env, &flood->timer, cake__now_ns(flood->env) + FLOOD_GAP_NS);
}

static int start_flood(void *arg)
{
    flood_t *flood = arg;
    cake_addr_t addr;
    assert_int_equal(cake_addr_parse("10.0.0.2:7000", &addr), 0);
    assert_int_equal(flood->env->ops->datagram_open(flood->env, &addr, ignore_datagram, NULL, &flood->socket), 0);
    flood->timer = CAKE_TIMER_INIT(send_datagram, flood);
    send_datagram(flood);
    return 0;
}

static net_t net;
static const cake_env_ops_t *simulated_ops;

/* The thread that starts the node is slow, so datagrams arrive between the failure and its cleanup. */
static void post_late(cake_env_t *env, cake_post_t *post)
{
    cake__world_run_for(net.world, 2 * CAKE_NS_PER_MS);
    simulated_ops->post(env, post);
}

static void a_failed_start_survives_datagrams(void **state)
{
    open_net(&net, 1, 2);
    flood_t flood = {.env = env_of(&net, 2)};
    assert_int_equal(cake__run_on_loop(flood.env, start_flood, &flood), 0);
    simulated_ops = flood.env->ops;
    cake_env_ops_t slow_ops = *simulated_ops;
    slow_ops.post = post_late;
    unsigned failures = 0;
    for (uint64_t nth = 1; net.nodes[1] == NULL; nth++) {
        env_of(&net, 1)->ops = &slow_ops;
        cake__host_fail_alloc(net.hosts[1], nth, false);
        failures += start_with_seeds(&net, 1, 1, NULL, 0, (cake_node_config_t)CAKE_NODE_CONFIG_INIT) == CAKE_ENOMEM;
        cake__host_fail_alloc(net.hosts[1], 0, false);
        assert_in_range(nth, 1, 500);
    }
    assert_true(failures > 10);
    env_of(&net, 1)->ops = simulated_ops;
    cake__host_crash(net.hosts[2], CAKE__CRASH_RESET);
    close_net(&net);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_failed_start_survives_datagrams)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
