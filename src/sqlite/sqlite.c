#include "sqlite/sqlite.h"

#include <unistd.h>

#include "disk/copy.h"

/* ---- check and backup -------------------------------------------------------------------------------------------- */

/* Each query gives rows only where something is wrong. */
static const char *const own_checks[] = {
    ("SELECT 'a document belongs to keyspace number ' || keyspace || ', which has no name' FROM documents"
     " WHERE keyspace NOT IN (SELECT number FROM keyspaces) LIMIT 1"),
    ("SELECT 'a document has an invalid key of ' || length(key) || ' bytes' FROM documents"
     " WHERE length(key) NOT BETWEEN 1 AND 511 LIMIT 1"),
    ("SELECT 'the ID of a document does not match its key: ' || hex(key) FROM documents"
     " WHERE " CAKE__SQLITE_HOLDS_KEY "(key) <> (id IS NULL) OR length(id) <> 16 OR substr(id, 16) <> x'ff' LIMIT 1"),
    ("SELECT 'a metadata entry has an invalid name of ' || length(name) || ' bytes' FROM metas"
     " WHERE length(name) NOT BETWEEN 1 AND 255 LIMIT 1"),
};

static int check_one(cake__sqlite_lane_t *lane, sqlite3 *db, const char *sql, char *report, size_t size)
{
    sqlite3_stmt *statement = NULL;
    int code = sqlite3_prepare_v2(db, sql, -1, &statement, NULL), err = 0;
    if (code == SQLITE_OK)
        code = sqlite3_step(statement);
    const char *text = code == SQLITE_ROW ? (const char *)sqlite3_column_text(statement, 0) : NULL;
    if (code == SQLITE_ROW && (text == NULL || strcmp(text, "ok") != 0))
        err = CAKE_ECORRUPT;
    else
        err = cake__sqlite_err(db, code);
    if (err != 0 && size > 0)
        snprintf(report, size, "%s: %s", lane->path, text != NULL ? text : sqlite3_errmsg(db));
    sqlite3_finalize(statement);
    return err;
}

static int sqlite_check(cake_storage_t *storage, char *report, size_t size)
{
    cake__sqlite_t *sqlite = cake__sqlite_of(storage);
    if (size > 0)
        report[0] = '\0';
    for (unsigned i = 0; i < sqlite->lane_count; i++) {
        cake__sqlite_lane_t *lane = &sqlite->lanes[i];
        cake__reader_connection_t *reader;
        cake__sqlite_readers_let_go(lane); /* to see what another program did to the file, too */
        int err = cake__sqlite_reader_take(lane, &reader);
        if (err != 0)
            return err;
        err = check_one(lane, reader->db, "PRAGMA integrity_check(1)", report, size);
        for (size_t j = 0; j < CAKE_COUNT_OF(own_checks) && err == 0; j++)
            err = check_one(lane, reader->db, own_checks[j], report, size);
        if (err == 0 && (err = cake__sqlite_verify_checksums(reader->db, &sqlite->verifier)) == CAKE_ECORRUPT &&
            size > 0)
            snprintf(report, size, "%s: %s", lane->path, CAKE__CHECKSUM_MISMATCH);
        cake__sqlite_reader_give(lane, reader);
        if (err != 0)
            return err;
    }
    return 0;
}

static int lane_path(const char *dir, unsigned lane, char out[CAKE__PATH_MAX])
{
    char name[32];
    snprintf(name, sizeof name, "lane-%03u.sqlite", lane);
    return cake__path_join(out, dir, name);
}

/* Verifies the copy, and marks it as one. It needs no sync: nobody uses it yet, and publishing syncs it. */
static int mark_copy(const char *path, const cake__sqlite_way_t *of_original, cake__verifier_t *verifier)
{
    static const char mark[] = "PRAGMA synchronous = OFF; PRAGMA journal_mode = MEMORY;"
                               "UPDATE metas SET value = CAST('" CAKE_JOINED_IN_COPY "' AS BLOB)"
                               " WHERE name = CAST('" CAKE_JOINED_META "' AS BLOB)";
    cake__sqlite_way_t way = *of_original;
    sqlite3 *db = NULL;
    way.is_fixed = false;
    int err = cake__sqlite_connect(path, &way, &db);
    if (err == 0)
        err = cake__sqlite_verify_checksums(db, verifier);
    if (err == 0) /* The trigger removes the checksum of the mark. */
        err = cake__sqlite_err(db, sqlite3_db_config(db, SQLITE_DBCONFIG_ENABLE_TRIGGER, 1, NULL));
    if (err == 0)
        err = cake__sqlite_exec(db, mark, way.log);
    sqlite3_close(db);
    return err;
}

