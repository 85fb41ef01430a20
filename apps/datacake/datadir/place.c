/* place.c: see place.h. */
#include "datadir/place.h"

#include "command.h"
#include "datadir/datadir.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <linux/magic.h>
#include <stdio.h>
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

static place_marks_t marks_of(int file)
{
    place_marks_t marks = {0};
    struct statx more;
    struct stat info;
    if (statx(file, "", AT_EMPTY_PATH, STATX_BTIME, &more) == 0 && (more.stx_mask & STATX_BTIME) != 0)
        marks.born_ns = (uint64_t)more.stx_btime.tv_sec * 1000000000 + more.stx_btime.tv_nsec;
    if (keeps_inodes(file) && fstat(file, &info) == 0)
        marks.inode = info.st_ino;
    return marks;
}

bool place_is_same(place_marks_t then, place_marks_t now)
{
    if (then.born_ns != 0 && now.born_ns != 0)
        return then.born_ns == now.born_ns;
    return then.inode == 0 || now.inode == 0 || then.inode == now.inode;
}

/* CAKE_ENOTFOUND: it is a copy, or damaged. */
static int read_place(int file, place_t *out)
{
    char text[FILE_BYTES];
    uint64_t *numbers[NUMBERS] = {&out->number, &out->marks.born_ns, &out->marks.inode};
    ssize_t len = read(file, text, sizeof(text));
    if (len != FILE_BYTES)
        return len < 0 ? CAKE_EIO : CAKE_ENOTFOUND;
    for (size_t i = 0; i < NUMBERS; i++) {
        text[(i + 1) * NUMBER_BYTES - 1] = 0;
        if (parse_number(text + i * NUMBER_BYTES, 0, UINT64_MAX, numbers[i]) != 0)
            return CAKE_ENOTFOUND;
    }
    (void)futimens(file, NULL); /* rsync then replaces this file, too, when it puts an earlier copy back */
    return place_is_same(out->marks, marks_of(file)) ? 0 : CAKE_ENOTFOUND;
}

static int write_place(int file, place_t *out)
{
    if (getrandom(&out->number, sizeof(out->number), 0) != (ssize_t)sizeof(out->number))
        return CAKE_EIO;
    out->number |= 1;
    out->marks = marks_of(file);
    int len = dprintf(file, "%020" PRIu64 "\n%020" PRIu64 "\n%020" PRIu64 "\n", out->number, out->marks.born_ns,
                      out->marks.inode);
    return len == FILE_BYTES && fsync(file) == 0 ? 0 : CAKE_EIO;
}

static int use_and_close(int file, int (*use)(int file, place_t *out), place_t *out)
{
    if (file < 0)
        return CAKE_EIO;
    int err = use(file, out), why = errno;
    close(file);
    errno = why;
    return err;
}

int place_find(const char *dir, place_t *out)
{
    char path[DATADIR_PATH_MAX + 32];
    snprintf(path, sizeof(path), "%s/place", dir);
    int file = open(path, O_RDONLY | O_CLOEXEC);
    int err = file < 0 && errno == ENOENT ? CAKE_ENOTFOUND : use_and_close(file, read_place, out);
    if (err != CAKE_ENOTFOUND)
        return err;
    (void)unlink(path); /* not written over: the original may have a link to it */
    err = use_and_close(open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600), write_place, out);
    return err == 0 && datadir_sync(dir) == 0 ? 0 : CAKE_EIO;
}
