/* These tests check that the planner learns the weights of shards that have too little data for a walk.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/modes/consistent/routes_test.h"

#define KEYS        12u
#define VALUE_BYTES 1000000u
#define SHARE       ((CAKE__BUCKETS + KEYS * VALUE_BYTES / CAKE__WEIGHT_BYTES) / NODES)

/* The load counts the buckets as well as their bytes (balance.h), so equal loads can have different numbers of keys. */
static void assert_share(const site_t *site, int id)
{
    const cake__shard_state_t *shard_state = &shard_led_by(site, id, id)->runner->shard_state;
    const cake__database_t *database = shard_state->dataset->dbs[0];
    const cake__bucket_set_t owned = cake__buckets_of(&shard_state->maps, 0, shard_state->number);
    assert_in_range(cake__bucket_set_count(&owned) + database->bytes / CAKE__WEIGHT_BYTES, SHARE - SHARE / 25,
                    SHARE + SHARE / 25);
    assert_int_not_equal(database->objects.count, 0);
}

static void an_empty_shard_receives_its_share(void **state)
{
    site_t site;
    open_shards(&site);
    test_pipeline_t *pipeline = new_pipeline(&site);
    for (unsigned i = 0; i < KEYS; i++)
        queue_command(pipeline, "SETRANGE %s %u x", key_on(&site, 2 + (int)(i % 2), i).text, VALUE_BYTES - 1);
    (void)finish_pipeline(&site, pipeline);
    free_pipeline(pipeline);
    wait_ms(&site.test, 30000);
    for (int id = 1; id <= NODES; id++)
        assert_share(&site, id);
    test_close(&site.test);
}

/* A size that neither starts a walk nor counts as small would leave the weights unknown forever. */
static void a_database_is_either_walked_or_reported_as_light(void **state)
{
    site_t site;
    open_shards(&site);
    const cake__shard_state_t *shard_state = &shard_led_by(&site, 1, 1)->runner->shard_state;
    cake__database_t *database = shard_state->dataset->dbs[0];
    const uint64_t actual_bytes = database->bytes;
    for (database->bytes = CAKE__WEIGHT_BYTES - 1; database->bytes <= CAKE__WEIGHT_BYTES + 1; database->bytes++) {
        const bool is_walked = cake__size_scan_is_due(shard_state, 0);
        cake__bucket_weights_t *weights[CAKE_REDIS_DBS_MAX] = {NULL};
        cake__buf_t encoded = {.alloc = &cake__libc_alloc};
        cake__weights_encode(shard_state, &encoded);
        cake__weights_merge(weights, &cake__libc_alloc, cake__buf_slice(&encoded));
        for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++)
            assert_int_equal(weights[0] == NULL ? 0 : weights[0]->of[bucket],
                             !is_walked && cake__shard_state_owns(shard_state, 0, bucket));
        cake__weights_free(weights, &cake__libc_alloc);
        cake__buf_free(&encoded);
    }
    database->bytes = actual_bytes;
    test_close(&site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_empty_shard_receives_its_share),
        cmocka_unit_test(a_database_is_either_walked_or_reported_as_light),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
