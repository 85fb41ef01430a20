/* The simulator has found these bugs of the store. A seed stops showing its bug when the code changes, so each bug is
 * written as a scripted history. */
#include "base/random.h"
#include "store/catching_up/pulse.h"
#include "store/cluster_test.h"

#include <stdlib.h>

static cake_hlc_t last_timestamp(const cluster_t *cluster)
{
    return cake_clock_last(cake_node_clock(cluster->members[1].node));
}

static void restart_node_1(cluster_t *cluster)
{
    cluster_crash(cluster, 1);
    cluster_start(cluster, 1);
    cluster_wait(cluster, cluster_has_joined, 20000);
}

/* ---- timestamps -------------------------------------------------------------------------------------------------- */

static void restarts_do_not_push_the_clock_further_ahead(void **state)
{
    cluster_t cluster = {0};
    cluster_open(&cluster, 1, 1, NULL);
    for (int i = 0; i < 5; i++) {
        assert_int_equal(put_text(&cluster, 1, "k", "v", CAKE_NONE), 0);
        cake__world_run_for(cluster.world, SECOND_NS);
        restart_node_1(&cluster);
    }
    assert_true(cake_hlc_unix_ms(last_timestamp(&cluster)) <=
                cake__world_wall_ms(cluster.world) + CAKE_CLOCK_RESERVE_MS);
    cluster_close(&cluster);
}

/* The application may have taken any timestamp below the bound on disk, so a renewal must not lower that bound. */
static void a_clock_that_is_put_back_does_not_lower_the_bound_of_timestamps(void **state)
{
    cluster_t cluster = {0};
    cluster_open(&cluster, 1, 1, NULL);
    assert_int_equal(put_text(&cluster, 1, "k", "v", CAKE_NONE), 0);
    const cake_hlc_t bound = cluster.members[1].store->lanes->clock_bound;
    const uint64_t due_ms = cake_hlc_unix_ms(bound) - CAKE_CLOCK_RESERVE_MS / 2 + 2;
    cake_clock_advance(cake_node_clock(cluster.members[1].node), cake_hlc_from_parts(due_ms, 0));
    cake__host_jump_clock(cluster.members[1].host, -2000);
    assert_int_equal(put_text(&cluster, 1, "k", "w", CAKE_NONE), 0);
    restart_node_1(&cluster);
    assert_true(last_timestamp(&cluster) >= bound);
    cluster_close(&cluster);
}

/* ---- replication ------------------------------------------------------------------------------------------------- */

static int compare_with_node_2(void *store)
{
    cake__pulse_peer(cake__peer_find(store, 2));
    return 0;
}

/* Node 2 reports that both replicas are equal. That response arrives after a write that the disk of node 2 rejects. */
static void equal_digests_do_not_acknowledge_a_later_write(void **state)
{
    cluster_t cluster = {0};
    refusing_t refusing;
    cluster_open(&cluster, 2, 1, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 20000);
    assert_int_equal(put_text(&cluster, 1, "k", "old", CAKE_ALL), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    refuse_documents(cluster.members[2].storage, &refusing, CAKE_ENOSPC);
    cake__world_slow_link(cluster.world, 2, 1, 200 * CAKE_NS_PER_MS);
    cake_store_t *store = cluster.members[1].store;
    assert_int_equal(cake__run_on_loop(store->env, compare_with_node_2, store), 0);
    cake__world_run_for(cluster.world, 50 * CAKE_NS_PER_MS);
    assert_int_equal(put_text(&cluster, 1, "k", "new", CAKE_ALL), CAKE_ECONSISTENCY);
    refusing.err = 0;
    cluster_close(&cluster);
}

/* The responses are so slow that the last writes become due while no further batch may be sent. */
static void a_queue_continues_when_its_batches_are_acknowledged(void **state)
{
    cluster_t cluster = {0};
    cake__random_t random;
    uint64_t value[4096];
    cluster_open(&cluster, 2, 1, NULL);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    cake__world_slow_link(cluster.world, 2, 1, 2 * SECOND_NS);
    const cake__peer_t *peer = cake__peer_find(cluster.members[1].store, 2);
    cake__random_init(&random, 1);
    for (int i = 0; i < 100 && (peer->queue_count == 0 || peer->flush_timer.is_armed); i++) {
        for (size_t k = 0; k < CAKE_COUNT_OF(value); k++)
            value[k] = cake__random_u64(&random); /* The value must not be compressible. */
        assert_int_equal(
            cake_store_put(cluster.members[1].store, "ks", cake_key_str("k"), value, sizeof value, CAKE_NONE), 0);
        cake__world_run_for(cluster.world, 120 * CAKE_NS_PER_MS);
    }
    assert_int_not_equal(peer->queue_count, 0);
    cake__world_run_for(cluster.world, 3 * SECOND_NS);
    assert_int_equal(peer->queue_count, 0);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(restarts_do_not_push_the_clock_further_ahead),
        cmocka_unit_test(a_clock_that_is_put_back_does_not_lower_the_bound_of_timestamps),
        cmocka_unit_test(equal_digests_do_not_acknowledge_a_later_write),
        cmocka_unit_test(a_queue_continues_when_its_batches_are_acknowledged),
    };
    if (getenv("CAKE_TEST_ONLY") != NULL)
        cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
