/* These tests run the conformance suite, and check that erased rows leave the files. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <pthread.h>
#include <sched.h>

#include <datacake/lmdb.h>
#include <datacake/sqlite.h>

#include "base/wait_test.h"
#include "segments/files_test.h"
#include "storage/space.h"

#define ROW_BYTES 500u
#define SECRET    "a deleted value"

typedef struct {
    cake__test_dir_t dir;
    cake__segments_settings_t settings;
    cake_storage_t *storage;
    atomic_uint_fast64_t written; /* This member and the next one are for a thread that writes a log. */
    atomic_bool is_over;
} fixture_t;

static int set_up(void **state)
{
    fixture_t *fixture = calloc(1, sizeof *fixture);
    cake__test_dir_make(&fixture->dir);
    fixture->settings = (cake__segments_settings_t){
        .given.log = &test_log, .segment_bytes = UINT64_C(4) * SMALL_SEGMENT_BYTES, .has_no_thread = true};
    *state = fixture;
    return 0;
}

static int tear_down(void **state)
{
    fixture_t *fixture = *state;
    cake_storage_close(fixture->storage);
    cake__test_dir_remove(&fixture->dir);
    free(fixture);
    return 0;
}

static cake__segments_t *reopen(fixture_t *fixture)
{
    cake_storage_close(fixture->storage);
    assert_int_equal(cake__segments_open(fixture->dir.path, &fixture->settings, &fixture->storage), 0);
    return cake__segments_of(fixture->storage);
}

static int open_for_suite(void *arg, bool is_fresh, cake_storage_t **storage)
{
    fixture_t *fixture = arg;
    if (is_fresh)
        cake__test_dir_clear(&fixture->dir);
    return cake__segments_open(fixture->dir.path, &fixture->settings, storage);
}

static int open_copy(void *arg, cake_storage_t *storage, cake_storage_t **copy)
{
    const fixture_t *fixture = arg;
    char path[CAKE__PATH_MAX];
    assert_int_equal(cake__path_join(path, fixture->dir.parent, "copy"), 0);
    cake__test_empty(path);
    (void)rmdir(path);
    const int err = storage->ops->backup(storage, path);
    return err != 0 ? err : open_small(path, copy);
}

static void passes_the_suite(void **state)
{
    fixture_t *fixture = *state;
    cake_storage_suite_options_t options = CAKE_STORAGE_SUITE_OPTIONS_INIT;
    options.rows = 20000 / CAKE_TEST_PART;
    options.steps = 2000 / CAKE_TEST_PART;
    options.open_copy = open_copy;
    assert_int_equal(cake_storage_suite_run_with(&options, open_for_suite, fixture, stdout), 0);
}

static void survives_failed_allocations(void **state)
{
    crash_fail_allocations(open_small, open_small_with);
}

static void survives_kills(void **state)
{
    crash_kill_rounds(open_small, 20 / CAKE_TEST_PART, 1);
}

/* ---- Reclaiming -------------------------------------------------------------------------------------------------- */

/* Writes one row of a log and erases another one unless `erased` is 0. */
static int write_row(cake_storage_t *storage, uint64_t number, uint64_t erased, const char *text)
{
    const cake_key_t keys[] = {cake_key_u64(number), cake_key_u64(erased)};
    char value[ROW_BYTES] = "";
    (void)snprintf(value, sizeof value, "%s", text);
    const cake_write_t writes[] = {
        cake__suite_put("log", cake_key_slice(&keys[0]), cake__slice(value, sizeof value), 1),
        cake__suite_erase("log", cake_key_slice(&keys[1]))};
    const cake_meta_write_t meta = {cake__slice_str("last"), cake__slice(&number, sizeof number)};
    return storage->ops->write(storage, &(cake_batch_t){0, writes, erased != 0 ? 2 : 1, &meta, 1});
}

