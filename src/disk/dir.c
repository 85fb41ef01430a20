#include "disk/dir.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

int cake__err_of_errno(int number)
{
    switch (number) {
    case ENOSPC:
    case EDQUOT:
        return CAKE_ENOSPC;
    case ENOMEM:
        return CAKE_ENOMEM;
    default:
        return CAKE_EIO;
    }
}

int cake__path_join(char out[CAKE__PATH_MAX], const char *dir, const char *name)
{
    int len = snprintf(out, CAKE__PATH_MAX, "%s/%s", dir, name);
    return len < 0 || (size_t)len >= CAKE__PATH_MAX ? CAKE_ETOOBIG : 0;
}

bool cake__path_exists(const char *path)
{
    struct stat info;
    return lstat(path, &info) == 0;
}

int cake__dir_sync(const char *dir)
{
    int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0)
        return cake__err_of_errno(errno);
    int err = fsync(fd) == 0 ? 0 : cake__err_of_errno(errno);
    close(fd);
    return err;
}

int cake__parent_sync(const char *path)
{
    char parent[CAKE__PATH_MAX];
    size_t len = strlen(path);
    if (len >= sizeof parent)
        return CAKE_ETOOBIG;
    memcpy(parent, path, len + 1);
    char *slash = strrchr(parent, '/');
    if (slash == NULL)
        return cake__dir_sync(".");
    *(slash == parent ? slash + 1 : slash) = '\0';
    return cake__dir_sync(parent);
}

/* Makes one directory, durably: otherwise a power cut could take it away, with all that was written in it. */
static int mkdir_one(const char *path, mode_t mode, const cake_log_t *log)
{
    struct stat info;
    if (mkdir(path, mode) == 0) {
        int err = cake__parent_sync(path);
        if (err != 0)
            cake__log(log, CAKE_LOG_ERROR, "cannot fsync the parent of directory %s: %s", path, strerror(errno));
        return err;
    }
    if (errno == EEXIST && stat(path, &info) == 0 && S_ISDIR(info.st_mode)) {
        /* Who made it may have ended before the sync. But the parent may be one that we can't read. */
        (void)cake__parent_sync(path);
        return 0;
    }
    int number = errno == EEXIST ? ENOTDIR : errno;
    cake__log(log, CAKE_LOG_ERROR, "cannot create directory %s: %s", path, strerror(number));
    return cake__err_of_errno(number);
}

int cake__dir_make(const char *dir, const cake_log_t *log)
{
    char path[CAKE__PATH_MAX];
    int len = snprintf(path, sizeof path, "%s", dir), err = 0;
    if (len <= 0 || (size_t)len >= sizeof path)
        return len == 0 ? CAKE_EINVAL : CAKE_ETOOBIG;
    while (len > 1 && path[len - 1] == '/')
        path[--len] = '\0';
    for (char *at = path + 1; *at != '\0' && err == 0; at++) {
        if (*at != '/')
            continue;
        *at = '\0';
        err = mkdir_one(path, 0777, log);
        *at = '/';
    }
    return err != 0 ? err : mkdir_one(path, CAKE__DIR_MODE, log);
}

int cake__file_make(const char *path, const cake_log_t *log)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, CAKE__FILE_MODE);
    if (fd >= 0) {
        close(fd);
        return 0;
    }
    int number = errno;
    cake__log(log, CAKE_LOG_ERROR, "cannot create %s: %s", path, strerror(number));
    return cake__err_of_errno(number);
}

int cake__file_reserve(int fd, int mode, off_t bytes)
{
    int number;
    do
        number = fallocate(fd, mode, 0, bytes) == 0 ? 0 : errno;
    while (number == EINTR);
    return number;
}

int cake__file_sync(const char *path)
{
    int fd = open(path, O_RDWR | O_CLOEXEC);
    if (fd < 0)
        return cake__err_of_errno(errno);
    int err = fsync(fd) == 0 ? 0 : cake__err_of_errno(errno);
    close(fd);
    return err;
}

int cake__file_write_again(const char *path)
{
    uint8_t bytes[32768];
    ssize_t len;
    int fd = open(path, O_RDWR | O_CLOEXEC);
    if (fd < 0)
        return errno == ENOENT ? CAKE_ENOTFOUND : cake__err_of_errno(errno);
    for (off_t at = 0; (len = pread(fd, bytes, sizeof bytes, at)) > 0; at += len) {
        len = pwrite(fd, bytes, (size_t)len, at);
        if (len < 0)
            break;
    }
    int err = len == 0 && fsync(fd) == 0 ? 0 : cake__err_of_errno(errno);
    close(fd);
    return err;
}

int cake__file_publish(const char *dir, const char *from, const char *to, const cake_log_t *log)
{
    int err = cake__file_sync(from);
    if (err == 0 && rename(from, to) != 0)
        err = cake__err_of_errno(errno);
    if (err == 0)
        err = cake__dir_sync(dir);
    if (err != 0)
        cake__log(log, CAKE_LOG_ERROR, "cannot create %s: %s", to, cake_strerror(err));
    return err;
}

/* The kind of network file system that dir is on; NULL: none that is known. */
static const char *dir_network(const char *dir)
{
    static const struct {
        uint32_t number;
        const char *name;
    } kinds[] = {{0x6969, "NFS"},     {0x517b, "SMB"},     {0xff534d42, "SMB"},
                 {0xfe534d42, "SMB"}, {0x01021997, "9P"},  {0x00c36400, "Ceph"},
                 {0x5346414f, "AFS"}, {0x6b414653, "AFS"}, {0x73757245, "Coda"}};
    struct statfs info;
    if (statfs(dir, &info) != 0)
        return NULL;
    for (size_t i = 0; i < CAKE_COUNT_OF(kinds); i++) {
        if ((uint32_t)info.f_type == kinds[i].number)
            return kinds[i].name;
    }
    return NULL;
}

