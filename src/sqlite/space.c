/* space.c measures the disk of a lane. The files of another VFS, such as the simulator's, need not be on the disk that
 * their paths name, so their space is unknown. */
#include "sqlite/sqlite.h"

#include <sys/stat.h>
#include <sys/statvfs.h>

#include "disk/space.h"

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

/* The holes of a file without auto-vacuum are part of the disk's free space, so they must not count as reusable. */
int cake__sqlite_measure_file(const cake__sqlite_lane_t *lane, sqlite3 *db, cake__space_t *space)
{
    struct stat file;
    int64_t pages = 0, free_pages = 0;
    if (stat(lane->path, &file) != 0)
        return CAKE_EIO;
    int err = cake__sqlite_number(db, "PRAGMA page_count", &pages);
    if (err == 0)
        err = cake__sqlite_number(db, "PRAGMA freelist_count", &free_pages);
    if (err != 0)
        return err;
    const uint64_t allocated_bytes = lane->has_auto_vacuum ? UINT64_MAX : (uint64_t)file.st_blocks * S_BLKSIZE;
    return cake__disk_space(lane->storage->dir, cake__min_u64((uint64_t)file.st_size, allocated_bytes),
                            (uint64_t)((pages - free_pages) * lane->page_bytes), space);
}

int cake__sqlite_report_space(cake__sqlite_lane_t *lane, cake_meta_fn fn, void *arg)
{
    cake__reader_connection_t *reader;
    cake__space_t space;
    if (lane->storage->vfs[0] != '\0')
        return 0;
    int err = cake__sqlite_reader_take(lane, &reader);
    if (err != 0)
        return err;
    err = cake__sqlite_measure_file(lane, reader->db, &space);
    cake__sqlite_reader_give(lane, reader);
    return err != 0 ? err : cake__space_answer(&space, fn, arg);
}
