/* Reads of the storage in memory that see what was there when they began, while others, or their own callbacks, write
 * to it. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stddef.h>

#include <cmocka.h>
#include <pthread.h>

#include "base/random.h"
#include "storage/heap_test.h"
#include "storage/suite.h"

#define ROWS      4400u /* a tree of three levels */
#define FIRST     4096u /* rows below the first of the two nodes of its root, when put in order (tree.c: 64 * 64) */
#define BATCH_MAX 200u  /* of neighbours: whole nodes come and go; or of rows that lie apart: in many nodes */
#define APART     14u
#define DEPTH_MAX 3u
#define KEY_ROOM  32

/* Every third key is too long for its id. */
static cake_slice_t nth_key(size_t n, char room[KEY_ROOM])
{
    snprintf(room, KEY_ROOM, n % 3 == 0 ? "%05zu, too long for its id" : "%05zu", n);
    return cake__slice_str(room);
}

static cake_write_t nth_write(size_t n, bool is_erase, const uint64_t *stamp, char room[KEY_ROOM])
{
    cake_slice_t key = nth_key(n, room);
    return is_erase ? cake__suite_erase("k", key) : cake__suite_put("k", key, cake__slice(stamp, 8), *stamp);
}

/* ---- callbacks that write and read ------------------------------------------------------------------------------- */

typedef struct fixture {
    cake__suite_t suite;
    counting_heap_t heap;
    cake__random_t random;
    uint64_t last_stamp;
    uint64_t stamps[ROWS]; /* what is there now; 0: nothing */
    unsigned refused, depth;
} fixture_t;

typedef struct reading {
    fixture_t *fixture;
    uint64_t stamps[ROWS]; /* what was there when it began */
    size_t at;
    bool has_values;
} reading_t;

static void open_fixture(fixture_t *fixture, uint64_t max_bytes)
{
    *fixture = (fixture_t){.heap.left = UINT64_MAX};
    const cake_alloc_t alloc = {counting_resize, &fixture->heap};
    cake_memory_options_t options = CAKE_MEMORY_OPTIONS_INIT;
    options.alloc = &alloc;
    options.max_bytes = max_bytes;
    cake__random_init(&fixture->random, 1);
    assert_int_equal(cake_memory_open_with(&options, &fixture->suite.storage), 0);
}

static void close_fixture(fixture_t *fixture)
{
    assert_string_equal(fixture->suite.why, "");
    cake_storage_close(fixture->suite.storage);
    assert_int_equal(fixture->heap.live, 0);
}

static void write_rows(fixture_t *fixture, size_t from, size_t step, size_t count, bool is_erase)
{
    static char rooms[ROWS][KEY_ROOM];
    static cake_write_t writes[ROWS];
    uint64_t stamp = ++fixture->last_stamp;
    for (size_t i = 0; i < count; i++)
        writes[i] = nth_write(from + i * step, is_erase, &stamp, rooms[i]);
    int err = cake__suite_commit(&fixture->suite, writes, count, NULL, 0);
    if (err != 0) {
        assert_int_equal(err, CAKE_ENOMEM);
        fixture->refused++;
        return;
    }
    for (size_t i = 0; i < count; i++)
        fixture->stamps[from + i * step] = is_erase ? 0 : stamp;
}

static void write_something(fixture_t *fixture)
{
    size_t step = cake__random_below(&fixture->random, 2) == 0 ? 1 : APART;
    size_t count = 1 + cake__random_below(&fixture->random, BATCH_MAX);
    size_t from = cake__random_below(&fixture->random, ROWS - count * step);
    if (cake__random_below(&fixture->random, 4) == 0)
        fixture->heap.left = cake__random_below(&fixture->random, 2 * count);
    write_rows(fixture, from, step, count, cake__random_below(&fixture->random, 2) == 0);
    fixture->heap.left = UINT64_MAX;
}

static void read_everything(fixture_t *fixture);

static void skip_absent(reading_t *reading)
{
    while (reading->at < ROWS && reading->stamps[reading->at] == 0)
        reading->at++;
}

