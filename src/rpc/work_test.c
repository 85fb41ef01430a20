/* Handlers that block: which of them runs when. In real time, since a simulated one cannot wait for another. */
#include "base/wait_test.h"
#include "rpc/fixture.h"

static atomic_bool has_come;

/* Returns only once handle_come has run. */
static void handle_wait(cake_rpc_call_t *call, void *arg)
{
    (void)arg;
    WAIT_UNTIL(atomic_load(&has_come));
    cake_rpc_fail(call, CAKE_ECONFLICT, NULL);
}

static void handle_come(cake_rpc_call_t *call, void *arg)
{
    (void)arg;
    atomic_store(&has_come, true);
    cake_rpc_reply(call, NULL, 0);
}

typedef struct {
    cake_channel_t *channel;
    outcome_t outcomes[13];
} burst_t;

/* All in one turn of the loop, so that the server has to share them out before any of them is done. */
static int call_all(void *arg)
{
    burst_t *burst = arg;
    for (size_t i = 0; i < CAKE_COUNT_OF(burst->outcomes); i++) {
        const char *path = i == 0 ? "/jobs/wait" : "/test/slow-echo";
        if (i + 1 == CAKE_COUNT_OF(burst->outcomes))
            path = "/jobs/come";
        assert_int_equal(cake_channel_call_async(burst->channel, path, NULL, 0, NULL, note, &burst->outcomes[i], NULL),
                         0);
    }
    return 0;
}

/* A handler may take long, or wait for another call: those behind it go to workers that have nothing to do. */
static void a_handler_that_takes_long_holds_up_no_other(void **state)
{
    static const cake_rpc_method_t methods[] = {{"wait", handle_wait, CAKE_RPC_BLOCKING},
                                                {"come", handle_come, CAKE_RPC_BLOCKING}};
    for (uint32_t lanes = 2; lanes <= 4; lanes++) {
        cake_rpc_server_config_t server = CAKE_RPC_SERVER_CONFIG_INIT;
        fixture_t fixture;
        server.worker_lanes = lanes;
        fixture_envs(&fixture, false, 1);
        fixture_listen(&fixture, server, NULL);
        fixture_open(&fixture, usual_channel);
        cake_rpc_service_t service = {.name = "jobs", .methods = methods, .count = CAKE_COUNT_OF(methods)};
        assert_int_equal(cake_rpc_add_service(fixture.server, &service), 0);
        assert_int_equal(cake_channel_call(fixture.channel, "/test/echo", NULL, 0, NULL, NULL), 0);
        atomic_store(&has_come, false);
        burst_t burst = {.channel = fixture.channel};
        assert_int_equal(cake__run_on_loop(fixture.client_env, call_all, &burst), 0);
        for (size_t i = 0; i < CAKE_COUNT_OF(burst.outcomes); i++) {
            fixture_wait(&fixture, is_done, &burst.outcomes[i]);
            assert_int_equal(burst.outcomes[i].err, i == 0 ? CAKE_ECONFLICT : 0);
        }
        fixture_stop(&fixture);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_handler_that_takes_long_holds_up_no_other)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
