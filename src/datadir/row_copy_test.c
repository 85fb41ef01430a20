/* These tests copy a backend while it is written, and back up and restore a node with a custom backend. */
#include "datadir/row_copy.h"

#include "base/bytes.h"
#include "base/map.h"
#include "datadir/scratch_test.h"

#include <datacake/backup.h>
#include <datacake/instance.h>
#include <datacake/sqlite.h>

#define ROWS 3000u /* The copy needs several pages for this many rows. */

static void write_row(cake_storage_t *storage, cake_write_kind_t kind, const char *keyspace, unsigned key, uint64_t hlc)
{
    cake_write_t write = {kind, cake_slice_str(keyspace), {&key, sizeof key}, .hlc = hlc, .dot = {1, hlc}};
    const cake_meta_write_t meta = {cake_slice_str("last"), {&hlc, sizeof hlc}};
    assert_true(cake_id_of_key(write.key, &write.id));
    write.value = kind == CAKE_WRITE_PUT ? meta.value : write.value;
    assert_int_equal(storage->ops->write(storage, &(cake_batch_t){0, &write, 1, &meta, 1}), 0);
}

typedef struct {
    cake_storage_t *source;
    unsigned rounds;
} writer_t;

/* Each write of the target lets the store change rows that the copy has read, and rows that it has not read. */
static void write_meanwhile(void *arg, const cake_storage_call_t *call)
{
    writer_t *writer = arg;
    if (strcmp(call->name, "write") != 0 || writer->rounds == 3)
        return;
    const unsigned round = writer->rounds++;
    for (unsigned key = round * 10; key < ROWS; key += 100) {
        for (unsigned kind = CAKE_WRITE_PUT; kind <= CAKE_WRITE_ERASE; kind++)
            write_row(writer->source, kind, "docs", key + kind, 2 + round);
    }
    write_row(writer->source, CAKE_WRITE_PUT, "later", round, 2 + round);
    cake_storage_t *second;
    assert_int_equal(cake_memory_open(&second), 0);
    assert_int_equal(cake__copy_rows(writer->source, second, NULL), CAKE_EBUSY);
    cake_storage_close(second);
}

static int add_row(void *sum, const cake_row_t *row)
{
    *(uint64_t *)sum += cake__mix64(cake__load_le(row->key.data, 4) << 8 | row->hlc << 1 | row->is_tombstone);
    return 0;
}

static int add_meta(void *sum, cake_slice_t name, cake_slice_t value)
{
    *(uint64_t *)sum += cake__load_le(value.data, 8);
    return 0;
}

static uint64_t sum_up(cake_storage_t *storage)
{
    uint64_t sum = 0;
    assert_int_equal(storage->ops->metadata(storage, cake_slice_str("docs"), add_row, &sum), 0);
    assert_int_equal(storage->ops->metadata(storage, cake_slice_str("later"), add_row, &sum), 0);
    assert_int_equal(storage->ops->metas(storage, 0, cake_slice_str(""), add_meta, &sum), 0);
    return sum;
}

static void copy_during_writes(cake_storage_t *source)
{
    writer_t writer = {source};
    cake_storage_t *target;
    const cake_instrument_options_t options = {.size = sizeof options, .call = write_meanwhile, .arg = &writer};
    assert_int_equal(cake__share_backend(&writer.source), 0);
    for (unsigned key = 0; key < ROWS; key++)
        write_row(writer.source, key % 7 == 0 ? CAKE_WRITE_TOMBSTONE : CAKE_WRITE_PUT, "docs", key, 1);
    assert_int_equal(cake_memory_open(&target), 0);
    assert_int_equal(cake_storage_instrument(target, &options, &target), 0);
    assert_int_equal(cake__copy_rows(writer.source, target, NULL), 0);
    assert_int_equal(writer.rounds, 3);
    assert_int_equal(sum_up(target), sum_up(writer.source));
    assert_int_equal(cake__copy_rows(writer.source, target, NULL), CAKE_ECONFLICT);
    cake_storage_close(target);
    cake_storage_close(writer.source);
}

