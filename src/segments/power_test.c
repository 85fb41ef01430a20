/* These tests cut the power, kill the process and fail each call that changes a file. The segments are tiny, so that
 * most faults hit the creation or deletion of a segment, or the moving of rows.
 *
 * ctest: no-tsan: one thread */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include <datacake/sqlite.h>

#include "segments/segments.h"
#include "disk/power_test.h"

#define NEW_VERSION 2u

static int open_sqlite(const char *dir, cake_storage_t **storage)
{
    const cake_log_t log = {cake__test_log, NULL, CAKE_LOG_WARN};
    return cake_sqlite_open(dir, &(cake_sqlite_options_t){.size = sizeof(cake_sqlite_options_t), .log = &log}, storage);
}

static int open_previous(const char *dir, cake_storage_t **storage, void *arg)
{
    return open_sqlite(dir, storage);
}

static int open_dir(const char *dir, cake_storage_t **storage)
{
    const cake_log_t log = {cake__test_log, NULL, CAKE_LOG_WARN};
    const cake__segments_settings_t settings = {.given = {.log = &log, .open_previous = open_previous},
                                                .segment_bytes = 2048,
                                                .avoids_direct_io = true,
                                                .has_no_thread = true};
    return cake__segments_open(dir, &settings, storage);
}

static void make_old(const char *dir, crash_model_t *model)
{
    cake_storage_t *storage = NULL;
    assert_int_equal(open_sqlite(dir, &storage), 0);
    while (model->last < POWER_BATCHES)
        assert_int_equal(crash_write(storage, model->last + 1, model), 0);
    cake_storage_close(storage);
}

static unsigned version_of(const char *dir)
{
    return cake_segments_exist(dir) ? NEW_VERSION : 1;
}

static const power_versions_t versions = {make_old, open_sqlite, open_dir, version_of, 1, NEW_VERSION};

/* Returns how many calls a purge of all erased rows has made. */
static uint64_t purge_once(uint64_t nth, fault_t fault, fate_t fate)
{
    cake__test_dir_t dir;
    crash_model_t model;
    cake__random_t random;
    cake_storage_t *storage = NULL;
    cake__test_dir_make(&dir);
    crash_model_init(&model);
    cake__random_init(&random, nth * FATES + fate);
    assert_int_equal(open_dir(dir.path, &storage), 0);
    while (model.last < 14)
        assert_int_equal(crash_write(storage, model.last + 1, &model), 0);
    cake__segments_t *segments = cake__segments_of(storage);
    segments->reclaimer.purge_until = segments->last->number;
    calls_arm(nth, fault);
    while (cake__segments_purge(segments))
        continue;
    const uint64_t count = calls.calls;
    for (unsigned i = 0; i < 3 && fault != FAULT_POWER; i++)
        (void)crash_write(storage, model.last + 1, &model);
    calls_end_process(storage);
    calls_settle(dir.path, fate, &random);
    cake_storage_close(crash_reopen(open_dir, dir.path, &model, model.last));
    cake__test_dir_remove(&dir);
    return count;
}

static void survives_a_fault_in_each_call_of_a_purge(void **state)
{
    static const fault_t faults[] = {FAULT_EIO, FAULT_ENOSPC, FAULT_SHORT, FAULT_TWICE};
    const uint64_t count = purge_once(0, FAULT_NONE, FATE_KEEP_ALL);
    assert_true(count > 20);
    for (uint64_t nth = 1; nth <= count; nth++) {
        for (unsigned way = 0; way < 2 * FATES; way++) {
            if (power_takes(nth, way, CAKE_TEST_PART))
                (void)purge_once(nth, way < FATES ? FAULT_POWER : faults[way - FATES],
                                 (fate_t)((way + way / FATES * nth) % FATES));
        }
    }
}

/* The page cache shows a large frame whose fsync has failed, and the next process builds on that frame. */
static void rewrites_a_frame_that_was_never_synced(void **state)
{
    static const uint8_t large[5 * CAKE__SEGMENTS_BLOCK_BYTES] = {1};
    cake__test_dir_t dir;
    cake__suite_t suite = {.keeps = true};
    const cake_slice_t key = cake__slice_str("key"), value = cake__slice(large, sizeof large);
    cake__test_dir_make(&dir);
    calls_arm(0, FAULT_NONE);
    assert_int_equal(open_dir(dir.path, &suite.storage), 0);
    calls_arm(2, FAULT_TWICE); /* The fsync fails, and so does the truncation. */
    assert_int_equal(cake__suite_commit_one(&suite, cake__suite_put("rows", key, value, 1)), CAKE_EIO);
    calls_end_process(suite.storage);
    assert_int_equal(open_dir(dir.path, &suite.storage), 0);
    cake__suite_expect_live(&suite, "rows", key, value, 1);
    assert_int_equal(cake__suite_commit_one(&suite, cake__suite_put("other", key, key, 1)), 0);
    calls_end_process(suite.storage);
    calls_settle(dir.path, FATE_DROP_ALL, &(cake__random_t){{0}});
    assert_int_equal(open_dir(dir.path, &suite.storage), 0);
    cake__suite_expect_live(&suite, "rows", key, value, 1);
    cake__suite_expect_live(&suite, "other", key, key, 1);
    assert_string_equal(suite.why, "");
    cake_storage_close(suite.storage);
    cake__test_dir_remove(&dir);
}

