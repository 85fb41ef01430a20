/* Promises of documents with a deadline. */
#include <stdlib.h>

#include "store/cluster_test.h"
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"

#define LONG_KEY "a key that is longer than an id can hold, as the tokens of sessions are"

static int put_for(cluster_t *cluster, int id, const char *key, uint64_t ttl_ms, cake_consistency_t level)
{
    const cake_edit_t edit = {.key = cake_key_str(key), .value = "value", .len = 5, .ttl_ms = ttl_ms};
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = level;
    return cake_store_write(cluster->members[id].store, "ks", &edit, 1, &options, NULL);
}

static int read_here(cluster_t *cluster, int id, const char *key)
{
    cake_doc_t *doc = NULL;
    int err = cake_store_get(cluster->members[id].store, "ks", cake_key_str(key), &doc);
    if (err == 0)
        assert_memory_equal(cake_doc_value(doc).data, "value", 6);
    cake_doc_free(doc);
    return err;
}

static int read_at_quorum(cluster_t *cluster, int id, const char *key)
{
    cake_doc_t *doc = NULL;
    int err = cake_store_get_at(cluster->members[id].store, "ks", cake_key_str(key), CAKE_QUORUM, &doc);
    cake_doc_free(doc);
    return err;
}

static int count_doc(void *count, const cake_doc_t *doc)
{
    (void)doc;
    ++*(int *)count;
    return 0;
}

static int count_scanned(cluster_t *cluster, int id)
{
    int count = 0;
    assert_int_equal(cake_store_scan(cluster->members[id].store, "ks", NULL, count_doc, &count), 0);
    return count;
}

static cake_store_stats_t stats_of(cluster_t *cluster, int id)
{
    cake_store_stats_t stats;
    assert_int_equal(cake_store_stats(cluster->members[id].store, &stats), 0);
    return stats;
}

static void a_document_is_gone_everywhere_at_its_deadline(void **state)
{
    static const char *const keys[] = {"a", LONG_KEY};
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 3, 601, NULL);
    assert_int_equal(put_text(&cluster, 1, "stays", "value", CAKE_ALL), 0);
    for (int i = 0; i < 2; i++)
        assert_int_equal(put_for(&cluster, 1 + i, keys[i], 60000, CAKE_ALL), 0);
    cake__world_run_for(cluster.world, 59 * SECOND_NS);
    for (int id = 1; id <= 3; id++) {
        cake_doc_t *doc;
        assert_int_equal(cake_store_get(cluster.members[id].store, "ks", cake_key_str("a"), &doc), 0);
        uint64_t written_ms = cake_hlc_unix_ms(cake_doc_timestamp(doc));
        assert_int_equal(cake_doc_expires(doc), written_ms + 60000);
        cake_doc_free(doc);
        assert_int_equal(count_scanned(&cluster, id), 3);
    }
    cake_store_stats_t before = stats_of(&cluster, 1);
    cake__world_run_for(cluster.world, 2 * SECOND_NS);
    for (int id = 1; id <= 3; id++) {
        for (int i = 0; i < 2; i++) {
            assert_int_equal(read_here(&cluster, id, keys[i]), CAKE_ENOTFOUND);
            assert_int_equal(read_at_quorum(&cluster, id, keys[i]), CAKE_ENOTFOUND);
        }
        assert_int_equal(count_scanned(&cluster, id), 1);
        assert_int_equal(read_here(&cluster, id, "stays"), 0);
        assert_int_equal(stats_of(&cluster, id).live, 1);
    }
    cake_store_stats_t after = stats_of(&cluster, 1);
    assert_int_equal(after.batches_sent, before.batches_sent); /* nothing is sent when it comes */
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    for (int id = 1; id <= 3; id++)
        assert_int_equal(stats_of(&cluster, id).tombstones, 0); /* and nothing is left */
    assert_true(cluster_is_equal(&cluster));
    cluster_close(&cluster);
}

static void a_later_write_has_its_own_deadline_or_none(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 2, 602, NULL);
    assert_int_equal(put_for(&cluster, 1, "a", 5000, CAKE_ALL), 0);
    assert_int_equal(put_for(&cluster, 1, "b", 5000, CAKE_ALL), 0);
    assert_int_equal(put_text(&cluster, 2, "a", "value", CAKE_ALL), 0);
    assert_int_equal(put_for(&cluster, 2, "b", 60000, CAKE_ALL), 0);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    for (int id = 1; id <= 2; id++) {
        assert_int_equal(read_here(&cluster, id, "a"), 0);
        assert_int_equal(read_here(&cluster, id, "b"), 0);
    }
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    for (int id = 1; id <= 2; id++) {
        assert_int_equal(read_here(&cluster, id, "a"), 0);
        assert_int_equal(read_here(&cluster, id, "b"), CAKE_ENOTFOUND);
    }
    cluster_close(&cluster);
}

