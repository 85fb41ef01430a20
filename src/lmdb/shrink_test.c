/* These tests check that a file returns the space of erased rows.
 *
 * ctest: no-tsan: one thread */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

#include "lmdb/lmdb.h"
#include "disk/shrink_test.h"

static int open_dir(const char *dir, const cake_log_t *log, cake_storage_t **storage)
{
    cake_lmdb_options_t options = CAKE_LMDB_OPTIONS_INIT;
    options.log = log;
    return cake_lmdb_open(dir, &options, storage);
}

static cake__shrinker_t *shrinker_of(cake_storage_t *storage)
{
    return &cake__lmdb_of(storage)->lanes[0].shrinker;
}

int main(void)
{
    shrink_kind_t kind = {"lane-000.mdb", open_dir, shrinker_of, NULL};
    return shrink_main(&kind);
}
