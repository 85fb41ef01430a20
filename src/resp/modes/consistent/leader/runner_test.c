/* These tests check that the log gets every change that the leader makes, in entries of a limited size, that
 * versions do not repeat, and that a long command leaves no memory behind. */
#include <datacake/consistent.h>

#include "group/log/snapshot_policy.h"
#include "node/features.h"
#include "resp/modes/consistent/site_test.h"

#define KEYS 40

static size_t count_keys(const site_t *site, int id)
{
    return dataset_on(site, id)->dbs[0]->objects.count;
}

/* Afterward, the next command has to evict keys first, and a command that reads all keys needs a worker. */
static void open_full_site(site_t *site)
{
    char command[32];
    open_led_site(site);
    for (int i = 0; i < KEYS; i++) {
        (void)snprintf(command, sizeof command, "SET key%d x\r\n", i);
        assert_reply(site, 1, command, "+OK\r\n");
    }
    cake__runner_t *runner = server_on(site, 1)->consistent.home.runner;
    runner->loop_budget = 10;
    runner->keys_per_unit = 2;
    runner->defaults[CAKE__SETTING_MAX_MEMORY] = cake__dataset_bytes(dataset_on(site, 1)) / 2;
    runner->defaults[CAKE__SETTING_POLICY] = (uint64_t)cake__arg_index(S("allkeys-lru"), cake__eviction_policies);
}

static void assert_evictions_replicated(site_t *site)
{
    wait_ms(&site->test, 5000);
    assert_in_range(count_keys(site, 1), 1, KEYS / 2);
    for (int id = 1; id <= NODES; id++) {
        assert_int_equal(count_keys(site, id), count_keys(site, 1));
        assert_int_equal(stats_on(&site->test, id).divergences, 0);
    }
}

static void evictions_before_a_slow_command_reach_the_log(void **state)
{
    site_t site = {0};
    open_full_site(&site);
    assert_reply(&site, 2, "KEYS none*\r\n", "*0\r\n");
    assert_evictions_replicated(&site);
    test_close(&site.test);
}

static void evictions_before_a_slow_transaction_reach_the_log(void **state)
{
    const cake__item_t item = {CAKE__ITEM_TRANSACTION, .count = 1, .body = S("*2\r\n$4\r\nKEYS\r\n$1\r\n-\r\n")};
    site_t site = {0};
    open_full_site(&site);
    assert_string_equal(send_item(&site, 2, item).reply, "*1\r\n*0\r\n");
    assert_evictions_replicated(&site);
    test_close(&site.test);
}

/* A rollback that runs out of memory can leave a key that does not exist in the order by expiry time. */
static void nothing_is_evicted_from_a_broken_dataset(void **state)
{
    site_t site = {0};
    open_full_site(&site);
    cake__runner_t *runner = server_on(&site, 1)->consistent.home.runner;
    cake__dataset_t *dataset = runner->direct.dataset;
    cake__scored_t stale = {.score = UINT64_MAX - 1, .name = S("missing")};
    runner->status.settings[CAKE__SETTING_MAX_MEMORY] = 1;
    runner->status.settings[CAKE__SETTING_POLICY] =
        (uint64_t)cake__arg_index(S("volatile-lru"), cake__eviction_policies);
    assert_int_equal(cake__order_put(&dataset->garbage.index_pages, &dataset->dbs[0]->by_expiry, &stale, NULL), 0);
    dataset->is_broken = true;
    assert_true(cake__runner_evict(runner));
    assert_int_equal(count_keys(&site, 1), KEYS);
    test_close(&site.test);
}

/* Each entry then has room for two evictions, so the command is postponed several times, also on the worker. */
static void a_command_waits_for_evictions_that_fill_their_entries(void **state)
{
    site_t site = {0};
    open_full_site(&site);
    site.test.nodes[1].groups->peers->limits.batch_bytes = 1;
    server_on(&site, 1)->consistent.home.runner->keys_per_unit = KEYS;
    server_on(&site, 1)->consistent.home.runner->loop_budget = 1000;
    const uint64_t index = redis_group_on(&site, 1)->replica->raft.log.last;
    assert_reply(&site, 2, "EXISTS none\r\n", ":0\r\n");
    assert_true(redis_group_on(&site, 1)->replica->raft.log.last >= index + KEYS / 4);
    assert_evictions_replicated(&site);
    test_close(&site.test);
}

static void a_pipeline_ends_when_its_effects_fill_an_entry(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    assert_reply(&site, 1, "SETRANGE a 2999 x\r\n", ":3000\r\n");
    site.test.nodes[1].groups->peers->limits.batch_bytes = 1000;
    const pipeline_t pipeline =
        send_commands(&site, 2, "BITOP OR b a\r\nBITOP OR c a\r\nBITOP OR d a\r\nBITOP OR e a\r\nBITOP OR f a\r\n");
    assert_int_equal(pipeline.count, 3);
    assert_reply(&site, 2, "DBSIZE\r\n", ":4\r\n");
    test_close(&site.test);
}

