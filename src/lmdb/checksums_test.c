/* These tests change bytes in the file of a closed backend.
 *
 * ctest: no-tsan: one thread */
#include "disk/checksum_test.h"
#include "lmdb/lmdb.h"

static int open_dir(const char *dir, bool omits_checksums, cake_storage_t **storage)
{
    const cake_lmdb_options_t options = {.size = sizeof options,
                                         .log = &test_log,
                                         .never_shrinks = true,
                                         .lose_last_writes_on_power_cut = true,
                                         .omits_checksums = omits_checksums};
    return cake__lmdb_open(dir, &(cake__lmdb_settings_t){options, .late_least = 16}, storage);
}

static const char *file_name(void)
{
    return "lane-000.mdb";
}

int main(void)
{
    const struct CMUnitTest tests[] = {CHECKSUM_TESTS};
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