static void a_copy_has_the_writes_that_arrive_meanwhile(void **state)
{
    cake_storage_t *source;
    assert_int_equal(cake_memory_open(&source), 0);
    copy_during_writes(source);
}

/* A serial backend is an in-memory backend without concurrent reads. Its scan has one of these properties. */
typedef enum { SCAN_HAS_TOMBSTONES, SCAN_LACKS_TOMBSTONES, SCAN_LACKS_AN_ID } scan_kind_t;

typedef struct {
    cake_storage_ops_t ops;
    const cake_storage_ops_t *memory;
    scan_kind_t kind;
    size_t *listings;
} serial_t;

static int scan_serially(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                         void *arg)
{
    const serial_t *serial = (const serial_t *)storage->ops;
    if (serial->kind == SCAN_LACKS_TOMBSTONES)
        return fn(arg, &(cake_row_t){.key = cake_slice_str("live")});
    if (serial->kind == SCAN_LACKS_AN_ID && range->after.len > 0 && cake_scan_skip_key(fn, arg) != NULL)
        return fn(arg, &(cake_row_t){.key = cake_slice_str("this key is too long to be a part of its ID")});
    return serial->memory->scan(storage, keyspace, range, fn, arg);
}

static int list_serially(cake_storage_t *storage, cake_slice_t keyspace, cake_row_fn fn, void *arg)
{
    const serial_t *serial = (const serial_t *)storage->ops;
    *serial->listings += fn != add_row;
    return serial->memory->metadata(storage, keyspace, fn, arg);
}

static cake_storage_t *open_serial(serial_t *serial, scan_kind_t kind, size_t *listings)
{
    cake_storage_t *storage;
    assert_int_equal(cake_memory_open(&storage), 0);
    *serial = (serial_t){*storage->ops, storage->ops, kind, listings};
    serial->ops.flags = 0;
    serial->ops.scan = scan_serially;
    serial->ops.metadata = list_serially;
    storage->ops = &serial->ops;
    return storage;
}

static void a_serial_backend_is_listed_in_pages_if_its_scan_allows_that(void **state)
{
    for (scan_kind_t kind = SCAN_HAS_TOMBSTONES; kind <= SCAN_LACKS_AN_ID; kind++) {
        serial_t serial;
        size_t listings = 0;
        copy_during_writes(open_serial(&serial, kind, &listings));
        assert_int_equal(listings, kind != SCAN_HAS_TOMBSTONES);
    }
}

/* Appends more rows than a page has, in ascending order, whenever the copy releases its lock. */
static bool append_rows(void *arg)
{
    writer_t *writer = arg;
    for (unsigned i = 0; i < ROWS; i++)
        write_row(writer->source, CAKE_WRITE_PUT, "docs", __builtin_bswap32((writer->rounds + 1) * ROWS + i), 1);
    return ++writer->rounds == 50;
}

static void ignore_error(const char *message, void *arg)
{
}

static void a_paged_listing_overtakes_a_writer(void **state)
{
    serial_t serial;
    writer_t writer = {open_serial(&serial, SCAN_HAS_TOMBSTONES, &(size_t){0})};
    cake_storage_t *target;
    assert_int_equal(cake__share_backend(&writer.source), 0);
    assert_false(append_rows(&writer));
    assert_int_equal(cake_memory_open(&target), 0);
    assert_int_equal(cake__copy_rows(writer.source, target, &(cake__reporter_t){ignore_error, &writer, append_rows}),
                     0);
    cake_storage_close(target);
    cake_storage_close(writer.source);
}

typedef struct {
    cake_storage_t *faulty, *shared;
} failing_t;

static void fail_a_stored_write(void *arg, const cake_storage_call_t *call)
{
    const failing_t *failing = arg;
    const cake_write_t erase = {CAKE_WRITE_ERASE, cake_slice_str("docs")};
    if (strcmp(call->name, "write") != 0)
        return;
    cake_storage_fail(failing->faulty, &(cake_fault_t){.is_applied = true, .nth = 1, .err = CAKE_ENOSPC});
    assert_int_equal(failing->shared->ops->write(failing->shared, &(cake_batch_t){0, &erase, 1}), CAKE_ENOSPC);
}

