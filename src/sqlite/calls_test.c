/* Power cuts, kills, full disks and I/O errors at every system call of SQLite that changes a file.
 *
 * ctest: no-tsan: one thread */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "sqlite/sqlite.h"
#include "sqlite/version_test.h"
#include "disk/power_test.h"

#define CHECKPOINT_PAGES 40    /* so that the log is merged and starts over within a few batches */
#define ROOM_STEP        16384 /* few calls each time */
#define PAGES_TO_RETRY   1010  /* after so many a merge that did not finish is tried again */

static int open_dir(const char *dir, cake_storage_t **storage)
{
    cake_log_t log = {cake__test_log, NULL, CAKE_LOG_WARN};
    cake__sqlite_settings_t settings = {CAKE_SQLITE_OPTIONS_INIT, &cake__sqlite_schema, CHECKPOINT_PAGES, ROOM_STEP};
    settings.given.log = &log;
    return cake__sqlite_open(dir, &settings, storage);
}

static void make_old(const char *dir, crash_model_t *model)
{
    cake_storage_t *storage = NULL;
    assert_int_equal(open_dir(dir, &storage), 0);
    while (model->last < POWER_BATCHES)
        assert_int_equal(crash_write(storage, model->last + 1, model), 0);
    cake_storage_close(storage);
}

/* Of a later version, whose second step changes every row. */
static int open_new(const char *dir, cake_storage_t **storage)
{
    static const char *const more[] = {
        "ALTER TABLE documents ADD COLUMN expires INTEGER; CREATE INDEX expiring ON documents (expires)",
        "UPDATE documents SET expires = hlc >> 16; CREATE TABLE done (rows INTEGER) STRICT;"
        " INSERT INTO done SELECT count(expires) FROM documents"};
    cake_log_t log = {cake__test_log, NULL, CAKE_LOG_WARN};
    return version_open(dir, more, CAKE_COUNT_OF(more), &log, storage);
}

static unsigned version_of(const char *dir)
{
    static const char *const has_column[] = {
        "SELECT count(*) FROM pragma_table_info('documents') WHERE name = 'expires'",
        "SELECT count(*) FROM sqlite_schema WHERE name = 'done'"};
    unsigned version = version_number(dir, "PRAGMA user_version");
    for (unsigned i = 0; i < 2; i++)
        assert_int_equal(version_number(dir, has_column[i]), version > (unsigned)cake__sqlite_schema.version + i);
    return version;
}

static cake_storage_t *open_two_lanes(const char *dir)
{
    cake_log_t log = {cake__test_log, NULL, CAKE_LOG_WARN};
    cake__sqlite_settings_t settings = {CAKE_SQLITE_OPTIONS_INIT, &cake__sqlite_schema, CHECKPOINT_PAGES, ROOM_STEP};
    cake_storage_t *storage;
    settings.given.log = &log;
    settings.given.lanes = 2;
    assert_int_equal(cake__sqlite_open(dir, &settings, &storage), 0);
    return storage;
}

static int put_pages_in_lane_1(cake_storage_t *storage, const char *name, size_t pages)
{
    static char value[PAGES_TO_RETRY * 4096 + 1];
    const cake_meta_write_t meta = {cake__slice_str(name), cake__slice(value, pages * 4096 + 1)};
    return storage->ops->write(storage, &(cake_batch_t){.lane = 1, .metas = &meta, .meta_count = 1});
}

static int put_in_lane_1(cake_storage_t *storage, const char *name)
{
    return put_pages_in_lane_1(storage, name, 0);
}

static int count_meta(void *count, cake_slice_t name, cake_slice_t value)
{
    (void)name, (void)value;
    ++*(unsigned *)count;
    return 0;
}

static unsigned count_in_lane_1(cake_storage_t *storage)
{
    unsigned count = 0;
    assert_int_equal(storage->ops->metas(storage, 1, cake__slice(NULL, 0), count_meta, &count), 0);
    return count;
}

static void cut_power_and_count(const char *dir, unsigned count)
{
    char report[256] = "";
    calls_settle(dir, FATE_DROP_ALL, &(cake__random_t){{0}});
    cake_storage_t *storage = open_two_lanes(dir);
    (void)storage->ops->check(storage, report, sizeof report);
    assert_string_equal(report, "");
    assert_int_equal(count_in_lane_1(storage), count);
    cake_storage_close(storage);
}

/* Another program, such as a shell, in the midst of a read: the log cannot start over. */
static sqlite3 *begin_to_read_lane_1(const char *dir)
{
    char path[CAKE__PATH_MAX];
    sqlite3 *db;
    assert_int_equal(cake__path_join(path, dir, "lane-001.sqlite"), 0);
    assert_int_equal(sqlite3_open_v2(path, &db, SQLITE_OPEN_READONLY, NULL), SQLITE_OK);
    assert_int_equal(sqlite3_exec(db, "BEGIN; SELECT count(*) FROM metas", NULL, NULL, NULL), SQLITE_OK);
    return db;
}

/* Makes dir. Its process commits once, and ends after a second commit whose nth call fails. Returns what that gave.
 * *reader begins between the two; NULL: nobody reads. */
