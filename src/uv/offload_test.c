/* Offloaded streams must behave like other streams, with and without TLS. In these cases, the server is the proxy. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include <stdatomic.h>
#include <stdlib.h>

#include <datacake/uv.h>

#include "env/suite.h"
#include "uv/loop.h"

/* This fixture is an environment that offloads the streams of its listener. It is also the environment's allocator. */
typedef struct {
    const cake_env_ops_t *inner;
    cake_env_ops_t ops;
    cake_tls_t *tls;
    cake_accept_fn accept;
    void *accept_arg;
    atomic_long live_blocks;
    atomic_long blocks_until_failure; /* The allocation that lowers this count to 0 fails. */
} offloading_env_t;

static void *counted_resize(void *ctx, void *block, size_t size)
{
    offloading_env_t *fixture = ctx;
    if (size == 0) {
        atomic_fetch_sub(&fixture->live_blocks, block != NULL);
        free(block);
        return NULL;
    }
    if (atomic_fetch_sub(&fixture->blocks_until_failure, 1) == 1)
        return NULL;
    atomic_fetch_add(&fixture->live_blocks, block == NULL);
    return realloc(block, size);
}

static void secure_accepted(void *arg, cake_stream_t *stream)
{
    const offloading_env_t *fixture = arg;
    CAKE_ASSERT(fixture->tls == NULL || fixture->inner->stream_secure(stream, fixture->tls) == 0);
    fixture->accept(fixture->accept_arg, stream);
}

static int offloading_listen(cake_env_t *env, const cake_addr_t *addr, cake_accept_fn accept, void *arg,
                             cake_listener_t **out)
{
    offloading_env_t *fixture = env->alloc.ctx;
    fixture->accept = accept;
    fixture->accept_arg = arg;
    int err = fixture->inner->listen(env, addr, secure_accepted, fixture, out);
    return err != 0 ? err : fixture->inner->listener_offload(*out, 2);
}

static int secure_connect(cake_env_t *env, const cake_addr_t *addr, const cake_stream_handlers_t *handlers, void *arg,
                          cake_stream_t **out)
{
    const offloading_env_t *fixture = env->alloc.ctx;
    int err = fixture->inner->connect(env, addr, handlers, arg, out);
    return err != 0 || fixture->tls == NULL ? err : fixture->inner->stream_secure(*out, fixture->tls);
}

/* The suite does not expect the bytes that encryption adds. */
static bool payload_taken(cake_stream_t *stream, uint64_t *taken)
{
    bool is_waiting = cake__uv_stream_taken(stream, taken);
    *taken = cake__min_u64(*taken, SUITE_BYTES);
    return is_waiting;
}

static void run_offloaded(const suite_case_t *test, bool has_tls)
{
    const cake_tls_config_t config = {.cluster_key = "all members know it", .cluster_key_len = 19};
    offloading_env_t fixture = {0};
    const cake_alloc_t alloc = {counted_resize, &fixture};
    const cake_uv_options_t options = {sizeof options, .alloc = &alloc};
    cake_env_t *env;
    assert_int_equal(cake_uv_env_new(&options, &env), 0);
    fixture.inner = env->ops;
    fixture.ops = *env->ops;
    fixture.ops.listen = offloading_listen;
    fixture.ops.connect = secure_connect;
    fixture.ops.stream_taken = payload_taken;
    assert_true(!has_tls || env->ops->tls_open(env, &config, &fixture.tls) == 0);
    env->ops = &fixture.ops;
    suite_run(env, test);
    env->ops->tls_close(fixture.tls);
    env->ops->close(env);
    assert_int_equal(atomic_load(&fixture.live_blocks), 0);
}

static void run_with_and_without_tls(void **state)
{
    run_offloaded(*state, false);
    run_offloaded(*state, true);
}

static int peer_is_waiting(void *arg)
{
    peer_t *peer = arg;
    uint64_t taken;
    return peer->env->ops->stream_taken(peer->stream, &taken);
}

static void proxy_closes_while_writing(cake_env_t *env)
{
    peer_t *server = peer_new(env, &peer_handlers), *client = peer_new(env, &peer_handlers);
    peers_connect(server, client);
    cake__run_on_loop(env, peer_pause, client);
    cake__run_on_loop(env, suite_write_much, server);
    while (!cake__run_on_loop(env, peer_is_waiting, server))
        suite_let_run(env);
    cake__run_on_loop(env, peer_close, server);
    latch_wait(&server->closed);
    CAKE_ASSERT(server->is_writing);
    memset(server->out, 0, SUITE_BYTES);
    cake__run_on_loop(env, peer_close, client);
    latch_wait(&client->closed);
    peer_unlisten(server);
    peer_free(server);
    peer_free(client);
}

