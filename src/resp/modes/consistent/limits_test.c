/* These tests check that expiry, eviction, scans and changes of large values stay within their limits. */
#include "resp/modes/consistent/site_test.h"

#include <datacake/consistent.h>

#include "group/replica.h"
#include "types/dataset/checksum.h"
#include "types/dataset/snapshot.h"

/* Runs a command `count` times in a script. The Lua expressions in `arguments` may use the counter i. */
static void repeat_command(site_t *site, int count, const char *arguments)
{
    char command[256];
    (void)snprintf(command, sizeof command, "EVAL \"for i = 1, %d do redis.call(%s) end return 1\" 0\r\n", count,
                   arguments);
    assert_reply(site, 1, command, ":1\r\n");
}

static cake__runner_t *runner_of(const site_t *site)
{
    return server_on(site, 1)->consistent.home.runner;
}

static void limit_memory(const site_t *site, const char *policy)
{
    runner_of(site)->defaults[CAKE__SETTING_MAX_MEMORY] = cake__dataset_bytes(dataset_on(site, 1)) + 2000;
    runner_of(site)->defaults[CAKE__SETTING_POLICY] = (uint64_t)cake__arg_index(S(policy), cake__eviction_policies);
}

static void close_equal_site(site_t *site)
{
    wait_ms(&site->test, 1000);
    for (int id = 2; id <= NODES; id++)
        assert_int_equal(cake__dataset_checksum(dataset_on(site, id)), cake__dataset_checksum(dataset_on(site, 1)));
    test_close(&site->test);
}

/* Returns the size of the log entry of a command. */
static size_t logged_bytes(site_t *site, const char *command, const char *reply)
{
    const cake__raft_log_t *log = &redis_group_on(site, 1)->replica->raft.log;
    assert_reply(site, 1, command, reply);
    return cake__raft_log_at(log, log->last)->data.len;
}

static void a_short_command_logs_little_whatever_the_size_of_its_value(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    repeat_command(&site, 3000, "'RPUSH', 'list', i");
    repeat_command(&site, 3000, "'ZADD', 'sorted', i, i");
    repeat_command(&site, 3000, "'XADD', 'stream', i, 'f', 'v'");
    assert_in_range(logged_bytes(&site, "SETBIT bits 8000000 1\r\n", ":0\r\n"), 1, 200);
    assert_in_range(logged_bytes(&site, "BITFIELD bits SET u16 4 258 GET u8 12\r\n", "*2\r\n:0\r\n:2\r\n"), 1, 200);
    assert_in_range(logged_bytes(&site, "APPEND bits end\r\n", ":1000004\r\n"), 1, 200);
    assert_in_range(logged_bytes(&site, "SETRANGE bits 1000002 NDS\r\n", ":1000005\r\n"), 1, 200);
    assert_reply(&site, 2, "GETRANGE bits -4 -1\r\n", "$4\r\neNDS\r\n");
    assert_in_range(logged_bytes(&site, "COPY bits bits2\r\n", ":1\r\n"), 1, 200);
    assert_in_range(logged_bytes(&site, "COPY list list2\r\n", ":1\r\n"), 1, 200);
    assert_in_range(logged_bytes(&site, "COPY sorted sorted2\r\n", ":1\r\n"), 1, 200);
    assert_in_range(logged_bytes(&site, "COPY stream stream2\r\n", ":1\r\n"), 1, 200);
    assert_in_range(logged_bytes(&site, "LTRIM list 1000 1001\r\n", "+OK\r\n"), 1, 200);
    assert_reply(&site, 2, "LRANGE list 0 -1\r\n", "*2\r\n$4\r\n1001\r\n$4\r\n1002\r\n");
    assert_in_range(logged_bytes(&site, "ZREMRANGEBYSCORE sorted 2 2999\r\n", ":2998\r\n"), 1, 200);
    assert_reply(&site, 2, "ZMSCORE sorted 2999 3000\r\n", "*2\r\n$-1\r\n$4\r\n3000\r\n");
    assert_in_range(logged_bytes(&site, "XTRIM stream MAXLEN 1\r\n", ":2999\r\n"), 1, 200);
    assert_reply(&site, 2, "LINDEX list2 2998\r\n", "$4\r\n2999\r\n");
    assert_reply(&site, 2, "ZRANK sorted2 2999\r\n", ":2998\r\n");
    assert_reply(&site, 2, "XLEN stream2\r\n", ":3000\r\n");
    close_equal_site(&site);
}

