/* Nodes that have just started take writes at once, whoever is away: the first one at a level succeeds. */
#include "base/random.h"
#include "store/cluster_test.h"
#include "store/store.h"
#include "store/writing/write.h"

typedef struct {
    const char *what;
    int64_t apart_ms; /* what the nodes' clocks differ by */
    int count, back;  /* nodes; so many of them start again */
    cake_consistency_t level;
    bool is_upgraded; /* from version 0.1.0 */
    bool is_in_turn;  /* one after the other, as the others run */
} case_t;

static const case_t cases[] = {
    {"one node", 0, 1, 1, CAKE_QUORUM, false, false},
    {"both nodes", 20000, 2, 2, CAKE_ALL, false, false},
    {"all nodes", 20000, 5, 5, CAKE_ALL, false, false},
    {"a majority", 5000, 5, 3, CAKE_QUORUM, false, false},
    {"a minority", 5000, 5, 2, CAKE_ONE, false, false},
    {"one data centre of two", 5000, 7, 3, CAKE_LOCAL_QUORUM, false, false},
    {"all nodes, upgraded", 0, 3, 3, CAKE_ALL, true, false},
    {"each node in turn", 5000, 3, 3, CAKE_QUORUM, false, true},
    {"each node in turn, upgraded", 0, 3, 3, CAKE_QUORUM, true, true},
};

static void start(cluster_t *cluster, const case_t *test, int id)
{
    cluster->members[id].is_released = false;
    (void)cake__host_start(cluster->members[id].host);
    cake__host_jump_clock(cluster->members[id].host, test->apart_ms * (id % 3 - 1));
    cluster_start(cluster, id);
}

static void put_first(cluster_t *cluster, const case_t *test, int id)
{
    int err = put_text(cluster, id, "a", "2", test->level);
    if (err != 0)
        fail_msg("%s: a write of node %d: %s", test->what, id, cake_strerror(err));
}

static void start_again(const case_t *test, uint64_t seed)
{
    static const char *const data_centers[] = {"a", "a", "a", "b", "b", "b", "b"};
    cluster_t cluster = {0};
    for (int id = 1; id <= test->count; id++)
        cluster.members[id].is_released = test->is_upgraded;
    cluster_open(&cluster, test->count, seed, test->count == 7 ? data_centers : NULL);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_ALL), 0);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    for (int id = 1; id <= test->count && !test->is_in_turn; id++)
        cluster_crash(&cluster, id);
    for (int id = 1; id <= test->back; id++) {
        if (test->is_in_turn)
            cluster_crash(&cluster, id);
        start(&cluster, test, id);
        if (test->is_in_turn)
            put_first(&cluster, test, id);
    }
    if (!test->is_in_turn)
        put_first(&cluster, test, 1 + (int)(seed % (uint64_t)test->back));
    cluster_close(&cluster);
}

static void the_first_write_succeeds(void **state)
{
    (void)state;
    for (size_t i = 0; i < CAKE_COUNT_OF(cases); i++) {
        for (uint64_t seed = 1; seed <= 5; seed++)
            start_again(&cases[i], seed);
    }
}

static bool knows_node_2(void *arg)
{
    cake_store_t *store = ((cluster_t *)arg)->members[1].store;
    const cake__peer_t *peer = cake__peer_find(store, 2);
    return cake__peer_is_there(peer) && peer->has_store;
}

static void resume(void *host)
{
    cake__host_resume(host);
}

/* The time of day of node 1 stood still while it was off. Node 2 tells its own only when the write has waited for
 * that in vain, and has a stamp; it answers before the disk of node 1 does. False: it has told it too soon. */
static bool write_without_the_time(uint64_t seed)
{
    const cake__world_options_t options = {.seed = seed, .lane_min_ns = SECOND_NS / 5, .lane_max_ns = SECOND_NS / 5};
    cluster_t cluster = {.options = {.size = sizeof cluster.options}};
    refusing_t slow;
    assert_int_equal(cake__world_new(&options, &cluster.world), 0);
    for (int id = 1; id <= 3; id++) {
        cluster_add(&cluster);
        cluster_start(&cluster, id);
    }
    cluster_wait(&cluster, cluster_has_joined, 20000);
    cluster_wait(&cluster, cluster_takes_levels, 20000);
    assert_int_equal(put_text(&cluster, 1, "a", "first", CAKE_ALL), 0);
    cluster_crash(&cluster, 1);
    cake__world_run_for(cluster.world, 120 * SECOND_NS);
    assert_int_equal(put_text(&cluster, 2, "a", "earlier", CAKE_QUORUM), 0);
    cluster_crash(&cluster, 3);
    refuse_documents(cluster.members[1].storage, &slow, 0);
    slow.ops.flags &= ~(uint32_t)CAKE_STORAGE_INLINE;
    (void)cake__host_start(cluster.members[1].host);
    cake__host_jump_clock(cluster.members[1].host, -120000);
    cluster_start(&cluster, 1);
    cluster_wait(&cluster, knows_node_2, 20000);
    cake__host_pause(cluster.members[2].host);
    const int first = put_text(&cluster, 1, "other", "v", CAKE_NONE); /* the first write is not sent ahead */
    if (cake__peer_find(cluster.members[1].store, 2)->told_wall_ms != 0) {
        cake__host_resume(cluster.members[2].host);
        cluster_close(&cluster);
        return false;
    }
    assert_int_equal(first, 0);
    cake__world_at(cluster.world, cake__world_now_ns(cluster.world) + 2010 * CAKE_NS_PER_MS, resume,
                   cluster.members[2].host);
    int err = put_text(&cluster, 1, "a", "later", CAKE_QUORUM);
    cake__host_mend_clock(cluster.members[1].host);
    cluster_wait(&cluster, cluster_is_equal, 60000);
    assert_text(&cluster, 2, "a", "earlier");
    assert_int_equal(err, CAKE_ECONSISTENCY);
    cluster_close(&cluster);
    return true;
}

