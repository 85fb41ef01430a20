/* Counters on simulated clusters. */
#include "store/cluster_test.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/writing/write.h"
#include "types/api/handle.h"

#define NODES 3

typedef struct counters {
    cluster_t cluster;
    cake_types_t *types[NODES + 1];
} counters_t;

static cake_types_t *open_types(cluster_t *cluster, int id, size_t cached)
{
    cake_types_options_t options = CAKE_TYPES_OPTIONS_INIT;
    cake_types_t *types;
    options.cached = cached;
    assert_int_equal(cake_types_open(cluster->members[id].store, "ks", &options, &types), 0);
    return types;
}

static void open_counters(counters_t *counters, int count)
{
    memset(counters, 0, sizeof *counters);
    cluster_open(&counters->cluster, count, 1, NULL);
    for (int id = 1; id <= count; id++)
        counters->types[id] = open_types(&counters->cluster, id, 0);
}

static void close_counters(counters_t *counters)
{
    assert_int_equal(cake_types_close(counters->types[1]), 0); /* the others end with their nodes */
    cluster_close(&counters->cluster);
}

static int64_t value_of(cake_types_t *types, const char *key)
{
    int64_t value;
    int err = cake_counter_get(types, cake_key_str(key), &value);
    assert_true(err == 0 || (err == CAKE_ENOTFOUND && value == 0));
    return err == 0 ? value : -1;
}

static void assert_everywhere(counters_t *counters, const char *key, int64_t value)
{
    cluster_wait(&counters->cluster, cluster_is_equal, 60000);
    for (int id = 1; id <= counters->cluster.count; id++)
        assert_int_equal(value_of(counters->types[id], key), value);
}

static void add(cake_types_t *types, const char *key, int64_t by, int64_t expected)
{
    int64_t now;
    assert_int_equal(cake_counter_add(types, cake_key_str(key), by, CAKE_NONE, &now), 0);
    assert_int_equal(now, expected);
}

static void on_nothing(const cake_result_t *result, int64_t value, void *arg)
{
    (void)arg;
    (void)value;
    assert_int_equal(result->err, 0);
}

static void what_both_sides_of_a_split_add_adds_up(void **state)
{
    counters_t counters;
    (void)state;
    open_counters(&counters, NODES);
    add(counters.types[1], "visitors", 5, 5);
    assert_everywhere(&counters, "visitors", 5);
    cluster_cut_off(&counters.cluster, 3, true);
    add(counters.types[1], "visitors", 1, 6);
    cake_counter_add_async(counters.types[2], cake_key_str("visitors"), 10, CAKE_NONE, on_nothing, NULL);
    add(counters.types[3], "visitors", 100, 105);
    add(counters.types[3], "visitors", -1, 104);
    cluster_cut_off(&counters.cluster, 3, false);
    assert_everywhere(&counters, "visitors", 115);
    close_counters(&counters);
}

/* Whoever has seen 15 and sets the counter leaves what others add meanwhile. */
static void settings_take_what_they_have_seen(void **state)
{
    counters_t counters;
    (void)state;
    open_counters(&counters, NODES);
    add(counters.types[1], "stock", 15, 15);
    assert_everywhere(&counters, "stock", 15);
    cluster_cut_off(&counters.cluster, 3, true);
    add(counters.types[3], "stock", 2, 17);
    assert_int_equal(cake_counter_set(counters.types[1], cake_key_str("stock"), 100, CAKE_NONE), 0);
    cluster_cut_off(&counters.cluster, 3, false);
    assert_everywhere(&counters, "stock", 102);
    assert_int_equal(cake_counter_del(counters.types[2], cake_key_str("stock"), CAKE_QUORUM), 0);
    assert_everywhere(&counters, "stock", -1);
    add(counters.types[3], "stock", 3, 3);
    assert_everywhere(&counters, "stock", 3);
    close_counters(&counters);
}

