/* Watches from a position: every change once, in order, at the reader's pace, over restarts and on any node. */
#include <stdlib.h>

#include "store/cluster_test.h"
#include "store/documents/keyspace.h"
#include "store/store.h"

#define KEYS 40

/* What an application would keep: the documents as it was told them, and its position. */
typedef struct {
    cake_watch_t *watch;
    cake_position_t position;
    cake_hlc_t stamps[KEYS]; /* of the last change of each; 0: never told */
    bool is_there[KEYS];
    uint64_t told, resets, stop_after;
    cake_hlc_t last;
    bool is_ordered; /* changes have to come in order of stamps: one writer */
} reader_t;

static void on_change(void *arg, const cake_change_t *change)
{
    reader_t *reader = arg;
    if (change->is_reset) {
        reader->resets++;
        memset(reader->stamps, 0, sizeof reader->stamps);
        memset(reader->is_there, 0, sizeof reader->is_there);
        reader->last = 0;
        return;
    }
    char text[16] = {0};
    assert_in_range(change->key.len, 2, sizeof text - 1);
    memcpy(text, change->key.data, change->key.len);
    int key = atoi(text + 1);
    assert_in_range(key, 0, KEYS - 1);
    /* Never an older change. And each only once; but two nodes may have given two writes the same stamp. */
    assert_true(change->timestamp >= reader->stamps[key]);
    assert_true(change->timestamp > reader->stamps[key] || !reader->is_ordered);
    if (reader->is_ordered)
        assert_true(change->timestamp > reader->last);
    reader->last = change->timestamp;
    reader->stamps[key] = change->timestamp;
    reader->is_there[key] = !change->is_delete;
    reader->told++;
    if (reader->stop_after != 0 && reader->told == reader->stop_after) {
        assert_int_equal(cake_watch_position(reader->watch, &reader->position), 0);
        cake_watch_stop(reader->watch);
        reader->watch = NULL;
        reader->stop_after = 0;
    }
}

static void open_watch(cluster_t *cluster, int id, reader_t *reader, uint64_t credit)
{
    cake_watch_options_t options = CAKE_WATCH_OPTIONS_INIT;
    options.keyspace = "ks";
    options.credit = credit;
    cake_position_t position = reader->position; /* the first callback may come before the call returns */
    reader->position = (cake_position_t){0};
    options.position = cake__slice(position.data, position.len);
    assert_int_equal(cake_store_watch_from(cluster->members[id].store, &options, on_change, reader, &reader->watch), 0);
    cake_position_free(&position);
}

static void leave(reader_t *reader)
{
    if (reader->watch == NULL)
        return;
    assert_int_equal(cake_watch_position(reader->watch, &reader->position), 0);
    cake_watch_stop(reader->watch);
    reader->watch = NULL;
}

static void put_key(cluster_t *cluster, int id, int key)
{
    char text[16];
    snprintf(text, sizeof text, "k%d", key);
    assert_int_equal(put_text(cluster, id, text, text, CAKE_NONE), 0);
}

static void delete_key(cluster_t *cluster, int id, int key)
{
    char text[16];
    snprintf(text, sizeof text, "k%d", key);
    assert_int_equal(cake_store_del(cluster->members[id].store, "ks", cake_key_str(text), CAKE_NONE), 0);
}

static void run_for_ms(cluster_t *cluster, uint64_t duration_ms)
{
    cake__world_run_for(cluster->world, duration_ms * CAKE_NS_PER_MS);
}

/* The reader knows exactly what the node has. */
static void assert_knows_all(cluster_t *cluster, int id, const reader_t *reader)
{
    for (int key = 0; key < KEYS; key++) {
        cake_doc_t *doc = NULL;
        char text[16];
        snprintf(text, sizeof text, "k%d", key);
        int err = cake_store_get(cluster->members[id].store, "ks", cake_key_str(text), &doc);
        assert_int_equal(err == 0, reader->is_there[key]);
        if (err == 0)
            assert_int_equal(cake_doc_timestamp(doc), reader->stamps[key]);
        cake_doc_free(doc);
    }
}

