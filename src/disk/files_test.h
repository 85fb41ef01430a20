/* files_test.h: who may read the files of a storage on disk, on what disks they lie, and copies that are made twice or
 * cut short. A test program puts FILES_CASES(&kind) among its tests; see disk_test.h. */
#ifndef CAKE_DISK_FILES_TEST_H
#define CAKE_DISK_FILES_TEST_H

#include <fcntl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/vfs.h>

#include "disk/copy.h"
#include "disk/disk_test.h"

#define FILES_CASES(kind)                                                                                              \
    DISK_CASE(files_are_private, kind), DISK_CASE(files_keep_the_mode_that_their_owner_gave_them, kind),               \
        DISK_CASE(says_that_a_disk_is_on_the_network, kind), DISK_CASE(one_copy_at_a_time_is_made_in_a_place, kind),   \
        DISK_CASE(a_copy_that_was_cut_short_is_made_again, kind),                                                      \
        DISK_CASE(opens_nothing_beside_an_unfinished_copy, kind), DISK_CASE(deletes_are_enough_on_a_full_disk, kind),  \
        DISK_CASE(puts_go_on_when_a_long_read_has_filled_the_disk, kind),                                              \
        DISK_CASE(is_open_once_though_its_lock_was_removed, kind)

/* ---- modes ------------------------------------------------------------------------------------------------------- */

/* How many files dir has; each has one of the two modes. */
static inline unsigned files_check_modes(const char *dir, mode_t mode, mode_t other)
{
    DIR *listing = opendir(dir);
    const struct dirent *entry;
    unsigned count = 0;
    assert_non_null(listing);
    while ((entry = readdir(listing)) != NULL) {
        struct stat info;
        assert_int_equal(fstatat(dirfd(listing), entry->d_name, &info, 0), 0);
        if (!S_ISREG(info.st_mode))
            continue;
        if ((info.st_mode & 0777) != mode && (info.st_mode & 0777) != other)
            fail_msg("%s/%s has mode %o", dir, entry->d_name, info.st_mode & 0777);
        count++;
    }
    closedir(listing);
    return count;
}

/* In a directory that is there already and that everybody may read. */
static inline void files_are_private(void **state)
{
    const disk_kind_t *kind = *state;
    cake__test_dir_t dir;
    crash_model_t model;
    cake_storage_t *storage = NULL;
    char copy[128];
    struct stat info;
    mode_t before = umask(022);
    cake__test_dir_make(&dir);
    crash_model_init(&model);
    assert_int_equal(mkdir(dir.path, 0755), 0);
    assert_int_equal(disk_open(kind, dir.path, 2, &storage), 0);
    assert_int_equal(crash_write(storage, 1, &model), 0);
    assert_true(files_check_modes(dir.path, 0600, 0600) >= 4); /* two lanes, what lies beside them, and the lock */
    snprintf(copy, sizeof copy, "%s/copy", dir.parent);
    assert_int_equal(storage->ops->backup(storage, copy), 0);
    assert_int_equal(files_check_modes(copy, 0600, 0600), 2);
    cake_storage_close(storage);
    cake__test_dir_clear(&dir);
    snprintf(copy, sizeof copy, "%s/", dir.path); /* a new directory, as a shell completes its name */
    assert_int_equal(disk_open(kind, copy, 1, &storage), 0);
    cake_storage_close(storage);
    assert_int_equal(stat(dir.path, &info), 0);
    assert_int_equal(info.st_mode & 0777, 0700);
    (void)umask(before);
    cake__test_dir_remove(&dir);
}

static inline void files_keep_the_mode_that_their_owner_gave_them(void **state)
{
    const disk_kind_t *kind = *state;
    cake__test_dir_t dir;
    char lane[128];
    struct stat info;
    disk_make(kind, &dir, 1);
    disk_lane(kind, dir.path, 0, lane);
    assert_int_equal(chmod(lane, 0640), 0);
    assert_int_equal(chmod(dir.path, 0750), 0);
    disk_check_row(kind, dir.path);
    assert_int_equal(stat(lane, &info), 0);
    assert_int_equal(info.st_mode & 0777, 0640);
    assert_int_equal(stat(dir.path, &info), 0);
    assert_int_equal(info.st_mode & 0777, 0750);
    cake__test_dir_remove(&dir);
}

