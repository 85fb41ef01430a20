/* checksums.c adds the columns for checksums (storage/checksum.h) to a file, and checks the file when it is opened.
 *
 * The columns are not part of the schema version, so older versions of Datacake can still open the file. Those versions
 * change a row without changing its checksum. A trigger then sets the checksum to NULL, which means that the row has
 * none. This version turns triggers off for its own connections.
 *
 * A checksum has two columns, because one changed byte in the header of a record can move a NULL into one of them. */
#include "sqlite/sqlite.h"

#define ADD_COLUMNS(table)                                                                                             \
    "ALTER TABLE " table " ADD COLUMN checksum_high INTEGER; ALTER TABLE " table " ADD COLUMN checksum_low INTEGER;"
#define REMOVE_CHECKSUM(table)                                                                                         \
    " WHEN NEW.checksum_low IS NOT NULL BEGIN UPDATE " table " SET checksum_high = NULL, checksum_low = NULL"

static const char add_columns[] = "BEGIN IMMEDIATE;" ADD_COLUMNS("documents")
    ADD_COLUMNS("metas") "CREATE TRIGGER document_changed AFTER UPDATE OF keyspace, key, hlc, actor, seq, id, value ON "
                         "documents" REMOVE_CHECKSUM("documents") " WHERE rowid = NEW.rowid; END;"
                                                                  "CREATE TRIGGER meta_changed AFTER UPDATE OF name, "
                                                                  "value ON metas" REMOVE_CHECKSUM(
                                                                      "metas") " WHERE name = NEW.name; END; COMMIT";

void cake__sqlite_bind_checksum(sqlite3_stmt *statement, int at, uint64_t checksum)
{
    sqlite3_bind_int(statement, at, (int32_t)(checksum >> 32));
    sqlite3_bind_int(statement, at + 1, (int32_t)checksum);
}

bool cake__sqlite_read_checksum(sqlite3_stmt *statement, int at, uint64_t *out)
{
    *out =
        (uint64_t)(uint32_t)sqlite3_column_int(statement, at) << 32 | (uint32_t)sqlite3_column_int(statement, at + 1);
    return *out != 0 || sqlite3_column_type(statement, at) != SQLITE_NULL ||
           sqlite3_column_type(statement, at + 1) != SQLITE_NULL;
}

static int find_columns(sqlite3 *db, bool *out)
{
    int64_t count = 0;
    const int err =
        cake__sqlite_number(db, "SELECT count(*) FROM pragma_table_info('metas') WHERE name = 'checksum_low'", &count);
    *out = count > 0;
    return err;
}

int cake__sqlite_add_checksums(sqlite3 *db, const cake_log_t *log)
{
    const int err = cake__sqlite_exec(db, add_columns, log);
    if (err != 0)
        (void)sqlite3_exec(db, "ROLLBACK", NULL, NULL, NULL);
    return err;
}

int cake__sqlite_start_checksums(cake__sqlite_lane_t *lane)
{
    const cake_log_t *log = &lane->storage->log;
    int err = find_columns(lane->db, &lane->has_checksums);
    if (err != 0 || lane->has_checksums || lane->storage->verifier.is_off)
        return err;
    err = cake__sqlite_add_checksums(lane->db, log);
    lane->has_checksums = err == 0;
    if (err != CAKE_ENOSPC)
        return err;
    cake__log(log, CAKE_LOG_WARN, "%s gets no checksums, because the disk is full; free some space, and restart",
              lane->path);
    return 0;
}

static cake_slice_t value_bytes(sqlite3_value *value)
{
    const void *data = sqlite3_value_blob(value);
    return cake__slice(data, data == NULL ? 0 : (size_t)sqlite3_value_bytes(value));
}

/* ---- Indexes ----------------------------------------------------------------------------------------------------- */

/* The SQL function cake_sum(rowid, keyspace, bytes) adds the hashes of its rows, unless `bytes` is NULL. */
static void add_to_sum(sqlite3_context *context, int count, sqlite3_value **values)
{
    CAKE_ASSERT(count == 3);
    uint64_t *sum = sqlite3_aggregate_context(context, sizeof *sum);
    const uint64_t seed =
        cake__mix64((uint64_t)sqlite3_value_int64(values[0])) + (uint64_t)sqlite3_value_int64(values[1]);
    const int type = sqlite3_value_type(values[2]);
    if (sum == NULL)
        sqlite3_result_error_nomem(context);
    else if (type != SQLITE_NULL)
        *sum += cake__stored_hash(value_bytes(values[2]), seed) + (uint64_t)(type + sqlite3_value_type(values[1]));
}