static void check_next(reading_t *reading, const cake_row_t *row)
{
    char room[KEY_ROOM];
    skip_absent(reading);
    assert_true(reading->at < ROWS);
    uint64_t stamp = reading->stamps[reading->at];
    assert_true(cake__slice_equal(row->key, nth_key(reading->at, room)));
    assert_int_equal(row->hlc, stamp);
    if (reading->has_values)
        assert_true(cake__slice_equal(row->value, cake__slice(&stamp, 8)));
    reading->at++;
}

static int on_row(void *arg, const cake_row_t *row)
{
    reading_t *reading = arg;
    fixture_t *fixture = reading->fixture;
    if (cake__random_below(&fixture->random, 50) == 0)
        write_something(fixture);
    if (fixture->depth < DEPTH_MAX && cake__random_below(&fixture->random, 1000) == 0)
        read_everything(fixture);
    check_next(reading, row);
    return 0;
}

static void read_everything(fixture_t *fixture)
{
    static const cake_scan_t all = {0};
    const cake_storage_ops_t *ops = fixture->suite.storage->ops;
    reading_t reading = {.fixture = fixture, .has_values = cake__random_below(&fixture->random, 2) == 0};
    memcpy(reading.stamps, fixture->stamps, sizeof reading.stamps);
    fixture->depth++;
    if (reading.has_values)
        assert_int_equal(ops->scan(fixture->suite.storage, cake__slice_str("k"), &all, on_row, &reading), 0);
    else
        assert_int_equal(ops->metadata(fixture->suite.storage, cake__slice_str("k"), on_row, &reading), 0);
    fixture->depth--;
    skip_absent(&reading);
    assert_int_equal(reading.at, ROWS);
}

static void reads_see_what_was_there_when_they_began(void **state)
{
    (void)state;
    static fixture_t fixture;
    open_fixture(&fixture, 0);
    write_rows(&fixture, 0, 1, ROWS, false);
    for (int i = 0; i < 30; i++)
        read_everything(&fixture);
    assert_true(fixture.refused > 0);
    write_rows(&fixture, 0, 1, ROWS, true);
    assert_true(fixture.heap.live < 50); /* nothing waits for a read that has ended */
    close_fixture(&fixture);
}

static int shrink_the_tree(void *arg, const cake_row_t *row)
{
    reading_t *reading = arg;
    if (reading->at == 0) {
        write_rows(reading->fixture, FIRST, 1, ROWS - FIRST, true);
        write_rows(reading->fixture, 0, 1, ROWS, false);
    }
    check_next(reading, row);
    return 0;
}

/* The second of the root's nodes goes, then the root, then the first, which has one leaf: nothing below it changed. */
static void a_read_keeps_the_nodes_that_a_lower_tree_does_without(void **state)
{
    (void)state;
    static fixture_t fixture;
    open_fixture(&fixture, 0);
    write_rows(&fixture, 0, 1, ROWS, false);
    write_rows(&fixture, 1, 1, FIRST - 1, true);
    reading_t reading = {.fixture = &fixture};
    memcpy(reading.stamps, fixture.stamps, sizeof reading.stamps);
    cake_storage_t *storage = fixture.suite.storage;
    assert_int_equal(storage->ops->metadata(storage, cake__slice_str("k"), shrink_the_tree, &reading), 0);
    assert_int_equal(reading.at, ROWS);
    close_fixture(&fixture);
}

/* ---- the cap ----------------------------------------------------------------------------------------------------- */

static int write_at_the_cap(void *arg, const cake_row_t *row)
{
    fixture_t *fixture = arg;
    uint64_t stamp = ++fixture->last_stamp;
    char rooms[3][KEY_ROOM];
    cake_write_t writes[] = {nth_write(1, true, &stamp, rooms[0]), nth_write(2, false, &stamp, rooms[1]),
                             nth_write(4, false, &stamp, rooms[2])};
    (void)row;
    assert_int_equal(cake__suite_commit(&fixture->suite, &writes[2], 1, NULL, 0), CAKE_ENOSPC);
    assert_int_equal(cake__suite_commit(&fixture->suite, &writes[1], 1, NULL, 0), 0);
    assert_int_equal(cake__suite_commit(&fixture->suite, &writes[0], 1, NULL, 0), 0);
    assert_int_equal(cake__suite_commit(&fixture->suite, &writes[2], 1, NULL, 0), 0);
    return CAKE_ECANCELED;
}