/* VACUUM INTO writes one snapshot, without gaps; it does not run inside a transaction, so it gets its own
 * connection. */
static int copy_lane(const char *from, unsigned lane, const cake__sqlite_way_t *way, cake__verifier_t *verifier,
                     const char *dir)
{
    char path[CAKE__PATH_MAX], draft[CAKE__PATH_MAX];
    sqlite3 *db = NULL;
    int err = lane_path(dir, lane, path);
    int len = snprintf(draft, sizeof draft, "%s.new", path);
    if (err != 0 || len < 0 || (size_t)len >= sizeof draft)
        return CAKE_ETOOBIG;
    err = cake__sqlite_connect(from, way, &db);
    if (err == 0)
        err = cake__file_make(draft, way->log);
    char *sql = err == 0 ? sqlite3_mprintf("VACUUM INTO %Q", draft) : NULL;
    if (err == 0)
        err = sql == NULL ? CAKE_ENOMEM : cake__sqlite_exec(db, sql, way->log);
    sqlite3_free(sql);
    sqlite3_close(db);
    if (err == 0)
        err = mark_copy(draft, way, verifier);
    return err != 0 ? err : cake__file_publish(dir, draft, path, way->log);
}

static int sqlite_backup(cake_storage_t *storage, const char *dir)
{
    cake__sqlite_t *sqlite = cake__sqlite_of(storage);
    const cake__sqlite_way_t way = cake__sqlite_way(sqlite);
    cake__copy_t copy;
    int err = cake__copy_begin(&copy, dir, &sqlite->log);
    if (err != 0)
        return err;
    for (unsigned i = 0; i < sqlite->lane_count && err == 0; i++)
        err = copy_lane(sqlite->lanes[i].path, i, &way, &sqlite->verifier, copy.draft);
    return cake__copy_end(&copy, err, &sqlite->log);
}

/* ---- the rest of the interface ----------------------------------------------------------------------------------- */

static unsigned sqlite_lanes(cake_storage_t *storage)
{
    return cake__sqlite_of(storage)->lane_count;
}

static unsigned sqlite_lane_of(cake_storage_t *storage, cake_slice_t keyspace)
{
    return cake__lane_of(keyspace, cake__sqlite_of(storage)->lane_count);
}

static int sqlite_keyspaces(cake_storage_t *storage, cake_name_fn fn, void *arg)
{
    return cake__names_each(&cake__sqlite_of(storage)->names, fn, arg);
}

static void sqlite_close(cake_storage_t *storage)
{
    cake__sqlite_t *sqlite = cake__sqlite_of(storage);
    cake_alloc_t alloc = sqlite->alloc;
    for (unsigned i = 0; i < sqlite->lane_count; i++) {
        cake__shrinker_destroy(&sqlite->lanes[i].shrinker);
        cake__sqlite_readers_close(&sqlite->lanes[i]);
        cake__sqlite_writer_close(&sqlite->lanes[i]);
    }
    cake__names_free(&sqlite->names);
    cake__dir_unlock(&sqlite->lock);
    cake__free(&alloc, sqlite);
}

static const cake_storage_ops_t sqlite_ops = {
    .version = CAKE_STORAGE_VERSION,
    .flags = CAKE_STORAGE_CONCURRENT_READS | CAKE_STORAGE_WRITES_ANYWHERE,
    .lanes = sqlite_lanes,
    .lane_of = sqlite_lane_of,
    .write = cake__sqlite_write,
    .get = cake__sqlite_get,
    .fetch = cake__sqlite_fetch,
    .scan = cake__sqlite_scan,
    .metadata = cake__sqlite_metadata,
    .keyspaces = sqlite_keyspaces,
    .metas = cake__sqlite_metas,
    .check = sqlite_check,
    .close = sqlite_close,
    .backup = sqlite_backup,
};

