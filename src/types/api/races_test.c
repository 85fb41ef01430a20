/* These histories of TTLs and counters need a timing that the random clients of the simulator produce too rarely. */
#include "store/cluster_test.h"

#include <datacake/types.h>

#define KEY    cake_key_str("key")
#define OLD    cake_key_str("old")
#define NEW    cake_key_str("new")
#define TTL_MS 10000u

static cake_types_t *open_types(cluster_t *cluster, int id)
{
    cake_types_t *types;
    assert_int_equal(cake_types_open(cluster->members[id].store, "ks", NULL, &types), 0);
    return types;
}

static void pass_ms(cluster_t *cluster, uint64_t duration_ms)
{
    cake__world_run_for(cluster->world, duration_ms * CAKE_NS_PER_MS);
}

/* ---- TTLs -------------------------------------------------------------------------------------------------------- */

static void a_map_keeps_its_ttl_when_a_field_is_deleted(void **state)
{
    cluster_t cluster = {0};
    cake_doc_t *doc;
    cluster_open(&cluster, 2, 1, NULL);
    cake_types_t *types = open_types(&cluster, 1);
    assert_int_equal(cake_map_put(types, KEY, OLD, "1", 1, CAKE_ALL), 0);
    assert_int_equal(cake_map_put(types, KEY, NEW, "2", 1, CAKE_ALL), 0);
    assert_int_equal(cake_types_expire(types, CAKE_MAP, KEY, TTL_MS, CAKE_ALL), 0);
    assert_int_equal(cake_map_del(types, KEY, OLD, CAKE_ALL), 0);
    assert_int_equal(cake_map_get(types, KEY, NEW, &doc), 0);
    cake_doc_free(doc);
    pass_ms(&cluster, TTL_MS + 1000);
    assert_int_equal(cake_map_get(types, KEY, NEW, &doc), CAKE_ENOTFOUND);
    cluster_close(&cluster);
}

static void an_increment_that_races_with_a_delete_keeps_the_ttl(void **state)
{
    cluster_t cluster = {0};
    int64_t value;
    cluster_open(&cluster, 2, 1, NULL);
    cake_types_t *deleter = open_types(&cluster, 1), *writer = open_types(&cluster, 2);
    assert_int_equal(cake_counter_add(deleter, KEY, 5, CAKE_ALL, NULL), 0);
    assert_int_equal(cake_types_expire(deleter, CAKE_COUNTER, KEY, TTL_MS, CAKE_ALL), 0);
    cluster_cut_off(&cluster, 2, true);
    assert_int_equal(cake_counter_del(deleter, KEY, CAKE_NONE), 0);
    assert_int_equal(cake_counter_add(writer, KEY, 1, CAKE_NONE, NULL), 0);
    cluster_cut_off(&cluster, 2, false);
    cluster_wait(&cluster, cluster_is_equal, TTL_MS / 2);
    assert_int_equal(cake_counter_get(deleter, KEY, &value), 0);
    assert_int_equal(value, 1);
    pass_ms(&cluster, TTL_MS + 1000);
    assert_int_equal(cake_counter_get(deleter, KEY, &value), CAKE_ENOTFOUND);
    cluster_close(&cluster);
}

/* All nodes then write TTLs in format 1. */
static void start_node_2_without_format_2(cluster_t *cluster)
{
    member_t *member = &cluster->members[2];
    const char *seeds[] = {"10.0.0.1:7000"};
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    cake__version_t version = cake__version_own();
    version.features &= ~(UINT64_C(1) << CAKE__FEATURE_FORMAT_2);
    cluster_add(cluster);
    config.env = cake__host_env(member->host);
    config.node_id = 2;
    config.listen_addr = "10.0.0.2:7000";
    config.data_center = member->data_center;
    config.seeds = seeds;
    config.seed_count = CAKE_COUNT_OF(seeds);
    assert_int_equal(cake__node_start_as(&config, &version, &member->node), 0);
    assert_int_equal(cake_memory_open(&member->storage), 0);
    assert_int_equal(cake_store_open(member->node, member->storage, &cluster->options, &member->store), 0);
    cluster_wait(cluster, cluster_takes_levels, 20000);
}

/* Node 2 misses the collection tombstone of an expiry, and then receives a new TTL. In format 1, only the old TTL hides
 * the expired member until the tombstone arrives. */