/* A replay would otherwise have to repeat any number of copies, because they hardly lengthen the log. */
static void the_clones_between_two_snapshots_are_limited(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    assert_reply(&site, 1, "SETRANGE a 999999 x\r\n", ":1000000\r\n");
    int clones = 0;
    while (logged_bytes(&site, "COPY a b REPLACE\r\n", ":1\r\n") < 200)
        assert_true(++clones < 100);
    assert_true(clones > 60);
    redis_group_on(&site, 1)->replica->is_snapshot_due = true;
    assert_reply(&site, 1, "DEL b\r\n", ":1\r\n");
    wait_ms(&site.test, 2000);
    assert_in_range(logged_bytes(&site, "COPY a b\r\n", ":1\r\n"), 1, 200);
    close_equal_site(&site);
}

static void clones_use_only_a_share_of_the_room_on_the_disk(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    assert_reply(&site, 1, "SETRANGE a 999999 x\r\n", ":1000000\r\n");
    for (int id = 1; id <= NODES; id++)
        site.test.nodes[id].groups->peers->self->room_bytes = 12000000;
    wait_ms(&site.test, 1000);
    assert_in_range(logged_bytes(&site, "COPY a b\r\n", ":1\r\n"), 1, 200);
    assert_true(logged_bytes(&site, "COPY a c\r\n", ":1\r\n") > 1000000);
    close_equal_site(&site);
}

static void a_copy_frees_the_pages_of_the_copy_that_it_replaces(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    repeat_command(&site, 3000, "'HSET', 'hash', i, ('v'):rep(130)");
    for (int i = 0; i < 3; i++)
        assert_reply(&site, 1, "COPY hash copy REPLACE\r\n", ":1\r\n");
    assert_false(cake__garbage_exists(&dataset_on(&site, 1)->garbage));
    close_equal_site(&site);
}

/* Returns whether the leader has marked the entry of the command for a worker. */
static bool is_marked_slow(site_t *site, const char *command, const char *reply)
{
    const cake__raft_log_t *log = &redis_group_on(site, 1)->replica->raft.log;
    cake__group_request_t request;
    cake__group_outcome_t outcome;
    assert_reply(site, 1, command, reply);
    assert_true(cake__group_entry_decode(cake__raft_log_at(log, log->last), &request, &(uint64_t){0}));
    assert_true(cake__group_outcome_decode(request.items, &outcome));
    return *(const uint8_t *)outcome.effects.data == CAKE__EFFECT_SLOW;
}

static void work_that_the_log_does_not_show_is_marked_if_all_nodes_know_the_mark(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    repeat_command(&site, 500, "'SADD', 'integers', i");
    repeat_command(&site, 4, "'RPUSH', 'list', string.rep('x', 40000)");
    runner_of(&site)->loop_budget = 400;
    assert_false(is_marked_slow(&site, "SET short 1\r\n", "+OK\r\n"));
    assert_true(is_marked_slow(&site, "DEL integers\r\n", ":1\r\n"));
    assert_reply(&site, 1, "SETRANGE large 1999 x\r\n", ":2000\r\n");
    assert_true(is_marked_slow(&site, "COPY large copy\r\n", ":1\r\n"));
    assert_true(is_marked_slow(&site, "LTRIM list 0 1\r\n", "+OK\r\n"));
    assert_true(is_marked_slow(&site, "SETRANGE new 50000 x\r\n", ":50001\r\n"));
    server_on(&site, 1)->store->node->version.features &= ~(UINT64_C(1) << CAKE__FEATURE_RANGES);
    assert_false(is_marked_slow(&site, "SETRANGE old 50000 x\r\n", ":50001\r\n"));
    close_equal_site(&site);
}

