/* Tests of moves that coincide with other events: crashes, lost and full disks, drops, TTLs and returning shards. */
#include <stdlib.h>

#include <datacake/types.h>

#include "cluster/sharded_test.h"
#include "register/calls.h"
#include "register/shard_planner.h"
#include "store/catching_up/want.h"
#include "store/sending/distributor.h"

#define KEYS 60

typedef struct {
    char text[16];
} name_t;

static name_t name_of(int number)
{
    name_t name;
    snprintf(name.text, sizeof name.text, "key-%04d", number);
    return name;
}

static cake__store_shard_t *shard_at(voting_t *voting, int id)
{
    return &sharded_at(voting, id)->shards[0];
}

static cake_store_stats_t stats_at(voting_t *voting, int id)
{
    cake_store_stats_t stats;
    assert_int_equal(cake_store_stats(store_at(voting, id), &stats), 0);
    return stats;
}

static void fill(voting_t *voting, int id, int first, int end, cake_consistency_t level)
{
    for (int i = first; i < end; i++)
        assert_int_equal(put_text(&voting->cluster, id, name_of(i).text, "v", level), 0);
}

static int expect_next(void *next, const cake_doc_t *doc)
{
    assert_string_equal(cake_doc_key(doc).data, name_of((*(int *)next)++).text);
    return 0;
}

/* Checks that every node finds exactly these keys, and that the cluster stores nothing but their replicas. */
static void assert_keys(voting_t *voting, int first, int end)
{
    uint64_t rows = 0, replicas = 0;
    await_placement(voting);
    pass_ms(voting, 15000);
    for (int id = 1; id <= voting->cluster.count; id++) {
        int next = first;
        if (store_at(voting, id) == NULL)
            continue;
        assert_int_equal(cake_store_scan(store_at(voting, id), "ks", NULL, expect_next, &next), 0);
        assert_int_equal(next, end);
        rows += stats_at(voting, id).live;
        replicas = sharded_at(voting, id)->definition.replicas;
    }
    assert_int_equal(rows, replicas * (uint64_t)(end - first));
}

static int drain(voting_t *voting, int through, int id)
{
    cake_cluster_operation_t operation = CAKE_CLUSTER_OPERATION_INIT;
    operation.action = CAKE_CLUSTER_FORGET;
    operation.node_id = (uint16_t)id;
    operation.drain = true;
    operation.timeout_ms = 200000;
    const int err = cake_cluster_operate(voting->cluster.members[through].node, &operation, NULL);
    if (err == 0)
        cluster_stop(&voting->cluster, id);
    return err;
}

static void replace_disk(voting_t *voting, int id)
{
    crash(voting, id);
    cake_storage_close(voting->cluster.members[id].storage);
    assert_int_equal(cake_memory_open(&voting->cluster.members[id].storage), 0);
    lose_disk(voting, id);
    restart(voting, id);
}

/* ---- One shard that moves between nodes 1 to 4 ---- */

/* These are the stages of a move, as its source sees them. */
typedef enum { COPYING, JOINT, FORMER, ERASING, STAGES } stage_t;

typedef struct {
    voting_t *voting;
    int source;
    stage_t stage;
} awaited_t;

static bool has_reached(void *arg)
{
    const awaited_t *awaited = arg;
    const cake__store_shard_t *shard = shard_at(awaited->voting, awaited->source);
    if (awaited->stage == ERASING)
        return shard->held->is_erasing;
    if (awaited->stage == FORMER)
        return !cake__shard_is_local(shard);
    return shard->layout.phase == (awaited->stage == JOINT ? CAKE__SHARD_JOINT : CAKE__SHARD_COPYING);
}

static void open_one_shard(voting_t *voting, unsigned replicas)
{
    sharded_open(voting, 4, 1, replicas, NULL);
    pass_ms(voting, 3000);
}

