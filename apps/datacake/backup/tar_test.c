/* tar_test.c tests the headers of archives. tests/operations/backup_test.py tests whole archives. */
#include "backup/tar.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static void sizes_beyond_the_octal_field_survive(void **state)
{
    const uint64_t limit = UINT64_C(8) << 30, sizes[] = {0, 1, limit - 1, limit, limit * 1000 + 255};
    for (size_t i = 0; i < sizeof sizes / sizeof sizes[0]; i++) {
        char block[TAR_BLOCK_BYTES], name[CAKE__BACKUP_NAME_MAX];
        uint64_t size = 0;
        tar_format_header(block, "store/lane-000.mdb", sizes[i], 0);
        assert_true(tar_parse_header(block, name, &size));
        assert_string_equal(name, "store/lane-000.mdb");
        assert_true(size == sizes[i]);
        block[130] ^= 1;
        assert_false(tar_parse_header(block, name, &size));
    }
}

static void only_the_files_of_a_backup_are_accepted(void **state)
{
    static const char *const names[] = {"",      "/node",  "../node",    "store/../node",
                                        "store", "store/", "unfinished", "store/lane-000.mdb/x"};
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        char block[TAR_BLOCK_BYTES], name[CAKE__BACKUP_NAME_MAX];
        uint64_t size = 0;
        tar_format_header(block, names[i], 1, 0);
        assert_false(tar_parse_header(block, name, &size));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(sizes_beyond_the_octal_field_survive),
        cmocka_unit_test(only_the_files_of_a_backup_are_accepted),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
