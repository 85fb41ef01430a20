/* This library makes the disk of one process hang: cc -shared -fPIC -o hang_disk.so hang_disk.c, and then
 * LD_PRELOAD=hang_disk.so HANG_DISK=FILE. Reads, writes and syncs wait while another process has locked that file. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/syscall.h>
#include <unistd.h>

static void wait_for_disk(void)
{
    const char *path = getenv("HANG_DISK");
    const int lock = path == NULL ? -1 : open(path, O_RDONLY | O_CLOEXEC);
    if (lock < 0)
        return;
    (void)flock(lock, LOCK_SH);
    (void)close(lock);
}

int fsync(int fd)
{
    wait_for_disk();
    return (int)syscall(SYS_fsync, fd);
}

int fdatasync(int fildes)
{
    wait_for_disk();
    return (int)syscall(SYS_fdatasync, fildes);
}

ssize_t pread64(int fd, void *buf, size_t nbytes, off64_t offset)
{
    wait_for_disk();
    return syscall(SYS_pread64, fd, buf, nbytes, offset);
}

ssize_t pwrite64(int fd, const void *buf, size_t n, off64_t offset)
{
    wait_for_disk();
    return syscall(SYS_pwrite64, fd, buf, n, offset);
}