static void a_new_watch_begins_with_all_that_is_there(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    reader_t reader = {.is_ordered = true};
    cluster_open(&cluster, 1, 91, NULL);
    for (int i = 0; i < 3 * KEYS; i++)
        put_key(&cluster, 1, i % KEYS);
    delete_key(&cluster, 1, 7);
    open_watch(&cluster, 1, &reader, 0);
    run_for_ms(&cluster, 10);
    assert_int_equal(reader.told, KEYS);
    put_key(&cluster, 1, 3);
    put_key(&cluster, 1, 3);
    delete_key(&cluster, 1, 4);
    assert_int_equal(reader.told, KEYS + 3);
    assert_knows_all(&cluster, 1, &reader);
    leave(&reader);
    cake_position_free(&reader.position);
    cluster_close(&cluster);
}

static void a_watch_may_begin_with_what_is_new(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    reader_t reader = {.is_ordered = true};
    cake_watch_options_t options = CAKE_WATCH_OPTIONS_INIT;
    options.keyspace = "ks";
    options.only_new = true;
    cluster_open(&cluster, 1, 99, NULL);
    for (int key = 0; key < 10; key++)
        put_key(&cluster, 1, key);
    delete_key(&cluster, 1, 7);
    assert_int_equal(cake_store_watch_from(cluster.members[1].store, &options, on_change, &reader, &reader.watch), 0);
    put_key(&cluster, 1, 3); /* before its first turn */
    run_for_ms(&cluster, 10);
    delete_key(&cluster, 1, 4);
    assert_int_equal(reader.told, 2);
    leave(&reader);
    put_key(&cluster, 1, 5);
    open_watch(&cluster, 1, &reader, 0);
    run_for_ms(&cluster, 10);
    assert_int_equal(reader.told, 3);
    assert_true(reader.is_there[3] && reader.is_there[5]);
    leave(&reader);
    cake_position_free(&reader.position);
    cluster_close(&cluster);
}

static void a_reader_that_comes_back_is_told_what_it_missed_and_nothing_else(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    reader_t reader = {.is_ordered = true};
    cluster_open(&cluster, 1, 92, NULL);
    for (int i = 0; i < KEYS; i++)
        put_key(&cluster, 1, i);
    open_watch(&cluster, 1, &reader, 0);
    run_for_ms(&cluster, 10);
    leave(&reader);
    put_key(&cluster, 1, 5);
    put_key(&cluster, 1, 5);
    delete_key(&cluster, 1, 6);
    cluster_crash(&cluster, 1);
    cluster_start(&cluster, 1);
    cluster_wait(&cluster, cluster_has_joined, 20000);
    put_key(&cluster, 1, 8);
    reader.told = 0;
    open_watch(&cluster, 1, &reader, 0);
    run_for_ms(&cluster, 10);
    assert_int_equal(reader.told, 3);
    assert_int_equal(reader.resets, 0);
    assert_knows_all(&cluster, 1, &reader);
    leave(&reader);
    cake_position_free(&reader.position);
    cluster_close(&cluster);
}

/* A slow reader is told no more than its credit. Documents that change meanwhile are told once, with their last
 * change. */
static void a_slow_reader_is_told_no_faster_than_it_asks(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    reader_t reader = {0};
    cluster_open(&cluster, 1, 93, NULL);
    for (int i = 0; i < KEYS; i++)
        put_key(&cluster, 1, i);
    open_watch(&cluster, 1, &reader, 10);
    run_for_ms(&cluster, 10);
    assert_int_equal(reader.told, 10);
    for (int i = 0; i < 1000; i++)
        put_key(&cluster, 1, i % 2);
    run_for_ms(&cluster, 10);
    assert_int_equal(reader.told, 10);
    for (int i = 0; i < 8 && reader.told < KEYS + 2; i++) {
        uint64_t before = reader.told;
        assert_int_equal(cake_watch_grant(reader.watch, 5), 0);
        run_for_ms(&cluster, 10);
        assert_in_range(reader.told, before + 1, before + 5);
    }
    assert_int_equal(reader.told, KEYS + 2);
    assert_int_equal(cake_watch_grant(reader.watch, 100), 0);
    run_for_ms(&cluster, 10);
    assert_int_equal(reader.told, KEYS + 2);
    assert_knows_all(&cluster, 1, &reader);
    leave(&reader);
    cake_position_free(&reader.position);
    cluster_close(&cluster);
}