/* One node is down when the deadline comes, another joins afterwards. */
static void who_was_away_or_is_new_does_not_bring_it_back(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 3, 603, NULL);
    assert_int_equal(put_for(&cluster, 1, "a", 20000, CAKE_ALL), 0);
    assert_int_equal(put_for(&cluster, 1, LONG_KEY, 100000, CAKE_ALL), 0);
    cluster_crash(&cluster, 3);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    cluster_add(&cluster);
    cluster_start(&cluster, 3);
    cluster_start(&cluster, 4);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    for (int id = 1; id <= 4; id++) {
        assert_int_equal(read_here(&cluster, id, "a"), CAKE_ENOTFOUND);
        assert_int_equal(read_here(&cluster, id, LONG_KEY), 0);
    }
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    for (int id = 1; id <= 4; id++) {
        assert_int_equal(read_here(&cluster, id, LONG_KEY), CAKE_ENOTFOUND);
        assert_int_equal(stats_of(&cluster, id).live, 0);
        assert_int_equal(stats_of(&cluster, id).tombstones, 0);
    }
    cluster_close(&cluster);
}

static void to_a_condition_it_is_gone(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 1, 604, NULL);
    cake_store_t *store = cluster.members[1].store;
    for (int i = 0; i < 50; i++) { /* however long ago the deadline was */
        assert_int_equal(put_for(&cluster, 1, "a", 1000, CAKE_NONE), 0);
        assert_int_equal(cake_store_put_if(store, "ks", cake_key_str("a"), "b", 1, 0, CAKE_NONE), CAKE_ECONFLICT);
        cake__world_run_for(cluster.world, SECOND_NS + (uint64_t)i * 7000000);
        assert_int_equal(cake_store_put_if(store, "ks", cake_key_str("a"), "b", 1, 0, CAKE_NONE), 0);
        assert_int_equal(cake_store_del(store, "ks", cake_key_str("a"), CAKE_NONE), 0);
    }
    cluster_close(&cluster);
}

typedef struct {
    int puts, expired, resets, others;
    uint64_t expires_ms;
} told_t;

static void on_change(void *arg, const cake_change_t *change)
{
    told_t *told = arg;
    bool is_ours = cake__slice_equal(change->key, cake__slice_str("a")) ||
                   cake__slice_equal(change->key, cake__slice_str(LONG_KEY));
    told->puts += is_ours && !change->is_delete && cake__slice_equal(change->value, cake__slice_str("value"));
    told->expired += is_ours && change->is_delete && change->is_expired;
    told->resets += change->is_reset;
    told->others += !is_ours && !change->is_reset;
    told->expires_ms = change->is_delete ? told->expires_ms : change->expires_ms;
}

static void watches_are_told_once_on_each_node(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 2, 605, NULL);
    told_t plain[3] = {0}, from[3] = {0};
    cake_watch_t *watches[6];
    for (int id = 1; id <= 2; id++) {
        cake_watch_options_t options = CAKE_WATCH_OPTIONS_INIT;
        options.keyspace = "ks";
        cake_store_t *store = cluster.members[id].store;
        assert_int_equal(cake_store_watch(store, NULL, on_change, &plain[id], &watches[id]), 0);
        assert_int_equal(cake_store_watch_from(store, &options, on_change, &from[id], &watches[id + 3]), 0);
    }
    assert_int_equal(put_for(&cluster, 1, "a", 5000, CAKE_ALL), 0);
    assert_int_equal(put_for(&cluster, 1, LONG_KEY, 5000, CAKE_ALL), 0);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    for (int id = 1; id <= 2; id++) {
        const told_t *told[] = {&plain[id], &from[id]};
        for (int i = 0; i < 2; i++) {
            assert_int_equal(told[i]->puts, 2);
            assert_int_equal(told[i]->expired, 2);
            assert_int_equal(told[i]->others, 0);
            assert_true(told[i]->expires_ms > 0);
        }
        cake_watch_stop(watches[id]);
        cake_watch_stop(watches[id + 3]);
    }
    cluster_close(&cluster);
}

