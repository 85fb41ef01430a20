/* These tests check that large replies stay out of the log, and that their clients still get them. */
#include "group/executor/references.h"
#include "resp/modes/consistent/site_test.h"

#define PAGE_BYTES 100000
#define PAGE_REPLY "$100000\r\n"

typedef struct {
    pipeline_t pipelines[2];
} request_t;

static uint64_t log_bytes(const site_t *site)
{
    const cake__raft_log_t *log = &redis_group_on(site, 1)->replica->raft.log;
    return cake__raft_log_bytes(log, log->base, log->last);
}

static void open_with_page(site_t *site)
{
    open_led_site(site);
    assert_reply(site, 2, "SETRANGE page 99999 x\r\n", ":100000\r\n");
}

static void submit_request(void *arg)
{
    request_t *request = arg;
    for (size_t i = 0; i < CAKE_COUNT_OF(request->pipelines); i++)
        submit_pipeline(&request->pipelines[i]);
}

/* Two clients of node 2 share a request. If loses_reply is true, the node accepts only the reply in its own log. */
static request_t send_request(site_t *site, const char *first, const char *second, bool loses_reply)
{
    cake__resp_server_t *server = server_on(site, 2);
    request_t request = {{{server, {.protocol = 2, .body = S(first)}}, {server, {.protocol = 2, .body = S(second)}}}};
    cake_post_t post = {.fn = submit_request, .arg = &request};
    const cake__raft_log_t *log = &redis_group_on(site, 1)->replica->raft.log;
    const uint64_t last = log->last;
    site->test.nodes[2].wal.refusing.err = site->test.nodes[3].wal.refusing.err = CAKE_EIO;
    server->store->env->ops->post(server->store->env, &post);
    while (log->last == last)
        wait_ms(&site->test, 1);
    if (loses_reply)
        cake__replica_drop_slots(redis_group_on(site, 1)->replica);
    site->test.nodes[2].wal.refusing.err = site->test.nodes[3].wal.refusing.err = 0;
    while (!request.pipelines[0].is_done || !request.pipelines[1].is_done)
        wait_ms(&site->test, 1);
    return request;
}

static void a_read_beside_a_write_is_not_logged_and_is_repeated_if_necessary(void **state)
{
    site_t site = {0};
    open_with_page(&site);
    const uint64_t before = log_bytes(&site);
    for (int loses_reply = 0; loses_reply <= 1; loses_reply++) {
        const request_t request = send_request(&site, "GETRANGE page 0 -1\r\n", "INCR visits\r\n", loses_reply);
        assert_string_equal(request.pipelines[0].reply, PAGE_REPLY);
        assert_string_equal(request.pipelines[1].reply, loses_reply ? ":2\r\n" : ":1\r\n");
    }
    assert_in_range(log_bytes(&site) - before, 1, PAGE_BYTES / 10);
    test_close(&site.test);
}

static void the_logged_result_ends_after_the_last_write(void **state)
{
    site_t site = {0};
    open_with_page(&site);
    const uint64_t before = log_bytes(&site);
    for (int loses_reply = 0; loses_reply <= 1; loses_reply++) {
        const request_t request = send_request(
            &site, "STRLEN page\r\nINCR visits\r\nGETRANGE page 0 -1\r\nGET page\r\n", "DBSIZE\r\n", loses_reply);
        assert_int_equal(request.pipelines[0].count, loses_reply ? 2 : 4);
        assert_string_equal(request.pipelines[0].reply, loses_reply ? ":2\r\n" : PAGE_REPLY);
    }
    assert_in_range(log_bytes(&site) - before, 1, PAGE_BYTES / 10);
    test_close(&site.test);
}

static void a_pipeline_ends_between_large_reads_and_a_write(void **state)
{
    site_t site = {0};
    open_with_page(&site);
    const char *const commands = "GETRANGE page 0 -1\r\nGETRANGE page 0 -1\r\nINCR visits\r\n"
                                 "GETRANGE page 0 -1\r\nINCR visits\r\n";
    assert_int_equal(send_commands(&site, 2, commands).count, 4);
    test_close(&site.test);
}

