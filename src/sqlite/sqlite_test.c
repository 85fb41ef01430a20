#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "base/stderr_test.h"
#include "sqlite/sqlite.h"
#include "sqlite/version_test.h"
#include "disk/files_test.h"

static int open_with(const char *dir, const disk_options_t *wanted, cake_storage_t **storage)
{
    cake_log_t log = {cake__test_log, NULL, CAKE_LOG_WARN};
    cake_sqlite_options_t options = CAKE_SQLITE_OPTIONS_INIT;
    options.log = &log;
    options.lanes = wanted->lanes;
    options.lose_last_writes_on_power_cut = wanted->is_relaxed;
    options.alloc = wanted->alloc;
    return cake_sqlite_open(dir, &options, storage);
}

static int open_dir(const char *dir, cake_storage_t **storage)
{
    disk_options_t options = {.lanes = 0};
    return open_with(dir, &options, storage);
}

static int open_with_alloc(const char *dir, const cake_alloc_t *alloc, cake_storage_t **storage)
{
    disk_options_t options = {.alloc = alloc};
    return open_with(dir, &options, storage);
}

static disk_kind_t sqlite_kind = {"sqlite", open_with, open_dir, open_with_alloc, cake_sqlite_copy, 4096};

/* ---- files of others, and of other versions ---------------------------------------------------------------------- */

static void refuses_what_is_not_its_own(void **state)
{
    (void)state;
    static const struct {
        size_t at;
        uint8_t byte;
        int err;
    } changes[] = {{68, 'X', CAKE_ECORRUPT}, /* application_id: the database of another program */
                   {63, 200, CAKE_EVERSION}, /* user_version */
                   {0, 'x', CAKE_ECORRUPT}};
    cake__test_dir_t dir;
    disk_make(&sqlite_kind, &dir, 1);
    file_image_t good = read_image(&sqlite_kind, dir.path);
    for (size_t i = 0; i < CAKE_COUNT_OF(changes); i++) {
        uint8_t saved = good.bytes[changes[i].at];
        good.bytes[changes[i].at] = changes[i].byte;
        write_image(&good, good.len);
        check_refused(&sqlite_kind, dir.path, changes[i].err);
        if (changes[i].err == CAKE_EVERSION) /* both are named */
            assert_true(strstr(cake__test_said, "has format 200") != NULL &&
                        strstr(cake__test_said, "up to 2") != NULL);
        good.bytes[changes[i].at] = saved;
    }
    write_image(&good, good.len);
    disk_check_row(&sqlite_kind, dir.path);
    free(good.bytes);
    cake__test_dir_remove(&dir);
}

/* The database of that log was removed, or was not copied with it. The log has the latest writes. */
static void refuses_a_log_without_its_file(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake_storage_t *storage = NULL;
    char path[128], log[140], away[128];
    disk_make(&sqlite_kind, &dir, 1);
    snprintf(path, sizeof path, "%s/lane-000.sqlite", dir.path);
    snprintf(log, sizeof log, "%s-wal", path);
    snprintf(away, sizeof away, "%s/away", dir.parent);
    int fd = open(log, O_WRONLY | O_CREAT, 0666);
    assert_int_equal(write(fd, "log", 3), 3);
    close(fd);
    assert_int_equal(rename(path, away), 0);
    assert_int_equal(open_dir(dir.path, &storage), CAKE_ECORRUPT);
    assert_null(storage);
    assert_true(cake__path_exists(log));
    assert_int_equal(rename(away, path), 0);
    disk_check_row(&sqlite_kind, dir.path);
    cake__test_dir_remove(&dir);
}

/* SQLite would open such a file for reading, and each write would fail. Root may write everything, so as root the test
 * opens the file as nobody. */
static void refuses_a_file_that_it_may_not_write(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake_storage_t *storage = NULL;
    char path[128], lock[128];
    uid_t user = geteuid();
    disk_make(&sqlite_kind, &dir, 1);
    snprintf(path, sizeof path, "%s/lane-000.sqlite", dir.path);
    snprintf(lock, sizeof lock, "%s/lock", dir.path);
    assert_int_equal(chmod(dir.parent, 0755) | chmod(dir.path, 0777) | chmod(lock, 0666) | chmod(path, 0444), 0);
    assert_int_equal(user == 0 ? seteuid(65534) : 0, 0);
    int err = open_dir(dir.path, &storage);
    assert_int_equal(seteuid(user), 0);
    assert_int_equal(err, CAKE_EIO);
    assert_null(storage);
    assert_int_equal(chmod(path, 0644), 0);
    disk_check_row(&sqlite_kind, dir.path);
    cake__test_dir_remove(&dir);
}

