/* place.c: see place.h. */
#include "datadir/place.h"

#include "datadir/datadir.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <linux/magic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

#define NUMBER_BYTES 21u /* 20 digits, and the end of their line */
#define NUMBERS      3u
#define FILE_BYTES   ((ssize_t)NUMBERS * NUMBER_BYTES)

/* Some number their files anew with each mount. */
static bool keeps_inodes(int file)
{
    static const uint32_t forgetful[] = {
        MSDOS_SUPER_MAGIC,     V9FS_MAGIC, OVERLAYFS_SUPER_MAGIC, 0x2011bab0 /* exFAT */, 0x65735546 /* FUSE */,
        0xff534d42 /* CIFS */, 0xfe534d42 /* SMB2 */};
    struct statfs system;
    bool does = fstatfs(file, &system) == 0;
    for (size_t i = 0; does && i < sizeof(forgetful) / sizeof(forgetful[0]); i++)
        does = (uint32_t)system.f_type != forgetful[i];
    return does;
}

static cake__place_marks_t marks_of(int file)
{
    cake__place_marks_t marks = {0};
    struct statx more;
    struct stat info;
    if (statx(file, "", AT_EMPTY_PATH, STATX_BTIME, &more) == 0 && (more.stx_mask & STATX_BTIME) != 0)
        marks.born_ns = (uint64_t)more.stx_btime.tv_sec * 1000000000 + more.stx_btime.tv_nsec;
    if (keeps_inodes(file) && fstat(file, &info) == 0)
        marks.inode = info.st_ino;
    return marks;
}

bool cake__place_is_same(cake__place_marks_t then, cake__place_marks_t now)
{
    if (then.born_ns != 0 && now.born_ns != 0)
        return then.born_ns == now.born_ns;
    return then.inode == 0 || now.inode == 0 || then.inode == now.inode;
}

/* CAKE_ENOTFOUND: it is a copy, or damaged. */
static int read_place(int file, cake__place_t *out)
{
    char text[FILE_BYTES];
    uint64_t *numbers[NUMBERS] = {&out->number, &out->marks.born_ns, &out->marks.inode};
    ssize_t len = read(file, text, sizeof(text));
    if (len != FILE_BYTES)
        return len < 0 ? CAKE_EIO : CAKE_ENOTFOUND;
    for (size_t i = 0; i < NUMBERS; i++) {
        char *digits = text + i * NUMBER_BYTES;
        digits[NUMBER_BYTES - 1] = 0;
        errno = 0;
        *numbers[i] = strtoull(digits, NULL, 10);
        if (strspn(digits, "0123456789") != NUMBER_BYTES - 1 || errno != 0)
            return CAKE_ENOTFOUND;
    }
    (void)futimens(file, NULL); /* rsync then replaces this file, too, when it puts an earlier copy back */
    return cake__place_is_same(out->marks, marks_of(file)) ? 0 : CAKE_ENOTFOUND;
}

static int write_place(int file, cake__place_t *out)
{
    out->marks = marks_of(file);
    int len = dprintf(file, "%020" PRIu64 "\n%020" PRIu64 "\n%020" PRIu64 "\n", out->number, out->marks.born_ns,
                      out->marks.inode);
    return len == FILE_BYTES && fsync(file) == 0 ? 0 : CAKE_EIO;
}

static int use_and_close(int file, int (*use)(int file, cake__place_t *out), cake__place_t *out)
{
    if (file < 0)
        return CAKE_EIO;
    int err = use(file, out), why = errno;
    close(file);
    errno = why;
    return err;
}

/* The Python package of version 0.4.0 used the time of birth of the file "born" as the number. That file gets a new
 * time of modification for the same reason as in read_place. The time of birth keeps precedence over the file "place",
 * because a copy from 0.4.0 has no "place", and leaves that file unchanged when it is unpacked over the directory. */
static bool read_python_number(const char *dir, uint64_t *number)
{
    char path[CAKE__DATADIR_PATH_MAX + 32];
    snprintf(path, sizeof(path), "%s/born", dir);
    const int file = open(path, O_RDONLY | O_CLOEXEC);
    if (file < 0)
        return false;
    *number = marks_of(file).born_ns;
    (void)futimens(file, NULL);
    close(file);
    return true;
}

int cake__place_find(const char *dir, cake__place_t *out)
{
    char path[CAKE__DATADIR_PATH_MAX + 32];
    uint64_t number = 0;
    const bool has_number = read_python_number(dir, &number);
    snprintf(path, sizeof(path), "%s/place", dir);
    int file = open(path, O_RDONLY | O_CLOEXEC);
    const bool is_missing = file < 0 && errno == ENOENT;
    int err = is_missing ? CAKE_ENOTFOUND : use_and_close(file, read_place, out);
    if (err == 0 && number != 0 && number != out->number)
        err = CAKE_ENOTFOUND;
    if (err != CAKE_ENOTFOUND)
        return err;
    if (number == 0 && (!is_missing || !has_number)) {
        if (getrandom(&number, sizeof(number), 0) != (ssize_t)sizeof(number))
            return CAKE_EIO;
        number |= 1;
    }
    out->number = number;
    (void)unlink(path); /* not written over: the original may have a link to it */
    err = use_and_close(open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600), write_place, out);
    return err == 0 && cake__dir_sync(dir) == 0 ? 0 : CAKE_EIO;
}