static void a_write_that_has_not_heard_the_time_is_not_acknowledged(void **state)
{
    (void)state;
    int count = 0;
    for (uint64_t seed = 1; seed <= 5; seed++)
        count += write_without_the_time(seed);
    assert_true(count > 0);
}

static bool sees_node_3(void *arg)
{
    return cake__peer_is_there(cake__peer_find(((cluster_t *)arg)->members[1].store, 3));
}

/* The time of day of nodes 1 and 2 stood still while they were off. Node 3 tells its own, and is away for a while. */
static void a_replica_that_is_back_counts_by_the_time_that_it_told(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 5, 1, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 20000);
    assert_int_equal(put_text(&cluster, 1, "a", "first", CAKE_ALL), 0);
    cluster_crash(&cluster, 1);
    cluster_crash(&cluster, 2);
    cake__world_run_for(cluster.world, 600 * SECOND_NS);
    assert_int_equal(put_text(&cluster, 3, "a", "earlier", CAKE_QUORUM), 0);
    for (int id = 1; id <= 2; id++) {
        cluster_crash(&cluster, id + 3);
        (void)cake__host_start(cluster.members[id].host);
        cake__host_jump_clock(cluster.members[id].host, -600000);
        cluster_start(&cluster, id);
    }
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_int_equal(put_text(&cluster, 1, "a", "later", CAKE_QUORUM), CAKE_EDRIFT);
    cluster_cut_off(&cluster, 3, true);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_false(sees_node_3(&cluster));
    cluster_cut_off(&cluster, 3, false);
    cluster_wait(&cluster, sees_node_3, 60000);
    int err = put_text(&cluster, 1, "a", "later", CAKE_QUORUM);
    for (int id = 1; id <= 2; id++)
        cake__host_mend_clock(cluster.members[id].host);
    cluster_wait(&cluster, cluster_is_equal, 60000);
    assert_text(&cluster, 1, "a", "earlier");
    assert_int_equal(err, CAKE_EDRIFT);
    cluster_close(&cluster);
}

/* Ten minutes pass, but not for the machines whose bit is set. */
static void let_time_pass(cluster_t *cluster, uint64_t standing)
{
    for (int id = 1; id <= cluster->count; id++) {
        if ((standing >> id & 1) == 0)
            cake__host_jump_clock(cluster->members[id].host, 600000);
    }
}

static void disturb(cluster_t *cluster, cake__random_t *random)
{
    int id = 1 + (int)(cake__random_u64(random) % (uint64_t)cluster->count);
    uint64_t kind = cake__random_u64(random) % 8, bits = cake__random_u64(random);
    if (kind <= 1) {
        let_time_pass(cluster, bits & bits >> 8);
    } else if (kind == 2) {
        cluster_cut_off(cluster, id, true);
    } else if (kind == 3 && cluster->members[id].store != NULL) {
        cluster_crash(cluster, id);
    } else if (kind == 4 || kind == 5) {
        cake__world_heal(cluster->world);
    }
    for (id = 1; id <= cluster->count && kind >= 5; id++) {
        if (cluster->members[id].store == NULL)
            cluster_start(cluster, id);
    }
    cake__world_run_for(cluster->world, (bits >> 16) % 2 * ((bits >> 17) % 2000) * CAKE_NS_PER_MS);
}

