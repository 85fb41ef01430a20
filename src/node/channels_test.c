/* The channels of a node to the members, which its threads share.
 * ctest: no-tsan: one thread */
#include "node/net_test.h"
#include "rpc/channel.h"

static void answer(cake_rpc_call_t *call, void *arg)
{
    (void)arg;
    cake_rpc_reply(call, "pong", 4);
}

static size_t live_bytes(const net_t *net, int host)
{
    cake__heap_stats_t heap;
    cake__host_heap_stats(net->hosts[host], &heap);
    return heap.live_bytes;
}

/* A member that has another address after each restart, and threads that call it: the channel goes along. */
static void a_member_that_moves_leaves_nothing_behind(void **state)
{
    enum { RESTARTS = 40, EACH_MOST = 200 }; /* bytes: the address as text stays */
    static const cake_rpc_method_t methods[] = {{"ping", answer, 0}};
    const cake_rpc_service_t service = {"test", methods, 1, NULL, NULL};
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    const char *seed = "10.0.0.1:7000";
    cake_channel_t *first = NULL, *channel;
    size_t before = 0;
    net_t net;
    (void)state;
    open_net(&net, 1, 2);
    assert_int_equal(start_with_seeds(&net, 1, 1, NULL, 0, config), 0);
    for (int i = 0; i < 2 * RESTARTS; i++) {
        char listen[32];
        snprintf(listen, sizeof listen, "10.0.0.2:%d", 7000 + i);
        config.listen_addr = listen;
        assert_int_equal(start_with_seeds(&net, 2, 2, &seed, 1, config), 0);
        assert_int_equal(cake_node_add_service(net.nodes[2], &service), 0);
        assert_int_equal(cake_node_wait_for(net.nodes[1], ids, 2, 20000), 0);
        assert_int_equal(cake_node_channel(net.nodes[1], 2, &channel), 0);
        assert_int_equal(cake_channel_call(channel, "/test/ping", NULL, 0, NULL, NULL), 0);
        assert_string_equal(cake_channel_address(channel), listen);
        assert_true(first == NULL || channel == first);
        first = channel;
        assert_int_equal(cake_node_stop(net.nodes[2]), 0);
        net.nodes[2] = NULL;
        cake__world_run_for(net.world, 1000 * CAKE_NS_PER_MS);
        if (i == RESTARTS)
            before = live_bytes(&net, 1);
    }
    assert_true(live_bytes(&net, 1) <= before + RESTARTS * EACH_MOST);
    close_net(&net);
}

static void never_answer(cake_rpc_call_t *call, void *arg)
{
    (void)call;
    (void)arg;
}

static void keep_err(cake_reply_t *reply, void *arg)
{
    *(int *)arg = cake_reply_err(reply);
    cake_reply_free(reply);
}

typedef struct {
    cake_node_t *node;
    cake_channel_t *channel;
    int err; /* of the call; 1: under way */
} caller_t;

static int call_it(void *arg)
{
    caller_t *caller = arg;
    cake_call_options_t options = CAKE_CALL_OPTIONS_INIT;
    options.timeout_ms = 60000;
    int err = caller->channel != NULL ? 0 : cake_node_channel(caller->node, 2, &caller->channel);
    return err != 0 ? err
                    : cake_channel_call_async(caller->channel, "/test/park", NULL, 0, &options, keep_err, &caller->err,
                                              NULL);
}

/* Whoever asked for the channel: a thread, which keeps it, or a callback. */
static void calls_to_a_member_that_dies_lose_their_connection(void **state)
{
    static const cake_rpc_method_t methods[] = {{"park", never_answer, 0}};
    const cake_rpc_service_t service = {"test", methods, 1, NULL, NULL};
    const cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    const char *seed = "10.0.0.1:7000";
    (void)state;
    for (int is_kept = 0; is_kept < 2; is_kept++) {
        net_t net;
        open_net(&net, 1, 2);
        assert_int_equal(start_with_seeds(&net, 1, 1, NULL, 0, config), 0);
        assert_int_equal(start_with_seeds(&net, 2, 2, &seed, 1, config), 0);
        assert_int_equal(cake_node_add_service(net.nodes[2], &service), 0);
        assert_int_equal(cake_node_wait_for(net.nodes[1], ids, 2, 20000), 0);
        caller_t caller = {.node = net.nodes[1], .err = 1};
        if (is_kept)
            assert_int_equal(cake_node_channel(net.nodes[1], 2, &caller.channel), 0);
        assert_int_equal(cake__run_on_loop(cake_node_env(net.nodes[1]), call_it, &caller), 0);
        cake__world_run_for(net.world, 1000 * CAKE_NS_PER_MS);
        assert_int_equal(caller.err, 1);
        cake__host_crash(net.hosts[2], CAKE__CRASH_SILENT);
        net.nodes[2] = NULL;
        cake__world_run_for(net.world, 12000 * CAKE_NS_PER_MS);
        assert_int_equal(caller.err, CAKE_ECONNECTION);
        close_net(&net);
    }
}

