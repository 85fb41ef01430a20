/* shrink.c returns the unused space of a lane's database to the file system, in the steps of disk/shrinker.h.
 *
 *      release the free pages ──> repack the rows, if their pages are sparse ──> release the free pages again
 *
 * Releasing. A database with incremental auto-vacuum moves its last pages into free ones, and the next checkpoint
 * truncates the file. Any other database gets holes instead (holes.c).
 *
 * Repacking. The table `documents` is in the order of writing, so the shards of a node share its pages, and erasing a
 * shard leaves those pages half empty. A row that gets a new rowid is appended to the table, where pages are filled
 * completely. The indexes begin with the keyspace, so they free whole pages without help. */
#include <time.h>

#include "base/bytes.h"
#include "sqlite/sqlite.h"

#define VACUUM_PAGES       512u
#define VACUUM_NS          20000000 /* SQLite searches its whole free list for a page, so time limits a step too. */
#define REPACK_ROWS        512u
#define REPACK_BYTES       (1 << 20)
#define REPACK_VALUE_BYTES "32768" /* A larger value is mostly in overflow pages, which are full. */
#define REPACK_SHARE       10u     /* Repacking must free this fraction of the used pages. */
#define SAMPLES            128u
#define DEPTH_MAX          20u
#define REMOVED_ROWS_MIN   1024u /* Fewer removed rows leave too little slack for a pass. */
#define REMOVED_SHARE      64u   /* The removal of this fraction of the rows requires a new estimate. */
#define OUTDATED_MAX       30u   /* After any removal, an estimate serves this many measurements, a second apart. */

/* These numbers are from SQLite's "Database File Format". */
#define PAGE_INTERIOR   5u
#define PAGE_LEAF       13u
#define CELLS_AT        3
#define CONTENT_AT      5
#define RIGHT_CHILD_AT  8
#define LEAF_HEADER     8u
#define INTERIOR_HEADER 12u

/* ---- Measuring --------------------------------------------------------------------------------------------------- */

/* The checkpoint cannot run inside a transaction, so the version reveals a commit between it and the lock. */
int cake__sqlite_lock_file(cake__sqlite_lane_t *lane, int64_t *data_version)
{
    int64_t earlier_version = 0;
    int err = cake__sqlite_number(lane->db, "PRAGMA data_version", &earlier_version);
    if (err == 0)
        err = cake__sqlite_checkpoint(lane, SQLITE_CHECKPOINT_PASSIVE);
    if (err != 0)
        return err;
    sqlite3_busy_timeout(lane->db, 0);
    err = cake__sqlite_err(lane->db, sqlite3_exec(lane->db, "BEGIN IMMEDIATE", NULL, NULL, NULL));
    sqlite3_busy_timeout(lane->db, CAKE__SQLITE_BUSY_MS);
    if (err == 0)
        err = cake__sqlite_number(lane->db, "PRAGMA data_version", data_version);
    if (err == 0 && *data_version != earlier_version)
        err = CAKE_EBUSY;
    if (err != 0)
        cake__sqlite_unlock_file(lane);
    return err;
}

/* The writer's prepared statement needs no memory, so a shortage cannot leave the transaction open. */
void cake__sqlite_unlock_file(cake__sqlite_lane_t *lane)
{
    if (sqlite3_get_autocommit(lane->db) == 0)
        (void)sqlite3_step(lane->statements[CAKE__WRITE_ROLLBACK]);
    sqlite3_reset(lane->statements[CAKE__WRITE_ROLLBACK]);
}

int cake__sqlite_read_page(cake__sqlite_lane_t *lane, uint64_t number, uint8_t *page)
{
    if (number == 0)
        return CAKE_ECORRUPT;
    const sqlite3_int64 at = (sqlite3_int64)(number - 1) * lane->page_bytes;
    return cake__sqlite_err(NULL, lane->file->pMethods->xRead(lane->file, page, (int)lane->page_bytes, at));
}

