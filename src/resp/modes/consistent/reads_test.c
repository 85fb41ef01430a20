/* These tests check that the replies of reads stay out of the log, and that their clients still get them. */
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
        const request_t request = send_request(&site, "GET page\r\n", "INCR visits\r\n", loses_reply);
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
        const request_t request =
            send_request(&site, "STRLEN page\r\nINCR visits\r\nGET page\r\nGET page\r\n", "DBSIZE\r\n", loses_reply);
        assert_int_equal(request.pipelines[0].count, loses_reply ? 2 : 4);
        assert_string_equal(request.pipelines[0].reply, loses_reply ? ":2\r\n" : PAGE_REPLY);
    }
    assert_in_range(log_bytes(&site) - before, 1, PAGE_BYTES / 10);
    test_close(&site.test);
}

static void a_pipeline_ends_between_a_large_read_and_a_write(void **state)
{
    site_t site = {0};
    open_with_page(&site);
    assert_int_equal(send_commands(&site, 2, "GET page\r\nGET page\r\nINCR visits\r\n").count, 2);
    assert_int_equal(send_commands(&site, 2, "GET visits\r\nINCR visits\r\n").count, 2);
    test_close(&site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_read_beside_a_write_is_not_logged_and_is_repeated_if_necessary),
        cmocka_unit_test(the_logged_result_ends_after_the_last_write),
        cmocka_unit_test(a_pipeline_ends_between_a_large_read_and_a_write),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
