/* Beside a repair the last change of a deadline counts, as at any other time. */
#include "store/cluster_test.h"
#include "store/documents/task.h"
#include "store/sending/receive.h"
#include "store/writing/write.h"

#define KEY     cake_key_str("a")
#define HOUR_MS UINT64_C(3600000)

static int on(cluster_t *cluster, int id, const char *key, const char *value, uint64_t ttl_ms)
{
    const cake_edit_t edit = {.key = cake_key_str(key), .value = value, .len = strlen(value), .ttl_ms = ttl_ms};
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = CAKE_NONE;
    return cake_store_write(cluster->members[id].store, "ks", &edit, 1, &options, NULL);
}

static uint64_t deadline_on(cluster_t *cluster, int id)
{
    cake_doc_t *doc;
    assert_int_equal(cake_store_get(cluster->members[id].store, "ks", KEY, &doc), 0);
    uint64_t deadline_ms = cake_doc_expires(doc);
    cake_doc_free(doc);
    return deadline_ms;
}

static void pass(cluster_t *cluster, uint64_t seconds)
{
    cake__world_run_for(cluster->world, seconds * SECOND_NS);
}

/* Returns the new deadline. */
static uint64_t extend(cluster_t *cluster, int id, uint64_t ttl_ms)
{
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = CAKE_NONE;
    assert_int_equal(cake_store_expire(cluster->members[id].store, "ks", KEY, ttl_ms, &options, NULL), 0);
    uint64_t deadline_ms = deadline_on(cluster, id);
    cake__world_run_for(cluster->world, SECOND_NS / 100);
    return deadline_ms;
}

static void connect_nodes(cluster_t *cluster, int a, int b, bool is_connected)
{
    cake__world_cut_both(cluster->world, (uint32_t)a, (uint32_t)b, !is_connected);
}

/* Alone, it drops a tombstone that nobody has seen: then it writes anew what is older and unknown to it. */
static void drop_a_tombstone(cluster_t *cluster, int id)
{
    pass(cluster, 1);
    assert_int_equal(cake_store_del(cluster->members[id].store, "ks", cake_key_str("b"), CAKE_NONE), 0);
    pass(cluster, 100);
}

static bool has_document(cluster_t *cluster, int id)
{
    cake__held_t *keyspace;
    cake_record_t record;
    cake_id_t key_id;
    return cake__key_id(cake__slice_str("a"), &key_id) == 0 &&
           cake__keyspace_find(cluster->members[id].store, cake__slice_str("ks"), false, &keyspace) == 0 &&
           cake_orswot_get(keyspace->set, &key_id, &record);
}

static bool has_reached_2(void *arg)
{
    return has_document(arg, 2);
}

static bool has_reached_3(void *arg)
{
    return has_document(arg, 3);
}

/* All but node 3 have the document. */
static void open_without_3(cluster_t *cluster, int count, uint64_t ttl_ms, uint64_t seed)
{
    *cluster = (cluster_t){.options.forget_after_ms = 30000};
    cluster_open(cluster, count, seed, NULL);
    cluster_cut_off(cluster, 3, true);
    assert_int_equal(on(cluster, 1, "a", "value", ttl_ms), 0);
    pass(cluster, 2);
}

/* Node 3 has just written it anew, and no two nodes hear each other. */
static void let_3_copy(cluster_t *cluster)
{
    drop_a_tombstone(cluster, 3);
    connect_nodes(cluster, 1, 3, true);
    cluster_wait(cluster, has_reached_3, 60000);
    for (int id = 1; id <= cluster->count; id++)
        cluster_cut_off(cluster, id, true);
    pass(cluster, 40); /* until its repair is given up */
}

static void all_end_at(cluster_t *cluster, const char *value, uint64_t deadline_ms)
{
    cake__world_heal(cluster->world);
    pass(cluster, 60);
    assert_true(cluster_is_equal(cluster));
    for (int id = 1; id <= cluster->count; id++) {
        assert_text(cluster, id, "a", value);
        assert_int_equal(deadline_on(cluster, id), deadline_ms);
    }
    cluster_close(cluster);
}

static void a_first_deadline_stays(void **state)
{
    (void)state;
    cluster_t cluster;
    open_without_3(&cluster, 3, 0, 800);
    let_3_copy(&cluster);
    all_end_at(&cluster, "value", extend(&cluster, 1, HOUR_MS));
}

