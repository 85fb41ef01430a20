/* Making, recognising and migrating the file of a lane. docs/reference/storage-formats.md has the same schema with
 * words around it. */
#include "sqlite/sqlite.h"

#include <errno.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/bytes.h"
#include "disk/dir.h"

#define HEADER_BYTES      100
#define HEADER_PAGES_AT   28
#define HEADER_VERSION_AT 60
#define HEADER_ID_AT      68

/* documents has a rowid on purpose: beside a small index of keys, rows are appended, whatever the order of their
 * keys. A table WITHOUT ROWID touches a page per row instead: measured, half the inserts/s at 100 bytes, a sixth at
 * 900. */
static const char schema_1[] =
    "CREATE TABLE lane (number INTEGER NOT NULL, lanes INTEGER NOT NULL) STRICT;"
    "CREATE TABLE keyspaces (number INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE) STRICT;"
    "CREATE TABLE documents (keyspace INTEGER NOT NULL, key BLOB NOT NULL, hlc INTEGER NOT NULL,"
    " actor INTEGER NOT NULL, seq INTEGER NOT NULL, id BLOB, value BLOB, UNIQUE (keyspace, key)) STRICT;"
    "CREATE UNIQUE INDEX long_ids ON documents (keyspace, id) WHERE id IS NOT NULL;"
    "CREATE TABLE metas (name BLOB PRIMARY KEY, value BLOB NOT NULL) STRICT, WITHOUT ROWID;";

/* In version 1 ids held keys of up to 15 bytes only. */
static const char schema_2[] =
    "UPDATE documents SET id = NULL WHERE id IS NOT NULL AND " CAKE__SQLITE_HOLDS_KEY "(key)";

static const char *const steps[] = {schema_1, schema_2};

/* For who reads the file with a shell: plain values (base/deadline.h), and only of documents that are there. It is no
 * part of the version, since no program needs it: renew_view() puts it into older files. The row c says when the
 * keyspace was dropped (store/documents/clearing.h). */
static const char view[] =
    "CREATE VIEW live_documents AS SELECT k.name AS keyspace, d.key AS key,"
    " CASE d.seq >> 61 WHEN 1 THEN substr(d.value,"
    " CASE substr(d.value, 9, 1) WHEN x'00' THEN 17 WHEN x'03' THEN 73 ELSE 41 END)"
    " ELSE d.value END AS value,"
    " strftime('%Y-%m-%dT%H:%M:%fZ', (d.hlc >> 16) / 1000.0, 'unixepoch') AS written"
    " FROM keyspaces k LEFT JOIN documents c ON c.keyspace = k.number AND"
    " c.key = x'ff746865206b65797370616365207761732064726f707065642068657265' JOIN documents d ON d.keyspace = k.number"
    " WHERE d.value IS NOT NULL AND (c.hlc IS NULL OR c.hlc < d.hlc) AND (d.seq >> 61 <> 1"
    " OR hex(substr(d.value, 1, 8)) > printf('%016X', CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER)))";

const cake__sqlite_schema_t cake__sqlite_schema = {steps, CAKE_COUNT_OF(steps)};

/* SQLite reports a quota that is used up as an I/O error. Batches are written to the log, so its file knows the
 * reason. */
static bool is_over_quota(sqlite3 *db)
{
    sqlite3_file *log = NULL;
    int number = 0;
    if (sqlite3_file_control(db, "main", SQLITE_FCNTL_JOURNAL_POINTER, &log) == SQLITE_OK && log->pMethods != NULL)
        (void)log->pMethods->xFileControl(log, SQLITE_FCNTL_LAST_ERRNO, &number);
    return number == EDQUOT;
}