static void a_step_that_fails_changes_nothing(void **state)
{
    (void)state;
    static const char *const good = "CREATE TABLE more (number INTEGER) STRICT",
                             *const bad =
                                 "CREATE TABLE half (number INTEGER) STRICT; INSERT INTO no_such_table VALUES (1)";
    const char *const steps[] = {good, bad};
    cake__test_dir_t dir;
    cake_storage_t *storage = NULL;
    unsigned ours = (unsigned)cake__sqlite_schema.version;
    disk_make(&sqlite_kind, &dir, 2);
    assert_true(version_open(dir.path, &bad, 1, NULL, &storage) < 0);
    assert_null(storage);
    assert_int_equal(version_number(dir.path, "PRAGMA user_version"), ours);
    assert_int_equal(version_number(dir.path, "SELECT count(*) FROM sqlite_schema WHERE name = 'half'"), 0);
    disk_check_row(&sqlite_kind, dir.path);
    assert_true(version_open(dir.path, steps, 2, NULL, &storage) < 0); /* those before it are done, and stay */
    assert_int_equal(version_number(dir.path, "PRAGMA user_version"), ours + 1);
    check_refused(&sqlite_kind, dir.path, CAKE_EVERSION);
    assert_int_equal(version_open(dir.path, steps, 1, NULL, &storage), 0);
    cake_storage_close(storage);
    cake__test_dir_remove(&dir);
}

/* In that version ids held keys of up to 15 bytes only. */
static void opens_a_file_of_version_1(void **state)
{
    (void)state;
    static const char *const make_old =
        "UPDATE documents SET id = CAST(substr(key, 1, 15) || x'ff' AS BLOB) WHERE id IS NULL AND length(key) > 15;"
        "PRAGMA user_version = 1";
    static const char *const count = "SELECT count(*) FROM documents WHERE id IS NOT NULL";
    cake__test_dir_t dir;
    crash_model_t model;
    cake_storage_t *storage = NULL;
    cake__test_dir_make(&dir);
    crash_model_init(&model);
    assert_int_equal(open_dir(dir.path, &storage), 0);
    while (model.last < 100)
        assert_int_equal(crash_write(storage, model.last + 1, &model), 0);
    cake_storage_close(storage);
    unsigned with_id = version_number(dir.path, count);
    version_exec(dir.path, make_old);
    assert_true(version_number(dir.path, count) > with_id);
    cake_storage_close(crash_reopen(open_dir, dir.path, &model, model.last));
    assert_int_equal(version_number(dir.path, count), with_id);
    assert_int_equal(version_number(dir.path, "PRAGMA user_version"), cake__sqlite_schema.version);
    cake__test_dir_remove(&dir);
}

#define INSERT_DOCUMENT "INSERT INTO documents (keyspace, key, hlc, actor, seq, id, value) VALUES "

/* What a shell may do to a file, and what check() says; NULL: opening refuses it. */
static const struct {
    const char *sql, *says;
} damages[] = {
    {INSERT_DOCUMENT "(99, x'01', 1, 1, 1, NULL, x'')", "keyspace number 99"},
    {INSERT_DOCUMENT "(1, x'', 1, 1, 1, NULL, x'')", "invalid key of 0 bytes"},
    {INSERT_DOCUMENT "(1, zeroblob(20), 1, 1, 1, x'01', x'')", "does not match its key"},
    {INSERT_DOCUMENT "(1, zeroblob(20), 1, 1, 1, x'00000000000000000000000000000008', x'')", "does not match its key"},
    {"INSERT INTO metas (name, value) VALUES (x'', x'')", "a metadata entry has an invalid name"},
    {"INSERT INTO keyspaces (name) VALUES ('')", NULL},
    {"PRAGMA user_version = 0", NULL},
    {"PRAGMA user_version = -5", NULL},
    {"DELETE FROM lane", NULL},
    {"DROP VIEW live_documents; DROP TABLE documents", NULL},
};

