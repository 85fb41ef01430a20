/* What a repair writes anew is no younger for that: changes of its deadline count, and it ends with its set. */
#include "store/cluster_test.h"
#include "store/documents/keyspace.h"
#include "types/api/handle.h"

#define KEY cake_key_str("a")
#define OUR cake_key_str("our")

static size_t live(const cluster_t *cluster, int id)
{
    cake__held_t *keyspace;
    int err = cake__keyspace_find(cluster->members[id].store, cake__slice_str("ks"), false, &keyspace);
    return err == 0 ? cake_orswot_live(keyspace->set) : 0;
}

static bool has_reached_3(void *arg)
{
    return live(arg, 3) > 0;
}

/* The stamp that conditions are held against is the one that is read. */
static void all_take_a_condition(cluster_t *cluster)
{
    for (int id = 1; id <= 3; id++) {
        cake__held_t *keyspace;
        cake_record_t record;
        cake_doc_t *doc;
        cake_id_t key_id;
        assert_int_equal(cake__key_id(cake__slice_str("a"), &key_id), 0);
        assert_int_equal(cake__keyspace_find(cluster->members[id].store, cake__slice_str("ks"), false, &keyspace), 0);
        assert_true(cake_orswot_get(keyspace->set, &key_id, &record));
        assert_int_equal(cake_store_get(cluster->members[id].store, "ks", KEY, &doc), 0);
        assert_true(cake_doc_timestamp(doc) == cake__version_hlc(&record));
        cake_doc_free(doc);
    }
}

/* Node 3 has dropped a tombstone while it was cut off, so it writes anew what it gets. Just then 1 and 2 change the
 * deadline. Returns CAKE_EBUSY if node 1 happens to be repairing at that moment too. */
static int try_beside_a_repair(cluster_t *cluster, uint64_t ttl_ms, uint64_t seed)
{
    const cake_edit_t edit = {.key = KEY, .value = "value", .len = 5, .ttl_ms = 600000};
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = CAKE_QUORUM;
    cluster->options.forget_after_ms = 30000;
    cluster_open(cluster, 3, seed, NULL);
    cluster_cut_off(cluster, 3, true);
    assert_int_equal(cake_store_write(cluster->members[1].store, "ks", &edit, 1, &options, NULL), 0);
    cake__world_run_for(cluster->world, SECOND_NS);
    assert_int_equal(cake_store_del(cluster->members[3].store, "ks", cake_key_str("b"), CAKE_NONE), 0);
    cake__world_run_for(cluster->world, 100 * SECOND_NS);
    cake__world_heal(cluster->world);
    cluster_wait(cluster, has_reached_3, 60000);
    return cake_store_expire(cluster->members[1].store, "ks", KEY, ttl_ms, &options, NULL);
}

static void change_beside_a_repair(cluster_t *cluster, uint64_t ttl_ms, uint64_t first_seed)
{
    int err = try_beside_a_repair(cluster, ttl_ms, first_seed);
    for (uint64_t seed = first_seed + 1; err == CAKE_EBUSY && seed < first_seed + 50; seed++) {
        cluster_close(cluster);
        *cluster = (cluster_t){0};
        err = try_beside_a_repair(cluster, ttl_ms, seed);
    }
    assert_int_equal(err, 0);
}

static void settle(cluster_t *cluster)
{
    cake__world_run_for(cluster->world, 30 * SECOND_NS);
    assert_true(cluster_is_equal(cluster));
}

static void a_deadline_stays_taken_away(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    change_beside_a_repair(&cluster, 0, 790);
    settle(&cluster);
    all_take_a_condition(&cluster);
    cake__world_run_for(cluster.world, 600 * SECOND_NS);
    for (int id = 1; id <= 3; id++)
        assert_text(&cluster, id, "a", "value");
    cluster_close(&cluster);
}

/* It brings the copy to both before a session does. */
/* Whether the read or the repair brings the copy to node 1 first depends on the seed. */
static void also_after_a_read_at_all(void **state)
{
    (void)state;
    for (uint64_t seed = 790; seed < 830; seed++) {
        cluster_t cluster = {0};
        cake_doc_t *doc = NULL;
        change_beside_a_repair(&cluster, 0, seed);
        assert_int_equal(cake_store_get_at(cluster.members[1].store, "ks", KEY, CAKE_ALL, &doc), 0);
        cake_doc_free(doc);
        settle(&cluster);
        cake__world_run_for(cluster.world, 600 * SECOND_NS);
        assert_text(&cluster, 3, "a", "value");
        cluster_close(&cluster);
    }
}

