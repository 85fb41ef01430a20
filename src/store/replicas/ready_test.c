/* Promises of readiness: a node that says it is ready takes the next write at quorum, and one that does not says what
 * is missing. */
#include "store/cluster_test.h"
#include "store/store.h"

static const char *ask(cluster_t *cluster, int id, int err)
{
    static cake_readiness_t readiness;
    readiness = (cake_readiness_t)CAKE_READINESS_INIT;
    assert_int_equal(cake_store_readiness(cluster->members[id].store, &readiness), 0);
    assert_int_equal(readiness.err, err);
    assert_int_equal(readiness.why[0] == 0, err == 0);
    return readiness.why;
}

static void assert_says(cluster_t *cluster, int id, int err, const char *part)
{
    const char *why = ask(cluster, id, err);
    if (strstr(why, part) == NULL)
        fail_msg("\"%s\" does not say \"%s\"", why, part);
}

/* And it waits for nothing longer than a write does. */
static void assert_ready(cluster_t *cluster, int id)
{
    assert_int_equal(cake_store_wait_for(cluster->members[id].store, NULL, 0, 30000), 0);
    (void)ask(cluster, id, 0);
    assert_int_equal(put_text(cluster, id, "ready", "1", CAKE_QUORUM), 0);
}

static void assert_not_ready(cluster_t *cluster, int id)
{
    assert_int_equal(cake_store_wait_for(cluster->members[id].store, NULL, 0, 15000), CAKE_ETIMEDOUT);
    assert_int_not_equal(put_text(cluster, id, "ready", "1", CAKE_QUORUM), 0);
}

static void a_new_cluster_that_lacks_a_seed_names_it(void **state)
{
    (void)state;
    cluster_t cluster;
    cluster_make_new(&cluster, 3, 1);
    cluster_start(&cluster, 1);
    cluster_start(&cluster, 3);
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    assert_says(&cluster, 1, CAKE_ENOTJOINED, "seed 10.0.0.2:7000");
    assert_not_ready(&cluster, 1);
    assert_says(&cluster, 1, CAKE_ENOTENOUGHNODES, "seed 10.0.0.2:7000");
    assert_not_ready(&cluster, 3);
    cluster_start(&cluster, 2);
    for (int id = 1; id <= 3; id++)
        assert_ready(&cluster, id);
    cluster_close(&cluster);
}

static void without_a_majority_the_missing_replicas_are_named(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cake_readiness_t readiness = CAKE_READINESS_INIT;
    cluster_open(&cluster, 5, 2, NULL);
    for (int id = 1; id <= 5; id++)
        assert_ready(&cluster, id);
    cluster_crash(&cluster, 4);
    cluster_crash(&cluster, 5);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_ready(&cluster, 1);
    cluster_crash(&cluster, 3);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_says(&cluster, 1, CAKE_ENOTENOUGHNODES, "start nodes 3, 4, 5");
    assert_not_ready(&cluster, 2);
    cake__world_run_for(cluster.world, 1800 * SECOND_NS); /* membership has forgotten them; the cause is still there */
    assert_int_equal(cake_store_readiness(cluster.members[2].store, &readiness), 0);
    assert_int_equal(readiness.replicas, 5);
    assert_int_equal(readiness.replicas_away, 3);
    cluster_start(&cluster, 3);
    for (int id = 1; id <= 3; id++)
        assert_ready(&cluster, id);
    cluster_close(&cluster);
}

/* Its disk has no room for the documents of the others. */
static void one_that_never_becomes_ready_holds_up_nobody(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    refusing_t refusing;
    cluster_open(&cluster, 3, 3, NULL);
    assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_ALL), 0);
    cluster_add(&cluster);
    assert_int_equal(cake_memory_open(&cluster.members[4].storage), 0);
    refuse_documents(cluster.members[4].storage, &refusing, CAKE_ENOSPC);
    cluster_start(&cluster, 4);
    assert_not_ready(&cluster, 4);
    assert_says(&cluster, 4, CAKE_ENOSPC, "full");
    for (int id = 1; id <= 3; id++)
        assert_ready(&cluster, id);
    cluster_crash(&cluster, 2);
    cluster_start(&cluster, 2);
    assert_ready(&cluster, 2);
    refusing.err = 0;
    assert_ready(&cluster, 4);
    cluster_close(&cluster);
}