static void read_segments(const char *dir, cake__buf_t *all)
{
    cake__buf_t numbers = {.alloc = &cake__libc_alloc};
    *all = (cake__buf_t){.alloc = &cake__libc_alloc};
    assert_int_equal(cake__segments_list(dir, &numbers), 0);
    for (size_t at = 0; at < numbers.len; at += sizeof(uint64_t)) {
        char path[CAKE__PATH_MAX];
        cake__segments_path(dir, *(const uint64_t *)(numbers.data + at), path);
        read_whole_file(path, all);
    }
    cake__buf_free(&numbers);
}

static bool has_secret(const char *dir)
{
    cake__buf_t all;
    read_segments(dir, &all);
    const bool is_found = all.len > 0 && memmem(all.data, all.len, SECRET, strlen(SECRET)) != NULL;
    cake__buf_free(&all);
    return is_found;
}

static void expect_rows(cake_storage_t *storage, const char *keyspace, size_t count)
{
    cake__suite_t suite = {.storage = storage};
    cake__suite_expect_counts(&suite, keyspace, count, 0);
    assert_int_equal(cake__suite_count_keyspaces(&suite, keyspace), 1);
    assert_string_equal(suite.why, "");
}

static uint64_t run_log(fixture_t *fixture, uint64_t rows, uint64_t kept)
{
    const cake__segments_t *segments = cake__segments_of(fixture->storage);
    uint64_t most = 0;
    for (uint64_t number = 1; number <= rows; number++) {
        assert_int_equal(write_row(fixture->storage, number, number > kept ? number - kept : 0, ""), 0);
        most = cake__max_u64(most, segments->last->number - segments->first->number + 1);
    }
    return most * fixture->settings.segment_bytes;
}

static void a_log_is_written_once(void **state)
{
    fixture_t *fixture = *state;
    const cake__segments_t *segments = reopen(fixture);
    assert_in_range(run_log(fixture, 2000, 100), 0, 100 * ROW_BYTES * 3 / 2);
    assert_in_range(segments->last->number * fixture->settings.segment_bytes, 0, 2000 * ROW_BYTES * 5 / 4);
    reopen(fixture);
    expect_rows(fixture->storage, "log", 100);
}

static void a_lasting_row_does_not_hold_up_the_log(void **state)
{
    fixture_t *fixture = *state;
    const cake_slice_t key = cake__slice_str("uuid");
    cake__suite_t suite = {.storage = &reopen(fixture)->base};
    assert_int_equal(cake__suite_commit_one(&suite, cake__suite_put("lasting", key, key, 7)), 0);
    assert_int_equal(cake__suite_commit_one(&suite, cake__suite_put("emptied", key, key, 7)), 0);
    assert_int_equal(cake__suite_commit_one(&suite, cake__suite_erase("emptied", key)), 0);
    assert_in_range(run_log(fixture, 2000, 100), 0, 100 * ROW_BYTES * 2);
    suite.storage = &reopen(fixture)->base;
    cake__suite_expect_live(&suite, "lasting", key, key, 7);
    assert_string_equal(suite.why, "");
    expect_rows(fixture->storage, "emptied", 0);
}

/* The old snapshot shares a segment with the new one, and is erased from its end. */
static void replace_snapshot(cake_storage_t *storage)
{
    for (uint64_t number = 1; number <= 200; number++)
        assert_int_equal(write_row(storage, number, 0, number <= 110 ? SECRET : ""), 0);
    for (uint64_t number = 110; number > 0;) {
        cake_key_t keys[10];
        cake_write_t writes[10];
        for (size_t i = 0; i < CAKE_COUNT_OF(writes); i++) {
            keys[i] = cake_key_u64(number--);
            writes[i] = cake__suite_erase("log", cake_key_slice(&keys[i]));
        }
        assert_int_equal(storage->ops->write(storage, &(cake_batch_t){0, writes, CAKE_COUNT_OF(writes)}), 0);
    }
}