static void drop(counters_t *counters, int id, cake_consistency_t level)
{
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = level;
    assert_int_equal(cake_store_drop(counters->cluster.members[id].store, "ks", &options, NULL), 0);
}

/* Also what a node adds to its share before it has heard of the drop. Then it begins anew, and so after a restart. */
static void a_drop_takes_all_that_is_older(void **state)
{
    counters_t counters;
    (void)state;
    open_counters(&counters, NODES);
    cluster_t *cluster = &counters.cluster;
    add(counters.types[1], "visitors", 5, 5);
    assert_everywhere(&counters, "visitors", 5);
    add(counters.types[3], "visitors", 7, 12);
    assert_int_equal(cake_counter_set(counters.types[2], cake_key_str("stock"), 100, CAKE_ALL), 0);
    assert_everywhere(&counters, "visitors", 12);
    cluster_cut_off(cluster, 3, true);
    drop(&counters, 1, CAKE_NONE);
    assert_int_equal(value_of(counters.types[1], "visitors"), -1);
    assert_int_equal(value_of(counters.types[1], "stock"), -1);
    add(counters.types[1], "visitors", 1, 1);
    add(counters.types[3], "visitors", 10, 22);
    add(counters.types[3], "stock", 10, 110);
    cluster_cut_off(cluster, 3, false);
    assert_everywhere(&counters, "visitors", 1);
    assert_everywhere(&counters, "stock", 10); /* this share began after the drop */
    add(counters.types[3], "visitors", 2, 3);
    assert_everywhere(&counters, "visitors", 3);
    cluster_crash(cluster, 3);
    cluster_start(cluster, 3);
    counters.types[3] = open_types(cluster, 3, 0);
    cluster_wait(cluster, cluster_has_joined, 60000);
    add(counters.types[3], "visitors", 4, 7);
    assert_everywhere(&counters, "visitors", 7);
    assert_int_equal(cake_counter_set(counters.types[2], cake_key_str("visitors"), 50, CAKE_NONE), 0);
    add(counters.types[2], "visitors", 1, 51);
    assert_everywhere(&counters, "visitors", 51);
    cluster_cut_off(cluster, 3, true);
    drop(&counters, 2, CAKE_NONE);
    cake__world_run_for(cluster->world, 20 * SECOND_NS); /* timestamps are ahead after the restart */
    assert_int_equal(cake_counter_set(counters.types[3], cake_key_str("visitors"), 30, CAKE_NONE), 0);
    add(counters.types[2], "visitors", 5, 5);
    cluster_cut_off(cluster, 3, false);
    assert_everywhere(&counters, "visitors", 35); /* the setting is newer, too, and has seen what was dropped */
    close_counters(&counters);
}

/* Counters that were forgotten are read again, also ours, and a run that ended leaves what it has added. */
static void counters_outlive_the_memory_of_a_node(void **state)
{
    counters_t counters;
    char key[16];
    (void)state;
    open_counters(&counters, NODES);
    cake_types_close(counters.types[1]);
    counters.types[1] = open_types(&counters.cluster, 1, 2);
    for (int round = 0; round < 3; round++) {
        for (int i = 0; i < 20; i++) {
            snprintf(key, sizeof key, "page-%d", i);
            add(counters.types[1], key, i, i * (round + 1));
        }
        assert_int_equal(counters.types[1]->queue.keys.count, 0);
    }
    cluster_wait(&counters.cluster, cluster_is_equal, 60000);
    cluster_crash(&counters.cluster, 1);
    cluster_start(&counters.cluster, 1);
    cluster_wait(&counters.cluster, cluster_has_joined, 60000);
    counters.types[1] = open_types(&counters.cluster, 1, 0);
    add(counters.types[1], "page-7", 1, 22);
    assert_everywhere(&counters, "page-7", 22);
    close_counters(&counters);
}