/* The failed attempt may have created the next segment, whose header fixes the length of the current one. */
static void writes_after_a_failed_start_of_a_segment_survive(void **state)
{
    const cake_slice_t key = cake__slice_str("key");
    for (uint64_t nth = 1; nth <= 3; nth++) {
        cake__test_dir_t dir;
        cake__suite_t suite = {.keeps = true};
        cake__test_dir_make(&dir);
        assert_int_equal(open_dir(dir.path, &suite.storage), 0);
        calls_arm(nth, FAULT_EIO);
        assert_int_equal(cake__segments_roll(cake__segments_of(suite.storage)), CAKE_EIO);
        assert_int_equal(cake__suite_commit_one(&suite, cake__suite_put("rows", key, key, 1)), 0);
        calls_end_process(suite.storage);
        calls_forget();
        assert_int_equal(open_dir(dir.path, &suite.storage), 0);
        power_expect_rows(suite.storage, "rows", "key");
        cake_storage_close(suite.storage);
        cake__test_dir_remove(&dir);
    }
}

static void only_an_erasure_gets_the_reserve(void **state)
{
    const cake_slice_t key = cake__slice_str("key");
    cake__test_dir_t dir;
    cake__suite_t suite = {.keeps = true};
    cake__test_dir_make(&dir);
    assert_int_equal(open_dir(dir.path, &suite.storage), 0);
    cake__segments_t *segments = cake__segments_of(suite.storage);
    assert_int_equal(cake__suite_commit_one(&suite, cake__suite_put("rows", key, key, 1)), 0);
    calls_arm(1, FAULT_ENOSPC);
    assert_int_equal(cake__suite_commit_one(&suite, cake__suite_put("rows", key, key, 2)), CAKE_ENOSPC);
    calls_arm(1, FAULT_ENOSPC);
    assert_int_equal(cake__suite_commit_one(&suite, cake__suite_erase("rows", key)), 0);
    assert_false(cake__path_exists(segments->appender.reserve.path));
    while (cake__segments_purge(segments))
        continue;
    assert_true(cake__path_exists(segments->appender.reserve.path));
    cake_storage_close(suite.storage);
    calls_forget();
    cake__test_dir_remove(&dir);
}

static void a_move_that_frees_nothing_leaves_the_reserve_alone(void **state)
{
    static const uint8_t large[CAKE__SEGMENTS_RESERVE_BYTES];
    const cake_slice_t key = cake__slice_str("key"), value = cake__slice(large, sizeof large);
    cake__test_dir_t dir;
    cake__suite_t suite = {.keeps = true};
    cake__test_dir_make(&dir);
    assert_int_equal(open_dir(dir.path, &suite.storage), 0);
    cake__segments_t *segments = cake__segments_of(suite.storage);
    assert_int_equal(cake__suite_commit_one(&suite, cake__suite_put("rows", key, value, 1)), 0);
    assert_int_equal(cake__segments_roll(segments), 0);
    segments->reclaimer.purge_until = segments->first->number;
    calls_arm(1, FAULT_FULL);
    assert_false(cake__segments_purge(segments));
    assert_true(segments->reclaimer.has_failed);
    assert_true(cake__path_exists(segments->appender.reserve.path));
    cake_storage_close(suite.storage);
    calls_forget();
    cake__test_dir_remove(&dir);
}

static void a_full_disk_leaves_the_previous_files_alone(void **state)
{
    cake__test_dir_t dir;
    crash_model_t model;
    cake_storage_t *storage = NULL;
    cake__buf_t numbers = {.alloc = &cake__libc_alloc};
    cake__test_dir_make(&dir);
    bool is_explained = false;
    for (uint64_t nth = 1; !is_explained; nth++) {
        assert_in_range(nth, 1, 40);
        cake__test_dir_clear(&dir);
        crash_model_init(&model);
        make_old(dir.path, &model);
        calls_arm(nth, FAULT_ENOSPC);
        const int err = open_dir(dir.path, &storage);
        cake_storage_close(storage);
        calls_forget();
        is_explained = err == CAKE_ENOSPC && strstr(cake__test_said, "MiB are needed") != NULL;
    }
    assert_int_equal(cake__segments_list(dir.path, &numbers), 0);
    assert_int_equal(numbers.len, 0);
    cake_storage_close(crash_reopen(open_sqlite, dir.path, &model, model.last));
    cake__test_dir_remove(&dir);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(survives_a_fault_in_each_call_of_a_purge),
        cmocka_unit_test(rewrites_a_frame_that_was_never_synced),
        cmocka_unit_test(writes_after_a_failed_start_of_a_segment_survive),
        cmocka_unit_test(only_an_erasure_gets_the_reserve),
        cmocka_unit_test(a_move_that_frees_nothing_leaves_the_reserve_alone),
        cmocka_unit_test(a_full_disk_leaves_the_previous_files_alone),
    };
    calls.undoes_removals = true;
    const int failures = power_main(open_dir, &versions);
    return failures + cmocka_run_group_tests(tests, NULL, NULL);
}
