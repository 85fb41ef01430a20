/* shrink_test.h has the cases that every backend with a shrinker must pass. The tests take the shrinker's turns
 * themselves, on a virtual clock. Include cmocka first. */
#ifndef CAKE_DISK_SHRINK_TEST_H
#define CAKE_DISK_SHRINK_TEST_H

#include "disk/calls_test.h"
#include "disk/shrinker.h"
#include "storage/space.h"

#define SHRINK_SHARDS 4u
#define SHRINK_BATCH  256u
#define SHRINK_BYTES  (14u << 20)
#define SHRINK_LARGE  10000u
#define SHRINK_HUGE   300000u
#define SHRINK_SMALL  400u
#define SHRINK_TURNS  5000u

typedef struct shrink_kind {
    const char *file;
    int (*open)(const char *dir, const cake_log_t *log, cake_storage_t **storage);
    cake__shrinker_t *(*shrinker)(cake_storage_t *storage);
    void (*make_old)(const char *dir); /* If this is not NULL, the file gets holes, and keeps its length. */
} shrink_kind_t;

typedef struct shrink_fixture {
    const shrink_kind_t *kind;
    cake__test_dir_t dir;
    cake_storage_t *storage;
    size_t value_bytes;
    unsigned rows;
    unsigned seen;
    uint64_t now_ms;
    uint64_t full_bytes; /* The file had this size before the erasure. */
} shrink_fixture_t;

static const char *const shrink_shards[SHRINK_SHARDS] = {"a", "b", "c", "d"};
static uint8_t shrink_values[SHRINK_HUGE + 256];

static inline void shrink_open(shrink_fixture_t *fixture)
{
    static const cake_log_t log = {cake__test_log, NULL, CAKE_LOG_INFO};
    assert_int_equal(fixture->kind->open(fixture->dir.path, &log, &fixture->storage), 0);
    cake__shrinker_stop(fixture->kind->shrinker(fixture->storage));
}

static inline uint64_t shrink_file_bytes(const shrink_fixture_t *fixture)
{
    char path[CAKE__PATH_MAX];
    struct stat file;
    assert_int_equal(cake__path_join(path, fixture->dir.path, fixture->kind->file), 0);
    assert_int_equal(stat(path, &file), 0);
    return (uint64_t)(fixture->kind->make_old != NULL ? file.st_blocks * S_BLKSIZE : file.st_size);
}

/* A few of the last rows are huge, and fit into none of the gaps that the other rows leave. */
static inline size_t shrink_value_bytes(const shrink_fixture_t *fixture, uint64_t row)
{
    return row + 24 >= fixture->rows && row + 20 < fixture->rows ? SHRINK_HUGE : fixture->value_bytes;
}

/* Writes or erases one batch of rows from `first` on. A hash of the row's number selects its shard. */
static inline void shrink_write(shrink_fixture_t *fixture, unsigned first, bool erases)
{
    cake_write_t writes[SHRINK_BATCH];
    char keys[SHRINK_BATCH][24];
    size_t count = 0;
    for (unsigned row = first; row < first + SHRINK_BATCH && row < fixture->rows; row++) {
        const unsigned shard = (unsigned)(cake__mix64(row) % SHRINK_SHARDS);
        const char *name = shrink_shards[shard];
        (void)snprintf(keys[count], sizeof keys[count], row % 8 == 0 ? "%020u" : "%u", row);
        const cake_slice_t key = cake__slice_str(keys[count]);
        const cake_slice_t value = cake__slice(shrink_values + row % 256, shrink_value_bytes(fixture, row));
        const bool is_erased = shard % 2 == 1;
        if (erases && is_erased)
            writes[count++] = cake__suite_erase(name, key);
        else if (!erases && (!is_erased || fixture->full_bytes == 0))
            writes[count++] = cake__suite_put(name, key, value, row + 1);
    }
    const cake_batch_t batch = {.writes = writes, .write_count = count};
    assert_int_equal(fixture->storage->ops->write(fixture->storage, &batch), 0);
}

static inline void shrink_write_all(shrink_fixture_t *fixture, bool erases)
{
    for (unsigned first = 0; first < fixture->rows; first += SHRINK_BATCH)
        shrink_write(fixture, first, erases);
}

/* Returns false if the shrinker is idle. */
static inline bool shrink_turn(shrink_fixture_t *fixture)
{
    const uint64_t pause_ms = cake__shrinker_turn(fixture->kind->shrinker(fixture->storage), fixture->now_ms);
    fixture->now_ms += pause_ms == CAKE__SHRINKER_IDLE ? 0 : pause_ms;
    return pause_ms != CAKE__SHRINKER_IDLE;
}

static inline void shrink_fill(shrink_fixture_t *fixture, const shrink_kind_t *kind, size_t value_bytes)
{
    *fixture = (shrink_fixture_t){.kind = kind, .value_bytes = value_bytes, .rows = SHRINK_BYTES / value_bytes};
    for (size_t i = 0; i < sizeof shrink_values; i++)
        shrink_values[i] = (uint8_t)cake__mix64(i);
    cake__test_dir_make(&fixture->dir);
    shrink_open(fixture);
    if (kind->make_old != NULL) {
        cake_storage_close(fixture->storage);
        kind->make_old(fixture->dir.path);
        shrink_open(fixture);
    }
    shrink_write_all(fixture, false);
    assert_false(shrink_turn(fixture));
}