static void finds_what_a_shell_has_done(void **state)
{
    (void)state;
    for (size_t i = 0; i < CAKE_COUNT_OF(damages); i++) {
        cake__test_dir_t dir;
        cake_storage_t *storage = NULL;
        cake_scan_t all = {.limit = 0};
        sqlite3 *db;
        char path[128], report[256];
        disk_make(&sqlite_kind, &dir, 1);
        snprintf(path, sizeof path, "%s/lane-000.sqlite", dir.path);
        assert_int_equal(sqlite3_open(path, &db), SQLITE_OK);
        assert_int_equal(sqlite3_exec(db, damages[i].sql, 0, 0, 0), 0);
        assert_int_equal(sqlite3_close(db), SQLITE_OK);
        int err = open_dir(dir.path, &storage);
        if (damages[i].says == NULL) {
            assert_true(err == CAKE_ECORRUPT || err == CAKE_EVERSION);
        } else {
            assert_int_equal(err, 0);
            assert_int_equal(storage->ops->check(storage, report, sizeof report), CAKE_ECORRUPT);
            if (strstr(report, damages[i].says) == NULL)
                fail_msg("%s", report);
            err = storage->ops->scan(storage, cake__slice_str("k"), &all, crash_ignore_row, NULL);
            assert_int_equal(err, i >= 1 && i <= 3 ? CAKE_ECORRUPT : 0);
        }
        cake_storage_close(storage);
        cake__test_dir_remove(&dir);
    }
}

static int let_shell_commit(void *shell, int count)
{
    return count == 0 && sqlite3_exec(shell, "COMMIT", 0, 0, 0) == SQLITE_OK;
}

static void a_shell_may_be_beside(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake__suite_t suite = {.keeps = true};
    sqlite3 *db;
    char path[128];
    disk_make(&sqlite_kind, &dir, 1);
    snprintf(path, sizeof path, "%s/lane-000.sqlite", dir.path);
    assert_int_equal(open_dir(dir.path, &suite.storage), 0);
    cake_write_t write = cake__suite_put("k", cake__slice_str("other"), cake__slice_str("value"), 2);
    sqlite3_busy_timeout(cake__sqlite_of(suite.storage)->lanes[0].db, 10);
    assert_int_equal(sqlite3_open(path, &db), SQLITE_OK);
    assert_int_equal(sqlite3_exec(db, "BEGIN IMMEDIATE", 0, 0, 0), 0);
    assert_int_equal(cake__suite_commit_one(&suite, write), CAKE_EBUSY);
    assert_int_equal(sqlite3_exec(db, "COMMIT", 0, 0, 0), 0);
    assert_int_equal(cake__suite_commit_one(&suite, write), 0);
    for (int i = 0; i < 2; i++) { /* another program writes between two writes of ours: ours waits until it is done */
        assert_int_equal(
            sqlite3_exec(db, "BEGIN IMMEDIATE; REPLACE INTO metas (name, value) VALUES (x'01', x'')", 0, 0, 0), 0);
        (void)sqlite3_busy_handler(cake__sqlite_of(suite.storage)->lanes[0].db, let_shell_commit, db);
        assert_int_equal(cake__suite_commit_one(&suite, write), 0);
    }
    assert_int_equal(sqlite3_close(db), SQLITE_OK);
    cake_storage_close(suite.storage);
    disk_check_row(&sqlite_kind, dir.path);
    cake__test_dir_remove(&dir);
}

/* The last connection that closes a database removes its log. It sees by the storage's locks that it is not the
 * last. */
static void a_copy_made_here_leaves_the_locks(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake_storage_t *storage = NULL;
    char path[128], log[140], copy[128], byte = 0;
    int go[2], status;
    disk_make(&sqlite_kind, &dir, 1);
    snprintf(path, sizeof path, "%s/lane-000.sqlite", dir.path);
    snprintf(log, sizeof log, "%s-wal", path);
    snprintf(copy, sizeof copy, "%s/copy", dir.parent);
    assert_int_equal(pipe(go), 0);
    pid_t child = fork(); /* before anything is open */
    if (child == 0) {
        sqlite3 *db = NULL;
        bool is_done = read(go[0], &byte, 1) == 1 && sqlite3_open(path, &db) == SQLITE_OK &&
                       sqlite3_exec(db, "SELECT count(*) FROM documents", 0, 0, 0) == SQLITE_OK;
        _exit(sqlite3_close(db) == SQLITE_OK && is_done ? 0 : 1);
    }
    assert_int_equal(open_dir(dir.path, &storage), 0);
    crash_model_t model;
    crash_model_init(&model);
    assert_int_equal(crash_write(storage, 1, &model), 0);
    assert_int_equal(cake_sqlite_copy(dir.path, copy, NULL), 0);
    assert_int_equal(write(go[1], &byte, 1), 1);
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_true(WIFEXITED(status) && WEXITSTATUS(status) == 0);
    assert_true(cake__path_exists(log));
    cake_storage_close(storage);
    close(go[0]);
    close(go[1]);
    cake__test_dir_remove(&dir);
}

