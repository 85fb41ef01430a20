/* These tests move the buckets of node 1 to node 2 over links with a long delay.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "node/features.h"
#include "resp/modes/consistent/routes_test.h"

#define VALUE_BYTES 2000u
#define LOOP_BUDGET 1000u /* A piece then has four values, so a window fits into a simulated stream. */
#define MOVE_ID     7u

typedef struct {
    site_t site;
    cake__shard_t *source, *target;
    cake__bucket_set_t buckets;
    unsigned keys;
    unsigned most_pieces;
} scene_t;

static void open_scene(scene_t *scene, unsigned keys)
{
    site_t *site = &scene->site;
    open_shards(site);
    test_pipeline_t *pipeline = new_pipeline(site);
    for (unsigned i = 0; i < keys; i++)
        queue_command(pipeline, "SETRANGE %s %u x", key_on(site, 1, i).text, VALUE_BYTES - 1);
    queue_command(pipeline, "EXISTS key");
    (void)call_shard(site, &consistent_of(site, 1)->home, (cake__envelope_t){CAKE__VERB_PAUSE, .is_paused = 1}, "");
    (void)finish_pipeline(site, pipeline);
    free_pipeline(pipeline);
    scene->source = shard_led_by(site, 1, 1);
    scene->target = shard_led_by(site, 2, 2);
    scene->buckets = cake__buckets_of(&scene->source->runner->shard_state.maps, 0, scene->source->number);
    scene->source->runner->loop_budget = LOOP_BUDGET;
    scene->keys = keys;
    scene->most_pieces = 0;
    move_nodes_apart(site);
}

static cake__envelope_t name_move(const scene_t *scene, cake__shard_verb_t verb)
{
    return (cake__envelope_t){verb, .peer = scene->target->number, .id = MOVE_ID, .dbs = 1,
                              .sets = {&scene->buckets, sizeof scene->buckets}};
}

static void start_move(scene_t *scene)
{
    (void)call_shard(&scene->site, scene->source, name_move(scene, CAKE__VERB_SURVEY), "");
    while (scene->source->mover.id == 0)
        wait_ms(&scene->site.test, 1);
}

static void await_window(scene_t *scene)
{
    while (scene->source->mover.pieces < 2) {
        assert_false(scene->source->mover.has_ended);
        wait_ms(&scene->site.test, 1);
    }
}

/* Returns the simulated time that the move has needed, in milliseconds. */
static uint64_t finish_move(scene_t *scene)
{
    const cake__mover_t *mover = &scene->source->mover;
    uint64_t ms = 0;
    for (; !mover->has_ended; ms++) {
        scene->most_pieces = (unsigned)cake__max_u64(scene->most_pieces, mover->pieces);
        wait_ms(&scene->site.test, 1);
    }
    assert_int_equal(mover->obstacle, CAKE__MOVE_UNHINDERED);
    assert_int_equal(scene->target->runner->shard_state.dataset->dbs[0]->objects.count, scene->keys);
    print_message("%u kB have moved in %u ms, with up to %u pieces in flight\n", scene->keys * VALUE_BYTES / 1000,
                  (unsigned)ms, scene->most_pieces);
    return ms;
}

/* One piece at a time would need 750 round trips. */
static void a_move_fills_a_long_link(void **state)
{
    scene_t scene;
    open_scene(&scene, 1000);
    start_move(&scene);
    assert_in_range(finish_move(&scene) / ROUND_TRIP_MS, 1, 100);
    test_close(&scene.site.test);
}

static void a_move_does_not_queue_up_in_a_slow_link(void **state)
{
    scene_t scene;
    open_scene(&scene, 100);
    cake__host_limit_line(scene.site.test.voting.cluster.members[2].host, 50000);
    start_move(&scene);
    (void)finish_move(&scene);
    assert_in_range(scene.most_pieces, 1, 3);
    test_close(&scene.site.test);
}

/* Locks advance the version of the source, which a watch can then have. A source of version 0.5.0 sends no block for
 * empty buckets, so only the envelope carries that version. */
static void a_target_overtakes_the_version_of_its_source(void **state)
{
    scene_t scene;
    open_scene(&scene, 0);
    server_on(&scene.site, 1)->store->node->version.features &= ~(UINT64_C(1) << CAKE__FEATURE_DELETIONS);
    for (uint64_t id = 1; id <= 200; id++) {
        const cake__envelope_t lock = {CAKE__VERB_PREPARE, CAKE__LOCKS_ALL, .id = id, .patience_ms = 60000};
        assert_int_equal(call_shard(&scene.site, scene.source, lock, "").refusal, CAKE__ACCEPTED);
        (void)call_shard(&scene.site, scene.source, (cake__envelope_t){CAKE__VERB_ABORT, .id = id}, "");
    }
    const uint64_t version = scene.source->runner->shard_state.dataset->version;
    assert_true(scene.target->runner->shard_state.dataset->version < version);
    start_move(&scene);
    (void)finish_move(&scene);
    assert_true(scene.target->runner->shard_state.dataset->version > version);
    test_close(&scene.site.test);
}

