/* Services that are removed while a body still comes for one of their methods. */
#include "rpc/fixture.h"

typedef struct {
    fixture_t fixture;
    cake_call_t *call;
    outcome_t outcome;
} caller_t;

static void keep_waiting(void *arg, cake_slice_t data)
{
    (void)arg;
    (void)data;
}

static int begin_call(void *arg)
{
    static const cake_stream_events_t events = {.on_data = keep_waiting};
    caller_t *caller = arg;
    cake_call_options_t options = CAKE_CALL_OPTIONS_INIT;
    options.timeout_ms = CAKE_NO_TIMEOUT;
    return cake_channel_stream(caller->fixture.channel, "/other/it", &options, &events, note, &caller->outcome,
                               &caller->call);
}

static int write_some(void *arg)
{
    return cake_call_write(((caller_t *)arg)->call, "some", 4);
}

static int finish_call(void *arg)
{
    return cake_call_finish(((caller_t *)arg)->call);
}

static void step(caller_t *caller, int (*fn)(void *arg))
{
    assert_int_equal(cake__run_on_loop(caller->fixture.client_env, fn, caller), 0);
    cake__world_run_for(caller->fixture.world, 1000 * CAKE_NS_PER_MS);
}

static void add(caller_t *caller, cake_rpc_handler_fn handler, unsigned flags)
{
    const cake_rpc_method_t method = {"it", handler, flags};
    const cake_rpc_service_t service = {"other", &method, 1, NULL, NULL};
    assert_int_equal(cake_rpc_add_service(caller->fixture.server, &service), 0);
}

static void answer_beyond_the_window(cake_rpc_call_t *call, void *arg)
{
    static uint8_t bytes[5u << 20];
    (void)arg;
    cake_rpc_reply(call, bytes, sizeof bytes);
}

/* The method has been freed by then, which the sanitizer would see. */
static void a_body_goes_on_while_the_answer_waits(void **state)
{
    caller_t caller = {.call = NULL};
    fixture_start(&caller.fixture, true);
    add(&caller, answer_beyond_the_window, CAKE_RPC_STREAM);
    step(&caller, begin_call);
    assert_int_equal(cake_rpc_remove_service(caller.fixture.server, "other"), 0);
    step(&caller, write_some);
    assert_int_equal(caller.outcome.done, 0);
    cake_call_free(caller.call);
    fixture_stop(&caller.fixture);
}

static void answer_now(void *call, int err)
{
    (void)err;
    cake_rpc_reply(call, NULL, 0);
}

static void answer_at_the_end(cake_rpc_call_t *call, void *arg)
{
    (void)arg;
    cake_rpc_stream(call, &(cake_stream_events_t){.on_end = answer_now}, call);
}

/* It would wait for pieces and for an end that have come before it. */
static void a_method_for_streams_gets_no_body_that_was_gathered(void **state)
{
    caller_t caller = {.call = NULL};
    fixture_start(&caller.fixture, true);
    add(&caller, handle_echo, 0);
    step(&caller, begin_call);
    step(&caller, write_some);
    assert_int_equal(cake_rpc_remove_service(caller.fixture.server, "other"), 0);
    add(&caller, answer_at_the_end, CAKE_RPC_STREAM);
    step(&caller, finish_call);
    fixture_wait(&caller.fixture, is_done, &caller.outcome);
    assert_int_equal(caller.outcome.err, CAKE_EUNAVAILABLE);
    cake_call_free(caller.call);
    fixture_stop(&caller.fixture);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_body_goes_on_while_the_answer_waits),
                                       cmocka_unit_test(a_method_for_streams_gets_no_body_that_was_gathered)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