/* Read repair stages one record without a sync session, and only a session can apply the extension again. */
static void read_repair_declines_a_copy_that_would_undo_a_deadline(void **state)
{
    (void)state;
    cluster_t cluster;
    cake__held_t *keyspace;
    cake__set_change_t *change;
    cake__value_t value = {.key = cake__slice_str("a"), .value = cake__slice_str("value")};
    cake_record_t copy;
    cake_id_t id;
    bool is_known;
    open_without_3(&cluster, 3, 0, 800);
    let_3_copy(&cluster);
    const uint64_t deadline_ms = extend(&cluster, 1, HOUR_MS);
    assert_int_equal(cake__key_id(value.key, &id), 0);
    assert_int_equal(cake__keyspace_find(cluster.members[3].store, cake__slice_str("ks"), false, &keyspace), 0);
    assert_true(cake_orswot_get(keyspace->set, &id, &copy));
    assert_int_equal(cake__keyspace_find(cluster.members[1].store, cake__slice_str("ks"), false, &keyspace), 0);
    assert_int_equal(cake__change_begin(keyspace->set, deadline_ms - HOUR_MS, &change), 0);
    assert_int_equal(cake__stage_received(change, &copy, &value, 1, &is_known), 0);
    assert_false(is_known);
    cake__change_refuse(change);
    all_end_at(&cluster, "value", deadline_ms);
}

/* The copy of a plain document does not say what it is of. */
static void but_not_for_another_value(void **state)
{
    (void)state;
    cluster_t cluster;
    open_without_3(&cluster, 3, 0, 801);
    cluster_cut_off(&cluster, 2, true);
    assert_int_equal(on(&cluster, 1, "a", "other", 0), 0);
    let_3_copy(&cluster);
    extend(&cluster, 2, HOUR_MS);
    all_end_at(&cluster, "other", 0);
}

static void nor_for_the_same_value_written_again(void **state)
{
    (void)state;
    cluster_t cluster;
    open_without_3(&cluster, 3, 0, 802);
    cluster_cut_off(&cluster, 2, true);
    assert_int_equal(on(&cluster, 1, "a", "value", 0), 0);
    pass(&cluster, 1);
    extend(&cluster, 2, HOUR_MS);
    pass(&cluster, 30);
    all_end_at(&cluster, "value", 0);
}

static void one_given_long_before_stays_where_others_have_deadlines(void **state)
{
    (void)state;
    cluster_t cluster;
    open_without_3(&cluster, 3, 0, 803);
    assert_int_equal(on(&cluster, 3, "c", "c", HOUR_MS), 0);
    cluster_cut_off(&cluster, 2, true);
    uint64_t deadline_ms = extend(&cluster, 2, HOUR_MS);
    let_3_copy(&cluster);
    all_end_at(&cluster, "value", deadline_ms);
}

/* Two of the three nodes change it, in each order. Node 3 meets one of the others first. */
static void of_two_changes_the_later_stays(void **state)
{
    (void)state;
    for (int way = 0; way < 24; way++) {
        cluster_t cluster;
        int first = 1 + way % 3, second = 1 + (first + way / 3 % 2) % 3;
        open_without_3(&cluster, 3, way / 12 == 0 ? HOUR_MS : 0, 810);
        let_3_copy(&cluster);
        extend(&cluster, first, 3 * HOUR_MS);
        uint64_t deadline_ms = extend(&cluster, second, 2 * HOUR_MS);
        connect_nodes(&cluster, 3, 1 + way / 6 % 2, true);
        pass(&cluster, 20);
        all_end_at(&cluster, "value", deadline_ms);
    }
}

/* Both are older than the copy, and are made again before they meet. */
static void also_if_both_are_made_again(void **state)
{
    (void)state;
    for (int way = 0; way < 2; way++) {
        cluster_t cluster;
        open_without_3(&cluster, 5, HOUR_MS, 820);
        cluster_cut_off(&cluster, 2, true);
        cluster_cut_off(&cluster, 4, true);
        cluster_cut_off(&cluster, 5, true);
        extend(&cluster, way == 0 ? 2 : 4, 3 * HOUR_MS);
        uint64_t deadline_ms = extend(&cluster, way == 0 ? 4 : 2, 2 * HOUR_MS);
        let_3_copy(&cluster);
        connect_nodes(&cluster, 1, 3, true);
        pass(&cluster, 40);
        connect_nodes(&cluster, 1, 3, false);
        connect_nodes(&cluster, 1, 2, true);
        pass(&cluster, 40);
        connect_nodes(&cluster, 3, 4, true);
        pass(&cluster, 40);
        all_end_at(&cluster, "value", deadline_ms);
    }
}