/* A backup locks the target while several pieces are in flight. */
static void a_move_continues_after_refused_pieces(void **state)
{
    const cake__envelope_t lock = {CAKE__VERB_PREPARE, CAKE__LOCKS_ALL, .id = MOVE_ID, .patience_ms = 60000};
    scene_t scene;
    open_scene(&scene, 200);
    start_move(&scene);
    await_window(&scene);
    assert_int_equal(call_shard(&scene.site, scene.target, lock, "").refusal, CAKE__ACCEPTED);
    wait_ms(&scene.site.test, 10 * ROUND_TRIP_MS);
    (void)call_shard(&scene.site, scene.target, (cake__envelope_t){CAKE__VERB_ABORT, .id = MOVE_ID}, "");
    (void)finish_move(&scene);
    test_close(&scene.site.test);
}

/* The source skips a piece, as it does when it runs a PULL twice. */
static void a_move_continues_after_a_lost_piece(void **state)
{
    scene_t scene;
    open_scene(&scene, 200);
    start_move(&scene);
    await_window(&scene);
    const cake__envelope_t pull = {CAKE__VERB_PULL, CAKE__PULLS_AHEAD, .id = scene.source->mover.id,
                                   .offset = scene.source->mover.staged};
    assert_int_not_equal(call_shard(&scene.site, scene.source, pull, "").data.len, 0);
    (void)finish_move(&scene);
    test_close(&scene.site.test);
}

static void a_target_refuses_a_piece_after_a_gap(void **state)
{
    static const uint8_t empty_block[sizeof(uint32_t)];
    cake__envelope_t stage = {CAKE__VERB_STAGE, .id = MOVE_ID, .offset = 1, .data = {empty_block, sizeof empty_block}};
    scene_t scene;
    open_scene(&scene, 0);
    assert_true(call_shard(&scene.site, scene.target, name_move(&scene, CAKE__VERB_OPEN), "").checks_offsets);
    assert_int_equal(call_shard(&scene.site, scene.target, stage, "").refusal, CAKE__REFUSED_LOCKED);
    stage.offset = 0;
    assert_int_equal(call_shard(&scene.site, scene.target, stage, "").refusal, CAKE__ACCEPTED);
    assert_int_equal(call_shard(&scene.site, scene.target, stage, "").refusal, CAKE__REFUSED_LOCKED);
    test_close(&scene.site.test);
}

static int publish_features(void *node)
{
    return cake__features_publish(node);
}

/* After a move, node 3 returns without its replicas and these features. Returns how many snapshots it receives. */
static uint64_t downgrade_after_move(uint64_t missing_features)
{
    scene_t scene;
    site_t *site = &scene.site;
    open_scene(&scene, 1);
    start_move(&scene);
    (void)finish_move(&scene);
    crash_node(&site->test, 3);
    disk_lose(&site->test.nodes[3].wal);
    disk_lose(&site->test.nodes[3].snapshots);
    restart(&site->test.voting, 3);
    cake_node_t *node = site->test.voting.cluster.members[3].node;
    node->version.features &= ~missing_features;
    assert_int_equal(cake__run_on_loop(node->env, publish_features, node), 0);
    wait_ms(&site->test, 5000);
    open_redis(site, 3);
    wait_ms(&site->test, 30000);
    const uint64_t count = stats_on(&site->test, 3).snapshots_received;
    test_close(&site->test);
    return count;
}

static void a_downgraded_member_gets_a_snapshot_instead_of_moved_deletions(void **state)
{
    assert_int_equal(downgrade_after_move(0), 0);
    assert_int_not_equal(downgrade_after_move(UINT64_C(1) << CAKE__FEATURE_DELETIONS), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_move_fills_a_long_link),
        cmocka_unit_test(a_move_does_not_queue_up_in_a_slow_link),
        cmocka_unit_test(a_target_overtakes_the_version_of_its_source),
        cmocka_unit_test(a_move_continues_after_refused_pieces),
        cmocka_unit_test(a_move_continues_after_a_lost_piece),
        cmocka_unit_test(a_target_refuses_a_piece_after_a_gap),
        cmocka_unit_test(a_downgraded_member_gets_a_snapshot_instead_of_moved_deletions),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
