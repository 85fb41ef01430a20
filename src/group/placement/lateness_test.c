/* These tests pause the leader of a group on the simulated clock. ctest: no-tsan: one thread */
#include "group/cluster_test.h"
#include "sim/env/world.h"

#define OUTAGE_MS 500u
#define STEADY_MS 20000u /* After this time, the preferred node leads the group. */

typedef struct {
    test_cluster_t test;
    int leader, follower, outsider;
} scene_t;

static void open_scene(scene_t *scene)
{
    test_cluster_t *test = &scene->test;
    voting_open(&test->voting, 4);
    for (int id = 1; id <= 4; id++)
        open_groups(test, id);
    wait_ms(test, 3000);
    assert_int_equal(add(test, 1), 1);
    wait_ms(test, 3 * STEADY_MS);
    for (int id = 1; id <= 4; id++) {
        const cake__group_replica_t *replica = group_on(test, id, "g")->replica;
        *(replica == NULL ? &scene->outsider : cake__replica_leads(replica) ? &scene->leader : &scene->follower) = id;
    }
    assert_true(scene->leader != 0 && scene->follower != 0 && scene->outsider != 0);
}

static cake__host_t *host_of(const scene_t *scene, int id)
{
    return scene->test.voting.cluster.members[id].host;
}

static uint64_t term_of(scene_t *scene)
{
    return replica_on(&scene->test, scene->follower).term;
}

static void pause_leader(scene_t *scene, uint64_t pause_ms)
{
    cake__host_pause(host_of(scene, scene->leader));
    wait_ms(&scene->test, pause_ms);
    cake__host_resume(host_of(scene, scene->leader));
}

static uint64_t measure_outage(scene_t *scene, int id)
{
    const int64_t count = add(&scene->test, id);
    const uint64_t began_ms = now_ms(&scene->test.voting);
    cake__host_pause(host_of(scene, scene->leader));
    assert_int_equal(add(&scene->test, id), count + 1);
    cake__host_resume(host_of(scene, scene->leader));
    return now_ms(&scene->test.voting) - began_ms;
}

static void writes_continue_soon_after_the_leader_hangs(void **state)
{
    scene_t scene = {0};
    open_scene(&scene);
    assert_in_range(measure_outage(&scene, scene.follower), 0, OUTAGE_MS);
    test_close(&scene.test);
}

static void a_node_without_a_replica_finds_the_successor_soon(void **state)
{
    scene_t scene = {0};
    open_scene(&scene);
    assert_in_range(measure_outage(&scene, scene.outsider), 0, OUTAGE_MS + 100);
    test_close(&scene.test);
}

/* The followers still name the leader when the node asks them for the first time. */
static void a_node_that_notices_the_hang_first_keeps_searching(void **state)
{
    scene_t scene = {0};
    open_scene(&scene);
    cake__world_t *world = scene.test.voting.cluster.world;
    const int64_t count = add(&scene.test, scene.outsider);
    cake__world_cut(world, (uint32_t)scene.leader, (uint32_t)scene.outsider, true);
    wait_ms(&scene.test, 100);
    assert_int_equal(add(&scene.test, scene.follower), count + 1);
    cake__host_pause(host_of(&scene, scene.leader));
    const uint64_t began_ms = now_ms(&scene.test.voting);
    assert_int_equal(add(&scene.test, scene.outsider), count + 2);
    assert_in_range(now_ms(&scene.test.voting) - began_ms, 0, OUTAGE_MS + 200);
    cake__host_resume(host_of(&scene, scene.leader));
    test_close(&scene.test);
}

/* The pauses begin at all points between two heartbeats, and the delays of one pause are forgotten before the next. */
static void a_brief_pause_deposes_nobody(void **state)
{
    scene_t scene = {0};
    open_scene(&scene);
    const uint64_t term = term_of(&scene);
    for (unsigned i = 0; i < 10; i++) {
        pause_leader(&scene, 240);
        wait_ms(&scene.test, 61000 + CAKE__HEARTBEAT_MS / 10 - 240);
    }
    assert_int_equal(term_of(&scene), term);
    assert_in_range(measure_outage(&scene, scene.follower), 0, OUTAGE_MS);
    test_close(&scene.test);
}

/* No silence exceeds the period of the heartbeats, so only the round trips show the stalls. */
static void a_leader_that_often_stalls_gets_more_time(void **state)
{
    scene_t scene = {0};
    open_scene(&scene);
    const uint64_t term = term_of(&scene);
    for (unsigned i = 0; i < 20; i++) {
        assert_int_equal(add(&scene.test, scene.follower), i + 2);
        pause_leader(&scene, 190);
    }
    assert_true(add(&scene.test, scene.follower) > 0);
    pause_leader(&scene, 700);
    wait_ms(&scene.test, 2000);
    assert_int_equal(term_of(&scene), term);
    test_close(&scene.test);
}

/* The followers resume first, as they may when all nodes share a machine that has stalled. */
static void a_stall_of_all_nodes_deposes_nobody(void **state)
{
    scene_t scene = {0};
    open_scene(&scene);
    const uint64_t term = term_of(&scene);
    for (int id = 1; id <= 4; id++)
        cake__host_pause(host_of(&scene, id));
    wait_ms(&scene.test, 600);
    for (int id = 1; id <= 4; id++) {
        if (id != scene.leader)
            cake__host_resume(host_of(&scene, id));
    }
    wait_ms(&scene.test, 200);
    cake__host_resume(host_of(&scene, scene.leader));
    wait_ms(&scene.test, 2000);
    assert_int_equal(term_of(&scene), term);
    test_close(&scene.test);
}

static void a_follower_does_not_count_its_own_stall_against_the_leader(void **state)
{
    scene_t scene = {0};
    open_scene(&scene);
    cake__host_pause(host_of(&scene, scene.follower));
    wait_ms(&scene.test, 900);
    cake__host_resume(host_of(&scene, scene.follower));
    wait_ms(&scene.test, 3000);
    assert_in_range(measure_outage(&scene, scene.follower), 0, OUTAGE_MS);
    test_close(&scene.test);
}

static void a_deposed_leader_returns_only_after_it_has_been_steady(void **state)
{
    scene_t scene = {0};
    open_scene(&scene);
    const uint64_t term = term_of(&scene);
    pause_leader(&scene, 800);
    wait_ms(&scene.test, 3000);
    assert_int_equal(term_of(&scene), term + 1);
    wait_ms(&scene.test, STEADY_MS);
    assert_true(cake__replica_leads(group_on(&scene.test, scene.leader, "g")->replica));
    test_close(&scene.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(writes_continue_soon_after_the_leader_hangs),
        cmocka_unit_test(a_node_without_a_replica_finds_the_successor_soon),
        cmocka_unit_test(a_node_that_notices_the_hang_first_keeps_searching),
        cmocka_unit_test(a_brief_pause_deposes_nobody),
        cmocka_unit_test(a_leader_that_often_stalls_gets_more_time),
        cmocka_unit_test(a_stall_of_all_nodes_deposes_nobody),
        cmocka_unit_test(a_follower_does_not_count_its_own_stall_against_the_leader),
        cmocka_unit_test(a_deposed_leader_returns_only_after_it_has_been_steady),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