/* Returns the free bytes of a leaf that further rows of its average size could fill. */
static uint64_t leaf_slack(const uint8_t *page, uint64_t page_bytes)
{
    const uint64_t cells = cake__load_be(page + CELLS_AT, 2), room = page_bytes - LEAF_HEADER;
    uint64_t unused = cake__load_be(page + CONTENT_AT, 2) - LEAF_HEADER - 2 * cells;
    for (uint64_t at = cake__load_be(page + 1, 2), previous = 0; at > previous && at + 4 <= page_bytes;) {
        unused += cake__load_be(page + at + 2, 2);
        previous = at;
        at = cake__load_be(page + at, 2);
    }
    if (cells == 0 || unused + cells > room)
        return 0;
    return unused - unused % ((room - unused) / cells);
}

typedef struct estimate {
    double slack_bytes;
    double rows;
} estimate_t;

/* Descends to the leaf at `position`, between 0 and 1. The product of the fan-outs on the way estimates the number of
 * leaves (Knuth, "Estimating the efficiency of backtrack programs", 1975). */
static int sample_slack(cake__sqlite_lane_t *lane, uint64_t number, double position, uint8_t *page, estimate_t *sum)
{
    const uint64_t page_bytes = (uint64_t)lane->page_bytes;
    double leaves = 1;
    for (unsigned depth = 0; depth < DEPTH_MAX; depth++) {
        const int err = cake__sqlite_read_page(lane, number, page);
        if (err != 0)
            return err;
        const uint64_t cells = cake__load_be(page + CELLS_AT, 2);
        if (page[0] == PAGE_LEAF) {
            sum->slack_bytes += leaves * (double)leaf_slack(page, page_bytes) / SAMPLES;
            sum->rows += leaves * (double)cells / SAMPLES;
            return 0;
        }
        if (page[0] != PAGE_INTERIOR || INTERIOR_HEADER + 2 * cells > page_bytes)
            break;
        leaves *= (double)(cells + 1);
        position *= (double)(cells + 1);
        const uint64_t child = (uint64_t)position;
        position -= (double)child;
        const uint64_t at = child < cells ? cake__load_be(page + INTERIOR_HEADER + 2 * child, 2) : RIGHT_CHILD_AT;
        if (at + 4 > page_bytes)
            break;
        number = cake__load_be(page + at, 4);
    }
    return CAKE_ECORRUPT;
}

static int sample_table(cake__sqlite_lane_t *lane, estimate_t *sum)
{
    int64_t root = 0;
    uint8_t *page = sqlite3_malloc64((sqlite3_uint64)lane->page_bytes);
    if (page == NULL)
        return CAKE_ENOMEM;
    int err = cake__sqlite_number(lane->db, "SELECT rootpage FROM sqlite_schema WHERE name = 'documents'", &root);
    for (unsigned i = 0; i < SAMPLES && err == 0; i++)
        err = sample_slack(lane, (uint64_t)root, (i + 0.5) / SAMPLES, page, sum);
    sqlite3_free(page);
    return err;
}

/* The samples are read from the database file, which is current only after a complete checkpoint. */
static int estimate_slack(cake__sqlite_lane_t *lane)
{
    cake__sqlite_shrink_t *shrink = &lane->shrink;
    estimate_t sum = {0};
    int64_t data_version = 0;
    int err = cake__sqlite_lock_file(lane, &data_version);
    if (err != 0)
        return err;
    err = sample_table(lane, &sum);
    cake__sqlite_unlock_file(lane);
    if (err != 0)
        return err;
    shrink->slack_bytes = sum.slack_bytes < (double)INT64_MAX ? (uint64_t)sum.slack_bytes : 0;
    shrink->rows = sum.rows < (double)INT64_MAX ? (uint64_t)sum.rows : 0;
    shrink->removed_rows = 0;
    shrink->outdated_measurements = 0;
    shrink->is_slack_known = true;
    return 0;
}