static int find_node(voting_t *voting, bool is_voter)
{
    int id = 4;
    while (cake__shard_is_local(shard_at(voting, id)) != is_voter)
        id--;
    return id;
}

/* Changes the capacities so that the shard moves, and runs the cluster until the move reaches the stage. */
static void move_until(voting_t *voting, int source, int target, stage_t stage)
{
    for (int id = 1; id <= 4; id++) {
        const bool is_wanted = id == target || (id != source && cake__shard_is_local(shard_at(voting, id)));
        store_at(voting, id)->options.capacity_bytes = is_wanted ? 1000 : 1;
    }
    voting->cluster.options.capacity_bytes = 1000;
    assert_true(cake__world_run_until(voting->cluster.world, has_reached, &(awaited_t){voting, source, stage},
                                      (now_ms(voting) + 60000) * CAKE_NS_PER_MS));
}

static int count_row(void *count, const cake_row_t *row)
{
    ++*(int *)count;
    return 0;
}

static int stored_rows(voting_t *voting, int id)
{
    int count = 0;
    cake_storage_t *storage = voting->cluster.members[id].storage;
    const cake_slice_t name = cake__slice_str(CAKE__SHARD_MARK "ks/0");
    assert_int_equal(storage->ops->metadata(storage, name, count_row, &count), 0);
    return count;
}

static bool is_half_erased(void *arg)
{
    const awaited_t *awaited = arg;
    return stored_rows(awaited->voting, awaited->source) < 600;
}

static void a_half_erased_copy_revives_nothing_when_its_shard_returns(void **state)
{
    voting_t voting = {0};
    open_one_shard(&voting, 3);
    const int source = find_node(&voting, true), target = find_node(&voting, false);
    fill(&voting, source, 0, 600, CAKE_ALL);
    move_until(&voting, source, target, ERASING);
    assert_true(cake__world_run_until(voting.cluster.world, is_half_erased, &(awaited_t){&voting, source, ERASING},
                                      (now_ms(&voting) + 1000) * CAKE_NS_PER_MS));
    crash(&voting, source);
    assert_in_range(stored_rows(&voting, source), 1, 599);
    for (int i = 0; i < 599; i++)
        assert_int_equal(cake_store_del(store_at(&voting, target), "ks", cake_key_str(name_of(i).text), CAKE_ALL), 0);
    pass_ms(&voting, 20000);
    restart(&voting, source);
    assert_int_equal(drain(&voting, source, target), 0);
    assert_keys(&voting, 599, 600);
    assert_int_equal(stored_rows(&voting, source), 1);
    voting_close(&voting);
}

static void a_drop_holds_in_every_stage_of_a_move(void **state)
{
    const cake_write_options_t quorum = {.size = sizeof quorum, .level = CAKE_QUORUM};
    for (stage_t stage = COPYING; stage < STAGES; stage++) {
        voting_t voting = {0};
        open_one_shard(&voting, 3);
        const int source = find_node(&voting, true), target = find_node(&voting, false);
        fill(&voting, source, 0, KEYS, CAKE_ALL);
        move_until(&voting, source, target, stage);
        cluster_cut_off(&voting.cluster, source, true);
        if (stage <= JOINT) /* The drop also covers this write, which no other node has. */
            fill(&voting, source, 0, 1, CAKE_NONE);
        pass_ms(&voting, 10000);
        assert_int_equal(cake_store_drop(store_at(&voting, target), "ks", &quorum, NULL), 0);
        fill(&voting, target, KEYS, KEYS + 5, CAKE_QUORUM);
        pass_ms(&voting, 20000);
        cake__world_heal(voting.cluster.world);
        assert_keys(&voting, KEYS, KEYS + 5);
        move_until(&voting, target, source, COPYING);
        assert_keys(&voting, KEYS, KEYS + 5);
        voting_close(&voting);
    }
}