static void a_purge_removes_the_rest_of_a_snapshot(void **state)
{
    fixture_t *fixture = *state;
    cake__segments_t *segments = reopen(fixture);
    cake__space_t space;
    replace_snapshot(fixture->storage);
    assert_true(has_secret(fixture->dir.path));
    const uint64_t last = segments->last->number;
    while (cake__segments_purge(segments))
        continue;
    assert_false(has_secret(fixture->dir.path));
    assert_in_range(segments->last->number, last, last + 2);
    assert_int_equal(cake__storage_space(fixture->storage, &space), 0);
    assert_in_range(space.held_bytes, 90 * ROW_BYTES, 90 * ROW_BYTES * 5 / 4);
    reopen(fixture);
    expect_rows(fixture->storage, "log", 90);
}

static void an_idle_backend_purges_its_last_segment(void **state)
{
    fixture_t *fixture = *state;
    fixture->settings.has_no_thread = false;
    reopen(fixture);
    assert_int_equal(write_row(fixture->storage, 1, 0, SECRET), 0);
    assert_int_equal(write_row(fixture->storage, 2, 1, ""), 0);
    WAIT_UNTIL(!has_secret(fixture->dir.path));
    expect_rows(fixture->storage, "log", 1);
}

static void a_backup_has_no_erased_values(void **state)
{
    fixture_t *fixture = *state;
    cake_storage_t *copy = NULL;
    replace_snapshot(&reopen(fixture)->base);
    assert_int_equal(open_copy(fixture, fixture->storage, &copy), 0);
    assert_false(has_secret(cake__segments_of(copy)->dir));
    expect_rows(copy, "log", 90);
    cake_storage_close(copy);
}

/* ---- Reading beside the writer ----------------------------------------------------------------------------------- */

static void *write_log(void *arg)
{
    fixture_t *fixture = arg;
    for (uint64_t number = 1; !atomic_load(&fixture->is_over); number++) {
        CAKE_ASSERT(write_row(fixture->storage, number, number > 50 ? number - 50 : 0, "row") == 0);
        atomic_store(&fixture->written, number);
    }
    return NULL;
}

static void reads_and_copies_while_segments_are_deleted(void **state)
{
    fixture_t *fixture = *state;
    pthread_t writer;
    cake_storage_t *storage = &reopen(fixture)->base, *copy = NULL;
    assert_int_equal(pthread_create(&writer, NULL, write_log, fixture), 0);
    while (atomic_load(&fixture->written) < 50)
        sched_yield();
    for (unsigned i = 0; i < 20000 / CAKE_TEST_PART; i++) {
        const uint64_t number = atomic_load(&fixture->written) - 45;
        const cake_key_t key = cake_key_u64(number);
        cake_doc_t *doc;
        const int err = storage->ops->get(storage, cake__slice_str("log"), cake_key_slice(&key), &doc);
        assert_true(err == 0 || (err == CAKE_ENOTFOUND && atomic_load(&fixture->written) >= number + 49));
        assert_string_equal(cake_doc_value(doc).data, err == 0 ? "row" : "");
        cake_doc_free(doc);
        if (i % 500 != 0)
            continue;
        assert_int_equal(open_copy(fixture, storage, &copy), 0);
        expect_rows(copy, "log", 50);
        cake_storage_close(copy);
    }
    atomic_store(&fixture->is_over, true);
    pthread_join(writer, NULL);
}

/* ---- Other backends ---------------------------------------------------------------------------------------------- */

static int open_lmdb(const char *dir, cake_storage_t **storage, void *arg)
{
    return cake_lmdb_open(dir, &(cake_lmdb_options_t){.size = sizeof(cake_lmdb_options_t), .log = &test_log}, storage);
}

static int open_sqlite(const char *dir, cake_storage_t **storage, void *arg)
{
    const cake_sqlite_options_t options = {.size = sizeof options, .log = &test_log};
    return cake_sqlite_open(dir, &options, storage);
}

