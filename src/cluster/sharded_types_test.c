/* Tests of counters and collections in a sharded keyspace. Most nodes have no handle, and serve all the same. */
#include <stdlib.h>

#include <datacake/types.h>

#include "base/slot.h"
#include "cluster/sharded_test.h"
#include "store/documents/lease.h"
#include "types/api/forwarding.h"

#define COUNTERS 24
#define KEY      cake_key_str

typedef struct {
    char text[16];
} name_t;

static name_t name_of(int number)
{
    name_t name;
    snprintf(name.text, sizeof name.text, "key-%05d", number);
    return name;
}

static cake_types_t *open_at(voting_t *voting, int id)
{
    cake_types_t *types;
    assert_int_equal(cake_types_open(store_at(voting, id), "ks", NULL, &types), 0);
    return types;
}

static cake__store_shard_t *shard_at(voting_t *voting, int id, const char *key)
{
    return cake__shard_of_record(sharded_at(voting, id), cake__slice_str(key));
}

static int find_node(voting_t *voting, const char *key, bool is_voter)
{
    int id = 1;
    while (cake__shard_is_local(shard_at(voting, id, key)) != is_voter)
        id++;
    return id;
}

static void drain(voting_t *voting, int through, int id)
{
    cake_cluster_operation_t operation = CAKE_CLUSTER_OPERATION_INIT;
    operation.action = CAKE_CLUSTER_FORGET;
    operation.node_id = (uint16_t)id;
    operation.drain = operation.confirm = true;
    assert_int_equal(cake_cluster_operate(voting->cluster.members[through].node, &operation, NULL), 0);
    cluster_stop(&voting->cluster, id);
}

static int64_t value_of(cake_types_t *types, const char *key)
{
    int64_t value;
    assert_int_equal(cake_counter_get(types, KEY(key), &value), 0);
    return value;
}

typedef struct {
    int calls, errors, uncertain;
    char message[CAKE__SHARD_TEXT_MAX];
} tally_t;

static void on_done(const cake_result_t *result, void *arg)
{
    tally_t *tally = arg;
    tally->calls++;
    tally->errors += result->err != 0;
    tally->uncertain += result->err == CAKE_EUNCERTAIN || result->err == CAKE_ECONSISTENCY;
    if (result->err != 0)
        snprintf(tally->message, sizeof tally->message, "%s", result->message);
}

static void on_value(const cake_result_t *result, int64_t value, void *arg)
{
    on_done(result, arg);
}

/* These callbacks expect the names from name_of(*next) on. */
static int expect_name(int *next, cake_slice_t name)
{
    assert_true(cake__slice_equal(name, cake__slice_str(name_of((*next)++).text)));
    return 0;
}

static int expect_doc(void *next, const cake_doc_t *doc)
{
    return expect_name(next, cake_doc_key(doc));
}

static int expect_listed(void *next, const cake_listed_t *listed)
{
    assert_int_equal(listed->value, *(int *)next);
    return expect_name(next, listed->key);
}

static int expect_scored(void *next, const cake_scored_t *scored)
{
    assert_int_equal(scored->place, *(int *)next);
    assert_true(scored->score == *(int *)next);
    return expect_name(next, scored->member);
}

static int count_listed(void *count, const cake_listed_t *listed)
{
    ++*(int *)count;
    return 0;
}

static void every_record_has_the_slot_of_its_key(void **state)
{
    const cake_slice_t keys[] = {{"a", 1}, {"x{tag}y", 7}, {"\0", 1}, {"a\0\0\xff{\0}", 7}, {"\xffk", 2}};
    for (const cake_slice_t *key = keys; key < keys + CAKE_COUNT_OF(keys); key++) {
        cake__record_key_t record;
        cake__wipe_key_t wipe, lease;
        cake_slice_t document;
        assert_true(cake__document_of(*key, &record, &document));
        assert_int_equal(cake__record_slot(document), cake__slot_of(*key));
        for (cake__key_kind_t kind = CAKE__KEY_STRING; kind <= CAKE__KEY_LIST; kind++) {
            assert_true(cake__prefix_of(kind, *key, &record));
            assert_true(cake__wipe_key(cake__record_bytes(&record), &wipe));
            cake__lease_key(&wipe, &lease);
            assert_int_equal(cake__record_of_name(&record, cake__slice("{other}\0", 8)), 0);
            assert_int_equal(cake__record_slot(cake__record_bytes(&record)), cake__slot_of(*key));
            assert_int_equal(cake__record_slot(cake__slice(wipe.data, wipe.len)), cake__slot_of(*key));
            assert_int_equal(cake__record_slot(cake__slice(lease.data, lease.len)), cake__slot_of(*key));
        }
    }
}