static void a_failed_write_fails_the_copy(void **state)
{
    failing_t failing;
    cake_storage_t *target;
    const cake_instrument_options_t options = {.size = sizeof options, .call = fail_a_stored_write, .arg = &failing};
    assert_int_equal(cake_memory_open(&failing.faulty), 0);
    assert_int_equal(cake_storage_inject(failing.faulty, NULL, &failing.faulty), 0);
    failing.shared = failing.faulty;
    assert_int_equal(cake__share_backend(&failing.shared), 0);
    write_row(failing.shared, CAKE_WRITE_PUT, "docs", 1, 1);
    assert_int_equal(cake_memory_open(&target), 0);
    assert_int_equal(cake_storage_instrument(target, &options, &target), 0);
    assert_int_equal(cake__copy_rows(failing.shared, target, NULL), CAKE_EIO);
    cake_storage_close(target);
    assert_int_equal(cake_memory_open(&target), 0);
    assert_int_equal(cake__copy_rows(failing.shared, target, NULL), 0);
    cake_storage_close(target);
    cake_storage_close(failing.shared);
}

typedef struct {
    cake_storage_t *shared;
    size_t listed, fetched, fetch_limit;
} progress_t;

static void count_reads(void *arg, const cake_storage_call_t *call)
{
    progress_t *progress = arg;
    progress->listed += strcmp(call->name, "metadata") == 0 ? call->count : 0;
    progress->fetched += strcmp(call->name, "fetch") == 0;
}

/* The write would wait forever if the copy held its lock. */
static bool has_fetched_enough(void *arg)
{
    const progress_t *progress = arg;
    write_row(progress->shared, CAKE_WRITE_PUT, "later", 0, 2);
    return progress->fetched >= progress->fetch_limit;
}

static void a_copy_can_be_canceled_in_the_listing_and_after_a_page(void **state)
{
    progress_t progress = {0};
    const cake_instrument_options_t options = {.size = sizeof options, .call = count_reads, .arg = &progress};
    const cake__reporter_t reporter = {ignore_error, &progress, has_fetched_enough};
    assert_int_equal(cake_memory_open(&progress.shared), 0);
    assert_int_equal(cake_storage_instrument(progress.shared, &options, &progress.shared), 0);
    assert_int_equal(cake__share_backend(&progress.shared), 0);
    for (unsigned key = 0; key < ROWS; key++)
        write_row(progress.shared, CAKE_WRITE_PUT, "docs", key, 1);
    for (; progress.fetch_limit < 2; progress.fetch_limit++) {
        cake_storage_t *target;
        assert_int_equal(cake_memory_open(&target), 0);
        assert_int_equal(cake__copy_rows(progress.shared, target, &reporter), CAKE_ECANCELED);
        assert_true((progress.fetch_limit == 0 ? progress.listed : progress.fetched) < ROWS);
        cake_storage_close(target);
    }
    cake_storage_close(progress.shared);
}

typedef struct {
    const char *path;
    unsigned lanes;
    int late_err; /* The start fails with this error after all parts have opened. */
} custom_t;

static int prepare(cake_instance_t *instance, void *custom)
{
    return ((const custom_t *)custom)->late_err;
}

static int open_custom(cake_storage_t **storage, void *arg)
{
    const custom_t *custom = arg;
    const cake_sqlite_options_t options = {.size = sizeof options, .lanes = custom->lanes};
    return cake_sqlite_open(custom->path, &options, storage);
}

static int open_node(const char *path, custom_t custom, cake_instance_t **instance)
{
    const cake_node_config_t node = {.size = sizeof node, .node_id = 7, .listen_addr = "127.0.0.1:0"};
    const cake_instance_options_t options = {.size = sizeof options,
                                             .path = path,
                                             .node = &node,
                                             .open_store = custom.path != NULL ? open_custom : NULL,
                                             .prepare = prepare,
                                             .arg = &custom};
    const int err = cake_instance_open(&options, instance, NULL);
    return err != 0 ? err : cake_store_wait_for((*instance)->store, NULL, 0, 120000);
}