static void the_leader_frees_the_arguments_of_a_long_command(void **state)
{
    site_t site = {0};
    cake__buf_t command = {.alloc = &cake__libc_alloc};
    open_led_site(&site);
    cake__put_text(&command, "*5001\r\n$6\r\nEXISTS\r\n");
    for (int i = 0; i < 5000; i++)
        cake__put_text(&command, "$0\r\n\r\n");
    const cake__item_t item = {CAKE__ITEM_COMMANDS, .body = cake__buf_slice(&command)};
    assert_string_equal(send_item(&site, 2, item).reply, ":0\r\n");
    assert_int_equal(server_on(&site, 1)->consistent.home.runner->session.request.capacity, 0);
    cake__buf_free(&command);
    test_close(&site.test);
}

/* Each unit deletes two of the 200 fields, and raises the version. */
static void a_request_waits_for_small_units_that_delete_expired_fields(void **state)
{
    site_t site = {0};
    cake_consistent_result_t *result = NULL;
    open_led_site(&site);
    server_on(&site, 1)->consistent.home.runner->keys_per_unit = 2;
    assert_reply(&site, 1,
                 "EVAL \"for i = 1, 200 do redis.call('HSETEX', 'hash', 'PX', 5, 'FIELDS', 1, i, i) end\" 0\r\n",
                 "$-1\r\n");
    const uint64_t version = dataset_on(&site, 1)->version;
    wait_ms(&site.test, 5);
    assert_int_equal(cake_consistent_get(site.redis[1], 0, S("hash"), &result), CAKE_ENOTFOUND);
    assert_int_equal(dataset_on(&site, 1)->version, version + 100);
    cake_consistent_result_free(result);
    test_close(&site.test);
}

/* Returns the newest type among the effects of the command. */
static cake__effect_type_t newest_effect(site_t *site, const char *command, const char *reply)
{
    const cake__raft_log_t *log = &redis_group_on(site, 1)->replica->raft.log;
    cake__group_request_t request;
    cake__group_outcome_t outcome;
    uint64_t time_ms;
    assert_reply(site, 1, command, reply);
    assert_true(cake__group_entry_decode(cake__raft_log_at(log, log->last), &request, &time_ms));
    assert_true(cake__group_outcome_decode(request.items, &outcome));
    assert_true(outcome.effects.len > 0);
    return cake__effects_newest_type(outcome.effects);
}

static void a_mixed_cluster_gets_only_the_effects_of_earlier_versions(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    uint64_t *features = &site.test.nodes[1].groups->node->version.features;
    assert_int_equal(newest_effect(&site, "SETRANGE a 1999999 x\r\n", ":2000000\r\n"), CAKE__EFFECT_EXTEND);
    assert_int_equal(newest_effect(&site, "COPY a b\r\n", ":1\r\n"), CAKE__EFFECT_COPY);
    *features &= ~(UINT64_C(1) << CAKE__FEATURE_PIPELINES);
    assert_in_range(newest_effect(&site, "COPY a c\r\n", ":1\r\n"), CAKE__EFFECT_COMMIT, CAKE__EFFECT_TRIM);
    *features &= ~(UINT64_C(1) << CAKE__FEATURE_RANGES);
    assert_in_range(newest_effect(&site, "SETRANGE d 1999999 x\r\n", ":2000000\r\n"), CAKE__EFFECT_COMMIT,
                    CAKE__EFFECT_AUTHOR);
    test_close(&site.test);
}

static int publish_features(void *node)
{
    return cake__features_publish(node);
}

/* Node 3 returns without its replica and the feature. Returns how many snapshots it then receives. */
static uint64_t downgrade_after(const char *commands, cake__feature_t feature)
{
    site_t site = {0};
    open_led_site(&site);
    assert_reply(&site, 1, commands, "+OK\r\n");
    crash_node(&site.test, 3);
    disk_lose(&site.test.nodes[3].wal);
    disk_lose(&site.test.nodes[3].snapshots);
    restart(&site.test.voting, 3);
    cake_node_t *node = site.test.voting.cluster.members[3].node;
    node->version.features &= ~(UINT64_C(1) << feature);
    assert_int_equal(cake__run_on_loop(node->env, publish_features, node), 0);
    wait_ms(&site.test, 5000);
    open_redis(&site, 3);
    wait_ms(&site.test, 30000);
    assert_int_equal(count_keys(&site, 3), 1);
    const uint64_t count = stats_on(&site.test, 3).snapshots_received;
    test_close(&site.test);
    return count;
}

static void a_downgraded_member_gets_a_snapshot_instead_of_new_effects(void **state)
{
    assert_int_equal(downgrade_after("RPUSH list a b c d\r\nLTRIM list 1 2\r\n", CAKE__FEATURE_RANGES), 1);
    assert_int_equal(downgrade_after("RPUSH list a b c d\r\nLTRIM list 1 2\r\n", CAKE__FEATURE_PIPELINES), 0);
    assert_int_equal(downgrade_after("SETBIT a 800000 1\r\nCOPY a b\r\nRENAME b a\r\n", CAKE__FEATURE_PIPELINES), 1);
    assert_int_equal(downgrade_after("SET key value\r\n", CAKE__FEATURE_RANGES), 0);
}

