/* holes.c returns the free pages of a database without auto-vacuum, as versions before 0.5.0 have created it. Such a
 * file cannot become shorter without a second copy of its rows, so its free pages become holes.
 *
 *      header ──> trunk ──> trunk ──> trunk        Each trunk of the free list names about a thousand leaves.
 *
 * SQLite never relies on the content of a leaf. Holes are punched only after a complete checkpoint, when the file has
 * the latest state durably, and no reader has an older snapshot in which a leaf is in use.
 *
 * Invariant: a page gets its disk block back before it enters the log. A checkpoint therefore needs no new space. */
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "base/bytes.h"
#include "sqlite/sqlite.h"

/* These numbers are from SQLite's "Database File Format". */
#define HEADER_PAGES_AT 28
#define HEADER_TRUNK_AT 32
#define HEADER_FREE_AT  36
#define TRUNK_COUNT_AT  4
#define TRUNK_LEAVES_AT 8u

/* This is the beginning of a file in SQLite's VFS "unix". */
typedef struct unix_file {
    const sqlite3_io_methods *methods;
    void *vfs;
    void *inode;
    int fd;
} unix_file_t;

/* Closing a second descriptor would drop all locks of this process on the database, so SQLite's own is borrowed.
 * SQLite has no function that returns it. Returns -1 unless the number proves to be a descriptor of the database. */
static int borrow_fd(cake__sqlite_lane_t *lane, struct stat *file)
{
    sqlite3_vfs *vfs = NULL;
    struct stat named;
    unix_file_t head;
    if (sqlite3_file_control(lane->db, "main", SQLITE_FCNTL_VFS_POINTER, &vfs) != SQLITE_OK || vfs == NULL ||
        strcmp(vfs->zName, "unix") != 0 || (size_t)vfs->szOsFile < sizeof head)
        return -1;
    memcpy(&head, lane->file, sizeof head);
    const bool is_database = fstat(head.fd, file) == 0 && stat(lane->path, &named) == 0 &&
                             file->st_dev == named.st_dev && file->st_ino == named.st_ino;
    return is_database ? head.fd : -1;
}

/* Extends the bitmap to this many pages. The new bits get the value of `fill`. */
static int cover_pages(cake__sqlite_holes_t *holes, uint64_t pages, int fill)
{
    const size_t bytes = (size_t)(pages / 8 + 1);
    if (bytes <= holes->bitmap_bytes)
        return 0;
    uint8_t *bitmap = sqlite3_realloc64(holes->bitmap, bytes);
    if (bitmap == NULL)
        return CAKE_ENOMEM;
    memset(bitmap + holes->bitmap_bytes, fill, bytes - holes->bitmap_bytes);
    holes->bitmap = bitmap;
    holes->bitmap_bytes = bytes;
    return 0;
}

int cake__sqlite_holes_open(cake__sqlite_lane_t *lane)
{
    struct stat file = {0};
    lane->holes.fd = lane->has_auto_vacuum ? -1 : borrow_fd(lane, &file);
    if (lane->holes.fd < 0 || file.st_blocks * S_BLKSIZE >= file.st_size)
        return 0;
    return cover_pages(&lane->holes, (uint64_t)(file.st_size / lane->page_bytes), 0xff);
}

void cake__sqlite_holes_close(cake__sqlite_lane_t *lane)
{
    sqlite3_free(lane->holes.bitmap);
    lane->holes = (cake__sqlite_holes_t){.fd = -1};
}

/* Returns 0 or errno. */
static int allocate(const cake__sqlite_lane_t *lane, int mode, uint64_t first, uint64_t count)
{
    const off_t at = (off_t)(first - 1) * lane->page_bytes, len = (off_t)count * lane->page_bytes;
    while (fallocate(lane->holes.fd, mode | FALLOC_FL_KEEP_SIZE, at, len) != 0) {
        if (errno != EINTR)
            return errno;
    }
    return 0;
}

int cake__sqlite_holes_fill(cake__sqlite_lane_t *lane, uint64_t page)
{
    cake__sqlite_holes_t *holes = &lane->holes;
    if (page / 8 >= holes->bitmap_bytes || (holes->bitmap[page / 8] >> page % 8 & 1) == 0)
        return SQLITE_OK;
    const int number = allocate(lane, 0, page, 1);
    if (number == ENOSPC || number == EDQUOT)
        return SQLITE_FULL;
    holes->bitmap[page / 8] &= (uint8_t) ~(1u << page % 8);
    return SQLITE_OK;
}

static int compare_leaves(const void *a, const void *b)
{
    return memcmp(a, b, 4);
}

/* Returns 0 or errno. */
static int punch_leaves(cake__sqlite_lane_t *lane, const uint8_t *leaves, uint64_t count)
{
    int number = 0;
    for (uint64_t i = 0, run = 1; i < count && number == 0; i++, run++) {
        const uint64_t page = cake__load_be(leaves + 4 * i, 4);
        lane->holes.bitmap[page / 8] |= (uint8_t)(1u << page % 8);
        if (i + 1 < count && cake__load_be(leaves + 4 * (i + 1), 4) == page + 1)
            continue;
        number = allocate(lane, FALLOC_FL_PUNCH_HOLE, page + 1 - run, run);
        run = 0;
    }
    return number;
}

/* Writes change the free list only at its head, so the steps begin at its tail, and count their progress from there.
 * Each step follows the list from the header again, because a trunk of an earlier step may have been reused. */
static int punch_next_trunk(cake__sqlite_lane_t *lane, uint8_t *page, bool *is_last)
{
    cake__sqlite_holes_t *holes = &lane->holes;
    int err = cake__sqlite_read_page(lane, 1, page);
    if (err != 0)
        return err;
    const uint64_t pages = cake__load_be(page + HEADER_PAGES_AT, 4), total = cake__load_be(page + HEADER_FREE_AT, 4);
    uint64_t trunk = cake__load_be(page + HEADER_TRUNK_AT, 4), left = total, count = 0;
    while (left > holes->punched_pages) {
        err = cake__sqlite_read_page(lane, trunk, page);
        if (err != 0)
            return err;
        trunk = cake__load_be(page, 4);
        count = cake__load_be(page + TRUNK_COUNT_AT, 4);
        if (count >= left || TRUNK_LEAVES_AT + 4 * count > (uint64_t)lane->page_bytes)
            return CAKE_ECORRUPT;
        left -= count + 1;
    }
    uint8_t *leaves = page + TRUNK_LEAVES_AT;
    qsort(leaves, count, 4, compare_leaves);
    if (count > 0 && (cake__load_be(leaves, 4) < 2 || cake__load_be(leaves + 4 * (count - 1), 4) > pages))
        return CAKE_ECORRUPT;
    err = cover_pages(holes, pages, 0);
    if (err != 0)
        return err;
    const int number = punch_leaves(lane, leaves, count);
    holes->punched_pages = left + count + 1;
    *is_last = holes->punched_pages >= total || number == EOPNOTSUPP;
    return number == 0 || number == EOPNOTSUPP ? 0 : cake__err_of_errno(number);
}

int cake__sqlite_holes_punch(cake__sqlite_lane_t *lane, bool *is_last)
{
    *is_last = lane->holes.fd < 0;
    if (*is_last)
        return 0;
    if (!cake__sqlite_checkpoint(lane, SQLITE_CHECKPOINT_PASSIVE))
        return CAKE_EBUSY;
    uint8_t *page = sqlite3_malloc64((sqlite3_uint64)lane->page_bytes);
    const int err = page == NULL ? CAKE_ENOMEM : punch_next_trunk(lane, page, is_last);
    sqlite3_free(page);
    return err;
}
