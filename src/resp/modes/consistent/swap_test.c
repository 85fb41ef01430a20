/* These tests swap the sharded database 0 with the unsharded database 1, so that every bucket changes its owner. One
 * test shards both databases, and one also uses the unsharded database 2. Node 1 has the client. */
#include "resp/modes/consistent/control/control.h"
#include "resp/modes/consistent/routes_test.h"
#include "resp/modes/consistent/routing/route_parts.h"
#include "resp/server/scene_test.h"
#include "store/replicas/peers.h"
#include "types/dataset/snapshot.h"

typedef struct {
    site_t site;
    test_key_t near, far; /* In database 0, these keys start on the shards of the nodes 2 and 3. */
} fixture_t;

static void pause_moves(site_t *site, bool is_paused)
{
    const cake__envelope_t envelope = {CAKE__VERB_PAUSE, .is_paused = is_paused};
    (void)call_shard(site, &consistent_of(site, 1)->home, envelope, "");
}

/* The script gets the two keys in ARGV, and declares the first one. It may call R for redis.call. */
static test_pipeline_t *start_script(const fixture_t *fixture, const char *script)
{
    test_pipeline_t *pipeline = new_pipeline(&fixture->site);
    queue_command(pipeline, "EVAL \"local R,near,far=redis.call,unpack(ARGV) %s\" 1 %s %s %s", script,
                  fixture->near.text, fixture->near.text, fixture->far.text);
    start_pipeline(pipeline);
    return pipeline;
}

static void assert_script(fixture_t *fixture, const char *script, const char *reply)
{
    assert_replies(&fixture->site, start_script(fixture, script), reply);
}

static void assert_values(fixture_t *fixture, const char *values)
{
    assert_script(fixture, "local a=R('MGET',near,far) R('SELECT',1) return {a,R('MGET',near,far)}", values);
}

static void open_databases(fixture_t *fixture, bool are_both_sharded)
{
    site_t *site = &fixture->site;
    *site = (site_t){.is_sharded = true, .has_third_db = true, .is_second_db_sharded = are_both_sharded};
    open_site(site);
    wait_ms(&site->test, 15000);
    pause_moves(site, true);
    fixture->near = key_on(site, 2, 0);
    fixture->far = key_on(site, 3, 1);
    assert_script(fixture, "R('MSET',near,'a',far,'b') R('SELECT',1) return R('MSET',near,'c',far,'d')", "+OK;");
    wait_ms(&site->test, 100);
}

static void open_fixture(fixture_t *fixture)
{
    open_databases(fixture, false);
}

static cake__shard_state_t *state_on(const fixture_t *fixture, int id)
{
    return &shard_led_by(&fixture->site, id, id)->runner->shard_state;
}

static test_pipeline_t *start_swap(const fixture_t *fixture)
{
    test_pipeline_t *pipeline = new_pipeline(&fixture->site);
    queue_command(pipeline, "SWAPDB 0 1");
    start_pipeline(pipeline);
    return pipeline;
}

static void the_buckets_return_to_their_shards_after_a_swap(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_replies(&fixture.site, start_swap(&fixture), "+OK;");
    assert_values(&fixture, "*2*2$1c$1d*2$1a$1b;");
    assert_true(cake__shard_state_owns(state_on(&fixture, 3), 1, cake__bucket_of(S(fixture.far.text))));
    pause_moves(&fixture.site, false);
    wait_ms(&fixture.site.test, 30000);
    assert_int_equal(consistent_of(&fixture.site, 2)->sharding.dbs, 1);
    assert_int_equal(dataset_on(&fixture.site, 1)->dbs[0]->objects.count, 0);
    assert_values(&fixture, "*2*2$1c$1d*2$1a$1b;");
    test_close(&fixture.site.test);
}

