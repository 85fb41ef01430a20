/* All allocations of the process fail in turn, LMDB's and the C library's own among them.
 *
 * ctest: no-asan no-tsan: sanitizers have an allocator of their own */
#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/syscall.h>

#include "lmdb/lmdb.h"
#include "disk/crash_test.h"

/* glibc's, under the names that it keeps for this */
void *__libc_malloc(size_t size);
void *__libc_calloc(size_t count, size_t size);
void *__libc_realloc(void *block, size_t size);

#pragma GCC visibility push(default)

void *malloc(size_t size)
{
    errno = ENOMEM;
    return crash_library_fails() ? NULL : __libc_malloc(size);
}

void *calloc(size_t count, size_t size)
{
    errno = ENOMEM;
    return crash_library_fails() ? NULL : __libc_calloc(count, size);
}

void *realloc(void *block, size_t size)
{
    errno = ENOMEM;
    return crash_library_fails() ? NULL : __libc_realloc(block, size);
}

static size_t largest_map = SIZE_MAX;

void *mmap(void *address, size_t len, int protection, int flags, int fd, off_t offset)
{
    if (len <= largest_map)
        return (void *)syscall(SYS_mmap, address, len, protection, flags, fd, offset);
    errno = EINVAL;
    return MAP_FAILED;
}

#pragma GCC visibility pop

static int open_dir(const char *dir, cake_storage_t **storage)
{
    cake__lmdb_settings_t settings = {.given = CAKE_LMDB_OPTIONS_INIT, .late_least = 5};
    settings.given.map_bytes = 256 << 10;
    return cake__lmdb_open(dir, &settings, storage);
}

static void survives_failed_allocations_of_lmdb(void **state)
{
    (void)state;
    crash_fail_library_allocations(open_dir);
}

/* As under a limit on a service's memory: what is there goes on being read and deleted. */
static void goes_on_without_address_space(void **state)
{
    (void)state;
    static const char value[1 << 20];
    enum { MAP_BYTES = 64 << 20 };
    cake__test_dir_t dir;
    cake__suite_t suite = {.keeps = true};
    cake_lmdb_options_t options = CAKE_LMDB_OPTIONS_INIT;
    struct rlimit before, limit;
    unsigned long pages = 0;
    uint64_t rows = 0;
    int err = 0;
    options.map_bytes = MAP_BYTES;
    cake__test_dir_make(&dir);
    assert_int_equal(cake_lmdb_open(dir.path, &options, &suite.storage), 0);
    FILE *statm = fopen("/proc/self/statm", "r");
    assert_non_null(statm);
    assert_int_equal(fscanf(statm, "%lu", &pages), 1);
    fclose(statm);
    assert_int_equal(getrlimit(RLIMIT_AS, &before), 0);
    limit = before;
    limit.rlim_cur = pages * (rlim_t)sysconf(_SC_PAGESIZE) + MAP_BYTES / 2;
    assert_int_equal(setrlimit(RLIMIT_AS, &limit), 0);
    for (; err == 0 && rows < 100; rows += err == 0) {
        cake_write_t write = cake__suite_put("k", cake__slice(&rows, 8), cake__slice(value, sizeof value), 1);
        err = cake__suite_commit_one(&suite, write);
    }
    assert_int_equal(err, CAKE_ENOMEM);
    cake__suite_expect_counts(&suite, "k", rows, 0);
    rows--;
    assert_int_equal(cake__suite_commit_one(&suite, cake__suite_erase("k", cake__slice(&rows, 8))), 0);
    assert_int_equal(setrlimit(RLIMIT_AS, &before), 0);
    cake__suite_expect_counts(&suite, "k", rows, 0);
    assert_string_equal(suite.why, "");
    cake_storage_close(suite.storage);
    cake__test_dir_remove(&dir);
}

/* Some kernels of arm64 give a process 512 GiB in all, and no limit tells. The file, too, names the map that it had. */
static void opens_where_a_large_map_is_refused(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake_lmdb_options_t options = CAKE_LMDB_OPTIONS_INIT;
    cake__suite_t suite = {.keeps = true};
    const cake_log_t log = {0};
    struct rlimit before, limit;
    char path[CAKE__PATH_MAX];
    MDB_env *env = NULL;
    unsigned lanes;
    options.map_bytes = 64 * CAKE__LMDB_MAP_BYTES;
    cake__test_dir_make(&dir);
    assert_int_equal(cake_lmdb_open(dir.path, &options, &suite.storage), 0);
    assert_int_equal(cake__suite_commit_one(&suite, cake__suite_put("k", cake__slice("a", 1), cake__slice("b", 1), 1)),
                     0);
    snprintf(path, sizeof path, "%s", cake__lmdb_of(suite.storage)->lanes[0].path);
    cake_storage_close(suite.storage);

    assert_int_equal(getrlimit(RLIMIT_AS, &before), 0);
    limit = before;
    limit.rlim_cur = 8 * CAKE__LMDB_MAP_BYTES;
    assert_int_equal(setrlimit(RLIMIT_AS, &limit), 0);
    int err_of_copy = cake__lmdb_open_for_copy(path, &env, &lanes, &log);
    if (env != NULL)
        mdb_env_close(env);
    int err = cake_lmdb_open(dir.path, &options, &suite.storage);
    assert_int_equal(setrlimit(RLIMIT_AS, &before), 0);
    assert_int_equal(err_of_copy, 0);
    assert_int_equal(err, 0);
    cake__suite_expect_counts(&suite, "k", 1, 0);
    assert_string_equal(suite.why, "");
    cake_storage_close(suite.storage);
    cake__test_dir_remove(&dir);
}

/* Valgrind reports EINVAL where the kernel reports ENOMEM. */
static void opens_where_a_large_map_is_invalid(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake_storage_t *storage = NULL;
    cake__test_dir_make(&dir);
    largest_map = CAKE__LMDB_MAP_BYTES;
    int err = cake_lmdb_open(dir.path, NULL, &storage);
    largest_map = SIZE_MAX;
    assert_int_equal(err, 0);
    cake_storage_close(storage);
    cake__test_dir_remove(&dir);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(survives_failed_allocations_of_lmdb), cmocka_unit_test(goes_on_without_address_space),
        cmocka_unit_test(opens_where_a_large_map_is_refused), cmocka_unit_test(opens_where_a_large_map_is_invalid)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
