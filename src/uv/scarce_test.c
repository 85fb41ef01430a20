/* What is left of the environment of a real machine without memory or descriptors. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include <netinet/in.h>
#include <limits.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

#include "uv/latch_test.h"

/* ---- a heap that fails when told to ---- */

typedef struct {
    atomic_bool fails;
    atomic_long live_blocks;
} heap_t;

static void *failing_resize(void *ctx, void *block, size_t size)
{
    heap_t *heap = ctx;
    if (size == 0) {
        atomic_fetch_sub(&heap->live_blocks, block != NULL);
        free(block);
        return NULL;
    }
    if (atomic_load(&heap->fails))
        return NULL;
    atomic_fetch_add(&heap->live_blocks, block == NULL);
    return realloc(block, size);
}

static void test_no_memory_for_the_environment(void **state)
{
    heap_t heap = {true, 0};
    cake_alloc_t alloc = {failing_resize, &heap};
    cake_uv_options_t options = CAKE_UV_OPTIONS_INIT;
    cake_env_t *env;
    (void)state;
    options.alloc = &alloc;
    assert_int_equal(cake_uv_env_new(&options, &env), CAKE_ENOMEM);
    assert_null(env);
}

static void keep_line(void *line, cake_log_level_t level, const char *message)
{
    if (level == CAKE_LOG_ERROR)
        snprintf(line, LINE_MAX, "%s", message);
}

static void test_no_descriptors_for_the_environment(void **state)
{
    char line[LINE_MAX] = "";
    struct rlimit before, few;
    const cake_log_t log = {keep_line, line, CAKE_LOG_WARN};
    cake_uv_options_t options = CAKE_UV_OPTIONS_INIT;
    cake_env_t *env;
    (void)state;
    options.log = &log;
    assert_int_equal(getrlimit(RLIMIT_NOFILE, &before), 0);
    few = (struct rlimit){.rlim_cur = 6, .rlim_max = before.rlim_max};
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &few), 0);
    int err = cake_uv_env_new(&options, &env);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &before), 0);
    assert_int_equal(err, CAKE_EINTERNAL);
    assert_non_null(strstr(line, "too many open files"));
}

static void count_thread_line(void *count, cake_log_level_t level, const char *message)
{
    *(int *)count += level == CAKE_LOG_ERROR && strstr(message, "cannot start a thread") != NULL;
}

static int open_two_lanes(void *arg)
{
    cake_env_t *env = arg;
    cake_lane_t *lane;
    return env->ops->lane_open(env, "first", &lane) != 0 ? env->ops->lane_open(env, "second", &lane) : 0;
}

/* No address space has room for the stack that this test demands. */
static void test_threads_that_cannot_start_are_logged_once(void **state)
{
    int lines = 0;
    pthread_attr_t before, huge;
    const cake_log_t log = {count_thread_line, &lines, CAKE_LOG_WARN};
    cake_uv_options_t options = CAKE_UV_OPTIONS_INIT;
    cake_env_t *env;
    (void)state;
#ifndef __GLIBC__
    skip(); /* Other C libraries limit the default size of a stack. */
#endif
    options.log = &log;
    assert_int_equal(cake_uv_env_new(&options, &env), 0);
    assert_int_equal(pthread_getattr_default_np(&before), 0);
    assert_int_equal(pthread_attr_init(&huge), 0);
    assert_int_equal(pthread_attr_setstacksize(&huge, SIZE_MAX / 4 * 3), 0);
    assert_int_equal(pthread_setattr_default_np(&huge), 0);
    const int err = cake__run_on_loop(env, open_two_lanes, env);
    assert_int_equal(pthread_setattr_default_np(&before), 0);
    pthread_attr_destroy(&huge);
    pthread_attr_destroy(&before);
    assert_int_equal(err, CAKE_EINTERNAL);
    assert_int_equal(lines, 1);
    env->ops->close(env);
}

typedef struct {
    cake_env_t *env;
    heap_t heap;
    cake_listener_t *listener;
    cake_addr_t addr;
    cake_stream_t *stream;
    latch_t accepted, closed;
    atomic_int lines; /* of the log: connections that cannot be accepted */
} server_t;

static void on_closed(void *arg)
{
    (void)arg;
}

static void take(void *arg, cake_stream_t *stream)
{
    server_t *server = arg;
    server->env->ops->stream_close(stream);
    latch_open(&server->accepted);
}