static inline void shrink_erase_half(shrink_fixture_t *fixture)
{
    fixture->full_bytes = shrink_file_bytes(fixture);
    shrink_write_all(fixture, true);
}

static inline int shrink_check_row(void *arg, const cake_row_t *row)
{
    shrink_fixture_t *fixture = arg;
    assert_int_equal(row->value.len, shrink_value_bytes(fixture, row->hlc - 1));
    assert_true(memcmp(row->value.data, shrink_values + (row->hlc - 1) % 256, row->value.len) == 0);
    fixture->seen++;
    return 0;
}

static inline void shrink_check_rows(shrink_fixture_t *fixture)
{
    cake_storage_t *storage = fixture->storage;
    char report[256] = "";
    unsigned kept = 0;
    if (storage->ops->check(storage, report, sizeof report) != 0)
        fail_msg("%s", report);
    fixture->seen = 0;
    for (unsigned i = 0; i < SHRINK_SHARDS; i++) {
        const cake_slice_t name = cake__slice_str(shrink_shards[i]);
        assert_int_equal(storage->ops->scan(storage, name, &(cake_scan_t){.limit = 0}, shrink_check_row, fixture), 0);
    }
    for (unsigned row = 0; row < fixture->rows; row++)
        kept += cake__mix64(row) % 2 == 0;
    assert_int_equal(fixture->seen, kept);
}

/* A backup of LMDB fails if a page is neither used nor free. */
static inline void shrink_finish(shrink_fixture_t *fixture)
{
    char copy[CAKE__PATH_MAX];
    cake__space_t space;
    for (unsigned turns = 0; shrink_turn(fixture); turns++)
        assert_in_range(turns, 0, SHRINK_TURNS);
    const uint64_t bytes = shrink_file_bytes(fixture);
    assert_in_range(bytes, 1, fixture->full_bytes * 7 / 10);
    assert_int_equal(cake__storage_space(fixture->storage, &space), 0);
    assert_in_range(space.held_bytes, bytes * 9 / 10, bytes * 11 / 10);
    assert_int_equal(cake__path_join(copy, fixture->dir.parent, "copy"), 0);
    assert_int_equal(fixture->storage->ops->backup(fixture->storage, copy), 0);
    cake_storage_close(fixture->storage);
    shrink_open(fixture);
    shrink_check_rows(fixture);
    cake_storage_close(fixture->storage);
    cake__test_dir_remove(&fixture->dir);
}

static inline void erased_shards_return_their_space(void **state)
{
    shrink_fixture_t fixture;
    shrink_fill(&fixture, *state, SHRINK_SMALL);
    shrink_erase_half(&fixture);
    shrink_finish(&fixture);
}

static inline void overwrites_start_no_pass_and_do_not_disturb_one(void **state)
{
    shrink_fixture_t fixture;
    shrink_fill(&fixture, *state, SHRINK_LARGE);
    shrink_write_all(&fixture, false);
    assert_false(shrink_turn(&fixture));
    shrink_erase_half(&fixture);
    for (unsigned i = 0; i < 20 && shrink_turn(&fixture); i++)
        shrink_write(&fixture, fixture.rows - 1 - i, false);
    shrink_finish(&fixture);
}

static inline int shrink_during_read(void *arg, const cake_row_t *row)
{
    shrink_fixture_t *fixture = arg;
    if (fixture->full_bytes == 0) {
        shrink_erase_half(fixture);
        for (unsigned i = 0; i < 40; i++)
            assert_true(shrink_turn(fixture));
    }
    return shrink_check_row(arg, row);
}

static inline void a_long_read_keeps_its_snapshot(void **state)
{
    shrink_fixture_t fixture;
    shrink_fill(&fixture, *state, SHRINK_LARGE);
    const cake_scan_t all = {.limit = 0};
    const cake_slice_t erased = cake__slice_str(shrink_shards[1]);
    assert_int_equal(fixture.storage->ops->scan(fixture.storage, erased, &all, shrink_during_read, &fixture), 0);
    shrink_finish(&fixture);
}

/* Each cut comes at a later call than the one before, and the next start continues the work. */
static inline void power_cuts_during_a_pass_lose_nothing(void **state)
{
    shrink_fixture_t fixture;
    cake__random_t random;
    shrink_fill(&fixture, *state, SHRINK_LARGE);
    shrink_erase_half(&fixture);
    cake_storage_close(fixture.storage);
    cake__random_init(&random, 1);
    calls_arm(0, FAULT_NONE);
    shrink_open(&fixture);
    for (uint64_t nth = 1, cuts = 0; cuts < 12 / CAKE_TEST_PART; nth += 1 + nth / 2, cuts++) {
        calls_arm(nth, FAULT_POWER);
        while (!calls.is_off && shrink_turn(&fixture))
            continue;
        cake_storage_close(fixture.storage);
        calls_settle(fixture.dir.path, (fate_t)(cuts % FATES), &random);
        calls_arm(0, FAULT_NONE);
        shrink_open(&fixture);
        shrink_check_rows(&fixture);
    }
    calls_forget();
    shrink_finish(&fixture);
}

static inline int shrink_main(shrink_kind_t *kind)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test_prestate(erased_shards_return_their_space, kind),
                                       cmocka_unit_test_prestate(overwrites_start_no_pass_and_do_not_disturb_one, kind),
                                       cmocka_unit_test_prestate(a_long_read_keeps_its_snapshot, kind),
                                       cmocka_unit_test_prestate(power_cuts_during_a_pass_lose_nothing, kind)};
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}

#endif
