/* What only shows with real threads: they add to one counter at once, and the node stops while they wait. */
#include <pthread.h>
#include <sched.h>
#include <semaphore.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "env/env.h"
#include "types/api/handle.h"

#define THREADS   4
#define ADDITIONS 200
#define ROUNDS    20

/* A storage with threads of its own, whose writes wait while they are told to. */
typedef struct site {
    cake_storage_ops_t ops; /* first: storage->ops leads back to the struct */
    const cake_storage_ops_t *inner;
    cake_node_t *node;
    cake_store_t *store;
    cake_types_t *types;
    int is_held; /* atomic */
    sem_t may_go_on;
} site_t;

typedef struct visitor {
    pthread_t thread;
    site_t *site;
    int count, wrong;
    int64_t last;
} visitor_t;

static int write_when_told(cake_storage_t *storage, const cake_batch_t *batch)
{
    site_t *site = (site_t *)(uintptr_t)storage->ops;
    while (__atomic_load_n(&site->is_held, __ATOMIC_SEQ_CST) != 0 && sem_wait(&site->may_go_on) != 0)
        continue;
    return site->inner->write(storage, batch);
}

static void open_site(site_t *site, uint32_t lacking)
{
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    cake_storage_t *storage;
    *site = (site_t){0};
    sem_init(&site->may_go_on, 0, 0);
    config.node_id = 1;
    config.listen_addr = "127.0.0.1:0";
    assert_int_equal(cake_node_start(&config, &site->node), 0);
    assert_int_equal(cake_memory_open(&storage), 0);
    site->ops = *storage->ops;
    site->inner = storage->ops;
    site->ops.flags &= ~(CAKE_STORAGE_INLINE | lacking);
    site->ops.write = write_when_told;
    storage->ops = &site->ops;
    assert_int_equal(cake_store_open(site->node, storage, NULL, &site->store), 0);
    assert_int_equal(cake_store_wait_for(site->store, NULL, 0, 60000), 0);
    assert_int_equal(cake_types_open(site->store, "ks", NULL, &site->types), 0);
}

static void *visit(void *arg)
{
    visitor_t *visitor = arg;
    for (int i = 0; i < visitor->count; i++) {
        int64_t before = visitor->last;
        int err = cake_counter_add(visitor->site->types, cake_key_str("visitors"), 1, CAKE_NONE, &visitor->last);
        visitor->wrong += err != 0 || visitor->last <= before;
        if (err != 0)
            print_error("an addition ends with %s\n", cake_err_name(err));
    }
    return NULL;
}

static void begin(site_t *site, visitor_t *visitors, int count)
{
    for (int i = 0; i < THREADS; i++) {
        visitors[i] = (visitor_t){.site = site, .count = count};
        assert_int_equal(pthread_create(&visitors[i].thread, NULL, visit, &visitors[i]), 0);
    }
}

static void join(visitor_t *visitors)
{
    for (int i = 0; i < THREADS; i++) {
        pthread_join(visitors[i].thread, NULL);
        assert_int_equal(visitors[i].wrong, 0);
    }
}

static void threads_that_add_at_once_lose_nothing(void **state)
{
    static const uint32_t lacking[] = {0, CAKE_STORAGE_CONCURRENT_READS}; /* by a storage */
    (void)state;
    for (size_t i = 0; i < CAKE_COUNT_OF(lacking); i++) {
        site_t site;
        visitor_t visitors[THREADS];
        int64_t value;
        open_site(&site, lacking[i]);
        begin(&site, visitors, ADDITIONS);
        join(visitors);
        assert_int_equal(cake_counter_get(site.types, cake_key_str("visitors"), &value), 0);
        assert_int_equal(value, THREADS * ADDITIONS);
        assert_int_equal(cake_node_stop(site.node), 0);
        sem_destroy(&site.may_go_on);
    }
}

static int count_calls(void *arg)
{
    const cake_types_t *types = arg;
    return (int)(__atomic_load_n(&types->queue.bytes, __ATOMIC_RELAXED) / (sizeof(cake__call_t) + strlen("visitors")));
}

static void a_node_that_stops_waits_for_threads_in_calls(void **state)
{
    (void)state;
    for (int round = 0; round < ROUNDS; round++) {
        site_t site;
        visitor_t visitors[THREADS];
        int64_t sum = 0;
        open_site(&site, 0);
        __atomic_store_n(&site.is_held, 1, __ATOMIC_SEQ_CST);
        begin(&site, visitors, 1);
        while (cake__run_on_loop(cake_node_env(site.node), count_calls, site.types) < THREADS)
            sched_yield();
        __atomic_store_n(&site.is_held, 0, __ATOMIC_SEQ_CST);
        sem_post(&site.may_go_on);
        assert_int_equal(cake_node_stop(site.node), 0);
        join(visitors);
        for (int i = 0; i < THREADS; i++)
            sum += visitors[i].last;
        assert_int_equal(sum, THREADS * (THREADS + 1) / 2);
        sem_destroy(&site.may_go_on);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(threads_that_add_at_once_lose_nothing),
        cmocka_unit_test(a_node_that_stops_waits_for_threads_in_calls),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
