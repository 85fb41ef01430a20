/* These tests check that a file returns the space of erased rows.
 *
 * ctest: no-tsan: one thread */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

#include "sqlite/sqlite.h"
#include "sqlite/version_test.h"
#include "disk/shrink_test.h"

static int open_dir(const char *dir, const cake_log_t *log, cake_storage_t **storage)
{
    cake_sqlite_options_t options = CAKE_SQLITE_OPTIONS_INIT;
    options.log = log;
    return cake_sqlite_open(dir, &options, storage);
}

static cake__shrinker_t *shrinker_of(cake_storage_t *storage)
{
    return &cake__sqlite_of(storage)->lanes[0].shrinker;
}

static void remove_auto_vacuum(const char *dir)
{
    version_exec(dir, "PRAGMA auto_vacuum = NONE; VACUUM");
    assert_int_equal(version_number(dir, "PRAGMA auto_vacuum"), 0);
}

static shrink_kind_t new_kind = {"lane-000.sqlite", open_dir, shrinker_of, NULL};
static shrink_kind_t old_kind = {"lane-000.sqlite", open_dir, shrinker_of, remove_auto_vacuum};

static cake__sqlite_lane_t *lane_of(const shrink_fixture_t *fixture)
{
    return &cake__sqlite_of(fixture->storage)->lanes[0];
}

/* The connection stands for another program, and waits for no lock. */
static sqlite3 *connect_other(const shrink_fixture_t *fixture)
{
    sqlite3 *db;
    assert_int_equal(sqlite3_open(lane_of(fixture)->path, &db), SQLITE_OK);
    return db;
}

static void discard(shrink_fixture_t *fixture)
{
    cake_storage_close(fixture->storage);
    cake__test_dir_remove(&fixture->dir);
}

static void a_read_that_begins_during_a_pass_does_not_grow_the_log(void **state)
{
    shrink_fixture_t fixture;
    shrink_fill(&fixture, &new_kind, SHRINK_SMALL);
    shrink_erase_half(&fixture);
    cake__sqlite_lane_t *lane = lane_of(&fixture);
    while (lane->shrink.next_rowid == 0)
        assert_true(shrink_turn(&fixture));
    lane->storage->checkpoint_pages = 200;
    sqlite3 *other = connect_other(&fixture);
    assert_int_equal(cake__sqlite_exec(other, "BEGIN; SELECT * FROM lane", NULL), 0);
    for (unsigned i = 0; i < 100; i++)
        assert_true(shrink_turn(&fixture));
    assert_in_range(lane->wal_pages, 1, 1000);
    sqlite3_close(other);
    shrink_finish(&fixture);
}

static void a_failed_checkpoint_is_retried_after_a_long_pause(void **state)
{
    shrink_fixture_t fixture;
    shrink_fill(&fixture, &new_kind, SHRINK_SMALL);
    shrink_erase_half(&fixture);
    shrink_write(&fixture, 0, true);
    calls_arm(1, FAULT_DEAD);
    const uint64_t pause_ms = cake__shrinker_turn(shrinker_of(fixture.storage), fixture.now_ms);
    calls_arm(0, FAULT_NONE);
    calls_forget();
    assert_int_equal(pause_ms, 30000);
    discard(&fixture);
}

/* Every checkpoint resets the count of synced commits. */
static void few_deletes_are_sampled_late(void **state)
{
    shrink_fixture_t fixture;
    shrink_fill(&fixture, &new_kind, SHRINK_SMALL);
    for (int i = 1; i <= 10; i++) {
        const cake_write_t erase = cake__suite_erase("a", cake__slice_str("1"));
        const cake_batch_t batch = {.writes = &erase, .write_count = 1};
        assert_int_equal(fixture.storage->ops->write(fixture.storage, &batch), 0);
        (void)shrink_turn(&fixture);
        assert_int_equal(lane_of(&fixture)->synced_commits, i);
    }
    while (shrink_turn(&fixture))
        assert_in_range(fixture.now_ms, 0, 30000);
    assert_int_equal(lane_of(&fixture)->synced_commits, 0);
    discard(&fixture);
}

/* ---- Holes ------------------------------------------------------------------------------------------------------- */

/* The spy counts the writer's reads of the database file, and lets another program write after the read of a trunk. */
static struct spy {
    sqlite3_io_methods methods;
    const sqlite3_io_methods *own;
    unsigned reads;
    sqlite3 *other;
    bool has_committed;
} spy;

#define OTHER_VALUE "CAST(printf('%.*c', 9000000, 'x') AS BLOB)"

static void let_other_write(void)
{
    static const char sql[] = "REPLACE INTO metas (name, value) VALUES (x'78', " OTHER_VALUE "); PRAGMA wal_checkpoint";
    spy.has_committed = sqlite3_exec(spy.other, sql, NULL, NULL, NULL) == SQLITE_OK;
}

static int spy_on_read(sqlite3_file *file, void *to, int len, sqlite3_int64 at)
{
    const int code = spy.own->xRead(file, to, len, at);
    spy.reads++;
    if (spy.other != NULL && at > 0 && !spy.has_committed)
        let_other_write();
    return code;
}

