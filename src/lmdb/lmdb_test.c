#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/syscall.h>

#include "base/bytes.h"
#include "base/stderr_test.h"
#include "lmdb/lmdb.h"
#include "lmdb/version_test.h"
#include "disk/files_test.h"

#define LATE_LEAST 7 /* a half of late ids is full at once, so that merging goes on all the time */

static int open_with(const char *dir, const disk_options_t *wanted, cake_storage_t **storage)
{
    cake_log_t log = {cake__test_log, NULL, CAKE_LOG_WARN};
    cake__lmdb_settings_t settings = {.given = CAKE_LMDB_OPTIONS_INIT, .late_least = LATE_LEAST};
    settings.given.log = &log;
    settings.given.lanes = wanted->lanes;
    settings.given.lose_last_writes_on_power_cut = wanted->is_relaxed;
    settings.given.map_bytes = wanted->is_relaxed ? 128 << 10 : 0; /* small: it has to grow all the time */
    settings.given.alloc = wanted->alloc;
    return cake__lmdb_open(dir, &settings, storage);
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

static disk_kind_t lmdb_kind = {"mdb", open_with, open_dir, open_with_alloc, cake_lmdb_copy, 8192}; /* the meta pages */

/* ---- files of others, and of other versions ---------------------------------------------------------------------- */

static void refuses_other_programs_and_newer_versions(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    disk_make(&lmdb_kind, &dir, 1);
    set_about(dir.path, "version", CAKE__LMDB_VERSION + 1, false);
    check_refused(&lmdb_kind, dir.path, CAKE_EVERSION);
    assert_true(strstr(cake__test_said, "has format 5") != NULL &&
                strstr(cake__test_said, "up to 4") != NULL); /* both are named */
    set_about(dir.path, "version", CAKE__LMDB_VERSION, false);
    disk_check_row(&lmdb_kind, dir.path);
    set_about(dir.path, "lane", 1, false);
    check_refused(&lmdb_kind, dir.path, CAKE_ECORRUPT);
    set_about(dir.path, "", 0, true);
    check_refused(&lmdb_kind, dir.path, CAKE_ECORRUPT);
    cake__test_dir_remove(&dir);
}

static void open_older(unsigned version)
{
    cake__test_dir_t dir;
    crash_model_t model;
    cake_storage_t *storage = NULL;
    cake__test_dir_make(&dir);
    crash_model_init(&model);
    assert_int_equal(open_dir(dir.path, &storage), 0);
    while (model.last < 200)
        assert_int_equal(crash_write(storage, model.last + 1, &model), 0);
    cake_storage_close(storage);
    if (version == 1)
        make_version_1(dir.path);
    else if (version == 2)
        assert_true(make_version_2(dir.path) > 0);
    else
        make_version_3(dir.path);
    set_about(dir.path, "lane", 1, false); /* refused, and not migrated either */
    check_refused(&lmdb_kind, dir.path, CAKE_ECORRUPT);
    assert_int_equal(version_of(dir.path), version);
    set_about(dir.path, "lane", 0, false);
    storage = crash_reopen(open_dir, dir.path, &model, model.last);
    while (model.last < 400)
        assert_int_equal(crash_write(storage, model.last + 1, &model), 0);
    crash_compare(storage, &model);
    cake_storage_close(storage);
    cake_storage_close(crash_reopen(open_dir, dir.path, &model, model.last));
    assert_int_equal(version_of(dir.path), CAKE__LMDB_VERSION);
    cake__test_dir_remove(&dir);
}

static void opens_files_of_older_versions(void **state)
{
    (void)state;
    for (unsigned version = 1; version < CAKE__LMDB_VERSION; version++)
        open_older(version);
}

/* ---- damage that LMDB itself does not see ------------------------------------------------------------------------ */

typedef struct damage {
    const char *table;
    const char *text; /* in place of the value that is `at`th; NULL: that entry is removed */
    size_t len;
    int at;
    int on_open;      /* what opening says */
    const char *says; /* or else what check says */
} damage_t;

/* As if its key were a number. */
static const char with_id_of_another[] = "\0\1stamp...actor...seq.....\0\0\0\0\0\0\0\1\0\0\0\0\0\0\0\x08value";

static const damage_t damages[] = {
    {"rows", with_id_of_another, sizeof with_id_of_another, -1, 0, "MDB_CORRUPTED"},
    {"rows", NULL, 0, -1, 0, "entries without a document"}, /* at: found by its long key */
    {"ids", NULL, 0, 0, 0, "cannot be found by its ID"},
    {"ids", "short", 5, 0, 0, "cannot be found by its ID"},
    {"rows", "\x07", 1, 0, 0, "lane-000.mdb"},
    {"rows", "", 0, 0, 0, "lane-000.mdb"},
    {"names", NULL, 0, 0, 0, "that has no name"},
    {"names", "\x63\0\0\0", 4, 0, 0, "that has no name"},
    {"late-0", "short", 5, 0, CAKE_ECORRUPT, NULL},
    {"names", "five!", 5, 0, CAKE_ECORRUPT, NULL},
    {"about", "five!", 5, 0, CAKE_ECORRUPT, NULL},
};

static void do_damage(const char *dir, const damage_t *damage)
{
    bool has_numbers = strncmp(damage->table, "late", 4) == 0;
    MDB_txn *txn = version_begin(dir, 0);
    MDB_dbi table;
    MDB_cursor *cursor;
    MDB_val key, value;
    assert_int_equal(mdb_dbi_open(txn, damage->table, has_numbers ? MDB_INTEGERKEY : 0, &table), 0);
    assert_int_equal(mdb_cursor_open(txn, table, &cursor), 0);
    for (int i = 0; i <= (damage->at < 0 ? 0 : damage->at) || (damage->at < 0 && key.mv_size < 42); i++)
        assert_int_equal(mdb_cursor_get(cursor, &key, &value, MDB_NEXT), 0);
    value = cake__val(damage->text, damage->len);
    assert_int_equal(damage->text == NULL ? mdb_cursor_del(cursor, 0) : mdb_put(txn, table, &key, &value, 0), 0);
    mdb_cursor_close(cursor);
    version_end(txn);
}

static void read_everything(cake_storage_t *storage)
{
    cake_scan_t all = {.limit = 0};
    cake_slice_t name = cake__slice_str("k");
    int err = storage->ops->scan(storage, name, &all, crash_ignore_row, NULL);
    assert_true(err == 0 || err == CAKE_ECORRUPT);
    assert_int_equal(storage->ops->metadata(storage, name, crash_ignore_row, NULL), err);
    for (unsigned i = 0; i < CRASH_KEYS; i++) {
        char text[64];
        cake_slice_t key = crash_key(i, text);
        cake_id_t id = cake__suite_id(key);
        cake_doc_t *doc = NULL;
        err = storage->ops->get(storage, name, key, &doc);
        assert_true(err == 0 || err == CAKE_ENOTFOUND || err == CAKE_ECORRUPT);
        cake_doc_free(doc);
        err = storage->ops->fetch(storage, name, &id, 1, crash_ignore_row, NULL);
        assert_true(err == 0 || err == CAKE_ECORRUPT);
    }
}

static void finds_damage(void **state)
{
    (void)state;
    for (size_t i = 0; i < CAKE_COUNT_OF(damages); i++) {
        cake__test_dir_t dir;
        crash_model_t model;
        cake_storage_t *storage = NULL;
        char report[256] = "";
        cake__test_dir_make(&dir);
        crash_model_init(&model);
        assert_int_equal(open_dir(dir.path, &storage), 0);
        while (model.last < 20 || ((cake__lmdb_t *)(void *)storage)->lanes[0].late.halves[0].count == 0)
            assert_int_equal(crash_write(storage, model.last + 1, &model), 0);
        cake_storage_close(storage);
        make_version_3(dir.path);
        do_damage(dir.path, &damages[i]);
        assert_int_equal(open_dir(dir.path, &storage), CAKE_ECORRUPT);
        assert_int_equal(open_without_checksums(dir.path, &storage), damages[i].on_open);
        if (damages[i].says != NULL) {
            assert_int_equal(storage->ops->check(storage, report, sizeof report), CAKE_ECORRUPT);
            if (strstr(report, damages[i].says) == NULL)
                fail_msg("%s", report);
            read_everything(storage);
        }
        cake_storage_close(storage);
        cake__test_dir_remove(&dir);
    }
}

static void opens_with_the_defaults(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake_storage_t *storage = NULL;
    struct rlimit limit;
    MDB_envinfo info;
    cake__test_dir_make(&dir);
    assert_int_equal(cake_lmdb_open(dir.path, NULL, &storage), 0);
    assert_int_equal(storage->ops->lanes(storage), 1);
    if (getrlimit(RLIMIT_AS, &limit) == 0 && limit.rlim_cur == RLIM_INFINITY) { /* no write waits for a long read */
        assert_int_equal(mdb_env_info(cake__lmdb_of(storage)->lanes[0].env, &info), 0);
        assert_true(info.me_mapsize >= UINT64_C(64) << 30);
    }
    cake_storage_close(storage);
    cake__test_dir_remove(&dir);
}

static void results_of_lmdb_are_told_apart(void **state)
{
    (void)state;
    static const struct {
        int code, err;
    } rows[] = {{0, 0},
                {MDB_NOTFOUND, CAKE_ENOTFOUND},
                {MDB_CORRUPTED, CAKE_ECORRUPT},
                {MDB_INVALID, CAKE_ECORRUPT},
                {MDB_VERSION_MISMATCH, CAKE_EVERSION},
                {MDB_READERS_FULL, CAKE_EBUSY},
                {MDB_MAP_RESIZED, CAKE_EBUSY},
                {EBUSY, CAKE_EBUSY},
                {MDB_MAP_FULL, CAKE_ENOSPC},
                {ENOSPC, CAKE_ENOSPC},
                {ENOMEM, CAKE_ENOMEM},
                {MDB_TXN_FULL, CAKE_ETOOBIG},
                {MDB_PANIC, CAKE_EIO},
                {EIO, CAKE_EIO},
                {MDB_BAD_DBI, CAKE_EINTERNAL}};
    for (size_t i = 0; i < CAKE_COUNT_OF(rows); i++)
        assert_int_equal(cake__lmdb_err(rows[i].code), rows[i].err);
}

/* Keys that are alike in all that LMDB can compare, and a scan that must still put them in order. */
static void keys_longer_than_lmdb_allows(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake__suite_t suite = {.keeps = true};
    uint8_t key[CAKE_KEY_MAX];
    size_t count = 0;
    cake__test_dir_make(&dir);
    assert_int_equal(open_dir(dir.path, &suite.storage), 0);
    memset(key, 'k', sizeof key);
    for (unsigned i = 0; i < 256; i++) {
        key[507 + i % 4] = (uint8_t)(i * 37);
        cake_slice_t slice = cake__slice(key, 508 + i % 4);
        cake_doc_t *doc;
        bool is_new = suite.storage->ops->get(suite.storage, cake__slice_str("k"), slice, &doc) != 0;
        if (!is_new)
            cake_doc_free(doc);
        count += is_new;
        assert_int_equal(cake__suite_commit_one(&suite, cake__suite_put("k", slice, slice, i)), 0);
        cake__suite_expect_live(&suite, "k", slice, slice, i);
    }
    cake__suite_expect_counts(&suite, "k", count, 0);
    assert_true(count > 100);
    assert_string_equal(suite.why, "");
    cake_storage_close(suite.storage);
    cake__test_dir_remove(&dir);
}

/* A bucket as tens of thousands of keys alike in their first 507 bytes leave it (rows.c). */
static void fill_bucket(const char *dir, unsigned entries)
{
    enum { ENTRY = 21 };
    MDB_txn *txn = version_begin(dir, 0);
    MDB_dbi rows;
    MDB_cursor *cursor;
    MDB_val key, bucket;
    assert_int_equal(mdb_dbi_open(txn, "rows", 0, &rows), 0);
    assert_int_equal(mdb_cursor_open(txn, rows, &cursor), 0);
    assert_int_equal(mdb_cursor_get(cursor, &key, &bucket, MDB_FIRST), 0);
    assert_int_equal(bucket.mv_size, ENTRY);
    uint8_t *bytes = calloc(entries + 1, ENTRY);
    assert_non_null(bytes);
    memcpy(bytes, bucket.mv_data, ENTRY);
    for (uint32_t i = 1; i <= entries; i++) {
        bytes[i * ENTRY] = 4;
        cake__store_be(bytes + i * ENTRY + 1, UINT32_C(0x80000000) + i, 4);
    }
    bucket = cake__val(bytes, (entries + 1) * ENTRY);
    assert_int_equal(mdb_cursor_put(cursor, &key, &bucket, MDB_CURRENT), 0);
    mdb_cursor_close(cursor);
    version_end(txn);
    free(bytes);
}

static void keys_alike_can_be_added_and_erased_however_many_there_are(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake__suite_t suite = {.keeps = true};
    uint8_t key[CAKE_KEY_MAX];
    cake_slice_t slice = cake__slice(key, sizeof key), value = cake__slice_str("value");
    cake__test_dir_make(&dir);
    memset(key, 'k', sizeof key);
    assert_int_equal(open_dir(dir.path, &suite.storage), 0);
    assert_int_equal(cake__suite_commit_one(&suite, cake__suite_put("k", slice, value, 1)), 0);
    cake_storage_close(suite.storage);
    fill_bucket(dir.path, 60000);
    assert_int_equal(open_without_checksums(dir.path, &suite.storage), 0); /* The added entries have no records. */
    assert_int_equal(cake__suite_commit_one(&suite, cake__suite_erase("k", slice)), 0);
    cake__suite_expect_absent(&suite, "k", slice);
    key[CAKE_KEY_MAX - 1]++;
    assert_int_equal(cake__suite_commit_one(&suite, cake__suite_put("k", slice, value, 2)), 0);
    cake__suite_expect_live(&suite, "k", slice, value, 2);
    assert_string_equal(suite.why, "");
    cake_storage_close(suite.storage);
    cake__test_dir_remove(&dir);
}

/* ---- the file's end ---------------------------------------------------------------------------------------------- */

/* On a full disk the next write would get such a page, and fail, and so would each one after it. */
static void each_free_page_has_its_place_in_the_file(void **state)
{
    (void)state;
    static const char value[64 << 10];
    cake__test_dir_t dir;
    cake__suite_t suite = {.keeps = true};
    MDB_envinfo info;
    struct stat file;
    cake__test_dir_make(&dir);
    assert_int_equal(open_dir(dir.path, &suite.storage), 0);
    cake_slice_t key = cake__slice_str("a");
    for (int i = 0; i < 20; i++) /* leaves free pages, of which a transaction takes its own */
        assert_int_equal(cake__suite_commit_one(&suite, cake__suite_put("k", key, key, 1)), 0);
    const cake_write_t writes[] = {cake__suite_put("k", key, cake__slice(value, sizeof value), 1),
                                   cake__suite_erase("k", key)};
    const cake_batch_t batch = {.writes = writes, .write_count = CAKE_COUNT_OF(writes)};
    assert_int_equal(suite.storage->ops->write(suite.storage, &batch), 0);
    const cake__lmdb_lane_t *lane = &cake__lmdb_of(suite.storage)->lanes[0];
    assert_int_equal(mdb_env_info(lane->env, &info), 0);
    assert_int_equal(stat(lane->path, &file), 0);
    assert_true(info.me_last_pgno >= sizeof value / 4096);
    assert_true((uint64_t)file.st_size >= (info.me_last_pgno + 1) * (uint64_t)sysconf(_SC_PAGESIZE));
    cake_storage_close(suite.storage);
    cake__test_dir_remove(&dir);
}

/* ---- the map ----------------------------------------------------------------------------------------------------- */

enum { MAP_BYTES = 4 << 20, PIECE = 64 << 10 };

static void write_pieces(cake__suite_t *suite, int first, int count)
{
    static const char value[PIECE];
    for (int i = first; i < first + count; i++) {
        char key[16];
        snprintf(key, sizeof key, "%d", i);
        cake_write_t write = cake__suite_put("k", cake__slice_str(key), cake__slice(value, sizeof value), 1);
        assert_int_equal(cake__suite_commit_one(suite, write), 0);
    }
}

static int write_while_reading(void *arg, const cake_row_t *row)
{
    (void)row;
    write_pieces(arg, MAP_BYTES / PIECE, MAP_BYTES / PIECE / 2);
    return 1;
}

static void a_long_scan_does_not_hold_up_writes_that_fill_the_map(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake__suite_t suite = {.keeps = true};
    cake__lmdb_settings_t settings = {.given = CAKE_LMDB_OPTIONS_INIT};
    cake_scan_t all = {0};
    MDB_envinfo info;
    settings.given.map_bytes = MAP_BYTES;
    cake__test_dir_make(&dir);
    assert_int_equal(cake__lmdb_open(dir.path, &settings, &suite.storage), 0);
    write_pieces(&suite, 0, MAP_BYTES / PIECE * 3 / 4);
    assert_int_equal(mdb_env_info(cake__lmdb_of(suite.storage)->lanes[0].env, &info), 0);
    assert_true(info.me_mapsize > MAP_BYTES);
    assert_int_equal(suite.storage->ops->scan(suite.storage, cake__slice_str("k"), &all, write_while_reading, &suite),
                     1);
    cake_storage_close(suite.storage);
    assert_int_equal(cake__lmdb_open(dir.path, &settings, &suite.storage), 0);
    assert_int_equal(mdb_env_info(cake__lmdb_of(suite.storage)->lanes[0].env, &info), 0);
    assert_true(info.me_mapsize > 2 * MAP_BYTES);
    cake_storage_close(suite.storage);
    cake__test_dir_remove(&dir);
}

enum { BUSY_READERS = 64, BUSY_READS = 4000000 };

typedef struct busy {
    cake_storage_t *storage;
    atomic_long left; /* reads that may begin before the write has ended */
    atomic_bool is_written;
} busy_t;

static void *read_all_the_time(void *arg)
{
    busy_t *busy = arg;
    while (!atomic_load(&busy->is_written) && atomic_fetch_sub(&busy->left, 1) > 0) {
        cake_doc_t *doc;
        CAKE_ASSERT(busy->storage->ops->get(busy->storage, cake__slice_str("k"), cake__slice_str("0"), &doc) == 0);
        cake_doc_free(doc);
    }
    return NULL;
}

static void a_write_that_needs_a_larger_map_gets_it_while_others_read_all_the_time(void **state)
{
    (void)state;
    static const char value[2 << 20];
    cake__test_dir_t dir;
    cake__suite_t suite = {.keeps = true};
    cake__lmdb_settings_t settings = {.given = CAKE_LMDB_OPTIONS_INIT};
    busy_t busy = {.left = BUSY_READS};
    pthread_t threads[BUSY_READERS];
    settings.given.map_bytes = 256 << 10;
    cake__test_dir_make(&dir);
    assert_int_equal(cake__lmdb_open(dir.path, &settings, &suite.storage), 0);
    write_pieces(&suite, 0, 1);
    busy.storage = suite.storage;
    for (size_t i = 0; i < BUSY_READERS; i++)
        assert_int_equal(pthread_create(&threads[i], NULL, read_all_the_time, &busy), 0);
    cake_write_t write = cake__suite_put("k", cake__slice_str("large"), cake__slice(value, sizeof value), 1);
    assert_int_equal(cake__suite_commit_one(&suite, write), 0);
    atomic_store(&busy.is_written, true);
    for (size_t i = 0; i < BUSY_READERS; i++)
        pthread_join(threads[i], NULL);
    assert_true(atomic_load(&busy.left) > 0);
    cake_storage_close(suite.storage);
    cake__test_dir_remove(&dir);
}

enum { WAITING = 120 };

/* More reads than slots, beside one that does not end: they get the slots that become free. */
static void reads_do_not_wait_for_a_long_one(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake__suite_t suite = {.keeps = true};
    cake__lmdb_reader_t *readers[CAKE__LMDB_SLOTS];
    busy_t busy = {.left = WAITING};
    pthread_t threads[WAITING];
    struct timespec until;
    cake__test_dir_make(&dir);
    assert_int_equal(open_dir(dir.path, &suite.storage), 0);
    write_pieces(&suite, 0, 1);
    busy.storage = suite.storage;
    for (size_t i = 0; i < CAKE__LMDB_SLOTS; i++)
        assert_int_equal(cake__lmdb_reader_take(&cake__lmdb_of(suite.storage)->lanes[0], &readers[i]), 0);
    for (size_t i = 0; i < WAITING; i++)
        assert_int_equal(pthread_create(&threads[i], NULL, read_all_the_time, &busy), 0);
    while (atomic_load(&busy.left) > 0)
        sched_yield();
    for (size_t i = 1; i < CAKE__LMDB_SLOTS; i++)
        cake__lmdb_reader_give(readers[i]);
    assert_int_equal(clock_gettime(CLOCK_REALTIME, &until), 0);
    until.tv_sec += 60;
    for (size_t i = 0; i < WAITING; i++)
        assert_int_equal(pthread_timedjoin_np(threads[i], NULL, &until), 0);
    cake__lmdb_reader_give(readers[0]);
    cake_storage_close(suite.storage);
    cake__test_dir_remove(&dir);
}

static size_t open_transactions(cake_storage_t *storage)
{
    size_t count = 0;
    for (size_t i = 0; i < CAKE__LMDB_SLOTS; i++)
        count += atomic_load(&cake__lmdb_of(storage)->lanes[0].readers[i].is_open);
    return count;
}

static void reads_share_a_transaction_until_the_next_batch(void **state)
{
    (void)state;
    const cake_slice_t key = cake__slice_str("key");
    cake__test_dir_t dir;
    cake__suite_t suite = {.keeps = true};
    cake__test_dir_make(&dir);
    assert_int_equal(open_dir(dir.path, &suite.storage), 0);
    for (uint64_t stamp = 1; stamp <= 3; stamp++) {
        assert_int_equal(cake__suite_commit_one(&suite, cake__suite_put("k", key, key, stamp)), 0);
        assert_int_equal(open_transactions(suite.storage), 0);
        cake__suite_expect_live(&suite, "k", key, key, stamp);
        assert_in_range(open_transactions(suite.storage), 1, 2); /* The slot depends on the address of the stack. */
    }
    assert_string_equal(suite.why, "");
    cake_storage_close(suite.storage);
    cake__test_dir_remove(&dir);
}

static void *write_large(void *arg)
{
    static const char value[2 << 20];
    cake__suite_t *suite = arg;
    cake_write_t write = cake__suite_put("k", cake__slice_str("large"), cake__slice(value, sizeof value), 1);
    CAKE_ASSERT(cake__suite_commit_one(suite, write) == 0);
    return NULL;
}

typedef struct long_read {
    cake__suite_t *suite;
    pthread_t writer;
} long_read_t;

/* Returns once the writer waits for this read, and another thread has read meanwhile. */
static int read_beside_writer(void *arg, const cake_row_t *row)
{
    long_read_t *all = arg;
    cake__lmdb_lane_t *lane = &cake__lmdb_of(all->suite->storage)->lanes[0];
    busy_t busy = {.storage = all->suite->storage, .left = 1};
    pthread_t reader;
    (void)row;
    assert_int_equal(pthread_create(&all->writer, NULL, write_large, all->suite), 0);
    while (!atomic_load(&lane->is_entry_shut))
        sched_yield();
    assert_int_equal(pthread_create(&reader, NULL, read_all_the_time, &busy), 0);
    pthread_join(reader, NULL);
    return 1;
}

static void others_read_while_a_write_waits_for_a_long_read(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake__suite_t suite = {.keeps = true};
    cake__lmdb_settings_t settings = {.given = CAKE_LMDB_OPTIONS_INIT};
    long_read_t all = {.suite = &suite};
    cake_scan_t whole = {0};
    settings.given.map_bytes = 512 << 10;
    cake__test_dir_make(&dir);
    assert_int_equal(cake__lmdb_open(dir.path, &settings, &suite.storage), 0);
    write_pieces(&suite, 0, 1);
    assert_int_equal(suite.storage->ops->scan(suite.storage, cake__slice_str("k"), &whole, read_beside_writer, &all),
                     1);
    pthread_join(all.writer, NULL);
    cake_storage_close(suite.storage);
    cake__test_dir_remove(&dir);
}

/* The writer waits for one, and then for the other. */
static void others_read_while_a_write_waits_for_two_long_reads(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake__suite_t suite = {.keeps = true};
    cake__lmdb_settings_t settings = {.given = CAKE_LMDB_OPTIONS_INIT};
    cake__lmdb_reader_t *readers[2];
    pthread_t writer, reader;
    struct timespec until;
    settings.given.map_bytes = 512 << 10;
    cake__test_dir_make(&dir);
    assert_int_equal(cake__lmdb_open(dir.path, &settings, &suite.storage), 0);
    write_pieces(&suite, 0, 1);
    busy_t busy = {.storage = suite.storage, .left = 50};
    cake__lmdb_lane_t *lane = &cake__lmdb_of(suite.storage)->lanes[0];
    for (int i = 0; i < 2; i++) /* a thread must not begin a long read within another one */
        assert_int_equal(cake__lmdb_reader_take(lane, &readers[i]), 0);
    assert_int_equal(pthread_create(&writer, NULL, write_large, &suite), 0);
    unsigned first;
    while ((first = atomic_load(&lane->wanted)) == CAKE__LMDB_SLOTS)
        sched_yield();
    bool is_second = readers[1] == &lane->readers[first];
    cake__lmdb_reader_give(readers[is_second]);
    while (atomic_load(&lane->wanted) == first) /* until it looks for the other */
        sched_yield();
    while (!atomic_load(&lane->is_entry_shut) && atomic_load(&lane->wanted) == CAKE__LMDB_SLOTS)
        sched_yield();
    assert_int_equal(pthread_create(&reader, NULL, read_all_the_time, &busy), 0);
    assert_int_equal(clock_gettime(CLOCK_REALTIME, &until), 0);
    until.tv_sec += 60;
    assert_int_equal(pthread_timedjoin_np(reader, NULL, &until), 0);
    cake__lmdb_reader_give(readers[!is_second]);
    pthread_join(writer, NULL);
    cake_storage_close(suite.storage);
    cake__test_dir_remove(&dir);
}

enum { SLOW_READERS = 4, SLOW_READS = 200 };

static int take_time(void *arg, const cake_row_t *row)
{
    (void)arg;
    (void)row;
    usleep(100000); /* longer than the writer keeps others from reading for short reads */
    return 1;
}

static void *scan_all_the_time(void *arg)
{
    busy_t *busy = arg;
    cake_scan_t all = {0};
    while (!atomic_load(&busy->is_written) && atomic_fetch_sub(&busy->left, 1) > 0)
        CAKE_ASSERT(busy->storage->ops->scan(busy->storage, cake__slice_str("k"), &all, take_time, NULL) == 1);
    return NULL;
}

static void a_write_gets_a_larger_map_while_there_is_always_a_long_read(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake__suite_t suite = {.keeps = true};
    cake__lmdb_settings_t settings = {.given = CAKE_LMDB_OPTIONS_INIT};
    busy_t busy = {.left = SLOW_READS};
    pthread_t threads[SLOW_READERS];
    settings.given.map_bytes = 512 << 10;
    cake__test_dir_make(&dir);
    assert_int_equal(cake__lmdb_open(dir.path, &settings, &suite.storage), 0);
    write_pieces(&suite, 0, 1);
    busy.storage = suite.storage;
    for (size_t i = 0; i < SLOW_READERS; i++)
        assert_int_equal(pthread_create(&threads[i], NULL, scan_all_the_time, &busy), 0);
    while (atomic_load(&busy.left) > SLOW_READS - (long)SLOW_READERS)
        sched_yield();
    write_large(&suite);
    atomic_store(&busy.is_written, true);
    for (size_t i = 0; i < SLOW_READERS; i++)
        pthread_join(threads[i], NULL);
    assert_true(atomic_load(&busy.left) > 0);
    cake_storage_close(suite.storage);
    cake__test_dir_remove(&dir);
}

/* ---- readers of other processes ---------------------------------------------------------------------------------- */

static pid_t same_pid; /* that processes have, as the first ones in containers do; 0: each has its own */

#pragma GCC visibility push(default) /* LMDB shall find it */

pid_t getpid(void)
{
    return same_pid != 0 ? same_pid : (pid_t)syscall(SYS_getpid);
}

#pragma GCC visibility pop

static _Noreturn void read_until_killed(const char *path, bool begins, int ready)
{
    MDB_env *env;
    MDB_txn *txn;
    unsigned lanes;
    cake_log_t log = {cake__test_log, NULL, CAKE_LOG_WARN};
    bool reads = cake__lmdb_open_for_copy(path, &env, &lanes, &log) == 0 &&
                 (!begins || mdb_txn_begin(env, NULL, MDB_RDONLY, &txn) == 0);
    (void)prctl(PR_SET_PDEATHSIG, SIGKILL); /* when a test fails */
    if (write(ready, &reads, sizeof reads) == sizeof reads)
        pause();
    _exit(1);
}

/* Another process that has the file open, and perhaps begins to read it. */
static pid_t open_elsewhere(const char *path, bool begins)
{
    int ends[2];
    bool reads = false;
    assert_int_equal(pipe(ends), 0);
    pid_t child = fork();
    assert_true(child >= 0);
    if (child == 0)
        read_until_killed(path, begins, ends[1]);
    assert_int_equal(read(ends[0], &reads, sizeof reads), sizeof reads);
    assert_true(reads);
    close(ends[0]);
    close(ends[1]);
    return child;
}

static void end_process(pid_t child)
{
    int status;
    assert_int_equal(kill(child, SIGKILL), 0);
    assert_int_equal(waitpid(child, &status, 0), child);
}

static off_t overwrite(cake__suite_t *suite, const char *path, unsigned times)
{
    static const char value[8192];
    struct stat info;
    for (unsigned i = 0; i < times; i++) {
        cake_write_t write = cake__suite_put("k", cake__slice_str("key"), cake__slice(value, sizeof value), i + 1);
        assert_int_equal(cake__suite_commit_one(suite, write), 0);
    }
    assert_int_equal(stat(path, &info), 0);
    return info.st_size;
}

static void pages_are_used_again_after_a_reader_was_killed(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake__suite_t suite = {.keeps = true};
    char path[CAKE__PATH_MAX];
    cake__test_dir_make(&dir);
    snprintf(path, sizeof path, "%s/lane-000.mdb", dir.path);
    assert_int_equal(open_dir(dir.path, &suite.storage), 0);
    off_t before = overwrite(&suite, path, 200);
    end_process(open_elsewhere(path, true));
    off_t after = overwrite(&suite, path, 600);
    assert_true(after - before <
                64 * 5 * 8192); /* what the commits between two looks take; with the dead one that of all 600 */
    assert_true(overwrite(&suite, path, 600) == after);
    cake_storage_close(suite.storage);
    cake__test_dir_remove(&dir);
}

/* As a server in a container, which is killed while it reads and begins again while a backup is being made. */
static void pages_are_used_again_though_the_killed_reader_had_the_same_number(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake__suite_t suite = {.keeps = true};
    char path[CAKE__PATH_MAX];
    cake__test_dir_make(&dir);
    snprintf(path, sizeof path, "%s/lane-000.mdb", dir.path);
    assert_int_equal(open_dir(dir.path, &suite.storage), 0);
    off_t before = overwrite(&suite, path, 200);
    cake_storage_close(suite.storage);
    pid_t other = open_elsewhere(path, false);
    same_pid = 1;
    end_process(open_elsewhere(path, true));
    assert_int_equal(open_dir(dir.path, &suite.storage), 0);
    assert_true(overwrite(&suite, path, 600) == before);
    cake_storage_close(suite.storage);
    same_pid = 0;
    end_process(other);
    cake__test_dir_remove(&dir);
}

static void is_not_copied_by_file_where_it_is_open(void **state)
{
    (void)state;
    cake__test_dir_t dir;
    cake_storage_t *storage;
    char copy[128];
    disk_make(&lmdb_kind, &dir, 1);
    snprintf(copy, sizeof copy, "%s/copy", dir.parent);
    assert_int_equal(open_dir(dir.path, &storage), 0);
    assert_int_equal(cake_lmdb_copy(dir.path, copy, NULL), CAKE_EBUSY);
    assert_false(cake__path_exists(copy));
    cake_storage_close(storage);
    assert_int_equal(cake_lmdb_copy(dir.path, copy, NULL), 0);
    disk_check_row(&lmdb_kind, copy);
    cake__test_dir_remove(&dir);
}

static void open_below_a_file(void *arg)
{
    cake_storage_t *storage;
    (void)arg;
    assert_int_equal(cake_lmdb_open("/dev/null/data", NULL, &storage), CAKE_EIO);
}

static void says_why_it_does_not_open(void **state)
{
    char text[200];
    (void)state;
    cake__test_stderr(open_below_a_file, NULL, text, sizeof text);
    assert_non_null(strstr(text, "/dev/null"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        DISK_CASES(&lmdb_kind),
        FILES_CASES(&lmdb_kind),
        cmocka_unit_test(refuses_other_programs_and_newer_versions),
        cmocka_unit_test(opens_files_of_older_versions),
        cmocka_unit_test(finds_damage),
        cmocka_unit_test(reads_share_a_transaction_until_the_next_batch),
        cmocka_unit_test(opens_with_the_defaults),
        cmocka_unit_test(results_of_lmdb_are_told_apart),
        cmocka_unit_test(keys_longer_than_lmdb_allows),
        cmocka_unit_test(keys_alike_can_be_added_and_erased_however_many_there_are),
        cmocka_unit_test(each_free_page_has_its_place_in_the_file),
        cmocka_unit_test(a_long_scan_does_not_hold_up_writes_that_fill_the_map),
        cmocka_unit_test(a_write_that_needs_a_larger_map_gets_it_while_others_read_all_the_time),
        cmocka_unit_test(reads_do_not_wait_for_a_long_one),
        cmocka_unit_test(others_read_while_a_write_waits_for_a_long_read),
        cmocka_unit_test(others_read_while_a_write_waits_for_two_long_reads),
        cmocka_unit_test(a_write_gets_a_larger_map_while_there_is_always_a_long_read),
        cmocka_unit_test(pages_are_used_again_after_a_reader_was_killed),
        cmocka_unit_test(pages_are_used_again_though_the_killed_reader_had_the_same_number),
        cmocka_unit_test(is_not_copied_by_file_where_it_is_open),
        cmocka_unit_test(says_why_it_does_not_open),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
