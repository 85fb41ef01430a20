/* holes.c returns the free pages of a database without auto-vacuum, as versions before 0.5.0 have created it. Such a
 * file cannot become shorter without a second copy of its rows, so its free pages become holes.
 *
 *      header ──> trunk ──> trunk ──> trunk        Each trunk of the free list names about a thousand leaves.
 *
 * SQLite never relies on the content of a leaf. Holes are punched only after a complete checkpoint, when the file has
 * the latest state durably, and no reader has an older snapshot in which a leaf is in use. SQLite's write lock keeps
 * other programs from reusing a leaf during the step.
 *
 * A walk follows the list as it was at the first step, one trunk in each step. Writes may reuse pages between the
 * steps, but a page can come into use only through the log. The walk therefore skips a leaf that has entered the log,
 * and begins again if its next trunk has entered the log, or if another program has committed.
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

static bool has_page(const uint8_t *bitmap, uint64_t page)
{
    return (bitmap[page / 8] >> page % 8 & 1) != 0;
}

static void add_page(uint8_t *bitmap, uint64_t page)
{
    bitmap[page / 8] |= (uint8_t)(1u << page % 8);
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

bool cake__sqlite_holes_are_available(const cake__sqlite_lane_t *lane)
{
    return lane->holes.fd >= 0 && !lane->holes.is_unsupported;
}

void cake__sqlite_holes_end_walk(cake__sqlite_lane_t *lane)
{
    sqlite3_free(lane->holes.written);
    lane->holes.written = NULL;
}

void cake__sqlite_holes_close(cake__sqlite_lane_t *lane)
{
    cake__sqlite_holes_end_walk(lane);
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
    if (holes->written != NULL && page <= holes->pages)
        add_page(holes->written, page);
    if (page / 8 >= holes->bitmap_bytes || !has_page(holes->bitmap, page))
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

/* A file system without holes causes no error, but sets is_unsupported. */
static int punch(cake__sqlite_lane_t *lane, uint64_t first, uint64_t count)
{
    const int number = allocate(lane, FALLOC_FL_PUNCH_HOLE, first, count);
    lane->holes.is_unsupported |= number == EOPNOTSUPP;
    return number == 0 || number == EOPNOTSUPP ? 0 : cake__err_of_errno(number);
}

/* The leaves are sorted, so that one call covers each run of consecutive pages. */
static int punch_leaves(cake__sqlite_lane_t *lane, const uint8_t *leaves, uint64_t count)
{
    cake__sqlite_holes_t *holes = &lane->holes;
    int err = 0;
    for (uint64_t i = 0, run = 0; i < count && err == 0; i++) {
        const uint64_t page = cake__load_be(leaves + 4 * i, 4);
        if (has_page(holes->written, page))
            continue;
        add_page(holes->bitmap, page);
        run++;
        if (i + 1 < count && cake__load_be(leaves + 4 * (i + 1), 4) == page + 1 && !has_page(holes->written, page + 1))
            continue;
        err = punch(lane, page + 1 - run, run);
        run = 0;
    }
    return err;
}

/* A hole beyond the end of the file changes nothing, but tests the file system even if no page is free yet. */
static int begin_walk(cake__sqlite_lane_t *lane, uint8_t *page, int64_t data_version)
{
    cake__sqlite_holes_t *holes = &lane->holes;
    struct stat file;
    cake__sqlite_holes_end_walk(lane);
    if (fstat(holes->fd, &file) != 0)
        return cake__err_of_errno(errno);
    int err = punch(lane, (uint64_t)(file.st_size / lane->page_bytes) + 2, 1);
    if (err == 0)
        err = cake__sqlite_read_page(lane, 1, page);
    if (err != 0)
        return err;
    holes->pages = cake__load_be(page + HEADER_PAGES_AT, 4);
    holes->next_trunk = cake__load_be(page + HEADER_TRUNK_AT, 4);
    holes->left_pages = holes->is_unsupported ? 0 : cake__load_be(page + HEADER_FREE_AT, 4);
    holes->data_version = data_version;
    err = cover_pages(holes, holes->pages, 0);
    if (err != 0)
        return err;
    holes->written = sqlite3_malloc64(holes->bitmap_bytes);
    if (holes->written == NULL)
        return CAKE_ENOMEM;
    memset(holes->written, 0, holes->bitmap_bytes);
    return 0;
}

static bool can_continue_walk(const cake__sqlite_holes_t *holes, int64_t data_version)
{
    return holes->written != NULL && holes->data_version == data_version &&
           !has_page(holes->written, holes->next_trunk);
}

static int punch_next_trunk(cake__sqlite_lane_t *lane, uint8_t *page)
{
    cake__sqlite_holes_t *holes = &lane->holes;
    const int err = cake__sqlite_read_page(lane, holes->next_trunk, page);
    if (err != 0)
        return err;
    const uint64_t next_trunk = cake__load_be(page, 4), count = cake__load_be(page + TRUNK_COUNT_AT, 4);
    if (next_trunk > holes->pages || count >= holes->left_pages ||
        TRUNK_LEAVES_AT + 4 * count > (uint64_t)lane->page_bytes)
        return CAKE_ECORRUPT;
    uint8_t *leaves = page + TRUNK_LEAVES_AT;
    qsort(leaves, count, 4, compare_leaves);
    if (count > 0 && (cake__load_be(leaves, 4) < 2 || cake__load_be(leaves + 4 * (count - 1), 4) > holes->pages))
        return CAKE_ECORRUPT;
    holes->next_trunk = next_trunk;
    holes->left_pages -= count + 1;
    return punch_leaves(lane, leaves, count);
}

static int take_step(cake__sqlite_lane_t *lane)
{
    int64_t data_version = 0;
    int err = cake__sqlite_lock_file(lane, &data_version);
    if (err != 0)
        return err;
    uint8_t *page = sqlite3_malloc64((sqlite3_uint64)lane->page_bytes);
    if (page == NULL)
        err = CAKE_ENOMEM;
    else if (!can_continue_walk(&lane->holes, data_version))
        err = begin_walk(lane, page, data_version);
    if (err == 0 && lane->holes.left_pages > 0)
        err = punch_next_trunk(lane, page);
    if (err != 0 || lane->holes.left_pages == 0)
        cake__sqlite_holes_end_walk(lane);
    sqlite3_free(page);
    cake__sqlite_unlock_file(lane);
    return err;
}

int cake__sqlite_holes_punch(cake__sqlite_lane_t *lane, bool *is_last)
{
    const int err = cake__sqlite_holes_are_available(lane) ? take_step(lane) : 0;
    if (lane->holes.fd < 0)
        cake__shrinker_note_unsupported(&lane->shrinker,
                                        "the file needs holes, and SQLite's descriptor is not accessible");
    else if (lane->holes.is_unsupported)
        cake__shrinker_note_unsupported(&lane->shrinker,
                                        "the file needs holes, which its file system does not support");
    *is_last = err == 0 && (lane->holes.written == NULL || lane->holes.is_unsupported);
    return err;
}