/* Each write has a key of its own, so that its stamp can be read. Gives the number of those that were acknowledged. */
static int write_among_wrong_clocks(uint64_t seed)
{
    cluster_t cluster = {0};
    cake__random_t random;
    uint64_t newest_ms = 0;
    int count = 0;
    cake__random_init(&random, seed);
    cluster_open(&cluster, seed % 4 == 0 ? 5 : 3, seed, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 20000);
    for (int step = 0; step < 30; step++) {
        const char key[] = {(char)('A' + step), 0};
        int id = 1 + (int)(cake__random_u64(&random) % (uint64_t)cluster.count);
        cake_doc_t *doc = NULL;
        if (cluster.members[id].store != NULL && put_text(&cluster, id, key, "v", CAKE_QUORUM) == 0) {
            assert_int_equal(cake_store_get(cluster.members[id].store, "ks", cake_key_str(key), &doc), 0);
            uint64_t stamp_ms = cake_hlc_unix_ms(cake_doc_timestamp(doc));
            cake_doc_free(doc);
            if (stamp_ms + 65000 < newest_ms) /* the drift, and the time of a call */
                fail_msg("seed %d, step %d: %d s below an earlier write", (int)seed, step,
                         (int)((newest_ms - stamp_ms) / 1000));
            newest_ms = cake__max_u64(newest_ms, stamp_ms);
            count++;
        }
        disturb(&cluster, &random);
    }
    cluster_close(&cluster);
    return count;
}

static void no_quorum_acknowledges_a_write_far_below_an_earlier_one(void **state)
{
    (void)state;
    int count = 0;
    for (uint64_t seed = 1; seed <= 100; seed++)
        count += write_among_wrong_clocks(seed);
    assert_true(count > 500);
}

static void note_err(const cake_result_t *result, void *err)
{
    *(int *)err = result->err;
}

static void drop_docs(const cake_result_t *result, void *arg)
{
    (void)arg;
    for (size_t i = 0; i < result->doc_count; i++)
        cake_doc_free(result->docs[i]);
}

/* Only node 2 has the earlier write, since node 3 has lost its disk. Node 3 answers the later one before it has caught
 * up. That it has, node 1 may learn by the answer to a read, which tells no stamp. */
static int write_while_both_settle(uint64_t seed)
{
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    const cake_edit_t edit = {.key = cake_key_str("a"), .value = "later", .len = 5};
    cluster_t cluster = {0};
    int err = 1;
    options.level = CAKE_QUORUM;
    options.timeout_ms = 15000;
    cluster_open(&cluster, 3, seed, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 20000);
    assert_int_equal(put_text(&cluster, 1, "a", "first", CAKE_ALL), 0);
    cluster_cut_off(&cluster, 1, true);
    let_time_pass(&cluster, 1u << 1);
    assert_int_equal(put_text(&cluster, 2, "a", "earlier", CAKE_QUORUM), 0);
    cluster_crash(&cluster, 3);
    cake_storage_close(cluster.members[3].storage);
    cluster.members[3].storage = NULL;
    cake__host_mend_clock(cluster.members[3].host);
    cake__world_heal(cluster.world);
    cluster_cut_off(&cluster, 2, true);
    cluster_start(&cluster, 3);
    cake__world_run_for(cluster.world, 15 * SECOND_NS);
    cake_store_t *store = cluster.members[1].store;
    assert_int_equal(cake_store_write_async(store, "ks", &edit, 1, &options, note_err, &err), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(err, 1);
    let_time_pass(&cluster, 1u << 2);
    cake__world_heal(cluster.world);
    while (err == 1) {
        if (!cluster_takes_levels(&cluster))
            (void)cake_store_get_at_async(store, "ks", cake_key_str("b"), CAKE_TWO, drop_docs, NULL);
        cake__world_run_for(cluster.world, CAKE_NS_PER_MS / 2);
    }
    cluster_wait(&cluster, cluster_is_equal, 60000);
    assert_text(&cluster, 1, "a", "earlier");
    cluster_close(&cluster);
    return err;
}

static void nor_one_whose_replicas_catch_up_after_they_have_answered(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 60; seed++)
        assert_int_equal(write_while_both_settle(seed), CAKE_ECONSISTENCY);
}

/* Batches that no call waits for are rare here: the others must get the write as soon as they are needed. */
static void write_beside_one_that_is_ahead(int count, int ahead)
{
    static const cake_consistency_t levels[] = {CAKE_ONE, CAKE_TWO, CAKE_QUORUM, CAKE_LOCAL_QUORUM, CAKE_ALL};
    cluster_t cluster = {.options.batch_interval_ms = 10000};
    cluster_open(&cluster, count, 1, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 20000);
    cake__host_jump_clock(cluster.members[ahead].host, 600000);
    assert_int_equal(put_text(&cluster, ahead, "b", "ahead", CAKE_NONE), 0);
    for (size_t i = 0; i < 4 * CAKE_COUNT_OF(levels); i++) {
        int err = put_text(&cluster, 1, "a", "v", levels[i / 4]);
        if (err != 0)
            fail_msg("node %d of %d is ahead, level %s: %s", ahead, count, cake_consistency_name(levels[i / 4]),
                     cake_strerror(err));
    }
    cluster_close(&cluster);
}

