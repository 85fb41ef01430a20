#include "disk/copy.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

static void empty(const char *dir)
{
    DIR *listing = opendir(dir);
    const struct dirent *entry;
    while (listing != NULL && (entry = readdir(listing)) != NULL) {
        char path[CAKE__PATH_MAX];
        if (cake__path_join(path, dir, entry->d_name) == 0)
            (void)unlink(path);
    }
    if (listing != NULL)
        closedir(listing);
}

void cake__dir_discard(const char *dir)
{
    empty(dir);
    (void)rmdir(dir);
}

/* CAKE_EBUSY: somebody else makes a copy there. Where a file system has no such locks, it goes on without. */
static int copy_lock(cake__copy_t *copy, const cake_log_t *log)
{
    struct stat locked, named;
    copy->lock_fd = open(copy->draft, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (copy->lock_fd < 0 && errno != ENOENT) {
        cake__log(log, CAKE_LOG_ERROR, "cannot open %s: %s", copy->draft, strerror(errno));
        return cake__err_of_errno(errno);
    }
    bool is_mine = copy->lock_fd >= 0 && (flock(copy->lock_fd, LOCK_EX | LOCK_NB) == 0 || errno != EWOULDBLOCK);
    /* who had it before may have given it its name meanwhile */
    if (is_mine && fstat(copy->lock_fd, &locked) == 0 && stat(copy->draft, &named) == 0 &&
        locked.st_ino == named.st_ino && locked.st_dev == named.st_dev)
        return 0;
    cake__close_fd(&copy->lock_fd);
    cake__log(log, CAKE_LOG_ERROR, "another copy is already in progress in %s", copy->draft);
    return CAKE_EBUSY;
}

int cake__copy_begin(cake__copy_t *copy, const char *dir, const cake_log_t *log)
{
    copy->dir = dir;
    copy->lock_fd = -1;
    int err = cake__draft_path(dir, copy->draft);
    if (err == 0 && cake__path_exists(dir))
        err = CAKE_ECONFLICT;
    if (err == 0)
        err = cake__dir_make(copy->draft, log);
    if (err == 0)
        err = copy_lock(copy, log);
    if (err == 0)
        empty(copy->draft); /* of an attempt that was cut short */
    return err;
}

int cake__copy_end(cake__copy_t *copy, int err, const cake_log_t *log)
{
    if (err == 0)
        err = cake__dir_sync(copy->draft);
    if (err == 0 && rename(copy->draft, copy->dir) != 0)
        err = errno == ENOTEMPTY || errno == EEXIST ? CAKE_ECONFLICT : cake__err_of_errno(errno);
    if (err != 0) {
        cake__log(log, CAKE_LOG_ERROR, "cannot create a copy in %s: %s", copy->dir, cake_strerror(err));
        cake__dir_discard(copy->draft);
    }
    cake__close_fd(&copy->lock_fd);
    return err != 0 ? err : cake__parent_sync(copy->draft); /* also the parent of dir */
}