static void failed_calls_add_nothing(void **state)
{
    counters_t counters;
    refusing_t refusing;
    int64_t now;
    cake_key_t key = cake_key_str("a");
    (void)state;
    open_counters(&counters, 1);
    assert_int_equal(cake_counter_add(counters.types[1], key, 1, CAKE_NONE, NULL), 0);
    refuse_documents(counters.cluster.members[1].storage, &refusing, CAKE_ENOSPC);
    assert_int_equal(cake_counter_add(counters.types[1], key, 2, CAKE_NONE, &now), CAKE_ENOSPC);
    assert_int_equal(cake_counter_set(counters.types[1], key, 50, CAKE_NONE), CAKE_ENOSPC);
    assert_int_equal(cake_counter_del(counters.types[1], key, CAKE_NONE), CAKE_ENOSPC);
    assert_int_equal(cake_counter_add(counters.types[1], cake_key_str("b"), 1, CAKE_NONE, &now), CAKE_ENOSPC);
    refusing.err = 0;
    assert_int_equal(value_of(counters.types[1], "a"), 1);
    assert_int_equal(value_of(counters.types[1], "b"), -1);
    assert_int_equal(cake_counter_add(counters.types[1], key, 4, CAKE_NONE, &now), 0);
    assert_int_equal(now, 5);
    assert_int_equal(cake_counter_add(counters.types[1], key, INT64_MAX, CAKE_NONE, &now), CAKE_ETOOBIG);
    assert_int_equal(cake_counter_add(counters.types[1], cake_key_str(""), 1, CAKE_NONE, &now), CAKE_EINVAL);
    assert_int_equal(cake_counter_add(counters.types[1], key, 1, (cake_consistency_t)(CAKE_ALL + 1), &now),
                     CAKE_EINVAL);
    assert_int_equal(value_of(counters.types[1], "a"), 5);
    close_counters(&counters);
}

static void note_error(const cake_result_t *result, int64_t value, void *arg)
{
    (void)value;
    *(int *)arg = result->err;
}

/* Calls of one turn: one at a level that can't be reached, and one that succeeds. */
static void calls_that_fail_leave_others_as_they_are(void **state)
{
    counters_t counters;
    int failed = 0, done = -1;
    cake_key_t key = cake_key_str("stock");
    (void)state;
    open_counters(&counters, 2);
    cake_types_t *types = counters.types[1];
    add(types, "stock", 1, 1);
    assert_int_equal(cake_counter_add_async(types, key, 10, CAKE_TWO, note_error, &failed), 0);
    assert_int_equal(cake_counter_set_async(types, key, 100, CAKE_NONE, note_error, &done), 0);
    cake__world_run_for(counters.cluster.world, 3 * SECOND_NS);
    assert_int_equal(failed, CAKE_ENOTENOUGHNODES);
    assert_int_equal(done, 0);
    assert_everywhere(&counters, "stock", 100);
    done = -1;
    assert_int_equal(cake_counter_set_async(types, key, 7, CAKE_TWO, note_error, &failed), 0);
    assert_int_equal(cake_counter_add_async(types, key, 1, CAKE_NONE, note_error, &done), 0);
    cake__world_run_for(counters.cluster.world, 3 * SECOND_NS);
    assert_int_equal(done, 0);
    assert_everywhere(&counters, "stock", 101);
    done = -1;
    assert_int_equal(cake_counter_add_async(types, key, 1, CAKE_NONE, note_error, &done), 0);
    assert_int_equal(cake_counter_del_async(types, key, CAKE_TWO, note_error, &failed), 0);
    cake__world_run_for(counters.cluster.world, 3 * SECOND_NS);
    assert_int_equal(done, 0);
    assert_everywhere(&counters, "stock", 102);
    cluster_add(&counters.cluster);
    cluster_start(&counters.cluster, 3);
    counters.types[3] = open_types(&counters.cluster, 3, 0);
    cluster_wait(&counters.cluster, cluster_has_joined, 60000);
    cluster_wait(&counters.cluster, cluster_takes_levels, 60000);
    assert_int_equal(cake_counter_add(types, key, 1, CAKE_TWO, NULL), 0);
    assert_everywhere(&counters, "stock", 103);
    close_counters(&counters);
}