static void use_counter(voting_t *voting, cake_types_t *types)
{
    const cake_edit_t edit = {.key = KEY("k"), .value = "10", .len = 2};
    cake_doc_t *doc = NULL;
    int64_t value;
    uint64_t ends_ms;
    tally_t tally = {0};
    assert_int_equal(cake_counter_get(types, KEY("k"), &value), CAKE_ENOTFOUND);
    assert_int_equal(cake_counter_set(types, KEY("k"), 5, CAKE_QUORUM), 0);
    assert_int_equal(cake_counter_add(types, KEY("k"), -7, CAKE_ALL, &value), 0);
    assert_int_equal(value, -2);
    assert_int_equal(cake_counter_add(types, KEY("k"), INT64_MIN, CAKE_NONE, NULL), CAKE_ETOOBIG);
    assert_int_equal(cake_types_expire(types, CAKE_COUNTER, KEY("k"), 60000, CAKE_QUORUM), 0);
    assert_int_equal(cake_types_ends(types, CAKE_COUNTER, KEY("k"), &ends_ms), 0);
    assert_int_not_equal(ends_ms, 0);
    assert_int_equal(cake_counter_overwrite_async(types, &edit, 1, NULL, on_done, &tally), 0);
    pass_ms(voting, 100);
    assert_int_equal(cake_counter_add(types, KEY("k"), 3, CAKE_NONE, NULL), 0);
    assert_int_equal(cake_store_get(types->store, "ks", KEY("k"), &doc), 0);
    assert_int_equal(cake_counter_sum(types, KEY("k"), &doc), 0);
    assert_string_equal(cake_doc_value(doc).data, "13");
    cake_doc_free(doc);
    assert_int_equal(cake_counter_del(types, KEY("k"), CAKE_ALL), 0);
    assert_int_equal(cake_counter_get(types, KEY("k"), &value), CAKE_ENOTFOUND);
}

/* The values fill several pages. */
static void use_map(cake_types_t *types)
{
    static const char large[100000];
    cake_result_t result;
    cake_doc_t *doc;
    uint64_t size;
    int next = 0;
    for (int i = 0; i < 10; i++)
        assert_int_equal(cake_map_put(types, KEY("k"), KEY(name_of(i).text), large, sizeof large, CAKE_NONE), 0);
    assert_int_equal(cake_map_scan(types, KEY("k"), NULL, expect_doc, &next), 0);
    assert_int_equal(next, 10);
    const cake_scan_t range = {.prefix = {"key", 3}, .after = {"key-00001", 9}, .limit = 7};
    next = 2;
    assert_int_equal(cake_map_scan(types, KEY("k"), &range, expect_doc, &next), 0);
    assert_int_equal(next, 9);

    assert_int_equal(cake_map_expire(types, KEY("k"), KEY("key-00003"), 60000, NULL, NULL), 0);
    assert_int_equal(cake_map_get(types, KEY("k"), KEY("key-00003"), &doc), 0);
    assert_int_equal(cake_doc_value(doc).len, sizeof large);
    assert_int_not_equal(cake_doc_expires(doc), 0);
    cake_edit_t edits[] = {{.key = KEY("new")}, {.key = KEY("key-00003"), .has_condition = true, .expected = 1}};
    assert_int_equal(cake_map_write(types, KEY("k"), edits, 2, NULL, &result), CAKE_ECONFLICT);
    assert_int_equal(result.conflict, 1);
    edits[1].expected = cake_doc_timestamp(doc);
    assert_int_equal(cake_map_write(types, KEY("k"), edits, 2, NULL, &result), 0);
    cake_doc_free(doc);
    assert_int_equal(cake_map_size(types, KEY("k"), &size), 0);
    assert_int_equal(size, 11);
    assert_int_equal(cake_map_clear(types, KEY("k"), CAKE_ALL), 0);
    assert_int_equal(cake_map_get(types, KEY("k"), KEY("new"), &doc), CAKE_ENOTFOUND);
}

