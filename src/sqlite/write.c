/* The writer of a lane. A batch is one transaction, so one sync covers every write in it. (Group commit is up to the
 * caller, who puts many writes into a batch.)
 *
 * A batch commits only once the database's file has room for all of its pages (log.c). So the log can be merged on a
 * full disk, too. Then it starts over in the room that it has, and deletes go on without any more.
 *
 * The log is merged into the database here, by the lane's thread, every so many pages or commits; SQLite's own trigger
 * is off. A reader that stays in one snapshot for long keeps the log from starting over. Past WAL_PAGES_MAX a merge
 * waits a little for such readers. */
#include "sqlite/sqlite.h"

#include <stdio.h>

#define WAL_PAGES_MAX      64000 /* 256 MiB */
#define CHECKPOINT_RETRY   1000  /* pages until the next attempt, if one did not finish */
#define SPACE_CHECK_PAGES  256   /* The free space is checked whenever the log has grown by this many pages. */
#define CHECKPOINT_WAIT_MS 200
#define LARGE_VALUE_BYTES  (1u << 20)
#define JOURNAL_BYTES_KEPT "67108864"
#define DEFAULT_CACHE_MIB  64u
#define CACHE_MIB_MAX      (1u << 20)

#define INSERT_ROW "INSERT INTO documents (keyspace, key, hlc, actor, seq, id, value"
#define OR_UPDATE                                                                                                      \
    " ON CONFLICT (keyspace, key) DO UPDATE SET"                                                                       \
    " hlc = excluded.hlc, actor = excluded.actor, seq = excluded.seq, value = excluded.value"

static const char *const texts[CAKE__WRITE_STATEMENTS] = {
    [CAKE__WRITE_STAY] = "SELECT number FROM lane",
    [CAKE__WRITE_BEGIN] = "BEGIN IMMEDIATE",
    [CAKE__WRITE_COMMIT] = "COMMIT",
    [CAKE__WRITE_ROLLBACK] = "ROLLBACK",
    [CAKE__WRITE_TOUCH] = "UPDATE lane SET rowid = -rowid",
    [CAKE__WRITE_ROW] = (INSERT_ROW ", " CAKE__SQLITE_CHECKSUM ") VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)" OR_UPDATE
                                    ", checksum_high = excluded.checksum_high, checksum_low = excluded.checksum_low"),
    [CAKE__WRITE_ERASE_KEY] = "DELETE FROM documents WHERE keyspace = ?1 AND key = ?2",
    [CAKE__WRITE_ERASE_ID] = "DELETE FROM documents WHERE keyspace = ?1 AND id = ?2",
    [CAKE__WRITE_KEYSPACE] = "INSERT INTO keyspaces (name) VALUES (?1)",
    [CAKE__WRITE_META] = ("REPLACE INTO metas (name, value, " CAKE__SQLITE_CHECKSUM ") VALUES (?1, ?2, ?3, ?4)"),
    [CAKE__WRITE_META_REMOVAL] = "DELETE FROM metas WHERE name = ?1",
};

static int prepare_statements(cake__sqlite_lane_t *lane)
{
    const char *chosen[CAKE__WRITE_STATEMENTS];
    memcpy(chosen, texts, sizeof chosen);
    if (!lane->has_checksums) {
        chosen[CAKE__WRITE_ROW] = INSERT_ROW ") VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)" OR_UPDATE;
        chosen[CAKE__WRITE_META] = "REPLACE INTO metas (name, value) VALUES (?1, ?2)";
    }
    return cake__sqlite_prepare(lane->db, chosen, CAKE__WRITE_STATEMENTS, lane->statements, &lane->storage->log);
}

/* Steps a statement, which then stays at its row, if it has one. */
static int advance(cake__sqlite_lane_t *lane, cake__write_statement_t which)
{
    int code = sqlite3_step(lane->statements[which]);
    int err = cake__sqlite_err(lane->db, code);
    if (err != 0)
        cake__log(&lane->storage->log, CAKE_LOG_ERROR, "%s: %s", lane->path, sqlite3_errmsg(lane->db));
    return err;
}

static int step(cake__sqlite_lane_t *lane, cake__write_statement_t which)
{
    int err = advance(lane, which);
    sqlite3_reset(lane->statements[which]);
    return err;
}

