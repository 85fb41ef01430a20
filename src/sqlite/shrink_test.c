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

int main(void)
{
    shrink_kind_t kind = {"lane-000.sqlite", open_dir, shrinker_of, NULL};
    shrink_kind_t old_kind = {"lane-000.sqlite", open_dir, shrinker_of, remove_auto_vacuum};
    return shrink_main(&kind) + shrink_main(&old_kind);
}