static void a_new_ttl_in_format_1_does_not_revive_expired_members(void **state)
{
    cluster_t cluster = {0};
    refusing_t refusing;
    cluster_open(&cluster, 1, 1, NULL);
    start_node_2_without_format_2(&cluster);
    cake_types_t *writer = open_types(&cluster, 1), *reader = open_types(&cluster, 2);
    assert_int_equal(cake_set_add(writer, KEY, OLD, CAKE_ALL), 0);
    assert_int_equal(cake_types_expire(writer, CAKE_SET, KEY, TTL_MS, CAKE_ALL), 0);
    refuse_documents(cluster.members[2].storage, &refusing, CAKE_EIO);
    pass_ms(&cluster, 2 * TTL_MS);
    assert_int_equal(cake_set_add(writer, KEY, NEW, CAKE_NONE), 0);
    pass_ms(&cluster, 1000);
    refusing.err = 0;
    assert_int_equal(cake_types_expire(writer, CAKE_SET, KEY, 10 * TTL_MS, CAKE_NONE), 0);
    for (int i = 0; i < 30000 && !cluster_is_equal(&cluster); i++) {
        assert_int_equal(cake_set_has(reader, KEY, OLD), CAKE_ENOTFOUND);
        pass_ms(&cluster, 1);
    }
    assert_int_equal(cake_set_has(reader, KEY, OLD), CAKE_ENOTFOUND);
    assert_int_equal(cake_set_has(reader, KEY, NEW), 0);
    cluster_close(&cluster);
}

/* The clock of node 2 is five seconds behind. The function returns when the set has expired on the other nodes, but not
 * on node 2, and a write of node 1 has pushed the timestamps of node 2 far beyond the expiry time. */
static cake_types_t *expire_on_all_but_node_2(cluster_t *cluster)
{
    cake_types_t *types = open_types(cluster, 1);
    cake__host_jump_clock(cluster->members[2].host, -5000);
    pass_ms(cluster, 15000); /* The nodes learn of the offset. */
    assert_int_equal(cake_set_add(types, KEY, OLD, CAKE_ALL), 0);
    assert_int_equal(cake_types_expire(types, CAKE_SET, KEY, TTL_MS, CAKE_ALL), 0);
    pass_ms(cluster, TTL_MS + 2000);
    assert_int_equal(cake_set_has(types, KEY, OLD), CAKE_ENOTFOUND);
    assert_int_equal(cake_set_add(types, OLD, OLD, CAKE_ALL), 0);
    return open_types(cluster, 2);
}

/* The other nodes decline the writes of node 2 below, and fetch them in a session. This much simulated time suffices
 * for a few round trips, but not for the usual delay of a session. */
#define PROMPT_NS (CAKE__WANT_DELAY_MS / 2 * CAKE_NS_PER_MS)

static void a_slow_clock_creates_an_emptied_key_again_promptly(void **state)
{
    cluster_t cluster = {0};
    cluster_open(&cluster, 3, 1, NULL);
    cake_types_t *slow = expire_on_all_but_node_2(&cluster);
    assert_int_equal(cake_set_del(slow, KEY, OLD, CAKE_ALL), 0);
    const uint64_t began_ns = cake__world_now_ns(cluster.world);
    assert_int_equal(cake_set_add(slow, KEY, NEW, CAKE_ALL), 0);
    assert_in_range(cake__world_now_ns(cluster.world) - began_ns, 0, PROMPT_NS);
    assert_int_equal(cake_set_has(open_types(&cluster, 3), KEY, NEW), 0);
    cluster_close(&cluster);
}

static void change_ttl_with_slow_clock(cluster_t *cluster, uint64_t ttl_ms)
{
    cake_types_t *slow = expire_on_all_but_node_2(cluster);
    const uint64_t began_ns = cake__world_now_ns(cluster->world);
    assert_int_equal(cake_types_expire(slow, CAKE_SET, KEY, ttl_ms, CAKE_ALL), 0);
    assert_in_range(cake__world_now_ns(cluster->world) - began_ns, 0, PROMPT_NS);
    assert_int_equal(cake_set_has(open_types(cluster, 1), KEY, OLD), 0);
    cluster_close(cluster);
}

static void a_slow_clock_removes_a_ttl_promptly(void **state)
{
    cluster_t cluster = {0};
    cluster_open(&cluster, 3, 1, NULL);
    change_ttl_with_slow_clock(&cluster, 0);
}

static void a_slow_clock_extends_a_ttl_in_format_1_promptly(void **state)
{
    cluster_t cluster = {0};
    cluster_open(&cluster, 1, 1, NULL);
    start_node_2_without_format_2(&cluster);
    change_ttl_with_slow_clock(&cluster, 10 * TTL_MS);
}

/* Nodes 1 and 3 have purged the expired document, so the TTL change is below their purge horizon. If the writer's disk
 * is slow, their refusals arrive before the commit. */