int cake__draft_path(const char *dir, char out[CAKE__PATH_MAX])
{
    size_t name_len = strlen(dir);
    while (name_len > 1 && dir[name_len - 1] == '/')
        name_len--;
    int len = snprintf(out, CAKE__PATH_MAX, "%.*s.unfinished", (int)name_len, dir);
    return len < 0 || (size_t)len >= CAKE__PATH_MAX ? CAKE_ETOOBIG : 0;
}

int cake__dir_refuse_unfinished(const char *dir, const cake_log_t *log)
{
    char draft[CAKE__PATH_MAX];
    if (cake__path_exists(dir) || cake__draft_path(dir, draft) != 0 || !cake__path_exists(draft))
        return 0;
    cake__log(log, CAKE_LOG_ERROR,
              "%s does not exist, but the incomplete copy %s does: copying is in progress or was interrupted. Repeat "
              "the copy, or remove the incomplete copy to start empty",
              dir, draft);
    return CAKE_ECORRUPT;
}

void cake__close_fd(int *fd)
{
    if (*fd >= 0)
        close(*fd);
    *fd = -1;
}

void cake__dir_unlock(cake__dir_lock_t *lock)
{
    if (lock->process == getpid()) {
        (void)flock(lock->dir, LOCK_UN);
        (void)flock(lock->file, LOCK_UN);
    }
    cake__close_fd(&lock->dir);
    cake__close_fd(&lock->file);
}

static int lock_fd(int fd, const char *path, const cake_log_t *log)
{
    if (fd < 0) {
        cake__log(log, CAKE_LOG_ERROR, "cannot open %s: %s", path, strerror(errno));
        return cake__err_of_errno(errno);
    }
    if (flock(fd, LOCK_EX | LOCK_NB) == 0)
        return 0;
    int err = errno == EWOULDBLOCK ? CAKE_EBUSY : cake__err_of_errno(errno);
    cake__log(log, CAKE_LOG_ERROR, "cannot lock %s: %s", path,
              err == CAKE_EBUSY ? "another process has this data directory open" : strerror(errno));
    return err;
}

bool cake__path_resolve(const char *path, char out[PATH_MAX])
{
    return realpath(path, out) != NULL || (errno == EACCES && snprintf(out, PATH_MAX, "%s", path) > 0);
}

static int resolve_dir(const char *dir, const cake_log_t *log, char out[CAKE__PATH_MAX])
{
    char resolved[PATH_MAX];
    const bool is_resolved = cake__path_resolve(dir, resolved);
    if (is_resolved && strlen(resolved) < CAKE__PATH_MAX) {
        memcpy(out, resolved, strlen(resolved) + 1);
        return 0;
    }
    const int number = is_resolved ? ENAMETOOLONG : errno;
    cake__log(log, CAKE_LOG_ERROR, "cannot find the absolute path of %s: %s", dir, strerror(number));
    return number == ENAMETOOLONG ? CAKE_ETOOBIG : cake__err_of_errno(number);
}

int cake__dir_lock(const char *dir, const cake_log_t *log, cake__dir_lock_t *lock)
{
    char path[CAKE__PATH_MAX];
    *lock = CAKE__DIR_UNLOCKED;
    int err = cake__dir_refuse_unfinished(dir, log);
    if (err == 0)
        err = cake__path_join(path, dir, "lock");
    if (err == 0 && !cake__path_exists(path)) /* else that was done to its end */
        err = cake__dir_make(dir, log);
    if (err == 0)
        err = resolve_dir(dir, log, lock->path);
    if (err != 0)
        return err;
    lock->process = getpid();
    lock->file = open(path, O_RDWR | O_CREAT | O_CLOEXEC, CAKE__FILE_MODE);
    err = lock_fd(lock->file, path, log);
    if (err == 0) {
        lock->dir = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
        err = lock_fd(lock->dir, dir, NULL);
        err = err == CAKE_EBUSY ? err : 0; /* not every file system locks directories */
        if (err != 0)
            cake__log(log, CAKE_LOG_ERROR, "another process has %s open, although its lock file was removed", dir);
    }
    if (err != 0) {
        cake__dir_unlock(lock);
        return err;
    }
    (void)fsync(lock->dir); /* who gave a file its name may have ended before that was on the disk */
    const char *network = dir_network(dir);
    if (network != NULL)
        cake__log(log, CAKE_LOG_WARN,
                  "%s is on a network file system (%s), where documents may be damaged or lost: neither SQLite's "
                  "write-ahead log nor LMDB works there. Use a local disk",
                  dir, network);
    return 0;
}

int cake__dir_refuse_other(const char *dir, const char *lane_of_other, const cake_log_t *log)
{
    char path[CAKE__PATH_MAX];
    int err = cake__path_join(path, dir, lane_of_other);
    if (err != 0 || !cake__path_exists(path))
        return err;
    cake__log(log, CAKE_LOG_ERROR,
              "%s exists, so the directory belongs to a different storage backend: open it with that backend", path);
    return CAKE_ECONFLICT;
}

int cake__refuse_newer(const char *path, uint64_t format, uint64_t known, const cake_log_t *log)
{
    cake__log(log, CAKE_LOG_ERROR,
              "%s has format %" PRIu64 ", written by a newer version; version %s supports formats up to %" PRIu64
              ". Run the newer version, or restore a backup from before the upgrade",
              path, format, cake_version(), known);
    return CAKE_EVERSION;
}
