/* Tests of datacake/consistent.h on three simulated nodes. */
#include "resp/modes/consistent/site_test.h"

#include <datacake/consistent.h>

static void assert_value(cake_redis_t *redis, const char *key, const char *value, uint64_t version)
{
    cake_consistent_result_t *result;
    assert_int_equal(cake_consistent_get(redis, 0, S(key), &result), 0);
    assert_true(cake__slice_equal(result->outcomes[0].entries[0].value, S(value)));
    assert_int_equal(result->outcomes[0].entries[0].version, version);
    cake_consistent_result_free(result);
}

static void conditions_guard_writes_through_any_node(void **state)
{
    site_t site = {0};
    const cake_consistent_condition_t is_new = {.test = CAKE_CONSISTENT_IF_ABSENT};
    const cake_consistent_condition_t is_two = {CAKE_CONSISTENT_IF_VALUE, .value = S("2")};
    uint64_t first, current;
    open_site(&site);
    assert_int_equal(cake_consistent_put(site.redis[1], 0, S("a"), S("1"), 0, &is_new, &first), 0);
    assert_int_equal(cake_consistent_put(site.redis[2], 0, S("a"), S("x"), 0, &is_new, &current), CAKE_ECONFLICT);
    assert_int_equal(current, first);
    assert_value(site.redis[3], "a", "1", first);
    const cake_consistent_condition_t is_first = {CAKE_CONSISTENT_IF_VERSION, .version = first};
    assert_int_equal(cake_consistent_delete(site.redis[3], 0, S("a"), &is_two), CAKE_ECONFLICT);
    assert_int_equal(cake_consistent_put(site.redis[2], 0, S("a"), S("2"), 0, &is_first, &current), 0);
    assert_int_equal(cake_consistent_delete(site.redis[3], 0, S("a"), &is_first), CAKE_ECONFLICT);
    assert_int_equal(cake_consistent_delete(site.redis[3], 0, S("a"), &is_two), 0);
    assert_int_equal(cake_consistent_delete(site.redis[3], 0, S("a"), NULL), CAKE_ENOTFOUND);
    assert_int_equal(cake_consistent_put(site.redis[1], 1, S("a"), S("1"), 0, NULL, NULL), CAKE_EINVAL);
    assert_int_equal(cake_consistent_put(site.redis[1], 0, S("a"), S("1"), UINT64_MAX, NULL, NULL), CAKE_EINVAL);
    test_close(&site.test);
}

static void a_failed_operation_undoes_the_transaction(void **state)
{
    site_t site = {0};
    const cake_consistent_operation_t operations[] = {{CAKE_CONSISTENT_PUT, S("a"), S("2")},
                                                      {CAKE_CONSISTENT_RESTORE, S("b"), S("not a dump")}};
    const cake_consistent_request_t request = {sizeof request, .operations = operations, .operation_count = 2};
    uint64_t version;
    open_site(&site);
    assert_int_equal(cake_consistent_put(site.redis[1], 0, S("a"), S("1"), 0, NULL, &version), 0);
    assert_int_equal(cake_consistent_call(site.redis[2], &request, NULL), CAKE_EINVAL);
    assert_value(site.redis[3], "a", "1", version);
    test_close(&site.test);
}

static void a_scan_has_pages_and_omits_expired_keys(void **state)
{
    static const char *const keys[] = {"a", "b", "b1", "b2", "b3", "c"};
    site_t site = {0};
    cake_consistent_result_t *first, *second;
    open_site(&site);
    for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++)
        assert_int_equal(cake_consistent_put(site.redis[1], 0, S(keys[i]), S(""), i == 2 ? 1 : 0, NULL, NULL), 0);
    wait_ms(&site.test, 2);
    assert_int_equal(cake_consistent_scan(site.redis[2], 0, S("b"), (cake_slice_t){0}, 2, &first), 0);
    assert_true(first->outcomes->count == 2 && first->outcomes->has_more);
    assert_true(cake__slice_equal(first->outcomes->entries[1].key, S("b2")));
    assert_int_equal(cake_consistent_scan(site.redis[3], 0, S("b"), first->outcomes->entries[1].key, 2, &second), 0);
    assert_true(second->outcomes->count == 1 && !second->outcomes->has_more);
    cake_consistent_result_free(first);
    cake_consistent_result_free(second);
    test_close(&site.test);
}

static void a_reply_that_is_too_long_for_the_event_loop_comes_from_a_worker(void **state)
{
    site_t site = {0};
    cake_consistent_operation_t gets[24];
    const cake_consistent_request_t request = {sizeof request, .operations = gets,
                                               .operation_count = CAKE_COUNT_OF(gets)};
    cake_consistent_result_t *result;
    for (size_t i = 0; i < CAKE_COUNT_OF(gets); i++)
        gets[i] = (cake_consistent_operation_t){CAKE_CONSISTENT_GET, S("large")};
    open_led_site(&site);
    assert_reply(&site, 1, "SETRANGE large 999999 x\r\n", ":1000000\r\n");
    assert_int_equal(cake_consistent_call(site.redis[1], &request, &result), 0);
    assert_int_equal(result->outcomes[CAKE_COUNT_OF(gets) - 1].entries[0].value.len, 1000000);
    cake_consistent_result_free(result);
    test_close(&site.test);
}

static void note_error(int err, cake_consistent_result_t *result, void *out)
{
    *(int *)out = err;
    cake_consistent_result_free(result);
}

static void errors_say_whether_a_write_may_have_happened(void **state)
{
    site_t site = {0};
    const cake_consistent_operation_t put = {CAKE_CONSISTENT_PUT, S("a"), S("2")}, get = {.key = S("a")};
    const cake_consistent_request_t write = {sizeof write, .operations = &put, .operation_count = 1};
    const cake_consistent_request_t read = {sizeof read, .operations = &get, .operation_count = 1};
    int write_err = 1, read_err = 1;
    open_site(&site);
    assert_int_equal(cake_consistent_put(site.redis[3], 0, S("a"), S("1"), 0, NULL, NULL), 0);
    cluster_cut_off(&site.test.voting.cluster, 3, true);
    assert_int_equal(cake_consistent_async(site.redis[3], &write, note_error, &write_err), 0);
    assert_int_equal(cake_consistent_async(site.redis[3], &read, note_error, &read_err), 0);
    wait_ms(&site.test, 15000);
    assert_int_equal(write_err, CAKE_EUNCERTAIN);
    assert_int_equal(read_err, CAKE_ENOTENOUGHNODES);
    assert_int_equal(cake_consistent_call(site.redis[3], &write, NULL), CAKE_ENOTENOUGHNODES);
    assert_int_equal(cake_consistent_call(site.redis[1], &write, NULL), 0);
    assert_int_equal(cake_consistent_async(site.redis[3], &write, note_error, &write_err), 0);
    assert_int_equal(cake_redis_close(site.redis[3]), 0);
    wait_ms(&site.test, 1);
    assert_int_equal(write_err, CAKE_ECLOSED);
    test_close(&site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(conditions_guard_writes_through_any_node),
        cmocka_unit_test(a_failed_operation_undoes_the_transaction),
        cmocka_unit_test(a_scan_has_pages_and_omits_expired_keys),
        cmocka_unit_test(a_reply_that_is_too_long_for_the_event_loop_comes_from_a_worker),
        cmocka_unit_test(errors_say_whether_a_write_may_have_happened),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