static void a_position_taken_in_the_middle_of_a_batch_is_exact(void **state)
{
    (void)state;
    static const char *const names[] = {"k1", "k2", "k3", "k4", "k5", "k6"};
    for (uint64_t stop_after = 1; stop_after <= 6; stop_after++) {
        cluster_t cluster = {0};
        reader_t reader = {.stop_after = stop_after};
        cake_item_t items[6];
        cluster_open(&cluster, 1, 94, NULL);
        for (int i = 0; i < 6; i++)
            items[i] = (cake_item_t){cake_key_str(names[i]), "v", 1};
        open_watch(&cluster, 1, &reader, 0);
        run_for_ms(&cluster, 10);
        if (stop_after % 2 == 0) { /* told as it happens, or read afterwards */
            assert_int_equal(cake_store_put_many(cluster.members[1].store, "ks", items, 6, CAKE_NONE), 0);
        } else {
            leave(&reader);
            assert_int_equal(cake_store_put_many(cluster.members[1].store, "ks", items, 6, CAKE_NONE), 0);
            open_watch(&cluster, 1, &reader, 0);
            run_for_ms(&cluster, 10);
        }
        assert_int_equal(reader.told, stop_after);
        put_key(&cluster, 1, 9);
        open_watch(&cluster, 1, &reader, 0);
        run_for_ms(&cluster, 10);
        assert_int_equal(reader.told, 7);
        assert_knows_all(&cluster, 1, &reader);
        leave(&reader);
        cake_position_free(&reader.position);
        cluster_close(&cluster);
    }
}

static bool has_no_tombstones(void *arg)
{
    cluster_t *cluster = arg;
    return cake__list_is_empty(&cluster->members[1].store->purges->with_tombstones);
}

static void a_reader_that_missed_deletes_for_good_begins_anew(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    reader_t reader = {0};
    cluster_open(&cluster, 1, 95, NULL);
    for (int i = 0; i < 10; i++)
        put_key(&cluster, 1, i);
    open_watch(&cluster, 1, &reader, 0);
    run_for_ms(&cluster, 10);
    leave(&reader);
    delete_key(&cluster, 1, 2);
    cluster_wait(&cluster, has_no_tombstones, 30000);
    open_watch(&cluster, 1, &reader, 0);
    run_for_ms(&cluster, 10);
    assert_int_equal(reader.resets, 1);
    assert_int_equal(reader.told, 10 + 9);
    assert_knows_all(&cluster, 1, &reader);
    leave(&reader);
    cake_position_free(&reader.position);
    cluster_close(&cluster);
}

/* The reader stops while it is live, at the end of what it has missed, or in the middle of that. */
static void a_reader_that_was_told_of_a_delete_goes_on_when_the_tombstone_is_gone(void **state)
{
    (void)state;
    for (int way = 0; way < 3; way++) {
        cluster_t cluster = {0};
        reader_t reader = {0};
        cluster_open(&cluster, 1, 95, NULL);
        for (int i = 0; i < 10; i++)
            put_key(&cluster, 1, i);
        open_watch(&cluster, 1, &reader, 0);
        run_for_ms(&cluster, 10);
        if (way == 1)
            leave(&reader);
        if (way < 2)
            reader.stop_after = 11;
        delete_key(&cluster, 1, 2);
        if (way == 2) {
            leave(&reader);
            put_key(&cluster, 1, 3);
            put_key(&cluster, 1, 4);
            reader.stop_after = 12;
        }
        if (way > 0)
            open_watch(&cluster, 1, &reader, 0);
        run_for_ms(&cluster, 10);
        assert_null(reader.watch);
        assert_false(reader.is_there[2]);
        cluster_wait(&cluster, has_no_tombstones, 30000);
        put_key(&cluster, 1, 5);
        open_watch(&cluster, 1, &reader, 0);
        run_for_ms(&cluster, 10);
        assert_int_equal(reader.resets, 0);
        assert_knows_all(&cluster, 1, &reader);
        leave(&reader);
        cake_position_free(&reader.position);
        cluster_close(&cluster);
    }
}