static void end_sum(sqlite3_context *context)
{
    const uint64_t *sum = sqlite3_aggregate_context(context, 0);
    sqlite3_result_int64(context, sum == NULL ? 0 : (int64_t)*sum);
}

/* A damaged index hides a row without any error. These queries read each tree once in its own order, whereas SQLite's
 * integrity check would look up every row in every index. Each query counts faults. */
static const char *const structure_checks[] = {
    "SELECT count(*) FROM pragma_integrity_check('keyspaces') WHERE integrity_check <> 'ok'",
    "SELECT count(*) FROM pragma_integrity_check('metas') WHERE integrity_check <> 'ok'",
    ("SELECT (SELECT cake_sum(rowid, keyspace, key), cake_sum(rowid, keyspace, id) FROM documents NOT INDEXED) <> ("
     "(SELECT cake_sum(rowid, keyspace, key) FROM documents INDEXED BY sqlite_autoindex_documents_1),"
     "(SELECT cake_sum(rowid, keyspace, id) FROM documents INDEXED BY long_ids WHERE id IS NOT NULL))"),
};

static int ignore_meta(void *arg, cake_slice_t name, cake_slice_t value)
{
    return 0;
}

int cake__sqlite_check_structure(cake__sqlite_lane_t *lane)
{
    const int code = sqlite3_create_function_v2(lane->db, "cake_sum", 3, SQLITE_UTF8 | SQLITE_DIRECTONLY, NULL, NULL,
                                                add_to_sum, end_sum, NULL);
    int64_t faults = 0;
    int err = cake__sqlite_err(lane->db, code);
    for (size_t i = 0; err == 0 && faults == 0 && i < CAKE_COUNT_OF(structure_checks); i++)
        err = cake__sqlite_number(lane->db, structure_checks[i], &faults);
    if (err != 0 || faults != 0) {
        cake__log(&lane->storage->log, CAKE_LOG_ERROR, "%s: %s", lane->path,
                  err != 0 ? sqlite3_errmsg(lane->db) : "a table is damaged, or does not match its index");
        return err == 0 || err == CAKE_EINTERNAL ? CAKE_ECORRUPT : err;
    }
    (void)sqlite3_db_release_memory(lane->db); /* The check has filled the writer's cache. */
    return cake__sqlite_metas(&lane->storage->base, lane->number, cake__slice("", 0), ignore_meta, NULL);
}

/* ---- All checksums ----------------------------------------------------------------------------------------------- */

static int verify_document(cake__verifier_t *verifier, sqlite3_stmt *statement)
{
    cake_row_t row;
    const cake_slice_t keyspace = value_bytes(sqlite3_column_value(statement, 8));
    return keyspace.data == NULL ? CAKE_ENOMEM : cake__sqlite_read_row(verifier, keyspace, statement, true, &row);
}

static int verify_each(sqlite3 *db, const char *sql, cake__verifier_t *verifier,
                       int (*verify)(cake__verifier_t *verifier, sqlite3_stmt *statement))
{
    sqlite3_stmt *statement = NULL;
    int code = sqlite3_prepare_v2(db, sql, -1, &statement, NULL), err = 0;
    while (err == 0 && statement != NULL && (code = sqlite3_step(statement)) == SQLITE_ROW)
        err = verify(verifier, statement);
    err = err != 0 ? err : cake__sqlite_err(db, code);
    sqlite3_finalize(statement);
    return err;
}

int cake__sqlite_verify_checksums(sqlite3 *db, cake__verifier_t *verifier)
{
    static const char documents[] =
        "SELECT " CAKE__SQLITE_ROW_COLUMNS ", value, " CAKE__SQLITE_CHECKSUM ", name FROM documents"
        " CROSS JOIN keyspaces ON number = keyspace";
    bool has_checksums = false;
    int err = verifier->is_off ? 0 : find_columns(db, &has_checksums);
    if (err != 0 || !has_checksums)
        return err;
    err = verify_each(db, documents, verifier, verify_document);
    return err != 0 ? err
                    : verify_each(db, "SELECT name, value, " CAKE__SQLITE_CHECKSUM " FROM metas", verifier,
                                  cake__sqlite_verify_meta);
}