static void a_mass_expiry_runs_in_small_units(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    runner_of(&site)->keys_per_unit = 10;
    repeat_command(&site, 500, "'HSETEX', 'hash', 'PX', 500, 'FIELDS', 1, i, i");
    const uint64_t version = dataset_on(&site, 1)->version;
    wait_ms(&site.test, 3000);
    assert_int_equal(dataset_on(&site, 1)->dbs[0]->objects.count, 0);
    assert_in_range(dataset_on(&site, 1)->version - version, 50, 60);
    repeat_command(&site, 1500, "'SET', i, i, 'PX', 1");
    assert_reply(&site, 1, "SET lasting 1\r\nDBSIZE\r\n", ":1\r\n");
    close_equal_site(&site);
}

static void a_command_waits_for_small_units_if_many_fields_have_expired(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    runner_of(&site)->keys_per_unit = 10;
    assert_reply(&site, 1, "HSET hash lasting 1\r\n", ":1\r\n");
    repeat_command(&site, 2000, "'HSETEX', 'hash', 'PX', 1, 'FIELDS', 1, i, i");
    const uint64_t version = dataset_on(&site, 1)->version;
    assert_reply(&site, 1, "EVAL \"redis.call('INCR', 'n') return redis.pcall('HLEN', 'hash')\" 0\r\n", ":1\r\n");
    assert_in_range(dataset_on(&site, 1)->version - version, 150, 201);
    assert_reply(&site, 1, "INCR n\r\n", ":2\r\n");
    close_equal_site(&site);
}

/* The timer deletes the keys in the order of their names, so it reaches this one last. */
static void a_lookup_deletes_an_expired_key_before_the_timer_does(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    runner_of(&site)->keys_per_unit = 1;
    repeat_command(&site, 1500, "'SET', i, i, 'PX', 1");
    assert_reply(&site, 1, "EXISTS 999\r\n", ":0\r\n");
    assert_non_null(cake__dataset_find(dataset_on(&site, 1), 0, cake__slice_str("998")));
    assert_null(cake__dataset_find(dataset_on(&site, 1), 0, cake__slice_str("999")));
    test_close(&site.test);
}

/* The first deletion copies the segment of the key table, which takes more operations than the unit has. */
static void a_unit_of_expiry_ends_after_a_costly_deletion(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    repeat_command(&site, 600, "'SET', i, i, 'EX', 1000");
    cake__runner_t *runner = runner_of(&site);
    cake__dataset_t *dataset = dataset_on(&site, 1);
    cake__dataset_view_t *view = cake__dataset_freeze(dataset);
    runner->keys_per_unit = 16;
    runner->context.txn.now_ms += 2000000;
    runner->direct.effects = (cake__effect_writer_t){.bytes.alloc = &cake__libc_alloc};
    cake__runner_begin_unit(runner);
    cake__runner_expire(runner);
    assert_int_equal(dataset->dbs[0]->objects.count, 599);
    cake__dataset_roll_back(dataset);
    cake__dataset_release(view);
    cake__buf_free(&runner->direct.effects.bytes);
    close_equal_site(&site);
}

static void the_ttl_of_a_field_does_not_stop_eviction(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    assert_reply(&site, 1, "HSETEX hash EX 600 FIELDS 1 f v\r\n", ":1\r\n");
    limit_memory(&site, "volatile-ttl");
    repeat_command(&site, 100, "'SET', i, i, 'EX', 3600 + i");
    assert_reply(&site, 1, "SET more 1\r\n", "+OK\r\n");
    assert_reply(&site, 1, "EXISTS 1\r\n", ":0\r\n");
    assert_reply(&site, 1, "EXISTS hash 100\r\n", ":2\r\n");
    close_equal_site(&site);
}

