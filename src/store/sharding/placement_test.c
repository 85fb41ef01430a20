/* Tests of the planner's decisions, on surveys that are made up. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "store/sharding/placement.h"

#define SHARDS 4u
#define NODES  3u
#define MIB    (UINT64_C(1) << 20)

/* Nodes 1 and 2 have all shards, each with about 9 MiB on disk. Node 3 is empty. */
typedef struct {
    cake__store_plan_t plan;
    cake__copy_report_t copies[SHARDS];
    cake__node_report_t reports[NODES];
    cake__shard_host_t hosts[NODES];
    cake__placement_t placement;
} scene_t;

static void open_scene(scene_t *scene, uint64_t used_bytes, uint64_t free_bytes)
{
    *scene = (scene_t){.plan.version = 2, .placement = {&scene->plan, scene->hosts, NODES}};
    const cake__planned_keyspace_t keyspace = {.name = "ks", .replicas = 2, .shard_count = SHARDS};
    assert_int_equal(cake__store_plan_add(&scene->plan, &cake__libc_alloc, &keyspace), 0);
    for (unsigned i = 0; i < SHARDS; i++) {
        scene->plan.layouts[i] = (cake__layout_t){
            .epoch = 1, .count = 2, .members = {{1, 0, 1, CAKE__MEMBER_CURRENT}, {1, 0, 2, CAKE__MEMBER_CURRENT}}};
        scene->copies[i] =
            (cake__copy_report_t){.number = i, .has_copy = true, .epoch = 1, .live = 8, .row_bytes = MIB};
    }
    for (unsigned i = 0; i < NODES; i++) {
        scene->reports[i] = (cake__node_report_t){.node_id = (uint16_t)(i + 1),
                                                  .disk = 1,
                                                  .stored_version = 1,
                                                  .room = {true, used_bytes, free_bytes, true},
                                                  .copies = scene->copies,
                                                  .copy_count = i < 2 ? SHARDS : 0};
        scene->hosts[i] = (cake__shard_host_t){.node_id = (uint16_t)(i + 1), .report = &scene->reports[i]};
    }
}

/* Runs several rounds, because a later round must not promise the same room again. */
static unsigned count_moves(scene_t *scene)
{
    unsigned moves = 0;
    for (int round = 0; round < 3; round++, scene->plan.version++)
        (void)cake__place_shards(&scene->placement);
    for (unsigned i = 0; i < SHARDS; i++)
        moves += scene->plan.layouts[i].phase == CAKE__SHARD_COPYING;
    cake__store_plan_free(&scene->plan, &cake__libc_alloc);
    return moves;
}

static void a_new_node_gets_only_the_shards_that_fit(void **state)
{
    scene_t scene;
    open_scene(&scene, 0, 1000 * MIB);
    assert_int_equal(count_moves(&scene), 2);
    open_scene(&scene, 0, 15 * MIB);
    assert_int_equal(count_moves(&scene), 1);
    assert_false(scene.hosts[2].lacks_room);
}

static void a_takeover_leaves_room_for_writes_and_a_drain_may_use_that_room(void **state)
{
    scene_t scene;
    open_scene(&scene, 100 * MIB, 38 * MIB);
    scene.hosts[0] = (cake__shard_host_t){.node_id = 1, .intent = CAKE__HOST_LEAVES, .is_overdue = true};
    assert_int_equal(count_moves(&scene), 2);
    assert_true(scene.hosts[2].lacks_room);
    open_scene(&scene, 100 * MIB, 38 * MIB);
    scene.hosts[0].intent = CAKE__HOST_LEAVES;
    assert_int_equal(count_moves(&scene), SHARDS);
}

static void a_former_replica_that_stays_down_does_not_stop_the_balance(void **state)
{
    scene_t scene;
    cake__shard_host_t hosts[NODES + 1] = {[NODES] = {.node_id = 9, .intent = CAKE__HOST_LEAVES, .is_overdue = true}};
    open_scene(&scene, 0, 1000 * MIB);
    memcpy(hosts, scene.hosts, sizeof scene.hosts);
    scene.placement = (cake__placement_t){&scene.plan, hosts, NODES + 1};
    for (cake__layout_t *layout = scene.plan.layouts; layout < scene.plan.layouts + SHARDS; layout++)
        layout->members[layout->count++] = (cake__shard_member_t){.disk = 1, .node_id = 9};
    assert_int_equal(count_moves(&scene), 2);
}

/* Node 3 replaces node 2, which is in the given zone. The other nodes are in zone 0. Returns the resulting phase. */
static cake__move_phase_t advance_joint_move(uint32_t leaving_zone, bool has_stayer_caught_up)
{
    scene_t scene;
    cake__copy_report_t stayer = {.has_copy = true, .epoch = 1, .is_caught_up = has_stayer_caught_up};
    open_scene(&scene, 0, 1000 * MIB);
    cake__layout_t *layout = &scene.plan.layouts[0];
    layout->phase = CAKE__SHARD_JOINT;
    layout->members[0].flags |= CAKE__MEMBER_NEXT;
    layout->members[1].zone = scene.hosts[1].zone = leaving_zone;
    layout->members[layout->count++] = (cake__shard_member_t){.disk = 1, .node_id = 3, .flags = CAKE__MEMBER_NEXT};
    scene.copies[0].is_caught_up = true;
    scene.reports[0].copies = &stayer;
    scene.reports[0].copy_count = scene.reports[2].copy_count = 1;
    scene.placement.is_paused = true;
    (void)cake__place_shards(&scene.placement);
    const cake__move_phase_t phase = layout->phase;
    cake__store_plan_free(&scene.plan, &cake__libc_alloc);
    return phase;
}

/* In a zone of its own, node 2 has acknowledged local_quorum writes that node 1 may lack. */
static void a_data_center_keeps_its_last_replica_until_a_majority_has_its_writes(void **state)
{
    assert_int_equal(advance_joint_move(0, false), CAKE__SHARD_STABLE);
    assert_int_equal(advance_joint_move(1, false), CAKE__SHARD_JOINT);
    assert_int_equal(advance_joint_move(1, true), CAKE__SHARD_STABLE);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_new_node_gets_only_the_shards_that_fit),
        cmocka_unit_test(a_takeover_leaves_room_for_writes_and_a_drain_may_use_that_room),
        cmocka_unit_test(a_former_replica_that_stays_down_does_not_stop_the_balance),
        cmocka_unit_test(a_data_center_keeps_its_last_replica_until_a_majority_has_its_writes),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
