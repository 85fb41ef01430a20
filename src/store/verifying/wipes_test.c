/* Verifying where collections were emptied (documents/wipe.h). */
#include "store/cluster_test.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/wipe.h"
#include "store/reading/read.h"
#include "store/store.h"
#include "store/writing/write.h"

static const char member[] = "\xffm1\0\0a", wipe[] = "\xffwm1\0"; /* the last zero is the end of the string */

static int clear(cake_store_t *store)
{
    const cake_edit_t edit = {.key = cake_key_bytes(wipe, sizeof wipe),
                              .value = CAKE__WIPE_VALUE,
                              .len = strlen(CAKE__WIPE_VALUE),
                              .ttl_ms = 1};
    return cake_store_write(store, "ks", &edit, 1, NULL, NULL);
}

static int note_length(void *arg, const cake_row_t *row)
{
    *(size_t *)arg = row->value.len;
    return 0;
}

/* Without its value a wipe would take nothing after a restart, nor on nodes that get it from here. */
static void a_wipe_comes_back_with_its_value(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    size_t before = 0, after = 0;
    cake_verify_report_t report;
    cluster_open(&cluster, 2, 331, NULL);
    cake_store_t *store = cluster.members[1].store;
    cake_storage_t *storage = cluster.members[1].storage;
    cake_write_t erase = {.kind = CAKE_WRITE_ERASE, .keyspace = cake__slice_str("ks")};
    const cake_batch_t batch = {.writes = &erase, .write_count = 1};
    assert_int_equal(cake__key_id(cake__slice(wipe, sizeof wipe), &erase.id), 0);
    assert_int_equal(cake_store_put(store, "ks", cake_key_bytes(member, sizeof member - 1), "v", 1, CAKE_ALL), 0);
    assert_int_equal(clear(store), 0);
    cluster_wait(&cluster, cluster_is_equal, 10000);
    assert_int_equal(storage->ops->fetch(storage, erase.keyspace, &erase.id, 1, note_length, &before), 0);
    assert_int_equal(storage->ops->write(storage, &batch), 0);
    assert_int_equal(cake_store_verify(store, NULL, &report), 0);
    assert_int_equal(report.missing, 1);
    assert_int_equal(report.healed, 1);
    assert_int_equal(storage->ops->fetch(storage, erase.keyspace, &erase.id, 1, note_length, &after), 0);
    assert_in_range(before, 1, 100);
    assert_int_equal(after, before);
    cluster_close(&cluster);
}

static int refuse_tombstones(cake_storage_t *storage, const cake_batch_t *batch)
{
    const refusing_t *refusing = (const refusing_t *)(uintptr_t)storage->ops;
    bool has_one = batch->write_count > 0 && batch->writes[0].kind == CAKE_WRITE_TOMBSTONE;
    return refusing->err != 0 && has_one ? refusing->err : refusing->inner->write(storage, batch);
}

/* The disk of node 2 has taken the wipe, and then no more. Node 1 is done with it, and has nothing left that tells. */
static void what_a_replica_has_still_to_take_away_is_not_written_again(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    refusing_t refusing;
    cake_verify_report_t report;
    cake_store_stats_t stats;
    cake_doc_t *doc = NULL;
    cluster_open(&cluster, 2, 332, NULL);
    cake_store_t *store = cluster.members[1].store;
    const cake_key_t key = cake_key_bytes(member, sizeof member - 1);
    assert_int_equal(cake_store_put(store, "ks", key, "v", 1, CAKE_ALL), 0);
    refuse_documents(cluster.members[2].storage, &refusing, CAKE_ENOSPC);
    refusing.ops.write = refuse_tombstones;
    assert_int_equal(clear(store), 0);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_int_equal(cake_store_stats(store, &stats), 0);
    assert_int_equal(stats.tombstones, 0);
    assert_int_equal(cake_store_verify(store, NULL, &report), 0);
    assert_int_equal(cake_store_get(store, "ks", key, &doc), CAKE_ENOTFOUND);
    assert_int_equal(report.different + report.ranges_different, 0);
    assert_int_equal(report.not_compared, 1);
    refusing.err = 0;
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(cake_store_verify(store, NULL, &report), 0);
    assert_int_equal(report.different + report.not_compared, 0);
    assert_int_equal(cake_store_get(cluster.members[2].store, "ks", key, &doc), CAKE_ENOTFOUND);
    cluster_close(&cluster);
}