/* The documents expire one after another during the move. The last two have a long TTL and no TTL. */
static void a_move_keeps_every_expiry_time(void **state)
{
    for (unsigned replicas = 1; replicas <= 3; replicas += 2) {
        voting_t voting = {0};
        cake_doc_t *before, *after;
        open_one_shard(&voting, replicas);
        const int source = find_node(&voting, true), target = find_node(&voting, false);
        const name_t lasting = name_of(KEYS);
        fill(&voting, source, 0, KEYS + 2, CAKE_ALL);
        for (int i = 0; i <= KEYS; i++) {
            const uint64_t ttl_ms = i == KEYS ? 3600000 : 1 + 50 * (uint64_t)i;
            assert_int_equal(
                cake_store_expire(store_at(&voting, source), "ks", cake_key_str(name_of(i).text), ttl_ms, NULL, NULL),
                0);
        }
        assert_int_equal(cake_store_get(store_at(&voting, source), "ks", cake_key_str(lasting.text), &before), 0);
        move_until(&voting, source, target, FORMER);
        assert_keys(&voting, KEYS, KEYS + 2);
        assert_int_equal(cake_store_get(store_at(&voting, target), "ks", cake_key_str(lasting.text), &after), 0);
        assert_int_equal(cake_doc_expires(after), cake_doc_expires(before));
        assert_int_equal(stored_rows(&voting, target), 2);
        cake_doc_free(before);
        cake_doc_free(after);
        voting_close(&voting);
    }
}

/* The same process increments the counter as a replica, loses the shard, and becomes a replica again. */
static void a_returning_replica_continues_its_counter(void **state)
{
    for (unsigned replicas = 1; replicas <= 3; replicas++) {
        voting_t voting = {0};
        cake_types_t *types;
        int64_t value, sum = 0;
        open_one_shard(&voting, replicas);
        int ends[2] = {find_node(&voting, true), find_node(&voting, false)};
        assert_int_equal(cake_types_open(store_at(&voting, ends[0]), "ks", NULL, &types), 0);
        for (int round = 0; round < 2 * STAGES; round++) {
            move_until(&voting, ends[round % 2], ends[1 - round % 2], (stage_t)(round / 2));
            assert_int_equal(cake_counter_add(types, cake_key_str("n"), 1, CAKE_NONE, NULL), 0);
            await_placement(&voting);
            assert_int_equal(cake_counter_add(types, cake_key_str("n"), 1, CAKE_NONE, &value), 0);
            assert_int_equal(value, sum += 2);
        }
        voting_close(&voting);
    }
}

static void a_write_that_only_the_source_has_survives_the_move(void **state)
{
    for (stage_t stage = COPYING; stage <= JOINT; stage++) {
        voting_t voting = {0};
        refusing_t disks[5];
        open_one_shard(&voting, 3);
        const int source = find_node(&voting, true), target = find_node(&voting, false);
        fill(&voting, source, 0, KEYS, CAKE_ALL);
        move_until(&voting, source, target, stage);
        cluster_cut_off(&voting.cluster, source, true);
        fill(&voting, source, KEYS, KEYS + 1, CAKE_NONE);
        assert_int_equal(cake_store_del(store_at(&voting, source), "ks", cake_key_str(name_of(0).text), CAKE_NONE), 0);
        pass_ms(&voting, 30000);
        assert_true(cake__shard_is_local(shard_at(&voting, target)));
        crash(&voting, source);
        cake__world_heal(voting.cluster.world);
        for (int id = 1; id <= 4; id++) /* The source must keep its copy while no replica can store the writes. */
            refuse_documents(voting.cluster.members[id].storage, &disks[id], id == source ? 0 : CAKE_ENOSPC);
        restart(&voting, source);
        pass_ms(&voting, 10000);
        for (int id = 1; id <= 4; id++)
            disks[id].err = 0;
        assert_keys(&voting, 1, KEYS + 1);
        voting_close(&voting);
    }
}