/* Starts a call from node 1 to node 2 that gets no reply, and then cuts the network for long enough for an outage. */
static void outage_begin(net_t *net, caller_t *caller)
{
    static const cake_rpc_method_t methods[] = {{"park", never_answer, 0}};
    const cake_rpc_service_t service = {"test", methods, 1, NULL, NULL};
    const cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    const char *seed = "10.0.0.1:7000";
    open_net(net, 1, 2);
    assert_int_equal(start_with_seeds(net, 1, 1, NULL, 0, config), 0);
    assert_int_equal(start_with_seeds(net, 2, 2, &seed, 1, config), 0);
    assert_int_equal(cake_node_add_service(net->nodes[2], &service), 0);
    assert_int_equal(cake_node_wait_for(net->nodes[1], ids, 2, 20000), 0);
    *caller = (caller_t){.node = net->nodes[1], .err = 1};
    assert_int_equal(cake__run_on_loop(cake_node_env(caller->node), call_it, caller), 0);
    cake__world_run_for(net->world, 3000 * CAKE_NS_PER_MS);
    cake__world_cut_both(net->world, 1, 2, true);
    cake__world_run_for(net->world, 2000 * CAKE_NS_PER_MS);
}

static bool is_checking(void *channel)
{
    return ((cake_channel_t *)channel)->resume.ping != 0;
}

static bool has_trial(void *channel)
{
    return ((cake_channel_t *)channel)->resume.trial != NULL;
}

static void outage_heal_until(const net_t *net, bool (*condition)(void *), cake_channel_t *channel)
{
    const uint64_t until_ns = cake__world_now_ns(net->world) + 3000 * CAKE_NS_PER_MS;
    cake__world_cut_both(net->world, 1, 2, false);
    assert_true(cake__world_run_until(net->world, condition, channel, until_ns));
}

static void outage_close(net_t *net)
{
    cake__host_crash(net->hosts[2], CAKE__CRASH_SILENT);
    net->nodes[2] = NULL;
    close_net(net);
}

/* Simulated TCP has no retransmission backoff, so a stream that delivers nothing stands for a stuck connection. */
static int hold_replies(void *arg)
{
    cake_channel_t *channel = arg;
    channel->env->ops->stream_pause(channel->current->stream);
    return 0;
}

static void a_stuck_connection_is_replaced_when_gossip_returns(void **state)
{
    enum { SILENT, DELIVERS_ONE_SEGMENT, ACCEPTS_REQUESTS };
    (void)state;
    for (int kind = SILENT; kind <= ACCEPTS_REQUESTS; kind++) {
        net_t net;
        caller_t caller;
        outage_begin(&net, &caller);
        cake_env_t *env = cake_node_env(caller.node);
        assert_int_equal(cake__run_on_loop(env, hold_replies, caller.channel), 0);
        outage_heal_until(&net, is_checking, caller.channel);
        if (kind == DELIVERS_ONE_SEGMENT)
            caller.channel->current->last_read_ns = caller.channel->peer_returned_ns + 1;
        for (int i = 0; i < 10; i++) {
            if (kind == ACCEPTS_REQUESTS)
                assert_int_equal(cake__run_on_loop(env, call_it, &caller), 0);
            cake__world_run_for(net.world, 50 * CAKE_NS_PER_MS);
        }
        assert_int_equal(caller.err, CAKE_ECONNECTION);
        outage_close(&net);
    }
}

static void a_slow_connection_is_kept_when_gossip_returns(void **state)
{
    (void)state;
    for (uint64_t latency_ms = 0; latency_ms <= 1200; latency_ms += 400) {
        net_t net;
        caller_t caller;
        outage_begin(&net, &caller);
        cake__world_slow_link(net.world, 2, 1, latency_ms * CAKE_NS_PER_MS);
        outage_heal_until(&net, latency_ms == 0 ? is_checking : has_trial, caller.channel);
        cake__world_run_for(net.world, 3000 * CAKE_NS_PER_MS);
        assert_int_equal(caller.err, 1);
        assert_ptr_equal(caller.channel->conns.next, caller.channel->conns.prev); /* The trial connection is closed. */
        outage_close(&net);
    }
}