static void on_written(const cake_result_t *result, void *arg)
{
    *(int *)arg = result->err;
}

/* The clock of node 2 is far ahead, but all clocks have reached this expiry time, so all nodes agree. */
static void what_is_written_as_gone_is_no_damage(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cake_verify_report_t report;
    const cake_edit_t edit = {.key = cake_key_str("plain")};
    const cake__edit_terms_t terms = {.ends_ms = CAKE__GONE_MS};
    int err = 1;
    cluster_open(&cluster, 3, 333, NULL);
    cake_store_t *store = cluster.members[1].store;
    cake__host_jump_clock(cluster.members[2].host, 600000);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    const cake__transaction_t write = {.edits = &edit, .terms = &terms, .count = 1, .options.level = CAKE_ALL};
    assert_int_equal(cake__transaction_write(store, "ks", &write, on_written, &err), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(err, 0);
    assert_int_equal(cake_store_verify(store, NULL, &report), 0);
    assert_int_equal(report.ranges_different, 0);
    assert_int_equal(report.different, 0);
    cluster_close(&cluster);
}

static void lose_row(cake_storage_t *storage, const char *key, size_t len)
{
    cake_write_t erase = {.kind = CAKE_WRITE_ERASE, .keyspace = cake__slice_str("ks")};
    assert_int_equal(cake__key_id(cake__slice(key, len), &erase.id), 0);
    assert_int_equal(storage->ops->write(storage, &(cake_batch_t){.writes = &erase, .write_count = 1}), 0);
}

static void heal_one_and_restart(cluster_t *cluster)
{
    cake_verify_report_t report;
    assert_int_equal(cake_store_verify(cluster->members[1].store, NULL, &report), 0);
    assert_int_equal(report.healed, 1);
    cluster_crash(cluster, 1);
    cluster_start(cluster, 1);
}

static void all_end_with(cluster_t *cluster, const char *key, size_t len, int expected)
{
    cake__world_heal(cluster->world);
    cake__world_run_for(cluster->world, 60 * SECOND_NS);
    for (int id = 1; id <= cluster->count; id++) {
        cake_doc_t *doc = NULL;
        assert_int_equal(cake_store_get(cluster->members[id].store, "ks", cake_key_bytes(key, len), &doc), expected);
        cake_doc_free(doc);
    }
    cluster_close(cluster);
}

static void a_wipe_that_no_replica_has_is_a_wipe_again(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 2, 334, NULL);
    cake_store_t *store = cluster.members[1].store;
    cluster_cut_off(&cluster, 2, true);
    assert_int_equal(
        cake_store_put(cluster.members[2].store, "ks", cake_key_bytes(member, sizeof member - 1), "v", 1, CAKE_NONE),
        0);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    assert_int_equal(clear(store), 0);
    lose_row(cluster.members[1].storage, wipe, sizeof wipe);
    heal_one_and_restart(&cluster);
    all_end_with(&cluster, member, sizeof member - 1, CAKE_ENOTFOUND);
}

/* Node 2 writes the document again, and 1 then extends the version before, whose end comes. */
static void an_ended_extension_that_no_replica_has_keeps_its_version(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 3, 335, NULL);
    cake_store_t *store = cluster.members[1].store;
    assert_int_equal(put_text(&cluster, 1, "a", "old", CAKE_ALL), 0);
    cluster_cut_off(&cluster, 2, true);
    assert_int_equal(put_text(&cluster, 2, "a", "new", CAKE_NONE), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(cake_store_expire(store, "ks", cake_key_str("a"), 1000, NULL, NULL), 0);
    cake__world_run_for(cluster.world, 3 * SECOND_NS);
    cluster_cut_off(&cluster, 3, true);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    lose_row(cluster.members[1].storage, "a", 1);
    heal_one_and_restart(&cluster);
    all_end_with(&cluster, "a", 1, 0);
}

static int fail_to_scan(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                        void *arg)
{
    (void)storage, (void)keyspace, (void)range, (void)fn, (void)arg;
    return CAKE_EIO;
}

