/* A node that has stopped answers no calls any more, also on connections that were open, and its port is free.
 * ctest: no-tsan: one thread */
#include "node/net_test.h"

static void answer(cake_rpc_call_t *call, void *arg)
{
    (void)arg;
    cake_rpc_reply(call, "pong", 4);
}

static void a_stopped_node_serves_no_calls(void **state)
{
    static const cake_rpc_method_t methods[] = {{"ping", answer, 0}};
    const cake_rpc_service_t service = {"test", methods, 1, NULL, NULL};
    const cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    cake_channel_config_t own = CAKE_CHANNEL_CONFIG_INIT;
    cake_rpc_server_config_t server = CAKE_RPC_SERVER_CONFIG_INIT;
    cake_channel_t *channel;
    cake_rpc_server_t *next;
    net_t net;
    (void)state;
    open_net(&net, 18, 2);
    assert_int_equal(start_with_seeds(&net, 1, 1, NULL, 0, config), 0);
    assert_int_equal(cake_node_add_service(net.nodes[1], &service), 0);
    own.env = env_of(&net, 2);
    own.cluster_id = "datacake";
    assert_int_equal(cake_channel_open("10.0.0.1:7000", &own, &channel), 0);
    assert_int_equal(cake_channel_call(channel, "/test/ping", NULL, 0, NULL, NULL), 0);
    assert_int_equal(cake_node_stop(net.nodes[1]), 0);
    net.nodes[1] = NULL;
    assert_int_equal(cake_channel_call(channel, "/test/ping", NULL, 0, NULL, NULL), CAKE_ECONNECTION);
    server.env = env_of(&net, 1);
    server.listen_addr = "10.0.0.1:7000";
    assert_int_equal(cake_rpc_listen(&server, &next), 0);
    assert_int_equal(cake_channel_call(channel, "/test/ping", NULL, 0, NULL, NULL), CAKE_EUNAVAILABLE);
    assert_int_equal(cake_channel_close(channel), 0);
    assert_int_equal(cake_rpc_close(next), 0);
    close_net(&net);
}

static void hold(cake_rpc_call_t *call, void *arg)
{
    *(cake_rpc_call_t **)arg = call; /* until its server closes */
}

static void ignore_reply(cake_reply_t *reply, void *arg)
{
    (void)arg;
    cake_reply_free(reply);
}

static void ignore_member(void *arg, cake_membership_kind_t kind, const cake_member_t *member)
{
    (void)arg, (void)kind, (void)member;
}

/* The node ends the calls that are under way, and who called tries to go on. */
static void on_ended(cake_reply_t *reply, void *arg)
{
    static const cake_rpc_method_t methods[] = {{"hold", hold, 0}};
    const cake_rpc_service_t service = {"late", methods, 1, NULL, NULL};
    cake_node_t *node = *(cake_node_t **)arg;
    cake_channel_t *channel;
    cake_watch_t *watch;
    cake_node_stats_t stats;
    cake_member_t *members;
    size_t count;
    assert_int_not_equal(cake_reply_err(reply), 0);
    cake_reply_free(reply);
    assert_int_equal(cake_node_channel(node, 2, &channel), CAKE_ECLOSED);
    assert_int_equal(cake_node_publish(node, "color", "red", 3), CAKE_ECLOSED);
    assert_int_equal(cake_node_watch(node, ignore_member, NULL, &watch), CAKE_ECLOSED);
    assert_int_equal(cake_node_stats(node, &stats), CAKE_ECLOSED);
    assert_int_equal(cake_node_members(node, &members, &count), CAKE_ECLOSED);
    assert_int_equal(cake_node_add_service(node, &service), CAKE_ECLOSED);
    assert_int_equal(cake_node_remove_service(node, "test"), CAKE_ECLOSED);
    *(cake_node_t **)arg = NULL;
}