/* The victims include the source, the target and the planner. */
static void any_node_may_lose_its_disk_in_every_stage_of_a_move(void **state)
{
    for (int round = 0; round < 4 * STAGES; round++) {
        voting_t voting = {0};
        open_one_shard(&voting, 3);
        const int source = find_node(&voting, true), target = find_node(&voting, false);
        fill(&voting, source, 0, 5, CAKE_ALL);
        move_until(&voting, source, target, (stage_t)(round / 4));
        fill(&voting, source, 5, 6, CAKE_QUORUM);
        replace_disk(&voting, 1 + round % 4);
        assert_keys(&voting, 0, 6);
        voting_close(&voting);
    }
}

static void pages_continue_in_every_stage_of_a_move(void **state)
{
    voting_t voting = {0};
    int next = 0;
    open_one_shard(&voting, 1);
    const int source = find_node(&voting, true), target = find_node(&voting, false);
    fill(&voting, source, 0, KEYS, CAKE_ALL);
    for (stage_t stage = COPYING; stage < STAGES; stage++) {
        const name_t last = name_of(next - 1);
        const cake_scan_t page = {.after = cake__slice_str(next == 0 ? "" : last.text), .limit = KEYS / STAGES};
        move_until(&voting, source, target, stage);
        assert_int_equal(cake_store_scan(store_at(&voting, source), "ks", &page, expect_next, &next), 0);
    }
    assert_int_equal(next, KEYS);
    voting_close(&voting);
}

/* ---- Failing and full disks ---- */

static int fail_fetch(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                      cake_row_fn fn, void *arg)
{
    return CAKE_EIO;
}

static void a_replica_that_cannot_read_its_disk_does_not_block_a_move(void **state)
{
    for (int broken = 1; broken <= 3; broken++) {
        voting_t voting = {0};
        refusing_t disk;
        open_one_shard(&voting, 3);
        assert_int_equal(find_node(&voting, false), 4);
        fill(&voting, 1, 0, KEYS, CAKE_ALL);
        refuse_documents(voting.cluster.members[broken].storage, &disk, 0);
        disk.ops.fetch = fail_fetch;
        move_until(&voting, broken, 4, ERASING);
        assert_keys(&voting, 0, KEYS);
        voting_close(&voting);
    }
}

/* This disk has room for a number of documents, and an erasure frees their room. */
typedef struct {
    refusing_t refusing;
    int room;
} small_disk_t;

static int write_if_room(cake_storage_t *storage, const cake_batch_t *batch)
{
    small_disk_t *disk = (small_disk_t *)(uintptr_t)storage->ops;
    int growth = 0;
    for (size_t i = 0; i < batch->write_count; i++) {
        growth += batch->writes[i].kind == CAKE_WRITE_ERASE ? -1 : 1;
        if (growth > disk->room)
            return CAKE_ENOSPC;
    }
    disk->room -= growth;
    return disk->refusing.inner->write(storage, batch);
}

static void limit_disk(voting_t *voting, int id, small_disk_t *disk, int room)
{
    refuse_documents(voting->cluster.members[id].storage, &disk->refusing, 0);
    disk->refusing.ops.write = write_if_room;
    disk->room = room;
}

/* The disks fill one after another, so nodes 1 and 2 can catch up only after they have erased a shard. */
static void a_new_node_relieves_a_full_cluster(void **state)
{
    voting_t voting = {0};
    small_disk_t disks[4];
    sharded_open(&voting, 3, 4, 3, NULL);
    fill(&voting, 1, 0, 400, CAKE_ALL);
    for (int id = 1; id <= 3; id++)
        limit_disk(&voting, id, &disks[id], 20 * id);
    fill(&voting, 3, 400, 460, CAKE_NONE);
    pass_ms(&voting, 10000);
    (void)add_node(&voting);
    pass_ms(&voting, 60000);
    assert_keys(&voting, 0, 460);
    voting_close(&voting);
}