/* A disk that is full, or read-only: deletes may go on, puts are refused. */
static int refuse_puts(cake_storage_t *storage, const cake_batch_t *batch)
{
    const refusing_t *refusing = (const refusing_t *)(uintptr_t)storage->ops;
    bool has_put = false;
    for (size_t i = 0; i < batch->write_count; i++)
        has_put |= batch->writes[i].kind == CAKE_WRITE_PUT;
    return has_put && refusing->err != 0 ? refusing->err : refusing->inner->write(storage, batch);
}

/* Node 3 starts again on such a storage. */
static void open_on_refusing(cluster_t *cluster, refusing_t *refusing, uint64_t seed, int err)
{
    cluster_open(cluster, 3, seed, NULL);
    assert_int_equal(put_text(cluster, 1, "a", "1", CAKE_ALL), 0);
    cluster_crash(cluster, 3);
    refuse_documents(cluster->members[3].storage, refusing, err);
    refusing->ops.write = refuse_puts;
    refusing->ops.flags &= ~(uint32_t)CAKE_STORAGE_INLINE;
    cluster_start(cluster, 3);
}

static void a_storage_that_refuses_documents_is_told(void **state)
{
    (void)state;
    static const struct {
        int err;
        const char *says;
    } cases[] = {{CAKE_ENOSPC, "is full"}, {CAKE_EIO, "rejects writes"}};
    for (size_t i = 0; i < CAKE_COUNT_OF(cases); i++) {
        cluster_t cluster = {0};
        refusing_t refusing;
        open_on_refusing(&cluster, &refusing, 10 + i, 0);
        assert_ready(&cluster, 3);
        refusing.err = cases[i].err;
        assert_int_equal(put_text(&cluster, 1, "a", "2", CAKE_QUORUM), 0); /* node 3 gets it, too */
        for (int minute = 0; minute < 20; minute++) {
            cake__world_run_for(cluster.world, 60 * SECOND_NS);
            assert_says(&cluster, 3, cases[i].err, cases[i].says);
            assert_int_equal(cake_store_del(cluster.members[3].store, "ks", cake_key_str("a"), CAKE_QUORUM), 0);
            assert_says(&cluster, 3, cases[i].err, cases[i].says);
        }
        assert_not_ready(&cluster, 3);
        assert_ready(&cluster, 1);
        refusing.err = 0;
        assert_ready(&cluster, 3);
        assert_text(&cluster, 3, "datacake 0", NULL);
        cluster_close(&cluster);
    }
}

static void one_that_starts_on_a_full_disk_is_never_ready(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    refusing_t refusing;
    open_on_refusing(&cluster, &refusing, 12, CAKE_ENOSPC);
    assert_int_equal(cake_store_wait_for(cluster.members[3].store, NULL, 0, 15000), CAKE_ETIMEDOUT);
    assert_says(&cluster, 3, CAKE_ENOSPC, "is full");
    refusing.err = 0;
    assert_ready(&cluster, 3);
    cluster_close(&cluster);
}

/* The files of this full disk still have spare pages for small rows. */
static int refuse_large_puts(cake_storage_t *storage, const cake_batch_t *batch)
{
    const refusing_t *refusing = (const refusing_t *)(uintptr_t)storage->ops;
    for (size_t i = 0; i < batch->write_count; i++) {
        if (batch->writes[i].value.len > 50000 && refusing->err != 0)
            return refusing->err;
    }
    return refusing->inner->write(storage, batch);
}

