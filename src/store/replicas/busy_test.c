/* Promises of what waits for others while all nodes write: there is always something under way. */
#include "store/catching_up/pulse.h"
#include "store/cluster_test.h"
#include "store/store.h"

#define DISK_NS (SECOND_NS / 2) /* until a batch is written, and until the loop hears of it */

typedef struct {
    cluster_t *cluster;
    int id, written;
    bool is_over;
} writer_t;

static void on_written(const cake_result_t *result, void *arg)
{
    (void)result;
    (void)arg;
}

static void write_again(void *arg)
{
    writer_t *writer = arg;
    char key[32];
    if (writer->is_over)
        return;
    snprintf(key, sizeof key, "%d of %d", writer->written++, writer->id);
    assert_int_equal(cake_store_put_async(writer->cluster->members[writer->id].store, "ks", cake_key_str(key), "v", 1,
                                          CAKE_NONE, on_written, NULL),
                     0);
    cake__world_at(writer->cluster->world, cake__world_now_ns(writer->cluster->world) + SECOND_NS / 100, write_again,
                   writer);
}

static void start_with_slow_disk(cluster_t *cluster, refusing_t *disks, int id)
{
    assert_int_equal(cake_memory_open(&cluster->members[id].storage), 0);
    refuse_documents(cluster->members[id].storage, &disks[id], 0);
    disks[id].ops.flags &= ~(uint32_t)CAKE_STORAGE_INLINE;
    cluster_start(cluster, id);
}

static void open_with_slow_disks(cluster_t *cluster, refusing_t *disks, int count)
{
    const cake__world_options_t options = {.seed = 1, .lane_min_ns = DISK_NS, .lane_max_ns = DISK_NS};
    *cluster = (cluster_t){.options = {.size = sizeof cluster->options, .timeout_ms = 10000}};
    assert_int_equal(cake__world_new(&options, &cluster->world), 0);
    for (int id = 1; id <= count; id++) {
        cluster_add(cluster);
        start_with_slow_disk(cluster, disks, id);
    }
    cluster_wait(cluster, cluster_has_joined, 60000);
    cluster_wait(cluster, cluster_takes_levels, 60000);
}

static void replicas_count_again_though_the_writes_never_end(void **state)
{
    (void)state;
    cluster_t cluster;
    refusing_t disks[5];
    writer_t writers[4];
    open_with_slow_disks(&cluster, disks, 4);
    cluster_crash(&cluster, 4);
    for (int id = 1; id <= 3; id++) {
        writers[id] = (writer_t){.cluster = &cluster, .id = id};
        write_again(&writers[id]);
    }
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_int_equal(cake_store_forget(cluster.members[1].store, 4), 0);
    cluster_wait(&cluster, cluster_takes_levels, 20000);
    for (int id = 1; id <= 3; id++) {
        assert_int_equal(cake_store_sync(cluster.members[id].store), 0);
        assert_int_equal(cake_store_wait_for(cluster.members[id].store, (uint16_t[]){1, 2, 3}, 3, 20000), 0);
        assert_int_equal(put_text(&cluster, id, "k", "v", CAKE_QUORUM), 0);
    }
    for (int id = 1; id <= 3; id++)
        writers[id].is_over = true;
    cluster_wait(&cluster, cluster_is_equal, 30000);
    cluster_close(&cluster);
}

/* Node 3 joins by node 1, which gets the writes of 2. Some come there after a session with 3 has told it all, and while
 * that is still being written. */
static void compare_while_it_joins(uint64_t after_ns)
{
    cluster_t cluster;
    refusing_t disks[4];
    writer_t writer = {.cluster = &cluster, .id = 2};
    open_with_slow_disks(&cluster, disks, 2);
    write_again(&writer);
    cake__world_run_for(cluster.world, 3 * SECOND_NS);
    cluster_add(&cluster);
    cake__world_cut_both(cluster.world, 2, 3, true);
    start_with_slow_disk(&cluster, disks, 3);
    cake__world_run_for(cluster.world, after_ns);
    cake_store_t *one = cluster.members[1].store, *three = cluster.members[3].store;
    const uint64_t actor = cluster.members[2].store->actor;
    const cake__held_t *there = cake__map_get(&one->documents->keyspaces, cake__slice_str("ks"));
    const cake_dot_t last = {actor, cake__context_highest(cake__keyspace_context(there), actor)};
    assert_int_equal(cake_store_sync(three), 0);
    const cake__held_t *here = cake__map_get(&three->documents->keyspaces, cake__slice_str("ks"));
    assert_true(here != NULL && cake__context_contains(cake__keyspace_context(here), last));
    writer.is_over = true;
    cake__world_heal(cluster.world);
    cluster_wait(&cluster, cluster_is_equal, 60000);
    cluster_close(&cluster);
}

