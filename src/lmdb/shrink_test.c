/* These tests check that a file returns the space of erased rows.
 *
 * ctest: no-tsan: one thread */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

#include <sys/wait.h>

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

/* The child exits during its read, like a copy that is killed. */
static void leave_dead_reader(const char *path)
{
    int status = -1;
    const pid_t child = fork();
    if (child == 0) {
        MDB_env *env;
        MDB_txn *txn;
        _exit(mdb_env_create(&env) != 0 || mdb_env_open(env, path, MDB_NOSUBDIR | MDB_RDONLY | MDB_NOTLS, 0) != 0 ||
              mdb_txn_begin(env, NULL, MDB_RDONLY, &txn) != 0);
    }
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_int_equal(status, 0);
}

static void a_dead_reader_does_not_block_a_quiet_lane(void **state)
{
    shrink_fixture_t fixture;
    shrink_fill(&fixture, *state, SHRINK_LARGE);
    shrink_erase_half(&fixture);
    leave_dead_reader(cake__lmdb_of(fixture.storage)->lanes[0].path);
    shrink_finish(&fixture);
}

static void the_option_turns_shrinking_off(void **state)
{
    const cake_lmdb_options_t options = {.size = sizeof options, .never_shrinks = true};
    cake__test_dir_t dir;
    cake_storage_t *storage;
    cake__test_dir_make(&dir);
    assert_int_equal(cake_lmdb_open(dir.path, &options, &storage), 0);
    assert_null(shrinker_of(storage)->ops);
    cake_storage_close(storage);
    cake__test_dir_remove(&dir);
}

static int loaded_major = MDB_VERSION_MAJOR, loaded_minor = MDB_VERSION_MINOR;

/* This definition replaces the function of the shared library. */
char *mdb_version(int *major, int *minor, int *patch)
{
    static char text[] = "LMDB";
    *major = loaded_major;
    *minor = loaded_minor;
    *patch = 0;
    return text;
}

static void another_version_of_the_library_touches_no_file(void **state)
{
    const cake_log_t log = {cake__test_log, NULL, CAKE_LOG_INFO};
    cake__test_dir_t dir;
    cake_storage_t *storage;
    cake__test_dir_make(&dir);
    loaded_major = 1;
    loaded_minor = 0;
    assert_int_equal(open_dir(dir.path, &log, &storage), CAKE_EVERSION);
    loaded_major = MDB_VERSION_MAJOR;
    loaded_minor = MDB_VERSION_MINOR;
    assert_int_equal(cake_lmdb_copy(dir.path, "unused", &log), CAKE_ENOTFOUND);
    cake__test_dir_remove(&dir);
}

int main(void)
{
    shrink_kind_t kind = {"lane-000.mdb", open_dir, shrinker_of, NULL};
    const struct CMUnitTest tests[] = {cmocka_unit_test_prestate(a_dead_reader_does_not_block_a_quiet_lane, &kind),
                                       cmocka_unit_test(the_option_turns_shrinking_off),
                                       cmocka_unit_test(another_version_of_the_library_touches_no_file)};
    const int failures = shrink_main(&kind);
    return failures + cmocka_run_group_tests(tests, NULL, NULL);
}