static void a_split_group_serves_reads_and_rejects_writes(void **state)
{
    site_t site = {0};
    open_full_site(&site);
    redis_group_on(&site, 1)->is_split = true;
    assert_memory_equal(send_commands(&site, 1, "DEL key1\r\n").reply, "-MISCONF ", 9);
    assert_memory_equal(send_commands(&site, 1, "FLUSHALL\r\n").reply, "-MISCONF ", 9);
    assert_reply(&site, 1, "GET key1\r\n", "$1\r\nx\r\n");
    assert_int_equal(count_keys(&site, 1), KEYS);
    test_close(&site.test);
}

static const char *run_watching(site_t *site, pipeline_t *watch)
{
    const cake__item_t item = {CAKE__ITEM_TRANSACTION, .count = 1, .watches = cake__slice(watch->uses, watch->uses_len),
                               .body = S("*1\r\n$6\r\nDBSIZE\r\n")};
    *watch = send_item(site, 3, item);
    return watch->reply;
}

/* The survivor lacks the value that the first watch has seen, and its version of the key is older than that watch. */
static void a_watch_fails_after_a_rescue(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    assert_reply(&site, 1, "SET balance 100\r\n", "+OK\r\n");
    wait_ms(&site.test, 1000);
    cluster_cut_off(&site.test.voting.cluster, 3, true);
    pipeline_t earlier = send_commands(&site, 1, "SET balance 200\r\nWATCH balance\r\n");
    crash_node(&site.test, 1);
    crash_node(&site.test, 2);
    wait_ms(&site.test, 5000);
    assert_int_equal(cake_group_rescue(redis_group_on(&site, 3)), 0);
    pipeline_t later = send_commands(&site, 3, "INCR visits\r\nINCR visits\r\nWATCH balance\r\n");
    assert_string_equal(run_watching(&site, &earlier), "-" CAKE__WATCH_TOO_OLD "\r\n");
    assert_string_equal(run_watching(&site, &later), "*1\r\n:2\r\n");
    test_close(&site.test);
}

static void a_watch_fails_after_the_group_was_deleted(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    pipeline_t watch = send_commands(&site, 1, "SET other 1\r\nSET balance 100\r\nWATCH balance\r\n");
    assert_int_equal(cake_group_delete(redis_group_on(&site, 1)), 0);
    wait_ms(&site.test, 3000);
    assert_reply(&site, 1, "SET balance 500\r\nSET other 1\r\n", "+OK\r\n");
    assert_string_equal(run_watching(&site, &watch), "-" CAKE__WATCH_TOO_OLD "\r\n");
    test_close(&site.test);
}

static void a_watch_of_a_missing_key_survives_a_restart_from_snapshots(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    pipeline_t untouched = send_commands(&site, 1, "SET other 1\r\nWATCH untouched\r\n");
    pipeline_t deleted = send_commands(&site, 1, "WATCH deleted\r\n");
    assert_reply(&site, 1, "SET deleted 1\r\nDEL deleted\r\n", ":1\r\n");
    wait_ms(&site.test, 1000);
    for (int id = 1; id <= 3; id++)
        assert_int_equal(cake__groups_purge(site.test.nodes[id].groups), 0);
    for (int id = 1; id <= 3; id++) {
        crash_node(&site.test, id);
        restart(&site.test.voting, id);
        open_redis(&site, id);
    }
    wait_ms(&site.test, 10000);
    assert_string_equal(run_watching(&site, &untouched), "*1\r\n:1\r\n");
    assert_string_equal(run_watching(&site, &deleted), "*-1\r\n");
    test_close(&site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(evictions_before_a_slow_command_reach_the_log),
        cmocka_unit_test(evictions_before_a_slow_transaction_reach_the_log),
        cmocka_unit_test(nothing_is_evicted_from_a_broken_dataset),
        cmocka_unit_test(a_command_waits_for_evictions_that_fill_their_entries),
        cmocka_unit_test(a_pipeline_ends_when_its_effects_fill_an_entry),
        cmocka_unit_test(the_leader_frees_the_arguments_of_a_long_command),
        cmocka_unit_test(a_request_waits_for_small_units_that_delete_expired_fields),
        cmocka_unit_test(a_mixed_cluster_gets_only_the_effects_of_earlier_versions),
        cmocka_unit_test(a_downgraded_member_gets_a_snapshot_instead_of_new_effects),
        cmocka_unit_test(a_split_group_serves_reads_and_rejects_writes),
        cmocka_unit_test(a_watch_fails_after_a_rescue),
        cmocka_unit_test(a_watch_fails_after_the_group_was_deleted),
        cmocka_unit_test(a_watch_of_a_missing_key_survives_a_restart_from_snapshots),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
