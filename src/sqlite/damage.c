/* damage.c detects two kinds of damage that SQLite accepts silently when it opens a database after a crash.
 *
 * Lost commits. SQLite takes the first invalid frame of its write-ahead log for a write that the crash interrupted, and
 * discards the rest of the log. After a flipped bit or a truncation, the node would therefore vote in quorums without
 * writes that it has acknowledged. To detect the loss, the writer counts its commits in two files:
 *
 *      lane-000.sqlite            Each transaction increments the column `commits` of the table `lane`.
 *      lane-000.sqlite-commits    The writer stores the count and its complement here after the transaction's fsync.
 *
 * Invariant: the count in an intact database is at least the count in the second file, the "count file". The count file
 * needs no fsync, and its errors are ignored, because an old or invalid count only weakens the check. Older versions of
 * Datacake change neither count.
 *
 * Missing pages. A database file may be shorter than the database if the log has the remaining pages. SQLite reads a
 * page that is in neither file as zeros, which can become part of a value.
 *
 * Both checks are off with a custom VFS, which need not keep its files where the count file is, or for as long. */
#include "sqlite/sqlite.h"

#include <fcntl.h>
#include <inttypes.h>
#include <unistd.h>

#include "base/bytes.h"

#define COUNT_BYTES 8

/* These numbers are from SQLite's "Database File Format". */
#define LOG_HEADER_BYTES   32
#define LOG_SALT_AT        16
#define FRAME_HEADER_BYTES 24
#define FRAME_SALT_AT      8
#define SALT_BYTES         8
#define LOCK_PAGE_AT       (INT64_C(1) << 30) /* SQLite never writes the page at this offset. */

/* ---- lost commits ------------------------------------------------------------------------------------------------ */

static bool count_file_path(const char *database, char out[CAKE__PATH_MAX])
{
    int len = snprintf(out, CAKE__PATH_MAX, "%s-commits", database);
    return len > 0 && (size_t)len < CAKE__PATH_MAX;
}

static int count_file_open(const char *database, int flags)
{
    char path[CAKE__PATH_MAX];
    return count_file_path(database, path) ? open(path, flags | O_CLOEXEC, CAKE__FILE_MODE) : -1;
}

/* Returns 0 if the file is missing or invalid. */
static int64_t count_file_read(const char *database)
{
    uint8_t bytes[2 * COUNT_BYTES] = {0};
    int fd = count_file_open(database, O_RDONLY);
    bool is_complete = fd >= 0 && pread(fd, bytes, sizeof bytes, 0) == (ssize_t)sizeof bytes;
    cake__close_fd(&fd);
    uint64_t count = cake__load_le(bytes, COUNT_BYTES);
    return is_complete && cake__load_le(bytes + COUNT_BYTES, COUNT_BYTES) == ~count ? (int64_t)count : 0;
}

/* Returns CAKE_ENOTFOUND if the database does not have the column yet. */
static int count_column_read(sqlite3 *db, int64_t *count)
{
    int err = cake__sqlite_number(db, "SELECT commits FROM lane", count);
    return err == CAKE_EINTERNAL ? CAKE_ENOTFOUND : err;
}

/* The column is not part of the schema version, so that older versions of Datacake can still open the file. */
int cake__sqlite_count_add_column(sqlite3 *db, const cake__sqlite_way_t *way)
{
    static const char add[] = "ALTER TABLE lane ADD COLUMN commits INTEGER NOT NULL DEFAULT 0";
    return way->vfs != NULL ? 0 : cake__sqlite_exec(db, add, way->log);
}

int cake__sqlite_count_open(cake__sqlite_lane_t *lane)
{
    static const char *const increment = "UPDATE lane SET commits = commits + 1";
    const cake__sqlite_way_t way = cake__sqlite_way(lane->storage);
    if (way.vfs != NULL || lane->storage->is_relaxed) /* Without fsync, an intact database can lose commits. */
        return 0;
    int err = count_column_read(lane->db, &lane->count.value);
    if (err == CAKE_ENOTFOUND)
        err = cake__sqlite_count_add_column(lane->db, &way);
    if (err != 0) /* A full disk must not prevent reads and deletes. The next start adds the column. */
        return err == CAKE_ENOSPC ? 0 : err;
    lane->count.fd = -1;
    return cake__sqlite_prepare(lane->db, &increment, 1, &lane->count.increment, way.log);
}

int cake__sqlite_count_increment(cake__sqlite_lane_t *lane)
{
    if (lane->count.increment == NULL)
        return 0;
    int err = cake__sqlite_err(lane->db, sqlite3_step(lane->count.increment));
    sqlite3_reset(lane->count.increment);
    return err;
}

void cake__sqlite_count_save(cake__sqlite_lane_t *lane)
{
    cake__sqlite_count_t *count = &lane->count;
    uint8_t bytes[2 * COUNT_BYTES];
    if (count->increment == NULL)
        return;
    count->value++;
    cake__store_le(bytes, (uint64_t)count->value, COUNT_BYTES);
    cake__store_le(bytes + COUNT_BYTES, ~(uint64_t)count->value, COUNT_BYTES);
    if (count->fd < 0)
        count->fd = count_file_open(lane->path, O_WRONLY | O_CREAT);
    if (count->fd >= 0 && pwrite(count->fd, bytes, sizeof bytes, 0) < 0)
        cake__close_fd(&count->fd); /* The next commit tries again. */
}