/* ---- opening --------------------------------------------------------------------------------------------------------
 * Lane 0 is made last, so a directory without it was never finished: what is there is empty and made again. A directory
 * that has lane 0 must have them all. */

static int open_existing(const char *path, unsigned lane, unsigned *lanes, const cake__sqlite_way_t *way, sqlite3 **db)
{
    int err = cake__sqlite_open_file(path, lane, lanes, way, db);
    if (err == CAKE_ENOTFOUND)
        cake__log(way->log, CAKE_LOG_ERROR, "%s is missing", path);
    return err == CAKE_ENOTFOUND ? CAKE_ECORRUPT : err;
}

static int check_unfinished(const char *path, unsigned lane, const cake__sqlite_way_t *way)
{
    sqlite3 *db = NULL;
    unsigned lanes = 0;
    int64_t found = 0;
    if (!cake__path_exists(path))
        return 0;
    int err = open_existing(path, lane, &lanes, way, &db);
    if (err == 0)
        err = cake__sqlite_number(db, "SELECT (SELECT count(*) FROM keyspaces) + (SELECT count(*) FROM metas)", &found);
    sqlite3_close(db);
    if (err == 0 && found != 0) {
        cake__log(way->log, CAKE_LOG_ERROR, "%s has documents, but lane-000.sqlite is missing", path);
        err = CAKE_ECORRUPT;
    }
    if (err == 0 && unlink(path) != 0)
        err = CAKE_EIO;
    return err;
}

static int make_files(const char *dir, unsigned lanes, const cake__sqlite_way_t *way)
{
    char path[CAKE__PATH_MAX];
    int err = cake__dir_refuse_other(dir, "lane-000.mdb", way->log);
    for (unsigned i = CAKE_STORAGE_LANES_MAX; i > 1 && err == 0; i--) {
        err = lane_path(dir, i - 1, path);
        if (err == 0)
            err = check_unfinished(path, i - 1, way);
    }
    for (unsigned i = lanes; i > 0 && err == 0; i--) {
        err = lane_path(dir, i - 1, path);
        if (err == 0)
            err = cake__sqlite_make(dir, path, i - 1, lanes, way);
    }
    return err;
}

/* The number of lanes, in a directory that has been made if need be. */
static int settle_dir(const char *dir, unsigned wanted, const cake__sqlite_way_t *way, unsigned *lanes)
{
    char path[CAKE__PATH_MAX];
    sqlite3 *db = NULL;
    int err = lane_path(dir, 0, path);
    if (err == 0 && !cake__path_exists(path))
        err = make_files(dir, wanted == 0 ? 1 : wanted, way);
    *lanes = 0;
    if (err == 0)
        err = open_existing(path, 0, lanes, way, &db);
    sqlite3_close(db);
    if (err == 0 && wanted != 0 && *lanes != wanted) {
        cake__log(way->log, CAKE_LOG_ERROR, "%s was created with %u lanes and cannot be opened with %u", dir, *lanes,
                  wanted);
        err = CAKE_ECONFLICT;
    }
    return err;
}

static int open_lane(cake__sqlite_t *sqlite, unsigned number)
{
    cake__sqlite_lane_t *lane = &sqlite->lanes[number];
    const cake__sqlite_way_t way = cake__sqlite_way(sqlite);
    unsigned lanes = sqlite->lane_count;
    int err = lane_path(sqlite->dir, number, lane->path);
    if (err == 0)
        err = open_existing(lane->path, number, &lanes, &way, &lane->db);
    if (err == 0 && sqlite3_db_readonly(lane->db, "main") == 1) { /* SQLite opens such a file, too */
        cake__log(way.log, CAKE_LOG_ERROR, "%s is read-only: check its permissions and its file system", lane->path);
        err = CAKE_EIO;
    }
    return err;
}