/* After a start a write at a level waits until others have told the time. One at NONE does not, and must not be
 * replaced by the one before it. */
static void calls_that_wait_for_the_time_undo_no_others(void **state)
{
    counters_t counters;
    int held = -1;
    (void)state;
    open_counters(&counters, NODES);
    cluster_t *cluster = &counters.cluster;
    add(counters.types[1], "visitors", 1, 1);
    assert_everywhere(&counters, "visitors", 1);
    cluster_crash(cluster, 1);
    cluster_cut_off(cluster, 1, true);
    cluster_start(cluster, 1);
    counters.types[1] = open_types(cluster, 1, 0);
    assert_int_equal(
        cake_counter_add_async(counters.types[1], cake_key_str("visitors"), 10, CAKE_QUORUM, note_error, &held), 0);
    add(counters.types[1], "visitors", 100, 101);
    assert_int_equal(held, -1);
    cluster_cut_off(cluster, 1, false);
    while (held == -1)
        cake__world_run_for(cluster->world, CAKE_NS_PER_MS);
    cluster_crash(cluster, 1);
    cluster_start(cluster, 1);
    counters.types[1] = open_types(cluster, 1, 0);
    cluster_wait(cluster, cluster_has_joined, 60000);
    assert_everywhere(&counters, "visitors", held == 0 || held == CAKE_ECONSISTENCY ? 111 : 101);
    close_counters(&counters);
}

static void cut_off_last(const cake_result_t *result, int64_t value, void *arg)
{
    cluster_t *cluster = arg;
    (void)value;
    assert_int_equal(result->err, 0);
    cluster_cut_off(cluster, cluster->count, true);
}

/* Two calls wait for the node to join. It does so too late for the first one, and is gone after the second one. */
static void a_call_that_waits_in_vain_counts_in_no_later_one(void **state)
{
    counters_t counters;
    int refused = -1;
    cake_key_t key = cake_key_str("stock");
    (void)state;
    open_counters(&counters, 1);
    cluster_t *cluster = &counters.cluster;
    cluster_add(cluster);
    cluster_cut_off(cluster, 2, true);
    cluster_start(cluster, 2);
    cake_types_t *types = open_types(cluster, 2, 0);
    assert_int_equal(cake_counter_add_async(types, key, 1, CAKE_ALL, note_error, &refused), 0);
    cake__world_run_for(cluster->world, 19 * SECOND_NS / 10);
    assert_int_equal(cake_counter_add_async(types, key, 10, CAKE_ALL, cut_off_last, cluster), 0);
    while (refused == -1)
        cake__world_run_for(cluster->world, CAKE_NS_PER_MS);
    assert_int_equal(refused, CAKE_ENOTJOINED);
    cluster_cut_off(cluster, 2, false);
    cake__world_run_for(cluster->world, 10 * SECOND_NS);
    assert_int_equal(value_of(counters.types[1], "stock"), 10);
    close_counters(&counters);
}

/* Node 1 begins anew, on a storage that writes in a lane, and refuses documents when it is told to. */
static void restart_on_lanes(counters_t *counters, refusing_t *refusing)
{
    cluster_t *cluster = &counters->cluster;
    cake_storage_t *storage = cluster->members[1].storage;
    cluster_crash(cluster, 1);
    refuse_documents(storage, refusing, 0);
    refusing->ops.flags &= ~(uint32_t)CAKE_STORAGE_INLINE;
    cluster_start(cluster, 1);
    cluster_wait(cluster, cluster_has_joined, 60000);
    counters->types[1] = open_types(cluster, 1, 0);
}

