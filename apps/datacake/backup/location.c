/* location.c opens a location, and implements the operations for a directory. */
#include "backup/location.h"

#include "backup/s3.h"
#include "datadir/for_server.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#define FILE_PATH_MAX (LOCATION_PATH_MAX + LOCATION_NAME_MAX)
#define PIECE_BYTES   (64u << 10)
/* A backup leaves this much space free, because the directory may share its disk with a node. */
#define RESERVED_MIB 64u

int location_fail(location_t *location, int status, const char *format, ...)
{
    va_list list;
    va_start(list, format);
    vsnprintf(location->message, sizeof location->message, format, list);
    va_end(list);
    return status;
}

int location_check_canceled(location_t *location)
{
    if (location->is_canceled == NULL || !location->is_canceled(location->arg))
        return 0;
    return location_fail(location, EXIT_OTHER, "the transfer was canceled");
}

/* ---- Directories ------------------------------------------------------------------------------------------------- */

static void join_path(const location_t *location, const char *name, char path[FILE_PATH_MAX])
{
    snprintf(path, FILE_PATH_MAX, "%s/%s", location->path, name);
}

static int report_errno(location_t *location, const char *action, const char *path)
{
    const bool is_full = errno == ENOSPC || errno == EDQUOT || errno == EFBIG;
    return location_fail(location, EXIT_OTHER, "cannot %s %s: %s; %s", action, path, strerror(errno),
                         is_full ? "free some space, or use a larger disk" : "check the path and its permissions");
}

static int prepare_directory(location_t *location, uint64_t size)
{
    char parent[FILE_PATH_MAX];
    struct statvfs disk;
    join_path(location, "..", parent);
    if (mkdir(location->path, 0700) == 0 ? cake__dir_sync(parent) != 0 : errno != EEXIST)
        return report_errno(location, "create", location->path);
    if (statvfs(location->path, &disk) != 0 || disk.f_blocks == 0 ||
        (uint64_t)disk.f_bavail * disk.f_frsize >= size + ((uint64_t)RESERVED_MIB << 20))
        return 0;
    return location_fail(location, EXIT_OTHER,
                         "the disk of %s has no room for %llu MiB plus a reserve of %u MiB; free some space, or use a "
                         "larger disk",
                         location->path, (unsigned long long)(size >> 20) + 1, RESERVED_MIB);
}

static bool write_all(int file, const char *data, size_t len)
{
    for (ssize_t written = 0; len > 0; data += written, len -= (size_t)written)
        if ((written = write(file, data, len)) < 0)
            return false;
    return true;
}

static int put_file(location_t *location, const char *name, location_size_t size, location_source_fn source, void *arg)
{
    char path[FILE_PATH_MAX], piece[PIECE_BYTES];
    int status = prepare_directory(location, size.bytes);
    if (status != 0)
        return status;
    join_path(location, name, path);
    const int file = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (file < 0)
        return report_errno(location, "create", path);
    size_t len = sizeof piece;
    for (uint64_t done = 0; len == sizeof piece && status == 0 && (status = location_check_canceled(location)) == 0;
         done += len) {
        status = source(arg, piece, &len);
        if (status == 0 && done > size.bytes) /* The first check of the free space did not cover this piece. */
            status = prepare_directory(location, len);
        if (status == 0 && !write_all(file, piece, len))
            status = report_errno(location, "write", path);
    }
    if (status == 0 && (fsync(file) != 0 || cake__dir_sync(location->path) != 0))
        status = report_errno(location, "write", path);
    (void)posix_fadvise(file, 0, 0, POSIX_FADV_DONTNEED); /* A verification must read the disk, not the page cache. */
    close(file);
    return status;
}

static int get_file(location_t *location, const char *name, location_sink_fn sink, void *arg)
{
    char path[FILE_PATH_MAX], piece[PIECE_BYTES];
    join_path(location, name, path);
    const int file = open(path, O_RDONLY | O_CLOEXEC);
    if (file < 0)
        return report_errno(location, "read", path);
    int status = 0;
    for (ssize_t len = 1; len > 0 && status == 0 && (status = location_check_canceled(location)) == 0;) {
        len = read(file, piece, sizeof piece);
        status = len < 0 ? report_errno(location, "read", path) : sink(arg, piece, (size_t)len);
    }
    close(file);
    return status;
}

/* A missing directory is empty, because the first backup creates the directory. */
static int list_files(location_t *location, const char *prefix, location_found_fn found, void *arg)
{
    DIR *listing = opendir(location->path);
    if (listing == NULL)
        return errno == ENOENT ? 0 : report_errno(location, "list", location->path);
    int status = 0;
    for (const struct dirent *entry; status == 0 && (entry = readdir(listing)) != NULL;) {
        struct stat file;
        if (strncmp(entry->d_name, prefix, strlen(prefix)) == 0 &&
            fstatat(dirfd(listing), entry->d_name, &file, AT_SYMLINK_NOFOLLOW) == 0 && S_ISREG(file.st_mode))
            status = found(arg, entry->d_name, (uint64_t)file.st_size);
    }
    closedir(listing);
    return status;
}

static int remove_file(location_t *location, const char *name)
{
    char path[FILE_PATH_MAX];
    join_path(location, name, path);
    return unlink(path) == 0 || errno == ENOENT ? 0 : report_errno(location, "delete", path);
}

static const location_ops_t directory_ops = {put_file, get_file, list_files, remove_file};

/* ---- Opening ----------------------------------------------------------------------------------------------------- */

bool location_is_url(const char *path)
{
    const size_t scheme_len = strcspn(path, ":/");
    return scheme_len > 0 && strncmp(path + scheme_len, "://", 3) == 0;
}

int location_open(location_t *location, const char *path)
{
    size_t len = strlen(path);
    *location = (location_t){.ops = location_is_url(path) ? &s3_ops : &directory_ops};
    while (len > 1 && path[len - 1] == '/')
        len--;
    if (len == 0 || len >= sizeof location->path)
        return location_fail(location, EXIT_USAGE, "the location of backups must have 1 to %u bytes",
                             LOCATION_PATH_MAX - 1);
    memcpy(location->path, path, len);
    return location->ops == &s3_ops ? s3_client_open(location) : 0;
}

void location_close(location_t *location)
{
    s3_client_close(location->s3);
    location->s3 = NULL;
}