static int reset_channel(void *channel)
{
    cake__channel_reset(channel);
    return 0;
}

static void a_channel_can_be_reset_while_it_has_a_trial_connection(void **state)
{
    net_t net;
    caller_t caller;
    (void)state;
    outage_begin(&net, &caller);
    assert_int_equal(cake__run_on_loop(cake_node_env(caller.node), hold_replies, caller.channel), 0);
    outage_heal_until(&net, has_trial, caller.channel);
    assert_int_equal(cake__run_on_loop(cake_node_env(caller.node), reset_channel, caller.channel), 0);
    cake__world_run_for(net.world, CAKE_NS_PER_MS);
    assert_false(has_trial(caller.channel));
    outage_close(&net);
}

static int hear_peer(void *channel)
{
    cake__channel_peer_heard(channel, false);
    return 0;
}

/* The silence is too short for an outage, but both connection requests of the attempt fall into it. */
static void a_stuck_connection_attempt_is_repeated_when_gossip_returns(void **state)
{
    net_t net;
    caller_t caller;
    (void)state;
    outage_begin(&net, &caller);
    cake_env_t *env = cake_node_env(caller.node);
    assert_int_equal(cake__run_on_loop(env, reset_channel, caller.channel), 0);
    assert_int_equal(cake__run_on_loop(env, hear_peer, caller.channel), 0);
    assert_int_equal(cake__run_on_loop(env, call_it, &caller), 0);
    cake__world_run_for(net.world, 1250 * CAKE_NS_PER_MS);
    caller.err = 1;
    cake__world_cut_both(net.world, 1, 2, false);
    assert_int_equal(cake__run_on_loop(env, hear_peer, caller.channel), 0);
    cake__world_run_for(net.world, 1500 * CAKE_NS_PER_MS);
    assert_int_equal(caller.err, 1);
    assert_int_equal(caller.channel->state, CAKE__CHANNEL_READY);
    outage_close(&net);
}

static int count_channels(void *arg)
{
    cake_node_t *node = arg;
    int count = 0;
    for (size_t cursor = 0; cake__map_next(&node->channels, &cursor) != NULL;)
        count++;
    return count;
}

static int ask_for_channel(void *arg)
{
    cake_channel_t *channel;
    return cake_node_channel(arg, 2, &channel);
}

/* Somebody still tries to call it while it is remembered as dead. */
static void a_member_that_is_forgotten_leaves_no_channel(void **state)
{
    const cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    const char *seed = "10.0.0.1:7000";
    net_t net;
    (void)state;
    open_net(&net, 1, 2);
    assert_int_equal(start_with_seeds(&net, 1, 1, NULL, 0, config), 0);
    assert_int_equal(start_with_seeds(&net, 2, 2, &seed, 1, config), 0);
    assert_int_equal(cake_node_wait_for(net.nodes[1], ids, 2, 20000), 0);
    cake__host_crash(net.hosts[2], CAKE__CRASH_SILENT);
    net.nodes[2] = NULL;
    cake__world_run_for(net.world, 60000 * CAKE_NS_PER_MS);
    cake_env_t *env = cake_node_env(net.nodes[1]);
    assert_int_equal(cake__run_on_loop(env, ask_for_channel, net.nodes[1]), 0);
    assert_int_equal(cake__run_on_loop(env, count_channels, net.nodes[1]), 1);
    cake__world_run_for(net.world, 1200000 * CAKE_NS_PER_MS);
    assert_int_equal(cake__run_on_loop(env, ask_for_channel, net.nodes[1]), CAKE_ENOTFOUND);
    assert_int_equal(cake__run_on_loop(env, count_channels, net.nodes[1]), 0);
    close_net(&net);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_member_that_moves_leaves_nothing_behind),
        cmocka_unit_test(calls_to_a_member_that_dies_lose_their_connection),
        cmocka_unit_test(a_stuck_connection_is_replaced_when_gossip_returns),
        cmocka_unit_test(a_slow_connection_is_kept_when_gossip_returns),
        cmocka_unit_test(a_channel_can_be_reset_while_it_has_a_trial_connection),
        cmocka_unit_test(a_stuck_connection_attempt_is_repeated_when_gossip_returns),
        cmocka_unit_test(a_member_that_is_forgotten_leaves_no_channel),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