int cake__sqlite_err(sqlite3 *db, int code)
{
    if (code == SQLITE_IOERR_SHMSIZE) /* the file -shm, which grows with the log */
        return CAKE_ENOSPC;
    if (code == SQLITE_IOERR_WRITE && db != NULL && is_over_quota(db))
        return CAKE_ENOSPC;
    switch (code & 0xff) {
    case SQLITE_OK:
    case SQLITE_ROW:
    case SQLITE_DONE:
        return 0;
    case SQLITE_NOMEM:
        return CAKE_ENOMEM;
    case SQLITE_FULL:
        return CAKE_ENOSPC;
    case SQLITE_BUSY:
    case SQLITE_LOCKED:
        return CAKE_EBUSY;
    case SQLITE_CORRUPT:
    case SQLITE_NOTADB:
        return CAKE_ECORRUPT;
    case SQLITE_TOOBIG:
        return CAKE_ETOOBIG;
    case SQLITE_IOERR:
    case SQLITE_CANTOPEN:
    case SQLITE_READONLY:
    case SQLITE_PERM:
    case SQLITE_AUTH:
        return db != NULL && sqlite3_system_errno(db) == ENOSPC ? CAKE_ENOSPC : CAKE_EIO;
    default:
        return CAKE_EINTERNAL;
    }
}

int cake__sqlite_exec(sqlite3 *db, const char *sql, const cake_log_t *log)
{
    int code = sqlite3_exec(db, sql, NULL, NULL, NULL);
    if (code == SQLITE_OK)
        return 0;
    cake__log(log, CAKE_LOG_ERROR, "SQLite: %s: %.200s", sqlite3_errmsg(db), sql);
    return cake__sqlite_err(db, code);
}

int cake__sqlite_number(sqlite3 *db, const char *sql, int64_t *out)
{
    sqlite3_stmt *statement = NULL;
    int code = sqlite3_prepare_v2(db, sql, -1, &statement, NULL);
    if (code == SQLITE_OK)
        code = sqlite3_step(statement);
    int err = code == SQLITE_DONE ? CAKE_ENOTFOUND : cake__sqlite_err(db, code);
    if (code == SQLITE_ROW)
        *out = sqlite3_column_int64(statement, 0);
    sqlite3_finalize(statement);
    return err;
}

int cake__sqlite_prepare(sqlite3 *db, const char *const *texts, size_t count, sqlite3_stmt **statements,
                         const cake_log_t *log)
{
    for (size_t i = 0; i < count; i++) {
        int code = sqlite3_prepare_v3(db, texts[i], -1, SQLITE_PREPARE_PERSISTENT, &statements[i], NULL);
        if (code == SQLITE_OK)
            continue;
        cake__log(log, CAKE_LOG_ERROR, "SQLite: %s: %.200s", sqlite3_errmsg(db), texts[i]);
        /* By its header the file is ours. So if a statement does not fit the schema, somebody has changed the file. */
        return code == SQLITE_ERROR ? CAKE_ECORRUPT : cake__sqlite_err(db, code);
    }
    return 0;
}

int cake__sqlite_bind(sqlite3_stmt *statement, int at, cake_slice_t bytes)
{
    int code = bytes.len == 0 ? sqlite3_bind_zeroblob(statement, at, 0)
                              : sqlite3_bind_blob64(statement, at, bytes.data, bytes.len, SQLITE_STATIC);
    return cake__sqlite_err(NULL, code);
}

/* CAKE__SQLITE_HOLDS_KEY(key): whether its id holds that key. */
static void holds_key(sqlite3_context *context, int count, sqlite3_value **values)
{
    cake_id_t id;
    CAKE_ASSERT(count == 1);
    const void *key = sqlite3_value_blob(values[0]);
    sqlite3_result_int(context, cake_id_of_key(cake__slice(key, (size_t)sqlite3_value_bytes(values[0])), &id));
}

static int add_functions(sqlite3 *db)
{
    int flags = SQLITE_UTF8 | SQLITE_DETERMINISTIC | SQLITE_DIRECTONLY;
    return sqlite3_create_function_v2(db, CAKE__SQLITE_HOLDS_KEY, 1, flags, NULL, holds_key, NULL, NULL, NULL);
}

/* ---- recognising ------------------------------------------------------------------------------------------------- */

static int refuse(const char *path, int err, const char *why, const cake_log_t *log)
{
    cake__log(log, CAKE_LOG_ERROR, "%s: %s", path, why);
    return err;
}

/* A checkpoint that a full disk cut short leaves a file shorter than it says; the log then still has what is
 * missing. */