static void a_disk_that_accepts_only_small_documents_is_full(void **state)
{
    (void)state;
    static const char large[100000];
    cluster_t cluster = {0};
    refusing_t refusing;
    open_on_refusing(&cluster, &refusing, 15, 0);
    assert_ready(&cluster, 3);
    refusing.ops.write = refuse_large_puts;
    refusing.err = CAKE_ENOSPC;
    cake_store_t *store = cluster.members[1].store;
    assert_int_equal(cake_store_put(store, "ks", cake_key_str("b"), large, sizeof large, CAKE_QUORUM), 0);
    for (int second = 0; second < 30; second++) {
        cake__world_run_for(cluster.world, SECOND_NS);
        assert_int_equal(put_text(&cluster, 1, "a", "2", CAKE_QUORUM), 0);
        assert_says(&cluster, 3, CAKE_ENOSPC, "is full");
    }
    refusing.err = 0;
    assert_ready(&cluster, 3);
    cluster_close(&cluster);
}

/* The disk has room for others. */
static void a_document_that_is_too_large_stops_nothing(void **state)
{
    (void)state;
    static const char large[100000];
    cluster_t cluster = {0};
    cake_memory_options_t options = CAKE_MEMORY_OPTIONS_INIT;
    options.max_bytes = 60000;
    cluster_make_new(&cluster, 1, 13);
    cake_storage_close(cluster.members[1].storage);
    assert_int_equal(cake_memory_open_with(&options, &cluster.members[1].storage), 0);
    cluster.members[1].has_no_seeds = true;
    cluster_start(&cluster, 1);
    cake_store_t *store = cluster.members[1].store;
    assert_ready(&cluster, 1);
    assert_int_equal(cake_store_put(store, "ks", cake_key_str("a"), large, sizeof large, CAKE_QUORUM), CAKE_ENOSPC);
    assert_ready(&cluster, 1);
    assert_int_equal(cake_store_put(store, "ks", cake_key_str("b"), large, 59000, CAKE_QUORUM), 0);
    assert_int_equal(cake_store_put(store, "ks", cake_key_str("c"), large, 10000, CAKE_QUORUM), CAKE_ENOSPC);
    for (int second = 0; second < 100; second++) {
        cake__world_run_for(cluster.world, SECOND_NS);
        assert_says(&cluster, 1, CAKE_ENOSPC, "is full");
    }
    assert_int_equal(cake_store_del(store, "ks", cake_key_str("b"), CAKE_QUORUM), 0);
    assert_ready(&cluster, 1);
    cluster_close(&cluster);
}

static void a_storage_that_hangs_is_told(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    refusing_t own;
    const cake__faults_t stalls = {.lane_stall_rate = 1, .lane_stall_max_ns = 1000 * SECOND_NS};
    open_on_refusing(&cluster, &own, 14, 0);
    assert_ready(&cluster, 3);
    cake__world_set_faults(cluster.world, &stalls);
    assert_int_equal(put_text(&cluster, 1, "a", "2", CAKE_QUORUM), 0); /* node 3 gets it, too */
    cake__world_run_for(cluster.world, SECOND_NS);
    cake__world_set_faults(cluster.world, NULL);
    cake__world_run_for(cluster.world, 11 * SECOND_NS);
    assert_says(&cluster, 3, CAKE_ETIMEDOUT, "has not responded");
    cake__world_run_for(cluster.world, 1000 * SECOND_NS);
    assert_ready(&cluster, 3);
    cluster_close(&cluster);
}