static void what_is_asked_of_a_closing_node_is_refused(void **state)
{
    const cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    const char *seed = "10.0.0.1:7000";
    cake_rpc_call_t *held = NULL;
    const cake_rpc_method_t methods[] = {{"hold", hold, 0}};
    const cake_rpc_service_t service = {"test", methods, 1, &held, NULL};
    cake_channel_t *channel;
    net_t net;
    (void)state;
    open_net(&net, 19, 2);
    assert_int_equal(start_with_seeds(&net, 1, 1, NULL, 0, config), 0);
    assert_int_equal(start_with_seeds(&net, 2, 2, &seed, 1, config), 0);
    assert_int_equal(cake_node_wait_for(net.nodes[1], ids, 2, 5000), 0);
    assert_int_equal(cake_node_add_service(net.nodes[2], &service), 0);
    assert_int_equal(cake_node_channel(net.nodes[1], 2, &channel), 0);
    cake_node_t *node = net.nodes[1];
    assert_int_equal(cake_channel_call_async(channel, "/test/hold", NULL, 0, NULL, on_ended, &node, NULL), 0);
    cake__world_run_for(net.world, 1000 * CAKE_NS_PER_MS);
    assert_non_null(held);
    assert_int_equal(cake_node_stop(net.nodes[1]), 0);
    net.nodes[1] = NULL;
    assert_null(node);
    cake_rpc_reply(held, NULL, 0);
    close_net(&net);
}

typedef struct {
    cake_env_t *env;
    cake_timer_t timer;
    cake_rpc_call_t *call;
    bool is_answered;
} late_t;

static void answer_late(void *arg)
{
    late_t *late = arg;
    late->is_answered = true;
    cake_rpc_reply(late->call, NULL, 0);
}

static void take_time(cake_rpc_call_t *call, void *arg)
{
    late_t *late = arg;
    late->call = call;
    late->timer = CAKE_TIMER_INIT(answer_late, late);
    cake__timer_arm_ms(late->env, &late->timer, 2000);
}

static void removing_a_service_waits_for_its_calls(void **state)
{
    const cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    late_t late = {0};
    const cake_rpc_method_t methods[] = {{"method", take_time, 0}};
    const cake_rpc_service_t service = {"test", methods, 1, &late, NULL};
    cake_channel_t *channel;
    net_t net;
    (void)state;
    open_net(&net, 20, 1);
    late.env = env_of(&net, 1);
    assert_int_equal(start_with_seeds(&net, 1, 1, NULL, 0, config), 0);
    assert_int_equal(cake_node_add_service(net.nodes[1], &service), 0);
    assert_int_equal(cake_node_channel(net.nodes[1], 1, &channel), 0);
    assert_int_equal(cake_channel_call_async(channel, "/test/method", NULL, 0, NULL, ignore_reply, NULL, NULL), 0);
    cake__world_run_for(net.world, 1000 * CAKE_NS_PER_MS);
    assert_true(late.call != NULL && !late.is_answered);
    assert_int_equal(cake_node_remove_service(net.nodes[1], "test"), 0);
    assert_true(late.is_answered);
    close_net(&net);
}

/* Answers only once its caller is gone, as a stream may that tells of changes. */
static void answer_if_canceled(void *arg)
{
    late_t *late = arg;
    if (cake_rpc_is_canceled(late->call))
        answer_late(late);
    else
        cake__timer_arm_ms(late->env, &late->timer, 100);
}

static void go_on_for_ever(cake_rpc_call_t *call, void *arg)
{
    late_t *late = arg;
    late->call = call;
    late->timer = CAKE_TIMER_INIT(answer_if_canceled, late);
    answer_if_canceled(late);
}

static int begin_nothing(cake_node_t *node, void *arg)
{
    (void)node, (void)arg;
    return 0;
}

static void need_no_calls(cake_node_t *node, void *arg, cake_event_fn stopped, void *stopped_arg)
{
    const late_t *calls = arg;
    (void)node;
    assert_true(calls[0].is_answered && calls[1].is_answered);
    stopped(stopped_arg);
}