static void later_commands_of_the_unit_see_the_swap(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture,
                  "R('SET','new','') R('SWAPDB',0,1) local n=R('DBSIZE') R('SELECT',1) return {n,R('DBSIZE')}",
                  "*2:2:3;");
    assert_script(&fixture, "R('SWAPDB',1,0) R('APPEND',near,'x') R('RENAME',near,far) return #R('KEYS','*')", ":2;");
    assert_values(&fixture, "*2*2$-1$2ax*2$1c$1d;");
    assert_script(&fixture, "R('SWAPDB',0,1) R('MOVE',near,1) R('SWAPDB',0,1) return R('SWAPDB',1,1)", "+OK;");
    assert_values(&fixture, "*2*2$1c$2ax*2$-1$1d;");
    test_close(&fixture.site.test);
}

/* If each SWAPDB needed its own round trip to the other shards, the script would time out. */
static void many_swaps_share_a_round(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    move_nodes_apart(&fixture.site);
    test_pipeline_t *pipeline = start_script(&fixture, "for i=1,1001 do R('SWAPDB',0,1) end return 1");
    for (; !pipeline->is_done; wait_ms(&fixture.site.test, 1))
        assert_true(pipeline->route == NULL || pipeline->route->hosting.rounds <= 8);
    assert_replies(&fixture.site, pipeline, ":1;");
    assert_values(&fixture, "*2*2$1c$1d*2$1a$1b;");
    test_close(&fixture.site.test);
}

static void an_exclusive_run_swaps_databases(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    consistent_of(&fixture.site, 1)->sharding.poor_rounds_max = 0;
    assert_script(&fixture, "R('APPEND',far,'x') R('SWAPDB',0,1) return R('APPEND',far,'y')", ":2;");
    assert_int_equal(consistent_of(&fixture.site, 1)->sharding.stops[0].runs, 2);
    assert_values(&fixture, "*2*2$1c$2dy*2$1a$2bx;");
    test_close(&fixture.site.test);
}

static void a_failed_swap_changes_nothing(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "R('SWAPDB',0,1) R('DEL',near,far) string.rep('x',1e9)",
                  "-ERR the script exceeded the memory limi;");
    assert_script(&fixture, "redis.pcall('SWAPDB',0,99) return R('APPEND',far,'x')", ":2;");
    assert_values(&fixture, "*2*2$1a$2bx*2$1c$1d;");
    test_close(&fixture.site.test);
}

/* Swapped keys need a version above that of every shard, or WATCH could miss the swap. Node 1 knows only an outdated
 * data version of node 3's shard. */
static void swapped_keys_are_newer_than_all_shards_were(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    cake__shard_t *busy = shard_led_by(&fixture.site, 3, 3);
    char command[32];
    (void)snprintf(command, sizeof command, "SET %s b\r\n", fixture.far.text);
    for (unsigned i = 0; i < 5000; i++)
        (void)call_shard(&fixture.site, busy, (cake__envelope_t){CAKE__VERB_RUN}, command);
    const uint64_t version = state_on(&fixture, 3)->version;
    assert_replies(&fixture.site, start_swap(&fixture), "+OK;");
    wait_ms(&fixture.site.test, 100);
    CAKE__SHARDS_FOR_EACH(shard, &consistent_of(&fixture.site, 1)->sharding)
    assert_true(((const cake__dataset_t *)cake__executor_state(&shard->executor))->dbs[0]->version > version);
    assert_true(state_on(&fixture, 2)->stored.arrival_version > version);
    test_close(&fixture.site.test);
}

static void survey(void *shard)
{
    cake__shard_survey(shard, NULL);
}