static void use_sets_and_list(cake_types_t *types)
{
    const cake_score_range_t range = {.size = sizeof range, .skip = 1, .has_least = true, .least = 1};
    const cake_edit_t item = {.key = KEY("Position-1"), .value = "item", .len = 4};
    uint64_t number;
    double score;
    int next = 2;
    assert_int_equal(cake_set_add(types, KEY("k"), KEY("a"), CAKE_QUORUM), 0);
    assert_int_equal(cake_set_has(types, KEY("k"), KEY("a")), 0);
    assert_int_equal(cake_set_del(types, KEY("k"), KEY("a"), CAKE_ALL), 0);
    assert_int_equal(cake_set_has(types, KEY("k"), KEY("a")), CAKE_ENOTFOUND);
    for (int i = 0; i < 5; i++)
        assert_int_equal(cake_sorted_put(types, KEY("k"), KEY(name_of(i).text), i, CAKE_NONE), 0);
    assert_int_equal(cake_sorted_range(types, KEY("k"), &range, expect_scored, &next), 0);
    assert_int_equal(next, 5);
    assert_int_equal(cake_sorted_place(types, KEY("k"), KEY("key-00001"), true, &number), 0);
    assert_int_equal(number, 3);
    assert_int_equal(cake_sorted_get(types, KEY("k"), KEY("key-00004"), &score), 0);
    assert_true(score == 4);
    assert_int_equal(cake_sorted_clear(types, KEY("k"), CAKE_ALL), 0);
    assert_int_equal(cake_list_write(types, KEY("k"), &item, 1, NULL, NULL), 0);
    assert_int_equal(cake_list_size(types, KEY("k"), &number), 0);
    assert_int_equal(number, 1);
}

/* The handles are older than the sharded keyspace, and the storage backends are read on a thread, as disks are. */
static void every_type_works_on_every_node(void **state)
{
    voting_t voting = {.options.size = sizeof voting.options};
    cake_types_t *handles[5];
    refusing_t disks[5];
    cluster_make_new(&voting.cluster, 4, 1);
    for (int id = 1; id <= 4; id++) {
        refuse_documents(voting.cluster.members[id].storage, &disks[id], 0);
        disks[id].ops.flags &= ~CAKE_STORAGE_INLINE;
        cluster_start(&voting.cluster, id);
    }
    cluster_wait(&voting.cluster, cluster_has_joined, 20000);
    for (int id = 1; id <= 4; id++) {
        open_registers(&voting, id);
        handles[id] = open_at(&voting, id);
    }
    assert_int_equal(create_keyspace(&voting, "ks", 8, 2, NULL), 0);
    for (int is_voter = 0; is_voter <= 1; is_voter++) {
        cake_types_t *types = handles[find_node(&voting, "k", is_voter)];
        use_counter(&voting, types);
        use_map(types);
        use_sets_and_list(types);
    }
    voting_close(&voting);
}

static void listings_merge_all_shards(void **state)
{
    const cake_edit_t item = {.key = KEY("Position-1")};
    const cake_scan_t range = {.prefix = {"key", 3}, .after = {"key-00009", 9}, .limit = 20};
    voting_t voting = {0};
    tally_t tally = {0};
    int next = 0;
    sharded_open(&voting, 3, 2, 1, NULL);
    cake_types_t *types = open_at(&voting, 1);
    for (int i = 0; i < 1200; i++) {
        assert_int_equal(cake_counter_set_async(types, KEY(name_of(i).text), i, CAKE_NONE, on_value, &tally), 0);
        assert_int_equal(cake_list_write_async(types, KEY(name_of(i).text), &item, 1, NULL, on_done, &tally), 0);
    }
    pass_ms(&voting, 500);
    assert_int_equal(tally.calls - tally.errors, 2400);
    assert_int_equal(cake_types_list(types, CAKE_COUNTER, NULL, expect_listed, &next), 0);
    assert_int_equal(next, 1200);
    next = 10;
    assert_int_equal(cake_types_list(types, CAKE_COUNTER, &range, expect_listed, &next), 0);
    assert_int_equal(next, 30);

    uint8_t cursor[CAKE_KEY_MAX];
    size_t len = 0;
    next = 0;
    do
        assert_int_equal(cake_types_unlisted(types, cake__slice("", 0), cursor, &len, count_listed, &next), 0);
    while (len > 0);
    assert_int_equal(next, 1200);
    voting_close(&voting);
}