/* A storage that takes its time. Once, while it reads for a session, the document is extended. */
typedef struct {
    refusing_t slow; /* first */
    cake_store_t *store;
    cake__held_t *keyspace;
    cake_doc_t *doc;
} meddling_t;

static void on_extended(const cake_result_t *result, void *arg)
{
    (void)arg;
    assert_int_equal(result->err, 0);
}

static int fetch_and_meddle(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                            cake_row_fn fn, void *arg)
{
    meddling_t *meddling = (meddling_t *)(uintptr_t)storage->ops;
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = CAKE_NONE;
    if (meddling->doc != NULL && meddling->keyspace->pull != NULL) {
        assert_int_equal(cake__extend_async(meddling->store, "ks", meddling->doc, 0, &options, on_extended, NULL), 0);
        cake_doc_free(meddling->doc);
        meddling->doc = NULL;
    }
    return meddling->slow.inner->fetch(storage, keyspace, ids, count, fn, arg);
}

static void one_made_while_the_copy_arrives_stays(void **state)
{
    (void)state;
    cluster_t cluster;
    meddling_t meddling = {.doc = NULL};
    open_without_3(&cluster, 3, HOUR_MS, 825);
    let_3_copy(&cluster);
    cluster_crash(&cluster, 1);
    refuse_documents(cluster.members[1].storage, &meddling.slow, 0);
    meddling.slow.ops.flags &= ~(uint32_t)CAKE_STORAGE_INLINE;
    meddling.slow.ops.fetch = fetch_and_meddle;
    cluster_start(&cluster, 1);
    meddling.store = cluster.members[1].store;
    assert_int_equal(cake__keyspace_find(meddling.store, cake__slice_str("ks"), false, &meddling.keyspace), 0);
    pass(&cluster, 5);
    assert_int_equal(cake_store_get(meddling.store, "ks", KEY, &meddling.doc), 0);
    connect_nodes(&cluster, 1, 3, true);
    pass(&cluster, 40);
    assert_null(meddling.doc);
    all_end_at(&cluster, "value", 0);
}

static bool has_reached_4(void *arg)
{
    return has_document(arg, 4);
}

/* Node 4 copies the later change, under a stamp below both, and node 3 the earlier one, under a stamp above. */
static void of_two_copies_that_of_the_later_stays(void **state)
{
    (void)state;
    cluster_t cluster = {.options.forget_after_ms = 30000};
    cluster_open(&cluster, 4, 830, NULL);
    cluster_cut_off(&cluster, 3, true);
    cluster_cut_off(&cluster, 4, true);
    assert_int_equal(on(&cluster, 1, "a", "value", HOUR_MS), 0);
    pass(&cluster, 2);
    cluster_cut_off(&cluster, 2, true);
    drop_a_tombstone(&cluster, 4);
    extend(&cluster, 1, 3 * HOUR_MS);
    uint64_t deadline_ms = extend(&cluster, 2, 2 * HOUR_MS);
    connect_nodes(&cluster, 2, 4, true);
    cluster_wait(&cluster, has_reached_4, 60000);
    pass(&cluster, 20);
    let_3_copy(&cluster);
    all_end_at(&cluster, "value", deadline_ms);
}

#define LARGE_BYTES (1u << 20)
#define LARGE_COUNT 20

static size_t largest_batch;

static int write_and_measure(cake_storage_t *storage, const cake_batch_t *batch)
{
    size_t bytes = 0;
    for (size_t i = 0; i < batch->write_count; i++)
        bytes += batch->writes[i].value.len;
    largest_batch = bytes > largest_batch ? bytes : largest_batch;
    return write_or_refuse(storage, batch);
}