/* Called once all lanes are open and in order: none is migrated before. */
static int start_lane(cake__sqlite_t *sqlite, unsigned number, bool shrinks)
{
    cake__sqlite_lane_t *lane = &sqlite->lanes[number];
    const cake__sqlite_way_t way = cake__sqlite_way(sqlite);
    int err = cake__sqlite_migrate(lane->db, lane->path, &way);
    if (err == 0)
        err = cake__sqlite_start_checksums(lane);
    if (err == 0)
        err = cake__sqlite_writer_open(lane);
    if (err == 0 && !sqlite->verifier.is_off)
        err = cake__sqlite_check_structure(lane);
    /* Another VFS, such as the simulator's, need not allow a further thread. */
    if (err == 0 && shrinks && way.vfs == NULL)
        cake__shrinker_start(&lane->shrinker, &cake__sqlite_shrinker_ops, lane, lane->path, way.log);
    return err;
}

static int open_lanes(const char *dir, const cake__sqlite_settings_t *settings, unsigned lanes,
                      const cake__dir_lock_t *lock, cake_storage_t **storage)
{
    const cake_sqlite_options_t *options = &settings->given;
    const cake_alloc_t *alloc = cake__alloc_or_default(options->alloc);
    cake__sqlite_t *sqlite = cake__calloc(alloc, 1, sizeof *sqlite + lanes * sizeof sqlite->lanes[0]);
    if (sqlite == NULL)
        return CAKE_ENOMEM;
    sqlite->base.ops = &sqlite_ops;
    sqlite->alloc = *alloc;
    sqlite->cache_mib = options->cache_mib;
    sqlite->is_relaxed = options->lose_last_writes_on_power_cut;
    if (options->vfs != NULL)
        snprintf(sqlite->vfs, sizeof sqlite->vfs, "%s", options->vfs);
    sqlite->schema = settings->schema;
    sqlite->checkpoint_pages =
        settings->checkpoint_pages != 0 ? settings->checkpoint_pages : CAKE__SQLITE_CHECKPOINT_PAGES;
    sqlite->room_step = settings->room_step != 0 ? settings->room_step : CAKE__SQLITE_ROOM_STEP;
    sqlite->lock = CAKE__DIR_UNLOCKED;
    sqlite->lane_count = lanes;
    if (options->log != NULL)
        sqlite->log = *options->log;
    snprintf(sqlite->dir, sizeof sqlite->dir, "%s", dir);
    cake__names_init(&sqlite->names, &sqlite->alloc);
    sqlite->verifier = (cake__verifier_t){options->omits_checksums, sqlite->dir, &sqlite->log, NULL};
    for (unsigned i = 0; i < lanes; i++) {
        sqlite->lanes[i].storage = sqlite;
        sqlite->lanes[i].number = i;
        cake__sqlite_readers_init(&sqlite->lanes[i]);
        cake__shrinker_init(&sqlite->lanes[i].shrinker);
    }
    int err = 0;
    for (unsigned i = 0; i < lanes && err == 0; i++)
        err = open_lane(sqlite, i);
    for (unsigned i = 0; i < lanes && err == 0; i++)
        err = start_lane(sqlite, i, !options->never_shrinks);
    if (err != 0) {
        sqlite_close(&sqlite->base);
        return err;
    }
    sqlite->lock = *lock;
    *storage = &sqlite->base;
    return 0;
}

/* A log that a process has left may show a commit whose sync has failed. After a power cut the log would end before
 * it: later commits would be gone, and if it was merged, older pages would be laid over some of its own. So this comes
 * before SQLite sees the files. SQLite has no locks on a log that closing it could drop.
 *
 * A full file system that copies on write takes none of it. The storage opens all the same, to be read and emptied. */
static int secure_logs(const char *dir, const cake_log_t *log)
{
    for (unsigned i = 0; i < CAKE_STORAGE_LANES_MAX; i++) {
        char path[CAKE__PATH_MAX], name[32];
        snprintf(name, sizeof name, "lane-%03u.sqlite-wal", i);
        int err = cake__path_join(path, dir, name);
        if (err == 0)
            err = cake__file_write_again(path);
        if (err == 0 || err == CAKE_ENOTFOUND)
            continue;
        cake__log(log, err == CAKE_ENOSPC ? CAKE_LOG_WARN : CAKE_LOG_ERROR, "cannot write %s/%s: %s", dir, name,
                  cake_strerror(err));
        if (err != CAKE_ENOSPC)
            return err;
    }
    return 0;
}