/* It had no credit while a delete came and its tombstone went. Its position has to say that it missed something. */
static void a_reader_that_leaves_after_a_loss_begins_anew(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    reader_t reader = {0};
    cluster_open(&cluster, 1, 15, NULL);
    for (int i = 0; i < 5; i++)
        put_key(&cluster, 1, i);
    open_watch(&cluster, 1, &reader, 5);
    run_for_ms(&cluster, 10);
    put_key(&cluster, 1, 5);
    delete_key(&cluster, 1, 2);
    cluster.members[1].store->options.max_tombstones = 2; /* Purges stop waiting for the stalled reader. */
    run_for_ms(&cluster, 10);
    cluster_wait(&cluster, has_no_tombstones, 300000);
    assert_true(reader.told == 5 && reader.resets == 0);
    leave(&reader);
    open_watch(&cluster, 1, &reader, 0);
    run_for_ms(&cluster, 100);
    assert_int_equal(reader.resets, 1);
    assert_knows_all(&cluster, 1, &reader);
    leave(&reader);
    cake_position_free(&reader.position);
    cluster_close(&cluster);
}

/* Node 2 starts again so often that its earlier runs retire, and G of node 1 is no longer exact. */
static void restart_the_writer_often(cluster_t *cluster)
{
    run_for_ms(cluster, 30000);
    for (int i = 0; i < 25; i++) {
        cluster_crash(cluster, 2);
        run_for_ms(cluster, 100);
        cluster_start(cluster, 2);
        cluster_wait(cluster, cluster_takes_levels, 60000);
        run_for_ms(cluster, 2000);
        put_key(cluster, 2, 3 + i);
    }
    run_for_ms(cluster, 60000);
    cake__held_t *keyspace;
    assert_int_equal(cake__keyspace_find(cluster->members[1].store, cake__slice_str("ks"), false, &keyspace), 0);
    assert_non_null(cake__keyspace_context(keyspace)->retired);
}

static void a_reader_hears_of_a_delete_though_its_writer_has_retired(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    reader_t reader = {0};
    cluster_open(&cluster, 2, 11, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 20000);
    put_key(&cluster, 2, 0);
    run_for_ms(&cluster, 2000);
    open_watch(&cluster, 1, &reader, 1);
    run_for_ms(&cluster, 500);
    assert_true(reader.is_there[0]);
    put_key(&cluster, 2, 1);
    put_key(&cluster, 2, 2);
    delete_key(&cluster, 2, 0);
    run_for_ms(&cluster, 2000);
    assert_int_equal(cake_watch_grant(reader.watch, 1), 0); /* the first of three changes */
    run_for_ms(&cluster, 500);
    assert_int_equal(reader.told, 2);
    leave(&reader);
    restart_the_writer_often(&cluster);
    open_watch(&cluster, 1, &reader, 0);
    run_for_ms(&cluster, 1000);
    assert_int_equal(reader.resets, 1);
    assert_knows_all(&cluster, 1, &reader);
    leave(&reader);
    cake_position_free(&reader.position);
    cluster_close(&cluster);
}

static void a_reader_goes_on_if_nothing_was_deleted_though_writers_have_retired(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    reader_t reader = {0};
    cluster_open(&cluster, 2, 11, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 20000);
    put_key(&cluster, 2, 0);
    run_for_ms(&cluster, 2000);
    open_watch(&cluster, 1, &reader, 0);
    run_for_ms(&cluster, 500);
    leave(&reader);
    restart_the_writer_often(&cluster);
    open_watch(&cluster, 1, &reader, 0);
    run_for_ms(&cluster, 1000);
    assert_int_equal(reader.resets, 0);
    assert_int_equal(reader.told, 1 + 25);
    leave(&reader);
    cake_position_free(&reader.position);
    cluster_close(&cluster);
}