static int add_keyspace(cake__sqlite_lane_t *lane, cake_slice_t text, cake__name_t **out)
{
    sqlite3_stmt *statement = lane->statements[CAKE__WRITE_KEYSPACE];
    sqlite3_bind_text(statement, 1, text.data, (int)text.len, SQLITE_STATIC);
    int err = step(lane, CAKE__WRITE_KEYSPACE);
    if (err != 0)
        return err;
    return cake__names_add(&lane->storage->names, text, lane->number, sqlite3_last_insert_rowid(lane->db), out);
}

static int erase(cake__sqlite_lane_t *lane, int64_t keyspace, const cake_id_t *id)
{
    char room[CAKE_ID_KEY_MAX];
    bool is_held = cake_id_holds_key(id);
    cake__write_statement_t which = is_held ? CAKE__WRITE_ERASE_KEY : CAKE__WRITE_ERASE_ID;
    sqlite3_bind_int64(lane->statements[which], 1, keyspace);
    (void)cake__sqlite_bind(lane->statements[which], 2,
                            is_held ? cake_id_key(id, room) : cake__slice(id->bytes, sizeof id->bytes));
    return step(lane, which);
}

static int put(cake__sqlite_lane_t *lane, int64_t keyspace, const cake_write_t *write)
{
    sqlite3_stmt *statement = lane->statements[CAKE__WRITE_ROW];
    sqlite3_bind_int64(statement, 1, keyspace);
    (void)cake__sqlite_bind(statement, 2, write->key);
    sqlite3_bind_int64(statement, 3, (int64_t)write->hlc);
    sqlite3_bind_int64(statement, 4, (int64_t)write->dot.actor);
    sqlite3_bind_int64(statement, 5, (int64_t)write->dot.seq);
    if (cake_id_holds_key(&write->id))
        sqlite3_bind_null(statement, 6);
    else
        (void)cake__sqlite_bind(statement, 6, cake__slice(write->id.bytes, sizeof write->id.bytes));
    if (lane->has_checksums && !lane->storage->verifier.is_off)
        cake__sqlite_bind_checksum(statement, 8, cake__write_checksum(write));
    int err = 0; /* a value that SQLite was built not to take must not become a tombstone */
    if (write->kind == CAKE_WRITE_TOMBSTONE)
        sqlite3_bind_null(statement, 7);
    else
        err = cake__sqlite_bind(statement, 7, write->value);
    return err != 0 ? err : step(lane, CAKE__WRITE_ROW);
}

static int write_rows(cake__sqlite_lane_t *lane, const cake_batch_t *batch)
{
    cake__name_t *name = NULL; /* of the write before: batches seldom change keyspaces */
    for (size_t i = 0; i < batch->write_count; i++) {
        const cake_write_t *write = &batch->writes[i];
        if (name == NULL || !cake__slice_equal(cake__slice(name->text, name->len), write->keyspace))
            name = cake__names_find(&lane->storage->names, write->keyspace);
        unsigned number = name != NULL ? name->lane : cake__lane_of(write->keyspace, lane->storage->lane_count);
        if (number != lane->number)
            return CAKE_EINVAL;
        int err = 0;
        lane->shrink.removed_rows += write->kind != CAKE_WRITE_PUT;
        if (write->kind == CAKE_WRITE_ERASE) {
            err = name == NULL ? 0 : erase(lane, name->number, &write->id);
        } else {
            lane->has_new_names |= name == NULL;
            if (name == NULL)
                err = add_keyspace(lane, write->keyspace, &name);
            if (err == 0)
                err = put(lane, name->number, write);
        }
        if (err != 0)
            return err;
    }
    return 0;
}

static int write_metas(cake__sqlite_lane_t *lane, const cake_batch_t *batch)
{
    for (size_t i = 0; i < batch->meta_count; i++) {
        const cake_meta_write_t *meta = &batch->metas[i];
        bool is_removal = meta->value.data == NULL;
        cake__write_statement_t which = is_removal ? CAKE__WRITE_META_REMOVAL : CAKE__WRITE_META;
        int err = cake__sqlite_bind(lane->statements[which], 1, meta->name);
        if (err == 0 && !is_removal)
            err = cake__sqlite_bind(lane->statements[which], 2, meta->value);
        if (!is_removal && lane->has_checksums && !lane->storage->verifier.is_off)
            cake__sqlite_bind_checksum(lane->statements[which], 3, cake__meta_checksum(meta->name, meta->value));
        if (err == 0)
            err = step(lane, which);
        if (err != 0)
            return err;
    }
    return 0;
}