static int try_all_without_memory(void *arg)
{
    server_t *server = arg;
    cake_env_t *env = server->env;
    const cake_stream_handlers_t handlers = {.on_closed = on_closed};
    cake_addr_t addr;
    cake_listener_t *listener;
    cake_stream_t *stream;
    cake_datagram_t *socket;
    cake_lane_t *lane;
    CAKE_ASSERT(cake_addr_parse("127.0.0.1:0", &addr) == 0);
    CAKE_ASSERT(env->ops->listen(env, &addr, take, server, &listener) == CAKE_ENOMEM);
    CAKE_ASSERT(env->ops->datagram_open(env, &addr, NULL, NULL, &socket) == CAKE_ENOMEM);
    CAKE_ASSERT(env->ops->connect(env, &server->addr, &handlers, NULL, &stream) == CAKE_ENOMEM);
    CAKE_ASSERT(env->ops->lane_open(env, "none", &lane) == CAKE_ENOMEM);
    return 0;
}

static int start_server(void *arg)
{
    server_t *server = arg;
    cake_addr_t addr;
    CAKE_ASSERT(cake_addr_parse("127.0.0.1:0", &addr) == 0);
    CAKE_ASSERT(server->env->ops->listen(server->env, &addr, take, server, &server->listener) == 0);
    server->env->ops->listener_addr(server->listener, &server->addr);
    return 0;
}

static int end_server(void *arg)
{
    server_t *server = arg;
    server->env->ops->listener_close(server->listener, latch_open, &server->closed);
    return 0;
}

static int make_socket(void)
{
    int file = socket(AF_INET, SOCK_STREAM, 0);
    assert_true(file >= 0);
    return file;
}

static void connect_to(int file, uint16_t port)
{
    struct sockaddr_in to = {.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
    assert_int_equal(connect(file, (const struct sockaddr *)&to, sizeof to), 0);
}

static int connect_from_here(uint16_t port)
{
    int file = make_socket();
    connect_to(file, port);
    return file;
}

static void begin_server(server_t *server, const cake_alloc_t *alloc)
{
    server->env = new_env(alloc);
    latch_init(&server->accepted, server->env);
    latch_init(&server->closed, server->env);
    cake__run_on_loop(server->env, start_server, server);
}

/* The next connection is taken, and the server closed. */
static void finish_server(server_t *server)
{
    int file = connect_from_here(server->addr.port);
    latch_wait(&server->accepted);
    close(file);
    cake__run_on_loop(server->env, end_server, server);
    latch_wait(&server->closed);
    server->env->ops->close(server->env);
}

/* What was connected is closed by the other side. */
static void expect_refused(int *files, size_t count)
{
    char byte;
    for (size_t i = 0; i < count; i++)
        assert_true(read(files[i], &byte, 1) <= 0);
    for (size_t i = 0; i < count; i++)
        close(files[i]);
}

/* Several at once: each that is thrown away makes room for the next. */
static void test_connections_without_memory_are_closed_and_later_ones_taken(void **state)
{
    server_t server = {0};
    cake_alloc_t alloc = {failing_resize, &server.heap};
    int files[8];
    (void)state;
    begin_server(&server, &alloc);
    atomic_store(&server.heap.fails, true);
    cake__run_on_loop(server.env, try_all_without_memory, &server);
    for (size_t i = 0; i < CAKE_COUNT_OF(files); i++)
        files[i] = connect_from_here(server.addr.port);
    expect_refused(files, CAKE_COUNT_OF(files));
    atomic_store(&server.heap.fails, false);
    finish_server(&server);
    assert_int_equal(atomic_load(&server.heap.live_blocks), 0);
}

#define FILES_MAX 256

static void count_lines(void *arg, cake_log_level_t level, const char *message)
{
    (void)level;
    server_t *server = arg;
    atomic_fetch_add(&server->lines, strstr(message, "cannot accept connections") != NULL);
}

static int hear_log(void *arg)
{
    server_t *server = arg;
    server->env->log = (cake_log_t){count_lines, server, CAKE_LOG_WARN};
    return 0;
}

static void test_connections_without_descriptors_are_closed_and_later_ones_taken(void **state)
{
    server_t server = {0};
    struct rlimit before, few;
    int files[8], others[FILES_MAX], count = 0;
    (void)state;
    begin_server(&server, NULL);
    cake__run_on_loop(server.env, hear_log, &server);
    for (size_t i = 0; i < CAKE_COUNT_OF(files); i++)
        files[i] = make_socket();
    assert_int_equal(getrlimit(RLIMIT_NOFILE, &before), 0);
    few = (struct rlimit){.rlim_cur = FILES_MAX, .rlim_max = before.rlim_max};
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &few), 0);
    while ((others[count] = dup(files[0])) >= 0)
        count++;
    for (size_t i = 0; i < CAKE_COUNT_OF(files); i++)
        connect_to(files[i], server.addr.port);
    expect_refused(files, CAKE_COUNT_OF(files));
    while (count > 0)
        close(others[--count]);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &before), 0);
    finish_server(&server);
    assert_int_equal(atomic_load(&server.lines), 1);
}