void cake__sqlite_count_close(cake__sqlite_lane_t *lane)
{
    if (lane->count.increment != NULL)
        cake__close_fd(&lane->count.fd);
    sqlite3_finalize(lane->count.increment);
    lane->count.increment = NULL;
}

void cake__sqlite_count_remove(const char *database)
{
    char path[CAKE__PATH_MAX];
    if (count_file_path(database, path))
        (void)unlink(path);
}

/* The count file is read first, because another process may be committing while this process makes a backup. */
static int check_commits(sqlite3 *db, const char *path, const cake_log_t *log)
{
    int64_t acknowledged = count_file_read(path), found = 0;
    int err = count_column_read(db, &found);
    if (err != 0 && err != CAKE_ENOTFOUND)
        return err;
    if (found >= acknowledged)
        return 0;
    cake__log(log, CAKE_LOG_ERROR,
              "%s has only %" PRId64 " of its %" PRId64 " commits: its write-ahead log (-wal) is damaged or missing",
              path, found, acknowledged);
    return CAKE_ECORRUPT;
}

/* ---- missing pages ----------------------------------------------------------------------------------------------- */

/* A page set tracks the pages that the database has beyond the end of its file. */
typedef struct page_set {
    int64_t first;
    int64_t last;
    int64_t missing; /* This many pages have not been found. */
    uint8_t *found;  /* The bitmap has one bit for each page. */
} page_set_t;

static void page_set_mark(page_set_t *set, int64_t page)
{
    if (page < set->first || page > set->last)
        return;
    int64_t bit = page - set->first;
    set->missing -= (set->found[bit / 8] >> bit % 8 & 1) == 0;
    set->found[bit / 8] |= (uint8_t)(1u << bit % 8);
}

/* Frames with another salt than the log's header are left over from before the last checkpoint. */
static int page_set_mark_logged(page_set_t *set, sqlite3 *db, int64_t page_bytes)
{
    uint8_t header[LOG_HEADER_BYTES], frame[FRAME_HEADER_BYTES];
    sqlite3_file *log = NULL;
    if (sqlite3_file_control(db, "main", SQLITE_FCNTL_JOURNAL_POINTER, &log) != SQLITE_OK || log->pMethods == NULL)
        return 0;
    int code = log->pMethods->xRead(log, header, sizeof header, 0);
    for (int64_t at = LOG_HEADER_BYTES; code == SQLITE_OK; at += FRAME_HEADER_BYTES + page_bytes) {
        code = log->pMethods->xRead(log, frame, sizeof frame, at);
        if (code == SQLITE_OK && memcmp(frame + FRAME_SALT_AT, header + LOG_SALT_AT, SALT_BYTES) == 0)
            page_set_mark(set, (int64_t)cake__load_be(frame, 4));
    }
    return code == SQLITE_IOERR_SHORT_READ ? 0 : cake__sqlite_err(NULL, code);
}

static int check_pages(sqlite3 *db, const char *path, const cake_log_t *log)
{
    int64_t pages = 0, page_bytes = 1;
    sqlite3_int64 file_bytes = 0;
    sqlite3_file *file = NULL;
    int err = cake__sqlite_number(db, "PRAGMA page_count", &pages);
    if (err == 0)
        err = cake__sqlite_number(db, "PRAGMA page_size", &page_bytes);
    if (err == 0)
        err = cake__sqlite_err(NULL, sqlite3_file_control(db, "main", SQLITE_FCNTL_FILE_POINTER, &file));
    if (err == 0)
        err = cake__sqlite_err(NULL, file->pMethods->xFileSize(file, &file_bytes));
    if (err != 0 || file_bytes / page_bytes >= pages)
        return err;

    page_set_t set = {.first = file_bytes / page_bytes + 1, .last = pages, .missing = pages - file_bytes / page_bytes};
    size_t bitmap_bytes = (size_t)set.missing / 8 + 1;
    set.found = sqlite3_malloc64(bitmap_bytes);
    if (set.found == NULL)
        return CAKE_ENOMEM;
    memset(set.found, 0, bitmap_bytes);
    page_set_mark(&set, LOCK_PAGE_AT / page_bytes + 1);
    err = page_set_mark_logged(&set, db, page_bytes);
    sqlite3_free(set.found);
    if (err != 0 || set.missing == 0)
        return err;
    cake__log(log, CAKE_LOG_ERROR, "%s is truncated: %" PRId64 " of its %" PRId64 " pages are missing", path,
              set.missing, pages);
    return CAKE_ECORRUPT;
}

/* The read transaction keeps another process from restarting the log while check_pages reads the log. */
int cake__sqlite_check_complete(sqlite3 *db, const char *path, const cake__sqlite_way_t *way)
{
    if (way->vfs != NULL)
        return 0;
    int err = check_commits(db, path, way->log);
    if (err == 0)
        err = cake__sqlite_exec(db, "BEGIN", way->log);
    if (err == 0)
        err = check_pages(db, path, way->log);
    return err != 0 ? err : cake__sqlite_exec(db, "COMMIT", way->log);
}