/* The planner can learn the new owners from the decider, before the other shards have applied the swap. */
static void a_prepared_shard_neither_deletes_nor_lacks_buckets(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    move_nodes_apart(&fixture.site);
    test_pipeline_t *pipeline = start_script(&fixture, "R('GET',near) return R('SWAPDB',0,1)");
    while (!cake__shard_state_is_swapping(state_on(&fixture, 3)))
        wait_ms(&fixture.site.test, 1);
    cake__shard_t *shard = shard_led_by(&fixture.site, 3, 3);
    const cake_slice_t owners = cake__buf_slice(&pipeline->route->hosting.new_owners);
    cake_post_t post = {.fn = survey, .arg = shard};
    cake__shards_learn_maps(shard->consistent, owners);
    wait_ms(&fixture.site.test, 1);
    shard->consistent->store->env->ops->post(shard->consistent->store->env, &post);
    const cake__envelope_t reconcile = {CAKE__VERB_RECONCILE, CAKE__KEEPS_LOSSES, .data = owners};
    assert_int_equal(call_shard(&fixture.site, shard, reconcile, "").refusal, CAKE__REFUSED_LOCKED);
    assert_true(shard->report.is_swapping);
    assert_int_equal(shard->report.lost_buckets, 0);
    assert_replies(&fixture.site, pipeline, "+OK;");
    assert_values(&fixture, "*2*2$1c$1d*2$1a$1b;");
    test_close(&fixture.site.test);
}

/* The home group has begun to stage keys for database 0, which are in database 1 after the swap. */
static void a_swap_ends_a_move(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    cake__shard_t *home = &consistent_of(&fixture.site, 1)->home, *source = shard_led_by(&fixture.site, 3, 1);
    const cake__bucket_set_t buckets = cake__buckets_of(&home->consistent->sharding.maps, 0, source->number);
    cake__envelope_t move = {CAKE__VERB_OPEN, .id = 1, .dbs = 1, .sets = cake__slice(&buckets, sizeof buckets)};
    cake__buf_t block = {.alloc = &cake__libc_alloc}, scratch = block;
    const cake__dataset_t *dataset = state_on(&fixture, 3)->dataset;
    cake__dataset_save_key(dataset, 0, cake__dataset_find(dataset, 0, S(fixture.far.text)), &scratch, &block);
    assert_int_equal(call_shard(&fixture.site, home, move, "").refusal, CAKE__ACCEPTED);
    move.verb = CAKE__VERB_STAGE;
    move.data = cake__buf_slice(&block);
    assert_int_equal(call_shard(&fixture.site, home, move, "").refusal, CAKE__ACCEPTED);
    assert_replies(&fixture.site, start_swap(&fixture), "+OK;");
    assert_int_equal(call_shard(&fixture.site, home, move, "").refusal, CAKE__REFUSED_CHANGED);
    wait_ms(&fixture.site.test, 1000);
    assert_int_equal(dataset_on(&fixture.site, 1)->dbs[1]->objects.count, 0);
    assert_values(&fixture, "*2*2$1c$1d*2$1a$1b;");
    cake__buf_free(&block);
    cake__buf_free(&scratch);
    test_close(&fixture.site.test);
}

/* The buckets have their old owners again, so only their epochs show that the maps of node 1 are outdated. */
static void a_swap_with_outdated_epochs_starts_again(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    for (unsigned i = 0; i < 2; i++)
        assert_replies(&fixture.site, start_swap(&fixture), "+OK;");
    wait_ms(&fixture.site.test, 3000);
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++)
        consistent_of(&fixture.site, 1)->sharding.maps.dbs[0]->epochs[bucket] -= 2 * CAKE__LINEAGES;
    assert_replies(&fixture.site, start_swap(&fixture), "+OK;");
    assert_values(&fixture, "*2*2$1c$1d*2$1a$1b;");
    test_close(&fixture.site.test);
}

/* Returns when this shard has prepared the script's swap, and then aborted it, as if the decider had forgotten it. */
static void miss_swap(fixture_t *fixture, cake__shard_t *shard, const char *script)
{
    move_nodes_apart(&fixture->site);
    test_pipeline_t *pipeline = start_script(fixture, script);
    while (!cake__shard_state_is_swapping(&shard->runner->shard_state))
        wait_ms(&fixture->site.test, 1);
    (void)call_shard(&fixture->site, shard, (cake__envelope_t){CAKE__VERB_ABORT, .id = pipeline->route->id}, "");
    assert_replies(&fixture->site, pipeline, "+OK;");
}