static void rows_too_large_for_sqlite_change_nothing(void **state)
{
    (void)state;
    static const char value[3000];
    cake__test_dir_t dir;
    cake__suite_t suite = {.keeps = true};
    disk_make(&sqlite_kind, &dir, 1);
    assert_int_equal(open_dir(dir.path, &suite.storage), 0);
    (void)sqlite3_limit(cake__sqlite_of(suite.storage)->lanes[0].db, SQLITE_LIMIT_LENGTH, 2000);
    cake_write_t write = cake__suite_put("k", cake__slice_str("key"), cake__slice(value, sizeof value), 2);
    assert_int_equal(cake__suite_commit_one(&suite, write), CAKE_ETOOBIG);
    cake_storage_close(suite.storage);
    disk_check_row(&sqlite_kind, dir.path);
    cake__test_dir_remove(&dir);
}

/* More at once than the pool keeps. */
static void many_read_at_once(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake_storage_t *storage = NULL;
    cake__reader_connection_t *readers[40];
    disk_make(&sqlite_kind, &dir, 1);
    assert_int_equal(open_dir(dir.path, &storage), 0);
    cake__sqlite_lane_t *lane = &cake__sqlite_of(storage)->lanes[0];
    for (size_t i = 0; i < CAKE_COUNT_OF(readers); i++)
        assert_int_equal(cake__sqlite_reader_take(lane, &readers[i]), 0);
    for (size_t i = 0; i < CAKE_COUNT_OF(readers); i++)
        cake__sqlite_reader_give(lane, readers[i]);
    assert_in_range(lane->pool_count, 1, CAKE_COUNT_OF(readers) / 2);
    cake_storage_close(storage);
    disk_check_row(&sqlite_kind, dir.path);
    cake__test_dir_remove(&dir);
}

static unsigned opened;

static int open_counted(sqlite3_vfs *vfs, const char *name, sqlite3_file *file, int flags, int *out_flags)
{
    opened++;
    return sqlite3_vfs_find(NULL)->xOpen(vfs, name, file, flags, out_flags);
}

static void takes_another_file_system(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake_storage_t *storage;
    cake_sqlite_options_t options = CAKE_SQLITE_OPTIONS_INIT;
    sqlite3_vfs vfs = *sqlite3_vfs_find(NULL);
    vfs.zName = "counted";
    vfs.pNext = NULL;
    vfs.xOpen = open_counted;
    options.vfs = vfs.zName;
    cake__test_dir_make(&dir);
    assert_int_equal(cake_sqlite_open(dir.path, &options, &storage), CAKE_EINVAL); /* not registered */
    assert_int_equal(sqlite3_vfs_register(&vfs, 0), SQLITE_OK);
    assert_int_equal(cake_sqlite_open(dir.path, &options, &storage), 0);
    cake_storage_close(storage);
    assert_true(opened > 0);
    sqlite3_vfs_unregister(&vfs);
    cake__test_dir_remove(&dir);
}

static sqlite3_io_methods plain_methods;
static const sqlite3_io_methods *full_methods;

static int control_without_hints(sqlite3_file *file, int op, void *arg)
{
    bool is_hint = op == SQLITE_FCNTL_SIZE_HINT || op == SQLITE_FCNTL_CHUNK_SIZE;
    return is_hint ? SQLITE_NOTFOUND : full_methods->xFileControl(file, op, arg);
}

static int open_without_hints(sqlite3_vfs *vfs, const char *name, sqlite3_file *file, int flags, int *out_flags)
{
    int code = sqlite3_vfs_find(NULL)->xOpen(vfs, name, file, flags, out_flags);
    if (code == SQLITE_OK && full_methods == NULL) {
        full_methods = file->pMethods;
        plain_methods = *full_methods;
        plain_methods.xFileControl = control_without_hints;
    }
    if (code == SQLITE_OK && file->pMethods == full_methods)
        file->pMethods = &plain_methods;
    return code;
}

