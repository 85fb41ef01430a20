/* Power cuts, kills, full disks and I/O errors at every call of LMDB that changes its file.
 *
 * ctest: no-tsan: one thread */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "lmdb/lmdb.h"
#include "lmdb/version_test.h"
#include "disk/power_test.h"

/* A few late ids fill a half, so that merging them is under way most of the time. */
static int open_dir(const char *dir, cake_storage_t **storage)
{
    cake_log_t log = {cake__test_log, NULL, CAKE_LOG_WARN};
    cake__lmdb_settings_t settings = {.given = CAKE_LMDB_OPTIONS_INIT, .late_least = 5};
    settings.given.log = &log;
    settings.given.map_bytes = 256 << 10; /* it has to grow, too */
    return cake__lmdb_open(dir, &settings, storage);
}

/* As in a backup: no page is free, so the file grows with the first change. */
static void make_compact(const char *dir)
{
    char path[CAKE__PATH_MAX], copy[CAKE__PATH_MAX];
    MDB_txn *txn = version_begin(dir, MDB_RDONLY | MDB_NOTLS);
    assert_int_equal(cake__path_join(path, dir, "lane-000.mdb"), 0);
    assert_int_equal(cake__path_join(copy, dir, "copy"), 0);
    assert_int_equal(mdb_env_copy2(mdb_txn_env(txn), copy, MDB_CP_COMPACT), 0);
    version_end(txn);
    assert_int_equal(rename(copy, path), 0);
}

static void make_old(const char *dir, crash_model_t *model)
{
    cake_storage_t *storage = NULL;
    assert_int_equal(open_dir(dir, &storage), 0);
    while (model->last < POWER_BATCHES)
        assert_int_equal(crash_write(storage, model->last + 1, model), 0);
    cake_storage_close(storage);
    make_version_1(dir);
    make_compact(dir);
}

static const power_versions_t versions = {make_old, NULL, open_dir, version_of, 1, CAKE__LMDB_PLAIN};

/* A meta page is on the disk though its write failed, and the old one could not be put back: the migration has happened
 * after all. */
static void survives_two_faults_while_it_migrates(void **state)
{
    (void)state;
    unsigned stayed = 0;
    uint64_t count = power_migrate_once(&versions, 0, FAULT_NONE, FATE_KEEP_ALL, &stayed);
    for (uint64_t nth = 1; nth <= count; nth++) {
        for (unsigned fate = 0; fate < FATES; fate++)
            (void)power_migrate_once(&versions, nth, FAULT_TWICE, (fate_t)fate, &stayed);
    }
    assert_in_range(stayed, 1, count * FATES - 1);
}

static int count_meta(void *count, cake_slice_t name, cake_slice_t value)
{
    (void)name;
    (void)value;
    ++*(unsigned *)count;
    return 0;
}

static unsigned count_metas(cake_storage_t *storage)
{
    unsigned count = 0;
    assert_int_equal(storage->ops->metas(storage, 0, cake__slice(NULL, 0), count_meta, &count), 0);
    return count;
}

/* It says so before it takes the commit back. */
static void end_process(void *arg, cake_log_level_t level, const char *message)
{
    (void)arg;
    (void)level;
    (void)message;
    calls.is_off = true;
}

/* Peers are told what a start has loaded, and a batch that changes nothing is no commit. */
static void what_shows_after_a_failed_commit_is_on_the_disk(void **state)
{
    (void)state;
    const cake_meta_write_t meta = {cake__slice_str("name"), cake__slice_str("value")};
    const cake_batch_t batch = {.metas = &meta, .meta_count = 1};
    cake_log_t log = {end_process, NULL, CAKE_LOG_ERROR};
    cake__lmdb_settings_t settings = {.given = CAKE_LMDB_OPTIONS_INIT, .late_least = 5};
    settings.given.log = &log;
    int err = CAKE_EIO;
    for (uint64_t nth = 1; err != 0; nth++) {
        cake__test_dir_t dir;
        cake_storage_t *storage;
        cake__test_dir_make(&dir);
        assert_int_equal(cake__lmdb_open(dir.path, &settings, &storage), 0);
        calls_arm(nth, FAULT_TWICE);
        err = storage->ops->write(storage, &batch);
        calls_end_process(storage);
        assert_int_equal(open_dir(dir.path, &storage), 0);
        unsigned shown = count_metas(storage);
        calls_end_process(storage);
        calls_settle(dir.path, FATE_DROP_ALL, &(cake__random_t){{0}});
        assert_int_equal(open_dir(dir.path, &storage), 0);
        assert_int_equal(count_metas(storage), shown);
        cake_storage_close(storage);
        cake__test_dir_remove(&dir);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(survives_two_faults_while_it_migrates),
                                       cmocka_unit_test(what_shows_after_a_failed_commit_is_on_the_disk)};
    return cmocka_run_group_tests(tests, NULL, NULL) + power_main(open_dir, &versions);
}