static void extend_purged_document(uint64_t disk_ms)
{
    cluster_t cluster = {0};
    const cake_write_options_t all = {.size = sizeof all, .level = CAKE_ALL};
    cake__held_t *keyspace;
    refusing_t on_lane;
    cluster_open(&cluster, 3, 1, NULL);
    cluster_crash(&cluster, 2); /* Only a storage with its own thread sends writes before their commit. */
    refuse_documents(cluster.members[2].storage, &on_lane, 0);
    on_lane.ops.flags &= ~(uint32_t)CAKE_STORAGE_INLINE;
    cluster_start(&cluster, 2);
    cake_store_t *fast = cluster.members[1].store, *slow = cluster.members[2].store;
    cake__host_jump_clock(cluster.members[2].host, -30000);
    pass_ms(&cluster, 15000);
    assert_int_equal(put_text(&cluster, 1, "key", "value", CAKE_ALL), 0);
    assert_int_equal(cake_store_expire(fast, "ks", KEY, 1000, &all, NULL), 0);
    pass_ms(&cluster, 20000);
    assert_int_equal(cake__keyspace_find(fast, cake__slice_str("ks"), false, &keyspace), 0);
    assert_int_equal(cake_orswot_live(keyspace->set) + cake_orswot_tombstones(keyspace->set), 0);
    assert_int_equal(put_text(&cluster, 2, "other", "value", CAKE_ALL), 0); /* This stores the clock's bound. */
    cake__host_slow_disk(cluster.members[2].host, disk_ms * CAKE_NS_PER_MS);
    const uint64_t began_ns = cake__world_now_ns(cluster.world);
    assert_int_equal(cake_store_expire(slow, "ks", KEY, 0, &all, NULL), 0);
    assert_in_range(cake__world_now_ns(cluster.world) - began_ns, 0, PROMPT_NS);
    assert_text(&cluster, 1, "key", "value");
    cluster_close(&cluster);
}

static void a_slow_clock_extends_a_purged_document_promptly(void **state)
{
    extend_purged_document(0);
    extend_purged_document(30);
}

/* ---- Compaction -------------------------------------------------------------------------------------------------- */

/* Nodes 1 and 2 delete a counter while nodes 3 and 4 increment it. Both resets have seen node 3, but only the reset of
 * `informed_id` has seen node 4. Returns the number of records that remain after the compaction. */
static uint64_t count_records_after_two_deletes(int informed_id)
{
    cluster_t cluster = {0};
    cake_types_t *types[5];
    cake__held_t *keyspace;
    int64_t value;
    cluster_open(&cluster, 4, 1, NULL);
    for (int id = 1; id <= 4; id++) {
        types[id] = open_types(&cluster, id);
        assert_int_equal(cake_counter_add(types[id], OLD, 1, CAKE_ALL, NULL), 0); /* This chooses the runs. */
    }
    assert_int_equal(cake__keyspace_find(cluster.members[1].store, cake__slice_str("ks"), false, &keyspace), 0);
    const uint64_t unrelated = cake_orswot_live(keyspace->set);
    assert_int_equal(cake_counter_add(types[3], KEY, 30, CAKE_NONE, NULL), 0); /* Another level may use another run. */
    pass_ms(&cluster, 1000);
    cluster_cut_off(&cluster, 3 - informed_id, true);
    assert_int_equal(cake_counter_add(types[4], KEY, 40, CAKE_NONE, NULL), 0);
    pass_ms(&cluster, 1000);
    for (int id = 1; id <= 4; id++)
        cluster_cut_off(&cluster, id, true);
    for (int id = 1; id <= 2; id++) {
        assert_int_equal(cake_counter_del(types[id], KEY, CAKE_NONE), 0);
        assert_int_equal(cake_counter_add(types[id + 2], KEY, 1, CAKE_NONE, NULL), 0);
    }
    cake__world_heal(cluster.world);
    pass_ms(&cluster, 60000);
    assert_int_equal(cake_counter_get(types[1], KEY, &value), 0);
    assert_int_equal(value, 2);
    const uint64_t records = cake_orswot_live(keyspace->set) - unrelated;
    cluster_close(&cluster);
    return records;
}

/* If either reset could replace the other, two nodes could concurrently delete both, and the deleted increments would
 * count again. The uninformed reset is therefore deleted in only one of the two orders of the runs. */
static void a_reset_replaces_only_the_resets_of_higher_runs(void **state)
{
    const uint64_t first = count_records_after_two_deletes(1), second = count_records_after_two_deletes(2);
    assert_int_equal(cake__min_u64(first, second), 3);
    assert_int_equal(cake__max_u64(first, second), 4);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_map_keeps_its_ttl_when_a_field_is_deleted),
        cmocka_unit_test(an_increment_that_races_with_a_delete_keeps_the_ttl),
        cmocka_unit_test(a_new_ttl_in_format_1_does_not_revive_expired_members),
        cmocka_unit_test(a_slow_clock_creates_an_emptied_key_again_promptly),
        cmocka_unit_test(a_slow_clock_removes_a_ttl_promptly),
        cmocka_unit_test(a_slow_clock_extends_a_ttl_in_format_1_promptly),
        cmocka_unit_test(a_slow_clock_extends_a_purged_document_promptly),
        cmocka_unit_test(a_reset_replaces_only_the_resets_of_higher_runs),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