static void a_drain_into_full_disks_loses_nothing(void **state)
{
    voting_t voting = {0};
    small_disk_t disks[4];
    sharded_open(&voting, 4, 4, 2, NULL);
    fill(&voting, 1, 0, KEYS, CAKE_ALL);
    for (int id = 1; id <= 3; id++)
        limit_disk(&voting, id, &disks[id], 2);
    assert_int_equal(drain(&voting, 1, 4), CAKE_ECONFLICT);
    for (int id = 1; id <= 3; id++)
        disks[id].room = KEYS;
    assert_int_equal(drain(&voting, 1, 4), 0);
    assert_keys(&voting, 0, KEYS);
    voting_close(&voting);
}

static void ignore_result(const cake_result_t *result, void *arg)
{
}

/* Concurrent writes fill the disks, so each replica has writes that the other replicas have no room for. */
static void a_new_node_relieves_full_replicas_that_differ(void **state)
{
    const cake_write_options_t quorum = {.size = sizeof quorum, .level = CAKE_QUORUM};
    voting_t voting = {0};
    small_disk_t disks[4];
    sharded_open(&voting, 3, 12, 3, NULL);
    fill(&voting, 1, 0, 600, CAKE_ALL);
    for (int id = 1; id <= 3; id++)
        limit_disk(&voting, id, &disks[id], 30);
    for (int i = 600; i < 800; i++) {
        const name_t name = name_of(i);
        const cake_edit_t edit = {.key = cake_key_str(name.text)};
        (void)cake_store_write_async(store_at(&voting, 1 + i % 3), "ks", &edit, 1, &quorum, ignore_result, NULL);
        pass_ms(&voting, i % 50 == 49 ? 100 : 0);
    }
    pass_ms(&voting, 10000);
    (void)add_node(&voting);
    await_placement(&voting);
    fill(&voting, 4, 800, 820, CAKE_QUORUM);
    voting_close(&voting);
}

static void a_full_replica_does_not_block_the_drain_of_another_node(void **state)
{
    voting_t voting = {0};
    small_disk_t disk;
    sharded_open(&voting, 6, 4, 3, NULL);
    fill(&voting, 1, 0, KEYS, CAKE_ALL);
    limit_disk(&voting, 5, &disk, 0);
    fill(&voting, 4, KEYS, 2 * KEYS, CAKE_QUORUM);
    assert_int_equal(drain(&voting, 1, 4), 0);
    voting_close(&voting);
}

static void a_replica_that_is_down_does_not_block_the_drain_of_another_node(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 6, 8, 3, NULL);
    fill(&voting, 1, 0, KEYS, CAKE_ALL);
    crash(&voting, 5);
    fill(&voting, 4, KEYS, 2 * KEYS, CAKE_QUORUM);
    assert_int_equal(drain(&voting, 1, 4), 0);
    restart(&voting, 5);
    assert_keys(&voting, 0, 2 * KEYS);
    voting_close(&voting);
}

static int write_if_small(cake_storage_t *storage, const cake_batch_t *batch)
{
    for (size_t i = 0; i < batch->write_count; i++) {
        if (batch->writes[i].value.len > 50000)
            return CAKE_ENOSPC;
    }
    return ((const refusing_t *)(uintptr_t)storage->ops)->inner->write(storage, batch);
}

/* The first write may fail, because it reveals that the disk is full. */
static void a_forwarded_write_avoids_a_voter_that_has_no_room_for_it(void **state)
{
    static const char value[100000];
    for (int full = 1; full <= 3; full++) {
        voting_t voting = {0};
        refusing_t disk;
        int failures = 0;
        open_one_shard(&voting, 3);
        refuse_documents(voting.cluster.members[full].storage, &disk, 0);
        disk.ops.write = write_if_small;
        for (int i = 0; i < 10; i++) {
            failures +=
                cake_store_put(store_at(&voting, 4), "ks", cake_key_str("key"), value, sizeof value, CAKE_QUORUM) != 0;
            pass_ms(&voting, 1000);
        }
        assert_in_range(failures, 0, 1);
        voting_close(&voting);
    }
}