static void begin_watch(cluster_t *cluster, const cake_position_t *from, uint64_t credit, told_t *told,
                        cake_watch_t **watch)
{
    cake_watch_options_t options = CAKE_WATCH_OPTIONS_INIT;
    options.keyspace = "ks";
    options.credit = credit;
    if (from != NULL)
        options.position = cake__slice(from->data, from->len);
    *told = (told_t){0};
    assert_int_equal(cake_store_watch_from(cluster->members[1].store, &options, on_change, told, watch), 0);
}

/* One that waits for its reader hears of it later; one that comes back begins anew, if there was any. */
static void no_watch_misses_the_end_of_a_document(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 1, 608, NULL);
    cake_watch_t *watch;
    cake_position_t position = {0};
    told_t told;
    begin_watch(&cluster, NULL, 1, &told, &watch);
    assert_int_equal(put_for(&cluster, 1, "a", 5000, CAKE_NONE), 0);
    cake__world_run_for(cluster.world, 9 * SECOND_NS);
    assert_int_equal(told.puts, 1);
    assert_int_equal(told.expired, 0);
    assert_int_equal(cake_watch_grant(watch, 100), 0);
    assert_int_equal(put_for(&cluster, 1, LONG_KEY, 5000, CAKE_NONE), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(told.puts, 2);
    assert_int_equal(told.expired, 1);
    assert_int_equal(cake_watch_position(watch, &position), 0);
    cake_watch_stop(watch);
    begin_watch(&cluster, &position, 100, &told, &watch);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(told.resets, 0);
    cake_watch_stop(watch);
    cake__world_run_for(cluster.world, 9 * SECOND_NS);
    begin_watch(&cluster, &position, 100, &told, &watch);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(told.resets, 1);
    assert_int_equal(told.puts, 0);
    cake_watch_stop(watch);
    cake_position_free(&position);
    cluster_close(&cluster);
}

static void on_refused(const cake_result_t *result, void *arg)
{
    assert_int_equal(result->err, CAKE_EVERSION);
    snprintf(arg, 128, "%s", result->message);
}

static void a_released_node_is_named(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster.members[2].is_released = true;
    cluster_open(&cluster, 2, 606, NULL);
    cake__world_run_for(cluster.world, 3 * SECOND_NS);
    char why[128] = "";
    const cake_edit_t edit = {.key = cake_key_str("a"), .value = "value", .len = 5, .ttl_ms = 1000};
    assert_int_equal(cake_store_write_async(cluster.members[1].store, "ks", &edit, 1, NULL, on_refused, why), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_string_equal(why, "node 2 (0.1.0) does not support documents with a TTL: upgrade that node");
    assert_int_equal(read_here(&cluster, 1, "a"), CAKE_ENOTFOUND);
    cluster_close(&cluster);
}

static void impossible_deadlines_are_refused(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 1, 607, NULL);
    const cake_edit_t edit = {.key = cake_key_str("a"), .is_delete = true, .ttl_ms = 1000};
    assert_int_equal(put_for(&cluster, 1, "a", CAKE_TTL_MAX_MS + 1, CAKE_NONE), CAKE_EINVAL);
    assert_int_equal(cake_store_write(cluster.members[1].store, "ks", &edit, 1, NULL, NULL), CAKE_EINVAL);
    assert_int_equal(put_for(&cluster, 1, "a", CAKE_TTL_MAX_MS, CAKE_NONE), 0);
    assert_int_equal(read_here(&cluster, 1, "a"), 0);
    cluster_close(&cluster);
}

typedef struct {
    int told, wrong;
    bool is_gone;
} last_t;

static void on_last(void *arg, const cake_change_t *change)
{
    last_t *last = arg;
    last->told++;
    last->is_gone = change->is_delete;
}

/* A storage whose calls take time, as those on disks do. */
static void make_slow(cluster_t *cluster, int id, refusing_t *slow)
{
    refuse_documents(cluster->members[id].storage, slow, 0);
    slow->ops.flags &= ~(uint32_t)CAKE_STORAGE_INLINE;
}