static const char *const keyspaces[] = {"a", "b", "c", "d", "e", "f"};

static void put_everywhere(cake_instance_t *instance, const char *key)
{
    for (size_t i = 0; i < CAKE_COUNT_OF(keyspaces); i++)
        assert_int_equal(cake_store_put(instance->store, keyspaces[i], cake_key_str(key), "v", 1, CAKE_QUORUM), 0);
}

static int count_meta(void *count, cake_slice_t name, cake_slice_t value)
{
    ++*(size_t *)count;
    return 0;
}

static int read_mark(void *mark, cake_slice_t name, cake_slice_t value)
{
    *(char *)mark = *(const char *)value.data;
    return 0;
}

static void expect_mark(cake_storage_t *storage, char expected)
{
    char mark = 0;
    assert_int_equal(storage->ops->metas(storage, 0, cake_slice_str(CAKE_JOINED_META), read_mark, &mark), 0);
    assert_int_equal(mark, expected);
}

/* The new backend has other lanes, and is in the place where the restore has put its own store. */
static void a_backup_restores_into_a_custom_backend(void **state)
{
    custom_t old = {"rows", 2}, new = {"restored/store", 3};
    cake_instance_job_t job = {.size = sizeof job, .backup = "backup"};
    cake_instance_t *instance;
    cake_storage_t *storage;
    cake_doc_t *doc;
    size_t count = 0;
    assert_int_equal(open_node("data", old, &instance), 0);
    put_everywhere(instance, "before");
    assert_int_equal(cake_instance_backup(instance, &job, NULL), 0);
    assert_int_equal(cake_instance_close(instance), 0);
    assert_int_equal(cake_instance_restore("restored", &job, NULL), 0);
    assert_string_equal(job.storage, "sqlite");
    assert_int_equal(open_node("restored", old, &instance), CAKE_ECONFLICT);
    assert_int_equal(open_node("restored", (custom_t){"narrow", 1}, &instance), CAKE_ECONFLICT);
    for (int start = 0; start < 2; start++) {
        assert_int_equal(open_node("restored", new, &instance), 0);
        assert_int_equal(cake_store_get(instance->store, "f", cake_key_str("before"), &doc), 0);
        cake_doc_free(doc);
        put_everywhere(instance, "after");
        assert_int_equal(cake_instance_close(instance), 0);
    }
    assert_int_equal(open_custom(&storage, &new), 0);
    for (unsigned lane = 0; lane < new.lanes; lane++)
        assert_int_equal(storage->ops->metas(storage, lane, cake_slice_str("ks/"), count_meta, &count), 0);
    assert_int_equal(count, CAKE_COUNT_OF(keyspaces));
    expect_mark(storage, 1);
    assert_int_equal(cake_storage_mark_copy(storage), 0);
    expect_mark(storage, CAKE_JOINED_IN_COPY[0]);
    cake_storage_close(storage);
    assert_int_equal(cake_sqlite_open("backup/store", NULL, &storage), 0);
    expect_mark(storage, CAKE_JOINED_IN_COPY[0]);
    cake_storage_close(storage);
}

static void back_up_and_restore(void)
{
    cake_instance_job_t job = {.size = sizeof job, .backup = "backup"};
    cake_instance_t *instance;
    assert_int_equal(open_node("data", (custom_t){"rows", 2}, &instance), 0);
    put_everywhere(instance, "before");
    assert_int_equal(cake_instance_backup(instance, &job, NULL), 0);
    assert_int_equal(cake_instance_close(instance), 0);
    assert_int_equal(cake_instance_restore("restored", &job, NULL), 0);
}

static void expect_restored_rows(custom_t custom)
{
    cake_instance_t *instance;
    cake_doc_t *doc;
    assert_int_equal(open_node("restored", custom, &instance), 0);
    assert_int_equal(cake_store_get(instance->store, "f", cake_key_str("before"), &doc), 0);
    cake_doc_free(doc);
    assert_int_equal(cake_instance_close(instance), 0);
    assert_false(cake__datadir_has("restored", CAKE__DATADIR_RESTORED_STORE));
}