/* By the same comparison it knows with whom it has caught up, before it counts for quorums. */
static void who_joins_has_all_that_was_there_when_it_compared(void **state)
{
    (void)state;
    for (uint64_t seconds = 1; seconds <= 8; seconds++)
        compare_while_it_joins(seconds * SECOND_NS);
}

/* The writes are all in another keyspace. */
static void verifying_goes_on_while_others_write(void **state)
{
    enum { KEYSPACES = 50 };
    (void)state;
    cluster_t cluster = {0};
    writer_t writer = {.cluster = &cluster, .id = 1};
    cake_verify_report_t report;
    char name[16];
    cluster_open(&cluster, 3, 2, NULL);
    for (int i = 0; i < KEYSPACES; i++) {
        snprintf(name, sizeof name, "quiet %d", i);
        assert_int_equal(cake_store_put(cluster.members[1].store, name, cake_key_str("k"), "v", 1, CAKE_NONE), 0);
    }
    cluster_wait(&cluster, cluster_is_equal, 20000);
    write_again(&writer);
    uint64_t began_ns = cake__world_now_ns(cluster.world);
    assert_int_equal(cake_store_verify(cluster.members[1].store, NULL, &report), 0);
    assert_in_range(cake__world_now_ns(cluster.world) - began_ns, 0, 60 * SECOND_NS);
    assert_int_equal(report.keyspaces, KEYSPACES + 1);
    assert_int_equal(report.not_compared, 0);
    writer.is_over = true;
    cluster_wait(&cluster, cluster_is_equal, 20000);
    cluster_close(&cluster);
}

static int ask_node_2(void *store)
{
    return cake__list_peer(cake__peer_find(store, 2), NULL);
}

/* Node 2 has answered an earlier question before it writes, and that answer is still on its way. */
static void a_sync_goes_by_no_answer_that_is_older_than_the_call(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 2, 3, NULL);
    cake__world_run_for(cluster.world, 10 * SECOND_NS);
    cake__world_slow_link(cluster.world, 2, 1, SECOND_NS / 5);
    assert_int_equal(cake__store_run(cluster.members[1].store, ask_node_2, cluster.members[1].store), 0);
    cake__world_run_for(cluster.world, SECOND_NS / 10);
    assert_int_equal(put_text(&cluster, 2, "k", "v", CAKE_NONE), 0);
    assert_int_equal(cake_store_sync(cluster.members[1].store), 0);
    assert_text(&cluster, 1, "k", "v");
    cluster_close(&cluster);
}

static void heal(void *world)
{
    cake__world_heal(world);
}

static bool count_down(void *arg)
{
    unsigned *calls_left = arg;
    return --*calls_left == 0;
}

/* Node 2 stays a live member, since node 3 reaches both. */
static void a_sync_asks_again_who_has_not_answered(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cake_verify_report_t report;
    cluster_open(&cluster, 3, 4, NULL);
    assert_int_equal(put_text(&cluster, 2, "first", "v", CAKE_ALL), 0);
    cake__world_run_for(cluster.world, 10 * SECOND_NS);
    cake_store_t *one = cluster.members[1].store;
    refusing_t full;
    refuse_documents(cluster.members[3].storage, &full, CAKE_ENOSPC);
    cake__world_cut_both(cluster.world, 1, 2, true);
    assert_int_equal(put_text(&cluster, 2, "k", "v", CAKE_NONE), 0);
    unsigned calls_left = 10;
    assert_int_equal(cake_store_sync_cancelable(one, count_down, &calls_left), CAKE_ECANCELED);
    assert_int_equal(calls_left, 0);
    assert_int_equal(cake_store_sync(one), CAKE_ETIMEDOUT);
    assert_true(cake__peer_is_there(cake__peer_find(one, 2)));
    assert_int_equal(cake_store_verify(one, NULL, &report), 0);
    assert_int_equal(report.not_compared, 1);
    cake__world_at(cluster.world, cake__world_now_ns(cluster.world) + 20 * SECOND_NS, heal, cluster.world);
    assert_int_equal(cake_store_sync(one), 0);
    assert_text(&cluster, 1, "k", "v");
    cluster_crash(&cluster, 2);
    assert_int_equal(cake_store_sync(one), 0); /* who goes away is left out */
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(replicas_count_again_though_the_writes_never_end),
        cmocka_unit_test(who_joins_has_all_that_was_there_when_it_compared),
        cmocka_unit_test(verifying_goes_on_while_others_write),
        cmocka_unit_test(a_sync_goes_by_no_answer_that_is_older_than_the_call),
        cmocka_unit_test(a_sync_asks_again_who_has_not_answered),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