static void rows_that_only_a_read_has_do_not_count_for_the_cap(void **state)
{
    (void)state;
    static fixture_t fixture;
    static const cake_scan_t all = {0};
    open_fixture(&fixture, 2 * (5 + 8));
    write_rows(&fixture, 1, 1, 2, false);
    cake_storage_t *storage = fixture.suite.storage;
    assert_int_equal(storage->ops->scan(storage, cake__slice_str("k"), &all, write_at_the_cap, &fixture),
                     CAKE_ECANCELED);
    cake__suite_expect_counts(&fixture.suite, "k", 2, 0);
    close_fixture(&fixture);
}

/* ---- threads ----------------------------------------------------------------------------------------------------- */

#define READERS 2u
#define BATCHES 60u
#define STRIPE  100u

typedef struct shared {
    cake__suite_t suite;
    atomic_uint reads;
    atomic_bool is_over, is_wrong;
} shared_t;

typedef struct batch_seen {
    uint64_t stamp;
    size_t count;
} batch_seen_t;

/* Every batch writes half of the rows, in stripes, and erases the rest: the one before it wrote those. */
static int write_stripes(cake__suite_t *suite, uint64_t stamp)
{
    static char rooms[ROWS][KEY_ROOM];
    static cake_write_t writes[ROWS];
    for (size_t i = 0; i < ROWS; i++)
        writes[i] = nth_write(i, i / STRIPE % 2 != stamp % 2, &stamp, rooms[i]);
    return cake__suite_commit(suite, writes, ROWS, NULL, 0);
}

static int same_batch(void *arg, const cake_row_t *row)
{
    batch_seen_t *seen = arg;
    if (seen->count++ == 0)
        seen->stamp = row->hlc;
    return row->hlc == seen->stamp && cake__slice_equal(row->value, cake__slice(&seen->stamp, 8)) ? 0 : CAKE_EINTERNAL;
}

static void *read_stripes(void *arg)
{
    static const cake_scan_t all = {0};
    shared_t *shared = arg;
    cake_storage_t *storage = shared->suite.storage;
    uint64_t before = 0;
    while (!atomic_load(&shared->is_over)) {
        batch_seen_t seen = {0};
        int err = storage->ops->scan(storage, cake__slice_str("k"), &all, same_batch, &seen);
        if (err != 0 || seen.count != ROWS / 2 || seen.stamp < before)
            atomic_store(&shared->is_wrong, true);
        before = seen.stamp;
        atomic_fetch_add(&shared->reads, 1);
    }
    return NULL;
}

static void readers_see_whole_batches_only(void **state)
{
    (void)state;
    shared_t shared = {.suite = {.keeps = false}};
    pthread_t threads[READERS];
    assert_int_equal(cake_memory_open(&shared.suite.storage), 0);
    assert_int_equal(write_stripes(&shared.suite, 1), 0);
    for (unsigned i = 0; i < READERS; i++)
        assert_int_equal(pthread_create(&threads[i], NULL, read_stripes, &shared), 0);
    for (uint64_t stamp = 2; stamp < BATCHES || atomic_load(&shared.reads) < BATCHES; stamp++)
        assert_int_equal(write_stripes(&shared.suite, stamp), 0);
    atomic_store(&shared.is_over, true);
    for (unsigned i = 0; i < READERS; i++)
        pthread_join(threads[i], NULL);
    assert_false(atomic_load(&shared.is_wrong));
    cake_storage_close(shared.suite.storage);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(reads_see_what_was_there_when_they_began),
        cmocka_unit_test(a_read_keeps_the_nodes_that_a_lower_tree_does_without),
        cmocka_unit_test(rows_that_only_a_read_has_do_not_count_for_the_cap),
        cmocka_unit_test(readers_see_whole_batches_only),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