static void start_spy(cake__sqlite_lane_t *lane, sqlite3 *other)
{
    spy = (struct spy){.methods = *lane->file->pMethods, .own = lane->file->pMethods, .other = other};
    spy.methods.xRead = spy_on_read;
    lane->file->pMethods = &spy.methods;
}

static int write_before_begin(unsigned event, void *arg, void *statement, void *text)
{
    if (strcmp(text, "BEGIN IMMEDIATE") == 0)
        let_other_write();
    return 0;
}

static void holes_spare_the_commits_of_another_program(void **state)
{
    shrink_fixture_t fixture;
    bool is_last = false;
    int64_t damaged = -1;
    shrink_fill(&fixture, &old_kind, SHRINK_LARGE);
    shrink_erase_half(&fixture);
    cake__sqlite_lane_t *lane = lane_of(&fixture);
    start_spy(lane, connect_other(&fixture));
    assert_int_equal(cake__sqlite_holes_punch(lane, &is_last), 0);
    lane->file->pMethods = spy.own;
    assert_false(spy.has_committed);

    sqlite3_trace_v2(lane->db, SQLITE_TRACE_STMT, write_before_begin, NULL);
    assert_int_equal(cake__sqlite_holes_punch(lane, &is_last), CAKE_EBUSY);
    sqlite3_trace_v2(lane->db, 0, NULL, NULL);
    assert_true(spy.has_committed);
    sqlite3_close(spy.other);
    for (is_last = false; !is_last;)
        assert_int_equal(cake__sqlite_holes_punch(lane, &is_last), 0);
    static const char sql[] = "SELECT count(*) FROM metas WHERE name = x'78' AND value != " OTHER_VALUE;
    assert_int_equal(cake__sqlite_number(lane->db, sql, &damaged), 0);
    assert_int_equal(damaged, 0);
    shrink_check_rows(&fixture);
    discard(&fixture);
}

static void a_step_reads_one_trunk(void **state)
{
    shrink_fixture_t fixture;
    shrink_fill(&fixture, &old_kind, SHRINK_LARGE);
    shrink_erase_half(&fixture);
    cake__sqlite_lane_t *lane = lane_of(&fixture);
    for (bool is_last = false; !is_last;) {
        start_spy(lane, NULL);
        assert_int_equal(cake__sqlite_holes_punch(lane, &is_last), 0);
        lane->file->pMethods = spy.own;
        assert_in_range(spy.reads, 1, 2); /* The first step also reads the header. */
    }
    discard(&fixture);
}

static void writes_may_reuse_the_next_trunk(void **state)
{
    shrink_fixture_t fixture;
    bool is_last = false;
    shrink_fill(&fixture, &old_kind, SHRINK_LARGE);
    shrink_erase_half(&fixture);
    assert_int_equal(cake__sqlite_holes_punch(lane_of(&fixture), &is_last), 0);
    assert_false(is_last);
    fixture.full_bytes = 0; /* The erased rows are written again. */
    shrink_write_all(&fixture, false);
    while (!is_last)
        assert_int_equal(cake__sqlite_holes_punch(lane_of(&fixture), &is_last), 0);
    shrink_erase_half(&fixture);
    shrink_finish(&fixture);
}

static void rows_are_not_repacked_without_holes(void **state)
{
    shrink_fixture_t fixture;
    shrink_fill(&fixture, &old_kind, SHRINK_SMALL);
    shrink_erase_half(&fixture);
    calls.lacks_holes = true;
    while (shrink_turn(&fixture))
        continue;
    calls.lacks_holes = false;
    assert_true(shrinker_of(fixture.storage)->finished_ms > 0);
    assert_int_equal(lane_of(&fixture)->shrink.next_rowid, 0);
    discard(&fixture);
}

static void the_option_turns_shrinking_off(void **state)
{
    const cake_sqlite_options_t options = {.size = sizeof options, .never_shrinks = true};
    shrink_fixture_t fixture;
    cake__test_dir_make(&fixture.dir);
    assert_int_equal(cake_sqlite_open(fixture.dir.path, &options, &fixture.storage), 0);
    assert_null(shrinker_of(fixture.storage)->ops);
    discard(&fixture);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_read_that_begins_during_a_pass_does_not_grow_the_log),
                                       cmocka_unit_test(a_failed_checkpoint_is_retried_after_a_long_pause),
                                       cmocka_unit_test(few_deletes_are_sampled_late),
                                       cmocka_unit_test(holes_spare_the_commits_of_another_program),
                                       cmocka_unit_test(a_step_reads_one_trunk),
                                       cmocka_unit_test(writes_may_reuse_the_next_trunk),
                                       cmocka_unit_test(rows_are_not_repacked_without_holes),
                                       cmocka_unit_test(the_option_turns_shrinking_off)};
    const int failures = shrink_main(&new_kind) + shrink_main(&old_kind);
    return failures + cmocka_run_group_tests(tests, NULL, NULL);
}