/* Documents come and go all the time, and the reader takes two minutes for those that stay. */
static void a_slow_reader_gets_through_while_documents_are_deleted(void **state)
{
    (void)state;
    for (int silent = 0; silent <= 1; silent++) {
        cluster_t cluster = {0};
        reader_t reader = {0};
        cluster_open(&cluster, 1, 7, NULL);
        for (int i = 0; i < 30; i++)
            put_key(&cluster, 1, i);
        open_watch(&cluster, 1, &reader, 1);
        run_for_ms(&cluster, silent ? 70000 : 0); /* longer than purges wait */
        for (int i = 0; i < 200; i++) {
            put_key(&cluster, 1, 30 + i % 5);
            delete_key(&cluster, 1, 30 + i % 5);
            run_for_ms(&cluster, 4000);
            assert_int_equal(cake_watch_grant(reader.watch, 1), 0);
        }
        assert_int_equal(reader.resets, 0);
        assert_int_equal(cake_watch_grant(reader.watch, 100), 0);
        run_for_ms(&cluster, 1000);
        assert_knows_all(&cluster, 1, &reader);
        leave(&reader);
        cake_position_free(&reader.position);
        cluster_close(&cluster);
    }
}

/* Of many documents, in a storage that never waits. Others have their turns meanwhile. */
typedef struct {
    cake_store_t *store;
    cake_watch_t *watch;
    cake_hlc_t last;
    int told, told_before_answer;
} crowd_t;

static void on_answer(const cake_result_t *result, void *arg)
{
    crowd_t *crowd = arg;
    cake_doc_free(result->docs[0]);
    crowd->told_before_answer = crowd->told;
}

static void on_many(void *arg, const cake_change_t *change)
{
    crowd_t *crowd = arg;
    assert_true(change->timestamp > crowd->last);
    crowd->last = change->timestamp;
    if (crowd->told++ == 0)
        assert_int_equal(cake_store_get_async(crowd->store, "ks", cake_key_u64(1), on_answer, crowd), 0);
}

/* More than fit into one part of a round, of two writers in turn. */
static void a_long_round_comes_in_parts_and_holds_up_nobody(void **state)
{
    (void)state;
    enum { CALLS = 60, ITEMS = 500 };
    cluster_t cluster = {0};
    crowd_t crowd = {0};
    cake_item_t items[ITEMS];
    cake_watch_options_t options = CAKE_WATCH_OPTIONS_INIT;
    cluster_open(&cluster, 2, 12, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 20000);
    for (uint64_t call = 0; call < CALLS; call++) {
        for (uint64_t i = 0; i < ITEMS; i++)
            items[i] = (cake_item_t){cake_key_u64(call * ITEMS + i), "v", 1};
        cake_store_t *store = cluster.members[1 + call % 2].store;
        assert_int_equal(cake_store_put_many(store, "ks", items, ITEMS, CAKE_ALL), 0);
    }
    crowd.store = cluster.members[1].store;
    options.keyspace = "ks";
    options.credit = UINT64_MAX;
    assert_int_equal(cake_store_watch_from(crowd.store, &options, on_many, &crowd, &crowd.watch), 0);
    run_for_ms(&cluster, 1000);
    assert_int_equal(crowd.told, CALLS * ITEMS);
    assert_in_range(crowd.told_before_answer, 1, 1000);
    cake_watch_stop(crowd.watch);
    cluster_close(&cluster);
}

/* A tombstone waits for a reader that has stalled, but only while the keyspace has room. */
static void a_reader_without_credit_holds_purges_up_to_a_limit(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    reader_t reader = {0};
    cluster_open(&cluster, 1, 96, NULL);
    for (int i = 0; i < 10; i++)
        put_key(&cluster, 1, i);
    open_watch(&cluster, 1, &reader, 10);
    run_for_ms(&cluster, 10);
    delete_key(&cluster, 1, 2);
    run_for_ms(&cluster, 200000);
    assert_false(has_no_tombstones(&cluster));
    cluster.members[1].store->options.max_tombstones = 2;
    cluster_wait(&cluster, has_no_tombstones, 40000);
    assert_int_equal(cake_watch_grant(reader.watch, 100), 0);
    run_for_ms(&cluster, 10);
    assert_int_equal(reader.resets, 1);
    assert_knows_all(&cluster, 1, &reader);
    leave(&reader);
    cake_position_free(&reader.position);
    cluster_close(&cluster);
}

