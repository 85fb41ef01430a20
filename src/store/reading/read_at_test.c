/* Promises of reads at a level: who is asked, who answers, and what is sent on. */
#include "store/cluster_test.h"
#include "store/documents/keyspace.h"
#include "store/replicas/peers.h"
#include "store/store.h"
#include "store/wire/wire.h"

/* ---- calls --------------------------------------------------------------------------------------------------------*/

typedef struct {
    cake_store_t *store; /* of the node that asks */
    uint16_t node_id;
    bool is_over;
    int err;
} asking_t;

static void on_answered(cake_reply_t *reply, void *arg)
{
    asking_t *asking = arg;
    asking->err = cake_reply_err(reply);
    asking->is_over = true;
    cake_reply_free(reply);
}

static int ask(void *arg)
{
    asking_t *asking = arg;
    cake__buf_t out;
    cake__buf_init(&out, asking->store->alloc);
    cake__put_hail(asking->store, &out);
    cake__put_string(&out, cake__slice_str("ks"));
    cake__put_string(&out, cake__slice_str("a"));
    cake_slice_t body = cake__buf_slice(&out);
    int err = cake__store_call(asking->store, asking->node_id, "read", &body, 1, 1000, on_answered, asking);
    cake__buf_free(&out);
    return err;
}

/* What node `to` answers to a read of node `from`, whether or not `from` would have asked it. */
static int read_from(cluster_t *cluster, int from, uint16_t to)
{
    asking_t asking = {.store = cluster->members[from].store, .node_id = to};
    assert_int_equal(cake__run_on_loop(asking.store->env, ask, &asking), 0);
    cake__world_run_for(cluster->world, 2 * SECOND_NS);
    assert_true(asking.is_over);
    return asking.err;
}

static int get_at(cluster_t *cluster, int id, cake_consistency_t level, const char *value)
{
    cake_doc_t *doc = NULL;
    int err = cake_store_get_at(cluster->members[id].store, "ks", cake_key_str("a"), level, &doc);
    if (err == 0)
        assert_true(value != NULL && cake__slice_equal(cake_doc_value(doc), cake__slice_str(value)));
    cake_doc_free(doc);
    return err;
}

/* ---- tests --------------------------------------------------------------------------------------------------------*/

/* Node 3 never gets through its first session. It counts as a replica that will be there soon. So reads that the others
 * can answer alone do not ask it, and a read at all fails, since not all are there yet. */
static void a_node_that_has_not_joined_answers_no_reads_and_is_asked_for_none(void **state)
{
    (void)state;
    static const cake_consistency_t levels[] = {CAKE_ONE, CAKE_QUORUM, CAKE_ALL};
    cluster_t cluster = {0};
    refusing_t refusing;
    cluster_open(&cluster, 2, 401, NULL);
    assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_ALL), 0);
    member_t *third = &cluster.members[3];
    third->host = cake__world_add_host(cluster.world);
    third->data_center = "dc-1";
    assert_int_equal(cake_memory_open(&third->storage), 0);
    refuse_documents(third->storage, &refusing, CAKE_EIO);
    cluster_start(&cluster, 3);
    cake__world_run_for(cluster.world, 8 * SECOND_NS);
    assert_false(third->store->is_joined);
    cake__peer_t *peer = cake__peer_find(cluster.members[1].store, 3);
    assert_true(peer != NULL && cake__peer_is_there(peer) && !peer->is_replica);

    for (size_t i = 0; i < CAKE_COUNT_OF(levels); i++) {
        assert_int_equal(get_at(&cluster, 3, levels[i], NULL), CAKE_ENOTJOINED);
        for (int turn = 0; turn < 8; turn++)
            assert_int_equal(get_at(&cluster, 1, levels[i], "1"), levels[i] == CAKE_ALL ? CAKE_ECONSISTENCY : 0);
    }
    assert_int_equal(read_from(&cluster, 1, 2), 0);
    assert_int_equal(read_from(&cluster, 1, 3), CAKE_ENOTJOINED);

    refusing.err = 0;
    cluster.count = 3;
    cluster_wait(&cluster, cluster_has_joined, 60000);
    assert_int_equal(get_at(&cluster, 3, CAKE_ALL, "1"), 0);
    assert_int_equal(read_from(&cluster, 1, 3), 0);
    cluster_close(&cluster);
}