/* If a checkpoint fails, nothing is lost, because the log still has all pages. */
int cake__sqlite_checkpoint(cake__sqlite_lane_t *lane, int mode)
{
    int pages = 0, merged = 0;
    cake__sqlite_readers_let_go(lane);
    sqlite3_reset(lane->statements[CAKE__WRITE_STAY]);
    sqlite3_busy_timeout(lane->db, CHECKPOINT_WAIT_MS);
    int code = sqlite3_wal_checkpoint_v2(lane->db, NULL, mode, &pages, &merged);
    sqlite3_busy_timeout(lane->db, CAKE__SQLITE_BUSY_MS);
    bool is_finished = code == SQLITE_OK && pages == merged;
    lane->synced_commits = 0;
    lane->room_pages = 0; /* SQLite has cut the file to what it needs */
    lane->log.room_bytes = 0;
    if (is_finished && mode == SQLITE_CHECKPOINT_TRUNCATE)
        lane->wal_pages = 0;
    /* The shrinker's frequent attempts must not postpone an attempt of the writer that is not yet due. */
    if (is_finished)
        lane->checkpoint_at = lane->storage->checkpoint_pages;
    else if (lane->checkpoint_at <= lane->wal_pages || lane->checkpoint_at > lane->wal_pages + CHECKPOINT_RETRY)
        lane->checkpoint_at = lane->wal_pages + CHECKPOINT_RETRY;
    if (code == SQLITE_OK || code == SQLITE_BUSY)
        return is_finished ? 0 : CAKE_EBUSY;
    const int err = cake__sqlite_err(lane->db, code);
    cake__log(&lane->storage->log, CAKE_LOG_WARN, "%s: checkpoint failed: %s", lane->path, sqlite3_errmsg(lane->db));
    cake__sqlite_log_unmerge(lane);
    return err;
}

static int usual_mode(const cake__sqlite_lane_t *lane)
{
    return lane->wal_pages < WAL_PAGES_MAX ? SQLITE_CHECKPOINT_PASSIVE : SQLITE_CHECKPOINT_RESTART;
}

/* Whether there is room for deletes, which a put must leave. A long read may have made the log as large as the disk:
 * once it has ended, that room is given back. */
static bool leaves_room(cake__sqlite_lane_t *lane)
{
    return cake__reserve_hold(&lane->reserve) ||
           (cake__sqlite_log_bytes(lane) >= 2 * CAKE__RESERVE_BYTES &&
            cake__sqlite_checkpoint(lane, SQLITE_CHECKPOINT_TRUNCATE) == 0 && cake__reserve_hold(&lane->reserve));
}

static int note_wal_pages(void *arg, sqlite3 *db, const char *name, int pages)
{
    cake__sqlite_lane_t *lane = arg;
    (void)db;
    (void)name;
    if (pages < lane->wal_pages)
        lane->checkpoint_at = lane->storage->checkpoint_pages; /* the log has started over */
    lane->wal_pages = pages;
    return SQLITE_OK;
}

/* Begins a transaction. Between transactions the writer goes on reading, by a query that stays at its row. That saves
 * system calls: to begin and end reading takes four locks of the kernel, to write two more. The writer reads until the
 * log is merged, something fails, or another program has written or is writing. SQLite waits for another writer only if
 * the connection does not read yet, so the query is then ended and BEGIN tried again.
 *
 * If the query itself fails, so does the batch: SQLite may have ended the transaction, and each row would be one of its
 * own. */
