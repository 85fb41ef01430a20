/* How programs end: they return without stopping their nodes, fork while a node runs, or stop a node whose services are
 * being called.
 * ctest: no-tsan: it counts threads that still run at exit() as lost */
#include <datacake/datacake.h>
#include <pthread.h>
#include <sched.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

#define CALLERS   4
#define PATIENT_S 300 /* before a process that hangs is ended */

static cake_node_t *nodes[2];
static cake_store_t *stores[2];

static int start(uint16_t id, size_t key_count)
{
    static const uint8_t keys[1][CAKE_CLUSTER_KEY_LEN] = {{1, 2, 3}};
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    cake_storage_t *storage;
    const char *seed = id > 1 ? cake_node_address(nodes[0]) : NULL;
    config.node_id = id;
    config.listen_addr = "127.0.0.1:0";
    config.cluster_id = "ends-test";
    config.cluster_keys = keys;
    config.cluster_key_count = key_count;
    config.seeds = &seed;
    config.seed_count = seed != NULL;
    int err = cake_node_start(&config, &nodes[id - 1]);
    if (err == 0)
        err = cake_memory_open(&storage);
    return err != 0 ? err : cake_store_open(nodes[id - 1], storage, NULL, &stores[id - 1]);
}

static int end_of(pid_t child)
{
    int status = 0;
    assert_true(child > 0);
    assert_int_equal(waitpid(child, &status, 0), child);
    return status;
}

/* ---- exit() without cake_node_stop ------------------------------------------------------------------------------- */

static cake_channel_t *channel;

/* Runs after the clean-up of libraries that came later, such as OpenSSL's. What is encrypted still has to work. */
static void call_at_exit(void)
{
    for (unsigned i = 0; i < 100; i++)
        if (cake_channel_call(channel, "/none/such", NULL, 0, NULL, NULL) != CAKE_EUNAVAILABLE)
            _exit(3);
}

static void leave_without_a_stop(void)
{
    const uint16_t ids[] = {1, 2};
    alarm(PATIENT_S);
    if (atexit(call_at_exit) != 0 || start(1, 1) != 0 || start(2, 1) != 0 ||
        cake_node_wait_for(nodes[0], ids, 2, PATIENT_S * 1000) != 0 || cake_node_channel(nodes[0], 2, &channel) != 0)
        _exit(2);
    exit(0);
}

static void a_program_may_end_without_a_stop(void **state)
{
    (void)state;
    pid_t child = fork();
    if (child == 0)
        leave_without_a_stop();
    assert_int_equal(end_of(child), 0);
}

/* ---- fork() ------------------------------------------------------------------------------------------------------ */

static void count_reply(cake_reply_t *reply, void *arg)
{
    (void)arg;
    cake_reply_free(reply);
}

/* Nothing waits there, and nothing is done to what the other process has. */
static int use_in_child(void)
{
    const cake_key_t key = cake_key_str("x");
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    cake_node_t *own;
    cake_doc_t *doc;
    cake_member_t *members;
    size_t count;
    config.node_id = 7;
    config.listen_addr = "127.0.0.1:0";
    const int results[] = {cake_store_put(stores[0], "k", key, "1", 1, CAKE_NONE),
                           cake_store_get(stores[0], "k", key, &doc),
                           cake_store_wait_for(stores[0], NULL, 0, 1000),
                           cake_store_close(stores[0]),
                           cake_node_members(nodes[0], &members, &count),
                           cake_channel_call(channel, "/none/such", NULL, 0, NULL, NULL),
                           cake_channel_call_async(channel, "/none/such", NULL, 0, NULL, count_reply, NULL, NULL),
                           cake_node_stop(nodes[0])};
    for (size_t i = 0; i < sizeof results / sizeof results[0]; i++)
        if (results[i] != CAKE_ECLOSED)
            return (int)i + 10;
    return cake_node_start(&config, &own) == 0 ? cake_node_stop(own) : 9; /* one of its own works */
}

static void a_forked_process_has_no_node(void **state)
{
    (void)state;
    assert_int_equal(start(1, 0), 0);
    assert_int_equal(cake_store_wait_for(stores[0], NULL, 0, PATIENT_S * 1000), 0);
    assert_int_equal(cake_node_channel(nodes[0], 1, &channel), 0);
    pid_t child = fork();
    if (child == 0) {
        alarm(PATIENT_S);
        _exit(use_in_child());
    }
    int status = end_of(child);
    assert_int_equal(WIFEXITED(status) ? WEXITSTATUS(status) : -1, 0);
    assert_int_equal(cake_store_put(stores[0], "k", cake_key_str("x"), "1", 1, CAKE_QUORUM), 0);
    assert_int_equal(cake_node_stop(nodes[0]), 0);
}