static void a_shard_repeats_a_swap_that_it_has_missed(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    miss_swap(&fixture, shard_led_by(&fixture.site, 3, 3), "R('GET',near) return R('SWAPDB',0,1)");
    wait_ms(&fixture.site.test, 8000);
    assert_values(&fixture, "*2*2$1c$1d*2$1a$1b;");
    test_close(&fixture.site.test);
}

static void the_home_group_repeats_a_swap_that_it_has_missed(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    const int leader = cake__executor_leader(&consistent_of(&fixture.site, 1)->home.executor);
    miss_swap(&fixture, &consistent_of(&fixture.site, leader)->home, "R('GET',near) return R('SWAPDB',0,1)");
    wait_ms(&fixture.site.test, 8000);
    assert_values(&fixture, "*2*2$1c$1d*2$1a$1b;");
    test_close(&fixture.site.test);
}

/* The shard has the same hash slots in both databases, so missing the first SWAPDB does not change what it owns. It
 * must notice that its keys come from the wrong database, and apply the first swap before the second one. */
static void a_second_swap_does_not_hide_a_missed_one(void **state)
{
    fixture_t fixture;
    open_databases(&fixture, true);
    const cake__shard_state_t *shard_state = state_on(&fixture, 3);
    const cake__bucket_set_t first = cake__buckets_of(&shard_state->maps, 0, shard_state->number);
    const cake__bucket_set_t second = cake__buckets_of(&shard_state->maps, 1, shard_state->number);
    assert_memory_equal(&first, &second, sizeof first);
    miss_swap(&fixture, shard_led_by(&fixture.site, 3, 3), "R('GET',near) return R('SWAPDB',0,1)");
    assert_replies(&fixture.site, start_swap(&fixture), "+OK;");
    wait_ms(&fixture.site.test, 8000);
    assert_values(&fixture, "*2*2$1a$1b*2$1c$1d;");
    test_close(&fixture.site.test);
}

static void swap_maps(cake__bucket_maps_t *maps, unsigned first, unsigned second)
{
    cake__swaps_t swaps = {0};
    cake__buf_t owners = {.alloc = maps->alloc};
    cake__swaps_add(&swaps, first, second);
    cake__swaps_encode_owners(&swaps, maps, &owners);
    assert_int_equal(cake__bucket_maps_merge(maps, cake__buf_slice(&owners)), 0);
    cake__buf_free(&owners);
}

static void the_lineages_reveal_any_series_of_swaps(void **state)
{
    cake__bucket_maps_t own = {.alloc = &cake__libc_alloc}, newest = own;
    cake__swaps_t missed = {0};
    swap_maps(&own, 1, 2);
    swap_maps(&newest, 1, 2);
    for (uint64_t i = 0; i < 200; i++) {
        const unsigned first = cake__mix64(i) % 5, second = (first + 1 + cake__mix64(~i) % 4) % 5;
        swap_maps(&newest, first, second);
        cake__swaps_add(&missed, first, second);
        newest.dbs[first]->epochs[i] = cake__epoch_after(newest.dbs[first]->epochs[i]);
        const cake__swaps_t found = cake__swaps_find_missed(&own, CAKE__HOME, &newest);
        for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
            assert_int_equal(cake__swaps_origin(&found, db), cake__swaps_origin(&missed, db));
        assert_int_equal(cake__swaps_find_missed(&newest, CAKE__HOME, &own).dbs, 0);
    }
    newest.dbs[0]->epochs[1]++;
    assert_int_equal(cake__swaps_find_missed(&own, CAKE__HOME, &newest).dbs, 0);
    cake__bucket_maps_free(&own);
    cake__bucket_maps_free(&newest);
}

/* If the home group is rescued from a replica that has missed both swaps, it must not confuse its keys of database 1
 * with the shards' keys of database 0. */