/* What handlers use, such as the store, is there until they have answered. */
static void services_end_before_extensions(void **state)
{
    const cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    late_t calls[2] = {0};
    const cake_rpc_method_t methods[] = {{"method", take_time, 0}, {"method", go_on_for_ever, 0}};
    const cake_extension_t extension = {"store", begin_nothing, need_no_calls};
    cake_channel_t *channel;
    net_t net;
    (void)state;
    open_net(&net, 22, 1);
    assert_int_equal(start_with_seeds(&net, 1, 1, NULL, 0, config), 0);
    assert_int_equal(cake_node_add_extension(net.nodes[1], &extension, calls), 0);
    assert_int_equal(cake_node_channel(net.nodes[1], 1, &channel), 0);
    for (unsigned i = 0; i < 2; i++) {
        const cake_rpc_service_t service = {i == 0 ? "slow" : "endless", &methods[i], 1, &calls[i], NULL};
        calls[i].env = env_of(&net, 1);
        assert_int_equal(cake_node_add_service(net.nodes[1], &service), 0);
        const char *path = i == 0 ? "/slow/method" : "/endless/method";
        assert_int_equal(cake_channel_call_async(channel, path, NULL, 0, NULL, ignore_reply, NULL, NULL), 0);
    }
    cake__world_run_for(net.world, 1000 * CAKE_NS_PER_MS);
    assert_true(calls[0].call != NULL && calls[1].call != NULL);
    assert_int_equal(cake_node_stop(net.nodes[1]), 0);
    net.nodes[1] = NULL;
    close_net(&net);
}

static void pass_back(cake_reply_t *reply, void *call)
{
    cake_rpc_fail(call, cake_reply_err(reply), NULL);
    cake_reply_free(reply);
}