static void documents_of_several_slots_need_may_split(void **state)
{
    const cake_write_options_t split = {.size = sizeof split, .may_split = true};
    const cake_edit_t edits[] = {{.key = KEY("a")}, {.key = KEY("b")}, {.key = KEY("c")}};
    voting_t voting = {0};
    tally_t tally = {0};
    int64_t value;
    sharded_open(&voting, 3, 8, 1, NULL);
    cake_types_t *types = open_at(&voting, 1);
    for (size_t i = 0; i < 3; i++)
        assert_int_equal(cake_counter_add(types, edits[i].key, 1, CAKE_NONE, NULL), 0);
    assert_int_equal(cake_counter_overwrite_async(types, edits, 3, NULL, on_done, &tally), 0);
    pass_ms(&voting, 100);
    assert_non_null(strstr(tally.message, "must stay in one hash slot"));
    assert_int_equal(value_of(types, "a"), 1);
    assert_int_equal(cake_counter_overwrite_async(types, edits, 3, &split, on_done, &tally), 0);
    pass_ms(&voting, 100);
    assert_int_equal(tally.calls - tally.errors, 1);
    for (size_t i = 0; i < 3; i++)
        assert_int_equal(cake_counter_get(types, edits[i].key, &value), CAKE_ENOTFOUND);
    voting_close(&voting);
}

/* A timer on the node increments the counters in turn, also while the test waits for a drain. */
typedef struct {
    cake_types_t *types;
    cake_timer_t timer;
    int started;
    bool is_stopped;
    tally_t tally;
} load_t;

static void add_next(void *arg)
{
    load_t *load = arg;
    if (load->is_stopped && load->started % COUNTERS == 0)
        return;
    const name_t name = name_of(load->started++ % COUNTERS);
    assert_int_equal(cake_counter_add_async(load->types, KEY(name.text), 1, CAKE_QUORUM, on_value, &load->tally), 0);
    cake__timer_arm_ms(load->types->store->env, &load->timer, 7);
}

static int start_load(void *load)
{
    add_next(load);
    return 0;
}

/* Some shards leave nodes 1 to 3 and return, after their sorted sets have changed. */
static void counters_and_ranks_are_exact_while_shards_move(void **state)
{
    voting_t voting = {0};
    uint64_t size;
    sharded_open(&voting, 3, 6, 2, NULL);
    load_t load = {.types = open_at(&voting, 1), .timer = CAKE_TIMER_INIT(add_next, &load)};
    for (int i = 0; i < COUNTERS; i++) {
        assert_int_equal(cake_sorted_put(load.types, KEY(name_of(i).text), KEY("old"), 1, CAKE_ALL), 0);
        assert_int_equal(cake_sorted_size(load.types, KEY(name_of(i).text), &size), 0);
    }
    assert_int_equal(cake__store_run(store_at(&voting, 1), start_load, &load), 0);
    cake_types_t *newcomer = open_at(&voting, add_node(&voting));
    await_placement(&voting);
    for (int i = 0; i < COUNTERS; i++)
        assert_int_equal(cake_sorted_del(newcomer, KEY(name_of(i).text), KEY("old"), CAKE_ALL), 0);
    pass_ms(&voting, 15000);
    drain(&voting, 1, 4);
    await_placement(&voting);
    load.is_stopped = true;
    pass_ms(&voting, 1000);
    assert_string_equal(load.tally.message, "");
    for (int i = 0; i < COUNTERS; i++) {
        assert_int_equal(value_of(load.types, name_of(i).text), load.started / COUNTERS);
        assert_int_equal(cake_sorted_size(load.types, KEY(name_of(i).text), &size), 0);
        assert_int_equal(size, 0);
    }
    voting_close(&voting);
}

static void an_increment_without_a_reply_counts_at_most_once(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 4, 1, 3, NULL);
    const int origin = find_node(&voting, "k", false);
    cake_types_t *types = open_at(&voting, origin);
    for (int loses_request = 0; loses_request <= 1; loses_request++) {
        tally_t tally = {0};
        assert_int_equal(cake_counter_set(types, KEY("k"), 0, CAKE_ALL), 0);
        pass_ms(&voting, 100);
        for (uint32_t id = 1; id <= 4; id++) {
            if (id != (uint32_t)origin)
                cake__world_cut(voting.cluster.world, loses_request ? (uint32_t)origin : id,
                                loses_request ? id : (uint32_t)origin, true);
        }
        assert_int_equal(cake_counter_add_async(types, KEY("k"), 1, CAKE_QUORUM, on_value, &tally), 0);
        pass_ms(&voting, 2500);
        assert_int_equal(tally.uncertain, 1);
        assert_non_null(strstr(tally.message, "shard 0 of keyspace ks"));
        cluster_cut_off(&voting.cluster, origin, false);
        pass_ms(&voting, 8000);
        assert_int_equal(value_of(types, "k"), loses_request ? 0 : 1);
    }
    voting_close(&voting);
}

