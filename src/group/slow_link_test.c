/* These tests count the bytes that cross a link of 4 Mbit/s, where every timer fires before a large record arrives.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "group/cluster_test.h"
#include "sim/env/world.h"

#define LINE_BYTES_PER_S 500000u
#define SNAPSHOT_BYTES   8000000u
#define LARGE_BYTES      1000000u

typedef struct {
    test_cluster_t test;
    cake__host_t *slow_host;
} scene_t;

static void slow_down(scene_t *scene, int id)
{
    scene->slow_host = scene->test.voting.cluster.members[id].host;
    cake__host_limit_line(scene->slow_host, LINE_BYTES_PER_S);
}

static size_t count_bytes(const scene_t *scene)
{
    return (size_t)(scene->slow_host->line_in.bytes + scene->slow_host->line_out.bytes);
}

/* Node 3 is down, and the leader has compacted the entries that node 3 lacks. */
static void prepare_snapshot(scene_t *scene)
{
    test_cluster_t *test = &scene->test;
    test->options.snapshot_after_bytes = 1;
    test_open(test, 3);
    crash_node(test, 3);
    add_until(test, 1, 20);
    test->nodes[1].padding_bytes = SNAPSHOT_BYTES;
    for (int64_t count = 21; group_on(test, 1, "g")->replica->file.bytes < SNAPSHOT_BYTES; count++)
        assert_int_equal(add(test, 1), count);
}

static void start_transfer(scene_t *scene)
{
    prepare_snapshot(scene);
    slow_down(scene, 3);
    restart_node(&scene->test, 3);
}

static void finish_transfer(scene_t *scene)
{
    for (int second = 0; second < 600 && stats_on(&scene->test, 3).snapshots_received == 0; second++)
        wait_ms(&scene->test, 1000);
    wait_ms(&scene->test, 5000);
    assert_three_healthy_voters(&scene->test, 3);
    print_message("%zu bytes have crossed the link\n", count_bytes(scene));
    assert_in_range(count_bytes(scene), SNAPSHOT_BYTES, SNAPSHOT_BYTES * 3 / 2);
    test_close(&scene->test);
}

static void a_snapshot_crosses_the_link_once(void **state)
{
    scene_t scene = {0};
    start_transfer(&scene);
    finish_transfer(&scene);
}

static void a_snapshot_resumes_after_a_broken_connection(void **state)
{
    scene_t scene = {0};
    start_transfer(&scene);
    while (count_bytes(&scene) < SNAPSHOT_BYTES * 2 / 3)
        wait_ms(&scene.test, 100);
    cluster_cut_off(&scene.test.voting.cluster, 3, true);
    wait_ms(&scene.test, 60000);
    assert_int_equal(stats_on(&scene.test, 3).snapshots_received, 0);
    cluster_cut_off(&scene.test.voting.cluster, 3, false);
    finish_transfer(&scene);
}

/* Returns the simulated milliseconds from the first stored chunk to the last one. */
static uint64_t time_transfer(scene_t *scene)
{
    uint64_t ms = 0;
    for (; stats_on(&scene->test, 3).snapshots_received == 0; wait_ms(&scene->test, 1)) {
        const cake_group_t *group = cake__map_get(&scene->test.nodes[3].groups->by_name, cake__slice_str("g"));
        ms += group->replica->incoming.chunk_count > 0;
    }
    return ms;
}

/* The simulator can change the size of its buffers only while no connection exists. */
static void enlarge_stream_buffers(test_cluster_t *test)
{
    for (int id = 1; id <= 2; id++)
        crash_node(test, id);
    wait_ms(test, 1000);
    test->voting.cluster.world->options.stream_buffer_bytes = SNAPSHOT_BYTES;
    for (int id = 1; id <= 2; id++)
        restart_node(test, id);
    assert_int_equal(cake_group_transfer(group_on(test, 1, "g"), 1), 0);
}

/* The seven chunks after the first one need three round trips instead of seven. */
static void several_chunks_share_a_long_round_trip(void **state)
{
    const uint64_t trip_ms = 80;
    scene_t scene = {0};
    prepare_snapshot(&scene);
    enlarge_stream_buffers(&scene.test);
    cake__host_t *leader = scene.test.voting.cluster.members[1].host;
    cake__world_slow_link(leader->world, cake__host_number(leader),
                          cake__host_number(scene.test.voting.cluster.members[3].host), trip_ms * CAKE_NS_PER_MS);
    restart_node(&scene.test, 3);
    assert_in_range(time_transfer(&scene), 2 * trip_ms, 4 * trip_ms);
    test_close(&scene.test);
}