static void an_emptied_backend_never_loses_a_restore(void **state)
{
    cake_instance_t *instance;
    back_up_and_restore();
    assert_int_equal(open_node("restored", (custom_t){"first", 2, CAKE_EBUSY}, &instance), CAKE_EBUSY);
    assert_int_equal(open_node("restored", (custom_t){"second", 2, CAKE_EBUSY}, &instance), CAKE_EBUSY);
    expect_restored_rows((custom_t){"second", 2});
    assert_int_equal(open_node("restored", (custom_t){"third", 2}, &instance), CAKE_ECONFLICT);
    expect_restored_rows((custom_t){"second", 2});
}

/* The narrow backend ends the second load, as a crash would. The backend "rows" stands for the result of that crash. */
static void an_interrupted_second_load_is_not_accepted(void **state)
{
    cake_instance_t *instance;
    back_up_and_restore();
    assert_int_equal(open_node("restored", (custom_t){"first", 2, CAKE_EBUSY}, &instance), CAKE_EBUSY);
    assert_int_equal(open_node("restored", (custom_t){"narrow", 1}, &instance), CAKE_ECONFLICT);
    assert_int_equal(open_node("restored", (custom_t){"rows", 2}, &instance), CAKE_ECONFLICT);
    expect_restored_rows((custom_t){"second", 2});
}

static void sqlite_takes_a_restore_back_after_a_failed_start(void **state)
{
    const custom_t failures[] = {{"rows", 2}, {"narrow", 1}, {"late", 2, CAKE_ECONFLICT}};
    cake_instance_job_t job = {.size = sizeof job, .backup = "backup"};
    cake_instance_t *instance;
    cake__datadir_t checked;
    back_up_and_restore();
    for (size_t i = 0; i < CAKE_COUNT_OF(failures); i++) {
        assert_int_equal(open_node("restored", failures[i], &instance), CAKE_ECONFLICT);
        assert_int_equal(cake__datadir_check(&checked, &(cake__setting_names_t){"", "", "", "", ""}, "restored", 7,
                                             "datacake", "sqlite"),
                         0);
        assert_false(cake__datadir_has("restored", "store"));
        expect_restored_rows((custom_t){NULL});
        assert_int_equal(open_node("restored", (custom_t){"empty", 2}, &instance), CAKE_ECONFLICT);
        cake__datadir_remove_tree("restored");
        assert_int_equal(cake_instance_restore("restored", &job, NULL), 0);
    }
}

static void a_directory_that_has_run_keeps_its_backend(void **state)
{
    const cake_node_config_t node = {.size = sizeof node, .node_id = 7, .listen_addr = "127.0.0.1:0"};
    const cake_instance_options_t options = {.size = sizeof options, .path = "data", .node = &node};
    cake_instance_t *instance;
    assert_int_equal(cake_instance_open(&options, &instance, NULL), 0);
    assert_int_equal(cake_instance_close(instance), 0);
    assert_int_equal(open_node("data", (custom_t){"rows", 1}, &instance), CAKE_ECONFLICT);
    assert_true(cake__datadir_has("data", "store"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        IN_SCRATCH(a_copy_has_the_writes_that_arrive_meanwhile),
        IN_SCRATCH(a_serial_backend_is_listed_in_pages_if_its_scan_allows_that),
        IN_SCRATCH(a_paged_listing_overtakes_a_writer),
        IN_SCRATCH(a_failed_write_fails_the_copy),
        IN_SCRATCH(a_copy_can_be_canceled_in_the_listing_and_after_a_page),
        IN_SCRATCH(a_backup_restores_into_a_custom_backend),
        IN_SCRATCH(an_emptied_backend_never_loses_a_restore),
        IN_SCRATCH(an_interrupted_second_load_is_not_accepted),
        IN_SCRATCH(sqlite_takes_a_restore_back_after_a_failed_start),
        IN_SCRATCH(a_directory_that_has_run_keeps_its_backend),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