/* ---- Data centers ---- */

static void assert_data_centers(voting_t *voting, int count)
{
    for (unsigned number = 0; number < sharded_at(voting, 1)->definition.shard_count; number++) {
        unsigned letters = 0;
        for (int id = 1; id <= voting->cluster.count; id++) {
            if (store_at(voting, id) != NULL && cake__shard_is_local(&sharded_at(voting, id)->shards[number]))
                letters |= 1u << (voting->cluster.members[id].data_center[0] - 'a');
        }
        assert_int_equal(__builtin_popcount(letters), count);
    }
}

static void shards_stay_spread_over_uneven_data_centers(void **state)
{
    static const char *const data_centers[] = {"a", "a", "a", "b", "b", "c"};
    voting_t voting = {0};
    sharded_open(&voting, 6, 6, 3, data_centers);
    fill(&voting, 1, 0, KEYS, CAKE_ALL);
    assert_data_centers(&voting, 3);
    replace_disk(&voting, 6);
    assert_keys(&voting, 0, KEYS);
    assert_data_centers(&voting, 3);
    assert_int_equal(drain(&voting, 1, 6), 0);
    assert_keys(&voting, 0, KEYS);
    assert_data_centers(&voting, 2);
    voting_close(&voting);
}

static void a_replica_counts_in_the_data_center_that_it_has_restarted_in(void **state)
{
    static const char *const data_centers[] = {"a", "a", "b"};
    voting_t voting = {0};
    sharded_open(&voting, 3, 1, 3, data_centers);
    fill(&voting, 1, 0, KEYS, CAKE_ALL);
    crash(&voting, 2);
    voting.cluster.members[2].data_center = "b";
    restart(&voting, 2);
    assert_keys(&voting, 0, KEYS);
    cluster_cut_off(&voting.cluster, 2, true);
    pass_ms(&voting, 20000);
    assert_int_equal(put_text(&voting.cluster, 1, "key", "v", CAKE_LOCAL_QUORUM), 0);
    assert_int_equal(put_text(&voting.cluster, 3, "key", "v", CAKE_LOCAL_QUORUM), CAKE_ENOTENOUGHNODES);
    voting_close(&voting);
}

static int want_later(void *store)
{
    cake__held_t *keyspace;
    assert_int_equal(cake__keyspace_find(store, cake__slice_str("later"), true, &keyspace), 0);
    return cake__want(keyspace, 2, cake__keyspace_context(keyspace), 60000, CAKE__WANT_FORCED);
}

static void a_keyspace_that_becomes_sharded_starts_no_session(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 3, 1, 3, NULL);
    cake_store_t *store = store_at(&voting, 1);
    assert_int_equal(cake__run_on_loop(store->env, want_later, store), 0);
    assert_int_equal(create_keyspace(&voting, "later", 1, 3, NULL), 0);
    assert_null(cake__keyspace_get(store, cake__slice_str("later"))->wants);
    voting_close(&voting);
}

static void assert_written(const cake_register_result_t *result, void *arg)
{
    assert_int_equal(result->err, 0);
    cake_doc_free(result->doc);
}

/* The function acts like a planner that crashes before it has adopted its plan. */
static void write_next_plan(void *registers)
{
    const cake_store_t *store = ((cake_registers_t *)registers)->options.store;
    cake__store_plan_t plan;
    cake__buf_t bytes = {.alloc = store->alloc};
    assert_int_equal(cake__store_plan_decode(cake__buf_slice(&store->sharding->plan), store->alloc, &plan), 0);
    plan.version++;
    cake__store_plan_encode(&plan, &bytes);
    const cake__paxos_change_t put = {.verb = CAKE__PAXOS_PUT, .value = cake__buf_slice(&bytes)};
    const cake_slice_t name = cake__slice(CAKE__PLAN_REGISTER, sizeof CAKE__PLAN_REGISTER - 1);
    assert_int_equal(cake__register_own(registers, CAKE__CALL_PLAIN, name, &put, assert_written, NULL), 0);
    cake__buf_free(&bytes);
    cake__store_plan_free(&plan, store->alloc);
}

