/* What a wipe takes becomes a tombstone under its own dot, so contexts do not tell who has taken it. Replicas end equal
 * all the same where one of them has dropped the wipe. */
#include "store/cluster_test.h"
#include "store/sending/receive.h"
#include "types/encoding/record.h"
#include "types/api/handle.h"

#define OUR     cake_key_str("our")
#define MEMBER  cake_key_str("a")
#define HOUR_MS 3600000

static cake_types_t *types_of(cluster_t *cluster, int id)
{
    cake_types_t *types;
    assert_int_equal(cake_types_open(cluster->members[id].store, "ks", NULL, &types), 0);
    return types;
}

static cake_store_stats_t stats_of(cluster_t *cluster, int id)
{
    cake_store_stats_t stats;
    assert_int_equal(cake_store_stats(cluster->members[id].store, &stats), 0);
    return stats;
}

static cake__held_t *keyspace_of(cluster_t *cluster, int id)
{
    cake__held_t *keyspace;
    assert_int_equal(cake__keyspace_find(cluster->members[id].store, cake__slice_str("ks"), false, &keyspace), 0);
    return keyspace;
}

static void none_ends_with_the_member(cluster_t *cluster)
{
    cake__world_heal(cluster->world);
    cake__world_run_for(cluster->world, 60 * SECOND_NS);
    for (int id = 1; id <= cluster->count; id++) {
        assert_int_equal(cake_set_has(types_of(cluster, id), OUR, MEMBER), CAKE_ENOTFOUND);
        assert_true(stats_of(cluster, id).fingerprint == stats_of(cluster, 1).fingerprint);
    }
    cluster_close(cluster);
}

static void drop_queues_of(cluster_t *cluster, int id)
{
    static const char large[600];
    cake_store_t *writer = cluster->members[id].store;
    for (uint64_t key = 0; key < 2; key++)
        assert_int_equal(cake_store_put(writer, "ks", cake_key_u64(key), large, sizeof large, CAKE_NONE), 0);
}

/* Node 1 lacks a write before the member, which holds up its tombstone. */
static void the_wipe_is_dropped_before_what_it_has_taken(void **state)
{
    (void)state;
    cluster_t cluster = {.options.queue_bytes = 1000};
    cluster_open(&cluster, 2, 1000, NULL);
    cake_types_t *types = types_of(&cluster, 2);
    drop_queues_of(&cluster, 2);
    assert_int_equal(cake_set_add(types, OUR, MEMBER, CAKE_ALL), 0);
    cluster_cut_off(&cluster, 2, true);
    assert_int_equal(cake_set_clear(types_of(&cluster, 1), OUR, CAKE_NONE), 0);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    assert_int_equal(cake_store_forget(cluster.members[1].store, 2), 0);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_int_equal(stats_of(&cluster, 1).tombstones_purged, 1);
    assert_int_equal(stats_of(&cluster, 1).tombstones, 1);
    cluster.members[1].store->options.tombstone_min_age_ms = HOUR_MS;
    none_ends_with_the_member(&cluster);
}

static int fail_to_scan(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                        void *arg)
{
    (void)storage, (void)keyspace, (void)range, (void)fn, (void)arg;
    return CAKE_EIO;
}

/* Only node 3 has the member. It gets the wipe from 2 while 1 is cut off, and is slow to take the member. */
static void leave_a_slow_node(cluster_t *cluster, refusing_t *slow)
{
    for (int id = 2; id <= 3; id++)
        cluster->members[id].store->options.tombstone_min_age_ms = HOUR_MS;
    cluster_cut_off(cluster, 3, true);
    assert_int_equal(cake_set_add(types_of(cluster, 3), OUR, MEMBER, CAKE_NONE), 0);
    cake__world_run_for(cluster->world, SECOND_NS);
    assert_int_equal(cake_set_clear(types_of(cluster, 1), OUR, CAKE_QUORUM), 0);
    cake__world_run_for(cluster->world, 100 * SECOND_NS);
    refuse_documents(cluster->members[3].storage, slow, 0);
    slow->ops.scan = fail_to_scan;
    cluster_cut_off(cluster, 1, true);
    cake__world_cut_both(cluster->world, 2, 3, false);
    cake__world_run_for(cluster->world, 10 * SECOND_NS);
    assert_int_equal(stats_of(cluster, 3).tombstones, 1);
}

