/* These tests ask all nodes a question in a simulated network. ctest: no-tsan: one thread */
#include "node/fanout.h"
#include "node/net_test.h"

/* Each node answers with its ID. */
typedef struct {
    net_t network;
    cake__fanout_answer_t answers[HOSTS_MAX];
    uint8_t authors[HOSTS_MAX];
    size_t count;
    bool is_done;
} asking_t;

static const char *const seed = "10.0.0.1:7000";

static void serve_id(cake_rpc_call_t *call, void *node)
{
    const uint8_t id = (uint8_t)cake_node_id(node);
    (void)cake_rpc_reply(call, &id, 1);
}

static void start_node(net_t *net, int host, uint16_t id, size_t seed_count, cake_node_config_t config)
{
    static const cake_rpc_method_t methods[] = {{"id", serve_id, 0}};
    assert_int_equal(start_with_seeds(net, host, id, &seed, seed_count, config), 0);
    const cake_rpc_service_t service = {"test", methods, 1, net->nodes[host], NULL};
    assert_int_equal(cake_node_add_service(net->nodes[host], &service), 0);
}

static void open_three_nodes(net_t *net)
{
    open_net(net, 1, 3);
    for (int id = 1; id <= 3; id++)
        start_node(net, id, (uint16_t)id, id > 1, (cake_node_config_t)CAKE_NODE_CONFIG_INIT);
    assert_int_equal(cake_node_wait_for(net->nodes[1], ids, 3, 20000), 0);
}

static int answer_locally(void *arg, cake_slice_t request, cake__buf_t *reply)
{
    assert_true(cake__slice_equal(request, cake__slice_str("who")));
    cake__put_u8(reply, 1);
    return 0;
}

static void keep_answer(void *arg, const cake__fanout_answer_t *answer)
{
    asking_t *asking = arg;
    assert_false(asking->is_done);
    assert_int_equal(answer->body.len, answer->err == 0);
    asking->authors[asking->count] = answer->err == 0 ? *(const uint8_t *)answer->body.data : 0;
    asking->answers[asking->count++] = *answer;
}

static void on_done(void *arg)
{
    ((asking_t *)arg)->is_done = true;
}

static int start_asking(void *arg)
{
    static const cake__fanout_question_t question = {"/test/id",  2000,    NULL, answer_locally,
                                                     keep_answer, on_done, true};
    asking_t *asking = arg;
    cake__buf_t request = {.alloc = &cake__libc_alloc};
    cake__put_bytes(&request, "who", 3);
    const int err = cake__fanout_start(asking->network.nodes[1], &question, &request, asking, NULL);
    cake__buf_free(&request);
    assert_int_equal(asking->count, 0);
    return err;
}

static void ask(asking_t *asking)
{
    assert_int_equal(cake__node_call(asking->network.nodes[1], start_asking, asking), 0);
    while (!asking->is_done)
        cake__world_run_for(asking->network.world, 10 * CAKE_NS_PER_MS);
}

static void every_live_node_answers_and_the_local_node_last(void **state)
{
    asking_t asking = {.count = 0};
    open_three_nodes(&asking.network);
    ask(&asking);
    assert_int_equal(asking.count, 3);
    for (size_t i = 0; i < asking.count; i++)
        assert_int_equal(asking.authors[i], asking.answers[i].node_id);
    assert_int_equal(asking.answers[0].node_id + asking.answers[1].node_id, 2 + 3);
    assert_int_equal(asking.answers[2].node_id, 1);
    close_net(&asking.network);
}

static void another_node_at_the_same_address_does_not_answer(void **state)
{
    asking_t asking = {.count = 0};
    open_three_nodes(&asking.network);
    cake__host_crash(asking.network.hosts[3], CAKE__CRASH_RESET);
    start_node(&asking.network, 3, 4, 0, (cake_node_config_t)CAKE_NODE_CONFIG_INIT);
    cake__world_run_for(asking.network.world, 50 * CAKE_NS_PER_MS);
    ask(&asking);
    size_t position = 0;
    while (position < asking.count && asking.answers[position].node_id != 3)
        position++;
    assert_in_range(position, 0, asking.count - 1);
    assert_int_equal(asking.answers[position].err, CAKE_ECONFLICT);
    close_net(&asking.network);
}

static void a_node_that_stops_still_ends_its_fanout(void **state)
{
    asking_t asking = {.count = 0};
    open_three_nodes(&asking.network);
    cake__host_crash(asking.network.hosts[3], CAKE__CRASH_SILENT);
    asking.network.nodes[3] = NULL;
    assert_int_equal(cake__node_call(asking.network.nodes[1], start_asking, &asking), 0);
    close_net(&asking.network);
    assert_true(asking.is_done);
    assert_int_equal(asking.count, 3);
}

/* Nothing listens at the public address, as behind a port mapping without hairpin NAT. */
static void a_node_behind_a_port_mapping_reaches_itself(void **state)
{
    static const char *const listen_addrs[] = {"10.0.0.1:7000", "0.0.0.0:7000"};
    for (size_t i = 0; i < CAKE_COUNT_OF(listen_addrs); i++) {
        asking_t asking = {.count = 0};
        cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
        cake_channel_t *channel;
        config.listen_addr = listen_addrs[i];
        config.public_addr = "10.0.0.2:17000";
        open_net(&asking.network, 1, 2);
        start_node(&asking.network, 1, 1, 0, config);
        ask(&asking);
        assert_int_equal(asking.count, 1);
        assert_int_equal(asking.authors[0], 1);
        assert_int_equal(cake_node_channel(asking.network.nodes[1], 1, &channel), 0);
        assert_int_equal(cake_channel_call(channel, "/test/id", NULL, 0, NULL, NULL), 0);
        close_net(&asking.network);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_live_node_answers_and_the_local_node_last),
        cmocka_unit_test(another_node_at_the_same_address_does_not_answer),
        cmocka_unit_test(a_node_that_stops_still_ends_its_fanout),
        cmocka_unit_test(a_node_behind_a_port_mapping_reaches_itself),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