static bool one_and_two_have_no_tombstones(void *arg)
{
    cluster_t *cluster = arg;
    return has_no_tombstones(cluster) && cake__list_is_empty(&cluster->members[2].store->purges->with_tombstones);
}

/* Node 3 was away for so long that the others have dropped the tombstone. A repair then removes the document there,
 * which is no write. */
static void a_reader_hears_of_documents_that_a_repair_removes(void **state)
{
    (void)state;
    cluster_t cluster = {.options.forget_after_ms = 20000};
    reader_t reader = {0};
    cluster_open(&cluster, 3, 98, NULL);
    for (int i = 0; i < 10; i++)
        put_key(&cluster, 1, i);
    cluster_wait(&cluster, cluster_is_equal, 20000);
    open_watch(&cluster, 3, &reader, 0);
    run_for_ms(&cluster, 10);
    assert_int_equal(reader.told, 10);
    cake__world_cut_both(cluster.world, 1, 3, true);
    cake__world_cut_both(cluster.world, 2, 3, true);
    run_for_ms(&cluster, 30000); /* the others take it for dead: nothing is queued for it */
    delete_key(&cluster, 1, 2);
    run_for_ms(&cluster, 1000);
    cluster_wait(&cluster, one_and_two_have_no_tombstones, 120000);
    cake__world_heal(cluster.world);
    cluster_wait(&cluster, cluster_is_equal, 60000);
    run_for_ms(&cluster, 100);
    assert_false(reader.is_there[2]);
    assert_in_range(reader.resets, 1, 3);
    assert_knows_all(&cluster, 3, &reader);
    leave(&reader);
    cake_position_free(&reader.position);
    cluster_close(&cluster);
}

/* In base64, as HTTP clients get it. */
static size_t id_bytes(const reader_t *reader)
{
    return (reader->position.len + 2) / 3 * 4;
}

/* The reader moves from node to node, in the middle of what it missed, too. */
static void positions_stay_short_however_often_nodes_restart(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    reader_t reader = {0};
    size_t most = 0;
    cluster_open(&cluster, 5, 13, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 20000);
    for (int i = 0; i < 60; i++) {
        int id = 1 + i % 5, next = 1 + (i + 2) % 5;
        for (int k = 0; k < 5; k++)
            put_key(&cluster, 1 + k, (i + k) % KEYS);
        delete_key(&cluster, next, (i + 7) % KEYS);
        run_for_ms(&cluster, 1000);
        open_watch(&cluster, next, &reader, 0);
        reader.stop_after = i % 2 == 0 ? reader.told + 2 : 0;
        run_for_ms(&cluster, 100);
        leave(&reader);
        most = id_bytes(&reader) > most ? id_bytes(&reader) : most;
        cluster_crash(&cluster, id);
        cluster_start(&cluster, id);
        cluster_wait(&cluster, cluster_takes_levels, 60000);
        run_for_ms(&cluster, i % 20 == 19 ? 30000 : 2000);
    }
    print_message("%zu bytes at most, %u resets\n", most, (unsigned)reader.resets);
    assert_in_range(most, 1, 199);
    open_watch(&cluster, 1, &reader, 0);
    run_for_ms(&cluster, 6000);
    assert_knows_all(&cluster, 1, &reader);
    leave(&reader);
    cake_position_free(&reader.position);
    cluster_close(&cluster);
}

/* A node that catches up has holes, perhaps millions of them. */
static void a_position_is_short_while_its_node_catches_up(void **state)
{
    (void)state;
    for (int is_released = 0; is_released <= 1; is_released++) {
        cluster_t cluster = {0};
        reader_t reader = {0};
        cake__held_t *keyspace;
        cluster.members[1].is_released = is_released;
        cluster_open(&cluster, 1, 14, NULL);
        put_key(&cluster, 1, 1);
        delete_key(&cluster, 1, 1);
        put_key(&cluster, 1, 2);
        assert_int_equal(cake__keyspace_find(cluster.members[1].store, cake__slice_str("ks"), false, &keyspace), 0);
        for (uint64_t i = 1; i <= 10000; i++) {
            const cake_record_t record = {cake_id_of_u64(i), i << 16, {9, 2 * i}, true};
            assert_int_equal(cake_orswot_receive(keyspace->set, UINT64_C(1) << 40, &record, CAKE_SOURCE_EAGER, NULL),
                             0);
        }
        open_watch(&cluster, 1, &reader, 1);
        run_for_ms(&cluster, 100);
        leave(&reader);
        assert_in_range(reader.position.len, 1, 200);
        cake_position_free(&reader.position);
        cluster_close(&cluster);
    }
}