/* Before it has written anything: such writes would be refused. */
static void a_time_of_day_that_is_ahead_is_told(void **state)
{
    (void)state;
    const int64_t hours_ms = INT64_C(2) * 3600 * 1000;
    cluster_t cluster = {0};
    cluster_open(&cluster, 3, 15, NULL);
    assert_ready(&cluster, 3);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    cake__host_jump_clock(cluster.members[3].host, hours_ms);
    for (int minute = 0; minute < 20; minute++) {
        assert_says(&cluster, 3, CAKE_EDRIFT, "ahead of the clock of nodes 1, 2");
        cake__world_run_for(cluster.world, 60 * SECOND_NS);
    }
    assert_not_ready(&cluster, 3);
    assert_ready(&cluster, 1);
    cake__host_jump_clock(cluster.members[3].host, -hours_ms);
    assert_ready(&cluster, 3);
    cluster_wait(&cluster, cluster_is_equal, 30000); /* until then a write may be hours below that one, and fails */
    for (int id = 1; id <= 3; id++)                  /* all follow what was written meanwhile */
        assert_ready(&cluster, id);
    cake__host_jump_clock(cluster.members[1].host, hours_ms); /* two of three are a majority */
    cake__host_jump_clock(cluster.members[2].host, hours_ms);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_ready(&cluster, 1);
    assert_ready(&cluster, 2);
    cluster_close(&cluster);
}

static void a_time_of_day_that_is_behind_is_told(void **state)
{
    (void)state;
    const int64_t hours_ms = INT64_C(2) * 3600 * 1000;
    cluster_t cluster = {0};
    cluster_open(&cluster, 3, 4, NULL);
    assert_ready(&cluster, 3);
    cake__host_jump_clock(cluster.members[3].host, -hours_ms);
    cake__world_run_for(cluster.world, 100 * SECOND_NS);
    assert_int_equal(put_text(&cluster, 1, "a", "2", CAKE_QUORUM), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_says(&cluster, 3, CAKE_EDRIFT, "this machine's clock");
    for (int minute = 0; minute < 20; minute++) { /* though nobody writes */
        assert_int_equal(put_text(&cluster, 3, "a", "3", CAKE_QUORUM), CAKE_EDRIFT);
        cake__world_run_for(cluster.world, 60 * SECOND_NS);
        assert_says(&cluster, 3, CAKE_EDRIFT, "this machine's clock");
    }
    cake__host_jump_clock(cluster.members[3].host, hours_ms);
    assert_ready(&cluster, 3);
    cluster_close(&cluster);
}

/* It gets nothing before that is right: the stamps of the others are too far ahead. */
static void a_new_node_says_that_its_time_of_day_is_behind(void **state)
{
    (void)state;
    const int64_t hours_ms = INT64_C(2) * 3600 * 1000;
    cluster_t cluster = {0};
    cluster_open(&cluster, 2, 16, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_ALL), 0);
    cluster_add(&cluster);
    cake__host_jump_clock(cluster.members[3].host, -hours_ms);
    cluster_start(&cluster, 3);
    for (int minute = 0; minute < 5; minute++) {
        cake__world_run_for(cluster.world, 60 * SECOND_NS);
        assert_says(&cluster, 3, CAKE_EDRIFT, "this machine's clock");
    }
    cake__host_jump_clock(cluster.members[3].host, hours_ms);
    assert_ready(&cluster, 3);
    cluster_close(&cluster);
}

static void assert_figures(cluster_t *cluster, int id, bool is_isolated, uint32_t away)
{
    cake_node_stats_t stats;
    cake_readiness_t readiness = CAKE_READINESS_INIT;
    assert_int_equal(cake_node_stats(cluster->members[id].node, &stats), 0);
    assert_int_equal(cake_store_readiness(cluster->members[id].store, &readiness), 0);
    assert_int_equal(stats.is_isolated, is_isolated);
    assert_int_equal(stats.dead, away);
    assert_int_equal(readiness.replicas_away, away);
}