/* One answer names thousands of ids, however large their documents are. Node 1 takes none until node 2 is done. */
static void large_documents_are_written_anew_in_parts(void **state)
{
    (void)state;
    static char value[LARGE_BYTES];
    cluster_t cluster = {.options.forget_after_ms = 30000};
    refusing_t refusing, measuring;
    cake_store_stats_t stats;
    cluster_open(&cluster, 2, 840, NULL);
    cluster_cut_off(&cluster, 2, true);
    for (uint64_t i = 0; i < LARGE_COUNT; i++)
        assert_int_equal(
            cake_store_put(cluster.members[2].store, "ks", cake_key_u64(i), value, sizeof value, CAKE_NONE), 0);
    drop_a_tombstone(&cluster, 1);
    refuse_documents(cluster.members[1].storage, &refusing, CAKE_EIO);
    refuse_documents(cluster.members[2].storage, &measuring, 0);
    measuring.ops.write = write_and_measure;
    cake__world_heal(cluster.world);
    for (int i = 0; i < 600 && largest_batch == 0; i++)
        cake__world_run_for(cluster.world, SECOND_NS / 10);
    pass(&cluster, 1);
    assert_in_range(largest_batch, LARGE_BYTES, CAKE__LANE_BATCH_BYTES + LARGE_BYTES);
    assert_int_equal(cake_store_stats(cluster.members[2].store, &stats), 0);
    assert_int_equal(stats.repairs_finished, 1);
    refusing.err = 0;
    cluster_wait(&cluster, cluster_is_equal, 60000);
    for (int id = 1; id <= 2; id++) {
        cake__held_t *keyspace;
        assert_int_equal(cake__keyspace_find(cluster.members[id].store, cake__slice_str("ks"), false, &keyspace), 0);
        assert_int_equal(cake_orswot_live(keyspace->set), LARGE_COUNT);
    }
    cluster_close(&cluster);
}

static cake_hlc_t stamp_on(cluster_t *cluster, int id)
{
    cake_doc_t *doc;
    assert_int_equal(cake_store_get(cluster->members[id].store, "ks", KEY, &doc), 0);
    cake_hlc_t stamp = cake_doc_timestamp(doc);
    cake_doc_free(doc);
    return stamp;
}

static void put_all(cluster_t *cluster, int id, const char *value, size_t len)
{
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = CAKE_NONE;
    for (uint64_t i = 0; i < LARGE_COUNT; i++) {
        const cake_edit_t edit = {.key = cake_key_u64(i), .value = value, .len = len, .ttl_ms = HOUR_MS};
        assert_int_equal(cake_store_write(cluster->members[id].store, "ks", &edit, 1, &options, NULL), 0);
    }
    pass(cluster, 1);
}

static void assert_large(cake_store_t *store, uint64_t count)
{
    for (uint64_t i = 0; i < count; i++) {
        cake_doc_t *doc;
        assert_int_equal(cake_store_get(store, "ks", cake_key_u64(i), &doc), 0);
        assert_int_equal(cake_doc_value(doc).len, LARGE_BYTES);
        assert_int_equal(cake_doc_expires(doc), 0);
        cake_doc_free(doc);
    }
}

/* Node 3 copies small documents, all in one chunk. Node 2 has large ones in their place, without deadlines by now. */
static void large_extensions_are_made_again_in_parts(void **state)
{
    (void)state;
    static char value[LARGE_BYTES];
    cluster_t cluster = {.options.forget_after_ms = 30000};
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    refusing_t measuring;
    options.level = CAKE_NONE;
    cluster_open(&cluster, 3, 842, NULL);
    cluster_cut_off(&cluster, 2, true);
    cluster_cut_off(&cluster, 3, true);
    put_all(&cluster, 1, value, 1);
    assert_int_equal(on(&cluster, 1, "a", "last in the chunk", HOUR_MS), 0);
    put_all(&cluster, 2, value, sizeof value);
    for (uint64_t i = 0; i < LARGE_COUNT; i++)
        assert_int_equal(cake_store_expire(cluster.members[2].store, "ks", cake_key_u64(i), 0, &options, NULL), 0);
    drop_a_tombstone(&cluster, 3);
    connect_nodes(&cluster, 1, 3, true);
    cluster_wait(&cluster, has_reached_3, 60000);
    refuse_documents(cluster.members[2].storage, &measuring, 0);
    measuring.ops.write = write_and_measure;
    largest_batch = 0;
    cake__world_heal(cluster.world);
    cluster_wait(&cluster, cluster_is_equal, 60000);
    assert_in_range(largest_batch, LARGE_BYTES, CAKE__LANE_BATCH_BYTES + LARGE_BYTES);
    assert_large(cluster.members[3].store, LARGE_COUNT);
    assert_text(&cluster, 2, "a", "last in the chunk");
    assert_int_equal(stamp_on(&cluster, 2), stamp_on(&cluster, 3));
    cluster_close(&cluster);
}

/* The first answer of node 3 is full with one document. The second has its copies, and the ids that it lacks. Node 3
 * takes nothing until node 2 is done. */