/* Hints are hints: a file system need not know them. */
static void needs_no_hints(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    crash_model_t model;
    cake_storage_t *storage;
    cake_sqlite_options_t options = CAKE_SQLITE_OPTIONS_INIT;
    sqlite3_vfs vfs = *sqlite3_vfs_find(NULL);
    vfs.zName = "plain";
    vfs.pNext = NULL;
    vfs.xOpen = open_without_hints;
    options.vfs = vfs.zName;
    assert_int_equal(sqlite3_vfs_register(&vfs, 0), SQLITE_OK);
    cake__test_dir_make(&dir);
    crash_model_init(&model);
    assert_int_equal(cake_sqlite_open(dir.path, &options, &storage), 0);
    while (model.last < 200)
        assert_int_equal(crash_write(storage, model.last + 1, &model), 0);
    cake_storage_close(storage);
    cake_storage_close(crash_reopen(open_dir, dir.path, &model, model.last));
    sqlite3_vfs_unregister(&vfs);
    cake__test_dir_remove(&dir);
}

/* SQLite cuts the file to whole steps of its growth, which must not make it longer: where it has holes, a full disk has
 * no room for the log. */
static void a_file_has_no_holes(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake_storage_t *storage;
    char lane[128];
    struct stat info;
    const cake_meta_write_t meta = {cake__slice_str("name"), cake__slice_str("value")};
    cake__test_dir_make(&dir);
    disk_lane(&sqlite_kind, dir.path, 0, lane);
    for (int i = 0; i < 2; i++) {
        assert_int_equal(open_dir(dir.path, &storage), 0);
        assert_int_equal(storage->ops->write(storage, &(cake_batch_t){0, NULL, 0, &meta, 1}), 0);
        cake_storage_close(storage);
        assert_int_equal(stat(lane, &info), 0);
        assert_true(info.st_blocks * 512 >= info.st_size);
    }
    cake__test_dir_remove(&dir);
}

static void open_below_a_file(void *arg)
{
    cake_storage_t *storage;
    (void)arg;
    assert_int_equal(cake_sqlite_open("/dev/null/data", NULL, &storage), CAKE_EIO);
}

static void says_why_it_does_not_open(void **state)
{
    char text[200];
    (void)state;
    cake__test_stderr(open_below_a_file, NULL, text, sizeof text);
    assert_non_null(strstr(text, "/dev/null"));
}

static unsigned log_writes;
static const sqlite3_io_methods *log_methods;

static int write_counted(sqlite3_file *file, const void *data, int len, sqlite3_int64 at)
{
    log_writes++;
    return log_methods->xWrite(file, data, len, at);
}

static int open_log_counted(sqlite3_vfs *vfs, const char *name, sqlite3_file *file, int flags, int *out_flags)
{
    static sqlite3_io_methods counted;
    int code = sqlite3_vfs_find(NULL)->xOpen(vfs, name, file, flags, out_flags);
    if (code == SQLITE_OK && (flags & SQLITE_OPEN_WAL) != 0) {
        log_methods = file->pMethods;
        counted = *log_methods;
        counted.xWrite = write_counted;
        file->pMethods = &counted;
    }
    return code;
}

/* Not two writes for each page: calls are what takes longest in a small commit. */
static void a_small_commit_is_one_write(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake_storage_t *storage;
    crash_model_t model;
    cake_sqlite_options_t options = CAKE_SQLITE_OPTIONS_INIT;
    sqlite3_vfs vfs = *sqlite3_vfs_find(NULL);
    vfs.zName = "counted";
    vfs.pNext = NULL;
    vfs.xOpen = open_log_counted;
    options.vfs = vfs.zName;
    cake__test_dir_make(&dir);
    crash_model_init(&model);
    assert_int_equal(sqlite3_vfs_register(&vfs, 0), SQLITE_OK);
    assert_int_equal(cake_sqlite_open(dir.path, &options, &storage), 0);
    assert_int_equal(crash_write(storage, 1, &model), 0); /* which begins the log */
    log_writes = 0;
    while (model.last < 21)
        assert_int_equal(crash_write(storage, model.last + 1, &model), 0);
    assert_int_equal(log_writes, 20);
    crash_compare(storage, &model);
    cake_storage_close(storage);
    sqlite3_vfs_unregister(&vfs);
    cake__test_dir_remove(&dir);
}