static int open_dir(const char *dir, const cake__sqlite_settings_t *settings, const cake__dir_lock_t *lock,
                    cake_storage_t **storage)
{
    const cake__sqlite_way_t way = {settings->given.log, settings->given.vfs, settings->schema, false};
    unsigned lanes;
    int err = settle_dir(dir, settings->given.lanes, &way, &lanes);
    return err != 0 ? err : open_lanes(dir, settings, lanes, lock, storage);
}

int cake__sqlite_open(const char *dir, const cake__sqlite_settings_t *settings, cake_storage_t **storage)
{
    const cake_sqlite_options_t *options = &settings->given;
    cake__dir_lock_t lock;
    *storage = NULL;
    if (dir == NULL || dir[0] == '\0' || options->lanes > CAKE_STORAGE_LANES_MAX || sqlite3_threadsafe() == 0)
        return CAKE_EINVAL;
    const char *vfs = options->vfs;
    if (vfs != NULL && (strlen(vfs) >= CAKE__SQLITE_VFS_MAX || sqlite3_vfs_find(vfs) == NULL))
        return CAKE_EINVAL;
    int err = cake__dir_lock(dir, options->log, &lock);
    if (err != 0)
        return err;
    err = secure_logs(dir, options->log);
    if (err == 0)
        err = open_dir(lock.path, settings, &lock, storage);
    /* SQLite makes 32 KiB of files beside each lane. On a full disk they get the room of the reserves. */
    if (err == CAKE_ENOSPC && cake__reserves_give_up(dir))
        err = open_dir(lock.path, settings, &lock, storage);
    if (err != 0)
        cake__dir_unlock(&lock);
    return err;
}

int cake_sqlite_open(const char *dir, const cake_sqlite_options_t *given, cake_storage_t **storage)
{
    cake__sqlite_settings_t settings = {CAKE_SQLITE_OPTIONS_INIT, &cake__sqlite_schema, 0, 0};
    if (storage == NULL)
        return CAKE_EINVAL;
    *storage = NULL;
    if (given != NULL && cake__options_copy(&settings.given, sizeof settings.given, given) != 0)
        return CAKE_EINVAL;
    if (settings.given.log == NULL)
        settings.given.log = &cake__log_default;
    return cake__sqlite_open(dir, &settings, storage);
}

/* ---- copying the files of another process ---------------------------------------------------------------------------
 * They are not migrated: that process may be of an older version. */

static int copy_other_lane(const char *from, unsigned lane, const char *draft, const cake_log_t *log, unsigned *lanes)
{
    char path[CAKE__PATH_MAX], wal[CAKE__PATH_MAX];
    sqlite3 *db = NULL;
    int err = lane_path(from, lane, path);
    int len = snprintf(wal, sizeof wal, "%s-wal", path);
    if (err != 0 || len < 0 || (size_t)len >= sizeof wal)
        return CAKE_ETOOBIG;
    /* is_fixed: a backup on a disk that is mounted read-only, or that belongs to another user. If somebody had it open,
     * there would be a log. */
    const cake__sqlite_way_t way = {log, NULL, &cake__sqlite_schema,
                                    access(from, W_OK) != 0 && !cake__path_exists(wal)};
    err = open_existing(path, lane, lanes, &way, &db);
    sqlite3_close(db);
    if (err == 0)
        err = copy_lane(path, lane, &way, &(cake__verifier_t){.dir = from, .log = log}, draft);
    return err == 0 && way.is_fixed && cake__path_exists(wal) ? CAKE_EBUSY : err;
}

static int copy_lanes(const char *from, const char *draft, const cake_log_t *log)
{
    unsigned lanes = 0; /* the first lane tells */
    int err = copy_other_lane(from, 0, draft, log, &lanes);
    for (unsigned i = 1; i < lanes && err == 0; i++)
        err = copy_other_lane(from, i, draft, log, &lanes);
    return err;
}

int cake_sqlite_copy(const char *from, const char *to, const cake_log_t *log)
{
    char first[CAKE__PATH_MAX];
    cake__copy_t copy;
    int err = lane_path(from, 0, first);
    if (err == 0 && !cake__path_exists(first))
        return CAKE_ENOTFOUND;
    if (err == 0)
        err = cake__copy_begin(&copy, to, log);
    return err != 0 ? err : cake__copy_end(&copy, copy_lanes(from, copy.draft, log), log);
}
