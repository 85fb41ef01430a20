/* draft.c creates, fills and publishes a draft, as draft.h describes. */
#include "datadir/draft.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

static void join_marker_path(const char *dir, char path[CAKE__BACKUP_PATH_MAX])
{
    snprintf(path, CAKE__BACKUP_PATH_MAX, "%s/" CAKE__DATADIR_UNFINISHED, dir);
}

static void remove_unpacked(const cake__draft_t *draft)
{
    char path[CAKE__BACKUP_PATH_MAX];
    snprintf(path, sizeof path, "%s/" CAKE__DRAFT_UNPACKED, draft->path);
    cake__datadir_remove_tree(path);
}

/* The marker is removed last, so that it still marks the draft if the process dies here. */
static void discard_draft(const cake__draft_t *draft)
{
    char marker[CAKE__BACKUP_PATH_MAX];
    join_marker_path(draft->path, marker);
    cake__manifest_remove_files(draft->path);
    if (draft->fetched_dir != NULL) /* The node that has fetched the databases may have died. */
        cake__datadir_remove_tree(draft->fetched_dir);
    (void)unlink(marker);
    if (draft->kind != CAKE__DRAFT_IN_PLACE)
        (void)rmdir(draft->path);
}

/* The previous holder of the lock may have finished meanwhile. The path then names another file, or no file. */
static bool lock_marker(int marker, const char *path)
{
    struct stat locked, named;
    if (flock(marker, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK)
        return false;
    return fstat(marker, &locked) == 0 && stat(path, &named) == 0 && locked.st_ino == named.st_ino &&
           locked.st_dev == named.st_dev;
}

static int report_busy(const cake__draft_t *draft)
{
    return cake__report(&draft->reporter, CAKE_EBUSY, "another backup or restore is writing to %s", draft->path);
}

/* Opens and locks the file "unfinished". Another process may have completed a backup or a restore in the directory
 * since the caller found it empty. That process has then removed the file, and its result must not be erased. */
static int open_marker(cake__draft_t *draft)
{
    char path[CAKE__BACKUP_PATH_MAX];
    join_marker_path(draft->path, path);
    draft->marker = open(path, O_RDWR | O_CLOEXEC);
    if (draft->marker < 0 && errno == ENOENT) {
        if (!cake__draft_fits(draft->path) && errno == 0)
            return cake__report(&draft->reporter, CAKE_ECONFLICT,
                                "%s is no longer empty; choose a new or empty directory", draft->path);
        draft->marker = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    }
    if (draft->marker < 0)
        return cake__report(&draft->reporter, cake__err_of_errno(errno), "cannot create %s: %s", path, strerror(errno));
    return lock_marker(draft->marker, path) ? 0 : report_busy(draft);
}

/* The lock of the directory keeps other jobs from beginning between the check and the creation of the marker. Not every
 * file system locks directories. */
static int take_marker(cake__draft_t *draft)
{
    int dir = open(draft->path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    const bool is_busy = dir >= 0 && flock(dir, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK;
    const int err = is_busy ? report_busy(draft) : open_marker(draft);
    (void)flock(dir, LOCK_UN); /* Another thread may have forked meanwhile. */
    cake__close_fd(&dir);
    return err;
}

static int begin_draft(cake__draft_t *draft)
{
    char path[CAKE__BACKUP_PATH_MAX];
    if (draft->kind == CAKE__DRAFT_NEW && !cake__datadir_is_unfinished(draft->path)) {
        (void)rmdir(draft->path); /* An attempt may have died before it created the marker. */
        if (mkdir(draft->path, 0700) != 0)
            return cake__report(&draft->reporter, CAKE_EIO, "cannot create %s: %s%s", draft->path, strerror(errno),
                                errno == EEXIST   ? "; remove it, or use a different directory"
                                : errno == ENOENT ? "; create the parent directory first"
                                                  : "");
    }
    int err = take_marker(draft);
    if (err != 0)
        return err;
    cake__manifest_remove_files(draft->path);
    remove_unpacked(draft);
    snprintf(path, sizeof path, "%s/" CAKE__DATADIR_PYTHON_UNFINISHED, draft->path);
    (void)unlink(path);
    if ((err = cake__dir_sync(draft->path)) == 0)
        return 0;
    cake__report(&draft->reporter, err, "cannot write %s: %s", draft->path, strerror(errno));
    discard_draft(draft);
    return err;
}

/* The marker is removed after the rename, so an interrupted copy is marked under either name. */
static int publish_draft(const cake__draft_t *draft)
{
    char path[CAKE__BACKUP_PATH_MAX];
    snprintf(path, sizeof path, "%s/..", draft->to);
    bool is_named = cake__dir_sync(draft->path) == 0;
    if (is_named && draft->kind == CAKE__DRAFT_NEW)
        is_named = rename(draft->path, draft->to) == 0 && cake__dir_sync(path) == 0;
    if (!is_named)
        return cake__report(&draft->reporter, CAKE_EIO, "cannot create %s: %s", draft->to, strerror(errno));
    join_marker_path(draft->to, path);
    if (unlink(path) != 0 || cake__dir_sync(draft->to) != 0)
        return cake__report(&draft->reporter, CAKE_EIO, "cannot finish %s: %s", draft->to, strerror(errno));
    return 0;
}

int cake__draft_begin(cake__draft_t *draft)
{
    snprintf(draft->path, sizeof draft->path, "%s%s", draft->to,
             draft->kind == CAKE__DRAFT_NEW ? CAKE__DATADIR_DRAFT_SUFFIX : "");
    draft->marker = -1;
    const int err = begin_draft(draft);
    if (err != 0 && draft->marker >= 0)
        close(draft->marker);
    return err;
}

int cake__draft_end(cake__draft_t *draft, int err)
{
    remove_unpacked(draft);
    if (err == 0 && draft->kind != CAKE__DRAFT_SCRATCH)
        err = publish_draft(draft);
    if (err != 0 || draft->kind == CAKE__DRAFT_SCRATCH)
        discard_draft(draft);
    close(draft->marker);
    return err;
}

static bool is_any_of(const char *name, const char *first, const char *second, const char *third)
{
    return strcmp(name, first) == 0 || strcmp(name, second) == 0 || strcmp(name, third) == 0;
}

/* The next attempt empties a draft, so a directory with any other entry is not one, even if it has the marker. */
bool cake__draft_fits(const char *dir)
{
    DIR *listing = opendir(dir);
    if (listing == NULL)
        return false;
    const bool is_marked = cake__datadir_is_unfinished(dir);
    bool fits = true;
    for (const struct dirent *entry; fits && (entry = readdir(listing)) != NULL;) {
        const char *name = entry->d_name;
        fits = is_any_of(name, ".", "..", "lost+found") ||
               (is_marked &&
                (is_any_of(name, CAKE__DATADIR_UNFINISHED, CAKE__DATADIR_PYTHON_UNFINISHED, CAKE__DRAFT_UNPACKED) ||
                 strcmp(name, CAKE__DATADIR_PROGRAMS) == 0 || cake__manifest_is_entry(name)));
    }
    closedir(listing);
    errno = 0;
    return fits;
}