static void bytes_that_are_no_position_are_refused(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    reader_t reader = {0};
    cake_watch_options_t options = CAKE_WATCH_OPTIONS_INIT;
    cake_watch_t *watch;
    cluster_open(&cluster, 1, 97, NULL);
    cake_store_t *store = cluster.members[1].store;
    for (int i = 0; i < 10; i++)
        put_key(&cluster, 1, i);
    open_watch(&cluster, 1, &reader, 3);
    run_for_ms(&cluster, 10);
    leave(&reader);
    options.keyspace = "ks";
    for (size_t len = 1; len < reader.position.len; len++) {
        options.position = cake__slice(reader.position.data, len);
        assert_int_equal(cake_store_watch_from(store, &options, on_change, &reader, &watch), CAKE_EPARSE);
        assert_null(watch);
    }
    options.position = cake__slice(reader.position.data, reader.position.len);
    options.keyspace = "other";
    assert_int_equal(cake_store_watch_from(store, &options, on_change, &reader, &watch), CAKE_EINVAL);
    ((uint8_t *)reader.position.data)[0] = 9;
    options.keyspace = "ks";
    assert_int_equal(cake_store_watch_from(store, &options, on_change, &reader, &watch), CAKE_EVERSION);
    cake_position_free(&reader.position);
    cluster_close(&cluster);
}

static void end_the_other(void *arg, const cake_change_t *change)
{
    reader_t *other = arg;
    (void)change;
    cake_watch_stop(other->watch);
    other->watch = NULL;
}

/* The other reader is the next one that would be told. */
static void a_reader_may_end_another_one(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    reader_t other = {0};
    cake_watch_options_t options = CAKE_WATCH_OPTIONS_INIT;
    cake_watch_t *watch;
    options.keyspace = "ks";
    cluster_open(&cluster, 1, 98, NULL);
    assert_int_equal(cake_store_watch_from(cluster.members[1].store, &options, end_the_other, &other, &watch), 0);
    open_watch(&cluster, 1, &other, 0);
    run_for_ms(&cluster, 10);
    put_key(&cluster, 1, 1);
    assert_null(other.watch);
    assert_int_equal(other.told, 0);
    put_key(&cluster, 1, 2);
    cake_watch_stop(watch);
    cluster_close(&cluster);
}

/* A storage that cannot read for a while. */
static cake_storage_ops_t unreadable;

static int fail_to_fetch(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                         cake_row_fn fn, void *arg)
{
    (void)storage, (void)keyspace, (void)ids, (void)count, (void)fn, (void)arg;
    return CAKE_EIO;
}

/* Even if nothing more is written. */
static void a_reader_goes_on_when_the_disk_reads_again(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    reader_t reader = {0};
    cluster_open(&cluster, 1, 99, NULL);
    cake_storage_t *storage = cluster.members[1].storage;
    const cake_storage_ops_t *ops = storage->ops;
    put_key(&cluster, 1, 1);
    unreadable = *ops;
    unreadable.fetch = fail_to_fetch;
    storage->ops = &unreadable;
    open_watch(&cluster, 1, &reader, 0);
    run_for_ms(&cluster, 100);
    assert_int_equal(reader.told, 0);
    storage->ops = ops;
    run_for_ms(&cluster, 2000);
    assert_int_equal(reader.told, 1);
    leave(&reader);
    cake_position_free(&reader.position);
    cluster_close(&cluster);
}

