/* These tests run steady clients on a simulated cluster, and watch the planner move their keys.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/modes/consistent/routes_test.h"

#define ROUND_MS 50u

typedef struct {
    site_t site;
    test_key_t keys[NODES];
    int client; /* The clients use this node, which is not the planner. */
    unsigned jobs;
} scene_t;

typedef void (*fill_fn)(scene_t *scene, test_pipeline_t *pipeline);

/* The keys begin on different shards, or all on the same one. */
static void open_scene(scene_t *scene, bool are_apart)
{
    open_shards(&scene->site);
    for (int i = 0; i < NODES; i++)
        scene->keys[i] = key_on(&scene->site, are_apart ? i + 1 : 1, (unsigned)i);
    scene->client = cake__executor_leader(&consistent_of(&scene->site, 1)->home.executor) % NODES + 1;
    scene->jobs = 0;
}

/* Returns whether any bucket has moved meanwhile. */
static bool run_clients(scene_t *scene, fill_fn fill, unsigned seconds)
{
    cake__consistent_t *consistent = consistent_of(&scene->site, scene->client);
    const uint64_t epoch_sum = consistent->sharding.epoch_sum;
    for (unsigned round = 0; round < seconds * 1000 / ROUND_MS; round++) {
        test_pipeline_t *pipeline = new_pipeline(&scene->site);
        pipeline->consistent = consistent;
        fill(scene, pipeline);
        wait_ms(&scene->site.test, ROUND_MS - cake__min_u64(finish_pipeline(&scene->site, pipeline), ROUND_MS - 1));
        assert_null(strstr(pipeline->replies, "failed"));
        free_pipeline(pipeline);
    }
    return consistent->sharding.epoch_sum != epoch_sum;
}

static unsigned count_owners(const scene_t *scene)
{
    const cake__bucket_maps_t *maps = &consistent_of(&scene->site, scene->client)->sharding.maps;
    unsigned owners = 0;
    for (int i = 0; i < NODES; i++)
        owners |= 1u << cake__bucket_owner(maps, 0, cake__bucket_of(S(scene->keys[i].text)));
    return (unsigned)__builtin_popcount(owners);
}

static void set_paused(scene_t *scene, bool is_paused)
{
    (void)call_shard(&scene->site, &consistent_of(&scene->site, 1)->home,
                     (cake__envelope_t){CAKE__VERB_PAUSE, .is_paused = is_paused}, "");
}

static void add_job(scene_t *scene, test_pipeline_t *pipeline)
{
    queue_command(pipeline, "MULTI");
    for (int i = 0; i < NODES; i++)
        queue_command(pipeline, "INCR %s", scene->keys[i].text);
    queue_command(pipeline, "DEL job:%u", scene->jobs++);
    queue_command(pipeline, "EXEC");
}

static void add_reads(scene_t *scene, test_pipeline_t *pipeline)
{
    for (unsigned i = 0; i < 4; i++)
        queue_command(pipeline, "MGET %s %s %s", scene->keys[0].text, scene->keys[1].text, scene->keys[2].text);
}

static void add_hot_reads(scene_t *scene, test_pipeline_t *pipeline)
{
    for (unsigned i = 0; i < 100 * NODES; i++)
        queue_command(pipeline, "GET %s", scene->keys[i % NODES].text);
}

static void the_keys_of_transactions_gather_unless_the_moves_are_paused(void **state)
{
    scene_t scene;
    char count[16];
    open_scene(&scene, true);
    set_paused(&scene, true);
    assert_false(run_clients(&scene, add_job, 15));
    set_paused(&scene, false);
    assert_true(run_clients(&scene, add_job, 5));
    assert_int_equal(count_owners(&scene), 1);
    assert_false(run_clients(&scene, add_job, 15));
    test_pipeline_t *pipeline = new_pipeline(&scene.site);
    queue_command(pipeline, "INCRBY %s 0", scene.keys[0].text);
    (void)snprintf(count, sizeof count, ":%u;", scene.jobs);
    assert_replies(&scene.site, pipeline, count);
    test_close(&scene.site.test);
}

static void a_gathered_group_stays_under_a_new_planner(void **state)
{
    scene_t scene;
    open_scene(&scene, true);
    assert_true(run_clients(&scene, add_reads, 10));
    assert_int_equal(count_owners(&scene), 1);
    lead_from(&scene.site, scene.client);
    assert_false(run_clients(&scene, add_reads, 10));
    test_close(&scene.site.test);
}

static void hot_keys_leave_their_common_shard(void **state)
{
    scene_t scene;
    open_scene(&scene, false);
    assert_true(run_clients(&scene, add_hot_reads, 15));
    assert_int_equal(count_owners(&scene), NODES);
    assert_false(run_clients(&scene, add_hot_reads, 10));
    test_close(&scene.site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_keys_of_transactions_gather_unless_the_moves_are_paused),
        cmocka_unit_test(a_gathered_group_stays_under_a_new_planner),
        cmocka_unit_test(hot_keys_leave_their_common_shard),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