static void a_document_written_again_is_not_told_as_gone(void **state)
{
    (void)state;
    cluster_t cluster;
    refusing_t slow;
    last_t plain = {0}, from = {0};
    cake_watch_t *watches[2];
    cluster_make_new(&cluster, 1, 609);
    make_slow(&cluster, 1, &slow);
    cluster.count = 1;
    cluster_start(&cluster, 1);
    cluster_wait(&cluster, cluster_has_joined, 20000);
    cake_store_t *store = cluster.members[1].store;
    cake_watch_options_t options = CAKE_WATCH_OPTIONS_INIT;
    options.keyspace = "ks";
    assert_int_equal(cake_store_watch(store, NULL, on_last, &plain, &watches[0]), 0);
    assert_int_equal(cake_store_watch_from(store, &options, on_last, &from, &watches[1]), 0);
    for (int i = 0; i < 200; i++) {
        assert_int_equal(put_for(&cluster, 1, LONG_KEY, 1000, CAKE_NONE), 0);
        cake__world_run_for(cluster.world, SECOND_NS);
        assert_int_equal(put_text(&cluster, 1, LONG_KEY, "value", CAKE_NONE), 0);
        cake__world_run_for(cluster.world, SECOND_NS);
        plain.wrong += plain.is_gone;
        from.wrong += from.is_gone;
    }
    assert_int_equal(plain.wrong + from.wrong, 0);
    cake_watch_stop(watches[0]);
    cake_watch_stop(watches[1]);
    cluster_close(&cluster);
}

/* The other node is down, so that the tombstone stays. */
static void who_comes_back_hears_of_a_long_key(void **state)
{
    static const char *const keys[] = {"a", LONG_KEY};
    (void)state;
    for (int i = 0; i < 2; i++) {
        cluster_t cluster = {0};
        cluster_open(&cluster, 2, 610, NULL);
        cake_watch_t *watch;
        cake_position_t position = {0};
        told_t told;
        begin_watch(&cluster, NULL, 100, &told, &watch);
        assert_int_equal(put_for(&cluster, 1, keys[i], 5000, CAKE_ALL), 0);
        cake__world_run_for(cluster.world, SECOND_NS);
        assert_int_equal(told.puts, 1);
        assert_int_equal(cake_watch_position(watch, &position), 0);
        cake_watch_stop(watch);
        cluster_crash(&cluster, 2);
        cake__world_run_for(cluster.world, 9 * SECOND_NS);
        begin_watch(&cluster, &position, 100, &told, &watch);
        cake__world_run_for(cluster.world, SECOND_NS);
        assert_int_equal(told.resets, 1);
        cake_watch_stop(watch);
        cake_position_free(&position);
        cluster_close(&cluster);
    }
}

/* Its tombstone may be dropped at once, and the key is only in the storage. */
static void the_key_is_read_before_the_tombstone_is_dropped(void **state)
{
    (void)state;
    const cake__faults_t faults = {.lane_stall_rate = 0.5, .lane_stall_max_ns = 15 * SECOND_NS};
    cluster_t cluster;
    refusing_t slow;
    told_t told = {0};
    cake_watch_t *watch;
    cluster_make_new(&cluster, 2, 614);
    cluster.options.tombstone_min_age_ms = 100;
    make_slow(&cluster, 1, &slow);
    cluster.count = 2;
    cluster_start(&cluster, 1);
    cluster_start(&cluster, 2);
    cluster_wait(&cluster, cluster_takes_levels, 20000);
    assert_int_equal(cake_store_watch(cluster.members[1].store, NULL, on_change, &told, &watch), 0);
    cake__world_set_faults(cluster.world, &faults);
    for (int i = 1; i <= 100; i++) {
        assert_int_equal(put_for(&cluster, 1, LONG_KEY, 5000, CAKE_NONE), 0);
        cake__world_run_for(cluster.world, 60 * SECOND_NS);
        assert_int_equal(told.puts, i);
        assert_int_equal(told.expired, i);
    }
    cake_watch_stop(watch);
    cluster_close(&cluster);
}

static int fail_to_fetch(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                         cake_row_fn fn, void *arg)
{
    (void)storage, (void)keyspace, (void)ids, (void)count, (void)fn, (void)arg;
    return CAKE_EIO;
}

