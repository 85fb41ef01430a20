/* These tests change bytes in the file of a closed backend.
 *
 * ctest: no-tsan: one thread */
#include "disk/checksum_test.h"
#include "sqlite/sqlite.h"
#include "sqlite/version_test.h"

static int open_dir(const char *dir, bool omits_checksums, cake_storage_t **storage)
{
    const cake_sqlite_options_t options = {.size = sizeof options,
                                           .log = &test_log,
                                           .never_shrinks = true,
                                           .lose_last_writes_on_power_cut = true,
                                           .omits_checksums = omits_checksums};
    return cake_sqlite_open(dir, &options, storage);
}

static const char *file_name(void)
{
    return "lane-000.sqlite";
}

static void a_row_that_an_older_version_has_changed_is_not_damaged(void **state)
{
    cake__test_dir_t dir;
    cake_storage_t *storage = NULL;
    char report[256];
    cake__test_dir_make(&dir);
    fill_dir(dir.path, false);
    version_exec(dir.path, "UPDATE documents SET hlc = hlc + 1, value = x'00'; UPDATE metas SET value = x'00'");
    assert_int_equal(open_dir(dir.path, false, &storage), 0);
    assert_int_equal(storage->ops->check(storage, report, sizeof report), 0);
    cake_storage_close(storage);
    cake__test_dir_remove(&dir);
}

static void an_older_file_works_without_the_columns(void **state)
{
    cake__test_dir_t dir;
    cake_storage_t *storage = NULL;
    char report[256];
    cake__test_dir_make(&dir);
    fill_dir(dir.path, true);
    version_exec(dir.path, "DROP TRIGGER document_changed; DROP TRIGGER meta_changed;"
                           "ALTER TABLE documents DROP checksum_high; ALTER TABLE documents DROP checksum_low;"
                           "ALTER TABLE metas DROP checksum_high; ALTER TABLE metas DROP checksum_low");
    fill_dir(dir.path, true);
    for (int omits_checksums = 1; omits_checksums >= 0; omits_checksums--) {
        assert_int_equal(open_dir(dir.path, omits_checksums, &storage), 0);
        assert_int_equal(((cake__sqlite_t *)storage)->lanes[0].has_checksums, !omits_checksums);
        assert_int_equal(storage->ops->check(storage, report, sizeof report), 0);
        cake_storage_close(storage);
    }
    cake__test_dir_remove(&dir);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        CHECKSUM_TESTS,
        cmocka_unit_test(a_row_that_an_older_version_has_changed_is_not_damaged),
        cmocka_unit_test(an_older_file_works_without_the_columns),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