static bool has_log(const char *path)
{
    char name[CAKE__PATH_MAX];
    struct stat info;
    int len = snprintf(name, sizeof name, "%s-wal", path);
    return len > 0 && (size_t)len < sizeof name && stat(name, &info) == 0 && info.st_size > 0;
}

static int check_header(const char *path, const uint8_t *header, uint64_t size, const cake__sqlite_way_t *way)
{
    const cake_log_t *log = way->log;
    if (memcmp(header, "SQLite format 3", 16) != 0)
        return refuse(path, CAKE_ECORRUPT, "the file is damaged or is not an SQLite database", log);
    if (cake__load_be(header + HEADER_ID_AT, 4) != CAKE__SQLITE_APPLICATION_ID)
        return refuse(path, CAKE_ECORRUPT, "the database belongs to another program", log);
    uint64_t version = cake__load_be(header + HEADER_VERSION_AT, 4);
    if (version > (uint64_t)way->schema->version)
        return cake__refuse_newer(path, version, (uint64_t)way->schema->version, log);
    uint64_t page = cake__load_be(header + 16, 2);
    page = page == 1 ? 65536 : page;
    bool is_short = cake__load_be(header + HEADER_PAGES_AT, 4) * page > size;
    if (page < 512 || (is_short && !has_log(path)))
        return refuse(path, CAKE_ECORRUPT, "the file is truncated or damaged", log);
    return 0;
}

/* Checks the header before the first statement, with which SQLite would write to the file, or make others beside it.
 * The header is read through SQLite's own handle: when this process closes any other handle of the file, the kernel
 * drops all locks that the process has on it. If a storage here has the file open, the next program that closes it
 * would then remove the log, which is still written to. */
static int recognise(sqlite3 *db, const char *path, const cake__sqlite_way_t *way)
{
    uint8_t header[HEADER_BYTES];
    sqlite3_file *file = NULL;
    sqlite3_int64 size = 0;
    int code = sqlite3_file_control(db, "main", SQLITE_FCNTL_FILE_POINTER, &file);
    if (code == SQLITE_OK)
        code = file->pMethods->xFileSize(file, &size);
    if (code == SQLITE_OK && size < HEADER_BYTES)
        return refuse(path, CAKE_ECORRUPT, "the file is damaged or is not an SQLite database", way->log);
    if (code == SQLITE_OK)
        code = file->pMethods->xRead(file, header, sizeof header, 0);
    if (code != SQLITE_OK)
        return refuse(path, CAKE_EIO, "the file cannot be read", way->log);
    return check_header(path, header, (uint64_t)size, way);
}

/* ---- migrating --------------------------------------------------------------------------------------------------- */

static int read_version(sqlite3 *db, const char *path, const cake__sqlite_way_t *way, int64_t *version)
{
    int err = cake__sqlite_number(db, "PRAGMA user_version", version); /* the log may be ahead of the header */
    if (err != 0)
        return refuse(path, err, sqlite3_errmsg(db), way->log);
    if (*version > way->schema->version)
        return cake__refuse_newer(path, (uint64_t)*version, (uint64_t)way->schema->version, way->log);
    return 0;
}

static int take_step(sqlite3 *db, const char *step, int64_t version, const cake_log_t *log)
{
    char set[64];
    snprintf(set, sizeof set, "PRAGMA user_version = %d", (int)version);
    int err = cake__sqlite_exec(db, "BEGIN IMMEDIATE", log);
    if (err != 0)
        return err;
    err = cake__sqlite_exec(db, step, log);
    if (err == 0)
        err = cake__sqlite_exec(db, set, log);
    if (err == 0)
        err = cake__sqlite_exec(db, "COMMIT", log);
    if (err != 0)
        (void)sqlite3_exec(db, "ROLLBACK", NULL, NULL, NULL);
    return err;
}