static void the_log_starts_over_after_many_commits_of_one_page(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake_storage_t *storage;
    cake__test_dir_make(&dir);
    assert_int_equal(open_dir(dir.path, &storage), 0);
    const cake__sqlite_lane_t *lane = &cake__sqlite_of(storage)->lanes[0];
    assert_int_equal(cake__sqlite_exec(lane->db, "PRAGMA synchronous = OFF", NULL), 0); /* for the test's time */
    for (int i = 0; i < CAKE__SQLITE_CHECKPOINT_COMMITS + 10; i++) {
        const cake_meta_write_t meta = {cake__slice_str("count"), cake__slice(&i, sizeof i)};
        assert_int_equal(storage->ops->write(storage, &(cake_batch_t){.metas = &meta, .meta_count = 1}), 0);
    }
    assert_int_equal(lane->wal_pages, 2 * 10); /* The second page holds the commit count. */
    cake_storage_close(storage);
    cake__test_dir_remove(&dir);
}

static int open_with_a_small_cache(const char *dir, cake_storage_t **storage)
{
    int err = open_dir(dir, storage);
    if (err == 0)
        err = cake__sqlite_exec(cake__sqlite_of(*storage)->lanes[0].db, "PRAGMA cache_size = 2", NULL);
    return err;
}

/* With a small cache, pages go to the log before the commit, and are changed in it once more. */
static void survives_being_killed_with_a_small_cache(void **state)
{
    (void)state;
    crash_kill_rounds(open_with_a_small_cache, 20, 7);
}

/* Somebody may have told the file, in a shell, to shrink by itself. Commits then move pages, and read back what went to
 * the log. */
static void keeps_all_where_commits_move_pages(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake__suite_t suite = {.keeps = true};
    cake_write_t erased[100];
    char keys[200][16], report[256] = "";
    disk_make(&sqlite_kind, &dir, 1);
    version_exec(dir.path, "PRAGMA auto_vacuum = FULL; VACUUM");
    assert_int_equal(open_with_a_small_cache(dir.path, &suite.storage), 0);
    for (unsigned i = 0; i < 200; i++) {
        snprintf(keys[i], sizeof keys[i], "%u", i);
        assert_int_equal(crash_add(suite.storage, i), 0);
        if (i < 100)
            erased[i] = cake__suite_erase("growing", cake__slice_str(keys[i]));
    }
    assert_int_equal(cake__suite_commit(&suite, erased, 100, NULL, 0), 0);
    if (suite.storage->ops->check(suite.storage, report, sizeof report) != 0)
        fail_msg("%s", report);
    cake__suite_expect_counts(&suite, "growing", 100, 0);
    assert_string_equal(suite.why, "");
    cake_storage_close(suite.storage);
    disk_check_row(&sqlite_kind, dir.path);
    cake__test_dir_remove(&dir);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        DISK_CASES(&sqlite_kind),
        FILES_CASES(&sqlite_kind),
        DISK_CASE(survives_damaged_files, &sqlite_kind),
        cmocka_unit_test(refuses_what_is_not_its_own),
        cmocka_unit_test(refuses_a_log_without_its_file),
        cmocka_unit_test(refuses_a_file_that_it_may_not_write),
        cmocka_unit_test(a_step_that_fails_changes_nothing),
        cmocka_unit_test(opens_a_file_of_version_1),
        cmocka_unit_test(finds_what_a_shell_has_done),
        cmocka_unit_test(a_shell_may_be_beside),
        cmocka_unit_test(a_copy_made_here_leaves_the_locks),
        cmocka_unit_test(rows_too_large_for_sqlite_change_nothing),
        cmocka_unit_test(many_read_at_once),
        cmocka_unit_test(takes_another_file_system),
        cmocka_unit_test(needs_no_hints),
        cmocka_unit_test(a_file_has_no_holes),
        cmocka_unit_test(says_why_it_does_not_open),
        cmocka_unit_test(a_small_commit_is_one_write),
        cmocka_unit_test(the_log_starts_over_after_many_commits_of_one_page),
        cmocka_unit_test(survives_being_killed_with_a_small_cache),
        cmocka_unit_test(keeps_all_where_commits_move_pages),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
