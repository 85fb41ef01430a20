/* Scans that skip dead ranges return exactly their snapshot. tests/dead_rows_test.c checks what they cost. */
#include "store/cluster_test.h"
#include "store/reading/read.h"

#define KEYS    300u
#define HOUR_MS 3600000u

typedef struct {
    bool is_live[KEYS];
} model_t;

typedef struct {
    refusing_t backend; /* This member must be the first. */
    cluster_t cluster;
    cake_store_t *store;
    model_t model;
} fixture_t;

static void open_fixture(fixture_t *fixture)
{
    *fixture = (fixture_t){.cluster.options.tombstone_min_age_ms = HOUR_MS};
    cluster_open(&fixture->cluster, 1, 352, NULL);
    fixture->store = fixture->cluster.members[1].store;
    refuse_documents(fixture->cluster.members[1].storage, &fixture->backend, 0);
}

static void set_key(fixture_t *fixture, uint64_t key, bool is_live)
{
    assert_int_equal(is_live ? cake_store_put(fixture->store, "ks", cake_key_u64(key), "v", 1, CAKE_NONE)
                             : cake_store_del(fixture->store, "ks", cake_key_u64(key), CAKE_NONE),
                     0);
    fixture->model.is_live[key] = is_live;
}

/* Leaves the keys 0 and KEYS - 1 live, with tombstones in between. */
static void fill_with_tombstones(fixture_t *fixture)
{
    for (uint64_t key = 0; key < KEYS; key++)
        set_key(fixture, key, key == 0 || key == KEYS - 1);
}

typedef struct scan {
    fixture_t *fixture;
    model_t seen;
    void (*interrupt)(fixture_t *fixture); /* This function runs at the first document, if it is not NULL. */
} scan_t;

static int note_doc(void *arg, const cake_doc_t *doc)
{
    scan_t *scan = arg;
    scan->seen.is_live[cake__load_be(cake_doc_key(doc).data, sizeof(uint64_t))] = true;
    if (scan->interrupt != NULL)
        scan->interrupt(scan->fixture);
    scan->interrupt = NULL;
    return 0;
}

static void assert_interrupted_scan(fixture_t *fixture, void (*interrupt)(fixture_t *fixture))
{
    const model_t snapshot = fixture->model;
    scan_t scan = {.fixture = fixture, .interrupt = interrupt};
    assert_int_equal(cake_store_scan(fixture->store, "ks", NULL, note_doc, &scan), 0);
    assert_memory_equal(&scan.seen, &snapshot, sizeof snapshot);
}

static void assert_scan(fixture_t *fixture)
{
    assert_interrupted_scan(fixture, NULL);
}

static bool has_ranges(const fixture_t *fixture)
{
    return fixture->store->dead_ranges->keyspaces.count > 0;
}

static void put_in_the_middle(fixture_t *fixture)
{
    set_key(fixture, KEYS / 2, true);
}

static void a_put_into_a_dead_range_is_found(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    fill_with_tombstones(&fixture);
    assert_scan(&fixture);
    assert_true(has_ranges(&fixture));
    put_in_the_middle(&fixture);
    assert_scan(&fixture);
    cluster_close(&fixture.cluster);
}

static void a_put_during_the_scan_that_records_the_range_is_found(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    fill_with_tombstones(&fixture);
    assert_interrupted_scan(&fixture, put_in_the_middle);
    assert_scan(&fixture);
    cluster_close(&fixture.cluster);
}

static int scan_then_write(cake_storage_t *storage, const cake_batch_t *batch)
{
    fixture_t *fixture = (fixture_t *)(uintptr_t)storage->ops;
    assert_scan(fixture);
    return fixture->backend.inner->write(storage, batch);
}

static void a_put_that_is_being_written_when_the_range_is_recorded_is_found(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    fill_with_tombstones(&fixture);
    fixture.backend.ops.write = scan_then_write;
    put_in_the_middle(&fixture);
    fixture.backend.ops.write = fixture.backend.inner->write;
    assert_true(has_ranges(&fixture));
    assert_scan(&fixture);
    cluster_close(&fixture.cluster);
}

static void delete_the_middle_and_scan(fixture_t *fixture)
{
    set_key(fixture, KEYS / 2, false);
    assert_scan(fixture);
}

static void drop_and_scan(fixture_t *fixture)
{
    assert_int_equal(cake_store_drop(fixture->store, "ks", NULL, NULL), 0);
    fixture->model = (model_t){0};
    assert_scan(fixture);
}

static void purge_the_middle_and_scan(fixture_t *fixture)
{
    cake_write_t erasure = {.kind = CAKE_WRITE_ERASE, .keyspace = cake__slice_str("ks")};
    const cake_key_t key = cake_key_u64(KEYS / 2);
    assert_int_equal(cake__key_id(cake_key_slice(&key), &erasure.id), 0);
    assert_int_equal(cake__dead_ranges_write(fixture->store, &(cake_batch_t){.writes = &erasure, .write_count = 1}), 0);
    fixture->model.is_live[KEYS / 2] = false;
    assert_scan(fixture);
}

