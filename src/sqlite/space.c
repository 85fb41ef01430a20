/* space.c measures the disk of a lane. The files of another VFS, such as the simulator's, need not be on the disk that
 * their paths name, so their space is unknown. */
#include "sqlite/sqlite.h"

#include <stdio.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

#include "storage/space.h"

#define LOG_SHARE 16u /* SQLite's log may occupy this fraction of the free space. */

static uint64_t free_bytes_of(const struct statvfs *disk)
{
    return (uint64_t)disk->f_bavail * disk->f_frsize;
}

bool cake__sqlite_log_crowds_disk(const cake__sqlite_lane_t *lane)
{
    struct statvfs disk;
    return lane->storage->vfs[0] == '\0' && statvfs(lane->path, &disk) == 0 && disk.f_blocks != 0 &&
           free_bytes_of(&disk) / LOG_SHARE < (uint64_t)(lane->wal_pages * lane->page_bytes);
}

static int count_pages(cake__sqlite_lane_t *lane, int64_t *pages, int64_t *free_pages)
{
    cake__reader_connection_t *reader;
    int err = cake__sqlite_reader_take(lane, &reader);
    if (err != 0)
        return err;
    err = cake__sqlite_number(reader->db, "PRAGMA page_count", pages);
    if (err == 0)
        err = cake__sqlite_number(reader->db, "PRAGMA freelist_count", free_pages);
    cake__sqlite_reader_give(lane, reader);
    return err;
}

/* The size of the file is read before the free space, so a concurrent write can only make the room look smaller. */
int cake__sqlite_report_space(cake__sqlite_lane_t *lane, cake_meta_fn fn, void *arg)
{
    struct stat file;
    struct statvfs disk;
    int64_t pages = 0, free_pages = 0;
    if (lane->storage->vfs[0] != '\0')
        return 0;
    if (stat(lane->path, &file) != 0 || statvfs(lane->path, &disk) != 0)
        return CAKE_EIO;
    const int err = count_pages(lane, &pages, &free_pages);
    if (err != 0)
        return err;
    const uint64_t used_bytes = (uint64_t)((pages - free_pages) * lane->page_bytes);
    cake__space_t space = {.disk_id = (uint64_t)file.st_dev + 1,
                           .total_bytes = (uint64_t)disk.f_blocks * disk.f_frsize,
                           .free_bytes = free_bytes_of(&disk),
                           .held_bytes = cake__max_u64((uint64_t)file.st_size, used_bytes)};
    space.reusable_bytes = space.held_bytes - used_bytes;
    (void)snprintf(space.path, sizeof space.path, "%.*s", (int)sizeof space.path - 1, lane->storage->dir);
    return cake__space_answer(&space, fn, arg);
}