/* Node 1 has dropped the wipe, and keeps the tombstone of the member: it lacks a write before that. 2 is slow. */
static void mend_what_was_taken(int64_t ahead_ms)
{
    cake_verify_report_t report;
    static const char large[600];
    const cake_edit_t edit = {.key = cake_key_bytes(member, sizeof member - 1), .ttl_ms = 3600000};
    cluster_t cluster = {.options.queue_bytes = 1000};
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    refusing_t slow;
    options.level = CAKE_ALL;
    cluster_open(&cluster, 3, 336, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 20000);
    cake_store_t *store = cluster.members[1].store, *writer = cluster.members[3].store;
    for (uint64_t key = 0; key < 2; key++)
        assert_int_equal(cake_store_put(writer, "ks", cake_key_u64(key), large, sizeof large, CAKE_NONE), 0);
    assert_int_equal(cake_store_write(writer, "ks", &edit, 1, &options, NULL), 0);
    cluster_crash(&cluster, 3);
    cluster.count = 2;
    refuse_documents(cluster.members[2].storage, &slow, 0);
    slow.ops.scan = fail_to_scan;
    assert_int_equal(clear(store), 0);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    assert_int_equal(cake_store_forget(store, 3), 0);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_int_equal(store->stats.tombstones_purged, 1);
    lose_row(cluster.members[1].storage, member, sizeof member - 1);
    cake__host_jump_clock(cluster.members[1].host, ahead_ms);
    assert_int_equal(cake_store_verify(store, NULL, &report), 0);
    assert_int_equal(report.healed, 1);
    cluster_crash(&cluster, 1);
    cake__host_jump_clock(cluster.members[1].host, -ahead_ms);
    cluster_start(&cluster, 1);
    slow.ops.scan = slow.inner->scan;
    cake_storage_close(cluster.members[3].storage);
    all_end_with(&cluster, member, sizeof member - 1, CAKE_ENOTFOUND);
}

static void what_was_taken_is_not_mended_by_a_row_that_is_still_live(void **state)
{
    (void)state;
    mend_what_was_taken(0);
}

static void nor_by_one_that_is_over_by_a_wrong_clock(void **state)
{
    (void)state;
    mend_what_was_taken(7200000);
}

/* A sweep goes by rows, and so leaves the record of the lost one live. Node 2 takes no wipe, or is slow with it. */
static void mend_after_the_sweep(bool has_wipe)
{
    cluster_t cluster = {0};
    cake_verify_report_t report;
    refusing_t other;
    cluster_open(&cluster, 2, 337, NULL);
    cake_store_t *store = cluster.members[1].store;
    assert_int_equal(cake_store_put(store, "ks", cake_key_bytes(member, sizeof member - 1), "v", 1, CAKE_ALL), 0);
    lose_row(cluster.members[1].storage, member, sizeof member - 1);
    refuse_documents(cluster.members[2].storage, &other, has_wipe ? 0 : CAKE_ENOSPC);
    other.ops.scan = fail_to_scan;
    assert_int_equal(clear(store), 0);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_int_equal(store->stats.tombstones_purged, has_wipe);
    assert_int_equal(cake_store_verify(store, NULL, &report), 0);
    assert_int_equal(report.missing, 1);
    other.err = 0;
    other.ops.scan = other.inner->scan;
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_int_equal(cake_store_verify(store, NULL, &report), 0);
    all_end_with(&cluster, member, sizeof member - 1, CAKE_ENOTFOUND);
}

static void a_row_that_was_lost_before_a_wipe_is_taken_as_it_is_mended(void **state)
{
    (void)state;
    mend_after_the_sweep(false);
}

static void a_replica_hands_out_no_row_that_it_has_still_to_take_away(void **state)
{
    (void)state;
    mend_after_the_sweep(true);
}

/* Once the wipe is dropped, that record is all that would make the forgotten node keep its row. */
static void a_record_that_a_sweep_has_missed_is_given_up(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cake_verify_report_t report;
    cluster_open(&cluster, 3, 338, NULL);
    cake_store_t *store = cluster.members[1].store;
    assert_int_equal(cake_store_put(store, "ks", cake_key_bytes(member, sizeof member - 1), "v", 1, CAKE_ALL), 0);
    cluster_cut_off(&cluster, 3, true);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    assert_int_equal(cake_store_forget(store, 3), 0);
    lose_row(cluster.members[1].storage, member, sizeof member - 1);
    assert_int_equal(clear(store), 0);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_int_equal(store->stats.tombstones_purged, 1);
    assert_int_equal(cake_store_verify(store, NULL, &report), 0);
    assert_int_equal(report.missing, 1);
    all_end_with(&cluster, member, sizeof member - 1, CAKE_ENOTFOUND);
}