static void what_was_ended_early_stays_gone(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    change_beside_a_repair(&cluster, 1, 790);
    settle(&cluster);
    for (int id = 1; id <= 3; id++)
        assert_text(&cluster, id, "a", NULL);
    cluster_close(&cluster);
}

static cake_types_t *types_of(cluster_t *cluster, int id)
{
    cake_types_t *types;
    assert_int_equal(cake_types_open(cluster->members[id].store, "ks", NULL, &types), 0);
    return types;
}

/* Node 3 makes a set that nobody hears of. The others forget it, and drop a tombstone 40 s later. */
static void make_a_set_apart(cluster_t *cluster, uint64_t ttl_ms, uint64_t seed)
{
    cluster->options.forget_after_ms = 30000;
    cluster_open(cluster, 3, seed, NULL);
    assert_int_equal(cake_set_add(types_of(cluster, 1), cake_key_str("other"), KEY, CAKE_ALL), 0);
    cluster_cut_off(cluster, 3, true);
    assert_int_equal(cake_set_add(types_of(cluster, 3), OUR, KEY, CAKE_NONE), 0);
    assert_int_equal(cake_types_expire(types_of(cluster, 3), CAKE_SET, OUR, ttl_ms, CAKE_NONE), 0);
    cake__world_run_for(cluster->world, 40 * SECOND_NS);
    assert_int_equal(cake_store_del(cluster->members[1].store, "ks", cake_key_str("c"), CAKE_QUORUM), 0);
}

static void come_back(cluster_t *cluster)
{
    cake__world_run_for(cluster->world, 100 * SECOND_NS);
    cake__world_heal(cluster->world);
    cake__world_run_for(cluster->world, 60 * SECOND_NS);
}

static void all_have(cluster_t *cluster, cake_key_t member, int expected)
{
    for (int id = 1; id <= 3; id++)
        assert_int_equal(cake_set_has(types_of(cluster, id), OUR, member), expected);
    assert_true(cluster_is_equal(cluster));
}

static void a_member_ends_with_its_set(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    make_a_set_apart(&cluster, 20000, 930);
    assert_int_equal(cake_set_add(types_of(&cluster, 3), OUR, cake_key_str("later"), CAKE_NONE), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str("d"), CAKE_QUORUM), 0);
    come_back(&cluster);
    all_have(&cluster, KEY, CAKE_ENOTFOUND);
    all_have(&cluster, cake_key_str("later"), 0);
    assert_int_equal(live(&cluster, 1), 2); /* that, and the member of the other set */
    cluster_close(&cluster);
}

/* The wipe takes some seconds. */
static void it_is_hidden_until_then(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    make_a_set_apart(&cluster, 20000, 932);
    cake__world_run_for(cluster.world, 100 * SECOND_NS);
    cake__world_heal(cluster.world);
    for (int i = 0; i < 200; i++) {
        cake__world_run_for(cluster.world, SECOND_NS / 10);
        assert_int_equal(cake_set_has(types_of(&cluster, 1), OUR, KEY), CAKE_ENOTFOUND);
    }
    cluster_close(&cluster);
}

/* Node 1 is alone, so it writes no wipe. It has the order in memory when it makes a copy that is later than the end. */
static void also_in_the_order_of_a_sorted_set(void **state)
{
    (void)state;
    cluster_t cluster = {.options.forget_after_ms = 30000};
    uint64_t size;
    cluster_open(&cluster, 3, 932, NULL);
    cake_types_t *types = types_of(&cluster, 1);
    cluster_cut_off(&cluster, 3, true);
    assert_int_equal(cake_sorted_put(types_of(&cluster, 3), OUR, KEY, 1, CAKE_NONE), 0);
    assert_int_equal(cake_sorted_put(types, OUR, cake_key_str("b"), 2, CAKE_QUORUM), 0);
    assert_int_equal(cake_types_expire(types, CAKE_SORTED, OUR, 10000, CAKE_QUORUM), 0);
    cluster_crash(&cluster, 2);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str("c"), CAKE_NONE), 0);
    cake__world_run_for(cluster.world, 100 * SECOND_NS);
    cake__world_heal(cluster.world);
    for (int i = 0; i < 200; i++) {
        assert_int_equal(cake_sorted_size(types, OUR, &size), 0);
        assert_int_equal(size, 0);
        cake__world_run_for(cluster.world, SECOND_NS / 10);
    }
    cluster_close(&cluster);
}

static void also_if_that_ends_after_the_repair(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    make_a_set_apart(&cluster, 250000, 931);
    come_back(&cluster);
    all_have(&cluster, KEY, 0);
    cake__world_run_for(cluster.world, 100 * SECOND_NS);
    all_have(&cluster, KEY, CAKE_ENOTFOUND);
    cluster_close(&cluster);
}