/* Node 2 sends the commands. The leader commits them with node 3, and is cut off before node 2 has heard of them. */
static pipeline_t fail_over(site_t *site, const char *commands, bool has_transactions)
{
    cluster_t *cluster = &site->test.voting.cluster;
    pipeline_t pipeline = {server_on(site, 2),
                           {.protocol = 2, .has_transactions = has_transactions, .body = S(commands)}};
    cake_post_t post = {.fn = submit_pipeline, .arg = &pipeline};
    const cake__raft_log_t *log = &redis_group_on(site, 1)->replica->raft.log;
    const uint64_t last = log->last;
    cake__world_cut(cluster->world, 1, 2, true);
    pipeline.server->store->env->ops->post(pipeline.server->store->env, &post);
    while (redis_group_on(site, 3)->replica->applied <= last)
        wait_ms(&site->test, 1);
    assert_false(pipeline.is_done);
    pipeline.logged_bytes = cake__raft_log_bytes(log, last, log->last);
    cluster_cut_off(cluster, 1, true);
    while (!pipeline.is_done)
        wait_ms(&site->test, 1);
    assert_int_equal(pipeline.err, 0);
    return pipeline;
}

static void the_next_leader_replies_with_a_value_that_the_log_has_left_out(void **state)
{
    static const char *const commands[] = {"GETDEL page\r\n", "GETEX page EX 1000\r\n", "GETSET page new\r\n",
                                           "GET page\r\nINCR visits\r\nGET page\r\nSET page new GET\r\n"};
    for (size_t i = 0; i < CAKE_COUNT_OF(commands); i++) {
        site_t site = {0};
        open_with_page(&site);
        assert_reply(&site, 2, "SETRANGE page 0 old\r\n", ":100000\r\n");
        const pipeline_t pipeline = fail_over(&site, commands[i], false);
        assert_string_equal(pipeline.reply, PAGE_REPLY "old");
        assert_in_range(pipeline.logged_bytes, 1, 1000);
        test_close(&site.test);
    }
}

/* Node 3 applies the request of node 2 only after a later request of node 1 has committed. */
static void a_replica_that_catches_up_keeps_the_latest_result_of_each_node(void **state)
{
    site_t site = {0};
    open_with_page(&site);
    cake__group_replica_t *late = redis_group_on(&site, 3)->replica;
    pipeline_t pipeline = {server_on(&site, 2), {.protocol = 2, .body = S("GETDEL page\r\n")}};
    cake_post_t post = {.fn = submit_pipeline, .arg = &pipeline};
    late->phase = CAKE__MACHINE_BUSY;
    late->phase_ns = CAKE_NEVER;
    cake__world_cut(site.test.voting.cluster.world, 1, 2, true);
    pipeline.server->store->env->ops->post(pipeline.server->store->env, &post);
    wait_ms(&site.test, 20);
    assert_reply(&site, 1, "EXISTS page\r\nINCR visits\r\n", ":1\r\n");
    wait_ms(&site.test, 20);
    late->phase = CAKE__MACHINE_IDLE;
    cluster_cut_off(&site.test.voting.cluster, 1, true);
    while (!pipeline.is_done)
        wait_ms(&site.test, 1);
    assert_string_equal(pipeline.reply, PAGE_REPLY);
    test_close(&site.test);
}

/* The three calls share a window, and node 3 applies their entries late. No reply of the first leader arrives. */
static void a_replica_that_catches_up_keeps_the_values_of_an_open_window(void **state)
{
    static const char *const commands[] = {"STRLEN page\r\n", "GETDEL page\r\n", "INCR visits\r\n"};
    static const char *const replies[] = {":100000\r\n", PAGE_REPLY, ":1\r\n"};
    site_t site = {0};
    pipeline_t pipelines[3];
    cake_post_t posts[3];
    open_with_page(&site);
    cluster_t *cluster = &site.test.voting.cluster;
    cake__world_slow_link(cluster->world, 2, 1, 20 * CAKE_NS_PER_MS);
    wait_ms(&site.test, 5000);
    cake__group_replica_t *late = redis_group_on(&site, 3)->replica;
    const uint64_t last = late->raft.log.last;
    late->phase = CAKE__MACHINE_BUSY;
    late->phase_ns = CAKE_NEVER;
    cake__world_cut(cluster->world, 1, 2, true);
    for (size_t i = 0; i < CAKE_COUNT_OF(pipelines); i++) {
        pipelines[i] = (pipeline_t){server_on(&site, 2), {.protocol = 2, .body = S(commands[i])}};
        posts[i] = (cake_post_t){.fn = submit_pipeline, .arg = &pipelines[i]};
        pipelines[i].server->store->env->ops->post(pipelines[i].server->store->env, &posts[i]);
        wait_ms(&site.test, 5);
    }
    wait_ms(&site.test, 50);
    assert_int_equal(late->raft.commit, last + 2);
    late->phase = CAKE__MACHINE_IDLE;
    cluster_cut_off(cluster, 1, true);
    for (size_t i = 0; i < CAKE_COUNT_OF(pipelines); i++) {
        while (!pipelines[i].is_done)
            wait_ms(&site.test, 1);
        assert_string_equal(pipelines[i].reply, replies[i]);
    }
    test_close(&site.test);
}

