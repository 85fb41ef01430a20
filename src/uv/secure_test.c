/* Streams with TLS keep the promises of streams: the cases of the suite over them. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include <datacake/uv.h>

#include "env/suite.h"

#define LISTENERS_MAX 2u

/* The operations of an environment, but that its streams have TLS. */
static struct {
    const cake_env_ops_t *inner;
    cake_env_ops_t ops;
    cake_tls_t *tls;
    struct listener {
        cake_accept_fn accept;
        void *arg;
    } listeners[LISTENERS_MAX];
    size_t listener_count;
} secured;

static void secure_accepted(void *arg, cake_stream_t *stream)
{
    const struct listener *listener = arg;
    int err = secured.inner->stream_secure(stream, secured.tls);
    CAKE_ASSERT(err == 0);
    listener->accept(listener->arg, stream);
}

static int secure_listen(cake_env_t *env, const cake_addr_t *addr, cake_accept_fn accept, void *arg,
                         cake_listener_t **out)
{
    CAKE_ASSERT(secured.listener_count < LISTENERS_MAX);
    struct listener *listener = &secured.listeners[secured.listener_count++];
    *listener = (struct listener){accept, arg};
    return secured.inner->listen(env, addr, secure_accepted, listener, out);
}

static int secure_connect(cake_env_t *env, const cake_addr_t *addr, const cake_stream_handlers_t *handlers, void *arg,
                          cake_stream_t **out)
{
    int err = secured.inner->connect(env, addr, handlers, arg, out);
    return err != 0 ? err : secured.inner->stream_secure(*out, secured.tls);
}

/* With what encryption adds. */
static bool secure_taken(cake_stream_t *stream, uint64_t *taken)
{
    bool is_waiting = secured.inner->stream_taken(stream, taken);
    *taken = cake__min_u64(*taken, SUITE_BYTES);
    return is_waiting;
}

static void run_secured(void **state)
{
    const cake_tls_config_t config = {.cluster_key = "all members know it", .cluster_key_len = 19};
    cake_env_t *env;
    assert_int_equal(cake_uv_env_new(NULL, &env), 0);
    secured.inner = env->ops;
    secured.ops = *env->ops;
    secured.ops.listen = secure_listen;
    secured.ops.connect = secure_connect;
    secured.ops.stream_taken = secure_taken;
    secured.listener_count = 0;
    assert_int_equal(env->ops->tls_open(env, &config, &secured.tls), 0);
    env->ops = &secured.ops;
    suite_run(env, *state);
    env->ops->tls_close(secured.tls);
    env->ops->close(env);
}

int main(void)
{
    static const suite_case_t cases[] = {
        {"a stream brings back 1 MiB in writes and reads of all sizes", suite_echo},
        {"a paused stream reads nothing and loses nothing", suite_pause},
        {"a stream without a buffer reads nothing and loses nothing", suite_no_buffer},
        {"a stream shut in one direction carries the other", suite_shutdown},
        {"the end of a stream comes behind the bytes that had no buffer", suite_end_behind_bytes},
        {"closing ends a write under way without on_written", suite_close_while_writing},
        {"writing to a peer that is gone is an error", suite_peer_gone},
        {"closing a stream with unread bytes resets it", suite_close_unread},
        {"an incoming stream may be written to and shut at once", suite_shutdown_at_accept},
        {"a connect to a closed port is refused", suite_connect_refused},
        {"a connect may be closed under way", suite_close_while_connecting},
    };
    struct CMUnitTest tests[CAKE_COUNT_OF(cases)] = {0};
    for (size_t i = 0; i < CAKE_COUNT_OF(cases); i++)
        tests[i] = (struct CMUnitTest){cases[i].name, run_secured, NULL, NULL, (void *)(uintptr_t)&cases[i]};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