static void migrates_only_on_request_and_locks_the_other_backends_out(void **state)
{
    fixture_t *fixture = *state;
    cake_storage_t *other;
    crash_model_t model;
    for (unsigned i = 0; i < 2; i++) {
        crash_model_init(&model);
        cake__test_dir_clear(&fixture->dir);
        fixture->settings.given.open_previous = i == 0 ? open_lmdb : open_sqlite;
        assert_int_equal(fixture->settings.given.open_previous(fixture->dir.path, &other, NULL), 0);
        while (model.last < 30)
            assert_int_equal(crash_write(other, model.last + 1, &model), 0);
        cake_storage_close(other);
        assert_int_equal(open_small(fixture->dir.path, &other), CAKE_ECONFLICT);
        assert_int_equal(cake_segments_copy(fixture->dir.path, fixture->dir.parent, NULL), CAKE_ENOTFOUND);
        crash_compare(&reopen(fixture)->base, &model);
        assert_int_equal(open_small(fixture->dir.path, &other), CAKE_EBUSY);
        cake_storage_close(fixture->storage);
        fixture->storage = NULL;
        assert_int_equal(open_lmdb(fixture->dir.path, &other, NULL), CAKE_ECONFLICT);
        assert_int_equal(open_sqlite(fixture->dir.path, &other, NULL), CAKE_EVERSION);
        cake_storage_close(crash_reopen(open_small, fixture->dir.path, &model, model.last));
    }
}

static int find_damage(cake_storage_t *storage, char *report, size_t size)
{
    return CAKE_ECORRUPT;
}

static int open_damaged_sqlite(const char *dir, cake_storage_t **storage, void *ops)
{
    assert_int_equal(open_sqlite(dir, storage, NULL), 0);
    *(cake_storage_ops_t *)ops = *(*storage)->ops;
    ((cake_storage_ops_t *)ops)->check = find_damage;
    (*storage)->ops = ops;
    return 0;
}

static void a_damaged_database_is_not_migrated(void **state)
{
    fixture_t *fixture = *state;
    cake_storage_ops_t ops;
    cake_storage_t *storage;
    assert_int_equal(open_sqlite(fixture->dir.path, &storage, NULL), 0);
    cake_storage_close(storage);
    fixture->settings.given.open_previous = open_damaged_sqlite;
    fixture->settings.given.arg = &ops;
    assert_int_equal(cake__segments_open(fixture->dir.path, &fixture->settings, &storage), 0);
    assert_ptr_equal(storage->ops, &ops);
    assert_false(cake_segments_exist(fixture->dir.path));
    cake_storage_close(storage);
}

/* An earlier version creates a database if the marker is missing. */
static void a_migration_never_deletes_finished_segments(void **state)
{
    fixture_t *fixture = *state;
    char marker[CAKE__PATH_MAX];
    cake_storage_t *storage;
    fixture->settings.given.open_previous = open_sqlite;
    assert_int_equal(open_sqlite(fixture->dir.path, &storage, NULL), 0);
    cake_storage_close(storage);
    assert_int_equal(write_row(&reopen(fixture)->base, 1, 0, SECRET), 0);
    cake_storage_close(fixture->storage);
    fixture->storage = NULL;
    assert_int_equal(cake__path_join(marker, fixture->dir.path, CAKE__SEGMENTS_MARKER), 0);
    assert_int_equal(unlink(marker), 0);
    assert_int_equal(open_sqlite(fixture->dir.path, &storage, NULL), 0);
    cake_storage_close(storage);
    assert_int_equal(cake__segments_open(fixture->dir.path, &fixture->settings, &fixture->storage), CAKE_ECONFLICT);
    assert_true(has_secret(fixture->dir.path));
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(passes_the_suite),
        TEST(survives_failed_allocations),
        TEST(survives_kills),
        TEST(a_log_is_written_once),
        TEST(a_lasting_row_does_not_hold_up_the_log),
        TEST(a_purge_removes_the_rest_of_a_snapshot),
        TEST(an_idle_backend_purges_its_last_segment),
        TEST(a_backup_has_no_erased_values),
        TEST(reads_and_copies_while_segments_are_deleted),
        TEST(migrates_only_on_request_and_locks_the_other_backends_out),
        TEST(a_damaged_database_is_not_migrated),
        TEST(a_migration_never_deletes_finished_segments),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