/* By somebody who took it for one that was left behind. */
static inline void is_open_once_though_its_lock_was_removed(void **state)
{
    const disk_kind_t *kind = *state;
    cake__test_dir_t dir;
    cake_storage_t *storage = NULL, *second = NULL;
    char lock[128];
    disk_make(kind, &dir, 1);
    assert_int_equal(disk_open(kind, dir.path, 0, &storage), 0);
    snprintf(lock, sizeof lock, "%s/lock", dir.path);
    assert_int_equal(unlink(lock), 0);
    assert_int_equal(disk_open(kind, dir.path, 0, &second), CAKE_EBUSY);
    cake_storage_close(storage);
    disk_check_row(kind, dir.path);
    cake__test_dir_remove(&dir);
}

/* ---- network file systems ---------------------------------------------------------------------------------------- */

static __fsword_t files_type; /* what every disk says it is; 0: what it is */

#pragma GCC visibility push(default) /* takes the place of the C library's */

int statfs(const char *path, struct statfs *out)
{
    int result = (int)syscall(SYS_statfs, path, out);
    if (result == 0 && files_type != 0)
        out->f_type = files_type;
    return result;
}

#pragma GCC visibility pop

static inline void says_that_a_disk_is_on_the_network(void **state)
{
    const disk_kind_t *kind = *state;
    cake__test_dir_t dir;
    disk_make(kind, &dir, 1);
    cake__test_said[0] = '\0';
    disk_check_row(kind, dir.path);
    assert_string_equal(cake__test_said, "");
    files_type = 0x6969;
    disk_check_row(kind, dir.path); /* it goes on */
    files_type = 0;
    assert_non_null(strstr(cake__test_said, dir.path));
    assert_non_null(strstr(cake__test_said, "network file system (NFS)"));
    cake__test_dir_remove(&dir);
}

/* ---- copies ------------------------------------------------------------------------------------------------------ */

/* As two programs, or two threads, that make a backup to one place: the first one goes on undisturbed. */
static inline void one_copy_at_a_time_is_made_in_a_place(void **state)
{
    const disk_kind_t *kind = *state;
    cake__test_dir_t dir;
    cake__copy_t first;
    cake_storage_t *storage = NULL;
    char copy[128], half[160];
    disk_make(kind, &dir, 1);
    snprintf(copy, sizeof copy, "%s/copy", dir.parent);
    assert_int_equal(disk_open(kind, dir.path, 0, &storage), 0);
    assert_int_equal(cake__copy_begin(&first, copy, NULL), 0);
    snprintf(half, sizeof half, "%s/half", first.draft);
    close(open(half, O_CREAT | O_WRONLY, 0600));
    assert_int_equal(storage->ops->backup(storage, copy), CAKE_EBUSY);
    assert_true(cake__path_exists(half));
    assert_int_equal(cake__copy_end(&first, CAKE_EIO, NULL), CAKE_EIO);
    assert_false(cake__path_exists(first.draft));
    assert_int_equal(storage->ops->backup(storage, copy), 0);
    cake_storage_close(storage);
    disk_check_row(kind, copy);
    cake__test_dir_remove(&dir);
}

/* What a process leaves that is killed while it copies. */
static inline void files_leave_half_a_copy(const char *copy)
{
    pid_t child = fork();
    int status;
    assert_true(child >= 0);
    if (child == 0) {
        cake__copy_t half;
        char path[CAKE__PATH_MAX];
        if (cake__copy_begin(&half, copy, NULL) == 0 && cake__path_join(path, half.draft, "half") == 0)
            (void)open(path, O_CREAT | O_WRONLY, 0600);
        (void)raise(SIGKILL);
    }
    assert_int_equal(waitpid(child, &status, 0), child);
}

static inline void a_copy_that_was_cut_short_is_made_again(void **state)
{
    const disk_kind_t *kind = *state;
    cake__test_dir_t dir;
    char copy[128], draft[160];
    disk_make(kind, &dir, 2);
    snprintf(copy, sizeof copy, "%s/copy", dir.parent);
    snprintf(draft, sizeof draft, "%s.unfinished", copy);
    files_leave_half_a_copy(copy);
    assert_true(cake__path_exists(draft));
    assert_int_equal(kind->copy(dir.path, copy, NULL), 0);
    assert_false(cake__path_exists(draft));
    disk_check_row(kind, copy);
    cake__test_dir_remove(&dir);
}

/* An empty storage in its place would look as if all were lost. */
static inline void opens_nothing_beside_an_unfinished_copy(void **state)
{
    const disk_kind_t *kind = *state;
    cake__test_dir_t dir;
    cake_storage_t *storage = NULL;
    char draft[160];
    cake__test_dir_make(&dir);
    snprintf(draft, sizeof draft, "%s.unfinished", dir.path);
    files_leave_half_a_copy(dir.path);
    assert_int_equal(disk_open(kind, dir.path, 0, &storage), CAKE_ECORRUPT);
    assert_non_null(strstr(cake__test_said, draft));
    assert_false(cake__path_exists(dir.path));
    cake__test_empty(draft);
    assert_int_equal(rmdir(draft), 0);
    assert_int_equal(disk_open(kind, dir.path, 0, &storage), 0);
    cake_storage_close(storage);
    cake__test_dir_remove(&dir);
}