static void a_swap_of_unsharded_databases_has_lineages(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    /* A client that has selected an unsharded database sends SWAPDB directly to the group that stores that database. */
    client_t client;
    client_open(&client, &fixture.site.test.voting.cluster, 1);
    say(&client, "SELECT 1\r\nSWAPDB 1 2\r\n");
    assert_heard(&client, "+OK\r\n+OK\r\n");
    client_close(&client);
    assert_replies(&fixture.site, start_swap(&fixture), "+OK;");
    wait_ms(&fixture.site.test, 3000);
    const cake__swaps_t missed =
        cake__swaps_find_missed(&(cake__bucket_maps_t){0}, CAKE__HOME, &consistent_of(&fixture.site, 1)->sharding.maps);
    assert_int_equal(cake__swaps_origin(&missed, 0), 2);
    assert_int_equal(cake__swaps_origin(&missed, 2), 1);
    assert_script(&fixture, "R('SELECT',2) return R('MGET',near,far)", "*2$1c$1d;");
    test_close(&fixture.site.test);
}

static bool is_home(const cake__shard_t *owner, unsigned db, unsigned bucket)
{
    return owner->number == CAKE__HOME;
}

/* A shard that has missed a SWAPDB still reports its old hash slots of database 0. A recovery must not return those
 * slots to that shard, because its keys now belong to database 1. */
static void a_claim_from_before_a_swap_revives_no_bucket(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    cake__shard_t *shard = shard_led_by(&fixture.site, 3, 3);
    cake_post_t post = {.fn = survey, .arg = shard};
    shard->consistent->store->env->ops->post(shard->consistent->store->env, &post);
    wait_ms(&fixture.site.test, 100);
    swap_maps(&shard->consistent->sharding.maps, 0, 1);
    assert_true(cake__shard_claims(shard, 0, cake__bucket_of(S(fixture.far.text))));
    assert_false(cake__shard_revive_buckets(shard, is_home));
    test_close(&fixture.site.test);
}

static void a_node_of_unknown_version_prevents_a_swap(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    cluster_cut_off(&fixture.site.test.voting.cluster, 3, true);
    wait_ms(&fixture.site.test, 10000);
    cake__peer_find(consistent_of(&fixture.site, 1)->store, 3)->version = (cake__version_t){0};
    assert_replies(&fixture.site, start_swap(&fixture), "-NOREPLICAS the command has not run, bec;");
    assert_script(&fixture, "if R('EXISTS',far)==0 then R('SWAPDB',0,1) end return 1", ":1;");
    assert_values(&fixture, "*2*2$1a$1b*2$1c$1d;");
    test_close(&fixture.site.test);
}

static uint64_t set_fence(fixture_t *fixture)
{
    uint64_t current = UINT64_MAX;
    assert_int_equal(cake_redis_swap_fence(fixture->site.redis[1], 1, 0, 5, &current), 0);
    return current;
}

/* The host of the script learns of the fence only with the next catalog. */
static void a_script_on_a_shard_respects_a_new_fence(void **state)
{
    static const char *const scripts[] = {"R('GET',near) return R('SWAPDB',0,1)",
                                          "R('GET',near) return R('SWAPDB',1,0)", "return R('COPY',near,'new','DB',1)",
                                          "R('GET',near) R('SELECT',1) return R('DEL',near,far)",
                                          "R('GET',near) R('SELECT',1) return R('SUNION','s','t')"};
    for (size_t i = 0; i < CAKE_COUNT_OF(scripts); i++) {
        fixture_t fixture;
        open_fixture(&fixture);
        assert_int_equal(set_fence(&fixture), 5);
        assert_script(&fixture, scripts[i], "-ERR a database is changing its mode, or;");
        test_close(&fixture.site.test);
    }
}

