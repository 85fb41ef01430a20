/* These tests recover buckets that a recovery of version 0.4.0 has left with two owners.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/modes/consistent/disaster_test.h"

static order_t omit_from_plan(disaster_t *disaster, uint16_t number)
{
    order_t order = {consistent_on(disaster, 1), CAKE__HOME, CAKE__VERB_PUT_PLAN, {.alloc = &cake__libc_alloc}};
    cake__shard_plan_t plan = {.alloc = &cake__libc_alloc};
    cake__buf_t encoded = {.alloc = &cake__libc_alloc};
    cake__plan_encode(&order.consistent->sharding.plan, &encoded);
    assert_int_equal(cake__plan_decode(cake__buf_slice(&encoded), &plan), 0);
    cake__plan_remove(&plan, cake__plan_find(&plan, number));
    cake__buf_clear(&encoded);
    cake__plan_encode(&plan, &encoded);
    cake__put_string(&order.data, cake__buf_slice(&encoded));
    cake__buf_free(&encoded);
    cake__plan_free(&plan);
    return order;
}

/* The orders leave the state that a recovery of version 0.4.0 could leave. The heir has the buckets without keys.
 * Two drains make the planner want to move those buckets to further shards. */
static void resolve_second_owner(bool is_abandoned)
{
    disaster_t disaster;
    open_disaster(&disaster);
    const uint16_t number = disaster.owners[0], heir = number % NODES + 1;
    const int leader = cake__plan_find(&consistent_on(&disaster, 1)->sharding.plan, number)->members[0];
    const int heir_leader = cake__plan_find(&consistent_on(&disaster, 1)->sharding.plan, heir)->members[0];
    int expiring = 1;
    while (disaster.owners[expiring] != number)
        expiring++;
    assert_string_equal(run_on_key(&disaster, 1, "PEXPIREAT", expiring, "9999999999999").pipeline.reply, ":1\r\n");
    const order_t orders[] = {
        is_abandoned ? omit_from_plan(&disaster, number) : hand_out(&disaster, number, number, number, 1),
        hand_out(&disaster, number, heir, CAKE__HOME, 1), hand_out(&disaster, number, heir, heir, 1)};
    for (int id = 1; id <= NODES; id++) /* Between the orders, the planner would add the omitted shard again. */
        run_on(&disaster, id, stop_ticks, consistent_on(&disaster, id));
    for (size_t i = 0; i < CAKE_COUNT_OF(orders); i++)
        give_order(&disaster, orders[i]);
    wait_ms(&disaster.site.test, 1000);
    lose_nodes(&disaster, 0, true);
    assert_int_equal(cake_groups_drain(disaster.site.test.nodes[leader].groups, !is_abandoned), 0);
    assert_int_equal(cake_groups_drain(disaster.site.test.nodes[heir_leader].groups, !is_abandoned), 0);
    wait_ms(&disaster.site.test, 30000);
    lose_nodes(&disaster, 0, true);
    for (int id = 1; id <= NODES; id++)
        assert_string_equal(run_on_key(&disaster, id, "GET", expiring, "").pipeline.reply, "$-1\r\n");
    assert_string_equal(run_on_key(&disaster, 1, "SET", 0, "7").pipeline.reply, "+OK\r\n");
    assert_int_equal(count_findings(&disaster, "database_shard_disputed"), 1);
    for (int id = 1; id <= NODES; id++) { /* The first roll call of a node must find the shard, whenever it ends. */
        wait_ms(&disaster.site.test, 17);
        start_recovery_on(&disaster, id, false);
        assert_outcome(&disaster, CAKE_ECONFLICT, "has a second copy of database 0, slots ");
    }
    recover(&disaster, true, 0, "have returned from shard");
    wait_ms(&disaster.site.test, 20000);
    assert_int_equal(read_count(&disaster, 2, 0), 7);
    disaster.counts[0] = 7;
    assert_keys(&disaster, disaster.live);
    assert_string_equal(run_on_key(&disaster, 3, "PEXPIRETIME", expiring, "").pipeline.reply, ":9999999999999\r\n");
    assert_int_equal(count_findings(&disaster, "database_shard_disputed"), 0);
    if (is_abandoned)
        assert_null(cake__shards_find(consistent_on(&disaster, leader), number));
    recover(&disaster, false, 0, "needs no recovery");
    test_close(&disaster.site.test);
}