/* An estimate costs a checkpoint, so steady deletes must not cause one in every measurement. */
static bool is_estimate_due(const cake__sqlite_shrink_t *shrink)
{
    return !shrink->is_slack_known || shrink->outdated_measurements >= OUTDATED_MAX ||
           shrink->removed_rows >= cake__max_u64(shrink->rows / REMOVED_SHARE, REMOVED_ROWS_MIN);
}

static int measure(void *arg, cake__file_usage_t *usage)
{
    cake__sqlite_lane_t *lane = arg;
    cake__space_t space;
    int err = is_estimate_due(&lane->shrink) ? estimate_slack(lane) : 0;
    if (err == 0)
        err = cake__sqlite_measure_file(lane, lane->db, &space);
    if (err != 0)
        return err;
    const uint64_t page_bytes = space.held_bytes - space.reusable_bytes;
    const uint64_t slack_bytes = cake__min_u64(lane->shrink.slack_bytes, page_bytes);
    lane->shrink.is_sparse = slack_bytes >= page_bytes / REPACK_SHARE;
    *usage =
        (cake__file_usage_t){space.held_bytes, page_bytes - slack_bytes, slack_bytes, lane->shrink.removed_rows > 0};
    lane->shrink.outdated_measurements += usage->is_outdated;
    return 0;
}

/* ---- Steps ------------------------------------------------------------------------------------------------------- */

/* A step is one transaction. The writer may run a transaction twice, so its results count only after the commit. */
typedef struct step {
    int64_t next_rowid;
    bool is_last;
} step_t;

