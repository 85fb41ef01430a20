/* Whose data a storage holds. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "storage/copy.h"
#include "store/cluster_test.h"
#include "store/store.h"

static char said[512];

static void keep_line(void *ctx, cake_log_level_t level, const char *message)
{
    (void)ctx;
    if (level == CAKE_LOG_ERROR)
        snprintf(said, sizeof said, "%s", message);
}

/* Opens a copy of node 1's storage at node 2, after a change of its identity. */
static int open_elsewhere(const cake_meta_write_t *change)
{
    cluster_t cluster = {0};
    cake_storage_t *copy;
    cake_store_t *store = NULL;
    said[0] = '\0';
    cluster_open(&cluster, 2, 1, NULL);
    assert_int_equal(cake__memory_copy(cluster.members[1].storage, &copy), 0);
    assert_int_equal(copy->ops->write(copy, &(cake_batch_t){0, NULL, 0, change, change != NULL}), 0);
    assert_int_equal(cake_store_close(cluster.members[2].store), 0);
    cake_log_t before = cake_node_env(cluster.members[2].node)->log;
    cake_node_env(cluster.members[2].node)->log = (cake_log_t){keep_line, NULL, CAKE_LOG_ERROR};
    int err = cake_store_open(cluster.members[2].node, copy, NULL, &store);
    cake_node_env(cluster.members[2].node)->log = before;
    assert_null(store);
    cake_storage_close(copy);
    cluster_close(&cluster);
    return err;
}

static void says_whose_data_it_is(void **state)
{
    (void)state;
    assert_int_equal(open_elsewhere(NULL), CAKE_ECONFLICT);
    assert_non_null(strstr(said, "belongs to node 1 "));
    assert_non_null(strstr(said, "this is node 2 "));
}

static void names_both_formats(void **state)
{
    (void)state;
    const cake_meta_write_t newer = {cake__slice_str("identity"), cake__slice("\7\1\0\0", 4)};
    assert_int_equal(open_elsewhere(&newer), CAKE_EVERSION);
    assert_non_null(strstr(said, "format 7"));
    assert_non_null(strstr(said, "format 3"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(says_whose_data_it_is),
        cmocka_unit_test(names_both_formats),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
