/* After a crash, a storage with damaged files either has every acknowledged commit or does not open.
 *
 * ctest: no-tsan: one thread */
#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "sqlite/sqlite.h"
#include "sqlite/version_test.h"
#include "disk/crash_test.h"

#define FRAME_BYTES 4120

typedef struct crashed {
    cake__test_dir_t dir;
    char database[CAKE__PATH_MAX];
    char log[CAKE__PATH_MAX];
    char count[CAKE__PATH_MAX];
    off_t log_bytes;      /* The frames of the log end at this offset. */
    off_t database_bytes; /* The pages that were checkpointed end at this offset. */
} crashed_t;

static int open_dir(const char *dir, cake_storage_t **storage)
{
    cake_log_t log = {cake__test_log, NULL, CAKE_LOG_WARN};
    cake_sqlite_options_t options = CAKE_SQLITE_OPTIONS_INIT;
    options.log = &log;
    return cake_sqlite_open(dir, &options, storage);
}

static void put_large_meta(cake_storage_t *storage, const char *name)
{
    static const char value[30000];
    const cake_meta_write_t meta = {cake__slice_str(name), cake__slice(value, sizeof value)};
    assert_int_equal(storage->ops->write(storage, &(cake_batch_t){.metas = &meta, .meta_count = 1}), 0);
}

/* Leaves the files of a killed process, with one commit in the database file and two commits in the log. */
static int crash(void **state)
{
    static crashed_t files;
    cake_storage_t *storage = NULL;
    int64_t pages = 0;
    cake__test_dir_make(&files.dir);
    assert_int_equal(cake__path_join(files.database, files.dir.path, "lane-000.sqlite"), 0);
    assert_int_equal(cake__path_join(files.log, files.dir.path, "lane-000.sqlite-wal"), 0);
    assert_int_equal(cake__path_join(files.count, files.dir.path, "lane-000.sqlite-commits"), 0);
    assert_int_equal(open_dir(files.dir.path, &storage), 0);
    put_large_meta(storage, "first");
    cake_storage_close(storage);
    version_exec(files.dir.path, "ALTER TABLE lane DROP COLUMN commits"); /* Version 0.2.0 has no count. */
    assert_int_equal(unlink(files.count), 0);
    assert_int_equal(open_dir(files.dir.path, &storage), 0);
    const cake__sqlite_lane_t *lane = &cake__sqlite_of(storage)->lanes[0];
    assert_int_equal(cake__sqlite_number(lane->db, "PRAGMA page_count", &pages), 0);
    put_large_meta(storage, "second");
    put_large_meta(storage, "third");
    files.database_bytes = pages * lane->page_bytes;
    files.log_bytes = 32 + (off_t)lane->wal_pages * FRAME_BYTES;
    assert_int_equal(sqlite3_db_config(lane->db, SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1, NULL), SQLITE_OK);
    cake_storage_close(storage);
    *state = &files;
    return 0;
}

static int remove_files(void **state)
{
    cake__test_dir_remove(&((crashed_t *)*state)->dir);
    return 0;
}

static void flip_bit(const char *path, off_t at)
{
    uint8_t byte = 0;
    int fd = open(path, O_RDWR);
    assert_int_equal(pread(fd, &byte, 1, at), 1);
    byte ^= 4;
    assert_int_equal(pwrite(fd, &byte, 1, at), 1);
    close(fd);
}

static void expect_refusal(const crashed_t *files)
{
    cake_storage_t *storage = NULL;
    char copy[CAKE__PATH_MAX];
    assert_int_equal(open_dir(files->dir.path, &storage), CAKE_ECORRUPT);
    assert_int_equal(cake__path_join(copy, files->dir.parent, "copy"), 0);
    assert_int_equal(cake_sqlite_copy(files->dir.path, copy, NULL), CAKE_ECORRUPT);
}

static void expect_commits(const crashed_t *files, int64_t expected)
{
    cake_storage_t *storage = NULL;
    int64_t count = 0;
    char report[256];
    assert_int_equal(open_dir(files->dir.path, &storage), 0);
    sqlite3 *db = cake__sqlite_of(storage)->lanes[0].db;
    assert_int_equal(cake__sqlite_number(db, "SELECT count(*) FROM metas", &count), 0);
    assert_int_equal(count, expected);
    assert_int_equal(storage->ops->check(storage, report, sizeof report), 0);
    cake_storage_close(storage);
}

static void a_flipped_bit_in_any_frame_is_refused_and_the_log_is_kept(void **state)
{
    const crashed_t *files = *state;
    for (off_t at = 16; at < files->log_bytes; at += FRAME_BYTES) {
        flip_bit(files->log, at);
        expect_refusal(files);
        flip_bit(files->log, at);
    }
    expect_commits(files, 3);
}

static void a_truncated_or_missing_log_is_refused(void **state)
{
    const crashed_t *files = *state;
    const off_t sizes[] = {files->log_bytes - 1, files->log_bytes - FRAME_BYTES, 32, 0};
    for (size_t i = 0; i < CAKE_COUNT_OF(sizes); i++) {
        assert_int_equal(truncate(files->log, sizes[i]), 0);
        expect_refusal(files);
    }
    (void)unlink(files->log);
    expect_refusal(files);
}

static void a_truncated_database_is_refused_although_it_has_a_log(void **state)
{
    const crashed_t *files = *state;
    assert_int_equal(truncate(files->database, files->database_bytes - 1), 0);
    expect_refusal(files);
}

static void a_short_database_opens_if_the_log_has_the_other_pages(void **state)
{
    const crashed_t *files = *state;
    assert_int_equal(truncate(files->database, files->database_bytes), 0);
    expect_commits(files, 3);
}

static void a_damaged_count_file_is_ignored(void **state)
{
    const crashed_t *files = *state;
    flip_bit(files->count, 1);
    expect_commits(files, 3);
}

static void deleting_the_count_file_accepts_the_loss(void **state)
{
    const crashed_t *files = *state;
    flip_bit(files->log, files->log_bytes - 1);
    assert_int_equal(unlink(files->count), 0);
    expect_commits(files, 2);
}

static void a_new_database_does_not_inherit_a_count(void **state)
{
    const crashed_t *files = *state;
    assert_int_equal(unlink(files->database) | unlink(files->log), 0);
    expect_commits(files, 0);
}

#define CASE(name) cmocka_unit_test_setup_teardown(name, crash, remove_files)

int main(void)
{
    const struct CMUnitTest tests[] = {
        CASE(a_flipped_bit_in_any_frame_is_refused_and_the_log_is_kept),
        CASE(a_truncated_or_missing_log_is_refused),
        CASE(a_truncated_database_is_refused_although_it_has_a_log),
        CASE(a_short_database_opens_if_the_log_has_the_other_pages),
        CASE(a_damaged_count_file_is_ignored),
        CASE(deleting_the_count_file_accepts_the_loss),
        CASE(a_new_database_does_not_inherit_a_count),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