/* The first limit has passed when the call starts, and the second one is too close for the timestamp of its write. */
static void a_call_writes_nothing_beyond_its_stamp_limit(void **state)
{
    cluster_t cluster = {0};
    cake_types_t *types;
    const cake_key_t key = KEY("k");
    cluster_open(&cluster, 1, 1, NULL);
    assert_int_equal(cake_types_open(cluster.members[1].store, "ks", NULL, &types), 0);
    const cake_hlc_t ahead = cake_hlc_from_parts(cake__wall_ms(types->store->env) + 100, 0);
    assert_int_equal(cake_node_observe(cluster.members[1].node, ahead), 0);
    for (cake_hlc_t margin = 0; margin <= 1; margin++) {
        cake__call_t *call;
        assert_int_equal(cake__call_create(types, CAKE__KEY_STRING, &key, CAKE_NONE, 0, &call), 0);
        call->run = cake__run_add;
        call->stamp_limit = cake_clock_last(cake_node_clock(cluster.members[1].node)) + margin;
        assert_int_equal(cake__call_wait(call, NULL, NULL), CAKE_EBUSY);
    }
    assert_int_equal(cake_counter_get(types, key, &(int64_t){0}), CAKE_ENOTFOUND);
    cluster_close(&cluster);
}

/* Node 4 writes resets and TTLs, and leaves before it can reclaim them. Its shards return to their earlier replicas. */
static void garbage_is_reclaimed_after_its_writer_has_left(void **state)
{
    voting_t voting = {0};
    cake_store_stats_t stats;
    int count = 0;
    sharded_open(&voting, 3, 4, 3, NULL);
    pass_ms(&voting, 8000);
    cake_types_t *types = open_at(&voting, add_node(&voting));
    await_placement(&voting);
    pass_ms(&voting, 15000);
    for (int i = 0; i < COUNTERS; i++) {
        const name_t name = name_of(i);
        assert_int_equal(cake_counter_add(types, KEY(name.text), 1, CAKE_ALL, NULL), 0);
        assert_int_equal(cake_set_add(types, KEY(name.text), KEY("a"), CAKE_ALL), 0);
        assert_int_equal(cake_types_expire(types, CAKE_SET, KEY(name.text), 200 * (uint64_t)(i + 1), CAKE_ALL), 0);
        assert_int_equal(i % 2 == 0
                             ? cake_counter_del(types, KEY(name.text), CAKE_ALL)
                             : cake_types_expire(types, CAKE_COUNTER, KEY(name.text), 500 * (uint64_t)i, CAKE_ALL),
                         0);
    }
    drain(&voting, 2, 4);
    pass_ms(&voting, 130000); /* The other replicas wait for their turns to finish an expiry (lease.c). */
    types = open_at(&voting, 2);
    assert_int_equal(cake_types_list(types, CAKE_COUNTER, NULL, count_listed, &count), 0);
    assert_int_equal(cake_types_list(types, CAKE_SET, NULL, count_listed, &count), 0);
    assert_int_equal(count, 0);
    for (int id = 1; id <= 3; id++) {
        assert_int_equal(cake_store_stats(store_at(&voting, id), &stats), 0);
        assert_int_equal(stats.live, 0);
        assert_int_equal(stats.tombstones, 0);
    }
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_record_has_the_slot_of_its_key),
        cmocka_unit_test(every_type_works_on_every_node),
        cmocka_unit_test(listings_merge_all_shards),
        cmocka_unit_test(documents_of_several_slots_need_may_split),
        cmocka_unit_test(counters_and_ranks_are_exact_while_shards_move),
        cmocka_unit_test(an_increment_without_a_reply_counts_at_most_once),
        cmocka_unit_test(a_call_writes_nothing_beyond_its_stamp_limit),
        cmocka_unit_test(garbage_is_reclaimed_after_its_writer_has_left),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