/* ---- stopping while services are called -------------------------------------------------------------------------- */

static void on_read(const cake_result_t *result, void *call)
{
    if (result->err != 0) {
        cake_rpc_fail(call, result->err, NULL);
        return;
    }
    cake_rpc_reply(call, cake_doc_value(result->docs[0]).data, cake_doc_value(result->docs[0]).len);
    cake_doc_free(result->docs[0]);
}

static void read_document(cake_rpc_call_t *call, void *store)
{
    int err = cake_store_get_async(store, "k", cake_key_str("x"), on_read, call);
    if (err != 0)
        cake_rpc_fail(call, err, NULL);
}

static atomic_uint answered;

static void *call_until_refused(void *arg)
{
    int err;
    while ((err = cake_channel_call(arg, "/documents/read", NULL, 0, NULL, NULL)) == 0)
        atomic_fetch_add(&answered, 1);
    return (void *)(intptr_t)err;
}

static void a_node_may_be_stopped_while_its_services_are_called(void **state)
{
    static const cake_rpc_method_t method = {"read", read_document, 0};
    cake_channel_config_t config = CAKE_CHANNEL_CONFIG_INIT;
    cake_channel_t *calls;
    pthread_t threads[CALLERS];
    (void)state;
    assert_int_equal(start(1, 0), 0);
    assert_int_equal(cake_store_put(stores[0], "k", cake_key_str("x"), "1", 1, CAKE_NONE), 0);
    const cake_rpc_service_t service = {"documents", &method, 1, stores[0], NULL};
    assert_int_equal(cake_node_add_service(nodes[0], &service), 0);
    config.cluster_id = "ends-test";
    assert_int_equal(cake_channel_open(cake_node_address(nodes[0]), &config, &calls), 0);
    answered = 0;
    for (size_t i = 0; i < CALLERS; i++)
        assert_int_equal(pthread_create(&threads[i], NULL, call_until_refused, calls), 0);
    while (answered < 1000)
        sched_yield();
    assert_int_equal(cake_node_stop(nodes[0]), 0);
    for (size_t i = 0; i < CALLERS; i++) {
        void *err;
        assert_int_equal(pthread_join(threads[i], &err), 0);
        assert_true((intptr_t)err == CAKE_EUNAVAILABLE || (intptr_t)err == CAKE_ECONNECTION);
    }
    assert_int_equal(cake_channel_close(calls), 0);
}

static atomic_int waited; /* 1: the handler runs; then what its wait has returned */

static void wait_for_nobody(cake_rpc_call_t *call, void *store)
{
    static const uint16_t nobody = 2;
    waited = 1;
    waited = cake_store_wait_for(store, &nobody, 1, 30000);
    cake_rpc_fail(call, waited, NULL);
}

/* The store stops after the handlers have answered, so their waits must end before it does. */
static void a_handler_that_waits_for_the_store_is_let_go_by_the_stop(void **state)
{
    static const cake_rpc_method_t method = {"wait", wait_for_nobody, CAKE_RPC_BLOCKING};
    (void)state;
    assert_int_equal(start(1, 0), 0);
    const cake_rpc_service_t service = {"documents", &method, 1, stores[0], NULL};
    assert_int_equal(cake_node_add_service(nodes[0], &service), 0);
    assert_int_equal(cake_node_channel(nodes[0], 1, &channel), 0);
    assert_int_equal(cake_channel_call_async(channel, "/documents/wait", NULL, 0, NULL, count_reply, NULL, NULL), 0);
    while (waited == 0)
        sched_yield();
    assert_int_equal(cake_node_stop(nodes[0]), 0);
    assert_int_equal(waited, CAKE_ECLOSED);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_program_may_end_without_a_stop), /* first, as it needs a process without threads */
        cmocka_unit_test(a_forked_process_has_no_node),
        cmocka_unit_test(a_node_may_be_stopped_while_its_services_are_called),
        cmocka_unit_test(a_handler_that_waits_for_the_store_is_let_go_by_the_stop),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