/* All nodes write. Readers leave and come back on any node, with any credit. Nodes crash and start again. */
static void readers_that_wander_end_with_exactly_what_is_there(void **state)
{
    (void)state;
    uint64_t seeds = getenv("DATACAKE_WATCH_SEEDS") != NULL ? strtoull(getenv("DATACAKE_WATCH_SEEDS"), NULL, 10) : 15;
    for (uint64_t seed = 1; seed <= seeds; seed++) {
        cluster_t cluster = {0};
        reader_t readers[3] = {{0}};
        int at[3] = {0};
        cluster_open(&cluster, 3, 1000 + seed, NULL);
        for (int step = 0; step < 400; step++) {
            uint64_t draw = cake__world_draw(cluster.world);
            int id = 1 + (int)(draw >> 8 & 255) % 3, which = (int)(draw >> 16 & 255) % 3,
                key = (int)(draw >> 24 & 255) % KEYS;
            if (draw % 16 < 9)
                put_key(&cluster, id, key);
            else if (draw % 16 < 12)
                delete_key(&cluster, id, key);
            else if (draw % 16 == 12)
                run_for_ms(&cluster, (draw >> 44) % 6 == 0 ? (draw >> 32) % 90000 : (draw >> 32) % 500);
            else if (draw % 64 == 13) {
                for (int i = 0; i < 3; i++) {
                    if (at[i] == id)
                        leave(&readers[i]);
                }
                cluster_crash(&cluster, id);
                cluster_start(&cluster, id);
                cluster_wait(&cluster, cluster_has_joined, 20000);
            } else if (draw % 64 == 29 && seed % 2 == 0) {
                assert_int_equal(cake_store_drop(cluster.members[id].store, "ks", NULL, NULL), 0);
            } else if (readers[which].watch == NULL) {
                at[which] = id;
                open_watch(&cluster, id, &readers[which], 1 + (draw >> 40) % 30);
            } else if (draw % 16 == 14) {
                leave(&readers[which]);
            } else {
                assert_int_equal(cake_watch_grant(readers[which].watch, 1 + (draw >> 40) % 20), 0);
            }
        }
        cluster_wait(&cluster, cluster_is_equal, 60000);
        for (int i = 0; i < 3; i++) {
            leave(&readers[i]);
            open_watch(&cluster, 1 + i, &readers[i], 100000);
            run_for_ms(&cluster, 70000); /* longer than tombstones stay, and than a position is waited for */
            assert_knows_all(&cluster, 1 + i, &readers[i]);
            leave(&readers[i]);
            cake_position_free(&readers[i].position);
        }
        cluster_close(&cluster);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_new_watch_begins_with_all_that_is_there),
        cmocka_unit_test(a_watch_may_begin_with_what_is_new),
        cmocka_unit_test(a_reader_that_comes_back_is_told_what_it_missed_and_nothing_else),
        cmocka_unit_test(a_slow_reader_is_told_no_faster_than_it_asks),
        cmocka_unit_test(a_position_taken_in_the_middle_of_a_batch_is_exact),
        cmocka_unit_test(a_reader_that_missed_deletes_for_good_begins_anew),
        cmocka_unit_test(a_reader_that_was_told_of_a_delete_goes_on_when_the_tombstone_is_gone),
        cmocka_unit_test(a_long_round_comes_in_parts_and_holds_up_nobody),
        cmocka_unit_test(a_reader_without_credit_holds_purges_up_to_a_limit),
        cmocka_unit_test(a_reader_that_leaves_after_a_loss_begins_anew),
        cmocka_unit_test(a_reader_hears_of_a_delete_though_its_writer_has_retired),
        cmocka_unit_test(a_reader_goes_on_if_nothing_was_deleted_though_writers_have_retired),
        cmocka_unit_test(a_slow_reader_gets_through_while_documents_are_deleted),
        cmocka_unit_test(a_reader_hears_of_documents_that_a_repair_removes),
        cmocka_unit_test(positions_stay_short_however_often_nodes_restart),
        cmocka_unit_test(a_position_is_short_while_its_node_catches_up),
        cmocka_unit_test(bytes_that_are_no_position_are_refused),
        cmocka_unit_test(a_reader_may_end_another_one),
        cmocka_unit_test(a_reader_goes_on_when_the_disk_reads_again),
        cmocka_unit_test(readers_that_wander_end_with_exactly_what_is_there),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