/* Node 1 is the coordinator. Node 3 stands for a former coordinator, whose write arrives late. */
static void check_crash_of_planner(int planner)
{
    voting_t voting = {0};
    sharded_open(&voting, 3, 8, 1, NULL);
    await_placement(&voting);
    const uint64_t version = store_at(&voting, 1)->sharding->version;
    cake_post_t post = {.fn = write_next_plan, .arg = voting.nodes[planner].registers};
    store_at(&voting, planner)->env->ops->post(store_at(&voting, planner)->env, &post);
    pass_ms(&voting, 100);
    crash(&voting, planner);
    restart(&voting, planner);
    pass_ms(&voting, 10000);
    for (int id = 1; id <= 3; id++)
        assert_int_equal(store_at(&voting, id)->sharding->version, version + 1);
    voting_close(&voting);
}

static void a_plan_survives_the_crash_of_its_planner(void **state)
{
    check_crash_of_planner(1);
    check_crash_of_planner(3);
}

/* A batch to a black hole fails only after its timeout, and the move may have ended by then. */
static void a_batch_that_fails_after_the_move_leaves_no_lag(void **state)
{
    voting_t voting = {0};
    open_one_shard(&voting, 2);
    const int source = find_node(&voting, true), target = find_node(&voting, false);
    fill(&voting, source, 0, 1, CAKE_ALL);
    const cake_dot_t dot = {shard_at(&voting, source)->held->actor, 1};
    move_until(&voting, source, target, ERASING);
    await_placement(&voting);
    cake__acked_t *acked = cake__keyspace_acked(shard_at(&voting, source)->held, (uint16_t)target, true);
    acked->missed_ns = 1;
    acked->missed[0] = dot;
    pass_ms(&voting, 15000);
    assert_int_equal(cake__peer_oldest_ns(cake__peer_find(store_at(&voting, source), (uint16_t)target)), CAKE_NEVER);
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_plan_survives_the_crash_of_its_planner),
        cmocka_unit_test(a_half_erased_copy_revives_nothing_when_its_shard_returns),
        cmocka_unit_test(a_drop_holds_in_every_stage_of_a_move),
        cmocka_unit_test(a_move_keeps_every_expiry_time),
        cmocka_unit_test(a_returning_replica_continues_its_counter),
        cmocka_unit_test(a_write_that_only_the_source_has_survives_the_move),
        cmocka_unit_test(any_node_may_lose_its_disk_in_every_stage_of_a_move),
        cmocka_unit_test(pages_continue_in_every_stage_of_a_move),
        cmocka_unit_test(a_replica_that_cannot_read_its_disk_does_not_block_a_move),
        cmocka_unit_test(a_new_node_relieves_a_full_cluster),
        cmocka_unit_test(a_drain_into_full_disks_loses_nothing),
        cmocka_unit_test(a_new_node_relieves_full_replicas_that_differ),
        cmocka_unit_test(a_full_replica_does_not_block_the_drain_of_another_node),
        cmocka_unit_test(a_replica_that_is_down_does_not_block_the_drain_of_another_node),
        cmocka_unit_test(a_forwarded_write_avoids_a_voter_that_has_no_room_for_it),
        cmocka_unit_test(shards_stay_spread_over_uneven_data_centers),
        cmocka_unit_test(a_replica_counts_in_the_data_center_that_it_has_restarted_in),
        cmocka_unit_test(a_keyspace_that_becomes_sharded_starts_no_session),
        cmocka_unit_test(a_batch_that_fails_after_the_move_leaves_no_lag),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