/* Node 2 alone has a new version of the document. For the next second only reads can take it anywhere. */
static void open_with_news(cluster_t *cluster, uint64_t seed)
{
    cluster->options.batch_interval_ms = 600000;
    cluster_open(cluster, 3, seed, NULL);
    assert_int_equal(put_text(cluster, 1, "a", "old", CAKE_ALL), 0);
    cluster_wait(cluster, cluster_is_equal, 20000);
    assert_int_equal(put_text(cluster, 2, "a", "new", CAKE_NONE), 0);
    assert_text(cluster, 1, "a", "old");
    assert_text(cluster, 3, "a", "old");
}

static uint64_t sent_by(cluster_t *cluster, int id)
{
    const cake__peer_t *peer = cake__peer_find(cluster->members[id].store, 3);
    return cluster->members[id].store->stats.batches_sent + peer->queue_count;
}

static void a_read_repairs_this_node_and_then_the_others(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    open_with_news(&cluster, 402);
    uint64_t sent = sent_by(&cluster, 1);
    assert_int_equal(get_at(&cluster, 1, CAKE_ALL, "new"), 0);
    cake__world_run_for(cluster.world, SECOND_NS / 10);
    assert_text(&cluster, 1, "a", "new");
    assert_true(sent_by(&cluster, 1) > sent);
    cluster_close(&cluster);
}

/* Refused by the disk, or because the stamp is too far ahead. If the sender does not have a value on disk, no storage
 * can fetch it from there. */
static void what_this_node_has_refused_is_not_sent_on(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    refusing_t refusing;
    open_with_news(&cluster, 403);
    refuse_documents(cluster.members[1].storage, &refusing, CAKE_EIO);
    uint64_t sent = sent_by(&cluster, 1);
    assert_int_equal(get_at(&cluster, 1, CAKE_ALL, "new"), 0);
    cake__world_run_for(cluster.world, SECOND_NS / 10);
    assert_text(&cluster, 1, "a", "old");
    assert_text(&cluster, 3, "a", "old");
    assert_int_equal(sent_by(&cluster, 1), sent);
    cluster_close(&cluster);
}

static void reads_of_keyspaces_that_nobody_has_leave_nothing(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 3, 404, NULL);
    for (int i = 0; i < 10; i++) {
        char keyspace[16];
        cake_doc_t *doc = NULL;
        snprintf(keyspace, sizeof keyspace, "user-%d", i);
        assert_int_equal(cake_store_get_at(cluster.members[1].store, keyspace, cake_key_str("a"), CAKE_QUORUM, &doc),
                         CAKE_ENOTFOUND);
    }
    for (int id = 1; id <= 3; id++)
        assert_int_equal(cluster.members[id].store->documents->keyspaces.count, 0);
    cluster_close(&cluster);
}

/* Reads at each level that the others can reach, before they know that a node is gone, and often enough that it would
 * have its turn. */
static void read_without(cluster_t *cluster, int gone, const cake_consistency_t *levels, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        for (int id = 1; id <= cluster->count; id++) {
            uint64_t began_ns = cake__world_now_ns(cluster->world);
            if (id == gone)
                continue;
            assert_int_equal(get_at(cluster, id, levels[i], "1"), 0);
            assert_true(cake__world_now_ns(cluster->world) - began_ns < SECOND_NS);
        }
    }
}

