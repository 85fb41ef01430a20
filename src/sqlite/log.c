/* How a lane's writer uses the files: a commit goes to the log in one write, and both files grow before commits need
 * the room.
 *
 * SQLite writes a commit to its log page by page, and each page with two calls:
 *
 *      [head][page] [head][page] ... [head: so many pages has the database now][page]
 *
 * A call costs more than copying a page. So the log's file gets a write function of ours, which gathers the pages until
 * the last one is there. Only after that does SQLite tell readers of the commit, or sync it. The last head also tells
 * us how much room the database needs. */
#include "sqlite/sqlite.h"

#include <errno.h>

#include "base/bytes.h"

#define HEAD_BYTES    24
#define HEAD_PAGES_AT 4 /* 0: more pages follow */

/* In the log's index (-shm), as SQLite's "WAL-mode File Format" has it. */
#define INDEX_REGION_BYTES 32768
#define INDEX_MERGED_AT    96 /* nBackfill: so many pages of the log are in the database */

/* How much room the files have ahead of need. In the database's file it also serves batches that only remove, which may
 * split a few pages. */
static int64_t spare_bytes(const cake__sqlite_lane_t *lane)
{
    return lane->storage->room_step / 4;
}

static int64_t size_of(sqlite3_file *file)
{
    sqlite3_int64 bytes = 0;
    return file->pMethods->xFileSize(file, &bytes) == SQLITE_OK ? bytes : 0;
}

/* Makes the database's file at least that long, in whole steps. SQLite cuts it to whole steps, too, when it merges the
 * log. A file that ends within one, as on a full disk, would then be lengthened by a hole, which looks like room and is
 * none: without steps it is cut to its pages. */
static void grow(cake__sqlite_lane_t *lane, int64_t bytes)
{
    int (*control)(sqlite3_file *, int, void *) = lane->file->pMethods->xFileControl;
    int step = lane->storage->room_step, none = 0;
    sqlite3_int64 wanted = bytes;
    (void)control(lane->file, SQLITE_FCNTL_CHUNK_SIZE, &step);
    if (control(lane->file, SQLITE_FCNTL_SIZE_HINT, &wanted) != SQLITE_OK)
        (void)control(lane->file, SQLITE_FCNTL_CHUNK_SIZE, &none);
}

/* If the disk is full on the way, what was written is there for smaller commits, until the log is merged. */
static int write_zeroes(sqlite3_file *file, int64_t from, int64_t until)
{
    static const uint8_t zeroes[CAKE__SQLITE_ROOM_STEP / 16];
    int code = SQLITE_OK;
    for (int64_t at = from; at < until && code == SQLITE_OK; at += (int64_t)sizeof zeroes) {
        int64_t len = until - at < (int64_t)sizeof zeroes ? until - at : (int64_t)sizeof zeroes;
        code = file->pMethods->xWrite(file, zeroes, (int)len, at);
    }
    return code;
}

/* Makes room in the database's file for all pages that it has after the commit under way. So the log can be merged on a
 * full disk, too. If there is none to spare, just enough will do. A file system need not know the hint. */
static int make_room(cake__sqlite_lane_t *lane, int64_t pages)
{
    int64_t need = pages * lane->page_bytes;
    if (pages <= lane->room_pages)
        return SQLITE_OK;
    grow(lane, need + spare_bytes(lane));
    int64_t bytes = size_of(lane->file);
    int code = bytes < need ? write_zeroes(lane->file, bytes, need) : SQLITE_OK;
    if (code == SQLITE_OK) {
        lane->room_pages = (bytes < need ? need : bytes) / lane->page_bytes;
        return SQLITE_OK;
    }
    int number = 0;
    (void)lane->file->pMethods->xFileControl(lane->file, SQLITE_FCNTL_LAST_ERRNO, &number);
    return number == 0 || number == ENOSPC || number == EDQUOT ? SQLITE_FULL : SQLITE_IOERR_WRITE;
}

static int write_gathered(cake__sqlite_log_t *log)
{
    int len = log->len;
    log->len = 0;
    return len == 0 ? SQLITE_OK : log->own->xWrite(log->file, log->bytes, len, log->at);
}

static int gather(cake__sqlite_log_t *log, const void *data, int len, sqlite3_int64 at)
{
    if (log->len == 0)
        log->at = at;
    cake__copy(log->bytes + log->len, data, (size_t)len);
    log->len += len;
    return SQLITE_OK;
}

static cake__sqlite_lane_t *lane_of(const sqlite3_file *file)
{
    return ((const cake__sqlite_log_t *)(const void *)file->pMethods)->lane;
}

