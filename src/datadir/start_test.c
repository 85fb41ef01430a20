/* These tests check what a starting node announces to the inventory of the groups (group/inventory/census.c). */
#include "datadir/start.h"

#include "datadir/scratch_test.h"

#define CLOSED CAKE_GROUPS_PUBLISHED ".closed"

static const cake_node_config_t config = {.size = sizeof config, .node_id = 7, .listen_addr = "127.0.0.1:0"};

static bool publishes(cake_node_t *node, const char *name)
{
    return cake_node_published(node, 7, name, NULL, &(size_t){0}) != CAKE_ENOTFOUND;
}

static int open_slow_store(cake_storage_t **storage, void *arg)
{
    const cake__start_t *start = arg;
    assert_int_equal(publishes(start->parts.node, CAKE_GROUPS_PUBLISHED), start->checks_groups);
    assert_false(publishes(start->parts.node, CLOSED));
    return CAKE_ECANCELED;
}

static void a_node_announces_its_groups_before_it_opens_its_store(void **state)
{
    for (int has_groups = 0; has_groups <= 1; has_groups++) {
        cake__start_t start = {.node = config, .checks_groups = has_groups, .open_store = open_slow_store};
        start.arg = &start;
        assert_int_equal(cake__start_node(&start), CAKE_ECANCELED);
        assert_int_equal(cake_node_stop(start.parts.node), 0);
        cake__start_end(&start);
    }
}

static int create(void *arg, const char *group, void **state)
{
    *state = NULL;
    return 0;
}

static void destroy(void *state)
{
}

static int apply(void *state, const cake_entry_t *entry, cake_output_t *result)
{
    return 0;
}

static int query(void *state, cake_slice_t question, cake_output_t *result)
{
    return 0;
}

static int save(void *view, cake_output_t *snapshot)
{
    return 0;
}

static int load(void *state, cake_input_t *snapshot)
{
    return 0;
}

static const cake_machine_t machine = {sizeof machine, "idle", NULL, create, destroy, apply, query, save, load};

static cake_instance_t *open_instance(bool has_groups)
{
    const cake_machine_t *const machines[] = {&machine};
    const cake_groups_options_t groups = {.size = sizeof groups, .machines = machines, .machine_count = 1};
    const cake_instance_options_t options = {
        .size = sizeof options, .path = "data", .node = &config, .groups = has_groups ? &groups : NULL};
    cake_instance_t *instance;
    assert_int_equal(cake_instance_open(&options, &instance, NULL), 0);
    return instance;
}

static void use_group(bool deletes)
{
    const cake_cluster_operation_t wait = {sizeof wait, CAKE_CLUSTER_WAIT};
    const cake_group_options_t options = {.size = sizeof options, .replicas = 1};
    cake_instance_t *instance = open_instance(true);
    cake_group_t *group;
    assert_int_equal(cake_cluster_operate(instance->node, &wait, NULL), 0);
    assert_int_equal(cake_group_open(instance->groups, "g", "idle", &options, &group), 0);
    assert_int_equal(cake_group_submit(group, "x", 1, NULL), 0);
    assert_int_equal(deletes ? cake_group_delete(group) : 0, 0);
    assert_int_equal(cake_instance_close(instance), 0);
}

static bool blocks_inventory_without_groups(void)
{
    cake_instance_t *instance = open_instance(false);
    const bool blocks = publishes(instance->node, CLOSED);
    assert_false(publishes(instance->node, CAKE_GROUPS_PUBLISHED));
    assert_int_equal(cake_instance_close(instance), 0);
    return blocks;
}

static void a_start_without_groups_announces_only_existing_replicas(void **state)
{
    assert_int_equal(cake_instance_close(open_instance(true)), 0);
    assert_false(blocks_inventory_without_groups());
    use_group(false);
    assert_true(blocks_inventory_without_groups());
    use_group(true);
    assert_false(blocks_inventory_without_groups());
    assert_int_equal(cake__datadir_write_file("data/wal", "lane-000.sqlite", "These bytes are no log."), 0);
    assert_true(blocks_inventory_without_groups());
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        IN_SCRATCH(a_node_announces_its_groups_before_it_opens_its_store),
        IN_SCRATCH(a_start_without_groups_announces_only_existing_replicas),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