/* Node 3 has the wipe when it gets the member, and the tombstones that were dropped are later than both. */
static void clear_and_come_back(uint64_t seed)
{
    cluster_t cluster = {.options.forget_after_ms = 30000};
    cluster_open(&cluster, 3, seed, NULL);
    cluster_cut_off(&cluster, 3, true);
    assert_int_equal(cake_set_add(types_of(&cluster, 1), OUR, KEY, CAKE_QUORUM), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(cake_store_del(cluster.members[3].store, "ks", cake_key_str("b"), CAKE_NONE), 0);
    cake__world_run_for(cluster.world, 100 * SECOND_NS);
    assert_int_equal(cake_set_clear(types_of(&cluster, 3), OUR, CAKE_NONE), 0);
    cluster_crash(&cluster, 3);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str("c"), CAKE_QUORUM), 0);
    cake__world_run_for(cluster.world, 100 * SECOND_NS);
    cake__world_heal(cluster.world);
    cluster_start(&cluster, 3);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    all_have(&cluster, KEY, CAKE_ENOTFOUND);
    assert_int_equal(live(&cluster, 1), 0);
    cluster_close(&cluster);
}

/* Who asks whom first depends on the seed. */
static void what_was_cleared_stays_so(void **state)
{
    (void)state;
    for (uint64_t seed = 933; seed < 941; seed++)
        clear_and_come_back(seed);
}

/* Nodes 1 and 2 have the copy before they meet node 3, which has the wipe and drops it with its repair. */
static void meet_the_copy_later(uint64_t seed)
{
    cluster_t cluster = {.options.forget_after_ms = 30000};
    cluster_open(&cluster, 3, seed, NULL);
    cluster_cut_off(&cluster, 1, true);
    cluster_cut_off(&cluster, 3, true);
    assert_int_equal(cake_set_add(types_of(&cluster, 1), OUR, KEY, CAKE_NONE), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(cake_set_clear(types_of(&cluster, 3), OUR, CAKE_NONE), 0);
    cluster_crash(&cluster, 3);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(cake_store_del(cluster.members[2].store, "ks", cake_key_str("c"), CAKE_NONE), 0);
    come_back(&cluster);
    assert_int_equal(live(&cluster, 2), 1);
    cluster_start(&cluster, 3);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    all_have(&cluster, KEY, CAKE_ENOTFOUND);
    assert_int_equal(live(&cluster, 1), 0);
    cluster_close(&cluster);
}

/* Only with few seeds does node 3 end its repair before another node has asked it. */
static void also_if_the_copy_comes_to_the_wipe(void **state)
{
    (void)state;
    for (uint64_t seed = 960; seed < 990; seed++)
        meet_the_copy_later(seed);
}

/* The key of a negative number begins with FF, too. Version 0.1.0 could not read a head. */
static void a_document_of_no_collection_gets_no_head(void **state)
{
    (void)state;
    const cake_key_t key = cake_key_u64((uint64_t)-65536);
    cluster_t cluster = {.options.forget_after_ms = 30000};
    cluster_open(&cluster, 3, 960, NULL);
    cluster_cut_off(&cluster, 3, true);
    assert_int_equal(cake_store_put(cluster.members[3].store, "ks", key, "v", 1, CAKE_NONE), 0);
    cake__world_run_for(cluster.world, 40 * SECOND_NS);
    assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str("c"), CAKE_QUORUM), 0);
    come_back(&cluster);
    for (int id = 1; id <= 3; id++) {
        cake__held_t *keyspace;
        assert_int_equal(live(&cluster, id), 1);
        assert_int_equal(cake__keyspace_find(cluster.members[id].store, cake__slice_str("ks"), false, &keyspace), 0);
        assert_false(keyspace->has_deadlines);
    }
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_deadline_stays_taken_away),
        cmocka_unit_test(also_after_a_read_at_all),
        cmocka_unit_test(what_was_ended_early_stays_gone),
        cmocka_unit_test(a_member_ends_with_its_set),
        cmocka_unit_test(it_is_hidden_until_then),
        cmocka_unit_test(also_in_the_order_of_a_sorted_set),
        cmocka_unit_test(also_if_that_ends_after_the_repair),
        cmocka_unit_test(what_was_cleared_stays_so),
        cmocka_unit_test(also_if_the_copy_comes_to_the_wipe),
        cmocka_unit_test(a_document_of_no_collection_gets_no_head),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