static void lfu_keeps_a_frequently_used_key_that_lru_would_evict(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    repeat_command(&site, 100, "'SET', i, i");
    limit_memory(&site, "allkeys-lfu");
    assert_reply(&site, 1, "SET hot 1\r\nOBJECT FREQ hot\r\n", ":5\r\n");
    assert_reply(&site, 1, "INCR hot\r\nOBJECT FREQ hot\r\n", ":6\r\n");
    repeat_command(&site, 1000, "'GET', 'hot'");
    wait_ms(&site.test, 2000);
    for (int round = 0; round < 20; round++)
        repeat_command(&site, 100, "'SET', i .. redis.call('TIME')[2], i");
    assert_in_range(runner_of(&site)->status.evicted_keys, 1000, 2100);
    assert_reply(&site, 1, "EXISTS hot\r\n", ":1\r\n");
    close_equal_site(&site);
}

static void an_ordered_scan_sorts_the_keys_in_several_requests_and_follows_later_writes(void **state)
{
    site_t site = {0};
    cake_consistent_result_t *result;
    open_led_site(&site);
    repeat_command(&site, 300, "'SET', 1000 + i, i");
    runner_of(&site)->loop_budget = 100;
    for (int round = 0; round < 2; round++) {
        assert_int_equal(cake_consistent_scan(site.redis[2], 0, S(""), (cake_slice_t){0}, 0, &result), 0);
        assert_int_equal(result->outcomes->count, 300);
        assert_true(cake__slice_equal(result->outcomes->entries[0].key, S(round == 0 ? "1001" : "1002")));
        for (size_t i = 1; i < 300; i++)
            assert_true(cake__slice_compare(result->outcomes->entries[i - 1].key, result->outcomes->entries[i].key) <
                        0);
        cake_consistent_result_free(result);
        assert_reply(&site, 1, "DEL 1001\r\nSET 1100x 1\r\n", "+OK\r\n");
    }
    wait_ms(&site.test, 301000);
    assert_int_equal(dataset_on(&site, 1)->dbs[0]->by_name.count, 0);
    close_equal_site(&site);
}

/* Between two pages, 12 members arrive at the end, and the 12 oldest leave. */
static void a_scan_of_members_ends_although_names_keep_growing(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    repeat_command(&site, 200, "'SADD', 'set', 'm' .. 10000 + i");
    assert_reply(&site, 1,
                 "EVAL \"local cursor, n = '0', 10000 for page = 1, 100 do "
                 "cursor = redis.call('SSCAN', 'set', cursor, 'COUNT', 10)[1] if cursor == '0' then return page end "
                 "for i = 1, 12 do n = n + 1 redis.call('SADD', 'set', 'm' .. n + 200) "
                 "redis.call('SREM', 'set', 'm' .. n) end end\" 0\r\n",
                 ":20\r\n");
    close_equal_site(&site);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_short_command_logs_little_whatever_the_size_of_its_value),
        cmocka_unit_test(the_clones_between_two_snapshots_are_limited),
        cmocka_unit_test(clones_use_only_a_share_of_the_room_on_the_disk),
        cmocka_unit_test(a_copy_frees_the_pages_of_the_copy_that_it_replaces),
        cmocka_unit_test(work_that_the_log_does_not_show_is_marked_if_all_nodes_know_the_mark),
        cmocka_unit_test(a_mass_expiry_runs_in_small_units),
        cmocka_unit_test(a_command_waits_for_small_units_if_many_fields_have_expired),
        cmocka_unit_test(a_lookup_deletes_an_expired_key_before_the_timer_does),
        cmocka_unit_test(a_unit_of_expiry_ends_after_a_costly_deletion),
        cmocka_unit_test(the_ttl_of_a_field_does_not_stop_eviction),
        cmocka_unit_test(lfu_keeps_a_frequently_used_key_that_lru_would_evict),
        cmocka_unit_test(an_ordered_scan_sorts_the_keys_in_several_requests_and_follows_later_writes),
        cmocka_unit_test(a_scan_of_members_ends_although_names_keep_growing),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
