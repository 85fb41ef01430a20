/* The groups rely on these numbers to keep their reserve. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

#include "sqlite/sqlite.h"
#include "disk/dir_test.h"
#include "storage/space.h"
#include "storage/suite.h"

static uint64_t used_bytes_after(cake_storage_t *storage, cake_write_t write, cake__space_t *space)
{
    const cake_batch_t batch = {.writes = &write, .write_count = 1};
    assert_int_equal(storage->ops->write(storage, &batch), 0);
    assert_int_equal(cake__storage_space(storage, space), 0);
    return space->held_bytes - space->reusable_bytes;
}

static void an_erased_row_leaves_reusable_space(void **state)
{
    static char value[3u << 20];
    cake__test_dir_t dir;
    cake_storage_t *storage;
    cake__space_t space;
    cake__test_dir_make(&dir);
    assert_int_equal(cake_sqlite_open(dir.path, NULL, &storage), 0);
    cake_write_t write = cake__suite_put("rows", cake__slice_str("a"), cake__slice(value, sizeof value), 1);
    assert_in_range(used_bytes_after(storage, write, &space), sizeof value, sizeof value * 11 / 10);
    assert_string_equal(space.path, dir.path);
    assert_in_range(space.free_bytes, 1, space.total_bytes);
    write.kind = CAKE_WRITE_ERASE;
    assert_in_range(used_bytes_after(storage, write, &space), 1, sizeof value / 10);
    assert_true(space.reusable_bytes >= sizeof value);
    cake_storage_close(storage);
    cake__test_dir_remove(&dir);
}

static void the_rows_of_all_lanes_count(void **state)
{
    static char value[3u << 20];
    cake_sqlite_options_t options = CAKE_SQLITE_OPTIONS_INIT;
    cake__test_dir_t dir;
    cake_storage_t *storage;
    cake__space_t space;
    char name[] = "rows-a";
    options.lanes = 2;
    cake__test_dir_make(&dir);
    assert_int_equal(cake_sqlite_open(dir.path, &options, &storage), 0);
    while (storage->ops->lane_of(storage, cake__slice_str(name)) != 1)
        name[sizeof name - 2]++;
    const cake_write_t write = cake__suite_put(name, cake__slice_str("a"), cake__slice(value, sizeof value), 1);
    assert_int_equal(storage->ops->write(storage, &(cake_batch_t){.lane = 1, .writes = &write, .write_count = 1}), 0);
    assert_int_equal(cake__storage_space_of_all_lanes(storage, &space), 0);
    assert_in_range(space.held_bytes - space.reusable_bytes, sizeof value, sizeof value * 11 / 10);
    cake_storage_close(storage);
    cake__test_dir_remove(&dir);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(an_erased_row_leaves_reusable_space),
                                       cmocka_unit_test(the_rows_of_all_lanes_count)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