/* A commit that moves pages (PRAGMA auto_vacuum) reads back what did not fit the cache. */
static int read_log(sqlite3_file *file, void *to, int len, sqlite3_int64 at)
{
    cake__sqlite_log_t *log = &lane_of(file)->log;
    int code = write_gathered(log);
    return code != SQLITE_OK ? code : log->own->xRead(file, to, len, at);
}

static int write_log(sqlite3_file *file, const void *data, int len, sqlite3_int64 at)
{
    cake__sqlite_lane_t *lane = lane_of(file);
    cake__sqlite_log_t *log = &lane->log;
    bool follows = log->len > 0 && at == log->at + log->len;
    if (len == HEAD_BYTES && cake__sqlite_holes_fill(lane, cake__load_be(data, 4)) != SQLITE_OK)
        return SQLITE_FULL;
    if (log->is_committing && len == HEAD_BYTES) {
        size_t with_page = (size_t)log->len + HEAD_BYTES + (size_t)lane->page_bytes;
        int code = follows && with_page <= sizeof log->bytes ? SQLITE_OK : write_gathered(log);
        log->pages = cake__load_be((const uint8_t *)data + HEAD_PAGES_AT, 4);
        if (code == SQLITE_OK && log->pages != 0 && log->makes_room)
            code = make_room(lane, (int64_t)log->pages);
        return code != SQLITE_OK ? code : gather(log, data, len, at);
    }
    if (log->is_committing && follows && len == lane->page_bytes) {
        log->is_committing = log->pages == 0;
        (void)gather(log, data, len, at);
        return log->is_committing ? SQLITE_OK : write_gathered(log);
    }
    int code = write_gathered(log); /* pages that did not fit the cache, and what is changed in them later */
    return code != SQLITE_OK ? code : log->own->xWrite(file, data, len, at);
}

/* The log's file grows ahead of the commits. For a commit that lengthens it the file system writes its own log as well,
 * which takes as long as the commit. If there is no room, the commit will say so. */
static void lengthen(cake__sqlite_lane_t *lane)
{
    sqlite3_int64 bytes = lane->wal_pages * (lane->page_bytes + HEAD_BYTES) + spare_bytes(lane);
    int step_bytes = lane->storage->room_step;
    if (bytes <= lane->log.room_bytes)
        return;
    lane->log.room_bytes = (bytes + step_bytes - 1) / step_bytes * step_bytes;
    (void)lane->log.own->xFileControl(lane->log.file, SQLITE_FCNTL_CHUNK_SIZE, &step_bytes);
    (void)lane->log.own->xFileControl(lane->log.file, SQLITE_FCNTL_SIZE_HINT, &bytes);
}

void cake__sqlite_log_expect(cake__sqlite_lane_t *lane, bool makes_room)
{
    CAKE_ASSERT(!lane->log.is_committing && lane->log.len == 0);
    lengthen(lane);
    lane->log.is_committing = true;
    lane->log.makes_room = makes_room;
}

void cake__sqlite_log_done(cake__sqlite_lane_t *lane, int err)
{
    CAKE_ASSERT(err != 0 || lane->log.len == 0);
    lane->log.is_committing = false;
    lane->log.len = 0;
}

int64_t cake__sqlite_log_bytes(cake__sqlite_lane_t *lane)
{
    return size_of(lane->log.file);
}

/* SQLite counts pages as merged without a sync if a read holds up the rest. A later sync that fails may lose them, but
 * the next merge would not write them again. Counting fewer is safe at any time: the log has them until all are. */
void cake__sqlite_log_unmerge(cake__sqlite_lane_t *lane)
{
    volatile void *region = NULL;
    if (lane->file->pMethods->xShmMap(lane->file, 0, INDEX_REGION_BYTES, 0, &region) == SQLITE_OK && region != NULL)
        atomic_store((volatile _Atomic uint32_t *)region + INDEX_MERGED_AT / sizeof(uint32_t), 0);
}

int cake__sqlite_log_open(cake__sqlite_lane_t *lane)
{
    cake__sqlite_log_t *log = &lane->log;
    int code = sqlite3_file_control(lane->db, "main", SQLITE_FCNTL_FILE_POINTER, &lane->file);
    if (code == SQLITE_OK)
        code = sqlite3_file_control(lane->db, "main", SQLITE_FCNTL_JOURNAL_POINTER, &log->file);
    if (code != SQLITE_OK || lane->file->pMethods == NULL || log->file->pMethods == NULL)
        return CAKE_EINTERNAL;
    grow(lane, size_of(lane->file));
    log->lane = lane;
    log->own = log->file->pMethods;
    log->methods = *log->own;
    log->methods.iVersion = log->own->iVersion < 3 ? log->own->iVersion : 3; /* later versions have more members */
    log->methods.xRead = read_log;
    log->methods.xWrite = write_log;
    log->file->pMethods = &log->methods;
    return 0;
}
