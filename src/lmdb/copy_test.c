/* What the process that makes a copy does meanwhile: LMDB forgets its reader if it opens the files a second time, and
 * the pages that are being copied are then written over.
 *
 * ctest: no-tsan: it takes the place of write */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <sys/socket.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <sys/wait.h>

#include "lmdb/lmdb.h"
#include "disk/dir_test.h"

#define METAS  1000u /* with a page each: more than a copy has read before it writes */
#define ROUNDS 3u

static const cake_log_t quiet = {cake__test_log, NULL, CAKE_LOG_WARN};
static cake__test_dir_t dir;
static void (*meanwhile)(void); /* at the next write, which is the first of a copy; not on the test's thread */
static int other;               /* a socket to the other process */

__attribute__((visibility("default"))) ssize_t write(int fd, const void *data, size_t len)
{
    void (*fn)(void) = meanwhile;
    meanwhile = NULL;
    if (fn != NULL)
        fn();
    return syscall(SYS_write, fd, data, len);
}

static bool is_read_only;

__attribute__((visibility("default"))) int fstatvfs(int fd, struct statvfs *mount)
{
    const int result = statvfs(dir.path, mount);
    mount->f_flag |= is_read_only ? ST_RDONLY : 0;
    return result;
}

/* All of them in one batch, with the same value. */
static void write_metas(cake_storage_t *storage, uint8_t round)
{
    static uint8_t value[4000];
    static unsigned names[METAS];
    static cake_meta_write_t metas[METAS];
    memset(value, round, sizeof value);
    for (unsigned i = 0; i < METAS; i++) {
        names[i] = i;
        metas[i] = (cake_meta_write_t){cake__slice(&names[i], sizeof names[i]), cake__slice(value, sizeof value)};
    }
    int err = storage->ops->write(storage, &(cake_batch_t){.metas = metas, .meta_count = METAS});
    CAKE_ASSERT(err == 0);
}

static int open_dir(const char *path, cake_storage_t **storage)
{
    cake_lmdb_options_t options = CAKE_LMDB_OPTIONS_INIT;
    options.log = &quiet;
    return cake_lmdb_open(path, &options, storage);
}

static void make_dir(void)
{
    cake_storage_t *storage;
    cake__test_dir_make(&dir);
    assert_int_equal(open_dir(dir.path, &storage), 0);
    write_metas(storage, 0);
    cake_storage_close(storage);
}

static void write_over(cake_storage_t *storage)
{
    for (uint8_t round = 1; round <= ROUNDS; round++)
        write_metas(storage, round);
}

static int count_first(void *count, cake_slice_t name, cake_slice_t value)
{
    (void)name;
    *(unsigned *)count += value.len > 0 && *(const uint8_t *)value.data == 0;
    return 0;
}

static void copy_and_check(void (*fn)(void))
{
    char copy[CAKE__PATH_MAX];
    cake_storage_t *storage;
    unsigned count = 0;
    assert_int_equal(cake__path_join(copy, dir.parent, "copy"), 0);
    meanwhile = fn;
    assert_int_equal(cake_lmdb_copy(dir.path, copy, &quiet), 0);
    assert_true(meanwhile == NULL);
    assert_int_equal(open_dir(copy, &storage), 0);
    assert_int_equal(storage->ops->metas(storage, 0, cake__slice(NULL, 0), count_first, &count), 0);
    cake_storage_close(storage);
    cake__test_dir_remove(&dir);
    assert_int_equal(count, METAS);
}

static void open_and_write(void)
{
    cake_storage_t *storage;
    int err = open_dir(dir.path, &storage);
    CAKE_ASSERT(err == 0 || err == CAKE_EBUSY);
    if (err == 0)
        write_over(storage);
    cake_storage_close(storage);
}

static void a_copy_is_whole_though_the_storage_is_opened_meanwhile(void **state)
{
    (void)state;
    make_dir();
    copy_and_check(open_and_write);
}

/* A backup has only the files of its lanes. */
static void a_copy_of_a_backup_is_whole_though_that_is_opened_meanwhile(void **state)
{
    char lock[CAKE__PATH_MAX];
    (void)state;
    make_dir();
    assert_int_equal(cake__path_join(lock, dir.path, "lock"), 0);
    assert_int_equal(unlink(lock), 0);
    copy_and_check(open_and_write);
}

/* Says that it is ready, waits until it is told to write, and says when it has. */
static void be_the_other_process(int socket)
{
    cake_storage_t *storage;
    char byte = 0;
    if (open_dir(dir.path, &storage) != 0 || send(socket, &byte, 1, 0) != 1 || recv(socket, &byte, 1, 0) != 1)
        _exit(1);
    write_over(storage);
    _exit(send(socket, &byte, 1, 0) != 1);
}

static void copy_again_and_have_it_written(void)
{
    char copy[CAKE__PATH_MAX], byte = 0;
    int err = cake__path_join(copy, dir.parent, "second");
    if (err == 0)
        err = cake_lmdb_copy(dir.path, copy, &quiet);
    bool is_written = send(other, &byte, 1, 0) == 1 && recv(other, &byte, 1, 0) == 1;
    CAKE_ASSERT((err == 0 || err == CAKE_EBUSY) && is_written);
}

static void a_copy_is_whole_though_another_is_begun_meanwhile(void **state)
{
    int ends[2], status;
    char byte;
    (void)state;
    make_dir();
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, ends), 0);
    pid_t child = fork();
    assert_true(child >= 0);
    close(ends[child == 0 ? 0 : 1]);
    if (child == 0)
        be_the_other_process(ends[1]);
    other = ends[0];
    assert_int_equal(recv(other, &byte, 1, 0), 1);
    copy_and_check(copy_again_and_have_it_written);
    close(other);
    assert_int_equal(waitpid(child, &status, 0), child);
}

static void a_read_only_mount_is_copied_only_while_no_process_writes(void **state)
{
    char copy[CAKE__PATH_MAX], byte;
    int ends[2], status;
    make_dir();
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, ends), 0);
    const pid_t child = fork();
    assert_true(child >= 0);
    close(ends[child == 0 ? 0 : 1]);
    if (child == 0)
        be_the_other_process(ends[1]);
    assert_int_equal(recv(ends[0], &byte, 1, 0), 1);
    is_read_only = true;
    assert_int_equal(cake__path_join(copy, dir.parent, "copy"), 0);
    assert_int_equal(cake_lmdb_copy(dir.path, copy, &quiet), CAKE_EBUSY);
    close(ends[0]);
    assert_int_equal(waitpid(child, &status, 0), child);
    copy_and_check(open_and_write);
    is_read_only = false;
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_read_only_mount_is_copied_only_while_no_process_writes),
                                       cmocka_unit_test(a_copy_is_whole_though_the_storage_is_opened_meanwhile),
                                       cmocka_unit_test(a_copy_of_a_backup_is_whole_though_that_is_opened_meanwhile),
                                       cmocka_unit_test(a_copy_is_whole_though_another_is_begun_meanwhile)};
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