/* A full disk does not matter: the next start tries again. */
static int renew_view(sqlite3 *db, const cake_log_t *log)
{
    int64_t is_there = 0;
    char *ask = sqlite3_mprintf("SELECT count(*) FROM sqlite_schema WHERE name = 'live_documents' AND sql = %Q", view);
    char *renew = sqlite3_mprintf("BEGIN IMMEDIATE; DROP VIEW IF EXISTS live_documents; %s; COMMIT", view);
    int err = ask == NULL || renew == NULL ? CAKE_ENOMEM : cake__sqlite_number(db, ask, &is_there);
    if (err == 0 && is_there == 0)
        err = cake__sqlite_exec(db, renew, log);
    if (err != 0)
        (void)sqlite3_exec(db, "ROLLBACK", NULL, NULL, NULL);
    sqlite3_free(ask);
    sqlite3_free(renew);
    return err == CAKE_ENOSPC ? 0 : err;
}

int cake__sqlite_migrate(sqlite3 *db, const char *path, const cake__sqlite_way_t *way)
{
    int64_t version = 0;
    int err = read_version(db, path, way, &version);
    bool is_older = err == 0 && version > 0 && version < way->schema->version;
    for (; err == 0 && version < way->schema->version; version++)
        err = take_step(db, way->schema->steps[version], version + 1, way->log);
    if (err == 0 && is_older)
        cake__log(way->log, CAKE_LOG_INFO, "%s: upgraded to format version %d", path, way->schema->version);
    return err != 0 ? err : renew_view(db, way->log);
}

/* ---- making, opening --------------------------------------------------------------------------------------------- */

static int fill_new(sqlite3 *db, const char *path, unsigned lane, unsigned lanes, const cake__sqlite_way_t *way)
{
    const cake_log_t *log = way->log;
    char about[128];
    snprintf(about, sizeof about, "PRAGMA application_id = %d; INSERT INTO lane VALUES (%u, %u)",
             CAKE__SQLITE_APPLICATION_ID, lane, lanes);
    /* No syncs: nobody uses the draft before it is published, and publishing syncs it. */
    int err = cake__sqlite_exec(db, "PRAGMA synchronous = OFF; PRAGMA journal_mode = MEMORY", log);
    if (err == 0 && way->vfs == NULL) /* SQLite accepts this setting only before the first table. */
        err = cake__sqlite_exec(db, "PRAGMA auto_vacuum = INCREMENTAL", log);
    if (err == 0)
        err = cake__sqlite_migrate(db, path, way);
    if (err == 0)
        err = cake__sqlite_exec(db, about, log);
    if (err == 0)
        err = cake__sqlite_count_add_column(db, way);
    if (err == 0)
        err = cake__sqlite_add_checksums(db, log);
    return err != 0 ? err : cake__sqlite_exec(db, "PRAGMA journal_mode = WAL", log);
}

int cake__sqlite_make(const char *dir, const char *path, unsigned lane, unsigned lanes, const cake__sqlite_way_t *way)
{
    const cake_log_t *log = way->log;
    char draft[CAKE__PATH_MAX];
    sqlite3 *db = NULL;
    int len = snprintf(draft, sizeof draft, "%s.new", path);
    if (len < 0 || (size_t)len >= sizeof draft)
        return CAKE_ETOOBIG;
    if (has_log(path)) /* SQLite would merge that log into the new file */
        return refuse(path, CAKE_ECORRUPT, "the file is missing, but its write-ahead log (-wal) exists", log);
    cake__sqlite_count_remove(path);
    (void)unlink(draft); /* of an attempt that was cut short */
    int err = cake__file_make(draft, log);
    if (err != 0)
        return err;
    int code = sqlite3_open_v2(draft, &db, SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE | SQLITE_OPEN_NOMUTEX, way->vfs);
    if (code == SQLITE_OK)
        code = add_functions(db);
    err = cake__sqlite_err(db, code);
    if (err == 0)
        err = fill_new(db, draft, lane, lanes, way);
    else
        cake__log(log, CAKE_LOG_ERROR, "%s: %s", draft, db == NULL ? "out of memory" : sqlite3_errmsg(db));
    sqlite3_close(db); /* the last connection: the log is merged and removed */
    return err != 0 ? err : cake__file_publish(dir, draft, path, log);
}

