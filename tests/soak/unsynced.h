/* unsynced.h records how to undo each change to a data file that is not synced yet. After the process is killed,
 * power.py undoes those changes, as a power failure would. Include this header in one source file of a program, where
 * its functions replace those of the C library.
 *
 * The records of FILE are in FILE.unsynced, which each fsync of FILE empties. A record consists of an undo_header_t and
 * the bytes that the change overwrites. Changes to directories are not recorded. */
#ifndef CAKE_TESTS_SOAK_UNSYNCED_H
#define CAKE_TESTS_SOAK_UNSYNCED_H

#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

typedef struct {
    int64_t file_size;
    int64_t offset;
    int64_t len;
} undo_header_t;

/* This lock keeps an fsync from discarding a record before the change of that record is made. */
static pthread_mutex_t undo_lock = PTHREAD_MUTEX_INITIALIZER;

static void undo_require(bool condition)
{
    if (condition)
        return;
    perror("cannot record an unsynced change");
    abort();
}

/* Returns false unless the file is a SQLite database, its WAL or a segment. */
static bool undo_path_of_file(const char *file, char path[PATH_MAX])
{
    const char *suffix = strrchr(file, '.');
    return suffix != NULL &&
           (strcmp(suffix, ".sqlite") == 0 || strcmp(suffix, ".sqlite-wal") == 0 || strcmp(suffix, ".segment") == 0) &&
           snprintf(path, PATH_MAX, "%s.unsynced", file) < PATH_MAX;
}

static bool undo_path_of_fd(int fd, char path[PATH_MAX])
{
    char link[32], file[PATH_MAX] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, file, sizeof file - 1) > 0 && undo_path_of_file(file, path);
}

/* Saves the size of the file, and up to max_len bytes at the offset. */
static void undo_record(int fd, int64_t offset, int64_t max_len)
{
    char path[PATH_MAX];
    struct stat info;
    if (!undo_path_of_fd(fd, path))
        return;
    undo_require(fstat(fd, &info) == 0);
    const int64_t rest = info.st_size > offset ? info.st_size - offset : 0, len = rest < max_len ? rest : max_len;
    const size_t size = sizeof(undo_header_t) + (size_t)len;
    undo_header_t *record = malloc(size);
    undo_require(record != NULL);
    *record = (undo_header_t){info.st_size, offset, len};
    char link[32]; /* The descriptor may be write-only, and may require aligned buffers. */
    (void)snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    const bool is_write_only = (fcntl(fd, F_GETFL) & O_ACCMODE) == O_WRONLY;
    const int readable = is_write_only ? open(link, O_RDONLY | O_CLOEXEC) : fd;
    undo_require(pread(readable, record + 1, (size_t)len, offset) == len);
    if (is_write_only)
        close(readable);
    const int records = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    undo_require(records >= 0 && write(records, record, size) == (ssize_t)size);
    close(records);
    free(record);
}

static int undo_sync(long call, int fd)
{
    char path[PATH_MAX];
    if (syscall(call, fd) != 0)
        return -1;
    pthread_mutex_lock(&undo_lock);
    if (undo_path_of_fd(fd, path))
        close(open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600));
    pthread_mutex_unlock(&undo_lock);
    return 0;
}

#pragma GCC visibility push(default) /* The SQLite library must find these functions. */

ssize_t pwrite64(int fd, const void *bytes, size_t len, off_t offset)
{
    pthread_mutex_lock(&undo_lock);
    undo_record(fd, offset, (int64_t)len);
    const ssize_t result = syscall(SYS_pwrite64, fd, bytes, len, offset);
    pthread_mutex_unlock(&undo_lock);
    return result;
}

ssize_t pwrite(int fd, const void *bytes, size_t len, off_t offset)
{
    return pwrite64(fd, bytes, len, offset);
}

int ftruncate64(int fd, off_t size)
{
    pthread_mutex_lock(&undo_lock);
    undo_record(fd, size, INT64_MAX);
    const int result = (int)syscall(SYS_ftruncate, fd, size);
    pthread_mutex_unlock(&undo_lock);
    return result;
}

int ftruncate(int fd, off_t size)
{
    return ftruncate64(fd, size);
}

int fsync(int fd)
{
    return undo_sync(SYS_fsync, fd);
}

int fdatasync(int fd)
{
    return undo_sync(SYS_fdatasync, fd);
}

/* The records of a deleted file must not apply to a new file of the same name. */
int unlink(const char *file)
{
    char path[PATH_MAX];
    if (undo_path_of_file(file, path))
        unlinkat(AT_FDCWD, path, 0);
    return unlinkat(AT_FDCWD, file, 0);
}

#pragma GCC visibility pop

#endif