/* Node 1 goes down before its sweep, and loses the wipe. Node 2 keeps its tombstones, since 3 is away, unless it
 * loses one. */
static void mend_a_missed_sweep(bool is_extended, cake_slice_t lost, int from)
{
    cluster_t cluster = {0};
    cake_verify_report_t report;
    refusing_t slow;
    const cake_key_t key = cake_key_bytes(member, sizeof member - 1);
    cluster_open(&cluster, 3, 339, NULL);
    cake_store_t *store = cluster.members[2].store;
    assert_int_equal(cake_store_put(store, "ks", key, "v", 1, CAKE_ALL), 0);
    if (is_extended)
        assert_int_equal(cake_store_expire(store, "ks", key, 3600000, NULL, NULL), 0);
    cluster_cut_off(&cluster, 3, true);
    refuse_documents(cluster.members[1].storage, &slow, 0);
    slow.ops.scan = fail_to_scan;
    assert_int_equal(clear(store), 0);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    cluster_crash(&cluster, 1);
    slow.ops.scan = slow.inner->scan;
    lose_row(cluster.members[1].storage, wipe, sizeof wipe);
    cluster_start(&cluster, 1);
    if (lost.len > 0) {
        cluster_crash(&cluster, 2);
        lose_row(cluster.members[2].storage, lost.data, lost.len);
        cluster_start(&cluster, 2);
    }
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    assert_int_equal(cake_store_verify(cluster.members[from].store, NULL, &report), 0);
    assert_int_equal(report.healed, 1);
    all_end_with(&cluster, member, sizeof member - 1, CAKE_ENOTFOUND);
}

static void a_write_that_was_taken_on_one_replica_is_mended_as_gone(void **state)
{
    (void)state;
    for (int from = 1; from <= 2; from++)
        mend_a_missed_sweep(false, cake__slice(NULL, 0), from);
}

static void so_is_an_extension(void **state)
{
    (void)state;
    for (int from = 1; from <= 2; from++)
        mend_a_missed_sweep(true, cake__slice(NULL, 0), from);
}

static void so_is_one_of_which_only_the_wipe_is_left_there(void **state)
{
    (void)state;
    for (int from = 1; from <= 2; from++) {
        mend_a_missed_sweep(false, cake__slice(member, sizeof member - 1), from);
        mend_a_missed_sweep(true, cake__slice(member, sizeof member - 1), from);
    }
}

static void or_only_its_tombstone(void **state)
{
    (void)state;
    for (int from = 1; from <= 2; from++) {
        mend_a_missed_sweep(false, cake__slice(wipe, sizeof wipe), from);
        mend_a_missed_sweep(true, cake__slice(wipe, sizeof wipe), from);
    }
}

/* A thread stalls with the row of the member in its hands, until node 2 has swept and all have dropped the wipe. */
static struct {
    cluster_t cluster;
    refusing_t disk; /* of node 2 */
    const cake_env_ops_t *sound;
    cake_env_ops_t ops;
    cake_lane_t *lane;
    cake_work_t *batch;
    cake_timer_t timer;
    bool has_row;
} stall;

static void begin_stall(int err)
{
    cluster_t *cluster = &stall.cluster;
    memset(&stall, 0, sizeof stall);
    cluster_make_new(cluster, 2, 340);
    refuse_documents(cluster->members[2].storage, &stall.disk, 0);
    stall.disk.ops.flags &= ~CAKE_STORAGE_INLINE;
    for (int id = 1; id <= 2; id++)
        cluster_start(cluster, id);
    cluster_wait(cluster, cluster_takes_levels, 60000);
    cake_store_t *store = cluster->members[1].store;
    assert_int_equal(cake_store_put(store, "ks", cake_key_bytes(member, sizeof member - 1), "v", 1, CAKE_ALL), 0);
    lose_row(cluster->members[1].storage, member, sizeof member - 1);
    stall.disk.err = err;
    stall.disk.ops.scan = fail_to_scan;
    assert_int_equal(clear(store), 0);
    cake__world_run_for(cluster->world, 60 * SECOND_NS);
    assert_int_equal(store->stats.tombstones_purged, err == 0);
    stall.disk.ops.scan = stall.disk.inner->scan;
    stall.sound = store->env->ops;
    stall.ops = *stall.sound;
}