static int begin(cake__sqlite_lane_t *lane)
{
    sqlite3_stmt *stay = lane->statements[CAKE__WRITE_STAY], *statement = lane->statements[CAKE__WRITE_BEGIN];
    if (sqlite3_stmt_busy(stay)) {
        int code = sqlite3_step(statement);
        sqlite3_reset(statement);
        if (code == SQLITE_DONE)
            return 0;
        sqlite3_reset(stay);
    }
    int err = step(lane, CAKE__WRITE_BEGIN);
    return err != 0 ? err : advance(lane, CAKE__WRITE_STAY);
}

/* A commit that has failed may be whole in the log, and would show after a crash, until the next one is written over
 * it. But SQLite writes none for a batch that changes nothing, such as the removal of what the failed one has put. So
 * then something that nobody reads is changed. */
static int cover_failed_commit(cake__sqlite_lane_t *lane)
{
    return lane->has_committed ? 0 : step(lane, CAKE__WRITE_TOUCH);
}

static int commit_change(cake__sqlite_lane_t *lane, const cake__sqlite_change_t *change)
{
    lane->has_new_names = false;
    int err = begin(lane);
    if (err == 0)
        err = cover_failed_commit(lane);
    if (err == 0)
        err = change->apply(lane, change->arg);
    if (err == 0)
        err = cake__sqlite_count_increment(lane);
    if (err == 0) {
        cake__sqlite_log_expect(lane, !change->only_removes);
        atomic_fetch_add(&lane->commits, 1);
        err = step(lane, CAKE__WRITE_COMMIT);
        atomic_fetch_add(&lane->commits, 1);
        cake__sqlite_log_done(lane, err);
        lane->has_committed = err == 0;
    }
    if (err != 0)
        sqlite3_reset(lane->statements[CAKE__WRITE_STAY]);
    if (err != 0 && sqlite3_get_autocommit(lane->db) == 0)
        (void)step(lane, CAKE__WRITE_ROLLBACK);
    if (lane->has_new_names)
        cake__names_settle(&lane->storage->names, lane->number, err == 0);
    return err;
}

/* The log may be what fills the disk: once it is merged, its space is used again. Batches that only remove have the
 * reserve as well. */
int cake__sqlite_write_change(cake__sqlite_lane_t *lane, const cake__sqlite_change_t *change)
{
    const int earlier_pages = lane->wal_pages;
    if (!change->only_removes && !leaves_room(lane))
        return CAKE_ENOSPC;
    int err = commit_change(lane, change);
    if (err == CAKE_ENOSPC && cake__sqlite_checkpoint(lane, usual_mode(lane)) == 0)
        err = commit_change(lane, change);
    if (err == CAKE_ENOSPC && change->only_removes && cake__reserve_give_up(&lane->reserve))
        err = commit_change(lane, change);
    if (err != 0)
        return err;
    cake__sqlite_count_save(lane);
    lane->synced_commits += !lane->storage->is_relaxed;
    if (lane->wal_pages >= lane->checkpoint_at || lane->synced_commits >= CAKE__SQLITE_CHECKPOINT_COMMITS ||
        (lane->wal_pages / SPACE_CHECK_PAGES > earlier_pages / SPACE_CHECK_PAGES && cake__sqlite_log_crowds_disk(lane)))
        (void)cake__sqlite_checkpoint(lane, usual_mode(lane));
    return 0;
}

/* Delaying a checkpoint saves work only for pages that are written again, which the pages of a large value are not.
 * Merging them immediately avoids a long burst of writes, during which all other syncs of the disk would wait. */
static bool has_large_value(const cake_batch_t *batch)
{
    for (size_t i = 0; i < batch->write_count; i++) {
        if (batch->writes[i].value.len >= LARGE_VALUE_BYTES)
            return true;
    }
    return false;
}

static int apply_batch(cake__sqlite_lane_t *lane, void *batch)
{
    const int err = write_rows(lane, batch);
    return err != 0 ? err : write_metas(lane, batch);
}

static int write_batch(cake__sqlite_lane_t *lane, const cake_batch_t *batch)
{
    cake_batch_t copy = *batch;
    const cake__sqlite_change_t change = {apply_batch, &copy, cake__batch_only_removes(batch)};
    const int err = cake__sqlite_write_change(lane, &change);
    const bool is_unmerged = lane->synced_commits > 0 && lane->wal_pages < lane->storage->checkpoint_pages;
    if (err == 0 && is_unmerged && has_large_value(batch))
        (void)cake__sqlite_checkpoint(lane, usual_mode(lane));
    return err;
}

