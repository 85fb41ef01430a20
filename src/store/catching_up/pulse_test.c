/* Promises of pulses and lists: what this node cannot take of one keyspace holds up no other, and nobody. */
#include "store/cluster_test.h"
#include "store/documents/keyspace.h"
#include "store/store.h"

static bool has_two_all(void *arg)
{
    cluster_t *cluster = arg;
    cake_doc_t *doc = NULL;
    bool has = cake_store_get(cluster->members[2].store, "ks", cake_key_str("b"), &doc) == 0;
    cake_doc_free(doc);
    return has;
}

/* Node 2 has as many keyspaces as it takes. Node 1 has another one, and writes to it and to one that both have while
 * they are apart. */
static void a_keyspace_that_has_no_room_holds_up_no_other(void **state)
{
    (void)state;
    for (int seed = 1; seed <= 2; seed++) {
        cluster_t cluster = {0};
        cluster_open(&cluster, 2, (uint64_t)seed, NULL);
        cluster_wait(&cluster, cluster_takes_levels, 30000);
        assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_ALL), 0);
        cake__world_run_for(cluster.world, 5 * SECOND_NS);
        cake_store_t *two = cluster.members[2].store;
        size_t count = two->documents->keyspaces.count;
        two->documents->keyspaces.count = CAKE__KEYSPACES_MAX;
        cake__world_cut_both(cluster.world, 1, 2, true);
        for (char name[2] = "A"; name[0] <= 'Z'; name[0]++)
            assert_int_equal(cake_store_put(cluster.members[1].store, name, cake_key_str("a"), "1", 1, CAKE_NONE), 0);
        assert_int_equal(put_text(&cluster, 1, "b", "1", CAKE_NONE), 0);
        cake__world_run_for(cluster.world, 30 * SECOND_NS);
        cake__world_heal(cluster.world);
        cluster_wait(&cluster, has_two_all, 30000);
        two->documents->keyspaces.count = count;
        cluster_wait(&cluster, cluster_is_equal, 30000);
        cluster_close(&cluster);
    }
}

/* The same for writes that travel in one batch. Their time-out is too short for pulses to help. */
static void a_keyspace_that_has_no_room_fails_no_other_write(void **state)
{
    (void)state;
    cluster_t cluster = {.options.timeout_ms = 100};
    cluster_open(&cluster, 2, 3, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_ALL), 0);
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    cake_store_t *two = cluster.members[2].store;
    size_t count = two->documents->keyspaces.count;
    two->documents->keyspaces.count = CAKE__KEYSPACES_MAX;
    for (int i = 0; i < 20; i++) {
        assert_int_equal(cake_store_put(cluster.members[1].store, "new", cake_key_str("a"), "1", 1, CAKE_NONE), 0);
        assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_QUORUM), 0);
    }
    two->documents->keyspaces.count = count;
    cluster_wait(&cluster, cluster_is_equal, 30000);
    cluster_close(&cluster);
}

/* Node 3 joins, so that 2 and 3 look at all that 1 has. One of them has no room for it. */
static void who_cannot_take_all_does_not_ask_all_the_time(void **state)
{
    (void)state;
    for (int id = 2; id <= 3; id++) {
        cluster_t cluster = {0};
        cluster_open(&cluster, 2, 4, NULL);
        cluster_wait(&cluster, cluster_takes_levels, 30000);
        cluster_add(&cluster);
        cluster_start(&cluster, 3);
        cake__held_t *keyspace;
        assert_int_equal(cake__keyspace_find(cluster.members[id].store, cake__slice_str("own"), true, &keyspace), 0);
        size_t *keyspaces = &cluster.members[id].store->documents->keyspaces.count, count = *keyspaces;
        *keyspaces = CAKE__KEYSPACES_MAX;
        assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_NONE), 0);
        uint64_t events = cake__world_event_count(cluster.world);
        cake__world_run_for(cluster.world, 9 * SECOND_NS);
        assert_in_range(cake__world_event_count(cluster.world) - events, 0, 10000);
        *keyspaces = count;
        cluster_wait(&cluster, cluster_is_equal, 30000);
        cluster_wait(&cluster, cluster_takes_levels, 30000);
        cluster_close(&cluster);
    }
}

/* Gossip uses datagrams, so the nodes meet although their first pulses fail in both directions. */
static void stores_meet_soon_after_their_first_pulses_have_failed(void **state)
{
    (void)state;
    cluster_t cluster;
    cluster_make_new(&cluster, 2, 5);
    cake__world_set_faults(cluster.world, &(cake__faults_t){.connect_refuse_rate = 1});
    cluster_start(&cluster, 1);
    cluster_start(&cluster, 2);
    cake__world_run_for(cluster.world, SECOND_NS / 2);
    for (uint16_t id = 1; id <= 2; id++) {
        const cake__peer_t *peer = cake__peer_find(cluster.members[id].store, 3 - id);
        assert_true(peer != NULL && peer->pulse_failures > 0 && !peer->has_store);
    }
    cake__world_set_faults(cluster.world, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 3000);
    cluster_close(&cluster);
}

static void *only_free(void *inner, void *block, size_t size)
{
    const cake_alloc_t *alloc = inner;
    return size == 0 ? alloc->resize(alloc->ctx, block, 0) : NULL;
}

static void stores_meet_although_they_had_no_memory_when_their_nodes_met(void **state)
{
    (void)state;
    cluster_t cluster;
    cake_alloc_t exhausted[3];
    cluster_make_new(&cluster, 2, 6);
    cake__world_cut_both(cluster.world, 1, 2, true);
    for (int id = 1; id <= 2; id++) {
        cluster_start(&cluster, id);
        exhausted[id] = (cake_alloc_t){only_free, (void *)(uintptr_t)cluster.members[id].store->alloc};
        cluster.members[id].store->alloc = &exhausted[id];
    }
    cake__world_heal(cluster.world);
    cake__world_run_for(cluster.world, SECOND_NS);
    for (uint16_t id = 1; id <= 2; id++) {
        assert_non_null(cake__node_told(cluster.members[id].node, 3 - id));
        assert_null(cake__peer_find(cluster.members[id].store, 3 - id));
        cluster.members[id].store->alloc = exhausted[id].ctx;
    }
    cluster_wait(&cluster, cluster_has_joined, 3000);
    cluster_wait(&cluster, cluster_takes_levels, 3000);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_keyspace_that_has_no_room_holds_up_no_other),
        cmocka_unit_test(a_keyspace_that_has_no_room_fails_no_other_write),
        cmocka_unit_test(who_cannot_take_all_does_not_ask_all_the_time),
        cmocka_unit_test(stores_meet_soon_after_their_first_pulses_have_failed),
        cmocka_unit_test(stores_meet_although_they_had_no_memory_when_their_nodes_met),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