static int open_fixed(const char *path, const char *vfs, sqlite3 **db)
{
    char uri[3 * CAKE__PATH_MAX + 32];
    size_t len = (size_t)snprintf(uri, sizeof uri, path[0] == '/' ? "file://" : "file:");
    for (size_t i = 0; path[i] != '\0' && i < CAKE__PATH_MAX; i++)
        len += (size_t)sprintf(uri + len, strchr("%?#", path[i]) != NULL ? "%%%02x" : "%c", path[i]);
    strcpy(uri + len, "?immutable=1");
    return sqlite3_open_v2(uri, db, SQLITE_OPEN_READONLY | SQLITE_OPEN_URI | SQLITE_OPEN_NOMUTEX, vfs);
}

int cake__sqlite_connect(const char *path, const cake__sqlite_way_t *way, sqlite3 **db)
{
    const cake_log_t *log = way->log;
    *db = NULL;
    int code = way->is_fixed ? open_fixed(path, way->vfs, db)
                             : sqlite3_open_v2(path, db, SQLITE_OPEN_READWRITE | SQLITE_OPEN_NOMUTEX, way->vfs);
    if (code == SQLITE_OK)
        code = add_functions(*db);
    if (code != SQLITE_OK) {
        int err = cake__sqlite_err(*db, code);
        cake__log(log, CAKE_LOG_ERROR, "%s: %s", path, *db == NULL ? "out of memory" : sqlite3_errmsg(*db));
        sqlite3_close(*db);
        *db = NULL;
        return err;
    }
    sqlite3_extended_result_codes(*db, 1);
    sqlite3_busy_timeout(*db, CAKE__SQLITE_BUSY_MS);
    (void)sqlite3_db_config(*db, SQLITE_DBCONFIG_DEFENSIVE, 1, NULL);
    (void)sqlite3_db_config(*db, SQLITE_DBCONFIG_ENABLE_TRIGGER, 0, NULL); /* checksums.c gives the reason. */
    return cake__sqlite_exec(
        *db, "PRAGMA cell_size_check = ON; PRAGMA temp_store = MEMORY; PRAGMA trusted_schema = OFF", log);
}

/* Checks version and lane. Versions below 1 are nobody's. */
static int check_lane(sqlite3 *db, const char *path, unsigned lane, unsigned *lanes, const cake__sqlite_way_t *way)
{
    int64_t version = 0, number = 0, count = 0;
    int err = read_version(db, path, way, &version);
    if (err != 0)
        return err;
    if (version < 1)
        return refuse(path, CAKE_ECORRUPT, "the database has no schema", way->log);
    err = cake__sqlite_number(db, "SELECT number FROM lane", &number);
    if (err == 0)
        err = cake__sqlite_number(db, "SELECT lanes FROM lane", &count);
    if (err != 0)
        return refuse(path, err == CAKE_EINTERNAL || err == CAKE_ENOTFOUND ? CAKE_ECORRUPT : err, sqlite3_errmsg(db),
                      way->log);
    if (number != lane || count < 1 || count > CAKE_STORAGE_LANES_MAX || (*lanes != 0 && count != *lanes))
        return refuse(path, CAKE_ECORRUPT,
                      "the lane number or lane count in the file is wrong; was the file renamed or copied from another "
                      "directory?",
                      way->log);
    *lanes = (unsigned)count;
    return 0;
}

int cake__sqlite_open_file(const char *path, unsigned lane, unsigned *lanes, const cake__sqlite_way_t *way,
                           sqlite3 **db)
{
    struct stat info;
    *db = NULL;
    if (stat(path, &info) != 0 && errno == ENOENT)
        return CAKE_ENOTFOUND;
    int err = cake__sqlite_connect(path, way, db);
    if (err == 0)
        err = recognise(*db, path, way);
    if (err == 0)
        err = check_lane(*db, path, lane, lanes, way);
    if (err == 0)
        err = cake__sqlite_check_complete(*db, path, way);
    /* A checkpoint would delete the damaged log, and fill a truncated file with zeros that the next start accepts. */
    if (err == CAKE_ECORRUPT && *db != NULL && has_log(path))
        (void)sqlite3_db_config(*db, SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1, NULL);
    return err;
}