static void pass_on(cake_rpc_call_t *call, void *node)
{
    cake_call_options_t options = CAKE_CALL_OPTIONS_INIT;
    cake_channel_t *channel;
    options.timeout_ms = CAKE_NO_TIMEOUT;
    assert_int_equal(cake_node_channel(node, 2, &channel), 0);
    assert_int_equal(cake_channel_call_async(channel, "/test/hold", NULL, 0, &options, pass_back, call, NULL), 0);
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

/* The handler answers when its own call has ended, which the other node may keep for ever. */
static void a_call_that_was_passed_on_does_not_hold_up_the_stop(void **state)
{
    const cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    const char *seed = "10.0.0.1:7000";
    const cake_rpc_method_t methods[] = {{"pass", pass_on, 0}, {"hold", hold, 0}};
    cake_rpc_call_t *held = NULL;
    cake_channel_t *channel;
    net_t net;
    (void)state;
    open_net(&net, 23, 2);
    assert_int_equal(start_with_seeds(&net, 1, 1, NULL, 0, config), 0);
    assert_int_equal(start_with_seeds(&net, 2, 2, &seed, 1, config), 0);
    assert_int_equal(cake_node_wait_for(net.nodes[1], ids, 2, 5000), 0);
    const cake_rpc_service_t passing = {"test", &methods[0], 1, net.nodes[1], NULL};
    const cake_rpc_service_t holding = {"test", &methods[1], 1, &held, NULL};
    assert_int_equal(cake_node_add_service(net.nodes[1], &passing), 0);
    assert_int_equal(cake_node_add_service(net.nodes[2], &holding), 0);
    assert_int_equal(cake_node_channel(net.nodes[1], 1, &channel), 0);
    assert_int_equal(cake_channel_call_async(channel, "/test/pass", NULL, 0, NULL, ignore_reply, NULL, NULL), 0);
    cake__world_run_for(net.world, 1000 * CAKE_NS_PER_MS);
    assert_non_null(held);
    assert_int_equal(cake__run_on_loop(env_of(&net, 1), begin_to_stop, &net.nodes[1]), 0);
    cake__world_run_for(net.world, 4000 * CAKE_NS_PER_MS);
    assert_false(cake_rpc_is_canceled(held)); /* it has its time to end by itself */
    cake__world_run_for(net.world, 4000 * CAKE_NS_PER_MS);
    assert_null(net.nodes[1]);
    cake_rpc_reply(held, NULL, 0);
    close_net(&net);
}

static void answer_what_is_held(cake_node_t *node, void *arg, cake_event_fn stopped, void *stopped_arg)
{
    cake_rpc_call_t **held = arg;
    (void)node;
    if (held != NULL)
        cake_rpc_reply(*held, NULL, 0);
    stopped(stopped_arg);
}

static int add_another_and_a_service(cake_node_t *node, void *held)
{
    static const cake_rpc_method_t method = {"hold", hold, 0};
    const cake_rpc_service_t service = {"test", &method, 1, held, NULL};
    const cake_extension_t inner = {"inner", begin_nothing, answer_what_is_held};
    int err = cake_node_add_extension(node, &inner, NULL);
    return err != 0 ? err : cake_node_add_service(node, &service);
}

/* It answers their calls when it is told to stop, so that must not wait for them. */
static void services_of_an_extension_end_with_it(void **state)
{
    const cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    const cake_extension_t outer = {"outer", add_another_and_a_service, answer_what_is_held};
    cake_rpc_call_t *held = NULL;
    cake_channel_t *channel;
    net_t net;
    (void)state;
    open_net(&net, 24, 1);
    assert_int_equal(start_with_seeds(&net, 1, 1, NULL, 0, config), 0);
    assert_int_equal(cake_node_add_extension(net.nodes[1], &outer, &held), 0);
    assert_int_equal(cake_node_channel(net.nodes[1], 1, &channel), 0);
    assert_int_equal(cake_channel_call_async(channel, "/test/hold", NULL, 0, NULL, ignore_reply, NULL, NULL), 0);
    cake__world_run_for(net.world, 1000 * CAKE_NS_PER_MS);
    assert_non_null(held);
    assert_int_equal(cake__run_on_loop(env_of(&net, 1), begin_to_stop, &net.nodes[1]), 0);
    cake__world_run_for(net.world, 20000 * CAKE_NS_PER_MS);
    assert_null(net.nodes[1]);
    close_net(&net);
}

static void need_no_call(cake_node_t *node, void *held, cake_event_fn stopped, void *stopped_arg)
{
    (void)node;
    assert_null(*(cake_rpc_call_t **)held);
    stopped(stopped_arg);
}

static void answer_and_forget(cake_node_t *node, void *held, cake_event_fn stopped, void *stopped_arg)
{
    cake_rpc_call_t *call = *(cake_rpc_call_t **)held;
    *(cake_rpc_call_t **)held = NULL;
    answer_what_is_held(node, call != NULL ? &call : NULL, stopped, stopped_arg);
}

/* Returns a minute after the stop has begun. */
static void hold_a_call_and_stop(net_t *net, cake_rpc_call_t **held)
{
    const cake_rpc_method_t method = {"hold", hold, 0};
    const cake_rpc_service_t service = {"test", &method, 1, held, NULL};
    cake_channel_t *channel;
    assert_int_equal(cake_node_add_service(net->nodes[1], &service), 0);
    assert_int_equal(cake_node_channel(net->nodes[1], 1, &channel), 0);
    assert_int_equal(cake_channel_call_async(channel, "/test/hold", NULL, 0, NULL, ignore_reply, NULL, NULL), 0);
    cake__world_run_for(net->world, 1000 * CAKE_NS_PER_MS);
    assert_non_null(*held);
    assert_int_equal(cake__run_on_loop(env_of(net, 1), begin_to_stop, &net->nodes[1]), 0);
    cake__world_run_for(net->world, 60000 * CAKE_NS_PER_MS);
}

/* The extension that was added last answers the call when it stops. */
static void stop_with_a_held_call(net_t *net, const char *name, cake_rpc_call_t **held)
{
    const cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    const cake_extension_t first = {"datacake.store", begin_nothing, need_no_call};
    const cake_extension_t last = {name, begin_nothing, answer_and_forget};
    open_net(net, 25, 1);
    assert_int_equal(start_with_seeds(net, 1, 1, NULL, 0, config), 0);
    assert_int_equal(cake_node_add_extension(net->nodes[1], &first, held), 0);
    assert_int_equal(cake_node_add_extension(net->nodes[1], &last, held), 0);
    hold_a_call_and_stop(net, held);
}

/* Nothing tells that the service is the extension's, which answers only when it is told to stop. */
static void an_extension_may_add_a_service_later(void **state)
{
    cake_rpc_call_t *held = NULL;
    net_t net;
    (void)state;
    stop_with_a_held_call(&net, "mine", &held);
    assert_null(net.nodes[1]);
    close_net(&net);
}

static void the_library_stays_for_a_handler_however_late(void **state)
{
    cake_rpc_call_t *held = NULL;
    net_t net;
    (void)state;
    stop_with_a_held_call(&net, "datacake.types", &held);
    assert_non_null(held);
    assert_non_null(net.nodes[1]);
    cake_rpc_reply(held, NULL, 0);
    held = NULL;
    cake__world_run_for(net.world, 5000 * CAKE_NS_PER_MS);
    assert_null(net.nodes[1]);
    close_net(&net);
}

/* Three extensions: one answers the call when it stops, one is the library's, and one ends only after the answer. */
typedef struct {
    cake_rpc_call_t *held;
    cake_event_fn stopped;
    void *stopped_arg;
} waiting_t;

static void wait_for_the_answer(cake_node_t *node, void *arg, cake_event_fn stopped, void *stopped_arg)
{
    waiting_t *waiting = arg;
    (void)node;
    waiting->stopped = stopped;
    waiting->stopped_arg = stopped_arg;
}

static int end_waiting(void *arg)
{
    const waiting_t *waiting = arg;
    waiting->stopped(waiting->stopped_arg);
    return 0;
}

static void stop_in_order(const char *order)
{
    const cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    const cake_extension_t extensions[] = {{"answers", begin_nothing, answer_and_forget},
                                           {"datacake.store", begin_nothing, need_no_call},
                                           {"waits", begin_nothing, wait_for_the_answer}};
    waiting_t waiting = {0};
    void *args[] = {&waiting.held, &waiting.held, &waiting};
    net_t net;
    open_net(&net, 26, 1);
    assert_int_equal(start_with_seeds(&net, 1, 1, NULL, 0, config), 0);
    for (const char *at = order; *at != '\0'; at++)
        assert_int_equal(cake_node_add_extension(net.nodes[1], &extensions[*at - '0'], args[*at - '0']), 0);
    hold_a_call_and_stop(&net, &waiting.held);
    assert_null(waiting.held);
    assert_non_null(waiting.stopped);
    assert_int_equal(cake__run_on_loop(env_of(&net, 1), end_waiting, &waiting), 0);
    cake__world_run_for(net.world, 5000 * CAKE_NS_PER_MS);
    assert_null(net.nodes[1]);
    close_net(&net);
}

static void a_stop_ends_whatever_the_order_of_extensions(void **state)
{
    static const char *const orders[] = {"012", "021", "102", "120", "201", "210"};
    (void)state;
    for (size_t i = 0; i < CAKE_COUNT_OF(orders); i++)
        stop_in_order(orders[i]);
}

static int end_waiting_and_look(void *arg)
{
    const waiting_t *waiting = arg;
    waiting[1].stopped(waiting[1].stopped_arg);
    return waiting[0].stopped != NULL;
}

/* The last one may end in a callback of the one before it, as with its last write to the store. */
static void an_extension_is_not_stopped_within_the_end_of_another(void **state)
{
    const cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    const cake_extension_t first = {"first", begin_nothing, wait_for_the_answer};
    const cake_extension_t last = {"last", begin_nothing, wait_for_the_answer};
    waiting_t waiting[2] = {0};
    net_t net;
    (void)state;
    open_net(&net, 27, 1);
    assert_int_equal(start_with_seeds(&net, 1, 1, NULL, 0, config), 0);
    assert_int_equal(cake_node_add_extension(net.nodes[1], &first, &waiting[0]), 0);
    assert_int_equal(cake_node_add_extension(net.nodes[1], &last, &waiting[1]), 0);
    assert_int_equal(cake__run_on_loop(env_of(&net, 1), begin_to_stop, &net.nodes[1]), 0);
    cake__world_run_for(net.world, 1000 * CAKE_NS_PER_MS);
    assert_non_null(waiting[1].stopped);
    assert_int_equal(cake__run_on_loop(env_of(&net, 1), end_waiting_and_look, waiting), 0);
    cake__world_run_for(net.world, CAKE_NS_PER_MS);
    assert_non_null(waiting[0].stopped);
    assert_int_equal(cake__run_on_loop(env_of(&net, 1), end_waiting, &waiting[0]), 0);
    cake__world_run_for(net.world, 5000 * CAKE_NS_PER_MS);
    assert_null(net.nodes[1]);
    close_net(&net);
}

static struct {
    const cake_env_ops_t *real;
    cake__world_t *world;
    cake_node_t *node;
    bool has_stopped;
} stopping;

static void note_stopped(void *arg)
{
    (void)arg;
    stopping.has_stopped = true;
}

static int stop_now(void *arg)
{
    (void)arg;
    cake__node_stop(stopping.node, note_stopped, NULL);
    return 0;
}

/* As if the calling thread lost its processor here, and another one stopped the node meanwhile. */
static bool on_loop_later(cake_env_t *env)
{
    cake_node_t *node = stopping.node;
    if (node != NULL && !stopping.real->on_loop(env)) {
        env->ops = stopping.real;
        assert_int_equal(cake__run_on_loop(env, stop_now, NULL), 0);
        cake__world_run_for(stopping.world, 20000 * CAKE_NS_PER_MS);
        assert_false(stopping.has_stopped); /* the caller holds it */
        stopping.node = NULL;
    }
    return stopping.real->on_loop(env);
}

static void a_service_may_be_removed_while_its_node_stops(void **state)
{
    static const cake_rpc_method_t methods[] = {{"ping", answer, 0}};
    const cake_rpc_service_t service = {"test", methods, 1, NULL, NULL};
    const cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    net_t net;
    (void)state;
    open_net(&net, 21, 1);
    assert_int_equal(start_with_seeds(&net, 1, 1, NULL, 0, config), 0);
    assert_int_equal(cake_node_add_service(net.nodes[1], &service), 0);
    cake_env_t *env = env_of(&net, 1);
    cake_env_ops_t ops = *env->ops;
    ops.on_loop = on_loop_later;
    stopping.real = env->ops;
    stopping.world = net.world;
    stopping.node = net.nodes[1];
    env->ops = &ops;
    assert_int_equal(cake_node_remove_service(net.nodes[1], "test"), CAKE_ECLOSED);
    cake__world_run_for(net.world, 1000 * CAKE_NS_PER_MS);
    assert_true(stopping.has_stopped);
    net.nodes[1] = NULL;
    close_net(&net);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_stopped_node_serves_no_calls),
        cmocka_unit_test(what_is_asked_of_a_closing_node_is_refused),
        cmocka_unit_test(removing_a_service_waits_for_its_calls),
        cmocka_unit_test(services_end_before_extensions),
        cmocka_unit_test(a_call_that_was_passed_on_does_not_hold_up_the_stop),
        cmocka_unit_test(services_of_an_extension_end_with_it),
        cmocka_unit_test(an_extension_may_add_a_service_later),
        cmocka_unit_test(the_library_stays_for_a_handler_however_late),
        cmocka_unit_test(a_stop_ends_whatever_the_order_of_extensions),
        cmocka_unit_test(an_extension_is_not_stopped_within_the_end_of_another),
        cmocka_unit_test(a_service_may_be_removed_while_its_node_stops),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