/* Returns whether node 1 has finished reading for a call, and has started the write. */
static bool is_writing(void *cluster)
{
    return ((cluster_t *)cluster)->members[1].store->writing->bytes > 0;
}

/* While the own disk is slow others have an addition already, and may set the counter by it. Then that disk refuses
 * it. */
static void what_is_refused_is_not_taken_from_a_setting(void **state)
{
    static const cake__faults_t stalls = {.lane_stall_rate = 1, .lane_stall_max_ns = 2 * SECOND_NS};
    counters_t counters;
    refusing_t refusing;
    int refused = 0;
    cake_key_t key = cake_key_str("stock");
    (void)state;
    open_counters(&counters, NODES);
    cluster_t *cluster = &counters.cluster;
    restart_on_lanes(&counters, &refusing);
    assert_int_equal(cake_counter_add(counters.types[1], key, 10, CAKE_QUORUM, NULL), 0);
    assert_everywhere(&counters, "stock", 10);
    refusing.err = CAKE_EIO;
    assert_int_equal(cake_counter_add_async(counters.types[1], key, 5, CAKE_QUORUM, note_error, &refused), 0);
    cluster_wait(cluster, is_writing, 1000);
    cake__world_set_faults(cluster->world, &stalls);
    cake__world_run_for(cluster->world, CAKE_NS_PER_MS);
    cake__world_set_faults(cluster->world, NULL);
    cake__world_run_for(cluster->world, SECOND_NS / 10);
    assert_int_equal(value_of(counters.types[2], "stock"), 15);
    assert_int_equal(cake_counter_set(counters.types[2], key, 100, CAKE_NONE), 0);
    while (refused == 0)
        cake__world_run_for(cluster->world, CAKE_NS_PER_MS);
    refusing.err = 0;
    cake__world_run_for(cluster->world, 5 * SECOND_NS);
    assert_int_equal(refused, CAKE_EIO);
    assert_everywhere(&counters, "stock", 100);
    assert_int_equal(cake_counter_add(counters.types[1], key, 1, CAKE_QUORUM, NULL), 0);
    assert_everywhere(&counters, "stock", 101);
    close_counters(&counters);
}

/* The same, but the node adds again before it hears of the setting. */
static void what_is_refused_is_not_taken_from_later_additions(void **state)
{
    static const cake__faults_t stalls = {.lane_stall_rate = 1, .lane_stall_max_ns = 2 * SECOND_NS};
    counters_t counters;
    refusing_t refusing;
    int refused = 0;
    cake_key_t key = cake_key_str("stock");
    (void)state;
    open_counters(&counters, NODES);
    cluster_t *cluster = &counters.cluster;
    restart_on_lanes(&counters, &refusing);
    assert_int_equal(cake_counter_add(counters.types[1], key, 10, CAKE_QUORUM, NULL), 0);
    assert_everywhere(&counters, "stock", 10);
    refusing.err = CAKE_EIO;
    assert_int_equal(cake_counter_add_async(counters.types[1], key, 5, CAKE_QUORUM, note_error, &refused), 0);
    cluster_wait(cluster, is_writing, 1000);
    cake__world_set_faults(cluster->world, &stalls);
    cake__world_run_for(cluster->world, CAKE_NS_PER_MS);
    cake__world_set_faults(cluster->world, NULL);
    cake__world_run_for(cluster->world, SECOND_NS / 10);
    cluster_cut_off(cluster, 1, true);
    assert_int_equal(value_of(counters.types[2], "stock"), 15);
    assert_int_equal(cake_counter_set(counters.types[2], key, 100, CAKE_NONE), 0);
    while (refused == 0)
        cake__world_run_for(cluster->world, CAKE_NS_PER_MS);
    refusing.err = 0;
    assert_int_equal(refused, CAKE_EIO);
    assert_int_equal(cake_counter_add(counters.types[1], key, 1, CAKE_QUORUM, NULL), CAKE_ECONSISTENCY);
    cluster_cut_off(cluster, 1, false);
    assert_everywhere(&counters, "stock", 101);
    close_counters(&counters);
}