static int leave_a_failed_commit(cake__test_dir_t *dir, uint64_t nth, size_t pages, sqlite3 **reader)
{
    cake__test_dir_make(dir);
    cake_storage_t *storage = open_two_lanes(dir->path);
    assert_int_equal(put_in_lane_1(storage, "first"), 0);
    if (reader != NULL)
        *reader = begin_to_read_lane_1(dir->path);
    calls_arm(nth, FAULT_EIO);
    int err = put_pages_in_lane_1(storage, "second", pages);
    calls_end_process(storage);
    return err;
}

/* A commit whose sync has failed is in the log as the next process reads it, but never on the disk: there the log ends
 * before it, and before all that follows. Not in lane 0, which is opened twice, and merged in between. */
static void follow_a_failed_commit(bool has_reader)
{
    int err = CAKE_EIO;
    for (uint64_t nth = 1; err != 0; nth++) {
        cake__test_dir_t dir;
        err = leave_a_failed_commit(&dir, nth, 0, NULL);
        sqlite3 *reader = has_reader ? begin_to_read_lane_1(dir.path) : NULL;
        cake_storage_t *storage = open_two_lanes(dir.path);
        assert_int_equal(put_in_lane_1(storage, "third"), 0);
        unsigned count = count_in_lane_1(storage);
        sqlite3_close(reader);
        calls_end_process(storage);
        cut_power_and_count(dir.path, count);
        cake__test_dir_remove(&dir);
    }
}

static void no_commit_follows_one_that_the_disk_has_not(void **state)
{
    (void)state;
    follow_a_failed_commit(false);
}

static void nor_does_one_while_another_program_reads(void **state)
{
    (void)state;
    follow_a_failed_commit(true);
}

/* If it were merged, a power cut would lay the older pages of the log over some of its pages. */
static void no_commit_is_merged_that_the_disk_has_not(void **state)
{
    (void)state;
    int err = CAKE_EIO;
    for (uint64_t nth = 1; err != 0; nth++) {
        cake__test_dir_t dir;
        err = leave_a_failed_commit(&dir, nth, 5, NULL);
        cake_storage_t *storage = open_two_lanes(dir.path);
        unsigned count = count_in_lane_1(storage);
        sqlite3 *reader = begin_to_read_lane_1(dir.path); /* or closing would remove the log */
        calls_end_process(storage);
        sqlite3_close(reader);
        cut_power_and_count(dir.path, count);
        cake__test_dir_remove(&dir);
    }
}

/* The reader keeps the log's index, so the next process does not see the failed commit, and has nothing to remove. */
static void a_failed_commit_stays_away_after_a_restart(void **state)
{
    (void)state;
    const cake_meta_write_t removal = {cake__slice_str("second"), cake__slice(NULL, 0)};
    int err = CAKE_EIO;
    for (uint64_t nth = 1; err != 0; nth++) {
        cake__test_dir_t dir;
        sqlite3 *reader;
        err = leave_a_failed_commit(&dir, nth, 0, &reader);
        cake_storage_t *storage = open_two_lanes(dir.path);
        const cake_batch_t batch = {.lane = 1, .metas = &removal, .meta_count = 1};
        assert_int_equal(storage->ops->write(storage, &batch), 0);
        calls_end_process(storage);
        sqlite3_close(reader);
        cut_power_and_count(dir.path, 1);
        cake__test_dir_remove(&dir);
    }
}

/* A read holds up the first merge. The nth call of the write with the second one fails. Returns how many it makes. */
static uint64_t merge_in_parts(uint64_t nth)
{
    cake__test_dir_t dir;
    cake__test_dir_make(&dir);
    calls_arm(0, FAULT_NONE);
    cake_storage_t *storage = open_two_lanes(dir.path);
    assert_int_equal(put_pages_in_lane_1(storage, "first", CHECKPOINT_PAGES / 2), 0);
    sqlite3 *reader = begin_to_read_lane_1(dir.path);
    assert_int_equal(put_pages_in_lane_1(storage, "second", CHECKPOINT_PAGES), 0);
    sqlite3_close(reader);
    calls_arm(nth, FAULT_EIO);
    assert_int_equal(put_pages_in_lane_1(storage, "third", PAGES_TO_RETRY), 0);
    uint64_t count = calls.calls;
    cake_storage_close(storage);
    cut_power_and_count(dir.path, 3);
    cake__test_dir_remove(&dir);
    return count;
}

/* SQLite syncs the database only when all of the log is merged: that is the last call. */
static void a_merge_whose_sync_has_failed_begins_anew(void **state)
{
    (void)state;
    (void)merge_in_parts(merge_in_parts(0));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(no_commit_follows_one_that_the_disk_has_not),
                                       cmocka_unit_test(nor_does_one_while_another_program_reads),
                                       cmocka_unit_test(no_commit_is_merged_that_the_disk_has_not),
                                       cmocka_unit_test(a_failed_commit_stays_away_after_a_restart),
                                       cmocka_unit_test(a_merge_whose_sync_has_failed_begins_anew)};
    const power_versions_t versions = {make_old,
                                       open_dir,
                                       open_new,
                                       version_of,
                                       (unsigned)cake__sqlite_schema.version,
                                       (unsigned)cake__sqlite_schema.version + 2};
    return cmocka_run_group_tests(tests, NULL, NULL) + power_main(open_dir, &versions);
}