int cake__sqlite_write(cake_storage_t *storage, const cake_batch_t *batch)
{
    cake__sqlite_t *sqlite = cake__sqlite_of(storage);
    int err = cake__batch_check(batch, sqlite->lane_count);
    if (err != 0 || batch->write_count + batch->meta_count == 0)
        return err;
    cake__sqlite_lane_t *lane = &sqlite->lanes[batch->lane];
    cake__lock_take(&lane->shrinker.lock);
    err = write_batch(lane, batch);
    cake__shrinker_note_write(&lane->shrinker, lane->log.pages * (uint64_t)lane->page_bytes);
    cake__lock_give(&lane->shrinker.lock);
    return err;
}

/* ---- opening and closing ----------------------------------------------------------------------------------------- */

static int load_names(cake__sqlite_lane_t *lane)
{
    sqlite3_stmt *statement = NULL;
    int code = sqlite3_prepare_v2(lane->db, "SELECT number, name FROM keyspaces", -1, &statement, NULL), err = 0;
    while (code == SQLITE_OK || code == SQLITE_ROW) {
        code = sqlite3_step(statement);
        if (code != SQLITE_ROW)
            break;
        cake_slice_t text = {sqlite3_column_text(statement, 1), (size_t)sqlite3_column_bytes(statement, 1)};
        if (text.len == 0 || text.len > CAKE_KEYSPACE_NAME_MAX ||
            cake__lane_of(text, lane->storage->lane_count) != lane->number)
            err = CAKE_ECORRUPT;
        if (err == 0)
            err = cake__names_add(&lane->storage->names, text, lane->number, sqlite3_column_int64(statement, 0), NULL);
        if (err != 0)
            break;
    }
    sqlite3_finalize(statement);
    cake__names_settle(&lane->storage->names, lane->number, true);
    return err != 0 ? err : cake__sqlite_err(lane->db, code);
}

int cake__sqlite_writer_open(cake__sqlite_lane_t *lane)
{
    const cake_log_t *log = &lane->storage->log;
    int err = cake__sqlite_exec(lane->db,
                                lane->storage->is_relaxed ? "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL"
                                                          : "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL",
                                log);
    const size_t cache_mib = lane->storage->cache_mib != 0 ? lane->storage->cache_mib : DEFAULT_CACHE_MIB;
    char settings[160];
    snprintf(settings, sizeof settings,
             "PRAGMA wal_autocheckpoint = 0; PRAGMA secure_delete = FAST;"
             " PRAGMA journal_size_limit = " JOURNAL_BYTES_KEPT "; PRAGMA cache_size = -%u",
             (unsigned)cake__min_u64(cache_mib, CACHE_MIB_MAX) * 1024);
    if (err == 0)
        err = cake__sqlite_exec(lane->db, settings, log);
    if (err == 0)
        err = cake__sqlite_number(lane->db, "PRAGMA page_size", &lane->page_bytes);
    int64_t auto_vacuum = 0;
    if (err == 0)
        err = cake__sqlite_number(lane->db, "PRAGMA auto_vacuum", &auto_vacuum);
    lane->has_auto_vacuum = auto_vacuum != 0;
    if (err == 0)
        err = cake__sqlite_count_open(lane);
    if (err == 0)
        err = prepare_statements(lane);
    lane->checkpoint_at = lane->storage->checkpoint_pages;
    sqlite3_wal_hook(lane->db, note_wal_pages, lane);
    if (err == 0)
        err = cake__reserve_open(&lane->reserve, lane->storage->dir, lane->number);
    if (err == 0)
        err = load_names(lane);
    if (err == 0)
        err = cake__sqlite_log_open(lane);
    return err != 0 ? err : cake__sqlite_holes_open(lane);
}

void cake__sqlite_writer_close(cake__sqlite_lane_t *lane)
{
    for (size_t i = 0; i < CAKE__WRITE_STATEMENTS; i++)
        sqlite3_finalize(lane->statements[i]);
    cake__sqlite_count_close(lane);
    cake__sqlite_holes_close(lane);
    sqlite3_close(lane->db);
    lane->db = NULL;
}