/* A second snapshot chunk in flight would delay the other groups on this link by two more seconds. */
static void a_slow_link_carries_one_chunk_at_a_time(void **state)
{
    scene_t scene = {0};
    start_transfer(&scene);
    const cake__raft_t *raft = &group_on(&scene.test, 1, "g")->replica->raft;
    while (stats_on(&scene.test, 3).snapshots_received == 0) {
        for (unsigned i = 0; i < raft->config.count; i++)
            assert_true(raft->leading->progress[i].next_chunk <= raft->leading->progress[i].chunk + 1);
        wait_ms(&scene.test, 20);
    }
    test_close(&scene.test);
}

/* The connection stays intact, so only a receipt lets the leader send the first chunk again. */
static void a_chunk_that_the_follower_could_not_store_is_sent_again(void **state)
{
    scene_t scene = {0};
    start_transfer(&scene);
    scene.test.nodes[3].snapshots.refusing.err = CAKE_EIO;
    while (count_bytes(&scene) < LARGE_BYTES * 3 / 2 && now_ms(&scene.test.voting) < 600000)
        wait_ms(&scene.test, 100);
    scene.test.nodes[3].snapshots.refusing.err = 0;
    finish_transfer(&scene);
}

/* The leader confirms the command before its reply leaves, so the client repeats the command once. */
static void copies_of_a_large_command_and_its_reply_do_not_pile_up(void **state)
{
    static const uint8_t command[LARGE_BYTES];
    scene_t scene = {.test.nodes[4].lacks_kind = true};
    cake_doc_t *result;
    test_open(&scene.test, 4);
    open_groups(&scene.test, 4);
    assert_int_equal(add(&scene.test, 4), 1);
    for (int id = 1; id <= 3; id++) {
        scene.test.nodes[id].pads_results = true;
        scene.test.nodes[id].padding_bytes = LARGE_BYTES;
    }
    slow_down(&scene, 4);
    const int err = cake_group_submit(group_on(&scene.test, 4, "g"), command, sizeof command, &result);
    assert_int_equal(number_of(err, &result), 2);
    wait_ms(&scene.test, 10000);
    print_message("%zu bytes have crossed the link\n", count_bytes(&scene));
    assert_in_range(count_bytes(&scene), 2 * LARGE_BYTES, 7 * LARGE_BYTES / 2);
    test_close(&scene.test);
}

/* Node 1 learns that its disk was rolled back. Its later records must not become the rest of the entry. */
static void a_half_sent_entry_is_not_continued_with_other_records(void **state)
{
    static const uint8_t command[CAKE_GROUP_DATA_MAX];
    scene_t scene = {0};
    test_open(&scene.test, 3);
    cake_groups_t *groups = scene.test.nodes[1].groups;
    const uint64_t storage = groups->wal->position.storage;
    slow_down(&scene, 3);
    assert_int_equal(cake_group_submit(group_on(&scene.test, 1, "g"), command, sizeof command, NULL), 0);
    assert_true(cake__group_peer_find(groups, 3)->written_len > 0);
    groups->wal->position.run++;
    wait_ms(&scene.test, 20000);
    assert_int_not_equal(groups->wal->position.storage, storage);
    assert_int_equal(cake__group_peer_find(scene.test.nodes[3].groups, 1)->position.storage,
                     groups->wal->position.storage);
    test_close(&scene.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_snapshot_crosses_the_link_once),
        cmocka_unit_test(a_snapshot_resumes_after_a_broken_connection),
        cmocka_unit_test(several_chunks_share_a_long_round_trip),
        cmocka_unit_test(a_slow_link_carries_one_chunk_at_a_time),
        cmocka_unit_test(a_chunk_that_the_follower_could_not_store_is_sent_again),
        cmocka_unit_test(copies_of_a_large_command_and_its_reply_do_not_pile_up),
        cmocka_unit_test(a_half_sent_entry_is_not_continued_with_other_records),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