static void one_answer_leaves_both_records_and_ids(void **state)
{
    (void)state;
    static char value[LARGE_BYTES];
    cluster_t cluster = {.options.forget_after_ms = 30000};
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    refusing_t refusing, measuring;
    cake_store_stats_t stats;
    options.level = CAKE_NONE;
    cluster_open(&cluster, 3, 843, NULL);
    cake_store_t *second = cluster.members[2].store, *third = cluster.members[3].store;
    cluster_cut_off(&cluster, 2, true);
    cluster_cut_off(&cluster, 3, true);
    put_all(&cluster, 1, value, 1);
    assert_int_equal(on(&cluster, 1, "a", "last in the chunk", HOUR_MS), 0);
    put_all(&cluster, 2, value, sizeof value);
    for (uint64_t i = 0; i < LARGE_COUNT; i++) {
        assert_int_equal(cake_store_expire(second, "ks", cake_key_u64(i), 0, &options, NULL), 0);
        assert_int_equal(cake_store_put(second, "ks", cake_key_u64(LARGE_COUNT + i), value, sizeof value, CAKE_NONE),
                         0);
    }
    assert_int_equal(cake_store_put(third, "ks", cake_key_str("first"), value, sizeof value, CAKE_NONE), 0);
    drop_a_tombstone(&cluster, 3);
    connect_nodes(&cluster, 1, 3, true);
    cluster_wait(&cluster, has_reached_3, 60000);
    cluster_cut_off(&cluster, 1, true);
    refuse_documents(cluster.members[3].storage, &refusing, CAKE_EIO);
    refuse_documents(cluster.members[2].storage, &measuring, 0);
    measuring.ops.write = write_and_measure;
    largest_batch = 0;
    connect_nodes(&cluster, 2, 3, true);
    cluster_wait(&cluster, has_reached_2, 60000);
    pass(&cluster, 1);
    assert_in_range(largest_batch, LARGE_BYTES, CAKE__LANE_BATCH_BYTES + LARGE_BYTES);
    assert_int_equal(cake_store_stats(second, &stats), 0);
    assert_int_equal(stats.repairs_finished, 1);
    assert_int_equal(stamp_on(&cluster, 2), stamp_on(&cluster, 3));
    refusing.err = 0;
    cake__world_heal(cluster.world);
    cluster_wait(&cluster, cluster_is_equal, 60000);
    assert_large(third, 2 * (uint64_t)LARGE_COUNT);
    cluster_close(&cluster);
}

/* One run in 256 of version 0.1.0 has an actor that looks like that of a repair. */
static void an_actor_that_overwrites_its_own_write_makes_no_copy(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cake__held_t *keyspace;
    cake__set_change_t *change;
    cluster_open(&cluster, 2, 841, NULL);
    assert_int_equal(put_text(&cluster, 1, "a", "0", CAKE_ALL), 0);
    assert_int_equal(cake__keyspace_find(cluster.members[1].store, cake__slice_str("ks"), false, &keyspace), 0);
    cake__value_t value = {.key = cake__slice_str("a")};
    cake_record_t record;
    cake_id_t id;
    assert_int_equal(cake__key_id(value.key, &id), 0);
    assert_true(cake_orswot_get(keyspace->set, &id, &record));
    assert_int_equal(cake__change_begin(keyspace->set, cake_hlc_unix_ms(record.hlc), &change), 0);
    for (uint64_t seq = 1; seq <= 2; seq++) {
        bool is_known;
        record.dot = (cake_dot_t){UINT64_MAX, seq};
        record.hlc++;
        assert_int_equal(cake__stage_received(change, &record, &value, 1, &is_known), 0);
        assert_true(is_known);
    }
    cake__change_refuse(change);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_first_deadline_stays),
        cmocka_unit_test(read_repair_declines_a_copy_that_would_undo_a_deadline),
        cmocka_unit_test(but_not_for_another_value),
        cmocka_unit_test(nor_for_the_same_value_written_again),
        cmocka_unit_test(one_given_long_before_stays_where_others_have_deadlines),
        cmocka_unit_test(of_two_changes_the_later_stays),
        cmocka_unit_test(also_if_both_are_made_again),
        cmocka_unit_test(one_made_while_the_copy_arrives_stays),
        cmocka_unit_test(of_two_copies_that_of_the_later_stays),
        cmocka_unit_test(large_documents_are_written_anew_in_parts),
        cmocka_unit_test(large_extensions_are_made_again_in_parts),
        cmocka_unit_test(one_answer_leaves_both_records_and_ids),
        cmocka_unit_test(an_actor_that_overwrites_its_own_write_makes_no_copy),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
