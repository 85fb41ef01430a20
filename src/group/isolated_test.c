/* These tests measure when a lone in-memory node first serves its store, its registers and its groups
 * (node/bootstrap.h). ctest: no-tsan: one thread */
#include "group/cluster_test.h"

#define PROMISE_MS 100u

typedef struct {
    cake__world_t *world;
    test_node_t owner; /* The state machine needs this struct. */
    cake_node_t *node;
    cake_store_t *store;
    cake_registers_t *registers;
    cake_groups_t *groups;
} lone_t;

static cake_storage_t *open_memory(void)
{
    cake_storage_t *storage;
    assert_int_equal(cake_memory_open(&storage), 0);
    return storage;
}

static cake_node_t *start_node(cake__world_t *world, cake_node_config_t config)
{
    cake_node_t *node;
    config.size = sizeof config;
    config.env = cake__host_env(cake__world_add_host(world));
    assert_int_equal(cake_node_start(&config, &node), 0);
    return node;
}

static void open_lone(lone_t *lone, const char *listen_addr, const char *public_addr)
{
    *lone = (lone_t){0};
    assert_int_equal(cake__world_new(&(cake__world_options_t){.seed = 1}, &lone->world), 0);
    lone->node = start_node(lone->world,
                            (cake_node_config_t){.node_id = 1, .listen_addr = listen_addr, .public_addr = public_addr});
    lone->owner.alloc = &cake_node_env(lone->node)->alloc;
    assert_int_equal(cake_store_open(lone->node, open_memory(), NULL, &lone->store), 0);
    const cake_registers_options_t registers = {.size = sizeof registers, .store = lone->store};
    assert_int_equal(cake_registers_open(lone->node, open_memory(), &registers, &lone->registers), 0);
}

static void close_lone(lone_t *lone)
{
    assert_int_equal(cake_node_stop(lone->node), 0);
    cake__world_free(lone->world);
}

static uint64_t age_ms(const lone_t *lone)
{
    return cake__world_now_ns(lone->world) / CAKE_NS_PER_MS;
}

static void write_document(const lone_t *lone)
{
    assert_int_equal(cake_store_wait_for(lone->store, NULL, 0, 10000), 0);
    assert_int_equal(cake_store_put(lone->store, "ks", cake_key_str("a"), "x", 1, CAKE_QUORUM), 0);
}

static void write_register(const lone_t *lone)
{
    assert_int_equal(cake_register_put(lone->registers, "ks", cake_key_str("a"), "x", 1, NULL), 0);
}

static void submit_command(lone_t *lone)
{
    const cake_machine_t machine = {.size = sizeof machine,
                                    .kind = "tally",
                                    .arg = &lone->owner,
                                    .create = tally_create,
                                    .destroy = tally_destroy,
                                    .apply = tally_apply,
                                    .query = tally_query,
                                    .save = tally_save,
                                    .load = tally_load};
    const cake_groups_options_t options = {.size = sizeof options,
                                           .registers = lone->registers,
                                           .wal = open_memory(),
                                           .snapshots = open_memory(),
                                           .machines = (const cake_machine_t *[]){&machine},
                                           .machine_count = 1};
    const cake_group_options_t single = {.size = sizeof single, .replicas = 1};
    cake_group_t *group;
    assert_int_equal(cake_groups_open(lone->node, &options, &lone->groups), 0);
    assert_int_equal(cake_group_open(lone->groups, "g", "tally", &single, &group), 0);
    assert_int_equal(cake_group_submit(group, "x", 1, NULL), 0);
}

static void a_node_on_a_new_port_serves_immediately(void **state)
{
    lone_t lone;
    open_lone(&lone, "10.0.0.1:0", NULL);
    write_document(&lone);
    submit_command(&lone);
    write_register(&lone);
    assert_in_range(age_ms(&lone), 0, PROMISE_MS);
    close_lone(&lone);
}

static void a_node_whose_address_may_be_known_listens_for_survivors(void **state)
{
    const char *const addresses[][2] = {{"10.0.0.1:7000", NULL}, {"10.0.0.1:0", "10.0.0.1:7000"}};
    for (size_t i = 0; i < 2 * CAKE_COUNT_OF(addresses); i++) {
        lone_t lone;
        open_lone(&lone, addresses[i / 2][0], addresses[i / 2][1]);
        (i % 2 == 0 ? write_document : write_register)(&lone);
        assert_true(age_ms(&lone) >= CAKE__BOOTSTRAP_QUIET_MS);
        close_lone(&lone);
    }
}

/* The other member may belong to an existing cluster, and may still be opening its registers. */
static void a_node_that_has_met_a_member_is_not_isolated(void **state)
{
    lone_t lone;
    open_lone(&lone, "10.0.0.1:0", NULL);
    cake__world_run_for(lone.world, PROMISE_MS * CAKE_NS_PER_MS);
    assert_true(cake__bootstrap_is_isolated(lone.node));
    assert_int_equal(cake__configuration(lone.registers)->set, 0); /* No client has asked for voters. */

    const char *seed = cake_node_address(lone.node);
    cake_node_t *other = start_node(
        lone.world, (cake_node_config_t){.node_id = 2, .listen_addr = "10.0.0.2:0", .seeds = &seed, .seed_count = 1});
    assert_false(cake__bootstrap_is_isolated(other));
    assert_int_equal(cake_node_wait_for(lone.node, (const uint16_t[]){2}, 1, 10000), 0);
    assert_false(cake__bootstrap_is_isolated(lone.node));
    assert_int_equal(cake_node_stop(other), 0);
    close_lone(&lone);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_node_on_a_new_port_serves_immediately),
        cmocka_unit_test(a_node_whose_address_may_be_known_listens_for_survivors),
        cmocka_unit_test(a_node_that_has_met_a_member_is_not_isolated),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