enum { CROWD = 200 };

typedef struct {
    cake_env_t *env;
    cake_listener_t *listener;
    cake_addr_t addr;
    cake_deferred_t turn_over;
    int files[CROWD];
    int taken, in_turn, most_in_turn;
    latch_t all, closed;
} crowd_t;

static void end_turn(void *arg)
{
    crowd_t *crowd = arg;
    crowd->in_turn = 0;
}

static void take_of_crowd(void *arg, cake_stream_t *stream)
{
    crowd_t *crowd = arg;
    crowd->env->ops->stream_close(stream);
    crowd->env->ops->defer(crowd->env, &crowd->turn_over);
    crowd->in_turn++;
    if (crowd->in_turn > crowd->most_in_turn)
        crowd->most_in_turn = crowd->in_turn;
    if (++crowd->taken == CROWD)
        latch_open(&crowd->all);
}

/* All of them are there before the loop looks. */
static int gather_crowd(void *arg)
{
    crowd_t *crowd = arg;
    cake_addr_t addr;
    CAKE_ASSERT(cake_addr_parse("127.0.0.1:0", &addr) == 0);
    CAKE_ASSERT(crowd->env->ops->listen(crowd->env, &addr, take_of_crowd, crowd, &crowd->listener) == 0);
    crowd->env->ops->listener_addr(crowd->listener, &crowd->addr);
    for (int i = 0; i < CROWD; i++)
        crowd->files[i] = connect_from_here(crowd->addr.port);
    return 0;
}

static int end_crowd(void *arg)
{
    crowd_t *crowd = arg;
    crowd->env->ops->listener_close(crowd->listener, latch_open, &crowd->closed);
    return 0;
}

static void test_many_connections_at_once_do_not_hold_the_loop(void **state)
{
    crowd_t crowd = {.env = new_env(NULL)};
    (void)state;
    crowd.turn_over = CAKE_DEFERRED_INIT(end_turn, &crowd);
    latch_init(&crowd.all, crowd.env);
    latch_init(&crowd.closed, crowd.env);
    cake__run_on_loop(crowd.env, gather_crowd, &crowd);
    latch_wait(&crowd.all);
    cake__run_on_loop(crowd.env, end_crowd, &crowd);
    latch_wait(&crowd.closed);
    crowd.env->ops->close(crowd.env);
    for (int i = 0; i < CROWD; i++)
        close(crowd.files[i]);
    assert_true(crowd.most_in_turn <= 64);
}

static int do_nothing(void *arg)
{
    (void)arg;
    return 0;
}

/* Not even the one that is kept for throwing a connection away: who closes it may find it taken by another thread. */
static void test_the_loop_goes_on_without_any_descriptor_and_takes_connections_later(void **state)
{
    server_t server = {0};
    struct rlimit before, few = {0};
    int others[FILES_MAX], count = 0, file = make_socket();
    (void)state;
    assert_int_equal(getrlimit(RLIMIT_NOFILE, &before), 0);
    while (count == 0 || others[count - 1] < FILES_MAX / 2)
        others[count++] = dup(file);
    begin_server(&server, NULL);
    few = (struct rlimit){.rlim_cur = FILES_MAX / 2, .rlim_max = before.rlim_max};
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &few), 0);
    connect_to(file, server.addr.port);
    for (int i = 0; i < 100; i++)
        cake__run_on_loop(server.env, do_nothing, NULL);
    while (count > 0)
        close(others[--count]);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &before), 0);
    latch_wait(&server.accepted);
    latch_init(&server.accepted, server.env);
    close(file);
    finish_server(&server);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_no_memory_for_the_environment),
        cmocka_unit_test(test_no_descriptors_for_the_environment),
        cmocka_unit_test(test_threads_that_cannot_start_are_logged_once),
        cmocka_unit_test(test_many_connections_at_once_do_not_hold_the_loop),
        cmocka_unit_test(test_connections_without_memory_are_closed_and_later_ones_taken),
        cmocka_unit_test(test_connections_without_descriptors_are_closed_and_later_ones_taken),
        cmocka_unit_test(test_the_loop_goes_on_without_any_descriptor_and_takes_connections_later),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