static void who_is_gone_is_replaced_by_another(void **state)
{
    (void)state;
    static const cake_consistency_t levels[] = {CAKE_QUORUM, CAKE_ONE, CAKE_EACH_QUORUM, CAKE_LOCAL_QUORUM, CAKE_TWO};
    static const char *const data_centers[] = {"dc-1", "dc-1", "dc-1", "dc-2", "dc-2", "dc-2"};
    for (int way = 0; way < 3; way++) {
        cluster_t cluster = {0};
        cluster_open(&cluster, 6, 404, data_centers);
        assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_ALL), 0);
        if (way == 0)
            cluster_crash(&cluster, 2);
        else if (way == 1)
            cake__host_pause(cluster.members[2].host);
        for (uint32_t i = 1; way == 2 && i <= 6; i++)
            cake__world_cut_both(cluster.world, 2, i, i != 2);
        read_without(&cluster, 2, levels, CAKE_COUNT_OF(levels));
        assert_int_equal(get_at(&cluster, 1, CAKE_ALL, NULL), CAKE_ECONSISTENCY);
        cake__world_heal(cluster.world);
        cake__host_resume(cluster.members[2].host);
        cluster_close(&cluster);
    }
}

static int refuse_all(cake_storage_t *storage, const cake_batch_t *batch)
{
    (void)storage;
    (void)batch;
    return CAKE_ENOSPC;
}

/* Node 3 is always chosen, as the only one in another data centre. Its disk has no room for the news of node 4. */
static void who_does_not_count_is_replaced_by_another(void **state)
{
    (void)state;
    static const char *const data_centers[] = {"dc-1", "dc-1", "dc-2"};
    cluster_t cluster = {0};
    refusing_t refusing;
    cluster_open(&cluster, 3, 410, data_centers);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    refuse_documents(cluster.members[3].storage, &refusing, CAKE_ENOSPC);
    refusing.ops.write = refuse_all;
    cluster_add(&cluster);
    cluster_start(&cluster, 4);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_TWO), 0);
    assert_int_equal(get_at(&cluster, 1, CAKE_ONE, "1"), 0);
    assert_int_equal(get_at(&cluster, 1, CAKE_TWO, "1"), 0);
    cluster.members[3].storage->ops = refusing.inner;
    cluster_close(&cluster);
}

/* If all are slow none is given up: the first answers count, however late they are. */
static void slow_replicas_are_waited_for(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 5, 405, NULL);
    assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_ALL), 0);
    for (uint32_t i = 2; i <= 5; i++)
        cake__world_slow_link(cluster.world, i, 1, SECOND_NS * 3 / 2);
    for (int turn = 0; turn < 4; turn++)
        assert_int_equal(get_at(&cluster, 1, CAKE_QUORUM, "1"), 0);
    cake__world_heal(cluster.world);
    cluster_close(&cluster);
}

/* Nodes 1 and `old` lack the newest write, and the answer of the node that has it finds no memory. A quorum without it
 * must not be made of the old ones. */