static void a_node_has_not_taken_yet_what_it_would_send(void **state)
{
    (void)state;
    cluster_t cluster = {.options.forget_after_ms = 30000};
    refusing_t slow;
    cluster_open(&cluster, 3, 1001, NULL);
    leave_a_slow_node(&cluster, &slow);
    assert_int_equal(stats_of(&cluster, 1).tombstones_purged, 1);
    cake__world_cut_both(cluster.world, 1, 3, false);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    slow.ops.scan = slow.inner->scan;
    none_ends_with_the_member(&cluster);
}

/* Its end would drop the wipe, and nothing would take the member after a restart. */
static void a_repair_waits_for_the_sweep(void **state)
{
    (void)state;
    cluster_t cluster = {.options.forget_after_ms = 30000};
    refusing_t slow;
    cluster_open(&cluster, 2, 1007, NULL);
    cake_types_t *types = types_of(&cluster, 1);
    assert_int_equal(cake_set_add(types, OUR, MEMBER, CAKE_ALL), 0);
    cluster_cut_off(&cluster, 2, true);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    refuse_documents(cluster.members[1].storage, &slow, 0);
    slow.ops.scan = fail_to_scan;
    assert_int_equal(cake_set_clear(types, OUR, CAKE_NONE), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(cake_store_del(cluster.members[2].store, "ks", cake_key_u64(1), CAKE_NONE), 0);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_int_equal(stats_of(&cluster, 2).tombstones_purged, 1);
    cluster_cut_off(&cluster, 2, false);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    cluster_crash(&cluster, 1);
    slow.ops.scan = slow.inner->scan;
    cluster_start(&cluster, 1);
    none_ends_with_the_member(&cluster);
}

static bool is_dropping(void *arg)
{
    const cake__held_t *keyspace = arg;
    return keyspace->change != NULL && cake__change_summary(keyspace->change)->horizon != 0;
}

static bool is_pulling(void *keyspace)
{
    return ((const cake__held_t *)keyspace)->pull != NULL;
}

/* As above, but node 1 may drop the wipe only from now on, and its disk stalls. */
static void leave_a_wipe_to_drop(cluster_t *cluster, refusing_t *slow, refusing_t *disk)
{
    *cluster = (cluster_t){.options = {.forget_after_ms = 30000, .tombstone_min_age_ms = HOUR_MS}};
    cluster_open(cluster, 3, 1005, NULL);
    cluster_crash(cluster, 1);
    refuse_documents(cluster->members[1].storage, disk, 0);
    disk->ops.flags &= ~(uint32_t)CAKE_STORAGE_INLINE;
    cluster_start(cluster, 1);
    cluster_wait(cluster, cluster_takes_levels, 20000);
    leave_a_slow_node(cluster, slow);
    cluster->members[1].store->options.tombstone_min_age_ms = 1;
    cake__world_set_faults(cluster->world,
                           &(cake__faults_t){.lane_stall_rate = 1, .lane_stall_max_ns = 600 * SECOND_NS});
}

static void a_session_begins_while_the_wipe_is_being_dropped(void **state)
{
    (void)state;
    cluster_t cluster;
    refusing_t slow, disk;
    leave_a_wipe_to_drop(&cluster, &slow, &disk);
    cake__held_t *keyspace = keyspace_of(&cluster, 1);
    uint64_t until_ns = cake__world_now_ns(cluster.world) + 3600 * SECOND_NS;
    assert_true(cake__world_run_until(cluster.world, is_dropping, keyspace, until_ns));
    cake__world_set_faults(cluster.world, NULL);
    cake__world_cut_both(cluster.world, 1, 3, false);
    assert_true(cake__world_run_until(cluster.world, is_pulling, keyspace, until_ns));
    assert_true(is_dropping(keyspace));
    cake__world_run_for(cluster.world, 600 * SECOND_NS);
    slow.ops.scan = slow.inner->scan;
    none_ends_with_the_member(&cluster);
}

/* Node 1 drops the wipe and keeps the tombstone of the member, as above; 2 keeps both. 3 is forgotten meanwhile, and
 * has the member in a version that the wipe takes, too: the one that 4 wrote, or one of its own, or both in turn.
 * ttl_ms: what 4 gives its version afterwards, or 0. */
static void leave_a_tombstone(cluster_t *cluster, bool gets_first, bool writes_again, uint64_t ttl_ms)
{
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = CAKE_QUORUM;
    *cluster = (cluster_t){.options = {.queue_bytes = 1000, .forget_after_ms = 30000}};
    cluster_open(cluster, 4, 1002, NULL);
    cluster_wait(cluster, cluster_takes_levels, 20000);
    for (int id = 2; id <= 3; id++)
        cluster->members[id].store->options.tombstone_min_age_ms = HOUR_MS;
    cake_types_t *types = types_of(cluster, 4);
    cluster_cut_off(cluster, 3, !gets_first);
    drop_queues_of(cluster, 4);
    assert_int_equal(cake_set_add(types, OUR, MEMBER, gets_first ? CAKE_ALL : CAKE_TWO), 0);
    if (ttl_ms != 0)
        assert_int_equal(cake_set_expire(types, OUR, MEMBER, ttl_ms, &options, NULL), 0);
    cluster_crash(cluster, 4);
    cluster_cut_off(cluster, 3, true);
    cluster->count = 3;
    cake__world_run_for(cluster->world, SECOND_NS);
    if (writes_again)
        assert_int_equal(cake_set_add(types_of(cluster, 3), OUR, MEMBER, CAKE_NONE), 0);
    cake__world_run_for(cluster->world, SECOND_NS);
    assert_int_equal(cake_set_clear(types_of(cluster, 1), OUR, CAKE_NONE), 0);
    cake__world_run_for(cluster->world, 20 * SECOND_NS);
    drop_queues_of(cluster, 1); /* 3 has something to get */
    for (uint16_t id = 3; id <= 4; id++)
        assert_int_equal(cake_store_forget(cluster->members[1].store, id), 0);
    cake__world_run_for(cluster->world, 30 * SECOND_NS);
    assert_int_equal(stats_of(cluster, 1).tombstones_purged, 1);
    assert_int_equal(stats_of(cluster, 1).tombstones, 1);
    cluster->options.tombstone_min_age_ms = HOUR_MS;
    cluster_crash(cluster, 1); /* or it would still send the wipe */
    cluster_start(cluster, 1);
    cake__world_run_for(cluster->world, 10 * SECOND_NS);
    cake_storage_close(cluster->members[4].storage);
}

/* Nodes 1 and 3 meet, and at first only one of them gets what the other has. */
static void meet_over_a_tombstone(int waiting, bool gets_first, uint64_t ttl_ms)
{
    cluster_t cluster;
    refusing_t refusing;
    leave_a_tombstone(&cluster, gets_first, true, ttl_ms);
    refuse_documents(cluster.members[waiting].storage, &refusing, CAKE_EIO);
    cluster_cut_off(&cluster, 2, true);
    cake__world_cut_both(cluster.world, 1, 3, false);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    refusing.err = 0;
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    none_ends_with_the_member(&cluster);
}

static void a_later_version_comes_to_the_tombstone(void **state)
{
    (void)state;
    meet_over_a_tombstone(3, true, 0);
}

static void a_later_version_is_compared_with_the_tombstone(void **state)
{
    (void)state;
    meet_over_a_tombstone(1, true, 0);
}

static void the_tombstone_comes_to_a_later_version(void **state)
{
    (void)state;
    meet_over_a_tombstone(1, false, 0);
}

static void a_taken_extension_comes_to_a_later_version(void **state)
{
    (void)state;
    meet_over_a_tombstone(1, false, HOUR_MS);
}

static int fail_to_fetch(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                         cake_row_fn fn, void *arg)
{
    (void)storage, (void)keyspace, (void)ids, (void)count, (void)fn, (void)arg;
    return CAKE_EIO;
}

/* It is made once the two see each other; node 1 has something to send, and cannot, so 3 finishes no session. */
static void an_extension_is_sent_to_the_tombstone(void **state)
{
    (void)state;
    cluster_t cluster;
    refusing_t slow;
    leave_a_tombstone(&cluster, true, false, 0);
    refuse_documents(cluster.members[1].storage, &slow, 0);
    slow.ops.fetch = fail_to_fetch;
    cluster_cut_off(&cluster, 2, true);
    cake__world_cut_both(cluster.world, 1, 3, false);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    assert_int_equal(cake_set_expire(types_of(&cluster, 3), OUR, MEMBER, HOUR_MS, NULL, NULL), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    slow.ops.fetch = slow.inner->fetch;
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    none_ends_with_the_member(&cluster);
}

/* Node 2 has the member extended, and 6 as it was before; both are forgotten. Of the rest only node 1 stays in reach,
 * which has dropped the wipe. Its row is no tombstone, but has a deadline that has passed; and without a majority no
 * deadline comes after a start. expires: it does so before the wipe, 2 writes it again, and 3 keeps the wipe. */
static void leave_a_taken_extension(cluster_t *cluster, bool expires)
{
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = CAKE_ALL;
    options.timeout_ms = 100;
    *cluster = (cluster_t){.options.queue_bytes = 1000};
    cluster_open(cluster, 6, 1004, NULL);
    cluster_wait(cluster, cluster_takes_levels, 20000);
    assert_int_equal(cake_set_add(types_of(cluster, 2), OUR, MEMBER, CAKE_ALL), 0);
    cluster_crash(cluster, 6);
    drop_queues_of(cluster, 2);
    assert_int_equal(cake_set_expire(types_of(cluster, 2), OUR, MEMBER, expires ? 500 : HOUR_MS, &options, NULL),
                     CAKE_ECONSISTENCY);
    cluster_cut_off(cluster, 2, true);
    if (expires) {
        cluster->members[3].store->options.tombstone_min_age_ms = HOUR_MS;
        assert_int_equal(cake_set_add(types_of(cluster, 2), OUR, MEMBER, CAKE_NONE), 0);
        cake__world_run_for(cluster->world, SECOND_NS);
    }
    assert_int_equal(cake_set_clear(types_of(cluster, 3), OUR, CAKE_NONE), 0);
    cake__world_run_for(cluster->world, 20 * SECOND_NS);
    for (uint16_t id = 2; id <= 6; id += 4)
        assert_int_equal(cake_store_forget(cluster->members[1].store, id), 0);
    cake__world_run_for(cluster->world, 30 * SECOND_NS);
    assert_int_equal(stats_of(cluster, 1).tombstones_purged, 1);
    assert_int_equal(stats_of(cluster, 1).tombstones, 1);
    cluster_cut_off(cluster, 1, true);
    cluster_cut_off(cluster, 6, true);
    cluster_start(cluster, 6);
}

static void meet(cluster_t *cluster, uint32_t one, uint32_t other)
{
    cake__world_cut_both(cluster->world, one, other, false);
    cake__world_run_for(cluster->world, 30 * SECOND_NS);
}

static void an_extension_stays_taken_after_a_restart(void **state)
{
    (void)state;
    cluster_t cluster;
    leave_a_taken_extension(&cluster, false);
    cluster_crash(&cluster, 1);
    cluster_start(&cluster, 1);
    meet(&cluster, 1, 2);
    none_ends_with_the_member(&cluster);
}

static void what_had_expired_stays_taken_after_a_restart(void **state)
{
    (void)state;
    cluster_t cluster;
    leave_a_taken_extension(&cluster, true);
    cluster_crash(&cluster, 1);
    cluster_start(&cluster, 1);
    meet(&cluster, 1, 2);
    none_ends_with_the_member(&cluster);
}

static void an_extension_stays_taken_where_it_is_sent(void **state)
{
    (void)state;
    cluster_t cluster;
    leave_a_taken_extension(&cluster, false);
    meet(&cluster, 1, 6);
    meet(&cluster, 2, 6);
    none_ends_with_the_member(&cluster);
}

/* All are apart. Node 1 adds the member, and 3 does so after the wipe; 4 drops a tombstone that is later still, and is
 * started again, so that no deadline can come there. */
static void leave_a_later_member(cluster_t *cluster, int wiping)
{
    *cluster = (cluster_t){.options.forget_after_ms = 30000};
    cluster_open(cluster, 4, 1006, NULL);
    cluster_wait(cluster, cluster_takes_levels, 20000);
    for (int id = 1; id <= 3; id++) {
        cluster->members[id].store->options.tombstone_min_age_ms = HOUR_MS;
        cluster_cut_off(cluster, id, true);
    }
    cake__world_run_for(cluster->world, 60 * SECOND_NS);
    cake_types_t *types = types_of(cluster, 1);
    assert_int_equal(cake_set_add(types, OUR, MEMBER, CAKE_NONE), 0);
    assert_int_equal(cake_set_expire(types, OUR, MEMBER, HOUR_MS, NULL, NULL), 0);
    cake__world_run_for(cluster->world, SECOND_NS);
    assert_int_equal(cake_set_clear(types_of(cluster, wiping), OUR, CAKE_NONE), 0);
    cake__world_run_for(cluster->world, SECOND_NS);
    assert_int_equal(cake_set_add(types_of(cluster, 3), OUR, MEMBER, CAKE_NONE), 0);
    cake__world_run_for(cluster->world, SECOND_NS);
    assert_int_equal(cake_store_del(cluster->members[4].store, "ks", cake_key_u64(1), CAKE_NONE), 0);
    cake__world_run_for(cluster->world, 30 * SECOND_NS);
    assert_int_equal(stats_of(cluster, 4).tombstones_purged, 1);
    cluster->options.tombstone_min_age_ms = HOUR_MS;
    cluster_crash(cluster, 4);
    cluster_start(cluster, 4);
    meet(cluster, (uint32_t)wiping, 4);
    cluster_cut_off(cluster, wiping, true);
}

static void all_end_with_the_member(cluster_t *cluster)
{
    cake__world_heal(cluster->world);
    cake__world_run_for(cluster->world, 60 * SECOND_NS);
    for (int id = 1; id <= cluster->count; id++)
        assert_int_equal(cake_set_has(types_of(cluster, id), OUR, MEMBER), 0);
    cluster_close(cluster);
}

static void a_taken_extension_is_not_written_anew(void **state)
{
    (void)state;
    cluster_t cluster;
    leave_a_later_member(&cluster, 1);
    meet(&cluster, 3, 4);
    all_end_with_the_member(&cluster);
}

/* The disk of node 1 takes nothing at first: it only sends. */
static void who_has_the_wipe_writes_nothing_anew_that_it_takes(void **state)
{
    (void)state;
    cluster_t cluster;
    refusing_t refusing;
    leave_a_later_member(&cluster, 2);
    refuse_documents(cluster.members[1].storage, &refusing, CAKE_EIO);
    meet(&cluster, 1, 4);
    cluster_cut_off(&cluster, 1, true);
    meet(&cluster, 3, 4);
    refusing.err = 0;
    all_end_with_the_member(&cluster);
}

static int fail_to_write(cake_storage_t *storage, const cake_batch_t *batch)
{
    (void)storage, (void)batch;
    return CAKE_EIO;
}

/* The disk of node 4 takes nothing at first, and 1 is slow to take its own member. */
static void nor_does_who_has_just_got_it(void **state)
{
    (void)state;
    cluster_t cluster;
    refusing_t refusing, slow;
    leave_a_later_member(&cluster, 2);
    refuse_documents(cluster.members[4].storage, &refusing, 0);
    refusing.ops.write = fail_to_write;
    refuse_documents(cluster.members[1].storage, &slow, 0);
    slow.ops.scan = fail_to_scan;
    meet(&cluster, 1, 4);
    refusing.ops.write = refusing.inner->write;
    slow.ops.scan = slow.inner->scan;
    cluster_cut_off(&cluster, 4, true);
    meet(&cluster, 1, 3);
    all_end_with_the_member(&cluster);
}

typedef struct {
    cake__task_t task; /* first */
    cake_record_t record;
    cake__record_key_t key;
    cake__value_t value;
    cake_post_t post;
    bool is_known;
} late_t;

static int stage_late(cake__task_t *task, cake__set_change_t *change)
{
    late_t *late = (late_t *)task;
    return cake__stage_received(change, &late->record, &late->value, 1, &late->is_known);
}

static void finish_late(cake__task_t *task, int err)
{
    (void)task;
    assert_int_equal(err, 0);
}

static void submit_late(void *arg)
{
    cake__task_t *task = arg;
    cake__lane_submit(task->keyspace->lane, task);
}

/* The member as its writer has sent it. */
static void make_late(late_t *late, const cake__held_t *holder, cake__held_t *to)
{
    cake_id_t id;
    *late = (late_t){.task = {.keyspace = to, .stage = stage_late, .finish = finish_late},
                     .post = {.fn = submit_late, .arg = &late->task}};
    assert_int_equal(cake__record_prefix(cake__record_of(CAKE_SET), cake__slice_str("our"), 1, &late->key), 0);
    late->key.data[late->key.len++] = 'a';
    late->value.key = cake__slice(late->key.data, late->key.len);
    assert_int_equal(cake__key_id(late->value.key, &id), 0);
    assert_true(cake_orswot_get(holder->set, &id, &late->record));
    late->record.is_tombstone = false;
}

static void send_late(late_t *late)
{
    cake_env_t *env = late->task.keyspace->store->env;
    env->ops->post(env, &late->post);
}

/* Node 3 gets the member from its writer, very late: just when it has asked node 1, which has the tombstone. */
static void the_member_comes_between_hello_and_welcome(void **state)
{
    (void)state;
    cluster_t cluster;
    late_t late;
    leave_a_tombstone(&cluster, false, false, 0);
    assert_int_equal(put_text(&cluster, 3, "own", "v", CAKE_NONE), 0);
    make_late(&late, keyspace_of(&cluster, 1), keyspace_of(&cluster, 3));
    cluster_cut_off(&cluster, 2, true);
    cake__world_cut_both(cluster.world, 1, 3, false);
    uint64_t until_ns = cake__world_now_ns(cluster.world) + 60 * SECOND_NS;
    assert_true(cake__world_run_until(cluster.world, is_pulling, late.task.keyspace, until_ns));
    send_late(&late);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    assert_true(late.is_known);
    none_ends_with_the_member(&cluster);
}

static void on_put(const cake_result_t *result, void *arg)
{
    (void)result, (void)arg;
}

static bool is_writing(void *keyspace)
{
    return ((const cake__held_t *)keyspace)->change != NULL;
}

static bool is_purging(void *keyspace)
{
    return ((const cake__held_t *)keyspace)->purging.is_running;
}

/* The member waits for the disk of node 1, and behind it the purge that drops the wipe. */
static void the_member_comes_in_one_batch_with_the_purge(void **state)
{
    (void)state;
    cluster_t cluster;
    refusing_t slow, disk;
    late_t late;
    leave_a_wipe_to_drop(&cluster, &slow, &disk);
    slow.ops.scan = slow.inner->scan;
    cake__held_t *keyspace = keyspace_of(&cluster, 1);
    make_late(&late, keyspace_of(&cluster, 3), keyspace);
    uint64_t until_ns = cake__world_now_ns(cluster.world) + 3600 * SECOND_NS;
    assert_int_equal(cake_store_put_async(keyspace->store, "ks", cake_key_u64(1), "v", 1, CAKE_NONE, on_put, NULL), 0);
    assert_true(cake__world_run_until(cluster.world, is_writing, keyspace, until_ns));
    cake__world_set_faults(cluster.world, NULL);
    send_late(&late);
    assert_true(cake__world_run_until(cluster.world, is_purging, keyspace, until_ns));
    assert_false(late.is_known);
    assert_true(cake__world_run_until(cluster.world, is_dropping, keyspace, until_ns));
    assert_true(late.is_known);
    cake__world_run_for(cluster.world, 10 * SECOND_NS);
    none_ends_with_the_member(&cluster);
}

/* The node that would write the wipe is gone. The wipe is as of an end below H, so only a session brings it. */
static void a_new_end_comes_with_the_wipe_of_the_old_one(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 3, 1003, NULL);
    assert_int_equal(cake_set_add(types_of(&cluster, 3), OUR, MEMBER, CAKE_ALL), 0);
    assert_int_equal(cake_types_expire(types_of(&cluster, 3), CAKE_SET, OUR, 1000, CAKE_ALL), 0);
    cluster_crash(&cluster, 3);
    cake__world_run_for(cluster.world, 15 * SECOND_NS);
    assert_int_equal(cake_store_forget(cluster.members[1].store, 3), 0);
    assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_u64(1), CAKE_NONE), 0);
    cake__world_run_for(cluster.world, 15 * SECOND_NS);
    assert_int_equal(stats_of(&cluster, 2).tombstones_purged, 1);
    assert_int_equal(cake_set_add(types_of(&cluster, 1), OUR, cake_key_str("b"), CAKE_ALL), 0);
    assert_int_equal(cake_types_expire(types_of(&cluster, 1), CAKE_SET, OUR, HOUR_MS, CAKE_ALL), 0);
    assert_int_equal(cake_set_has(types_of(&cluster, 2), OUR, MEMBER), CAKE_ENOTFOUND);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_wipe_is_dropped_before_what_it_has_taken),
        cmocka_unit_test(a_node_has_not_taken_yet_what_it_would_send),
        cmocka_unit_test(a_repair_waits_for_the_sweep),
        cmocka_unit_test(a_session_begins_while_the_wipe_is_being_dropped),
        cmocka_unit_test(a_later_version_comes_to_the_tombstone),
        cmocka_unit_test(a_later_version_is_compared_with_the_tombstone),
        cmocka_unit_test(the_tombstone_comes_to_a_later_version),
        cmocka_unit_test(a_taken_extension_comes_to_a_later_version),
        cmocka_unit_test(an_extension_is_sent_to_the_tombstone),
        cmocka_unit_test(an_extension_stays_taken_after_a_restart),
        cmocka_unit_test(what_had_expired_stays_taken_after_a_restart),
        cmocka_unit_test(an_extension_stays_taken_where_it_is_sent),
        cmocka_unit_test(a_taken_extension_is_not_written_anew),
        cmocka_unit_test(who_has_the_wipe_writes_nothing_anew_that_it_takes),
        cmocka_unit_test(nor_does_who_has_just_got_it),
        cmocka_unit_test(the_member_comes_between_hello_and_welcome),
        cmocka_unit_test(the_member_comes_in_one_batch_with_the_purge),
        cmocka_unit_test(a_new_end_comes_with_the_wipe_of_the_old_one),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