static void let_disk_write(const cake_result_t *result, int64_t value, void *arg)
{
    (void)value;
    assert_int_equal(result->err, CAKE_EIO);
    ((refusing_t *)arg)->err = 0;
}

/* The disk is busy with an addition, which it will refuse, when the counter is set. */
static void a_setting_has_not_seen_what_is_refused(void **state)
{
    static const cake__faults_t stalls = {.lane_stall_rate = 1, .lane_stall_max_ns = 2 * SECOND_NS};
    counters_t counters;
    refusing_t refusing;
    cake_key_t key = cake_key_str("stock");
    (void)state;
    open_counters(&counters, 1);
    cluster_t *cluster = &counters.cluster;
    restart_on_lanes(&counters, &refusing);
    add(counters.types[1], "stock", 10, 10);
    refusing.err = CAKE_EIO;
    assert_int_equal(cake_counter_add_async(counters.types[1], key, 5, CAKE_NONE, let_disk_write, &refusing), 0);
    cluster_wait(cluster, is_writing, 1000);
    cake__world_set_faults(cluster->world, &stalls);
    cake__world_run_for(cluster->world, CAKE_NS_PER_MS);
    assert_int_equal(cake_counter_set_async(counters.types[1], key, 100, CAKE_NONE, on_nothing, NULL), 0);
    cake__world_run_for(cluster->world, 10 * SECOND_NS);
    assert_int_equal(refusing.err, 0);
    assert_int_equal(value_of(counters.types[1], "stock"), 100);
    add(counters.types[1], "stock", 1, 101);
    close_counters(&counters);
}

typedef struct {
    cake__task_t task; /* first */
    cake__host_t *host;
} mending_t;

static int mend_clock(cake__task_t *task, cake__set_change_t *change)
{
    (void)change;
    cake__host_mend_clock(((mending_t *)task)->host);
    return 0;
}

static void end_task(cake__task_t *task, int err)
{
    (void)task, (void)err;
}

static void on_put(const cake_result_t *result, void *arg)
{
    (void)result, (void)arg;
}

typedef struct {
    const cake_alloc_t *alloc;
    uint64_t most;
} sums_t;

static void note_sum(void *arg, const cake_change_t *change)
{
    sums_t *sums = arg;
    cake__share_t *share;
    if (cake__share_parse(sums->alloc, 1, change->value, change->timestamp, &share) != 0)
        return;
    sums->most = cake__max_u64(sums->most, share->part.sum);
    cake__free(sums->alloc, share);
}

/* Two additions wait for a slow disk. The clock is wrong when it is the first one's turn, and right for the second. No
 * record may have the first: others would count it, and for ever if this node died then. */