static void a_newer_range_hides_nothing_from_an_older_snapshot(void **state)
{
    void (*const interrupts[])(fixture_t *) = {delete_the_middle_and_scan, drop_and_scan, purge_the_middle_and_scan};
    for (size_t i = 0; i < CAKE_COUNT_OF(interrupts); i++) {
        fixture_t fixture;
        open_fixture(&fixture);
        fill_with_tombstones(&fixture);
        put_in_the_middle(&fixture);
        assert_scan(&fixture);
        assert_interrupted_scan(&fixture, interrupts[i]);
        cluster_close(&fixture.cluster);
    }
}

static int count_doc(void *count, const cake_doc_t *doc)
{
    ++*(size_t *)count;
    return 0;
}

static size_t count_as_of(const fixture_t *fixture, uint64_t as_of_ms)
{
    size_t count = 0;
    assert_int_equal(cake__store_scan(fixture->store, "ks", &(cake_scan_t){0}, as_of_ms, count_doc, &count), 0);
    return count;
}

static void a_scan_as_of_an_earlier_time_finds_what_has_expired_since(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    const uint64_t before_ms = cake__world_wall_ms(fixture.cluster.world);
    for (uint64_t key = 0; key < KEYS; key++) {
        const cake_edit_t edit = {.key = cake_key_u64(key), .value = "v", .len = 1, .ttl_ms = 10000};
        assert_int_equal(cake_store_write(fixture.store, "ks", &edit, 1, NULL, NULL), 0);
    }
    for (uint64_t key = 0; key < KEYS / 2; key++) /* The scan enters the range at these tombstones. */
        set_key(&fixture, key, false);
    cake__world_run_for(fixture.cluster.world, 20 * SECOND_NS);
    assert_int_equal(count_as_of(&fixture, 0), 0);
    assert_true(has_ranges(&fixture));
    assert_int_equal(count_as_of(&fixture, before_ms), KEYS / 2);
    cluster_close(&fixture.cluster);
}

static void ranges_are_freed_when_their_tombstones_are_purged(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    fill_with_tombstones(&fixture);
    assert_scan(&fixture);
    assert_true(has_ranges(&fixture));
    fixture.store->options.tombstone_min_age_ms = 1;
    cake__world_run_for(fixture.cluster.world, 30 * SECOND_NS);
    assert_false(has_ranges(&fixture));
    cluster_close(&fixture.cluster);
}

static void each_allocation_may_fail(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    cake__host_t *host = fixture.cluster.members[1].host;
    fill_with_tombstones(&fixture);
    for (uint64_t nth = 1; nth <= 20; nth++) {
        cake__dead_ranges_free(fixture.store);
        cake__dead_ranges_init(fixture.store);
        cake__host_fail_alloc(host, nth, false);
        assert_scan(&fixture);
        const uint64_t key = 10 * nth;
        fixture.model.is_live[key] = cake_store_put(fixture.store, "ks", cake_key_u64(key), "v", 1, CAKE_NONE) == 0;
        cake__host_fail_alloc(host, 0, false);
        assert_scan(&fixture);
        set_key(&fixture, key, false);
    }
    cluster_close(&fixture.cluster);
}

/* Most writes are deletes, so that long runs of tombstones keep forming. */
static void write_and_scan_at_random(fixture_t *fixture)
{
    cake__world_t *world = fixture->cluster.world;
    for (uint64_t count = cake__world_draw(world) % 8; count > 0; count--)
        set_key(fixture, cake__world_draw(world) % KEYS, cake__world_draw(world) % 30 == 0);
    assert_interrupted_scan(fixture, cake__world_draw(world) % 2 == 0 ? write_and_scan_at_random : NULL);
}

static void nested_scans_and_random_writes_match_a_model(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    fill_with_tombstones(&fixture);
    for (int i = 0; i < 1500 / CAKE_TEST_PART; i++)
        write_and_scan_at_random(&fixture);
    cluster_close(&fixture.cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_put_into_a_dead_range_is_found),
        cmocka_unit_test(a_put_during_the_scan_that_records_the_range_is_found),
        cmocka_unit_test(a_put_that_is_being_written_when_the_range_is_recorded_is_found),
        cmocka_unit_test(a_newer_range_hides_nothing_from_an_older_snapshot),
        cmocka_unit_test(a_scan_as_of_an_earlier_time_finds_what_has_expired_since),
        cmocka_unit_test(ranges_are_freed_when_their_tombstones_are_purged),
        cmocka_unit_test(each_allocation_may_fail),
        cmocka_unit_test(nested_scans_and_random_writes_match_a_model),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