static void a_watch_begins_anew_if_the_key_cannot_be_read(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    refusing_t failing;
    cake_watch_t *watch;
    told_t told;
    cluster_open(&cluster, 1, 615, NULL);
    refuse_documents(cluster.members[1].storage, &failing, 0);
    begin_watch(&cluster, NULL, 100, &told, &watch);
    assert_int_equal(put_for(&cluster, 1, LONG_KEY, 5000, CAKE_NONE), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(told.puts, 1);
    failing.ops.fetch = fail_to_fetch;
    cake__world_run_for(cluster.world, 9 * SECOND_NS);
    failing.ops.fetch = failing.inner->fetch;
    cake__world_run_for(cluster.world, 9 * SECOND_NS);
    assert_int_equal(told.resets, 1);
    assert_int_equal(told.puts, 1);
    cake_watch_stop(watch);
    cluster_close(&cluster);
}

static void a_watch_that_nobody_reads_takes_bounded_room(void **state)
{
    (void)state;
    cluster_t cluster = {.options = {.size = sizeof(cake_store_options_t), .max_tombstones = 20000}};
    cluster_open(&cluster, 1, 612, NULL);
    cake__heap_stats_t before, after;
    cake_watch_t *watch;
    told_t told;
    begin_watch(&cluster, NULL, 1, &told, &watch);
    char key[501];
    memset(key, 'k', sizeof key);
    key[500] = 0;
    assert_int_equal(put_for(&cluster, 1, "first", 86400000, CAKE_NONE), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    cake__host_heap_stats(cluster.members[1].host, &before);
    for (int i = 0; i < 20000; i++) {
        snprintf(key, 10, "%09d", i);
        key[9] = 'k';
        assert_int_equal(put_for(&cluster, 1, key, 1, CAKE_NONE), 0);
    }
    cake__world_run_for(cluster.world, 90 * SECOND_NS);
    cake__host_heap_stats(cluster.members[1].host, &after);
    assert_in_range(after.live_bytes, 0, before.live_bytes + (12u << 20));
    assert_int_equal(cake_watch_grant(watch, 1000), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(told.resets, 1);
    cake_watch_stop(watch);
    cluster_close(&cluster);
}

/* The position comes from a node that has a later write of the document. */
static void a_watch_that_is_ahead_is_not_told_what_it_knows_better(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cake_watch_options_t options = CAKE_WATCH_OPTIONS_INIT;
    cake_position_t position = {0};
    cake_watch_t *watch;
    told_t told = {0};
    cluster_open(&cluster, 2, 616, NULL);
    assert_int_equal(put_for(&cluster, 1, "a", 3000, CAKE_ALL), 0);
    cake__world_cut_both(cluster.world, 1, 2, true);
    assert_int_equal(put_text(&cluster, 2, "a", "value", CAKE_NONE), 0);
    options.keyspace = "ks";
    assert_int_equal(cake_store_watch_from(cluster.members[2].store, &options, on_change, &told, &watch), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(told.puts, 1);
    assert_int_equal(cake_watch_position(watch, &position), 0);
    cake_watch_stop(watch);
    begin_watch(&cluster, &position, 100, &told, &watch);
    cake__world_run_for(cluster.world, 3 * SECOND_NS);
    assert_int_equal(told.expired, 0);
    cake__world_heal(cluster.world);
    cake__world_run_for(cluster.world, 40 * SECOND_NS);
    assert_int_equal(told.expired, 0);
    assert_int_equal(told.puts, told.resets);
    cake_watch_stop(watch);
    cake_position_free(&position);
    cluster_close(&cluster);
}

static void documents_that_are_renewed_take_no_more_room(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    char key[16];
    cluster_open(&cluster, 1, 611, NULL);
    const cake__expiry_t *expiry = cluster.members[1].store->expiry;
    for (int i = 0; i < 20000; i++) {
        snprintf(key, sizeof key, "%d", i % 100);
        assert_int_equal(put_for(&cluster, 1, key, 3600000 + cake__world_draw(cluster.world) % 3600000, CAKE_NONE), 0);
    }
    assert_in_range(expiry->count, 100, 300);
    for (size_t i = 1; i < expiry->count; i++)
        assert_true(expiry->deadlines[i].at >= expiry->deadlines[(i - 1) / 2].at);
    cake__world_run_for(cluster.world, 7200 * SECOND_NS);
    assert_int_equal(stats_of(&cluster, 1).live, 0);
    assert_int_equal(expiry->count, 0);
    cluster_close(&cluster);
}

/* Each turn of the loop takes some of them. To a condition they are gone all the same. */
static void many_deadlines_at_once_delay_no_write(void **state)
{
    (void)state;
    enum { COUNT = 50000 };
    static cake_edit_t edits[COUNT];
    static char keys[COUNT][8];
    cluster_t cluster = {0};
    cluster_open(&cluster, 1, 613, NULL);
    cake_store_t *store = cluster.members[1].store;
    for (int i = 0; i < COUNT; i++) {
        snprintf(keys[i], sizeof keys[i], "%d", i);
        edits[i] = (cake_edit_t){.key = cake_key_str(keys[i]), .value = "value", .len = 5, .ttl_ms = 3600000};
    }
    assert_int_equal(cake_store_write(store, "ks", edits, COUNT, NULL, NULL), 0);
    cake__world_jump_clock(cluster.world, 3700000);
    assert_int_equal(put_text(&cluster, 1, "other", "value", CAKE_NONE), 0);
    for (int i = COUNT - 1; i > 0; i /= 2)
        assert_int_equal(cake_store_put_if(store, "ks", cake_key_str(keys[i]), "b", 1, 0, CAKE_NONE), 0);
    assert_in_range(store->expiry->count, 1, COUNT);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_in_range(store->expiry->capacity, 0, COUNT / 10); /* the memory is given back */
    assert_int_equal(stats_of(&cluster, 1).live, 1 + 16);
    cluster_close(&cluster);
}

static void few_keys_are_read_at_a_time(void **state)
{
    (void)state;
    enum { COUNT = 20000 };
    static cake_edit_t edits[COUNT];
    static char keys[COUNT][48];
    cluster_t cluster;
    refusing_t slow;
    told_t told = {0};
    cake_watch_t *watch;
    uint32_t most = 0;
    cluster_make_new(&cluster, 1, 617);
    make_slow(&cluster, 1, &slow);
    cluster.count = 1;
    cluster_start(&cluster, 1);
    cluster_wait(&cluster, cluster_has_joined, 20000);
    cake_store_t *store = cluster.members[1].store;
    for (int i = 0; i < COUNT; i++) {
        snprintf(keys[i], sizeof keys[i], "a key that is longer than an id: %d", i);
        edits[i] = (cake_edit_t){.key = cake_key_str(keys[i]), .value = "value", .len = 5, .ttl_ms = 10000};
    }
    assert_int_equal(cake_store_watch(store, NULL, on_change, &told, &watch), 0);
    assert_int_equal(cake_store_write(store, "ks", edits, COUNT, NULL, NULL), 0);
    uint64_t until_ns = cake__world_now_ns(cluster.world) + 60 * SECOND_NS;
    while (cake__world_now_ns(cluster.world) < until_ns && cake__world_step(cluster.world))
        most = store->lanes->reads_running > most ? store->lanes->reads_running : most;
    assert_in_range(most, 1, 1000);
    assert_int_equal(told.others, 2 * COUNT);
    cake_watch_stop(watch);
    cluster_close(&cluster);
}

/* Damage of the disk: it says that there is a deadline, and is too short for one. */
static void a_row_that_is_too_short_has_no_deadline(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cake_doc_t *doc;
    told_t told;
    cake_watch_t *watch;
    cluster_open(&cluster, 1, 618, NULL);
    assert_int_equal(put_for(&cluster, 1, "a", 3600000, CAKE_NONE), 0);
    assert_int_equal(cake_store_get(cluster.members[1].store, "ks", cake_key_str("a"), &doc), 0);
    cake_storage_t *storage = cluster.members[1].storage;
    cake_write_t write = {.kind = CAKE_WRITE_PUT,
                          .keyspace = cake__slice_str("ks"),
                          .key = cake__slice_str("a"),
                          .value = cake__slice_str("abc"),
                          .hlc = cake_doc_timestamp(doc),
                          .dot = cake_doc_dot(doc)};
    write.dot.seq |= CAKE__SEQ_EXPIRES;
    cake_doc_free(doc);
    assert_int_equal(cake__key_id(write.key, &write.id), 0);
    cake_batch_t batch = {.lane = storage->ops->lane_of(storage, write.keyspace), .writes = &write, .write_count = 1};
    for (int i = 0; i < 2; i++) { /* before and after a restart */
        assert_int_equal(storage->ops->write(storage, &batch), 0);
        assert_int_equal(count_scanned(&cluster, 1), 1);
        assert_int_equal(cake_store_get_at(cluster.members[1].store, "ks", cake_key_str("a"), CAKE_NONE, &doc), 0);
        assert_int_equal(cake_doc_value(doc).len, 3);
        cake_doc_free(doc);
        begin_watch(&cluster, NULL, 100, &told, &watch);
        cake__world_run_for(cluster.world, SECOND_NS);
        assert_int_equal(told.expires_ms, 0);
        cake_watch_stop(watch);
        cluster_crash(&cluster, 1);
        cluster_start(&cluster, 1);
        cluster_wait(&cluster, cluster_has_joined, 20000);
    }
    cluster_close(&cluster);
}

/* With its deadline, the largest document still has to fit into a message. */
static void the_largest_document_reaches_the_others(void **state)
{
    (void)state;
    cluster_t cluster = {.options = {.max_value_bytes = CAKE__UNIT_BYTES_MAX}};
    size_t len = CAKE__UNIT_BYTES_MAX;
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = CAKE_ALL;
    char *value = calloc(1, len);
    int err = CAKE_ETOOBIG;
    assert_non_null(value);
    cluster_open(&cluster, 2, 619, NULL);
    while (err == CAKE_ETOOBIG) {
        const cake_edit_t edit = {.key = cake_key_str("a"), .value = value, .len = len--, .ttl_ms = 3600000};
        err = cake_store_write(cluster.members[1].store, "ks", &edit, 1, &options, NULL);
    }
    assert_int_equal(err, 0);
    free(value);
    cluster_close(&cluster);
}

/* It joined after the document had gone, and so knows of no deadlines. */
static void a_watch_begins_anew_at_a_node_that_never_had_the_document(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cake_watch_options_t options = CAKE_WATCH_OPTIONS_INIT;
    cake_watch_t *watch;
    cake_position_t position = {0};
    told_t told;
    cluster_open(&cluster, 2, 620, NULL);
    begin_watch(&cluster, NULL, 100, &told, &watch);
    assert_int_equal(put_for(&cluster, 1, "a", 5000, CAKE_ALL), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(told.puts, 1);
    assert_int_equal(cake_watch_position(watch, &position), 0);
    cake_watch_stop(watch);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    cluster_add(&cluster);
    cluster_start(&cluster, 3);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    told = (told_t){0};
    options.keyspace = "ks";
    options.position = cake__slice(position.data, position.len);
    assert_int_equal(cake_store_watch_from(cluster.members[3].store, &options, on_change, &told, &watch), 0);
    cake__world_run_for(cluster.world, 90 * SECOND_NS);
    assert_int_equal(told.resets + told.expired, 1);
    cake_watch_stop(watch);
    cake_position_free(&position);
    cluster_close(&cluster);
}

static void on_any(void *arg, const cake_change_t *change)
{
    told_t *told = arg;
    told->expired += change->is_delete && change->is_expired;
    told->others += change->is_delete && !change->is_expired;
    told->puts += !change->is_delete && !change->is_reset;
}

static void a_waiting_watch_is_told_once(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cake_watch_options_t options = CAKE_WATCH_OPTIONS_INIT;
    cake_watch_t *watch;
    told_t told = {0};
    cluster_open(&cluster, 2, 621, NULL);
    options.keyspace = "ks";
    options.credit = 1;
    assert_int_equal(cake_store_watch_from(cluster.members[1].store, &options, on_any, &told, &watch), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(put_text(&cluster, 1, "first", "value", CAKE_ALL), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(put_for(&cluster, 1, "a", 2000, CAKE_ALL), 0);
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    assert_int_equal(cake_watch_grant(watch, 100), 0);
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    assert_int_equal(told.expired, 1);
    assert_int_equal(told.others, 0);
    cake_watch_stop(watch);
    cluster_close(&cluster);
}

static int count_keys(cluster_t *cluster, size_t limit, bool keys_only)
{
    const cake_scan_t range = {.limit = limit, .keys_only = keys_only};
    int count = 0;
    assert_int_equal(cake_store_scan(cluster->members[1].store, "ks", &range, count_doc, &count), 0);
    return count;
}

/* The rows of documents that are gone stay until their tombstones are dropped. */
static void lists_hide_what_is_gone_and_are_as_long_as_asked(void **state)
{
    (void)state;
    char key[16];
    cluster_t cluster = {.options = {.tombstone_min_age_ms = 3600000}};
    cluster_open(&cluster, 1, 622, NULL);
    for (int i = 0; i < 100; i++) {
        snprintf(key, sizeof key, "%02d", i);
        assert_int_equal(i % 10 == 9 ? put_text(&cluster, 1, key, "value", CAKE_NONE)
                                     : put_for(&cluster, 1, key, i < 50 ? 5000 : 3600000, CAKE_NONE),
                         0);
    }
    for (int keys_only = 0; keys_only < 2; keys_only++) {
        assert_int_equal(count_keys(&cluster, 0, keys_only), keys_only == 0 ? 100 : 55);
        assert_int_equal(count_keys(&cluster, 7, keys_only), 7);
        cake__world_run_for(cluster.world, 10 * SECOND_NS);
        assert_int_equal(count_keys(&cluster, 0, keys_only), 55);
        assert_int_equal(count_keys(&cluster, 1, keys_only), 1);
        assert_int_equal(count_keys(&cluster, 7, keys_only), 7);
        assert_int_equal(count_keys(&cluster, 54, keys_only), 54);
        assert_int_equal(count_keys(&cluster, 1000, keys_only), 55);
    }
    cluster_close(&cluster);
}

/* Memory is refused now and then: what was acknowledged expires all the same, and the store works on. */
static void refused_memory_loses_no_deadline(void **state)
{
    (void)state;
    const cake__faults_t faults = {.alloc_fail_rate = 0.02};
    cluster_t cluster = {0};
    refusing_t refusing;
    char key[64];
    int taken = 0;
    cluster_open(&cluster, 1, 623, NULL);
    refuse_documents(cluster.members[1].storage, &refusing, 0);
    cake__world_set_faults(cluster.world, &faults);
    for (int i = 0; i < 2000; i++) {
        const cake_edit_t edit = {.key = cake_key_str(key), .value = "value", .len = 5, .ttl_ms = 60000};
        snprintf(key, sizeof key, i % 2 == 0 ? "%d" : "%d is longer than an id can hold", i);
        refusing.err = i % 7 == 0 ? CAKE_EIO : 0;
        taken += cake_store_write(cluster.members[1].store, "ks", &edit, 1, NULL, NULL) == 0;
    }
    refusing.err = 0;
    cake__world_set_faults(cluster.world, NULL);
    assert_in_range(taken, 1000, 1800);
    assert_int_equal(cluster.members[1].store->expiry->reserved, 0);
    cake__world_run_for(cluster.world, 90 * SECOND_NS);
    assert_int_equal(stats_of(&cluster, 1).live, 0);
    assert_int_equal(cluster.members[1].store->expiry->count, 0);
    cluster_close(&cluster);
}

/* For a moment the time of day is ahead. */
static void a_wrong_time_ends_no_later_document(void **state)
{
    static const int64_t jumps_ms[] = {86400000, 50000};
    (void)state;
    for (int i = 0; i < 2; i++) {
        cluster_t cluster = {0};
        cluster_open(&cluster, 1, 624, NULL);
        assert_int_equal(put_for(&cluster, 1, "old", (uint64_t)jumps_ms[i] / 5 * 4, CAKE_NONE), 0);
        cake__host_jump_clock(cluster.members[1].host, jumps_ms[i]);
        cake__world_run_for(cluster.world, SECOND_NS);
        cake__host_jump_clock(cluster.members[1].host, -jumps_ms[i]);
        assert_int_equal(put_for(&cluster, 1, "a", 20000, CAKE_NONE), 0);
        assert_int_equal(read_here(&cluster, 1, "a"), 0);
        cake__world_run_for(cluster.world, 15 * SECOND_NS);
        assert_int_equal(read_here(&cluster, 1, "a"), 0);
        cluster_close(&cluster);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_wrong_time_ends_no_later_document),
        cmocka_unit_test(a_document_is_gone_everywhere_at_its_deadline),
        cmocka_unit_test(a_later_write_has_its_own_deadline_or_none),
        cmocka_unit_test(who_was_away_or_is_new_does_not_bring_it_back),
        cmocka_unit_test(to_a_condition_it_is_gone),
        cmocka_unit_test(watches_are_told_once_on_each_node),
        cmocka_unit_test(no_watch_misses_the_end_of_a_document),
        cmocka_unit_test(a_released_node_is_named),
        cmocka_unit_test(impossible_deadlines_are_refused),
        cmocka_unit_test(a_document_written_again_is_not_told_as_gone),
        cmocka_unit_test(who_comes_back_hears_of_a_long_key),
        cmocka_unit_test(the_key_is_read_before_the_tombstone_is_dropped),
        cmocka_unit_test(a_watch_begins_anew_if_the_key_cannot_be_read),
        cmocka_unit_test(a_watch_that_nobody_reads_takes_bounded_room),
        cmocka_unit_test(a_watch_that_is_ahead_is_not_told_what_it_knows_better),
        cmocka_unit_test(documents_that_are_renewed_take_no_more_room),
        cmocka_unit_test(many_deadlines_at_once_delay_no_write),
        cmocka_unit_test(few_keys_are_read_at_a_time),
        cmocka_unit_test(a_row_that_is_too_short_has_no_deadline),
        cmocka_unit_test(the_largest_document_reaches_the_others),
        cmocka_unit_test(a_watch_begins_anew_at_a_node_that_never_had_the_document),
        cmocka_unit_test(a_waiting_watch_is_told_once),
        cmocka_unit_test(lists_hide_what_is_gone_and_are_as_long_as_asked),
        cmocka_unit_test(refused_memory_loses_no_deadline),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