static void an_abandoned_shard_keeps_its_keys_until_a_recovery_returns_them(void **state)
{
    resolve_second_owner(true);
}

static void a_second_owner_keeps_its_keys_until_a_recovery_returns_them(void **state)
{
    resolve_second_owner(false);
}

typedef struct {
    cake_groups_t *groups;
    uint8_t bytes[sizeof(uint64_t) + 2];
} record_t;

static void store_record(void *arg)
{
    const record_t *record = arg;
    assert_true(cake__wal_store_owners(record->groups, cake__slice(record->bytes, sizeof record->bytes)));
}

/* The nodes get records that have only a seed, so the plan of the new home group ignores their replicas. */
static void replace_seed(disaster_t *disaster, uint8_t seed)
{
    for (int id = 1; id <= NODES; id++)
        run_on(disaster, id, stop_ticks, consistent_on(disaster, id));
    wait_ms(&disaster->site.test, 1000);
    assert_int_equal(cake_group_delete(redis_group_on(&disaster->site, 1)), 0);
    for (int id = 1; id <= NODES; id++)
        run_on(disaster, id, store_record, &(record_t){disaster->site.test.nodes[id].groups, {seed}});
    wait_ms(&disaster->site.test, 1000);
    lose_nodes(disaster, 0, true);
}

/* The shards of both earlier seeds have the same numbers. */
static void shards_of_an_earlier_seed_keep_their_keys_until_a_recovery_returns_them(void **state)
{
    disaster_t disaster;
    open_disaster(&disaster);
    replace_seed(&disaster, 1);
    for (int key = COUNTERS; key < 2 * COUNTERS; key++)
        assert_string_equal(run_on_key(&disaster, 1, "SET", key, "2000").pipeline.reply, "+OK\r\n");
    replace_seed(&disaster, 2);
    assert_string_equal(run_on_key(&disaster, 1, "GET", 0, "").pipeline.reply, "$-1\r\n");
    assert_int_not_equal(count_findings(&disaster, "database_shard_disputed"), 0);
    recover(&disaster, false, CAKE_ECONFLICT, "has a second copy of database 0, slots ");
    recover(&disaster, true, 0, "have returned from shard");
    wait_ms(&disaster.site.test, 20000);
    assert_keys(&disaster, disaster.live);
    for (int key = COUNTERS; key < 2 * COUNTERS; key++)
        assert_int_equal(read_count(&disaster, 1, key), 2000);
    assert_int_equal(count_findings(&disaster, "database_shard_disputed"), 0);
    for (int id = 1; id <= NODES; id++)
        assert_int_equal(consistent_on(&disaster, id)->sharding.by_number.count, NODES);
    test_close(&disaster.site.test);
}

static void a_recovery_returns_large_keys_one_at_a_time(void **state)
{
    static const char *const keys[] = {"{key:0}a", "{key:0}b", "{key:0}c"};
    disaster_t disaster;
    char command[64];
    uint64_t most_bytes = 0;
    open_disaster(&disaster);
    for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++) {
        (void)snprintf(command, sizeof command, "SETRANGE %s 2199999 x", keys[i]);
        assert_contains_on(&disaster, command, ":2200000");
    }
    replace_seed(&disaster, 1);
    for (start_recovery_on(&disaster, 1, true); disaster.err == 1; wait_ms(&disaster.site.test, 1))
        most_bytes = cake__max_u64(most_bytes, consistent_on(&disaster, 1)->sharding.owners->salvage.held_bytes);
    assert_outcome(&disaster, 0, "have returned from shard");
    assert_in_range(most_bytes, 2200000, 2 * 2200000 - 1);
    for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++) {
        (void)snprintf(command, sizeof command, "STRLEN %s", keys[i]);
        assert_contains_on(&disaster, command, ":2200000");
    }
    test_close(&disaster.site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_abandoned_shard_keeps_its_keys_until_a_recovery_returns_them),
        cmocka_unit_test(a_second_owner_keeps_its_keys_until_a_recovery_returns_them),
        cmocka_unit_test(shards_of_an_earlier_seed_keep_their_keys_until_a_recovery_returns_them),
        cmocka_unit_test(a_recovery_returns_large_keys_one_at_a_time),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