/* ---- a full disk ------------------------------------------------------------------------------------------------- */

/* Whether batches of one write each, for documents from..until - 1, succeed. Returns the first that does not. */
static inline unsigned files_write_many(cake_storage_t *storage, cake_write_kind_t kind, unsigned from, unsigned until)
{
    static const char value[8192];
    static uint64_t hlc; /* SQLite writes nothing where nothing changes */
    cake__suite_t suite = {.storage = storage};
    for (unsigned i = from; i < until; i++) {
        hlc++;
        char text[16];
        cake_slice_t key = cake__slice(text, (size_t)snprintf(text, sizeof text, "%u", i));
        cake_write_t write = cake__suite_put("k", key, cake__slice(value, sizeof value), hlc);
        if (kind == CAKE_WRITE_TOMBSTONE)
            write = cake__suite_tombstone("k", key, hlc);
        if (kind == CAKE_WRITE_ERASE)
            write = cake__suite_erase("k", key);
        int err = cake__suite_commit_one(&suite, write);
        assert_true(err == 0 || err == CAKE_ENOSPC);
        if (err != 0)
            return i;
    }
    return until;
}

/* Everything can be deleted, and then written again, without any help from outside. */
static inline void deletes_are_enough_on_a_full_disk(void **state)
{
    const disk_kind_t *kind = *state;
    cake__test_dir_t dir;
    cake_storage_t *storage = NULL;
    cake__test_dir_make(&dir);
    if (mount("tmpfs", dir.parent, "tmpfs", 0, "size=60m") != 0) {
        cake__test_dir_remove(&dir);
        skip();
    }
    assert_int_equal(disk_open(kind, dir.path, 1, &storage), 0);
    for (unsigned round = 0; round < 3; round++) {
        unsigned count = files_write_many(storage, CAKE_WRITE_PUT, 0, 60000);
        assert_in_range(count, 2000, 8000);
        assert_int_equal(files_write_many(storage, CAKE_WRITE_TOMBSTONE, 0, count), count);
        assert_int_equal(files_write_many(storage, CAKE_WRITE_ERASE, 0, count), count);
    }
    cake_storage_close(storage);
    assert_int_equal(umount(dir.parent), 0);
    cake__test_dir_remove(&dir);
}

/* Replaces the same documents all the time. This read keeps what they were: the files take all of the disk, and then
 * the reserve for deletes, too. */
static inline int files_fill_while_reading(void *storage, const cake_row_t *row)
{
    unsigned rounds = 0;
    (void)row;
    while (files_write_many(storage, CAKE_WRITE_PUT, 0, 500) == 500)
        assert_in_range(++rounds, 1, 100);
    for (unsigned i = 0; i < 10 && files_write_many(storage, CAKE_WRITE_TOMBSTONE, 0, 500) == 500; i++)
        continue;
    return 1;
}

static inline void puts_go_on_when_a_long_read_has_filled_the_disk(void **state)
{
    const disk_kind_t *kind = *state;
    const cake_scan_t all = {.limit = 0};
    cake__test_dir_t dir;
    cake_storage_t *storage = NULL;
    char reserve[128];
    cake__test_dir_make(&dir);
    if (mount("tmpfs", dir.parent, "tmpfs", 0, "size=60m") != 0) {
        cake__test_dir_remove(&dir);
        skip();
    }
    snprintf(reserve, sizeof reserve, "%s/reserve-000", dir.path);
    assert_int_equal(disk_open(kind, dir.path, 1, &storage), 0);
    assert_int_equal(files_write_many(storage, CAKE_WRITE_PUT, 0, 500), 500);
    assert_int_equal(storage->ops->scan(storage, cake__slice_str("k"), &all, files_fill_while_reading, storage), 1);
    assert_false(cake__path_exists(reserve));
    assert_int_equal(files_write_many(storage, CAKE_WRITE_PUT, 0, 500), 500);
    assert_int_equal(files_write_many(storage, CAKE_WRITE_TOMBSTONE, 0, 500), 500);
    cake_storage_close(storage);
    assert_int_equal(umount(dir.parent), 0);
    cake__test_dir_remove(&dir);
}

#endif