static int64_t monotonic_ns(void)
{
    struct timespec now;
    (void)clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

/* The pragma returns one row for each page that it has removed. */
static int vacuum_pages(cake__sqlite_lane_t *lane, void *arg)
{
    step_t *step = arg;
    sqlite3_stmt *statement = NULL;
    const int64_t until_ns = monotonic_ns() + VACUUM_NS;
    int code = sqlite3_prepare_v2(lane->db, "PRAGMA incremental_vacuum", -1, &statement, NULL);
    for (unsigned i = 0; i < VACUUM_PAGES && (code == SQLITE_OK || code == SQLITE_ROW); i++) {
        code = sqlite3_step(statement);
        if (monotonic_ns() >= until_ns)
            break;
    }
    step->is_last = code == SQLITE_DONE;
    const int err = cake__sqlite_err(lane->db, code);
    sqlite3_finalize(statement);
    return err;
}

/* Moves the next row to the end of the table, unless its value is large, and adds the moved bytes to *bytes. */
static int repack_row(cake__sqlite_lane_t *lane, sqlite3_stmt *find, sqlite3_stmt *move, step_t *step, int64_t *bytes)
{
    sqlite3_bind_int64(find, 1, step->next_rowid);
    int code = sqlite3_step(find);
    const int64_t rowid = sqlite3_column_int64(find, 0), value_bytes = sqlite3_column_int64(find, 1);
    sqlite3_reset(find);
    step->is_last = code != SQLITE_ROW || rowid > lane->shrink.last_rowid;
    if (step->is_last)
        return cake__sqlite_err(lane->db, code);
    step->next_rowid = rowid + 1;
    sqlite3_bind_int64(move, 1, rowid);
    code = sqlite3_step(move);
    sqlite3_reset(move);
    *bytes += sqlite3_changes(lane->db) * value_bytes;
    return cake__sqlite_err(lane->db, code);
}

static int repack_rows(cake__sqlite_lane_t *lane, void *arg)
{
    static const char *const texts[] = {
        "SELECT rowid, length(value) FROM documents WHERE rowid >= ?1 ORDER BY rowid LIMIT 1",
        ("UPDATE documents SET rowid = (SELECT max(rowid) + 1 FROM documents)"
         " WHERE rowid = ?1 AND coalesce(length(value), 0) <= " REPACK_VALUE_BYTES)};
    sqlite3_stmt *statements[CAKE_COUNT_OF(texts)] = {NULL};
    step_t *step = arg;
    int64_t bytes = 0;
    *step = (step_t){.next_rowid = lane->shrink.next_rowid};
    int err = cake__sqlite_prepare(lane->db, texts, CAKE_COUNT_OF(texts), statements, &lane->storage->log);
    for (unsigned i = 0; i < REPACK_ROWS && bytes < REPACK_BYTES && !step->is_last && err == 0; i++)
        err = repack_row(lane, statements[0], statements[1], step, &bytes);
    for (size_t i = 0; i < CAKE_COUNT_OF(texts); i++)
        sqlite3_finalize(statements[i]);
    return err;
}

/* While a reader keeps the log from starting over, every step would lengthen the log, until the disk is full. */
static int write_step(cake__sqlite_lane_t *lane, const cake__sqlite_change_t *change)
{
    const bool is_log_full = lane->wal_pages >= lane->storage->checkpoint_pages || cake__sqlite_log_crowds_disk(lane);
    const int err = is_log_full ? cake__sqlite_checkpoint(lane, SQLITE_CHECKPOINT_PASSIVE) : 0;
    return err != 0 ? err : cake__sqlite_write_change(lane, change);
}

/* The first step may need the space that the pass has released, which only a checkpoint returns. */
static int repack(cake__sqlite_lane_t *lane)
{
    step_t step = {0};
    int err = lane->shrink.next_rowid == 0 ? cake__sqlite_checkpoint(lane, SQLITE_CHECKPOINT_PASSIVE) : 0;
    if (err == 0)
        err = write_step(lane, &(cake__sqlite_change_t){repack_rows, &step, false});
    if (err != 0)
        return err;
    lane->shrink.is_slack_known = false;
    lane->shrink.next_rowid = step.next_rowid;
    lane->shrink.is_repacking = !step.is_last;
    return 0;
}

static int release(cake__sqlite_lane_t *lane, bool *is_last)
{
    step_t step = {0};
    if (!lane->has_auto_vacuum)
        return cake__sqlite_holes_punch(lane, is_last);
    const int err = write_step(lane, &(cake__sqlite_change_t){vacuum_pages, &step, true});
    *is_last = step.is_last;
    return err;
}

/* A complete checkpoint truncates the database. The log is truncated too, unless a reader is using it. */
static int truncate_files(cake__sqlite_lane_t *lane, bool *is_done)
{
    int err = cake__sqlite_checkpoint(lane, SQLITE_CHECKPOINT_PASSIVE);
    if (err != 0)
        return err;
    err = cake__sqlite_checkpoint(lane, SQLITE_CHECKPOINT_TRUNCATE);
    *is_done = err == 0 || err == CAKE_EBUSY;
    return *is_done ? 0 : err;
}

static int take_step(void *arg, bool is_first, bool *is_done)
{
    cake__sqlite_lane_t *lane = arg;
    cake__sqlite_shrink_t *shrink = &lane->shrink;
    bool is_last = false;
    if (is_first) {
        shrink->is_repacking = shrink->is_released = false;
        cake__sqlite_holes_end_walk(lane);
    }
    if (shrink->is_repacking)
        return repack(lane);
    if (shrink->is_released)
        return truncate_files(lane, is_done);
    int err = release(lane, &is_last);
    if (err != 0 || !is_last)
        return err;
    shrink->is_released = !shrink->is_sparse || (!lane->has_auto_vacuum && !cake__sqlite_holes_are_available(lane));
    if (shrink->is_released)
        return 0;
    err = cake__sqlite_number(lane->db, "SELECT max(rowid) FROM documents", &shrink->last_rowid);
    if (err != 0)
        return err;
    shrink->is_sparse = false;
    shrink->is_repacking = true;
    shrink->next_rowid = 0;
    return 0;
}

const cake__shrinker_ops_t cake__sqlite_shrinker_ops = {measure, take_step};