/* The server reads one byte and stops. The I/O thread has meanwhile received the other bytes and the end. */
static void proxy_reports_the_end_after_the_input(cake_env_t *env)
{
    peer_t *server = peer_new(env, &sip_handlers), *client = peer_new(env, &peer_handlers);
    peers_connect(server, client);
    cake__run_on_loop(env, peer_pause, server);
    cake__run_on_loop(env, peer_shutdown, server);
    latch_wait(&client->over);
    cake__run_on_loop(env, peer_write_last, client);
    cake__run_on_loop(env, peer_shutdown, client);
    suite_let_run(env);
    cake__run_on_loop(env, peer_resume, server);
    suite_let_run(env);
    cake__run_on_loop(env, sip_all, server);
    latch_wait(&server->over);
    CAKE_ASSERT(server->received == SUITE_LAST_BYTES && server->read_err == 0);
    peers_end(server, client);
}

static void proxy_outlives_its_listener(cake_env_t *env)
{
    peer_t *server = peer_new(env, &peer_handlers), *client = peer_new(env, &peer_handlers);
    peers_connect(server, client);
    peer_unlisten(server);
    cake__run_on_loop(env, peer_write_all, client);
    cake__run_on_loop(env, peer_shutdown, client);
    latch_wait(&server->over);
    CAKE_ASSERT(server->received == SUITE_BYTES);
    peer_t *const peers[] = {client, server};
    for (size_t i = 0; i < CAKE_COUNT_OF(peers); i++) {
        cake__run_on_loop(env, peer_close, peers[i]);
        latch_wait(&peers[i]->closed);
        peer_free(peers[i]);
    }
}

/* The next allocation is the I/O thread's, for its stream. */
static void accept_without_memory(void *arg, cake_stream_t *stream)
{
    offloading_env_t *fixture = ((peer_t *)arg)->env->alloc.ctx;
    atomic_store(&fixture->blocks_until_failure, 1);
    peer_accept(arg, stream);
    peer_write_last(arg);
}

static int listen_without_memory(void *arg)
{
    offloading_env_t *fixture = ((peer_t *)arg)->env->alloc.ctx;
    peer_listen(arg);
    fixture->accept = accept_without_memory;
    return 0;
}

static void run_without_memory(cake_env_t *env)
{
    peer_t *server = peer_new(env, &peer_handlers), *client = peer_new(env, &peer_handlers);
    cake__run_on_loop(env, listen_without_memory, server);
    client->addr = server->addr;
    cake__run_on_loop(env, peer_connect, client);
    latch_wait(&server->over);
    latch_wait(&server->written);
    CAKE_ASSERT(server->read_err == CAKE_ENOMEM && server->write_err == CAKE_ENOMEM);
    latch_init(&server->written, env);
    peers_end(server, client);
}

static void a_thread_without_memory_reports_an_error(void **state)
{
    (void)state;
    run_offloaded(&(suite_case_t){"no memory", run_without_memory}, false);
}

static void a_stream_may_be_closed_before_it_is_started(void **state)
{
    (void)state;
    run_offloaded(&(suite_case_t){"closed immediately", suite_close_at_accept}, false);
}

int main(void)
{
    static const suite_case_t cases[] = {
        {"a stream echoes 1 MiB in writes and reads of all sizes", suite_echo},
        {"a paused stream loses nothing", suite_pause},
        {"a stream without a buffer loses nothing", suite_no_buffer},
        {"a stream that is shut in one direction carries the other", suite_shutdown},
        {"a write is sent before the stream is shut or closed", suite_end_behind_bytes},
        {"the peer notices that the stream is closed", suite_peer_gone},
        {"closing a stream with unread bytes resets it", suite_close_unread},
        {"a stream may be written to and shut when it is accepted", suite_shutdown_at_accept},
        {"closing cancels a write", proxy_closes_while_writing},
        {"the end comes after the buffered input", proxy_reports_the_end_after_the_input},
        {"the threads outlive the listener while a stream is open", proxy_outlives_its_listener},
    };
    struct CMUnitTest tests[CAKE_COUNT_OF(cases) + 2] = {cmocka_unit_test(a_thread_without_memory_reports_an_error),
                                                         cmocka_unit_test(a_stream_may_be_closed_before_it_is_started)};
    for (size_t i = 0; i < CAKE_COUNT_OF(cases); i++)
        tests[i + 2] =
            (struct CMUnitTest){cases[i].name, run_with_and_without_tls, NULL, NULL, (void *)(uintptr_t)&cases[i]};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