static void one_replica_that_is_ahead_stops_no_write_of_the_others(void **state)
{
    (void)state;
    for (int count = 3; count <= 5; count++) {
        for (int ahead = 2; ahead <= count; ahead++)
            write_beside_one_that_is_ahead(count, ahead);
    }
}

/* It was away for long, and reaches too few replicas to catch up. */
static void nor_does_one_that_does_not_count_yet(void **state)
{
    static const char *const data_centers[] = {"a", "b", "c", "d", "e"};
    (void)state;
    for (int away = 2; away <= 5; away++) {
        cluster_t cluster = {.options = {.batch_interval_ms = 10000, .forget_after_ms = 120000}};
        cluster_open(&cluster, 5, 1, data_centers);
        cluster_wait(&cluster, cluster_takes_levels, 20000);
        cluster_cut_off(&cluster, away, true);
        cake__world_run_for(cluster.world, 70 * SECOND_NS);
        cake__world_cut_both(cluster.world, 1, (uint32_t)away, false);
        cake__world_run_for(cluster.world, 30 * SECOND_NS);
        assert_true(cake__peer_is_there(cake__peer_find(cluster.members[1].store, (uint16_t)away)));
        assert_false(cluster.members[away].store->settling->is_settled[CAKE__EVERYWHERE]);
        for (int i = 0; i < 4; i++)
            assert_int_equal(put_text(&cluster, 1, "a", "v", CAKE_QUORUM), 0);
        cluster_close(&cluster);
    }
}

static void note_timestamp(const cake_result_t *result, void *timestamp)
{
    *(cake_hlc_t *)timestamp = result->timestamp;
}

/* The restarted node waits for the time of node 3. A recovery that removes node 3 ends the wait between two ticks. */
static void a_write_does_not_overtake_a_held_one(void **state)
{
    cluster_t cluster = {0};
    cake_hlc_t timestamps[2] = {0};
    cluster_open(&cluster, 3, 1, NULL);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    cluster_crash(&cluster, 1);
    cake__host_pause(cluster.members[3].host);
    cluster_start(&cluster, 1);
    cake_store_t *store = cluster.members[1].store;
    assert_false(cake__writes_may_begin(store, CAKE_QUORUM));
    for (size_t i = 0; i < CAKE_COUNT_OF(timestamps); i++) {
        assert_int_equal(
            cake_store_put_async(store, "ks", cake_key_str("a"), "v", 1, CAKE_QUORUM, note_timestamp, &timestamps[i]),
            0);
        cake__world_run_for(cluster.world, CAKE_NS_PER_MS);
        store->is_confirmed = true;
    }
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    assert_true(timestamps[0] != 0 && timestamps[0] < timestamps[1]);
    cake__host_resume(cluster.members[3].host);
    cluster_close(&cluster);
}

static void a_held_write_with_an_earlier_deadline_keeps_its_place(void **state)
{
    cluster_t cluster = {0};
    cake_hlc_t timestamps[2] = {0};
    cluster_open(&cluster, 3, 1, NULL);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    cluster_crash(&cluster, 1);
    cake__host_pause(cluster.members[2].host);
    cake__host_pause(cluster.members[3].host);
    cluster_start(&cluster, 1);
    const cake_edit_t edit = {.key = cake_key_str("a"), .value = "v", .len = 1};
    for (size_t i = 0; i < CAKE_COUNT_OF(timestamps); i++) {
        const cake_write_options_t options = {
            .size = sizeof options, .level = CAKE_QUORUM, .timeout_ms = 200 - 100 * i};
        assert_int_equal(
            cake_store_write_async(cluster.members[1].store, "ks", &edit, 1, &options, note_timestamp, &timestamps[i]),
            0);
    }
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_true(timestamps[0] != 0 && timestamps[0] < timestamps[1]);
    cake__host_resume(cluster.members[2].host);
    cake__host_resume(cluster.members[3].host);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_first_write_succeeds),
        cmocka_unit_test(a_write_that_has_not_heard_the_time_is_not_acknowledged),
        cmocka_unit_test(a_replica_that_is_back_counts_by_the_time_that_it_told),
        cmocka_unit_test(no_quorum_acknowledges_a_write_far_below_an_earlier_one),
        cmocka_unit_test(nor_one_whose_replicas_catch_up_after_they_have_answered),
        cmocka_unit_test(one_replica_that_is_ahead_stops_no_write_of_the_others),
        cmocka_unit_test(nor_does_one_that_does_not_count_yet),
        cmocka_unit_test(a_write_does_not_overtake_a_held_one),
        cmocka_unit_test(a_held_write_with_an_earlier_deadline_keeps_its_place),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