static void end_stall(void)
{
    cake_verify_report_t report;
    for (int i = 0; i < 2; i++) {
        assert_int_equal(cake_store_verify(stall.cluster.members[1].store, NULL, &report), 0);
        assert_int_equal(stall.cluster.members[2].store->stats.tombstones_purged, 2);
    }
    all_end_with(&stall.cluster, member, sizeof member - 1, CAKE_ENOTFOUND);
}

/* The batch of the sweep waits until the next read, and the end of that read waits for long. */
static void submit_slowly(cake_lane_t *lane, cake_work_t *work)
{
    cake_store_t *store = stall.cluster.members[2].store;
    if (lane != store->lanes->reader) {
        assert_null(stall.batch);
        stall.lane = lane;
        stall.batch = work;
    } else if (stall.batch == NULL) {
        stall.sound->lane_submit(lane, work);
    } else {
        store->env->ops = stall.sound;
        work->run(work->arg);
        stall.sound->lane_submit(stall.lane, stall.batch);
        stall.timer = CAKE_TIMER_INIT(work->done, work->arg);
        cake__timer_arm_ms(store->env, &stall.timer, 40000);
    }
}

static void a_row_that_was_read_before_a_wipe_was_dropped_is_not_handed_out(void **state)
{
    (void)state;
    begin_stall(0);
    stall.ops.lane_submit = submit_slowly;
    stall.cluster.members[2].store->env->ops = &stall.ops;
    cake__world_run_for(stall.cluster.world, 2 * SECOND_NS);
    end_stall();
}

static int note_fetch(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                      cake_row_fn fn, void *arg)
{
    stall.has_row = true;
    return stall.disk.inner->fetch(storage, keyspace, ids, count, fn, arg);
}

static void wake_late(cake_env_t *env, cake_gate_t *gate)
{
    stall.sound->gate_wait(env, gate);
    if (!stall.has_row)
        return;
    env->ops = stall.sound;
    stall.disk.err = 0;
    cake__world_run_for(stall.cluster.world, 120 * SECOND_NS);
}

static void nor_is_it_written_by_who_has_asked_for_it(void **state)
{
    (void)state;
    begin_stall(CAKE_ENOSPC);
    stall.disk.ops.fetch = note_fetch;
    stall.ops.gate_wait = wake_late;
    stall.cluster.members[1].store->env->ops = &stall.ops;
    end_stall();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_wipe_comes_back_with_its_value),
        cmocka_unit_test(what_a_replica_has_still_to_take_away_is_not_written_again),
        cmocka_unit_test(what_is_written_as_gone_is_no_damage),
        cmocka_unit_test(a_wipe_that_no_replica_has_is_a_wipe_again),
        cmocka_unit_test(an_ended_extension_that_no_replica_has_keeps_its_version),
        cmocka_unit_test(what_was_taken_is_not_mended_by_a_row_that_is_still_live),
        cmocka_unit_test(nor_by_one_that_is_over_by_a_wrong_clock),
        cmocka_unit_test(a_row_that_was_lost_before_a_wipe_is_taken_as_it_is_mended),
        cmocka_unit_test(a_replica_hands_out_no_row_that_it_has_still_to_take_away),
        cmocka_unit_test(a_record_that_a_sweep_has_missed_is_given_up),
        cmocka_unit_test(a_write_that_was_taken_on_one_replica_is_mended_as_gone),
        cmocka_unit_test(so_is_an_extension),
        cmocka_unit_test(so_is_one_of_which_only_the_wipe_is_left_there),
        cmocka_unit_test(or_only_its_tombstone),
        cmocka_unit_test(a_row_that_was_read_before_a_wipe_was_dropped_is_not_handed_out),
        cmocka_unit_test(nor_is_it_written_by_who_has_asked_for_it),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