static void check_without_memory(int old, uint64_t nth_allocation)
{
    cluster_t cluster = {0};
    int writer = old == 5 ? 4 : 5;
    cluster_open(&cluster, 5, 3, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    assert_int_equal(put_text(&cluster, 1, "a", "old", CAKE_ALL), 0);
    cake__world_run_for(cluster.world, 2 * SECOND_NS);
    cake__world_cut_both(cluster.world, (uint32_t)writer, 1, true);
    cake__world_cut_both(cluster.world, (uint32_t)writer, (uint32_t)old, true);
    assert_int_equal(put_text(&cluster, writer, "a", "new", CAKE_QUORUM), 0);
    cake__world_slow_link(cluster.world, (uint32_t)old, 1, 5000000);
    cake__host_fail_alloc(cluster.members[1].host, nth_allocation, false);
    (void)get_at(&cluster, 1, CAKE_QUORUM, "new"); /* or an error */
    cake__host_fail_alloc(cluster.members[1].host, 0, false);
    cluster_close(&cluster);
}

static void an_answer_without_memory_is_none(void **state)
{
    (void)state;
    for (int old = 2; old <= 5; old++) {
        for (uint64_t nth = 1; nth <= 30; nth++)
            check_without_memory(old, nth);
    }
}

static void on_read(const cake_result_t *result, void *err)
{
    *(int *)err = result->err;
}

/* Node 1 is cut off, and still has what the others have deleted, when it asks node `away`, which cannot answer. When it
 * asks the third one, all have seen the delete, and that one has dropped the tombstone. */
static void read_across_a_purge(int away, bool was_dropped)
{
    cluster_t cluster = {0};
    int err = 1;
    cluster.options.tombstone_min_age_ms = 100;
    cluster.options.timeout_ms = 240000; /* others are asked after a quarter of it */
    cluster_open(&cluster, 3, 407, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    if (was_dropped) /* once: who knows nothing of the document answers with that */
        assert_int_equal(cake_store_drop(cluster.members[1].store, "ks", NULL, NULL), 0);
    assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_ALL), 0);
    cake__world_cut_both(cluster.world, 1, 2, true);
    cake__world_cut_both(cluster.world, 1, 3, true);
    assert_int_equal(cake_store_del(cluster.members[2].store, "ks", cake_key_str("a"), CAKE_QUORUM), 0);
    assert_int_equal(
        cake_store_get_at_async(cluster.members[1].store, "ks", cake_key_str("a"), CAKE_QUORUM, on_read, &err), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    cake__world_cut_both(cluster.world, 1, (uint32_t)(5 - away), false);
    for (int i = 0; i < 240 && err == 1; i++)
        cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(err, CAKE_ENOTFOUND);
    cake__world_heal(cluster.world);
    cluster_close(&cluster);
}

static void what_was_deleted_before_a_read_stays_so_while_tombstones_go(void **state)
{
    (void)state;
    for (int away = 2; away <= 3; away++) {
        read_across_a_purge(away, false);
        read_across_a_purge(away, true);
    }
}

/* ---- slow disks ---------------------------------------------------------------------------------------------------*/

#define MANY 40

typedef struct {
    cake_storage_ops_t ops; /* first: storage->ops leads back to the struct */
    const cake_storage_ops_t *inner;
    int fetched;
} disk_t;

static int fetch_slowly(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                        cake_row_fn fn, void *arg)
{
    disk_t *disk = (disk_t *)(uintptr_t)storage->ops;
    disk->fetched++;
    return disk->inner->fetch(storage, keyspace, ids, count, fn, arg);
}

static void open_with_slow_disks(cluster_t *cluster, disk_t disks[2])
{
    const cake__world_options_t options = {.seed = 408, .lane_min_ns = SECOND_NS / 8, .lane_max_ns = SECOND_NS / 8};
    *cluster = (cluster_t){.options = {.size = sizeof cluster->options, .timeout_ms = 1000}};
    assert_int_equal(cake__world_new(&options, &cluster->world), 0);
    for (int id = 1; id <= 2; id++) {
        cluster_add(cluster);
        assert_int_equal(cake_memory_open(&cluster->members[id].storage), 0);
        disks[id - 1] = (disk_t){*cluster->members[id].storage->ops, cluster->members[id].storage->ops, 0};
        disks[id - 1].ops.flags &= ~(uint32_t)CAKE_STORAGE_INLINE;
        disks[id - 1].ops.fetch = fetch_slowly;
        cluster->members[id].storage->ops = &disks[id - 1].ops;
        cluster_start(cluster, id);
    }
    cluster_wait(cluster, cluster_has_joined, 60000);
    cluster_wait(cluster, cluster_takes_levels, 60000);
}

/* Else a disk that was slow for a moment would go on reading for nobody, and each further read would wait for that. */
static void a_disk_does_not_read_for_who_has_given_up(void **state)
{
    (void)state;
    cluster_t cluster;
    disk_t disks[2];
    asking_t askings[MANY];
    int errs[MANY];
    open_with_slow_disks(&cluster, disks);
    disks[0].fetched = disks[1].fetched = 0;
    for (int i = 0; i < MANY; i++) {
        errs[i] = 1;
        askings[i] = (asking_t){.store = cluster.members[1].store, .node_id = 2};
        assert_int_equal(cake__run_on_loop(askings[i].store->env, ask, &askings[i]), 0);
        assert_int_equal(
            cake_store_get_at_async(cluster.members[1].store, "ks", cake_key_str("a"), CAKE_ONE, on_read, &errs[i]), 0);
    }
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    for (int i = 0; i < MANY; i++)
        assert_true(askings[i].is_over && errs[i] != 1);
    assert_int_equal(errs[MANY - 1], CAKE_ECONSISTENCY);
    assert_int_equal(askings[MANY - 1].err, CAKE_ETIMEDOUT);
    for (int i = 0; i < 2; i++)
        assert_in_range(disks[i].fetched, 4, MANY / 2);
    cluster_close(&cluster);
}

/* A disk that takes no documents until it is read for the second time. That read ends once its node has caught up. */
typedef struct {
    refusing_t refusing; /* first */
    cake_store_t *store;
    cake_env_t *env;
    cake_timer_t timer;
    cake_gate_t gate;
    int until_slow; /* reads */
} late_disk_t;

static int fetch_across_catching_up(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                                    cake_row_fn fn, void *arg)
{
    late_disk_t *disk = (late_disk_t *)(uintptr_t)storage->ops;
    int err = disk->refusing.inner->fetch(storage, keyspace, ids, count, fn, arg);
    if (--disk->until_slow == 0) {
        disk->refusing.err = 0;
        disk->env->ops->gate_init(disk->env, &disk->gate);
        disk->env->ops->gate_wait(disk->env, &disk->gate);
        disk->env->ops->gate_destroy(disk->env, &disk->gate);
    }
    return err;
}

static void end_fetch(void *arg)
{
    late_disk_t *disk = arg;
    assert_int_equal(disk->until_slow, 0);
    assert_false(cake__settle_is_outside(disk->store));
    disk->env->ops->gate_open(disk->env, &disk->gate);
}

static int end_fetch_later(void *arg)
{
    late_disk_t *disk = arg;
    disk->timer = CAKE_TIMER_INIT(end_fetch, disk);
    cake__timer_arm_ms(disk->env, &disk->timer, 10000);
    return 0;
}

static void an_answer_stands_for_no_more_than_its_replica_did_when_it_was_read(void **state)
{
    (void)state;
    cluster_t cluster = {.options.timeout_ms = 60000};
    late_disk_t disk = {0};
    cluster_open(&cluster, 3, 409, NULL);
    assert_int_equal(put_text(&cluster, 1, "a", "old", CAKE_ALL), 0);
    cluster_crash(&cluster, 3);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    assert_int_equal(cake_store_forget(cluster.members[1].store, 3), 0);
    assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str("a"), CAKE_ALL), 0);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    refuse_documents(cluster.members[3].storage, &disk.refusing, CAKE_EIO);
    disk.refusing.ops.flags &= ~(uint32_t)CAKE_STORAGE_INLINE;
    disk.refusing.ops.fetch = fetch_across_catching_up;
    cluster_start(&cluster, 3);
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    assert_text(&cluster, 3, "a", "old");
    disk.store = cluster.members[3].store;
    disk.env = disk.store->env;
    disk.until_slow = 2;
    assert_int_equal(cake__run_on_loop(disk.env, end_fetch_later, &disk), 0);
    assert_int_equal(get_at(&cluster, 1, CAKE_ALL, "old"), CAKE_ENOTFOUND);
    assert_false(disk.timer.is_armed);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_node_that_has_not_joined_answers_no_reads_and_is_asked_for_none),
        cmocka_unit_test(a_read_repairs_this_node_and_then_the_others),
        cmocka_unit_test(what_this_node_has_refused_is_not_sent_on),
        cmocka_unit_test(reads_of_keyspaces_that_nobody_has_leave_nothing),
        cmocka_unit_test(who_is_gone_is_replaced_by_another),
        cmocka_unit_test(who_does_not_count_is_replaced_by_another),
        cmocka_unit_test(slow_replicas_are_waited_for),
        cmocka_unit_test(an_answer_without_memory_is_none),
        cmocka_unit_test(what_was_deleted_before_a_read_stays_so_while_tombstones_go),
        cmocka_unit_test(a_disk_does_not_read_for_who_has_given_up),
        cmocka_unit_test(an_answer_stands_for_no_more_than_its_replica_did_when_it_was_read),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