static void a_value_that_the_request_has_changed_is_logged(void **state)
{
    static const char *const commands[] = {"SETRANGE page 0 new\r\nGETDEL page\r\n",
                                           "MULTI\r\nSETRANGE page 0 new\r\nGETDEL page\r\nEXEC\r\n"};
    static const char *const replies[] = {PAGE_REPLY "new", "*2\r\n:100000\r\n" PAGE_REPLY "new"};
    for (size_t i = 0; i < CAKE_COUNT_OF(commands); i++) {
        site_t site = {0};
        open_with_page(&site);
        assert_string_equal(fail_over(&site, commands[i], true).reply, replies[i]);
        test_close(&site.test);
    }
}

static void an_error_in_place_of_a_value_is_logged_as_it_is(void **state)
{
    site_t site = {0};
    open_with_page(&site);
    assert_reply(&site, 2, "SETRANGE other 199999 x\r\n", ":200000\r\n");
    const pipeline_t pipeline = fail_over(&site, "GETEX page EX never\r\nGETDEL other\r\n", false);
    assert_int_equal(pipeline.count, 2);
    assert_string_equal(pipeline.reply, "$200000\r\n");
    test_close(&site.test);
}

static void a_replica_that_lacks_a_value_stores_an_uncertain_result(void **state)
{
    static const uint8_t whole[] = "\0\0\0\0\7\0\0\0<value>\0\0\0\0\1\0\0\0!";
    const cake_slice_t name[] = {cake__slice("\0\1\0\0\0\0\0\0\0", 9), S("missing")};
    cake__buf_t references = {.alloc = &cake__libc_alloc}, logged = references, resolved = references;
    cake__dataset_t *dataset = cake__dataset_new(&cake__libc_alloc);
    cake__reference_add(&(cake__execution_t){.references = &references}, 1, 5, name);
    const cake_slice_t results = cake__references_insert(cake__slice(whole, sizeof whole - 1), &references, &logged);
    assert_true(cake__results_have_references(results));
    cake__references_resolve(results, cake_redis_machine(), dataset, &resolved);
    assert_int_equal(resolved.len, 17);
    assert_int_equal((int32_t)cake__load_le(resolved.data, 4), CAKE_EUNCERTAIN);
    assert_memory_equal(resolved.data + 8, whole + 15, 9);
    cake__dataset_free(dataset);
    cake__buf_free(&references);
    cake__buf_free(&logged);
    cake__buf_free(&resolved);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_read_beside_a_write_is_not_logged_and_is_repeated_if_necessary),
        cmocka_unit_test(the_logged_result_ends_after_the_last_write),
        cmocka_unit_test(a_pipeline_ends_between_large_reads_and_a_write),
        cmocka_unit_test(the_next_leader_replies_with_a_value_that_the_log_has_left_out),
        cmocka_unit_test(a_replica_that_catches_up_keeps_the_latest_result_of_each_node),
        cmocka_unit_test(a_replica_that_catches_up_keeps_the_values_of_an_open_window),
        cmocka_unit_test(a_value_that_the_request_has_changed_is_logged),
        cmocka_unit_test(an_error_in_place_of_a_value_is_logged_as_it_is),
        cmocka_unit_test(a_replica_that_lacks_a_value_stores_an_uncertain_result),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
