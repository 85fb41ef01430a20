/* A node stops even if one of its callers has stopped reading from its connection. */
#include "node/net_test.h"

typedef struct {
    cake_env_t *env;
    cake_timer_t timer;
    cake_rpc_call_t *call;
} subscription_t;

static void reply_if_canceled(void *arg)
{
    subscription_t *subscription = arg;
    if (cake_rpc_is_canceled(subscription->call))
        cake_rpc_reply(subscription->call, NULL, 0);
    else
        cake__timer_arm_ms(subscription->env, &subscription->timer, 100);
}

static void subscribe(cake_rpc_call_t *call, void *arg)
{
    subscription_t *subscription = arg;
    subscription->call = call;
    subscription->timer = CAKE_TIMER_INIT(reply_if_canceled, subscription);
    reply_if_canceled(subscription);
}

static void hold(cake_rpc_call_t *call, void *held)
{
    *(cake_rpc_call_t **)held = call;
}

static int send_large_reply(void *call)
{
    static const char body[1 << 20];
    cake_rpc_reply(call, body, sizeof body);
    return 0;
}

static void ignore_reply(cake_reply_t *reply, void *arg)
{
    cake_reply_free(reply);
}

static void forget_node(void *node)
{
    *(cake_node_t **)node = NULL;
}

static int begin_to_stop(void *node)
{
    cake__node_stop(*(cake_node_t **)node, forget_node, node);
    return 0;
}

/* The subscription ends only when it is canceled, but a large reply blocks the frame that cancels it. The node tries to
 * cancel the call after 5 s and closes the connection 10 s later, well before the stall timeout would close it. */
static void a_node_stops_although_it_cannot_send_a_cancellation(void **state)
{
    static const cake_rpc_method_t subscribe_method = {"subscribe", subscribe, 0}, get_method = {"get", hold, 0};
    const cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    cake_channel_config_t caller = CAKE_CHANNEL_CONFIG_INIT;
    cake_call_options_t options = CAKE_CALL_OPTIONS_INIT;
    subscription_t subscription = {0};
    cake_rpc_call_t *held = NULL;
    cake_channel_t *channel;
    net_t net = {0};
    assert_int_equal(cake__world_new(&(cake__world_options_t){.seed = 1, .stream_buffer_bytes = 4096}, &net.world), 0);
    net.hosts[1] = cake__world_add_host(net.world);
    net.hosts[2] = cake__world_add_host(net.world);
    assert_int_equal(start_with_seeds(&net, 1, 1, NULL, 0, config), 0);
    subscription.env = env_of(&net, 1);
    const cake_rpc_service_t news = {"news", &subscribe_method, 1, &subscription, NULL};
    const cake_rpc_service_t files = {"files", &get_method, 1, (void *)&held, NULL};
    assert_int_equal(cake_node_add_service(net.nodes[1], &news), 0);
    assert_int_equal(cake_node_add_service(net.nodes[1], &files), 0);
    caller.env = env_of(&net, 2);
    caller.cluster_id = "datacake";
    options.timeout_ms = CAKE_NO_TIMEOUT;
    assert_int_equal(cake_channel_open("10.0.0.1:7000", &caller, &channel), 0);
    assert_int_equal(cake_channel_call_async(channel, "/news/subscribe", NULL, 0, &options, ignore_reply, NULL, NULL),
                     0);
    assert_int_equal(cake_channel_call_async(channel, "/files/get", NULL, 0, &options, ignore_reply, NULL, NULL), 0);
    cake__world_run_for(net.world, 1000 * CAKE_NS_PER_MS);
    assert_true(subscription.call != NULL && held != NULL);

    cake__host_pause(net.hosts[2]);
    assert_int_equal(cake__run_on_loop(subscription.env, send_large_reply, held), 0);
    assert_int_equal(cake__run_on_loop(subscription.env, begin_to_stop, (void *)&net.nodes[1]), 0);
    cake__world_run_for(net.world, 20000 * CAKE_NS_PER_MS);
    assert_null(net.nodes[1]);
    cake__host_resume(net.hosts[2]);
    assert_int_equal(cake_channel_close(channel), 0);
    close_net(&net);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_node_stops_although_it_cannot_send_a_cancellation)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