static void a_flush_that_one_shard_rejects_deletes_nothing(void **state)
{
    static const char *const scripts[] = {"R('GET',near) R('SELECT',1) return R('FLUSHDB')",
                                          "R('GET',near) return R('FLUSHALL')"};
    for (size_t i = 0; i < CAKE_COUNT_OF(scripts); i++) {
        fixture_t fixture;
        open_fixture(&fixture);
        assert_int_equal(set_fence(&fixture), 5);
        assert_script(&fixture, scripts[i], "-ERR a shard has rejected the flush, for;");
        assert_script(&fixture, "return R('EXISTS',near,far)", ":2;");
        test_close(&fixture.site.test);
    }
}

/* A fence must fail while a swap is prepared. Otherwise the shards would own the database after the swap, and accept
 * writes during its conversion. */
static void a_prepared_swap_prevents_a_fence(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    move_nodes_apart(&fixture.site);
    const cake__shard_t *home = &consistent_of(&fixture.site, 1)->home;
    const int leader = cake__executor_leader(&home->executor);
    test_pipeline_t *pipeline = start_script(&fixture, "R('GET',near) return R('SWAPDB',0,1)");
    while (!cake__shard_state_is_swapping(&consistent_of(&fixture.site, leader)->home.runner->shard_state))
        wait_ms(&fixture.site.test, 1);
    assert_int_equal(set_fence(&fixture), 0);
    assert_replies(&fixture.site, pipeline, "+OK;");
    test_close(&fixture.site.test);
}

static void keep_returning_dbs(const cake_redis_layout_t *layout, void *dbs)
{
    *(uint32_t *)dbs = layout->owners[1] != NULL ? layout->returning_dbs : 0;
}

/* A change of the mode waits for the keys of a database only if the layout has that database. */
static void the_layout_shows_a_swap_before_the_plan_does(void **state)
{
    fixture_t fixture;
    uint32_t dbs = 0;
    open_fixture(&fixture);
    assert_replies(&fixture.site, start_swap(&fixture), "+OK;");
    assert_values(&fixture, "*2*2$1c$1d*2$1a$1b;");
    assert_int_equal(consistent_of(&fixture.site, 1)->sharding.plan.sharded_dbs, 1);
    assert_int_equal(cake_redis_get_layout(fixture.site.redis[1], keep_returning_dbs, &dbs), 0);
    assert_int_equal(dbs, 2);
    test_close(&fixture.site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_buckets_return_to_their_shards_after_a_swap),
        cmocka_unit_test(later_commands_of_the_unit_see_the_swap),
        cmocka_unit_test(many_swaps_share_a_round),
        cmocka_unit_test(an_exclusive_run_swaps_databases),
        cmocka_unit_test(a_failed_swap_changes_nothing),
        cmocka_unit_test(swapped_keys_are_newer_than_all_shards_were),
        cmocka_unit_test(a_prepared_shard_neither_deletes_nor_lacks_buckets),
        cmocka_unit_test(a_swap_ends_a_move),
        cmocka_unit_test(a_swap_with_outdated_epochs_starts_again),
        cmocka_unit_test(a_shard_repeats_a_swap_that_it_has_missed),
        cmocka_unit_test(the_home_group_repeats_a_swap_that_it_has_missed),
        cmocka_unit_test(a_second_swap_does_not_hide_a_missed_one),
        cmocka_unit_test(the_lineages_reveal_any_series_of_swaps),
        cmocka_unit_test(a_swap_of_unsharded_databases_has_lineages),
        cmocka_unit_test(a_claim_from_before_a_swap_revives_no_bucket),
        cmocka_unit_test(a_node_of_unknown_version_prevents_a_swap),
        cmocka_unit_test(a_script_on_a_shard_respects_a_new_fence),
        cmocka_unit_test(a_flush_that_one_shard_rejects_deletes_nothing),
        cmocka_unit_test(a_prepared_swap_prevents_a_fence),
        cmocka_unit_test(the_layout_shows_a_swap_before_the_plan_does),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