static void what_is_refused_in_the_lane_counts_in_no_later_call(void **state)
{
    static const cake__faults_t stalls = {.lane_stall_rate = 1, .lane_stall_max_ns = 2 * SECOND_NS};
    counters_t counters;
    refusing_t refusing;
    cake__held_t *keyspace;
    cake_watch_t *watch;
    int refused = 0;
    cake_key_t key = cake_key_str("stock");
    (void)state;
    open_counters(&counters, NODES);
    cluster_t *cluster = &counters.cluster;
    restart_on_lanes(&counters, &refusing);
    sums_t sums = {cluster->members[1].store->alloc, 0};
    mending_t mending = {{.stage = mend_clock, .finish = end_task}, cluster->members[1].host};
    add(counters.types[1], "stock", 10, 10);
    assert_everywhere(&counters, "stock", 10);
    assert_int_equal(cake_store_watch(cluster->members[1].store, "ks", note_sum, &sums, &watch), 0);
    assert_int_equal(cake__keyspace_find(cluster->members[1].store, cake__slice_str("ks"), false, &keyspace), 0);
    cake__host_jump_clock(mending.host, -3600000);
    cake__world_run_for(cluster->world, 100 * SECOND_NS);
    cake__world_set_faults(cluster->world, &stalls);
    assert_int_equal(cake_store_put_async(cluster->members[2].store, "ks", key, "", 0, CAKE_ALL, on_put, NULL), 0);
    while (!keyspace->lane->is_busy)
        cake__world_run_for(cluster->world, CAKE_NS_PER_MS / 10);
    cake__world_run_for(cluster->world, CAKE_NS_PER_MS);
    cake__world_set_faults(cluster->world, NULL);
    assert_int_equal(cake_counter_add_async(counters.types[1], key, 500, CAKE_NONE, note_error, &refused), 0);
    cake__world_run_for(cluster->world, CAKE_NS_PER_MS);
    cake__lane_submit(keyspace->lane, &mending.task);
    assert_int_equal(cake_counter_add_async(counters.types[1], key, 1, CAKE_NONE, on_nothing, NULL), 0);
    cake__world_run_for(cluster->world, 5 * SECOND_NS);
    assert_int_equal(refused, CAKE_EDRIFT);
    assert_everywhere(&counters, "stock", 11);
    assert_int_equal(sums.most, 11);
    close_counters(&counters);
}

/* After a start a write at a level waits for the others' time. What was added before the drop goes with it, though it
 * is written later. */
static void a_drop_takes_calls_that_it_overtakes(void **state)
{
    counters_t counters;
    int overtaken = 0, done = -1;
    cake_key_t key = cake_key_str("stock");
    (void)state;
    open_counters(&counters, NODES);
    cluster_t *cluster = &counters.cluster;
    add(counters.types[1], "stock", 10, 10);
    assert_everywhere(&counters, "stock", 10);
    cluster_crash(cluster, 1);
    cluster_cut_off(cluster, 1, true);
    cluster_start(cluster, 1);
    cake_types_t *types = counters.types[1] = open_types(cluster, 1, 0);
    assert_int_equal(cake_counter_add_async(types, key, 5, CAKE_QUORUM, note_error, &overtaken), 0);
    cake__world_run_for(cluster->world, SECOND_NS);
    drop(&counters, 1, CAKE_NONE);
    assert_int_equal(value_of(types, "stock"), -1);
    assert_int_equal(cake_counter_add_async(types, key, 1, CAKE_QUORUM, note_error, &done), 0);
    while (overtaken == 0)
        cake__world_run_for(cluster->world, CAKE_NS_PER_MS);
    cluster_cut_off(cluster, 1, false);
    while (done == -1)
        cake__world_run_for(cluster->world, CAKE_NS_PER_MS);
    assert_int_equal(done, 0);
    assert_everywhere(&counters, "stock", 1);
    close_counters(&counters);
}

/* The first write after a drop is refused: the counter stays empty, and begins with the next one. */
static void a_refused_beginning_leaves_nothing(void **state)
{
    counters_t counters;
    refusing_t refusing;
    (void)state;
    open_counters(&counters, 1);
    cake_types_t *types = counters.types[1];
    add(types, "a", 7, 7);
    drop(&counters, 1, CAKE_NONE);
    refuse_documents(counters.cluster.members[1].storage, &refusing, CAKE_ENOSPC);
    assert_int_equal(cake_counter_add(types, cake_key_str("a"), 2, CAKE_NONE, NULL), CAKE_ENOSPC);
    assert_int_equal(cake_counter_set(types, cake_key_str("a"), 9, CAKE_NONE), CAKE_ENOSPC);
    refusing.err = 0;
    assert_int_equal(value_of(types, "a"), -1);
    add(types, "a", 1, 1);
    close_counters(&counters);
}