/* Node 3 is cut off for longer than membership remembers the dead. */
static void figures_for_alerts_stay_until_their_cause_is_gone(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 3, 16, NULL);
    for (int id = 1; id <= 3; id++)
        assert_figures(&cluster, id, false, 0);
    cake__world_cut_both(cluster.world, 1, 3, true);
    cake__world_cut_both(cluster.world, 2, 3, true);
    for (int minute = 0; minute < 60; minute++) {
        cake__world_run_for(cluster.world, 60 * SECOND_NS);
        assert_figures(&cluster, 1, false, 1);
        assert_figures(&cluster, 2, false, 1);
        assert_figures(&cluster, 3, true, 2);
    }
    cake__world_heal(cluster.world);
    cake__world_run_for(cluster.world, 10 * SECOND_NS);
    for (int id = 1; id <= 3; id++)
        assert_figures(&cluster, id, false, 0);
    cluster_crash(&cluster, 3);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_figures(&cluster, 1, false, 1);
    assert_int_equal(cake_store_forget(cluster.members[1].store, 3), 0);
    cake__world_run_for(cluster.world, 1000 * SECOND_NS); /* until membership has forgotten it, too */
    assert_figures(&cluster, 1, false, 0);
    assert_figures(&cluster, 2, false, 0);
    cluster_close(&cluster);
}

static void a_duplicate_is_told_at_once(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    const char *seeds[] = {"10.0.0.1:7000"};
    cluster_open(&cluster, 3, 5, NULL);
    member_t *second = &cluster.members[4];
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    second->host = cake__world_add_host(cluster.world);
    config.env = cake__host_env(second->host);
    config.node_id = 2;
    config.listen_addr = "10.0.0.4:7000";
    config.seeds = seeds;
    config.seed_count = 1;
    assert_int_equal(cake_node_start(&config, &second->node), 0);
    assert_int_equal(cake_memory_open(&second->storage), 0);
    assert_int_equal(cake_store_open(second->node, second->storage, NULL, &second->store), 0);
    uint64_t began_ns = cake__world_now_ns(cluster.world);
    assert_int_equal(cake_store_wait_for(second->store, NULL, 0, UINT64_MAX), CAKE_EDUPLICATE);
    assert_true(cake__world_now_ns(cluster.world) - began_ns < 10 * SECOND_NS);
    assert_says(&cluster, 4, CAKE_EDUPLICATE, "id");
    assert_int_equal(cake_node_stop(second->node), 0);
    cluster_close(&cluster);
}

/* One that was built with other headers has another size. */
static void a_program_gets_the_members_that_it_knows(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    struct {
        cake_readiness_t known;
        uint64_t behind;
    } of_later = {{.size = sizeof of_later}, 7};
    cake_readiness_t of_earlier = {.size = offsetof(cake_readiness_t, why), .why = "mine"}, none = {0};
    cluster_open(&cluster, 1, 6, NULL);
    cake_store_t *store = cluster.members[1].store;
    assert_int_equal(cake_store_readiness(store, &of_later.known), 0);
    assert_int_equal(of_later.known.replicas, 1);
    assert_int_equal(of_later.behind, 7);
    assert_int_equal(cake_store_readiness(store, &of_earlier), 0);
    assert_int_equal(of_earlier.replicas, 1);
    assert_string_equal(of_earlier.why, "mine");
    assert_int_equal(cake_store_readiness(store, &none), CAKE_EINVAL);
    assert_int_equal(cake_store_readiness(store, NULL), CAKE_EINVAL);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_new_cluster_that_lacks_a_seed_names_it),
        cmocka_unit_test(without_a_majority_the_missing_replicas_are_named),
        cmocka_unit_test(one_that_never_becomes_ready_holds_up_nobody),
        cmocka_unit_test(a_storage_that_refuses_documents_is_told),
        cmocka_unit_test(one_that_starts_on_a_full_disk_is_never_ready),
        cmocka_unit_test(a_disk_that_accepts_only_small_documents_is_full),
        cmocka_unit_test(a_document_that_is_too_large_stops_nothing),
        cmocka_unit_test(a_storage_that_hangs_is_told),
        cmocka_unit_test(a_time_of_day_that_is_ahead_is_told),
        cmocka_unit_test(a_time_of_day_that_is_behind_is_told),
        cmocka_unit_test(a_new_node_says_that_its_time_of_day_is_behind),
        cmocka_unit_test(figures_for_alerts_stay_until_their_cause_is_gone),
        cmocka_unit_test(a_duplicate_is_told_at_once),
        cmocka_unit_test(a_program_gets_the_members_that_it_knows),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
