/* dir.h: a data directory on disk, which one process at a time may have open. Every failure is logged with what was
 * tried.
 *
 * What is made here, and by the storages, is for its owner only (CAKE__FILE_MODE). What is there keeps its mode. */
#ifndef CAKE_DISK_DIR_H
#define CAKE_DISK_DIR_H

#include <limits.h>
#include <sys/types.h>

#include "base/base.h"

#define CAKE__PATH_MAX  1024u
#define CAKE__FILE_MODE 0600
#define CAKE__DIR_MODE  0700

int cake__err_of_errno(int number);

/* Makes dir/name. CAKE_ETOOBIG: it does not fit. */
int cake__path_join(char out[CAKE__PATH_MAX], const char *dir, const char *name);

bool cake__path_exists(const char *path);

/* Writes the absolute path without links, or returns false and sets errno. A process that may not search all parents of
 * its working directory can use only the relative path, and gets that path unchanged. */
bool cake__path_resolve(const char *path, char out[PATH_MAX]);

/* Makes the names of files that were made or renamed in dir durable. */
int cake__dir_sync(const char *dir);

/* Syncs the directory that has the file or directory at path. */
int cake__parent_sync(const char *path);

/* With its parents. */
int cake__dir_make(const char *dir, const cake_log_t *log);

/* For libraries that would make the file for everybody to read, and that take one that is there and empty. */
int cake__file_make(const char *path, const cake_log_t *log);

/* Reserves room on the disk for the first bytes of a file. Returns 0 or errno. */
int cake__file_reserve(int fd, int mode, off_t bytes);

int cake__file_sync(const char *path);

/* Writes a file over with its own bytes, and syncs it. After a sync has failed, reading may show bytes that are not on
 * the disk, and that no later sync brings there. CAKE_ENOTFOUND: no such file. Not logged. */
int cake__file_write_again(const char *path);

/* Gives a file that is complete its real name, durably. Until then it has one that is never opened. */
int cake__file_publish(const char *dir, const char *from, const char *to, const cake_log_t *log);

/* Where copies of dir are made until they are whole (copy.h). */
int cake__draft_path(const char *dir, char out[CAKE__PATH_MAX]);

/* An empty storage in the place of a copy that was cut short would look as if all data were lost. */
int cake__dir_refuse_unfinished(const char *dir, const cake_log_t *log);

/* Held as long as a storage is open. The kernel releases it when the process ends, however it ends. */
typedef struct cake__dir_lock {
    int file, dir; /* dir/lock, and the directory itself: people take the file for one that was left, and remove it */
    pid_t process; /* This process has taken the lock. */
    /* This is the absolute path of the directory, without links. A backend opens its files through this path, because
     * the program may change its working directory or a link later. */
    char path[CAKE__PATH_MAX];
} cake__dir_lock_t;

#define CAKE__DIR_UNLOCKED ((cake__dir_lock_t){-1, -1})

void cake__close_fd(int *fd);

/* Releases the lock, even if a forked child still has its files open. A call in such a child releases nothing. */
void cake__dir_unlock(cake__dir_lock_t *lock);

/* Makes the directory if need be, and takes its lock. CAKE_EBUSY: another process has it. */
int cake__dir_lock(const char *dir, const cake_log_t *log, cake__dir_lock_t *lock);

/* Call it before files are made in dir. An empty storage beside one of another kind would look as if all data were
 * lost. */
int cake__dir_refuse_other(const char *dir, const char *lane_of_other, const cake_log_t *log);

/* A file of a later format. Both are named: the one that it has, and the latest that this program knows. */
int cake__refuse_newer(const char *path, uint64_t format, uint64_t known, const cake_log_t *log);

#endif