/* Whichever allocation fails, a call that fails has changed nothing, and one that succeeds has. */
static void check_without_memory(uint64_t nth)
{
    static const char *const keys[] = {"new", "known", "forgotten"};
    counters_t counters;
    open_counters(&counters, 2);
    cake__host_t *host = counters.cluster.members[1].host;
    cake_types_close(counters.types[1]);
    counters.types[1] = open_types(&counters.cluster, 1, 1);
    cake_types_t *types = counters.types[1];
    add(types, "forgotten", 5, 5);
    add(types, "known", 5, 5);
    for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++) {
        cake_key_t key = cake_key_str(keys[i]);
        int64_t now, expected = i == 0 ? -1 : 5;
        cake__host_fail_alloc(host, nth, false);
        if (cake_counter_add(types, key, 1, CAKE_NONE, &now) == 0)
            expected = i == 0 ? 1 : 6;
        cake__host_fail_alloc(host, 0, false);
        assert_int_equal(value_of(types, keys[i]), expected);
        cake__host_fail_alloc(host, nth, false);
        if (cake_counter_set(types, key, 100, CAKE_NONE) == 0)
            expected = 100;
        cake__host_fail_alloc(host, nth, false);
        if (cake_counter_add(counters.types[2], key, 0, CAKE_NONE, &now) == 0 && expected == -1)
            expected = 0;
        cake__world_run_for(counters.cluster.world, 2 * SECOND_NS);
        cake__host_fail_alloc(host, 0, false);
        assert_everywhere(&counters, keys[i], expected);
    }
    close_counters(&counters);
}

static void calls_without_memory_change_nothing(void **state)
{
    (void)state;
    for (uint64_t nth = 1; nth <= 40; nth++)
        check_without_memory(nth);
}

static void counters_work_beside_keys_with_the_reserved_byte(void **state)
{
    static const char *const strangers[] = {"\xff", "\xffs", "\xffz", "\xff\xff"};
    cluster_t cluster = {0};
    cake_types_t *types;
    int64_t value;
    (void)state;
    cluster_open(&cluster, 1, 1, NULL);
    for (size_t i = 0; i < CAKE_COUNT_OF(strangers); i++) {
        assert_int_equal(put_text(&cluster, 1, strangers[i], "1", CAKE_NONE), 0);
        assert_int_equal(cake_types_open(cluster.members[1].store, "ks", NULL, &types), 0);
        assert_int_equal(cake_counter_add(types, cake_key_str("a"), 1, CAKE_NONE, &value), 0);
        assert_int_equal(value, (int64_t)i + 1);
        assert_text(&cluster, 1, strangers[i], "1");
        cake_types_close(types);
    }
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(what_both_sides_of_a_split_add_adds_up),
        cmocka_unit_test(settings_take_what_they_have_seen),
        cmocka_unit_test(what_is_refused_is_not_taken_from_a_setting),
        cmocka_unit_test(what_is_refused_is_not_taken_from_later_additions),
        cmocka_unit_test(a_setting_has_not_seen_what_is_refused),
        cmocka_unit_test(a_drop_takes_all_that_is_older),
        cmocka_unit_test(what_is_refused_in_the_lane_counts_in_no_later_call),
        cmocka_unit_test(a_drop_takes_calls_that_it_overtakes),
        cmocka_unit_test(a_refused_beginning_leaves_nothing),
        cmocka_unit_test(counters_outlive_the_memory_of_a_node),
        cmocka_unit_test(failed_calls_add_nothing),
        cmocka_unit_test(calls_without_memory_change_nothing),
        cmocka_unit_test(calls_that_fail_leave_others_as_they_are),
        cmocka_unit_test(calls_that_wait_for_the_time_undo_no_others),
        cmocka_unit_test(a_call_that_waits_in_vain_counts_in_no_later_one),
        cmocka_unit_test(counters_work_beside_keys_with_the_reserved_byte),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
