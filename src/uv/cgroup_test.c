#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include <ftw.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "uv/for_server.h"

static int make_root(void **state)
{
    static char root[PATH_MAX];
    const char *parent = getenv("TMPDIR");
    (void)snprintf(root, sizeof root, "%s/datacake-cgroup-XXXXXX", parent != NULL ? parent : "/tmp");
    *state = mkdtemp(root);
    return *state == NULL;
}

static int remove_entry(const char *path, const struct stat *status, int type, struct FTW *walk)
{
    return remove(path);
}

static int remove_root(void **state)
{
    return nftw(*state, remove_entry, 8, FTW_DEPTH | FTW_PHYS);
}

static void write_file(const char *root, const char *name, const char *text)
{
    char path[PATH_MAX];
    assert_in_range(snprintf(path, sizeof path, "%s/%s", root, name), 0, sizeof path - 1);
    for (char *slash = path + strlen(root); (slash = strchr(slash + 1, '/')) != NULL; *slash = '/') {
        *slash = '\0';
        (void)mkdir(path, 0700);
    }
    FILE *file = fopen(path, "we");
    assert_non_null(file);
    assert_true(fputs(text, file) >= 0);
    assert_int_equal(fclose(file), 0);
}

static void the_lowest_limit_of_all_ancestors_applies(void **state)
{
    assert_int_equal(cake__cgroup_cores(*state), 0);
    write_file(*state, "proc/self/cgroup", "0::/pods/a\n");
    write_file(*state, "sys/fs/cgroup/pods/a/cpu.max", "max 100000\n");
    write_file(*state, "sys/fs/cgroup/pods/a/memory.max", "max\n");
    assert_int_equal(cake__cgroup_cores(*state), 0);
    assert_int_equal(cake__cgroup_memory_bytes(*state), 0);
    write_file(*state, "sys/fs/cgroup/pods/cpu.max", "450000 100000\n");
    write_file(*state, "sys/fs/cgroup/memory.max", "1048576\n");
    assert_int_equal(cake__cgroup_cores(*state), 5);
    assert_int_equal(cake__cgroup_memory_bytes(*state), 1048576);
    write_file(*state, "sys/fs/cgroup/pods/a/cpu.max", "50000 100000\n");
    assert_int_equal(cake__cgroup_cores(*state), 1);
}

/* A container sees its own cgroup at the top, although the line names the path on the host. */
static void version_1_has_a_directory_for_each_controller(void **state)
{
    write_file(*state, "proc/self/cgroup", "bad line\n5:cpuset:/other\n4:memory:/host/a\n3:cpuacct,cpu:/host/a\n");
    write_file(*state, "sys/fs/cgroup/cpu/other/cpu.cfs_period_us", "100000\n");
    write_file(*state, "sys/fs/cgroup/cpu/other/cpu.cfs_quota_us", "100000\n");
    write_file(*state, "sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000\n");
    write_file(*state, "sys/fs/cgroup/cpu/cpu.cfs_quota_us", "-1\n");
    assert_int_equal(cake__cgroup_cores(*state), 0);
    write_file(*state, "sys/fs/cgroup/cpu/cpu.cfs_quota_us", "200000\n");
    write_file(*state, "sys/fs/cgroup/memory/memory.limit_in_bytes", "4096\n");
    assert_int_equal(cake__cgroup_cores(*state), 2);
    assert_int_equal(cake__cgroup_memory_bytes(*state), 4096);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(the_lowest_limit_of_all_ancestors_applies, make_root, remove_root),
        cmocka_unit_test_setup_teardown(version_1_has_a_directory_for_each_controller, make_root, remove_root),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
