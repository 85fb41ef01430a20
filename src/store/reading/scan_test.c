/* Scans whose callbacks take their time, on a node with threads of its own. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "store/store.h"

typedef struct {
    cake_node_t *node;
    cake_store_t *store;
    unsigned count;
} scanning_t;

static bool has_text(const cake_doc_t *doc, const char *text)
{
    return cake__slice_equal(cake_doc_value(doc), cake__slice_str(text));
}

/* Each of these calls waits for the loop, and that also writes to the storage. */
static int change_the_rest(void *arg, const cake_doc_t *doc)
{
    scanning_t *scanning = arg;
    cake_node_stats_t stats;
    cake_doc_t *now;
    scanning->count++;
    assert_true(has_text(doc, "old"));
    assert_int_equal(cake_store_put(scanning->store, "ks", cake_key_str("b"), "new", 3, CAKE_NONE), 0);
    assert_int_equal(cake_store_del(scanning->store, "ks", cake_key_str("c"), CAKE_NONE), 0);
    assert_int_equal(cake_store_put(scanning->store, "ks", cake_key_str("d"), "new", 3, CAKE_NONE), 0);
    assert_int_equal(cake_node_stats(scanning->node, &stats), 0);
    assert_int_equal(cake_store_get(scanning->store, "ks", cake_key_str("b"), &now), 0);
    assert_true(has_text(now, "new"));
    cake_doc_free(now);
    return 0;
}

static void the_node_goes_on_while_a_callback_waits_for_it(void **state)
{
    (void)state;
    static const char *const keys[] = {"a", "b", "c"};
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    scanning_t scanning = {.count = 0};
    cake_storage_t *storage;
    config.node_id = 1;
    config.listen_addr = "127.0.0.1:0";
    assert_int_equal(cake_node_start(&config, &scanning.node), 0);
    assert_int_equal(cake_memory_open(&storage), 0);
    assert_int_equal(cake_store_open(scanning.node, storage, NULL, &scanning.store), 0);
    assert_int_equal(cake_store_wait_for(scanning.store, NULL, 0, 60000), 0);
    for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++)
        assert_int_equal(cake_store_put(scanning.store, "ks", cake_key_str(keys[i]), "old", 3, CAKE_NONE), 0);
    assert_int_equal(cake_store_scan(scanning.store, "ks", NULL, change_the_rest, &scanning), 0);
    assert_int_equal(scanning.count, 3);
    assert_int_equal(cake_node_stop(scanning.node), 0);
}

static int count_doc(void *arg, const cake_doc_t *doc)
{
    (void)doc;
    ++*(unsigned *)arg;
    return 0;
}

/* It goes on behind "4x", and then passes "a": together they look like "ax". */
static void a_scan_that_goes_on_behind_hidden_keys_misses_none(void **state)
{
    (void)state;
    static const char *const dropped[] = {"4x", "a"};
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    cake_node_t *node;
    cake_store_t *store;
    cake_storage_t *storage;
    unsigned count = 0;
    config.node_id = 1;
    config.listen_addr = "127.0.0.1:0";
    assert_int_equal(cake_node_start(&config, &node), 0);
    assert_int_equal(cake_memory_open(&storage), 0);
    assert_int_equal(cake_store_open(node, storage, NULL, &store), 0);
    assert_int_equal(cake_store_wait_for(store, NULL, 0, 60000), 0);
    for (size_t i = 0; i < CAKE_COUNT_OF(dropped); i++)
        assert_int_equal(cake_store_put(store, "ks", cake_key_str(dropped[i]), "old", 3, CAKE_NONE), 0);
    assert_int_equal(cake_store_drop(store, "ks", NULL, NULL), 0);
    assert_int_equal(cake_store_put(store, "ks", cake_key_str("ax"), "new", 3, CAKE_NONE), 0);
    assert_int_equal(cake_store_scan(store, "ks", &(cake_scan_t){.limit = 1}, count_doc, &count), 0);
    assert_int_equal(count, 1);
    assert_int_equal(cake_node_stop(node), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_node_goes_on_while_a_callback_waits_for_it),
        cmocka_unit_test(a_scan_that_goes_on_behind_hidden_keys_misses_none),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
